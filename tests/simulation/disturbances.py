"""Short and lasting faults of the primary region, in an untidy world. promises.py judges them.

The cluster has the default settings, and each region keeps its own logins. Each scenario has a name,
such as `database:60:manual:static=4`: the fault, its seconds, and the attributes of a `Disturbance`.
"""

from __future__ import annotations

import contextlib
import math
import random
from collections.abc import Callable, Iterator
from dataclasses import dataclass, fields, replace
from enum import StrEnum
from functools import partial
from pathlib import Path
from typing import NamedTuple, get_type_hints

from gslb.balancer.primary_wait import RESTART_TIMEOUT_S
from gslb.config.schema.services import FAILOVER_DELAY_S
from gslb.health.regions.probe_options import ACCEPTED_TIMEOUT_S
from tests.simulation.cluster import Cluster
from tests.simulation.config_edits import use_node_keys
from tests.simulation.crowds import PATIENCE_S, Crowd, locate_crowds, start_crowds
from tests.simulation.distances import travel_s
from tests.simulation.helpers import share_cookie_key
from tests.simulation.invariants import Violation, check, no_exceptions
from tests.simulation.load import record_command
from tests.simulation.load_scenarios import FAILOVER_MAX_S, PAGE_MAX_S, WORKERS_PER_REGION
from tests.simulation.network import network
from tests.simulation.processes import clock
from tests.simulation.programs import HTTP_PORT, POLL_PATH, POLL_S, STATIC_PATH, Website
from tests.simulation.promises import PROMISES, Outage, Period, Terms
from tests.simulation.scenario import LOSSES, ROUND_TRIPS_S, WARM_UP_S
from tests.simulation.topology import Topology
from tests.simulation.trace import NEAREST, Trace

PRIMARY, STANDBY = "dublin", "virginia"
REMOTE_EDGE = "edge-2"  # at the standby's site, so no fault hits it
REQUESTS_PER_S = 8
USERS_S = 10.0  # when they begin, so that gslb has seen the application work before it fails
SLOW_RESPONSE_S = 3.0
TTL_S = 10.0
MARGIN_S = 4.0  # the documented times are means, and the first check may be an interval away
NOTIFICATION_S = 20.0  # from a move to its page: the rule's `for`, and a second edge's turn to send
STALL_PAGE_S = 120.0  # a minute of stalls, 30 s until the first one counts, and the rule's `for`
RESTART_S = 15.0  # for a new node to check its servers, and to hear the others
OBSERVED_S = 15.0  # how long a run goes on when all should be over
FLAPS = 3
FLAP_PAUSE_S = 4.0


class Fault(StrEnum):
    """What happens to the primary region."""

    RESTART = "restart"  # its servers refuse connections
    CLOSE = "close"  # a local proxy accepts their connections, and closes them
    BAD_GATEWAY = "502"  # a local proxy responds with 502
    SILENT = "silent"  # no packet reaches them, not even a SYN
    HANG = "hang"  # they accept connections, but are paused
    DATABASE = "database"  # what needs the database waits for it
    ERRORS = "errors"  # it gets 500
    LATE_ERRORS = "late-errors"  # it gets 500 after SLOW_RESPONSE_S
    SLOW = "slow"  # it succeeds after SLOW_RESPONSE_S
    STALL = "stall"  # pages are streams, and stop after their head
    FREEZE = "freeze"  # its nodes accept connections, but are paused
    CRASH = "crash"  # its nodes refuse connections
    UPLINK = "uplink"  # no packet reaches or leaves its site


class Check(StrEnum):
    """The health check of the pools."""

    DEEP = "deep"  # a request that needs the database
    SHALLOW = "shallow"  # one that doesn't
    TCP = "tcp"  # only a connection, which is gslb's default


class Event(StrEnum):
    """What an operator does to the primary region during the fault."""

    RESTART = "restart"  # of its nodes
    DRAIN = "drain"
    FORCE_DOWN = "force-down"


class Times(NamedTuple):
    """A row of docs/concepts/failover.md.

    Attributes:
        harmless_s: The longest fault that moves nobody. Checks need a moment to see it end.
        down_s: When the clients move, if one of the checks in `seen_by` is used.
    """

    harmless_s: float
    down_s: float
    seen_by: tuple[Check, ...] = tuple(Check)


