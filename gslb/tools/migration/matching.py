"""Finds the configured region to which a record's addresses belong, or the user's choice."""

from collections.abc import Callable, Iterable, Mapping, Sequence

from gslb.common.patterns import wildcard_matcher
from gslb.errors import GslbError, UnknownName
from gslb.http.client_address import parse_address
from gslb.model import Location, Record
from gslb.model.units import is_address
from gslb.tools.init.layout import parse_location
from gslb.tools.migration.notes import ImportNotes

Targets = tuple[str, ...]  # addresses or host names


class RegionMatcher:
    """Matches the targets of records to the regions that a folder has.

    Args:
        configured: What DNS answers for each region.
        chosen: The values of the option --region.
        new: The values of the option --new-region.

    Raises:
        GslbError: If a value is invalid.
    """

    def __init__(
        self, configured: Mapping[str, Targets], chosen: Iterable[str] = (), new: Iterable[str] = ()
    ) -> None:
        self._configured = {name: _canonical(targets) for name, targets in configured.items()}
        self._chosen: list[tuple[Callable[[Targets], bool], str]] = []
        for text in chosen:
            pattern, _, region = text.partition("=")
            if not region:
                raise GslbError(f"--region {text!r}: write it as 192.0.2.80=eu-west")
            if region not in configured:
                raise UnknownName("region", region, configured)
            self._chosen.append((_matcher(pattern), region))
        self._new = [
            (_matcher(pattern), parse_location(place) if place else None)
            for pattern, _, place in (text.partition("=") for text in new)
        ]

    def chosen(self, targets: Targets) -> str | None:
        """Return the region that the user has named in place of these targets."""
        return next((region for matches, region in self._chosen if matches(targets)), None)

    def owners(self, targets: Targets) -> list[str]:
        """Return the regions that have these targets, or these addresses among others."""
        wanted = _canonical(targets)
        can_be_part = all(map(is_address, targets))  # a service's `addresses` has no host names
        return [
            name
            for name, own in self._configured.items()
            if wanted == own or (can_be_part and wanted < own)
        ]

    def is_whole(self, region: str, targets: Targets) -> bool:
        """Return whether these are all the targets of a region."""
        return _canonical(targets) == self._configured[region]

    def location(self, targets: Targets) -> Location | None:
        """Return the location that the user has named for a new region with these targets."""
        return next((place for matches, place in self._new if place and matches(targets)), None)

    def note_ordinary_records(self, records: Iterable[Record], notes: ImportNotes) -> None:
        """Add a note for each name that leads to a region, but has no routing policy."""
        regions = {target: name for name, own in self._configured.items() for target in own}
        for record in records:
            region = regions.get(record.data.removesuffix("."))
            if region and record.type in {"A", "AAAA", "CNAME", "ALIAS"}:
                notes.add(
                    f"it leads to {region}, but stays an ordinary record. For failover, routes and "
                    "an automatic certificate, replace it with a service",
                    record.owner,
                )

    def refuse_undecided(self, unmatched: Mapping[Targets, Sequence[str]]) -> None:
        """Raise `GslbError` unless each of these targets may become a new region.

        Such a target may be another site, or the old address of one that is configured. Only the
        user knows which. The values of `unmatched` are the names that have the targets.
        """
        lines = []
        for targets, names in unmatched.items():
            if self._configured and not any(matches(targets) for matches, _ in self._new):
                others = f" and {len(names) - 1} more" if names[1:] else ""
                owners = " and ".join(self.owners(targets)) or "no region"
                lines.append(f"  {', '.join(targets)} (of {names[0]}{others}) is in {owners}\n")
        if lines:
            raise GslbError(
                f"nothing was written, since these targets need a region:\n{''.join(lines)}"
                "To answer with a region's addresses instead, add --region TARGET=REGION; there are "
                f"{', '.join(self._configured)}. If it is another site, add --new-region TARGET=CITY"
            )


def _canonical(targets: Iterable[str]) -> frozenset[str]:
    return frozenset(str(parse_address(target) or target) for target in targets)


def _matcher(pattern: str) -> Callable[[Targets], bool]:
    """Return a test for whether a pattern matches any of a record's targets."""
    [text] = _canonical([pattern.lower().removesuffix(".")])
    try:
        matches = wildcard_matcher(text)
    except ValueError as error:
        raise GslbError(f"{pattern!r} is not a target: {error}") from None
    return lambda targets: any(map(matches, _canonical(targets)))
