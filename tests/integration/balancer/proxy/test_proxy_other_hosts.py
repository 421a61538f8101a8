"""Forwarding to another region never changes which route a request is for. The regions are real."""

import asyncio
import json
from dataclasses import replace

import pytest

from gslb.config.compile.plan import compile_plan
from gslb.model import (
    Destination,
    PoolSpillover,
    RegionStatus,
    ServerFlags,
    ServicePool,
    SpilloverCause,
    State,
    Status,
    World,
)
from tests.support.config.config_files import loaded
from tests.support.proxy.proxy_harness import (
    RunningProxy,
    fields_of,
    parsed,
    read_body,
    read_head,
    talk,
)

pytestmark = pytest.mark.quick_clock

WWW, BLOG = "www.example.com", "blog.example.com"  # the services
WIKI, APEX = "wiki.example.org", "example.com"
OWN = "east.example.net"  # in the URL of the region that gets the requests
POOLS = "shop", "blog", "wiki"
ROUTES = (
    {"match": {"host": OWN, "path": "/status"}, "pool": "wiki"},
    {"match": {"host": WIKI}, "pool": "wiki"},
    {"match": {"host": [WWW, APEX]}, "pool": "shop"},
    {"match": {"host": [BLOG, "blog.example.org"]}, "pool": "blog"},
)
UP = {"east": RegionStatus(State.UP), "west": RegionStatus(State.UP)}
DRAINING = Status(draining=True, regions=UP)
WITHOUT_SERVERS = Status(servers={f"{pool}/s": State.DOWN for pool in POOLS}, regions=UP)


class Client:
    """Sends requests to a region, and keeps its session cookie."""

    def __init__(self, region: RunningProxy, other: RunningProxy) -> None:
        self.region = region
        self.other = other
        self._cookie = ""

    async def __call__(self, host: str, path: str = "/") -> str | int:
        """Return the server's region and pool, and the Host that it got; or else gslb's status."""
        request = f"GET {path} HTTP/1.1\r\nHost: {host}\r\n{self._cookie}Connection: close\r\n\r\n"
        reply = parsed(await talk(self.region.port, request.encode()))
        if cookie := reply.headers.get("Set-Cookie"):
            self._cookie = f"Cookie: {cookie.partition(';')[0]}\r\n"
        is_own = "X-Gslb-Error" in reply.headers or reply.status == 302
        return reply.status if is_own else reply.whole.decode()


@pytest.fixture
def east(start, backend, tmp_path):
    """Starts the regions west and east, and returns a client of east."""

    async def server(label, failing):
        async def answer(_server, reader, writer):
            while head := await read_head(reader):
                body = f"{label} {fields_of(head)['host']}".encode()
                status = 500 if label in failing else 200
                fields = b"Content-Length: %d\r\n" % len(body)
                fields += b"X-Received: %d\r\n" % len(await read_body(reader, head))
                writer.write(b"HTTP/1.1 %d -\r\n%b\r\n%b" % (status, fields, body))

        return {"id": "s", "host": "127.0.0.1", "port": (await backend(answer)).port}

    async def run(status, routes=ROUTES, mode="proxy", failing=(), pool=None, west=None, **service):
        regions = {}
        for number, name in enumerate(UP, 1):
            pools = {
                pool_name: {
                    "servers": [await server(f"{name} {pool_name}", failing)],
                    **(pool or {}),
                }
                for pool_name in POOLS
            }
            regions[name] = {
                "region": name,
                "location": {"latitude": 50, "longitude": number},
                "addresses": [f"192.0.2.{number}"],
                "url": f"http://{name}.example.net",
                "balancer": {
                    "listen": ["0.0.0.0:80"],
                    "routes": west if west and name == "west" else routes,
                    "pools": pools,
                    "region_failover": mode,
                },
            }
        cluster = {
            "cluster": "test",
            "zones": {APEX: {"nameservers": {"ns1": ["192.0.2.53"]}}},
            "secrets": {"cookie": {"env": "KEY"}},
            "services": {name: {"regions": [*UP], **service} for name in (WWW, BLOG)},
        }

        def plan_of(region):
            files = {"gslb": cluster, **regions}
            texts = {f"{name}.yaml": json.dumps(content) for name, content in files.items()}
            config = loaded(tmp_path, texts, KEY="s" * 32)
            return compile_plan(config, generation=1, region=region, geo=None)

        other = await start(plan_of("west"))
        regions["west"]["url"] = f"http://127.0.0.1:{other.port}"
        return Client(await start(plan_of("east"), status), other)

    return run


