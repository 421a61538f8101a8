"""Checks routes for unknown pools and conflicting settings, and finds routes that no request can reach."""

from collections import Counter
from collections.abc import Callable, Container, Iterable, Iterator, Mapping, Sequence
from functools import partial
from itertools import product
from typing import NamedTuple

from gslb.common.patterns import PatternSet, glob_pattern, is_glob
from gslb.config.files.source import RouteList, Source
from gslb.config.files.yaml_reader import Document, Remedy
from gslb.config.files.zone_names import hosts_matching
from gslb.config.schema.match import MatchSection, Regex, plain_path
from gslb.config.schema.plugins import KeyPath, suggest
from gslb.config.schema.region import ROUTES_MAX, BalancerSection, RegionFile
from gslb.config.schema.routes import RouteSection, RouteSettings, access_rule
from gslb.model import UNLIMITED_BYTES, AccessRule, Buffering, Condition

Report = Callable[[KeyPath, str, Remedy], None]
_Key = tuple[str, str, Condition | None]  # a host, a path or pattern, and one condition


def check_routes(source: Source[RegionFile], aliases: Mapping[str, str]) -> None:
    """Report errors in the routes of a region, and what it lacks for those of its services.

    Args:
        source: The region's file.
        aliases: The service of each alias. A route for a service matches its aliases, too.
    """
    balancer = source.balancer
    assert balancer is not None
    tcp_pools = balancer.tcp_pools
    # Beside TCP pools, one without a listener may be a database whose listener was forgotten.
    pools = source.unrouted_pools
    if len(pools) > 1 and (others := pools - tcp_pools):
        remedy = f"write which pool serves what: routes: [{{match: {{}}, pool: {min(others)}}}]"
        source.document.add_at(("balancer", "routes"), f"{len(pools)} pools, but no routes", remedy)
    _check_access_rule(source.document, ("balancer",), access_rule(balancer.allow, balancer.deny))

    for written in source.route_lists:
        report = route_reporter(written, source.region)
        for path, part in written.as_written():
            _check_names(report, path, part, source)
            _check_other_pools(report, path, part, balancer, tcp_pools)
        for index, route in enumerate(written.routes):
            _check_pools_agree(report, written.path_of(index), route, balancer)
            if not source.document.any_invalid_in(("balancer", "listen")):
                _check_listener(report, written.path_of(index), route, balancer)
    check_route_list(source.route_lists[-1], aliases)


def check_route_list(written: RouteList, aliases: Mapping[str, str]) -> None:
    """Report the errors that don't depend on a region's pools, limits or listeners."""
    outer = written.http.access.networks if written.http else None
    for path, part in written.as_written():
        own = access_rule(part.allow, part.deny)
        if _check_access_rule(written.document, path, own) and own and _allows_nobody(own & outer):
            message = "no client passes both this rule and that of the service"
            remedy = "they add up: move the service's `allow` and `deny` to its other routes"
            written.document.add_at((*path, "allow" if part.allow else "deny"), message, remedy)
    _check_reachability(written, aliases)


def route_reporter(written: RouteList, region: str) -> Report:
    """Return a function that adds an error. For the route of a service, it names the region."""
    prefix = f"in {region}, " if written.service else ""
    return lambda path, message, remedy: written.document.add_at(path, prefix + message, remedy)


def _check_names(
    report: Report, path: KeyPath, part: RouteSettings, source: Source[RegionFile]
) -> None:
    for key, name in part.pools_named():
        if name not in source.pools:
            remedy = partial(suggest, name, source.pools)
            report((*path, *key), f"there is no pool {name!r}", remedy)
    for index, name in enumerate(part.limits):
        if name not in source.limits:
            remedy = partial(suggest, name, source.limits)
            report((*path, "limits", index), f"there is no limit {name!r}", remedy)


def _check_other_pools(
    report: Report,
    path: KeyPath,
    part: RouteSettings,
    balancer: BalancerSection,
    tcp_pools: Container[str],
) -> None:
    """Report pools that can't get mirrored requests, or the subrequests of single sign-on."""
    mirrored = balancer.pools.get(part.mirror.pool) if part.mirror is not None else None
    if mirrored is not None and mirrored.proxy_protocol:
        message = (
            "a mirrored request has no client connection that this pool's PROXY header could "
            "describe"
        )
        report((*path, "mirror", "pool"), message, "mirror to a pool without proxy_protocol")
    if mirrored is not None and mirrored.http2:
        message = "mirrored requests are sent by HTTP/1.1, but this pool has http2"
        report((*path, "mirror", "pool"), message, "mirror to a pool without http2")
    if part.sign_on is not None and part.sign_on.pool in tcp_pools:
        message = "this is the pool of a TCP listener, but single sign-on needs one for HTTP"
        report((*path, "auth", "forward", "pool"), message, "give it a pool of its own")


