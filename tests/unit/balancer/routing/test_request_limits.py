"""A route's limits replace those of its pool, which replace those of the balancer."""

from gslb.balancer.routing.request_limits import request_limits
from gslb.model import (
    UNLIMITED_BYTES,
    Balancer,
    BuiltinLimit,
    Pool,
    Respond,
    Route,
    RouteTimeouts,
    Timeouts,
)

POOLS = {
    "web": Pool("web", (), None),
    "api": Pool("api", (), None, timeouts=RouteTimeouts(idle_s=2, total_s=3), body_bytes_max=20),
}
BALANCER = Balancer("eu", (), POOLS, Timeouts(connect_s=1), body_bytes_max=10)


def test_the_balancers_values_are_the_default():
    assert request_limits(BALANCER, Route("web")) == (BALANCER.timeouts, 10, {})


def test_each_value_comes_from_the_closest_section():
    limits = request_limits(BALANCER, Route("api", timeouts=RouteTimeouts(total_s=4)))
    assert limits.timeouts == Timeouts(connect_s=1, idle_s=2, total_s=4)
    assert limits.body_bytes_max == 20
    assert limits.keys == {
        BuiltinLimit.IDLE_TIMEOUT: "balancer.pools.api.timeouts.idle",
        BuiltinLimit.TOTAL_TIMEOUT: "balancer.routes.timeouts.total",
        BuiltinLimit.BODY_SIZE: "balancer.pools.api.max_body_size",
    }


def test_routes_without_a_body_size_limit():
    for route in (Route("api", body_bytes_max=UNLIMITED_BYTES), Route(action=Respond(200))):
        assert request_limits(BALANCER, route).body_bytes_max == 0
