"""Runs a drill on a local cluster: pre-checks, clients, fault, recovery, report."""

import contextlib
import time
from collections.abc import Callable
from dataclasses import replace

from gslb.admin import client
from gslb.errors import GslbError
from gslb.tools.demo.clients import NoAnswer
from gslb.tools.demo.server_faults import SERVER_FAULTS
from gslb.tools.demo.store import is_store_installed
from gslb.tools.drill.clients import ClientSimulator
from gslb.tools.drill.cluster import LocalTarget, running
from gslb.tools.drill.preflight_checks import state_findings
from gslb.tools.drill.report import (
    ROUND_S,
    SERVER_FAULT_MIN_S,
    Drill,
    DrillReport,
    DrillSpec,
    evaluate,
    return_time_s,
    sources_returning,
)
from gslb.tools.drill.stand_in import StandIn

# A local cluster must be ready within this time.
READY_S = 30.0

# Clients run for at least BEFORE_S before the fault, and for up to BEFORE_MAX_S more if most of
# their requests don't succeed yet.
BEFORE_S = 2.0
BEFORE_MAX_S = 5.0

# The region must recover within this time after the fault.
RECOVER_MAX_S = 45.0
# Clients that it has forwarded return gradually, which takes longer if DNS has moved them, too.
RETURN_MAX_S = 300.0

# The region has recovered when it is in all of the latest answers. Up to the maximum are examined,
# and the minimum keeps a few lucky answers from ending the drill.
RECOVERY_ANSWERS_MIN = 6
RECOVERY_ANSWERS_MAX = 10

# Below this success rate, no drill starts.
SUCCESS_BEFORE_MIN = 0.9

POLL_INTERVAL_S = 0.1

Progress = Callable[[str], None]


class PreCheckFailed(GslbError):
    """The cluster is not ready for a drill."""


# Pre-checks


def _wait_until_ready(target: LocalTarget, spec: DrillSpec) -> None:
    """Wait until nothing prevents the drill, and then choose the locations of the clients.

    Raises:
        PreCheckFailed: If the cluster isn't ready in time.
        NodeError: If a process of a local cluster has exited.
    """
    deadline = time.monotonic() + READY_S
    while True:
        target.cluster.check_running()
        try:
            findings = state_findings(target.edge.status())
            reasons = [finding.text for finding in findings]
        except (client.NodeUnreachable, client.NodeRefused) as error:
            reasons = [str(error)]

        if not reasons:
            try:
                target.environment.locate(spec.region, target.edge)
                if spec.kind in SERVER_FAULTS:
                    target.environment.locate_networks(spec.region)
            except (NoAnswer, client.NodeUnreachable, client.NodeRefused) as error:
                # The first answers of a cluster that has just started may lack the region.
                reasons = [str(error)]
            else:
                return

        if time.monotonic() >= deadline:
            raise PreCheckFailed("; ".join(reasons))
        time.sleep(0.2)


# One drill


def run_drill(target: LocalTarget, spec: DrillSpec, progress: Progress) -> DrillReport:
    """Run one drill on a running cluster. The fault is always ended, even after an error.

    Args:
        target: The cluster.
        spec: The drill to run.
        progress: Receives progress messages.

    Raises:
        PreCheckFailed: If the cluster isn't ready for a drill.
    """
    progress("checking that the cluster is ready")
    _wait_until_ready(target, spec)
    clients = ClientSimulator(target.environment, spec.kind in SERVER_FAULTS)

    def state() -> str:
        try:
            regions = target.edge.status().regions
        except client.NodeUnreachable, client.NodeRefused:
            return ""
        return regions[spec.region].state if spec.region in regions else ""

    with contextlib.ExitStack() as stack:
        # Stop the clients even if the fault is refused.
        stack.callback(clients.stop)
        clients.start(state)
        _wait_until_served(clients)

        wait_s = target.environment.wait_s
        started = time.monotonic()
        try:
            description = target.inject()
            progress(f"{spec.region}: {description}")
            while (since_s := time.monotonic() - started) < spec.duration_s + wait_s:
                target.keep_injecting(since_s)
                time.sleep(POLL_INTERVAL_S)
        finally:
            ended = time.monotonic()
            target.heal()

        if clients.is_server_fault:
            progress("the fault has ended; waiting until the clients return, which takes minutes")
            _wait_for_return(clients, spec.region, ended)
        else:
            progress("the fault has ended; waiting until answers include the region again")
            _wait_for_recovery(clients, spec.region, started, ended)
        clients.stop()

    return evaluate(_collect_records(clients, spec, started, ended, description))


