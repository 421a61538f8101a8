"""Which previous certificates stay in use."""

import pytest

from gslb.config.compile.certificate_names import AutomaticName
from gslb.control.certificates.acme.interim import interim_certificates
from gslb.control.certificates.acme.models import CertificateChain, HeldCertificate
from gslb.http.tls.material import CertificateInfo

NAMES = {
    name: AutomaticName(name, frozenset(), False, "", "", (name,))
    for name in ("www.a.test", "*.b.test")
}


@pytest.mark.parametrize(
    ("hosts", "expires", "expected"),
    [
        (("WWW.a.test", "other.a.test"), 2, {"www.a.test": ("www.a.test",)}),
        (("*.a.test",), 2, {"www.a.test": ("www.a.test",)}),
        (("x.b.test", "x.y.b.test"), 2, {"*.b.test": ("x.b.test",)}),
        (("www.a.test",), 0, {}),
    ],
)
def test_a_valid_certificate_stays_for_the_hosts_of_a_name(hosts, expires, expected):
    held = HeldCertificate(CertificateChain("", 0, "", ""), "", CertificateInfo(hosts, 0, expires))
    found = interim_certificates(NAMES, [held], now=1)
    assert {name: one.info.names for name, [one] in found.items()} == expected
