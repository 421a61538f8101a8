"""Builds the probe that checks a service in a region, along the path of its clients.

The probe connects to the same address as the region's own probes. Its request has the service's
public name, also in the TLS handshake, because another balancer may know only that name. If the
service's `urls` has a URL for the region, the request names the host of this URL instead. A
download mirror is always checked by its own name, and below the path of its URL.

For example, the check of api.example.com in the region at https://eu-west.example.com connects to
port 443 of that region, and sends api.example.com as both the server name and the Host.

A gslb region without a server for the service forwards its requests to another region. That helps
clients, but it is a detour, so a check's request is marked as not to be forwarded. The mark also
tells the region that the request is not a client's.

A service with a `tcp_pool` is the exception: its probe asks for the region's self-report.
"""

import json
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, fields, replace
from typing import Any, ClassVar
from urllib.parse import urlsplit

from gslb.health.check import CheckRule, Command, HostCheck, ProbeReply, ProbeRequest, Result
from gslb.health.checks.grpc import GrpcCheck
from gslb.health.checks.http import HttpCheck
from gslb.health.regions.probe_options import ProbeOptions
from gslb.health.regions.quorum import SelfReportState
from gslb.health.regions.region_check import RegionCheck
from gslb.health.regions.region_reports import TCP_POOLS_DOWN
from gslb.health.regions.targets import AddressSet, options_of
from gslb.http import probe_token, region_hop
from gslb.http.probe_token import check_signature
from gslb.model import Listener, Region, RegionAddresses, Service, host_of
from gslb.model.units import host_port, port_of
from gslb.steering.restrictions import follows_leader

Pair = tuple[str, str]  # a service and a region
LOOPBACK = {"0.0.0.0": "127.0.0.1", "::": "::1"}  # by wildcard address
NO_SERVER = b"no server"  # the excerpt of a reply from a node that has reached none


@dataclass(frozen=True, slots=True)
class ServiceHttpCheck(HttpCheck):
    """The `http` check for a service: the region must serve it with its own servers."""

    name: ClassVar[str] = "http"

    def request(self) -> ProbeRequest:
        request = HttpCheck.request(self)
        mark = {region_hop.FIELD.decode(): region_hop.CHECK.decode()}
        return replace(request, headers={**request.headers, **mark})

    def evaluate(self, reply: ProbeReply) -> Result:
        if reply.status == region_hop.MISDIRECTED:
            return Result(
                False, f"status {reply.status}: the region has no server for it", NO_SERVER
            )
        return HttpCheck.evaluate(self, reply)


@dataclass(frozen=True, slots=True)
class ServiceGrpcCheck(GrpcCheck):
    """The `grpc` check for a service in a gslb region, with the same mark and token as `http`."""

    name: ClassVar[str] = "grpc"
    token: str = field(default="", repr=False)

    def metadata(self) -> tuple[tuple[str, str], ...]:
        return (
            *GrpcCheck.metadata(self),
            (region_hop.FIELD.decode().lower(), region_hop.CHECK.decode()),
            (probe_token.FIELD.lower(), self.token),
        )


@dataclass(frozen=True, slots=True)
class TcpPoolCheck(RegionCheck):
    """The check for a service with a `tcp_pool`: the region must not report that pool as down.

    A connection to the TCP listener would succeed without servers. One that waits for their
    greeting would reach them from the node's address, which OpenSSH, for example, then blocks for
    all clients.
    """

    pool: str = ""

    def evaluate(self, reply: ProbeReply) -> Result:
        result = RegionCheck.evaluate(self, reply)
        if not result.ok:
            return result
        try:
            report = json.loads(reply.body)
            is_down = self.pool in TCP_POOLS_DOWN.read(report)
        except ValueError, TypeError, AttributeError:
            return result  # a missing report doesn't mean that anything is down (rule 3)
        if TCP_POOLS_DOWN.name not in report:  # the node hasn't accepted our token
            if report.get("state") == SelfReportState.NO_SERVERS:
                return Result(False, "self-report: the region has no servers left", NO_SERVER)
            return result
        if is_down:
            return Result(False, f"self-report: pool {self.pool} has no servers left", NO_SERVER)
        return Result(True, f"self-report: pool {self.pool} has servers")


