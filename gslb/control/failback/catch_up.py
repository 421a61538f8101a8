"""Runs missed_holds.py at a node: remembers when it last ran, and collects what the others know."""

import logging
import math
import time
from collections.abc import Mapping, Sequence
from dataclasses import replace

from gslb.common.events import emit
from gslb.common.json_documents import JsonObject, from_json, json_fields
from gslb.control.cluster.members import Members
from gslb.control.failback.missed_holds import Knowledge, next_knowledge, possibly_held
from gslb.control.failback.models import KNOWLEDGE, SavedContact
from gslb.control.failback.witnesses import Witnesses
from gslb.control.overrides.component import OverrideControl
from gslb.control.overrides.models import OVERRIDES
from gslb.control.plans.component import Plans
from gslb.control.rollout.start_wait import WAIT_MAX_S
from gslb.model import Service, StartWait, Status
from gslb.model.identifiers import is_region_node
from gslb.runtime.clock import age_s
from gslb.runtime.context import NodeContext

LISTEN_MAX_S = 10.0  # the supervisor allows twice that for a start
MARK_INTERVAL_S = 5.0  # see `_remember`

log = logging.getLogger("gslb.control")


class CatchUp:
    """Call `configure` with each Plan, and `evaluate` with each Status.

    Attributes:
        knowledge: That of this node.
        possibly_held: By service, the regions to which this node sends no clients because of that.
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
        self.knowledge = Knowledge.LISTENING
        self.possibly_held: Mapping[str, tuple[str, ...]] = {}
        context.directory.restore("contact", self._restore)

    def configure(self, services: Sequence[Service]) -> None:
        """`services` are those with a manual failback."""
        self._services = services
        if math.isinf(self._started_at):
            self._started_at = time.monotonic()
            self.knowledge = self._witnesses.knowledge = self._first_knowledge()

    def _first_knowledge(self) -> Knowledge:
        if not self._services:
            return Knowledge.SURE
        if self._saved is None:
            return Knowledge.LISTENING if self._is_cold_start else Knowledge.SURE
        # No edge holds a region for an absence that is shorter than the delay.
        delay_s = min(service.failover_delay_s for service in self._services)
        was_away = self._is_cold_start and self._away_s >= delay_s
        if self._saved.is_in_doubt or (was_away and self._awaited_edges()):
            return Knowledge.IN_DOUBT
        return Knowledge.SURE

    def _awaited_edges(self) -> set[str]:
        """An edge that was removed from the configuration, or was never installed, isn't awaited."""
        known = set(self._saved.edges if self._saved else ())
        return known & (self._plans.config.edges.keys() or known)

    def is_listening(self, now: float) -> bool:
        """Whether a node that has just started may yet hear an edge for the first time."""
        if not self._services or now - self._started_at >= LISTEN_MAX_S:
            return False
        edges = self._plans.config.edges.keys()
        heard = (one for one in self._members.of_region("", now) if not one.missing_since)
        if edges and edges <= {self._context.node, *(one.node for one in heard if one.has_values)}:
            return False
        is_discovering = self._members.is_discovering(self._started_at, now)
        return is_discovering or not self._witnesses.is_first_round_over

    @property
    def start_wait(self) -> StartWait | None:
        """Return `Status.start_wait`. The doubt usually ends in time, and no request is refused."""
        if self.knowledge is Knowledge.SURE or not self._is_cold_start:
            return None
        return StartWait(until=self._started_at + WAIT_MAX_S)

    def evaluate(self, status: Status, now: float) -> None:
        if not self._services and self.knowledge is Knowledge.SURE:
            return
        peers = self._peers(now)
        is_listening = self.is_listening(now)
        knowledge = next_knowledge(
            self._context.node,
            self.knowledge,
            peers,
            self._awaited_edges(),
            is_listening=is_listening,
        )
        found = {}
        if knowledge is Knowledge.IN_DOUBT:
            entries = self._overrides.overrides.entries.values()
            found = possibly_held(self._services, status.held, entries, self._started_ms)
            knowledge = knowledge if found or is_listening else Knowledge.SURE
        here = self._context.region
        own = {name: (here,) for name, regions in found.items() if here in regions}
        if self.possibly_held and not found and now - self._started_at >= WAIT_MAX_S:
            node = self._context.node
            text = f"{node} knows again which regions are held for manual failback"
            emit(log, "node", node, "serving", text, level=logging.INFO)
        self.possibly_held = own if here else found
        if knowledge is not self.knowledge:
            self.knowledge = self._witnesses.knowledge = knowledge
            self._members.own_changed.send()
        self._remember(peers, now)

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

        While it has nobody to ask, the file's time is kept fresh. So a restart after a crash isn't
        taken for an absence.
        """
        old = self._saved or SavedContact()
        if self.knowledge is Knowledge.LISTENING:
            return
        if self.knowledge is Knowledge.IN_DOUBT:
            new = replace(old, is_in_doubt=True)
        else:
            edges = {one for one in (*peers, *self._members.known) if not is_region_node(one)}
            # Without `edges`, one that was retired is told from a lost one only by its long silence.
            if self._plans.config.edges or not self._members.knows_enough(now):
                edges |= self._awaited_edges()
            new = SavedContact(tuple(sorted(edges)))
        is_alone = bool(new.edges) and not (peers or new.is_in_doubt)
        if new != self._saved or (is_alone and now - self._saved_at >= MARK_INTERVAL_S):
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
