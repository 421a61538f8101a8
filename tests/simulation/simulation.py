"""Plays one scenario, and returns what was observed."""

from __future__ import annotations

import asyncio
import contextlib
import random
from collections.abc import AsyncIterator, Iterator
from pathlib import Path

from gslb.common.json_documents import from_json
from gslb.common.tasks import watch
from gslb.control.status.cluster_responses import ClusterResponse
from tests.simulation.clients import Resolver, admin_request, visit
from tests.simulation.cluster import SimulatedCluster
from tests.simulation.event_loop import SimulatedLoop
from tests.simulation.network import network
from tests.simulation.processes import Process, clock
from tests.simulation.scenario import Action, Scenario, Step
from tests.simulation.trace import CLIENT_SUBNETS, Trace

CLIENTS = "clients"
POLL_S = 5.0
CALM_S = 15.0  # how long nothing must be wrong before a run ends; some alerts come with a delay
SETTLE_MAX_S = 1200.0  # a flapping region is reported for several minutes


def simulate(scenario: Scenario, folder: Path) -> Trace:
    """Run a scenario in an empty directory.

    The process can't be used for anything else afterwards, and should end with `os._exit`.
    """
    random.seed(scenario.seed)
    network.chance.seed(scenario.seed)
    return SimulatedLoop().run_until_complete(Simulation(scenario, folder).run())


class Simulation:
    """One run: starts the cluster and its clients, plays the steps, and waits until all is calm."""

    def __init__(self, scenario: Scenario, folder: Path) -> None:
        self._scenario = scenario
        self._trace = Trace()
        self._cluster = SimulatedCluster(scenario, folder, self._trace)

    async def run(self) -> Trace:
        watch(asyncio.get_running_loop())
        self._cluster.start()
        clients = Process(network.add_host(CLIENTS))
        resolver = Resolver(self._scenario, self._trace)
        tasks = [clients.start(resolver.run())]
        tasks += [clients.start(visit(name, resolver, self._trace)) for name in CLIENT_SUBNETS]
        await asyncio.gather(
            asyncio.sleep(self._scenario.last_step_ends_s),
            *(self._play(step) for step in self._scenario.steps),
        )
        await self._settle()
        for task in (*tasks, *(program.task for program in self._cluster.programs.values())):
            if task.done():
                task.result()  # raises what has ended it
        self._trace.duration_s = clock.elapsed_s
        return self._trace

    # Steps

    async def _play(self, step: Step) -> None:
        await asyncio.sleep(step.at_s)
        self._log(f"begins: {step}")
        async with self._applied(step):
            await asyncio.sleep(step.until_s - clock.elapsed_s)
        self._log(f"ends: {step}")

    def _log(self, text: str) -> None:
        self._trace.log.append(f"{clock.elapsed_s:8.3f} {'SCENARIO':12} {text}")

    @contextlib.asynccontextmanager
    async def _applied(self, step: Step) -> AsyncIterator[None]:
        program = self._cluster.programs[step.host]
        host = program.host
        match step.action:
            case Action.KILL:
                program.kill()
                yield
                program.start()
            case Action.FREEZE:
                program.process.freeze()
                yield
                program.process.thaw()
            case Action.ISOLATE | Action.PARTITION | Action.BLOCK:
                network.blocked.update(_blocked_links(step))
                yield
                network.blocked.subtract(_blocked_links(step))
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
            case Action.DRAIN:
                await self._override(step.host, "drain")
                yield
                await self._override(step.host, "auto")
            case Action.RESTART:
                await program.stop()
                program.start()
                yield

    async def _override(self, region: str, action: str) -> None:
        """Send an override to all edges and its region, as `gslb drain` does. They may refuse."""
        body = {"target": region, "action": action, "reason": "maintenance"}
        for node in (*self._scenario.edges, region):
            status, _ = await admin_request(node, "POST /v1/overrides", body)
            self._log(f"{action} {region} at {node}: status {status}")

    # The end

    async def _settle(self) -> None:
        deadline_s = clock.elapsed_s + SETTLE_MAX_S
        calm_since_s = clock.elapsed_s
        while clock.elapsed_s < calm_since_s + CALM_S and clock.elapsed_s < deadline_s:
            await asyncio.sleep(POLL_S)
            self._trace.unsettled = await self._find_leftovers()
            if self._trace.unsettled:
                calm_since_s = clock.elapsed_s

    async def _find_leftovers(self) -> list[str]:
        leftovers = [f"still firing: {notification}" for notification in self._trace.firing]
        for node in self._scenario.nodes:
            status, document = await admin_request(node, "GET /v1/cluster")
            if status != 200:
                leftovers.append(f"{node} responds with {status}")
                continue
            cluster = from_json(ClusterResponse, document)
            leftovers += [
                f"{node} shows {problem.rule}: {problem.text}" for problem in cluster.problems
            ]
            not_up = [region for region in cluster.regions if region.state != "up"]
            leftovers += [f"{node} sees {region.name} {region.state}" for region in not_up]
        return leftovers


def _blocked_links(step: Step) -> Iterator[tuple[str, str]]:
    """Yield the sender and the receiver of each direction that a step blocks."""
    for peer in network.hosts if step.action is Action.ISOLATE else [step.peer]:
        yield step.host, peer
        if step.action is not Action.BLOCK:
            yield peer, step.host
