"""Overloads real servers behind gslb and HAProxy, for the table in docs/concepts/measurements.md.

A cell such as "98% in 0.6 s, 3 s" says that clients got 98 % of the responses that the servers can give during the
peak, after a median of 0.6 s, and that the last request to fail was sent 3 s after the peak. Each cell has its own
servers. They only sleep, so all cells of a table run at once. The exit code is 1 if gslb misses an aim of loads.py.
"""

import argparse
import asyncio
import gc
import os
import sys
import tempfile
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

import uvloop
from rich import box
from rich.console import Console
from rich.table import Table

from gslb.cli.options import exit_on_signals
from tests.lab.bench.overload import programs
from tests.lab.bench.overload.loads import Burst, Peak, Result, send
from tests.support.clusters.sandbox import ROOT
from tests.support.hosts.private_network import Addresses, enter_private_network

SERVERS = {
    "gunicorn": programs.gunicorn,
    "node": programs.node,
    "nginx": programs.nginx_and_gunicorn,
}
LOADS = [*(Peak(factor, timeout_s) for factor in (2, 5) for timeout_s in (2, 10, 60)), Burst()]


class Cell(NamedTuple):
    load: Peak | Burst
    balancer: str
    pool: programs.Pool


async def measure(
    cells: Sequence[Cell], ports: Mapping[str, int], addresses: Addresses
) -> list[Result]:
    async def measure_cell(cell: Cell) -> Result:
        requests = await send(cell.load, cell.pool.service, ports[cell.balancer], addresses)
        return cell.load.judge(requests, has_limit=cell.pool.max_connections > 0)

    return await asyncio.gather(*map(measure_cell, cells))


def run(server: str, limits: Sequence[int], addresses: Addresses) -> bool:
    """Prints the table for one kind of server, and returns whether gslb has met all aims."""
    columns = [(balancer, limit) for balancer in ("gslb", "HAProxy") for limit in limits]
    cells = [Cell(load, name, programs.Pool(limit)) for load in LOADS for name, limit in columns]
    folder = Path(tempfile.mkdtemp(prefix=f"overload-{server}-", dir=ROOT / "build"))
    print(f"{server} takes about four minutes. The logs are in {folder}", flush=True)

    def pools_of(balancer: str) -> list[programs.Pool]:
        return [cell.pool for cell in cells if cell.balancer == balancer]

    with (
        SERVERS[server](folder, [port for cell in cells for port in cell.pool.ports]),
        programs.haproxy(folder, pools_of("HAProxy")) as haproxy_port,
        programs.gslb(folder, pools_of("gslb")) as gslb_port,
    ):
        ports = {"gslb": gslb_port, "HAProxy": haproxy_port}
        results = list(zip(cells, uvloop.run(measure(cells, ports, addresses)), strict=True))

    titles = (f"{name}, limit {limit}" if limit else name for name, limit in columns)
    table = Table(server, *titles, box=box.MARKDOWN)
    for load in LOADS:
        table.add_row(str(load), *(result.text for cell, result in results if cell.load == load))
    Console(width=200, emoji=False, highlight=False).print(table)
    print(f"Load average of 5 minutes: {os.getloadavg()[1]:.1f} on {os.cpu_count()} cores")
    missed = [cell for cell, result in results if cell.balancer == "gslb" and not result.meets_aim]
    for cell in missed:
        print(f"MISSED: {cell.load}, limit {cell.pool.max_connections} ({cell.pool.name})")
    # No request takes that long, so a worker has waited on a connection without one.
    log = folder / "gunicorn.log"
    was_blocked = log.exists() and "WORKER TIMEOUT" in log.read_text()
    if was_blocked:
        print(f"MISSED: a worker of gunicorn has timed out ({log})")
    return not missed and not was_blocked


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    add = parser.add_argument
    add("--servers", nargs="+", choices=SERVERS, default=SERVERS, help="nginx proxies to gunicorn")
    add("--limits", nargs="+", type=int, default=[0, 3], help="max_connections (default: 0 3)")
    options = parser.parse_args()
    (ROOT / "build").mkdir(exist_ok=True)
    gc.disable()  # with so many tasks, its pauses would delay the clients
    addresses = enter_private_network()
    passed = [run(server, options.limits, addresses) for server in options.servers]
    return int(not all(passed))


if __name__ == "__main__":
    with exit_on_signals():
        sys.exit(main())
