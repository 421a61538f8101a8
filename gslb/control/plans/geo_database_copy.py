"""Keeps a node's own copy of each GeoIP database, in its state directory.

The configured file may be overwritten, truncated, damaged or removed at any time: the copy stays in
use, also after a restart. All processes map the copy and share its memory. If there is no room for
a copy, each of them reads the file.
"""

import contextlib
import logging
import time
from collections.abc import Callable, Mapping
from typing import Any

from gslb.common.file_stamp import FileStamp, file_stamp
from gslb.errors import GeoError
from gslb.model import GeoSource
from gslb.steering.geo.database import AsnDatabase, Database, GeoFile
from gslb.store.directory import StateDirectory

FILES: Mapping[type[GeoFile[Any]], str] = {Database: "geo.mmdb", AsnDatabase: "asn.mmdb"}

NEVER_OPENED: FileStamp = (0, 0, 0)
Check = Callable[[GeoFile[Any]], None]  # raises GeoError for a database that must not be used

log = logging.getLogger("gslb.control")


class GeoDatabaseCopy[D: GeoFile[Any]]:
    """Manages the copy of one GeoIP database, either of locations or of AS numbers.

    Call `resume` when control starts. Then poll `changed`, and call `open` when it returns True. If
    the new file is unusable, the previous database stays in use.

    Attributes:
        database: The open database; None if there is none.
        source: Its file, for the Plan.
        problem: Why the configured file can't be used; "" if it can.
    """

    def __init__(self, directory: StateDirectory, kind: type[D]) -> None:
        self._kind: type[D] = kind
        self._directory = directory
        self._file_name = FILES[kind]
        self._copy_path = directory.path / self._file_name
        # The stamp of the configured file when it was last opened, and when it was last polled.
        self._stamp_when_opened: FileStamp | None = NEVER_OPENED
        self._stamp_when_polled: FileStamp | None = None
        self.database: D | None = None
        self.source: GeoSource | None = None
        self.problem = ""

    def changed(self, path: str) -> bool:
        """Return whether the file at `path` has been replaced and is ready to be opened.

        It counts as ready if it differs from the file that was opened last, but hasn't changed
        since the previous call. This skips a file that is still being written.
        """
        previous_stamp = self._stamp_when_polled
        self._stamp_when_polled = file_stamp(path)
        is_stable = self._stamp_when_polled == previous_stamp
        return is_stable and self._stamp_when_polled != self._stamp_when_opened

    def open(self, path: str | None, check: Check | None = None) -> None:
        """Switch to the file at `path`, unless it can't be read. This may take seconds."""
        if path is None:
            self.database = None
            self.source = None
            self.problem = ""
            return
        self._stamp_when_polled = file_stamp(path)
        self._stamp_when_opened = self._stamp_when_polled
        try:
            self._use(self._open_copy(path, check))
            self.problem = ""
        except GeoError as error:
            self.problem = str(error)
            if self.database is None:
                with contextlib.suppress(GeoError):
                    self._use(self._kind(self._copy_path, mapped=True))
            log.error("%s; %s", error, self._describe_fallback())

    def resume(self, path: str | None) -> None:
        """Open the existing copy if there is one, and the file at `path` otherwise.

        The copy is preferred because the previous control process may have refused the file.
        `changed` then reports the file as changed.
        """
        if path is not None:
            with contextlib.suppress(GeoError):
                self._use(self._kind(self._copy_path, mapped=True))
                return
        self.open(path)

    def _open_copy(self, path: str, check: Check | None) -> D:
        """Open the copy, after renewing it if the file has changed. Raises GeoError."""
        copy_stamp = file_stamp(self._copy_path)
        if copy_stamp and self._stamp_when_opened and copy_stamp[1:] == self._stamp_when_opened[1:]:
            with contextlib.suppress(GeoError):
                return self._kind(self._copy_path, mapped=True)
        database = self._kind(path)
        if check is not None and self.database is not None:
            check(database)
        if not self._directory.write(self._file_name, database.content, database.modified_ns):
            return database
        return self._kind(self._copy_path, mapped=True)

    def _use(self, database: D) -> None:
        self.database = database
        self.source = GeoSource(
            str(database.path), database.stamp, mapped=database.path == self._copy_path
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

    @property
    def sources(self) -> tuple[GeoSource | None, GeoSource | None]:
        """Both files, for the Plan."""
        return self.locations.source, self.asns.source

    @property
    def problem(self) -> str:
        """Why a configured file isn't used."""
        return "; ".join(filter(None, (self.locations.problem, self.asns.problem)))

    def open(self, database: str | None, asn_database: str | None) -> None:
        """Switch to the files at these paths. See `GeoDatabaseCopy.open`."""
        self.locations.open(database)
        self.asns.open(asn_database)

    def resume(self, database: str | None, asn_database: str | None) -> None:
        """Reopen the databases that the previous control process used. See `GeoDatabaseCopy`."""
        self.locations.resume(database)
        self.asns.resume(asn_database)

    def changed(self, database: str | None, asn_database: str | None) -> bool:
        """Return whether one of the files has been replaced. See `GeoDatabaseCopy.changed`."""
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


def has_copies(directory: StateDirectory, database: str | None, asn_database: str | None) -> bool:
    """Return whether this state directory has copies of all of these files."""
    files = (database, FILES[Database]), (asn_database, FILES[AsnDatabase])
    return all(path is None or (directory.path / copy).is_file() for path, copy in files)
