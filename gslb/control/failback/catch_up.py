"""Runs missed_holds.py at a node: remembers when it last ran, and collects what the others know."""

import logging
import math
import time
from collections.abc import Iterable, Mapping, Sequence
from functools import partial
from typing import NamedTuple

from gslb.common.events import emit
from gslb.common.json_documents import JsonObject, from_json, json_fields
from gslb.common.telemetry import total
from gslb.control.cluster.members import Members
from gslb.control.failback.missed_holds import (
    Knowledge,
    first_knowledge,
    next_knowledge,
    possibly_held,
    released_by,
)
from gslb.control.failback.models import KNOWLEDGE, SavedContact
from gslb.control.failback.region_failback import PROBE_LAG_S
from gslb.control.failback.stops import NO_EPOCH
from gslb.control.failback.witnesses import Witnesses
from gslb.control.overrides.component import OverrideControl
from gslb.control.overrides.models import OVERRIDES
from gslb.control.plans.component import Plans
from gslb.control.rollout.start_wait import WAIT_MAX_S
from gslb.health.overrides.kinds import Override
from gslb.model import Service, StartWait, Status
from gslb.model.identifiers import is_region_node, region_of_node
from gslb.runtime.clock import age_s
from gslb.runtime.context import NodeContext
from gslb.steering.standbys import usual_regions

LISTEN_MAX_S = 10.0  # the supervisor allows twice that for a start
MARK_INTERVAL_S = 5.0  # see `_remember`

log = logging.getLogger("gslb.control")


class _ProbeCounts(NamedTuple):
    """The counts of the edges' probes, as of the last probe that said that this region is held."""

    held: int = 0
    not_held: int = 0
    at: float = -math.inf


