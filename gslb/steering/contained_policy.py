"""Skips an external policy that fails, so that its service still gets healthy regions.

Its bug may show only during a failover, long after the trial of the configuration, and at all edges
at once.
"""

from collections.abc import Hashable

from gslb.common.plugins import is_external
from gslb.common.tasks import Contained
from gslb.model import Candidate, Client, ClientNetwork, Note, Policy, PolicyResult, Region

_NO_VIEW = "`classify` has failed"


def contained(policy: Policy) -> Policy | _ContainedPolicy:
    """Return a built-in policy as it is, and an external one with its failures contained."""
    return _ContainedPolicy(policy) if is_external(policy.name) else policy


class _ContainedPolicy:
    def __init__(self, policy: Policy) -> None:
        self._policy = policy
        self._contained = Contained(f"the policy {policy.name}")

    def classify(self, network: ClientNetwork, regions: tuple[Region, ...]) -> Hashable:
        with self._contained:
            view = self._policy.classify(network, regions)
            hash(view)
            return view
        return _NO_VIEW

    def apply(
        self, candidates: tuple[Candidate, ...], view: Hashable, client: Client
    ) -> PolicyResult:
        with self._contained:
            # `classify` may have run in the process that builds the tables, which has no status.
            if view == _NO_VIEW:
                raise ValueError(_NO_VIEW)
            result = self._policy.apply(candidates, view, client)
            offered = set(candidates)
            for ranking in (result.candidates, *result.alternatives):
                if not (isinstance(ranking, tuple) and offered.issuperset(ranking)):
                    raise TypeError("a ranking must be a tuple of the given candidates")
            return result
        reason = "the policy has failed, so it is ignored"
        note = Note(self._policy.name, candidates[0].region.name, kept=True, reason=reason)
        return PolicyResult(candidates, (note,))
