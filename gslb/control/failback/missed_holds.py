"""Decides whether a node that has just started may have missed a hold (rule 34).

A primary is often held because its site has lost power. Its nodes then return with a state from
before the hold. If they reach nobody who knows better, they can't tell that from a return without a
hold, so they send no client to the primary until they do, or until an operator decides:

    a first start ───► LISTENING ──no node is in doubt──────────────────────────────► SURE
                           └──a node is in doubt──┐                                    ▲
    a start after an absence ───────────────► IN_DOUBT ──a node that is SURE───────────┤
                                                  ├──────all edges that an edge knew───┤
                                                  └──────the operator's undrain────────┘

A node that is SURE has been running, or has the overrides of one that has. A node without saved state
can't wait for one, or no cluster could be installed.
"""

from collections.abc import Collection, Iterable, Mapping, Sequence
from enum import StrEnum, auto

from gslb.control.overrides.holds import Epochs
from gslb.health.overrides import FAILBACK, ForceUp, Override, Removal
from gslb.model import Service
from gslb.model.identifiers import is_region_node
from gslb.steering.standbys import usual_regions


class Knowledge(StrEnum):
    """What a node knows about the holds of its cluster."""

    SURE = auto()
    LISTENING = auto()
    IN_DOUBT = auto()


def next_knowledge(
    node: str,
    own: Knowledge,
    peers: Mapping[str, Knowledge],
    awaited_edges: Collection[str],
    *,
    is_listening: bool,
) -> Knowledge:
    """Return what a node knows now.

    Args:
        node: Its name.
        own: What it knew until now.
        peers: The nodes whose present overrides it has.
        awaited_edges: The other edges that it knew before its absence.
        is_listening: Whether it may yet hear further nodes, because it has just started.
    """
    is_edge = not is_region_node(node)
    # Only edges begin holds. After a restart of the whole cluster, they together have all of them.
    hears_all_edges = is_edge and bool(awaited_edges) and peers.keys() >= set(awaited_edges)
    if own is Knowledge.SURE or Knowledge.SURE in peers.values() or hears_all_edges:
        return Knowledge.SURE
    # A region node waits for an edge, so a new edge must not wait for that node in turn.
    heeded = (one for name, one in peers.items() if not (is_edge and is_region_node(name)))
    if own is Knowledge.IN_DOUBT or Knowledge.IN_DOUBT in heeded:
        return Knowledge.IN_DOUBT
    return Knowledge.LISTENING if is_listening else Knowledge.SURE


def possibly_held(
    services: Iterable[Service],
    held: Mapping[str, Sequence[str]],
    entries: Iterable[Override],
    since_ms: int,
) -> dict[str, tuple[str, ...]]:
    """Return, by service, the regions that would get its clients but may be held.

    Args:
        services: Those with a manual failback.
        held: `Status.held`.
        entries: All overrides, with the tombstones.
        since_ms: When the doubt began. An undrain since then is an operator's decision.
    """
    epochs = Epochs(entries)
    found = {}
    for service in services:
        known = held.get(service.name, ())
        if len(service.regions) - len(known) < 2:
            continue  # no other region could have taken the clients
        usual = filter(service.has_manual_failback_in, usual_regions(service, known))
        names = [one for one in usual if not _releases(epochs.of(service.name, one), since_ms)]
        if names:
            found[service.name] = tuple(names)
    return found


def _releases(entry: Override | None, since_ms: int) -> bool:
    is_undrain = isinstance(entry, Removal) and not entry.of_weight
    if entry is None or not (is_undrain or isinstance(entry, ForceUp)):
        return False
    return entry.since_ms >= since_ms and entry.author != FAILBACK and not entry.lease_id
