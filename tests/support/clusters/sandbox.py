"""A copy of the sample configuration on free loopback ports, and gslb's real commands to run it.

Ports are below the kernel's ephemeral range, with a range for each process of pytest. Each is reserved as those of
drills are: with SO_REUSEPORT, two test runs could share it unnoticed.

Workers apply a change a moment after their control process has reported it. `Sandbox.status` and
`Sandbox.gslb` return only after that moment, so that a test can query a worker next.
"""

import contextlib
import http.client
import itertools
import json
import os
import re
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from functools import cache
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import dns.exception

from gslb.admin import unix_socket
from gslb.config.compile.plan import edge_settings
from gslb.config.load import load
from gslb.tools.demo.clients import HttpReply, NoAnswer, get, query_dns
from gslb.tools.demo.cluster import Cluster
from gslb.tools.demo.ports import reserve
from tests.support.clocks.wrong_clock import with_clock_site
from tests.support.clusters.constants import NO_GRADUAL_RETURN, constants_environment
from tests.support.clusters.fork_server import ForkedProcess, ForkServer
from tests.support.config.config_file import ConfigFile
from tests.support.config.sample_files import basic_sample, whole_sample
from tests.support.geo.small_geo import small_geo

ROOT = Path(__file__).resolve().parents[3]
SAMPLE = ROOT / "regions"
# as the sample has them; `Sandbox.ports` maps them to free ones
ADMIN_PORTS = {"edge-1": "9470", "eu-west": "9471", "us-east": "9472", "ap-south": "9473"}
FORK_SERVER = ForkServer()
POLL_FIRST_S, POLL_MAX_S, POLL_SLOW_MAX_S = 0.03, 0.3, 1.0
WORKERS_FOLLOW_S = 20.0
_PORTS_PER_WORKER = 2800
# A node isn't up yet, or what is looked for isn't there yet.
_NOT_YET = NoAnswer, OSError, KeyError, StopIteration, json.JSONDecodeError, dns.exception.Timeout


@cache
def _ports() -> Iterator[int]:
    worker = int(os.environ.get("PYTEST_XDIST_WORKER", "gw0").removeprefix("gw"))
    first = 10_000 + worker % 8 * _PORTS_PER_WORKER
    return (first + number % _PORTS_PER_WORKER for number in itertools.count(os.getpid()))


def free_port() -> int:
    """A port that is free for TCP and UDP on all addresses, as tests also use 127.0.0.2, ::1 and wildcards."""
    for port in itertools.islice(_ports(), _PORTS_PER_WORKER):
        with contextlib.ExitStack() as stack:
            try:
                reserve(port)
                for kind in (socket.SOCK_STREAM, socket.SOCK_DGRAM):
                    stack.enter_context(_dual_stack_socket(kind)).bind(("", port))
            except OSError:
                continue
            return port
    raise AssertionError("no free port")


def _dual_stack_socket(kind: socket.SocketKind) -> socket.socket:
    if not socket.has_dualstack_ipv6():
        return socket.socket(socket.AF_INET, kind)
    sock = socket.socket(socket.AF_INET6, kind)
    sock.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 0)
    return sock


def patience() -> float:
    """By what a deadline is multiplied: 1 on an idle machine, more with each process that waits for a CPU."""
    return min(6.0, 1 + os.getloadavg()[0] / (os.cpu_count() or 1))


def until[T](condition: Callable[[], T], deadline_s: float, what: str) -> T:
    """Polls until `condition()` is true, and returns its value. Fails after `deadline_s`, later if it is busy.

    Assert on that value if the state may pass, as a problem or an alert does: a second call may find another.
    It polls less often after a while, and if a poll takes long, as a command does: polls take the CPU time of others.
    """
    started, pause_s = time.monotonic(), POLL_FIRST_S
    last: Exception | None = None
    while (waited := (polled := time.monotonic()) - started) < deadline_s * patience():
        try:
            if value := condition():
                return value
        except _NOT_YET as error:
            last = error
        time.sleep(max(pause_s, min(6 * (time.monotonic() - polled), POLL_SLOW_MAX_S)))
        pause_s = min(1.3 * pause_s, POLL_MAX_S)
    raise AssertionError(f"{what}: not within {waited:.0f} s" + (f" ({last})" if last else ""))


