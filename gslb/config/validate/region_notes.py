"""The notes of ``gslb check`` about regions: settings that are valid, but harm clients."""

import itertools
from collections.abc import Iterable, Iterator
from urllib.parse import urlsplit

from gslb.balancer.own_address import is_loopback
from gslb.common.remarks import Remark
from gslb.config.compile.forwarding import all_timeouts
from gslb.config.files.zone_names import domains_of
from gslb.config.schema.config import Config
from gslb.config.schema.region import BalancerSection
from gslb.config.validate.route_hosts import RouteIndex, serves
from gslb.health.regions.probe_options import RESPONSE_TIMEOUT_S
from gslb.model.regions import is_private
from gslb.model.server_address import server_address

DETECTION_MAX_S = 120.0  # a check that detects failures later is probably a mistake
CACHED_MAX_S = 600.0
FAR_S = 0.2  # a connection and a response from another continent take at least this long
TIMEOUT_MIN_S = 1.0  # a shorter request timeout was probably meant in another unit
SESSION_MIN_S = 300.0


def region_notes(config: Config) -> Iterator[Remark | str]:
    """Yield all notes about regions and their balancers."""
    yield from _note_addresses(config)
    yield from _note_timings(config)
    for name, balancer in config.balancers.items():
        notes = (
            *_note_listeners(config, name),
            *_note_servers(balancer),
            *_note_redirects(balancer),
            *_note_paths(config, name),
            *_note_splits(balancer),
        )
        yield from (Remark(name, note) for note in notes)
    yield from _note_sessions(config)


def _note_addresses(config: Config) -> Iterator[Remark | str]:
    """Note addresses that several regions share, or that no health check covers."""
    regions_at: dict[str, list[str]] = {}
    for name, region in config.regions.items():
        for address in (*region.addresses, *region.literal_targets):
            regions_at.setdefault(address, []).append(name)
        host = urlsplit(region.url).hostname or ""
        if not (region.is_probed_by_address or is_loopback(host)):
            yield Remark(
                name,
                f"clients get {', '.join(region.addresses)}, but edges check only {host}, "
                "the host of its `url`: they wouldn't notice a mistake in the addresses",
            )
    for name, service in config.services.items():
        for region_name, addresses in service.addresses.items():
            for address in addresses:
                regions_at[address] = [*dict.fromkeys((*regions_at.get(address, ()), region_name))]
        if service.addresses and service.check is None:
            remedy = "Replace `tcp_pool` with" if service.tcp_pool else "Give it"
            yield Remark(
                name,
                f"nothing checks its own addresses in {', '.join(service.addresses)}. "
                f"{remedy} a `check`",
            )
    private = list(filter(is_private, regions_at))
    if len(private) < len(regions_at):
        for address in private:
            yield (
                f"{regions_at[address][0]}: only hosts in the same network can reach {address}. "
                "Use `internal` for them"
            )
    for address, names in regions_at.items():
        if len(names) > 1 and not is_loopback(address):
            yield (
                f"{' and '.join(names)} have the address {address}: their clients all reach "
                "the same host"
            )


def _note_timings(config: Config) -> Iterator[Remark | str]:
    """Note timings with which the loss of a region affects clients for minutes."""
    probe = config.probe
    detection_s = (
        probe.interval_s
        + (probe.fall - 1) * probe.fast_interval_s
        + (probe.timeout_s or RESPONSE_TIMEOUT_S)
    )
    if probe.timeout_s is not None and probe.timeout_s < FAR_S:
        yield (
            f"probe: edges mark regions down that respond after {probe.timeout_s * 1000:g} ms, as "
            "distant ones do"
        )
    if detection_s > DETECTION_MAX_S:
        yield f"probe: edges would detect a region failure after {detection_s:,.0f} s"
    for name, service in config.services.items():
        if service.ttl.max > CACHED_MAX_S and len(service.regions) > 1:
            yield Remark(
                name,
                f"by ttl.max, resolvers send clients to a failed region for up to "
                f"{service.ttl.max:,.0f} s",
            )


