"""Decides whether a node that has just started may have missed a hold (rule 34).

A primary is often held because its site has lost power. Its nodes then return with a state from
before the hold. If they reach nobody who knows better, they can't tell that from a return without a
hold, so they send no client to the primary until they do, or until an operator decides:

    a first start ───► LISTENING ──a node that is SURE; at an edge, also silence──────► SURE
                           └──a node is in doubt──┐                                    ▲
    a start after an absence ───────────────► IN_DOUBT ──a node that is SURE───────────┤
                                                  ├──────all edges that an edge knew───┤
                                                  └──────an undrain or a drain─────────┘

A node that is SURE has been running, or has the overrides of one that has. A node without saved state
serves while it is LISTENING, or no cluster could be installed.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from enum import StrEnum, auto

from gslb.control.overrides.holds import Epochs
from gslb.health.overrides.kinds import FAILBACK, ForceUp, Override, Removal, TakeOut
from gslb.model import Service, service_key
from gslb.steering.standbys import usual_regions


class Knowledge(StrEnum):
    """What a node knows about the holds of its cluster."""

    SURE = auto()
    LISTENING = auto()
    IN_DOUBT = auto()


def first_knowledge(
    *, was_in_doubt: bool | None, was_away: bool, knew_edges: bool, is_edge: bool
) -> Knowledge:
    """Return what a node knows at its start. `was_in_doubt` is None if it has no saved state."""
    if was_in_doubt or (was_away and knew_edges):
        return Knowledge.IN_DOUBT
    is_only_edge = is_edge and was_in_doubt is not None
    return Knowledge.LISTENING if was_away and not is_only_edge else Knowledge.SURE


def next_knowledge(
    own: Knowledge,
    peers: Collection[Knowledge],
    *,
    is_edge: bool,
    hears_all_edges: bool,
    is_listening: bool,
) -> Knowledge:
    """Return what a node knows now.

    Args:
        own: What it knew until now.
        peers: The knowledge of each node whose current overrides it has received.
        is_edge: Only edges share holds, so an edge that hears all others knows all holds. A region
            node waits until an edge is SURE, since its own list of edges may be incomplete.
        hears_all_edges: Whether the peers include every edge that may have run meanwhile.
        is_listening: Whether it may yet hear further nodes, because it has just started.
    """
    if own is Knowledge.SURE or Knowledge.SURE in peers or (is_edge and hears_all_edges):
        return Knowledge.SURE
    if own is Knowledge.IN_DOUBT or Knowledge.IN_DOUBT in peers:
        return Knowledge.IN_DOUBT
    return Knowledge.SURE if is_edge and not is_listening else Knowledge.LISTENING


def possibly_held(
    services: Iterable[Service], held: Mapping[str, Sequence[str]], released: Collection[str]
) -> dict[str, tuple[str, ...]]:
    """Return, by service, the regions that would get its clients but may be held.

    Args:
        services: Those with a manual failback.
        held: `Status.held`.
        released: Each region and `service@region` that the node has since learned isn't held.
    """
    found = {}
    for service in services:
        known = held.get(service.name, ())
        usual = list(filter(service.has_manual_failback_in, usual_regions(service, known)))
        # If only one region isn't held, it had nowhere to fail over to, so no edge has held it. The
        # exception is a primary whose standby was drained: that may have been undrained since.
        if len(service.regions) - len(known) < 2:
            is_standby = set(usual).isdisjoint(usual_regions(service, held=()))
            if is_standby or not known:
                continue
        names = tuple(
            one
            for one in usual
            if one not in released and service_key(service.name, one) not in released
        )
        if names:
            found[service.name] = names
    return found


def released_by(
    commands: Iterable[Override], services: Iterable[Service], held: Mapping[str, Sequence[str]]
) -> Iterator[str]:
    """Yield each `service@region` that an operator has put into use since this node's start.

    That is a region which was undrained, or which takes over from one that was drained.
    """
    epochs = Epochs(one for one in commands if one.author != FAILBACK and not one.lease_id)
    for service in services if epochs.entries else ():
        known = held.get(service.name, ())
        for region in service.region_names:
            entry = epochs.of(service.name, region)
            if isinstance(entry, ForceUp) or (isinstance(entry, Removal) and not entry.of_weight):
                yield service_key(service.name, region)
            elif isinstance(entry, TakeOut) and region in usual_regions(
                service, {*known} - {region}
            ):
                yield from (service_key(service.name, one) for one in usual_regions(service, known))
