"""Runs the cluster of a local drill, and injects faults into it.

A faulty hop is placed in front of each region, at the region's `url`. Nodes and the front door use
this hop. Clients use a second one, so that the two paths can be cut separately.
"""

import contextlib
import os
import tempfile
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from typing import NamedTuple
from urllib.parse import urlsplit

from gslb.config.compile.plan import compile_plan, edge_settings
from gslb.config.load import load
from gslb.errors import NodeError
from gslb.tools.demo.cluster import Cluster
from gslb.tools.demo.server_faults import DELAY_S, SERVER_FAULTS, set_fault
from gslb.tools.demo.store import shared_store
from gslb.tools.drill.admin import DrilledEdge
from gslb.tools.drill.environment import make_environment
from gslb.tools.drill.hop import DELAY_S as HOP_DELAY_S
from gslb.tools.drill.hop import FaultyHop, FaultyHops, Mode
from gslb.tools.drill.report import FAILOVER_KINDS, DrillSpec
from gslb.tools.drill.stand_in import RegionPorts, StandIn

FLAP_S = 2.0  # shorter than `rise` successes take, so the region does not come up in between


class _RegionHops(NamedTuple):
    """The two hops in front of a region: one for the nodes' probes, and one for the clients."""

    probes: FaultyHop
    clients: FaultyHop


class LocalTarget:
    """A running stand-in cluster, into which faults are injected from outside gslb.

    Args:
        cluster: The processes of the cluster.
        spec: The drill to run.
        hops: Runs the hops that are placed in front of the regions.
        ports: The ports of each region.
        kill_store: Kills the Redis.
    """

    def __init__(
        self,
        cluster: Cluster,
        spec: DrillSpec,
        hops: FaultyHops,
        ports: Mapping[str, RegionPorts],
        kill_store: Callable[[], None],
    ) -> None:
        config = cluster.config
        is_external = spec.region in config.regions.keys() - config.balancers.keys()
        if is_external and spec.kind in {"servers", *SERVER_FAULTS}:
            raise NodeError(
                f"{spec.region} has no servers that gslb balances: drill it with --kind kill"
            )
        self.cluster = cluster
        self._spec = spec
        self._hops = hops
        self._kill_store = kill_store
        self.plan = compile_plan(config)
        self._region_hops: dict[str, _RegionHops] = {}
        region_urls = {}
        for name, region in config.regions.items():
            parts = urlsplit(region.url)
            target = ("127.0.0.1", ports[name].balancer)
            client_hop = hops.add(("127.0.0.1", ports[name].clients), target)
            probe_hop = hops.add((parts.hostname or "127.0.0.1", ports[name].probes), target)
            self._region_hops[name] = _RegionHops(probe_hop, client_hop)
            region_urls[name] = f"{parts.scheme}://127.0.0.1:{client_hop.listen[1]}"
        self.environment = make_environment(config, self.plan, spec, region_urls)
        assert self.environment.tls is not None
        self.environment.tls.check_hostname = False  # the certificate names no service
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
            set_fault(cluster.folder, region, "slow")
            return f"the region's servers pass their checks, but answer after {DELAY_S:g} s"
        if kind == "errors":
            set_fault(cluster.folder, region, "errors")
            return "the region's servers pass their checks, but answer with 500"
        if kind == "delay":
            self._hops.set("delay", *region_hops)
            return f"the network delays all data to and from the region by {HOP_DELAY_S:g} s"
        if kind == "partition":
            self._hops.set("refuse", region_hops.probes)
            return "no probe reaches the region; clients do, and its reports arrive"
        if kind == "redis-loss":
            self._kill_store()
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
        """End the fault: restore the network and the servers, and restart what was killed."""
        region = self._spec.region
        set_fault(self.cluster.folder, region, None)
        self._hops.set("pass", *self._region_hops[region])
        self.cluster.start(region, f"{region}-backends")


@contextlib.contextmanager
def running(stand_in: StandIn, spec: DrillSpec, *, with_store: bool) -> Iterator[LocalTarget]:
    """Run a cluster in a temporary folder, and remove everything on exit.

    Raises:
        NodeError: If the cluster can't be started.
    """
    # systemd sets these, and they would lead the nodes out of their folder.
    for name in ("RUNTIME_DIRECTORY", "CACHE_DIRECTORY"):
        os.environ.pop(name, None)
    with contextlib.ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="gslb-drill-")))
        directory = folder / "config"
        # A gradual return would make the drill wait for another minute after the fault.
        stand_in.write(directory, with_spillover=spec.kind not in {*FAILOVER_KINDS, "flap"})
        config = load(directory, environment={})
        store = stack.enter_context(contextlib.ExitStack())
        urls = [store.enter_context(shared_store(folder)).url] if with_store else []
        balancers = {name: f"127.0.0.1:{ports.balancer}" for name, ports in stand_in.ports.items()}
        cluster = Cluster(config, directory, folder / "run", urls, stand_ins=balancers)
        hops = stack.enter_context(FaultyHops().running())
        target = LocalTarget(cluster, spec, hops, stand_in.ports, store.close)
        stack.enter_context(cluster.running())
        yield target
