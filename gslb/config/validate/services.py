"""Checks services together with their regions: address families, wildcards and region names."""

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence

from gslb.config.compile.plan import compile_plan
from gslb.config.files.source import Source
from gslb.config.files.yaml_reader import Document
from gslb.config.files.zone_names import zone_of
from gslb.config.schema.cluster import ClusterFile
from gslb.config.schema.config import Config
from gslb.config.schema.plugins import KeyPath, suggest
from gslb.config.schema.region import RegionFile, by_family
from gslb.config.schema.services import ServiceSection
from gslb.config.validate.urls import has_front_door
from gslb.config.validate.zones import path_of
from gslb.health.check import CheckRule, HostCheck
from gslb.model import host_of
from gslb.steering.restrictions import follows_leader

# Of one service. Each has all regions of the service as substitutes, with counters for them, so the
# Plan and the metrics grow with the square of this number.
REGION_NAMES_MAX = 100


def check_services(
    document: Document, cluster: ClusterFile, regions: Sequence[Source[RegionFile]]
) -> None:
    """Report services whose clients would get no answer, and checks without a host to request."""
    models = {source.region: source.model for source in regions if source.model is not None}
    for name, service in cluster.services.items():
        path = path_of(document, "services", name)
        for region, url in service.urls.items():
            if "*" in url and not name.startswith("*."):
                message = "only the URL of a wildcard service can contain *"
                document.add_at((*path, "urls", region), message, "write the name of one host")
            if region in models and (conflict := models[region].url_conflict(url)):
                document.add_at((*path, "urls", region), *conflict)
        mirrors = service.mirrors(models)
        if mirrors:
            _check_mirrors(document, cluster, name, models)
        in_dns = {region: models[region] for region in models.keys() - mirrors}
        if service.families == "together":
            _check_families(document, path, service, in_dns)
        if service.families == "ipv4":
            _check_ipv4(document, path, service, in_dns)
        if service.check is not None and service.check.address:
            message = "a service is checked in each of its regions, not at one address"
            document.add_at(
                (*path, "check", "address"), message, "write it into the `check` of a region"
            )
        if name.startswith("*.") and service.check is not None:
            _check_host(document, path, name, service, service.check)
        _check_claims(document, path, name, service)
        for message, remedy in _tcp_pool_errors(service, models):
            document.add_at((*path, "tcp_pool"), message, remedy)


def check_region_names(document: Document, config: Config) -> None:
    """Report services with too many region names. ``config`` must have no other errors."""
    if len(config.regions) <= REGION_NAMES_MAX:
        return
    services = compile_plan(config).services.values()
    for name, count in Counter(user for service in services for user in service.users).items():
        if count > REGION_NAMES_MAX:
            document.add_at(
                (*path_of(document, "services", name), "regions"),
                f"the URLs of {count} regions have region names, but the limit is {REGION_NAMES_MAX}",
                "give their hosts address records in the zone, or use hosts outside your zones",
            )


def _check_mirrors(
    document: Document, cluster: ClusterFile, name: str, regions: Mapping[str, RegionFile]
) -> None:
    """Report download mirrors that would get no clients, and those that may be mirrors by mistake.

    A forgotten key, a truncated file or a path such as /healthz makes a region a download mirror. So the mode
    `redirect` is implied only if no region of the service looks like the operator's own.
    """
    service = cluster.services[name]
    path = path_of(document, "services", name)
    mirrors = service.mirrors(regions)
    files = [regions[region] for region in service.regions if region in regions]
    implies_mode = not any(file.balancer or file.targets for file in files)
    mode = service.frontdoor.mode

    if regions[mirrors[0]].targets:
        reason = "its URL has a path"
        repair = "remove the path"
    else:
        reason = "it has neither `balancer` nor `targets`"
        repair = "add one of them"
    message = f"{mirrors[0]} is a download mirror, because {reason}. It gets only redirects"
    otherwise = f"if it is your own region, {repair}; otherwise"

    if not has_front_door(cluster):
        remedy = f"{otherwise} set `edge.frontdoor.listen`"
        document.add_at((*path, "regions"), f"{message}, but no edge has a front door", remedy)
    elif zone_of(name, cluster.zones):
        remedy = (
            f"{otherwise} rename the service to mirrors.invalid, with `aliases: [{name}]`, and add "
            f"records for {name} with the addresses of the edges"
        )
        document.add_at(path, f"{message}, but DNS would send nobody to the front door", remedy)
    elif mode != "redirect" and (mode is not None or not implies_mode):
        remedy = f"{otherwise} write `frontdoor: {{mode: redirect}}`"
        document.add_at((*path, "frontdoor", "mode"), message, remedy)

    for mirror in sorted(service.addresses.keys() & mirrors):
        document.add_at(
            (*path, "addresses", mirror), "DNS never answers for a download mirror", "remove it"
        )


