"""What an edge's responder does with the names that witnesses ask. dnspython reads the responses."""

import secrets

import dns.flags
import dns.message
import dns.rcode
import pytest

from gslb.config.compile.plan import compile_plan
from gslb.edge.dns.responder import FOR_CONTROL, Responder
from gslb.edge.dns.steered_answers import CacheMissLimitError
from gslb.edge.dns.witness_queries import WitnessQuery, encode_label, witness_keys
from gslb.edge.dns.zone_builder import wire_name
from gslb.model import Status, World
from gslb.steering.geo.locate import Locator
from tests.support.config.config_files import CLUSTER, loaded
from tests.support.measuring.counters import local_counters

OWN = "gslb-witness-edge-1.example.com"
OTHER = "gslb-witness-edge-2.example.com"
NEW_KEY, OLD_KEY = "n" * 64, "o" * 64
SOURCE = "203.0.113.1"
DATA = bytes(range(256)) * 3


@pytest.fixture
def responder(tmp_path):
    text = CLUSTER.replace("probe: {", f"probe: {{witnesses: [{SOURCE}], ")
    text += "secrets: {cluster: [{env: NEW}, {env: OLD}]}\n"
    plan = compile_plan(
        loaded(tmp_path, {"gslb.yaml": text}, NEW=NEW_KEY, OLD=OLD_KEY), edge="edge-1"
    )
    return Responder(World(plan, Status()), Locator(None, plan.services), local_counters(plan))


def name_below(origin, secret=NEW_KEY):
    query = WitnessQuery(0, b"abcd", 1, secrets.token_bytes(8))
    [key] = witness_keys("test", [secret])
    return f"{encode_label(query, wire_name(origin), key)}.{origin}"


def wire_of(name, kind="TXT", payload=1232):
    return dns.message.make_query(name, kind, payload=payload, want_dnssec=True).to_wire()


def ask(responder, name, kind):
    return dns.message.from_wire(responder.respond(wire_of(name, kind), SOURCE, "udp", 0.0))


@pytest.mark.parametrize("secret", [NEW_KEY, OLD_KEY])
@pytest.mark.parametrize("origin", [OWN, "gslb-retry-edge-1.example.com"])
def test_the_query_of_an_edge_goes_to_control_in_any_case_and_is_echoed(responder, origin, secret):
    for change_case in (str.lower, str.upper, str.title):  # the first also caches the shape
        name = change_case(name_below(origin, secret))
        wire = wire_of(name)
        assert responder.respond(wire, SOURCE, "udp", 0.0) == FOR_CONTROL
        response = dns.message.from_wire(responder.answer_witness(wire, SOURCE, "udp", DATA))
        [rrset] = response.answer
        assert (rrset.name.to_text(), rrset.ttl) == (f"{name}.", 0)
        assert b"".join(rrset[0].strings) == DATA
        assert response.flags & dns.flags.AA
        assert not ask(responder, f"stranger.{origin}", "TXT").answer


def test_an_answer_that_doesnt_fit_is_truncated_and_whole_over_tcp(responder):
    wire = wire_of(name_below(OWN), payload=512)
    over_udp, over_tcp = (
        dns.message.from_wire(responder.answer_witness(wire, SOURCE, transport, DATA))
        for transport in ("udp", "tcp")
    )
    assert over_udp.flags & dns.flags.TC
    assert not over_udp.answer
    assert b"".join(over_tcp.answer[0][0].strings) == DATA


@pytest.mark.parametrize(
    ("name", "kind"),
    [
        (name_below(OWN), "A"),
        (name_below(OWN), "NS"),
        (name_below(OWN, "x" * 64), "TXT"),
        (name_below(OTHER).replace(OTHER, OWN), "TXT"),
        (f"{'1' * 56}.{OWN}", "TXT"),
        (f"{'a' * 50}======.{OWN}", "TXT"),
        (f"{'\\200' * 56}.{OWN}", "TXT"),
    ],
    ids=["A", "NS", "other key", "other edge", "no base32", "padded", "binary"],
)
def test_any_other_query_gets_no_records_and_no_nxdomain(responder, name, kind):
    response = ask(responder, name, kind)
    assert (response.rcode(), response.answer) == (dns.rcode.NOERROR, [])
    assert response.authority[0].name.to_text() == f"{OWN}."


def test_the_own_zone_has_its_apex_and_another_edges_is_a_referral(responder):
    for kind in ("SOA", "NS", "A", "AAAA"):
        assert ask(responder, OWN, kind).answer
    assert ask(responder, OWN, "DS").authority[0].name.to_text() == "example.com."
    referral = ask(responder, name_below(OTHER), "TXT")
    assert not referral.flags & dns.flags.AA
    assert referral.additional[0].to_text() == f"{OTHER}. 300 IN A 198.51.100.53"


def test_no_nonce_is_cached(responder):
    for _ in range(50):
        wire = wire_of(name_below(OWN))
        assert responder.respond(wire, SOURCE, "udp", 0.0) == FOR_CONTROL
        responder.answer_witness(wire, SOURCE, "udp", DATA)
        ask(responder, name_below(OWN), "A")
        ask(responder, name_below(OTHER), "TXT")
    shapes, *_ = responder.fast_path(0.0, uses_cache=True)
    assert [shape.names for shape in shapes.values()] == [{}, {}]


def test_in_a_flood_it_is_sent_to_tcp_like_any_uncached_query(responder):
    wire = wire_of(name_below(OWN))
    responder.allow_cache_misses(0)
    with pytest.raises(CacheMissLimitError):
        responder.respond(wire, SOURCE, "udp", 0.0)
