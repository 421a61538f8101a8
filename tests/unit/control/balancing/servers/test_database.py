"""The registry on disk: what is kept, and what a locked, full, corrupt, foreign or lost file does. Real SQLite."""

import contextlib
import os
import sqlite3
import subprocess
import sys
from dataclasses import replace

import pytest

from gslb.common import sqlite_file
from gslb.control.balancing.servers import database as server_registry
from gslb.control.balancing.servers.database import ServerTable
from gslb.control.balancing.servers.replication import ServerEntry
from gslb.errors import DatabaseUnavailable
from gslb.model import MAINTENANCE, Registration

ROW = Registration("web", "a", "10.0.0.1", 80, 3, 10, "/up", 250, "tcp", MAINTENANCE, 1.0, 2.0)
BARE = Registration("web", "b", weight=1, created_at=3.0, updated_at=3.0)
STAMP = (9000, 1, "eu/a")


@pytest.fixture
def table(tmp_path):
    server_table = ServerTable(tmp_path / server_registry.FILE)
    server_table.open()
    yield server_table
    server_table.close()


def put(table, rows):
    table.save({row.key: ServerEntry(row, STAMP) for row in rows})


def entries(table):
    with contextlib.closing(ServerTable(table.path)) as other:
        return other.open()


def again(table):
    return tuple(entry.row for entry in entries(table))


def test_rows_survive_and_are_replaced_by_key(table):
    put(table, [ROW, BARE])
    put(table, [replace(ROW, weight=9)])
    assert again(table) == (replace(ROW, weight=9), BARE)
    table.save({("web", "a"): None, ("web", "nobody"): None})
    assert again(table) == (BARE,)


def test_a_tombstone_and_a_row_replace_each_other(table):
    registered = ServerEntry(ROW, STAMP, from_driver=True)
    removed = ServerEntry(Registration(*ROW.key), STAMP, is_removed=True)
    for entry in (registered, removed, registered):
        table.save({ROW.key: entry})
        assert entries(table) == [entry]


def test_only_its_owner_may_read_it(table):
    assert {file.stat().st_mode & 0o777 for file in table.path.parent.iterdir()} == {0o600}


def test_the_schema_of_the_file(table):
    with contextlib.closing(sqlite3.connect(table.path)) as other:
        assert other.execute("PRAGMA journal_mode").fetchone() == ("wal",)
        assert other.execute("PRAGMA user_version").fetchone() == (server_registry.SCHEMA_VERSION,)
        columns = {row[1] for row in other.execute("PRAGMA table_info(servers)")}
    assert columns == {
        "pool",
        "server_id",
        "host",
        "port",
        "weight",
        "max_connections",
        "health_check_url",
        "timeout_ms",
        "protocol",
        "status",
        "created_at",
        "updated_at",
        "priority",
        "stamp_ms",
        "stamp_count",
        "stamp_node",
        "from_driver",
    }
    for invalid in ({"status": "GONE"}, {"protocol": "udp"}):
        with pytest.raises(DatabaseUnavailable, match="CHECK"):
            put(table, [replace(ROW, **invalid)])


# What goes wrong

LOCK = """
import sqlite3, sys
held = sqlite3.connect(sys.argv[1], isolation_level=None)
held.execute("PRAGMA locking_mode = EXCLUSIVE")
held.execute("BEGIN EXCLUSIVE")
print("held", flush=True)
sys.stdin.read()
"""


@contextlib.contextmanager
def locked(path):
    """Another process holds the file."""
    with subprocess.Popen(
        [sys.executable, "-c", LOCK, str(path)],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
    ) as other:
        assert other.stdout.readline() == "held\n"
        yield
        other.stdin.close()


def test_another_process_holds_it(table, monkeypatch):
    put(table, [ROW])
    table.close()
    monkeypatch.setattr(sqlite_file, "LOCK_WAIT_S", 0.05)
    with locked(table.path):
        with pytest.raises(DatabaseUnavailable, match="locked by another process") as refused:
            table.open()
        assert not refused.value.corrupt and not table.is_open
        with pytest.raises(DatabaseUnavailable, match="not open"):
            put(table, [BARE])
    assert [entry.row for entry in table.open()] == [ROW]
    with contextlib.closing(sqlite3.connect(table.path, isolation_level=None)) as other:
        other.execute("BEGIN IMMEDIATE")
        with pytest.raises(DatabaseUnavailable, match="locked by another process"):
            put(table, [BARE])
    put(table, [BARE])
    assert again(table) == (ROW, BARE)


@pytest.mark.parametrize("damage", ["junk", "torn", "page"])
def test_a_corrupt_file_is_reported_and_renamed(table, damage):
    put(table, [replace(ROW, server_id=f"s{number}") for number in range(500)])
    table.close()
    whole = table.path.read_bytes()
    broken = {
        "junk": b"not a database" * 900,
        "torn": whole[: len(whole) // 2],
        "page": whole[:4096] + os.urandom(len(whole) - 4096),
    }[damage]
    table.path.write_bytes(broken)
    with pytest.raises(DatabaseUnavailable, match="corrupt") as refused:
        table.open()
    assert refused.value.corrupt
    aside = table.set_aside()
    assert aside.name.startswith("registry.db.broken-2")
    assert aside.read_bytes()[4096:] == broken[4096:]
    assert table.open() == []
    put(table, [ROW])
    assert again(table) == (ROW,)


def test_a_file_that_was_removed_or_replaced_is_not_written_into_the_void(table):
    put(table, [ROW])
    table.path.unlink()
    with pytest.raises(DatabaseUnavailable, match="removed or replaced") as refused:
        put(table, [BARE])
    assert refused.value.corrupt
    table.set_aside()
    assert table.open() == []


def test_a_full_disk_keeps_what_was_there(table):
    """Here SQLite's own bound on pages; tests/e2e/test_registry.py fills a real file system."""
    put(table, [ROW])
    pages = table._connection.execute("PRAGMA page_count").fetchone()[0]
    table._connection.execute(f"PRAGMA max_page_count = {pages}")
    with pytest.raises(DatabaseUnavailable, match="free some space on its disk") as refused:
        put(table, [replace(ROW, server_id=f"s{number}") for number in range(2000)])
    assert not refused.value.corrupt
    assert again(table) == (ROW,)
    table._connection.execute("PRAGMA max_page_count = 100000")
    put(table, [BARE])
    assert again(table) == (ROW, BARE)


@pytest.mark.parametrize("version", [1, 3])
def test_a_file_with_an_unknown_schema_is_left_alone(table, version):
    put(table, [ROW])
    table.close()
    with contextlib.closing(sqlite3.connect(table.path)) as other:
        other.execute(f"PRAGMA user_version = {version}")
    before = table.path.read_bytes()
    with pytest.raises(
        DatabaseUnavailable, match=f"schema version {version}, this version of gslb supports 2"
    ) as refused:
        table.open()
    assert not refused.value.corrupt
    assert table.path.read_bytes() == before


def test_a_folder_without_write_access_is_reported(tmp_path):
    with pytest.raises(DatabaseUnavailable, match="No such file"):
        ServerTable(tmp_path / "nowhere" / server_registry.FILE).open()
