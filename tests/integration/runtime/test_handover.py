"""What goes from a program to its successor: real descriptors, and a variable that makes no sense."""

import json
import os
import socket
import subprocess
import sys
import time
from types import SimpleNamespace

import pytest

from gslb.errors import NodeError
from gslb.model.units import host_port
from gslb.node.supervisor import restart
from gslb.node.supervisor.old_workers import OldWorkers
from gslb.runtime import old_worker_table
from gslb.runtime.context import Sockets
from gslb.runtime.handover import TLS_FILES, VARIABLE, descriptors, pack, unpack
from gslb.runtime.local_addresses import local_addresses
from gslb.runtime.old_worker_table import BEATS, CONNECTIONS, ENDS_MS, OldWorker, OldWorkerTable
from gslb.runtime.sealed_memory import SealedMemory
from gslb.runtime.shared_memory import RateLimitMemory, Scoreboard
from gslb.runtime.sockets import open_group, open_socket, open_unix
from gslb.store.directory import StateDirectory
from tests.support.clusters.sandbox import free_port, until

STREAM = socket.SOCK_STREAM
DATAGRAM = socket.SOCK_DGRAM


@pytest.fixture
def context(tmp_path):
    nothing = unpack({})
    path = str(tmp_path / "s")
    tcp = open_group([("127.0.0.1", 0)], STREAM, 2, nothing)
    sockets = Sockets(
        dns_udp=open_group([("127.0.0.2", 0)], DATAGRAM, 1, nothing),
        http=[[*group] for group in tcp],
    )
    local = open_unix(path, 0o600)
    for group in sockets.http:
        group.append(local)
    directory = StateDirectory(tmp_path, "node")
    yield SimpleNamespace(
        admin_listen="",
        published={},
        sockets=sockets,
        directory=directory,
        path=path,
        scoreboard=Scoreboard(2, 4),
    )
    sockets.close()
    directory.close()


def handed(context, old_workers=(7, 8)):
    """As after exec: the same sockets under other numbers, since here both programs are one process."""
    packed = json.loads(pack(context, old_workers, dry_run=False))
    packed["sockets"] = [os.dup(descriptor) for descriptor in packed["sockets"]]
    packed["lock"][1] = os.dup(packed["lock"][1])
    packed["old_worker_table"] = os.dup(packed["old_worker_table"])
    environment = {VARIABLE: json.dumps(packed), "OTHER": "1"}
    inherited = unpack(environment)
    assert environment == {"OTHER": "1"}
    return inherited


def test_the_same_sockets_come_out_in_the_order_of_the_workers(context):
    inherited = handed(context)
    ports = [group[0].getsockname()[1] for group in context.sockets.http]
    for group, port in zip(context.sockets.http, ports, strict=True):
        assert inherited.has(STREAM, "127.0.0.1", port)
        with inherited.take(STREAM, "127.0.0.1", port) as sock:
            assert os.path.sameopenfile(sock.fileno(), group[0].fileno())
            assert not sock.get_inheritable()
    with inherited.take(
        DATAGRAM, "127.0.0.2", context.sockets.dns_udp[0][0].getsockname()[1]
    ) as udp:
        assert udp.type == DATAGRAM
    with inherited.take_unix(context.path) as local:
        assert os.path.sameopenfile(local.fileno(), context.sockets.http[0][1].fileno())
    assert inherited.take_unix(context.path) is None
    assert inherited.old_workers == (7, 8)
    again = StateDirectory(
        context.directory.path.parent, "node", inherited.lock_of
    )  # else StateLocked
    again.close()
    inherited.drop()


def test_what_nobody_takes_is_closed(context):
    inherited = handed(context)
    waiting = [sock for group in inherited.sockets.values() for sock in group]
    inherited.drop()
    assert len(waiting) == 4
    assert all(sock.fileno() == -1 for sock in waiting)
    assert inherited.lock is None


def test_the_successor_inherits_the_keys_in_use(context, monkeypatch):
    keys = context.published[TLS_FILES] = SealedMemory.of([b"key"])
    context.environment = {}
    inherited = []
    monkeypatch.setattr(restart, "_command", lambda: [sys.executable, "-c", "pass"])
    monkeypatch.setattr(
        os, "execve", lambda *_: inherited.append(os.get_inheritable(keys.descriptor))
    )

    in_place = restart.InPlaceRestart(context)
    in_place.start(0.0)
    until(lambda: in_place.ready(0.0), 30, "the dry run")
    in_place.execute([])
    assert inherited == [True]


