"""``gslb pause``, which lets the requests of a service wait while a command runs."""

import contextlib
import os
import secrets
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any
from urllib.parse import quote

import click

from gslb.admin import client
from gslb.admin.access_file import ACCESS_FILE, AdminUrl
from gslb.cli.answers import EXIT_FAILURE, EXIT_OK, show
from gslb.cli.cluster import edge_urls
from gslb.cli.layout import echo
from gslb.cli.options import duration, node_options
from gslb.common.text import counted, quoted, some_names
from gslb.control.overrides.pauses.models import PausedNode, PauseReport, PauseResponse
from gslb.errors import GslbError, UnknownName
from gslb.health.overrides.kinds import PAUSE_MAX_S

QUIET_MAX_S = 10.0  # for the requests in flight; the rest of the pause is for the command
RESUME_S = 3.0  # --until-moved gives up this long before the expiry, so that nodes can resume
REPORT_S = 1.5  # what a worker has counted reaches an edge within this time
ANSWERS_MAX_S = 10.0  # for the responses to the requests that have waited
REQUEST_TIMEOUT_S = 2.0  # clients wait meanwhile, so the next edge is tried soon
POLL_S = 0.1
SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)
BAD_ENDINGS = {
    "expired": "the pause expired before the node learned that the command had ended",
    "no_primary": "the pause expired before its checks found one primary",
    "cancelled": "somebody else removed the pause",
}


@dataclass(slots=True)
class PauseResult:
    """The output of the command. `exit_code` is that of COMMAND, or None if it wasn't run."""

    exit_code: int | None = None
    waited: int = 0
    longest_wait_s: float = 0.0
    failed: int = 0
    unanswered: int = 0
    errors: list[str] = field(default_factory=list)
    has_primary_moved: bool | None = None
    unpaused_services: list[str] = field(default_factory=list)


@click.command()
@click.argument("services", metavar="SERVICE[,SERVICE...]")
@click.argument("command", nargs=-1, required=True, metavar="-- COMMAND...")
@click.option(
    "--without",
    multiple=True,
    metavar="REGION",
    help="Don't wait for this region, or for one node such as eu-west/host-a; repeatable.",
)
@click.option(
    "--until-moved",
    is_flag=True,
    help="Stay paused until the primary has moved, for a COMMAND that only starts a switchover.",
)
@click.option(
    "--force-after",
    "force_after_s",
    callback=duration,
    metavar="TIME",
    help="Run COMMAND after this time even if requests, such as long polls, are still in flight.",
)
@node_options
def pause(
    services: str,
    command: Sequence[str],
    *,
    without: Sequence[str],
    until_moved: bool,
    force_after_s: float | None,
    directory: Path,
    node: str | None,
    as_json: bool,
) -> int:
    """Let the requests of SERVICE wait while COMMAND runs.

    Use it to switch over or restart a database. COMMAND runs on this machine, once no region has a
    request in flight. After it, each node resumes when its checks find one primary. A pause ends
    after 30 s at the latest. Streams, WebSockets and TCP connections are not paused.

    The exit code is that of COMMAND. If that succeeds but the pause fails, it is 1.
    """
    if shutil.which(command[0]) is None:
        raise GslbError(f"{command[0]}: command not found, or not executable")
    if force_after_s is not None and force_after_s >= QUIET_MAX_S:
        raise GslbError(f"--force-after must be shorter than {QUIET_MAX_S:g} s")
    cluster = ClusterPause(edge_urls(directory, node), services.split(","), without)
    cluster.check()

    result = PauseResult()
    runner = OperatorCommand(command, to_stderr=as_json)
    with runner.catching_signals():
        try:
            # The arguments may contain a password.
            cluster.begin(reason=f"running {Path(command[0]).name}")
            result.errors = cluster.wait_until_quiet(runner, force_after_s)
            if until_moved and not result.errors and cluster.has_primary_moved is None:
                result.errors = ["--until-moved needs the policy `leader`, or `role: primary`"]
            if unpaused := cluster.unpaused_services:
                _say(
                    f"warning: the same pools also serve {some_names(unpaused)}, whose requests are "
                    "neither paused nor counted: list all services, separated by commas"
                )
            if not result.errors:
                _say(f"{counted(cluster.in_flight, 'request')} in flight: running {command[0]}")
                result.exit_code = runner.run(cluster.expires_at)
        finally:
            if result.exit_code is None:
                cluster.remove()
        if result.exit_code is not None:
            must_move = until_moved and result.exit_code == 0
            if must_move:
                cluster.wait_until_moved(runner)
            result.errors = cluster.resume()
            result.has_primary_moved = cluster.has_primary_moved
            if must_move and not result.has_primary_moved:
                result.errors.append("the pause ended before the primary moved")
    result.unpaused_services = cluster.unpaused_services
    cluster.count_requests(result)
    show(result, _print_result, as_json=as_json)
    return result.exit_code or (EXIT_FAILURE if result.errors else EXIT_OK)


