"""Measures pools, and calls a driver (a webhook or a command) to start and stop servers.

The decisions are made in reconciler.py.
"""

import asyncio
import contextlib
import json
import logging
import time
from collections import deque
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import replace

from gslb.admin.request_schema import read
from gslb.common.events import emit
from gslb.common.json_documents import JsonObject, from_json, json_fields, to_json
from gslb.common.logs import is_repeat
from gslb.common.tasks import Contained, run_once
from gslb.common.text import counted, quoted, some_names
from gslb.control.balancing.autoscaling.models import (
    SCALING,
    ListedServer,
    SavedPool,
    SavedScaling,
)
from gslb.control.balancing.autoscaling.pool_views import PoolViews
from gslb.control.balancing.autoscaling.reconciler import PoolView, Reconciler
from gslb.control.balancing.autoscaling.region_peers import partition, remembered_peers, uncertainty
from gslb.control.balancing.autoscaling.responses import DriverCall, ScalingEvent, ScalingOverview
from gslb.control.balancing.servers.component import ServerRegistry
from gslb.control.balancing.servers.models import NewServer
from gslb.control.cluster.members import Members, ranked
from gslb.control.cluster.nodes.old_worker_feed import OldWorkerFeed
from gslb.control.health.serving_monitor import ServingMonitor
from gslb.control.hooks import HookFailed, call
from gslb.errors import ChangeRefused, GslbError
from gslb.health.regions.serving import unserving_nodes
from gslb.model import MAINTENANCE, Balancer, Plan, ServerKey
from gslb.model.problems import Problem, Subject
from gslb.model.units import iso_time
from gslb.runtime.component import Component, NodeSnapshot
from gslb.runtime.context import NodeContext

TICK_S = 1.0
EVENTS_MAX = 100

log = logging.getLogger("gslb.scaling")


