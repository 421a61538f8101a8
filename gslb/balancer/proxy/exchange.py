"""What the steps of a route work on, and what they can decide."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import NamedTuple, cast

from gslb.balancer.breakers.route_breaker import Permit
from gslb.balancer.limits.concurrency import ConcurrencyLimiter
from gslb.balancer.proxy.bodies.mirror import MirroredRequest
from gslb.balancer.proxy.bodies.uploads import UnfinishedRequest
from gslb.balancer.proxy.client_side import ClientSide
from gslb.balancer.proxy.pool import ProxyPool
from gslb.balancer.proxy.reports.sessions import Lookup
from gslb.balancer.proxy.runtime import Deadlines
from gslb.balancer.routing.actions import RouteActions
from gslb.balancer.routing.rewrite import HeaderEdits
from gslb.balancer.sessions.stickiness import NONE
from gslb.http.client_address import NOBODY
from gslb.http.compression import Coder, Compression
from gslb.http.forwarding import Peer, uses_tls
from gslb.http.own_responses import ERRORS
from gslb.http.request import Request
from gslb.http.request_head import Field
from gslb.http.response_head import ResponseHead
from gslb.http.variables import RequestVariables
from gslb.model import Address, Route, Server


class Refusal(NamedTuple):
    """The decision to answer with an error before the request has got a server."""

    status: int
    reason: str  # the key of the error in `own_responses.ERRORS`
    fields: bytes | None = None  # header lines that replace the usual ones of the status

    @classmethod
    def of(cls, reason: str) -> Refusal:
        return cls(ERRORS[reason][0], reason)


class OwnResponse(NamedTuple):
    """The decision to answer with a redirect or a fixed response."""

    status: int
    reason: str  # for the access log
    build: Callable[[bytes], bytes]  # gets the request's id
    edits: HeaderEdits | None


class Forward(NamedTuple):
    """The decision to forward a request to `server`, which stands for another region."""

    pool: ProxyPool
    server: Server
    request: bytes  # with the signed hop field


class RegionRedirect(NamedTuple):
    """The decision to redirect the client to another region."""

    status: int
    start: bytes  # status line and fields of the response


# A string is a reason for `RequestHandler.fail`.
Verdict = Refusal | OwnResponse | Forward | RegionRedirect | str

# A step returns None to pass the request on. It raises HttpError if the request is invalid.
Step = Callable[["HttpExchange"], Verdict | None]

# A response step gets the head for the client, and returns it with its changes.
ResponseStep = Callable[["HttpExchange", bytes], bytes]


@dataclass(slots=True)
class CompiledRoute:
    """A route of one Plan, with the steps that its requests need. `rules.py` builds it.

    Attributes:
        pool: Its first pool. It is None if the route answers by itself.
        deadlines: The Runtime, unless its timeouts differ from the balancer's.
        error_edits: The changes to gslb's own errors, if it has `response_headers` of its own.
        is_conditional: Whether it has conditions beyond host and path.
        inspects_response: Whether even a plain response head must be parsed.
        checks: Those of the steps that also run before a body is buffered.
        steps: The steps of a request. The last one picks a server, or returns a verdict.
        shedding_steps: They replace `steps` in overload, in a drain, and while clients are moved.
    """

    config: Route
    pool: ProxyPool
    deadlines: Deadlines
    actions: RouteActions | None = None
    compression: Compression | None = None
    error_edits: HeaderEdits | None = None
    is_conditional: bool = False
    inspects_response: bool = False
    checks: tuple[Step, ...] = ()
    steps: tuple[Step, ...] = ()
    shedding_steps: tuple[Step, ...] = ()
    response_steps: tuple[ResponseStep, ...] = ()


class HttpExchange(Request):
    """One request as the client sent it, and what has been decided about it.

    It lives until the end of the response. The defaults are in the class, so that a request pays
    only for the fields that its steps set.
    """

    route = cast("CompiledRoute", None)  # None until it is found, and if the head is invalid
    pool = cast("ProxyPool", None)  # in this region; None unless the route has one

    # These come from the special fields of the head.
    specials: Sequence[Field] = ()
    hop: Peer | None = None  # the client, if an edge or another region has forwarded the request
    has_invalid_signature = False  # it claims to be forwarded so, but its signature is wrong
    is_signed_check = False  # it is a service's check, with a signature for exactly this request
    assigned_id = b""  # by a trusted proxy
    scheme = b""  # see `client_scheme`
    upgrade = b""  # the protocols that the server may switch to

    # The steps set these.
    client: Address = NOBODY  # the verified address, if a step needs it
    checked_for: CompiledRoute | None = None  # the route whose access rules were applied
    is_body_limited = False
    key: bytes | None = None  # what the pool's algorithm hashes
    server: Server | None = None  # None if all servers are full, or the session is not here
    session = NONE
    cookie_session = b""  # the id of the session whose cookie the response sets
    lookup: Lookup | None = None  # of its session, if the request waits for one
    coding = ""  # the content coding that the client accepts, if the route compresses
    compressible = False  # whether the response is of a kind that is compressed

    # The request holds these until `release`.
    concurrency: tuple[ConcurrencyLimiter, ...] = ()
    permit: Permit | None = None  # of the route's circuit breaker

    unfinished: UnfinishedRequest | None = None  # for an incomplete body, or an upgrade
    mirrored: MirroredRequest | None = None  # the copy for the mirror, until its body is complete

    # These are for region failover.
    original = b""  # the message before a step changed it: another region applies its own rules
    local_message = b""  # the message for this region, while another one has the request
    reason = ""  # why the request has left
    has_failed_open = False  # it goes to servers that fail their checks, and to no other region
    forwarded_to = ""  # the region that has the request
    is_moved = False  # it has left because its pool keeps only a share of its clients
    was_turned_back = False  # it was moved, but the other region couldn't take it

    is_slow = False  # the OutcomeMeter has counted it as slow

    # These are for the access log.
    log_target = b""  # empty if the request isn't logged
    tried: tuple[str, ...] = ()  # the ids of the servers, once the tries are over
    cancel_reason = ""  # why the response is incomplete
    sent_status = 0  # of the incomplete response, if it has begun

    def __init__(self, connection: ClientSide, target: bytes, head: bytes) -> None:
        request = connection.request
        request.pool = None  # it is still that of the previous request
        self.connection = connection
        self.request = request
        self.method = request.method
        self.host = request.host
        self.target = target
        self.head = head
        self.address = connection.peer.address
        # A reload may rename the listener of an open connection.
        self.listener = request.runtime.balancer.listener_names.get(connection.listener_address, "")

    @property
    def request_id(self) -> bytes:
        """The request's id, as the client and the server see it."""
        return self.assigned_id or self.request.runtime.request_id(self.request.number)

    @property
    def uses_tls(self) -> bool:
        """Whether the client's own connection has TLS. It may end at a proxy or another node."""
        return uses_tls(self.scheme or self.connection.peer.scheme)

    def reported_address(self) -> bytes:
        """Return `address`, or that of NOBODY if a trusted proxy's report is invalid."""
        peer = self.hop or self.connection.peer
        if peer.trusted and self.specials:
            return self.request.runtime.client_end(peer, self.specials, NOBODY)[0]
        return peer.address

    def variables(self) -> RequestVariables:
        region = self.request.runtime.balancer.region
        return RequestVariables(
            self, has_tls=self.uses_tls, request_id=self.request_id, region=region
        )

    def release(self, seconds: float | None, failed: str | None, now: float) -> None:
        """Release the request's concurrency limits, and report its result to the route's breaker.

        Args:
            seconds: Its duration, if it got a complete response.
            failed: The kind of failure; "" for a success, None if the result should not count.
            now: Monotonic seconds.
        """
        for limiter in self.concurrency:
            limiter.leave(seconds)
        if self.permit is not None:
            self.permit(failed, now)

        # Forget both, so that a second call has no effect.
        self.concurrency = ()
        self.permit = None

    def choose_coder(
        self, head: bytes, parsed: ResponseHead, length: int, *, takes_chunks: bool
    ) -> Coder | None:
        """Return the Coder that compresses a response, or None if it is not compressed.

        Args:
            head: The response head.
            parsed: The same head, parsed.
            length: The length of the body that follows.
            takes_chunks: The client understands chunked bodies.
        """
        compression = self.route.compression
        if compression is None:
            return None

        # The compressed length isn't known in advance, so compression requires chunks.
        if takes_chunks:
            self.coding = compression.accepted(self)

        # A response to HEAD has no body, but it must get the same header fields as one to GET.
        to_head = self.method == b"HEAD"
        content_length = parsed.length if to_head else length
        if not content_length or not compression.applies(head, parsed, content_length):
            return None

        # Note this even if the client accepts no coding, because the head still changes.
        self.compressible = True
        return compression.coder(self.coding) if self.coding and not to_head else None


# This stands in between two requests. It has only the defaults, and is never modified.
NO_EXCHANGE = HttpExchange.__new__(HttpExchange)
