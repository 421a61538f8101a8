"""What a web site needs of its routes: CORS, redirects, cookies, `when`, and error pages."""

import pytest

from gslb.errors import ConfigError
from tests.integration.balancer.proxy.configured_region import WWW, Region, route

pytestmark = pytest.mark.quick_clock

APP = "https://app.example.com"
CORS = {"origins": [APP], "credentials": True, "expose_headers": ["X-Total"]}
PREFLIGHT = {
    "origin": APP,
    "access-control-request-method": "PUT",
    "access-control-request-headers": "authorization,content-type",
}
OTHER_ORIGINS = "http://app.example.com", f"{APP}.example.org", f"{APP}:444", "null"
IMMUTABLE = {"set": {"Cache-Control": "immutable"}, "when": "success"}


@pytest.fixture(params=[False, True], ids=["http1", "http2"])
async def region(request, tmp_path, start, backend):
    new_region = Region(tmp_path, start, backend, request.param)
    async with new_region.cleanup:
        yield new_region


def response(status, *lines):
    return "\r\n".join((f"HTTP/1.1 {status} X", "Content-Length: 0", *lines, "\r\n")).encode()


def cors_of(reply):
    prefix = "access-control-"
    fields = reply.fields.items()
    return {name.removeprefix(prefix): value for name, value in fields if name.startswith(prefix)}


# CORS


async def test_a_preflight_is_answered_without_the_server(region):
    await region.run(route("/*", cors=CORS))
    reply = await region.ask("/", PREFLIGHT, method="OPTIONS")
    assert (reply.status, region.server.heads) == (204, [])
    assert cors_of(reply) == {
        "allow-origin": APP,
        "allow-credentials": "true",
        "allow-methods": "PUT",
        "allow-headers": "authorization,content-type",
        "expose-headers": "X-Total",
        "max-age": "600",
    }
    assert reply.fields["vary"].lower() == ", ".join(PREFLIGHT)


async def test_a_preflight_allows_only_the_listed_methods_and_headers(region):
    await region.run(route("/*", cors=CORS | {"methods": "DELETE", "headers": ["X-A", "X-B"]}))
    fields = cors_of(await region.ask("/", PREFLIGHT, method="OPTIONS"))
    assert (fields["allow-methods"], fields["allow-headers"]) == ("DELETE", "X-A, X-B")


async def test_other_origins_get_no_grant_even_from_the_server(region):
    await region.run(route("/*", cors=CORS), reply=response(200, "access-control-allow-origin: *"))
    for origin in OTHER_ORIGINS:
        for method in "OPTIONS", "PUT":
            reply = await region.ask("/", PREFLIGHT | {"origin": origin}, method=method)
            assert cors_of(reply) == {}, (origin, method)
    assert cors_of(await region.ask("/", {"origin": APP}))["allow-origin"] == APP


async def test_a_response_to_a_request_without_an_origin_varies_too(region):
    await region.run(route("/*", cors=CORS), reply=response(200, "Vary: X-Origin"))
    reply = await region.ask("/")
    assert (cors_of(reply), "Origin" in reply.fields["vary"].split(", ")) == ({}, True)


async def test_a_response_for_all_origins_is_always_the_same(region):
    await region.run(route("/*", cors={"origins": "*"}))
    for headers in {}, {"origin": APP}:
        reply = await region.ask("/", headers)
        assert (cors_of(reply), reply.fields.get("vary")) == ({"allow-origin": "*"}, None)


async def test_an_options_request_that_is_no_preflight_reaches_the_server(region):
    await region.run(route("/*", cors=CORS))
    assert await region.status("/", {"origin": APP}, method="OPTIONS") == 200


async def test_a_preflight_gets_the_route_of_the_method_that_it_announces(region):
    writes = {"match": {"method": "PUT"}, "pool": "web", "cors": CORS}
    await region.run(writes, route("/*"))
    assert await region.status("/", PREFLIGHT, method="OPTIONS") == 204
    other = PREFLIGHT | {"access-control-request-method": "DELETE"}
    assert await region.status("/", other, method="OPTIONS") == 200
    assert len(region.server.heads) == 1


async def test_a_preflight_gets_the_headers_of_its_route_but_keeps_its_own(region):
    private = "Access-Control-Allow-Private-Network"
    rules = {"set": {private: "true", "Vary": "Cookie"}, "remove": ["Access-Control-Allow-Methods"]}
    await region.run(route("/*", cors=CORS, response_headers=rules))
    reply = await region.ask("/", PREFLIGHT, method="OPTIONS")
    assert (
        cors_of(reply).items() >= {"allow-private-network": "true", "allow-methods": "PUT"}.items()
    )
    assert reply.fields["vary"].lower() == ", ".join(PREFLIGHT)


