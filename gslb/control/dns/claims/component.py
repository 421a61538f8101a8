"""Chooses among the claims of the watchers, keeps them on disk, and offers them to the Status."""

import asyncio
import math
import time
from base64 import b64decode
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from functools import partial

from gslb.admin.handlers import Operations
from gslb.admin.request_schema import ClaimsQuery
from gslb.common.json_documents import JsonObject
from gslb.common.tasks import keep_running
from gslb.common.text import some_names
from gslb.config.schema.config import Config
from gslb.control.cluster.members import ALIVE_S, DISCOVERY_S, Members
from gslb.control.dns.claims.admission import Admission, Admitted, merge_namespaces
from gslb.control.dns.claims.codec import ClusterClaims, decode_claims, digest_of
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
from gslb.control.dns.claims.watchers import Watchers
from gslb.control.plans.component import Plans
from gslb.model import Plan, Status
from gslb.model.problems import Problem
from gslb.model.steering import ClaimReadiness, Claims, NamespacesByName
from gslb.runtime.component import Component, NodeSnapshot
from gslb.runtime.context import NodeContext
from gslb.store.directory import StateDirectory

CHECK_INTERVAL_S = 0.25
# After a change, a region waits this many times as long as it took to apply, so that it can't
# occupy the control process. The maximum keeps its next change within 3 s on a busy host.
PAUSE_RATIO = 4
PAUSE_MAX_S = 1.0
REFUSED_SHOWN_MAX = 20
# A new node is ready after this time even without claims: Redis or a watcher may be down.
FIRST_CLAIMS_S = 10.0


@dataclass(slots=True)
class _Cluster:
    """The claims of one region, and their source.

    Attributes:
        current_at: When they were last known to be the wanted ones.
    """

    watchers: Watchers = field(default_factory=Watchers)
    encoded: str = ""  # in Base64
    digest: str = ""
    claims: ClusterClaims = field(default_factory=lambda: ClusterClaims(()))
    admitted: Admitted = field(default_factory=Admitted)
    current_at: float = math.inf

    def load(self, encoded: str) -> bool:
        """Replace the claims, and return True, unless the new ones are unreadable."""
        try:
            data = b64decode(encoded)
        except ValueError:
            return False
        claims = decode_claims(data)
        if claims is not None:
            self.encoded = encoded
            self.digest = digest_of(data)
            self.claims = claims
        return claims is not None


def _load_saved(directory: StateDirectory) -> dict[str, _Cluster]:
    clusters: dict[str, _Cluster] = {}

    def restore(saved: JsonObject) -> None:
        for region, text in saved.items():
            clusters.setdefault(region, _Cluster()).load(text)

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
        members: The other nodes.
        watchers: The watchers of all regions.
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
        members: Members,
        watchers: Members,
        status: Callable[[], Status],
        evaluate: Callable[[], None],
    ) -> None:
        self.names: Mapping[str, Claims] = {}
        self.namespaces: NamespacesByName = {}
        self._name_problems: list[Problem] = []
        self._context = context
        self._plans = plans
        self._members = members
        self._watchers = watchers
        self._status = status
        self._evaluate = evaluate
        self._config: Config | None = None
        self._admission = Admission(Plan("", 0, {}, {}, {}), {})
        self._clusters = _load_saved(context.directory)  # by region
        self._tasks: dict[str, asyncio.Task[None]] = {}
        self._started_at = time.monotonic()

    def _save(self) -> None:
        saved = {name: each.encoded for name, each in self._clusters.items()}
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

    def waiting_for(self) -> str | None:
        """Without saved claims, names may get regions that don't serve them."""
        missing = [region for region, cluster in self._clusters.items() if not cluster.digest]
        if missing and time.monotonic() - self._started_at < FIRST_CLAIMS_S:
            return f"the claims of {some_names(missing)}"
        return None

    async def stop(self) -> None:
        for task in self._tasks.values():
            task.cancel()

    # From the watchers

    async def _follow(self, region: str, cluster: _Cluster) -> None:
        """Apply a region's claims whenever its watchers have new ones."""
        while True:
            await asyncio.sleep(CHECK_INTERVAL_S)
            now = time.monotonic()
            encoded = self._from_watchers(region, cluster, now) or self._from_edges(region, now)
            if encoded and cluster.load(encoded):
                cluster.current_at = now
                cluster.admitted = self._admission.admit(region, cluster.claims.claims)
                self._merge()
                self._evaluate()
                self._save()
            if encoded:
                await asyncio.sleep(min(PAUSE_MAX_S, PAUSE_RATIO * (time.monotonic() - now)))

    def _from_watchers(self, region: str, cluster: _Cluster, now: float) -> str:
        """Return the encoded claims that should replace the current ones, or ""."""
        replicas = [each for each in self._watchers.of_region(region, now) if each.has_values]
        by_digest = {}
        for replica in replicas:
            report = replica.get(WATCHER_REPORT)
            by_digest[report.digest] = report.encoded
            its_now_s = (self._context.now_ms() + replica.ahead_ms) / 1000
            sent_at_s = its_now_s - (now - replica.heard_at)
            cluster.watchers.record(replica.node, report, sent_at_s, replica.heard_at)
        wanted = cluster.watchers.wanted(now)
        if wanted not in {"", cluster.digest}:
            return by_digest.get(wanted, "")
        behind = (replica.missing_since.get(WATCHER_REPORT.name, now) for replica in replicas)
        cluster.current_at = min(behind, default=now)
        return ""

    # From edges to new nodes, while a region has no working watcher

    def _from_edges(self, region: str, now: float) -> str:
        """Nothing shows whether the claims of an edge are newer, so they only replace none at all."""
        missing = [name for name, cluster in self._clusters.items() if not cluster.digest]
        self._members.want(KEPT_CLAIMS, [""] if missing else [])
        if region not in missing:
            return ""
        offers = self._members.values(KEPT_CLAIMS, now).values()
        return next((offer[region] for offer in offers if region in offer), "")

    def report(self) -> Mapping[str, object]:
        now = time.monotonic()
        if self._context.role != "edge" or now - self._started_at < DISCOVERY_S:
            return {}
        kept = {
            region: cluster.encoded
            for region, cluster in self._clusters.items()
            if cluster.digest and all(cluster.watchers.errors(now).values())
        }
        return {KEPT_CLAIMS.name: kept} if kept else {}

    # For operators

    def find_problems(self, snapshot: NodeSnapshot) -> Iterator[Problem]:
        if self._context.role != "edge":
            return
        # While Redis is down, silence says nothing about a watcher.
        listened_s = snapshot.now - self._started_at
        if self._members.has_store:
            listened_s = self._members.connected_s(snapshot.now)
        for region, claims in self.describe().claims.items():
            if listened_s > ALIVE_S:
                yield from watcher_down(region, claims)
            yield from claims_refused(region, claims)
        for region, cluster in self._clusters.items():
            yield from watchers_differ(region, cluster.watchers.in_different_clusters(snapshot.now))
        yield from self._name_problems

    def describe(self) -> ClaimsStatus:
        now = time.monotonic()
        return ClaimsStatus({name: _describe(each, now) for name, each in self._clusters.items()})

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
        is_outdated=now - cluster.current_at > ALIVE_S,
        refused_count=len(admitted.refused),
        refused=admitted.refused[:REFUSED_SHOWN_MAX],
        full_namespaces=cluster.claims.full_namespaces,
    )
