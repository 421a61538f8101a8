"""Watchers that don't work, claims that don't count, and claimed names that are in trouble."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

from gslb.common.text import counted, quoted, some_names
from gslb.control.dns.claims.models import RegionClaims
from gslb.model.problems import Problem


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
        yield Problem("watcher_down", region, f"the claims of region {region} are unknown: {cause}")
    else:
        yield Problem("watcher_down", region, f"region {region} keeps its last claims: {cause}")


def watchers_differ(region: str, watchers: Sequence[str]) -> Iterator[Problem]:
    """Report a region whose name two clusters use. `watchers` has one of each, or none."""
    if watchers:
        text = f"the watchers {some_names(watchers)} read different clusters for region {region}"
        yield Problem("node_differs", f"{region} watchers", text)


def claims_refused(region: str, claims: RegionClaims) -> Iterator[Problem]:
    """Report the claims that the configuration or the limit excludes."""
    texts = []
    if claims.refused:
        first = claims.refused[0]
        texts.append(
            f"{counted(claims.refused_count, 'refused claim')}, such as {quoted(first.host)} of "
            f"the namespace {first.namespace}: {first.reason}"
        )
    if claims.full_namespaces:
        texts.append(
            f"too many objects in {some_names(claims.full_namespaces)}: the newest are ignored"
        )
    if texts:
        yield Problem("claims_invalid", region, f"region {region} has {'; and '.join(texts)}")


def claims_conflict(service: str, conflicts: Mapping[str, Sequence[str]]) -> Problem:
    """Report the names of a service that several namespaces claim. `conflicts` has those by name."""
    name = min(conflicts)
    text = f"the namespaces {some_names(conflicts[name])} claim {name}, and share its clients"
    if len(conflicts) > 1:
        text += f"; {len(conflicts):,} names of {service} have such a conflict"
    return Problem("claims_invalid", f"{service} conflict", text)


def claims_unready(service: str, names: Sequence[str]) -> Problem:
    """Report the names of a service that have no ready endpoint in any region."""
    text = f"no region has a ready endpoint for {some_names(sorted(names))}"
    return Problem("claims_unready", service, text)


def claims_not_in_zone(zone: str, namespaces: Sequence[str]) -> Problem:
    """Report the namespaces that have reached a limit of edge/dns/claimed_names.py."""
    text = (
        f"zone {zone} has no room for all names of {some_names(namespaces)}: secondaries and "
        "validating resolvers may give the wildcard's answer for the rest"
    )
    return Problem("claims_invalid", zone, text)
