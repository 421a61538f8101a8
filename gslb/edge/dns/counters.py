"""The counters of the DNS server, in the worker's row of the scoreboard."""

from gslb.common.metrics import DROPS, UPDATE_RESULTS
from gslb.common.telemetry import Counters
from gslb.edge.dns.wire import NOERROR, RCODES

SCRATCH_CELL = 0  # a cell that is never read (gslb.common.telemetry.SCRATCH_CELLS)


class QueryCounters:
    """Counts the queries and answers of one DNS worker, for the metrics.

    Each counter is a cell in shared memory, and this class holds the indexes of these cells. To
    keep the fast path cheap, ordinary answers aren't counted one by one. Only the exceptions are,
    such as errors and dropped packets. After each batch of packets, `settle` counts the remaining
    ones as NOERROR.

    Attributes:
        connections: The number of open TCP connections.
    """

    def __init__(self, counters: Counters) -> None:
        self.connections = 0
        # How many packets of the current batch `settle` must not count as NOERROR.
        self._counted_in_batch = 0
        self.bind_metrics(counters)

    def bind_metrics(self, counters: Counters) -> None:
        """Look up the cells in `counters`, and use them from now on. Called for each new Plan.

        The connection gauge is set at once, since a crashed worker may have left an old value.
        """
        index = counters.index
        self._cells = counters.cells
        self._query_cells = {
            transport: index("gslb_dns_queries_total", transport=transport)
            for transport in ("udp", "tcp")
        }
        self._rcode_cells = {
            code: index("gslb_dns_answers_total", rcode=name) for code, name in RCODES.items()
        }
        self._update_cells = {
            name: index("gslb_dns_updates_total", result=name) for name in UPDATE_RESULTS
        }
        self._drop_cells = {
            reason: index("gslb_dns_dropped_total", reason=reason) for reason in DROPS
        }
        self._slow_path_cell = index("gslb_dns_slow_path_total")
        self._transfers_cell = index("gslb_dns_transfers_total")
        self._truncated_cell = index("gslb_dns_truncated_total")
        self._cache_entries_cell = index("gslb_dns_cache_entries")
        self._evictions_cell = index("gslb_dns_cache_evictions_total")
        self._connections_cell = index("gslb_dns_tcp_connections")
        self._cells[self._connections_cell] = self.connections

    def count_slow_path(self) -> None:
        """Count a packet that is parsed in full."""
        self._cells[self._slow_path_cell] += 1

    def count_transfer(self) -> None:
        self._cells[self._transfers_cell] += 1

    def dropped(self, reason: str) -> None:
        """Count a packet that gets no answer."""
        self._counted_in_batch += 1
        self._cells[self._drop_cells[reason]] += 1

    def forwarded(self) -> None:
        """Count an update or a refused signed query. `updated` counts its answer later."""
        self._counted_in_batch += 1

    def updated(self, rcode: int, result: str) -> None:
        """Count the answer to an update, which may belong to an earlier batch.

        Args:
            rcode: The RCODE in the header.
            result: The name of the RCODE, or of the TSIG error.
        """
        self._cells[self._rcode_cells[rcode]] += 1
        self._cells[self._update_cells[result]] += 1

    def unsent(self, count: int = 1) -> None:
        """Count answers that the socket refused to send."""
        self._cells[self._drop_cells["send_failed"]] += count

    def overflowed(self, packets: int, *, is_known: bool) -> None:
        """Count packets that were never read, because the queue of their socket was full."""
        self._cells[self._drop_cells["overload_known" if is_known else "overload"]] += packets

    def truncated(self) -> None:
        """Count an answer with the TC flag, which makes the client retry over TCP."""
        self._cells[self._truncated_cell] += 1

    def answered(self, rcode: int) -> None:
        """Count an answer of the slow path. NOERROR is left to `settle`."""
        if rcode != NOERROR:
            self._counted_in_batch += 1
            self._cells[self._rcode_cells[rcode]] += 1

    def evicted(self, entries: int) -> None:
        """Count cache entries that were dropped at a size limit."""
        self._cells[self._evictions_cell] += entries

    def connected(self, change: int) -> None:
        """Count TCP connections: `change` is 1 for a new one, and -1 for a closed one."""
        self.connections += change
        self._cells[self._connections_cell] = self.connections

    def settle(self, transport: str, received: int, entries: int) -> None:
        """Count a batch of `received` packets, and set the number of cache entries.

        All packets that no other method has counted are counted as answered with NOERROR.
        """
        cells = self._cells
        cells[self._query_cells[transport]] += received
        cells[self._rcode_cells[NOERROR]] += received - self._counted_in_batch
        cells[self._cache_entries_cell] = entries
        self._counted_in_batch = 0