class CatchUp:
    """Call `configure` with each Plan, and `evaluate` with each Status.

    Attributes:
        knowledge: Whether this node is sure to know all holds.
        possibly_held: By service, the regions to which this node sends no clients until it is sure.
        start_wait: For `Status.start_wait`. After a start, requests wait instead of being refused,
            because the node usually learns of the holds within seconds.
    """

    def __init__(
        self,
        context: NodeContext,
        plans: Plans,
        members: Members,
        overrides: OverrideControl,
        witnesses: Witnesses,
        *,
        is_cold_start: bool,
    ) -> None:
        self._context = context
        self._plans = plans
        self._members = members
        self._overrides = overrides
        self._witnesses = witnesses
        self._is_cold_start = is_cold_start
        self._services: Sequence[Service] = ()
        self._saved: SavedContact | None = None
        self._saved_at = -math.inf
        self._away_s = math.inf
        self._started_at = math.inf
        self._started_ms = context.now_ms()
        stamps = (one.stamp for one in overrides.overrides.entries.values())
        self._restored_stamp = max(stamps, default=NO_EPOCH)
        self._released: set[str] = set()
        self._probes = _ProbeCounts()
        self._not_held_probes = 0
        self._not_held_at = -math.inf
        self.knowledge = Knowledge.LISTENING
        self.start_wait: StartWait | None = None
        self.possibly_held: Mapping[str, tuple[str, ...]] = {}
        context.directory.restore("contact", self._restore)

    def configure(self, services: Sequence[Service]) -> None:
        """`services` are those with a manual failback."""
        self._services = services
        if math.isinf(self._started_at):
            self._started_at = time.monotonic()
            self.knowledge = self._witnesses.knowledge = self._first_knowledge()

    def _first_knowledge(self) -> Knowledge:
        config = self._plans.config
        if not self._services or not (config.shares_state or config.probe.witnesses):
            return Knowledge.SURE  # there is nothing to learn, or nobody to ask
        saved = self._saved
        # No edge holds a region for an absence that is shorter than the delay.
        delay_s = min(service.failover_delay_s for service in self._services)
        was_away = self._is_cold_start and self._away_s >= delay_s
        self._released = set(saved.released if saved and not was_away else ())
        return first_knowledge(
            was_in_doubt=None if saved is None else saved.is_in_doubt,
            was_away=was_away,
            knew_edges=bool(self._awaited_edges()),
            is_edge=not self._context.region,
        )

    def _awaited_edges(self) -> set[str]:
        """An edge that was removed from the configuration, or was never installed, isn't awaited."""
        known = set(self._saved.edges if self._saved else ())
        return known & (self._plans.config.edges.keys() or known)

    def _hears_listed_edges(self, heard: Iterable[str]) -> bool:
        listed = self._plans.config.edges.keys()
        return bool(listed) and listed <= {self._context.node, *heard}

    def is_listening(self, now: float) -> bool:
        """Whether a node that has just started may yet hear an edge for the first time."""
        if not self._services or now - self._started_at >= LISTEN_MAX_S:
            return False
        edges = (one for one in self._members.of_region("", now) if not one.missing_since)
        if self._hears_listed_edges(one.node for one in edges if one.has_values):
            return False
        is_discovering = self._members.is_discovering(self._started_at, now)
        return is_discovering or not self._witnesses.is_first_round_over

    def reported(self, now: float) -> Knowledge:
        """Return the knowledge that this node reports through Redis.

        After an outage of Redis, even a running node may have missed a hold. So it reports SURE
        only once it has heard the others again, or a starting node would rely on it too soon.
        """
        if not self._services or self.knowledge is not Knowledge.SURE:
            return self.knowledge
        is_current = self._members.knows_enough(now) or self._hears_listed_edges(self._peers(now))
        return Knowledge.SURE if is_current else Knowledge.LISTENING

    def evaluate(self, status: Status, now: float) -> None:
        if not self._services and self.knowledge is Knowledge.SURE:
            return
        peers = self._peers(now)
        if self.knowledge is not Knowledge.SURE:
            self._catch_up(peers, status, now)
        self._remember(peers, now)

    def _catch_up(self, peers: Mapping[str, Knowledge], status: Status, now: float) -> None:
        here, awaited = self._context.region, self._awaited_edges()
        # With `node_keys`, a region node's overrides count only for its own region.
        nodes = filter(is_region_node, peers) if self._plans.config.node_keys else ()
        regional = {one for one in nodes if peers[one] is Knowledge.SURE}
        self._released.update(map(region_of_node, regional))
        if here and self.is_cleared_by_probes(now):
            self._released.add(here)
        is_listening = self.is_listening(now)
        knowledge = next_knowledge(
            self.knowledge,
            [peers[one] for one in peers.keys() - regional],
            is_edge=not here,
            hears_all_edges=self._hears_listed_edges(peers)
            or (bool(awaited) and awaited <= peers.keys()),
            is_listening=is_listening,
        )
        found = {}
        if knowledge is Knowledge.IN_DOUBT:
            self._released.update(released_by(self._new_entries(), self._services, status.held))
            found = possibly_held(self._services, status.held, self._released)
            knowledge = knowledge if found or is_listening else Knowledge.SURE
        if here:
            found = {name: (here,) for name, regions in found.items() if here in regions}
        may_refuse = knowledge is not Knowledge.SURE and is_listening and self._has_clients(status)
        self._refuse(found, now, may_refuse_soon=may_refuse)
        if knowledge is not self.knowledge:
            self.knowledge = self._witnesses.knowledge = knowledge
            self._members.own_changed.send()

    def _refuse(
        self, found: Mapping[str, tuple[str, ...]], now: float, *, may_refuse_soon: bool
    ) -> None:
        """Set `possibly_held`, and let requests wait while that may still change."""
        until = self._started_at + WAIT_MAX_S
        if self.possibly_held and not found and now >= until:
            node = self._context.node
            text = f"{node} knows again which regions are held for manual failback"
            emit(log, "node", node, "serving", text, level=logging.INFO)
        self.possibly_held = found
        must_wait = self._is_cold_start and now < until and (bool(found) or may_refuse_soon)
        self.start_wait = StartWait(until) if must_wait else None

    def is_cleared_by_probes(self, now: float) -> bool:
        """Whether a recent probe has said that this region isn't held, and none that it is.

        So a node that reaches neither Redis nor a witness still serves the clients that the edges
        send it. Probes aren't signed, so they may let the node serve, but never set a hold.
        """
        rows, slots = self._context.scoreboard.counters, self._plans.series.slots
        count = partial(total, rows, slots, "gslb_http_edge_probe_holds_total")
        held, not_held = count(held="true"), count(held="false")
        if held != self._probes.held:
            self._probes = _ProbeCounts(held, not_held, now)
        if not_held != self._not_held_probes:
            self._not_held_probes, self._not_held_at = not_held, now
        round_s = self._plans.config.probe.interval_s + PROBE_LAG_S  # all edges probe by then
        is_unopposed = now - max(self._probes.at, self._started_at) >= round_s
        is_recent = now - self._not_held_at <= round_s
        return is_unopposed and is_recent and not_held > self._probes.not_held

    def _has_clients(self, status: Status) -> bool:
        here = self._context.region
        usual = (usual_regions(one, status.held.get(one.name, ())) for one in self._services)
        return not here or any(here in regions for regions in usual)

    def _new_entries(self) -> list[Override]:
        """Return the overrides that were set since this node's start.

        The stamp excludes restored ones, which look new if the clock was set back.
        """
        return [
            one
            for one in self._overrides.overrides.entries.values()
            if one.since_ms >= self._started_ms and one.stamp > self._restored_stamp
        ]

    def _peers(self, now: float) -> dict[str, Knowledge]:
        """Return the nodes whose present overrides this one has, from Redis or a witness."""
        return self._witnesses.peers(now) | {
            member.node: member.get(KNOWLEDGE)
            for member in self._members.alive(now)
            if member.has_values
            if member.missing_since.keys().isdisjoint({OVERRIDES.name, KNOWLEDGE.name})
        }

    # The state file

    def _remember(self, peers: Mapping[str, Knowledge], now: float) -> None:
        """Save the edges that this node knows, and whether it is in doubt.

        While one of these edges is unreachable, the file is rewritten every MARK_INTERVAL_S. After
        a crash, the node can then tell that it was down too briefly to have missed a hold. Otherwise
        it would refuse clients until that edge returns, or an operator steps in.
        """
        old = self._saved or SavedContact()
        if self.knowledge is Knowledge.LISTENING:
            return
        if self.knowledge is Knowledge.IN_DOUBT:
            new = SavedContact(old.edges, is_in_doubt=True, released=tuple(sorted(self._released)))
        else:
            edges = {one for one in (*peers, *self._members.known) if not is_region_node(one)}
            # If the configuration lists no edges, one that `Members` has forgotten counts as retired.
            if self._plans.config.edges or not self._members.knows_enough(now):
                edges |= self._awaited_edges()
            new = SavedContact(tuple(sorted(edges)))
        misses_edge = not peers.keys() >= set(new.edges)
        if new != self._saved or (misses_edge and now - self._saved_at >= MARK_INTERVAL_S):
            self._saved = new
            self.save()

    def save(self) -> None:
        """Also call this when the node stops."""
        if self._saved is not None:
            self._saved_at = time.monotonic()
            document = json_fields(self._saved) | self._context.clock.mark()
            self._context.directory.save("contact", document)

    def _restore(self, document: JsonObject) -> None:
        if document:
            self._saved, self._away_s = from_json(SavedContact, document), age_s(document)
