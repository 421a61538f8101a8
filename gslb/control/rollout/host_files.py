"""Warns if a node couldn't rejoin the cluster after the loss of its state directory.

`gslb apply` doesn't change the YAML files on the hosts, and a node without state starts from them. For
example, they name only redis-1, which an apply has since replaced with redis-2. The node would never
hear of that apply. Other differences don't matter, because it catches up once it reaches any node.
"""

import asyncio
from collections.abc import Iterator
from functools import partial

from gslb.config.files.zone_cache import NoZones
from gslb.config.load import load
from gslb.config.schema.config import Config
from gslb.control.rollout.component import Rollout
from gslb.errors import ConfigError
from gslb.model.problems import Problem, Subject
from gslb.runtime.component import Component, NodeSnapshot
from gslb.runtime.context import NodeContext

CHECK_INTERVAL_S = 5.0


def stale_setting(files: Config, current: Config, name: str) -> str | None:
    """Return a setting of `files` that would cut off the edge or region `name` from all others."""
    if not current.shares_state:
        return None
    if {*files.state.redis}.isdisjoint(current.state.redis):
        return "state.redis"
    if not (_accepts_cluster_key(files, current) and _accepts_cluster_key(current, files)):
        return "secrets.cluster"
    if current.node_keys and files.secrets.node != current.secrets.node:
        return "secrets.node"
    # A node ignores the reports of nodes that its configuration doesn't list.
    peers = {*current.edges, *current.balancers, *current.node_keys} - {name}
    if files.edges and current.edges and peers.isdisjoint({*files.edges, *files.balancers}):
        return "edges"
    knows_a_key = any(
        key in files.node_keys.get(peer, ())
        for peer in peers
        for key in current.node_keys.get(peer, ())
    )
    return "node_keys" if files.node_keys and not knows_a_key else None


def _accepts_cluster_key(reader: Config, writer: Config) -> bool:
    if not (reader.state.require_signatures and reader.secrets.cluster):
        return True
    # The first key signs, and all verify.
    return any(key in reader.secrets.cluster for key in writer.secrets.cluster[:1])


class HostFiles(Component):
    """Compares the ignored files with the confirmed revision, after each apply and reload."""

    def __init__(self, context: NodeContext, rollout: Rollout) -> None:
        self._context = context
        self._rollout = rollout
        self._fault: str | None = None

    async def run(self) -> None:
        plans = self._rollout.plans
        compared = None
        while True:
            await asyncio.sleep(CHECK_INTERVAL_S)
            if not self._rollout.uses_bundles:
                self._fault = None
            elif plans.config is not compared and not plans.revisions.pending:
                compared = plans.config
                self._fault = await plans.in_thread(partial(self._find_fault, compared))

    def _find_fault(self, current: Config) -> str | None:
        context = self._context
        try:
            files = load(
                context.config_directory,
                environment=context.environment,
                zones=NoZones(),
                geo_files=False,
            )
        except ConfigError as error:
            return f"are invalid ({error.summary_in(str(context.config_directory))})"
        setting = stale_setting(context.command_line.apply_to(files), current, context.name)
        return f"have an outdated `{setting}`" if setting else None

    def find_problems(self, snapshot: NodeSnapshot) -> Iterator[Problem]:
        if self._fault is not None:
            headline = "{nodes} couldn't rejoin the cluster after a loss of the state directory"
            details = (
                f"the YAML files on the host {self._fault}",
                "copy the current ones there, and reload",
            )
            yield Problem("node_differs", Subject(aspect="host files"), headline, details)
