"""The texts of the configuration files that ``gslb init`` writes."""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Mapping

from gslb.config.schema.config import MAIN_FILE
from gslb.model.types import NAME_MAX
from gslb.tools.init.layout import ClusterLayout, NewRegion

COMMENT_COLUMN = 44
ADMIN_PORT = 9470
_is_plain = re.compile(r"[a-z/][a-z0-9./@-]*|\d+\.\d+\.\d+\.\d+").fullmatch


def yaml_files(
    layout: ClusterLayout, public_keys: Mapping[str, str], token_hash: str
) -> dict[str, str]:
    """Return the configuration by file name.

    Args:
        layout: The cluster.
        public_keys: The public key of each edge and region.
        token_hash: The fingerprint of the operator's token.
    """
    files = {MAIN_FILE: _cluster_file(layout, public_keys, token_hash)}
    for name, region in layout.regions.items():
        files[f"{name}.yaml"] = _region_file(layout, region)
    return {name: _join(lines) for name, lines in files.items()}


def redis_url_file(edge: str) -> str:
    """Return the name of the file with the URL of the Redis on an edge's host."""
    return f"redis-{edge}.url"


def _cluster_file(
    layout: ClusterLayout, public_keys: Mapping[str, str], token_hash: str
) -> list[str]:
    addresses = [address for edge in layout.edges.values() for address in edge]
    regions = _list(layout.regions)
    return [
        "# yaml-language-server: $schema=../schema/cluster.json",
        "# Settings for all nodes. Each other file here is a region. After a change: gslb apply config",
        f"cluster: {_text(layout.domain[:NAME_MAX].rstrip('.-'))}",
        "",
        "edge:",
        f"  dns: {{listen: {_list(f'{host}:53' for host in _wildcards(addresses))}}}",
        f"  admin: {_admin(next(iter(layout.edges.values())))}\t# for gslb apply and the dashboard",
        "edges:\t# what differs from `edge`",
        *_edge_entries(layout),
        "reload: {canary: 20s}\t# how long one node tries a change before the others",
        "",
        *_acme_section(layout),
        "# The files that are named here are secrets. They exist only on the hosts.",
        "state:",
        "  redis:\t# one on the host of each edge; any one of them is enough",
        *(f"    - {{file: {redis_url_file(edge)}}}" for edge in layout.edges),
        "secrets:",
        "  cluster: {file: cluster.key}\t# signs what the nodes share",
        "  cookie: {file: cookie.key}\t# signs session cookies and forwarded requests",
        "  node: {file: node.key}\t# different on each host",
        "admin:",
        "  tls: {certificates: [{certificate: admin.pem, key: admin.key}]}",
        "  operators:\t# the token is in access.json; `gslb generate token` makes more",
        f"    owner: {{token: {_text(token_hash)}, scope: operate}}",
        "node_keys:\t# public keys, so that no host can impersonate another",
        *(f"  {_text(name)}: {json.dumps(key)}" for name, key in public_keys.items()),
        "",
        "zones:",
        f"  {_text(layout.domain)}:",
        "    nameservers:\t# the edges",
        *(f"      {name}: {_list(edge)}" for name, edge in layout.nameservers.items()),
        "",
        "services:\t# each client gets the nearest region that is up",
        *(f"  {_text(name)}: {{regions: {regions}}}" for name in layout.services),
    ]


def _edge_entries(layout: ClusterLayout) -> list[str]:
    """List the edges. One without IPv4 may need another admin address than the first."""
    common = _admin(next(iter(layout.edges.values())))
    return [
        f"  {name}: {{}}" if _admin(edge) == common else f"  {name}: {{admin: {_admin(edge)}}}"
        for name, edge in layout.edges.items()
    ]


def _admin(addresses: tuple[str, ...]) -> str:
    """Return the admin settings of an edge, which operators reach at its first address."""
    [wildcard] = _wildcards(addresses[:1])
    return f'{{listen: "{wildcard}:{ADMIN_PORT}"}}'


def _acme_section(layout: ClusterLayout) -> list[str]:
    if not layout.needs_certificates:
        return []
    lines = ["acme:\t# for `certificates: auto`", "  agree_to_terms: true"]
    if layout.email:
        lines.append(f"  email: {_text(layout.email)}")
    if layout.acme_directory:
        lines.append(f"  directory: {_text(layout.acme_directory)}")
    return [*lines, ""]


def _region_file(layout: ClusterLayout, region: NewRegion) -> list[str]:
    site = region.site
    point = f"latitude: {site.location.latitude:.2f}, longitude: {site.location.longitude:.2f}"
    country = f", country: {site.location.country}" if site.location.country else ""
    check = f"type: http, path: {_text(layout.health_path)}"
    lines = [
        "# yaml-language-server: $schema=../schema/region.json",
        f"region: {_text(site.name)}" + (f"\t# {site.city}" if site.city else ""),
        f"location: {{{point}{country}}}",
        f"url: https://{site.name}.{layout.domain}\t# the region's own name, for other nodes",
    ]
    if not region.servers:
        return [
            *lines,
            f"targets: {_list(region.addresses)}\t# your load balancer",
            f"check: {{{check}, url: {_text(f'https://{layout.domain}')}, expect: 200-399}}",
        ]

    lines += [
        f"addresses: {_list(region.addresses)}\t# in DNS answers",
        "",
        "balancer:",
        "  listen:",
    ]
    for host in _wildcards(region.addresses):
        lines += [
            f'    - {{address: "{host}:443", tls: {{certificates: auto}}, http2: true}}',
            f'    - {{address: "{host}:80", redirect_to_https: true}}',
        ]
    return [
        *lines,
        "  pools:\t# without `routes`, the only pool gets all requests",
        "    web:",
        f"      health: {{{check}, host: {_text(layout.domain)}}}",
        "      servers:",
        *(f"        - {{host: {_text(host)}, port: {port}}}" for host, port in region.servers),
    ]


def _wildcards(addresses: Iterable[str]) -> list[str]:
    """Return the wildcard address of each family. Behind NAT, a host lacks its public address."""
    return sorted({"[::]" if ":" in address else "0.0.0.0" for address in addresses})


def _text(value: str) -> str:
    """Format a text for YAML, in quotes unless it is certain to be read as this text."""
    return (
        value if _is_plain(value) and value not in {"true", "false", "null"} else json.dumps(value)
    )


def _list(values: Iterable[str]) -> str:
    return f"[{', '.join(map(_text, values))}]"


def _join(lines: Iterable[str]) -> str:
    """Join lines, and align the comments, which follow a tab."""
    text = ""
    for line in lines:
        code, _, comment = line.partition("\t")
        text += f"{code:{COMMENT_COLUMN - 2}}  {comment}\n" if comment else f"{code}\n"
    return text
