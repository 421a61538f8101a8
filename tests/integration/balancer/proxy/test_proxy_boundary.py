"""A region's servers get no request for a service that doesn't list it. The regions are real."""

import asyncio
import json
from dataclasses import replace

import pytest

from gslb.config.compile.plan import compile_plan
from gslb.http.listeners.handshakes import with_h2c
from gslb.model import RegionStatus, State, Status, World
from tests.support.config.config_files import loaded
from tests.support.http.http2_client import Http2Client
from tests.support.proxy.proxy_harness import fields_of, parsed, read_body, read_head, talk

pytestmark = pytest.mark.quick_clock

WILDCARD, ACME, GLOBEX = "*.app.example.com", "acme.app.example.com", "globex.app.example.com"
ALIAS, OWN_URL = "www.globex.test", "globex-eu.app.example.com"
REGIONS = "eu", "uk", "us"
UPGRADE = "Connection: Upgrade\r\nUpgrade: websocket\r\n"


def status_with(**states):
    return Status(regions={name: RegionStatus(states.get(name, State.UP)) for name in REGIONS})


class Cluster:
    """Three regions, each with one route for all hosts. Clients talk to us.

    Attributes:
        seen: The region and the Host of each request that a server has got.
    """

    def __init__(self, start, backend, directory):
        self._start, self._backend, self._directory = start, backend, directory
        self.seen = []
        self.files = {
            name: {
                "region": name,
                "location": {"latitude": 50, "longitude": number},
                "addresses": [f"192.0.2.{number}"],
                "url": f"http://{name}.example.net",
                "balancer": {"listen": ["0.0.0.0:80"], "routes": [{"match": {}, "pool": "web"}]},
            }
            for number, name in enumerate(REGIONS, 1)
        }
        self.balancer = self.files["us"]["balancer"]
        self.globex = {"regions": ["eu"], "aliases": [ALIAS]}
        self.services = {WILDCARD: {"regions": [*REGIONS]}, GLOBEX: self.globex}
        self.zone = {"nameservers": {"ns1": ["192.0.2.53"]}}
        self.files["gslb"] = {
            "cluster": "test",
            "zones": {"example.com": self.zone},
            "secrets": {"cookie": {"env": "KEY"}},
            "services": self.services,
        }

    def plan_of(self, region):
        texts = {f"{name}.yaml": json.dumps(content) for name, content in self.files.items()}
        return compile_plan(loaded(self._directory, texts, KEY="s" * 32), region=region)

    async def _server(self, region):
        async def answer(_server, reader, writer):
            while head := await read_head(reader):
                fields = fields_of(head)
                self.seen.append((region, fields["host"]))
                if "upgrade" in fields:
                    writer.write(f"HTTP/1.1 101 -\r\n{UPGRADE}\r\n".encode())
                    await reader.read()
                    return
                body = region.encode() + await read_body(reader, head)
                writer.write(b"HTTP/1.1 200 -\r\nContent-Length: %d\r\n\r\n%b" % (len(body), body))

        return {"host": "127.0.0.1", "port": (await self._backend(answer)).port}

    async def start(self, status=None):
        for name in REGIONS:
            pools = {pool: {"servers": [await self._server(name)]} for pool in ("web", "other")}
            self.files[name]["balancer"]["pools"] = pools
        self.others = {name: await self._start(self.plan_of(name)) for name in ("eu", "uk")}
        for name, proxy in self.others.items():
            self.files[name]["url"] = f"http://127.0.0.1:{proxy.port}"
        self.us = await self._start(self.plan_of("us"), status or status_with())

    def reload(self):
        self.us.proxy.swap(World(self.plan_of("us"), status_with()))

    async def get(self, host, fields=""):
        """Return the region whose server has responded, or else gslb's error."""
        request = f"GET / HTTP/1.1\r\nHost: {host}\r\n{fields}Connection: close\r\n\r\n"
        reply = parsed(await talk(self.us.port, request.encode()))
        error = reply.headers.get("X-Gslb-Error")
        return f"{reply.status} {error}" if error else reply.whole.decode()

    async def send(self, host, fields="", method="GET"):
        reader, writer = await asyncio.open_connection("127.0.0.1", self.us.port)
        writer.write(f"{method} / HTTP/1.1\r\nHost: {host}\r\n{fields}\r\n".encode())
        return reader, writer


@pytest.fixture
def cluster(start, backend, tmp_path):
    return Cluster(start, backend, tmp_path)


@pytest.mark.rule(39)
async def test_a_request_goes_to_a_region_of_its_service_and_its_connection_ends(cluster):
    await cluster.start()
    requests = "".join(f"GET / HTTP/1.1\r\nHost: {host}\r\n\r\n" for host in (ACME, GLOBEX))
    responses = await talk(cluster.us.port, requests.encode(), timeout_s=5)
    assert cluster.seen == [("us", ACME), ("eu", GLOBEX)]
    assert responses.count(b"Connection: close") == 1
    assert responses.endswith(b"eu")