async def test_in_a_drain_only_the_routes_of_services_leave(east):
    get = await east(DRAINING)
    assert await get(WWW) == f"west shop {WWW}"
    assert await get(WIKI) == f"east wiki {WIKI}"
    assert await get("nobody.test") == 404


async def test_without_servers_the_request_of_another_site_fails(east):
    get = await east(WITHOUT_SERVERS)
    assert await get(WWW) == f"west shop {WWW}"
    assert await get(WIKI) == 503


@pytest.mark.parametrize("status", [DRAINING, WITHOUT_SERVERS], ids=["drain", "no servers"])
async def test_a_host_fails_over_with_the_service_whose_route_it_shares(east, status):
    get = await east(status)
    assert await get(APEX) == f"west shop {APEX}"
    assert await get("blog.example.org") == "west blog blog.example.org"


@pytest.mark.parametrize(
    "others",
    [[], [{"pool": "wiki"}], [{"pool": "blog"}], [{"match": {"host": APEX}, "pool": "wiki"}]],
    ids=["no route", "a route for the rest", "that of another service", "its own route"],
)
async def test_a_region_that_gives_a_host_another_route_hands_it_back(east, others):
    get = await east(DRAINING, west=[{"match": {"host": WWW}, "pool": "shop"}, *others])
    assert await get(WWW) == f"west shop {WWW}"
    assert await get(APEX) == f"east shop {APEX}"

    get.region.proxy.swap(World(get.region.plan, replace(WITHOUT_SERVERS, generation=1)))
    assert await get(APEX) == 503


async def become_stale_meanwhile(get, host, metric, result) -> str | int:
    """Hold east for a manual failback as soon as it has forwarded a request."""
    request = asyncio.create_task(get(host))
    while not (request.done() or get.region.count(metric, result=result)):
        await asyncio.sleep(0)  # the answer of west takes several iterations of the event loop
    held = replace(DRAINING, generation=2, held={WWW: ("east",)}, session_share=0.0)
    get.region.proxy.swap(World(get.region.plan, held))
    return await request


async def test_a_region_that_has_become_stale_does_not_serve_what_is_handed_back(east):
    get = await east(DRAINING, west=[{"match": {"host": WWW}, "pool": "shop"}])
    assert await become_stale_meanwhile(get, APEX, "gslb_region_failover_total", "proxied") == 503


async def test_a_region_that_has_become_stale_does_not_stand_in_for_the_region_of_a_session(east):
    get = await east(DRAINING, pool={"sticky": {"by": "cookie"}})
    assert await get(WWW) == f"west shop {WWW}"
    get.region.proxy.swap(World(get.region.plan, Status(generation=1, regions=UP)))
    get.other.proxy.swap(World(get.other.plan, WITHOUT_SERVERS))
    metric = "gslb_remote_session_requests_total"
    assert await become_stale_meanwhile(get, WWW, metric, "forwarded") == 503


async def test_an_upload_that_is_handed_back_arrives_whole(east):
    get = await east(DRAINING, west=[{"match": {"host": WWW}, "pool": "shop"}, {"pool": "wiki"}])
    head = f"POST / HTTP/1.1\r\nHost: {APEX}\r\nContent-Length: 50000\r\nConnection: close\r\n\r\n"
    reply = parsed(await talk(get.region.port, head.encode() + bytes(50_000)))
    assert (reply.whole.decode(), reply.headers["X-Received"]) == (f"east shop {APEX}", "50000")


async def test_the_sites_of_a_pool_for_all_hosts_stay_apart(east):
    get = await east(DRAINING, routes=[{"pool": "shop"}])
    assert await get(WIKI) == f"west shop {WIKI}"


async def test_a_route_for_all_remaining_hosts_stays(east):
    routes = [{"match": {"host": [WWW, BLOG]}, "pool": "shop"}, {"pool": "wiki"}]
    get = await east(DRAINING, routes=routes)
    assert await get(WIKI) == f"east wiki {WIKI}"


