"""Which regions answer if none can be used: the same on every edge, and never a dead one beside one that answers."""

import random

import pytest

from gslb.health.regions.last_resort import BEHIND_S, SILENT_S, last_resort
from gslb.health.regions.probe_options import ProbeOptions
from gslb.health.regions.region_view import RegionHealth
from gslb.health.regions.uptimes import GOOD_S
from gslb.model import Location, Region, RegionStatus, Service, State, Status, WhenAllDown
from tests.unit.health.regions.failover_simulation import LOST, MOVED_S, TICK_S, Setup, Simulation

NAMES = ("eu", "us", "ap")
DOWN = {name: RegionStatus(State.DOWN) for name in NAMES}
GRACE_PERIOD_S = ProbeOptions().grace_period_s
REGIONS = tuple(Region(name, Location(0, 0), (), (), "") for name in NAMES)


def last_resort_of(health, now, mode=WhenAllDown.LAST_GOOD, services=(), **regions):
    status = Status(regions={**DOWN, **regions}, services=dict(services))
    return last_resort(
        [Service("www.test", REGIONS, (), when_all_down=mode)], status, health, now
    ).get("www.test", ())


@pytest.fixture
def health():
    """All regions were up until 100.0."""
    health = RegionHealth("edge-1", ProbeOptions())
    health.configure(NAMES, ProbeOptions())
    for now in (0.0, 100.0):
        health.uptimes.observe(dict.fromkeys(NAMES, True), (), now)
    return health


def test_regions_that_still_answer_are_better_than_those_that_were_up_last(health):
    assert last_resort_of(health, 110.0) == NAMES
    health.record_probe("us", True, "", None, 110.0)
    health.record_probe("ap", True, "", None, 110.0)
    health.record_probe("us", False, "", None, 111.0)
    assert (
        last_resort_of(health, 112.0)
        == last_resort_of(health, 112.0, WhenAllDown.ALL)
        == ("us", "ap")
    )
    assert last_resort_of(health, 112.0, WhenAllDown.PRIMARY) == ("us",)
    assert last_resort_of(health, 112.0, WhenAllDown.FALLBACK) == ()
    health.record_probe("ap", True, "", b'{"state": "no_servers"}', 112.0)
    health.evaluate(112.0)
    assert last_resort_of(health, 112.0) == ("us",)
    health.record_probe("eu", True, "", None, 110.1 + BEHIND_S)
    assert last_resort_of(health, 114.0) == ("eu",), "us is dead"
    assert last_resort_of(health, 114.0 + SILENT_S) == NAMES
    assert last_resort_of(health, 114.0 + SILENT_S, WhenAllDown.ALL) == (), (
        "the steering engine uses all"
    )


def test_a_region_without_servers_is_better_than_a_silent_one(health):
    health.record_probe("eu", True, "", None, 106.0)
    health.record_probe("us", True, "", b'{"state": "no_servers"}', 110.0)
    health.evaluate(110.0)
    for mode in (WhenAllDown.ALL, WhenAllDown.PRIMARY, WhenAllDown.LAST_GOOD):
        assert last_resort_of(health, 110.0, mode) == ("us",)
    assert last_resort_of(health, 110.0, WhenAllDown.FALLBACK) == ()
    assert last_resort_of(health, 110.0, us=RegionStatus(State.DOWN, forced=State.DOWN)) == ("eu",)


def test_if_no_region_has_servers_and_all_answer_none_is_preferred(health):
    for name in NAMES:
        health.record_probe(name, True, "", b'{"state": "no_servers"}', 110.0)
    health.evaluate(110.0)
    assert last_resort_of(health, 110.0, WhenAllDown.ALL) == ()


def test_while_a_region_can_be_used_nothing_replaces_health(health):
    for state in (State.UP, State.UNKNOWN, State.DRAINING):
        assert last_resort_of(health, 110.0, us=RegionStatus(state)) == ()
        assert last_resort_of(health, 110.0 + GRACE_PERIOD_S, us=RegionStatus(state)) == ()


def test_what_an_operator_forced_down_is_never_used(health):
    forced = RegionStatus(State.DOWN, forced=State.DOWN)
    assert last_resort_of(health, 110.0, eu=forced) == ("us", "ap")
    assert last_resort_of(health, 110.0, services={"www.test@us": forced}) == ("eu", "ap")


