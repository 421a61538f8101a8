"""Turns the problems of the cluster into alerts once a second, and notifies the receivers.

control/problems/component.py provides the problems. rules.py decides which alerts fire, silences.py
which are silenced, and deduplication.py which node sends them. notifications.py sends them.
"""

import asyncio
import logging
import math
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from copy import deepcopy
from dataclasses import replace
from functools import partial
from typing import Annotated

from gslb.admin.handlers import Operations
from gslb.common.events import emit
from gslb.common.json_documents import JsonObject, from_json, to_json
from gslb.common.logs import is_repeat
from gslb.common.patterns import wildcard_matcher
from gslb.common.report_fields import Entries, ReportType
from gslb.common.tasks import keep_running
from gslb.common.text import quoted
from gslb.config.compile.plan import alert_rules
from gslb.config.schema.alerts import RulesSection
from gslb.control.alerts.api import (
    AlertTestRequest,
    AlertTestResponse,
    SilenceRequest,
    SilenceResponse,
)
from gslb.control.alerts.deduplication import AlertDeduplicator
from gslb.control.alerts.formats import link
from gslb.control.alerts.models import (
    NOTIFICATIONS,
    SILENCES,
    AlertEvent,
    AlertsResponse,
    AlertsStatus,
    Notification,
    SilenceSummary,
)
from gslb.control.alerts.rules import Alerts, headline
from gslb.control.alerts.silences import Silence, Silences
from gslb.control.cluster.members import Member, Members
from gslb.control.health.problems.pool_pages import PoolPages, SavedPools
from gslb.control.plans.component import Plans
from gslb.control.problems.component import ProblemList
from gslb.control.problems.symptoms import unlink_errors_elsewhere
from gslb.errors import ChangeRefused, UnknownName
from gslb.model.alerts import AlertRule
from gslb.model.problems import Problem, Subject
from gslb.model.units import iso_time
from gslb.runtime.component import Component, NodeSnapshot
from gslb.runtime.context import NodeContext
lazy from gslb.control.alerts.notifications import AlertReceiver

TICK_S = 1.0
REMIND_S = 60.0  # Alertmanager forgets an alert after its `resolve_timeout`, 5 min
# A node that has just started, or was frozen for this time, waits as long to learn what the others
# see and have sent.
CATCH_UP_S = 5.0
CATCH_UP_MAX_S = 20.0  # while the values of a member are still on their way
# A resolved alert is kept for this time, and longer if a receiver hasn't been notified.
ENDING_S = 3600.0
SAVE_EVERY_TICKS = 60  # ticks between two saves of the alerts, which keep their ages
ENDED_MAX = 1000
TEST_RULE = "test"

_SAVED_EVENTS = ReportType[tuple[AlertEvent, ...]](
    Annotated[tuple[AlertEvent, ...], Entries(ENDED_MAX)], default=()
)

log = logging.getLogger("gslb.alerts")


