"""A real proxy does with a request what `gslb explain` says."""

from itertools import product
from urllib.parse import urlsplit

import pytest

from gslb.config.compile.plan import compile_plan
from tests.support.config.explained_site import site
from tests.support.proxy.proxy_harness import fields_of, parsed, talk

WWW = "http://www.example.com"
ORIGIN = "Origin: https://app.example.com"
PATHS = (
    "/ /admin /admin/users /ADMIN/ /x/../admin /admin/public/a /private /private/x /staff/a "
    "/Staff/a /old/a?b=1 /robots.txt /search?q=1 /beta /near /.well-known/gslb"
)
REQUESTS = [
    *((WWW + path, "GET") for path in PATHS.split()),
    *((f"{WWW}/split", "GET", f"X-User: {name}") for name in "abcd"),
    (f"{WWW}/beta", "GET", "X-Beta: s3cr3t"),
    (f"{WWW}/api/a?b=1", "PUT", ORIGIN, "X-Debug: 1", "X-Client: forged"),
    (f"{WWW}/api/a", "OPTIONS", ORIGIN, "Access-Control-Request-Method: PUT"),
    (f"{WWW}/api/a", "OPTIONS", "Origin: https://a.test", "Access-Control-Request-Method: PUT"),
    (f"{WWW}/api/a", "DELETE"),
    (f"{WWW}/admin/a", "DELETE"),
    ("http://blog.example.com/admin", "GET"),
    *((f"http://store.example.com{path}", "GET") for path in ("/a", "/cart", "/cart/x", "/x")),
]
CLIENTS = "127.0.0.1", "127.0.0.20", "127.0.0.66", "127.0.0.99"
ALIASES = "aliases: [store.example.com]"


def assert_changed(fields, changes):
    for change in changes:
        if change.action == "remove":
            assert change.name.lower() not in fields
        elif change.value != "REDACTED":
            assert fields[change.name.lower()] == change.value


@pytest.mark.parametrize("shop", [ALIASES, ALIASES + "\n    addresses: {eu: [192.0.2.11]}"])
async def test_the_proxy_agrees(start, backend, tmp_path, shop):
    servers = {name: await backend() for name in ("web", "api", "shop")}
    ports = [(f":{9001 + i}", f":{one.port}") for i, one in enumerate(servers.values())]
    config, explain = site(tmp_path, *ports, (ALIASES, shop))
    proxy = await start(compile_plan(config, region="eu"))
    results = set()
    for (url, method, *headers), client in product(REQUESTS, CLIENTS):
        said = explain(url, client, method, *headers)
        host = urlsplit(url).netloc
        lines = f"{method} {url.partition(host)[2]} HTTP/1.1", f"Host: {host}", *headers
        sent = "\r\n".join((*lines, "Connection: close", "", "")).encode()
        reply = await talk(proxy.port, sent, source=client)
        response = parsed(reply)
        received = {name: one.heads.pop() for name, one in servers.items() if one.heads}
        results.add(said.result)

        if said.result != "refused" and any(one.kind == "auth" for one in said.guards):
            assert (response.status, received) == (401, {}), said
            continue
        assert response.status == (said.status or 200), said
        assert received.keys() == said.pools.keys(), said
        assert response.getheader("Location", "") == said.location
        assert_changed(fields_of(reply.partition(b"\r\n\r\n")[0]), said.response_headers)
        if said.result == "response":
            assert response.whole.decode() == said.body
        for head in received.values():
            assert head.split()[1].decode() == said.server_target
            assert fields_of(head)["host"] == said.server_host
            assert_changed(fields_of(head), said.request_headers)
    assert len(results) == 7
