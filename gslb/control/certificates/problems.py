"""Certificates that expire soon, or have expired."""

from collections.abc import Iterable, Iterator
from typing import NamedTuple

from gslb.model.problems import Problem, Subject

DAY_S = 86_400
USERS_SHOWN_MAX = 5


class CertificateUse(NamedTuple):
    """One use of a certificate.

    Attributes:
        user: The listener or pool that uses it, or the probed target that presents it.
        left_s: The time until it expires; negative if it has expired.
        label: Identifies the certificate.
    """

    user: str
    left_s: float
    label: str


def expiring_certificates(uses: Iterable[CertificateUse], days: int) -> Iterator[Problem]:
    """Report each certificate that expires in fewer than `days`. One that has expired pages."""
    by_label: dict[str, list[CertificateUse]] = {}
    for use in uses:
        if use.left_s < days * DAY_S:
            by_label.setdefault(use.label, []).append(use)
    for label, expiring in by_label.items():
        users = ", ".join(use.user for use in expiring[:USERS_SHOWN_MAX])
        if len(expiring) > USERS_SHOWN_MAX:
            users += " …"
        days_left = expiring[-1].left_s / DAY_S
        details = (f"used by {users}",)
        if days_left > 0:
            headline = f"The certificate {label} expires in {days_left:.1f} days"
            yield Problem("certificate_renewal", Subject(aspect=label), headline, details)
        else:
            headline = f"The certificate {label} has expired"
            yield Problem("certificate_renewal", Subject(aspect=label), headline, details, "page")
