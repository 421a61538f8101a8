"""One edge with the real overrides and the real `step`, whose evidence a test dictates."""

import math
from dataclasses import dataclass, field, replace

from gslb.control.failback.proof import Loss
from gslb.control.failback.record import KEPT, ServiceRecord, Sighting, Stage, step
from gslb.control.failback.stops import read_orders
from gslb.control.overrides.holds import held_regions
from gslb.health.overrides.index import OverrideIndex
from gslb.health.overrides.kinds import Hold, states_in, weights_in
from gslb.health.overrides.override_map import Overrides
from gslb.health.precedence import combine
from gslb.model import Factor, Location, Region, RegionStatus, Service, State, Status, TrafficWeight
from gslb.steering.policies.failover import Failover
from gslb.steering.standbys import is_lost, regions_with_clients
from tests.support.control.overrides import set_override

EU, US, AP = (Region(name, Location(0, 0), (), (), "") for name in ("eu", "us", "ap"))
WWW = Service("www", (EU, US, AP), (Failover(),), failback_s=math.inf, is_active_passive=True)
ONLY_EU = replace(WWW, regions=(replace(EU, failback_s=math.inf), US, AP), failback_s=0.0)


@dataclass
class Edge:
    """`now` is in seconds, and also the time of the overrides."""

    service: Service = WWW
    name: str = "edge-1"
    record: ServiceRecord = field(default_factory=ServiceRecord)
    now: float = 1.0

    def __post_init__(self):
        self.overrides = Overrides(self.name)
        self._states = {}
        self._lost_since = {}

    @property
    def now_ms(self):
        return round(1000 * self.now)

    def command(self, target, action, for_s=0, **fields):
        expires_ms = self.now_ms + round(1000 * for_s) if for_s else 0
        return set_override(
            self.overrides, target, action, now_ms=self.now_ms, expires_ms=expires_ms, **fields
        )

    def look(self, after_s=0.0, *, evidence=None, sighting=None, **states):
        """Take a step in which the regions are up or in these `states`, and return those it holds.

        A loss is proven, unless `evidence` has other fields for the Loss of its region.
        """
        self.now += after_s
        self._states = states
        status = self._status()
        lost = [name for name in status.regions if is_lost(status.regions[name])]
        self._lost_since = {name: self._lost_since.get(name, self.now) for name in lost}
        losses = {
            name: replace(Loss(since=since, failing_since=since), **(evidence or {}).get(name, {}))
            for name, since in self._lost_since.items()
        }
        orders = read_orders([self.service], self.overrides.entries.values(), self.now_ms)["www"]
        seen = Sighting(status=status, orders=orders, losses=losses, **sighting or {})
        self.record, holds = step(self.service, self.record, seen, self.now)
        for region, epoch in holds:
            stamp = self.overrides.successor(epoch) if epoch else self.overrides.tick(self.now_ms)
            self.overrides.add(Hold(target=f"www@{region}", stamp=stamp), self.now_ms)
        return [hold.region for hold in holds]

    def _status(self, kept=()):
        active = self.overrides.active(self.now_ms)
        states, weights = OverrideIndex(states_in(active)), OverrideIndex(weights_in(active))
        regions = {}
        for name in (region.name for region in self.service.regions):
            health = RegionStatus(State(self._states.get(name, "up")))
            override = states.of_service("www", name)
            regions[name] = combine(health, override, self.now_ms, is_patient=name in kept)
            if weight := weights.of_service("www", name):
                lowered = TrafficWeight(Factor(weight.factor))
                regions[name] = replace(regions[name], traffic_weight=lowered)
        return Status(regions=regions, held=held_regions({"www": self.service}, active))

    @property
    def held(self):
        return self._status().held.get("www", ())

    def stage(self, region):
        return self.record.of(region).stage

    def answer(self):
        """Return the regions to which the edge sends clients, or none if all are down."""
        if stranded := self.record.in_stages({Stage.STRANDED}):
            return list(stranded)
        regions = [one for one in self.service.regions if one.name not in self.held]
        status = self._status(self.record.in_stages(KEPT))
        return regions_with_clients(self.service, regions, status)

    def restart(self):
        self.record = replace(self.record, is_current=False, unserved_at=self.now)
        self._lost_since = {}

    def hear(self, entries):
        self.overrides.merge_entries(entries, self.now_ms)
