"""Tracks the addresses of a region that are probed one by one.

This applies to a region behind a third-party load balancer, and with `probe.addresses`.

The region answers if any of its addresses does. So a round, in which each address is probed once,
gives one result for the region. Addresses that are down are not part of a round while another one
is up, so that the round doesn't wait for their timeout. If all addresses that are up are of one
family, the region is down for the other family.
"""

from __future__ import annotations

import errno
import os
from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from typing import NamedTuple

from gslb.health.check import CheckRule
from gslb.health.probe_options import ProbeOptions
from gslb.health.quorum import SelfReportState
from gslb.health.region_view import describe_result, parse_self_report
from gslb.health.tracker import Tracker
from gslb.model import RegionAddresses, State

UP = SelfReportState.UP
# This host may lack IPv6, which doesn't mean that the region is down.
_NO_ROUTE = os.strerror(errno.ENETUNREACH)
_SELF_REPORT_REASONS = {
    SelfReportState.DRAINING: "its node is draining",
    SelfReportState.NO_SERVERS: "its node has no servers left",
}


def options_of(rule: CheckRule, options: ProbeOptions) -> ProbeOptions:
    """Return the probe options of a region with its own check. `options` has the defaults."""
    configured = {
        name: getattr(rule, name)
        for name in ("interval_s", "timeout_s", "rise", "fall", "rise_max")
    }
    return replace(options, **{name: value for name, value in configured.items() if value})


@dataclass(frozen=True, slots=True)
class RegionResult:
    """The result of one round of probes, for RegionHealth.

    `body` is the best self-report. Without one, it is empty, or None if no address has responded.
    """

    ok: bool
    reason: str
    took_s: float
    body: bytes | None = None


class _AddressResult(NamedTuple):
    """The result of one probe of one address."""

    ok: bool
    reason: str
    sent_at: float
    responded: bool


class _AddressReport(NamedTuple):
    """The self-report in the response from one address."""

    state: SelfReportState
    body: bytes


@dataclass(slots=True)
class Targets:
    """Tracks the state of each address of one region, by one observer's probes.

    Pass the result of each probe to `record_probe`. When all addresses of a round have been probed,
    it returns one result for the whole region. `usable` returns the addresses that DNS answers may
    contain.
    """

    addresses: RegionAddresses = field(default_factory=RegionAddresses)
    trackers: dict[str, Tracker] = field(default_factory=dict)
    # The results of the current round so far, by address.
    _round: dict[str, _AddressResult] = field(default_factory=dict)
    # The last result of each address, for display.
    _last_results: dict[str, str] = field(default_factory=dict)
    # The last self-report from each address that is one of our nodes.
    _self_reports: dict[str, _AddressReport] = field(default_factory=dict)

    @property
    def states(self) -> dict[str, State]:
        """The state of each address, for display."""
        return {address: tracker.state for address, tracker in self.trackers.items()}

    def configure(self, addresses: RegionAddresses, options: ProbeOptions) -> None:
        """Track exactly these addresses. Existing ones keep their state."""
        self.addresses = addresses
        self.trackers = {
            address: self.trackers.get(address) or options.tracker()
            for address in (*addresses.ipv4, *addresses.ipv6)
        }
        for by_address in (self._round, self._last_results, self._self_reports):
            for address in by_address.keys() - self.trackers.keys():
                del by_address[address]

    def usable(self) -> RegionAddresses:
        """Return the addresses for answers: those that are neither down nor draining.

        If all addresses of a family that aren't down are draining, these are used. If all are down,
        all are used: health never empties an answer.
        """
        addresses = self.addresses
        return replace(
            addresses,
            ipv4=self._usable_of(addresses.ipv4),
            ipv6=self._usable_of(addresses.ipv6),
            lost=self._family_down(),
        )

    def _family_down(self) -> int:
        """Return the family whose addresses are all down while the other family's aren't, or 0."""
        if not (self.addresses.ipv4 and self.addresses.ipv6):
            return 0
        down = [family for family in (4, 6) if all(map(self._is_down, self.of(family)))]
        if len(down) != 1:
            return 0
        if any(_NO_ROUTE in self._last_results[address] for address in self.of(down[0])):
            return 0
        return down[0]

    def of(self, family: int) -> tuple[str, ...]:
        """Return the region's addresses of a family, 4 or 6."""
        return self.addresses.ipv4 if family == 4 else self.addresses.ipv6

    def _is_down(self, address: str) -> bool:
        return address in self.trackers and self.trackers[address].state is State.DOWN

    def _usable_of(self, addresses: Sequence[str]) -> tuple[str, ...]:
        alive = [address for address in addresses if not self._is_down(address)]
        left = alive or addresses
        serving = [
            address
            for address in left
            if address not in self._self_reports or self._self_reports[address].state is UP
        ]
        return tuple(serving or left)

    def excluded(self) -> dict[str, str]:
        """Return the reason, for display, for each address that clients don't get.

        These are the addresses that `usable` leaves out, and those of a family that is down.
        """
        usable = self.usable()
        in_use = {*usable.ipv4, *usable.ipv6}
        if usable.lost:
            in_use -= set(self.of(usable.lost))
        reasons = {}
        for address in self.trackers:
            if address in in_use:
                continue
            if self._is_down(address):
                reasons[address] = self._last_results[address]
            else:
                reasons[address] = _SELF_REPORT_REASONS[self._self_reports[address].state]
        return reasons

    def record_probe(
        self,
        address: str,
        ok: bool,
        reason: str,
        now: float,
        took_s: float,
        body: bytes | None = None,
    ) -> RegionResult | None:
        """Record the result of a probe.

        Args:
            address: The address that was probed.
            ok: Whether the probe succeeded.
            reason: The reason.
            now: The time at which the probe ended.
            took_s: The duration of the probe.
            body: The self-report, if the address is one of our nodes. None without a response.

        Returns:
            The result for the region if this probe completes a round, otherwise None.
        """
        if address not in self.trackers:
            return None
        needed = [other for other in self.trackers if not self._is_down(other)] or [*self.trackers]
        self.trackers[address].observe(ok, now)
        self._round[address] = _AddressResult(ok, reason, now - took_s, responded=body is not None)
        self._last_results[address] = describe_result(reason, self.trackers[address], ok=ok)
        report = parse_self_report(body) if ok and body else None
        if report is not None and body is not None:
            self._self_reports[address] = _AddressReport(report.state, body)
        if not all(other in self._round for other in needed):
            return None
        results = {other: self._round[other] for other in needed}
        self._round = {}

        answering = [other for other in needed if results[other].ok]
        decisive = answering[0] if answering else needed[0]
        reason = results[decisive].reason
        if len(self.trackers) > 1:
            reason = f"{decisive}: {reason}"
        reports = [self._self_reports[other] for other in answering if other in self._self_reports]
        best = None
        if reports:
            best = min(reports, key=lambda report: tuple(SelfReportState).index(report.state)).body
        elif any(result.responded for result in results.values()):
            best = b""  # even an error proves that this node's network works
        started = min(result.sent_at for result in results.values())
        return RegionResult(bool(answering), reason, now - started, best)
