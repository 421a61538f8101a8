"""Large bodies wait in temporary files, so that servers work at their own pace."""

import asyncio
import errno
import json
import os
import random
import socket
import threading
from dataclasses import replace

import pytest
from h2.settings import SettingCodes

from gslb.balancer.proxy import resources
from gslb.balancer.proxy.bodies import spool
from gslb.balancer.proxy.bodies.uploads import STREAM_S
from gslb.common import fair_share
from gslb.http.socket_reader import SLOW_SINK
from gslb.model import Buffers, BuiltinLimit, RequestLogRule, Retries, Status, Timeouts, World
from tests.integration.balancer.proxy.frontdoor_cluster import ORDER, request
from tests.support.clocks.async_wait import until
from tests.support.clocks.steady_loop import SteadyLoop
from tests.support.http.http2_client import Http2Client
from tests.support.proxy.proxy_harness import (
    OK,
    fields_of,
    one_response,
    plan_of,
    pool_of,
    read_body,
    read_head,
    timing_out_status,
)

MIB = 1 << 20
BODY = random.Random(1).randbytes(16 * MIB + 12_345)  # more than the sockets hold
GET = b"GET / HTTP/1.1\r\nHost: a\r\n\r\n"
PUT = b"PUT / HTTP/1.1\r\nHost: a\r\n"
STATUS = b"HTTP/1.1 200 OK\r\n"


def chunks(body: bytes, size: int = 100_003) -> bytes:
    parts = (body[start : start + size] for start in range(0, len(body), size))
    return b"".join(b"%x\r\n%b\r\n" % (len(part), part) for part in parts)


def framed(framing: str = "length", body: bytes = BODY) -> bytes:
    """The end of a head, and its body."""
    if framing == "chunked":
        return b"Transfer-Encoding: chunked\r\n\r\n%b0\r\n\r\n" % chunks(body)
    return (
        b"Content-Length: %d\r\n\r\n%b" % (len(body), body)
        if framing == "length"
        else b"\r\n" + body
    )


def is_intact(body: bytes) -> bool:
    """Unlike `==` in an `assert`, this doesn't make pytest compare megabytes line by line."""
    return body == BODY


async def answer_once(backend, reader, writer):
    backend.heads.append(await read_head(reader))
    writer.write(backend.reply)
    await writer.drain()


def reached(running) -> set[str]:
    return {
        limit.label
        for limit in BuiltinLimit
        if limit.region_key
        and running.count("gslb_limit_reached_total", limit=limit.label, key=limit.region_key)
    }


def answered(running) -> int:
    return running.count("gslb_http_requests_total", pool="web", code="2xx")


def is_server_paused(proxy) -> bool:
    upstreams = [connection.request.upstream for connection in proxy.connections]
    return any(upstream is not None and upstream.is_paused(SLOW_SINK) for upstream in upstreams)


async def all_is_returned(running) -> None:
    storage = running.proxy.spools
    await until(lambda: not storage.quota.used_bytes and not storage.memory.buffered_bytes)


@pytest.fixture(autouse=True)
def _patient_with_the_disk_and_clients(monkeypatch):
    monkeypatch.setattr(spool, "SLOW_DISK_S", 300.0)
    monkeypatch.setattr(fair_share, "GRACE_S", 300.0)
    monkeypatch.setattr(fair_share, "CREDIT_MAX_S", 300.0)


@pytest.fixture
async def connect():
    """Sends bytes on a new connection with a small receive buffer."""
    writers = []

    async def run(running, data: bytes, source: str = "127.0.0.1"):
        sock = socket.socket()
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 131_072)
        sock.bind((source, 0))
        sock.connect(("127.0.0.1", running.port))
        reader, writer = await asyncio.open_connection(sock=sock)
        writers.append(writer)
        writer.write(data)
        return reader, writer

    yield run
    for writer in writers:
        writer.transport.abort()


