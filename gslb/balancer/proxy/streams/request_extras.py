"""The state that only few requests need."""

from __future__ import annotations

from gslb.balancer.proxy.rules import RoutedRequest, RouteEntry
from gslb.balancer.proxy.streams.mirror import MirroredRequest
from gslb.balancer.proxy.streams.uploads import UnfinishedRequest
from gslb.http.forwarding import Peer
from gslb.http.variables import RequestVariables


class RequestExtras:
    """The additional state of a request that isn't plain, or that rules inspect.

    A Stream creates it on demand, so that plain requests allocate nothing.

    Attributes:
        peer: The client, if an edge or another region has forwarded its request.
        has_invalid_signature: The request claims to be forwarded so, but its signature is wrong.
        client: The client's address, if a trusted proxy or another node has named it.
        request_id: The id that a trusted proxy has assigned.
        scheme: The scheme that the client used, if the head had special fields (`client_scheme`).
        upgrade: The protocols that the server may switch to.
        received: The request as the client sent it, if it was screened (`Stream._screen`).
        screened_for: The route whose access rules and limits it has passed.
        routed: What the rules have decided.
        original: The request before the rules changed it, for region failover.
        reason: Why the request was sent to another region.
        mirrored: The copy for the mirror pool, until its body is complete.
        unfinished: Set if the body did not come with the head, or if the request is an upgrade.
    """

    __slots__ = (
        "client",
        "has_invalid_signature",
        "mirrored",
        "original",
        "peer",
        "reason",
        "received",
        "request_id",
        "routed",
        "scheme",
        "screened_for",
        "unfinished",
        "upgrade",
    )

    def __init__(self) -> None:
        self.peer: Peer | None = None
        self.has_invalid_signature = False
        self.client = b""
        self.request_id = b""
        self.scheme = b""
        self.upgrade = b""
        self.received: RequestVariables | None = None
        self.screened_for: RouteEntry | None = None
        self.routed: RoutedRequest | None = None
        self.original = b""
        self.reason = ""
        self.mirrored: MirroredRequest | None = None
        self.unfinished: UnfinishedRequest | None = None

    @property
    def stays_in_region(self) -> bool:
        """Whether the request's route rules out region failover."""
        return self.screened_for is not None and self.screened_for.route.stays_in_region


NO_EXTRAS = RequestExtras()  # shared by all requests that need none; never modified
