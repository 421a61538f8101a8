"""Whom a client believes to be the node on this host: other accounts may listen while it is down."""

import os
import shutil
import socket
import tempfile
from pathlib import Path

import pytest

from gslb.admin import unix_socket
from gslb.common.json_documents import to_json
from gslb.model.listeners import ADMIN_SOCKET_PREFIX
from gslb.runtime.handover import Inherited
from gslb.runtime.sockets import open_admin_socket, open_unix
from tests.support.hosts.accounts import NOBODY, as_account

NAME = f"{ADMIN_SOCKET_PREFIX}edge-1.sock"


def socket_info(path):
    """A socket as `/version` describes it."""
    return to_json(unix_socket.describe(path))


@pytest.fixture
def listen():
    """Opens a socket as another account, in a new folder that belongs to it; returns its path."""
    folders = []
    sockets = []

    def start(parent, prefix, name=NAME):
        folder = Path(tempfile.mkdtemp(dir=parent, prefix=prefix))
        folders.append(folder)
        os.chown(folder, NOBODY, NOBODY)
        os.seteuid(NOBODY)
        try:
            sockets.append(open_unix(str(folder / name), unix_socket.MODE))
        finally:
            os.seteuid(0)
        return str(folder / name)

    yield start
    for sock in sockets:
        sock.close()
    for folder in folders:
        shutil.rmtree(folder)


@pytest.mark.needs("root")
def test_another_accounts_socket_is_believed_only_where_root_has_made_its_folder(
    listen, monkeypatch
):
    monkeypatch.delenv("SUDO_UID", raising=False)
    real = listen("/run", "gslb-edge-")  # as systemd makes it
    with unix_socket.connect(socket_info(real), 1) as sock:
        assert unix_socket.peer_uid(sock) == NOBODY
    for parent, prefix in (("/tmp", "gslb-edge-"), ("/run", "other-")):
        info = socket_info(listen(parent, prefix))
        with pytest.raises(
            unix_socket.NotTheNode, match="may not be the node: no command was sent"
        ):
            unix_socket.connect(info, 1)
    around = f"{Path(real).parent}/../..{info['path']}"
    with pytest.raises(unix_socket.NotTheNode):
        unix_socket.connect({**info, "path": around}, 1)
    monkeypatch.setenv("SUDO_UID", str(NOBODY))  # the person who runs the node, with sudo
    unix_socket.connect(info, 1).close()


@pytest.mark.needs("root")
def test_only_the_user_of_a_node_may_connect_to_its_socket(listen):
    info = socket_info(listen("/tmp", "gslb-edge-"))
    connect = lambda: print(unix_socket.connect(info, 1) is not None)  # noqa: E731 - the call for another account
    assert as_account(NOBODY, NOBODY, connect) == (0, "True\n")
    assert as_account(1234, 1234, connect) == (0, "False\n")


def test_connect_rejects_invalid_stale_or_foreign_socket_info(tmp_path):
    path = str(tmp_path / NAME)
    with open_unix(path, unix_socket.MODE):
        info = socket_info(path)
        unix_socket.connect(info, 1).close()
        for invalid in (
            None,
            1,
            "x",
            {},
            {"path": path},
            {**info, "mark": "1-1"},
            {**info, "path": 1},
            {**info, "path": "\0"},
            {**info, "path": f"{path}x"},
        ):
            assert unix_socket.connect(invalid, 1) is None
    assert unix_socket.connect(info, 1) is None  # the node is down
    other = str(tmp_path / "docker.sock")
    with open_unix(other, unix_socket.MODE):
        assert unix_socket.connect(socket_info(other), 1) is None


@pytest.mark.parametrize("runtime", [False, True])
def test_the_socket_is_opened_however_long_its_path_is(tmp_path, runtime):
    state = tmp_path / ("x" * 120) / "edge-1"
    state.mkdir(parents=True)
    environment = {"RUNTIME_DIRECTORY": f"{tmp_path}:/other"} if runtime else {}
    opened, path = open_admin_socket(state, environment, Inherited())
    assert path == str((tmp_path if runtime else state) / NAME)
    with opened[0]:
        assert Path(path).stat().st_mode & 0o777 == 0o660
        unix_socket.connect(socket_info(path), 1).close()
        assert open_admin_socket(state, environment, Inherited()) == ([], "")  # another node has it
    opened, _ = open_admin_socket(state, environment, Inherited())  # a dead one's is replaced
    with opened[0]:
        unix_socket.connect(socket_info(path), 1).close()


def test_a_node_whose_folder_takes_no_socket_says_so(tmp_path, caplog):
    assert open_admin_socket(tmp_path / "gone", {}, Inherited()) == ([], "")
    assert f"can't create the socket {tmp_path}/gone/gslb-gone.sock: " in caplog.text
    assert "need a token" in caplog.text


def test_only_an_open_reader_socket_is_connected_to():
    sock, name = unix_socket.open_reader()
    with sock, socket.socket(socket.AF_UNIX) as other:
        sock.listen()
        unix_socket.connect_reader(name, 1).close()
        other.bind(f"\0{name}-other")
        other.listen()
        assert unix_socket.connect_reader(f"{name}-other", 1) is None
    assert unix_socket.connect_reader(name, 1) is None  # as at the near end of an SSH tunnel
