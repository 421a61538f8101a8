"""Applies rate limits and concurrency limits to the requests of a worker.

The algorithms are in `balancer/limits/`; this module connects them to the proxy. Each worker has
one `Limiter`, which holds the state of all configured limits. Each limit of a route is one
of its steps.

The counts are in shared memory, so each limit applies to the node as a whole.
"""

import math
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from hashlib import blake2b

from gslb.balancer.limits.concurrency import (
    ConcurrencyLimiter,
)
from gslb.balancer.limits.rate import LimitKey, Usage, counter_of, short
from gslb.balancer.limits.table import CounterTable
from gslb.balancer.proxy.exchange import HttpExchange, Refusal, Step, Verdict, Wait
from gslb.balancer.proxy.runtime import Runtime
from gslb.balancer.routing.guard_filter import GuardFilter
from gslb.balancer.routing.possible_routes import PossibleRoutes
from gslb.balancer.routing.prepared import limited_routes
from gslb.common.metrics import LIMITED
from gslb.common.telemetry import MICROSECONDS, Cells, Counters
from gslb.http.own_responses import RETRY_AFTER_S
from gslb.model import (
    Address,
    Balancer,
    BuiltinLimit,
    ConcurrencyLimit,
    Limits,
    NetworkSet,
    Queue,
    RateLimit,
    Route,
)

# The usage of shared limits is collected for this time, and then sent to control in one message.
FLUSH_S = 0.005


LAG_SMOOTHING = 0.5  # weight of a new measurement: one late timer doesn't mean overload, two do

_RETRY_AFTER_FIELD = b"Retry-After: %d\r\n" % RETRY_AFTER_S


class RateLimiter:
    """Enforces one configured rate limit in one worker.

    Attributes:
        key: Extracts the value by which requests are counted, such as the client's address.
        counter: Admits or refuses a request.
        policy: The RateLimit-Policy header line that is sent with refusals.
    """

    __slots__ = ("counter", "key", "limit", "policy")

    def __init__(self, limit: RateLimit, table: CounterTable) -> None:
        self.limit = limit
        self.key = LimitKey(limit.key, limit.prefix)
        self.counter = counter_of(limit, table)
        self.policy = b'RateLimit-Policy: "%b";q=%d;w=%d\r\n' % (
            limit.name.encode(),
            limit.burst,
            math.ceil(limit.burst * limit.period_s / limit.count),
        )

    def refusal(self, wait_s: float) -> Refusal:
        """Build the response to a request that exceeds the limit.

        The response has Retry-After (RFC 9110 §10.2.3), and the RateLimit fields of
        draft-ietf-httpapi-ratelimit-headers-09.

        Args:
            wait_s: How long the client has to wait until a request is admitted.
        """
        retry_after_s = max(1, math.ceil(wait_s))
        fields = b'Retry-After: %d\r\n%bRateLimit: "%b";r=0;t=%d\r\n' % (
            retry_after_s,
            self.policy,
            self.limit.name.encode(),
            retry_after_s,
        )
        return Refusal(self.limit.status, "rate_limited", fields)


