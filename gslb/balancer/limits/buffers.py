"""Accounts for the memory and the disk space of buffered bodies."""

from collections import Counter

from gslb.common.fair_share import HELD_PER_FREE, exceeds_share
from gslb.model import Buffers, BuiltinLimit

MEMORY_DEFAULT_BYTES = 1 << 30  # until the worker has measured its host


class BufferMemory:
    """Accounts for the memory that request and response bodies occupy in one worker.

    Attributes:
        limit_bytes: The limit for all bodies together, from the setting `buffers.memory`.
        body_bytes_max: How much of one body stays in memory, from the setting `buffers.body`.
        buffered_bytes: The memory of the buffered bodies.
        transit_bytes: What waits to be written to slow clients and servers, as last measured.
    """

    def __init__(self) -> None:
        self.limit_bytes = MEMORY_DEFAULT_BYTES
        self.body_bytes_max = Buffers().body_bytes
        self.buffered_bytes = 0
        self.transit_bytes = 0

    @property
    def used_bytes(self) -> int:
        return self.buffered_bytes + self.transit_bytes

    @property
    def excess_bytes(self) -> int:
        """The use beyond half of the limit. The other half is reserved for streamed bodies."""
        return self.used_bytes - self.limit_bytes // 2

    @property
    def is_scarce(self) -> bool:
        """Whether at least half of the memory is in use."""
        return self.excess_bytes >= 0

    @property
    def is_exhausted(self) -> bool:
        return self.used_bytes >= self.limit_bytes

    @property
    def spool_bytes_max(self) -> int:
        """How much of one body may stay in memory now.

        Bodies go to the disk well before memory is scarce, which would close stalled requests.
        """
        return self.body_bytes_max if self.used_bytes < self.limit_bytes // 4 else 0


class DiskQuota:
    """Accounts for the temporary files of one of `workers` workers, by `client_key`.

    Attributes:
        limit_bytes: The limit for all files together, from the setting `buffers.disk`.
        file_bytes_max: That for one of them, from the setting `buffers.file`.
        has_run_short: Whether a body has lacked space since `take_wanted_bytes`.
    """

    def __init__(self, workers: int) -> None:
        self.limit_bytes = Buffers().disk_bytes
        self.file_bytes_max = Buffers().file_bytes
        self.used_bytes = 0
        self.has_run_short = False
        self._workers = workers
        self._held_bytes: Counter[bytes] = Counter()

    def refusing_limit(self, client: bytes, file_bytes: int) -> BuiltinLimit | None:
        """Return the limit that keeps a client's file of this size from growing, if there is one."""
        if file_bytes >= self.file_bytes_max:
            return BuiltinLimit.BUFFERED_BODY
        if exceeds_share(self._held_bytes[client], self.limit_bytes - self.used_bytes):
            return BuiltinLimit.BUFFER_DISK
        return None

    def holds_most(self, client: bytes) -> bool:
        """Whether a client's files are larger than those of all others together."""
        return 2 * self._held_bytes[client] > self.used_bytes

    def free_bytes_min(self, client: bytes) -> int:
        """Return the free space that the disk must have for a client's file to grow.

        The node saves its state on the same disk, so the workers together leave as much free as
        they take. Each client has the same share of that as of `limit_bytes`.
        """
        return self._workers * (self.used_bytes + self._held_bytes[client] // HELD_PER_FREE)

    def take_wanted_bytes(self) -> int:
        """Return how much space stalled requests should give up now."""
        has_run_short, self.has_run_short = self.has_run_short, False
        return self.used_bytes // 2 if has_run_short else 0

    def charge(self, client: bytes, size_bytes: int) -> None:
        """Count space for a client, or return it if the size is negative."""
        self.used_bytes += size_bytes
        self._held_bytes[client] += size_bytes
        if not self._held_bytes[client]:
            del self._held_bytes[client]
