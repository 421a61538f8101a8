import cProfile
import re

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gslb.balancer.routing.router import Router
from gslb.http.request import Request
from gslb.model import Condition, Route


@pytest.mark.parametrize(
    ("host", "path", "pool"),
    [
        ("www.example.com", "/api/users", "api"),
        ("WWW.Example.COM", "/api/", "api"),
        ("www.example.com:8101", "/api/users", "api"),
        ("www.example.com.", "/api/users", "api"),
        ("www.example.com", "/api", "web"),
        ("www.example.com", "/exact", "exact"),
        ("www.example.com", "/exact/", "web"),
        ("127.0.0.1:8101", "/", "region"),
        ("127.0.0.1:8102", "/", "web"),
        ("[::1]:80", "/", "six"),
        ("", "/", "web"),
    ],
)
def test_find_selects_the_pool_by_host_and_path(host, path, pool):
    routes = (
        Route("api", ("www.example.com", "127.0.0.1:8101"), "/api/*"),
        Route("exact", ("www.example.com",), "/exact"),
        Route("region", ("127.0.0.1:8101",)),
        Route("six", ("[::1]",)),
        Route("web"),
    )
    assert Router(routes, [route.pool for route in routes]).find(host, path) == pool


def test_no_route_is_none():
    assert Router((), ()).find("a", "/") is None
    assert Router((Route("p", ("a",), "/x"),), ("p",)).find("a", "/y") is None


ROUTES = st.lists(
    st.builds(
        Route,
        pool=st.just("p"),
        hosts=st.lists(st.sampled_from(["a", "b", "a:80", "b:81"]), max_size=2).map(tuple),
        path=st.sampled_from(["", "*", "/", "/*", "/x", "/x*", "/xy*", "/x/y", "/x/*"]),
    ),
    max_size=12,
)


@given(
    ROUTES,
    st.sampled_from(["a", "b", "c", "a:80", "a:81", "B:81"]),
    st.sampled_from(["/", "/x", "/xy", "/x/y"]),
)
def test_the_first_in_declared_order_wins(routes, host, path):
    """Against the obvious walk over all routes."""

    def matches(route: Route) -> bool:
        names = {host.lower(), host.lower().split(":")[0]}
        if route.hosts and not names & set(route.hosts):
            return False
        if route.path.endswith("*"):
            return path.startswith(route.path[:-1])
        return route.path in ("", path)

    expected = next((route for route in routes if matches(route)), None)
    assert Router(routes, routes).find(host, path) is expected


def request(
    host: str = "a", target: bytes = b"/", fields: bytes = b"", method: bytes = b"GET"
) -> Request:
    return Request(method, host, target, b"GET / HTTP/1.1\r\nHost: a\r\n" + fields + b"\r\n", b"")


def router(*routes: Route) -> Router:
    return Router(routes, range(len(routes)))


@pytest.mark.parametrize(
    ("host", "path", "expected"),
    [
        ("a.example.com", "/", 0),
        ("b.a.example.com", "/", 0),
        ("example.com", "/", None),
        ("A.Example.Com:80", "/", 0),
        ("x.org", "/v1/photo", 1),
        ("x.org", "/v1/x/photo", None),
        ("x.org", "/user/7", 2),
        ("x.org", "/user/seven", None),
    ],
)
def test_wildcards_globs_and_expressions(host, path, expected):
    ruled = router(
        Route("w", ("*.example.com",)),
        Route("g", ("x.org",), "/v*/photo"),
        Route("r", ("x.org",), pattern="/user/[0-9]+"),
    )
    assert ruled.find(host, path) == expected


def test_the_first_declared_wins_whatever_its_kind():
    kinds = [
        Route("p", path="/a/b"),
        Route("p", path="/a/*"),
        Route("p", pattern="/a/.*"),
        Route("p", path="/*/b"),
    ]
    for first in kinds:
        rest = [kind for kind in kinds if kind is not first]
        assert router(first, *rest).find("h", "/a/b") == 0


def test_conditions_are_tried_in_order_up_to_the_first_that_holds():
    ruled = router(
        Route("beta", path="/*", conditions=(Condition("header", "x-beta", "present"),)),
        Route("post", path="/api/*", methods=("POST",)),
        Route("web"),
    )
    assert ruled.find("h", "/api/x") == 0  # what it may be; choose says what it is
    assert ruled.choose(request(target=b"/api/x?y", fields=b"X-Beta: 1\r\n", method=b"POST")) == 0
    assert ruled.choose(request(target=b"/api/x?y", method=b"POST")) == 1
    assert ruled.choose(request(target=b"/api/x?y")) == 2
    assert router(Route("p", methods=("POST",))).choose(request()) is None


