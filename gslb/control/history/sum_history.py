"""Stores the traffic of all nodes: by the minute for a day, and by the hour for 30 days."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING, ClassVar

from gslb.control.history.entries import KEEP_S
from gslb.control.history.shared_history import SharedHistory
from gslb.control.history.sum_table import StoredSums, SumTable
from gslb.control.history.sums import LABELS_EVERY, SumRow, Sums, decode, digest_of, encode
from gslb.runtime.context import NodeContext
from gslb.store.signatures import Signer

if TYPE_CHECKING:
    from gslb.control.history.redis_messages import RedisMessages


class SumHistory(SharedHistory[SumRow]):
    """This node's copy of the traffic of all nodes, at a resolution of `span_s`."""

    messages_max = 5_000  # an hour of minutes from 73 nodes; up to 20 MB
    span_s: ClassVar[int]
    keep_s: ClassVar[int]
    bytes_max: ClassVar[int]

    def __init__(self, context: NodeContext, signer: Signer, urls: Sequence[str]) -> None:
        self.table = SumTable(
            Path(context.directory.path) / f"traffic-{self.kind}.db", self.keep_s, self.bytes_max
        )
        super().__init__(context, signer, urls, self.table)
        self._last_digest = ""  # of the labels that were sent last

    async def add(self, sums: Sums) -> None:
        """Queue sums of this node. They are dropped and counted if their row is too large."""
        labelled = (
            digest_of(sums.services) != self._last_digest
            or sums.at_s // self.span_s % LABELS_EVERY == 0
        )

        def encode_row() -> SumRow | None:
            return encode(self.kind, sums, self._signer, labelled=labelled)

        row = await self.in_thread(encode_row)
        if row is None:
            self.dropped += 1
        else:
            self._last_digest = row.digest
            self._put(row)

    async def between(self, from_s: int, to_s: int, only_node: str = "") -> StoredSums:
        """Query the sums of a time range. See `SumTable.read`."""
        return await self.read(self.table.read, from_s, to_s, only_node, default=StoredSums())

    def _collect(self) -> None:
        """Do nothing: `add` queues the rows."""

    def _encode(self, rows: Sequence[SumRow]) -> tuple[tuple[str, bytes], str]:
        return (rows[0].node, rows[0].data), rows[0].key

    def _decode(self, sender: str, data: bytes) -> list[SumRow]:
        row = decode(self.kind, data, sender, self._signer, int(self._context.unix_s() * 1000))
        return [] if row is None else [row]

    async def _disconnect(self, redis: RedisMessages) -> None:
        """Only close the connection. The next control process sends the last rows."""
        await redis.close()


class MinuteSums(SumHistory):
    """The traffic by the minute, kept for a day."""

    kind = "minutes"
    title = "the per-minute traffic history"
    polls = 5
    span_s = 60
    keep_s = 86_400
    bytes_max = 320_000_000


class HourSums(SumHistory):
    """The traffic by the hour, kept for 30 days."""

    kind = "hours"
    title = "the hourly traffic history"
    polls = 60
    span_s = 3600
    keep_s = KEEP_S
    bytes_max = 170_000_000
