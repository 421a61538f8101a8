"""The login step in one region, over HTTP/1.1 and HTTP/2."""

import asyncio
from dataclasses import replace

import pytest

from gslb.balancer.proxy.auth.logins import Logins
from gslb.balancer.proxy.auth.subrequest import BODY_BYTES_MAX
from gslb.model import (
    BasicAuth,
    ConcurrencyLimit,
    CorsRule,
    HeadEdits,
    Limits,
    Queue,
    RateLimit,
    Redirect,
    Respond,
    Route,
    ServerTls,
    Split,
    State,
    Status,
    Timeouts,
    World,
)
from gslb.model.passwords import parse_users
from gslb.model.routes import ErrorPage, Mirror
from tests.integration.balancer.proxy.auth.sign_on_server import (
    LOGGED_IN,
    SSO,
    SignOn,
    guarded,
    response,
)
from tests.integration.balancer.proxy.configured_region import INSIDE, Region
from tests.integration.balancer.proxy.connection_logins import authenticate_connections, negotiate
from tests.integration.balancer.proxy.frontdoor_cluster import WWW, abort, request
from tests.support.clocks.async_wait import until
from tests.support.http.http2_server import serving
from tests.support.measuring.cycles import no_cycles
from tests.support.proxy.passwords import authorization, sha1_line
from tests.support.proxy.proxy_harness import (
    fields_of,
    one_response,
    parsed,
    plan_of,
    pool_of,
    read_head,
    talk,
)

pytestmark = pytest.mark.quick_clock

BASIC = BasicAuth("/htpasswd")
COOKIE = "Cookie: session=alice"
RENEWED = "Set-Cookie: session=renewed"
PAGE = {"accept": "text/html,*/*"}
ALICE = {"authorization": authorization("alice", "right").decode()}
UPGRADE = "Connection: upgrade", "Upgrade: websocket"
CHUNKS = "Transfer-Encoding: chunked"


class Site(Region):
    """A region with the pools `web`, `copy` and `sso`."""

    async def run(self, *routes, **settings):
        self.sign_on = SignOn()
        self.sso = await self._backend(self.sign_on)
        self.copy = await self._backend()
        await super().run(*(routes or [guarded()]), **settings)
        self.proxy = self.running.proxy
        self.cleanup.push_async_callback(self._stop_hashing)
        self.proxy.passwords.set_users({BASIC.file: parse_users(sha1_line("alice", "right")).users})

    async def _stop_hashing(self):
        """Wait for the end of the child process, which must not outlive the event loop."""
        self.proxy.passwords.close()
        await until(
            lambda: all(task.get_name() != "hashing passwords" for task in asyncio.all_tasks())
        )

    def plan(self, *routes, sso=lambda pool: pool, web=lambda pool: pool, **balancer):
        pools = sso(pool_of([self.sso], "sso")), pool_of([self.copy], "copy")
        return plan_of(*pools, web(pool_of([self.server])), routes=routes, **balancer)

    def reload(self, *routes):
        self.proxy.swap(World(replace(self.plan(*routes), generation=2), Status()))

    async def waiting(self, coroutine):
        """Start a request, and return its task once the sign-on server has the subrequest."""
        self.sign_on.may_answer.clear()
        task = asyncio.ensure_future(coroutine)
        await until(lambda: self.sso.heads)
        return task


@pytest.fixture(params=[False, True], ids=["http1", "http2"])
async def site(request, tmp_path, start, backend):
    new_site = Site(tmp_path, start, backend, request.param)
    async with new_site.cleanup:
        yield new_site


@pytest.fixture
async def http1(tmp_path, start, backend):
    new_site = Site(tmp_path, start, backend, is_http2=False)
    async with new_site.cleanup:
        yield new_site


@pytest.fixture
async def http2_site(tmp_path, start, backend):
    new_site = Site(tmp_path, start, backend, is_http2=True)
    async with new_site.cleanup:
        yield new_site


# The subrequest


