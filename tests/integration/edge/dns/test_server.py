"""DNS over real sockets, queried by dnspython and dig: UDP, pipelined TCP, limits, bad clients."""

import asyncio
import functools
import inspect
import socket
import struct
import subprocess
import time
from typing import Self

import dns.asyncquery
import dns.edns
import dns.flags
import dns.message
import dns.rcode
import pytest
import uvloop

from gslb.common.limit_log import LimitLog
from gslb.edge.dns import server as server_module
from gslb.edge.dns.responder import Responder
from gslb.edge.dns.server import TcpConnections, TcpServer, UdpServer
from gslb.model import BuiltinLimit, Location, Plan, Record, Region, Service, Status, World
from gslb.steering.geo.locate import Locator
from gslb.steering.policies.failover import Failover
from tests.support.clocks.async_wait import until
from tests.support.clusters.sandbox import free_port, patience
from tests.support.dns.zones import make_zone
from tests.support.measuring.counters import local_counters
from tests.support.measuring.cycles import no_cycles

EU = Region("eu-west", Location(53.3, -6.3), ("192.0.2.10",), ("2001:db8::10",), "http://eu.test")
SERVICE = Service("www.example.com", (EU,), (Failover(),))
BIG = " ".join(f'"{number:03}{"x" * 200}"' for number in range(12))
ZONE = make_zone(
    "example.com",
    {"ns1.example.com": ("127.0.0.1",)},
    (
        Record("big.example.com", "TXT", 60, BIG),
        Record("huge.example.com", "TXT", 60, " ".join([BIG] * 20)),
    ),
    serial=1,
)
DEADLINE_S = 60.0


class Edge:
    """A UDP and a TCP server on one port."""

    def __init__(self, host: str = "127.0.0.1", descriptors: int = 10_000) -> None:
        family = socket.AF_INET6 if ":" in host else socket.AF_INET
        self.tcp_sock = socket.create_server((host, free_port()), family=family)
        self.host, self.port = self.tcp_sock.getsockname()[:2]
        self.udp_sock = socket.socket(family, socket.SOCK_DGRAM)
        self.udp_sock.bind((host, self.port))
        for sock in (self.tcp_sock, self.udp_sock):
            sock.setblocking(False)
        plan = Plan("test", 1, {"eu-west": EU}, {SERVICE.name: SERVICE}, {ZONE.origin: ZONE})
        self.counters = local_counters(plan)
        self.responder = Responder(
            World(plan, Status()), Locator(None, plan.services), self.counters
        )
        limit_log = LimitLog()
        limit_log.configure(self.counters, at_edge=True)
        self.udp = UdpServer(self.udp_sock, self.responder, time.monotonic, limit_log)
        connections = TcpConnections(descriptors, limit_log)
        self.tcp = TcpServer(self.tcp_sock, self.responder, time.monotonic, connections)

    async def __aenter__(self) -> Self:
        loop = asyncio.get_running_loop()
        self.udp.start(loop)
        self.tcp.start(loop)
        return self

    async def __aexit__(self, *_: object) -> None:
        self.udp.close()
        self.tcp.close()
        self.udp_sock.close()
        await until(lambda: not self.tcp.connections)
        self.tcp_sock.close()

    async def open(
        self, source: str = "127.0.0.1"
    ) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        return await asyncio.open_connection(self.host, self.port, local_addr=(source, 0))

    async def open_and_ask(
        self, source: str = "127.0.0.1"
    ) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        client = await self.open(source)
        assert await is_served(*client)
        return client

    def reached(self, limit: BuiltinLimit) -> int:
        return self.counters.read("gslb_limit_reached_total", limit=limit.label, key=limit.edge_key)


def framed(name: str, kind: str = "A", ident: int = 1) -> bytes:
    wire = query_wire(name, kind)
    return struct.pack("!HH", len(wire), ident) + wire[2:]


@functools.cache
def query_wire(name: str, kind: str) -> bytes:
    return dns.message.make_query(name, kind).to_wire()


