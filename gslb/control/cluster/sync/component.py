"""Publishes the values of all components, applies the keys, and shows the state of the store."""

import logging
import math
import time
from base64 import b64decode
from collections import Counter
from collections.abc import Callable, Iterator, Sequence

from gslb.common.logs import LogThrottle
from gslb.common.metrics import IGNORED
from gslb.common.report_fields import DECLARED_FIELDS
from gslb.common.tasks import Contained
from gslb.control.cluster.members import DISCOVERY_S
from gslb.control.cluster.sync.models import StoreStatus
from gslb.control.cluster.sync.problems import StoreProblems, duplicate_name
from gslb.control.cluster.sync.store_sync import DUPLICATE_S, LocalNode, StoreSync
from gslb.control.plans.component import Plans
from gslb.model import Plan
from gslb.model.problems import Problem, Subject
from gslb.runtime.component import Component, NodeSnapshot
from gslb.runtime.context import NodeContext
from gslb.runtime.shared_memory import CLOCK_WRONG_MS
from gslb.store.senders import Senders
from gslb.store.signatures import Signer

CLOCK_MAX_S = 10.0  # a clock that differs more from those of the other nodes is wrong
LOGGED_NODES_MAX = 10  # with invalid values, in one minute

log = logging.getLogger("gslb.state")


