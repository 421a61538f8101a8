"""Sends each alert once for the whole cluster, although all nodes know it.

Nodes share what they have sent to each receiver. If a receiver doesn't know the current state of an
alert, the first node sends it: edges come first, then region nodes, each in the order of their
names. If the first node doesn't send it, the next one does STEP_S later, and so on.

If reports don't arrive, every node sends eventually, because a duplicate alert is better than a
lost one.

A notification is due until a receiver has accepted it, or until its alert changes. An attempt
without a confirmation may have arrived all the same, so the next change is sent, too: the end of a
page that timed out, or a page that returns after its end timed out.

Some tickets can be opened by a single request, so a stranger could send them as often as they end.
Each receiver gets these at most once a day for each rule, whatever their subject. The time of the
last one is recorded under the rule's name, and is shared and saved like any other notification.
The subject that has waited longest gets the day's ticket, and one that was never sent comes first.
"""

from collections.abc import Callable, Collection, Iterable, Iterator
from dataclasses import dataclass, replace
from functools import cache, partial
from typing import Final

from gslb.config.schema.alerts import traits_of
from gslb.control.alerts.models import (
    NOTIFICATIONS,
    SENT_MAX,
    AlertEvent,
    NotifiedState,
    SentNotification,
)
from gslb.control.cluster.members import Member, Members, ranked
from gslb.control.problems.merge import LEVELS
from gslb.model.identifiers import region_of_node

