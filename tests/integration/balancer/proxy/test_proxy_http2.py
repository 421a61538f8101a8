"""HTTP/2 from clients: each request goes the way of any other. The client is the library h2."""

import asyncio
import contextlib
import random
from dataclasses import replace

import pytest
from h2.errors import ErrorCodes
from h2.settings import SettingCodes

from gslb.http.http2 import multiplexer
from gslb.http.http2.frames import PREFACE
from gslb.http.http2.window import STREAM_WINDOW_BYTES, STREAM_WINDOW_BYTES_MAX
from gslb.model import Buffers, Queue, Timeouts
from tests.support.clocks.async_wait import until
from tests.support.http.http2_client import Http2Client, frame
from tests.support.http.http2_server import answer_ok, serving
from tests.support.proxy.proxy_harness import FAST, OK, busy_turn, fields_of, pool_of, read_head

pytestmark = pytest.mark.quick_clock

CHUNKED = b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nhello\r\n1;a=b\r\n!\r\n0\r\nX: y\r\n\r\n"
PATIENT = Timeouts(head_s=600, keepalive_s=600, idle_s=600, first_byte_s=600)
CANCELLED = [(":method", "GET"), (":scheme", "https"), (":authority", "a"), (":path", "/cancelled")]


def connection_of(running):
    """The proxy's side of its only client's connection."""
    return next(iter(running.proxy.connections)).transport.connection


def buffered_bytes(running) -> int:
    return sum(
        connection.transport.get_read_buffer_size() for connection in running.proxy.connections
    )


async def test_requests_reach_the_server_as_over_http_1(http2, backend):
    server = await backend()
    running = await http2(server)
    async with Http2Client(running.port) as client:
        cookies = [("cookie", "a=b"), ("cookie", "c=d"), ("x-a", "é")]
        reply = await client.get("/a?b", headers=cookies)
        assert (reply.status, reply.body, reply.fields["content-length"]) == (200, b"ok", "2")
        assert "connection" not in reply.fields
        assert server.heads[0].startswith(b"GET /a?b HTTP/1.1\r\n")
        fields = fields_of(server.heads[0])
        assert (fields["host"], fields["cookie"]) == ("eu.example.test", "a=b; c=d")
        assert fields["x-forwarded-proto"] == "https"
        for length in ([("content-length", "300000")], []):
            stream = client.request(method="POST", headers=length, end=False)
            await client.send(stream, b"x" * 300_000)
            assert (await client.reply(stream)).status == 200
            assert server.bodies[-1] == b"x" * 300_000
        reply = await client.get(method="HEAD")
        assert (reply.status, reply.body, reply.fields["content-length"]) == (200, b"", "2")


async def test_a_request_gets_nothing_of_the_one_before(http2, backend):
    """The head is kept for the next request, if that differs only in its target."""
    server = await backend()
    running = await http2(server)
    sent = [
        ("GET", "/a", "1"),
        ("GET", "/b", "1"),
        ("GET", "/b", "2"),
        ("HEAD", "/c", "2"),
        ("HEAD", "/d", "2"),
    ]
    async with Http2Client(running.port) as client:
        for method, path, value in sent:
            reply = await client.get(path, method=method, headers=[("x-a", value)])
            assert reply.body == (b"ok" if method == "GET" else b"")
    assert [(*head.decode().split()[:2], fields_of(head)["x-a"]) for head in server.heads] == sent


@pytest.mark.parametrize(
    ("response", "body"),
    [
        (CHUNKED, b"hello!"),
        (b"HTTP/1.0 200 OK\r\n\r\nuntil the end", b"until the end"),
        (b"HTTP/1.1 204 No Content\r\n\r\n", b""),
        (b"HTTP/1.1 103 Early Hints\r\nLink: </a>\r\n\r\n" + OK, b"ok"),
    ],
)
async def test_bodies_of_any_framing(http2, backend, response, body):
    async def answer(_, reader, writer):
        await read_head(reader)
        for at in range(0, len(response), 7):
            writer.write(response[at : at + 7])
            await writer.drain()

    running = await http2(await backend(answer))
    async with Http2Client(running.port) as client:
        reply = await client.get()
        assert (reply.ended, reply.reset, reply.body) == (True, None, body)
        assert reply.interim == [103] * (b"103" in response)


