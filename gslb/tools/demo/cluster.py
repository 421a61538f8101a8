"""Runs a cluster on this machine: the sample backends of each region, the regions, and the edges.

Each is a process group, started with the same command that a user would type. The group's ID is
written to a file, so that it can be killed, stopped and continued from a shell.
"""

import contextlib
import os
import secrets
import signal
import socket
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from urllib.parse import urlsplit

from gslb.admin.demo_api import DEMO_SOCKET
from gslb.balancer.own_address import is_loopback
from gslb.config.compile.plan import edge_settings
from gslb.config.schema.config import Config
from gslb.config.schema.region import RegionFile
from gslb.errors import NodeError
from gslb.model import UNIX
from gslb.model.types import CLUSTER_KEY_VARIABLE
from gslb.model.units import host_port, split_host_port
from gslb.runtime.context import OPERATOR
from gslb.runtime.sockets import open_socket, split
from gslb.tools.demo import child_process, scaler
from gslb.tools.demo.ports import wait_until_listening

# How long to wait for processes to exit.
STOP_S = 20.0
# How long a restart of a region waits for its servers to listen.
SERVERS_START_S = 10.0
POLL_S = 0.01


@contextlib.contextmanager
def _deferred_signals() -> Iterator[None]:
    """Defer terminating signals to the end of the block, so a starting process isn't orphaned."""
    received: list[int] = []
    handlers = {}
    # Only the main thread can set signal handlers.
    if threading.current_thread() is threading.main_thread():
        for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
            if callable(signal.getsignal(number)):
                handlers[number] = signal.signal(number, lambda signum, _: received.append(signum))

    try:
        yield
    finally:
        for number, handler in handlers.items():
            signal.signal(number, handler)

    for signum in received:
        signal.raise_signal(signum)


def _living_groups() -> Iterator[int]:
    """Iterate over the process group IDs of all live processes on this host.

    Zombies don't count, because not every init reaps them. However, a process appears as a zombie
    as soon as its main thread has exited, while its other threads still hold all of its files.
    """
    for pid in filter(str.isdigit, os.listdir("/proc")):  # noqa: PTH208 - only names are needed
        # The process may have exited since the directory was listed.
        with contextlib.suppress(OSError):
            # The fields are described in proc_pid_stat(5). They follow the command's name, which
            # may itself contain spaces and parentheses.
            stat = Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split()
            state = stat[0]
            group = int(stat[2])
            threads = int(stat[17])
            if state != b"Z" or threads > 1:
                yield group


def backends_command(region: str, addresses: Sequence[str]) -> list[str]:
    """Return the command that runs a sample server at each address."""
    return [sys.executable, "-m", "gslb.tools.demo.backends", region, *addresses]


@dataclass(slots=True)
class ProcessGroup:
    """One process group of the cluster, and the command that starts it."""

    name: str
    command: list[str]
    process: subprocess.Popen[bytes] | None = None

    @property
    def running(self) -> bool:
        return self.process is not None and self.process.poll() is None


