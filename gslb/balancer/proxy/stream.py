"""One request of a client, from its head to the end of its response.

`Stream.dispatch` finds the route, the pool and a server. The `UpstreamRequest` sends the request
there, and calls `response_done` or `fail`. `rules.py` and `region_failover.py` only decide; the
Stream carries out their decisions.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from functools import partial
from typing import NamedTuple, Protocol

from gslb.balancer.breakers.outcomes import GATEWAY
from gslb.balancer.proxy.connector import Connector
from gslb.balancer.proxy.limiter import Refusal
from gslb.balancer.proxy.pool import ProxyPool
from gslb.balancer.proxy.region_failover import Forward, RegionFailover, RegionRedirect
from gslb.balancer.proxy.reports.outcome_reporter import ERROR_LABELS, FAILURES, failure_kind_of
from gslb.balancer.proxy.resources import ResourceGuard
from gslb.balancer.proxy.response_writer import ResponseWriter
from gslb.balancer.proxy.rules import RoutedRequest, RouteEntry, Rules
from gslb.balancer.proxy.runtime import Runtime
from gslb.balancer.proxy.streams.access_log import StreamLogger
from gslb.balancer.proxy.streams.body_limit import BodyLimit
from gslb.balancer.proxy.streams.check_request import recognise_check
from gslb.balancer.proxy.streams.known_session import KnownSession, known_session
from gslb.balancer.proxy.streams.mirror import MirroredRequest, Mirrors
from gslb.balancer.proxy.streams.request_extras import NO_EXTRAS, RequestExtras
from gslb.balancer.proxy.streams.uploads import UnfinishedRequest, UploadSource
from gslb.balancer.proxy.upstream import Upstream
from gslb.balancer.proxy.upstream_request import (
    COLLECTING,
    IDLE,
    STREAMING,
    Downstream,
    UpstreamRequest,
)
from gslb.balancer.routing.fixed_response import FixedResponse
from gslb.balancer.routing.rewrite import HeaderEdits
from gslb.balancer.sessions.stickiness import STAYS
from gslb.errors import HttpError
from gslb.http.client_address import NOBODY, client_key, parse_address
from gslb.http.forwarding import (
    client_scheme,
    request_head,
    switch_head,
    trusted_request_id,
    upgrades,
    uses_tls,
)
from gslb.http.listeners.client_socket import ClientSocket
from gslb.http.own_responses import ERRORS, HEALTH_AGENT, WELL_KNOWN
from gslb.http.region_hop import is_check
from gslb.http.request import Request
from gslb.http.request_head import (
    CHUNKED,
    TARGET_BYTES_MAX,
    Field,
    RequestHead,
    bad_request,
    is_strict_target,
)
from gslb.http.response_head import ResponseHead
from gslb.http.variables import RequestVariables
from gslb.model import Address, BuiltinLimit, Server

# These errors also count as failures for the route's circuit breaker.
_NO_SERVER = frozenset({"no_healthy_server", "servers_full"})

# These errors mean that a built-in limit of the pool was reached.
_POOL_LIMITS = {
    "servers_full": BuiltinLimit.SERVER_SLOTS,
    "queue_full": BuiltinLimit.QUEUE_SIZE,
    "queue_timeout": BuiltinLimit.QUEUE_TIMEOUT,
}


class StreamConnection(Downstream, UploadSource, Protocol):
    """What a Stream and its components need from the client's connection."""

    socket: ClientSocket
    listener_address: str
    is_invalid: bool

    def response_done(self) -> None: ...
    def mark_forwarder(self) -> None: ...
    def observe_chunks(self, observe: Callable[[bytes], None]) -> None: ...
    def switch_protocol(
        self, upstream: Upstream, early: bytes, session: bytes, *, websocket: bool
    ) -> None: ...


class SharedComponents(NamedTuple):
    """The components of a worker's proxy that all its Streams use."""

    runtime: Runtime
    rules: Rules
    failover: RegionFailover
    connector: Connector
    mirrors: Mirrors
    guard: ResourceGuard


