"""With `auto_host_rewrite`, each server gets its own name as the Host."""

import asyncio
import json
from dataclasses import replace
from functools import partial

import pytest

from gslb.config.schema.pool import PoolSection
from gslb.model import Mirror, Route, Server, ServerTls
from tests.support.clocks.async_wait import until
from tests.support.proxy.proxy_harness import fields_of, parsed, plan_of, pool_of, read_head, talk

GET = b"GET / HTTP/1.1\r\nHost: www.example.com\r\nConnection: close\r\n\r\n"


def rewriting(*servers, **settings):
    return replace(pool_of(servers), auto_host_rewrite=True, **settings)


def hosts_at(server, field="host"):
    return {fields_of(head)[field] for head in server.heads}


async def test_each_server_gets_its_own_host_also_in_a_retry_or_a_copy(start, backend):
    async def crashes(backend, reader, writer):
        backend.heads.append(await read_head(reader))

    bad, good, shadow = await backend(crashes), await backend(), await backend()
    pools = rewriting(bad, good), rewriting(shadow, name="shadow")
    route = Route("web", mirror=Mirror("shadow"), forward_host="route.example.com")
    running = await start(plan_of(*pools, routes=(route,)))
    assert [parsed(await talk(running.port, GET)).status for _ in range(3)] == [200] * 3
    await until(lambda: shadow.heads != [])
    for server in (bad, good, shadow):
        assert hosts_at(server) == {f"127.0.0.1:{server.port}"}
        assert hosts_at(server, "x-forwarded-host") == {"www.example.com"}


async def test_a_redirect_to_the_rewritten_host_keeps_the_client_here(start, backend):
    async def redirects(_, reader, writer):
        host = fields_of(await read_head(reader))["host"].encode()
        writer.write(b"HTTP/1.1 302 X\r\nContent-Length: 0\r\nLocation: http://%b/a\r\n\r\n" % host)

    running = await start(plan_of(rewriting(await backend(redirects))))
    assert b"\r\nLocation: /a\r\n" in await talk(running.port, GET)


@pytest.fixture
def location_for(start, backend, context):
    """Returns the Location that a client gets. The server fills in its `{host}` and its `{port}`."""

    async def ask(location, *, by="route", client=b"http", has_server_tls=False):
        async def redirects(server, reader, writer):
            host = fields_of(await read_head(reader))["host"]
            url = location.format(host=host, port=server.port).encode()
            writer.write(b"HTTP/1.1 302 X\r\nContent-Length: 0\r\nLocation: %b\r\n\r\n" % url)

        server = await backend(redirects, tls=context if has_server_tls else None)
        tls = ServerTls(verify=False) if has_server_tls else None
        pool = replace(pool_of([server]), auto_host_rewrite=by == "pool", tls=tls)
        route = Route("web", forward_host="app.example.net" if by == "route" else "")
        running = await start(plan_of(pool, routes=(route,)))
        serve = partial(running.proxy.protocol, client)
        listener = await asyncio.get_running_loop().create_server(serve, "127.0.0.1", 0)
        reply = await talk(listener.sockets[0].getsockname()[1], GET)
        listener.close()
        return parsed(reply).getheader("Location")

    return ask


@pytest.mark.parametrize("by", ["pool", "route"])
@pytest.mark.parametrize(
    ("location", "options"),
    [
        ("http://{host}/a", {}),
        ("http://{host}/a", {"has_server_tls": True}),
        ("https://{host}/a", {"has_server_tls": True}),
        ("https://{host}/a", {"client": b"https"}),
        ("http://127.0.0.1:{port}/a", {"client": b"https"}),
    ],
)
async def test_a_redirect_is_corrected_with_either_scheme(location_for, by, location, options):
    assert await location_for(location, by=by, **options) == "/a"


async def test_a_server_may_add_its_port_to_the_host_of_the_route(location_for):
    assert await location_for("http://app.example.net:{port}/a") == "/a"


@pytest.mark.parametrize(
    ("location", "options"),
    [
        ("https://login.example.net/a", {"client": b"https"}),
        ("http://app.example.net.other.test/a", {}),
        ("http://app.example.net:1/a", {}),
        ("http://app.example.net//other.test/a", {}),
        ("https://app.example.net/a", {}),
        ("https://app.example.net/", {"has_server_tls": True}),
    ],
)
async def test_redirects_to_other_sites_and_to_https_stay(location_for, location, options):
    assert await location_for(location, **options) == location


async def test_another_pool_with_the_same_server_keeps_the_host(start, backend):
    server = await backend()
    pools = rewriting(server, name="other"), pool_of([server])
    running = await start(plan_of(*pools, routes=(Route("web"),)))
    await talk(running.port, GET)
    assert hosts_at(server) == {"www.example.com"}


async def test_an_http2_server_gets_its_own_authority(start, backend, http2):
    server = await backend()
    front = await http2(server)
    running = await start(plan_of(rewriting(front.port, http2=True)))
    await talk(running.port, GET)
    assert hosts_at(server) == {f"127.0.0.1:{front.port}"}


@pytest.mark.parametrize(
    ("host", "port", "tls", "expected"),
    [
        ("a.example.net", 443, ServerTls(), "a.example.net"),
        ("a.example.net", 443, None, "a.example.net:443"),
        ("2001:db8::80", 80, None, "[2001:db8::80]"),
        ("unix:/run/a.sock", 0, None, "localhost"),
    ],
)
def test_the_default_port_is_omitted(host, port, tls, expected):
    assert rewriting(tls=tls).host_for(Server("a", host, port)) == expected


def test_auto_host_rewrite_excludes_sni_from_host():
    pool = {
        "servers": [{"host": "a.example.net", "port": 443}],
        "tls": {"sni_from_host": True, "server_name": "www.example.com"},
        "auto_host_rewrite": True,
    }
    with pytest.raises(ValueError, match="would name the client's host"):
        PoolSection.model_validate_json(json.dumps(pool))