async def read_id(reader: asyncio.StreamReader) -> int:
    """The ID of the next answer."""
    async with asyncio.timeout(DEADLINE_S):
        return int.from_bytes(
            (await reader.readexactly(int.from_bytes(await reader.readexactly(2))))[:2]
        )


async def read_answer(reader: asyncio.StreamReader) -> dns.message.Message:
    async with asyncio.timeout(DEADLINE_S):
        length = struct.unpack("!H", await reader.readexactly(2))[0]
        return dns.message.from_wire(await reader.readexactly(length))


async def is_served(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> bool:
    """Whether a query on this connection is answered."""
    try:
        writer.write(framed("www.example.com"))
        return await read_id(reader) == 1
    except ConnectionError, asyncio.IncompleteReadError, RuntimeError:
        # uvloop: the transport is closed
        return False


async def served_of(clients: list[tuple[asyncio.StreamReader, asyncio.StreamWriter]]) -> list[bool]:
    """Which of these connections are still served. Closes all of them."""
    served = await asyncio.gather(*(is_served(*client) for client in clients))
    for _, writer in clients:
        writer.close()
    return served


def on_both_loops(test):
    """Runs a coroutine test on plain asyncio and on uvloop."""

    @functools.wraps(test)
    def run(loop_factory, **fixtures):
        with asyncio.Runner(loop_factory=loop_factory) as runner:
            runner.run(test(**fixtures))

    del run.__wrapped__  # or pytest would see the coroutine
    own = inspect.signature(test).parameters.values()
    first = inspect.Parameter("loop_factory", inspect.Parameter.POSITIONAL_OR_KEYWORD)
    run.__signature__ = inspect.Signature([first, *own])
    loops = [asyncio.new_event_loop, uvloop.new_event_loop]
    return pytest.mark.parametrize("loop_factory", loops, ids=["asyncio", "uvloop"])(run)


@pytest.mark.parametrize(
    "host", ["127.0.0.1", pytest.param("::1", marks=pytest.mark.needs("ipv6"))]
)
@pytest.mark.usefixtures("udp_loop")
@on_both_loops
async def test_udp_and_tcp_answer(host):
    async with Edge(host) as edge:
        for ask in (dns.asyncquery.udp, dns.asyncquery.tcp):
            answer = await ask(
                dns.message.make_query("www.example.com", "A"), host, DEADLINE_S, edge.port
            )
            assert answer.answer[0][0].address == "192.0.2.10"
        assert edge.counters.read("gslb_dns_queries_total", transport="udp") == 1
        assert edge.counters.read("gslb_dns_queries_total", transport="tcp") == 1


@pytest.mark.usefixtures("udp_loop")
@on_both_loops
async def test_what_is_cut_over_udp_is_whole_over_tcp():
    async with Edge() as edge:
        query = dns.message.make_query("big.example.com", "TXT")
        answer, over_tcp = await dns.asyncquery.udp_with_fallback(
            query, "127.0.0.1", DEADLINE_S, edge.port
        )
        assert over_tcp
        assert len(answer.answer[0][0].strings) == 12


async def dig(edge: Edge, *args: str) -> str:
    process = await asyncio.create_subprocess_exec(
        "dig",
        "+tries=1",
        "+time=60",
        f"@{edge.host}",
        "-p",
        str(edge.port),
        *args,
        stdout=subprocess.PIPE,
    )
    out, _ = await process.communicate()
    return out.decode()


@pytest.mark.needs("dig")
@pytest.mark.usefixtures("udp_loop")
@on_both_loops
async def test_dig_gets_valid_responses_over_udp_and_tcp():
    async with Edge() as edge:
        out = await dig(edge, "WWW.example.com", "A", "+subnet=203.0.113.0/24", "+qr")
        assert "192.0.2.10" in out
        assert "CLIENT-SUBNET: 203.0.113.0/24/0" in out
        assert "(good)" in out  # the cookie
        assert "Warning" not in out
        assert "BADVERS" in await dig(edge, "www.example.com", "+edns=1", "+noednsnegotiation")
        assert "NOTIMP" in await dig(edge, "www.example.com", "+opcode=2")
        assert "2001:db8::10" in await dig(edge, "www.example.com", "AAAA", "+tcp", "+short")
        assert "192.0.2.10" in await dig(edge, "www.example.com", "+subnet=0")
        several = await dig(
            edge,
            "+tcp",
            "+keepopen",
            "www.example.com",
            "A",
            "example.com",
            "SOA",
            "x.example.com",
            "A",
        )
        assert several.count("ANSWER SECTION") == 2
        assert "NXDOMAIN" in several
        assert "ns1.example.com." in await dig(edge, "example.com", "NS", "+short")


@pytest.mark.usefixtures("udp_loop")
@on_both_loops
async def test_a_burst_longer_than_a_batch_is_answered():
    async with Edge() as edge:
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as client:
            client.connect((edge.host, edge.port))
            client.setblocking(False)
            for ident in range(200):
                client.send(dns.message.make_query("www.example.com", "A", id=ident).to_wire())
            loop = asyncio.get_running_loop()
            async with asyncio.timeout(DEADLINE_S):
                idents = {(await loop.sock_recv(client, 4096))[:2] for _ in range(200)}
            assert len(idents) == 200


@pytest.mark.usefixtures("udp_loop")
@on_both_loops
async def test_in_a_flood_prepared_answers_are_sent_and_other_clients_come_over_tcp(monkeypatch):
    monkeypatch.setattr(server_module, "QUEUE_BYTES_MAX", 1 << 14)
    monkeypatch.setattr(server_module, "BURST_MAX", 0)
    async with Edge() as edge:
        await dns.asyncquery.udp(
            dns.message.make_query("www.example.com", "A"), edge.host, DEADLINE_S, edge.port
        )
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as client:
            client.connect((edge.host, edge.port))
            client.setblocking(False)
            for ident in range(200):
                client.send(
                    framed("nx.example.com" if ident % 4 else "www.example.com", ident=ident)[2:]
                )
            loop = asyncio.get_running_loop()
            async with asyncio.timeout(DEADLINE_S):
                answers = [
                    dns.message.from_wire(await loop.sock_recv(client, 4096)) for _ in range(200)
                ]
        truncated = [answer.id for answer in answers if answer.flags & dns.flags.TC]
        # It is detected after a batch of 64. The next batch has eight cache misses from 65 to 74.
        assert min(truncated) == 75
        assert max(truncated) < 199  # the end of the flood is seen, too
        assert all(answer.answer or answer.id % 4 for answer in answers)
        assert edge.reached(BuiltinLimit.DNS_UDP_QUEUE)
        query = dns.message.make_query("nx.example.com", "A")
        answer, _ = await dns.asyncquery.udp_with_fallback(query, edge.host, DEADLINE_S, edge.port)
        assert answer.rcode() == dns.rcode.NXDOMAIN


@pytest.mark.usefixtures("udp_loop")
@on_both_loops
async def test_a_burst_is_not_sent_to_tcp_unless_it_follows_another_one(monkeypatch):
    """Scaled to the smallest buffer that a kernel allows us: 416 KiB, of which these packets take a third."""
    monkeypatch.setattr(server_module, "QUEUE_BYTES_MAX", 1 << 14)
    monkeypatch.setattr(server_module, "BURST_MAX", 160)
    now = 0.0
    loop = asyncio.get_running_loop()
    async with Edge() as edge:
        edge.udp_sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1 << 20)
        monkeypatch.setattr(edge.udp, "_now", lambda: now)

        async def is_truncated() -> bool:
            with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as client:
                client.connect((edge.host, edge.port))
                client.setblocking(False)
                for _ in range(160):
                    client.send(query_wire("nx.example.com", "A"))
                async with asyncio.timeout(DEADLINE_S):
                    answers = [
                        dns.message.from_wire(await loop.sock_recv(client, 4096))
                        for _ in range(160)
                    ]
            return any(answer.flags & dns.flags.TC for answer in answers)

        assert not await is_truncated()
        assert not edge.reached(BuiltinLimit.DNS_UDP_QUEUE)
        assert await is_truncated()
        now += 2 * server_module.CALM_S
        assert not await is_truncated()