async def test_a_page_can_read_the_responses_of_gslb(region):
    teapot = {"match": {"path": "/tea"}, "respond": {"status": 418, "body": "a"}, "cors": CORS}
    await region.run(teapot, route("/*", cors=CORS, allow=["10.0.0.0/8"]))
    for path, status in {"/tea": 418, "/": 403}.items():
        reply = await region.ask(path, {"origin": APP})
        assert (reply.status, cors_of(reply)["allow-origin"]) == (status, APP)
    assert await region.status("/", PREFLIGHT, method="OPTIONS") == 403


@pytest.mark.parametrize(
    "written",
    ["HTTPS://App.Example.com:443/", "HTTPS://*.Example.com:443/", "capacitor://localhost"],
)
async def test_origins_are_compared_as_browsers_write_them(region, written):
    await region.run(route("/*", cors={"origins": written}))
    origin = APP if "Example" in written else written
    assert cors_of(await region.ask("/", {"origin": origin})) == {"allow-origin": origin}


@pytest.mark.parametrize(
    ("cors", "message"),
    [
        ({"origins": ["*"], "credentials": True}, "any site read the data"),
        ({"origins": ["*", APP]}, "includes all other"),
        ({"origins": ["null"]}, "any site can send"),
        ({"origins": ["https://*example.com"]}, "only for the first labels"),
        ({"origins": ["https://a.*.example.com"]}, "only for the first labels"),
        ({"origins": ["https://a.example.com:443:*"]}, "only for the first labels"),
        ({"origins": ["https://*.192.0.2.1"]}, "only for the first labels"),
        ({"origins": ["https://*"]}, "only for the first labels"),
        ({"origins": ["https://*.com"]}, "sites of strangers"),
        ({"origins": ["https://*.com.:*"]}, "sites of strangers"),
        ({"origins": [f"{APP}/shop"]}, "more than scheme, host and port"),
        ({"origins": ["app.example.com"]}, "not an http or https URL"),
    ],
)
async def test_origins_that_are_unsafe_or_never_match_are_refused(region, cors, message):
    with pytest.raises(ConfigError, match=message):
        await region.run(route("/*", cors=cors))


# Groups in redirects


def moved(regex, to):
    return {"match": {"path": {"regex": regex}}, "redirect": {"to": to}}


@pytest.mark.parametrize(
    ("regex", "to", "path", "location"),
    [
        ("/blog/(.*)", f"{APP}/{{1}}?{{query}}", "/blog/a%2Fb%20c?d=1", f"{APP}/a%2Fb%20c?d=1"),
        ("/(\\d+)/(\\w+)(/x)?", "/{2}/{1}{3}", "/2026/news", "/news/2026"),
        ("/blog/(.*)", "/new/{1}", "/%62log/a", "/new/a"),
        ("/blog/(.*)", "/new/{1}", "/blog/../blog/a", "/new/a"),
        ("/blog/(.*)", "/new/{1}", "/blog/a%0d%0aX-A:%201", "/new/a%0d%0aX-A:%201"),
        ("/blog/(.*)", "/new/{1}", "/%62log/a%0d%0aX", "/new/a%0D%0AX"),
        ("/blog(.*)", f"{APP}{{1}}", "/blog/a", f"{APP}/a"),
        ("/blog(.*)", f"{APP}{{1}}", "/blog.example.org", f"{APP}/.example.org"),
        ("/blog(x?)(.*)", f"{APP}{{1}}{{2}}", "/blog@example.org", f"{APP}/@example.org"),
        ("/blog(.*)", "{1}", "/blog//example.org", "/example.org"),
        ("/blog/(.*)", "/{1}", "/%62log/%5cexample.org", "/%5Cexample.org"),
        ("/(faq)", "/help#{1}", "/faq", "/help#faq"),
        ("/(.*)", f"{APP}#/{{1}}", "/login", f"{APP}#/login"),
        ("/(.*)", f"{APP}#{{1}}", "/login", f"{APP}#login"),
        ("/a", "/help?{query}#faq", "/a", "/help#faq"),
        ("/a", "/help?{query}#faq", "/a?b=1", "/help?b=1#faq"),
        ("/find/(.*)", "/search?q={1}", "/find/a&admin=1+2", "/search?q=a%26admin%3D1%2B2"),
    ],
)
async def test_a_group_stays_in_its_part_of_the_location(region, regex, to, path, location):
    await region.run(moved(regex, to), route("/*"))
    assert (await region.ask(path)).fields["location"] == location


