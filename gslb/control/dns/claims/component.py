"""Fetches the claims that watchers announce, keeps them on disk, and offers them to the Status."""

from __future__ import annotations

import asyncio
import contextlib
import math
import time
from base64 import b64decode, b64encode
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import TYPE_CHECKING

from gslb.admin.handlers import Operations
from gslb.admin.request_schema import ClaimsQuery
from gslb.common.json_documents import JsonObject
from gslb.common.tasks import keep_running
from gslb.common.text import some_names
from gslb.config.schema.config import Config
from gslb.control.cluster.sync.component import ReportSync
from gslb.control.dns.claims.admission import Admission, Admitted, merge_namespaces
from gslb.control.dns.claims.codec import ENCODED_MAX_BYTES, ClusterClaims, decode_claims, digest_of
from gslb.control.dns.claims.models import (
    KEPT_CLAIMS,
    WATCHER_REPORT,
    ClaimedName,
    ClaimedNames,
    ClaimingRegion,
    ClaimsStatus,
    RegionClaims,
)
from gslb.control.dns.claims.problems import (
    claims_conflict,
    claims_refused,
    claims_unready,
    watcher_down,
    watchers_differ,
)
from gslb.control.dns.claims.watchers import SILENT_S, Watchers
from gslb.control.plans.component import Plans
from gslb.errors import StoreUnavailable
from gslb.model import Plan, Status
from gslb.model.identifiers import NodeId, is_region_node
from gslb.model.problems import Problem
from gslb.model.steering import ClaimReadiness, Claims, NamespacesByName
from gslb.runtime.component import Component, NodeSnapshot
from gslb.runtime.context import NodeContext
from gslb.store.directory import StateDirectory
from gslb.store.replay import FRESHNESS
from gslb.store.store import Report

if TYPE_CHECKING:
    from gslb.store.bundles import ClaimStore

CHECK_INTERVAL_S = 0.25
# After a change, a region waits this many times as long as it took to apply, so that it can't
# occupy the control process. The maximum keeps its next change within 3 s on a busy host.
PAUSE_RATIO = 4
PAUSE_MAX_S = 1.0
REFUSED_SHOWN_MAX = 20
KEEP_INTERVAL_S = 1.0  # how often an edge checks that Redis has the claims of a silent region
# A new node is ready after this time even without claims: Redis or a watcher may be down.
FIRST_CLAIMS_S = 10.0


@dataclass(slots=True)
class _Cluster:
    """The claims of one region, and their source.

    Attributes:
        current_at: When they were last known to be the wanted ones.
        offered: The digest of those that an edge keeps in Redis, or "".
    """

    watchers: Watchers = field(default_factory=Watchers)
    encoded: bytes = b""
    digest: str = ""
    claims: ClusterClaims = field(default_factory=lambda: ClusterClaims(()))
    admitted: Admitted = field(default_factory=Admitted)
    current_at: float = math.inf
    offered: str = ""

    def wanted(self, now: float) -> str:
        """Return the digest of the claims to use; "" to keep the current ones."""
        # Nothing shows whether the claims of an edge are newer, so they only replace none at all.
        return self.watchers.wanted(now) or ("" if self.digest else self.offered)

    def load(self, encoded: bytes) -> bool:
        """Replace the claims, and return True, unless the new ones are unreadable."""
        claims = decode_claims(encoded)
        if claims is not None:
            self.encoded = encoded
            self.digest = digest_of(encoded)
            self.claims = claims
        return claims is not None


def _load_saved(directory: StateDirectory) -> dict[str, _Cluster]:
    clusters: dict[str, _Cluster] = {}

    def restore(saved: JsonObject) -> None:
        for region, text in saved.items():
            clusters.setdefault(region, _Cluster()).load(b64decode(text))

    directory.restore("claims", restore)
    return clusters


def saved_claims(directory: StateDirectory) -> dict[str, ClusterClaims]:
    """Return the last claims of each region that a node has received."""
    return {region: cluster.claims for region, cluster in _load_saved(directory).items()}


