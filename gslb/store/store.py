"""Defines the reports that nodes exchange, their encoding, and the interface of a store.

Each node publishes its report periodically. A report has the node's incarnation, which increases
at every start, and a sequence number; the greatest pair marks the newest report. Reports are signed
(signatures.py) and expire. All other values in a store are ignored and counted, because other
programs and versions may write there.

This module checks the envelope of a report. common/report_fields.py validates its payload.
"""

from __future__ import annotations

import json
import re
from collections import Counter
from collections.abc import AsyncGenerator, AsyncIterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Protocol, TypeVar

from gslb.common.json_documents import JsonObject
from gslb.common.report_fields import ReportField, Validated
from gslb.errors import StateError
from gslb.store.signatures import Signer

SCHEMA = 1
REPORT_MAX_BYTES = 65_536
NODES_MAX = 1024  # reports of each kind that are read
NODE_MAX = 255  # characters of a node's name
# The greatest incarnation or sequence number: JSON and Lua have exact integers up to this.
NUMBER_MAX = 2**53 - 1
KINDS = ("region", "view")
# The kind of a Kubernetes watcher's report. A watcher is not a node: it has no vote on anything.
WATCHER = "watcher"
FIELDS = ("schema", "kind", "node", "incarnation", "sequence", "payload")
# Operators also see the names on unsigned reports, so none may contain a URL.
NODE_NAME = re.compile(r"(?!.*://)[A-Za-z0-9._:@/-]{1,255}", re.ASCII)

Order = tuple[int, int]
T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class Report:
    """The report of one node.

    Attributes:
        kind: "region" from a region node, "view" from an edge, or WATCHER.
        payload: JSON as it is stored. It has at least `region` and `state` in a region report, and
            `regions` in a view. Components don't read it directly, but call `get`.
        signed: Whether the report was read with all the signatures that it needs.
        fields: The fields of the payload that were validated when the report arrived.
    """

    kind: str
    node: str
    incarnation: int
    sequence: int
    payload: Mapping[str, object]
    schema: int = SCHEMA
    signed: bool = field(default=False, compare=False)
    fields: Mapping[str, Validated[Any]] = field(default_factory=dict, compare=False, repr=False)

    @property
    def order(self) -> Order:
        """A sort key: the newer of two reports of a node has the greater one."""
        return self.incarnation, self.sequence

    def get(self, key: ReportField[T]) -> T:
        """Return the typed value of a field; its default if it is missing or invalid."""
        return self.validated(key).value

    def validated(self, key: ReportField[T]) -> Validated[T]:
        """Return the typed value of a field, with the number of entries that were dropped."""
        if key.name in self.fields:
            return self.fields[key.name]
        return key.validate(self.payload.get(key.name))


class Store(Protocol):
    """A shared store.

    Every failure raises StoreUnavailable. An invalid value in the store is not a failure.

    Attributes:
        endpoint: The address for logs and metrics, without a password.
        kind: "memory", "single", "sentinel" or "cluster".
        ignored: The number of invalid values by reason, one of `metrics.IGNORED`.
        unsigned: The nodes whose last report had no valid signature, and when it was read.
        full_at: When other data was last removed to make room for a report. Like the times in
            `unsigned`, this is on the monotonic clock.
    """

    endpoint: str
    kind: str
    ignored: Counter[str]
    unsigned: dict[str, float]
    full_at: float

    async def publish(
        self, report: Report, ttl_s: float, *, hint: bool = False, prefetch: Sequence[str] = ()
    ) -> Order:
        """Store a report for `ttl_s`, unless the store has a newer valid one of the same node.

        Args:
            report: This node's report.
            ttl_s: The time after which the store deletes it.
            hint: Whether to notify the other nodes that it has changed.
            prefetch: The kinds that the caller reads next. They arrive in the same round trip.

        Returns:
            The order of the report that is in the store afterwards.

        Raises:
            StateError: The report is invalid or too large.
        """

    def read(self, kind: str) -> AsyncGenerator[tuple[Report, ...]]:
        """Yield up to NODES_MAX unexpired reports of one kind, sorted by node.

        They come in batches, so that many large reports are never in memory together. If the
        caller stops early, the next call continues from there.
        """

    async def remove(self, kind: str, node: str) -> None:
        """Delete a node's report, if there is one."""

    def hints(self) -> AsyncIterator[None]:
        """Yield for each notification. Some may be lost or duplicated, so nodes also poll."""

    async def close(self) -> None:
        """Close the connections."""


def encode(report: Report, signer: Signer) -> bytes:
    """Encode and sign a report.

    Raises:
        StateError: `decode` would reject the report.
    """
    try:
        envelope = {key: getattr(report, key) for key in FIELDS}
        envelope["payload"] = dict(report.payload)
        body = json.dumps(envelope, separators=(",", ":"), allow_nan=False).encode()
    except (TypeError, ValueError, RecursionError) as error:
        raise StateError(f"the report of {report.node!r} is not JSON: {error}") from error
    data = signer.sign(f"{report.kind}:{report.node}", body)
    result: Report | str = "size"
    if len(data) <= REPORT_MAX_BYTES:
        result = _parse(body, report.kind, report.node, signed=True)
    if isinstance(result, str):
        subject = f"{report.kind} report of {report.node!r} ({len(data)} bytes)"
        raise StateError(f"invalid {subject}: its {result} is wrong")
    return data


def decode(data: bytes, kind: str, node: str, signer: Signer) -> Report | str:
    """Verify and decode the value that is stored for a kind and a node.

    Returns:
        The report, or the reason why it is invalid, one of `metrics.IGNORED`.
    """
    if len(data) > REPORT_MAX_BYTES:
        return "size"
    name = f"{kind}:{node}"
    signed = signer.is_signed(name, data)
    if not signer.senders.lists(kind, node) and (signed or not signer.required):
        return "unlisted"
    # This check is the most expensive, so it comes last.
    signed = signed and signer.is_signed_by_sender(name, data)
    if signer.required and not signed:
        return "signature"
    return _parse(data, kind, node, signed=signed)


def _parse(data: bytes, kind: str, node: str, *, signed: bool) -> Report | str:
    try:
        document = json.loads(data, parse_constant=_reject_constant)
    except (ValueError, RecursionError):
        return "json"
    if not isinstance(document, dict):
        return "shape"
    envelope: JsonObject = {key: document.get(key) for key in FIELDS}
    report = Report(**envelope, signed=signed)
    if report.schema != SCHEMA:
        return "schema"
    if report.kind != kind or report.node != node or not NODE_NAME.fullmatch(node):
        return "name"
    if not all(type(number) is int and 0 <= number <= NUMBER_MAX for number in report.order):
        return "number"
    if not _has_required_fields(kind, report.payload):
        return "shape"
    return report


def _reject_constant(constant: str) -> None:
    raise ValueError(f"{constant} is not JSON")


def _has_required_fields(kind: str, payload: object) -> bool:
    match kind, payload:
        case ("region", {"region": str(), "state": str()}) | ("view", {"regions": dict()}):
            return True
        case ("watcher", {"claims": dict()}):
            return True
    return False
