"""Sends a GET that has failed, or that hangs, to another region, too.

A *retry* follows a server's 5xx response, which is intercepted. A *hedge* runs beside a slow
request (Dean, Barroso: The Tail at Scale, 2013). The local try is never given up for either: unless
the other region answers well and in time, the client gets what it would have got anyway.

For example, eu-west has begun to take 8 s for each request, and `timeouts.slow` is 2 s. After 2 s, a
*copy* of a GET goes to us-east. If that responds with 200 in 0.1 s, the copy has *won*, and the client
has its response after 2.1 s. If it responds with 302, or not within another 2 s, the copy has *lost*,
and the client gets the response of eu-west after 8 s. Losses use up the budget for further copies
(balancer/region_retry_budget.py).

This saves the requests that fail before spillover begins, and those of services with too few clients
for spillover. But a win doesn't show that the other region is better: if all regions fail 30 % of
their requests, 70 % of the retries still win. So spillover has its own comparison.

All this needs `spillover: always`. The exception is a request that has stayed as evidence
(spillover.py), because its client is served by the other region anyway. It is retried in any mode,
also if the response would log its user out.

docs/concepts/outcomes.md#retries-in-another-region has the rules.
"""

from collections import defaultdict
from collections.abc import Callable, Iterable
from http import HTTPStatus
from typing import Literal

from gslb.balancer.proxy.exchange import Forward, HttpExchange
from gslb.balancer.proxy.placement import FAILED_OVER, HERE, PARKED, RegionCopy
from gslb.balancer.proxy.regions.destinations import ForSpillover
from gslb.balancer.proxy.regions.region_failover import RegionFailover
from gslb.balancer.proxy.reports.outcome_reporter import is_server_failure
from gslb.balancer.proxy.request_meter import LOGIN_REDIRECTS, RequestMeter, network_of
from gslb.balancer.proxy.response_writer import ResponseWriter
from gslb.balancer.proxy.runtime import Runtime
from gslb.balancer.proxy.servers.connector import Connector
from gslb.balancer.proxy.servers.upstream_request import SideRequestOwner, UpstreamRequest
from gslb.balancer.proxy.sticky import StickySessions
from gslb.balancer.proxy.traced_request import trace_side_request
from gslb.balancer.region_retry_budget import RegionRetryBudget
from gslb.balancer.retry_policy import SAFE_METHODS
from gslb.balancer.routing.pool_services import PoolServices
from gslb.balancer.sessions.stickiness import NoSession
from gslb.common.metrics import REGION_RETRIES
from gslb.common.tasks import Contained
from gslb.common.telemetry import Counters
from gslb.health.passive.samples import RequestSample, Served
from gslb.http.cookies import cookie_changes
from gslb.http.paths import path_prefix
from gslb.http.request_head import method_overrides
from gslb.http.response_head import ResponseHead
from gslb.model import BuiltinLimit, Plan, ServicePool, Spillover

# These errors mean that the pool has more requests than it can serve. See `RegionRetries.divert`.
OVERLOAD_ERRORS = frozenset({"queue_full", "queue_timeout", "servers_overloaded"})
_TIMER_ERROR_S = 0.01  # a timer that fires this much too early counts as on time
_ASKS_FOR_LOGIN = LOGIN_REDIRECTS | {HTTPStatus.UNAUTHORIZED, HTTPStatus.FORBIDDEN}

# Called once when a copy ends: with the copy if it has a good response, and otherwise with None. It
# returns whether the client gets that response.
OnEnd = Callable[[HttpExchange, UpstreamRequest | None], bool]


def may_end_login(head: ResponseHead) -> bool:
    """Whether a response may be that of a region which doesn't know the client's login.

    One that sets a cookie may be a login that has succeeded, and whose link works only once.
    """
    changes = cookie_changes(head.data[: head.end])
    return "set" not in changes and ("deleted" in changes or head.status in _ASKS_FOR_LOGIN)


