"""Decides when this region ends its clients' connections, because another one gets its clients back.

A client with an open connection doesn't ask DNS again, so it would stay here for good after a
recovery, an undrain or a drill. Such a client has connected since the other region lost its clients,
so older connections stay. Among the newer ones, this region can't tell those of its own clients, who
only reconnect. Workers carry the decision out: see balancer/proxy/reconnects.py.

Connections from edges and other regions stay open, and so do those with an NTLM login. An isolated
node doesn't see the other region return, so it ends none. The second minute is for clients that
cache an answer that long, and that the first one has led here again.

This follows an event, and ends two minutes later. That isn't enough for the standby of a manual
failback, where a late client's writes are lost: see `RegionFailover.close_at_standby`.
"""

import logging
import math
from dataclasses import dataclass, field, replace

from gslb.common.text import some_names
from gslb.health.regions.observed_weight import RISE_S, WEIGHTS
from gslb.model import RECONNECT_ROUND_S, Plan, RegionStatus, Service, Spillover, State, Status
from gslb.steering.restrictions import follows_leader
from gslb.steering.standbys import regions_with_clients
from gslb.steering.traffic_weight import traffic_weight_of

# Browsers cache an answer for a minute beyond its TTL, so the first round may bring them here again.
DURATION_S = 2 * RECONNECT_ROUND_S
# In a slow start, most clients would come here again. Each edge has its own, which no region sees.
SLOW_START_S = RISE_S * (len(WEIGHTS) - 1)
# An edge may send clients here this long before this node learns why. Nodes report once a second.
LAG_S = 2.0

log = logging.getLogger("gslb.control")


@dataclass(slots=True)
class _Other:
    """Another region of one service. Times are monotonic seconds.

    Attributes:
        share: The last one that was known. See `_settled_share`.
        is_known: Whether the last Status has shown it.
        had_until: For earlier shares, the last time at which it was known to have at least that much.
        returned_at: When DNS gives it the share to which it has last risen.
        lost_at: When it lost the clients that have yet to return. If it is lost again before they
            have, this stays for its next return.
    """

    share: float
    is_known: bool = True
    is_forced: bool = False
    had_until: dict[float, float] = field(default_factory=dict)
    returned_at: float = -math.inf
    lost_at: float = math.inf

    def end_share(self, seen_at: float) -> None:
        """Note that the share may have changed after this time."""
        if self.is_known:
            higher = {share: at for share, at in self.had_until.items() if share > self.share}
            self.had_until = higher | {self.share: seen_at}

    def last_had(self, share: float) -> float:
        return max((at for had, at in self.had_until.items() if had >= share), default=-math.inf)


class ClientReturn:
    """Follows the other regions of this region's services. Times are monotonic seconds."""

    def __init__(self, here: str) -> None:
        self._here = here
        self._generation = -1
        self._seen_at = -math.inf  # the last evaluation with current states
        # These are by service and region.
        self._others: dict[tuple[str, str], _Other] = {}
        self._returning: dict[tuple[str, str], _Other] = {}
        self._active: set[tuple[str, str]] = set()

    def evaluate(self, plan: Plan, status: Status, now: float) -> dict[str, float]:
        """Return `Status.reconnects`, given the last published Status."""
        if not status.stale:
            if status.generation != self._generation:
                self._generation = status.generation
                self._observe(plan, status, now)
            self._seen_at = now

        active = set()
        since: dict[str, float] = {}
        for (name, region), other in list(self._returning.items()):
            service = plan.services.get(name)
            if not service or now >= other.returned_at + service.ttl_max_s + DURATION_S:
                other.lost_at = math.inf
                del self._returning[name, region]
            elif now >= other.returned_at + service.ttl_max_s:
                active.add((name, region))
                since[name] = min(since.get(name, math.inf), other.lost_at - LAG_S)

        if begun := active - self._active:
            names, regions = (some_names(set(each)) for each in zip(*begun, strict=True))
            text = "ending the client connections of %s, so that clients can return to %s"
            log.info(text, names, regions)
        self._active = active
        return since

    def _observe(self, plan: Plan, status: Status, now: float) -> None:
        """Note the regions whose share has risen. The first one that is known is no rise (rule 36)."""
        # A node doesn't observe its own region.
        status = replace(status, regions={self._here: RegionStatus(State.UP), **status.regions})
        before, self._others = self._others, {}
        for service in filter(self._may_have_guests, plan.services.values()):
            for region in service.region_names - {self._here}:
                key, health = (service.name, region), status.of(service.name, region)
                if health is None or health.state is State.UNKNOWN:
                    if key in before:
                        other = self._others[key] = before[key]
                        other.end_share(self._seen_at)
                        other.is_known = other.is_forced = False
                    continue

                share = _settled_share(service, region, health, status)
                other = self._others[key] = before.get(key) or _Other(share)
                if share != other.share:
                    other.end_share(self._seen_at)
                if share > other.share and _gets_clients(service, region, status):
                    is_abrupt = other.is_forced or service.spillover is Spillover.OFF
                    other.returned_at = now + (0 if is_abrupt else SLOW_START_S)
                    other.lost_at = min(other.lost_at, other.last_had(share))
                    self._returning[key] = other
                # A region still reports its drain for a moment after the override has ended.
                still_drains = other.is_forced and health.state is State.DRAINING
                other.is_forced = bool(health.forced) or still_drains
                other.share, other.is_known = share, True

        # If the region is lost again, clients would only reconnect here.
        self._returning = {
            key: other
            for key, other in self._returning.items()
            if key in self._others and other.share
        }

    def _may_have_guests(self, service: Service) -> bool:
        # The requests for a leader are forwarded to it, wherever their client is (rule 27).
        is_steered = not service.home and not follows_leader(service.chain)
        return service.close_on_failback and is_steered and self._here in service.region_names


def _settled_share(service: Service, region: str, health: RegionStatus, status: Status) -> float:
    """Return the weight that the operator gives a region, or 0 while it can't take so many clients."""
    weight = traffic_weight_of(service, region, status)
    is_well = health.state is State.UP and weight.health.value * weight.dns_passive_health == 1
    return weight.weight.value if is_well else 0.0


def _gets_clients(service: Service, region: str, status: Status) -> bool:
    """A standby that recovers, for example, takes nobody from the primary."""
    return region in regions_with_clients(service, service.regions, status)
