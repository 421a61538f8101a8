"""The admin API over real sockets: what it says, to whom, and what bad input gets."""

import asyncio
import contextlib
import gc
import gzip
import itertools
import json
import os
import pwd
import re
import socket
import subprocess
import zlib
from dataclasses import astuple, replace
from functools import partial
from types import SimpleNamespace

import aiohttp
import pytest
from aiohttp import web
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st
from prometheus_client.parser import text_string_to_metric_families
from yarl import URL

from gslb import __version__
from gslb.admin import api as admin
from gslb.admin import operators, unix_socket
from gslb.admin import server as admin_server
from gslb.admin.reload_responses import ReloadPreview
from gslb.admin.request_schema import ExplainQuery
from gslb.admin.server import AdminServer
from gslb.common.exposition import Scrape
from gslb.common.json_documents import to_json
from gslb.common.telemetry import SeriesTable
from gslb.control.rollout import reload_api
from gslb.control.status import dashboard_feed as page_feed
from gslb.control.status.api import AdminView
from gslb.control.status.cluster_view import cluster_view
from gslb.control.status.explain_api import ExplainApi
from gslb.errors import ConfigError, ConfigProblem, GslbError
from gslb.model import AdminAccess, Operator
from gslb.model.listeners import ADMIN_SOCKET_PREFIX
from gslb.runtime.shared_memory import REFUSED
from gslb.runtime.sockets import open_unix
from tests.support.clocks.async_wait import until
from tests.support.clusters.sandbox import patience
from tests.support.control.cluster_facts import facts

TOKEN = {"Authorization": "Bearer sesame"}
STATUS = {"node": "edge-1", "regions": {"eu": {"state": "up", "reason": "ünï"}}}


class Node:
    """What the endpoints need of a node: its context, its Plans, its rollout and its outbox."""

    node = "edge-1"
    incarnation = 7
    scoreboard = SimpleNamespace(rows=[SimpleNamespace(header={REFUSED: 0})])
    plans = series = None

    def __init__(self):
        self.ok = True
        self.reloads = 0
        self.gate = None
        self.problem = None
        self.samples = 0
        self.orders = 0  # of every kind

    async def answers(self):
        self.samples += 1
        if self.gate is not None:
            await self.gate.wait()
        return {"services": {}}

    async def roll_back(self, accepted, author):
        self.orders += 1
        return {"plan_generation": self.reloads}

    async def check_rollback(self, accepted):
        raise ConfigError([ConfigProblem("", 0, "", "no previous configuration", "")])

    async def reload(self, request):
        self.order = astuple(request)
        self.reloads += 1
        self.orders += 1
        if self.gate is not None:
            await self.gate.wait()
        if self.problem is not None:
            raise self.problem
        return {"plan_generation": self.reloads}

    def restart(self):
        self.orders += 1


class View(AdminView):
    def __init__(self, node):
        super().__init__(node, node, None, None, [], {})
        self.node = node

    def _scrape(self):
        return Scrape([], SeriesTable(), {("gslb_store_up", ("redis",)): 0.0})

    def status(self):
        return STATUS

    def _processes(self):
        return [SimpleNamespace(role="worker", ready=self.node.ok)]

    async def _sample_answers(self):
        return await self.node.answers()


class Explanations(ExplainApi):
    def __init__(self):
        pass

    async def _explain(self, query: ExplainQuery):
        if query.name != "www.example.com":
            raise GslbError(f"{query.name!r} is not a service")
        return {"name": query.name, "client": query.client}


class Reloads(reload_api.ReloadApi):
    async def _preview(self, accepted, caller):
        return ReloadPreview(allowed=bool(accepted))


def make_app(routes, *, access, socket_path="", trusted=False):
    api = admin.AdminApi(
        "edge-1",
        access,
        socket_path,
        trusted=trusted,
        outdated=lambda _: None,
        reader_socket=lambda: None,
    )
    return api.make_app(routes)


class Served:
    """A node on one socket: TCP, or Unix (`path`)."""

    def __init__(self, node, port, client, path):
        self.node = node
        self.port = port
        self.client = client
        self.path = path

    async def ask(self, path, method="GET", **options):
        headers = options.pop("headers", {})
        async with self.client.request(
            method, f"http://127.0.0.1:{self.port}{path}", headers=headers, **options
        ) as response:
            return response.status, await response.json(), response.headers


