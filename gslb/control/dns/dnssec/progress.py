"""Decides when the next step of a zone is safe (RFC 6781 §4.1.3 and §4.3.5, RFC 7583).

All times are on the monotonic clock, and none is saved. So a wrong clock has no effect, and a
restart can only make a wait longer.
"""

import math
from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass

from gslb.control.dns.dnssec.models import KeyCondition, ParentView, SavedZone, ServerView
from gslb.model.public_keys import DNSKEY_TTL_S

MARGIN_S = 300  # for the other instances behind an anycast address
# Resolvers cache nothing for longer (RFC 8767 §4). Without this limit, one dynamic record or one
# forged answer of a parent could block a rollover for decades.
CACHED_MAX_S = 7 * 86_400
ASSUMED_DS_TTL_S = 86_400  # that of .com, for an edge that has never seen the zone's DS record
# We don't know the old provider's TTLs: two days for its NS records, and one for its last answers.
MOVE_WAIT_S = 3 * 86_400
# Others can change the parent zone at any time, so its last answer doesn't count forever.
PARENT_VIEW_MAX_AGE_S = 1800.0


@dataclass(frozen=True, slots=True)
class _Sighting[T]:
    view: T
    first_at: float
    last_at: float


class Sightings[T]:
    """The last answer of each server of a group, and since when it has given that answer.

    Args:
        unknown: What a condition waits for while the group has no servers.
        max_age_s: How long an answer counts if the server is silent after it.
    """

    def __init__(self, unknown: str, max_age_s: float = math.inf) -> None:
        self._unknown = unknown
        self._max_age_s = max_age_s
        self._servers: dict[str, _Sighting[T] | None] = {}

    def record(self, views: Mapping[str, T | None], now: float) -> None:
        """Record the answers of all servers. None means that a server hasn't answered."""
        self._servers = {server: self._servers.get(server) for server in views}
        for server, view in views.items():
            if view is not None:
                last = self._servers[server]
                first_at = last.first_at if last is not None and last.view == view else now
                self._servers[server] = _Sighting(view, first_at, now)

    def views(self) -> list[T]:
        return [sighting.view for sighting in self._servers.values() if sighting is not None]

    def condition(
        self, text: str, is_true: Callable[[T], bool], ttl_s: int, now: float
    ) -> KeyCondition:
        """Return whether something has been true at all servers for a TTL."""
        wait_s = ttl_s + MARGIN_S
        waiting_for = [] if self._servers else [self._unknown]
        since = []
        for server, sighting in sorted(self._servers.items()):
            if sighting is None or now - sighting.last_at > self._max_age_s:
                waiting_for.append(f"{server}, which doesn't answer")
            elif is_true(sighting.view):
                since.append(sighting.first_at)
            else:
                waiting_for.append(server)
        waited_s = 0 if waiting_for else int(now - max(since))
        return KeyCondition(text, wait_s, max(0, wait_s - waited_s), waiting_for)