@pytest.mark.parametrize(
    ("path", "to", "message"),
    [
        ({"regex": "/(a)"}, "/{2}", "no group for"),
        ([{"regex": "/(a)"}, "/b/*"], "/{1}", "no group for"),
        ({"regex": "/(a)"}, "https://{1}.example.com/", "names no host"),
        ({"regex": "/(a)"}, "/{0}", "not allowed there"),
    ],
)
async def test_a_group_that_is_missing_or_in_the_host_is_refused(region, path, to, message):
    with pytest.raises(ConfigError, match=message):
        await region.run({"match": {"path": path}, "redirect": {"to": to}}, route("/*"))


@pytest.mark.parametrize(
    ("to", "message"),
    [
        ("/a#b#c", "invalid in a URL"),
        ("#a", "start it with"),
        ("{path}#a", "URL that was requested"),
    ],
)
async def test_a_fragment_that_is_invalid_or_would_loop_is_refused(region, to, message):
    with pytest.raises(ConfigError, match=message):
        await region.run(moved("/a", to), route("/*"))


# Cookies


@pytest.mark.parametrize(("is_on", "path"), [(True, "/app/admin"), (False, "/admin")])
async def test_the_cookie_of_an_application_below_a_path_is_corrected(region, is_on, path):
    below = route("/app/*", rewrite={"prefix": "/"}, rewrite_location=is_on)
    await region.run(below, reply=response(200, "Set-Cookie: s=1; Path=/admin"))
    assert (await region.ask("/app/admin/login")).fields["set-cookie"].endswith(f"s=1; Path={path}")


@pytest.mark.parametrize(
    ("other", "path"),
    [
        (route("/store/*"), "/store"),
        (route("/store*"), "/store"),
        (route("/*"), "/store"),
        ({"pool": "web"}, "/store"),
        (route({"regex": "/(store|blog)/.*"}), "/store"),
        (route({"regex": r"/store/[a-z]+\.png"}), "/shop"),
        (route("/static/*"), "/shop"),
    ],
)
async def test_a_cookie_is_copied_unless_a_logout_could_take_a_route_without_the_rewrite(
    region, other, path
):
    shop = route("/shop/*", rewrite={"prefix": "/store/"})
    await region.run(shop, other, reply=response(200, "Set-Cookie: s=1; Path=/store"))
    assert (await region.ask("/shop/login")).fields["set-cookie"].endswith(f"s=1; Path={path}")


async def test_a_route_that_gets_no_logout_does_not_stop_the_copy_of_a_cookie(region):
    sockets = {"match": {"headers": {"Upgrade": "websocket"}}, "pool": "web"}
    site = {"match": {"host": WWW, "path": "/*"}, "pool": "web", "rewrite": {"prefix": "/app/"}}
    await region.run(sockets, site, route("/*"), reply=response(200, "Set-Cookie: s=1; Path=/app"))
    assert (await region.ask("/login")).fields["set-cookie"].endswith("s=1; Path=/")


# `when: success`


@pytest.mark.parametrize("status", [200, 206, 302, 304, 404, 500])
async def test_only_successes_are_changed(region, status):
    for_all = {"set": {"Cache-Control": "no-cache", "X-All": "1"}}
    own = route("/*", response_headers=IMMUTABLE)
    await region.run(own, reply=response(status), response_headers=for_all)
    fields = (await region.ask("/")).fields
    expected = "immutable" if status in (200, 206, 304) else "no-cache"
    assert (fields["cache-control"], fields["x-all"]) == (expected, "1")


async def test_the_responses_of_gslb_are_changed_by_their_status(region):
    fixed = [{"match": {"path": f"/{one}"}, "respond": {"status": one}} for one in (200, 410)]
    marked = {"set": {"X-Good": "1"}, "when": "success"}
    closed = route("/403", allow=["10.0.0.0/8"], response_headers=marked)
    await region.run(*fixed, closed, response_headers=marked)
    for status in 200, 403, 404, 410:
        reply = await region.ask(f"/{status}")
        assert (reply.status, "x-good" in reply.fields) == (status, status == 200)


# Error pages


async def test_the_page_of_a_route_replaces_that_of_the_balancer(region, tmp_path):
    (tmp_path / "all.html").write_text("for all")
    (tmp_path / "api.json").write_text("{}")
    closed = {"allow": ["10.0.0.0/8"]}
    await region.run(
        route("/api", error_pages={403: "api.json"}, **closed),
        route("/*", error_pages={502: "api.json"}, **closed),
        error_pages={403: "all.html"},
    )
    assert [(await region.ask(path)).body for path in ("/api", "/")] == [b"{}", b"for all"]
