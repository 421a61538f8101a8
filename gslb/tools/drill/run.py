"""Runs a drill on the demo cluster or a real one: pre-checks, clients, fault, recovery, report."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import replace
from http import HTTPStatus
from pathlib import Path
from typing import Any

from gslb.admin import client
from gslb.common import linux
from gslb.config.compile.plan import compile_plan
from gslb.config.schema.config import Config
from gslb.control.alerts.models import AlertsResponse, AlertsStatus
from gslb.control.status.cluster_responses import ClusterResponse
from gslb.errors import GslbError, NodeError
from gslb.tools.demo.clients import NoAnswer
from gslb.tools.drill.clients import ClientSimulator
from gslb.tools.drill.cluster import DemoTarget, running
from gslb.tools.drill.environment import make_environment
from gslb.tools.drill.report import (
    DEMO_KINDS,
    LIVE_KINDS,
    Drill,
    DrillReport,
    DrillSpec,
    dashboard_url,
    failures,
    judge,
    leading_to,
)

READY_S = 30.0
BEFORE_S = 2.0  # how long clients run before the fault
BEFORE_MAX_S = 5.0  # how much longer they may need until most requests succeed
RECOVER_MAX_S = 45.0  # how long to wait for the region after the fault
STEP_S = 0.1
SUCCESS_OVER_S = 3.0
EVENTS_MAX = 300

Say = Callable[[str], None]


class PreCheckFailed(GslbError):
    """The cluster is not ready for a drill."""


class LiveTarget:
    """A real cluster. The fault is an override, which expires if the drill is killed."""

    live = True

    def __init__(self, config: Config, node: str, spec: DrillSpec) -> None:
        if spec.kind not in LIVE_KINDS:
            raise NodeError(
                f"with --node no real fault is injected: --kind is {' or '.join(LIVE_KINDS)}"
            )
        self.plan = compile_plan(config, generation=1, region=None, geo=None)
        doors = {name: region.url for name, region in self.plan.regions.items()}
        self._spec = spec
        self.admin = node
        self.environment = make_environment(config, self.plan, spec, doors, node)
        if any(region.names for region in self.plan.regions.values()):
            targets = client.request_json(node, "/status")["targets"]
            self.environment.addresses |= {
                address: region.name
                for region in self.plan.regions.values()
                for name in region.names
                for address in targets.get(name, {}).get("addresses", ())
            }

    def _override(self, action: str, **fields: Any) -> None:
        override = {
            "target": self._spec.region,
            "action": action,
            "author": client.operator(),
            "reason": "a drill",
        }
        client.request_json(self.admin, "/overrides", method="POST", body=override | fields)

    def inject(self) -> str:
        """Set the override, and return its description.

        Raises:
            PreCheckFailed: If the override violates a safety rule.
        """
        action = "drain" if self._spec.kind == "drain" else "down"
        try:
            self._override(action, **{"for": f"{int(self._spec.lasts_s) + 60}s"})
        except client.NodeRefused as error:
            if error.status != HTTPStatus.CONFLICT:
                raise
            rule = str(error).partition("; --break-glass")[0]  # a drill has no such option
            raise PreCheckFailed(f"the edge refuses the override: {rule}") from error
        state = "draining" if self._spec.kind == "drain" else "down"
        return f"an override: {self._spec.region} is {state}"

    def keep_injecting(self, since_s: float) -> None:
        """Do nothing: an override stays active by itself."""

    def heal(self) -> None:
        """Remove the override."""
        self._override("auto")


DrillTarget = DemoTarget | LiveTarget


# ---------------------------------------------------------------- pre-checks
def _reasons_against(status: Mapping[str, Any], target: DrillTarget, spec: DrillSpec) -> list[str]:
    """List what in a node's status prevents a drill.

    Alerts and the remaining capacity count only on a real cluster.
    """
    reasons = [
        f"region {name} is {region['state']}: {region['reason']}"
        for name, region in status.get("regions", {}).items()
        if region["state"] != "up"
    ]
    reasons += [f"the node is {name}" for name in ("stale", "isolated") if status.get(name)]
    reasons += [
        f"an override is in force: {override['action']} {override['target']} by "
        f"{override['author']}"
        for override in status.get("overrides", ())
    ]
    if not target.live:
        return reasons
    reasons += [
        f"an alert is active: {alert.rule} {alert.subject}"
        for alert in client.parse(AlertsStatus, dict(status), target.admin).alerts
    ]
    regions = target.plan.regions
    lacks_capacity = any(not region.capacity for region in regions.values())
    weights = {name: 1.0 if lacks_capacity else region.capacity for name, region in regions.items()}
    remaining = 1 - weights.get(spec.region, 0.0) / (sum(weights.values()) or 1.0)
    if remaining < spec.min_capacity:
        reasons.append(
            f"{remaining:.0%} of the capacity would be left, "
            f"at least {spec.min_capacity:.0%} is required"
        )
    return reasons


def _wait_until_ready(target: DrillTarget, spec: DrillSpec) -> None:
    """Wait until nothing prevents the drill, and then choose the locations of the clients.

    A real cluster is checked only once, without waiting.

    Raises:
        PreCheckFailed: If the cluster isn't ready in time.
    """
    deadline = time.monotonic() + (0.0 if target.live else READY_S)
    while True:
        try:
            reasons = _reasons_against(client.request_json(target.admin, "/status"), target, spec)
        except (client.NodeUnreachable, client.NodeRefused) as error:
            reasons = [str(error)]
        if not reasons:
            try:
                target.environment.locate(spec.region, target.admin)
            except (NoAnswer, client.NodeUnreachable, client.NodeRefused) as error:
                # The first answers of a cluster that has just started may lack the region.
                reasons = [str(error)]
            else:
                return
        if time.monotonic() >= deadline:
            raise PreCheckFailed("; ".join(reasons))
        time.sleep(0.2)


@contextlib.contextmanager
def _silenced(target: DrillTarget, spec: DrillSpec) -> Iterator[None]:
    """Silence all alerts during a drill. An existing silence for all alerts is left unchanged."""

    def silence(for_s: float) -> None:
        body = {
            "rule": "*",
            "for_s": for_s,
            "reason": f"a drill of {spec.region}",
            "author": "gslb drill",
        }
        with contextlib.suppress(client.NodeUnreachable, client.NodeRefused):
            client.request_json(target.admin, "/silence", method="POST", body=body)

    was_silenced = False
    with contextlib.suppress(client.NodeUnreachable, client.NodeRefused):
        silences = client.request(target.admin, "/alerts", AlertsResponse).silences
        was_silenced = any(entry.rule == "*" for entry in silences)
    if not was_silenced:
        silence(spec.lasts_s + RECOVER_MAX_S + 60)
    try:
        yield
    finally:
        if not was_silenced:
            silence(0.0)


# ---------------------------------------------------------------- one drill
def run_drill(target: DrillTarget, spec: DrillSpec, say: Say) -> tuple[DrillReport, Drill]:
    """Run one drill on a running cluster. The fault is always ended, even after an error.

    Args:
        target: The cluster.
        spec: The drill to run.
        say: Receives progress messages.

    Returns:
        The report, and the records on which it is based.

    Raises:
        PreCheckFailed: If the cluster isn't ready for a drill.
    """
    say("checking that the cluster is ready")
    _wait_until_ready(target, spec)
    clients = ClientSimulator(target.environment)

    def state() -> str:
        try:
            regions = client.request_json(target.admin, "/status")["regions"]
        except (client.NodeUnreachable, client.NodeRefused):
            return ""
        return str(regions.get(spec.region, {}).get("state", ""))

    aborted = ""
    description = ""
    with _silenced(target, spec), contextlib.ExitStack() as stack:
        stack.callback(clients.stop)  # also if the fault is refused
        clients.start(state)
        _wait_until_served(clients, spec)
        began = time.monotonic()
        try:
            description = target.inject()
            say(f"{spec.region}: {description}")
            while (since_s := time.monotonic() - began) < spec.lasts_s:
                target.keep_injecting(since_s)
                success = 1.0
                if target.live and since_s > SUCCESS_OVER_S:
                    success = clients.success(SUCCESS_OVER_S)
                if success < spec.abort_below:
                    reasons = "; ".join(failures(clients.requests[-1000:]))
                    aborted = (
                        f"aborted after {since_s:.1f} s: "
                        f"{success:.0%} of the requests were served: {reasons}"
                    )
                    say(aborted)
                    break
                time.sleep(STEP_S)
        finally:
            ended = time.monotonic()
            target.heal()
        say("the fault has ended; waiting until answers have the region again")
        _wait_for_recovery(clients, spec.region, began, ended)
        clients.stop()
        now_s = _node_time(target)
        began_s = now_s - (time.monotonic() - began)
        events = _events(target, began_s - BEFORE_S)
    drill = replace(
        _collect_records(clients, spec, began, ended, description, aborted),
        began_s=began_s,
        events=events,
    )
    report = judge(drill)
    if target.live:
        report.page = dashboard_url(target.admin, began_s, now_s)
    return report, drill


def _node_time(target: DrillTarget) -> float:
    """Return the Unix time by the node's clock, which also timestamps its events."""
    try:
        return client.request(target.admin, "/cluster", ClusterResponse).at
    except (client.NodeUnreachable, client.NodeRefused):
        return time.time()


