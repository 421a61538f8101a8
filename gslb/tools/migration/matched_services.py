"""What changes for a service whose records lead to regions that are configured already.

Such a region has its own health and location, which replace those of the records.
"""

from dataclasses import replace
from urllib.parse import urlsplit

from gslb.tools.migration.health_checks import CheckKeys, ImportedCheck, url_of
from gslb.tools.migration.notes import ImportNotes
from gslb.tools.migration.regions import Placement
from gslb.tools.migration.routing_policies import Endpoint

OWN_HEALTH = (
    "its regions' own health replaces Route 53's checks: see the `health` of their pools, or add a "
    "`check` to the service"
)


def report_changes(name: str, placement: Placement, notes: ImportNotes) -> None:
    """Report how the answers of a service differ because of its regions."""
    by_region: dict[str, set[tuple[str, ...]]] = {}
    for endpoint in placement.matched:
        by_region.setdefault(placement.regions[endpoint], set()).add(endpoint.targets)
    for region, targets in by_region.items():
        if len(targets) > 1:
            problem = f"it chooses among several records that are all in {region}"
            notes.add_difference(name, problem, "they count as one, with all their addresses")

    located = {one: region for one, region in placement.regions.items() if one.location}
    if len({one.location for one in located}) != len(set(located.values())):
        problem = "it doesn't have one region for each location of its records"
        notes.add_difference(name, problem, "clients get the region that is nearest to them")

    if placement.addresses:
        notes.add("its records have only some of a region's addresses: see its `addresses`", name)


def service_check(name: str, placement: Placement, notes: ImportNotes) -> CheckKeys | None:
    """Return the check that the records of a service have in common, if it fits all its regions.

    It fits only the balancers that it was made for. Those may answer it themselves, or on a port on
    which gslb only redirects. A region of gslb checks its servers instead.
    """
    checks = []
    for endpoint in placement.matched:
        for check in (one for one in endpoint.conditions if isinstance(one, ImportedCheck)):
            if check.invert or not check.checks_only(endpoint.targets[:1]):
                problem = (
                    f"the health check of {endpoint.targets[0]} is inverted, or checks another host"
                )
                result = f"the health of {placement.regions[endpoint]} decides instead"
                notes.add_difference(name, problem, result)
            else:
                checks.append(_for_any_region(check, endpoint, name))
    if not checks:
        return None
    if len(set(checks)) > 1 or not placement.has_same_balancers or "*" in checks[0].url:
        notes.add(OWN_HEALTH, name)
        return None
    notes.add(
        "unless it has a `check`, it gets Route 53's, which now runs in all its regions", name
    )
    return checks[0].options(())


def _for_any_region(check: ImportedCheck, endpoint: Endpoint, service: str) -> ImportedCheck:
    """Make a check request the service's name, if it has requested that of one region."""
    url = urlsplit(check.url)
    host = service if url.hostname in endpoint.targets else url.hostname or service
    return replace(check, address="", url=url_of(url.scheme, host, url.port))
