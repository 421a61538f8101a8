"""The server registry as a last-writer-wins map, which the nodes of a region share.

Each node publishes its whole copy, and merges those of the others. So one node that has a change is
enough to pass it on, and nothing is sent while nothing changes. The newest change of a server wins
as a whole, and a removal leaves a tombstone.

The row of a server on loopback or a Unix socket is *local*. The same id means another server at
each node, so the row is never published, and no other node can change it.
"""

from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, fields
from operator import attrgetter
from typing import Annotated

from gslb.common.lww_map import LwwMap, Stamp
from gslb.common.report_fields import Entries, EntryStamp, ReportField, Row, declare_field
from gslb.control.balancing.servers.changes import ROWS_MAX
from gslb.control.balancing.servers.models import validation_error
from gslb.control.plans.pools import Rows
from gslb.errors import ChangeRefused
from gslb.model import Pool, Registration, ServerKey
from gslb.model.server_address import is_host_local

# Enough to replace all servers while a node is away. Every change sends them all, so no more.
TOMBSTONES_MAX = ROWS_MAX

_NO_STAMP: Stamp = (0, 0, "")

Pools = Mapping[str, Pool]  # with their configured and discovered servers
row_values = attrgetter(*(field.name for field in fields(Registration)))


@dataclass(frozen=True, slots=True)
class ServerEntry:
    """The last change of a server.

    Attributes:
        row: Its row. That of a tombstone has only the key.
        is_removed: Whether it is a tombstone: the server was removed, or its settings were reset.
        from_driver: Whether the autoscaler has registered it, and may therefore stop it.
    """

    row: Row[Registration]
    stamp: EntryStamp
    is_removed: bool = False
    from_driver: bool = False

    @property
    def key(self) -> ServerKey:
        return self.row.key

    def is_active(self, now_ms: int) -> bool:
        return not self.is_removed

    def is_in(self, entries: Iterable[ServerEntry]) -> bool:
        """Whether `entries` have this change, or a later one of the same server."""
        return any(other.stamp >= self.stamp and other.key == self.key for other in entries)

    def to_json(self) -> tuple[object, ...]:
        return row_values(self.row), self.stamp, self.is_removed, self.from_driver


# Whoever adds a server gets users' requests. So a node reads this only from its own region, whose
# nodes have verified the operator themselves, and not even from an edge.
SERVERS: ReportField[tuple[ServerEntry, ...]] = declare_field(
    "servers",
    Annotated[tuple[Row[ServerEntry], ...], Entries(ROWS_MAX + TOMBSTONES_MAX)],
    default=(),
    from_any_region=False,
    readers="region",
    is_urgent=False,
)


