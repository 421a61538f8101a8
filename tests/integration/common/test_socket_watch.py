"""A watch outlasts an error on its socket, on uvloop as on asyncio."""

import asyncio
import socket

import pytest

from gslb.common.socket_watch import SocketWatch
from gslb.http.listeners.client_socket import RESET_ON_CLOSE
from tests.support.clocks.async_wait import until


@pytest.fixture
def reset_socket():
    """A socket whose peer has sent three bytes, and then a reset."""
    with (
        socket.create_server(("127.0.0.1", 0)) as listening,
        socket.create_connection(listening.getsockname()) as sock,
    ):
        with listening.accept()[0] as peer:
            peer.send(b"bye")
            peer.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, RESET_ON_CLOSE)
        yield sock


async def test_a_reader_gets_the_data_and_then_the_reset(reset_socket):
    seen = []

    def read():
        try:
            seen.append(reset_socket.recv(1))
        except ConnectionResetError:
            seen.append("reset")
            watch.cancel()

    watch = SocketWatch(asyncio.get_running_loop(), reset_socket.fileno(), read)
    await until(lambda: "reset" in seen, 10)
    assert seen == [b"b", b"y", b"e", "reset"]


async def test_a_reader_and_a_writer_are_called_until_each_is_cancelled(reset_socket):
    loop = asyncio.get_running_loop()
    calls = []
    reader = SocketWatch(loop, reset_socket.fileno(), lambda: calls.append("read"))
    writer = SocketWatch(loop, reset_socket.fileno(), lambda: calls.append("write"), writable=True)
    await until(lambda: min(calls.count("read"), calls.count("write")) > 2, 10)
    reader.cancel()
    calls.clear()
    await until(lambda: len(calls) > 2, 10)
    writer.cancel()
    assert set(calls) == {"write"}
