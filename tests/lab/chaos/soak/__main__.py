"""A soak test: two edges, three regions and two Redis servers serve clients, and every 20 s something happens.

    python -m tests.lab.chaos.soak --minutes 30 --seed 7       (`make -C tests/lab soak MINUTES=30 SEED=7`)

It fails if clients notice more of a fault than clients.py allows, if something keeps growing (growth.py), or if a
gauge of active work isn't 0 at the end. The samples and the logs stay in the output folder: see report.py.
"""

import argparse
import random
import shutil
import sys
import tempfile
import time
from collections import Counter
from pathlib import Path

from gslb.cli.options import exit_on_signals
from gslb.errors import GslbError
from tests.lab.chaos.hosts import BERLIN, MUMBAI, NEW_YORK
from tests.lab.chaos.soak.clients import Clients
from tests.lab.chaos.soak.cluster import REGIONS, SoakHosts
from tests.lab.chaos.soak.faults import Faults
from tests.lab.chaos.soak.growth import read
from tests.lab.chaos.soak.report import report
from tests.lab.chaos.soak.traffic import Traffic
from tests.lab.chaos.soak.usage import Usage
from tests.support import needs
from tests.support.clusters.sandbox import ROOT, until

FAULT_S, REPAIRED_S = 12.0, 8.0


def soak(
    clients: Clients, traffic: Traffic, faults: Faults, usage: Usage, minutes: float, seed: int
) -> bool:
    """Run it, and return whether clients were served as they should be."""
    rng = random.Random(seed)
    names: list[str] = []
    events = Counter[str]()
    with clients, traffic:
        end = time.monotonic() + 60 * minutes
        while time.monotonic() < end:
            usage.measure()
            names = names or rng.sample(faults.round, len(faults.round))
            name = names.pop()
            events[name] += 1
            try:
                with faults.all[name]() as target:
                    print(f"{time.strftime('%H:%M:%S')} {name}: {target}", flush=True)
                    time.sleep(FAULT_S)
            except (GslbError, AssertionError) as error:  # the rest of a long run is still useful
                clients.fail(f"{name}: {error}")
            time.sleep(REPAIRED_S)
        usage.measure()
    usage.measure_active_work()

    print(f"events: {events.total():,}, of {len(events)} kinds")
    for name in traffic.exchanges:
        print(f"{name}: {traffic.completed[name]:,} of {traffic.started[name]:,} completed")
        if not traffic.completed[name]:
            clients.fail(f"none of the {name} was completed")
    for what, count in clients.counts.items():
        print(f"{what}: {count:,}")
    return not clients.counts["failures"]


def main() -> int:
    """Starts the cluster, runs the test, and stops everything."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--minutes", type=float, default=30.0)
    parser.add_argument("--seed", type=int, default=random.SystemRandom().randrange(10_000))
    parser.add_argument("--output", type=Path, default=ROOT / "build/soak", metavar="FOLDER")
    options = parser.parse_args()
    if not needs.is_available("namespaces"):
        parser.error(f"the soak test needs {needs.description('namespaces')}")
    options.output.mkdir(parents=True, exist_ok=True)
    samples = options.output / "samples.csv"
    print(f"seed {options.seed}, {options.minutes:g} minutes, samples in {samples}", flush=True)
    with tempfile.TemporaryDirectory() as folder:
        hosts = SoakHosts(Path(folder))
        clients = Clients(hosts, options.seed)
        faults = Faults(hosts, clients, options.seed)
        try:
            with hosts.network:
                faults.prepare()
                expected = tuple((region, region) for region in REGIONS)
                until(
                    lambda: (
                        tuple(hosts.answers(one) for one in (BERLIN, NEW_YORK, MUMBAI)) == expected
                    ),
                    60,
                    "the start",
                )
                traffic, usage = Traffic(hosts, options.seed), Usage(hosts, samples)
                has_served = soak(clients, traffic, faults, usage, options.minutes, options.seed)
        finally:
            faults.unmount()
            for log in hosts.folder.glob("*.log"):
                shutil.copy(log, options.output)
    verdict = report(read(samples))
    has_passed = has_served and not verdict.failures
    print(verdict.summary)
    print(f"{'passed' if has_passed else 'failed'}; repeat it with SEED={options.seed}")
    return int(not has_passed)


if __name__ == "__main__":
    with exit_on_signals():
        sys.exit(main())
