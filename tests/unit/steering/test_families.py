"""An address family is withheld if it would lead only to a standby, or to regions that have failed."""

import math
from dataclasses import replace
from itertools import product

import pytest

from gslb.model import (
    Client,
    ClientNetwork,
    Leadership,
    Location,
    Region,
    RegionAddresses,
    RegionStatus,
    Service,
    State,
    Status,
    WhenAllDown,
)
from gslb.model.steering import RegionClaim
from gslb.steering import engine
from gslb.steering.families import with_standbys
from gslb.steering.policies.failover import Failover
from gslb.steering.policies.fence import Fence
from gslb.steering.policies.geo import Geo
from gslb.steering.policies.leader import Leader
from gslb.steering.policies.limit import Limit
from gslb.steering.policies.nearest import Nearest
from gslb.steering.policies.tiers import Tiers
from gslb.steering.policies.weighted import Weighted
from tests.support.health.traffic_weights import traffic_weight_with

NAME = "www.example.com"
BERLIN = Location(52.5, 13.4, "DE", "EU")
TOKYO = Location(35.7, 139.7, "JP", "AS")
STATES = {"u": State.UP, "?": State.UNKNOWN, "r": State.DRAINING, "d": State.DOWN}
MANUAL = {"failback_s": math.inf, "is_active_passive": True}


def service(families, *chain, apart=False, **fields):
    """`families` is like "4 46": the region a has IPv4, and b has both."""
    regions = tuple(
        Region(
            name,
            BERLIN,
            (f"192.0.2.{number}",) if "4" in own else (),
            (f"2001:db8::{number}",) if "6" in own else (),
            f"http://{name}.example.com",
        )
        for number, (name, own) in enumerate(zip("abc", families.split(), strict=False), 1)
    )
    return with_standbys(Service(NAME, regions, chain or (Failover(),), **fields), apart=apart)


def status(states, **fields):
    """`states` has a key of STATES for each region."""
    regions = {name: RegionStatus(STATES[key]) for name, key in zip("abc", states, strict=False)}
    return Status(regions=regions, **fields)


def decide(steered, current, family, location=TOKYO, client_family=0):
    views = engine.views(steered, ClientNetwork(location))
    return engine.decide(steered, views, Client(1, family=client_family), family, current, 0.0)


def answers(steered, current, location=TOKYO):
    """Return the regions of the A and the AAAA answer, like "a -" if the second is withheld."""
    decisions = (decide(steered, current, family, location) for family in (4, 6))
    return " ".join(
        "".join(region.name for region in one.regions) or one.outcome.replace("withheld", "-")
        for one in decisions
    )


def losing(steered, family, states):
    """Return a Status in which the first region is down for one family."""
    first = steered.regions[0]
    return status(states, addresses={"a": RegionAddresses(first.ipv4, first.ipv6, lost=family)})


@pytest.mark.rule(1)
@pytest.mark.parametrize(
    ("families", "states", "expected"),
    [
        ("4 46", "uu", "a -"),
        ("4 46", "??", "a -"),
        ("4 46", "ud", "a -"),
        ("4 46", "rr", "a -"),
        ("4 46", "rd", "a -"),
        ("4 46", "?u", "b b"),
        ("4 46", "du", "b b"),
        ("4 46", "ru", "b b"),
        ("46 4", "uu", "a a"),
        ("46 4", "du", "b -"),
        ("46 4", "dr", "b -"),
        ("46 4 46", "duu", "b -"),
        ("6 46", "uu", "- a"),
        ("6 46", "du", "b b"),
        # Failed checks never take IPv4 away.
        ("4 6", "du", "a b"),
        ("4 6 4", "duu", "c b"),
    ],
)
def test_failover_answers_only_the_families_of_the_region_that_serves(families, states, expected):
    assert answers(service(families), status(states)) == expected


@pytest.mark.rule(1)
@pytest.mark.parametrize(
    ("families", "states", "expected"),
    [
        ("46 4", "ru", "b a"),
        ("46 4", "r?", "b a"),
        ("46 4 46", "rud", "b a"),
        ("46 4 46", "rur", "b a"),
        ("4 46 4", "rru", "c b"),
        # These would answer a standby.
        ("4 46", "ur", "a -"),
        ("4 46", "?r", "a -"),
        ("46 4 46", "ruu", "b -"),
        ("46 4 46", "dur", "b -"),
    ],
)
def test_a_region_that_only_drains_keeps_its_family_unless_it_is_a_standby(
    families, states, expected
):
    assert answers(service(families), status(states)) == expected


def test_apart_answers_a_standby_but_no_dead_region():
    assert answers(service("4 46", apart=True), status("uu")) == "a b"
    assert answers(service("46 4", apart=True), status("du")) == "b -"


@pytest.mark.parametrize("policy", [Nearest(), Weighted(), Tiers(), Geo(default=("b",)), Limit()])
@pytest.mark.parametrize(
    ("states", "expected"), [("uu", "a"), ("?u", "a"), ("du", "-"), ("ru", "a"), ("dd", "a")]
)
def test_any_policy_withholds_ipv6_while_only_regions_without_it_serve(policy, states, expected):
    assert answers(service("46 4", policy), status(states)).split()[1] == expected


@pytest.mark.rule(6)
def test_if_all_are_down_the_usual_families_are_answered():
    assert answers(service("46 4"), status("dd")) == "a a"
    assert answers(service("46 4"), status("dd", last_resort={NAME: ("b",)})) == "b a"
    assert answers(service("4 46"), status("dd")) == "a -"
    assert answers(service("4 46"), status("dd", last_resort={NAME: ("b",)})) == "b b"


