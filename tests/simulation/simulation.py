"""Plays one scenario, and returns what was observed.

Faults and clients are tasks in the event loop. Commands block, so the operator and the observers
are activities: generators that the driver runs in turn, outside the event loop. `gslb apply`
takes long, so the driver continues with the other activities whenever that command sleeps.
"""

import asyncio
import heapq
import itertools
import math
from collections.abc import Callable, Collection, Iterator
from dataclasses import replace
from pathlib import Path

from gslb.admin.client import NodeRefused, NodeUnreachable
from gslb.control.health.problems import state_changes
from tests.simulation.bundle_operations import BundleOperator
from tests.simulation.clients import start_clients
from tests.simulation.cluster import Cluster, address
from tests.simulation.config_edits import use_node_keys
from tests.simulation.faults import PRIMARY_PATH, database_of, injected, set_primary
from tests.simulation.invariant_leader import ConnectedVisitors
from tests.simulation.invariant_limits import leaks, measure_usage
from tests.simulation.invariant_problems import observe_first_fault
from tests.simulation.invariant_steering import RESTARTS
from tests.simulation.invariant_verdict import observe_verdicts
from tests.simulation.operations import Activity, Operator
from tests.simulation.processes import clock, current_process
from tests.simulation.programs import HTTP_PORT
from tests.simulation.scenario import (
    FAULTS,
    OF_DATABASE,
    OVERRIDES,
    RELOADS,
    WARM_UP_S,
    Action,
    Feature,
    Scenario,
    Step,
)
from tests.simulation.trace import FIRST_LEADER, LEADER, MANUAL, Trace
from tests.simulation.watchers import ChangingClaims

POLL_S = 5.0
BUSY_POLL_S = 0.25
CALM_S = 15.0  # how long nothing must be wrong before a run ends; some alerts come with a delay
STEPS_MAX_S = 1800.0  # an apply waits up to 15 minutes for a step
SETTLE_MAX_S = 1200.0
# These are shorter than in a real cluster, to save time.
CANARY_S = 15
FLAPPING_WINDOW_S = 120.0

# An observer is a generator that adds what it sees to `cluster.trace`, and yields how many seconds
# it wants to sleep. It may use commands and the API. Nothing else is observed or operated while it
# blocks, so it should skip the nodes for which `cluster.is_running` is false.
Observer = Callable[[Cluster, Scenario], Iterator[float]]
OBSERVERS: list[Observer] = [
    observe_verdicts,
    observe_first_fault,
]


def simulate(scenario: Scenario, folder: Path) -> Trace:
    """Run a scenario in an empty directory.

    The process can't be used for anything else afterwards, and should end with `os._exit`.
    """
    return Simulation(scenario, Cluster(scenario.topology, folder, scenario.seed)).run()


