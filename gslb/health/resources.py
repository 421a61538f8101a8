"""Detects that a host is running out of file descriptors, disk space or memory."""

from __future__ import annotations

import math
from collections.abc import Iterable
from dataclasses import dataclass

SHOWN_MAX = 20  # entries per node
WHERE_MAX = 100


@dataclass(frozen=True, slots=True)
class _Kind:
    """A kind of resource. It is low if less than both `min_share` and `enough` is left."""

    min_share: float
    enough: float
    text: str
    remedy: str


KINDS = {
    "descriptors": _Kind(
        0.25, math.inf, "of the file descriptors of its {}", "raise the limit (LimitNOFILE)"
    ),
    # 2 GiB is a day of access log with 100 requests a second, or 20 new GeoIP databases
    "disk": _Kind(
        0.1, 2 << 30, "of the disk of {}", "delete old files there, or rotate the logs sooner"
    ),
    "inodes": _Kind(
        0.05, math.inf, "of the inodes on the disk of {}", "delete old files, however small"
    ),
    # During a reload, control holds a second Plan. Below a few percent, the kernel kills processes.
    "memory": _Kind(0.1, 2 << 30, "of the memory of {}", "add memory, or use fewer workers"),
}


@dataclass(frozen=True, slots=True)
class Supply:
    """How much of a resource is left.

    Attributes:
        kind: A key of KINDS.
        where: The process, the directory, or "the host".
        left: What is left, in descriptors, files or bytes.
        total: The total, in the same unit.
    """

    kind: str
    where: str
    left: float
    total: float


@dataclass(frozen=True, slots=True)
class Shortage:
    """A resource that is low. `kind` and `where` are as in Supply."""

    kind: str
    where: str
    percent_left: int


def find_shortages(measured: Iterable[Supply]) -> list[Shortage]:
    """Return the first SHOWN_MAX resources that are low."""
    shortages = []
    for supply in measured:
        kind = KINDS[supply.kind]
        share = supply.left / max(1, supply.total)
        if share < kind.min_share and supply.left < kind.enough:
            shortages.append(Shortage(supply.kind, supply.where[:WHERE_MAX], int(100 * share)))
    return shortages[:SHOWN_MAX]


def describe(node: str, shortages: Iterable[Shortage]) -> dict[str, str]:
    """Return a message for each shortage on a node, by the component of its problem."""
    messages = {}
    for shortage in shortages:
        kind = KINDS[shortage.kind]
        amount = f"{shortage.percent_left} % {kind.text.format(shortage.where)}"
        component = f"{node} {shortage.kind} {shortage.where}"
        messages[component] = f"{node}: {amount} is left; {kind.remedy}"
    return messages
