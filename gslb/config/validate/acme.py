"""Checks what `certificates: auto` needs, and explains why a name can't get its certificate."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from urllib.parse import urlsplit

from gslb.config.compile.certificate_names import (
    AutomaticName,
    automatic_names,
    automatic_regions,
    automatic_tcp_listeners,
    has_automatic_front_door,
    https_host,
    tcp_names,
)
from gslb.config.files.yaml_reader import Document
from gslb.config.files.zone_names import inside
from gslb.config.schema.config import Config
from gslb.edge.dns.answers import resolve
from gslb.edge.dns.wire import CAA, CLASS_IN, CNAME
from gslb.edge.dns.zone_builder import wire_name
from gslb.edge.dns.zones import Zones
from gslb.model import Plan
from gslb.model.listeners import AUTOMATIC_NAMES_MAX
from gslb.model.types import HOST_NAME_MAX

# The names of some CAs in CAA records, by the domain of their directories.
_CAA_NAMES = {
    "letsencrypt.org": "letsencrypt.org",
    "pki.goog": "pki.goog",
    "zerossl.com": "sectigo.com",
}


@dataclass(frozen=True, slots=True)
class PlannedCertificate:
    """A name for which a certificate will be ordered.

    Attributes:
        cname: The record that must be added where the name's DNS is hosted; "" if none.
        obstacles: Why the CA will refuse it, as far as the configuration shows.
    """

    name: str
    cname: str
    obstacles: Sequence[str]


def check_acme(document: Document, config: Config) -> None:
    """Report settings in gslb.yaml that `certificates: auto` lacks."""
    if config.admin.tls is not None and config.admin.tls.is_automatic:
        message = "admin addresses have no names for which to order certificates"
        document.add_at(("admin", "tls", "certificates"), message, "name the files")

    for edge in config.acme.edge_accounts:
        if config.edges and edge not in config.edges and not document.any_invalid_in(("edges",)):
            message = f"there is no edge {edge!r}"
            document.add_at(("acme", "edge_accounts", edge), message, "use a name from `edges`")

    regions = automatic_regions(config)
    tcp_listeners = list(automatic_tcp_listeners(config))
    if not (regions or tcp_listeners or has_automatic_front_door(config)):
        return
    if not config.acme.agree_to_terms and not document.any_invalid_in(("acme",)):
        document.add_at(
            ("acme",),
            "`certificates: auto` needs your consent to the terms of service of "
            f"{urlsplit(config.acme.directory).hostname}",
            "read them, and write acme: {agree_to_terms: true}",
        )
    # Regions must learn the names of domains, even if only a front door has their certificates.
    shares_domains = config.balancers and config.takes_domains
    if regions or tcp_listeners or len(config.edges) > 1 or shares_domains:
        _check_store(document, config)
    names = _https_names(config, regions)
    for region, listener in tcp_listeners:
        own_names = tcp_names(config, region, listener)
        names.update(own_names)
        if not (own_names or region in regions or document.any_invalid_in(("services",))):
            document.add_at(
                ("services",),
                f"the listener {listener.address} of {region} has no name for `certificates: auto`",
                f"add a service with tcp_pool: {listener.pool}, or a host name to the region's url",
            )
    count = len(names)
    if count > AUTOMATIC_NAMES_MAX:
        message = (
            f"{count} names need automatic certificates, but the limit is {AUTOMATIC_NAMES_MAX}"
        )
        document.add_at(("services",), message, "use wildcards, or certificate files")


def _https_names(config: Config, regions: Sequence[str]) -> set[str]:
    """Return at least the `automatic_names` for HTTPS, which need a valid configuration."""
    urls = [config.regions[region].url for region in regions]
    names: set[str] = set()
    at_front_door = has_automatic_front_door(config)
    for name, service in config.services.items():
        if at_front_door or not set(regions).isdisjoint(service.regions):
            names.update((name, *service.aliases))
            own = (config.regions.keys() & service.regions) - set(service.mirrors(config.regions))
            urls += [service.urls.get(one, config.regions[one].url) for one in own]
    return names.union(map(https_host, set(urls))) - {""}


def _check_store(document: Document, config: Config) -> None:
    if not config.state.redis and not document.any_invalid_in(("state",)):
        message = "`certificates: auto` needs a Redis, through which the nodes get the certificates"
        document.add_at(
            ("state",), message, "write state: {redis: [URL]}, see docs/concepts/state.md"
        )
    if not config.secrets.cluster and not document.any_invalid_in(("secrets",)):
        message = "`certificates: auto` needs secrets.cluster, or anyone could request the keys"
        remedy = "write secrets: {cluster: {file: cluster.key}}, see docs/concepts/state.md"
        document.add_at(("secrets",), message, remedy)


def planned_certificates(config: Config, plan: Plan) -> list[PlannedCertificate]:
    """Return the certificates that the edges will order. This sends no queries."""
    names = automatic_names(config, plan)
    zones = Zones(plan.zones.values() if names else (), plan.services.values())
    ca_host = urlsplit(config.acme.directory).hostname or ""
    return [
        PlannedCertificate(
            name,
            "" if _has_cname(names[name], zones) else names[name].cname,
            list(_obstacles(names[name], zones, ca_host)),
        )
        for name in sorted(names)
    ]


def _has_cname(entry: AutomaticName, zones: Zones) -> bool:
    """Return whether our own zones have the CNAME that a name needs."""
    if not entry.cname or len(entry.queried) > HOST_NAME_MAX:
        return False
    answer = resolve(zones, wire_name(entry.queried), CNAME, CLASS_IN).answer
    return any(wire_name(entry.record) in rrset.rdatas for rrset in answer)


def _obstacles(entry: AutomaticName, zones: Zones, ca_host: str) -> Iterator[str]:
    if not entry.zone:
        yield "there is no zone in which the edges could answer its challenge"
    if "_" in entry.name:
        yield "certificates can't have names with an underscore"
    owner, properties = _relevant_caa(entry.name.removeprefix("*."), zones)
    if reason := _caa_obstacle(properties, ca_host, is_wildcard=entry.name.startswith("*.")):
        yield f"the CAA records of {owner} {reason}"


def _relevant_caa(name: str, zones: Zones) -> tuple[str, list[tuple[str, str]]]:
    """Return the closest name with CAA records, and their tags and values (RFC 8659 §3).

    The search ends where it leaves our zones.
    """
    while name:
        response = resolve(zones, wire_name(name), CAA, CLASS_IN)
        if not response.authoritative:
            break
        rdatas = [rdata for rrset in response.answer if rrset.type == CAA for rdata in rrset.rdatas]
        if rdatas:
            return name, [_tag_and_value(rdata) for rdata in rdatas]
        name = name.partition(".")[2]
    return "", []


def _tag_and_value(rdata: bytes) -> tuple[str, str]:
    text = rdata[2:].decode("latin-1").lower()
    return text[: rdata[1]], text[rdata[1] :]


def _caa_obstacle(properties: Sequence[tuple[str, str]], ca_host: str, *, is_wildcard: bool) -> str:
    """Return why these CAA records forbid a certificate; "" if they don't (RFC 8659 §4)."""
    has_issuewild = any(tag == "issuewild" for tag, _ in properties)
    relevant_tag = "issuewild" if is_wildcard and has_issuewild else "issue"
    values = [value.replace(" ", "").split(";") for tag, value in properties if tag == relevant_tag]
    if not values:
        return ""

    known = next((name for domain, name in _CAA_NAMES.items() if inside(ca_host, domain)), "")
    for_our_ca = [
        parameters
        for issuer, *parameters in values
        if issuer and (issuer == known or inside(ca_host, issuer))
    ]
    if any(map(_allows_dns_challenge, for_our_ca)):
        return ""
    if for_our_ca:
        return "don't allow the DNS challenge: add dns-01 to validationmethods"

    issuers = ", ".join(sorted({issuer for issuer, *_ in values if issuer}))
    allowed = f"allow only {issuers}" if issuers else "allow no CA"
    if known:
        return f'{allowed}: add 0 {relevant_tag} "{known}"'
    return f"{allowed}: they must name the CA at {ca_host}"


def _allows_dns_challenge(parameters: Sequence[str]) -> bool:
    """Evaluate the parameter `validationmethods` (RFC 8657 §4)."""
    pairs = (parameter.partition("=") for parameter in parameters)
    return all(
        "dns-01" in value.split(",") for key, _, value in pairs if key == "validationmethods"
    )
