"""Sends a notification by SMTP."""

import smtplib
import socket
from base64 import b64encode
from collections.abc import Mapping, Sequence
from contextlib import closing, suppress
from email.message import EmailMessage
from email.policy import SMTP
from email.utils import formatdate
from typing import Any

from gslb.common import json_documents
from gslb.common.text import one_line
from gslb.config.schema.alerts import EmailSection
from gslb.control.alerts import formats
from gslb.control.alerts.models import Notification
from gslb.http.tls.outbound import tls_context
from gslb.model.units import split_host_port

TIMEOUT_S = 10.0  # for connecting and for QUIT, where giving up causes no copy
# RFC 5321 §4.5.3.2. A server may scan a mail before it confirms it, and delivers it even if the
# client has given up meanwhile.
REPLY_TIMEOUT_S = 300.0
DATA_TIMEOUT_S = 600.0

_READY = 220
_SMTP_AUTH_SUCCEEDED = 235
_PERMANENT = 500

Refusals = Mapping[str, tuple[int, bytes]]  # the server's reply for each recipient


class _Client(smtplib.SMTP):
    """Has a timeout for each step. smtplib has only one, which also applies to connecting."""

    reply_timeout_s = REPLY_TIMEOUT_S

    def getreply(self) -> tuple[int, bytes]:
        if self.sock is not None:
            self.sock.settimeout(self.reply_timeout_s)
        return super().getreply()

    def data(self, msg: Any) -> tuple[int, bytes]:
        self.reply_timeout_s = DATA_TIMEOUT_S
        try:
            return super().data(msg)
        finally:
            self.reply_timeout_s = TIMEOUT_S  # only QUIT or RSET follows


class _TlsClient(_Client, smtplib.SMTP_SSL):
    pass


class MailSession:
    """One connection to a mail server. `send` blocks, and another thread may call `abort`."""

    def __init__(self, settings: EmailSection, ca: str | None) -> None:
        self._settings = settings
        self._ca = ca
        self._server: _Client | None = None
        self._is_aborted = False

    def send(self, notification: Notification, identity: str, to: Sequence[str]) -> Refusals:
        """Send one email, and return the recipients that were refused while others got it.

        `identity` is the unique part of the Message-ID. A mailbox may drop a mail whose ID it has.

        Raises:
            OSError: Nobody is known to have got it. This includes smtplib.SMTPException.
        """
        settings = self._settings
        mail = _compose(settings, notification, identity)
        if settings.tls == "tls":
            self._server = _TlsClient(timeout=TIMEOUT_S, context=tls_context(self._ca))
        else:
            self._server = _Client(timeout=TIMEOUT_S)
        with closing(self._server) as server:
            code, greeting = server.connect(*split_host_port(settings.server))
            if self._is_aborted:  # before it had a socket
                raise ConnectionAbortedError
            if code != _READY:
                raise smtplib.SMTPConnectError(code, greeting)
            if settings.tls == "starttls":
                server.starttls(context=tls_context(self._ca))
            if settings.user is not None:
                _log_in(server, settings.user, settings.password or "")
            refused = server.send_message(mail, settings.sender, list(to))
            with suppress(OSError):  # the server has taken responsibility (RFC 5321 §6.1)
                server.quit()
        return refused

    def abort(self) -> None:
        """Make `send` fail now, instead of waiting for the server for minutes."""
        self._is_aborted = True
        if self._server is not None and (sock := self._server.sock) is not None:
            with suppress(OSError):
                # The method of an SSLSocket would also discard the TLS state, which `send` uses.
                socket.socket.shutdown(sock, socket.SHUT_RDWR)


def _compose(settings: EmailSection, notification: Notification, identity: str) -> EmailMessage:
    """Return the email. RFC 5322 §3.6 requires Date, and recommends Message-ID."""
    # 8-bit text would need the server's consent (RFC 6152).
    mail = EmailMessage(SMTP.clone(cte_type="7bit"))
    mail["Date"] = formatdate(usegmt=True)
    mail["Message-ID"] = f"<{identity}@{settings.sender.rpartition('@')[2]}>"
    mail["Auto-Submitted"] = "auto-generated"  # no out-of-office replies (RFC 3834 §5)
    mail["Subject"] = f"[gslb {notification.cluster}] {notification.subject}"
    mail["From"] = settings.sender
    mail["To"] = ", ".join(settings.to)
    lines = [formats.line(alert) for alert in notification.alerts]
    lines += ["", f"sent by {notification.node}", json_documents.dumps(notification, indent=1)]
    mail.set_content("\n".join(lines))
    return mail


def is_permanent(error: BaseException | None) -> bool:
    """Return whether an error is a reply that a retry won't change (RFC 5321 §4.2.1)."""
    if isinstance(error, smtplib.SMTPRecipientsRefused):
        return not deferred(error.recipients)
    return isinstance(error, smtplib.SMTPResponseException) and error.smtp_code >= _PERMANENT


def deferred(refused: Refusals) -> tuple[str, ...]:
    """Return the recipients that are refused only for now, as by greylisting."""
    return tuple(recipient for recipient, (code, _) in refused.items() if code < _PERMANENT)


def describe(refused: Refusals) -> str:
    """Name the refused recipients in one line, with the server's replies."""
    return "; ".join(
        f"{recipient} is refused: {code} {one_line(reply.decode(errors='replace'))[:200]}"
        for recipient, (code, reply) in refused.items()
    )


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
