"""Short and lasting faults of the primary region, in an untidy world. promises.py judges them.

The cluster has the default settings, and each region keeps its own logins. Each scenario has a name,
such as `database:60:manual:static=4`: the fault, its seconds, and the attributes of a `Disturbance`.
"""

import itertools
import math
import random
from collections.abc import Callable
from dataclasses import dataclass, fields, replace
from enum import StrEnum
from typing import NamedTuple, get_type_hints

from gslb.balancer.primary_wait import RESTART_TIMEOUT_S
from gslb.config.schema.services import FAILOVER_DELAY_S
from gslb.health.regions.probe_options import ACCEPTED_TIMEOUT_S
from tests.simulation.crowds import PATIENCE_S
from tests.simulation.distances import travel_s
from tests.simulation.invariant_figures import figures_are_true
from tests.simulation.invariants import Violation, check, no_exceptions
from tests.simulation.load_scenarios import FAILOVER_MAX_S, PAGE_MAX_S
from tests.simulation.programs import COST_S, POLL_S
from tests.simulation.promises import PROMISES, Outage, Period, Terms
from tests.simulation.scenario import LOSSES, ROUND_TRIPS_S, WARM_UP_S
from tests.simulation.topology import Topology
from tests.simulation.trace import Trace
from tests.simulation.website import (
    JITTER,
    PART_S,
    QUICK_S,
)

PRIMARY, STANDBY = "dublin", "virginia"
REMOTE_EDGE = "edge-2"  # at the standby's site, so no fault hits it
THIRD_SITE = "mumbai"  # of a third region or a third edge
EARLY_S = 3.0  # when the nodes have just seen their servers up
OFF_S = 30.0  # for how long a site that is rebooted or replaced is away
TTL_S = 10.0
MARGIN_S = 4.0  # the documented times are means, and the first check may be an interval away
NOTIFICATION_S = 20.0  # from a move to its page: the rule's `for`, and a second edge's turn to send
STALL_PAGE_S = 120.0  # a minute of stalls, 30 s until the first one counts, and the rule's `for`
RESTART_S = 15.0  # for a new node to check its servers, and to hear the others
OBSERVED_S = 15.0  # how long a run goes on when all should be over
LASTING_S = 30.0  # how long it goes on at least after a fault that never ends
PEAK_S = 30.0
FLAPS = 3
FLAP_PAUSE_S = 4.0


class Fault(StrEnum):
    """What happens to the primary region, or which nodes start late beside it."""

    RESTART = "restart"  # its servers refuse connections
    CLOSE = "close"  # a local proxy accepts their connections, and closes them
    BAD_GATEWAY = "502"  # a local proxy responds with 502
    SILENT = "silent"  # no packet reaches them, not even a SYN
    HANG = "hang"  # they accept connections, but are paused
    DATABASE = "database"  # what needs the database waits for it
    ERRORS = "errors"  # it gets 500
    LATE_ERRORS = "late-errors"  # it gets 500 after `page_s`
    SLOW = "slow"  # it succeeds after `page_s`
    STALL = "stall"  # pages are streams, and stop after their head
    FREEZE = "freeze"  # its nodes accept connections, but are paused
    CRASH = "crash"  # its nodes refuse connections
    UPLINK = "uplink"  # no packet reaches or leaves its site
    LINK = "link"  # only the link between its site and the standby's fails
    MAINTENANCE = "maintenance"  # its servers are stopped after `gslb maintenance`
    NONE = "none"  # there is only an `event`
    # A site starts, and can't reach that of the primary until the fault ends.
    INSTALL = "install"  # the standby's, for the first time
    REBOOT = "reboot"  # the standby's, after it has been off
    REPLACE = "replace"  # the same, but it has lost its state
    FIREWALL = "firewall"  # as INSTALL, but only the primary's nodes are out of reach
    NEW_EDGE = "new-edge"  # that of a third edge, for the first time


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
    DRAIN_SERVERS = "drain-servers"  # a drain of the region, and then of its pool
    WEIGHT = "weight"  # a drain, and then the weight 0 for the standby that has taken over
    ROLLBACK = "rollback"  # the pool of a `canary` gets the weight 0, but stays in the files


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
LATE_STARTS = Fault.INSTALL, Fault.REBOOT, Fault.REPLACE, Fault.FIREWALL, Fault.NEW_EDGE
RANDOM_EVENTS = Event.RESTART, Event.DRAIN, Event.FORCE_DOWN


class Spell(NamedTuple):
    fault: Fault
    from_s: float
    until_s: float


