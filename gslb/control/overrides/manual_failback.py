"""The rules of `failback: manual`: once a region's clients were sent elsewhere, it gets none.

A region is **held** while it has a manual failback for a service, and an override moves its clients:
a Hold, a drain, `force down` or a weight of 0. `Status.held` lists these regions, and no client gets
one of them while there is a choice (see `without_held` in steering/restrictions.py). That includes
clients with a session: see `pairs_without_sessions`.

An edge sets a Hold in the same evaluation in which it moves the clients, and not when the
region recovers. By then, the edge may have restarted, or another one may have noticed first.

Until the failure has lasted for the service's `failover_delay`, nothing moves: see failover_delay.py.
A hold from a network partition may turn out to be needless: see provisional_holds.py.

A region without clients isn't held: neither an idle standby, nor one whose clients had nowhere to go.
So the region that served last is normally one that isn't held. The clients of a new service count as
those of its primary, even if that isn't up yet: what they write to the standby is missing there, too.
For the same reason, a standby is held if it is lost when its turn comes, and the next one takes over.
But an edge that learns of a move when a partition ends still has its view from the partition. It gives
the standby some time, since that has probably had the clients all along.

Rule 34 lets only one side take writes. It has two exceptions:

- A region's only node can't learn of a hold without Redis. It forwards requests anyway, but only while
  the edges' probes find it without servers, and only after that has lasted for the whole
  `failover_delay`. See `Status.forwards_without_hold`.
- With `gslb drain --sessions-until`, the operator lets the sessions stay. After any other drain, the
  primary forwards even sticky sessions and queued requests, and ends its long connections.
"""

import math
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from itertools import product
from typing import NamedTuple

from gslb.control.overrides.failover_delay import FailureTimer
from gslb.health.overrides import (
    Drain,
    Override,
    OverrideIndex,
    StateOverride,
    TakeOut,
    Weight,
    states_in,
    stops_clients,
    weights_in,
)
from gslb.health.precedence import combine
from gslb.model import (
    Candidate,
    Client,
    OverrideTarget,
    Policy,
    Region,
    RegionStatus,
    Service,
    State,
    Status,
    service_key,
)
from gslb.steering.engine import Ranking
from gslb.steering.policies.failover import Failover
from gslb.steering.policies.fence import Fence
from gslb.steering.policies.tiers import Tiers
from gslb.steering.restrictions import fenced_groups, has_manual_failback
from gslb.steering.traffic_weight import traffic_weight_of

# After a time in which no region could serve, the clients stay where they were for this long.
# Otherwise chance would decide which region is held after they have all restarted or failed together.
RETURN_TOGETHER_S = 10.0
# A region that reports that it drains counts as lost after this time. If an operator has drained
# it, the override arrives by then, and must not be replaced.
SELF_DRAIN_S = 5.0
# Nodes that notice the same loss do so within this time of each other.
SAME_LOSS_MS = 15_000


def is_lost(status: RegionStatus | None) -> bool:
    """Whether a region can't take clients for a reason of its own, and not by an override."""
    return status is not None and not status.forced and status.state in {State.DOWN, State.DRAINING}


# The effects of a hold


class HoldIndex:
    """Finds the override that holds a region, among all active ones."""

    def __init__(self, active: Sequence[Override]) -> None:
        self._states = OverrideIndex(states_in(active))
        self._weights = OverrideIndex(weights_in(active))

    def of(self, service: str, region: str) -> StateOverride | Weight | None:
        """Return the override that moves all clients of a service out of a region, if any."""
        weights = map(self._weights.latest, (service_key(service, region), region))
        overrides = self._states.of_service(service, region), *weights
        return next((one for one in overrides if one and stops_clients(one)), None)


def held_regions(
    services: Mapping[str, Service], active: Sequence[Override]
) -> dict[str, tuple[str, ...]]:
    """Return `Status.held`, without region names, given the active overrides."""
    if not active:
        return {}
    index = HoldIndex(active)
    held = {}
    for service in filter(has_manual_failback, services.values()):
        if service.home:
            continue
        if names := tuple(_held_in_order(service, index)):
            held[service.name] = names
    return held


