"""Finds nodes by loading the configuration files, which may have errors."""

import contextlib
import os
import re
from collections.abc import Iterable
from pathlib import Path

from gslb.admin.config_responses import NodeAddress, connect_address
from gslb.admin.configured_nodes import configured_nodes
from gslb.cli.layout import echo
from gslb.cli.running_nodes import AskNode
from gslb.config.files.texts import MAIN_FILE
from gslb.config.files.yaml_reader import FILE_BYTES_MAX
from gslb.config.files.zone_cache import NoZones
from gslb.config.load import load, read_text
from gslb.config.schema.config import Config
from gslb.errors import ConfigError
from gslb.model.admin_access import EDGE_ADMIN, REGION_ADMIN

_COMMENT = re.compile(r"#.*")
# As in `admin: "[::1]:9471"` or `admin: {listen: 0.0.0.0:9470}`, on any number of lines.
_ADMIN_ADDRESS = re.compile(r"""admin(?:[\s"':{]|listen)++([\d.]+:\d+|\[[\da-fA-F:]+\]:\d+)""")


def nodes_in_files(directory: Path, ask: AskNode) -> list[NodeAddress]:
    """Return the nodes in the valid parts of the files, and print a warning for each error.

    Nodes may still be running with an older configuration, so errors must not disable the commands.

    Raises:
        ConfigError: If the files have errors, and lead to no node.
    """
    try:
        return configured_nodes(load(directory, environment=None, geo_files=False, zones=NoZones()))
    except ConfigError as error:
        if isinstance(error.usable, Config):  # it lacks a region whose file can't be parsed
            nodes = configured_nodes(error.usable)
            broken = sorted(
                {Path(one.file) for one in error.problems if one.file.endswith(".yaml")}
            )
            known = {node.url for node in nodes}
            nodes += [node for node in _guess_nodes(broken, ask) if node.url not in known]
        else:
            # A wrong directory must not lead to the nodes of another cluster.
            is_ours = os.access(directory / MAIN_FILE, os.F_OK)
            nodes = _guess_nodes(sorted(directory.glob("*.yaml")), ask) if is_ours else []
        if not nodes:
            raise
        for problem in error.problems:
            echo(f"warning: {problem}", err=True)
        return nodes


def _guess_nodes(files: Iterable[Path], ask: AskNode) -> list[NodeAddress]:
    """Find this host's admin addresses in files that can't be parsed, as after a syntax error.

    One node that responds is enough, since it knows the others.
    """
    nodes = []
    for path in files:
        is_edge = path.name == MAIN_FILE
        default = EDGE_ADMIN if is_edge else REGION_ADMIN
        with contextlib.suppress(ValueError):
            text = _COMMENT.sub("", read_text(path, FILE_BYTES_MAX))
            addresses = _ADMIN_ADDRESS.findall(text) or [default]
            nodes += [
                NodeAddress(path.stem, f"http://{connect_address(one)}", is_edge)
                for one in addresses
            ]
    return [node for node in nodes if ask(node.url)]
