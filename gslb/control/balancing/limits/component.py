"""Shares the rate limits with `scope: shared` among the nodes of a region.

The workers report what they have admitted. This component adds that to the region's counts in Redis,
and charges the requests of the other nodes to the table in which the workers count. See
balancer/limits/rate.py.
"""

import asyncio
import contextlib
import logging
import time
from collections.abc import Callable, Iterator, Mapping
from functools import partial
from itertools import islice

from gslb.balancer.limits.rate import RateCounter, Usage, counter_of
from gslb.common.events import emit
from gslb.common.logs import is_repeat
from gslb.common.tasks import keep_running, run_once
from gslb.control.cluster.members import Members
from gslb.control.plans.component import Plans
from gslb.errors import StoreUnavailable
from gslb.model import Plan, RateLimit
from gslb.model.problems import Problem, Subject
from gslb.model.regions import OwnHost
from gslb.runtime.component import Component, NodeSnapshot
from gslb.runtime.context import NodeContext
from gslb.runtime.messages import LimitUsage
from gslb.runtime.publisher import Publisher
lazy from gslb.control.balancing.limits.redis import RedisLimits

BATCH_MAX = 1024  # counters in one script
PENDING_MAX = 16_384  # counters that wait for Redis; further ones are only counted locally
RETRY_S = 1.0  # how often an idle or unavailable Redis is tested
# Beyond this round trip, a burst is over before the nodes hear of each other.
DISTANT_S = 0.05

log = logging.getLogger("gslb.control")


class SharedLimits(Component):
    """Exchanges the counts of a region node's shared rate limits. It is idle at an edge."""

    def __init__(
        self, context: NodeContext, plans: Plans, publisher: Publisher, members: Members
    ) -> None:
        self._context = context
        self._members = members
        self._plans = plans
        publisher.on(LimitUsage, self._receive_usage)
        self._limits: Mapping[str, RateLimit] = {}
        self._counters: dict[str, RateCounter] = {}  # of the shared limits, by name
        self._redis: RedisLimits | None = None
        self._redis_settings: tuple[str, str, str] | None = None
        self._pending: dict[bytes, Usage] = {}  # by the name of the counter, the oldest first
        self._has_pending = asyncio.Event()
        self._task: asyncio.Task[None] | None = None
        self._redis_ok = True

    def configure(self, plan: Plan) -> None:
        """Apply the rate limits of a new Plan, and reconnect to Redis if its settings changed."""
        self._limits = plan.balancer.limits.rates if plan.balancer is not None else {}
        self._counters = {
            name: counter_of(limit, self._context.scoreboard.rate_limits.table)
            for name, limit in self._limits.items()
            if limit.scope == "shared"
        }
        region = plan.balancer.region if plan.balancer is not None else ""
        url = self._redis_url()
        settings = (url, plan.cluster, region) if self._counters and url else None
        if settings != self._redis_settings:
            self._redis_settings = settings
            if self._task is not None:
                self._task.cancel()
            redis = self._redis
            self._redis = None
            if redis is not None:
                run_once("closing Redis", redis.close())
            if settings:
                self._connect(*settings, plan.own_host)

    def _redis_url(self) -> str:
        """Return the URL of the Redis that counts this region's shared limits; "" for none."""
        config = self._plans.config
        balancer = config.balancers.get(self._context.region)
        if balancer is not None and balancer.limits_redis:
            return balancer.limits_redis
        return next(iter(config.state.redis), "")

    def _connect(self, url: str, cluster: str, region: str, own_host: OwnHost) -> None:
        self._redis = RedisLimits(url, cluster, region, own_host)
        self._task = keep_running("sharing rate limits", partial(self._share, self._redis))

    # Counts

    def _receive_usage(self, slot: int, message: LimitUsage) -> None:
        del slot
        if not self._is_connected:
            return
        for usage in message.usage:
            if usage.counter in self._pending:
                self._pending[usage.counter].requests += usage.requests
            elif len(self._pending) < PENDING_MAX:
                self._pending[usage.counter] = usage
            elif not is_repeat("pending rate limits"):
                log.warning(
                    "%d keys of shared rate limits wait for Redis: others are counted locally",
                    PENDING_MAX,
                    extra={"key": "balancer.limits_redis"},
                )
        self._has_pending.set()

    async def _share(self, redis: RedisLimits) -> None:
        """Exchange counts whenever there are any. Without them, keep measuring the round trip."""
        while True:
            try:
                await (self._exchange(redis) if self._pending else redis.ping())
            except StoreUnavailable as error:
                self._log_redis_state(ok=False, reason=str(error))
                self._pending.clear()
            if not self._pending:
                self._has_pending.clear()
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(RETRY_S):
                        await self._has_pending.wait()

    async def _exchange(self, redis: RedisLimits) -> None:
        """Report one batch, and charge what other nodes have added to its counters."""
        counters = self._counters  # a reload may replace them before Redis answers
        oldest = [self._pending.pop(name) for name in list(islice(self._pending, BATCH_MAX))]
        batch = [
            (counters[usage.limit].limit, usage) for usage in oldest if usage.limit in counters
        ]
        if not batch:
            return

        sent_at = time.monotonic()
        nodes = len(self._members.of_region(self._context.region, sent_at)) + 1
        totals = await redis.add(batch, nodes, sent_at)
        for (limit, usage), total in zip(batch, totals, strict=True):
            counters[limit.name].charge_others(usage, total, nodes, sent_at)
        self._log_redis_state(ok=True)

    @property
    def _is_connected(self) -> bool:
        return self._redis is not None and self._redis.round_trip.seconds is not None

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

    def find_problems(self, snapshot: NodeSnapshot) -> Iterator[Problem]:
        if self._redis is not None and self._redis.round_trip.exceeds(DISTANT_S):
            region = self._context.region
            headline = f"Bursts can exceed the shared rate limits of {region}"
            details = (
                f"their Redis is {self._redis.round_trip} away, more than {DISTANT_S * 1000:.0f} ms",
                "put a Redis in this region into `balancer.limits_redis`",
            )
            yield Problem(
                "store_distant", Subject(region=region, aspect="limits"), headline, details
            )

    def gauge(self, put: Callable[..., None]) -> None:
        for name, limit in self._limits.items():
            if limit.scope == "shared":
                put("gslb_limit_shared_ok", self._is_connected, limit=name)

    # Shutdown

    async def stop(self) -> None:
        if self._task is not None:
            self._task.cancel()
        if self._redis is not None:
            await self._redis.close()
