"""Weighted random sampling in O(1), by the alias method.

`random`, `power_of_two` and `peak_ewma` use it. The core has no source of randomness, so every
picker has its own generator: the 64-bit linear congruential generator of Knuth's MMIX (TAOCP 2,
§3.3.4), of which only the high bits are used. Its seed comes from the servers' ids and the time of
the first pick. So tests are reproducible, but two workers don't pick in the same order.

The alias table (Vose, IEEE Trans. Softw. Eng. 17(9), 1991) uses integers, so the probabilities are
exact.
"""

import struct
import zlib
from collections.abc import Iterable, Sequence

from gslb.model import Server

_MULTIPLIER = 6_364_136_223_846_793_005
_INCREMENT = 1_442_695_040_888_963_407
_MASK = (1 << 64) - 1
WARM_UP_STEPS = 4  # steps after which similar seeds have given very different states


class WeightedSampler:
    """Draws random indexes, each with a probability in proportion to its weight.

    Call `set_weights` and `seed` before the first `sample`. A draw picks a column of the alias
    table, and a part of that column. Parts below the column's threshold give its own index, and the
    others give its alias.
    """

    __slots__ = ("_aliases", "_span", "_state", "_thresholds", "_total", "seeded")

    def __init__(self) -> None:
        self._state = 0
        self.seeded = False
        self.set_weights(())

    def seed(self, servers: Iterable[Server], now: float) -> None:
        """Seed the generator. Call this once, before the first `sample`; any clock will do."""
        seed = zlib.crc32(struct.pack("<d", now))
        for server in servers:
            seed = zlib.crc32(server.id.encode(), seed)
        self._state = seed
        for _ in range(WARM_UP_STEPS):
            self._state = (self._state * _MULTIPLIER + _INCREMENT) & _MASK
        self.seeded = True

    def set_weights(self, weights: Sequence[int]) -> None:
        """Set the weights, each at least 1, into which `sample` returns indexes. O(n)."""
        count = len(weights)
        total = sum(weights)
        self._total = total
        self._span = count * total
        # An index of average weight has `total` parts.
        parts = [weight * count for weight in weights]
        self._aliases = list(range(count))
        self._thresholds = [total] * count
        small = [i for i in range(count) if parts[i] < total]
        large = [i for i in range(count) if parts[i] > total]
        while small:
            light = small.pop()
            heavy = large[-1]  # if one has too few parts, another has too many
            self._thresholds[light] = parts[light]
            self._aliases[light] = heavy
            parts[heavy] -= total - parts[light]
            if parts[heavy] <= total:
                large.pop()
                if parts[heavy] < total:
                    small.append(heavy)

    def sample(self) -> int:
        """Return a random index. The weights must not be empty, and `seed` must be called first."""
        state = (self._state * _MULTIPLIER + _INCREMENT) & _MASK
        self._state = state
        position, part = divmod(state * self._span >> 64, self._total)
        return position if part < self._thresholds[position] else self._aliases[position]
