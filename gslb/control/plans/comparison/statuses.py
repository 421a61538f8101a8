"""Prepares Statuses for a comparison that shows which clients a change moves."""

from dataclasses import replace

from gslb.model import State, Status


def with_known_regions(before: Status, after: Status) -> Status:
    """Return `before`, with its unknown regions and leaders taken from `after`.

    Learning a state for the first time then doesn't count as a move.
    """
    regions = dict(before.regions)
    for name, region in before.regions.items():
        if region.state is State.UNKNOWN:
            regions[name] = after.regions.get(name, region)
    known_leaders = {name: leader for name, leader in before.leaders.items() if leader.region}
    return replace(before, regions=regions, leaders={**after.leaders, **known_leaders})
