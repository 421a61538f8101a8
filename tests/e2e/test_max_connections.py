"""max_connections and the pool's queue over two real data workers: the places are the node's."""

import contextlib
import http.client
import socket
import threading

import pytest

from gslb.tools.demo.clients import get
from tests.support.clusters.sample_edits import only_first_server
from tests.support.clusters.sandbox import running, until
from tests.support.http.faulty_server import faulty_servers

pytestmark = [pytest.mark.e2e, pytest.mark.slow]
HOST, MOST, WORKERS, ASKED = "www.example.com", 3, 2, 24


def test_two_workers_share_the_places_of_a_server(sandbox):
    west = sandbox.file("eu-west.yaml")
    west.set("balancer/workers", WORKERS)
    only_first_server(sandbox, max_connections=MOST)
    url = f"http://127.0.0.1:{sandbox.ports['8101']}/"
    with faulty_servers(sandbox.ports["9001"]) as (server,), running(sandbox.cluster(), "eu-west"):
        until(lambda: get(url, host=HOST).status == 200, 20, "eu-west")
        until(
            lambda: all(one["ready"] for one in sandbox.status("eu-west")["processes"]),
            20,
            "two workers",
        )
        until(
            lambda: get(url, host=HOST) and len({one.worker for one in server.requests}) == WORKERS,
            20,
            "both serve",
        )
        server.silent.set()
        server.active_max = 0
        statuses: list[int] = []
        clients = [
            threading.Thread(
                target=lambda: statuses.append(ask(sandbox.ports["8101"])), daemon=True
            )
            for _ in range(ASKED)
        ]
        for client in clients:
            client.start()
        taken = 'gslb_server_active_requests{pool="web",server="web-1"}'
        until(lambda: sandbox.metric(taken) >= MOST, 10, "all places taken")
        until(lambda: server.active_max >= MOST, 10, "the server has what was sent to it")
        assert sandbox.metric(taken) <= MOST + WORKERS - 1
        server.silent.clear()
        for client in clients:
            client.join(30)
        assert statuses == [200] * ASKED
        print(
            f"{ASKED} requests at once over {MOST} places and {WORKERS} workers: {server.active_max} ran at most"
        )
        assert MOST <= server.active_max <= MOST + WORKERS - 1
        assert (
            sandbox.metric('gslb_http_queued_total{pool="web",result="served"}')
            >= ASKED - MOST - WORKERS + 1
        )
        until(lambda: sandbox.metric(taken) == 0, 10, "all places free")


def test_the_status_names_the_setting_if_a_stream_is_refused(sandbox):
    sandbox.file("eu-west.yaml").set("balancer/workers", WORKERS)
    only_first_server(sandbox, max_connections=MOST)
    address = "127.0.0.1", sandbox.ports["8101"]
    request = f"GET / HTTP/1.1\r\nHost: {HOST}\r\nAccept: text/event-stream\r\n\r\n".encode()
    with contextlib.ExitStack() as stack:
        [server] = stack.enter_context(faulty_servers(sandbox.ports["9001"]))
        stack.enter_context(running(sandbox.cluster(), "eu-west"))
        until(lambda: ask(address[1]) == 200, 20, "eu-west")
        assert "`stream_slots`" not in str(sandbox.status("eu-west"))
        server.silent.set()
        for _ in range(MOST + WORKERS):
            stack.enter_context(socket.create_connection(address)).sendall(request)
        status = until(
            lambda: "`stream_slots`" in (text := str(sandbox.status("eu-west"))) and text,
            20,
            "the problem",
        )
        assert "whole_pool" in status
        server.silent.clear()


def ask(port):
    """The status of one request on a connection of its own."""
    with contextlib.closing(
        http.client.HTTPConnection("127.0.0.1", port, timeout=30)
    ) as connection:
        connection.request("GET", "/", headers={"Host": HOST})
        return connection.getresponse().status
