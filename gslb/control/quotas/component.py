"""Grants the workers of a region node their quotas of rate limits.

A limit with `scope: local` is counted here, for all workers. The quotas of a `shared` limit come
from the region's Redis in batches, and balancer/limits/quota_bounds.py limits their effect. While
Redis is unavailable or distant, they are counted here as well. No request waits: a worker spends
the quota that it has (balancer/limits/quota.py).
"""

from __future__ import annotations

import asyncio
import logging
import time
from collections import deque
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from typing import TYPE_CHECKING

from gslb.balancer.limits.quota import ADVANCE_S, QuotaGrant, QuotaRequest
from gslb.balancer.limits.quota_bounds import QuotaBounds
from gslb.balancer.limits.rate import meter_of
from gslb.common.events import emit
from gslb.common.tasks import keep_running, run_once
from gslb.control.plans.component import Plans
from gslb.control.quotas.models import QuotasStatus, RateLimitStatus
from gslb.errors import StateError, StoreUnavailable
from gslb.health.region_reports import REGION
from gslb.model import Plan, RateLimit
from gslb.model.problems import Problem
from gslb.runtime.component import Component, NodeSnapshot
from gslb.runtime.context import NodeContext
from gslb.runtime.messages import QuotaGrants, QuotaRequests
from gslb.runtime.publisher import Publisher
from gslb.store.store import Report

if TYPE_CHECKING:
    from gslb.control.quotas.redis import RedisQuotas

BATCH_MAX = 256  # requests in one script
QUEUE_MAX = 16_384  # requests that wait for Redis; further ones are counted locally
RETRY_S = 1.0  # how often Redis is tested while limits are counted locally
# If a grant took longer, workers would run out of tokens, and refuse requests below the limit.
GRANT_MAX_S = ADVANCE_S
PEER_TIMEOUT_S = 15.0  # a node that has sent no report for this time has no share of the limits
DEFERRED_REPLY = -1  # the message number of grants that arrive from Redis after the immediate reply

log = logging.getLogger("gslb.control")


