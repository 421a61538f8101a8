"""Sends the same packets to the Python loop and to the compiled loop of UdpServer, and compares them."""

import contextlib
import functools
import random
import socket
import struct
from collections.abc import Sequence
from dataclasses import replace
from types import ModuleType

from gslb.common.limit_log import LimitLog
from gslb.edge.dns.floods.guard import FloodGuard
from gslb.edge.dns.floods.rate_limit import ResponseRateLimiter
from gslb.edge.dns.responder import Responder
from gslb.edge.dns.server import BATCH_MAX, UdpServer
from gslb.edge.dns.wire import AAAA, MX, TXT, A, encode_name
from gslb.model import (
    ClientNetwork,
    Location,
    Plan,
    Record,
    Region,
    RegionStatus,
    Service,
    State,
    Status,
    World,
    ZoneUpdates,
)
from gslb.steering.engine import views
from gslb.steering.families import with_standbys
from gslb.steering.geo.locate import Locator, chain_key
from gslb.steering.geo.prefix_image import pack, unpack
from gslb.steering.geo.prefixes import build
from gslb.steering.policies.failover import Failover
from gslb.steering.policies.nearest import Nearest
from gslb.steering.policies.weighted import Weighted
from tests.support.dns.zones import make_zone
from tests.support.measuring.counters import local_counters

# Enough regions for more than 256 classes of clients, which take two bytes in a prefix table.
_places = random.Random(0)
LOCATIONS = [Location(_places.uniform(-60, 60), _places.uniform(-180, 180)) for _ in range(500)]
# The regions have one to three IPv4 addresses, so that some answers rotate.
REGIONS = tuple(
    Region(
        f"r{n}",
        location,
        tuple(f"192.0.{2 + more}.{n}" for more in range(n % 3 + 1)),
        (f"2001:db8::{n}",),
        "http://region.test",
    )
    for n, location in enumerate(LOCATIONS[:12], 1)
)
SERVICES = (
    Service("www.example.com", REGIONS[:3], (Nearest(tie=1.0, distance="great_circle"),)),
    Service("wide.example.com", REGIONS, (Nearest(distance="great_circle"),)),
    Service("turns.example.com", REGIONS[:3], (Weighted(by="answer"),)),
    Service("hashed.example.com", REGIONS[:3], (Weighted(),)),
    with_standbys(
        Service("standby.example.com", (replace(REGIONS[0], ipv6=()), REGIONS[1]), (Failover(),)),
        apart=False,
    ),
)
RECORDS = (
    Record("a-z.example.com", "A", 60, "192.0.2.25"),
    Record("alias.example.com", "CNAME", 60, "www"),
    Record("big.example.com", "TXT", 60, " ".join(['"' + "x" * 200 + '"'] * 4)),
    Record(".".join(["x" * 63] * 3 + ["x" * 49, "example.com"]), "A", 60, "192.0.2.26"),
    Record("example.com", "MX", 60, "10 a-z"),
)
PLAN = Plan(
    "test",
    1,
    {region.name: region for region in REGIONS},
    {service.name: service for service in SERVICES},
    {"example.com": make_zone("example.com", {"ns.example.net": ()}, RECORDS, serial=1)},
)
NAMES = [*PLAN.services, *PLAN.services, *(record.owner for record in RECORDS), "nx.example.com"]
# Each IPv4 address has other numbers of digits.
SOURCES = {"127.0.0.1": ("127.0.0.1", "127.9.10.99", "127.100.255.205"), "::1": ("::1",)}

Packet = tuple[str, bytes]  # its source, and its bytes


@functools.cache
def make_locator() -> Locator:
    """Each /8 is divided into a /9, a /10 and so on, down to two /26 at its end."""
    rng = random.Random(0)
    networks = []
    first = 0
    for length in [*range(9, 27), 26] * 256:
        networks.append((4, first, length, rng.choice(LOCATIONS)))
        first += 1 << 32 - length
    networks.append((6, 0, 0, LOCATIONS[0]))

    locator = Locator(None, PLAN.services)
    for service in SERVICES:
        table = build(networks, lambda at, service=service: views(service, ClientNetwork(at)))
        tables = {chain_key(service): table}
        # Workers read their tables from an image, which has an index by /16.
        locator.install(unpack(pack(tables)) if service in SERVICES[:2] else tables)
    return locator


