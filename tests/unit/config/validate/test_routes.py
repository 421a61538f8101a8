"""Errors and notes about lists in `match`, access rules, limits of routes, and variables."""

import pytest

from gslb.config.compile.plan import compile_plan
from gslb.config.validate.notes import notes
from tests.support.config.config_files import CLUSTER, WEST, changed, loaded, problems

KEY = "k" * 32
SIGNED = CLUSTER + "secrets: {cookie: {env: KEY}}\n"
FIRST = "    - {match: {host: www.example.com, path: /api/*}, pool: api}\n"
MANY = ", ".join(f"h{index}.test" for index in range(100))
MANY_PATHS = ", ".join(f"/{index}" for index in range(100))


def files(*routes, cluster=SIGNED, api=""):
    west = WEST.replace(FIRST, "".join(f"    - {route}\n" for route in routes))
    return {
        "gslb.yaml": cluster,
        "west.yaml": west.replace("    api:\n", f"    api:\n      {api}\n"),
    }


def header(value):
    return f"{{pool: api, match: {{path: /a}}, request_headers: {{set: {{X-A: '{value}'}}}}}}"


@pytest.mark.parametrize(
    ("routes", "key", "text"),
    [
        ([header("{clinet}")], "[0].request_headers.set.X-A", "did you mean 'client'?"),
        ([header('{"a": 1}')], "[0].request_headers.set.X-A", "{{ and }} for literal braces"),
        ([header("a}")], "[0].request_headers.set.X-A", "has no partner"),
        (["{respond: {headers: {A: '{x}'}}, match: {path: /a}}"], ".headers.A", "no variable {x}"),
        (["{pool: api, match: {host: [a.test, 'a b']}}"], "[0].match.host[1]", "not a DNS name"),
        (["{pool: api, match: {path: [/a, /%61]}}"], "[0].match.path[1]", "in the list twice"),
        (["{pool: api, match: {path: []}}"], "[0].match.path", "leave the key out"),
        (
            ["{pool: api, match: {path: [/a/*, /*/b]}, rewrite: {prefix: /}}"],
            "[0].rewrite.prefix",
            "a pattern has no prefix",
        ),
        (
            ["{pool: api, match: {path: /a/*}}", "{pool: web, match: {path: [/b, /a/b]}}"],
            "[1].match.path[1]",
            "this path is unreachable",
        ),
        (
            ["{pool: api, match: {host: [a.test, b.test]}}", "{pool: web, match: {host: b.test}}"],
            "[1]",
            "this route is unreachable",
        ),
        (
            [f"{{pool: api, match: {{host: [{MANY}], path: [{MANY_PATHS}]}}}}"],
            "routes",
            "10,001 combinations",
        ),
        (["{pool: api, match: {path: /a}, allow: [10.0.0.1/8]}"], "[0].allow[0]", "is 10.0.0.0/8"),
        (["{pool: api, match: {path: /a}, allow: []}"], "[0].allow", "empty"),
        (
            ["{pool: api, match: {path: /a}, allow: [10.0.0.0/8], deny: [0.0.0.0/0]}"],
            "[0].deny",
            "denies all clients in `allow`",
        ),
        (["{pool: api, match: {path: /a}, max_body_size: 10m}"], ".max_body_size", "not a size"),
        (["{respond: {}, match: {path: /a}, max_body_size: 1MiB}"], ".max_body_size", "to pools"),
        (["{pool: api, match: {path: /a}, timeouts: {head: 1s}}"], ".timeouts.head", "unknown key"),
    ],
)
def test_errors(tmp_path, routes, key, text):
    (problem,) = problems(tmp_path, files(*routes), KEY=KEY)
    assert problem.path.endswith(key)
    assert text in f"{problem.message} {problem.remedy}"


def test_a_route_may_repeat_some_combinations_of_an_earlier_one(tmp_path):
    routes = (
        "{pool: api, match: {host: a.test, path: /a}}",
        "{pool: web, match: {host: [a.test, b.test], path: [/a, {regex: /b.*}]}}",
    )
    config = loaded(tmp_path, files(*routes), KEY=KEY)
    plan = compile_plan(config, generation=1, region="west", geo=None)
    assert [(route.hosts, route.path, route.pattern) for route in plan.balancer.routes[1:3]] == [
        (("a.test", "b.test"), "/a", ""),
        (("a.test", "b.test"), "", "/b.*"),
    ]
    assert len(plan.balancer.routes) == 4


@pytest.mark.parametrize("setting", ["max_body_size: 1MiB", "timeouts: {idle: 1h}"])
def test_the_pools_of_a_split_must_agree_unless_the_route_decides(tmp_path, setting):
    split = "{match: {path: /a}, pools: {web: 9, api: 1}%s}"
    (problem,) = problems(tmp_path, files(split % "", api=setting), KEY=KEY)
    assert f"differ in `{setting.partition(':')[0]}`" in problem.message
    assert problems(tmp_path, files(split % f", {setting}", api=setting), KEY=KEY) == []


def test_access_rules_need_a_shared_secret_and_belong_in_every_region(tmp_path):
    route = "{pool: api, match: {path: /a}, deny: [192.0.2.0/24]}"
    (problem,) = problems(tmp_path, files(route, cluster=CLUSTER))
    assert problem.path == "balancer.routes[0].deny"
    assert "secrets: {cookie:" in problem.remedy
    noted = notes(loaded(tmp_path, files(route), KEY=KEY))
    assert any("east: it serves the clients in the `deny` of /a in west" in note for note in noted)


def test_the_front_door_outlasts_routes_and_pools(tmp_path):
    route = "{pool: api, match: {path: /a}, timeouts: {first_byte: 1h}}"
    config = loaded(tmp_path, files(route, api="timeouts: {idle: 10m}"), KEY=KEY)
    timeouts = compile_plan(
        config, generation=1, region=None, geo=None
    ).forwarding.balancer.timeouts
    assert (timeouts.first_byte_s, timeouts.idle_s) == (3610, 610)
    assert not any("edge.frontdoor.timeouts" in note for note in notes(config))

    own = SIGNED.replace("frontdoor: {", "frontdoor: {timeouts: {first_byte: 10m}, ")
    noted = notes(loaded(tmp_path, files(route, cluster=own), KEY=KEY))
    assert any("first_byte ends forwarded requests after 600 s" in note for note in noted)


def test_a_service_outside_the_zones_needs_a_front_door(tmp_path):
    cluster = changed("gslb.yaml", "  api.example.com:", "  api.example.org:")
    noted = notes(loaded(tmp_path, {"gslb.yaml": cluster}))
    assert any(note.startswith("api.example.org: in none of the `zones`") for note in noted)

    closed = cluster.replace('listen: ["127.0.0.1:8080"], ', "")
    (problem,) = problems(tmp_path, {"gslb.yaml": closed})
    assert problem.message == "the service api.example.org is in no configured zone"
    assert "edge.frontdoor.listen; " in problem.remedy
    assert "known: example.com" in problem.remedy
