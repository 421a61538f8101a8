"""`fence`: confines clients from some locations to certain regions, for data residency.

The fence holds even if all of these regions are down. Locations are written as for `geo`, and the
most specific one applies. Unlike with `geo`, a less specific rule never takes over. The policy
follows NS1's geofence filters.

A policy only sees the regions that remain after health is considered, which is too late for a
fence. So this class only holds the rules, and `steering/restrictions.py` enforces them.
"""

from collections.abc import Hashable
from dataclasses import dataclass, field
from typing import ClassVar

from gslb.model import Candidate, Client, ClientNetwork, Note, PolicyResult, Region
from gslb.steering.policy import POLICIES
from gslb.steering.region_rules import Rules, check_locations

UNKNOWN = "unknown location"


@POLICIES.register("fence")
@dataclass(frozen=True, slots=True)
class Fence:
    """The permitted regions by the client's location.

    Attributes:
        subdivisions: The regions by subdivision, such as "US-CA".
        countries: The regions by country, such as "DE".
        continents: The regions by continent, such as "EU".
        unknown: The regions for clients whose location is unknown.
    """

    name: ClassVar[str]
    subdivisions: Rules = field(default_factory=dict)
    countries: Rules = field(default_factory=dict)
    continents: Rules = field(default_factory=dict)
    unknown: tuple[str, ...] = ()

    def __post_init__(self) -> None:
        check_locations(self.subdivisions, self.countries, self.continents)

    def rules(self) -> dict[str, tuple[str, ...]]:
        """Return the permitted regions by location, such as "country DE"."""
        rules: Rules = {}
        for kind, codes in self._by_kind().items():
            rules |= {f"{kind} {code}": regions for code, regions in codes.items()}
        if self.unknown:
            rules[UNKNOWN] = self.unknown
        return rules

    def regions_for(self, location: str) -> tuple[str, ...] | None:
        """Return the permitted regions for a result of `classify`, or None if no rule applies."""
        if not location:
            return None
        if location == UNKNOWN:
            return self.unknown
        kind, _, code = location.partition(" ")
        return self._by_kind()[kind][code]

    def _by_kind(self) -> dict[str, Rules]:
        return {
            "subdivision": self.subdivisions,
            "country": self.countries,
            "continent": self.continents,
        }

    def regions_named(self) -> frozenset[str]:
        return frozenset(name for regions in self.rules().values() for name in regions)

    def classify(self, network: ClientNetwork, regions: tuple[Region, ...]) -> str:
        """Return the most specific key of `rules` that matches the client, or ""."""
        location = network.location
        if location is not None:
            subdivision = f"{location.country}-{location.subdivision}"
            if subdivision in self.subdivisions:
                return f"subdivision {subdivision}"
            if location.country in self.countries:
                return f"country {location.country}"
            if location.continent in self.continents:
                return f"continent {location.continent}"
            if location.country:
                return ""
        return UNKNOWN if self.unknown else ""

    def apply(
        self, candidates: tuple[Candidate, ...], view: Hashable, client: Client
    ) -> PolicyResult:
        """Only add notes: the engine has already removed the regions outside the fence."""
        reason = f"permitted for {view}" if view else "no rule for this client"
        notes = tuple(
            Note("fence", candidate.region.name, kept=True, reason=reason)
            for candidate in candidates
        )
        return PolicyResult(candidates, notes)
