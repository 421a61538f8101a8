import dataclasses
import math
from collections.abc import Hashable
from dataclasses import dataclass, replace
from typing import ClassVar

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gslb.health.services.leadership import find_leader
from gslb.model import (
    Candidate,
    Client,
    ClientNetwork,
    Decision,
    InternalAddresses,
    Location,
    PolicyResult,
    Region,
    RegionAddresses,
    RegionStatus,
    Service,
    State,
    Status,
    WhenAllDown,
)
from gslb.steering import engine
from gslb.steering.policies.failover import Failover
from gslb.steering.policies.fence import Fence
from gslb.steering.policies.geo import Geo
from gslb.steering.policies.leader import Leader
from gslb.steering.policies.limit import Limit
from gslb.steering.policies.nearest import Nearest
from gslb.steering.policies.weighted import Weighted
from tests.support.geo.many_regions import assert_linear
from tests.support.health.traffic_weights import traffic_weight_with

EU = Region(
    "eu", Location(53, -6, "IE", "EU"), ("192.0.2.1", "192.0.2.2"), ("2001:db8::1",), "http://eu"
)
US = Region("us", Location(39, -77, "US", "NA"), ("192.0.2.3",), ("2001:db8::3",), "http://us")
AP = Region("ap", Location(19, 73, "IN", "AS"), ("192.0.2.4",), (), "")
BERLIN = Location(52.5, 13.4, "DE", "EU")
TOKYO = Location(35.7, 139.7, "JP", "AS")
SERVICE = Service("www.example.com", (EU, US, AP), (Nearest(),))
NOW = 1000.0


def status(forced: str = "", **states: State | RegionStatus) -> Status:
    """A Status by region; those in `forced` are an operator's."""
    return Status(
        regions={
            name: state
            if isinstance(state, RegionStatus)
            else RegionStatus(state, "told", state if name in forced.split() else None)
            for name, state in states.items()
        }
    )


UP = status(eu=State.UP, us=State.UP, ap=State.UP)


def decide(
    service: Service = SERVICE,
    location: Location | None = BERLIN,
    family: int | None = 4,
    cluster_status: Status = UP,
    last_good: tuple[str, ...] = (),
    unit: int = 1,
) -> Decision:
    views = engine.views(service, ClientNetwork(location))
    cluster_status = dataclasses.replace(cluster_status, last_resort={service.name: last_good})
    return engine.decide(service, views, Client(unit, location), family, cluster_status, NOW)


def names(decision: Decision) -> list[str]:
    return [region.name for region in decision.regions]


# Health


def test_the_nearest_region_that_is_up_answers() -> None:
    assert names(decide()) == ["eu"]
    assert names(decide(location=TOKYO)) == ["ap"]
    cluster_status = status(eu=State.DOWN, us=State.UP, ap=State.UP)
    decision = decide(cluster_status=cluster_status)
    assert (decision.outcome, names(decision)) == ("steered", ["us"])
    assert decide(location=TOKYO, cluster_status=cluster_status).regions == (AP,)


def test_a_region_that_the_status_does_not_name_is_unknown_and_behind_one_that_is_up() -> None:
    assert names(decide(cluster_status=Status())) == ["eu"]
    assert names(decide(cluster_status=status(ap=State.UP))) == ["ap"]
    both = replace(SERVICE, chain=(Nearest(), Limit(regions=3)))
    assert names(decide(both, cluster_status=status(us=State.UP))) == ["us", "eu", "ap"]


def test_unknown_comes_behind_up_before_a_limit_cuts() -> None:
    cut_first = replace(SERVICE, chain=(Limit(), Nearest()))
    assert names(
        decide(cut_first, cluster_status=status(eu=State.UNKNOWN, us=State.UNKNOWN, ap=State.UP))
    ) == ["eu"]
    ranked = replace(SERVICE, chain=(Nearest(), Limit()))
    assert names(
        decide(ranked, cluster_status=status(eu=State.UNKNOWN, us=State.UNKNOWN, ap=State.UP))
    ) == ["ap"]


def test_draining_regions_answer_only_when_nothing_better_is_left() -> None:
    assert names(
        decide(cluster_status=status(eu=State.DRAINING, us=State.UNKNOWN, ap=State.DOWN))
    ) == ["us"]
    decision = decide(cluster_status=status(eu=State.DOWN, us=State.DRAINING, ap=State.DOWN))
    assert (decision.outcome, names(decision)) == ("draining", ["us"])


# All down

DOWN = status(eu=State.DOWN, us=State.DOWN, ap=State.DOWN)


def when_all_down(choice: WhenAllDown, fallback: tuple[str, ...] = ()) -> Service:
    return replace(SERVICE, when_all_down=choice, fallback=fallback)


def test_when_all_down_all_steers_as_if_all_regions_were_up() -> None:
    decision = decide(location=TOKYO, cluster_status=DOWN)
    assert (decision.outcome, names(decision)) == ("all_down", ["ap"])


def test_all_down_leaves_out_what_an_operator_forced_down() -> None:
    cluster_status = status("ap", eu=State.DOWN, us=State.DOWN, ap=State.DOWN)
    assert names(decide(location=TOKYO, cluster_status=cluster_status)) == ["us"]