@contextlib.asynccontextmanager
async def serving(app, sock):
    server = AdminServer(app, sock)
    await server.start()
    yield server
    await server.close()


class ReaderConnector(aiohttp.BaseConnector):
    """Connects to the reader socket. uvloop's own call doesn't accept an abstract name."""

    def __init__(self, server):
        super().__init__()
        self._name = server.reader_socket()

    async def _create_connection(self, req, traces, timeout):
        sock = unix_socket.connect_reader(self._name, 10)
        return (await self._loop.create_unix_connection(self._factory, sock=sock))[1]


def with_operator(token, access=AdminAccess):
    """Return the current settings, with one more operator who has this token."""
    carol = Operator(operators.fingerprint(token), "operate")
    return replace(access(), operators={**access().operators, "carol": carol})


@pytest.fixture
async def serve(tmp_path):
    async with contextlib.AsyncExitStack() as stack:

        async def start(token=None, *, trusted=False, reader=False, access=AdminAccess):
            node = Node()
            path = str(tmp_path / f"{ADMIN_SOCKET_PREFIX}{next(numbers)}.sock")
            sock = open_unix(path, unix_socket.MODE)
            if not trusted:
                sock.close()  # its file is still there
                sock = socket.create_server(("127.0.0.1", 0))
            app = make_app(
                [
                    View(node).add_routes,
                    Explanations().add_routes,
                    Reloads(node, node, node).add_routes,
                ],
                access=partial(with_operator, token, access) if token else access,
                socket_path=path,
                trusted=trusted,
            )
            server = await stack.enter_async_context(serving(app, sock))
            connector = aiohttp.UnixConnector(path) if trusted else None
            if reader:
                connector = ReaderConnector(server)
            client = await stack.enter_async_context(aiohttp.ClientSession(connector=connector))
            return Served(node, 0 if trusted else sock.getsockname()[1], client, path)

        numbers = itertools.count()
        yield start


@pytest.fixture
async def api(serve):
    """The TCP address."""
    return await serve()


@pytest.fixture
async def own(serve):
    """The Unix socket."""
    return await serve(trusted=True)


@pytest.fixture
async def guarded(serve):
    """The TCP address of a node with an operator who may only read."""
    access = AdminAccess({"bob": Operator(operators.fingerprint("bob's"), "read")})
    return await serve("sesame", access=lambda: access)


@pytest.fixture
async def shared(serve):
    """The reader socket of such a node, on which a request without a token may read."""
    access = AdminAccess({"bob": Operator(operators.fingerprint("bob's"), "read")})
    return await serve("sesame", reader=True, access=lambda: access)


# What it says


async def test_a_request_is_freed_without_a_garbage_collection(own):
    gc.disable()
    try:
        older = [item for item in gc.get_objects() if type(item) is web.Request]
        for _ in range(10):
            await own.ask("/v1/status")
        requests = [item for item in gc.get_objects() if type(item) is web.Request]
    finally:
        gc.enable()
    assert len(requests) - len(older) <= 1  # the open connection may have its last one


async def test_the_answers_are_json(own):
    assert await said(own, "/v1/status") == (200, STATUS)
    assert await said(own, "/v1/explain?name=www.example.com&client=81.2.69.142") == (
        200,
        {"name": "www.example.com", "client": "81.2.69.142"},
    )
    assert (await said(own, "/version"))[1] == {
        "node": "edge-1",
        "version": __version__,
        "socket": to_json(unix_socket.describe(own.path)),
    }
    assert "POST /v1/reload" in (await said(own, "/"))[1]["routes"]
    assert await said(own, "/v1/reload", method="POST") == (200, {"plan_generation": 1})
    assert await said(own, "/v1/restart", method="POST") == (
        202,
        {"node": "edge-1", "version": __version__, "incarnation": 7, "restarts_refused": 0},
    )
    own.node.restart = None
    assert await said(own, "/v1/restart", method="POST") == (
        400,
        {"error": reload_api.NO_WORKERS, "field": None, "remedy": None, "problems": []},
    )


