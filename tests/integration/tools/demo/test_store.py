"""The demo's store and its private folder."""

import contextlib
import os
import stat
import tempfile
from pathlib import Path

import pytest

from gslb.errors import NodeError
from gslb.store.redis import RedisStore, Round
from gslb.tools.demo.private_folder import private_folder
from gslb.tools.demo.store import shared_store


@pytest.fixture
def programs(tmp_path, monkeypatch):
    """The only folder in PATH."""
    (tmp_path / "bin").mkdir()
    monkeypatch.setenv("PATH", str(tmp_path / "bin"))
    return tmp_path / "bin"


def sockets_of_store(folder):
    """The inodes of all sockets of the process that writes to the store's log."""
    for process in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):
            if (process / "fd/2").readlink() == folder / "store.log":
                targets = [str(descriptor.readlink()) for descriptor in (process / "fd").iterdir()]
                return {
                    target.removeprefix("socket:[").removesuffix("]")
                    for target in targets
                    if "socket:" in target
                }
    return set()


async def check_store(store, folder):
    """It passes notifications on, and has no socket but Unix sockets, which are closed to other users."""
    first, second = (RedisStore(store.url, "test") for _ in range(2))
    notifications = first.notifications()
    await anext(notifications)  # it has subscribed
    await second.exchange(Round("edge-1", b"\xff\0", notify=True))
    assert await anext(notifications) == [("edge-1", b"\xff\0")]
    # The connections are still open, so the store's descriptors don't change now.
    tables = [Path("/proc/net", name) for name in ("tcp", "tcp6", "udp", "udp6")]
    network = {
        line.split()[9]
        for table in tables
        if table.exists()
        for line in table.read_text().splitlines()
    }
    assert (sockets := sockets_of_store(folder)) and sockets.isdisjoint(network)
    assert stat.S_IMODE((folder / "store.sock").stat().st_mode) & 0o077 == 0
    await notifications.aclose()
    await first.close()
    await second.close()


@pytest.mark.slow
@pytest.mark.parametrize("name", ["a b?#%41", "long" * 40], ids=["odd name", "long name"])
async def test_without_redis_it_is_fakeredis_on_a_private_unix_socket(programs, tmp_path, name):
    folder = tmp_path / name
    folder.mkdir()
    with shared_store(folder) as store:
        assert store.name.startswith("fakeredis")
        await check_store(store, folder)
    assert sockets_of_store(folder) == set()


@pytest.mark.needs("redis-server")
async def test_an_installed_redis_is_preferred(tmp_path):
    with shared_store(tmp_path) as store:
        assert store.name == "redis-server"
        await check_store(store, tmp_path)


def test_a_store_that_does_not_start_says_why(programs, tmp_path):
    (programs / "valkey-server").write_text(
        "#!/bin/sh\necho starting; echo valkey is broken; exit 1\n"
    )
    (programs / "valkey-server").chmod(0o755)
    with (
        pytest.raises(NodeError, match=r"doesn't start: valkey is broken$"),
        shared_store(tmp_path),
    ):
        pass


def test_only_folders_that_a_killed_demo_has_left_are_removed(tmp_path, monkeypatch):
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    for name, pid in (
        ("gslb-demo-killed", "1\n"),
        ("gslb-demo-starting", ""),
        ("elsewhere", "1\n"),
    ):
        (tmp_path / name).mkdir()
        (tmp_path / name / "demo.pid").write_text(pid)
    (tmp_path / "gslb-demo-notes").mkdir()
    (tmp_path / "gslb-demo-link").symlink_to("elsewhere")
    with private_folder() as running, private_folder():
        assert (running / "demo.pid").read_text() == f"{os.getpid()}\n"
    left = {path.name for path in tmp_path.iterdir()}
    assert left == {"gslb-demo-starting", "gslb-demo-notes", "gslb-demo-link", "elsewhere"}
    assert (tmp_path / "elsewhere/demo.pid").exists()


def test_the_store_imports_nothing_from_the_current_folder(tmp_path, programs, monkeypatch):
    """Other accounts may write there, as in /tmp."""
    del programs
    (tmp_path / "fakeredis.py").write_text("raise SystemExit('planted')")
    monkeypatch.chdir(tmp_path)
    with private_folder() as folder, shared_store(folder) as store:
        assert store.name.startswith("fakeredis")