class AlertManager(Component):
    """The alerts of the cluster, as one node evaluates them.

    Args:
        context: The node.
        plans: Provides the rules and the receivers.
        problems: The problems of the cluster.
        members: The other nodes, with their silences and what they have sent.
        pool_pages: Keeps the pages about this node's pools open, also across a restart.
    """

    def __init__(
        self,
        context: NodeContext,
        plans: Plans,
        problems: ProblemList,
        members: Members,
        pool_pages: PoolPages,
    ) -> None:
        self._pool_pages = pool_pages
        self._members = members
        self._context = context
        self._plans = plans
        self._problems = problems
        self._alerts = Alerts(plans.config.cluster, context.node)
        self._silences = Silences(context.node)
        self._deduplicator = AlertDeduplicator(members, lambda: plans.config.alerts.receivers)
        # Resolved alerts of which some receivers may not have been notified, by fingerprint.
        self._ended: dict[str, AlertEvent] = {}
        self._receivers: dict[str, AlertReceiver] = {}
        self._tasks: dict[str, asyncio.Task[None]] = {}
        self._has_unsaved_attempts = False
        self._ticks = 0
        self._ticked_at = -math.inf
        self._resumed_at = 0.0
        context.directory.restore("alerts", self._restore)
        members.watch(self._merge_notifications, NOTIFICATIONS)
        members.watch(self._merge_silences, SILENCES)
        # Returns how clients are affected. The status provides it, and is created later.
        self.known_impact: Callable[[], str | None] = lambda: None

    def _restore(self, saved: JsonObject) -> None:
        """Pass each part of the state file to its owner, which validates it."""
        self._alerts.restore(saved.get("alerts"), time.monotonic())
        self._silences.restore(saved.get("silences", ()), *self._context.clock.resume(saved))
        self._deduplicator.restore(saved.get("sent"), saved.get("unconfirmed", ()))
        self._problems.restore(saved.get("problems"), time.monotonic())
        ended = _SAVED_EVENTS.parse(saved.get("ended"))
        self._ended = {event.fingerprint: event for event in ended}
        if saved.get("pools"):
            pools = from_json(SavedPools, saved["pools"])
            self._pool_pages.restore(pools, time.monotonic(), self._context.unix_s())
        self._note_pool_pages()

    def _note_pool_pages(self) -> None:
        self._pool_pages.fired = {
            (rule, subject.pool)
            for rule, subject in self._alerts.pages()
            if subject.pool and subject.region == self._context.region
        }

    async def run(self) -> None:
        while True:
            self.tick(time.monotonic())
            await asyncio.sleep(TICK_S)

    async def stop(self) -> None:
        for task in self._tasks.values():
            task.cancel()
        self._save()

    def tick(self, now: float) -> None:
        """Update the alerts, log their changes, and offer the notifications that are due."""
        self._update_receivers()
        rules = alert_rules(self._plans.config)
        unix_s = self._context.unix_s()
        problems = self._problems.update(now)
        if self._silences.covers("region_down", self._context.now_ms()):
            problems = [unlink_errors_elsewhere(problem) for problem in problems]
        silent = {"", *self._plans.config.regions}
        if self._members.is_connected or not self._members.has_store:
            silent -= self._problems.reporting_regions(now)
        events = self._alerts.update(problems, rules, now, unix_s, silent, self._problems.roots)
        self._note_pool_pages()
        if self._alerts.ignored and not is_repeat("the limit of alerts"):
            log.error(
                "the limit of alerts is reached: this node sends none for %d problems",
                self._alerts.ignored,
            )
        for event in events:
            level = logging.WARNING if event.status == "resolved" else logging.ERROR
            text = f"alert {event.status}: {event.text}"
            # The problem began and ended earlier than the alert.
            extra = {"ended_at": iso_time(event.ended_unix_s)} if event.ended_unix_s else {}
            emit(
                log,
                "alert",
                event.subject,
                event.status,
                text,
                related=event.problem.subject.names if event.problem else (),
                level=level,
                rule=event.rule,
                alert_level=event.level,
                started_at=iso_time(max(0.0, event.started_unix_s)),
                **extra,
            )
        firing = self._alerts.firing(now, unix_s)
        self._ticks += 1
        must_save = events or self._has_unsaved_attempts or self._ticks % SAVE_EVERY_TICKS == 0
        if must_save:  # first, so that no end is saved for a notification that is forgotten
            self._deduplicator.expire(unix_s, {event.fingerprint for event in (*firing, *events)})
        self._ended |= {event.fingerprint: event for event in events if event.status == "resolved"}
        for event in firing:
            ended = self._ended.get(event.fingerprint)
            if ended and self._alerts.has_returned(ended):
                del self._ended[event.fingerprint]
        self._ended = {
            key: event
            for key, event in [*self._ended.items()][-ENDED_MAX:]
            if unix_s - event.ended_unix_s < ENDING_S or self._deduplicator.awaits_resolution(event)
        }
        if now - self._ticked_at > CATCH_UP_S:
            self._resumed_at = now
        self._ticked_at = now
        if self._has_caught_up(now):
            self._notify(firing, rules, now, unix_s)
        if must_save:
            self._save()

    def _has_caught_up(self, now: float) -> bool:
        waited_s = now - self._resumed_at
        if not self._members.has_store or waited_s >= CATCH_UP_MAX_S:
            return True
        return waited_s >= CATCH_UP_S and all(one.has_values for one in self._members.alive(now))

    def _notify(
        self,
        firing: Sequence[AlertEvent],
        rules: Mapping[str, AlertRule],
        now: float,
        unix_s: float,
    ) -> None:
        """Offer each receiver the alerts that are due, and that no other node sends."""
        now_ms = self._context.now_ms()
        # If its problem is back, another node may be firing the alert that is only pending here.
        ended = [
            event
            for event in self._ended.values()
            if event.rule in rules and not self._alerts.has_returned(event)
        ]
        present = {event.rule for event in firing}
        silenced = {rule for rule in present if self._silences.covers(rule, now_ms)}
        # A resolution passes a silence, or the receiver's incident would stay open and escalate.
        unsilenced = [event for event in firing if event.rule not in silenced]
        for name, receiver in self._receivers.items():
            level = receiver.settings.level
            matching = [event for event in unsilenced if level in {None, event.level}]
            # A ticket that follows a page waits until the receiver has got the end of that page.
            latest = {event.fingerprint: event for event in matching}
            for event in ended:
                if event.fingerprint not in latest or self._deduplicator.has_page(name, event):
                    # A receiver of tickets doesn't know that its ticket has become a page.
                    latest[event.fingerprint] = replace(event, level=level) if level else event
            forgets = receiver.is_alertmanager
            repeat_s = REMIND_S if forgets else self._plans.config.alerts.repeat
            events = list(latest.values())
            if receiver.settings.pagerduty is not None:
                events = list(self._deduplicator.incidents(name, events))
            is_mail = receiver.settings.email is not None
            due = self._deduplicator.due(
                name, events, repeat_s, now, unix_s, needs_reminders=forgets, is_mail=is_mail
            )
            receiver.offer(due, events)

    def _update_receivers(self) -> None:
        """Start and stop receivers as configured. Unchanged ones keep their backoff."""
        configured = self._plans.config.alerts.receivers
        for name, receiver in list(self._receivers.items()):
            if configured.get(name) != receiver.settings:
                self._tasks.pop(name).cancel()
                del self._receivers[name]
        for name, settings in configured.items():
            if name not in self._receivers:
                folder = self._context.config_directory
                receiver = AlertReceiver(name, settings, folder, partial(self._on_sent, name))
                self._receivers[name] = receiver
                run = partial(receiver.run, self._notification, partial(self._on_attempt, name))
                self._tasks[name] = keep_running(f"receiver {name}", run)

    def _notification(self, events: Sequence[AlertEvent]) -> Notification:
        dashboard_url = self._plans.config.admin.url or ""
        impact = self.known_impact() or ""
        alerts = []
        for event in events:
            clients = impact if event.status == "firing" and event.level == "page" else ""
            alerts.append(replace(event, clients=clients, link=link(dashboard_url, event)))
        return Notification(
            cluster=self._plans.config.cluster,
            node=self._context.node,
            subject=headline(events),
            alerts=alerts,
        )

    # Reports between nodes

    def _on_attempt(self, receiver: str, notification: Notification) -> None:
        self._deduplicator.mark_attempted(receiver, notification.alerts, self._context.unix_s())
        self._has_unsaved_attempts = True

    def _on_sent(self, receiver: str, notification: Notification) -> None:
        """Record that a receiver has accepted a notification."""
        self._deduplicator.mark_sent(receiver, notification.alerts, self._context.unix_s())
        self._members.own_changed.send()
        self._save()

    def report(self) -> Mapping[str, object]:
        sent = self._deduplicator.report(time.monotonic())
        parts = {SILENCES.name: self._silences.rows(), NOTIFICATIONS.name: sent}
        return {name: part for name, part in parts.items() if part}

    def _merge_notifications(self, member: Member) -> None:
        self._deduplicator.merge(member.get(NOTIFICATIONS), self._context.unix_s())

    def _merge_silences(self, member: Member) -> None:
        now_ms = self._context.now_ms()
        if self._silences.merge_entries(member.get(SILENCES), now_ms, now_ms + member.ahead_ms):
            active = self._silences.active(now_ms)
            log.info("new silences from other nodes: %d are active", len(active))
            self._save()

    # Failing receivers

    def find_problems(self, snapshot: NodeSnapshot) -> Iterator[Problem]:
        for name, receiver in self._receivers.items():
            if receiver.failed_at is None:
                continue
            # If another node has got through, the fault was this node's, as in a partition. This
            # node may never have to send again, so it can't wait for a success of its own.
            age_s = snapshot.now - receiver.failed_at
            if self._deduplicator.has_delivered_since(name, self._context.unix_s() - age_s):
                receiver.failed_at = None
                continue
            yield Problem(
                "receiver_failing",
                Subject(aspect=f"receiver {name}"),
                f"Alerts from {{nodes}} don't reach receiver {name}",
                (quoted(receiver.error), f"after the repair, run `gslb alerts test {name}`"),
            )

    def _preview_test(self, body: AlertTestRequest) -> AlertTestResponse:
        if body.receiver is None:
            return AlertTestResponse(list(self._receivers), {})
        if body.receiver not in self._receivers:
            error = UnknownName("receiver", body.receiver, self._receivers)
            raise ChangeRefused(str(error), 404, "receiver")
        return AlertTestResponse([body.receiver], {})

    async def _test(self, body: AlertTestRequest) -> AlertTestResponse:
        names = self._preview_test(body).receivers
        results = await asyncio.gather(*(self._send_test(self._receivers[name]) for name in names))
        errors = {name: error for name, error in zip(names, results, strict=True) if error}
        return AlertTestResponse(names, errors)

    async def _send_test(self, receiver: AlertReceiver) -> str:
        """Send a test alert. If it were resolved at once, a pager might never ring."""
        event = AlertEvent(
            status="firing",
            rule=TEST_RULE,  # type: ignore[arg-type]  # no problem has this rule, so it has no row
            subject=receiver.name,
            text="this is only a test, sent with gslb alerts test",
            level=receiver.settings.level or "ticket",
            fingerprint=self._alerts.fingerprint(TEST_RULE, receiver.name),
            duration_s=0.0,
            started_unix_s=self._context.unix_s(),
        )
        return await receiver.deliver(self._notification([event]))

    # Silence

    async def _silence(self, body: SilenceRequest) -> SilenceResponse:
        response = self.silence(body)
        await self._context.directory.wait_before_response("alerts")
        return response

    def silence(self, body: SilenceRequest) -> SilenceResponse:
        """Start a silence, or end those of exactly this rule. Raises ChangeRefused."""
        response = self._set_silence(self._silences, body)
        change = f"silenced for {body.for_s:g} s" if body.for_s else "no longer silenced"
        text = f"alerts {body.rule} are {change}"
        state = "silenced" if body.for_s else "ended"
        emit(log, "silence", body.rule, state, text, author=body.author, reason=body.reason)
        self._members.own_changed.send()
        self._save()
        return response

    def active_silences(self) -> list[Silence]:
        return self._silences.active(self._context.now_ms())

    def _preview_silence(self, body: SilenceRequest) -> SilenceResponse:
        """Return what `silence` would return, without changing anything."""
        return self._set_silence(deepcopy(self._silences), body)

    def _set_silence(self, silences: Silences, request: SilenceRequest) -> SilenceResponse:
        """Apply a request to `silences`.

        Raises:
            ChangeRefused: The pattern is invalid or matches no rule, or there are too many
                silences.
        """
        rule = request.rule
        try:
            matches = wildcard_matcher(rule)
        except ValueError as error:
            raise ChangeRefused(str(error), 400, "rule") from None
        rules = [name for name in RulesSection.model_fields if matches(name)]
        if not rules:
            names = ", ".join(RulesSection.model_fields)
            raise ChangeRefused(f"unknown rule {rule!r}; use * or one of: {names}", 404, "rule")
        now_ms = self._context.now_ms()
        until_ms = now_ms + int(request.for_s * 1000) if request.for_s else 0
        try:
            silences.set(
                rule, until_ms, reason=request.reason, author=request.author, now_ms=now_ms
            )
        except ValueError as error:
            raise ChangeRefused(str(error), 409, "rule") from None
        return SilenceResponse(
            int(self._context.unix_s(until_ms) * 1000) if request.for_s else 0, rules
        )

    def _save(self) -> None:
        self._has_unsaved_attempts = False
        state = {
            "alerts": self._alerts.dump(time.monotonic()),
            "silences": self._silences.rows(),
            "ended": list(self._ended.values()),
            "sent": self._deduplicator.dump(),
            "unconfirmed": self._deduplicator.dump_unconfirmed(),
            "problems": self._problems.dump(),
            "pools": self._pool_pages.dump(self._context.unix_s()),
        }
        # The mark differs each time, so with it, even a file without entries would be rewritten.
        saved = to_json(state) | self._context.clock.mark() if any(state.values()) else {}
        self._context.directory.save("alerts", saved)

    # Status and metrics

    def describe(self) -> AlertsStatus:
        alerts = self._alerts.describe(time.monotonic())
        return AlertsStatus([alert for alert in alerts if alert.has_fired])

    def add_routes(self, api: Operations) -> None:
        api.get("/alerts", "List the alerts, silences and receivers", self._list_alerts)
        api.change("POST", "/silence", "Set or end a silence", self._silence, self._preview_silence)
        api.change("POST", "/alerts/test", "Send a test alert", self._test, self._preview_test)

    def _list_alerts(self) -> AlertsResponse:
        now_ms = self._context.now_ms()
        return AlertsResponse(
            alerts=self._alerts.describe(time.monotonic()),
            silences=[
                SilenceSummary(
                    rule=silence.rule,
                    ends_in_s=round((silence.until_ms - now_ms) / 1000, 1),
                    reason=silence.reason,
                    author=silence.author,
                )
                for silence in self._silences.active(now_ms)
            ],
            receivers={name: receiver.describe() for name, receiver in self._receivers.items()},
        )

    def gauge(self, put: Callable[..., None]) -> None:
        now = time.monotonic()
        # Prometheus is a receiver, too, so a change of level must wait for `for` and `keep`.
        firing = self._alerts.firing(now, self._context.unix_s())
        notified = {event.fingerprint: event.level for event in firing}
        for alert in self._alerts.describe(now):
            put(
                "gslb_alert_firing",
                alert.has_fired,
                level=notified.get(alert.fingerprint, alert.level),
                rule=alert.rule,
                subject=alert.subject,
            )
        for name, receiver in self._receivers.items():
            counts = {"sent": receiver.sent, "failed": receiver.failed, "dropped": receiver.dropped}
            for result, count in counts.items():
                put("gslb_alert_notifications_total", count, receiver=name, result=result)
