"""The SQLite file with a node's domains, and with the certificates and private keys that it may have."""

import contextlib
import sqlite3
import sys
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path

from pydantic import ValidationError

from gslb.common.json_documents import adapter_of, dumps
from gslb.common.report_fields import Row
from gslb.common.sqlite_file import SqliteFile
from gslb.control.certificates.acme.models import CertificateChain, HeldCertificate
from gslb.control.domains.models import CertificateSummary
from gslb.control.domains.store.change_log import SavedLog
from gslb.control.domains.store.reports import DomainEntry, DomainKey, ProgressEntry
from gslb.control.domains.store.table import DomainTable
from gslb.errors import DatabaseUnavailable
from gslb.http.tls.material import CertificateInfo
from gslb.store.directory import StateDirectory

FILE = "domains.db"

# `entry` and `state` are JSON, as in the shared values. Most certificates have the same `issuers`.
_SCHEMA = """
CREATE TABLE logs (log TEXT PRIMARY KEY, state TEXT NOT NULL) WITHOUT ROWID;
CREATE TABLE entries (
    log TEXT NOT NULL,
    name TEXT NOT NULL,
    service TEXT NOT NULL,
    serial INTEGER NOT NULL,
    entry TEXT NOT NULL,
    PRIMARY KEY (log, name, service)
) WITHOUT ROWID;
CREATE TABLE issuers (id INTEGER PRIMARY KEY, pem TEXT NOT NULL UNIQUE);
CREATE TABLE certificates (
    name TEXT NOT NULL,
    service TEXT NOT NULL,
    version INTEGER NOT NULL,
    source TEXT NOT NULL,
    not_before REAL NOT NULL,
    expires REAL NOT NULL,
    key_type TEXT NOT NULL,
    issuers INTEGER NOT NULL,
    leaf TEXT NOT NULL,
    private_key TEXT NOT NULL,
    PRIMARY KEY (name, service)
);
CREATE INDEX certificates_by_issuers ON certificates (issuers);
"""
_END_OF_LEAF = "-----END CERTIFICATE-----"


@dataclass(frozen=True, slots=True)
class LogChanges:
    """What to write of one log. A row has its serial; None deletes it."""

    state: SavedLog
    rows: Mapping[DomainKey, tuple[int, DomainEntry | ProgressEntry] | None]


class DomainDatabase(SqliteFile):
    """The file. All methods raise DatabaseUnavailable."""

    schema = _SCHEMA
    version = 1

    def load(self, node: str) -> DomainTable:
        """Open or create the file, and return its content, without chains and keys."""
        self.connect()
        with self._reading() as connection:
            connection.execute("PRAGMA secure_delete = ON")
            try:
                return _read_table(connection, node)
            except ValidationError as error:
                message = f"{self.path} is corrupt: it has an invalid row"
                raise DatabaseUnavailable(message, corrupt=True) from error

    def certificates(self, keys: Iterable[DomainKey]) -> dict[DomainKey, HeldCertificate]:
        """Read those certificates that the file has."""
        found = {}
        with self._reading() as connection:
            issuers = dict(connection.execute("SELECT id, pem FROM issuers"))
            for key in keys:
                query = "SELECT * FROM certificates WHERE name = ? AND service = ?"
                if row := connection.execute(query, key).fetchone():
                    name, _, version, source, *validity, key_type, issuer, leaf, private_key = row
                    chain = CertificateChain(name, version, source, leaf + issuers.get(issuer, ""))
                    info = CertificateInfo((name,), validity[0], validity[1], key_type)
                    found[key] = HeldCertificate(chain, private_key, info)
        return found

    def save(
        self,
        logs: Mapping[str, LogChanges],
        certificates: Mapping[DomainKey, HeldCertificate | None],
    ) -> None:
        """Write all changes in one transaction. Even without any, this notices a lost file."""
        with self._changing() as connection:
            for log, changes in logs.items():
                _write_log(connection, log, changes)
            for key, held in certificates.items():
                connection.execute("DELETE FROM certificates WHERE name = ? AND service = ?", key)
                if held is not None:
                    _insert_certificate(connection, key, held)
            if certificates:
                connection.execute(
                    "DELETE FROM issuers WHERE NOT EXISTS"
                    " (SELECT 1 FROM certificates WHERE certificates.issuers = issuers.id)"
                )
        if None in certificates.values():
            with self._reading() as connection:  # the journal still has the deleted keys
                connection.execute("PRAGMA wal_checkpoint(TRUNCATE)")


