"""Steered answers are valid whatever the signer has finished."""

from dataclasses import replace

import pytest

from gslb.edge.dns import steered_answers
from gslb.edge.dns.answers import SignedOwner
from gslb.edge.dns.claimed_names import NAMES_MAX
from gslb.edge.dns.steered_signatures import dnssec_bytes_max
from gslb.edge.dns.zone_builder import wire_name
from gslb.model import RegionAddresses, RegionStatus, State, WhenAllDown, ZoneUpdates
from gslb.model.steering import RegionClaim
from gslb.steering.policies.limit import Limit
from gslb.steering.policies.weighted import Weighted
from tests.support.dns.signed_zones import EU, US, WWW, ZONE, SignedEdge, region, texts

DOWN = RegionStatus(State.DOWN)
NAMED = replace(WWW, regions=(region("lb", names=("lb.test",)),))


def test_a_failover_needs_no_signer(tmp_path):
    service = replace(
        WWW, when_all_down=WhenAllDown.FALLBACK, fallback=("192.0.2.98", "192.0.2.99")
    )
    edge = SignedEdge(tmp_path, services=[service])
    assert edge.addresses() == list(EU.ipv4)

    edge.set_status(regions={"eu": replace(DOWN, changes_in_s=6)})
    assert edge.addresses() == list(US.ipv4)
    assert edge.validated("www").answer[0].ttl == 6

    edge.set_status(regions={"eu": DOWN, "us": DOWN})
    assert edge.addresses() == list(service.fallback)


def test_many_resolvers_of_many_claimed_names_stay_cached(tmp_path, monkeypatch):
    """Each signed name has its own answers, but a resolver counts only once for all of them."""
    assert steered_answers.STEERED_MAX > 2 * NAMES_MAX
    monkeypatch.setattr(steered_answers, "CLIENTS_MAX", 20)
    edge = SignedEdge(tmp_path, services=[replace(WWW, name=f"*.{ZONE}", takes_claims=True)])
    regions = {f"n{number}": (EU, US)[number % 2] for number in range(10)}
    claims = {f"{name}.{ZONE}": (RegionClaim(each.name),) for name, each in regions.items()}
    edge.set_status(claims=claims)
    edge.sign_dynamic(updates={ZONE: ZoneUpdates(claimed=frozenset(map(wire_name, claims)))})
    edge.set_status(updates={ZONE: edge.dynamic.content.updates})

    def ask_all():
        for name, claimant in regions.items():
            for number in range(10):
                assert edge.addresses(name, f"10.0.{number}.1") == list(claimant.ipv4)

    ask_all()
    monkeypatch.setattr(steered_answers, "decide", lambda *_: pytest.fail("decided again"))
    ask_all()


def test_an_unhealthy_address_leaves_at_once(tmp_path):
    edge = SignedEdge(tmp_path)
    edge.set_status(addresses={"eu": RegionAddresses(EU.ipv4[1:])})
    assert edge.addresses() in ([EU.ipv4[1]], [EU.ipv4[2]])
    edge.sign_combinations()
    assert edge.addresses() == list(EU.ipv4[1:])


def test_the_best_region_answers_until_its_combination_is_signed(tmp_path):
    edge = SignedEdge(tmp_path, services=[replace(WWW, chain=(*WWW.chain, Limit(2)))])
    assert edge.addresses() == list(EU.ipv4)
    edge.sign_combinations()
    assert edge.addresses() == sorted(EU.ipv4 + US.ipv4)


@pytest.mark.parametrize("by", ["client", "answer"])
def test_all_clients_of_a_weighted_service_get_whole_combinations(tmp_path, by):
    regions = tuple(region(f"r{number}", f"192.0.2.{number}") for number in range(6))
    chain = (Weighted({region.name: 1 for region in regions}, by), Limit(3))
    edge = SignedEdge(tmp_path, services=[replace(WWW, regions=regions, chain=chain)])
    edge.sign_combinations()
    answers = {tuple(edge.addresses(source=f"10.0.{number}.1")) for number in range(30)}
    assert len(answers) > 1
    assert set(map(len, answers)) == {3}


@pytest.mark.parametrize("by", ["client", "answer"])
@pytest.mark.parametrize("limit", [Limit(), Limit(1, 1), Limit(1, 3), Limit(2), Limit(2, 3)])
def test_every_turn_of_a_rotation_is_signed(tmp_path, by, limit):
    regions = tuple(
        region(name, *(f"192.0.{size}.{number}" for number in range(size)))
        for name, size in (("a", 4), ("b", 10))
    )
    chain = Weighted(by=by), limit
    edge = SignedEdge(tmp_path, services=[replace(WWW, regions=regions, chain=chain)])
    assert all(edge.addresses() for _ in range(16)), "valid before the signer has run"

    edge.sign_combinations()
    answers = []
    for _ in range(16):
        answers.append(edge.validated("www").answer[0])
        edge.query("www", "A")  # `validated` asks twice, and would skip every other turn
    for name in {answer[0].address.split(".")[2] for answer in answers}:
        own = [answer for answer in answers if answer[0].address.split(".")[2] == name]
        in_use = min(int(name), 8)
        assert len({answer[0].address for answer in own}) == in_use
        size = min(limit.addresses, in_use if limit.regions == 1 else 12)
        assert set(map(len, own)) == {size}


def test_a_host_name_keeps_a_signed_address_until_its_new_ones_are_signed(tmp_path):
    edge = SignedEdge(tmp_path, services=[NAMED])
    edge.sign_dynamic(addresses={"lb": RegionAddresses(("192.0.2.7",))})
    moved = {"lb": RegionAddresses(("192.0.2.8", "192.0.2.9"))}
    edge.set_status(addresses=moved)
    assert edge.addresses() == ["192.0.2.7"]
    edge.sign_dynamic(addresses=moved)
    assert edge.addresses() == ["192.0.2.8", "192.0.2.9"]


def test_aliases_of_one_service_do_not_share_signatures(tmp_path):
    edge = SignedEdge(tmp_path, ["aaa ALIAS www", "bbb ALIAS www", "* ALIAS www"])
    for name in ("www", "aaa", "bbb", "ccc", "d.d"):
        assert edge.addresses(name) == list(EU.ipv4)


def test_the_denial_of_one_family_does_not_deny_the_other(tmp_path):
    edge = SignedEdge(tmp_path, services=[NAMED])
    edge.set_status(addresses={"lb": RegionAddresses(("192.0.2.7",))})
    denial = edge.validated("www", "AAAA")
    assert texts(denial.authority, "NSEC") == ["example.com. A RRSIG NSEC"]

    name = wire_name(NAMED.name)
    added_bytes = len(denial.wire) - len(edge.query("www", "AAAA", want_dnssec=False).wire)
    assert added_bytes <= dnssec_bytes_max(SignedOwner(edge.responder._zones.find(name), name))
