"""Plays one load scenario, and returns what was observed."""

import asyncio
from dataclasses import replace
from functools import partial
from pathlib import Path

from tests.simulation.bundle_operations import BundleOperator
from tests.simulation.bundles import apply_command
from tests.simulation.cluster import Cluster, address
from tests.simulation.config_edits import remove_redis
from tests.simulation.crowds import PATIENCE_S, locate_crowds, start_crowds
from tests.simulation.helpers import explain, share_cookie_key, use_other_balancer
from tests.simulation.invariant_verdict import watch_verdicts
from tests.simulation.load_scenarios import (
    CAPACITY_PER_S,
    ROUTE_EDITS,
    WORKERS_PER_REGION,
    Change,
    Condition,
    LoadScenario,
)
from tests.simulation.processes import clock
from tests.simulation.programs import FiniteServer
from tests.simulation.scenario import WARM_UP_S
from tests.simulation.trace import NEAREST, Command, Trace

CANARY_S = 20
SHARES_BEFORE_END_S = 20, 15, 10, 5, 0


def simulate_load(scenario: LoadScenario, folder: Path) -> Trace:
    """Run a scenario in an empty directory, as `simulate` does."""
    return play_load(scenario, Cluster(scenario.topology, folder, scenario.seed))


def play_load(scenario: LoadScenario, cluster: Cluster) -> Trace:
    """Configure a cluster that hasn't started, and play the scenario on it."""
    _configure(scenario, cluster)
    end_s = scenario.phases[-1].until_s
    crowds = [replace(crowd, until_s=min(crowd.until_s, end_s)) for crowd in scenario.crowds]
    tasks = start_crowds(cluster, *crowds)
    if scenario.phases[-1].change:
        cluster.file("gslb.yaml").add("reload", {"canary": f"{CANARY_S}s"})
        share_cookie_key(cluster)
        BundleOperator(cluster, cluster.wait)  # it records the bundles that nodes use
    watching = asyncio.create_task(watch_verdicts(cluster))
    cluster.start()
    first = cluster.topology.regions[0]
    if scenario.weight < 1:
        cluster.wait(WARM_UP_S - clock.elapsed_s)
        cluster.output("override", "weight", first, f"{scenario.weight:.0%}")
    for phase in scenario.phases:
        cluster.wait(phase.from_s - clock.elapsed_s)
        cluster.log(f"begins: {phase.name}")
        for region in cluster.topology.regions:
            _set_condition(scenario, cluster, region, phase.condition_of(region))
        if phase.change:
            _apply(cluster, phase.change)
    for before_s in SHARES_BEFORE_END_S if scenario.checks_share else ():
        cluster.wait(end_s - before_s - clock.elapsed_s)
        regions = explain(cluster, "11.0.0.7")["regions"]
        share = next(region["total_weight"] for region in regions if region["name"] == first)
        cluster.trace.shares.append((clock.elapsed_s, share))
    cluster.wait(end_s + PATIENCE_S + 1 - clock.elapsed_s)
    cluster.raise_crashes()
    assert not watching.done(), watching.exception()
    for task in tasks:
        task.result()
    cluster.trace.duration_s = clock.elapsed_s
    return cluster.trace


def _apply(cluster: Cluster, change: Change) -> None:
    for region in change.regions:
        route = {"match": {}, "pool": "web", **ROUTE_EDITS[change.edit]}
        cluster.file(f"{region}.yaml").set("balancer/routes", [route])
    record_apply(cluster)


def record_apply(cluster: Cluster, *options: str) -> None:
    record_command(cluster, *apply_command(cluster, *options))


def record_command(cluster: Cluster, *arguments: str, on: str = "edge-1") -> None:
    """Run a command of gslb, and add it to the trace."""
    at_s = clock.elapsed_s
    result = cluster.gslb(*arguments, on=on)
    outcome = result.exit_code, result.output
    cluster.trace.commands.append(Command(at_s, clock.elapsed_s, on, arguments, *outcome))


def use_finite_servers(
    cluster: Cluster, workers: dict[str, int] | None = None, *, has_max_connections: bool = False
) -> None:
    """Give each region its workers, or the capacity CAPACITY_PER_S, before its servers start."""
    topology = cluster.topology
    for region in topology.regions:
        each = (workers[region] if workers else WORKERS_PER_REGION) // topology.servers_per_region
        for name in topology.servers_of(region):
            cluster.servers[name] = cluster.add(name, partial(FiniteServer, workers=each))
        if has_max_connections:
            file = cluster.file(f"{region}.yaml")
            servers = file.get()["balancer"]["pools"]["web"]["servers"]
            limited = [{**server, "max_connections": each + 1} for server in servers]
            file.update("balancer/pools/web", servers=limited)


def _configure(scenario: LoadScenario, cluster: Cluster) -> None:
    regions = cluster.topology.regions
    service = {
        "regions": regions,
        "steering": [scenario.steering],
        "failback": "immediate",
        "spillover": scenario.spillover,
    }
    if scenario.min_networks:
        service["outage"] = {"min_networks": scenario.min_networks}
    cluster.file("gslb.yaml").set("services", {NEAREST: service})
    use_finite_servers(cluster, scenario.workers, has_max_connections=scenario.has_max_connections)
    locate_crowds(cluster)
    if not scenario.has_redis:
        remove_redis(cluster)
    if scenario.is_external:
        for region in regions:
            targets = map(address, cluster.topology.servers_of(region))
            use_other_balancer(cluster, region, *targets, capacity=CAPACITY_PER_S)


def _set_condition(
    scenario: LoadScenario, cluster: Cluster, region: str, condition: Condition
) -> None:
    servers = cluster.topology.servers_of(region)
    for number, name in enumerate(servers):
        server = cluster.servers[name]
        server.statuses["/health"] = 503 if number < condition.failing_checks else 200
        server.error_share = condition.error_share
        server.delay_s = condition.delay_s
        server.slow_share = condition.slow_share
        server.is_read_only = region in scenario.read_only
        server.is_cold = condition.is_cold
        server.queues_without_limit = scenario.queues_without_limit
    is_killed = {name: number < condition.lost_servers for number, name in enumerate(servers)}
    for name in servers if scenario.is_external else cluster.topology.nodes_of(region):
        is_killed[name] = condition.is_dead or is_killed.get(name, False)
    for name, killed in is_killed.items():
        if killed and cluster.is_running(name):
            cluster.kill(name)
        elif not killed and not cluster.is_running(name):
            cluster.start(name)