def saved_domains(state: StateDirectory) -> dict[str, str]:
    """Return the service of each stored name, before the node runs; {} if that can't be read."""
    path = Path(state.path, FILE).absolute()
    try:
        connection = sqlite3.connect(f"{path.as_uri()}?mode=ro", uri=True)
        with contextlib.closing(connection):
            domains = _read_table(connection, "").domains
    except sqlite3.Error, ValidationError:
        return {}
    return {name: domain.service for name, domain in domains.items()}


def _read_table(connection: sqlite3.Connection, node: str) -> DomainTable:
    table = DomainTable(node)
    states = dict(connection.execute("SELECT log, state FROM logs"))

    def state_of(log: str) -> SavedLog:
        saved: SavedLog = adapter_of(SavedLog).validate_json(states.get(log, "{}"))
        return saved

    def summary_of(key: DomainKey) -> CertificateSummary | None:
        query = "SELECT version, source, not_before, expires FROM certificates"
        row = connection.execute(f"{query} WHERE name = ? AND service = ?", key).fetchone()
        return None if row is None else CertificateSummary(row[0], sys.intern(row[1]), *row[2:])

    def sharing_memory(row: ProgressEntry) -> ProgressEntry:
        entry = table.entries.get((row.name, row.service))
        if entry is None or entry.stamp != row.added:
            return row
        return ProgressEntry(entry.name, entry.service, entry.stamp, row.stamp, row.progress)

    table.entries.restore(state_of("domains"), _read_rows(connection, "domains", DomainEntry))
    progress = _read_rows(connection, "progress", ProgressEntry)
    table.progress.restore(
        state_of("progress"), ((serial, sharing_memory(row)) for serial, row in progress)
    )
    table.index(summary_of)
    return table


def _read_rows[T](
    connection: sqlite3.Connection, log: str, row_type: type[T]
) -> Iterator[tuple[int, T]]:
    adapter = adapter_of(Row[row_type])  # type: ignore[misc, valid-type]  # only pydantic reads it
    query = "SELECT serial, entry FROM entries WHERE log = ? ORDER BY serial"
    for serial, row in connection.execute(query, [log]):
        yield serial, adapter.validate_json(row)


def _write_log(connection: sqlite3.Connection, log: str, changes: LogChanges) -> None:
    connection.execute("REPLACE INTO logs VALUES (?, ?)", (log, dumps(changes.state)))
    for key, row in changes.rows.items():
        if row is None:
            query = "DELETE FROM entries WHERE log = ? AND name = ? AND service = ?"
            connection.execute(query, (log, *key))
        else:
            serial, entry = row
            values = log, *key, serial, dumps(entry)
            connection.execute("REPLACE INTO entries VALUES (?, ?, ?, ?, ?)", values)


def _insert_certificate(
    connection: sqlite3.Connection, key: DomainKey, held: HeldCertificate
) -> None:
    leaf, end, issuers = held.public.chain.partition(_END_OF_LEAF)
    connection.execute("INSERT OR IGNORE INTO issuers (pem) VALUES (?)", [issuers])
    (issuer,) = connection.execute("SELECT id FROM issuers WHERE pem = ?", [issuers]).fetchone()
    info = held.info
    facts = held.version, held.public.source, info.not_before, info.expires, info.key_type
    connection.execute(
        "INSERT INTO certificates VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?)",
        (*key, *facts, issuer, leaf + end, held.key),
    )
