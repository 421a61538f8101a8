"""Writes each request to the access log once: when its response ends or its connection closes.

A plain request costs one assignment in `Stream.dispatch` and a call of `log_response`. Without an
access log, it costs only a test of `target`.
"""

from __future__ import annotations

from typing import NamedTuple

from gslb.balancer.proxy.pool import ProxyPool
from gslb.balancer.proxy.streams.request_extras import RequestExtras
from gslb.balancer.proxy.upstream import Upstream
from gslb.balancer.proxy.upstream_request import STREAMING, UpstreamRequest
from gslb.common.request_logs.access_lines import Details
from gslb.http.request import Request
from gslb.model import Server

CLIENT_CLOSED = 499  # the status of a request without a response, as nginx logs it


class _Cancellation(NamedTuple):
    """How a request has ended without a complete response."""

    reason: str
    status: int
    has_response_begun: bool


_NOT_CANCELLED = _Cancellation("", CLIENT_CLOSED, has_response_begun=False)


class StreamLogger:
    """Writes the requests of one client connection to the access log.

    The Stream sets `target` when a request begins. It calls `log_response` if a server answers
    completely, `log_unserved` if gslb answers itself, and `log_closed` if the connection closes
    first.

    Attributes:
        target: The target of the current request. It is empty if the request isn't logged, or was
            logged already.
        client: The client's address. It differs from the peer's only for a request with extras.
        tried: The ids of the servers that were tried, once the tries are over.
    """

    __slots__ = ("_cancellation", "_peer_address", "_request", "client", "target", "tried")

    def __init__(self, request: UpstreamRequest, peer_address: bytes) -> None:
        self._request = request
        self._peer_address = peer_address
        self.target = b""
        self.client = peer_address
        self.tried: tuple[str, ...] = ()
        self._cancellation = _NOT_CANCELLED

    def log_response(
        self,
        status_line: bytes,
        seconds: float,
        server: Server | None,
        extras: RequestExtras | None,
    ) -> None:
        """Log a request that got a complete response from a server. This is on the hot path."""
        request = self._request
        runtime = request.runtime
        log = runtime.access_log
        if log is not None and (log.share >= 1.0 or runtime.random() < log.share):
            if request.retries is None and (extras is None or not extras.request_id):
                number_or_details: int | Details = request.number
            else:
                number_or_details = self._details(extras)
            add = log.add  # Python 3.11 takes longer to call `log.add` in one step
            add(
                (
                    runtime.epoch_s + request.started + seconds,
                    number_or_details,
                    self.client,
                    request.method,
                    request.host,
                    self.target,
                    status_line[9:12],
                    request.writer.sent_bytes,
                    seconds,
                    request.pool.name,  # type: ignore[union-attr]  # set by `try_server`
                    server.id,  # type: ignore[union-attr]  # set by `try_server`
                )
            )
        self.target = b""

    def _details(self, extras: RequestExtras | None) -> Details:
        """Return the details of a request that was retried or has an assigned id."""
        request = self._request
        request_id = extras.request_id if extras is not None else b""
        request_id = request_id or request.runtime.request_id(request.number)
        retries = request.retries
        if retries is None:
            details = Details(request_id)
        else:
            retry_seconds = retries.tried_at - request.started
            details = Details(request_id, "", len(retries.tried), retry_seconds)
        if extras is None or extras.received is None:
            return details
        return self._with_headers(details, extras.received)

    def _with_headers(self, details: Details, received: Request | None) -> Details:
        """Add the request's headers, if the log has fields for them."""
        log = self._request.runtime.access_log
        if received is None or log is None or not log.lines.has_headers:
            return details
        return details.with_headers(received.header)

    def note_cancellation(self, reason: str, server: Server, upstream: Upstream | None) -> None:
        """Remember how the request at `server` has ended, for `log_closed`."""
        self.tried = (server.id,)
        if upstream is not None and self._request.phase == STREAMING:
            status = int(upstream.status_line[9:12])
            self._cancellation = _Cancellation(reason, status, has_response_begun=True)
        else:
            self._cancellation = _Cancellation(reason, CLIENT_CLOSED, has_response_begun=False)

    def log_closed(self, request_id: bytes, received: Request | None) -> None:
        """Log a request whose client connection was closed before the end of the response."""
        request = self._request
        reason, status, has_begun = self._cancellation
        if not has_begun:
            request.writer.sent_bytes = 0  # it still has the size of the previous response
        reason = reason or "client_closed"
        self.log_unserved(request_id, status, reason, request.pool, received, sample=True)

    def log_unserved(
        self,
        request_id: bytes,
        status: int,
        reason: str,
        pool: ProxyPool | None,
        received: Request | None,
        *,
        sample: bool = False,
    ) -> None:
        """Log a request that got no complete response from a server.

        Args:
            request_id: The id that the client has seen.
            status: The status of our own response, or of the incomplete one.
            reason: Why no server has served the request.
            pool: Its pool, if it got that far.
            received: See `RequestExtras.received`.
            sample: Apply the sampling of the log. Otherwise the request is always logged.
        """
        request = self._request
        runtime = request.runtime
        target = self.target
        tried = self.tried
        client = self.client
        self.target = b""
        self.tried = ()
        self.client = self._peer_address
        self._cancellation = _NOT_CANCELLED

        log = runtime.access_log
        if log is None or not target:
            return
        if sample and log.share < 1.0 and runtime.random() >= log.share:
            return
        pool_name = ""
        seconds = 0.0
        if pool is not None:
            pool_name = pool.name
            seconds = runtime.clock() - request.started
        log.add(
            (
                runtime.wall_clock(),
                self._with_headers(Details(request_id, reason, len(tried)), received),
                client,
                request.method,
                request.host if request.method else "",  # no method: it could not be parsed
                target,
                b"%d" % status,
                request.writer.sent_bytes,
                seconds,
                pool_name,
                tried[-1] if tried else "",
            )
        )
