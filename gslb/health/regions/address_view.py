"""Decides which addresses DNS omits, from the votes of all observers.

The "owner" of an AddressSet is a region, or `service@region` for a service's own addresses. Each
address is judged like a region, by quorum.py. That can only remove it while another address of its
owner is left. If all have failed, the state of the region or the service decides.

Unlike a region, an address keeps no state without votes: one that nobody can check is answered.

For example, eu-west has 192.0.2.1, 192.0.2.2 and 2001:db8::1. If two of three edges see the first
down, A queries get only 192.0.2.2. If that fails, too, the family IPv4 is *lost*: its clients go to
another region, while those with IPv6 stay. targets.py explains how an observer votes.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from typing import Annotated, NamedTuple

from annotated_types import MaxLen
from pydantic import Strict

from gslb.common.report_fields import (
    NAME_MAX,
    Displayed,
    Entries,
    Name,
    ReportField,
    Row,
    declare_field,
)
from gslb.common.text import quoted
from gslb.health.regions.quorum import (
    OutsideFailures,
    collect_votes,
    decide_status,
    fails_from_outside,
    is_up_only_on_its_host,
    votes_on,
)
from gslb.health.regions.region_reports import FRESH_S, REASON_MAX
from gslb.health.regions.region_view import RegionHealth
from gslb.health.regions.targets import AddressSet, AddressState, AddressVote, Targets
from gslb.model import RegionAddresses, RegionStatus, State
from gslb.model.keys import FromText
from gslb.model.regions import family_of

VOTES_MAX = 10_000  # in one report. A node would need two minutes to check more services' addresses
_BEST_FIRST = tuple(AddressState).index
_ANSWERING = (AddressState.UP, AddressState.DRAINING)


class ReportedVote(NamedTuple):
    """An AddressVote as it is sent to other nodes."""

    owner: Annotated[str, Strict(), MaxLen(2 * NAME_MAX + 1)]
    address: Name
    state: Annotated[AddressState, FromText(AddressState)]
    reason: Annotated[str, Displayed(REASON_MAX)]


class OwnedAddress(NamedTuple):
    """One address of an AddressSet."""

    owner: str
    address: str


class _Corroborator(NamedTuple):
    vantage: str
    region: str
    family: int


VotesField = ReportField[tuple[ReportedVote, ...]]
_VOTES = Annotated[tuple[Row[ReportedVote], ...], Entries(VOTES_MAX)]
REGION_ADDRESSES: VotesField = declare_field(
    "region_addresses", _VOTES, default=(), from_any_region=True
)
SERVICE_ADDRESSES: VotesField = declare_field(
    "service_addresses", _VOTES, default=(), from_any_region=True
)

Votes = Mapping[str, AddressVote]  # on one address, by vantage


@dataclass(slots=True)
class AddressHealth:
    """Collects the votes on the addresses of regions, or on those of services.

    Attributes:
        regions: Knows this observer, its peers, and who shares a host.
        report_field: Where the peers have their votes.
        sets: All addresses that any node checks, by owner.
        targets: This observer's probes, for the owners that it checks.
        restored: The addresses that were down before this node started, until there is evidence.
        votes: The votes that counted in the last evaluation.
        faults: The addresses that were down or draining in the last evaluation.
    """

    regions: RegionHealth
    report_field: VotesField
    sets: Mapping[str, AddressSet] = field(default_factory=dict)
    targets: Mapping[str, Targets] = field(default_factory=dict)
    restored: set[OwnedAddress] = field(default_factory=set)
    votes: dict[OwnedAddress, dict[str, AddressVote]] = field(default_factory=dict)
    faults: dict[OwnedAddress, RegionStatus] = field(default_factory=dict)
    _outside_failures: OutsideFailures[OwnedAddress] = field(default_factory=OutsideFailures)
    _keys: set[OwnedAddress] = field(default_factory=set)
    _has_choices: bool = False  # whether any owner has a second address

    def configure(self, sets: Mapping[str, AddressSet], targets: Mapping[str, Targets]) -> None:
        """Set the addresses to judge."""
        self.sets = sets
        self.targets = targets
        self._keys = {OwnedAddress(owner, one) for owner in sets for one in sets[owner].all}
        self._has_choices = any(len(addresses.all) > 1 for addresses in sets.values())
        self.faults = {key: status for key, status in self.faults.items() if key in self._keys}
        self.votes = {key: votes for key, votes in self.votes.items() if key in self._keys}

    def own_votes(self) -> list[ReportedVote]:
        """Return this observer's votes. There are none if no owner has a second address."""
        if not self._has_choices:
            return []
        return [
            ReportedVote(owner, address, vote.state, vote.reason[:REASON_MAX])
            for owner, targets in self.targets.items()
            if self.sets[owner].region != self.regions.region  # no region votes on itself
            for address, vote in targets.votes().items()
        ]

    # Evaluation

    def evaluate(self, own_votes: Iterable[ReportedVote], now: float) -> None:
        """Update `votes` and `faults`. Call this after the evaluation of the regions."""
        self.votes = self._collect(own_votes, now) if self._has_choices else {}
        self.restored = {key for key in self.restored if self._is_awaited(key)}
        doubted = [
            key
            for key, votes in self.votes.items()
            if any(vote.state is not AddressState.UP for vote in votes.values())
            and len(self.sets[key.owner].all) > 1
        ]

        corroborators = self._corroborators() if doubted else set()
        failing = (key for key in doubted if self._fails_from_outside(key, corroborators))
        self._outside_failures.update(failing, now)
        statuses = {key: self._decide(key, now) for key in doubted}
        self.faults = {
            **dict.fromkeys(self.restored, RegionStatus(State.DOWN, "its last known state")),
            **{
                key: status
                for key, status in statuses.items()
                if status.state in {State.DOWN, State.DRAINING}
            },
        }

    def _collect(
        self, own_votes: Iterable[ReportedVote], now: float
    ) -> dict[OwnedAddress, dict[str, AddressVote]]:
        """Return the fresh votes on each address, by vantage."""
        reports = [(self._vantage, own_votes)]
        for node in sorted(self.regions.peers):  # so that reasons are stable
            peer = self.regions.peers[node]
            # A Redis that passes heartbeats but withholds values must not keep old votes fresh.
            if now - peer.current_at(self.report_field) <= FRESH_S:
                reports.append((peer.region or peer.node, peer.get(self.report_field)))

        counted = (
            (vantage, self._counted(vantage, rows))
            for vantage, rows in reports
            if vantage not in self.regions.suspects
        )
        vantages = collect_votes(counted, lambda vote: _BEST_FIRST(vote.state))
        keys = dict.fromkeys(key for votes in vantages.values() for key in votes)
        return {key: votes_on(key, vantages) for key in keys}

    def _counted(
        self, vantage: str, rows: Iterable[ReportedVote]
    ) -> dict[OwnedAddress, AddressVote]:
        """Return the votes on known addresses. A region has none on its own."""
        return {
            key: AddressVote(state, reason)
            for owner, address, state, reason in rows
            if (key := OwnedAddress(owner, address)) in self._keys
            and vantage != self.sets[owner].region
        }

    @property
    def _vantage(self) -> str:
        return self.regions.vantage

    def _is_awaited(self, key: OwnedAddress) -> bool:
        """Return whether this node, which checks an address, has no evidence about it yet."""
        targets = self.targets.get(key.owner)
        if targets is None or self._is_seen_up(key):
            return False
        own = self.votes.get(key, {}).get(self._vantage)
        if own is None:
            return targets.states.get(key.address) is State.UNKNOWN
        return own.state is AddressState.UNCONFIRMED

    def _decide(self, key: OwnedAddress, now: float) -> RegionStatus:
        votes = self.votes[key]
        was_down = key in self.faults and self.faults[key].state is State.DOWN
        round_s = self.regions.mass_failure.together_s
        is_supported = self._outside_failures.decides(key, round_s, now, was_down=was_down)
        views = _states(votes, with_unconfirmed=False)
        if is_supported or {*views.values()} == {State.DOWN}:
            views = _states(votes, with_unconfirmed=True)
        if not is_supported and self._is_disputed_by_one_host(key, views):
            views = {vantage: state for vantage, state in views.items() if state is State.UP}
        status = decide_status(
            self_report=None,
            views=views,
            isolated=False,
            last_good=None,
            before=State.DOWN if was_down else State.UP,
            sees_up=views.get(self._vantage) is State.UP,
            on_its_host=self.on_its_host(key) if is_supported else (),
        )
        if status.state is State.DOWN:
            return replace(status, reason=f"{self.failure(key)}; {status.reason}")

        # The node at an address says itself that it drains, so this needs no majority. Use what it
        # has told this observer, or else what it has told all those that reach it.
        answering = {vantage: vote for vantage, vote in votes.items() if vote.state in _ANSWERING}
        heard = [answering[self._vantage]] if self._vantage in answering else [*answering.values()]
        if heard and all(vote.state is AddressState.DRAINING for vote in heard):
            return RegionStatus(State.DRAINING, heard[0].reason)
        return status

    def _is_disputed_by_one_host(self, key: OwnedAddress, views: Mapping[str, State]) -> bool:
        """Return whether an address is up from its own host, and down from just one other.

        An edge and a region on that other host would win by two votes to one, because an address
        has no self-report. But they share one path, which may be at fault (rule 5).
        """
        down = {vantage for vantage, state in views.items() if state is State.DOWN}
        return is_up_only_on_its_host(views, self.on_its_host(key)) and any(
            down <= {region, *others} for region, others in self.regions.shared_hosts.items()
        )

    def _corroborators(self) -> set[_Corroborator]:
        """Return who sees which region up in which family, from outside its host."""
        return {
            _Corroborator(vantage, self.sets[key.owner].region, family_of(key.address))
            for key, votes in self.votes.items()
            for vantage, vote in votes.items()
            if vote.state is AddressState.UP and vantage not in self.on_its_host(key)
        }

    def _fails_from_outside(
        self, key: OwnedAddress, corroborators: Iterable[_Corroborator]
    ) -> bool:
        """Apply `fails_from_outside`, with the corroborators that reach another region in this family.

        This lets UNCONFIRMED votes count. With only two regions, an observer may have no second
        address with which to confirm a failure itself.
        """
        of_its_family = (
            corroborator.vantage
            for corroborator in corroborators
            if corroborator.region != self.sets[key.owner].region
            and corroborator.family == family_of(key.address)
        )
        views = _states(self.votes[key], with_unconfirmed=True)
        return fails_from_outside(views, self.on_its_host(key), of_its_family)

    def on_its_host(self, key: OwnedAddress) -> Collection[str]:
        """Return the observers on the host of an address, as far as the configuration shows."""
        return self.regions.shared_hosts.get(key.owner, ())

    # Results

    def state(self, key: OwnedAddress) -> State:
        """Return the state of an address of an owner that has several."""
        if key in self.faults:
            return self.faults[key].state
        return State.UP if self._is_seen_up(key) else State.UNKNOWN

    def _is_seen_up(self, key: OwnedAddress) -> bool:
        return any(vote.state in _ANSWERING for vote in self.votes.get(key, {}).values())

    def failure(self, key: OwnedAddress) -> str:
        """Return why the probes of an address fail, preferably those of this observer."""
        votes = self.votes[key]
        reason = next(vote.reason for vote in votes.values() if vote.state not in _ANSWERING)
        own = votes.get(self._vantage)
        return reason if own is not None and own.reason == reason else quoted(reason)

    def usable(self) -> dict[str, RegionAddresses]:
        """Return the addresses for answers, for each owner that has faulty ones."""
        by_owner: dict[str, dict[str, State]] = {}
        for (owner, address), status in self.faults.items():
            by_owner.setdefault(owner, {})[address] = status.state
        return {
            owner: usable_addresses(self.sets[owner], faults) for owner, faults in by_owner.items()
        }

    def omitted(self) -> Iterator[tuple[OwnedAddress, RegionStatus]]:
        """Yield the faulty addresses that clients don't get, including those of a lost family."""
        usable = self.usable()
        for key, status in self.faults.items():
            current = usable[key.owner]
            family = family_of(key.address)
            if key.address in self.sets[key.owner].internal:
                is_omitted = key.address in current.internal_omitted
            else:
                is_omitted = family == current.lost or key.address not in current.of(family)
            if is_omitted:
                yield key, status


