"""Validates the fields of incoming reports, before any component sees them."""

from __future__ import annotations

import logging
import marshal
from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import Any

from gslb.common.logs import LogThrottle
from gslb.common.report_fields import ReportField, Validated
from gslb.store.store import KINDS, NODES_MAX, Report

SENDERS_MAX = len(KINDS) * NODES_MAX  # nodes whose last report is cached
CACHE_S = 60.0  # how long the report of a silent node stays cached
LOGGED_NODES_MAX = 10  # in one minute, with one line each

log = logging.getLogger("gslb.state")


@dataclass(frozen=True, slots=True)
class _CachedReport:
    """The last report of a node: the hash of each field's JSON, and its typed value."""

    received_at: float
    hashes: Mapping[str, int | None]
    fields: Mapping[str, Validated[Any]]


_NOT_CACHED = _CachedReport(0.0, {}, {})


class ReportValidator:
    """Turns the JSON in reports into typed values, and counts and logs what is invalid.

    Each node reports twice a second, and most of its fields rarely change. A field is validated
    again only if it has changed; otherwise components get the same object as before.

    Attributes:
        dropped: The number of invalid entries by field, in all reports so far.
    """

    def __init__(self, fields: Mapping[str, ReportField[Any]]) -> None:
        self._fields = fields
        self._cache: dict[tuple[str, str], _CachedReport] = {}  # by kind and node, oldest first
        self._throttle = LogThrottle(keys_max=LOGGED_NODES_MAX)
        self.dropped = Counter[str]()

    def validate(self, report: Report, now: float) -> Report:
        """Return the report with its typed values. `now` is on the monotonic clock."""
        sender = report.kind, report.node
        previous = self._cache.pop(sender, _NOT_CACHED)
        hashes = {}
        fields = {}
        dropped = {}
        for name, value in report.payload.items():
            if name not in self._fields:
                continue
            hashes[name] = _hash(value)
            if hashes[name] is not None and hashes[name] == previous.hashes.get(name):
                fields[name] = previous.fields[name]
            else:
                fields[name] = self._fields[name].validate(value)
            if fields[name].dropped:
                dropped[name] = fields[name].dropped

        self._evict(now)
        self._cache[sender] = _CachedReport(now, hashes, fields)
        if dropped:
            self.dropped.update(dropped)
            self._log(report.node, dropped, now)
        return replace(report, fields=fields)

    def _evict(self, now: float) -> None:
        """Forget silent nodes, and make room for one more."""
        while self._cache:
            oldest = next(iter(self._cache))
            if len(self._cache) < SENDERS_MAX and now - self._cache[oldest].received_at <= CACHE_S:
                return
            del self._cache[oldest]

    def _log(self, node: str, dropped: Mapping[str, int], now: float) -> None:
        if not self._throttle.allows(node, now):
            return
        log.warning(
            "ignoring invalid entries in the report of %s",
            node,
            extra={"fields": ", ".join(sorted(dropped)), "entries": sum(dropped.values())},
        )


def _hash(value: Any) -> int | None:
    """Return a hash of a JSON value, or None if it is nested too deeply.

    marshal is much faster than `repr` or `json.dumps`. Its format 2 has no back references, so the
    bytes depend only on the value.
    """
    try:
        return hash(marshal.dumps(value, 2))
    except ValueError:
        return None
