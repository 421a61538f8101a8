"""Encodes the claims of one cluster as compressed JSON, within fixed limits."""

from __future__ import annotations

import json
import re
import zlib
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from hashlib import sha256
from itertools import islice
from typing import Annotated

from gslb.common.json_documents import json_fields
from gslb.common.report_fields import NAME_MAX, Count, Entries, Label, ReportType, Row
from gslb.control.claims.models import Backend, Claim, ClaimSummary

CLAIMS_MAX = 10_000  # of one region
ENCODED_MAX_BYTES = 4 << 20  # enough for CLAIMS_MAX of the longest names, even uncompressed
OMITTED_NAMESPACES_MAX = 10
_VALUES_MAX = 10 * CLAIMS_MAX
_NOT_IN_HOST_NAMES = re.compile(r"[^a-z0-9*._-]")


@dataclass(frozen=True, slots=True)
class ClusterClaims:
    """The claims of one cluster. `omitted` counts those beyond CLAIMS_MAX, by namespace."""

    claims: Annotated[tuple[Row[ClaimSummary], ...], Entries(CLAIMS_MAX)]
    omitted: Annotated[Mapping[Label, Count], Entries(OMITTED_NAMESPACES_MAX)]


_CLUSTER_CLAIMS: ReportType[ClusterClaims | None] = ReportType(ClusterClaims, default=None)


def summarize(claims: Iterable[Claim]) -> ClusterClaims:
    """Merge the claims for each name. At the limit, the largest namespaces lose their last."""
    by_namespace: dict[str, dict[str, list[Backend]]] = {}
    for host, namespace, backends in claims:
        by_namespace.setdefault(namespace, {}).setdefault(host.lower(), []).extend(backends)

    summaries: list[ClaimSummary] = []
    omitted = []
    smallest_first = sorted(by_namespace, key=lambda name: (len(by_namespace[name]), name))
    for position, namespace in enumerate(smallest_first):
        hosts = by_namespace[namespace]
        room = (CLAIMS_MAX - len(summaries)) // (len(smallest_first) - position)
        summaries += (_summary(host, namespace, hosts[host]) for host in islice(hosts, room))
        if len(hosts) > room:
            omitted.append((namespace, len(hosts) - room))
    return ClusterClaims(tuple(sorted(summaries)), dict(omitted[-OMITTED_NAMESPACES_MAX:]))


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
    except (zlib.error, ValueError, RecursionError):
        return None


def digest_of(data: bytes) -> str:
    """Return the name under which encoded claims are stored."""
    return sha256(data).hexdigest()
