"""Clients that get no working region, because their service must not fail open."""

from collections.abc import Collection, Iterable, Iterator, Mapping

from gslb.common.text import some_names
from gslb.model import Leadership, Service, State, Status
from gslb.model.problems import Problem, Subject
from gslb.steering.restrictions import fenced_groups


def fences_down(
    services: Iterable[Service], status: Status, new: Collection[str] = ()
) -> Iterator[Problem]:
    """Report each fence whose regions are all down, once for all services that have it.

    It is only a ticket if these regions are all `new`, that is, still being installed.
    """
    # By the regions of a fence: the services, and the client locations.
    affected: dict[frozenset[str], tuple[set[str], set[str]]] = {}
    for service in services:
        if service.home:
            continue
        for regions, locations in fenced_groups(service).items():
            results = [status.of(service.name, region) for region in regions]
            all_down = all(result and result.state is State.DOWN for result in results)
            all_forced = all(result and result.forced for result in results)
            if all_down and not all_forced:
                names, all_locations = affected.setdefault(regions, (set(), set()))
                names.add(service.name)
                all_locations.update(locations)
    for regions, (names, all_locations) in affected.items():
        fence = ", ".join(sorted(regions))
        yield Problem(
            "service_down",
            # It belongs to no region, so that `region_down` doesn't hide it.
            Subject(aspect=f"fence {fence}"),
            f"All regions in the fence of {some_names(names)} for {some_names(all_locations)} "
            "are down",
            (fence,),
            "ticket" if regions.issubset(new) else "page",
        )


def unclear_leaders(
    leaders: Mapping[str, Leadership], new: Collection[str] = ()
) -> Iterator[Problem]:
    """Report each `leader` service whose check doesn't pass at exactly its leader.

    `new` has the regions that are being installed. One of them may become the first leader.
    """
    for service, leader in leaders.items():
        if leader.passing == [leader.region]:
            continue
        several = len(leader.passing) > 1
        is_installing = leader.region is None and any(region in new for region in leader.checks)
        yield Problem(
            "several_leaders" if several else "no_leader",
            Subject(service=service),
            f"{service} has {'several leaders' if several else 'no leader'}",
            (leader.reason,),
            "ticket" if is_installing and not several else None,
        )
