"""Slack, Teams and PagerDuty as they document themselves, a real Alertmanager and a real Postfix."""

import asyncio
import contextlib
import email
import email.policy
import json
import os
import re
import shutil
import socket
import subprocess
import tempfile
from dataclasses import replace
from pathlib import Path
from urllib.request import urlopen

from aiohttp import web

from gslb.control.alerts.notifications import AlertReceiver
from tests.support.clocks import async_wait
from tests.support.clusters.sandbox import free_port, until
from tests.support.needs import FULL_PATH

SLACK_KEYS = {"text", "blocks", "attachments", "mrkdwn", "unfurl_links", "unfurl_media"}
EVENT_KEYS = {
    "routing_key",
    "event_action",
    "dedup_key",
    "payload",
    "images",
    "links",
    "client",
    "client_url",
}
PAYLOAD_KEYS = {
    "summary",
    "source",
    "severity",
    "timestamp",
    "component",
    "group",
    "class",
    "custom_details",
}
PAGERDUTY_KEY = "0123456789abcdef0123456789ABCDEF"


class Slack:
    """An incoming webhook. `shown` has what people read, `sequences` what Slack would carry out (<!channel>)."""

    path = "/services/T00000000/B00000000/XXXXXXXXXXXXXXXXXXXXXXXX"

    def __init__(self):
        self.shown = []
        self.sequences = []
        self.refusals = []

    async def take(self, request):
        if self.refusals:
            return self.refusals.pop(0)(request)
        try:
            body = json.loads(await request.read())
        except ValueError:
            return web.Response(status=400, text="invalid_payload")
        if (
            not isinstance(body, dict)
            or not body.keys() <= SLACK_KEYS
            or request.content_type != "application/json"
        ):
            return web.Response(status=400, text="invalid_payload")
        if not isinstance(text := body.get("text"), str) or not text.strip():
            return web.Response(status=400, text="no_text")
        if len(text) > 4000:
            return web.Response(status=400, text="msg_too_long")
        self.sequences += re.findall(r"<[^>]*>?", text) + re.findall(r"&(?!(?:amp|lt|gt);)", text)
        self.shown.append(text.replace("&lt;", "<").replace("&gt;", ">").replace("&amp;", "&"))
        return web.Response(text="ok")


class Teams:
    """A workflow that posts the cards of a request. It responds with 202 even if it posts nothing."""

    path = "/workflows/0123456789abcdef/triggers/manual/paths/invoke"

    def __init__(self):
        self.cards = []
        self.refusals = []

    async def take(self, request):
        if self.refusals:
            return self.refusals.pop(0)(request)
        body = await request.json()
        if len(await request.read()) <= 28_000 and body.get("type") == "message":
            self.cards += [
                attachment["content"]
                for attachment in body.get("attachments", ())
                if attachment["contentType"] == "application/vnd.microsoft.card.adaptive"
                and attachment["content"]["type"] == "AdaptiveCard"
            ]
        return web.Response(status=202)


class PagerDuty:
    """The Events API v2. `incidents` are those that are open, `events` all that were accepted.

    Only a trigger that opens an incident rings: `rung` has the severity of each.
    """

    path = "/v2/enqueue"

    def __init__(self):
        self.incidents = {}
        self.events = []
        self.rung = []
        self.refusals = []

    async def take(self, request):
        if self.refusals:
            return self.refusals.pop(0)(request)
        body = await request.read()
        if len(body) > 512_000:
            return web.Response(status=400, text="the event is too large")
        event = json.loads(body)
        if errors := self.errors(event):
            answer = {
                "status": "invalid event",
                "message": "Event object is invalid",
                "errors": errors,
            }
            return web.json_response(answer, status=400)
        self.events.append(event)
        if event["event_action"] == "trigger":
            if event["dedup_key"] not in self.incidents:
                self.incidents[event["dedup_key"]] = event["payload"]
                self.rung.append(event["payload"]["severity"])
        elif event["event_action"] == "resolve":
            self.incidents.pop(event["dedup_key"], None)
        answer = {
            "status": "success",
            "message": "Event processed",
            "dedup_key": event["dedup_key"],
        }
        return web.json_response(answer, status=202)

    @staticmethod
    def errors(event):
        payload = event.get("payload", {})
        conditions = {
            "Length of 'routing_key' is incorrect (should be 32 characters)": len(
                event.get("routing_key", "")
            )
            != 32,
            "'event_action' is invalid": event.get("event_action")
            not in {"trigger", "acknowledge", "resolve"},
            "'dedup_key' is invalid": not 0 < len(event.get("dedup_key", "")) <= 255,
            "'payload.severity' is invalid": payload.get("severity")
            not in {"critical", "error", "warning", "info"},
            "'payload.summary' is missing or blank": not payload.get("summary", "").strip(),
            "'payload.summary' is too long": len(payload.get("summary", "")) > 1024,
            "'payload.source' is missing or blank": not payload.get("source", "").strip(),
            "unknown fields": not event.keys() <= EVENT_KEYS or not payload.keys() <= PAYLOAD_KEYS,
        }
        return [text for text, is_wrong in conditions.items() if is_wrong]


@contextlib.asynccontextmanager
async def served(service):
    """The URL of a Slack, Teams or PagerDuty."""
    app = web.Application()
    app.router.add_post(service.path, service.take)
    runner = web.AppRunner(app, access_log=None)
    await runner.setup()
    site = web.TCPSite(runner, "127.0.0.1", 0)
    await site.start()
    yield f"http://127.0.0.1:{site._server.sockets[0].getsockname()[1]}{service.path}"
    await runner.cleanup()


