"""Large bodies of slow TLS clients, with real workers and real disks. `-s` prints the memory figures."""

import contextlib
import http.client
import random
import shutil
import socket
import ssl
import subprocess
import zlib
from http.server import ThreadingHTTPServer
from pathlib import Path

import pytest

from tests.e2e.support.node_processes import alive, peak_bytes, workers
from tests.support.clusters.sample_edits import alert_rule, serve_https
from tests.support.clusters.sandbox import running, until
from tests.support.hosts.network import Network, inside
from tests.support.hosts.systemd_hosts import SystemdHosts
from tests.support.http.http_stub import StubHandler, http_stub
from tests.support.tls.certificates import Authority

pytestmark = [pytest.mark.e2e, pytest.mark.slow]
HOST = "www.example.com"
MIB = 1 << 20
PIECE_BYTES = 1_000_000
CONTENT = memoryview(random.Random(0).randbytes(2 * PIECE_BYTES))


def body(key, size_mb):
    """The pieces of a body. They differ from each other, and from those for another key."""
    starts = random.Random(key).sample(range(PIECE_BYTES), size_mb)
    return [CONTENT[start : start + PIECE_BYTES] for start in starts]


def checksum(pieces):
    value = 0
    for piece in pieces:
        value = zlib.crc32(piece, value)
    return value


class Handler(StubHandler):
    """`GET /KEY/SIZE_MB` returns that body, and a POST the checksum of its own.

    Its server has the paths of the `uploads` that have begun, and of the `finished` responses.
    """

    def handle(self):
        with contextlib.suppress(ConnectionError):
            super().handle()

    def do_GET(self):
        self.respond(body(*map(int, self.path[1:].split("/"))))

    def do_POST(self):
        self.server.uploads.append(self.path)
        self.respond([b"%d" % zlib.crc32(self.read_body())])

    def respond(self, pieces):
        self.send_response(200)
        self.send_header("Content-Length", str(sum(map(len, pieces))))
        self.end_headers()
        for piece in pieces:
            self.wfile.write(piece)
            self.server.sent_pieces += 1
        self.server.finished.append(self.path)


class Download:
    """Reads only when the test says so."""

    def __init__(self, region, size_mb=16, source="127.0.0.1"):
        key, self.connection = region.connect(source)
        self._pieces = body(key, size_mb)
        self.connection.request("GET", f"/{key}/{size_mb}")
        self._response = self.connection.getresponse()
        assert self._response.status == 200

    def read_piece(self):
        assert zlib.crc32(self._response.read(PIECE_BYTES)) == zlib.crc32(self._pieces.pop(0))

    def finish(self):
        while self._pieces:
            self.read_piece()


class Upload:
    """Sends half of its body at once, and the rest when the test says so."""

    def __init__(self, region):
        key, self.connection = region.connect("127.0.0.1")
        self._pieces = body(key, 8)
        fields = {"Content-Length": 8 * PIECE_BYTES}
        self.connection.request("POST", f"/{key}", self._pieces[:4], fields)

    def finish(self):
        self.connection.send(self._pieces[4:])
        assert self.connection.getresponse().read() == b"%d" % checksum(self._pieces)


