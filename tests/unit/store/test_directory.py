"""The state directory: the lock, an incarnation that only rises, a last-known-good that is whole or not there."""

import errno
import json
import os
import resource
import signal
import stat
import subprocess
import sys
import time
from contextlib import closing

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from gslb.errors import StateError, StateLocked
from gslb.store import directory as directory_module
from gslb.store.directory import StateDirectory
from tests.support.hosts.accounts import NOBODY, as_account

STATE = {"regions": {"eu-west": "up", "ünï": "down"}, "n": [1, None, 2.5]}


@pytest.fixture
def directory(tmp_path):
    state_directory = StateDirectory(tmp_path, "edge-1")
    yield state_directory
    state_directory.close()


# The lock


def test_a_second_one_gets_the_process_id_of_the_holder(directory, tmp_path):
    with pytest.raises(StateLocked, match=rf"in use by process {os.getpid()}\b"):
        StateDirectory(tmp_path, "edge-1")
    StateDirectory(tmp_path, "edge-2").close()


def test_a_state_directory_is_free_again_when_closed(tmp_path):
    StateDirectory(tmp_path, "edge-1").close()
    again = StateDirectory(tmp_path, "edge-1")
    assert again.raise_incarnation() > 0
    again.close()


HOLDER = """
import os, sys, time
from gslb.store.directory import StateDirectory
held = StateDirectory(sys.argv[1], "edge-1")
child = os.fork()
if not child:
    os.close(1)
    time.sleep(60)
print(child, flush=True)
time.sleep(60)
"""


def test_a_state_directory_is_held_until_the_last_process_of_the_node_is_gone(
    tmp_path, monkeypatch
):
    """A start waits for processes that are about to end, as after a supervisor was killed."""
    monkeypatch.setattr(directory_module, "ENDING_S", 0.2)
    parent = subprocess.Popen(
        [sys.executable, "-c", HOLDER, str(tmp_path)], stdout=subprocess.PIPE, text=True
    )
    child = int(parent.stdout.readline())
    try:
        parent.kill()
        parent.wait()
        with pytest.raises(StateLocked, match=rf"process {parent.pid}\b"):
            StateDirectory(tmp_path, "edge-1")
    finally:
        os.kill(child, signal.SIGKILL)
        parent.stdout.close()
    monkeypatch.setattr(directory_module, "ENDING_S", 10.0)
    StateDirectory(tmp_path, "edge-1").close()


def test_only_its_owner_may_look(tmp_path):
    (tmp_path / "edge-1").mkdir(mode=0o755)
    state_directory = StateDirectory(tmp_path, "edge-1")
    state_directory.raise_incarnation()
    state_directory.save("last-good", STATE)
    assert stat.S_IMODE(state_directory.path.stat().st_mode) == 0o700
    assert all(
        stat.S_IMODE(file.stat().st_mode) == 0o600 for file in state_directory.path.iterdir()
    )
    state_directory.close()


@pytest.mark.parametrize("node", ["", "..", ".hidden", "a/b", "a b", "x" * 201, "-rf", "a\n"])
def test_a_name_that_is_no_folder_is_refused(tmp_path, node):
    with pytest.raises(StateError, match="can't name"):
        StateDirectory(tmp_path, node)


@pytest.fixture
def memory(tmp_path, monkeypatch):
    """In place of /dev/shm."""
    monkeypatch.setattr(directory_module, "MEMORY", tmp_path / "memory")
    (tmp_path / "memory").mkdir()
    return tmp_path / "memory"


def test_without_a_usable_place_the_state_is_in_memory(tmp_path, memory, caplog):
    (tmp_path / "file").write_text("")
    state_directory = StateDirectory(tmp_path / "file", "edge-1")
    state_directory.save("last-good", STATE)
    assert "last-good" not in state_directory.unsaved
    assert state_directory.load("last-good") == STATE
    assert state_directory.unsaved[str(tmp_path / "file/edge-1")].startswith(
        "Not a directory; until the next start, the state is"
    )
    assert len(caplog.records) == 1
    assert "file/edge-1" in caplog.text
    state_directory.close()
    StateDirectory(tmp_path / "file", "edge-1").close()
    assert len([*memory.iterdir()]) == 1, "that of a node that has ended is removed"


def test_on_a_read_only_disk_the_saved_state_is_used(tmp_path, memory, monkeypatch):
    state_directory = StateDirectory(tmp_path, "edge-1")
    state_directory.save("last-good", STATE)
    state_directory.close()
    lstat = os.lstat
    chmod = os.chmod

    def refuse(path, mode, **_):
        if str(path).startswith(str(state_directory.path)):
            raise OSError(errno.EROFS, "Read-only file system")
        chmod(path, mode)

    monkeypatch.setattr(os, "chmod", refuse)
    again = StateDirectory(tmp_path, "edge-1")
    assert again.path.parent == memory
    assert stat.S_IMODE(lstat(again.path).st_mode) == 0o700
    assert again.load("last-good") == STATE
    again.close()