def test_all_forced_down_answers_all_the_same() -> None:
    cluster_status = status("eu us ap", eu=State.DOWN, us=State.DOWN, ap=State.DOWN)
    assert names(decide(location=TOKYO, cluster_status=cluster_status)) == ["ap"]


def test_a_draining_region_is_better_than_one_forced_down() -> None:
    assert names(
        decide(cluster_status=status("eu", eu=State.DOWN, us=State.DRAINING, ap=State.DOWN))
    ) == ["us"]


def test_all_down_primary_is_the_first_listed_that_can_answer() -> None:
    service = when_all_down(WhenAllDown.PRIMARY)
    assert names(decide(service, TOKYO, cluster_status=DOWN)) == ["eu"]
    assert names(
        decide(
            service, TOKYO, cluster_status=status("eu", eu=State.DOWN, us=State.DOWN, ap=State.DOWN)
        )
    ) == ["us"]
    assert names(decide(replace(service, regions=(AP, US, EU)), BERLIN, 6, DOWN)) == ["us"]


def test_all_down_last_good() -> None:
    service = when_all_down(WhenAllDown.LAST_GOOD)
    assert names(decide(service, TOKYO, cluster_status=DOWN, last_good=("eu", "us"))) == ["us"]
    assert names(decide(service, TOKYO, cluster_status=DOWN, last_good=("gone",))) == ["ap"]
    assert names(decide(service, TOKYO, cluster_status=DOWN)) == ["ap"]


def test_all_down_fallback_addresses_of_the_family() -> None:
    service = when_all_down(WhenAllDown.FALLBACK, ("198.51.100.1", "2001:db8::99", "198.51.100.2"))
    four = decide(service, cluster_status=DOWN)
    assert (four.outcome, four.regions, four.addresses) == (
        "all_down",
        (),
        ("198.51.100.1", "198.51.100.2"),
    )
    assert decide(service, family=6, cluster_status=DOWN).addresses == ("2001:db8::99",)
    assert {note.region for note in four.trace} == {"eu", "us", "ap"}
    assert decide(service).addresses == ()
    assert decide(replace(service, when_all_down=WhenAllDown.ALL), cluster_status=DOWN).regions


def test_without_a_fallback_of_the_family_all_steer() -> None:
    service = when_all_down(WhenAllDown.FALLBACK, ("198.51.100.1",))
    assert names(decide(service, family=6, cluster_status=DOWN)) == ["eu"]
    # nobody can be redirected to an address
    front_door = decide(service, family=None, cluster_status=DOWN)
    assert (names(front_door), front_door.addresses) == (["eu"], ())


# Families


def test_a_region_without_an_address_of_the_family_is_no_candidate() -> None:
    decision = decide(location=TOKYO, family=6)
    assert "ap" not in names(decision)
    assert [note.reason for note in decision.trace if note.region == "ap"] == ["no IPv6 address"]
    assert names(decide(location=TOKYO, family=None)) != ["ap"]


def test_a_region_that_is_lost_for_a_family_gets_none_of_its_clients() -> None:
    without_ipv4 = replace(UP, addresses={"eu": RegionAddresses(EU.ipv4, EU.ipv6, lost=4)})
    assert (
        names(decide(family=4, cluster_status=without_ipv4)),
        names(decide(family=6, cluster_status=without_ipv4)),
    ) == (
        ["us"],
        ["eu"],
    )
    assert "down for IPv4" in next(
        note.reason
        for note in decide(family=4, cluster_status=without_ipv4).trace
        if note.region == "eu"
    )
    for family, region in ((4, "us"), (6, "eu")):  # at the front door
        views = engine.views(SERVICE, ClientNetwork(BERLIN))
        assert names(
            engine.decide(SERVICE, views, Client(1, family=family), None, without_ipv4, NOW)
        ) == [region]
    single = replace(SERVICE, regions=(EU,))
    assert names(decide(single, cluster_status=without_ipv4)) == ["eu"], "no answer gets empty"
    forced = replace(without_ipv4, regions=status("eu", eu=State.UP, us=State.UP).regions)
    assert names(decide(cluster_status=forced)) == ["eu"], "an operator's word counts more"


def test_no_address_only_if_no_region_has_one() -> None:
    service = replace(SERVICE, regions=(AP,))
    for cluster_status in (UP, DOWN, Status()):
        decision = decide(service, family=6, cluster_status=cluster_status)
        assert (decision.outcome, decision.regions, decision.addresses) == ("no_address", (), ())
        assert decision.trace


def test_ipv6_is_withheld_while_only_a_region_without_it_is_up() -> None:
    decision = decide(family=6, cluster_status=status(eu=State.DOWN, us=State.DOWN, ap=State.UP))
    assert (decision.outcome, names(decision)) == ("withheld", [])


# How much an answer holds


def test_an_answer_holds_one_region_without_a_limit() -> None:
    decision = decide()
    assert len(decision.regions) == 1 and decision.address_limit == 8


def test_limit_says_how_many_regions_and_addresses() -> None:
    decision = decide(replace(SERVICE, chain=(Nearest(), Limit(regions=2, addresses=3))))
    assert (names(decision), decision.address_limit) == (["eu", "us"], 3)
    assert [note.reason for note in decision.trace if not note.kept] == ["cut by limit 2"]