async def test_streams_don_t_wait_for_each_other(http2, backend):
    gate = asyncio.Event()

    async def answer(origin, reader, writer):
        head = await read_head(reader)
        if b"/slow" in head:
            await gate.wait()
        writer.write(OK)

    running = await http2(await backend(answer))
    async with Http2Client(running.port) as client:
        slow = client.request("/slow")
        streams = [client.request(f"/{number}") for number in range(100)]
        for stream in streams:
            assert (await client.reply(stream)).status == 200
        assert not client.replies[slow].ended
        gate.set()
        assert (await client.reply(slow)).status == 200


async def test_a_client_that_reads_nothing_pauses_its_server_and_no_other_stream(http2, backend):
    sent = 0

    async def answer(_, reader, writer):
        nonlocal sent
        if b"/small" in await read_head(reader):
            writer.write(OK)
            return
        writer.write(b"HTTP/1.1 200 OK\r\nContent-Length: 100000000\r\n\r\n")
        for _ in range(1000):
            writer.write(b"x" * 100_000)
            await writer.drain()
            sent += 100_000

    running = await http2(await backend(answer), buffers=Buffers(body_bytes=1024, file_bytes=0))
    async with Http2Client(running.port, reads=False) as client:
        # of the connection; the stream has 64 KiB
        client.h2.increment_flow_control_window(1_000_000)
        stream = client.request()
        await until(lambda: len(client.replies[stream].body) == 65_535)
        assert (await client.get("/small")).status == 200
        before = -1
        while before != sent:
            before = sent
            await asyncio.sleep(0.2)
        assert sent < 8_000_000  # what the buffers of both sockets hold


async def test_an_answer_before_the_end_of_the_request(http2, backend):
    async def refuse(_, reader, writer):
        await read_head(reader)
        writer.write(b"HTTP/1.1 413 Too Large\r\nContent-Length: 3\r\nConnection: close\r\n\r\nno!")

    running = await http2(replace(pool_of([await backend(refuse)]), buffer=False))
    async with Http2Client(running.port) as client:
        stream = client.request(
            method="POST", headers=[("content-length", "2000000000")], end=False
        )
        await client.send(stream, b"x" * 30_000, end=False)
        reply = await client.reply(stream)
        assert (reply.status, reply.body) == (413, b"no!")
        assert (await client.get()).status == 413
        assert not client.closed


async def test_a_reset_cancels_the_request(http2, backend):
    async def wait(origin, reader, _):
        origin.heads.append(await read_head(reader))
        origin.bodies.append(await reader.read())  # until the proxy closes

    server = await backend(wait)
    running = await http2(server)
    async with Http2Client(running.port) as client:
        stream = client.request()
        await until(lambda: bool(server.heads))
        client.h2.reset_stream(stream, 8)
        client.flush()
        await until(lambda: bool(server.bodies))
        assert not client.closed


async def test_a_drain_ends_no_stream(http2, backend):
    gate = asyncio.Event()

    async def answer(_, reader, writer):
        await read_head(reader)
        await gate.wait()
        writer.write(OK)

    running = await http2(await backend(answer))
    async with Http2Client(running.port) as client:
        streams = [client.request() for _ in range(3)]
        await until(lambda: running.proxy.active >= 3)
        running.proxy.drain(30.0)
        gate.set()
        for stream in streams:
            reply = await client.reply(stream)
            assert (reply.status, reply.body, reply.reset) == (200, b"ok", None)
        await until(lambda: client.goaway and client.closed)


async def test_a_drain_waits_for_a_client_that_reads_slowly(http2, backend):
    body = b"x" * 120_000  # more than the client's first window
    running = await http2(
        await backend(reply=b"HTTP/1.1 200 OK\r\nContent-Length: 120000\r\n\r\n" + body)
    )
    async with Http2Client(running.port, reads=False) as client:
        stream = client.request()
        await until(lambda: len(client.replies[stream].body) == 65_535)
        running.proxy.drain(30.0)
        await asyncio.sleep(0.5)
        for stream_id in (None, stream):
            client.h2.increment_flow_control_window(200_000, stream_id)
        client.flush()
        reply = await client.reply(stream)
        assert (reply.ended, reply.body) == (True, body)
        await until(lambda: client.closed)