def seconds_until(condition: Callable[[], object], deadline_s: float, what: str) -> float:
    """Like `until`, but returns how long it took."""
    started = time.monotonic()
    until(condition, deadline_s, what)
    return time.monotonic() - started


def _accepts(address: str) -> bool:
    """Raises OSError if nothing listens at this `host:port`."""
    host, _, port = address.rpartition(":")
    socket.create_connection((host.strip("[]"), int(port)), 1).close()
    return True


def _is_running(pid: int) -> bool:
    """Return whether a process has neither ended nor been stopped by a signal."""
    try:
        state = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0]
    except OSError:
        return False
    return state not in {"T", "Z"}


def local_get(url: str) -> HttpReply:
    """Like `get`, for the admin API of a node that may have operators: as a local account, without a token."""
    reply = get(url)
    reader = unix_socket.connect_reader(reply.headers.get(unix_socket.READER_FIELD.lower(), ""), 30)
    if reader is None:
        return reply
    with contextlib.closing(http.client.HTTPConnection("localhost")) as connection:
        connection.sock = reader
        try:
            connection.request("GET", urlsplit(url)._replace(scheme="", netloc="").geturl())
            response = connection.getresponse()
            headers = {name.lower(): value for name, value in response.getheaders()}
            return HttpReply(response.status, headers, response.read())
        except (OSError, http.client.HTTPException) as error:
            raise NoAnswer(f"{url} gives no answer: {error}") from error


def settled_status(admin_url: str) -> dict:
    """Return `/v1/status` of a node, at a moment when its workers have applied all that it shows.

    Workers that are starting, dead or frozen by the test are not waited for.

    Raises:
        NoAnswer: If the node doesn't respond.
    """
    deadline = time.monotonic() + WORKERS_FOLLOW_S * patience()
    while True:
        status = json.loads(local_get(f"{admin_url}/v1/status").body)
        lagging = [
            process["title"]
            for process in status.get("processes", ())
            if process["ready"] and process.get("behind") and _is_running(process["pid"])
        ]
        if not lagging:
            return status
        assert time.monotonic() < deadline, f"{lagging} at {admin_url} don't follow control"
        time.sleep(POLL_FIRST_S)


