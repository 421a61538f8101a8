"""Moves the texts of bundles between nodes, as a shared value.

A node that lacks a bundle asks one of those that have it. Only that one publishes the texts, and
only while they are wanted, so that Redis never holds a copy for each node.
"""

import asyncio
import math
import time
from collections.abc import Callable, Mapping

from gslb.common.json_documents import json_fields
from gslb.config.files.bundle import OWN_FILES, digest_of
from gslb.control.cluster.members import Members, ranked
from gslb.control.rollout.bundles.models import BUNDLE_REQUEST, BUNDLE_TEXTS, BundleRequest
from gslb.runtime.component import Component

SUPPLY_MAX_S = 60.0  # then the next node is asked: the largest bundle, up and down at 2 Mbit/s


class BundleTransfers(Component):
    """Fetches and supplies compressed texts.

    Args:
        members: The other nodes.
        held: Returns the texts that this node has, by digest, the most important first.
    """

    def __init__(self, members: Members, held: Callable[[], Mapping[str, str]]) -> None:
        self._wants: str | None = None  # the digest that is being fetched
        self._members = members
        self._held = held
        self._supplier: str | None = None
        self._asked_at: dict[str, float] = {}  # by supplier, for the wanted texts
        members.watch(lambda _: members.own_changed.send(), BUNDLE_REQUEST)

    async def fetch(self, digest: str) -> str | None:
        """Return the texts with this digest if they have arrived. Call it until then, and `cancel`."""
        if digest != self._wants:
            self.cancel()
            self._wants = digest
        now = time.monotonic()
        requests = self._members.values(BUNDLE_REQUEST, now)
        holders = [node for node, request in requests.items() if digest in request.has]
        if self._supplier in holders:
            offered, packed = self._members.known[self._supplier].get(BUNDLE_TEXTS)
            if offered == digest:
                if packed.isascii() and await asyncio.to_thread(digest_of, packed) == digest:
                    return packed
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
        self._wants = None
        self._supplier = None
        self._asked_at.clear()
        self._members.want(BUNDLE_TEXTS, [])

    def report(self) -> Mapping[str, object]:
        held = {digest: packed for digest, packed in self._held().items() if digest != OWN_FILES}
        if not held and self._wants is None:
            return {}
        own = BundleRequest(tuple(held), self._wants or "", self._supplier or "")
        report: dict[str, object] = {BUNDLE_REQUEST.name: json_fields(own)}
        wanted = {
            request.wants
            for request in self._members.values(BUNDLE_REQUEST, time.monotonic()).values()
            if request.supplier == self._members.node
        }
        # Only one bundle is published at a time: the most important one that is wanted. Otherwise a
        # compromised node could keep asking for old texts, and block the bundle that removes it.
        if digest := next(filter(wanted.__contains__, held), None):
            report[BUNDLE_TEXTS.name] = digest, held[digest]
        return report
