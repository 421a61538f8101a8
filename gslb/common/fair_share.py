"""Shares a scarce resource among clients: connections, memory, or the slots of a pool.

While a resource is plentiful, a single client may use it, since its address may be a CDN or a
carrier NAT. When it is scarce, idle or stalled work is evicted, starting with the client that holds
the most.
"""

from collections import defaultdict
from collections.abc import Iterable, Mapping
from typing import NamedTuple

# A client may hold this many times what is still free. Alone, it gets 8/9 of the resource, so there
# is always room for a small client. These are the dynamic thresholds of switch buffers (Choudhury
# and Hahne, 1998).
HELD_PER_FREE = 8

# A slower transfer is stalled. This is the usual MinRate of Apache's mod_reqtimeout.
RATE_MIN_BYTES_PER_S = 500
GRACE_S = 1.0  # how long a client may move no data before it is stalled
# Transferred bytes earn credit for a pause of up to this length, because a slow reader opens its
# TCP window in large steps.
CREDIT_MAX_S = 20.0
# A proxy reads from us only when its own buffers for a slow client have room again.
PROXY_CREDIT_MAX_S = 300.0


def exceeds_share(held: int, free: int) -> bool:
    """Return whether a client with ``held`` units must be denied one of the ``free`` ones."""
    return held >= HELD_PER_FREE * free


def max_min_shares(demands: Mapping[str, int], capacity: int) -> dict[str, int]:
    """Divide ``capacity`` by max-min fairness: only the largest demands are cut, and equally."""
    shares = {}
    smallest_first = sorted(demands, key=lambda name: (demands[name], name))
    for position, name in enumerate(smallest_first):
        equal_share = capacity // (len(demands) - position)
        shares[name] = min(demands[name], equal_share)
        capacity -= shares[name]
    return shares


class Evictable[T](NamedTuple):
    """A connection or request that may be closed to free a resource.

    Attributes:
        work: The connection or request.
        client: The client to which it belongs.
        since: When it became idle or stalled, in monotonic seconds.
        amount: How much of the resource it holds.
    """

    work: T
    client: bytes
    since: float
    amount: int = 1


def eviction_order[T](candidates: Iterable[Evictable[T]]) -> list[Evictable[T]]:
    """Return the candidates in the order in which they should be evicted.

    The next one is always the oldest candidate of the client that still holds the most.
    """
    held: defaultdict[bytes, int] = defaultdict(int)
    ranked = []
    # Rank each candidate by what its client still holds when all older ones have been evicted.
    for candidate in sorted(candidates, key=lambda evictable: evictable.since, reverse=True):
        held[candidate.client] += candidate.amount
        ranked.append((held[candidate.client], candidate))
    ranked.sort(key=lambda pair: pair[0])
    return [candidate for _, candidate in reversed(ranked)]


class Progress:
    """Tracks a transfer that waits for its client, to tell a slow client from a stalled one.

    Args:
        position: The bytes that the client has sent and received so far.
        now: The monotonic time, in seconds.
        is_proxied: Whether the client is a proxy, which may pause for longer.

    Attributes:
        moved_at: When the client last moved any data.
        stalls_at: When the transfer counts as stalled, unless the client moves more data.
    """

    __slots__ = ("_credit_max_s", "_position", "moved_at", "stalls_at")

    def __init__(self, position: int, now: float, *, is_proxied: bool = False) -> None:
        self._position = position
        self._credit_max_s = PROXY_CREDIT_MAX_S if is_proxied else CREDIT_MAX_S
        self.moved_at = now
        credit_s = GRACE_S + max(0, position) / RATE_MIN_BYTES_PER_S
        self.stalls_at = now + min(credit_s, self._credit_max_s)

    def observe(self, position: int, now: float) -> None:
        """Record how many bytes the client has transferred by now.

        The position may decrease, because some buffers are hidden. Any change counts as progress.
        """
        moved = abs(position - self._position)
        if not moved:
            return
        self._position = position
        self.moved_at = now
        credited = max(self.stalls_at, now - GRACE_S) + moved / RATE_MIN_BYTES_PER_S
        self.stalls_at = min(credited, now + self._credit_max_s)