@pytest.fixture(params=["file", "disk", "off", "missing", "full", "slow"])
async def limited(request, start, tmp_path, monkeypatch):
    """Starts a proxy that can't buffer all of BODY. Returns it with the limit that it will name."""
    fault = request.param
    buffers, label = {
        "file": (Buffers(file_bytes=3 * MIB), "buffered_body"),
        "disk": (Buffers(disk_bytes=3 * MIB), "buffer_disk"),
        "off": (Buffers(file_bytes=0), "buffered_body"),
    }.get(fault, (Buffers(), "temporary_file"))
    test_has_ended = threading.Event()
    real_pwrite = os.pwrite

    def pwrite(descriptor, data, offset):
        if fault == "slow":
            test_has_ended.wait()
        is_full = fault == "full" and offset >= 3 * MIB
        return real_pwrite(descriptor, data[:100] if is_full else data, offset)

    monkeypatch.setattr(os, "pwrite", pwrite)
    if fault == "slow":
        monkeypatch.setattr(spool, "SLOW_DISK_S", 0.05)
    started = []

    async def run(server):
        running = await start(plan_of(pool_of([server]), buffers=buffers))
        running.proxy.spools.directory = tmp_path / ("missing" if fault == "missing" else "")
        started.append(running)
        return running, label

    yield run
    test_has_ended.set()
    await all_is_returned(*started)
    assert not started[0].proxy.spools.late_writes


@pytest.fixture
def _unreadable(monkeypatch):
    real_pread = os.pread

    def pread(descriptor, size, offset):
        if offset > MIB:
            raise OSError(errno.EIO, os.strerror(errno.EIO))
        return real_pread(descriptor, size, offset)

    def preadv(descriptor, buffers, offset, _flags):
        buffers[0][:] = pread(descriptor, len(buffers[0]), offset)
        return len(buffers[0])

    monkeypatch.setattr(os, "pread", pread)
    monkeypatch.setattr(os, "preadv", preadv)


# Downloads


@pytest.mark.parametrize("framing", ["length", "chunked", "close"])
@pytest.mark.rule(29)
@pytest.mark.slow
async def test_a_client_that_does_not_read_occupies_no_server(framing, start, backend, connect):
    server = await backend(answer_once, STATUS + b"Connection: close\r\n" + framed(framing))
    running = await start(plan_of(pool_of([server], max_connections=1)))
    slow, _ = await connect(running, GET + GET)
    await until(lambda: answered(running), 20)
    other, _ = await connect(running, GET)
    assert is_intact((await one_response(other))[2])
    await until(lambda: running.proxy.guard.memory.buffered_bytes < spool.BLOCK_BYTES)
    await until(lambda: running.count("gslb_http_active_requests") == 1)  # a drain waits for it

    for _ in range(2):
        assert is_intact((await one_response(slow))[2])
    await all_is_returned(running)
    assert (answered(running), reached(running)) == (3, set())


async def test_an_http2_stream_without_a_window_occupies_no_server(http2, backend):
    body = BODY[: 3 * MIB]
    running = await http2(await backend(reply=STATUS + framed("chunked", body)))
    async with Http2Client(running.port, reads=False) as client:
        for count in (1, 2):
            stream = client.request()
            await until(lambda count=count: answered(running) == count)
            assert running.proxy.spools.quota.used_bytes
            client.h2.increment_flow_control_window(len(body))
            client.h2.increment_flow_control_window(len(body), stream)
            client.flush()
            reply = await client.reply(stream)
            assert (reply.ended, reply.body == body) == (True, True)
    await all_is_returned(running)


async def test_an_http2_stream_with_a_window_is_not_buffered(http2, backend):
    part = BODY[:100_000]  # more than a stream may queue
    running = await http2(await backend(reply=STATUS + b"Content-Length: 100001\r\n\r\n" + part))
    async with Http2Client(running.port) as client:
        client.h2.update_settings({SettingCodes.INITIAL_WINDOW_SIZE: MIB})
        client.h2.increment_flow_control_window(MIB)
        reply = client.replies[client.request()]
        await until(lambda: reply.body == part)
        assert [each.writer.backlog for each in running.proxy.connections] == [None]


async def test_a_client_gets_each_byte_without_waiting_for_the_next(start, backend, connect):
    server = await backend(reply=STATUS + framed()[:-2])
    running = await start(plan_of(pool_of([server])))
    reader, _ = await connect(running, GET)
    await until(lambda: running.proxy.spools.quota.used_bytes)
    await read_head(reader)
    body = await reader.readexactly(len(BODY) - 2)
    [writer] = server.writers
    for last in BODY[-2:]:
        writer.write(bytes([last]))
        body += await reader.readexactly(1)
    assert is_intact(body)
    await all_is_returned(running)


