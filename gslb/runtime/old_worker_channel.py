"""The messages between control and the old workers of a region node, after a restart in place.

An old worker may carry a database connection for an hour, so it must still learn which servers are
up, which region leads, and what is paused. It can't have a link to the new control: links carry
pickles, and after an upgrade the two run different versions. So they exchange JSON through the
memory file of the OldWorkerTable, behind its rows:

    the table │ one OldWorkerStatus │ an OldWorkerReport for each row

Each message has one writer, and replaces the previous one, so no process waits for another. The
file is sparse. Later versions may add fields to the messages, but must keep the existing ones.
"""

import contextlib
import os
import struct
import zlib
from collections.abc import Mapping
from dataclasses import dataclass, field

from gslb.common.json_documents import adapter_of, dumps
from gslb.model import Leadership, Pool, ServerKey, State
from gslb.model.pauses import Pause, PauseCounts
from gslb.runtime.old_worker_table import TABLE_BYTES, OldWorkerTable

STATUS_BYTES = 16 << 20  # room for 100,000 servers
REPORT_BYTES = 1 << 20  # room for thousands of paused services
_HEADER = struct.Struct("=dII")  # the time of the last write, and the length and CRC of the JSON


@dataclass(frozen=True, slots=True)
class OldWorkerStatus:
    """The fields of the Status that an old worker needs.

    `addresses` has the servers of the new Plan, which may differ from those of the worker's.
    `fail_open` and `keep_open` have the servers with those `ServerFlags`, in the form that earlier
    versions read: all values are true.
    """

    addresses: Mapping[str, tuple[str, int]]
    servers: Mapping[str, State]
    fail_open: Mapping[str, bool]
    keep_open: Mapping[str, bool]
    leaders: Mapping[str, Leadership]
    paused: Mapping[str, Pause]
    # These decide when TCP clients must leave the region.
    regions: Mapping[str, State] = field(default_factory=dict)
    held: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    draining: bool = False
    session_share: float = 1.0


@dataclass(frozen=True, slots=True)
class OldWorkerReport:
    """Shows that an old worker can read the status.

    Attributes:
        pauses: Its counts, by the id of a pause.
        internal_connections: Those of the application itself (tcp/drain.py), by pool.
    """

    pid: int
    pauses: Mapping[str, PauseCounts]
    internal_connections: Mapping[str, int] = field(default_factory=dict)


class Mailbox[T]:
    """One process's view of the place for a message.

    Attributes:
        written_at: When the result of `read` was last written, on the monotonic clock.
    """

    def __init__(self, kind: type[T], descriptor: int, offset: int) -> None:
        self._kind = kind
        self._descriptor = descriptor
        self._offset = offset
        self._message: T | None = None
        self._length_and_crc = 0, 0
        self.written_at = 0.0

    def write(self, message: T, now: float) -> None:
        """Replace the message. If it is unchanged, this only renews its time."""
        if message != self._message:
            body = dumps(message).encode()
            os.pwrite(self._descriptor, body, self._offset + _HEADER.size)
            self._message = message
            self._length_and_crc = len(body), zlib.crc32(body)
        os.pwrite(self._descriptor, _HEADER.pack(now, *self._length_and_crc), self._offset)

    def read(self) -> T | None:
        """Return the last message that was complete and valid, if there was one."""
        header = os.pread(self._descriptor, _HEADER.size, self._offset)
        written_at, length, crc = _HEADER.unpack(header.ljust(_HEADER.size, b"\0"))
        if (length, crc) != self._length_and_crc:
            body = os.pread(self._descriptor, length, self._offset + _HEADER.size)
            if zlib.crc32(body) == crc:  # otherwise it is being written
                with contextlib.suppress(ValueError):  # from an incompatible version
                    self._message = adapter_of(self._kind).validate_json(body)  # type: ignore[arg-type]  # classes are hashable
                    self._length_and_crc = length, crc
        if (length, crc) == self._length_and_crc:
            self.written_at = written_at
        return self._message


def status_mailbox(table: OldWorkerTable) -> Mailbox[OldWorkerStatus]:
    """Return the mailbox that control writes, and all old workers read."""
    return Mailbox(OldWorkerStatus, table.descriptor, TABLE_BYTES)


def report_mailbox(table: OldWorkerTable, index: int) -> Mailbox[OldWorkerReport]:
    """Return the mailbox of a row. It may still have the report of the row's previous worker."""
    return Mailbox(
        OldWorkerReport, table.descriptor, TABLE_BYTES + STATUS_BYTES + index * REPORT_BYTES
    )


def server_addresses(*pools: Pool) -> dict[str, tuple[str, int]]:
    """Return the host and port of each server, by `pool/server id`."""
    return {
        str(ServerKey(pool.name, server.id)): (server.host, server.port)
        for pool in pools
        for server in pool.servers
    }
