"""Decides whether a node hears enough of its region to scale: in a partition, at most one side may."""

from collections.abc import Collection, Iterable

from gslb.common.text import some_names
from gslb.control.balancing.autoscaling.models import SCALING
from gslb.control.cluster.members import ALIVE_S, FORGET_S, Members, ranked
from gslb.model.identifiers import region_of_node


def remembered_peers(members: Members, saved: Iterable[str], now: float) -> tuple[str, ...]:
    """Return the region's other nodes that may be running.

    `saved` is the last result, which is kept on disk: a restart must not end a suspension.
    """
    region = region_of_node(members.node)
    known = members.known
    peers = {node for node in known if known[node].region == region and not known[node].has_left}
    if members.has_store and not members.hears_all and members.connected_s(now) < FORGET_S:
        peers.update(node for node in saved if node not in known)
    return tuple(sorted(peers))


def uncertainty(members: Members, peers: Collection[str], now: float) -> str:
    """Return why this node can't tell what its remembered peers do; "" if it can."""
    if not members.is_connected:
        text = f"the shared store is unreachable, and {', '.join(peers)} may scale this pool"
        return text if peers else ""
    alive = members.of_region(region_of_node(members.node), now)
    are_current = all(one.has_values and now - one.current_at(SCALING) <= ALIVE_S for one in alive)
    if members.knows_enough(now) and are_current:
        return ""
    return "the region's other nodes may not have reported yet"


def partition(members: Members, peers: Collection[str], now: float) -> str:
    """Return why another side of a partition may be scaling; "" if none can.

    If this node reaches every Redis, a silent one reaches none, and has therefore stopped scaling.
    """
    silent = set(peers) - {member.node for member in members.alive(now)}
    is_majority = 2 * len(silent) < len(peers) + 1
    # Two nodes that don't hear each other can both hear a majority, but only one comes first.
    is_safe = is_majority and ranked([members.node, *peers])[0] not in silent
    if rejected := silent & members.rejected:
        return f"{some_names(rejected)} may scale it, too: the nodes have different keys"
    if is_safe or members.hears_all or not members.knows_enough(now):
        return ""
    return (
        f"{some_names(silent)} may scale it through a Redis that {members.node} doesn't reach. "
        "Restore that Redis, or wait: a silent node is forgotten after an hour"
    )
