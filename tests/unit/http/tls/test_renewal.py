"""Comparing a certificate with its predecessor. The watcher's tests have the kinds of chains."""

import time
from datetime import UTC, datetime

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ed25519, padding, rsa
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.x509.name import _ASN1Type

from gslb.http.tls import renewal
from gslb.http.tls.certificates import parse_pair
from gslb.http.tls.renewal import RenewalCheck
from tests.support.tls.certificates import Authority


@pytest.fixture
def root(tmp_path):
    return Authority(tmp_path / "root", "root")


@pytest.fixture
def issuer(tmp_path, root):
    return Authority(tmp_path / "issuer", "issuer", root)


def issue(issuer, chain):
    issued = issuer.issue("www.example.com")
    return parse_pair(issued.certificate.read_bytes() + chain, issued.key.read_bytes()).material


def test_an_issuer_that_is_trusted_itself_needs_no_place_in_the_chain(root, issuer):
    old, new = issue(issuer, issuer.file.read_bytes()), issue(issuer, b"")
    assert RenewalCheck(time.time(), issuer.file.read_bytes()).error(old, new) is None
    assert RenewalCheck(time.time(), root.file.read_bytes()).error(old, new) is not None


def test_a_chain_that_is_broken_itself_holds_nothing_back(root, issuer):
    old = issue(issuer, root.cross_sign(issuer, days=-3))
    assert RenewalCheck(time.time()).error(old, issue(issuer, b"")) is None


def test_many_certificates_with_the_same_issuers_are_verified_once(issuer, monkeypatch):
    calls = []
    verify = renewal.verification_error
    monkeypatch.setattr(
        renewal, "verification_error", lambda *args: calls.append(args) or verify(*args)
    )
    check = RenewalCheck(time.time())
    for _ in range(10):
        assert check.error(issue(issuer, issuer.file.read_bytes()), issue(issuer, b""))
    assert len(calls) == 2


@pytest.mark.parametrize(
    "has_root", [True, False], ids=["root in the file", "root not in the file"]
)
def test_the_root_of_the_old_chain_may_sign_a_renewal_itself(tmp_path, has_root):
    root = Authority(tmp_path / "root", "root", organization="Example")
    issuer = Authority(tmp_path / "issuer", "issuer", root, organization="Example")
    old = issue(issuer, issuer.file.read_bytes() + root.file.read_bytes() * has_root)
    check = RenewalCheck(time.time())
    assert check.error(old, issue(root, b"")) is None
    namesake = Authority(tmp_path / "namesake", "root", organization="Example")
    assert check.error(old, issue(namesake, b"")) is not None


def test_an_upper_intermediate_of_the_old_chain_is_no_root(tmp_path, root):
    upper = Authority(tmp_path / "upper", "upper", root, organization="Example")
    issuer = Authority(tmp_path / "issuer", "issuer", upper, organization="Example")
    old = issue(issuer, issuer.file.read_bytes() + upper.file.read_bytes())
    assert "lacks the intermediate" in str(RenewalCheck(time.time()).error(old, issue(upper, b"")))


@pytest.mark.parametrize("spelling", ["next issuer", "Next  Issuer"])
def test_the_issuer_of_a_renewal_may_be_spelled_with_another_string_type(tmp_path, root, spelling):
    issuer = Authority(tmp_path / "issuer", "issuer", root, organization="Example")
    sibling = Authority(tmp_path / "next", "next issuer", root, organization="Example")
    organization, common = sibling._name
    sibling._name = x509.Name(
        [organization, x509.NameAttribute(common.oid, spelling, _ASN1Type.PrintableString)]
    )
    old, check = issue(issuer, issuer.file.read_bytes()), RenewalCheck(time.time())
    new = issue(sibling, sibling.file.read_bytes())
    assert check.error(old, new) is None
    assert "lacks the intermediate" in str(check.error(new, issue(sibling, b"")))


@pytest.mark.parametrize("kind", ["RSA", "RSA-PSS", "Ed25519"])
def test_signatures_of_other_kinds_are_verified(kind):
    def self_signed():
        is_rsa = kind != "Ed25519"
        key = (
            rsa.generate_private_key(65537, 2048)
            if is_rsa
            else ed25519.Ed25519PrivateKey.generate()
        )
        name, now = x509.Name.from_rfc4514_string("CN=root"), datetime.now(UTC)
        builder = x509.CertificateBuilder().subject_name(name).issuer_name(name).serial_number(1)
        builder = builder.public_key(key.public_key()).not_valid_before(now).not_valid_after(now)
        pss = padding.PSS(padding.MGF1(SHA256()), 32) if kind == "RSA-PSS" else None
        return builder.sign(key, SHA256() if is_rsa else None, rsa_padding=pss)

    one, other = self_signed(), self_signed()
    assert renewal._has_signed(one, one)
    assert not renewal._has_signed(other, one)


def test_a_new_root_of_the_same_organization_must_be_in_the_file(tmp_path, root):
    issuer = Authority(tmp_path / "issuer", "issuer", root, organization="Example")
    new_root = Authority(tmp_path / "new", "new root", organization="Example")
    old, check = issue(issuer, issuer.file.read_bytes()), RenewalCheck(time.time())
    assert "If that issuer is a root, append it" in check.error(old, issue(new_root, b"")).remedy
    assert check.error(old, issue(new_root, new_root.file.read_bytes())) is None
