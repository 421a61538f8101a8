"""How far a domain is from its next certificate, which all edges share and store.

Reasons are passed on to customers. So they never repeat the words of the CA or of a resolver, which
may name our nodes, or contain a link that unpauses our account. The log has those words.
"""

import time
from dataclasses import dataclass
from enum import StrEnum
from typing import Annotated

from annotated_types import MaxLen
from pydantic import Strict, StrictBool

from gslb.common.report_fields import Displayed, Row
from gslb.control.certificates.acme import schedule
from gslb.control.certificates.acme.models import Digest, OrderAttempt
from gslb.control.domains.models import Domain
from gslb.model import host_of

OBSTACLE_MAX = 700  # characters: two host names and a sentence

# The causes of a delay that aren't problem types of ACME (RFC 8555 §6.7).
QUEUED = "queued"  # the account's allowance is used up
UNAVAILABLE = "unavailable"  # the CA or our own nodes have failed
OTHER = "other"


class DomainState(StrEnum):
    """What a domain's owner is told."""

    WAITING = "waiting"  # its DNS doesn't lead to the service, or forbids the CA
    ORDERING = "ordering"  # it does, and the certificate is queued or on its way
    FAILED = "failed"  # the CA has refused, and will be asked again
    ACTIVE = "active"  # it has a valid certificate


_UNREACHED = DomainState.FAILED, "the certificate authority didn't reach the service by this name"
_DELAYS = {
    "": (DomainState.ORDERING, "its certificate is being ordered"),
    QUEUED: (DomainState.ORDERING, "it is queued, because the certificate authority limits orders"),
    UNAVAILABLE: (DomainState.ORDERING, "a fault on our side delays its certificate"),
    OTHER: (DomainState.FAILED, "the certificate authority hasn't issued its certificate"),
    "caa": (DomainState.WAITING, "its CAA records don't allow the certificate authority"),
    "dns": (DomainState.WAITING, "the certificate authority can't look up its DNS records"),
    "connection": _UNREACHED,
    "incorrectResponse": _UNREACHED,
    "unauthorized": _UNREACHED,
    "rateLimited": (
        DomainState.FAILED,
        "this name or its domain has reached a limit of the certificate authority",
    ),
    "rejectedIdentifier": (
        DomainState.FAILED,
        "the certificate authority issues no certificates for this name",
    ),
}


@dataclass(frozen=True, slots=True)
class DomainProgress:
    """The result of the last check and of the last order. Only the acting edge writes it.

    Attributes:
        obstacle: What the customer must change, according to the last check; "" if nothing.
        is_due: Whether the last check has found that it needs a certificate.
        delay: Why it hasn't got one: a problem type of ACME, or one of the causes above.
        attempt: Its last order.
        settings: The digest of the section `acme`, to which the attempt belongs.
    """

    obstacle: Annotated[str, Displayed(OBSTACLE_MAX)] = ""
    is_due: StrictBool = False
    delay: Annotated[str, Strict(), MaxLen(32)] = ""
    attempt: Row[OrderAttempt] = OrderAttempt()  # noqa: RUF009 - it is a tuple
    settings: Digest = ""

    @property
    def pending(self) -> DomainState | None:
        """The state of its next certificate; None if it is unchecked, or needs none."""
        if self.obstacle:
            return DomainState.WAITING
        return _DELAYS.get(self.delay, _DELAYS[OTHER])[0] if self.is_due else None

    @property
    def is_refused(self) -> bool:
        """Whether the CA has named a cause that is taken to be the customer's."""
        return self.delay in _DELAYS and self.delay not in {"", QUEUED, UNAVAILABLE, OTHER}


def delay_of(kind: str) -> str:
    """Return `DomainProgress.delay` for the problem type with which the CA has refused a name."""
    return kind if kind and kind in _DELAYS else OTHER


def state_of(domain: Domain, progress: DomainProgress, unix_s: float) -> tuple[DomainState, str]:
    """Return the state of a domain, and its reason in words for the customer.

    An active domain has a reason only if something stands in the way of its renewal.
    """
    reason = progress.obstacle or (_delay_text(progress, unix_s) if progress.is_due else "")
    if domain.certificate is not None and unix_s < domain.certificate.expires:
        if progress.obstacle or (progress.is_due and progress.delay):
            return DomainState.ACTIVE, f"its certificate can't be renewed now: {reason}"
        return DomainState.ACTIVE, ""
    if progress.pending is not None:
        return progress.pending, reason
    if domain.certificate is not None or progress.attempt.version:  # expired, or on its way here
        return _DELAYS[""]
    return DomainState.WAITING, f"add a CNAME to {host_of(domain.service)}"


def _delay_text(progress: DomainProgress, unix_s: float) -> str:
    _, text = _DELAYS.get(progress.delay, _DELAYS[OTHER])
    pause_s = schedule.remaining_pause_s(progress.attempt, unix_s)
    if not progress.delay or pause_s <= 0:
        return text
    at = time.strftime("%Y-%m-%d %H:%M", time.gmtime(unix_s + pause_s))
    return f"{text}; the next attempt is at {at} UTC"
