"""Automatic certificates that can't be obtained, or that expire soon.

The thresholds are shares of a certificate's lifetime, which may be as short as six days.
"""

from collections.abc import Iterator, Mapping, Sequence

from gslb.common.text import some_names
from gslb.control.certificates.problems import DAY_S, describe_expiry
from gslb.http.tls.material import CertificateInfo
from gslb.model.problems import Problem, Subject

# Renewals begin when a quarter is left, at the latest.
TICKET_SHARE = 1 / 5
PAGE_SHARE = 1 / 6
PAGE_MAX_S = 7 * DAY_S


def failed_orders(errors: Mapping[str, str]) -> Iterator[Problem]:
    """Report the names whose orders fail. Names with the same error are one problem."""
    by_error: dict[str, list[str]] = {}
    for name, error in errors.items():
        by_error.setdefault(error, []).append(name)
    for error, names in by_error.items():
        headline = f"Can't obtain a certificate for {some_names(names)}"
        yield Problem(
            "certificate_renewal", Subject(service=min(names), aspect="order"), headline, (error,)
        )


def refused_account(edge: str, error: str) -> Iterator[Problem]:
    """Report an edge that couldn't renew certificates, even while another one does."""
    if error:
        headline = f"{edge} can't order certificates, because it gets no account at the CA"
        yield Problem(
            "certificate_renewal", Subject(node=edge, aspect="account"), headline, (error,)
        )


def failed_revocations(names: Sequence[str], error: str) -> Iterator[Problem]:
    """Report the leaked certificates that the CA hasn't revoked."""
    if names and error:
        headline = f"Can't revoke the leaked certificate for {some_names(names)}"
        yield Problem(
            "certificate_renewal",
            Subject(service=min(names), aspect="revocation"),
            headline,
            (error,),
        )


def is_overdue(info: CertificateInfo, now: float) -> bool:
    """Return whether an automatic certificate should have been replaced by now."""
    return info.expires - now < TICKET_SHARE * info.lifetime_s


def is_urgent(left_s: float, lifetime_s: float) -> bool:
    """Return whether an automatic certificate that wasn't renewed causes a page."""
    return left_s < min(PAGE_SHARE * lifetime_s, PAGE_MAX_S)


def unrenewed_certificates(in_use: Mapping[str, CertificateInfo], now: float) -> Iterator[Problem]:
    """Report the certificates that should have been replaced. Shortly before expiry, this pages."""
    for name, info in in_use.items():
        if not is_overdue(info, now):
            continue
        left_s = info.expires - now
        expiry = describe_expiry(left_s)
        headline = f"The certificate for {name} wasn't renewed at {{nodes}}, and {expiry}"
        pages = is_urgent(left_s, info.lifetime_s)
        yield Problem(
            "certificate_renewal", Subject(service=name), headline, level="page" if pages else None
        )