_RESTART_S = RESTART_TIMEOUT_S - 0.5
_HTTP = Check.DEEP, Check.SHALLOW
TIMES = {
    Fault.RESTART: Times(_RESTART_S, 7.0),
    Fault.CLOSE: Times(_RESTART_S, 7.0, _HTTP),
    Fault.BAD_GATEWAY: Times(_RESTART_S, 7.0, _HTTP),
    Fault.SILENT: Times(1.0, 7.0),
    Fault.HANG: Times(8.0, 14.0, _HTTP),
    Fault.DATABASE: Times(8.0, 14.0, (Check.DEEP,)),
    Fault.ERRORS: Times(_RESTART_S, 7.0, (Check.DEEP,)),
    Fault.LATE_ERRORS: Times(_RESTART_S, 14.0, (Check.DEEP,)),
    Fault.SLOW: Times(40.0, math.inf, ()),  # the alert `latency` pages after a minute
    Fault.STALL: Times(8.0, math.inf, ()),
    Fault.FREEZE: Times(ACCEPTED_TIMEOUT_S - 1, 11.0),
    Fault.CRASH: Times(0.0, 1.5),
    Fault.UPLINK: Times(0.0, 4.0),
}
HARMLESS_IF_MANUAL_S = FAILOVER_DELAY_S - 5
DEATHS = Fault.RESTART, Fault.CRASH, Fault.UPLINK
RESPONDING = Fault.BAD_GATEWAY, Fault.ERRORS, Fault.LATE_ERRORS
OF_NODES = Fault.FREEZE, Fault.CRASH, Fault.UPLINK


class Spell(NamedTuple):
    fault: Fault
    from_s: float
    until_s: float


