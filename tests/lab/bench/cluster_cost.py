"""Measures the bytes and the CPU time that a cluster costs its nodes. Needs root.

One edge and one region node are real, with the files of `gslb init`. This process plays the other
nodes with gslb's own transport, answers the probes, and probes the real region. nftables counts
the IP packets of each real node, in both directions.
"""

import argparse
import asyncio
import contextlib
import json
import os
import random
import shutil
import ssl
import subprocess
import sys
import tempfile
import time
from collections import Counter
from dataclasses import dataclass
from pathlib import Path

import aiohttp
import uvloop

import gslb.node.components  # noqa: F401 - declares all values
from gslb.common.report_fields import DECLARED_FIELDS
from gslb.config.compile.plan import compile_plan
from gslb.config.load import load
from gslb.control.cluster.sync.endpoint import StoreEndpoint
from gslb.control.cluster.sync.store_sync import LocalNode, StoreSync
from gslb.control.health.region_monitor import region_target
from gslb.health.probing.prober import Prober
from gslb.health.regions.observers import name_server_observers, region_observers
from gslb.health.services.reports import write_report
from gslb.health.services.service_view import choose
from gslb.model import State
from gslb.model.identifiers import NodeId, region_of_node
from gslb.store.encoding import ValueKey, claimed_order, cursor, decode_value
from gslb.store.redis import RedisStore, Round
from gslb.store.signatures import Signer
from gslb.tools.init import redis_files
from gslb.tools.init.host_folders import ClusterFolder, write_host_folder
from gslb.tools.init.redis_files import PORT
from tests.lab.bench.machine import Processes, children, cpu_seconds, tree
from tests.support.config.config_file import ConfigFile
from tests.support.hosts.network import ip
from tests.support.hosts.private_network import enter_private_network
from tests.support.tls.certificates import Authority

DOMAIN = "app.example.com"
GSLB = str(Path(sys.executable).with_name("gslb"))
REAL_REGION = "region-1"
REAL = {"edge-1": 60_001, f"{REAL_REGION}/host-1": 60_002}  # with the group that marks its packets
ADMIN_URLS = ("https://127.0.0.1:9470", "https://127.0.0.1:9471")
CORES = ",".join(map(str, os.sched_getaffinity(0)))
START_S = 120.0
WARM_UP_S = 12.0
MONTH_S = 30 * 86_400


@dataclass(frozen=True)
class Size:
    edges: int
    regions: int
    nodes_per_region: int
    stores: int
    services: int


SIZES = {
    "5": Size(3, 2, 1, 3, 1),
    "14": Size(2, 12, 1, 3, 1),
    "14-12": Size(2, 12, 1, 12, 1),
    "50": Size(2, 24, 2, 3, 100),
    "102": Size(6, 24, 4, 3, 300),
}


