"""HTTP servers that fail on command, and record each request.

They run in threads, so that a test can block, and on real sockets, so that other processes can reach them.
"""

import contextlib
import http.client
import threading
import time
from collections.abc import Iterator
from dataclasses import dataclass

from tests.support.http.http_stub import StubHandler, http_stub


@dataclass(frozen=True)
class ReceivedRequest:
    """When a request arrived, and from which worker."""

    at: float  # monotonic
    worker: str  # the worker that sent it: the prefix of its request ids


class FaultyServer:
    """One server. It answers with `status`, and not at all while `silent` is set. `/health` always gives 200."""

    def __init__(self, port: int) -> None:
        self.status = 200
        self.requests = []
        self.active = 0
        self.active_max = 0
        self.silent = threading.Event()
        self._lock = threading.Lock()
        faulty = self

        class Handler(StubHandler):
            protocol_version = "HTTP/1.1"

            def do_GET(self) -> None:
                if self.path != "/health":
                    faulty._receive(self.headers.get("X-Request-Id", ""))
                status = 200 if self.path == "/health" else faulty.status
                with contextlib.suppress(OSError):
                    self.reply(status, headers={"X-Server": str(port)})

        self._stack = contextlib.ExitStack()
        self._stack.enter_context(http_stub(Handler, port))

    def _receive(self, request_id: str) -> None:
        with self._lock:
            self.requests.append(ReceivedRequest(time.monotonic(), request_id.rpartition("-")[0]))
            self.active += 1
            self.active_max = max(self.active_max, self.active)
        while self.silent.is_set():
            time.sleep(0.005)
        with self._lock:
            self.active -= 1

    def close(self) -> None:
        self.silent.clear()
        self._stack.close()


@contextlib.contextmanager
def faulty_servers(*ports: int) -> Iterator[list[FaultyServer]]:
    """Runs one server on each port."""
    servers = [FaultyServer(port) for port in ports]
    try:
        yield servers
    finally:
        for server in servers:
            server.close()


class KeepAliveClient:
    """A client with one keep-alive connection, so all its requests go through the same worker."""

    def __init__(self, port: int, host: str) -> None:
        self._host = host
        self._connection = http.client.HTTPConnection("127.0.0.1", port, timeout=10)
        self._connection.connect()
        self._connection.auto_open = 0  # a new connection could go to another worker
        self.worker = ""

    def get(self, path: str = "/") -> http.client.HTTPResponse:
        self._connection.request("GET", path, headers={"Host": self._host})
        response = self._connection.getresponse()
        response.read()
        return response

    def close(self) -> None:
        self._connection.close()


def client_per_worker(port: int, host: str, servers: list[FaultyServer]) -> list[KeepAliveClient]:
    """One client for each of two workers. The kernel chooses a connection's worker, so this tries until it has both."""
    clients: dict[str, KeepAliveClient] = {}
    deadline = time.monotonic() + 20
    while len(clients) < 2:
        assert time.monotonic() < deadline, "no connection came to the second worker"
        client = KeepAliveClient(port, host)
        assert client.get().status == 200
        client.worker = max(
            (request for server in servers for request in server.requests),
            key=lambda request: request.at,
        ).worker
        if client.worker in clients:
            client.close()
        else:
            clients[client.worker] = client
    return list(clients.values())
