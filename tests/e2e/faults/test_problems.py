"""Faults that no single host shows: the problems of every node name each of them, and its place.

All are there at the same time, in one cluster of five hosts. Each is a problem of its own.
"""

import contextlib
import http.client
import itertools
import re
import shutil
import subprocess
import sys
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from gslb.admin import client
from gslb.health.overrides.override_map import Overrides
from gslb.runtime.clock import NodeClock
from gslb.store.directory import StateDirectory
from gslb.tools.demo.clients import get
from tests.lab.chaos.hosts import ADDRESSES, Hosts
from tests.support.clusters.constants import constants_environment
from tests.support.clusters.sandbox import until
from tests.support.control.overrides import set_override
from tests.support.hosts.network import ip
from tests.support.tls.certificates import Authority

pytestmark = [
    pytest.mark.e2e,
    pytest.mark.slow,
    pytest.mark.needs("namespaces", "ip", "nft", "redis-server", "mount", "redis-cli"),
]

REGIONS = ("eu-west", "us-east", "ap-south")
NODES = ("edge-1", "edge-2", *REGIONS)
NAME_SERVERS = {"edge-1": "ns1.example.com/10.99.7.1", "edge-2": "ns2.example.com/10.99.7.2"}
DAY_MS = 86_400_000
PATHS = ("/", "/cart", "/checkout", "/search", "/login")
CLIENTS, PAUSE_S = 6, 0.1  # about 30 requests a second
SOONER = {
    "control.traffic.sampler.SAMPLE_INTERVAL_S": 2.0,
    "control.health.traffic_monitor.COMPARE_S": 4.0,
    "control.health.name_servers.INTERVAL_S": 3.0,
    "control.cluster.nodes.host_resources.INTERVAL_S": 3.0,
}

POOLS = {
    "eu-west": """
    web:
      health: {type: http, path: /health, interval: 3s, timeout: 2s, fall: 1}
      servers:
        - {id: web-1, host: 127.0.0.1, port: 9001}
        - {id: web-2, host: 127.0.0.1, port: 9002}
        - {id: web-3, host: 127.0.0.1, port: 9003}
        - {id: web-4, host: 127.0.0.1, port: 9004}
        - {id: web-5, host: 127.0.0.1, port: 9005}
""",
    "us-east": """
    shop:
      health: {type: http, path: /health, interval: 3s, timeout: 2s, fall: 1}
      tls: {ca: AUTHORITY}
      servers: [{id: shop-1, host: 127.0.0.1, port: 9001}, {id: shop-2, host: 127.0.0.1, port: 9002},
                {id: shop-3, host: 127.0.0.1, port: 9003}]
    pay:
      health: {type: http, path: /health, interval: 3s, timeout: 2s, fall: 1}
      tls: {ca: AUTHORITY}
      servers: [{id: pay-1, host: 127.0.0.1, port: 9004}, {id: pay-2, host: 127.0.0.1, port: 9005}]
  routes: [{match: {path: /pay/*}, pool: pay}, {match: {}, pool: shop}]
""",
    "ap-south": """
    web:
      health: {type: http, path: /health, expect: 200-299, interval: 3s, timeout: 2s, fall: 1}
      servers:
        - {id: web-1, host: 127.0.0.1, port: 9001}
        - {id: web-2, host: 127.0.0.1, port: 9002}
        - {id: web-3, host: 127.0.0.1, port: 9003}
        - {id: web-4, host: 127.0.0.1, port: 9004}
""",
}
SERVERS = {  # nothing listens for web-3 of ap-south
    "eu-west": ("9001=slow", "9002=/checkout", "9003=resets", "9004=fine", "9005=fine"),
    "us-east": (
        "9001=fine,EXPIRED",
        "9002=fine,GOOD",
        "9003=fine,GOOD",
        "9004=fine,OTHER",
        "9005=fine,GOOD",
    ),
    "ap-south": ("9001=redirects", "9002=redirects", "9004=fine"),
}
REDIRECT = r"the check got a redirect \(302\) to /login: set its `path` or `expect`"
FAULTS = {
    "a slow server": r"web-1 in eu-west takes 0\.\d+ s",
    "a server that fails on one path": r'web-2 in eu-west fails .*[:;] nearly all of them are for "/checkout"',
    "a server that resets requests": r"web-3 in eu-west resets .*[:;] retries hide it",
    "an expired certificate": r"shop-1: TLS failed: its certificate has expired",
    "a wrong certificate": r"pay-1: TLS failed: its certificate is not valid for '127\.0\.0\.1'",
    "a check that redirects": rf"2 of 4 servers of web in ap-south are down: web-1 and web-2: {REDIRECT}",
    "a forced dead server": r"web-3 in ap-south is forced up by .*chaos., but its check fails: Connection refused",
    "a forgotten drain": r"us-east/shop/shop-2 is drained since \S+ \d\d:\d\d UTC, by ada: \"new disks\"",
    "a weight that was left at 10 %": r"ap-south has weight 10 % since \S+ \d\d:\d\d UTC, by ada: canary",
    "a full Redis": r"redis://10\.99\.7\.3:6379 is full",
    "a read-only Redis": r"redis://10\.99\.7\.9:6379 is read-only",
    "older files": r"the gslb\.yaml of edge-2 differs from that of 4 other nodes",
    "another cookie key": r"the cookie key of ap-south/a differs from that of 4 other nodes",
    "a wrong clock": r"the clock of us-east/a is \d+ s ahead",
    "a full disk": r"edge-1 has \d+ % of the disk of \S+ left|edge-1 can't save .*: No space left",
    "a firewall that drops DNS": r"edge-2 doesn't answer DNS at 10\.99\.7\.2: \"no answer within [\d.]+ s",
    "a path that is refused": r"edge-2 can't reach ap-south: \"Connection refused\" \(3 others can\)",
}


