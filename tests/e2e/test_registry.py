"""Servers registered, changed, drained and removed while a region runs: over real processes, as an operator does it."""

import contextlib
import json
import os
import re
import signal
import socket
import sqlite3
import subprocess
import sys
import threading
from pathlib import Path

import pytest

from gslb.tools.demo.clients import get
from tests.support.registry_region import serving
from tests.support.sample_edits import equal_weights
from tests.support.sandbox import free_port, until

pytestmark = [pytest.mark.e2e, pytest.mark.slow]


def words(text):
    """A table's text as one line, however it was folded."""
    return " ".join(text.split())


@pytest.fixture
def started(small):
    with serving(equal_weights(small)) as found:
        yield found


def restart(region, cluster):
    process = cluster.members["eu-west"].process
    process.terminate()
    assert process.wait(20) == 0
    cluster.start("eu-west")
    region.wait()


# The way of an operator


def test_a_server_added_by_command_serves_and_survives_a_restart(started):
    region, cluster = started
    box, here = region.box, ("--region", "eu-west")
    out = box.gslb(
        "servers",
        "add",
        "web",
        "--id",
        "extra",
        "--host",
        "127.0.0.1",
        "--port",
        str(region.spare),
        *here,
    )
    assert out.returncode == 0, out.stderr
    assert box.gslb("servers", "set", "web/web-2", "--weight", "5", *here).returncode == 0
    assert box.gslb("servers", "set", "web/web-3", "--status", "INACTIVE", *here).returncode == 0
    until(
        lambda: set(region.servers_seen()) >= {region.spare, region.port("web-2")},
        5,
        "the new server to be used",
    )
    until(
        lambda: region.port("web-3") not in region.servers_seen(),
        5,
        "the inactive one not to be used",
    )

    restart(region, cluster)
    region.wait_for_spare()
    assert region.port("web-3") not in region.servers_seen(24)
    listed = json.loads(box.gslb("servers", "--json", *here).stdout)["eu-west"]["servers"]
    shown = {one["server_id"]: one for one in listed}
    assert (shown["extra"]["origin"], shown["extra"]["declared"]) == ("registered", None)
    assert (shown["web-2"]["weight"], shown["web-2"]["declared"]["weight"]) == (5, 1)
    assert shown["web-3"]["state"] == "inactive"

    text = words(box.gslb("servers", *here).stdout)
    assert "extra" in text and "weight 5 (configured: 1)" in text
    text = words(box.gslb("status", "--node", region.admin).stdout)
    for says in (
        "weight 5 (configured: 1)",
        "registered at run time",
        "status INACTIVE (configured: ACTIVE)",
    ):
        assert says in text

    assert box.gslb("servers", "reset", "web/web-2", *here).returncode == 0
    assert region.ask("POST", "/v1/servers/web/web-3/reset")[0] == 200
    out = box.gslb("servers", "remove", "web/extra", *here)
    assert out.returncode == 0 and "removed" in out.stdout
    until(
        lambda: set(region.servers_seen()) == {region.port(f"web-{n}") for n in (1, 2, 3)},
        5,
        "the files' servers",
    )
    assert region.registry()["rows"] == 0


# Leaving is draining

SWITCH = b"HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n"


