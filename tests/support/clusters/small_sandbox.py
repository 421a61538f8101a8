"""A sandbox for tests that aren't about the size of a cluster or about timeouts: few processes, and long timeouts."""

from functools import partial
from pathlib import Path
from unittest.mock import patch

from click.testing import CliRunner, Result

from gslb.cli.main import cli
from gslb.tools.demo.cluster import Cluster
from tests.support.clusters.constants import NO_PREFIX_TABLES
from tests.support.clusters.sample_edits import without_ap_south
from tests.support.clusters.sandbox import Sandbox, local_get, until

PATIENT = {
    "store.redis.TIMEOUT_S": 10,
}


class SmallSandbox(Sandbox):
    """A Sandbox with these further changes:

    - Only eu-west and us-east, with one worker each and no autoscaling, to save processes.
    - Probes and checks time out after 5 s, and Redis after 10 s, so that a busy machine causes no failover.
    - An edge builds no tables of client subnets, which take a CPU second for each configuration.
    """

    def __init__(self, folder: Path, *, ap_south: bool = False, full_stack: bool = False) -> None:
        super().__init__(folder, full_stack=full_stack)
        if not ap_south:
            without_ap_south(self)
        self.file("gslb.yaml").update("probe", timeout="5s")
        self.file("us-east.yaml").remove("balancer/pools/web/scaling")
        for region in self.file("gslb.yaml").get("services/www.example.com/regions"):
            file = self.file(f"{region}.yaml")
            file.set("balancer/workers", 1)
            file.set("balancer/pools/web/health/timeout", "5s")
        self.constants |= PATIENT | NO_PREFIX_TABLES

    def gslb_here(self, *words: str) -> Result:
        """Runs a long command in this process, where it is more patient, and a test can pace its clients."""
        forking = partial(Cluster, launch=self._launch)
        with (
            patch("gslb.tools.drill.cluster.Cluster", forking),
            patch("gslb.admin.client.TIMEOUT_S", 30.0),
        ):
            result = CliRunner().invoke(
                cli, [*words, "--config", str(self.config)], catch_exceptions=False
            )
        self.wait_for_workers()
        return result

    def wait_ready(self, deadline_s: float = 20.0) -> None:
        """Waits until the edge sees every region up."""
        up = ["up"] * (len([*self.config.glob("*.yaml")]) - 1)
        until(
            lambda: [one["state"] for one in self.status()["regions"].values()] == up,
            deadline_s,
            "all regions",
        )
        self._wait_until_workers_serve(deadline_s)


def wait_for_nodes(count: int, *admin_urls: str) -> None:
    """Waits until each of these nodes hears so many, itself included."""
    until(
        lambda: all(
            local_get(f"{url}/v1/cluster").json()["nodes"]["reporting"] == count
            for url in admin_urls
        ),
        30,
        f"{count} nodes",
    )
