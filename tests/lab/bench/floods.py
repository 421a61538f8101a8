"""The share of their queries for which resolvers get a full answer during a flood of random names, without retries.

All sources are in 127.0.0.0/8, which needs no privilege. To overload servers in C from one core, the flood uses UDP
segmentation: each system call sends BURST packets from one source.
"""

import random
import select
import socket
import struct
import time
from collections.abc import Iterator, Sequence

import dns.message

from gslb.common.packaged_data import geo_database
from tests.lab.bench import peers
from tests.lab.bench.cluster import SERVICE, start_edge
from tests.lab.bench.comparison import Options, Row
from tests.lab.bench.machine import NotMeasuredError, Processes

FLOOD_RATE = 600_000  # packets a second
RESOLVER_RATE = 2000  # queries a second, of all resolvers together
BURST = 32
LEARNING_S = 6
FLOOD_S = 3
KNOWN = [bytes((127, 1, number, 1)) for number in range(100)]
NEW = [bytes((127, 2, number, 1)) for number in range(100)]
RANDOM = [(0x7F400001 + (number << 8)).to_bytes(4) for number in range(40_000)]
# The name of the row, the sources of the flood, and the resolvers that are counted.
# Spoofing comes last, because it gets networks suspended.
SCENARIOS = (
    ("known resolvers", RANDOM, KNOWN),
    ("new resolvers", RANDOM, NEW),
    ("spoofing 5 known resolvers, the other 95", KNOWN[:5], KNOWN[5:]),
    ("spoofing 5 known resolvers, these 5", KNOWN[:5], KNOWN[:5]),
    ("spoofing all known resolvers", KNOWN, KNOWN),
)
_IP_PKTINFO = 8
_UDP_SEGMENT = 103


def rows(processes: Processes, _: Options) -> Iterator[Row]:
    """For each scenario gslb beside gdnsd and Knot."""
    ports = {
        "gslb": start_edge(processes, "gslb").port,
        "gdnsd": peers.gdnsd(processes).port,
        "Knot": peers.knot(processes, geo_database(), signs=False).port,
    }
    if _measure(ports["gslb"], (), KNOWN, LEARNING_S)[0] < 99:
        raise NotMeasuredError("gslb loses queries without a flood")

    for what, sources, resolvers in SCENARIOS:
        answered = {}
        rates = {}
        for name, port in ports.items():
            answered[name], rates[name] = _measure(port, sources, resolvers, FLOOD_S)
        yield Row(f"{what}, at {min(rates.values()):,.0f} packets a second or more", "%", answered)


def _measure(
    port: int, sources: Sequence[bytes], resolvers: Sequence[bytes], seconds: int
) -> tuple[float, float]:
    """Return the percentage of full answers, and the rate that the flood has reached."""
    rng = random.Random(1)
    query = dns.message.make_query(SERVICE, "A", use_edns=0).to_wire()
    bursts = [
        b"".join(query.replace(b"\3www", b"\x08%08x" % rng.getrandbits(32)) for _ in range(BURST))
        for _ in range(4096)
    ]
    asked = answered = flooded = 0
    with (
        socket.socket(type=socket.SOCK_DGRAM) as attacker,
        socket.socket(type=socket.SOCK_DGRAM) as client,
    ):
        attacker.setsockopt(socket.IPPROTO_UDP, _UDP_SEGMENT, len(bursts[0]) // BURST)
        client.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4 << 20)
        started = time.monotonic()
        while (elapsed_s := time.monotonic() - started) < seconds:
            if sources and flooded < FLOOD_RATE * elapsed_s:
                _send(attacker, rng.choice(bursts), rng.choice(sources), port)
                flooded += BURST
            if asked < RESOLVER_RATE * elapsed_s:
                _send(client, query, rng.choice(resolvers), port)
                asked += 1
                answered += _read_answers(client, 0)
        answered += _read_answers(client, 0.5)
    return 100 * answered / asked, flooded / seconds


def _send(sock: socket.socket, data: bytes, source: bytes, port: int) -> None:
    from_source = (socket.IPPROTO_IP, _IP_PKTINFO, struct.pack("I4s4x", 0, source))
    sock.sendmsg([data], [from_source], 0, ("127.0.0.1", port))


def _read_answers(client: socket.socket, wait_s: float) -> int:
    """Count the waiting responses that have an address."""
    count = 0
    while select.select([client], [], [], wait_s)[0]:
        count += client.recv(512)[7] > 0
    return count
