"""Services are checked one by one: one that is dead in a region leaves that region's answers, and no other does."""

import contextlib
import json

import pytest

from gslb.tools.demo.clients import get, query_dns
from tests.support.redis_server import RedisServer
from tests.support.sample_edits import alert_rule
from tests.support.sandbox import free_port, running, until
from tests.support.site_server import Site

pytestmark = [pytest.mark.e2e, pytest.mark.slow]

API, WEB = "api.example.com", "www.example.com"
OURS, OTHER = "192.0.2.10", "127.0.0.2"
NOTICED_S = 3.0  # as long as the loss of a region may take


@pytest.fixture
def sites(small):
    """eu-west has a balancer of ours, us-east another one; both services are checked in both."""
    port = free_port()
    alert_rule(small, "service_down", {"for": "0s"})
    east = {
        "region": "us-east",
        "location": {"latitude": 38.9, "longitude": -77.4},
        "targets": [OTHER],
        "url": f"http://{OTHER}:{port}",
        "check": {"type": "tcp"},
    }
    small.file("us-east.yaml").write(east)
    servers = [{"host": "127.0.0.1", "port": small.ports["9001"]}]
    small.file("eu-west.yaml").set("balancer/pools/web/servers", servers)
    service = {
        "regions": ["eu-west", "us-east"],
        "check": {"type": "http", "path": "/healthz", "expect": 200},
    }
    small.file("gslb.yaml").set("services", {WEB: service, API: service})
    with (
        contextlib.closing(Site("127.0.0.1", small.ports["9001"])) as ours,
        contextlib.closing(Site(OTHER, port)) as other,
    ):
        yield ours, other


def test_a_dead_service_leaves_its_region_alone(small, sites):
    ours, other = sites
    fired = f'gslb_alert_firing{{rule="service_down",subject="{API}@eu-west"}}'

    def answer(name):
        return query_dns(small.dns, name, "A", "141.20.0.0/24")[0]

    def answers():
        return answer(WEB), answer(API)

    def states():
        return {key: one["state"] for key, one in small.status()["services"].items()}

    with running(small.cluster(), "edge-1", "eu-west"):
        until(lambda: answers() == ([OURS], [OURS]), 20, "both services in the nearest region")
        until(
            lambda: all(one["state"] == "up" for one in small.status()["regions"].values()),
            20,
            "all are up",
        )

        ours.status[API] = 503
        until(lambda: answer(API) == [OTHER], NOTICED_S, "the API moves")
        assert answer(WEB) == [OURS]
        assert small.status()["regions"]["eu-west"]["state"] == "up"
        assert get(f"{small.front}/", host=API).headers["x-gslb-region"] == "us-east"
        assert get(f"{small.front}/", host=WEB).headers["x-gslb-region"] == "eu-west"
        assert "status 503" in " ".join(small.gslb("status", "--node", small.admin).stdout.split())
        told = json.loads(small.gslb("explain", API, "--client", "141.20.0.0/24", "--json").stdout)
        assert (
            next(one for one in told["regions"] if one["name"] == "eu-west")["region_state"] == "up"
        )
        assert small.metric(f'gslb_service_regions_up{{service="{API}"}}', "9470") == 1

        refused = small.gslb("drain", "us-east", "--node", small.admin)
        assert f"{API} would have no region left" in " ".join(
            (refused.stdout + refused.stderr).split()
        )
        until(lambda: small.metric(fired, "9470") == 1, 15, "the alert")

        ours.status = {WEB: 503}
        until(
            lambda: answers() == ([OTHER], [OURS]), 20, "the API is back, and the website is dead"
        )

        ours.status = other.status = {WEB: 503}
        until(
            lambda: states() == {f"{WEB}@{name}": "down" for name in ("eu-west", "us-east")},
            5,
            "dead everywhere",
        )
        until(lambda: answers() == ([OURS], [OURS]), 3, "the nearest region, as if all were up")
        assert get(f"{small.front}/", host=WEB).headers["x-gslb-region"] == "eu-west"

        ours.status = {}
        until(lambda: states() == {f"{WEB}@us-east": "down"}, 20, "back in one region")
        until(lambda: answers() == ([OURS], [OURS]), 3, "the region that is back")
        metrics = str(
            get(f"http://127.0.0.1:{small.ports['9471']}/metrics").body, "utf-8"
        ).splitlines()
        counted = {one for one in metrics if one.startswith("gslb_http_requests_total{")}
        assert {one.rpartition(" ")[2] for one in counted} == {"0.0"}, (
            "there were only checks, and no client"
        )


