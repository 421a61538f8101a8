"""Derives from the configuration where a drill's clients send their queries and requests."""

import socket
import ssl
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path

from gslb.balancer.primary_wait import FAILOVER_LAG_S, restart_timeout_s
from gslb.common.text import some_names
from gslb.config.compile.plan import NodeSettings, compile_plan, edge_settings
from gslb.config.files.zone_names import zone_of
from gslb.config.schema.config import Config
from gslb.control.failback.proof import SETTLED_S
from gslb.control.plans.comparison.answers import even_sample
from gslb.control.preflight.takeover import requested_hosts
from gslb.control.status.client_map import network_text
from gslb.errors import NodeError, UnknownName
from gslb.health.checks.http import HttpCheck
from gslb.health.regions.probe_options import ACCEPTED_TIMEOUT_S
from gslb.http.tls.contexts import load_authorities, new_client_context
from gslb.http.tls.loader import read_authorities
from gslb.model import UNIX, ClientNetwork, Plan, Service, Spillover
from gslb.runtime.sockets import split
from gslb.steering.engine import views
from gslb.steering.restrictions import fenced_groups, fences, follows_leader
from gslb.steering.spillover import spillover_limits
from gslb.tools.demo.clients import (
    LOCATIONS,
    TIMEOUT_S,
    ClientLocation,
    HttpReply,
    NoAnswer,
    get,
    query_dns,
)
from gslb.tools.demo.server_faults import SERVER_FAULTS
from gslb.tools.drill.admin import DrilledEdge
from gslb.tools.drill.report import FAILOVER_KINDS, STALLING_KINDS, DrillSpec

NEAR_MAX = 3  # sample clients that get the failing region; one more gets another region
# For a fault that only requests show: the networks that get the failing region, those that get
# others, and the size of the sample in which they are sought.
NETWORKS = 100
NETWORKS_MIN = 30
OTHER_NETWORKS = 40
SAMPLE_MAX = 5_000
DNS_TRIES = 4  # a lost datagram is no failure of the cluster
HERE = ClientLocation("this host", "")  # a resolver that sends no client subnet


