"""A route's header rules are merged with those of its service."""

import pytest

from gslb.config.compile.plan import compile_plan
from tests.support.config.guarded_files import WWW, config_of, files, site, to
from tests.support.proxy.proxy_harness import OK, fields_of, talk

MISSING = OK.replace(b"200 OK", b"404 Not Found")


@pytest.fixture
def exchange(start, backend):
    async def run(key, of_service, own, reply=OK):
        """Return the heads that the server and the client get."""
        server = await backend(reply=reply)
        west = {
            "listen": ["127.0.0.1:80"],
            "trusted_proxies": [],
            "pools": {"web": {"servers": [f"127.0.0.1:{server.port}"]}},
        }
        http = site(to(path="/api") | {key: own}, **{key: of_service})
        config = config_of(files(http, west=west), strict=True)
        proxy = await start(compile_plan(config, region="west"))
        sent = f"GET /api HTTP/1.1\r\nHost: {WWW}\r\nX-Role: admin\r\nConnection: close\r\n\r\n"
        response = await talk(proxy.port, sent.encode())
        return server.heads[0], response.partition(b"\r\n\r\n")[0]

    return run


def values(head, name):
    lines = (line.partition(": ") for line in head.decode().split("\r\n"))
    return [value for key, _, value in lines if key.lower() == name]


@pytest.mark.parametrize(
    ("own", "roles"),
    [
        ({"set": {"X-Api": "1"}}, ["viewer"]),
        ({"set": {"x-role": "editor"}}, ["editor"]),
        ({"add": {"X-Role": "editor"}}, ["viewer", "editor"]),
        ({"remove": ["X-Role"]}, []),
        ({"skip_inherited": []}, ["viewer"]),
        ({"skip_inherited": ["x-role"]}, ["admin"]),
        ({}, ["admin"]),
    ],
)
async def test_request_headers_are_merged_by_name(exchange, own, roles):
    of_service = {"set": {"X-Role": "viewer", "X-Site": "www"}}
    head, _ = await exchange("request_headers", of_service, own)
    assert values(head, "x-role") == roles
    assert ("x-site" in fields_of(head)) == bool(own)


async def test_a_route_that_repeats_an_added_field_sends_it_once(exchange):
    rules = {"add": {"Link": "</a.css>"}}
    _, head = await exchange("response_headers", rules, rules)
    assert values(head, "link") == ["</a.css>"]


@pytest.mark.parametrize(
    ("of_service", "own", "on_error"),
    [
        ("always", "always", [["service"], ["route"], ["route"]]),
        ("always", "success", [["service"], ["service"], []]),
        ("success", "always", [[], ["route"], ["route"]]),
        ("success", "success", [[], [], []]),
    ],
)
async def test_each_rule_keeps_its_own_when(exchange, of_service, own, on_error):
    first = {"set": {"A": "service", "B": "service"}, "when": of_service}
    second = {"set": {"B": "route", "C": "route"}, "when": own}
    for reply, expected in ((OK, [["service"], ["route"], ["route"]]), (MISSING, on_error)):
        _, head = await exchange("response_headers", first, second, reply)
        assert [values(head, name) for name in "abc"] == expected