async def test_only_health_metrics_and_version_have_paths_without_v1(own):
    routes = (await said(own, "/"))[1]["routes"]
    assert [route for route in routes if " /v1/" not in route] == [
        "GET /healthz",
        "GET /metrics",
        "GET /readyz",
        "GET /version",
    ]
    assert (await said(own, "/status"))[0] == 404
    assert (await said(own, "/reload", method="POST"))[0] == 404


async def said(api, path, **options):
    status, body, _ = await api.ask(path, **options)
    return status, body


@pytest.mark.needs("curl")
async def test_curl_gets_the_metrics_and_health(serve):
    api = await serve("sesame")

    async def curl(path, *args):
        url = f"http://127.0.0.1:{api.port}{path}"
        process = await asyncio.create_subprocess_exec(
            "curl", "-sS", "--noproxy", "*", "-D-", *args, url, stdout=subprocess.PIPE
        )
        head, _, body = (await process.communicate())[0].decode().partition("\r\n\r\n")
        return head, body

    head, body = await curl("/metrics")
    assert "content-type: text/plain; version=0.0.4" in head.lower()
    assert [family.name for family in text_string_to_metric_families(body)] == ["gslb_store_up"]
    assert (await curl("/healthz"))[0].startswith("HTTP/1.1 200")
    assert "aiohttp" not in head
    api.node.ok = False
    head, body = await curl("/healthz")
    assert head.startswith("HTTP/1.1 503")
    assert json.loads(body) == {"ok": False, "workers": 1, "ready": 0}
    assert (await curl("/healthz", "-I"))[0].startswith("HTTP/1.1 503")


# Bad input


@pytest.mark.parametrize(
    ("method", "path", "status", "message"),
    [
        ("GET", "/nothing", 404, "/nothing was not found"),
        ("GET", "/nothing/../../etc/passwd", 404, "was not found"),
        ("POST", "/v1/status", 405, "use GET or HEAD"),
        ("GET", "/v1/reload", 405, "use POST"),
        ("DELETE", "/metrics", 405, "use GET"),
        ("GET", "/v1/explain", 400, "name= is missing"),
        ("GET", "/v1/explain?name=www.example.com", 400, "client= is missing"),
        ("GET", "/v1/explain?name=nobody&client=1.2.3.4", 400, "'nobody' is not a service"),
        ("GET", f"/v1/explain?name={'x' * 300}&client=1.2.3.4", 400, "at most 256"),
        ("GET", "/%ff%00", 404, "was not found"),
    ],
)
async def test_an_invalid_query_gets_an_error_that_says_what_is_valid(
    own, method, path, status, message
):
    actual_status, body, headers = await own.ask(path, method=method)
    assert actual_status == status
    assert message in body["error"]
    assert ("Allow" in headers) == (status == 405)


async def test_a_refused_configuration_lists_every_problem_and_changes_nothing(own):
    own.node.problem = ConfigError(
        [ConfigProblem("gslb.yaml", 7, "zones.x", "is wrong", "write y")]
    )
    status, body = await said(own, "/v1/reload", method="POST")
    assert status == 422
    assert body["problems"] == [
        {
            "file": "gslb.yaml",
            "line": 7,
            "path": "zones.x",
            "message": "is wrong",
            "remedy": "write y",
            "text": "gslb.yaml:7: zones.x: is wrong (write y)",
        }
    ]
    own.node.problem = None
    assert (await said(own, "/v1/reload", method="POST"))[0] == 200


async def test_a_reload_request_has_its_author(serve):
    api = await serve("sesame")
    assert (await said(api, "/v1/reload", method="POST", headers=TOKEN))[0] == 200
    assert api.node.order == (set(), False, "carol")
    assert (
        await said(
            api, "/v1/reload?accept=a,b/c&skip_canary=yes&author=ada", method="POST", headers=TOKEN
        )
    )[0] == 200
    assert api.node.order == ({"a", "b/c"}, True, "carol for ada")


async def test_only_the_unix_socket_rolls_back(serve, own):
    api = await serve("sesame")
    assert (await said(api, "/v1/rollback", method="POST", headers=TOKEN))[0] == 403
    assert (await said(own, "/v1/rollback", method="POST"))[0] == 200