def region(name: str, addresses: int, shared: tuple[str, ...] = ()) -> Region:
    own_addresses = tuple(
        f"192.0.{'abcdefgh'.index(name)}.{number}" for number in range(1, addresses + 1)
    )
    return Region(name, Location(0, 0), (*shared, *own_addresses), (), "")


@pytest.mark.parametrize(
    ("sizes", "limit", "expected"),
    [
        ((20, 20), 8, (4, 4)),
        ((20, 3), 8, (5, 3)),
        ((1, 20), 8, (1, 7)),
        ((20, 20, 20), 8, (3, 3, 2)),
        ((20,) * 8, 8, (1,) * 8),
        ((2, 1), 8, (2, 1)),
        ((20,), 8, (8,)),
        ((9, 9, 9), 3, (1, 1, 1)),
    ],
)
def test_the_regions_of_an_answer_share_its_addresses(
    sizes: tuple[int, ...], limit: int, expected: object
) -> None:
    regions = tuple(region(name, size) for name, size in zip("abcdefgh", sizes, strict=False))
    sent = engine.shared_addresses(regions, 4, limit)
    assert tuple(len(set(member.ipv4) & set(sent)) for member in regions) == expected
    assert list(sent) == [
        address for member in regions for address in member.ipv4 if address in sent
    ], "region by region"


def test_an_address_that_regions_have_in_common_is_sent_once() -> None:
    anycast = ("198.51.100.1",)
    assert engine.shared_addresses((region("a", 1, anycast), region("b", 1, anycast)), 4, 8) == (
        "198.51.100.1",
        "192.0.0.1",
        "192.0.1.1",
    )


def test_an_answer_has_no_more_regions_than_addresses() -> None:
    decision = decide(replace(SERVICE, chain=(Failover(), Limit(regions=3, addresses=2))))
    assert names(decision) == ["eu", "us"]
    assert [note.reason for note in decision.trace if not note.kept] == [
        "an answer contains 2 addresses"
    ]


# The chain


def test_stages_run_in_order() -> None:
    chain = (Geo(continents={"EU": ("ap", "us")}), Nearest())
    assert names(decide(replace(SERVICE, chain=chain))) == ["us"]
    assert names(decide(replace(SERVICE, chain=chain), location=None)) == ["eu"]
    assert names(decide(replace(SERVICE, chain=(Nearest(), Failover(order=("us",)))))) == ["us"]
    assert names(decide(replace(SERVICE, chain=()))) == ["eu"]


def test_a_policy_that_keeps_nothing_is_ignored_and_noted() -> None:
    @dataclass(frozen=True, slots=True)
    class Nothing:
        name: ClassVar[str] = "nothing"

        def classify(self, network: ClientNetwork, regions: tuple[Region, ...]) -> Hashable:
            return None

        def apply(
            self, candidates: tuple[Candidate, ...], view: Hashable, client: Client
        ) -> PolicyResult:
            return PolicyResult(())

    decision = decide(replace(SERVICE, chain=(Nothing(), Nearest())))
    assert names(decision) == ["eu"]
    assert any(note.stage == "nothing" and "ignored" in note.reason for note in decision.trace)


def test_answers_in_turn_go_through_the_rest_of_the_chain() -> None:
    chain = (Weighted(weights={"eu": 2, "us": 1, "ap": 1}, by="answer"), Limit(regions=2))
    decision = decide(replace(SERVICE, chain=chain))
    assert not decision.hashed
    assert [[region.name for region in order] for order in decision.alternatives] == [
        ["eu", "us"],
        ["us", "ap"],
        ["ap", "eu"],
        ["eu", "us"],
    ]
    assert decision.regions == decision.alternatives[0]


def test_two_answers_take_turns():
    service = replace(SERVICE, regions=(EU, US), chain=(Weighted(by="answer"),))
    assert decide(service).alternatives == ((EU,), (US,))


def test_an_answer_depends_on_the_client_hash_if_any_policy_does():
    assert decide(replace(SERVICE, chain=(Weighted(by="client"), Limit()))).hashed


def test_the_lowest_limit_of_addresses_counts():
    chain = (Limit(regions=3, addresses=4), Limit(regions=3, addresses=2))
    assert decide(replace(SERVICE, chain=chain)).address_limit == 2


def test_rotation_never_puts_an_unknown_region_before_up_ones() -> None:
    chain = (Weighted(weights={"eu": 1, "us": 1, "ap": 1}, by="answer"),)
    decision = decide(
        replace(SERVICE, chain=chain), cluster_status=status(us=State.UP, ap=State.UP)
    )
    assert {order[0].name for order in decision.alternatives} == {"us", "ap"}


def test_turns_are_at_most_100() -> None:
    chain = (
        Weighted(weights={"eu": 40, "us": 24}, by="answer"),
        Weighted(weights={"eu": 63, "us": 1}, by="answer"),
    )
    assert len(decide(replace(SERVICE, chain=chain)).alternatives) == 100


def test_hashed_flag_is_set_only_if_the_client_hash_decides() -> None:
    service = replace(SERVICE, chain=(Weighted(),))
    assert decide(service).hashed
    assert {decide(service, unit=unit).regions[0].name for unit in range(100)} == {"eu", "us", "ap"}
    assert not decide().hashed
    assert not decide(
        service, cluster_status=status(eu=State.DOWN, us=State.DOWN, ap=State.UP)
    ).hashed


