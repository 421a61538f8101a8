"""Measures pools, and calls a driver (a webhook or a command) to start and stop servers.

The decisions are made in reconciler.py. The journal of calls (machine_journal.py) is saved before
every call, so a new control process continues where the previous one stopped. If a region has
several nodes, only one of them calls the driver (region_peers.py).
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import logging
import time
from collections import deque
from collections.abc import Callable, Coroutine, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from functools import partial
from typing import Any

from gslb.admin.request_schema import read
from gslb.common.events import emit
from gslb.common.json_documents import JsonObject, from_json, json_fields, to_json
from gslb.common.tasks import Contained, run_once
from gslb.common.text import counted
from gslb.control.autoscaling.models import (
    SCALING,
    Machine,
    OfferedServer,
    SavedJournal,
    SavedScaling,
)
from gslb.control.autoscaling.pool_views import PoolViews
from gslb.control.autoscaling.reconciler import PoolView, Reconciler, ScalingAction
from gslb.control.autoscaling.region_peers import RegionPeers
from gslb.control.autoscaling.responses import (
    DriverCall,
    DriverServer,
    EventResult,
    ScalingEvent,
    ScalingOverview,
)
from gslb.control.hooks import HookFailed, call
from gslb.control.servers.component import ServerRegistry
from gslb.control.servers.models import NewServer
from gslb.control.sync.models import StoreEndpointStatus
from gslb.errors import ChangeRefused, GslbError
from gslb.model import MAINTENANCE, Balancer, Plan, ServerKey
from gslb.model.problems import Problem
from gslb.model.units import iso_time
from gslb.runtime.component import Component, NodeSnapshot
from gslb.runtime.context import NodeContext
from gslb.store.store import Report

TICK_S = 1.0
EVENTS_MAX = 100
OFFERED_MAX = 10_000  # servers in one response of the driver
PROBLEMS_MAX = 10  # problems that are reported for one response
UNKNOWN_SHOWN = 5  # servers in the text of an alert

log = logging.getLogger("gslb.scaling")


class Autoscaler(Component):
    """Starts and stops servers for the pools of a region node that have a scaling rule.

    Each of these pools has a Reconciler. Once a second, the autoscaler passes it the pool's current
    state, and carries out the actions that it returns in background tasks.

    Args:
        context: The identity, the clock and the state directory of the node.
        registry: The registry to which new servers are added.
        views: Measures the pools.
        endpoints: Returns the state of each endpoint of the shared store.
    """

    def __init__(
        self,
        context: NodeContext,
        registry: ServerRegistry,
        views: PoolViews,
        endpoints: Callable[[], list[StoreEndpointStatus]],
    ) -> None:
        self._context = context
        self.registry = registry
        self._views = views
        self._peers = RegionPeers(context.node, context.region, endpoints)

        # This node's active requests and requests per second, by pool.
        self._loads: dict[str, tuple[float, float]] = {}
        self._reconcilers: dict[str, Reconciler] = {}
        # The journals of pools that currently have no scaling rule.
        self._saved_journals: dict[str, SavedJournal] = {}
        self._balancer: Balancer | None = None
        self._tasks: set[asyncio.Task[None]] = set()
        # The pools whose machines are currently being registered, drained or removed.
        self._pools_being_changed: set[str] = set()
        self.events: deque[ScalingEvent] = deque(maxlen=EVENTS_MAX)
        # The number of events, by pool, action and result.
        self.counts: dict[tuple[str, str, str], int] = {}

        context.directory.restore("scaling", self._restore)
        registry.removed.connect(self._on_server_removed)

    # Lifecycle

    def configure(self, plan: Plan) -> None:
        """Apply a Plan. A pool whose rule is unchanged keeps its measurements."""
        self._balancer = plan.balancer
        self._peers.region = self._context.region
        pools = {} if plan.balancer is None else plan.balancer.pools
        rules = {name: pool.scaling for name, pool in pools.items()}
        now = time.monotonic()

        # Keep the journal of a pool that loses its rule, because its machines may still be running.
        for name in [name for name in self._reconcilers if rules.get(name) is None]:
            self._saved_journals[name] = self._reconcilers.pop(name).journal.dump(now)

        for name, rule in rules.items():
            if rule is None:
                continue
            if name not in self._reconcilers:
                self._reconcilers[name] = Reconciler(f"{self._context.node}/{name}", rule)
                if name in self._saved_journals:
                    self._reconcilers[name].restore(self._saved_journals.pop(name), now)
            self._reconcilers[name].configure(rule)

    async def run(self) -> None:
        """Scale the pools until it is cancelled. A slow driver delays only its own call."""
        while True:
            await asyncio.sleep(TICK_S)
            if self._balancer is not None and self._reconcilers:
                self._tick(self._balancer, time.monotonic())

    async def stop(self) -> None:
        for task in tuple(self._tasks):
            task.cancel()

    def report(self) -> Mapping[str, object]:
        pools = self._peers.report(self._reconcilers, self._loads)
        return {SCALING.name: pools} if pools else {}

    def receive(self, kind: str, reports: Sequence[Report], now: float) -> None:
        if kind == "region":
            self._peers.receive(reports, now)

    def _with_peers(self, name: str, view: PoolView, problem: str) -> PoolView:
        """Return `view` with the reports of the region's other nodes added."""
        load = view.load
        active = max(load.active, 1)
        connections = load.connections or 0.0
        requests = load.requests or 0.0

        # The load in a view is an average per active server, but nodes exchange totals.
        self._loads[name] = round(connections * active, 3), round(requests * active, 3)

        peer_connections, peer_requests = self._peers.load(name)
        load = replace(
            load,
            connections=connections + peer_connections / active,
            requests=requests + peer_requests / active,
        )
        return replace(view, load=load, peers=self._peers.of(name), problem=view.problem or problem)

    def _tick(self, balancer: Balancer, now: float) -> None:
        """Measure all pools that have a scaling rule, and scale each of them."""
        # `problem` also updates the known peers, which must survive a restart.
        previous_peers = self._peers.known
        problem = self._peers.problem(now)
        if previous_peers != self._peers.known:
            self._save()

        for name, own_view in self._views.measure(
            balancer, self._reconcilers, now, self._context.unix_s()
        ):
            with Contained(f"the scaling of pool {name}"):
                self._scale(name, own_view, problem, now)

    def _scale(self, name: str, own_view: PoolView, problem: str, now: float) -> None:
        """Run the reconciler of one pool, and start the actions that it returns."""
        reconciler = self._reconcilers[name]

        # Nodes can share a pool only if the driver can list the machines that the others start.
        view = own_view
        if reconciler.rule.driver.lists:
            view = self._with_peers(name, own_view, problem)

        actions = reconciler.decide(view, now)
        saved = not reconciler.journal.changed or self._save()

        changes = []
        for action in actions:
            if action.verb in ("register", "drain", "remove"):
                changes.append(action)
            elif action.verb == "down":
                event = self._describe_call(name, action)
                outcome = "; ".join(
                    f"{machine.server_id} is draining" for machine in action.machines
                )
                self._record_event(event, "done", outcome)
            elif saved:
                on_done = partial(self._finish_call, reconciler, action)
                self._start_task(self._call_driver(name, action), on_done)
            else:
                # Never make a call that isn't in the journal on disk.
                self._finish_call(reconciler, action)

        # Run one batch of registry changes for each pool at a time. The reconciler returns skipped
        # changes again later.
        if changes and name not in self._pools_being_changed:
            self._pools_being_changed.add(name)
            self._start_task(
                self._change_registry(name, changes),
                partial(self._pools_being_changed.discard, name),
            )

    def _start_task(self, work: Coroutine[Any, Any, None], on_done: Callable[[], None]) -> None:
        """Start a task, and call `on_done` when it ends for any reason."""
        task = run_once("scaling", work)
        self._tasks.add(task)

        def ended(task: asyncio.Task[None]) -> None:
            self._tasks.discard(task)
            on_done()

        task.add_done_callback(ended)

    @staticmethod
    def _finish_call(reconciler: Reconciler, action: ScalingAction) -> None:
        """Mark a call as interrupted, unless the reconciler has received its result."""
        reconciler.record_interruption(action, time.monotonic())

    # The registry

    async def _change_registry(self, pool: str, actions: Iterable[ScalingAction]) -> None:
        """Register, drain and remove machines. The reconciler repeats actions that fail."""
        for action in actions:
            for machine in action.machines:
                key = ServerKey(pool, machine.server_id)
                if action.verb == "register":
                    text = f"pool {pool}: {await self._register(pool, machine)}"
                    emit(log, "machine", str(key), "started", text, level=logging.INFO)
                    continue

                try:
                    if action.verb == "remove":
                        await self.registry.remove(key)
                    else:
                        await self.registry.change(key, {"status": MAINTENANCE})
                except GslbError as error:
                    text = "can't %s %s of pool %s"
                    log.warning(
                        text, action.verb, machine.server_id, pool, extra={"reason": str(error)}
                    )

    async def _register(self, pool: str, machine: Machine) -> str:
        """Add a machine to the pool, and return a description of the outcome."""
        try:
            await self.registry.register(
                ServerKey(pool, machine.server_id), machine.host, machine.port, machine.settings
            )
        except GslbError as error:
            return f"{machine.server_id} is not registered: {error}"
        return f"{machine.server_id} registered"

    def _on_server_removed(self, key: ServerKey) -> None:
        """Terminate a server that an operator has removed, if the driver started it."""
        reconciler = self._reconcilers.get(key.pool)
        if reconciler is None:
            return
        machine = reconciler.journal.machines.get(key.server)
        if machine is not None and not machine.calling and not machine.terminated:
            reconciler.journal.mark_terminating(machine, time.monotonic(), dismissed=True)
            self._save()

    # The driver

    async def _call_driver(self, pool: str, action: ScalingAction) -> None:
        """Call the driver, and pass the result to the reconciler."""
        reconciler = self._reconcilers[pool]
        event = self._describe_call(pool, action)

        if action.verb == "terminate":
            await self._terminate(reconciler, action.machines[0], event)
            return

        # The remaining calls are `up`, which has a request, and `list`, which has none.
        try:
            response = await call(reconciler.rule.driver, event, self._context.config_directory)
        except HookFailed as error:
            if action.request is None:
                reconciler.record_list_failure(str(error), time.monotonic())
                log.warning(
                    "pool %s: the driver can't list its servers", pool, extra={"reason": str(error)}
                )
                return

            reconciler.journal.fail(action.request, time.monotonic(), ambiguous=error.ambiguous)
            self._save()
            self._record_event(event, "failed", str(error))
            return

        offered, problems = offered_servers(pool, response)
        if action.request is None:
            machines = reconciler.record_list(offered, time.monotonic())
            problems = []
        else:
            machines, refused = reconciler.record_start(action.request, offered)
            problems = [*refused, *problems]

        # Save the new machines before registering them, so that a crash can't lose them.
        if reconciler.journal.changed:
            self._save()
        results = [await self._register(pool, machine) for machine in machines]

        # A routine list that has recovered no machines isn't worth an event.
        if action.request is not None or machines:
            outcome = "; ".join(limit_texts([*results, *problems]))
            self._record_event(
                event, "done", outcome or "requested; the servers will register themselves"
            )

    async def _terminate(self, reconciler: Reconciler, machine: Machine, event: DriverCall) -> None:
        """Remove a drained machine from the registry, and call the driver to terminate it."""
        failure = ""
        try:
            # The removal is refused if the machine has already been removed.
            with contextlib.suppress(ChangeRefused):
                await self.registry.remove(ServerKey(event.pool, machine.server_id))
            await call(
                reconciler.rule.driver, event, self._context.config_directory, parse_response=False
            )
        except GslbError as error:
            failure = str(error)

        reconciler.journal.record_termination(machine, failure, time.monotonic())
        self._save()

        # The call is repeated until it succeeds, so only its first failure is recorded as an event.
        if not failure:
            self._record_event(event, "done", f"{machine.server_id} was drained and terminated")
        elif machine.tries == 1:
            self._record_event(
                event, "failed", f"{machine.server_id} is not terminated yet: {failure}"
            )

    # State and events

    def _restore(self, document: JsonObject) -> None:
        """Read the journals that `_save` wrote."""
        state = from_json(SavedScaling, document)
        self._peers.known = state.peers
        self._saved_journals = dict(state.pools)

    def _save(self) -> bool:
        """Save all journals, and return whether they were written to disk."""
        now = time.monotonic()
        pools = {
            **self._saved_journals,
            **{
                name: reconciler.journal.dump(now) for name, reconciler in self._reconcilers.items()
            },
        }
        state = SavedScaling(pools, self._peers.known)
        saved = self._context.directory.save("scaling", to_json(state))

        # After a failure, the journals stay marked as changed, so that the next tick tries again.
        for reconciler in self._reconcilers.values():
            reconciler.journal.changed = reconciler.journal.changed and not saved
        return saved

    def _describe_call(self, pool: str, action: ScalingAction) -> DriverCall:
        """Return the object that is sent to the driver, and listed in `/scaling`."""
        decision = action.decision
        server = None
        if action.verb == "terminate":
            (machine,) = action.machines
            server = DriverServer(machine.server_id, machine.host, machine.port)

        return DriverCall(
            id=action.id,
            at=iso_time(self._context.unix_s()),
            region=self._context.region,
            node=self._context.node,
            pool=pool,
            action=action.verb,
            count=len(action.machines) if action.request is None else action.request.count,
            servers=None if decision is None else decision.servers,
            desired=None if decision is None else decision.desired,
            reason=None if decision is None else decision.reason,
            trace=() if decision is None else decision.trace,
            server=server,
        )

    def _record_event(self, event: DriverCall, result: EventResult, outcome: str) -> None:
        self.events.append(ScalingEvent(**json_fields(event), result=result, outcome=outcome))
        key = (event.pool, event.action, result)
        self.counts[key] = self.counts.get(key, 0) + 1

        log_event = log.warning if result == "failed" else log.info
        log_event(
            "pool %s: %s %d: %s",
            event.pool,
            event.action,
            event.count,
            result,
            extra={"reason": event.reason or "", "outcome": outcome},
        )

    # Status and metrics

    def find_problems(self, snapshot: NodeSnapshot) -> Iterator[Problem]:
        """Report pools that can't be scaled, and servers that gslb didn't start."""
        region = self._context.region
        for name, reconciler in self._reconcilers.items():
            problems = reconciler.problems()
            if problems:
                text = f"pool {name} in {region} can't be scaled: {'; '.join(problems)}"
                yield Problem("scaling_suspended", f"{region}/{name}", text)

            unknown = reconciler.journal.unknown
            if unknown:
                examples = ", ".join(map(str, unknown[:UNKNOWN_SHOWN]))
                if len(unknown) > UNKNOWN_SHOWN:
                    examples += " …"
                text = (
                    f"the driver of pool {name} lists {counted(len(unknown), 'server')} "
                    f"that gslb didn't start: {examples}"
                )
                yield Problem("unknown_servers", f"{region}/{name}", text)

    def gauge(self, put: Callable[..., None]) -> None:
        for (pool, action, result), count in self.counts.items():
            put("gslb_scaling_events_total", count, pool=pool, action=action, result=result)

    def overview(self) -> ScalingOverview:
        """Return the body of `/scaling`."""
        now = time.monotonic()
        pools = {name: reconciler.describe(now) for name, reconciler in self._reconcilers.items()}
        return ScalingOverview(pools, list(reversed(self.events)))


