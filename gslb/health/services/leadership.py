"""Finds the leader of an active/standby service from the results of its check.

gslb holds no election. The service does, as with Patroni, and its check passes only at the leader.
The result changes only on positive evidence: the check passes in one region, and is known to fail
in all others. So neither the region that answers first after a start nor an old leader that returns
can win, and an edge that sees nothing changes nothing.

For example, in a switchover from eu-west to us-east:

    eu-west   us-east   leader
    passes    fails     eu-west
    fails     fails     eu-west, as the last single leader
    fails     passes    us-east
    passes    passes    us-east, although eu-west claims to lead again
"""

from collections.abc import Collection, Mapping
from dataclasses import replace

from gslb.model import Leadership, RegionStatus, State

CUT_OFF_S = 10.0  # a busy node may send no probes and read no heartbeats for several seconds
# A node whose own check of the leader passes follows the majority only after this time. When a link
# opens, the votes from its other end arrive before the checks there have passed.
OUTVOTED_S = 10.0


def find_leader(
    last: str | None, checks: Mapping[str, RegionStatus], forced_down: Collection[str] = ()
) -> Leadership:
    """Return the leadership of one service.

    Args:
        last: The last single leader, if one is known.
        checks: For each region of the service, whether its check passes (UP), fails (DOWN) or has
            no result yet.
        forced_down: The regions that an override forces down. This only decides between several
            regions whose checks pass.
    """
    passing = [region for region, check in checks.items() if check.state is State.UP]
    unknown = [region for region, check in checks.items() if check.state is State.UNKNOWN]
    if len(passing) == 1 and not unknown:
        return Leadership(passing[0], f"{passing[0]} is the leader: only its check passes", checks)
    eligible = [region for region in passing if region not in forced_down]
    if len(eligible) == 1 and not unknown:
        reason = f"the check passes in {_listed(passing)}; an override chose {eligible[0]}"
        return Leadership(eligible[0], reason, checks)

    if len(passing) > 1:
        problem = f"the check passes in {_listed(passing)}"
    elif unknown:
        problem = f"the check has no result in {_listed(unknown)}"
    else:
        problem = "the check passes in no region"
    if last in checks:
        return Leadership(last, f"{problem}; {last} was the last single leader", checks)
    return Leadership(None, f"{problem}, and no leader was ever known", checks)


def with_cut_off(leadership: Leadership, responding: Collection[str], alone_s: float) -> Leadership:
    """Set `is_cut_off` if the last leader is a standby, and this edge can't learn of a successor.

    Args:
        leadership: The result of `find_leader`.
        responding: The regions in which this edge's last check got a response, even a wrong one.
        alone_s: For how long it has reached no other edge, and no region but the last leader.
    """
    is_standby = leadership.region in responding and not leadership.passing
    if not is_standby or len(leadership.checks) == 1 or alone_s < CUT_OFF_S:
        return leadership
    reason = (
        f"{leadership.region} is a standby now, and this edge reaches no other region or edge, "
        "so it answers SERVFAIL"
    )
    return replace(leadership, reason=reason, is_cut_off=True)


def possible_leaders(leadership: Leadership) -> list[str]:
    """Return the regions that may be serving now, which excludes a leader whose check fails."""
    if leadership.region in leadership.passing:
        return [leadership.region]
    return leadership.passing or leadership.unchecked


def _listed(regions: Collection[str]) -> str:
    return " and ".join(regions)
