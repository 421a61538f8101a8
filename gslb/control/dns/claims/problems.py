"""Watchers that don't work, claims that don't count, and claimed names that are in trouble."""

from collections.abc import Iterator, Mapping, Sequence

from gslb.common.text import counted, quoted, some_names
from gslb.control.dns.claims.models import RegionClaims
from gslb.model.problems import Problem, Subject


def watcher_down(region: str, claims: RegionClaims) -> Iterator[Problem]:
    """Report a region whose claims no longer follow its cluster."""
    if not claims.watchers:
        cause = "no Kubernetes watcher reports"
    elif all(claims.watchers.values()):
        node, error = next(iter(claims.watchers.items()))
        cause = f"the watcher {node} reports {quoted(error)}"
    elif claims.is_outdated:
        cause = "the current ones can't be read from Redis"
    else:
        return
    if claims.is_missing:
        headline = f"The claims of region {region} are unknown"
    else:
        headline = f"Region {region} keeps its last claims"
    yield Problem("watcher_down", Subject(region=region), headline, (cause,))


def watchers_differ(region: str, watchers: Sequence[str]) -> Iterator[Problem]:
    """Report a region whose name two clusters use. `watchers` has one of each, or none."""
    if watchers:
        headline = (
            f"The watchers {some_names(watchers)} read different clusters for region {region}"
        )
        yield Problem("node_differs", Subject(region=region, aspect="watchers"), headline)


def claims_refused(region: str, claims: RegionClaims) -> Iterator[Problem]:
    """Report the claims that the configuration or the limit excludes."""
    faults = []
    details = []
    if claims.refused:
        first = claims.refused[0]
        faults.append(
            f"{counted(claims.refused_count, 'refused claim')}, such as {quoted(first.host)} of "
            f"the namespace {first.namespace}"
        )
        details.append(first.reason)
    if claims.full_namespaces:
        faults.append(f"too many objects in {some_names(claims.full_namespaces)}")
        details.append("the newest objects are ignored")
    if faults:
        headline = f"Region {region} has {', and '.join(faults)}"
        yield Problem("claims_invalid", Subject(region=region), headline, tuple(details))


def claims_conflict(service: str, conflicts: Mapping[str, Sequence[str]]) -> Problem:
    """Report the names of a service that several namespaces claim. `conflicts` has those by name."""
    name = min(conflicts)
    headline = f"The namespaces {some_names(conflicts[name])} claim {name}, and share its clients"
    extent = f"{len(conflicts):,} names of {service} have such a conflict"
    details = (extent,) if len(conflicts) > 1 else ()
    return Problem("claims_invalid", Subject(service=service, aspect="conflict"), headline, details)


def claims_unready(service: str, names: Sequence[str]) -> Problem:
    """Report the names of a service that have no ready endpoint in any region."""
    headline = f"No region has a ready endpoint for {some_names(sorted(names))}"
    return Problem("claims_unready", Subject(service=service), headline)


def claims_not_in_zone(zone: str, namespaces: Sequence[str]) -> Problem:
    """Report the namespaces that have reached a limit of edge/dns/claimed_names.py."""
    headline = f"Zone {zone} has no room for all names of {some_names(namespaces)}"
    effect = "secondaries and validating resolvers may give the wildcard's answer for the rest"
    return Problem("claims_invalid", Subject(zone=zone), headline, (effect,))
