"""Sends notifications of alerts to a receiver, with retries. formats.py has the formats."""

from __future__ import annotations

import asyncio
import logging
import re
import smtplib
import time
from base64 import b64encode
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import replace
from email.message import EmailMessage
from functools import partial
from pathlib import Path
from urllib.parse import unquote, urlsplit

from gslb.common import json_documents
from gslb.common.json_documents import JsonObject
from gslb.common.tasks import SerialExecutor
from gslb.config.schema.alerts import EmailSection, ReceiverSection
from gslb.control.alerts import formats
from gslb.control.alerts.models import Notification, ReceiverCounters
from gslb.control.hooks import HookFailed, call, split_credentials
from gslb.http.tls.outbound import tls_context
from gslb.model import Hook
from gslb.model.units import split_host_port

TIMEOUT_S = 10.0  # of one attempt
QUEUE_MAX = 100  # waiting notifications; beyond it the oldest is dropped
PAUSES_S = (1.0, 5.0)  # pauses before the second and the third try
SECRET_MIN = 6  # characters; a shorter secret could occur in any text, and isn't redacted

_SMTP_AUTH_SUCCEEDED = 235

Request = Callable[[], Awaitable[str]]  # returns a warning, or "" after a full success

log = logging.getLogger("gslb.alerts")