# Each node waits this much longer than the previous one: a notification and two rounds of reports.
STEP_S = 3.0
# The same for mail. A server may scan it before it confirms it, and would get a copy from each node.
MAIL_STEP_S = 20.0
# If the store is lost, all nodes detect it, but no reports arrive. So they wait longer for each
# other.
WITHOUT_STORE_STEP_S = 600.0
DAY_S = 86_400.0
SENT_RETENTION_S = 3 * DAY_S  # longer than `alerts.repeat`
LATE_S = 10.0  # a notification may arrive this long after the end of its problem
RESOLVED: Final = "resolved"
ESCALATED = "-page"  # follows the fingerprint in the key of a page that began as a ticket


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

    def __init__(self, members: Members, receivers: Callable[[], Collection[str]]) -> None:
        self._members = members
        self._receivers = receivers
        self._sent: dict[str, _Sent] = {}  # by receiver and fingerprint, oldest first
        # By receiver: the notifications that it lacks, and since when.
        self._waiting: dict[str, dict[str, float]] = {}
        # This node's last attempt for each key of `_sent`, until any node has a success.
        self._unconfirmed: dict[str, SentNotification] = {}
        # The results of `report` since the last change, by whether this node is the first.
        self._reports: dict[bool, list[SentNotification]] = {}

    def merge(self, rows: Iterable[SentNotification], unix_s: float) -> None:
        """Record the notifications that another node lists."""
        for row in rows:
            self._record(row.key, _Sent(row.state, min(row.at_s, unix_s), own=False))

    def _record(self, key: str, sent: _Sent) -> None:
        previous = self._sent.get(key)
        if previous is None or previous.at_s < sent.at_s:
            self._sent.pop(key, None)
            self._sent[key] = sent
            self._unconfirmed.pop(key, None)
            self._reports.clear()
            # A reload may have given other nodes their first receiver already.
            if len(self._sent) > SENT_MAX * max(1, len(self._receivers())):
                resolved = (key for key, sent in self._sent.items() if sent.state == RESOLVED)
                del self._sent[next(resolved, next(iter(self._sent)))]

    # Sending

    def _rank(self, others: Iterable[Member]) -> int:
        """Return the number of nodes that come before this one. Another region counts as one."""
        own_node = self._members.node
        own_region = region_of_node(own_node)
        order = ranked([own_node, *(member.node for member in others)])
        earlier = [region_of_node(node) for node in order[: order.index(own_node)]]
        other_regions = set(earlier) - {"", own_region}
        return len(other_regions) + sum(region not in other_regions for region in earlier)

    def _wait_s(self, now: float, step_s: float, is_store_lost: bool) -> float:
        """Return how long this node waits for the nodes before it to send a notification."""
        members = self._members
        alive = members.alive(now)
        if is_store_lost and not (alive and members.knows_enough(now)):
            may_run = (member for member in members.known.values() if not member.has_left)
            return self._rank(may_run) * WITHOUT_STORE_STEP_S
        return self._rank(alive) * step_s

    def due(
        self,
        receiver: str,
        events: Iterable[AlertEvent],
        repeat_s: float,
        now: float,
        unix_s: float,
        *,
        needs_reminders: bool = False,
        is_mail: bool = False,
    ) -> list[AlertEvent]:
        """Return the events that this node must send to a receiver now, or is still sending.

        Args:
            receiver: The name of the receiver.
            events: The state of every alert that it should know. One that is marked as `repeated`
                is sent only as a reminder.
            repeat_s: The interval of reminders for an alert that keeps firing.
            now: The time on the monotonic clock.
            unix_s: The same moment as Unix time.
            needs_reminders: Whether the receiver forgets an alert without them. The daily limit
                then applies only to new tickets.
            is_mail: Whether the receiver is a mail server.
        """
        wait_s = cache(partial(self._wait_s, now, MAIL_STEP_S if is_mail else STEP_S))
        was_waiting = self._waiting.get(receiver, {})
        waiting: dict[str, float] = {}
        due = []
        # In this order, the first subject of a daily ticket is the one that has waited longest.
        daily_first = partial(self._daily_order, receiver)
        for event in sorted(events, key=daily_first):
            key = f"{receiver} {event.fingerprint}"
            state = _notified_state(event)
            last = self._sent.get(key)
            attempt = self._unconfirmed.get(key)
            # The receiver may have got the opposite of this event.
            is_in_doubt = attempt is not None and (attempt.state == RESOLVED) != (state == RESOLVED)
            must_correct = is_in_doubt and not event.repeated
            is_retry = attempt is not None and attempt.state == state
            if not (must_correct or is_retry or _needs_notification(event, last, repeat_s, unix_s)):
                continue
            is_reminder = last is not None and last.state == state and not must_correct
            daily_key = None if is_reminder and needs_reminders else _daily_key(receiver, event)
            notification = f"{daily_key or key} {state}"
            if daily_key and (notification in waiting or self._was_sent_today(daily_key, unix_s)):
                continue
            since = waiting[notification] = was_waiting.get(notification, now)
            is_store_lost = event.rule == "store_unreachable" and state != RESOLVED
            if now - since >= wait_s(is_store_lost):
                due.append(replace(event, repeated=is_reminder))
        self._waiting[receiver] = waiting
        return due

    def _daily_order(self, receiver: str, event: AlertEvent) -> tuple[bool, float]:
        """Sort daily tickets: news before reminders, each by when it was last sent."""
        last = self._sent.get(f"{receiver} {event.fingerprint}")
        if last is None or not _daily_key(receiver, event):
            return False, 0.0
        return last.state != RESOLVED, last.at_s

    def incidents(self, receiver: str, events: Iterable[AlertEvent]) -> Iterator[AlertEvent]:
        """Return the events for PagerDuty, each with the key of its incident as the fingerprint.

        An acknowledged incident notifies nobody of further triggers (Events API v2, "Event Action
        Behavior"). So a ticket that becomes a page opens a second incident, and both are resolved.
        """
        for event in events:
            second = replace(event, fingerprint=event.fingerprint + ESCALATED)
            if event.status == "resolved":
                yield from (event, second)
            elif event.level == "page" and (
                "ticket" in self._possible_states(receiver, event.fingerprint)
                or "page" in self._possible_states(receiver, second.fingerprint)
            ):
                yield second
            else:
                yield event

    def _possible_states(self, receiver: str, *fingerprints: str) -> set[NotifiedState]:
        """Return the states that a receiver has, or may have, for these alerts."""
        keys = [f"{receiver} {fingerprint}" for fingerprint in fingerprints]
        confirmed = {self._sent[key].state for key in keys if key in self._sent}
        return confirmed | {
            self._unconfirmed[key].state for key in keys if key in self._unconfirmed
        }

    def _was_sent_today(self, daily_key: str, unix_s: float) -> bool:
        last = self._sent.get(daily_key)
        # A time far in the future is from a wrong clock, and must not hold tickets back until then.
        return last is not None and abs(unix_s - last.at_s) < DAY_S

    def mark_attempted(self, receiver: str, alerts: Iterable[AlertEvent], unix_s: float) -> None:
        """Record that a receiver may get these `alerts`, even if it never confirms them."""
        for alert in alerts:
            key = f"{receiver} {alert.fingerprint}"
            self._unconfirmed.pop(key, None)
            self._unconfirmed[key] = SentNotification(key, _notified_state(alert), unix_s)
            if len(self._unconfirmed) > SENT_MAX * max(1, len(self._receivers())):
                del self._unconfirmed[next(iter(self._unconfirmed))]

    def mark_sent(self, receiver: str, alerts: Iterable[AlertEvent], unix_s: float) -> None:
        """Record that a receiver has accepted the `alerts` of a notification."""
        for alert in alerts:
            key = f"{receiver} {alert.fingerprint}"
            state = _notified_state(alert)
            # The reminders that only keep a ticket open in Alertmanager don't use up the day.
            keeps_open = alert.repeated and self._was_sent_today(key, unix_s)
            self._record_own(key, state, unix_s)
            if not keeps_open and (daily_key := _daily_key(receiver, alert)):
                self._record_own(daily_key, state, unix_s)

    def _record_own(self, key: str, state: NotifiedState, unix_s: float) -> None:
        last = self._sent.get(key)
        # The clocks of nodes differ slightly.
        at_s = max(unix_s, last.at_s + 0.001) if last else unix_s
        self._record(key, _Sent(state, round(at_s, 3), own=True))

    def has_delivered_since(self, receiver: str, unix_s: float) -> bool:
        """Return whether a receiver has accepted a notification from another node since this time."""
        prefix = f"{receiver} "
        return any(
            sent.at_s >= unix_s and not sent.own and key.startswith(prefix)
            for key, sent in self._sent.items()
        )

    def has_page(self, receiver: str, event: AlertEvent) -> bool:
        """Return whether a receiver may consider an alert to be a page that is firing."""
        fingerprint = event.fingerprint
        return "page" in self._possible_states(receiver, fingerprint, fingerprint + ESCALATED)

    def awaits_resolution(self, event: AlertEvent) -> bool:
        """Return whether a receiver may still consider this alert to be firing."""
        keys = event.fingerprint, event.fingerprint + ESCALATED
        return any(self._possible_states(name, *keys) - {RESOLVED} for name in self._receivers())

    # Reports and persistence

    def expire(self, unix_s: float, current: Collection[str] = ()) -> None:
        """Forget old notifications and attempts, and what removed receivers were waiting for.

        Those about the `current` fingerprints stay, because their end has yet to be sent.
        """
        receivers = self._receivers()

        def is_kept(key: str, at_s: float) -> bool:
            receiver, _, fingerprint = key.removesuffix(ESCALATED).partition(" ")
            awaits_end = receiver in receivers and fingerprint in current
            return awaits_end or unix_s - at_s <= SENT_RETENTION_S

        self._sent = {key: sent for key, sent in self._sent.items() if is_kept(key, sent.at_s)}
        self._unconfirmed = {
            key: row for key, row in self._unconfirmed.items() if is_kept(key, row.at_s)
        }
        self._waiting = {name: self._waiting.get(name, {}) for name in receivers}
        self._reports.clear()

    def report(self, now: float) -> list[SentNotification]:
        """Return the notifications that this node has sent.

        The first node reports those of all nodes, for nodes that start later.
        """
        if not self._sent:
            return []
        members = self._members
        is_first = members.knows_enough(now) and not self._rank(members.alive(now))
        if is_first not in self._reports:
            rows = [row for row in self.dump() if is_first or self._sent[row.key].own]
            self._reports[is_first] = rows
        return self._reports[is_first]

    def dump(self) -> list[SentNotification]:
        """Return all known notifications, for `restore` after a restart."""
        return [SentNotification(key, sent.state, sent.at_s) for key, sent in self._sent.items()]

    def dump_unconfirmed(self) -> list[SentNotification]:
        """Return the attempts that may have arrived, for `restore` after a restart."""
        return list(self._unconfirmed.values())

    def restore(self, rows: object, unconfirmed: object = ()) -> None:
        """Restore the rows of `dump` and `dump_unconfirmed`. Invalid rows are skipped."""
        for row in NOTIFICATIONS.parse(rows):
            self._record(row.key, _Sent(row.state, row.at_s, own=True))
        self._unconfirmed = {row.key: row for row in NOTIFICATIONS.parse(unconfirmed)}


def _notified_state(event: AlertEvent) -> NotifiedState:
    return RESOLVED if event.status == "resolved" else event.level


def _daily_key(receiver: str, event: AlertEvent) -> str | None:
    """Return the key of the daily limit for a ticket that fires; None if it has no such limit."""
    traits = traits_of(event.rule)
    aspect = event.problem.subject.aspect if event.problem else None
    is_daily = traits.is_daily or (aspect is not None and aspect == traits.daily_aspect)
    return f"{receiver} {event.rule}" if is_daily and _notified_state(event) == "ticket" else None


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