class Limiter:
    """Holds the state of all limits of one worker.

    The proxy calls `configure` with each new configuration, and `tick` several times a second.
    Routes that name the same limit share its count.

    Args:
        runtime: The clocks, the event loop and the log of the worker.
        others: The counters of the other workers, in shared memory.
        table: The counters of the node's rate limits.
        send_usage: Reports the requests of shared limits to the control process.

    Attributes:
        rates: The rate limits, by name.
        concurrency: The concurrency limits, by name.
    """

    def __init__(
        self,
        runtime: Runtime,
        others: Sequence[Cells],
        table: CounterTable,
        send_usage: Callable[[tuple[Usage, ...]], bool],
    ) -> None:
        self.runtime = runtime
        self._other_workers = others
        self._table = table
        self._send_usage = send_usage
        self.rates: dict[str, RateLimiter] = {}
        self.concurrency: dict[str, ConcurrencyLimiter] = {}
        self._limits = Limits()

        # For the `id` of each route that names limits, their steps by `_count_of`.
        self._route_steps: dict[int, dict[tuple[str, int], Step]] = {}
        self._route_counts: set[tuple[str, int]] = set()
        self._possible: PossibleRoutes
        self._filter: GuardFilter

        # What control hasn't been told yet, by the name of the counter.
        self._usage: dict[bytes, Usage] = {}

        # Each metric is a cell of shared memory. `configure` looks up the indexes of these cells.
        self._cells: Cells
        # The keys are the name of a limit and the reason for the refusal.
        self._refusal_cells: dict[tuple[str, str], int] = {}
        self._lag_cell = 0
        self._lag_s = 0.0

    @property
    def exempt(self) -> Mapping[str, NetworkSet]:
        """The networks to which a limit doesn't apply, by its name."""
        return self._limits.exempt

    # Configuration

    def configure(self, balancer: Balancer, counters: Counters) -> None:
        """Apply a new configuration. Limits that haven't changed keep their state."""
        old_limits = self._limits
        new_limits = balancer.limits

        self.rates = {
            name: RateLimiter(limit, self._table) for name, limit in new_limits.rates.items()
        }
        for rate in self.rates.values():
            if rate.limit.scope == "shared":
                rate.counter.on_admitted = self._note_usage

        self._configure_concurrency(old_limits.concurrency, new_limits.concurrency, counters)
        self._limits = new_limits
        self._bind_metrics(counters)

        limited = [route for route in balancer.routes if route.limits]
        if search := limited_routes(balancer):
            self._possible, self._filter = search
        self._route_steps = {
            id(route): {
                self._count_of(name, route): self.steps(route, [name])[0] for name in route.limits
            }
            for route in limited
        }
        self._route_counts = {count for steps in self._route_steps.values() for count in steps}

    def _configure_concurrency(
        self,
        old: Mapping[str, ConcurrencyLimit],
        new: Mapping[str, ConcurrencyLimit],
        counters: Counters,
    ) -> None:
        """Apply the concurrency limits of a new configuration.

        A limit keeps its limiter, and so its running requests stay counted.
        """
        for name in old.keys() - new.keys():
            self.concurrency.pop(name).retire()

        for name, limit in new.items():
            if name in old:
                self.concurrency[name].limit_max = limit.limit_max
                continue

            cell = counters.index("gslb_limit_active_requests", limit=name)
            # A worker that died may have left its count of running requests in this cell.
            counters.cells[cell] = 0
            self.concurrency[name] = ConcurrencyLimiter(
                name, limit.limit_max, counters.cells, cell, self._other_workers
            )

    def _bind_metrics(self, counters: Counters) -> None:
        """Look up the cells of the metrics, which can move with each configuration."""
        self._cells = counters.cells
        self._refusal_cells = {
            (name, reason): counters.index("gslb_http_limited_total", limit=name, reason=reason)
            for name in self._limits.names
            for reason in LIMITED
        }
        self._lag_cell = counters.index("gslb_http_loop_lag_seconds")

    # Steps

    def steps(self, route: Route, names: Sequence[str]) -> list[Step]:
        """Return a step for each of these limits: first the rate limits, then the others."""
        unique = dict.fromkeys(names)
        steps = [self._rate_step(self.rates[name], route) for name in unique if name in self.rates]
        limiters = [self.concurrency[name] for name in unique if name in self.concurrency]
        return steps + [partial(self._limit_concurrency, limiter) for limiter in limiters]

    def steps_of_other_routes(
        self, route: Route, names: Sequence[str], *, only_rates: bool = False
    ) -> list[Step]:
        """Return the step for the limits of the routes to which a request may belong, too.

        Without it, `/LOGIN` would evade the limit of `/login`. `names` are the limits that `route`
        applies anyway. If no other route has more, there is no step.
        """
        own = {self._count_of(name, route) for name in names}
        if only_rates:
            own |= {count for count in self._route_counts if count[0] not in self.rates}
        if self._route_counts <= own:
            return []
        route_steps = self._route_steps
        possible = self._possible
        may_concern = self._filter.may_concern

        def limit_as_other_routes(exchange: HttpExchange) -> Verdict | None:
            if not may_concern(route, exchange):
                return None
            counted = own
            for other in possible.likely(route, exchange):
                steps = route_steps[id(other)]
                for count, step in steps.items():
                    if count not in counted and (verdict := step(exchange)) is not None:
                        if isinstance(verdict, Refusal):
                            log = self.runtime.limit_log
                            log.refused_by(other, exchange.path, exchange.address)
                        return verdict
                counted = counted | steps.keys()
            return None

        return [limit_as_other_routes]

    def _count_of(self, name: str, route: Route) -> tuple[str, int]:
        """Identify what a limit counts for a route, so that no request is counted in it twice."""
        is_by_route = name in self.rates and self.rates[name].key.kind == "route"
        return name, id(route) if is_by_route else 0

    def _rate_step(self, rate: RateLimiter, route: Route) -> Step:
        runtime = self.runtime
        name = rate.limit.name
        keys_of, admit = rate.key.of, rate.counter.admit
        has_exemptions = name in self.exempt
        is_by_path = rate.limit.key == "path"
        # All requests that count for a route without a star are spellings of its one path.
        is_exact = is_by_path and route.path != "" and "*" not in route.path
        exact_keys = (short(route.path.encode()),) if is_exact else ()

        # Limits that count by route use this hash as their key. It is the same on every node.
        match = (route.hosts, route.path, route.pattern, sorted(route.methods), route.conditions)
        route_id = blake2b(repr(match).encode(), digest_size=8).hexdigest().encode()

        def limit_rate(exchange: HttpExchange) -> Refusal | None:
            if exchange.placement.history.is_rate_counted:  # it was counted before its wait
                return None
            if has_exemptions and self._is_exempt(name, exchange.client):
                return None
            keys = exact_keys or keys_of(exchange, route_id)
            # Not the start of the request: other workers may have counted later ones since then.
            if len(keys) > 1:
                wait_s = rate.counter.admit_all(keys, runtime.clock(), runtime.wall_clock)
            else:
                wait_s = admit(keys[0], runtime.clock(), runtime.wall_clock)
            if not wait_s or exchange.is_signed_check or exchange.has_waited_elsewhere:
                return None
            return self._refuse(name, rate.refusal(wait_s))

        return limit_rate

    def _limit_concurrency(
        self, limiter: ConcurrencyLimiter, exchange: HttpExchange
    ) -> Refusal | Wait | None:
        if exchange.is_signed_check or self._is_exempt(limiter.name, exchange.client):
            return None
        if limiter.enter():
            exchange.admitted_by(limiter)
            return None
        if (wait := self._wait_for_room(limiter, exchange)) is not None:
            return wait
        return self._refuse(limiter.name, Refusal(503, "concurrency_limited", _RETRY_AFTER_FIELD))

    def _wait_for_room(self, limiter: ConcurrencyLimiter, exchange: HttpExchange) -> Wait | None:
        """Let a request wait for its turn, if it was parked or arrives behind those that were.

        Parked requests resume in a burst that we have caused, so nobody is refused because of it. A
        worker in which none wait wakes nobody when it has room again: the proxy's sweep finds that.
        """
        history = exchange.placement.history
        pool = exchange.pool
        if not exchange.route.config.pools:
            return None
        clock = self.runtime.clock
        now = clock()

        def is_too_late() -> bool:
            return exchange.blocking_limit is limiter and not limiter.new_request_timeout_s(clock())

        if is_too_late():
            return None
        if history.has_passed_limits or exchange.has_waited_elsewhere:
            waited_s = now - history.wait.began if history.wait else 0.0
            if exchange.limit_deadline is None:  # or it may have waited only for a limit
                limiter.backlog_arrived(waited_s, now)
            timeout_s = waited_s + (pool.state.pool.queue or Queue()).timeout_s
        elif (timeout_s := limiter.new_request_timeout_s(now)) and pool.can_park:
            exchange.blocked_by(limiter)
        else:
            return None

        deadline = exchange.limit_awaited(now + timeout_s)
        if now >= deadline:
            limiter.wait_failed()
            return None

        def is_held() -> bool:
            limiter.call_on_leave(pool.resume_parked_soon)
            return limiter.is_full and clock() < deadline and not is_too_late()

        limiter.call_on_leave(pool.resume_parked_soon)
        return Wait(is_held)

    def _is_exempt(self, name: str, client: Address) -> bool:
        return name in self.exempt and not client.is_unspecified and client in self.exempt[name]

    def _refuse(self, name: str, refusal: Refusal) -> Refusal:
        """Count and log that the limit called `name` has refused a request."""
        self._cells[self._refusal_cells[name, refusal.reason]] += 1
        self.runtime.limit_log.reached(BuiltinLimit.CONFIGURED_LIMIT, limit_name=name)
        return refusal

    # Shared limits

    def _note_usage(self, limit: str, counter: bytes, now: float) -> None:
        if not self._usage:
            self.runtime.loop.call_later(FLUSH_S, self._flush)
        if counter in self._usage:
            self._usage[counter].requests += 1
        else:
            self._usage[counter] = Usage(limit, counter, now, 1)

    def _flush(self) -> None:
        """Report the usage. If control is unreachable, only this node has counted it."""
        self._send_usage(tuple(self._usage.values()))
        self._usage.clear()

    # Periodic work

    def tick(self, late_s: float) -> None:
        """Update the metrics. `late_s` is how long work currently waits for the CPU."""
        self._lag_s += (max(0.0, late_s) - self._lag_s) * LAG_SMOOTHING
        self._cells[self._lag_cell] = int(self._lag_s * MICROSECONDS)

        if self._table.evictions:
            self.runtime.limit_log.reached(BuiltinLimit.RATE_LIMIT_KEYS)
            self._table.evictions = 0