@dataclass(frozen=True, slots=True)
class Disturbance:
    """Everything that determines a run. The attributes are also the options in its name.

    Attributes:
        death: A fault that follows, and never ends.
        pause_s: The time between the two. If it is negative, they overlap.
        flaps: Whether the fault comes FLAPS times, with FLAP_PAUSE_S in between.
        event_s: How long after the beginning of the fault the `event` comes.
        manual: Whether the service has a manual failback.
        spillover: That of the service.
        service_check: Whether the service has a check of its own.
        proxy: Whether users connect to the front door of REMOTE_EDGE.
        sticky: Whether the pools have sticky sessions.
        static: The requests a second for static files.
        polls: Whether a long poll begins every second.
        uploads: Whether a client writes every second, and closes without waiting for the response.
        patience_s: How long users wait for a page.
        repeats: How often they then repeat a write.
        quiet_s: How long before the fault there are no requests.
        own_hosts: Whether the edges and Redis have machines of their own.
        one_redis: Whether only the standby's site has a Redis, which saves CPU time.
        nodes: Those of each region, like `servers`.
        round_trip_s: As in a Topology, like `loss`.
    """

    fault: Fault
    for_s: float
    death: Fault | None = None
    pause_s: float = 0.0
    flaps: bool = False
    event: Event | None = None
    event_s: float = 10.0
    manual: bool = False
    spillover: str = "outage"
    check: Check = Check.DEEP
    service_check: bool = False
    proxy: bool = False
    sticky: bool = False
    static: float = 0.0
    polls: bool = False
    uploads: bool = False
    patience_s: float = PATIENCE_S
    repeats: int = 0
    quiet_s: float = 0.0
    own_hosts: bool = False
    one_redis: bool = False
    nodes: int = 1
    servers: int = 1
    round_trip_s: float | None = None
    loss: float = 0.0
    seed: int = 1

    def __str__(self) -> str:
        """Return the name that `parse` accepts."""
        parts = [self.fault, f"{self.for_s:g}"]
        for field in fields(self)[2:]:
            if (value := getattr(self, field.name)) != field.default:
                text = f"{value:g}" if isinstance(value, float) else value
                parts.append(field.name if value is True else f"{field.name}={text}")
        return ":".join(parts)

    @property
    def topology(self) -> Topology:
        return Topology(
            edge_count=2,
            store_count=1 if self.one_redis else 2,
            store_sites=(STANDBY,) if self.one_redis else (),
            nodes_per_region=self.nodes,
            servers_per_region=self.servers,
            round_trip_s=self.round_trip_s,
            loss=self.loss,
            shares_hosts=not self.own_hosts,
        )

    @property
    def fault_s(self) -> float:
        """When the fault begins."""
        return WARM_UP_S + 5 + self.quiet_s

    @property
    def harmless_s(self) -> float:
        return max(TIMES[self.fault].harmless_s, HARMLESS_IF_MANUAL_S * self.manual)

    @property
    def spells(self) -> list[Spell]:
        starts_s = [self.fault_s + n * (self.for_s + FLAP_PAUSE_S) for n in range(FLAPS)]
        *spells, last = [
            Spell(self.fault, from_s, from_s + self.for_s)
            for from_s in starts_s[: FLAPS if self.flaps else 1]
        ]
        if not self.death:
            return [*spells, last]
        death = Spell(self.death, last.until_s + self.pause_s, math.inf)
        return [*spells, last._replace(until_s=math.inf) if self.pause_s < 0 else last, death]

    @property
    def outage(self) -> Outage:
        """What the last spell must lead to, if it lasts long enough."""
        fault, from_s, until_s = self.spells[-1]
        if self.flaps:  # the seconds of all spells add up, and a hold stays
            return Outage(PRIMARY, self.fault_s, until_s + OBSERVED_S, until_s, until_s)
        # A new node must detect the fault again.
        since_s = from_s + (self.event_s + RESTART_S) * (self.event is Event.RESTART)
        move_s, page_s = self._reaction_s(fault)
        moved_s, paged_s = since_s + move_s, since_s + page_s
        if self.event in {Event.DRAIN, Event.FORCE_DOWN}:
            paged_s = math.inf  # the operator knows
            if self.manual or not self.sticky or self.event is Event.FORCE_DOWN:
                moved_s = min(moved_s, from_s + self.event_s + self._following_s(fault))
        if self.death:
            until_s = max(moved_s + OBSERVED_S, paged_s)
        frees_reads = self.proxy and fault in OF_NODES
        return Outage(PRIMARY, from_s, until_s, moved_s, paged_s, frees_reads)

    def _reaction_s(self, fault: Fault) -> tuple[float, float]:
        """Return how long it may take until the users have moved, and until somebody is paged."""
        if fault is Fault.SLOW:
            return math.inf, math.inf
        if fault is Fault.STALL:
            return math.inf, STALL_PAGE_S
        if self.check not in TIMES[fault].seen_by:  # only passive checks see it (rule 24)
            may_move = self.spillover != "off" and not self.manual
            return FAILOVER_MAX_S if may_move else math.inf, PAGE_MAX_S
        down_s = max(TIMES[fault].down_s, FAILOVER_DELAY_S * self.manual)
        return down_s + self._following_s(fault), down_s + MARGIN_S + NOTIFICATION_S

    def _following_s(self, fault: Fault) -> float:
        """Return how long users take to follow a decision. A node that works forwards them."""
        needs_dns = fault in OF_NODES and not self.proxy
        return MARGIN_S + travel_s(self.topology, round_trips=4) + TTL_S * needs_dns

    @property
    def end_s(self) -> float:
        """When the last request begins."""
        outage = self.outage
        # After a failover, only a held region has something left to show.
        if self.death or (outage.paged_s <= outage.until_s and not self.manual):
            return outage.until_s
        return self.spells[-1].until_s + OBSERVED_S


def parse(name: str) -> Disturbance:
    """Return the scenario for a seed, or for a name such as `restart:3` or `uplink:60:manual`."""
    if name.isdigit():
        return generate(int(name))
    types = get_type_hints(Disturbance) | {"death": Fault, "event": Event, "round_trip_s": float}
    try:
        fault, seconds, *options = name.split(":")
        pairs = (option.partition("=") for option in options)
        values = {key: types[key] is bool or types[key](text) for key, _, text in pairs}
        return Disturbance(Fault(fault), float(seconds), **values)
    except (KeyError, ValueError) as error:
        raise SystemExit(
            f"{name!r} is not SEED or FAULT:SECONDS[:OPTION[=VALUE]]...: {error}\n"
            f"faults: {', '.join(Fault)}\noptions: {', '.join(list(types)[2:])}"
        ) from None


