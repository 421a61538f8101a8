"""Runs the demo cluster for a drill, and injects faults into it.

A faulty hop is placed in front of each region, at the region's `url`. Nodes and the front door use
this hop. Clients use a second one, so that the two paths can be cut separately. The configuration
is copied, and the balancers behind the hops get new ports. A third-party balancer is never touched:
a sample server stands in for it.
"""

from __future__ import annotations

import contextlib
import ipaddress
import os
import subprocess
import tempfile
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import NamedTuple
from urllib.parse import urlsplit

from ruamel.yaml import YAML
from ruamel.yaml.comments import CommentedMap

from gslb.config.compile.plan import compile_plan, edge_settings
from gslb.config.load import load
from gslb.errors import NodeError
from gslb.tools.demo.cluster import Cluster
from gslb.tools.demo.ports import free_port
from gslb.tools.demo.redis_server import redis_server
from gslb.tools.drill.admin import DrilledEdge
from gslb.tools.drill.environment import make_environment
from gslb.tools.drill.hop import FaultyHop, FaultyHops, Mode
from gslb.tools.drill.report import DrillSpec

# The start of the stand-ins' address range. Each needs its own address in DNS answers.
STAND_INS = ipaddress.ip_address("127.0.1.0")
FLAP_S = 2.0  # shorter than `rise` successes take, so the region does not come up in between


class _RegionHops(NamedTuple):
    """The two hops in front of a region: one for the nodes' probes, and one for the clients."""

    probes: FaultyHop
    clients: FaultyHop


def copy_configuration(directory: Path, folder: Path) -> dict[str, int]:
    """Copy the valid configuration in `directory` into `folder`, and adapt it for a drill.

    All siblings of `directory` are linked into `folder`, so that relative paths remain valid.

    Returns:
        The port of each region's balancer.
    """
    for sibling in directory.absolute().parent.iterdir():
        if sibling.name != directory.absolute().name:
            (folder / sibling.name).symlink_to(sibling)
    copy = folder / directory.absolute().name
    copy.mkdir()
    ports: dict[str, int] = {}
    yaml = YAML()
    for file in directory.iterdir():
        if file.suffix != ".yaml" or not file.is_file():
            (copy / file.name).symlink_to(file.absolute())
            continue
        content = yaml.load(file.read_text())
        if "balancer" in content:
            ports[content["region"]] = _move_listener(content)
        elif "region" in content:
            ports[content["region"]] = _use_stand_in(content, str(STAND_INS + len(ports) + 1))
        # These addresses belong to the real regions.
        (content.get("probe") or {}).pop("addresses", None)
        for service in (content.get("services") or {}).values():
            service.pop("addresses", None)
        # All nodes of the drill run on this host, and so use its key.
        content.pop("node_keys", None)
        with (copy / file.name).open("w") as out:
            yaml.dump(content, out)
    return ports


def _move_listener(region: CommentedMap) -> int:
    """Move the listener at the region's `url` to a new port, and return the port.

    Raises:
        NodeError: If no listener has the port of the URL.
    """
    port = urlsplit(region["url"]).port or 80
    listen = region["balancer"]["listen"]
    for index, listener in enumerate(listen):
        settings = listener if isinstance(listener, dict) else {"address": listener}
        if settings["address"].rpartition(":")[2] == str(port):
            new_port = free_port()
            listen[index] = {**settings, "address": f"127.0.0.1:{new_port}"}
            return new_port
    raise NodeError(
        f"region {region['region']}: no listener has the port of its url, {port}: a drill needs one"
    )


def _use_stand_in(region: CommentedMap, address: str) -> int:
    """Point a region at a hop on `address`, and return a port for the sample server behind it."""
    check = region["check"]
    timing = {
        key: check[key]
        for key in ("interval", "timeout", "rise", "fall", "rise_max")
        if key in check
    }
    region["targets"] = [address]
    region["url"] = f"http://{address}:{free_port()}"
    region["check"] = {"type": "http", "path": "/health", **timing}
    return free_port()