async def test_a_client_that_keeps_up_causes_no_disk_io(start, backend, connect, tmp_path):
    server = await backend(reply=STATUS + b"Content-Length: %d\r\n\r\n" % (20 * MIB))
    running = await start(plan_of(pool_of([server])))
    running.proxy.spools.directory = tmp_path / "missing"
    reader, _ = await connect(running, GET)
    await read_head(reader)
    [writer] = server.writers
    for _ in range(20):
        writer.write(bytes(MIB))
        await reader.readexactly(MIB)
    assert not reached(running)


@pytest.mark.parametrize(
    "field",
    [
        b"Content-Type: text/event-stream",
        b"content-type: application/grpc-web",
        b"X-Accel-Buffering: no",
        b"Pool: unbuffered",
    ],
)
async def test_a_response_that_is_a_stream_is_not_buffered(field, start, backend, connect):
    server = await backend(reply=STATUS + field + b"\r\n" + framed("chunked"))
    running = await start(plan_of(replace(pool_of([server]), buffer=b"Pool" not in field)))
    reader, _ = await connect(running, GET)
    await until(lambda: is_server_paused(running.proxy))
    assert not running.proxy.guard.memory.buffered_bytes
    assert is_intact((await one_response(reader))[2])


async def test_only_the_node_next_to_the_server_buffers_a_response(cluster):
    await cluster.run(service={"frontdoor": {"mode": "proxy"}})
    cluster.servers[ORDER[0]].reply = STATUS + framed(body=4 * BODY)
    region, _ = cluster.regions[ORDER[0]]
    _, writer = await cluster.connect()
    writer.write(request())
    await until(
        lambda: (
            region.connections
            and all(c.handler.exchange.is_past_server for c in region.connections)
        )
    )
    assert region.spools.quota.used_bytes
    await until(lambda: is_server_paused(cluster.door.proxy))
    assert not cluster.door.proxy.guard.memory.buffered_bytes
    writer.transport.abort()
    await until(lambda: not region.spools.quota.used_bytes)


@pytest.mark.slow
async def test_an_endless_response_ends_if_its_client_reads_nothing(start, backend, connect):
    server = await backend(reply=STATUS + framed("close"))
    running = await start(plan_of(pool_of([server]), timeouts=Timeouts(idle_s=1.0)))
    await connect(running, GET)
    await until(lambda: server.heads)
    [writer] = server.writers
    await until(lambda: writer.is_closing() or writer.write(b"more"))
    assert reached(running) == {"idle_timeout"}
    await all_is_returned(running)


@pytest.mark.slow
async def test_a_download_is_streamed_at_a_limit(limited, backend, connect):
    running, label = await limited(await backend(reply=STATUS + framed()))
    reader, _ = await connect(running, GET)
    await until(lambda: reached(running) == {label} and is_server_paused(running.proxy))
    assert running.proxy.guard.memory.buffered_bytes < 3 * MIB
    assert is_intact((await one_response(reader))[2])


async def test_a_server_need_not_wait_until_a_full_file_is_empty(http2, backend):
    server = await backend(reply=STATUS + framed(body=BODY[: 10 * MIB]))
    running = await http2(server, buffers=Buffers(file_bytes=8 * MIB))
    async with Http2Client(running.port, reads=False) as client:
        stream = client.request()
        await until(lambda: reached(running))
        client.h2.increment_flow_control_window(2 * MIB)
        client.h2.increment_flow_control_window(2 * MIB, stream)
        client.flush()
        await until(lambda: answered(running))
        assert running.proxy.spools.quota.used_bytes == 8 * MIB
    await all_is_returned(running)


async def test_a_client_without_disk_space_does_not_keep_a_pool_full(start, backend, connect):
    server = await backend(reply=STATUS + framed())
    pool = pool_of([server], max_connections=2)
    running = await start(plan_of(pool, buffers=Buffers(disk_bytes=MIB)))
    first, _ = await connect(running, GET)
    await until(lambda: reached(running))
    await connect(running, GET)
    await until(lambda: "server_slots" in reached(running) and running.proxy.active == 1)
    assert running.proxy.pools["web"].free_slots == 1
    assert is_intact((await one_response(first))[2])
    await all_is_returned(running)


async def stuck_download(start, backend, connect, buffers: Buffers, **options):
    """Starts a download that can't be buffered, and whose client reads nothing yet."""
    pool = replace(pool_of([await backend(reply=STATUS + framed())]), **options)
    running = await start(plan_of(pool, buffers=buffers))
    reader, _ = await connect(running, GET)
    await until(lambda: reached(running) and is_server_paused(running.proxy))
    return running, reader


