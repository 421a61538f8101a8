"""Checks that a manual failback has decided on witnesses, and that they can reach each edge."""

from collections.abc import Iterator, Mapping
from ipaddress import ip_address

from gslb.config.compile.witness_zones import edge_addresses, witness_origins
from gslb.config.files.yaml_reader import Document
from gslb.config.files.zone_names import absolute, zone_of
from gslb.config.schema.config import Config
from gslb.config.schema.plugins import KeyPath
from gslb.config.validate.zones import path_of
from gslb.edge.dns.witness_queries import LABEL_BYTES
from gslb.model.types import CLUSTER_KEY_VARIABLE, HOST_NAME_MAX
from gslb.steering.restrictions import follows_leader

EDGES_MAX = 32  # each asks all others through every witness
_KEY: KeyPath = ("probe", "witnesses")


def check_witnesses(
    document: Document, config: Config, environment: Mapping[str, str] | None
) -> None:
    """Add the errors to `gslb.yaml`. Without an `environment`, the cluster key may be in there."""
    if config.probe.witnesses is None:
        _demand_witnesses(document, config)
    if not config.probe.witnesses:
        return
    for message, remedy in _errors(config):
        document.add_at(_KEY, message, remedy)
    if not (config.secrets.cluster or environment is None or environment.get(CLUSTER_KEY_VARIABLE)):
        message = "witnesses need `secrets.cluster`, which protects the answers of the edges"
        document.add_at(_KEY, message, "set it: see docs/concepts/state.md")


def _demand_witnesses(document: Document, config: Config) -> None:
    for name, service in config.services.items():
        if service.is_active_passive(config.regions) and not follows_leader(service.steering):
            document.tolerate(
                _KEY,
                f"{name} has a manual failback, and two sites need a witness to fail over",
                "list resolvers outside all sites, or write [] for none: "
                "see docs/reference/witnesses.md",
                document.line(*path_of(document, "services", name)),
                remedy_version="0.5.0",
            )
            return


def _errors(config: Config) -> Iterator[tuple[str, str]]:
    """Yield the message and the remedy for each thing that the witnesses lack."""
    witnesses = config.probe.witnesses or ()
    if len(set(witnesses)) < len(witnesses):
        yield "a witness is listed twice", "remove one"
    if not config.zones:
        yield "witnesses reach the edges through a zone, and there is none", "add one, or write []"
        return
    if not config.edges:
        yield "witnesses need the names of all edges", "list them in `edges`"
    if len(config.edges) > EDGES_MAX:
        yield f"witnesses work with at most {EDGES_MAX} edges", "write []"
        return

    by_edge = edge_addresses(config)
    own = {address for region in config.regions.values() for address in region.addresses}
    own.update(*by_edge.values())
    is_local = any(ip_address(address).is_loopback for address in own)  # as in a local drill
    for host, _ in () if is_local else witnesses:
        if host in own or ip_address(host).is_loopback:
            yield (
                f"the witness {host} is inside one of the sites, so it can't tell if that is cut off",
                "list a resolver outside all sites",
            )

    for edge, addresses in by_edge.items():
        if not addresses:
            yield (
                f"witnesses need an address that only {edge} has, and none is known",
                f"write it in edges.{edge}.dns.public_addresses",
            )
    origins = {origin for pair in witness_origins(config).values() for origin in pair}
    parent, zone = next(iter(config.zones.items()))
    if any(LABEL_BYTES + 1 + len(origin) > HOST_NAME_MAX for origin in origins):
        yield f"{parent} is too long for the names that witnesses ask", "list a shorter zone first"
    records = (absolute(record.name, parent) for record in zone.records)
    for name in (*config.zones, *config.services, *records):
        if zone_of(name, origins):
            yield f"{name} is a name that the witnesses need", "rename it"