class Region:
    """eu-west with TLS and one server. `stack` closes what it opens."""

    def __init__(self, box, stack):
        self.box = box
        self._stack = stack
        self._connections = 0
        self.state = box.folder / "run/state/eu-west-demo"
        self.authority = Authority(box.config / "tls")
        self._tls = ssl.create_default_context(cafile=self.authority.file)
        serve_https(box, "eu-west", self.authority.issue(HOST))
        alert_rule(box, "resource_shortage", {"for": "0s"})
        self.file = box.file("eu-west.yaml")
        server = {"id": "web-1", "host": "127.0.0.1", "port": box.ports["9001"]}
        self.file.set("balancer/pools/web", {"servers": [server]})
        self.file.add("balancer/timeouts", {"idle": "10m"})

    def mount_disk(self, options):
        self.state.mkdir(parents=True)
        subprocess.run(["mount", "-t", "tmpfs", "-o", options, "none", self.state], check=True)
        self._stack.callback(subprocess.run, ["umount", "--lazy", self.state], check=True)

    def start_server(self):
        stub = http_stub(Handler, self.box.ports["9001"], uploads=[], finished=[], sent_pieces=0)
        self.server = self._stack.enter_context(stub)

    def start(self, **settings):
        self.file.update("balancer", **settings)
        self.start_server()
        self.cluster = self._stack.enter_context(running(self.box.cluster(), "eu-west"))
        self.wait_for_workers()

    def wait_for_workers(self):
        count = self.file.get("balancer/workers")
        until(lambda: len(workers(self.box, "eu-west")) == count, 30, "all workers")
        self.pids = list(workers(self.box, "eu-west").values())

    def connect(self, source):
        """Returns a new key for a body, and a connection."""
        sock = socket.create_connection(("127.0.0.1", self.box.ports["8101"]), 60, (source, 0))
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 131_072)
        connection = http.client.HTTPConnection(HOST)
        connection.sock = self._tls.wrap_socket(sock, server_hostname=HOST)
        self._stack.callback(connection.close)
        self._connections += 1
        return self._connections, connection

    def wait_for_files(self, count):
        """Waits until the workers have this many unlinked, private files in the state directory."""

        def is_temporary(link):
            if link.readlink().parent != self.state:
                return False
            return link.stat().st_nlink == 0 and link.stat().st_mode & 0o077 == 0

        def files():
            folders = (Path(f"/proc/{pid}/fd") for pid in self.pids)
            return sum(is_temporary(link) for folder in folders for link in folder.iterdir())

        until(lambda: files() == count, 30, f"{count} temporary files")

    def wait_for_responses(self, count):
        until(lambda: len(self.server.finished) == count, 60, "the server has sent everything")

    def wait_for_shortage(self, cause):
        def is_reported():
            return any(
                alert["rule"] == "resource_shortage" and "can't buffer" in alert["text"]
                for alert in self.box.status("eu-west")["alerts"]
            )

        until(is_reported, 30, "the status reports a shortage")
        assert cause in self.cluster.log_tail("eu-west", 1000)

    def gslb(self, *words):
        result = self.box.gslb_here(*words, "--node", self.box.admin_url("eu-west"))
        assert result.exit_code == 0, result.output


@pytest.fixture
def region(small):
    with contextlib.ExitStack() as stack:
        yield Region(small, stack)


def finish(transfers):
    for transfer in transfers:
        transfer.finish()


def test_bodies_stay_intact_through_aborts_of_others_a_reload_and_a_restart(region):
    region.start(workers=2)
    aborted, reloaded, restarted = (
        [kind(region) for kind in 3 * (Download, Upload)] for _ in range(3)
    )
    region.wait_for_responses(9)
    region.wait_for_files(18)

    for transfer in aborted:
        transfer.connection.close()
    region.wait_for_files(12)
    assert region.server.uploads == []

    region.file.set("balancer/pools/web/servers/web-1/id", "web-2")
    region.gslb("reload", "--skip-canary")
    finish(reloaded)
    region.wait_for_files(6)

    region.gslb("restart")
    finish([*restarted, Download(region), Upload(region)])
    assert len(region.server.uploads) == 7
    until(lambda: not any(map(alive, region.pids)), 30, "the old workers have exited")


@pytest.mark.needs("namespaces", "mount")
def test_bodies_leave_room_for_the_state_on_a_small_disk(region):
    # The transfers stall during the restart, which can take longer than a full disk tolerates.
    region.box.constants["common.fair_share.CREDIT_MAX_S"] = 300
    region.mount_disk("size=32m")
    region.start(workers=2)
    transfers = [kind(region) for kind in 6 * (Download, Upload)]
    region.wait_for_shortage("half of the free space")
    assert 12 * MIB < shutil.disk_usage(region.state).free < 28 * MIB

    saved = (region.state / "incarnation").read_bytes()
    region.gslb("restart")
    assert (region.state / "incarnation").read_bytes() != saved
    finish(transfers)