def _held_in_order(service: Service, index: HoldIndex) -> Iterator[str]:
    """Yield the held regions of a service, in the order in which their clients have left."""
    overrides = {
        region.name: override
        for region in service.regions
        if (override := index.of(service.name, region.name))
    }
    stamps = {
        name: (one.hold_stamp if isinstance(one, TakeOut) else None) or one.stamp
        for name, one in overrides.items()
    }
    for name in filter(service.has_manual_failback_in, sorted(stamps, key=stamps.__getitem__)):
        # A standby that had no clients when it got the weight 0 is still the last resort.
        left_before = [other for other in stamps if stamps[other] < stamps[name]]
        if not isinstance(overrides[name], Weight) or name in usual_regions(service, left_before):
            yield name


def pairs_without_sessions(
    held: Mapping[str, Sequence[str]], active: Sequence[Override]
) -> set[str]:
    """Return each held `service@region`, unless its drain has `--sessions-until`.

    New clients write to the standby, so whatever an old session wrote here would be lost.
    """
    index = HoldIndex(active)
    holds = {service_key(name, one): index.of(name, one) for name in held for one in held[name]}
    return {
        key
        for key, hold in holds.items()
        if not (isinstance(hold, Drain) and hold.sessions_until_ms > hold.since_ms)
    }


def stopped_pairs(
    services: Iterable[Service], active: Sequence[Override]
) -> dict[str, StateOverride | Weight]:
    """Return the override of each `service@region` whose clients are moved by one."""
    index = HoldIndex(active)
    return {
        service_key(service.name, region.name): override
        for service in (services if active else ())
        for region in service.regions
        if (override := index.of(service.name, region.name))
    }


# When a hold begins