class Autoscaler(Component):
    """Starts and stops servers for the pools of a region node that have a scaling rule.

    Args:
        context: The identity, the clock and the state directory of the node.
        registry: The registry to which new servers are added.
        views: Measures the pools.
        members: The other nodes.
        serving: Knows which of them reach a pool.
        old_workers: The workers from before a restart.
    """

    def __init__(
        self,
        context: NodeContext,
        registry: ServerRegistry,
        views: PoolViews,
        members: Members,
        serving: ServingMonitor,
        old_workers: OldWorkerFeed,
    ) -> None:
        self._context = context
        self._registry = registry
        self._views = views
        self._members = members
        self._serving = serving
        self._old_workers = old_workers
        self._peers: tuple[str, ...] = ()  # see SavedScaling
        self._partition = ""
        self._reconcilers: dict[str, Reconciler] = {}
        self._saved = SavedScaling()
        self._balancer: Balancer | None = None
        self._calls: set[asyncio.Task[None]] = set()
        self._events = deque[ScalingEvent](maxlen=EVENTS_MAX)

        context.directory.restore("scaling", self._restore)
        registry.removed.connect(self._on_servers_removed)

    # Lifecycle

    def configure(self, plan: Plan) -> None:
        """Apply a Plan. A pool whose rule is unchanged keeps its measurements."""
        self._balancer = plan.balancer
        pools = {} if plan.balancer is None else plan.balancer.pools
        previous = self._reconcilers
        self._reconcilers = {}
        for name, pool in pools.items():
            if pool.scaling is not None:
                saved = self._saved.pools.get(name, SavedPool())
                self._reconcilers[name] = previous.get(name) or Reconciler(pool.scaling, saved)
                self._reconcilers[name].configure(pool.scaling)

    async def run(self) -> None:
        """Scale the pools until it is cancelled. A slow driver delays only its own pool."""
        while True:
            await asyncio.sleep(TICK_S)
            self._peers = self.peers()
            if self._balancer is None or not self._reconcilers:
                self._save()  # changes of the registry need the peers, too
                continue
            now = time.monotonic()
            self._partition = partition(self._members, self._peers, now)
            problem = self._partition or uncertainty(self._members, self._peers, now)
            for pool, view in self._views.measure(self._balancer, self._reconcilers):
                with Contained(f"the scaling of pool {pool}"):
                    self._scale(pool, self._with_peers(pool, view, problem, now), now)
            # Save first. After a crash, a draining server would look like an operator's change.
            self._save()
            await self._context.directory.wait_until_saved("scaling")
            for pool, reconciler in self._reconcilers.items():
                if not reconciler.is_following:
                    await self._update_registry(pool, reconciler, now)

    async def stop(self) -> None:
        for task in tuple(self._calls):
            task.cancel()

    def _scale(self, pool: str, view: PoolView, now: float) -> None:
        reconciler = self._reconcilers[pool]
        leader = view.peers.get(view.leader)
        view = replace(
            view,
            has_old_workers=self._old_workers.may_use(pool),
            is_following=leader is not None and not leader.has_local_servers,
        )
        if decision := reconciler.decide(view, now):
            text = f"from {decision.servers} to {decision.desired} servers: {decision.reason}"
            self._record_event(pool, decision.action, text, decision.trace)
        if request := reconciler.begin_call(self._context.region, pool, now):
            task = run_once("scaling", self._call_driver(reconciler, request))
            self._calls.add(task)
            task.add_done_callback(self._calls.discard)

    async def _call_driver(self, reconciler: Reconciler, request: DriverCall) -> None:
        try:
            await self._context.directory.wait_until_saved("scaling")
            response = await call(reconciler.rule.driver, request, self._context.config_directory)
            servers = _listed_servers(request.pool, response)
        except HookFailed as error:
            reconciler.record_failure(str(error), time.monotonic())
            self._record_event(request.pool, "failed", f"the driver failed: {quoted(str(error))}")
            return
        except BaseException:  # a call without a result would block the pool
            reconciler.record_failure("interrupted", time.monotonic())
            raise

        reconciler.record_response(request, servers, time.monotonic())
        tasks = []
        if request.drained:
            tasks.append(f"stop {some_names(request.drained)}")
        if request.desired:
            tasks.append(f"run {counted(request.desired, 'server')}")
        if tasks:
            text = f"asked the driver to {' and '.join(tasks)}; it now lists {len(servers)}"
            self._record_event(request.pool, "called", text)

    # The other nodes of the region

    def peers(self) -> tuple[str, ...]:
        """Return those that may be running, even if this node has restarted without Redis."""
        return remembered_peers(self._members, self._peers, time.monotonic())

    def report(self) -> Mapping[str, object]:
        now = time.monotonic()
        pools = {name: json_fields(one.report(now)) for name, one in self._reconcilers.items()}
        return {SCALING.name: pools} if pools else {}

    def _with_peers(self, name: str, view: PoolView, problem: str, now: float) -> PoolView:
        """Return `view` with the reports of the region's other nodes added."""
        active = max(view.load.active, 1)
        connections = view.load.connections or 0.0
        requests = view.load.requests or 0.0

        # The load in a view is an average per active server, but nodes exchange totals.
        own_load = round(connections * active, 3), round(requests * active, 3)
        self._reconcilers[name].own_load = own_load
        peers = {
            member.node: member.get(SCALING)[name]
            for member in self._members.of_region(self._context.region, now)
            if name in member.get(SCALING)
        }
        unserving = unserving_nodes(self._serving.reports(self._context.region, now), name)
        leader = ranked([self._context.node, *peers], prefer=lambda node: node in unserving)[0]
        for peer in peers.values():
            peer_connections, peer_requests = peer.load
            connections += peer_connections / active
            requests += peer_requests / active

        return replace(
            view,
            load=replace(view.load, connections=connections, requests=requests),
            peers=peers,
            serving_peers=peers.keys() - unserving,
            leader=leader if leader in peers else "",
            problem=view.problem or problem,
        )

    # The registry

    async def _update_registry(self, pool: str, reconciler: Reconciler, now: float) -> None:
        for server in reconciler.to_register():
            key = ServerKey(pool, server.server_id)
            with _logging_failure("register", key):
                if await self._registry.register(
                    key, *server.address, server.settings, from_driver=True
                ):
                    emit(log, "server", str(key), "registered", level=logging.INFO)
        for server_id in reconciler.to_drain():
            key = ServerKey(pool, server_id)
            with _logging_failure("drain", key):
                await self._registry.change(key, {"status": MAINTENANCE})
        for server_id in reconciler.to_remove(now):
            key = ServerKey(pool, server_id)
            with _logging_failure("remove", key):
                await self._registry.remove(key)

    def _on_servers_removed(self, keys: Collection[ServerKey]) -> None:
        for key in keys:
            if key.pool in self._reconcilers:
                self._reconcilers[key.pool].dismiss(key.server)
        self._save()

    # State and events

    def _restore(self, document: JsonObject) -> None:
        self._saved = from_json(SavedScaling, document)
        self._peers = self._saved.peers

    def _save(self) -> None:
        # A pool that has lost its rule stays in the file if it has servers, which may still run.
        pools = {name: pool for name, pool in self._saved.pools.items() if pool.servers}
        pools |= {name: reconciler.saved() for name, reconciler in self._reconcilers.items()}
        state = SavedScaling(pools, self._peers)
        if state != self._saved:
            self._saved = state
            self._context.directory.save("scaling", to_json(state))

    def _record_event(self, pool: str, action: str, text: str, trace: Sequence[str] = ()) -> None:
        at = iso_time(self._context.unix_s())
        self._events.append(ScalingEvent(at=at, pool=pool, action=action, text=text, trace=trace))
        if pool in self._reconcilers:  # the driver may answer after the pool was removed
            self._reconcilers[pool].event_counts[action] += 1
        log.log(logging.WARNING if action == "failed" else logging.INFO, "pool %s: %s", pool, text)

    # Status and metrics

    def find_problems(self, snapshot: NodeSnapshot) -> Iterator[Problem]:
        """Report pools that can't be scaled."""
        region = self._context.region
        for name, reconciler in self._reconcilers.items():
            problems = reconciler.problems(snapshot.now)
            if self._partition:
                problems.append(self._partition)
            if problems:
                headline = f"Pool {name} in {region} can't be scaled"
                subject = Subject(region=region, pool=name)
                yield Problem("scaling_suspended", subject, headline, tuple(problems))

    def gauge(self, put: Callable[..., None]) -> None:
        for pool, reconciler in self._reconcilers.items():
            for action, count in reconciler.event_counts.items():
                put("gslb_scaling_events_total", count, pool=pool, action=action)

    def overview(self) -> ScalingOverview:
        """Return the body of `/scaling`."""
        now = time.monotonic()
        pools = {name: reconciler.describe(now) for name, reconciler in self._reconcilers.items()}
        return ScalingOverview(pools, list(reversed(self._events)))


@contextlib.contextmanager
def _logging_failure(verb: str, key: ServerKey) -> Iterator[None]:
    """Log a failed change of the registry once. The next tick tries it again."""
    try:
        yield
    except GslbError as error:
        if not is_repeat("scaling", verb, key):
            log.warning("can't %s server %s", verb, key, extra={"reason": str(error)})


def _listed_servers(pool: str, response: JsonObject) -> list[ListedServer]:
    """Parse the driver's response. Each server has the fields of a registration in the admin API.

    Raises:
        HookFailed: If any part is invalid, because a skipped server would count as stopped.
    """
    entries = response.get("servers")
    if not isinstance(entries, list) or not all(isinstance(entry, dict) for entry in entries):
        raise HookFailed(
            "the response has no list of objects in `servers`: see docs/howto/servers.md"
        )
    servers = []
    for entry in entries:
        try:
            server = read(NewServer, json.dumps({**entry, "pool": pool}).encode())
        except ChangeRefused as error:
            raise HookFailed(f"invalid server {entry!r:.200}: {error}") from error
        servers.append(ListedServer(server.id, (server.host, server.port), server.changes()))
    return servers
