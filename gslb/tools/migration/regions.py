"""Assigns a region to each endpoint of an imported zone, sharing regions where possible."""

import itertools
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace

from gslb.errors import GslbError
from gslb.model import Location
from gslb.model.regions import REGIONS_MAX
from gslb.model.units import is_address
from gslb.tools.migration.aws_regions import AWS_REGIONS, region_in
from gslb.tools.migration.health_checks import ALWAYS_UP, CheckKeys, ImportedCheck
from gslb.tools.migration.matching import RegionMatcher, Targets
from gslb.tools.migration.routing_policies import Endpoint

NAME_MAX = 50
_NOT_ALPHANUMERIC = re.compile(r"[^a-z0-9]+")


@dataclass(frozen=True, slots=True)
class ImportedRegion:
    """A region with a third-party balancer.

    If `is_cname` is true, clients get a CNAME to its only target.
    """

    targets: tuple[str, ...]
    check: CheckKeys
    is_cname: bool = False
    location: Location | None = None


@dataclass(frozen=True, slots=True)
class Placement:
    """The region of each endpoint of a service.

    A service in shared AWS regions has its own `addresses` and `check`. `matched` lists the
    endpoints that are in a configured region, whose own health and location replace theirs.
    """

    regions: Mapping[Endpoint, str]
    addresses: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    check: CheckKeys | None = None
    matched: tuple[Endpoint, ...] = ()
    has_same_balancers: bool = False  # whether all are matched, and neither gslb's nor replaced


class Regions:
    """Creates and reuses the regions of an import.

    Args:
        existing: The region names that are already taken, each with its region if it can be reused.
        matcher: Finds the configured region of an endpoint that equals none of those.

    Attributes:
        new: The regions that have to be written, by name.
    """

    def __init__(
        self, existing: Mapping[str, ImportedRegion | None], matcher: RegionMatcher | None = None
    ) -> None:
        self._matcher = matcher or RegionMatcher({})
        self.new: dict[str, ImportedRegion] = {}
        self._existing = existing
        self._by_targets: dict[tuple[str, ...], dict[str, ImportedRegion]] = {}
        self._shared_aws_names: dict[str, str] = {}  # the names of shared regions, by AWS name
        for name, region in existing.items():
            if region is not None:
                self._by_targets.setdefault(region.targets, {})[name] = region

    def assign(self, services: Mapping[str, Sequence[Endpoint]]) -> dict[str, Placement]:
        """Assign regions to the endpoints of each service.

        Args:
            services: The endpoints of each service. An endpoint has at most one condition.

        Raises:
            GslbError: If too many regions are needed, or the user has to choose some.
        """
        matched: dict[Endpoint, str] = {}
        unmatched: dict[Targets, dict[str, None]] = {}
        for name, endpoints in services.items():
            for endpoint in endpoints:
                if region := self.match(endpoint):
                    matched[endpoint] = region
                elif not self._equal_region(endpoint):
                    unmatched.setdefault(endpoint.targets, {})[name] = None
        self._matcher.refuse_undecided({key: list(names) for key, names in unmatched.items()})

        sharing = _sharing_aws_regions(
            {name: own for name, own in services.items() if matched.keys().isdisjoint(own)}
        )
        placements = {name: self._in_aws_regions(services[name]) for name in sharing}
        others = {name: endpoints for name, endpoints in services.items() if name not in placements}
        # Endpoints with a location come first, since the others can reuse a region anywhere.
        ordered = sorted(
            itertools.chain(*others.values()), key=lambda endpoint: endpoint.location is None
        )
        regions = {one: matched.get(one) or self._region_of(one) for one in ordered}
        for name, endpoints in others.items():
            own = {endpoint: regions[endpoint] for endpoint in endpoints}
            in_configured = {one: matched[one] for one in endpoints if one in matched}
            addresses = self._partial_addresses(in_configured)
            has_same_balancers = all(
                one in matched
                and self._existing[matched[one]]
                and not self._matcher.chosen(one.targets)
                for one in endpoints
            )
            placements[name] = Placement(
                own, addresses, None, tuple(in_configured), has_same_balancers
            )
        return placements

    def match(self, endpoint: Endpoint) -> str | None:
        """Return the configured region that stands for an endpoint, unless one is equal to it."""
        if chosen := self._matcher.chosen(endpoint.targets):
            return chosen
        owners = self._matcher.owners(endpoint.targets)
        return owners[0] if len(owners) == 1 and not self._equal_region(endpoint) else None

    def _partial_addresses(self, matched: Mapping[Endpoint, str]) -> dict[str, Targets]:
        """Return a service's addresses in each region of whose addresses it has only some."""
        used: dict[str, dict[str, None]] = {}
        for endpoint, region in matched.items():
            if not self._matcher.chosen(endpoint.targets):
                used.setdefault(region, {}).update(dict.fromkeys(endpoint.targets))
        return {
            region: tuple(targets)
            for region, targets in used.items()
            if not self._matcher.is_whole(region, tuple(targets))
        }

    def _equal_region(self, endpoint: Endpoint) -> str | None:
        """Return a region with the targets, the check and the location of an endpoint."""
        check = _check_options(endpoint)
        for name, region in self._by_targets.get(endpoint.targets, {}).items():
            location_matches = endpoint.location is None or _is_same_point(
                endpoint.location, region.location
            )
            if location_matches and region.check == check and region.is_cname == endpoint.is_cname:
                return name
        return None

    def _region_of(self, endpoint: Endpoint) -> str:
        """Return the name of an equal region, which is created if necessary."""
        if name := self._equal_region(endpoint):
            return name
        same_targets = self._by_targets.setdefault(endpoint.targets, {})
        if endpoint.label in AWS_REGIONS:
            aws_region = endpoint.label
        else:
            aws_region = region_in(endpoint.targets[0])
        location = (
            endpoint.location
            or AWS_REGIONS.get(aws_region)
            or next((one.location for one in same_targets.values() if one.location), None)
            or self._matcher.location(endpoint.targets)
        )
        check = _check_options(endpoint)
        region = ImportedRegion(endpoint.targets, check, endpoint.is_cname, location)
        name = self._add_region(endpoint.label or aws_region or endpoint.targets[0], region)
        same_targets[name] = region
        return name

    def _in_aws_regions(self, endpoints: Sequence[Endpoint]) -> Placement:
        """Place the endpoints of a service in the regions that it shares with other services."""
        for endpoint in endpoints:
            if endpoint.label not in self._shared_aws_names:
                region = ImportedRegion(
                    endpoint.targets, ALWAYS_UP, location=AWS_REGIONS[endpoint.label]
                )
                self._shared_aws_names[endpoint.label] = self._add_region(endpoint.label, region)
        regions = {endpoint: self._shared_aws_names[endpoint.label] for endpoint in endpoints}
        addresses = {region: endpoint.targets for endpoint, region in regions.items()}
        check = _check_options(endpoints[0]) if endpoints[0].conditions else None
        return Placement(regions, addresses, check)

    def _add_region(self, label: str, region: ImportedRegion) -> str:
        """Add a region under an unused name that is derived from `label`, and return the name."""
        if len(self.new) >= REGIONS_MAX:
            raise GslbError(
                f"the records have more than {REGIONS_MAX} different targets, "
                "each of which needs a region"
            )
        base = (
            _NOT_ALPHANUMERIC.sub("-", label.lower()).strip("-")[:NAME_MAX].rstrip("-") or "region"
        )
        candidates = (f"{base}-{number}" if number > 1 else base for number in itertools.count(1))
        name = next(
            candidate
            for candidate in candidates
            if candidate not in self.new and candidate not in self._existing and candidate != "gslb"
        )
        self.new[name] = region
        return name


