"""Customers' domains in three real regions. Pebble is the CA, Unbound its resolver and ours, and NSD
the customer's name server. Each region has its own loopback address, so all have the CA's port."""

import contextlib
import http.client
import json
import os
import signal
import socket
import ssl
from collections.abc import Iterator
from pathlib import Path

import pytest

from gslb.tools.demo.clients import get, query_dns
from tests.support.clusters.sandbox import free_port, running, until
from tests.support.clusters.small_sandbox import SmallSandbox
from tests.support.dns.reference_dns import nsd, started, unbound
from tests.support.services.redis_server import RedisServer
from tests.support.tls.pebble import Pebble

pytestmark = [
    pytest.mark.e2e,
    pytest.mark.slow,
    pytest.mark.needs("pebble", "redis-server", "unbound", "nsd"),
]

APP = "app.example.com"
ZONE = "customer.example"
SHOP, MOVED, LATE = (f"{label}.{ZONE}" for label in ("shop", "moved", "late"))
REGIONS = {"eu-west": "127.0.0.11", "us-east": "127.0.0.12", "ap-south": "127.0.0.13"}
FRONT_DOOR = "127.0.0.1"
EVERYWHERE = (*REGIONS.values(), FRONT_DOOR)
APEX = "$TTL 1\n@ SOA ns.example. admin.example. 1 60 60 600 1\n@ NS ns.example.\n"


