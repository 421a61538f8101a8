"""The script that adds up the requests of shared rate limits, in a real Redis."""

from dataclasses import replace

import pytest
import uvloop
from redis import Redis

from gslb.balancer.limits.rate import Usage
from gslb.control.balancing.limits.redis import RedisLimits
from gslb.model import RateLimit
from tests.support.services.redis_server import RedisServer

pytestmark = pytest.mark.needs("redis-server")

# So slow that they refill by less than a request during a test.
BUCKET = RateLimit("api", "client_ip", 1, 3600.0, 30, scope="shared")
WINDOW = replace(BUCKET, count=30, algorithm="sliding_window")
BOTH = pytest.mark.parametrize("limit", [BUCKET, WINDOW], ids=lambda limit: limit.algorithm)


@pytest.fixture(scope="module")
def server():
    with RedisServer() as running:
        yield running


@pytest.fixture
def client(server):
    with Redis.from_url(server.url) as connected:
        connected.flushall()
        yield connected


@pytest.fixture
def add(server, client):
    async def exchange(limit, requests, counter=b"a", region="eu", age_s=0.0):
        redis = RedisLimits(server.url, "test", region)
        try:
            [total] = await redis.add([(limit, Usage("api", counter, -age_s, requests))], 2, 0.0)
        finally:
            await redis.close()
        return round(total)

    return lambda *arguments, **options: uvloop.run(exchange(*arguments, **options))


@BOTH
def test_requests_add_up_by_region_and_counter(add, limit):
    assert [add(limit, 5), add(limit, 7)] == [5, 12]
    assert add(limit, 1, counter=b"b") == 1
    assert add(limit, 1, region="us") == 1


def test_a_late_report_does_not_look_like_a_burst(add):
    assert add(BUCKET, 10, age_s=9 * 3600.0) == 1


def test_the_debt_of_a_bucket_is_limited_to_a_burst_for_each_node(add):
    assert add(BUCKET, 1000) == 60


@BOTH
def test_a_counter_expires_when_it_has_no_effect(add, client, limit):
    add(limit, 1)
    assert 3500 < client.ttl("gslb:test:limit:eu:a") <= 3602


@BOTH
def test_an_invalid_value_is_replaced(add, client, limit):
    client.lpush("gslb:test:limit:eu:a", "x")
    assert add(limit, 3) == 3
    for value in ("nonsense", "", "inf", "-inf", "nan", "1e300", "-5", "9" * 400):
        client.set("gslb:test:limit:eu:a", value)
        assert add(limit, 3) == 3, value