async def test_a_client_without_disk_space_does_not_keep_a_server_from_its_checks(
    start, backend, connect, caplog
):
    running, _ = await stuck_download(start, backend, connect, Buffers(disk_bytes=MIB))
    running.proxy.swap(World(running.plan, timing_out_status("web/web-1")))
    await until(lambda: running.proxy.active == 0)
    assert "blocking_downloads" in reached(running)
    assert BuiltinLimit.BLOCKING_DOWNLOADS.effect in caplog.text
    assert running.proxy.pools["web"].state.active("web-1") == 0
    await all_is_returned(running)


@pytest.mark.rule(14)
async def test_a_client_keeps_one_download_if_others_have_filled_the_disk(start, backend, connect):
    running, _ = await stuck_download(start, backend, connect, Buffers(disk_bytes=MIB))
    proxy = running.proxy

    def stuck_count() -> int:
        backlogs = (connection.writer.backlog for connection in proxy.connections)
        return sum(backlog is not None and backlog.is_at_share for backlog in backlogs)

    await until(lambda: stuck_count() == 1)
    oldest, _ = await connect(running, GET, "127.0.0.2")
    await until(lambda: stuck_count() == 2)
    await connect(running, GET, "127.0.0.2")
    await until(lambda: stuck_count() == 3)

    proxy.swap(World(running.plan, timing_out_status("web/web-1")))
    proxy.guard.sweep(proxy.connections, proxy.runtime.now + 2 * resources.CHECK_INTERVAL_S)
    proxy.swap(World(running.plan, Status()))
    await until(lambda: proxy.active <= 1)
    assert is_intact((await one_response(oldest))[2])


@pytest.mark.rule(14)
@pytest.mark.parametrize(
    ("timing_out", "buffers", "options"),
    [
        pytest.param("web/web-2", Buffers(disk_bytes=MIB), {}, id="its server passes"),
        pytest.param("web/web-1", Buffers(file_bytes=MIB), {}, id="only the file is too large"),
        pytest.param("web/web-1", Buffers(disk_bytes=MIB), {"stream_slots": "none"}, id="off"),
    ],
)
async def test_other_downloads_at_a_limit_continue(
    timing_out, buffers, options, start, backend, connect
):
    running, reader = await stuck_download(start, backend, connect, buffers, **options)
    proxy = running.proxy
    proxy.swap(World(running.plan, timing_out_status(timing_out)))
    proxy.guard.sweep(proxy.connections, proxy.runtime.now + 2 * resources.CHECK_INTERVAL_S)
    assert is_intact((await one_response(reader))[2])
    assert "blocking_downloads" not in reached(running)


async def test_an_early_response_is_buffered_once_its_request_is_complete(start, backend, connect):
    async def answers_early(backend, reader, writer):
        await read_head(reader)
        writer.write(backend.reply)
        await reader.read()

    pool = pool_of([await backend(answers_early, STATUS + framed())])
    running = await start(plan_of(pool, buffers=Buffers(file_bytes=17 * MIB)))
    reader, writer = await connect(running, PUT + framed(body=bytes(20 * MIB))[:-1])
    await until(lambda: is_server_paused(running.proxy))
    writer.write(b"x")
    await until(lambda: answered(running))
    assert is_intact((await one_response(reader))[2])
    await all_is_returned(running)


async def test_a_greedy_client_leaves_disk_space_for_others(http2, backend):
    server = await backend(reply=STATUS + framed(body=BODY[: 3 * MIB]))
    buffers = Buffers(disk_bytes=36 * MIB)
    running = await http2(server, buffers=buffers, trusted_proxies=("127.0.0.1",))
    async with Http2Client(running.port, reads=False) as client:
        for _ in range(30):
            client.request(headers=[("x-forwarded-for", "192.0.2.1")])
        await until(lambda: reached(running) == {"buffer_disk"})
        assert running.proxy.spools.quota.used_bytes == 32 * MIB
        client.request(headers=[("x-forwarded-for", "192.0.2.2")])
        await until(lambda: running.proxy.spools.quota.used_bytes > 34 * MIB)
    await all_is_returned(running)


