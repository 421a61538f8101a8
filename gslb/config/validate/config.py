"""Checks across keys and files: unknown names, overlapping listeners, duplicate regions.

Each check uses the valid parts of a file, so that one error doesn't hide another. `check_all` also
builds the `Config`.
"""

import ipaddress
import itertools
from collections.abc import Collection, Iterable, Mapping, Sequence
from functools import partial
from pathlib import Path
from urllib.parse import urlsplit

from gslb.balancer.own_address import is_loopback, is_own_address
from gslb.config.compile.plan import admin_addresses, all_edges, merged
from gslb.config.files.source import Source
from gslb.config.files.texts import ConfigTexts
from gslb.config.files.yaml_reader import Document
from gslb.config.files.zone_cache import ZoneCache
from gslb.config.schema.cluster import ClusterFile, EdgeSection
from gslb.config.schema.config import Config
from gslb.config.schema.plugins import KeyPath, suggest
from gslb.config.schema.region import BalancerSection, RegionFile
from gslb.config.schema.services import ServiceSection
from gslb.config.validate.acme import check_acme
from gslb.config.validate.record_targets import check_record_targets
from gslb.config.validate.restrictions import check_restrictions, check_secondaries
from gslb.config.validate.routes import check_routes, parts_with_access_rules
from gslb.config.validate.service_routes import check_service_routes
from gslb.config.validate.services import check_services
from gslb.config.validate.tcp_settings import check_tcp_settings
from gslb.config.validate.urls import has_front_door
from gslb.config.validate.zones import check_aliases, check_zones, path_of
from gslb.health.services.reports import CHECKS_MAX
from gslb.model import UNIX, Policy, SharedBytes
from gslb.model.regions import family_of
from gslb.model.server_address import server_address
from gslb.model.units import port_of, split_host_port
from gslb.steering.geo.ipv4_in_ipv6 import is_embedded
from gslb.steering.policies.weighted import Weighted

EDGE_PARTS = ("dns", "frontdoor", "admin")


def check_all(
    main: Source[ClusterFile],
    regions: Sequence[Source[RegionFile]],
    texts: ConfigTexts,
    zones: ZoneCache | None = None,
    *,
    geo_files: bool = True,
) -> Config | None:
    """Run all checks, and add their errors to the documents.

    Returns:
        The configuration, which may have errors, or None if ``gslb.yaml`` has too many.
    """
    balancers = [source.balancer for source in regions if source.balancer is not None]
    admins = admin_addresses(main.model, balancers) if main.model is not None else ()

    for source in regions:
        _check_region(source, main.model, admins)
    _check_regions(regions)

    # The remaining checks need gslb.yaml.
    cluster = main.model
    if cluster is None:
        return None

    region_names = {source.region for source in regions}
    _check_geo(main.document, cluster, region_names, files=geo_files)
    _check_edges(main.document, cluster, region_names)
    for name, service in cluster.services.items():
        _check_service(main.document, name, service)
        # Report unknown regions only if the name of every region could be read from its file.
        if "" not in region_names and len(region_names) == len(regions):
            path: KeyPath = (*path_of(main.document, "services", name), "regions")
            _check_known(main.document, path, service.regions, "region", region_names)

    if not cluster.secrets.cookie:
        for source in regions:
            if source.balancer is not None:
                _check_sessions(source.document, source.balancer)
        _check_unsigned_clients(cluster, regions)
    if cluster.node_keys:
        _check_node_keys(main.document, cluster, regions)
    _check_safety(main.document, cluster, region_names)
    _check_service_checks(main.document, cluster, regions)
    check_services(main.document, cluster, regions)
    check_service_routes(main, regions)
    check_aliases(
        main.document, cluster, [source.model.url for source in regions if source.model is not None]
    )

    images, notes = check_zones(main, cluster, texts, zones, has_front_door=has_front_door(cluster))
    config = _build_config(cluster, regions, images, notes)
    check_record_targets(main.document, config)
    check_restrictions(main.document, config)
    check_acme(main.document, config)

    # The check of secondaries runs only on a configuration without any other errors.
    if not main.document.problems and not any(source.document.problems for source in regions):
        check_secondaries(main.document, config)
    return config


def _check_region(
    source: Source[RegionFile], cluster: ClusterFile | None, admins: Sequence[tuple[str, int]]
) -> None:
    region = source.model
    if region is None:
        return
    document = source.document
    if region.balancer is not None:
        _check_balancer(document, region.balancer, source.pools, admins)
        check_routes(source, _services_by_alias(cluster, source.region))
        check_tcp_settings(document, region.balancer)
        _check_limits(document, region.balancer, source.limits)

    _check_unique(document, ("addresses",), region.addresses, "address")
    _check_unique(document, ("targets",), region.targets, "target")
    _check_targets(document, region, cluster)
    if region.internal is not None:
        for network in region.internal.networks:
            _check_network(document, ("internal", "networks"), network)


