"""A customer's domain is served like an alias of its service, in real regions and at a front door."""

import asyncio
import json
from dataclasses import replace

import pytest

from gslb.config.compile.plan import compile_plan
from gslb.edge.frontdoor.frontdoor import FrontDoor
from gslb.http.listeners.https_redirect import HttpsRedirect, hosts_of
from gslb.model import (
    Destination,
    PoolSpillover,
    RegionStatus,
    ServicePool,
    SpilloverCause,
    State,
    Status,
    World,
)
from gslb.model.domains import DomainRow, PackedDomains
from gslb.model.drills import DrillStep
from gslb.model.maintenance import MaintenancePage
from gslb.steering.geo.locate import Locator
from tests.support.clusters.sandbox import free_port
from tests.support.config.config_files import loaded
from tests.support.measuring.counters import local_counters
from tests.support.proxy.proxy_harness import fields_of, parsed, read_head, talk

pytestmark = pytest.mark.quick_clock

APP, OTHER = "app.example.com", "other.example.com"
ALIAS, DOMAIN, SECOND = "alias.example.org", "shop.customer.test", "blog.customer.test"
UP = {"east": RegionStatus(State.UP), "west": RegionStatus(State.UP)}
HEALTHY = Status(regions=UP)
DRAINING = Status(draining=True, regions=UP)
WITHOUT_SERVERS = Status(servers={"app/s": State.DOWN}, regions=UP)
ALL_LEAVE = PoolSpillover(
    weight=0.0, cause=SpilloverCause.CAPACITY, destinations={"west": Destination()}
)
SPILLING = Status(regions=UP, pool_spillover={ServicePool(APP, "app"): ALL_LEAVE})
CHALLENGE = "/.well-known/acme-challenge/token"
CHALLENGES = {f"{DOMAIN}/token": "token.thumbprint"}
ROUTES = (
    {"match": {"path": "/admin"}, "pool": "app", "allow": ["192.0.2.0/24"]},
    {"match": {"path": "/closed/*"}, "respond": {"status": 403}},
    {"match": {"path": "/old"}, "redirect": {"to": "https://{host}/new"}},
    {"match": {"path": "/tenant"}, "pool": "app", "limits": ["each_host"]},
    {
        "match": {"path": "/private/*"},
        "pool": "app",
        "auth": {"forward": {"pool": "sso", "path": "/deny"}},
    },
    {"match": {}, "pool": "app", "response_headers": {"set": {"X-Site": "{host}"}}},
)
PATHS = "/", "/admin", "/Admin/", "/admin/users", "/x/../admin", "/closed/a", "/old", "/private/a"
SPELLINGS = (
    lambda host, path: f"GET {path} HTTP/1.1\r\nHost: {host}\r\n",
    lambda host, path: f"GET {path} HTTP/1.1\r\nHost: {host.upper()}.:8080\r\n",
    lambda host, path: f"GET http://{host}{path} HTTP/1.1\r\nHost: {OTHER}\r\n",
)


