"""Joins the problems and events of one fault into an incident with steps.

The servers of eu-west begin to answer 500. A breaker opens, `error_rate` pages, a trial begins,
`region_degraded` is a ticket and then a page, and DNS follows. An operator drains the region, which
ends these problems, and they return when the drain ends. That is one incident, which has the
headline of its most serious problem. Its steps are these events, without their repetitions
(steps.py), and its summary has the few that tell what happened (milestones.py).

No event names its cause, so they are joined by region and time. That is a guess, which is why each
step keeps its own time, node and text.
"""

import math
from bisect import bisect
from collections import defaultdict, deque
from collections.abc import Iterable, Sequence
from dataclasses import replace
from operator import attrgetter

from gslb.config.schema.alerts import traits_of
from gslb.control.problems.merge import Key
from gslb.control.status.history.absences import ClientAbsence, absences
from gslb.control.status.history.entries import SHARED_KINDS
from gslb.control.status.history.milestones import milestones
from gslb.control.status.history.models import EventResponse, Incident, PastOverride, PastProblem
from gslb.control.status.history.problem_periods import GAP_MAX_S
from gslb.control.status.history.steps import (
    SAME_STEP_S,
    ClientFlow,
    Direction,
    destination_of,
    to_steps,
)
from gslb.control.status.history.timeline import Moment
from gslb.health.overrides.targets import matches
from gslb.model.identifiers import OverrideTarget, region_of_node

BEFORE_S = 15.0  # a server may be down for this long before its problem is listed
AFTER_S = 90.0  # alerts are resolved, and clients return, within about this time
PROBLEMS_MAX = 200  # each is compared with every event; the events of the others are listed singly
CONTINUED_MAX = 20  # a problem may continue one of this many latest incidents of its region

# The events that say how a region's traffic is served. A renewed certificate is a coincidence.
_STEP_KINDS = frozenset(
    {"region", "service", "services", "node", "pool", "server", "overload"}
    | {"spillover", "weight", "traffic", "clients", "failback", "override"}
)
_from_s = attrgetter("from_unix_s")