class AlertReceiver:
    """One receiver with its queue and its counters."""

    def __init__(
        self,
        name: str,
        settings: ReceiverSection,
        folder: Path,
        on_sent: Callable[[Notification], None],
    ) -> None:
        """`on_sent` is called with every notification that the receiver has accepted."""
        self.name = name
        self.settings = settings
        self._on_sent = on_sent
        self.sent = 0
        self.failed = 0
        self.dropped = 0
        self.error = ""
        self.failed_at: float | None = None  # when the last notification began, if it has failed
        self.is_alertmanager = settings.alertmanager is not None
        self._folder = folder
        # A slow mail server would otherwise occupy the event loop's default threads.
        self._mailer = SerialExecutor("mail")
        self._queue: asyncio.Queue[Notification] = asyncio.Queue(QUEUE_MAX)

    def enqueue(self, notification: Notification) -> None:
        """Queue a notification, without waiting."""
        if self._queue.full():
            self._queue.get_nowait()
            self.dropped += 1
        self._queue.put_nowait(notification)

    async def run(self) -> None:
        """Send the queued notifications in order, until it is cancelled."""
        while True:
            await self.deliver(await self._queue.get(), PAUSES_S)

    async def deliver(self, notification: Notification, pauses_s: Sequence[float] = ()) -> str:
        """Send a notification now, with a retry after each pause. Return the new `error`."""
        began = time.monotonic()
        for index, send in enumerate(self._requests(notification)):
            if not await self._send_with_retries(send, pauses_s):
                self.failed += 1
                self.failed_at = began
                log.error(
                    "failed to notify receiver %s: %s",
                    self.name,
                    notification.subject,
                    extra={"reason": self.error},
                )
                if index:  # PagerDuty has opened these incidents, and must learn of their end
                    self._on_sent(replace(notification, alerts=notification.alerts[:index]))
                break
        else:
            self.sent += 1
            self.failed_at = None
            self._on_sent(notification)
        return self.error

    async def _send_with_retries(self, send: Request, pauses_s: Sequence[float]) -> bool:
        """Try a request, and again after each pause; return whether it succeeded."""
        for pause_s in (*pauses_s, None):
            try:
                self.error = self._without_secrets(await send())
            except Exception as error:  # noqa: BLE001 - only this notification fails
                # `/alerts` shows the error.
                prefix = "" if isinstance(error, HookFailed) else f"{type(error).__name__}: "
                self.error = self._without_secrets(f"{prefix}{error}")
                if pause_s is not None:
                    await asyncio.sleep(max(pause_s, getattr(error, "retry_after_s", 0.0)))
            else:
                return True
        return False

    def _requests(self, notification: Notification) -> list[Request]:
        """Return the requests for a notification: one, or for PagerDuty one for each alert."""
        settings = self.settings
        if settings.email is not None:
            return [partial(self._mail, settings.email, notification)]
        if settings.slack is not None:
            return [partial(self._call, settings.slack, formats.slack(notification))]
        if settings.pagerduty is not None:
            events = formats.pagerduty(notification, settings.pagerduty)
            return [partial(self._call, settings.pagerduty_url, event) for event in events]
        if settings.alertmanager is not None:
            return [
                partial(self._call_all, settings.alertmanager, formats.alertmanager(notification))
            ]
        return [partial(self._call, settings.webhook or "", json_documents.to_json(notification))]

    async def _call(self, url: str, body: JsonObject | Sequence[JsonObject]) -> str:
        settings = self.settings
        hook = Hook(
            webhook=url,
            token=settings.token or "",
            exec=settings.exec or (),
            timeout_s=TIMEOUT_S,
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
            raise HookFailed("; ".join(errors))
        return "; ".join(errors)

    async def _mail(self, settings: EmailSection, notification: Notification) -> str:
        try:
            async with asyncio.timeout(TIMEOUT_S):
                mail = partial(_mail, settings, self.settings.ca, notification)
                await asyncio.get_running_loop().run_in_executor(self._mailer, mail)
        except TimeoutError:
            raise HookFailed(f"timed out after {TIMEOUT_S:g} s") from None
        except (smtplib.SMTPException, OSError) as error:
            text = " ".join(str(error).split())[:200] or type(error).__name__
            raise HookFailed(f"mail server {settings.server}: {text}") from error
        return ""

    def _without_secrets(self, text: str) -> str:
        """Redact secrets: a response may echo the request, and errors contain URLs."""
        settings = self.settings
        # The parts after the host, one by one, because JSON may have escaped the slashes.
        slack = re.split("[/?&=]", settings.slack or "")[3:]
        urls = settings.alertmanager or [settings.webhook or settings.slack or ""]
        for secret in (
            settings.token,
            settings.pagerduty,
            settings.email and settings.email.password,
            *slack,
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
            queued=self._queue.qsize(),
            error=self.error,
        )


def _origin(url: str) -> str:
    """Return the scheme, host and port of a URL. The rest may be a secret."""
    parts = urlsplit(url)
    return f"{parts.scheme}://{parts.netloc.rpartition('@')[2]}"


def _mail(settings: EmailSection, ca: str | None, notification: Notification) -> None:
    """Send one email. Runs in a thread. Raises smtplib.SMTPException or OSError."""
    mail = EmailMessage()
    mail["Subject"] = f"[gslb {notification.cluster}] {notification.subject}"
    mail["From"] = settings.sender
    mail["To"] = ", ".join(settings.to)
    lines = [formats.line(alert) for alert in notification.alerts]
    lines += ["", f"sent by {notification.node}", json_documents.dumps(notification, indent=1)]
    mail.set_content("\n".join(lines))
    host, port = split_host_port(settings.server)
    if settings.tls == "tls":
        server: smtplib.SMTP = smtplib.SMTP_SSL(
            host, port, timeout=TIMEOUT_S, context=tls_context(ca)
        )
    else:
        server = smtplib.SMTP(host, port, timeout=TIMEOUT_S)
    with server:
        if settings.tls == "starttls":
            server.starttls(context=tls_context(ca))
        if settings.user is not None:
            _log_in(server, settings.user, settings.password or "")
        server.send_message(mail)


def _log_in(server: smtplib.SMTP, user: str, password: str) -> None:
    """Authenticate with the mail server. Raises smtplib.SMTPException or OSError."""
    if f"{user}{password}".isascii():
        server.login(user, password)
        return
    # RFC 4616 allows UTF-8, but smtplib supports only ASCII.
    secret = b64encode(f"\0{user}\0{password}".encode()).decode()
    server.ehlo_or_helo_if_needed()
    code, reply = server.docmd("AUTH", f"PLAIN {secret}")
    if code != _SMTP_AUTH_SUCCEEDED:
        raise smtplib.SMTPAuthenticationError(code, reply)
