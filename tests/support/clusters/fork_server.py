"""A fork server: starts gslb's commands from a process that has already imported its modules.

Each start saves a second of CPU time or more. One fork server runs for a whole test run; with xdist, each
worker has a fork of it (tests/conftest.py starts it). To start `python -m gslb …`
it forks, and the child takes over the command line, environment, streams and session; after the imports it runs the
same code as a normal start. `gslb demo` and `gslb drill` get a fork server of their own for the nodes that they start.

The imports of gslb are lazy, because only the server needs them, and not its clients.
"""

import array
import atexit
import contextlib
import ctypes
import gc
import importlib
import json
import os
import resource
import select
import signal
import socket
import subprocess
import sys
import tempfile
import threading
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import IO, Any

from tests.support.clocks.wrong_clock import with_clock_site
lazy from gslb.admin.unix_socket import peer_uid
lazy from gslb.cli import main as cli
lazy from gslb.common.json_documents import adapter_of
lazy from gslb.common.report_fields import DECLARED_FIELDS
lazy from gslb.config.files.revisions import Revisions
lazy from gslb.config.load import load
lazy from gslb.control.cluster.nodes.models import NodeStatus
lazy from gslb.control.failback.models import SavedServing
lazy from gslb.control.health.models import SavedLeaders, SavedRegions, SavedServers, SavedServices
lazy from gslb.control.plans import prefix_tables
lazy from gslb.control.rollout.models import RolloutOverview
lazy from gslb.control.status.cluster_responses import ClusterResponse
lazy from gslb.control.status.history.models import HistoryResponse
lazy from gslb.node import components
lazy from gslb.steering.geo.database import location_of
lazy from gslb.tools.demo import cluster

ROOT = Path(__file__).resolve().parents[3]
MODULES = {  # of `-m` -> with `main`
    "gslb": "gslb.cli.main",
    "gslb.tools.demo.backends": "gslb.tools.demo.backends",
    "gslb.tools.demo.visitors": "gslb.tools.demo.visitors",
}
_LOADED = (
    "gslb.cli.main",
    "gslb.tools.demo.backends",
    "gslb.tools.demo.cluster",
    "gslb.tools.demo.visitors",
    "gslb.cli.cluster_status",
    "gslb.cli.node_status",
    "gslb.node.start",
    "gslb.node.control",
    "gslb.node.worker.dns_plane",
    "gslb.node.worker.frontdoor_plane",
    "gslb.node.worker.region_plane",
    "gslb.node.worker.worker",
    "gslb.node.supervisor.single_process",
    "gslb.control.health.prober_process",
    "gslb.store.redis",
    "gslb.control.balancing.sessions.records",
    "gslb.control.balancing.limits.redis",
    "gslb.http.tls.loader",
    "gslb.config.validate.keys",
    "prometheus_client.core",
    "encodings.idna",
    "importlib.readers",
)
# in the environment: a checkout, and the abstract Unix socket of its shared fork server
SHARED = "GSLB_FORK_SERVER"
_MESSAGE_MAX_BYTES = 1 << 17
_CLONE_NEWNET = 0x40000000
_PR_SET_PDEATHSIG = 1
_LIBC = ctypes.CDLL(None, use_errno=True)
# on all architectures; the Pythons of conda-forge lack these functions
_PIDFD_SEND_SIGNAL = 424
_PIDFD_OPEN = 434


def _system_call(*arguments: int) -> int:
    result = _LIBC.syscall(*map(ctypes.c_long, arguments))
    if result < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return result


def join_network(namespace: int) -> None:
    """From now on this thread opens its sockets in a network namespace; `namespace` is its open file."""
    assert _LIBC.setns(namespace, _CLONE_NEWNET) == 0, os.strerror(ctypes.get_errno())


