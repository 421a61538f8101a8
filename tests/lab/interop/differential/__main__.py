"""Sends the same legitimate load through nginx and through gslb with its default settings.

Run it with `make -C tests/lab differential`.

Every request that nginx completes, gslb must complete with the same status and bytes, and nginx must complete 99 %.
No request may get a worker of gunicorn before its body is complete.
No process of a node may end, no healthy region go down, and no node log a traceback. Times are only reported: SLOW
marks a scenario that takes three times as long as with nginx. Exits with 1 if a scenario fails, and keeps the logs.
"""

import argparse
import asyncio
import contextlib
import itertools
import random
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterable, Iterator
from pathlib import Path

from gslb.cli.options import exit_on_signals
from tests.lab.interop.differential.comparison import Comparison, compare, early_starts
from tests.lab.interop.differential.generator import (
    CI_SEEDS,
    CI_STALLED_SEEDS,
    FIXED,
    NOT_IN_CI,
    generate,
    generate_stalled,
    scenario_named,
)
from tests.lab.interop.differential.load import Run, expected_outcomes, play, run_load
from tests.lab.interop.differential.proxies import (
    Gunicorn,
    checked_pool,
    running_gunicorn,
    running_nginx,
    running_servers,
)
from tests.lab.interop.differential.scenario import MB, Route, Scenario, Server
from tests.support.clusters.default_cluster import EDGE, PRIMARY, SECONDARY, DefaultCluster, Site
from tests.support.clusters.sandbox import free_port, patience
from tests.support.hosts.private_network import enter_private_network

ENTRY = {Route.DIRECT: PRIMARY, Route.FRONT_DOOR: EDGE, Route.ACROSS_REGIONS: SECONDARY}
NGINX_DEADLINE_S = 300.0
# a request is stalled after this time plus so many times nginx's
GSLB_DEADLINE_S = 30.0
GSLB_DEADLINE_RATIO = 10
LOG_LINES_MAX = 12
SEEDS_PER_STALLED = 10  # each change of the servers takes a new cluster
HEADING = f"{'scenario':25}{'route':15}{'MB':>6}{'requests':>10}{'nginx':>8}{'gslb':>8}{'nginx':>9}{'gslb':>9}  ratio"


class Testbed:
    """The servers, nginx and gslb. They keep running until a scenario fails, or needs another setup."""

    def __init__(self, site: Site) -> None:
        self._site = site
        self._processes = contextlib.ExitStack()
        self._gslb: DefaultCluster | None = None
        self._setup: tuple[Server, str | None] | None = None
        self._gunicorns: dict[str, Gunicorn] = {}

    def _start(self, server: Server, memory: str | None) -> None:
        site = self._site
        enter = self._processes.enter_context
        if server is Server.GUNICORN:
            # one for each proxy, so that neither occupies the other's workers
            self._gunicorns = {proxy: enter(running_gunicorn(site)) for proxy in ("nginx", "gslb")}
            ports = [self._gunicorns["gslb"].port]
            nginx_ports = [self._gunicorns["nginx"].port]
        else:
            ports = nginx_ports = enter(running_servers(site, 2, server))
        self._nginx = enter(running_nginx(site, nginx_ports))
        http2 = server is Server.HTTP2
        pools = {
            PRIMARY: checked_pool(site, ports, http2=http2),
            SECONDARY: checked_pool(site, [free_port()], http2=http2),
        }
        cluster = DefaultCluster(site, pools, down=[SECONDARY], memory=memory, forked=True)
        self._gslb = enter(cluster.running())

    def close(self) -> None:
        self._processes.close()
        self._gslb = None
        self._gunicorns = {}

    def run(self, scenario: Scenario) -> tuple[Comparison, list[str]]:
        """Returns the comparison, and what gslb has logged."""
        setup = scenario.server, scenario.memory
        if setup != self._setup:
            self.close()
            self._setup = setup
        if self._gslb is None:
            self._start(*setup)
        nginx_run, gslb_run = run_load(self._play(scenario))
        comparison = compare(expected_outcomes(scenario), nginx_run, gslb_run)
        for proxy, gunicorn in self._gunicorns.items():
            run = nginx_run if proxy == "nginx" else gslb_run
            comparison.failures.extend(early_starts(proxy, run, gunicorn.take_starts()))
        log_lines = self._gslb.new_log_lines()
        comparison.failures.extend(self._gslb.faults(log_lines)[:LOG_LINES_MAX])
        if comparison.failures:
            self.close()  # or one fault would fail the next scenarios, too
        return comparison, log_lines

    async def _play(self, scenario: Scenario) -> tuple[Run, Run]:
        nginx = self._nginx[ENTRY[scenario.route]]
        gslb = self._gslb.listeners[ENTRY[scenario.route]]
        if scenario.mostly_waits:
            return await asyncio.gather(
                *(play(scenario, self._site, proxy, NGINX_DEADLINE_S) for proxy in (nginx, gslb))
            )
        nginx_run = await play(scenario, self._site, nginx, NGINX_DEADLINE_S)
        deadline_s = GSLB_DEADLINE_S * patience() + GSLB_DEADLINE_RATIO * nginx_run.duration_s
        return nginx_run, await play(scenario, self._site, gslb, deadline_s)