async def test_requests_that_wait_for_a_reload_are_limited(own, monkeypatch):
    monkeypatch.setattr(reload_api, "RELOADS_MAX", 2)
    own.node.gate = asyncio.Event()
    waiting = [asyncio.create_task(said(own, "/v1/reload", method="POST")) for _ in range(2)]
    while own.node.reloads < 2:
        await asyncio.sleep(0.005)
    status, body, headers = await own.ask("/v1/reload", method="POST")
    assert (status, body["error"], headers["Retry-After"]) == (
        503,
        "2 requests are waiting for a reload",
        "1",
    )
    own.node.gate.set()
    assert [status for status, _ in await asyncio.gather(*waiting)] == [200, 200]


async def test_the_waiting_reloads_of_one_operator_do_not_block_another(serve, monkeypatch):
    monkeypatch.setattr(reload_api, "RELOADS_MAX", 1)
    own = await serve("sesame", trusted=True)
    own.node.gate = asyncio.Event()
    requests = [
        asyncio.create_task(said(own, "/v1/reload", method="POST", headers=headers))
        for headers in (TOKEN, {})
    ]
    await until(lambda: own.node.reloads == 2)
    own.node.gate.set()
    assert [status for status, _ in await asyncio.gather(*requests)] == [200, 200]


async def test_concurrent_answers_requests_share_one_computation(api):
    api.node.gate = asyncio.Event()
    requests = [asyncio.create_task(said(api, "/v1/answers")) for _ in range(20)]
    while not api.node.samples:
        await asyncio.sleep(0.005)
    await asyncio.wait(requests, timeout=0.3 * patience())  # until all of them have come
    assert api.node.samples == 1
    api.node.gate.set()
    assert all(reply == (200, {"services": {}}) for reply in await asyncio.gather(*requests))
    await said(api, "/v1/answers")
    assert api.node.samples == 2


async def test_requests_at_one_time_are_limited(own, monkeypatch):
    monkeypatch.setattr(admin, "REQUESTS_MAX", 1)
    own.node.gate = asyncio.Event()
    first = asyncio.create_task(said(own, "/v1/reload", method="POST"))
    while not own.node.reloads:
        await asyncio.sleep(0.005)
    status, _, headers = await own.ask("/v1/status")
    assert (status, headers["Retry-After"]) == (503, "1")
    own.node.gate.set()
    await first
    assert (await said(own, "/v1/status"))[0] == 200


@pytest.mark.parametrize(
    "junk",
    [
        b"\0\1\2\3\r\n\r\n",
        b"GET / HTTP/9.9\r\n\r\n",
        b"GET /\xff\xfe HTTP/1.1\r\nHost: x\r\n\r\n",
        b"GET / HTTP/1.1\r\n" + b"A: " + b"x" * 100_000,
        b"POST /v1/reload HTTP/1.1\r\nHost",
    ],
    ids=lambda data: repr(data)[:30],
)
async def test_junk_is_survived(api, junk):
    loop = asyncio.get_running_loop()
    # a stream drops an answer that a reset follows
    with socket.create_connection(("127.0.0.1", api.port)) as sock:
        sock.setblocking(False)
        await loop.sock_sendall(sock, junk)
        sock.shutdown(socket.SHUT_WR)
        answer = await asyncio.wait_for(loop.sock_recv(sock, 1 << 20), 60)
    assert answer[:9] in {b"HTTP/1.1 ", b"HTTP/1.0 ", b"", b"HTTP/9.9 "}
    assert b"200" not in answer[:12]
    assert b"Traceback" not in answer
    assert (await said(api, "/v1/status"))[0] == 200


# Who may

