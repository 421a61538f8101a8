import weakref
from dataclasses import replace

import pytest

from gslb.balancer.routing.pool_services import (
    PoolServices,
    internal_pools,
    services_of_pools,
)
from gslb.model import (
    Balancer,
    Location,
    Plan,
    Pool,
    Region,
    Route,
    Service,
)
from gslb.model.listeners import Listener

EU = Region("eu", Location(50.0, 8.0), ("192.0.2.1",), (), "https://eu.example.com")
US = Region("us", Location(40.0, -75.0), ("192.0.2.2",), (), "https://us.example.com")


@pytest.mark.parametrize(
    ("routes", "expected"),
    [
        (
            [Route("web", ("www.example.com",)), Route("api", ("api.example.com",))],
            {"web": "www.example.com", "api": "api.example.com"},
        ),
        (
            [Route("web", ("www.example.com",)), Route("api", ("www.example.com",), "/api/*")],
            {"web": "www.example.com", "api": "www.example.com"},
        ),
        (
            [Route("web", ("www.example.com", "api.example.com"))],
            {"web": "pool web", "api": "pool api"},
        ),
        ([Route("web", ("WWW.example.com:8080",))], {"web": "www.example.com", "api": "pool api"}),
        ([Route("web", ("public.example.net",))], {"web": "www.example.com", "api": "pool api"}),
        (
            [Route("web", ("www.example.com", "public.example.net")), Route("api")],
            {"web": "www.example.com", "api": "api.example.com"},
        ),
        (  # the alias takes the last route
            [Route("web", ("www.example.com",)), Route("api")],
            {"web": "www.example.com", "api": "pool api"},
        ),
        (  # only the alias has a route of its own
            [Route("api", ("api.example.com", "public.example.net")), Route("web")],
            {"web": "www.example.com", "api": "pool api"},
        ),
        (
            [Route("web", ("www.example.com",), "/img/*"), Route("api", ("*.example.com",))],
            {"web": "www.example.com", "api": "pool api"},
        ),
    ],
)
def test_a_pool_has_the_service_of_its_routes(routes, expected):
    services = {
        "www.example.com": Service("www.example.com", (EU, US), ()),
        "api.example.com": Service("api.example.com", (EU,), ()),
        "us.example.com": Service("us.example.com", (US,), ()),  # not here
        "eu.example.com": Service("eu.example.com", (EU,), (), home="eu"),  # the region's own name
    }
    pools = {name: Pool(name, (), None) for name in ("web", "api")}
    balancer = Balancer("eu", tuple(routes), pools)
    plan = Plan(
        "c",
        1,
        {},
        services,
        {},
        aliases={"public.example.net": "www.example.com"},
        balancer=balancer,
    )
    assert services_of_pools(plan) == expected


def test_each_plan_has_one_instance_that_is_freed_with_it():
    plan = Plan("c", 1, {}, {}, {})
    services = weakref.ref(PoolServices.of(plan))
    assert PoolServices.of(plan) is services()
    assert PoolServices.of(replace(plan)) is not services()
    del plan
    assert services() is None


def test_an_edge_has_no_pools():
    assert services_of_pools(Plan("c", 1, {}, {}, {})) == {}


@pytest.mark.parametrize(
    ("http", "tcp", "role", "routed", "is_internal"),
    [
        ("0.0.0.0:80", "127.0.0.1:5432", None, "web", True),
        ("0.0.0.0:80", "[::1]:5432", None, "web", True),
        ("0.0.0.0:80", "10.0.0.1:5432", None, "web", True),
        ("0.0.0.0:80", "unix:/run/db.sock", None, "web", True),
        ("0.0.0.0:80", "0.0.0.0:5432", "primary", "web", True),
        ("0.0.0.0:80", "0.0.0.0:25", None, "web", False),
        ("10.0.0.1:80", "10.0.0.1:25", None, "web", False),  # behind NAT
        ("0.0.0.0:80", "127.0.0.1:5432", "primary", "db", False),
        ("0.0.0.0:80", "0.0.0.0:5432", "primary", None, False),  # the database is the service
    ],
)
def test_a_tcp_pool_is_internal_if_only_servers_use_it(http, tcp, role, routed, is_internal):
    pools = {"web": Pool("web", (), None), "db": Pool("db", (), None, role=role)}
    balancer = Balancer("eu", (Route(routed),) if routed else (), pools, tcp_pools=("db",))
    listeners = Listener(http), Listener(tcp, pool="db")
    plan = Plan("c", 1, {"eu": EU}, {}, {}, balancer=balancer, listeners=listeners)
    assert internal_pools(plan) == ({"db"} if is_internal else set())