class RegionRetries:
    """Decides which requests of one worker are sent to another region, too."""

    def __init__(
        self,
        runtime: Runtime,
        meter: RequestMeter,
        sticky: StickySessions,
        failover: RegionFailover,
        connector: Connector,
    ) -> None:
        self._runtime = runtime
        self._meter = meter
        self._sticky = sticky
        self._failover = failover
        self._connector = connector
        self._budgets = defaultdict[ServicePool, RegionRetryBudget](RegionRetryBudget)

    def configure(self, plan: Plan, counters: Counters) -> None:
        assert plan.balancer is not None
        rule = plan.balancer.region_failover
        services = rule.services if rule.mode == "proxy" else {}
        self._services = {name for name in services if services[name].spillover is Spillover.ALWAYS}
        # The meter uses the key "" if it can't tell a request's service, as for the region's own name.
        # Such a request may be copied only if all services of the region allow that.
        if self._services and self._services == PoolServices.of(plan).local:
            self._services.add("")
        for key in list(self._budgets):
            if key.service not in self._services or key.pool not in plan.balancer.pools:
                del self._budgets[key]
        self._cells = counters.cells
        self._result_cells = {
            result: counters.index("gslb_region_retries_total", result=result)
            for result in (REGION_RETRIES if plan.balancer.region else ())
        }

    def observe(self, samples: Iterable[RequestSample], now: float) -> None:
        """Let the budgets see the outcomes of the last second."""
        for sample in samples:
            key = sample.group.key
            is_watched = sample.group.served is Served.HERE and key.service in self._services
            if is_watched and key.pool in self._runtime.balancer.pools:
                self._budgets[key].observe(sample, now)

    def start(
        self, exchange: HttpExchange, on_end: OnEnd, cause: Literal["error", "login", "slow"]
    ) -> None:
        """Send a copy of a request to another region, if it may have one."""
        is_hedge = cause == "slow"
        # A hedge for evidence would hide that this pool still hangs.
        has_moved = exchange.is_evidence and not is_hedge
        if not (self._services or has_moved) or not self._is_safe(exchange):
            return
        key = self._meter.key_of(exchange)
        if key.service not in self._services and not has_moved:
            return

        now = self._runtime.clock()
        spillover = self._meter.spillover_of(exchange)
        budget = self._budgets[key]
        if is_hedge and not spillover.destinations and not budget.is_slow(now):
            return
        path = path_prefix(exchange.target)
        if is_hedge and budget.is_always_slow(path):
            return
        sources = network_of(exchange.address), path
        if not budget.allows(sources, now):
            self._runtime.limit_log.reached(BuiltinLimit.REGION_RETRY_BUDGET, pool=key.pool)
            return
        forward = self._failover.move(exchange, ForSpillover(key, spillover), keeps_session=True)
        if forward is None:
            return

        sent = RegionCopy("hedge" if is_hedge else "retry")

        def end(copy: UpstreamRequest | None) -> None:
            exchange.copy_changed(sent._replace(is_pending=False))
            has_won = on_end(exchange, copy)
            budget.settle(sources, self._runtime.clock(), has_won=has_won)
            result = "won" if has_won else "lost"
            self._cells[self._result_cells[f"{sent.kind}_{result}"]] += 1

        budget.withdraw(sources, now)
        exchange.copy_changed(sent)
        # A redirect or a 4xx status may only mean that the other region doesn't know the client. For
        # one that has moved there, it is the right response, and better than an error.
        needs_success = not (has_moved and cause == "error")
        RegionRetry(exchange, self._connector, end, needs_success=needs_success).send(forward)

    def divert(self, exchange: HttpExchange) -> Forward | None:
        """Forward a request of any method that the pool refuses with one of OVERLOAD_ERRORS.

        With `spillover: outage`, that is allowed only while the pool moves clients anyway.
        """
        request = exchange.request
        # This also rules out PARKED, because other regions are no way around a pause.
        if exchange.placement.state is not HERE or request.is_check:
            return None
        if exchange.placement.history.was_turned_back or not exchange.is_unsent:
            return None
        if request.private is not None or self._has_session(exchange):
            return None

        key = self._meter.key_of(exchange)
        spillover = self._meter.spillover_of(exchange)
        is_moving = bool(spillover.destinations) and not spillover.is_trial
        if not is_moving and key.service not in self._services:
            return None
        forward = self._failover.move(exchange, ForSpillover(key, spillover), keeps_session=True)
        return None if forward is None else forward._replace(state=FAILED_OVER)

    def _is_safe(self, exchange: HttpExchange) -> bool:
        """Whether a request may be sent twice, and could be answered by any region."""
        request = exchange.request
        # A server has died with this request, which may have killed it.
        is_suspect = request.retries is not None and bool(request.retries.lost_at)
        history = exchange.placement.history
        return (
            exchange.placement.state in (HERE, PARKED)
            and not (history.copy or history.was_turned_back or is_suspect)
            and exchange.method in SAFE_METHODS
            and not method_overrides(request.message)
            and exchange.route.config.region_retry
            and request.repeatable
            and request.spooled is None  # a spool has only one reader
            and not (request.is_check or exchange.upgrade or exchange.wants_event_stream)
            and request.private is None
            and not self._has_session(exchange)
        )

    def _has_session(self, exchange: HttpExchange) -> bool:
        return not isinstance(self._sticky.session_in(exchange.pool, exchange), NoSession)