@pytest.mark.usefixtures("_unreadable")
@pytest.mark.parametrize("version", [b"1.0", b"1.1"])
async def test_a_download_with_a_lost_part_does_not_look_complete(version, start, backend, connect):
    running = await start(plan_of(pool_of([await backend(reply=STATUS + framed("chunked"))])))
    reader, _ = await connect(running, GET.replace(b"1.1", version))
    await until(lambda: answered(running))
    head = await read_head(reader)
    with pytest.raises((ConnectionResetError, asyncio.IncompleteReadError)):
        await (read_body(reader, head) if version == b"1.1" else reader.read())
    assert reached(running) == {"temporary_file"}
    await all_is_returned(running)


@pytest.mark.parametrize("reason", ["", "client_closed", "client_idle_timeout", "total_timeout"])
@pytest.mark.slow
async def test_the_access_log_says_what_the_client_got(reason, start, backend, connect, tmp_path):
    log = tmp_path / "access.log"
    plan = plan_of(pool_of([await backend(reply=STATUS + framed())]))
    plan = replace(plan, access_log=RequestLogRule(str(log), "json", 1.0))
    running = await start(plan)
    reader, writer = await connect(running, GET)
    await until(lambda: answered(running))

    timeouts = Timeouts(
        idle_s=0.3 if reason == "client_idle_timeout" else 60,
        total_s=0.01 if reason == "total_timeout" else 0,
    )
    reloaded = replace(plan, generation=2, balancer=replace(plan.balancer, timeouts=timeouts))
    running.proxy.swap(World(reloaded, Status()))
    if not reason:
        assert is_intact((await one_response(reader))[2])
    elif reason == "client_closed":
        writer.transport.abort()
    elif reason == "client_idle_timeout":
        await reader.readexactly(6 * MIB)  # restarts the timeout

    await until(lambda: log.exists() and log.read_text().endswith("\n"))
    entry = json.loads(log.read_text())
    assert (entry["status"], entry["server"], entry.get("reason") or "") == (200, "web-1", reason)
    assert (entry["bytes"] > len(BODY)) == (not reason)
    assert answered(running) == 1
    await all_is_returned(running)


# Uploads


@pytest.mark.parametrize("framing", ["length", "chunked"])
async def test_a_server_gets_an_upload_when_it_is_complete(framing, start, backend, connect):
    server = await backend()
    running = await start(plan_of(pool_of([server])))
    message = PUT + framed(framing)
    reader, writer = await connect(running, message[:-1])
    await until(lambda: server.connections or running.proxy.spools.quota.used_bytes >= 16 * MIB)
    assert not server.connections
    writer.write(message[-1:] + GET)
    assert [(await one_response(reader))[0] for _ in range(2)] == [200, 200]

    fields = fields_of(server.heads[0])
    assert (fields["content-length"], "transfer-encoding" in fields) == (str(len(BODY)), False)
    assert is_intact(server.bodies[0])
    assert (server.connections, reached(running)) == (1, set())
    await all_is_returned(running)


@pytest.fixture
def jobs(monkeypatch) -> list[str]:
    """The names of the functions that are given to threads."""
    names = []
    run = SteadyLoop.run_in_executor

    def note(loop, executor, function, *args):
        names.append(function.__name__)
        return run(loop, executor, function, *args)

    monkeypatch.setattr(SteadyLoop, "run_in_executor", note)
    return names


@pytest.mark.parametrize("cache", ["whole", "part", "none", "unsupported"])
async def test_only_what_is_not_in_the_page_cache_is_read_by_a_thread(
    cache, start, backend, connect, jobs, monkeypatch
):
    def preadv(descriptor, buffers, offset, flags):
        assert flags == no_wait
        if cache in ("none", "unsupported"):
            raise OSError(errno.EAGAIN if cache == "none" else errno.EOPNOTSUPP, "")
        return real_preadv(descriptor, [memoryview(buffers[0])[: sizes[cache]]], offset)

    no_wait = getattr(os, "RWF_NOWAIT", 8)  # a Python that is built for an old glibc lacks it
    monkeypatch.setattr(spool, "_NOWAIT", no_wait)
    real_preadv = os.preadv
    sizes = {"whole": spool.BLOCK_BYTES, "part": 4096}
    monkeypatch.setattr(os, "preadv", preadv)
    server = await backend()
    running = await start(plan_of(pool_of([server])))
    reader, _ = await connect(running, PUT + framed())
    assert (await one_response(reader))[0] == 200
    assert is_intact(server.bodies[0])
    assert ("read" in jobs) == (cache != "whole")
    await all_is_returned(running)