class Sites:
    """Two regions and a front door. Requests for unknown hosts get the open pool `rest`."""

    def __init__(self, start, backend, folder):
        self._start, self._backend, self._folder = start, backend, folder
        self.ports = {name: free_port() for name in ("east", "west", "door", "redirect")}
        self.domains = {}
        self.closers = []

    async def _server(self, label):
        async def answer(_server, reader, writer):
            while head := await read_head(reader):
                fields = fields_of(head)
                is_denied = head.startswith(b"GET /deny ")
                body = f"{label} {fields['x-forwarded-host' if is_denied else 'host']}".encode()
                status = 401 if is_denied else 200
                writer.write(
                    b"HTTP/1.1 %d -\r\nContent-Length: %d\r\n\r\n" % (status, len(body)) + body
                )

        return {
            "servers": [
                {"id": "s", "host": "127.0.0.1", "port": (await self._backend(answer)).port}
            ]
        }

    async def _region(self, name, routes, failover, pool):
        pools = {one: await self._server(f"{name} {one}") for one in ("app", "rest", "sso")}
        pools["app"] |= pool
        return {
            "region": name,
            "location": {"latitude": 50, "longitude": 0},
            "addresses": ["192.0.2.1" if name == "east" else "192.0.2.2"],
            "url": f"http://127.0.0.1:{self.ports[name]}",
            "balancer": {
                "listen": [
                    "0.0.0.0:80",
                    {"address": "0.0.0.0:443", "tls": {"certificates": "auto"}},
                ],
                "routes": [*routes, {"match": {}, "pool": "rest"}],
                "pools": pools,
                "limits": {"each_host": {"rate": "1/m", "burst": 1, "key": "host"}},
                "region_failover": failover,
            },
        }

    async def start(
        self, status=HEALTHY, *, name=APP, routes_in="service", regions=tuple(UP), **options
    ):
        service = {"regions": regions, "aliases": [ALIAS], "customer_domains": True}
        service |= {"steering": [{"failover": {"order": regions}}], "failback": "immediate"}
        service["spillover"] = "always"
        routes = []
        if routes_in == "service":
            service["http"] = {"routes": ROUTES}
        else:
            routes = [one | {"match": one["match"] | {"host": routes_in}} for one in ROUTES]
        files = {
            region: await self._region(
                region, routes, options.get("failover", "proxy"), options.get("pool", {})
            )
            for region in UP
        }
        files["gslb"] = {
            "cluster": "test",
            "edge": {
                "frontdoor": {"listen": ["127.0.0.1:8080"], "mode": options.get("mode", "proxy")}
            },
            "zones": {"example.com": {"nameservers": {"ns1": ["192.0.2.53"]}}},
            "secrets": {"cookie": {"env": "KEY"}, "cluster": {"env": "CLUSTER"}},
            "state": {"redis": ["redis://127.0.0.1:6379"]},
            "acme": {"agree_to_terms": True},
            "services": {name: service, OTHER: {"regions": [*UP]}},
        }
        texts = {f"{file}.yaml": json.dumps(content) for file, content in files.items()}
        config = loaded(self._folder, texts, KEY="s" * 32, CLUSTER="k" * 64)
        self.service = name
        self.regions = {}
        for region in UP:
            plan = compile_plan(config, generation=1, region=region, geo=None)
            world = World(plan, status if region == "east" else HEALTHY)
            self.regions[region] = await self._start(plan, world.status, self.ports[region])
            self._follow(region, self.regions[region].proxy.runtime.domains, world)
        await self._start_door(
            World(compile_plan(config, generation=1, region=None, geo=None), status)
        )
        await self._start_redirect(self.regions["east"])
        return self

    def _follow(self, node, domains, world):
        self.domains[node] = domains
        domains.follow(world)
        domains.replace(
            b"1", PackedDomains.of(DomainRow(one, self.service) for one in (DOMAIN, SECOND))
        )

    async def _listen(self, node, server):
        listener = await asyncio.get_running_loop().create_server(
            server.protocol, "127.0.0.1", self.ports[node]
        )
        self.closers += listener.close, server.close

    async def _start_door(self, world):
        locator = Locator(None, world.plan.services)
        door = FrontDoor(
            world, locator, local_counters(world.plan), clock=asyncio.get_running_loop().time
        )
        self._follow("door", door.domains, world)
        await self._listen("door", door)

    async def _start_redirect(self, region):
        clock = asyncio.get_running_loop().time
        self.redirect = HttpsRedirect(
            lambda _: None, region.proxy.protocol, clock=clock, domains=self.domains["east"]
        )
        self.redirect.swap("https", hosts_of(region.plan), ())
        await self._listen("redirect", self.redirect)

    def remove(self, node):
        self.domains[node].update(b"1", PackedDomains.of([DomainRow(DOMAIN)]))

    async def get(self, node, host, path="/", spelling=SPELLINGS[0]):
        request = f"{spelling(host, path)}Connection: close\r\n\r\n"
        return parsed(await talk(self.ports[node], request.encode()))

    async def outcomes(self, node, host):
        """Return what requests for all PATHS get, with HOST in place of their host."""
        outcomes = []
        for path in PATHS:
            for spelling in SPELLINGS:
                reply = await self.get(node, host, path, spelling)
                fields = [reply.headers.get(name, "") for name in ("Location", "X-Site")]
                text = " ".join(
                    [reply.headers.get("X-Gslb-Error") or reply.whole.decode(), *fields]
                )
                outcomes.append((path, reply.status, text.lower().replace(host, "HOST").strip()))
        return outcomes


@pytest.fixture
async def sites(start, backend, tmp_path):
    running = Sites(start, backend, tmp_path)
    yield running
    for close in running.closers:
        close()


def in_maintenance():
    return replace(HEALTHY, maintenance={APP: MaintenancePage(ends_unix_s=0)})


SETUPS = {
    "routes of the service": ({}, "east app HOST"),
    "routes of the region": ({"routes_in": APP}, "east app HOST"),
    "wildcard route": ({"routes_in": "*.example.com"}, "east app HOST"),
    "wildcard service": ({"name": "*.apps.example.com"}, "east app HOST"),
    "drain": ({"status": DRAINING}, "west app HOST"),
    "no servers": ({"status": WITHOUT_SERVERS}, "west app HOST"),
    "service of another region": ({"regions": ["west"]}, "west app HOST"),
    "drill": (
        {"status": replace(HEALTHY, drill=DrillStep("1" * 16, "east", 100))},
        "west app HOST",
    ),
    "spillover": ({"status": SPILLING}, "west app HOST"),
    "hold": ({"status": replace(HEALTHY, held={APP: ("east",)}, session_share=0)}, "west app HOST"),
    "drained wildcard": ({"name": "*.apps.example.com", "status": DRAINING}, "west app HOST"),
    "foreign wildcard": ({"name": "*.apps.example.com", "regions": ["west"]}, "west app HOST"),
    "maintenance": ({"status": in_maintenance()}, "maintenance"),
}


