"""The traffic of a region node in one minute or hour, and its encoding in Redis and on disk.

A row has a list of numbers for each column of COUNTED, and its labels name the services. Labels
rarely change, so only some rows include them. Numbers are also rounded. The row of a region with
300 services then takes 1 KB.

A row also has histograms of response times, of about 100 bytes each: one for all requests
and one for each of the busiest services. For other services, only the p95 is known.
"""

from __future__ import annotations

import json
import zlib
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from hashlib import blake2b
from types import MappingProxyType
from typing import Any, NamedTuple

from gslb.common.text import one_line
from gslb.config.schema.region import POOLS_MAX
from gslb.control.history.entries import AHEAD_MAX_MS, BATCH_MAX_BYTES, NAME_MAX, is_authentic
from gslb.control.traffic.latency import (
    BUCKETS,
    Histogram,
    add_to,
    from_counts,
    from_p95,
    is_histogram,
    merge,
    p95_of,
)
from gslb.model.identifiers import is_region_node
from gslb.store.signatures import Signer
from gslb.store.store import NUMBER_MAX

COUNTED = ("requests", "failed", "p95_us")  # the columns of a row
# The limits of an uncompressed row. The time to parse it must be proportional to the received size.
TEXT_MAX_BYTES = 1 << 19
TEXT_BASE_BYTES = 16_384  # for the zeros of idle services, which compress to nothing
COMPRESSION_MAX = 64
LABELS_EVERY = 30  # rows; a Redis keeps more than this
DIGITS = 3  # significant digits
HISTOGRAMS_MAX = 10  # services with a histogram in a row: 300 would make it 20 times as large
ALL = ""  # in place of a service: all requests
MINUTE_S = 60
HOUR_S = 3600
_MICROSECONDS = 1_000_000


def digest_of(services: Sequence[str]) -> str:
    """Return what stands for the labels of a row that doesn't include them."""
    return blake2b(json.dumps([services, COUNTED]).encode(), digest_size=8).hexdigest()


class Sums(NamedTuple):
    """The traffic that one node has counted in a minute or an hour.

    Attributes:
        at_s: The start of that time, in Unix time.
        counts: For each column of COUNTED, a number for each service.
        times: The histograms of some services, and of ALL.
    """

    node: str
    at_s: int
    services: Sequence[str]
    counts: Sequence[Sequence[int]]
    times: Mapping[str, Histogram] = MappingProxyType({})

    def by_service(self) -> Iterator[tuple[str, int, int, Histogram]]:
        """Yield the name, requests, failures and response times of each service with requests.

        The times are estimated for a service of which only the p95 is known.
        """
        for name, requests, failed, p95_us in zip(self.services, *self.counts, strict=True):
            if requests:
                times = self.times.get(name) or from_p95(p95_us / _MICROSECONDS, requests)
                yield name, requests, failed, times

    def histogram(self) -> Histogram:
        """Return the response times of all requests."""
        return self.times.get(ALL) or merge(times for *_, times in self.by_service())


@dataclass(slots=True)
class ServiceSum:
    """Adds up the traffic of one service. `buckets` has a count for each bucket of a histogram."""

    requests: int = 0
    failed: int = 0
    buckets: list[int] = field(default_factory=lambda: [0] * BUCKETS)

    def add(self, requests: int, failed: int, times: Histogram) -> None:
        self.requests += requests
        self.failed += failed
        add_to(self.buckets, times)


@dataclass(frozen=True, slots=True)
class SumRow:
    """Encoded sums, as they are sent and stored.

    Attributes:
        digest: The digest of the labels.
        services: The labels, or None if an earlier row has those with this digest.
        data: The signed and compressed row.
    """

    node: str
    at_s: int
    digest: str
    services: Sequence[str] | None
    data: bytes

    @property
    def key(self) -> str:
        return str(self.at_s)


def encode(kind: str, sums: Sums, signer: Signer, *, labelled: bool) -> SumRow | None:
    """Sign and compress sums. Return None if the row is too large.

    Args:
        kind: "minutes" or "hours".
        sums: The sums of this node.
        signer: Signs the row.
        labelled: Whether to include the labels, rather than only their digest.
    """
    digest = digest_of(sums.services)
    body = {
        "at": sums.at_s,
        "labels": [sums.services, COUNTED] if labelled else digest,
        "counts": [[_round(number) for number in column] for column in sums.counts],
    }
    if sums.times:
        body["times"] = _busiest_times(sums)
    text = signer.sign(f"{kind}:{sums.node}", json.dumps(body, separators=(",", ":")).encode())
    data = zlib.compress(text)
    if not _decompress(data):
        return None
    return SumRow(sums.node, sums.at_s, digest, sums.services if labelled else None, data)


