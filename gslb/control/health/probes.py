"""Runs the probes of one kind of target, such as regions or servers."""

from collections.abc import Callable
from dataclasses import replace
from ipaddress import IPv4Address, IPv6Network

from gslb.common.resolver.dns64 import synthesize
from gslb.health.check import ProbeResult
from gslb.health.probing.probes import ProbeTarget
from gslb.health.probing.runner import ProbeRunner, SendProbe, name_of
from gslb.http.client_address import parse_address
from gslb.runtime.component import Component


def with_nat64(probe: SendProbe, get_prefix: Callable[[], IPv6Network | None]) -> SendProbe:
    """Let a host without a route to an IPv4 address probe it through its NAT64 gateway.

    This must cover all regions and services. Once one IPv4 address answers, the node takes the
    failures of the others for real (health/regions/targets.py).
    """

    async def send(target: ProbeTarget) -> ProbeResult:
        result = await probe(target)
        if not result.lacks_route or (prefix := get_prefix()) is None:
            return result
        translated = tuple(
            str(synthesize(prefix, str(address)))
            for address in map(parse_address, target.addresses or (target.host,))
            if isinstance(address, IPv4Address)
        )
        return await probe(replace(target, addresses=translated)) if translated else result

    return send


class Probes(ProbeRunner, Component):
    """A ProbeRunner that starts and stops with control, and exports the counts of its results."""

    def gauge(self, put: Callable[..., None]) -> None:
        for key, ok, count in self.result_counts():
            result = "ok" if ok else "failed"
            put("gslb_health_checks_total", count, target=name_of(key), result=result)
        for key, certificate in self.certificates():
            left_s = certificate.expires_in_s
            put("gslb_checked_certificate_expiry_seconds", left_s, target=name_of(key))
