"""Reduces the events of all nodes to one for each change of the situation.

The status and the dashboard's overview show these. `gslb history` has all events.

Events are one change if they have the same *topic* and state, within a minute of the first. For
example, three servers of a pool go down, and both nodes of their region log that. The topic of these
six events is the pool, so they are shown as the first one, with "(and 2 more)". A server that comes up
again begins a new change. The "up" that a node logs when it starts is left out.
"""

from collections.abc import Hashable, Iterable, Iterator
from dataclasses import replace

from gslb.control.status.history.entries import SHARED_KINDS
from gslb.control.status.history.models import EventResponse
from gslb.model.identifiers import OverrideTarget, ServerKey, region_of_node

SIMILAR_S = 60.0  # similar events within this time are one change
# The status lists problems and their alerts separately. The others are steps of a failover or a
# spillover, which has an event.
_OMITTED_KINDS = frozenset({"problem", "alert", "clients", "weight"})
# A node also reports these states when it starts. They are news only after another state.
_NORMAL_STATES = frozenset({"up", "started", "serving", "resolved", "shared"})


def recent_changes(events: Iterable[EventResponse]) -> list[EventResponse]:
    """Return the first event of each change, newest first."""
    groups: list[list[EventResponse]] = []
    latest: dict[Hashable, list[EventResponse]] = {}
    for event in _news(events):
        topic = _topic(event)
        group = latest.get(topic)
        if group and group[0].state == event.state and event.at - group[0].at <= SIMILAR_S:
            group.append(event)
        else:
            latest[topic] = [event]
            groups.append(latest[topic])
    return [_merged(group) for group in reversed(groups)]


def _news(events: Iterable[EventResponse]) -> Iterator[EventResponse]:
    """Yield the events that aren't steps or part of a normal start, oldest first."""
    abnormal = set[tuple[str, str, str]]()
    for event in sorted(events, key=lambda event: event.at):
        if event.kind in _OMITTED_KINDS:
            continue
        key = event.node, event.kind, event.subject
        if event.author or event.state not in _NORMAL_STATES:
            abnormal.add(key)
            yield event
        elif key in abnormal:
            abnormal.remove(key)
            yield event


def _topic(event: EventResponse) -> Hashable:
    """Return a key that is equal for events that differ only in the node, service or server."""
    if event.kind in {"service", "failback"}:
        return event.kind, OverrideTarget.parse(event.subject).region
    if event.kind == "configuration" or event.author:
        return event.kind, event.subject, event.author, event.text, event.details.get("reason")
    if event.kind == "server":
        return event.kind, region_of_node(event.node), ServerKey.parse(event.subject).pool
    return event.kind, event.subject, None if event.kind in SHARED_KINDS else event.node


def _merged(group: list[EventResponse]) -> EventResponse:
    first = group[0]
    others = {event.subject for event in group} - {first.subject}
    return replace(
        first,
        text=f"{first.text} (and {len(others)} more)" if others else first.text,
        nodes=len({event.node for event in group}),
    )
