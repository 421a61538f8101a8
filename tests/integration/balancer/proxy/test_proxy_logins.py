"""NTLM and Kerberos authenticate a connection: no other client may get it, and the client stays on it."""

import asyncio
from dataclasses import replace

import pytest

from gslb.model import (
    Connections,
    Mirror,
    Queue,
    RegionStatus,
    Retries,
    Route,
    State,
    Status,
    World,
)
from tests.integration.balancer.proxy.connection_logins import (
    PASSWORD,
    authenticate_connections,
    negotiate,
)
from tests.support.clocks.async_wait import until
from tests.support.proxy.proxy_harness import OK, one_response, plan_of, pool_of, read_head
from tests.support.proxy.region_failover_plans import region_plan

GET = b"GET / HTTP/1.1\r\nHost: www.example.com\r\n\r\n"
LOG_IN = GET[:-2] + negotiate("ann") + b"\r\n"


class Client:
    """One connection to the proxy."""

    async def open(self, port):
        self.reader, self.writer = await asyncio.open_connection("127.0.0.1", port)
        return self

    async def ask(self, request=GET):
        self.writer.write(request)
        status, _, body = await one_response(self.reader)
        return status, body


@pytest.fixture
async def client():
    opened = []

    async def connect(running):
        opened.append(await Client().open(running.port))
        return opened[-1]

    yield connect
    for opened_client in opened:
        opened_client.writer.close()


async def asked_by_others(client, running, count=6):
    """What so many clients without a log-in get, one after the other and at the same time."""
    others = [await client(running) for _ in range(count)]
    return {await client.ask() for client in others} | set(
        await asyncio.gather(*(client.ask() for client in others))
    )


async def asked_by_curl(running):
    """What curl gets for three requests on one connection, after a log-in by NTLM."""
    url = f"http://127.0.0.1:{running.port}/"
    command = [
        "curl",
        "-sS",
        "--max-time",
        "10",
        "-H",
        "Host: www.example.com",
        "--ntlm",
        "-u",
        f"ann:{PASSWORD}",
    ]
    curl = await asyncio.create_subprocess_exec(*command, url, url, url, stdout=-1)
    return (await curl.communicate())[0]


@pytest.mark.needs("curl")
async def test_a_real_ntlm_client_logs_in_and_nobody_else_is_its_user(start, backend, client):
    servers = [await backend(authenticate_connections) for _ in range(3)]
    running = await start(plan_of(pool_of(servers)))
    assert await asked_by_curl(running) == b"ann" * 3
    assert await asked_by_others(client, running) == {(401, b"no")}


async def test_a_logged_in_client_keeps_its_server_and_its_connection(start, backend, client):
    servers = [await backend(authenticate_connections) for _ in range(3)]
    running = await start(plan_of(pool_of(servers)))
    ann = await client(running)
    bob = await client(running)
    assert await ann.ask(LOG_IN) == (200, b"ann")
    assert await bob.ask(GET[:-2] + negotiate("bob") + b"\r\n") == (200, b"bob")
    assert await asked_by_others(client, running) == {(401, b"no")}
    for request in (GET, GET.replace(b"GET", b"POST"), GET.replace(b"/", b"/public", 1)):
        assert [await client.ask(request) for client in (ann, bob)] == [
            (200, b"ann"),
            (200, b"bob"),
        ]
    ann.writer.write(GET * 5)  # pipelined
    assert [(await one_response(ann.reader))[2] for _ in range(5)] == [b"ann"] * 5


async def test_auth_challenge_pins_the_upstream_connection_to_its_client(start, backend, client):
    """The user may log in by the next message, without a name that we know."""
    server = await backend(authenticate_connections)
    running = await start(plan_of(pool_of([server])))
    ann = await client(running)
    bob = await client(running)
    assert await ann.ask() == (401, b"no")
    assert await bob.ask(GET.replace(b"/", b"/public", 1)) == (200, b"nobody")
    assert server.connections == 2
    assert await ann.ask(GET.replace(b"/", b"/public", 1)) == (200, b"nobody")
    assert server.connections == 2


async def test_the_connection_closes_with_its_client(start, backend, client):
    server = await backend(authenticate_connections)
    running = await start(plan_of(pool_of([server])))
    ann = await client(running)
    assert await ann.ask(LOG_IN) == (200, b"ann")
    assert len(server.writers) == 1
    ann.writer.close()
    await until(lambda: not server.writers)
    await until(lambda: running.proxy.pools["web"].connections["web-1"].open == 0)


async def test_a_client_whose_server_is_gone_logs_in_anew(start, backend, client):
    servers = [await backend(authenticate_connections) for _ in range(2)]
    running = await start(plan_of(pool_of(servers)))
    ann = await client(running)
    bob = await client(running)
    assert await ann.ask(LOG_IN) == (200, b"ann")
    assert await bob.ask(LOG_IN.replace(negotiate("ann"), negotiate("bob"))) == (200, b"bob")
    (lost,) = [server for server in servers if any(b"YW5u" in head for head in server.heads)]
    await lost.stop()
    assert await ann.ask() == (401, b"no")
    assert await ann.ask(LOG_IN) == (200, b"ann")
    assert await bob.ask() == (200, b"bob")


