"""People stay logged in when they come to another region, and log in again only if theirs is lost."""

import contextlib
import http.client
import http.cookies
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest

from gslb.tools.demo.clients import get
from tests.support.constants import NO_PREFIX_TABLES
from tests.support.redis_server import RedisServer
from tests.support.sample_edits import one_worker, sees_all_up, without_ap_south
from tests.support.sandbox import running, until
from tests.support.wrong_clock import set_clock_of

pytestmark = [pytest.mark.e2e, pytest.mark.slow]
REGIONS = {
    "eu-west": ("8101", "9471", ("9001", "9002")),
    "us-east": ("8102", "9472", ("9011", "9012")),
}
FAILBACK = {"never": "never", "later": "after 8s", "now": "immediate"}  # pool -> its failback
AFTER_S = 8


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
        self.send_header("X-Host", self.headers["Host"])
        self.send_header("Content-Length", "0")
        self.end_headers()

    def log_message(self, *_) -> None:
        pass


class User:
    """A browser with a page of one pool. `region` is where its requests go, `host` the name in its address bar."""

    def __init__(self, sandbox, pool: str, region: str, host: str = "www.example.com") -> None:
        self.sandbox, self.path, self.region, self.host = sandbox, f"/{pool}/", region, host
        self.cookies: dict[str, str] = {}
        self.log_ins, self.shown = 0, ""  # the name that the application got last

    def ask(self, method: str = "GET") -> int:
        cookie = "; ".join(f"{name}={value}" for name, value in self.cookies.items())
        port = self.sandbox.ports[REGIONS[self.region][0]]
        with contextlib.closing(
            http.client.HTTPConnection("127.0.0.1", port, timeout=10)
        ) as connection:
            connection.request(method, self.path, headers={"Host": self.host, "Cookie": cookie})
            response = connection.getresponse()
            response.read()
        self.shown = response.headers["X-Host"]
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
            routes=[{"match": {"path": f"/{pool}/*"}, "pool": pool} for pool in FAILBACK],
            pools={
                pool: {"servers": servers, "health": health, "sticky": {"failback": failback}}
                for pool, failback in FAILBACK.items()
            },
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


def test_nobody_is_logged_out_by_coming_to_another_region_and_once_by_the_loss_of_theirs(
    sandbox, shops
):
    def state_of_eu() -> str:
        return sandbox.status("9472")["regions"]["eu-west"]["state"]

    # Without a third region, us-east could not tell the loss of eu-west from its own isolation.
    with running(
        sandbox.cluster(), "eu-west", "us-east", "ap-south-backends", "ap-south"
    ) as members:
        until(lambda: sees_all_up(sandbox, "9471", "9472"), 20, "the regions see each other")
        users = {pool: User(sandbox, pool, "eu-west") for pool in FAILBACK}
        for user in users.values():
            until(lambda user=user: user.ask() == 401, 20, "its pool is served")
            assert user.visit() == 1
            for user.region in ("us-east", "eu-west", "us-east"):
                assert [user.visit() for _ in range(2)] == [1] * 2, "still logged in"
        assert (
            sandbox.metric('gslb_remote_session_requests_total{result="forwarded"}', "9472")
            >= 3 * 4
        )

        members.kill("eu-west")
        killed_at = time.monotonic()
        for user in users.values():
            # workers outlive their supervisor
            until(lambda user=user: user.ask() == 401, 5, "its log-in is lost")
            assert user.visit() == 2, "logged in anew"
        until(lambda: state_of_eu() == "down", 10, "eu-west is down")
        for user in users.values():
            assert [user.visit() for _ in range(2)] == [2] * 2, (
                "and stays so when the session moves"
            )

        members.start("eu-west")
        until(lambda: state_of_eu() == "up", 20, "eu-west is back")
        until(
            lambda: users["now"].visit() == 3,
            5,
            "the session returns to its first region, which has forgotten it",
        )
        until(lambda: users["later"].visit() == 3, 20, "so does this one later")
        assert time.monotonic() - killed_at > AFTER_S - 1  # a cookie has whole seconds
        for region in REGIONS:
            for name, log_ins in {"never": 2, "later": 3, "now": 3}.items():
                users[name].region = region
                assert [users[name].visit() for _ in range(2)] == [log_ins] * 2, (region, name)


