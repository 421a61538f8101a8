"""Whatever Redis says, a node admits its own share, and no more than alone; a Redis that counts rightly decides."""

import pytest

from gslb.balancer.limits.quota import QuotaRequest, QuotaSpender
from gslb.balancer.limits.quota_bounds import QuotaBounds
from gslb.balancer.limits.rate import LocalRateLimiter, meter_of
from gslb.model import RateLimit

BUCKET = RateLimit("a", "all", 100, 1.0, 50, scope="shared")
WINDOW = RateLimit("a", "all", 100, 1.0, 100, "sliding_window", "shared")
SECONDS = 10
STEP_S = 0.002
ROUND_TRIP_S = 0.004


def admitted(limit, redis, *demands):
    """Requests that each node admits a second; `demands` are requests a second that come to each node."""
    spenders = [QuotaSpender(limit, 1) for _ in demands]
    nodes = [QuotaBounds(meter_of(limit)) for _ in demands]
    for node in nodes:
        node.set_nodes(len(demands))
    counts = [0] * len(demands)
    due = []
    for tick in range(int(SECONDS / STEP_S)):
        now = tick * STEP_S
        while due and due[0][0] <= now:
            _, index, request, answer = due.pop(0)
            grant, uncounted = nodes[index].bound(request, *answer, now)
            spenders[index].granted(request.key, grant.given, grant.delay_s, now)
            if uncounted:
                redis(QuotaRequest(request.limit, request.key, 0, 0, uncounted), now)
        for index, demand in enumerate(demands):
            for _ in range(int((tick + 1) * STEP_S * demand) - int(tick * STEP_S * demand)):
                counts[index] += spenders[index].admit(b"k", now) == 0.0
            due += [
                (now + ROUND_TRIP_S, index, request, redis(request, now))
                for request in spenders[index].take_requests()
            ]
    return [count / SECONDS for count in counts]


def honest(limit):
    limiter = LocalRateLimiter(meter_of(limit))
    return lambda request, now: limiter.grant(
        request.key, request.want, request.minimum, request.charge, now
    )


@pytest.mark.parametrize("limit", [BUCKET, WINDOW], ids=lambda limit: limit.algorithm)
class TestBounds:
    def test_a_redis_that_grants_everything_admits_no_more_than_none(self, limit):
        for count in admitted(limit, lambda request, now: (request.want, 0.0), 500, 500):
            assert 95 <= count <= 100 + 2 * limit.burst / SECONDS

    @pytest.mark.parametrize("delay_s", [0.5, 1e9, float("inf")])
    def test_a_redis_that_grants_nothing_leaves_each_node_its_share(self, limit, delay_s):
        for count in admitted(
            limit, lambda request, now: (request.minimum, delay_s), 500, 500, 500, 500
        ):
            assert 24 <= count <= 40

    def test_a_redis_that_counts_rightly_shares_by_demand(self, limit):
        busy, quiet = admitted(limit, honest(limit), 500, 20)
        assert quiet == pytest.approx(20, abs=1)
        assert 78 <= busy <= 90
        assert (
            95
            <= sum(admitted(limit, honest(limit), 500, 500, 500))
            <= 100 + 3 * limit.burst / SECONDS
        )