async def test_all_hosts_of_the_service_count_in_any_spelling(cluster):
    cluster.globex.update(regions=["uk", "eu"], steering=["failover"])
    cluster.globex["urls"] = {"eu": f"http://{OWN_URL}"}
    await cluster.start()
    for host in (GLOBEX.upper(), f"{GLOBEX}.", f"{GLOBEX}:80", ALIAS):
        assert await cluster.get(host) == "uk"
    assert await cluster.get(OWN_URL) == "eu"
    assert await cluster.get("unknown.test") == "us"


async def test_a_foreign_wildcard_leaves_the_region_its_own_names(cluster):
    cluster.services[WILDCARD]["regions"] = ["eu"]
    cluster.globex["regions"] = ["us"]
    cluster.files["us"]["url"] = "http://us.app.example.com:8080"
    cluster.zone["records"] = [{"name": "wiki.app", "type": "A", "data": "192.0.2.3"}]
    wiki, grafana = "wiki.app.example.com", "grafana.app.example.com"
    cluster.balancer["routes"].insert(0, {"match": {"host": grafana}, "pool": "other"})
    await cluster.start()
    assert [await cluster.get(host) for host in (ACME, f"a.{ACME}")] == ["eu", "eu"]
    for host in (GLOBEX, wiki, grafana, "us.app.example.com:8080"):
        assert await cluster.get(host) == "us"


@pytest.mark.parametrize(
    "setting",
    [
        {"allow": ["10.0.0.0/8"]},
        {"auth": {"forward": {"pool": "other", "path": "/auth"}}},
        {"mirror": {"pool": "other"}},
    ],
)
async def test_the_routes_of_the_region_have_no_say(cluster, setting):
    cluster.balancer["routes"][0].update(setting)
    await cluster.start()
    assert await cluster.get(GLOBEX) == "eu"
    assert cluster.seen == [("eu", GLOBEX)]


@pytest.mark.parametrize("region", ["us", "eu"])
async def test_both_balancers_judge_the_address_of_the_client(cluster, region):
    cluster.files[region]["balancer"]["deny"] = ["127.0.0.2"]
    await cluster.start()
    request = f"GET / HTTP/1.1\r\nHost: {GLOBEX}\r\nConnection: close\r\n\r\n".encode()
    assert parsed(await talk(cluster.us.port, request, source="127.0.0.2")).status == 403
    assert await cluster.get(GLOBEX) == "eu"


@pytest.mark.parametrize("hop", ["check", "1;from=eu"])
async def test_a_request_with_a_hop_field_is_refused(cluster, hop):
    await cluster.start()
    assert await cluster.get(GLOBEX, f"X-Gslb-Hop: {hop}\r\n") == "421 wrong_region"
    assert not cluster.seen


async def test_regions_that_disagree_do_not_loop(cluster):
    await cluster.start()
    cluster.globex["regions"] = ["us"]
    cluster.files["us"]["url"] = f"http://127.0.0.1:{cluster.us.port}"
    cluster.others["eu"].proxy.swap(World(cluster.plan_of("eu"), status_with()))
    assert await cluster.get(GLOBEX) == "503 no_healthy_server"
    assert not cluster.seen


@pytest.mark.parametrize(
    ("regions", "result"), [(["eu"], "503 no_healthy_server"), (["eu", "us"], "us")]
)
async def test_a_request_that_returns_through_a_pool_is_not_forwarded_again(
    cluster, regions, result
):
    cluster.globex["regions"] = regions
    await cluster.start(replace(status_with(), draining="us" in regions))
    cluster.services[WILDCARD]["regions"] = ["eu"]
    back = {"host": "127.0.0.1", "port": cluster.us.port}
    cluster.files["eu"]["balancer"]["pools"]["web"]["servers"] = [back]
    cluster.others["eu"].proxy.swap(World(cluster.plan_of("eu"), status_with()))
    assert await asyncio.wait_for(cluster.get(GLOBEX), 1) == result
    assert cluster.us.proxy.runtime.number == 2  # the requests that it has received


@pytest.mark.parametrize(
    ("via", "result"),
    [
        (f"us/{GLOBEX}", "421 wrong_region"),
        (f"uk/{GLOBEX}, us/{GLOBEX}", "421 wrong_region"),
        (f"uk/{GLOBEX}, plus/{GLOBEX}, us/{ACME}", "eu"),
    ],
)
async def test_only_the_mark_of_this_region_and_host_prevents_forwarding(cluster, via, result):
    await cluster.start()
    assert await cluster.get(GLOBEX, f"x-gslb-via: {via}\r\n") == result
    assert await cluster.get(GLOBEX) == "eu"


@pytest.mark.parametrize(("mode", "result"), [("redirect", "eu"), ("refuse", "421 wrong_region")])
async def test_only_the_mode_refuse_prevents_forwarding(cluster, mode, result):
    cluster.balancer["region_failover"] = mode
    await cluster.start()
    assert await cluster.get(GLOBEX) == result


