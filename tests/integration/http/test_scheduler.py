"""A run queue gives the event loop back after a little work, and a listener accepts many connections in a turn."""

import asyncio
import contextlib
import socket
from collections import Counter
from functools import partial

import pytest

from gslb.common.keepalive import enable_keepalive
from gslb.http import scheduler
from gslb.http.listeners import acceptor
from gslb.http.listeners.acceptor import PACED_ACCEPTS, ProtocolServer
from gslb.http.scheduler import (
    BATCH_MESSAGE_BYTES_MAX,
    BATCH_MESSAGES_MAX,
    TASKS_PER_TURN_MAX,
    TASKS_PER_TURN_MIN,
    HandshakeQueue,
    RunQueue,
    WriteBatch,
)
from gslb.http.socket_reader import SocketReader
from tests.support.clocks.async_wait import until
from tests.support.clocks.manual_clock import ManualClock


async def tasks_in_each_turn(count):
    queue = RunQueue()
    turn = 0
    turns = []
    for _ in range(count):
        queue.submit(lambda: turns.append(turn))
    while queue:
        turn += 1
        await asyncio.sleep(0)
    return list(Counter(turns).values())


@pytest.mark.parametrize(
    ("turn_s", "count"), [(64.0, TASKS_PER_TURN_MAX), (1e-12, TASKS_PER_TURN_MIN)]
)
async def test_a_turn_has_a_limited_number_of_tasks_and_fewer_after_a_long_one(
    turn_s, count, monkeypatch
):
    monkeypatch.setattr(scheduler, "SLICE_S", 60.0)
    monkeypatch.setattr(scheduler, "TURN_S", turn_s)
    assert await tasks_in_each_turn(2 * count + 1) == [count, count, 1]


async def test_a_turn_ends_when_its_time_is_over(monkeypatch):
    monkeypatch.setattr(scheduler, "SLICE_S", -1.0)
    assert await tasks_in_each_turn(3) == [1, 1, 1]


async def test_handshakes_get_one_turn_each_until_their_burst_lasts_too_long(monkeypatch):
    clock = ManualClock()
    monkeypatch.setattr(scheduler, "time", clock)
    queue = HandshakeQueue()

    def handshake():
        clock.now += scheduler.SLICE_S / 3.5

    async def tasks_in_turn():
        waiting = len(queue)
        await asyncio.sleep(0)
        return waiting - len(queue)

    for _burst in range(2):
        for _ in range(10):
            queue.submit(handshake)
        assert [await tasks_in_turn(), await tasks_in_turn()] == [1, 1]
        clock.now += scheduler.BURST_S
        assert [await tasks_in_turn(), await tasks_in_turn()] == [4, 4]


async def test_a_task_that_fails_stops_no_other():
    queue = RunQueue()
    done = []
    for task in (partial(done.append, 1), partial(int, "x"), partial(done.append, 2)):
        queue.submit(task)
    await until(lambda: done == [1, 2])


class Recorder(asyncio.Transport):
    def __init__(self):
        self.written = []
        self.is_closed = False

    def write(self, data):
        self.written.append(data)

    def is_closing(self):
        return self.is_closed

    def get_write_buffer_size(self):
        return 0


def write_to_each(write_batch, count, data=b"."):
    transports = [Recorder() for _ in range(count)]
    for transport in transports:
        write_batch.write(transport, data)
    return transports


def write_counts(transports):
    return [len(transport.written) for transport in transports]


async def test_only_the_first_message_of_each_turn_is_sent_at_once():
    write_batch = WriteBatch()
    for _ in range(2):
        transports = write_to_each(write_batch, 3)
        assert write_counts(transports) == [1, 0, 0]
        await asyncio.sleep(0)
        assert write_counts(transports) == [1, 1, 1]


async def test_the_write_batch_holds_neither_many_messages_nor_large_ones():
    assert all(write_counts(write_to_each(WriteBatch(), 1 + BATCH_MESSAGES_MAX)))
    assert all(write_counts(write_to_each(WriteBatch(), 2, bytes(BATCH_MESSAGE_BYTES_MAX + 1))))


async def test_a_transport_that_has_closed_or_fails_stops_no_other():
    _, closed, failing, other = write_to_each(WriteBatch(), 4)
    closed.is_closed = True
    failing.write = int
    await asyncio.sleep(0)
    assert write_counts([closed, other]) == [0, 1]


async def test_after_a_long_turn_all_waiting_connections_are_accepted_with_keepalive(monkeypatch):
    monkeypatch.setattr(acceptor, "PACED_S", 0.0)
    accepted = []

    class Closes(asyncio.Protocol):
        def connection_made(self, transport):
            transport.abort()

    with contextlib.ExitStack() as stack:
        listening = socket.create_server(("127.0.0.1", 0))
        enable_keepalive(listening)
        server = ProtocolServer(Closes, lambda sock, _: accepted.append(stack.enter_context(sock)))
        await server.start(listening, 100)
        stack.callback(server.close)
        for _ in range(50):
            stack.enter_context(socket.create_connection(listening.getsockname()))
        await until(lambda: len(accepted) == 49)
        assert all(sock.getsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE) for sock in accepted)
        assert {sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE) for sock in accepted} == {
            60
        }


async def test_a_burst_is_accepted_in_small_steps_at_first(monkeypatch):
    clock = ManualClock(1000.0)
    monkeypatch.setattr(acceptor, "time", clock)
    steps = [0]

    class Closes(asyncio.Protocol):
        def __init__(self):
            steps.append(0)
            clock.now += 0.6 * acceptor.PACED_S

        def connection_made(self, transport):
            transport.abort()

    def count(sock, _peer):
        steps[-1] += 1
        sock.close()

    with contextlib.ExitStack() as stack:
        listening = socket.create_server(("127.0.0.1", 0))
        server = ProtocolServer(Closes, count)
        await server.start(listening, 100)
        stack.callback(server.close)
        for _ in range(2 * PACED_ACCEPTS + 30 + 3):  # the event loop accepts one in each step
            stack.enter_context(socket.create_connection(listening.getsockname()))
        await until(lambda: len(steps) > 3)
        assert steps == [PACED_ACCEPTS, PACED_ACCEPTS, 30, 0]


async def test_a_server_that_closes_leaves_its_unix_socket_to_the_other_workers(
    tmp_path, monkeypatch
):
    """A server made by `create_unix_server` removes the file."""
    monkeypatch.chdir(tmp_path)  # the path of a socket must be short
    with (
        socket.create_server("shared", family=socket.AF_UNIX) as listening,
        socket.socket(socket.AF_UNIX) as client,
    ):
        server = ProtocolServer(asyncio.Protocol, lambda sock, _: sock.close())
        await server.start(listening.dup(), 100)
        server.close()
        assert client.connect_ex("shared") == 0


async def test_no_new_data_overtakes_what_a_connection_has_left_over(monkeypatch):
    """With TLS, both the decryption and the protocol end the turn."""
    monkeypatch.setattr(scheduler, "SLICE_S", -1.0)  # one task in each turn
    events = []

    class Transport(asyncio.Transport):
        def is_closing(self):
            return False

        def pause_reading(self):
            pass

        def resume_reading(self):
            asyncio.get_running_loop().call_soon(events.append, "new data")

    reader = SocketReader(Transport())
    reader.end_turn()
    reader.end_turn(partial(events.append, "left over"))
    await until(lambda: len(events) == 2)
    assert events == ["left over", "new data"]
