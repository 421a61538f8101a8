"""A certificate that expires soon is one problem, however many use it."""

from gslb.control.certificates.problems import DAY_S, CertificateUse, expiring_certificates


def test_it_is_a_ticket_until_it_has_expired():
    uses = [CertificateUse(f"web-{number}", 2 * DAY_S, "soon") for number in range(6)]
    uses += [CertificateUse("api", -DAY_S, "expired"), CertificateUse("db", 14 * DAY_S, "later")]
    soon, expired = expiring_certificates(uses, days=14)
    assert (soon.subject.name, soon.level) == ("soon", None)
    assert soon.text.endswith("in 2.0 days: used by web-0, web-1, web-2, web-3, web-4 …")
    assert expired.level == "page"
