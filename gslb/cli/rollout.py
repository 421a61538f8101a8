"""Talks to the edges for ``gslb apply`` and ``gslb rollback``, and drives a confirmed commit."""

import contextlib
import math
import sys
import time
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from http import HTTPStatus
from typing import Any

from gslb.admin import client
from gslb.admin.access_file import AccessUrl, AdminUrl
from gslb.cli.answers import EXIT_ERROR, EXIT_FAILURE, EXIT_OK, Ended, problems_of
from gslb.cli.layout import echo, verbatim
from gslb.cli.older_nodes import ListedNode, NodeList, older_versions, upgrade_advice
from gslb.cli.options import exit_on_signals
from gslb.cli.preview import Preview
from gslb.common import json_documents
from gslb.config.files.bundle import Manifest, serialized, sign
from gslb.config.files.deploy_keys import DeployKey
from gslb.config.files.differences import SettingChange
from gslb.config.requests.changes import RequestChange
from gslb.control.rollout.bundles.models import BundlePreview
from gslb.control.rollout.commit import (
    SILENT_S,
    Commit,
    HeardState,
    NodeProgress,
    Urgency,
    aborted,
    advanced,
    needs_probes,
    probed,
    ttl_wait_s,
    wave_sites,
)
from gslb.control.rollout.models import ProbeRound, RolloutOverview, TargetResult
from gslb.control.rollout.readiness import ROUND_MAX_S, WaveReadiness
from gslb.errors import GslbError
from gslb.health.passive.client_errors import SeenTraffic
from gslb.model.findings import ConfigFinding
from gslb.model.identifiers import region_of_node

POLL_S = 0.5
RESEND_S = 3.0  # a tenth of TRIAL_DEADLINE_S
UPLOAD_MAX_S = 180.0  # a node compiles a large zone for the plan
START_MAX_S = 10.0  # for a node that has just started to hear from the others


@dataclass(slots=True)
class ApplyResult:
    """What a command has done. With ``--json``, these fields are its output.

    Attributes:
        ok: Whether all reachable nodes use the configuration, or a dry run has found no error.
        summary: The outcome in a sentence.
        version: That of the attempt.
        replaces: The confirmed version before it; "" for the nodes' files.
        settings: The keys whose values change.
        values: The settings that differ, with their old and new values.
        uncompared: Why the files weren't compared; "" if they were.
        changes: What changes for clients.
        requests: What changes for the requests of each host and path.
        notes: The notes of `gslb check` that are new.
        findings: What the plan needs a confirmation for.
        nodes: The last state of each node.
        seen: By node, the traffic with which it has passed its trial.
    """

    ok: bool = False
    summary: str = ""
    version: str = ""
    replaces: str = ""
    settings: Sequence[str] = ()
    values: Sequence[SettingChange] = ()
    uncompared: str = ""
    changes: Sequence[str] = ()
    requests: Sequence[RequestChange] = ()
    notes: Sequence[str] = ()
    findings: Sequence[ConfigFinding] = ()
    nodes: Mapping[str, NodeProgress] = field(default_factory=dict)
    seen: dict[str, SeenTraffic] = field(default_factory=dict)


