"""Decides whether a hold from a network partition is needed.

The standby's site loses its uplink, and its edge holds the primary, because a resolver inside the
site still asks it. All other clients go on writing at the primary. If that hold spread when the
sides meet again, they would all move to stale data. It can't be taken back then either, because the
primary forwards their writes within a second. So the edge doesn't share it while the standby has no
writes. Such a hold is **provisional**:

1. While the sides are apart, it applies at this edge. The first write at a standby confirms it.
2. When they have met, it is suspended if the primary has served throughout, and every node of every
   standby reports no write. The edge then answers with the primary again.
3. Clients may have cached the standby's address, or a connection to it, so a write there still
   confirms it for a while.
4. Only then is it withdrawn.

Whatever is unknown confirms the hold. That includes a restart of this edge: the hold is on its disk,
and the state in this module isn't.

Several services of a primary may have one database, as www and admin do. If one of them returned and
the other didn't, both regions would go on taking writes. So each hold is judged by the clients and
the writes of all services that this edge took from the same primary in the same loss, and these holds
end alike: a confirmed one confirms the others, and none is withdrawn while another may be confirmed.
"""

import math
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from enum import Enum, auto
from typing import NamedTuple

from gslb.config.schema.region import BalancerSection
from gslb.control.overrides.manual_failback import SAME_LOSS_MS
from gslb.control.overrides.models import ServiceUse
from gslb.health.overrides import Hold
from gslb.model import Service, service_key
from gslb.model.identifiers import region_of_node

# Once the sides meet, all nodes must report within this time, and the primary must be up.
MEETING_S = 20.0
# Many clients keep an address for this long, whatever its TTL.
CLIENT_CACHE_S = 60.0
# A region that works learns of its hold within this time.
HOLD_SPREAD_MS = 5000

# The current reports by node and service, with times on this edge's clock. Silent nodes are missing.
Uses = Mapping[str, Mapping[str, ServiceUse]]


class HoldStep(Enum):
    """What the edge must do with a hold now."""

    WAIT = auto()
    SUSPEND = auto()
    WITHDRAW = auto()
    CONFIRM = auto()


class HoldVerdict(NamedTuple):
    """A step, and for CONFIRM the reason, in which "it" is the target of the hold."""

    step: HoldStep
    reason: str = ""


class PrimaryLeft(NamedTuple):
    """When this edge took the clients of a service from the region that had all of them."""

    primary: str
    at_ms: int


class HoldEvidence(NamedTuple):
    """What an edge knows at one evaluation.

    Attributes:
        confirmed: Each `service@region` with a hold that applies to the whole cluster.
        provisional: All provisional holds of this edge.
    """

    uses: Uses
    confirmed: Collection[str]
    provisional: Collection[ProvisionalHold]


def moves_by(hold: Hold, serving: Mapping[str, Sequence[str]]) -> dict[str, PrimaryLeft]:
    """Return the moves of a new hold, given the regions that had each service's clients before."""
    target = hold.parsed_target
    return {
        name: PrimaryLeft(target.region, hold.since_ms)
        for name in (serving.keys() & {target.service} if target.service else serving)
        if tuple(serving[name]) == (target.region,)
    }


def moves_judged_with(
    hold: Hold,
    services: Collection[Service],
    serving: Mapping[str, Sequence[str]],
    latest: Mapping[str, PrimaryLeft],
    heard_ms: Mapping[str, int],
) -> dict[str, PrimaryLeft]:
    """Return the moves that decide on a new hold, or none if one of its services has no primary.

    Args:
        hold: It may be that of a standby that was passed over.
        services: All with a manual failback.
        serving: The regions that had the clients before the hold, by service.
        latest: The last move of each service. One with a shorter delay has left already.
        heard_ms: When this edge last heard each region. A loss lasts at least as long as the
            silence, although a service that is added meanwhile begins its delay only then.
    """
    own = [one.name for one in _services_of(hold, services)]
    if not own or any(len(serving.get(name, ())) != 1 for name in own):
        return {}
    began_ms = _lost_ms(hold, services) - SAME_LOSS_MS
    recent = {
        name: move
        for name, move in latest.items()
        if move.at_ms > min(began_ms, heard_ms.get(move.primary, began_ms))
    }
    moves = {name: recent.get(name) or PrimaryLeft(serving[name][0], hold.since_ms) for name in own}
    primaries = {move.primary for move in moves.values()}
    return moves | {name: move for name, move in recent.items() if move.primary in primaries}


