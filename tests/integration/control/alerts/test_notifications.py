"""Receivers of alerts: a real web server, a real mail server, a real program; and what happens when one is down."""

import asyncio
import email
import json
import os
import smtplib
import ssl
import threading
from dataclasses import replace

import pytest
import uvloop
from aiosmtpd.controller import Controller
from aiosmtpd.smtp import AuthResult, LoginPassword

from gslb.common.json_documents import to_json
from gslb.config.schema.alerts import EmailSection, ReceiverSection
from gslb.control.alerts import mail as smtp
from gslb.control.alerts import notifications
from gslb.control.alerts.models import AlertEvent, Notification
from tests.support.clocks import async_wait
from tests.support.clusters.sandbox import free_port
from tests.support.services.alert_services import Postfix, Sender
from tests.support.services.webhook import Webhook
from tests.support.tls.certificates import Authority

ALERT = AlertEvent(
    "firing", "region_down", "eu-west", "region eu-west is down: 2 of 3", "page", "f00d", 1.0
)
MESSAGE = Notification(
    cluster="example", node="edge-1", subject="firing: region_down eu-west", alerts=[ALERT]
)
# The format that docs/reference/notifications.md promises to webhooks and programs.
DOCUMENT = {
    "version": 1,
    "cluster": "example",
    "node": "edge-1",
    "subject": "firing: region_down eu-west",
    "alerts": [
        {
            "status": "firing",
            "rule": "region_down",
            "subject": "eu-west",
            "text": "region eu-west is down: 2 of 3",
            "level": "page",
            "fingerprint": "f00d",
            "problem": None,
            "duration_s": 1.0,
            "repeated": False,
            "started_unix_s": 0.0,
            "ended_unix_s": 0.0,
            "clients": "",
            "command": "",
            "link": "",
        }
    ],
}


@pytest.fixture
def notify(tmp_path, monkeypatch):
    """Runs a receiver until it has nothing left; the pauses between tries are short."""
    monkeypatch.setattr(notifications, "DEFERRED_PAUSE_S", 0.0)
    for name in ("PAUSES_S", "REFUSED_PAUSES_S"):
        monkeypatch.setattr(notifications, name, (0.001,))

    async def run(said, *messages):
        sender = Sender(said, tmp_path)
        for message in messages or (MESSAGE,):
            await sender.send(message)
        return sender.receiver

    return run


# Webhook


@pytest.fixture
async def hook():
    async with Webhook(path="/alerts", text="thanks, and this is no JSON").in_loop() as webhook:
        yield webhook


async def test_a_webhook_gets_the_message_with_its_token(hook, notify):
    receiver = await notify(
        ReceiverSection(webhook=hook.url).model_copy(update={"token": "s3cret"})
    )
    ((target, headers, body),) = hook.received
    assert (target, body) == ("/alerts", DOCUMENT)
    assert headers["Authorization"] == "Bearer s3cret"
    assert to_json(receiver.describe()) == {
        "sent": 1,
        "failed": 0,
        "dropped": 0,
        "queued": 0,
        "error": "",
    }


async def test_what_fails_is_tried_again(hook, notify):
    hook.next_statuses += [500, 503]
    receiver = await notify(ReceiverSection(webhook=hook.url))
    assert (len(hook.received), receiver.sent, receiver.error) == (3, 1, "")
    assert receiver.failed_at is None


async def test_webhook_connection_failure_is_reported(notify):
    receiver = await notify(ReceiverSection(webhook="http://127.0.0.1:1/"))
    assert receiver.failed == 3
    assert "can't connect" in receiver.error


# A program


async def test_a_program_gets_the_message_on_its_standard_input(notify, tmp_path):
    receiver = await notify(ReceiverSection(exec=("/bin/sh", "-c", f"cat > {tmp_path}/said")))
    assert receiver.sent == 1
    assert json.loads((tmp_path / "said").read_text()) == DOCUMENT


async def test_a_program_that_fails_is_reported(notify):
    receiver = await notify(ReceiverSection(exec=("/bin/sh", "-c", "echo no pager >&2; exit 3")))
    assert receiver.failed == 3
    assert "exited with code 3 no pager" in receiver.error


# Mail