class Simulation:
    """One run: starts the cluster and its clients, plays the steps, and waits until all is calm."""

    def __init__(self, scenario: Scenario, cluster: Cluster) -> None:
        self._scenario = scenario
        self._cluster = cluster
        self._trace = cluster.trace
        self._process = current_process.get()
        self._operator = (
            BundleOperator(cluster, self._play_others)
            if scenario.has_bundles
            else Operator(cluster)
        )
        self._order = itertools.count()
        self._sleeping: list[tuple[float, int, Iterator[float]]] = []  # a heap of the activities
        self._tasks: list[asyncio.Task[None]] = []
        self._in_use: set[tuple[str, str]] = set()  # see `_needs`

    def run(self) -> Trace:
        cluster = self._cluster
        scenario = self._scenario
        configure(cluster, scenario.features)
        if Feature.CLAIMS in scenario.features:
            self._tasks.append(asyncio.create_task(ChangingClaims(cluster, scenario.seed).run()))
        cluster.start()
        self._tasks += start_clients(cluster, scenario.features)
        if Feature.LEADER in scenario.features:
            self._tasks.append(asyncio.create_task(ConnectedVisitors(cluster).run()))
        activities = [observe(cluster, scenario) for observe in OBSERVERS]
        for step in scenario.steps:
            if step.action in FAULTS:
                self._tasks.append(asyncio.create_task(self._inject(step)))
            else:
                activities.append(self._operate(step))
        main = self._finish()
        self._sleeping = [(0.0, next(self._order), activity) for activity in (main, *activities)]
        self._drive(main=main)
        self._trace.duration_s = clock.elapsed_s
        return self._trace

    def _drive(self, until_s: float = math.inf, main: Iterator[float] | None = None) -> None:
        """Run each activity when its sleep is over, until a time or the end of the main one."""
        sleeping = self._sleeping
        while sleeping and sleeping[0][0] <= until_s:
            due_s, _, activity = heapq.heappop(sleeping)
            self._cluster.wait(max(0.0, due_s - clock.elapsed_s))
            self._raise_crashes()
            sleep_s = next(activity, None)
            if sleep_s is not None:
                heapq.heappush(sleeping, (clock.elapsed_s + sleep_s, next(self._order), activity))
            elif activity is main:
                return

    def _play_others(self, duration_s: float) -> None:
        """Run the other activities while a command sleeps."""
        until_s = clock.elapsed_s + duration_s
        token = current_process.set(self._process)
        self._drive(until_s)
        self._cluster.wait(max(0.0, until_s - clock.elapsed_s))
        current_process.reset(token)

    def _raise_crashes(self) -> None:
        self._cluster.raise_crashes()
        for task in self._tasks:
            if task.done():
                task.result()

    # Steps

    async def _inject(self, step: Step) -> None:
        await asyncio.sleep(step.at_s)
        while not self._try_to_begin(step):
            await asyncio.sleep(BUSY_POLL_S)
        began_s = clock.elapsed_s
        with injected(self._cluster, step):
            await asyncio.sleep(step.for_s)
        self._end(step, began_s, accepted=True)

    def _operate(self, step: Step) -> Activity[None]:
        yield step.at_s - clock.elapsed_s
        while not (self._cluster.is_running(step.on) and self._try_to_begin(step)):
            yield BUSY_POLL_S
        began_s = clock.elapsed_s
        accepted = yield from self._operator.play(step)
        self._end(step, began_s, accepted=accepted)

    def _try_to_begin(self, step: Step) -> bool:
        needs = self._needs(step)
        if needs & self._in_use:
            return False
        self._in_use |= needs
        self._cluster.log(f"begins: {step}")
        return True

    def _end(self, step: Step, began_s: float, *, accepted: bool) -> None:
        self._in_use -= self._needs(step)
        played = replace(step, at_s=began_s, for_s=clock.elapsed_s - began_s, accepted=accepted)
        self._trace.steps.append(played)
        self._cluster.log(f"ends: {played}")

    def _needs(self, step: Step) -> set[tuple[str, str]]:
        """Return what no other step may use at the same time, each as a kind and a name."""
        topology = self._scenario.topology
        hosts = topology.expand(step.host)
        processes = {("process", host) for host in hosts}
        if step.action in RELOADS:
            return {("configuration", "")}
        if step.action in OF_DATABASE:
            return {("database", "")}
        if step.action in OVERRIDES:
            return {("weight" if step.action is Action.WEIGHT else "state", step.host)}
        match step.action:
            case Action.KILL | Action.FREEZE | Action.POWER_OFF:
                return processes
            case Action.RESTART:  # one edge, and one node of each region, at a time
                return {*processes, ("restart", topology.region_of(step.host))}
            case Action.DEPLOY_NODES:
                return {*processes, ("state", step.host)}
            case Action.DEPLOY_SERVERS:
                kinds = ("process", "state", "weight")
                return set(itertools.product(kinds, topology.servers_of(step.host)))
            case Action.FORGE:
                return {("forger", "")}
            case Action.ISOLATE | Action.PARTITION | Action.BLOCK:
                return set()
            case Action.APPLY | Action.UNDO_APPLY:  # several operators may work at once
                return set()
            case _:
                return {(step.action, host) for host in hosts}

    # The end

    def _finish(self) -> Activity[None]:
        """Wait for the end of all steps, and then until nothing is wrong any more."""
        yield WARM_UP_S - 1.0
        usage = measure_usage(self._cluster)
        yield self._scenario.last_step_ends_s - clock.elapsed_s
        while len(self._trace.steps) < len(self._scenario.steps):
            assert clock.elapsed_s < STEPS_MAX_S, "\n".join(["a step hangs:", *self._trace.log])
            yield 1.0
        deadline_s = clock.elapsed_s + SETTLE_MAX_S
        calm_since_s = clock.elapsed_s
        may_reload = self._may_be_refused()
        while clock.elapsed_s < calm_since_s + CALM_S and clock.elapsed_s < deadline_s:
            yield POLL_S
            if may_reload and self._operator.sees_refusal():
                may_reload = False
                yield from self._reload_again()
            if Feature.MANUAL_FAILBACK in self._scenario.features:
                yield from self._operator.fail_back()
            self._trace.unsettled = self._find_leftovers()
            self._trace.unsettled += leaks(usage, measure_usage(self._cluster))
            if self._trace.unsettled:
                calm_since_s = clock.elapsed_s

    def _may_be_refused(self) -> bool:
        """Whether a node may rightly have refused a change.

        A fault may have ended its trial, or two operators may have confirmed at once.
        """
        actions = {step.action for step in self._scenario.steps}
        if self._scenario.has_bundles:
            return bool(actions & {*FAULTS, *RESTARTS, Action.UNDO_APPLY, Action.FORGE})
        return bool(actions & RELOADS) and bool(actions & FAULTS)

    def _reload_again(self) -> Activity[None]:
        """Follow the advice of the problem `config_refused`."""
        if isinstance(self._operator, BundleOperator):
            step = Step(Action.APPLY, "", clock.elapsed_s, 0.0)
            accepted = yield from self._operator.apply(step)
        else:
            step = Step(Action.RELOAD, "", clock.elapsed_s, 0.0)
            accepted = yield from self._operator.reload_everywhere()
        self._end(step, step.at_s, accepted=accepted)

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
            leftovers += [f"{node} has {override}" for override in status.overrides]
        last_answers = {answer.edge: answer.at_s for answer in self._trace.answers}
        leftovers += [
            f"{edge} doesn't answer"
            for edge in self._scenario.topology.edges
            if last_answers.get(edge, 0.0) < clock.elapsed_s - POLL_S
        ]
        if not leftovers and any(step.action in RELOADS for step in self._scenario.steps):
            states = self._operator.configurations()
            if len({state.version for state in states.values()}) > 1:
                leftovers.append(f"the configurations differ: {states}")
        if not leftovers and isinstance(self._operator, BundleOperator):
            leftovers += self._operator.disagreements()
        return leftovers


