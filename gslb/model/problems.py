"""A problem is something that is wrong now, with its evidence."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Literal

Level = Literal["", "page", "ticket"]


@dataclass(frozen=True, slots=True)
class Problem:
    """One problem, as one node sees it.

    It says nothing about its impact on clients: control/status/ derives that from measurements.

    Attributes:
        rule: Its alert rule, which has a section of the same name in docs/reference/problems.md.
        component: A region, a pool, a server, a service or a node. Problems with the same rule and
            component are merged, so it names the reporting node only if that node is affected.
            Faults of one rule that can occur together add a word, as in `edge-1 workers`.
        text: What is wrong, with the evidence, in one sentence. `{nodes}` is replaced by the nodes
            that see it. The words of servers and clients in it must be `quoted`.
            The part before the first colon or semicolon may become the headline of the status.
        level: "page" if clients are affected or the next failure would affect them, "ticket" if it
            can wait, "" for the level of the rule.
        since: When it began, on the monotonic clock of its node; 0 for when it was first detected.
    """

    rule: str
    component: str
    text: str
    level: Level = ""
    since: float = 0.0