async def test_a_login_of_the_subrequests_connection_admits_nobody_else(start, backend):
    sso, web = await backend(authenticate_connections), await backend()
    proxy = await start(plan_of(pool_of([sso], "sso"), pool_of([web]), routes=(guarded(),)))
    get = b"GET / HTTP/1.1\r\nHost: a\r\n%bConnection: close\r\n\r\n"
    logins = 2 * (b"", negotiate("alice"), b"")
    statuses = [parsed(await talk(proxy.port, get % login)).status for login in logins]
    assert statuses == 2 * [401, 200, 401]
    assert len(web.heads) == 2


async def test_a_subrequest_with_a_ticket_is_retried_like_any_other(start, backend):
    async def drop(_backend, reader, writer):
        await read_head(reader)
        writer.close()

    dropping, sso = await backend(drop), await backend(authenticate_connections)
    pools = pool_of([dropping, sso], "sso"), pool_of([await backend()])
    proxy = await start(plan_of(*pools, routes=(guarded(),)))
    get = b"GET / HTTP/1.1\r\nHost: a\r\n%bConnection: close\r\n\r\n"
    logins = negotiate("alice"), negotiate("alice"), b""
    statuses = [parsed(await talk(proxy.port, get % login)).status for login in logins]
    assert statuses == [200, 200, 401]


async def test_the_subrequest_has_the_clients_fields_and_our_own_account_of_the_request(site):
    await site.run(trusted_proxies=(INSIDE,))
    sent = {
        "x-forwarded-for": "198.51.100.1, 192.0.2.7",
        "x-forwarded-uri": "/public",
        "x-forwarded-method": "GET",
        "x-original-url": "http://other/",
        "x-user": "root",
        "content-type": "text/plain",
        "authorization": "Bearer t",
        **LOGGED_IN,
    }
    assert await site.status("/a?b=c", sent, body=[b"hello"]) == 200
    [head] = site.sso.heads
    fields = fields_of(head)
    assert head.startswith(b"GET /auth?app=1 HTTP/1.1\r\n")
    assert fields.pop("x-request-id") == fields_of(site.server.heads[0])["x-request-id"]
    assert fields == {
        "host": WWW,
        "authorization": "Bearer t",
        "cookie": "session=alice",
        "x-forwarded-method": "POST",
        "x-forwarded-proto": "http",
        "x-forwarded-host": WWW,
        "x-forwarded-uri": "/a?b=c",
        "x-forwarded-for": "192.0.2.7",
        "x-real-ip": "192.0.2.7",
    }
    assert site.server.bodies == [b"hello"]


@pytest.mark.parametrize("path", ["/admin/a", "/ADMIN/a"])
async def test_a_client_cannot_send_the_sign_on_server_a_field_that_the_route_sets(site, path):
    fields = ("X-Port", "443"), ("Authorization", "Bearer own"), ("Cookie", "own=1")
    edits = HeadEdits(set=fields, remove=("X-Api-Key",))
    await site.run(guarded(path="/admin/*", request_fields=edits), Route("web"))
    credentials = {"authorization": "Bearer t", "x-api-key": "k", **LOGGED_IN}
    assert await site.status(path, {"x-port": "5000", **credentials}) == 200
    asked = fields_of(site.sso.heads[0])
    assert "x-port" not in asked
    assert asked.items() >= credentials.items()


async def test_the_subrequest_has_its_own_fields_in_place_of_the_clients(site):
    fields = ("X-Original-URL", "{scheme}://{host}{target}"), ("X-Group", "{query:group}")
    await site.run(guarded(replace(SSO, subrequest_headers=fields), path="/a"), guarded())
    forged = {"x-original-url": "http://a/open", "x_original_url": "/open", "x_group": "admins"}
    assert await site.status("/a?b=c", forged | LOGGED_IN) == 200
    asked = site.sso.heads[0].lower()
    assert (asked.count(b"original"), b"group" in asked) == (1, False)
    assert fields_of(asked)["x-original-url"] == f"http://{WWW}/a?b=c"
    assert await site.status("/other", forged | LOGGED_IN) == 200
    assert b"group" not in site.sso.heads[1].lower()


