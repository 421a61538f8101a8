"""Builds the reference deployment, and runs its scenario or leaves it up. See tests/lab/README.md."""

import argparse
import contextlib
import itertools
import statistics
import sys
from collections.abc import Callable, Iterator, Sequence
from functools import partial

from rich import box
from rich.console import Console
from rich.table import Table

from tests.lab.deployment.application import WORKERS
from tests.lab.deployment.clients import Clients
from tests.lab.deployment.control import ControlServer
from tests.lab.deployment.deployment import Deployment, log
from tests.lab.deployment.monitor import Monitor
from tests.lab.deployment.routine import STEPS, Routine, older_checkout
from tests.lab.deployment.runner import ignore_stop_signals, run_checks, working_folder
from tests.lab.deployment.scenario import Scenario
from tests.lab.deployment.sites import NAMES, Site, sites_named
from tests.lab.deployment.small_hosts import SmallHosts
from tests.lab.deployment.tutorial import Reader
from tests.support import needs
from tests.support.clusters.sandbox import ROOT
from tests.support.hosts.memory_cgroup import own_memory_cgroup

PARTS = (
    "tutorial",
    "loss",
    "cut",
    "power-off",
    "kill",
    "slow",
    "errors",
    "neighbour",
    "overload",
    "sessions",
    "distant-redis",
)
TWO_HOSTS_PARTS = ("tutorial", "firewall", "ipv6", "power-off")


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    add = parser.add_argument
    add("--sites", nargs="+", choices=NAMES, default=NAMES, help="at least two (default: all)")
    add("--two-hosts", action="store_true", help="dual-stack, and each an edge and a region")
    add("--round-trip-ms", type=int, help="between all sites (default: 100, 200 and 300)")
    add("--runs", type=int, default=3, help="of each power-off and kill (default: 3)")
    add("--loss-minutes", type=float, default=30, help="a third is at 3 %% loss (default: 30)")
    add("--cut-seconds", type=float, default=60, help="of each cut (default: 60)")
    add(
        "--spillover",
        choices=("off", "outage", "always"),
        help="of the service (default: that of init)",
    )
    add("--upgrade-from", metavar="COMMIT", help="for the step upgrade (default: the last release)")
    add = parser.add_mutually_exclusive_group().add_argument
    add(
        "--only",
        nargs="+",
        choices=dict.fromkeys(PARTS + TWO_HOSTS_PARTS),
        help="the tutorial always runs",
    )
    add("--routine", nargs="*", choices=STEPS, help="the tasks of an operator (default: all)")
    add(
        "--small",
        type=int,
        nargs="?",
        const=480,
        metavar="MIB",
        help="two hosts with one core, and this memory for programs (default: 480)",
    )
    add("--short", action="store_true", help="for CI: plain processes, and one power-off")
    add(
        "--up",
        type=float,
        nargs="?",
        const=60,
        metavar="MINUTES",
        help="leave it running for manual work (default: 60)",
    )
    options = parser.parse_args()
    if len(set(options.sites)) < 2:
        parser.error("--sites needs at least two sites")
    if options.routine is not None and set(options.sites) != set(NAMES):
        parser.error("--routine needs all sites")
    if options.small is not None:
        options.two_hosts = True
        if own_memory_cgroup() is None:
            parser.error("--small needs root, and the memory controller of cgroup v1")
    parts = TWO_HOSTS_PARTS if options.two_hosts else PARTS
    options.only = options.only or parts
    if not set(options.only) <= set(parts):
        parser.error(f"the parts of this layout are {', '.join(parts)}: see --two-hosts")
    if options.two_hosts and (options.short or options.routine is not None):
        parser.error("--two-hosts can't be combined with --short or --routine")
    options.upgrades = options.routine is not None and "upgrade" in (options.routine or STEPS)
    if options.upgrade_from and not options.upgrades:
        parser.error("--upgrade-from needs --routine with the step upgrade")
    if options.runs < 1:
        parser.error("--runs must be at least 1")
    need = "namespaces" if options.short else "containers"
    if not needs.is_available(need):
        parser.error(f"the deployment needs {needs.description(need)}")
    return options


