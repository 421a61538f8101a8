"""Joins the problems and events of one fault into an incident with steps.

The servers of eu-west begin to answer 500. A breaker opens, `error_rate` pages, a trial begins,
`region_degraded` is a ticket and then a page, and DNS follows. That is one incident, which has the
headline of its most serious problem. Its steps are these events, without their repetitions
(steps.py), and its summary has the few that tell what happened (milestones.py).

No event names its cause, so they are joined by region and time. That is a guess, which is why each
step keeps its own time, node and text.
"""

import math
from collections.abc import Iterable, Sequence
from dataclasses import replace

from gslb.config.schema.alerts import traits_of
from gslb.control.problems.merge import Key
from gslb.control.status.history.entries import SHARED_KINDS
from gslb.control.status.history.milestones import milestones
from gslb.control.status.history.models import EventResponse, Incident, PastProblem
from gslb.control.status.history.problem_periods import GAP_MAX_S
from gslb.control.status.history.steps import ClientFlow, Direction, destination_of, to_steps
from gslb.control.status.history.timeline import Moment
from gslb.model.identifiers import OverrideTarget, region_of_node

BEFORE_S = 15.0  # a server may be down for this long before its problem is listed
AFTER_S = 90.0  # alerts are resolved, and clients return, within about this time
PROBLEMS_MAX = 200  # each is compared with every event; the events of the others are listed singly

# The events that say how a region's traffic is served. A renewed certificate is a coincidence.
_STEP_KINDS = frozenset(
    {"region", "service", "services", "node", "pool", "server", "overload"}
    | {"spillover", "weight", "traffic", "clients", "failback", "override"}
)


class _Course:
    """One problem from its beginning to its end, through all changes of its level.

    Attributes:
        worst: Its first period as a page, or else its first.
        region: The region whose traffic it concerns, if any.
        keys: Its own, and those of the lesser problems that it has absorbed.
        to_s: Infinite while it lasts.
        returned_at: The time of the last step in which its clients came back, unless they have
            left again.
    """

    def __init__(self, periods: Sequence[PastProblem]) -> None:
        self._pages = [period for period in periods if period.level == "page"]
        self.worst = (self._pages or periods)[0]
        self.traits = traits = traits_of(self.worst.rule)
        self.region = self.worst.region if traits.in_down_region or traits.moves_clients else None
        self.keys = {(self.worst.rule, self.worst.component)}
        self.from_s = periods[0].from_unix_s
        self.to_s = max(map(_end_s, periods))
        self.returned_at: float | None = None
        self._events: list[EventResponse] = []
        self._flow = ClientFlow(self.region)
        # A ticket may be open for a week. It explains only what happens as it begins and ends.
        self._eventful = [(self.from_s, self.from_s), (self.to_s, self.to_s)]
        if serious := periods if traits.moves_clients else self._pages:
            self._eventful.append((serious[0].from_unix_s, max(map(_end_s, serious))))

    def rank(self) -> tuple[float, ...]:
        """Pages rank highest, then causes, and then the longest."""
        rule, traits = self.worst.rule, self.traits
        is_cause = rule == "region_down", traits.moves_clients, not traits.measures_requests
        return bool(self._pages), *is_cause, self.to_s - self.from_s

    def explains(self, region: str | None, at_s: float) -> bool:
        if region is None or region != self.region:
            return False
        if self.returned_at is not None and at_s <= self.returned_at + AFTER_S:
            return True  # a slow start may take many minutes
        return any(start - BEFORE_S <= at_s <= end + AFTER_S for start, end in self._eventful)

    def includes(self, lesser: _Course) -> bool:
        if lesser.from_s > self.to_s or lesser.to_s > self.to_s + GAP_MAX_S:
            return False  # it would be shown as ended while it lasts
        has_followed = self.explains(lesser.region, lesser.from_s)
        if lesser.traits.measures_requests:
            # Errors may page for minutes before their cause is found, or clients are moved.
            return has_followed or lesser.explains(self.region, self.from_s)
        # Otherwise they may well be two faults, such as in different pools.
        return has_followed and self.traits.moves_clients

    def absorb(self, lesser: _Course) -> None:
        self.keys |= lesser.keys
        self._eventful.append((lesser.from_s, lesser.to_s))
        self.from_s = min(self.from_s, lesser.from_s)

    @property
    def has_summary(self) -> bool:
        return bool(self.region or self._pages)

    def periods(self) -> list[tuple[float, float]]:
        """Return the times in which it may have steps. Those of its cause come first."""
        return [(start - BEFORE_S, end + AFTER_S) for start, end in self._eventful]

    def add(self, event: EventResponse) -> None:
        self._events.append(event)
        if direction := self._flow.follow(event):
            self.returned_at = event.at if direction is Direction.BACK else None

    def to_incident(
        self, from_s: float, to_s: float, moments: Sequence[Moment], now_s: float
    ) -> Incident:
        paged_until_s = max(map(_end_s, self._pages), default=math.inf)
        events = [event for event in self._events if from_s <= event.at <= to_s]
        # Details go out of date, so they belong to the steps. Only if the range is too short for
        # those, a problem that lasts has its current details in the title.
        has_beginning = any(event.state == "began" for event in events)
        needs_details = not (self.worst.to_unix_s or has_beginning)
        incident = Incident(
            text=self.worst.text if needs_details else self.worst.headline or self.worst.text,
            level=self.worst.level,
            from_unix_s=self.from_s,
            to_unix_s=None if self.to_s == math.inf else self.to_s,
            ticket_from_unix_s=paged_until_s if paged_until_s < self.to_s else None,
            steps=to_steps(events, self.region),
        )
        if not self.has_summary:
            return incident
        summary = milestones(incident, self.worst, self._events, moments, now_s)
        return replace(incident, summary=summary)


class Incidents:
    """The incidents of a time range. Their problems say which events and traffic they need.

    Args:
        problems: Oldest first, including those before and after the range.
        from_s: The start of the range, in Unix time.
        to_s: Its end.
    """

    def __init__(self, problems: Iterable[PastProblem], from_s: float, to_s: float) -> None:
        self._range = from_s, to_s
        self._courses: list[_Course] = []
        in_range = [one for one in _courses(problems) if one.from_s <= to_s and one.to_s >= from_s]
        for course in sorted(in_range, key=_Course.rank, reverse=True)[:PROBLEMS_MAX]:
            if larger := next((one for one in self._courses if one.includes(course)), None):
                larger.absorb(course)
            else:
                self._courses.append(course)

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
            if owner := _owner(event, self._courses):
                owner.add(event)
            else:
                others.append(event)
        courses = sorted(self._courses, key=lambda course: course.from_s)
        return [course.to_incident(*self._range, moments, now_s) for course in courses], others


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
        candidates = returning + leaving or candidates
    # One that lasts comes before one that has just ended.
    return min(candidates, key=lambda one: one.to_s < event.at, default=None)


def _end_s(problem: PastProblem) -> float:
    return problem.to_unix_s or math.inf