def _say(text: str) -> None:
    with contextlib.suppress(OSError):  # a closed terminal must not keep the service paused
        echo(text, err=True)


def _print_result(result: PauseResult) -> None:
    for error in result.errors:
        _say(f"gslb: {error}")
    if result.exit_code is None:
        _say("gslb: the command was not run")
    elif result.exit_code:
        _say(f"gslb: the command failed with exit code {result.exit_code}")
    if result.has_primary_moved:
        echo("the primary has moved")
    elif result.has_primary_moved is False and not (result.errors or result.exit_code):
        echo(
            "the primary has not moved: if the command has only started a switchover, requests "
            "may still fail, which --until-moved prevents"
        )
    text = f"{counted(result.waited, 'request')} waited, for up to {result.longest_wait_s:.1f} s"
    text += f"; {result.failed} failed"
    if result.unanswered:
        text += f", {result.unanswered} without a response so far"
    echo(text)


class OperatorCommand:
    """Runs the operator's command. Signals go to it, so that gslb lives to resume the service."""

    def __init__(self, command: Sequence[str], *, to_stderr: bool) -> None:
        self._command = command
        self._output = sys.__stderr__ if to_stderr else None
        self._process: subprocess.Popen[bytes] | None = None
        self.is_interrupted = False

    @contextlib.contextmanager
    def catching_signals(self) -> Iterator[None]:
        caught = [number for number in SIGNALS if signal.getsignal(number) != signal.SIG_IGN]
        previous = {number: signal.signal(number, self._on_signal) for number in caught}
        try:
            yield
        finally:
            for number, handler in previous.items():
                signal.signal(number, handler)

    def _on_signal(self, number: int, _frame: object) -> None:
        self.is_interrupted = True
        has_got_it = number == signal.SIGINT and os.isatty(0)  # a terminal sends Ctrl-C to both
        if self._process is not None and not has_got_it:
            self._process.send_signal(number)

    def run(self, expires_at: float) -> int:
        """Return the exit code as a shell does. A late command isn't killed in mid-switchover."""
        try:
            self._process = subprocess.Popen(self._command, stdout=self._output)  # noqa: S603 - the operator's own
        except OSError as error:
            raise GslbError(f"can't run {self._command[0]}: {error.strerror}") from error
        try:
            code = self._process.wait(expires_at - time.monotonic())
        except subprocess.TimeoutExpired:
            _say("the pause has expired: requests no longer wait, but the command still runs")
            code = self._process.wait()
        return code if code >= 0 else 128 - code


