"""Rules that map clients to regions, shared by several policies."""

import re
from collections.abc import Hashable, Iterable
from typing import Literal, Protocol, runtime_checkable

from gslb.model import Candidate, Note, PolicyResult

CONTINENTS = ("AF", "AN", "AS", "EU", "NA", "OC", "SA")
_COUNTRY = re.compile(r"[A-Z]{2}")
_SUBDIVISION = re.compile(r"[A-Z]{2}-[A-Z0-9]{1,3}")

Rules = dict[str, tuple[str, ...]]
Others = Literal["removed", "last"]  # what happens to the regions that a rule doesn't name
# The rules that match a client, the most specific first. Each is a title for the trace, and the names
# of regions in order of preference.
MatchingRules = Iterable[tuple[str, tuple[str, ...]]]


@runtime_checkable
class RulePolicy(Protocol):
    """A policy in which the operator says which regions a client belongs to."""

    def matching_rules(self, view: Hashable) -> MatchingRules:
        """Return the rules for a client with this result of `classify`."""


def check_locations(
    subdivisions: Iterable[str], countries: Iterable[str], continents: Iterable[str]
) -> None:
    """Validate the codes of locations.

    Raises:
        ValueError: A code can never match a client.
    """
    for code in subdivisions:
        if not _SUBDIVISION.fullmatch(code):
            raise ValueError(
                f"{code!r} is not a subdivision: write country and subdivision in capitals, "
                "as US-CA"
            )
    for code in countries:
        if not _COUNTRY.fullmatch(code):
            raise ValueError(
                f"{code!r} is not a country: write its two-letter ISO 3166-1 code in capitals, "
                "as DE"
            )
    for code in continents:
        if code not in CONTINENTS:
            raise ValueError(f"{code!r} is not a continent; known: {', '.join(CONTINENTS)}")


def apply_rules(
    policy: str,
    rules: MatchingRules,
    candidates: tuple[Candidate, ...],
    others: Others,
) -> PolicyResult:
    """Apply the first rule that names a candidate. If there is none, keep all candidates.

    Args:
        policy: The name of the policy, for the trace.
        rules: The rules that match the client.
        candidates: The regions to choose from.
        others: What happens to the candidates that the rule doesn't name.
    """
    by_name = {candidate.region.name: candidate for candidate in candidates}
    for title, names in rules:
        # dict.fromkeys, because a rule may name a region twice.
        named = {name: by_name[name] for name in dict.fromkeys(names) if name in by_name}
        if not named:
            continue
        ranked = list(named.values())
        notes = []
        for name, candidate in by_name.items():
            if name in named:
                notes.append(Note(policy, name, kept=True, reason=f"{title} lists it"))
            elif others == "last":
                ranked.append(candidate)
                notes.append(
                    Note(policy, name, kept=True, reason=f"{title} does not list it: last")
                )
            else:
                notes.append(Note(policy, name, kept=False, reason=f"{title} does not list it"))
        return PolicyResult(tuple(ranked), tuple(notes))
    reason = "no region of this client's rules is available, so any region may serve it"
    return PolicyResult(
        candidates, tuple(Note(policy, name, kept=True, reason=reason) for name in by_name)
    )
