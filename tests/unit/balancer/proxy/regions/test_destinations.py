"""Every combination of request, client, purpose and health, against the rules of gslb/RULES.md."""

from dataclasses import replace
from itertools import product
from typing import NamedTuple

import pytest

from gslb.balancer.proxy.placement import HERE, MAY_TURN_BACK, TRANSITIONS
from gslb.balancer.proxy.regions.destinations import (
    ForDrain,
    ForFailback,
    ForLeader,
    ForServers,
    ForSession,
    ForSpillover,
    ForSplit,
    Obstacle,
    Purpose,
    RegionTarget,
    choose_region,
)
from gslb.balancer.proxy.regions.facts import KnownRegions, RequestFacts, RequestSite
from gslb.balancer.sessions.session import Session
from gslb.model import (
    AccessPolicy,
    Address,
    Leadership,
    PoolSpillover,
    RegionStatus,
    Route,
    ServicePool,
    State,
)
from tests.unit.balancer.proxy.regions.known_regions import (
    ANYONE,
    APP,
    FENCED,
    WWW,
    known,
    request_for,
)

STATES = State.UP, State.DRAINING, State.DOWN
BOTH = False, True


class Case(NamedTuple):
    request: RequestFacts
    client: Address
    purpose: Purpose
    regions: KnownRegions
    target: RegionTarget

    @property
    def reachable(self) -> set[str]:
        """The regions that the request may get, also in retries."""
        pool = self.regions.pools[self.target.pool].pool
        retried = {server.id for server in pool.servers if pool.retries.attempts > 1}
        return {self.target.server.id, *retried}

    @property
    def state_there(self) -> State:
        return self.regions.status.regions[self.target.server.id].state


def requests(service):
    sites = (
        None,
        RequestSite(service, service, is_service_name=True),
        RequestSite(service, service),
        RequestSite(service, service, public_name=service),
        RequestSite(service, service, public_name=service, changes_route=True),
    )
    routes = Route(), Route(access=AccessPolicy(requires_certificate=True))
    return [RequestFacts(service, *facts) for facts in product(sites, routes, BOTH, BOTH)]


def for_session(region, *, has_tls=False):
    return ForSession(Session(b"id", region, b"", 0), 60.0, 0, has_tls)


def for_spillover(service):
    return ForSpillover(ServicePool(service, "web"), PoolSpillover())


def purposes(service):
    yield from (ForDrain(), ForFailback(), ForServers(), ForSplit("web"))
    yield from map(for_spillover, (WWW, APP, ""))
    yield from map(for_session, ("here", "near", "far"))
    if service == APP:
        yield ForLeader("far")


@pytest.fixture(scope="module")
def leaving(plan) -> list[Case]:
    """All combinations in which the request leaves."""
    [server] = plan.balancer.pools["web"].servers
    views = [
        known(
            plan,
            near,
            far,
            servers={f"web/{server.id}": own},
            leaders={APP: Leadership("far", ("far",))},
        )
        for near, far, own in product(STATES, STATES, (State.UP, State.DOWN))
    ]
    return [
        Case(*inputs, target)
        for service in (WWW, APP)
        for inputs in product(requests(service), (FENCED, ANYONE), purposes(service), views)
        if isinstance(target := choose_region(*inputs, 0.0), RegionTarget)
    ]


def test_the_combinations_take_all_ways_to_another_region(leaving):
    others = dict(TRANSITIONS[HERE]).keys() - {case.target.state for case in leaving}
    assert {state.name for state in others} == {"PARKED", "FAILING_OPEN", "COPY_WON"}


def test_no_request_is_forwarded_twice_or_to_its_own_region(leaving):
    assert not any(case.request.is_from_region or "here" in case.reachable for case in leaving)


@pytest.mark.rule(25)
def test_a_request_keeps_its_route(leaving):
    for request, *_ in leaving:
        assert request.site is not None
        assert not request.site.changes_route
        assert not request.route.stays_in_region


@pytest.mark.rule(25)
def test_a_request_whose_route_may_differ_comes_back_once_if_this_region_can_serve_it(leaving):
    cases = [
        case
        for case in leaving
        if case.request.site.is_by_route
        if isinstance(case.purpose, ForDrain | ForSpillover | ForSession)
    ]
    assert {case.target.state for case in cases} == set(MAY_TURN_BACK)
    assert not any(case.request.was_turned_back for case in cases)


