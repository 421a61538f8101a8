"""The cost of a request without `tracing`, and with samples of 1 % and 100 %."""

import os
import statistics
import time
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

from gslb.control.traffic.span_export import DELAY_S
from tests.lab.bench.comparison import Options, Row
from tests.lab.bench.machine import NotMeasuredError, Processes, cpu_seconds, settle, tree
from tests.lab.bench.proxy import instructions, servers, tracer, users
from tests.lab.bench.proxy.measure import Load
from tests.lab.bench.proxy.scenarios import SCENARIOS
from tests.support.hosts.private_network import Addresses
from tests.support.services.otlp_collector import otlp_collector

SCENARIO = SCENARIOS["full-h1"]
REQUESTS = SCENARIO.users * users.REQUESTS
SHARES = {"no `tracing`": 0, "`sample: 1%`": 1, "`sample: 100%`": 100}


def rows(addresses: Addresses, processes: Processes, options: Options) -> Iterator[Row]:
    """Two rows for each share: its CPU time, and the instructions of the worker."""
    program = options.builds["gslb"]
    python = Path(program).with_name("python")
    for title, percent in SHARES.items():
        with otlp_collector() as collector, processes.group(f"sample-{percent}") as group:
            tracing = ("endpoint", collector.endpoint), ("sample", f"{percent}%")
            scenario = replace(SCENARIO, tracing=tracing if percent else ())
            site = servers.start_site(group, scenario, addresses.host(1))
            proxy = servers.gslb(site, "gslb", python, "-P", tracer.__file__, program)
            load = Load(site, proxy, addresses)
            load.prepare()
            worker = _find_worker(load, proxy.pid)
            _wait_for_export(proxy.pid)
            collector.bodies.clear()
            rounds = [_round(load, proxy.pid, worker) for _ in range(options.rounds)]
            if len(collector.spans()) < REQUESTS * options.rounds * 2 * percent / 100 / 2:
                raise NotMeasuredError(f"with {title}, most spans haven't reached the collector")
            with load.connected() as play:
                counts = instructions.count(worker, group.folder, play)

        samples = dict(zip(("gslb", "whole node"), zip(*rounds, strict=True), strict=True))
        yield Row(
            title, "µs", {name: statistics.median(samples[name]) for name in samples}, samples
        )
        total = sum(each["instructions"] for each in counts.values())
        yield Row(title, "instructions", {"gslb": total / REQUESTS})


def _find_worker(load: Load, node: int) -> int:
    """The busiest process, except for the exporter, which has a lower priority."""
    own = os.getpriority(os.PRIO_PROCESS, node)
    pids = [pid for pid in tree(node) if os.getpriority(os.PRIO_PROCESS, pid) <= own]
    before_s = {pid: cpu_seconds([pid]) for pid in pids}
    load.run()
    return max(pids, key=lambda pid: cpu_seconds([pid]) - before_s[pid])


def _round(load: Load, node: int, worker: int) -> tuple[float, float]:
    """The CPU time of a request in µs: in the worker, and in all processes until its export."""
    with load.connected() as play:
        pids = tree(node)
        worker_s, all_s = cpu_seconds([worker]), cpu_seconds(pids)
        play()
        worker_s = cpu_seconds([worker]) - worker_s
        _wait_for_export(node)
        all_s = cpu_seconds(pids) - all_s
    return worker_s / REQUESTS * 1e6, all_s / REQUESTS * 1e6


def _wait_for_export(node: int) -> None:
    time.sleep(2 * DELAY_S)
    settle(node)