PATHS = (
    "/healthz",
    "/version",
    "/metrics",
    "/v1/metrics",
    "/status",
    "/v1/status",
    "/v1/session",
    "/page/main.js",
    "/v1/healthz",
    "/page/../status",
    "/page/%2e%2e/v1/status",
    "/page/..%2fv1%2fstatus",
    "/healthz/../status",
    "/healthz%2f..%2fstatus",
    "/healthz;/v1/status",
    "/v1/./status",
    "/v1/../v1/status",
    "/v1/v1/status",
    "/reload",
    "/v1/reload",
    "/v1/rollback",
    "/v1/restart",
    "/page/../reload",
    "/v1/session/../reload",
    "/session%2f..%2freload",
    "//v1//reload",
)
QUERIES = (
    "",
    "?dry_run=yes",
    "?dry_run=yes&dry_run=no",
    "?dry_run=no&dry_run=yes",
    "?dry%5Frun=yes",
    "?dry_run=YES",
)
REWRITES = {
    "encode": lambda character: f"%{ord(character):02x}",
    "twice": lambda character: f"%25{ord(character):02x}",
    "slash": lambda character: f"{character}/",
    "case": str.swapcase,
    "point": lambda character: f"{character}/./",
}


@given(
    st.sampled_from(PATHS),
    st.lists(st.tuples(st.integers(1, 20), st.sampled_from(sorted(REWRITES))), max_size=3),
    st.sampled_from(["GET", "POST", "DELETE", "HEAD"]),
    st.sampled_from(QUERIES),
)
@settings(
    max_examples=100,
    suppress_health_check=[HealthCheck.function_scoped_fixture, HealthCheck.too_slow],
)
async def test_path_obfuscation_does_not_bypass_authorization(
    guarded, path, changes, method, query
):
    for at, rewrite in changes:
        path = path[:at] + REWRITES[rewrite](path[at : at + 1] or "x") + path[at + 1 :]
    url = URL(f"http://127.0.0.1:{guarded.port}{path}{query}", encoded=True)
    async with guarded.client.request(
        method, url, headers={"X-Forwarded-For": "192.0.2.1"}
    ) as stranger:
        assert not re.search(
            '"(regions|scope|routes|allowed)"|gslb_store_up', await stranger.text()
        )
    async with guarded.client.request(method, url, headers={"Authorization": "Bearer bob's"}):
        assert guarded.node.orders == 0


async def test_who_may_only_read_may_ask_what_a_change_would_do(guarded):
    bob = {"Authorization": "Bearer bob's"}
    for path in ("/v1/reload", "/v1/rollback", "/v1/restart"):
        status, body, _ = await guarded.ask(f"{path}?dry_run=yes", method="POST", headers=bob)
        assert (status, body["allowed"]) == (200, False)
        for query in (
            "",
            "?dry_run=no",
            "?dry_run=true",
            "?dry_run=yes&dry_run=yes",
            "?dryrun=yes",
        ):
            assert (await guarded.ask(path + query, method="POST", headers=bob))[0] == 403
            assert guarded.node.orders == 0
    for query in ("?dry_run=true", "?dry_run=yes&dry_run=yes", "?dryrun=yes", "?dry_run="):
        assert (await guarded.ask(f"/v1/reload{query}", method="POST", headers=TOKEN))[0] == 400
    assert guarded.node.orders == 0
    assert (await guarded.ask("/v1/reload?dry_run=no", method="POST", headers=TOKEN))[0] == 200
    assert guarded.node.orders == 1


REMOTE = "203.0.113.9"


def from_afar(monkeypatch):
    monkeypatch.setattr(admin, "is_loopback", lambda remote: False)


async def test_without_a_token_only_this_host_is_served(api, monkeypatch):
    from_afar(monkeypatch)
    for path in ("/healthz", "/readyz", "/version"):
        assert (await said(api, path))[0] == 200
    requests = {
        "/v1/status": "GET",
        "/": "GET",
        "/v1/explain": "GET",
        "/v1/reload": "POST",
        "/x": "GET",
    }
    for path, method in requests.items():
        status, body = await said(api, path, method=method)
        assert status == 403
        assert "only this host" in body["error"]
    assert api.node.reloads == 0


async def test_a_request_through_a_proxy_is_not_from_here(serve):
    api = await serve()
    for fields in (
        {"X-Forwarded-For": "192.0.2.1"},
        {"X-Real-IP": "192.0.2.1"},
        {"Via": "1.1 nginx"},
    ):
        assert (await api.ask("/v1/status", headers=fields))[0] == 403
        assert (await api.ask("/healthz", headers=fields))[0] == 200
    api = await serve("sesame")
    assert (await api.ask("/v1/status", headers={"Via": "1.1 gslb", **TOKEN}))[0] == 200


