"""Requests of health checks, which are served like those of clients but not counted.

They come every second, also without any client, and fail as long as a service is down. So they
would distort the numbers of requests and failures, and the response times.
"""

from __future__ import annotations

from gslb.balancer.proxy.response_writer import ResponseWriter
from gslb.balancer.proxy.upstream_request import IDLE, UpstreamRequest
from gslb.http.probe_token import has_token
from gslb.http.region_hop import is_check
from gslb.http.request_head import RequestHead


class CheckRequest(UpstreamRequest):
    """The request of a health check, which is left out of the metrics."""

    __slots__ = ()
    is_check = True

    def response_done(self, status_line: bytes) -> None:
        """End the request like that of a client, without counting it."""
        pool = self.pool
        server = self.server
        seconds = self.runtime.clock() - self.started
        if pool is not None and server is not None:  # always true; for the type checker
            pool.ended(server)
            if pool.recorder is not None:
                pool.recorder.answered(server, status_line, self._tried_at)
        self.server = None
        self.upstream = None
        self.phase = IDLE
        self._stream.response_done(status_line, seconds, server)


def recognise_check(
    request: UpstreamRequest, writer: ResponseWriter, data: bytes, head: RequestHead
) -> None:
    """Make `request` a CheckRequest if it has the mark and the token. It ends its connection.

    It changes the class instead of setting a flag because `response_done` is on the hot path: the
    requests of clients pay nothing for this.
    """
    if is_check(head.specials) and has_token(data, request.runtime.clients.probe_tokens):
        request.__class__ = CheckRequest
        writer.closing = True
