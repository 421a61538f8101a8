"""The login step of a route, for both kinds of `auth`.

The step comes after those that send a request to another region, and after the limits. It comes before
all that use a server of this region, mirror the request, or answer it. Nothing exempts a request.

If a verdict takes time, the request waits in the phase AUTHENTICATING. Then it takes its steps again,
since a reload or a new leader may have come meanwhile. The exchange keeps the verdict, so nobody is
asked twice, and the rate limits count the request once.

An upload meets the step twice: `admit_upload` refuses it before its body is read, and `admit` changes its
head once the body is buffered.
"""

from collections.abc import Callable, Mapping, Sequence
from functools import partial

from gslb.balancer.proxy.auth import passwords, sign_on
from gslb.balancer.proxy.auth.subrequest import NoResponse, Subrequest, SubrequestResponse
from gslb.balancer.proxy.exchange import (
    Challenge,
    HttpExchange,
    LoginAdmission,
    LoginResult,
    Refusal,
    Step,
    Unserved,
    Verdict,
    WaitForLogin,
)
from gslb.balancer.proxy.identity import filter_trailers, set_identity
from gslb.balancer.proxy.regions.region_failover import UNSENT, RegionFailover
from gslb.balancer.proxy.runtime import Deadlines, RouteDeadlines, Runtime
from gslb.balancer.proxy.servers.connector import Connector
from gslb.balancer.proxy.servers.pool import ProxyPool
from gslb.balancer.routing.request_access import RequestAccess
from gslb.balancer.routing.request_limits import request_limits
from gslb.balancer.routing.rewrite import HeaderEdits
from gslb.http.cookies import with_private_cookies
from gslb.http.own_responses import RETRY_AFTER_S
from gslb.http.sweeper import Sweep
from gslb.model import Auth, Balancer, ForwardAuth, Route

# The realm is fixed, because browsers no longer show it.
_BASIC_CHALLENGE = b'WWW-Authenticate: Basic realm="Restricted", charset="UTF-8"\r\n'
_ADMITTED = LoginAdmission()


class Logins:
    """Obtains the verdicts for the requests of one worker.

    Args:
        runtime: The shared state of the worker's proxy.
        connector: Opens the connections to sign-on servers.
        failover: Knows whether another region could take a request.
        checker: Checks passwords.
    """

    def __init__(
        self,
        runtime: Runtime,
        connector: Connector,
        failover: RegionFailover,
        checker: passwords.PasswordChecker,
    ) -> None:
        self._runtime = runtime
        self._connector = connector
        self._failover = failover
        self._checker = checker
        self._waits: set[_LoginWait] = set()

    def configure(
        self,
        balancer: Balancer,
        pools: Mapping[str, ProxyPool],
        access: RequestAccess | None,
        own_edits: HeaderEdits | None,
    ) -> None:
        """Apply a new Plan. For `own_edits`, see Rules."""
        self._access = access if access is not None and access.with_guards.has_logins else None
        self._own_edits = own_edits
        # A sign-on server may trust a field that a route sets, so it must not get the client's.
        self._set_fields: dict[Auth, dict[str, str]] = {}
        for route in balancer.routes:
            if route.access.auth is not None and route.request_fields is not None:
                self._set_fields.setdefault(route.access.auth, {}).update(route.request_fields.set)
        # Nor one that its pool gets from us for another route.
        vouched: dict[str, dict[str, str]] = {}
        sign_ons = {
            one for route in balancer.routes if isinstance(one := route.access.auth, ForwardAuth)
        }
        for auth in sign_ons:
            vouched.setdefault(auth.pool, {}).update(auth.subrequest_headers)
        for auth in sign_ons:
            self._set_fields.setdefault(auth, {}).update(vouched[auth.pool])
        self._pools = {
            name: (pools[name], self._deadlines_of(balancer, name))
            for name in {route.access.pool for route in balancer.routes} - {""}
        }

    def _deadlines_of(self, balancer: Balancer, pool: str) -> Deadlines:
        return RouteDeadlines(self._runtime, request_limits(balancer, Route(pool)))

    def applies_to(self, route: Route) -> bool:
        """Whether a route needs the steps. A server may read its paths as those of another route."""
        return bool(route.access.auth or (route.pools and (self._access or route.identity_fields)))

    # Steps

    def admit(self, exchange: HttpExchange) -> Verdict | None:
        """Let a request pass once all its logins have admitted it, with the identity that they name."""
        logins = self._logins_of(exchange)
        names = _identity_fields(exchange, logins)
        verdict = self._verdict(exchange, logins, names)
        if verdict is None:
            if names:
                set_identity(exchange, names, exchange.identity_from(logins))
            exchange.login_passed()
        return verdict

    def admit_upload(
        self,
        rate_steps: Sequence[Step],
        may_leave: Callable[[HttpExchange], bool],
        exchange: HttpExchange,
    ) -> Verdict | None:
        """Refuse a request before its body is read, unless another region may be the one to judge it.

        Args:
            rate_steps: The rate limits of its route, which protect the login.
            may_leave: Whether it may be forwarded once its body is buffered.
            exchange: The request.
        """
        logins = self._logins_of(exchange)
        names = _identity_fields(exchange, logins)
        filter_trailers(exchange, names)
        if not logins or may_leave(exchange):
            return None
        for step in rate_steps:
            if (refusal := step(exchange)) is not None:
                return refusal
        exchange.rates_counted()
        verdict = self._verdict(exchange, logins, names)
        # Like any request, it fails over with its whole body, so that it can be sent more than once.
        may_fail_over = isinstance(verdict, Unserved) and verdict.reason in UNSENT
        return None if may_fail_over and self._failover.has_other else verdict

    def _logins_of(self, exchange: HttpExchange) -> Sequence[Auth]:
        if self._access is None:
            return ()
        route = exchange.route.config
        return self._access.for_logins(route, exchange).logins(route, exchange)

    def _verdict(
        self, exchange: HttpExchange, logins: Sequence[Auth], names: tuple[str, ...]
    ) -> Verdict | None:
        for auth in logins:
            known = exchange.login_results.get(auth) if exchange.login_results else None
            result = known or self._ask(auth, exchange, names)
            if isinstance(result, WaitForLogin):
                exchange.rates_counted()
                return result
            if not isinstance(result, LoginAdmission):
                exchange.login_refused(auth)
                return result
            if known is None:
                exchange.login_ended(auth, result)
        return None

    # Asking

    def _ask(
        self, auth: Auth, exchange: HttpExchange, names: tuple[str, ...]
    ) -> LoginResult | WaitForLogin:
        wait = _LoginWait(exchange, auth, self._waits)
        if isinstance(auth, ForwardAuth):
            pool, deadlines = self._pools[auth.pool]
            on_end = partial(wait.end, partial(self._judge_response, auth, exchange))
            subrequest = Subrequest(exchange, self._connector, on_end)
            wait.depend_on(subrequest)
            fails_open = pool.state.hides_servers and self._failover.is_last_resort(exchange)
            message = sign_on.question(auth, exchange, (*names, *self._set_fields.get(auth, ())))
            subrequest.send(pool, deadlines, message, fails_open=fails_open)
        else:
            authorization = exchange.header(b"authorization") or b""
            on_verdict = partial(wait.end, _judge_password)
            client = exchange.connection.client_key()
            answer = self._checker.check(auth, authorization, client, on_verdict)
            if isinstance(answer, passwords.Verdict):
                return _judge_password(answer)
            wait.depend_on(answer)
        return WaitForLogin(wait.begin)

    def _judge_response(
        self, auth: ForwardAuth, exchange: HttpExchange, response: SubrequestResponse | NoResponse
    ) -> LoginResult:
        if isinstance(response, NoResponse):
            return Unserved("sign_on_unavailable" if response.is_unsent else "sign_on_failed")
        exchange.cookies_received(sign_on.cookies_of(response.head))
        edits = exchange.route.error_edits or self._own_edits
        return sign_on.verdict(auth, exchange, *response, edits)

    def sweep(self) -> Sweep:
        """End the waits of requests that are gone, and enforce the deadlines of the others."""
        for wait in tuple(self._waits):
            wait.sweep(self._runtime.now)
            yield

    def close(self) -> None:
        for wait in tuple(self._waits):
            wait.cancel()


