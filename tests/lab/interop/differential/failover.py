"""Kills a region that has thousands of busy TLS clients, which all reconnect at once.

Run it with `make -C tests/lab failover-load`.

All clients must be served again by the other region. No process of a surviving node may end, no healthy region go
down, and no node log a traceback. All limits and probe settings are the defaults. Times are only reported.
"""

import argparse
import asyncio
import contextlib
import random
import shutil
import statistics
import sys
import tempfile
import time
from collections import Counter
from http import HTTPStatus
from pathlib import Path

from gslb.cli.options import exit_on_signals
from tests.lab.interop.differential.connections import Endpoint, connect, tls_context
from tests.lab.interop.differential.load import ERRORS, Gate, describe_error, get, run_load
from tests.lab.interop.differential.proxies import checked_pool, running_servers
from tests.lab.interop.differential.scenario import KB, Answer
from tests.lab.interop.differential.server import encode_answer
from tests.support.clusters.default_cluster import EDGE, PRIMARY, SECONDARY, DefaultCluster, Site
from tests.support.clusters.sandbox import patience
from tests.support.hosts.private_network import enter_private_network

CASES = {  # the node that clients connect to before the loss, and after it
    "dns": (PRIMARY, SECONDARY),
    "dns-to-front-door": (PRIMARY, EDGE),
    "front-door": (EDGE, EDGE),  # clients keep their connections, and the edge has to reconnect
}
SHORT_CLIENTS = 1000
SHORT_CASE = "dns-to-front-door"  # it has handshakes in both directions
TARGET = f"/http/0?{encode_answer(Answer(size_bytes=2 * KB, delay_s=0.05))}"
PAUSE_S = 1.0  # on average, between a response or an error and the client's next request
STEADY_S = 3.0  # of load with all clients, before the loss and after the recovery
DEADLINE_S = 90.0
FAILURES_SHOWN = 12


class Clients:
    """Clients that each send about one request a second, and reconnect at once when they lose their connection."""

    def __init__(self, site: Site, cluster: DefaultCluster, count: int, node: str) -> None:
        self._site = site
        self._cluster = cluster
        self.count = count
        self._tls = tls_context(http2=False)
        self._gate = Gate(count)
        self.node = node
        # by the server's port and the client
        self.first_served_at: dict[int, dict[int, float]] = {}
        self.errors = Counter[str]()

    async def run(self, number: int) -> None:
        connection = None
        async with self._gate.opening:  # before the loss they come one after another
            with contextlib.suppress(*ERRORS):
                connection = await self._connect(number)
                await get(connection, "/")
        await self._gate.arrive()
        await asyncio.sleep(random.uniform(0, PAUSE_S))
        while True:
            try:
                connection = connection or await self._connect(number)
            except ERRORS as error:
                self.errors[describe_error(error)] += 1
                await asyncio.sleep(PAUSE_S)
                continue
            try:
                await self._use(connection, number)
            except ERRORS as error:
                self.errors[describe_error(error)] += 1
            finally:
                connection.abort()
                connection = None

    async def _connect(self, number: int):
        node = self._cluster.listeners[self.node]
        endpoint = Endpoint(node.host, node.https, self._site.addresses.client(number), self._tls)
        return await connect(endpoint, http2=False)

    async def _use(self, connection, number: int) -> None:
        """Returns when the connection is closed."""
        while connection.is_open:
            status, fields = await get(connection, TARGET)
            if status == HTTPStatus.OK:
                self.first_served_at.setdefault(int(fields["x-server"]), {}).setdefault(
                    number, time.monotonic()
                )
            else:
                self.errors[f"{status} {fields.get('x-gslb-error', '')}"] += 1
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(random.uniform(0.5, 1.5) * PAUSE_S):
                    await connection.reader.read(1)
                    return

    async def wait_until_served(self, port: int) -> list[float]:
        """The times at which this server has first served each client; fewer than `count` after the deadline."""
        served_at = self.first_served_at.setdefault(port, {})
        deadline = time.monotonic() + DEADLINE_S * patience()
        while len(served_at) < self.count and time.monotonic() < deadline:
            await asyncio.sleep(0.1)
        await asyncio.sleep(STEADY_S)
        return sorted(served_at.values())


async def lose_region(
    site: Site, cluster: DefaultCluster, ports: list[int], count: int, case: str
) -> list[str]:
    """Prints the times, and returns what has failed."""
    before, after = CASES[case]
    clients = Clients(site, cluster, count, before)
    tasks = [asyncio.create_task(clients.run(number)) for number in range(count)]
    try:
        served = await clients.wait_until_served(ports[0])
        failures = [f"before the loss: {line}" for line in cluster.faults(cluster.new_log_lines())]
        if len(served) < count:
            return [
                f"only {len(served)} clients were served before the loss: {dict(clients.errors)}",
                *failures,
            ]
        clients.errors.clear()
        clients.first_served_at.clear()
        clients.node = after
        lost_at = time.monotonic()
        cluster.kill(PRIMARY)
        waits_s = [served_at - lost_at for served_at in await clients.wait_until_served(ports[1])]
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.wait(tasks)
    print(f"{case}: {len(waits_s)} of {count} clients were served again")
    if waits_s:
        print(
            f"    the first after {waits_s[0]:.1f} s, half after {statistics.median(waits_s):.1f} s, "
            f"the last after {waits_s[-1]:.1f} s"
        )
    for error, times in clients.errors.most_common():
        print(f"    {times} × {error}")
    if len(waits_s) < count:
        failures.insert(0, f"{count - len(waits_s)} clients were not served again")
    return failures + cluster.faults(cluster.new_log_lines())


def main() -> int:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--clients", type=int, default=5000)
    parser.add_argument("--only", nargs="+", choices=CASES, default=list(CASES))
    parser.add_argument(
        "--short", action="store_true", help=f"{SHORT_CLIENTS} clients, and only {SHORT_CASE}"
    )
    options = parser.parse_args()
    if options.short:
        options.clients = SHORT_CLIENTS
        options.only = [SHORT_CASE]
    site = Site(Path(tempfile.mkdtemp(prefix="gslb-failover-")), enter_private_network())
    failed = 0
    for case in options.only:
        with running_servers(site, 2) as ports:
            pools = {
                PRIMARY: checked_pool(site, ports[:1]),
                SECONDARY: checked_pool(site, ports[1:]),
            }
            with DefaultCluster(site, pools).running() as cluster:
                failures = run_load(lose_region(site, cluster, ports, options.clients, case))
        for failure in failures[:FAILURES_SHOWN]:
            print(f"    FAILED ({case}): {failure[:400]}")
        sys.stdout.flush()
        failed += bool(failures)
    print(f"\n{failed} of {len(options.only)} cases failed")
    if failed:
        print(f"logs: {site.folder}")
    else:
        shutil.rmtree(site.folder)
    return int(failed > 0)


if __name__ == "__main__":
    with exit_on_signals():
        sys.exit(main())
