"""Runs record.py at an edge: keeps and saves the records, and sets the holds that they ask for."""

import math
import time
from collections.abc import Collection, Iterator, Mapping, Sequence

from gslb.common.json_documents import JsonObject, from_json, json_fields
from gslb.common.lww_map import Stamp
from gslb.control.failback.losses import Losses
from gslb.control.failback.models import LostPool, SavedServing
from gslb.control.failback.proof import OBJECTION_S, Doubt, Loss, doubt_of
from gslb.control.failback.record import (
    KEPT,
    WITH_CLIENTS,
    NewHold,
    RegionRecord,
    ServiceRecord,
    Sighting,
    Stage,
    step,
)
from gslb.control.failback.stops import EXPIRY_LEAD_MS, NO_EPOCH, Orders, read_orders
from gslb.control.failback.witnesses import Witnesses
from gslb.control.overrides.component import OverrideControl
from gslb.control.overrides.holds import hold_targets, manual_services
from gslb.health.overrides.kinds import Hold
from gslb.health.services.probes import Pair
from gslb.model import OverrideTarget, Plan, Service, Status, service_key
from gslb.runtime.context import NodeContext
from gslb.steering.standbys import is_lost, usual_regions

_WAITING = frozenset({Stage.FAILING, Stage.UNPROVEN})


