"""Unbound, BIND and Knot Resolver carry the answers of real edges. All validate, and the zone has a secondary."""

from concurrent.futures import ThreadPoolExecutor

import dns.flags
import dns.rcode
import dns.rdatatype
import pytest

from tests.e2e.support.witness_network import (
    EDGES,
    HOSTS,
    OPTIONS,
    PROGRAMS,
    WitnessNetwork,
    origin_of,
)
from tests.support.clusters.sandbox import until

pytestmark = [pytest.mark.e2e, pytest.mark.slow, pytest.mark.needs("namespaces", *PROGRAMS)]
RESOLVERS = {kind: kind for kind in OPTIONS}
LISTED = ("unbound-strict", "bind-strict", "knot-strict")


@pytest.fixture(scope="module")
def lab(tmp_path_factory):
    lab = WitnessNetwork(tmp_path_factory.mktemp("witnesses"), RESOLVERS, LISTED)
    with lab.running():
        yield lab


def wait_until_reached(lab, edge, deadline_s=30):
    for resolver in RESOLVERS:
        until(lambda one=resolver: lab.reaches(one, edge), deadline_s, f"{resolver} reaches {edge}")


@pytest.mark.parametrize("edge", EDGES)
def test_each_resolver_brings_a_fresh_answer_that_this_edge_has_signed(lab, edge):
    wait_until_reached(lab, edge)
    assert all(lab.reaches(resolver, edge, timeout_s=30) for resolver in RESOLVERS)


@pytest.mark.parametrize("server", ["edge-2", "secondary"])
def test_other_servers_refer_to_the_edge_and_prove_that_its_zone_is_unsigned(lab, server):
    response = lab.exchange(server, f"any.{origin_of('edge-1')}", "TXT", 30)
    assert not response.flags & dns.flags.AA
    assert {rrset.rdtype.name for rrset in response.authority} == {"NS", "NSEC", "RRSIG"}
    assert [record.address for rrset in response.additional for record in rrset] == [
        HOSTS["edge-1"]
    ]


def test_the_edge_itself_answers_for_ds_from_the_parent_zone(lab):
    response = lab.exchange("edge-1", origin_of("edge-1"), "DS", 30)
    [nsec] = (rrset[0] for rrset in response.authority if rrset.rdtype == dns.rdatatype.NSEC)
    assert nsec.to_text().split()[1:] == ["NS", "RRSIG", "NSEC"]
    for resolver in RESOLVERS:
        response = lab.exchange(resolver, origin_of("edge-1"), "DS", 30)
        assert (response.rcode(), response.answer) == (dns.rcode.NOERROR, []), resolver
        assert response.flags & dns.flags.AD, resolver


def test_a_drain_reaches_an_edge_that_was_dead_and_has_no_redis(lab):
    lab.network.stop("edge-1")
    with ThreadPoolExecutor(len(RESOLVERS)) as threads:
        assert not any(threads.map(lambda one: lab.reaches(one, "edge-1", 1), RESOLVERS))
    wait_until_reached(lab, "edge-2")
    lab.gslb("edge-2", "drain", "us")

    lab.start_edge("edge-1")
    lab.wait_for("edge-1")
    until(lambda: lab.overrides_at("edge-1") == ["us"], 15, "edge-1 has the drain")
    wait_until_reached(lab, "edge-1")