class _Course:
    """One fault from its beginning to its end, through all changes of its level and its rule.

    Attributes:
        worst: The most serious of its periods, which gives it its title.
        region: The region whose traffic it concerns, if any.
        keys: Those of its problems, including the lesser ones that it has absorbed.
        to_s: Infinite while it lasts.
        absence: What has kept clients away when it ended, if that was set during it.
        returned_at: The time of the last step in which its clients came back, unless they have
            left again.
    """

    def __init__(self, periods: Sequence[PastProblem]) -> None:
        self._pages = [period for period in periods if period.level == "page"]
        self.worst = self._first = (self._pages or periods)[0]
        self.traits = traits = traits_of(self.worst.rule)
        self.region = self.worst.region if traits.in_down_region or traits.moves_clients else None
        self.keys = {(self.worst.rule, self.worst.component)}
        self.from_s = periods[0].from_unix_s
        self.to_s = max(map(_end_s, periods))
        self.absence: ClientAbsence | None = None
        self.returned_at: float | None = None
        self._relapses: list[PastProblem] = []  # the first period after each absence
        self._events: list[EventResponse] = []
        self._flow = ClientFlow(self.region)
        self._closed_at = math.inf
        # A ticket may be open for a week. It explains only what happens as it begins and ends.
        self._eventful = [(self.from_s, self.from_s), (self.to_s, self.to_s)]
        self._acute = [*self._eventful, *((one.from_unix_s, _end_s(one)) for one in self._pages)]
        if serious := periods if traits.moves_clients else self._pages:
            self._eventful.append((serious[0].from_unix_s, max(map(_end_s, serious))))

    def rank(self) -> tuple[float, ...]:
        """Pages rank highest, then causes, and then the longest."""
        rule, traits = self.worst.rule, self.traits
        is_cause = rule == "region_down", traits.moves_clients, not traits.measures_requests
        return bool(self._pages), *is_cause, self.to_s - self.from_s

    # Problems that follow each other

    @property
    def _is_about_requests(self) -> bool:
        traits = self.traits
        return traits.moves_clients or traits.measures_requests or traits.fails_requests

    @property
    def affects_clients(self) -> bool:
        return bool(self.region and (self._pages or self._is_about_requests))

    def is_continued_by(self, later: _Course) -> bool:
        """Return whether a problem of the same region that begins no earlier is the same fault."""
        is_same_subject = later.worst.component == self.worst.component
        if not (is_same_subject or self._is_about_requests or later._is_about_requests):
            return False  # they may well be two faults, such as in different pools
        if self._outlasts_loss(later) or later._outlasts_loss(self):
            return False
        at_s = later.from_s
        if self.absence and -BEFORE_S <= at_s - self.absence.to_s <= AFTER_S:
            return True
        return any(start - BEFORE_S <= at_s <= end + GAP_MAX_S for start, end in self._acute[::-1])

    def _outlasts_loss(self, loss: _Course) -> bool:
        """Return whether it goes on long after a region is back, and is older or only a ticket.

        As one incident, they would say for days that the region is down.
        """
        if loss.worst.rule != "region_down" or self.to_s <= loss.to_s + AFTER_S:
            return False
        return self.from_s < loss.from_s - AFTER_S or not (self._pages or self.traits.moves_clients)

    def continue_with(self, later: _Course) -> None:
        if self.absence and later.from_s > self.to_s + GAP_MAX_S:
            self._relapses.append(later._first)
        if later._pages and (not self._pages or _from_s(later._first) < _from_s(self._first)):
            self._first = later._first
        # Among equals, one that lasts has the current figures.
        if (later.rank()[:-1], later.to_s == math.inf) > (self.rank()[:-1], self.to_s == math.inf):
            self.worst, self.traits = later.worst, later.traits
        self._pages += later._pages
        self._acute += later._acute
        self._eventful += later._eventful
        self.keys |= later.keys
        self.to_s = max(self.to_s, later.to_s)

    def find_absence(self, candidates: Sequence[ClientAbsence]) -> None:
        """Set `absence` for the present end. The candidates are in the order of their beginning."""
        first, last = (
            bisect(candidates, at_s, key=attrgetter("from_s"))
            for at_s in (self.from_s - BEFORE_S, self.to_s)
        )
        hiding = (
            one
            for one in candidates[first:last]
            if one.to_s > self.to_s and one.hides(self.region, self.worst.component)
        )
        # That of a whole region says more than that of a pool.
        self.absence = min(hiding, key=lambda one: bool(one.target.pool), default=None)
        if self.absence and (end := (self.absence.to_s,) * 2) not in self._eventful:
            self._eventful.append(end)

    # Lesser problems within it

    def includes(self, lesser: _Course) -> bool:
        if lesser.worst.rule == "health_uncertain" and self._is_loss_of(lesser.worst.component):
            # Observers don't all notice a loss or a recovery at the same time.
            return self.from_s - BEFORE_S <= lesser.from_s and lesser.to_s <= self.to_s + AFTER_S
        if lesser.from_s > self.to_s or lesser.to_s > self.to_s + GAP_MAX_S:
            return False  # it would be shown as ended while it lasts
        has_followed = self.explains(lesser.region, lesser.from_s)
        if lesser.traits.measures_requests:
            # Errors may page for minutes before their cause is found, or clients are moved.
            return has_followed or lesser.explains(self.region, self.from_s)
        # Otherwise they may well be two faults, such as in different pools.
        return has_followed and self.traits.moves_clients

    def _is_loss_of(self, region: str) -> bool:
        return ("region_down", region) in self.keys

    def absorb(self, lesser: _Course) -> None:
        self.keys |= lesser.keys
        self._eventful.append((lesser.from_s, lesser.to_s))
        self.from_s = min(self.from_s, lesser.from_s)

    # Events

    def explains(self, region: str | None, at_s: float) -> bool:
        if region is None or region != self.region or at_s >= self._closed_at:
            return False
        if self.returned_at is not None and at_s <= self.returned_at + AFTER_S:
            return True  # a slow start may take many minutes
        return any(start - BEFORE_S <= at_s <= end + AFTER_S for start, end in self._eventful)

    def periods(self) -> list[tuple[float, float]]:
        """Return the times in which it may have steps. Those of its cause come first."""
        return [(start - BEFORE_S, end + AFTER_S) for start, end in self._eventful]

    def take(self, event: EventResponse) -> bool:
        """Add an event that it explains, unless that begins something new after its end."""
        direction = self._flow.follow(event)
        # The state of a region follows its override a moment later.
        end_s = self.to_s + (0.0 if event.kind == "override" else SAME_STEP_S)
        if event.kind in {"override", "region"} and event.at > end_s and direction:
            is_still_absent = self.absence and event.at <= self.absence.to_s
            if not (is_still_absent or OverrideTarget.parse(event.subject).pool):
                self._closed_at = event.at
            return False
        self._events.append(event)
        if direction:
            self.returned_at = event.at if direction is Direction.BACK else None
        return True

    # The result

    @property
    def has_summary(self) -> bool:
        return bool(self.region or self._pages)

    def _names(self, override: PastOverride) -> bool:
        """Other regions count only as a whole, since that decides where its clients can go."""
        target, at_s = OverrideTarget.parse(override.target), override.from_unix_s
        if self.region and matches(target.region, self.region):
            return True
        return not target.pool and any(_from_s(one) <= at_s <= _end_s(one) for one in self._pages)

    def to_incident(
        self,
        period: tuple[float, float],
        overrides: Sequence[PastOverride],
        moments: Sequence[Moment],
        now_s: float,
    ) -> Incident:
        paged_until_s = max(map(_end_s, self._pages), default=math.inf)
        events = [event for event in self._events if period[0] <= event.at <= period[1]]
        # Details go out of date, so they belong to the steps. Only if the range is too short for
        # those, a problem that lasts has its current details in the title.
        has_beginning = any(event.state == "began" for event in events)
        needs_details = not (self.worst.to_unix_s or has_beginning)
        first, last = (bisect(overrides, at_s, key=_from_s) for at_s in (self.from_s, self.to_s))
        incident = Incident(
            text=self.worst.text if needs_details else _title(self.worst),
            level=self.worst.level,
            from_unix_s=self.from_s,
            to_unix_s=None if self.to_s == math.inf else self.to_s,
            region=self.region,
            ticket_from_unix_s=paged_until_s if paged_until_s < self.to_s else None,
            steps=to_steps(events, self.region),
            overrides=[*filter(self._names, overrides[first:last])],
        )
        if not self.has_summary:
            return incident
        detected = self._first, *self._relapses
        summary = milestones(
            incident, detected, self._events, moments, now_s, is_hidden=bool(self.absence)
        )
        return replace(incident, summary=summary)