@pytest.mark.usefixtures("udp_loop")
@on_both_loops
async def test_rubbish_and_clients_that_are_gone_stop_nothing():
    async with Edge() as edge:
        for number in range(100):
            with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as client:
                client.connect((edge.host, edge.port))
                client.send(bytes((number,)) * number)
                client.send(framed("www.example.com")[2:])
                client.send(b"\0" * 5000)
        # closed at once: the answers meet ICMP errors, which the next calls on our socket may be told
        answer = await dns.asyncquery.udp(
            dns.message.make_query("www.example.com", "A"), edge.host, DEADLINE_S, edge.port
        )
        assert answer.rcode() == dns.rcode.NOERROR


@pytest.mark.usefixtures("udp_loop")
@on_both_loops
async def test_an_answer_that_cannot_be_sent_is_counted_and_the_next_is_sent(monkeypatch):
    async with Edge() as edge:
        # The kernel refuses what is too long for a datagram.
        answers = iter([bytes(70_000), b"first", bytes(70_000), bytes(70_000), b"second"])
        monkeypatch.setattr(edge.udp, "respond", lambda *_: next(answers))
        query = framed("www.example.com")[2:]
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as client:
            client.connect((edge.host, edge.port))
            client.setblocking(False)
            for _ in range(5):
                client.send(query)
            async with asyncio.timeout(DEADLINE_S):
                for expected in (b"first", b"second"):
                    assert await asyncio.get_running_loop().sock_recv(client, 4096) == expected
        assert edge.counters.read("gslb_dns_dropped_total", reason="send_failed") == 3