class CustomerZone:
    """The customer's name server. It is also the root, so that no query leaves this host."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self.address = f"127.0.0.1@{free_port()}"
        zones = {".": f"{APEX}example.com. NS ns.example.\n", ZONE: APEX}
        self.command = nsd(folder, self.address, zones, f'server:\n  pidfile: "{folder}/pid"\n')

    def add(self, *records: str) -> None:
        with (self._folder / f"{ZONE}.zone").open("a") as file:
            file.writelines(f"{record}\n" for record in records)
        os.kill(int((self._folder / "pid").read_text()), signal.SIGHUP)


class Platform:
    """A service whose plain listeners redirect, and whose guard admits only /public."""

    def __init__(self, folder: Path) -> None:
        self.box = SmallSandbox(folder / "cluster", ap_south=True)
        self.zone = CustomerZone(folder / "nsd")
        self.http_port, self.https_port = free_port(), free_port()

    def configure(self, pebble: Pebble, redis: RedisServer, resolver_port: int) -> None:
        box = self.box
        (box.config / "root.pem").write_text(pebble.manage("/roots/0"))
        (box.config / "cluster.key").write_text("k" * 64)
        (box.config / "cookie.key").write_text("c" * 64)
        routes = [
            {"match": {"path": "/public"}, "pool": "web"},
            {"match": {}, "pool": "web", "allow": ["192.0.2.0/24"]},
        ]
        service = {"regions": [*REGIONS], "customer_domains": True, "http": {"routes": routes}}
        file = box.file("gslb.yaml")
        file.update(
            "",
            services={APP: service},
            zones={"example.com": {"nameservers": {"ns1": ["127.0.0.1"]}}},
            secrets={"cluster": {"file": "cluster.key"}, "cookie": {"file": "cookie.key"}},
            reload={"canary": "0s"},
            acme={"agree_to_terms": True, "directory": pebble.url, "ca": pebble.ca},
        )
        file.set("state/redis", [redis.url])
        file.update("probe", ca="root.pem", resolvers=[f"127.0.0.1:{resolver_port}"])
        file.set("edge/frontdoor/listen", self._listeners(FRONT_DOOR))
        for name, address in REGIONS.items():
            region = box.file(f"{name}.yaml")
            url = f"https://{name}.example.com:{self.https_port}"
            region.update("", addresses=[address], url=url)
            region.set("balancer/listen", self._listeners(address))
            region.remove("balancer/routes")
        self.pebble, self.cluster = pebble, box.cluster()

    def _listeners(self, address: str) -> list[dict]:
        return [
            {"address": f"{address}:{self.https_port}", "tls": {"certificates": "auto"}},
            {"address": f"{address}:{self.http_port}", "redirect_to_https": True},
        ]

    def domains(self, *words: str) -> str:
        result = self.box.gslb("domains", *words)
        assert result.returncode == 0, result.stdout + result.stderr
        return result.stdout

    def states(self) -> dict[str, str]:
        return {one["name"]: one["state"] for one in json.loads(self.domains("--json"))["domains"]}

    def get(self, address: str, name: str, path: str = "/public") -> tuple[int, bytes]:
        """Request a page as a client that trusts only Pebble. The status is 0 without a handshake."""
        context = ssl.create_default_context(cafile=self.box.config / "root.pem")
        with contextlib.closing(http.client.HTTPConnection(name)) as connection:
            plain = socket.create_connection((address, self.https_port), 10)
            try:
                connection.sock = context.wrap_socket(plain, server_hostname=name)
            except ssl.SSLError:
                return 0, b""
            connection.request("GET", path)
            response = connection.getresponse()
            return response.status, response.read()

    def wait_for_https(self, name: str, *addresses: str) -> float:
        def is_served() -> bool:
            return all(self.get(address, name)[0] == 200 for address in addresses)

        return until(is_served, 60, f"HTTPS for {name}")


@contextlib.contextmanager
def running_platform(folder: Path) -> Iterator[Platform]:
    platform = Platform(folder)
    port = free_port()
    stubs = {".": platform.zone.address, "example.com": f"127.0.0.1@{platform.box.dns[1]}"}
    more = "  do-not-query-localhost: no\n  outgoing-interface: 127.0.0.1"
    resolver = unbound(folder / "unbound", f"127.0.0.1@{port}", stubs, more)
    pebble = Pebble(folder / "pebble", ("127.0.0.1", port), http_port=platform.http_port)
    with (
        RedisServer() as redis,
        pebble,
        started(folder, *platform.zone.command),
        started(folder, *resolver),
    ):
        until(lambda: bool(pebble.manage("/roots/0")), 20, "Pebble listens")
        platform.configure(pebble, redis, port)
        with running(platform.cluster):
            platform.box.wait_ready(90)
            yield platform


def test_customers_domains_get_https_in_all_regions_also_while_one_is_down(tmp_path):
    with running_platform(tmp_path) as platform:
        add_with_one_record(platform)
        add_before_a_move(platform)
        add_and_remove_while_a_region_is_down(platform)


def add_with_one_record(platform):
    added = platform.domains("add", SHOP, "--service", APP)
    assert added == f"{SHOP} is waiting: add a CNAME to {APP}\n"
    assert [platform.get(address, SHOP)[0] for address in EVERYWHERE] == [0] * 4
    assert SHOP not in platform.pebble.log

    platform.zone.add(f"shop CNAME {APP}.")
    took_s = platform.wait_for_https(SHOP, *EVERYWHERE)
    print(f"HTTPS works everywhere {took_s:.1f} s after the CNAME")
    assert f"http://{SHOP}:{platform.http_port}/.well-known/acme-challenge/" in platform.pebble.log
    for region, address in REGIONS.items():
        page = json.loads(platform.get(address, SHOP)[1])
        assert (page["region"], page["host"]) == (region, SHOP)

    # Neither the guard nor the redirect has stopped the CA, and both still hold for its path.
    path = f"/.well-known/acme-challenge/{'t' * 43}"
    for address in EVERYWHERE:
        assert platform.get(address, SHOP, path)[0] == 403
        plain = get(f"http://{address}:{platform.http_port}{path}", host=SHOP)
        assert (plain.status, plain.headers["location"]) == (301, f"https://{SHOP}{path}")


def add_before_a_move(platform):
    """The domain still leads to its old host."""
    platform.zone.add("moved A 127.0.0.99")
    [moved] = json.loads(platform.domains("add", MOVED, "--service", APP, "--json"))["domains"]
    platform.zone.add("{name}. {type} {value}.".format_map(moved["challenge_record"]))
    platform.wait_for_https(MOVED, *EVERYWHERE)


def add_and_remove_while_a_region_is_down(platform):
    """It is the region that DNS has given to the CA so far."""
    [nearest], _, _ = query_dns(platform.box.dns, APP, "A")
    [lost] = (region for region, address in REGIONS.items() if address == nearest)
    platform.cluster.kill(lost)
    until(lambda: platform.box.status()["regions"][lost]["state"] == "down", 30, "the failover")
    platform.zone.add(f"late CNAME {APP}.")
    platform.domains("add", LATE, "--service", APP)
    took_s = platform.wait_for_https(LATE, *(one for one in EVERYWHERE if one != nearest))
    print(f"with a region down, HTTPS works {took_s:.1f} s after the domain was added")
    assert platform.states() == dict.fromkeys((SHOP, MOVED, LATE), "active")

    # When it returns, it gets the new certificate, and doesn't bring back a removed domain.
    platform.domains("remove", SHOP)
    platform.cluster.start(lost)
    platform.wait_for_https(LATE, nearest)
    until(lambda: not any(platform.get(one, SHOP)[0] for one in EVERYWHERE), 20, "the removal")
    assert platform.states() == dict.fromkeys((MOVED, LATE), "active")