class Incidents:
    """The incidents of a time range. Their problems say which events and traffic they need.

    Args:
        problems: Oldest first, including those before and after the range.
        from_s: The start of the range, in Unix time.
        to_s: Its end.
        overrides: Likewise, of all targets. Without them, a drain splits an incident in two.
        limit: How many problems are told at most, the most serious first; None for all.
    """

    def __init__(
        self,
        problems: Iterable[PastProblem],
        from_s: float,
        to_s: float,
        overrides: Sequence[PastOverride] = (),
        limit: int | None = PROBLEMS_MAX,
    ) -> None:
        self._range = from_s, to_s
        self._overrides = overrides
        self._courses: list[_Course] = []
        faults = _joined(_courses(problems), absences(overrides))
        # One that has ended just before the range may still include a problem in it.
        near = [one for one in faults if one.from_s <= to_s and one.to_s >= from_s - AFTER_S]
        for course in sorted(near, key=_Course.rank, reverse=True)[:limit]:
            if larger := next((one for one in self._courses if one.includes(course)), None):
                larger.absorb(course)
            else:
                self._courses.append(course)
        self._courses = [course for course in self._courses if course.to_s >= from_s]

    def event_periods(self) -> list[tuple[float, float]]:
        """Return the times in which they may have steps, the most important first."""
        return [period for course in self._courses for period in course.periods()]

    def traffic_period(self) -> tuple[float, float] | None:
        """Return the time whose traffic the summaries need, if any."""
        told = [course for course in self._courses if course.has_summary]
        if not told:
            return None
        return min(one.from_s for one in told) - BEFORE_S, max(one.to_s for one in told) + BEFORE_S

    def tell(
        self, events: Iterable[EventResponse], moments: Sequence[Moment], now_s: float
    ) -> tuple[list[Incident], list[EventResponse]]:
        """Return the incidents, and the events that belong to none, oldest first. Call it once.

        Args:
            events: The grouped events of the range and of `event_periods`, oldest first.
            moments: The traffic of `traffic_period`, as far as it is known.
            now_s: The current Unix time.
        """
        others: list[EventResponse] = []
        for event in events:
            owner = _owner(event, self._courses)
            if owner is None or not owner.take(event):
                others.append(event)
        courses = sorted(self._courses, key=lambda course: course.from_s)
        told = [one.to_incident(self._range, self._overrides, moments, now_s) for one in courses]
        return told, others


