"""Attacks a cluster from every position, beside other clients, while a region is lost: `make -C tests/lab attack`.

    python -m tests.lab.chaos.attack [--short] [--only TEXT]

For each attack, once a second and at 1 MB/s: how much longer than usual did the slowest of the others wait, and how
long was the lost region still in the answers? An attack that fails is tried again, since a busy machine delays clients,
too; what a node does wrong comes again. Exits with 1 if one of them fails.
"""

import argparse
import json
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from gslb.cli.options import exit_on_signals
from gslb.tools.demo.clients import NoAnswer, query_dns
from gslb.tools.demo.cluster import Cluster
from tests.lab.chaos.attack.attacks import (
    ATTACKS,
    HOSTILE_PATH,
    LIMITED_PATH,
    LIMITED_SLOTS,
    SHORT,
    STREAMED_PATH,
)
from tests.support.clusters.sandbox import Sandbox, free_port, until
from tests.support.dns.dynamic_updates import take_updates
from tests.support.services.redis_server import RedisServer

LATER_MAX_MS = 50.0  # than usual
LOST_LATER_MAX_S = 1.0
LOST_MAX_S = 15.0  # then it is not waited for any longer
TRIES = 3
WARM_UP_S = 2.0
RATES = {"one a second": 0, "1 MB/s": 1_000_000}
MUMBAI = "103.21.124.0/24"
LOST = "127.0.0.3"


@dataclass(frozen=True, slots=True)
class Measured:
    """One period: the longest wait of each kind of client in ms, and how long a lost region was in the answers."""

    waits_ms: dict[str, float]
    failed: int
    lost_s: float


class Target:
    """The cluster that is attacked."""

    def __init__(self, box: Sandbox, cluster: Cluster, redis: RedisServer) -> None:
        self._box = box
        self._cluster = cluster
        self.ports = json.dumps({**box.ports, "redis": redis.port})
        self._victims = subprocess.Popen(
            [sys.executable, "-m", "tests.lab.chaos.attack.victims", self.ports],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
        )

    def _answer(self) -> str:
        try:
            return query_dns(self._box.dns, "www.example.com", "A", MUMBAI)[0][0]
        except NoAnswer:
            return LOST

    def _period(self) -> dict[str, Any]:
        assert self._victims.stdin is not None
        assert self._victims.stdout is not None
        self._victims.stdin.write("\n")
        self._victims.stdin.flush()
        return dict(json.loads(self._victims.stdout.readline()))

    def measure(self) -> Measured:
        """Loses a region, and takes it back."""
        until(lambda: self._answer() == LOST, 60, "the region is in the answers")
        self._period()
        time.sleep(WARM_UP_S)
        self._cluster.kill("ap-south")
        lost_at = time.monotonic()
        while self._answer() == LOST and time.monotonic() - lost_at < LOST_MAX_S:
            time.sleep(0.02)
        lost_s = time.monotonic() - lost_at
        results = self._period()
        self._cluster.start("ap-south")
        return Measured(
            {name: result[0] for name, result in results.items()},
            sum(result[2] for result in results.values()),
            lost_s,
        )

    def close(self) -> None:
        """Ends the other clients."""
        self._victims.kill()
        self._victims.communicate()


@contextmanager
def limited_server() -> Iterator[int]:
    """The server of the pool with few slots; gives its port."""
    port = free_port()
    with subprocess.Popen(
        [sys.executable, "-m", "tests.lab.chaos.attack.server", str(port)]
    ) as process:
        try:
            yield port
        finally:
            process.kill()


