"""Compares the CPU time, the latency and the memory of gslb with those of other servers: `make bench`.

The measured server runs on core 0, the clients and the backends on core 1. A wrong answer ends the run.
See docs/concepts/performance.md.
"""

import argparse
import os
import signal
import sys
import tempfile
import time
from functools import partial
from pathlib import Path

from tests.lab.bench import (
    commands,
    dns_answers,
    floods,
    footprint,
    health_checks,
    publish,
    server_selection,
)
from tests.lab.bench.breadth import measure as breadth
from tests.lab.bench.breadth import summary
from tests.lab.bench.cluster import GSLB
from tests.lab.bench.comparison import Options, Row, say
from tests.lab.bench.machine import LOAD_CORE, NotMeasuredError, Processes, interrupted
from tests.lab.bench.proxy import idle, instructions, latency, measure, tracing
from tests.lab.bench.proxy.scenarios import SCENARIOS
from tests.lab.bench.proxy.servers import PEERS
from tests.support.hosts.private_network import enter_private_network

PROXY_GROUPS = {
    "cpu": measure.cpu_rows,
    "latency": latency.rows,
    "idle": idle.rows,
    "memory": measure.memory_rows,
    "instructions": instructions.rows,
    "tracing": tracing.rows,
    "breadth": breadth.rows,
    "commands": commands.rows,
}
MAIN = (*PROXY_GROUPS, "footprint", "dns")
GROUPS = {
    "footprint": footprint.rows,
    "dns": dns_answers.steered_rows,
    "zones": dns_answers.zone_rows,
    "floods": floods.rows,
    "pick": server_selection.rows,
    "checks": health_checks.rows,
}


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--only", nargs="+", choices=[*PROXY_GROUPS, *GROUPS], default=MAIN)
    parser.add_argument(
        "--scenarios", nargs="+", choices=SCENARIOS, default=SCENARIOS, help="of the proxy"
    )
    parser.add_argument("--peers", nargs="*", choices=PEERS, default=PEERS, help="of the proxy")
    parser.add_argument(
        "--work",
        nargs="+",
        default=(),
        metavar="WORD",
        help="only rows of breadth with such a word",
    )
    parser.add_argument("--rounds", type=int, default=7)
    parser.add_argument(
        "--against", type=Path, metavar="FOLDER", help="also measure this checkout, from its .venv"
    )
    parser.add_argument(
        "--publish", action="store_true", help="write the results into the documentation"
    )
    asked = parser.parse_args()
    is_cut = asked.scenarios != SCENARIOS or asked.peers != PEERS or asked.work
    is_publishable = asked.only == MAIN or publish.SECTIONS.keys() >= set(asked.only)
    if asked.publish and (is_cut or not is_publishable):
        parser.error(f"--publish needs a whole run, or --only with {', '.join(publish.SECTIONS)}")
    return asked


def run(names: list[str], options: Options) -> dict[str, list[Row]]:
    """Measures these groups of rows, each with servers of its own, and prints the results."""
    addresses = enter_private_network()
    groups = {name: partial(rows, addresses) for name, rows in PROXY_GROUPS.items()}
    groups |= GROUPS
    results: dict[str, list[Row]] = {name: [] for name in names}
    for name in names:
        say(name)
        with (
            tempfile.TemporaryDirectory(prefix="gslb-bench-") as folder,
            Processes(Path(folder)) as processes,
        ):
            processes.folder.chmod(0o755)  # nginx's worker is another user
            for row in groups[name](processes, options):
                print(row, flush=True)
                results[name].append(row)
    if compared := summary.with_peers(results.get("breadth", ())):
        for build in options.builds:
            print(summary.describe(compared, build))
    return results


def main() -> int:
    asked = parse_arguments()
    builds = {"gslb": GSLB}
    if asked.against:
        builds["other-checkout"] = str(asked.against.resolve() / ".venv/bin/gslb")
    options = Options(
        builds, tuple(asked.peers), tuple(asked.scenarios), asked.rounds, tuple(asked.work)
    )
    signal.signal(signal.SIGTERM, interrupted)
    os.environ["PATH"] += ":/usr/sbin:/sbin"
    os.sched_setaffinity(0, {LOAD_CORE})

    started = time.monotonic()
    try:
        results = run(asked.only, options)
    except NotMeasuredError as error:
        say(f"not measured: {error}")
        return 1
    if asked.publish:
        publish.write(footprint.ROOT, results, publish.describe_machine)
    if asked.publish and asked.only == MAIN:
        print(publish.summary(results))
    say(f"took {time.monotonic() - started:.0f} s")
    return 0


if __name__ == "__main__":
    sys.exit(main())
