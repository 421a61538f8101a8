"""Asks the nodes on this host which nodes their cluster has.

Loading a configuration takes longer than all the rest of a command such as `gslb status`, and it
takes seconds if the configuration is large. But usually a node on this host has already loaded the
same files, and knows the result. Its list is used only if the hashes of the files are equal.
"""

import contextlib
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path

from gslb.admin import client
from gslb.admin.config_responses import AdminUrls, NodeAddress, admin_url
from gslb.cli.answers import is_local
from gslb.config.files.texts import MAIN_FILE, ConfigTexts
from gslb.errors import GslbError
from gslb.model.admin_access import EDGE_ADMIN, REGION_ADMIN
from gslb.model.types import listen_address
lazy from gslb.config.files.yaml_reader import FILE_BYTES_MAX, read

# A hung node on this host must not delay an urgent command. It keeps its name from the files.
NAME_TIMEOUT_S = 1.0

AskNode = Callable[[str], AdminUrls | None]  # `ask_node` with a cache


def ask_node(url: str) -> AdminUrls | None:
    """Return the list of the node at this URL; None if it is on another host, or doesn't respond."""
    if is_local(url):
        with contextlib.suppress(GslbError):
            return client.request(url, "/admin-urls", AdminUrls, timeout_s=NAME_TIMEOUT_S)
    return None


def nodes_of_loaded_files(directory: Path, ask: AskNode) -> Sequence[NodeAddress]:
    """Return the nodes in the files, if a node on this host runs with these files, or else none."""
    texts = ConfigTexts(directory)
    with contextlib.suppress(OSError, ValueError):  # `load` will report what is wrong
        response = next(filter(None, map(ask, _admin_urls(texts))), None)
        if response and response.yaml_version == texts.yaml_version(FILE_BYTES_MAX):
            return response.nodes
    return []


def _admin_urls(texts: ConfigTexts) -> Iterator[str]:
    """Yield the URLs at which to ask, and parse each file only when its turn comes.

    Raises:
        OSError, ValueError: If a file can't be read or parsed, or has an invalid address.
    """

    def parse(name: str) -> object:
        document = read(name, texts.read(texts.directory / name, FILE_BYTES_MAX))
        if document.problems:
            raise ValueError(name)
        return document.tree

    def url_of(address: object) -> str:
        has_tls = _find(main, "admin", "tls") is not None
        return admin_url(listen_address(str(address)), has_tls=has_tls)

    main = parse(MAIN_FILE)
    shared = _find(main, "edge", "admin", "listen") or EDGE_ADMIN
    edges = _find(main, "edges")
    for edge in edges.values() if edges and isinstance(edges, dict) else [None]:
        yield url_of(_find(edge, "admin", "listen") or shared)
    shared = _find(main, "balancer", "admin") or REGION_ADMIN
    for name in texts.names():
        is_region = name.endswith(".yaml") and name != MAIN_FILE and "/" not in name
        if is_region and _find(region := parse(name), "addresses"):
            yield url_of(_find(region, "balancer", "admin") or shared)


def _find(value: object, *keys: str) -> object:
    """Return the value below these keys in a tree that isn't validated; None if there is none."""
    for key in keys:
        value = value.get(key) if isinstance(value, dict) else None
    return value
