"""Decides whether the loss of a region is proven, so that an edge may hold it (rule 34).

A hold is final, and sends all writes to the standby. But an edge that can't reach the primary
doesn't know whether the primary is dead, its own site is cut off, or only the link between them has
failed. In the last two cases, other clients go on writing to the primary. So it takes one of these:

1. The region reports its own failure.
2. Without witnesses, most voters see the loss. A silent voter counts against it.
3. With witnesses, one of them reaches this edge, so clients do, too. A majority can't replace this,
   because most voters may share the site that is cut off. It is then enough that most voters see the
   loss, or that no other edge still sees the region up.

For example, two sites have an edge and a region each, and the standby's edge has lost the primary:

    what has failed          a witness reaches   the other edge            the primary is
    the primary's power      this edge           is silent                 held
    the standby's uplink     nobody              is silent                 not held
    the link between them    both edges          reaches the primary       not held
"""

import math
from dataclasses import dataclass
from typing import NamedTuple

from gslb.common.text import some_names

# How long another edge's "the region is up" prevents a hold, so that a few lost packets allow none.
OBJECTION_S = 20.0
# The witnesses ask once a second. After this time, they have also tried the other edges repeatedly.
SETTLED_S = 4.0


@dataclass(frozen=True, slots=True)
class Uplink:
    """From when until when the witnesses have reached this edge, without a gap of SETTLED_S."""

    since: float = math.inf
    until: float = -math.inf

    def reached(self, at: float) -> Uplink:
        """Add the time of the newest query that has come back."""
        if at <= self.until:
            return self
        return Uplink(self.since if at - self.until < SETTLED_S else at, at)

    def works(self, now: float) -> bool:
        return now - self.until < SETTLED_S


@dataclass(frozen=True, slots=True, kw_only=True)
class Loss:
    """What an edge knows about a service that is down in a region.

    Attributes:
        since: When the edge first saw it down.
        failing_since: When its checks began to fail. None if they pass again, but not yet `rise` times.
        is_self_reported: The region says that it has no servers or certificate, or is stopping.
        votes: How many of the `voters` see it down.
        objectors: The other edges that have lately reported it up.
        uplink: None without witnesses.
        round_s: The time in which this edge checks the region again; 0 if it has responded.
    """

    since: float
    failing_since: float | None
    is_self_reported: bool = False
    votes: int = 1
    voters: int = 1
    objectors: frozenset[str] = frozenset()
    uplink: Uplink | None = None
    round_s: float = 0.0

    @property
    def has_majority(self) -> bool:
        return 2 * self.votes > self.voters

    @property
    def is_disputed(self) -> bool:
        """Whether another edge still sends clients there, and may be right."""
        return bool(self.objectors) and not (self.is_self_reported or self.has_majority)


class Doubt(NamedTuple):
    """Why a loss isn't proven, as a clause for operators, and since when the loss has lasted."""

    text: str
    since: float
    was_never_reached: bool = False


def doubt_after_start(loss: Loss) -> Doubt:
    """Return why a region isn't held that hasn't answered since this edge's start (rule 36)."""
    text = "it hasn't answered since that edge started, so the link may not be open yet"
    return Doubt(text, loss.since, was_never_reached=True)


def doubt_of(loss: Loss, now: float) -> Doubt | None:
    """Return why a loss isn't proven, or None if it is."""
    text = None if loss.is_self_reported else _missing_proof(loss, now)
    return None if text is None else Doubt(text, loss.since)


def _missing_proof(loss: Loss, now: float) -> str | None:
    if loss.failing_since is None:
        return "it passes its checks again"
    if loss.is_disputed:
        verb = "reaches" if len(loss.objectors) == 1 else "reach"
        return f"{some_names(loss.objectors)} still {verb} it, so only a link may have failed"
    if loss.uplink is None:
        votes = f"only {loss.votes} of {loss.voters} edges and regions see that"
        return None if loss.has_majority else f"{votes}, and `probe.witnesses` names no resolver"
    if not loss.uplink.works(now):
        return "no witness reaches that edge, so its own site may be cut off"
    # When an uplink returns, the witnesses may notice that before the checks do.
    if loss.uplink.until - max(loss.uplink.since, loss.since) < max(SETTLED_S, loss.round_s):
        return "the witnesses are still being asked"
    return None
