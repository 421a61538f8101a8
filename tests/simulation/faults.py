"""Injects the faults of a scenario. They run in the event loop, so no command delays them."""

import contextlib
from collections.abc import Iterable, Iterator

from tests.simulation.cluster import Cluster
from tests.simulation.network import network
from tests.simulation.scenario import INBOUND, Action, Step

PRIMARY_PATH = "/primary"  # the health check of the databases
HOST_ATTRIBUTES = {
    Action.LOSE: "loss",
    Action.DELAY: "delay_s",
    Action.SET_CLOCK: "clock_error_s",
    Action.SLOW: "callback_s",
}


@contextlib.contextmanager
def injected(cluster: Cluster, step: Step) -> Iterator[None]:
    """Run a block while the fault of a step lasts."""
    hosts = [network.hosts[name] for name in cluster.topology.expand(step.host)]
    match step.action:
        case Action.KILL:
            cluster.kill(step.host)
            yield
            cluster.start(step.host)
        case Action.POWER_OFF:
            for _ in _changed(hosts, "is_off", True):
                cluster.kill(step.host)
                yield
            cluster.start(step.host)
        case Action.FIREWALL:
            with cluster.firewall(step.host):
                yield
        case Action.BREAK_IPV6:
            with cluster.broken_ipv6(step.host, inbound_only=step.variant == INBOUND):
                yield
        case Action.FREEZE:
            cluster.freeze(step.host)
            yield
            cluster.thaw(step.host)
        case Action.ISOLATE:
            with cluster.partition(step.host):
                yield
        case Action.PARTITION | Action.BLOCK:
            with cluster.partition(step.host, step.peer, one_way=step.action is Action.BLOCK):
                yield
        case Action.FILL_DISK:
            yield from _changed(hosts, "is_disk_full", True)
        case Action.BAD_DEPLOY:
            servers = [cluster.servers[name] for name in cluster.topology.servers_of(step.host)]
            yield from _changed(servers, "status", int(step.amount))
        case Action.SPLIT_BRAIN:
            was_primary = is_primary(cluster, step.host)
            set_primary(cluster, step.host, is_now=True)
            yield
            set_primary(cluster, step.host, is_now=was_primary)
        case _:
            yield from _changed(hosts, HOST_ATTRIBUTES[step.action], step.amount)


def _changed(objects: Iterable[object], attribute: str, value: object) -> Iterator[None]:
    before = [(changed, getattr(changed, attribute)) for changed in objects]
    for changed, _ in before:
        setattr(changed, attribute, value)
    yield
    for changed, old_value in before:
        setattr(changed, attribute, old_value)


def database_of(cluster: Cluster, region: str) -> str:
    return cluster.topology.servers_of(region)[0]


def is_primary(cluster: Cluster, region: str) -> bool:
    return cluster.servers[database_of(cluster, region)].statuses[PRIMARY_PATH] == 200


def set_primary(cluster: Cluster, region: str, *, is_now: bool) -> None:
    cluster.servers[database_of(cluster, region)].statuses[PRIMARY_PATH] = 200 if is_now else 503