def test_handover_from_an_unexpected_pid_is_ignored(context):
    packed = json.loads(pack(context, (), dry_run=True)) | {"from": 1}
    inherited = unpack({VARIABLE: json.dumps(packed)})
    assert not inherited.sockets
    assert not inherited.dry_run


@pytest.mark.parametrize(
    "text", ["{", "[]", "{}", '{"from": %d}', '{"from": %d, "old_workers": 3, "dry_run": true}']
)
def test_malformed_handover_variable_raises_node_error(text):
    with pytest.raises(NodeError, match=VARIABLE):
        unpack({VARIABLE: text.replace("%d", str(os.getpid()))})


def test_a_descriptor_that_is_no_socket_is_reported(context):
    packed = json.loads(pack(context, (), dry_run=True))
    packed["sockets"] = [os.dup(packed["lock"][1])]
    with pytest.raises(NodeError, match=VARIABLE):
        unpack({VARIABLE: json.dumps(packed)})
    os.close(packed["sockets"][0])


def test_a_shared_unix_socket_goes_once(context):
    # two TCP, one UDP, one Unix, the lock, the table of old workers
    assert len(descriptors(context)) == 7


# From one address to all, and back

ADDRESSES = [
    ("127.0.0.1", "0.0.0.0"),
    ("0.0.0.0", "127.0.0.1"),
    pytest.param("::1", "::", marks=pytest.mark.needs("ipv6")),
    pytest.param("::", "::1", marks=pytest.mark.needs("ipv6")),
]


@pytest.fixture
def predecessor():
    """Makes a listening socket, and gives it and what its successor inherits."""
    opened = []

    def listen(host, kind, *, dry_run, share=True):
        port = free_port()  # one that the kernel picks may be in use on another address
        sock = open_socket(host, port, kind, share=share)
        packed = {
            "from": os.getpid(),
            "sockets": [os.dup(sock.fileno())],
            "lock": ["", os.dup(0)],
            "old_workers": [],
            "admin": "",
            "old_worker_table": OldWorkerTable().descriptor,
            "rate_limits": RateLimitMemory().descriptor,
        }
        inherited = unpack({VARIABLE: json.dumps({**packed, "dry_run": dry_run})})
        opened.extend([sock, *inherited.sockets[kind, host_port(host, port)]])
        return sock, port, inherited

    yield listen
    for sock in opened:
        sock.close()


@pytest.mark.parametrize("share", [True, False], ids=["shared", "alone"])
@pytest.mark.parametrize("kind", [STREAM, DATAGRAM])
@pytest.mark.parametrize(("old", "new"), ADDRESSES)
def test_inherited_socket_causes_no_address_conflict_on_rebind(predecessor, old, new, kind, share):
    _, port, inherited = predecessor(old, kind, dry_run=False, share=share)
    groups = open_group([(new, port)], kind, 2, inherited)
    assert [sock.getsockname()[:2] for group in groups for sock in group] == [(new, port)] * 2
    for group in groups:
        group[0].close()


@pytest.mark.parametrize(("old", "new"), [*ADDRESSES, ("127.0.0.1", "127.0.0.1")])
def test_a_dry_run_takes_no_clients(predecessor, old, new):
    """With another number of workers, too, a socket of its own would get some of them."""
    sock, port, inherited = predecessor(old, STREAM, dry_run=True)
    assert open_group([(new, port)], STREAM, 3, inherited) == [[], [], []]
    with socket.create_connection(("::1" if ":" in old else "127.0.0.1", port), timeout=5):
        sock.settimeout(5)
        sock.accept()[0].close()


def test_a_dry_run_finds_an_address_that_the_machine_does_not_have(predecessor):
    """After it, it would be too late to go on as before."""
    _, port, inherited = predecessor("0.0.0.0", STREAM, dry_run=True)
    with pytest.raises(NodeError, match="no such address"):
        open_group([("192.0.2.77", port)], STREAM, 1, inherited, early=False)


@pytest.mark.parametrize("kind", [STREAM, DATAGRAM])
def test_another_program_on_another_address_is_still_found(predecessor, kind):
    _, port, inherited = predecessor("127.0.0.1", kind, dry_run=False)
    address = next((address for address in local_addresses(4) if address != "127.0.0.1"), None)
    if address is None:
        pytest.skip("this machine has only one address")
    with (
        open_socket(address, port, kind),
        pytest.raises(NodeError, match=f"{address}:{port}: the address is in use"),
    ):
        open_group([("0.0.0.0", port)], kind, 1, inherited)