class Cluster:
    """The files, the processes and the played nodes of one size.

    The settings are those that `gslb init` writes, with the services and Redis servers of the size. A certificate of
    our own replaces ACME, which has no authority here, and the regions listen only on port 443.
    """

    def __init__(self, size: Size, processes: Processes, *, has_checks: bool) -> None:
        self.processes = processes
        self.folder = processes.folder
        self.edges = {f"edge-{n}": f"198.18.1.{n}" for n in range(1, size.edges + 1)}
        self.regions = {f"region-{n}": f"198.18.2.{n}" for n in range(1, size.regions + 1)}
        hosts = range(1, size.nodes_per_region + 1)
        self.nodes = [*self.edges, *(f"{name}/host-{n}" for name in self.regions for n in hosts)]
        self.services = [DOMAIN, *(f"service-{n}.{DOMAIN}" for n in range(1, size.services))]
        self.authority = Authority(self.folder / "ca")
        self.certificate = self.authority.issue(DOMAIN, f"*.{DOMAIN}")

        command = [GSLB, "init", self.folder, "--domain", DOMAIN, "--agree-to-terms"]
        command += [f"--edge={address}" for address in self.edges.values()]
        for number, (name, address) in enumerate(self.regions.items()):
            command += ["--region", f"{name}=40,{number * 14 - 170}", address, "127.0.0.1:8000"]
        subprocess.run(command, check=True, stdout=subprocess.DEVNULL)
        cluster = ClusterFolder(self.folder)
        for name in cluster.hosts:
            write_host_folder(self._host(name), cluster.files_for(name))
        self.urls = [self._start_redis(f"198.18.3.{n + 1}") for n in range(size.stores)]
        for address in self.edges.values():  # the real edge answers for all name servers
            ip("address", "add", address, "dev", "lo")
        self.pids = {node: self._start_node(node, has_checks=has_checks) for node in REAL}

        self.config = load(self._host("edge-1"), environment={})
        self.plan = compile_plan(self.config, generation=1, region=None, geo=None)
        self.observers = region_observers(self.plan.regions.values(), self.regions)
        vantages = {node: NodeId.parse(node).name for node in self.nodes}
        checked = self.services if has_checks else ()
        self.checkers = {name: choose(name, self.observers, vantages) for name in checked}

    def _host(self, node: str) -> Path:
        return self.folder / NodeId.parse(node).name

    def _start_redis(self, address: str) -> str:
        key = (self.folder / redis_files.AUTHORITY_KEY_FILE).read_text()
        folder = shutil.copytree(self.folder / "secrets", self.folder / address)
        for name, text in redis_files.server_files([address], key).items():
            (folder / name).write_text(text)
        command = ["redis-server", folder / "redis.conf", "--dir", folder, "--bind", address]
        self.processes.start(address, command, CORES)
        return redis_files.url([address]).replace("=", f"={folder}/")

    def _start_node(self, node: str, *, has_checks: bool) -> int:
        folder = self._host(node)
        service = {"regions": [*self.regions], "check": {"type": "http"} if has_checks else None}
        settings = ConfigFile(folder / "gslb.yaml")
        settings.remove("acme")
        settings.set("state/redis", self.urls)
        settings.add("probe", {"ca": self.authority.file})
        settings.set("services", dict.fromkeys(self.services, service))
        for name, address in self.regions.items():
            tls = {"certificates": [self.certificate.pair]}
            listener = {"address": f"{address}:443", "tls": tls, "http2": True}
            ConfigFile(folder / f"{name}.yaml").update("balancer", listen=[listener])

        role = ["region", "--node-id", "host-1"] if region_of_node(node) else ["edge"]
        command = ["setpriv", f"--regid={REAL[node]}", "--clear-groups", GSLB, *role]
        command += ["--name", folder.name, "--config", folder]
        command += ["--state-directory", self.folder / f"state-{folder.name}"]
        return self.processes.start(folder.name, command, CORES).pid

    def _signer(self, node: str) -> Signer:
        signer = Signer(DOMAIN)
        node_key = (self._host(node) / "node.key").read_text().strip()
        signer.configure(self.config.secrets.cluster, required=True, node_key=node_key)
        return signer

    async def values_of(self, node: str) -> dict[str, object]:
        """Wait until a real node has started, and return its values."""
        store = RedisStore(self.urls[0], DOMAIN)
        signer = self._signer(node)
        values = {}
        while not {"summary", "name_servers"} <= values.keys():
            await asyncio.sleep(1)
            heartbeat = (await store.exchange(Round(node))).previous
            incarnation = claimed_order(heartbeat)[0] if heartbeat else 0
            for name in DECLARED_FIELDS.keys() - {"problems", "events", "region_failures"}:
                key = ValueKey(node, incarnation, name)
                if data := await store.download(key):
                    _, values[name] = decode_value(data, key, signer, must_be_signed=False)
        await store.close()
        return values

    def _health_values(self, node: str) -> dict[str, object]:
        region = region_of_node(node)
        probed = [name for name in self.regions if not region or region in self.observers[name]]
        values = {"regions": dict.fromkeys(probed, "up")}
        if region:
            values |= {"region": region, "state": "up", "healthy": 1.0}
        if self.checkers:
            results = [
                ((service, name), State.UP, "")
                for service, nodes in self.checkers.items()
                for name in probed
                if node in nodes[name]
            ]
            values["service_checks"] = write_report(results, probed)
        return values

    def _statistics(self, node: str, second: int) -> dict[str, object]:
        """Return the values of a busy node that change in this second."""
        values = {}
        if second % 10 == 0 and region_of_node(node):
            busiest = self.services[:20]
            values["traffic"] = {
                "requests_per_s": round(random.uniform(500, 5000), 3),
                "error_rate": round(random.random() / 1000, 5),
                "times": [20, *(random.randrange(1000) for _ in range(60))],
                "services": [[name, round(random.uniform(1, 200), 2), 0.0] for name in busiest],
            }
        elif second % 10 == 0:
            values["queries_per_s"] = round(random.uniform(500, 5000), 1)
            if second % 60 == 0:
                values["clients"] = [[random.getrandbits(24), n + 1] for n in range(150)]
        return values

    async def play(self, node: str, template: dict[str, object]) -> None:
        """Play a node. To save CPU time, it reads only the heartbeats of the real ones."""
        values = template | self._health_values(node) | self._statistics(node, 0)
        region = region_of_node(node)
        if region and region not in name_server_observers(self.plan.regions.values(), self.regions):
            del values["name_servers"]
        local = LocalNode(name=node, incarnation=1, report=values.copy, reads_values=False)
        sync = StoreSync(self.urls, self._signer(node), local)
        ignored = b"".join(cursor(name, 1, 2**31) for name in self.nodes if name not in REAL)
        cursors = sync.inbox.cursors
        sync.inbox.cursors = lambda *args, **options: cursors(*args, **options) + ignored
        sync.nearest = lambda: None

        prober = Prober()
        target = region_target(self.config, self.plan, REAL_REGION, self.config.probe)
        second = random.randrange(60)
        await asyncio.sleep(random.uniform(0, 3))
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(sync.run())
            while True:
                second += 1
                values |= self._statistics(node, second)
                if REAL_REGION in values["regions"]:
                    tasks.create_task(prober.probe(target))
                await asyncio.sleep(1)

    async def is_healthy(self) -> bool:
        """Whether both real nodes hear all others, and see all regions up."""
        token = json.loads((self.folder / "access.json").read_text())["token"]
        async with aiohttp.ClientSession(headers={"Authorization": f"Bearer {token}"}) as session:
            for url in ADMIN_URLS:
                response = await session.get(f"{url}/v1/cluster", ssl=False)
                status = await response.json()
                states = {region["state"] for region in status["regions"]}
                if states != {"up"} or status["nodes"]["reporting"] != len(self.nodes):
                    return False
        return True

    def is_building_tables(self) -> bool:
        """Whether a child of the edge's control process still builds the GeoIP tables."""
        return any(map(children, children(self.pids["edge-1"])))

    def counters(self) -> Counter[tuple[str, str]]:
        counts = Counter({(node, "cpu"): cpu_seconds(tree(pid)) for node, pid in self.pids.items()})
        for entry in json.loads(subprocess.check_output(["nft", "-j", "list ruleset"]))["nftables"]:
            if comment := entry.get("rule", {}).get("comment"):
                counts[tuple(comment.split())] += entry["rule"]["expr"][-1]["counter"]["bytes"]
        return counts


