"""The table of situations: each row of situations.txt is a disturbance, and what should come of it.

Every rule is judged on all rows at once, in both directions: users must leave a region that fails
them, and must stay in one that serves them. situations_page.py turns the results into a page.
"""

import math
import random
from dataclasses import dataclass, replace
from enum import StrEnum
from pathlib import Path

from tests.simulation import disturbances
from tests.simulation.crowds import PATIENCE_S
from tests.simulation.disturbances import LATE_STARTS, OF_NODES, PRIMARY, Disturbance, Fault
from tests.simulation.outcomes import between
from tests.simulation.trace import Notification, Request, Trace

# The options of each row, unless it has its own. The introduction of the page describes them.
DEFAULT = "usual_s=0.03:pages=4.8:paths=3:writes=0.2:static=3.2:patience_s=30"
LIMIT_S = 17.0  # the documents say "11 to 14 s", and this allows one more check
FAILED_MAX = 0.02  # of the pages, where nobody should notice anything
SPILL_FAILED_MAX = 0.1  # a region keeps a few requests, to notice its repair
WAITED_S = 20.0  # a page that is still open at the end has failed only if it has waited this long
# The settings that a search varies, unless a row has its own.
VARIED = (
    *("manual", "spillover", "proxy", "sticky", "uploads", "repeats"),
    *("own_hosts", "one_redis", "nodes", "round_trip_s", "loss"),
)


class Verdict(StrEnum):
    """What should happen. In a row, seconds may follow it in place of LIMIT_S, as in `move:25`."""

    STAY = "stay"  # no server goes down, and nobody moves
    HIDE = "hide"  # the same, and hardly a page fails
    WAIT = "wait"  # servers may go down, but nobody moves
    MOVE = "move"  # within the limit, failing servers are down, users move and new pages work
    SPILL = "spill"  # the checks pass, but users move, and 90 % of the pages work after the limit
    EJECT = "eject"  # like MOVE for the first server, but nobody leaves the region
    AVOID = "avoid"  # the same, although that server's pages are only slow
    SHED = "shed"  # the servers work, so they stay up, but spillover may move users
    RECOVER = "recover"  # they stay up, and all pages that begin after the limit work
    KEEP = "keep"  # nobody loses a login
    SWITCH = "switch"  # users move, and only one region executes writes at a time (promise 2)
    CLEAR = "clear"  # somebody is paged, and gets the all-clear within the limit


@dataclass(frozen=True, slots=True)
class Situation:
    """A row.

    Attributes:
        options: The name of its disturbance, without the DEFAULT.
        known: Why gslb gets it wrong, if it does. Its page marks such a row as a known limit.
    """

    section: str
    name: str
    verdict: Verdict
    limit_s: float
    options: str
    sentence: str
    known: str = ""

    @property
    def scenario(self) -> Disturbance:
        fault, seconds, *options = self.options.split(":")
        return disturbances.parse(":".join([fault, seconds, DEFAULT, *options]))


def _read_table() -> dict[str, Situation]:
    table = {}
    section = ""
    for line in Path(__file__).with_suffix(".txt").read_text().splitlines():
        if line.startswith("## "):
            section = line.removeprefix("## ")
        elif line and not line.startswith("#"):
            name, expected, *rest = map(str.strip, line.split("|"))
            verdict, _, limit = expected.partition(":")
            assert name not in table, f"two situations are named {name}"
            table[name] = Situation(section, name, Verdict(verdict), float(limit or LIMIT_S), *rest)
    return table


SITUATIONS = _read_table()


def generate(seed: int) -> Disturbance:
    """Return a row in a random cluster. Consecutive seeds take the rows in turn."""
    rows = [row for row in SITUATIONS.values() if not row.known]
    row = rows[seed % len(rows)]
    chance = random.Random(f"situation {seed}")
    world = disturbances.random_world(row.scenario.fault, chance, seed)
    own = {option.partition("=")[0] for option in row.options.split(":")}
    if own & {"manual", "spillover"}:  # they exclude each other
        own |= {"manual", "spillover"}
    if row.scenario.fault in LATE_STARTS:  # the front door is at the site that is away
        own.add("proxy")
    if row.scenario.patience_s < 3:  # no distant region could serve these clients
        own |= {"proxy", "round_trip_s", "loss"}
    varied = {name: getattr(world, name) for name in VARIED if name not in own}
    if row.scenario.fault in LATE_STARTS:
        varied["for_s"] = float(chance.randint(5, 120))
    return replace(row.scenario, seed=seed, **varied)


def parse(name: str) -> Disturbance:
    """Return the scenario for the name of a row, for `situation:SEED`, or as disturbances.py does."""
    kind, _, seed = name.partition(":")
    if kind == "situation" and seed.isdigit():
        return generate(int(seed))
    return SITUATIONS[name].scenario if name in SITUATIONS else disturbances.parse(name)


@dataclass(frozen=True, slots=True)
class Result:
    """What came of a disturbance. Times count from the beginning of its last fault.

    Attributes:
        down_s: When each of the primary's servers was first marked down.
        moved_s: When another region first served a page, or was in a DNS answer.
        pages: The users' requests for pages since the first fault, as far as their outcome is known.
        last_failure_s: When the last of them began that has failed.
        page: The first notification that has paged somebody.
        clear_s: When the last page was resolved; infinite if one is still open.
    """

    down_s: dict[str, float]
    moved_s: float
    pages: list[Request]
    last_failure_s: float
    page: Notification | None
    paged_s: float
    clear_s: float

    @property
    def failed(self) -> int:
        return sum(request.has_failed for request in self.pages)

    @property
    def lost_logins(self) -> int:
        """How many users were asked to log in again."""
        return len({request.network for request in self.pages if request.has_lost_login})


