"""Counts the active requests of all workers of a node, in shared memory.

This is used for servers with max_connections, and by algorithms that compare loads. Each worker
writes its counts, per server and in total (`ALL`), into its own cells, and reads those of the other
workers. Workers that check at the same moment may all admit the last request, so a limit can be
exceeded by up to workers - 1 requests.
"""

from collections.abc import Mapping, Sequence

from gslb.common.telemetry import Cells

ALL = ""  # stands for all servers, in place of an id


class InflightCounters:
    """The counters of one pool, as one worker sees them.

    A server without a cell is counted by each worker separately.

    Args:
        cells: This worker's cells.
        others: The cells of each other worker.
    """

    __slots__ = ("_cell_by_server", "_cells", "_others", "_slotless_cells")

    def __init__(self, cells: Cells, others: Sequence[Cells]) -> None:
        self._cells = cells
        self._others = others
        self._cell_by_server: Mapping[str, int] = {}  # by server id
        self._slotless_cells: Mapping[str, int] = {}

    @property
    def has_others(self) -> bool:
        """Whether the node has more than one worker."""
        return bool(self._others)

    def update(self, index: Mapping[str, int], slotless: Mapping[str, int] | None = None) -> None:
        """Set the index of each server's cells. Only the pool writes to these cells."""
        self._cell_by_server = index
        self._slotless_cells = slotless or {}

    def put(self, server_id: str, active: int) -> None:
        """Publish the number of this worker's active requests on the server."""
        index = self._cell_by_server.get(server_id)
        if index is not None:
            self._cells[index] = active

    def put_slotless(self, server_id: str, count: int) -> None:
        """Publish how many of these hold no slot."""
        index = self._slotless_cells.get(server_id)
        if index is not None:
            self._cells[index] = count

    def set(self, cell: int, value: int) -> None:
        """Write to any other cell of this worker."""
        self._cells[cell] = value

    def sum_others(self, cell: int) -> int:
        """Return the sum of this cell over the other workers."""
        total = 0
        for cells in self._others:
            total += cells[cell]
        return total

    def highest(self, cell: int) -> int:
        """Return the highest value of this cell in all workers, including this one."""
        highest = self._cells[cell]
        for cells in self._others:
            highest = max(highest, cells[cell])
        return highest

    def least_other(self, cell: int) -> int:
        """Return the lowest non-zero value of this cell in the other workers, or 0."""
        least = 0
        for cells in self._others:
            value = cells[cell]
            if value and (value < least or not least):
                least = value
        return least

    def find_other(self, cell: int, value: int) -> int | None:
        """Return the index of another worker that has this value in the cell, or None."""
        for index, cells in enumerate(self._others):
            if cells[cell] == value:
                return index
        return None

    def slotless_others(self, server_id: str) -> int:
        """Return how many of the `others` hold no slot."""
        index = self._slotless_cells.get(server_id)
        return self.sum_others(index) if index is not None else 0

    def others(self, server_id: str) -> int:
        """Return the number of the other workers' active requests on the server."""
        index = self._cell_by_server.get(server_id)
        return self.sum_others(index) if index is not None else 0


ALONE = InflightCounters([], ())  # until `share_inflight` is called