class Cluster(Hosts):
    """Five nodes, with all faults from the start.

    In addition to the changes of Hosts, probes wait for 2 s because the machine may be busy. SOONER and a canary of
    1 s shorten the test.
    """

    def __init__(self, folder: Path) -> None:
        super().__init__(folder, REGIONS, "clients", timeout="2s")
        files = folder / "regions"
        authority = Authority(folder / "certificates")
        names = {
            "GOOD": authority.issue("127.0.0.1"),
            "EXPIRED": authority.issue("127.0.0.1", days=-1),
            "OTHER": authority.issue("other.example.com"),
        }
        self._certificates = {name: f"{one.certificate},{one.key}" for name, one in names.items()}
        for region, pools in POOLS.items():
            path = files / f"{region}.yaml"
            before = path.read_text().partition("  pools:\n")[0]
            path.write_text(f"{before}  pools:{pools}".replace("AUTHORITY", str(authority.file)))
        path = files / "gslb.yaml"
        text = path.read_text().replace(
            '"redis://10.99.7.4:6379"', '"redis://10.99.7.4:6379", "redis://10.99.7.9:6379"'
        )
        text = text.replace(":5300", ":53")  # where name servers listen
        text += "reload: {canary: 1s}\nsecrets: {cluster: {file: cluster.key}, cookie: {file: cookie.key}}\n"
        path.write_text(text)
        (files / "cluster.key").write_text(self.key)
        (files / "cookie.key").write_text("a" * 32)
        for name in ("edge-2", "ap-south"):
            self.own_files[name] = folder / f"files of {name}"
            shutil.copytree(files, self.own_files[name])
        (self.own_files["ap-south"] / "cookie.key").write_text("b" * 32)
        path = self.own_files["edge-2"] / "gslb.yaml"
        path.write_text(path.read_text().replace("max: 5s", "max: 6s"))
        self.disk = folder / "state/edge-1"
        self.environment = constants_environment(SOONER)
        self.clocks["us-east"] = folder / "clock"
        self.clocks["us-east"].write_text("+90s\n")

    def start_with_faults(self) -> None:
        for host in ("eu-west", "us-east", "clients"):
            self.redis(host)
        for region, servers in SERVERS.items():
            words = [self._certified(one) for one in servers]
            self.start(
                f"servers-{region}",
                region,
                sys.executable,
                "-m",
                "tests.e2e.faults.unhealthy_servers",
                *words,
            )
        self.disk.mkdir(parents=True)
        subprocess.run(
            ["mount", "-t", "tmpfs", "-o", "size=32m", "none", str(self.disk)], check=True
        )
        self._order()
        # it takes itself for ap-south, and refuses; but it doesn't say so to the others
        with self.on("edge-2"):
            Path("/proc/sys/net/ipv4/conf/all/arp_ignore").write_text("1")
        ip(
            "-n",
            self.namespace("edge-2"),
            "addr",
            "add",
            f"{ADDRESSES['ap-south']}/32",
            "dev",
            "lo",
        )
        for name in NODES:
            self.node(name)

    def _certified(self, server: str) -> str:
        what, _, name = server.partition(",")
        return f"{what},{self._certificates[name]}" if name else server

    def _order(self) -> None:
        """Orders of the day before yesterday, as edge-1 has them on its disk."""
        clock, made = NodeClock(), Overrides("edge-1")
        then_ms = clock.now_ms() - 2 * DAY_MS
        set_override(
            made, "us-east/shop/shop-2", "drain", reason="new disks", author="ada", now_ms=then_ms
        )
        set_override(made, "ap-south", "weight:10", reason="canary", author="ada", now_ms=then_ms)
        directory = StateDirectory(self.disk.parent, "edge-1")
        directory.save("overrides", {"overrides": made.rows(), **clock.mark()})
        assert "overrides" not in directory.unsaved
        directory.close()

    def problems(self, node: str) -> list[str]:
        """The texts of all problems, as this node tells them."""
        with self.on(node):
            return [one["text"] for one in get(f"{self.admin(node)}/v1/cluster").json()["problems"]]

    def screen(self, node: str) -> str:
        """What `gslb status --all` prints there, with its wrapped lines joined."""
        log = self.folder / "status.log"
        log.unlink(missing_ok=True)
        words = "-m", "gslb", "status", "--all", "--config", str(self.folder / "regions")
        self.start("status", node, sys.executable, *words)
        self.running.pop("status").wait(60)
        return " ".join(log.read_text().split())

    def servers(self, node: str, region: str) -> dict[str, dict[str, Any]]:
        """The servers of a region, as this node shows them."""
        with self.on(node):
            rows = get(f"{self.admin(node)}/v1/regions/{region}").json()["servers"]
        return {one["server"]: one for one in rows}

    def has_asked(self, node: str, edge: str) -> bool:
        """Whether a node has got an answer from the name server of this edge."""
        with self.on(node):
            metrics = get(f"{self.admin(node)}/metrics").body.decode()
        return f'result="ok",target="{NAME_SERVERS[edge]}/UDP"' in metrics

    def drop_dns(self, edge: str) -> None:
        rules = "add table inet f; add chain inet f in {type filter hook input priority 0;}; add rule inet f in "
        words = f"{rules} iif eth0 meta l4proto {{tcp, udp}} th dport 53 drop"
        subprocess.run(["ip", "netns", "exec", self.namespace(edge), "nft", words], check=True)

    def command_redis(self, host: str, *words: str) -> None:
        command = ["redis-cli", "-h", ADDRESSES[host], *words]
        subprocess.run(
            ["ip", "netns", "exec", self.namespace(host), *command], check=True, capture_output=True
        )