class Box:
    """A mail server's handler that keeps what comes."""

    def __init__(self):
        self.port = free_port()
        self.mails = []
        self.greylisted = []  # each entry defers its recipient once
        self.quit_reply = "221 Bye"
        self.data_replies = []  # each entry replaces the confirmation of one mail
        self.may_confirm = threading.Event()
        self.may_confirm.set()

    @property
    def message_ids(self):
        return [email.message_from_string(text)["Message-ID"] for _, _, text, _ in self.mails]

    async def handle_RCPT(self, server, session, envelope, address, options):  # noqa: N802 - aiosmtpd's name
        if address.startswith("nobody"):
            return "550 no such mailbox"
        if address in self.greylisted:
            self.greylisted.remove(address)
            return "450 try again later"
        envelope.rcpt_tos.append(address)
        return "250 OK"

    async def handle_QUIT(self, server, session, envelope):  # noqa: N802 - aiosmtpd's name
        return self.quit_reply

    async def handle_DATA(self, server, session, envelope):  # noqa: N802 - aiosmtpd's name
        self.mails.append(
            (
                envelope.mail_from,
                envelope.rcpt_tos,
                envelope.content.decode(),
                session.authenticated,
            )
        )
        await asyncio.to_thread(self.may_confirm.wait)
        return self.data_replies.pop(0) if self.data_replies else "250 OK"


@pytest.fixture
def mail(tmp_path, monkeypatch):
    """A real SMTP server with STARTTLS and a login, whose authority this process believes."""
    authority = Authority(tmp_path)
    monkeypatch.setenv("SSL_CERT_FILE", str(authority.file))
    issued = authority.issue("localhost", "127.0.0.1")
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(issued.certificate, issued.key)
    box = Box()
    right = [LoginPassword(b"gslb", one.encode()) for one in ("pass word", "pässwörd")]

    def login(server, session, envelope, mechanism, data):
        return AuthResult(success=data in right)

    server = Controller(
        box,
        hostname="127.0.0.1",
        port=box.port,
        tls_context=context,
        require_starttls=True,
        authenticator=login,
        auth_required=True,
    )
    server.start()
    yield box
    box.may_confirm.set()
    server.stop()


def by_mail(port, **more):
    said = {
        "server": f"localhost:{port}",
        "sender": "gslb@example.com",
        "to": ("a@example.com", "b@example.com"),
    }
    password = more.pop("password", "pass word")
    section = EmailSection(**(said | {"user": "gslb"} | more)).model_copy(
        update={"password": password}
    )
    return ReceiverSection(email=section)


async def test_mail_is_sent_over_starttls_by_who_has_logged_in(mail, notify):
    receiver = await notify(by_mail(mail.port))
    assert receiver.error == ""
    ((sender, to, text, authenticated),) = mail.mails
    assert (sender, to, authenticated) == (
        "gslb@example.com",
        ["a@example.com", "b@example.com"],
        True,
    )
    assert "Subject: [gslb example] firing: region_down eu-west" in text
    assert "firing (page): region eu-west is down: 2 of 3" in text


async def test_a_mail_server_may_have_a_private_ca(mail, notify, monkeypatch):
    ca = os.environ["SSL_CERT_FILE"]
    monkeypatch.setenv("SSL_CERT_FILE", os.devnull)
    assert "certificate verify failed" in (await notify(by_mail(mail.port))).error
    assert (await notify(by_mail(mail.port).model_copy(update={"ca": ca}))).sent == 1


async def test_a_password_may_have_characters_beyond_ascii(mail, notify):
    receiver = await notify(by_mail(mail.port, password="pässwörd"))
    assert (receiver.error, receiver.sent, len(mail.mails)) == ("", 1, 1)


async def test_a_mail_that_fails_in_an_unexpected_way_is_reported_and_the_next_goes_out(
    mail, notify, monkeypatch
):
    send, tries = smtplib.SMTP.send_message, []

    def broken(*args):
        tries.append(1)
        if len(tries) <= 3:
            raise RecursionError("too deep")
        return send(*args)

    monkeypatch.setattr(smtplib.SMTP, "send_message", broken)
    receiver = await notify(by_mail(mail.port), MESSAGE, MESSAGE)
    assert (receiver.failed, receiver.sent, len(mail.mails)) == (3, 1, 1)


def test_a_program_that_ends_at_once_gets_its_notification(tmp_path):
    """uvloop raises an error of its own if the program has closed its input, and that ended the receiver."""

    async def run():
        sender = Sender(ReceiverSection(exec=("/bin/true",)), tmp_path)
        for _ in range(20):
            await sender.send(MESSAGE)
        return sender.receiver.describe()

    with asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner:
        counters = runner.run(run())
    assert (counters.sent, counters.failed) == (20, 0)


async def test_a_mail_server_that_refuses_is_reported(mail, notify):
    receiver = await notify(by_mail(mail.port, to=("nobody@example.com",)))
    assert receiver.failed == 3
    assert "no such mailbox" in receiver.error
    assert "pass word" not in receiver.error
    assert mail.mails == []


async def test_a_mail_server_without_tls_gets_nothing_unless_that_is_meant(mail, notify):
    receiver = await notify(by_mail(mail.port, tls="none", user=None))
    assert receiver.failed == 3
    assert "STARTTLS" in receiver.error