@on_both_loops
async def test_pipelined_queries_are_answered_in_order_however_they_are_cut():
    async with Edge() as edge:
        reader, writer = await edge.open()
        # several turns
        names = ["www.example.com", "nx.example.com", "example.org", "big.example.com"] * 75
        stream = b"".join(framed(name, ident=ident) for ident, name in enumerate(names))
        for at in range(0, len(stream), 997):
            writer.write(stream[at : at + 997])
            await asyncio.sleep(0)
        for ident, name in enumerate(names):
            answer = await read_answer(reader)
            assert (answer.id, answer.question[0].name.to_text()) == (ident, name + ".")
        writer.close()
        await until(lambda: not edge.tcp.connections)
        assert edge.counters.read("gslb_dns_tcp_connections") == 0


@on_both_loops
async def test_a_client_that_pipelines_leaves_their_turns_to_others(monkeypatch):
    async with Edge() as edge:
        turns = []
        settle = edge.responder.settle
        monkeypatch.setattr(
            edge.responder, "settle", lambda *batch: (turns.append(batch[1]), settle(*batch))
        )
        (reader, writer) = await edge.open()
        (other, other_writer) = await edge.open()
        writer.write(b"".join(framed("www.example.com", ident=ident) for ident in range(1000)))
        other_writer.write(framed("www.example.com"))
        await read_answer(other)
        assert sum(turns) < 1000
        for ident in range(1000):
            assert await read_id(reader) == ident
        assert max(turns) <= server_module.QUERIES_PER_TURN_MAX
        turns.clear()
        writer.write(b"".join(framed("huge.example.com", "TXT", ident) for ident in range(5)))
        for ident in range(5):
            assert await read_id(reader) == ident
        assert turns == [1] * 5
        for open_writer in (writer, other_writer):
            open_writer.close()


@on_both_loops
async def test_a_half_closed_client_gets_its_answers_and_then_the_end():
    async with Edge() as edge:
        reader, writer = await edge.open()
        writer.write(b"".join(framed("www.example.com", ident=ident) for ident in range(600)))
        writer.write_eof()
        for ident in range(600):
            assert await read_id(reader) == ident
        assert await reader.read() == b""
        writer.close()


