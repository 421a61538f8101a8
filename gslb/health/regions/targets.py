"""Tracks the addresses of a region, or of a service in a region, by one observer's probes.

The probes give two results. One is this observer's vote on each address, which address_view.py
combines with those of others. The other is a result for the whole: it answers if any of its
addresses does. So a round, in which each address is probed once, gives one result. Addresses that
are down are not part of a round while another one is up, so that it doesn't wait for their timeout.

An address may also fail because of the observer. A host may lack IPv6, or be outside a private
network, and then it doesn't vote. Or it may just have lost one address family, so a failure without
a response is unconfirmed until another address of that family responds (rule 2).

For example, eu-west has 192.0.2.1 and 2001:db8::1, and three probes of the second time out. Each
round still passes, because the first answers. The vote on 2001:db8::1 is UNCONFIRMED. It becomes
DOWN when an IPv6 address of us-east passes its next probe, which shows that IPv6 works here.
"""

import math
from collections.abc import Collection
from dataclasses import dataclass, field, replace
from enum import StrEnum
from typing import NamedTuple

from gslb.health.check import CheckRule, ProbeResult
from gslb.health.regions.probe_options import ProbeOptions
from gslb.health.regions.quorum import SelfReportState
from gslb.health.regions.region_view import parse_self_report
from gslb.health.tracker import Tracker
from gslb.model import RegionAddresses, State
from gslb.model.regions import family_of, is_private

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
class AddressSet:
    """The addresses by which clients reach a region, or a service in a region.

    Attributes:
        region: The name of the region.
        published: The addresses for all clients.
        internal: Those for internal clients. They don't affect the state of the region.
        is_active_passive: Whether a service that is never split uses them.
    """

    region: str
    published: RegionAddresses
    internal: tuple[str, ...] = ()
    is_active_passive: bool = False

    @property
    def all(self) -> tuple[str, ...]:
        return tuple(dict.fromkeys((*self.published.ipv4, *self.published.ipv6, *self.internal)))

    @property
    def deciding(self) -> tuple[str, ...]:
        """The addresses of which one must answer for the whole to be up.

        The clients of an active-passive service can't move by family, so they all follow IPv4.
        """
        if self.is_active_passive and self.published.ipv4:
            return self.published.ipv4
        return (*self.published.ipv4, *self.published.ipv6)


class AddressState(StrEnum):
    """How one observer sees an address, best first."""

    UP = "up"
    DRAINING = "draining"  # it answers, but its node wants no clients
    UNCONFIRMED = "unconfirmed"  # it is down, unless the observer has lost that address family
    DOWN = "down"


class AddressVote(NamedTuple):
    """One observer's view of an address, with the reason unless it is up."""

    state: AddressState
    reason: str = ""  # reports have a text in every vote: see ReportedVote


class Network(NamedTuple):
    """A kind of addresses, which a host may be able to reach or not."""

    family: int
    is_private: bool


class PrivateNetwork(NamedTuple):
    """The private addresses that are taken to be in one network."""

    region: str
    family: int
    is_internal: bool


@dataclass(slots=True)
class Reach:
    """Which networks an observer reaches. All its Targets share this.

    Attributes:
        answered_at: When an address on another host, which was up, last passed a probe.
        private_networks: Those in which an address has passed a probe. Any number of unconnected
            networks may use the same range, so only this shows that the observer is in the right one.
    """

    answered_at: dict[Network, float] = field(default_factory=dict)
    private_networks: set[PrivateNetwork] = field(default_factory=set)

    def keep(self, regions: Collection[str]) -> None:
        """Forget all other regions."""
        self.private_networks = {one for one in self.private_networks if one.region in regions}

    def record_answer(self, address: str, now: float) -> None:
        self.answered_at[Network(family_of(address), is_private(address))] = now

    def has_answered_after(self, network: Network, time: float) -> bool:
        """Return whether this network, or the public one of its family, has answered since then."""
        public = network._replace(is_private=False)
        return any(self.answered_at.get(one, -math.inf) > time for one in (network, public))


class _AddressResult(NamedTuple):
    """The result of one probe of one address."""

    probe: ProbeResult
    sent_at: float


class _AddressReport(NamedTuple):
    """The self-report in the response from one address."""

    state: SelfReportState
    is_withdrawn: bool
    body: bytes