def test_a_public_name_keeps_its_users_logged_in(sandbox, shops):
    """As docs/start.md moves a name: a CNAME in a foreign zone, so requests have a name that no zone of ours has."""
    public = "www.shop.test"
    sandbox.file("gslb.yaml").prepend("services/www.example.com/aliases", public)
    with running(sandbox.cluster(), "edge-1", "eu-west", "us-east"):
        until(lambda: sandbox.region_of() == "eu-west", 20, "the edge sees eu-west")
        users = [User(sandbox, "never", "eu-west", public) for _ in range(5)]
        until(lambda: users[0].ask() == 401, 20, "its pool is served")

        def log_ins() -> int:
            for user in users:
                user.region = sandbox.region_of()
            return sum(user.visit() for user in users)

        until(
            lambda: sandbox.status("9472")["regions"]["eu-west"]["state"] == "up",
            20,
            "us-east sees eu-west",
        )
        assert log_ins() == 5
        assert sandbox.gslb("drain", "eu-west").returncode == 0
        until(lambda: sandbox.region_of() == "us-east", 10, "DNS answers with the other region")
        assert log_ins() == 5, "the drain logs nobody out"
        assert sandbox.gslb("undrain", "eu-west").returncode == 0
        until(
            lambda: sandbox.region_of() == "eu-west", 20, "DNS answers with the first region again"
        )
        assert log_ins() == 5, "nor does its end"
        for server in shops[:2]:  # eu-west's
            server.shutdown()
            server.server_close()
        until(lambda: users[0].ask() == 401, 20, "us-east serves the page, and knows no log-in")
        assert users[0].shown == public, "the application gets the name that its user has asked for"


def test_a_region_with_a_new_name_keeps_its_users_and_its_drain(sandbox, shops):
    def states(port: str) -> dict[str, str]:
        return {name: one["state"] for name, one in sandbox.status(port)["regions"].items()}

    without_ap_south(sandbox)
    sandbox.constants |= NO_PREFIX_TABLES
    with running(sandbox.cluster(), "edge-1", "eu-west", "us-east"):
        until(lambda: sees_all_up(sandbox, "9470", "9471", "9472"), 20, "the cluster is ready")
        users = [User(sandbox, "never", "eu-west") for _ in range(2)]
        for user in users:
            until(lambda user=user: user.ask() == 401, 20, "the pool is served")
            assert user.visit() == 1
        assert sandbox.gslb("drain", "eu-west", "--reason", "new disks").returncode == 0

        sandbox.file("eu-west.yaml").update("", region="dublin", was="eu-west")
        sandbox.file("gslb.yaml").replace_text("eu-west", "dublin")  # wherever it is named
        told = sandbox.gslb("plan")
        assert told.returncode == 0, told.stdout + told.stderr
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
        assert sandbox.status("9471")["drain"]["reason"].startswith("new disks")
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


@pytest.mark.needs("redis-server")
def test_a_region_with_a_wrong_clock_logs_nobody_out(sandbox, shops, tmp_path):
    """A session lasts an hour. Of three nodes, two know what time it is."""
    clock = tmp_path / "clock"

    def a_new_user_stays() -> bool:
        user = User(sandbox, "never", "eu-west")
        return [user.visit() for user.region in ("eu-west", "us-east", "eu-west")] == [1] * 3

    with RedisServer() as redis:
        cluster = sandbox.cluster(redis.url)
        set_clock_of(cluster, "eu-west", clock)
        with running(cluster, "eu-west", "us-east", "edge-1"):
            users = [User(sandbox, "never", region) for region in REGIONS]
            for user in users:
                until(lambda user=user: user.ask() == 401, 20, "its pool is served")
            assert [user.visit() for user in users] == [1, 1]
            for port, other in (("9471", "us-east"), ("9472", "eu-west")):
                until(
                    lambda port=port, other=other: (
                        sandbox.status(port)["regions"][other]["state"] == "up"
                    ),
                    20,
                    other,
                )
            for offset, way in (("+2h", "ahead"), ("-2h", "behind")):
                clock.write_text(f"{offset}\n")
                until(
                    lambda way=way: f" s {way}" in str(sandbox.status("9471")["alerts"]),
                    30,
                    "eu-west knows it",
                )
                until(a_new_user_stays, 10, "its worker knows it")
                users.append(User(sandbox, "never", "eu-west"))
                for user in users:
                    for user.region in ("eu-west", "us-east", "eu-west"):
                        assert [user.visit() for _ in range(2)] == [1] * 2, "still logged in"
