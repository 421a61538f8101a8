"""The three nodes of a row, as an operator sees them: commands, metrics and logs."""

import contextlib
import json
import re
import shutil
from collections import Counter, defaultdict
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from prometheus_client.parser import text_string_to_metric_families
from prometheus_client.samples import Sample

from gslb.tools.demo.clients import HttpReply, get
from tests.lab.combinations.draft import OUTAGE_S, Draft
from tests.lab.combinations.site import ADDRESSES, EDGE, REGIONS, ServerId, Site
from tests.support.clusters.sandbox import Sandbox, settled_status, until
from tests.support.services.redis_server import RedisServer

WAIT_S = 20.0  # `until` extends it on a busy machine
CONSTANTS = {
    "health.passive.spillover_controller.START_S": OUTAGE_S,
    "health.regions.observed_weight.SLOW_S": 1e9,  # late probes move no clients
    "balancer.proxy.servers.connector.POLL_S": 120.0,  # no request leaves a server that is slow to accept
    "balancer.algorithms.peak_ewma.STALE_S": 2.0,  # after which it tries a slower server again
}
REQUEST_COUNTERS = (
    "gslb_http_requests_total",
    "gslb_http_refused_total",
    "gslb_frontdoor_requests_total",
)
GAUGES = (
    "gslb_http_active_requests",
    "gslb_http_tunnels",
    "gslb_http_queue_waiting",
    "gslb_server_active_requests",
    "gslb_limit_active_requests",
    "gslb_pool_slots_in_use",
    "gslb_tcp_active_connections",
    "gslb_frontdoor_active_connections",
)


class Nodes:
    """Methods raise AssertionError if a command fails, or if what they wait for doesn't happen.

    The settings are those of the row's Draft. The constants are those of a Sandbox, and CONSTANTS.
    """

    def __init__(self, site: Site) -> None:
        self._site = site
        self._folder = site.folder / "row"
        shutil.rmtree(self._folder, ignore_errors=True)
        self._box = Sandbox(self._folder, files=self._folder / "none")
        self._box.constants |= CONSTANTS

    @contextlib.contextmanager
    def running(self, draft: Draft) -> Iterator[None]:
        self.write(draft)
        if "dnssec" in draft.zone:
            self.gslb("dnssec", "init", "example.com")
        with RedisServer() as redis:
            cluster = self._box.cluster(redis.url)
            try:
                cluster.start(*ADDRESSES)
                yield
            finally:
                cluster.kill_all()

    def write(self, draft: Draft) -> None:
        draft.write(self._box.config)

    def gslb(self, *words: str, codes: tuple[int, ...] = (0,)) -> None:
        done = self._box.gslb(*words, timeout_s=15 * WAIT_S)
        output = done.stdout + done.stderr
        assert done.returncode in codes and "Traceback" not in output, f"gslb {words[0]}: {output}"

    def admin(self, node: str) -> str:
        return f"http://{self._site.address(node, 'admin')}"

    def get(self, node: str, path: str) -> HttpReply:
        return get(self.admin(node) + path)

    # Waiting

    def wait_until_ready(self, drained: str | None = None) -> None:
        """Wait until all nodes know the true state of each region, service and server."""
        problems = ["the nodes don't answer"]

        def is_ready() -> bool:
            problems[:] = [
                problem for node in ADDRESSES for problem in self._unready(node, drained)
            ]
            return not problems

        try:
            until(is_ready, 3 * WAIT_S, "ready")
        except AssertionError:
            raise AssertionError(f"not ready: {', '.join(problems)}") from None
        self.wait_for_workers()

    def _unready(self, node: str, drained: str | None) -> Iterator[str]:
        status = settled_status(self.admin(node))
        for process in status["processes"]:
            if not process["ready"]:
                yield f"{process['title']} is starting"
        for name in REGIONS:
            state = status["regions"][name]["state"] if name != node else None
            if state not in {None, "draining" if name == drained else "up"}:
                yield f"{node} sees {name} {state}"
        for name, service in status["services"].items():
            if service["state"] not in {"up", "draining" if name.endswith(f"@{drained}") else "up"}:
                yield f"{node} sees {name} {service['state']}"
        if node == EDGE:
            return
        pools = json.loads((self._box.config / f"{node}.yaml").read_text())["balancer"]["pools"]
        for server, state in self._server_states(node).items():
            is_checked = pools[server.pool]["health"] != "none"
            expected = "down" if is_checked and server.name in {"dead", "late"} else "up"
            if server.name == "standby":
                expected = "standby"
            if state != ("draining" if "/".join(server) == drained else expected):
                yield f"{'/'.join(server)} is {state}"

    def _server_states(self, region: str) -> dict[ServerId, str]:
        servers = self.get(region, "/v1/servers").json()["servers"]
        return {ServerId(region, one["pool"], one["server_id"]): one["state"] for one in servers}

    def wait_for_server(self, server: ServerId, state: str) -> None:
        until(
            lambda: self._server_states(server.region)[server] == state, WAIT_S, f"{server} {state}"
        )
        self.wait_for_workers()

    def wait_for_workers(self) -> None:
        self._box.wait_for_workers()

    def wait_until_idle(self) -> None:
        """Wait until each gauge of running work has been seen at 0. Checks of services raise them now and then."""
        for node in ADDRESSES:
            busy = set(GAUGES)

            def is_idle(node: str = node, busy: set[str] = busy) -> bool:
                busy &= {sample.name for sample in self._samples(node, *GAUGES) if sample.value}
                return not busy

            try:
                until(is_idle, WAIT_S, "idle")
            except AssertionError:
                raise AssertionError(f"gauges of {node} stay above 0: {sorted(busy)}") from None

    # Metrics

    def _samples(self, node: str, *names: str) -> Iterator[Sample]:
        lines = self.get(node, "/metrics").body.decode().splitlines()
        text = "\n".join(line for line in lines if line.startswith(names))
        for family in text_string_to_metric_families(text):
            yield from family.samples

    def metric(self, node: str, name: str, **labels: str) -> float:
        """Return the sum of the series that have these labels."""
        samples = self._samples(node, name)
        return sum(sample.value for sample in samples if labels.items() <= sample.labels.items())

    def counted(self, node: str) -> Counter[str]:
        """Return the requests that a node has counted, by the first digit of their status."""
        counts = Counter[str]()
        for sample in self._samples(node, *REQUEST_COUNTERS):
            counts[sample.labels["code"][0]] += int(sample.value)
        return +counts

    # Logs

    def log(self, node: str) -> list[str]:
        """Return the lines of a node's standard output and standard error."""
        return _whole_lines(self._folder / "run" / f"{node}.log")

    def access_lines(self, node: str) -> dict[str, list[dict[str, Any]]]:
        """Return the lines of the access log by the parameter `id` of their requests."""
        in_output = [line for line in self.log(node) if '"target":' in line and '"status":' in line]
        found = defaultdict(list)
        for text in _whole_lines(self._folder / f"{node}.access") + in_output:
            line = json.loads(text)
            mark = re.search(r"\?id=(\w+)", line["target"])
            found[mark[1] if mark else ""].append(line)
        return found


def _whole_lines(path: Path) -> list[str]:
    return path.read_text().split("\n")[:-1] if path.exists() else []
