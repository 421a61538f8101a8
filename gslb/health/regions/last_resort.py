"""Chooses the regions that answer for a service if none is usable.

The result is `Status.last_resort`. In order of preference:

1. The regions that still answer some probes of this node: a region that loses many packets is
   better than a dead one.
2. The regions that answer but have no servers, if another one is silent: their servers may only be
   waiting for a database to fail over, and a client gets an error at once instead of a timeout.
3. With `when_all_down: last_good`, the regions that were up last (see uptimes.py).

If there are none of any kind, the steering engine follows `when_all_down`. A region that an
operator has forced down is never chosen, and a drained one only if no other is as good. The regions
inside a fence have their own entry, because its clients can't use the others.

For example, three regions are down, and last passed a probe 1 s, 3 s and 8 s ago. The first two are
chosen, and the third is too far behind them. After 10 s more without an answer, none counts as
answering.
"""

import math
from collections.abc import Collection, Iterable, Iterator, Mapping
from operator import attrgetter

from gslb.health.regions.region_view import RegionHealth, RegionObservation
from gslb.model import RegionStatus, Service, State, Status, WhenAllDown

# A region counts as dead if its last answer is this much older than another region's. This allows
# for two lost probes.
BEHIND_S = 3.0
# All regions count as dead if none has answered for this long. A busy node may send no probes for
# several seconds.
SILENT_S = 10.0

# For each service, the regions inside each fence by their key.
Fences = Mapping[str, Mapping[str, frozenset[str]]]
_name_of = attrgetter("name")


def last_resort(
    services: Iterable[Service],
    status: Status,
    health: RegionHealth,
    now: float,
    fences: Fences | None = None,
) -> dict[str, tuple[str, ...]]:
    """Return the regions of last resort, for the services that have no usable region.

    The keys are names of services, or the keys of `fences`.
    """
    # The last known states of an isolated node expire, unless an override has set them.
    expired = health.isolated and now - health.uptimes.seen_at >= health.options.grace_period_s
    fences = fences or {}
    # This runs four times a second, so first leave out the services with a region that all can use.
    unusable = {
        key.rpartition("@")[2]
        for key, region in (*status.regions.items(), *status.services.items())
        if not _is_usable(region, expired=expired)
    }
    at_risk = [
        service
        for service in (services if unusable else ())
        if fences.get(service.name) or unusable.issuperset(map(_name_of, service.regions))
    ]
    chosen = {}
    for service, key, regions in _failover_groups(at_risk, fences):
        if any(_is_usable(status.of(service.name, name), expired=expired) for name in regions):
            continue
        forced = {name: one.forced for name in regions if (one := status.of(service.name, name))}
        names = [name for name in regions if forced[name] is not State.DOWN]
        answering = _answering_regions(names, health, now)
        answering = tuple(name for name in answering if not forced[name]) or answering
        if service.when_all_down is WhenAllDown.PRIMARY:
            answering = answering[:1]
        elif service.when_all_down is WhenAllDown.LAST_GOOD:
            answering = answering or health.uptimes.good_before_fall(names)
        if answering and service.when_all_down is not WhenAllDown.FALLBACK:
            chosen[key] = answering
    return chosen


def _failover_groups(
    services: Iterable[Service], fences: Fences
) -> Iterator[tuple[Service, str, list[str]]]:
    """Yield each set of regions among which clients fail over, with its service and key."""
    for service in services:
        names = [region.name for region in service.regions]
        yield service, service.name, names
        for key, group in fences.get(service.name, {}).items():
            yield service, key, [name for name in names if name in group]


def _is_usable(region: RegionStatus | None, *, expired: bool) -> bool:
    return region is None or (
        region.state is not State.DOWN and (bool(region.forced) or not expired)
    )


def _answering_regions(names: Collection[str], health: RegionHealth, now: float) -> tuple[str, ...]:
    """Return the regions that answer some probes, if possible only those with servers."""
    times = {}
    for name in names:
        observation = health.observations.get(name)
        if observation is not None and observation.last.answered_at is not None:
            times[name] = min(now, observation.last.answered_at + _grace_s(observation))
    newest = max(times.values(), default=-math.inf)
    if now - newest > SILENT_S:
        return ()
    answering = tuple(name for name, at in times.items() if newest - at <= BEHIND_S)
    with_servers = tuple(name for name in answering if name not in health.without_servers)
    if with_servers or len(answering) == len(names):
        return with_servers
    return answering


def _grace_s(observation: RegionObservation) -> float:
    """Return for how long a region's last answer counts as new; 0 at the default interval.

    A region that is probed once a minute isn't silent in between: nobody has asked it. So unless it
    is known to be dead, it falls behind the others only when its next answer is overdue.
    """
    is_alive = observation.ok or observation.tracker.state is State.UP
    return max(0.0, observation.round_s - BEHIND_S) if is_alive else 0.0