async def test_with_a_token_a_change_needs_it_even_here(serve):
    api = await serve("sesame")
    for headers in (
        {},
        *({"Authorization": word} for word in ("Bearer sesam", "sesame", "Bearer é", "Bearer ")),
    ):
        status, _, answer = await api.ask("/v1/reload", method="POST", headers=headers)
        assert (status, answer["WWW-Authenticate"]) == (401, "Bearer")
    assert api.node.reloads == 0
    assert (await said(api, "/v1/reload", method="POST", headers=TOKEN))[0] == 200


@pytest.mark.parametrize("headers", [{}, {"Authorization": "Bearer wrong"}])
async def test_with_operators_reading_over_tcp_needs_a_token_even_here(guarded, headers):
    for method, path in (("GET", "/v1/status"), ("POST", "/v1/reload?dry_run=yes")):
        status, body = await said(guarded, path, method=method, headers=headers)
        assert (status, body["remedy"]) == (401, operators.NOT_OVER_TCP)
        assert (await said(guarded, path, method=method, headers=TOKEN))[0] == 200
    assert (await said(guarded, "/healthz", headers=headers))[0] == 200
    assert await metrics_status(guarded) == 200


async def test_the_reader_socket_only_reads(shared):
    assert (await said(shared, "/v1/status"))[0] == 200
    assert (await said(shared, "/v1/status", headers={"Via": "1.1 proxy"}))[0] == 401
    assert (await said(shared, "/v1/reload", method="POST"))[0] == 401
    assert shared.node.reloads == 0


@pytest.mark.parametrize("token", [None, "sesame"])
async def test_who_may_use_the_unix_socket_needs_no_token(serve, token):
    own = await serve(token, trusted=True)
    assert (await said(own, "/v1/reload?author=ada", method="POST"))[0] == 200
    assert own.node.order == (set(), False, f"{pwd.getpwuid(os.getuid()).pw_name} for ada")
    for fields in (
        {"X-Forwarded-For": "192.0.2.1"},
        {"Via": "1.1 gslb"},
        {"Origin": "null"},
        {"Host": "evil.example"},
    ):
        assert (await said(own, "/v1/reload", method="POST", headers=fields))[0] in {401, 403}
    assert own.node.reloads == 1


@pytest.mark.parametrize("method", ["POST", "PUT", "PATCH", "DELETE", "OPTIONS", "CONNECT"])
async def test_over_tcp_nobody_changes_anything_without_a_token(api, method):
    status, body = await said(api, "/v1/reload", method=method)
    assert (status, api.node.reloads) == (403, 0)
    assert f"may use the node's socket {api.path}: use sudo" in body["error"]


async def test_the_refusal_names_the_group_if_it_may_enter_the_folder(serve, tmp_path):
    for mode, group in ((0o750, "and the group "), (0o700, "")):
        tmp_path.chmod(mode)
        _, body = await said(await serve(), "/v1/reload", method="POST")
        assert (group or "only root") in body["error"]
        assert ("join the group" in body["error"]) == bool(group)


async def test_with_a_token_reading_from_afar_needs_it(serve, monkeypatch):
    api = await serve("sesame")
    from_afar(monkeypatch)
    assert (await said(api, "/v1/status"))[0] == 401
    assert (await said(api, "/healthz"))[0] == 200
    assert (await said(api, "/v1/status", headers=TOKEN))[0] == 200
    assert (await said(api, "/v1/status", headers={**TOKEN, "Host": "edge-1.example.com"}))[
        0
    ] == 200


@pytest.mark.parametrize(
    "host",
    [
        "evil.example",
        "evil.example:80",
        "127.0.0.1.evil.example",
        "localhost.evil",
        "127.0.0.1@evil",
        "0x7f000001",
        "",
    ],
)
async def test_dns_rebinding_host_header_is_refused(api, host):
    assert (await said(api, "/v1/status", headers={"Host": host}))[0] in {400, 403}
    assert (await said(api, "/v1/reload", method="POST", headers={"Host": host}))[0] in {400, 403}
    assert api.node.reloads == 0


