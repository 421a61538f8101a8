"""The texts of the configuration files that ``gslb init`` writes."""

import json
from collections.abc import Iterable, Iterator, Mapping, Sequence

from gslb.config.files.texts import MAIN_FILE
from gslb.model import Spillover
from gslb.model.types import NAME_MAX
from gslb.tools.init import redis_files
from gslb.tools.init.common_settings import POOL, CommonSettings, Settings, is_portable
from gslb.tools.init.layout import ClusterLayout, NewRegion
from gslb.tools.yaml_values import flow

COMMENT_COLUMN = 44
SPILLOVER_MEANINGS = {
    Spillover.OFF: "never; for one active site",
    Spillover.OUTAGE: "once 20 % of the requests have failed for 10 s; a move may log users out",
    Spillover.ALWAYS: "also if it is slow, and failed GETs are retried; any region can serve anyone",
}
ADMIN_PORT = 9470
ALERTS_FILE = "alerts.key"


def yaml_files(
    layout: ClusterLayout, public_keys: Mapping[str, Sequence[str]], token_hash: str
) -> dict[str, str]:
    """Return the configuration by file name.

    Args:
        layout: The cluster.
        public_keys: The public keys of the hosts of each edge and region.
        token_hash: The fingerprint of the operator's token.
    """
    files = {MAIN_FILE: _join(_cluster_file(layout, public_keys, token_hash))}
    for name, region in layout.regions.items():
        files[f"{name}.yaml"] = region_file(layout, region, _shared_settings(layout))
    return files


def region_file(layout: ClusterLayout, region: NewRegion, common: CommonSettings) -> str:
    """Return the text of a region's file."""
    return _join(_region_lines(layout, region, common))


def _cluster_file(
    layout: ClusterLayout, public_keys: Mapping[str, Sequence[str]], token_hash: str
) -> list[str]:
    addresses = [address for edge in layout.edges.values() for address in edge]
    dns = _dns_listen(addresses)
    admin = _admin_listen(addresses[0])
    return [
        "# yaml-language-server: $schema=../schema/cluster.json",
        "# Settings for all nodes. Each region has its own file here. After a change: gslb apply config",
        f"cluster: {flow(layout.domain[:NAME_MAX].rstrip('.-'))}",
        "",
        "edge:",
        f"  dns: {{listen: {flow(dns)}}}",
        f"  admin: {{listen: {flow(admin)}}}\t# for gslb apply and the dashboard",
        "edges:\t# what differs from `edge`",
        *(f"  {edge_entry(name, edge, admin, dns)}" for name, edge in layout.edges.items()),
        "reload: {canary: 20s}\t# how long one node tries a change before the others",
        "service_files: true\t# services may have files of their own, in services/",
        "",
        *_balancer_section(layout),
        *_acme_section(layout),
        "# The files that are named here are in ../secrets or ../hosts. After a change: gslb hosts install",
        *_alerts_section(layout),
        "state:",
        "  redis:\t# one on the host of each edge; any one of them is enough",
        *(f"    - {flow(redis_files.url(edge))}" for edge in layout.edges.values()),
        "secrets:",
        "  cluster: {file: cluster.key}\t# signs what the nodes share",
        "  cookie: {file: cookie.key}\t# signs session cookies and forwarded requests",
        "  node: {file: node.key}\t# different on each host",
        "admin:",
        "  tls: {certificates: [{certificate: admin.pem, key: admin.key}]}",
        "  operators:\t# the token is in access.json; `gslb generate token` makes more",
        f"    owner: {{token: {flow(token_hash)}, scope: operate}}",
        "node_keys:\t# public keys, so that no host can impersonate another",
        *(f"  {flow(name)}: {keys_value(keys)}" for name, keys in public_keys.items()),
        "",
        "zones:",
        f"  {flow(layout.domain)}:",
        "    nameservers:\t# the edges",
        *(f"      {name}: {flow(edge)}" for name, edge in layout.nameservers.items()),
        "",
        "services:\t# each client gets the nearest region that is up",
        "  # `spillover` says when clients leave a region that passes its checks, but fails them:",
        *(f"  #   {value + ':':7} {meaning}" for value, meaning in SPILLOVER_MEANINGS.items()),
        *_service_entries(layout),
    ]