async def test_blocks_that_arrive_one_by_one_are_written_together(
    start, backend, connect, jobs, monkeypatch
):
    monkeypatch.setattr(spool, "GATHER_S", 300.0)
    running = await start(plan_of(pool_of([await backend()])))
    storage = running.proxy.spools
    _, writer = await connect(running, PUT + framed()[: -len(BODY)])
    for count in range(1, 41):
        writer.write(bytes(spool.BLOCK_BYTES))
        await until(
            lambda count=count: (
                storage.ended_writes == len(jobs)
                and storage.quota.used_bytes + storage.memory.buffered_bytes
                >= count * spool.BLOCK_BYTES
            )
        )
    assert 0 < jobs.count("write") <= 10


async def test_an_http2_upload_without_a_length_gets_one(http2, backend):
    server = await backend()
    running = await http2(server)
    async with Http2Client(running.port) as client:
        stream = client.request(method="POST", end=False)
        await client.send(stream, BODY)
        assert (await client.reply(stream)).status == 200
    assert fields_of(server.heads[0])["content-length"] == str(len(BODY))
    assert is_intact(server.bodies[0])


@pytest.mark.slow
async def test_a_stalled_upload_is_closed_when_its_space_is_needed(
    start, backend, connect, monkeypatch
):
    server = await backend()
    running = await start(plan_of(pool_of([server]), buffers=Buffers(disk_bytes=4 * MIB)))
    message = PUT + framed(body=BODY[: 3 * MIB])
    with monkeypatch.context() as impatient:
        impatient.setattr(fair_share, "CREDIT_MAX_S", 0.0)
        stalled, _ = await connect(running, message[:-1], "127.0.0.2")
        await until(lambda: running.proxy.spools.quota.used_bytes == 3 * MIB - spool.BLOCK_BYTES)
        [connection] = running.proxy.connections
        await until(lambda: connection.waits_since is not None)
    assert not reached(running)

    reader, _ = await connect(running, message)
    assert (await one_response(reader))[0] == 200
    assert await stalled.read() == b""
    assert reached(running) == {"buffer_disk"}
    await all_is_returned(running)


async def test_an_abandoned_upload_reaches_no_server(start, backend, connect):
    server = await backend()
    running = await start(plan_of(pool_of([server])))
    _, writer = await connect(running, PUT + framed("chunked")[:-5])
    await until(lambda: running.proxy.spools.quota.used_bytes)
    writer.transport.abort()
    await all_is_returned(running)
    assert not server.connections


@pytest.mark.parametrize(("method", "status"), [(b"PUT", 200), (b"POST", 502)])
async def test_a_large_upload_is_retried_if_that_is_safe(method, status, start, backend, connect):
    tries = []

    async def dies_once(backend, reader, writer):
        tries.append(await read_head(reader))
        if len(tries) == 1:
            await reader.readexactly(2 * MIB)
        elif is_intact(await read_body(reader, tries[-1])):
            writer.write(OK)

    running = await start(plan_of(pool_of([await backend(dies_once)])))
    reader, _ = await connect(running, PUT.replace(b"PUT", method) + framed())
    assert (await one_response(reader))[0] == status
    assert len(tries) == (2 if status == 200 else 1)
    await all_is_returned(running)


@pytest.mark.slow
async def test_each_try_of_a_large_upload_has_its_own_timeout(start, backend, connect):
    async def ignores_one(backend, reader, writer):
        backend.bodies.append(await read_body(reader, await read_head(reader)))
        writer.write(OK if len(backend.bodies) > 1 else b"")
        await reader.read()

    retries = Retries(2, on=frozenset({"timeout"}), per_try_s=2.0)
    pool = pool_of([await backend(ignores_one)], retries=retries)
    running = await start(plan_of(pool, timeouts=Timeouts(first_byte_s=600.0, idle_s=600.0)))
    reader, _ = await connect(running, PUT + framed(body=BODY[: 2 * MIB]))
    assert (await one_response(reader))[0] == 200
    await all_is_returned(running)


async def test_a_connection_is_not_reused_after_an_early_response(start, backend, connect):
    async def answers_early(backend, reader, writer):
        await read_head(reader)
        writer.write(OK)
        await test_has_ended.wait()

    test_has_ended = asyncio.Event()
    server = await backend(answers_early)
    running = await start(plan_of(pool_of([server])))
    reader, _ = await connect(running, PUT + framed() + GET)
    assert [(await one_response(reader))[0] for _ in range(2)] == [200, 200]
    assert server.connections == 2
    test_has_ended.set()
    await all_is_returned(running)