def test_the_fallback_answers_only_if_all_are_down():
    fallback = {"when_all_down": WhenAllDown.FALLBACK, "fallback": ("2001:db8::99",)}
    assert decide(service("4 46", **fallback), status("dd"), 6).addresses == ("2001:db8::99",)
    assert answers(service("46 4", Nearest(), **fallback), status("du")) == "b -"


def test_a_primary_that_loses_only_ipv6_keeps_its_clients():
    both = service("46 46")
    assert answers(both, losing(both, 6, "uu")) == "a -"
    assert decide(both, losing(both, 6, "uu"), None, client_family=6).regions[0].name == "a"
    # The checks may be wrong, and there is no other address.
    assert answers(both, losing(both, 6, "ud")) == "a a"
    assert answers(service("46 4"), losing(both, 6, "uu")) == "a a"
    assert answers(service("46 46", apart=True), losing(both, 6, "uu")) == "a b"
    assert answers(service("46 46", **MANUAL), losing(both, 6, "uu")) == "a a"


def test_a_primary_that_loses_ipv4_loses_all_its_clients():
    both = service("46 46")
    assert answers(both, losing(both, 4, "uu")) == "b b"
    assert answers(service("46 4"), losing(both, 4, "uu")) == "b -"
    assert answers(both, losing(both, 4, "ud")) == "a a"


@pytest.mark.parametrize(("weight", "expected"), [(0.5, "-"), (0.0, "b")])
def test_a_primary_serves_until_it_has_no_weight_left(weight, expected):
    current = status("uu")
    current.regions["a"] = RegionStatus(State.UP, traffic_weight=traffic_weight_with(weight=weight))
    assert answers(service("4 46"), current).split()[1] == expected


@pytest.mark.rule(6)
@pytest.mark.parametrize("chain", [(Failover(),), (Tiers((("a",),)), Nearest()), (Fence(),)])
@pytest.mark.parametrize("states", ["".join(pair) for pair in product("urd", repeat=2)])
def test_with_a_manual_failback_no_family_leads_to_another_region(chain, states):
    """Such a service can have different families only if its targets are host names."""
    for families, held in product(("4 46", "46 4", "6 46", "46 6"), ((), ("a",))):
        steered = service(families, *chain, apart=True, **MANUAL)
        regions = set(answers(steered, status(states, held={NAME: held})).split()) - {"-"}
        assert regions in ([{"b"}] if held else [{"a"}, {"b"}])


def test_a_family_that_the_leader_lacks_is_no_error():
    steered = service("4 46", Leader(), is_active_passive=True)
    for leader, expected in (("a", "a -"), ("b", "b b"), (None, "restricted restricted")):
        assert answers(steered, Status(leaders={NAME: Leadership(leader)})) == expected


@pytest.mark.rule(11)
@pytest.mark.parametrize(
    "steered",
    [
        service("46 4 46", Fence(countries={"DE": ("b", "c")}), Failover()),
        service("46 4 46", Geo(countries={"DE": ("b", "c")}), Failover()),
        service("46 4 46", Nearest(), chains_by_location={"country DE": (Failover(("b",)),)}),
    ],
)
def test_if_the_primary_of_some_clients_lacks_ipv6_nobody_gets_it(steered):
    assert answers(steered, status("uuu"), BERLIN) == "b -"
    assert answers(steered, status("uuu"), TOKYO).endswith("-")
    assert answers(steered, status("udu"), BERLIN) in {"c c", "a a"}


@pytest.mark.rule(16)
def test_no_fenced_client_loses_its_only_family():
    steered = service("4 6 46", Fence(countries={"DE": ("b", "c")}), Failover())
    assert answers(steered, status("uuu"), BERLIN) == "c b"


@pytest.mark.parametrize(
    ("chain", "expected"),
    [
        ((Failover(), Weighted({"b": 0, "c": 0})), "a b"),
        ((Weighted(), Failover(("a", "b"))), "a -"),
        ((Tiers((("b", "c"),)), Failover()), "b b"),
        ((Failover(), Limit(1, 1)), "a -"),
        ((Failover(), Limit(2)), "ab b"),
        ((Geo(countries={"DE": ("a",)}), Failover(("b",))), "b b"),
    ],
)
def test_the_other_policies_of_the_chain_count(chain, expected):
    assert answers(service("4 46 4", *chain), status("uuu")) == expected


def test_the_name_of_a_standby_has_its_families_while_it_is_up():
    steered = service("4 46 46", home="b")
    assert answers(steered, status("uuu")) == "b b"
    assert answers(steered, status("udu")) == "a -"


def test_only_the_regions_that_claim_a_name_count():
    steered = service("4 46 4", takes_claims=True)
    claimed = steered.with_claims((RegionClaim("b"), RegionClaim("c")))
    assert answers(claimed, status("uuu")) == "b b"
    assert answers(claimed, status("udu")) == "c -"


@pytest.mark.parametrize(("state", "outcome"), [(State.UP, "withheld"), (State.DOWN, "steered")])
def test_the_answer_ends_when_the_primary_may_change(state, outcome):
    current = status("uu")
    current.regions["a"] = RegionStatus(state, changes_in_s=7.0)
    decision = decide(replace(service("4 46"), ttl_max_s=300.0), current, 6)
    assert (decision.outcome, decision.ttl_s, decision.valid_until) == (outcome, 7, 7.0)
