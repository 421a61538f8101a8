"""Overrides that may be forgotten, keep up something unhealthy, or wait for an operator."""

import shlex
from collections.abc import Iterable, Iterator, Mapping, Sequence
from datetime import UTC, datetime

from gslb.common.text import quoted, some_names
from gslb.control.overrides.manual_failback import HoldIndex
from gslb.control.overrides.models import LostPool
from gslb.health.overrides import (
    ForceUp,
    Hold,
    Override,
    StateOverride,
    TakeOut,
    Weight,
    is_automatic,
    requested_state,
)
from gslb.model import OverrideTarget, Service, State, Status, service_key
from gslb.model.problems import Aspect, Problem, Subject

FORGOTTEN_AFTER_S = 86_400
_EFFECTS = {State.DRAINING: "is drained", State.UP: "is forced up", State.DOWN: "is forced down"}
# Another edge's hold can arrive before this edge sees the failure that has caused it.
HOLD_SETTLED_MS = 10_000


def forgotten_overrides(
    active: Iterable[Override], now_ms: int, unix_s: float
) -> Iterator[Problem]:
    """Report each target with overrides that have no expiry and are older than a day.

    Holds are reported at once, by the function `failback_pending`.

    Args:
        active: The active overrides.
        now_ms: The time on the node's clock.
        unix_s: The same moment as Unix time.
    """
    reasons: dict[str, list[str]] = {}
    descriptions: dict[str, list[str]] = {}
    for override in active:
        if override.expires_ms or is_automatic(override):
            continue
        if isinstance(override, StateOverride):
            effect = _EFFECTS[requested_state(override)]
        elif isinstance(override, Weight) and override.factor != 1.0:
            effect = f"has weight {override.percent:g} %"
        else:
            continue
        age_s = (now_ms - override.since_ms) / 1000
        if age_s >= FORGOTTEN_AFTER_S:
            by = f", by {quoted(override.author)}" if override.author else ""
            description = f"{effect} since {_format_date(unix_s - age_s, unix_s)}{by}"
            descriptions.setdefault(override.target, []).append(description)
            if override.reason:
                reasons.setdefault(override.target, []).append(quoted(override.reason))
    for target, texts in descriptions.items():
        subject = Subject.of_target(target, aspect=Aspect.FORGOTTEN)
        headline = f"{target} {', and '.join(texts)}"
        yield Problem("override_stale", subject, headline, tuple(reasons.get(target, ())))


def _format_date(then_s: float, now_s: float) -> str:
    then = datetime.fromtimestamp(then_s, UTC)
    now = datetime.fromtimestamp(now_s, UTC)
    day = "yesterday" if (now.date() - then.date()).days == 1 else f"{then:%Y-%m-%d}"
    return f"{day} {then:%H:%M} UTC"


def forced_up(failing: Iterable[tuple[Override, str, str]]) -> Iterator[Problem]:
    """Report each override that keeps something up although its health check fails.

    Args:
        failing: For each region or server that has an override and whose check fails: the
            override, the name of the region or server, and the error of the check.
    """
    by_target: dict[str, tuple[Override, dict[str, str]]] = {}
    for override, name, error in failing:
        if isinstance(override, ForceUp):
            _, errors = by_target.setdefault(override.target, (override, {}))
            errors[name] = error
    for target, (override, errors) in by_target.items():
        name, error = next(iter(errors.items()))
        by = f" by {quoted(override.author)}" if override.author else ""
        if len(errors) == 1:
            headline = f"{name} is forced up{by}, but its check fails"
        else:
            names = some_names(errors)
            headline = f"{target} is forced up{by}, but the checks of {names} fail"
        # Only this subject has no aspect, so only this problem continues a `region_down` alert.
        yield Problem("override_stale", Subject.of_target(target), headline, (error,))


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


def both_served(hold: Hold, others: Sequence[str]) -> Problem:
    """Page because a held region went on serving, while these other regions had clients, too."""
    region = hold.parsed_target.region
    subject = Subject.of_target(hold.target, aspect="split")
    headline = (
        f"Both {region} and {some_names(others)} have served clients, so their data may differ"
    )
    details = (
        f"{region} is held, but has served since then, and the standby may lack those writes",
        "compare the data before you overwrite either side",
        f"`gslb drain {shlex.quote(hold.target)}` ends this alert",
    )
    return Problem("region_held", subject, headline, details)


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


def never_reached_regions(keys: Iterable[str]) -> Iterator[Problem]:
    """Report the regions of these `service@region`, which keep their clients until somebody acts."""
    for region in sorted({OverrideTarget.parse(key).region for key in keys}):
        headline = f"Clients stay in {region}, although it can't be reached"
        details = (
            "it hasn't answered since the start of {nodes}, so the link may not be open yet",
            f"if the region is lost, run `gslb drain {region}` on that host",
        )
        yield Problem(
            "mass_failure", Subject(region=region, aspect=Aspect.START), headline, details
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
