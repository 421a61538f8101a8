"""Watches what a node's clients get during the trial of a revision. judgement.py has the rules.

For example, a trial of 60 s begins. The first second is ignored. After 10 s, the errors of www are
clearly above the baseline. If they stay so until 14 s, the trial fails. If they are back to normal by
then, it goes on, and passes after 60 s.

A 403 or 404 may be just what a client always got. So if routes or access rules change, workers also get
*reference rules*, normally those of the confirmed revision, to tell which denials are new, and which
guard has caused each.

A region that joins a service is watched more than once. If virginia joins www, its nodes must pass
before any edge sends them clients of www. So they watch again after each wave of edges, until they
have had enough of these clients. They compare them with those of dublin, whose nodes have reported
their errors when they staged the revision.
"""

import contextlib
import math
from collections import defaultdict
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import replace
from functools import cache
from typing import NamedTuple

from gslb.balancer.routing.new_denials import may_deny_others, new_guards
from gslb.balancer.routing.pool_services import PoolServices
from gslb.config.compile.plan import compile_plan
from gslb.config.files.revisions import Baseline, CandidateRevision
from gslb.config.files.texts import Revision
from gslb.config.schema.config import Config
from gslb.control.cluster.members import Members
from gslb.control.plans.component import Plans
from gslb.control.rollout import judgement
from gslb.control.rollout.models import CONFIGURATION, NAMES_MAX
from gslb.errors import ConfigError
from gslb.health.passive.client_errors import (
    DeliveredVotes,
    ErrorLevel,
    SeenTraffic,
    TrafficCounter,
    Votes,
)
from gslb.model import Balancer, Plan
from gslb.model.findings import ConfigFinding
from gslb.runtime.publisher import Publisher

SETTLE_S = 1.0  # until then, the samples of the workers have requests of the previous revision
# A finding must last this long: a new service has no answer until its first check.
FINDING_MIN_S = 4.0
TTL_MAX_S = 60.0  # with a longer TTL, the clients whose answers expire first must suffice


class _Comparison(NamedTuple):
    """How the rules of a candidate differ from those that are known to work.

    Attributes:
        references: `Plan.reference_rules`; empty at an edge.
        guards: By service, the paths of its new guards. At an edge, those of any one region.
    """

    references: Mapping[str, Balancer]
    guards: Mapping[str, Sequence[str]]


_NO_DIFFERENCE = _Comparison({}, {})


