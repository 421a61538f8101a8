"""Sends alerts to a receiver, and tries again after a failure. formats.py has the formats.

There is no queue of messages. Once a second, the receiver is offered the alerts that are due, in
their current state, and it sends one request at a time. So a retry is never outdated, an end can't
overtake its page, and a dead receiver holds no more than the list of alerts.
"""

import asyncio
import logging
import math
import re
import secrets
import time
from collections.abc import Callable, Iterable, Sequence
from hashlib import sha256
from http import HTTPStatus
from pathlib import Path
from urllib.parse import unquote, urlsplit

from gslb.common import json_documents
from gslb.common.json_documents import JsonObject
from gslb.common.logs import is_repeat
from gslb.common.tasks import SerialExecutor
from gslb.config.schema.alerts import EmailSection, ReceiverSection
from gslb.control.alerts import formats, mail
from gslb.control.alerts.models import AlertEvent, Notification, ReceiverCounters
from gslb.control.hooks import HookFailed, call, split_credentials
from gslb.model import Hook

TIMEOUT_S = 10.0  # of one request or command
# The same after an attempt that took that long. A slow receiver would otherwise get a copy each time.
SLOW_TIMEOUT_S = 25.0
# The pauses after failures in a row; the last one repeats. They count from the start of the attempt, so
# for two minutes, attempts are less than 30 s apart.
PAUSES_S = (1.0, 3.0, 8.0, *[15.0] * 8, 30.0, 30.0, 60.0)
# The same after refusals. A proxy may respond with 404 only while the receiver behind it restarts.
REFUSED_PAUSES_S = (15.0, 15.0, 60.0, 60.0, 300.0)
# A maintenance page may name an hour in Retry-After. Pages wait for at most this time.
PAGE_RETRY_AFTER_MAX_S = 60.0
# A mail server may take minutes (mail.py). After this time, that is a problem, and a test gives up.
SLOW_MAIL_S = 60.0
DEFERRED_PAUSE_S = 25.0  # between the retries of a mail for recipients that are deferred
FAILURES_MAX = 3  # so many failures in a row are a problem
SECRET_MIN = 6  # characters; a shorter secret could occur in any text, and isn't redacted

_Key = tuple[str, str, str]

log = logging.getLogger("gslb.alerts")


