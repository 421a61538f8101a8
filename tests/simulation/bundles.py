"""Sets up a simulated cluster for `gslb apply`."""

from __future__ import annotations

from pathlib import Path

from gslb.config.files.deploy_keys import PRIVATE_FILE, PUBLIC_FILE, DeployKey
from tests.simulation.cluster import Cluster

DEPLOY_KEY = DeployKey(bytes(range(32)))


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
