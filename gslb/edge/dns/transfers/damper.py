"""Delays changes of health and addresses before they reach secondary name servers.

Every change of a zone costs a transfer to each secondary. So a region's new state counts only after
it has lasted for a while, and changes of addresses are applied in batches.
"""

import math
from collections import deque
from collections.abc import Mapping
from collections.abc import Set as AbstractSet
from dataclasses import dataclass, field, replace

from gslb.model import TTL_MAX_S, OverrideTarget, RegionAddresses, State, Status

DOWN_S = 10.0  # a region is left out after it has been down or draining for this time
UP_S = 30.0  # and it returns after it has been up for this time
# The least time between two batches of address changes: those of all regions, or of all ALIAS
# targets. An interval for each name would let a zone with many names change all the time.
ADDRESSES_S = 30.0
# An ALIAS target rotates, as those of CDNs do, if its addresses have changed ROTATION_CHANGES times
# within ROTATION_S. Its previous addresses still work, so it starts a batch only once in that time.
ROTATION_S = 300.0
ROTATION_CHANGES = 3


@dataclass(frozen=True, slots=True)
class AliasTarget:
    """The result of resolving the target of an ALIAS record.

    Attributes:
        addresses: The addresses from the last successful lookup.
        is_stale: Whether the most recent lookup has failed.
    """

    addresses: RegionAddresses
    is_stale: bool = False


@dataclass(frozen=True, slots=True)
class TransferInputs:
    """The observations of an edge that affect the records in a zone transfer.

    Attributes:
        states: The regions that are down or draining, by `region` or `service@region`. A service
            that keeps its clients in such a region is UP there. That may be due to its
            `failover_delay`, its `tcp_pool` or an override.
        addresses: By region, if they differ from the Plan's; never empty.
        aliases: The targets of ALIAS records that have addresses.
        held: As in the Status. It needs no delay, because only an operator ends a hold.
    """

    states: Mapping[str, State] = field(default_factory=dict)
    addresses: Mapping[str, RegionAddresses] = field(default_factory=dict)
    aliases: Mapping[str, AliasTarget] = field(default_factory=dict)
    held: Mapping[str, tuple[str, ...]] = field(default_factory=dict)


class Damper:
    """Follows the observations of one edge with a delay.

    Call `observe` periodically with the current Status, and then read `inputs`. In all methods,
    `now` is on the monotonic clock.

    Attributes:
        inputs: The observations after damping.
    """

    def __init__(self, inputs: TransferInputs) -> None:
        """Start with the `inputs` that were saved before a restart."""
        self.inputs = inputs
        # The current states that differ from those in `inputs`, each with the time when it began.
        self._pending: dict[str, tuple[State, float]] = {}
        self._addresses = _Throttle[RegionAddresses]()
        self._aliases = _Throttle[AliasTarget]()
        self._histories: dict[str, _AddressHistory] = {}  # by ALIAS target

    def hurry(self) -> None:
        """Apply the next addresses of regions at once: they belong to a new configuration."""
        self._addresses = _Throttle()

    def observe(self, status: Status, aliases: Mapping[str, AliasTarget], now: float) -> None:
        """Update `inputs` with the changes that are due."""
        previous = self.inputs
        addresses = {}
        for region, current in status.addresses.items():
            if current.ipv4 or current.ipv6:
                # Secondaries get the TTL of the service, and have no internal clients.
                addresses[region] = replace(current, ttl_s=TTL_MAX_S, internal_omitted=())
            elif region in previous.addresses:
                addresses[region] = previous.addresses[region]
        states = self._damped_states(status, now)
        self.inputs = TransferInputs(
            self._kept_services(status, states) | states,
            self._addresses.apply(previous.addresses, addresses, now),
            self._aliases.apply(previous.aliases, aliases, now, self._find_rotating(aliases, now)),
            status.held,
        )

    def _find_rotating(self, aliases: Mapping[str, AliasTarget], now: float) -> set[str]:
        """Record the addresses of the ALIAS targets, and return the targets that rotate."""
        for name in self._histories.keys() - aliases.keys():
            del self._histories[name]
        for name, target in aliases.items():
            if name in self._histories:
                self._histories[name].record(target.addresses, now)
            else:
                self._histories[name] = _AddressHistory(target.addresses)
        return {name for name, history in self._histories.items() if history.is_rotating(now)}

    def _kept_services(self, status: Status, left_out: Mapping[str, State]) -> dict[str, State]:
        """Return the services that stay in a region that is left out, until it is back for all."""
        keys = {key for key, state in self.inputs.states.items() if state is State.UP}
        kept = {}
        # A region that has recovered must not bring its services back before UP_S.
        failing = {name for name, one in status.regions.items() if one.state is not State.UP}
        if not failing.isdisjoint(left_out):
            keys.update(key for key in status.services if key.rpartition("@")[2] in failing)
        for key in sorted(keys):
            target = OverrideTarget.parse(key)
            health = status.of(target.service, target.region)
            if target.region in left_out and health is not None and health.state is State.UP:
                kept[key] = State.UP
        return kept

    def _damped_states(self, status: Status, now: float) -> dict[str, State]:
        """Return the regions that are down or draining, applying only changes that have lasted."""
        statuses = {**status.regions, **status.services}
        actual = {
            key: region.state
            for key, region in statuses.items()
            if region.state in {State.DOWN, State.DRAINING}
        }
        states = {key: state for key, state in self.inputs.states.items() if state is not State.UP}
        pending = {}
        for key in states.keys() | actual.keys():
            state = actual.get(key, State.UP)
            if state is not states.get(key, State.UP):
                before, since = self._pending.get(key, (state, now))
                if before is not state:
                    since = now
                pending[key] = state, since
        self._pending = pending
        failed = {
            key: state
            for key, (state, since) in pending.items()
            if key in actual and now - since >= DOWN_S
        }
        for key, (state, since) in pending.items():
            # A recovered region returns early if the clients of a failed one may need it.
            if state is State.UP and (failed or now - since >= UP_S):
                del states[key]
        return states | failed


class _AddressHistory:
    """When the addresses of one name last changed."""

    def __init__(self, addresses: RegionAddresses) -> None:
        self._addresses = addresses
        self._changed_at = deque([-math.inf] * ROTATION_CHANGES, ROTATION_CHANGES)

    def record(self, addresses: RegionAddresses, now: float) -> None:
        if addresses.ipv4 != self._addresses.ipv4 or addresses.ipv6 != self._addresses.ipv6:
            self._addresses = addresses
            self._changed_at.append(now)

    def is_rotating(self, now: float) -> bool:
        return now - self._changed_at[0] < ROTATION_S


class _Throttle[T]:
    """Applies the changes of a mapping in batches, at most one in ADDRESSES_S."""

    def __init__(self) -> None:
        self._batch_at = -math.inf

    def apply(
        self,
        old: Mapping[str, T],
        new: Mapping[str, T],
        now: float,
        rotating: AbstractSet[str] = frozenset(),
    ) -> dict[str, T]:
        """Return the mapping to use now. Changes of `rotating` keys alone wait for ROTATION_S."""
        changed = {key for key in old.keys() | new.keys() if old.get(key) != new.get(key)}
        interval_s = ROTATION_S if changed <= rotating else ADDRESSES_S
        if changed and now - self._batch_at >= interval_s:
            self._batch_at = now
            return dict(new)
        # New keys are added at once, because a name might have no address at all otherwise.
        return {**new, **old}
