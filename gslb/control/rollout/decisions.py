"""The state machine of a node's revisions, which is the same for every source.

    offered ─► checked ─► waits for its canary ─► activated ─► restarted, if necessary
                  └─► refused ◄─┘                     └─► reverted ◄─┘

A node reverts if the revision doesn't start, or if its clients fare worse with it.

canary.py decides when a node may follow the others, and component.py carries both out.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import dataclass, replace

from gslb.config.files.revisions import NOTHING, Revisions, Rollback
from gslb.config.files.texts import Revision
from gslb.config.schema.config import Config
from gslb.model import Plan

# These findings are about the history of a revision, and not about its content. So a bundle can't
# accept them in advance: only a reload can.
ROLLED_BACK = "rolled-back"
REFUSED_BY_PEER = "refused-by-peer"


@dataclass(frozen=True, slots=True)
class ReloadRequest:
    """The options of a reload.

    Attributes:
        accepted: The findings that the operator accepts: see model/findings.py.
        skip_canary: Apply it without a canary on another node.
        author: The operator.
        catches_up_with: A version that other nodes use, after this one has missed some. Its impact
            on clients was checked step by step, so the sum of the steps needs no confirmation.
    """

    accepted: frozenset[str] = frozenset()
    skip_canary: bool = False
    author: str = ""
    catches_up_with: str = ""


def merged(requests: Sequence[ReloadRequest]) -> ReloadRequest:
    """Return the options of a reload that several requests share."""
    # The log must name who has bypassed a check.
    bypassing = [request for request in requests if request.accepted or request.skip_canary]
    return ReloadRequest(
        accepted=frozenset(name for request in requests for name in request.accepted),
        skip_canary=any(request.skip_canary for request in requests),
        author=next((each.author for each in (*bypassing, *requests) if each.author), ""),
        catches_up_with=max((request.catches_up_with for request in requests), default=""),
    )


def canary_order(config: Config, role: str) -> tuple[str, ...]:
    """Return the edges, or the regions that have nodes, in the order of the configuration."""
    return tuple(config.edges if role == "edge" else config.balancers)


def changed_regions(old: Config, new: Config) -> frozenset[str]:
    """Return the regions whose balancers have other settings."""
    before = old.balancers
    return frozenset(name for name, one in new.balancers.items() if one != before.get(name))


def affects_clients(old: Plan, new: Plan) -> bool:
    """Return whether a node may answer requests differently. Otherwise no error is due to the change."""
    return replace(old, zones={}) != replace(new, zones={})


def needs_canary(config: Config, role: str, *, has_shared_store: bool) -> bool:
    """Return whether a new revision goes through a canary.

    Edges always use one: without a shared store, they follow the first edge by the clock.
    """
    return bool(config.reload.canary) and (role == "edge" or has_shared_store)


def remedy_for(finding: str) -> str:
    """Return how to get past ROLLED_BACK or REFUSED_BY_PEER."""
    return f"change it, or run `gslb reload --accept {finding}`"


def objection(revisions: Revisions, version: str) -> str:
    """Return why a node doesn't try a version again without a confirmation; "" if it does."""
    if version == revisions.active.version:
        return ""
    remedy = remedy_for(ROLLED_BACK)
    if version == revisions.rollback.version:
        author = revisions.rollback.author or "an operator"
        return f"{author} has rolled back this configuration ({remedy})"
    if version == revisions.latest and revisions.failure:
        if revisions.findings:
            names = ",".join(revisions.findings)
            is_bundle = "-" in version
            option = (
                f"apply --accept {names}" if is_bundle else f"reload --accept {names},{ROLLED_BACK}"
            )
            remedy = f"if intended: `gslb {option}`"
        return f"this node has rolled back this configuration: {revisions.failure} ({remedy})"
    return ""


# Transitions


def offered(revisions: Revisions, version: str) -> Revisions:
    """Return the state after the source has provided a valid revision."""
    if version == revisions.latest:
        return revisions
    return replace(revisions, latest=version, failure="")


def confirmed(revisions: Revisions, accepted: Collection[str], now_ms: int) -> Revisions:
    """Return the state without the objections to the latest version that an operator has accepted."""
    if ROLLED_BACK in accepted:
        if revisions.rollback.version == revisions.latest:
            revisions = replace(revisions, rollback=new_rollback(revisions, "", "", now_ms))
        revisions = replace(revisions, failure="")
    if REFUSED_BY_PEER in accepted and revisions.phase == "joining":
        revisions = replace(revisions, phase="serving")
    return revisions


def activated(revisions: Revisions, revision: Revision, *, skips_active: bool = False) -> Revisions:
    """Return the state with a revision in use.

    With `skips_active`, the cluster has never adopted the active one, so nothing returns to it.
    """
    previous = revisions.active
    if revision.version == previous.version or skips_active or revisions.phase == "joining":
        previous = revisions.previous
    return replace(offered(revisions, revision.version), active=revision, previous=previous)


def restarted(revisions: Revisions) -> Revisions:
    """Return the state after a restart. A revision that was rolled back was kept only until then."""
    if revisions.previous.version == revisions.rollback.version:
        revisions = replace(revisions, previous=NOTHING)
    return replace(revisions, phase="serving", baseline=None)


def reverted(revisions: Revisions, failure: str = "", findings: Sequence[str] = ()) -> Revisions:
    """Return the state with the previous revision in use, after a rollback or a `failure`."""
    latest = revisions.active.version if failure else revisions.latest
    return Revisions(
        revisions.previous, NOTHING, latest, failure, revisions.rollback, findings=tuple(findings)
    )


# Rollbacks


def can_roll_back(revisions: Revisions, version: str) -> bool:
    """Return whether a node has another revision than this one."""
    return version != revisions.active.version or bool(revisions.previous.version)


def new_rollback(revisions: Revisions, version: str, author: str, now_ms: int) -> Rollback:
    """Return a rollback that is newer than the last one, even if the clock was set back."""
    return Rollback(version, max(now_ms, revisions.rollback.at_ms + 1), author)


def supersedes(rollback: Rollback, other: Rollback, newest: str) -> bool:
    """Return whether a node keeps and reports `rollback` instead of `other`.

    The later one wins, unless only one is about the version that is known to be the `newest`: an
    edge that was cut off may have rolled back an older one since.
    """
    if newest and (rollback.version == newest) != (other.version == newest):
        return rollback.version == newest
    return rollback.at_ms > other.at_ms
