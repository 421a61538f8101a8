"""The cluster that the user describes, and the parsers of the user's answers.

Each parser returns a value in canonical form, or raises `GslbError` with a remedy. Only such values
get into files and paths.
"""

import ipaddress
import re
from dataclasses import dataclass, field, replace
from typing import Any
from urllib.parse import urlsplit

from pydantic import ValidationError

from gslb.config.schema.acme import AcmeSection
from gslb.config.schema.alerts import Mailbox
from gslb.config.schema.cluster import NAMESERVERS_MAX
from gslb.config.schema.plugins import validate
from gslb.errors import GslbError, UnknownName
from gslb.health.checks.http import HttpCheck
from gslb.model import Location, Spillover
from gslb.model.balancing import max_connections_for
from gslb.model.types import PORT_MAX, Address, Domain, HookUrl, ServerHost, Target
from gslb.model.units import host_port
from gslb.steering.geo.cities import COORDINATES_HINT, find_city, slug
from gslb.tools.delegation.parent_records import parent_zone

# The webhooks of Microsoft Teams: those of Workflows, their earlier form, and those of connectors.
TEAMS_DOMAINS = (".api.powerplatform.com", ".logic.azure.com", ".webhook.office.com")
HTTP_PORTS = (80, 443)
DOMAIN_MAX = 190  # leaves room for _acme-challenge and the name of a region
CONCURRENCY_MAX = 100_000
UNKNOWN = "don't know"

_is_region_name = re.compile(r"[a-z](?:[a-z0-9-]{0,38}[a-z0-9])?").fullmatch
# These are the names of gslb.yaml, of a service, of the name servers and of the edges.
_is_reserved = re.compile(r"gslb|www|ns\d+|edge-\d+").fullmatch
_EDGE = re.compile(r"edge-(\d+)")
_is_pagerduty_key = re.compile(r"[A-Za-z0-9]{32}").fullmatch
_COORDINATES = re.compile(r"([+-]?\d{1,3}(?:\.\d{1,20})?)[, ]{1,5}([+-]?\d{1,3}(?:\.\d{1,20})?)")


@dataclass(frozen=True, slots=True)
class Site:
    """The name of a region, and where it is. ``city`` is "" if only coordinates were given."""

    name: str
    location: Location
    city: str = ""


@dataclass(frozen=True, slots=True)
class NewRegion:
    """A region.

    Attributes:
        addresses: Those in DNS answers. Without ``hosts``, they are an existing load balancer's.
        hosts: The addresses of each host that runs gslb.
    """

    site: Site
    addresses: tuple[str, ...]
    servers: tuple[tuple[str, int], ...] = ()
    hosts: tuple[tuple[str, ...], ...] = ()

    @property
    def host_addresses(self) -> tuple[str, ...]:
        return tuple(address for host in self.hosts for address in host)

    @property
    def has_shared_address(self) -> bool:
        """Whether clients reach its hosts through a floating address or a load balancer."""
        return bool(self.hosts) and set(self.addresses).isdisjoint(self.host_addresses)


@dataclass(frozen=True, slots=True)
class Host:
    """A machine that runs an edge, a region's node, or both. A missing one is "".

    Attributes:
        addresses: Those of its edge, or else of its region's node. ssh uses the first.
        region_addresses: Those of its region's node.
        has_siblings: Whether its region has other hosts.
    """

    addresses: tuple[str, ...]
    edge: str = ""
    region: str = ""
    region_addresses: tuple[str, ...] = ()
    has_siblings: bool = False

    @property
    def nodes(self) -> tuple[str, ...]:
        return tuple(filter(None, (self.edge, self.region)))

    @property
    def name(self) -> str:
        """The name that selects only this host in a command."""
        return self.edge or (self.addresses[0] if self.has_siblings else self.region)

    @property
    def new_folder(self) -> str:
        """The name for its folder, if it has none yet."""
        return self.name if self.name in self.nodes else f"{self.region}-{self.name}"


@dataclass(frozen=True, slots=True)
class NewReceiver:
    """Where alerts go. ``kind`` is the setting of the receiver that takes the ``secret``."""

    kind: str
    secret: str = field(repr=False)