class UdpEdge(contextlib.ExitStack):
    """A server that is driven by hand, and its clients."""

    def __init__(self, module: ModuleType | None, host: str = "127.0.0.1") -> None:
        super().__init__()
        self.now = 0.0
        self.counters = local_counters(PLAN)
        self.responder = Responder(World(PLAN, Status()), make_locator(), self.counters)
        self.reports = []
        self.limiter = ResponseRateLimiter(2000)
        self.guard = FloodGuard(self.responder, LimitLog(), self.limiter, self.reports.append)
        self._sock = self._bind(host)
        self._clients = {source: self._bind(source) for source in SOURCES[host]}
        self.server = UdpServer(
            self._sock, self.responder, lambda: self.now, LimitLog(), guard=self.guard
        )
        self.server._speedups = module

    def _bind(self, host: str) -> socket.socket:
        family = socket.AF_INET6 if ":" in host else socket.AF_INET
        sock = self.enter_context(socket.socket(family, socket.SOCK_DGRAM))
        sock.bind((host, 0))
        sock.setblocking(False)
        return sock

    def exchange(self, batch: Sequence[Packet]) -> list[Packet]:
        for source, wire in batch:
            self._clients[source].sendto(wire, self._sock.getsockname())
        self.server._drain()
        return self.answers()

    def answers(self) -> list[Packet]:
        answers = []
        for source, client in self._clients.items():
            with contextlib.suppress(BlockingIOError):
                while True:
                    answers.append((source, client.recv(4096)))
        return answers

    def counts(self) -> dict[str, int]:
        """Without the size of the cache, because only the Python loop caches /16 networks."""
        slots = self.counters.slots.items()
        return {name: self.counters.cells[slot] for name, slot in slots if "_cache_" not in name}


def query(
    name: str, kind: int = A, options: bytes | None = None, *, flags: int = 0, do: bool = False
) -> bytes:
    wire = struct.pack("!6H", 1, flags, 1, 0, 0, options is not None)
    wire += encode_name(name) + struct.pack("!HH", kind, 1)
    if options is None:
        return wire
    return wire + struct.pack("!BHHIH", 0, 41, 1232, do << 15, len(options)) + options


def option(code: int, content: bytes) -> bytes:
    return struct.pack("!HH", code, len(content)) + content


def random_option(rng: random.Random) -> bytes:
    chance = rng.random()
    if chance < 0.5:
        net = bytes(rng.choice((0, 255, rng.randrange(256))) for _ in range(3))
        return option(8, b"\0\1\x18\0" + net)
    if chance < 0.85:
        return option(10, rng.randbytes(rng.choice((8, 24))))
    if chance < 0.9:
        return option(8, b"\0\2\x38\0" + rng.randbytes(7))
    return option(rng.choice((3, 8, 10, 11, 12)), rng.randbytes(rng.randrange(42)))


def random_packet(rng: random.Random) -> bytes:
    """A valid query, or one with a few mutations, which is often still found in the cache."""
    name = rng.choice((str.lower, str.upper, str.title))(rng.choice(NAMES))
    options = b"".join(random_option(rng) for _ in range(rng.choice((0, 1, 1, 2, 2, 3))))
    wire = bytearray(
        query(
            name,
            rng.choice((A, A, A, AAAA, TXT, MX)),
            options if rng.random() < 0.85 else None,
            flags=rng.choice((0, 0x10, 0x100)),
            do=rng.random() < 0.8,
        )
    )
    wire[:2] = rng.randbytes(2)
    while wire and rng.random() < 0.3:
        at = rng.randrange(len(wire))
        match rng.randrange(5):
            case 0:
                wire[at] ^= 1 << rng.randrange(8)
            case 1:
                wire[at] = rng.choice((0, 7, 8, 10, 24, 255))
            case 2:
                del wire[at:]
            case 3:
                wire[at:at] = b"x" * rng.choice((1, 2, rng.randrange(500)))
            case 4:
                wire += random_option(rng)
    return bytes(wire)


def random_status(rng: random.Random, generation: int) -> Status:
    regions = {name: RegionStatus(rng.choice((State.UP, State.DOWN))) for name in PLAN.regions}
    # The length of this record is around that from which answers are rate limited.
    size = rng.randrange(100, 220)
    names = {encode_name("a-z.example.com"): {TXT: (60, (bytes([size]) * (size + 1),))}}
    return Status(generation, regions, updates={"example.com": ZoneUpdates(names=names)})


def check_same_behaviour(module: ModuleType, seed: int, batches: int, host: str) -> int:
    """Compare answers, metrics and flood reports. Return the number of packets."""
    rng = random.Random(seed)
    packets = 0
    with UdpEdge(None, host) as python, UdpEdge(module, host) as compiled:
        for number in range(batches):
            size = rng.choice((rng.randrange(BATCH_MAX), BATCH_MAX))
            batch = [(rng.choice(SOURCES[host]), random_packet(rng)) for _ in range(size)]
            packets += size
            status = random_status(rng, number + 1) if rng.random() < 0.02 else None
            is_flooded = rng.random() < 0.1
            for edge in (python, compiled):
                edge.now += 0.05
                edge.server._flooded = is_flooded
                edge.guard.report()
                if status:
                    edge.responder.swap(World(PLAN, status))
            for expected, got in zip(python.exchange(batch), compiled.exchange(batch), strict=True):
                assert got == expected, f"seed {seed}, batch {number}: {got} is not {expected}"

        assert compiled.counts() == python.counts()
        assert compiled.reports == python.reports
        assert any(report.limited for report in compiled.reports)
    return packets