@pytest.mark.parametrize(("settings", "home_page"), SETUPS.values(), ids=SETUPS)
async def test_a_domain_gets_what_an_alias_gets(sites, settings, home_page):
    await sites.start(**settings)
    for node in "east", "door", "redirect":
        outcomes = await sites.outcomes(node, DOMAIN)
        assert outcomes == await sites.outcomes(node, ALIAS), node
        if node != "redirect":
            assert outcomes[0][2].startswith(home_page)
            assert {status for path, status, _ in outcomes if "admin" in path.lower()} <= {403, 503}


async def test_a_domain_is_counted_for_its_service(sites):
    await sites.start()
    await sites.get("east", DOMAIN)
    assert sites.regions["east"].count("gslb_service_requests_total", service=APP, result="ok") == 1


async def test_a_limit_by_host_counts_each_domain_alone(sites):
    await sites.start()
    hosts = DOMAIN, SECOND, APP, DOMAIN
    assert [(await sites.get("east", one, "/tenant")).status for one in hosts] == [
        200,
        200,
        200,
        429,
    ]


async def test_the_session_cookie_of_a_domain_names_no_other_domain(sites):
    await sites.start(pool={"sticky": {"domain": "example.com"}})
    assert "Domain=example.com" in (await sites.get("east", APP)).headers["Set-Cookie"]
    assert "Domain=" not in (await sites.get("east", DOMAIN)).headers["Set-Cookie"]


@pytest.mark.parametrize(
    ("node", "settings"),
    [
        ("door", {"mode": "auto"}),
        ("door", {"mode": "redirect"}),
        ("east", {"failover": "redirect", "status": DRAINING}),
    ],
)
async def test_a_domain_is_forwarded_where_its_service_is_redirected(sites, node, settings):
    await sites.start(routes_in=APP, **settings)
    if node == "door":
        assert (await sites.get(node, ALIAS)).status == 302
    assert (await sites.get(node, DOMAIN)).whole.decode().endswith(f" app {DOMAIN}")


@pytest.mark.parametrize(
    ("node", "afterwards"), [("east", b"east rest"), ("door", b"unknown_host")]
)
async def test_an_open_connection_forgets_a_removed_domain(sites, node, afterwards):
    await sites.start()
    reader, writer = await asyncio.open_connection("127.0.0.1", sites.ports[node])
    request = f"GET / HTTP/1.1\r\nHost: {DOMAIN}\r\n\r\n".encode()
    writer.write(request)
    await reader.readuntil(f"east app {DOMAIN}".encode())
    sites.remove(node)
    writer.write(request)
    head = await read_head(reader)
    assert afterwards in await reader.readexactly(int(fields_of(head)["content-length"]))
    writer.close()


async def test_a_region_that_lacks_a_domain_hands_it_back_to_the_front_door(sites):
    await sites.start()
    sites.remove("east")
    assert (await sites.get("door", DOMAIN)).whole.decode() == f"west app {DOMAIN}"
    assert (await sites.get("door", DOMAIN, "/admin")).status == 403


@pytest.mark.parametrize("setup", ["service of another region", "hold"])
async def test_a_domain_that_its_region_lacks_is_served_in_no_other(sites, setup):
    await sites.start(**SETUPS[setup][0])
    sites.remove("west")
    assert [(await sites.get(node, DOMAIN)).status for node in ("east", "door")] == [503, 503]


async def test_a_domain_is_redirected_to_https_only_with_a_certificate(sites):
    await sites.start()
    sites.redirect.certifies_domains = True
    reply = await sites.get("redirect", DOMAIN)
    assert (reply.status, reply.headers["X-Gslb-Error"]) == (421, "certificate_pending")
    sites.domains["east"].update(b"1", PackedDomains.of([DomainRow(DOMAIN, APP, b"a certificate")]))
    assert (await sites.get("redirect", DOMAIN, "/a")).headers["Location"] == f"https://{DOMAIN}/a"


@pytest.mark.parametrize("setup", ["drain", "service of another region", "maintenance"])
async def test_nothing_stands_in_the_way_of_a_challenge(sites, setup):
    settings, _ = SETUPS[setup]
    status = replace(settings.get("status", HEALTHY), challenges=CHALLENGES)
    await sites.start(**settings | {"status": status})
    for node in "east", "door", "redirect":
        for spelling in SPELLINGS:
            reply = await sites.get(node, DOMAIN, CHALLENGE, spelling)
            assert (reply.status, reply.whole) == (200, b"token.thumbprint"), node


async def test_other_tokens_and_other_hosts_reach_the_application(sites):
    await sites.start(replace(HEALTHY, challenges=CHALLENGES))
    for node in "east", "door":
        for host, path in (DOMAIN, f"{CHALLENGE}2"), (SECOND, CHALLENGE), (APP, CHALLENGE):
            assert (await sites.get(node, host, path)).whole.decode() == f"east app {host}"