async def test_only_a_deferred_recipient_gets_the_mail_again(mail, notify, tmp_path):
    """`notify` shortens the pauses."""
    mail.greylisted += ["b@example.com"] * 2
    to = ("a@example.com", "b@example.com", "nobody@example.com")
    sender = Sender(by_mail(mail.port, to=to), tmp_path)
    await sender.send(MESSAGE, lambda: sender.receiver.sent == 2)
    assert [to for _, to, *_ in mail.mails] == [["a@example.com"], ["b@example.com"]]
    assert len(set(mail.message_ids)) == 1
    assert sender.receiver.error == "nobody@example.com is refused: 550 no such mailbox"
    assert sender.receiver.describe().queued == 0


async def test_a_deferred_recipient_gets_no_page_after_its_end(mail, tmp_path):
    mail.greylisted.append("b@example.com")
    sender = Sender(by_mail(mail.port), tmp_path)
    await sender.send(MESSAGE)
    assert sender.receiver.describe().queued == 1
    sender.receiver.offer([], [replace(ALERT, status="resolved")])
    assert sender.receiver.describe().queued == 0


async def test_an_error_after_the_mail_was_accepted_sends_no_copy(mail, notify):
    mail.quit_reply = "421 shutting down"
    receiver = await notify(by_mail(mail.port))
    assert (receiver.error, len(mail.mails)) == ("", 1)


async def test_a_mail_keeps_its_message_id_only_for_retries(mail, notify):
    """Mailboxes drop a mail whose ID they have seen."""
    mail.data_replies += ["451 try again"] * 2
    await notify(by_mail(mail.port), MESSAGE, MESSAGE)
    first, second, third, reminder = mail.message_ids
    assert first == second == third != reminder


async def test_a_retry_with_a_further_alert_has_a_new_message_id(mail, notify):
    mail.data_replies += ["451 try again"] * 3
    both = replace(MESSAGE, alerts=[ALERT, replace(ALERT, fingerprint="beef")])
    await notify(by_mail(mail.port), MESSAGE, both)
    assert mail.message_ids[-1] != mail.message_ids[0]


async def test_a_mail_server_gets_the_times_of_rfc_5321(mail, notify, monkeypatch):
    getreply, timeouts_s = smtplib.SMTP.getreply, []

    def spy(client):
        timeouts_s.append(client.sock.gettimeout())
        return getreply(client)

    monkeypatch.setattr(smtplib.SMTP, "getreply", spy)
    await notify(by_mail(mail.port))
    *commands, _, confirmation, farewell = timeouts_s
    assert (set(commands), confirmation, farewell) == ({300}, 600, 10)


async def test_a_mail_server_that_never_confirms_is_given_up(mail, notify, monkeypatch):
    monkeypatch.setattr(smtp, "DATA_TIMEOUT_S", 0.01)
    mail.may_confirm.clear()
    assert "timed out" in (await notify(by_mail(mail.port))).error


async def test_a_slow_mail_server_is_reported_but_gets_no_copy(mail, tmp_path, monkeypatch):
    monkeypatch.setattr(notifications, "SLOW_MAIL_S", 0.0)
    mail.may_confirm.clear()
    sender = Sender(by_mail(mail.port), tmp_path)
    receiver = sender.receiver
    sending = asyncio.create_task(sender.send(MESSAGE))
    await async_wait.until(lambda: mail.mails and receiver.failed_at is not None)
    assert "no confirmation" in receiver.error
    mail.may_confirm.set()
    await sending
    assert (len(mail.mails), receiver.error, receiver.failed_at) == (1, "", None)


async def test_a_cancelled_mail_does_not_hold_up_the_next_one(mail, tmp_path):
    mail.may_confirm.clear()
    receiver = Sender(by_mail(mail.port), tmp_path).receiver
    for count in (1, 2):
        test = asyncio.create_task(receiver.deliver(MESSAGE))
        await async_wait.until(lambda count=count: len(mail.mails) == count)
        test.cancel()


@pytest.mark.needs("postfix", "root")
async def test_postfix_gets_a_complete_mail_once_and_its_refusal_is_reported(notify):
    message = replace(MESSAGE, subject="firing: zürich", alerts=[replace(ALERT, text="zürich")])
    to = ("nobody@example.com", "a@example.com")
    with Postfix() as postfix:
        settings = by_mail(
            postfix.port, server=f"127.0.0.1:{postfix.port}", tls="none", user=None, to=to
        )
        receiver = await notify(settings, message)
        assert receiver.error.startswith("nobody@example.com is refused: 554")
        [mail] = postfix.mails()
    assert receiver.failed_at is not None
    assert mail["Date"].datetime.tzinfo and mail["Message-ID"].endswith("@example.com>")
    assert mail["Subject"] == "[gslb example] firing: zürich"
    assert mail.get_content().startswith("firing (page): zürich")