@dataclass(slots=True)
class ClientEnvironment:
    """What the simulated clients need to know about the cluster.

    Attributes:
        dns: The address and port of the edge's name server.
        front_door_url: The URL of the front door; "" if there is none to use.
        service: The name that clients resolve.
        host: The service's public name, which is sent in requests.
        region_urls: By region, the URL that stands for the region's addresses.
        addresses: The region of each address.
        check: Provides the path of all requests, and evaluates the responses.
        tls: The context for HTTPS requests.
        locations: The locations of the clients. The first one gets the failing region.
        other_locations: Those of more clients, which give the other regions some traffic.
        notes: Describes the clients that don't fail over, by design.
        has_fence: Whether the service has a fence.
        is_host_fenced_in: Whether the fence keeps this host's requests in the failing region.
        stays_because: Why the clients are meant to stay during a fault of the servers; "" if they
            are meant to move.
        wait_s: How long gslb is configured to wait before it acts on the fault. The fault and its
            limit are that much longer.
        timeout_s: That of each request.
    """

    dns: tuple[str, int]
    front_door_url: str
    service: str
    host: str
    region_urls: Mapping[str, str]
    addresses: dict[str, str]
    check: HttpCheck = field(default_factory=HttpCheck)
    tls: ssl.SSLContext | None = None
    locations: tuple[ClientLocation, ...] = ()
    other_locations: tuple[ClientLocation, ...] = ()
    notes: tuple[str, ...] = ()
    has_fence: bool = False
    is_host_fenced_in: bool = False
    stays_because: str = ""
    wait_s: float = 0.0
    timeout_s: float = TIMEOUT_S

    def region_for(self, location: ClientLocation) -> tuple[str, int]:
        """Resolve the service for a client location, and return the region and the TTL.

        Raises:
            NoAnswer: If the query fails, or the address belongs to no region.
        """
        addresses, ttl_s, _ = query_dns(self.dns, self.service, "A", location.subnet, DNS_TRIES)
        if not addresses or addresses[0] not in self.addresses:
            raise NoAnswer(
                f"DNS returns {addresses[0] if addresses else 'no address'} for {self.service}, "
                "which belongs to no region"
            )
        return self.addresses[addresses[0]], ttl_s

    def get(self, base: str, host: str = "", path: str | None = None) -> HttpReply:
        """Send one request, by default for the service and the path of `check`.

        Raises:
            NoAnswer: If there is no response.
        """
        url = base + (self.check.path if path is None else path)
        return get(url, host or self.host, self.tls, self.timeout_s)

    def locate(self, region: str, edge: DrilledEdge) -> None:
        """Choose the locations of the clients, and store them in `locations`.

        A few of them currently get `region` and may leave it. One more gets another region.

        Args:
            region: The region that will fail.
            edge: The edge that explains its answers.

        Raises:
            NoAnswer: If DNS doesn't answer, or no sample client would fail over.
            NodeUnreachable: If the edge's API can't be reached.
            NodeRefused: If the edge's API refuses the request.
        """
        affected: list[ClientLocation] = []
        unaffected: list[ClientLocation] = []
        for location in (*LOCATIONS, HERE):
            if self.region_for(location)[0] == region:
                affected.append(location)
            else:
                unaffected.append(location)
        if not affected:
            raise NoAnswer(
                f"no sample client is steered to {region}, so a drill would measure nothing"
            )
        movable = [
            location for location in affected if not self._is_fenced_in(location, region, edge)
        ]
        if not movable:
            raise NoAnswer(
                f"a fence of {self.service} keeps all sample clients that get {region} there: "
                "none can fail over"
            )
        self.locations = (*movable[:NEAR_MAX], *unaffected[:1])
        if not self.is_host_fenced_in and self._is_fenced_in(HERE, region, edge):
            self.front_door_url = ""
            self.is_host_fenced_in = True
            effect = (
                "the front door is not measured, "
                f"and {region} forwards none of the drill's requests"
            )
            self.notes += (f"this host is in that fence: {effect}",)

    def locate_networks(self, region: str) -> None:
        """Choose many client networks that get `region`, and some that get other regions.

        The front door isn't used, because all its clients would come from this host's network.

        Raises:
            NoAnswer: If DNS doesn't answer, or too few networks get the region.
        """
        affected: list[ClientLocation] = []
        others: list[ClientLocation] = []
        for unit in even_sample(SAMPLE_MAX):
            location = ClientLocation("", network_text(unit))
            (affected if self.region_for(location)[0] == region else others).append(location)
            if len(affected) == NETWORKS:
                break
        if len(affected) < NETWORKS_MIN:
            raise NoAnswer(
                f"only {len(affected)} of {SAMPLE_MAX} sample networks are steered to {region}, "
                f"and this kind of drill needs {NETWORKS_MIN}"
            )
        self.locations = tuple(affected)
        self.other_locations = tuple(others[:OTHER_NETWORKS])
        self.front_door_url = ""

    def _is_fenced_in(self, location: ClientLocation, region: str, edge: DrilledEdge) -> bool:
        """Return whether a fence leaves a client no other region, as the edge explains it."""
        if not self.has_fence:
            return False
        return edge.is_fenced_in(self.service, location.subnet or self._own_address(), region)

    def _own_address(self) -> str:
        """Return the source address from which this host reaches the edge."""
        family = socket.AF_INET6 if ":" in self.dns[0] else socket.AF_INET
        with socket.socket(family, socket.SOCK_DGRAM) as sock:
            sock.connect(self.dns)
            return str(sock.getsockname()[0])


