"""The sites of the reference deployment, and the distances between them."""

from collections.abc import Collection
from dataclasses import dataclass
from ipaddress import IPv4Network

# The name, the network of the hosts, and an address that the GeoIP database places nearby.
_PLACES = (
    ("frankfurt", "192.0.2", "141.20.0.53"),
    ("new-york", "198.51.100", "128.122.1.53"),
    ("sydney", "203.0.113", "129.78.0.53"),
)
NAMES = [name for name, _, _ in _PLACES]
ROUND_TRIPS_MS = {
    frozenset({"frankfurt", "new-york"}): 100,
    frozenset({"new-york", "sydney"}): 200,
    frozenset({"frankfurt", "sydney"}): 300,
}


@dataclass(frozen=True)
class Site:
    """A data center with an edge and a region; and a client nearby, which also runs the resolver.

    If the edge and the region have the same address, they share a host, which is named after the edge.
    """

    name: str  # also that of the region
    edge: str
    edge_address: str
    region_address: str
    client_address: str
    second_address: str = ""  # of a second host of the region, if it has one

    @property
    def city(self) -> str:
        """The application responds with this text."""
        return self.name.replace("-", " ").title()

    @property
    def client(self) -> str:
        return f"{self.name}-client"

    @property
    def client_networks(self) -> IPv4Network:
        """The client's host also has all these addresses. They are in the same /16, and so in the same city."""
        first, second, _, _ = self.client_address.split(".")
        return IPv4Network(f"{first}.{second}.64.0/18")

    @property
    def client_sources(self) -> list[str]:
        """An address in each /24 of `client_networks`."""
        return [str(network[7]) for network in self.client_networks.subnets(new_prefix=24)]

    @property
    def region_host(self) -> str:
        return self.edge if self.edge_address == self.region_address else self.name

    @property
    def region_hosts(self) -> dict[str, str]:
        """The address of each host of the region, by name."""
        second = {f"{self.name}-b": self.second_address} if self.second_address else {}
        return {self.region_host: self.region_address, **second}

    @property
    def hosts(self) -> tuple[str, ...]:
        return tuple(dict.fromkeys((self.edge, *self.region_hosts)))


def sites_named(
    names: Collection[str], *, shared_hosts: bool = False, second_host: bool = False
) -> list[Site]:
    """With `second_host`, Sydney gets one. The checks under load rely on the capacity of the others."""
    sites: list[Site] = []
    for name, network, client_address in _PLACES:
        if name in names:
            site = Site(
                name=name,
                edge=f"edge-{len(sites) + 1}",  # as `gslb init` numbers them
                edge_address=f"{network}.{80 if shared_hosts else 53}",
                region_address=f"{network}.80",
                client_address=client_address,
                second_address=f"{network}.81" if second_host and name == "sydney" else "",
            )
            sites.append(site)
    return sites
