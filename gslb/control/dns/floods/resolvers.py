"""Decides which networks count as known resolvers.

Anyone can become known, so three rules limit what an attacker gains by it. Networks are ranked by
how long they have been asking, not by how much. Those that have proved their address get half of
the room, which spoofed queries can't take. And a network that floods the others is suspended.
"""

import math
from collections import Counter
from collections.abc import Callable, Hashable, Iterable, Iterator, Mapping
from dataclasses import dataclass
from itertools import chain, zip_longest
from typing import Any

from gslb.edge.dns.floods.bpf import NETWORKS_MAX
from gslb.edge.dns.floods.networks import IPV4_BYTES, IPV6_BYTES, Network, block_of
from gslb.edge.dns.floods.report import SourceReport

# A network that has proved nothing is known after it was seen in so many different seconds.
SIGHTINGS_MIN = 3
# After a flood, it takes this long until queries that may be spoofed count again.
CALM_S = 10.0
FORGET_S = 86_400
# No network is further ahead than this, so that a new resolver can catch up within a day.
ACTIVE_MINUTES_MAX = 1440
SUSPENSION_S = 60.0
# A network is suspended together with the heaviest one if it has more than this share of its rate.
HEAVY_SHARE = 0.25
# The owner of an IPv6 /32 has 65,536 networks, but gets no more than that of an IPv4 /16.
PER_BLOCK_MAX = 256
# A full table of known networks and candidates is reduced to ENTRIES_KEPT.
ENTRIES_MAX = 16_384
ENTRIES_KEPT = 12_288


@dataclass(slots=True)
class _History:
    """What was seen of one network. `verified_at` is 0 without a recent proof of its address."""

    seen_at: int = 0
    verified_at: int = 0
    sightings: int = 0
    active_minutes: int = 0


class ResolverTable:
    """The networks that query an edge. `now` is in seconds on the node's clock.

    Attributes:
        suspended: The networks that count as unknown for now, and until when.
        has_changed: Whether `known` may have other networks than at its last call.
    """

    def __init__(self) -> None:
        self.suspended: dict[Network, float] = {}
        self.has_changed = True
        self._histories: dict[Network, _History] = {}
        self._flooded_at = -math.inf

    def add(self, report: SourceReport, now: float) -> None:
        """Learn from the report of a worker."""
        if report.is_flooded:
            self._flooded_at = now
        if now - self._flooded_at >= CALM_S:
            for network in report.active:
                self._see(network, int(now))

        for network in report.verified:
            history = self._see(network, int(now))
            self.has_changed |= not history.verified_at
            history.verified_at = int(now)

        if report.overloading:
            self._suspend_heaviest(report.overloading, now)
        if len(self._histories) > ENTRIES_MAX:
            self._make_room()

    def known(self) -> list[Network]:
        """Return the networks to protect, the most important first."""
        self.has_changed = False
        return [network for network in self._chosen() if network not in self.suspended]

    def is_verified(self, network: Network) -> bool:
        return bool(self._histories[network].verified_at)

    def end_suspensions(self, now: float) -> None:
        remaining = {network: until for network, until in self.suspended.items() if now < until}
        self.has_changed |= len(remaining) < len(self.suspended)
        self.suspended = remaining

    def forget_old(self, now: float) -> None:
        """Drop silent networks and old proofs, and those from a clock that was far ahead."""
        self.has_changed = True
        for network, history in tuple(self._histories.items()):
            if abs(now - history.seen_at) > FORGET_S:
                del self._histories[network]
            elif abs(now - history.verified_at) > FORGET_S:
                history.verified_at = 0

    def _see(self, network: Network, second: int) -> _History:
        history = self._histories.setdefault(network, _History())
        if second // 60 != history.seen_at // 60:
            history.active_minutes = min(history.active_minutes + 1, ACTIVE_MINUTES_MAX)
        if second != history.seen_at and history.sightings < SIGHTINGS_MIN:
            history.sightings += 1
            self.has_changed |= history.sightings == SIGHTINGS_MIN
        history.seen_at = second
        return history

    def _suspend_heaviest(self, samples: Counter[Network], now: float) -> None:
        """Suspend the network with the most samples, and those that come close to it.

        The queue may still hold packets of suspended networks. They count, too, so that no other
        network is blamed for them.
        """
        # A flood from many forged networks has few samples of each, like a real resolver. So
        # verified networks are blamed only if they send at least half of the packets.
        verified = filter(self.is_verified, samples.keys() & self._histories.keys())
        of_verified = Counter({network: samples[network] for network in verified})
        if of_verified.total() < samples.total() / 2:
            samples = samples - of_verified

        threshold = max(samples.values()) * HEAVY_SHARE
        for network, count in samples.items():
            if count > threshold and network in self._histories and network not in self.suspended:
                self.suspended[network] = now + SUSPENSION_S
                self.has_changed = True

    def _chosen(self) -> list[Network]:
        """Take turns between the verified and the regular networks, each by seniority."""
        # The sort is stable, so among equals the one that came first stays.
        ranked = sorted(self._histories.items(), key=lambda item: -item[1].active_minutes)
        verified = (network for network, history in ranked if history.verified_at)
        regular = (network for network, history in ranked if history.sightings >= SIGHTINGS_MIN)
        in_turns = dict.fromkeys(filter(None, chain.from_iterable(zip_longest(verified, regular))))
        # Each IP version has its own program in the kernel.
        return list(_at_most(NETWORKS_MAX, len, _at_most(PER_BLOCK_MAX, block_of, in_turns)))

    def _make_room(self) -> None:
        """Drop the candidates with the shortest history, and of those the oldest."""
        histories = self._histories
        candidates = sorted(
            histories.keys() - self._chosen(),
            key=lambda network: (histories[network].active_minutes, histories[network].seen_at),
        )
        for network in candidates[: len(histories) - ENTRIES_KEPT]:
            del histories[network]

    def to_json(self) -> dict[str, list[int]]:
        return {
            network.hex(): [seen.seen_at, seen.verified_at, seen.sightings, seen.active_minutes]
            for network, seen in self._histories.items()
        }

    def restore(self, saved: Mapping[str, Any]) -> None:
        """Load the result of `to_json`. Raises ValueError or TypeError if it is something else."""
        histories = {bytes.fromhex(key): _History(*map(int, row)) for key, row in saved.items()}
        if any(len(network) not in {IPV4_BYTES, IPV6_BYTES} for network in histories):
            raise ValueError("a network is neither a /24 nor a /48")
        self._histories = histories


def _at_most(
    limit: int, group_of: Callable[[Network], Hashable], networks: Iterable[Network]
) -> Iterator[Network]:
    """Yield the first `limit` networks of each group."""
    counts: Counter[Hashable] = Counter()
    for network in networks:
        group = group_of(network)
        counts[group] += 1
        if counts[group] <= limit:
            yield network
