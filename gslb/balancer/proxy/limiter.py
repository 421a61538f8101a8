"""The limits of one worker's proxy: rate limits, concurrency limits and load shedding.

`RouteLimits.admit` checks a request against all limits of its route. The `Limiter` holds the state
of all limits, and keeps it across new Plans. It requests quotas of shared rate limits from control
in batches; no request waits for them.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping, Sequence
from hashlib import blake2b
from typing import NamedTuple

from gslb.balancer.limits.concurrency import ConcurrencyLimiter, GradientLimit
from gslb.balancer.limits.load_shedding import CRITICAL, PRIORITIES, LoadShedder, rank_of
from gslb.balancer.limits.quota import REQUESTS_MAX, QuotaGrant, QuotaRequest, QuotaSpender
from gslb.balancer.limits.rate import LimitKey, LocalRateLimiter, meter_of
from gslb.common.limit_log import LimitLog
from gslb.common.metrics import LIMITED
from gslb.common.telemetry import Cells, Counters
from gslb.http.own_responses import RETRY_AFTER_S
from gslb.http.probe_token import has_token
from gslb.http.request import Request
from gslb.model import Balancer, BuiltinLimit, ConcurrencyLimit, Limits, RateLimit, Route

FLUSH_S = 0.004  # quota requests are collected for this time, and sent in one message
CONTROL_TIMEOUT_S = 1.0  # control counts as unreachable if it doesn't answer for this time
PING = 0  # the number of a message without quota requests: it tests whether control answers
MICROSECONDS = 1_000_000
SHEDDING = "shedding"  # refusals because of lag are counted under this name of a limit


class Refusal(NamedTuple):
    """The response to a request that a limit refuses. `reason` is in `own_responses.ERRORS`."""

    status: int
    reason: str
    fields: bytes


class RateLimiter:
    """One rate limit in one worker."""

    __slots__ = ("counter", "key", "limit", "policy", "spender")

    def __init__(self, limit: RateLimit, workers: int) -> None:
        """A node's only worker counts an unshared limit exactly. Otherwise it spends quotas."""
        self.limit = limit
        self.key = LimitKey(limit.key, limit.prefix)
        self.spender: QuotaSpender | None = None
        self.counter: LocalRateLimiter | QuotaSpender
        if workers > 1 or limit.scope == "shared":
            self.spender = QuotaSpender(limit, workers)
            self.counter = self.spender
        else:
            self.counter = LocalRateLimiter(meter_of(limit))
        quota, window_s = self.counter.meter.quota_and_window
        self.policy = b'RateLimit-Policy: "%b";q=%d;w=%d\r\n' % (
            limit.name.encode(),
            quota,
            window_s,
        )

    def refusal(self, key: bytes, wait_s: float, now: float) -> Refusal:
        """Build the response for a request over the limit.

        It has Retry-After (RFC 9110 §10.2.3), and the RateLimit fields of
        draft-ietf-httpapi-ratelimit-headers-09.
        """
        seconds = max(1, math.ceil(wait_s))
        left, _ = self.counter.left(key, now)
        fields = b'Retry-After: %d\r\n%bRateLimit: "%b";r=%d;t=%d\r\n' % (
            seconds,
            self.policy,
            self.limit.name.encode(),
            left,
            seconds,
        )
        return Refusal(self.limit.status, "rate_limited", fields)


_BUSY = b"Retry-After: %d\r\n" % RETRY_AFTER_S
_FULL = {1: "overloaded", 2: "concurrency_limited"}  # by the result of `ConcurrencyLimiter.enter`