@dataclass(slots=True)
class ClusterLayout:
    """Everything that the user has entered.

    Attributes:
        domain: The zone that is delegated to the edges, which is also the first service.
        edges: The addresses of each edge, by name.
        regions: The regions, by name.
        health_path: The path that health checks request.
        max_connections: That of each server, or None for no limit.
        spillover: That of the services.
        email: The contact for the certificate authority, or "".
        acme_directory: The URL of the certificate authority, or "" for the default.
        receiver: Where alerts go.
    """

    domain: str
    edges: dict[str, tuple[str, ...]] = field(default_factory=dict)
    regions: dict[str, NewRegion] = field(default_factory=dict)
    health_path: str = "/"
    max_connections: int | None = None
    spillover: Spillover = Spillover.OUTAGE
    email: str = ""
    acme_directory: str = ""
    receiver: NewReceiver | None = None

    def add_edge(self, addresses: tuple[str, ...]) -> None:
        """Add the next edge, or raise `GslbError`."""
        if len(self.edges) == NAMESERVERS_MAX:
            raise GslbError(f"a zone can have at most {NAMESERVERS_MAX} edges")
        for name, others in self.edges.items():
            _refuse_shared(addresses, others, name)
        numbers = [int(match[1]) for match in map(_EDGE.fullmatch, self.edges) if match]
        self.edges[f"edge-{max(numbers, default=0) + 1}"] = addresses

    def add_region(self, region: NewRegion) -> None:
        """Add a region, or raise `GslbError`."""
        name = region.site.name
        if name in self.regions:
            raise GslbError(
                f"there already is a region {name}: name the second one, as in {name}-2={name}"
            )
        self._put_region(region)

    def add_host(self, name: str, addresses: tuple[str, ...]) -> None:
        """Add a further host to a region, or raise `GslbError`. DNS doesn't get its addresses."""
        region = self._region_with_hosts(name)
        _refuse_shared(addresses, region.host_addresses, f"a host of {name}")
        if region.has_shared_address:
            _refuse_shared(addresses, region.addresses, f"all hosts of {name}")
        self._put_region(replace(region, hosts=(*region.hosts, addresses)))

    def publish(self, name: str, shared: tuple[str, ...] | None) -> None:
        """Choose what DNS answers for a region: this shared address, or else those of all hosts."""
        region = self._region_with_hosts(name)
        _refuse_shared(shared or (), region.host_addresses, f"a host of {name}")
        self._put_region(replace(region, addresses=shared or region.host_addresses))

    def _region_with_hosts(self, name: str) -> NewRegion:
        regions = {key: region for key, region in self.regions.items() if region.hosts}
        if name not in regions:
            raise UnknownName("region with hosts", name, regions)
        return regions[name]

    def _put_region(self, region: NewRegion) -> None:
        name = region.site.name
        own = (*region.addresses, *region.host_addresses)
        for key, other in self.regions.items():
            if key != name:
                _refuse_shared(own, (*other.addresses, *other.host_addresses), key)
        for host, port in region.servers:
            if port in HTTP_PORTS and host in {"127.0.0.1", "::1", "localhost", *own}:
                raise GslbError(
                    f"gslb needs port {port} on the region's host: move the server at "
                    f"{host_port(host, port)} to another port, such as 8000"
                )
        self.regions[name] = region

    @property
    def services(self) -> tuple[str, ...]:
        """The domain, and for a registered domain also its www."""
        return (self.domain,) if parent_zone(self.domain) else (self.domain, f"www.{self.domain}")

    @property
    def nameservers(self) -> dict[str, tuple[str, ...]]:
        """The addresses of the edges, by their names in the zone."""
        return {nameserver_of(edge): addresses for edge, addresses in self.edges.items()}

    @property
    def needs_certificates(self) -> bool:
        """Whether gslb serves HTTPS in any region."""
        return any(region.servers for region in self.regions.values())

    @property
    def hosts(self) -> list[Host]:
        """The machines. An edge and a region with a common address share one."""
        others = [
            Host(addresses, "", name, addresses, has_siblings=len(region.hosts) > 1)
            for name, region in self.regions.items()
            for addresses in region.hosts
        ]
        edges = []
        for edge, addresses in self.edges.items():
            host = next((one for one in others if set(one.addresses) & set(addresses)), None)
            if host is None:
                edges.append(Host(addresses, edge))
            else:
                others.remove(host)
                edges.append(replace(host, addresses=addresses, edge=edge))
        return [*edges, *others]


def nameserver_of(edge: str) -> str:
    """Return the name of an edge in the zone."""
    return edge.replace("edge-", "ns")


def _refuse_shared(addresses: tuple[str, ...], others: tuple[str, ...], owner: str) -> None:
    for address in addresses:
        if address in others:
            raise GslbError(f"{address} is the address of {owner}: each one needs its own")


# Parsers


def parse_domain(text: str) -> str:
    """Parse the domain. Letters outside ASCII are refused, with the form that DNS uses."""
    if "://" in text:
        raise GslbError(f"{text!r} is a URL: write only the name, such as app.example.com")
    domain: str = _validate(Domain, _validate(ServerHost, text.strip()))
    if domain.rpartition(".")[2].isdigit():
        raise GslbError(f"{text!r} is not a domain: write a name, such as app.example.com")
    if len(domain) > DOMAIN_MAX:
        raise GslbError(f"the domain is too long: it may have {DOMAIN_MAX} characters")
    return domain


