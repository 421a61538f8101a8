"""Reading certificates, checked against openssl, and the messages for those that are refused."""

import subprocess
import time

import pytest

from gslb.errors import TlsError
from gslb.http.tls import certificates
from gslb.http.tls.certificates import expired, parse_pair
from tests.support.tls.certificates import Authority


@pytest.fixture(scope="module")
def authority(tmp_path_factory):
    return Authority(tmp_path_factory.mktemp("keys"))


def facts(certificate, key, passphrase):
    return parse_pair(certificate, key, passphrase or b"").material.facts


def read(issued):
    return issued.certificate.read_bytes(), issued.key.read_bytes()


@pytest.mark.needs("openssl")
@pytest.mark.parametrize("kind", ["ec", "rsa"])
def test_the_facts_are_those_that_openssl_reads(authority, kind):
    issued = authority.issue("www.example.com", "*.example.com", "192.0.2.1", kind=kind)
    certificate_facts = facts(*read(issued), None)
    assert certificate_facts.names == ("www.example.com", "*.example.com", "192.0.2.1")
    openssl = subprocess.run(
        [
            "openssl",
            "x509",
            "-noout",
            "-enddate",
            "-dateopt",
            "iso_8601",
            "-in",
            issued.certificate,
        ],
        capture_output=True,
        text=True,
        check=True,
    ).stdout
    assert (
        openssl
        == f"notAfter={time.strftime('%Y-%m-%d %H:%M:%SZ', time.gmtime(certificate_facts.expires))}\n"
    )


def test_the_common_name_stands_in_where_there_are_no_others(authority):
    assert facts(*read(authority.issue(common_name="old.example.com")), None).names == (
        "old.example.com",
    )


def test_a_key_with_a_passphrase(authority):
    certificate, key = read(authority.issue("a.example.com", passphrase="open sesame"))
    assert facts(certificate, key, b"open sesame").names == ("a.example.com",)
    with pytest.raises(TlsError, match="is encrypted") as missing:
        facts(certificate, key, None)
    assert missing.value.part == "key" and "passphrase_file" in missing.value.remedy
    with pytest.raises(TlsError, match="does not decrypt the key") as refused:
        facts(certificate, key, b"wrong")
    assert refused.value.part == "passphrase_file"


def test_a_passphrase_for_a_key_that_has_none_does_no_harm(authority):
    assert facts(*read(authority.issue("a.example.com")), b"needless").names == ("a.example.com",)


@pytest.mark.parametrize(
    ("spoil", "part", "message"),
    [
        (lambda c, k, o: (b"", k), "certificate", "is empty"),
        (lambda c, k, o: (k, k), "certificate", "contains no certificate"),
        (lambda c, k, o: (c[:100] + b"!!!" + c[103:], k), "certificate", "can't be read"),
        (lambda c, k, o: (c, c), "key", "contains no private key"),
        (lambda c, k, o: (c, k[:60] + b"!!!" + k[63:]), "key", "can't be read"),
        (lambda c, k, o: (c, o), "key", "is not the key of its certificate"),
    ],
)
def test_unusable_certificate_or_key_is_rejected_with_remedy(authority, spoil, part, message):
    certificate, key = read(authority.issue("a.example.com"))
    other = authority.issue("a.example.com").key.read_bytes()
    with pytest.raises(TlsError, match=message) as refused:
        facts(*spoil(certificate, key, other), None)
    assert refused.value.part == part and refused.value.remedy


def test_an_expired_certificate_is_read_but_reported(authority):
    certificate_facts = facts(*read(authority.issue("a.example.com", days=-3)), None)
    late = expired(certificate_facts, time.time())
    assert late is not None and "expired on" in str(late)
    assert expired(certificate_facts, certificate_facts.expires - 1) is None
    early = expired(certificate_facts, certificate_facts.not_before - 1)
    assert early is not None and "not valid before" in str(early)


def test_the_length_of_a_chain_is_limited(authority):
    issued = [read(authority.issue("a.example.com")) for _ in range(certificates.CHAIN_MAX + 1)]
    chain = [certificate for certificate, _ in issued]
    assert facts(b"".join(chain[:-1]), issued[0][1], None).names == ("a.example.com",)
    with pytest.raises(TlsError, match="holds 17 certificates"):
        facts(b"".join(chain), issued[0][1], None)