@pytest.mark.parametrize(
    "host", ["127.0.0.1", "127.0.0.1:9470", "localhost", "LocalHost:1", "[::1]:9470", "10.0.0.1"]
)
async def test_an_address_or_localhost_is_served(api, host):
    assert (await said(api, "/v1/status", headers={"Host": host}))[0] == 200


@pytest.mark.parametrize(
    "headers",
    [
        {"Origin": "http://evil.example"},
        {"Origin": "null"},
        {"Sec-Fetch-Site": "cross-site"},
        {"Sec-Fetch-Site": "same-site"},
    ],
)
async def test_another_sites_page_is_refused(api, headers):
    assert (await said(api, "/v1/reload", method="POST", headers=headers))[0] == 403
    assert api.node.reloads == 0


@pytest.mark.parametrize(
    ("remote", "here"),
    [
        ("127.0.0.1", True),
        ("127.9.9.9", True),
        ("::1", True),
        ("::ffff:127.0.0.1", True),
        ("10.0.0.1", False),
        ("::ffff:10.0.0.1", False),
        ("fe80::1%eth0", False),
        ("", False),
        (None, False),
        ("x", False),
    ],
)
def test_is_loopback_accepts_only_loopback_addresses(remote, here):
    assert admin.is_loopback(remote or "") is here


# What a client without a token can hold


async def test_anonymous_dashboard_stream_limit_does_not_block_operators(monkeypatch):
    monkeypatch.setattr(page_feed, "STREAMS_MAX", 1)
    monkeypatch.setattr(admin_server, "SHUTDOWN_S", 0.01)

    async def view():
        return cluster_view(facts())

    app = make_app(
        [page_feed.DashboardFeed(SimpleNamespace(view=view, steering_version=int)).add_routes],
        access=partial(with_operator, "sesame"),
    )
    sock = socket.create_server(("127.0.0.1", 0))
    url = f"http://127.0.0.1:{sock.getsockname()[1]}/v1/stream"
    async with (
        serving(app, sock) as server,
        aiohttp.ClientSession(connector=ReaderConnector(server)) as client,
    ):
        pages = [await client.get(url, headers=headers) for headers in ({}, {}, TOKEN)]
        assert [page.status for page in pages] == [200, 503, 200]
        for page in pages:
            page.close()


@contextlib.asynccontextmanager
async def begun(api, head, length):
    """A request whose head the node has read, and whose body it waits for."""
    reader, writer = await asyncio.open_connection("127.0.0.1", api.port)
    with contextlib.closing(writer):
        writer.write(
            b"%b\r\nHost: 127.0.0.1\r\nContent-Length: %d\r\nExpect: 100-continue\r\n\r\n"
            % (head, length)
        )
        assert await reader.readuntil(b"\r\n\r\n") == b"HTTP/1.1 100 Continue\r\n\r\n"
        yield reader, writer


async def metrics_status(api):
    async with api.client.get(f"http://127.0.0.1:{api.port}/metrics") as response:
        return response.status


async def test_requests_that_never_send_their_body_lock_nobody_out(guarded, caplog):
    async with contextlib.AsyncExitStack() as stack:
        for _ in range(2 * admin.REQUESTS_MAX):
            await stack.enter_async_context(begun(guarded, b"GET /version HTTP/1.1", 100))
        assert await metrics_status(guarded) == 200
        assert (await said(guarded, "/v1/status", headers=TOKEN))[0] == 200
        assert (await said(guarded, "/v1/reload", method="POST", headers=TOKEN))[0] == 200
    assert await metrics_status(guarded) == 200
    assert not [record for record in caplog.records if record.exc_info]


@pytest.mark.quick_clock
async def test_a_body_that_does_not_come_gets_408(api, monkeypatch):
    monkeypatch.setattr(admin, "BODY_MAX_S", 0.1)
    async with begun(api, b"GET /version HTTP/1.1", 100) as (reader, _):
        assert (await reader.readline()).startswith(b"HTTP/1.1 408 ")