def _courses(problems: Iterable[PastProblem]) -> list[_Course]:
    """Join the periods in which a problem has gone from one level to the other."""
    chains: list[list[PastProblem]] = []
    latest: dict[Key, tuple[list[PastProblem], float]] = {}  # a chain, and its end
    for problem in problems:
        key = problem.rule, problem.component
        chain, end_s = latest.get(key, ([], -math.inf))
        if problem.from_unix_s > end_s + GAP_MAX_S:
            chain = []
            chains.append(chain)
        chain.append(problem)
        latest[key] = chain, max(end_s, _end_s(problem))
    return [_Course(chain) for chain in chains]


def _joined(courses: Iterable[_Course], all_absences: Sequence[ClientAbsence]) -> list[_Course]:
    """Join the problems of a region that take over from each other. They come oldest first."""
    faults = []
    latest = defaultdict[str | None, deque[_Course]](lambda: deque(maxlen=CONTINUED_MAX))
    for course in courses:
        if not course.affects_clients:
            faults.append(course)
            continue
        earlier = latest[course.region]
        if fault := next((one for one in earlier if one.is_continued_by(course)), None):
            fault.continue_with(course)
        else:
            faults.append(fault := course)
            earlier.appendleft(fault)
        fault.find_absence(all_absences)
    return faults


def _owner(event: EventResponse, worst_first: Sequence[_Course]) -> _Course | None:
    """Return the incident of which an event is a step."""
    if event.kind in {"problem", "alert"}:
        key = event.details.get("rule"), event.subject
        nearby = (
            one
            for one in worst_first
            if key in one.keys and one.from_s - BEFORE_S <= event.at <= one.to_s + AFTER_S
        )
        # An end is recorded late, when the problem may already have returned.
        is_end = event.state in {"ended", "resolved"}
        return min(nearby, key=lambda one: (one.to_s < event.at) != is_end, default=None)
    if event.kind not in _STEP_KINDS:
        return None
    if event.kind in SHARED_KINDS:
        region = OverrideTarget.parse(event.subject).region
    else:
        region = region_of_node(event.node)
    candidates = [one for one in worst_first if one.explains(region, event.at)]
    if event.kind == "clients":
        # They may be returning from the region that had taken them, or joining one that takes them.
        destination = destination_of(event)
        source = event.subject if event.state == "left" else next(iter(event.related), None)
        returning = [
            one
            for one in worst_first
            if one.explains(destination, event.at)
            and (one.returned_at is not None or one.to_s <= event.at)
        ]
        leaving = [one for one in worst_first if one.explains(source, event.at)]
        # If their own region fails now, that has moved them, wherever they go.
        failing = [
            one
            for one in leaving
            if one.traits.moves_clients and one.returned_at is None
            if one.from_s <= event.at <= one.to_s
        ]
        candidates = failing or returning + leaving or candidates
    # One that lasts comes before one that has just ended.
    return min(candidates, key=lambda one: one.to_s < event.at, default=None)


def _title(problem: PastProblem) -> str:
    """The figure with which errors or delays were detected says little about their course."""
    if problem.to_unix_s and problem.headline and traits_of(problem.rule).measures_requests:
        outcome = "were slow" if problem.rule == "latency" else "failed"
        return f"requests to {problem.component} {outcome}"
    return problem.headline or problem.text


def _end_s(problem: PastProblem) -> float:
    return problem.to_unix_s or math.inf
