"""Follows which regions have the clients of a service with a manual failback, and begins holds.

Each edge keeps one `ServiceRecord` for each such service, and calls `step` with each new Status
before that is published. So the hold is set in the same evaluation that moves the clients:

    SERVING ──lost──► FAILING ──the delay is over──► UNPROVEN ──proof.py──► HELD ──undrain──► IDLE
       └─────drain──► DRAINED ──another one serves─► TAKEN_OUT ──expiry───► HELD

A region is held only when its clients really go elsewhere, because its data is stale from then on.
So neither an idle standby is held, nor a region whose clients have nowhere to go. But if the first
standby is down when the primary fails, the clients go to the second, and the first is held, too.
Otherwise it would get them when it recovers, without the data that they have written since.

The holds themselves are overrides, which all nodes share (control/overrides/holds.py). The record's
*epoch* is the stamp of the newest override that it has seen for the service. It tells an edge that
starts whether its saved record is still true.
"""

import math
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass, field, replace
from enum import Enum, auto
from typing import NamedTuple

from gslb.common.lww_map import Stamp
from gslb.control.failback.failover_delay import FailureTimer
from gslb.control.failback.proof import SETTLED_S, Doubt, Loss, doubt_after_start, doubt_of
from gslb.control.failback.stops import NO_EPOCH, Orders, Stop
from gslb.control.overrides.holds import is_replaced, would_get_clients
from gslb.model import RegionStatus, Service, State, Status
from gslb.steering.standbys import regions_with_clients

# After a time in which no region could serve, the clients stay where they were for this long.
# Otherwise chance would decide which region is held after they have all restarted or failed together.
RETURN_TOGETHER_S = 10.0
# The shortest failover delay for a region that reports that it is draining. If an operator's drain
# is the cause, that override reaches this edge within this time, and no hold replaces it.
SELF_DRAIN_S = 5.0


class Stage(Enum):
    """The state of one region for one service."""

    IDLE = auto()  # it has no clients
    SERVING = auto()
    UNCHECKED = auto()  # not checked yet; it keeps its clients even if a standby is up first
    FAILING = auto()  # it is lost, and its `failover_delay` runs
    UNPROVEN = auto()  # the delay is over, but the fault may be in this edge's own network
    NEVER_REACHED = auto()  # it is lost, but has never answered this edge (rule 36)
    STRANDED = auto()  # it is lost, and no other region can take its clients
    VACATED = auto()  # its clients left without a hold, as in a drill; it is held if it is lost
    DRAINED = auto()  # an override stops it, but no other region has served its clients yet
    TAKEN_OUT = auto()  # an override has moved its clients, and leaves a hold when it expires
    HELD = auto()


# In these, the region gets its clients although it isn't up: see "patience" in health/precedence.py.
KEPT = frozenset({Stage.UNCHECKED, Stage.FAILING, Stage.UNPROVEN, Stage.NEVER_REACHED})
WITH_CLIENTS = KEPT | {Stage.SERVING, Stage.STRANDED, Stage.DRAINED}


@dataclass(frozen=True, slots=True)
class RegionRecord:
    """One region of a service.

    Attributes:
        timer: Its recent failures, while it has clients.
        left_s: What is left of the delay, while it is FAILING.
        doubt: Why it isn't held, while it is UNPROVEN, NEVER_REACHED or VACATED.
        epoch: `Orders.epoch`, while it is TAKEN_OUT or HELD. If the override ends and this is
            unchanged, it has expired, and the region is held. An undrain would have changed it.
        disputed_at: When another edge last saw it up, while this edge saw it down.
        was_seen_lost: This edge has seen it fail, and not recover. It is saved, so that after a
            restart the edge doesn't mistake the outage for a link that was never open.
    """

    stage: Stage = Stage.IDLE
    timer: FailureTimer = field(default_factory=FailureTimer)
    left_s: float = 0.0
    doubt: Doubt | None = None
    epoch: Stamp | None = None
    disputed_at: float = -math.inf
    was_seen_lost: bool = False


_IDLE = RegionRecord()


@dataclass(frozen=True, slots=True)
class ServiceRecord:
    """One service at one edge.

    Attributes:
        regions: By name. Those that are missing are IDLE.
        is_current: False until the first step after a start, or after the service was added.
        unserved_at: The last time at which no region could serve it.
    """

    regions: Mapping[str, RegionRecord] = field(default_factory=dict)
    epoch: Stamp | None = None
    is_current: bool = False
    unserved_at: float = -math.inf

    def of(self, region: str) -> RegionRecord:
        return self.regions.get(region, _IDLE)

    def in_stages(self, stages: Collection[Stage]) -> tuple[str, ...]:
        return tuple(name for name, one in self.regions.items() if one.stage in stages)