@dataclass(frozen=True, slots=True)
class Disturbance:
    """Everything that determines a run. The attributes are also the options in its name.

    Attributes:
        for_s: How long the fault lasts; `inf` means that it never ends.
        page_s: How long a page takes during SLOW or LATE_ERRORS.
        check_s: The same for the health check, if that isn't as long as for a page.
        check_status: That of the health check, if it isn't that of a page.
        check_errors: The share of the checks that end with 503.
        file_s: How long a static file takes during a fault of the application.
        share: That of the pages which the fault hits. The others are quick, and succeed.
        workers: Those of each server during the fault: see Behaviour, also for `queue_max`,
            `queue_s` and `apologises`.
        hit: How many of the servers the last fault hits, if not all.
        blip_s: How long before the fault a single check of each server fails.
        early: Whether the fault begins with the first users, as soon as the nodes have started.
        death: A fault that follows, and never ends.
        pause_s: The time between the two. If it is negative, they overlap.
        flaps: Whether the fault comes FLAPS times, with FLAP_PAUSE_S in between.
        event_s: How long after the beginning of the fault the `event` comes.
        manual: Whether the service has a manual failback.
        spillover: That of the service.
        service_check: Whether the service has a check of its own.
        proxy: Whether users connect to the front door of REMOTE_EDGE.
        sticky: Whether the pools have sticky sessions.
        max_connections: That of each server.
        concurrency: The limit of the route.
        canary: Whether the first server is in a pool of its own, which gets half of the requests.
        canary_weight: The percentage that this pool gets instead. With 90, the others are the canary.
        backups: So many of a region's `servers`, the last ones, have a lower priority.
        control: Whether gslb does nothing, because the pools have no checks and no spillover.
        usual_s: How long a page takes without the fault.
        usual_share: The share of the pages that take that long. The others are quick.
        usual_check_s: How long the health check takes without the fault.
        page_errors: The share of the pages that end with 500 during the fault, for other reasons.
        streams: As in a Website, like `flows_s`, `downloads`, `part_s` and `poll_s`.
        networks: Those of the users.
        pages: The requests a second for pages.
        peak: The further ones in the first PEAK_S of the fault.
        paths: How many different pages there are.
        writes: The share of them that are POSTs.
        static: The requests a second for static files.
        polls: Whether the users keep long polls open.
        leavers: The requests a second for long polls whose users leave after 1.5 s, and after 4 s.
        cancels: The further requests a second for pages, which users cancel after 0.25 s.
        events: Whether they keep event streams open.
        searches: Whether they search once a second, which hangs during any fault of the application.
        monitor: Whether another network asks for a static file exactly every five seconds.
        stranger: A path for which another network asks every second, and leaves without a response.
        uploads: Whether a client writes every second, and closes without waiting for the response.
        patience_s: How long users wait for a page.
        repeats: How often they then repeat a write.
        quiet_s: How long before the fault there are no requests.
        own_hosts: Whether the edges and Redis have machines of their own.
        one_redis: Whether only the standby's site has a Redis, which saves CPU time.
        regions: Their number.
        nodes: Those of each region, like `servers`.
        round_trip_s: As in a Topology, like `loss`.
    """

    fault: Fault
    for_s: float
    page_s: float = 3.0
    check_s: float | None = None
    check_status: int = 0
    check_errors: float = 0.0
    file_s: float = QUICK_S
    share: float = 1.0
    workers: int = 0
    queue_max: float = math.inf
    queue_s: float = math.inf
    apologises: bool = False
    hit: int = 0
    blip_s: float = 0.0
    early: bool = False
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
    max_connections: int = 0
    concurrency: int = 0
    canary: bool = False
    canary_weight: int = 50
    backups: int = 0
    control: bool = False
    usual_s: float = COST_S
    usual_share: float = 1.0
    usual_check_s: float = QUICK_S
    page_errors: float = 0.0
    streams: bool = False
    flows_s: float = 0.0
    downloads: bool = False
    part_s: float = PART_S
    poll_s: float = POLL_S
    networks: int = 40
    pages: float = 8.0
    peak: float = 0.0
    paths: int = 1
    writes: float = 0.5
    static: float = 0.0
    polls: bool = False
    leavers: float = 0.0
    cancels: float = 0.0
    events: bool = False
    searches: bool = False
    monitor: bool = False
    stranger: str = ""
    uploads: bool = False
    patience_s: float = PATIENCE_S
    repeats: int = 0
    quiet_s: float = 0.0
    own_hosts: bool = False
    one_redis: bool = False
    regions: int = 2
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
            edge_count=3 if self.fault is Fault.NEW_EDGE else 2,
            edge_sites=(PRIMARY, STANDBY, THIRD_SITE),
            region_count=self.regions,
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
        if self.early:
            return EARLY_S
        return WARM_UP_S + 5 + self.quiet_s + OFF_S * (self.fault in LATE_STARTS)

    @property
    def is_served(self) -> bool:
        """Whether nearly all pages would be answered if gslb did nothing. `control` tests that."""
        if self.death or self.event or self.page_errors or self.peak:
            return False
        if min(self.queue_max, self.queue_s) < math.inf:
            return False
        if self.fault is not Fault.SLOW:
            return self.fault in {*LATE_STARTS, Fault.LINK}
        work_s = self.pages * self.page_s + self.static * self.file_s  # in each second
        load = work_s / (self.workers * (self.servers - self.backups)) if self.workers else 0.0
        return (1 + JITTER) * self.page_s + max(0.0, load - 1) * self.for_s < self.patience_s

    @property
    def is_unchecked(self) -> bool:
        """Whether there is a fault that the health check doesn't see."""
        return self.fault in TIMES and self.check not in TIMES[self.fault].seen_by

    @property
    def harmless_s(self) -> float:
        is_too_slow = self.fault is Fault.SLOW and not replace(self, death=None).is_served
        is_overloaded = 0 < self.concurrency < self.pages * self.usual_s
        if self.fault not in TIMES or is_too_slow or is_overloaded or self.spillover == "always":
            return 0.0
        return max(TIMES[self.fault].harmless_s, HARMLESS_IF_MANUAL_S * self.manual)

    @property
    def spells(self) -> list[Spell]:
        periods_s = [self.for_s + FLAP_PAUSE_S] * (FLAPS - 1) * self.flaps
        starts_s = itertools.accumulate(periods_s, initial=self.fault_s)
        *spells, last = [Spell(self.fault, from_s, from_s + self.for_s) for from_s in starts_s]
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
        if until_s == math.inf:
            due_s = moved_s + OBSERVED_S, paged_s, from_s + LASTING_S
            until_s = max(filter(math.isfinite, due_s))
        frees_reads = self.proxy and fault in OF_NODES
        return Outage(PRIMARY, from_s, until_s, moved_s, paged_s, frees_reads)

    def _reaction_s(self, fault: Fault) -> tuple[float, float]:
        """Return how long it may take until the users have moved, and until somebody is paged."""
        if fault is Fault.SLOW or fault not in TIMES or self.hit:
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
        until_s = self.spells[-1].until_s
        if until_s == math.inf or (outage.paged_s <= outage.until_s and not self.manual):
            return outage.until_s
        return until_s + OBSERVED_S