@on_both_loops
async def test_a_client_that_does_not_read_is_not_read_from_and_loses_nothing(monkeypatch):
    monkeypatch.setattr(server_module, "WRITE_BYTES_MAX", 1 << 16)
    async with Edge() as edge:
        reader, writer = await edge.open()
        count = 200  # of 50 KiB each: more than the socket buffers hold
        writer.write(b"".join(framed("huge.example.com", "TXT", ident) for ident in range(count)))
        await until(lambda: edge.counters.read("gslb_dns_queries_total", transport="tcp"))
        await asyncio.sleep(0.3)
        assert edge.counters.read("gslb_dns_queries_total", transport="tcp") < count
        for ident in range(count):
            assert await read_id(reader) == ident
        writer.close()


@pytest.mark.slow
@on_both_loops
async def test_idle_connections_end_and_busy_ones_stay(monkeypatch):
    monkeypatch.setattr(server_module, "IDLE_TIMEOUT_S", 0.5 * patience())
    monkeypatch.setattr(server_module, "SWEEP_INTERVAL_S", 0.05)
    async with Edge() as edge:
        (idle, idle_writer) = await edge.open()
        (busy, busy_writer) = await edge.open()
        ended = asyncio.ensure_future(idle.read())
        while not ended.done():
            busy_writer.write(framed("www.example.com"))
            await read_answer(busy)
            await asyncio.sleep(0.05)
        busy_writer.write(framed("www.example.com"))
        assert await read_answer(busy)
        for writer in (idle_writer, busy_writer):
            writer.close()


@on_both_loops
async def test_one_client_may_use_all_tcp_connection_slots():
    async with Edge(descriptors=400) as edge:
        clients = [await edge.open() for _ in range(400)]
        await until(lambda: edge.counters.read("gslb_dns_tcp_connections") == 400)
        assert all(await served_of(clients))
        assert not edge.reached(BuiltinLimit.OPEN_FILES)


@on_both_loops
async def test_without_room_the_client_with_the_most_connections_loses_its_own(monkeypatch):
    monkeypatch.setattr(server_module, "SWEEP_INTERVAL_S", DEADLINE_S)
    async with Edge(descriptors=3) as edge:
        clients = [await edge.open_and_ask(f"127.0.0.{number}") for number in (2, 1, 1, 1, 3)]
        assert await served_of(clients) == [True, False, False, True, True]
        assert edge.reached(BuiltinLimit.OPEN_FILES) == 2


@on_both_loops
async def test_without_room_idle_connections_are_closed_before_active_ones(monkeypatch):
    monkeypatch.setattr(server_module, "SWEEP_INTERVAL_S", DEADLINE_S)
    monkeypatch.setattr(server_module, "IDLE_TIMEOUT_S", DEADLINE_S)
    monkeypatch.setattr(server_module, "ACTIVE_S", -1.0)
    async with Edge(descriptors=4) as edge:
        idle = [await edge.open_and_ask(f"127.0.0.{number}") for number in (2, 3)]
        edge.tcp.connections._sweep()
        resolver = [await edge.open_and_ask() for _ in range(4)]
        assert await served_of(idle + resolver) == [False] * 2 + [True] * 4


@on_both_loops
async def test_the_buffers_of_clients_that_do_not_read_are_limited(monkeypatch):
    monkeypatch.setattr(server_module, "BUFFERING_MAX", 2)
    monkeypatch.setattr(server_module, "IDLE_TIMEOUT_S", DEADLINE_S)
    async with Edge() as edge:
        quiet = await edge.open_and_ask()
        clients = [await edge.open(f"127.0.0.{number}") for number in (2, 1, 1, 1)]
        for _, writer in clients:
            writer.write(b"".join(framed("huge.example.com", "TXT", ident) for ident in range(200)))
        await until(lambda: len(edge.tcp.connections) == 3)
        assert edge.reached(BuiltinLimit.DNS_TCP_MEMORY) == 2
        assert [await read_id(clients[0][0]) for _ in range(200)] == list(range(200))
        assert await served_of([quiet]) == [True]
        for _, writer in clients:
            writer.transport.abort()


