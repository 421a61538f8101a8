"""A node that is restarted in place: under load, with what is under way, and with files that can't be used."""

import contextlib
import http.client
import json
import os
import select
import signal
import socket
import subprocess
from collections import Counter
from pathlib import Path
from urllib.parse import urlsplit

import pytest
from redis import Redis

from gslb.tools.demo.clients import get
from tests.e2e.support.node_processes import alive, workers
from tests.e2e.support.request_totals import assert_totals_begin_at_zero
from tests.support.clusters.background_load import Load
from tests.support.clusters.sandbox import free_port, running, until
from tests.support.clusters.small_sandbox import wait_for_nodes
from tests.support.services.redis_server import RedisServer
from tests.support.tls.certificates import Authority

pytestmark = [pytest.mark.e2e, pytest.mark.slow]


@pytest.fixture
def region(small, request):
    """Region eu-west, its process, and where clients reach it. It has one worker, unless the test asks for more."""
    count = getattr(request, "param", 1)
    small.file("eu-west.yaml").set("balancer/workers", count)
    # two restarts on a busy machine
    small.file("eu-west.yaml").add("balancer/timeouts", {"idle": "10m"})
    with running(small.cluster(), "eu-west", "eu-west-backends") as cluster:
        port = small.ports["8101"]
        until(
            lambda: get(f"http://127.0.0.1:{port}/", host="www.example.com").status == 200,
            20,
            "eu-west",
        )
        until(lambda: len(workers(small, "eu-west")) == count, 20, "all workers")
        yield small, cluster.members["eu-west"].process.pid, port


def restarted(box, node="eu-west"):
    return box.gslb_here("restart", "--json", "--node", box.admin_url(node))


@pytest.fixture
def download(region):
    """A download from a server that sends the rest later; gives both ends."""
    box, _, port = region
    with contextlib.ExitStack() as stack:
        server = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
        server.settimeout(10)
        west = box.file("eu-west.yaml")
        west.prepend("balancer/routes", {"match": {"path": "/file"}, "pool": "files"})
        servers = [{"host": "127.0.0.1", "port": server.getsockname()[1]}]
        west.add("balancer/pools/files", {"servers": servers})
        assert box.gslb("reload").returncode == 0
        client = stack.enter_context(
            contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, timeout=60))
        )
        client.request("GET", "/file", headers={"Host": "www.example.com"})
        sock = stack.enter_context(server.accept()[0])
        while not sock.recv(10_000).startswith(b"GET /file"):  # a health check
            sock = stack.enter_context(server.accept()[0])
        sock.sendall(b"HTTP/1.1 200 OK\r\nContent-Length: 10\r\n\r\nhello")
        answer = client.getresponse()
        assert answer.read(5) == b"hello"
        yield sock, answer


def restart_under_load(box, port, connection):
    before, incarnation = workers(box, "eu-west"), box.status("eu-west")["incarnation"]
    # the load has to be there all the time, not to fill both cores
    script = box.folder / "pause.lua"
    script.write_text("function delay() return math.random(40, 120) end\n")
    fields = ["-H", "Host: www.example.com", "-H", f"Connection: {connection}"]
    words = [
        "wrk",
        "-t1",
        "-c8",
        "-d5m",
        "--timeout",
        "1m",
        "-s",
        str(script),
        *fields,
        f"http://127.0.0.1:{port}/",
    ]

    def wait_for_load():
        def requests():
            return get(f"{box.admin_url('eu-west')}/v1/summary").json()["total_requests"]

        first = requests()
        until(lambda: requests() > first + 30, 10, "load")

    with subprocess.Popen(words, stdout=subprocess.PIPE, text=True) as wrk:
        try:
            wait_for_load()
            done = restarted(box)
            assert done.exit_code == 0, done.stderr
            wait_for_load()
        finally:
            wrk.send_signal(signal.SIGINT)
        report = wrk.communicate(timeout=30)[0]
    assert " requests in " in report, report
    assert "Socket errors" not in report, report
    assert "Non-2xx" not in report, report
    assert json.loads(done.stdout)["node"]["incarnation"] > incarnation
    after = workers(box, "eu-west")
    assert len(after) == 2
    assert not set(after.values()) & set(before.values())


