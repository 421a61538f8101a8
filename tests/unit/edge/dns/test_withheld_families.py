"""The empty answer for a withheld family: its TTL, its scope, its proof, and its end."""

from dataclasses import replace

import dns.rcode
import pytest

from gslb.model import RegionAddresses, RegionStatus, Service, State, World
from gslb.steering.families import with_standbys
from gslb.steering.policies.nearest import Nearest
from tests.support.dns.signed_zones import EU, US, WWW, ZONE, SignedEdge, texts

DOWN = RegionStatus(State.DOWN)
STANDBY = replace(US, ipv6=("2001:db8::11",))
FAILOVER = with_standbys(replace(WWW, regions=(EU, STANDBY)), apart=False)
SUBNETS = ("4.0.0.0/24", "5.0.0.0/24", "5.1.0.0/16", "10.1.2.0/24", "2001:db8::/48")


def scopes_and_addresses(tools, made, subnets):
    """Asks three times, because each cache is filled by the query before."""
    for subnet in subnets * 3:
        answer = tools.ask(made.responder, "www.example.com", "AAAA", **tools.subnet(subnet))
        assert answer.rcode() == dns.rcode.NOERROR
        yield tools.ecs(answer).scopelen, *tools.addresses(answer)


@pytest.mark.rule(11)
@pytest.mark.parametrize("first", SUBNETS)
@pytest.mark.parametrize("tables", [True, False])
def test_the_empty_answer_has_the_scope_0_and_leaves_no_trace_in_the_caches(tools, first, tables):
    made = tools.make(tables=tables)
    before = list(scopes_and_addresses(tools, made, SUBNETS))
    assert before[:2] == [(8, *tools.EU.ipv6), (8, *tools.US.ipv6)]

    failed = tools.up("ap-south", generation=2, **{"eu-west": DOWN, "us-east": DOWN})
    made.responder.swap(World(made.plan, failed), made.locator)
    assert set(scopes_and_addresses(tools, made, (first, *SUBNETS))) == {(0,)}
    [soa] = tools.ask(made.responder, "www.example.com", "AAAA").authority
    assert soa.ttl == 10 < tools.ask(made.responder, "www.example.com", "MX").authority[0].ttl

    made.responder.swap(World(made.plan, tools.up(*made.plan.regions, generation=3)), made.locator)
    assert list(scopes_and_addresses(tools, made, SUBNETS)) == before


@pytest.mark.rule(11)
def test_a_family_that_no_host_name_has_keeps_the_negative_ttl_of_the_zone(tools):
    regions = tuple(
        replace(region, ipv4=(), ipv6=(), names=("lb.test",)) for region in (tools.EU, tools.US)
    )
    resolved = {region.name: RegionAddresses(("192.0.2.7",)) for region in regions}
    status = replace(tools.up(*resolved), addresses=resolved)
    made = tools.make(Service("www.example.com", regions, (Nearest(),)), status)
    assert set(scopes_and_addresses(tools, made, SUBNETS)) == {(0,)}
    assert tools.ask(made.responder, "www.example.com", "AAAA").authority[0].ttl == 60


@pytest.mark.rule(18)
@pytest.mark.parametrize(
    ("name", "owner"), [("www", "www"), ("link", "www"), ("@", ""), ("x.apps", "*.apps")]
)
def test_the_proof_of_a_withheld_family_needs_no_signer_and_denies_only_that_type_for_a_short_time(
    tmp_path, name, owner
):
    records = ["link CNAME www", "@ ALIAS www", 'www TXT "text"']
    edge = SignedEdge(tmp_path, records, [FAILOVER, replace(FAILOVER, name=f"*.apps.{ZONE}")])

    def denied_types():
        """Those that the NSEC record lacks, compared with the one that denies another type."""
        bitmaps = []
        for kind in ("SRV", "AAAA"):
            response = edge.validated(name, kind)
            own = [
                one for one in response.authority if str(one.name) == f"{owner}.{ZONE}.".lstrip(".")
            ]
            [nsec] = texts(own, "NSEC")
            bitmaps.append(set(nsec.split()))
        assert not texts(response.answer, "AAAA")
        soa = [one for one in response.authority if str(one.name) == f"{ZONE}."]
        assert {rrset.ttl for rrset in (*own, *soa)} == {10}
        return bitmaps[0] - bitmaps[1]

    assert denied_types() == {"AAAA"}
    edge.set_status(regions={"eu": DOWN})
    assert texts(edge.validated(name, "AAAA").answer, "AAAA") == list(STANDBY.ipv6)
    edge.set_status(regions={})
    assert denied_types() == {"AAAA"}