class ForkedProcess:
    """A process that the fork server started; has the methods of `subprocess.Popen`."""

    def __init__(self, server: ForkServer, pid: int) -> None:
        self._server = server
        self.pid = pid
        self.returncode: int | None = None
        self._descriptor = _system_call(_PIDFD_OPEN, pid, 0)
        self._polling = threading.Lock()  # only one thread may close the descriptor

    def poll(self) -> int | None:
        """Its exit code, None while it runs."""
        with self._polling:
            if self.returncode is None:
                self.returncode = self._server.call({"exit_code_of": self.pid})
                if self.returncode is not None:
                    os.close(self._descriptor)
        return self.returncode

    def wait(self, timeout: float | None = None) -> int:
        """Its exit code. Raises subprocess.TimeoutExpired."""
        if self.poll() is None:
            end = select.poll()  # select.select() takes no descriptor above 1023
            end.register(self._descriptor, select.POLLIN)
            end.poll(None if timeout is None else timeout * 1000)
        if (code := self.poll()) is None:
            raise subprocess.TimeoutExpired(f"process {self.pid}", timeout or 0.0)
        return code

    def send_signal(self, number: int) -> None:
        """Does nothing if it has ended."""
        if self.poll() is None:
            _system_call(_PIDFD_SEND_SIGNAL, self._descriptor, number, 0, 0)

    def terminate(self) -> None:
        """Sends SIGTERM."""
        self.send_signal(signal.SIGTERM)

    def kill(self) -> None:
        """Sends SIGKILL."""
        self.send_signal(signal.SIGKILL)


class ForkServer:
    """The client of the fork server, which starts at the first call and ends with this process. Thread-safe."""

    def __init__(self, channel: socket.socket | None = None) -> None:
        """`channel`: to a fork server that is running already."""
        self._lock = threading.Lock()
        self._channel = channel
        self._calls = 0

    def popen(
        self,
        command: Sequence[str],
        *,
        stdin: int,
        stdout: IO[bytes],
        stderr: IO[bytes],
        env: Mapping[str, str],
        start_new_session: bool,
        network: str = "",
        descriptors_max: int = 0,
    ) -> ForkedProcess:
        """Like subprocess.Popen, for `[sys.executable, "-m", one of MODULES, …]` without standard input.

        `network`: the name of its network namespace, if it isn't that of the fork server. `descriptors_max`: as
        `ulimit -n`.
        """
        assert list(command[:2]) == [sys.executable, "-m"]
        assert command[2] in MODULES
        assert stdin == subprocess.DEVNULL
        cache = env.get("CACHE_DIRECTORY", "")
        caches = {"CACHE_DIRECTORY": f"{cache.removesuffix('/forked')}/forked"} if cache else {}
        request = {
            "command": list(command),
            "env": {**env, **caches},
            "cwd": str(Path.cwd()),
            "session": start_new_session,
            "network": network,
            "descriptors_max": descriptors_max,
        }
        return ForkedProcess(self, self.call(request, [stdout.fileno(), stderr.fileno()]))

    def run(self, command: Sequence[str], timeout_s: float) -> subprocess.CompletedProcess[str]:
        """Like subprocess.run with `capture_output` and `text`."""
        with tempfile.TemporaryFile() as out, tempfile.TemporaryFile() as err:
            process = self.popen(
                command,
                stdin=subprocess.DEVNULL,
                stdout=out,
                stderr=err,
                env=os.environ,
                start_new_session=False,
            )
            try:
                code = process.wait(timeout_s)
            finally:
                process.kill()
            texts = []
            for stream in (out, err):
                stream.seek(0)
                texts.append(stream.read().decode())
            return subprocess.CompletedProcess(list(command), code, *texts)

    def call(self, request: dict[str, Any], descriptors: Sequence[int] = ()) -> Any:
        """Sends a request with open files; returns the response."""
        with self._lock:
            if self._channel is None:
                self._channel = self._start()
            ancillary = (
                [(socket.SOL_SOCKET, socket.SCM_RIGHTS, array.array("i", descriptors))]
                if descriptors
                else []
            )
            self._calls = number = self._calls + 1
            self._channel.sendmsg([json.dumps(request | {"number": number}).encode()], ancillary)
            # pytest-timeout may have interrupted the calls before this one: their responses come first
            while True:
                answered, response = json.loads(self._channel.recv(_MESSAGE_MAX_BYTES))
                if answered == number:
                    return response

    def _start(self) -> socket.socket:
        checkout, _, name = os.environ.get(SHARED, "").rpartition(":")
        if checkout == str(ROOT):  # not in a copy of the code that another test has made
            ours = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)
            ours.connect(f"\0{name}")
            atexit.register(ours.close)
            return ours
        ours, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        with theirs:
            process = _start_server(theirs)
        atexit.register(lambda: (ours.close(), process.wait()))
        return ours