async def test_a_server_may_answer_while_it_reads(start, backend, connect):
    async def echo(backend, reader, writer):
        await read_head(reader)
        writer.write(STATUS + b"Content-Length: %d\r\n\r\n" % len(BODY))
        while data := await reader.read(MIB):
            writer.write(data)
            await writer.drain()

    running = await start(plan_of(pool_of([await backend(echo)])))
    reader, _ = await connect(running, PUT + framed())
    await until(lambda: answered(running))
    assert is_intact((await one_response(reader))[2])
    await all_is_returned(running)


@pytest.mark.parametrize("framing", ["length", "chunked"])
@pytest.mark.slow
async def test_an_upload_is_streamed_at_a_limit(framing, limited, backend, connect):
    server = await backend()
    running, label = await limited(server)
    message = PUT + framed(framing)
    reader, writer = await connect(running, message[:-1])
    await until(lambda: server.heads)
    writer.write(message[-1:] + GET)
    assert [(await one_response(reader))[0] for _ in range(2)] == [200, 200]
    assert is_intact(server.bodies[0])
    assert reached(running) == {label}


@pytest.mark.usefixtures("_unreadable")
async def test_an_upload_with_a_lost_part_does_not_look_complete(start, backend, connect):
    server = await backend()
    running = await start(plan_of(pool_of([server])))
    reader, _ = await connect(running, PUT + framed("chunked"))
    assert (await one_response(reader))[0] == 500
    await until(lambda: server.connections and not server.writers)
    assert not server.bodies
    await all_is_returned(running)


@pytest.mark.parametrize("limit", ["quota", "free_space"])
@pytest.mark.slow
async def test_a_client_at_its_share_streams_only_its_largest_upload(
    limit, start, backend, connect, monkeypatch
):
    monkeypatch.setattr(resources, "CHECK_INTERVAL_S", 0.0)
    monkeypatch.setattr(spool, "RETRY_S", 0.05)
    server = await backend()
    buffers = Buffers(body_bytes=1024, disk_bytes=(4 if limit == "quota" else 999) * MIB)
    running = await start(plan_of(pool_of([server]), buffers=buffers))
    if limit == "free_space":
        monkeypatch.setattr(spool, "FULL_DISK_BYTES", MIB)
        monkeypatch.setattr(os, "fstatvfs", lambda _: os.statvfs_result((MIB, MIB, *[4] * 8)))

    message = PUT + framed(body=BODY[: 5 * MIB])
    largest = await connect(running, message.replace(b"/", b"/largest", 1)[: 3 * MIB + 7])
    await until(lambda: running.proxy.spools.quota.used_bytes >= 3 * MIB - spool.BLOCK_BYTES)
    others = [await connect(running, message[:-1]) for _ in range(3)]
    await until(lambda: server.heads)
    later = running.proxy.runtime.now + 0.5  # several sweeps
    await until(lambda: running.proxy.runtime.now > later)
    assert [head.split()[1] for head in server.heads] == [b"/largest"]

    largest[1].write(message[3 * MIB :])
    for _, writer in others:
        writer.write(message[-1:])
    assert [(await one_response(reader))[0] for reader, _ in (largest, *others)] == [200] * 4
    assert all(body == BODY[: 5 * MIB] for body in server.bodies)
    await all_is_returned(running)


@pytest.mark.quick_clock
async def test_a_stalled_upload_does_not_keep_others_waiting(start, backend, connect, monkeypatch):
    monkeypatch.setattr(fair_share, "CREDIT_MAX_S", 3.0)
    server = await backend()
    settings = {"buffers": Buffers(disk_bytes=MIB), "timeouts": Timeouts(idle_s=1e6)}
    running = await start(plan_of(pool_of([server]), **settings))
    message = PUT + framed(body=BODY[: 4 * MIB])
    await connect(running, message[:-1])
    await until(lambda: server.heads)
    reader, _ = await connect(running, message)
    assert (await one_response(reader))[0] == 200
    await all_is_returned(running)


