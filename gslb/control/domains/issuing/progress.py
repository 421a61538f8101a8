"""How far a domain is from its next certificate, which all edges share and store."""

from dataclasses import dataclass
from enum import StrEnum

from gslb.control.domains.models import Domain


class DomainState(StrEnum):
    """What a domain's owner is told."""

    WAITING = "waiting"  # its DNS doesn't lead to the service, or forbids the CA
    ORDERING = "ordering"  # it does, and the certificate is queued or on its way
    FAILED = "failed"  # the CA has refused, and will be asked again
    ACTIVE = "active"  # it has a valid certificate


@dataclass(frozen=True, slots=True)
class DomainProgress:
    """The result of the last check or order."""

    reason: str = ""


def state_of(domain: Domain, progress: DomainProgress, unix_s: float) -> tuple[DomainState, str]:
    """Return the state of a domain, and its reason in words for the customer."""
    if domain.certificate is not None and unix_s < domain.certificate.expires:
        return DomainState.ACTIVE, progress.reason
    return DomainState.WAITING, progress.reason or f"add a CNAME to {domain.service}"