def parse_addresses(text: str) -> tuple[str, ...]:
    """Parse the public addresses of one host: IPv4, IPv6, or one of each. IPv4 comes first."""
    addresses = sorted((_validate(Address, word) for word in _words(text)), key=lambda a: ":" in a)
    if len(addresses) > len({":" in address for address in addresses}):
        raise GslbError(f"{text!r} has too many addresses for one host: write one IPv4, one IPv6")
    for address in addresses:
        if ipaddress.ip_address(address).is_loopback:
            raise GslbError(
                f"other hosts can't reach {address}: write the host's public address. To try gslb "
                "on one machine, run `gslb demo`"
            )
    return tuple(addresses)


def parse_targets(text: str) -> tuple[str, ...]:
    """Parse the addresses or host names of an existing load balancer."""
    return tuple(_validate(Target, word) for word in _words(text))


def parse_servers(text: str) -> tuple[tuple[str, int], ...]:
    """Parse a list of ``host:port``."""
    servers = []
    for word in _words(text):
        host, _, port = word.rpartition(":")
        is_bracketed = host.startswith("[") and host.endswith("]")
        has_port = (
            port.isascii() and port.isdigit() and len(port) <= 5 and 0 < int(port) <= PORT_MAX
        )
        if not host or not has_port or "%" in host or is_bracketed != (":" in host):
            raise GslbError(
                f"{word!r} is not a server: write its host and port, such as 10.0.0.1:8000 or "
                "[2001:db8::1]:8000"
            )
        servers.append((_validate(ServerHost, host[1:-1] if is_bracketed else host), int(port)))
    return tuple(servers)


def parse_site(text: str) -> Site:
    """Parse ``CITY``, ``NAME=CITY`` or ``NAME=LATITUDE,LONGITUDE``."""
    name, has_name, place = (part.strip() for part in text.rpartition("="))
    if _COORDINATES.fullmatch(place):
        if not has_name:
            raise GslbError(f"{text!r} is not a location: write a city, {COORDINATES_HINT}")
        site = Site(name, parse_location(place))
    else:
        city = find_city(place)
        name = name if has_name else slug(place.partition(",")[0])
        site = Site(name, city.location, str(city))
    if not _is_region_name(site.name) or _is_reserved(site.name):
        raise GslbError(
            f"{site.name!r} can't be the name of a region: choose another, with up to 40 small "
            "letters, digits and hyphens, as in eu-west=Dublin"
        )
    return site


def parse_location(text: str) -> Location:
    """Parse ``CITY`` or ``LATITUDE,LONGITUDE``."""
    point = _COORDINATES.fullmatch(text)
    if point is None:
        return find_city(text).location
    latitude, longitude = map(float, point.groups())
    if abs(latitude) > 90 or abs(longitude) > 180:
        raise GslbError(f"{text!r} is not a location: write a city, {COORDINATES_HINT}")
    return Location(latitude, longitude)


def parse_health_path(text: str) -> str:
    """Parse the path of the health checks."""
    try:
        return HttpCheck(path=text).path
    except ValueError as error:
        raise GslbError(str(error)) from None


def limit_for_concurrency(text: str) -> int | None:
    """Parse how many requests a server handles at once, and return its `max_connections`."""
    if text.lower() in {"", "?", UNKNOWN, "dont know"}:
        return None
    if not re.fullmatch(r"[0-9]{1,6}", text) or not 0 < int(text) <= CONCURRENCY_MAX:
        raise GslbError(
            f'{text!r} is not a number of requests: write 1 to {CONCURRENCY_MAX}, or "{UNKNOWN}"'
        )
    return max_connections_for(int(text))


def parse_email(text: str) -> str:
    """Parse a mail address, which may be empty."""
    return text and _validate(Mailbox, text)


def parse_acme_directory(text: str) -> str:
    """Parse the URL of an ACME directory, which may be empty."""
    return text and _validate(AcmeSection, {"directory": text}).directory


def parse_receiver(text: str) -> NewReceiver | None:
    """Parse the URL of a webhook or the key of a PagerDuty service, which may be empty."""
    if not text:
        return None
    if _is_pagerduty_key(text):
        return NewReceiver("pagerduty", text)
    try:
        validate(HookUrl, text)
    except ValidationError:  # its message would reveal the secret
        raise GslbError(
            "alerts can't go there: write the URL of a webhook, such as one of Slack or Teams, or "
            "an integration key of PagerDuty. docs/howto/alerts.md has more receivers"
        ) from None
    if (urlsplit(text).hostname or "").endswith(TEAMS_DOMAINS):
        return NewReceiver("teams", text)
    return NewReceiver("slack" if text.startswith("https://hooks.slack.com/") else "webhook", text)


def _words(text: str) -> list[str]:
    """Split a list at commas and spaces, and drop repetitions."""
    words = list(dict.fromkeys(text.replace(",", " ").split()))
    if not words:
        raise GslbError("an address is missing")
    return words


def _validate(kind: Any, value: object) -> Any:
    """Validate a value as the configuration would."""
    try:
        return validate(kind, value)
    except ValidationError as error:
        first = error.errors()[0]
        remedy = first.get("ctx", {}).get("remedy")
        raise GslbError(f"{first['msg']}: {remedy}" if remedy else first["msg"]) from None