async def test_sign_in_with_variables_gets_no_further_parameter(site):
    await site.run(guarded(replace(SSO, sign_in="http://v.test/?url={scheme}://{host}{target}")))
    reply = await site.ask("/a?b", PAGE)
    assert reply.fields["location"] == f"http://v.test/?url=http://{WWW}/a%3Fb"


async def test_subrequests_share_a_connection_and_a_challenge_counts_against_nobody(site):
    await site.run()
    assert [await site.status("/", fields) for fields in ({}, LOGGED_IN, {})] == [401, 200, 401]
    assert site.sso.connections == 1
    counts = {
        (pool, code): site.running.count("gslb_http_requests_total", pool=pool, code=code)
        for pool in ("sso", "web")
        for code in ("2xx", "4xx", "5xx")
    }
    assert {key for key in counts if counts[key]} == {("sso", "2xx"), ("web", "2xx")}
    assert site.running.count("gslb_http_refused_total", code="401") == 2


async def test_a_subrequest_is_retried_at_another_server(site, refusing_port):
    await site.run(sso=lambda _: pool_of([refusing_port, site.sso], "sso"))
    assert [await site.status("/", LOGGED_IN) for _ in range(2)] == [200, 200]
    assert site.running.count("gslb_http_retries_total", pool="sso") >= 1


async def test_a_sign_on_pool_may_have_tls(http1, backend, context):
    secure = await backend(SignOn(), tls=context)
    tls = ServerTls(verify=False)
    await http1.run(sso=lambda _: replace(pool_of([secure], "sso"), tls=tls))
    assert [await http1.status("/", fields) for fields in ({}, LOGGED_IN)] == [401, 200]


async def test_a_sign_on_pool_may_have_http2(http1, backend):
    async def admit(call):
        call.head(fields=[("x-user", "bob")])
        await call.send(b"welcome")

    server = await backend(serving(admit))
    await http1.run(sso=lambda _: replace(pool_of([server], "sso"), http2=True))
    assert await http1.status("/") == 200
    assert fields_of(http1.server.heads[0])["x-user"] == "bob"


async def test_subrequests_wait_in_the_queue_of_their_pool(site):
    await site.run(
        sso=lambda _: replace(pool_of([site.sso], "sso", max_connections=1), queue=Queue())
    )
    first = await site.waiting(site.status("/", LOGGED_IN))
    second = asyncio.ensure_future(site.status("/"))
    await until(lambda: site.proxy.pools["sso"].queue.size)
    site.sign_on.may_answer.set()
    assert (await first, await second, site.sso.connections) == (200, 401, 1)


# Identity


async def test_only_the_listed_fields_are_copied_and_no_client_can_send_them(site):
    copied = HeadEdits(set=(("X-Webauth", "{header:X-User}"),))
    open_route = Route("web", path="/open", identity_fields=("X-User",), request_fields=copied)
    await site.run(open_route, guarded(request_fields=copied))
    forged = {"x-user": "root", "x_user": "root", "x.user": "root", **LOGGED_IN}
    assert [await site.status(path, forged) for path in ("/", "/open")] == [200, 200]
    admitted, opened = site.server.heads
    assert b"root" not in admitted + opened
    assert [fields_of(admitted).get(name) for name in ("x-user", "x-webauth", "x-other")] == [
        "alice",
        "alice",
        None,
    ]
    assert len(site.sso.heads) == 1


async def test_connection_cannot_drop_the_identity(http1):
    await http1.run()
    assert await http1.status("/", {"connection": "X-User", **LOGGED_IN}) == 200
    assert fields_of(http1.server.heads[0])["x-user"] == "alice"


