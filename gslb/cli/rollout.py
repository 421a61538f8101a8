"""Follows a rollout for ``gslb apply``, ``gslb reload`` and ``gslb rollback``."""

from __future__ import annotations

import sys
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from http import HTTPStatus
from typing import Any, TypeVar

import click

from gslb.admin import client
from gslb.admin.access_file import ACCESS_FILE, AccessUrl, AdminUrl
from gslb.admin.responses import ErrorResponse
from gslb.cli.answers import EXIT_ERROR, EXIT_FAILURE, EXIT_OK
from gslb.common import json_documents
from gslb.config.files.bundle import Manifest
from gslb.control.rollout.models import RolloutOverview
from gslb.control.rollout.progress import (
    Goal,
    NodeProgress,
    cluster_progress,
    heard_within,
    newest_manifest,
    node_states,
)
from gslb.errors import GslbError
from gslb.model.findings import ConfigFinding

T = TypeVar("T")

POLL_S = 0.5
UPLOAD_MAX_S = 180.0  # a node compiles a large zone for the plan
START_MAX_S = 10.0  # for a node that has just started to hear from the others
ROLL_CALL_MAX_S = 6.0  # a node that sends no report in this time was down before the apply
SURVIVAL_S = 1.0  # after the rollout, each node must still report this much later
RECONNECT_MAX_S = 60.0  # if no node responds, they may restart, or this host has lost its network
ARRIVAL_MAX_S = 10.0  # a bundle that no node knows after this time was lost on its way
# These concern one node, so a change is still sent to the others.
NODE_ERRORS = (client.NodeRefused, client.NodeUnreachable, client.InvalidResponse)


@dataclass(slots=True)
class ApplyResult:
    """What a command has done. With ``--json``, these fields are its output.

    Attributes:
        ok: Whether all reachable nodes use the configuration, or a dry run has found no error.
        summary: The outcome in a sentence.
        version: The bundle that was applied or rolled back.
        replaces: The version before it; "" for the nodes' files.
        settings: The keys whose values change.
        changes: What changes for clients.
        notes: The notes of `gslb check` that are new.
        findings: What the plan needs a confirmation for.
        nodes: The last state of each node.
    """

    ok: bool = False
    summary: str = ""
    version: str = ""
    replaces: str = ""
    settings: Sequence[str] = ()
    changes: Sequence[str] = ()
    notes: Sequence[str] = ()
    findings: Sequence[ConfigFinding] = ()
    nodes: Mapping[str, NodeProgress] = field(default_factory=dict)


class Ended(GslbError):
    """Ends a command with an exit code and a summary."""

    def __init__(self, code: int, summary: str) -> None:
        self.code = code
        super().__init__(summary)


class Undone(Ended):
    """Ends a command because a node has gone back by itself."""