async def test_a_public_region_is_no_way_into_a_private_one(cluster):
    cluster.files["eu"]["addresses"] = ["10.0.0.1"]
    await cluster.start()
    assert await cluster.get(GLOBEX) == "421 wrong_region"


async def test_another_balancer_gets_no_request(cluster):
    await cluster.start()
    eu = cluster.files["eu"]
    del eu["balancer"]
    eu.update(targets=eu.pop("addresses"), check={"type": "http", "url": eu["url"]})
    cluster.reload()
    assert await cluster.get(GLOBEX) == "421 wrong_region"

    # It may be a CDN, whose origin is here.
    cluster.balancer["routes"].insert(0, {"match": {"host": GLOBEX}, "pool": "other"})
    cluster.reload()
    assert [await cluster.get(host) for host in (GLOBEX, ALIAS)] == ["us", "us"]


@pytest.mark.parametrize(
    ("settings", "result"),
    [
        ({}, "uk"),
        ({"failback": "manual"}, "421 wrong_region"),
        (
            {"steering": [{"fence": {"unknown": ["eu"]}}, "failover"]},
            "421 wrong_region",
        ),
    ],
    ids=["failover", "manual failback", "fence"],
)
async def test_a_second_region_takes_over_only_if_the_service_allows_it(cluster, settings, result):
    cluster.globex.update({"regions": ["eu", "uk"], "steering": ["failover"], **settings})
    await cluster.start(status_with(eu=State.DOWN))
    assert await cluster.get(GLOBEX) == result


async def test_an_unreachable_region_is_replaced_by_another_one_of_the_service(cluster):
    cluster.globex.update(regions=["eu", "uk"], steering=["failover"])
    await cluster.start()
    cluster.others["eu"].listener.close()
    assert await cluster.get(GLOBEX) == "uk"
    cluster.others["uk"].listener.close()
    cluster.others["uk"].proxy.close()
    assert (await cluster.get(GLOBEX)).startswith("50")
    assert cluster.seen == [("uk", GLOBEX)]


async def test_the_regions_of_a_foreign_service_take_no_part_in_a_drain(cluster):
    cluster.services[WILDCARD]["regions"] = ["us"]
    await cluster.start(replace(status_with(), draining=True))
    assert not cluster.us.proxy.failover.has_other
    assert [await cluster.get(host) for host in (ACME, GLOBEX)] == ["us", "eu"]


@pytest.mark.parametrize(
    ("fields", "body"),
    [
        ("Content-Length: 5\r\nExpect: 100-continue\r\n", b"hello"),
        ("Transfer-Encoding: chunked\r\nExpect: 100-continue\r\n", b"5\r\nhello\r\n0\r\n\r\n"),
    ],
)
async def test_an_upload_is_forwarded(cluster, fields, body):
    await cluster.start()
    reader, writer = await cluster.send(GLOBEX, fields, "POST")
    assert (await read_head(reader)).startswith(b"HTTP/1.1 100 ")
    writer.write(body)
    assert parsed(await reader.read()).whole == b"euhello"
    writer.close()


async def test_an_upload_that_began_before_the_region_was_removed_leaves_it(cluster):
    cluster.globex["regions"] = ["eu", "us"]
    await cluster.start()
    fields = "Content-Length: 5\r\nExpect: 100-continue\r\n"
    reader, writer = await cluster.send(GLOBEX, fields, "POST")
    await read_head(reader)
    cluster.globex["regions"] = ["eu"]
    cluster.reload()
    writer.write(b"hello")
    assert parsed(await reader.read()).whole == b"euhello"
    writer.close()


async def test_a_websocket_leaves_a_removed_region_and_is_then_forwarded(cluster):
    cluster.globex["regions"] = ["eu", "us"]
    await cluster.start()
    reader, first = await cluster.send(GLOBEX, UPGRADE)
    await read_head(reader)
    cluster.globex["regions"] = ["eu"]
    cluster.reload()
    assert await reader.readexactly(1) == b"\x88"  # a Close frame
    reader, second = await cluster.send(GLOBEX, UPGRADE)
    assert (await read_head(reader)).startswith(b"HTTP/1.1 101 ")
    assert cluster.seen == [("us", GLOBEX), ("eu", GLOBEX)]
    first.close()
    second.close()


async def test_an_http2_client_gets_its_responses_and_goaway_once_its_dns_cache_has_expired(
    cluster,
):
    await cluster.start()
    protocol = with_h2c(cluster.us.proxy.protocol)
    loop = asyncio.get_running_loop()
    listener = await loop.create_server(lambda: protocol(b"http", ""), "127.0.0.1", 0)
    async with listener, Http2Client(listener.sockets[0].getsockname()[1]) as client:
        for is_due in (False, False, False, True):
            reply = await client.get(host=GLOBEX, scheme="http")
            assert (reply.status, reply.body, client.goaway) == (200, b"eu", is_due)
            await asyncio.sleep(25)