class ReportSync(Component):
    """Connects the components to the shared store."""

    def __init__(self, context: NodeContext, plans: Plans, components: Sequence[Component]) -> None:
        """`components` may grow until `run`."""
        self._context = context
        self._components = components
        self._plans = plans
        self._risk = ""  # the risk that was logged last
        self.own_key_problem: Problem | None = None  # why other nodes ignore this one
        self._problems = StoreProblems(context.node)
        self.farewell = True  # whether `stop` sends a last heartbeat
        self._dropped = Counter[str]()  # invalid entries, by the name of their value
        self._throttle = LogThrottle(keys_max=LOGGED_NODES_MAX)
        # Until then, the previous control process's estimate of the clock error is kept.
        self._known_until = time.monotonic() + DISCOVERY_S
        config = plans.config
        self.signer = Signer(
            config.cluster, config.secrets.cluster, required=config.state.require_signatures
        )
        node = LocalNode(
            name=context.node,
            incarnation=context.directory.raise_incarnation(),
            report=self._report,
            raise_incarnation=context.directory.raise_incarnation,
            now_ms=context.now_ms,
            own_host=plans.plan.own_host,
        )
        self.sync = StoreSync(config.state.redis, self.signer, node)
        self.sync.inbox.invalid.connect(self._count_invalid)
        self.members = self.sync.members
        self.watchers = self.sync.inbox.watchers

    def _count_invalid(self, node: str, name: str, entries: int) -> None:
        self._dropped[name] += entries
        if self._throttle.allows(node, time.monotonic()):
            details = {"field": name, "entries": entries}
            log.warning("ignoring invalid entries in the report of %s", node, extra=details)

    def _compare_clocks(self) -> None:
        """Estimate the error of this host's clock from the others, and publish it to workers."""
        now = time.monotonic()
        clock_s = time.time()
        ahead_s, wrong_s = (
            error_s if abs(error_s) > CLOCK_MAX_S else 0.0
            for error_s in self.sync.replays.clock_ahead_s(now, clock_s)
        )
        if self.sync.replays.recent_senders(now):
            self._known_until = math.inf if wrong_s else now
        elif now < self._known_until:
            return  # a clock that was wrong when the others became unreachable is still wrong
        self._context.clock_problem = _clock_problem(self._context.node, ahead_s, wrong_s)
        wrong_ms = self._context.now_ms() - int((clock_s - wrong_s) * 1000)
        self._context.scoreboard.rows[0].header[CLOCK_WRONG_MS] = wrong_ms

    def _report(self) -> dict[str, object]:
        self._compare_clocks()  # at least once a second, even while the store is down
        payload: dict[str, object] = {}
        for component in self._components:
            with Contained(f"the report of {type(component).__name__}"):
                payload |= component.report()
        return payload

    def configure(self, plan: Plan) -> None:
        """Apply the keys, which may have changed."""
        config = self._plans.config
        senders = self._senders()
        self.sync.configure(config, senders)
        self._log_risk(senders)
        self._check_own_key(senders)

    def _log_risk(self, senders: Senders) -> None:
        """Log once if reports are unsigned, or if all nodes share one key."""
        previous = self._risk
        self._risk = ""
        if not self._plans.config.state.redis:
            return
        if not self.signer.required:
            self._risk = (
                "reports in the shared store need no signature: "
                "anyone with write access to it can redirect clients"
            )
            if self._risk != previous:
                log.warning(
                    self._risk, extra={"remedy": "set secrets.cluster, see docs/concepts/state.md"}
                )
        elif not senders.keys:
            self._risk = (
                "all nodes sign with the same key: a compromised host can impersonate all of them"
            )
            if self._risk != previous:
                remedy = "give each node a key of its own, see gslb generate keys --help"
                log.info(self._risk, extra={"remedy": remedy})

    def _check_own_key(self, senders: Senders) -> None:
        previous = self.own_key_problem
        self.own_key_problem = None
        if senders.keys and self.signer.public_key not in senders.keys.get(self._context.name, ()):
            self.own_key_problem = Problem(
                "invalid_signature",
                Subject(node=self._context.node),
                f"The other nodes ignore {self._context.node}",
                ("node_keys doesn't list its key",),
            )
            if not previous:
                remedy = "list its public key, see gslb generate keys --help"
                log.error(self.own_key_problem.text, extra={"remedy": remedy})

    def _senders(self) -> Senders:
        """Return the nodes that the configuration lists."""
        config = self._plans.config
        keys = {
            name: frozenset(map(b64decode, encoded)) for name, encoded in config.node_keys.items()
        }
        edges = config.edges.keys() or keys.keys() - config.regions.keys()
        return Senders(
            edges=frozenset(edges) or None,
            regions=frozenset(config.balancers),
            keys=keys,
            home=self._context.region,
            watched=config.watched_regions,
        )

    async def run(self) -> None:
        await self.sync.run()

    async def stop(self) -> None:
        await self.sync.close(farewell=self.farewell)

    # For people and Prometheus

    def find_problems(self, snapshot: NodeSnapshot) -> Iterator[Problem]:
        node = self._context.node
        now = snapshot.now
        senders = self.sync.replays.recent_senders(now)
        yield from self._problems.update(self.sync.endpoints(), senders, self.own_key_problem, now)
        if now - self.sync.duplicate_at < DUPLICATE_S:
            yield duplicate_name(node)
        if self._context.clock_problem:
            yield self._context.clock_problem

    def describe(self) -> StoreStatus:
        return StoreStatus(self.sync.outbox.incarnation, self.sync.endpoints())

    def gauge(self, put: Callable[..., None]) -> None:
        for name in DECLARED_FIELDS:
            put("gslb_report_entries_dropped_total", self._dropped[name], field=name)
        for endpoint in self.sync.endpoints():
            labels = {"endpoint": endpoint.endpoint}
            put("gslb_store_up", endpoint.up, **labels)
            if endpoint.age_s is not None:
                put("gslb_store_lag_seconds", endpoint.age_s, **labels)
            put("gslb_store_round_trip_seconds", endpoint.round_trip_s, **labels)
            for reason in IGNORED:
                count = endpoint.ignored.get(reason, 0)
                put("gslb_store_ignored_total", count, reason=reason, **labels)


def _clock_problem(node: str, ahead_s: float, wrong_s: float) -> Problem | None:
    """Describe what is wrong with this host's clock. See ReplayGuard.clock_ahead_s."""
    if wrong_s:
        direction = "ahead of" if wrong_s > 0 else "behind"
        headline = f"The clock of {node} is {abs(wrong_s):.0f} s {direction} most others"
        return Problem("clock_skew", Subject(node=node), headline)
    if ahead_s:  # the median is halfway between this clock and the others
        headline = f"The clocks of {node} and of another node differ by {abs(ahead_s) * 2:.0f} s"
        return Problem("clock_skew", Subject(node=node), headline, ("one of them is wrong",))
    return None