def descriptors_of(pid):
    """How many it has of each kind; without those that it opens for a moment, to look at its processes."""
    names = []
    for one in Path(f"/proc/{pid}/fd").iterdir():
        with contextlib.suppress(FileNotFoundError):
            names.append(str(one.readlink()).partition(":")[0])
    return Counter(one for one in names if not one.startswith("/proc/"))


@pytest.mark.needs("wrk")
@pytest.mark.parametrize("region", [2], indirect=True, ids=["two workers"])
def test_restarts_under_load_lose_no_request_and_no_download_and_leave_no_descriptor(
    region, download
):
    (box, pid, port), (server, answer) = region, download
    pids, descriptors = set(), []

    def the_only_old_worker():
        old_workers = box.status("eu-west")["old_workers"]
        return [one["connections"] for one in old_workers] == [1] and old_workers[0]

    # the second restart leaves the download its time, too
    for connection in ("keep-alive", "close"):
        pids.update(workers(box, "eu-west").values())
        restart_under_load(box, port, connection)
        assert alive(pid)  # the same process: who supervises it sees nothing
        until(lambda: sum(map(alive, pids)) == 1, 20, "the end of the workers without a request")
        old = until(the_only_old_worker, 10, "the status")
        assert old["pid"] in pids
        assert 3300 < old["ends_in_s"] <= 3600
        descriptors.append(descriptors_of(pid))
    assert descriptors[0] == descriptors[1]
    shown = box.gslb("status", "--node", box.admin_url("eu-west")).stdout
    assert "1 connections left, for another 3" in shown
    server.sendall(b"world")
    assert answer.read() == b"world"
    until(lambda: not alive(old["pid"]), 10, "the old worker's end")
    until(lambda: box.status("eu-west")["old_workers"] == [], 5, "the status")


def test_request_in_flight_during_restart_is_answered_with_connection_close(region):
    """Other addresses and another number of workers come with the same restart. TERM stops the old worker, too."""
    box, pid, port = region
    before, more = workers(box, "eu-west"), box.ports["8102"]
    box.file("eu-west.yaml").set("balancer/workers", 2)
    box.file("eu-west.yaml").append("balancer/listen", f"127.0.0.1:{more}")
    idle = http.client.HTTPConnection("127.0.0.1", port, timeout=10)
    with (
        socket.create_connection(("127.0.0.1", port), timeout=10) as half,
        socket.create_connection(("127.0.0.1", port), timeout=10) as unfinished,
    ):
        for one in (half, unfinished):
            one.sendall(
                b"POST /echo HTTP/1.1\r\nHost: www.example.com\r\nContent-Length: 10\r\n\r\nhello"
            )
        idle.request("GET", "/", headers={"Host": "www.example.com"})
        first = idle.getresponse()
        first.read()
        assert first.getheader("Connection") != "close"
        assert restarted(box).exit_code == 0
        after = workers(box, "eu-west")
        assert len(after) == 2
        assert set(after.values()).isdisjoint(before.values())
        for one in (port, more):
            assert get(f"http://127.0.0.1:{one}/", host="www.example.com").status == 200
        until(lambda: idle.sock.recv(1) == b"", 10, "the idle connection's end")
        half.sendall(b"world")
        answer = http.client.HTTPResponse(half)
        answer.begin()
        answer.read()
        assert answer.status in range(200, 600)
        assert answer.status not in {502, 503, 504}
        assert answer.getheader("Connection") == "close"
        assert alive(before[1])
        os.kill(pid, signal.SIGTERM)
    idle.close()
    until(lambda: not alive(pid), 20, "the node's end")
    assert not alive(before[1])


