"""Which requests get the page of a service in maintenance, and which pools that covers."""

import json
import time

import pytest

from gslb.balancer.maintenance_scope import covered_pools
from gslb.config.compile.plan import compile_plan
from gslb.http.probe_token import check_signature
from gslb.model import State, Status, World
from gslb.model.maintenance import MaintenancePage
from tests.support.config.config_files import loaded
from tests.support.proxy.passwords import sha1_line
from tests.support.proxy.proxy_harness import parsed, talk

WWW, API = "www.example.com", "api.example.com"
OFFICE = "X-Forwarded-For: 10.0.7.1"
CHALLENGE = "/.well-known/acme-challenge/"
ROUTES = [
    {"match": {"host": API}, "pool": "api"},
    {"match": {"path": "/admin/*"}, "pool": "web", "auth": {"basic": {"file": "htpasswd"}}},
    {"match": {"path": "/staff/*"}, "pool": "web", "allow": ["10.0.8.0/24"]},
    {"match": {}, "pool": "web", "cors": {"origins": ["https://app.example.com"]}},
]


def plan_with(directory, routes=ROUTES, port=8000, listen=()):
    balancer = {
        "listen": ["0.0.0.0:80", *listen],
        "trusted_proxies": ["127.0.0.1"],
        "error_pages": {"503": "down.html"},
        "routes": routes,
        "pools": {
            name: {"servers": [{"host": "127.0.0.1", "port": port}]}
            for name in ("web", "api", "db")
        },
    }
    region = {"region": "eu", "location": {"latitude": 50, "longitude": 8}, "balancer": balancer}
    region |= {"addresses": ["192.0.2.1"], "url": "http://eu.example.net"}
    cluster = {
        "cluster": "test",
        "zones": {"example.com": {"nameservers": {"ns1": ["192.0.2.53"]}}},
        "secrets": {"cookie": {"env": "KEY"}},
        "services": {
            WWW: {"regions": ["eu"], "aliases": ["www.example.org"]},
            API: {"regions": ["eu"]},
        },
    }
    texts = {"gslb.yaml": json.dumps(cluster), "eu.yaml": json.dumps(region)}
    texts |= {"down.html": "Back soon", "htpasswd": sha1_line("ada", "ada").decode()}
    return compile_plan(loaded(directory, texts, KEY="s" * 32), region="eu")


class Region:
    async def start(self, start, backend, directory):
        self.plan = plan_with(directory, port=(await backend()).port)
        self.running = await start(self.plan)
        page = MaintenancePage(int(time.time()) + 600, ("10.0.7.0/24",))
        self.swap(maintenance={WWW: page}, maintenance_pools=frozenset({"web"}))
        return self

    def swap(self, **status):
        self.running.proxy.swap(World(self.plan, Status(**status)))

    async def send(self, target="/", *fields, host=WWW, method="GET"):
        lines = f"{method} {target} HTTP/1.1", f"Host: {host}", *fields, "Connection: close"
        return parsed(await talk(self.running.port, "\r\n".join((*lines, "", "")).encode()))

    async def outcome(self, *arguments, **options):
        reply = await self.send(*arguments, **options)
        return reply.headers.get("X-Gslb-Error") or reply.status


@pytest.fixture
async def region(start, backend, tmp_path):
    return await Region().start(start, backend, tmp_path)


async def test_the_page_is_the_503_page_and_counts_as_no_failure(region):
    reply = await region.send("/", "Origin: https://app.example.com")
    assert (reply.status, reply.whole) == (503, b"Back soon")
    assert 0 < int(reply.headers["Retry-After"]) <= 601
    assert reply.headers["Cache-Control"] == "no-store"
    assert reply.headers["Access-Control-Allow-Origin"] == "https://app.example.com"
    assert region.running.count("gslb_maintenance_responses_total", service=WWW) == 1
    assert region.running.count("gslb_service_requests_total", service=WWW, result="failed") == 0
    assert region.running.proxy.meter.take() == ()

    region.swap()
    assert await region.outcome() == 200


async def test_only_excepted_clients_and_challenges_pass_and_guards_still_apply(region):
    expected = {
        ("/admin/users",): "maintenance",
        ("/", "X-Forwarded-For: 10.0.7.1, 192.0.2.9"): "maintenance",
        ("/", "X-Gslb-Hop: check"): "maintenance",
        ("/", OFFICE): 200,
        ("/admin/users", OFFICE): "login_required",
        ("/staff/list", OFFICE): "forbidden",
        (f"{CHALLENGE}a-B_1",): 200,
        (f"{CHALLENGE}a?page=cart",): "maintenance",
        (f"{CHALLENGE}a/b",): "maintenance",
    }
    assert {request: await region.outcome(*request) for request in expected} == expected


async def test_all_hosts_of_the_service_get_the_page_and_no_other_service_does(region):
    for host in (WWW.upper(), f"{WWW}.", "www.example.org", "192.0.2.1"):
        assert await region.outcome(host=host) == "maintenance", host
    assert await region.outcome(host=API) == 200


async def test_an_upload_gets_the_page_before_its_body(region):
    fields = "Expect: 100-continue", "Content-Length: 1000000"
    assert await region.outcome("/", *fields, method="POST") == "maintenance"


@pytest.mark.parametrize("method", ["GET", "POST"])
async def test_the_signed_check_of_the_service_reaches_its_servers(region, method):
    signature = check_signature(region.plan.session_secret, method.encode(), WWW, b"/health")
    probe = f"X-Gslb-Probe: token{signature.decode()}"
    assert await region.outcome("/health", probe, method=method) == 200
    assert await region.outcome("/cart", probe, method=method) == "maintenance"


async def test_a_stopped_pool_in_maintenance_leaves_the_region_healthy(region):
    async def self_report(*down):
        servers = {
            f"{pool}/{region.plan.balancer.pools[pool].servers[0].id}": State.DOWN for pool in down
        }
        region.swap(servers=servers, maintenance_pools=frozenset({"web"}))
        report = json.loads((await region.send("/.well-known/gslb")).whole)
        return report["state"], report["servers"]["up"]

    assert await self_report("web") == ("up", 1)
    assert await self_report("web", "api") == ("no_servers", 0)


DATABASE = {"address": "127.0.0.1:5432", "tcp": "db"}
WIKI = {"match": {"host": "wiki.example.net"}, "pool": "web"}
BY_HOST = [
    {"match": {"host": API}, "pool": "api"},
    {"match": {"host": [WWW, "www.example.org"]}, "pool": "web"},
]


@pytest.mark.parametrize(
    ("settings", "services", "pools"),
    [
        ({}, {WWW}, {"web"}),
        ({"routes": ROUTES[-1:]}, {WWW}, set()),
        ({"routes": ROUTES[-1:]}, {WWW, API}, {"web"}),
        ({"routes": [WIKI, *ROUTES[-1:]]}, {WWW, API}, set()),
        ({"routes": [*BY_HOST, {"match": {}, "pool": "web"}]}, {WWW}, {"web"}),
        ({"listen": [DATABASE]}, {WWW}, {"web"}),
        ({"listen": [DATABASE]}, {WWW, API}, {"web", "api", "db"}),
        ({"listen": [DATABASE | {"address": "0.0.0.0:5432"}]}, {WWW, API}, {"web", "api"}),
    ],
    ids=["own", "shared", "all", "other-host", "default-route", "shared-db", "db", "public-tcp"],
)
def test_a_maintenance_covers_the_pools_that_nothing_else_uses(tmp_path, settings, services, pools):
    assert covered_pools(plan_with(tmp_path, **settings), services) == pools
