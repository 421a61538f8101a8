"""The CPU time that silent connections add to gslb and HAProxy, as a share of a core.

Each kind of connection has its own proxies, so that all can be measured at the same time.
"""

import contextlib
import multiprocessing
import signal
import socket
import sys
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path

from gslb.http.sweeper import REST_MAX_S
from tests.lab.bench.comparison import Options, Row, say
from tests.lab.bench.machine import (
    LOAD_CORE,
    NotMeasuredError,
    Processes,
    accepts,
    cpu_seconds,
    die_with_parent,
    settle,
    tree,
    wait_for,
)
from tests.lab.bench.proxy import servers, silent_server
from tests.lab.bench.proxy.latency import IDLE
from tests.lab.bench.proxy.measure import Load
from tests.lab.bench.proxy.scenarios import HOST, Scenario
from tests.support.clusters.sandbox import free_port
from tests.support.hosts.private_network import Addresses

# HAProxy needs two descriptors for each connection that it allows.
SCENARIO = Scenario("idle", connections_max=IDLE + 1_000, keeps_idle=True)
WEBSOCKET = silent_server.UPGRADE, silent_server.KEY, "Sec-WebSocket-Version: 13"
# The target and the fields of the only request of a connection.
KINDS = {
    "keep-alive": ("/",),
    "event stream": ("/events", "Accept: text/event-stream"),
    "WebSocket": ("/websocket", *WEBSOCKET),
    "TCP": ("/",),
}
PEER = "HAProxy"
WINDOW_S = REST_MAX_S  # a shorter time would miss some of gslb's visits to resting connections


@dataclass(frozen=True, slots=True)
class Subject:
    """A proxy that gets one kind of connections."""

    kind: str
    site: servers.Site
    proxy: servers.Proxy


def rows(addresses: Addresses, processes: Processes, options: Options) -> Iterator[Row]:
    """A row for each kind of connection."""
    with contextlib.ExitStack() as stack:
        subjects: list[Subject] = []
        for kind in KINDS:
            group = stack.enter_context(processes.group(kind.replace(" ", "-")))
            subjects += _start(
                kind, servers.start_site(group, SCENARIO, addresses.host(1)), options
            )
        for subject in subjects:
            wait_for("a proxy", partial(accepts, subject.proxy.port, subject.site.address), 60)
            settle(subject.proxy.pid)

        empty = _percent_of_core(subjects)
        for subject in subjects:
            say(f"{subject.kind} connections to {subject.proxy.name}")
            stack.enter_context(_connected(subject, addresses))
        time.sleep(2)  # for the work that follows the last requests
        full = _percent_of_core(subjects)

    figures: dict[str, dict[str, float]] = {kind: {} for kind in KINDS}
    for subject, before, after in zip(subjects, empty, full, strict=True):
        figures[subject.kind][subject.proxy.name] = max(0, round(after - before, 1))
    for kind, by_name in figures.items():
        yield Row(kind, "%", by_name)


def _start(kind: str, site: servers.Site, options: Options) -> Iterator[Subject]:
    for name in (*options.builds, PEER):
        # One backend for all proxies would run out of descriptors.
        port = free_port()
        command = sys.executable, "-P", silent_server.__file__, site.address, str(port)
        site.start(f"backend-of-{name}", *command, core=LOAD_CORE)
        wait_for("a backend", partial(accepts, port, site.address))
        own = replace(site, servers=(port,))
        program = options.builds.get(name)
        yield Subject(
            kind, own, servers.gslb(own, name, program) if program else servers.haproxy(own)
        )


def _percent_of_core(subjects: Sequence[Subject]) -> list[float]:
    trees = [tree(subject.proxy.pid) for subject in subjects]
    before_s = [cpu_seconds(pids) for pids in trees]
    time.sleep(WINDOW_S)
    spent_s = (cpu_seconds(pids) - start_s for pids, start_s in zip(trees, before_s, strict=True))
    return [100 * seconds / WINDOW_S for seconds in spent_s]


@contextlib.contextmanager
def _connected(subject: Subject, addresses: Addresses) -> Iterator[None]:
    """Opens the connections, and leaves them to a child, because this process has too few descriptors."""
    proxy = subject.proxy
    load = Load(subject.site, proxy, addresses)
    target, *fields = KINDS[subject.kind]
    request = "\r\n".join([f"GET {target} HTTP/1.1", f"Host: {HOST}", *fields, "", ""]).encode()

    def connect(user: int) -> socket.socket:
        if subject.kind != "TCP":
            return load.connect(user)
        source = addresses.client(user), 0
        return socket.create_connection((subject.site.address, proxy.tcp_port), 30, source)

    def hold() -> None:
        die_with_parent()
        signal.pause()

    holder = multiprocessing.get_context("fork").Process(target=hold)
    with contextlib.ExitStack() as sockets:
        for user in range(IDLE):
            sock = sockets.enter_context(connect(user))
            sock.sendall(request)
            if (response := sock.recv(4096))[9:12] not in (b"200", b"101"):
                raise NotMeasuredError(f"{proxy.name} has answered {response[:40]!r}")
        holder.start()
    try:
        yield
        if sum(len(list(Path(f"/proc/{pid}/fd").iterdir())) for pid in tree(proxy.pid)) < IDLE:
            raise NotMeasuredError(f"{proxy.name} has closed idle connections")
    finally:
        holder.kill()
        holder.join()