def _build_config(
    cluster: ClusterFile,
    regions: Sequence[Source[RegionFile]],
    zones: dict[str, SharedBytes],
    notes: tuple[str, ...],
) -> Config:
    models = {source.model.region: source.model for source in regions if source.model is not None}
    fields = {name: getattr(cluster, name) for name in ClusterFile.model_fields}
    return Config.model_construct(**fields, regions=models, zone_images=zones, zone_notes=notes)


# Helpers


def _check_unique(document: Document, path: KeyPath, values: Sequence[str], kind: str) -> None:
    seen: dict[str, int] = {}
    for index, value in enumerate(values):
        if value in seen:
            remedy = f"it is on line {document.line(*path, seen[value])}, too: remove or rename one"
            document.add_at((*path, index), f"the {kind} {value!r} is defined twice", remedy)
        seen.setdefault(value, index)


def _check_known(
    document: Document, path: KeyPath, names: Iterable[str], kind: str, defined: Collection[str]
) -> None:
    for index, name in enumerate(names):
        if name not in defined:
            document.add_at(
                (*path, index), f"there is no {kind} {name!r}", partial(suggest, name, defined)
            )


def _overlap(listen: str, other: str) -> bool:
    if listen.startswith(UNIX) or other.startswith(UNIX):
        return listen == other
    host, port = split_host_port(listen)
    other_host, other_port = split_host_port(other)
    same_host = host == other_host or not {host, other_host}.isdisjoint({"0.0.0.0", "::"})
    return same_host and family_of(host) == family_of(other_host) and port == other_port


def _check_listens(
    document: Document, listens: Iterable[tuple[KeyPath, str]], below: str = ""
) -> None:
    """Report listeners of one node whose addresses overlap, including 0.0.0.0 and [::].

    If ``below`` is given, only listeners below this key are reported.
    """
    seen: list[tuple[KeyPath, str]] = []
    for path, listen in listens:
        for other_path, other in seen:
            if _overlap(listen, other) and below in {"", path[0]}:
                message = f"{listen} overlaps with {other} on line {document.line(*other_path)}"
                document.add_at(path, message, "give each its own port or address")
                break
        seen.append((path, listen))


# Regions


def _check_regions(regions: Sequence[Source[RegionFile]]) -> None:
    """Report names and URLs that two regions share."""
    names: dict[str, Source[RegionFile]] = {}
    urls: dict[str, Source[RegionFile]] = {}

    for source in regions:
        document = source.document
        named = names.setdefault(source.region, source)
        if source.region and named is not source:
            remedy = (
                f"it is in {named.document.file}:{named.document.line('region')}, too: rename one"
            )
            document.add_at(("region",), f"the region {source.region!r} is defined twice", remedy)

        if source.model is not None:
            first = urls.setdefault(source.model.url, source)
            if first is not source:
                remedy = "each region needs its own: redirects and probes go there"
                document.add_at(("url",), f"the region {first.region!r} has this url, too", remedy)


def _check_targets(document: Document, region: RegionFile, cluster: ClusterFile | None) -> None:
    """Report targets that clients can't use: services, front doors and loopback addresses.

    Loopback is allowed if the region's URL is on loopback, too.
    """
    url = urlsplit(region.url)
    port = port_of(url)
    is_local = is_loopback(url.hostname or "")

    edges = [cluster.edge, *all_edges(cluster)] if cluster is not None else []
    doors = [
        split_host_port(listener.address)
        for edge in edges
        for listener in edge.frontdoor.listen
        if UNIX not in listener.address
    ]
    services = cluster.services if cluster is not None else {}

    for index, target in enumerate(region.probed_targets):
        path: KeyPath = ("targets", index) if region.targets else ("url",)
        if target in services or any(target in service.aliases for service in services.values()):
            message = f"{target} is a service: its addresses are those of regions"
            document.add_at(
                path,
                message,
                "write the name or the address of the region's balancer",
            )
        if is_loopback(target) and not is_local:
            message = f"{target} is loopback: clients would connect to themselves"
            document.add_at(path, message, "write the address at which clients reach the balancer")
        elif is_own_address(target, port, doors):
            message = (
                f"the front door of an edge listens at {target}:{port}, and would redirect back "
                "to this region"
            )
            document.add_at(path, message, "write the address of the region's balancer")


