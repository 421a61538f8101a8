"""Compiling routes from the configuration, and the errors that are reported."""

import pytest

from gslb.config.compile.balancer import compile_routes
from gslb.config.compile.plan import compile_plan
from gslb.model import Condition, HeadEdits, Mirror, Redirect, Respond, Rewrite, Route, Split
from tests.support.config.config_files import changed, loaded, problems

CLUSTER = changed(
    "gslb.yaml", "regions: [west, east]", 'regions: [west, east]\n    aliases: ["*.shop.test"]'
)
OLD = "    - {match: {host: www.example.com, path: /api/*}, pool: api}\n"


def written(route: str) -> dict[str, str]:
    return {"west.yaml": changed("west.yaml", OLD, f"    - {route}\n")}


def compiled(folder, route: str) -> Route:
    config = loaded(folder, written(route))
    plan = compile_plan(config, generation=1, region="west", geo=None)
    (compiled_route,) = compile_routes(
        config.regions["west"].balancer.routes[:1], plan.regions["west"], plan.services
    )
    assert compiled_route == plan.balancer.routes[0]
    return compiled_route


@pytest.mark.parametrize(
    ("settings", "route"),
    [
        ("{match: {path: /api/*}, pool: api}", Route("api", path="/api/*")),
        ("{match: {path: {regex: '/v[0-9]+/.*'}}, pool: api}", Route("api", pattern="/v[0-9]+/.*")),
        ("{match: {path: /v*/x}, pool: api}", Route("api", path="/v*/x")),
        ("{match: {host: '*.example.org'}, pool: api}", Route("api", ("*.example.org",))),
        (
            "{match: {host: '*.example.com'}, pool: api}",
            # it covers a service, which comes by the region's URL
            Route("api", ("*.example.com", "127.0.0.1:8101")),
        ),
        ("{match: {method: [GET, HEAD]}, pool: api}", Route("api", methods=("GET", "HEAD"))),
        (
            "{match: {headers: {X-A: one, X-B: {present: false}}, query: {q: {prefix: x}}}, pool: api}",
            Route(
                "api",
                conditions=(
                    Condition("header", "x-a", "exact", "one"),
                    Condition("header", "x-b", "absent"),
                    Condition("query", "q", "prefix", "x"),
                ),
            ),
        ),
        (
            "{match: {path: /c/*}, pools: {web: 90, api: 10, }, by: 'cookie:user'}",
            Route(path="/c/*", action=Split((("web", 90), ("api", 10)), "cookie:user")),
        ),
        (
            (
                "{match: {host: www.example.com, path: /o/*}, "
                "redirect: {to: 'https://{host}{path}?{query}', prefix: /n/, status: 308}}"
            ),
            Route(
                hosts=("www.example.com", "127.0.0.1:8101"),
                path="/o/*",
                action=Redirect("https://{host}{path}?{query}", 308, "/n/"),
            ),
        ),
        (
            "{match: {path: /r}, respond: {status: 410, body: gone, headers: {X-A: b}}}",
            Route(path="/r", action=Respond(410, b"gone", fields=(("X-A", "b"),))),
        ),
        (
            "{match: {path: /w}, pool: api, request_headers: {remove: [Forwarded, X-Real-IP]}}",
            Route("api", path="/w", request_fields=HeadEdits(remove=("Forwarded", "X-Real-IP"))),
        ),
        (
            "{match: {path: /w/*}, pool: api, rewrite: {prefix: /x/}, host: app, mirror: {pool: web, percent: 5}}",
            Route(
                "api",
                path="/w/*",
                rewrite=Rewrite("/x/"),
                forward_host="app",
                mirror=Mirror("web", 5.0),
            ),
        ),
        (
            "{match: {path: /e}, pool: api, request_headers: {set: {X-A: b}}, response_headers: {remove: [Server]}}",
            Route(
                "api",
                path="/e",
                request_fields=HeadEdits(set=(("X-A", "b"),)),
                response_fields=HeadEdits(remove=("Server",)),
            ),
        ),
    ],
)
def test_routes_are_what_the_file_says(tmp_path, settings, route):
    assert compiled(tmp_path, settings) == route


