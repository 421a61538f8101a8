"""The other clients, in a process of their own: how long does the slowest of them wait?

Each line on standard input ends a period; the answer is one line of JSON: by service the longest wait in it (ms), the
number of exchanges, and how many failed. Each exchange has a new socket, so all workers are asked.
"""

import json
import socket
import struct
import sys
import threading
import time
from collections.abc import Callable

from tests.lab.chaos.attack.attacks import LIMITED_PATH

ADDRESS = "127.0.0.10"
TIMEOUT_S = 3.0
PAUSE_S = 0.02
SCRAPE_PAUSE_S = 0.2  # the metrics take milliseconds of the process that decides failover
_QUESTION = (
    struct.pack("!6H", 7, 0, 1, 0, 0, 0) + b"\x03www\x07example\x03com\0" + struct.pack("!2H", 1, 1)
)
_REQUEST = b"GET / HTTP/1.1\r\nHost: www.example.com\r\nConnection: close\r\n\r\n"
_METRICS = b"GET /metrics HTTP/1.1\r\nHost: 127.0.0.1\r\nConnection: close\r\n\r\n"


def query(port: int) -> bool:
    """A query over UDP."""
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
        sock.bind((ADDRESS, 0))
        sock.settimeout(TIMEOUT_S)
        sock.sendto(_QUESTION, ("127.0.0.1", port))
        return sock.recv(4_096)[3] & 15 == 0


def query_tcp(port: int) -> bool:
    """A query over TCP."""
    with socket.create_connection(
        ("127.0.0.1", port), TIMEOUT_S, source_address=(ADDRESS, 0)
    ) as sock:
        sock.sendall(struct.pack("!H", len(_QUESTION)) + _QUESTION)
        return len(sock.recv(4_096)) > 2


def request(port: int, message: bytes = _REQUEST) -> bool:
    """An HTTP request; also a redirect is a good answer."""
    with socket.create_connection(
        ("127.0.0.1", port), TIMEOUT_S, source_address=(ADDRESS, 0)
    ) as sock:
        sock.sendall(message)
        return sock.recv(4_096)[9:10] in (b"2", b"3")


def forwarded(port: int) -> bool:
    """A request that the front door forwards."""
    return request(port, _REQUEST.replace(b"Host", b"Authorization: Bearer a\r\nHost"))


def limited(port: int) -> bool:
    """A request to the pool with few slots."""
    return request(port, _REQUEST.replace(b"/", LIMITED_PATH, 1))


def scrape(port: int) -> bool:
    """A request for the metrics, at the admin address."""
    return request(port, _METRICS)


class Client:
    """Exchanges one after another."""

    def __init__(
        self, exchange: Callable[[int], bool], port: int, pause_s: float = PAUSE_S
    ) -> None:
        self._exchange = exchange
        self._port = port
        self._pause_s = pause_s
        self._waits: list[float] = []
        self._failed = 0
        threading.Thread(target=self._run, daemon=True).start()

    def _run(self) -> None:
        while True:
            started = time.monotonic()
            try:
                failed = not self._exchange(self._port)
            except OSError:
                failed = True
            self._failed += failed
            self._waits.append(time.monotonic() - started)
            time.sleep(self._pause_s)

    def period(self) -> tuple[float, int, int]:
        """The longest wait in ms, exchanges and failures since the last call."""
        waits = self._waits
        self._waits = []
        failed = self._failed
        self._failed = 0
        return round(1000 * max(waits, default=1000 * TIMEOUT_S), 1), len(waits), failed


def main() -> None:
    """Run the legitimate clients."""
    ports = json.loads(sys.argv[1])
    clients = {
        "DNS": Client(query, ports["5300"]),
        "DNS over TCP": Client(query_tcp, ports["5300"]),
        "front door": Client(request, ports["8080"]),
        "region": Client(request, ports["8101"]),
        "forwarding": Client(forwarded, ports["8080"]),
        "limited pool": Client(limited, ports["8101"]),
        "metrics": Client(scrape, ports["9470"], SCRAPE_PAUSE_S),
    }
    for _ in sys.stdin:
        print(json.dumps({name: client.period() for name, client in clients.items()}), flush=True)


if __name__ == "__main__":
    main()