def _tcp_pool_errors(
    service: ServiceSection, regions: Mapping[str, RegionFile]
) -> Iterator[tuple[str, str]]:
    """Yield the message and the remedy for each reason why `tcp_pool` would have no effect."""
    pool = service.tcp_pool
    if pool is None:
        return
    if service.check is not None:
        yield "a service has either a `check` or a `tcp_pool`", "remove one of them"
    for name in filter(regions.__contains__, service.regions):
        balancer = regions[name].balancer
        if balancer is None:
            yield f"{name} has no `balancer`, and so no pools", "give the service a `check` instead"
        elif pool not in balancer.tcp_pools:
            remedy = f"add a listener with `tcp: {pool}` there"
            if balancer.tcp_pools and pool not in balancer.pools:
                remedy = suggest(pool, balancer.tcp_pools)
            yield f"{name} has no TCP pool {pool!r}", remedy
        elif pool in balancer.pools and balancer.pools[pool].role:
            yield (
                f"the pool {pool} has a `role` in {name}, and the loss of a primary moves no clients",
                "remove `tcp_pool`, or see docs/howto/leader.md",
            )


def _check_claims(document: Document, path: KeyPath, name: str, service: ServiceSection) -> None:
    """Check `from: kubernetes`, and the keys that belong to it."""
    if service.source is None:
        for key in sorted(service.model_fields_set & {"namespaces", "static_claims"}):
            document.add_at((*path, key), "nobody can claim this name", "add `from: kubernetes`")
        return
    if "namespaces" not in service.model_fields_set:
        document.tolerate(
            (*path, "namespaces"),
            "without this key, an Ingress in any namespace can attract the service's clients",
            'list the namespaces that may claim its names; or write `["*"]` if you trust all',
        )
    if follows_leader(service.steering):
        message = "the policy `leader` follows its check, and not claims"
        document.add_at((*path, "from"), message, "leave `from` out")
    for region, hosts in service.static_claims.items():
        key_path = (*path, "static_claims", region)
        if region not in service.regions:
            message = f"{region} is not a region of this service"
            document.add_at(key_path, message, "add it to `regions`")
        for host in hosts:
            is_below = name.startswith("*.") and host.endswith(name[1:]) and "*" not in host
            if host != name and not is_below:
                message = f"{host} is not a name of this service"
                document.add_at(key_path, message, f"write {name}, or a host name that it matches")


def _check_families(
    document: Document, path: KeyPath, service: ServiceSection, regions: Mapping[str, RegionFile]
) -> None:
    """Check that ``families: together`` needs no DNS lookup, and leaves each region an address."""
    families: dict[str, tuple[tuple[str, ...], tuple[str, ...]]] = {}
    for name in service.regions:
        region = regions.get(name)
        own = service.addresses.get(name, ())
        if region is not None and region.named_targets and not own:
            message = (
                f"only DNS determines the address families of {', '.join(region.named_targets)}, "
                f"a target of {name}"
            )
            remedy = (
                "leave `families` out, or write its addresses for this service: addresses: "
                f"{{{name}: […]}}"
            )
            document.add_at((*path, "families"), message, remedy)
            return
        if region is not None:
            families[name] = by_family(own or (*region.addresses, *region.targets))
    without_ipv4 = [name for name, (ipv4, _) in families.items() if not ipv4]
    if without_ipv4 and not all(ipv6 for _, ipv6 in families.values()):
        message = (
            f"no client would get {', '.join(without_ipv4)}: only IPv4 addresses are left, and "
            "there are none"
        )
        document.add_at(
            (*path, "families"),
            message,
            "leave `families` out, or give these regions an IPv4 address",
        )


def _check_ipv4(
    document: Document, path: KeyPath, service: ServiceSection, regions: Mapping[str, RegionFile]
) -> None:
    """Check that ``families: ipv4`` leaves each region an address. A host name may provide one."""
    for name in service.regions:
        region = regions.get(name)
        if region is None:
            continue
        addresses = service.addresses.get(name) or (*region.addresses, *region.targets)
        if all(":" in address for address in addresses):
            message = f"no client would get {name}: it has no IPv4 address"
            document.add_at(
                (*path, "families"), message, "leave `families` out, or give it an IPv4 address"
            )


def _check_host(
    document: Document, path: KeyPath, name: str, service: ServiceSection, rule: CheckRule
) -> None:
    """Require a host for a wildcard's check, since servers may answer 404 for unknown names."""
    if not isinstance(rule.check, HostCheck) or rule.check.has_host() or rule.url:
        return
    if not all("*" not in service.urls.get(region, "*") for region in service.regions):
        option = rule.check.host_option
        message = "a wildcard has no host that its check could request"
        remedy = f"name one that always exists: {option}: {host_of(name).replace('any', 'www', 1)}"
        document.add_at((*path, "check"), message, remedy)