async def test_a_client_that_never_reads_is_closed_in_the_end(http2, backend, monkeypatch):
    monkeypatch.setattr("gslb.http.socket_reader.SHUTDOWN_S", 0.1)
    monkeypatch.setattr("gslb.http.socket_reader.UNREAD_S", 0.2)
    reply = b"HTTP/1.1 200 OK\r\nContent-Length: 120000\r\n\r\n" + b"x" * 120_000
    running = await http2(await backend(reply=reply), timeouts=FAST)
    async with Http2Client(running.port, reads=False) as client:
        client.request()
        await until(lambda: client.closed)
    assert running.proxy.active == 0


async def test_a_websocket(http2, websocket_server):
    """RFC 8441. The frames are those of a client without a mask key of its own."""
    running = await http2(websocket_server)
    async with Http2Client(running.port) as client:
        await until(
            lambda: client.h2.remote_settings.get(SettingCodes.ENABLE_CONNECT_PROTOCOL) == 1
        )
        headers = [(":protocol", "websocket"), ("sec-websocket-version", "13")]
        stream = client.request("/ws", method="CONNECT", headers=headers, end=False)
        await until(
            lambda: client.replies[stream].status != 0 or client.replies[stream].reset is not None
        )
        assert client.replies[stream].status == 200, client.replies[stream]
        await client.send(stream, b"\x81\x85\0\0\0\0hello", end=False)
        await until(lambda: client.replies[stream].body == b"\x81\5hello")
        await client.send(stream, b"\x88\x80\0\0\0\0")
        assert (await client.reply(stream)).ended


@pytest.mark.parametrize(
    "headers",
    [
        [("x", "a\r\ncontent-length: 5")],
        [("x\r\ny", "z")],
        [("transfer-encoding", "chunked")],
        [("x", "a\0b")],
        [("connection", "upgrade")],
        [("X-Upper", "a")],
        [("content-length", "5"), ("content-length", "6")],
    ],
)
async def test_fields_that_http_1_cant_carry_reach_no_server(http2, backend, headers):
    server = await backend()
    running = await http2(server)
    async with Http2Client(running.port) as client:
        reply = await client.get(headers=headers)
        assert reply.reset is not None or reply.status == 400 or client.closed
    async with Http2Client(running.port) as client:
        assert (await client.get("/after")).status == 200
    assert [head.split()[1] for head in server.heads] == [b"/after"]


@pytest.mark.slow
async def test_a_client_may_cancel_all_its_requests_again_and_again(http2, backend):
    """As a browser with a gallery, or a client of gRPC whose deadlines pass. Some send a ping with each reset."""

    async def answer(_, reader, writer):
        # h2 would reset a stream again for each late frame
        while b"/cancelled" not in await read_head(reader):
            writer.write(OK)
        await reader.read()

    running = await http2(await backend(answer), timeouts=PATIENT)
    async with Http2Client(running.port) as client:
        assert (await client.get()).status == 200
        for _ in range(3):
            streams = [
                client.h2.get_next_available_stream_id() + 2 * number for number in range(1_000)
            ]
            for stream in streams:
                client.h2.send_headers(stream, CANCELLED, end_stream=True)
            priorities = b"".join(
                frame(16, payload=stream.to_bytes(4) + b"u=1") for stream in streams
            )
            opened = client.h2.data_to_send()
            for stream in streams:
                client.h2.reset_stream(stream, ErrorCodes.CANCEL)
                client.h2.ping(bytes(8))
            client.write(opened + priorities + client.h2.data_to_send())
            assert (await client.get()).status == 200
        assert not client.goaway


@pytest.mark.slow
async def test_a_connection_carries_a_thousand_long_streams(http2, backend):
    calls = []

    async def begin(call):
        call.head()

    running = await http2(replace(pool_of([await backend(serving(begin, calls))]), http2=True))
    async with Http2Client(running.port) as client:
        await until(lambda: client.h2.remote_settings.max_concurrent_streams < 2**31)
        streams = [client.request() for _ in range(1_000)]
        await until(lambda: all(client.replies[stream_id].status for stream_id in streams))
        assert {client.replies[stream_id].status for stream_id in streams} == {200}