def _wait_until_served(clients: ClientSimulator) -> None:
    """Let the clients run before the fault. Raise PreCheckFailed if some are not served."""
    time.sleep(BEFORE_S)
    deadline = time.monotonic() + BEFORE_MAX_S
    while problem := clients.unserved(SUCCESS_BEFORE_MIN):
        if time.monotonic() >= deadline:
            raise PreCheckFailed(f"clients are not served: {problem}")
        time.sleep(POLL_INTERVAL_S)


def _wait_for_recovery(clients: ClientSimulator, region: str, started: float, ended: float) -> None:
    """Wait until the answers include the region again, for at most RECOVER_MAX_S."""
    deadline = time.monotonic() + RECOVER_MAX_S
    sources = sources_returning(
        region, (answer for answer in clients.answers if answer.at < started)
    )

    while time.monotonic() < deadline:
        # Take more answers than needed, because those of other sources are skipped.
        candidates = clients.answers[-2 * RECOVERY_ANSWERS_MAX :]
        regions = [
            answer.region for answer in candidates if answer.at > ended and answer.source in sources
        ]
        latest = regions[-RECOVERY_ANSWERS_MAX:]
        if len(latest) >= RECOVERY_ANSWERS_MIN and all(name == region for name in latest):
            return
        time.sleep(POLL_INTERVAL_S)


def _wait_for_return(clients: ClientSimulator, region: str, ended: float) -> None:
    """Wait until the region serves most of its clients again, for at most RETURN_MAX_S."""
    deadline = ended + RETURN_MAX_S
    while time.monotonic() < deadline and return_time_s(region, clients.requests, ended) is None:
        time.sleep(ROUND_S)


def _collect_records(
    clients: ClientSimulator,
    spec: DrillSpec,
    started: float,
    ended: float,
    description: str,
) -> Drill:
    """Collect the clients' records, with times relative to the injection of the fault."""
    answers = (replace(answer, at=answer.at - started) for answer in clients.answers)
    requests = (replace(request, at=request.at - started) for request in clients.requests)
    return Drill(
        region=spec.region,
        kind=spec.kind,
        duration_s=ended - started,
        answers=sorted(answers, key=lambda answer: answer.at),
        requests=sorted(requests, key=lambda request: request.at),
        states=[(at - started, state) for at, state in clients.states],
        description=description,
        notes=clients.environment.notes,
        is_host_fenced_in=clients.environment.is_host_fenced_in,
        stays_because=clients.environment.stays_because,
        wait_s=clients.environment.wait_s,
    )


def local_drill(stand_in: StandIn, spec: DrillSpec, progress: Progress) -> DrillReport:
    """Start a cluster on this host, and run a drill on it.

    Raises:
        NodeError: If the cluster can't be started.
        PreCheckFailed: If the cluster doesn't become ready.
    """
    needs_store = spec.kind in {"redis-loss", "partition"}
    with_store = needs_store or (stand_in.has_store and is_store_installed())

    if spec.kind in SERVER_FAULTS:
        spec = replace(spec, duration_s=max(spec.duration_s, SERVER_FAULT_MIN_S))

    progress("starting a stand-in cluster on this host")
    with running(stand_in, spec, with_store=with_store) as target:
        if stand_in.has_store and not with_store:
            progress("redis-server is not installed, so its nodes share no state")
        return run_drill(target, spec, progress)