class Stream:
    """Handles the current request of a client connection, until its response ends.

    The connection calls `dispatch` for a complete request, or `begin` if more of the body is to
    come or the request asks for an upgrade. The stream applies the rules of the route, and lets its
    `UpstreamRequest` talk to the server. If no server can answer, it tries another region or writes
    an error response.

    A connection has one stream, which it reuses for all its requests.

    Attributes:
        request: The request as it is forwarded, and its state at the server's side.
        extras: The state that only few requests need.
    """

    __slots__ = (
        "_connection",
        "_guard",
        "_known_session",
        "_logger",
        "_rules",
        "_runtime",
        "_shared",
        "_writer",
        "extras",
        "request",
    )

    def __init__(
        self, shared: SharedComponents, connection: StreamConnection, writer: ResponseWriter
    ) -> None:
        self._shared = shared
        self._runtime = shared.runtime
        self._rules = shared.rules
        self._guard = shared.guard
        self._connection = connection
        self._writer = writer
        self.request = UpstreamRequest(self, connection, writer, shared.connector)
        self.extras: RequestExtras | None = None
        self._logger = StreamLogger(self.request, connection.peer.address)
        self._known_session: KnownSession | None = None

    # The hot path

    def dispatch(
        self, target: bytes, data: bytes, end: int, specials: Sequence[Field] = ()
    ) -> None:
        """Find the route, the pool and a server for `self.request`, and send it there.

        Args:
            target: The request target in origin-form, or `*`.
            data: Starts with the head as the client sent it.
            end: The length of this head.
            specials: The special fields of the head. A plain head has none.
        """
        request = self.request

        # The proxy answers requests for the region's self-report by itself.
        if target == WELL_KNOWN:
            self._begin_own_response()
            self._writer.self_report(
                to_head=request.method == b"HEAD", padded=HEALTH_AGENT in data[:end]
            )
            self._connection.response_done()
            return

        # Find the route by the host and the path, without the query.
        path = target.decode("latin-1")
        if "?" in path:
            path = path[: path.index("?")]
        entry = self._rules.find(request.host, path)
        if entry is None:
            self._refuse_without_route(target, data[:end], specials)
            return

        request.inspects_response = entry.inspects_response or self._writer.closing
        now = self._runtime.clock()
        request.started = now

        # Most routes have no rules, and skip this block. If the access log is the only reason to
        # look at a plain request, noting its target is enough.
        if entry.inspects_request or request.private:
            if entry.only_logs and not (self.extras or request.private):
                self._logger.target = target
            elif self._inspect(entry, target, data, end, specials):
                return

        pool = entry.pool
        server = pool.pick(None, now)
        if server is None:
            request.enqueue(pool)
        else:
            request.try_server(pool, server)

    def response_done(self, status_line: bytes, seconds: float, server: Server | None) -> None:
        """Finish a request whose response is complete, after `seconds`."""
        if self._logger.target:
            self._logger.log_response(status_line, seconds, server, self.extras)

        # Most requests have neither extras nor retries, and so have nothing to release.
        if self.extras is not None or self.request.retries is not None:
            # If the client has set the pace, the duration must not affect adaptive limits.
            is_paced = self.request.paced == self.request.number
            self._release(None if is_paced else seconds, failure_kind_of(status_line))
            self.extras = None
            self._logger.client = self._connection.peer.address

        self._connection.response_done()

    # The client and its request

    def _make_extras(self) -> RequestExtras:
        """Return the extras of the current request, creating them on first use."""
        if self.extras is None:
            self.extras = RequestExtras()
        return self.extras

    @property
    def _request_id(self) -> bytes:
        """The request's id, as the client and the server see it."""
        assigned = self.extras.request_id if self.extras is not None else b""
        return assigned or self._runtime.request_id(self.request.number)

    @property
    def _client_uses_tls(self) -> bool:
        """Whether the client's own connection has TLS. It may end at a proxy or another node."""
        return uses_tls((self.extras or NO_EXTRAS).scheme or self._connection.peer.scheme)

    @property
    def _has_certificate(self) -> bool:
        """Whether the client has presented a valid certificate on this very connection."""
        is_forwarded = (self.extras or NO_EXTRAS).peer is not None
        return not is_forwarded and bool(self._connection.peer.certificate.lines)

    @property
    def wants_upgrade(self) -> bool:
        """Whether the server may switch protocols."""
        return self.extras is not None and bool(self.extras.upgrade)

    def _address(self, specials: Sequence[Field], unknown: Address | None = None) -> bytes:
        """Return the client's address, also behind trusted proxies. See `client_end`."""
        peer = (self.extras or NO_EXTRAS).peer or self._connection.peer
        if peer.trusted and specials:
            return self._runtime.client_end(peer, specials, unknown)[0]
        return peer.address

    def _begin_log(self, target: bytes, specials: Sequence[Field] = ()) -> None:
        """Mark the request for the access log. `target` may be the first line of a bad request."""
        if self._runtime.access_log is not None:
            logger = self._logger
            logger.target = target
            logger.client = self._address(specials)

    def special_head(self, data: bytes, head: RequestHead, host: bytes) -> bytes:
        """Evaluate the special fields of a head, and return the head to forward."""
        extras = self._make_extras()
        peer = self._connection.peer
        self.request.host = host.decode("ascii")

        # An edge or another region names the original client in a signed field.
        extras.peer = self._shared.failover.forwarded_client(head, host, peer)
        id_source = peer if peer.trusted else extras.peer or peer
        extras.request_id = trusted_request_id(head, id_source) or b""
        extras.upgrade = upgrades(head, self._runtime.upgrades) if head.upgrade else b""

        if extras.peer is not None:
            # `forwarded_client` returns the peer itself if the signature is invalid.
            extras.has_invalid_signature = extras.peer is peer
            if not extras.has_invalid_signature:
                self._connection.mark_forwarder()
            peer = extras.peer
            recognise_check(self.request, self._writer, data, head)

        # Believe the forwarding fields only if they come from a trusted proxy.
        if peer.trusted:
            client, forwarded_scheme = self._runtime.client_end(peer, head.specials)
        else:
            client = peer.address
            forwarded_scheme = b""
        extras.client = client
        extras.scheme = client_scheme(head.specials, peer, forwarded_scheme)

        return request_head(
            data, head, peer, host, self._request_id, extras.upgrade, client, extras.scheme
        )

    # Uploads and upgrades

    def begin(
        self,
        target: bytes,
        data: bytes,
        end: int,
        specials: Sequence[Field] = (),
        *,
        continues: bool = False,
    ) -> None:
        """Like `dispatch`, for a request with an incomplete body or with an upgrade.

        `continues` is true if the request has `Expect: 100-continue`.
        """
        request = self.request
        extras = self._make_extras()
        head = data[:end]
        received = self._as_received(target, head, specials)
        entry = self._rules.find_route(received)

        # A request that goes to no server, or that is complete and asks for no allowed upgrade,
        # can't occupy a server for long. It needs no special treatment.
        if entry is None or not entry.route.pools or not (request.body_left or extras.upgrade):
            self.dispatch(target, data, end, specials)
            return

        # Refuse a request before its body is read, and before `100 Continue` asks for it.
        self._begin_log(target, specials)
        if self._rules.screens and not self._screen(entry, self._describe(received), specials):
            return

        pool = entry.pool
        request.pool = pool
        request.started = self._runtime.clock()

        # Let an UnfinishedRequest decide when to dispatch. An upgrade needs a slot first, and a
        # body is buffered so that a slow client doesn't occupy a server.
        dispatch = partial(self.dispatch, target, head, end, specials)
        extras.unfinished = UnfinishedRequest(
            request, pool, self._connection, self._guard, dispatch, self.shed
        )
        if extras.upgrade:
            extras.unfinished.dispatch_with_slot()
        else:
            extras.unfinished.buffer_body(head, continues=continues)

    def send_body(self, pieces: Sequence[bytes | memoryview]) -> None:
        """Buffer or forward a part of the body. `request.body_left` is what is still to come."""
        request = self.request
        extras = self.extras or NO_EXTRAS
        unfinished = extras.unfinished

        if request.phase == COLLECTING:
            assert unfinished is not None
            unfinished.collect(pieces)
            return

        request.send_body(pieces)
        if unfinished is not None:
            # The request can't be sent again any more, so its buffered body is not needed.
            if unfinished.upload is not None and unfinished.upload.size_bytes:
                unfinished.upload.release()
                extras.original = extras.original[: extras.original.find(b"\r\n\r\n") + 4]

            # From now on the server, not the client, decides how long the request takes.
            if not request.body_left:
                unfinished.release_slot()

        if extras.mirrored is not None:
            extras.mirrored = extras.mirrored.add(pieces, not request.body_left, request.started)

    def expire(self) -> None:
        """Handle the request's deadline."""
        unfinished = (self.extras or NO_EXTRAS).unfinished
        if unfinished is not None and self.request.phase == COLLECTING:
            unfinished.expire()
        else:
            self.request.expire()

    @property
    def upload_bytes(self) -> int:
        """The memory that the request's buffered body takes."""
        unfinished = (self.extras or NO_EXTRAS).unfinished
        if unfinished is None or unfinished.upload is None:
            return 0
        return unfinished.upload.size_bytes

    @property
    def is_grpc_stream(self) -> bool:
        """Whether the request is a gRPC stream, whose client may be silent without stalling."""
        unfinished = (self.extras or NO_EXTRAS).unfinished
        return unfinished is not None and unfinished.is_grpc_call

    # Requests that rules inspect

    def _inspect(
        self, entry: RouteEntry, target: bytes, data: bytes, end: int, specials: Sequence[Field]
    ) -> bool:
        """Validate the target and apply the rules. Return whether the request is handled."""
        self._begin_log(target, specials)
        if entry.is_checked:
            if self._runtime.balancer.strict_targets and not is_strict_target(target):
                message = "the query has a byte or an escape that is not allowed"
                self.refuse(bad_request("bad_target", message))
                return True
            if entry.is_screened:
                return self._screen_and_apply_rules(entry, target, data[:end], specials)

        request = self.request
        if not (entry.applies_rules or request.private):
            return False

        # If a plain request belongs to the same sticky session as the previous one, reuse the
        # earlier decision instead of applying the rules again.
        session = None if self.extras or request.private else self._known_session
        if session is not None and session.send(entry, request, self._runtime.wall_s):
            return True

        self._apply_rules(entry, self._as_received(target, data[:end], specials))
        return True

    def _refuse_without_route(self, target: bytes, head: bytes, specials: Sequence[Field]) -> None:
        """Answer with 404, unless the balancer's access rule refuses the client."""
        self._begin_log(target, specials)
        if not self._rules.screens or self._screen(
            None, self._describe(self._as_received(target, head, specials)), specials
        ):
            self.fail("no_route")

    def _screen_and_apply_rules(
        self, entry: RouteEntry, target: bytes, head: bytes, specials: Sequence[Field]
    ) -> bool:
        """The rest of `_inspect` for a route whose requests are screened."""
        extras = self.extras or NO_EXTRAS
        received = extras.received or self._describe(self._as_received(target, head, specials))
        chosen = self._rules.choose(received) if entry.route.conditional else entry

        # `begin` has screened an upload, but a reload may have replaced its route since then.
        has_passed = chosen is not None and chosen is extras.screened_for
        if not (has_passed or self._screen(chosen, received, specials)):
            return True

        request = self.request
        if not (entry.applies_rules or request.private):
            return False
        self._apply_rules(entry, received, self._verified(specials))
        if request.deadlines is not self._runtime:
            request.apply_route_timeout()
        return True

    def _screen(
        self, entry: RouteEntry | None, received: RequestVariables, specials: Sequence[Field]
    ) -> bool:
        """Apply the access rules and the body size limit, and choose the request's timeouts.

        This comes before all other rules, so a refused request never reaches a server, a mirror or
        another region. Return whether the request has passed.
        """
        request = self.request
        request.pool = None  # it may still be that of the previous request

        access = self._rules.access
        route = entry.route if entry is not None else None
        if access is not None:
            client = self._verified(specials)
            reason = access.refusal(route, received, client, has_certificate=self._has_certificate)
            if reason is not None:
                self.shed(reason)
                return False
        if entry is None:
            return True

        extras = self._make_extras()
        is_first_time = extras.screened_for is None
        extras.screened_for = entry
        request.deadlines = entry.deadlines
        bytes_max = entry.request_limits.body_bytes_max
        if bytes_max and is_first_time and (request.body_left or len(request.message) > bytes_max):
            limit = BodyLimit(entry.request_limits, self._runtime.limit_log, received.address)
            try:
                limit.check_start(request.message, request.body_left)
            except HttpError as error:
                self.refuse(error)
                return False
            self._connection.observe_chunks(limit.check_chunks)
        return True

    def _verified(self, specials: Sequence[Field]) -> Address:
        """Return the client's address for access rules, or NOBODY if it is unknown.

        It is unknown if a node's signature or a trusted proxy's report is invalid. Their own
        addresses must not count instead, because these are often in an allowed network.
        """
        if (self.extras or NO_EXTRAS).has_invalid_signature and not is_check(specials):
            return NOBODY
        return parse_address(self._address(specials, NOBODY).decode()) or NOBODY

    def _as_received(self, target: bytes, head: bytes, specials: Sequence[Field]) -> Request:
        request = self.request
        address = self._address(specials)
        # A reload may rename the listener of an open connection.
        listener = self._runtime.balancer.listener_names.get(self._connection.listener_address, "")
        return Request(request.method, request.host, target, head, address, listener)

    def _describe(self, received: Request) -> RequestVariables:
        """Keep the request in the extras, for variables and for the access log."""
        extras = self._make_extras()
        extras.received = self._variables(received)

        # The logger looks at the extras only if the request has an assigned id.
        log = self._runtime.access_log
        if log is not None and log.lines.has_headers:
            extras.request_id = extras.received.request_id
        return extras.received

    def _variables(self, received: Request) -> RequestVariables:
        return RequestVariables(
            received,
            has_tls=self._client_uses_tls,
            request_id=self._request_id,
            region=self._runtime.balancer.region,
        )

    def _apply_rules(self, entry: RouteEntry, received: Request, client: Address = NOBODY) -> None:
        """Apply the rules of the route and its pool, and carry out their decision."""
        request = self.request
        extras = self._make_extras()
        now = request.started

        # While the region drains, a request goes to another region unless something keeps it here.
        # If no other region can take it, it is served here after all.
        if (
            self._shared.failover.draining
            and self._leaves_region(entry, received)
            and self._fail_over(request.message)
        ):
            return

        if self._guard.restricts_clients and self._shed_restricted(self._rules.find_pool(received)):
            return

        # Keep the message as it was before the rules, because another region applies its own.
        extras.original = request.message

        # An edge or a region passes on the fields of its client, even if its own address is among
        # the trusted proxies.
        is_trusted = self._connection.peer.trusted and extras.peer is None
        routed = self._rules.apply(
            entry, received, request.message, client=client, trusted=is_trusted, now=now
        )
        if not isinstance(routed, RoutedRequest):
            self._answer_by_rule(routed, received)
            return

        extras.routed = routed

        # A client that has logged in on a connection stays with the server of that connection.
        if request.private is not None:
            routed.server = request.private.server_for(routed.pool, routed.server)
        if routed.server is None and not self._handle_no_server(routed, extras):
            return

        request.message = routed.request
        request.key = routed.key
        request.inspects_response = (
            routed.inspects_response or self._writer.closing or request.private is not None
        )

        # Copy a sample of the requests to the mirror pool. Upgrades and logins depend on their
        # connection, so they are never mirrored.
        actions = routed.actions
        needs_connection = extras.upgrade or request.private
        if (
            actions is not None
            and actions.mirror is not None
            and not needs_connection
            and actions.mirror.next()
        ):
            mirrored = MirroredRequest(self._shared.mirrors, self._rules.pools[actions.mirror_pool])
            extras.mirrored = mirrored.add((request.message,), not request.body_left, now)

        # Without a server, the request is now waiting in the queue or for a session lookup.
        if routed.server is None:
            return

        if request.private is not None:
            request.try_next(routed.pool, routed.server)
            return
        request.try_server(routed.pool, routed.server)

        # Remember the session, so that the connection's next request can skip the rules.
        if entry.only_sessions:
            if self._known_session:
                # This was a cache miss. If the cookies differ each time, caching saves nothing.
                self._known_session = None
            else:
                self._known_session = known_session(entry, routed, self._runtime.wall_s)

    def _shed_restricted(self, pool: ProxyPool | None) -> bool:
        """Refuse a client that holds too much of a scarce resource. Return whether it did."""
        address = self._connection.client_address()
        limit = self._guard.refusing_limit(client_key(address), pool)
        if limit is None:
            return False

        self._runtime.limit_log.reached(limit, client=address.decode())
        self.shed("client_limited")
        return True

    def _restore_extras(self) -> None:
        """Create the extras that were skipped for a request with a KnownSession.

        They are needed only if such a request fails.
        """
        request = self.request
        session = self._known_session
        if self.extras is None and session is not None and session.number == request.number:
            extras = self._make_extras()
            extras.original = session.message
            address = self._connection.peer.address
            extras.routed = session.routed(request.host, request.message, address)

    def _leaves_region(self, entry: RouteEntry, received: Request) -> bool:
        """Whether a request leaves the draining region, since no session or login keeps it here."""
        private = self.request.private
        return self._rules.leaves(entry, received) and not (
            private is not None and private.knows(entry.route.pools)
        )

    def _handle_no_server(self, routed: RoutedRequest, extras: RequestExtras) -> bool:
        """Handle a request whose servers are full, or whose session is unknown or elsewhere.

        Returns:
            Whether the request goes on in this region.
        """
        request = self.request

        # Wait for the lookup of an unknown session. If that yields no server, this method is called
        # again.
        if routed.session.unknown:
            self._rules.wait(routed, request, lambda: self._handle_no_server(routed, extras))
            return True

        if routed.session.away is not None:
            decision = self._shared.failover.decide_by_session(
                routed, request.host, extras, self._connection.peer
            )
            # A string means that the request is served here, and says what becomes of its session.
            if not isinstance(decision, str):
                # The request leaves, so it no longer counts against this region's limits.
                routed.release(None, None, request.started)
                self._send_to_region(decision)
                return False
            self._rules.pick_by_session(routed, request.started, decision)

        return routed.server is not None or request.enqueue(routed.pool)

    def _answer_by_rule(self, answer: Refusal | FixedResponse | str, received: Request) -> None:
        """Answer a request that the rules send to no server."""
        if isinstance(answer, str):
            self.fail(answer)
        elif isinstance(answer, Refusal):
            self._runtime.count_refused(answer.status)
            self._send_error(answer.status, answer.reason, ERRORS[answer.reason][1], answer.fields)
        else:
            scheme = b"https" if self._client_uses_tls else b"http"
            build = partial(self._writer.fixed, answer, received, scheme)
            self._respond(answer.status, "route", build, answer.edits)

    # Responses that are not plain

    def response_head(self, data: bytes, head: ResponseHead, length: int) -> None:
        """Write a final response head. `length` is that of the body, CHUNKED or UNTIL_CLOSE."""
        request = self.request
        writer = self._writer

        if head.status > 400:
            request.error_received(data, head)

        # Reserve the connection for this client before it can return to the shared pool.
        if request.private is not None and request.pool and request.server and request.upstream:
            request.private.add(request.pool, request.server, request.upstream)

        # The server has answered before the end of the request. The rest of the body won't be read,
        # so the client's connection can't be reused.
        if request.body_left:
            writer.closing = True

        # Find the rules that apply to this response. None apply if it comes from another region,
        # which has already applied its own.
        routed = None
        if self.extras is not None and request.inspects_response:
            routed = self.extras.routed
        if routed is not None and routed.pool is not request.pool:
            routed = None

        coder = None
        if routed is not None:
            coder = routed.choose_coder(
                data[: head.end], head, length, takes_chunks=bool(writer.minor)
            )

        client_head = writer.frame(data, head, length, coder, to_head=request.method == b"HEAD")
        for_all = self._runtime.response_edits
        if routed is not None and request.server is not None:
            client_head = self._rules.edit_response_head(
                routed, client_head, request.server, secure=self._client_uses_tls
            )
        elif for_all is not None and not self._shared.failover.has_left(request):
            client_head = for_all.apply_constants(client_head, len(client_head))
        writer.respond(client_head)

    def protocol_switched(self, upstream: Upstream, data: bytes, head: ResponseHead) -> None:
        """Forward a 101 response, and turn the connection into a tunnel.

        Raises:
            HttpError: If the client did not ask for this protocol.
        """
        extras = self.extras or NO_EXTRAS
        self._writer.respond(switch_head(data, head, extras.upgrade))

        # In a drain, a tunnel leaves together with its session. Without a session, the request id
        # determines when it leaves.
        session = self._rules.session_of(extras.routed) or self._request_id
        self._connection.switch_protocol(
            upstream, data[head.end :], session, websocket=head.upgrade == b"websocket"
        )

    # Failures and region failover

    def fail(self, reason: str) -> None:
        """Answer with one of `own_responses.ERRORS`, unless another region takes the request."""
        self._restore_extras()
        request = self.request
        pool = request.pool

        # Count the error for the pool, even if another region ends up serving the request.
        label = None if request.is_check else ERROR_LABELS.get(reason)
        if pool is not None and label is not None:
            pool.failed(label)
        if pool is not None and reason in _POOL_LIMITS:
            client = self._connection.client_address().decode()
            self._runtime.limit_log.reached(_POOL_LIMITS[reason], pool=pool.name, client=client)

        # Another region can take the request only while all of it is still in memory.
        if self._shared.failover.pools and request.message and self._try_elsewhere(reason, pool):
            return

        if reason == "no_healthy_server":
            # If this answer came from another region, report why the request left this one.
            reason = (self.extras or NO_EXTRAS).reason or reason
        status, detail = self._shared.failover.error(reason, request, self.extras)

        self._release(
            None, FAILURES.get(request.blamed(reason), GATEWAY if reason in _NO_SERVER else None)
        )
        if pool is not None and label is not None:
            request.count_unserved(reason)
        elif not request.is_check:
            self._runtime.count_refused(status)

        self._send_error(status, reason, detail)

    def successor(self, tried: Collection[str]) -> Server | None:
        """Return the server that takes over the request's sticky session, if it has one.

        Args:
            tried: The ids of the servers that can't be used.
        """
        self._restore_extras()
        routed = (self.extras or NO_EXTRAS).routed

        # The pools differ if the request was sent to another region.
        if routed is None or routed.pool is not self.request.pool:
            return None
        return self._rules.successor(routed, tried)

    def can_leave_region(self) -> bool:
        """Whether another region could take the request if no server here accepts a connection."""
        failover = self._shared.failover
        request = self.request

        # If the region of its session is unreachable, the request can still be served here.
        if failover.is_session_pool(request.pool):
            return True

        if (self.extras or NO_EXTRAS).stays_in_region:
            return False

        # A request that came from another region is never forwarded a second time.
        hop = (self.extras or NO_EXTRAS).peer
        is_second_hop = hop is not None and not hop.from_edge
        return (
            failover.has_reachable_other
            and not is_second_hop
            and failover.applies("connect_timeout", request)
        )

    def _try_elsewhere(self, reason: str, pool: ProxyPool | None) -> bool:
        """Send a failed request to another region, or from its session's region back to this one.

        Returns:
            Whether the request is handled. Otherwise the client gets the error.
        """
        request = self.request
        failover = self._shared.failover
        extras = self.extras or NO_EXTRAS
        routed = extras.routed

        if failover.applies(reason, request):
            self._make_extras().reason = reason
            # The session moves only if its server is down.
            stays = reason != "no_healthy_server" or (routed is not None and routed.session.spill)
            return self._fail_over(extras.original or request.message, keeps_session=stays)

        if routed is None or not failover.serves_again(reason, pool, repeatable=request.repeatable):
            return False

        # The region of the session has failed. Serve this request here, but don't move the session.
        request.retries = None
        self._rules.pick_by_session(routed, self._runtime.clock(), STAYS)
        request.message = routed.request
        request.key = routed.key
        request.inspects_response = True

        if routed.server is None:
            request.enqueue(routed.pool)
        else:
            request.try_next(routed.pool, routed.server)
        return True

    def _fail_over(self, message: bytes, *, keeps_session: bool = False) -> bool:
        """Forward the request, or redirect the client, to another region.

        Args:
            message: The request before the rules changed it.
            keeps_session: Only this request leaves; its sticky session stays here.

        Returns:
            False if no other region can take it.
        """
        failover = self._shared.failover
        hop = (self.extras or NO_EXTRAS).peer

        # In a drain, close the connection after this response, so that the client reconnects
        # elsewhere. A connection with a login stays open, because the login would be lost.
        if failover.draining and self.request.private is None:
            self._writer.closing = True
            self._connection.socket.go_away()

        if (self.extras or NO_EXTRAS).stays_in_region:
            return False

        decision = failover.decide(
            self.request.host, message, self._connection.peer, hop, keeps_session=keeps_session
        )
        if decision is None:
            return False

        self._send_to_region(decision)
        return True

    def _send_to_region(self, decision: Forward | RegionRedirect) -> None:
        """Carry out the decision to forward the request or to redirect the client."""
        request = self.request
        request.retries = None

        if isinstance(decision, Forward):
            request.message = decision.request
            request.key = None
            request.inspects_response = True
            # Unlike `try_server`, this resumes reading the body, which a failed connect may have
            # paused.
            request.try_next(decision.pool, decision.server)
        else:
            self._respond(
                decision.status,
                "region_failover",
                lambda _: self._writer.redirect(decision.start),
                self._rules.own_edits,
            )

    # Gslb's own responses

    def shed(self, reason: str) -> None:
        """Answer with one of `own_responses.ERRORS` before the request has got a server."""
        status, detail = ERRORS[reason]
        self._runtime.count_refused(status)
        self._send_error(status, reason, detail)

    def refuse(self, error: HttpError, head: bytes = b"") -> None:
        """Answer an invalid request if that is still possible, then close the connection.

        Args:
            error: What is invalid.
            head: What could not be parsed. The access log gets its first line.
        """
        if not self._logger.target:
            self._begin_log(head[:TARGET_BYTES_MAX].partition(b"\r")[0] or b"-")

        is_streaming = self.request.phase == STREAMING
        self.request.cancel()

        # Once a response has begun, an error response can't be sent any more.
        if is_streaming:
            self._connection.abort()
            return

        self._runtime.count_refused(error.status)
        self._connection.is_invalid = True

        # Pretend that a body of unknown length follows, so that further data is discarded.
        self.request.body_left = CHUNKED
        self._send_error(error.status, error.reason, str(error))

    def _send_error(
        self, status: int, reason: str, detail: str, fields: bytes | None = None
    ) -> None:
        """Write and log an error. `fields` replace the usual header fields of its status."""
        pool = self.request.pool
        to_head = self.request.method == b"HEAD"
        build = partial(self._writer.error, status, reason, detail, to_head=to_head, fields=fields)
        request_id, received = self._write_own_response(build, self._rules.own_edits)
        self._logger.log_unserved(request_id, status, reason, pool, received)
        self._connection.response_done()

    def _respond(
        self, status: int, reason: str, build: Callable[[bytes], bytes], edits: HeaderEdits | None
    ) -> None:
        """Write and log a redirect or a fixed response. `build` gets the request's id."""
        self._runtime.count_refused(status)
        request_id, received = self._write_own_response(build, edits)
        self._logger.log_unserved(request_id, status, reason, None, received, sample=True)
        self._connection.response_done()

    def _write_own_response(
        self, build: Callable[[bytes], bytes], edits: HeaderEdits | None
    ) -> tuple[bytes, RequestVariables | None]:
        """Write a response of our own. Return the request's id and `RequestExtras.received`."""
        received = (self.extras or NO_EXTRAS).received
        if edits is not None and received is None:
            # The request may be invalid, so the variables for its head stay empty.
            client = self._connection.client_address()
            received = self._variables(Request(b"", "", b"", b"", client))

        request_id = self._begin_own_response()
        response = build(request_id)
        if edits is not None:
            response = edits.apply_to_message(response, received)
        self._writer.respond(response)
        return request_id, received

    def _begin_own_response(self) -> bytes:
        """Release everything that the request holds, and return its id."""
        request = self.request
        request_id = self._request_id

        self._release(None, None)
        self.extras = None
        request.pool = None
        request.key = None
        request.phase = IDLE

        # The rest of the body won't be read, so the connection can't be reused.
        if request.body_left:
            self._writer.closing = True

        return request_id

    # Releasing

    def cancelled(self, reason: str, server: Server | None, upstream: Upstream | None) -> None:
        """Release a request that has ended without a complete response.

        Args:
            reason: As in `own_responses.ERRORS`; empty if no server has failed.
            server: The server that had the request.
            upstream: The connection on which it was sent.
        """
        if self._logger.target and server is not None:
            self._logger.note_cancellation(reason, server, upstream)
        self._release(None, FAILURES.get(self.request.blamed(reason)))

    def _release(self, seconds: float | None, failed: str | None) -> None:
        """End retries, and release memory and limits. See `RoutedRequest.release`."""
        request = self.request

        # Save the servers that were tried for the access log, before the retries are discarded.
        if request.retries is not None and self._logger.target:
            self._logger.tried = request.retries.tried
        request.retries = None

        extras = self.extras
        if extras is None:
            return
        request.deadlines = self._runtime
        if extras.unfinished is not None:
            extras.unfinished.release()
        if extras.routed is not None:
            extras.routed.release(seconds, failed, self._runtime.clock())

    def close(self) -> None:
        """Log an incomplete response after the connection has closed, and free the Stream."""
        if self._logger.target:
            self._logger.log_closed(self._request_id, (self.extras or NO_EXTRAS).received)
        if self.request.private is not None:
            self.request.private.close()

        # Break the reference cycles, so that nothing waits for the garbage collector.
        self.extras = None
        del self.request, self._logger
