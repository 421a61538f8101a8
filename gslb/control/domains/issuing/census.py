"""Counts the domains by state, and finds the certificates that run out through our fault."""

from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, field

from gslb.common.text import counted
from gslb.control.certificates.acme.problems import TICKET_SHARE, is_urgent
from gslb.control.certificates.problems import describe_expiry
from gslb.control.domains.models import Domain
from gslb.control.domains.progress import OTHER, QUEUED, DomainProgress, DomainState, state_of
from gslb.model.problems import Problem, Subject


@dataclass(slots=True)
class DomainCensus:
    """The result of one pass through all domains.

    Attributes:
        states: The number of domains, by service and state.
        pending: The same for the certificates that are missing or due, including renewals.
        overdue: The number of certificates that we should have renewed by now.
        first: The time that is left of the first to expire, and its name.
        pages: Whether one of them is about to expire.
    """

    states: Counter[tuple[str, str]] = field(default_factory=Counter)
    pending: Counter[tuple[str, DomainState | None]] = field(default_factory=Counter)
    overdue: int = 0
    first: tuple[float, str] | None = None
    pages: bool = False

    def add(
        self, domain: Domain, progress: DomainProgress, unix_s: float, *, is_unreached: bool = False
    ) -> None:
        """Count a domain that doesn't conflict with the configuration.

        If the CA refuses its name, the cause is taken to be the customer's, even if our check has
        passed. But not if its service `is_unreached` for other customers, too.
        """
        self.states[domain.service, state_of(domain, progress, unix_s)[0]] += 1
        self.pending[domain.service, progress.pending] += 1
        certificate = domain.certificate
        if certificate is None or progress.pending is DomainState.WAITING:
            return
        if progress.pending is DomainState.FAILED and progress.delay != OTHER and not is_unreached:
            return
        left_s = certificate.expires - unix_s
        if left_s <= 0 and progress.delay == QUEUED:  # it has expired while its customer was away
            return
        lifetime_s = certificate.expires - certificate.not_before
        if left_s < TICKET_SHARE * lifetime_s:
            self.overdue += 1
            self.first = min(self.first or (left_s, domain.name), (left_s, domain.name))
            self.pages |= is_urgent(left_s, lifetime_s)

    def problems(self) -> Iterator[Problem]:
        """Yield one problem for all certificates that run out."""
        if self.first is not None:
            left_s, name = self.first
            yield Problem(
                "certificate_renewal",
                Subject(aspect="domain renewals"),
                f"{counted(self.overdue, 'certificate')} of customers' domains should have been renewed",
                (f"that of {name} {describe_expiry(left_s)}", "`gslb domains` has the reasons"),
                "page" if self.pages else None,
            )