# Time


def moving(seconds: float) -> RegionStatus:
    return RegionStatus(State.UP, changes_in_s=seconds)


@pytest.mark.parametrize(
    ("seconds", "ttl_s", "until"),
    [
        (2.2, 5, NOW + 5),
        (7.2, 8, NOW + 7.2),
        (500.0, 10, NOW + 10),
        (math.inf, 10, NOW + 10),
        (-3.0, 5, NOW + 5),
    ],
)
def test_ttl_follows_the_soonest_change(seconds: float, ttl_s: int, until: float) -> None:
    cluster_status = status(eu=moving(seconds), us=moving(1e9), ap=State.UP)
    decision = decide(cluster_status=cluster_status)
    assert (decision.ttl_s, decision.valid_until) == (ttl_s, until)


def test_ttl_is_the_longest_while_nothing_moves() -> None:
    assert (decide().ttl_s, decide().valid_until) == (10, math.inf)


@pytest.mark.parametrize("other", [State.UP, State.DOWN])
def test_an_answer_has_the_shortest_ttl_while_the_leader_is_not_settled(other):
    service = replace(SERVICE, regions=(EU, US), chain=(Leader(),), ttl_min_s=2, ttl_max_s=30)
    leadership = find_leader("eu", status(eu=State.UP, us=other).regions)
    decision = decide(service, cluster_status=replace(UP, leaders={service.name: leadership}))
    assert decision.ttl_s == (2 if other is State.UP else 30)


def test_a_change_of_a_region_without_the_family_moves_nothing() -> None:
    assert (
        decide(family=6, cluster_status=status(eu=State.UP, us=State.UP, ap=moving(1.0))).ttl_s
        == 10
    )


def test_ttl_with_limits_that_are_no_whole_seconds() -> None:
    service = replace(SERVICE, ttl_min_s=0.0, ttl_max_s=1.5)
    assert decide(service, cluster_status=status(eu=moving(0.0))).ttl_s == 0
    assert decide(service, cluster_status=status(eu=moving(0.2))).ttl_s == 1
    assert decide(service, cluster_status=status(eu=moving(9.0))).ttl_s == 1
    assert decide(service, cluster_status=status(eu=moving(math.nan))).ttl_s == 0


# The trace


def test_the_trace_reads_well() -> None:
    down = RegionStatus(State.DOWN, "quorum 2 of 2 say connection refused")
    lines = [
        f"{note.stage}: {note.region} {'in' if note.kept else 'out'}: {note.reason}"
        for note in decide(cluster_status=status(eu=State.UP, us=down)).trace
    ]
    assert lines == [
        "health: eu in: up: told",
        "health: us out: down: quorum 2 of 2 say connection refused",
        "health: ap in: unknown: no evidence yet",
        "nearest: eu in: 1,303 km by cable, nearest",
        "nearest: ap in: 9,313 km by cable, behind eu",
        "answer: eu in: first: an answer contains one region",
        "answer: ap out: regions that are up are preferred to unknown ones",
    ]


# What must never happen

chains = st.lists(
    st.sampled_from(
        [
            Nearest(),
            Nearest(tie=2.0),
            Geo(countries={"DE": ("us",)}, continents={"AS": ("ap",)}, default=("eu",)),
            Failover(order=("ap", "us")),
            Weighted(weights={"eu": 0}),
            Weighted(weights={"eu": 3}, by="answer"),
            Limit(regions=2, addresses=1),
        ]
    ),
    max_size=4,
).map(tuple)
statuses = st.dictionaries(
    st.sampled_from(["eu", "us", "ap"]),
    st.builds(
        RegionStatus,
        st.sampled_from(State),
        st.text(max_size=3),
        st.booleans(),
        st.none() | st.floats(),
        st.sampled_from(
            [
                traffic_weight_with(),
                traffic_weight_with(health=0.25),
                traffic_weight_with(passive_health=0.25),
            ]
        ),
    ),
).map(lambda regions: Status(regions=regions))
services = st.builds(
    Service,
    st.just("www.example.com"),
    st.permutations([EU, US, AP]).flatmap(
        lambda order: st.integers(1, 3).map(lambda count: tuple(order[:count]))
    ),
    chains,
    st.floats(0, 10),
    st.floats(10, 86400),
    st.sampled_from(WhenAllDown),
    st.sampled_from([(), ("198.51.100.1",), ("2001:db8::99", "198.51.100.1")]),
    st.sampled_from([{}, {"eu": ("ap",), "us": ("eu", "ap")}]),
)
locations = st.sampled_from([None, BERLIN, TOKYO, Location(0, 180), Location(90, 0)])
families = st.sampled_from([4, 6, None])


