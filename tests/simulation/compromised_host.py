"""An attacker on the host of a region's node, who invents further nodes of that region."""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import random
import time
from collections.abc import Callable, Sequence
from typing import Any

from gslb.cli.keys import generate_key_pair
from gslb.common.json_documents import json_fields
from gslb.config.schema.alerts import RulesSection
from gslb.control.alerts.rules import Alerts
from gslb.control.sync.store_sync import REPORT_TTL_S
from gslb.errors import StateError
from gslb.store.redis import RedisStore
from gslb.store.replay import FRESHNESS, ReplayGuard
from gslb.store.signatures import Signer
from gslb.store.store import KINDS, Report
from tests.simulation.cluster import Cluster, address
from tests.simulation.forged_reports import Forger
from tests.simulation.processes import Process, clock
from tests.simulation.programs import CLUSTER_KEY, REDIS_PORT
from tests.simulation.scenario import FAULTS, Action, Scenario, Step
from tests.simulation.topology import STORE
from tests.simulation.trace import FENCED, NEAREST

CLUSTER = "simulated"
KEY_VARIABLE = "NODE_KEY"
INTERVAL_S = 1.0
RECONNECT_S = 15.0  # after a fault, all nodes read from Redis again within this time


def use_node_keys(cluster: Cluster) -> None:
    """Give each edge and region a key of its own. Call it before the nodes start."""
    pairs = {node.node_id.name: generate_key_pair() for node in cluster.nodes.values()}
    file = cluster.file("gslb.yaml")
    secrets = file.get().get("secrets", {})
    secrets |= {"cluster": {"env": "CLUSTER_KEY"}, "node": {"env": KEY_VARIABLE}}
    file.update(
        "", secrets=secrets, node_keys={name: [pair.public] for name, pair in pairs.items()}
    )
    for node in cluster.nodes.values():
        node.environment[KEY_VARIABLE] = pairs[node.node_id.name].private
        node.environment["CLUSTER_KEY"] = CLUSTER_KEY


async def compromise(cluster: Cluster, scenario: Scenario, step: Step) -> None:
    """Play the step COMPROMISE.

    It outlasts all other faults. A node that misses the departure of the invented nodes would
    rightly show them as unreachable for an hour.
    """
    until_s = clock.elapsed_s + step.for_s

    def other_faults(steps: Sequence[Step]) -> list[Step]:
        return [other for other in steps if other.action in FAULTS - {Action.COMPROMISE}]

    def is_over() -> bool:
        played = other_faults(cluster.trace.steps)
        if len(played) < len(other_faults(scenario.steps)):
            return False
        return clock.elapsed_s >= max([until_s, *(fault.until_s + RECONNECT_S for fault in played)])

    chance = random.Random(f"{scenario.seed} {step.at_s}")
    await CompromisedHost(cluster, step.host).forge(int(step.amount), is_over, chance)


class CompromisedHost:
    """Writes to Redis with the keys of a region. The host's real node keeps running.

    Attributes:
        payloads: What each invented node reports, by its name, such as `dublin/x1`. A node that is
            removed from here seems to have crashed.
    """

    def __init__(self, cluster: Cluster, region: str) -> None:
        self._cluster = cluster
        self._region = region
        node = cluster.nodes[cluster.topology.nodes_of(region)[0]]
        self._node_key = node.environment.get(KEY_VARIABLE)
        self._signer = Signer(CLUSTER)
        self._signer.configure([CLUSTER_KEY], required=False, node_key=self._node_key)
        self._url = f"redis://{address(STORE)}:{REDIS_PORT}"
        self._store = RedisStore(self._url, self._signer)
        self._process = Process(node.host)
        self.payloads: dict[str, dict[str, Any]] = {}
        self._task = self._process.start(self._run())

    async def _run(self) -> None:
        guard = ReplayGuard(lambda: "forged")
        # As after a restart. Otherwise, nodes ignore a second attack as a replay of the first.
        incarnation = now_ms()
        for sequence in itertools.count(1):
            with contextlib.suppress(StateError):
                await self._learn_challenges(guard)
                freshness = json_fields(guard.freshness(time.monotonic(), time.time(), now_ms()))
                required = {"state": "", "region": self._region, FRESHNESS.name: freshness}
                for node, payload in list(self.payloads.items()):
                    report = Report("region", node, incarnation, sequence, required | payload)
                    await self._store.publish(report, REPORT_TTL_S)
            await asyncio.sleep(INTERVAL_S)

    async def _learn_challenges(self, guard: ReplayGuard) -> None:
        for kind in KINDS:
            async for reports in self._store.read(kind):
                for report in reports:
                    guard.accept(report, time.monotonic())

    async def leave(self) -> None:
        """Remove the invented nodes, as if they had stopped."""

        async def remove() -> None:
            for node in self.payloads:
                await self._store.remove("region", node)

        self._task.cancel()
        await asyncio.sleep(INTERVAL_S)  # the last reports may still be on their way
        await self._process.start(remove())

    # Random attacks

    async def forge(
        self, node_count: int, is_over: Callable[[], bool], chance: random.Random
    ) -> None:
        """Send random reports until `is_over`, and then leave.

        With the shared key, a host may sign as any node and set any override, by design. It then
        plays a faulty node, which sends only the fields that nodes take from any region.
        """
        forger = self._forger(chance)
        nodes = [f"{self._region}/x{number}" for number in range(node_count)]
        while not is_over():
            round_s = chance.choice((3, 10, 35))  # the longest outlasts the `for` of most rules
            for node in nodes:
                payload = forger.payload(only_from_any_region=not self._node_key)
                if not self._node_key:
                    payload.pop("region", None)
                self.payloads[node] = _expiring(payload, now_ms() + 1000 * round_s)
            await asyncio.sleep(round_s)
        await self.leave()

    def _forger(self, chance: random.Random) -> Forger:
        topology = self._cluster.topology
        region = self._region
        sites = [*topology.regions, *topology.edges]
        nodes = [str(node.node_id) for node in self._cluster.nodes.values()]
        words = [*sites, *nodes, region, region, NEAREST, FENCED, "web", "cluster", "cookie"]
        fingerprints = [Alerts(CLUSTER).fingerprint("region_down", name) for name in sites]
        words_by_field = {
            "rule": [*RulesSection.model_fields, *["region_down", "node_unreachable"] * 5],
            "key": [f"hook {fingerprint}" for fingerprint in fingerprints],
            "target": [*topology.regions, *(f"{region}/web/{n}" for n in range(20)), "*"],
            "action": ["drain", "up", "down", "auto", "weight:1"],
            "kind": ["alert", "override", "region"],
            "host": [*(f"{edge}.example.com" for edge in topology.edges)],
            "address": [address(edge) for edge in topology.edges],
        }
        return Forger(chance, words, words_by_field, time.time())


def now_ms() -> int:
    """Return the time in forged reports. Unlike the time of day, no step changes it."""
    return 10**12 + int(1000 * clock.elapsed_s)


def _expiring(payload: dict[str, Any], until_ms: int) -> dict[str, Any]:
    """Let overrides and silences expire. Otherwise an operator would have to remove them."""
    for override in payload.get("overrides", ()):
        override["expires_ms"] = until_ms
    for silence in payload.get("silences", ()):
        silence["until_ms"] = until_ms
    return payload