def _states(votes: Votes, *, with_unconfirmed: bool) -> dict[str, State]:
    """Return the votes as quorum.py counts them."""
    return {
        vantage: State.UP if vote.state in _ANSWERING else State.DOWN
        for vantage, vote in votes.items()
        if with_unconfirmed or vote.state is not AddressState.UNCONFIRMED
    }


def usable_addresses(addresses: AddressSet, faults: Mapping[str, State]) -> RegionAddresses:
    """Return the addresses for answers. `faults` has those that are down or draining.

    Health never empties an answer (rule 1). If no address of a family is up, those that drain are
    used. If all are down, all stay, and the family is `lost` if the other one still works.
    """

    def alive(group: tuple[str, ...]) -> tuple[str, ...]:
        up = tuple(address for address in group if address not in faults)
        return up or tuple(address for address in group if faults[address] is not State.DOWN)

    published = addresses.published
    ipv4 = alive(published.ipv4)
    ipv6 = alive(published.ipv6)
    lost = 0
    if published.ipv4 and ipv6 and not ipv4:
        lost = 4
    elif published.ipv6 and ipv4 and not ipv6:
        lost = 6

    internal_omitted: list[str] = []
    for family in (4, 6):
        group = tuple(address for address in addresses.internal if family_of(address) == family)
        internal_omitted += [address for address in group if address not in alive(group)]
    return replace(
        published,
        ipv4=ipv4 or published.ipv4,
        ipv6=ipv6 or published.ipv6,
        lost=lost,
        internal_omitted=tuple(internal_omitted),
    )
