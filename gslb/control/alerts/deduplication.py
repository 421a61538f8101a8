"""Sends each alert once for the whole cluster, although all nodes know it.

Nodes share what they have sent to each receiver. If a receiver doesn't know the current state of an
alert, the first node sends it: edges come first, then region nodes, each in the order of their
names. If the first node doesn't send it, the next one does STEP_S later, and so on.

If reports don't arrive, every node sends eventually, because a duplicate alert is better than a
lost one.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Collection, Iterable
from dataclasses import dataclass, replace
from typing import Annotated, Final

from gslb.common.report_fields import Entries, ReportType, Row
from gslb.control.alerts.models import (
    NOTIFICATIONS_MAX,
    AlertEvent,
    NotifiedState,
    SentNotification,
)
from gslb.control.problems.merge import LEVELS
from gslb.model.alerts import RECEIVERS_MAX
from gslb.model.identifiers import NodeId, is_region_node
from gslb.store.unreachable_nodes import remember

# Each node waits this much longer than the previous one: a notification and two rounds of reports.
STEP_S = 3.0
FRESH_S = 10.0  # a node that has sent no report for this time is ignored
# If the store is lost, all nodes detect it, but no reports arrive. So they wait longer for each
# other.
WITHOUT_STORE_STEP_S = 600.0
PEER_RETENTION_S = 3600.0
RETRY_S = 600.0  # the time until this node resends a notification that has failed
SENT_RETENTION_S = 3 * 86_400.0  # longer than `alerts.repeat`
LATE_S = 10.0  # a notification may arrive this long after the end of its problem
# Notifications that don't fit into one report are listed in turns, each for this time.
TURN_S = 1.0
SENT_MAX = 2000  # for each receiver; a firing alert that is forgotten here is sent again
RESOLVED: Final = "resolved"

_SAVED_NOTIFICATIONS = ReportType[tuple[SentNotification, ...]](
    Annotated[tuple[Row[SentNotification], ...], Entries(SENT_MAX * RECEIVERS_MAX)], default=()
)


@dataclass(frozen=True, slots=True)
class _Sent:
    """The last notification that a receiver got about an alert."""

    state: NotifiedState
    at_s: float  # Unix time
    own: bool  # whether this node has sent it


class AlertDeduplicator:
    """Tracks what each receiver was sent, by this node or by others.

    `now` is seconds on a monotonic clock, and `unix_s` is Unix time.
    """

    def __init__(self, node: str, receivers: Callable[[], Collection[str]]) -> None:
        self._node = node
        self._receivers = receivers
        self._peers: dict[str, tuple[float, None]] = {}  # when each reported last
        self._sent: dict[str, _Sent] = {}  # by receiver and fingerprint; the last are listed next
        # By receiver: the notifications that it lacks, and since when.
        self._waiting: dict[str, dict[str, float]] = {}
        self._tried: dict[str, float] = {}  # this node's attempts that aren't confirmed yet
        self._listed: list[SentNotification] = []  # in the current turn
        self._turn_ends_at = -math.inf
        # The time in which others have listed what this node waited for. It doesn't count as waiting.
        self._listing_s = 0.0

    def receive_report(
        self, node: str, rows: Iterable[SentNotification], now: float, unix_s: float
    ) -> None:
        """Record a new report of another node; `rows` are the notifications that it lists."""
        remember(self._peers, node, now, None)
        for row in rows:
            self._record(row.key, _Sent(row.state, min(row.at_s, unix_s), own=False))

    def _record(self, key: str, sent: _Sent) -> None:
        previous = self._sent.get(key)
        if previous is None or previous.at_s < sent.at_s:
            self._sent.pop(key, None)
            self._sent[key] = sent
            if len(self._sent) > SENT_MAX * len(self._receivers()):
                resolved = (key for key, sent in self._sent.items() if sent.state == RESOLVED)
                del self._sent[next(resolved, next(iter(self._sent)))]

    # Sending

    def _rank(self, now: float, fresh_s: float = FRESH_S) -> int:
        """Return the number of nodes that come before this one. Another region counts as one."""
        own_key = is_region_node(self._node), self._node  # sorts edges first
        own_site = NodeId.parse(self._node).name
        earlier = set()
        for peer, (at, _) in self._peers.items():
            if now - at <= fresh_s and (is_region_node(peer), peer) < own_key:
                site = NodeId.parse(peer).name
                earlier.add((is_region_node(peer), peer if site == own_site else site))
        return len(earlier)

    def due(
        self,
        receiver: str,
        events: Iterable[AlertEvent],
        repeat_s: float,
        now: float,
        unix_s: float,
    ) -> list[AlertEvent]:
        """Return the events that this node must send to a receiver now.

        Args:
            receiver: The name of the receiver.
            events: The state of every alert that it should know. One that is marked as `repeated`
                is sent only as a reminder.
            repeat_s: The interval of reminders for an alert that keeps firing.
            now: The time on the monotonic clock.
            unix_s: The same moment as Unix time.
        """
        # This node waits for the nodes before it to send an alert.
        usual_s = self._rank(now) * STEP_S
        without_store_s = self._rank(now, PEER_RETENTION_S) * WITHOUT_STORE_STEP_S
        was_waiting = self._waiting.get(receiver, {})
        waiting: dict[str, float] = {}
        due = []
        for event in events:
            key = f"{receiver} {event.fingerprint}"
            state = _notified_state(event)
            last = self._sent.get(key)
            if not _needs_notification(event, last, repeat_s, unix_s):
                continue
            notification = f"{key} {state}"
            since = was_waiting.get(notification, now - self._listing_s)
            waiting[notification] = since
            wait_s = without_store_s if event.rule == "store_unreachable" else usual_s
            tried_at = self._tried.get(notification, -math.inf)
            if now - self._listing_s - since >= wait_s and now - tried_at >= RETRY_S:
                self._tried[notification] = now
                due.append(replace(event, repeated=last is not None and last.state == state))
        self._waiting[receiver] = waiting
        self._listing_s += len(was_waiting.keys() - waiting.keys()) / NOTIFICATIONS_MAX * TURN_S
        return due

    def mark_sent(self, receiver: str, alerts: Iterable[AlertEvent], unix_s: float) -> None:
        """Record that a receiver has accepted the `alerts` of a notification."""
        for alert in alerts:
            key = f"{receiver} {alert.fingerprint}"
            state = _notified_state(alert)
            last = self._sent.get(key)
            # The clocks of nodes differ slightly.
            at_s = max(unix_s, last.at_s + 0.001) if last else unix_s
            self._record(key, _Sent(state, round(at_s, 3), own=True))
            self._tried.pop(f"{key} {state}", None)

    def awaits_resolution(self, event: AlertEvent) -> bool:
        """Return whether a receiver still considers this alert to be firing."""
        last = (self._sent.get(f"{name} {event.fingerprint}") for name in self._receivers())
        return any(sent and sent.state != RESOLVED for sent in last)

    # Reports and persistence

    def report(self, now: float, unix_s: float) -> list[SentNotification]:
        """Drop expired entries, and return the notifications that this node has sent.

        The first node reports those of all nodes, for nodes that start later.
        """
        expired_s = unix_s - SENT_RETENTION_S
        self._sent = {key: sent for key, sent in self._sent.items() if sent.at_s >= expired_s}
        self._tried = {key: at for key, at in self._tried.items() if now - at <= RETRY_S}
        is_first = not self._rank(now)
        rows = [row for row in self.dump() if is_first or self._sent[row.key].own]
        if len(rows) <= NOTIFICATIONS_MAX:
            return rows
        if now >= self._turn_ends_at:
            self._turn_ends_at = now + 0.75 * TURN_S  # reports are made every half second
            self._listed = rows[-NOTIFICATIONS_MAX:]
            self._sent = {row.key: self._sent[row.key] for row in self._listed} | self._sent
        return self._listed

    def dump(self) -> list[SentNotification]:
        """Return all known notifications, for `restore` after a restart."""
        return [SentNotification(key, sent.state, sent.at_s) for key, sent in self._sent.items()]

    def restore(self, rows: object) -> None:
        """Restore the rows of `dump`. Invalid rows are skipped."""
        for row in _SAVED_NOTIFICATIONS.parse(rows):
            self._record(row.key, _Sent(row.state, row.at_s, own=True))


def _notified_state(event: AlertEvent) -> NotifiedState:
    return RESOLVED if event.status == "resolved" else event.level


def _needs_notification(
    event: AlertEvent, last: _Sent | None, repeat_s: float, unix_s: float
) -> bool:
    """Return whether a receiver must be sent `event`, given the `last` notification it got."""
    if last is None or last.state == RESOLVED:
        return event.status == "firing" and not event.repeated
    if event.status == "resolved":
        # If another node has announced it since it ended here, that is a new incident.
        return last.own or last.at_s <= event.ended_unix_s + LATE_S
    is_worse = LEVELS.index(event.level) < LEVELS.index(last.state)
    return (is_worse and not event.repeated) or unix_s - last.at_s >= repeat_s