@pytest.mark.quick_clock
async def test_a_backlog_of_writes_is_no_slow_disk(start, backend, connect, monkeypatch):
    loop = asyncio.get_running_loop()
    disk = asyncio.Lock()

    async def take_a_second(function, *args):
        async with disk:
            await asyncio.sleep(1)  # on the loop's quick clock
            function(*args)

    server = await backend()
    running = await start(plan_of(pool_of([server]), buffers=Buffers(body_bytes=1024)))
    monkeypatch.setattr(spool, "SLOW_DISK_S", 3.0)
    with monkeypatch.context() as slow:
        slow.setattr(loop, "run_in_executor", lambda _, *job: loop.create_task(take_a_second(*job)))
        for _ in range(8):
            await connect(running, PUT + framed(body=BODY[:140_000])[:-1])
        await until(lambda: running.proxy.spools.ended_writes == 8)
    assert (server.connections, reached(running)) == (0, set())
    running.proxy.close()
    await all_is_returned(running)


async def test_uploads_that_wait_for_the_disk_do_not_exhaust_the_memory(start, backend, connect):
    buffers = Buffers(disk_bytes=MIB, memory_bytes=4 * MIB)
    server = await backend()
    running = await start(plan_of(pool_of([server]), buffers=buffers))
    reader, writer = await connect(running, PUT + framed(body=b"ab")[:-1], "127.0.0.2")
    for _ in range(50):
        await connect(running, PUT + framed(body=BODY[: 2 * MIB])[:-1])
    memory = running.proxy.guard.memory
    await until(lambda: "buffer_memory" in reached(running) and not memory.is_scarce)
    writer.write(b"b")
    assert (await one_response(reader))[0] == 200


@pytest.mark.quick_clock
@pytest.mark.parametrize(
    ("rest", "buffer", "is_reported"),
    [
        (framed("chunked", b"{}"), None, True),
        (b"Upload-Offset: 0\r\n" + framed(body=b"{}"), None, True),
        (b"content-range: bytes 0-1/2\r\n" + framed(body=b"{}"), None, True),
        (framed(body=b"{}"), None, False),
        (framed("chunked", b"{}"), True, False),
    ],
)
@pytest.mark.slow
async def test_a_possible_stream_is_reported_unless_buffer_is_set(
    rest, buffer, is_reported, start, backend, connect, caplog
):
    server = await backend()
    running = await start(plan_of(replace(pool_of([server]), buffer=buffer)))
    reader, writer = await connect(running, PUT.replace(b"/", b"/live?secret", 1) + rest[:-1])
    await until(lambda: any(one.upload for one in running.proxy.connections))
    later = running.proxy.runtime.now + STREAM_S + 2
    await until(lambda: running.proxy.runtime.now > later)
    writer.write(rest[-1:])
    assert (await one_response(reader))[0] == 200
    assert fields_of(server.heads[0])["content-length"] == "2"
    logged = [(record.key, record.url) for record in caplog.records]
    assert logged == [("balancer.routes.buffer", "a/live")] * is_reported


# Streams in both directions


async def echo_chunks(backend, reader, writer):
    await read_head(reader)
    writer.write(STATUS + b"Transfer-Encoding: chunked\r\n\r\n")
    while data := await reader.read(MIB):
        writer.write(data)


@pytest.mark.quick_clock
async def test_a_steady_two_way_stream_over_http1(start, backend, connect):
    running = await start(plan_of(replace(pool_of([await backend(echo_chunks)]), buffer=False)))
    reader, writer = await connect(running, PUT + b"Transfer-Encoding: chunked\r\n\r\n")
    head = asyncio.create_task(read_head(reader))
    await until(lambda: writer.write(chunks(b"a")) or head.done())  # it never pauses
    for number in range(20):
        writer.write(chunks(b"<%d>" % number))
        await reader.readuntil(b"<%d>\r\n" % number)
    writer.write(b"0\r\n\r\n")
    assert await reader.read() == b"0\r\n\r\n"


@pytest.mark.quick_clock
async def test_a_steady_two_way_stream_over_http2(http2, backend):
    running = await http2(replace(pool_of([await backend(echo_chunks)]), buffer=False))
    async with Http2Client(running.port) as client:
        stream = client.request(method="POST", end=False)
        reply = client.replies[stream]
        await until(lambda: client.h2.send_data(stream, b"a") or client.flush() or reply.status)
        for number in range(20):
            await client.send(stream, b"<%d>" % number, end=False)
            await until(lambda number=number: reply.body.endswith(b"<%d>" % number))
        await client.send(stream, b"")
        assert (await client.reply(stream)).ended