class RouteLimits:
    """The limits for the requests of one route.

    Args:
        route: The route.
        names: The names of the limits, in the order in which they are checked.
        limiter: Holds their state.
        check_overload: Shed load, too.
    """

    __slots__ = (
        "_check_overload",
        "_concurrency",
        "_count_refusal",
        "_flush_soon",
        "_header",
        "_id",
        "_limiter",
        "_rank",
        "_rates",
        "_shedder",
    )

    def __init__(
        self, route: Route, names: Sequence[str], limiter: Limiter, *, check_overload: bool = True
    ) -> None:
        self._check_overload = check_overload
        self._rates = tuple(limiter.rates[name] for name in names if name in limiter.rates)
        self._concurrency = tuple(
            limiter.concurrency[name] for name in names if name in limiter.concurrency
        )
        # Identifies the route in the same way on every node.
        self._id = blake2b(repr(route).encode(), digest_size=8).hexdigest().encode()
        self._rank = PRIORITIES[route.priority]
        self._limiter = limiter
        self._shedder = limiter.shedder
        shedding = limiter.shedder.shedding
        self._header = b""
        if shedding is not None and shedding.header:
            self._header = shedding.header.lower().encode()
        self._count_refusal = limiter.count_refusal
        self._flush_soon = limiter.flush_soon

    @property
    def needed(self) -> bool:
        """Whether there is any limit besides load shedding."""
        return bool(self._rates or self._concurrency)

    def admit(
        self, request: Request, trusted: bool, now: float
    ) -> tuple[ConcurrencyLimiter, ...] | Refusal:
        """Check a request against all limits.

        Args:
            request: The request as the client sent it.
            trusted: Whether a header field may raise its priority.
            now: Monotonic seconds.

        Returns:
            The refusal, or the concurrency limits that now count the request. The caller must
            `leave` each of them once.
        """
        shedder = self._shedder
        rank = self._rank
        if self._header:
            rank = rank_of(rank, request.header(self._header), trusted)
        if shedder.shedding is not None and has_token(request.head, self._limiter.probe_tokens):
            rank = CRITICAL  # otherwise overload would take a healthy service down
        if rank != CRITICAL and self._check_overload and shedder.refuses(rank):
            return self._refuse(SHEDDING, Refusal(503, "overloaded", _BUSY))
        for rate in self._rates:
            key = rate.key.of(request, self._id)
            wait_s = rate.counter.admit(key, now)
            if rate.spender is not None and rate.spender.wanted:
                self._flush_soon()
            if wait_s:
                return self._refuse(rate.limit.name, rate.refusal(key, wait_s, now))
        for number, limiter in enumerate(self._concurrency):
            full = limiter.enter(shedder.shares[rank])
            if full:
                for earlier in self._concurrency[:number]:
                    earlier.leave(None)
                return self._refuse(limiter.name, Refusal(503, _FULL[full], _BUSY))
        return self._concurrency

    def _refuse(self, name: str, refusal: Refusal) -> Refusal:
        self._count_refusal(name, refusal.reason)
        return refusal