@dataclass(slots=True)
class ServingRegions:
    """Follows which regions have the clients of each service with a manual failback, at one edge.

    Call `observe` with each new Status, before that is published.

    Attributes:
        by_service: The regions that have clients, or had them last. It must survive a restart.
        last_resort: The services whose clients must stay with these regions although they are down.
        failovers_in_s: See Status.
        undecided: The `service@region` of `by_service` whose state is unknown. They keep their
            clients for the delay, so that a standby that answers sooner doesn't get them. Those
            that are `never_reached` keep them without a limit. It also has the standbys whose loss
            may be out of date.
    """

    by_service: dict[str, tuple[str, ...]] = field(default_factory=dict)
    last_resort: dict[str, tuple[str, ...]] = field(default_factory=dict)
    failovers_in_s: dict[str, int] = field(default_factory=dict)
    undecided: set[str] = field(default_factory=set)
    _timers: dict[str, FailureTimer] = field(default_factory=dict)  # by `service@region`
    # The `service@region` of `by_service` whose clients may be elsewhere already. They get no delay,
    # because that would bring the clients back.
    _vacated: set[str] = field(default_factory=set)
    _unserved_at: dict[str, float] = field(default_factory=dict)  # by service
    _draining_since: dict[str, float] = field(default_factory=dict)  # by `service@region`
    _undecided_until: dict[str, float] = field(default_factory=dict)  # by `service@region`
    _doubted_until: dict[str, float] = field(default_factory=dict)  # likewise: see `_doubt_losses`

    def restore(self, by_service: Mapping[str, Sequence[str]], now: float) -> None:
        """Restore `by_service`. The regions may be starting together with this edge."""
        self.by_service = {service: tuple(names) for service, names in by_service.items()}
        self._unserved_at = dict.fromkeys(by_service, now)

    def begin(self, service: Service) -> None:
        """Begin to follow a service that is new to this edge. Its primary may still be starting.

        If several regions share the clients, one that starts late just joins the others.
        """
        if len(usual := usual_regions(service, held=())) == 1:
            self.by_service.setdefault(service.name, usual)

    def forget(self, services: Iterable[Service], status: Status) -> None:
        """Let the Status say who has the clients, because the cluster has gone on without this edge.

        While no region is up, it says nothing.
        """
        self.by_service = {
            service.name: self.by_service[service.name]
            for service in services
            if service.name in self.by_service
            and State.UP not in regions_with_clients(service, service.regions, status).values()
        }
        self._unserved_at = {}

    def adopt(self, service: Service) -> None:
        """Begin to follow a running service, whose usual regions may have lost their clients."""
        self.by_service[service.name] = usual_regions(service, held=())
        self._vacated.update(service_key(service.name, name) for name in service.region_names)

    def learn(self, delayed: Iterable[str]) -> None:
        """Note the `service@region` that keep their clients at another edge, although they fail.

        An edge that starts during the delay would otherwise take them for regions without clients.
        """
        for target in map(OverrideTarget.parse, delayed):
            names = self.by_service.get(target.service, ())
            if target.region not in names:
                self.by_service[target.service] = (*names, target.region)

    def observe(
        self,
        services: Collection[Service],
        status: Status,
        failing_since: Mapping[str, float],
        now: float,
        *,
        is_isolated: bool,
        expiring: Collection[str] = (),
        never_reached: Collection[str] = (),
        missed: Collection[str] = (),
    ) -> list[str]:
        """Return the regions and `service@region` to hold, because this Status moves their clients.

        Args:
            services: Those with a manual failback, without region names.
            status: With all overrides and `held`, but without patience.
            failing_since: For each lost `service@region` that still fails, when that began.
            now: The time in seconds.
            is_isolated: This edge reaches no region, so the states are only the last known ones.
            expiring: The `service@region` whose override expires. They are held if they are down then.
            never_reached: The lost `service@region` that this edge hasn't seen fail. They keep their clients.
            missed: The `service@region` whose override was set while a node was silent here.
        """
        self._draining_since = {
            key: self._draining_since.get(key, now) for key in self._self_draining(services, status)
        }
        status = _with_patience(status, never_reached)
        failing_since = {key: at for key, at in failing_since.items() if key not in never_reached}
        self._count_down(services, status, failing_since, now)
        self._undecided_until = {
            key: self._undecided_until.get(key, now + max(delay_s, RETURN_TOGETHER_S))
            for key, delay_s in self._unknown(services, status)
        }
        self.undecided = {key for key, until in self._undecided_until.items() if now < until}
        self._doubt_losses(services, status, missed, now)
        self.undecided.update(never_reached, self._doubted_until)
        status = _with_patience(status, self.undecided)
        kept = _with_patience(status, self.failovers_in_s)
        before, self.by_service = self.by_service, {}
        self.last_resort = {}
        targets = []
        for service in services:
            held = status.held.get(service.name, ())
            regions = [region for region in service.regions if region.name not in held]
            had_clients = before.get(service.name, ())
            served = [region for region in regions if region.name in had_clients]
            lost = [region for region in served if is_lost(status.of(service.name, region.name))]
            takers = {} if is_isolated else regions_with_clients(service, regions, status)

            if served and not takers:
                self._unserved_at[service.name] = now
            is_returning = now - self._unserved_at.get(service.name, -math.inf) < RETURN_TOGETHER_S
            if not takers or (lost and is_returning):
                names = tuple(region.name for region in served)
                if lost:
                    self.last_resort[service.name] = names
                for region in lost:
                    self.failovers_in_s.pop(service_key(service.name, region.name), None)
            else:
                takers = regions_with_clients(service, regions, kept) if lost else takers
                # A standby that is unknown was perhaps never up.
                names = tuple(
                    region.name
                    for region, state in takers.items()
                    if state is not State.UNKNOWN or region in served
                )
                for region in lost:
                    key = service_key(service.name, region.name)
                    if key in self.failovers_in_s:
                        continue
                    if now - self._draining_since.get(key, -math.inf) < SELF_DRAIN_S:
                        names += (region.name,)
                    elif service.has_manual_failback_in(region.name):
                        targets.append(region.name if self._leaves_whole(region, status) else key)
                if had_clients and names and set(had_clients).isdisjoint(names):
                    others = [region for region in regions if region not in served]
                    targets += _passed_over(service, others, status, names)
            names += tuple(
                name
                for name in held
                if name in had_clients and service_key(service.name, name) in expiring
            )
            if names:
                self.by_service[service.name] = names
        return list(dict.fromkeys(targets))

    def _count_down(
        self,
        services: Iterable[Service],
        status: Status,
        failing_since: Mapping[str, float],
        now: float,
    ) -> None:
        """Update `failovers_in_s`. The failures of a region without clients don't count."""
        timers, self._timers = self._timers, {}
        vacated, self._vacated = self._vacated, set()
        self.failovers_in_s = {}
        for service in services:
            serving = self.by_service.get(service.name, ())
            for region in filter(service.has_manual_failback_in, serving):
                key = service_key(service.name, region)
                has_failed = is_lost(status.of(service.name, region))
                if region in status.held.get(service.name, ()) or (has_failed and key in vacated):
                    self._vacated.add(key)
                    continue
                timer = self._timers[key] = timers.get(key) or FailureTimer()
                timer.observe(failing_since.get(key), service.failover_delay_s, now)
                left_s = service.failover_delay_s - timer.failed_s(now)
                if has_failed and left_s > 0:
                    self.failovers_in_s[key] = math.ceil(left_s)

    def _unknown(self, services: Iterable[Service], status: Status) -> Iterator[tuple[str, float]]:
        """Yield each `service@region` that would lose its clients unseen, with its delay."""
        for service in services:
            health = {name: status.of(service.name, name) for name in service.region_names}
            states = {name: each.state for name, each in health.items() if each is not None}
            for name in self.by_service.get(service.name, ()):
                is_outranked = states.get(name) is State.UNKNOWN and State.UP in states.values()
                if is_outranked and service.has_manual_failback_in(name):
                    yield service_key(service.name, name), service.failover_delay_s

    def _doubt_losses(
        self, services: Iterable[Service], status: Status, missed: Collection[str], now: float
    ) -> None:
        """Wait for the lost standbys whose turn has come while this edge was cut off."""
        for service in services if missed else ():
            held = status.held.get(service.name, ())
            had_clients = self.by_service.get(service.name, ())
            if not had_clients or not all(
                name in held and service_key(service.name, name) in missed for name in had_clients
            ):
                continue
            regions = [region for region in service.regions if region.name not in held]
            if takers := [one.name for one in regions_with_clients(service, regions, status)]:
                for key in _passed_over(service, regions, status, takers):
                    self._doubted_until.setdefault(key, now + RETURN_TOGETHER_S)
                    self._vacated.add(key)  # no `failover_delay` follows
        for key, until in list(self._doubted_until.items()):
            target = OverrideTarget.parse(key)
            if now >= until or not is_lost(status.of(target.service, target.region)):
                del self._doubted_until[key]

    def _leaves_whole(self, region: Region, status: Status) -> bool:
        """Whether to hold a region for all services. That must not cut the delay of any short."""
        if not math.isinf(region.failback_s) or not is_lost(status.regions.get(region.name)):
            return False
        return all(OverrideTarget.parse(key).region != region.name for key in self.failovers_in_s)

    def _self_draining(self, services: Iterable[Service], status: Status) -> Iterator[str]:
        for service in services:
            for name in self.by_service.get(service.name, ()):
                health = status.of(service.name, name)
                if health is not None and health.state is State.DRAINING and not health.forced:
                    yield service_key(service.name, name)


