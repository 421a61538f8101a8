"""Invariants about built-in limits and leaks: rules 10 and 14 of gslb/RULES.md."""

import asyncio
import re
from collections import Counter
from collections.abc import Iterator
from typing import TYPE_CHECKING

from gslb.model import BuiltinLimit
from tests.simulation.invariant_steering import DISCONNECTING, NODE_RECOVERY_S, Faults
from tests.simulation.scenario import Action, Scenario
from tests.simulation.trace import Trace

if TYPE_CHECKING:
    from tests.simulation.cluster import Cluster

# These limits act if a peer is silent, and these if the node itself is short of CPU time.
TIMEOUTS = frozenset(limit.label for limit in BuiltinLimit if limit.name.endswith("_TIMEOUT"))
CPU_LIMITS = frozenset({BuiltinLimit.WORKER_CPU.label, BuiltinLimit.DNS_UDP_QUEUE.label})
TIMEOUT_MAX_S = 60.0  # the longest default timeout that a visitor's request can reach
# Probes and requests are in progress at any time, and some connections and files are opened on
# first use. So this finds what leaks with each probe, request or retry, but not a single loss.
GROWTH_MAX = 10
# A node has at most one key for each declared value, but many of these only after a fault.
UNCOUNTED_KEY = re.compile(rb"#[a-z_]+$")

Usage = Counter[tuple[str, str]]  # by host and resource


def limits_spare_legitimate_clients(scenario: Scenario, trace: Trace) -> Iterator[str]:
    """No built-in limit acts, except for timeouts after a fault, and on a node without CPU time."""
    faults = Faults(scenario)
    for limit in trace.limits:
        if limit.label in TIMEOUTS:
            steps = faults.during(DISCONNECTING, limit.at_s - TIMEOUT_MAX_S, limit.at_s)
            has_cause = any(step.host not in scenario.topology.stores for step in steps)
        else:
            starving = {Action.SLOW, Action.FREEZE}
            steps = faults.during(starving, limit.at_s - NODE_RECOVERY_S, limit.at_s)
            starved = scenario.topology.expand(*(step.host for step in steps))
            has_cause = limit.label in CPU_LIMITS and limit.node in starved
        if not has_cause:
            yield f"without a cause: {limit}"


def measure_usage(cluster: Cluster) -> Usage:
    """Count the tasks, sockets and state files of each node, and the keys in Redis."""
    from tests.simulation.network import network

    owners = asyncio.get_running_loop().owners
    tasks = Counter(owners.get(task) for task in asyncio.all_tasks())
    sockets = Counter(sock.process for sock in network.sockets.values())
    usage = Usage()
    for name in cluster.topology.stores:
        keys = cluster.programs[name].client().keys()
        usage[name, "keys"] = sum(not UNCOUNTED_KEY.search(key) for key in keys)
    for name, node in cluster.nodes.items():
        usage[name, "tasks"] = tasks[node.process]
        usage[name, "sockets"] = sockets[node.process]
        usage[name, "state files"] = len(list(node.state_directory.rglob("*")))
    return usage


def leaks(before: Usage, after: Usage) -> Iterator[str]:
    """Describe each count that has grown by more than GROWTH_MAX."""
    for (host, resource), count in after.items():
        if count > before[host, resource] + GROWTH_MAX:
            yield f"{host} has {count} {resource}, and had {before[host, resource]} at first"