class RegistryCopy:
    """One node's copy of the registry. In all methods, `now_ms` is the time on the node's clock.

    Args:
        node: The name of this node.
        rows: The rows to use until `restore`. Any change with a stamp replaces them.

    Attributes:
        rows: The current rows, the oldest first. The mapping is replaced, never modified.
        version: Increases with each change of an entry.
        unsaved: The keys whose entries differ from those in the database.
    """

    def __init__(self, node: str, rows: Rows, now_ms: int) -> None:
        self.rows = rows
        self.version = 0
        self.unsaved: set[ServerKey] = set()
        self._oldest_stamp: Stamp = (0, 0, node)
        self._map = LwwMap[ServerEntry](
            node,
            ROWS_MAX,
            read=lambda _: None,  # entries arrive with their type
            group_of=lambda entry: entry.row.pool,
            tombstones_max=TOMBSTONES_MAX,
        )
        self._merge([ServerEntry(row, _NO_STAMP) for row in rows.values()], now_ms)

    def get(self, key: ServerKey) -> ServerEntry | None:
        return self._map.entries.get(key)

    def entries(self) -> list[ServerEntry]:
        return list(self._map.entries.values())

    # Changes at this node

    def new_entry(
        self,
        key: ServerKey,
        row: Registration | None,
        pools: Pools,
        now_ms: int,
        *,
        from_driver: bool = False,
    ) -> ServerEntry | None:
        """Return the entry that sets or deletes a row, for `put`. A local row needs no tombstone.

        Raises:
            ChangeRefused: If a shared server would become local, and so stay at the other nodes.
        """
        current = self.get(key)
        is_local = self._is_local(key, _declared_locality(pools))
        if row is None:
            tombstone = ServerEntry(Registration(*key), self._map.tick(now_ms), is_removed=True)
            return None if is_local else tombstone
        if _has_local_host(row) and key in self.rows and not is_local:
            message = f"{key} can't move to {row.host}, which other nodes don't reach"
            raise ChangeRefused(f"{message}: remove it first", 409, "host")
        if current is None and from_driver:
            # A node that was away may ask the driver before it has heard the others. That must not
            # undo what they have done with the server in the meantime.
            return ServerEntry(row, self._oldest_stamp, from_driver=True)
        was_from_driver = current is not None and current.from_driver
        return ServerEntry(row, self._map.tick(now_ms), from_driver=from_driver or was_from_driver)

    def put(self, key: ServerKey, entry: ServerEntry | None, now_ms: int) -> None:
        """Apply the result of `new_entry`, which the owner has saved in the meantime."""
        if entry is None:
            self._map.entries.pop(key, None)
            self._update_rows()
        else:
            self._merge([entry], now_ms)
        self.mark_saved({key: entry})

    def restore(self, saved: Collection[ServerEntry], now_ms: int) -> None:
        """Add the entries of the database."""
        self._merge(saved, now_ms)
        self.mark_saved({entry.key: entry for entry in saved})

    def mark_saved(self, saved: Mapping[ServerKey, ServerEntry | None]) -> None:
        """Note what the database has now. A merge may have replaced it during the write."""
        for key, entry in saved.items():
            if self.get(key) == entry:
                self.unsaved.discard(key)
            else:
                self.unsaved.add(key)

    # The other nodes

    def shared(self, pools: Pools) -> list[ServerEntry]:
        """Return the entries to publish.

        The change of a server that isn't declared now is left out, because it may be a local one.
        """
        declared = _declared_locality(pools)
        return [
            entry
            for entry in self._map.entries.values()
            if not self._is_local(entry.key, declared)
            and (entry.is_removed or entry.row.host is not None or entry.key in declared)
        ]

    def merge(self, entries: Iterable[ServerEntry], pools: Pools, now_ms: int) -> None:
        """Merge the entries of another node. Only the new ones are validated, to save time."""
        declared = _declared_locality(pools)
        accepted = [
            entry
            for entry in entries
            if self._is_new(entry)
            and not validation_error(entry.row)
            and not _has_local_host(entry.row)
            and not self._is_local(entry.key, declared)
        ]
        self._merge(accepted, now_ms)

    def _is_new(self, entry: ServerEntry) -> bool:
        current = self.get(entry.key)
        return current is None or entry.stamp > current.stamp

    def _is_local(self, key: ServerKey, declared: Mapping[ServerKey, bool]) -> bool:
        row = self.rows.get(key)
        return declared.get(key, False) or (row is not None and _has_local_host(row))

    def _merge(self, entries: Iterable[ServerEntry], now_ms: int) -> None:
        before = dict(self._map.entries)
        if not self._map.merge_entries(entries, now_ms):
            return
        after = self._map.entries
        self.unsaved.update(new.key for key, new in after.items() if new is not before.get(key))
        self.unsaved.update(old.key for key, old in before.items() if key not in after)
        self._update_rows()

    def _update_rows(self) -> None:
        self.version += 1
        rows = [entry.row for entry in self._map.entries.values() if not entry.is_removed]
        rows.sort(key=attrgetter("created_at", "pool", "server_id"))
        by_key = {row.key: row for row in rows}
        # Keep the same mapping if nothing has changed, because a new one triggers a new Plan.
        if by_key != self.rows:
            self.rows = by_key


def _declared_locality(pools: Pools) -> dict[ServerKey, bool]:
    """Return for each configured or discovered server whether it is local."""
    return {
        ServerKey(pool.name, server.id): server.is_host_local
        for pool in pools.values()
        for server in pool.servers
    }


def _has_local_host(row: Registration) -> bool:
    return row.host is not None and is_host_local(row.host)