@dataclass(slots=True)
class Cluster:
    """The process groups of a cluster on this machine. Creating it starts nothing.

    Attributes:
        config: The loaded configuration.
        config_directory: The folder from which the nodes load it.
        folder: Holds the logs, PID files and state.
        redis: The URLs of the store.
        edges: The names of the edges to run.
        launch: Starts a process. It takes the parameters of `subprocess.Popen`.
        members: The groups by name: `eu-west-backends`, `eu-west`, …, `edge-1`.
        stand_ins: By region, where the stand-in for a third-party balancer listens, if not at the
            region's URL.
        key: Signs the data that the nodes share.
        operator: Who may operate the nodes; see OPERATOR.
        buttons_socket: Where the edges send clicks on the demo's buttons; "" for no buttons.
    """

    config: Config
    config_directory: Path
    folder: Path
    redis: Sequence[str] = ()
    edges: Sequence[str] = ("edge-1",)
    launch: Callable[..., subprocess.Popen[bytes]] = child_process.start
    members: dict[str, ProcessGroup] = field(default_factory=dict)
    stand_ins: Mapping[str, str] = field(default_factory=dict)
    key: str = field(default_factory=lambda: secrets.token_hex(32), repr=False)
    operator: str = ""
    buttons_socket: str = ""

    def __post_init__(self) -> None:
        """Build the commands of all groups."""
        python = sys.executable
        common = [
            "--config",
            str(self.config_directory),
            "--state-directory",
            str(self.folder / "state"),
        ]
        for url in self.redis:
            common += ["--redis", url]

        for name, region in self.config.regions.items():
            servers = self._server_addresses(region)
            self._add_member(f"{name}-backends", backends_command(name, servers))
            if region.balancer is None:
                # The region has no node of ours, so its name refers to the stand-in server.
                self.members[name] = self.members[f"{name}-backends"]
            else:
                self._add_member(
                    name,
                    [python, "-m", "gslb", "region", "--name", name, "--node-id", "demo", *common],
                )

        for name in self.edges:
            self._add_member(name, [python, "-m", "gslb", "edge", "--name", name, *common])

    def _add_member(self, name: str, command: list[str]) -> None:
        self.members[name] = ProcessGroup(name, command)

    def add_visitors(self) -> None:
        """Add a process that simulates visitors from all over the world, to produce traffic."""
        self._add_member(
            "visitors",
            [sys.executable, "-m", "gslb.tools.demo.visitors", str(self.config_directory)],
        )

    def _server_addresses(self, region: RegionFile) -> list[str]:
        """Return the addresses of a region's sample servers.

        A third-party balancer is replaced by one sample server at the region's URL.
        """
        if region.balancer is None:
            url = urlsplit(region.url)
            host = url.hostname or ""
            stand_in = self.stand_ins.get(region.region)
            if stand_in is None and not is_loopback(host):
                problem = (
                    f"the balancer of {region.region} is not on this host but at {region.url}, "
                    "so no demo can run it"
                )
                raise NodeError(
                    f"{problem}; to test its failure, run: gslb drill {region.region} --kind kill"
                )
            return [stand_in or host_port(host, url.port or 80)]
        servers = (server for pool in region.balancer.pools.values() for server in pool.servers)
        # A Unix socket has no port, and gets no sample server.
        addresses = (f"{server.host}:{server.port}" for server in servers if server.port)
        return list(dict.fromkeys(addresses))

    # Starting and stopping

    def check_ports(self) -> None:
        """Check that all addresses of the cluster are free.

        Raises:
            NodeError: If another program uses one of them. The message names the address.
        """
        edges = [edge_settings(self.config, name) for name in self.edges]
        addresses = [
            address for edge in edges for address in (*edge.dns_listen, *edge.listen, edge.admin)
        ]
        for balancer in self.config.balancers.values():
            addresses += [*(listener.address for listener in balancer.listen), balancer.admin]
        for region in self.config.regions.values():
            addresses += self._server_addresses(region)

        for address in dict.fromkeys(addresses):
            if not address.startswith(UNIX):
                open_socket(*split(address), socket.SOCK_STREAM, share=False).close()
        for edge in edges:
            for address in edge.dns_listen:
                open_socket(*split(address), socket.SOCK_DGRAM, share=False).close()

    def start(self, *names: str) -> None:
        """Start the named groups, or all groups. Those that are already running are skipped."""
        self.folder.mkdir(parents=True, exist_ok=True)
        for name in names or tuple(self.members):
            member = self.members[name]
            if member.running:
                continue

            with (self.folder / f"{name}.log").open("ab") as log, _deferred_signals():
                member.process = self.launch(
                    member.command,
                    stdin=subprocess.DEVNULL,
                    stdout=log,
                    stderr=log,
                    start_new_session=True,
                    env=self._environment(name),
                )
            (self.folder / f"{name}.pid").write_text(f"{member.process.pid}\n")

    def check_running(self) -> None:
        """Raise `NodeError` with the end of its log if a group has exited after `start`."""
        for name, member in self.members.items():
            if not member.running:
                raise NodeError(f"{name} doesn't start: {self.log_tail(name) or 'no output'}")

    def start_region(self, region: str) -> None:
        """Start the servers of a region, and then its node once they are listening.

        A node assumes that its servers are up until their checks fail. If it started first, the
        region would be up, then down, then up again.
        """
        servers = self.members[f"{region}-backends"]
        self.start(servers.name)
        assert servers.process is not None

        deadline = time.monotonic() + SERVERS_START_S
        for address in self._server_addresses(self.config.regions[region]):
            left_s = deadline - time.monotonic()
            wait_until_listening(split_host_port(address), servers.process, left_s)
        self.start(region)

    def _environment(self, name: str) -> dict[str, str]:
        return {
            **os.environ,
            # `python -m` would import from the current folder, which others may be able to write.
            "PYTHONSAFEPATH": "1",
            scaler.FOLDER: str(self.folder.absolute()),
            scaler.LIFE: str(os.getpid()),
            CLUSTER_KEY_VARIABLE: self.key,
            OPERATOR: self.operator,
            DEMO_SOCKET: self.buttons_socket if name in self.edges else "",
        }

    def signal(self, name: str, number: signal.Signals) -> None:
        """Send a signal to a whole group."""
        member = self.members[name]
        if member.process is not None:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(member.process.pid, number)

    def kill(self, name: str) -> None:
        """Send SIGKILL to a whole group, and wait for its leader to exit."""
        self.signal(name, signal.SIGKILL)
        process = self.members[name].process
        if process is not None:
            process.wait(STOP_S)

    def kill_region(self, region: str) -> None:
        """Kill the node and all servers of a region at once, as a power failure would."""
        self._kill_groups(region, f"{region}-backends")
        scaler.kill_all(self.folder, region)

    def kill_all(self) -> None:
        """Kill all groups at once."""
        self._kill_groups(*self.members)
        scaler.kill_all(self.folder)

    def _kill_groups(self, *names: str) -> None:
        """Kill groups, and wait until all their processes have released their ports and locks."""
        groups = set()
        for name in names:
            member = self.members[name]
            # The ID of a group that has exited may belong to another group by now.
            if member.process is not None and member.running:
                groups.add(member.process.pid)
                # Also kill the leader directly, because it may not have created its group yet.
                member.process.kill()
                self.signal(name, signal.SIGKILL)

        deadline = time.monotonic() + STOP_S
        while time.monotonic() < deadline:
            has_leader = any(self.members[name].running for name in names)
            if not has_leader and groups.isdisjoint(_living_groups()):
                return
            time.sleep(POLL_S)

    def stop(self) -> None:
        """Stop all groups, the edges first: with SIGTERM, and with SIGKILL after STOP_S."""
        for name in reversed(self.members):
            member = self.members[name]
            if member.process is not None and member.running:
                # A stopped process has to be continued before it can handle SIGTERM.
                self.signal(name, signal.SIGCONT)
                member.process.terminate()

        deadline = time.monotonic() + STOP_S
        for member in self.members.values():
            if member.process is not None:
                try:
                    member.process.wait(max(0.1, deadline - time.monotonic()))
                except subprocess.TimeoutExpired:
                    self.kill(member.name)
        scaler.kill_all(self.folder)

    @contextlib.contextmanager
    def running(self) -> Iterator[Cluster]:
        """Start all groups, and stop them when the context exits."""
        self.check_ports()
        try:
            self.start()
            yield self
        finally:
            self.stop()

    def log_tail(self, name: str, lines: int = 5) -> str:
        """Return the last lines of a group's log, for error messages."""
        path = self.folder / f"{name}.log"
        if not path.exists():
            return ""
        return "\n".join(path.read_text(errors="replace").splitlines()[-lines:])