def _events(target: DrillTarget, from_s: float) -> Sequence[Mapping[str, Any]]:
    """Fetch the node's events since `from_s`. There are none if the node doesn't answer."""
    begin: Any = {"from": f"{from_s:.3f}"}  # `from` is a Python keyword
    try:
        response = client.request_json(
            target.admin, "/events", grouped="yes", most=str(EVENTS_MAX), **begin
        )
    except (client.NodeUnreachable, client.NodeRefused):
        return ()
    return list(response["events"])


def _wait_until_served(clients: ClientSimulator, spec: DrillSpec) -> None:
    """Let the clients run before the fault. Raise PreCheckFailed if some are not served."""
    time.sleep(BEFORE_S)
    deadline = time.monotonic() + BEFORE_MAX_S
    while problem := clients.unserved(spec.abort_below):
        if time.monotonic() >= deadline:
            raise PreCheckFailed(f"clients are not served: {problem}")
        time.sleep(STEP_S)


def _wait_for_recovery(clients: ClientSimulator, region: str, began: float, ended: float) -> None:
    """Wait until the answers have the region again, for at most RECOVER_MAX_S."""
    deadline = time.monotonic() + RECOVER_MAX_S
    sources = leading_to(region, (answer for answer in clients.answers if answer.at < began))
    while time.monotonic() < deadline:
        recent = [
            answer.region
            for answer in clients.answers[-20:]
            if answer.at > ended and answer.source in sources
        ][-10:]
        if len(recent) >= 6 and all(name == region for name in recent):
            return
        time.sleep(STEP_S)


