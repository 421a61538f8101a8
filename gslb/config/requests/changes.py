"""Tells what a new configuration changes for requests, and where it admits clients that were refused.

Each such change has a finding `weaker-access`, which is named after the host and the path:

- A request that had a guard has lost it (differences.py).
- A new route leads to servers and paths that were guarded for another host (servers.py).
- A service gains a region that lacks a guard, or a name falls to a wildcard with more regions.
- A route gains a path in `may_bypass`, or a pool gains `virtual_hosts`.

It compares configurations instead of Plans, so that an edge finds all of it for the preview.
"""

from collections.abc import Hashable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Annotated, NamedTuple

from gslb.common.text import NAMES_MAX, some_names
from gslb.config.compile.plan import compile_plan
from gslb.config.requests.differences import (
    RequestDifference,
    Side,
    differences,
    effect_of,
    match_of,
)
from gslb.config.requests.outcome import Demands
from gslb.config.requests.path_index import TOO_MANY_PATTERNS, TooManyPatterns
from gslb.config.requests.servers import ways_past_old_guards
from gslb.config.requests.table import RouteTable, Website, listener_kind, route_tables
from gslb.config.requests.ways_around import (
    ALL_PATHS,
    Way,
    guard_kinds,
    route_without_fields,
    ways_past_region,
)
from gslb.config.requests.wording import (
    contrast_demands,
    contrast_outcomes,
    describe_kinds,
    describe_route,
)
from gslb.config.schema.config import Config
from gslb.model import NetworkSet, Plan
from gslb.model.findings import ConfigFinding, path_parts
from gslb.model.keys import doc

WEAKER_ACCESS = "weaker-access"
ANY_HOST = "*"
_NEEDS_GUARDS, _MAY_BYPASS = "needs the guards of other routes", "may bypass them"


@dataclass(frozen=True, slots=True, kw_only=True)
class RequestChange:
    """What some requests get before and after a change."""

    hosts: Annotated[Sequence[str], doc("`*` is any host, or any that no route names")]
    requests: Annotated[str, doc("their path and conditions; empty for all")] = ""
    regions: Annotated[Sequence[str], doc("empty for all regions of these hosts")] = ()
    before: str
    after: str
    finding: Annotated[str, doc("the value for `--accept`, if it admits further clients")] = ""

    def __str__(self) -> str:
        subject = " ".join(filter(None, (some_names(self.hosts), self.requests)))
        where = f" in {some_names(self.regions)}" if self.regions else ""
        return f"{subject}{where}: {self.before} -> {self.after}"


def request_changes(old: Config, new: Config) -> list[RequestChange]:
    """Return the changes in the order of the routes. Regions with the same change share one."""
    if (old.services, old.regions) == (new.services, new.regions):
        return []
    try:
        return _changes(_Revision.of(old), _Revision.of(new))
    except TooManyPatterns:
        text = f"not compared, because {TOO_MANY_PATTERNS}"
        name = _finding("uncompared")
        return [RequestChange(hosts=(ANY_HOST,), before="its guards", after=text, finding=name)]


def _changes(before: _Revision, after: _Revision) -> list[RequestChange]:
    regions: dict[RequestChange, list[str]] = {}
    for region in sorted(before.tables.keys() & after.tables.keys()):
        for change in dict.fromkeys(_Region(before, after, region).changes()):
            regions.setdefault(change, []).append(region)

    changes = []
    for change, names in regions.items():
        service = after.config.services.get(change.hosts[0])
        everywhere = after.tables.keys() & service.regions if service else after.tables.keys()
        changes.append(change if everywhere <= {*names} else replace(change, regions=tuple(names)))
    return [*changes, *dict.fromkeys(_new_regions(before, after)), *_new_owners(before, after)]


def weaker_access(changes: Iterable[RequestChange]) -> list[ConfigFinding]:
    """Return the findings of the changes that admit further clients. Each says all that it accepts."""
    texts: dict[str, list[str]] = {}
    for change in changes:
        if change.finding:
            texts.setdefault(change.finding, []).append(str(change))
    return [ConfigFinding(name, _some_texts(own)) for name, own in texts.items()]


def reopened(tried: Config, confirmed: Config) -> str:
    """Return a sentence about what the way back from a trial opens again, or "" if nothing."""
    texts = [str(one) for one in request_changes(tried, confirmed) if one.finding]
    return f"The undo has reopened {_some_texts(texts)}" if texts else ""


