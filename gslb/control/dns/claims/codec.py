"""Encodes the claims of one cluster as compressed JSON, within fixed limits."""

import json
import re
import zlib
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from hashlib import sha256
from itertools import islice
from typing import Annotated

from gslb.common.fair_share import max_min_shares
from gslb.common.json_documents import json_fields
from gslb.common.report_fields import NAME_MAX, Entries, Label, ReportType, Row
from gslb.control.dns.claims.models import Backend, Claim, ClaimSummary

NAMESPACE_CLAIMS_MAX = 10_000
# Of one region. A namespace that floods leaves the other half to the rest.
CLAIMS_MAX = 2 * NAMESPACE_CLAIMS_MAX
ENCODED_MAX_BYTES = 8 << 20  # enough for CLAIMS_MAX of the longest names, even uncompressed
FULL_NAMESPACES_MAX = 10
_VALUES_MAX = 10 * CLAIMS_MAX
_NOT_IN_HOST_NAMES = re.compile(r"[^a-z0-9*._-]")


@dataclass(frozen=True, slots=True)
class ClusterClaims:
    """The claims of one cluster. Of the `full_namespaces`, the newest objects are ignored."""

    claims: Annotated[tuple[Row[ClaimSummary], ...], Entries(CLAIMS_MAX)]
    full_namespaces: Annotated[tuple[Label, ...], Entries(FULL_NAMESPACES_MAX)] = ()


_CLUSTER_CLAIMS: ReportType[ClusterClaims | None] = ReportType(ClusterClaims, default=None)


def summarize(claims: Iterable[Claim], truncated: Iterable[str] = ()) -> ClusterClaims:
    """Merge the claims for each name. At a limit, the largest namespaces lose their last ones.

    Args:
        claims: All claims of a cluster, the oldest first.
        truncated: The namespaces of which the watcher has not kept all objects.
    """
    by_namespace: dict[str, dict[str, list[Backend]]] = {}
    for host, namespace, backends in claims:
        by_namespace.setdefault(namespace, {}).setdefault(host.lower(), []).extend(backends)

    demands = {name: min(len(hosts), NAMESPACE_CLAIMS_MAX) for name, hosts in by_namespace.items()}
    summaries: list[ClaimSummary] = []
    full = set(truncated)
    for namespace, share in max_min_shares(demands, CLAIMS_MAX).items():
        hosts = by_namespace[namespace]
        summaries += (_summary(host, namespace, hosts[host]) for host in islice(hosts, share))
        if len(hosts) > share:
            full.add(namespace)
    return ClusterClaims(tuple(sorted(summaries)), tuple(sorted(full)[:FULL_NAMESPACES_MAX]))


def _summary(host: str, namespace: str, backends: Sequence[Backend]) -> ClaimSummary:
    # An annotation can contain anything, but must not make the others' claims unreadable.
    host = _NOT_IN_HOST_NAMES.sub("?", host[:NAME_MAX])
    usable = [backend for backend in backends if backend.ready]
    weakest = min(usable, key=_strength, default=Backend(0, 0))
    return ClaimSummary(host, namespace, *weakest, len(backends) - len(usable))


def _strength(backend: Backend) -> tuple[float, int]:
    return backend.ready / max(backend.total, 1), backend.ready


def encode_claims(claims: ClusterClaims) -> bytes:
    """Return the bytes that are stored in Redis and in the state directory."""
    return zlib.compress(json.dumps(json_fields(claims), separators=(",", ":")).encode())


def decode_claims(data: bytes) -> ClusterClaims | None:
    """Return the valid part of encoded claims, or None if they are unreadable or too large."""
    try:
        text = zlib.decompressobj().decompress(data, ENCODED_MAX_BYTES)
        # A million empty arrays would fit, and take a hundred megabytes.
        if text.count(b",") + text.count(b"[") + text.count(b"{") > _VALUES_MAX:
            return None
        return _CLUSTER_CLAIMS.parse(json.loads(text))
    except zlib.error, ValueError, RecursionError:
        return None


def digest_of(data: bytes) -> str:
    """Return the hash by which encoded claims are compared."""
    return sha256(data).hexdigest()