class ClaimSync(Component):
    """Follows the watchers of all Kubernetes regions. Claims never expire.

    Args:
        context: The node's context.
        plans: Provides the configuration.
        store: Delivers the reports of watchers.
        status: Returns the current Status.
        evaluate: Computes a new Status at once.

    Attributes:
        names: The accepted claims by name, without overrides. It is replaced when they change.
        namespaces: Those that have made these claims.
    """

    def __init__(
        self,
        context: NodeContext,
        plans: Plans,
        store: ReportSync,
        status: Callable[[], Status],
        evaluate: Callable[[], None],
    ) -> None:
        self.names: Mapping[str, Claims] = {}
        self.namespaces: NamespacesByName = {}
        self._name_problems: list[Problem] = []
        self._context = context
        self._plans = plans
        self._sync = store.sync
        self._status = status
        self._evaluate = evaluate
        self._config: Config | None = None
        self._admission = Admission(Plan("", 0, {}, {}, {}), {})
        self._clusters = _load_saved(context.directory)  # by region
        self._tasks: dict[str, asyncio.Task[None]] = {}
        self._stores: list[ClaimStore] = []
        self._started_at = time.monotonic()
        self._store_down_at = self._started_at
        store.watcher_reported.connect(self._receive_report)

    def _save(self) -> None:
        saved = {name: b64encode(each.encoded).decode() for name, each in self._clusters.items()}
        self._context.directory.save("claims", saved)

    def configure(self, plan: Plan) -> None:
        config = self._plans.config
        if config is self._config:  # every change of a pool makes a Plan, but affects no claim
            return
        self._config = config
        self._admission = Admission(plan, config.services)
        known = self._clusters
        self._clusters = {
            region: known.get(region) or _Cluster() for region in sorted(config.watched_regions)
        }
        if known.keys() - self._clusters.keys():  # a region was removed
            self._save()
        for region in self._tasks.keys() - self._clusters.keys():
            self._tasks.pop(region).cancel()
        for region, cluster in self._clusters.items():
            cluster.admitted = self._admission.admit(region, cluster.claims.claims)
            if region not in self._tasks:
                follow = partial(self._follow, region, cluster)
                self._tasks[region] = keep_running(f"the claims of {region}", follow)
        self._merge()

    def _merge(self) -> None:
        admitted = {region: cluster.admitted for region, cluster in self._clusters.items()}
        names = self._admission.merge(admitted)
        if names != self.names:
            self.names = names
        self.namespaces = merge_namespaces(admitted.values())
        conflicts = self._admission.conflicts(self.namespaces)
        self._name_problems = [
            *(claims_conflict(*each) for each in conflicts.items()),
            *(claims_unready(*each) for each in self._admission.unready(names).items()),
        ]

    def waiting_for(self) -> str:
        """Without saved claims, names may get regions that don't serve them."""
        missing = [region for region, cluster in self._clusters.items() if not cluster.digest]
        if missing and time.monotonic() - self._started_at < FIRST_CLAIMS_S:
            return f"the claims of {some_names(missing)}"
        return ""

    async def stop(self) -> None:
        for task in self._tasks.values():
            task.cancel()
        await asyncio.gather(*(store.close() for store in self._stores))

    # From the watchers

    def _receive_report(self, report: Report, now: float) -> None:
        region = NodeId.parse(report.node).name
        cluster = self._clusters.get(region)
        claims = report.get(WATCHER_REPORT)
        freshness = report.get(FRESHNESS)
        if cluster and claims and freshness:
            cluster.watchers.record(report.node, claims, freshness.at_s, now)

    async def _follow(self, region: str, cluster: _Cluster) -> None:
        """Fetch a region's claims whenever its watchers announce new ones."""
        while True:
            await asyncio.sleep(CHECK_INTERVAL_S)
            wanted = cluster.wanted(time.monotonic())
            if wanted in {"", cluster.digest}:
                cluster.current_at = time.monotonic()
                continue

            encoded = await self._fetch(wanted)
            started_at = time.monotonic()
            if cluster.load(encoded):
                cluster.current_at = started_at
                cluster.admitted = self._admission.admit(region, cluster.claims.claims)
                self._merge()
                self._evaluate()
                self._save()
            await asyncio.sleep(min(PAUSE_MAX_S, PAUSE_RATIO * (time.monotonic() - started_at)))

    async def _fetch(self, digest: str) -> bytes:
        """Return the encoded claims with this digest; b"" if no Redis has them."""
        for store in self._stores_up():
            with contextlib.suppress(StoreUnavailable):
                encoded = await store.get(digest, ENCODED_MAX_BYTES)
                if digest_of(encoded) == digest:
                    return encoded
                if encoded:
                    await store.remove(digest)
        return b""

    def _stores_up(self) -> list[ClaimStore]:
        if not self._stores:
            from gslb.store.bundles import ClaimStore  # noqa: PLC0415 - 0.15 s, not always needed

            config = self._context.config  # a change of `cluster` or `state.redis` needs a restart
            self._stores = [ClaimStore(url, config.cluster) for url in config.state.redis]
        up = {endpoint.endpoint for endpoint in self._sync.endpoints() if endpoint.up}
        return [store for store in self._stores if store.endpoint in up]

    # From edges to new nodes, while a region has no working watcher

    def _kept(self) -> dict[str, _Cluster]:
        if self._context.role != "edge":
            return {}
        now = time.monotonic()
        return {
            region: cluster
            for region, cluster in self._clusters.items()
            if cluster.digest and all(cluster.watchers.errors(now).values())
        }

    async def run(self) -> None:
        while True:
            await asyncio.sleep(KEEP_INTERVAL_S)
            for cluster in self._kept().values():
                for store in self._stores_up():
                    with contextlib.suppress(StoreUnavailable):
                        await store.put(cluster.digest, cluster.encoded)

    def report(self) -> Mapping[str, object]:
        digests = {region: cluster.digest for region, cluster in self._kept().items()}
        return {KEPT_CLAIMS.name: digests} if digests else {}

    def receive(self, kind: str, reports: Sequence[Report], now: float) -> None:
        for report in reports:
            if not is_region_node(report.node):
                for region, digest in report.get(KEPT_CLAIMS).items():
                    if region in self._clusters:
                        self._clusters[region].offered = digest

    # For operators

    def find_problems(self, snapshot: NodeSnapshot) -> Iterator[Problem]:
        if self._context.role != "edge":
            return
        # While Redis is down, silence says nothing about a watcher.
        if self._context.config.state.redis and not self._sync.is_shared:
            self._store_down_at = snapshot.now
        for region, claims in self.describe().claims.items():
            if snapshot.now - self._store_down_at > SILENT_S:
                yield from watcher_down(region, claims)
            yield from claims_refused(region, claims)
        for region, cluster in self._clusters.items():
            yield from watchers_differ(region, cluster.watchers.in_different_clusters(snapshot.now))
        yield from self._name_problems

    def describe(self) -> ClaimsStatus:
        now = time.monotonic()
        return ClaimsStatus({name: _describe(each, now) for name, each in self._clusters.items()})

    def gauge(self, put: Callable[..., None]) -> None:
        for region, claims in self.describe().claims.items():
            put("gslb_claims", claims.names - claims.unready, region=region, state="ready")
            put("gslb_claims", claims.unready, region=region, state="unready")
            put("gslb_claims", claims.refused_count, region=region, state="refused")
            working = sum(not error for error in claims.watchers.values())
            put("gslb_watchers_up", working, region=region)

    def add_routes(self, api: Operations) -> None:
        api.get("/claims", "The names that Kubernetes clusters claim", self._list_names)

    def _list_names(self, query: ClaimsQuery) -> ClaimedNames:
        plan = self._plans.plan
        claims = self._status().claims

        def matches(name: str) -> bool:
            is_its_wildcard = name.startswith("*.") and query.search.endswith(name[1:])
            is_found = query.search in name or is_its_wildcard
            return is_found and query.service in {"", plan.service_of(name)}

        names = list(filter(matches, claims))
        names.sort(key=lambda name: (not any(claim.reason for claim in claims[name]), name))
        rows = [
            ClaimedName(
                name,
                [ClaimingRegion(*claim) for claim in claims[name]],
                sorted(self.namespaces.get(name, ())),
            )
            for name in names[: query.limit]
        ]
        refused = [
            claim
            for cluster in self._clusters.values()
            for claim in cluster.admitted.refused
            if matches(claim.host)
        ]
        stale = [region for region, each in self.describe().claims.items() if each.is_stale]
        return ClaimedNames(len(names), rows, len(refused), refused[: query.limit], stale)


def _describe(cluster: _Cluster, now: float) -> RegionClaims:
    admitted = cluster.admitted
    return RegionClaims(
        names=len(admitted.names),
        unready=sum(claim.readiness is ClaimReadiness.NONE for claim in admitted.names.values()),
        watchers=cluster.watchers.errors(now),
        is_missing=not cluster.digest,
        is_outdated=now - cluster.current_at > SILENT_S,
        refused_count=len(admitted.refused),
        refused=admitted.refused[:REFUSED_SHOWN_MAX],
        full_namespaces=cluster.claims.full_namespaces,
    )
