"""No request reaches the admin API of a node, by whatever name a pool has it as a server."""

import logging
import socket

import pytest

from gslb.model import Mirror, Pool, Route, Server
from tests.support.clocks.async_wait import until
from tests.support.proxy.proxy_harness import parsed, plan_of, pool_of, talk

REQUEST = b"GET /status HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n"
NAMES = [
    "127.0.0.1",
    "localhost",
    "127.1",
    "0",
    "2130706433",
    "::ffff:127.0.0.1",
    socket.gethostname(),
]


def leading(name: str, port: int, pool: str = "web", **options) -> Pool:
    """A pool with the server `name`."""
    return Pool(pool, (Server(f"{pool}-1", name, port, **options),), pool_of([port]).algorithm)


@pytest.mark.parametrize("name", NAMES)
async def test_a_server_that_is_an_admin_address_gets_nothing(name, start, backend, caplog):
    admin = await backend()
    running = await start(plan_of(leading(name, admin.port), admins=(("127.0.0.1", admin.port),)))
    answer = parsed(await talk(running.port, REQUEST))
    assert (answer.status, answer.getheader("X-Gslb-Error")) == (502, "connect_failed")
    assert admin.heads == []
    addresses = [record.address for record in caplog.records if record.levelno == logging.ERROR]
    assert len(addresses) == 1
    assert "127.0.0.1" in addresses[0]


async def test_a_resolved_server_and_a_mirror_are_refused_too(start, backend):
    admin = await backend()
    web = await backend()
    resolved = leading("admin.example", admin.port, "found", addresses=("127.0.0.1",))
    shadow = leading("127.1", admin.port, "shadow")
    routes = (Route("found", path="/status"), Route("web", mirror=Mirror("shadow", 100.0)))
    admins = (("0.0.0.0", admin.port),)
    running = await start(plan_of(resolved, shadow, pool_of([web]), routes=routes, admins=admins))
    assert parsed(await talk(running.port, REQUEST)).status == 502
    assert parsed(await talk(running.port, REQUEST.replace(b"/status", b"/"))).status == 200
    await until(lambda: running.count("gslb_http_mirrored_requests_total", result="failed") == 1)
    assert admin.heads == []


async def test_a_server_at_the_same_port_elsewhere_is_served(start, backend):
    server = await backend()
    admins = (("127.0.0.2", server.port), ("::1", server.port), ("0.0.0.0", server.port + 1))
    running = await start(plan_of(leading("127.1", server.port), admins=admins))
    assert parsed(await talk(running.port, REQUEST)).status == 200