@given(
    services,
    locations,
    families,
    statuses,
    st.lists(st.sampled_from(["eu", "us", "gone"])),
    st.integers(0, 1 << 49),
)
def test_never_empty_while_a_region_has_an_address(
    service: Service,
    location: Location | None,
    family: int | None,
    cluster_status: Status,
    last_good: list[str],
    unit: int,
) -> None:
    decision = decide(service, location, family, cluster_status, tuple(last_good), unit)
    able = [
        region for region in service.regions if (region.addresses(family) if family else region.url)
    ]
    if decision.outcome == "withheld":
        # Only IPv6, for all clients, and only while IPv4 leads to a better region.
        over_ipv4 = decide(service, location, 4, cluster_status, tuple(last_good), unit)
        assert (family, names(over_ipv4), decision.regions) == (6, ["ap"], ())
        assert over_ipv4.outcome != "all_down"
        assert decide(service, None, 6, cluster_status, tuple(last_good)).outcome == "withheld"
        return
    assert (decision.outcome == "no_address") == (not able)
    assert bool(decision.regions or decision.addresses) == bool(able)
    assert {note.region for note in decision.trace} == {region.name for region in service.regions}
    for order in (decision.regions, *decision.alternatives):
        assert set(order) <= set(able) and len(set(order)) == len(order)
    assert isinstance(decision.ttl_s, int) and 0 <= decision.ttl_s <= service.ttl_max_s
    assert decision.valid_until >= NOW
    assert len(decision.alternatives) <= 100 and 1 <= decision.address_limit <= 8
    # nothing worse than the best that is there
    states = {
        region.name: cluster_status.regions.get(region.name, RegionStatus(State.UNKNOWN))
        for region in able
    }
    answered = {
        region.name for order in (decision.regions, *decision.alternatives) for region in order
    }
    best = {
        name
        for name, region_status in states.items()
        if region_status.state in {State.UP, State.UNKNOWN}
    } or {name for name, region_status in states.items() if region_status.state is State.DRAINING}
    if {region.name for region in able} & set(last_good):
        assert answered <= set(last_good) and decision.outcome == "all_down"
    elif best:
        assert answered <= best and decision.outcome in {"steered", "draining"}
    elif able:
        assert decision.outcome == "all_down"
        unforced = {name for name, region_status in states.items() if not region_status.forced}
        assert not unforced or answered <= unforced


@given(services, locations, locations, families, statuses, st.integers(0, 1 << 49))
def test_equal_views_units_and_status_make_equal_decisions(
    service: Service,
    location: Location | None,
    elsewhere: Location,
    family: int,
    cluster_status: Status,
    unit: int,
) -> None:
    views = engine.views(service, ClientNetwork(location))
    first, second = (
        engine.decide(service, views, Client(unit, client_location), family, cluster_status, NOW)
        for client_location in (location, elsewhere)
    )
    assert replace(first, trace=()) == replace(second, trace=())
    assert [(note.stage, note.region, note.kept) for note in first.trace] == [
        (note.stage, note.region, note.kept) for note in second.trace
    ]


@given(services, locations, families, statuses, st.integers(0, 1 << 49), st.integers(0, 1 << 49))
def test_unhashed_decision_is_independent_of_the_client_hash(
    service: Service,
    location: Location | None,
    family: int,
    cluster_status: Status,
    unit: int,
    other: int,
) -> None:
    first, second = (
        decide(service, location, family, cluster_status, unit=hash_unit)
        for hash_unit in (unit, other)
    )
    assert first.hashed == second.hashed
    assert first.hashed or first == second


def test_steering_key_tracks_region_state_but_ignores_reason_text() -> None:
    first = RegionStatus(State.UP, "2 of 2")
    for other, same in (
        (RegionStatus(State.UP, "3 of 3"), True),
        (RegionStatus(State.DOWN, "2 of 2"), False),
        (RegionStatus(State.UP, "2 of 2", forced=State.UP), False),
        (RegionStatus(State.UP, "2 of 2", changes_in_s=2.0), False),
    ):
        assert (
            engine.steering_key(Status(1, {"eu": first}))
            == engine.steering_key(Status(2, {"eu": other}))
        ) is same


def test_forcing_a_failed_service_down_alters_the_steering_key() -> None:
    """If all regions are down, answers avoid those that are forced down."""
    failed, forced = (
        Status(services={"www@eu": RegionStatus(State.DOWN, forced=forced)})
        for forced in (None, State.DOWN)
    )
    assert engine.steering_key(failed) != engine.steering_key(forced)


# A share of the clients


def sharing(share: float) -> Status:
    return status(
        eu=RegionStatus(State.UP, "told", traffic_weight=traffic_weight_with(slow_start=share)),
        us=State.UP,
        ap=State.UP,
    )


@pytest.mark.slow
def test_a_region_with_a_share_keeps_that_share_of_its_clients_and_the_same_ones_as_it_moves() -> (
    None
):
    def kept(share: float) -> set[int]:
        return {
            unit
            for unit in range(2000)
            if names(decide(unit=unit, cluster_status=sharing(share))) == ["eu"]
        }

    half = kept(0.5)
    quarter = kept(0.25)
    assert 900 < len(half) < 1100
    assert 430 < len(quarter) < 570
    assert quarter < half
    assert len(kept(1.0)) == 2000
    others = {names(decide(unit=unit, cluster_status=sharing(0.5)))[0] for unit in range(2000)}
    assert others == {"eu", "us"}, "the next one for a client in Berlin"


def test_partial_share_uses_the_client_hash_and_appears_in_the_trace() -> None:
    assert decide(cluster_status=sharing(0.5)).hashed
    assert not decide(cluster_status=sharing(1.0)).hashed
    notes = [note for note in decide(cluster_status=sharing(0.5)).trace if note.stage == "share"]
    assert [(note.region, "this client" in note.reason) for note in notes] == [("eu", True)]