class Alertmanager:
    """A real one, which forgets a firing alert after `forgets_after`."""

    def __init__(self, folder: Path, forgets_after="5m"):
        self.web_config = folder / "web.yaml"  # it is read again for each request
        self.web_config.write_text("{}")
        (folder / "alertmanager.yaml").write_text(
            f"{{global: {{resolve_timeout: {forgets_after}}}, route: {{receiver: x}}, receivers: [{{name: x}}]}}"
        )
        port = free_port()
        self.url = f"http://127.0.0.1:{port}"
        self.process = subprocess.Popen(
            [
                "prometheus-alertmanager",
                f"--config.file={folder}/alertmanager.yaml",
                f"--storage.path={folder}/am",
                f"--web.listen-address=127.0.0.1:{port}",
                f"--web.config.file={self.web_config}",
                "--cluster.listen-address=",
            ],
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            env={**os.environ, "GOMAXPROCS": "1"},
        )

    def __enter__(self):
        until(self._answers, 20, "Alertmanager answers")
        return self

    def __exit__(self, *_):
        self.process.terminate()
        self.process.wait()

    def _answers(self):
        with contextlib.suppress(OSError):
            return self.alerts() is not None

    def alerts(self):
        """Those that fire, by (alertname, subject)."""
        with urlopen(f"{self.url}/api/v2/alerts", timeout=5) as answer:  # noqa: S310 - http
            return {
                (alert["labels"]["alertname"], alert["labels"]["subject"]): alert
                for alert in json.load(answer)
            }


class Postfix:
    """A real one on loopback. It has no queue manager, so each mail that it accepts stays in its queue.

    It refuses the recipient nobody@example.com, and bare line feeds.
    """

    def __enter__(self):
        self._temporary = tempfile.TemporaryDirectory()  # Postfix's user can't enter tmp_path
        self.folder = folder = Path(self._temporary.name)
        folder.chmod(0o755)
        for name in ("data", "queue/pid", "queue/public", "queue/private", "queue/incoming"):
            (folder / name).mkdir(parents=True)
            shutil.chown(folder / name, "postfix")
        self.port = free_port()
        settings = {
            "compatibility_level": "3.6",
            "queue_directory": folder / "queue",
            "data_directory": folder / "data",
            "myhostname": "mail.example.com",
            "inet_interfaces": "127.0.0.1",
            "inet_protocols": "ipv4",
            "mynetworks": "127.0.0.0/8",
            "alias_maps": "",
            "in_flow_delay": "0",
            "smtpd_peername_lookup": "no",
            "local_header_rewrite_clients": "",  # or it would add the fields that we lack
            "strict_rfc821_envelopes": "yes",
            "strict_7bit_headers": "yes",
            "strict_8bitmime_body": "yes",
            "smtpd_forbid_bare_newline": "reject",
            "smtpd_forbid_bare_newline_exclusions": "",
            "smtpd_recipient_restrictions": "check_recipient_access inline:{nobody@example.com=REJECT}",
        }
        (folder / "main.cf").write_text(
            "".join(f"{key} = {one}\n" for key, one in settings.items())
        )
        (folder / "master.cf").write_text(
            f"127.0.0.1:{self.port} inet n - n - - smtpd\n"
            "cleanup unix n - n - 0 cleanup\n"
            "rewrite unix - - n - - trivial-rewrite\n"
            "proxymap unix - - n - - proxymap\n"
        )
        for name in ("main.cf", "master.cf"):
            os.utime(folder / name, (0, 0))  # it waits for a file that has just changed
        daemons = self._output("postconf", "-h", "daemon_directory").decode().strip()
        self.process = subprocess.Popen(
            [f"{daemons}/master", "-c", folder], stdin=subprocess.DEVNULL
        )
        try:
            until(self._listens, 20, "Postfix listens")
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_):
        self.process.terminate()
        self.process.wait()
        self._temporary.cleanup()

    def _listens(self):
        with socket.socket() as client:
            return client.connect_ex(("127.0.0.1", self.port)) == 0

    def _output(self, program, *arguments):
        path = shutil.which(program, path=FULL_PATH)
        return subprocess.check_output([path, "-c", self.folder, *arguments])

    def mails(self):
        texts = (
            self._output("postcat", "-bh", one) for one in self.folder.glob("queue/incoming/*")
        )
        return [email.message_from_bytes(text, policy=email.policy.default) for text in texts]


class Sender:
    """Runs a receiver, and offers it the alerts of a message until it accepts them, as a node does."""

    def __init__(self, settings, folder):
        self.accepted = []
        self.receiver = AlertReceiver(
            "ops", settings, folder, lambda one: self.accepted.extend(one.alerts)
        )

    async def send(self, message, is_done=None):
        """Returns once all alerts are accepted, or three attempts have failed; or else once `is_done()`."""
        receiver, self.accepted = self.receiver, []
        failed = receiver.failed
        is_done = is_done or (
            lambda: len(self.accepted) == len(message.alerts) or receiver.failed >= failed + 3
        )
        run = receiver.run(lambda alerts: replace(message, alerts=alerts), lambda _: None)
        task = asyncio.create_task(run)

        def tick():
            if is_done():
                return True
            receiver.offer(
                [one for one in message.alerts if one not in self.accepted], message.alerts
            )
            return False

        try:
            await async_wait.until(tick)
        finally:
            task.cancel()
