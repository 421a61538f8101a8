"""Plays one scenario, and returns what was observed."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator
from pathlib import Path

from gslb.admin.client import NodeRefused, NodeUnreachable
from tests.simulation.clients import Resolver, visit
from tests.simulation.cluster import Cluster
from tests.simulation.network import network
from tests.simulation.processes import clock
from tests.simulation.scenario import Action, Scenario, Step
from tests.simulation.trace import CLIENT_SUBNETS, Trace

POLL_S = 5.0
CALM_S = 15.0  # how long nothing must be wrong before a run ends; some alerts come with a delay
SETTLE_MAX_S = 1200.0  # a flapping region is reported for several minutes


def simulate(scenario: Scenario, folder: Path) -> Trace:
    """Run a scenario in an empty directory.

    The process can't be used for anything else afterwards, and should end with `os._exit`.
    """
    return Simulation(scenario, folder).run()


class Simulation:
    """One run: starts the cluster and its clients, plays the steps, and waits until all is calm."""

    def __init__(self, scenario: Scenario, folder: Path) -> None:
        self._scenario = scenario
        self._cluster = Cluster(scenario.topology, folder, scenario.seed)
        self._trace = self._cluster.trace

    def run(self) -> Trace:
        cluster = self._cluster
        cluster.start()
        resolver = Resolver(cluster)
        background = [resolver.run()]
        background += [visit(name, resolver, self._trace) for name in CLIENT_SUBNETS]
        steps = self._scenario.steps
        background += [self._play(step) for step in steps if step.action is not Action.DRAIN]
        tasks = [asyncio.create_task(coroutine) for coroutine in background]
        self._play_drains()
        cluster.wait(self._scenario.last_step_ends_s - clock.elapsed_s)
        self._settle()
        cluster.raise_crashes()
        for task in tasks:
            if task.done():
                task.result()  # raises what has ended it
        self._trace.duration_s = clock.elapsed_s
        return self._trace

    # Steps

    async def _play(self, step: Step) -> None:
        await asyncio.sleep(step.at_s)
        self._cluster.log(f"begins: {step}")
        async with self._applied(step):
            await asyncio.sleep(step.until_s - clock.elapsed_s)
        self._cluster.log(f"ends: {step}")

    @contextlib.asynccontextmanager
    async def _applied(self, step: Step) -> AsyncIterator[None]:
        cluster = self._cluster
        [name] = cluster.topology.expand(step.host)
        host = network.hosts[name]
        match step.action:
            case Action.KILL:
                cluster.kill(name)
                yield
                cluster.start(name)
            case Action.FREEZE:
                cluster.freeze(name)
                yield
                cluster.thaw(name)
            case Action.ISOLATE:
                with cluster.partition(name):
                    yield
            case Action.PARTITION | Action.BLOCK:
                with cluster.partition(name, step.peer, one_way=step.action is Action.BLOCK):
                    yield
            case Action.LOSE:
                host.loss = step.amount
                yield
                host.loss = 0.0
            case Action.DELAY:
                host.delay_s = step.amount
                yield
                host.delay_s = 0.0
            case Action.SET_CLOCK:
                host.clock_error_s = step.amount
                yield
                host.clock_error_s = 0.0
            case Action.RESTART:
                await cluster.nodes[name].stop()
                cluster.start(name)
                yield

    def _play_drains(self) -> None:
        """Send overrides to all edges and to the region, as `gslb drain` does. They may refuse."""
        overrides = []
        for step in self._scenario.steps:
            if step.action is Action.DRAIN:
                overrides += [(step.at_s, step.host, "drain"), (step.until_s, step.host, "auto")]
        for at_s, region, action in sorted(overrides):
            self._cluster.wait(at_s - clock.elapsed_s)
            body = {"target": region, "action": action, "reason": "maintenance"}
            for node in (*self._scenario.topology.edges, region):
                try:
                    self._cluster.api("/overrides", on=node, method="POST", body=body)
                except (NodeRefused, NodeUnreachable) as error:
                    self._cluster.log(f"{action} {region} at {node}: {error}")

    # The end

    def _settle(self) -> None:
        deadline_s = clock.elapsed_s + SETTLE_MAX_S
        calm_since_s = clock.elapsed_s
        while clock.elapsed_s < calm_since_s + CALM_S and clock.elapsed_s < deadline_s:
            self._cluster.wait(POLL_S)
            self._trace.unsettled = self._find_leftovers()
            if self._trace.unsettled:
                calm_since_s = clock.elapsed_s

    def _find_leftovers(self) -> list[str]:
        leftovers = [f"still firing: {notification}" for notification in self._trace.firing]
        for node in self._cluster.nodes:
            try:
                status = self._cluster.status(node)
            except (NodeRefused, NodeUnreachable) as error:
                leftovers.append(f"{node}: {error}")
                continue
            leftovers += [
                f"{node} shows {problem.rule}: {problem.text}" for problem in status.problems
            ]
            not_up = [region for region in status.regions if region.state != "up"]
            leftovers += [f"{node} sees {region.name} {region.state}" for region in not_up]
        return leftovers
