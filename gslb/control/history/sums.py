"""The traffic of a node in one minute or hour, and its encoding in Redis and on disk.

A region node counts the requests of each service (COUNTED). An edge counts the answers for each
service by region. A row has a list of numbers for each column, and its labels name the columns and
services. Labels rarely change, so only some rows include them. Numbers are also rounded. The row
of a region with 300 services then takes 1 KB, and that of an edge with 24 regions 3 KB.

A region's row also has histograms of response times, of about 100 bytes each: one for all requests
and one for each of the busiest services. For other services, only the p95 is known.
"""

from __future__ import annotations

import json
import zlib
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from hashlib import blake2b
from types import MappingProxyType
from typing import Any, NamedTuple

from gslb.common.text import one_line
from gslb.control.history.entries import AHEAD_MAX_MS, BATCH_MAX_BYTES, NAME_MAX, is_authentic
from gslb.control.history.problems import RegionTraffic, ServiceTraffic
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
from gslb.model.identifiers import NodeId, is_region_node
from gslb.model.regions import REGIONS_MAX
from gslb.store.signatures import Signer
from gslb.store.store import NUMBER_MAX

REQUESTS = "requests"
FAILED = "failed"
P95_US = "p95_us"
COUNTED = (REQUESTS, FAILED, P95_US)  # the columns of a region node
TEXT_MAX_BYTES = 1 << 19  # of an uncompressed row
LABELS_EVERY = 30  # rows; a Redis keeps more than this
REQUEST_DIGITS = 3  # significant digits
ANSWER_DIGITS = 2
SHARE_MIN = 0.01  # regions with a smaller share of a service's answers are omitted
HISTOGRAMS_MAX = 10  # services with a histogram in a row: 300 would make it 20 times as large
ALL = ""  # in place of a service: all requests
MINUTE_S = 60
HOUR_S = 3600
_MICROSECONDS = 1_000_000


class Labels(NamedTuple):
    """The services and the columns of a row. The columns are COUNTED, or regions at an edge."""

    services: tuple[str, ...]
    columns: tuple[str, ...]

    @property
    def digest(self) -> str:
        return blake2b(json.dumps(self).encode(), digest_size=8).hexdigest()


class Sums(NamedTuple):
    """The traffic that one node has counted in a minute or an hour.

    Attributes:
        at_s: The start of that time, in Unix time.
        counts: For each column, a number for each service.
        times: The histograms of some services, and of ALL.
    """

    node: str
    at_s: int
    labels: Labels
    counts: Sequence[Sequence[int]]
    times: Mapping[str, Histogram] = MappingProxyType({})

    def histograms(self) -> dict[str, Histogram]:
        """Return the response times of each service with requests at a region node.

        They are estimated for a service of which only the p95 is known.
        """
        return {
            name: self.times.get(name) or from_p95(p95_us / _MICROSECONDS, requests)
            for name, requests, _, p95_us in zip(self.labels.services, *self.counts, strict=True)
            if requests
        }

    def histogram(self) -> Histogram:
        """Return the response times of all requests at a region node."""
        return self.times.get(ALL) or merge(self.histograms().values())


@dataclass(frozen=True, slots=True)
class SumRow:
    """Encoded sums, as they are sent and stored.

    Attributes:
        digest: The digest of the labels.
        labels: None if an earlier row has the labels with this digest.
        data: The signed and compressed row.
    """

    node: str
    at_s: int
    digest: str
    labels: Labels | None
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
    digest = sums.labels.digest
    body = {
        "at": sums.at_s,
        "labels": sums.labels if labelled else digest,
        "counts": _rounded(sums),
    }
    if sums.times:
        body["times"] = _busiest_times(sums)
    text = signer.sign(f"{kind}:{sums.node}", json.dumps(body, separators=(",", ":")).encode())
    data = zlib.compress(text)
    if len(data) > BATCH_MAX_BYTES or len(text) > TEXT_MAX_BYTES:
        return None
    return SumRow(sums.node, sums.at_s, digest, sums.labels if labelled else None, data)


