"""Turns what the components report into this node's heartbeats and values."""

from collections.abc import Mapping
from typing import Any, NamedTuple

from gslb.common.report_fields import DECLARED_FIELDS, ReportField
from gslb.common.tasks import Contained
from gslb.control.cluster.members import STOPPED_BY
from gslb.health.regions.region_reports import HAS_SERVERS, HEALTHY, REGION, REGION_STATE, VIEW
from gslb.store.encoding import Heartbeat, ValueKey, encode_heartbeat, encode_value, value_id
from gslb.store.replay import ReplayGuard
from gslb.store.signatures import Signer

# The values that travel in the heartbeat, because failover depends on them.
INLINE: Mapping[str, ReportField[Any]] = {
    key.name: key for key in (VIEW, REGION, REGION_STATE, HEALTHY, HAS_SERVERS, STOPPED_BY)
}
# A distant server returns a heartbeat only if it is this far ahead of the reader (inbox.py). An
# urgent one advances the sequence number by as much, so that every server returns it.
LEAD = 2
PRIORITIES = range(3)


class OwnValue(NamedTuple):
    """A value of this node, as it is stored."""

    version: int
    data: bytes


def is_urgent(name: str) -> bool:
    """Whether a change of this value is announced at once."""
    return name in INLINE or (name in DECLARED_FIELDS and DECLARED_FIELDS[name].is_urgent)


def priority(name: str) -> int:
    """Return one of PRIORITIES. A value never waits behind one with a higher number."""
    if name in {"overrides", "service_checks"}:
        return 0
    return 1 if is_urgent(name) else 2


class Outbox:
    """What every Redis should have of this node.

    Attributes:
        heartbeat: The latest one, encoded.
        sequence: Its sequence number.
        urgent_sequence: That of the latest urgent one.
        values: By name.
    """

    def __init__(self, node: str, incarnation: int, signer: Signer, replays: ReplayGuard) -> None:
        self.node = node
        self.incarnation = incarnation
        self.heartbeat = b""
        self.sequence = 0
        self.urgent_sequence = 0
        self.values: dict[str, OwnValue] = {}
        self._signer = signer
        self._replays = replays
        self._report: Mapping[str, object] = {}

    def key(self, name: str) -> ValueKey:
        return ValueKey(self.node, self.incarnation, name)

    def sign_again(self) -> None:
        """Let all values count as changed, after a change of the keys or the incarnation."""
        self._report = dict.fromkeys(self._report, object())

    def changes(self, report: Mapping[str, object]) -> list[str]:
        """Return the names of the values that differ from the last published ones."""
        # `in` compares by identity first, so a large value that hasn't changed costs nothing.
        changed = [name for name in report if (name, report[name]) not in self._report.items()]
        return changed + [name for name in self._report if name not in report]

    def publish(self, report: Mapping[str, object], now: float, now_ms: int, unix_s: float) -> None:
        """Make the next heartbeat, and new versions of the values that have changed."""
        changes = self.changes(report)
        self._report = dict(report)
        if self._replays.hurry or any(map(is_urgent, changes)):
            self.sequence += LEAD
            self.urgent_sequence = self.sequence
        else:
            self.sequence += 1

        for name in changes:
            if name not in report:
                self.values.pop(name, None)
            elif name not in INLINE:
                with Contained(f"the value {name}"):  # readers keep the previous one
                    data = encode_value(self.key(name), self.sequence, report[name], self._signer)
                    self.values[name] = OwnValue(self.sequence, data)

        heartbeat = Heartbeat(
            self.node,
            self.incarnation,
            self.sequence,
            now_ms,
            int(unix_s * 1000),
            versions={value_id(name): value.version for name, value in self.values.items()},
            inline={name: report[name] for name in INLINE if name in report},
        )
        self.heartbeat = encode_heartbeat(self._replays.with_proofs(heartbeat, now), self._signer)
