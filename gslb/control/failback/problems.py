"""Holds that wait for an operator, and losses on which only an operator can decide."""

import shlex
from collections.abc import Iterable, Iterator, Mapping, Sequence

from gslb.common.text import some_names
from gslb.control.failback.models import LostPool
from gslb.control.failback.proof import Doubt
from gslb.control.overrides.holds import HoldIndex
from gslb.health.overrides.kinds import Hold, Override, TakeOut, Weight
from gslb.model import OverrideTarget, Service, State, Status, service_key
from gslb.model.problems import Aspect, Problem, Subject
from gslb.steering.standbys import is_lost

# Another edge's hold can arrive before this edge sees the failure that has caused it.
HOLD_SETTLED_MS = 10_000


def new_holds(active: Sequence[Override]) -> Iterator[Problem]:
    """Page once for each region with holds, until an operator removes or takes over the hold."""
    drained = {one.target for one in active if isinstance(one, TakeOut)}
    by_region: dict[str, list[str]] = {}
    for hold in active:
        if isinstance(hold, Hold) and hold.parsed_target.region not in drained:
            by_region.setdefault(hold.parsed_target.region, []).append(hold.target)
    for region, targets in by_region.items():
        target = shlex.quote(targets[0]) if len(targets) == 1 else region
        headline = f"The clients of {region} were moved, and await a manual failback"
        details = (
            "make sure that the standby accepts writes",
            f"`gslb drain {target}` ends this alert",
            f"when the data is copied back, `gslb undrain {target}` returns the clients",
        )
        yield Problem("region_held", Subject(region=region), headline, details)


def partly_served(
    lost: Mapping[tuple[str, str], LostPool],
    serving: Mapping[str, Sequence[str]],
    services: Iterable[Service],
) -> Iterator[Problem]:
    """Page for a service that has routes without servers, but not enough of them to fail over."""
    for service in services:
        for region in filter(service.has_manual_failback_in, serving.get(service.name, ())):
            row = lost.get((service.name, region))
            if row is None or row.is_last:
                continue
            target = shlex.quote(service_key(service.name, region))
            subject = Subject(service=service.name, region=region, aspect="pools")
            headline = f"Service {service.name} has lost its pool {row.pool} in {region}"
            details = (
                "its other pools work, so its clients stay",
                f"to move them until a manual failback, run: gslb override force down {target}",
            )
            yield Problem("service_down", subject, headline, details, "page")


def failback_pending(active: Iterable[Override], status: Status, now_ms: int) -> Iterator[Problem]:
    """Report what has recovered, and stays drained until an operator ends its hold."""
    for override in active:
        health = status.of(override.parsed_target.service, override.parsed_target.region)
        is_settled = isinstance(override, Hold) and now_ms - override.since_ms >= HOLD_SETTLED_MS
        if is_settled and (health is None or health.state is not State.DOWN):
            subject = Subject.of_target(override.target, aspect=Aspect.FAILBACK)
            headline = f"{override.target} passes its checks, but is held for manual failback"
            remedy = "undrain it only when its data is up to date"
            yield Problem("override_stale", subject, headline, (remedy,))


def unproven_losses(doubts: Mapping[str, Doubt], status: Status) -> Iterator[Problem]:
    """Page once for each region that keeps its clients, given the doubt of each `service@region`."""
    by_region: dict[str, list[str]] = {}
    for key in sorted(doubts):
        by_region.setdefault(OverrideTarget.parse(key).region, []).append(key)
    for region, keys in by_region.items():
        doubt = doubts[keys[0]]
        is_whole = len(keys) > 1 or is_lost(status.regions.get(region))
        target = region if is_whole else shlex.quote(keys[0])
        headline = f"Nothing fails over from {target}, because its loss isn't proven"
        details = (
            f"at {{nodes}} it is down, but {doubt.text}",
            f"if clients can't reach it either, run `gslb drain {target}` on that edge's host",
        )
        subject = Subject(
            region=region, aspect=Aspect.START if doubt.was_never_reached else "failover"
        )
        yield Problem("mass_failure", subject, headline, details, since=doubt.since)


def holds_unknown(possibly_held: Mapping[str, Sequence[str]]) -> Iterator[Problem]:
    """Page once for each region that a node keeps clients from, because it may have missed a hold."""
    by_region: dict[str, list[str]] = {}
    for service, regions in possibly_held.items():
        for region in regions:
            by_region.setdefault(region, []).append(service)
    for region, names in by_region.items():
        headline = f"The clients of {some_names(names)} are refused, because {region} may be held"
        details = (
            "after a restart, {nodes} can't ask the other nodes whether the clients were moved",
            "bring back the other site, the link or Redis",
            f"or, if no other region has taken writes, run `gslb undrain {region}` on their host",
            "that also ends any hold that the others have",
            f"if {region} is lost, run `gslb drain {region}` there",
        )
        # The subject belongs to no region, so that `region_down` doesn't hide the problem.
        yield Problem(
            "service_down", Subject(aspect=f"absence {region}"), headline, details, "page"
        )


def only_held_left(
    services: Iterable[Service], active: Sequence[Override], status: Status
) -> Iterator[Problem]:
    """Page if a region could serve but is held, and all other regions of a service are held or down.

    There is one problem for each override that an operator could remove.
    """
    index = HoldIndex(active)
    affected: dict[Override, list[str]] = {}
    for service in services:
        held = status.held.get(service.name)
        if not held or len(service.regions) < 2:
            continue
        health = {region.name: status.of(service.name, region.name) for region in service.regions}
        usable = [name for name, each in health.items() if each and each.state is not State.DOWN]
        if set(usable) <= set(held):
            for name in usable:
                override = index.of(service.name, name)
                if override is not None:
                    affected.setdefault(override, []).append(service.name)
    for hold, names in affected.items():
        target = hold.target
        removal = "override weight {} auto" if isinstance(hold, Weight) else "undrain {}"
        headline = f"All regions of {some_names(names)} are down or held for manual failback"
        details = (
            "clients stay with the one that served last",
            f"if the data of {target} is up to date, run: gslb {removal.format(shlex.quote(target))}",
        )
        # The subject belongs to no region, so that `region_down` doesn't hide the problem.
        subject = Subject(aspect=f"failback {target.replace('@', ' in ')}")
        yield Problem("service_down", subject, headline, details, "page")