def _check_listener(
    report: Report, path: KeyPath, route: RouteSection, balancer: BalancerSection
) -> None:
    name = route.match.listener
    if name and not balancer.http_listeners(name):
        message = f"no listener that serves routes has the name {name!r}"
        remedy = f"write name: {name} in a listener without tcp and redirect_to_https"
        report((*path, "match", "listener"), message, remedy)


def _check_pools_agree(
    report: Report, path: KeyPath, route: RouteSection, balancer: BalancerSection
) -> None:
    """Report a route whose pools have different limits. These apply before a pool is chosen."""
    if route.pools is None:
        return
    names = [name for name in route.pools if name in balancer.pools]
    pools = [balancer.pools[name] for name in names]
    timeouts = {
        balancer.timeouts.overridden_by(pool.timeouts).overridden_by(route.timeouts)
        for pool in pools
    }
    sizes = {
        route.body_bytes_max or pool.body_bytes_max or balancer.body_bytes_max or UNLIMITED_BYTES
        for pool in pools
    }
    buffers = {min(balancer.buffering(route.buffer, name), Buffering.BY_DEFAULT) for name in names}
    for key, values in (("timeouts", timeouts), ("max_body_size", sizes), ("buffer", buffers)):
        if len(values) > 1:
            message = f"these pools differ in `{key}`, which must be known before one is chosen"
            remedy = f"write `{key}` in this route, or the same in all of its pools"
            report((*path, "pools"), message, remedy)


# Access rules


def parts_with_access_rules(source: Source[RegionFile]) -> Iterator[tuple[Document, KeyPath]]:
    """Yield where a region's balancer and its routes have `allow`, `deny` or `match.client`."""
    balancer = source.balancer
    if balancer is not None and (balancer.allow or balancer.deny):
        yield source.document, ("balancer", "allow" if balancer.allow else "deny")
    for written in source.route_lists:
        for path, part in written.as_written():
            if part.allow or part.deny:
                yield written.document, (*path, "allow" if part.allow else "deny")
            elif isinstance(part, RouteSection) and part.match.client:
                yield written.document, (*path, "match", "client")


def _check_access_rule(document: Document, path: KeyPath, rule: AccessRule | None) -> bool:
    """Report a rule that allows nobody, such as nginx's `allow NETWORK; deny all;` taken literally.

    Returns:
        Whether the rule is valid.
    """
    if rule is None or not _allows_nobody(rule):
        return True
    message = "this denies all clients in `allow`, because `deny` has precedence"
    remedy = "remove it: clients outside `allow` are refused anyway"
    document.add_at((*path, "deny"), message, remedy)
    return False


def _allows_nobody(rule: AccessRule) -> bool:
    return rule.allow is not None and rule.deny.includes(rule.allow)


# Routes that are never reached


class _Case(NamedTuple):
    """One host and one path of the route with this index. "*" stands for any."""

    route: int
    host: str
    path: str | Regex
    methods: frozenset[str]
    conditions: frozenset[Condition]
    client: Condition | None  # not among `conditions`, because a wider one shadows it, too


def _conditions_of(match: MatchSection) -> tuple[frozenset[Condition], Condition | None]:
    conditions = match.conditions
    client = next((one for one in conditions if one.source == "client"), None)
    return frozenset(conditions) - {client}, client


def _check_reachability(written: RouteList, aliases: Mapping[str, str]) -> None:
    """Report routes, and single hosts and paths of routes, that an earlier route shadows."""
    document = written.document
    matches = [route.match for route in written.routes]
    counts = [len(match.host_patterns) * len(match.path_patterns) for match in matches]
    if sum(counts) > ROUTES_MAX:
        message = f"these routes have {sum(counts):,} combinations of a host and a path"
        document.add_at((*written.path, "routes"), message, f"write at most {ROUTES_MAX:,}")
        return

    cases = [
        _Case(index, host, path, frozenset(match.method or ()), *_conditions_of(match))
        for index, match in enumerate(matches)
        for host in match.host_patterns
        for path in match.path_patterns
    ]
    shadowed: dict[int, dict[tuple[str, str | Regex], int]] = {}
    for case, covering in _find_unreachable(written, cases, aliases):
        shadowed.setdefault(case.route, {})[case.host, case.path] = covering

    for index, covering_by_case in shadowed.items():
        line = document.line(*written.path_of(min(covering_by_case.values())))
        if len(covering_by_case) == counts[index] and len(set(covering_by_case.values())) == 1:
            message = f"this route is unreachable: the one on line {line} takes them all"
            document.add_at(written.path_of(index), message, "put it before that one, or remove it")
        else:
            _report_unused_entries(written, index, matches[index], covering_by_case)