def _rounded(sums: Sums) -> list[list[int]]:
    if is_region_node(sums.node):
        return [[_round(number, REQUEST_DIGITS) for number in column] for column in sums.counts]
    thresholds = [SHARE_MIN * sum(answers) for answers in zip(*sums.counts, strict=True)]
    return [
        [
            _round(number, ANSWER_DIGITS) if number >= threshold else 0
            for number, threshold in zip(column, thresholds, strict=True)
        ]
        for column in sums.counts
    ]


def _busiest_times(sums: Sums) -> list[list[int]]:
    """Return the histograms to store, each prefixed with its service's number from 1. ALL is 0."""
    names = (ALL, *sums.labels.services)
    numbered = [
        (number, sums.times[name]) for number, name in enumerate(names) if sums.times.get(name)
    ]
    numbered.sort(key=lambda item: -sum(item[1][1:]))
    return [
        [number, first_bucket, *(_round(count, REQUEST_DIGITS) for count in counts)]
        for number, (first_bucket, *counts) in numbered[: HISTOGRAMS_MAX + 1]
    ]


def _round(number: int, digits: int) -> int:
    return number if number < 10**digits else round(number, digits - len(str(number)))


def decode(kind: str, data: bytes, node: str, signer: Signer, now_ms: int) -> SumRow | None:
    """Validate a row that `node` has signed. Return None if it is invalid or from the future."""
    text = _decompress(data)
    if not is_authentic(kind, node, text, signer):
        return None
    try:
        body = json.loads(text)
        at_s = body["at"]
        labels_or_digest = body["labels"]
        counts = body["counts"]
    except (ValueError, RecursionError, LookupError, TypeError):
        return None
    labels = _parse_labels(labels_or_digest)
    digest = labels.digest if labels is not None else labels_or_digest
    if (
        type(at_s) is not int
        or not 0 <= at_s * 1000 <= now_ms + AHEAD_MAX_MS
        or not isinstance(digest, str)
    ):
        return None
    if (
        not isinstance(counts, list)
        or len(counts) > REGIONS_MAX
        or not all(map(_is_column, counts))
    ):
        return None
    times = body.get("times", [])
    if (
        not isinstance(times, list)
        or len(times) > HISTOGRAMS_MAX + 1
        or not all(map(_is_numbered_histogram, times))
    ):
        return None
    return SumRow(node, at_s, one_line(digest[:NAME_MAX]), labels, data)


def _decompress(data: bytes) -> bytes:
    """Return the decompressed row, or b"" if it is damaged or too large."""
    reader = zlib.decompressobj()
    try:
        text = reader.decompress(data, TEXT_MAX_BYTES) if len(data) <= BATCH_MAX_BYTES else b""
    except zlib.error:
        return b""
    return text if reader.eof else b""


def _parse_labels(value: Any) -> Labels | None:
    if not isinstance(value, list) or len(value) != len(Labels._fields):
        return None
    if not all(
        isinstance(names, list) and all(isinstance(name, str) for name in names) for names in value
    ):
        return None
    services, columns = (tuple(one_line(name[:NAME_MAX]) for name in names) for names in value)
    return Labels(services, columns)


def _is_column(column: Any) -> bool:
    return (
        isinstance(column, list)
        and {*map(type, column)} <= {int}
        and min(column, default=0) >= 0
        and max(column, default=0) <= NUMBER_MAX
    )


def _is_numbered_histogram(row: Any) -> bool:
    return _is_column(row) and bool(row) and is_histogram(row[1:])


def text_bytes(data: bytes) -> int:
    """Return the uncompressed size of a row, which may be a thousand times its stored size."""
    return len(_decompress(data))


def read(node: str, at_s: int, labels: Labels, data: bytes) -> Sums | None:
    """Return the sums in a validated row, or None if the labels don't fit it."""
    body = json.loads(_decompress(data))
    counts = body["counts"]
    names = (ALL, *labels.services)
    fits = len(counts) == len(labels.columns) and all(
        len(column) == len(labels.services) for column in counts
    )
    if not fits or (is_region_node(node) and labels.columns != COUNTED):
        return None
    times = {
        names[number]: histogram
        for number, *histogram in body.get("times", ())
        if number < len(names)
    }
    return Sums(node, at_s, labels, counts, times)


