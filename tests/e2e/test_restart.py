"""A node that is restarted in place: under load, with what is under way, and with files that can't be used."""

import contextlib
import http.client
import json
import os
import re
import signal
import socket
import subprocess
from collections import Counter
from pathlib import Path

import pytest

from gslb.demo.clients import get
from tests.e2e.test_workers import Load, alive, workers
from tests.support.sandbox import running, until

pytestmark = [pytest.mark.e2e, pytest.mark.slow]


@pytest.fixture
def region(sandbox):
    """Region eu-west with two workers, its backends, and where clients reach it."""
    sandbox.edit("eu-west.yaml", "workers: auto", "workers: 2")
    with running(sandbox.cluster(), "eu-west", "eu-west-backends") as cluster:
        port = sandbox.ports["8101"]
        until(lambda: get(f"http://127.0.0.1:{port}/", host="www.example.com").status == 200, 20, "eu-west")
        until(lambda: len(workers(sandbox, "9471")) == 2, 20, "two workers")
        yield sandbox, cluster.members["eu-west"].process.pid, port


def restarted(box, port="9471"):
    return box.gslb("restart", "--json", "--node", f"http://127.0.0.1:{box.ports[port]}")


def restart_under_load(box, port, connection, script):
    before, incarnation = workers(box, "9471"), box.status("9471")["incarnation"]
    connections = box.metric("gslb_http_connections_total")
    fields = ["-H", "Host: www.example.com", "-H", f"Connection: {connection}"]
    words = ["wrk", "-t1", "-c64", "-d3s", "-s", str(script), *fields, f"http://127.0.0.1:{port}/"]
    with subprocess.Popen(words, stdout=subprocess.PIPE, text=True) as wrk:
        until(lambda: box.metric("gslb_http_connections_total") > connections + 60, 10, "load")
        done = restarted(box)
        assert done.returncode == 0, done.stderr
        report = wrk.communicate(timeout=30)[0]
    assert int(re.search(r"(\d+) requests in", report)[1]) > 300, report
    assert "Socket errors" not in report, report
    assert "Non-2xx" not in report, report
    assert json.loads(done.stdout)["node"]["incarnation"] > incarnation
    after = workers(box, "9471")
    assert len(after) == 2
    assert not set(after.values()) & set(before.values())
    until(lambda: not any(alive(one) for one in before.values()), 20, "the old workers' end")


def test_restarts_under_load_lose_no_request_and_leave_no_descriptor(region, tmp_path):
    box, pid, port = region
    # Each connection pauses between requests: the load has to be there all the time, not to fill both cores.
    (tmp_path / "pause.lua").write_text("function delay() return math.random(5, 25) end\n")
    descriptors = []
    for connection in ("keep-alive", "close"):
        restart_under_load(box, port, connection, tmp_path / "pause.lua")
        assert alive(pid)  # the same process: who supervises it sees nothing
        names = [str(one.readlink()).partition(":")[0] for one in Path(f"/proc/{pid}/fd").iterdir()]
        descriptors.append(Counter(one for one in names if not one.startswith("/proc/")))  # it looks at its processes
    assert descriptors[0] == descriptors[1]


def test_what_is_under_way_goes_on_and_its_connection_says_that_it_is_the_last(region):
    """Other addresses and another number of workers come with the same restart."""
    box, _, port = region
    before, more = workers(box, "9471"), box.ports["8102"]
    box.edit("eu-west.yaml", "workers: 2", "workers: 3")
    box.edit("eu-west.yaml", f'["127.0.0.1:{port}"]', f'["127.0.0.1:{port}", "127.0.0.1:{more}"]')
    idle = http.client.HTTPConnection("127.0.0.1", port, timeout=10)
    with socket.create_connection(("127.0.0.1", port), timeout=10) as half:
        half.sendall(b"POST /echo HTTP/1.1\r\nHost: www.example.com\r\nContent-Length: 10\r\n\r\nhello")
        idle.request("GET", "/", headers={"Host": "www.example.com"})
        first = idle.getresponse()
        first.read()
        assert first.getheader("Connection") != "close"
        assert restarted(box).returncode == 0
        after = workers(box, "9471")
        assert len(after) == 3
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
    idle.close()
    until(lambda: not any(alive(one) for one in before.values()), 20, "the old workers' end")


@pytest.fixture
def download(region):
    """Begins a download from a server that sends the rest later; gives both ends."""
    box, _, port = region
    with contextlib.ExitStack() as stack:
        server = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
        server.settimeout(10)
        box.edit("eu-west.yaml", "    - {match: {}", "    - {match: {path: /file}, pool: files}\n    - {match: {}")
        files = f"files: {{servers: [{{host: 127.0.0.1, port: {server.getsockname()[1]}}}]}}"
        box.edit("eu-west.yaml", "  pools:\n", f"  pools:\n    {files}\n")

        def begin():
            client = stack.enter_context(contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, timeout=20)))
            client.request("GET", "/file", headers={"Host": "www.example.com"})
            sock = stack.enter_context(server.accept()[0])
            while not sock.recv(10_000).startswith(b"GET /file"):  # a health check
                sock = stack.enter_context(server.accept()[0])
            sock.sendall(b"HTTP/1.1 200 OK\r\nContent-Length: 10\r\n\r\nhello")
            answer = client.getresponse()
            assert answer.read(5) == b"hello"
            return sock, answer

        yield begin


