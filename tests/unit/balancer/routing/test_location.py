"""The Location of a response after `rewrite.prefix`."""

import pytest

from gslb.balancer.routing.location import LocationRewrite, translate_service_name
from gslb.http.request import Request
from gslb.model import ServiceNames

HEAD = "HTTP/1.1 302 Found\r\nContent-Location: /a\r\nLocation: %s\r\nX: y\r\n\r\n"


def corrected(route_path, prefix, location):
    rewrite = LocationRewrite(route_path, prefix)
    return rewrite.apply((HEAD % location).encode(), "www.test", ["http://app:8000"]).decode()


@pytest.mark.parametrize(
    ("route_path", "prefix", "location", "expected"),
    [
        ("/app/*", "/", "/login?next=/a#b", "/app/login?next=/a#b"),
        ("/app*", "/", "/", "/app/"),
        ("/app", "/", "/apple", "/app/apple"),
        ("/app/*", "/", "https://WWW.test/ä", "https://WWW.test/app/ä"),
        ("/app/*", "/", "http://app:8000/login", "/app/login"),
        ("/app/*", "/app/v2", "/app/v2/login", "/app/login"),
        ("", "/v2/", "/v2/login", "/login"),
    ],
)
def test_the_prefix_of_the_route_is_restored(route_path, prefix, location, expected):
    assert corrected(route_path, prefix, location) == HEAD % expected


@pytest.mark.parametrize(
    "location",
    ["login", "/app", "/app/login", "//other.test/a", "https://www.test.other.test/a", ""],
)
def test_other_sites_and_correct_locations_stay(location):
    assert corrected("/app/*", "/", location) == HEAD % location


@pytest.mark.parametrize("origin", ["", "http://app:8000", "http://www.test"])
@pytest.mark.parametrize("rest", ["//evil.test", "/\\evil.test", "/\t/evil.test", "@evil.test"])
def test_a_path_never_becomes_another_host(origin, rest):
    location = f"{origin}/v2{rest}"
    assert corrected("/*", "/v2", location) == HEAD % location


# The name of a service

NAMES = ServiceNames(
    {
        "eu.test": frozenset({"app.test", "alias.test", "eu.test"}),
        "*.eu.apps.test": frozenset({"*.apps.test"}),
    },
    frozenset({"443"}),
)


def translated(location, *, status=302, method=b"GET", host="eu.test", target=b"/a", has_tls=True):
    """The new Location, and whether the client is in a loop."""
    start = f"HTTP/1.1 {status} X\r\nContent-Location: //app.test/\r\nlocation: ".encode()
    end = b"\r\nA: b\r\n\r\n"
    request = Request(method, host, target, b"", b"")
    head, is_loop = translate_service_name(
        start + location.encode() + end, request, NAMES, has_tls=has_tls
    )
    return head.removeprefix(start).removesuffix(end).decode(), is_loop


@pytest.mark.parametrize(
    ("location", "options", "expected"),
    [
        ("https://app.test/b?c#d", {}, "/b?c#d"),
        ("HTTPS://Alias.Test:443", {"host": "eu.test:8443"}, "/"),
        ("//app.test?b", {}, "/?b"),
        ("http://app.test/b", {}, "/b"),
        ("http://app.test/b", {"has_tls": False}, "/b"),
        ("https://x.apps.test/b", {"host": "x.eu.apps.test"}, "/b"),
        ("https://app.test/a", {"method": b"POST"}, "/a"),
        # The same request again.
        ("http://app.test/a", {}, "https://app.test/a?gslb=proxy"),
        ("http://app.test/a", {"has_tls": False}, "http://app.test/a?gslb=proxy"),
        ("https://app.test/a#b", {}, "https://app.test/a?gslb=proxy#b"),
        ("https://app.test", {"target": b"/"}, "https://app.test/?gslb=proxy"),
        ("https://app.test/a?b", {"target": b"/a?b"}, "https://app.test/a?b&gslb=proxy"),
        (
            "https://app.test/a?n=%2Fa%3Fb",
            {"target": b"/a?b"},
            "https://app.test/a?n=%2Fa%3Fb&gslb=proxy",
        ),
        ("https://app.test/a?page=1", {}, "/a?page=1"),
        ("https://app.test/a", {"method": b"POST", "status": 308}, "https://app.test/a?gslb=proxy"),
    ],
)
def test_a_redirect_to_the_service_stays_in_the_region_or_is_marked(location, options, expected):
    assert translated(location, **options) == (expected, False)