def configure(cluster: Cluster, features: Collection[Feature]) -> None:
    """Add the features of a scenario to the operator's configuration."""
    state_changes.WINDOW_S = FLAPPING_WINDOW_S
    regions = cluster.topology.regions
    settings = cluster.file("gslb.yaml").get()
    settings["reload"] = {"canary": f"{CANARY_S}s"}
    settings["secrets"] = {"cookie": {"env": "COOKIE_KEY"}}
    for node in cluster.nodes.values():
        node.environment["COOKIE_KEY"] = "0123456789abcdef" * 4
    if Feature.FRONT_DOOR in features:
        settings["edge"]["frontdoor"] = {"listen": [f"0.0.0.0:{HTTP_PORT}"], "mode": "proxy"}
    if Feature.LEADER in features:
        check = {"type": "http", "url": f"http://{LEADER}", "path": PRIMARY_PATH, "expect": 200}
        settings["services"][LEADER] = {
            "regions": regions,
            "steering": ["leader"],
            "addresses": {region: [address(database_of(cluster, region))] for region in regions},
            "check": check | {"rise": 2, "rise_max": 2},
        }
        for region in regions:
            set_primary(cluster, region, is_now=region == FIRST_LEADER)
    if Feature.MANUAL_FAILBACK in features:
        manual = {"regions": regions, "steering": ["failover"], "failback": "manual"}
        settings["services"][MANUAL] = manual
    cluster.file("gslb.yaml").write(settings)
    if Feature.LOST_NOTIFICATIONS in features:
        for name in cluster.topology.stores:
            cluster.programs[name].notification_loss = 0.75
    if Feature.NODE_KEYS in features or cluster.topology.shares_hosts:
        use_node_keys(cluster)
    if Feature.STICKY in features:
        for region in regions:
            cluster.file(f"{region}.yaml").update("balancer/pools/web", sticky={"by": "cookie"})
