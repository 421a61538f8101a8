"""Hosts for tests of faults: network namespaces on one switch, with real Redis servers, regions and edges.

The switch (tests/support/hosts/lossy_switch.py) drops and delays frames, so hosts see silence, as in a real network.
"""

import contextlib
import itertools
import json
import os
import secrets
import shutil
import signal
import subprocess
import sys
from collections.abc import Iterator, Mapping
from pathlib import Path

import dns.edns
import dns.exception
import dns.message
import dns.query

from gslb.admin import client
from gslb.model.types import CLUSTER_KEY_VARIABLE
from gslb.tools.demo.clients import NoAnswer, get
from tests.support.clocks.wrong_clock import clock_environment
from tests.support.clusters.fork_server import MODULES
from tests.support.clusters.sandbox import FORK_SERVER, ROOT
from tests.support.geo.small_geo import small_geo
from tests.support.hosts.lossy_switch import Link
from tests.support.hosts.network import Network, end_group, inside

ADDRESSES = {
    "edge-1": "10.99.7.1",
    "edge-2": "10.99.7.2",
    "eu-west": "10.99.7.3",
    "us-east": "10.99.7.4",
    "ap-south": "10.99.7.5",
    "clients": "10.99.7.9",
}
REDIS_HOSTS = ("eu-west", "us-east")
LOCATIONS = {"eu-west": (53.3, -6.3), "us-east": (39.0, -77.5), "ap-south": (19.1, 72.9)}
BERLIN, NEW_YORK, MUMBAI = "141.20.0.0/24", "128.112.0.0/24", "103.21.124.0/24"
BOTH_EU, BOTH_US = ("eu-west", "eu-west"), ("us-east", "us-east")

CLUSTER = """
cluster: chaos
state: {{redis: ["redis://10.99.7.3:6379", "redis://10.99.7.4:6379"], directory: {folder}/state}}
geo: {{database: {folder}/geo.mmdb}}
edge: {{workers: {workers}}}
probe: {{timeout: {timeout}, rise: 2}}
edges:
  edge-1: {{dns: {{listen: ["10.99.7.1:5300"]}}, frontdoor: {{listen: ["10.99.7.1:8080"]}}}}
  edge-2: {{dns: {{listen: ["10.99.7.2:5300"]}}, frontdoor: {{listen: ["10.99.7.2:8080"]}}}}
zones:
  example.com:
    nameservers: {{ns1: ["10.99.7.1"], ns2: ["10.99.7.2"]}}
    records: [{{name: mail, type: A, data: 192.0.2.25}}]
services:
  www.example.com: {{regions: [{regions}], ttl: {{min: 1s, max: 5s}}}}
"""
REGION = """
region: {name}
location: {{latitude: {latitude}, longitude: {longitude}}}
addresses: ["{address}"]
url: "http://{address}:8101"
balancer:
  workers: 1
  listen: ["{address}:8101"]
  admin: "127.0.0.1:9471"
  pools:
    web: {{servers: [{{id: web-1, host: 127.0.0.1, port: 9001}}], health: {{type: http, path: /health, interval: 1s}}}}
"""


