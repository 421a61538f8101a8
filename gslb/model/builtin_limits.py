"""The limits that apply without being configured, and the keys that raise them. Import these from `gslb.model`.

docs/limits.md#built-in-limits has the rules. `gslb/limit_log.py` reports a limit when it acts.
"""

from __future__ import annotations

from enum import Enum, unique

OPEN_FILES = "LimitNOFILE"  # the only key that is not in our configuration: systemd's name for `ulimit -n`


@unique
class BuiltinLimit(Enum):
    """A built-in limit.

    Attributes:
        effect: what happens when the limit acts; a sentence for the log.
        region_key: the configuration key that raises it in a region; "" if regions don't have this limit.
        edge_key: the same at an edge.
    """

    OPEN_FILES = (
        "the worker has no free file descriptors: it closes idle and stalled connections",
        OPEN_FILES,
        OPEN_FILES,
    )

    def __init__(self, effect: str, region_key: str, edge_key: str) -> None:
        self.effect = effect
        self.region_key = region_key
        self.edge_key = edge_key

    @property
    def label(self) -> str:
        """Its name in the log and in metrics."""
        return self.name.lower()

    def key(self, *, at_edge: bool) -> str:
        return self.edge_key if at_edge else self.region_key
