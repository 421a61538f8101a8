"""A region that gets a new name keeps its users logged in, even through a restart in place.

tests/simulation/test_sessions.py has users who change regions.
"""

import contextlib
import http.client
import http.cookies
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest

from gslb.tools.demo.clients import get
from tests.support.constants import NO_PREFIX_TABLES
from tests.support.sample_edits import one_worker, sees_all_up, without_ap_south
from tests.support.sandbox import running, until

pytestmark = [pytest.mark.e2e, pytest.mark.slow]
REGIONS = {
    "eu-west": ("8101", "9471", ("9001", "9002")),
    "us-east": ("8102", "9472", ("9011", "9012")),
}


class Shop(BaseHTTPRequestHandler):
    """An application with its log-ins in the memory of each server."""

    protocol_version = "HTTP/1.1"

    def do_GET(self) -> None:
        known = http.cookies.SimpleCookie(self.headers.get("Cookie", ""))
        status = (
            200
            if self.path == "/health"
            or ("SID" in known and known["SID"].value in self.server.users)
            else 401
        )
        self._answer(status)

    def do_POST(self) -> None:
        self.rfile.read(int(self.headers.get("Content-Length", 0)))
        name = f"{self.server.server_address[1]}-{len(self.server.users)}"
        self.server.users.add(name)
        self._answer(200, f"SID={name}; Path=/")

    def _answer(self, status: int, cookie: str = "") -> None:
        self.send_response(status)
        if cookie:
            self.send_header("Set-Cookie", cookie)
        self.send_header("Content-Length", "0")
        self.end_headers()

    def log_message(self, *_) -> None:
        pass


class User:
    """A browser whose requests go to `region`."""

    def __init__(self, sandbox, region: str) -> None:
        self.sandbox = sandbox
        self.region = region
        self.cookies: dict[str, str] = {}
        self.log_ins = 0

    def ask(self, method: str = "GET") -> int:
        cookie = "; ".join(f"{name}={value}" for name, value in self.cookies.items())
        port = self.sandbox.ports[REGIONS[self.region][0]]
        with contextlib.closing(
            http.client.HTTPConnection("127.0.0.1", port, timeout=10)
        ) as connection:
            connection.request(method, "/", headers={"Host": "www.example.com", "Cookie": cookie})
            response = connection.getresponse()
            response.read()
        for line in response.headers.get_all("Set-Cookie") or ():
            for name, morsel in http.cookies.SimpleCookie(line).items():
                self.cookies[name] = morsel.value
        return response.status

    def visit(self) -> int:
        """Opens the page, and logs in if the shop wants it; returns the log-ins up to now."""
        if self.ask() == 401:
            self.log_ins += 1
            assert self.ask("POST") == 200
            assert self.ask() == 200
        return self.log_ins


@pytest.fixture
def shops(sandbox):
    started = []
    one_worker(sandbox)
    for region, (_, _, ports) in REGIONS.items():
        servers = [{"host": "127.0.0.1", "port": sandbox.ports[port]} for port in ports]
        # they live in this process
        health = {"type": "http", "path": "/health", "interval": "5s", "timeout": "10s"}
        sandbox.file(f"{region}.yaml").update(
            "balancer",
            pools={"web": {"servers": servers, "health": health, "sticky": {"failback": "never"}}},
        )
        for port in ports:
            server = ThreadingHTTPServer(("127.0.0.1", sandbox.ports[port]), Shop)
            server.users = set()
            threading.Thread(target=server.serve_forever, args=(0.1,), daemon=True).start()
            started.append(server)
    (sandbox.config / "cookie.key").write_text("the same secret on every node\n")
    sandbox.file("gslb.yaml").add("secrets", {"cookie": {"file": "cookie.key"}})
    yield started
    for server in started:
        server.shutdown()
        server.server_close()


def test_a_region_with_a_new_name_keeps_its_users_and_its_drain(sandbox, shops):
    def states(port: str) -> dict[str, str]:
        return {name: region["state"] for name, region in sandbox.status(port)["regions"].items()}

    without_ap_south(sandbox)
    sandbox.constants |= NO_PREFIX_TABLES
    with running(sandbox.cluster(), "edge-1", "eu-west", "us-east"):
        until(lambda: sees_all_up(sandbox, "9470", "9471", "9472"), 20, "the cluster is ready")
        users = [User(sandbox, "eu-west") for _ in range(2)]
        for user in users:
            until(lambda user=user: user.ask() == 401, 20, "the pool is served")
            assert user.visit() == 1
        assert sandbox.gslb("drain", "eu-west", "--reason", "new disks").returncode == 0

        sandbox.file("eu-west.yaml").update("", region="dublin", was="eu-west")
        sandbox.file("gslb.yaml").replace_text("eu-west", "dublin")  # wherever it is named
        plan = sandbox.gslb("plan")
        assert plan.returncode == 0, plan.stdout + plan.stderr
        for port in ("9470", "9471", "9472"):  # one node after another: all go on
            node = f"http://127.0.0.1:{sandbox.ports[port]}"
            reloaded = sandbox.gslb("reload", "--node", node)
            assert reloaded.returncode == 0, reloaded.stdout + reloaded.stderr
            for user in users:
                for user.region in REGIONS:
                    assert [user.visit() for _ in range(2)] == [1] * 2, "still logged in"
        until(
            lambda: states("9470")["dublin"] == states("9472")["dublin"] == "draining",
            5,
            "it still drains",
        )
        assert sandbox.status("9471")["drain"]["reason"].startswith('"new disks"')
        assert sandbox.gslb("undrain", "dublin").returncode == 0
        until(lambda: states("9470")["dublin"] == "up", 10, "the drain is over")

        restarted = sandbox.gslb(
            "restart", "--node", f"http://127.0.0.1:{sandbox.ports['9471']}", timeout_s=240
        )
        assert restarted.returncode == 0, restarted.stdout + restarted.stderr
        assert [user.visit() for user in users] == [1] * 2
        assert (
            get(f"http://127.0.0.1:{sandbox.ports['8101']}/.well-known/gslb").json()["region"]
            == "dublin"
        )