class RegionRetry(SideRequestOwner):
    """The copy of one request, until the head of its response has arrived.

    The copy is an UpstreamRequest of its own, and this class is its RequestOwner. If it wins, the
    client's UpstreamRequest takes over its connection, and forwards the response like any other.
    Nothing cancels a copy that is no longer needed: its result is ignored.
    """

    def __init__(
        self,
        exchange: HttpExchange,
        connector: Connector,
        end: Callable[[UpstreamRequest | None], None],
        *,
        needs_success: bool,
    ) -> None:
        connection = exchange.connection
        self._runtime = exchange.request.runtime
        self._end = end
        self._needs_success = needs_success
        self._request = exchange.request
        self._timeout_s = exchange.route.deadlines.timeouts.slow_s
        self._timer = self._runtime.loop.call_later(self._timeout_s, self._expire)

        writer = _WithoutInterim(self._runtime, connection.writer.transport)
        copy = UpstreamRequest(self, connection, writer, connector)
        copy.begin(exchange.request.number, exchange.method, exchange.host)
        copy.route_found(exchange.route.deadlines)
        if exchange.trace_id:
            trace_side_request(copy, exchange.request, is_sign_on=False)
        self._copy: UpstreamRequest | None = copy

    def send(self, forward: Forward) -> None:
        assert self._copy is not None
        self._copy.rerouted(forward.request)
        self._copy.try_next(forward.pool, forward.server)

    def response_head(self, head: ResponseHead, length: int) -> None:
        """Judge the response, which stays intercepted until `_finish`."""
        status = head.status
        is_success = status < HTTPStatus.MULTIPLE_CHOICES or status == HTTPStatus.NOT_MODIFIED
        is_good = is_success if self._needs_success else not is_server_failure(head.data)
        self._runtime.loop.call_soon(self._finish, is_good)

    def fail(self, reason: str) -> None:
        self._runtime.loop.call_soon(self._finish, False)

    def crashed(self) -> None:
        self.fail("internal_error")

    def _expire(self) -> None:
        """Give up on a copy that has had no response for `timeouts.slow` since it was connected.

        The other region is then slow, too, so the copy must count as lost.
        """
        assert self._copy is not None
        left_s = self._copy.connected_at + self._timeout_s - self._runtime.clock()
        if left_s > _TIMER_ERROR_S:
            self._timer = self._runtime.loop.call_later(left_s, self._expire)
        else:
            self._finish(False)

    def _finish(self, is_good: bool) -> None:
        copy, self._copy = self._copy, None
        if copy is None:
            return
        self._timer.cancel()

        # The client's connection may have gone on to another request, which an exception here must
        # not end.
        is_current = self._request.number == copy.number
        with self._request.contained() if is_current else Contained("a request"):
            self._end(copy if is_good else None)
        copy.cancel()  # unless its try was taken over
        copy.tries_ended()  # its retries refer to it, which is a reference cycle


class _WithoutInterim(ResponseWriter):
    """The writer of a copy, whose interim responses the client must not get."""

    __slots__ = ()

    def interim(self, head: ResponseHead) -> None:
        pass