class RolloutSession:
    """One run of a command: its nodes, its output and its result.

    `former_tokens` are for the nodes that don't know the token in the access file yet.
    """

    def __init__(
        self, *, as_json: bool, urls: Sequence[AdminUrl] = (), former_tokens: Sequence[str] = ()
    ) -> None:
        self._as_json = as_json
        self._former_tokens = former_tokens
        self._unauthorized: set[str] = set()  # the URLs that have refused the token in a poll
        self._urls = {str(url): url for url in urls}
        self._shown: set[tuple[str, NodeProgress]] = set()
        self._names: dict[str, str] = {}  # of the nodes, by URL
        self._began = time.monotonic()
        self._reached: set[str] = set()  # the nodes that have been alive since then
        self.result = ApplyResult()
        self.overviews: dict[str, RolloutOverview] = {}  # by URL, of the nodes that respond

    def say(self, text: str) -> None:
        click.echo(text, err=self._as_json)

    def finish(self, code: int, summary: str) -> int:
        """Print the outcome, and return the exit code."""
        self.result.ok = code == EXIT_OK
        self.result.summary = summary
        if self._as_json:
            click.echo(json_documents.dumps(self.result, indent=2))
        else:
            click.echo(summary, err=code != EXIT_OK)
        return code

    def confirm(self, question: str, *, yes: bool) -> None:
        """End the command unless the operator agrees."""
        if yes:
            return
        click.echo(f"{question} [y/N] ", nl=False, err=True)
        answer = sys.stdin.readline()
        if not answer:
            raise Ended(EXIT_ERROR, "\nNothing was changed: without a terminal, add --yes.")
        if answer.strip().lower() not in {"y", "yes"}:
            raise Ended(EXIT_FAILURE, "Nothing was changed.")

    # Requests

    def request(self, url: str, path: str, response_type: type[T], **options: Any) -> T:
        node = self._urls[url]
        # The current token is also tried last, because the node may have switched meanwhile.
        current = [node.token] if self._former_tokens and isinstance(node, AccessUrl) else []
        for token in (*self._former_tokens, *current):
            try:
                return client.request(node, path, response_type, **options)
            except client.NodeRefused as error:
                if error.status != HTTPStatus.UNAUTHORIZED or not isinstance(node, AccessUrl):
                    raise
                node = replace(node, token=token)
        return client.request(node, path, response_type, **options)

    def post(self, url: str, path: str, response_type: type[T], **options: Any) -> T:
        """Send a change or a dry run. A refusal names the node."""
        try:
            return self.request(
                url, path, response_type, method="POST", timeout_s=UPLOAD_MAX_S, **options
            )
        except client.NodeRefused as error:
            lines = [f"{self._names[url]}: {error}", *problems_of(error)]
            raise client.NodeRefused("\n  ".join(lines), error.status, error.body) from None

    def preview(self, url: str, path: str, response_type: type[T], **options: Any) -> T:
        """Send a dry run. Its failure ends the command, and says how to get past this node."""
        try:
            return self.post(url, path, response_type, dry_run="yes", **options)
        except NODE_ERRORS as error:
            lines = [str(error), "Nothing was changed."]
            if len(self.overviews) > 1:
                lines.append(f"If {self._names[url]} itself is broken, add `--without {url}`.")
            raise GslbError("\n".join(lines)) from None

    def connect(self, urls: Sequence[AdminUrl]) -> None:
        """Find the nodes that respond. Raises `GslbError` if none does."""
        self._urls = {str(url): url for url in urls}
        deadline = time.monotonic() + START_MAX_S
        errors = self.poll(list(self._urls))
        while self._is_starting and time.monotonic() < deadline:
            time.sleep(POLL_S)
            errors |= self.poll(list(self.overviews))
        if not self.overviews:
            raise GslbError("\n".join(map(str, errors.values())))
        self._names = {url: view.node for url, view in self.overviews.items()}
        for error in errors.values():
            if not (isinstance(error, client.NodeUnreachable) and error.is_refused):
                self.say(f"warning: {error}")

    def poll(self, urls: Sequence[str]) -> dict[str, GslbError]:
        """Replace `overviews` with the current ones of these nodes, and return the errors."""
        errors: dict[str, GslbError] = {}
        self.overviews = {}
        self._unauthorized = set()
        elapsed_s = time.monotonic() - self._began
        for url in urls:
            try:
                self.overviews[url] = self.request(url, "/rollout", RolloutOverview)
            except client.NodeRefused as error:
                errors[url] = GslbError(f"{url}: {error}")
                if error.status == HTTPStatus.UNAUTHORIZED:
                    self._unauthorized.add(url)
            except (client.NodeUnreachable, client.InvalidResponse) as error:
                errors[url] = error
        self._reached |= heard_within(self.views, elapsed_s)
        return errors

    def roll_call(self) -> None:
        """Find out which nodes are alive now. If one of them disappears later, the command fails."""
        self._began = time.monotonic()
        self._reached = set()
        overviews = self.overviews
        listed = node_states(self.views).keys()
        while listed - self._reached and time.monotonic() < self._began + ROLL_CALL_MAX_S:
            time.sleep(POLL_S)
            self.poll(list(self.overviews))
        self.overviews = overviews  # a node that has missed one request still gets the bundle

    @property
    def views(self) -> list[RolloutOverview]:
        return list(self.overviews.values())

    @property
    def _is_starting(self) -> bool:
        return any(view.is_starting for view in self.views)

    # The rollout

    def follow(self, goal: Goal, timeout_s: float) -> str:
        """Print the progress of the nodes until all reachable ones are done.

        Without a version in the goal, it doesn't wait for canaries: their hosts may be reloaded
        only after this one.

        Returns:
            A sentence about the unreachable nodes, or "".
        """
        began = responded_at = time.monotonic()
        urls = list(self.overviews or self._urls)
        unfinished = ("activating", "waiting") if goal.version else ("activating",)
        finished_at = None
        while True:
            polled_at = time.monotonic()
            self.poll(urls)
            self._check_token()
            if self.overviews:
                responded_at = polled_at
            is_reconnecting = not self.overviews and polled_at < responded_at + RECONNECT_MAX_S
            if not is_reconnecting:
                self._show(goal)
            self.check_still_newest(goal)
            if goal.bundle and polled_at > began + ARRIVAL_MAX_S:
                self._check_arrived(goal.bundle)
            if self.nodes_in(*unfinished) or is_reconnecting:
                finished_at = None
            elif not goal.version:
                break
            elif finished_at is None or self._is_starting:
                finished_at = time.monotonic()
            # The configuration may kill a node just after that has reported success.
            elif self._have_all_reported(polled_at - finished_at - SURVIVAL_S):
                break
            if time.monotonic() >= began + timeout_s:
                waiting = self.nodes_in(*unfinished) or "the next report of each node"
                raise Ended(
                    EXIT_FAILURE,
                    f"Still waiting for {waiting} after {timeout_s:g} s. The nodes continue "
                    "without this command.",
                )
            time.sleep(POLL_S)
        self._check_outcome(is_rollback=goal.is_rollback)
        unreachable = self.nodes_in("unreachable")
        if unreachable and not any(view.has_redis for view in self.views):
            return f" Unreachable, and can't catch up without Redis: {unreachable}."
        return unreachable and f" Unreachable, and will catch up on return: {unreachable}."

    def _check_token(self) -> None:
        """End the command if the change has revoked its token: it would never see the result."""
        if self._unauthorized:
            raise Ended(
                EXIT_FAILURE,
                "This change has revoked your token. The nodes continue without this command: put "
                f"a valid token into {ACCESS_FILE}, and check the result with `gslb status`.",
            )

    def _check_arrived(self, bundle: Manifest) -> None:
        """End the command if no node has the bundle, as after an upload without a response."""
        if self.views and all(view.highest < bundle.version for view in self.views):
            raise Ended(
                EXIT_FAILURE,
                f"No node that responds has received the version {bundle.version}. Try again.",
            )

    def _have_all_reported(self, within_s: float) -> bool:
        return within_s > 0 and node_states(self.views).keys() <= heard_within(self.views, within_s)

    def nodes_in(self, *states: str) -> str:
        """Return the names of the nodes in these states, as a text."""
        return ", ".join(node for node, now in self.result.nodes.items() if now.state in states)

    def _check_outcome(self, *, is_rollback: bool) -> None:
        """End the command if a node has refused the change, or has disappeared during it."""
        sentences = []
        if stuck := self.nodes_in("stuck"):
            sentences.append(f"The clients of {stuck} fare worse, and it can't go back.")
        elif undone := self.nodes_in("undone"):
            raise Undone(EXIT_FAILURE, f"Undone, because the clients of {undone} fared worse.")
        if (lost := self.nodes_in("lost")) or not self.overviews:
            sentences.append(
                f"Lost contact with {lost or 'the node'}; this change may be the cause."
            )
        if failed := self.nodes_in("failed"):
            unchanged = "" if is_rollback else ", where nothing has changed"
            sentences.append(f"Failed on {failed}{unchanged}.")
        if sentences and not is_rollback:
            sentences.append("Correct this and apply again, or run `gslb rollback`.")
        if sentences:
            raise Ended(EXIT_FAILURE, " ".join(sentences))

    def check_still_newest(self, goal: Goal) -> None:
        """End the command if another operator has replaced the bundle, or rolled it back."""
        newest = newest_manifest(self.views)
        if goal.bundle and newest is not None and newest.version > goal.version:
            raise Ended(
                EXIT_FAILURE,
                f"{newest.author} has applied the version {newest.version} meanwhile, which all "
                "nodes use instead.",
            )
        is_rolled_back = any(view.own.rolled_back == goal.version for view in self.views)
        if goal.version and is_rolled_back and not goal.is_rollback:
            raise Ended(EXIT_FAILURE, "An operator has rolled back this version meanwhile.")

    def _show(self, goal: Goal) -> None:
        """Print each state of a node once. Of those that pass, only the lasting ones matter."""
        nodes = cluster_progress(self.views, goal, self._reached)
        for node, progress in nodes.items():
            is_new = goal.version and progress != self.result.nodes.get(node)
            if progress.state in {"waiting", "activating"} and (is_new or not progress.detail):
                continue
            if progress.state in {"lost", "unreachable"} and self._is_starting:
                continue  # a node that has just restarted hasn't heard the others yet
            if (node, progress) not in self._shown:
                self._shown.add((node, progress))
                self.say(": ".join(filter(None, [node, progress.state, progress.detail])))
        self.result.nodes = nodes


def problems_of(error: client.NodeRefused) -> list[str]:
    """Return the errors in the configuration that an error response lists, if any."""
    try:
        response = client.parse(ErrorResponse, error.body, "the node")
    except client.InvalidResponse:
        return []  # for example the response of a proxy
    return [problem.text for problem in response.problems]