def test_reduced_share_keeps_clients_if_no_other_region_can_take_them() -> None:
    only = status(
        eu=RegionStatus(State.UP, "told", traffic_weight=traffic_weight_with(slow_start=0.25)),
        us=State.DOWN,
        ap=State.DOWN,
    )
    assert all(names(decide(unit=unit, cluster_status=only)) == ["eu"] for unit in range(50))
    everywhere = Status(
        regions={
            name: RegionStatus(
                State.UP, "told", traffic_weight=traffic_weight_with(slow_start=0.25)
            )
            for name in ("eu", "us", "ap")
        }
    )
    assert all(decide(unit=unit, cluster_status=everywhere).regions for unit in range(200))


@pytest.mark.parametrize(("weight", "region"), [(0.1, "eu"), (0.0, "us")])
def test_an_active_passive_service_is_never_split(weight: float, region: str) -> None:
    service = replace(SERVICE, is_active_passive=True)
    weighted = status(
        eu=RegionStatus(State.UP, traffic_weight=traffic_weight_with(weight=weight)),
        us=State.UP,
        ap=State.UP,
    )
    decisions = [decide(service, unit=unit, cluster_status=weighted) for unit in range(50)]
    assert {names(decision)[0] for decision in decisions} == {region}


def test_share_change_alters_the_steering_key() -> None:
    assert engine.steering_key(sharing(0.5)) != engine.steering_key(sharing(0.75))


def test_by_location_selects_the_most_specific_policy_chain() -> None:
    chains = {
        "subdivision DE-BY": (Failover(("ap",)),),
        "country DE": (Failover(("us",)), Limit(2)),
        "continent AS": (Failover(("ap", "us")),),
    }
    service = replace(SERVICE, chains_by_location=chains)
    munich = Location(48.1, 11.6, "DE", "EU", "BY")
    berlin = Location(52.5, 13.4, "DE", "EU", "BE")
    paris = Location(48.9, 2.4, "FR", "EU")
    tokyo = Location(35.7, 139.7, "JP", "AS")
    answers = [
        names(decide(service, location)) for location in (munich, berlin, tokyo, paris, None)
    ]
    assert answers == [["ap"], ["us", "eu"], ["ap"], ["eu"], ["eu"]]
    reason = {note.reason for note in decide(service, berlin).trace if note.stage == "by_location"}
    assert reason == {"the policies for country DE decide"}
    assert len([*engine.policies(service)]) == len(service.chain) + 4


def test_the_overflow_of_a_region_goes_where_the_service_says() -> None:
    service = replace(SERVICE, overflow={"eu": ("us", "ap")})
    answers = {
        unit: names(decide(service, unit=unit, cluster_status=sharing(0.5))) for unit in range(400)
    }
    without = {unit: names(decide(unit=unit, cluster_status=sharing(0.5))) for unit in answers}
    assert answers == {
        unit: ["us"] if regions == ["ap"] else regions for unit, regions in without.items()
    }
    assert 150 < list(answers.values()).count(["us"]) < 250
    elsewhere = {
        names(decide(service, TOKYO, unit=unit, cluster_status=sharing(0.5)))[0]
        for unit in range(100)
    }
    assert elsewhere == {"ap"}, "who wouldn't get the full region isn't moved"

    left = next(unit for unit, regions in answers.items() if regions == ["us"])
    notes = [
        (note.region, note.kept)
        for note in decide(service, unit=left, cluster_status=sharing(0.5)).trace
    ]
    assert notes[-2:] == [("eu", False), ("us", True)]
    for state, region in (
        (State.DOWN, "ap"),
        (RegionStatus(State.UP, traffic_weight=traffic_weight_with(slow_start=0.0)), "ap"),
        (State.UNKNOWN, "ap"),
    ):
        cluster_status = status(
            eu=RegionStatus(State.UP, traffic_weight=traffic_weight_with(slow_start=0.5)),
            us=state,
            ap=State.UP,
        )
        assert names(decide(service, unit=left, cluster_status=cluster_status)) == [region]
    cluster_status = status(
        eu=RegionStatus(State.UP, traffic_weight=traffic_weight_with(slow_start=0.5)),
        us=State.DOWN,
        ap=State.DOWN,
    )
    assert names(decide(service, unit=left, cluster_status=cluster_status)) == ["eu"], (
        "it has nowhere else to go"
    )


def test_overflow_of_several_answers() -> None:
    service = replace(SERVICE, chain=(Nearest(), Limit(2)), overflow={"eu": ("ap",)})
    answers = {
        tuple(names(decide(service, unit=unit, cluster_status=sharing(0.5)))) for unit in range(50)
    }
    assert answers == {("eu", "us"), ("ap", "us")}
    service = replace(SERVICE, chain=(Weighted(by="answer"),), overflow={"eu": ("us",)})
    turns = (
        decide(service, unit=unit, cluster_status=sharing(0.5)).alternatives for unit in range(50)
    )
    shares = {" ".join(sorted(region.name for (region,) in alternatives)) for alternatives in turns}
    assert shares == {"ap eu us", "ap us us"}