def test_without_any_place_there_is_an_error(tmp_path, monkeypatch):
    (tmp_path / "file").write_text("")
    monkeypatch.setattr(directory_module, "MEMORY", tmp_path / "file")
    with pytest.raises(StateError, match="can't use the state directory"):
        StateDirectory(tmp_path / "file", "edge-1")


# Incarnation


def test_incarnation_increases_at_every_start_and_on_demand(tmp_path):
    last = 0
    for at_least in (0, 0, 5, 2**40, 3):
        state_directory = StateDirectory(tmp_path, "edge-1")
        first = state_directory.raise_incarnation(at_least)
        second = state_directory.raise_incarnation()
        state_directory.close()
        assert max(last, at_least) < first < second
        last = second


def test_a_lost_directory_does_not_roll_back(tmp_path):
    state_directory = StateDirectory(tmp_path / "a", "edge-1")
    began = int(time.time())
    for _ in range(5):
        before = state_directory.raise_incarnation()
    state_directory.close()
    # a start a second or more after the first: peers remember `before`, the store may not
    fresh = StateDirectory(tmp_path / "b", "edge-1")
    assert fresh.raise_incarnation() + 5 >= before >= began
    fresh.close()


@pytest.mark.parametrize("value", [True, -1, "7", None, 2**53, 1.5])
def test_a_senseless_incarnation_is_not_believed(directory, value):
    directory.save("incarnation", {"incarnation": value})
    first = directory.raise_incarnation()
    assert 0 < first < 2**40
    assert directory.raise_incarnation() == first + 1


def test_incarnation_increases_even_on_a_full_disk(directory, monkeypatch, caplog):
    def full(fd):
        raise OSError(28, "No space left on device")

    first = directory.raise_incarnation()
    monkeypatch.setattr(os, "fsync", full)
    assert directory.raise_incarnation() == first + 1
    assert directory.raise_incarnation() == first + 2
    assert (
        len([line for line in caplog.messages if "can't save" in line and "/incarnation" in line])
        == 1
    )


def test_what_could_not_be_saved_is_reported_once_and_tried_again(directory, monkeypatch, caplog):
    def full(fd):
        raise OSError(28, "No space left on device")

    directory.save("last-good", {"old": 1})
    with monkeypatch.context() as patched:
        patched.setattr(os, "fsync", full)
        directory.save("last-good", {"old": 2})
        directory.save("last-good", STATE)
        directory.retry()
        assert directory.unsaved == {"last-good": "No space left on device"}
        assert directory.load("last-good") == {"old": 1}
        assert len([line for line in caplog.messages if "can't save" in line]) == 1
    directory.retry()
    assert directory.unsaved == {}
    assert directory.load("last-good") == STATE


def test_a_file_is_written_only_if_its_content_on_disk_differs(directory, monkeypatch):
    flushed = []
    directory.save("last-good", STATE)
    monkeypatch.setattr(os, "fsync", flushed.append)
    directory.save("last-good", STATE)
    assert "last-good" not in directory.unsaved
    assert not flushed

    with (directory.path / "last-good").open("ab") as file:
        file.write(b"damage")
    directory.save("last-good", STATE)
    assert "last-good" not in directory.unsaved
    assert directory.load("last-good") == STATE


def test_a_failure_ends_when_the_old_content_is_saved_again(directory):
    directory.save("last-good", STATE)
    directory.save("last-good", {"x": object()})
    assert "last-good" in directory.unsaved
    directory.save("last-good", STATE)
    assert "last-good" not in directory.unsaved
    assert directory.unsaved == {}


# Last known good


def test_saved_state_is_loaded_after_reopening(directory, tmp_path):
    assert directory.load("last-good") == {}
    directory.save("last-good", {"old": 1})
    directory.save("last-good", STATE)
    directory.close()
    again = StateDirectory(tmp_path, "edge-1")
    assert again.load("last-good") == STATE
    directory.lock = again.lock


def broken(data):
    return [
        b"",
        data[:1],
        data[:-1],
        data + b"x",
        data[:100] + b"!" + data[101:],
        b"\0" * len(data),
        b"{}",
        data.replace(b"gslb-state 1", b"gslb-state 2"),
        data.replace(b"up", b"UP"),
    ]


def test_a_broken_file_is_renamed_and_logged(directory, caplog):
    file = directory.path / "last-good"
    directory.save("last-good", STATE)
    data = file.read_bytes()
    for number, bad in enumerate(broken(data), 1):
        file.write_bytes(bad)
        assert directory.load("last-good") == {}, bad
        assert (directory.path / "last-good.broken").read_bytes() == bad
        assert not file.exists()
        assert (
            len([line for line in caplog.messages if "is corrupt; renaming it" in line]) == number
        )
    directory.save("last-good", STATE)
    assert directory.load("last-good") == STATE


def test_a_value_that_its_user_cannot_use_counts_as_broken(directory, caplog):
    restored = []
    directory.restore("last-good", restored.append)
    directory.save("last-good", STATE)
    directory.restore("last-good", restored.append)
    assert restored == [{}, STATE]
    assert caplog.messages == []
    directory.restore("last-good", sum)
    assert [line for line in caplog.messages if "last-good is corrupt" in line]
    assert directory.load("last-good") == {}


