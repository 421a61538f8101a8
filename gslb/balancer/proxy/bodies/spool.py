"""Keeps a body between a fast side and a slow one: in memory first, and then in a temporary file.

A `Spool` cuts its body into numbered blocks. Each is either in memory or in the file:

    discarded │ in the file │ in memory │ the tail, which is shorter than a block
                  ▲ `read`                   ▲ `append`

The file has no name, so the kernel frees it even if the worker is killed. Only threads wait for it: the
event loop reads a block itself only if that is in the page cache. A block stays in memory until its
write has succeeded, so a disk that is full, read-only or slow loses nothing: the spool merely
`is_full`, and its owner stops reading from the fast side.

The place of a discarded block is used again. A full spool thus takes a new block for each one that
is read. If it waited until the file is empty, a server would be kept waiting for as long as its
client needs for a gigabyte, and would give up.
"""

import asyncio
import errno
import os
import tempfile
from collections.abc import Callable, Iterable, Sequence
from functools import partial
from pathlib import Path
from typing import IO, Protocol

from gslb.balancer.limits.buffers import BufferMemory, DiskQuota
from gslb.balancer.proxy.runtime import Runtime
from gslb.common.host_errors import describe_os_error
from gslb.common.tasks import Contained, SerialExecutor
from gslb.http.client_address import client_key
from gslb.http.scheduler import get_scheduler
from gslb.model import BuiltinLimit

# Each block costs system calls, and each body keeps half a block in memory.
BLOCK_BYTES = 131_072
CACHED_BLOCKS_MAX = 8  # a body reads so many from the page cache, and then lets others have a turn
# Switching to a thread and back costs more than writing a block. So blocks wait this long for
# others, unless they are about to fill the body's memory.
GATHER_S = 0.02
SLOW_DISK_S = 5.0  # if no write ends for this long, new ones stop until the pending ones are done
RETRY_S = 1.0  # after a failed write, the file doesn't try to grow for this long
FULL_DISK_BYTES = 64 << 20  # a disk with less free space is full, whatever a client's share is

_NOWAIT = getattr(os, "RWF_NOWAIT", 0)  # a Python that was built for an old glibc lacks it
_read_buffer = bytearray(BLOCK_BYTES)  # used by one spool at a time


class SpoolStorage:
    """The memory and the disk that the spools of one worker share.

    Args:
        runtime: The shared state of the worker's proxy.
        memory: Its memory for bodies.
        quota: Its disk space for them.
        directory: The place for temporary files; None for that of the system.

    Attributes:
        late_writes: The number of writes that have exceeded SLOW_DISK_S, and are still pending.
        ended_writes: The number of all that have ended.
    """

    def __init__(
        self, runtime: Runtime, memory: BufferMemory, quota: DiskQuota, directory: Path | None
    ) -> None:
        self.runtime = runtime
        self.memory = memory
        self.directory = directory
        self.quota = quota
        self.late_writes = 0
        self.ended_writes = 0
        # Reads usually come from the page cache, and must not wait while the kernel throttles writes.
        self.write_thread = SerialExecutor("spool-write")
        self.read_thread = SerialExecutor("spool-read")


class SpoolOwner(Protocol):
    """The request whose body a Spool keeps."""

    def contained(self) -> Contained: ...

    def crashed(self) -> None:
        """Called if a part of the body is lost. The rest must not look complete."""