# old_workers

ELDER = """
import signal, sys, time
signal.signal(signal.SIGUSR2, {handler})
print("there", flush=True)
time.sleep(60)
"""


@pytest.fixture
def elder():
    started = []

    def start(handler):
        process = subprocess.Popen(
            [sys.executable, "-c", ELDER.replace("{handler}", handler)], stdout=subprocess.PIPE
        )
        started.append(process)
        assert process.stdout.readline() == b"there\n"
        return process.pid

    yield start
    for process in started:
        process.kill()
        process.wait()
        process.stdout.close()


def ended(old_workers, **options):
    deadline = time.monotonic() + 10
    while old_workers.pids and time.monotonic() < deadline:
        old_workers.check(**options)
        time.sleep(0.01)
    return not old_workers.pids


GOES = "lambda *_: sys.exit()"
STAYS = "signal.SIG_IGN"


def test_old_workers_serve_until_they_are_replaced(elder):
    old_workers = OldWorkers([elder(GOES)], OldWorkerTable(), workers=1, serve_s=60.0)
    old_workers.check(1.0, relieved=False)
    time.sleep(0.05)
    old_workers.check(1000.0, relieved=False)
    assert len(old_workers.pids) == 1
    assert ended(old_workers, now=1000.0, relieved=True)


def test_old_worker_keeps_its_kill_deadline_across_another_restart(elder):
    pid = elder(STAYS)
    table = OldWorkerTable()
    OldWorkers([pid], table, workers=1, serve_s=60.0).check(1.0, relieved=True)
    again = OldWorkers([pid], OldWorkerTable(os.dup(table.descriptor)), workers=1, serve_s=3600.0)
    again.check(60.0, relieved=True)
    assert again.pids == [pid]
    assert table.describe(60.0) == [OldWorker(pid, connections=None, ends_in_s=1.0)]
    assert ended(again, now=67.0, relieved=True)
    assert table.rows() == []


def test_old_worker_without_heartbeat_is_killed_before_its_deadline(elder):
    table = OldWorkerTable()
    pids = [elder(STAYS), elder(STAYS)]
    old_workers = OldWorkers(pids, table, workers=1, serve_s=3600.0)
    for look in range(200):
        old_workers.check(look / 2, relieved=True)
        table.row(pids[1])[BEATS] += 1
    until(
        lambda: old_workers.check(100.0, relieved=True) or old_workers.pids == pids[1:],
        10,
        "the first one's end",
    )


def test_frequent_restarts_leave_a_limited_number_of_old_workers(elder):
    """Those of the last restart count as they are, even if there are fewer new workers now."""
    table = OldWorkerTable()
    pids = [elder(STAYS) for _ in range(6)]
    for count in (1, 6):
        old_workers = OldWorkers(pids[:count], table, workers=1, serve_s=3600.0)
        old_workers.check(1.0, relieved=True)
    assert [round(table.row(pid)[ENDS_MS] / 1000) for pid in pids] == [11, *[3601] * 5]


def test_old_worker_is_killed_when_the_table_is_full(elder, monkeypatch):
    monkeypatch.setattr(old_worker_table, "TABLE_BYTES", 32)  # one row
    table = OldWorkerTable()
    pids = [elder(STAYS), elder(STAYS)]
    old_workers = OldWorkers(pids, table, workers=1, serve_s=3600.0)
    until(
        lambda: old_workers.check(1.0, relieved=True) or old_workers.pids == pids[:1],
        10,
        "the second one's end",
    )
    table.row(pids[0])[CONNECTIONS] = 3
    assert table.connections == 3


def test_stopping_ends_them_all(elder):
    old_workers = OldWorkers(
        [elder(STAYS), elder(STAYS)], OldWorkerTable(), workers=1, serve_s=60.0
    )
    old_workers.stop()
    old_workers.await_end(time.monotonic() + 10)
    assert old_workers.pids == []


def test_already_exited_old_worker_is_dropped_without_error():
    with subprocess.Popen([sys.executable, "-c", ""]) as process:
        process.wait()
    old_workers = OldWorkers([process.pid], OldWorkerTable(), workers=1, serve_s=60.0)
    old_workers.check(1.0, relieved=True)
    old_workers.check(1.0, relieved=True)
    assert old_workers.pids == []
