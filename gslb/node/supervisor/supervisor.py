"""The supervisor of a node: starts control and the workers, and replaces those that die or hang.

A process whose heartbeat stops is killed and replaced; time in which it waits for a CPU doesn't
count (runtime/stall_timer.py). The next worker serves what waits in the same sockets, unless the
last one died soon after its start: then the queue may contain the cause, and is discarded. Only a
worker that never began to serve is restarted with a delay.

The supervisor handles the operator's signals (common/node_signals.py). It serves no traffic and has
no event loop, only a loop around `sigtimedwait`, so there are no signal handlers that could race.
Its children die with it (PR_SET_PDEATHSIG), so a node never runs in part.
"""

import contextlib
import ctypes
import gc
import logging
import os
import pickle
import signal
import socket
import time
from collections.abc import Callable, Collection
from dataclasses import dataclass, field
from pathlib import Path

from gslb.admin.unix_socket import user_name
from gslb.common import node_signals, standard_error
from gslb.common.events import STOPPING, emit
from gslb.common.linux import end_with_parent
from gslb.common.log_writer import LineCells
from gslb.common.tasks import log_failure
from gslb.node.supervisor.address_watcher import AddressWatcher
from gslb.node.supervisor.old_workers import OldWorkers
from gslb.node.supervisor.restart import InPlaceRestart
from gslb.runtime.context import NodeContext
from gslb.runtime.sealed_memory import SealedMemory
from gslb.runtime.shared_memory import (
    BEATS,
    CPU_MS,
    DNS,
    EXITED,
    HTTP,
    HUNG,
    HUPS,
    LOG_DROPPED,
    LOG_WRITTEN,
    PROBER,
    READY,
    REFUSED,
    SUPERVISOR_BEATS,
    Row,
    behind,
)
from gslb.runtime.sockets import receive
from gslb.runtime.stall_timer import StallTimer

_REGION_PROXY = ""  # the value of `Row.serves` for the workers of a region node

WATCH_INTERVAL_S = 0.25
# How long a process may go without a heartbeat, by what it serves. This and the following times are
# measured by StallTimer. At an edge, a new Plan with 50,000 records takes a twentieth of the limit.
WORKER_HANG_S = {DNS: 1.0, HTTP: 2.0, _REGION_PROXY: 2.0, PROBER: 2.0}
# An HTTP worker that uses CPU time gets five times as long. Thousands of clients can make one turn
# of its event loop take seconds, and killing it would end the requests of all of them.
BUSY_WEIGHT = {HTTP: 0.2, _REGION_PROXY: 0.2}
CONTROL_HANG_S = 10.0
# A process gets this long to begin serving, the first time it is started.
START_GRACE_S = 20.0
# A worker that still uses an old Plan or Status after this time gets a new link to control, over
# which it receives all messages again.
BEHIND_S = 5.0
# A worker that still isn't serving after this many new links is replaced.
NEW_LINKS_MAX = 2
# START_GRACE_S and BEHIND_S are doubled after each failed attempt, at most this many times.
DOUBLINGS_MAX = 3
RESTART_DELAY_MAX_S = 5.0
# If a worker dies within this time after its start, the queue of its sockets is discarded.
EARLY_DEATH_S = 10.0
# When the node stops, processes that are still running after this time are killed.
STOP_GRACE_S = 15.0
# How long a restart in place waits for control and the prober to exit.
CONTROL_END_S = 5.0
_SIGNALS = {signal.SIGCHLD, *node_signals.STOP, *node_signals.DEFERRED}
# The option of prctl(2) that sets the name of a process.
_PR_SET_NAME = 15
# The `si_code` of a signal that another process has sent.
_SI_USER = 0

log = logging.getLogger("gslb.supervisor")