class Quotas(Component):
    """Answers the workers' requests for quotas, for all rate limits of a region node.

    A quota is a number of tokens that a worker may spend without asking again. An edge has no rate
    limits, so this component is idle there.
    """

    def __init__(self, context: NodeContext, plans: Plans, publisher: Publisher) -> None:
        self._context = context
        self._node = context.node
        self._plans = plans
        self._publisher = publisher
        publisher.on(QuotaRequests, self._receive_requests)
        self._limits: Mapping[str, RateLimit] = {}
        self._bounds: dict[str, QuotaBounds] = {}
        self._peers: dict[str, float] = {}  # the region's other nodes, and when each last reported
        self._redis: RedisQuotas | None = None
        self._redis_settings: tuple[str, str, str] | None = None
        # The requests that wait for Redis, each with the slot of the worker that sent it.
        self._queue: deque[tuple[int, QuotaRequest]] = deque()
        # Tokens that were granted, but not counted in Redis yet. There is at most one entry for
        # each request of the last batch.
        self._pending_charges: list[QuotaRequest] = []
        self._redis_task: asyncio.Task[None] | None = None
        self._test_task: asyncio.Task[None] | None = None
        self._redis_ok = True
        # The number of grants, by limit and source ("node" or "redis").
        self.granted: dict[tuple[str, str], int] = {}

    def configure(self, plan: Plan) -> None:
        """Apply the rate limits of a new Plan, and reconnect to Redis if its settings changed.

        A limit that is unchanged keeps its counters.
        """
        old = self._limits
        self._limits = plan.balancer.limits.rates if plan.balancer is not None else {}
        self._bounds = {
            name: self._bounds[name] if old.get(name) == limit else _bounds_of(limit)
            for name, limit in self._limits.items()
        }
        self._update_node_count()
        has_shared_limits = any(limit.scope == "shared" for limit in self._limits.values())
        region = plan.balancer.region if plan.balancer is not None else ""
        url = self._redis_url()
        settings = (url, plan.cluster, region) if has_shared_limits and url else None
        if settings != self._redis_settings:
            self._redis_settings = settings
            if self._test_task is not None:
                self._test_task.cancel()
            redis = self._redis
            self._redis = None
            if redis is not None:
                run_once("closing Redis", redis.close())
            if settings:
                self._connect(*settings)

    def _redis_url(self) -> str:
        """Return the URL of the Redis that counts this region's shared limits; "" for none."""
        config = self._plans.config
        balancer = config.balancers.get(self._context.region)
        if balancer is not None and balancer.limits_redis:
            return balancer.limits_redis
        return next(iter(config.state.redis), "")

    def _connect(self, url: str, cluster: str, region: str) -> None:
        # This import takes 0.15 s, and many nodes don't need it.
        from gslb.control.quotas.redis import RedisQuotas  # noqa: PLC0415 - see above

        try:
            self._redis = RedisQuotas(url, cluster, region)
        except StateError as error:
            log.error("limits are not shared: %s", error)
            return
        self._test_task = keep_running("testing Redis", partial(self._keep_testing, self._redis))

    async def _keep_testing(self, redis: RedisQuotas) -> None:
        """Connect and measure in the background, so that no grant waits for that."""
        while True:
            if not self._is_redis_usable:
                try:
                    await redis.ping()
                except StoreUnavailable as error:
                    self._log_redis_state(ok=False, reason=str(error))
            if reason := self._distance_problem():
                self._log_redis_state(ok=False, reason=reason)
            await asyncio.sleep(RETRY_S)

    @property
    def _is_redis_usable(self) -> bool:
        """Whether Redis is connected, and near enough."""
        if self._redis is None or self._redis.round_trip.seconds is None:
            return False
        return self._redis.round_trip.seconds <= GRANT_MAX_S

    def _distance_problem(self) -> str:
        """Return why Redis is too far away; "" if it isn't."""
        if self._redis is None or not self._redis.round_trip.exceeds(GRANT_MAX_S):
            return ""
        return (
            f"their Redis is {self._redis.round_trip} away, more than {GRANT_MAX_S * 1000:.0f} ms"
        )

    def receive(self, kind: str, reports: Sequence[Report], now: float) -> None:
        """Count the nodes of this region, which share its limits."""
        senders = [
            report.node
            for report in reports
            if kind == "region" and report.get(REGION) == self._context.region
        ]
        if not self._limits or not senders:
            return
        previous = self._peers
        self._peers = {name: at for name, at in previous.items() if now - at <= PEER_TIMEOUT_S}
        self._peers |= dict.fromkeys(senders, now)
        self._peers.pop(self._node, None)
        if self._peers.keys() != previous.keys():
            self._update_node_count()

    def _update_node_count(self) -> None:
        for bounds in self._bounds.values():
            bounds.set_nodes(len(self._peers) + 1)

    # Requests

    def _receive_requests(self, slot: int, message: QuotaRequests) -> None:
        """Reply to a worker at once with the local grants. Those from Redis follow later."""
        now = time.monotonic()
        grants = []
        for request in message.requests:
            limit = self._limits.get(request.limit)
            if limit is None:
                continue
            if self._is_shared(limit) and len(self._queue) < QUEUE_MAX:
                self._queue.append((slot, request))
            else:
                grants.append(self._grant_locally(request, now))
        self._publisher.send_to(slot, QuotaGrants(message.number, tuple(grants)))
        if self._queue and self._redis_task is None:
            self._redis_task = run_once("quotas by Redis", self._grant_by_redis())

    def _grant_locally(self, request: QuotaRequest, now: float) -> QuotaGrant:
        """Grant a quota from this node's own counters."""
        self._count_grant(request.limit, "node")
        return self._bounds[request.limit].grant(request, now)

    async def _grant_by_redis(self) -> None:
        """Grant quotas until the queue is empty."""
        try:
            while self._queue:
                batch = [self._queue.popleft() for _ in range(min(len(self._queue), BATCH_MAX))]
                batch = [
                    (slot, request) for slot, request in batch if request.limit in self._limits
                ]
                quotas = await self._query_redis([request for _, request in batch])
                grants_by_slot: dict[int, list[QuotaGrant]] = {}
                for index, (slot, request) in enumerate(batch):
                    if request.limit not in self._bounds:  # a reload has removed it meanwhile
                        continue
                    if quotas:
                        grant = self._bounded_grant(request, *quotas[index])
                    else:
                        grant = self._grant_locally(request, time.monotonic())
                    grants_by_slot.setdefault(slot, []).append(grant)
                for slot, grants in grants_by_slot.items():
                    self._publisher.send_to(slot, QuotaGrants(DEFERRED_REPLY, tuple(grants)))
        finally:
            self._redis_task = None

    async def _query_redis(self, requests: Sequence[QuotaRequest]) -> Sequence[tuple[int, float]]:
        """Return the tokens and the delay for each request; nothing if Redis is unavailable."""
        redis = self._redis
        charges = self._pending_charges
        self._pending_charges = []
        if redis is None or not requests or not self._is_redis_usable:
            return ()
        valid_charges = [charge for charge in charges if charge.limit in self._limits]
        try:
            quotas = await redis.grant(
                [(self._limits[request.limit], request) for request in (*requests, *valid_charges)]
            )
        except StoreUnavailable as error:
            self._log_redis_state(ok=False, reason=str(error))
            return ()
        self._log_redis_state(ok=True)
        return quotas[: len(requests)]

    def _bounded_grant(self, request: QuotaRequest, tokens: int, delay_s: float) -> QuotaGrant:
        """Turn a quota from Redis into a grant within this node's bounds.

        Tokens that Redis has not counted are charged there with the next batch.
        """
        self._count_grant(request.limit, "redis")
        grant, uncounted = self._bounds[request.limit].bound(
            request, tokens, delay_s, time.monotonic()
        )
        if uncounted:
            self._pending_charges.append(QuotaRequest(request.limit, request.key, 0, 0, uncounted))
        return grant

    def _count_grant(self, limit: str, source: str) -> None:
        self.granted[limit, source] = self.granted.get((limit, source), 0) + 1

    def _log_redis_state(self, *, ok: bool, reason: str = "") -> None:
        if ok == self._redis_ok:
            return
        self._redis_ok = ok
        if ok:
            text = "rate limits are shared again: Redis is available"
            emit(log, "limits", "shared", "shared", text, level=logging.INFO)
        else:
            text = "shared rate limits are counted locally"
            emit(log, "limits", "shared", "local", text, reason=reason)

    # Status and metrics

    def describe(self) -> QuotasStatus:
        """Return the scope of each limit, and whether it is currently shared."""
        limits = {
            name: RateLimitStatus(limit.scope, self._is_shared(limit))
            for name, limit in self._limits.items()
        }
        return QuotasStatus(limits)

    def _is_shared(self, limit: RateLimit) -> bool:
        return limit.scope == "shared" and self._is_redis_usable

    def find_problems(self, snapshot: NodeSnapshot) -> Iterator[Problem]:
        if reason := self._distance_problem():
            region = self._context.region
            text = (
                f"each node of {region} counts shared rate limits on its own: {reason}. "
                "Put a Redis in this region into `balancer.limits_redis`"
            )
            yield Problem("store_distant", f"{region} limits", text)

    def gauge(self, put: Callable[..., None]) -> None:
        for name, limit in self._limits.items():
            if limit.scope == "shared":
                put("gslb_limit_shared_ok", self._is_shared(limit), limit=name)
        for (name, source), count in self.granted.items():
            put("gslb_limit_quotas_total", count, limit=name, source=source)

    # Shutdown

    async def stop(self) -> None:
        for task in (self._redis_task, self._test_task):
            if task is not None:
                task.cancel()
        if self._redis is not None:
            await self._redis.close()


def _bounds_of(limit: RateLimit) -> QuotaBounds:
    offset_s = 0.0
    if limit.algorithm == "sliding_window":
        offset_s = (time.time() - time.monotonic()) % limit.period_s
    return QuotaBounds(meter_of(limit), offset_s)
