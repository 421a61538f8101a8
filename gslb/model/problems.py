"""A problem is something that is wrong now: its subject, a headline, and the evidence.

Code decides by the fields. The sentence for people is formatted last, and is never parsed:

    Problem(
        "servers_down",
        Subject(region="eu-west", pool="web"),
        "1 of 3 servers of web in eu-west is down",
        ("web-1: connection refused",),
    )

Its alert is named `servers_down eu-west/web`, and its text is
`1 of 3 servers of web in eu-west is down: web-1: connection refused`.
"""

import re
from collections.abc import Sequence
from dataclasses import asdict, dataclass
from enum import StrEnum
from typing import Annotated, Self

from gslb.model.alerts import AlertLevel, RuleName
from gslb.model.identifiers import OverrideTarget, region_of_node
from gslb.model.keys import doc

_CAPITALIZED = re.compile(r"([A-Z][a-z']*) ")


class ProblemState(StrEnum):
    """Whether a problem holds at this moment."""

    ACTIVE = "active"
    RECOVERING = "recovering"  # its fault has ended, and its effects are ending by themselves
    RECOVERED = "recovered"  # it shows in the figures of the last minute, but not in the newest
    STALE = "stale"  # all nodes that report it are unreachable, so it may have ended


class Aspect(StrEnum):
    """The values of `Subject.aspect` by which code decides. Any other is only shown."""

    WORKERS = "workers"
    FAILBACK = "failback"
    FORGOTTEN = "forgotten"
    FLAPPING = "flapping"
    START = "start"
    NAT = "NAT"


@dataclass(frozen=True, slots=True, kw_only=True)
class Subject:
    """What a problem is about. Only the parts that apply are set."""

    node: str | None = None
    region: Annotated[str | None, doc("also set for a node of a region")] = None
    service: str | None = None
    pool: str | None = None
    server: str | None = None
    zone: str | None = None
    address: Annotated[str | None, doc("one IP address of the region or service")] = None
    aspect: Annotated[
        str | None, doc("a part of the subject, such as `workers`, or a subject of another kind")
    ] = None

    def __post_init__(self) -> None:
        if self.node:
            object.__setattr__(self, "region", region_of_node(self.node) or None)

    @classmethod
    def of_target(
        cls, target: str, *, address: str | None = None, aspect: str | None = None
    ) -> Self:
        """Return the subject for the target of an override or a check, such as `www@eu-west`."""
        parts = asdict(OverrideTarget.parse(target))
        present = {field: part for field, part in parts.items() if part}
        return cls(**present, address=address, aspect=aspect)

    @property
    def site(self) -> str | None:
        """The region or the edge to which it belongs."""
        return self.region or self.node

    @property
    def target(self) -> str | None:
        """Its region, or its pool, server or service there, as an override names it."""
        if self.region is None:
            return None
        parts = (part or "" for part in (self.pool, self.server, self.service))
        return str(OverrideTarget(self.region, *parts))

    @property
    def name(self) -> str:
        """Its name, such as `eu-west/web` or `edge-1 workers`.

        It is part of an alert's fingerprint, so all versions must format it alike.
        """
        if self.aspect == Aspect.FLAPPING and self.server:
            return f"{self.region} server {self.pool}/{self.server}"
        if self.aspect == Aspect.FLAPPING and self.region:
            return f"region {self.region}"
        owner = self.node or self.target or self.service or self.zone
        return " ".join(filter(None, (owner, self.address, self.aspect)))

    @property
    def names(self) -> list[str]:
        """The names by which an operator may search for it."""
        of_target = OverrideTarget.parse(self.target).names if self.target else ()
        return sorted({*self.parts().values(), *of_target})

    def parts(self) -> dict[str, str]:
        """Return the fields that are set."""
        return {name: str(part) for name in self.__slots__ if (part := getattr(self, name))}


@dataclass(frozen=True, slots=True)
class Problem:
    """One problem, as one node sees it.

    It says nothing about its impact on clients: control/status/ derives that from measurements.

    Attributes:
        rule: Its alert rule, which has a section of the same name in docs/reference/problems.md.
        subject: Problems with the same rule and subject are merged, so it names the reporting node
            only if that node is affected. Faults of one rule that can occur together differ in
            their `aspect`.
        headline: A short statement that can be the first line of the status. It begins with a
            capital letter or a name.
        details: The evidence, and then the remedy. The words of servers and clients must be
            `quoted`. The first `{nodes}` here or in the headline becomes the nodes that see it.
        level: "page" if clients are affected or the next failure would affect them, "ticket" if it
            can wait, None for the level of the rule.
        since: When it began, on the monotonic clock of its node; None for when it was detected.
        state: Active, recovering or recovered.
    """

    rule: RuleName
    subject: Subject
    headline: str
    details: tuple[str, ...] = ()
    level: AlertLevel | None = None
    since: float | None = None
    state: ProblemState = ProblemState.ACTIVE

    @property
    def text(self) -> str:
        return format_text(self.subject, self.headline, self.details, self.state)


def format_text(
    subject: Subject, headline: str, details: Sequence[str], state: ProblemState
) -> str:
    """Format a problem as a clause for lists, logs and notifications."""
    text = headline
    # A name keeps its case: `Edge-1`, `EU`, or a subject that is called `Paris`.
    if (word := _CAPITALIZED.match(headline)) and word[1] not in subject.parts().values():
        text = headline[0].lower() + headline[1:]
    if state is ProblemState.RECOVERED:
        text = f"in the last minute, but not right now, {text}"
    return f"{text}: {'; '.join(details)}" if details else text