@dataclass(frozen=True, slots=True)
class ServiceProbe:
    """A check of a service in one region. Services with equal probes share the results."""

    check: Any
    url: str  # its host is the region's
    server_name: str  # the name for TLS; "" without TLS
    ca: str
    options: ProbeOptions
    # Each of them is checked, if the service has its own addresses in the region.
    addresses: AddressSet | None = None
    verify: bool = True
    inverted: bool = False

    def check_with(self, token: str) -> Any:
        """Return the check to send. The prober can add the token only to an HTTP/1.1 request."""
        if token and isinstance(self.check, GrpcCheck):
            return ServiceGrpcCheck(self.check.service, self.check.authority, token)
        return self.check

    def signature(self, secret: bytes) -> str | None:
        """Return `ProbeTarget.token_suffix`; None unless this is an `http` check."""
        if not isinstance(self.check, HttpCheck):
            return None
        check = self.check
        return check_signature(
            secret, check.method.encode(), check.host, check.path.encode()
        ).decode()


def service_probe(
    service: Service, region: Region, rule: CheckRule, options: ProbeOptions, ca: str
) -> ServiceProbe:
    """Return the probe of a service in a region.

    Args:
        service: The service.
        region: The region.
        rule: The service's check.
        options: The options of the regions' probes, which are the defaults.
        ca: The certificate authorities of the regions' probes, which are the default.
    """
    service_url = host_of(service.urls.get(region.name, ""))
    destination = urlsplit(service_url or region.url)
    url = urlsplit(rule.url or service_url or region.url)
    name = service.public_name
    if rule.url or service_url or region.is_redirect_only:
        name = url.hostname or ""

    check = rule.check
    request = check.request()
    if type(check) is HttpCheck:
        settings = {option.name: getattr(check, option.name) for option in fields(check)}
        check = ServiceHttpCheck(**settings)
    if isinstance(check, HostCheck) and not check.has_host():
        check = check.with_host(host_port(name, url.port) if url.port else name)
    port = port_of(url)
    sends_sni = url.scheme == "https" and request is not None and not isinstance(request, Command)
    own_addresses = AddressSet(
        region.name,
        RegionAddresses(region.ipv4, region.ipv6),
        is_active_passive=service.is_active_passive,
    )
    options = options_of(rule, options.for_mirrors() if region.is_redirect_only else options)
    if follows_leader(service.chain) and options.rise_max is None:
        # Switchovers look like flapping, and requests wait until the new leader's check has risen.
        options = replace(options, rise_max=options.rise)
    return ServiceProbe(
        check,
        f"{url.scheme}://{host_port(destination.hostname or '', port)}{destination.path}",
        name if sends_sni else "",
        rule.ca or ca,
        options,
        own_addresses if region.of_service else None,
        verify=rule.verify,
        inverted=rule.invert,
    )


def tcp_pool_probe(pool: str, region: Region, options: ProbeOptions, ca: str) -> ServiceProbe:
    """Return the probe of the services that follow a TCP pool. It goes where the region's do."""
    return ServiceProbe(TcpPoolCheck(region=region.name, pool=pool), region.url, "", ca, options)


def listener_address(url: str, listeners: Iterable[Listener]) -> str | None:
    """Return where a node reaches its own listener for a URL of its region, if it has one.

    Unlike the public address, this needs neither hairpinning nor an uplink. A listener that expects
    PROXY headers, or has another port or scheme, is reached only through the proxy in front of it.
    """
    parts = urlsplit(url)
    hosts = []
    for listener in listeners:
        host, _, port = listener.address.rpartition(":")
        has_scheme = bool(listener.pool) or listener.scheme.decode() == parts.scheme
        if port == str(port_of(parts)) and has_scheme and not listener.proxy_networks:
            hosts.append(host.strip("[]"))
    if len(hosts) == 1 or (hosts and hosts[0] in LOOPBACK):
        return LOOPBACK.get(hosts[0], hosts[0])
    return None  # listeners on several addresses may have different routes


def shared(probes: Mapping[Pair, ServiceProbe]) -> dict[Pair, Pair]:
    """Map each pair to the one whose results it uses: the first by name with an equal probe."""
    first_with_probe: dict[tuple[str, ServiceProbe], Pair] = {}
    checked_as = {}
    for pair in sorted(probes):
        _, region = pair
        checked_as[pair] = first_with_probe.setdefault((region, probes[pair]), pair)
    return checked_as
