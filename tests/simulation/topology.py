"""The size of a simulated cluster, the names of its hosts, and where they are."""

import string
from dataclasses import dataclass

# The latitude, longitude and country of each region. A cluster has the first ones.
LOCATIONS = {
    "dublin": (53.3, -6.3, "IE"),
    "virginia": (38.9, -77.4, "US"),
    "mumbai": (19.1, 72.9, "IN"),
    "tokyo": (35.7, 139.7, "JP"),
    "sydney": (-33.9, 151.2, "AU"),
    "oregon": (45.8, -119.7, "US"),
    "sao-paulo": (-23.5, -46.6, "BR"),
    "singapore": (1.3, 103.8, "SG"),
    "cape-town": (-33.9, 18.4, "ZA"),
    "madrid": (40.4, -3.7, "ES"),
    "montreal": (45.5, -73.6, "CA"),
    "dubai": (25.2, 55.3, "AE"),
}
STORE = "redis"


@dataclass(frozen=True, slots=True)
class Topology:
    """Edges are `edge-1` and so on. The region `dublin` has the node `dublin-a`, which gslb calls
    `dublin/a`, and the server `dublin-web-1`. Each has a host of its own. The Redis servers are
    `redis`, `redis-2` and so on.

    Attributes:
        region_sites: The LOCATIONS that the regions are named after; by default, the first ones.
        edge_sites: The LOCATIONS that the edges get in turn; by default, those of the regions.
        store_sites: The same for the Redis servers; by default, those of the edges.
        round_trip_s: Between any two sites; by default, it depends on their distance.
        loss: The share of the packets between sites that is lost, in each direction.
        shares_hosts: Whether the first edge and the first Redis at a region's site are on one
            machine with its first node, as after `gslb init`. They keep their own addresses, so
            only their key tells gslb about it, as behind NAT.
        is_dual_stack: Whether the edges and the regions' nodes have IPv6 addresses, too.
        has_balancers: Whether each region publishes only the address of a balancer in front of its
            nodes, such as `dublin-lb`. No random fault hits that.
    """

    edge_count: int = 1
    region_count: int = 2
    nodes_per_region: int = 1
    servers_per_region: int = 2
    store_count: int = 1
    edge_sites: tuple[str, ...] = ()
    store_sites: tuple[str, ...] = ()
    round_trip_s: float | None = None
    loss: float = 0.0
    region_sites: tuple[str, ...] = ()
    shares_hosts: bool = False
    is_dual_stack: bool = False
    has_balancers: bool = False

    @property
    def edges(self) -> list[str]:
        return [f"edge-{number}" for number in range(1, self.edge_count + 1)]

    @property
    def regions(self) -> list[str]:
        return list(self.region_sites or LOCATIONS)[: self.region_count]

    def nodes_of(self, region: str) -> list[str]:
        return [f"{region}-{letter}" for letter in string.ascii_lowercase[: self.nodes_per_region]]

    def published_by(self, region: str) -> list[str]:
        """Return the hosts whose addresses are in DNS."""
        return [f"{region}-lb"] if self.has_balancers else self.nodes_of(region)

    def servers_of(self, region: str) -> list[str]:
        return [f"{region}-web-{number}" for number in range(1, self.servers_per_region + 1)]

    @property
    def nodes(self) -> list[str]:
        return [*self.edges, *(node for region in self.regions for node in self.nodes_of(region))]

    @property
    def servers(self) -> list[str]:
        return [server for region in self.regions for server in self.servers_of(region)]

    @property
    def stores(self) -> list[str]:
        return [STORE, *(f"{STORE}-{number}" for number in range(2, self.store_count + 1))]

    @property
    def hosts(self) -> list[str]:
        return [*self.nodes, *self.servers, *self.stores]

    def region_of(self, name: str) -> str:
        """Return the region of a node or a server, or the region itself; "" for other hosts."""
        return next((region for region in self.regions if f"{name}-".startswith(f"{region}-")), "")

    def site_of(self, name: str) -> str:
        """Return the site of a host or a region; "" for a host outside the cluster."""
        if name in self.edges:
            sites = self.edge_sites or self.regions
            return sites[self.edges.index(name) % len(sites)]
        if name in self.stores:
            sites = self.store_sites or self.edge_sites or self.regions
            return sites[self.stores.index(name) % len(sites)]
        return self.region_of(name)

    def sharing_with(self, region: str) -> list[str]:
        """Return the edge and the Redis that are on the machine of a region's first node."""
        if not self.shares_hosts:
            return []
        edges = [name for name in self.edges if self.site_of(name) == region]
        stores = [name for name in self.stores if self.site_of(name) == region]
        return edges[:1] + stores[:1]

    def machines_of(self, name: str) -> set[str]:
        """Return a host or the nodes of a region, and the hosts that share a machine with them."""
        hosts = set(self.expand(name))
        for region in self.regions:
            machine = {self.nodes_of(region)[0], *self.sharing_with(region)}
            if machine & hosts:
                hosts |= machine
        return hosts

    def expand(self, *names: str) -> list[str]:
        """Return the hosts with these names. The name of a region stands for its nodes."""
        hosts = []
        for name in names:
            hosts += self.nodes_of(name) if name in self.regions else [name]
        return hosts
