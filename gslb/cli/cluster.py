"""How every command finds the nodes of its cluster, and their configuration.

The first of these applies:

1. The node that ``--node`` names.
2. The edges in the access file, which is beside the configuration directory.
3. The nodes that run on this host, and the other nodes of their active configuration.
4. Without any configuration, the nodes of a `gslb demo` that runs with the included sample.

Files only help to find a running node, because they may be older or newer than what it uses.
"""

import os
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from functools import cache
from pathlib import Path

from gslb.admin import client
from gslb.admin.access_file import ACCESS_FILE, Access, AdminUrl
from gslb.admin.config_responses import ActiveConfig, NodeAddress
from gslb.admin.operators import CONFIG
from gslb.admin.unix_socket import installed_sockets
from gslb.cli import options
from gslb.cli.answers import is_local, request_first
from gslb.cli.layout import echo
from gslb.cli.running_nodes import ask_node, nodes_of_loaded_files
from gslb.common import packaged_data
from gslb.config.files.texts import NAME_FOLDER, ConfigTexts, Revision
from gslb.errors import GslbError
from gslb.model import NodeId
lazy from gslb.cli.nodes_in_files import nodes_in_files  # it imports the schema
lazy from gslb.config.files.deploy_keys import has_public_keys

# Nodes


def find_access(directory: Path) -> Access | None:
    """Read the operator's access file, if there is one."""
    if named := os.environ.get("GSLB_ACCESS_FILE"):
        return Access.read(Path(named))
    file = directory.resolve().parent / ACCESS_FILE
    return Access.read(file) if os.access(file, os.R_OK) else None


def node_urls(directory: Path, node: str | None, *, as_json: bool = True) -> Mapping[str, AdminUrl]:
    """Return the admin URLs for a command that concerns the whole cluster, by name."""
    access = find_access(directory)
    if node:
        listed: dict[str, AdminUrl] = {}
        if access:
            listed = {url.url: url for url in access.urls.values()}
        return client.named(listed.get(node, node), as_json=as_json)
    return access.urls if access else _by_name(_find_nodes(directory))


def edge_urls(directory: Path, node: str | None, *, or_this_host: bool = False) -> list[AdminUrl]:
    """Return the admin URLs of the edges. With `or_this_host`, those of local regions follow."""
    if node or find_access(directory):
        return list(node_urls(directory, node).values())
    nodes = _find_nodes(directory)
    urls = (one.url for one in nodes if one.is_edge or (or_this_host and is_local(one.url)))
    return list(dict.fromkeys(urls))


def host_urls(directory: Path, node: str | None, *, as_json: bool = True) -> Mapping[str, AdminUrl]:
    """Return the admin URLs for a command that concerns only this host, by name."""
    if node:
        return node_urls(directory, node, as_json=as_json)
    return _by_name([found for found in _find_nodes(directory) if is_local(found.url)])


def region_urls(
    directory: Path, node: str | None, region: str | None, *, as_json: bool = True
) -> Mapping[str, AdminUrl]:
    """Return the admin URLs of one region or of all, by name. Raises `GslbError`."""
    if node:
        return node_urls(directory, node, as_json=as_json)
    regions = [found for found in _find_nodes(directory) if not found.is_edge]
    selected = [found for found in regions if region in {None, found.name}]
    if not selected:
        names = ", ".join(found.name for found in regions) or "none"
        raise GslbError(
            f"this host reaches no node of {region or 'a region'}: run the command on its host, "
            f"or use --node; regions here: {names}"
        )
    return _by_name(selected)


def _find_nodes(directory: Path) -> list[NodeAddress]:
    """Return the nodes that this host may reach without an access file, edges first."""
    if find_access(directory):
        raise GslbError(f"this command doesn't use {ACCESS_FILE}: run it on the host of a node")
    installed = _installed_nodes() if directory == options.INSTALLED_DIRECTORY else []
    ask = cache(ask_node)
    listed = installed or nodes_of_loaded_files(directory, ask)
    if not listed and directory == options.OWN_DIRECTORY and not os.access(directory, os.F_OK):
        listed = nodes_of_loaded_files(packaged_data.regions_directory(), ask)
    if not listed:
        listed = nodes_in_files(directory, ask)

    running = []
    for url in dict.fromkeys(node.url for node in listed):
        if response := ask(url):
            own = NodeId.parse(response.node)
            running.append(NodeAddress(own.name, url, is_edge=not own.instance))
            listed = response.nodes

    if not running:
        _note_sample(directory)
    if installed:
        others = [node for node in listed if not is_local(node.url)]
    else:
        others = [node for node in listed if all(node.url != found.url for found in running)]
    return sorted([*(installed or running), *others], key=lambda node: not node.is_edge)


def _installed_nodes() -> list[NodeAddress]:
    """Return the nodes of this host's systemd units, at their sockets, which never move."""
    return [
        NodeAddress(name, url, is_edge=role == "edge")
        for role in ("edge", "region")
        for name, url in installed_sockets(role).items()
    ]


def _by_name(nodes: Sequence[NodeAddress]) -> dict[str, str]:
    """Return each URL once. If a name is ambiguous, the address takes its place."""
    urls = Counter(node.url for node in nodes)
    by_name: dict[str, str] = {}
    for node in nodes:
        name = node.name
        if urls[node.url] > 1 or name in by_name:
            role = "edge" if node.is_edge else "region"
            name = f"the {role} at {node.url.partition('//')[2]}"
        by_name[name] = node.url
    return by_name


# The configuration


def active_config(urls: Iterable[AdminUrl]) -> tuple[AdminUrl, ActiveConfig]:
    """Return the first node that responds, and its configuration. Raises `GslbError`."""
    by_text = {str(url): url for url in urls}
    responses = request_first(by_text, CONFIG, ActiveConfig)
    for text, active in responses.received.items():
        return by_text[text], active
    errors = "; ".join(failure.message for failure in responses.failures.values())
    raise GslbError(errors or f"no edge runs here: run this at an edge, or beside {ACCESS_FILE}")


def texts_of(active: ActiveConfig, directory: Path) -> ConfigTexts:
    """Unpack a node's configuration. Its paths become relative to ``directory``."""
    try:
        return ConfigTexts(directory, Revision(packed=active.packed).unpack())
    except (ValueError, AttributeError) as error:
        raise client.InvalidResponse(f"{active.node} has sent a damaged configuration") from error


def current_texts(directory: Path) -> ConfigTexts:
    """Return the files of a directory, unless `gslb apply` has replaced them on this host."""
    installed = options.INSTALLED_DIRECTORY
    is_copy = os.access(installed, os.F_OK) and directory.resolve() != installed.resolve()
    if has_public_keys(directory) and not is_copy and not find_access(directory):
        try:
            _, active = active_config(host_urls(directory, None).values())
        except GslbError as error:
            echo(f"warning: the files in {directory} may be outdated: {error}", err=True)
        else:
            if active.is_bundle:
                echo(f"gslb: using version {active.version} of {active.node}", err=True)
                return texts_of(active, directory)
    _note_sample(directory)
    return ConfigTexts(directory)


def _note_sample(directory: Path) -> None:
    if options.is_sample(directory):
        echo(f"gslb: using the included sample; for your own, {NAME_FOLDER}", err=True)