def _note_listeners(config: Config, name: str) -> Iterator[str]:
    """Note addresses without a listener or a proxy in front, and very short timeouts."""
    balancer = config.balancers[name]
    region = config.regions[name]
    hosts = [listener.address.rpartition(":")[0].strip("[]") for listener in balancer.listen]
    may_have_proxy = (
        balancer.trusted_proxies
        or is_loopback(urlsplit(region.url).hostname or "")
        or "unix" in hosts
    )
    if not may_have_proxy:
        answered = [*region.addresses]
        for service in config.services.values():
            answered += service.addresses.get(name, ())
        for mark, wildcard, family in ((".", "0.0.0.0", "IPv4"), (":", "[::]", "IPv6")):
            given = next((address for address in answered if mark in address), None)
            if given is not None and all(mark not in host or is_loopback(host) for host in hosts):
                port = balancer.listen[0].address.rpartition(":")[2]
                yield (
                    f"clients get {given}, but no listener takes {family} from other hosts. "
                    f'Add "{wildcard}:{port}"'
                )
    for key in ("first_byte", "idle", "total", "tunnel"):
        used = (getattr(timeouts, f"{key}_s") for timeouts in all_timeouts(balancer))
        after_s = min(filter(None, used), default=0.0)
        if 0 < after_s < TIMEOUT_MIN_S:
            yield f"timeouts.{key} ends requests after {after_s * 1000:g} ms"


def _note_servers(balancer: BalancerSection) -> Iterator[str]:
    """Note pools without requests or a usable server, duplicate servers, and slow health checks."""
    used = balancer.tcp_pools | {name for one in balancer.routes for _, name in one.pools_named()}
    for name, pool in balancer.pools.items():
        if balancer.routes and name not in used:
            yield f"no route or listener uses the pool {name}, so its servers get no requests"
        if (
            pool.servers
            and not pool.discovery
            and not pool.scaling
            and not any(server.weight for server in pool.servers)
        ):
            yield f"the pool {name} has no server with a weight, so its clients get 503"
        seen: dict[tuple[str, int], str] = {}
        for server in pool.servers:
            first = seen.setdefault((server.host, server.port), server.name)
            if first != server.name:
                yield (
                    f"{server.name} and {first} of the pool {name} are the same server, "
                    f"{server_address(server.host, server.port)}"
                )
        check = pool.health
        if check is None:
            continue
        detection_s = check.interval_s * (1 + (check.fall - 1) / 5) + check.timeout_s
        if detection_s > DETECTION_MAX_S:
            yield f"the pool {name} would detect a server failure after {detection_s:,.0f} s"


def _note_redirects(balancer: BalancerSection) -> Iterator[str]:
    """Note redirects to HTTPS that lead nowhere, or loop."""
    listeners = [listener for listener in balancer.listen if not listener.pool]
    if all(listener.redirect == "https" for listener in listeners):
        yield "every listener redirects to HTTPS, and none serves it"
    if not any(listener.tls is not None for listener in listeners):
        return
    for route in balancer.routes:
        if route.redirect is None or route.redirect.prefix is not None:
            continue
        for host in route.match.hosts or ("{host}",):
            template = route.redirect.to.replace(host, "{host}")
            if template.startswith("https://{host}{path}") and not route.match.conditions:
                yield (
                    f"the route that redirects {host} to HTTPS does so for clients that use HTTPS, "
                    "too, again and again. Write redirect_to_https at the listener for HTTP instead"
                )


