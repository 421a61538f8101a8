"""A simulation of edges, regions and a store that exchange probes and reports, and can fail."""

import heapq
import itertools
import random
from collections.abc import Callable
from dataclasses import dataclass, field

from gslb.common.distance import connect_timeout_s
from gslb.health.regions.last_resort import last_resort
from gslb.health.regions.probe_options import ProbeOptions
from gslb.health.regions.region_view import RegionHealth
from gslb.model import Location, Region, RegionStatus, Service, State, Status, WhenAllDown
from tests.support.health.votes import hear_votes

LOST = "r1"
MOVED_S = 3.0  # in which a region that is lost leaves the answers
TIMEOUT_S = connect_timeout_s(0.0)
REPORT_S = 0.5
TICK_S = 0.25


@dataclass(frozen=True)
class Setup:
    """One cluster. `nodes`: how many regions have a node of gslb, which reports and observes; others don't."""

    regions: int = 3
    edges: int = 1
    nodes: int = 3
    silent: bool = False  # what is lost swallows packets, instead of refusing connections
    blind: str = "edge-1"  # whose network is lost
    store: bool = True


@dataclass
class Simulation:
    """Events in the order of their time. Answers are those of edge-1."""

    setup: Setup
    seed: int = 0
    now: float = 0.0
    lost: set[str] = field(default_factory=set)  # regions, "store", and observers without a network
    answers: list[tuple[float, frozenset[str]]] = field(default_factory=list)
    reports: dict[str, tuple[int, dict]] = field(default_factory=dict)
    # by reader and writer, the last report
    heard: dict[tuple[str, str], int] = field(default_factory=dict)
    drained: set[str] = field(default_factory=set)

    def __post_init__(self) -> None:
        setup = self.setup
        self.rng = random.Random(self.seed)
        self.regions = [f"r{number}" for number in range(1, setup.regions + 1)]
        regions = tuple(Region(name, Location(0, 0), (), (), "") for name in self.regions)
        self.services = {
            mode: Service("www.test", regions, (), when_all_down=mode) for mode in WhenAllDown
        }
        self.lost = set() if setup.store else {"store"}
        self.observers = {f"edge-{number}": "" for number in range(1, setup.edges + 1)}
        if setup.nodes:
            self.observers |= {f"{name}/a": name for name in self.regions[: setup.nodes]}
        self.health: dict[str, RegionHealth] = {}
        self.queue: list[tuple[float, int, Callable[[], None]]] = []
        self.count = itertools.count()
        for node, vantage in self.observers.items():
            watched = [name for name in self.regions if name != vantage]
            health = self.health[node] = RegionHealth(node, ProbeOptions(), vantage or None)
            health.configure(watched, ProbeOptions())
            for name in watched:
                self.at(self.rng.random(), lambda node=node, name=name: self.probe(node, name))
            self.at(self.rng.random() * REPORT_S, lambda node=node: self.exchange(node))
        self.at(1.5 + self.rng.random() * TICK_S, self.evaluate)

    def at(self, when: float, call: Callable[[], None]) -> None:
        heapq.heappush(self.queue, (when, next(self.count), call))

    def run(self, seconds: float) -> None:
        until = self.now + seconds
        while self.queue[0][0] < until:
            self.now, _, call = heapq.heappop(self.queue)
            call()
        self.now = until

    def probe(self, node: str, name: str) -> None:
        """One probe, whose result comes later, and the next one."""
        if self.observers[node] in self.lost:  # the observer is down; it may come back
            self.at(self.now + 1.0, lambda: self.probe(node, name))
            return
        options = self.health[node].options
        started = self.now
        ok = self.answers_probe(node, name)
        took_s = 0.05 if ok else TIMEOUT_S if self.setup.silent or node in self.lost else 0.01

        late = (
            took_s > options.fast_interval_s
            and self.health[node].observations[name].last.failing_since is None
        )
        if late:  # see ProbeTarget.overlapping
            self.at(started + options.fast_interval_s, lambda: self.probe(node, name))

        def ended() -> None:
            health = self.health[node]
            body = b'{"state": "up"}' if ok and name in self.observers.values() else None
            before = health.own_view()
            health.record_probe(name, ok, "", body, self.now, took_s)
            if health.own_view() != before:  # it is reported and evaluated at once
                self.share(node)
                self.evaluate_at("edge-1")
            doubt = health.observations[name].tracker.changing
            pause_s = (options.fast_interval_s if doubt else options.interval_s) * self.rng.uniform(
                0.9, 1.1
            )
            if not late:
                self.at(max(self.now, started + pause_s), lambda: self.probe(node, name))

        self.at(self.now + took_s, ended)

    def answers_probe(self, node: str, name: str) -> bool:
        return not {name, node} & self.lost

    def exchange(self, node: str) -> None:
        """Writes this node's report to the store, and reads all others, repeatedly."""
        self.at(self.now + REPORT_S, lambda: self.exchange(node))
        self.share(node)

    def share(self, node: str) -> None:
        """One such exchange."""
        region = self.observers[node]
        if {region, "store"} & self.lost:
            return
        payload = {
            "regions": {name: state.value for name, state in self.health[node].own_view().items()}
        }
        if region:
            payload |= {"region": region, "state": "up"}
        old, changed = self.reports.get(node, (0, {}))
        self.reports[node] = old + 1, payload
        # a change is announced to all
        for reader in self.health if changed != payload else (node,):
            for writer, (number, report) in self.reports.items():
                health = self.health[reader]
                if self.heard.get((reader, writer), 0) < number:  # as StoreSync
                    self.heard[reader, writer] = number
                    hear_votes(health, writer, report, self.now)
            if changed != payload:
                self.evaluate_at(reader)

    def evaluate(self) -> None:
        self.at(self.now + TICK_S, self.evaluate)
        self.evaluate_at("edge-1")

    def evaluate_at(self, node: str) -> None:
        if node != "edge-1":
            return
        answer = frozenset(self.answer_of(node, WhenAllDown.ALL))
        if not self.answers or answer != self.answers[-1][1]:
            self.answers.append((self.now, answer))

    def answer_of(self, node: str, mode: WhenAllDown) -> tuple[str, ...]:
        """The regions that an edge answers with, as the steering engine finds them."""
        health = self.health[node]
        drains = dict.fromkeys(self.drained, RegionStatus(State.DRAINING, forced=State.DRAINING))
        status = Status(regions=health.evaluate(self.now, self.drained) | drains)
        fallback = last_resort([self.services[mode]], status, health, self.now).get("www.test")
        up = tuple(
            name
            for name, region in status.regions.items()
            if region.state in {State.UP, State.UNKNOWN}
        )
        return fallback or up or tuple(self.regions)

    def lose(self, event: str) -> None:
        self.lost |= {
            "store": {"store"},
            "network": {self.setup.blind},
            "region": {LOST},
            "all": set(self.regions),
        }[event]
