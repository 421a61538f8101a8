"""The faulty network of a drill leaves no socket open."""

import contextlib
import gc
import socket
import warnings

from gslb.tools.drill.hop import FaultyHops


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