def generate(seed: int) -> Disturbance:
    """Return the random scenario of a seed. Consecutive seeds take the faults in turn."""
    chance = random.Random(f"disturbance {seed}")
    scenario = _random_world(list(Fault)[seed % len(Fault)], chance, seed)
    if scenario.manual and scenario.fault in DEATHS and chance.random() < 0.2:
        return replace(scenario, for_s=scenario.harmless_s, flaps=True)
    if scenario.fault is Fault.SLOW or (scenario.harmless_s and chance.random() < 0.6):
        scenario = replace(scenario, for_s=round(chance.uniform(0.5, 1) * scenario.harmless_s, 1))
        if chance.random() < 0.7:
            return scenario
        return replace(scenario, death=chance.choice(DEATHS), pause_s=chance.choice((-1, 0.5, 3)))

    if chance.random() < 0.5:
        events = [event for event in Event if event != "restart" or scenario.fault not in OF_NODES]
        event = chance.choice(events)
        event_s = chance.choice((3, 10, 20, 40) if event is Event.RESTART else (3, 10, 20))
        scenario = replace(scenario, event=event, event_s=event_s)
    outage = scenario.outage
    due_s = outage.moved_s + OBSERVED_S, outage.paged_s, outage.from_s + scenario.event_s + 20
    return replace(scenario, for_s=math.ceil(max(filter(math.isfinite, due_s)) - outage.from_s))


def _random_world(fault: Fault, chance: random.Random, seed: int) -> Disturbance:
    """Return a scenario with random settings, applications and users, whose fault takes no time."""
    is_manual = chance.random() < 0.5
    return Disturbance(
        fault,
        0.0,
        manual=is_manual,
        spillover="off" if not is_manual and chance.random() < 0.2 else "outage",
        check=chance.choice((Check.DEEP, *Check)),
        service_check=chance.random() < 0.3,
        proxy=chance.random() < 0.25,
        sticky=chance.random() < 0.4,
        static=chance.choice((0, 0.2, 4)),  # the second is a monitor
        polls=chance.random() < 0.3,
        uploads=chance.random() < 0.5,
        # Users who give up on a slow page have an outage.
        patience_s=chance.choice((5, 30) if fault is Fault.SLOW else (3, 5, 30, 120)),
        repeats=chance.choice((0, 3)),
        quiet_s=130 if chance.random() < 0.05 else 0,
        own_hosts=chance.random() < 0.5,
        one_redis=chance.random() < 0.75,
        nodes=chance.choice((1, 1, 1, 2)),
        servers=chance.choice((1, 2, 4)),
        round_trip_s=chance.choice(ROUND_TRIPS_S),
        loss=chance.choice(LOSSES),
        seed=seed,
    )


# Playing


def simulate(scenario: Disturbance, folder: Path) -> Trace:
    """Run a scenario in an empty directory."""
    return play(scenario, Cluster(scenario.topology, folder, scenario.seed))


def play(scenario: Disturbance, cluster: Cluster) -> Trace:
    """Configure a cluster that hasn't started, and play the scenario on it."""
    _configure(scenario, cluster)
    tasks = start_crowds(cluster, *_crowds(scenario))
    cluster.start()
    actions: list[tuple[float, Callable[[], object]]] = []
    for fault, from_s, until_s in scenario.spells:
        undo = contextlib.ExitStack()
        actions += [(from_s, partial(_inject, fault, cluster, undo)), (until_s, undo.close)]
    if scenario.event:
        event_s = scenario.fault_s + scenario.event_s
        actions.append((event_s, partial(_operate, scenario.event, cluster)))
    for at_s, action in sorted(actions, key=lambda pair: pair[0]):
        if at_s < math.inf:
            cluster.wait(max(0.0, at_s - clock.elapsed_s))
            action()
    cluster.wait(scenario.end_s + PATIENCE_S + 1 - clock.elapsed_s)
    cluster.raise_crashes()
    for task in tasks:
        task.result()
    return cluster.trace


