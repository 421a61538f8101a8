"""Changes to the operator's configuration of a simulated cluster that several tests need."""

import ipaddress
from collections.abc import Mapping
from pathlib import Path

from data.geoip.mmdb import MmdbHeader, serialize
from gslb.cli.keys import generate_key_pair
from gslb.control.plans import prefix_table_builder
from gslb.model import Plan
from gslb.steering.geo.build_tables import build_tables
from gslb.steering.geo.prefix_image import pack
from tests.simulation.cluster import Cluster
from tests.simulation.trace import NEAREST
from tests.support.geo.mmdb_tree import tree_of
from tests.support.geo.small_geo import NEVER_OLD_S

COORDINATES = {"DE": (52.5, 13.4), "IE": (53.3, -6.3), "US": (39.0, -77.5)}


def remove_redis(cluster: Cluster) -> None:
    """A cluster without Redis takes much less CPU time."""
    cluster.file("gslb.yaml").set("state/redis", [])


def use_node_keys(cluster: Cluster) -> dict[str, str]:
    """Give each edge and region a key before the nodes start, and return the private keys.

    An edge on the machine of a region has the same key.
    """
    pairs = {node.node_id.name: generate_key_pair() for node in cluster.nodes.values()}
    for region in cluster.topology.regions:
        for edge in pairs.keys() & cluster.topology.sharing_with(region):
            pairs[edge] = pairs[region]
    file = cluster.file("gslb.yaml")
    secrets = file.get().get("secrets", {})
    secrets |= {"cluster": {"env": "CLUSTER_KEY"}, "node": {"env": "NODE_KEY"}}
    file.update(
        "", secrets=secrets, node_keys={name: [pair.public] for name, pair in pairs.items()}
    )
    for node in cluster.nodes.values():
        node.environment["NODE_KEY"] = pairs[node.node_id.name].private
        node.environment["CLUSTER_KEY"] = cluster.key
    return {name: pair.private for name, pair in pairs.items()}


def set_steering(cluster: Cluster, *policies: object) -> None:
    cluster.file("gslb.yaml").update(f"services/{NEAREST}", steering=policies, failback="immediate")


def send_all_clients_to(cluster: Cluster, region: str) -> None:
    set_steering(cluster, {"failover": {"order": [region]}})


def geo_database(countries: Mapping[str, str]) -> bytes:
    """Return a GeoIP database with the country of each IPv4 network."""
    networks = []
    records = []
    for text, country in countries.items():
        network = ipaddress.IPv4Network(text)
        networks.append((int(network.network_address), network.prefixlen, len(records)))
        latitude, longitude = COORDINATES[country]
        location = {"latitude": latitude, "longitude": longitude}
        records.append({"country": {"iso_code": country}, "location": location})
    return serialize(
        tree_of(networks, 32), records, MmdbHeader("City", "a test", NEVER_OLD_S), 4
    ).content


def use_geo_database(cluster: Cluster, path: Path, countries: Mapping[str, str]) -> None:
    """Give all nodes a small GeoIP database, for which the edges also build prefix tables.

    Without the tables, an edge doesn't record which networks query it.
    """

    async def build_in_this_process(plan: Plan) -> bytes:
        return pack(build_tables(plan.geo, dict(plan.services), dict(plan.corrections), plan.asn))

    prefix_table_builder.build = build_in_this_process
    path.write_bytes(geo_database(countries))
    cluster.file("gslb.yaml").add("geo", {"database": path})