class Hosts:
    """The hosts, their processes, and the faults of the network between them. The configuration is in `regions/`.

    It differs from the defaults so that a fault and its end show sooner: probes have a fixed timeout and `rise: 2`,
    servers are checked each second, and TTLs are 1 to 5 s. One worker for each node and `small_geo` save CPU time.
    """

    def __init__(
        self,
        folder: Path,
        regions: tuple[str, ...],
        *hosts: str,
        workers: int = 1,
        timeout: str = "800ms",
    ) -> None:
        """`hosts` have no node. `workers` and `timeout` are the edges' workers and the time limit of probes."""
        self.folder = folder
        self.edges, self.regions = ("edge-1", "edge-2"), regions
        self.names = (*self.edges, *regions, *hosts)
        self.key = secrets.token_hex(32)
        files = folder / "regions"
        files.mkdir()
        # with its time, so that the cached tables fit
        shutil.copy2(small_geo(), folder / "geo.mmdb")
        shared = CLUSTER.format(
            folder=folder, workers=workers, timeout=timeout, regions=", ".join(regions)
        )
        (files / "gslb.yaml").write_text(shared)
        for name in regions:
            latitude, longitude = LOCATIONS[name]
            text = REGION.format(
                name=name, latitude=latitude, longitude=longitude, address=ADDRESSES[name]
            )
            (files / f"{name}.yaml").write_text(text)
        self.own_files: dict[str, Path] = {}  # by node, instead of `regions/`
        self.clocks: dict[str, Path] = {}  # by node: see clock_environment
        self.environment: dict[str, str] = {}  # of all nodes
        addresses = {name: ADDRESSES[name] for name in self.names}
        self.network = Network(folder, addresses, resolvers={}, lossy=True)
        self.running = self.network.running  # the network ends them when it is removed

    def namespace(self, host: str) -> str:
        return self.network.namespace(host)

    # Processes

    def start_all(self) -> None:
        """Starts a Redis server in two regions, and all servers and nodes."""
        for region in self.regions:
            if region in REDIS_HOSTS:
                self.redis(region)
            self.backend(region)
        for name in (*self.regions, *self.edges):
            self.node(name)

    def start(
        self, name: str, host: str, *command: str, environment: Mapping[str, str] | None = None
    ) -> None:
        options = {"stdin": subprocess.DEVNULL, "start_new_session": True}
        options["env"] = {**os.environ, CLUSTER_KEY_VARIABLE: self.key, **(environment or {})}
        with (self.folder / f"{name}.log").open("ab") as log:
            if command[0] == sys.executable and command[2] in MODULES:
                network = self.namespace(host)
                self.running[name] = FORK_SERVER.popen(
                    command, stdout=log, stderr=log, network=network, **options
                )
            else:
                command = ("ip", "netns", "exec", self.namespace(host), *command)
                self.running[name] = subprocess.Popen(
                    command, cwd=ROOT, stdout=log, stderr=log, **options
                )

    def node(self, name: str) -> None:
        role = "edge" if name.startswith("edge") else "region"
        files = self.own_files.get(name, self.folder / "regions")
        words = ("-m", "gslb", role, "--name", name, "--config", str(files))
        faked = clock_environment(self.clocks[name]) if name in self.clocks else {}
        node_id = () if role == "edge" else ("--node-id", "a")
        self.start(
            name, name, sys.executable, *words, *node_id, environment=self.environment | faked
        )

    def redis(self, host: str) -> None:
        self.start(
            f"redis-{host}",
            host,
            "redis-server",
            "--bind",
            ADDRESSES[host],
            "--port",
            "6379",
            "--save",
            "",
            "--protected-mode",
            "no",
            "--dir",
            str(self.folder),
        )

    def backend(self, host: str) -> None:
        self.start(
            f"backend-{host}",
            host,
            sys.executable,
            "-m",
            "gslb.tools.demo.backends",
            host,
            "127.0.0.1:9001",
        )

    def signal(self, name: str, number: signal.Signals) -> None:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(self.running[name].pid, number)

    def kill(self, name: str) -> None:
        """Ends all its processes, and waits until their ports are free."""
        end_group(self.running.pop(name))

    # Faults

    def impair(
        self,
        source: str,
        target: str,
        *,
        both: bool = True,
        loss: float = 0.0,
        delay_s: float = 0.0,
    ) -> None:
        """Drops and delays frames from `source` to `target`; with `both`, also those in the other direction."""
        link = Link(loss=loss, delay_s=delay_s)
        self.network.set_links({(source, target): link})
        if both:
            self.network.set_links({(target, source): link})

    def cut(self, source: str, target: str, *, both: bool = True) -> None:
        """Drops all frames from `source` to `target`; with `both`, also those in the other direction."""
        self.impair(source, target, both=both, loss=1.0)

    def lose_large_packets(self, source: str, target: str) -> None:
        """As a tunnel with a small MTU behind a firewall that drops ICMP."""
        self.network.set_links({(source, target): Link(loss=1.0, larger_than_bytes=1200)})

    def heal(self) -> None:
        """Ends all faults of the network, and resumes frozen processes."""
        self.network.set_links(dict.fromkeys(itertools.permutations(self.names, 2), Link()))
        for name in self.running:
            self.signal(name, signal.SIGCONT)

    # What clients see

    @contextlib.contextmanager
    def on(self, host: str) -> Iterator[None]:
        """Opens sockets in the network namespace of `host`. Starting dig or curl there would cost more CPU time."""
        with inside(self.namespace(host)):
            yield

    def answer(self, edge: str, subnet: str = BERLIN, *, client: str = "", tries: int = 3) -> str:
        """The region whose address this edge answers to a client on a host (default: its own); "" if it is silent."""
        option = dns.edns.ECSOption.from_text(subnet)
        query = dns.message.make_query("www.example.com", "A", use_edns=0, options=[option])
        for _ in range(tries):
            with self.on(client or edge), contextlib.suppress(dns.exception.Timeout, OSError):
                reply = dns.query.udp(query, ADDRESSES[edge], timeout=1.0, port=5300)
                found = [rdata.address for rrset in reply.answer for rdata in rrset]
                return next((name for name, address in ADDRESSES.items() if found == [address]), "")
        return ""

    def answers(self, subnet: str = BERLIN) -> tuple[str, str]:
        return self.answer("edge-1", subnet), self.answer("edge-2", subnet)

    def status(self, host: str) -> str:
        with self.on(host), contextlib.suppress(NoAnswer):
            return str(get(f"{self.admin(host)}/v1/status").body, "utf-8")
        return ""

    def processes(self, host: str) -> list[tuple[str, int]]:
        """The role and the id of each process of the node on this host; none if it doesn't answer."""
        return [
            (one["role"], one["pid"])
            for one in json.loads(self.status(host) or "{}").get("processes", ())
        ]

    def admin(self, host: str) -> str:
        return f"http://127.0.0.1:{9470 if host.startswith('edge') else 9471}"

    def override(self, host: str, target: str, action: str) -> None:
        """Sends an override to the node on this host."""
        request = {
            "target": target,
            "action": action,
            "reason": "a test",
            "author": "chaos",
            "break_glass": True,
        }
        with self.on(host):
            client.request_json(self.admin(host), "/overrides", method="POST", body=request)
