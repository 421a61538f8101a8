"""Request mirroring: sends copies of requests to another pool, and discards the responses.

Copies never delay clients: their number is limited, long bodies are not mirrored, and each copy has
its own connection. Requests that could not be mirrored are counted.
"""

import asyncio
import ssl
from collections.abc import Callable, Iterable

from gslb.balancer.proxy.servers.connector import refuse_admin
from gslb.balancer.proxy.servers.pool import ProxyPool
from gslb.balancer.proxy.servers.server_connections import ServerConnections
from gslb.balancer.proxy.servers.sni import server_name_for
from gslb.balancer.routing.rewrite import HeaderEdits, with_host
from gslb.common.metrics import MIRRORED
from gslb.common.server_streams import open_connection
from gslb.common.tasks import run_once
from gslb.common.telemetry import Cells, Counters
from gslb.errors import HttpError
from gslb.http.chunked import ChunkedBody
from gslb.http.request_head import CHUNKED
from gslb.http.response_head import parse_response
from gslb.model import HeadEdits, Server

IN_FLIGHT_MAX = 64  # copies of one worker
REQUEST_BYTES_MAX = 65_536  # of a copy, including its head
RESPONSE_BYTES_MAX = 1_048_576  # a longer response closes the connection
READ_BYTES = 65_536
TIMEOUT_S = 10.0  # time for the connection and the whole response

# Each copy has its own connection. Its body is complete, so it needs no Expect header.
_COPY_EDITS = HeaderEdits(HeadEdits(set=(("Connection", "close"),), remove=("TE", "Expect")))


class RequestMirroring:
    """Sends the mirrored requests of one worker, each in a background task.

    Args:
        context: Returns the TLS context for a server, if that has TLS.
    """

    def __init__(self, context: Callable[[ServerConnections], ssl.SSLContext | None]) -> None:
        self._context = context
        self._tasks: set[asyncio.Task[None]] = set()
        # The metrics are looked up by `configure`.
        self._cells: Cells
        self._result_cells: dict[str, int] = {}

    def configure(self, counters: Counters) -> None:
        """Find the cells of its metrics, which change with the Plan."""
        self._cells = counters.cells
        self._result_cells = {
            result: counters.index("gslb_http_mirrored_requests_total", result=result)
            for result in MIRRORED
        }

    def count(self, result: str) -> None:
        """Count the result of a copy: one of `metrics.MIRRORED`."""
        self._cells[self._result_cells[result]] += 1

    def send(self, pool: ProxyPool, request: bytes, now: float) -> None:
        """Send a complete request to a server of `pool`, unless too many copies are in flight."""
        if len(self._tasks) >= IN_FLIGHT_MAX:
            self.count("busy")
            return
        # Not `pool.pick`: a copy must not use the permit of a half-open server.
        server = pool.state.pick(None, now)
        if server is None:
            self.count("no_server")
            return
        pool.started(server)
        # By the time the task starts, the pool may no longer have this server.
        connections = pool.connections[server.id]
        task = run_once("a mirrored request", self._send(pool, server, connections, request))
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def _send(
        self, pool: ProxyPool, server: Server, connections: ServerConnections, request: bytes
    ) -> None:
        """Send one copy on a new connection, and read and discard the response."""
        transport = None
        first_data = b""
        try:
            if connections.host_field:
                request = with_host(request, connections.host_field)
            context = self._context(connections)
            name = None if context is None else server_name_for(connections, request)
            async with asyncio.timeout(TIMEOUT_S):
                reader, writer = await open_connection(
                    server.host, server.port, ssl=context, server_hostname=name
                )
                transport = writer.transport
                refuse_admin(server.host, transport, pool.runtime.balancer.admins)
                writer.write(_COPY_EDITS.apply_to_message(request))
                first_data = await reader.read(READ_BYTES)
                await _discard_response(reader, first_data)
        except OSError, TimeoutError, HttpError:
            pass  # counted below
        finally:
            pool.ended(server)
            if transport is not None:
                transport.abort()
        self.count("answered" if first_data else "failed")

    def close(self) -> None:
        for task in tuple(self._tasks):
            task.cancel()


class MirroredRequest:
    """Collects the parts of a request, and sends its copy when the body is complete."""

    __slots__ = ("_mirroring", "_pieces", "_pool", "_size")

    def __init__(self, mirroring: RequestMirroring, pool: ProxyPool) -> None:
        self._mirroring = mirroring
        self._pool = pool
        self._pieces: list[bytes] = []
        self._size = 0

    def add(
        self, pieces: Iterable[bytes | memoryview], complete: bool, now: float
    ) -> MirroredRequest | None:
        """Add a part of the request, and send the copy if it is `complete`.

        Returns:
            This object while it needs more of the body, otherwise None.
        """
        for piece in pieces:
            self._size += len(piece)
            self._pieces.append(bytes(piece))
        if self._size > REQUEST_BYTES_MAX:
            self._mirroring.count("too_large")
            return None
        if complete:
            self._mirroring.send(self._pool, b"".join(self._pieces), now)
            return None
        return self


async def _discard_response(reader: asyncio.StreamReader, data: bytes) -> None:
    """Read the response that begins with `data`, so that the server can send all of it.

    Raises:
        HttpError: If the response is invalid.
    """
    head = None
    while head is None or head.status < 200:
        head = parse_response(data)
        if head is not None:
            data = head.data[head.end :]
        elif more := await reader.read(READ_BYTES):
            data += more
        else:
            return
    length = head.body_length(to_head=False)
    chunks = ChunkedBody("server")
    received = len(data)
    while received < RESPONSE_BYTES_MAX and (length < 0 or received < length):
        if length == CHUNKED:
            _, used = chunks.feed(data)
            if chunks.done or used < len(data):  # it has too many chunks
                return
        data = await reader.read(READ_BYTES)
        if not data:
            return
        received += len(data)