@pytest.mark.parametrize("path", ["/", "/open"])
@pytest.mark.parametrize("body", ["at once", "buffered", "spooled", "streamed"])
async def test_trailers_name_no_user(http1, path, body):
    settings = {"identity_fields": ("X-User",), "buffer": body != "streamed"}
    await http1.run(Route("web", path="/open", **settings), guarded(**settings))
    reader, writer = await http1.connect()
    head = request("POST", COOKIE, CHUNKS, "Expect: 100-continue", target=path)
    size = 3 << 20 if body == "spooled" else 5
    chunks = b"%x\r\n%b\r\n0\r\nX_User: root\r\nX-Sum: 1\r\n\r\n" % (size, bytes(size))

    async def record(backend, reader, writer):
        backend.heads.append(await read_head(reader))
        await reader.readexactly(size)
        backend.bodies.append(await reader.readuntil(b"X-Sum: 1\r\n\r\n"))
        writer.write(backend.reply)

    http1.server.handler = record
    if body == "at once":
        writer.write(head + chunks)
    else:
        writer.write(head)
        await (until(lambda: http1.server.heads) if body == "streamed" else one_response(reader))
        writer.write(chunks)
    assert (await one_response(reader))[0] == 200
    assert http1.server.bodies[0].endswith(b"\r\n0\r\nX-Sum: 1\r\n\r\n")


async def test_the_trailers_of_http2_name_no_user(http2_site):
    async def record(backend, reader, writer):
        backend.bodies.append(await reader.readuntil(b"x-sum: 1\r\n\r\n"))
        writer.write(backend.reply)

    await http2_site.run(handler=record)
    client = await http2_site.connect()
    stream = client.request(method="POST", headers=[*LOGGED_IN.items()], end=False)
    await client.send(stream, b"a", end=False)
    client.h2.send_headers(stream, [("x-user", "root"), ("x-sum", "1")], end_stream=True)
    client.flush()
    assert (await client.reply(stream)).status == 200
    assert b"root" not in http2_site.server.bodies[0]


async def test_another_spelling_of_a_path_needs_its_login(site):
    await site.run(guarded(path="/admin/*"), Route("web"))
    assert await site.status("/x/..;/ADMIN/a") == 401
    assert await site.status("/ADMIN/a", {"x-user": "root", **LOGGED_IN}) == 200
    assert fields_of(site.server.heads[0])["x-user"] == "alice"
    assert (await site.status("/other"), len(site.sso.heads)) == (200, 2)


# Refusals


@pytest.mark.parametrize(
    ("sign_in", "target", "location"),
    [
        ("/sso/start", "/a%20b?c=d&e", "/sso/start?rd=/a%2520b%3Fc%3Dd%26e"),
        ("/sso/start?x=1", "//evil.test/", f"/sso/start?x=1&rd=http%3A//{WWW}//evil.test/"),
        ("https://sso.test/", "/a", f"https://sso.test/?rd=http%3A//{WWW}/a"),
        ("/sso/start", "/?" + "&" * 4000, "/sso/start"),
    ],
    ids=["path", "like another host", "URL", "too long"],
)
async def test_a_page_is_sent_to_sign_in(site, sign_in, target, location):
    await site.run(guarded(replace(SSO, sign_in=sign_in)))
    reply = await site.ask(target, PAGE)
    assert (reply.status, reply.fields["location"]) == (302, location)
    assert reply.fields["cache-control"] == "no-store"


async def test_any_other_refusal_is_passed_on_and_reaches_no_server_or_mirror(site):
    cors = CorsRule(origins=("https://app.test",))
    await site.run(guarded(mirror=Mirror("copy"), cors=cors))
    for reply in (
        await site.ask("/", {"origin": "https://app.test"}),
        await site.ask("/", {"origin": "https://app.test", **PAGE}, method="POST"),
    ):
        assert (reply.status, reply.body, reply.fields["www-authenticate"]) == (
            401,
            b"log in",
            "Bearer",
        )
        assert reply.fields["access-control-allow-origin"] == "https://app.test"
    site.sign_on.reply = b"HTTP/1.1 403 -\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nno\r\n0\r\n\r\n"
    reply = await site.ask("/", PAGE)
    assert (reply.status, reply.body) == (403, b"no")

    site.sign_on.reply = None
    assert await site.status("/admitted", LOGGED_IN) == 200
    await until(lambda: site.copy.heads)
    assert [head.split()[1] for head in site.server.heads + site.copy.heads] == [b"/admitted"] * 2


