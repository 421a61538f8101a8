"""HTTP connections whose requests get a redirect.

The subclasses are in `edge/frontdoor/frontdoor.py` and `https_redirect.py`. Every request is
answered in the callback that completes its head. A body is not read, since its request goes
elsewhere, so the connection can't be reused after it.
"""

import asyncio
import time
from abc import ABC, abstractmethod
from collections.abc import Callable
from typing import cast

from gslb.common.limit_log import LimitLog
from gslb.errors import HttpError
from gslb.http.access_lines import Details
from gslb.http.client_address import Networks, address_text, client_end
from gslb.http.customer_domains import CustomerDomains
from gslb.http.forwarding import Peer, client_scheme, uses_tls
from gslb.http.listeners.client_connections import ClientConnections
from gslb.http.listeners.client_socket import DRAIN_IDLE_S
from gslb.http.listeners.http_server import IDLE, HttpConnection, HttpServer
from gslb.http.own_responses import WELL_KNOWN, error_response
from gslb.http.request import Request
from gslb.http.request_head import NO_SPECIALS, TARGET_BYTES_MAX, RequestHead, Specials, bad_request
from gslb.http.sweeper import Sweep, surviving
from gslb.http.variables import RequestVariables
from gslb.model import Address
from gslb.model.routes import ErrorPage

SWEEP_INTERVAL_S = 0.5
# A redirect may change any other method to GET, unless its status forbids that.
SAFE = frozenset({b"GET", b"HEAD"})


class RedirectServer(HttpServer, ABC):
    """The base class for servers that answer requests with redirects.

    It holds what the connections of one worker share, and periodically closes those whose deadline
    has passed.
    """

    def __init__(
        self,
        clock: Callable[[], float],
        wall_clock: Callable[[], float] = time.time,
        clients: ClientConnections | None = None,
        limit_log: LimitLog | None = None,
        domains: CustomerDomains | None = None,
    ) -> None:
        super().__init__(clock, wall_clock, clients, limit_log)
        self.domains = domains or CustomerDomains()
        self.trusted: Networks = ()  # the networks of trusted proxies
        self.real_ip_header = ""  # the field in which they name the client
        self.region = ""  # for the variable of this name
        # This applies `response_headers` to a complete response.
        self.edit_response: Callable[[bytes, RequestVariables], bytes] | None = None
        # This then applies those of the request's route, and its `cors`.
        self.edit_for_route: Callable[[bytes, RequestVariables], bytes] | None = None
        self._sweep()

    @property
    def needs_variables(self) -> bool:
        """Whether all responses are edited, or the access log has variables."""
        log = self.access_log
        return self.edit_response is not None or (log is not None and log.lines.has_variables)

    @abstractmethod
    def count(self, status: int) -> None:
        """Count a response by its status."""

    def client(self, peer: Address, specials: Specials) -> Address:
        """Return the client's address: the peer's, unless a trusted proxy names another."""
        if peer in self.trusted:
            return client_end(specials, peer, self.trusted, self.real_ip_header)[0]
        return peer

    def _connections(self) -> tuple[RedirectConnection, ...]:
        return cast("tuple[RedirectConnection, ...]", tuple(self.connections))

    def _sweep(self) -> None:
        self._timer = self.loop.call_later(SWEEP_INTERVAL_S, self._sweep)
        self.tick()
        self.head_end = b"\r\nDate: " + self.date + b"\r\n\r\n"
        self.sweeper.start(self._expire_overdue, self.now)

    def _expire_overdue(self, now: float) -> Sweep:
        for connection in surviving(self.connections):
            if connection.deadline < now:
                connection.expire()
            yield

    def drain(self) -> None:
        """Close connections after their next response, and idle ones after DRAIN_IDLE_S."""
        self.draining = True
        idle_deadline = self.clock() + DRAIN_IDLE_S
        for connection in self._connections():
            connection.closing = True
            connection.socket.go_away()
            if connection.phase == IDLE:
                connection.deadline = min(connection.deadline, idle_deadline)

    def close(self) -> None:
        self._timer.cancel()
        self.sweeper.close()
        for connection in self._connections():
            connection.abort()


