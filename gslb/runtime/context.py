"""The context that every process of a node inherits: name, configuration, sockets, scoreboard."""

import contextlib
import socket
from collections import deque
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import TYPE_CHECKING, Literal

from gslb.common.events import EVENTS_MAX, Event, current_events
from gslb.common.logs import NodeLog, current_log
from gslb.common.tasks import BackgroundTasks, current_tasks
from gslb.config.compile.plan import NodeSettings, edge_settings, region_settings
from gslb.config.files.revisions import Revisions
from gslb.config.files.source import KeyChecks
from gslb.config.files.texts import ConfigTexts, Revision
from gslb.config.files.zone_cache import ZoneCache
from gslb.config.load import load
from gslb.config.schema.config import Config
from gslb.errors import UnknownName
from gslb.model import Listener, Operator
from gslb.model.identifiers import NodeId
from gslb.model.problems import Problem
from gslb.runtime.clock import NodeClock
from gslb.runtime.sealed_memory import SealedMemory
from gslb.runtime.shared_memory import CLOCK_WRONG_MS, Scoreboard
from gslb.store.directory import StateDirectory

if TYPE_CHECKING:
    from gslb.http.tls.contexts import TlsTerminator

# `discard_waiting` discards at most this many packets or connections from one socket.
WAITING_MAX = 16_384
# An environment variable for the demo: an operator as `NAME sha256:…`.
OPERATOR = "GSLB_OPERATOR"

Role = Literal["edge", "region"]


@dataclass(slots=True)
class Sockets:
    """The listening sockets of a node.

    `dns_udp`, `dns_tcp` and `http` have one list for each worker. At an edge, the DNS workers come
    before the HTTP workers. `dns_udp` has two sockets for each address: see dns_sockets.py.

    Attributes:
        admin: The sockets of the admin API, which control serves: TCP, then the Unix socket.
            Either may be missing.
        admin_path: The path of that Unix socket.
    """

    dns_udp: list[list[socket.socket]] = field(default_factory=list)
    dns_tcp: list[list[socket.socket]] = field(default_factory=list)
    http: list[list[socket.socket]] = field(default_factory=list)
    admin: list[socket.socket] = field(default_factory=list)
    admin_path: str = ""

    def of_worker(self, kind: str, index: int) -> list[socket.socket]:
        """Return the sockets of `kind` that worker `index` (0-based) serves."""
        by_worker: list[list[socket.socket]] = getattr(self, kind)
        return by_worker[index] if index < len(by_worker) else []

    def _all_of_worker(self, index: int) -> list[socket.socket]:
        kinds = ("dns_udp", "dns_tcp", "http")
        return [sock for kind in kinds for sock in self.of_worker(kind, index)]

    def every(self) -> Iterator[socket.socket]:
        """Yield all sockets, worker by worker. A Unix socket appears once for each worker."""
        for group in (*self.dns_udp, *self.dns_tcp, *self.http, self.admin):
            yield from group

    def close_others(self, index: int | None) -> None:
        """Close the sockets that this process doesn't serve.

        A socket listens until its last copy is closed, and new clients must be refused as soon as
        the node stops.

        Args:
            index: The index of this worker, or None in control.
        """
        own = self.admin if index is None else self._all_of_worker(index)
        for sock in self.every():
            if sock not in own:
                sock.close()

    def discard_waiting(self, index: int) -> None:
        """Discard the packets and close the connections that wait for worker `index`."""
        for sock in self._all_of_worker(index):
            # All workers share a Unix socket, so its queue is left to the others.
            if sock.family == socket.AF_UNIX:
                continue

            # The socket is non-blocking, so an OSError ends the loop when the queue is empty.
            with contextlib.suppress(OSError):
                for _ in range(WAITING_MAX):
                    if sock.type == socket.SOCK_DGRAM:
                        sock.recv(1)
                    else:
                        sock.accept()[0].close()

    def close(self) -> None:
        """Close all sockets. Only the supervisor does this, when the node stops."""
        for sock in self.every():
            # Closing a Unix socket doesn't remove its file.
            if sock.family == socket.AF_UNIX and sock.fileno() >= 0:
                path = self.admin_path if sock in self.admin else sock.getsockname()
                Path(path).unlink(missing_ok=True)
            sock.close()


@dataclass(frozen=True, slots=True)
class CommandLineSettings:
    """Settings from the command line and the environment, applied at the start and every reload.

    Attributes:
        redis: The URLs of the shared store, which replace those in the configuration.
        state_directory: The state directory, which replaces the one in the configuration.
        cluster_key: The cluster key to use if the configuration has none.
        operator: An operator in addition to those in the configuration. See OPERATOR.
    """

    redis: tuple[str, ...] = ()
    state_directory: Path | None = None
    cluster_key: str = field(default="", repr=False)
    operator: str = ""

    def apply_to(self, config: Config) -> Config:
        """Return a copy of `config` with these settings."""
        changes: dict[str, object] = {}
        if self.redis:
            changes["redis"] = list(self.redis)
        if self.state_directory is not None:
            changes["directory"] = self.state_directory
        if changes:
            config = config.model_copy(update={"state": config.state.model_copy(update=changes)})

        if self.cluster_key and not config.secrets.cluster:
            keys = config.secrets.model_copy(update={"cluster": (self.cluster_key,)})
            config = config.model_copy(update={"secrets": keys})

        if self.operator:
            name, _, token = self.operator.partition(" ")
            operators = {**config.admin.operators, name: Operator(token, "operate")}
            config = config.model_copy(update={"admin": replace(config.admin, operators=operators)})

        return config