class ZoneProgress:
    """What one edge has seen of a zone.

    Attributes:
        edges: The digest of the key ring that each edge serves; "" if it isn't ours.
        servers: The answers of the zone's name servers, including secondaries.
        parents: The answers of the parent zone's servers.
        has_broken_chain: The result of `is_chain_broken` after the last queries.
    """

    def __init__(self) -> None:
        self.has_broken_chain = False
        self.edges = Sightings[str]("the first reports")
        self.servers = Sightings[ServerView]("the first answers")
        self.parents = Sightings[ParentView](
            "the resolver to find the parent zone's servers", PARENT_VIEW_MAX_AGE_S
        )

    def update(self, saved: SavedZone, zone_ttl_s: int, now: float) -> None:
        """Add what must survive a restart to `saved`."""
        saved.zone_ttl_s = max(saved.zone_ttl_s, min(zone_ttl_s, CACHED_MAX_S))
        parents = self.parents.views()
        for view in parents:
            if view.ds:
                saved.ds_ttl_s = max(saved.ds_ttl_s or 0, min(view.ds_ttl_s, CACHED_MAX_S))
        if not saved.is_established:
            conditions = self._served(saved, max(saved.zone_ttl_s, DNSKEY_TTL_S), now)
            # With a DS record in place, an edge that has lost its state needn't wait again.
            has_ds = any(view.ds & saved.ring.valid_ds for view in parents)
            saved.is_established = not any(
                condition.waiting_for if has_ds else condition.remaining_s
                for condition in conditions
            )

    def conditions(
        self, saved: SavedZone, nameservers: Collection[str], now: float
    ) -> list[KeyCondition]:
        """Return what must be true before the step that follows the zone's stage."""
        ring = saved.ring
        tag = ring.active_key.tag
        own_ds = ring.active_key.all_ds(ring.zone)

        def at_parent(text: str, is_true: Callable[[ParentView], bool], ttl_s: int) -> KeyCondition:
            return self.parents.condition(f"the parent zone {text}", is_true, ttl_s, now)

        def has_only_own_ds(view: ParentView) -> bool:
            return bool(view.ds) and view.ds <= own_ds

        def has_moved(view: ParentView) -> bool:
            is_ours = bool(view.nameservers) and view.nameservers.issubset(nameservers)
            return is_ours and bool(view.ds & own_ds)

        match ring.stage:
            case "signed" if not saved.is_established:
                return self._served(saved, max(saved.zone_ttl_s, DNSKEY_TTL_S), now)
            case "published":
                return self._served(saved, DNSKEY_TTL_S, now)
            case "switched":
                text = f"has a DS record for key {tag}, and for no other"
                return [
                    *self._served(saved, saved.zone_ttl_s, now),
                    at_parent(text, has_only_own_ds, _ds_ttl_s(saved)),
                ]
            case "moving":
                text = f"lists only our name servers, and has a DS record for key {tag}"
                return [at_parent(text, has_moved, MOVE_WAIT_S + saved.zone_ttl_s)]
            case "removing":
                return [
                    *self._served(saved, DNSKEY_TTL_S, now),
                    at_parent("has no DS record", lambda view: not view.ds, _ds_ttl_s(saved)),
                ]
        return []

    def _served(self, saved: SavedZone, ttl_s: int, now: float) -> list[KeyCondition]:
        """Return whether the key ring is served everywhere.

        Queries cover secondaries, and reports cover edges that share an address.
        """
        ring = saved.ring
        digest = ring.digest
        tag = ring.active_key.tag
        expected = ServerView(
            ring.dnskeys, frozenset(key.tag for key in ring.keys), frozenset({tag})
        )
        text = f"all name servers publish its keys, and sign with key {tag}"
        return [
            self.edges.condition("all edges use the key ring", digest.__eq__, ttl_s, now),
            self.servers.condition(text, expected.__eq__, ttl_s, now),
        ]

    def parent_tags(self) -> list[int] | None:
        """Return the key tags of the parent's DS records; None if no server has answered."""
        views = self.parents.views()
        tags = {int.from_bytes(ds[:2]) for view in views for ds in view.ds}
        return sorted(tags) if views else None

    def is_chain_broken(self, saved: SavedZone | None, nameservers: Collection[str]) -> bool:
        """Return whether the parent sends resolvers to us with DS records that match no key."""
        valid_ds = frozenset() if saved is None else saved.ring.valid_ds
        return any(
            view.ds and not view.ds & valid_ds and view.nameservers.intersection(nameservers)
            for view in self.parents.views()
        )


def finish_wait_s(saved: SavedZone) -> int:
    """Return how long the old key must stay after a switch, if the parent follows at once."""
    return max(saved.zone_ttl_s, _ds_ttl_s(saved)) + MARGIN_S


def _ds_ttl_s(saved: SavedZone) -> int:
    return ASSUMED_DS_TTL_S if saved.ds_ttl_s is None else saved.ds_ttl_s