class _LoginWait:
    """A request that waits for one verdict. It has stopped waiting if its `attempt` has changed."""

    __slots__ = ("_attempt", "_auth", "_exchange", "_resume", "_waits", "_work")

    def __init__(self, exchange: HttpExchange, auth: Auth, waits: set[_LoginWait]) -> None:
        self._exchange = exchange
        self._auth = auth
        self._waits = waits
        self._attempt: int | None = None

    def depend_on(self, work: Subrequest | passwords.PasswordWait) -> None:
        self._work = work
        self._waits.add(self)

    def begin(self, resume: Callable[[], None]) -> None:
        self._attempt = self._exchange.request.attempt
        self._resume = resume

    @property
    def _is_wanted(self) -> bool:
        return self._exchange.request.attempt == self._attempt

    def end[T](self, judge: Callable[[T], LoginResult], answer: T) -> None:
        if self not in self._waits:
            return
        self.cancel()
        if self._is_wanted:
            with self._exchange.request.contained():
                self._exchange.login_ended(self._auth, judge(answer))
                self._resume()

    def sweep(self, now: float) -> None:
        if self not in self._waits:
            return
        if not self._is_wanted:
            self.cancel()
        elif isinstance(self._work, Subrequest):
            self._work.sweep(now)

    def cancel(self) -> None:
        self._waits.remove(self)
        self._work.cancel()
        del self._work  # it refers to `end`


def add_cookies(exchange: HttpExchange, head: bytes) -> bytes:
    """Add the cookies of single sign-on to a response. Losing a renewed one would log the user out."""
    cookies = exchange.sign_on_cookies
    return with_private_cookies(head, cookies) if cookies else head


def _identity_fields(exchange: HttpExchange, logins: Sequence[Auth]) -> tuple[str, ...]:
    names = exchange.route.config.identity_fields
    for auth in logins:
        if isinstance(auth, ForwardAuth):
            names += auth.headers
    return names


def _judge_password(verdict: passwords.Verdict) -> LoginResult:
    if verdict is passwords.Verdict.ADMITTED:
        return _ADMITTED
    if verdict is passwords.Verdict.UNAVAILABLE:
        return Unserved("passwords_unavailable")
    # Whoever guesses can cause this. As a 503, it would count against the region at other nodes.
    if verdict is passwords.Verdict.BUSY:
        fields = b"Retry-After: %d\r\n" % RETRY_AFTER_S
        return Challenge(Refusal.of("login_busy", fields))
    return Challenge(Refusal.of("login_required", _BASIC_CHALLENGE))
