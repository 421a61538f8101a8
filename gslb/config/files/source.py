"""The inputs of validation: a parsed file with its model, and which keys to check."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Generic, TypeVar

from gslb.config.files.yaml_reader import Document
from gslb.config.schema.region import BalancerSection, RegionFile
from gslb.model.keys import Section

S = TypeVar("S", bound=Section)


@dataclass(slots=True)
class Source(Generic[S]):
    """A parsed file and its model, which is None if the file has too many errors.

    ``region``, ``pools``, ``zones`` and ``limits`` are the names as written in the file. They
    include invalid entries, so that a reference to one isn't reported as a second error.
    """

    document: Document
    model: S | None
    region: str = ""
    pools: frozenset[str] = frozenset()
    zones: frozenset[str] = frozenset()
    limits: frozenset[str] = frozenset()

    @property
    def balancer(self) -> BalancerSection | None:
        """The balancer in a region's file, if it has a usable one."""
        return self.model.balancer if isinstance(self.model, RegionFile) else None


@dataclass(frozen=True, slots=True)
class KeyChecks:
    """Selects which certificates and keys to check.

    Attributes:
        node: The name of an edge or a region, or None for all nodes.
        now: The Unix time for finding expired certificates. None skips this check, because the
            clock of a starting node may be wrong.
        files: Whether the files are on this host. If not, only the checks that need no files run.
    """

    node: str | None = None
    now: float | None = None
    files: bool = True
