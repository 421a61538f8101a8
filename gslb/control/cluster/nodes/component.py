"""Compares this node with the others. differences.py decides what differs."""

import asyncio
import time
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from typing import Any

from gslb import __version__
from gslb.common.report_fields import NAME_MAX
from gslb.common.text import one_line
from gslb.config.compile.fingerprints import fingerprints, users_fingerprint
from gslb.config.files.credentials import Credential
from gslb.config.schema.config import Config
from gslb.control.cluster.members import Members
from gslb.control.cluster.nodes.differences import (
    Difference,
    NodeComparison,
    comparable_entries,
    password_entries,
)
from gslb.control.cluster.nodes.host_resources import HostMonitor
from gslb.control.cluster.nodes.models import (
    PASSWORD_FILES,
    PASSWORD_FILES_MAX,
    SUMMARY,
    NodeMonitorStatus,
)
from gslb.control.cluster.nodes.problems import (
    misread_nodes,
    node_differences,
    old_geo_database,
)
from gslb.control.plans.component import Plans
from gslb.model.passwords import Users
from gslb.model.problems import Problem
from gslb.runtime.component import Component, NodeSnapshot
from gslb.runtime.context import NodeContext
from gslb.steering.geo.database import GeoFile

COMPARE_S = 5.0
TEXT_MAX = 300
# An old GeoIP database is reported after this time, so that a demo or an installation begins calmly.
GEO_GRACE_S = 3600.0


class NodeMonitor(Component):
    """Detects differences between nodes.

    Attributes:
        differences: What has differed between nodes for too long.
    """

    def __init__(
        self,
        context: NodeContext,
        plans: Plans,
        host: HostMonitor,
        members: Members,
        watchers: Members,
        users: Callable[[], Mapping[str, Users]] = dict,
    ) -> None:
        """`users` returns those of the node's password files, by path."""
        self._users = users
        self._context = context
        self._plans = plans
        self._host = host
        self._members = members
        self._watchers = watchers
        self._started_at = time.monotonic()
        self._comparison = NodeComparison()
        self._config: Config | None = None  # the source of the fingerprints
        self._fingerprints: dict[str, str] = {}
        self._summary: dict[str, str] = {}
        self._password_inputs: object = None  # the source of `_password_files`
        self._password_files: dict[str, str] = {}
        self.differences: list[Difference] = []

    async def run(self) -> None:
        while True:
            await self._summarize()
            await self._summarize_passwords()
            self.compare(time.monotonic())
            await asyncio.sleep(COMPARE_S)

    async def _summarize(self) -> None:
        if self._plans.loaded.credentials != "own":
            return  # nodes differ during an apply, however many waves it has
        config = self._plans.config
        geo = self._plans.geo
        if config is not self._config:  # 0.1 s with 5,000 servers
            is_edge = self._context.role == "edge"
            self._fingerprints = await asyncio.to_thread(fingerprints, config, edge=is_edge)
            self._config = config
        databases = {
            "geo": _database_version(geo.locations.database),
            "asn": _database_version(geo.asns.database),
        }
        self._summary = {**self._fingerprints, **databases, "version": __version__}
        if keys := self._plans.deploy_keys:
            self._summary["deploy_keys"] = Credential("keys", " ".join(sorted(keys))).fingerprint

    async def _summarize_passwords(self) -> None:
        files = self._users()
        keys = self._plans.config.secrets.cluster
        directory = self._context.config_directory

        def summarize() -> dict[str, str]:
            return {
                _name_of(path, directory): users_fingerprint(files[path], keys)
                for path in sorted(files)[:PASSWORD_FILES_MAX]
            }

        if (files, keys) != self._password_inputs:
            self._password_files = await asyncio.to_thread(summarize) if files else {}
            self._password_inputs = files, keys

    def compare(self, now: float) -> None:
        """Compare the summaries of all nodes that haven't left."""
        known = self._members.known
        silent = {node for node, member in known.items() if not member.is_alive(now)}
        summaries = {
            node: comparable_entries(member.get(SUMMARY), self._plans.plan.regions)
            | password_entries(member.get(PASSWORD_FILES))
            for node, member in known.items()
            if not member.has_left
        }
        summaries[self._context.node] = self._summary | password_entries(self._password_files)
        self.differences = self._comparison.update(
            summaries, silent, self._plans.config.reload.canary, now
        )

    def report(self) -> Mapping[str, object]:
        """Return this node's summary.

        While that of a new configuration is computed, there is none: other nodes would compare the
        old one.
        """
        if self._config is not self._plans.config:
            return {}
        files = {PASSWORD_FILES.name: self._password_files} if self._password_files else {}
        return {SUMMARY.name: self._summary, **files}

    def find_problems(self, snapshot: NodeSnapshot) -> Iterator[Problem]:
        yield from node_differences(self.differences)
        senders = *self._members.alive(snapshot.now), *self._watchers.alive(snapshot.now)
        yield from misread_nodes(self._context.node, senders)
        database = self._plans.geo.locations.database
        is_settled = snapshot.now - self._started_at >= GEO_GRACE_S
        if database is not None and is_settled and self._context.role == "edge":
            yield from old_geo_database(database.build_epoch, self._context.unix_s())

    def describe(self) -> NodeMonitorStatus:
        texts = (
            *(problem.text for problem in node_differences(self.differences)),
            *(problem.text for problem in self._host.shortages),
        )
        return NodeMonitorStatus([text[:TEXT_MAX] for text in texts])


def _name_of(path: str, directory: Path) -> str:
    """Return the name of a file on all hosts, whose configuration directories may differ."""
    name = path.removeprefix(f"{directory.absolute()}/")
    return one_line(name)[-NAME_MAX:]


def _database_version(database: GeoFile[Any] | None) -> str:
    """Return the build date and the size of a GeoIP database.

    The modification time is of no use, because it differs between the copies on each host.
    """
    if database is None:
        return "none"
    day = time.strftime("%Y-%m-%d", time.gmtime(database.build_epoch))
    return f"{day}-{len(database.content)}"