def test_the_last_known_states_of_an_isolated_node_count_for_the_grace_period(health):
    health.isolated = True
    last_known = RegionStatus(State.UP)
    assert last_resort_of(health, 99.0 + GRACE_PERIOD_S, ap=last_known) == ()
    assert last_resort_of(health, 100.0 + GRACE_PERIOD_S, ap=last_known) == NAMES
    assert last_resort_of(health, 100.0 + GRACE_PERIOD_S, WhenAllDown.ALL, ap=last_known) == (), (
        "as before"
    )
    assert (
        last_resort_of(health, 100.0 + GRACE_PERIOD_S, ap=RegionStatus(State.UP, forced=State.UP))
        == ()
    ), "an operator knows better"


# Several edges


class Fall(Simulation):
    """All edges evaluate, each at its own moments."""

    def __post_init__(self) -> None:
        super().__post_init__()
        self.edges = [node for node, vantage in self.observers.items() if not vantage]
        self.found = dict.fromkeys(self.edges, ())
        self.saved = {node: {"clock_s": -GOOD_S} for node in self.edges}

    def evaluate(self) -> None:
        self.at(self.now + TICK_S, self.evaluate)
        for node in self.edges:
            self.at(self.now + self.rng.random() * TICK_S, lambda node=node: self.evaluate_at(node))

    def evaluate_at(self, node: str) -> None:
        if node not in self.edges:
            return
        health = self.health[node]
        before = self.found[node]
        self.found[node] = self.answer_of(node, WhenAllDown.LAST_GOOD)
        if not health.stale and (
            before != self.found[node] or self.now - self.saved[node].clock_s >= GOOD_S
        ):
            self.saved[node] = health.uptimes.saved_state(self.now, self.now)

    def restart(self, node: str) -> None:
        """The edge loses its memory, but for what it saved after the last change, or a minute ago."""
        old = self.health[node]
        new = self.health[node] = type(old)(node, ProbeOptions())
        new.configure(self.regions, ProbeOptions())
        new.restore(old.last_good)
        new.uptimes.restore(self.saved[node], self.now, self.now)


@pytest.mark.slow
@pytest.mark.parametrize(("seed", "store"), [(0, False), (1, True), (2, True), (3, False)])
def test_all_edges_find_the_same_regions_in_every_order_of_losses(seed, store):
    """One region is down from the start and one was drained; one edge restarts during the fall."""
    rng = random.Random(seed)
    fall = Fall(
        Setup(regions=7, edges=3, nodes=(0, 3)[seed % 2], silent=seed % 3 == 0, store=store), seed
    )
    fall.lost |= {"r6"}
    fall.run(GOOD_S + 15.0)
    fall.drained = {"r7"}
    fall.run(5.0)
    fall.drained = set()
    order = rng.sample(["r1", "r2", "r3", "r4", "r5", "r7"], 6)
    for number, name in enumerate(order):
        fall.lost |= {name}
        if number == seed % 6:
            fall.restart("edge-2")
        fall.run(rng.choice((0.1, 1.0, 8.0)))
    fall.run(GRACE_PERIOD_S + 8.0)
    assert fall.found == dict.fromkeys(fall.edges, ("r1", "r2", "r3", "r4", "r5"))


# Lost probes


class Lossy(Simulation):
    """One probe of ten is lost."""

    def answers_probe(self, node: str, name: str) -> bool:
        return super().answers_probe(node, name) and self.rng.random() > 0.1


@pytest.mark.slow
def test_a_region_that_dies_leaves_the_answers_also_if_others_are_down_by_lost_probes():
    """If all regions were down by probes, the dead one was answered like the others, for as long as it was dead."""
    simulation = Lossy(Setup())
    for _ in range(8):
        simulation.run(60.0)
        simulation.lost |= {LOST}
        simulation.run(MOVED_S + BEHIND_S)
        assert LOST not in simulation.answers[-1][1]
        simulation.run(4.0)
        assert LOST not in simulation.answers[-1][1]
        simulation.lost -= {LOST}