@pytest.mark.needs("redis-server")
def test_observers_agree_and_failback_decides_when_the_service_returns(small, sites):
    ours, _ = sites
    small.ports["edge-2"] = small.add_edge("edge-2")["admin"]
    small.file("gslb.yaml").add(f"services/{API}/failback", "manual")
    edges = ("9470", "edge-2")

    def seen():
        """What both edges say of the API in eu-west."""
        return [
            small.status(one)["services"].get(f"{API}@eu-west", {"state": "", "reason": ""})
            for one in edges
        ]

    with (
        RedisServer() as redis,
        running(
            small.cluster(redis.url, edges=("edge-1", "edge-2")), "edge-1", "edge-2", "eu-west"
        ) as cluster,
    ):
        until(
            lambda: (
                [len(small.status(one)["regions"]["eu-west"]["evidence"]) for one in edges]
                == [4, 4]
            ),
            20,
            "up",
        )
        ours.status[API] = 503
        until(
            lambda: all("2 of 2 see it down" in one["reason"] for one in seen()),
            5,
            "both see it down",
        )
        cluster.kill("edge-1")
        cluster.start("edge-1")
        until(lambda: seen()[0]["state"] == "down", 15, "a new edge knows it")
        assert query_dns(small.dns, API, "A", "141.20.0.0/24")[0] == [OTHER]

        ours.status = {}
        until(
            lambda: [one["state"] for one in seen()] == ["draining"] * 2,
            20,
            "it is back, and waits",
        )
        until(
            lambda: not any(small.status(one)["service_checks"]["down"] for one in edges),
            5,
            "all have seen it",
        )
        assert query_dns(small.dns, API, "A", "141.20.0.0/24")[0] == [OTHER]
        assert small.gslb("undrain", f"{API}@eu-west", "--node", small.admin).returncode == 0
        until(
            lambda: query_dns(small.dns, API, "A", "141.20.0.0/24")[0] == [OURS],
            5,
            "an operator lets it return",
        )


def test_a_region_that_forwards_requests_to_another_one_has_lost_the_service(small, sites):
    """Its balancer answers for the API with the servers of the other region: a detour for every client."""
    port = free_port()
    west = small.file("eu-west.yaml")
    west.prepend("balancer/routes", {"match": {"host": API}, "pool": "api"})
    west.add("balancer/pools/api", {"servers": [{"host": "127.0.0.1", "port": port}]})
    api = Site("127.0.0.1", port)
    with running(small.cluster(), "edge-1", "eu-west"):
        until(
            lambda: query_dns(small.dns, API, "A", "141.20.0.0/24")[0] == [OURS],
            20,
            "the API in the nearest region",
        )
        until(
            lambda: all(one["state"] == "up" for one in small.status()["regions"].values()),
            20,
            "all are up",
        )
        api.close()
        until(
            lambda: query_dns(small.dns, API, "A", "141.20.0.0/24")[0] == [OTHER],
            2 * NOTICED_S,
            "the API moves",
        )
        assert (
            "the region has no server for it"
            in small.status()["services"][f"{API}@eu-west"]["reason"]
        )
        assert get(f"http://127.0.0.1:{small.ports['8101']}/", host=API).status == 200, (
            "by the detour"
        )
        assert query_dns(small.dns, WEB, "A", "141.20.0.0/24")[0] == [OURS]


APEX, SHOPS = "example.com", "*.shops.example.com"


def test_the_zones_own_name_a_wildcard_and_an_address_of_one_service(small, sites):
    ours, other = sites
    port = small.ports["8101"]
    services = {
        APEX: {"regions": ["eu-west", "us-east"]},
        SHOPS: {
            "regions": ["eu-west", "us-east"],
            "check": {"type": "http", "path": "/healthz", "host": "www.shops.example.com"},
        },
        "*.blogs.example.com": {
            "regions": ["eu-west", "us-east"],
            "urls": {
                "eu-west": f"http://*.eu.example.com:{port}",
                "us-east": f"http://*.us.example.com:{port}",
            },
        },
        API: {
            "regions": ["us-east", "eu-west"],
            "steering": ["failover"],
            "addresses": {"us-east": ["127.0.0.3"]},
            "check": {"type": "http", "path": "/healthz"},
        },
    }
    small.file("gslb.yaml").set("services", services)

    def answer(name):
        return query_dns(small.dns, name, "A", "141.20.0.0/24")[0]

    def page(host):
        return get(f"http://127.0.0.1:{port}/page", host=host).status

    with (
        contextlib.closing(Site("127.0.0.3", other.port)) as own,
        running(small.cluster(), "edge-1", "eu-west"),
    ):
        until(
            lambda: all(one["state"] == "up" for one in small.status()["regions"].values()),
            20,
            "all are up",
        )
        for name in (APEX, "a.shops.example.com"):
            until(lambda name=name: answer(name) == [OURS], 10, "the nearest region")
            redirect = get(f"{small.front}/page", host=name)
            assert (redirect.status, redirect.headers["x-gslb-region"]) == (302, "eu-west")
            assert page(name) == 200
        assert ours.hosts == {APEX, "a.shops.example.com"}
        assert answer(API) == ["127.0.0.3"]

        redirect = get(f"{small.front}/page", host="a.blogs.example.com")
        assert redirect.headers["location"] == f"http://a.eu.example.com:{port}/page"
        assert answer("a.eu.example.com") == answer("a.blogs.example.com") == [OURS]
        assert page(f"a.eu.example.com:{port}") == 200

        own.status[API] = 503
        until(lambda: answer(API) == [OURS], 20, "the check sees the service's own address")
        assert small.status()["regions"]["us-east"]["state"] == "up"
        ours.status["www.shops.example.com"] = 503
        until(
            lambda: answer("b.shops.example.com") == [OTHER], 20, "all names of the wildcard move"
        )
        assert answer(APEX) == [OURS]
        told = " ".join(
            small.gslb("explain", "b.shops.example.com", "--client", "141.20.0.0/24").stdout.split()
        )
        assert SHOPS in told and "status 503" in told

        ours.close()  # the region has no server left, and forwards to the other one
        until(lambda: page("c.shops.example.com") == 200, 10, "the request is served elsewhere")
        assert "c.shops.example.com" in other.hosts