class ClusterPause:
    """Takes the pauses of some services through their steps together, at whichever edge responds."""

    def __init__(
        self, urls: Sequence[AdminUrl], services: Sequence[str], without: Collection[str]
    ) -> None:
        self._urls = list(urls)
        self._without = without
        self._ids = {service: secrets.token_hex(8) for service in services}
        # A node stays here, even if the next edge doesn't know it. With several services, it
        # has an entry for each, such as `eu-west/a (www.example.com)`.
        self._nodes: dict[str, PausedNode] = {}
        self._last_progress: str | None = None
        self.expires_at = 0.0

    @property
    def in_flight(self) -> int:
        return sum(report.in_flight for report in self._reports().values())

    @property
    def has_primary_moved(self) -> bool | None:
        """Whether any node has seen the primary move; None if none has a check that would tell."""
        answers = {report.has_primary_moved for report in self._reports().values()} - {None}
        return any(answers) if answers else None

    @property
    def unpaused_services(self) -> list[str]:
        return sorted({name for one in self._reports().values() for name in one.unpaused_services})

    # Steps

    def check(self) -> None:
        """Raise `GslbError` if the pause can't succeed, before any request has to wait."""
        previews = [self._send(service, "pause", dry_run="yes") for service in self._ids]
        regions = {name: nodes for each in previews for name, nodes in each.regions.items()}
        known = {*regions, *(name for nodes in regions.values() for name in nodes or ())}
        for name in self._without:
            if name not in known:
                raise UnknownName("region or node", name, known)
        for region, nodes in regions.items():
            if region in self._without:
                continue
            if nodes is None:
                raise _cannot_pause(region, "has an external load balancer")
            if not nodes:
                raise _cannot_pause(region, "has no node that reports")
            for name, node in nodes.items():
                if not node.is_reporting and name not in self._without:
                    raise _cannot_pause(name, "doesn't report")
        if not self._nodes:
            raise GslbError("--without leaves no node to pause")
        for name, node in self._nodes.items():
            if node.queue_full_in_s is not None and node.queue_full_in_s < PAUSE_MAX_S:
                _say(
                    f"warning: at the current rate, a queue of {name} may be full after "
                    f"{node.queue_full_in_s:.0f} s, and further requests get 503: see `queue.size`"
                )

    def begin(self, reason: str) -> None:
        _say(f"pausing {some_names(self._ids)}, for at most {PAUSE_MAX_S} s")
        self.expires_at = time.monotonic() + PAUSE_MAX_S
        for service in self._ids:
            self._send(service, "pause", reason)

    def wait_until_quiet(self, runner: OperatorCommand, force_after_s: float | None) -> list[str]:
        """Return the reasons not to run the command; none once all nodes have paused."""
        errors = ["no edge responded in time"]
        began = self.expires_at - PAUSE_MAX_S
        for _ in self._poll(began + QUIET_MAX_S):
            if runner.is_interrupted:
                return ["interrupted"]
            is_forced = force_after_s is not None and time.monotonic() >= began + force_after_s
            busy = {
                name: why
                for name, node in self._nodes.items()
                if (why := _why_busy(node, is_forced=is_forced))
            }
            if not busy:
                return []
            self._show_progress("waiting for the requests in flight at", busy)
            errors = [f"{name}: {why}" for name, why in busy.items()]
            if any(report.old_workers for report in self._reports().values()):
                break  # they may stay for an hour, and clients wait meanwhile
        return errors

    def wait_until_moved(self, runner: OperatorCommand) -> None:
        """Wait until one node has seen the primary move. The others look for it as they resume."""
        _say("waiting for the primary to move")
        for _ in self._poll(self.expires_at - RESUME_S):
            if self.has_primary_moved or runner.is_interrupted:
                return

    def resume(self) -> list[str]:
        """Announce the end of the command, wait for all nodes, and return what went wrong."""
        if time.monotonic() >= self.expires_at:
            return [f"the pause expired after {PAUSE_MAX_S} s, while the command was running"]
        before = self._reports()
        for _ in self._poll(self.expires_at + REPORT_S, is_resuming=True):
            ended = {"resumed", *BAD_ENDINGS}
            done = {name for name, report in self._reports().items() if report.state in ended}
            if done == self._nodes.keys():
                self.remove()
                break
            self._show_progress("resuming", self._nodes.keys() - done)
        return [
            f"{name}: {why}"
            for name, node in self._nodes.items()
            if (why := _why_failed(before.get(name), node.progress))
        ]

    def remove(self) -> None:
        for service in self._ids:
            try:
                self._send(service, "remove")
            except GslbError as error:
                if self._reports():
                    _say(f"warning: the pause of {service} stays until it expires: {error}")

    def count_requests(self, result: PauseResult) -> None:
        """Wait for the responses to the requests that have waited, and add them to `result`."""
        time.sleep(REPORT_S)
        for _ in self._poll(time.monotonic() + ANSWERS_MAX_S):
            if not any(report.unanswered for report in self._reports().values()):
                break
        for report in self._reports().values():
            result.waited += report.waited
            result.failed += report.failed
            result.unanswered += report.unanswered
            result.longest_wait_s = max(result.longest_wait_s, report.longest_wait_s)

    def _reports(self) -> dict[str, PauseReport]:
        return {name: node.progress for name, node in self._nodes.items() if node.progress}

    def _show_progress(self, activity: str, nodes: Collection[str]) -> None:
        text = f"{activity} {', '.join(sorted(nodes))}"
        if text != self._last_progress:
            self._last_progress = text
            _say(text)

    # Requests

    def _poll(self, deadline: float, *, is_resuming: bool = False) -> Iterator[None]:
        """Update the nodes until `deadline`, and yield after each response that came in time."""
        while time.monotonic() < deadline:
            with contextlib.suppress(GslbError):
                for service, pause_id in self._ids.items():
                    if is_resuming:
                        # Repeated, because an edge may fail before it has passed the step on.
                        self._send(service, "resume")
                    else:
                        self._request(service, f"/pauses/{quote(service, safe='')}/{pause_id}")
                if time.monotonic() < deadline:
                    yield
            time.sleep(POLL_S)

    def _send(self, service: str, action: str, reason: str = "", **query: str) -> PauseResponse:
        body = {"service": service, "id": self._ids[service], "action": action, "reason": reason}
        body["author"] = client.operator()
        return self._request(service, "/pauses", method="POST", body=body, **query)

    def _request(self, service: str, path: str, **options: Any) -> PauseResponse:
        errors = []
        for url in tuple(self._urls):
            try:
                response = client.request(
                    url, path, PauseResponse, timeout_s=REQUEST_TIMEOUT_S, **options
                )
            except client.RequestFailed as error:
                errors.append(str(error))
                self._urls.append(self._urls.pop(0))
                continue
            for region, nodes in response.regions.items():
                for name, node in (nodes or {}).items():
                    if region not in self._without and name not in self._without:
                        label = f"{name} ({service})" if len(self._ids) > 1 else name
                        self._nodes[label] = node
            return response
        remedy = f"run the command at an edge or beside {ACCESS_FILE}, or use --node"
        raise GslbError("; ".join(dict.fromkeys(errors)) or remedy)


