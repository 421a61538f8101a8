"""No combination of faults and overrides sends a fenced client outside, by any path that chooses a region.

Each example is a random configuration that the real loader accepts, and a series of random Statuses. The expected
fence of a client comes from the generated files, not from the code under test.
"""

import json
import tempfile
from dataclasses import replace
from ipaddress import ip_address
from pathlib import Path
from types import SimpleNamespace

import dns.message
import dns.rcode
import pytest
import uvloop
from hypothesis import given
from hypothesis import strategies as st

from gslb.balancer.proxy.exchange import CompiledRoute, Forward, RegionRedirect
from gslb.balancer.proxy.placement import INITIAL_PLACEMENT
from gslb.balancer.proxy.proxy import Proxy
from gslb.balancer.proxy.regions.destinations import ForDrain
from gslb.balancer.sessions.session import Session, seal
from gslb.config.compile.plan import compile_plan
from gslb.config.load import load
from gslb.edge.dns.responder import Responder
from gslb.edge.frontdoor.redirects import Redirects
from gslb.http.forwarding import Peer
from gslb.http.request import Request
from gslb.model import RegionAddresses, RegionStatus, State, Status, Sticky, World
from gslb.steering.geo.locate import Locator
from gslb.steering.restrictions import group_key
from tests.support.health.traffic_weights import traffic_weight_with
from tests.support.measuring.counters import local_counters

REGIONS = ("r1", "r2", "r3", "r4")
ANYWHERE = (*REGIONS, "r99")  # the last one stands for the fallback address
FENCED = "shop.example.com"
OTHER = "www.example.com"
SECRET = b"shared"
NOW = 1_000_000
STATUSES = 6  # for each configuration
CLIENTS = {  # the places of each client, the most specific first
    "10.1.0.1": (("countries", "DE"), ("continents", "EU")),
    "10.2.0.1": (("countries", "FR"), ("continents", "EU")),
    "10.3.0.1": (("subdivisions", "US-CA"), ("countries", "US"), ("continents", "NA")),
    "10.4.0.1": (),
}
CORRECTIONS = {
    "10.1.0.0/16": {"country": "DE"},
    "10.2.0.0/16": {"country": "FR"},
    "10.3.0.0/16": {"country": "US", "subdivision": "US-CA", "latitude": 37.8, "longitude": -122.4},
}


def some(random, names=REGIONS, count_max=4):
    return random.sample(names, random.randint(1, min(count_max, len(names))))


def random_fence(random):
    fence = {"countries": {"DE": some(random, count_max=2)}}
    for kind, code in (("continents", "EU"), ("countries", "US"), ("subdivisions", "US-CA")):
        if random.random() < 0.5:
            fence.setdefault(kind, {})[code] = some(random, count_max=3)
    return fence | ({"unknown": some(random, count_max=2)} if random.random() < 0.5 else {})


def random_chain(random):
    policies = [
        "nearest",
        {"failover": {"order": some(random)}},
        {"geo": {"countries": {"DE": some(random)}, "default": some(random)}},
        {"cidr": {"networks": {"10.0.0.0/8": some(random)}}},
        {"tiers": {"groups": [some(random)], "min_up": 2}},
        {
            "weighted": {
                "weights": dict.fromkeys(some(random), 0),
                "by": random.choice(("client", "answer")),
            }
        },
        {"limit": {"regions": 4}},
    ]
    return some(random, policies, 3)


def random_service(random, fence):
    chain = random_chain(random)
    if fence:
        chain.insert(random.randint(0, len(chain)), {"fence": fence})
    full = random.choice(REGIONS)
    return {
        "regions": random.sample(REGIONS, len(REGIONS)),
        "steering": chain,
        "by_location": {"countries": {"DE": random_chain(random)}} if random.random() < 0.5 else {},
        "overflow": {full: some(random, [name for name in REGIONS if name != full])},
        "when_all_down": random.choice(
            ["all", "primary", "last_good"] + [{"fallback": ["192.0.2.99"]}] * (not fence)
        ),
    }