def test_an_overflow_region_of_unknown_state_takes_no_clients():
    service = replace(SERVICE, chain=(Limit(),), overflow={"eu": ("us", "ap")})
    cluster_status = status(
        eu=RegionStatus(State.UP, traffic_weight=traffic_weight_with(slow_start=0.0)),
        us=State.UNKNOWN,
        ap=State.UP,
    )
    assert names(decide(service, cluster_status=cluster_status)) == ["ap"]


def test_only_internal_clients_leave_a_region_whose_internal_addresses_are_down():
    inside = InternalAddresses(("10.0.0.0/8",), ipv4=("10.0.0.1",))
    service = replace(SERVICE, regions=(replace(EU, internal=inside), US))
    addresses = RegionAddresses(EU.ipv4, EU.ipv6, internal_omitted=inside.ipv4)
    cluster_status = replace(UP, addresses={"eu": addresses})
    for networks, family, region in (
        ((), 4, "eu"),
        (inside.networks, 4, "us"),
        (inside.networks, None, "eu"),
    ):
        views = engine.views(service, ClientNetwork(BERLIN, networks))
        decision = engine.decide(service, views, Client(1, family=4), family, cluster_status, NOW)
        assert names(decision) == [region]


def test_internal_clients_get_internal_addresses_of_the_families_that_there_are() -> None:
    inside = InternalAddresses(("10.0.0.0/8",), ipv4=("10.0.0.1",))
    service = replace(SERVICE, regions=(replace(EU, internal=inside), US, AP))
    for networks, addresses in (((), EU.ipv4), (("10.1.0.0/16", "10.0.0.0/8"), ("10.0.0.1",))):
        views = engine.views(service, ClientNetwork(BERLIN, networks))
        for family, expected in ((4, addresses), (6, EU.ipv6)):
            decision = engine.decide(service, views, Client(1, BERLIN), family, UP, NOW)
            assert (names(decision), decision.regions[0].addresses(family)) == (["eu"], expected)


@pytest.mark.parametrize(
    ("us", "expected"),
    [
        (State.UP, "us"),
        (State.UNKNOWN, "us"),
        (RegionStatus(State.UP, traffic_weight=traffic_weight_with(slow_start=0.25)), "us"),
        (State.DRAINING, "eu"),
        (State.DOWN, "eu"),
    ],
)
def test_a_regions_own_name_leads_to_it_while_it_can_and_then_to_the_next_one(us, expected):
    name = replace(
        SERVICE, name="us.example.com", home="us", chain=(Geo(countries={"DE": ("eu",)}), Nearest())
    )
    decision = decide(name, cluster_status=status(eu=State.UP, us=us, ap=State.UP))
    assert names(decision) == [expected]
    assert any("this is the name of us" in note.reason for note in decision.trace) is (
        expected == "us"
    )


def test_a_regions_own_name_leads_to_it_if_all_are_down():
    down = status(eu=State.DOWN, us=State.DOWN, ap=State.DOWN)
    assert names(decide(replace(SERVICE, home="us"), cluster_status=down)) == ["us"]


# Regions whose targets are host names


def test_addresses_of_host_names_come_with_the_status() -> None:
    named = replace(EU, ipv4=(), ipv6=(), names=("lb.example.net",))
    service = replace(SERVICE, regions=(named, US))
    cluster_status = replace(UP, addresses={"eu": RegionAddresses(("192.0.2.70",), (), 7)})
    decision = decide(service, cluster_status=cluster_status)
    assert (names(decision), decision.regions[0].ipv4, decision.ttl_s) == (
        ["eu"],
        ("192.0.2.70",),
        7,
    )
    assert names(decide(service, family=6, cluster_status=cluster_status)) == ["us"]
    assert names(decide(service)) == ["us"]  # not resolved yet
    assert decide(replace(SERVICE, regions=(named,))).outcome == "unresolved"
    assert decide(replace(SERVICE, regions=(named, AP)), family=6).outcome == "unresolved"
    only_ipv6 = replace(UP, addresses={"eu": RegionAddresses((), EU.ipv6)})
    assert (
        decide(replace(service, regions=(named,)), cluster_status=only_ipv6).outcome == "no_address"
    )
    assert decide(replace(service, home="eu"), cluster_status=only_ipv6).outcome == "no_address"
    assert (
        decide(replace(SERVICE, regions=(named,)), family=6, cluster_status=cluster_status).outcome
        == "no_address"
    )
    assert engine.steering_key(cluster_status) != engine.steering_key(UP)


def test_the_own_name_of_a_region_has_only_its_families() -> None:
    named = replace(EU, ipv4=(), ipv6=(), names=("lb.example.net",))
    home_service = replace(SERVICE, regions=(named, US), home="eu")
    cluster_status = replace(UP, addresses={"eu": RegionAddresses(("192.0.2.70",))})
    assert decide(home_service, family=6, cluster_status=cluster_status).outcome == "no_address"
    assert names(decide(home_service, cluster_status=cluster_status)) == ["eu"]
    assert names(decide(home_service, family=None, cluster_status=cluster_status)) == ["eu"]
    # while it can't be resolved, another one stands in
    assert names(decide(home_service)) == ["us"]