def _with_patience(status: Status, keys: Iterable[str]) -> Status:
    """Return the Status in which these `service@region` keep their clients. No override decides them."""
    services = dict(status.services)
    for target in map(OverrideTarget.parse, keys):
        if health := status.of(target.service, target.region):
            services[str(target)] = combine(health, None, 0, is_patient=True)
    return replace(status, services=services)


def usual_regions(service: Service, held: Collection[str]) -> tuple[str, ...]:
    """Return the regions that have the clients of a service while none fails."""
    all_up = Status(regions={one.name: RegionStatus(State.UP) for one in service.regions})
    regions = (region for region in service.regions if region.name not in held)
    return tuple(region.name for region in regions_with_clients(service, regions, all_up))


def standbys_of(service: Service, status: Status) -> frozenset[str]:
    """Return an entry of `Status.standbys`. It is empty while a usual region can't have clients."""
    held = status.held.get(service.name, ())
    weightless = [
        name
        for name in filter(service.has_manual_failback_in, service.region_names)
        if (health := status.of(service.name, name)) and not health.traffic_weight.weight.value
    ]
    usual = usual_regions(service, (*held, *weightless)) or usual_regions(service, held)
    for health in filter(None, (status.of(service.name, name) for name in usual)):
        if health.state in {State.DOWN, State.DRAINING} or not health.traffic_weight.weight.value:
            return frozenset()
    return service.region_names.difference(usual, held)