async def test_a_request_that_fails_the_conditions_of_its_route_stays(east):
    routes = [{"match": {"host": WIKI, "method": "POST"}, "pool": "wiki"}, *ROUTES[2:]]
    get = await east(DRAINING, routes=routes)
    assert await get(WIKI) == 404


async def test_the_name_of_the_region_is_replaced_only_if_the_route_remains(east):
    get = await east(DRAINING)
    assert await get(OWN) == f"west shop {WWW}"
    assert await get(OWN, "/status") == f"east wiki {OWN}"


async def test_a_url_that_two_services_share_leaves_with_the_one_whose_route_it_gets(east):
    get = await east(DRAINING, routes=ROUTES[::-1][:2])
    assert await get(OWN) == f"west blog {BLOG}"


async def test_a_client_is_not_redirected_to_a_url_that_gets_another_route(east):
    get = await east(DRAINING, mode="redirect")
    assert await get(WWW) == 302
    assert await get(BLOG) == f"west blog {BLOG}"


async def test_spillover_leaves_another_route_to_the_same_pool_alone(east):
    routes = [{"match": {"host": WIKI}, "pool": "shop"}, *ROUTES[2:]]
    all_leave = PoolSpillover(
        weight=0.0, cause=SpilloverCause.CAPACITY, destinations={"west": Destination()}
    )
    status = Status(regions=UP, pool_spillover={ServicePool(WWW, "shop"): all_leave})
    get = await east(status, routes=routes)
    assert await get(APEX) == f"west shop {APEX}"
    assert await get(WIKI) == f"east shop {WIKI}"


async def test_a_retry_in_another_region_keeps_the_route(east):
    get = await east(Status(regions=UP), failing=("east shop", "east wiki"), spillover="always")
    assert await get(OWN) == f"west shop {WWW}"
    assert await get(OWN, "/status") == f"east wiki {OWN}"
    assert await get(WIKI) == f"east wiki {WIKI}"


async def test_a_session_in_another_region_is_followed_only_on_the_same_route(east):
    routes = [{"match": {"host": OWN, "path": "/status"}, "pool": "shop"}, *ROUTES[2:]]
    get = await east(DRAINING, routes=routes, pool={"sticky": {"by": "cookie"}})
    assert await get(OWN) == f"west shop {WWW}"

    get.region.proxy.swap(World(get.region.plan, Status(generation=1, regions=UP)))
    assert await get(OWN) == f"west shop {WWW}"
    assert await get(OWN, "/status") == f"east shop {OWN}"


async def test_a_site_that_cannot_leave_keeps_servers_whose_checks_fail(east):
    get = await east(
        replace(
            WITHOUT_SERVERS,
            server_flags=dict.fromkeys(WITHOUT_SERVERS.servers, ServerFlags(may_fail_open=True)),
        )
    )
    assert await get(WWW) == f"west shop {WWW}"
    assert await get(WIKI) == f"east wiki {WIKI}"
    assert await get(OWN, "/status") == f"east wiki {OWN}"


@pytest.mark.parametrize(
    "steering",
    [["nearest"], [{"fence": {"countries": {"DE": ["east", "west"]}}}]],
    ids=["open", "fenced"],
)
@pytest.mark.parametrize("hosts", [[WWW], [BLOG, WWW]], ids=["own pool", "shared pool"])
async def test_no_other_route_reaches_the_servers_of_a_service_that_is_held(east, steering, hosts):
    routes = [
        {"match": {"host": APEX}, "pool": "shop"},
        {"match": {"host": hosts}, "pool": "shop"},
        ROUTES[1],
    ]
    status = Status(regions=UP, held={WWW: ("east",)}, draining=True, session_share=0.0)
    get = await east(status, routes=routes, failback="manual", steering=steering)
    assert await get(WWW) == f"west shop {WWW}"
    assert await get(APEX) == 503
    assert await get(WIKI) == f"east wiki {WIKI}"


async def test_a_hold_on_one_service_applies_to_all_hosts_of_its_route(east):
    held = RegionStatus(State.DRAINING, forced=State.DRAINING, session_share=0.0)
    status = Status(regions=UP, held={WWW: ("east",)}, services={f"{WWW}@east": held})
    get = await east(status, failback="manual")
    assert await get(APEX) == f"west shop {APEX}"
    assert await get(OWN) == f"west shop {WWW}"
    assert await get("blog.example.org") == "east blog blog.example.org"