@pytest.mark.parametrize(
    ("settings", "message", "remedy"),
    [
        ("{match: {path: api}, pool: api}", "is not a valid path pattern", "start it with /"),
        ("{match: {path: /a***b}, pool: api}", "is not a valid path pattern", "** for anything"),
        (
            "{match: {path: {regex: '(a'}}, pool: api}",
            "RE2 rejects the pattern",
            "no look-around",
        ),
        ("{match: {path: {rgex: a}}, pool: api}", "not a valid path pattern", "regex"),
        (
            "{match: {host: 'a.*.com'}, pool: api}",
            "is not a valid host pattern",
            "whole first label",
        ),
        ("{match: {method: get}, pool: api}", "'get' is not a method", "capitals"),
        ("{match: {method: TRACE}, pool: api}", "never forwarded", "405"),
        ("{match: {headers: {X: {prfix: a}}}, pool: api}", "unknown key 'prfix'", "prefix"),
        ("{match: {headers: {'X Y': a}}, pool: api}", "is not a field name", "letters"),
        ("{match: {query: {'a&b': x}}, pool: api}", "is not a parameter's name", "without & and ="),
        ("{match: {path: /x}, pool: wed}", "there is no pool 'wed'", "did you mean 'web'"),
        (
            "{match: {path: /x}, pools: {web: 1, wed: 1}}",
            "there is no pool 'wed'",
            "did you mean 'web'",
        ),
        ("{match: {path: /x}, pool: web, mirror: {pool: apo}}", "there is no pool 'apo'", "api"),
        ("{match: {path: /x}, pools: {web: 0}}", "no pool has a weight", "over 0"),
        (
            "{match: {path: /x}, pool: web, by: host}",
            "by is for routes with several pools",
            "leave it out",
        ),
        ("{match: {path: /x}}", "no destination", "just one of pool"),
        (
            "{match: {path: /x}, pool: web, redirect: {to: /y}}",
            "both pool and redirect",
            "just one",
        ),
        (
            "{match: {path: /x}, redirect: {to: /y}, mirror: {pool: web}}",
            "mirror is for routes",
            "leave it out",
        ),
        ("{match: {path: /x}, redirect: {}}", "has no target", "write to"),
        (
            "{match: {path: /x}, redirect: {to: 'https://{host}{path}?{query}'}}",
            "any host that a client sends",
            "write the host",
        ),
        ("{match: {path: /x}, redirect: {to: 'ftp://x'}}", "not a valid location", "https://"),
        (
            "{match: {path: /x}, redirect: {to: /y, status: 200}}",
            "200 is not a valid value",
            "301",
        ),
        ("{match: {path: /a*b}, redirect: {prefix: /y}}", "a pattern has no prefix", "regex"),
        (
            "{match: {path: /x}, respond: {status: 204, body: x}}",
            "a 204 has no body",
            "another status",
        ),
        (
            "{match: {path: /x}, respond: {headers: {Content-Length: '3'}}}",
            "only the proxy sets",
            "leave it out",
        ),
        (
            "{match: {}, pool: web, request_headers: {add: {Forwarded: a}}}",
            "only the proxy sets",
            "leave it out",
        ),
        (
            "{match: {}, pool: web, request_headers: {remove: [Host]}}",
            "only the proxy sets",
            "the key host",
        ),
        ("{match: {path: /x}, pool: web, rewrite: {}}", "this is not a rewrite", "write one of"),
        (
            "{match: {path: /x}, pool: web, rewrite: {regex: '(.*)'}}",
            "must be used together",
            "substitute",
        ),
        (
            "{match: {path: /x}, pool: web, rewrite: {regex: '(.*)', substitute: '/\\2'}}",
            "the pattern has 1 groups",
            "first group",
        ),
        (
            "{match: {path: /x}, pool: web, request_headers: {set: {Host: a}}}",
            "only the proxy sets",
            "key host",
        ),
        (
            "{match: {path: /x}, pool: web, response_headers: {remove: [Transfer_Encoding]}}",
            "proxy sets",
            "leave it",
        ),
        ("{match: {path: /x}, pool: web, host: 'a b'}", "is not a host", "app.internal"),
    ],
)
def test_mistakes_are_reported_with_line_and_remedy(tmp_path, settings, message, remedy):
    text = written(settings)
    errors = problems(tmp_path, text)
    line = text["west.yaml"][: text["west.yaml"].index("- {match")].count("\n") + 1
    assert [problem.line for problem in errors] == [line], errors
    assert message in errors[0].message, errors
    assert remedy in errors[0].remedy, errors


@pytest.mark.parametrize(
    ("first", "second"),
    [
        ("{match: {path: /a/*}, pool: api}", "{match: {path: /a/b}, pool: web}"),
        (
            "{match: {host: '*.example.com'}, pool: api}",
            "{match: {host: x.example.com, path: /a}, pool: web}",
        ),
        ("{match: {path: {regex: '/a/[a-z]+'}}, pool: api}", "{match: {path: /a/b}, pool: web}"),
        (
            "{match: {path: /a, method: [GET, PUT]}, pool: api}",
            "{match: {path: /a, method: GET}, pool: web}",
        ),
        ("{match: {path: /a}, pool: api}", "{match: {path: /a, headers: {X: y}}, pool: web}"),
    ],
)
def test_a_route_that_nothing_reaches(tmp_path, first, second):
    [problem] = problems(
        tmp_path, {"west.yaml": changed("west.yaml", OLD, f"    - {first}\n    - {second}\n")}
    )
    assert "this route is unreachable" in problem.message


@pytest.mark.parametrize(
    ("first", "second"),
    [
        ("{match: {path: /a, method: GET}, pool: api}", "{match: {path: /a}, pool: web}"),
        (
            "{match: {path: /a, headers: {X: y}}, pool: api}",
            "{match: {path: /a, headers: {X: z}}, pool: web}",
        ),
        (
            "{match: {host: a.example.com}, pool: api}",
            "{match: {host: '*.example.com'}, pool: web}",
        ),
    ],
)
def test_routes_that_are_reached(tmp_path, first, second):
    assert (
        problems(
            tmp_path, {"west.yaml": changed("west.yaml", OLD, f"    - {first}\n    - {second}\n")}
        )
        == []
    )


def test_a_route_for_a_service_takes_its_aliases(tmp_path):
    config = loaded(tmp_path, {"gslb.yaml": CLUSTER})
    api, _ = compile_plan(config, generation=1, region="west", geo=None).balancer.routes
    assert api.hosts == ("www.example.com", "127.0.0.1:8101", "*.shop.test")
