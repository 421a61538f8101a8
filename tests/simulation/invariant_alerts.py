"""What must be true of the alerts that the webhook receives."""

from collections.abc import Iterator

from tests.simulation.invariant_steering import stall_s
from tests.simulation.scenario import FATAL, Action, Scenario, Step
from tests.simulation.trace import NEAREST, Notification, Trace

# The slowest detection is that of a dead node, whose last report expires after 15 s. Until then,
# the previous incident of the same component may still be resolved.
DETECTION_S = 20.0
# A region's errors count for a minute, and the longest `for` that a run reaches is another minute.
AFTERMATH_S = 90.0
NOTIFICATION_S = 24.0  # a dead region is notified within this time, also by the last edge in turn
TAKEN_OUT = frozenset({Action.DRAIN, Action.FORCE_DOWN, Action.DEPLOY_NODES})


def resolved_follows_firing(_: Scenario, trace: Trace) -> Iterator[str]:
    """A receiver never gets "resolved" for an alert that it hasn't heard of."""
    fired = set()
    for notification in trace.notifications:
        if notification.status == "firing":
            fired.add(notification.fingerprint)
        elif notification.fingerprint not in fired:
            yield f"never fired: {notification}"


def nothing_is_resolved_while_its_fault_lasts(scenario: Scenario, trace: Trace) -> Iterator[str]:
    """An alert about a dead region, node, server or store is not resolved before it is back.

    Its page may become a ticket, for example when other servers of the pool have returned.
    """
    for notification in trace.notifications:
        if notification.status != "resolved" or notification.text.endswith("as a ticket"):
            continue
        for step in scenario.steps:
            lasts = step.at_s + DETECTION_S < notification.at_s < step.until_s
            if lasts and step.action in FATAL and _is_about(scenario, notification, step):
                yield f"resolved during '{step}': {notification}"


def _is_about(scenario: Scenario, notification: Notification, death: Step) -> bool:
    topology = scenario.topology
    hosts = topology.expand(death.host)
    subject = notification.subject
    match notification.rule:
        case "region_down":
            # An operator who takes a dead region out ends its incident: see docs/howto/alerts.md.
            is_excused = any(
                step.host == subject and step.action in TAKEN_OUT and step.at_s < notification.at_s
                for step in scenario.steps
            )
            return hosts == topology.expand(subject) and not is_excused
        case "node_unreachable" | "name_server_unreachable":
            return subject.replace("/", "-") in hosts
        case "servers_down":
            return death.host in topology.servers_of(subject.partition("/")[0])
        case "store_unreachable":
            return death.host in topology.stores
    return False


def nothing_fires_again_without_a_fault(scenario: Scenario, trace: Trace) -> Iterator[str]:
    """An alert that was resolved fires again only during a fault, or soon after it."""
    resolved = set()
    for notification in trace.notifications:
        if notification.status == "resolved":
            resolved.add(notification.fingerprint)
            continue
        recently = notification.at_s - AFTERMATH_S, notification.at_s
        has_cause = any(
            step.overlaps(*recently) and step.action is not Action.RESTART
            for step in scenario.steps
        )
        if notification.fingerprint in resolved and not has_cause:
            yield f"fired again: {notification}"


def dead_regions_are_notified(scenario: Scenario, trace: Trace) -> Iterator[str]:
    """If a healthy edge sends the clients of a dead region elsewhere, `region_down` is firing."""
    topology = scenario.topology
    for death in scenario.steps:
        if death.action not in FATAL or death.host != "dublin":  # where Berlin's clients go
            continue
        if any(
            step is not death
            and step.at_s < death.until_s
            and (not step.hosts or any(map(_may_interfere, map(topology.region_of, step.hosts))))
            for step in scenario.steps
        ):
            continue
        for answer in trace.answers:
            due_s = death.at_s + stall_s(death.action) + NOTIFICATION_S
            is_due = due_s < answer.at_s < death.until_s
            has_moved = (answer.service, answer.client) == (NEAREST, "berlin") and (
                death.host not in answer.regions
            )
            if is_due and has_moved and not _is_firing(trace, death.host, answer.at_s):
                yield f"no alert during '{death}': {answer}"


def _may_interfere(region: str) -> bool:
    """Return whether a step in this region, or at an edge or the store for "", may hide it."""
    return region in {"", "dublin"}


def _is_firing(trace: Trace, region: str, at_s: float) -> bool:
    statuses = [
        notification.status
        for notification in trace.notifications
        if (notification.rule, notification.subject) == ("region_down", region)
        and notification.at_s <= at_s
    ]
    return statuses[-1:] == ["firing"]


INVARIANTS = (
    resolved_follows_firing,
    nothing_is_resolved_while_its_fault_lasts,
    nothing_fires_again_without_a_fault,
    dead_regions_are_notified,
)
