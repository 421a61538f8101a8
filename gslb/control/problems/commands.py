"""Builds the command that is suggested for a problem, on the node that shows or sends it.

The right command depends on what that node knows, so none travels in a report. None acts on "this
host", as `gslb reload` does, because the operator may be on any host.
"""

import shlex
from collections.abc import Sequence
from dataclasses import dataclass, replace

from gslb.config.schema.alerts import traits_of
from gslb.config.schema.config import Config
from gslb.control.problems.merge import ClusterProblem, SuggestedOverride
from gslb.control.problems.stays import StayNote
from gslb.health.overrides.kinds import ForceUp, Override, Weight
from gslb.model.identifiers import NodeId
from gslb.model.problems import Aspect, ProblemState


@dataclass(frozen=True, slots=True)
class CommandBuilder:
    """Builds commands from what one node knows.

    Attributes:
        node: The name of this node.
        config: Its configuration.
        overrides: Its active overrides.
        stays: Why the clients of failing pools aren't moved.
    """

    node: str
    config: Config
    overrides: Sequence[Override]
    stays: Sequence[StayNote] = ()

    def with_command(self, problem: ClusterProblem) -> ClusterProblem:
        """Add the command to run next, quoted for a shell, if any would help.

        If clients fail and aren't moved, also add why, since that decides whether to move them.
        """
        override = self._remedy(problem)
        details = problem.details
        if (stay := self._stay_of(problem)) is not None:
            # The errors of a scanner are a ticket, and no reason for a drain.
            is_page = problem.level == "page"
            details += stay.with_command if is_page else stay.clauses
            override = override or (stay.remedy if is_page else None)
        command = override.command if override else ""
        if not override and (arguments := self._inspection(problem)):
            command = shlex.join(["gslb", *arguments])
        return replace(problem, details=details, command=command, override=override)

    def _stay_of(self, problem: ClusterProblem) -> StayNote | None:
        if not traits_of(problem.rule).fails_requests or problem.state is not ProblemState.ACTIVE:
            return None
        pool = problem.subject.region, problem.subject.pool
        return next((stay for stay in self.stays if (stay.region, stay.pool) == pool), None)

    def _remedy(self, problem: ClusterProblem) -> SuggestedOverride | None:
        """Return the change that ends a problem, if there is a safe one."""
        target = problem.subject.target
        if problem.stale or target is None:
            return None
        if traits_of(problem.rule).command == "drain" and self._is_known_server(problem):
            return SuggestedOverride(target, "drain")
        if problem.rule == "override_stale":
            overrides = [override for override in self.overrides if override.target == target]
            if problem.subject.aspect is None:  # it is forced up
                overrides = [override for override in overrides if isinstance(override, ForceUp)]
            else:
                overrides = [override for override in overrides if not override.expires_ms]
            if not all(isinstance(override, Weight) for override in overrides):
                return SuggestedOverride(target, "auto")
            if overrides:
                return SuggestedOverride(target, "weight:auto")
        return None

    def _is_known_server(self, problem: ClusterProblem) -> bool:
        """Return whether this node knows the server. Otherwise it would refuse to drain it."""
        subject = problem.subject
        balancer = self.config.balancers.get(subject.region) if subject.region else None
        if balancer is None or subject.service or subject.pool not in balancer.pools:
            return False
        if self.node in problem.nodes:
            return bool(subject.server)
        return any(server.name == subject.server for server in balancer.pools[subject.pool].servers)

    def _inspection(self, problem: ClusterProblem) -> list[str]:
        """Return the arguments of a command that only shows more about the subject."""
        command = traits_of(problem.rule).command
        if command in ("domains", "zone claims"):
            return command.split()
        if problem.subject.aspect == Aspect.START:  # a region that was never reached has no history
            return ["status", "--all"]
        config = self.config
        own_name = NodeId.parse(self.node).name
        name = problem.subject.site or problem.subject.service
        if name is None:
            return []
        # These commands query the region's own node, so they are suggested only there.
        if command and command != "drain" and name == own_name and name in config.balancers:
            return [*command.split(), "--region", name]
        if any(name in names for names in (config.regions, config.edges, config.services)):
            return ["history", "--subject", name]
        return []
