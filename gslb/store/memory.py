"""An in-process store that behaves like the one in Redis, for single nodes and for tests."""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Sequence
from typing import NamedTuple

from gslb.store.signatures import Signer
from gslb.store.store import NODES_MAX, Order, Report, decode, encode

_UNSIGNED = Signer("")  # nobody else can write here


class _Entry(NamedTuple):
    expires_at: float
    order: Order
    data: bytes


class MemoryStore:
    """A Store that keeps reports encoded, as Redis does, so that no reader can modify them."""

    endpoint = "memory"
    kind = "memory"
    full_at = -math.inf

    def __init__(self, clock: Callable[[], float]) -> None:
        """`clock` returns monotonic seconds."""
        self.ignored: Counter[str] = Counter()
        self.unsigned: dict[str, float] = {}
        self._clock = clock
        self._entries: dict[str, dict[str, _Entry]] = {}  # by kind and node

    def _unexpired(self, kind: str) -> dict[str, _Entry]:
        now = self._clock()
        entries = self._entries.get(kind, {})
        entries = {node: entry for node, entry in entries.items() if entry.expires_at > now}
        self._entries[kind] = entries
        return entries

    async def publish(
        self, report: Report, ttl_s: float, *, hint: bool = False, prefetch: Sequence[str] = ()
    ) -> Order:
        data = encode(report, _UNSIGNED)
        entries = self._unexpired(report.kind)
        previous = entries.get(report.node)
        if previous is not None and previous.order > report.order:
            return previous.order
        if previous is None and len(entries) >= NODES_MAX:
            del entries[min(entries, key=lambda node: entries[node].expires_at)]
        entries[report.node] = _Entry(self._clock() + ttl_s, report.order, data)
        return report.order

    async def read(self, kind: str) -> AsyncGenerator[tuple[Report, ...]]:
        entries = self._unexpired(kind)
        results = (decode(entries[node].data, kind, node, _UNSIGNED) for node in sorted(entries))
        yield tuple(result for result in results if isinstance(result, Report))

    async def remove(self, kind: str, node: str) -> None:
        self._entries.get(kind, {}).pop(node, None)

    async def hints(self) -> AsyncIterator[None]:
        for _ in ():
            yield

    async def close(self) -> None:
        """Do nothing: there are no connections."""