def _services_by_alias(cluster: ClusterFile | None, region: str) -> dict[str, str]:
    """Return the service of each alias, for the services in a region."""
    services = cluster.services if cluster is not None else {}
    return {
        alias: name
        for name, service in services.items()
        for alias in service.aliases
        if region in service.regions and service.http is None
    }


def _check_balancer(
    document: Document,
    balancer: BalancerSection,
    pools: frozenset[str],
    admins: Sequence[tuple[str, int]],
) -> None:
    """Check a region's balancer.

    Args:
        document: The region's file.
        balancer: Its ``balancer`` section.
        pools: The names of all pools, including invalid ones.
        admins: The admin addresses of all nodes.
    """
    prefix: KeyPath = ("balancer",)
    listens: list[tuple[KeyPath, str]] = [
        ((*prefix, "listen", index), listen.address) for index, listen in enumerate(balancer.listen)
    ]
    _check_listens(document, [*listens, ((*prefix, "admin"), balancer.admin)])
    remote = [listen.address for listen in balancer.listen if not listen.address.startswith(UNIX)]
    own = [split_host_port(listen) for listen in (*remote, balancer.admin)]

    for name, pool in balancer.pools.items():
        path: KeyPath = (*prefix, "pools", name, "servers")
        _check_unique(document, path, [server.name for server in pool.servers], "server id")
        for index, server in enumerate(pool.servers):
            is_own_socket = any(server.host == listen.address for listen in balancer.listen)
            if is_own_socket or is_own_address(server.host, server.port, own):
                address = server_address(server.host, server.port)
                message = f"{server.name} is this balancer itself, at {address}"
                document.add_at((*path, index), message, "write the address of a server behind it")
            elif is_own_address(server.host, server.port, admins):
                message = (
                    f"a node has its admin API at {server.host}:{server.port}: no server can be "
                    "there"
                )
                document.add_at(
                    (*path, index),
                    message,
                    "write the address of a server, or move one to another port",
                )

        if pool.slow_start is not None and pool.algorithm.key is not None:
            message = (
                "slow_start changes weights, and an algorithm that hashes would move keys to "
                "other servers"
            )
            document.add_at(
                (*path[:-1], "slow_start"), message, "leave it out, or choose another algorithm"
            )

    _check_tcp(document, balancer, pools)


def _check_tcp(document: Document, balancer: BalancerSection, pools: frozenset[str]) -> None:
    for index, listen in enumerate(balancer.listen):
        path: KeyPath = ("balancer", "listen", index, "tcp")
        if not listen.pool:
            continue
        if listen.pool not in pools:
            document.add_at(path, f"there is no pool {listen.pool!r}", suggest(listen.pool, pools))

    # TCP listeners alone aren't enough, because the region's probes need HTTP.
    if balancer.listen and all(listen.pool for listen in balancer.listen):
        message = "no listener speaks HTTP, but edges and load balancers check this region by HTTP"
        document.add_at(("balancer", "listen"), message, "add one for the region's url")


def _check_sessions(document: Document, balancer: BalancerSection) -> None:
    """Report session cookies with a domain, which need a secret that all nodes share."""
    for name, pool in balancer.pools.items():
        if pool.sticky is not None and pool.sticky.domain:
            message = (
                "every node must read the session cookie of a domain, but the nodes share no secret"
            )
            remedy = "in gslb.yaml write secrets: {cookie: {file: …}}, or leave the domain out"
            document.add_at(("balancer", "pools", name, "sticky", "domain"), message, remedy)


def _check_unsigned_clients(cluster: ClusterFile, regions: Sequence[Source[RegionFile]]) -> None:
    """Report access rules in a cluster whose nodes can't prove to each other who a client is."""
    has_checks = any(service.check is not None for service in cluster.services.values())
    if len(regions) == 1 and not has_front_door(cluster) and not has_checks:
        return
    message = (
        "the nodes share no secret, so this would refuse all requests that an edge or another "
        "region forwards, and the checks of services"
    )
    unmatched = (
        "the nodes share no secret, so this would match no request that an edge or another region "
        "forwards"
    )
    reported = set()  # each file once
    for source in regions:
        for document, path in parts_with_access_rules(source):
            if document.file not in reported:
                reported.add(document.file)
                text = unmatched if path[-1] == "client" else message
                document.add_at(path, text, "in gslb.yaml write secrets: {cookie: {file: …}}")


def _check_limits(document: Document, balancer: BalancerSection, limits: frozenset[str]) -> None:
    for name, pool in balancer.pools.items():
        _check_known(document, ("balancer", "pools", name, "limits"), pool.limits, "limit", limits)


