"""With `spillover: always`, a GET that fails or hangs is sent to a second, real region."""

import asyncio
import json
from dataclasses import replace
from functools import partial
from typing import NamedTuple

import pytest

from gslb.balancer.proxy.regions.region_retry import RegionRetry
from gslb.balancer.proxy.regions.spillover import EVIDENCE_EVERY
from gslb.balancer.proxy.request_meter import RequestMeter
from gslb.balancer.proxy.servers.upstream import Upstream
from gslb.balancer.region_retry_budget import LOSSES_MAX
from gslb.health.passive.samples import Served
from gslb.http.listeners.http2_connection import Http2Connection
from gslb.model import (
    Destination,
    PoolSpillover,
    RegionStatus,
    RequestLogRule,
    Retries,
    Route,
    ServerTls,
    ServicePool,
    Spillover,
    SpilloverCause,
    State,
    Status,
    Timeouts,
    World,
)
from tests.support.clocks.async_wait import until
from tests.support.health.traffic_weights import traffic_weight_with
from tests.support.http.http2_client import Http2Client
from tests.support.http.http2_server import serving
from tests.support.measuring.counters import server_stats
from tests.support.proxy.proxy_harness import (
    Backend,
    RunningProxy,
    one_response,
    parsed,
    pool_of,
    read_head,
    talk,
)
from tests.support.proxy.region_failover_plans import BOTH_UP, GET, region_plan

pytestmark = pytest.mark.quick_clock

KEEP_ALIVE = GET.replace(b"Connection: close\r\n", b"")
PATIENT = Timeouts(slow_s=600, first_byte_s=600)
IMPATIENT = Timeouts(slow_s=0.5, first_byte_s=600)


def response(status, body, fields=b""):
    return b"HTTP/1.1 %d -\r\n%bContent-Length: %d\r\n\r\n%b" % (status, fields, len(body), body)


ERROR = response(500, b"here")
GOOD = response(200, b"there")


def with_field(field):
    return GET.replace(b"\r\n", b"\r\n%b\r\n" % field, 1)


async def hang(server, reader, _writer):
    server.heads.append(await read_head(reader))
    await reader.read()


class Regions(NamedTuple):
    here: RunningProxy
    own: Backend
    there: Backend

    def count(self, result):
        return self.here.count("gslb_region_retries_total", result=result)

    async def get(self, request=GET):
        reply = parsed(await talk(self.here.port, request))
        return reply.status, reply.whole


@pytest.fixture
def two(start, backend):
    async def run(own=None, there=None, access_log=None, **options):
        own = own or await backend(reply=ERROR)
        there = there or await backend(reply=GOOD)
        other = await start(region_plan("us-east", [there], {"eu-west": 1}))
        options = {"spillover": Spillover.ALWAYS, "timeouts": PATIENT} | options
        plan = region_plan("eu-west", [own], {"us-east": other.port}, **options)
        here = await start(replace(plan, access_log=access_log), Status(regions=BOTH_UP))
        return Regions(here, own, there)

    return run


# Retries


async def test_the_client_gets_the_response_of_the_other_region(two, tmp_path):
    log = tmp_path / "access.log"
    regions = await two(access_log=RequestLogRule(str(log), "json", 1.0))
    reader, writer = await asyncio.open_connection("127.0.0.1", regions.here.port)
    writer.write(KEEP_ALIVE * 30)
    for _ in range(30):
        status, _, body = await one_response(reader)
        assert (status, body) == (200, b"there")
    writer.close()

    assert (len(regions.own.heads), regions.count("retry_won")) == (30, 30)
    await until(lambda: log.exists() and log.read_text().count("\n") == 30)
    line = json.loads(log.read_text().splitlines()[0])
    assert (line["status"], line["server"], line["region_retry"]) == (200, "us-east", "retry")


async def test_an_error_that_another_region_hides_is_a_response_of_its_server(two):
    regions = await two()
    assert await regions.get() == (200, b"there")
    stats = server_stats(regions.here.counters, "web/web-1")
    assert (stats.failed, stats.lost - stats.discarded) == (1, 0)


@pytest.mark.parametrize(("status", "errors"), [(500, 2), (999, 2), (429, 0)])
async def test_a_status_that_is_retried_is_a_response_of_its_server(two, backend, status, errors):
    retries = Retries(2, frozenset({"status"}), statuses=frozenset({status}))
    pool = pool_of([await backend(reply=response(status, b"here"))], retries=retries)
    regions = await two(pool=pool, spillover=Spillover.OFF)
    assert await regions.get() == (status, b"here")
    stats = server_stats(regions.here.counters, "web/web-1")
    assert (stats.failed, stats.lost - stats.discarded) == (errors, 0)
    assert stats.answers == 1, "a quick refusal must not lower the mean time, by which pools scale"