def _crowds(scenario: Disturbance) -> Iterator[Crowd]:
    users = Crowd(
        PRIMARY,
        REQUESTS_PER_S,
        USERS_S,
        scenario.end_s,
        networks=40,
        has_logins=True,
        front_door=REMOTE_EDGE if scenario.proxy else "",
        patience_s=scenario.patience_s,
        leaves_s=scenario.end_s + PATIENCE_S,
        body="item=1",
        pause_s=(scenario.fault_s - scenario.quiet_s, scenario.fault_s),
    )
    yield replace(users, write_share=0.5, repeats=scenario.repeats)
    others = replace(users, requests_per_s=1, is_measured=False)
    if scenario.static:
        yield replace(others, requests_per_s=scenario.static, paths=(STATIC_PATH,))
    if scenario.polls:
        yield replace(others, paths=(POLL_PATH,), patience_s=2 * POLL_S)
    if scenario.uploads:
        yield replace(others, networks=1, has_logins=False, write_share=1, hangs_up=True)


def _configure(scenario: Disturbance, cluster: Cluster) -> None:
    file = cluster.file("gslb.yaml")
    service = {"regions": [PRIMARY, STANDBY], "steering": ["failover"]}
    service |= {"failback": "manual"} if scenario.manual else {"spillover": scenario.spillover}
    if scenario.service_check:
        service["check"] = {"type": "http", "path": "/health"}
    if scenario.proxy:
        service["frontdoor"] = {"mode": "proxy"}
        file.set("edge/frontdoor", {"listen": [f"0.0.0.0:{HTTP_PORT}"]})
    file.set("services", {NEAREST: service})
    for region in cluster.topology.regions:
        file = cluster.file(f"{region}.yaml")
        if scenario.check is Check.TCP:
            file.set("balancer/pools/web/health", {"type": "tcp"})
        if scenario.sticky:
            file.update("balancer/pools/web", sticky={"by": "cookie"})
    for name in cluster.topology.servers:
        website = cluster.add(name, partial(Website, workers=WORKERS_PER_REGION))
        website.check_needs_database = scenario.check is Check.DEEP
        website.streams = scenario.fault is Fault.STALL
        cluster.servers[name] = website
    share_cookie_key(cluster)
    locate_crowds(cluster)
    if cluster.topology.shares_hosts:
        use_node_keys(cluster)


# The faults that are attributes of a Website.
_ATTRIBUTES = {
    Fault.CLOSE: {"relay": "close"},
    Fault.BAD_GATEWAY: {"relay": "502"},
    Fault.DATABASE: {"database_s": math.inf},
    Fault.ERRORS: {"database_fails": True},
    Fault.LATE_ERRORS: {"database_fails": True, "database_s": SLOW_RESPONSE_S},
    Fault.SLOW: {"database_s": SLOW_RESPONSE_S},
    Fault.STALL: {"stalls": True},
}


def _inject(fault: Fault, cluster: Cluster, undo: contextlib.ExitStack) -> None:
    topology = cluster.topology
    servers, nodes = topology.servers_of(PRIMARY), topology.nodes_of(PRIMARY)
    names = nodes if fault in OF_NODES else servers
    cluster.log(f"begins: {fault}")
    undo.callback(cluster.log, f"ends: {fault}")
    match fault:
        case Fault.RESTART | Fault.CRASH:
            for name in names:
                if cluster.programs[name].is_started:
                    cluster.kill(name)
                    undo.callback(cluster.start, name)
        case Fault.HANG | Fault.FREEZE:
            cluster.freeze(*names)
            undo.callback(cluster.thaw, *names)
        case Fault.SILENT:
            for name in servers:
                undo.enter_context(cluster.partition(name, *nodes))
        case Fault.UPLINK:
            site = [name for name in topology.hosts if topology.site_of(name) == PRIMARY]
            for name in site:
                undo.enter_context(cluster.partition(name, *sorted(network.hosts.keys() - site)))
        case _:
            for website in map(cluster.servers.get, servers):
                before = {key: getattr(website, key) for key in _ATTRIBUTES[fault]}
                _change(website, _ATTRIBUTES[fault])
                undo.callback(_change, website, before)


def _change(website: Website, attributes: dict[str, object]) -> None:
    vars(website).update(attributes)
    website.process.start(website.resume())


def _operate(event: Event, cluster: Cluster) -> None:
    if event is Event.RESTART:
        for name in cluster.topology.nodes_of(PRIMARY):
            cluster.kill(name)  # as in `gslb restart`, it announces no shutdown
            cluster.start(name)
    else:
        command = ("drain",) if event is Event.DRAIN else ("override", "force", "down")
        record_command(cluster, *command, PRIMARY, on=REMOTE_EDGE)


# Judging


