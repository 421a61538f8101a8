"""`cidr`: maps client networks to regions, such as an office or a provider's resolvers.

The rule of the most specific network that contains the client and names a candidate applies. Its
regions are kept in the rule's order, and the others are removed or ranked last. If no rule names a
candidate, all candidates are kept. DNS answers get a scope in which all clients have the same rules
(see gslb.steering.geo.prefixes).
"""

from collections.abc import Hashable
from dataclasses import dataclass, field
from ipaddress import ip_network
from typing import Annotated, ClassVar, cast

from annotated_types import MaxLen

from gslb.model import Candidate, Client, ClientNetwork, PolicyResult, Region
from gslb.steering.policy import POLICIES
from gslb.steering.region_rules import MatchingRules, Others, apply_rules

NETWORKS_MAX = 10_000


@POLICIES.register("cidr")
@dataclass(frozen=True, slots=True)
class Cidr:
    """Chooses regions by the client's network.

    Attributes:
        networks: The regions for each network, in CIDR notation.
        others: Whether the other regions are removed or ranked last.
    """

    name: ClassVar[str]
    networks: Annotated[dict[str, tuple[str, ...]], MaxLen(NETWORKS_MAX)] = field(
        default_factory=dict
    )
    others: Others = "removed"

    def __post_init__(self) -> None:
        # Require the canonical form, so that no two keys mean the same network.
        for text in self.networks:
            network = ip_network(text, strict=False)
            if text != str(network):
                raise ValueError(f"{text!r} is not a network: write {network}")

    def regions_named(self) -> frozenset[str]:
        return frozenset(name for names in self.networks.values() for name in names)

    def networks_named(self) -> frozenset[str]:
        return frozenset(self.networks)

    def classify(self, network: ClientNetwork, regions: tuple[Region, ...]) -> Hashable:
        """Return the networks that have a rule and contain the client, most specific first."""
        return tuple(cidr for cidr in network.cidrs if cidr in self.networks)

    def apply(
        self, candidates: tuple[Candidate, ...], view: Hashable, client: Client
    ) -> PolicyResult:
        """Apply the most specific rule that names a candidate."""
        return apply_rules("cidr", self.matching_rules(view), candidates, self.others)

    def matching_rules(self, view: Hashable) -> MatchingRules:
        return ((f"network {cidr}", self.networks[cidr]) for cidr in cast("tuple[str, ...]", view))