@contextlib.contextmanager
def shared_server() -> Iterator[None]:
    """Runs one fork server for this process and those that it starts, which saves each of them the imports."""
    name = f"gslb-fork-server-{os.getpid()}"
    with socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) as listening:
        listening.bind(f"\0{name}")
        listening.listen()
        server = _start_server(listening)
    os.environ[SHARED] = f"{ROOT}:{name}"
    try:
        yield
    finally:
        del os.environ[SHARED]
        server.kill()
        server.wait()


def _start_server(channel: socket.socket) -> subprocess.Popen[bytes]:
    """Starts a fork server for the client at the other end; for many clients, if `channel` listens."""
    command = [sys.executable, "-m", "tests.support.clusters.fork_server", str(channel.fileno())]
    return subprocess.Popen(
        command, cwd=ROOT, env=os.environ | with_clock_site(), pass_fds=[channel.fileno()]
    )


def _accept(listening: socket.socket) -> socket.socket:
    """Forks a server for each client; returns its channel there."""
    _LIBC.prctl(_PR_SET_PDEATHSIG, signal.SIGKILL)
    # Ctrl-C is for pytest, which then ends this process
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)  # nobody waits for them
    while True:
        channel, _ = listening.accept()
        # Every account can connect to an abstract socket, and could then run commands as the user of the tests.
        if peer_uid(channel) == os.geteuid() and os.fork() == 0:
            signal.signal(signal.SIGCHLD, signal.SIG_DFL)
            os.setsid()  # its own share of the CPUs, for the commands of one test
            listening.close()
            return channel
        channel.close()


def _serve(channel: socket.socket) -> dict[str, Any] | None:
    """Answers requests. Returns the request in a forked child, and None in the server itself when its client ends."""
    # A second waitpid would raise, but a client asks again if a timeout has interrupted its call.
    exit_codes: dict[int, int | None] = {}
    while True:
        message, descriptors, _, _ = socket.recv_fds(channel, _MESSAGE_MAX_BYTES, 2)
        if not message:
            return None
        request = json.loads(message)
        if "exit_code_of" in request:
            pid = request["exit_code_of"]
            if exit_codes[pid] is None:
                has_ended, status = os.waitpid(pid, os.WNOHANG)
                exit_codes[pid] = os.waitstatus_to_exitcode(status) if has_ended else None
            channel.send(json.dumps([request["number"], exit_codes[pid]]).encode())
            continue
        pid = os.fork()
        if pid == 0:
            channel.close()
            _become(request, descriptors)
            return request
        exit_codes[pid] = None
        for descriptor in descriptors:
            os.close(descriptor)
        channel.send(json.dumps([request["number"], pid]).encode())


