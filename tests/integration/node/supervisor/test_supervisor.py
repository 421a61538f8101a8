"""The supervisor of a node as a process of its own: how it stops, and whom it replaces."""

import contextlib
import os
import subprocess
import sys
import threading

import pytest

NODE = """
import os, signal, socket, sys, time
from types import SimpleNamespace
from gslb.runtime.context import Sockets
from gslb.runtime.shared_memory import BEATS, PLAN_GENERATION, READY, Scoreboard
from gslb.node.supervisor import supervisor

supervisor.WATCH_INTERVAL_S = 0.02

def idle(*_):
    os.write(1, b"begun\\n")
    time.sleep(30)
    return 0

def fails(*_):
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    try:
        idle()
    finally:
        return 3

def serves(slot):
    header = context.scoreboard.rows[slot].header
    header[READY] = 1
    while True:
        header[BEATS] += 1
        time.sleep(0.02)

def control(*_):
    context.scoreboard.rows[0].header[PLAN_GENERATION] = 1
    serves(0)

context = SimpleNamespace(
    scoreboard=Scoreboard(2, 4), workers=1, sockets=Sockets(), old_workers=(), old_workers_s=60.0,
    dns_listen=(), published={}, events=(), node="edge-1"
)
"""


@contextlib.contextmanager
def started(code):
    """A process that runs `code`. It isn't a fork, because pytest has threads."""
    pipe = subprocess.PIPE
    with subprocess.Popen([sys.executable, "-c", code], stdout=pipe, stderr=pipe) as process:
        guard = threading.Timer(55, process.kill)
        guard.start()
        try:
            yield process
        finally:
            guard.cancel()
            process.kill()


def supervisor(more, control, worker):
    """Runs a supervisor with `more` code; gives the process, whose `stdout` are the lines that the workers write."""
    run = f"sys.exit(supervisor.Supervisor(context, {control}, {worker}).run())"
    return started(f"{NODE}{more}\n{run}")


@pytest.mark.parametrize(("worker", "code"), [("idle", 0), ("fails", 3)])
@pytest.mark.slow
def test_a_child_without_a_handler_yet_stops_cleanly_and_one_that_fails_does_not(worker, code):
    with supervisor("", "idle", worker) as process:
        for _ in range(2):
            assert process.stdout.readline() == b"begun\n"
        process.terminate()
        assert process.wait() == code


STARVED = """
supervisor.START_GRACE_S = 0.15
def worker(*_):
    looped = context.scoreboard.rows[1].header[supervisor.HUNG]
    os.write(1, b"begun\\n")
    while not looped or time.process_time() < 0.2:
        pass
    os.write(1, b"serves\\n")
    serves(1)
"""


@pytest.mark.timed
def test_a_start_that_waits_for_a_cpu_goes_on_and_one_that_loops_is_replaced():
    """Beside two busy loops on the same CPU, both take three times as long as on an idle machine."""
    cpu = {min(os.sched_getaffinity(0))}
    busy = f"import os\nos.sched_setaffinity(0, {cpu})\nwhile True: pass"

    with contextlib.ExitStack() as stack:
        more = f"os.sched_setaffinity(0, {cpu})\n{STARVED}"
        process = stack.enter_context(supervisor(more, "control", "worker"))
        assert process.stdout.readline() == b"begun\n"
        for _ in range(2):
            stack.enter_context(started(busy))
        assert [process.stdout.readline() for _ in range(2)] == [b"begun\n", b"serves\n"]


DEAF = """
supervisor.BEHIND_S = 0.1
def worker(context, index, channel):
    header = context.scoreboard.rows[1].header
    os.write(1, b"begun\\n")
    channel.settimeout(0.02)
    while True:
        header[BEATS] += 1
        try:
            slot, links, _, _ = socket.recv_fds(channel, 64, 1)
            os.write(1, b"link\\n")
        except TimeoutError:
            pass
"""


@pytest.mark.slow
def test_a_worker_that_does_not_follow_control_gets_new_links_and_is_replaced_if_it_never_serves():
    with supervisor(DEAF, "control", "worker") as process:
        lines = [process.stdout.readline() for _ in range(5)]
    assert lines == [b"begun\n", b"link\n", b"link\n", b"link\n", b"begun\n"]


SILENT = """
supervisor.RESTART_DELAY_MAX_S = 0.1
def worker(*_):  # it is away most of the time, as when it can't start
    os.write(1, b"worker\\n")
    return 1

def control(context, channel, restarts):
    os.write(1, b"control\\n")
    time.sleep(30 if restarts else 0.3)
    return 1
"""


@pytest.mark.slow
def test_a_control_that_publishes_nothing_does_not_stop_the_supervisor():
    with supervisor(SILENT, "control", "worker") as process:
        for _ in range(2):
            assert b"control\n" in process.stdout
        assert [process.stdout.readline() for _ in range(2)] == [b"worker\n"] * 2


FULL = """
import errno
supervisor.RESTART_DELAY_MAX_S = 0.2
fork, forks = os.fork, []

def no_process():
    forks.append(1)
    if len(forks) in (3, 4):
        raise OSError(errno.EAGAIN, "no more processes")
    return fork()

def worker(*_):
    os.write(1, b"worker\\n")
    return 1

os.fork = no_process
"""


@pytest.mark.slow
def test_a_machine_without_room_for_a_process_does_not_stop_the_supervisor():
    with supervisor(FULL, "control", "worker") as process:
        assert [process.stdout.readline() for _ in range(3)] == [b"worker\n"] * 3


DEADLY = """
udp, tcp = socket.socket(type=socket.SOCK_DGRAM), socket.create_server(("127.0.0.1", 0))
context.sockets = Sockets(dns_udp=[[udp]], dns_tcp=[[tcp]])
udp.bind(("127.0.0.1", 0))
clients = []
for sock, kind in ((udp, socket.SOCK_DGRAM), (tcp, socket.SOCK_STREAM)) * 2:
    sock.setblocking(False)
    clients.append(socket.socket(type=kind))
    clients[-1].connect(sock.getsockname())
    clients[-1].send(b"deadly")

def worker(*_):
    os.write(1, b"begun\\n")
    context.scoreboard.rows[1].header[READY] = 1
    for take in (lambda: udp.recv(9), tcp.accept):
        try:
            take()
        except BlockingIOError:
            continue
        return 1
    os.write(1, b"serves\\n")
    serves(1)
"""


@pytest.mark.parametrize(("soon", "deaths"), [("supervisor.EARLY_DEATH_S = 0.0", 4), ("", 1)])
@pytest.mark.slow
def test_socket_backlog_is_kept_for_the_next_worker_except_after_an_early_crash(soon, deaths):
    """Its queue may be full of what ends workers. One that has served is replaced without a delay."""
    with supervisor(DEADLY + soon, "control", "worker") as process:
        lines = [process.stdout.readline() for _ in range(deaths + 2)]
    assert lines == [b"begun\n"] * (deaths + 1) + [b"serves\n"]


HANGS = """
supervisor.WORKER_HANG_S = {"": 0.1}
def worker(*_):
    os.write(1, b"begun\\n")
    context.scoreboard.rows[1].header[READY] = 1
    time.sleep(30)
"""


@pytest.mark.slow
def test_a_worker_that_hangs_again_and_again_gets_no_more_time_for_it():
    with supervisor(HANGS, "control", "worker") as process:
        assert [process.stdout.readline() for _ in range(4)] == [b"begun\n"] * 4
        process.terminate()
        assert process.stderr.read().count(b"has hung for 0.1 s") >= 3
