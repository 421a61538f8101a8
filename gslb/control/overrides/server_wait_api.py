"""Serves `GET /server-wait`, which `gslb drain --wait` and `gslb undrain --wait` poll.

Each node of a region has its own requests and checks, and an operator may reach only an edge. So
edge-1 names the command in its report, eu-west/a and eu-west/b answer in theirs, and edge-1 returns
both answers. They carry the command's random id, so that one from an earlier deployment never
counts. server_wait.py has the conditions for servers. For a node, only that node answers, by
node_wait.py.
"""

import asyncio
import time
from collections.abc import Callable, Iterator, Mapping
from dataclasses import replace

from gslb.admin.handlers import Operations
from gslb.admin.operators import SERVER_WAIT
from gslb.balancer.server_stats import ServerStats
from gslb.common.json_documents import json_fields
from gslb.common.text import some_names
from gslb.control.cluster.members import Members
from gslb.control.cluster.nodes.old_worker_feed import OldWorkerFeed
from gslb.control.health.servers.monitor import ServerMonitor
from gslb.control.overrides.drain_progress import SESSION_IDLE_S, DrainProgress
from gslb.control.overrides.effects import server_keys
from gslb.control.overrides.models import (
    SERVER_WAITS,
    WAIT_PROGRESS,
    WAITS_MAX,
    ServerWaitQuery,
    ServerWaitStatus,
    WaitRequest,
)
from gslb.control.overrides.node_wait import NodeWait
from gslb.control.overrides.server_wait import ServerEvidence, ServerWait, WaitProgress
from gslb.control.plans.component import Plans
from gslb.errors import ChangeRefused
from gslb.health.overrides.targets import matches, parse_target
from gslb.model import OverrideTarget, ServerKey, State
from gslb.model.breakers import BreakerPhase
from gslb.runtime.component import Component
from gslb.runtime.context import NodeContext
from gslb.runtime.publisher import Publisher
from gslb.runtime.shared_memory import STATUS_NUMBER

POLL_TIMEOUT_S = 15.0  # a command that hasn't polled for this time has ended
INTERVAL_S = 0.5
# The pause after each observation, as a multiple of the time that it took. A command may ask
# about thousands of servers, which must not take more than a tenth of control's time.
PAUSE_FACTOR = 10