class RolloutSession:
    """One run of a command: its edges, its output and its result.

    Args:
        as_json: Whether the output is the result as JSON.
        other_tokens: Tried if a node refuses that of the access file, while it is being replaced.

    Attributes:
        overviews: By URL, of the edges that have responded to the last request.
    """

    def __init__(self, *, as_json: bool, other_tokens: Sequence[str] = ()) -> None:
        self._as_json = as_json
        self._other_tokens = other_tokens
        self._urls: dict[str, AdminUrl] = {}
        self._probed_at: dict[str, float] = {}  # for the edges that can probe
        self._shown: dict[str | None, str] = {}  # the last line, by node
        self._counter = 0
        self._errors: dict[str, GslbError] = {}  # of the last request, by URL
        self._responded_at: dict[str, float] = {}  # by URL
        self.heard: dict[str, HeardState] = {}  # by node
        self.overviews: dict[str, RolloutOverview] = {}
        self.result = ApplyResult()

    def say(self, text: str) -> None:
        echo(text, err=self._as_json)

    def show(self, title: str, preview: Preview, remarks: Iterable[str] = ()) -> None:
        """Print a preview, and add it to the result. A host has one for each of its nodes."""
        self.say("\n  ".join([title, *preview.lines(remarks)]))
        result = self.result
        result.values = list(dict.fromkeys([*result.values, *preview.values]))
        result.uncompared = result.uncompared or preview.uncompared
        result.changes = list(dict.fromkeys([*result.changes, *map(str, preview.effects)]))
        result.requests = list(dict.fromkeys([*result.requests, *preview.requests]))
        result.notes = list(map(str, preview.notes))

    def finish(self, code: int, summary: str) -> int:
        """Print the outcome, and return the exit code."""
        self.result.ok = code == EXIT_OK
        self.result.summary = summary
        if self._as_json:
            verbatim(json_documents.dumps(self.result, indent=2))
        else:
            echo(summary, err=code != EXIT_OK)
        return code

    def confirm(self, question: str, *, yes: bool) -> None:
        """End the command unless the operator agrees."""
        if yes:
            return
        echo(f"{question} [y/N] ", nl=False, err=True)
        answer = sys.stdin.readline()
        if not answer:
            raise Ended(EXIT_ERROR, "\nNothing was changed: without a terminal, add --yes.")
        if answer.strip().lower() not in {"y", "yes"}:
            raise Ended(EXIT_FAILURE, "Nothing was changed.")

    # Requests

    def _request[T](self, url: str, path: str, response_type: type[T], **options: Any) -> T:
        node = self._urls[url]
        if isinstance(node, AccessUrl):
            # The first token is also tried last, because the node may have switched meanwhile.
            for token in (node.token, *self._other_tokens) if self._other_tokens else ():
                try:
                    return client.request(
                        replace(node, token=token), path, response_type, **options
                    )
                except client.NodeRefused as error:
                    if error.status != HTTPStatus.UNAUTHORIZED:
                        raise
        return client.request(node, path, response_type, **options)

    def _ask(self, url: str, path: str = "/rollout", **options: Any) -> None:
        """Send a request whose response is an overview, and record that or the error."""
        asked_at = time.monotonic()
        try:
            view = self._request(url, path, RolloutOverview, **options)
        except client.RequestFailed as error:
            is_refusal = isinstance(error, client.NodeRefused)
            self._errors[url] = GslbError(f"{url}: {error}") if is_refusal else error
            self.overviews.pop(url, None)
            return
        self._errors.pop(url, None)
        self._responded_at[url] = asked_at
        self.overviews[url] = view
        reports = {
            node: HeardState(state, asked_at - view.report_age_s.get(node, 0.0))
            for node, state in view.others.items()
        }
        for node, report in (reports | {view.node: HeardState(view.own, asked_at)}).items():
            if report.heard_at >= self.heard.get(node, report).heard_at:
                self.heard[node] = report
        # An edge without Redis may not know that a node has started again.
        running = {node for each in self.views for node in (each.node, *each.others)}
        for node in self.heard.keys() & {*view.stopped} - running:
            self.heard[node] = self.heard[node]._replace(has_stopped=True)

    def connect(self, urls: Sequence[AdminUrl], without: Sequence[str] = ()) -> None:
        """Find the edges that respond, except those named. Raises `GslbError` if there is none."""
        self._urls = {str(url): url for url in urls}
        deadline = time.monotonic() + START_MAX_S
        for url in self._urls:
            self._ask(url)
        while any(view.is_starting for view in self.views) and time.monotonic() < deadline:
            time.sleep(POLL_S)
            self._poll()
        self.leave_out(without)
        for error in self._errors.values():
            if not (isinstance(error, client.NodeUnreachable) and error.is_refused):
                self.say(f"warning: {error}")

    def leave_out(self, names: Collection[str]) -> None:
        """Stop talking to these edges. Raises `GslbError` if none that responds is left."""
        for url, view in list(self.overviews.items()):
            if view.node in names:
                del self._urls[url], self.overviews[url]
        if not self.overviews:
            raise GslbError("\n".join(self.last_errors) or "no edge is left")

    def refresh(self) -> None:
        """Ask the edges again, and forget what they said before. Raises `GslbError`."""
        self.heard = {}
        self._poll()
        self.leave_out(())

    def _poll(self) -> None:
        for url in list(self.overviews):
            self._ask(url)

    def url(self, text: str) -> AdminUrl:
        return self._urls[text]

    @property
    def views(self) -> list[RolloutOverview]:
        return list(self.overviews.values())

    def older_nodes(self) -> dict[str, str]:
        """Return the versions of the nodes that are older than this command, as far as known."""
        listed: list[ListedNode] = []
        for url in self.overviews:
            with contextlib.suppress(client.RequestFailed):
                listed += self._request(url, "/nodes", NodeList).nodes
        return older_versions(listed)

    def preview(self, url: str, bundle: bytes) -> BundlePreview:
        """Let an edge check a bundle. A failure ends the command, and says how to get past the edge."""
        name = self.overviews[url].node
        options = {"method": "POST", "timeout_s": UPLOAD_MAX_S, "dry_run": "yes", "body": bundle}
        try:
            return self._request(url, "/bundle", BundlePreview, **options)
        except client.RequestFailed as error:
            lines = ["\n  ".join([f"{name}: {error}", *problems_of(error)]), "Nothing was changed."]
            if problems_of(error) and (advice := upgrade_advice([name], self.older_nodes())):
                lines.append(advice)
            elif len(self.overviews) > 1:
                lines.append(f"If {name} itself is broken, add `--without {name}`.")
            raise GslbError("\n".join(lines)) from None

    # Readiness probes

    def _probe(
        self, url: str, regions: Iterable[str | None], candidate: str = ""
    ) -> Sequence[TargetResult]:
        query = {"regions": ",".join(sorted(filter(None, regions))), "candidate": candidate}
        timeout_s = ROUND_MAX_S + client.TIMEOUT_S
        return self._request(
            url, "/rollout/probes", ProbeRound, method="POST", timeout_s=timeout_s, **query
        ).results

    def probe_before(self) -> WaveReadiness:
        """Ask each edge what it reaches now. Raises `GslbError`."""
        regions = set(map(region_of_node, self.heard))
        results: list[TargetResult] = []
        for url, view in self.overviews.items():
            try:
                results += self._probe(url, regions)
                self._probed_at[view.node] = time.monotonic()
            except client.RequestFailed as error:
                self.say(f"warning: {view.node} sends no readiness probes: {error}")
        if not self._probed_at:
            raise GslbError("nothing was changed, because no edge can send readiness probes")
        return WaveReadiness(before=results)

    def _probe_wave(self, commit: Commit) -> Commit:
        """Let the next edge probe. Asking all at a time could outlast the trial deadline."""
        began_at = time.monotonic()
        if commit.readiness is None or not needs_probes(commit, began_at):
            return commit

        urls = {view.node: url for url, view in self.overviews.items()}
        edges = sorted(urls.keys() & self._probed_at.keys() & commit.deciding)
        readiness = replace(commit.readiness, edges=edges)
        if edge := min(edges, key=self._probed_at.__getitem__, default=None):
            self._probed_at[edge] = began_at
            with contextlib.suppress(client.RequestFailed):
                results = self._probe(urls[edge], wave_sites(commit).begun, commit.step.version)
                readiness = readiness.with_round(edge, results, began_at)
        return probed(commit, readiness, time.monotonic())

    # The commit

    def drive(self, commit: Commit, key: DeployKey, packed: str) -> Commit:
        """Send the steps of a commit and print the progress of the nodes, until it is over."""
        is_resumed = commit.step.action != "stage"  # after a first interruption
        sent = None
        sent_at = -math.inf
        try:
            with exit_on_signals():
                while not commit.is_over:
                    if commit.step != sent or time.monotonic() >= sent_at + RESEND_S:
                        sent = commit.step
                        sent_at = time.monotonic()
                        self._send(sent, key, packed)
                    else:
                        time.sleep(POLL_S)
                        self._poll()
                    commit = advanced(commit, self.heard, time.monotonic())
                    self._show(commit)
                    commit = self._probe_wave(commit)
        except KeyboardInterrupt, SystemExit:
            if commit.step.action == "confirm" and not is_resumed:
                self.say("It is too late to stop the change. `gslb rollback` undoes an apply.")
                commit = self.drive(commit, key, packed)
                if commit.urgency is not Urgency.RECOVERY:  # whose further steps must not run
                    return commit
            if commit.step.action in {"stage", "try"}:
                self.say("Interrupted. The nodes return to their confirmed configuration.")
                self.drive(aborted(commit, time.monotonic()), key, "")
            raise
        return commit

    def _send(self, step: Manifest, key: DeployKey, packed: str) -> None:
        """Send a step to all edges, so that they get it even without Redis.

        A dead edge takes seconds to time out, and the trial deadline could pass meanwhile. So one
        that has long been silent is tried only if it fails fast, or if none is left, as after a
        change of addresses.
        """
        self._counter += 1
        step = replace(step, counter=self._counter)
        is_alone = not self.overviews
        for url in self._urls:
            view = self.overviews.get(url)
            error = self._errors.get(url)
            times_out = isinstance(error, client.NodeUnreachable) and not error.is_refused
            silent_s = time.monotonic() - self._responded_at.get(url, -math.inf)
            if times_out and silent_s > SILENT_S and not is_alone:
                continue
            lacks_texts = view is not None and step.digest not in view.digests
            texts = packed if lacks_texts and step.action in {"stage", "confirm"} else ""
            timeout_s = UPLOAD_MAX_S if texts else client.TIMEOUT_S
            body = serialized(sign(step, key, texts))
            self._ask(url, "/bundle", method="POST", body=body, timeout_s=timeout_s)

    @property
    def last_errors(self) -> list[str]:
        """Why no edge has responded to the last request; nothing if one has."""
        return [] if self.overviews else list(map(str, self._errors.values()))

    def _show(self, commit: Commit) -> None:
        """Print each new state of a node, unless it only passes through it."""
        for node, progress in commit.nodes.items():
            is_passing = progress.state in {"waiting", "checking", "staged"}
            is_passing |= progress.state == "returned" and node not in commit.step.nodes
            if not is_passing:
                self._say_once(
                    ": ".join(filter(None, [node, progress.state, progress.detail])), node
                )
            if (candidate := commit.candidate_at(node)) and candidate.seen:
                self.result.seen[node] = candidate.seen
        if commit.passed_at is not None and (wait_s := ttl_wait_s(commit)):
            self._say_once(f"Waiting {wait_s:g} s for resolvers to forget the regions that leave.")
        self.result.nodes = commit.nodes

    def _say_once(self, line: str, node: str | None = None) -> None:
        if line != self._shown.get(node):
            self._shown[node] = line
            self.say(line)
