"""With `auto_host_rewrite`, each server gets its own name as the Host."""

import json
from dataclasses import replace

import pytest

from gslb.config.schema.pool import PoolSection
from gslb.model import Mirror, Route, Server, ServerTls
from tests.support.proxy_harness import fields_of, parsed, plan_of, pool_of, read_head, talk, until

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


def test_it_excludes_sni_from_host():
    pool = {
        "servers": [{"host": "a.example.net", "port": 443}],
        "tls": {"sni_from_host": True, "server_name": "www.example.com"},
        "auto_host_rewrite": True,
    }
    with pytest.raises(ValueError, match="would name the client's host"):
        PoolSection.model_validate_json(json.dumps(pool))
