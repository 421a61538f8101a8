"""Watches what a node's clients get during the trial of a revision. judgement.py has the rules."""

from __future__ import annotations

import math
from collections.abc import Mapping
from dataclasses import replace

from gslb.config.files.revisions import Baseline
from gslb.control.plans.component import Plans
from gslb.control.rollout import judgement
from gslb.health.client_errors import DeliveredVotes, ErrorLevel
from gslb.model import Plan
from gslb.model.findings import ConfigFinding
from gslb.runtime.publisher import Publisher

SETTLE_S = 1.0  # until then, the samples of the workers have requests of the previous revision
HOLD_S = 4.0  # a finding must last this long: a new service has no answer until its first check


class ClientWatch:
    """The rollout calls `watch` with each revision, and `update` during a trial.

    Times are monotonic seconds.

    Attributes:
        has_too_few: Whether the last trial had too few clients to compare error rates.
    """

    def __init__(self, plans: Plans, publisher: Publisher, votes: DeliveredVotes) -> None:
        self._plans = plans
        self._publisher = publisher
        self._votes = votes
        self._baseline = Baseline()
        self._since = -math.inf  # the votes before this time are about another revision
        self._until: float | None = None  # the end of the watch, while it lasts
        self._found_at: dict[str, float] = {}  # by the name of a finding
        self._confirmed_levels: Mapping[str, ErrorLevel] = {}  # before the last trial
        self.has_too_few = False

    def with_clients(
        self, baseline: Baseline, new: Plan, now: float, *, is_on_trial: bool
    ) -> Baseline:
        """Add what clients get with the confirmed revision, just before the Plan `new` is tried.

        The errors of a failed trial must not excuse those of the next one. So until there are enough
        votes again, the levels from before it count.
        """
        levels = {} if is_on_trial else self._votes.highest_levels(now, self._since)
        if judgement.has_enough_clients(levels):
            self._confirmed_levels = levels
        plan = self._plans.plan
        answered = () if plan.balancer is not None else plan.services.keys() - self._servfail()
        # An edge without a front door has no requests, and that isn't worth a note.
        has_too_few = bool(new.listeners) and not self._confirmed_levels
        return replace(
            baseline,
            errors=judgement.levels_to_watch(self._confirmed_levels, baseline.accepted, new),
            answered=tuple(sorted(answered)),
            has_too_few_clients=has_too_few,
        )

    def confirm(self) -> None:
        """Forget the levels of the revision that was confirmed until now."""
        self._confirmed_levels = {}

    def _servfail(self) -> tuple[str, ...]:
        return judgement.servfail_services(self._plans.plan, self._publisher.status)

    def watch(self, baseline: Baseline, now: float) -> None:
        """Start to watch, just before a revision is applied."""
        self._baseline = baseline
        self._since = now + SETTLE_S
        self._until = now + baseline.watch_s
        self._found_at = {}
        self.has_too_few = baseline.has_too_few_clients

    @property
    def is_watching(self) -> bool:
        return self._until is not None

    def update(self, now: float) -> list[ConfigFinding]:
        """Return why the node must leave its revision; nothing if it needn't."""
        if self._until is None:
            return []
        votes = self._votes.votes(now, self._since)
        findings = judgement.worse_services(self._baseline, votes, self._servfail())
        self._found_at = {one.name: self._found_at.get(one.name, now) for one in findings}
        if any(now - found_at >= HOLD_S for found_at in self._found_at.values()):
            return findings

        # Findings that come and go must not hold up the rollout for ever.
        if now >= self._until + (2 * HOLD_S if findings else 0):
            if judgement.has_enough_clients(self._baseline.errors):
                self.has_too_few = not judgement.can_tell(self._baseline, votes)
            self._until = None
        return []
