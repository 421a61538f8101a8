"""Certificates that expire soon, or have expired, and that gslb doesn't renew itself."""

from collections.abc import Iterable, Iterator
from typing import NamedTuple

from gslb.model.problems import Problem, Subject
from gslb.model.units import rough_duration

DAY_S = 86_400
# `days` is meant for certificates of 90 days and more. A shorter one may have fewer days left even
# when it is new. ACME clients renew it when a half or a third is left, so a quarter is overdue.
USUAL_LIFETIME_MIN_S = 89 * DAY_S
OVERDUE_SHARE = 1 / 4
# Below this lifetime, a ticket may not be read in time, as on a weekend. So a page follows it, but
# late enough for programs that renew only in the last tenth.
SHORT_LIFETIME_S = 10 * DAY_S
SHORT_PAGE_SHARE = 1 / 20
USERS_SHOWN_MAX = 5


class CertificateUse(NamedTuple):
    """One use of a certificate.

    Attributes:
        user: The listener or pool that uses it, or the probed target that presents it.
        left_s: The time until it expires; negative if it has expired.
        lifetime_s: The time from its start to its expiry.
        label: Identifies the certificate.
    """

    user: str
    left_s: float
    lifetime_s: float
    label: str


def expires_soon(left_s: float, lifetime_s: float, days: int) -> bool:
    """Return whether a certificate should have been renewed. `days` is that of the alert rule."""
    is_due = lifetime_s >= USUAL_LIFETIME_MIN_S or left_s < OVERDUE_SHARE * lifetime_s
    return is_due and left_s < days * DAY_S


def describe_expiry(left_s: float) -> str:
    """Return a predicate such as `expires in 20 h`."""
    return f"expires in {rough_duration(left_s)}" if left_s > 0 else "has expired"


def expiring_certificates(uses: Iterable[CertificateUse], days: int) -> Iterator[Problem]:
    """Report each certificate that `expires_soon`. It pages at expiry, or before if it is short."""
    by_label: dict[str, list[CertificateUse]] = {}
    for use in uses:
        if expires_soon(use.left_s, use.lifetime_s, days):
            by_label.setdefault(use.label, []).append(use)
    for label, expiring in by_label.items():
        users = ", ".join(use.user for use in expiring[:USERS_SHOWN_MAX])
        if len(expiring) > USERS_SHOWN_MAX:
            users += " …"
        first = min(expiring, key=lambda use: use.left_s)
        is_short = first.lifetime_s < SHORT_LIFETIME_S
        pages = first.left_s <= (SHORT_PAGE_SHARE * first.lifetime_s if is_short else 0)
        yield Problem(
            "certificate_renewal",
            Subject(aspect=label),
            f"The certificate {label} {describe_expiry(first.left_s)}",
            (f"used by {users}",),
            "page" if pages else None,
        )
