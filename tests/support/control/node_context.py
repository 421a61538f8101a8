"""A real NodeContext, and the collaborators that most components of control take.

Tests get them from the fixture `new_node`. Nothing runs or listens: a test builds the components
that it is about, and calls them.
"""

import json
import os
import tempfile
from collections.abc import Mapping
from functools import cache, cached_property
from pathlib import Path

from gslb.config.files.zone_cache import ZoneCache
from gslb.config.load import load
from gslb.config.schema.config import Config
from gslb.control.cluster.members import Members
from gslb.control.plans.component import Plans
from gslb.runtime.clock import NodeClock
from gslb.runtime.context import CommandLineSettings, NodeContext, Sockets
from gslb.runtime.publisher import Publisher
from gslb.runtime.shared_memory import DNS, Scoreboard
from gslb.store.directory import StateDirectory
from tests.support.config.config_file import parse
from tests.support.config.config_files import write
from tests.support.config.sample_files import basic_sample
from tests.support.repo.source_files import ROOT

SAMPLE_FILES = {path.name: basic_sample(path) for path in (ROOT / "regions").glob("*.yaml")}
WORKERS = 2


class IdleNode:
    """A node whose control process has built no components yet."""

    def __init__(self, context: NodeContext) -> None:
        self.context = context
        self.publisher = Publisher()
        self.members = Members(context.node, has_store=True)

    @cached_property
    def plans(self) -> Plans:
        """It is built on first use, because compiling a Plan takes longer than all the rest."""
        return Plans(self.context, self.publisher, lambda: None)

    def close(self) -> None:
        """Close the descriptors that a real node keeps until it exits."""
        scoreboard = self.context.scoreboard
        os.close(scoreboard.rate_limits.descriptor)
        os.close(scoreboard.old_workers.descriptor)
        for row in scoreboard.rows:
            os.close(row.event)
        self.publisher.close()
        self.context.directory.close()


class NodeFactory:
    """Creates the nodes of one test, with their state directories in `state`.

    Args:
        configurations: A folder that lasts for the whole run, in which tests share configurations.
    """

    def __init__(self, state: Path, configurations: Path) -> None:
        self._state = state
        self._configurations = configurations
        self._nodes: dict[str, IdleNode] = {}

    def __call__(
        self,
        node: str = "edge-1",
        files: Mapping[str, str] = SAMPLE_FILES,
        *,
        clock: NodeClock | None = None,
        **settings: object,
    ) -> IdleNode:
        """Create a node. A second call with the same name is a restart, which finds the saved state.

        Args:
            node: An edge such as `edge-1`, or a region node such as `eu-west/a`.
            files: The texts of the configuration by file name; by default, those of regions/.
            clock: Replaces the real clock.
            settings: Replace whole sections of gslb.yaml. Unless `geo` is among them, there is no
                GeoIP database, which each node would copy.
        """
        if node in self._nodes:
            self._nodes.pop(node).close()
        sections = json.dumps({"geo": {"database": None}} | settings)
        folder, config = _load(self._configurations, tuple(files.items()), sections)
        name, _, node_id = node.partition("/")
        command_line = CommandLineSettings(state_directory=self._state)
        context = NodeContext(
            role="region" if node_id else "edge",
            name=name,
            node_id=node_id,
            config_directory=folder,
            command_line=command_line,
            environment={},
            zones=ZoneCache(None),
            config=command_line.apply_to(config),
            workers=WORKERS,
            directory=StateDirectory(self._state, node.replace("/", "-")),
            scoreboard=Scoreboard(1 + WORKERS, serves=["" if node_id else DNS] * WORKERS),
            sockets=Sockets(),
            cookie_secret=bytes(16),
            clock=clock or NodeClock(),
        )
        context.admin_listen = context.settings(config).admin
        self._nodes[node] = IdleNode(context)
        return self._nodes[node]

    def close(self) -> None:
        for node in self._nodes.values():
            node.close()


@cache
def _load(parent: Path, files: tuple[tuple[str, str], ...], sections: str) -> tuple[Path, Config]:
    """Write and load a configuration, once for all tests. `sections` is JSON, to be hashable."""
    texts = dict(files)
    texts["gslb.yaml"] = json.dumps(parse(texts["gslb.yaml"]) | json.loads(sections))
    folder = write(Path(tempfile.mkdtemp(prefix="config-", dir=parent)), texts)
    return folder, load(folder, environment={})