async def test_a_refused_head_and_pipelined_requests_keep_their_order(http1):
    await http1.run()
    reader, writer = await http1.connect()
    writer.write(
        request("HEAD") + request("PUT", COOKIE, body=b"a") + request() + request("GET", COOKIE)
    )
    statuses = [(await one_response(reader, method))[0] for method in ("HEAD", "PUT", "GET", "GET")]
    assert statuses == [401, 200, 401, 200]


@pytest.mark.parametrize("action", [Respond(200, b"secret"), Redirect("/secret")])
async def test_a_fixed_response_or_a_redirect_needs_the_login(site, action):
    await site.run(guarded(pool="", action=action))
    assert await site.status("/") == 401
    assert await site.status("/", body=[b"a"], ends=False) == 401
    assert await site.status("/", LOGGED_IN) == action.status


@pytest.mark.parametrize(
    ("reply", "status", "error"),
    [
        (b"nonsense\r\n\r\n", 502, "sign_on_failed"),
        (b"HTTP/1.1 200 -\r\nContent-Length: 9\r\n\r\npart", 502, "sign_on_failed"),
        (b"HTTP/1.1 101 -\r\nConnection: upgrade\r\nUpgrade: a\r\n\r\n", 502, "sign_on_failed"),
        (b"HTTP/1.1 100 -\r\n\r\n", 502, "sign_on_failed"),
        (response(403, body=bytes(BODY_BYTES_MAX + 1)), 502, "sign_on_failed"),
        (response(403, body=bytes(BODY_BYTES_MAX)), 403, None),
        (response(500), 500, None),
    ],
    ids=["invalid", "stalls", "switches", "hangs", "too large", "largest", "fails"],
)
async def test_a_broken_sign_on_server_admits_nobody(http1, reply, status, error):
    await http1.run(timeouts=Timeouts(first_byte_s=0.5, idle_s=0.5))
    http1.sign_on.reply = reply
    answer = await http1.ask("/", LOGGED_IN)
    assert (answer.status, answer.fields.get("x-gslb-error"), answer.interim) == (status, error, [])
    assert not http1.server.connections


@pytest.mark.parametrize("is_known", [False, True])
async def test_a_lost_sign_on_pool_admits_nobody(site, is_known):
    await site.run()
    await site.sso.stop()
    if is_known:
        site.proxy.swap(World(site.running.plan, Status(servers={"sso/sso-1": State.DOWN})))
    for reply in await site.ask("/", LOGGED_IN), await site.ask("/", body=[], ends=False):
        assert (reply.status, reply.fields["x-gslb-error"]) == (503, "sign_on_unavailable")
    assert not site.server.connections


async def test_a_bug_in_a_login_admits_nobody(site, bug):
    await site.run()
    bug(Logins, "_judge_response")
    assert (await site.status("/", LOGGED_IN), site.server.connections) == (500, 0)


# Passwords


async def test_a_password_is_demanded_and_checked(site):
    page = ErrorPage(b"text/html", b"<p>who?")
    await site.run(guarded(BASIC, error_pages=((401, page),)))
    for fields in {}, {"authorization": authorization("alice", "wrong").decode()}:
        reply = await site.ask("/", fields)
        assert (reply.status, reply.body, reply.fields["cache-control"]) == (
            401,
            page.body,
            "no-store",
        )
        assert reply.fields["www-authenticate"].startswith("Basic realm=")
    assert await site.status("/", ALICE, body=[b"hello"]) == 200
    assert await site.status("/", ALICE) == 200
    assert site.server.bodies == [b"hello", b""]

    site.proxy.passwords.set_users({})
    reply = await site.ask("/", ALICE)
    assert (reply.status, reply.fields["x-gslb-error"]) == (503, "passwords_unavailable")


async def test_a_grpc_call_without_a_password_is_unauthenticated(http2_site):
    await http2_site.run(guarded(BASIC))
    reply = await http2_site.ask("/a.B/C", {"content-type": "application/grpc"}, body=[])
    assert (reply.status, reply.fields["grpc-status"]) == (200, "16")


