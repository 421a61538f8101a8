"""Clients lose their servers only if they had some before."""

from dataclasses import replace

import pytest

from gslb.control.rollout.empty_pools import lost_pools
from gslb.model import AccessPolicy, ForwardAuth
from tests.support.proxy.proxy_harness import plan_of, pool_of


def plan(*pools, paths=None):
    """A route to each pool, for the paths /0, /1 …"""
    plan = plan_of(pool_of([]))
    route = plan.balancer.routes[0]
    routes = [
        replace(route, path=path, pool=pool)
        for path, pool in zip(
            paths or (f"/{number}" for number in range(len(pools))), pools, strict=True
        )
    ]
    return replace(plan, balancer=replace(plan.balancer, routes=tuple(routes)))


@pytest.mark.parametrize(
    ("old", "new", "dead", "failing", "expected"),
    [
        (plan("web"), plan("web"), (), (), ()),
        (plan("web"), plan("web"), (), ("web",), ("web",)),
        (plan("web"), plan("web"), ("web",), ("web",), ()),  # they have really died
        (plan("web"), plan("next"), (), ("next",), ("next",)),
        (plan("web"), plan("next"), ("web",), ("next",), ()),
        (plan("web", "shop"), plan("web", "shop"), ("shop",), ("web", "shop"), ("web",)),
        (
            plan("web", "shop", "wiki"),
            plan("web", "shop", "wiki"),
            ("shop",),
            ("web", "shop"),
            ("web",),
        ),
        (plan("web"), plan("web", "new"), (), ("new",), ("new",)),  # a new route
        (plan("web"), plan("web", "new"), ("web",), ("web", "new"), ()),
        (plan("web", paths=["/a"]), plan("web", paths=["/b"]), (), ("web",), ("web",)),
    ],
)
def test_pool_is_lost_only_if_it_had_a_usable_server_before_the_change(
    old, new, dead, failing, expected
):
    assert lost_pools(old, new, dead, failing) == expected


def test_a_new_sign_on_pool_without_servers_is_lost():
    old = plan("web")
    access = AccessPolicy(auth=ForwardAuth("sso", "/auth"))
    routes = tuple(replace(route, access=access) for route in old.balancer.routes)
    new = replace(old, balancer=replace(old.balancer, routes=routes))
    assert lost_pools(old, new, (), ("sso",)) == ("sso",)
    assert lost_pools(new, new, ("sso",), ("sso",)) == ()