@dataclass(slots=True, kw_only=True)
class NodeOptions:
    """Everything that is known about a node before it has read its configuration.

    Attributes:
        name: The name of the edge or region.
        zones: Compiled zones, which the next reload reuses.
        events: The node's most recent events. A forked process inherits those of its parent.
        tasks: The node's background tasks in this process, and their failures.
        log: The node's log.
    """

    role: Role
    name: str
    node_id: str
    config_directory: Path
    command_line: CommandLineSettings
    environment: dict[str, str]
    zones: ZoneCache
    events: deque[Event] = field(default_factory=lambda: deque(maxlen=EVENTS_MAX))
    tasks: BackgroundTasks = field(default_factory=BackgroundTasks)
    log: NodeLog = field(default_factory=NodeLog)

    @contextlib.contextmanager
    def activate(self) -> Iterator[None]:
        """Make this the current node, which gets log lines, events, new tasks and their failures.

        Tasks, callbacks and forked processes that are started inside the block inherit the current
        node. So several nodes can share a process and an event loop.
        """
        events_token = current_events.set(self.events)
        tasks_token = current_tasks.set(self.tasks)
        log_token = current_log.set(self.log)
        try:
            yield
        finally:
            current_log.reset(log_token)
            current_tasks.reset(tasks_token)
            current_events.reset(events_token)

    def settings(self, config: Config, cpu_count: int = 1) -> NodeSettings:
        """Return the settings for this node's processes and sockets."""
        settings_of = edge_settings if self.role == "edge" else region_settings
        return settings_of(config, self.name, cpu_count=cpu_count)

    def read(
        self, kept: Revision | None = None, *, geo_files: bool = False
    ) -> tuple[Config, ConfigTexts]:
        """Load the configuration, and return it with the texts of its files.

        Args:
            kept: A saved copy to load in place of the files on disk.
            geo_files: Whether the GeoIP files must exist.

        Raises:
            ConfigError: The configuration is invalid.
            UnknownName: It doesn't contain this node.
        """
        texts = ConfigTexts(self.config_directory, kept.unpack() if kept else None)
        config = load(
            self.config_directory,
            environment=self.environment,
            keys=KeyChecks(self.name),
            zones=self.zones,
            geo_files=geo_files,
            texts=texts,
        )

        # Check that the configuration contains this node. `region_of` raises if it doesn't.
        if self.role == "region":
            config.region_of(self.name)
        elif config.edges and self.name not in config.edges:
            raise UnknownName(self.role, self.name, config.edges)

        return self.command_line.apply_to(config), texts


@dataclass(slots=True, kw_only=True)
class NodeContext(NodeOptions):
    """The configuration and the resources of a running node.

    It is created once at the start, and control and the workers inherit it when they are forked.

    Attributes:
        config: The configuration at the start. Plans has the current one.
        workers: The number of workers of each kind; with 0, the node is a single process.
        cookie_secret: The key of DNS cookies (RFC 7873).
        dns_listen: The DNS addresses. `0.0.0.0` and `::` have a socket for each local address.
        listeners: The HTTP listeners, in the order of their sockets.
        tls: The listeners with TLS, by address.
        old_workers: The workers from before a restart in place, the oldest first.
        old_workers_s: How long they may serve after the new workers are ready.
        revisions: The texts of `config`.
        published: Control's latest messages, for new processes.
        clock_problem: Why this host's clock may be wrong. ReportSync sets it.
        admin_listen: The admin address.
        admin_problem: Why the node doesn't listen there; "" if it does.
        restart: Control calls it to request a restart in place; None in a single process.
    """

    config: Config
    workers: int
    directory: StateDirectory
    scoreboard: Scoreboard
    sockets: Sockets
    cookie_secret: bytes
    dns_listen: Sequence[str] = ()
    listeners: tuple[Listener, ...] = ()
    tls: Mapping[str, TlsTerminator] = field(default_factory=dict)
    old_workers: tuple[int, ...] = ()
    old_workers_s: float = 60.0
    revisions: Revisions = field(default_factory=Revisions)
    published: dict[str, SealedMemory] = field(default_factory=dict)
    clock_problem: Problem | None = None
    admin_listen: str = ""
    admin_problem: str = ""
    restart: Callable[[], None] | None = None
    clock: NodeClock = field(default_factory=NodeClock)

    def now_ms(self) -> int:
        """Return the time by which this node measures expiry: see NodeClock."""
        return self.clock.now_ms()

    def unix_s(self, at_ms: int | None = None) -> float:
        """Convert a time of `clock` (by default, now) to Unix time, in any process of the node.

        It uses this host's clock, unless most other nodes show that it is wrong: see ReportSync.
        """
        if at_ms is None:
            at_ms = self.now_ms()
        return (at_ms - self.scoreboard.rows[0].header[CLOCK_WRONG_MS]) / 1000

    @property
    def cache(self) -> Path:
        """The directory for files that can be rebuilt.

        It is `$CACHE_DIRECTORY`, which systemd sets, or else the state directory.
        """
        return Path(self.environment.get("CACHE_DIRECTORY") or self.directory.path)

    @property
    def region(self) -> str:
        """The node's region; "" at an edge."""
        return self.name if self.role == "region" else ""

    @property
    def node(self) -> str:
        """The node's name in the shared store: `edge-1`, or `eu-west/host-a` for a region node."""
        return str(NodeId(self.name, self.node_id if self.role == "region" else ""))