def report(scenario: Scenario, result: Comparison, log_lines: list[str], *, verbose: bool) -> None:
    verdict = "FAILED" if result.failures else "SLOW" if result.is_slow else ""
    print(
        f"{scenario.name:25}{scenario.route:15}{scenario.total_bytes / MB:6.0f}{result.requests:10}"
        f"{result.nginx_completed:8}{result.gslb_completed:8}{result.nginx_s:7.1f} s{result.gslb_s:7.1f} s"
        f"{result.ratio:7.1f}  {verdict}"
    )
    if verdict or verbose:
        others = [
            line for line in log_lines if line not in result.failures and " alerts " not in line
        ]
        del others[LOG_LINES_MAX:]
        for line in (
            *scenario.describe().splitlines()[1:],
            *result.failures,
            *(f"log of {name}" for name in others),
        ):
            print(f"    {line.strip()[:400]}")
    sys.stdout.flush()


def run_all(scenarios: Iterable[Scenario], *, verbose: bool) -> bool:
    """Returns whether all have passed."""
    folder = Path(tempfile.mkdtemp(prefix="gslb-differential-"))
    count = 0
    failed = []
    slow = []
    with contextlib.closing(Testbed(Site(folder, enter_private_network()))) as testbed:
        print(HEADING, flush=True)
        for scenario in scenarios:
            result, log_lines = testbed.run(scenario)
            report(scenario, result, log_lines, verbose=verbose)
            count += 1
            if result.failures:
                failed.append(scenario.name)
            elif result.is_slow:
                slow.append(scenario.name)
    print(
        f"\n{len(failed)} of {count} scenarios failed"
        + (f"; slow: {' '.join(slow)}" if slow else "")
    )
    if failed:
        print(
            f'logs: {folder}\nagain: make -C tests/lab differential DIFFERENTIAL="--only {" ".join(failed)}"'
        )
    else:
        shutil.rmtree(folder)
    return not failed


def run_ci(*, verbose: bool) -> bool:
    """Scenarios that need other servers or mostly wait run beside the rest, in processes with their own clusters."""
    scenarios = [
        *map(generate_stalled, CI_STALLED_SEEDS),
        *(FIXED[name] for name in FIXED if name not in NOT_IN_CI),
        *map(generate, CI_SEEDS),
    ]
    usual = [one for one in scenarios if one.server is Server.HTTP1]
    stalled = [one.name for one in scenarios if one.stalls]
    other_servers = [one.name for one in scenarios if one not in usual and not one.stalls]
    waiting = [one.name for one in usual if one.mostly_waits]
    rest = [one for one in usual if not one.mostly_waits]
    command = [sys.executable, "-m", "tests.lab.interop.differential", "--only"]
    with contextlib.ExitStack() as stack:
        processes = []
        for names in (stalled, other_servers, waiting):
            process = subprocess.Popen([*command, *names], stdout=subprocess.PIPE, text=True)
            processes.append(stack.enter_context(process))
            stack.callback(process.terminate)
        passed = run_all(rest, verbose=verbose)
        for process in processes:
            print(f"\n{process.communicate()[0]}", end="")
    return passed and all(process.returncode == 0 for process in processes)


def generated_from(first_seed: int) -> Iterator[Scenario]:
    for seed in itertools.count(first_seed):
        yield generate(seed)
        if seed % SEEDS_PER_STALLED == 0:
            yield generate_stalled(seed)


def scenarios_for(minutes: float, first_seed: int | None) -> Iterator[Scenario]:
    """Without a seed: the fixed scenarios, then those from a random seed on."""
    deadline = time.monotonic() + 60 * minutes
    if first_seed is None:
        scenarios = itertools.chain(FIXED.values(), generated_from(random.randrange(10**9)))
    else:
        scenarios = generated_from(first_seed)
    return itertools.takewhile(lambda _: time.monotonic() < deadline, scenarios)


def main() -> int:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument(
        "--minutes", type=float, default=30, help="for how long new scenarios are started"
    )
    parser.add_argument(
        "--seed",
        type=int,
        help="begin with this seed, not with the fixed scenarios and a random one",
    )
    parser.add_argument(
        "--ci", action="store_true", help="fixed scenarios and fixed seeds: about a minute"
    )
    parser.add_argument(
        "--only",
        nargs="+",
        type=scenario_named,
        metavar="NAME",
        help=f"seeds, stalled-SEED, or some of: {', '.join(FIXED)}",
    )
    parser.add_argument(
        "--print", action="store_true", help="describe the scenarios of --only, and run nothing"
    )
    parser.add_argument(
        "--verbose", action="store_true", help="describe each scenario, with what gslb has logged"
    )
    options = parser.parse_args()
    if options.print:
        print("\n".join(scenario.describe() for scenario in options.only or FIXED.values()))
        return 0
    if options.ci:
        return int(not run_ci(verbose=options.verbose))
    return int(
        not run_all(
            options.only or scenarios_for(options.minutes, options.seed), verbose=options.verbose
        )
    )


if __name__ == "__main__":
    with exit_on_signals():
        sys.exit(main())