@pytest.mark.needs("namespaces", "mount")
def test_bodies_are_streamed_while_another_program_fills_the_disk(region):
    region.mount_disk("size=128m")
    region.start(workers=2)
    download, upload = Download(region), Upload(region)
    region.wait_for_responses(1)
    region.wait_for_files(2)

    filler = region.state / "filler"
    with pytest.raises(OSError, match="No space left"):
        filler.write_bytes(bytes(128 * MIB))
    later = [Upload(region), Download(region)]
    region.wait_for_shortage("enlarge the disk")
    finish([upload, *later, download])

    filler.unlink()
    download = Download(region)
    region.wait_for_responses(5)
    download.finish()


@pytest.mark.needs("namespaces", "mount")
def test_bodies_are_streamed_if_the_disk_is_read_only(region):
    region.mount_disk("ro,mode=700")
    region.start(workers=2)
    transfers = [Download(region), Upload(region)]
    region.wait_for_shortage("Read-only file system")
    finish(transfers)


@contextlib.contextmanager
def bounded_memory(region, **buffers):
    """Starts one worker, which must not grow by more than its `buffers.memory`."""
    region.start(workers=1, buffers={"memory": "256MiB", **buffers})
    before_bytes = peak_bytes(*region.pids)
    yield
    after_bytes = peak_bytes(*region.pids)
    print(f"peak RSS: from {before_bytes // MIB} to {after_bytes // MIB} MiB")
    assert after_bytes - before_bytes < 256 * MIB


def test_memory_is_bounded_with_200_slow_downloads(region):
    with bounded_memory(region):
        downloads = [Download(region, 8, f"127.0.1.{number}") for number in range(200)]
        region.wait_for_responses(200)
        region.wait_for_files(200)
        for download in 8 * downloads:
            download.read_piece()
        region.wait_for_files(0)


def test_memory_is_bounded_if_a_client_requests_large_files_and_never_reads(region):
    def only_another_client_is_served():
        before = region.server.sent_pieces
        Download(region, 16).finish()
        return region.server.sent_pieces == before + 16

    with bounded_memory(region, disk="256MiB"):
        for _ in range(100):
            Download(region, 50, "127.0.0.2")
        region.wait_for_shortage("buffers.disk")
        until(only_another_client_is_served, 30, "the node has stopped reading for that client")


@pytest.mark.needs("containers", "ip", "mount", "nsenter", "unshare", "systemd-analyze")
def test_the_systemd_unit_allows_temporary_files(region):
    box = region.box
    box.file("gslb.yaml").set("geo/database", None)
    box.file("gslb.yaml").update("state", redis=[])
    region.file.path.write_text(region.file.path.read_text().replace(str(box.config), "/etc/gslb"))
    with (
        Network(box.folder, {"host": "192.0.2.10"}, {}) as network,
        SystemdHosts(network, ["host"], region.authority.file) as hosts,
        inside(network.namespace("host")),
    ):
        region.start_server()
        subprocess.run([hosts.programs / "scp", "-r", box.config, "192.0.2.10:"], check=True)
        script = """groupadd --force --system gslb && mv regions /etc/gslb &&
            chgrp -R gslb /etc/gslb && chmod -R g=rX /etc/gslb && systemctl start gslb-region@eu-west"""
        hosts.ssh("host", script).check_returncode()
        region.wait_for_workers()

        transfers = [Download(region), Upload(region)]
        region.wait_for_responses(1)
        files = f"ls -l /proc/{region.pids[0]}/fd | grep -c ' /var/lib/.*gslb-region-eu-west/.*(deleted)'"
        until(lambda: hosts.ssh("host", files).stdout == "2\n", 30, "two temporary files")
        finish(transfers)


def test_the_status_names_streams_that_occupy_the_only_worker_of_a_server(region, monkeypatch):
    without_threads = ThreadingHTTPServer.process_request_thread
    monkeypatch.setattr(ThreadingHTTPServer, "process_request", without_threads)
    region.file.update("balancer/pools/web", health={"type": "http", "path": "/0/0"}, buffer=False)
    region.box.file("gslb.yaml").update("alerts/rules", streams_blocking={"for": "0s"})
    region.start(workers=1)

    def is_reported():
        return any(
            one["rule"] == "streams_blocking" for one in region.box.status("eu-west")["alerts"]
        )

    _, upload = region.connect("127.0.0.1")
    upload.request("POST", "/", b"a", {"Content-Length": 2})
    until(is_reported, 60, "the status names the streams")
    upload.send(b"b")
    assert upload.getresponse().status == 200
