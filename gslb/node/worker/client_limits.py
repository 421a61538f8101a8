"""Computes a worker's limits for connections and memory, and reports when it reaches them."""

import os
import resource

from gslb.common.limit_log import LimitLog
from gslb.common.telemetry import Counters
from gslb.http.client_address import parse_networks
from gslb.http.listeners.client_connections import ClientConnections, Scope
from gslb.model import Address, BuiltinLimit, Plan
from gslb.runtime.host_limits import memory_supplies
from gslb.runtime.shared_memory import Row

# An eighth of the file descriptors is reserved for links, logs, name lookups and the pipes of TCP
# connections.
SPARE_DESCRIPTOR_DIVISOR = 8
BUFFER_MEMORY_DIVISOR = 4  # a quarter of the host's memory is for the buffers of all workers
# The memory that one TLS handshake may need. OpenSSL takes 55 KiB for a small ClientHello, and
# 248 KiB for the largest. The data of the next step comes on top.
HANDSHAKE_BYTES = 288 * 1024
HANDSHAKES_MIN = 16
MEMORY_ASSUMED_BYTES = 4 << 30  # if /proc can't be read


def raise_descriptor_limit() -> None:
    """Raise the soft limit of open files to the hard limit.

    Only workers do this, because control's child processes may use select(2).
    """
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))


def client_connections_max() -> int:
    """Return half of the free descriptors, since each client may need a server connection, too."""
    descriptors, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    used = len(os.listdir("/proc/self/fd"))  # noqa: PTH208 - only their number counts
    return max(
        1, (descriptors * (SPARE_DESCRIPTOR_DIVISOR - 1) // SPARE_DESCRIPTOR_DIVISOR - used) // 2
    )


def dns_connections_max(*, shares_process: bool) -> int:
    """Return how many DNS clients over TCP the descriptors allow.

    Args:
        shares_process: The process also runs a front door, which may use all but the spare
            descriptors. Half of those are left for control.
    """
    if not shares_process:
        return client_connections_max()
    descriptors, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    return max(1, descriptors // SPARE_DESCRIPTOR_DIVISOR // 2)


def default_buffer_bytes(workers: int) -> int:
    """Return the default of `buffers.memory` for each of `workers` workers."""
    total_bytes = min((supply.total for supply in memory_supplies()), default=MEMORY_ASSUMED_BYTES)
    return int(total_bytes) // BUFFER_MEMORY_DIVISOR // workers


class ClientLimits:
    """Limits a worker's connections and TLS handshakes to what its descriptors and memory allow.

    Attributes:
        clients: Tracks and limits the worker's client connections.
        handshakes: Tracks and limits the connections that are in a TLS handshake.
        default_buffer_bytes: The memory for buffers, unless `buffers.memory` is configured.
        limit_log: Logs and counts the limits that are reached.
    """

    def __init__(self, row: Row, workers: int) -> None:
        self._row = row
        self._descriptor_limit = client_connections_max()
        self.default_buffer_bytes = default_buffer_bytes(workers)
        self.clients = ClientConnections(
            self._descriptor_limit, on_limit=self._report_connection_limit
        )
        self.handshakes = ClientConnections(on_limit=self._report_handshake_limit)
        self._counters = Counters(row.cells, {})
        self.limit_log = LimitLog()

    def configure(self, plan: Plan) -> None:
        """Compute the limits from the settings of a new Plan."""
        self._counters = Counters(self._row.cells, plan.counters)
        self.limit_log.configure(self._counters, at_edge=plan.balancer is None)
        balancer = plan.balancer or plan.forwarding.balancer
        memory_bytes = balancer.buffers.memory_bytes or self.default_buffer_bytes
        # Each connection may hold a whole request head. With TLS, an idle one needs about as much,
        # or twice that after large transfers.
        self.clients.capacity = min(
            self._descriptor_limit, memory_bytes // balancer.buffers.head_bytes
        )
        self.handshakes.capacity = max(HANDSHAKES_MIN, memory_bytes // HANDSHAKE_BYTES)
        self.clients.client_max = balancer.client_connections
        self.clients.trusted = parse_networks(balancer.trusted_proxies)
        self.handshakes.trusted = self.clients.trusted
        self.clients.probe_tokens = plan.probe_tokens

    def _report_handshake_limit(self, _scope: Scope, address: Address, _is_refused: bool) -> None:
        self.limit_log.reached(
            BuiltinLimit.BUFFER_MEMORY, client=str(address), handshakes=len(self.handshakes)
        )

    def _report_connection_limit(self, scope: Scope, address: Address, is_refused: bool) -> None:
        """Count and log a connection that was closed or refused at a limit."""
        result = "refused" if is_refused else "closed"
        self._counters.add(
            self._counters.index(
                "gslb_client_connections_limited_total", scope=scope, result=result
            )
        )
        if scope == "client":
            limit = BuiltinLimit.CLIENT_CONNECTIONS
        elif self.clients.capacity < self._descriptor_limit:
            limit = BuiltinLimit.BUFFER_MEMORY
        else:
            limit = BuiltinLimit.OPEN_FILES
        self.limit_log.reached(limit, client=str(address), connections=len(self.clients))
