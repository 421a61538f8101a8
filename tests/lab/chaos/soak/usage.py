"""Measures what the nodes and the Redis servers of the soak test hold."""

import contextlib
import json
import time
from collections.abc import Iterator
from pathlib import Path

import redis

from gslb.control.status.history import database as timeline
from gslb.control.traffic.history import database as server_metrics
from gslb.tools.demo.clients import NoAnswer, get
from tests.lab.chaos.hosts import ADDRESSES, REDIS_HOSTS
from tests.lab.chaos.soak.cluster import SoakHosts
from tests.lab.chaos.soak.growth import GAUGE, Sample, append
from tests.lab.combinations.nodes import GAUGES
from tests.support.clusters.sandbox import until

ACTIVE_WORK = {*GAUGES, "gslb_http_stream_slots", "gslb_dns_tcp_connections"}
IDLE_WITHIN_S = 90.0  # a request whose end was lost in a fault must time out
TIMEOUT_S = 5.0
# These fill slowly up to a limit: the histories, SQLite's logs, and the cache of prefix tables.
FILLING = timeline.FILE, server_metrics.FILE, "*.db-wal", "*.db-shm", "tables-*"
# What is measured may have just ended, or be restarting. The series then has a gap.
_MISSING = OSError, IndexError, ValueError, NoAnswer, redis.RedisError

Reading = tuple[str, str, int, float]  # a Sample without its time


class Usage:
    """Appends its samples to a file."""

    def __init__(self, hosts: SoakHosts, path: Path) -> None:
        self._hosts, self._path = hosts, path
        self._started = time.monotonic()
        path.write_text("")

    def measure(self) -> None:
        sources = [self._redis(host) for host in REDIS_HOSTS]
        for node in self._hosts.nodes:
            sources += self._processes(node), self._series(node), self._state(node)
        for source in sources:
            with contextlib.suppress(*_MISSING):
                self._record(*source)

    def measure_active_work(self) -> None:
        """Record the gauges that don't return to 0. Health checks raise some of them now and then."""
        busy = {
            f"{node} {name}": float("nan") for node in self._hosts.nodes for name in ACTIVE_WORK
        }

        def is_idle() -> bool:
            for node in self._hosts.nodes:
                totals = dict.fromkeys(ACTIVE_WORK, 0.0)
                for line in self._metrics(node):
                    if (name := line.split()[0].partition("{")[0]) in totals:
                        totals[name] += abs(float(line.split()[-1]))
                for name, total in totals.items():
                    if not total:
                        busy.pop(f"{node} {name}", None)
                    elif f"{node} {name}" in busy:
                        busy[f"{node} {name}"] = total
            return not busy

        with contextlib.suppress(AssertionError):
            until(is_idle, IDLE_WITHIN_S, "idle nodes")
        self._record(*((GAUGE, name, 0, value) for name, value in busy.items()))

    def _record(self, *readings: Reading) -> None:
        at_s = round(time.monotonic() - self._started, 1)
        append(self._path, (Sample(at_s, *reading) for reading in readings))

    def _processes(self, node: str) -> Iterator[Reading]:
        listed = json.loads(self._hosts.status(node)).get("processes", ())
        processes = [(one["role"], one["title"], one["pid"]) for one in listed if one["ready"]]
        for role, title, pid in (
            ("supervisor", "supervisor", self._hosts.running[node].pid),
            *processes,
        ):
            status = Path(f"/proc/{pid}/status").read_text()
            memory_mib = round(int(status.partition("RssAnon:")[2].split()[0]) / 1024, 1)
            name = f"{node} {title}"
            yield "control" if role == "control" else "memory", name, pid, memory_mib
            yield "descriptors", name, pid, len(list(Path(f"/proc/{pid}/fd").iterdir()))

    def _metrics(self, node: str) -> list[str]:
        with self._hosts.on(node):
            reply = get(f"{self._hosts.admin(node)}/metrics", timeout_s=TIMEOUT_S)
        if reply.status != 200:
            raise ConnectionError(f"/metrics of {node} has the status {reply.status}")
        return [line for line in reply.body.decode().splitlines() if line.startswith("gslb_")]

    def _series(self, node: str) -> Iterator[Reading]:
        yield "series", node, self._hosts.running[node].pid, len(self._metrics(node))

    def _state(self, node: str) -> Iterator[Reading]:
        history_bytes = other_bytes = 0
        for path in self._hosts.state_directory(node).rglob("*"):
            if any(path.match(pattern) for pattern in FILLING):
                history_bytes += path.stat().st_size
            else:
                other_bytes += path.stat().st_size
        yield "history", node, 0, round(history_bytes / 2**20, 2)
        yield "state", node, 0, round(other_bytes / 1024)

    def _redis(self, host: str) -> Iterator[Reading]:
        """Measure the keys, because the memory of the process also has its clients' buffers."""
        with self._hosts.on(host), redis.Redis(ADDRESSES[host], socket_timeout=TIMEOUT_S) as server:
            sizes = server.pipeline(transaction=False)
            for key in server.scan_iter(count=1000):
                sizes.memory_usage(key, samples=0)
            size_kib = round(sum(size or 0 for size in sizes.execute()) / 1024)
        yield "redis", host, self._hosts.running[f"redis-{host}"].pid, size_kib
