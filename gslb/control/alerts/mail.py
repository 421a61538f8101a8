"""Sends a notification by SMTP."""

import smtplib
from base64 import b64encode
from collections.abc import Mapping, Sequence
from contextlib import closing, suppress
from email.message import EmailMessage
from email.policy import SMTP
from email.utils import formatdate, make_msgid

from gslb.common import json_documents
from gslb.common.text import one_line
from gslb.config.schema.alerts import EmailSection
from gslb.control.alerts import formats
from gslb.control.alerts.models import Notification
from gslb.http.tls.outbound import tls_context
from gslb.model.units import split_host_port

TIMEOUT_S = 10.0  # for each reply

_SMTP_AUTH_SUCCEEDED = 235
_PERMANENT = 500

Refusals = Mapping[str, tuple[int, bytes]]  # the server's reply for each recipient


def send(
    settings: EmailSection, ca: str | None, notification: Notification, recipients: Sequence[str]
) -> Refusals:
    """Send one email, and return the recipients that were refused while others got it.

    It blocks. RFC 5322 §3.6 requires Date, and recommends Message-ID.

    Raises:
        OSError: Nobody is known to have got it. This includes smtplib.SMTPException.
    """
    # 8-bit text would need the server's consent (RFC 6152).
    mail = EmailMessage(SMTP.clone(cte_type="7bit"))
    mail["Date"] = formatdate(usegmt=True)
    mail["Message-ID"] = make_msgid(domain=settings.sender.rpartition("@")[2])
    mail["Auto-Submitted"] = "auto-generated"  # no out-of-office replies (RFC 3834 §5)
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
    with closing(server):
        if settings.tls == "starttls":
            server.starttls(context=tls_context(ca))
        if settings.user is not None:
            _log_in(server, settings.user, settings.password or "")
        refused = server.send_message(mail, settings.sender, list(recipients))
        with suppress(OSError):  # the server has taken responsibility (RFC 5321 §6.1)
            server.quit()
    return refused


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
