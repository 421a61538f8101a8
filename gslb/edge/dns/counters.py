"""The counters of the DNS server, in the worker's row of the scoreboard."""

from __future__ import annotations

from gslb.common.metrics import UPDATE_RESULTS
from gslb.common.telemetry import Counters
from gslb.edge.dns.wire import NOERROR, RCODES

SCRATCH_CELL = 0  # a cell that is never read (gslb.common.telemetry.SCRATCH_CELLS)


class QueryCounters:
    """Counts queries and answers.

    The fast path doesn't count single packets here: `settle` does so once for each batch.
    """

    def __init__(self, counters: Counters) -> None:
        self.connections = 0
        self._unusual = 0  # packets of this batch that `settle` must not count as NOERROR
        self.count_into(counters)

    def count_into(self, counters: Counters) -> None:
        """Use other cells from now on.

        The connection gauge is set at once, since a crashed worker may have left an old value.
        """
        index = counters.index
        self._cells = counters.cells
        self._received = {
            transport: index("gslb_dns_queries_total", transport=transport)
            for transport in ("udp", "tcp")
        }
        self._rcodes = {
            code: index("gslb_dns_answers_total", rcode=name) for code, name in RCODES.items()
        }
        self._updates = {
            name: index("gslb_dns_updates_total", result=name) for name in UPDATE_RESULTS
        }
        self._drops = {
            reason: index("gslb_dns_dropped_total", reason=reason)
            for reason in ("response", "short", "send_failed", "error")
        }
        self._slow = index("gslb_dns_slow_path_total")
        self._truncated = index("gslb_dns_truncated_total")
        self._entries = index("gslb_dns_cache_entries")
        self._evictions = index("gslb_dns_cache_evictions_total")
        self._connections = index("gslb_dns_tcp_connections")
        self._cells[self._connections] = self.connections

    def slow_call(self) -> None:
        """Count a packet that is parsed in full."""
        self._cells[self._slow] += 1

    def dropped(self, reason: str) -> None:
        """Count a packet that gets no answer."""
        self._unusual += 1
        self._cells[self._drops[reason]] += 1

    def forwarded(self) -> None:
        """Count an update or a refused signed query. `updated` counts its answer later."""
        self._unusual += 1

    def updated(self, rcode: int, result: str) -> None:
        """Count the answer to an update, which may belong to an earlier batch.

        Args:
            rcode: The RCODE in the header.
            result: The name of the RCODE, or of the TSIG error.
        """
        self._cells[self._rcodes[rcode]] += 1
        self._cells[self._updates[result]] += 1

    def unsent(self) -> None:
        self._cells[self._drops["send_failed"]] += 1

    def truncated(self) -> None:
        self._cells[self._truncated] += 1

    def answered(self, rcode: int) -> None:
        """Count an answer of the slow path. NOERROR is left to `settle`."""
        if rcode != NOERROR:
            self._unusual += 1
            self._cells[self._rcodes[rcode]] += 1

    def evicted(self, entries: int) -> None:
        """Count cache entries that were dropped at a size limit."""
        self._cells[self._evictions] += entries

    def connected(self, change: int) -> None:
        """Count TCP connections: `change` is 1 for a new one, and -1 for a closed one."""
        self.connections += change
        self._cells[self._connections] = self.connections

    def settle(self, transport: str, received: int, entries: int) -> None:
        """Count a batch of `received` packets, and set the number of cache entries.

        All packets that no other method has counted are counted as answered with NOERROR.
        """
        cells = self._cells
        cells[self._received[transport]] += received
        cells[self._rcodes[NOERROR]] += received - self._unusual
        cells[self._entries] = entries
        self._unusual = 0
