"""The faulty network of a drill keeps the addresses of clients, and leaves no socket open."""

import contextlib
import gc
import socket
import warnings

from gslb.tools.drill.hop import FaultyHops


def test_the_target_sees_the_address_of_the_client():
    with socket.create_server(("127.0.0.1", 0)) as target, FaultyHops().running() as hops:
        address = hops.add(("127.0.0.1", 0), target.getsockname()).server.sockets[0].getsockname()
        target.settimeout(30)
        with socket.create_connection(address, source_address=("127.20.5.1", 0)):
            connection, (host, _) = target.accept()
            connection.close()
    assert host == "127.20.5.1"


def test_connections_that_arrive_while_the_hops_stop_are_closed():
    with (
        socket.create_server(("127.0.0.1", 0)) as target,
        warnings.catch_warnings(record=True, action="always") as caught,
    ):
        for _ in range(20):
            with contextlib.ExitStack() as clients, FaultyHops().running() as hops:
                address = (
                    hops.add(("127.0.0.1", 0), target.getsockname()).server.sockets[0].getsockname()
                )
                for _ in range(5):
                    clients.enter_context(socket.create_connection(address))
        gc.collect()
    assert [str(warning.message) for warning in caught] == []
