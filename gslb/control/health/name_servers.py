"""Queries the name servers of our zones from outside, as resolvers do.

A firewall may block the clients of an edge that is healthy. A node evaluates only name servers that
have answered it before, because some networks can't reach their own public addresses.
"""

from collections.abc import Callable, Hashable, Iterable, Mapping, Sequence
from ipaddress import ip_address, ip_network
from typing import cast

from gslb.config.files.zone_names import nameservers
from gslb.config.schema.config import Config
from gslb.control.cluster.members import Members
from gslb.control.health.models import ADDRESSES_MAX, NAME_SERVERS, REASON_MAX, NameServerRow
from gslb.control.health.probes import Probes
from gslb.control.health.problems.name_servers import (
    TRANSPORTS,
    NameServerAddress,
    NameServerView,
    silent_name_servers,
)
from gslb.control.plans.component import Plans
from gslb.health.check import ProbeResult
from gslb.health.name_server_check import NameServerCheck
from gslb.health.probing.probes import ProbeTarget
from gslb.health.probing.runner import SendProbe
from gslb.health.regions.observers import name_server_observers
from gslb.health.tracker import Tracker
from gslb.model import Plan, State
from gslb.model.problems import Problem
from gslb.model.units import host_port
from gslb.runtime.component import Component, NodeSnapshot
from gslb.runtime.context import NodeContext

INTERVAL_S = 10.0
FAST_INTERVAL_S = 1.0
RISE = 2  # consecutive successes after which a name server is up
FALL = 3  # consecutive failures after which it is down
# Reserved by RFC 5737 and RFC 3849.
_DOCUMENTATION_NETWORKS = tuple(
    map(ip_network, ("192.0.2.0/24", "198.51.100.0/24", "203.0.113.0/24", "2001:db8::/32"))
)


class NameServerMonitor(Component):
    """Probes all name servers, and reports those that this node or other nodes can't reach.

    Args:
        context: The identity of the node.
        plans: Provides the configured zones.
        members: Has the views of the other nodes.
        isolated: Returns whether this node's own network seems to be broken.
        probe: Sends one probe; by default, from this process.
    """

    def __init__(
        self,
        context: NodeContext,
        plans: Plans,
        members: Members,
        isolated: Callable[[], bool],
        probe: SendProbe | None = None,
    ) -> None:
        self._context = context
        self._plans = plans
        self._members = members
        self._isolated = isolated
        self.probes = Probes(
            self._record_result,
            lambda key: self._trackers[cast("NameServerAddress", key)].changing,
            probe=probe,
        )
        self._trackers: dict[NameServerAddress, Tracker] = {}
        self._own_views: dict[NameServerAddress, NameServerView] = {}

    def configure(self, plan: Plan) -> None:
        servers = name_server_targets(self._plans.config)
        targets: dict[Hashable, ProbeTarget] = dict(servers.items())
        # Nothing repeats a lost datagram, so one success resets the count of failures.
        self._trackers = {
            server: self._trackers.get(server) or Tracker(RISE, FALL, ok=1) for server in servers
        }
        observers = name_server_observers(plan.regions.values(), self._plans.config.balancers)
        if self._context.region and self._context.region not in observers:
            targets = {}
        self._own_views = {
            server: view for server, view in self._own_views.items() if server in targets
        }
        self.probes.set_targets(targets)

    def _record_result(self, key: Hashable, probe: ProbeResult, now: float) -> None:
        """Update this node's view of a name server after a probe.

        A failure is recorded only for a name server that has answered before.
        """
        server = cast("NameServerAddress", key)
        previous = self._own_views.get(server)
        tracker = self._trackers[server]
        changed = tracker.observe(probe.ok, now) is not None
        if probe.ok and tracker.state is State.UP:
            self._own_views[server] = NameServerView("", (probe.excerpt or b"").decode("ascii"))
        elif changed and previous is not None:
            self._own_views[server] = NameServerView(probe.reason[:REASON_MAX], previous.node)

    def find_problems(self, snapshot: NodeSnapshot) -> Iterable[Problem]:
        reported = self._members.values(NAME_SERVERS, snapshot.now)
        views = {node: self._views_in(rows) for node, rows in reported.items()}
        if not self._isolated():
            views[self._context.node] = self._own_views
        return silent_name_servers(views)

    # Reports between nodes

    def report(self) -> Mapping[str, Sequence[NameServerRow]]:
        if self._isolated() or not self._own_views:
            return {}
        rows = [NameServerRow(*server, *view) for server, view in self._own_views.items()]
        return {NAME_SERVERS.name: rows}

    def _views_in(self, rows: Iterable[NameServerRow]) -> dict[NameServerAddress, NameServerView]:
        """Return another node's views of the name servers in this node's configuration."""
        views = {}
        for row in rows:
            server = NameServerAddress(row.host, row.address, row.transport)
            if server in self._trackers:
                views[server] = NameServerView(row.reason, row.node)
        return views


def name_server_targets(config: Config) -> dict[NameServerAddress, ProbeTarget]:
    """Return a probe for each address and transport of the zones' name servers."""
    by_address = {
        address: (host, zone)
        for zone, section in reversed(config.zones.items())
        for host, addresses in nameservers(section, zone).items()
        for address in addresses
        if not any(ip_address(address) in network for network in _DOCUMENTATION_NETWORKS)
    }
    return {
        NameServerAddress(host, address, transport): name_server_target(zone, address, transport)
        for address, (host, zone) in [*by_address.items()][-ADDRESSES_MAX:]
        for transport in TRANSPORTS
    }


def name_server_target(zone: str, address: str, transport: str) -> ProbeTarget:
    """Return the probe that asks port 53 of an address about a zone."""
    check = NameServerCheck(zone, transport == "TCP")
    url = f"dns://{host_port(address, 53)}"
    return ProbeTarget(check, url, INTERVAL_S, FAST_INTERVAL_S, timeout_s=None)