class Cluster:
    """The files of a random cluster. The fenced service may share the URLs of the regions with another one."""

    def __init__(self, random, folder):
        self.fences = {
            FENCED: random_fence(random),
            OTHER: random_fence(random) if random.random() < 0.3 else {},
        }
        services = {
            name: random_service(random, self.fences[name])
            for name in random.sample([FENCED, OTHER], 2)
        }
        self.shares_urls = random.random() < 0.5
        self.hosts = {
            name: f"{name}.example.com" if self.shares_urls else f"{name}.{FENCED}"
            for name in REGIONS
        }
        if not self.shares_urls:
            services[FENCED]["urls"] = {name: f"http://{host}" for name, host in self.hosts.items()}
        files = {
            "gslb": {
                "cluster": "test",
                "geo": {"database": None, "corrections": CORRECTIONS},
                "services": services,
                "secrets": {"cookie": {"env": "KEY"}},
                "zones": {"example.com": {"nameservers": {"ns1": ["192.0.2.53"]}}},
            }
        }
        for number, name in enumerate(REGIONS, 1):
            pool = {
                "servers": [{"host": "127.0.0.1", "port": 9}],
                "sticky": {"by": "cookie", "domain": "example.com"},
            }
            files[name] = {
                "region": name,
                "url": f"http://{name}.example.com",
                "location": {
                    "latitude": random.randint(-60, 60),
                    "longitude": random.randint(-170, 170),
                },
                "addresses": [f"192.0.2.{number}", f"2001:db8::{number}"],
                "balancer": {
                    "listen": ["0.0.0.0:80"],
                    "pools": {"web": pool},
                    "region_failover": random.choice(("proxy", "proxy", "redirect")),
                },
            }
        for name, content in files.items():
            (folder / f"{name}.yaml").write_text(json.dumps(content))
        self.config = load(folder, environment={"KEY": "s" * 32})

    def plan(self, region=None):
        return replace(
            compile_plan(self.config, generation=1, region=region, geo=None), session_secret=SECRET
        )

    def permitted(self, client, service=FENCED):
        fence = self.fences[service]
        for kind, code in CLIENTS[client]:
            if code in fence.get(kind, {}):
                return set(fence[kind][code])
        return set(ANYWHERE if CLIENTS[client] else fence.get("unknown", ANYWHERE))


def random_status(random, plan, generation):
    """What health checks, self-reports and overrides can make of regions and services, and more."""

    def region_status():
        return RegionStatus(
            random.choice((State.UP, State.UP, State.DOWN, *State)),
            forced=random.choice((*[None] * 7, State.UP, State.DRAINING, State.DOWN)),
            traffic_weight=traffic_weight_with(health=random.choice((1.0, 1.0, 0.5, 0.0))),
            session_share=random.choice((1.0, 1.0, 0.0)),
        )

    pairs = [f"{service}@{region}" for service in plan.services for region in REGIONS]
    groups = [
        *plan.services,
        *(group_key(name, some(random, count_max=2)) for name in plan.services),
    ]
    lost = plan.regions[random.choice(REGIONS)]
    all_down = random.random() < 0.2
    return Status(
        generation,
        {name: RegionStatus(State.DOWN) if all_down else region_status() for name in REGIONS},
        services={pair: region_status() for pair in pairs if random.random() < 0.15},
        last_resort={key: tuple(some(random)) for key in groups if random.random() < 0.15},
        addresses={lost.name: RegionAddresses(lost.ipv4, lost.ipv6, lost=random.choice((0, 4, 6)))},
        draining=random.random() < 0.5,
    )


def random_session(random):
    home = random.choice(("", *REGIONS))
    return Session(random.randbytes(9), random.choice(REGIONS), b"", NOW, home=home)


def dns_regions(responder, name, kind, client):
    """The regions in several answers, since answers may rotate. Each is named after the end of its address."""
    regions = set()
    for _ in range(3):
        reply = dns.message.from_wire(
            responder.respond(dns.message.make_query(name, kind).to_wire(), client, "tcp", 0)
        )
        assert reply.answer or reply.rcode() == dns.rcode.SERVFAIL or kind == "AAAA"
        regions |= {
            f"r{str(record).replace(':', '.').rpartition('.')[2]}"
            for rrset in reply.answer
            for record in rrset
        }
    return regions