def relay(client, server):
    """Copy data in both directions, until one side closes."""
    other_side = {client: server, server: client}
    while readable := select.select([client, server], [], [], 30)[0]:
        with contextlib.suppress(ConnectionError):
            if data := readable[0].recv(65_536):
                other_side[readable[0]].sendall(data)
                continue
        return


@pytest.mark.needs("curl")
@pytest.mark.parametrize(
    "option", ["--http2", "--haproxy-protocol"], ids=["TLS handshake", "PROXY header"]
)
def test_restart_serves_a_distant_client_that_is_still_connecting(small, tmp_path, option):
    authority = Authority(tmp_path / "authority")
    port = small.ports["8102"]
    listener = {
        "address": f"127.0.0.1:{port}",
        "tls": {"certificates": [authority.issue("www.example.com").pair]},
        "http2": option == "--http2",
        "proxy_protocol": option == "--haproxy-protocol",
    }
    west = small.file("eu-west.yaml")
    west.set("balancer/workers", 1)
    west.add("balancer/timeouts", {"head": "5m"})
    west.append("balancer/listen", listener)
    west.prepend("balancer/routes", {"match": {"path": "/hello"}, "respond": {"body": "hello"}})

    with contextlib.ExitStack() as stack:
        stack.enter_context(running(small.cluster(), "eu-west"))
        until(lambda: workers(small, "eu-west"), 20, "the worker")
        node = stack.enter_context(socket.create_connection(("127.0.0.1", port)))

        assert restarted(small).exit_code == 0
        until(
            lambda: [old["connections"] for old in small.status("eu-west")["old_workers"]] == [1],
            20,
            "an old worker that waits for this connection",
        )

        # The client's first bytes arrive only now.
        entrance = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
        command = [
            *("curl", "-sS", "--noproxy", "*", "--cacert", str(authority.file), option),
            *("--max-time", "30", "--connect-to", f"::127.0.0.1:{entrance.getsockname()[1]}"),
            "https://www.example.com/hello",
        ]
        curl = stack.enter_context(subprocess.Popen(command, stdout=subprocess.PIPE, text=True))
        with entrance.accept()[0] as client:
            relay(client, node)
        assert curl.communicate()[0] == "hello"


def test_wrong_files_refuse_a_restart_and_old_workers_end_after_the_time_that_the_right_ones_say(
    region, download
):
    box, pid, port = region
    _, answer = download
    before, west = workers(box, "eu-west"), box.file("eu-west.yaml")
    west.set("balancer/workers", "many")
    refused = restarted(box)
    assert refused.exit_code == 2
    assert "does not start" in json.loads(refused.stdout)["node"]["error"]
    assert workers(box, "eu-west") == before
    assert get(f"http://127.0.0.1:{port}/", host="www.example.com").status == 200
    west.set("balancer/workers", 1)
    west.add("balancer/timeouts/worker_shutdown", "1s")
    os.kill(pid, signal.SIGUSR2)
    until(
        lambda: set(workers(box, "eu-west").values()).isdisjoint(before.values()),
        40,
        "a restart by USR2",
    )
    with pytest.raises(http.client.IncompleteRead):
        answer.read()
    until(lambda: box.status("eu-west")["old_workers"] == [], 10, "the old worker's end")
    until(lambda: workers(box, "eu-west"), 10, "the new worker")
    assert_totals_begin_at_zero(box)


def test_a_revision_that_does_not_start_is_refused(small):
    with running(small.cluster(), "edge-1"), socket.create_server(("127.0.0.1", 0)) as taken:
        until(lambda: small.region_of() == "eu-west", 20, "the edge")
        version = small.status()["configuration"]["version"]
        address = f"127.0.0.1:{taken.getsockname()[1]}"
        small.file("gslb.yaml").set("edge/admin/listen", address)
        refused = small.gslb_here("reload", "--node", small.admin)
        assert refused.exit_code == 2
        assert f"can't listen on {address}: the address is in use" in refused.stdout
        assert small.status()["configuration"]["version"] == version
        assert small.region_of() == "eu-west"