def _cannot_pause(name: str, reason: str) -> GslbError:
    return GslbError(f"{name} {reason}, so it can't be paused: to skip it, add --without {name}")


def _why_busy(node: PausedNode, *, is_forced: bool) -> str | None:
    """Return why the servers of a node may still get requests, or None if it has paused."""
    report = node.progress
    if report is None:
        return "no confirmation; if it is dead, --without skips it"
    if report.state == "paused":
        return None
    if report.old_workers:
        return "workers from before a restart still have connections, and can't be paused"
    if report.state != "pausing" or report.silent_workers:
        return BAD_ENDINGS.get(report.state, "a worker doesn't respond")
    if is_forced:
        return None
    return (
        f"{counted(report.in_flight, 'request')} still in flight after {QUIET_MAX_S:g} s, for "
        f"{some_names(map(quoted, report.paths))}: to go on anyway, add --force-after 2s"
    )


def _why_failed(before: PauseReport | None, after: PauseReport | None) -> str | None:
    """Compare a node's reports from around the command. Return None if its pause has lasted."""
    if before is None or after is None or after.since_ms != before.since_ms:
        return "it started or restarted during the pause, so requests may not have waited"
    if after.state == "resumed":
        return None
    return BAD_ENDINGS.get(after.state, "no confirmation that it stayed paused, and has resumed")
