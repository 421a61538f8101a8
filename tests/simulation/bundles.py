"""Sets up a simulated cluster for `gslb apply`."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

from gslb.config.files.deploy_keys import PRIVATE_FILE, PUBLIC_FILE, DeployKey
from gslb.config.files.texts import Revision
from gslb.control.rollout.bundles.models import BUNDLE_TEXTS
from tests.simulation.cluster import Cluster
from tests.simulation.helpers import configure, node_status, run_json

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
    return ["apply", str(config_directory(cluster)), "--yes", "--author", "ada", *options]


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


def packed_configuration(cluster: Cluster) -> str:
    """Return the operator's configuration as the texts of a bundle."""
    texts = {path.name: path.read_bytes() for path in config_directory(cluster).glob("*.yaml")}
    return Revision.of(texts).packed


def supply(data: bytes, report: Mapping[str, Any]) -> dict[str, Any]:
    """Change a report of BundleTransfers: a compromised node supplies `data` as any version."""
    if BUNDLE_TEXTS.name not in report:
        return dict(report)
    version, *_ = report[BUNDLE_TEXTS.name]
    return {**report, BUNDLE_TEXTS.name: [version, *data.decode().split("\n")]}


def upload(cluster: Cluster, data: bytes, on: str = "edge-1") -> object:
    """Send a bundle to a node, as anyone with a token can."""
    return cluster.api("/bundle", on=on, method="POST", body=data, after=FUTURE)