@pytest.mark.parametrize(
    "headers", [{}, {"Authorization": "Bearer bob's"}], ids=["no token", "a reader's token"]
)
async def test_slow_requests_of_others_lock_out_neither_operators_nor_metrics(
    shared, monkeypatch, headers
):
    monkeypatch.setattr(admin, "REQUESTS_MAX", 1)
    shared.node.gate = asyncio.Event()
    slow = asyncio.create_task(said(shared, "/v1/answers", headers=headers))
    await until(lambda: shared.node.samples)
    assert (await said(shared, "/v1/status", headers=headers))[0] == 503
    assert (await said(shared, "/v1/status", headers=TOKEN))[0] == 200
    assert await metrics_status(shared) == 200
    shared.node.gate.set()
    assert (await slow)[0] == 200


async def test_an_operator_waits_for_one_dry_run_of_others_at_most(shared, monkeypatch):
    running = []
    gate = asyncio.Event()

    async def preview_reload(_, accepted, caller):
        running.append(bool(accepted))
        await gate.wait()
        return ReloadPreview(allowed=True)

    monkeypatch.setattr(Reloads, "_preview", preview_reload)
    requests = [
        asyncio.create_task(said(shared, "/v1/reload?dry_run=yes", method="POST"))
        for _ in range(10)
    ]
    await until(lambda: running)
    requests.append(
        asyncio.create_task(
            said(shared, "/v1/reload?dry_run=yes&accept=a", method="POST", headers=TOKEN)
        )
    )
    await until(lambda: True in running)
    assert running == [False, True]
    gate.set()
    assert [status for status, _ in await asyncio.gather(*requests)] == [200] * 11


@pytest.mark.parametrize(("headers", "served"), [({}, 16), (TOKEN, 64)], ids=["reader", "operator"])
async def test_only_some_of_a_readers_requests_wait_for_an_expensive_route(
    shared, monkeypatch, caplog, headers, served
):
    """16 are enough for as many dashboards, which all ask for their map after a change."""
    gate = asyncio.Event()

    async def preview_reload(_, accepted, caller):
        await gate.wait()
        return ReloadPreview(allowed=True)

    monkeypatch.setattr(Reloads, "_preview", preview_reload)
    requests = [
        asyncio.create_task(said(shared, "/v1/reload?dry_run=yes", method="POST", headers=headers))
        for _ in range(70)
    ]
    await until(lambda: sum(request.done() for request in requests) >= 70 - served)
    assert (await said(shared, "/v1/status"))[0] == 200
    gate.set()
    statuses = [status for status, _ in await asyncio.gather(*requests)]
    assert (statuses.count(200), statuses.count(503)) == (served, 70 - served)
    assert caplog.text.count("limit reached") == 1
    assert (await said(shared, "/v1/reload?dry_run=yes", method="POST", headers=headers))[0] == 200


@pytest.mark.parametrize("revoked", [True, False])
async def test_a_token_must_still_be_valid_when_the_body_is_complete(serve, revoked):
    accounts = {"ada": Operator(operators.fingerprint("ada's"), "operate")}
    api = await serve("sesame", access=lambda: AdminAccess(dict(accounts)))
    async with begun(api, b"POST /v1/reload HTTP/1.1\r\nAuthorization: Bearer ada's", 2) as (
        reader,
        writer,
    ):
        if revoked:
            accounts.clear()
        writer.write(b"{}")
        assert (await reader.readline()).startswith(
            b"HTTP/1.1 401 " if revoked else b"HTTP/1.1 200 "
        )
    assert api.node.reloads == (0 if revoked else 1)


async def test_no_body_is_decompressed(guarded, monkeypatch):
    decompressors = []
    monkeypatch.setattr(zlib, "decompressobj", lambda *_, **__: decompressors.append(1))
    body = gzip.compress(b'{"token": "sesame"}')
    fields = {"Content-Encoding": "gzip"}
    assert (await said(guarded, "/version", data=body, headers=fields))[0] == 415
    assert (await said(guarded, "/nothing", method="POST", data=body, headers=fields))[0] == 401
    assert not decompressors


async def test_malformed_requests_do_not_fill_the_log(api, caplog):
    chunked = b"GET /version HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n"
    for data in (b"GET / HTTP/1.1\r\nno colon\r\n\r\n", chunked + b"zz\r\n"):
        reader, writer = await asyncio.open_connection("127.0.0.1", api.port)
        writer.write(data)
        assert (await reader.read())[9:12] == b"400"
        writer.close()
    assert not caplog.records