async def test_the_other_region_may_change_a_cookie(two, backend):
    changed = response(200, b"there", b"Set-Cookie: id=2; Max-Age=60\r\n")
    regions = await two(there=await backend(reply=changed))
    raw = await talk(regions.here.port, with_field(b"Cookie: theme=dark; id=1"))
    assert raw.endswith(b"\r\n\r\nthere")


async def test_a_large_response_is_streamed(two, backend):
    body = bytes(range(256)) * 20_000
    regions = await two(there=await backend(reply=response(200, body)))
    assert await regions.get() == (200, body)


@pytest.mark.parametrize(
    "reply",
    [
        response(500, b"there"),
        response(302, b"log in"),
        response(404, b"unknown"),
        b"HTTP/1.1 103 Early\r\nLink: </a>\r\n\r\n" + response(404, b"unknown"),
        b"nonsense\r\n\r\n",
    ],
    ids=["error", "redirect", "refusal", "interim", "invalid"],
)
async def test_the_client_gets_the_local_error_if_the_other_region_does_no_better(
    two, backend, reply
):
    regions = await two(there=await backend(reply=reply))
    raw = await talk(regions.here.port, GET)
    assert raw.startswith(b"HTTP/1.1 500 ")
    assert raw.endswith(b"\r\n\r\nhere")
    assert regions.count("retry_lost") == 1


async def test_a_local_response_does_not_wait_for_a_region_that_hangs(two, backend):
    """The local server has answered in time, however long its response stays intercepted."""
    regions = await two(there=await backend(hang), timeouts=Timeouts(slow_s=3, first_byte_s=2))
    assert await regions.get() == (500, b"here")


async def test_a_region_of_weight_0_gets_no_retries(two):
    regions = await two()
    status = Status(
        regions={"us-east": RegionStatus(State.UP, traffic_weight=traffic_weight_with(weight=0.0))}
    )
    regions.here.proxy.swap(World(regions.here.plan, status))
    assert await regions.get() == (500, b"here")
    assert not regions.there.heads


async def test_a_full_region_gets_no_retries(two):
    regions = await two()
    full = {ServicePool("www.example.com", "web"): frozenset({"us-east"})}
    regions.here.proxy.swap(World(regions.here.plan, Status(regions=BOTH_UP, full_regions=full)))
    assert await regions.get() == (500, b"here")
    assert not regions.there.heads


async def test_a_copy_may_fail_after_its_client_has_left(start, backend, caplog):
    other = await backend(hang)
    options = {"spillover": Spillover.ALWAYS, "timeouts": PATIENT}
    plan = region_plan("eu-west", [await backend(reply=ERROR)], {"us-east": other.port}, **options)
    here = await start(plan, Status(regions=BOTH_UP))
    _, writer = await asyncio.open_connection("127.0.0.1", here.port)
    writer.write(GET)
    await until(lambda: other.heads)
    writer.transport.abort()
    await until(lambda: not here.proxy.active)
    await other.stop()
    await until(lambda: here.count("gslb_region_retries_total", result="retry_lost") == 1)
    assert "Exception" not in caplog.text


@pytest.mark.parametrize("has_tls", [False, True], ids=["plain", "TLS"])
@pytest.mark.parametrize("size", [4, 1_000_000])
async def test_an_error_stays_whole_if_its_server_closes_meanwhile(
    two, backend, context, has_tls, size
):
    async def answer_and_close(_server, reader, writer):
        await read_head(reader)
        writer.write(response(503, b"x" * size, b"Connection: close\r\n"))

    own = await backend(answer_and_close, tls=context if has_tls else None)
    pool = pool_of([own], protocol="https" if has_tls else "http")
    pool = replace(pool, tls=ServerTls(verify=False)) if has_tls else pool
    regions = await two(own, await backend(hang), pool=pool, timeouts=IMPATIENT)
    assert await regions.get() == (503, b"x" * size)
    connections = regions.here.proxy.pools["web"].connections["web-1"]
    await until(lambda: connections.open == 0)
    assert not connections.idle