class Sandbox:
    """The sample `regions/` with its own ports, in `folder`. `file` changes its settings, also while it runs.

    It differs from the sample and the shipped defaults as follows:

    - The GeoIP database is `small_geo`, whose tables take less time to build.
    - Timeouts in milliseconds grow with the machine's load, up to 2 s, so that no late answer is a failure.
    - A region gets all its clients back at once after an outage, and not within a minute.
    - `probe.rise` is 2, so that a region is up again sooner.
    - There is no edge-2, and us-east and ap-south have one worker each, to save processes.
    - Breakers, limits, response headers and sticky sessions are off, so that a test has only what it adds.

    The last three don't apply to other `files`.
    """

    def __init__(self, folder: Path, files: Path = SAMPLE, *, full_stack: bool = False) -> None:
        """`files`: a folder with another configuration, written for the same ports.

        `full_stack` keeps the optional features of the sample, such as sticky sessions.
        """
        self.folder = folder
        self.config = folder / "regions"
        self.config.mkdir(parents=True)
        self.ports: dict[str, int] = {}
        # times that no file can set, for nodes that start later: constants.py
        self.constants: dict[str, float] = dict(NO_GRADUAL_RETURN)
        self._clusters: list[Cluster] = []
        for source in sorted(files.glob("*.yaml")):
            read = whole_sample if full_stack else basic_sample
            text = read(source) if files == SAMPLE else source.read_text()
            text = text.replace("../data/gslb-geo.mmdb", str(small_geo()))
            text = re.sub(
                r"(?<=127\.0\.0\.1:)\d{4,5}|(?<=port: )\d{4,5}",
                lambda m: str(self._port(m[0])),
                text,
            )
            # On a busy machine no region is down only because its answers are late.
            text = re.sub(
                r"(?<=timeout: )\d+(?=ms)",
                lambda m: str(min(2000, int(int(m[0]) * patience()))),
                text,
            )
            (self.config / source.name).write_text(text)
        if files == SAMPLE:
            # a region that was down is back eight seconds sooner
            self.file("gslb.yaml").set("probe/rise", 2)
            # few tests need two: see `add_edge`
            self.file("gslb.yaml").remove("edges/edge-2")
            # few tests use these regions: one worker is enough
            for name in ("us-east.yaml", "ap-south.yaml"):
                self.file(name).set("balancer/workers", 1)

    def _port(self, sample: str) -> int:
        if sample not in self.ports:
            self.ports[sample] = free_port()
        return self.ports[sample]

    @property
    def dns(self) -> tuple[str, int]:
        """The address on which the edge answers DNS."""
        return "127.0.0.1", self.ports["5300"]

    @property
    def front(self) -> str:
        """The front door's URL."""
        return f"http://127.0.0.1:{self.ports['8080']}"

    @property
    def admin(self) -> str:
        """The edge's admin URL."""
        return self.admin_url("edge-1")

    def admin_port(self, node: str) -> int:
        """The admin port of a node of the sample, such as "edge-1" or "eu-west"."""
        return self.ports[ADMIN_PORTS[node]]

    def admin_url(self, node: str) -> str:
        return f"http://127.0.0.1:{self.admin_port(node)}"

    def file(self, name: str) -> ConfigFile:
        """One of the configuration files, such as "eu-west.yaml"."""
        return ConfigFile(self.config / name)

    def serve_only(self, services: dict[str, Any], region: str) -> None:
        """Replaces the services by these, which have `http`, and moves them to one region."""
        main = self.file("gslb.yaml")
        main.set("services", {name: one | {"regions": [region]} for name, one in services.items()})
        main.set("zones/example.com/records", [])
        self.file(f"{region}.yaml").remove("balancer/routes")

    def add_edge(self, name: str) -> dict[str, int]:
        """Adds an edge to edge-1; returns its ports: `dns`, `frontdoor`, `admin`."""
        ports = {part: free_port() for part in ("dns", "frontdoor", "admin")}
        edge = {
            "dns": {"listen": [f"127.0.0.1:{ports['dns']}"]},
            "frontdoor": {"listen": [f"127.0.0.1:{ports['frontdoor']}"]},
            "admin": {"listen": f"127.0.0.1:{ports['admin']}"},
        }
        self.file("gslb.yaml").update("edges", **{name: edge})
        return ports

    def cluster(self, *redis: str, edges: tuple[str, ...] = ("edge-1",)) -> Cluster:
        """The nodes and Redis servers, not started yet."""
        config = load(self.config, environment={})
        folder = self.folder / "run"
        self._clusters.append(
            Cluster(config, self.config, folder, redis, edges, launch=self._launch)
        )
        return self._clusters[-1]

    def _launch(self, command: list[str], *, env: dict[str, str], **options: Any) -> ForkedProcess:
        # the latter for a restart in place
        own = constants_environment(self.constants) | with_clock_site()
        process = FORK_SERVER.popen(command, env=env | own, **options)
        if command[2] == "gslb.tools.demo.backends" and (addresses := command[4:]):
            # A region that starts before its servers is up, down, and up again, and a test would see the first "up".
            until(
                lambda: process.poll() is not None or _accepts(addresses[-1]),
                30,
                "the sample servers listen",
            )
        return process

    def gslb(self, *words: str, timeout_s: float = 60.0) -> subprocess.CompletedProcess[str]:
        """Run a command as a user would, with `--config` added, and wait for the workers."""
        command = [sys.executable, "-m", "gslb", *words, "--config", str(self.config)]
        result = FORK_SERVER.run(command, timeout_s)
        self.wait_for_workers()
        return result

    # What clients see

    def region_of(self, subnet: str = "141.20.0.0/24", name: str = "www.example.com") -> str:
        """The region whose address a client in `subnet` gets from DNS (default: Berlin)."""
        addresses, _, _ = query_dns(self.dns, name, "A", subnet)
        known = {"192.0.2.10": "eu-west", "198.51.100.10": "us-east", "203.0.113.10": "ap-south"}
        return known[addresses[0]]

    def front_region(self) -> str:
        """The region that the front door redirects to."""
        return get(f"{self.front}/", host="www.example.com").headers["x-gslb-region"]

    def metric(self, series: str, node: str = "eu-west") -> float:
        """The value of one series of a node."""
        text = str(get(f"{self.admin_url(node)}/metrics").body, "utf-8")
        return next(
            float(one.rpartition(" ")[2])
            for one in text.splitlines()
            if one.startswith(series + " ")
        )

    def status(self, node: str = "edge-1") -> dict:
        """Return the `settled_status` of a node."""
        return settled_status(self.admin_url(node))

    def own_socket(self, node: str = "edge-1") -> http.client.HTTPConnection:
        """A connection to the Unix socket of a node: changes need it."""
        connection = http.client.HTTPConnection("localhost", timeout=30)
        version = get(f"{self.admin_url(node)}/version").json()
        connection.sock = unix_socket.connect(version["socket"], connection.timeout)
        assert connection.sock is not None
        return connection

    def wait_ready(self, deadline_s: float = 20.0) -> None:
        """Waits until the edge sees every region up, and a region serves a page."""
        until(
            lambda: (
                all(one["state"] == "up" for one in self.status()["regions"].values())
                and len(self.status()["regions"]) == 3
                and get(f"http://127.0.0.1:{self.ports['8101']}/", host="www.example.com").status
                == 200
            ),
            deadline_s,
            "the cluster is ready",
        )
        self._wait_until_workers_serve(deadline_s)

    def _wait_until_workers_serve(self, deadline_s: float) -> None:
        def are_ready() -> bool:
            return all(process["ready"] for process in self.status()["processes"])

        until(are_ready, deadline_s, "the edge's workers")
        self.wait_for_workers()

    def wait_for_workers(self) -> None:
        """Wait until the workers of all running nodes have applied what their control knows now.

        `status` and `gslb` do this by themselves. Call it after a test has learned of a change in
        another way, such as from the log, the metrics or another endpoint.
        """
        for admin_url in self._running_nodes():
            with contextlib.suppress(NoAnswer):  # the node or its control is starting
                settled_status(admin_url)

    def _running_nodes(self) -> Iterator[str]:
        """Yield the admin URL of each node that has been started, and is not frozen."""
        for cluster in self._clusters:
            config = cluster.config
            addresses = {name: balancer.admin for name, balancer in config.balancers.items()}
            for name, member in cluster.members.items():
                if member.process is None or not _is_running(member.process.pid):
                    continue
                if name in cluster.edges:
                    yield f"http://{edge_settings(config, name).admin}"
                elif name in addresses:
                    yield f"http://{addresses[name]}"


@contextlib.contextmanager
def running(cluster: Cluster, *names: str) -> Iterator[Cluster]:
    """Runs the named processes (default: all), and prints their logs if the test fails."""
    try:
        cluster.start(*names)
        yield cluster
    except BaseException:
        for name in cluster.members:
            print(f"--- {name}\n{cluster.log_tail(name, 40)}")
        raise
    finally:
        for name in cluster.members:
            cluster.signal(name, signal.SIGCONT)
        cluster.stop()
