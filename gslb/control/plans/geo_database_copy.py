"""Keeps a node's own copy of each GeoIP database, in its state directory.

The configured file may be overwritten, truncated, damaged or removed at any time: the copy stays in
use, also after a restart. All processes map the copy and share its memory. If there is no room for
a copy, each of them reads the file.
"""

from __future__ import annotations

import contextlib
import logging
import time
from collections.abc import Callable, Mapping
from typing import Any, Generic, TypeVar

from gslb.common.file_stamp import FileStamp, file_stamp
from gslb.errors import GeoError
from gslb.model import GeoSource
from gslb.steering.geo.database import AsnDatabase, Database, GeoFile
from gslb.store.directory import StateDirectory

FILES: Mapping[type[GeoFile[Any]], str] = {Database: "geo.mmdb", AsnDatabase: "asn.mmdb"}

D = TypeVar("D", bound=GeoFile[Any])
UNSEEN: FileStamp = (0, 0, 0)
Check = Callable[[GeoFile[Any]], None]  # raises GeoError for a database that must not be used

log = logging.getLogger("gslb.control")


class GeoDatabaseCopy(Generic[D]):
    """The active database of one kind.

    Attributes:
        database: The open database; None if there is none.
        source: Its file, for the Plan.
        problem: Why the configured file can't be used; "" if it can.
    """

    def __init__(self, directory: StateDirectory, kind: type[D]) -> None:
        self._kind: type[D] = kind
        self._directory = directory
        self._file = FILES[kind]
        self._path = directory.path / self._file
        self._opened: FileStamp | None = UNSEEN  # the configured file, when it was opened …
        self._seen: FileStamp | None = None  # … and when `changed` looked at it
        self.database: D | None = None
        self.source: GeoSource | None = None
        self.problem = ""

    def changed(self, path: str) -> bool:
        """Return whether the file has changed since it was opened, but not since the last call."""
        before = self._seen
        self._seen = file_stamp(path)
        return self._seen == before and self._seen != self._opened

    def open(self, path: str | None, check: Check | None = None) -> None:
        """Switch to the file at `path`, unless it can't be read. This may take seconds."""
        if path is None:
            self.database = None
            self.source = None
            self.problem = ""
            return
        self._seen = file_stamp(path)
        self._opened = self._seen
        try:
            self._use(self._copied(path, check))
            self.problem = ""
        except GeoError as error:
            self.problem = str(error)
            if self.database is None:
                with contextlib.suppress(GeoError):
                    self._use(self._kind(self._path, mapped=True))
            log.error("%s; %s", error, self._describe_fallback())

    def resume(self, path: str | None) -> None:
        """Open the existing copy, if there is one, since the file may have been refused.

        `changed` then reports the file as changed.
        """
        if path is not None:
            with contextlib.suppress(GeoError):
                self._use(self._kind(self._path, mapped=True))
                return
        self.open(path)

    def _copied(self, path: str, check: Check | None) -> D:
        """Open the copy, after renewing it if the file has changed. Raises GeoError."""
        copy = file_stamp(self._path)
        if copy and self._opened and copy[1:] == self._opened[1:]:
            with contextlib.suppress(GeoError):
                return self._kind(self._path, mapped=True)
        database = self._kind(path)
        if check is not None and self.database is not None:
            check(database)
        if not self._directory.write(self._file, database.content, database.modified_ns):
            return database
        return self._kind(self._path, mapped=True)

    def _use(self, database: D) -> None:
        self.database = database
        self.source = GeoSource(
            str(database.path), database.stamp, mapped=database.path == self._path
        )

    def _describe_fallback(self) -> str:
        if self.database is None:
            return "there is no older database"
        return time.strftime(
            "the database of %Y-%m-%d stays in use", time.gmtime(self.database.build_epoch)
        )


class GeoDatabaseCopies:
    """The databases of locations and of AS numbers that a node uses."""

    def __init__(self, directory: StateDirectory) -> None:
        self.locations = GeoDatabaseCopy(directory, Database)
        self.asns = GeoDatabaseCopy(directory, AsnDatabase)
        self.refused = ""  # why files that have changed aren't opened

    @property
    def sources(self) -> tuple[GeoSource | None, GeoSource | None]:
        """Both files, for the Plan."""
        return self.locations.source, self.asns.source

    @property
    def problem(self) -> str:
        """Why a configured file isn't used."""
        return "; ".join(filter(None, (self.locations.problem, self.asns.problem, self.refused)))

    def open(self, database: str | None, asn_database: str | None) -> None:
        """Use these files from now on, see GeoDatabaseCopy."""
        self.locations.open(database)
        self.asns.open(asn_database)

    def resume(self, database: str | None, asn_database: str | None) -> None:
        """Use what was in use before control was replaced, see GeoDatabaseCopy."""
        self.locations.resume(database)
        self.asns.resume(asn_database)

    def changed(self, database: str | None, asn_database: str | None) -> bool:
        """Whether one of the files has changed, see GeoDatabaseCopy."""
        files = (self.locations, database), (self.asns, asn_database)
        # No short circuit: each call records the current stamp of its file.
        results = [copy.changed(path) for copy, path in files if path is not None]
        return any(results)

    def open_changed(
        self, database: str | None, asn_database: str | None, check: Check | None = None
    ) -> bool:
        """Open the files that have changed and pass `check`. Return whether any data is new."""
        before = self.sources
        if database is not None and self.locations.changed(database):
            self.locations.open(database, check)
        if asn_database is not None and self.asns.changed(asn_database):
            self.asns.open(asn_database, check)
        return self.sources != before


def copied(directory: StateDirectory, database: str | None, asn_database: str | None) -> bool:
    """Return whether this state directory has copies of all of these files."""
    files = (database, FILES[Database]), (asn_database, FILES[AsnDatabase])
    return all(path is None or (directory.path / copy).is_file() for path, copy in files)
