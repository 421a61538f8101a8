"""HTTP servers on Unix sockets."""

from dataclasses import replace
from pathlib import Path

import pytest

from gslb.model import Mirror, Route, ServerTls, Sticky
from gslb.model.server_address import unix_path
from tests.support.http2_server import serving
from tests.support.proxy_harness import Backend, parsed, plan_of, pool_of, talk, until


def pool_at(*servers, **options):
    return replace(pool_of([]), servers=servers, **options)


async def post(running, fields: str = ""):
    head = f"POST / HTTP/1.1\r\nHost: a\r\nConnection: close\r\nContent-Length: 1\r\n{fields}\r\n"
    return parsed(await talk(running.port, head.encode() + b"a"))


@pytest.mark.parametrize("protocol", ["http", "https", "h2c"])
async def test_requests_share_a_connection(start, on_socket, context, protocol):
    backend, options = {
        "http": (Backend(), {}),
        "https": (Backend(tls=context), {"tls": ServerTls(verify=False)}),
        "h2c": (Backend(serving()), {"http2": True}),
    }[protocol]
    server = await on_socket(backend)
    missing = replace(server, id="missing", host="unix:/missing")
    running = await start(plan_of(pool_at(missing, server, **options)))
    assert [(await post(running)).status for _ in range(3)] == [200] * 3
    assert backend.connections == 1


async def test_a_session_keeps_its_socket(start, on_socket):
    backends = {"a.sock": Backend(), "b.sock": Backend()}
    servers = [await on_socket(backend, name) for name, backend in backends.items()]
    running = await start(plan_of(pool_at(*servers, sticky=Sticky()), session_secret=b"s" * 32))
    cookie, _, _ = (await post(running)).getheader("Set-Cookie").partition(";")
    for _ in range(3):
        await post(running, f"Cookie: {cookie}\r\n")
    assert sorted(len(backend.heads) for backend in backends.values()) == [0, 4]


async def test_a_mirror(start, backend, on_socket):
    shadow = Backend()
    pools = pool_at(await on_socket(shadow), name="shadow"), pool_of([await backend()])
    running = await start(plan_of(*pools, routes=(Route("web", mirror=Mirror("shadow")),)))
    await post(running)
    await until(lambda: shadow.bodies == [b"a"])


@pytest.mark.parametrize(("name", "status"), [("gslb-eu-west.sock", 502), ("other.sock", 200)])
async def test_a_link_does_not_lead_to_the_admin_api(start, on_socket, name, status):
    server = await on_socket(Backend(), name)
    link = Path(unix_path(server.host)).with_name("link.sock")
    link.symlink_to(name)
    running = await start(plan_of(pool_at(replace(server, host=f"unix:{link}"))))
    assert (await post(running)).status == status