@pytest.mark.parametrize(
    ("is_complete", "reply", "status", "end"),
    [
        (True, ERROR, b"502", b"\r\n\r\nabcd"),
        (False, ERROR, b"502", b"\r\n\r\nab"),
        (False, GOOD, b"200", b"\r\n\r\nthere"),
    ],
    ids=["complete", "truncated", "replaced"],
)
async def test_an_http2_server_may_die_while_its_error_is_intercepted(
    two, backend, is_complete, reply, status, end
):
    async def fail_and_die(call):
        call.head(502, [("content-length", "4")])
        await call.send(b"ab", end=False)
        await until(lambda: regions.there.heads)
        if is_complete:
            await call.send(b"cd")
        for writer in own.writers:
            writer.write_eof()

    async def answer_afterwards(server, reader, writer):
        server.heads.append(await read_head(reader))
        await until(lambda: not connections.shared)
        writer.write(reply)

    own = await backend(serving(fail_and_die))
    pool = replace(pool_of([own]), http2=True)
    regions = await two(own, await backend(answer_afterwards), pool=pool)
    connections = regions.here.proxy.pools["web"].connections["web-1"]
    raw = await talk(regions.here.port, GET)
    assert raw.split()[1] == status
    assert raw.endswith(end)
    await until(lambda: connections.open == 0)
    assert not connections.idle


async def test_a_copy_cannot_switch_protocols(start, backend):
    other = await backend(reply=b"HTTP/1.1 101 -\r\nConnection: Upgrade\r\nUpgrade: a\r\n\r\n")
    options = {"spillover": Spillover.ALWAYS, "timeouts": PATIENT}
    own = await backend(reply=ERROR)
    plan = region_plan("eu-west", [own], {"us-east": other.port}, **options)
    regions = Regions(await start(plan, Status(regions=BOTH_UP)), own, other)
    assert await regions.get() == (500, b"here")
    assert other.heads
    await until(lambda: not other.writers)


@pytest.mark.parametrize(("reply", "expected"), [(GOOD, (200, b"there")), (ERROR, (502, b"oops"))])
async def test_client_and_server_may_speak_http2(two, backend, reply, expected):
    async def fail(call):
        call.head(502)
        await call.send(b"oops")

    own = await backend(serving(fail))
    regions = await two(own, await backend(reply=reply), pool=replace(pool_of([own]), http2=True))
    serve = partial(regions.here.proxy.protocol, b"http", "")
    loop = asyncio.get_running_loop()
    listener = await loop.create_server(lambda: Http2Connection(serve), "127.0.0.1", 0)
    async with Http2Client(listener.sockets[0].getsockname()[1]) as client:
        replies = await asyncio.gather(*(client.get("/") for _ in range(3)))
    listener.close()
    assert {(reply.status, bytes(reply.body)) for reply in replies} == {expected}


@pytest.mark.parametrize(
    ("options", "request_"),
    [
        ({"spillover": Spillover.OUTAGE}, GET),
        ({"spillover": Spillover.OFF}, GET),
        ({"mode": "redirect"}, GET),
        ({"routes": (Route("web", region_retry=False),)}, GET),
        ({}, with_field(b"Content-Length: 0").replace(b"GET", b"POST")),
        ({}, with_field(b"Content-Length: 0").replace(b"GET", b"DELETE")),
        ({}, with_field(b"Accept: text/event-stream")),
        ({}, with_field(b"X-Gslb-Hop: forged")),
        ({}, with_field(b"X-HTTP-Method-Override: DELETE")),
    ],
    ids=[
        "outage",
        "off",
        "redirect",
        "route",
        "POST",
        "DELETE",
        "events",
        "second hop",
        "override",
    ],
)
async def test_a_request_that_may_not_be_repeated_is_never_sent_to_a_second_region(
    two, options, request_
):
    regions = await two(**options)
    assert await regions.get(request_) == (500, b"here")
    assert not regions.there.heads


async def test_no_request_on_a_connection_with_a_login_is_sent_twice(two):
    """NTLM authenticates the connection, so later requests have no credentials of their own."""
    regions = await two()
    reader, writer = await asyncio.open_connection("127.0.0.1", regions.here.port)
    login = KEEP_ALIVE.replace(b"\r\n", b"\r\nAuthorization: NTLM TlRMTVNTUAAB\r\n", 1)
    writer.write(login + KEEP_ALIVE)
    statuses = [(await one_response(reader))[0] for _ in range(2)]
    writer.close()
    assert statuses == [500, 500]
    assert not regions.there.heads


async def test_a_request_that_may_have_killed_a_server_stays_in_its_region(two, backend):
    tries = []

    async def close_and_then_fail(_server, reader, writer):
        tries.append(await read_head(reader))
        if len(tries) > 1:
            writer.write(ERROR)

    servers = [await backend(close_and_then_fail) for _ in range(2)]
    regions = await two(pool=pool_of(servers, retries=Retries(2, frozenset({"reset"}))))
    assert await regions.get() == (500, b"here")
    assert len(tries) == 2
    assert not regions.there.heads


