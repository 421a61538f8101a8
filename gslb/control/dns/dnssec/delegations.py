"""Notices when a zone's delegation gets worse, from the answers to the queries for DS records.

A zone may be served long before it is delegated, and many delegations have a harmless flaw. So a zone
is watched only once its parent has led resolvers to us, and the flaws of that time are tolerated
until they are corrected. So are those that come with a change of the zone's `nameservers`, which the
parent can only follow later.
"""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass

from gslb.common.resolver.referral import ReferralMismatch, referral_mismatches
from gslb.control.dns.dnssec.models import ParentView
from gslb.model.problems import Problem, Subject

DETAILS_MAX = 3

NameServers = Mapping[str, tuple[str, ...]]


@dataclass(frozen=True, slots=True)
class KnownDelegation:
    """A delegation that has worked: the configured name servers, and the tolerated mismatches."""

    nameservers: NameServers
    tolerated: tuple[ReferralMismatch, ...]


class DelegationWatch:
    """Compares the parents' answers with earlier ones.

    Attributes:
        known: By zone. It is saved, so that a restart doesn't end a problem.
        problems: By zone.
    """

    def __init__(self) -> None:
        self.known: dict[str, KnownDelegation] = {}
        self.problems: dict[str, Problem] = {}

    def keep_only(self, zones: Collection[str]) -> None:
        for zone in self.known.keys() - zones:
            del self.known[zone]
            self.problems.pop(zone, None)

    def record(self, zone: str, configured: NameServers, views: Sequence[ParentView]) -> None:
        """Take the answers of the parent's servers. Only a fault that all of them have counts."""
        if not views:
            return
        self.problems.pop(zone, None)
        known = self.known.get(zone)
        working = [view for view in views if _leads_to(view, configured)]
        if not working:
            if known is not None:
                headline = f"The parent zone no longer delegates {zone} to its name servers"
                details = _details(_mismatches(views[0], configured))
                self.problems[zone] = Problem(
                    "delegation", Subject(zone=zone), headline, details, "page"
                )
            return

        by_server = [_mismatches(view, configured) for view in working]
        tolerated = set.union(*by_server)
        if known is not None and known.nameservers == configured:
            tolerated.intersection_update(known.tolerated)
        self.known[zone] = KnownDelegation(configured, tuple(sorted(tolerated, key=str)))
        if new := set.intersection(*by_server) - tolerated:
            headline = f"The delegation of {zone} no longer matches its name servers"
            self.problems[zone] = Problem("delegation", Subject(zone=zone), headline, _details(new))


def _leads_to(view: ParentView, configured: NameServers) -> bool:
    """Return whether resolvers find at least one of the configured name servers."""
    own = {address for addresses in configured.values() for address in addresses}
    return any(
        configured.get(host) == () or not own.isdisjoint(addresses)
        for host, addresses in view.addresses(configured).items()
    )


def _mismatches(view: ParentView, configured: NameServers) -> set[ReferralMismatch]:
    return set(referral_mismatches(configured, view.nameservers, view.glue))


def _details(mismatches: Collection[ReferralMismatch]) -> tuple[str, ...]:
    return tuple(sorted(map(str, mismatches))[:DETAILS_MAX])