def _services_of(hold: Hold, services: Iterable[Service]) -> list[Service]:
    target = hold.parsed_target
    of_region = (one for one in services if target.region in one.region_names)
    return [one for one in of_region if target.service in {"", one.name}]


def _lost_ms(hold: Hold, services: Iterable[Service]) -> int:
    delay_s = max(one.failover_delay_s for one in _services_of(hold, services))
    return hold.since_ms - round(1000 * delay_s)


@dataclass(slots=True)
class ProvisionalHold:
    """Get it from `begin`, and call `judge` at each evaluation until it is withdrawn or confirmed.

    Attributes:
        services: Those of the hold, and the others that have left their primaries with them.
        moves: For each of these, by name.
        nodes: The other edges, and the nodes of the services' regions.
        apart: Those of them that were silent when the hold began.
        lost_ms: When the loss began.
        watch_s: For how long clients may still come to a standby once the hold is suspended.
        has_moved_clients: Whether the edge would already have confirmed an ordinary hold.
    """

    hold: Hold
    services: Collection[Service]
    moves: Mapping[str, PrimaryLeft]
    nodes: set[str]
    apart: frozenset[str]
    lost_ms: int
    watch_s: float
    has_moved_clients: bool = False
    _decide_by: float = math.inf
    _suspended_until: float | None = None

    @classmethod
    def begin(
        cls,
        hold: Hold,
        services: Collection[Service],
        moves: Mapping[str, PrimaryLeft],
        is_heard: Mapping[str, bool],
        balancers: Mapping[str, BalancerSection],
    ) -> ProvisionalHold | None:
        """Return None unless the primary may be serving behind a partition, and the nodes can tell.

        Args:
            hold: One that only this edge has.
            services: All with a manual failback.
            moves: From `moves_judged_with`.
            is_heard: Whether this edge hears each of the nodes that it knows.
            balancers: The settings of the regions that have gslb's own.
        """
        services = [one for one in services if one.name in moves]
        if not _services_of(hold, services):
            return None
        regions = {name for service in services for name in service.region_names}
        by_region = {
            region: {node for node in is_heard if region_of_node(node) == region}
            for region in (*regions, "")
        }
        if any(
            region not in balancers or len(by_region[region]) < (balancers[region].nodes or 1)
            for region in regions
        ):
            return None
        nodes = set[str]().union(*by_region.values())
        apart = frozenset(node for node in nodes if not is_heard[node])
        if not by_region[hold.parsed_target.region] <= apart or apart.isdisjoint(by_region[""]):
            return None
        kept_s = max(CLIENT_CACHE_S, *(balancers[one].timeouts.keepalive_s for one in regions))
        watch_s = max(one.ttl_max_s for one in services) + kept_s
        moves = {one.name: moves[one.name] for one in services}
        return cls(hold, services, moves, nodes, apart, _lost_ms(hold, services), watch_s)

    def judge(self, hold: Hold, evidence: HoldEvidence, now: float, *, is_up: bool) -> HoldVerdict:
        """Decide on the edge's present `hold` of the target, which `is_up` at this edge or not."""
        uses = evidence.uses
        if hold != self.hold:
            return HoldVerdict(HoldStep.CONFIRM, "it has failed again")
        regions = {"", *(name for service in self.services for name in service.region_names)}
        self.nodes.update(node for node in uses if region_of_node(node) in regions)
        if objection := next(self._standby_objections(uses), ""):
            return HoldVerdict(HoldStep.CONFIRM, objection)
        for service, move in self.moves.items():
            if service_key(service, move.primary) in evidence.confirmed:
                return HoldVerdict(HoldStep.CONFIRM, f"{service} stays away from {move.primary}")
        standby_nodes = {node for node, _ in self._standby_pairs()}

        if self._suspended_until is not None:
            if unheard := standby_nodes - uses.keys():
                self._decide_by = min(self._decide_by, now + MEETING_S)
                return self._await(f"{min(unheard)} doesn't report", now)
            self._decide_by = math.inf
            is_watched = any(one.watches(self.moves, now) for one in evidence.provisional)
            return HoldVerdict(HoldStep.WAIT if is_watched else HoldStep.WITHDRAW)

        if objection := next(self._primary_objections(uses), ""):
            return HoldVerdict(HoldStep.CONFIRM, objection)
        unheard = self.nodes - uses.keys()
        is_apart = unheard == self.apart and not standby_nodes <= unheard
        self._decide_by = math.inf if is_apart else min(self._decide_by, now + MEETING_S)
        if unheard:
            return self._await(f"{min(unheard)} doesn't report", now)
        if not is_up:
            return self._await("it is still down", now)
        self._decide_by = math.inf
        self._suspended_until = now + self.watch_s
        return HoldVerdict(HoldStep.SUSPEND)

    def watches(self, services: Iterable[str], now: float) -> bool:
        """Whether a write of one of these services at a standby would still confirm this hold."""
        is_over = self._suspended_until is not None and now >= self._suspended_until
        return not (is_over or self.moves.keys().isdisjoint(services))

    def _await(self, missing: str, now: float) -> HoldVerdict:
        return (
            HoldVerdict(HoldStep.WAIT)
            if now < self._decide_by
            else HoldVerdict(HoldStep.CONFIRM, missing)
        )

    def _standby_pairs(self) -> Iterator[tuple[str, str]]:
        """Yield each node of a standby, with the service."""
        for service in self.services:
            standbys = service.region_names - {self.moves[service.name].primary}
            for node in sorted(self.nodes):
                if region_of_node(node) in standbys:
                    yield node, service.name

    def _standby_objections(self, uses: Uses) -> Iterator[str]:
        began_ms = self.lost_ms - SAME_LOSS_MS  # another edge may have moved clients sooner
        for node, service in self._standby_pairs():
            if node not in uses:
                continue
            use = uses[node].get(service)
            if use is None or use.written_ms is None or use.since_ms > began_ms:
                yield f"{node} hasn't counted all writes of {service}"
            elif use.written_ms > began_ms:
                yield f"{node} may have executed a write of {service}"

    def _primary_objections(self, uses: Uses) -> Iterator[str]:
        # An edge that has just started needs the hold, or it would answer with a lost primary.
        for node in sorted(self.nodes & uses.keys()):
            rows = (uses[node].get(name) for name in self.moves)
            since_ms = min((use.since_ms for use in rows if use), default=math.inf)
            if since_ms > self.lost_ms:
                yield f"{node} can't report on the whole time"

        served: list[ServiceUse] = []
        moved_ms = min(move.at_ms for move in self.moves.values())
        for service, (region, _) in self.moves.items():
            nodes = {node for node in self.nodes if region_of_node(node) == region}
            if not nodes <= uses.keys():
                return
            own = [uses[node][service] for node in nodes if service in uses[node]]
            if not any((use.ready_since_ms or math.inf) <= self.lost_ms for use in own):
                yield f"{region} couldn't serve {service} throughout"
            served += [use for use in own if use.served_ms > moved_ms]
        if not served:
            yield "it has served no client since then"

        # It may be the primary's site that was cut off, with only a monitor for a client. The users
        # who have read at the standby would then go on to write on both sides. Without a write that
        # the standby lacks, keeping the hold loses nothing.
        reads = (uses.get(node, {}).get(service) for node, service in self._standby_pairs())
        has_written = any((use.written_ms or 0) > self.lost_ms for use in served)
        if not has_written and any(use and use.served_ms > self.lost_ms for use in reads):
            yield "a standby has had clients, and the primary has got no write"


def also_served(hold: Hold, uses: Uses) -> list[str]:
    """Return the other regions that have served since a hold, if the held region went on serving."""
    target = hold.parsed_target
    regions: dict[str, set[str]] = {}  # by service
    for node, by_service in uses.items():
        region = region_of_node(node)
        since_ms = hold.since_ms + (HOLD_SPREAD_MS if region == target.region else -SAME_LOSS_MS)
        for name in by_service.keys() & {target.service} if target.service else by_service:
            use = by_service[name]
            # At the held region, a connection that is only open doesn't count.
            written_ms = 0 if region == target.region else use.written_ms or 0
            if max(use.served_ms, written_ms) > since_ms:
                regions.setdefault(use.service, set()).add(region)
    both = (names for names in regions.values() if target.region in names)
    return sorted(set[str]().union(*both) - {target.region})