def test_service_addresses_override_region_addresses_but_not_a_lost_family():
    """The region has lost IPv6, and one of its addresses is left out: the service has others there."""
    own_region = replace(EU, ipv4=("192.0.2.9",), ipv6=("2001:db8::9",), of_service=SERVICE.name)
    service = replace(SERVICE, regions=(own_region, US), chain=(Failover(),))
    cluster_status = replace(
        UP, addresses={"eu": RegionAddresses(("192.0.2.1",), ("2001:db8::1",), ttl_s=1, lost=6)}
    )
    decisions = {
        family: engine.decide(
            service, engine.views(service, ClientNetwork()), Client(1), family, cluster_status, NOW
        )
        for family in (4, 6)
    }
    assert (decisions[4].regions, decisions[4].ttl_s) == ((own_region,), int(service.ttl_max_s))
    assert [member.name for member in decisions[6].regions] == ["us"]


def regions_by_family(service, addresses):
    cluster_status = replace(UP, addresses=addresses)
    views = engine.views(service, ClientNetwork())
    decisions = (
        engine.decide(service, views, Client(1), family, cluster_status, NOW) for family in (4, 6)
    )
    return [decision.regions[0] for decision in decisions]


def test_a_service_gets_only_those_of_its_own_addresses_that_are_usable():
    own = replace(EU, ipv4=("192.0.2.8", "192.0.2.9"), of_service=SERVICE.name)
    service = replace(SERVICE, regions=(own, US), chain=(Failover(),))
    usable = {own.owner: RegionAddresses(("192.0.2.9",), own.ipv6, lost=6)}
    ipv4, ipv6 = regions_by_family(service, usable)
    assert (ipv4.ipv4, ipv6.name) == (("192.0.2.9",), "us")
    assert regions_by_family(replace(service, regions=(EU, US)), usable) == [EU, EU]


def test_a_lost_family_moves_nobody_without_an_alternative_or_of_an_active_passive_service():
    service = replace(SERVICE, regions=(EU, US), chain=(Failover(),))
    eu, us = (RegionAddresses(region.ipv4, region.ipv6, lost=6) for region in (EU, US))
    assert regions_by_family(service, {"eu": eu}) == [EU, US]
    assert regions_by_family(replace(service, is_active_passive=True), {"eu": eu}) == [EU, EU]
    with_fallback = replace(service, when_all_down=WhenAllDown.FALLBACK, fallback=("2001:db8::f",))
    assert regions_by_family(with_fallback, {"eu": eu, "us": us}) == [EU, EU]


def test_ipv4_only_service_never_answers_with_ipv6():
    service = replace(SERVICE, ipv4_only=("ap",))
    for cluster_status in (UP, status(eu=State.DOWN, us=State.DOWN, ap=State.DOWN)):
        decision = engine.decide(
            service, engine.views(service, ClientNetwork()), Client(1), 6, cluster_status, NOW
        )
        assert (decision.outcome, decision.regions) == ("no_address", ())
        assert {note.region for note in decision.trace} == {"eu", "us", "ap"}
    assert names(decide(service)) == ["eu"]


# Manual failback


def held(*names: str, **states: State) -> Status:
    return replace(status(**states), held={SERVICE.name: names})


@pytest.mark.parametrize("when_all_down", WhenAllDown)
def test_a_region_that_waits_gets_no_clients_even_if_all_others_are_down(when_all_down):
    service = replace(SERVICE, when_all_down=when_all_down, fallback=("192.0.2.9",))
    states = held("eu", "ap", eu=State.DRAINING, us=State.DOWN, ap=State.DRAINING)
    assert decide(service, cluster_status=states).regions == (US,)
    assert decide(service, cluster_status=states, last_good=("eu",)).regions == (US,)


def test_if_all_regions_wait_the_one_that_served_last_keeps_the_clients():
    states = held("eu", "ap", "us", eu=State.DRAINING, us=State.DOWN, ap=State.DRAINING)
    assert decide(cluster_status=states).regions == (US,)


def test_a_region_that_waits_is_not_answered_for_a_family_that_the_others_lack():
    states = held("eu", "us", eu=State.DRAINING, us=State.DRAINING, ap=State.UP)
    assert decide(cluster_status=states, family=6).outcome == "withheld"


def test_a_region_that_waits_keeps_the_clients_that_a_fence_confines_to_it():
    service = replace(SERVICE, chain=(Fence(countries={"DE": ("eu",)}), Nearest()))
    states = held("eu", eu=State.DRAINING, us=State.DOWN, ap=State.DOWN)
    assert decide(service, cluster_status=states).regions == (EU,)
    assert decide(service, TOKYO, cluster_status=states).regions == (AP,)


@pytest.mark.parametrize("policy", [Nearest(), Failover(), Weighted(), Geo(), Limit(4)], ids=type)
@pytest.mark.parametrize(
    "health",
    [
        RegionStatus(State.UP),
        RegionStatus(State.DOWN),
        RegionStatus(State.UP, traffic_weight=traffic_weight_with(weight=0.5, slow_start=0.5)),
    ],
    ids=["up", "down", "full"],
)
def test_the_work_of_a_decision_is_linear_in_the_regions(policy, health) -> None:
    def work(regions: tuple[Region, ...]) -> None:
        states = Status(regions={region.name: health for region in regions})
        decide(Service(SERVICE.name, regions, (policy,)), cluster_status=states)

    assert_linear(work)