def _service_entries(layout: ClusterLayout) -> list[str]:
    """Return the domain's service, and that of its www, which shares the routes."""
    common = [f"    regions: {flow(list(layout.regions))}", f"    spillover: {layout.spillover}"]
    has_routes = any(region.servers for region in layout.regions.values())
    domain, *others = layout.services
    lines = [f"  {flow(domain)}:", *common]
    if has_routes:
        lines += [
            f"    http:{' &site' if others else ''}\t# for all regions",
            "      routes:\t# the first match applies",
            f"        - {{match: {{}}, pool: {POOL}}}",
        ]
    for name in others:
        lines += [f"  {flow(name)}:", *common]
        if has_routes:
            lines.append("    http: *site\t# the same as above")
    return lines


def edge_entry(name: str, addresses: Sequence[str], admin: str, dns: Sequence[str]) -> str:
    """Return an entry of `edges`. ``admin`` and ``dns`` are the listening addresses in `edge`."""
    own: dict[str, object] = {}
    if _admin_listen(addresses[0]) != admin:
        own["admin"] = {"listen": _admin_listen(addresses[0])}
    if not set(_dns_listen(addresses)) <= set(dns):
        own["dns"] = {"listen": _dns_listen(addresses)}
    return f"{name}: {flow(own)}"


def keys_value(public_keys: Sequence[str]) -> str:
    """Return the value of an entry of `node_keys`."""
    return json.dumps(public_keys[0] if len(public_keys) == 1 else public_keys)


def _admin_listen(address: str) -> str:
    [wildcard] = _wildcards([address])
    return f"{wildcard}:{ADMIN_PORT}"


def _dns_listen(addresses: Iterable[str]) -> list[str]:
    return [f"{wildcard}:53" for wildcard in _wildcards(addresses)]


def _alerts_section(layout: ClusterLayout) -> list[str]:
    if layout.receiver is None:
        return []
    return [
        "alerts:",
        "  receivers:",
        f"    ops: {{{layout.receiver.kind}: {{file: {ALERTS_FILE}}}}}",
    ]


def _acme_section(layout: ClusterLayout) -> list[str]:
    if not layout.needs_certificates:
        return []
    lines = ["acme:\t# for `certificates: auto`", "  agree_to_terms: true"]
    if layout.email:
        lines.append(f"  email: {flow(layout.email)}")
    if layout.acme_directory:
        lines.append(f"  directory: {flow(layout.acme_directory)}")
    return [*lines, ""]


def _region_lines(layout: ClusterLayout, region: NewRegion, common: CommonSettings) -> list[str]:
    site = region.site
    point = f"latitude: {site.location.latitude:.2f}, longitude: {site.location.longitude:.2f}"
    country = f", country: {site.location.country}" if site.location.country else ""
    check = f"type: http, path: {flow(layout.health_path)}"
    lines = [
        "# yaml-language-server: $schema=../schema/region.json",
        f"region: {flow(site.name)}" + (f"\t# {site.city}" if site.city else ""),
        f"location: {{{point}{country}}}",
        f"url: https://{site.name}.{layout.domain}\t# the region's own name, for other nodes",
    ]
    if not region.servers:
        return [
            *lines,
            f"targets: {flow(region.addresses)}\t# your load balancer",
            f"check: {{{check}, url: {flow(f'https://{layout.domain}')}, expect: 200-399}}",
        ]

    lines += [f"addresses: {flow(region.addresses)}\t# in DNS answers", ""]
    lines.append(
        "balancer:" + ("\t# what differs from `balancer` in gslb.yaml" if common.shared else "")
    )
    if len(region.hosts) > 1:
        lines.append(f"  nodes: {len(region.hosts)}\t# fewer cause a ticket")
    if (listeners := _listeners(region, common)) != common.shared.get("listen"):
        lines += ["  listen:", *(f"    - {flow(listener)}" for listener in listeners)]
    own = {key: value for key, value in common.copied.items() if key not in {"listen", "pools"}}
    lines += [
        *_copied_lines(own, "  "),
        "  pools:\t# for the routes of the services",
        f"    {flow(common.pool)}:",
        *_copied_lines(common.copied_pool, "      "),
    ]
    if common.pool not in common.shared.get("pools", ()):
        defaults = _pool_lines(layout)
        lines += (line for key, line in defaults.items() if key not in common.copied_pool)
    limit = f", max_connections: {layout.max_connections}" if layout.max_connections else ""
    return [
        *lines,
        "      servers:"
        + ("\t# beyond max_connections, requests wait in a queue" if limit else ""),
        *(
            f"        - {{host: {flow(host)}, port: {port}{limit}}}"
            for host, port in region.servers
        ),
    ]