def parse(name: str) -> Disturbance:
    """Return the scenario for a seed, or for a name such as `restart:3` or `uplink:60:manual`."""
    if name.isdigit():
        return generate(int(name))
    optional = {"check_s": float, "death": Fault, "event": Event, "round_trip_s": float}
    types = get_type_hints(Disturbance) | optional
    try:
        fault, seconds, *options = name.split(":")
        pairs = (option.partition("=") for option in options)
        values = {key: _value(types[key], text) for key, _, text in pairs}
        return Disturbance(Fault(fault), float(seconds), **values)
    except (KeyError, ValueError) as error:
        raise SystemExit(
            f"{name!r} is not SEED or FAULT:SECONDS[:OPTION[=VALUE]]...: {error}\n"
            f"faults: {', '.join(Fault)}\noptions: {', '.join(list(types)[2:])}"
        ) from None


def _value(kind: type, text: str) -> object:
    if kind is bool and text:
        raise ValueError(f"a switch takes no value, such as {text!r}")
    return kind is bool or kind(text)


def generate(seed: int) -> Disturbance:
    """Return the random scenario of a seed. Consecutive seeds take the faults in turn."""
    chance = random.Random(f"disturbance {seed}")
    scenario = random_world(list(TIMES)[seed % len(TIMES)], chance, seed)
    if scenario.manual and scenario.fault in DEATHS and chance.random() < 0.2:
        return replace(scenario, for_s=scenario.harmless_s, flaps=True)
    if scenario.fault is Fault.SLOW or (scenario.harmless_s and chance.random() < 0.6):
        scenario = replace(scenario, for_s=round(chance.uniform(0.5, 1) * scenario.harmless_s, 1))
        if chance.random() < 0.7:
            return scenario
        return replace(scenario, death=chance.choice(DEATHS), pause_s=chance.choice((-1, 0.5, 3)))

    if chance.random() < 0.5:
        events = [
            one for one in RANDOM_EVENTS if one != "restart" or scenario.fault not in OF_NODES
        ]
        event = chance.choice(events)
        event_s = chance.choice((3, 10, 20, 40) if event is Event.RESTART else (3, 10, 20))
        scenario = replace(scenario, event=event, event_s=event_s)
    outage = scenario.outage
    due_s = outage.moved_s + OBSERVED_S, outage.paged_s, outage.from_s + scenario.event_s + 20
    return replace(scenario, for_s=math.ceil(max(filter(math.isfinite, due_s)) - outage.from_s))


