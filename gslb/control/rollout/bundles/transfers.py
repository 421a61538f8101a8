"""Moves the texts of bundles between nodes, through Redis.

A node that doesn't find a bundle there says so in its report, and a node that has it stores it
again. So nothing is lost when Redis loses its data.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import random
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING

from gslb.config.files.bundle import BUNDLE_BYTES_MAX, serialized, verified
from gslb.config.files.texts import PackedTexts
from gslb.control.cluster.sync.store_sync import StoreSync
from gslb.control.rollout.source import ConfigSource
from gslb.errors import InvalidBundle, StoreUnavailable
from gslb.runtime.component import Component
from gslb.runtime.context import NodeContext

if TYPE_CHECKING:
    from gslb.store.bundles import BundleStore

CHECK_INTERVAL_S = 1.0
# Nodes wait for a random part of this time before they store a wanted bundle, so that few do.
REPUBLISH_SPREAD_S = 4.0
# However often others want a bundle, a node stores it at most this often.
REPUBLISH_INTERVAL_S = 10.0

log = logging.getLogger("gslb.control")


class BundleTransfers(Component):
    """Fetches and stores bundles.

    Args:
        context: The identity of the node, and its configuration at the start.
        source: Has the deploy keys.
        sync: Knows which Redis servers are up.
        wanted: Returns the bundles of this node that other nodes want.
    """

    def __init__(
        self,
        context: NodeContext,
        source: ConfigSource,
        sync: StoreSync,
        wanted: Callable[[], Sequence[PackedTexts]],
    ) -> None:
        self._config = context.config  # a change of `cluster` or `state.redis` needs a restart
        self._source = source
        self._sync = sync
        self._wanted = wanted
        self._stores: list[BundleStore] | None = None  # created on first use

    async def run(self) -> None:
        """Store the bundles that other nodes want."""
        while True:
            await asyncio.sleep(CHECK_INTERVAL_S)
            if not self._wanted():
                continue
            await asyncio.sleep(random.uniform(0, REPUBLISH_SPREAD_S))  # noqa: S311 - not cryptography
            if bundles := self._wanted():
                for bundle in bundles:
                    await self.publish(bundle)
                await asyncio.sleep(REPUBLISH_INTERVAL_S)

    async def stop(self) -> None:
        await asyncio.gather(*(store.close() for store in self._stores or ()))

    async def verify(self, data: bytes, *, preview: bool = False) -> PackedTexts:
        """Verify a bundle in a thread. Raises InvalidBundle."""
        keys = self._source.keys
        return await asyncio.to_thread(verified, data, keys, self._config.cluster, preview=preview)

    async def publish(self, bundle: PackedTexts) -> None:
        """Store a bundle in every Redis that is up."""
        data = serialized(bundle)

        async def put(store: BundleStore) -> None:
            try:
                await store.put(bundle.version, data)
            except StoreUnavailable as error:
                log.warning("can't pass a bundle to other nodes", extra={"reason": str(error)})

        await asyncio.gather(*map(put, self._stores_up()))

    async def fetch(self, version: str) -> PackedTexts | None:
        """Return a verified bundle; None if no Redis has it."""
        for store in self._stores_up():
            with contextlib.suppress(StoreUnavailable):
                if bundle := await self._fetch_from(store, version):
                    return bundle
        return None

    async def _fetch_from(self, store: BundleStore, version: str) -> PackedTexts | None:
        data = await store.get(version, BUNDLE_BYTES_MAX)
        if not data:
            return None
        with contextlib.suppress(InvalidBundle):
            bundle = await self.verify(data)
            if bundle.version == version:
                return bundle
        await store.remove(version)
        return None

    def _stores_up(self) -> list[BundleStore]:
        """Return the Redis servers with which this node can exchange reports, nearest first."""
        if self._stores is None and self._sync.is_shared:
            from gslb.store.bundles import BundleStore  # noqa: PLC0415 - 0.15 s, not always needed

            urls = self._config.state.redis
            self._stores = [BundleStore(url, self._config.cluster) for url in urls]
        round_trips_s = {one.endpoint: one.round_trip_s for one in self._sync.endpoints() if one.up}
        stores = [store for store in self._stores or () if store.endpoint in round_trips_s]
        return sorted(stores, key=lambda store: round_trips_s[store.endpoint])