def _copied_lines(settings: Settings, indent: str) -> Iterator[str]:
    for key, value in settings.items():
        if key == "routes" and value:
            yield f"{indent}{key}:\t# as in the other regions"
            yield from (f"{indent}  - {flow(route)}" for route in value)
        else:
            yield f"{indent}{key}: {flow(value)}\t# as in the other regions"


def _shared_settings(layout: ClusterLayout) -> CommonSettings:
    """Return what `_balancer_section` gives all regions. The first one chooses the listeners."""
    first = next((region for region in layout.regions.values() if region.servers), None)
    if first is None:
        return CommonSettings()
    return CommonSettings(
        shared={"listen": _listeners(first, CommonSettings()), "pools": {POOL: {}}}
    )


def _balancer_section(layout: ClusterLayout) -> list[str]:
    shared = _shared_settings(layout).shared
    if not shared:
        return []
    return [
        "balancer:\t# for all regions; a value in a region's file wins",
        "  listen:",
        *(f"    - {flow(listener)}" for listener in shared["listen"]),
        "  pools:",
        f"    {POOL}:\t# each region's file has its servers",
        *_pool_lines(layout).values(),
        "",
    ]


def _pool_lines(layout: ClusterLayout) -> dict[str, str]:
    check = f"type: http, path: {flow(layout.health_path)}, host: {flow(layout.domain)}"
    return {
        "health": f"      health: {{{check}}}",
        # With the default `max_open`, a client that provokes errors could take out half of the pool.
        "breaker": "      breaker: {error_rate: 20%, max_open: 25%}"
        "\t# takes out a failing server, if there are 4 or more",
    }


def _listeners(region: NewRegion, common: CommonSettings) -> list[Settings]:
    """Return the listeners that the other regions have, for the address families of this one."""
    listeners: list[Settings] = common.copied.get("listen") or common.shared.get("listen", [])
    if listeners and not is_portable(listeners):  # those in gslb.yaml, which may need other pools
        return [listener for listener in listeners if not listener.get("tcp")]
    if not listeners:
        listeners = [
            {"address": "0.0.0.0:443", "tls": {"certificates": "auto"}, "http2": True},
            {"address": "0.0.0.0:80", "redirect_to_https": True},
        ]
    hosts = _wildcards([*region.addresses, *region.host_addresses])
    if {one["address"].rpartition(":")[0] for one in listeners} == set(hosts):
        return listeners
    by_port = {one["address"].rpartition(":")[2]: one for one in listeners}
    return [{**one, "address": f"{host}:{port}"} for host in hosts for port, one in by_port.items()]


def _wildcards(addresses: Iterable[str]) -> list[str]:
    """Return the wildcard address of each family. Behind NAT, a host lacks its public address."""
    return sorted({"[::]" if ":" in address else "0.0.0.0" for address in addresses})


def _join(lines: Iterable[str]) -> str:
    """Join lines, and align the comments, which follow a tab."""
    text = ""
    for line in lines:
        code, _, comment = line.partition("\t")
        text += f"{code:{COMMENT_COLUMN - 2}}  {comment}\n" if comment else f"{code}\n"
    return text