@pytest.mark.parametrize(
    ("field", "tries"),
    [
        (b"X-HTTP-Method-Override: POST", 1),
        (b"x-http-method: MERGE", 1),
        (b"X-Method-Override: PATCH", 1),
        (b"X-Method-Override: delete", 2),
    ],
)
async def test_a_local_retry_needs_an_override_to_be_idempotent(two, backend, field, tries):
    servers = [await backend(reply=ERROR) for _ in range(2)]
    regions = await two(
        pool=pool_of(servers, retries=Retries(2, frozenset({"status"}), statuses=frozenset({500})))
    )
    assert await regions.get(with_field(field)) == (500, b"here")
    assert sum(len(server.heads) for server in servers) == tries


async def test_a_declined_post_stays_although_the_next_server_is_unreachable(
    two, backend, refusing_port
):
    own = await backend(reply=response(503, b"here"))
    retries = Retries(2, frozenset({"connect", "status"}), frozenset({503}), non_idempotent=True)
    regions = await two(
        pool=replace(pool_of([own, refusing_port], retries=retries), restart_timeout_s=0)
    )
    status, _ = await regions.get(GET.replace(b"GET", b"POST"))
    assert (status, len(own.heads), regions.there.heads) == (502, 1, [])


async def test_a_url_that_is_broken_everywhere_gets_few_retries(two, backend, caplog):
    regions = await two(there=await backend(reply=ERROR))
    for _ in range(10):
        assert await regions.get() == (500, b"here")
    assert LOSSES_MAX <= len(regions.there.heads) < 10
    assert "too many retries in other regions" in caplog.text


@pytest.mark.slow
async def test_a_client_that_leaves_meanwhile_leaves_nothing_behind(two, backend):
    regions = await two(there=await backend(hang), timeouts=IMPATIENT)
    _, writer = await asyncio.open_connection("127.0.0.1", regions.here.port)
    writer.write(GET)
    await until(lambda: regions.there.heads)
    writer.transport.abort()
    await until(lambda: regions.count("retry_lost") == 1 and not regions.own.writers)
    await until(lambda: not regions.there.writers)


async def test_an_exception_in_the_copy_leaves_the_local_error(two, bug):
    regions = await two()
    bug(RegionRetry, "response_head")
    assert await regions.get() == (500, b"here")


@pytest.mark.parametrize(("owner", "name"), [(RequestMeter, "retried"), (Upstream, "release")])
async def test_an_exception_after_the_copy_has_won_ends_both_tries(two, bug, owner, name):
    regions = await two()
    bug(owner, name)
    assert b"X-Gslb-Error: internal_error" in await talk(regions.here.port, GET)
    for pool in (*regions.here.proxy.pools.values(), *regions.here.proxy.failover.pools.values()):
        assert not any(pool.state.running.values())
        await until(lambda pool=pool: not any(own.open for own in pool.connections.values()))


# Hedges


def begin_incident(regions):
    share = PoolSpillover(weight=1.0, destinations={"us-east": Destination()})
    status = Status(regions=BOTH_UP, pool_spillover={ServicePool("www.example.com", "web"): share})
    regions.here.proxy.swap(World(regions.here.plan, status))


async def test_requests_that_hang_together_are_hedged(two, backend):
    regions = await two(await backend(hang), timeouts=replace(PATIENT, slow_s=2))
    assert set(await asyncio.gather(regions.get(), regions.get())) == {(200, b"there")}
    assert regions.count("hedge_won") == 2
    await until(lambda: not regions.own.writers)


async def test_a_single_slow_request_is_not(two, backend):
    regions = await two(await backend(hang), timeouts=replace(IMPATIENT, first_byte_s=3))
    assert (await regions.get())[0] == 504
    assert not regions.there.heads


async def test_the_local_response_wins_if_it_comes_first(two, backend):
    async def answer_after_the_hedge(_server, reader, writer):
        await read_head(reader)
        await until(lambda: regions.there.heads)
        writer.write(response(200, b"here"))

    regions = await two(
        await backend(answer_after_the_hedge), await backend(hang), timeouts=IMPATIENT
    )
    begin_incident(regions)
    assert await regions.get() == (200, b"here")
    await until(lambda: regions.count("hedge_lost") == 1)


# Evidence


