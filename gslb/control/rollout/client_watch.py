"""Watches what a node's clients get after it has activated a revision. judgement.py has the rules.

An incident that begins during a rollout looks like the effect of the revision. So the nodes that
don't watch one serve as the control group: for as long as another node does, they report where their
own errors have risen.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Iterable, Mapping
from dataclasses import replace
from itertools import islice

from gslb.config.files.revisions import Baseline
from gslb.control.plans.component import Plans
from gslb.control.rollout import judgement
from gslb.control.rollout.canary import Reports
from gslb.control.rollout.models import RISES_MAX
from gslb.health.client_errors import DeliveredVotes, ErrorLevel
from gslb.health.outcomes import NETWORKS_MIN, RECENT_VOTES
from gslb.model import Plan
from gslb.model.findings import ConfigFinding
from gslb.model.identifiers import is_region_node
from gslb.runtime.publisher import Publisher

SETTLE_S = 1.0  # until then, the samples of the workers have requests of the previous revision
# A finding must last this long. In this time, distant nodes report an incident that they share.
HOLD_S = 4.0
TOO_FEW = (
    f"too few requests to tell whether its clients fare worse: it takes {NETWORKS_MIN} networks"
)


class ClientWatch:
    """The rollout calls `watch` with each revision, and `update` once a second.

    Times are monotonic seconds.

    Attributes:
        note: What the operator should know about the last watch; "" if nothing.
        rises: What this node reports as a member of the control group.
    """

    def __init__(self, plans: Plans, publisher: Publisher, votes: DeliveredVotes) -> None:
        self._plans = plans
        self._publisher = publisher
        self._votes = votes
        self._baseline = Baseline()
        self._since = -math.inf  # the votes before this time are about another revision
        self._until: float | None = None  # the end of the watch, while it lasts
        self._found_at: dict[str, float] = {}  # by the name of a finding
        # The levels when another node's rollout began, and that time.
        self._control: tuple[Baseline, float] | None = None
        self.note = ""
        self.rises: Mapping[str, float] = {}

    def with_clients(
        self, baseline: Baseline, new: Plan, confirmed: Collection[str], now: float
    ) -> Baseline:
        """Add what clients get just before a revision, whose Plan is `new`, replaces the current one.

        `confirmed` is as for `levels_to_watch`.
        """
        levels = self._votes.highest_levels(now)
        watched = judgement.levels_to_watch(levels, confirmed, new)
        # An edge without a front door has no requests, and that isn't worth a note.
        has_too_few = bool(new.listeners) and not judgement.has_enough_clients(levels)
        return replace(self._with_levels(baseline, watched), has_too_few_clients=has_too_few)

    def _with_levels(self, baseline: Baseline, levels: Mapping[str, ErrorLevel]) -> Baseline:
        plan = self._plans.plan
        answered = () if plan.balancer is not None else plan.services.keys() - self._servfail()
        return replace(baseline, errors=levels, answered=tuple(sorted(answered)))

    def _servfail(self) -> tuple[str, ...]:
        return judgement.servfail_services(self._plans.plan, self._publisher.status)

    def watch(self, baseline: Baseline, now: float) -> None:
        """Start to watch, just before a revision is applied."""
        self._baseline = baseline
        self._since = now + SETTLE_S
        has_evidence = baseline.answered or judgement.has_enough_clients(baseline.errors)
        self._until = now + baseline.watch_s if has_evidence else None
        self._found_at = {}
        self._control = None
        self.note = TOO_FEW if baseline.has_too_few_clients else ""
        self.rises = {}

    @property
    def is_watching(self) -> bool:
        """Whether others must wait for the result. SERVFAIL shows at once, so they don't for that."""
        has_clients = judgement.has_enough_clients(self._baseline.errors)
        return self._until is not None and (has_clients or bool(self._found_at))

    def update(self, peers: Reports, now: float) -> list[ConfigFinding]:
        """Return why the node must leave its revision; nothing if it needn't."""
        findings = [] if self._until is None else self._judge(self._until, peers, now)
        states = [report.state for report in peers.values()]
        is_needed = any(state.watching or state.activating for state in states)
        if is_needed and not self.is_watching:
            self._measure_for_others(now)
        else:
            self._control = None
            self.rises = {}
        return findings

    def _judge(self, until: float, peers: Reports, now: float) -> list[ConfigFinding]:
        # What an edge forwards includes the errors of a region's canary, so it excuses no region.
        is_edge = self._plans.plan.balancer is None
        others = (report.rises for node, report in peers.items() if is_edge or is_region_node(node))
        votes = self._votes.votes(now, self._since)
        elsewhere = _largest(others, self._baseline.errors)
        findings = judgement.worse_services(self._baseline, votes, self._servfail(), elsewhere)

        self._found_at = {one.name: self._found_at.get(one.name, now) for one in findings}
        if any(now - found_at >= HOLD_S for found_at in self._found_at.values()):
            return findings

        # Findings that come and go must not hold up the rollout for ever.
        if now >= until + (2 * HOLD_S if findings else 0):
            if self.is_watching and not judgement.can_tell(self._baseline, votes):
                self.note = TOO_FEW
            self._until = None
        return []

    def _measure_for_others(self, now: float) -> None:
        if self._control is None:
            # The effect of its own revision must not excuse the same effect at another node.
            self._control = self._with_levels(Baseline(), self._votes.levels(now, self._since)), now
        baseline, since = self._control
        periods = self._votes.votes(now, since), self._votes.votes(now, since, RECENT_VOTES)
        rises = judgement.reported_rises(baseline, periods, self._servfail())
        self.rises = dict(islice(rises.items(), RISES_MAX))


def _largest(reports: Iterable[Mapping[str, float]], services: Iterable[str]) -> dict[str, float]:
    """Merge the rises of several nodes. A full report stands for all the services that it lacks."""
    largest: dict[str, float] = {}
    for rises in reports:
        omitted = dict.fromkeys(services, min(rises.values())) if len(rises) == RISES_MAX else {}
        for service, size in (omitted | dict(rises)).items():
            largest[service] = max(size, largest.get(service, 0.0))
    return largest