def check_edge(random, cluster, world, locator):
    counters = local_counters(world.plan)
    responder = Responder(world, locator, counters)
    redirects = Redirects(world, locator, counters)
    (cookie,) = world.plan.session_cookies[FENCED]
    for client in CLIENTS:
        permitted = cluster.permitted(client)
        address = ip_address(client)
        kind = random.choice(("A", "AAAA"))
        answered = dns_regions(responder, FENCED, kind, client)
        if kind == "AAAA" and not answered:  # its region may have lost IPv6 (rule 1)
            answered = dns_regions(responder, FENCED, "A", client)
        assert answered, "it gets an answer even if all its regions are down"
        assert answered <= permitted
        for region, host in cluster.hosts.items():
            for_other = (
                {region} & cluster.permitted(client, OTHER) if cluster.shares_urls else set()
            )
            assert dns_regions(responder, host, kind, client) <= permitted | for_other
        first = redirects.find(FENCED, address, 0.0)
        value = seal(random_session(random), SECRET, cookie.pool)
        head = b"GET / HTTP/1.1\r\nCookie: %b=%b\r\n\r\n" % (cookie.name.encode(), value)
        by_session = redirects.find_by_session(
            FENCED, Request(b"GET", FENCED, b"/", head, b""), address, NOW
        )
        retried = redirects.find_without(some(random, count_max=2), FENCED, address, 0.0)
        assert {
            choice.region for choice in (first, *first.rotation, by_session, retried) if choice
        } <= permitted


def destinations(decision):
    """All regions that a request may reach by this decision, also in retries."""
    if isinstance(decision, RegionRedirect):
        return {decision.start.partition(b"X-Gslb-Region: ")[2].partition(b"\r")[0].decode()}
    if not isinstance(decision, Forward):
        return set()
    pool = decision.pool.state.pool
    return {decision.server.id} | {
        server.id for server in pool.servers if pool.retries.attempts > 1
    }


def check_region(random, cluster, proxy):
    balancer = proxy.runtime.balancer
    [config] = balancer.routes
    route = CompiledRoute(
        config, proxy.pools["web"], proxy.runtime, balancer.region_failover.of_route[0]
    )
    for client in CLIENTS:
        for host in (FENCED, *cluster.hosts.values(), "192.0.2.1"):
            message = b"GET / HTTP/1.1\r\nHost: %b\r\n\r\n" % host.encode()
            exchange = SimpleNamespace(
                host=host,
                sent_host=host,
                path=b"/",
                hop=None,
                is_from_region=False,
                is_for_domain=False,
                placement=INITIAL_PLACEMENT,
                route=route,
                as_received=message,
                head=message,
                connection=SimpleNamespace(peer=Peer(client.encode(), trusted=False)),
                request=SimpleNamespace(is_check=False),
                session=SimpleNamespace(away=random_session(random)),
                pool=SimpleNamespace(stickiness=SimpleNamespace(sticky=Sticky(failback_s=1.0))),
            )
            permitted = cluster.permitted(client)
            assert destinations(proxy.failover.decide(exchange, ForDrain())) <= permitted
            assert destinations(proxy.failover.decide_by_session(exchange)) <= permitted


async def check_cluster(random, cluster):
    edge = cluster.plan()
    region = cluster.plan(random.choice(REGIONS))
    locator = Locator(None, edge.services, edge.corrections)
    proxy = Proxy(region, local_counters(region))
    try:
        proxy.failover.locate(
            Locator(None, region.balancer.region_failover.steered, region.corrections)
        )
        for generation in range(1, STATUSES + 1):
            status = random_status(random, edge, generation)
            check_edge(random, cluster, World(edge, status), locator)
            proxy.swap(World(region, status))
            check_region(random, cluster, proxy)
    finally:
        proxy.close()


@pytest.mark.slow
@given(st.randoms(use_true_random=True))
def test_no_faults_and_overrides_send_a_fenced_client_outside(random):
    with tempfile.TemporaryDirectory() as folder:
        uvloop.run(check_cluster(random, Cluster(random, Path(folder))))