class Held:
    """A server whose answers wait: a long body, or a switched connection that echoes."""

    def __init__(self):
        self.listener = socket.create_server(("127.0.0.1", free_port()))
        self.port = self.listener.getsockname()[1]
        self.go_on = threading.Event()
        self.paths = []

    def __enter__(self):
        threading.Thread(target=self.run, daemon=True).start()
        return self

    def __exit__(self, *_):
        self.go_on.set()
        self.listener.shutdown(socket.SHUT_RDWR)
        self.listener.close()

    def run(self):
        with contextlib.suppress(OSError):
            while True:
                threading.Thread(
                    target=self.serve, args=(self.listener.accept()[0],), daemon=True
                ).start()

    def serve(self, sock):
        with sock, contextlib.suppress(OSError):
            while data := self.head(sock):
                path = data.split(b" ")[1]
                self.paths.append(path)
                if b"upgrade: websocket" in data.lower():
                    sock.sendall(SWITCH)
                    while data := sock.recv(100):
                        sock.sendall(data.upper())
                elif path == b"/long":
                    sock.sendall(b"HTTP/1.1 200 OK\r\nContent-Length: 10\r\n\r\nfirst")
                    self.go_on.wait()
                    sock.sendall(b"-last")
                else:
                    sock.sendall(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok")

    @staticmethod
    def head(sock):
        data = b""
        while not data.endswith(b"\r\n\r\n"):
            more = sock.recv(4096)
            if not more:
                return b""
            data += more
        return data


@pytest.fixture
def opened():
    """Opens client connections to a region; closed with the test."""
    with contextlib.ExitStack() as stack:

        def connect(region, head):
            address = ("127.0.0.1", int(region.box.ports["8101"]))
            sock = stack.enter_context(socket.create_connection(address, 10))
            sock.sendall(head)
            return sock

        yield connect


def read_until(sock, end):
    data = b""
    while end not in data:
        more = sock.recv(4096)
        assert more, data
        data += more
    return data


def test_a_removed_server_finishes_what_it_has_and_nobody_else_notices(started, opened):
    """A long response, a WebSocket and an idle connection are on it; others are served all the time."""
    region, _ = started
    with Held() as held:
        for server in ("web-1", "web-2", "web-3"):
            assert region.ask("POST", f"/v1/servers/web/{server}/drain")[0] == 200
        assert region.register("held", held.port, health_check_url="/health")[0] == 201
        until(
            lambda: all(get(region.url, host="www.example.com").body == b"ok" for _ in range(8)),
            10,
            "only the new server to be used",
        )
        other = opened(region, b"GET /other HTTP/1.1\r\nHost: www.example.com\r\n\r\n")
        read_until(other, b"ok")
        long = opened(region, b"GET /long HTTP/1.1\r\nHost: www.example.com\r\n\r\n")
        assert b"first" in read_until(long, b"first")
        chat = opened(
            region,
            b"GET /ws HTTP/1.1\r\nHost: www.example.com\r\nConnection: Upgrade\r\n"
            b"Upgrade: websocket\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n"
            b"Sec-WebSocket-Version: 13\r\n\r\n",
        )
        assert b"101" in read_until(chat, b"\r\n\r\n")
        until(
            lambda: region.ask("GET", "/v1/servers/web/held")[1]["active_connections"] == 2,
            10,
            "both to be counted",
        )

        for server in ("web-1", "web-2", "web-3"):
            assert region.ask("POST", f"/v1/servers/web/{server}/undrain")[0] == 200
        code, gone = region.ask("DELETE", "/v1/servers/web/held")
        assert (code, gone["removed"]) == (200, True)
        until(
            lambda: all(
                b"region" in get(region.url, host="www.example.com").body for _ in range(8)
            ),
            5,
            "only the others to serve",
        )
        served = len(held.paths)
        assert held.port not in region.servers_seen()
        # its client's connection goes on
        other.sendall(b"GET /other HTTP/1.1\r\nHost: www.example.com\r\n\r\n")
        assert b"region" in read_until(other, b"body_bytes")
        chat.sendall(b"still here")
        assert read_until(chat, b"HERE") == b"STILL HERE"
        held.go_on.set()
        assert read_until(long, b"-last").endswith(b"-last")
        long.sendall(b"GET /next HTTP/1.1\r\nHost: www.example.com\r\n\r\n")
        assert b"region" in read_until(long, b"body_bytes")
        chat.sendall(b"bye")
        assert read_until(chat, b"BYE") == b"BYE"
        assert [path for path in held.paths[served:] if path != b"/health"] == []
        assert region.ask("GET", "/v1/servers/web/held")[0] == 404


class Starting(Held):
    """A new server whose program is not ready yet: it answers 502 to all requests, also to checks."""

    def __init__(self):
        super().__init__()
        self.ready = False

    def serve(self, sock):
        with sock, contextlib.suppress(OSError):
            while data := self.head(sock):
                self.paths.append(data.split(b" ")[1])
                status = b"200 OK" if self.ready else b"502 Bad Gateway"
                sock.sendall(b"HTTP/1.1 %b\r\nContent-Length: 2\r\n\r\nok" % status)


def test_a_new_server_gets_no_request_before_it_has_passed_a_check(small):
    """One is registered, one is added by a reload. The interval is long: the first checks don't wait for it."""
    small.file("eu-west.yaml").set("balancer/pools/web/health/interval", "20s")
    with contextlib.ExitStack() as stack:
        region, _ = stack.enter_context(serving(equal_weights(small)))
        registered, reloaded, ready = (stack.enter_context(Starting()) for _ in range(3))
        ready.ready = True

        def states():
            return {one["state"] for one in region.box.status("9471")["servers"].values()}

        until(lambda: states() == {"up"}, 10, "all servers to be checked")

        assert region.register("registered", registered.port)[0] == 201
        added = {"id": "reloaded", "host": "127.0.0.1", "port": reloaded.port}
        small.file("eu-west.yaml").append("balancer/pools/web/servers", added)
        assert region.box.gslb("reload", "--node", region.admin).returncode == 0
        assert region.register("ready", ready.port)[0] == 201

        def request():
            page = get(region.url, host="www.example.com")
            assert page.status == 200
            return page.body == b"ok"

        until(request, 5, "the server that is ready to be used")
        until(lambda: request() and registered.paths and reloaded.paths, 5, "the first checks")
        for _ in range(15):
            request()
        assert set(registered.paths + reloaded.paths) == {b"/health"}

        registered.ready = True
        until(
            lambda: request() and b"/" in registered.paths, 20, "the registered server to be used"
        )

        def control():
            return next(
                one["pid"]
                for one in region.box.status("9471")["processes"]
                if one["role"] == "control"
            )

        before, checks = control(), len(reloaded.paths)
        os.kill(before, signal.SIGKILL)  # the next control knows which servers were not ready
        until(
            lambda: request() and control() != before and len(reloaded.paths) > checks,
            20,
            "a new control",
        )
        for _ in range(15):
            request()
        assert set(reloaded.paths) == {b"/health"}


# What the files and rows say together


def test_a_reload_keeps_rows_and_shows_what_fits_nothing_any_more(started):
    region, _ = started
    assert region.register()[0] == 201
    region.wait_for_spare()
    region.ask("PATCH", "/v1/servers/web/web-3", {"weight": 4})
    region.box.file("eu-west.yaml").set("balancer/pools/web/servers/web-3/id", "web-4")
    assert region.box.gslb("reload", "--node", region.admin).returncode == 0
    assert region.spare in region.servers_seen()
    code, orphan = region.ask("GET", "/v1/servers/web/web-3")
    assert (code, orphan["origin"], orphan["state"]) == (200, "orphan", "unused")
    assert "no longer in the configuration" in orphan["note"]
    assert "no longer in the configuration" in words(
        region.box.gslb("status", "--node", region.admin).stdout
    )
    assert region.ask("DELETE", "/v1/servers/web/web-3")[0] == 200
    assert region.ask("GET", "/v1/servers/web/extra")[1]["origin"] == "registered"


# What servers did


def test_every_server_is_counted_and_its_history_kept(small):
    equal_weights(small)
    west = small.file("eu-west.yaml")
    west.update("balancer", workers=2, registry={"metrics_interval": "1s"})
    # else the new server gets no requests
    west.add("balancer/pools/web/health/initial", "up")
    with serving(small) as (region, cluster):
        region.register("refusing", free_port(), protocol="tcp")
        seen = region.servers_seen(40)
        total = sum(seen.values()) + 1  # and the one that `wait` made

        def counted():
            return {one["server_id"]: one for one in region.ask("GET", "/v1/servers")[1]["servers"]}

        until(
            lambda: (
                sum(one["total_requests"] - one["failed_requests"] for one in counted().values())
                >= total
            ),
            10,
            "all to be counted",
        )
        found = counted()
        for server in ("web-1", "web-2", "web-3"):
            assert found[server]["total_requests"] >= seen[region.port(server)] > 0
            assert found[server]["failed_requests"] == 0
            assert 0 < found[server]["average_response_time"] < 5
        assert found["refusing"]["failed_requests"] == found["refusing"]["total_requests"] > 0

        summary = region.ask("GET", "/v1/summary")[1]
        assert summary["total_requests"] >= total
        assert summary["success_rate"] == 1.0
        assert summary["requests_per_second"] > 0
        assert 0 < summary["p50"] <= summary["p95"] <= summary["p99"]
        assert summary["active_servers"] >= 3
        metrics = region.metrics()
        assert (
            metrics['gslb_server_requests_total{pool="web",server="web-2"}']
            >= seen[region.port("web-2")]
        )
        assert metrics['gslb_server_failed_total{pool="web",server="refusing"}'] > 0

        def kept():
            return region.ask("GET", "/v1/servers/web/web-2/metrics")[1]["metrics"]

        until(
            lambda: bool(kept()) and kept()[0]["total_requests"] >= seen[region.port("web-2")],
            10,
            "the history",
        )
        workers = [
            p["pid"] for p in region.box.status("9471")["processes"] if p["role"] == "worker"
        ]
        before = counted()["web-1"]["total_requests"]
        for pid in workers:  # what a dead worker did is not forgotten
            os.kill(pid, signal.SIGKILL)
        until(lambda: get(region.url, host="www.example.com").status == 200, 20, "new workers")
        until(lambda: counted()["web-1"]["total_requests"] >= before, 10, "the totals")
        with contextlib.closing(sqlite3.connect(region.file())) as file:
            assert file.execute("SELECT count(*) FROM server_metrics").fetchone()[0] > 0
        restart(region, cluster)
        assert kept()[0]["total_requests"] >= seen[region.port("web-2")]


# What goes wrong

LOCK = """
import sqlite3, sys
held = sqlite3.connect(sys.argv[1], isolation_level=None, timeout=20)
held.execute("BEGIN IMMEDIATE" if sys.argv[2] == "writes" else "PRAGMA locking_mode = EXCLUSIVE")
held.execute("CREATE TABLE held (x)" if sys.argv[2] == "writes" else "BEGIN EXCLUSIVE")
print("held", flush=True)
sys.stdin.read()
"""


@contextlib.contextmanager
def locked(path, what="writes"):
    """Another process holds the database: its write lock, or all of it."""
    with subprocess.Popen(
        [sys.executable, "-c", LOCK, str(path), what],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
    ) as other:
        assert other.stdout.readline() == "held\n"
        try:
            yield
        finally:
            other.kill()


def test_a_locked_database_refuses_changes_and_stops_no_traffic(started):
    region, cluster = started
    assert region.register()[0] == 201
    region.wait_for_spare()
    with locked(region.file()):
        code, refused = region.ask("PATCH", "/v1/servers/web/web-1", {"weight": 2})
        assert code == 503 and "locked by another process" in refused["error"]
        out = region.box.gslb("servers", "set", "web/web-1", "--weight", "2", "--region", "eu-west")
        assert out.returncode == 1 and "locked by another process" in out.stderr
        assert region.registry()["ok"] is False
        assert "locked" in words(region.box.gslb("status", "--node", region.admin).stdout)
        assert region.metrics()["gslb_registry_ok"] == 0.0
        assert region.metrics()['gslb_registry_changes_total{result="refused"}'] == 2.0
        assert region.spare in region.servers_seen()
        assert region.ask("GET", "/v1/servers/web/web-1")[1]["weight"] == 1
    assert region.ask("PATCH", "/v1/servers/web/web-1", {"weight": 2})[0] == 200
    assert region.registry()["ok"] is True and region.metrics()["gslb_registry_ok"] == 1.0

    # locked when the node starts: it serves by the files, and takes the rows when it can
    process = cluster.members["eu-west"].process
    process.terminate()
    assert process.wait(20) == 0
    with locked(region.file(), "all"):
        cluster.start("eu-west")
        region.wait()
        assert set(region.servers_seen()) == {region.port(f"web-{n}") for n in (1, 2, 3)}
        until(
            lambda: "locked by another process" in region.registry()["reason"],
            5,
            "the status says why",
        )
        assert region.register("more", region.spare)[0] == 503
    region.wait_for_spare()
    assert region.registry()["ok"] is True


def test_a_replaced_control_goes_on_with_the_rows_whatever_the_database_does(started):
    region, _ = started
    assert region.register()[0] == 201
    region.wait_for_spare()
    control = next(
        p["pid"] for p in region.box.status("9471")["processes"] if p["role"] == "control"
    )
    os.kill(control, signal.SIGSTOP)  # it can't write any more
    region.damage(b"junk" * 5000)
    os.kill(control, signal.SIGKILL)

    def replaced():
        found = [p for p in region.box.status("9471")["processes"] if p["role"] == "control"]
        return found[0]["pid"] != control and found[0]["ready"]

    until(replaced, 20, "a new control")
    assert region.spare in region.servers_seen()
    until(lambda: region.registry()["ok"], 10, "a new database")
    assert len(region.registry()["corrupt_files"]) == 1
    with contextlib.closing(sqlite3.connect(region.file())) as file:  # made anew of what was known
        assert file.execute("SELECT server_id FROM servers").fetchall() == [("extra",)]


def test_a_corrupt_database_is_renamed_and_reported_and_a_missing_one_is_recreated(started):
    region, cluster = started
    assert region.register()[0] == 201
    process = cluster.members["eu-west"].process
    process.terminate()
    assert process.wait(20) == 0
    region.damage(os.urandom(20_000))
    cluster.start("eu-west")
    region.wait()
    until(
        lambda: region.registry()["ok"] and region.registry()["corrupt_files"], 10, "a new database"
    )
    assert set(region.servers_seen()) == {region.port(f"web-{n}") for n in (1, 2, 3)}
    (aside,) = region.registry()["corrupt_files"]
    assert (
        re.search(r"registry\.db\.broken-\d{8}T\d{6}Z$", aside)
        and Path(aside).stat().st_size == 20_000
    )
    assert "a corrupt file was renamed" in words(
        region.box.gslb("status", "--node", region.admin).stdout
    )
    assert region.metrics()["gslb_registry_corrupt_files_total"] == 1.0

    assert region.register()[0] == 201
    region.file().unlink()
    code, refused = region.ask("PATCH", "/v1/servers/web/web-1", {"weight": 2})
    assert code == 503 and "try again" in refused["error"]
    assert region.ask("PATCH", "/v1/servers/web/web-1", {"weight": 2})[0] == 200
    restart(region, cluster)
    region.wait_for_spare()
    assert region.registry()["rows"] == 2


@pytest.mark.needs("namespaces", "mount")
def test_a_full_disk_refuses_changes_and_stops_no_traffic(small):
    """The state directory is a real, tiny file system."""
    folder = small.folder / "run/state/eu-west-demo"
    folder.mkdir(parents=True)
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=1m", "none", str(folder)], check=True)
    try:
        with serving(equal_weights(small)) as (region, cluster):
            assert region.register()[0] == 201
            filler = folder / "filler"
            with contextlib.suppress(OSError), filler.open("wb", buffering=0) as file:
                while True:
                    file.write(b"x" * 512)
            for number in range(200):
                code, answer = region.register(f"s{number}", region.spare)
                if code != 201:
                    break
            assert code == 503 and "free some space on its disk" in answer["error"]
            assert region.registry()["ok"] is False
            region.wait_for_spare()
            filler.unlink()
            assert region.register("after", region.spare)[0] == 201
            assert region.registry()["ok"] is True
            kept = region.registry()["rows"]
            restart(region, cluster)
            region.wait_for_spare()
            assert region.registry()["rows"] == kept == 2 + number
    finally:
        subprocess.run(["umount", "-l", str(folder)], check=True)