@pytest.mark.slow
async def test_uploads_that_wait_take_no_window_from_the_one_that_runs(http2, backend):
    server = await backend()
    pool = replace(pool_of([server], max_connections=1), buffer=False, queue=Queue(timeout_s=600))
    running = await http2(pool, timeouts=PATIENT, buffers=Buffers(body_bytes=1024))
    # the first upload pauses for the test, and would count as stalled
    running.proxy.guard.sweep = lambda *_: None
    length = [("content-length", str(STREAM_WINDOW_BYTES + 1))]
    async with Http2Client(running.port) as client:
        streams = [client.request(method="POST", headers=length, end=False)]
        await until(lambda: bool(server.heads))
        streams += [client.request(method="POST", headers=length, end=False) for _ in range(127)]
        for stream in reversed(streams):
            await client.send(stream, bytes(STREAM_WINDOW_BYTES), end=False)
        await until(lambda: buffered_bytes(running) > 100 * STREAM_WINDOW_BYTES)
        await asyncio.gather(*(client.send(stream, b"x") for stream in streams))
        assert [(await client.reply(stream)).status for stream in streams] == [200] * 128
    assert buffered_bytes(running) == 0


async def test_the_round_trip_is_measured_with_the_settings(http2, backend):
    running = await http2(await backend())
    reader, writer = await asyncio.open_connection("127.0.0.1", running.port)
    writer.write(PREFACE + frame(4))
    await reader.readexactly(9)
    await asyncio.sleep(0.2)  # the way there and back
    writer.write(frame(4, flags=1))
    await until(lambda: connection_of(running).windows.round_trip_s > 0.15)
    writer.close()