class ClientWatch:
    """The rollout calls `watch` with each revision, and `follow` and `update` during a trial.

    Times are monotonic seconds.

    Attributes:
        has_too_few: Whether the last trial had too few clients to compare error rates.
        seen: The traffic until the end of the last watch.
        watched_edges: How many edges were trying the candidate when the last watch of the joined
            services began; None once these have had enough clients.
    """

    def __init__(
        self, plans: Plans, publisher: Publisher, votes: DeliveredVotes, members: Members
    ) -> None:
        self._members = members
        self._plans = plans
        self._publisher = publisher
        self._votes = votes
        self._baseline = Baseline()
        self._since = -math.inf  # the votes before this time are about another revision
        self._until: float | None = None  # the end of the watch, while it lasts
        self._found_at: dict[str, float] = {}  # by the subject of a finding
        self._confirmed_levels: Mapping[str, ErrorLevel] = {}  # before the last trial
        self._comparison: _Comparison | None = None  # None until it is compiled
        self._has_new_references = False
        self.has_too_few = False
        self.seen: SeenTraffic | None = None
        self.watched_edges: int | None = 0

    def _levels(self, now: float, *, is_on_trial: bool) -> Mapping[str, ErrorLevel]:
        """Return what clients get with the confirmed revision.

        The errors of a failed trial must not excuse those of the next one. So until there are enough
        votes again, the levels from before it count.
        """
        levels = {} if is_on_trial else self._votes.highest_levels(now, self._since)
        if judgement.has_enough_clients(levels):
            self._confirmed_levels = levels
        elif not judgement.has_enough_clients(self._confirmed_levels):
            self._confirmed_levels = {**self._confirmed_levels, **levels}
        return self._confirmed_levels

    def with_joins(self, staged: CandidateRevision, new: Config, now: float) -> CandidateRevision:
        """Add the services that this region joins, and the levels of those that others join."""
        plans = self._plans
        if plans.plan.balancer is None or not staged.is_judged:
            return staged
        region = plans.plan.balancer.region
        growing = judgement.growing_services(plans.config, new, region)
        levels = self._levels(now, is_on_trial=False) if growing else {}
        busiest = sorted(growing & levels.keys(), key=lambda name: (-levels[name].networks, name))
        return replace(
            staged,
            joins=judgement.joined_services(plans.config, new, region),
            levels={name: replace(levels[name], served=()) for name in busiest[:NAMES_MAX]},
        )

    def with_clients(
        self, baseline: Baseline, new: Plan, now: float, *, is_on_trial: bool
    ) -> Baseline:
        """Add what clients get with the confirmed revision, just before the Plan `new` is tried."""
        levels = self._levels(now, is_on_trial=is_on_trial)
        has_enough = judgement.has_enough_clients(levels)
        levels = judgement.levels_to_watch(levels, baseline.accepted, new)
        plan = self._plans.plan
        has_new_rules = (
            plan.balancer and new.balancer and may_deny_others(plan.balancer, new.balancer)
        )
        answered = () if plan.balancer is not None else plan.services.keys() - self._servfail()
        # An edge without a front door has no requests, and that isn't worth a note.
        has_too_few = bool(new.listeners) and not has_enough
        return replace(
            baseline,
            errors=levels if has_enough else {},
            served=_served(levels, new) if has_new_rules else {},
            answered=tuple(sorted(answered)),
            has_too_few_clients=has_too_few,
        )

    def confirm(self) -> None:
        """Forget the levels of the revision that was confirmed until now, and its rules."""
        self._comparison = None
        self._plans.trial_confirmed()
        self._votes.counter = None
        self._confirmed_levels = {}

    def _servfail(self) -> tuple[str, ...]:
        return judgement.servfail_services(self._plans.plan, self._publisher.status)

    def watch(self, baseline: Baseline, now: float) -> None:
        """Start to watch, just before a revision is applied."""
        self._comparison = None
        self._votes.counter = None
        self.seen = None
        self.watched_edges = 0
        self._since = now + SETTLE_S
        self._begin(baseline, now)

    def _begin(self, baseline: Baseline, now: float) -> None:
        self._baseline = baseline
        self._until = now + baseline.watch_s
        self._found_at = {}
        self.has_too_few = baseline.has_too_few_clients

    async def follow(
        self,
        candidate: CandidateRevision,
        config_of: Callable[[Revision], Awaitable[Config]],
        now: float,
    ) -> None:
        """Give the workers the reference rules, and watch again if more edges use the candidate."""
        plans = self._plans
        comparison = self._comparison
        baseline = self._baseline
        if comparison is None and baseline.watch_s and (baseline.served or baseline.errors):
            comparison = _NO_DIFFERENCE
            with contextlib.suppress(ConfigError):  # a file may be gone after a restart in place
                old = await config_of(plans.revisions.confirmed)
                comparison = await plans.in_thread(lambda: self._compare(candidate, old))
            self._has_new_references = bool(comparison.references)
        if plans.revisions.on_trial:
            self._comparison = comparison
            plans.set_reference_rules((comparison or _NO_DIFFERENCE).references)

        if self.is_watching or self.watched_edges in {None, len(candidate.edges)}:
            return
        if (of_peers := self._baseline_of_peers(candidate, now)) is not None:
            if not self.watched_edges:
                self._since = now  # until now, only scanners have asked for these services
            self.watched_edges = len(candidate.edges)
            self._begin(of_peers, now)

    def _compare(self, candidate: CandidateRevision, old: Config) -> _Comparison:
        new, plan = self._plans.config, self._plans.plan

        @cache
        def rules(region: str, *, is_new: bool) -> Balancer:
            plan = compile_plan(new if is_new else old, generation=0, region=region, geo=None)
            assert plan.balancer is not None
            return replace(plan.balancer, pools={})

        watched = {*candidate.baseline.served, *candidate.baseline.errors}
        if plan.balancer is None:
            guards: dict[str, list[str]] = {}
            for region in old.balancers.keys() & new.balancers.keys():
                if plan.forwarding.modes and old.balancers[region] != new.balancers[region]:
                    guards |= new_guards(
                        compile_plan(new, generation=0, region=region, geo=None),
                        dict.fromkeys(watched, rules(region, is_new=False)),
                    )
            return _Comparison({}, guards)

        references = {}
        own = plan.balancer.region
        if watched and may_deny_others(rules(own, is_new=False), plan.balancer):
            references = dict.fromkeys(watched, rules(own, is_new=False))
        for name, peer in candidate.joins.items():
            # The revision may deny a path in all regions. The trial of the peer judges that.
            stays = peer in new.services[name].regions and peer in new.balancers
            references[name] = rules(peer, is_new=stays)
        return _Comparison(references, new_guards(plan, references))

    def _baseline_of_peers(self, candidate: CandidateRevision, now: float) -> Baseline | None:
        """Return the baseline of the joined services; None while an edge is still switching."""
        reported = defaultdict[str, list[ErrorLevel]](list)
        heard = set()
        for member in self._members.known.values():  # a late heartbeat must not skip the comparison
            state = member.get(CONFIGURATION)
            if not (state and state.candidate and state.candidate.version == candidate.version):
                continue
            is_switching = state.candidate.phase == "staged" or state.activating
            if is_switching and member.node in candidate.edges and member.is_alive(now):
                return None
            heard.add(member.region)
            for name in state.candidate.levels.keys() & candidate.joins.keys():
                reported[name].append(state.candidate.levels[name])

        plan = self._plans.plan
        levels = {name: ErrorLevel.pooled(own) for name, own in reported.items()}
        levels = judgement.levels_to_watch(levels, candidate.accepted, plan)
        # A region that isn't heard may have clients, and its rules are known all the same.
        watched = {*levels, *(name for name, peer in candidate.joins.items() if peer not in heard)}
        ttl_s = max((plan.services[name].ttl_max_s for name in watched), default=0.0)
        return Baseline(
            watch_s=min(ttl_s, TTL_MAX_S) + self._plans.config.reload.canary if watched else 0.0,
            accepted=candidate.accepted,
            errors=levels if judgement.has_enough_clients(levels) else {},
            served=dict.fromkeys(watched, ()),
            is_from_peers=True,
            has_too_few_clients=self.has_too_few,
        )

    @property
    def is_watching(self) -> bool:
        return self._until is not None

    def update(self, now: float) -> list[ConfigFinding]:
        """Return why the node must leave its revision; nothing if it needn't."""
        if self._until is None:
            return []
        if self._has_new_references:
            # Until the workers have them, the votes don't say which guard has refused a request.
            self._has_new_references = False
            self._until += max(0.0, now + SETTLE_S - self._since)
            self._since = max(self._since, now + SETTLE_S)
        if self._votes.counter is None and now >= self._since:
            self._votes.counter = TrafficCounter()
        votes = self._votes.votes(now, self._since)
        guards = (self._comparison or _NO_DIFFERENCE).guards
        if self._plans.plan.balancer is None:
            votes = judgement.without_refusals(votes, guards)
        findings = judgement.worse_services(self._baseline, votes, self._servfail(), guards)
        subjects = map(judgement.subject_of, findings)
        self._found_at = {subject: self._found_at.get(subject, now) for subject in subjects}
        if any(now - found_at >= FINDING_MIN_S for found_at in self._found_at.values()):
            return findings

        # Findings that come and go must not hold up the rollout for ever.
        if now >= self._until + (2 * FINDING_MIN_S if findings else 0):
            self._finish(votes)
        return []

    def _finish(self, votes: Votes) -> None:
        baseline = self._baseline
        self._until = None
        self.seen = (self._votes.counter or TrafficCounter()).total
        if not judgement.has_enough_clients(baseline.errors):
            return
        self.has_too_few = not judgement.can_tell(baseline, votes)
        if baseline.is_from_peers and all(
            name in votes and judgement.can_tell(baseline, {name: votes[name]})
            for name in baseline.errors
        ):
            self.watched_edges = None


def _served(levels: Mapping[str, ErrorLevel], plan: Plan) -> dict[str, tuple[int, ...]]:
    """Return `Baseline.served`. Requests for names that the region doesn't have may be denied."""
    local = PoolServices.of(plan).local
    return {name: level.served for name, level in levels.items() if level.served and name in local}