async def test_a_server_that_is_down_or_gone_from_the_plan_is_left(start, backend, client):
    servers = [await backend(authenticate_connections) for _ in range(2)]
    plan = plan_of(pool_of(servers))
    running = await start(plan)
    ann = await client(running)
    assert await ann.ask(LOG_IN) == (200, b"ann")
    served = next(i for i, server in enumerate(servers, 1) if server.heads)
    running.proxy.swap(World(plan, Status(servers={f"web/web-{served}": State.DOWN})))
    assert await ann.ask() == (401, b"no")
    assert await ann.ask(LOG_IN) == (200, b"ann")
    running.proxy.swap(World(plan_of(pool_of([servers[served - 1]]), generation=2), Status()))
    await until(lambda: not servers[2 - served].writers)
    assert await ann.ask() == (401, b"no")


async def test_a_full_server_still_serves_who_has_logged_in_there(start, backend, client):
    """With NTLM each log-in takes three requests: under load, none would succeed elsewhere."""
    servers = [await backend(authenticate_connections) for _ in range(2)]
    pool = replace(pool_of(servers, max_connections=1), queue=Queue(10, 5.0))
    running = await start(plan_of(pool))
    ann = await client(running)
    assert await ann.ask(LOG_IN) == (200, b"ann")
    state = running.proxy.pools["web"].state
    for server in pool.servers:
        state.started(server)
    assert await ann.ask() == (200, b"ann")


async def test_idle_private_connections_are_limited(start, backend, client):
    server = await backend(authenticate_connections)
    pool = replace(pool_of([server]), connections=Connections(idle=2))
    running = await start(plan_of(pool))
    clients = [await client(running) for _ in range(3)]
    for logged_in in clients:
        assert await logged_in.ask(LOG_IN) == (200, b"ann")
    await until(lambda: len(server.writers) == 2)
    assert [await client.ask() for client in clients[1:]] == [(200, b"ann")] * 2
    assert await clients[0].ask() == (401, b"no")  # it was idle for longest


@pytest.mark.needs("curl")
@pytest.mark.parametrize("draining", [True, False])
async def test_ntlm_connection_stays_private_across_region_failover(
    draining, start, backend, client
):
    there = await backend(authenticate_connections)
    other = await start(region_plan("us-east", [there], {"eu-west": 1}))
    own = await backend(authenticate_connections)
    up = {"us-east": RegionStatus(State.UP)}
    status = (
        Status(draining=True, regions=up)
        if draining
        else Status(servers={"web/web-1": State.DOWN}, regions=up)
    )
    here = await start(region_plan("eu-west", [own], {"us-east": other.port}), status)
    assert await asked_by_curl(here) == b"ann" * 3
    ann = await client(here)
    assert await ann.ask(LOG_IN) == (200, b"ann")
    here.proxy._sweep()
    others = [await client(here) for _ in range(6)]
    assert {await client.ask() for client in others} == {(401, b"no")}
    assert await ann.ask() == (200, b"ann")
    assert not own.heads


async def test_a_region_that_drains_keeps_who_has_logged_in(start, backend, client):
    own = await backend(authenticate_connections)
    plan = region_plan("eu-west", [own], {"us-east": 1})
    here = await start(plan)
    ann = await client(here)
    assert await ann.ask(LOG_IN) == (200, b"ann")
    here.proxy.swap(World(plan, Status(draining=True, regions={"us-east": RegionStatus(State.UP)})))
    here.proxy._sweep()
    assert await ann.ask() == (200, b"ann")


async def test_a_lost_log_in_is_not_sent_on_another_connection(start, backend, client):
    """The second half of a log-in would be refused there, and the user would be asked for a password."""

    async def close_after_log_in(backend, reader, writer):
        await read_head(reader)
        writer.write(OK)
        backend.heads.append(await read_head(reader))

    servers = [await backend(close_after_log_in) for _ in range(2)]
    running = await start(plan_of(pool_of(servers, retries=Retries(3))))
    ann = await client(running)
    assert await ann.ask(LOG_IN) == (200, b"ok")
    assert (await ann.ask(LOG_IN))[0] == 502
    assert sum(len(server.heads) for server in servers) == 1


async def test_only_requests_without_a_log_in_are_mirrored(start, backend, client):
    server = await backend(authenticate_connections)
    shadow = await backend()
    routes = (Route("web", mirror=Mirror("shadow", 100.0)),)
    running = await start(plan_of(pool_of([shadow], "shadow"), pool_of([server]), routes=routes))
    ann = await client(running)
    assert await ann.ask(GET.replace(b"/", b"/public", 1)) == (200, b"nobody")
    assert await ann.ask(LOG_IN) == (200, b"ann")
    assert await ann.ask() == (200, b"ann")
    await until(lambda: running.count("gslb_http_mirrored_requests_total", result="answered") == 1)
    assert len(shadow.heads) == 1


async def test_a_websocket_of_a_logged_in_client(start, backend, client):
    async def switch(backend, reader, writer):
        backend.heads.append(await read_head(reader))
        writer.write(OK)
        backend.heads.append(await read_head(reader))
        writer.write(
            b"HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n"
        )
        writer.write(await reader.readexactly(4))
        await reader.read()

    server = await backend(switch)
    running = await start(plan_of(pool_of([server])))
    ann = await client(running)
    assert await ann.ask(LOG_IN) == (200, b"ok")
    upgrade = b"Connection: Upgrade\r\nUpgrade: websocket\r\n\r\n"
    assert (await ann.ask(GET[:-2] + upgrade))[0] == 101
    ann.writer.write(b"echo")
    assert await ann.reader.readexactly(4) == b"echo"
    assert server.connections == 1
    ann.writer.close()
    await until(lambda: not server.writers)
    await until(lambda: running.proxy.pools["web"].connections["web-1"].open == 0)