def terms_of(scenario: Disturbance) -> Terms:
    spells = scenario.spells
    reasons_s = [spell.from_s for spell in spells[1:]]
    if scenario.for_s > scenario.harmless_s:
        reasons_s.append(scenario.fault_s + scenario.harmless_s)
    unreachable = [_unreachable(spell) for spell in spells]
    if scenario.event:
        event_s = scenario.fault_s + scenario.event_s
        reasons_s.append(event_s)
        unreachable += [(event_s, event_s + RESTART_S)] * (scenario.event is Event.RESTART)
    calm_until_s = min(reasons_s, default=math.inf)
    return Terms(
        scenario.topology,
        (scenario.outage,),
        unmoved_until_s=calm_until_s,
        unpaged_until_s=calm_until_s,
        primary=PRIMARY if scenario.manual else "",
        cut_off=tuple(spell[1:] for spell in spells if spell.fault in {Fault.FREEZE, Fault.UPLINK}),
        unreachable=tuple(unreachable),
    )


def _unreachable(spell: Spell) -> Period:
    from_s = spell.from_s - 2  # a write may be on its way, also twice across an ocean
    if spell.fault is Fault.RESTART and spell.until_s - spell.from_s <= _RESTART_S:
        return from_s, spell.until_s - 2  # gslb tries again every half second
    return from_s, spell.until_s + TTL_S  # until checks have passed again, and DNS has followed


class Limit(NamedTuple):
    """A combination in which gslb is known to violate an invariant. It must keep the others."""

    invariant: str
    applies: Callable[[Disturbance], bool]
    example: str


# Each is documented for operators. None may concern writes.
UNDETECTED = {
    # From inside, it is the other sites that are lost: see `region_down` in problems.md.
    "A site that is cut off for more than 10 s pages during the failover delay": Limit(
        "short_faults_page_nobody",
        lambda one: one.fault is Fault.UPLINK and one.for_s > 10,
        "uplink:20:manual",
    ),
    # The region stays up, so `error_rate` is the only page that a lasting fault would get.
    "Errors that the checks don't see page after 10 s, also with a manual failback": Limit(
        "short_faults_page_nobody",
        lambda one: one.manual and one.for_s > 10 and one.check not in TIMES[one.fault].seen_by,
        "502:18:manual:check=tcp",
    ),
    "A node that crashes early in a hang that the checks don't see may not find it again": Limit(
        "an_outage_pages",
        lambda one: (
            one.event is Event.RESTART
            and one.check not in TIMES[one.fault].seen_by
            and one.fault in {Fault.HANG, Fault.DATABASE}
            and one.event_s <= 20
        ),
        "database:110:event=restart:event_s=20:spillover=off:check=tcp:sticky:patience_s=120"
        ":own_hosts:one_redis:seed=187",
    ),
    # The edges that run it don't know the pool's `restart_timeout`: see production.md.
    "A service's check doesn't wait for a restart that shows as an error response": Limit(
        "short_faults_move_nobody",
        lambda one: one.service_check and not one.manual and one.fault in RESPONDING,
        "502:3:service_check",
    ),
}


def all_violations(scenario: Disturbance, trace: Trace) -> list[Violation]:
    return check((no_exceptions, *PROMISES), terms_of(scenario), trace)


def violations(scenario: Disturbance, trace: Trace) -> list[Violation]:
    """Return the violations that aren't known limits."""
    known = {limit.invariant for limit in UNDETECTED.values() if limit.applies(scenario)}
    return [one for one in all_violations(scenario, trace) if one.invariant not in known]


def summary(scenario: Disturbance, trace: Trace) -> str:
    """Describe what the users got. The downtime is the time in which so many requests arrive."""
    requests = [request for request in trace.requests if request.is_measured]
    failed = sum(request.has_failed for request in requests)
    logins = sum(request.has_lost_login for request in requests)
    text = f"{failed / REQUESTS_PER_S:.0f} s of downtime, {logins} lost logins"
    if moves_s := [one.until_s for one in requests if one.served_by == STANDBY]:
        text += f", the standby serves after {min(moves_s) - scenario.fault_s:.0f} s"
    for one in trace.notifications:
        if one.level == "page":
            text += f", {one.rule} {one.status} after {one.at_s - scenario.fault_s:.0f} s"
    return text
