"""The Lua script that leases quotas, against the arithmetic that it is written after, in a real Redis."""

from __future__ import annotations

import asyncio
import itertools
import time

import pytest
from hypothesis import assume, given, settings
from hypothesis import strategies as st
from redis import Redis

from gslb.balancer.limits.quota import QuotaRequest, QuotaSpender
from gslb.balancer.limits.rate import meter_of
from gslb.control.quotas import redis as quotas
from gslb.control.quotas.redis import RedisQuotas
from gslb.errors import StoreUnavailable
from gslb.model import RateLimit
from tests.support.redis_server import RedisServer

BUCKET = RateLimit("api", "client_ip", 100, 10.0, 30, scope="shared")
WINDOW = RateLimit("win", "client_ip", 50, 600.0, 50, "sliding_window", "shared")

_keys = itertools.count()


@pytest.fixture(scope="module")
def server():
    with RedisServer() as running, pytest.MonkeyPatch.context() as patch:
        patch.setattr(quotas, "TIMEOUT_S", 60.0)  # a busy machine is no fault here
        yield running


def grant(
    server, region: str, *requests: tuple[RateLimit, QuotaRequest]
) -> list[tuple[int, float]]:
    async def ask() -> list[tuple[int, float]]:
        leases = RedisQuotas(server.url, "test", region)
        try:
            return await leases.grant(requests)
        finally:
            await leases.close()

    return asyncio.run(ask())


@pytest.mark.needs("redis-server")
@settings(max_examples=25)
@given(
    st.sampled_from([BUCKET, WINDOW]),
    st.lists(
        st.tuples(st.integers(0, 20), st.integers(0, 5), st.integers(0, 9)), min_size=1, max_size=12
    ),
)
def test_it_gives_what_the_python_would(server, limit, moves):
    """All asks in one batch: one moment of Redis's clock."""
    key = b"k%d" % next(_keys)
    requests = [
        QuotaRequest(limit.name, key, want, min(minimum, want), charge)
        for want, minimum, charge in moves
    ]
    began = time.time()
    grants = grant(server, "r", *((limit, request) for request in requests))
    ended = time.time()
    assume(began // 600 == ended // 600)  # else Redis may have been in another window
    # small: exact where Redis rounds
    meter = meter_of(limit)
    now = 1_000.0 if limit is BUCKET else ended
    state = meter.empty_state
    for request, (given_now, delay) in zip(requests, grants, strict=True):
        state, expected, wait = meter.grant(
            state, request.want, request.minimum, request.charge, now
        )
        assert given_now == expected
        # a window's part moves with the clock, and its wait with the part
        assert delay == pytest.approx(
            wait, abs=0.001 if limit is BUCKET else 3.0 + ended - began
        ), (request, given_now)


@pytest.mark.needs("redis-server")
def test_regions_limits_and_keys_are_apart(server):
    request = QuotaRequest("api", b"a", 30, 0, 0)
    slow, changed = (
        RateLimit("api", "client_ip", 1, 3600.0, burst, scope="shared") for burst in (30, 20)
    )
    assert grant(server, "one", (slow, request)) == [(30, 0.0)]
    assert grant(server, "one", (slow, request))[0][0] == 0
    assert grant(server, "two", (slow, request)) == [(30, 0.0)]
    assert grant(server, "one", (slow, request._replace(key=b"b"))) == [(30, 0.0)]
    assert grant(server, "one", (changed, request)) == [(20, 0.0)]


@pytest.mark.needs("redis-server")
def test_a_bucket_fills_by_redis_s_clock_and_expires(server):
    fast = RateLimit("fast", "all", 1_000, 1.0, 100, scope="shared")
    assert grant(server, "clock", (fast, QuotaRequest("fast", b"", 100, 0, 0))) == [(100, 0.0)]
    deadline = time.monotonic() + 60
    given_since = 0
    while given_since < 50:
        assert time.monotonic() < deadline
        given_since += grant(server, "clock", (fast, QuotaRequest("fast", b"", 50, 0, 0)))[0][0]
    while Redis.from_url(server.url).keys("gslb:test:limit:clock:*"):
        assert time.monotonic() < deadline
        time.sleep(0.02)


@pytest.mark.needs("redis-server")
@pytest.mark.parametrize("limit", [BUCKET, WINDOW], ids=lambda limit: limit.algorithm)
def test_what_another_program_left_there_is_replaced(server, limit):
    region = f"odd-{limit.algorithm}"
    request = QuotaRequest("api", b"x", 30, 0, 0)
    grant(server, region, (limit, request))
    client = Redis.from_url(server.url)
    [key] = client.keys(f"gslb:test:limit:{region}:*")
    for odd in (
        "nonsense",
        "",
        "inf",
        "-inf",
        "nan",
        "1e300",
        "-5",
        "9" * 400,
        "9 9",
        " ".join(["9" * 99] * 3),
        None,
    ):
        client.delete(key)
        if odd is None:
            client.lpush(key, "x")
        else:
            client.set(key, odd)
        assert grant(server, region, (limit, request)) == [(30, 0.0)], odd


@pytest.mark.needs("redis-server")
async def test_two_nodes_admit_no_more_than_the_limit(server):
    """Two nodes of two workers each, as fast as they can, through one Redis."""
    limit = RateLimit("both", "all", 200, 1.0, 50, scope="shared", quota=10)
    began = time.monotonic()
    admitted = 0

    async def node() -> None:
        nonlocal admitted
        leases = RedisQuotas(server.url, "test", "nodes")
        spenders = [QuotaSpender(limit, 2) for _ in range(2)]
        while admitted < 300:
            for spender in spenders:
                for _ in range(20):
                    admitted += spender.admit(b"", time.monotonic()) == 0.0
                assert admitted <= 50 + 200 * (time.monotonic() - began) + 4 * 10
                requests = spender.take_requests()
                grants = (
                    await leases.grant([(limit, request) for request in requests])
                    if requests
                    else []
                )
                for request, (given_now, delay) in zip(requests, grants, strict=True):
                    spender.granted(request.key, given_now, delay, time.monotonic())
            await asyncio.sleep(0.002)
        await leases.close()

    async with asyncio.timeout(60):
        await asyncio.gather(node(), node())


def test_a_redis_that_is_not_there_is_said():
    async def ask() -> None:
        await RedisQuotas("redis://127.0.0.1:1", "test", "r").grant(
            [(BUCKET, QuotaRequest("api", b"", 1, 0, 0))]
        )

    with pytest.raises(StoreUnavailable, match=r"127\.0\.0\.1:1"):
        asyncio.run(ask())