def move_clients(regions, cause=SpilloverCause.ERRORS):
    share = PoolSpillover(weight=0.0, cause=cause, destinations={"us-east": Destination()})
    status = Status(regions=BOTH_UP, pool_spillover={ServicePool("www.example.com", "web"): share})
    regions.here.proxy.swap(World(regions.here.plan, status))


@pytest.mark.parametrize(
    ("cause", "staying"),
    [(SpilloverCause.ERRORS, 1), (SpilloverCause.RETURNING, 0), (SpilloverCause.CAPACITY, 0)],
)
async def test_requests_of_moved_clients_stay_as_evidence_only_during_a_fault(two, cause, staying):
    regions = await two()
    move_clients(regions, cause)
    for _ in range(EVIDENCE_EVERY):
        await regions.get()
    assert len(regions.own.heads) == staying


DELETES = b'Set-Cookie: id=""; Path=/\r\n'
EXPIRES = b"Set-Cookie: id=deleted; Expires=Thu, 01 Jan 1970 00:00:01 GMT\r\n"
LOGS_IN = b"set-cookie: id=Mg==; Max-Age=60\r\n"
TO_LOGIN = response(302, b"here", DELETES)


async def get_as_evidence(regions, request=GET):
    move_clients(regions)
    for _ in range(EVIDENCE_EVERY - 1):
        await regions.get()
    regions.there.heads.clear()
    reply = await regions.get(request)
    assert len(regions.own.heads) == 1
    return reply


@pytest.mark.parametrize(
    ("own", "status_there", "expected"),
    [
        (ERROR, 200, (200, b"there")),
        (ERROR, 302, (302, b"there")),
        (ERROR, 500, (500, b"here")),
        (TO_LOGIN, 200, (200, b"there")),
        (TO_LOGIN, 410, (302, b"here")),
        (response(302, b"here"), 200, (200, b"there")),
        (response(401, b"here"), 200, (200, b"there")),
        (response(200, b"here", EXPIRES), 200, (200, b"there")),
        (response(200, b"here", b"Set-Cookie: id=deleted; Max-Age=0\r\n"), 200, (200, b"there")),
    ],
)
async def test_evidence_that_fails_or_ends_a_login_is_retried(
    two, backend, own, status_there, expected
):
    there = await backend(reply=response(status_there, b"there"))
    regions = await two(await backend(reply=own), there, spillover=Spillover.OUTAGE)
    assert await get_as_evidence(regions) == expected


@pytest.mark.parametrize(
    ("status", "fields"), [(200, b""), (200, LOGS_IN), (302, LOGS_IN), (302, DELETES + LOGS_IN)]
)
async def test_evidence_that_succeeds_or_logs_in_is_not(two, backend, status, fields):
    regions = await two(await backend(reply=response(status, b"here", fields)))
    assert await get_as_evidence(regions) == (status, b"here")
    assert not regions.there.heads


@pytest.mark.parametrize("own", [ERROR, TO_LOGIN], ids=["error", "login"])
@pytest.mark.parametrize(("method", "region_retry"), [(b"GET", False), (b"POST", True)])
async def test_evidence_is_sent_twice_only_if_that_is_safe(two, backend, own, method, region_retry):
    routes = (Route("web", region_retry=region_retry),)
    regions = await two(await backend(reply=own), spillover=Spillover.OUTAGE, routes=routes)
    _, body = await get_as_evidence(regions, GET.replace(b"GET", method))
    assert body == b"here"
    assert not regions.there.heads


async def test_evidence_is_not_hedged_by_default(two, backend):
    timeouts = replace(IMPATIENT, first_byte_s=3)
    regions = await two(await backend(hang), spillover=Spillover.OUTAGE, timeouts=timeouts)
    assert (await get_as_evidence(regions))[0] == 504


async def test_a_client_that_has_not_moved_is_asked_to_log_in(two, backend):
    regions = await two(await backend(reply=TO_LOGIN))
    assert await regions.get() == (302, b"here")


@pytest.mark.parametrize(("own", "failed"), [(ERROR, 1), (TO_LOGIN, 0)], ids=["error", "login"])
async def test_retried_evidence_does_not_look_like_a_recovery(two, backend, own, failed):
    regions = await two(await backend(reply=own), spillover=Spillover.OUTAGE)
    votes = []
    # A sweep may come between the requests, and send a sample that has no vote yet.
    regions.here.proxy._send_request_samples = lambda taken, _: votes.extend(
        vote for sample in taken if sample.group.served is Served.HERE for vote in sample.votes
    )
    await get_as_evidence(regions)
    await until(lambda: votes)
    assert [(vote.failed, vote.was_served) for vote in votes] == [(failed, False)]
