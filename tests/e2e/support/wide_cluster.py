"""A cluster with what the demo lacks: 24 regions, a leader, a fence, and a Redis that a test can stop.

One edge and the regions eu-west and us-east run. The others have external load balancers, for which stubs stand.
"""

import contextlib
import ipaddress
import signal
from collections.abc import Iterator
from dataclasses import dataclass
from http.server import ThreadingHTTPServer
from pathlib import Path

import maxminddb

from gslb.steering.geo.cities import find_city
from gslb.tools.demo.clients import get, query_dns
from gslb.tools.demo.cluster import Cluster
from tests.support.clusters.sandbox import running, until
from tests.support.clusters.small_sandbox import SmallSandbox, wait_for_nodes
from tests.support.geo.small_geo import small_geo
from tests.support.http.http_stub import StubHandler, http_stub
from tests.support.services.redis_server import RedisServer

CITIES = (
    "Tokyo Mumbai Singapore Sydney Seoul Jakarta Dubai Johannesburg Lagos Cairo Stockholm Warsaw Madrid Milan "
    "Toronto Chicago Dallas Seattle Santiago Bogota Auckland"
)
# Two regions in one city share its clients.
EXTERNAL = {city.lower(): city for city in CITIES.split()} | {"tokyo-2": "Tokyo"}
REGIONS = ["eu-west", "us-east", *EXTERNAL]
COUNTRIES = "JP", "GB", "IN", "US", "BR"
NETWORKS = 12  # of each country


class _Balancers(StubHandler):
    """Answers every check, but that for the leader only if `server.name` is `server.leader`."""

    protocol_version = "HTTP/1.1"

    def do_GET(self) -> None:
        is_leader = self.server.name == self.server.leader
        self.reply(200 if is_leader or self.path != "/primary" else 503)


@dataclass
class WideCluster:
    sandbox: SmallSandbox
    nodes: Cluster
    redis: RedisServer
    databases: list[ThreadingHTTPServer]
    _has_redis: bool = True

    def stop_redis(self) -> None:
        self.redis.stop()
        self._has_redis = False

    def repair(self) -> None:
        """Undoes the faults of an earlier test, and waits until the edge has noticed."""
        self.nodes.signal("edge-1", signal.SIGCONT)
        self.set_leader("madrid")
        if not self._has_redis:
            self.redis.start()
            self._has_redis = True
        self.nodes.start("us-east")
        self.sandbox.wait_ready(40)
        wait_for_nodes(3, self.sandbox.admin)

    def set_leader(self, region: str) -> None:
        for server in self.databases:
            server.leader = region


def _configure(sandbox: SmallSandbox, ports: dict[str, int]) -> None:
    for name, city in EXTERNAL.items():
        place = find_city("Santiago, CL" if city == "Santiago" else city).location
        region = {
            "region": name,
            "location": {"latitude": place.latitude, "longitude": place.longitude},
            "targets": ["127.0.0.1"],
            "url": f"http://{name}.localhost:{ports[name]}",
            # No test lets them fail. At the default interval, their checks are most of the cluster's work.
            "check": {"type": "http", "path": "/", "interval": "5s", "rise": 1},
        }
        sandbox.file(f"{name}.yaml").write(region)
    check = {"type": "http", "path": "/primary", "rise": 1, "fall": 1}
    fence = {"fence": {"countries": {"IN": ["mumbai"]}}}
    settings = sandbox.file("gslb.yaml")
    settings.set("services/www.example.com/regions", REGIONS)
    settings.update(
        "services",
        **{
            "db.example.com": {
                "regions": ["madrid", "milan"],
                "steering": ["leader"],
                "check": check,
            },
            "pay.example.com": {"regions": ["mumbai", "singapore"], "steering": [fence, "nearest"]},
        },
    )
    sandbox.constants["control.status.client_map_api.FIRST_S"] = 1.0
    sandbox.constants["control.status.client_map_api.GATHER_S"] = 2.0


def _networks() -> Iterator[str]:
    """Yield some client subnets of each of the COUNTRIES."""
    missing = dict.fromkeys(COUNTRIES, NETWORKS)
    with maxminddb.open_database(small_geo()) as database:
        for number in range(1 << 8, 224 << 8, 7):
            address = ipaddress.IPv4Address(number << 16)
            country = (database.get(address) or {}).get("country", {}).get("iso_code")
            if missing.get(country):
                missing[country] -= 1
                yield f"{address}/24"


@contextlib.contextmanager
def wide_cluster(folder: Path) -> Iterator[WideCluster]:
    """Runs the cluster, with madrid as the leader, once all is up and the edge knows its clients."""
    sandbox = SmallSandbox(folder)
    with contextlib.ExitStack() as stack:
        common = stack.enter_context(http_stub(_Balancers, name="", leader=None))
        own = {
            name: stack.enter_context(http_stub(_Balancers, name=name, leader="madrid"))
            for name in ("madrid", "milan")
        }
        _configure(sandbox, {name: own.get(name, common).server_port for name in EXTERNAL})
        redis = stack.enter_context(RedisServer())
        started = "eu-west-backends", "us-east-backends", "eu-west", "us-east", "edge-1"
        nodes = stack.enter_context(running(sandbox.cluster(redis.url), *started))
        sandbox.wait_ready(40)

        def knows_clients() -> bool:
            clients = get(f"{sandbox.admin}/v1/clients").json()
            countries = {location["country"] for location in clients["locations"]}
            return clients["measured"] and countries == set(COUNTRIES)

        for network in _networks():
            query_dns(sandbox.dns, "www.example.com", "A", network)
        until(knows_clients, 20, "the edge knows its clients")
        yield WideCluster(sandbox, nodes, redis, list(own.values()))