class Limiter:
    """All limits of one worker's proxy.

    Args:
        clock: Returns monotonic seconds.
        workers: The number of the node's workers.
        others: The cells of the other workers.
        call_later: The event loop's method.
    """

    def __init__(
        self,
        clock: Callable[[], float],
        workers: int,
        others: Sequence[Cells],
        call_later: Callable[..., object],
        limit_log: LimitLog,
        request_quotas: Callable[[int, tuple[QuotaRequest, ...]], bool],
    ) -> None:
        self._clock = clock
        self._workers = workers
        self._others = others
        self._call_later = call_later
        # Sends quota requests to control under a number; False if control is unreachable.
        self._request_quotas = request_quotas
        self.rates: dict[str, RateLimiter] = {}
        self.concurrency: dict[str, ConcurrencyLimiter] = {}
        self.shedder = LoadShedder(None)
        self.limit_log = limit_log
        self.probe_tokens: Sequence[bytes] = ()  # see Plan
        self._limits = Limits()
        self._spenders: dict[str, QuotaSpender] = {}
        self._flushing = False
        self._number = 0
        self._unanswered: dict[int, float] = {}  # when messages were sent, by their number
        self._cleared: set[int] = set()  # cells that this process has set to 0

    # Plans

    def configure(self, balancer: Balancer, counters: Counters) -> None:
        """Take a new Plan. Limits that have not changed keep their state."""
        old = self._limits
        new = balancer.limits
        old_rates = self.rates
        self.rates = {}
        for name, limit in new.rates.items():
            if old.rates.get(name) == limit:
                self.rates[name] = old_rates[name]
            else:
                self.rates[name] = RateLimiter(limit, self._workers)
        self._spenders = {
            name: rate.spender for name, rate in self.rates.items() if rate.spender is not None
        }
        if old.shedding != new.shedding:
            self.shedder = LoadShedder(new.shedding)
        self._configure_concurrency(old.concurrency, new.concurrency, counters)
        self._limits = new
        self._count_into(counters)

    def _configure_concurrency(
        self,
        old: Mapping[str, ConcurrencyLimit],
        new: Mapping[str, ConcurrencyLimit],
        counters: Counters,
    ) -> None:
        """Running requests stay counted in the limit's cell. An adaptive limit keeps its state."""
        concurrency: dict[str, ConcurrencyLimiter] = {}
        for name, limit in new.items():
            cell = counters.index("gslb_limit_active_requests", limit=name)
            gradient = None
            if limit.adaptive is not None:
                previous = self.concurrency.get(name)
                if previous is not None and old.get(name) == limit:
                    gradient = previous.gradient
                gradient = gradient or GradientLimit(limit.adaptive, self._workers, self._clock())
            if cell not in self._cleared:
                self._cleared.add(cell)
                counters.cells[cell] = 0  # a worker that died may have left its number
            concurrency[name] = ConcurrencyLimiter(
                name, limit.limit_max, gradient, counters.cells, cell, self._others
            )
        self.concurrency = concurrency

    def _count_into(self, counters: Counters) -> None:
        self._cells = counters.cells
        names = (*self._limits.names, SHEDDING)
        self._refusals = {
            (name, reason): counters.index("gslb_http_limited_total", limit=name, reason=reason)
            for name in names
            for reason in LIMITED
        }
        index = counters.index
        adaptive = [
            name for name, limiter in self.concurrency.items() if limiter.gradient is not None
        ]
        self._limit_cells = {name: index("gslb_limit_concurrency", limit=name) for name in adaptive}
        self._key_cells = {name: index("gslb_limit_keys", limit=name) for name in self.rates}
        self._lag_cell = index("gslb_http_loop_lag_microseconds")

    def route_limits(self, route: Route, pool_limits: Sequence[str]) -> RouteLimits:
        """Return the global limits, those of the route, and those of its only pool."""
        names = tuple(dict.fromkeys((*self._limits.for_all, *route.limits, *pool_limits)))
        return RouteLimits(route, names, self)

    def pool_limits(self, route: Route, pool_limits: Sequence[str]) -> RouteLimits:
        """Return the limits of one of the route's pools, without those of `route_limits`."""
        passed = {*self._limits.for_all, *route.limits}
        names = tuple(dict.fromkeys(name for name in pool_limits if name not in passed))
        return RouteLimits(route, names, self, check_overload=False)

    def count_refusal(self, name: str, reason: str) -> None:
        self._cells[self._refusals[name, reason]] += 1
        if name == SHEDDING:
            self.limit_log.reached(BuiltinLimit.WORKER_CPU)
        else:
            self.limit_log.reached(BuiltinLimit.CONFIGURED_LIMIT, limit_name=name)

    # Quotas

    def flush_soon(self) -> None:
        """Request quotas after FLUSH_S, together for all limits that are low on tokens."""
        if not self._flushing:
            self._flushing = True
            self._call_later(FLUSH_S, self._flush)

    def _flush(self) -> None:
        """Send the quota requests to control. If that fails, this worker counts by itself."""
        self._flushing = False
        requests: list[QuotaRequest] = []
        for spender in self._spenders.values():
            requests += spender.take_requests(REQUESTS_MAX - len(requests))
        if not requests:
            return
        self._number += 1
        if not self._request_quotas(self._number, tuple(requests)):
            self._use_local()
            return
        self._unanswered[self._number] = self._clock()
        if any(spender.wanted for spender in self._spenders.values()):
            self.flush_soon()

    def take_grants(self, number: int, grants: Sequence[QuotaGrant]) -> None:
        """Take control's answer to the quota requests that were sent as `number`."""
        now = self._clock()
        if self._unanswered.pop(number, None) is not None and number == PING:
            for spender in self._spenders.values():
                spender.use_shared()
        for grant in grants:
            if grant.limit in self._spenders:
                self._spenders[grant.limit].granted(grant.key, grant.given, grant.delay_s, now)

    def _use_local(self) -> None:
        self._unanswered.clear()
        for spender in self._spenders.values():
            spender.use_local()

    def _check_control(self, now: float) -> None:
        """Detect that control has stopped answering, and by PING that it answers again."""
        if not self._spenders:
            return
        if any(now - since > CONTROL_TIMEOUT_S for since in self._unanswered.values()):
            self._use_local()
        local = any(spender.local is not None for spender in self._spenders.values())
        if local and not self._unanswered and self._request_quotas(PING, ()):
            self._unanswered[PING] = now

    # Time

    def tick(self, now: float, late_s: float) -> None:
        """Update the adaptive limits and the metrics. `late_s` is how long work waits for CPU."""
        self.shedder.measure(late_s)
        cells = self._cells
        for name, limiter in self.concurrency.items():
            if limiter.gradient is not None:
                limiter.gradient.tick(now)
                cells[self._limit_cells[name]] = int(limiter.gradient.limit)
        for name, rate in self.rates.items():
            cells[self._key_cells[name]] = len(rate.counter)
        cells[self._lag_cell] = int(self.shedder.lag_s * MICROSECONDS)
        self._check_control(now)
