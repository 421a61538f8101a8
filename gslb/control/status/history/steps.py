"""Turns the events of one incident into steps, each of which tells one fact.

A region with three services takes its clients back in a dozen changes of DNS weights, and the edges
report each resulting move. That is one step. Without `grouped`, the API has all events as they were
recorded.
"""

from collections.abc import Hashable, Iterable, Iterator
from dataclasses import replace
from enum import Enum, auto

from gslb.control.status.history.models import EventResponse
from gslb.control.status.history.problem_periods import LEVEL_CHANGED
from gslb.control.status.history.summary import detail_unix_s

SAME_STEP_S = 5.0  # a problem follows the change of a region's state within this time
_FORCED_DOWN = "override", "down"
_NO_MOVES = frozenset({"up", "auto", "weight:auto"})


class Direction(Enum):
    """Whether the clients of a region are leaving or returning."""

    AWAY = auto()
    BACK = auto()


class ClientFlow:
    """Follows the events of a region, oldest first, to tell which way each takes its clients."""

    def __init__(self, region: str | None) -> None:
        self._region = region
        self._dns_weights: dict[Hashable, float] = {}
        self._is_drained = False

    def follow(self, event: EventResponse) -> Direction | None:
        """Return the direction of an event, or None if it isn't about moving these clients."""
        if event.kind in {"override", "region"} and event.subject == self._region:
            if event.state in {"drain", "draining"} or (event.kind, event.state) == _FORCED_DOWN:
                self._is_drained = True
            elif event.state in {"auto", "up"}:
                self._is_drained = False
        direction = self._direction(event)
        # A drain ends the spillover, but no client returns.
        return None if self._is_drained and direction is Direction.BACK else direction

    def _direction(self, event: EventResponse) -> Direction | None:
        if event.kind == "clients":
            return Direction.BACK if destination_of(event) == self._region else Direction.AWAY
        if (event.kind, event.state) in {("spillover", "ended"), ("pool", "returning")}:
            return Direction.BACK
        if event.kind == "traffic":
            return Direction.BACK if event.state in {"returning", "restored"} else Direction.AWAY
        if event.kind == "weight":
            return self._follow_spillover(event)
        if event.kind in {"region", "override", "spillover"} and event.state not in _NO_MOVES:
            return Direction.AWAY
        return None

    def _follow_spillover(self, event: EventResponse) -> Direction:
        """The state of these events is a phase, or else the weight that DNS now gives the region."""
        key = event.node, event.details.get("pool"), event.details.get("service")
        previous = self._dns_weights.pop(key, 1.0)
        try:
            self._dns_weights[key] = weight = float(event.state)
        except ValueError:
            return Direction.BACK if event.state == "kept" else Direction.AWAY
        return Direction.BACK if weight > previous or weight == 1.0 else Direction.AWAY


def destination_of(move: EventResponse) -> str | None:
    """Return the region that got most clients in an event of the kind `clients`."""
    return next(iter(move.related), None) if move.state == "left" else move.subject


def to_steps(events: Iterable[EventResponse], region: str | None) -> list[EventResponse]:
    """Return the steps for the grouped events of an incident. Both are oldest first."""
    steps = _with_region_states(map(_as_step, _without_repetitions(events)))
    return sorted(_with_merged_moves(steps, region), key=lambda step: step.at)


def _without_repetitions(steps: Iterable[EventResponse]) -> Iterator[EventResponse]:
    """Leave out the problems and alerts that a node records late, as after its restart."""
    states: dict[Hashable, str] = {}
    for step in steps:
        if step.state == LEVEL_CHANGED:
            continue
        if step.kind in {"problem", "alert"}:
            key = step.kind, step.subject, step.details.get("rule")
            state = f"{step.state} {step.details.get('alert_level')}"
            if states.get(key) == state:
                continue
            states[key] = state
        yield step


def _as_step(event: EventResponse) -> EventResponse:
    """Give a problem's beginning its level, and its end the time at which it has happened."""
    if event.kind != "problem":
        return event
    if event.state == "began":
        return replace(event, text=f"{event.details.get('alert_level')}: {event.text}")
    return replace(event, at=detail_unix_s(event, "ended_at") or event.at)


def _with_region_states(steps: Iterable[EventResponse]) -> list[EventResponse]:
    """Merge the beginning and the end of `region_down` with the changes of state behind them."""
    merged: list[EventResponse] = []
    changes: dict[tuple[str, str], int] = {}  # the last index, by region and state
    for step in steps:
        if step.kind == "region":
            changes[step.subject, step.state] = len(merged)
        elif step.kind == "problem" and step.details.get("rule") == "region_down":
            has_begun = step.state == "began"
            index = changes.pop((step.subject, "down" if has_begun else "up"), None)
            if index is not None and abs(step.at - merged[index].at) <= SAME_STEP_S:
                if has_begun:  # its text includes the reason, and what else was lost
                    merged[index] = replace(merged[index], text=step.text, details={})
                continue
        merged.append(step)
    return merged


def _with_merged_moves(steps: Iterable[EventResponse], region: str | None) -> list[EventResponse]:
    """Merge all steps of a return, and those of a spillover that several services repeat."""
    groups: list[list[EventResponse]] = []
    returns: set[int] = set()  # the indexes of these groups
    joinable: dict[Hashable, int] = {}  # the groups since the last turn or override
    flow = ClientFlow(region)
    heading: Direction | None = None
    for step in steps:
        direction = flow.follow(step)
        if direction not in {None, heading} or (step.kind, step.subject) == ("override", region):
            heading = direction
            joinable = {}
        key: Hashable = len(groups)
        if direction is Direction.BACK:
            key = direction
        elif step.kind == "weight":
            key = step.state
        index = joinable.setdefault(key, len(groups))
        if index == len(groups):
            groups.append([])
        groups[index].append(step)
        if direction is Direction.BACK:
            returns.add(index)
    return [
        _merged_return(group, region) if index in returns else _merged_repetition(group)
        for index, group in enumerate(groups)
    ]


def _merged_return(steps: list[EventResponse], region: str | None) -> EventResponse:
    first, last = steps[0], steps[-1]
    if first is last:
        return first
    text = f"clients returned to {region} in {len(steps)} steps within {last.at - first.at:.0f} s"
    return replace(
        first, kind="clients", subject=region or "", state="joined", text=text, details={}
    )


def _merged_repetition(steps: list[EventResponse]) -> EventResponse:
    first, *others = steps
    return replace(first, text=f"{first.text} (and {len(others)} more)") if others else first
