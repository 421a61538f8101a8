"""The watcher's side of the shared store."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import time
from collections.abc import Iterable
from collections.abc import Set as AbstractSet
from dataclasses import replace
from functools import partial

from gslb.common.json_documents import JsonObject, json_fields
from gslb.common.logs import is_repeat
from gslb.common.tasks import keep_running
from gslb.common.text import some_names
from gslb.config.schema.config import Config
from gslb.control.cluster.sync.store_sync import LocalNode, StoreSync, open_store
from gslb.control.dns.claims.codec import (
    CLAIMS_MAX,
    NAMESPACE_CLAIMS_MAX,
    digest_of,
    encode_claims,
    summarize,
)
from gslb.control.dns.claims.models import ERROR_MAX, WATCHER_REPORT, Claim, WatcherReport
from gslb.errors import StoreUnavailable
from gslb.model.identifiers import NodeId
from gslb.store.bundles import ClaimStore
from gslb.store.signatures import Signer
from gslb.store.store import WATCHER

INTERVAL_S = 1.0  # between two reports while nothing changes
# Nodes may still be fetching the last few versions. Older ones must not wait for their expiry: a
# tenant can cause two versions of 2 MB each second, and a full Redis refuses all reports.
VERSIONS_KEPT = 6

log = logging.getLogger("gslb.state")


class ClaimPublisher:
    """Sends the claims of one cluster to all nodes. Failures of Redis are logged and retried.

    Start `run` as a task, and call `publish` or `report_error` whenever something has changed.

    Args:
        config: Provides the cluster's name, its Redis servers and the keys.
        region: The region that the cluster is.
        instance: Distinguishes the replicas of the watcher, like the name of a pod.

    Raises:
        StateError: A Redis URL is invalid.
    """

    def __init__(self, config: Config, region: str, instance: str) -> None:
        self._report = WatcherReport()
        self._encoded = b""
        self._signer = Signer(config.cluster)
        self.configure(config)
        self._wakeups = {
            ClaimStore(url, config.cluster): asyncio.Event() for url in config.state.redis
        }
        node = LocalNode(
            name=str(NodeId(region, instance)),
            report_kind=WATCHER,
            incarnation=int(time.time()),  # a watcher has no disk to count its starts
            build_payload=self._payload,
            on_reports=lambda *_: None,  # they are read only to answer their challenges
        )
        stores = open_store(config.state.redis, self._signer)
        self.sync = StoreSync(
            stores, self._signer, node, clock=time.monotonic, interval_s=INTERVAL_S
        )

    def configure(self, config: Config) -> None:
        """Apply the keys of a new configuration."""
        self._signer.configure(
            config.secrets.cluster,
            required=config.state.require_signatures,
            node_key=config.secrets.node,
        )

    def publish(self, claims: Iterable[Claim], truncated: AbstractSet[str] = frozenset()) -> None:
        """Replace all claims, and clear the error. See `summarize` for the arguments."""
        summary = summarize(claims, truncated)
        omitted = [namespace for namespace in summary.full_namespaces if namespace not in truncated]
        if omitted and not is_repeat("too many claims"):
            log.warning(
                "the limit of %d claims for a namespace, or of %d for the cluster, is reached: "
                "omitting the newest of %s",
                NAMESPACE_CLAIMS_MAX,
                CLAIMS_MAX,
                some_names(omitted),
            )
        encoded = encode_claims(summary)
        if encoded == self._encoded:
            self._report = replace(self._report, error="")
            return
        self._encoded = encoded
        self._report = replace(
            self._report, digest=digest_of(encoded), changed_at_s=time.monotonic(), error=""
        )
        for wakeup in self._wakeups.values():
            wakeup.set()

    def identify(self, authority: str) -> None:
        """Tell the nodes which cluster the claims are from, by the text of its CA certificate."""
        self._report = replace(self._report, authority=digest_of(authority.encode()))

    def report_error(self, error: str) -> None:
        """Tell the nodes why the cluster can't be read. They keep the claims that they have."""
        self._report = replace(self._report, error=error[:ERROR_MAX])

    def _payload(self) -> JsonObject:
        return {WATCHER_REPORT.name: json_fields(self._report)}

    async def run(self) -> None:
        """Publish until this coroutine is cancelled. Then call `close`."""
        tasks = [
            keep_running(f"claims to {store.endpoint}", partial(self._keep_stored, store, wakeup))
            for store, wakeup in self._wakeups.items()
        ]
        try:
            await self.sync.run()
        finally:
            for task in tasks:
                task.cancel()

    async def _keep_stored(self, store: ClaimStore, wakeup: asyncio.Event) -> None:
        """Store the claims when they change, and again when Redis has lost them."""
        stored: list[str] = []  # digests, the oldest first
        while True:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(INTERVAL_S):
                    await wakeup.wait()
            has_changed = wakeup.is_set()
            wakeup.clear()
            if self._encoded:
                with contextlib.suppress(StoreUnavailable):  # StoreSync logs an outage
                    digest = self._report.digest
                    await store.put(digest, self._encoded)
                    stored = [*(each for each in stored if each != digest), digest]
                    if len(stored) > VERSIONS_KEPT:
                        await store.remove(stored.pop(0))
            if has_changed:
                self.sync.hurry()

    async def close(self) -> None:
        """Close the connections. The claims stay in effect."""
        await self.sync.close()
        await asyncio.gather(*(store.close() for store in self._wakeups))