@pytest.mark.parametrize("create", [os.mkfifo, os.mkdir, lambda file: file.symlink_to("alerts")])
def test_only_a_regular_file_is_loaded(directory, create):
    directory.save("alerts", STATE)
    create(directory.path / "last-good")
    assert directory.load("last-good") == {}
    assert "repair or remove it" in directory.unsaved["last-good"]


def test_a_file_that_could_not_be_read_is_neither_renamed_nor_overwritten(directory):
    directory.save("overrides", STATE)
    limits = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (0, limits[1]))
    try:
        loaded = directory.load("overrides")
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, limits)

    directory.save("overrides", loaded)
    assert "overrides" in directory.unsaved
    directory.retry()
    assert "ulimit -n" in directory.unsaved["overrides"]
    assert directory.load("overrides") == STATE


@pytest.mark.parametrize(
    "mistake",
    ["chmod 666 overrides", pytest.param(f"chown -R {NOBODY} .", marks=pytest.mark.needs("root"))],
)
def test_wrong_permissions_prevent_a_start_until_the_suggested_command_is_run(tmp_path, mistake):
    with closing(StateDirectory(tmp_path, "edge-1")) as first:
        first.save("overrides", STATE)
    subprocess.run(mistake.split(), cwd=first.path, check=True)

    with pytest.raises(StateError) as refusal:
        StateDirectory(tmp_path, "edge-1")
    subprocess.run(["sh", "-c", str(refusal.value).split("`")[1]], check=True)

    with closing(StateDirectory(tmp_path, "edge-1")) as again:
        assert again.load("overrides") == STATE


def test_the_group_may_write_a_file_as_in_kubernetes(directory):
    directory.save("last-good", STATE)
    (directory.path / "last-good").chmod(0o660)
    assert directory.load("last-good") == STATE


@pytest.mark.needs("root")
def test_after_a_run_as_root_a_node_does_not_start_with_empty_state(directory, tmp_path):
    _, output = as_account(NOBODY, NOBODY, lambda: StateDirectory(tmp_path, "edge-1"))
    assert f"chown -R {NOBODY} {directory.path}" in output


@settings(suppress_health_check=[HealthCheck.function_scoped_fixture, HealthCheck.too_slow])
@given(st.data())
def test_no_change_of_a_byte_goes_unseen(directory, data):
    directory.save("last-good", STATE)
    file = directory.path / "last-good"
    raw = bytearray(file.read_bytes())
    raw[data.draw(st.integers(0, len(raw) - 1))] ^= data.draw(st.integers(1, 255))
    file.write_bytes(raw)
    assert directory.load("last-good") in ({}, STATE)


def test_a_crash_while_writing_leaves_the_old_one(directory, monkeypatch):
    directory.save("last-good", STATE)
    monkeypatch.setattr(
        os, "fsync", lambda fd: (_ for _ in ()).throw(OSError(5, "Input/output error"))
    )
    directory.save("last-good", {"new": 1})
    assert directory.load("last-good") == STATE
    assert sorted(file.name for file in directory.path.iterdir()) == ["last-good", "lock"]


@pytest.mark.parametrize("bad", [{"x": object()}, {"x": float("nan")}])
def test_what_is_not_json_is_refused(directory, bad):
    directory.save("last-good", STATE)
    directory.save("last-good", bad)
    assert "not JSON" in directory.unsaved["last-good"]
    assert directory.load("last-good") == STATE


def test_size_is_bounded_both_ways(directory, monkeypatch):
    directory.save("last-good", STATE)
    monkeypatch.setattr("gslb.store.directory.FILE_MAX_BYTES", 50)
    directory.save("last-good", STATE)
    assert "limit of" in directory.unsaved["last-good"]
    assert directory.load("last-good") == {}


def test_the_file_is_readable_json_after_its_header(directory):
    directory.save("last-good", STATE)
    header, body = (directory.path / "last-good").read_bytes().split(b"\n", 1)
    assert header.startswith(b"gslb-state 1 ")
    assert json.loads(body) == STATE


# Session secret


def test_a_session_secret_is_made_up_once(tmp_path):
    first = StateDirectory(tmp_path, "a")
    secret = first.session_secret()
    first.close()
    again = StateDirectory(tmp_path, "a")
    other = StateDirectory(tmp_path, "b")
    assert len(secret) >= 16
    assert again.session_secret() == secret != other.session_secret()
    assert stat.S_IMODE((tmp_path / "a" / "session-secret").stat().st_mode) == 0o600
    again.close()
    other.close()


@pytest.mark.parametrize("value", [{}, {"secret": ""}, {"secret": 7}, {"secret": "zz" * 32}])
def test_a_broken_session_secret_is_made_anew(directory, value):
    directory.save("session-secret", value)
    secret = directory.session_secret()
    assert len(secret) >= 16
    assert directory.session_secret() == secret