@on_both_loops
async def test_many_connections_get_a_client_no_more_turns():
    async with Edge() as edge:
        clients = [await edge.open_and_ask() for _ in range(50)]
        other = await edge.open_and_ask("127.0.0.2")
        sources = []
        edge.tcp.respond = lambda *query: (
            sources.append(query[1]),
            edge.responder.respond(*query),
        )[1]
        for _, writer in clients:
            writer.write(100 * framed("www.example.com"))
        assert await served_of([other]) == [True]
        assert sources.index("127.0.0.2") < 20 * server_module.QUERIES_PER_TURN_MAX
        for _, writer in clients:
            writer.transport.abort()


def padded(size: int) -> bytes:
    """A valid query of this size."""

    def query(padding: int) -> bytes:
        option = dns.edns.GenericOption(dns.edns.OptionType.PADDING, bytes(padding))
        return dns.message.make_query("www.example.com", "A", options=[option]).to_wire(
            max_size=65_535
        )

    return query(size - len(query(0)))


@pytest.mark.parametrize(
    ("size", "rcode"), [(4096, "NOERROR"), (4097, "FORMERR"), (65_535, "FORMERR")]
)
@on_both_loops
async def test_a_query_over_the_limit_gets_formerr_and_the_connection_goes_on(size, rcode):
    async with Edge() as edge:
        reader, writer = await edge.open()
        writer.write(
            2 * (struct.pack("!H", size) + padded(size)) + framed("www.example.com", ident=9)
        )
        assert [(await read_answer(reader)).rcode().name for _ in range(2)] == [rcode, rcode]
        assert await read_id(reader) == 9
        writer.close()


@on_both_loops
async def test_the_buffers_of_long_messages_that_never_end_are_limited(monkeypatch):
    monkeypatch.setattr(server_module, "BUFFERING_MAX", 2)
    monkeypatch.setattr(server_module, "IDLE_TIMEOUT_S", DEADLINE_S)
    message = struct.pack("!H", 60_000) + padded(60_000)
    async with Edge() as edge:
        clients = [await edge.open_and_ask(f"127.0.0.{number}") for number in (2, 1, 1, 1, 1)]
        for _, writer in reversed(clients):
            writer.write(message[:-1])
            await writer.drain()
        await until(lambda: len(edge.tcp.connections) == 2)
        assert edge.reached(BuiltinLimit.DNS_TCP_MEMORY) == 3
        for _, writer in clients:
            writer.transport.abort()


@on_both_loops
async def test_a_malformed_message_is_answered_and_the_connection_goes_on():
    async with Edge() as edge:
        reader, writer = await edge.open()
        writer.write(
            b"\0\0" + b"\0\x05abcde" + b"\0\x0c" + bytes(12) + framed("www.example.com", ident=9)
        )
        assert (await read_answer(reader)).rcode() == dns.rcode.FORMERR
        assert await read_id(reader) == 9
        writer.close()


@on_both_loops
async def test_a_closed_server_takes_no_more_but_sends_what_it_has():
    async with Edge() as edge:
        reader, writer = await edge.open()
        writer.write(framed("www.example.com"))
        assert await read_answer(reader)
        edge.tcp.close()
        assert await asyncio.wait_for(reader.read(), DEADLINE_S) == b""
        writer.close()
        with pytest.raises(ConnectionRefusedError):
            await edge.open()


@pytest.mark.parametrize("ending", ["close", "half-close", "reset"])
@pytest.mark.parametrize(
    "data",
    [
        b"",
        b"\x00\x20part",
        b"\x00\x02no",
        framed("www.example.com"),
        framed("huge.example.com", "TXT") * 50,
    ],
    ids=["nothing", "a part", "junk", "a query", "unread answers"],
)
async def test_a_tcp_connection_leaves_no_reference_cycle(data, ending):
    async with Edge() as edge:
        with no_cycles():
            reader, writer = await edge.open_and_ask()
            writer.write(data)
            if ending == "half-close":
                writer.write_eof()
                await reader.read()
            elif ending == "reset":
                linger = struct.pack("ii", 1, 0)
                writer.get_extra_info("socket").setsockopt(
                    socket.SOL_SOCKET, socket.SO_LINGER, linger
                )
            writer.close()
            await until(lambda: not edge.tcp.connections)
