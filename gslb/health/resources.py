"""Detects that a host is running out of file descriptors, disk space or memory.

A resource is low if both the share and the amount that are left are small. For example, a disk with
1 of 20 GiB left is low. One with 50 of 1,000 GiB has the same 5 %, but more than the 2 GiB that are
always enough.
"""

import math
from collections.abc import Iterable
from dataclasses import dataclass, replace

from gslb.model.problems import Problem, Subject

SHOWN_MAX = 20  # a node reports at most this many shortages
WHERE_MAX = 100  # the maximum length of `Shortage.where`


@dataclass(frozen=True, slots=True)
class _ResourceKind:
    """When a kind of resource counts as low, and how that is reported.

    Attributes:
        min_share: The resource is low if less than this share of the total is left.
        enough: It is never low while at least this absolute amount is left.
        text: The description in a message. `{}` stands for the process, directory or host.
        remedy: The advice in that message.
    """

    min_share: float
    enough: float
    text: str
    remedy: str


KINDS = {
    "descriptors": _ResourceKind(
        min_share=0.25,
        enough=math.inf,
        text="of the file descriptors of its {}",
        remedy="raise the limit (LimitNOFILE)",
    ),
    # 2 GiB is a day of access log with 100 requests a second, or 20 new GeoIP databases
    "disk": _ResourceKind(
        min_share=0.1,
        enough=2 << 30,
        text="of the disk of {}",
        remedy="delete old files there, or rotate the logs sooner",
    ),
    "inodes": _ResourceKind(
        min_share=0.05,
        enough=math.inf,
        text="of the inodes on the disk of {}",
        remedy="delete old files, however small",
    ),
    # During a reload, control holds a second Plan. Below a few percent, the kernel kills processes.
    "memory": _ResourceKind(
        min_share=0.1,
        enough=2 << 30,
        text="of the memory of {}",
        remedy="add memory, or use fewer workers",
    ),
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


def can_spare(measured: Iterable[Supply], amount: float) -> bool:
    """Return whether no resource would be low if `amount` were taken from each."""
    return not find_shortages(replace(supply, left=supply.left - amount) for supply in measured)


def describe(node: str, shortages: Iterable[Shortage]) -> list[Problem]:
    """Return a problem for each shortage on a node."""
    problems = []
    for shortage in shortages:
        kind = KINDS[shortage.kind]
        amount = f"{shortage.percent_left} % {kind.text.format(shortage.where)}"
        subject = Subject(node=node, aspect=f"{shortage.kind} {shortage.where}")
        headline = f"{node} has {amount} left"
        problems.append(Problem("resource_shortage", subject, headline, (kind.remedy,)))
    return problems