class DemoTarget:
    """A running demo cluster, into which faults are injected from outside gslb.

    Args:
        cluster: The processes of the cluster.
        spec: The drill to run.
        hops: Runs the hops that are placed in front of the regions.
        ports: The port of each region's balancer, behind the hops.
        redis: The Redis process, if there is one.
    """

    live = False

    def __init__(
        self,
        cluster: Cluster,
        spec: DrillSpec,
        hops: FaultyHops,
        ports: Mapping[str, int],
        redis: subprocess.Popen[bytes] | None,
    ) -> None:
        config = cluster.config
        if (
            spec.kind == "servers"
            and spec.region in config.regions.keys() - config.balancers.keys()
        ):
            raise NodeError(
                f"{spec.region} has no servers that gslb balances: drill it with --kind kill"
            )
        self.cluster = cluster
        self._spec = spec
        self._hops = hops
        self._redis = redis
        self.plan = compile_plan(config, generation=1, region=None, geo=None)
        self._region_hops: dict[str, _RegionHops] = {}
        region_urls = {}
        for name, region in config.regions.items():
            parts = urlsplit(region.url)
            target = ("127.0.0.1", ports[name])
            client_hop = hops.add(("127.0.0.1", free_port()), target)
            probe_hop = hops.add((parts.hostname or "127.0.0.1", parts.port or 80), target)
            self._region_hops[name] = _RegionHops(probe_hop, client_hop)
            region_urls[name] = f"{parts.scheme}://127.0.0.1:{client_hop.listen[1]}"
        self.environment = make_environment(config, self.plan, spec, region_urls)
        self.edge = DrilledEdge(f"http://{edge_settings(config, cluster.edges[0]).admin}")

    # Faults

    def inject(self) -> str:
        """Inject the fault, and return its description."""
        kind = self._spec.kind
        region = self._spec.region
        cluster = self.cluster
        region_hops = self._region_hops[region]
        if kind == "kill":
            cluster.kill(region)
            cluster.kill(f"{region}-backends")
            if region not in cluster.config.balancers:
                return "SIGKILL of the sample server that stands in for the region's balancer"
            return "SIGKILL of the region's node and of its servers"
        if kind == "servers":
            cluster.kill(f"{region}-backends")
            return "SIGKILL of the region's servers; its balancer is running"
        if kind == "blackhole":
            self._hops.set("discard", *region_hops)
            return "the network accepts the region's connections, but loses all data"
        if kind == "slow":
            self._hops.set("delay", *region_hops)
            return "the network delays all data to and from the region by 3 s"
        if kind == "partition":
            self._hops.set("refuse", region_hops.probes)
            return "no probe reaches the region; clients do, and its reports arrive"
        if kind == "redis-loss":
            assert self._redis is not None
            self._redis.kill()
            self._redis.wait()
            return "SIGKILL of the only Redis"
        return (
            "the network refuses and accepts the region's connections in turn, "
            f"for {FLAP_S:g} s each"
        )

    def keep_injecting(self, since_s: float) -> None:
        """Maintain the fault. This is called repeatedly, with the time since the injection."""
        if self._spec.kind == "flap":
            mode: Mode = "refuse" if int(since_s / FLAP_S) % 2 == 0 else "pass"
            region_hops = self._region_hops[self._spec.region]
            if region_hops.probes.mode != mode:
                self._hops.set(mode, *region_hops)

    def heal(self) -> None:
        """End the fault: restore the network, and restart the region's processes."""
        region = self._spec.region
        self._hops.set("pass", *self._region_hops[region])
        self.cluster.start(region, f"{region}-backends")


@contextlib.contextmanager
def running(directory: Path, spec: DrillSpec, redis_url: str | None) -> Iterator[DemoTarget]:
    """Run a cluster in a temporary folder, and remove everything on exit.

    If the configuration has a store, a temporary Redis replaces it, so that the drill never reaches
    the store of a real cluster. With `redis_url`, the nodes use that Redis instead.

    Raises:
        NodeError: If the cluster can't be started.
    """
    with contextlib.ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="gslb-drill-")))
        (folder / "config").mkdir()
        ports = copy_configuration(directory, folder / "config")
        copy = folder / "config" / directory.absolute().name
        config = load(copy, environment=dict(os.environ))
        urls = []
        redis = None
        if redis_url:
            urls = [redis_url]
        elif spec.kind in {"redis-loss", "partition"} or config.state.redis:
            url, redis = stack.enter_context(redis_server(folder))
            urls = [url]
        edges = [next(iter(config.edges), "edge-1")]
        stand_ins = {name: f"127.0.0.1:{port}" for name, port in ports.items()}
        cluster = Cluster(config, copy, folder / "run", urls, edges, stand_ins=stand_ins)
        cluster.check_ports()
        hops = stack.enter_context(FaultyHops().running())
        target = DemoTarget(cluster, spec, hops, ports, redis)
        stack.enter_context(cluster.running())
        yield target