def _collect_records(
    clients: ClientSimulator,
    spec: DrillSpec,
    began: float,
    ended: float,
    description: str,
    aborted: str,
) -> Drill:
    """Collect the clients' records, with times relative to the injection of the fault."""
    answers = (replace(answer, at=answer.at - began) for answer in clients.answers)
    requests = (replace(request, at=request.at - began) for request in clients.requests)
    return Drill(
        region=spec.region,
        kind=spec.kind,
        lasted_s=ended - began,
        answers=sorted(answers, key=lambda answer: answer.at),
        requests=sorted(requests, key=lambda request: request.at),
        states=[(at - began, state) for at, state in clients.states],
        how=description,
        aborted=aborted,
        notes=clients.environment.notes,
        is_host_fenced_in=clients.environment.is_host_fenced_in,
    )


def demo_drills(
    directory: Path, spec: DrillSpec, say: Say, runs: int = 1
) -> Iterator[tuple[DrillReport, Drill]]:
    """Run a drill `runs` times on the demo cluster.

    The runs share one cluster, unless the drill kills Redis.

    Raises:
        NodeError: If the kind of drill is unknown, or the cluster can't be started.
        PreCheckFailed: If the cluster doesn't become ready.
    """
    if spec.kind not in DEMO_KINDS:
        raise NodeError(
            f"{spec.kind!r} is not a kind of drill here; known: {', '.join(DEMO_KINDS)}"
        )
    linux.require_linux()
    remaining = runs
    while remaining:
        runs_per_cluster = 1 if spec.kind == "redis-loss" else remaining
        say("starting the cluster")
        with running(directory, spec) as target:
            for _ in range(runs_per_cluster):
                yield run_drill(target, spec, say)
        remaining -= runs_per_cluster