# The cluster


def _check_geo(document: Document, cluster: ClusterFile, regions: set[str], *, files: bool) -> None:
    for network, correction in cluster.geo.corrections.items():
        _check_network(document, ("geo", "corrections"), network)
        # An empty name means that a region's name couldn't be read. It may be the missing one.
        if correction.region is not None and correction.region not in regions and "" not in regions:
            path = ("geo", "corrections", network, "region")
            document.add_at(
                path,
                f"there is no region {correction.region!r}",
                suggest(correction.region, regions),
            )

    for key, alternative in (
        ("database", ", or leave the key out to use the bundled database"),
        ("asn_database", ""),
    ):
        path = getattr(cluster.geo, key)
        try:
            if files and path is not None:
                Path(path).open("rb").close()
        except OSError as error:
            remedy = f"write the path relative to this file's directory{alternative}"
            document.add_at(("geo", key), f"can't read {path}: {error.strerror}", remedy)


def _check_network(document: Document, path: KeyPath, text: str) -> None:
    """Report IPv6 networks that embed IPv4 addresses: such clients are located by those."""
    network = ipaddress.ip_network(text)
    if network.version == 6 and is_embedded(int(network.network_address), network.prefixlen):
        message = f"addresses in {text} embed an IPv4 address, which is used to locate the client"
        document.add_at(path, message, "write the IPv4 network", document.line_of(text, *path))


def _check_edges(document: Document, cluster: ClusterFile, regions: set[str]) -> None:
    """Check the listeners of edges, and that no edge has the name of a region."""
    _check_listens(
        document, _edge_listens(cluster.edge, {part: ("edge", part) for part in EDGE_PARTS})
    )

    named = ((("edges", name), edge.frontdoor) for name, edge in cluster.edges.items())
    doors = [(("edge",), cluster.edge.frontdoor), *named]
    for prefix, door in doors:
        for index, listen in enumerate(door.listen):
            if listen.pool:
                message = "a front door speaks HTTP: it has no pools"
                document.add_at(
                    (*prefix, "frontdoor", "listen", index, "tcp"),
                    message,
                    "write it in a region's listen",
                )

    for name, change in cluster.edges.items():
        if name in regions:
            path = ("edges", name)
            document.add(
                document.line(*path),
                f"{name!r} is the name of a region",
                "give each node its own name",
                path,
            )

        # An edge that keeps the default listeners was covered by the first check above.
        overridden = {
            part
            for part in EDGE_PARTS
            if part in change.model_fields_set
            and "listen" in getattr(change, part).model_fields_set
        }
        if overridden:
            paths = {
                part: ("edges", name, part) if part in overridden else ("edge", part)
                for part in EDGE_PARTS
            }
            listens = _edge_listens(merged(cluster.edge, change), paths)

            # Put the edge's own listeners last, so that an overlap is reported at one of them.
            _check_listens(
                document, sorted(listens, key=lambda entry: entry[0][0] == "edges"), below="edges"
            )


def _check_node_keys(
    document: Document, cluster: ClusterFile, regions: Sequence[Source[RegionFile]]
) -> None:
    """Report nodes that the others would ignore, and keys without a node."""
    path: KeyPath = ("node_keys",)
    valid_secrets = not document.any_invalid_in(("secrets",))
    if cluster.secrets.node is None and valid_secrets:
        document.add_at(
            path, "this host has no key of its own", "write secrets: {node: {file: node.key}}"
        )
    if not cluster.secrets.cluster and valid_secrets:
        document.add_at(
            path,
            "secrets.cluster is missing",
            "it is still needed to sign sessions, and data without its own key",
        )
    if cluster.secrets.node in cluster.secrets.cluster:
        document.add_at(
            ("secrets", "node"),
            "this is secrets.cluster, which all hosts have",
            "see gslb generate keys --help",
        )

    region_names = {source.region for source in regions}
    with_balancer = {source.region for source in regions if source.balancer is not None}
    watched = {name for service in cluster.services.values() for name in service.watched_regions}
    for name in sorted({*cluster.edges, *with_balancer, *watched} - {"", *cluster.node_keys}):
        remedy = f"gslb generate keys {name} generates one; [] stands for none"
        document.add_at(path, f"{name} has no key: other nodes would ignore it", remedy)

    # A key can be reported as unused only if the names of all edges and regions are known.
    if not cluster.edges or "" in region_names:
        return
    for name in cluster.node_keys:
        if name not in region_names and name not in cluster.edges:
            message = f"there is no edge or region {name!r}"
            document.add_at((*path, name), message, suggest(name, {*cluster.edges, *region_names}))


