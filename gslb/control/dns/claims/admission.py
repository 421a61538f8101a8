"""Decides which claims the configuration allows, and merges those of all regions."""

from collections.abc import Iterable, Mapping
from collections.abc import Set as AbstractSet
from dataclasses import dataclass, field
from functools import lru_cache

from gslb.common.patterns import wildcard_matcher
from gslb.config.schema.services import ServiceSection
from gslb.control.dns.claims.models import ClaimSummary, RefusedClaim
from gslb.edge.dns.zone_builder import wire_name
from gslb.edge.dns.zones import EMPTY, Zones
from gslb.model import Plan, Service
from gslb.model.steering import ClaimReadiness, Claims, NamespacesByName, RegionClaim
from gslb.model.types import host_name
from gslb.steering.traffic_weight import OUTAGE_BELOW, health_factor

# In a signed zone, each label below the wildcard costs two names with all their signatures.
LABELS_MAX = 3
CLAIMS_CACHED = 4096


@dataclass(frozen=True, slots=True)
class Admitted:
    """The claims of one region.

    Attributes:
        names: The accepted claims, by name.
        namespaces: Those that have made them, by name.
        refused: The other claims.
    """

    names: Mapping[str, RegionClaim] = field(default_factory=dict)
    namespaces: NamespacesByName = field(default_factory=dict)
    refused: tuple[RefusedClaim, ...] = ()


@dataclass(frozen=True, slots=True)
class _AcceptedClaim:
    """A claim that counts for `name`, which differs from its host if that is an alias."""

    name: str


_Verdict = _AcceptedClaim | RefusedClaim | None


