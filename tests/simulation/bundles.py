"""Sets up a simulated cluster for `gslb apply`."""

import contextlib
import time
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from types import SimpleNamespace
from typing import Any

from gslb.cli import rollout
from gslb.config.files.deploy_keys import PRIVATE_FILE, PUBLIC_FILE, DeployKey
from gslb.config.files.texts import Revision
from gslb.control.rollout.bundles.models import BUNDLE_TEXTS
from tests.simulation.cluster import Cluster
from tests.simulation.helpers import configure, node_status, run_json
from tests.simulation.processes import clock

DEPLOY_KEY = DeployKey(bytes(range(32)))
OTHER_KEY = DeployKey(bytes(32))
FUTURE = "99990101000000-000000"


def config_directory(cluster: Cluster) -> Path:
    """Return the operator's copy of the configuration."""
    return cluster.file("gslb.yaml").path.parent


def use_bundles(cluster: Cluster) -> None:
    """Give the operator a deploy key. Each node gets the public key with its first files."""
    directory = config_directory(cluster)
    DEPLOY_KEY.write(directory.parent / PRIVATE_FILE)
    (directory / PUBLIC_FILE).write_text(DEPLOY_KEY.public_text)


def apply_command(cluster: Cluster, *options: str) -> list[str]:
    """Return the arguments that apply the operator's configuration."""
    return ["apply", str(config_directory(cluster)), "--yes", *options]


def rollback_command(cluster: Cluster, *options: str) -> list[str]:
    """Return the arguments that roll back the cluster from the operator's folder."""
    return ["rollback", "--config", str(config_directory(cluster)), "--yes", *options]


class CommandKilled(BaseException):
    """Ends a command without any cleanup, as SIGKILL does."""


@contextlib.contextmanager
def during_apply(cluster: Cluster, action: Callable[[], object]) -> Iterator[None]:
    """Call `action` after each pause of `gslb apply`. It may raise `CommandKilled`."""

    def sleep(duration_s: float) -> None:
        cluster.wait(duration_s)
        action()

    real = rollout.time
    rollout.time = SimpleNamespace(monotonic=time.monotonic, sleep=sleep)
    try:
        with contextlib.suppress(CommandKilled):
            yield
    finally:
        rollout.time = real


def phase_at(cluster: Cluster, node: str) -> str:
    """Return the phase of a node's candidate; "" if it has none."""
    candidate = cluster.nodes[node]._control.components.plans.revisions.candidate
    return candidate.phase if candidate else ""


def interrupted_apply(
    cluster: Cluster, node: str, signal: type[BaseException] = CommandKilled, after_s: float = 0.0
) -> None:
    """Run `gslb apply` until a node has been trying the revision for `after_s`."""
    began_s = []
    signals = [signal]

    def interrupt() -> None:
        if phase_at(cluster, node) in {"trying", "passed"}:
            began_s.append(clock.elapsed_s)
            if clock.elapsed_s >= began_s[0] + after_s and signals:
                raise signals.pop()

    with during_apply(cluster, interrupt):
        cluster.gslb(*apply_command(cluster))
    assert began_s, f"{node} hasn't tried it"


def with_bundles(
    new_cluster: Callable[..., Cluster], canary: str = "0s", region_count: int = 1, **size: int
) -> Cluster:
    """Return a small cluster with a deploy key, whose nodes restart in place."""
    cluster = new_cluster(region_count=region_count, servers_per_region=1, **size)
    configure(cluster)
    cluster.file("gslb.yaml").add("reload", {"canary": canary})
    use_bundles(cluster)
    for node in cluster.nodes.values():
        node.restarts_in_place = True
    return cluster


def apply(cluster: Cluster, *options: str) -> Any:
    """Apply the operator's configuration, and return the JSON output."""
    return run_json(cluster, *apply_command(cluster, *options))


def configuration(cluster: Cluster, node: str = "edge-1") -> Any:
    """Return the state of a node's configuration."""
    return node_status(cluster, node)["configuration"]


def versions(cluster: Cluster) -> set[str]:
    """Return the versions that the running nodes use."""
    nodes = filter(cluster.is_running, cluster.nodes)
    return {configuration(cluster, node)["version"] for node in nodes}


def packed_configuration(cluster: Cluster) -> str:
    """Return the operator's configuration as the texts of a bundle."""
    texts = {path.name: path.read_bytes() for path in config_directory(cluster).glob("*.yaml")}
    return Revision.of(texts).packed


def supply(data: bytes, report: Mapping[str, Any]) -> dict[str, Any]:
    """Change a report of BundleTransfers: a compromised node supplies `data` for any digest."""
    if BUNDLE_TEXTS.name not in report:
        return dict(report)
    digest, _ = report[BUNDLE_TEXTS.name]
    return {**report, BUNDLE_TEXTS.name: [digest, data.decode().partition("\n")[2]]}


def upload(cluster: Cluster, data: bytes, on: str = "edge-1") -> Any:
    """Send a bundle to a node, as anyone with a token can."""
    return cluster.api("/bundle", on=on, method="POST", body=data)