@dataclass(frozen=True, slots=True, kw_only=True)
class Sighting:
    """What an edge sees of one service now. All keys are names of regions.

    Attributes:
        status: With the overrides and `held`. Regions in KEPT stages still have their true states.
        losses: For each region that `is_lost` in that Status.
        never_reached: The regions that haven't answered this edge since its start (rule 36).
        kept_elsewhere: The lost regions to which another edge still sends the clients.
        hears_edge: Whether another edge reports through Redis, so that `kept_elsewhere` is complete.
        is_isolated: This edge reaches no region, so the states are only the last known ones.
    """

    status: Status
    orders: Mapping[str, Orders]
    losses: Mapping[str, Loss] = field(default_factory=dict)
    never_reached: Collection[str] = ()
    kept_elsewhere: Collection[str] = ()
    hears_edge: bool = False
    is_isolated: bool = False


class NewHold(NamedTuple):
    """A region to hold. `continues` is its epoch if an override expires; None after a failure."""

    region: str
    continues: Stamp | None = None


def step(
    service: Service, record: ServiceRecord, seen: Sighting, now: float
) -> tuple[ServiceRecord, list[NewHold]]:
    """Return the next record, and the holds that the caller must set before the clients move."""
    work = _Step(service, record if record.is_current else _caught_up(service, record, seen), seen)
    work.follow_overrides()
    work.time_failures(now)
    work.decide_losses(now)
    work.hand_over(now)
    regions = {name: one for name, one in work.regions.items() if one != _IDLE}
    return ServiceRecord(regions, _epoch(seen), True, work.unserved_at), work.holds


def _epoch(seen: Sighting) -> Stamp:
    return max((orders.epoch for orders in seen.orders.values()), default=NO_EPOCH)


def _caught_up(service: Service, record: ServiceRecord, seen: Sighting) -> ServiceRecord:
    """Correct a record that is new, or was saved before the last change of the overrides.

    The edge then assumes that the first region that isn't held has the clients, even if it isn't up
    yet, so that they can't move to the standby without a hold. It assumes nothing of a service with
    several active regions, since one of these may just be starting late.
    """
    if record.epoch == _epoch(seen):
        return record
    usual = _regions_until_next_hold(service, seen.status, seen.status.held.get(service.name, ()))
    if seen.hears_edge and (saved := record.epoch):
        # A region that was undrained while it is still down has no clients yet. If it does have
        # them, the other edges will say so.
        usual = [one for one in usual if one not in seen.losses or seen.orders[one].epoch <= saved]

    def is_still_true(name: str, one: RegionRecord) -> bool:
        if one.stage is Stage.TAKEN_OUT:
            return name in seen.orders and seen.orders[name].epoch == one.epoch
        return name in usual and one.stage is not Stage.HELD

    regions = {name: one for name, one in record.regions.items() if is_still_true(name, one)}
    if len(usual) == 1:
        regions.setdefault(usual[0], RegionRecord(Stage.SERVING))
    return replace(record, regions=regions)


def _takers(
    service: Service, status: Status, held: Collection[str], kept: Collection[str] = ()
) -> list[str]:
    """Return the regions that get the clients, if those in `kept` count as up."""
    regions = [one for one in service.regions if one.name not in held]
    if kept:
        states = {one.name: each for one in regions if (each := status.of(service.name, one.name))}
        for name in states.keys() & kept:
            states[name] = RegionStatus(State.UP, traffic_weight=states[name].traffic_weight)
        status = Status(regions=states)
    return regions_with_clients(service, regions, status)


def _regions_until_next_hold(service: Service, status: Status, held: Collection[str]) -> list[str]:
    """Return the regions that get the clients as long as no further one is held."""
    manual = list(filter(service.has_manual_failback_in, service.region_names))
    return _takers(service, status, held, kept=manual)