@pytest.mark.parametrize(
    ("location", "options"),
    [
        # Without their host, these would lead to another site.
        ("https://app.test//evil.test", {}),
        ("https://app.test/\\evil.test", {}),
        ("https://app.test/\t/evil.test", {}),
        # These name another site or application.
        ("https://app.test@evil.test/", {}),
        ("https://app.test:443@evil.test/", {}),
        ("https://app.test.evil.test/", {}),
        ("https://app.test:8443/", {}),
        ("https://y.apps.test/", {"host": "x.eu.apps.test"}),
        ("/b?next=https://app.test/", {}),
        # The client wasn't redirected here, or the server doesn't send it back.
        ("https://alias.test/b", {"host": "app.test"}),
        ("https://eu.test/a", {}),
        ("https://app.test/b", {"status": 201}),
        # These need their scheme and host.
        ("https://app.test/b", {"has_tls": False}),
        ("https://app.test/b?X-Amz-Signature=c", {}),
    ],
)
def test_other_redirects_are_unchanged(location, options):
    assert translated(location, **options) == (location, False)


@pytest.mark.parametrize("location", ["https://app.test/a", "https://app.test/a?gslb=proxy"])
def test_a_marked_request_that_is_sent_back_again_is_in_a_loop(location):
    assert translated(location, target=b"/a?gslb=proxy") == ("https://app.test/a?gslb=proxy", True)


def test_a_marked_request_that_is_sent_elsewhere_is_in_no_loop():
    assert translated("https://app.test/b", target=b"/a?gslb=proxy") == ("/b", False)


@pytest.mark.parametrize(
    ("route_path", "prefix", "cookie", "expected"),
    [
        ("/app/*", "/", "s=1; Path=/admin; HttpOnly", "s=1; Path=/app/admin; HttpOnly"),
        ("/app/*", "/", "s=1;path = /admin/", "s=1;path = /app/admin/"),
        ("/app/*", "/", "s=1; Path=/apple", "s=1; Path=/app/apple"),
        ("/app/*", "/", "s=1; Path=/a; Path=/b", "s=1; Path=/a; Path=/app/b"),
        ("/*", "/shop/", "s=1; Path=/shop", "s=1; Path=/"),
        ("/*", "/shop/", "s=1; Path=/shop/cart", "s=1; Path=/cart"),
        ("/a/*", "/shop/v2/", "s=1; Path=/shop", "s=1; Path=/a"),
        ("/a", "/b", "s=1; Path=/b/", "s=1; Path=/a"),
        ("/app/*", "/", "s=; Path=/admin; Max-Age=0", "s=; Path=/app/admin; Max-Age=0"),
        # The browser sends these already.
        ("/app/*", "/", "__Host-s=1; Path=/; Secure", None),
        ("/app/*", "/", "s=1; Path=/app", None),
        ("/app/*", "/", "s=1; Path=/app/admin", None),
        ("/a/b/*", "/", "s=1; Path=/a", None),
        ("/app/*", "/app/v2/", "s=1; Path=/app", None),
        ("/app/*", "/", "s=1", None),
        ("/app/*", "/", "s=1; Path=admin", None),
        ("/app/*", "/", "s=1; Path=/admin; Path=", None),
        # These aren't paths that the route leads to.
        ("/*", "/shop/", "s=1; Path=/shopping", None),
        ("/app/*", "/", "Path=/admin", None),
        ("/app/*", "/", "s=Path=/admin; X-Path=/admin", None),
        ("/a;b/*", "/", "s=1; Path=/admin", None),
    ],
)
def test_a_cookie_is_also_set_for_the_path_of_its_route(route_path, prefix, cookie, expected):
    """The original stays, because it may be meant for another route."""

    def head(*cookies):
        first, second = (
            "".join(f"{name}{one}\r\n" for one in cookies if one)
            for name in ("Set-Cookie: ", "set-cookie:")
        )
        return f"HTTP/1.1 200 OK\r\n{first}X: a; Path=/b\r\n{second}\r\n".encode()

    result = LocationRewrite(route_path, prefix).apply_to_cookies(head(cookie))
    assert result == head(cookie, expected)