class ServerWaits(Component):
    """Passes on the waiting commands of this node, and answers those for its own region."""

    def __init__(
        self,
        context: NodeContext,
        plans: Plans,
        publisher: Publisher,
        members: Members,
        monitor: ServerMonitor,
        stats_of: Callable[[ServerKey], ServerStats],
        old_workers: OldWorkerFeed,
        drain: DrainProgress,
    ) -> None:
        self._context = context
        self._plans = plans
        self._publisher = publisher
        self._members = members
        self._old_workers = old_workers
        self._drain = drain
        self._monitor = monitor
        self._stats_of = stats_of
        # The commands that poll this node, by id, each with the time of its last request.
        self._polling: dict[str, tuple[WaitRequest, float]] = {}
        self._progress: dict[str, WaitProgress] = {}
        self._has_requests = asyncio.Event()
        members.watch(lambda _: self._has_requests.set(), SERVER_WAITS)

    def report(self) -> Mapping[str, object]:
        fields = {
            SERVER_WAITS.name: [json_fields(request) for request in self._own_requests()],
            WAIT_PROGRESS.name: {key: json_fields(one) for key, one in self._progress.items()},
        }
        return {name: value for name, value in fields.items() if value}

    # The node that a command polls

    def add_routes(self, api: Operations) -> None:
        api.get(
            SERVER_WAIT,
            "Whether servers or a node are spare, idle, healthy or up; it needs the scope `operate`",
            self._poll,
        )

    def _poll(self, query: ServerWaitQuery) -> ServerWaitStatus:
        now = time.monotonic()
        try:
            target = parse_target(query.target)
        except ValueError as error:
            raise ChangeRefused(str(error), 400, "target") from None
        if not self._members.knows_enough(now):
            raise ChangeRefused("it doesn't hear the other nodes through Redis", 503)
        if len(self._own_requests()) >= WAITS_MAX and query.id not in self._polling:
            raise ChangeRefused(f"{WAITS_MAX} other commands are waiting for servers", 503)

        request = WaitRequest(query.id, str(target), query.until)
        known, _ = self._polling.get(query.id, (request, now))
        if known != request:
            raise ChangeRefused("this id has another target or condition", 409, "id")
        self._polling[query.id] = request, now
        self._has_requests.set()
        regions = [name for name in self._plans.config.balancers if matches(target.region, name)]
        answers = {name: self._answers(name, query.id, now) for name in regions}
        if (node := request.target) in answers.get(target.region, ()):
            answers = {target.region: {node: answers[target.region][node]}}
        return ServerWaitStatus(answers)

    def _own_requests(self) -> list[WaitRequest]:
        now = time.monotonic()
        self._polling = {
            key: (request, polled_at)
            for key, (request, polled_at) in self._polling.items()
            if now - polled_at < POLL_TIMEOUT_S
        }
        return [request for request, _ in self._polling.values()]

    def _answers(self, region: str, wait_id: str, now: float) -> dict[str, WaitProgress | None]:
        answers: dict[str, WaitProgress | None] = dict.fromkeys(self._silent_nodes(region, now))
        for member in self._members.of_region(region, now):
            answers[member.node] = member.get(WAIT_PROGRESS).get(wait_id)
        if region == self._context.region:
            answers[self._context.node] = self._progress.get(wait_id)
        return answers

    def _silent_nodes(self, region: str, now: float) -> list[str]:
        """Return the nodes that may have lost only Redis, and still use the servers."""
        return [
            member.node
            for member in self._members.known.values()
            if member.region == region and not member.is_alive(now) and not member.has_left
        ]

    # The nodes of the region

    async def run(self) -> None:
        waits: dict[WaitRequest, ServerWait | NodeWait] = {}
        while self._context.region:
            await self._has_requests.wait()
            waits = {
                request: waits.get(request) or self._begin(request)
                for request in self._requests_for_region()
            }
            if not waits:
                self._has_requests.clear()
            progress = {}
            for request, wait in waits.items():
                now = time.monotonic()
                progress[request.id] = self._observe(request, wait, now)
                await asyncio.sleep(PAUSE_FACTOR * (time.monotonic() - now))
            self._progress = progress
            await asyncio.sleep(INTERVAL_S)

    def _begin(self, request: WaitRequest) -> ServerWait | NodeWait:
        is_for_node = request.target == self._context.node and not self._servers(request)
        kind = NodeWait if is_for_node else ServerWait
        return kind(request.until, time.monotonic())

    def _observe(
        self, request: WaitRequest, wait: ServerWait | NodeWait, now: float
    ) -> WaitProgress:
        if isinstance(wait, NodeWait):
            return wait.observe(self._drain.node_evidence(now), now)
        servers = self._servers(request)
        are_current = self._are_workers_current({key.pool for key in servers})
        progress = wait.observe(servers, now, are_workers_current=are_current)
        # The polled node doesn't know those that fell silent before it started.
        if silent := self._silent_nodes(self._context.region, now):
            return replace(progress, pending=f"doesn't hear {some_names(silent)}")
        return progress

    def _requests_for_region(self) -> list[WaitRequest]:
        requests = self._own_requests()
        # Silent members count, because nothing wakes `run` when one returns with the same values.
        for member in reversed(self._members.known.values()):
            requests += member.get(SERVER_WAITS)
        region = self._context.region
        ours = [
            one
            for one in dict.fromkeys(requests)
            if matches(OverrideTarget.parse(one.target).region, region)
        ]
        return ours[:WAITS_MAX]

    def _are_workers_current(self, pools: set[str]) -> bool:
        scoreboard = self._context.scoreboard
        numbers = {row.header[STATUS_NUMBER] for row in scoreboard.workers}
        return numbers == {self._publisher.number} and not any(
            map(self._old_workers.may_use, pools)
        )

    def _servers(self, request: WaitRequest) -> dict[ServerKey, ServerEvidence]:
        target = OverrideTarget.parse(request.target)
        pattern = str(ServerKey(target.pool, target.server or "*"))
        keys = [key for key in server_keys(self._plans.plan) if matches(pattern, str(key))]
        served_pools = {key.pool for key in set(self._usable_servers()).difference(keys)}
        return {key: self._evidence(key, has_substitute=key.pool in served_pools) for key in keys}

    def _usable_servers(self) -> Iterator[ServerKey]:
        balancer = self._plans.plan.balancer
        assert balancer is not None
        for pool in balancer.pools.values():
            for server in pool.servers:
                key = ServerKey(pool.name, server.id)
                state = self._publisher.status.servers.get(str(key), State.UP)
                if server.weight and state is State.UP and not self._is_breaker_open(key):
                    yield key

    def _is_breaker_open(self, key: ServerKey) -> bool:
        breaker = self._publisher.status.breakers.get(str(key))
        return breaker is not None and breaker.phase is BreakerPhase.OPEN

    def _evidence(self, key: ServerKey, *, has_substitute: bool) -> ServerEvidence:
        balancer = self._plans.plan.balancer
        assert balancer is not None
        status = self._publisher.status
        _, check_result = self._monitor.health.by_health(str(key)) or (None, None)
        return ServerEvidence(
            state=status.servers.get(str(key), State.UP),
            stats=self._stats_of(key),
            check_result=check_result,
            passed_at=self._monitor.health.passed_at(str(key)),
            is_standby=self._monitor.health.is_standby(str(key)),
            has_substitute=has_substitute,
            is_breaker_open=self._is_breaker_open(key),
            session_idle_s=SESSION_IDLE_S if balancer.pools[key.pool].sticky else None,
        )
