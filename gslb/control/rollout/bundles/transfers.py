"""Moves the texts of bundles between nodes, as a shared value.

A node that lacks a bundle asks one of those that have it. Only that one publishes the texts, and
only while they are wanted, so that Redis never holds a copy for each node.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
import time
from collections.abc import Callable, Mapping

from gslb.common.json_documents import json_fields
from gslb.config.files.bundle import verified
from gslb.config.files.texts import Revision
from gslb.control.cluster.members import Members, ranked
from gslb.control.rollout.bundles.models import BUNDLE_REQUEST, BUNDLE_TEXTS, BundleRequest
from gslb.control.rollout.source import ConfigSource
from gslb.errors import InvalidBundle
from gslb.runtime.component import Component

SUPPLY_MAX_S = 60.0  # then the next node is asked: the largest bundle, up and down at 2 Mbit/s


class BundleTransfers(Component):
    """Fetches and supplies bundles.

    Args:
        cluster: The name of the cluster.
        source: Has the deploy keys.
        members: The other nodes.
        held: Returns the bundles of this node that others may want, by version.

    Attributes:
        wants: The version that is being fetched, or "".
    """

    def __init__(
        self,
        cluster: str,
        source: ConfigSource,
        members: Members,
        held: Callable[[], Mapping[str, Revision]],
    ) -> None:
        self.wants = ""
        self._cluster = cluster
        self._source = source
        self._members = members
        self._held = held
        self._supplier = ""
        self._asked_at: dict[str, float] = {}  # by supplier, for the wanted version
        members.watch(lambda _: members.own_changed.send(), BUNDLE_REQUEST)

    async def verify(self, data: bytes, *, preview: bool = False) -> Revision:
        """Verify a bundle in a thread. Raises InvalidBundle."""
        keys = self._source.keys
        return await asyncio.to_thread(verified, data, keys, self._cluster, preview=preview)

    async def fetch(self, version: str) -> Revision | None:
        """Return a verified bundle if it has arrived. Call it until then, and `cancel` at last."""
        if version != self.wants:
            self.cancel()
            self.wants = version
        now = time.monotonic()
        requests = self._members.values(BUNDLE_REQUEST, now)
        holders = [node for node, request in requests.items() if version in request.has]
        if self._supplier in holders:
            offered, *lines = self._members.known[self._supplier].get(BUNDLE_TEXTS)
            if offered == version:
                with contextlib.suppress(InvalidBundle, UnicodeError):
                    bundle = await self.verify("\n".join(lines).encode())
                    if bundle.version == version:
                        return bundle
            elif now - self._asked_at[self._supplier] < SUPPLY_MAX_S:
                return None
        if holders:
            self._supplier = ranked(holders, lambda node: self._asked_at.get(node, -math.inf))[0]
            self._asked_at[self._supplier] = now
            self._members.want(BUNDLE_TEXTS, [self._supplier])
            self._members.own_changed.send()
        return None

    def cancel(self) -> None:
        """Stop asking for a bundle."""
        self.wants = ""
        self._supplier = ""
        self._asked_at.clear()
        self._members.want(BUNDLE_TEXTS, [])

    def report(self) -> Mapping[str, object]:
        held = self._held()
        if not held and not self.wants:
            return {}
        own = BundleRequest(tuple(held), self.wants, self._supplier)
        report: dict[str, object] = {BUNDLE_REQUEST.name: json_fields(own)}
        wanted = [
            request.wants
            for request in self._members.values(BUNDLE_REQUEST, time.monotonic()).values()
            if request.supplier == self._members.node and request.wants in held
        ]
        if wanted:
            bundle = held[max(wanted)]
            report[BUNDLE_TEXTS.name] = bundle.version, bundle.manifest, bundle.packed
        return report