@pytest.mark.needs("ss")
def test_a_node_that_listens_on_one_address_can_listen_on_all_and_back(small):
    """The node itself is no other program that has the address, and under load no client notices the change."""

    def ask():
        assert small.region_of() == small.front_region() == "eu-west"

    with running(small.cluster(), "edge-1"):
        until(lambda: small.region_of() == small.front_region() == "eu-west", 20, "the edge")
        unix_socket = get(f"{small.admin}/version").json()["socket"]
        file = small.file("gslb.yaml")
        for new in ("0.0.0.0", "127.0.0.1"):
            file.set("edge/dns/listen", [f"{new}:{small.ports['5300']}"])
            file.set("edge/frontdoor/listen", [f"{new}:{small.ports['8080']}"])
            file.set("edge/admin/listen", f"{new}:{small.admin_port('edge-1')}")
            incarnation = small.status()["incarnation"]
            with Load(ask) as load:
                done = small.gslb_here("reload", "--accept", "only-loopback", "--node", small.admin)
                assert done.exit_code == 0, done.stdout
                load.wait_for(10)
            assert load.failed == []
            assert small.status()["incarnation"] > incarnation
            # it is the same file
            assert get(f"{small.admin}/version").json()["socket"] == unix_socket
            bound = subprocess.run(
                ["ss", "-Htuln", f"sport = :{small.admin_port('edge-1')}"],
                capture_output=True,
                text=True,
                check=True,
            ).stdout
            assert {line.split()[4].rpartition(":")[0] for line in bound.splitlines()} == {new}


@pytest.mark.needs("redis-server")
def test_a_database_connection_outlives_a_restart_a_pause_and_drains_but_not_its_primary(small):
    # Only news from the new control process can then close the connection.
    small.constants["node.worker.status_follower.STATUS_STALE_S"] = 3600
    with contextlib.ExitStack() as stack:
        store, database = (stack.enter_context(RedisServer()) for _ in range(2))
        port = free_port()
        check = {"type": "tcp", "send": r"INFO replication\r\nQUIT\r\n", "expect": "role:master"}
        pool = {
            "role": "primary",
            "servers": [{"id": "a", "host": "127.0.0.1", "port": urlsplit(database.url).port}],
            "health": check | {"interval": "1s", "timeout": "5s"},
        }
        cluster = small.cluster(store.url)  # first, or it would start a sample server for that pool
        west = small.file("eu-west.yaml")
        west.add("balancer/pools/database", pool)
        west.append("balancer/listen", {"address": f"127.0.0.1:{port}", "tcp": "database"})
        stack.enter_context(running(cluster))
        small.wait_ready()
        until(lambda: workers(small, "eu-west"), 20, "the worker")
        client = stack.enter_context(socket.create_connection(("127.0.0.1", port), timeout=30))
        client.sendall(b"MULTI\r\n")
        assert client.recv(100) == b"+OK\r\n"

        assert restarted(small).exit_code == 0
        until(lambda: small.status("eu-west")["old_workers"], 20, "the old worker")
        wait_for_nodes(3, small.admin)
        # The drain waits until the edge knows all nodes. Before that, a pause is refused.
        drained = small.gslb("drain", "eu-west/web/web-1", "--wait", "20s")
        assert drained.returncode == 0, drained.stdout + drained.stderr
        paused = small.gslb("pause", "www.example.com", "true")
        assert paused.returncode == 0, paused.stdout + paused.stderr
        assert small.gslb("drain", "eu-west").returncode == 0
        until(lambda: small.status("eu-west")["drain"], 20, "the drain")
        drain = until(
            lambda: (now := small.status("eu-west")["drain"])["clients_left"] == 0 and now,
            20,
            "no clients",
        )
        assert drain["internal_connections"] == 1
        client.sendall(b"EXEC\r\n")
        assert client.recv(100) == b"*0\r\n"

        with Redis.from_url(database.url) as direct:
            direct.replicaof("127.0.0.1", free_port())
        with contextlib.suppress(ConnectionResetError):
            assert client.recv(100) == b""
