"""Counts the Python calls and bytecode instructions of a request in gslb's worker.

Unlike CPU time, the counts hardly depend on what else the machine does. They leave out the work in C and in the kernel.
"""

import json
import os
from collections.abc import Callable, Iterator
from pathlib import Path

from tests.lab.bench.comparison import Options, Row
from tests.lab.bench.machine import Processes, cpu_seconds, tree, wait_for
from tests.lab.bench.proxy import servers, tracer, users
from tests.lab.bench.proxy.measure import Load
from tests.lab.bench.proxy.scenarios import SCENARIOS
from tests.support.hosts.private_network import Addresses

Counts = dict[str, dict[str, int]]  # by function, then "calls" or "instructions"


def rows(addresses: Addresses, processes: Processes, options: Options) -> Iterator[Row]:
    """Two rows for each scenario: its calls, and its instructions."""
    for name in options.scenarios:
        scenario = SCENARIOS[name]
        with processes.group(name) as group:
            site = servers.start_site(group, scenario, addresses.host(1))
            counts = {
                build: _count_round(site, build, program, addresses)
                for build, program in options.builds.items()
            }
        requests = scenario.users * users.REQUESTS
        for unit in ("calls", "instructions"):
            figures = {
                build: sum(each[unit] for each in functions.values()) / requests
                for build, functions in counts.items()
            }
            yield Row(scenario.title, unit, figures)


def count(pid: int, folder: Path, work: Callable[[], object]) -> Counts:
    """What a process executes during `work`. The tracer must have been started in `folder`."""
    os.kill(pid, tracer.START)
    wait_for("the start of the count", (folder / f"{pid}.started").exists)
    work()
    os.kill(pid, tracer.STOP)
    result = folder / f"{pid}.json"
    wait_for("the counts", result.exists)
    return json.loads(result.read_text())


def _count_round(site: servers.Site, name: str, program: str, addresses: Addresses) -> Counts:
    python = Path(program).with_name("python")
    proxy = servers.gslb(site, name, python, "-P", tracer.__file__, program)
    load = Load(site, proxy, addresses)
    load.prepare()

    before_s = {pid: cpu_seconds([pid]) for pid in tree(proxy.pid)}
    load.run()
    worker = max(before_s, key=lambda pid: cpu_seconds([pid]) - before_s[pid])
    with load.connected() as play:
        return count(worker, site.processes.folder, play)