def count_packets() -> None:
    """Count the packets of the connections that each real node opens."""
    ip("link", "set", "lo", "gso_max_segs", "1")  # or several packets would count as one
    rules = ["type filter hook output priority 0"]
    for node, group in REAL.items():
        rules.append(f"ct state new meta skgid {group} ct mark set {group}")
        for kind, ports in (("redis", PORT), ("probes", "{ 53, 443 }")):
            count = f'counter comment "{node} {kind}"'
            rules += [f"ct mark {group} th {side} {ports} {count}" for side in ("sport", "dport")]
    table = f"table ip bench {{ chain output {{ {'; '.join(rules)}; }}; }}"
    subprocess.run(["nft", table], check=True)


async def answer_probe(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    body = b'{"state": "up", "healthy": 1.0}'.ljust(200)  # as long as a region's response
    with contextlib.closing(writer), contextlib.suppress(OSError, EOFError):
        await reader.readuntil(b"\r\n\r\n")
        writer.write(b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%b" % (len(body), body))


async def measure(cluster: Cluster, duration_s: float) -> dict[tuple[str, str], float]:
    """Return how much each counter grows in a second."""
    tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    tls.load_cert_chain(cluster.certificate.certificate, cluster.certificate.key)
    played = [address for name, address in cluster.regions.items() if name != REAL_REGION]
    async with (
        await asyncio.start_server(answer_probe, played, 443, ssl=tls),
        await asyncio.start_server(answer_probe, "127.0.0.1", 8000),
        asyncio.timeout(START_S + duration_s),
        asyncio.TaskGroup() as tasks,
    ):
        edge, region = [await cluster.values_of(node) for node in REAL]
        players = [
            tasks.create_task(cluster.play(node, region if region_of_node(node) else edge))
            for node in cluster.nodes
            if node not in REAL
        ]
        while cluster.is_building_tables() or not await cluster.is_healthy():
            await asyncio.sleep(2)
        await asyncio.sleep(WARM_UP_S)

        print(f"measuring the processes {cluster.pids}", file=sys.stderr)
        before = cluster.counters()
        began = time.monotonic()
        await asyncio.sleep(duration_s)
        after = cluster.counters()
        took_s = time.monotonic() - began
        assert await cluster.is_healthy(), "the machine is too busy for this size"
        for player in players:
            player.cancel()
    return {key: (after[key] - before[key]) / took_s for key in after}


def table_row(size: Size, rates: dict[tuple[str, str], float]) -> str:
    counts = dict(zip(REAL, (size.edges, size.regions * size.nodes_per_region), strict=True))
    cells = [sum(counts.values()), size.stores]
    for kind, scale in (("redis", 1e-3), ("probes", 1e-3), ("cpu", 100)):
        cells.append(" / ".join(f"{rates[node, kind] * scale:.1f}" for node in REAL))
    for kind in ("redis", "probes"):
        bytes_per_s = sum(rates[node, kind] * count for node, count in counts.items())
        cells.append(f"{bytes_per_s * MONTH_S / 1e12:.2f}")
    return f"| {' | '.join(map(str, cells))} |"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--sizes", nargs="+", choices=SIZES, default=SIZES)
    parser.add_argument("--seconds", type=float, default=20.0)
    parser.add_argument("--checks", action="store_true", help="give each service an HTTP check")
    options = parser.parse_args()
    StoreEndpoint._listen = lambda _: asyncio.sleep(0)  # played nodes need no notifications

    print("Pairs are edge / region node. TB are those of the whole cluster in a month.")
    print(
        "| nodes | Redis servers | Redis, kB/s | probes, kB/s | CPU, % | Redis, TB | probes, TB |"
    )
    for size in map(SIZES.get, options.sizes):
        if enter_private_network().network.is_loopback:
            sys.exit("this benchmark needs root")
        count_packets()
        with tempfile.TemporaryDirectory() as folder, Processes(Path(folder)) as processes:
            cluster = Cluster(size, processes, has_checks=options.checks)
            try:
                print(table_row(size, uvloop.run(measure(cluster, options.seconds))), flush=True)
            except TimeoutError:
                sys.exit("\n".join(map(processes.log_tail, ("edge-1", REAL_REGION))))


if __name__ == "__main__":
    main()
