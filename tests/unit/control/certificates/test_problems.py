"""A certificate that expires soon is one problem, however many use it."""

import pytest

from gslb.control.certificates.problems import DAY_S, CertificateUse, expiring_certificates

YEAR_S = 365 * DAY_S


@pytest.mark.parametrize(
    ("lifetime_days", "left_days", "days", "levels"),
    [
        (6, 6, 14, []),
        (6, 1.9, 14, []),
        (6, 1.4, 14, [None]),
        (6, 1.4, 1, []),
        (6, 0.5, 14, [None]),
        (6, 0.25, 14, ["page"]),
        (1, 0.33, 14, []),
        (45, 13, 14, []),
        (45, 11, 14, [None]),
        (45, 0.1, 14, [None]),
        (90, 15, 14, []),
        (90, 13, 14, [None]),
        (90, 29, 30, [None]),
        (90, 0, 14, ["page"]),
    ],
)
def test_a_certificate_is_judged_by_its_own_lifetime(lifetime_days, left_days, days, levels):
    use = CertificateUse("web", left_days * DAY_S, lifetime_days * DAY_S - 1, "www")
    assert [problem.level for problem in expiring_certificates([use], days)] == levels


def test_an_expiring_certificate_is_a_ticket_until_it_has_expired():
    uses = [CertificateUse(f"web-{number}", 2 * DAY_S, YEAR_S, "soon") for number in range(6)]
    uses += [
        CertificateUse("api", -DAY_S, YEAR_S, "expired"),
        CertificateUse("db", 14 * DAY_S, YEAR_S, "later"),
    ]
    soon, expired = expiring_certificates(uses, days=14)
    assert (soon.subject.name, soon.level) == ("soon", None)
    assert soon.text.endswith("in 2 days: used by web-0, web-1, web-2, web-3, web-4 …")
    assert expired.level == "page"
