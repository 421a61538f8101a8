"""A route's breaker in one worker.

Local counts, the state from control, leased probes, recovery.
"""

import pytest

from gslb.balancer.breakers.outcomes import SERVER_ERROR
from gslb.balancer.breakers.pool_breakers import PoolBreakers
from gslb.balancer.breakers.route_breaker import (
    ALL,
    NAME_MAX,
    PROBE_START_S,
    RouteBreaker,
    names_of,
    pools_of,
)
from gslb.model import BreakerPhase, BreakerRule, BreakerState, Route

RULE = BreakerRule(failures=3, open_for_s=10.0, ramp_s=0.0)


class World:
    """One worker's breaker, and control's."""

    def __init__(self, rule=RULE):
        self.routes = [Route("web", path="/api/*", breaker=rule)]
        ((self.name, pool),) = pools_of(self.routes).items()
        self.woken = 0
        self.breaker = RouteBreaker(self.name, rule, self.wake)
        self.guards = PoolBreakers(pool, 0, 0.0)

    def wake(self):
        self.woken += 1

    def synchronize(self, now):
        """Outcomes to control, its standing back, and leases."""
        for outcome in self.breaker.tally.take():
            self.guards.add(outcome, {}, now)
        self.guards.tick({}, now)
        self.breaker.update(
            {f"{self.name}/{route_id}": state for route_id, state in self.guards.states.items()},
            now,
        )
        for grant in self.guards.lease([1], now):
            self.breaker.lease(grant.server, grant.epoch, grant.lease, now)

    def ask(self, failed, now):
        """One request; False if it is not let through."""
        passage = self.breaker.admit(now)
        if passage is not None:
            passage(failed, now)
        return passage is not None


def test_worker_rejects_after_local_failures_and_control_opens_the_breaker():
    world = World()
    assert [world.ask(SERVER_ERROR, 1.0) for _ in range(5)] == [True] * 3 + [False] * 2
    assert world.woken == 3
    world.synchronize(1.1)
    assert world.guards.states[ALL].phase is BreakerPhase.OPEN
    assert not world.ask("", 5.0)


def test_a_success_between_failures_keeps_it_closed():
    world = World()
    assert all(
        world.ask(failed, 1.0)
        for failed in (
            SERVER_ERROR,
            SERVER_ERROR,
            "",
            SERVER_ERROR,
            SERVER_ERROR,
            "",
            None,
            SERVER_ERROR,
        )
    )


def test_without_control_it_admits_requests_again_after_its_time():
    world = World()
    for _ in range(3):
        world.ask(SERVER_ERROR, 1.0)
    assert not world.ask("", 10.9)
    assert world.ask("", 11.0)


def test_a_route_that_has_closed_again_admits_at_once_and_counts_failures_again():
    world = World()
    for epoch in (1, 2):
        assert [world.ask(SERVER_ERROR, 1.0) for _ in range(4)] == [True] * 3 + [False]
        world.breaker.update({f"{world.name}/{ALL}": BreakerState(BreakerPhase.CLOSED, epoch)}, 1.0)
    assert world.ask("", 1.0)


def test_a_status_without_a_decision_does_not_end_a_workers_own_trip():
    world = World()
    for _ in range(3):
        world.ask(SERVER_ERROR, 1.0)
    world.breaker.update({}, 1.0)
    assert not world.ask("", 1.0)


@pytest.mark.parametrize(
    ("result", "phase"),
    [("", BreakerPhase.CLOSED), (SERVER_ERROR, BreakerPhase.OPEN), (None, BreakerPhase.HALF_OPEN)],
)
def test_a_leased_probe_decides(result, phase):
    world = World()
    for _ in range(3):
        world.ask(SERVER_ERROR, 1.0)
    world.synchronize(1.0)
    world.synchronize(11.5)
    probe = world.breaker.admit(11.6)
    assert probe is not None
    assert world.breaker.admit(11.6) is None  # one at a time
    probe(result, 11.7)
    world.synchronize(11.8)
    assert world.guards.states[ALL].phase is phase
    # half-open: by a fresh lease
    assert (world.breaker.admit(11.9) is not None) is (phase is not BreakerPhase.OPEN)


def test_a_lease_that_nobody_uses_goes_back():
    world = World()
    for _ in range(3):
        world.ask(SERVER_ERROR, 1.0)
    world.synchronize(1.0)
    world.synchronize(11.5)
    late = 11.5 + PROBE_START_S
    assert world.breaker.admit(late) is None
    world.synchronize(late)
    assert world.breaker.admit(late) is not None


def test_failures_from_an_earlier_epoch_are_ignored():
    world = World()
    old = [world.breaker.admit(1.0) for _ in range(3)]
    world.breaker.update({f"{world.name}/{ALL}": BreakerState(BreakerPhase.CLOSED, 7)}, 1.0)
    for report_result in old:
        report_result(SERVER_ERROR, 2.0)
    assert world.ask("", 2.0)


def test_all_requests_are_admitted_when_it_has_closed():
    """They were refused for the time of `ramp`, though no other server could have taken them."""
    world = World(BreakerRule(failures=3, ramp_s=100.0))
    world.breaker.update({f"{world.name}/{ALL}": BreakerState(BreakerPhase.HALF_OPEN, 1)}, 0.0)
    world.breaker.update({f"{world.name}/{ALL}": BreakerState(BreakerPhase.CLOSED, 2)}, 0.0)
    assert all(world.ask("", 1.0) for _ in range(100))


def test_names_tell_routes_apart_and_stay():
    routes = [
        Route("a"),
        Route("a", path="/x/*"),
        Route("b", path="/x/*"),
        Route("a", hosts=("h", "alias"), methods=("POST", "GET")),
        Route("a", path="/long" * 50),
    ]
    names = names_of(routes)
    assert names[:4] == ["route:any", "route:|x|*", "route:|x|*~2", "route:GET,POST|h"]
    assert len(names[4]) == len("route:") + NAME_MAX
    assert not any("/" in name for name in names)
    assert names_of([routes[1]]) == [names[1]]


def test_only_routes_with_a_rule_have_one():
    assert list(pools_of([Route("a"), Route("a", path="/x", breaker=RULE)])) == ["route:|x"]