def _busiest_times(sums: Sums) -> list[list[int]]:
    """Return the histograms to store, each prefixed with its service's number from 1. ALL is 0."""
    names = (ALL, *sums.services)
    numbered = [
        (number, sums.times[name]) for number, name in enumerate(names) if sums.times.get(name)
    ]
    numbered.sort(key=lambda item: -sum(item[1][1:]))
    return [
        [number, first_bucket, *(_round(count) for count in counts)]
        for number, (first_bucket, *counts) in numbered[: HISTOGRAMS_MAX + 1]
    ]


def _round(number: int) -> int:
    return number if number < 10**DIGITS else round(number, DIGITS - len(str(number)))


def decode(kind: str, data: bytes, node: str, signer: Signer, now_ms: int) -> SumRow | None:
    """Validate a row that `node` has signed. Return None if it is invalid or from the future."""
    text = _decompress(data)
    if not is_region_node(node) or not is_authentic(kind, node, text, signer):
        return None
    try:
        body = json.loads(text)
        at_s = body["at"]
        labels_or_digest = body["labels"]
        counts = body["counts"]
    except (ValueError, RecursionError, LookupError, TypeError):
        return None
    services = _parse_labels(labels_or_digest)
    digest = labels_or_digest if services is None else digest_of(services)
    times = body.get("times", [])
    is_valid = (
        type(at_s) is int
        and 0 <= at_s * 1000 <= now_ms + AHEAD_MAX_MS
        and isinstance(digest, str)
        and _is_list_of(_is_column, counts, len(COUNTED))
        and _is_list_of(_is_numbered_histogram, times, HISTOGRAMS_MAX + 1)
    )
    if not is_valid:
        return None
    return SumRow(node, at_s, one_line(digest[:NAME_MAX]), services, data)


def _decompress(data: bytes) -> bytes:
    """Return the decompressed row, or b"" if it is damaged or too large."""
    reader = zlib.decompressobj()
    limit = min(TEXT_MAX_BYTES, TEXT_BASE_BYTES + COMPRESSION_MAX * len(data))
    try:
        text = reader.decompress(data, limit) if len(data) <= BATCH_MAX_BYTES else b""
    except zlib.error:
        return b""
    return text if reader.eof else b""


def _parse_labels(value: Any) -> Sequence[str] | None:
    """Return the services in valid labels. Each stands for at least one pool."""
    match value:
        case [list(names), columns] if columns == list(COUNTED) and len(names) <= POOLS_MAX:
            if all(isinstance(name, str) for name in names):
                return tuple(one_line(name[:NAME_MAX]) for name in names)
    return None


def _is_list_of(is_item: Callable[[Any], bool], value: Any, length_max: int) -> bool:
    return isinstance(value, list) and len(value) <= length_max and all(map(is_item, value))


def _is_column(column: Any) -> bool:
    return _is_list_of(
        lambda count: type(count) is int and 0 <= count <= NUMBER_MAX, column, POOLS_MAX
    )


def _is_numbered_histogram(row: Any) -> bool:
    return _is_column(row) and bool(row) and is_histogram(row[1:])


def text_bytes(data: bytes) -> int:
    """Return the uncompressed size of a row, which may be a thousand times its stored size."""
    return len(_decompress(data))


def read(node: str, at_s: int, services: Sequence[str], data: bytes) -> Sums | None:
    """Return the sums in a validated row, or None if the labels don't fit it."""
    body = json.loads(_decompress(data))
    counts = body["counts"]
    names = (ALL, *services)
    if [len(column) for column in counts] != [len(services)] * len(COUNTED):
        return None
    times = {
        names[number]: histogram
        for number, *histogram in body.get("times", ())
        if number < len(names)
    }
    return Sums(node, at_s, services, counts, times)


# Aggregation


def sum_by_service(rows: Iterable[Sums]) -> dict[str, ServiceSum]:
    """Add up the traffic of each service that has requests."""
    totals = defaultdict[str, ServiceSum](ServiceSum)
    for row in rows:
        for name, requests, failed, times in row.by_service():
            totals[name].add(requests, failed, times)
    return totals


def sums_of(node: str, at_s: int, totals: Mapping[str, ServiceSum]) -> Sums:
    """Return the row for the traffic of some services."""
    names = tuple(sorted(totals))
    times = {name: from_counts(totals[name].buckets) for name in names}
    counts = [
        [totals[name].requests for name in names],
        [totals[name].failed for name in names],
        [round((p95_of(times[name]) or 0.0) * _MICROSECONDS) for name in names],
    ]
    return Sums(node, at_s, names, counts, times | {ALL: merge(times.values())})


def added(rows: Sequence[Sums], node: str, at_s: int) -> Sums:
    """Add up rows, for the node and the time of the result."""
    # Idle services stay in the labels, so that these rarely change.
    idle = {name: ServiceSum() for name in {name for row in rows for name in row.services}}
    total = sums_of(node, at_s, idle | sum_by_service(rows))
    # The histograms of ALL are exact, while those of most services are estimates.
    return total._replace(times={**total.times, ALL: merge(row.histogram() for row in rows)})
