"""Runs the probes of one kind of target, such as regions or servers."""

from __future__ import annotations

import math
import random
import time
from collections.abc import Callable, Hashable
from dataclasses import replace
from ipaddress import IPv4Address, IPv6Network
from typing import Protocol

from gslb.common.resolver.dns64 import synthesize
from gslb.health.probing.probes import ProbeResult, ProbeTarget
from gslb.health.probing.runner import ProbeRunner, name_of
from gslb.http.client_address import parse_address
from gslb.runtime.component import Component


class SendProbe(Protocol):
    """Sends one probe: the method `probe` of Prober or RemoteProber."""

    async def __call__(self, target: ProbeTarget) -> ProbeResult: ...


def with_nat64(probe: SendProbe, get_prefix: Callable[[], IPv6Network | None]) -> SendProbe:
    """Let a host without a route to an IPv4 address probe it through its NAT64 gateway.

    This must cover all regions and services. Once one IPv4 address answers, the node takes the
    failures of the others for real (health/targets.py).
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


class Probes(Component):
    """Sends the probes of its targets, and exports the counts of their results.

    Args:
        on_result: Called with `(key, ok, reason, body, now)` after each probe.
        is_changing: Returns whether the target with this key is probed at its fast interval.
        rate_max: The limit of probes a second.
        probe: Sends one probe; by default, from this process.
    """

    def __init__(
        self,
        on_result: Callable[[Hashable, bool, str, bytes | None, float], None],
        is_changing: Callable[[Hashable], bool],
        rate_max: float = math.inf,
        probe: SendProbe | None = None,
    ) -> None:
        self._on_result = on_result
        self.took_s = 0.0  # the duration of the probe whose result is reported now
        self.runner = ProbeRunner(
            self._record_result,
            clock=time.monotonic,
            rng=random.Random(),
            changing=is_changing,
            rate_max=rate_max,
            probe=probe,
        )

    def _record_result(
        self, key: Hashable, ok: bool, reason: str, rtt_s: float, body: bytes | None, now: float
    ) -> None:
        self.took_s = rtt_s
        self._on_result(key, ok, reason, body, now)

    async def run(self) -> None:
        await self.runner.start()

    async def stop(self) -> None:
        await self.runner.stop()

    def gauge(self, put: Callable[..., None]) -> None:
        for key, ok, count in self.runner.result_counts():
            result = "ok" if ok else "failed"
            put("gslb_health_checks_total", count, target=name_of(key), result=result)
        for key, left_s, _ in self.runner.certificates():
            put("gslb_checked_certificate_expiry_seconds", left_s, target=name_of(key))