def _check_options(endpoint: Endpoint) -> CheckKeys:
    checks = [
        condition for condition in endpoint.conditions if isinstance(condition, ImportedCheck)
    ]
    return checks[0].options(endpoint.targets) if checks else ALWAYS_UP


def _is_same_point(location: Location, other: Location | None) -> bool:
    return other is not None and replace(location, country="") == replace(other, country="")


def _sharing_aws_regions(services: Mapping[str, Sequence[Endpoint]]) -> list[str]:
    """Find the services that have their own addresses in the same AWS regions as other services.

    A region for each address would make too many, and a drain of eu-west-1 would miss most of them.
    """
    candidates = [name for name, endpoints in services.items() if _can_share(endpoints)]
    targets_by_region: dict[str, set[tuple[str, ...]]] = {}
    for name in candidates:
        for endpoint in services[name]:
            targets_by_region.setdefault(endpoint.label, set()).add(endpoint.targets)
    return [
        name
        for name in candidates
        if any(len(targets_by_region[endpoint.label]) > 1 for endpoint in services[name])
    ]


def _can_share(endpoints: Sequence[Endpoint]) -> bool:
    """Return whether each endpoint is in a different AWS region, and one `check` fits them all."""
    if len(endpoints) < 2 or len({endpoint.label for endpoint in endpoints}) < len(endpoints):
        return False
    check = _check_options(endpoints[0])
    return "address" not in check and all(
        endpoint.label in AWS_REGIONS
        and endpoint.location in (None, AWS_REGIONS[endpoint.label])
        and all(map(is_address, endpoint.targets))
        and (len(endpoint.targets) == 1 or not endpoint.conditions)
        and _check_options(endpoint) == check
        for endpoint in endpoints
    )