def checks(
    scenario: Scenario, sites: Sequence[Site], options: argparse.Namespace
) -> Iterator[tuple[str, Callable[[], str]]]:
    """The title and the function of each selected check."""
    yield "tutorial", scenario.check_tutorial
    if options.short:
        # Nothing in this check depends on a measured time, or on which packets are lost.
        yield f"power-off in {sites[0].city}", partial(scenario.check_power_off, sites[0], runs=1)
        return
    if "loss" in options.only:
        for percent, share in ((1, 2 / 3), (3, 1 / 3)):
            minutes = share * options.loss_minutes
            title = f"{percent} % loss for {minutes:.3g} min"
            yield title, partial(scenario.check_loss, percent, 60 * minutes)
    # Without a third site, a cut can't be told from a power-off.
    if "cut" in options.only and len(sites) > 2:
        for one, other in itertools.combinations(sites, 2):
            title = f"cut between {one.city} and {other.city}"
            yield title, partial(scenario.check_cut, one, other, options.cut_seconds)
    yield from two_host_checks(scenario, sites, options.only)
    if "power-off" in options.only:
        for site in sites:
            yield f"power-off in {site.city}", partial(scenario.check_power_off, site, options.runs)
    if "kill" in options.only:
        for site in sites:
            title = f"killed balancer in {site.city}"
            yield title, partial(scenario.check_killed_balancer, site, options.runs)
    yield from load_checks(scenario, sites, options.only)
    if "sessions" in options.only:
        yield "sessions by cookie", scenario.check_sessions_by_cookie
        yield "sessions by key", scenario.check_sessions_by_key
    if "distant-redis" in options.only:
        yield "distant Redis", scenario.check_distant_redis


def load_checks(
    scenario: Scenario, sites: Sequence[Site], parts: Sequence[str]
) -> Iterator[tuple[str, Callable[[], str]]]:
    if "slow" in parts:
        yield f"slow servers in {sites[0].city}", scenario.check_slow_region
    if "errors" in parts:
        yield f"30 % errors in {sites[0].city}", scenario.check_failing_region
    if "neighbour" in parts and len(sites) > 2:
        yield f"overloaded neighbour in {sites[1].city}", scenario.check_overloaded_neighbour
    if "overload" in parts:
        for limit in (WORKERS * 5 // 4, 0):  # the later parts have no limit
            title = f"overload with max_connections: {limit}"
            yield title, partial(scenario.check_failover_into_overload, limit)


def two_host_checks(
    scenario: Scenario, sites: Sequence[Site], parts: Sequence[str]
) -> Iterator[tuple[str, Callable[[], str]]]:
    if "firewall" in parts:
        for site in sites:
            yield f"port 443 blocked in {site.city}", partial(scenario.check_firewall, site)
        yield "port 443 blocked on both hosts", scenario.check_all_firewalls
    if "ipv6" in parts:
        yield f"broken IPv6 in {sites[0].city}", partial(scenario.check_broken_ipv6, sites[0])


def run_scenario(deployment: Deployment, monitor: Monitor, options: argparse.Namespace) -> bool:
    scenario = Scenario(deployment, monitor)
    has_passed = run_checks(deployment, checks(scenario, deployment.sites, options))
    if scenario.last_wrong_answers_s:
        Console(width=120, emoji=False, highlight=False).print(failover_table(scenario))
    return has_passed


def failover_table(scenario: Scenario) -> Table:
    columns = ("fault", "site", "edge", "round trip", "last wrong answer (median)", "runs")
    table = Table(*columns, box=box.MARKDOWN)
    for failover, times_s in sorted(scenario.last_wrong_answers_s.items()):
        table.add_row(
            failover.fault,
            failover.site,
            failover.edge,
            f"{failover.round_trip_ms} ms",
            f"{statistics.median(times_s):.1f} s",
            " ".join(f"{time_s:.1f}" for time_s in times_s),
        )
    return table


def main() -> int:
    options = parse_options()
    with contextlib.ExitStack() as stack:
        folder = stack.enter_context(working_folder())
        is_full = not (options.short or options.two_hosts) and options.routine is None
        sites = sites_named(options.sites, shared_hosts=options.two_hosts, second_host=is_full)
        source = older_checkout(options.upgrade_from, folder / "old") if options.upgrades else ROOT
        deployment = Deployment(
            folder,
            sites[:2] if options.two_hosts else sites,
            round_trip_ms=options.round_trip_ms,
            has_systemd=not options.short,
            dual_stack=options.two_hosts,
            source=source,
            memory_bytes=None if options.small is None else options.small << 20,
        )
        log(f"Starting the hosts in {folder}")
        stack.enter_context(deployment.running())
        monitor = Monitor(deployment)
        stack.enter_context(monitor.running())
        stack.callback(ignore_stop_signals)

        if deployment.is_small:
            with contextlib.closing(SmallHosts(deployment, monitor).steps()) as selected:
                return 0 if run_checks(deployment, selected) else 1
        # On a busy machine, one late probe would fail the canary.
        reader = Reader(deployment, canary=not options.short, spillover=options.spillover)
        if options.routine is not None:
            reader.set_up(monitor.webhook_url, deployment.sites[:2])
            selected = Routine(deployment, monitor).checks(options.routine or STEPS)
            with contextlib.closing(selected):  # stops the clients
                return 0 if run_checks(deployment, selected) else 1
        reader.set_up(monitor.webhook_url, deployment.sites)
        if options.up is None:
            return 0 if run_scenario(deployment, monitor, options) else 1
        clients = Clients(deployment, {})
        with clients.running(), ControlServer(deployment, monitor, clients) as server:
            server.serve_for(options.up)
        return 0


if __name__ == "__main__":
    sys.exit(main())