def _become(request: dict[str, Any], descriptors: Sequence[int]) -> None:
    """Makes this process the requested command, as exec would."""
    if request["session"]:
        os.setsid()
    if request["network"]:
        with Path("/run/netns", request["network"]).open() as namespace:
            join_network(namespace.fileno())
    if descriptors_max := request["descriptors_max"]:
        resource.setrlimit(resource.RLIMIT_NOFILE, (descriptors_max, descriptors_max))
    os.chdir(request["cwd"])
    nothing = os.open(os.devnull, os.O_RDONLY)
    for descriptor, target in zip((nothing, *descriptors), range(3), strict=True):
        os.dup2(descriptor, target)
        os.close(descriptor)
    # The old stream remembers whether its file was seekable.
    sys.stdout = open(1, "w", buffering=1, closefd=False)  # noqa: SIM115 - until the process ends
    os.environ.clear()
    os.environ.update(request["env"])
    # a shell's background job starts with them ignored
    signal.signal(signal.SIGINT, signal.default_int_handler)
    signal.signal(signal.SIGHUP, signal.SIG_DFL)
    sys.orig_argv = request["command"]
    sys.argv = [request["command"][2], *request["command"][3:]]


def _with_own_server(request: dict[str, Any]) -> dict[str, Any] | None:
    """Forks a server that starts the nodes of this command. Returns like `_serve` in that server and its children."""
    ours, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    if (pid := os.fork()) == 0:
        ours.close()
        os.setsid()  # what a terminal sends to the command's group is not for its nodes
        return _serve(theirs)
    theirs.close()
    atexit.register(lambda: (ours.close(), os.waitpid(pid, 0)))
    # before the command imports it
    cluster.Cluster = partial(cluster.Cluster, launch=ForkServer(ours).popen)
    return request


def _warm_up() -> None:
    """Does once what each node and each command would do at its start."""
    for module in _LOADED:
        importlib.import_module(module)
    for name in set(cli.MODULES.values()) - {"demo", "drill"}:  # see `_with_own_server`
        importlib.import_module(f"gslb.cli.{name}")
    for name in dir(components):  # resolves its lazy imports
        getattr(components, name)
    # imports the plug-ins, and builds the schemas of their options
    load(Path("regions"), environment={})
    location_of({"country": {"iso_code": "DE"}})  # reads the table of countries
    # pydantic builds a validator when it is first used
    for field in DECLARED_FIELDS.values():
        field.parse(())
    # what every node reads from its state directory, and the largest responses that commands read
    documents = (
        Revisions,
        SavedLeaders,
        SavedRegions,
        SavedServers,
        SavedServices,
        SavedServing,
        ClusterResponse,
        HistoryResponse,
        NodeStatus,
        RolloutOverview,
    )
    for document in documents:
        adapter_of(document)


def main() -> None:
    """Runs the fork server."""
    _warm_up()
    # these nodes share a cache of their own, as others remove all tables but a few
    prefix_tables.FILES_MAX = 1000
    gc.freeze()
    channel = socket.socket(fileno=int(sys.argv[1]))
    if channel.getsockopt(socket.SOL_SOCKET, socket.SO_ACCEPTCONN):
        channel = _accept(channel)
    request = _serve(channel)
    if request is not None and {"demo", "drill"} & set(request["command"][3:4]):
        request = _with_own_server(request)
    if request is not None:
        # Other nodes get their constants when they fork, which one with `workers: 0` never does.
        importlib.import_module("sitecustomize").set_constants()
        _run(importlib.import_module(MODULES[request["command"][2]]).main)


def _run(command: Callable[[], None]) -> None:
    """Runs the command and ends the process, without the interpreter's clean-up.

    The clean-up writes to every object, and so copies all memory that is shared with the fork server: this would be
    half of the CPU time of most commands. An uncaught exception and `sys.exit("text")` end the process as usual.
    """
    code: object = None
    try:
        command()
    except SystemExit as end:
        code = end.code
        if isinstance(code, str):
            raise
    threading._shutdown()  # waits for threads, as the interpreter does
    atexit._run_exitfuncs()
    for stream in (sys.stdout, sys.stderr):
        if not stream.closed:
            stream.flush()
    os._exit(int(code or 0))


if __name__ == "__main__":
    main()