class RedirectConnection(HttpConnection, ABC):
    """A client connection of a RedirectServer. Subclasses implement `respond`."""

    __slots__ = ("_logged", "closing", "write")
    runtime: RedirectServer

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.closing = self.runtime.draining  # the next response is the last one
        # The last client that was logged, and its address as text.
        self._logged: tuple[Address, bytes] | None = None
        super().connection_made(transport)
        self.write = self.transport.write

    @abstractmethod
    def respond(self, head: RequestHead, data: bytes, client: Address) -> tuple[bytes, str]:
        """Build the response to the request whose head is at the start of `data`.

        Returns:
            The response, which ends with `head_end`, and the region that it leads to, for the log.

        Raises:
            HttpError: The request gets an error response.
        """

    @property
    def head_end(self) -> bytes:
        """The last fields of the response."""
        if self.closing:
            return b"\r\nConnection: close" + self.runtime.head_end
        return self.runtime.head_end

    def has_tls(self, specials: Specials) -> bool:
        """Whether the client's own connection has TLS. It may end at a trusted proxy."""
        runtime = self.runtime
        if self.address not in runtime.trusted:
            return uses_tls(self._scheme)
        _, named = client_end(specials, self.address, runtime.trusted, runtime.real_ip_header)
        return uses_tls(client_scheme(specials, Peer(b"", True, self._scheme), named))

    def _accept(self, data: bytes, head: RequestHead) -> None:
        has_body = head.length != 0 or head.continues
        self.closing = self.closing or head.close or has_body
        client = self.runtime.client(self.address, head.specials)
        try:
            if not head.host:
                raise bad_request("missing_host", "the Host field is missing")
            if head.target == b"*":
                raise bad_request("bad_target", "only a path can be redirected")
            response, region = self.respond(head, data, client)
        except HttpError as error:
            self._answer_error(error, client, self._request(head, data, client), head.specials)
            return
        details = None
        if self.runtime.needs_variables or self.runtime.edit_for_route:
            received = self._request(head, data, client)
            response, details = self._edited(response, Details(tries=0), received, head.specials)
        if head.target != WELL_KNOWN:
            self.log(client, head.method, head.host, head.target, response, region, details)
        rest = data[head.end :]
        if rest:
            self._buffer_rest(rest)
        self.write(response)
        if self.closing:
            self._end(
                linger=has_body or bool(rest), expects_body=head.length != 0 and not head.continues
            )
        else:
            self._wait_for_next()

    def _refuse(self, error: HttpError, data: bytes) -> None:
        """See HttpConnection. The log gets the first line of what could not be parsed."""
        method = b"HEAD" if data.startswith(b"HEAD ") else b""
        first_line = data[:TARGET_BYTES_MAX].partition(b"\r")[0]
        received = Request(method, "", first_line, b"", address_text(self.address))
        self._answer_error(error, self.address, received, NO_SPECIALS)

    def _edited(
        self, response: bytes, details: Details, received: Request, specials: Specials
    ) -> tuple[bytes, Details]:
        """Apply `response_headers` to a response, and add the log's variables to `details`."""
        runtime = self.runtime
        if not (runtime.needs_variables or runtime.edit_for_route):
            return response, details

        variables = RequestVariables(
            received,
            has_tls=self.has_tls(specials),
            request_id=details.request_id,
            region=runtime.region,
        )
        if runtime.edit_response is not None:
            response = runtime.edit_response(response, variables)
        if runtime.edit_for_route is not None:
            response = runtime.edit_for_route(response, variables)
        if runtime.access_log is not None:
            details = runtime.access_log.lines.with_variables(details, variables)
        return response, details

    def _error_page(self, _host: str, _status: int, /) -> ErrorPage | None:
        return None

    def _answer_error(
        self, error: HttpError, client: Address, received: Request, specials: Specials
    ) -> None:
        runtime = self.runtime
        runtime.count(error.status)
        runtime.number += 1
        request_id = runtime.request_id(runtime.number)
        to_head = received.method == b"HEAD"
        response = error_response(
            error.status,
            error.reason,
            str(error),
            request_id,
            runtime.date,
            close=True,
            to_head=to_head,
            page=self._error_page(received.host, error.status),
        )
        details = Details(request_id, error.reason, tries=0)
        response, details = self._edited(response, details, received, specials)
        host = received.sent_host.encode()
        self.log(client, received.method, host, received.target, response, "", details)
        self.write(response)
        self._end(linger=True)

    def log(
        self,
        client: Address,
        method: bytes,
        host: bytes,
        target: bytes,
        response: bytes,
        region: str,
        details: Details | None = None,
    ) -> None:
        """Log a request: every one with an error, and the configured share of the others."""
        runtime = self.runtime
        log = self.runtime.access_log
        if log is None:
            return
        if log.share < 1.0 and not (details and details.reason) and runtime.random() >= log.share:
            return
        if self._logged is None or self._logged[0] is not client:
            self._logged = client, address_text(client)
        log.add(
            (
                runtime.wall_clock(),
                details,
                self._logged[1],
                method,
                host.decode("ascii").lower(),
                target,
                response[9:12],
                len(response),
                0.0,
                "",
                region,
            )
        )

    def _request(self, head: RequestHead, data: bytes, client: Address) -> Request:
        host = sent = head.host.decode("ascii")
        if self.runtime.domains.services:
            host = self.runtime.domains.service_of(sent) or sent
        address = address_text(client)
        return Request(head.method, host, head.target, data[: head.end], address, "", sent)