class Admission:
    """Applies one configuration to the claims of clusters."""

    def __init__(self, plan: Plan, sections: Mapping[str, ServiceSection]) -> None:
        self._plan = plan
        self._sections = {name: section for name, section in sections.items() if section.source}
        self._zones = Zones((), ())
        if self._sections:
            self._zones = Zones(plan.zones.values(), plan.services.values())
        known_names = (*plan.services, *plan.aliases, *plan.zones)
        self._labels_read = LABELS_MAX + max(
            (each.count(".") + 1 for each in known_names), default=0
        )
        # The results of `_judge` for the last claims of each region, by host and namespace.
        self._verdicts: dict[str, dict[tuple[str, str], _Verdict]] = {}

    def admit(self, region: str, claims: Iterable[ClaimSummary]) -> Admitted:
        """Sort the claims of a region. Those for the names of other name servers are ignored."""
        previous = self._verdicts.get(region, {})
        verdicts = self._verdicts[region] = {}
        names: dict[str, RegionClaim] = {}
        namespaces: dict[str, set[str]] = {}
        refused = []
        for host, namespace, ready, total, backends_down in claims:
            key = host, namespace
            verdict = previous[key] if key in previous else self._judge(region, host, namespace)
            verdicts[key] = verdict
            if isinstance(verdict, RefusedClaim):
                refused.append(verdict)
            elif verdict is not None:
                name = verdict.name
                claim = _claim(region, _readiness(ready, backends_down), _share(ready, total))
                names[name] = _both(names[name], claim) if name in names else claim
                namespaces.setdefault(name, set()).add(namespace)
        return Admitted(names, namespaces, tuple(refused))

    def _judge(self, region: str, host: str, namespace: str) -> _Verdict:
        """Accept or refuse a claim. Return None if it is to be ignored."""
        # Further labels can't change the verdict, and 10,000 hosts with 120 would take seconds.
        labels = host.removesuffix(".").rsplit(".", self._labels_read)
        tail = host if len(labels) <= self._labels_read else ".".join(labels[1:])
        try:
            plain = host_name(tail.removeprefix("*."))
            name = f"*.{plain}" if tail.startswith("*.") else plain
            zone = self._zones.find(wire_name(name))
        except ValueError:
            return RefusedClaim(region, host, namespace, "it is not a valid host name")

        service = self._plan.services.get(self._plan.service_of(name))
        if service is None and zone is None:
            return None  # other name servers have this name
        if service is None:
            return RefusedClaim(region, host, namespace, "no service matches it")
        if service.home:
            return None  # the name of a region, which its Ingresses list for redirected clients
        if not service.is_wildcard:
            name = service.name  # the host may be an alias
        reason = self._check_owner(service, region, namespace) or self._check_name(service, name)
        if reason:
            return RefusedClaim(region, host, namespace, reason)
        return _AcceptedClaim(name)

    def _check_owner(self, service: Service, region: str, namespace: str) -> str:
        section = self._sections.get(service.name)
        if section is None:
            return f"the service {service.name} doesn't have `from: kubernetes`"
        if region not in section.watched_regions:
            return f"{region} is not a Kubernetes region of {service.name}"
        if not any(wildcard_matcher(pattern)(namespace) for pattern in section.namespaces):
            return f"the `namespaces` of {service.name} don't include it"
        return ""

    def _check_name(self, service: Service, name: str) -> str:
        if name == service.name:
            return ""
        if name.startswith("*") or not name.endswith(service.name[1:]):
            return f"a wildcard or an alias of {service.name} needs a service of its own"
        if name.count(".") - service.name.count(".") >= LABELS_MAX:
            return f"it has more than {LABELS_MAX} labels in place of the * of {service.name}"
        wire = wire_name(name)
        zone = self._zones.find(wire)
        if zone and (zone.cut(wire) or (zone.node(wire) or EMPTY).service is not service):
            return f"other records of the zone hide it from {service.name}"
        return ""

    def merge(self, regions: Mapping[str, Admitted]) -> dict[str, Claims]:
        """Return the claims for each name, including the `static_claims`."""
        by_name: dict[str, Claims] = {}
        for region in sorted(regions):
            for name, claim in regions[region].names.items():
                by_name[name] = (*by_name.get(name, ()), claim)

        for_all_names: dict[str, Claims] = {}  # by service
        for service, section in self._sections.items():
            for region, hosts in sorted(section.static_claims.items()):
                claim = RegionClaim(region)
                if service in hosts:
                    for_all_names[service] = (*for_all_names.get(service, ()), claim)
                    continue
                for name in dict.fromkeys(hosts):
                    if self._plan.service_of(name) == service:
                        by_name[name] = (*by_name.get(name, ()), claim)
        if for_all_names:
            for name in by_name:
                by_name[name] += for_all_names.get(self._plan.service_of(name), ())

        # Equal claims become one object, which the messages to workers contain only once.
        distinct: dict[Claims, Claims] = {}
        return {name: distinct.setdefault(claims, claims) for name, claims in by_name.items()}

    def conflicts(self, namespaces: NamespacesByName) -> dict[str, dict[str, list[str]]]:
        """Return the names that several namespaces claim, with these namespaces, by service.

        Nothing in a cluster shows reliably who was first: a host can be added to an old object.
        So only the configuration can settle a conflict, with a service for that name.
        """
        by_service: dict[str, dict[str, list[str]]] = {}
        for name, claimants in namespaces.items():
            if len(claimants) == 1:
                continue
            service = self._plan.service_of(name)
            is_intended = name == service and claimants <= set(self._sections[service].namespaces)
            if not is_intended:
                by_service.setdefault(service, {})[name] = sorted(claimants)
        return by_service

    def unready(self, names: Mapping[str, Claims]) -> dict[str, list[str]]:
        """Return the names that have no ready endpoint in any region, by service."""
        by_service: dict[str, list[str]] = {}
        for name, claims in names.items():
            if all(claim.readiness is ClaimReadiness.NONE for claim in claims):
                by_service.setdefault(self._plan.service_of(name), []).append(name)
        return by_service


def merge_namespaces(regions: Iterable[Admitted]) -> NamespacesByName:
    """Return the namespaces that claim each name in any region."""
    merged: dict[str, AbstractSet[str]] = {}
    for admitted in regions:
        for name, namespaces in admitted.namespaces.items():
            merged[name] = merged[name] | namespaces if name in merged else namespaces
    return merged


def _readiness(ready: int, backends_down: int) -> ClaimReadiness:
    if not backends_down:
        return ClaimReadiness.ALL
    return ClaimReadiness.SOME if ready else ClaimReadiness.NONE


def _share(ready: int, total: int) -> float:
    return health_factor(ready / total) if 0 < ready < total * OUTAGE_BELOW else 1.0


@lru_cache(maxsize=CLAIMS_CACHED)
def _claim(region: str, readiness: ClaimReadiness, share: float) -> RegionClaim:
    if readiness is ClaimReadiness.NONE:
        reason = "this name has no ready endpoint"
    elif readiness is ClaimReadiness.SOME:
        reason = "some backends of this name have no ready endpoint"
    else:
        reason = "most endpoints of this name are not ready" if share < 1.0 else ""
    return RegionClaim(region, readiness, share, reason)


def _both(first: RegionClaim, second: RegionClaim) -> RegionClaim:
    """Merge the claims of two namespaces for one name: the backends of both count."""
    readiness = first.readiness if first.readiness is second.readiness else ClaimReadiness.SOME
    return _claim(first.region, readiness, min(first.share, second.share))