class Clients:
    """They ask for all paths of eu-west, until the end of the `with`."""

    def __init__(self, hosts: Hosts) -> None:
        self._hosts, self._over = hosts, threading.Event()
        self._threads = [threading.Thread(target=self._ask) for _ in range(CLIENTS)]

    def __enter__(self) -> None:
        for one in self._threads:
            one.start()

    def __exit__(self, *_: object) -> None:
        self._over.set()
        for one in self._threads:
            one.join()

    def _ask(self) -> None:
        with self._hosts.on("eu-west"):
            for path in itertools.cycle(PATHS):
                if self._over.wait(PAUSE_S):
                    return
                connection = http.client.HTTPConnection(ADDRESSES["eu-west"], 8101, timeout=5)
                with contextlib.suppress(OSError, http.client.HTTPException):
                    connection.request("GET", path)
                    connection.getresponse().read()
                connection.close()


@pytest.fixture(scope="module")
def hosts(tmp_path_factory) -> Iterator[Cluster]:
    made = Cluster(tmp_path_factory.mktemp("problems"))
    try:
        with made.network:
            made.start_with_faults()
            yield made
    finally:
        subprocess.run(["umount", "-l", str(made.disk)], check=False, capture_output=True)


@pytest.fixture(autouse=True)
def healed() -> None:
    """The faults of this file last, unlike those of the others in this folder."""


def missing_in(texts: str) -> list[str]:
    return [fault for fault, text in FAULTS.items() if not re.search(text, texts)]


def test_every_node_names_every_fault_and_its_place(hosts):
    until(lambda: all(hosts.status(node) for node in NODES), 40, "all nodes run")
    hosts.override("ap-south", "ap-south/web/web-3", "up")
    others = set(NODES) - {"ap-south"}  # edge-2 refuses it
    until(
        lambda: all(hosts.has_asked(node, "edge-2") for node in others),
        20,
        "the others have asked edge-2",
    )
    hosts.drop_dns("edge-2")
    hosts.command_redis("eu-west", "config", "set", "maxmemory", "1")
    hosts.command_redis("clients", "replicaof", ADDRESSES["us-east"], "6379")
    with contextlib.suppress(OSError), (hosts.disk / "filler").open("wb") as filler:
        while True:
            filler.write(bytes(1 << 20))
    unnamed: dict[str, list[str]] = {}

    def named() -> bool:
        unnamed.clear()
        for node in NODES:
            if missing := missing_in("\n".join(hosts.problems(node))):
                unnamed[node] = missing
        return not unnamed

    with Clients(hosts):
        try:
            until(named, 60, "every node names every fault")
        except AssertionError:
            pytest.fail(f"not named: {unnamed}; the problems are {hosts.problems('edge-1')}")
        until(lambda: not missing_in(hosts.screen("edge-1")), 30, "gslb status names them all")

        def shown() -> bool:
            web = hosts.servers("edge-1", "eu-west")
            return (web["web-1"]["p95_s"] or 0) > 5 * (web["web-4"]["p95_s"] or 1) and web["web-3"][
                "no_response_share"
            ] > 0.05

        until(
            shown, 30, "the table of servers shows which one is slow, and which one resets requests"
        )

    # a node with another cluster key hears nobody, and nobody hears it: so this fault comes last
    (hosts.own_files["edge-2"] / "cluster.key").write_text("c" * 64)
    with hosts.on("edge-2"):
        client.request_json(hosts.admin("edge-2"), "/reload", method="POST")
    text = (
        r"the cluster key of edge-2 differs from that of 4 other nodes: give all nodes the intended"
    )
    until(
        lambda: all(re.search(text, "\n".join(hosts.problems(node))) for node in NODES),
        40,
        "all name edge-2",
    )
