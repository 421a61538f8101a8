"""Keeps one client from occupying a worker's memory, its disk or a pool's slots when they are scarce.

`common/fair_share.py` has the rules, and `http/listeners/client_connections.py` applies them to
connections.
"""

from collections import Counter, defaultdict
from collections.abc import Collection, Iterable
from typing import NamedTuple

from gslb.balancer.limits.buffers import BufferMemory, DiskQuota
from gslb.balancer.proxy.client_side import ClientSide
from gslb.balancer.proxy.phases import COLLECTING
from gslb.balancer.proxy.runtime import Runtime
from gslb.balancer.proxy.servers.pool import ProxyPool
from gslb.common.fair_share import Evictable, eviction_order
from gslb.http.sweeper import Sweep, surviving
from gslb.model import BuiltinLimit

CHECK_INTERVAL_S = 1.0
RESTRICTED_S = 10.0  # the largest holders of memory are refused for this long


class _Sample(NamedTuple):
    """The measurement of a request that holds memory, or waits for its client."""

    connection: ClientSide
    request_number: int
    client: bytes
    transit_bytes: int
    stalls_at: float | None


class ResourceGuard:
    """Protects the buffers and the server slots of one worker from greedy clients.

    The proxy calls `sweep` periodically. While a resource is scarce, the sweep closes stalled
    requests, and restricts the clients that hold too much memory. `refusing_limit` then refuses the
    new requests of these clients.

    Clients are identified by `client_address.client_key`.

    Args:
        runtime: The shared state of the worker's proxy.
        workers: The number of workers of the node, which share its disk and each pool's slots.
    """

    def __init__(self, runtime: Runtime, workers: int) -> None:
        self.memory = BufferMemory()
        self.disk = DiskQuota(workers)
        self.restricts_clients = False  # whether each request must pass `refusing_limit`
        self._runtime = runtime
        self._workers = workers
        self._checked_at = 0.0
        # The clients that held at least the average amount of memory when it was last exhausted.
        self._large_holders: set[bytes] = set()
        self._large_holders_until = 0.0

    # New requests

    def refusing_limit(self, client: bytes) -> BuiltinLimit | None:
        """Return the limit that refuses a new request of this client, if there is one."""
        if client in self._large_holders and self.memory.is_scarce:
            return BuiltinLimit.BUFFER_MEMORY
        return None

    # Running requests

    def sweep(self, connections: Collection[ClientSide], now: float) -> None:
        """Measure buffers and progress, and evict stalled requests where a resource is scarce."""
        # At the speed of a LAN, a second of uploads may be more than a small host's memory.
        is_urgent = self.memory.buffered_bytes > 2 * self.memory.limit_bytes
        if now - self._checked_at < CHECK_INTERVAL_S and not is_urgent:
            return
        self._checked_at = now
        self._runtime.sweeper.start(self._check, connections, now)

    def _check(self, connections: Collection[ClientSide], now: float) -> Sweep:
        samples: list[_Sample] = []
        uploaders = defaultdict[bytes, list[ClientSide]](list)
        for connection in surviving(connections):
            if connection.upload is not None:
                uploaders[connection.client_key()].append(connection)
                if connection.request.phase == COLLECTING:
                    with connection.contained():
                        connection.upload.sweep(now)
            transit_bytes = connection.transit_bytes()
            stalls_at = connection.observe_progress(now)
            if transit_bytes or stalls_at is not None:
                number = connection.request.number
                client = connection.client_key()
                samples.append(_Sample(connection, number, client, transit_bytes, stalls_at))
            yield

        holders: dict[ClientSide, int] = {}
        # The requests that wait for their client. Their `since` may be in the future.
        waiting: list[Evictable[ClientSide]] = []
        self.memory.transit_bytes = 0
        for connection, number, client, transit_bytes, stalls_at in samples:
            # The request may have ended since it was measured, and the next one isn't to blame.
            if connection not in connections or connection.request.number != number:
                continue
            self.memory.transit_bytes += transit_bytes
            holders[connection] = transit_bytes + connection.buffered_bytes()
            if stalls_at is not None:
                waiting.append(Evictable(connection, client, stalls_at))
        for pool, candidates in _by_limited_pool(waiting).items():
            self._free_slots(pool, candidates, now)
        self._free_servers(waiting)
        for of_client in uploaders.values():
            self._overflow_largest(of_client)
        self._free_disk(waiting, now)
        self._free_memory(waiting, holders, now)
        self.restricts_clients = bool(self._large_holders)

    def _free_slots(
        self, pool: ProxyPool, waiting: list[Evictable[ClientSide]], now: float
    ) -> None:
        """Evict stalled requests from a full pool: one for each queued request, but at least one."""
        stalled = [candidate for candidate in waiting if candidate.since <= now]
        # Sticky sessions may be queued for one server while others have free slots.
        queued = len(pool.queue) if pool.queue is not None else 0
        if queued or not pool.free_slots:
            evicted = eviction_order(stalled)[: max(1, queued)] or self._excess_downloads(
                pool, waiting
            )
            for candidate in evicted:
                self._evict(candidate.work, BuiltinLimit.SERVER_SLOTS, pool=pool.name)

    def _excess_downloads(
        self, pool: ProxyPool, waiting: list[Evictable[ClientSide]]
    ) -> list[Evictable[ClientSide]]:
        """Return the downloads with which one client exceeds this worker's share of stream slots.

        A client could otherwise use up its disk space, and then hold all slots by reading slowly.
        """
        by_client = defaultdict[bytes, list[Evictable[ClientSide]]](list)
        for candidate in sorted(waiting, key=lambda one: one.work.request.number):
            backlog = candidate.work.writer.backlog
            if backlog is not None and backlog.is_at_limit:
                by_client[candidate.client].append(candidate)
        share = max(1, pool.streams.size // self._workers)
        return [newer for own in by_client.values() for newer in own[share:]]

    def _free_servers(self, waiting: list[Evictable[ClientSide]]) -> None:
        """Evict the downloads that hold a server whose checks time out, if their client lacks disk.

        A client could otherwise use up its share, and then occupy all workers of the server by
        reading slowly. Without `max_connections`, only the checks show that workers are scarce.

        On a full disk, everybody's share is used up, even that of a client without a file. So each
        client keeps its oldest download, unless it has filled the disk itself.
        """
        # The clients that may keep no further download.
        exhausted = {one.client for one in waiting if self.disk.holds_most(one.client)}
        for candidate in sorted(waiting, key=lambda one: one.work.request.number):
            request = candidate.work.request
            pool, server, backlog = request.pool, request.server, request.writer.backlog
            if pool is None or server is None or server.id not in pool.timing_out:
                continue
            needs_worker = pool.state.pool.stream_slots != "none"
            if not needs_worker or backlog is None or not backlog.is_at_share:
                continue
            if candidate.client in exhausted:
                limit = BuiltinLimit.BLOCKING_DOWNLOADS
                self._evict(candidate.work, limit, pool=pool.name, server=server.id)
            exhausted.add(candidate.client)

    def _overflow_largest(self, connections: list[ClientSide]) -> None:
        """Stream the largest upload of a client that lacks disk space, unless it streams one already.

        Its uploads would otherwise wait for each other. If all were streamed, any client could
        occupy the servers by using up its share.
        """
        uploads = {one: one.upload for one in connections if one.upload and one.request.body_left}
        if not any(one.lacks_disk_space for one in uploads):
            return
        streamed = next((one for one, upload in uploads.items() if upload.has_overflowed), None)
        if streamed is None:
            buffered = (one for one in uploads if one.request.phase == COLLECTING)
            largest = max(buffered, key=ClientSide.file_bytes)
            with largest.contained():
                uploads[largest].overflow()
        elif streamed.waits_since is not None:  # it has stalled, and the others keep their files
            self._evict(streamed, BuiltinLimit.BUFFER_DISK)

    def _free_disk(self, waiting: list[Evictable[ClientSide]], now: float) -> None:
        """Evict stalled requests with temporary files, if another body has lacked space."""
        if wanted_bytes := self.disk.take_wanted_bytes():
            weighted = [one._replace(amount=one.work.file_bytes()) for one in waiting]
            stalled = [one for one in weighted if one.amount and one.since <= now]
            self._evict_bytes(stalled, wanted_bytes, BuiltinLimit.BUFFER_DISK)

    def _free_memory(
        self,
        waiting: list[Evictable[ClientSide]],
        holders: dict[ClientSide, int],
        now: float,
    ) -> None:
        """Restrict the largest holders of memory, and evict requests while it is scarce."""
        memory = self.memory
        if memory.is_exhausted:
            self._large_holders = _large_holders(holders)
            self._large_holders_until = now + RESTRICTED_S
        elif now >= self._large_holders_until:
            self._large_holders = set()
        if not memory.is_scarce:
            return
        stalled: list[Evictable[ClientSide]] = []
        progressing: list[Evictable[ClientSide]] = []
        for one in waiting:
            is_stalled = one.since <= now or one.work.lacks_disk_space
            (stalled if is_stalled else progressing).append(one._replace(amount=holders[one.work]))
        freed_bytes = self._evict_bytes(stalled, memory.excess_bytes, BuiltinLimit.BUFFER_MEMORY)
        # This is the only case in which slow transfers are closed, too. Otherwise the kernel would
        # kill the worker with all of them.
        overdrawn_bytes = memory.used_bytes - memory.limit_bytes - freed_bytes
        self._evict_bytes(progressing, overdrawn_bytes, BuiltinLimit.BUFFER_MEMORY)

    def _evict_bytes(
        self, candidates: list[Evictable[ClientSide]], wanted_bytes: int, limit: BuiltinLimit
    ) -> int:
        """Evict requests until more than `wanted_bytes` are freed. Return the freed bytes."""
        if wanted_bytes < 0:
            return 0
        freed_bytes = 0
        for candidate in eviction_order(candidates):
            freed_bytes += candidate.amount
            self._evict(candidate.work, limit)
            if freed_bytes > wanted_bytes:
                break
        return freed_bytes

    def _evict(self, connection: ClientSide, limit: BuiltinLimit, **details: str) -> None:
        self._runtime.limit_log.reached(
            limit, client=connection.client_address().decode(), **details
        )
        connection.abort()


def _by_limited_pool(
    candidates: Iterable[Evictable[ClientSide]],
) -> dict[ProxyPool, list[Evictable[ClientSide]]]:
    """Group by pool the requests that hold a slot of a server with `max_connections`."""
    by_pool: defaultdict[ProxyPool, list[Evictable[ClientSide]]] = defaultdict(list)
    for candidate in candidates:
        request = candidate.work.request
        pool = request.pool
        if request.server is None or pool is None:
            continue
        if pool.slots and not pool.streams.has_released_slot(request):
            by_pool[pool].append(candidate)
    return by_pool


def _large_holders(holders: dict[ClientSide, int]) -> set[bytes]:
    """Return the clients that hold at least the average amount of memory."""
    by_client: Counter[bytes] = Counter()
    for connection, size_bytes in holders.items():
        by_client[connection.client_key()] += size_bytes
    total_bytes = by_client.total()
    return {
        client
        for client, size_bytes in by_client.items()
        if size_bytes * len(by_client) >= total_bytes
    }
