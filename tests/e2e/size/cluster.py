"""A cluster of a user's size: 24 regions, 300 services with mixed chains, 50,000 records, 5,000 servers in a region.

One edge and one region run with gslb's commands. The other regions, and the 5,000 servers, are addresses of one
nginx: 127.0.0.0/8 belongs to the loopback interface.
"""

import contextlib
import json
import random
import subprocess
from collections.abc import Iterator
from pathlib import Path

from gslb.config.load import load
from gslb.tools.demo.clients import get
from gslb.tools.demo.cluster import Cluster
from tests.support.clusters.sandbox import FORK_SERVER, free_port, until
from tests.support.geo.small_geo import small_geo
from tests.support.proxy.reference_proxies import nginx_of

REGIONS = 24
SERVICES = 300
RECORDS = 50_000
SERVERS = 5_000
NAMES = [f"region-{number}" for number in range(REGIONS)]
BERLIN = "141.20.0.0/24"
# the regions that are nearest to Berlin; HERE runs
HERE = 0
NEXT = 1
PLACES = {HERE: (52.5, 13.4), NEXT: (52.2, 21.0)}

# Every fourth service has the same chain, and the regions that answer a client in Berlin before and after HERE drains.
CHAINS = (
    (["nearest"], NAMES, HERE, NEXT),
    ([{"nearest": {"bias": {NAMES[9]: -50}}}], NAMES, HERE, NEXT),
    (
        [{"failover": {"order": [NAMES[HERE], NAMES[7], NAMES[8]]}}],
        [NAMES[HERE], *NAMES[7:9]],
        HERE,
        7,
    ),
    ([{"failover": {"order": [NAMES[5], NAMES[HERE]]}}], [NAMES[5], NAMES[HERE]], 5, 5),
)


def address(region: int) -> str:
    """What DNS answers for a region."""
    return f"192.0.2.{region + 1}"


def record(number: int, version: int = 0) -> str:
    """The address of a static name."""
    return f"10.{version}.{number >> 8}.{number & 255}"


class LargeCluster:
    """The files of the cluster in `folder`, its ports, and its nodes, which aren't started yet.

    It differs from the defaults to fit on one busy machine: each node has two workers, servers are checked once a
    minute, probes time out after 10 s, the GeoIP database is `small_geo`, and there is no Redis.
    """

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.config = folder / "config"
        self.config.mkdir()
        self.servers = free_port()
        self.proxy = free_port()
        self.proxy_admin = free_port()
        self.dns_port = free_port()
        self.admin_port = free_port()
        self.dns = ("127.0.0.1", self.dns_port)
        rng = random.Random(1)
        for number, name in enumerate(NAMES):
            place = PLACES.get(number, (rng.uniform(-50, 30), rng.uniform(-170, 170)))
            self._write(name, self._region(number, name, place))
        self._write("gslb", self._shared())
        (self.config / "large.zone").touch()
        # before it is large: only the names of the nodes matter here
        config = load(self.config, environment={})
        self.cluster = Cluster(config, self.config, folder / "run", launch=FORK_SERVER.popen)
        self._write(NAMES[HERE], self._region(HERE, NAMES[HERE], PLACES[HERE], SERVERS))
        self.write_records()

    def _write(self, name: str, content: object) -> None:
        (self.config / f"{name}.yaml").write_text(json.dumps(content))  # JSON is YAML 1.2

    def write_records(self, version: int = 0) -> None:
        """The zone file; `version` changes the last record."""
        last = RECORDS - 1
        lines = [
            f"h{n} 300 IN A {record(n, version if n == last else 0)}\n" for n in range(RECORDS)
        ]
        new = self.folder / "new.zone"
        new.write_text("".join(lines))
        new.replace(self.config / "large.zone")

    def _region(
        self, number: int, name: str, place: tuple[float, float], count: int = 1
    ) -> dict[str, object]:
        url = (
            f"http://127.0.0.1:{self.proxy}"
            if number == HERE
            else f"http://127.0.0.{number + 2}:{self.servers}"
        )
        servers = [
            {"host": f"127.1.{n // 250}.{n % 250 + 1}", "port": self.servers} for n in range(count)
        ]
        return {
            "region": name,
            "location": {"latitude": place[0], "longitude": place[1]},
            "addresses": [address(number)],
            "url": url,
            "balancer": {
                "workers": 2,
                "listen": [f"127.0.0.1:{self.proxy}"],
                "admin": f"127.0.0.1:{self.proxy_admin}",
                "routes": [{"match": {}, "pool": "web"}],
                "pools": {
                    "web": {"servers": servers, "health": {"type": "tcp", "interval": "60s"}}
                },
            },
        }

    def _shared(self) -> dict[str, object]:
        services = {}
        for number in range(SERVICES):
            chain, regions, _, _ = CHAINS[number % len(CHAINS)]
            services[f"s{number}.example.com"] = {
                "regions": regions,
                "steering": chain,
                "failback": "immediate",
            }
        return {
            "cluster": "size",
            "state": {"redis": [], "directory": str(self.folder / "state")},
            # tests/unit/steering/geo/test_build_tables.py has the shipped one
            "geo": {"database": str(small_geo())},
            "edge": {
                "workers": 2,
                "dns": {"listen": [f"127.0.0.1:{self.dns_port}"]},
                "frontdoor": {"listen": [f"127.0.0.1:{free_port()}"]},
                "admin": {"listen": f"127.0.0.1:{self.admin_port}"},
            },
            "edges": {"edge-1": {}},
            "probe": {"timeout": "10s"},  # the machine may be busy
            "zones": {
                "example.com": {"nameservers": {"ns1": ["192.0.2.53"]}, "file": "large.zone"}
            },
            "services": services,
        }


@contextlib.contextmanager
def servers(folder: Path, port: int) -> Iterator[None]:
    """Answers HTTP on every loopback address. nginx has a session of its own, for the same reason as RedisServer."""
    command = nginx_of(folder, f"server {{ listen {port} backlog=4096; return 200 ok; }}")
    with subprocess.Popen(command, start_new_session=True) as nginx:
        try:
            until(lambda: get(f"http://127.0.0.1:{port}/").status == 200, 20, "nginx")
            yield
        finally:
            nginx.terminate()