@dataclass(slots=True)
class _Target:
    """What is known about one address.

    Attributes:
        failure: The reason of the last probe that failed.
        failing_since: When the first of the current series of failures ended.
        is_confirmed: Whether the failures are known not to be the observer's own fault.
        lacks_route: Whether the last probe couldn't leave this host.
        report: The last self-report, if the address is one of our nodes.
    """

    network: Network
    tracker: Tracker
    is_internal: bool = False
    failure: str = ""
    failing_since: float | None = None
    is_confirmed: bool = False
    lacks_route: bool = False
    report: _AddressReport | None = None

    @property
    def is_down(self) -> bool:
        return self.tracker.state is State.DOWN


class Targets:
    """Tracks the state of each address of one AddressSet.

    Call `configure`, and pass the result of each probe to `record_probe`. When all addresses of a
    round have been probed, it returns one result for the whole. `votes` has those for each address.
    """

    def __init__(self, reach: Reach) -> None:
        self._reach = reach
        self._addresses = AddressSet("", RegionAddresses())
        self._limits = ProbeOptions().limits
        self._is_on_this_host = False
        # A response from this host doesn't show that its network works. It is recorded here instead
        # of in `_reach`, so that it confirms only failures within this AddressSet.
        self._own_reach = Reach()
        self._targets: dict[str, _Target] = {}
        self._round: dict[str, _AddressResult] = {}  # the results so far

    def configure(
        self, addresses: AddressSet, options: ProbeOptions, *, is_on_this_host: bool = False
    ) -> None:
        """Track exactly these addresses. Existing ones keep their state unless the limits change."""
        known = self._targets if options.limits == self._limits else {}
        self._addresses = addresses
        self._limits = options.limits
        self._is_on_this_host = is_on_this_host
        self._targets = {
            address: known.get(address)
            or _Target(Network(family_of(address), is_private(address)), options.tracker())
            for address in addresses.all
        }
        for address, target in self._targets.items():
            target.is_internal = address in addresses.internal
        self._round = {address: one for address, one in self._round.items() if address in known}

    @property
    def states(self) -> dict[str, State]:
        """The state of each address by the probes alone."""
        return {address: target.tracker.state for address, target in self._targets.items()}

    def is_changing(self, address: str) -> bool:
        """Return whether an address is probed at the fast interval."""
        return self._targets[address].tracker.changing

    def tracker_if_last(self, address: str) -> Tracker | None:
        """Return the tracker of an address if its family has no other for the region's clients."""
        published = self._addresses.published.of(family_of(address))
        alive = [one for one in published if not self._targets[one].is_down]
        return self._targets[address].tracker if alive == [address] else None

    def reachable(self) -> tuple[str, ...]:
        """Return the addresses to which the checks of services go, which use one after the other.

        They are of one family, so that the failure of the other doesn't count against the services.
        """
        published = self._addresses.published
        for addresses in (published.ipv4, published.ipv6):
            alive = [address for address in addresses if not self._targets[address].is_down]
            serving = [address for address in alive if not self._why_draining(address)]
            if alive:
                return tuple(serving or alive)
        return published.ipv4 or published.ipv6

    def _why_draining(self, address: str) -> str | None:
        """Return why the node at an address wants no clients; None if it does."""
        report = self._targets[address].report
        if report is None:
            return None
        withdrawn = "its node leaves its clients to the others" if report.is_withdrawn else None
        return _SELF_REPORT_REASONS.get(report.state, withdrawn)

    # Votes

    @property
    def is_out_of_reach(self) -> bool:
        """Whether this observer reaches other networks, but none of those that decide the whole."""
        reached = self._reach.answered_at
        targets = [self._targets[address] for address in self._addresses.deciding]
        return bool(reached and targets) and all(
            target.network not in reached
            and target.failing_since is not None
            and not target.is_confirmed
            and (target.network.is_private or target.lacks_route)
            and not self._has_passed_privately(target)
            for target in targets
        )

    def _has_passed_privately(self, target: _Target) -> bool:
        return self._private_network(target) in self._reach.private_networks

    def _private_network(self, target: _Target) -> PrivateNetwork | None:
        if not target.network.is_private:
            return None
        return PrivateNetwork(self._addresses.region, target.network.family, target.is_internal)

    def votes(self) -> dict[str, AddressVote]:
        """Return this observer's view of the addresses that it can judge."""
        votes = {address: self._vote(address) for address in self._targets}
        return {address: vote for address, vote in votes.items() if vote is not None}

    def _vote(self, address: str) -> AddressVote | None:
        target = self._targets[address]
        if target.tracker.state is State.UP:
            if reason := self._why_draining(address):
                return AddressVote(AddressState.DRAINING, reason)
            return AddressVote(AddressState.UP)
        if not (target.is_down and self._can_check(target)):
            return None
        if self._is_confirmed(target):
            return AddressVote(AddressState.DOWN, target.failure)
        if target.tracker.recovering:
            return None
        return AddressVote(AddressState.UNCONFIRMED, target.failure)

    def _can_check(self, target: _Target) -> bool:
        if target.network.is_private:
            return self._has_passed_privately(target)
        return not target.lacks_route or target.network in self._reach.answered_at

    def _is_confirmed(self, target: _Target) -> bool:
        since = target.failing_since
        return target.is_confirmed or (
            since is not None
            and any(
                one.has_answered_after(target.network, since)
                for one in (self._reach, self._own_reach)
            )
        )

    # Probes

    def record_probe(self, address: str, probe: ProbeResult, now: float) -> ProbeResult | None:
        """Record the result of a probe of `address` that has ended at `now`.

        Returns:
            The result for the whole if this probe completes a round, otherwise None. Its excerpt is
            the best self-report. Without one, it is empty, or None if no address has responded.
        """
        target = self._targets.get(address)
        if target is None:
            return None
        deciding = self._addresses.deciding
        needed = [other for other in deciding if not self._targets[other].is_down] or [*deciding]

        target.lacks_route = probe.lacks_route
        if probe.ok:
            self._record_success(target, probe.excerpt, now)
        else:
            self._record_failure(target, probe, now)

        self._round[address] = _AddressResult(probe, now - probe.took_s)
        if address not in needed or not all(other in self._round for other in needed):
            return None
        results = {other: self._round[other] for other in needed}
        self._round = {}
        return self._round_result(results, now)

    def _record_success(self, target: _Target, body: bytes | None, now: float) -> None:
        is_confirmed = self._is_confirmed(target)
        target.tracker.observe(True, now)
        target.is_confirmed = is_confirmed and target.is_down
        target.failing_since = None
        if body and (report := parse_self_report(body)) is not None:
            target.report = _AddressReport(report.state, report.is_withdrawn, body)

        if private_network := self._private_network(target):
            self._reach.private_networks.add(private_network)
        # Only an address that is up confirms the failures of others. When the observer's own
        # network returns, the first response would otherwise confirm the failures of all addresses
        # that haven't been probed again yet.
        if target.tracker.state is State.UP:
            reach = self._own_reach if self._is_on_this_host else self._reach
            reach.answered_at[target.network] = now

    def _record_failure(self, target: _Target, probe: ProbeResult, now: float) -> None:
        target.tracker.observe(False, now)
        target.failure = probe.reason
        target.is_confirmed |= probe.has_replied
        if target.failing_since is None:
            target.failing_since = now

    def _round_result(self, results: dict[str, _AddressResult], now: float) -> ProbeResult:
        answering = [address for address, result in results.items() if result.probe.ok]
        routed = [address for address in results if not self._targets[address].lacks_route]
        decisive = next(iter(answering or routed or results))
        reason = results[decisive].probe.reason
        if len(self._targets) > 1:
            reason = f"{decisive}: {reason}"

        reports = [report for address in answering if (report := self._targets[address].report)]
        best = None
        if reports:
            best = min(reports, key=lambda report: tuple(SelfReportState).index(report.state)).body
        elif any(result.probe.has_replied for result in results.values()):
            best = b""  # even an error proves that this node's network works
        started = min(result.sent_at for result in results.values())
        has_stalled = not answering and any(one.probe.has_stalled for one in results.values())
        return ProbeResult(
            bool(answering), reason, best, has_stalled=has_stalled, took_s=now - started
        )


def healthy_fraction(addresses: RegionAddresses, down: Collection[str]) -> float:
    """Return the fraction of the addresses that aren't down, in the family that has lost the most.

    A family without any such address doesn't count. Its clients have left the region already, and
    it says nothing about the room for those of the other family.
    """
    fractions = [
        sum(address not in down for address in family) / len(family)
        for family in (addresses.ipv4, addresses.ipv6)
        if family
    ]
    return min(filter(None, fractions), default=1.0)