@contextmanager
def target() -> Iterator[Target]:
    """An edge that takes dynamic updates, a region, two more that the attacker or this program plays, and a Redis."""
    with (
        tempfile.TemporaryDirectory() as folder,
        RedisServer() as redis,
        limited_server() as limited_port,
    ):
        box = Sandbox(Path(folder))
        take_updates(box)
        box.file("gslb.yaml").set("edge/workers", 2)
        box.file("gslb.yaml").update("probe", interval="300ms")
        box.ports["9009"] = free_port()
        west = box.file("eu-west.yaml")
        west.set("balancer/listen", [{"address": f"127.0.0.1:{box.ports['8101']}", "http2": True}])
        limited = {"host": "127.0.0.1", "port": limited_port, "max_connections": LIMITED_SLOTS}
        hostile = {"host": "127.0.0.1", "port": box.ports["9009"]}
        west.add("balancer/pools/limited", {"servers": [limited]})
        west.add("balancer/pools/hostile", {"servers": [hostile], "retries": {"attempts": 1}})
        routes = [
            {"match": {"path": HOSTILE_PATH.decode()}, "pool": "hostile"},
            {"match": {"path": STREAMED_PATH.decode()}, "pool": "web", "buffer": False},
            {
                "match": {"path": (LIMITED_PATH + STREAMED_PATH).decode()},
                "pool": "limited",
                "buffer": False,
            },
            {"match": {"path": f"{LIMITED_PATH.decode()}*"}, "pool": "limited"},
            {"match": {}, "pool": "web"},
        ]
        west.set("balancer/routes", routes)
        far = {
            "region": "ap-south",
            "location": {"latitude": 19.0, "longitude": 72.8},
            "targets": ["127.0.0.3"],
            "url": f"http://127.0.0.3:{free_port()}",
            "check": {"type": "http", "path": "/health"},
        }
        box.file("ap-south.yaml").write(far)
        cluster = box.cluster(redis.url)
        # the attacker's
        cluster.members["eu-west-backends"].command.remove(f"127.0.0.1:{box.ports['9009']}")
        cluster.members["eu-west-backends"].command.remove(f"127.0.0.1:{limited_port}")
        attack_target = None
        try:
            cluster.start("eu-west-backends", "eu-west", "ap-south", "edge-1")
            until(
                lambda: box.status()["regions"]["eu-west"]["state"] == "up",
                30,
                "the cluster is ready",
            )
            attack_target = Target(box, cluster, redis)
            yield attack_target
        except BaseException:
            for name in ("edge-1", "eu-west"):
                print(f"--- {name}\n{cluster.log_tail(name, 30)}", file=sys.stderr)
            raise
        finally:
            if attack_target is not None:
                attack_target.close()
            cluster.stop()


def attacked(cluster: Target, name: str, rate: int, usual: Measured) -> tuple[bool, str]:
    """Whether the others noticed no attack, and what they noticed."""
    attacker = subprocess.Popen(
        [sys.executable, "-m", "tests.lab.chaos.attack.attacker", name, str(rate), cluster.ports]
    )
    try:
        time.sleep(ATTACKS[name].takes_s)
        measured = cluster.measure()
    finally:
        attacker.kill()
        attacker.wait()
    later = {client: wait - usual.waits_ms[client] for client, wait in measured.waits_ms.items()}
    worst = max(later, key=later.__getitem__)
    lost_later_s = measured.lost_s - usual.lost_s
    good = later[worst] <= LATER_MAX_MS and lost_later_s <= LOST_LATER_MAX_S and not measured.failed
    summary = f"{max(0.0, later[worst]):7.0f} ms {worst:13}{measured.lost_s:6.1f} s"
    return good, summary + (f"   {measured.failed} exchanges failed" if measured.failed else "")


def main() -> int:
    """Run the attacks, and return the exit status."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--short", action="store_true", help="one attack of each class, at 1 MB/s")
    parser.add_argument(
        "--only", default="", metavar="TEXT", help="only attacks whose name contains TEXT"
    )
    options = parser.parse_args()
    names = [name for name in (SHORT if options.short else ATTACKS) if options.only in name]
    rates = {"1 MB/s": RATES["1 MB/s"]} if options.short else RATES
    failed = 0
    with target() as cluster:
        periods = [cluster.measure() for _ in range(3)]
        usual = Measured(
            {
                client: max(period.waits_ms[client] for period in periods)
                for client in periods[0].waits_ms
            },
            0,
            max(period.lost_s for period in periods),
        )
        waits = ", ".join(f"{client} {wait:.0f} ms" for client, wait in usual.waits_ms.items())
        print(f"usual: {waits}; a lost region is in the answers for {usual.lost_s:.1f} s\n")
        print(f"{'attack':45}{'rate':14}others wait longer     lost region", flush=True)
        for name in names:
            for rate, bytes_per_s in rates.items():
                for _ in range(TRIES):
                    good, summary = attacked(cluster, name, bytes_per_s, usual)
                    if good:
                        break
                failed += not good
                print(f"{name:45}{rate:14}{summary}{'' if good else '   FAILED'}", flush=True)
    print(f"\n{failed} of {len(names) * len(rates)} attacks were noticed by others")
    return int(failed > 0)


if __name__ == "__main__":
    with exit_on_signals():
        sys.exit(main())