def _note_paths(config: Config, region: str) -> Iterator[str]:
    """Note unreachable routes, and services with only exact paths, where ``/`` should be ``/*``."""
    taken: set[str] = set()
    for route in config.balancers[region].routes:
        for host in route.match.host_patterns:
            if serves(taken, host):
                yield (
                    f"a route for {host} gets no requests: one before it, with the path /*, takes "
                    "them all"
                )
        if route.match.takes_all:
            taken.update(route.match.host_patterns)
    index = RouteIndex(config.balancers[region].routes)
    for name, service in config.services.items():
        routes = index.serving(name) if region in service.regions else ()
        paths = {path for route in routes for path in route.match.path_patterns}
        exact = {path for path in paths if isinstance(path, str) and "*" not in path}
        directories = sorted(path for path in exact if path.endswith("/"))
        if directories and paths == exact:
            only = ", ".join(sorted(exact))
            yield (
                f"{name}: routes serve only {only}, and other paths get 404. Write "
                f"{directories[0]}* for all below it"
            )


def _note_splits(balancer: BalancerSection) -> Iterator[str]:
    """Note splits in which only some pools keep their users, and so collect all of them."""
    sticky = {
        name for name, pool in balancer.pools.items() if pool.sticky and pool.sticky.sets_cookie
    }
    for route in balancer.routes:
        pools = {name for name, weight in (route.pools or {}).items() if weight}
        if route.by == "request" and pools & sticky and pools - sticky:
            yield (
                f"all users of a split end up in {', '.join(sorted(pools & sticky))}, because its "
                "other pools set no session cookie. Give them `sticky`, or write `by` in the route"
            )


def _note_sessions(config: Config) -> Iterator[Remark | str]:
    """Note sticky sessions that browsers reject, or that end when a client changes regions."""
    domains = {domain for name in config.services for domain in domains_of(name)}
    for name, balancer in config.balancers.items():
        plain = not (balancer.trusted_proxies or any(one.is_https for one in balancer.listen))
        for pool, section in balancer.pools.items():
            sticky = section.sticky
            refused = f"{name}: browsers refuse the session cookie of the pool {pool}"
            if sticky is None:
                continue
            if plain and sticky.same_site == "None":
                yield f"{refused}: `same_site: None` needs HTTPS"
            if sticky.domain and sticky.domain not in domains:
                yield f"{refused}: no service is in its domain, {sticky.domain}"
            if sticky.ttl_s < SESSION_MIN_S:
                yield Remark(
                    name,
                    f"after a pause of {sticky.ttl_s:g} s, clients lose their session "
                    f"with the pool {pool}",
                )
    sticky_in = {
        region: _sticky_pools(
            balancer, [name for name, one in config.services.items() if region in one.regions]
        )
        for region, balancer in config.balancers.items()
    }
    unsigned = []
    for name, service in config.services.items():
        pools = {
            region: sticky_in[region][name] for region in service.regions if region in sticky_in
        }
        pools = {region: sticky_pools for region, sticky_pools in pools.items() if sticky_pools}
        if len(pools) > 1 and not config.secrets.cookie:
            unsigned.append(name)
        for (region, own_pools), (other, other_pools) in itertools.pairwise(pools.items()):
            if set(own_pools).isdisjoint(other_pools):
                yield Remark(
                    name,
                    f"its sessions are in the pool {', '.join(own_pools)} of {region}, "
                    f"and in {', '.join(other_pools)} of {other}. Users who move to the other one "
                    "must log in again, unless the pools have the same name",
                )
    if unsigned:
        yield (
            f"{', '.join(unsigned)}: without secrets.cookie, no node can read the session cookies "
            "of another one. Users who move to another region must log in again"
        )


def _sticky_pools(balancer: BalancerSection, services: Iterable[str]) -> dict[str, list[str]]:
    """Return, for each service, its pools with sticky sessions in the order of the file."""
    positions = {
        name: position
        for position, (name, pool) in enumerate(balancer.pools.items())
        if pool.sticky is not None and pool.sticky.forward
    }
    if not (balancer.routes and positions):
        return {service: list(positions) for service in services}
    index = RouteIndex(balancer.routes)
    by_service = {}
    for service in services:
        named = {name for route in index.serving(service) for name in route.pool_names}
        by_service[service] = sorted(positions.keys() & named, key=positions.__getitem__)
    return by_service