@dataclass(slots=True)
class Child:
    """The supervisor's record of one child process. It is reused when the process is replaced.

    Attributes:
        slot: 0 for control, `n` for worker `n`, and the last slot for the prober.
        row: Its row in the scoreboard, which has its heartbeat and its counters.
        pid: Its process id; 0 while it isn't running.
        channel: The supervisor's end of a socket pair to it, over which links are sent.
        started: When it was forked, on the monotonic clock.
        heartbeat: Measures the time since its last heartbeat.
        catching_up: Measures for how long it has been lagging behind control.
        new_links: The number of new links that it got since it was last up to date.
        failures: The number of consecutive starts after which it never began to serve.
        restart_at: When to start its replacement.
        restarts: How often it has been replaced.
        hung: Whether the supervisor has killed it, as opposed to it exiting by itself.
    """

    slot: int
    row: Row
    pid: int = 0
    channel: socket.socket | None = None
    started: float = 0.0
    heartbeat: StallTimer = field(default_factory=lambda: StallTimer(0.0))
    catching_up: StallTimer = field(default_factory=lambda: StallTimer(0.0))
    new_links: int = 0
    failures: int = 0
    restart_at: float = 0.0
    restarts: int = 0
    hung: bool = False


class Supervisor:
    """Forks the processes of one node, and keeps them running until the node is stopped.

    The supervisor has a channel to each child. It uses these to hand out links, which are socket
    pairs that connect control directly with a worker or the prober.

    Args:
        context: The node, with its open sockets and its shared memory.
        run_control: Called as `run_control(context, channel, restarts)` in the forked control
            process. It returns the exit code.
        run_worker: Called as `run_worker(context, index, channel)` in every other forked process.
            It returns the exit code.
    """

    def __init__(
        self,
        context: NodeContext,
        run_control: Callable[[NodeContext, socket.socket, int], int],
        run_worker: Callable[[NodeContext, int, socket.socket], int],
    ) -> None:
        self.context = context
        self.run_control = run_control
        self.run_worker = run_worker
        self.children = [Child(row.slot, row) for row in context.scoreboard.rows]
        self._control = self.children[0]
        self.restart = InPlaceRestart(context)
        self.addresses = AddressWatcher(context)
        self._events_sent_s = 0.0
        board = context.scoreboard
        self.old_workers = OldWorkers(
            context.old_workers,
            board.old_workers,
            workers=len(board.workers),
            serve_s=context.old_workers_s,
        )

    def run(self) -> int:
        """Run until a signal stops the node. Return 0 if every child exited cleanly."""
        signal.pthread_sigmask(signal.SIG_BLOCK, _SIGNALS)
        for child in self.children:
            self._start_child(child)
        gc.enable()

        while True:
            self._control.row.header[SUPERVISOR_BEATS] += 1
            info = signal.sigtimedwait(_SIGNALS, WATCH_INTERVAL_S)
            now = time.monotonic()

            if info is not None and info.si_signo in node_signals.STOP:
                return self._stop(info)
            if info is not None and info.si_signo == signal.SIGHUP:
                # Count the signal, so that a control process that is only starting now sees it.
                self._control.row.header[HUPS] += 1
                if self._control.pid:
                    os.kill(self._control.pid, signal.SIGHUP)
            if info is not None and info.si_signo == signal.SIGUSR2:
                self.restart.start(now)
            if info is not None and info.si_signo == signal.SIGUSR1:
                node_signals.acknowledge_usr1()

            self._reap(now)
            self._advance_restart(now)
            self._check_children(now)

            running = {
                child.slot - 1: child.channel
                for child in self.children[1:]
                if child.pid and child.channel
            }
            self.addresses.check(now, running)
            self._send_events()

    def _send_events(self) -> None:
        """Send control the events since its start. It has inherited the older ones."""
        control = self._control
        if not control.pid:
            return

        last_s = max(self._events_sent_s, control.started)
        for event in [event for event in self.context.events if event.at_s > last_s]:
            assert control.channel is not None
            # Sending fails if control has ended or hangs. The supervisor must never block on it.
            with contextlib.suppress(OSError):
                control.channel.send(pickle.dumps(event), socket.MSG_DONTWAIT)
            self._events_sent_s = event.at_s

    # Starting

    def _start_child(self, child: Child) -> None:
        """Fork one child, and give it and its peers their new links."""
        supervisor_end, child_end = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        if child.channel is not None:
            child.channel.close()

        # Keep the garbage collector from touching, and thereby copying, the pages that the child
        # shares with this process.
        gc.freeze()

        parent_pid = os.getpid()
        pid = standard_error.fork()
        if pid == 0:
            # This is the child. It keeps only its own end of its own channel.
            supervisor_end.close()
            for other in self.children:
                if other.channel is not None and other is not child:
                    other.channel.close()
            exit_code = self._run_child(child, child_end, parent_pid)
            standard_error.wait_until_written()
            os._exit(exit_code)

        child_end.close()
        child.channel = supervisor_end
        child.pid = pid
        child.started = time.monotonic()
        child.heartbeat = StallTimer(child.started)
        child.catching_up = StallTimer(child.started)
        child.new_links = 0

        # A new control process needs a link to every other child. A new worker needs only its own.
        if child.slot == 0:
            for other in self.children[1:]:
                self._connect(other)
        else:
            self._connect(child)

    def _run_child(self, child: Child, channel: socket.socket, parent_pid: int) -> int:
        """Run in the forked process; return its exit code."""
        end_with_parent()
        ctypes.CDLL(None).prctl(_PR_SET_NAME, child.row.name.encode())

        # If the supervisor died before `end_with_parent` took effect, no signal will ever come.
        if os.getppid() != parent_pid:
            return 1

        node_signals.ignore_in_child()
        signal.signal(signal.SIGTERM, signal.SIG_DFL)
        signal.pthread_sigmask(signal.SIG_UNBLOCK, _SIGNALS)

        child.row.enter()
        standard_error.count_in(LineCells(child.row.header, LOG_WRITTEN, LOG_DROPPED))
        self.context.sockets.close_others(child.slot - 1 if child.slot else None)

        try:
            if child.slot == 0:
                return self.run_control(self.context, channel, child.restarts)
            return self.run_worker(self.context, child.slot - 1, channel)
        except KeyboardInterrupt:
            return 0
        except BaseException as error:  # noqa: BLE001 - a child must not return into the supervisor's loop
            log_failure(log, child.row.title, error)
            return 1

    def _connect(self, worker: Child) -> None:
        """Make a new link between control and `worker`, and send each its end."""
        pair = [child for child in (self._control, worker) if child.pid]
        if len(pair) < 2:
            return

        try:
            ends = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        except OSError as error:
            # `_check_lag` notices that the worker has no link, and tries again.
            log.error("can't create a link for %s yet: %s", worker.row.title, error)
            return

        for child, end in zip(pair, ends, strict=True):
            with end:
                try:
                    assert child.channel is not None
                    child.channel.setblocking(False)
                    socket.send_fds(child.channel, [str(worker.slot).encode()], [end.fileno()])
                except OSError as error:
                    log.warning("can't send %s its link: %s", child.row.title, error)

    # Watching

    def _reap(self, now: float) -> None:
        """Collect children that have ended, and schedule their replacement."""
        for child in self.children:
            if not child.pid:
                continue
            pid, status, resource_usage = os.wait4(child.pid, os.WNOHANG)
            if pid:
                code = os.waitstatus_to_exitcode(status)
                text = f"{child.row.title} (pid {pid}) ended with {code}; replacing it"
                if code == -signal.SIGKILL and not child.hung:
                    text += ". The likely cause is a lack of memory: add some, or lower `workers`"
                emit(log, "process", child.row.title, "ended", text, level=logging.ERROR)

                # Something in the queue may have crashed the worker, and would crash the next one
                # too.
                if child.slot and now - child.started < EARLY_DEATH_S:
                    self.context.sockets.discard_waiting(child.slot - 1)

                # Restart at once, unless the process has failed to begin serving several times in a
                # row.
                child.pid = 0
                child.restart_at = now
                if child.row.header[READY]:
                    child.failures = 0
                else:
                    if child.failures:
                        child.restart_at += min(0.1 * 2**child.failures, RESTART_DELAY_MAX_S)
                    child.failures += 1

                child.restarts += 1
                child.row.header[HUNG if child.hung else EXITED] += 1
                child.row.header[CPU_MS] += int(
                    1000 * (resource_usage.ru_utime + resource_usage.ru_stime)
                )
                child.row.header[READY] = 0
                child.hung = False

    def _receive_published_files(self) -> None:
        """Receive the memory files that control has published, even if it has just died.

        Processes that are forked later inherit these files, and start with their content.
        """
        channel = self._control.channel
        while channel is not None:
            try:
                kind, files = receive(channel, 64, 1, socket.MSG_DONTWAIT)
            except OSError:
                # No more messages are waiting.
                return
            if not files:
                return
            self.context.published[kind.decode()] = SealedMemory(files[0])

    def _check_children(self, now: float) -> None:
        """Kill children that hang, and start those that are due."""
        self._receive_published_files()
        for child in self.children:
            if not child.pid:
                if now >= child.restart_at:
                    try:
                        self._start_child(child)
                    except OSError as error:
                        # The system is out of descriptors, memory or processes.
                        log.error("%s can't be started yet: %s", child.row.title, error)
                        child.restart_at = now + RESTART_DELAY_MAX_S
                continue

            if child.slot and self._wants_link(child):
                self._connect(child)

            # A process that is still starting gets more time, and more again after each failure.
            limit_s = CONTROL_HANG_S if child.slot == 0 else WORKER_HANG_S[child.row.serves]
            if not child.row.header[READY]:
                limit_s = START_GRACE_S * 2 ** min(child.failures, DOUBLINGS_MAX)
            cpu_weight = BUSY_WEIGHT.get(child.row.serves, 1.0) if child.slot else 1.0
            if child.heartbeat.look(child.pid, child.row.header[BEATS], now, cpu_weight) > limit_s:
                self._kill(child, f"has hung for {limit_s:.1f} s", now)
            elif child.slot:
                self._check_lag(child, now)

    def _kill(self, child: Child, reason: str, now: float) -> None:
        text = f"{child.row.title} (pid {child.pid}) {reason}; killing it"
        emit(log, "process", child.row.title, "killed", text, level=logging.ERROR)
        os.kill(child.pid, signal.SIGKILL)
        child.heartbeat = StallTimer(now)
        child.catching_up = StallTimer(now)
        child.hung = True

    def _check_lag(self, worker: Child, now: float) -> None:
        """Give a lagging worker a new link, and replace one that never begins to serve."""
        lag = behind(self._control.row, worker.row)
        # Without a lag, `now` is passed as the state. It always changes, so no time is counted.
        spent_s = worker.catching_up.look(worker.pid, lag or now, now)

        if lag is None:
            worker.new_links = 0
        elif spent_s > BEHIND_S * 2 ** min(worker.new_links, DOUBLINGS_MAX):
            if worker.new_links >= NEW_LINKS_MAX and not worker.row.header[READY]:
                self._kill(worker, "has not started serving", now)
                return

            log.warning("%s lags behind the control process; creating a new link", worker.row.title)
            worker.new_links += 1
            worker.catching_up = StallTimer(now)
            self._connect(worker)

    def _wants_link(self, worker: Child) -> bool:
        """Return whether `worker` has lost its link. If control is down, its start makes one."""
        assert worker.channel is not None
        try:
            return bool(worker.channel.recv(16, socket.MSG_DONTWAIT))
        except OSError:
            return False

    def _control_and_prober(self) -> list[Child]:
        return [child for child in self.children if not child.slot or child.row.serves == PROBER]

    # Restarting

    def _advance_restart(self, now: float) -> None:
        """Continue a restart in place, and stop the old workers of a completed one."""
        # The workers from before a restart keep serving until all their successors are ready.
        serving = [
            child.pid and child.row.header[READY]
            for child in self.children
            if child.row.serves != PROBER
        ]
        self.old_workers.check(now, relieved=all(serving))

        ready = self.restart.ready(now)
        control = self._control
        if ready:
            # End control and the prober. The workers keep serving, and pass to the new program.
            for child in self._control_and_prober():
                if child.pid:
                    os.kill(child.pid, signal.SIGTERM if child.slot else signal.SIGUSR2)
                    # Wait only for SIGCHLD. Other signals stay pending for the new program.
                    self._await_end(child, now + CONTROL_END_S, {signal.SIGCHLD})

            workers = [child.pid for child in self.children if child.pid]
            self.restart.execute([*self.old_workers.pids, *workers])

            # `execute` returns only if `exec` has failed. Carry on, and start control again.
            control.restart_at = now
            control.restarts += 1

        control.row.header[REFUSED] = self.restart.refused

    # Stopping

    def _stop(self, reason: signal.struct_siginfo) -> int:
        """Stop the workers, which drain, and then control. A second signal kills them."""
        deadline = time.monotonic() + STOP_GRACE_S
        exit_code = 0

        self.restart.abandon()
        self.context.sockets.close()
        self.old_workers.stop()

        stopped_last = self._control_and_prober()
        for group in (
            [child for child in self.children if child not in stopped_last],
            stopped_last,
        ):
            for child in group:
                if child.pid:
                    os.kill(child.pid, signal.SIGTERM)
                    # A stopped process has to be continued before it can handle the signal.
                    os.kill(child.pid, signal.SIGCONT)

            # Log only after the workers got the signal: looking up the sender's name can be slow.
            if group is not stopped_last:
                text = (
                    f"{self.context.node} is stopping: no new clients; open connections may finish"
                )
                emit(
                    log,
                    "node",
                    self.context.node,
                    STOPPING,
                    text,
                    author=_signal_sender(reason),
                    level=logging.INFO,
                )
                self._send_events()  # control reports it to the other nodes

            for child in group:
                exit_code = max(exit_code, self._await_end(child, deadline))

        self.old_workers.await_end(deadline)
        log.info("stopped")
        return exit_code

    def _await_end(
        self, child: Child, deadline: float, signals: Collection[signal.Signals] = _SIGNALS
    ) -> int:
        """Wait for `child`, and return its exit code.

        It is killed at the deadline, or if TERM or INT is among `signals` and arrives again.
        """
        while child.pid:
            # Keep the heartbeat going, so that this wait isn't mistaken for a hang.
            self._control.row.header[SUPERVISOR_BEATS] += 1
            pid, status = os.waitpid(child.pid, os.WNOHANG)
            if pid:
                child.pid = 0
                code = abs(os.waitstatus_to_exitcode(status))
                # A child that got our SIGTERM before it had set its handler has not failed.
                return 0 if code == signal.SIGTERM else code

            info = signal.sigtimedwait(signals, 0.05)
            is_signalled_again = info is not None and info.si_signo in {
                signal.SIGTERM,
                signal.SIGINT,
            }
            if is_signalled_again or time.monotonic() > deadline:
                os.kill(child.pid, signal.SIGKILL)
                deadline = time.monotonic() + STOP_GRACE_S
        return 0


def _signal_sender(reason: signal.struct_siginfo) -> str:
    """Return the user or the service manager that sent a signal.

    The result is "" if it came from a terminal, or from outside a container.
    """
    if reason.si_code != _SI_USER or not reason.si_pid:
        return ""
    if reason.si_pid == 1:
        with contextlib.suppress(OSError):  # /proc may hide it
            return Path("/proc/1/comm").read_text().strip()
    return user_name(reason.si_uid)
