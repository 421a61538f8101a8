"""Applies rate limits, concurrency limits and load shedding to the requests of a worker.

The algorithms are in `balancer/limits/`; this module connects them to the proxy. Each worker has
one `Limiter`, which holds the state of all configured limits. Each route has a `RouteLimits`, which
checks a request against the limits that apply to that route.

If several workers or nodes share a rate limit, the control process hands out its tokens in
portions, called quotas. The `Limiter` requests quotas in the background and in batches, so no HTTP
request waits for the control process.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping, Sequence
from hashlib import blake2b
from typing import NamedTuple

from gslb.balancer.limits.concurrency import (
    LIMIT_EXCEEDED,
    SHARE_EXCEEDED,
    ConcurrencyLimiter,
    GradientLimit,
)
from gslb.balancer.limits.load_shedding import CRITICAL, PRIORITIES, LoadShedder, priority_of
from gslb.balancer.limits.quota import REQUESTS_MAX, QuotaGrant, QuotaRequest, QuotaSpender
from gslb.balancer.limits.rate import LimitKey, LocalRateLimiter, meter_of
from gslb.common.limit_log import LimitLog
from gslb.common.metrics import LIMITED
from gslb.common.telemetry import Cells, Counters
from gslb.http.own_responses import RETRY_AFTER_S
from gslb.http.probe_token import has_token
from gslb.http.request import Request
from gslb.model import Balancer, BuiltinLimit, ConcurrencyLimit, Limits, RateLimit, Route

# Quota requests are collected for this time, and then sent in one message.
FLUSH_S = 0.004

# The control process counts as unreachable if it doesn't answer a message within this time.
CONTROL_TIMEOUT_S = 1.0

# Messages to the control process are numbered from 1. This number marks an empty message, which
# only tests whether the control process answers.
PING = 0

# Load shedding has no name in the configuration. The metrics count its refusals under this one.
SHEDDING = "shedding"

MICROSECONDS = 1_000_000

_RETRY_AFTER_FIELD = b"Retry-After: %d\r\n" % RETRY_AFTER_S

# The reason that a client is given when a concurrency limit refuses its request.
_CONCURRENCY_REASONS = {SHARE_EXCEEDED: "overloaded", LIMIT_EXCEEDED: "concurrency_limited"}


class Refusal(NamedTuple):
    """Describes the error response to a request that exceeds a limit.

    Attributes:
        status: The HTTP status code.
        reason: The key of the error in `own_responses.ERRORS`.
        fields: Additional header lines, each ending with CRLF.
    """

    status: int
    reason: str
    fields: bytes


class RateLimiter:
    """Enforces one configured rate limit in one worker.

    If the node has a single worker and the limit isn't shared with other nodes, the worker sees all
    requests and counts them exactly. Otherwise it spends quotas that the control process grants.

    Args:
        limit: The settings of the limit.
        workers: The number of workers of the node.

    Attributes:
        key: Extracts the value by which requests are counted, such as the client's address.
        counter: Admits or refuses a request.
        spender: The same object as `counter` if it spends quotas, and otherwise None.
        policy: The RateLimit-Policy header line that is sent with refusals.
    """

    __slots__ = ("counter", "key", "limit", "policy", "spender")

    def __init__(self, limit: RateLimit, workers: int) -> None:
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
        """Build the response to a request that exceeds the limit.

        The response has Retry-After (RFC 9110 §10.2.3), and the RateLimit fields of
        draft-ietf-httpapi-ratelimit-headers-09.

        Args:
            key: The value by which the request was counted.
            wait_s: How long the client has to wait until a request is admitted.
            now: The current time, in monotonic seconds.
        """
        retry_after_s = max(1, math.ceil(wait_s))
        remaining, _ = self.counter.left(key, now)
        fields = b'Retry-After: %d\r\n%bRateLimit: "%b";r=%d;t=%d\r\n' % (
            retry_after_s,
            self.policy,
            self.limit.name.encode(),
            remaining,
            retry_after_s,
        )
        return Refusal(self.limit.status, "rate_limited", fields)


class RouteLimits:
    """Checks the requests of one route against the limits that apply to it.

    Instances are created by `Limiter.route_limits` and `Limiter.pool_limits`, and are replaced with
    each new configuration. The counts belong to the `Limiter`, so routes that name the same limit
    share its count.

    Args:
        route: The route whose requests are checked.
        names: The names of the limits, in the order in which they are checked.
        limiter: The worker's limiter, which holds the state of these limits.
        check_overload: Whether to refuse requests while the worker is overloaded, too.
    """

    __slots__ = (
        "_check_overload",
        "_concurrency_limiters",
        "_count_refusal",
        "_flush_soon",
        "_limiter",
        "_priority",
        "_priority_header",
        "_rate_limiters",
        "_route_id",
        "_shedder",
    )

    def __init__(
        self, route: Route, names: Sequence[str], limiter: Limiter, *, check_overload: bool = True
    ) -> None:
        self._check_overload = check_overload
        self._rate_limiters = tuple(limiter.rates[name] for name in names if name in limiter.rates)
        self._concurrency_limiters = tuple(
            limiter.concurrency[name] for name in names if name in limiter.concurrency
        )

        # Limits that count by route use this hash as their key. It is the same on every node.
        self._route_id = blake2b(repr(route).encode(), digest_size=8).hexdigest().encode()

        self._priority = PRIORITIES[route.priority]
        self._limiter = limiter
        self._shedder = limiter.shedder

        shedding = limiter.shedder.shedding
        # This is the name of the header that sets a request's priority, or b"" if there is none.
        self._priority_header = b""
        if shedding is not None and shedding.header:
            self._priority_header = shedding.header.lower().encode()

        # These are bound in advance to save attribute lookups while a request is checked.
        self._count_refusal = limiter.count_refusal
        self._flush_soon = limiter.flush_soon

    @property
    def needed(self) -> bool:
        """Whether a rate limit or a concurrency limit applies to the route."""
        return bool(self._rate_limiters or self._concurrency_limiters)

    def admit(
        self, request: Request, trusted: bool, now: float
    ) -> tuple[ConcurrencyLimiter, ...] | Refusal:
        """Check a request against all limits of the route.

        Load shedding is checked first, then the rate limits, and then the concurrency limits. The
        first limit that refuses the request ends the check.

        Args:
            request: The request as the client sent it.
            trusted: Whether the request comes from a trusted proxy, which may raise its priority
                with a header.
            now: The current time, in monotonic seconds.

        Returns:
            A `Refusal` if the request exceeds a limit. Otherwise the concurrency limits that now
            count the request; the caller must call `leave` on each of them exactly once.
        """
        shedder = self._shedder
        priority = self._priority
        if self._priority_header:
            priority = priority_of(priority, request.header(self._priority_header), trusted)
        if shedder.shedding is not None and has_token(request.head, self._limiter.probe_tokens):
            # Never shed a health check, or overload would take a healthy service down.
            priority = CRITICAL

        if priority != CRITICAL and self._check_overload and shedder.refuses(priority):
            return self._refuse(SHEDDING, Refusal(503, "overloaded", _RETRY_AFTER_FIELD))

        for rate_limiter in self._rate_limiters:
            key = rate_limiter.key.of(request, self._route_id)
            wait_s = rate_limiter.counter.admit(key, now)
            # Ask the control process for more tokens if the quota is running low.
            if rate_limiter.spender is not None and rate_limiter.spender.wanted:
                self._flush_soon()
            if wait_s:
                return self._refuse(rate_limiter.limit.name, rate_limiter.refusal(key, wait_s, now))

        for index, limiter in enumerate(self._concurrency_limiters):
            exceeded = limiter.enter(shedder.shares[priority])
            if exceeded:
                # The request won't run, so the limits that admitted it must stop counting it.
                for earlier in self._concurrency_limiters[:index]:
                    earlier.leave(None)
                refusal = Refusal(503, _CONCURRENCY_REASONS[exceeded], _RETRY_AFTER_FIELD)
                return self._refuse(limiter.name, refusal)

        return self._concurrency_limiters

    def _refuse(self, name: str, refusal: Refusal) -> Refusal:
        self._count_refusal(name, refusal.reason)
        return refusal


class Limiter:
    """Holds the state of all limits of one worker.

    The proxy calls `configure` with each new configuration, and `tick` several times a second.
    Requests aren't checked here, but by the objects that `route_limits` and `pool_limits` return.

    The limiter also requests quotas from the control process, whose answers arrive at
    `receive_grants`. While the control process is unreachable, the worker counts by itself, with its
    share of each rate.

    Args:
        clock: Returns the current time, in monotonic seconds.
        workers: The number of workers of the node.
        others: The counters of the other workers, in shared memory.
        call_later: Schedules a callback, like the event loop's method of this name.
        limit_log: The log in which refusals are reported.
        request_quotas: Sends a message with a number and quota requests to the control process. It
            returns False if that process is unreachable.

    Attributes:
        rates: The rate limits, by name.
        concurrency: The concurrency limits, by name.
        shedder: Decides which requests are refused while the worker is overloaded.
        probe_tokens: The tokens by which health checks are recognized. The proxy copies them from
            the Plan.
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
        self._other_workers = others
        self._call_later = call_later
        self._request_quotas = request_quotas
        self.rates: dict[str, RateLimiter] = {}
        self.concurrency: dict[str, ConcurrencyLimiter] = {}
        self.shedder = LoadShedder(None)
        self.limit_log = limit_log
        self.probe_tokens: Sequence[bytes] = ()
        self._limits = Limits()

        # The rate limits that spend quotas, by name.
        self._spenders: dict[str, QuotaSpender] = {}
        self._is_flush_scheduled = False
        self._last_message_number = 0
        # When each unanswered message was sent to the control process, by message number.
        self._unanswered: dict[int, float] = {}

        # Each metric is a cell of shared memory. `configure` looks up the indexes of these cells.
        self._cells: Cells
        # The keys are the name of a limit and the reason for the refusal.
        self._refusal_cells: dict[tuple[str, str], int] = {}
        self._adaptive_limit_cells: dict[str, int] = {}
        self._key_count_cells: dict[str, int] = {}
        self._lag_cell = 0
        # The cells of concurrency limits that this process has already reset to zero.
        self._reset_cells: set[int] = set()

    # Configuration

    def configure(self, balancer: Balancer, counters: Counters) -> None:
        """Apply a new configuration. Limits that haven't changed keep their state."""
        old_limits = self._limits
        new_limits = balancer.limits

        old_rates = self.rates
        self.rates = {}
        for name, limit in new_limits.rates.items():
            if old_limits.rates.get(name) == limit:
                self.rates[name] = old_rates[name]
            else:
                self.rates[name] = RateLimiter(limit, self._workers)
        self._spenders = {
            name: rate.spender for name, rate in self.rates.items() if rate.spender is not None
        }

        if old_limits.shedding != new_limits.shedding:
            self.shedder = LoadShedder(new_limits.shedding)
        self._configure_concurrency(old_limits.concurrency, new_limits.concurrency, counters)
        self._limits = new_limits
        self._bind_metrics(counters)

    def _configure_concurrency(
        self,
        old: Mapping[str, ConcurrencyLimit],
        new: Mapping[str, ConcurrencyLimit],
        counters: Counters,
    ) -> None:
        """Replace the concurrency limiters with those of a new configuration.

        Running requests stay counted, because the count is in shared memory and not in the limiter.
        An adaptive limit keeps its current value unless its settings have changed.
        """
        concurrency: dict[str, ConcurrencyLimiter] = {}
        for name, limit in new.items():
            cell = counters.index("gslb_limit_active_requests", limit=name)

            gradient = None
            if limit.adaptive is not None:
                previous = self.concurrency.get(name)
                if previous is not None and old.get(name) == limit:
                    gradient = previous.gradient
                gradient = gradient or GradientLimit(limit.adaptive, self._workers, self._clock())

            if cell not in self._reset_cells:
                self._reset_cells.add(cell)
                # A worker that died may have left its count of running requests in this cell.
                counters.cells[cell] = 0

            concurrency[name] = ConcurrencyLimiter(
                name, limit.limit_max, gradient, counters.cells, cell, self._other_workers
            )
        self.concurrency = concurrency

    def _bind_metrics(self, counters: Counters) -> None:
        """Look up the cells of the metrics, which can move with each configuration."""
        self._cells = counters.cells
        names = (*self._limits.names, SHEDDING)
        self._refusal_cells = {
            (name, reason): counters.index("gslb_http_limited_total", limit=name, reason=reason)
            for name in names
            for reason in LIMITED
        }
        self._adaptive_limit_cells = {
            name: counters.index("gslb_limit_concurrency", limit=name)
            for name, limiter in self.concurrency.items()
            if limiter.gradient is not None
        }
        self._key_count_cells = {
            name: counters.index("gslb_limit_keys", limit=name) for name in self.rates
        }
        self._lag_cell = counters.index("gslb_http_loop_lag_microseconds")

    def route_limits(self, route: Route, pool_limits: Sequence[str]) -> RouteLimits:
        """Return the limits that are checked as soon as a request's route is known.

        These are the global limits, followed by those of the route and by `pool_limits`. A limit
        that is named more than once is checked once.

        Args:
            route: The route.
            pool_limits: The names of the limits of the route's pool, if it has only one pool.
        """
        names = tuple(dict.fromkeys((*self._limits.for_all, *route.limits, *pool_limits)))
        return RouteLimits(route, names, self)

    def pool_limits(self, route: Route, pool_limits: Sequence[str]) -> RouteLimits:
        """Return the limits that are checked after a route has chosen one of its pools.

        Load shedding, the global limits and those of the route are left out, because the request
        has already passed them.

        Args:
            route: The route.
            pool_limits: The names of the limits of the chosen pool.
        """
        already_checked = {*self._limits.for_all, *route.limits}
        names = tuple(dict.fromkeys(name for name in pool_limits if name not in already_checked))
        return RouteLimits(route, names, self, check_overload=False)

    def count_refusal(self, name: str, reason: str) -> None:
        """Count and log that the limit called `name` has refused a request."""
        self._cells[self._refusal_cells[name, reason]] += 1
        if name == SHEDDING:
            self.limit_log.reached(BuiltinLimit.WORKER_CPU)
        else:
            self.limit_log.reached(BuiltinLimit.CONFIGURED_LIMIT, limit_name=name)

    # Quotas

    def flush_soon(self) -> None:
        """Schedule a message with the quota requests of all limits that are low on tokens.

        The message is sent after FLUSH_S. Further calls before then have no effect.
        """
        if not self._is_flush_scheduled:
            self._is_flush_scheduled = True
            self._call_later(FLUSH_S, self._flush)

    def _flush(self) -> None:
        """Send the pending quota requests, or fall back to local counting if that fails."""
        self._is_flush_scheduled = False
        requests: list[QuotaRequest] = []
        for spender in self._spenders.values():
            requests += spender.take_requests(REQUESTS_MAX - len(requests))
        if not requests:
            return

        self._last_message_number += 1
        if not self._request_quotas(self._last_message_number, tuple(requests)):
            self._count_locally()
            return
        self._unanswered[self._last_message_number] = self._clock()

        # A message has a maximum size, so some quota requests may be left for the next one.
        if any(spender.wanted for spender in self._spenders.values()):
            self.flush_soon()

    def receive_grants(self, number: int, grants: Sequence[QuotaGrant]) -> None:
        """Handle the control process's answer to a message with quota requests.

        An answer to PING shows that the control process is back, which ends local counting.

        Args:
            number: The number of the message that is answered.
            grants: The granted quotas. Those of limits that no longer exist are ignored.
        """
        now = self._clock()
        sent_at = self._unanswered.pop(number, None)
        if sent_at is not None and number == PING:
            for spender in self._spenders.values():
                spender.use_shared()

        for grant in grants:
            if grant.limit in self._spenders:
                self._spenders[grant.limit].granted(grant.key, grant.given, grant.delay_s, now)

    def _count_locally(self) -> None:
        """Count requests in this worker alone, until the control process answers again."""
        self._unanswered.clear()
        for spender in self._spenders.values():
            spender.use_local()

    def _check_control(self, now: float) -> None:
        """Fall back to local counting if an answer is overdue, and ping while it lasts."""
        if not self._spenders:
            return

        if any(now - sent_at > CONTROL_TIMEOUT_S for sent_at in self._unanswered.values()):
            self._count_locally()

        is_counting_locally = any(spender.local is not None for spender in self._spenders.values())
        if is_counting_locally and not self._unanswered and self._request_quotas(PING, ()):
            self._unanswered[PING] = now

    # Periodic work

    def tick(self, now: float, late_s: float) -> None:
        """Update load shedding, adaptive limits and metrics, and check the control process.

        Args:
            now: The current time, in monotonic seconds.
            late_s: How long work currently waits for the CPU in this worker.
        """
        self.shedder.measure(late_s)

        cells = self._cells
        for name, limiter in self.concurrency.items():
            if limiter.gradient is not None:
                limiter.gradient.tick(now)
                cells[self._adaptive_limit_cells[name]] = int(limiter.gradient.limit)
        for name, rate_limiter in self.rates.items():
            cells[self._key_count_cells[name]] = len(rate_limiter.counter)
        cells[self._lag_cell] = int(self.shedder.lag_s * MICROSECONDS)

        self._check_control(now)
