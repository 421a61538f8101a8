"""An edge and two regions as real processes, with the default of every limit, timeout and probe setting.

Unlike a Sandbox, it doesn't allow for a busy machine. Each node has one worker.
"""

import contextlib
import json
import re
import secrets
import socket
import subprocess
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from gslb.config.load import load
from gslb.tools.demo.cluster import Cluster
from tests.support.clusters.sandbox import FORK_SERVER, ROOT, free_port, settled_status, until
from tests.support.hosts.network import end_group
from tests.support.hosts.private_network import Addresses
from tests.support.tls.certificates import Authority

SERVICE = "www.example.com"
ALIAS = "direct.example.com"
EDGE = "edge-1"
PRIMARY = "eu-west"
SECONDARY = "us-east"
START_S = 60.0


@dataclass(frozen=True)
class Listeners:
    """Where a node takes requests."""

    host: str
    http: int = field(default_factory=free_port)
    h2c: int = field(default_factory=free_port)  # nginx needs a port of its own for it
    https: int = field(default_factory=free_port)  # HTTP/1.1 and HTTP/2

    def port(self, *, tls: bool, http2: bool) -> int:
        if tls:
            return self.https
        return self.h2c if http2 else self.http


class Site:
    """What the clusters of one run share: addresses, a certificate for all nodes, and a folder."""

    def __init__(self, folder: Path, addresses: Addresses) -> None:
        self.folder = folder
        self.addresses = addresses
        self.hosts = {
            EDGE: addresses.host(2),
            PRIMARY: addresses.host(3),
            SECONDARY: addresses.host(4),
        }
        self.server_host = addresses.host(5)
        self.authority = Authority(folder / "certificates")
        self.issued = self.authority.issue(SERVICE, ALIAS, *self.hosts.values())
        self._folders = 0

    def listeners(self) -> dict[str, Listeners]:
        """New ports for each node."""
        return {name: Listeners(host) for name, host in self.hosts.items()}

    def new_folder(self, name: str) -> Path:
        self._folders += 1
        folder = self.folder / f"{self._folders}-{name}"
        folder.mkdir()
        return folder

    def pool(self, ports: Sequence[int], **settings: Any) -> dict[str, Any]:
        return {"servers": [{"host": self.server_host, "port": port} for port in ports], **settings}


@contextlib.contextmanager
def program(
    command: Sequence[str | Path], log: Path, **options: Any
) -> Iterator[subprocess.Popen[bytes]]:
    """Runs a program in a session of its own, as a node is: Linux divides CPU time among sessions first."""
    with log.open("ab") as output:
        process = subprocess.Popen(
            command,
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=output,
            start_new_session=True,
            **{"cwd": ROOT} | options,
        )
    try:
        yield process
    finally:
        end_group(process)


def wait_for_port(host: str, port: int) -> None:
    def accepts() -> bool:
        socket.create_connection((host, port), 1).close()
        return True

    until(accepts, START_S, f"{host}:{port} accepts connections")