def _some_texts(texts: Sequence[str]) -> str:
    more = [f"and {len(texts) - NAMES_MAX:,} more"] if len(texts) > NAMES_MAX else []
    return "; ".join((*texts[:NAMES_MAX], *more))


def _finding(*subject: str) -> str:
    return ConfigFinding.of(WEAKER_ACCESS, *subject, text="").name


class _Revision(NamedTuple):
    config: Config
    plan: Plan
    tables: Mapping[str, RouteTable]

    @classmethod
    def of(cls, config: Config) -> _Revision:
        plan = compile_plan(config)
        return cls(config, plan, route_tables(config, plan))

    def regions_of(self, host: str) -> Sequence[str]:
        service = self.config.services.get(self.plan.service_of(host))
        return service.regions if service else ()

    def names_in(self, region: str) -> Iterator[str]:
        for name, service in self.config.services.items():
            if region in service.regions and not service.tcp_pool:
                yield from (name, *service.aliases)


class _Region:
    """Compares the tables of a region that has a balancer in both configurations."""

    def __init__(self, before: _Revision, after: _Revision, name: str) -> None:
        self._before, self._after, self._name = before, after, name
        self._old, self._new = before.tables[name], after.tables[name]
        self._changed_sites: set[Website] = set()

    def changes(self) -> Iterator[RequestChange]:
        old, new = self._old, self._new
        if old.balancer == new.balancer and old.routes == new.routes:
            return
        yield from self._of_balancer()
        yield from self._of_tcp_listeners()
        sides = self._sides()
        for hosts in self._alike_hosts():
            yield from self._of_hosts(hosts, sides)
        for way in ways_past_old_guards(old, new, self._has_changed):
            if self._is_new(way):
                yield self._of_way(way)

    # The whole region

    def _of_balancer(self) -> Iterator[RequestChange]:
        old, new = self._old, self._new
        if old.access != new.access:
            # The lists may only have moved to the routes.
            rules = {route.access.networks for route in new.routes if not route.refuses_all}
            rules.update([None] if new.balancer.tcp_pools else [])
            is_weaker = any(
                Demands(one).within(new.access).lacks(Demands(old.access)) for one in rules
            )
            before, after = contrast_demands(Demands(old.access), Demands(new.access))
            finding = _finding(self._name) if is_weaker else ""
            yield RequestChange(hosts=(ANY_HOST,), before=before, after=after, finding=finding)
        goes_by_address = old.access or any(one.access.networks or one.client for one in old.routes)
        if goes_by_address and (claim := _new_claim(old, new)):
            yield RequestChange(
                hosts=(ANY_HOST,),
                before="guards go by the client's address",
                after=claim,
                finding=_finding(self._name),
            )
        for name, pool in new.balancer.pools.items():
            earlier = old.balancer.pools.get(name)
            if pool.virtual_hosts and not (earlier and earlier.virtual_hosts):
                yield RequestChange(
                    hosts=(ANY_HOST,),
                    requests=f"to the pool {name}",
                    before="the guards of one host are needed for all",
                    after="its servers must tell hosts apart",
                    finding=_finding("virtual-hosts", name),
                )

    def _of_tcp_listeners(self) -> Iterator[RequestChange]:
        """A listener's certificates may have guarded its pool, at whichever address."""
        earlier = [one for one in self._old.balancer.listen if one.pool]
        for listener in self._new.balancer.listen:
            same = [one for one in earlier if one.pool == listener.pool]
            old = next((one for one in same if one.address == listener.address), None)
            old = old or min(same, key=lambda one: one.requires_client_certificate, default=None)
            declared = set(listener.may_bypass).difference(old.may_bypass if old else ())
            for label in sorted(declared):
                yield RequestChange(
                    hosts=(ANY_HOST,),
                    requests=f"{label} by TCP to the pool {listener.pool}",
                    before=_NEEDS_GUARDS,
                    after=_MAY_BYPASS,
                    finding=_finding("tcp", listener.pool),
                )
            before, after = (Demands.of((), one, ()) for one in (old or listener, listener))
            if before != after:
                texts = contrast_demands(before, after)
                yield RequestChange(
                    hosts=(ANY_HOST,),
                    requests=f"by TCP to the pool {listener.pool}",
                    before=texts[0],
                    after=texts[1],
                    finding=_finding("tcp", listener.pool) if after.lacks(before) else "",
                )

    def _sides(self) -> list[tuple[Side, Side]]:
        """Pair each listener with the one that its clients have used until now."""
        pairs: dict[Hashable, tuple[Side, Side]] = {}
        for listener in self._new.balancer.http_listeners():
            if earlier := self._old.listener_like(listener):
                key = listener_kind(earlier), listener_kind(listener)
                pairs.setdefault(key, (Side(self._old, earlier), Side(self._new, listener)))
        return list(pairs.values())

    # Hosts

    def _alike_hosts(self) -> Iterable[list[str]]:
        """Group the hosts that have the same routes before and after. Services come first."""
        names = *self._after.names_in(self._name), *self._before.names_in(self._name)
        groups: dict[Hashable, list[str]] = {}
        for host in dict.fromkeys((*names, *self._new.hosts, *self._old.hosts)):
            groups.setdefault((self._old.site_of(host), self._new.site_of(host)), []).append(host)
        return groups.values()

    def _of_hosts(
        self, hosts: Sequence[str], sides: Sequence[tuple[Side, Side]]
    ) -> Iterator[RequestChange]:
        host = hosts[0]
        old, new = self._old.site_of(host), self._new.site_of(host)
        services = self._before.config.services, self._after.config.services
        names = tuple(one for one in hosts if any(one in known for known in services))
        names = names or (host if old.host or new.host else ANY_HOST,)
        subject = names[0] if len(names) == 1 else ANY_HOST
        if _outline(self._old, old) != _outline(self._new, new):
            self._changed_sites.add(new)

        for label in sorted(_bypassed(self._new, new) - _bypassed(self._old, old)):
            yield RequestChange(
                hosts=names,
                requests=label,
                before=_NEEDS_GUARDS,
                after=_MAY_BYPASS,
                finding=_finding(subject, *path_parts(label)),
            )

        was_here = any(self._name in self._before.regions_of(one) for one in hosts)
        if new.host and not old.host and not was_here:
            return  # it is new here, so it had no clients
        regions = list(map(self._after.regions_of, hosts))
        if all(one and self._name not in one for one in regions):
            return  # the region forwards the requests of a service that doesn't list it
        # That a host is gone is a change of its own.
        is_gone = was_here and not any(self._name in one for one in regions)
        for pair in sides:
            for difference in differences(*pair, host):
                change = self._of_difference(names, subject, difference)
                if change and (change.finding or not (is_gone or difference.is_spelling)):
                    yield change

    def _of_difference(
        self, hosts: tuple[str, ...], subject: str, difference: RequestDifference
    ) -> RequestChange | None:
        like, _, before, after, is_spelling = difference
        is_weaker = self._is_weaker(difference)
        texts = contrast_outcomes(before, after)
        if texts is None:
            return None
        requests = describe_route(replace(like, hosts=()))
        return RequestChange(
            hosts=hosts,
            requests=f"other spellings of {requests}" if is_spelling else requests,
            before=texts[0],
            after=texts[1],
            finding=_finding(subject, *path_parts(like.path_label)) if is_weaker else "",
        )

    def _is_weaker(self, difference: RequestDifference) -> bool:
        """Return whether requests lose a guard. The pages of an outage or a maintenance are special."""
        like, sample, before, after, _ = difference
        # A 5xx page is put up for a while. When it goes, nothing shows which guards it has replaced.
        if after.route is not None and after.route.is_outage and not after.route.conditional:
            routes = self._new.matching(like, sample.host)
            behind = next((one for one in routes if not one.is_outage), after.route)
            kept = Demands.of_policy(behind.access, sample.listener).within(self._new.access)
            return not behind.refuses_all and bool(before.refused_by or kept.lacks(before.demands))
        # The guard of a route that lets operators past such a page goes with the page.
        others = [route_without_fields(self._old, sample.host, one) for one in before.guards]
        if others and all(one is not None and one.is_outage for one in others):
            return False
        if before.route is None and after.server_path:  # it may have been private to a listener
            elsewhere = (Side(self._old, one).outcome(sample) for one in self._old.listeners)
            return any(one.server_path for one in elsewhere)
        return bool(after.lifts(before, self._new.access))

    # New ways to guarded servers

    def _has_changed(self, host: str, pool: str) -> bool:
        if self._new.site_of(host) in self._changed_sites:
            return True
        old, new = self._old.balancer, self._new.balancer
        return old.listen != new.listen or old.pools.get(pool) != new.pools[pool]

    def _is_new(self, way: Way) -> bool:
        """Return whether a request has neither reached these servers, nor been listed already."""
        guarded = self._old.servers(way.guarded_pools)
        if way.route is None:
            return guarded.isdisjoint(self._old.servers(self._old.balancer.tcp_pools))
        listener = self._old.listener_like(way.sample.listener)
        assert listener is not None
        before = Side(self._old, listener).outcome(way.sample)
        after = self._new.outcome_of(way.sample)
        if after.lifts(before, self._new.access):  # `_of_hosts` has it, unless the host is new
            return bool(way.sample.host) and not self._old.site_of(way.sample.host).host
        pools = before.route.destinations if before.route else ()
        has_reached = not guarded.isdisjoint(self._old.servers(pools))
        return not (has_reached and before.server_path == after.server_path)

    def _of_way(self, way: Way) -> RequestChange:
        host = way.guard.host or ANY_HOST
        by = f"by TCP at {way.sample.listener.address}" if way.route is None else f"by {way.sample}"
        return RequestChange(
            hosts=(host,),
            requests=way.guard.label,
            before=f"needs its {describe_kinds(way.lifted)}",
            after=f"open {by}",
            finding=_finding(host, *path_parts(way.guard.label)),
        )