def _report_unused_entries(
    written: RouteList,
    index: int,
    match: MatchSection,
    covering_by_case: Mapping[tuple[str, str | Regex], int],
) -> None:
    """Report the hosts and paths in a route's lists that are shadowed in every combination."""
    hosts = match.host_patterns
    paths = match.path_patterns
    entries = {
        "host": [[(host, path) for path in paths] for host in match.hosts],
        "path": [[(host, path) for host in hosts] for path in match.paths],
    }
    for key, cases_by_entry in entries.items():
        for position, cases in enumerate(cases_by_entry if len(cases_by_entry) > 1 else ()):
            if all(case in covering_by_case for case in cases):
                line = written.document.line(*written.path_of(covering_by_case[cases[0]]))
                written.document.add_at(
                    (*written.path_of(index), "match", key, position),
                    f"this {key} is unreachable: the route on line {line} takes its requests",
                    "put this route before that one, or remove it here",
                )


def _find_unreachable(
    written: RouteList, cases: Sequence[_Case], aliases: Mapping[str, str]
) -> Iterator[tuple[_Case, int]]:
    """Yield each case that an earlier route shadows, and the index of the first such route.

    A case shadows another if it has the same host or a wildcard for it; the same path, a prefix of
    it, or a pattern that matches an exact path; and no condition that the other lacks. Regular
    expressions aren't compared with each other.
    """
    patterns = _PathPatterns(written, cases)
    uses = Counter(condition for case in cases for condition in case.conditions)

    def key_of(case: _Case, path: str) -> _Key:
        # A case shadows only those with all of its conditions, so it is listed under the rarest.
        return case.host, path, min(case.conditions, key=uses.__getitem__, default=None)

    by_pattern: dict[_Key, list[_Case]] = {}
    for case in cases:
        if pattern := _pattern(case.path):
            by_pattern.setdefault(key_of(case, pattern), []).append(case)

    earlier: dict[_Key, list[_Case]] = {}
    for case in cases:
        hosts = _covering_hosts(case.host, aliases)
        conditions = (None, *case.conditions)
        paths = (earlier, _covering_paths(case.path)), (by_pattern, patterns.matching(case.path))
        covering = min(
            (
                other.route
                for listed, keys in paths
                for key in product(hosts, keys, conditions)
                for other in listed.get(key, ())
                if other.route < case.route and _has_no_extra_conditions(other, case)
            ),
            default=None,
        )
        if covering is not None:
            yield case, covering
        elif not written.document.any_invalid_in(written.path_of(case.route)):
            # Invalid conditions are replaced by defaults, which would match too much.
            earlier.setdefault(key_of(case, _path_key(case.path)), []).append(case)


class _PathPatterns:
    """All globs and regular expressions of a file, to match an exact path in one pass."""

    def __init__(self, written: RouteList, cases: Iterable[_Case]) -> None:
        last_route = {text: case.route for case in cases if (text := _pattern(case.path))}
        self._texts = list(last_route)  # by index in the set
        self._set: PatternSet | None = None
        if self._texts:
            try:
                self._set = PatternSet(self._texts)
            except ValueError as error:  # each pattern alone was valid
                path = (*written.path_of(last_route[self._texts[-1]]), "match", "path")
                written.document.add_at(path, str(error), "use fewer or simpler patterns")

    def matching(self, path: str | Regex) -> list[str]:
        """Return the patterns that match this exact path."""
        exact = plain_path(path)
        if self._set is None or not exact or exact.endswith("*"):
            return []
        return [self._texts[position] for position in self._set.matching(exact.encode("ascii"))]


def _pattern(path: str | Regex) -> str:
    if isinstance(path, Regex):
        return path.text
    return glob_pattern(path) if is_glob(path) else ""


def _path_key(path: str | Regex) -> str:
    """Return a key for comparing paths. A regular expression never equals a plain path."""
    return f"regex {path.text}" if isinstance(path, Regex) else path


def _covering_hosts(host: str, aliases: Mapping[str, str]) -> set[str]:
    """Return the route hosts that include this host: any, itself, wildcards, and its service."""
    hosts = hosts_matching(host)
    return hosts.union(*(_covering_hosts(aliases[alias], {}) for alias in hosts & aliases.keys()))


def _covering_paths(path: str | Regex) -> set[str]:
    """Return the `_path_key` of each path that would match all requests for this one."""
    key = _path_key(path)
    # Every path that a glob matches starts with this stem.
    stem = "" if isinstance(path, Regex) else key.partition("*")[0]
    return {"*", key, *(f"{stem[:length]}*" for length in range(1, len(stem) + 1))}


def _has_no_extra_conditions(earlier: _Case, later: _Case) -> bool:
    """Return whether the earlier route's conditions hold whenever the later route's do."""
    if earlier.client and not (later.client and earlier.client.follows_from((later.client,))):
        return False
    methods = not earlier.methods or (later.methods and later.methods <= earlier.methods)
    return bool(methods) and earlier.conditions <= later.conditions
