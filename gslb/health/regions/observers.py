"""Chooses the regions that probe a target. Edges probe every target.

The choice depends only on the configuration, so a failure never adds probes (rule 7).

If every region probed all others, the probes would grow with the square of their number. So with
more than five regions, each is probed by three. For example, of seven regions A to G from west to
east, A is probed by B, D and F, and B by C, E and G.
"""

from collections.abc import Collection, Iterable, Sequence

from gslb.model import Region

FULL_MESH_MAX = 5  # up to this number of regions, each one probes every target
OBSERVING_REGIONS = 3  # of each target in a larger cluster


def region_observers(
    regions: Iterable[Region], with_nodes: Collection[str]
) -> dict[str, frozenset[str]]:
    """Return the regions that probe each region. Only those `with_nodes` of gslb can.

    The regions form a ring around the Earth. Each is probed by the next one to the east, and from
    a third and two thirds of the way round. So all have the same work, and observers are far apart.
    """
    ring = _west_to_east(regions)
    return {
        name: _spread(ring[index + 1 :] + ring[:index], with_nodes, len(ring))
        for index, name in enumerate(ring)
    }


def name_server_observers(regions: Iterable[Region], with_nodes: Collection[str]) -> frozenset[str]:
    """Return the regions that probe the name servers."""
    ring = _west_to_east(regions)
    return _spread(ring, with_nodes, len(ring))


def _west_to_east(regions: Iterable[Region]) -> list[str]:
    ordered = sorted(regions, key=lambda region: (region.location.longitude, region.name))
    return [region.name for region in ordered]


def _spread(ring: Sequence[str], with_nodes: Collection[str], region_count: int) -> frozenset[str]:
    candidates = [name for name in ring if name in with_nodes]
    if region_count <= FULL_MESH_MAX or len(candidates) <= OBSERVING_REGIONS:
        return frozenset(candidates)
    step = len(candidates) / OBSERVING_REGIONS
    return frozenset(candidates[round(number * step)] for number in range(OBSERVING_REGIONS))