def random_world(fault: Fault, chance: random.Random, seed: int) -> Disturbance:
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


# Judging


def terms_of(scenario: Disturbance) -> Terms:
    spells = scenario.spells
    reasons_s = [spell.from_s for spell in spells[1:]]
    if scenario.for_s > scenario.harmless_s:
        reasons_s.append(scenario.fault_s + scenario.harmless_s)
    # In the queue of `max_connections`, a write may reach no server in time although all work.
    is_prompt = scenario.is_served and not scenario.max_connections
    unreachable = [] if is_prompt else [_unreachable(spell) for spell in spells]
    if scenario.concurrency:  # the limit may refuse any write, and its client doesn't read that
        unreachable = [(0.0, math.inf)]
    if scenario.event:
        event_s = scenario.fault_s + scenario.event_s
        reasons_s.append(event_s)
        unreachable += [(event_s, event_s + RESTART_S)] * (scenario.event is Event.RESTART)
    calm_until_s = min(reasons_s, default=math.inf)
    return Terms(
        scenario.topology,
        (scenario.outage,),
        unmoved_until_s=calm_until_s,
        unpaged_until_s=0.0 if scenario.fault in LATE_STARTS else calm_until_s,  # a site is away
        served=PRIMARY if scenario.is_served else "",
        primary=PRIMARY if scenario.manual else "",
        cut_off=tuple(spell[1:] for spell in spells if spell.fault in {Fault.FREEZE, Fault.UPLINK}),
        unreachable=tuple(unreachable),
        # The next probe begins within 2 s, and fails after 1.9 s.
        proof_s=4.0 if scenario.fault is Fault.FIREWALL else 0.0,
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
        lambda one: one.manual and one.for_s > 10 and one.is_unchecked,
        "502:18:manual:check=tcp",
    ),
    "A node that crashes early in a hang or stall that the checks don't see may not find it": Limit(
        "an_outage_pages",
        lambda one: (
            one.event is Event.RESTART
            and one.is_unchecked
            and one.fault in {Fault.HANG, Fault.DATABASE, Fault.STALL}
            and one.event_s <= 20
        ),
        "database:110:event=restart:event_s=20:spillover=off:check=tcp:sticky:patience_s=120"
        ":own_hosts:one_redis:seed=187",
    ),
    # The polls that succeed interrupt `error_rate`, so `latency` is the first page.
    "Long polls delay the page for a hung database that the checks don't see to 90 s": Limit(
        "an_outage_pages",
        lambda one: (
            one.fault is Fault.DATABASE and one.is_unchecked and one.polls and one.patience_s > 60
        ),
        "database:80:manual:check=tcp:polls:patience_s=120:seed=369",
    ),
    # The rule accepts this price: see QUICK_MAX_S in busy_pool.py.
    "Static files hide a hung database until a page is requested, or for a minute": Limit(
        "an_outage_pages",
        lambda one: one.fault is Fault.DATABASE and one.pages < 1,
        "database:inf:pages=0:monitor",
    ),
    # Its last answers are too recent to tell it from a queue: see load_shedding.py.
    "A hang looks like overload if pages were slow, and clients give up within 3 s": Limit(
        "an_outage_moves_its_users",
        lambda one: one.fault is Fault.HANG and one.usual_s > 0.5 and one.patience_s <= 3,
        "hang:inf:manual:usual_s=0.8:pages=4.8:paths=3:writes=0.2:static=3.2:patience_s=3"
        ":one_redis:seed=177",
    ),
    # The edges that run it don't know the pool's `restart_timeout`: see server-states.md.
    "A service's check doesn't wait for a restart that shows as an error response": Limit(
        "short_faults_move_nobody",
        lambda one: one.service_check and not one.manual and one.fault in RESPONDING,
        "502:3:service_check",
    ),
    "The move after such a restart can also page": Limit(
        "short_faults_page_nobody",
        lambda one: one.service_check and not one.manual and one.fault in RESPONDING,
        "errors:2.5:service_check:static=0.2:polls:patience_s=120:own_hosts:servers=2"
        ":round_trip_s=0.4:loss=0.03:seed=1",
    ),
}


def all_violations(scenario: Disturbance, trace: Trace) -> list[Violation]:
    # The ledger counts a maintenance page as a failed request, and the status must not.
    figures = () if scenario.fault is Fault.MAINTENANCE else (figures_are_true,)
    return check((no_exceptions, *figures, *PROMISES), terms_of(scenario), trace)


def violations(scenario: Disturbance, trace: Trace) -> list[Violation]:
    """Return the violations that aren't known limits."""
    known = {limit.invariant for limit in UNDETECTED.values() if limit.applies(scenario)}
    return [one for one in all_violations(scenario, trace) if one.invariant not in known]
