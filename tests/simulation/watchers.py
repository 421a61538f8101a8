"""Kubernetes watchers: gslb's real publisher, with claims from a test instead of an API server."""

import asyncio
import random
from collections.abc import Sequence

from gslb.control.dns.claims.models import Backend, Claim
from gslb.control.dns.claims.publisher import ClaimPublisher
from tests.simulation.clients import Resolver
from tests.simulation.cluster import Cluster
from tests.simulation.processes import Host, clock
from tests.simulation.programs import Node, Program
from tests.simulation.trace import APPS, IN_BOTH, IN_VIRGINIA

POLL_S = 0.25
CHANGE_S = 8.0
READY = Backend(2, 2)
UNREADY = Backend(0, 2)


def claim(host: str, *backends: Backend, namespace: str = "shop") -> Claim:
    return Claim(host, namespace, backends or (READY,))


class Watcher(Program):
    """Publishes `claims`, or `error` if that is set, with the configuration and keys of a node."""

    def __init__(self, host: Host, region: str, keys_of: Node) -> None:
        super().__init__(host)
        self.claims: Sequence[Claim] = ()
        self.error = ""
        self.authority = "the CA of the cluster"
        self._region = region
        self._keys_of = keys_of

    async def main(self) -> None:
        while self._keys_of._context is None:
            await asyncio.sleep(POLL_S)
        publisher = ClaimPublisher(self._keys_of._context.config, self._region, self.host.name)
        publisher.identify(self.authority)
        running = asyncio.create_task(publisher.run())
        published = None
        while not running.done():
            if self.error:
                publisher.report_error(self.error)
                published = None
            elif self.claims is not published:
                published = self.claims
                publisher.publish(published)
            await asyncio.sleep(POLL_S)
        running.result()


def add_watcher(cluster: Cluster, region: str, *claims: Claim, keys_of: str = "") -> Watcher:
    """Add a replica on a host of its own. It doesn't start yet."""
    number = sum(isinstance(program, Watcher) for program in cluster.programs.values()) + 1
    node = cluster.nodes.get(f"{keys_of or region}-a") or cluster.nodes["edge-1"]
    watcher = cluster.add(f"watcher-{number}", lambda host: Watcher(host, region, node))
    watcher.claims = claims
    return watcher


class ChangingClaims:
    """The part of a scenario with Feature.CLAIMS. Create it before the cluster starts."""

    def __init__(self, cluster: Cluster, seed: int) -> None:
        self._cluster = cluster
        self._chance = random.Random(seed)
        service = {"regions": ["dublin", "virginia"], "from": "kubernetes", "namespaces": ["*"]}
        cluster.file("gslb.yaml").update("services", **{APPS: service})
        self._replicas = [add_watcher(cluster, "dublin") for _ in range(2)]
        add_watcher(cluster, "virginia", claim(IN_BOTH), claim(IN_VIRGINIA))

    async def run(self) -> None:
        questions = [(IN_BOTH, "berlin"), (IN_VIRGINIA, "berlin")]
        resolver = Resolver(self._cluster, questions, self._cluster.trace.claimed_answers)
        await asyncio.gather(resolver.run(), self._change())

    async def _change(self) -> None:
        """Change the readiness in Dublin again and again, while one replica may miss that."""
        is_ready = False
        while True:
            is_ready = not is_ready
            claims = [claim(IN_BOTH, READY if is_ready else UNREADY)]
            self._cluster.trace.readiness.append((clock.elapsed_s, is_ready))
            working, faulty = self._chance.sample(self._replicas, 2)
            working.claims = claims
            match self._chance.choice(("none", "hangs", "error", "killed")):
                case "none":
                    faulty.claims = claims
                case "error":
                    faulty.error = "no connection"
                case "killed":
                    faulty.kill()
            await asyncio.sleep(CHANGE_S / 2)

            faulty.claims = claims
            faulty.error = ""
            if not faulty.is_started:
                faulty.start()
            await asyncio.sleep(CHANGE_S / 2)
