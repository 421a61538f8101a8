"""Makes HTTP requests wait after a cold start, until the node has the newest confirmed revision.

While a node was away, an apply may have added a login. Its saved revision would serve those paths to
everybody. So the node first listens to the others, and catches up. After WAIT_MAX_S it serves what it
has, because a node must be able to start alone (rule 9), and reports that until it knows better. It
also waits for a Redis that refuses connections, which may be starting after the same power cut.

Only a node with a deploy key and a Redis can miss a revision. After a restart in place, or when control
is replaced, the node has been listening all along. balancer/proxy/start_hold.py holds the requests.
"""

import asyncio
import logging
import time
from collections.abc import Callable, Iterator

from gslb.common.events import emit
from gslb.control.cluster.members import Members
from gslb.control.cluster.sync.left_values import LeftValues
from gslb.control.plans.component import Plans
from gslb.control.rollout import transitions
from gslb.control.rollout.models import CONFIGURATION
from gslb.model import Plan, StartWait
from gslb.model.identifiers import NodeId, is_region_node
from gslb.model.problems import Problem, Subject
from gslb.runtime.component import Component, NodeSnapshot
from gslb.runtime.context import NodeContext

WAIT_MAX_S = 5.0
HURRY_INTERVAL_S = 0.02  # between the steps of a catch-up while requests wait
CHECK_INTERVAL_S = 0.5  # otherwise

log = logging.getLogger("gslb.control")


class StartWaitControl(Component):
    """Decides when a node that has just started is up to date.

    Attributes:
        status: `Status.start_wait`.
    """

    def __init__(
        self,
        context: NodeContext,
        plans: Plans,
        members: Members,
        left: LeftValues,
        evaluate: Callable[[], None],
        *,
        is_cold_start: bool,
    ) -> None:
        self._context = context
        self._plans = plans
        self._members = members
        self._left = left
        self._evaluate = evaluate
        self._is_cold_start = is_cold_start
        self._is_in_doubt = False
        self.status: StartWait | None = None

    async def prepare(self) -> None:
        """Find out whether the node can have missed anything. The rollout has read the keys."""
        can_miss = bool(self._plans.deploy_keys) and self._plans.config.shares_state
        self._is_in_doubt = self._is_cold_start and can_miss
        if self._is_in_doubt:
            self._left.wanted = CONFIGURATION

    def configure(self, plan: Plan) -> None:
        """Start the clock with the first Plan. Until then, the node neither serves nor listens."""
        if self._is_cold_start and self._is_in_doubt:
            self.status = StartWait(until=time.monotonic() + WAIT_MAX_S)
        self._is_cold_start = False

    @property
    def is_waiting(self) -> bool:
        """Whether requests wait."""
        return self._is_in_doubt and self.status is not None

    @property
    def check_interval_s(self) -> float:
        """The pause between the steps of the rollout. A catch-up takes several in a row."""
        return HURRY_INTERVAL_S if self.is_waiting else CHECK_INTERVAL_S

    async def run(self) -> None:
        while self._is_in_doubt:
            await asyncio.sleep(self.check_interval_s)
            doubt = self._doubt()
            if doubt is None:
                self._is_in_doubt = False
                if self.status is not None:
                    self.status = self.status._replace(generation=self._plans.plan.generation)
                    self._evaluate()
            elif self.status is not None and time.monotonic() >= self.status.until:
                self.status = None
                text = f"{self._context.node} serves with a configuration that may be outdated"
                directory = str(self._context.config_directory)
                emit(log, "configuration", directory, "unverified", text, reason=doubt)

    def knows_newest(self) -> bool:
        """Whether the node has learnt from the others which revision is the newest confirmed one.

        One node that has been listening for a while is enough, so a dead site delays nobody. One that
        has just started isn't, since it may have been away together with this one. Then it takes
        the last report of every node that has run meanwhile, or else a node of every edge and region.
        """
        reported = self._members.values(CONFIGURATION, time.monotonic())
        states = {node: state for node, state in reported.items() if state is not None}
        newest = self._plans.revisions.newest.version
        if any(state.newest > newest for state in states.values()):
            return False  # its signed confirmation has yet to arrive
        if any(state.is_settled for state in states.values()):
            return True
        last = [left or states.get(node) for node, left in self._left.values.items()]
        if last and all(state is not None and state.newest <= newest for state in last):
            return True
        config = self._plans.config
        nodes = *states, self._context.node
        edges = {node for node in nodes if not is_region_node(node)}
        regions = {NodeId.parse(node).name for node in nodes if is_region_node(node)}
        # Without `edges`, there can be any number of them.
        hears_edges = bool(config.edges) and config.edges.keys() <= edges
        return hears_edges and config.balancers.keys() <= regions

    def _doubt(self) -> str | None:
        """Return why the node may yet get a newer revision.

        None also if it can't use the newest one. The rollout reports that, and waiting wouldn't help.
        """
        revisions = self._plans.revisions
        version = revisions.newest.version
        if transitions.is_behind(revisions) and self._plans.loaded.version != version:
            return f"it hasn't yet caught up with the version {version}"
        if not self.knows_newest():
            return "it hasn't yet learnt from the other nodes which version is the newest"
        return None

    def find_problems(self, snapshot: NodeSnapshot) -> Iterator[Problem]:
        if self._is_in_doubt and self.status is None and (doubt := self._doubt()):
            node = self._context.node
            headline = f"{node} serves with a configuration that may be outdated"
            yield Problem("node_differs", Subject(node=node, aspect="start"), headline, (doubt,))