class EdgeHolds:
    """Call `configure` with each Plan, and `evaluate` with each Status before it is published.

    Attributes:
        records: By service.
        lost: The services and regions that were lost at the last evaluation.
    """

    def __init__(
        self, context: NodeContext, overrides: OverrideControl, losses: Losses, witnesses: Witnesses
    ) -> None:
        self._context = context
        self._overrides = overrides
        self._losses = losses
        self._witnesses = witnesses
        self._plan: Plan | None = None
        self._services: list[Service] = []
        self._saved = SavedServing()
        # The last inputs of each service that has no timer running. The same inputs skip its step.
        self._settled: dict[str, object] = {}
        self._orders: Mapping[str, Mapping[str, Orders]] = {}
        self._orders_inputs: object = None
        self.records: dict[str, ServiceRecord] = {}
        self.lost: set[Pair] = set()
        context.directory.restore("serving", self._restore)

    def configure(self, plan: Plan) -> None:
        automatic = self._plan.services.keys() - self.records.keys() if self._plan else ()
        self._plan = plan
        self._settled, self._orders_inputs = {}, None
        self._services = manual_services(plan.services.values())
        self.records = {
            service.name: self.records.get(service.name)
            or _first_record(service, was_automatic=service.name in automatic)
            for service in self._services
        }

    def evaluate(
        self,
        status: Status,
        pools: Mapping[Pair, LostPool],
        kept_elsewhere: Collection[str],
        now: float,
        *,
        hears_edge: bool,
        is_isolated: bool,
    ) -> None:
        """Take one step for each service.

        Args:
            status: See Sighting.
            pools: The pools that the regions report as lost.
            kept_elsewhere: Each lost `service@region` to which another edge still sends clients.
            now: The time on the monotonic clock.
            hears_edge: See Sighting.
            is_isolated: Likewise.
        """
        pairs = [(one.name, region) for one in self._services for region in one.region_names]
        self.lost = {pair for pair in pairs if is_lost(status.of(*pair))}
        losses = self._losses.collect(self.lost, status, pools, now)
        unreached = self._losses.never_reached({region for _, region in pairs}, now)
        orders = self._read_orders() if pairs else {}
        holds: dict[str, dict[str, NewHold]] = {}  # by region and service
        for service in self._services:
            name, regions = service.name, service.region_names
            held = status.held.get(name, ())
            inputs = (
                [status.of(name, one) for one in regions],
                held,
                orders[name],
                unreached,
                is_isolated,
            )
            if self._settled.get(name) == inputs:
                continue
            seen = Sighting(
                status=status,
                orders=orders[name],
                losses={one: losses[name, one] for one in regions if (name, one) in losses},
                never_reached=unreached,
                kept_elsewhere=[one for one in regions if service_key(name, one) in kept_elsewhere],
                hears_edge=hears_edge,
                is_isolated=is_isolated,
            )
            before = self.records[name]
            self.records[name], new = step(service, before, seen, now)
            is_settled = self.records[name] == before and seen.losses.keys() <= set(held)
            self._settled[name] = inputs if is_settled else None
            for hold in new:
                holds.setdefault(hold.region, {})[name] = hold
        for region, by_service in holds.items():
            self._overrides.hold(self._targets(region, by_service, status, orders))
        self._tell_witnesses(pairs, status)
        self._decide_provisional_holds(losses, status, now)
        self._save()

    def _read_orders(self) -> Mapping[str, Mapping[str, Orders]]:
        """Return the orders. They are cached until an override changes, nears its end or expires."""
        now_ms = self._context.now_ms()
        entries = list(self._overrides.overrides.entries.values())
        ending = [
            (one.is_active(now_ms), one.is_active(now_ms + EXPIRY_LEAD_MS)) for one in entries
        ]
        if self._orders_inputs != (entries, ending):
            self._orders_inputs = entries, ending
            self._orders = read_orders(self._services, entries, now_ms)
        return self._orders

    def _targets(
        self,
        region: str,
        holds: Mapping[str, NewHold],
        status: Status,
        orders: Mapping[str, Mapping[str, Orders]],
    ) -> dict[str, Stamp | None]:
        """Return the argument of `OverrideControl.hold` for the new holds in one region."""
        assert self._plan is not None
        is_regional = all(
            orders[service][region].is_regional
            if hold.continues
            else is_lost(status.regions[region])
            for service, hold in holds.items()
        )
        return hold_targets(
            self._plan.regions[region],
            {service: hold.continues for service, hold in holds.items()},
            len(self._overrides.active()),
            is_regional=is_regional,
            is_awaited=any(record.of(region).stage in KEPT for record in self.records.values()),
        )

    def _decide_provisional_holds(
        self, losses: Mapping[Pair, Loss], status: Status, now: float
    ) -> None:
        """Share or withdraw the unconfirmed holds that 0.4.0 has saved. They apply only at this edge."""
        for hold in self._overrides.active():
            if not isinstance(hold, Hold) or hold.is_confirmed:
                continue
            target = hold.parsed_target
            pairs = [
                (one.name, target.region)
                for one in self._services
                if target.service in {"", one.name} and target.region in one.region_names
            ]
            is_proven = any(one in losses and not doubt_of(losses[one], now) for one in pairs)
            if hold.target in self._saved.unproven and not is_proven:
                text = f"{hold.target} isn't held after all, because no client was moved"
                self._overrides.withdraw_hold(hold, text)
            elif is_proven or not self._losses.has_other_edges():
                self._overrides.hold({hold.target: None})
            elif any(
                self._losses.edges_that_have(pair, status, now - OBJECTION_S) for pair in pairs
            ):
                text = (
                    f"{hold.target} isn't held after all, because another edge has kept its clients"
                )
                self._overrides.withdraw_hold(hold, text)
            else:
                self._witnesses.is_urgent = True

    def _tell_witnesses(self, pairs: Sequence[Pair], status: Status) -> None:
        """Set what this edge answers to the others, and whether it needs their answers soon."""
        gone = {
            pair for pair in pairs if pair in self.lost or pair[1] in status.held.get(pair[0], ())
        }
        partly_there = {region for _, region in set(pairs) - gone}
        self._witnesses.lost = frozenset(
            service_key(service, region) if region in partly_there else region
            for service, region in gone
        )
        # The loss of an idle standby is urgent only with three or more regions. A drain of the
        # primary would then skip it, and the proof for its hold must be ready.
        self._witnesses.is_urgent = any(
            self.records[service.name].of(region).stage is not Stage.IDLE
            or len(service.regions) > 2
            for service in (self._services if self.lost else ())
            for region in service.region_names.difference(status.held.get(service.name, ()))
            if (service.name, region) in self.lost
        )

    # Results

    def _regions(self) -> Iterator[tuple[str, RegionRecord]]:
        for service, record in self.records.items():
            for region, one in record.regions.items():
                yield service_key(service, region), one

    def keys_in(self, *stages: Stage) -> tuple[str, ...]:
        """Return each `service@region` in one of these stages."""
        return tuple(key for key, one in self._regions() if one.stage in stages)

    def failovers_in_s(self) -> dict[str, int]:
        """Return `Status.failovers_in_s`."""
        return {key: math.ceil(one.left_s) for key, one in self._regions() if one.stage in _WAITING}

    def doubts(self) -> dict[str, Doubt]:
        """Return each lost `service@region` that isn't held despite its delay, with the reason."""
        return {key: one.doubt for key, one in self._regions() if one.doubt}

    def with_clients(self) -> dict[str, tuple[str, ...]]:
        """Return the regions that have the clients of each service, or had them last."""
        stages = WITH_CLIENTS - {Stage.DRAINED}
        return {name: one.in_stages(stages) for name, one in self.records.items()}

    def last_resort(self) -> dict[str, tuple[str, ...]]:
        """Return the services whose clients stay with these regions although they are down."""
        return {
            name: regions
            for name, regions in self.with_clients().items()
            if self.records[name].in_stages({Stage.STRANDED})
        }

    # The state file

    def _save(self) -> None:
        epochs = {name: one.epoch for name, one in self.records.items()}
        state = SavedServing(
            regions={name: regions for name, regions in self.with_clients().items() if regions},
            epochs={name: epoch for name, epoch in epochs.items() if epoch and epoch != NO_EPOCH},
            taken_out={
                key: one.epoch
                for key, one in self._regions()
                if one.epoch and one.stage is Stage.TAKEN_OUT
            },
            vacated=self.keys_in(Stage.VACATED),
            seen_lost=tuple(key for key, one in self._regions() if one.was_seen_lost),
            edges=tuple(sorted(self._losses.heard_edges)) if self.records else (),
        )
        if state != self._saved:
            self._saved = state
            self._context.directory.save("serving", json_fields(state))

    def _restore(self, document: JsonObject) -> None:
        saved = self._saved = from_json(SavedServing, document)
        self._losses.heard_edges = frozenset(saved.edges)
        stages = {
            service_key(service, region): Stage.SERVING
            for service, regions in saved.regions.items()
            for region in regions
        }
        stages |= dict.fromkeys(saved.taken_out, Stage.TAKEN_OUT)
        stages |= dict.fromkeys(saved.vacated, Stage.VACATED)
        seen_lost = set(saved.seen_lost)
        by_service: dict[str, dict[str, RegionRecord]] = {}
        for key, stage in stages.items():
            target = OverrideTarget.parse(key)
            record = RegionRecord(
                stage, epoch=saved.taken_out.get(key), was_seen_lost=key in seen_lost
            )
            by_service.setdefault(target.service, {})[target.region] = record
        # The regions may be starting together with this edge, so give them RETURN_TOGETHER_S.
        self.records = {
            name: ServiceRecord(
                regions, saved.epochs.get(name, NO_EPOCH), unserved_at=time.monotonic()
            )
            for name, regions in by_service.items()
        }


def _first_record(service: Service, *, was_automatic: bool) -> ServiceRecord:
    """If a running service gets a manual failback, its clients may be at the standby already."""
    if not was_automatic:
        return ServiceRecord()
    usual = filter(service.has_manual_failback_in, usual_regions(service, held=()))
    return ServiceRecord(dict.fromkeys(usual, RegionRecord(Stage.VACATED)))