def is_idle_standby(region: str, status: Status, service: Service) -> bool:
    """Whether a region is a standby, and the regions that have the clients keep all of them."""
    standbys = standbys_of(service, status)
    active = service.region_names.difference(standbys, status.held.get(service.name, ()))
    weights = (traffic_weight_of(service, name, status).in_dns for name in active)
    return region in standbys and all(weight >= 1.0 for weight in weights)


def _passed_over(
    service: Service, regions: Sequence[Region], status: Status, takers: Collection[str]
) -> Iterator[str]:
    """Yield each lost `service@region` that would take all clients from `takers` if it recovered."""
    for region in regions:
        health = status.of(service.name, region.name)
        if is_lost(health) and service.has_manual_failback_in(region.name):
            key = service_key(service.name, region.name)
            recovered = regions_with_clients(service, regions, _with_patience(status, [key]))
            if not any(one.name in takers for one in recovered):
                yield key


def regions_with_clients(
    service: Service, regions: Iterable[Region], status: Status
) -> dict[Region, State]:
    """Return those of `regions` that aren't lost and get clients of the service, with states."""
    health = {region: status.of(service.name, region.name) for region in regions}
    usable = {
        region: each
        for region, each in health.items()
        if each is not None and each.state is not State.DOWN and not is_lost(each)
    }
    pool = [region for region, each in usable.items() if each.state is not State.DRAINING]
    pool = (
        [region for region in pool if usable[region].traffic_weight.weight.value]
        or pool
        or [*usable]
    )
    takers: dict[Region, State] = {}
    groups = {frozenset(region.name for region in pool), *fenced_groups(service)}
    for chain, group in product((service.chain, *service.chains_by_location.values()), groups):
        ranking = tuple(Candidate(one, usable[one].state) for one in pool if one.name in group)
        if ranking and not service.takes_claims:
            ranking = _without_standbys(chain, ranking)
        takers |= {candidate.region: candidate.state for candidate in ranking}
    return {region: takers[region] for region in pool if region in takers}


def _without_standbys(chain: Iterable[Policy], ranking: Ranking) -> Ranking:
    """Only `tiers` and `failover` treat all clients alike, and so make a region a standby."""
    for policy in chain:
        if isinstance(policy, (Tiers, Failover)):
            ranking = policy.apply(ranking, None, Client(0)).candidates
        elif not isinstance(policy, Fence):
            return ranking
    return (min(ranking, key=lambda candidate: candidate.state is State.UNKNOWN),)


# Whether one edge's hold applies to the whole cluster


@dataclass(slots=True)
class UnprovenLoss:
    """The loss of a region that only this edge has seen. Its own uplink may have failed instead.

    No client was then sent elsewhere, since none has reached the edge.

    Attributes:
        clients: How many answers, transfers and requests the edge had counted at the loss.
        reached_at: When that number first grew.
    """

    clients: int
    reached_at: float = math.inf

    def is_proven(self, clients: int, failed_probe_at: float, now: float) -> bool:
        """Return whether clients have reached the edge while it didn't reach the region.

        Clients also return with the uplink, before the region is up again. So a probe must have
        failed that was sent after the first of them came.
        """
        if clients != self.clients:
            self.reached_at = min(self.reached_at, now)
        return failed_probe_at > self.reached_at


class Witness(NamedTuple):
    """Another node that an edge hears.

    Attributes:
        changed_ms: When it started, or last saw a region lost or return, on this edge's clock; None
            if it doesn't tell.
    """

    is_edge: bool
    changed_ms: int | None


def is_confirmed(since_ms: int, witnesses: Collection[Witness], *, is_over: bool) -> bool | None:
    """Return whether a loss that an edge has seen counts for all nodes; None if it is too early.

    An edge that hears nobody can't tell whether the other sites have lost power, or whether it is
    cut off itself. So it keeps its hold to itself until it knows. It was cut off alone if all other
    nodes ran without noticing anything, and another edge kept the clients where they were.

    Args:
        since_ms: When the loss began.
        witnesses: The nodes that it hears now.
        is_over: The region is up again at this edge, which has had time to hear all nodes.
    """
    changes_ms = (witness.changed_ms for witness in witnesses)
    if any(at_ms is None or at_ms >= since_ms - SAME_LOSS_MS for at_ms in changes_ms):
        return True
    if witnesses and is_over:
        return not any(witness.is_edge for witness in witnesses)
    return None