async def test_a_path_that_may_belong_to_two_routes_needs_both_logins(site):
    await site.run(guarded(BASIC, path="/admin/*"), guarded())
    credentials = ALICE, LOGGED_IN, ALICE | LOGGED_IN
    statuses = [await site.status("/ADMIN/a", one, body=[b"a"]) for one in credentials]
    assert (statuses, site.server.bodies, len(site.sso.heads)) == ([401, 401, 200], [b"a"], 3)


async def test_a_login_without_room_in_the_queue_is_no_server_error(http1, monkeypatch):
    monkeypatch.setattr("gslb.balancer.proxy.auth.passwords.WAITING_PER_NAME_MAX", 0)
    await http1.run(guarded(BASIC))
    reply = await http1.ask("/", ALICE)
    assert (reply.status, reply.fields["retry-after"]) == (429, "1")


# Cookies


@pytest.mark.parametrize(
    ("caching", "control"),
    [
        ((), "private"),
        (("Cache-Control: no-store",), "no-store"),
        (
            ("Cache-Control: public, max-age=60, s-maxage=600", "CDN-Cache-Control: max-age=600"),
            "private, max-age=60",
        ),
    ],
)
async def test_a_renewed_cookie_reaches_the_client_and_no_shared_cache(http1, caching, control):
    await http1.run(reply=response(200, "Set-Cookie: own=1", *caching))
    http1.sign_on.lines = RENEWED, "set-cookie: part=2"
    fields = (await http1.ask("/", LOGGED_IN)).fields
    assert fields["set-cookie"] == "session=renewed, part=2, own=1"
    assert (fields["cache-control"], fields.get("cdn-cache-control")) == (control, None)


async def test_our_own_responses_have_the_cookie_once(site):
    await site.run(guarded(pool="", path="/fixed", action=Respond(200)), guarded())
    await site.server.stop()
    site.sign_on.lines = (RENEWED,)
    asked = ("/fixed", LOGGED_IN), ("/", LOGGED_IN), ("/", PAGE), ("/", {})
    replies = [await site.ask(*one) for one in asked]
    assert [reply.status for reply in replies] == [200, 502, 302, 401]
    assert {reply.fields["set-cookie"] for reply in replies} == {"session=renewed"}


async def test_a_websocket_needs_the_login_and_gets_the_cookie(http1):
    async def echo(backend, reader, writer):
        backend.heads.append(await read_head(reader))
        writer.write(b"HTTP/1.1 101 -\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n")
        writer.write(await reader.readexactly(2))

    await http1.run(handler=echo)
    http1.sign_on.lines = (RENEWED,)
    reader, writer = await http1.connect()
    writer.write(request("GET", *UPGRADE, "Accept: text/html"))
    assert (await one_response(reader))[0] == 401
    writer.write(request("GET", *UPGRADE, COOKIE) + b"\x81\x00")
    status, fields, _ = await one_response(reader)
    assert (status, fields["set-cookie"]) == (101, "session=renewed")
    assert await reader.readexactly(2) == b"\x81\x00"
    assert "upgrade" not in fields_of(http1.sso.heads[1])


# Uploads


@pytest.mark.parametrize("auth", [SSO, BASIC], ids=["forward", "basic"])
async def test_an_upload_is_refused_before_its_body_is_asked_for(site, auth):
    await site.run(guarded(auth))
    fields = {"expect": "100-continue", "content-length": "1000000"}
    reply = await site.ask("/", fields, body=[], ends=False)
    assert (reply.status, reply.interim) == (401, [])


