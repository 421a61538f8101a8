"""What can fail in the soak test. Each fault is a context manager: it lasts until the context ends."""

import contextlib
import itertools
import os
import random
import signal
import socket
import subprocess
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager

import redis

from gslb.admin import client
from gslb.balancer.primary_wait import RESTART_TIMEOUT_S
from gslb.health.regions.probe_options import ACCEPTED_TIMEOUT_S
from tests.lab.chaos.hosts import ADDRESSES, REDIS_HOSTS
from tests.lab.chaos.soak import application
from tests.lab.chaos.soak.clients import Clients
from tests.lab.chaos.soak.cluster import SPARED, SoakHosts
from tests.support.clusters.sandbox import until

EDGE_START_S = 2.0  # for which an edge that was killed may be silent
WORKER_START_S = 2.0  # for which a region with one worker may refuse requests after this was killed
FULL_DISK, WRONG_CLOCKS = "edge-1", ("edge-2", "us-east")  # the nodes that these faults can have
NODE_START_S = 20.0
DISK_SIZE = "16m"
SLOW_CLIENTS = 200
EVERYDAY = ("configuration reloaded", "server replaced by a reload", "server registered")


class Faults:
    """All faults by name. They choose their targets by the seed.

    Attributes:
        round: Each fault once, and each everyday event three times.
    """

    def __init__(self, hosts: SoakHosts, clients: Clients, seed: int) -> None:
        self._hosts, self._clients, self._random = hosts, clients, random.Random(seed)
        self._clocks = hosts.clocks = {
            name: hosts.folder / f"clock-{name}" for name in WRONG_CLOCKS
        }
        self._configuration = (hosts.folder / "regions/gslb.yaml").read_text()
        self.all: dict[str, Callable[[], AbstractContextManager[str]]] = {
            "edge killed": self._edge_killed,
            "region killed": self._region_killed,
            "region frozen": self._region_frozen,
            "region's host cut off": self._region_cut,
            "region's servers killed": self._servers_killed,
            "region drained": self._region_drained,
            "control killed": self._control_killed,
            "worker killed": self._worker_killed,
            "node restarted in place": self._node_restarted,
            "edge cut off from all nodes": self._edge_cut,
            "network loses a fifth of all frames": self._network_lossy,
            "network slow": self._network_slow,
            "Redis killed": self._redis_killed,
            "Redis frozen": self._redis_frozen,
            "Redis overwritten": self._redis_overwritten,
            "clock wrong": self._clock_wrong,
            "disk full": self._disk_full,
            "GeoIP file truncated": self._geo_truncated,
            "configuration reloaded": self._configuration_reloaded,
            "configuration broken": self._configuration_broken,
            "clients that send slowly": self._clients_slow,
            "server replaced by a reload": self._server_replaced,
            "server registered": self._server_registered,
        }
        self.round = [*self.all, *EVERYDAY, *EVERYDAY]
        self._server_numbers = itertools.count(1)

    def prepare(self) -> None:
        """Starts the cluster with a small file system for one node, and with clocks that can be changed."""
        state = self._hosts.folder / "state" / FULL_DISK
        state.mkdir(parents=True)
        subprocess.run(
            ["mount", "-t", "tmpfs", "-o", f"size={DISK_SIZE},mode=700", "none", str(state)],
            check=True,
        )
        for clock in self._clocks.values():
            clock.write_text("+0\n")
        self._hosts.start_all()

    def unmount(self) -> None:
        """Removes the small file system, after all nodes have stopped."""
        subprocess.run(["umount", "-l", str(self._hosts.folder / "state" / FULL_DISK)], check=False)

    # Nodes and servers

    def _victim(self, names: Sequence[str]) -> str:
        """Choose a host whose processes may be ended."""
        return self._random.choice([name for name in names if name not in SPARED])

    @contextmanager
    def _lost(self, name: str, grace_s: float = 0.0) -> Iterator[str]:
        """Clients may notice that this region can't serve."""
        self._clients.lose(name, grace_s)
        try:
            yield name
        finally:
            self._clients.recover(name)

    @contextmanager
    def _edge_killed(self) -> Iterator[str]:
        name = self._victim(self._hosts.edges)
        self._clients.lose(name)
        self._hosts.kill(name)
        self._hosts.node(name)
        self._clients.recover(name, EDGE_START_S)
        yield name

    @contextmanager
    def _region_killed(self) -> Iterator[str]:
        with self._lost(self._victim(self._hosts.regions)) as name:
            self._hosts.kill(name)
            yield name
            self._hosts.node(name)

    @contextmanager
    def _region_frozen(self) -> Iterator[str]:
        with self._lost(self._victim(self._hosts.regions), ACCEPTED_TIMEOUT_S) as name:
            self._hosts.signal(name, signal.SIGSTOP)
            time.sleep(ACCEPTED_TIMEOUT_S)  # so that the fault outlasts its limit
            yield name
            self._hosts.signal(name, signal.SIGCONT)

    @contextmanager
    def _servers_killed(self) -> Iterator[str]:
        with self._lost(self._random.choice(self._hosts.regions), RESTART_TIMEOUT_S) as name:
            self._hosts.kill(f"backend-{name}")
            time.sleep(RESTART_TIMEOUT_S)  # so that the fault outlasts its limit
            yield name
            self._hosts.backend(name)

    @contextmanager
    def _region_drained(self) -> Iterator[str]:
        name = self._random.choice(self._hosts.regions)
        self._hosts.override("edge-1", name, "drain")
        yield name
        self._hosts.override("edge-1", name, "auto")

    @contextmanager
    def _node_restarted(self) -> Iterator[str]:
        name = self._victim(self._hosts.nodes)
        self._hosts.running[name].send_signal(signal.SIGUSR2)
        yield name

    def _kill_process(self, node: str, role: str) -> None:
        def pids() -> list[int]:
            return [pid for name, pid in self._hosts.processes(node) if name == role and pid]

        until(lambda: pids() != [], NODE_START_S, f"{node} lists its processes")
        with contextlib.suppress(ProcessLookupError, IndexError):  # it has ended meanwhile
            os.kill(self._random.choice(pids()), signal.SIGKILL)

    @contextmanager
    def _control_killed(self) -> Iterator[str]:
        name = self._victim(self._hosts.nodes)
        self._kill_process(name, "control")
        yield name

    @contextmanager
    def _worker_killed(self) -> Iterator[str]:
        name = self._victim(self._hosts.nodes)
        if name in self._hosts.regions:
            self._clients.recover(name, WORKER_START_S)
        self._kill_process(name, "worker")
        yield name

    def _new_server(self) -> tuple[str, str]:
        """Return a name and an address that no server has had."""
        number = next(self._server_numbers)
        return f"new-{number}", f"127.1.{number // 250 % 250}.{number % 250 + 1}"

    @contextmanager
    def _server_replaced(self) -> Iterator[str]:
        """In each region, the second server of the pool is replaced."""
        name, host = self._new_server()
        for region in self._hosts.regions:
            file = self._hosts.file(region)
            first = file.get("balancer/pools/web/servers/0")
            second = {"id": name, "host": host, "port": application.PORT}
            file.set("balancer/pools/web/servers", [first, second])
        self._reload()
        yield name

    @contextmanager
    def _server_registered(self) -> Iterator[str]:
        """It is added with the admin API, and removed again."""
        region = next(name for name in self._hosts.regions if name in SPARED)
        name, host = self._new_server()
        admin = self._hosts.admin(region)
        server = {"pool": "web", "server_id": name, "host": host, "port": application.PORT}
        with self._hosts.on(region):
            client.request_json(admin, "/servers", method="POST", body=server)
        yield f"{name} at {region}"
        with self._hosts.on(region):
            client.request_json(admin, f"/servers/web/{name}", method="DELETE")

    # The network

    @contextmanager
    def _region_cut(self) -> Iterator[str]:
        """With its Redis server, if it has one."""
        with self._lost(self._random.choice(self._hosts.regions)) as name:
            yield from self._impaired(
                [(name, other) for other in self._hosts.names if other != name], loss=1.0
            )

    def _edge_cut(self) -> AbstractContextManager[str]:
        name = self._random.choice(self._hosts.edges)
        others = (*self._hosts.edges, *self._hosts.regions)
        return contextmanager(self._impaired)(
            [(name, other) for other in others if other != name], loss=1.0
        )

    def _network_lossy(self) -> AbstractContextManager[str]:
        return contextmanager(self._impaired)(self._between_nodes(), loss=0.2)

    def _network_slow(self) -> AbstractContextManager[str]:
        return contextmanager(self._impaired)(self._between_nodes(), delay_s=0.1)

    def _between_nodes(self) -> list[tuple[str, str]]:
        return list(itertools.combinations((*self._hosts.edges, *self._hosts.regions), 2))

    def _impaired(
        self, pairs: Sequence[tuple[str, str]], *, loss: float = 0.0, delay_s: float = 0.0
    ) -> Iterator[str]:
        for one, other in pairs:
            self._hosts.impair(one, other, loss=loss, delay_s=delay_s)
        yield f"{pairs[0][0]} and others"
        self._hosts.heal()

    # Redis

    @contextmanager
    def _redis_killed(self) -> Iterator[str]:
        """Half of the time, the other one is frozen meanwhile, so that the nodes have none."""
        host = self._victim(REDIS_HOSTS)
        frozen = [f"redis-{other}" for other in REDIS_HOSTS if other != host]
        if self._random.random() < 0.5:
            frozen.clear()
        self._hosts.kill(f"redis-{host}")
        for name in frozen:
            self._hosts.signal(name, signal.SIGSTOP)
        yield f"{host}, and {len(frozen)} frozen"
        for name in frozen:
            self._hosts.signal(name, signal.SIGCONT)
        self._hosts.redis(host)

    @contextmanager
    def _redis_frozen(self) -> Iterator[str]:
        name = f"redis-{self._random.choice(REDIS_HOSTS)}"
        self._hosts.signal(name, signal.SIGSTOP)
        yield name
        self._hosts.signal(name, signal.SIGCONT)

    @contextmanager
    def _redis_overwritten(self) -> Iterator[str]:
        """Every value is replaced by one of another type or without a signature."""
        host = self._victim(REDIS_HOSTS)
        with self._hosts.on(host), redis.Redis(ADDRESSES[host]) as server:
            keys = list(server.scan_iter())
            for key in keys:
                server.set(key, b"nonsense" * self._random.randrange(1_000), keepttl=True)
        yield f"{len(keys)} keys"

    # Clock, disk, files

    @contextmanager
    def _clock_wrong(self) -> Iterator[str]:
        name, offset = (
            self._random.choice(list(self._clocks)),
            self._random.choice(("+1d", "-1d", "+600", "-600")),
        )
        self._clocks[name].write_text(f"{offset}\n")
        yield f"{name} {offset}"
        self._clocks[name].write_text("+0\n")

    @contextmanager
    def _disk_full(self) -> Iterator[str]:
        filler = self._hosts.folder / "state" / FULL_DISK / "filler"
        with contextlib.suppress(OSError), filler.open("wb", buffering=0) as file:
            while True:
                file.write(b"x" * 512)
        self._kill_process(FULL_DISK, "control")
        yield FULL_DISK
        filler.unlink()

    @contextmanager
    def _geo_truncated(self) -> Iterator[str]:
        """In place, while control is replaced."""
        file = self._hosts.folder / "geo.mmdb"
        whole = file.read_bytes()
        os.truncate(file, self._random.randrange(len(whole)))
        edge = self._victim(self._hosts.edges)
        self._kill_process(edge, "control")
        yield edge
        file.write_bytes(whole)

    @contextmanager
    def _configuration_reloaded(self) -> Iterator[str]:
        self._edit("192.0.2.25", f"192.0.2.{self._random.randrange(100, 250)}")
        yield "all nodes"
        self._edit(None, "")

    @contextmanager
    def _configuration_broken(self) -> Iterator[str]:
        self._edit("zones:", "zones: [")
        yield "all nodes"
        self._edit(None, "")

    def _edit(self, old: str | None, new: str) -> None:
        """Changes the shared configuration, or restores it (None), and reloads it."""
        path = self._hosts.folder / "regions/gslb.yaml"
        path.write_text(
            self._configuration if old is None else self._configuration.replace(old, new)
        )
        self._reload()

    def _reload(self) -> None:
        for node in self._hosts.nodes:
            self._hosts.running[node].send_signal(signal.SIGHUP)

    # Clients

    @contextmanager
    def _clients_slow(self) -> Iterator[str]:
        """They never finish the head of their request."""
        name = self._random.choice(self._hosts.regions)
        with self._hosts.on("clients"), ExitStack() as stack:
            for _ in range(SLOW_CLIENTS):
                opened = stack.enter_context(socket.create_connection((ADDRESSES[name], 8101), 2.0))
                opened.send(b"GET / HTTP/1.1\r\nHost: www.example.com\r\nX-Slow: ")
            yield f"{SLOW_CLIENTS} at {name}"