class Spool:
    """One buffered body. No method blocks. Call `close` to return its memory and its file.

    Args:
        storage: The worker's.
        owner: The request.
        client: The address of its client.
        on_change: Called when `read`, `is_full` or `is_writing` may have a new result.

    Attributes:
        size_bytes: All that was appended.
        memory_bytes: The memory that it is charged for.
        file_bytes: The same for the disk; 0 while all of it is in memory.
    """

    def __init__(
        self, storage: SpoolStorage, owner: SpoolOwner, client: bytes, on_change: Callable[[], None]
    ) -> None:
        self._storage = storage
        self._owner = owner
        self._client = client
        self._on_change: Callable[[], None] | None = on_change  # None once it is closed
        self.size_bytes = 0
        self.memory_bytes = 0
        self._position = 0  # of `read`

        self._first_block = 0  # those before it are discarded
        self._in_memory: dict[int, bytes | bytearray] = {}  # by number
        self._in_file: dict[int, int] = {}  # the offsets, by number
        self._tail = bytearray()

        self._file = _TemporaryFile(storage.directory)
        self.file_bytes = 0
        self._free_offsets: list[int] = []
        self._grows_from = 0.0  # see RETRY_S
        self._exceeds_share = False  # at its last attempt to grow
        self._writing: dict[int, int] = {}  # like `_in_file`, for the pending write
        self._gather_timer: asyncio.TimerHandle | None = None
        self._is_write_late = False
        self._is_loading = False  # it waits for a thread, or for its next turn
        self._cached_blocks = 0  # that were read since its last such turn
        self._loaded: dict[int, bytes] = {}  # at most one block, until it is read
        self._has_reported = False

    @property
    def unread_bytes(self) -> int:
        return self.size_bytes - self._position

    @property
    def is_full(self) -> bool:
        """Whether it has more in memory than it should, so that no more should be appended now."""
        size_bytes = len(self._in_memory) * BLOCK_BYTES + len(self._tail)
        return bool(self._in_memory) and size_bytes > self._storage.memory.spool_bytes_max

    @property
    def is_at_limit(self) -> bool:
        """Whether it is full because its file can't grow."""
        return self._has_reported and self.is_full

    @property
    def is_at_share(self) -> bool:
        """Whether it is full because its client may have no more of a disk that works."""
        return self._exceeds_share and self.is_full

    @property
    def is_writing(self) -> bool:
        """Whether it expects to have room again soon, even if nothing is read."""
        return bool(self._writing) and not self._is_write_late

    def append(self, pieces: Iterable[bytes | memoryview]) -> None:
        """Add to the end of the body, in memory. This always succeeds. Call `spill` afterwards."""
        for piece in pieces:
            rest = memoryview(piece)
            while rest:
                part = rest[: BLOCK_BYTES - len(self._tail)]
                rest = rest[len(part) :]
                self._tail += part
                self.size_bytes += len(part)
                if len(self._tail) == BLOCK_BYTES:
                    self._in_memory[self.size_bytes // BLOCK_BYTES - 1] = self._tail
                    self._tail = bytearray()
        self._charge_memory()

    def read(self) -> bytes:
        """Return the next part; b"" at the end, and while it is being loaded from the file."""
        number, start = divmod(self._position, BLOCK_BYTES)
        if number not in self._in_file:
            data = bytes(memoryview(self._in_memory.get(number, self._tail))[start:])
        else:
            data = (self._loaded.pop(number, None) or self._load(number))[start:]
        self._position += len(data)
        return data

    def parts_in_memory(self) -> list[bytes | bytearray]:
        """Return the whole body of a spool that has no file, without copying it."""
        return [*self._in_memory.values(), self._tail]

    def rewind(self) -> None:
        """Let `read` begin again. Nothing may have been discarded."""
        assert not self._first_block
        self._position = 0

    def discard_read(self) -> None:
        """Make room by forgetting the blocks that were read."""
        while self._first_block < self._position // BLOCK_BYTES:
            if self._in_memory.pop(self._first_block, None) is None:
                self._free_offsets.append(self._in_file.pop(self._first_block))
            self._first_block += 1
        self._charge_memory()

    def close(self) -> None:
        """Forget the body. May be called again."""
        self._on_change = None
        self._stop_gathering()
        self._position = self.size_bytes
        self._in_memory = {}
        self._in_file = {}
        self._loaded = {}
        self._tail = bytearray()
        self._charge_memory()

        # While a thread uses the descriptor, its number must not go to another file. The end of
        # that job calls this method again.
        if not self._writing and not self._is_loading:
            self._charge_file(-self.file_bytes)
            if (file := self._file.detach()) is not None:
                self._storage.runtime.loop.run_in_executor(self._storage.write_thread, file.close)

    def spill(self) -> None:
        """Begin to move blocks to the file, if the memory is full or the reader is far behind."""
        if self._writing or not (self.is_full or (self._in_file and self._in_memory)):
            return
        storage = self._storage
        if self.is_full or 2 * self.memory_bytes >= storage.memory.spool_bytes_max:
            self._write()
        elif self._gather_timer is None:
            self._gather_timer = storage.runtime.loop.call_later(GATHER_S, self._write_gathered)

    def _stop_gathering(self) -> None:
        if self._gather_timer is not None:
            self._gather_timer.cancel()
            self._gather_timer = None

    def _write_gathered(self) -> None:
        with self._owner.contained():
            self._write()

    def _write(self) -> None:
        self._stop_gathering()
        storage = self._storage
        if storage.late_writes:
            self._report_slow_disk()
            return

        old_file_bytes = self.file_bytes
        offsets = dict(zip(self._in_memory, iter(self._allocate, None), strict=False))
        if not offsets:
            return
        blocks = [(offset, self._in_memory[number]) for number, offset in offsets.items()]
        grows = self.file_bytes > old_file_bytes
        free_bytes_min = storage.quota.free_bytes_min(client_key(self._client)) if grows else 0

        loop = storage.runtime.loop
        job = loop.run_in_executor(storage.write_thread, self._file.write, blocks, free_bytes_min)
        self._writing = offsets
        self._watch_write()
        job.add_done_callback(partial(self._write_ended, old_file_bytes))

    def _allocate(self) -> int | None:
        """Return an offset for a block, or None if the file has none free and can't grow."""
        if self._free_offsets:
            return self._free_offsets.pop()
        if self._storage.runtime.now < self._grows_from:
            return None
        offset = self.file_bytes
        limit = self._storage.quota.refusing_limit(client_key(self._client), offset)
        if limit is not None:
            self._exceeds_share = limit is BuiltinLimit.BUFFER_DISK
            self._storage.quota.has_run_short |= self._exceeds_share
            self._report(limit)
            return None
        self._charge_file(BLOCK_BYTES)
        return offset

    def _watch_write(self) -> None:
        storage = self._storage
        loop = storage.runtime.loop
        self._timer = loop.call_later(SLOW_DISK_S, self._write_is_late, storage.ended_writes)

    def _write_is_late(self, ended_writes: int) -> None:
        if ended_writes != self._storage.ended_writes:  # a backlog, which any client can cause
            self._watch_write()
            return
        self._is_write_late = True
        self._storage.late_writes += 1
        self._report_slow_disk()
        self._notify()

    def _write_ended(self, old_file_bytes: int, job: asyncio.Future[None]) -> None:
        self._timer.cancel()
        self._storage.ended_writes += 1
        if self._is_write_late:
            self._is_write_late = False
            self._storage.late_writes -= 1
        offsets = self._writing
        self._writing = {}

        error = job.exception()
        self._exceeds_share = isinstance(error, _ShareExceeded)
        if error is not None:
            # The old offsets are given up, too. They may be what has failed, again and again.
            self._charge_file(old_file_bytes - self.file_bytes)
            self._grows_from = self._storage.runtime.now + RETRY_S
            self._storage.quota.has_run_short = True
            self._report(BuiltinLimit.TEMPORARY_FILE, error=_describe(error))
        else:
            for number, offset in offsets.items():
                if self._in_memory.pop(number, None) is None:  # it was discarded meanwhile
                    self._free_offsets.append(offset)
                else:
                    self._in_file[number] = offset
        self._charge_memory()
        self._notify()

    def _load(self, number: int) -> bytes:
        """Return a block of the file if it can be had at once. Otherwise `on_change` will follow."""
        if self._is_loading:
            return b""
        offset = self._in_file[number]
        if self._cached_blocks == CACHED_BLOCKS_MAX:
            get_scheduler().transfers.submit(self._next_turn)
        elif block := self._file.read_cached(offset):
            self._cached_blocks += 1
            return block
        else:
            storage = self._storage
            job = storage.runtime.loop.run_in_executor(storage.read_thread, self._file.read, offset)
            job.add_done_callback(partial(self._load_ended, number))
        self._is_loading = True
        return b""

    def _next_turn(self) -> None:
        self._is_loading = False
        self._cached_blocks = 0
        self._notify()

    def _load_ended(self, number: int, job: asyncio.Future[bytes]) -> None:
        self._is_loading = False
        if (error := job.exception()) is None:
            self._loaded = {number: job.result()}
        elif self._on_change is not None:
            self._has_reported = False
            self._report(BuiltinLimit.TEMPORARY_FILE, error=f"a body is lost: {_describe(error)}")
            self._owner.crashed()
        self._notify()

    def _notify(self) -> None:
        if self._on_change is None:
            self.close()
        else:
            with self._owner.contained():
                self._on_change()

    def _charge_memory(self) -> None:
        # A pending write keeps its blocks in memory, even if they were discarded.
        discarded = sum(number not in self._in_memory for number in self._writing)
        size_bytes = (len(self._in_memory) + discarded) * BLOCK_BYTES + len(self._tail)
        self._storage.memory.buffered_bytes += size_bytes - self.memory_bytes
        self.memory_bytes = size_bytes

    def _charge_file(self, size_bytes: int) -> None:
        if size_bytes:
            self.file_bytes += size_bytes
            self._storage.quota.charge(client_key(self._client), size_bytes)

    def _report_slow_disk(self) -> None:
        self._report(BuiltinLimit.TEMPORARY_FILE, error=f"a write takes over {SLOW_DISK_S:g} s")

    def _report(self, limit: BuiltinLimit, **details: str) -> None:
        """Report the first limit of this body. A full spool reaches it again with each block."""
        if not self._has_reported:
            self._has_reported = True
            self._storage.runtime.limit_log.reached(limit, client=self._client.decode(), **details)


class _ShareExceeded(OSError):
    """The disk has space, but not for this client: see `DiskQuota.free_bytes_min`."""


class _TemporaryFile:
    """An unlinked file, which the first write creates. `write` and `read` block, or raise OSError."""

    __slots__ = ("_directory", "_file")

    def __init__(self, directory: Path | None) -> None:
        self._directory = directory
        self._file: IO[bytes] | None = None

    def write(self, blocks: Sequence[tuple[int, bytes | bytearray]], free_bytes_min: int) -> None:
        """Write blocks at their offsets, provided that the disk has this much free space."""
        if self._file is None:
            self._file = tempfile.TemporaryFile(buffering=0, dir=self._directory)  # noqa: SIM115 - see `detach`
        descriptor = self._file.fileno()
        disk = os.fstatvfs(descriptor)
        free_bytes = disk.f_bavail * disk.f_frsize
        if free_bytes < free_bytes_min:
            error = OSError if free_bytes < FULL_DISK_BYTES else _ShareExceeded
            raise error("bodies may take only half of the free space: enlarge the disk")
        for offset, block in blocks:
            if os.pwrite(descriptor, block, offset) != len(block):
                raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    def read(self, offset: int) -> bytes:
        assert self._file is not None
        block = os.pread(self._file.fileno(), BLOCK_BYTES, offset)
        if len(block) != BLOCK_BYTES:
            raise OSError("the file is shorter than what was written")
        return block

    def read_cached(self, offset: int) -> bytes:
        """Return a block without blocking; b"" if it isn't in the page cache, or on any error.

        Not every file system can do this (RWF_NOWAIT in preadv2(2)). `read` then finds the block,
        or the error.
        """
        assert self._file is not None
        try:
            size = _NOWAIT and os.preadv(self._file.fileno(), (_read_buffer,), offset, _NOWAIT)
        except OSError, NotImplementedError:
            return b""
        return bytes(_read_buffer) if size == BLOCK_BYTES else b""

    def detach(self) -> IO[bytes] | None:
        """Return the open file, if there is one, for the caller to close."""
        file, self._file = self._file, None
        return file


def _describe(error: BaseException) -> str:
    return describe_os_error(error) if isinstance(error, OSError) else repr(error)
