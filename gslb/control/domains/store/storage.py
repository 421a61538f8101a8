"""Loads and saves a DomainTable in a thread of its own.

A change takes effect in memory first, so that a full or slow disk delays no removal. One transaction
then saves all that has changed since the last.
"""

import asyncio
import contextlib
import logging
from collections.abc import Callable, Sequence
from itertools import batched
from pathlib import Path
from typing import Any

from gslb.common.tasks import SerialExecutor
from gslb.control.certificates.acme.models import HeldCertificate
from gslb.control.domains.store.change_log import ChangeLog, SavedLog
from gslb.control.domains.store.database import FILE, DomainDatabase, LogChanges
from gslb.control.domains.store.reports import PAGE_CERTIFICATES_MAX, DomainKey
from gslb.control.domains.store.table import DomainTable
from gslb.errors import DatabaseUnavailable
from gslb.runtime.context import NodeContext

CLOSE_TIMEOUT_S = 2.0

log = logging.getLogger("gslb.domains")


class DomainStorage:
    """A table and its file.

    Attributes:
        table: It is empty until `is_loaded`, and is then replaced once.
        error: Why the file can't be used; None if it can.
    """

    def __init__(self, context: NodeContext) -> None:
        self.table = DomainTable(context.node)
        self.is_loaded = False
        self.error: str | None = None
        self._node = context.node
        self._database = DomainDatabase(Path(context.directory.path, FILE))
        self._thread = SerialExecutor("domains")
        self._lock = asyncio.Lock()
        self._saved: dict[str, SavedLog] = {}
        self._damage: DatabaseUnavailable | None = None  # until the file is replaced

    async def exists(self) -> bool:
        return await asyncio.to_thread(self._database.path.exists)

    async def load(self) -> None:
        """Read the file, unless that is done. Raises DatabaseUnavailable."""
        async with self._lock:
            if self.is_loaded:
                return
            try:
                self.table = await self._in_thread(self._database.load, self._node)
            except DatabaseUnavailable as error:
                if not error.corrupt:
                    raise
                await self._replace_file()
            self.is_loaded = True

    @property
    def has_unsaved(self) -> bool:
        logs = self._logs().values()
        return any(one.unsaved for one in logs) or bool(self.table.unsaved_certificates)

    async def save(self) -> None:
        """Return when all changes so far are on disk. Raises DatabaseUnavailable."""
        async with self._lock:
            try:
                await self._write()
            except DatabaseUnavailable as error:
                if not error.corrupt:
                    raise
                await self._replace_file()
                await self._write()
            if self.error:
                log.info("the domains can be saved again: %s", self._database.path)
            self.error = None

    async def certificates(self, keys: Sequence[DomainKey]) -> dict[DomainKey, HeldCertificate]:
        """Return the certificates of these domains, as far as they exist and can be read."""
        found: dict[DomainKey, HeldCertificate] = {}
        for batch in batched(keys, PAGE_CERTIFICATES_MAX, strict=False):
            unsaved = self.table.unsaved_certificates
            found |= {key: held for key in batch if (held := unsaved.get(key))}
            if on_disk := [key for key in batch if key in self.table.held and key not in found]:
                with contextlib.suppress(DatabaseUnavailable):
                    found |= await self._in_thread(self._database.certificates, on_disk)
        # A domain may have been removed in the meantime.
        return {key: held for key, held in found.items() if key in self.table.held}

    async def close(self) -> None:
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(CLOSE_TIMEOUT_S):
                if self.is_loaded:
                    with contextlib.suppress(DatabaseUnavailable):
                        await self.save()
                    await self._in_thread(self._database.close)
        self._thread.shutdown(wait=False)

    def _logs(self) -> dict[str, ChangeLog[Any]]:
        return {"domains": self.table.entries, "progress": self.table.progress}

    async def _write(self) -> None:
        if self._damage is not None:
            raise self._damage
        logs = self._logs()
        changes = {
            name: LogChanges(state, {key: one.rows.get(key) for key in one.unsaved})
            for name, one in logs.items()
            if (state := one.saved()) != self._saved.get(name) or one.unsaved
        }
        unsaved = self.table.unsaved_certificates
        certificates = dict(unsaved)
        await self._in_thread(self._database.save, changes, certificates)

        # What has changed during the write stays unsaved.
        for name, written in changes.items():
            self._saved[name] = written.state
            rows = logs[name].rows
            logs[name].unsaved -= {key for key, row in written.rows.items() if rows.get(key) is row}
        for key, held in certificates.items():
            if unsaved[key] is held:
                del unsaved[key]

    async def _replace_file(self) -> None:
        """Set a damaged file aside. The next write fills the new one with what is in memory."""
        aside = await self._in_thread(self._database.set_aside)
        await self._in_thread(self._database.load, self._node)
        log.error(
            "%s; renamed it to %s, and the other nodes will fill a new one",
            self._damage,
            aside.name,
        )
        self._damage = self.error = None
        self._saved.clear()
        table = self.table
        for one in self._logs().values():
            one.unsaved.update(one.rows)

        # The workers aren't told, so that they keep their certificates until these are back.
        changed = set(table.changed)
        table.drop_certificates(table.held.keys() - table.unsaved_certificates.keys())
        table.changed = changed

    async def _in_thread[T](self, work: Callable[..., T], *args: Any) -> T:
        try:
            return await asyncio.get_running_loop().run_in_executor(self._thread, work, *args)
        except DatabaseUnavailable as error:
            if error.corrupt:
                self._damage = DatabaseUnavailable(str(error), corrupt=True)
            elif str(error) != self.error:
                log.error("the domains can't be stored", extra={"reason": str(error)})
            self.error = str(error)
            raise
