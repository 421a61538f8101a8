"""The fields of a client certificate. tests/integration has the tests with real handshakes."""

from types import SimpleNamespace

import pytest

from gslb.http.client_certificate import (
    NO_CERTIFICATE,
    forwarded_certificate,
    presented_certificate,
)
from gslb.http.request_head import parse_request


def certificate_of(*subject):
    details = {"subject": [[attribute] for attribute in subject]}
    tls = SimpleNamespace(getpeercert=lambda binary_form=False: b"DER" if binary_form else details)
    return presented_certificate(tls)


@pytest.mark.parametrize(
    ("name", "written"),
    [
        ("alice", b"alice"),
        ("a,CN=admin", rb"a\,CN=admin"),
        ("a\r\nb\0", rb"a\0D\0Ab\00"),
        ("#é ", rb"\#\C3\A9\20"),
    ],
)
def test_a_subject_can_neither_add_attributes_nor_break_the_head(name, written):
    lines = certificate_of(("organizationName", "Example"), ("commonName", name)).lines
    assert lines == b"Client-Cert: :REVS:\r\nClient-Cert-Subject: CN=%b,O=Example\r\n" % written


@pytest.mark.parametrize("subject", [(), (("commonName", " alice "),)])
def test_another_node_accepts_the_fields_also_with_the_names_of_http2(subject):
    certificate = certificate_of(*subject)
    lines = certificate.lines.replace(b"Client-Cert", b"client-cert")
    specials = parse_request(b"GET / HTTP/1.1\r\nHost: a\r\n%b\r\n" % lines).specials
    assert forwarded_certificate(specials, certificate.digest) == certificate
    assert forwarded_certificate(specials, b"") == NO_CERTIFICATE
    assert forwarded_certificate(specials, b"0" * 32) == NO_CERTIFICATE
