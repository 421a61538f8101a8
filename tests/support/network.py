"""Hosts in network namespaces on one switch, each with any address: real servers run there on their usual ports."""

from __future__ import annotations

import contextlib
import os
import shutil
import signal
import subprocess
import sys
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Self

import pytest

from tests.support.fork_server import ForkedProcess, join_network
from tests.support.needs import FULL_PATH
from tests.support.sandbox import FORK_SERVER, until

PATH = f"{Path(sys.executable).parent}:{FULL_PATH}"


def ip(*args: str) -> None:
    subprocess.run(["ip", *args], check=True, capture_output=True)


@contextlib.contextmanager
def inside(namespace: str) -> Iterator[None]:
    """This thread opens its sockets in the network namespace. Starting a program there costs more CPU time."""
    with Path(f"/run/netns/{namespace}").open() as there, Path("/proc/self/ns/net").open() as here:
        join_network(there.fileno())
        try:
            yield
        finally:
            join_network(here.fileno())


def end_group(
    process: subprocess.Popen[bytes] | ForkedProcess, number: signal.Signals = signal.SIGKILL
) -> None:
    """Ends a process group, and waits until only zombies are left: init may take seconds to remove them."""

    def runs(pid: str) -> bool:
        with contextlib.suppress(OSError):
            if os.getpgid(int(pid)) == process.pid:
                status = Path("/proc", pid, "status").read_text()
                return "State:\tZ" not in status or "Threads:\t1\n" not in status
        return False

    with contextlib.suppress(ProcessLookupError):
        os.killpg(process.pid, number)
    process.wait(60)
    until(
        lambda: not any(runs(process.name) for process in Path("/proc").glob("[0-9]*")),
        20,
        "its processes have ended",
    )


class Network:
    """`with Network(folder, {"edge-1": "192.0.2.1"}, resolver="192.0.2.9") as network: network.run("edge-1", "dig")`"""

    def __init__(
        self, folder: Path, addresses: Mapping[str, str], resolvers: Mapping[str, str]
    ) -> None:
        """`resolvers`: by host the address that its /etc/resolv.conf has."""
        self.folder = folder
        self.addresses = addresses
        self.resolvers = resolvers
        self._tag = f"gn{os.getpid() % 100_000}"
        self.running: dict[str, subprocess.Popen[bytes] | ForkedProcess] = {}

    def __enter__(self) -> Self:
        if os.geteuid() != 0:
            pytest.skip("only root makes network namespaces")
        try:
            self._up()
        except BaseException:
            self.__exit__()
            raise
        return self

    def _up(self) -> None:
        switch = self.namespace("switch")
        ip("netns", "add", switch)
        ip("-n", switch, "link", "add", "switch", "type", "bridge")
        ip("-n", switch, "link", "set", "switch", "up")
        for number, (host, address) in enumerate(self.addresses.items()):
            space = self.namespace(host)
            port = f"port{number}"
            files = Path("/etc/netns", space)  # `ip netns exec` mounts these over /etc
            files.mkdir(parents=True)
            (files / "resolv.conf").write_text(
                f"nameserver {self.resolvers[host]}\n" if host in self.resolvers else ""
            )
            ip("netns", "add", space)
            ip(
                "link",
                "add",
                port,
                "netns",
                switch,
                "type",
                "veth",
                "peer",
                "name",
                "eth0",
                "netns",
                space,
            )
            ip("-n", switch, "link", "set", port, "master", "switch", "up")
            ip("-n", space, "link", "set", "lo", "up")
            ip("-n", space, "addr", "add", f"{address}/32", "dev", "eth0")
            ip("-n", space, "link", "set", "eth0", "up")
            ip("-n", space, "route", "add", "default", "dev", "eth0")

    def __exit__(self, *_: object) -> None:
        for name in list(self.running):
            self.stop(name)
        for host in (*self.addresses, "switch"):
            subprocess.run(
                ["ip", "netns", "del", self.namespace(host)], check=False, capture_output=True
            )
            shutil.rmtree(Path("/etc/netns", self.namespace(host)), ignore_errors=True)

    def namespace(self, host: str) -> str:
        return f"{self._tag}-{host.replace(' ', '-')}"

    def _command(self, host: str, args: tuple[str, ...]) -> list[str]:
        return ["ip", "netns", "exec", self.namespace(host), *args]

    def start(
        self,
        name: str,
        host: str,
        *args: str,
        folder: Path | None = None,
        env: Mapping[str, str] | None = None,
    ) -> None:
        """Starts a server in `folder`, with `env` added to its environment; its output is in `name`.log.

        The fork server starts `python -m gslb`, which then has the resolver of this machine, not that of its host.
        """
        env = {**os.environ, "PATH": PATH, **(env or {})}
        options = {"stdin": subprocess.DEVNULL, "start_new_session": True, "env": env}
        with (self.folder / f"{name}.log").open("ab") as log:
            options |= {"stdout": log, "stderr": log}
            if args[:3] == (sys.executable, "-m", "gslb"):
                with contextlib.chdir(folder or self.folder):
                    self.running[name] = FORK_SERVER.popen(
                        args, network=self.namespace(host), **options
                    )
            else:
                self.running[name] = subprocess.Popen(
                    self._command(host, args), cwd=folder or self.folder, **options
                )

    def stop(self, name: str, number: signal.Signals = signal.SIGKILL) -> None:
        """Ends it and the processes that it started, so that their ports are free."""
        end_group(self.running.pop(name), number)

    def run(
        self, host: str, *args: str, folder: Path | None = None, timeout_s: float = 60
    ) -> subprocess.CompletedProcess[str]:
        """Runs a command in `folder` to its end."""
        return subprocess.run(
            self._command(host, args),
            capture_output=True,
            text=True,
            check=False,
            timeout=timeout_s,
            cwd=folder or self.folder,
            env={**os.environ, "PATH": PATH},
        )

    def logs(self) -> str:
        """The last lines of each log, for a test that fails."""
        return "\n".join(
            f"--- {log.name}\n{log.read_text()[-3000:]}"
            for log in sorted(self.folder.glob("*.log"))
        )
