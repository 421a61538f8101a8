"""`asn`: maps autonomous systems (AS) to regions.

Use it to send a provider's customers to the region that this provider reaches best, or to a region
inside its network.

The rule for the client's AS number applies if it names a candidate. Its regions are kept in the
rule's order, and the others are removed or ranked last. If it names no candidate, or the AS number
is unknown, all candidates are kept. AS numbers come from a separate database, `geo.asn_database`.
"""

import re
from collections.abc import Hashable
from dataclasses import dataclass, field
from typing import Annotated, ClassVar

from annotated_types import MaxLen

from gslb.model import Candidate, Client, ClientNetwork, PolicyResult, Region
from gslb.steering.policy import POLICIES
from gslb.steering.region_rules import MatchingRules, Others, apply_rules

NUMBERS_MAX = 10_000
_NUMBER = re.compile(r"AS[1-9][0-9]{0,9}")


@POLICIES.register("asn")
@dataclass(frozen=True, slots=True)
class Asn:
    """Chooses regions by the client's AS number.

    Attributes:
        numbers: The regions for each AS, such as "AS64496".
        others: Whether the other regions are removed or ranked last.
    """

    name: ClassVar[str]
    numbers: Annotated[dict[str, tuple[str, ...]], MaxLen(NUMBERS_MAX)] = field(
        default_factory=dict
    )
    others: Others = "removed"

    def __post_init__(self) -> None:
        for text in self.numbers:
            if not _NUMBER.fullmatch(text):
                raise ValueError(f"{text!r} is not an AS number: write it as AS64496")

    def regions_named(self) -> frozenset[str]:
        return frozenset(name for names in self.numbers.values() for name in names)

    def asns_named(self) -> frozenset[int]:
        return frozenset(int(text.removeprefix("AS")) for text in self.numbers)

    def classify(self, network: ClientNetwork, regions: tuple[Region, ...]) -> Hashable:
        """Return the client's AS if it has a rule, otherwise None."""
        text = f"AS{network.asn}"
        return text if text in self.numbers else None

    def apply(
        self, candidates: tuple[Candidate, ...], view: Hashable, client: Client
    ) -> PolicyResult:
        """Apply the rule for the client's AS."""
        return apply_rules("asn", self.matching_rules(view), candidates, self.others)

    def matching_rules(self, view: Hashable) -> MatchingRules:
        return [(view, self.numbers[view])] if isinstance(view, str) else []
