"""Silences: alert rules that send nothing but resolutions for a while.

An operator can set a silence at any node. Nodes share them, and the newest silence of a rule wins
(common/lww_map.py). A silence that has ended remains as a tombstone.
"""

from dataclasses import dataclass
from typing import Annotated

from annotated_types import Len, MaxLen
from pydantic import AfterValidator, Strict

from gslb.common.lww_map import LwwMap
from gslb.common.patterns import wildcard_matcher
from gslb.common.report_fields import EntryStamp, ReportType, UnixMilliseconds
from gslb.model.alerts import RuleName

SILENCES_MAX = 32  # silences in a cluster
TEXT_MAX = 300
RULE_MAX = 64


def _check_pattern(rule: str) -> str:
    """Raise ValueError for a pattern that would be slow to match."""
    wildcard_matcher(rule)
    return rule


@dataclass(frozen=True, slots=True)
class Silence:
    """Alerts whose rule matches `rule` are muted until `until_ms`, on this node's clock."""

    rule: Annotated[str, Strict(), Len(1, RULE_MAX), AfterValidator(_check_pattern)]
    until_ms: UnixMilliseconds
    reason: Annotated[str, Strict(), MaxLen(TEXT_MAX)]
    author: Annotated[str, Strict(), MaxLen(TEXT_MAX)]
    stamp: EntryStamp

    @property
    def key(self) -> str:
        return self.rule

    def is_active(self, now_ms: int) -> bool:
        return self.until_ms > now_ms


_SILENCE = ReportType[Silence | None](Silence, default=None)


class Silences(LwwMap[Silence]):
    """All silences, by rule."""

    def __init__(self, node: str) -> None:
        super().__init__(node, SILENCES_MAX, _SILENCE.parse, ("until_ms",))

    def set(self, rule: str, until_ms: int, *, reason: str, author: str, now_ms: int) -> None:
        """Begin a silence of `rule`, or end it if `until_ms` is now or before.

        Raises ValueError if there are too many, or if `rule` has too many wildcards.
        """
        wildcard_matcher(rule)
        silence = Silence(
            rule, max(until_ms, now_ms), reason[:TEXT_MAX], author[:TEXT_MAX], self.tick(now_ms)
        )
        if not self.put(silence, now_ms):
            raise ValueError(f"the limit of {SILENCES_MAX} silences is reached: end one first")

    def covers(self, rule: RuleName, now_ms: int) -> bool:
        """Return whether an active silence matches this rule."""
        return any(wildcard_matcher(silence.rule)(rule) for silence in self.active(now_ms))