def offered_servers(
    pool: str, response: Mapping[str, object]
) -> tuple[list[OfferedServer], list[str]]:
    """Parse the driver's response to `up` or `list`.

    Returns:
        The valid servers, and an error message for each invalid entry.
    """
    servers = response.get("servers", [])
    if not isinstance(servers, list):
        return [], ["servers is not a list"]

    offered: list[OfferedServer] = []
    problems = []
    for fields in servers[:OFFERED_MAX]:
        try:
            offered.append(_parse_server(pool, fields))
        except ChangeRefused as error:
            problems.append(f"{fields!r:.200} is not registered: {error}")
    return offered, problems


def _parse_server(pool: str, fields: object) -> OfferedServer:
    """Parse one entry of `servers`. Raises ChangeRefused if it is invalid."""
    if not isinstance(fields, dict):
        raise ChangeRefused("it is not an object", 400)

    # The driver's `id` identifies the start request. The other fields are those of a registration
    # in the admin API.
    settings = {**fields, "pool": pool}
    request_id = settings.pop("id", "")
    server = read(NewServer, json.dumps(settings).encode())
    return OfferedServer(
        server.id,
        server.host,
        server.port,
        request_id if isinstance(request_id, str) else "",
        server.changes(),
    )


def limit_texts(texts: list[str]) -> Iterator[str]:
    """Yield the first PROBLEMS_MAX texts, followed by the number of those omitted."""
    yield from texts[:PROBLEMS_MAX]
    if len(texts) > PROBLEMS_MAX:
        yield f"{len(texts) - PROBLEMS_MAX} more"