def result_of(scenario: Disturbance, trace: Trace) -> Result:
    began_s = scenario.spells[-1].from_s
    down_s: dict[str, float] = {}
    for event in trace.events:
        server = event.subject.rpartition("/")[2]
        if (event.kind, event.state) == ("server", "down") and server.startswith(PRIMARY):
            down_s.setdefault(server, event.at_s - began_s)
    left_s = scenario.end_s + PATIENCE_S - 0.01  # then all users leave
    pages = [
        one
        for one in between(trace.requests, scenario.fault_s)
        if one.is_measured and (one.until_s < left_s or one.duration_s > WAITED_S)
    ]
    moves_s = [one.until_s for one in pages if one.served_by not in {"", PRIMARY}]
    moves_s += [one.at_s for one in trace.answers if set(one.regions) - {PRIMARY}]
    notified = [one for one in trace.notifications if one.at_s >= scenario.fault_s]
    paged = [one for one in notified if (one.level, one.status) == ("page", "firing")]
    resolved_s = (one.at_s for one in notified if (one.level, one.status) == ("page", "resolved"))
    is_open = any(one.level == "page" for one in trace.firing)
    return Result(
        down_s,
        min(moves_s, default=math.inf) - began_s,
        pages,
        max((one.at_s for one in pages if one.has_failed), default=-math.inf) - began_s,
        paged[0] if paged else None,
        paged[0].at_s - began_s if paged else math.inf,
        max(resolved_s) - began_s if paged and not is_open else math.inf,
    )


def mistakes(row: Situation, trace: Trace) -> list[str]:
    """Return what differs from the verdict of a row, and the promises that its run has broken."""
    scenario = row.scenario
    assert scenario.end_s > scenario.spells[-1].from_s, f"{row.name} ends before its fault"
    result = result_of(scenario, trace)
    servers = [] if scenario.fault in OF_NODES else scenario.topology.servers_of(PRIMARY)
    failing = servers[: scenario.hit or None]
    are_down = sorted(result.down_s) == failing
    is_in_time = all(0 < at_s <= row.limit_s for at_s in result.down_s.values())

    stay_up = "the servers stay up", not result.down_s
    go_down = f"the failing servers are down within {row.limit_s:g} s", are_down and is_in_time
    stay = "nobody moves", result.moved_s == math.inf
    move = "users move", 0 <= result.moved_s < math.inf
    recover = f"pages work after {row.limit_s:g} s", result.last_failure_s <= row.limit_s
    work = "nearly all pages work", result.failed <= FAILED_MAX * len(result.pages)
    late = between(result.pages, scenario.spells[-1].from_s + row.limit_s)
    mostly_work = sum(one.has_failed for one in late) < SPILL_FAILED_MAX * len(late)
    spill = f"most pages work after {row.limit_s:g} s", mostly_work
    conditions = {
        Verdict.STAY: [stay_up, stay, work] if scenario.is_served else [stay_up, stay],
        Verdict.HIDE: [stay_up, stay, work],
        Verdict.WAIT: [stay],
        Verdict.MOVE: [go_down, move, recover],
        Verdict.SPILL: [stay_up, move, spill],
        Verdict.EJECT: [go_down, stay, recover],
        Verdict.AVOID: [go_down, stay, work],
        Verdict.SHED: [stay_up],
        Verdict.RECOVER: [stay_up, recover],
        Verdict.KEEP: [work, ("nobody loses a login", not result.lost_logins)],
        Verdict.SWITCH: [work, move],
        Verdict.CLEAR: [(f"all clear within {row.limit_s:g} s", result.clear_s <= row.limit_s)],
    }
    wrong = [f"not true: {text}" for text, is_true in conditions[row.verdict] if not is_true]
    violations = disturbances.violations(scenario, trace)
    return wrong + [f"{one.invariant}: {one.example}" for one in violations]


# The control: what should happen follows from what users would get if gslb did nothing.


def control_of(row: Situation) -> Disturbance | None:
    """Return a row without checks and spillover, if its verdict depends on what the servers answer."""
    scenario = row.scenario
    faults = Fault.SLOW, Fault.HANG, Fault.DATABASE, Fault.LATE_ERRORS
    is_brief = row.verdict is Verdict.STAY and not scenario.is_served
    if scenario.fault not in faults or is_brief or not scenario.pages:
        return None
    return replace(scenario, control=True, manual=False)


def answered_share(control: Disturbance, trace: Trace) -> float:
    """Return the share of the pages that are answered, among those that begin during the fault."""
    _, from_s, until_s = control.spells[-1]
    until_s = min(until_s, control.end_s + PATIENCE_S - WAITED_S)
    pages = between(result_of(control, trace).pages, from_s, until_s)
    return sum(not request.has_failed for request in pages) / len(pages)


def is_expected(row: Situation, share: float) -> bool:
    """Whether the verdict of a row follows from the `answered_share` of its control."""
    shares = {Verdict.STAY: (0.95, 1), Verdict.AVOID: (0.95, 1), Verdict.EJECT: (0.5, 0.8)}
    shares[Verdict.RECOVER] = 0, 0.8  # the first pages of a peak are answered in any case
    low, high = shares.get(row.verdict, (0, 0.5))
    return low <= share <= high