class AlertReceiver:
    """One receiver with its backoff and its counters.

    Args:
        name: Its name in the configuration.
        settings: Its section of the configuration.
        folder: The working directory of a command.
        on_sent: Called with each notification that the receiver has accepted.
    """

    def __init__(
        self,
        name: str,
        settings: ReceiverSection,
        folder: Path,
        on_sent: Callable[[Notification], None],
    ) -> None:
        self.name = name
        self.settings = settings
        self._on_sent = on_sent
        self.sent = 0
        self.failed = 0
        self.dropped = 0
        self.error = ""
        self.failed_at: float | None = None  # when the last attempt began, if that is a problem
        self.is_alertmanager = settings.alertmanager is not None
        self._folder = folder
        # A slow mail server would otherwise occupy the event loop's default threads.
        self._mailer = SerialExecutor("mail")
        self._offered = asyncio.Event()
        self._due: list[AlertEvent] = []
        # The due alerts that have failed: when each was refused, or -inf after another error.
        self._tried: dict[_Key, float] = {}
        self._failures = 0  # in a row, without the first attempts during a pause
        self._refusals = 0  # the last of them, in a row
        self._retry_at = -math.inf  # for the alerts in `_tried`
        self._quiet_until = -math.inf  # for all alerts
        self._tickets_quiet_until = -math.inf
        self._timeout_s = TIMEOUT_S
        # Alerts that were mailed, but not yet to these recipients.
        self._deferred: dict[_Key, tuple[AlertEvent, tuple[str, ...]]] = {}
        self._deferred_until = -math.inf
        self._refused: mail.Refusals = {}  # the recipients whose last mail was refused
        # A random text for each alert, from its first mail until nobody lacks it.
        self._mail_ids: dict[_Key, str] = {}

    def offer(self, due: Sequence[AlertEvent], current: Iterable[AlertEvent] = ()) -> None:
        """Replace the alerts to send, without waiting.

        Args:
            due: The alerts that the receiver lacks.
            current: All alerts that it should know. Only these are mailed to deferred recipients.
        """
        self._due = list(due)
        ended = {alert.fingerprint for alert in due if alert.status == "resolved"}
        self.dropped += sum(status == "firing" and one in ended for one, status, _ in self._tried)
        self._tried = {key: self._tried[key] for key in map(_key, due) if key in self._tried}
        if self._deferred:
            keys = map(_key, current)
            self._deferred = {key: self._deferred[key] for key in keys if key in self._deferred}
        if self._mail_ids:
            unsent = {*map(_key, due), *self._deferred}
            self._mail_ids = {key: one for key, one in self._mail_ids.items() if key in unsent}
        if not due:
            self._failures = self._refusals = 0
            self._retry_at = -math.inf
        if due or self._deferred:
            self._offered.set()

    async def run(
        self,
        compose: Callable[[Sequence[AlertEvent]], Notification],
        on_attempt: Callable[[Notification], None],
    ) -> None:
        """Send the alerts that are offered, until it is cancelled.

        Args:
            compose: Returns the notification for some alerts.
            on_attempt: Called with each notification that may reach the receiver.
        """
        while True:
            await self._offered.wait()
            self._offered.clear()
            while alerts := self._next_alerts(time.monotonic()):
                notification = compose(alerts)
                on_attempt(notification)
                await self._attempt(notification)
            if self._deferred and time.monotonic() >= self._deferred_until:
                _, recipients = next(iter(self._deferred.values()))
                alerts = [one for one, lacking in self._deferred.values() if lacking == recipients]
                await self._mail_deferred(compose(alerts), recipients)

    def _next_alerts(self, now: float) -> list[AlertEvent]:
        """Return the alerts for the next request: pages first, and refused ones last.

        An alert that hasn't been tried skips the backoff, since the fault may be another alert's.
        """
        if now < self._quiet_until:
            return []
        alerts = [one for one in self._due if now >= self._retry_at or _key(one) not in self._tried]
        if now < self._tickets_quiet_until:
            alerts = [one for one in alerts if one.level == "page"]
        alerts.sort(
            key=lambda one: (
                self._tried.get(_key(one), -math.inf),
                (one.status, one.level) != ("firing", "page"),
            )
        )
        return alerts if self.settings.pagerduty is None else alerts[:1]

    async def _attempt(self, notification: Notification) -> None:
        """Send alerts that are due, and schedule the next attempt if that fails."""
        began = time.monotonic()
        error = await self._send(notification)
        # One member of an Alertmanager that hangs must not slow the others down.
        is_slow = time.monotonic() - began >= TIMEOUT_S and (error is not None or not self.error)
        self._timeout_s = SLOW_TIMEOUT_S if is_slow else TIMEOUT_S
        if error is None:
            sent = {alert.fingerprint for alert in notification.alerts}
            self._due = [alert for alert in self._due if alert.fingerprint not in sent]
            self._tried = {key: at for key, at in self._tried.items() if key[0] not in sent}
            self._on_sent(notification)
            return
        self._back_off(notification.alerts, error, began)

    def _back_off(self, alerts: Iterable[AlertEvent], error: HookFailed, began: float) -> None:
        now = time.monotonic()
        is_refusal = _is_refusal(error)
        self._tried |= dict.fromkeys(map(_key, alerts), now if is_refusal else -math.inf)
        # Otherwise these are new alerts, and a burst of them would use up the short pauses.
        if began >= self._retry_at:
            pauses_s = REFUSED_PAUSES_S if is_refusal else PAUSES_S
            earlier = self._refusals if is_refusal else self._failures
            self._retry_at = began + pauses_s[min(earlier, len(pauses_s) - 1)]
            self._failures += 1
            self._refusals = self._refusals + 1 if is_refusal else 0

        self._tickets_quiet_until = now + error.retry_after_s
        self._quiet_until = now + max(PAUSES_S[0], min(error.retry_after_s, PAGE_RETRY_AFTER_MAX_S))
        if error.status == HTTPStatus.TOO_MANY_REQUESTS:  # PagerDuty sends no Retry-After
            self._quiet_until = max(self._quiet_until, self._retry_at)
        if is_refusal or error.retry_after_s > PAUSES_S[-1] or self._failures >= FAILURES_MAX:
            self.failed_at = began

    async def deliver(self, notification: Notification) -> str:
        """Send a test now, and only once. Return the new `error`."""
        began = time.monotonic()
        timeout_s = SLOW_MAIL_S if self.settings.email else TIMEOUT_S
        try:
            async with asyncio.timeout(timeout_s + 1):
                has_failed = await self._send(notification) is not None
        except TimeoutError:
            self.error, has_failed = f"timed out after {timeout_s:g} s", True
        if has_failed:
            self.failed_at = began
        else:
            self._on_sent(notification)
        return self.error

    async def _mail_deferred(self, notification: Notification, recipients: Sequence[str]) -> None:
        """Mail alerts to the recipients that still lack them."""
        error = await self._send(notification, recipients)
        if error is not None:
            self._deferred_until = time.monotonic() + DEFERRED_PAUSE_S
            for key in map(_key, notification.alerts):
                entry = self._deferred.pop(key, None)
                if entry and not _is_refusal(error):
                    self._deferred[key] = entry  # now the last in line

    async def _send(
        self, notification: Notification, recipients: Sequence[str] = ()
    ) -> HookFailed | None:
        """Make one attempt, count and log its result, and return its error."""
        began = time.monotonic()
        failure = None
        try:
            warning = await self._request(notification, recipients)
        except HookFailed as error:
            failure = error
        except Exception as error:  # noqa: BLE001 - only this attempt fails
            failure = HookFailed(f"{type(error).__name__}: {error}")
        self.error = self._without_secrets(str(failure) if failure else warning)
        if failure:
            self.failed += 1
        else:
            self.sent += 1
            self._failures = self._refusals = 0
            self._retry_at = self._tickets_quiet_until = -math.inf
            # A refused recipient misses the alert, but the members of an Alertmanager share it.
            self.failed_at = began if warning and self.settings.email else None
        if self.error and not is_repeat("receiver", self.name, notification.subject):
            text = (
                "failed to notify receiver %s: %s"
                if failure
                else "notified only a part of receiver %s: %s"
            )
            log.error(text, self.name, notification.subject, extra={"reason": self.error})
        return failure

    async def _request(self, notification: Notification, recipients: Sequence[str]) -> str:
        """Send a notification, and return a warning, or "" after a full success."""
        settings = self.settings
        if settings.email is not None:
            return await self._mail(settings.email, notification, recipients)
        if settings.slack is not None:
            return await self._call(settings.slack, formats.slack(notification))
        if settings.teams is not None:
            return await self._call(settings.teams, formats.teams(notification))
        if settings.pagerduty is not None:
            [event] = formats.pagerduty(notification, settings.pagerduty)
            return await self._call(settings.pagerduty_url, event)
        if settings.alertmanager is not None:
            return await self._call_all(settings.alertmanager, formats.alertmanager(notification))
        return await self._call(settings.webhook or "", json_documents.to_json(notification))

    async def _call(self, url: str, body: JsonObject | Sequence[JsonObject]) -> str:
        settings = self.settings
        hook = Hook(
            webhook=url,
            token=settings.token or "",
            exec=settings.exec or (),
            timeout_s=self._timeout_s,
            ca=settings.ca or "",
        )
        await call(hook, body, self._folder, parse_response=False)
        return ""

    async def _call_all(self, urls: Sequence[str], body: Sequence[JsonObject]) -> str:
        """Send to every Alertmanager of a cluster, and return the errors of those that failed.

        One success is enough, because the next reminder reaches the others.

        Raises:
            HookFailed: All of them failed.
        """
        paths = [f"{url.rstrip('/')}/api/v2/alerts" for url in urls]
        results = await asyncio.gather(
            *(self._call(path, body) for path in paths), return_exceptions=True
        )
        errors = [
            f"{_origin(url)}: {result}"
            for url, result in zip(urls, results, strict=True)
            if isinstance(result, Exception)
        ]
        if len(errors) == len(urls):
            # The member that is likely to return first decides when to try again.
            failures = [result for result in results if isinstance(result, HookFailed)]
            best = min(
                failures,
                key=lambda one: (_is_refusal(one), one.retry_after_s),
                default=HookFailed(""),
            )
            raise HookFailed(
                "; ".join(errors), retry_after_s=best.retry_after_s, status=best.status
            )
        return "; ".join(errors)

    async def _mail(
        self, settings: EmailSection, notification: Notification, deferred: Sequence[str]
    ) -> str:
        """Mail a notification to the `deferred` recipients, or else to all."""
        recipients = deferred or settings.to
        identity = self._mail_identity(notification.alerts, is_deferred=bool(deferred))
        session = mail.MailSession(settings, self.settings.ca)
        loop = asyncio.get_running_loop()
        timer = loop.call_later(SLOW_MAIL_S, self._report_slow_mail, settings, time.monotonic())
        try:
            refused = await loop.run_in_executor(
                self._mailer, session.send, notification, identity, recipients
            )
        except OSError as error:
            text = " ".join(str(error).split())[:200] or type(error).__name__
            raise HookFailed(f"mail server {settings.server}: {text}") from error
        finally:
            timer.cancel()
            session.abort()  # if this task is cancelled, the thread is still waiting
        lacking = mail.deferred(refused)
        for alert in notification.alerts:
            self._deferred.pop(_key(alert), None)
            if lacking:
                self._deferred[_key(alert)] = alert, lacking
                self._deferred_until = time.monotonic() + REFUSED_PAUSES_S[0]
        others = {one: reply for one, reply in self._refused.items() if one not in recipients}
        self._refused = {**others, **refused}
        return mail.describe(self._refused)

    def _mail_identity(self, alerts: Iterable[AlertEvent], *, is_deferred: bool) -> str:
        """Return the unique part of a Message-ID, which stays the same only for retries.

        Mailboxes drop copies by it. So a reminder, an alert that has returned, and a retry with a
        further alert each need a new one.
        """
        keys = sorted(map(_key, alerts))
        for key in keys:
            is_retry = is_deferred or key in self._tried
            if not is_retry or key not in self._mail_ids:
                self._mail_ids[key] = secrets.token_hex(16)
        return sha256("".join(self._mail_ids[key] for key in keys).encode()).hexdigest()[:32]

    def _report_slow_mail(self, settings: EmailSection, began: float) -> None:
        self.error = f"mail server {settings.server}: no confirmation after {SLOW_MAIL_S:g} s"
        self.failed_at = began

    def _without_secrets(self, text: str) -> str:
        """Redact secrets: a response may echo the request, and errors contain URLs."""
        settings = self.settings
        # The parts after the host, one by one, because JSON may have escaped the slashes.
        chat = settings.slack or settings.teams or ""
        url_parts = re.split("[/?&=]", chat)[3:]
        urls = settings.alertmanager or [settings.webhook or chat]
        for secret in (
            settings.token,
            settings.pagerduty,
            settings.email and settings.email.password,
            *url_parts,
            *(split_credentials(url)[1] for url in urls),
            *(unquote(urlsplit(url).password or "") for url in urls),
        ):
            if secret and len(secret) >= SECRET_MIN:
                text = text.replace(secret, "…")
                # A long response may have been truncated in the middle of the secret.
                sizes = range(len(secret), SECRET_MIN - 1, -1)
                if cut := next((size for size in sizes if text.endswith(secret[:size])), 0):
                    text = f"{text[:-cut]}…"
        return text

    def describe(self) -> ReceiverCounters:
        return ReceiverCounters(
            sent=self.sent,
            failed=self.failed,
            dropped=self.dropped,
            queued=len(self._due) + len(self._deferred),
            error=self.error,
        )


def _key(alert: AlertEvent) -> _Key:
    return alert.fingerprint, alert.status, alert.level


def _is_refusal(error: HookFailed) -> bool:
    """Return whether the same request would probably fail again.

    PagerDuty asks for a retry after 429, 5xx and network errors, but not after 400 (Events API v2,
    "Response Codes & Retry Logic"). Slack responds with 400, 403, 404 or 410 if the message,
    the permission or the channel is wrong (its changelog of 2016-05-17). 408 may be repeated
    (RFC 9110 §15.5.9).
    """
    if error.status in {HTTPStatus.REQUEST_TIMEOUT, HTTPStatus.TOO_MANY_REQUESTS}:
        return False
    return 0 < error.status < HTTPStatus.INTERNAL_SERVER_ERROR or mail.is_permanent(error.__cause__)


def _origin(url: str) -> str:
    """Return the scheme, host and port of a URL. The rest may be a secret."""
    parts = urlsplit(url)
    return f"{parts.scheme}://{parts.netloc.rpartition('@')[2]}"