def test_a_download_goes_on_and_status_shows_its_old_worker(region, download):
    box, _, port = region
    box.edit("eu-west.yaml", "  pools:\n", "  timeouts: {idle: 10m}\n  pools:\n")  # two restarts on a busy machine
    assert box.gslb("reload").returncode == 0
    server, answer = download()
    idle = http.client.HTTPConnection("127.0.0.1", port, timeout=10)
    idle.request("GET", "/", headers={"Host": "www.example.com"})
    idle.getresponse().read()
    before = workers(box, "9471")
    for _ in range(2):  # the second restart leaves it its time, too
        assert restarted(box).returncode == 0
        until(lambda: sum(map(alive, before.values())) == 1, 10, "the end of the worker without a request")
        assert idle.sock.recv(1) == b""
        until(lambda: [one["connections"] for one in box.status("9471")["old_workers"]] == [1], 10, "the status")
        (old,) = box.status("9471")["old_workers"]
        assert old["pid"] in before.values()
        assert 3400 < old["ends_in_s"] <= 3600
    assert "1 connections left, for another 3" in box.gslb("status", "--node", f"http://127.0.0.1:{box.ports['9471']}").stdout
    idle.close()
    server.sendall(b"world")
    assert answer.read() == b"world"
    until(lambda: not alive(old["pid"]), 10, "the old worker's end")
    until(lambda: box.status("9471")["old_workers"] == [], 5, "the status")


def test_wrong_files_refuse_a_restart_and_old_workers_end_after_the_time_that_the_right_ones_say(region, download):
    box, pid, port = region
    assert box.gslb("reload").returncode == 0
    _, answer = download()
    before, whole = workers(box, "9471"), (box.config / "eu-west.yaml").read_text()
    box.edit("eu-west.yaml", "workers: 2", "workers: many")
    refused = restarted(box)
    assert refused.returncode == 2
    assert "does not start" in json.loads(refused.stdout)["node"]["error"]
    assert workers(box, "9471") == before
    assert get(f"http://127.0.0.1:{port}/", host="www.example.com").status == 200
    (box.config / "eu-west.yaml").write_text(whole)
    box.edit("eu-west.yaml", "  pools:\n", "  timeouts: {worker_shutdown: 3s}\n  pools:\n")
    os.kill(pid, signal.SIGUSR2)
    until(lambda: set(workers(box, "9471").values()).isdisjoint(before.values()), 20, "a restart by USR2")
    with pytest.raises(http.client.IncompleteRead):
        answer.read()
    until(lambda: box.status("9471")["old_workers"] == [], 10, "the old worker's end")


@pytest.mark.parametrize("node", ["edge-1", "eu-west"])
def test_a_node_that_listens_on_one_address_can_listen_on_all_and_back(sandbox, node):
    """The node itself is no other program that has the address, and under load no client notices the change."""
    file, ports = ("gslb.yaml", ("5300", "8080", "9470")) if node == "edge-1" else ("eu-west.yaml", ("8101", "9471"))
    url = sandbox.front if node == "edge-1" else f"http://127.0.0.1:{sandbox.ports['8101']}"

    def ask():
        assert get(f"{url}/", host="www.example.com").status in {200, 302}
        if node == "edge-1":
            assert sandbox.region_of() == "eu-west"

    with running(sandbox.cluster(), "edge-1", "eu-west", "eu-west-backends"):
        until(lambda: sandbox.region_of() == sandbox.front_region() == "eu-west", 20, "the region")
        for old, new in (("127.0.0.1", "0.0.0.0"), ("0.0.0.0", "127.0.0.1")):
            for port in ports:
                sandbox.edit(file, f'"{old}:{sandbox.ports[port]}"', f'"{new}:{sandbox.ports[port]}"')
            reload = sandbox.gslb("reload")
            assert reload.returncode == 0, reload.stderr
            assert "needs a restart" in reload.stdout
            incarnation = sandbox.status(ports[-1])["incarnation"]
            with Load(ask) as load:
                done = restarted(sandbox, ports[-1])
                assert done.returncode == 0, done.stdout
                until(lambda: load.done > 100, 10, "load")
            assert load.failed == []
            assert sandbox.status(ports[-1])["incarnation"] > incarnation
            bound = subprocess.run(["ss", "-Htuln", f"sport = :{sandbox.ports[ports[-1]]}"], capture_output=True,
                                   text=True, check=True).stdout  # fmt: skip
            assert {line.split()[4].rpartition(":")[0] for line in bound.splitlines()} == {new}


def test_term_after_a_restart_stops_the_old_workers_too(region):
    box, pid, port = region
    before = workers(box, "9471")
    with socket.create_connection(("127.0.0.1", port), timeout=10) as half:  # keeps an old worker
        half.sendall(b"POST / HTTP/1.1\r\nHost: www.example.com\r\nContent-Length: 10\r\n\r\nhello")
        until(lambda: box.metric("gslb_http_active_connections") > 0, 5, "the connection")
        assert restarted(box).returncode == 0
        assert any(alive(one) for one in before.values())
        os.kill(pid, signal.SIGTERM)
    until(lambda: not alive(pid), 20, "the node's end")
    assert not any(alive(one) for one in before.values())