def _edge_listens(edge: EdgeSection, paths: Mapping[str, KeyPath]) -> list[tuple[KeyPath, str]]:
    """Return every listening address of an edge, with its path in the file."""
    return [
        *(
            ((*paths["dns"], "listen", index), listen)
            for index, listen in enumerate(edge.dns.listen)
        ),
        *(
            ((*paths["frontdoor"], "listen", index), listener.address)
            for index, listener in enumerate(edge.frontdoor.listen)
        ),
        ((*paths["admin"], "listen"), edge.admin.listen),
    ]


def _check_safety(document: Document, cluster: ClusterFile, regions: set[str]) -> None:
    for number, rule in enumerate(cluster.safety):
        _check_known(document, ("safety", number, "of"), rule.of, "region", regions)
        count = len(rule.of or regions)
        if rule.keep_up > count:
            message = f"keep_up {rule.keep_up} of {count} regions"
            document.add_at(
                ("safety", number, "keep_up"),
                message,
                "write fewer than there are, so that one may drain",
            )


def _check_chain(
    document: Document, path: KeyPath, chain: Iterable[Policy], regions: Sequence[str]
) -> None:
    """Check the regions, networks and weights that a chain of policies names."""
    for index, policy in enumerate(chain):
        policy_path: KeyPath = (*path, index)
        for network in sorted(policy.networks_named() if hasattr(policy, "networks_named") else ()):
            _check_network(document, policy_path, network)
        named: Iterable[str] = policy.regions_named() if hasattr(policy, "regions_named") else ()
        for region in sorted(set(named) - set(regions)):
            message = f"this service has no region {region!r}"
            document.add_at(
                policy_path,
                message,
                suggest(region, regions),
                document.line_of(region, *policy_path),
            )
        if isinstance(policy, Weighted) and (shares := policy.too_small_shares(regions)):
            region = min(shares, key=shares.__getitem__)
            message = (
                f"{region} has {100 * shares[region]:.3g} % of the service's total weight, but "
                "`by: answer` rounds it to a whole percent"
            )
            remedy = "write `by: client`, which allows any share, or change the weights"
            document.add_at(policy_path, message, remedy)


def _check_service_checks(
    document: Document, cluster: ClusterFile, regions: Sequence[Source[RegionFile]]
) -> None:
    """Report checks that use one region's URL for all, and more checks than an edge can run."""
    checks = {
        path_of(document, "services", name): service.check
        for name, service in cluster.services.items()
        if service.check or service.tcp_pool
    }
    urls = {source.model.url: source.region for source in regions if source.model is not None}
    for path, check in checks.items():
        if check is not None and check.url in urls:
            message = (
                f"this is the url of {urls[check.url]}, but the check is made in each region of "
                "the service"
            )
            document.add_at(
                (*path, "check", "url"),
                message,
                "leave it out, or write the service's own URL",
            )

    if len(checks) * len(regions) > CHECKS_MAX:
        message = (
            f"{len(checks)} services have a check: in {len(regions)} regions, that is more than "
            f"{CHECKS_MAX} checks"
        )
        last = list(checks)[-1]
        document.add_at((*last, "check"), message, "leave out the check of some services")


def _check_service(document: Document, name: str, service: ServiceSection) -> None:
    path = path_of(document, "services", name)
    _check_unique(document, (*path, "regions"), service.regions, "region")
    _check_chain(document, (*path, "steering"), service.steering, service.regions)
    for kind in type(service.by_location).model_fields:
        for code, chain in getattr(service.by_location, kind).items():
            _check_chain(document, (*path, "by_location", kind, code), chain, service.regions)

    for region, addresses in service.addresses.items():
        _check_unique(document, (*path, "addresses", region), addresses, "address")
    named = {
        "overflow": {*service.overflow, *itertools.chain(*service.overflow.values())},
        "urls": {*service.urls},
        "addresses": {*service.addresses},
    }
    for key, names in named.items():
        for other in sorted(names - {*service.regions}):
            message = f"this service has no region {other!r}"
            line = document.line_of(other, *path, key)
            document.add_at((*path, key), message, suggest(other, service.regions), line)

    for region, overflow_regions in service.overflow.items():
        if region in overflow_regions:
            message = f"{region} can't take clients while it is full"
            document.add_at((*path, "overflow", region), message, "name other regions")
    if service.ttl.min > service.ttl.max:
        document.add_at((*path, "ttl"), "min is greater than max", "write the smaller one as min")
