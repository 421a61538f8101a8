"""The watcher's side of the shared store."""

import logging
import time
from base64 import b64encode
from collections.abc import Iterable
from collections.abc import Set as AbstractSet
from dataclasses import replace

from gslb import __version__
from gslb.common.json_documents import JsonObject, json_fields
from gslb.common.logs import is_repeat
from gslb.common.text import some_names
from gslb.config.schema.config import Config
from gslb.control.cluster.nodes.models import SUMMARY
from gslb.control.cluster.sync.store_sync import LocalNode, StoreSync
from gslb.control.dns.claims.codec import (
    CLAIMS_MAX,
    NAMESPACE_CLAIMS_MAX,
    digest_of,
    encode_claims,
    summarize,
)
from gslb.control.dns.claims.models import ERROR_MAX, WATCHER_REPORT, Claim, WatcherReport
from gslb.model.identifiers import NodeId
from gslb.store.senders import WATCHER, Senders
from gslb.store.signatures import Signer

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
        node = LocalNode(
            name=f"{WATCHER}{NodeId(region, instance)}",
            incarnation=int(time.time()),  # a watcher has no disk to count its starts
            report=self._payload,
            reads_values=False,
        )
        self._sync = StoreSync(config.state.redis, Signer(config.cluster), node)
        self.members = self._sync.members
        self.configure(config)

    def configure(self, config: Config) -> None:
        """Apply the keys of a new configuration."""
        self._sync.configure(config, Senders(watched=config.watched_regions))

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
        self._report = replace(self._report, error="")
        if (digest := digest_of(encoded)) != self._report.digest:
            self._report = replace(
                self._report,
                digest=digest,
                changed_at_s=time.monotonic(),
                encoded=b64encode(encoded).decode(),
            )
            self.members.own_changed.send()

    def identify(self, authority: str) -> None:
        """Tell the nodes which cluster the claims are from, by the text of its CA certificate."""
        self._report = replace(self._report, authority=digest_of(authority.encode()))

    def report_error(self, error: str) -> None:
        """Tell the nodes why the cluster can't be read. They keep the claims that they have."""
        self._report = replace(self._report, error=error[:ERROR_MAX])

    def _payload(self) -> JsonObject:
        return {
            WATCHER_REPORT.name: json_fields(self._report),
            SUMMARY.name: {"version": __version__},  # for a node that can't read the report
        }

    async def run(self) -> None:
        """Publish until this coroutine is cancelled. Then call `close`."""
        await self._sync.run()

    async def close(self) -> None:
        """Close the connections. The claims stay in effect."""
        await self._sync.close()
