"""A SQLite database in WAL mode, for the registry of servers and the histories.

The control process uses it from a single thread, since each method can block for up to
`LOCK_WAIT_S`. All failures are raised as `DatabaseUnavailable`, with the reason.
"""

import contextlib
import os
import sqlite3
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any, ClassVar

from gslb.errors import DatabaseUnavailable

LOCK_WAIT_S = 1.0
JOURNAL_MAX_BYTES = 4 << 20  # the WAL is truncated to this size after a checkpoint
# SQLite keeps each page that it has written, by default up to 2 MB, which a history takes hours to
# fill. Appending needs only the last pages of each table and index, and the kernel caches the rest.
CACHE_MAX_KIB = 128
SIDE_FILES = ("", "-wal", "-shm")


class SqliteFile:
    """The base class for a database file. It is not thread-safe.

    Attributes:
        schema: The SQL that creates the tables.
        version: The version of the schema.
        durable: Whether writes survive a power failure, and the file is checked for damage on
            opening.
        spare_bytes: How much disk space to leave for other files.
    """

    schema: ClassVar[str]
    version: ClassVar[int]
    durable: ClassVar[bool] = True
    spare_bytes: ClassVar[int] = 0

    def __init__(self, path: Path) -> None:
        self.path = path
        self._connection: sqlite3.Connection | None = None
        self._inode = 0

    @property
    def is_open(self) -> bool:
        return self._connection is not None

    def connect(self) -> None:
        """Open or create the file, or raise `DatabaseUnavailable`."""
        self.close()
        with self._errors():
            self.path.touch(0o600)
            self.path.chmod(0o600)  # also if the file existed
            connection = sqlite3.connect(self.path, timeout=LOCK_WAIT_S, isolation_level=None)
            try:
                self._initialize(connection)
            except BaseException:
                connection.close()
                raise
        self._connection = connection
        self._inode = self.path.stat().st_ino

    def _initialize(self, connection: sqlite3.Connection) -> None:
        """Check an existing file, or create the tables in a new one."""
        (version,) = connection.execute("PRAGMA user_version").fetchone()
        if version not in {0, self.version}:
            raise DatabaseUnavailable(
                f"{self.path} has schema version {version}, this version of gslb supports "
                f"{self.version}: run the version that wrote it, or move the file away"
            )
        connection.execute("PRAGMA journal_mode = WAL")
        connection.execute(f"PRAGMA synchronous = {'FULL' if self.durable else 'NORMAL'}")
        connection.execute(f"PRAGMA journal_size_limit = {JOURNAL_MAX_BYTES}")
        connection.execute(f"PRAGMA cache_size = -{CACHE_MAX_KIB}")  # a positive number is in pages
        if self.durable:
            (verdict,) = connection.execute("PRAGMA quick_check(1)").fetchone()
            if verdict != "ok":
                raise DatabaseUnavailable(f"{self.path} is corrupt: {verdict}", corrupt=True)
        if not version:
            connection.executescript(
                f"BEGIN IMMEDIATE;{self.schema}PRAGMA user_version = {self.version};COMMIT;"
            )

    def close(self) -> None:
        if self._connection is not None:
            with contextlib.suppress(sqlite3.Error):
                self._connection.close()
            self._connection = None

    def set_aside(self) -> Path:
        """Rename the file and its side files to make way for a new one. Return the new name."""
        self.close()
        stamp = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime())
        aside = self.path.with_name(f"{self.path.name}.broken-{stamp}")
        try:
            for suffix in SIDE_FILES:
                old = Path(f"{self.path}{suffix}")
                if old.exists():
                    old.rename(f"{aside}{suffix}")
        except OSError as error:
            raise DatabaseUnavailable(f"can't set {self.path} aside: {error.strerror}") from error
        return aside

    def delete(self) -> None:
        """Delete the file, so that `connect` creates a new one."""
        self.close()
        with self._errors():
            for suffix in SIDE_FILES:
                self.path.with_name(self.path.name + suffix).unlink(missing_ok=True)

    def _used_bytes(self) -> int:
        """Return the size of the file without its free pages, which SQLite reuses before it grows."""
        assert self._connection is not None
        pages, free_pages, page_size = (
            self._connection.execute(f"PRAGMA {name}").fetchone()[0]
            for name in ("page_count", "freelist_count", "page_size")
        )
        return int((pages - free_pages) * page_size)

    def _check_space(self) -> None:
        if self.spare_bytes:
            disk = os.statvfs(self.path.parent)
            if disk.f_bavail * disk.f_frsize < self.spare_bytes:
                raise DatabaseUnavailable(
                    f"can't write {self.path}: less than {self.spare_bytes >> 20} MB are free"
                )

    # Transactions and errors

    @contextlib.contextmanager
    def _reading(self) -> Iterator[sqlite3.Connection]:
        """Yield the connection, and convert errors to `DatabaseUnavailable`."""
        with self._errors():
            if self._connection is None:
                raise DatabaseUnavailable(f"{self.path} is not open")
            yield self._connection

    @contextlib.contextmanager
    def _changing(self) -> Iterator[sqlite3.Connection]:
        """Yield the connection within a transaction."""
        with self._reading() as connection:
            if not self.path.exists() or self.path.stat().st_ino != self._inode:
                # Changes to a deleted file would be lost.
                raise DatabaseUnavailable(
                    f"{self.path} was removed or replaced while in use", corrupt=True
                )
            self._check_space()
            connection.execute("BEGIN IMMEDIATE")
            try:
                yield connection
                connection.execute("COMMIT")
            except BaseException:
                # If the disk is full, SQLite has already rolled back.
                with contextlib.suppress(sqlite3.Error):
                    connection.execute("ROLLBACK")
                raise

    @contextlib.contextmanager
    def _errors(self) -> Iterator[None]:
        """Convert errors of SQLite and of the system to `DatabaseUnavailable`."""
        try:
            yield
        except sqlite3.Error as error:
            raise self._convert_error(error) from error
        except PermissionError as error:
            raise DatabaseUnavailable(
                f"can't use {self.path}: {error.strerror}; run `chown {os.geteuid()} {self.path}*`"
            ) from error
        except OSError as error:
            raise DatabaseUnavailable(f"can't use {self.path}: {error.strerror}") from error

    def _convert_error(self, error: sqlite3.Error) -> DatabaseUnavailable:
        code: Any = getattr(error, "sqlite_errorcode", None)
        code = code & 0xFF if isinstance(code, int) else None  # the low byte is the kind of error
        if code in {sqlite3.SQLITE_BUSY, sqlite3.SQLITE_LOCKED}:
            return DatabaseUnavailable(
                f"{self.path} is locked by another process: stop that process, then try again"
            )
        if code in {sqlite3.SQLITE_FULL, sqlite3.SQLITE_IOERR}:
            return DatabaseUnavailable(
                f"can't write {self.path} ({error}): free some space on its disk"
            )
        is_damaged = code in {sqlite3.SQLITE_CORRUPT, sqlite3.SQLITE_NOTADB}
        if is_damaged or "decode to UTF-8" in str(error):
            return DatabaseUnavailable(f"{self.path} is corrupt: {error}", corrupt=True)
        return DatabaseUnavailable(f"can't use {self.path}: {error}")