@pytest.mark.rule(27)
def test_no_drain_failure_or_spillover_moves_a_service_with_a_leader(leaving):
    found = {type(case.purpose) for case in leaving if case.request.host == APP}
    assert found == {ForLeader, ForSession}


@pytest.mark.rule(27)
def test_only_the_leader_gets_its_requests_whatever_its_state(leaving):
    cases = [case for case in leaving if case.request.host == APP]
    assert {case.state_there for case in cases} == set(STATES)
    assert all(case.reachable == {"far"} for case in cases)
    assert not any(case.target.redirect_to for case in cases)


@pytest.mark.rule(16)
def test_no_try_leaves_a_fence(leaving):
    cases = [case for case in leaving if (case.request.host, case.client) == (WWW, FENCED)]
    assert set().union(*(case.reachable for case in cases)) == {"far"}


@pytest.mark.parametrize(
    ("kind", "with_servers", "without_servers"),
    [
        (ForSpillover, {State.UP}, {State.UP}),
        (ForDrain, {State.UP}, {State.UP, State.DRAINING}),
        (ForServers, {State.UP}, {State.UP, State.DRAINING}),
        (ForFailback, {State.UP, State.DRAINING}, {State.UP, State.DRAINING}),
        (ForSession, {State.UP, State.DRAINING}, {State.UP, State.DRAINING}),
    ],
)
def test_the_states_in_which_a_region_gets_requests(leaving, kind, with_servers, without_servers):
    found = {True: set(), False: set()}
    for case in leaving:
        if isinstance(case.purpose, kind):
            found[case.regions.has_servers_here].add(case.state_there)
    assert found == {True: with_servers, False: without_servers}


@pytest.mark.parametrize("purpose", [ForDrain(), ForFailback(), ForServers(), for_spillover(WWW)])
@pytest.mark.parametrize("near", STATES)
def test_a_request_gets_the_best_region_that_is_up(plan, purpose, near):
    target = choose_region(request_for(WWW), ANYONE, purpose, known(plan, near), 0.0)
    assert target.server.id == ("near" if near is State.UP else "far")


def test_a_session_with_tls_is_not_forwarded_without(plan):
    purpose = for_session("near", has_tls=True)
    assert choose_region(request_for(WWW), ANYONE, purpose, known(plan), 0.0) is Obstacle.NO_TLS


SLOW = RegionStatus(State.DOWN, is_only_slow=True)
DEAD = RegionStatus(State.DOWN)
NO_SERVERS = ForServers()


def beside_slow_region(plan, purpose=NO_SERVERS, client=ANYONE, service=WWW, far=DEAD, **fields):
    regions = known(plan, **{"regions": {"near": SLOW, "far": far}} | fields)
    target = choose_region(request_for(service), client, purpose, regions, 0.0)
    return None if isinstance(target, Obstacle) else target.server.id


def test_a_slow_region_gets_only_the_requests_that_would_fail(plan):
    assert beside_slow_region(plan) == "near"
    assert beside_slow_region(plan, far=RegionStatus(State.UP)) == "far"
    assert beside_slow_region(plan, ForDrain()) is None
    assert beside_slow_region(plan, regions={"far": DEAD}, services={f"{WWW}@near": SLOW}) == "near"


def test_a_slow_region_is_subject_to_fences_leaders_holds_and_overrides(plan):
    assert beside_slow_region(plan, client=FENCED) is None
    assert beside_slow_region(plan, client=FENCED, far=SLOW) == "far"
    assert beside_slow_region(plan, service=APP) is None
    assert beside_slow_region(plan, held={WWW: ("near",)}) is None
    assert (
        beside_slow_region(plan, services={f"{WWW}@near": replace(DEAD, forced=State.DOWN)}) is None
    )


def test_a_slow_standby_gets_requests_only_from_a_held_region(plan):
    manual = replace(plan.services[WWW], is_active_passive=True)
    plan = replace(plan, services={**plan.services, WWW: manual})
    assert beside_slow_region(plan) is None
    assert beside_slow_region(plan, ForFailback(), held={WWW: ("here",)}) == "near"
