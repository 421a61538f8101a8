"""A running server, as a load sees it: where it listens, and what its work has cost."""

import contextlib
import random
import socket
import ssl
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from pathlib import Path

from tests.lab.bench.machine import cpu_seconds, tree
from tests.lab.bench.proxy.scenarios import HOST
from tests.support.hosts.private_network import Addresses

CLIENTS = 60_000


@dataclass(slots=True)
class Target:
    """Each target has the same seed, so that all of them get the same requests.

    Attributes:
        ca: The server's certificate, if it has TLS.
        late_s: How long after a response the work for it can go on.
        idle_share: The share of a core that the server uses without clients, which doesn't count.
        each_us: The CPU time of all its processes for a unit of the last work.
    """

    name: str
    pid: int
    port: int
    address: str
    addresses: Addresses
    folder: Path
    ca: Path | None = None
    late_s: float = 0.01
    idle_share: float = 0.0
    each_us: float = 0.0
    rng: random.Random = field(default_factory=lambda: random.Random(1))
    _tls: ssl.SSLContext | None = None

    @contextlib.contextmanager
    def measuring(self, units: int) -> Iterator[None]:
        """Sets `each_us` for the block, which does `units` of work."""
        pids = tree(self.pid)
        began, before_s = time.monotonic(), cpu_seconds(pids)
        yield
        time.sleep(self.late_s)
        idle_s = self.idle_share * (time.monotonic() - began)
        self.each_us = (cpu_seconds(pids) - before_s - idle_s) / units * 1e6

    @property
    def url(self) -> str:
        return f"{'https' if self.ca else 'http'}://{self.address}:{self.port}"

    def connect(self, session: ssl.SSLSession | None = None) -> socket.socket:
        """A connection from a random client."""
        source = self.addresses.client(self.rng.randrange(CLIENTS)), 0
        sock = socket.create_connection((self.address, self.port), 30, source)
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if self.ca is None:
            return sock
        if self._tls is None:
            self._tls = ssl.create_default_context(cafile=self.ca)
            self._tls.set_ecdh_curve("prime256v1")  # a host's default may be a much slower one
        return self._tls.wrap_socket(sock, server_hostname=HOST, session=session)

    @contextlib.contextmanager
    def connections(self, count: int) -> Iterator[list[socket.socket]]:
        with contextlib.ExitStack() as stack:
            yield [stack.enter_context(self.connect()) for _ in range(count)]


Load = Callable[[Target], None]  # does its work in one `Target.measuring` block
