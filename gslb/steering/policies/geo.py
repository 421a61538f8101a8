"""`geo`: maps the client's location to preferred regions.

For legal or contractual restrictions, use `fence`.

The most specific rule that matches the client and names a candidate applies: that of its
subdivision (`US-CA`), its country, its continent, and then `default`. The regions of this rule are
kept in the rule's order, and all others are removed. A later policy can rank them, as in `[geo,
nearest]`. If no rule names a candidate, all candidates are kept. For a client whose location is
unknown, only `default` applies.

The codes are ISO 3166-1 alpha-2 for countries, ISO 3166-2 for subdivisions, and those of GeoIP2 for
continents (AF AN AS EU NA OC SA). Countries and continents have separate keys, because AF, AS, NA
and SA are codes of both. The policy follows Route 53's geolocation routing.
"""

from collections.abc import Hashable, Iterable
from dataclasses import dataclass, field
from typing import ClassVar, cast

from gslb.model import Candidate, Client, ClientNetwork, PolicyResult, Region
from gslb.steering.policy import POLICIES
from gslb.steering.region_rules import MatchingRules, Rules, apply_rules, check_locations

# The client's subdivision, country and continent. Each is "" if it has no rule.
Levels = tuple[str, str, str]


@POLICIES.register("geo")
@dataclass(frozen=True, slots=True)
class Geo:
    """Chooses regions by the client's location.

    Attributes:
        subdivisions: The regions by subdivision, such as "US-CA".
        countries: The regions by country, such as "DE".
        continents: The regions by continent, such as "EU".
        default: The regions if no other rule applies.
    """

    name: ClassVar[str]
    subdivisions: Rules = field(default_factory=dict)
    countries: Rules = field(default_factory=dict)
    continents: Rules = field(default_factory=dict)
    default: tuple[str, ...] = ()

    def __post_init__(self) -> None:
        check_locations(self.subdivisions, self.countries, self.continents)

    def regions_named(self) -> frozenset[str]:
        rules: Iterable[tuple[str, ...]] = (
            *self.subdivisions.values(),
            *self.countries.values(),
            *self.continents.values(),
            self.default,
        )
        return frozenset(name for rule in rules for name in rule)

    def classify(self, network: ClientNetwork, regions: tuple[Region, ...]) -> Levels:
        """Return the codes of the rules that match the client's location."""
        location = network.location
        if location is None:
            return ("", "", "")
        subdivision = f"{location.country}-{location.subdivision}"
        return (
            subdivision if subdivision in self.subdivisions else "",
            location.country if location.country in self.countries else "",
            location.continent if location.continent in self.continents else "",
        )

    def apply(
        self, candidates: tuple[Candidate, ...], view: Hashable, client: Client
    ) -> PolicyResult:
        """Apply the most specific rule that names a candidate."""
        return apply_rules("geo", self.matching_rules(view), candidates, "removed")

    def matching_rules(self, view: Hashable) -> MatchingRules:
        """Yield the title and the regions of each matching rule, the most specific first."""
        subdivision, country, continent = cast("Levels", view)
        if subdivision:
            yield f"subdivision {subdivision}", self.subdivisions[subdivision]
        if country:
            yield f"country {country}", self.countries[country]
        if continent:
            yield f"continent {continent}", self.continents[continent]
        yield "default", self.default