@pytest.mark.slow
@pytest.mark.parametrize("length", [[], [("content-length", "20000000")]])
async def test_the_window_of_a_distant_client_grows_and_still_limits_it(http2, backend, length):
    body = random.Random(1).randbytes(20_000_000)
    goes_on = asyncio.Event()

    async def pausing(call):
        await until(lambda: len(call.body) > 3_000_000)
        call.reads = False
        await goes_on.wait()
        call.reads = True
        call.h2.increment_flow_control_window(len(body))
        call.h2.increment_flow_control_window(len(body), call.stream)
        call.flush()
        await answer_ok(call)

    calls = []
    pool = replace(pool_of([await backend(serving(pausing, calls))]), http2=True, buffer=False)
    running = await http2(pool, timeouts=PATIENT)
    async with Http2Client(running.port) as client:
        assert (await client.get("/.well-known/gslb")).status == 200
        stream = client.request(method="POST", headers=length, end=False)
        await until(lambda: bool(calls))
        connection_of(running).windows.round_trip_s = 1_000.0
        sending = asyncio.create_task(client.send(stream, body))
        await until(lambda: buffered_bytes(running) > STREAM_WINDOW_BYTES_MAX // 4)
        await until(lambda: client.h2.local_flow_control_window(stream) == 0 and not calls[0].reads)
        assert buffered_bytes(running) <= STREAM_WINDOW_BYTES_MAX
        goes_on.set()
        await sending
        assert (await client.reply(stream)).status == 200
        assert connection_of(running).windows._growth_bytes == 0
    assert calls[0].body == body


@pytest.mark.parametrize("step", ["_decode", "_deliver", "_encode", "_write"])
async def test_an_error_in_a_step_of_the_turn_ends_only_its_connection(
    http2, backend, monkeypatch, step
):
    running = await http2(await backend())
    original = getattr(multiplexer.Multiplexer, step)
    errors = []
    broken = []

    def fail_once(connection):
        if not broken:
            broken.append(connection)
            raise RuntimeError("a bug")
        original(connection)

    async with Http2Client(running.port) as first, Http2Client(running.port) as second:
        assert [(await client.get()).status for client in (first, second)] == [200, 200]
        monkeypatch.setattr(
            "gslb.common.tasks.record_failure", lambda _, error: errors.append(str(error))
        )
        monkeypatch.setattr(multiplexer.Multiplexer, step, fail_once)
        streams = {
            client: client.request() for client in (first, second)
        }  # both come in the same turn
        await until(lambda: first.closed or second.closed)
        (other,) = (client for client in streams if not client.closed)
        assert (await other.reply(streams[other])).status == 200
    assert errors == ["a bug"]


@pytest.mark.parametrize(
    ("step_s", "first_turns"), [(-1.0, [(8, 7), (16, 14)]), (600.0, [(16, 0), (32, 0)])]
)
async def test_a_burst_of_streams_is_decoded_and_delivered_in_turn_with_others(
    http2, backend, monkeypatch, step_s, first_turns
):
    """Without any time for a step, each turn takes the least: a part, and a request. With any time, 16 requests."""
    monkeypatch.setattr(multiplexer, "STEP_S", step_s)
    server = await backend()
    turns = []
    encode = multiplexer.Multiplexer._encode

    def note(connection):
        turns.append((len(connection.streams), len(connection.ready)))
        encode(connection)

    running = await http2(server)
    monkeypatch.setattr(multiplexer.Multiplexer, "_encode", note)
    async with Http2Client(running.port) as client:
        streams = [client.request(f"/{number}") for number in range(40)]
        assert [(await client.reply(stream)).status for stream in streams] == [200] * 40
    assert [turn for turn in turns if turn[0]][:2] == first_turns
    assert len(server.heads) == 40


async def test_a_request_leaves_in_the_turn_in_which_it_is_decoded(http2, backend, monkeypatch):
    running = await http2(await backend())
    flush = multiplexer.Multiplexer._flush
    unsent = []

    def flush_in_busy_turn(scheduled):
        batch = busy_turn()
        flush(scheduled)
        unsent.extend(batch.values())

    async with Http2Client(running.port) as client:
        await client.get()  # only requests on a reused connection are batched
        monkeypatch.setattr(multiplexer.Multiplexer, "_flush", staticmethod(flush_in_busy_turn))
        assert (await client.get()).status == 200
    assert not unsent


async def test_an_idle_connection_is_closed(http2, backend):
    running = await http2(await backend(), timeouts=FAST)
    async with Http2Client(running.port) as client:
        assert (await client.get()).status == 200
        await until(lambda: client.goaway and client.closed)
    assert running.proxy.active == running.count("gslb_http_refused_total", code="400") == 0


async def test_trailers_pass_in_both_directions(http2, backend):
    async def answer(origin, reader, writer):
        origin.bodies.append(await reader.readuntil(b"x-sum: 1\r\n\r\n"))
        writer.write(CHUNKED)

    server = await backend(answer)
    running = await http2(server)
    async with Http2Client(running.port) as client:
        stream = client.request(method="POST", end=False)
        await client.send(stream, b"abc", end=False)
        client.h2.send_headers(
            stream, [("authorization", "not allowed here"), ("x-sum", "1")], end_stream=True
        )
        client.flush()
        reply = await client.reply(stream)
    assert (reply.body, reply.trailers) == (b"hello!", {"x": "y"})
    assert server.bodies[0].endswith(b"\r\n\r\n3\r\nabc\r\n0\r\nx-sum: 1\r\n\r\n")


async def test_a_drain_says_goaway_at_once_while_a_response_goes_on(http2, backend):
    gate = asyncio.Event()

    async def answer(_, reader, writer):
        await read_head(reader)
        writer.write(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\no")
        await gate.wait()
        writer.write(b"k")

    running = await http2(await backend(answer))
    async with Http2Client(running.port) as client:
        stream = client.request()
        await until(lambda: client.replies[stream].body == b"o")
        running.proxy.drain(30.0)
        await until(lambda: client.goaway)
        gate.set()
        assert (await client.reply(stream)).body == b"ok"
        await until(lambda: client.closed and not running.proxy.active)


@pytest.mark.parametrize("has_length", [True, False])
async def test_frames_of_all_sizes_are_delivered_in_several_turns(
    http2, backend, monkeypatch, has_length
):
    monkeypatch.setattr("gslb.http.http2.stream.DELIVERED_BYTES_MAX", 20_000)
    parts = [bytes([n]) * size for n, size in enumerate([1, 0, 7, 16_384, 1_023, 2, 1_024] * 3)]
    body = b"".join(parts)
    server = await backend()
    running = await http2(server)
    async with Http2Client(running.port) as client:
        length = [("content-length", str(len(body)))] if has_length else []
        stream = client.request(method="PUT", headers=length, end=False)
        for part in parts:
            client.h2.send_data(stream, part)
        client.h2.end_stream(stream)
        client.flush()
        assert (await client.reply(stream)).status == 200
    assert server.bodies == [body]


async def test_a_window_of_one_byte(http2, backend):
    running = await http2(
        await backend(reply=b"HTTP/1.1 200 OK\r\nContent-Length: 50\r\n\r\n" + b"x" * 50)
    )
    async with Http2Client(running.port, reads=False) as client:
        client.h2.update_settings({SettingCodes.INITIAL_WINDOW_SIZE: 1})
        stream = client.request()
        for size in range(1, 50):
            await until(lambda size=size: len(client.replies[stream].body) == size)
            client.h2.increment_flow_control_window(1, stream)
            client.flush()
        assert (await client.reply(stream)).body == b"x" * 50


async def test_responses_that_wait_for_their_client_count_as_its_connections(http2, backend):
    """Else one connection could have 128 of them in our memory, and a client thousands of connections."""
    running = await http2(await backend())
    running.proxy.runtime.clients.capacity = 4
    async with Http2Client(running.port, reads=False) as client:
        client.h2.update_settings({SettingCodes.INITIAL_WINDOW_SIZE: 0})
        for _ in range(20):
            reply = client.replies[client.request()]
            await until(lambda reply=reply: bool(reply.status) or reply.reset is not None)
        await until(lambda: sum(reply.reset is not None for reply in client.replies.values()) >= 15)
        await until(lambda: running.proxy.active <= 4 + running.proxy.runtime.clients.overflow_max)


async def test_a_stream_beyond_the_connection_limit_is_refused(http2, backend):
    server = await backend(lambda _, reader, __: reader.read())
    running = await http2(server)
    running.proxy.runtime.clients.capacity = 1
    async with Http2Client(running.port) as client:
        first = client.request()
        await until(lambda: server.connections == 1)
        assert (await client.get()).fields["x-gslb-error"] == "too_many_connections"
        async with Http2Client(running.port) as second:
            assert (await second.get()).status == 503
        assert client.replies[first].reset is None


async def test_data_before_the_switch_to_a_websocket_is_no_request(http2, backend):
    server = await backend()
    running = await http2(server)
    async with Http2Client(running.port) as client:
        await until(
            lambda: client.h2.remote_settings.get(SettingCodes.ENABLE_CONNECT_PROTOCOL) == 1
        )
        stream = client.request(
            "/ws", method="CONNECT", headers=[(":protocol", "websocket")], end=False
        )
        await client.send(stream, b"GET /hidden HTTP/1.1\r\nHost: a\r\n\r\n", end=False)
        await client.reply(stream)
        assert (await client.get("/after")).body == b"ok"
    assert [head.split()[1] for head in server.heads] == [b"/ws", b"/after"]


async def test_a_log_in_of_the_connection_needs_http_1(http2, backend):
    running = await http2(await backend())
    async with Http2Client(running.port) as client:
        assert (
            await client.get(headers=[("authorization", "NTLM abc")])
        ).reset == ErrorCodes.HTTP_1_1_REQUIRED
        assert (await client.get(headers=[("authorization", "Bearer abc")])).status == 200


FLOODS = {
    "settings": frame(4) * 30_000,
    "pings": frame(6, payload=bytes(8)) * 30_000,
    "continuations": frame(1, 1, b"\x82") + frame(9, 1) * 30_000,
    "empty data": frame(1, 1, b"\x83\x87\x84\1\1a", flags=4) + frame(0, 1) * 30_000,
    "a priority tree": b"".join(
        frame(2, n + 2, n.to_bytes(4) + b"\1") for n in range(1, 60_000, 2)
    ),
    "rapid reset (CVE-2023-44487)": b"".join(
        frame(1, n, b"\x82\x87\x84\1\1a", flags=5) + frame(3, n, b"\0\0\0\x08")
        for n in range(1, 200_000, 2)
    ),
    "resets that we are made to send": b"".join(
        frame(1, n, b"\x82\x87\x84\1\1a", flags=5) + frame(8, n, b"\x7f\xff\xff\xff")
        for n in range(1, 6000, 2)
    ),
}


@pytest.mark.parametrize("flood", FLOODS)
async def test_a_flood_closes_the_connection(http2, backend, flood):
    server = await backend()
    running = await http2(server, timeouts=PATIENT)
    reader, writer = await asyncio.open_connection("127.0.0.1", running.port)
    writer.write(PREFACE + frame(4) + FLOODS[flood])
    with contextlib.suppress(ConnectionError):
        await asyncio.wait_for(reader.read(), 60)
    writer.close()
    async with Http2Client(running.port) as client:
        assert (await client.get()).status == 200
    assert len(server.heads) <= 101
    assert running.count("gslb_http_refused_total", code="400") == 1


async def test_a_priority_tree_of_a_thousand_levels_is_ignored(http2, backend):
    running = await http2(await backend())
    async with Http2Client(running.port) as client:
        client.write(b"".join(frame(2, n + 2, n.to_bytes(4) + b"\1") for n in range(1, 2000, 2)))
        assert (await client.get()).status == 200