def make_environment(
    config: Config,
    plan: Plan,
    spec: DrillSpec,
    region_urls: Mapping[str, str],
) -> ClientEnvironment:
    """Build the client environment for a drill.

    Args:
        config: The configuration of the cluster.
        plan: The compiled configuration.
        spec: The drill to run.
        region_urls: By region, the URL that clients connect to.

    Raises:
        UnknownName: If the region doesn't exist.
        NodeError: If the service doesn't use the region, or can't fail over.
    """
    region = spec.region
    service = spec.service
    if region not in plan.regions:
        raise UnknownName("region", region, plan.regions)
    candidates = [name for name, one in plan.services.items() if region in one.region_names]
    requested = plan.service_of(service.lower()) if service else ""
    if (service and requested not in candidates) or not candidates:
        subject = f"the service {service}" if service else "a service"
        raise NodeError(
            f"{region!r} is not a region of {subject}; services with it: "
            f"{', '.join(candidates) or 'none'}"
        )
    with_leader = [name for name in candidates if follows_leader(plan.services[name].chain)]
    preferred = (
        name
        for name in candidates
        if name not in with_leader and not plan.services[name].home and zone_of(name, plan.zones)
    )
    name = requested or next(preferred, candidates[0])
    if zone_of(name, plan.zones) is None:
        raise NodeError(f"{name} is in none of the zones, but the clients of a drill use DNS")
    if name in with_leader:
        reason = f"it follows only its own check, not the state of {region}"
        raise NodeError(
            f"{name} has the policy `leader`: {reason}. To test it, "
            "let the service itself switch over"
        )
    regions = plan.services[name].regions
    if len(regions) < 2:
        raise NodeError(f"{name} has no other region than {region}: no failover is possible")
    edge = edge_settings(config, next(iter(config.edges), "edge-1"))
    tls = new_client_context()
    tls.load_default_certs()
    if Path(config.probe.ca).is_file():  # it may exist only on the hosts
        load_authorities(tls, read_authorities(config.probe.ca).pem)
    wait_s = _wait_s(config, plan.services[name], spec)
    return ClientEnvironment(
        dns=split(edge.dns_listen[0]),
        front_door_url=_front_door_url(edge),
        service=name,
        host=requested_hosts(plan.services[name], config.services[name])[0],
        region_urls=region_urls,
        addresses={
            address: member.name for member in regions for address in (*member.ipv4, *member.ipv6)
        },
        # The stand-in's servers don't have the real content.
        check=replace(config.services[name].drill.check(), body=""),
        tls=tls,
        notes=tuple(_without_failover([plan.services[key] for key in candidates], region)),
        has_fence=bool(fences(plan.services[name].chain)),
        stays_because=_reason_to_stay(plan.services[name], spec)
        if spec.kind in SERVER_FAULTS
        else "",
        wait_s=wait_s,
        timeout_s=TIMEOUT_S + wait_s if spec.kind == "servers" else TIMEOUT_S,
    )


def _wait_s(config: Config, service: Service, spec: DrillSpec) -> float:
    wait_s = 0.0
    if spec.kind == "servers":
        plan = compile_plan(config, region=spec.region)
        assert plan.balancer is not None
        wait_s = max(restart_timeout_s(pool, plan) for pool in plan.balancer.pools.values())
    elif spec.kind in STALLING_KINDS and config.probe.timeout_s is None:
        wait_s = 2 * ACCEPTED_TIMEOUT_S
    if spec.kind in FAILOVER_KINDS and service.has_manual_failback_in(spec.region):
        wait_s += max(service.failover_delay_s, SETTLED_S + 1) + FAILOVER_LAG_S
    return wait_s


def _reason_to_stay(service: Service, spec: DrillSpec) -> str:
    """Return the setting that keeps the drill's clients in a region that is up, or ""."""
    is_outage = spec.kind == "errors"
    if service.spillover is Spillover.OFF or not (
        is_outage or service.spillover is Spillover.ALWAYS
    ):
        return f"{service.name} has `spillover: {service.spillover}`"

    # The requests come from loopback addresses, which have no location.
    regions = {region.name for region in service.regions}
    limits = spillover_limits(service, views(service, ClientNetwork()), regions)
    if not limits.destinations(regions - {spec.region}, is_outage=is_outage):
        return f"the rules or weights of {service.name} allow no other region"
    return ""


def _without_failover(services: Sequence[Service], region: str) -> Iterator[str]:
    """Describe the clients of these services that don't fail over when `region` is down."""
    fenced = {
        service.name: fenced_groups(service).get(frozenset({region}), [])
        for service in services
        if not service.home
    }
    locations = {location for group in fenced.values() for location in group}
    if locations:
        clients = (
            f"clients of {some_names([name for name in fenced if fenced[name]])} from "
            f"{some_names(locations)}"
        )
        yield (
            f"{clients} stay in {region}, the only region of their fence, and fail with it; "
            "they are not measured"
        )
    with_leader = [service.name for service in services if follows_leader(service.chain)]
    if with_leader:
        clients = f"clients of {some_names(with_leader)}"
        yield (
            f"{clients} stay with its leader until the service itself switches over; "
            "they are not measured"
        )


def _front_door_url(edge: NodeSettings) -> str:
    """Return the URL of the first front door listener that browsers can use, or ""."""
    for listener in edge.listeners:
        if not (listener.address.startswith(UNIX) or listener.proxy_networks or listener.redirect):
            scheme = "http" if listener.tls is None else "https"
            return f"{scheme}://{listener.address}"
    return ""