@pytest.mark.parametrize("buffer", [True, False])
@pytest.mark.parametrize("size", [5, 3 << 20])
async def test_an_upload_is_judged_once(site, buffer, size):
    await site.run(guarded(buffer=buffer))
    body = bytes(range(256)) * (size // 256) + b"hello"
    fields = {"expect": "100-continue", "content-length": str(len(body)), **LOGGED_IN}
    reply = await site.ask("/", fields, body=[body])
    assert (reply.status, len(site.sso.heads), site.server.bodies) == (200, 1, [body])
    assert fields_of(site.server.heads[0])["x-user"] == "alice"


# Limits


def limited(count):
    return Limits(
        rates={"few": RateLimit("few", key="all", count=count, period_s=3600.0, burst=count)}
    )


@pytest.mark.parametrize("upload", [{}, {"body": [bytes(100_000)]}], ids=["GET", "upload"])
@pytest.mark.parametrize("path", ["/login", "/LOGIN"])
async def test_a_rate_limit_protects_the_login_and_counts_each_request_once(site, upload, path):
    await site.run(guarded(path="/login", limits=("few",)), Route("web"), limits=limited(2))
    assert [await site.status(path, LOGGED_IN, **upload) for _ in range(2)] == [200, 200]
    refused = {"body": [], "ends": False} if upload else {}
    assert (await site.status(path, LOGGED_IN, **refused), len(site.sso.heads)) == (429, 2)


async def test_the_limit_of_a_splits_pool_still_applies(site):
    split = guarded(pool="", action=Split((("web", 1_000), ("copy", 1))))
    await site.run(split, web=lambda pool: replace(pool, limits=("few",)), limits=limited(1))
    assert [await site.status("/", LOGGED_IN) for _ in range(2)] == [200, 429]


async def test_a_request_takes_no_room_under_a_concurrency_limit_while_it_waits(site):
    limits = Limits(concurrency={"one": ConcurrencyLimit("one", 1)}, for_all=("one",))
    await site.run(Route("web", path="/open"), guarded(), limits=limits)
    first = await site.waiting(site.status("/", LOGGED_IN))
    assert await site.status("/open") == 200
    site.sign_on.may_answer.set()
    assert await first == 200


# While it waits


@pytest.mark.parametrize(
    ("route", "status", "asked"),
    [
        (guarded(pool="copy"), 200, 1),
        (guarded(replace(SSO, path="/new")), 200, 2),
        (guarded(BASIC), 401, 1),
        (Route("web", path="/other"), 404, 1),
    ],
    ids=["another pool", "another login", "a password", "no route"],
)
async def test_the_routes_of_a_reload_apply_to_a_request_that_waits(site, route, status, asked):
    await site.run()
    task = await site.waiting(site.status("/", LOGGED_IN))
    site.reload(route)
    site.sign_on.may_answer.set()
    assert (await task, len(site.sso.heads)) == (status, asked)
    assert len(site.copy.heads) == (route.pool == "copy")


async def test_a_client_that_leaves_frees_the_sign_on_server(http1):
    await http1.run()
    http1.sign_on.may_answer.clear()
    _, writer = await http1.connect()
    writer.write(request("GET", COOKIE))
    await until(lambda: http1.sso.heads)
    state = http1.proxy.pools["sso"].state
    assert state.active("sso-1") == 1
    abort(writer)
    await until(lambda: not state.active("sso-1"))
    http1.sign_on.may_answer.set()
    assert await http1.status("/next", LOGGED_IN) == 200
    assert len(http1.server.heads) == 1


async def test_no_end_of_a_login_leaves_a_reference_cycle(http1):
    await http1.run(guarded(BASIC, path="/basic"), guarded(), timeouts=Timeouts(first_byte_s=0.5))
    with no_cycles():
        for path, fields in ("/", LOGGED_IN), ("/", PAGE), ("/", {}), ("/basic", ALICE):
            await http1.ask(path, {"connection": "close", **fields})
            await http1.ask(path, {"connection": "close", **fields}, body=[bytes(300_000)])
        http1.sign_on.may_answer.clear()
        assert await http1.status("/", {"connection": "close"}) == 502
        _, writer = await http1.connect()
        writer.write(request("POST", CHUNKS))
        await until(lambda: http1.proxy.pools["sso"].state.active("sso-1"))
        abort(writer)
        await http1.sso.stop()
        assert await http1.status("/", {"connection": "close"}) == 503
        await http1.cleanup.aclose()
        await until(lambda: not http1.proxy.active)
