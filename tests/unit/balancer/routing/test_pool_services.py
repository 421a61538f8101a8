import pytest

from gslb.balancer.routing.pool_services import (
    has_fenced_clients,
    is_served_elsewhere,
    services_of_pools,
)
from gslb.config.compile.region_failover import compile_region_failover
from gslb.model import (
    Balancer,
    Location,
    Plan,
    Pool,
    Region,
    RegionStatus,
    Route,
    Service,
    State,
    Status,
)
from gslb.steering.policies.fence import Fence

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
            [Route("web", ("www.example.com",)), Route("api")],
            {"web": "www.example.com", "api": "api.example.com"},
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


def test_an_edge_has_no_pools():
    assert services_of_pools(Plan("c", 1, {}, {}, {})) == {}


@pytest.mark.parametrize(
    ("service", "mode", "regions", "services", "expected"),
    [
        ("www", "proxy", State.UP, {}, True),
        ("www", "redirect", State.UP, {}, True),
        ("www", "refuse", State.UP, {}, False),
        ("www", "proxy", State.DOWN, {}, False),
        ("www", "proxy", State.UP, {"www@us": RegionStatus(State.DOWN)}, False),
        ("here", "proxy", State.UP, {}, False),  # no other region has it
        ("pool web", "proxy", State.UP, {}, True),  # several services
        ("pool web", "proxy", State.UP, {"api@us": RegionStatus(State.DOWN)}, False),
    ],
)
def test_who_else_serves_a_pool_without_servers(service, mode, regions, services, expected):
    regions_by_service = {"www": (EU, US), "api": (EU, US), "here": (EU,)}
    rule = compile_region_failover(
        mode,
        EU,
        {
            name: Service(name, service_regions, ())
            for name, service_regions in regions_by_service.items()
        },
    )
    status = Status(regions={"us": RegionStatus(regions)}, services=services)
    assert is_served_elsewhere(service, rule, status) is expected


@pytest.mark.parametrize("service", ["www", "pool web"])
@pytest.mark.parametrize(
    ("fence", "expected"), [(("eu",), True), (("eu", "us"), False), (("us",), False)]
)
def test_a_fence_may_keep_requests_in_a_region_without_servers(service, fence, expected):
    rule = compile_region_failover(
        "proxy", EU, {"www": Service("www", (EU, US), (Fence(countries={"DE": fence}),))}
    )
    assert (
        has_fenced_clients(service, "eu", rule, Status(regions={"us": RegionStatus(State.UP)}))
        is expected
    )