class _Step:
    """The intermediate results of one `step`, whose four parts run in the order of these methods."""

    def __init__(self, service: Service, record: ServiceRecord, seen: Sighting) -> None:
        self._service = service
        self._record = record
        self._seen = seen
        self._held = set(seen.status.held.get(service.name, ()))
        self.regions = {region.name: record.of(region.name) for region in service.regions}
        self.holds: list[NewHold] = []
        self.unserved_at = record.unserved_at

    def follow_overrides(self) -> None:
        """Apply the commands of operators, the holds of other edges, and expiries."""
        for name in filter(self._service.has_manual_failback_in, self.regions):
            orders, before = self._seen.orders[name], self.regions[name]
            if orders.stop is Stop.HOLD:
                self.regions[name] = RegionRecord(Stage.HELD, epoch=orders.epoch)
            elif orders.stop is not Stop.NONE:
                stage = self._stage_while_stopped(name, before.stage, orders.stop)
                if stage is Stage.TAKEN_OUT and orders.stop is Stop.EXPIRING:
                    self._hold(name, orders.epoch)
                elif stage is Stage.TAKEN_OUT:
                    self.regions[name] = RegionRecord(stage, epoch=orders.epoch)
                elif stage is not before.stage:
                    self.regions[name] = RegionRecord(stage)
            elif before.stage is Stage.TAKEN_OUT and before.epoch == orders.epoch:
                self._hold(name, orders.epoch)  # the override expired while this edge was away
            elif orders.has_expired and before.epoch and before.epoch < orders.epoch:
                # Without Redis, a drain is set at each node, with a stamp of its own. A later one
                # has arrived only after its expiry, and replaced the hold. Nobody has undrained.
                self._hold(name, orders.epoch)
            elif before.stage in {Stage.TAKEN_OUT, Stage.HELD}:
                # An operator has undrained it. If it is still down, it gets its clients back when
                # it recovers, and isn't held again for the same outage.
                self.regions[name] = _IDLE

    def _stage_while_stopped(self, name: str, before: Stage, stop: Stop) -> Stage:
        arguments = self._service, name, self._held, self._seen.status
        if not would_get_clients(*arguments):
            return Stage.IDLE
        if stop is Stop.LEASE:
            return Stage.VACATED
        if name not in self._held and name in self._takers():  # it serves despite the weight 0
            return before if before in WITH_CLIENTS else Stage.SERVING
        if before in {Stage.TAKEN_OUT, Stage.HELD} or is_replaced(*arguments):
            return Stage.TAKEN_OUT
        return Stage.DRAINED if name in self._held else before

    def time_failures(self, now: float) -> None:
        """Give each region with clients the stage that its own health calls for."""
        for name in (one for one in self.regions if one not in self._held):
            before, loss = self.regions[name], self._seen.losses.get(name)
            is_manual = self._service.has_manual_failback_in(name)
            if is_manual and before.stage in {Stage.IDLE, Stage.VACATED} and self._is_in_use(name):
                before = _IDLE
            elif before.stage not in WITH_CLIENTS:
                continue
            if is_manual:
                self.regions[name] = self._timed(name, before, loss, now)
            else:
                self.regions[name] = RegionRecord(Stage.STRANDED if loss else Stage.SERVING)

    def _is_in_use(self, name: str) -> bool:
        """Whether another edge sends clients to a lost region. All must, or writes would be split."""
        loss = self._seen.losses.get(name)
        if loss is None or not (loss.is_disputed or name in self._seen.kept_elsewhere):
            return False
        return name in _regions_until_next_hold(self._service, self._seen.status, self._held)

    def _timed(
        self, name: str, before: RegionRecord, loss: Loss | None, now: float
    ) -> RegionRecord:
        is_unknown = name in self._seen.never_reached
        was_seen_lost = before.was_seen_lost if is_unknown else loss is not None
        if loss is not None and not was_seen_lost:
            has_standby = len(self.regions) - len(self._held) > 1  # or no drain would help
            doubt = doubt_after_start(loss) if has_standby else None
            return RegionRecord(Stage.NEVER_REACHED, doubt=doubt)
        states = {one: self._state(one) for one in self.regions}
        delay_s = self._service.failover_delay_s
        if states[name] is State.DRAINING:
            delay_s = max(delay_s, SELF_DRAIN_S)
        timer = before.timer.advanced(loss.failing_since if loss else None, delay_s, now)
        if loss is None:
            if before.stage is Stage.UNPROVEN or before.disputed_at > -math.inf:
                timer = FailureTimer()  # probably a link has failed, which isn't the region's fault
            is_outranked = states[name] is State.UNKNOWN and State.UP in states.values()
            stage = Stage.UNCHECKED if is_outranked else Stage.SERVING
            return RegionRecord(stage, timer, was_seen_lost=was_seen_lost)
        left_s = 0.0 if before.stage is Stage.UNPROVEN else delay_s - timer.failed_s(now)
        disputed_at = before.disputed_at
        if not loss.is_disputed:
            # The delay counts from when the other edges stopped seeing the region up. Otherwise,
            # after a long partition, a brief real failure would cause a failover at once.
            left_s = max(left_s, disputed_at + delay_s - now)
        elif now - loss.since > SETTLED_S:  # until then, the other edge may not have noticed yet
            disputed_at = now
        lost = RegionRecord(Stage.FAILING, timer, disputed_at=disputed_at, was_seen_lost=True)
        if left_s > 0:
            return replace(lost, left_s=left_s)
        return replace(lost, stage=Stage.UNPROVEN, doubt=doubt_of(loss, now))

    def decide_losses(self, now: float) -> None:
        """Hold the lost regions whose delay is over, if that is proven and another can serve."""
        with_clients = self._in(WITH_CLIENTS - {Stage.DRAINED})
        unreached = self._in({Stage.NEVER_REACHED, Stage.UNCHECKED})
        lost = [
            name for name in with_clients if name in self._seen.losses and name not in unreached
        ]
        has_taker = not self._seen.is_isolated and bool(self._takers(unreached))
        if with_clients and not has_taker:
            self.unserved_at = now
        must_stay = now - self.unserved_at < RETURN_TOGETHER_S
        for name in lost:
            one = self.regions[name]
            if name not in self._takers(with_clients):
                self.regions[name] = _IDLE  # it would get no clients even if it were up
            elif must_stay:
                self.regions[name] = replace(one, stage=Stage.STRANDED, doubt=None)
            elif not self._service.has_manual_failback_in(name):
                self.regions[name] = _IDLE
            elif one.stage is Stage.UNPROVEN and one.doubt is None:
                self._hold(name)

        for name in set(self._in({Stage.VACATED})) - self._held:
            loss = self._seen.losses.get(name)
            if loss is None or name not in self._takers([name]):
                if self._state(name) is not State.UNKNOWN:
                    self.regions[name] = _IDLE
            elif has_taker and (doubt := doubt_of(loss, now)) is None:
                self._hold(name)
            elif has_taker:
                self.regions[name] = RegionRecord(Stage.VACATED, doubt=doubt)

    def hand_over(self, now: float) -> None:
        """Record which regions have the clients now, and hold lost standbys that were skipped."""
        if self._seen.is_isolated or self._in({Stage.STRANDED}):
            return
        had_clients = set(self._record.in_stages(WITH_CLIENTS))
        takers = self._takers(self._in(KEPT))
        is_known = any(self._state(name) is not State.UNKNOWN for name in takers)
        if (had_clients or self._held) and is_known and had_clients.isdisjoint(takers):
            for name in self._passed_over(had_clients, takers):
                if doubt := doubt_of(self._seen.losses[name], now):
                    self.regions[name] = RegionRecord(
                        Stage.UNPROVEN, doubt=doubt, was_seen_lost=True
                    )
                else:
                    self._hold(name)
            takers = self._takers(self._in(KEPT))
        for name in self.regions.keys() - self._held if takers else ():
            stage = self.regions[name].stage
            if name not in takers and stage in WITH_CLIENTS:
                self.regions[name] = _IDLE
            # A standby that hasn't been checked may never have served, so it must not be held later.
            elif name in takers and stage is Stage.IDLE and self._state(name) is not State.UNKNOWN:
                self.regions[name] = RegionRecord(Stage.SERVING)

    def _passed_over(self, had_clients: Collection[str], takers: Collection[str]) -> Iterator[str]:
        """Yield the lost standbys that would take all clients from `takers` if they recovered.

        They come in the order of failover. If the caller doesn't hold one, because its loss isn't
        proven, that one gets the clients, and no later standby is yielded.
        """
        waiting = [
            name
            for name in self._in({Stage.IDLE})
            if name in self._seen.losses and name not in {*had_clients, *self._held}
            if self._service.has_manual_failback_in(name)
            if set(takers).isdisjoint(self._takers([name]))
        ]
        while turn := [one for one in self._takers([*waiting, *self._in(KEPT)]) if one in waiting]:
            yield from turn
            waiting = [name for name in waiting if name not in turn]

    def _hold(self, name: str, continues: Stamp | None = None) -> None:
        self.regions[name] = RegionRecord(Stage.HELD, epoch=continues)
        self._held.add(name)
        self.holds.append(NewHold(name, continues))

    def _takers(self, kept: Collection[str] = ()) -> list[str]:
        return _takers(self._service, self._seen.status, self._held, kept)

    def _in(self, stages: Collection[Stage]) -> list[str]:
        return [name for name, one in self.regions.items() if one.stage in stages]

    def _state(self, name: str) -> State | None:
        health = self._seen.status.of(self._service.name, name)
        return health.state if health else None