HOSTS = st.sampled_from(["a.b.c", "b.c", "*.c", "*.b.c", "x"])
PATHS = st.sampled_from(["", "*", "/", "/*", "/x", "/x*", "/x/*", "/x*z", "/**/z", "/*/y"])
METHODS = st.sampled_from([(), ("GET",), ("POST", "PUT")])
CONDITIONS = st.lists(
    st.builds(
        Condition,
        source=st.sampled_from(["header", "query"]),
        name=st.sampled_from(["a", "b"]),
        kind=st.sampled_from(["exact", "prefix", "regex", "present", "absent"]),
        text=st.sampled_from(["", "1", "12", "1, 2"]),
    ),
    max_size=2,
).map(tuple)
FIELDS = st.lists(
    st.tuples(st.sampled_from([b"a", b"b", b"A"]), st.sampled_from([b"", b"1", b"12", b"2"])),
    max_size=3,
)
RULES = st.builds(
    Route,
    pool=st.just("p"),
    hosts=st.lists(HOSTS, max_size=2).map(tuple),
    path=PATHS,
    methods=METHODS,
    conditions=CONDITIONS,
)


def takes(route: Route, incoming: Request) -> bool:
    """As a person reads it, one thing after the other."""

    def fits(host: str) -> bool:
        return (
            incoming.host.endswith(host[1:]) and incoming.host != host[2:]
            if host[0] == "*"
            else incoming.host == host
        )

    path = incoming.path.decode()
    if route.hosts and not any(map(fits, route.hosts)):
        return False
    expression = re.escape(route.path or "*")
    if "*" in route.path[:-1]:
        expression = expression.replace(r"\*\*", ".*").replace(r"\*", "[^/]*")
    else:
        expression = re.sub(r"\\\*$", ".*", expression)
    if not re.fullmatch(expression, path):
        return False
    if route.methods and incoming.method.decode() not in route.methods:
        return False
    return all(holds(condition, incoming) for condition in route.conditions)


def holds(condition: Condition, incoming: Request) -> bool:
    read = incoming.header if condition.source == "header" else incoming.query
    value = read(condition.name.encode())
    if value is None or condition.kind in ("present", "absent"):
        return (value is None) == (condition.kind == "absent")
    text = condition.text.encode()
    return value.startswith(text) if condition.kind == "prefix" else value == text


@given(
    st.lists(RULES, max_size=10),
    st.sampled_from(["a.b.c", "b.c", "c", "x", "z.b.c"]),
    st.sampled_from([b"/", b"/x", b"/x/y", b"/xz", b"/x/z", b"/a/y", b"/a/b/z"]),
    FIELDS,
    FIELDS,
    st.sampled_from([b"GET", b"POST"]),
)
def test_router_agrees_with_a_linear_scan_of_the_routes(routes, host, path, query, fields, method):
    target = path + b"?" + b"&".join(map(b"=".join, query))
    incoming = request(host, target, b"".join(b"%b: %b\r\n" % one for one in fields), method)
    taking = [index for index, route in enumerate(routes) if takes(route, incoming)]
    assert list(router(*routes).matching(incoming, path.decode())) == taking
    expected = next(iter(taking), None)
    assert router(*routes).choose(incoming) == expected
    matched = router(*routes).find(host, path.decode())
    assert matched is not None or expected is None
    if matched is not None and not routes[matched].conditional:
        assert matched == expected


@given(st.lists(CONDITIONS, max_size=12), FIELDS, FIELDS)
def test_routes_that_differ_only_in_their_conditions_keep_their_order(conditions, query, fields):
    routes = [Route("p", conditions=some) for some in conditions]
    target = b"/?" + b"&".join(map(b"=".join, query))
    incoming = request("a", target, b"".join(b"%b: %b\r\n" % one for one in fields))
    taking = [index for index, route in enumerate(routes) if takes(route, incoming)]
    assert list(router(*routes).matching(incoming, "/")) == taking
    assert sorted(router(*routes).of_host("a")) == list(range(len(routes)))


@pytest.mark.parametrize("kind", ["exact", "prefix"])
@pytest.mark.parametrize("source", ["header", "query"])
def test_a_thousand_tenants_take_no_more_calls_than_ten(source, kind):
    def calls(count):
        shared = Condition("header", "x-env", "exact", "live")
        own = (Condition(source, "tenant", kind, f"{number:04}") for number in range(count))
        ruled = router(*(Route("p", conditions=(shared, one)) for one in own))
        last = b"%04d" % (count - 1)
        incoming = request("a", b"/?tenant=" + last, b"X-Env: live\r\nTenant: %b\r\n" % last)
        assert ruled.choose(incoming) == count - 1
        with cProfile.Profile() as profile:
            ruled.choose(incoming)
        return sum(entry.callcount for entry in profile.getstats())

    assert calls(1000) < 2 * calls(10)
