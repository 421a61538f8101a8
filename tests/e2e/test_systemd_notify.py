"""A node tells its service manager that it has started, and only then."""

import socket
import struct

import pytest

from tests.support.clusters.sandbox import running, until

pytestmark = [pytest.mark.e2e, pytest.mark.slow]


@pytest.fixture
def manager(request, tmp_path_factory, monkeypatch):
    """The socket of a service manager, which learns the sender of each message."""
    path = str(tmp_path_factory.mktemp("manager") / "notify")
    is_abstract = request.param == "abstract"
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as sock:
        sock.bind("\0" * is_abstract + path)
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_PASSCRED, 1)
        sock.settimeout(60)
        monkeypatch.setenv("NOTIFY_SOCKET", "@" * is_abstract + path)
        yield sock


def receive(manager):
    """Returns the next message, and the process that has sent it."""
    message, [(_, _, credentials)], _, _ = manager.recvmsg(100, socket.CMSG_SPACE(12))
    return message, struct.unpack("iII", credentials)[0]


def assert_is_silent(manager):
    manager.setblocking(False)
    with pytest.raises(BlockingIOError):
        receive(manager)


@pytest.mark.parametrize("manager", ["abstract"], indirect=True)
def test_the_main_process_notifies_systemd_at_its_start_and_after_a_restart(small, manager):
    small.file("eu-west.yaml").set("balancer/workers", 1)
    with running(small.cluster(), "eu-west") as cluster:
        ready = b"READY=1", cluster.members["eu-west"].process.pid
        assert receive(manager) == ready
        socket.create_connection(("127.0.0.1", small.ports["8101"]), 10).close()
        until(lambda: small.status("eu-west")["incarnation"], 20, "eu-west")
        assert small.gslb("restart", "--node", small.admin_url("eu-west")).returncode == 0
        assert receive(manager) == ready  # not from the dry run
        assert_is_silent(manager)


@pytest.mark.parametrize("manager", ["path"], indirect=True)
def test_a_node_notifies_systemd_only_once_it_can_bind_its_listener(small, manager):
    with socket.create_server(("127.0.0.1", small.ports["8101"])):
        assert small.gslb("region", "--name", "eu-west").returncode == 2
    assert_is_silent(manager)
    manager.settimeout(60)
    with running(small.cluster(), "eu-west"):
        assert receive(manager)[0] == b"READY=1"