def _outline(table: RouteTable, site: Website) -> list[Hashable]:
    return [(match_of(route), effect_of(route)) for route in table.routes_around(site)]


def _new_claim(old: RouteTable, new: RouteTable) -> str:
    """Return who can claim any client address from now on, or ""."""
    if not _address_senders(old).includes(_address_senders(new)):
        return "further proxies may claim any address"
    header = new.balancer.real_ip_header
    if new.balancer.trusted_proxies and header.lower() != old.balancer.real_ip_header.lower():
        return f"clients may claim any address, unless the proxies set {header}"
    return ""


def _address_senders(table: RouteTable) -> NetworkSet:
    """Return the proxies whose word for a client's address counts."""
    by_header = (one for listener in table.balancer.listen for one in listener.proxy_networks)
    return NetworkSet.of((*table.balancer.trusted_proxies, *by_header))


def _bypassed(table: RouteTable, site: Website) -> set[str]:
    labels = {label for route in site.routes for label in table.section(route).may_bypass}
    return labels - table.balancer.limits.keys()  # a limit refuses no client for good


# Services that change their regions


def _new_regions(before: _Revision, after: _Revision) -> Iterator[RequestChange]:
    """Find the regions that join a service, or get another balancer, and lack one of its guards."""
    for name, service in after.config.services.items():
        old = before.config.services.get(name)
        peers = [before.tables[one] for one in old.regions if one in before.tables] if old else []
        for region in service.regions if old and peers else ():
            assert old is not None
            is_same_kind = (region in before.tables) == (region in after.tables)
            if region in old.regions and is_same_kind:
                continue
            finding = _finding(region, name)
            joined = RequestChange(hosts=(name,), regions=(region,), before="", after="")
            hosts = name, *service.aliases
            if region not in after.tables:
                routes = (one for peer in peers for one in peer.site_of(name).routes)
                if any(guard_kinds(peer, hosts) for peer in peers) or any(
                    one.is_guard for one in routes
                ):
                    text = "another balancer, whose guards gslb can't see"
                    yield replace(joined, before="guarded by gslb", after=text, finding=finding)
                continue
            for way in _ways_past_regions(peers, after.tables[region], hosts):
                yield replace(
                    joined,
                    requests=way.guard.label if way.guard.label != ALL_PATHS else "",
                    before=f"needs its {describe_kinds(way.lifted)} in the other regions",
                    after="open in this one",
                    finding=finding,
                )


def _ways_past_regions(
    peers: Sequence[RouteTable], table: RouteTable, hosts: Sequence[str]
) -> Iterator[Way]:
    for peer in peers:
        for host in {(peer.site_of(one), table.site_of(one)): one for one in hosts}.values():
            yield from ways_past_region(peer, table, host, skips_intended=False)


def _new_owners(before: _Revision, after: _Revision) -> Iterator[RequestChange]:
    """Find the names that fall to a wildcard service, and so to regions that they didn't have."""
    for name, service in before.config.services.items():
        for host in (name, *service.aliases):
            owner = after.plan.service_of(host)
            heir = after.config.services.get(owner)
            if heir is None or host == owner or host in heir.aliases or owner == name:
                continue
            if not set(heir.regions) <= set(service.regions):
                yield RequestChange(
                    hosts=(host,),
                    before=f"only {some_names(service.regions)}",
                    after=f"{some_names(heir.regions)}, by {owner}",
                    finding=_finding(host),
                )