# Aggregation


def added(rows: Sequence[Sums], node: str, at_s: int) -> Sums | None:
    """Add up rows. Return None if they have no columns.

    Args:
        rows: Either rows of region nodes or rows of edges.
        node: The node of the result. It must be a region node if the rows are of such nodes.
        at_s: The time of the result.
    """
    columns: dict[str, dict[str, int]] = {}
    for row in rows:
        for column, numbers in zip(row.labels.columns, row.counts, strict=True):
            totals = columns.setdefault(column, {})
            for service, number in zip(row.labels.services, numbers, strict=True):
                totals[service] = totals.get(service, 0) + number
    if not columns:
        return None
    services = tuple(sorted({name for totals in columns.values() for name in totals}))
    times = {}
    if is_region_node(node):
        times = _added_times(rows)
        columns[P95_US] = {
            name: round((p95_of(histogram) or 0.0) * _MICROSECONDS)
            for name, histogram in times.items()
        }
        times[ALL] = merge(row.histogram() for row in rows)
    counts = [[totals.get(name, 0) for name in services] for totals in columns.values()]
    return Sums(node, at_s, Labels(services, tuple(columns)), counts, times)


def _added_times(rows: Iterable[Sums]) -> dict[str, Histogram]:
    """Add up the response times of each service in rows of region nodes."""
    counts = defaultdict[str, list[int]](lambda: [0] * BUCKETS)
    for row in rows:
        for name, histogram in row.histograms().items():
            add_to(counts[name], histogram)
    return {name: from_counts(buckets) for name, buckets in counts.items()}


def hourly(minutes: Iterable[Sums]) -> list[Sums]:
    """Add up rows of minutes into one row for each node and hour."""
    by_hour: dict[tuple[str, int], list[Sums]] = {}
    for row in minutes:
        by_hour.setdefault((row.node, row.at_s // HOUR_S * HOUR_S), []).append(row)
    hours = (added(rows, node, at_s) for (node, at_s), rows in by_hour.items())
    return [sums for sums in hours if sums is not None]


def region_traffic(rows: Iterable[Sums], region: str, span_s: int) -> RegionTraffic:
    """Return the traffic of one region, from the rows of all nodes for the same `span_s`."""
    requests: dict[str, list[int]] = {}  # by service: all requests, and the failed ones
    answers: dict[str, list[int]] = {}  # by service: the answers with this region, and all
    nodes: set[str] = set()
    region_rows = []
    for row in rows:
        names = row.labels.services
        if is_region_node(row.node):
            if NodeId.parse(row.node).name != region:
                continue
            for name, count, failed, _ in zip(names, *row.counts, strict=True):
                if count:
                    _accumulate(requests, name, count, failed)
            region_rows.append(row)
        elif region in row.labels.columns:
            in_region = row.counts[row.labels.columns.index(region)]
            totals = map(sum, zip(*row.counts, strict=True))
            for name, count, total in zip(names, in_region, totals, strict=True):
                if total:
                    _accumulate(answers, name, count, total)
        nodes.add(row.node)
    services = {}
    times = _added_times(region_rows)
    for name in requests.keys() | answers.keys():
        count, failed = requests.get(name, (0, 0))
        region_answers, all_answers = answers.get(name, (0, 0))
        services[name] = ServiceTraffic(
            count / span_s,
            failed / max(1, count),
            p95_of(times.get(name, ())) or 0.0,
            region_answers / max(1, all_answers),
            all_answers / span_s,
        )
    return RegionTraffic(frozenset(nodes), services)


def _accumulate(pairs: dict[str, list[int]], name: str, first: int, second: int) -> None:
    """Add two numbers to the pair of counters of a service."""
    pair = pairs.setdefault(name, [0, 0])
    pair[0] += first
    pair[1] += second
