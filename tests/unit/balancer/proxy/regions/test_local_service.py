"""When a region must not serve a request, and when it has to."""

import pytest

from gslb.balancer.proxy.regions.local_service import is_last_resort, must_leave
from gslb.model import AccessPolicy, Route, State
from tests.unit.balancer.proxy.regions.known_regions import (
    ANYONE,
    APP,
    FENCED,
    WWW,
    known,
    request_for,
)


def test_a_held_region_serves_only_other_services_and_local_routes_of_other_hosts(plan):
    regions = known(plan, held={WWW: ("here",)}, session_share=0.0)
    assert must_leave(request_for(WWW), ANYONE, regions)
    assert not must_leave(request_for(APP), ANYONE, regions)
    local = Route(access=AccessPolicy(requires_certificate=True))
    assert must_leave(request_for(WWW, route=local), ANYONE, regions)
    assert not must_leave(request_for(WWW, route=local)._replace(host="admin"), ANYONE, regions)


@pytest.mark.parametrize(
    ("near", "far", "clients"),
    [
        (State.DOWN, State.DOWN, {ANYONE, FENCED}),
        (State.UP, State.DOWN, {FENCED}),
        (State.DOWN, State.DRAINING, set()),
    ],
)
def test_a_pool_fails_open_for_the_clients_without_another_region(plan, near, far, clients):
    regions = known(plan, near, far)
    assert clients == {
        client
        for client in (ANYONE, FENCED)
        if is_last_resort(request_for(WWW), client, regions, has_failed_elsewhere=False)
    }


@pytest.mark.parametrize("is_check", [False, True])
def test_a_pool_fails_open_after_another_region_has_failed_but_not_for_a_check(plan, is_check):
    request = request_for(WWW, is_check=is_check)
    assert is_last_resort(request, ANYONE, known(plan), has_failed_elsewhere=True) != is_check