class DefaultCluster:
    """The edge sends clients to PRIMARY while it is up, then to SECONDARY. Nodes use TLS between them."""

    def __init__(
        self,
        site: Site,
        pools: Mapping[str, Mapping[str, Any]],
        *,
        mode: str = "proxy",
        down: Sequence[str] = (),
        memory: str | None = None,
        forked: bool = False,
    ) -> None:
        """`pools`: the pool of each region. `down`: the regions that are expected to be down.

        `memory`: their `buffers.memory`, for a test that must use it up. `forked`: the fork server starts the
        nodes, which is quicker, but changes their use of memory.
        """
        self._memory = memory
        self._site = site
        self.folder = site.new_folder("gslb")
        self.listeners = site.listeners()
        self.down = set(down)
        self._admin = {name: f"127.0.0.1:{free_port()}" for name in self.listeners}
        self._log_offsets = dict.fromkeys(self.listeners, 0)
        config = self.folder / "regions"
        config.mkdir()
        (config / "cookie.key").touch(0o600)
        (config / "cookie.key").write_text(secrets.token_hex(32))
        files = {"gslb": self._shared_file(mode)} | {
            name: self._region_file(name, pools[name]) for name in pools
        }
        for name, content in files.items():
            (config / f"{name}.yaml").write_text(json.dumps(content, indent=1))  # JSON is YAML 1.2
        self._nodes = Cluster(load(config, environment={}), config, self.folder)
        if forked:
            self._nodes.launch = FORK_SERVER.popen

    def _listen(self, name: str) -> list[dict[str, Any]]:
        node = self.listeners[name]
        issued = self._site.issued
        tls = {"certificates": [{"certificate": str(issued.certificate), "key": str(issued.key)}]}
        return [
            {"address": f"{node.host}:{node.http}"},
            {"address": f"{node.host}:{node.h2c}", "http2": True},
            {"address": f"{node.host}:{node.https}", "http2": True, "tls": tls},
        ]

    def _shared_file(self, mode: str) -> dict[str, Any]:
        regions = [PRIMARY, SECONDARY]
        return {
            "cluster": "defaults",
            # all clients are on loopback, and its tables take seconds to build
            "geo": {"database": None},
            "state": {"redis": []},
            "secrets": {"cookie": {"file": "cookie.key"}},
            "probe": {"ca": str(self._site.authority.file)},
            "edge": {
                "workers": 1,
                "dns": {"listen": [f"127.0.0.1:{free_port()}"]},
                "frontdoor": {"listen": self._listen(EDGE)},
                "admin": {"listen": self._admin[EDGE]},
            },
            "zones": {"example.com": {"nameservers": {"ns1": ["192.0.2.53"]}}},
            "services": {
                SERVICE: {
                    "regions": regions,
                    "aliases": [ALIAS],
                    "steering": [{"failover": {"order": regions}}],
                    "failback": "immediate",
                    "frontdoor": {"mode": mode},
                }
            },
        }

    def _region_file(self, name: str, pool: Mapping[str, Any]) -> dict[str, Any]:
        node = self.listeners[name]
        return {
            "region": name,
            "location": {"latitude": 0, "longitude": 0},
            "addresses": [node.host],
            "url": f"https://{node.host}:{node.https}",
            "balancer": {
                "workers": 1,
                "listen": self._listen(name),
                "admin": self._admin[name],
                "buffers": {"memory": self._memory},
                "routes": [{"match": {}, "pool": "web"}],
                "pools": {"web": pool},
            },
        }

    @contextlib.contextmanager
    def running(self) -> Iterator[DefaultCluster]:
        """Starts the nodes, and waits until each of them knows which regions are up."""
        try:
            self._nodes.start(*self.listeners)
            try:
                until(self._is_ready, START_S, "the cluster is ready")
            except AssertionError as error:
                for name in self.listeners:
                    error.add_note(f"--- {name}\n{self._nodes.log_tail(name, 20)}")
                raise
            self.new_log_lines()  # a region may be down until it has started
            yield self
        finally:
            for name in self.listeners:
                self.kill(name)

    def kill(self, name: str) -> None:
        self._nodes.kill(name)
        self.down.add(name)

    def _is_ready(self) -> bool:
        for name, admin in self._admin.items():
            status = settled_status(f"http://{admin}")
            workers = [process for process in status["processes"] if process["role"] == "worker"]
            if not workers or not all(worker["ready"] for worker in workers):
                return False
            for region in {PRIMARY, SECONDARY} - {name}:
                if (status["regions"][region]["state"] == "up") == (region in self.down):
                    return False
        return True

    def new_log_lines(self) -> list[str]:
        """What the nodes have logged since the last call; each line begins with the name of its node."""
        lines = []
        for name, offset in self._log_offsets.items():
            text = (self.folder / f"{name}.log").read_bytes()[offset:]
            self._log_offsets[name] += len(text)
            lines += [f"{name}: {line}" for line in text.decode(errors="replace").splitlines()]
        return lines

    def faults(self, log_lines: Sequence[str]) -> list[str]:
        """What no load may cause: a process that has ended, a healthy region that is down, a traceback."""
        healthy = "|".join({PRIMARY, SECONDARY} - self.down)
        fault = re.compile(
            rf"Traceback|; (killing|replacing) it|control region ({healthy}) is (down|not marked down yet)"
        )
        ended = [
            name
            for name in self.listeners
            if name not in self.down and not self._nodes.members[name].running
        ]
        return [line for line in log_lines if fault.search(line)] + [
            f"{name} has ended" for name in ended
        ]
