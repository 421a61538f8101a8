"""A new configuration that leaves a host without its certificate needs confirmation."""

from types import SimpleNamespace

import pytest
from cryptography import x509

from gslb.control.certificates.changes import https_hosts, refuse_lost_certificates
from gslb.errors import ConfigError
from gslb.model import KeyPair, Listener, ListenTls
from tests.support.certificates import Authority


def plan(
    *issued, services=("www.example.com", "api.example.com"), url="http://127.0.0.1", aliases=()
):
    pairs = tuple(
        KeyPair(str(certificate.certificate), str(certificate.key)) for certificate in issued
    )
    listener = Listener("127.0.0.1:8443", tls=ListenTls(pairs) if pairs else None)
    return SimpleNamespace(
        listeners=(listener,),
        services=dict.fromkeys(services),
        aliases=dict.fromkeys(aliases),
        regions={"eu": SimpleNamespace(url=url)},
    )


def test_a_host_keeps_its_certificate_and_gets_no_expired_one(tmp_path):
    authority = Authority(tmp_path)
    both = authority.issue("www.example.com", "api.example.com")
    www = authority.issue("www.example.com")
    api = authority.issue("*.example.com")
    late = authority.issue("api.example.com", days=-1)
    refuse_lost_certificates(plan(both), plan(www, api), tmp_path)
    # it is gone anyway
    refuse_lost_certificates(plan(both), plan(www, services=("www.example.com",)), tmp_path)
    refuse_lost_certificates(plan(), plan(www), tmp_path)
    expiry = x509.load_pem_x509_certificate(late.certificate.read_bytes()).not_valid_after_utc
    lost = "no longer has a certificate for HTTPS"
    for new, expected in (
        (plan(www), {("api.example.com", lost)}),
        (plan(), {("api.example.com", lost), ("www.example.com", lost)}),
        (plan(www, late), {("", f"{late.certificate} expired on {expiry:%Y-%m-%d}")}),
    ):
        with pytest.raises(ConfigError) as refused:
            refuse_lost_certificates(plan(both), new, tmp_path)
        *problems, _conclusion = refused.value.problems
        assert {(problem.path, problem.message) for problem in problems} == expected
        assert "gslb reload --accept" in refused.value.summary


def test_the_hosts_of_https_urls_count():
    assert https_hosts(plan(services=(), url="https://eu.example.com")) == {"eu.example.com"}


def test_a_public_name_keeps_its_certificate(tmp_path):
    authority = Authority(tmp_path)
    aliases = ["www.shop.test"]
    both = authority.issue("www.example.com", *aliases)
    single = authority.issue("www.example.com")
    with pytest.raises(ConfigError, match=r"www\.shop\.test: no longer has a certificate"):
        refuse_lost_certificates(
            plan(both, aliases=aliases), plan(single, aliases=aliases), tmp_path
        )
    assert https_hosts(plan(services=())) == set()


def test_only_a_listener_that_changes_to_auto_may_lose_its_files(tmp_path):
    authority = Authority(tmp_path)
    old = plan(authority.issue("www.example.com", "api.example.com"))
    new = plan(authority.issue("www.example.com"))
    new.listeners += (Listener("127.0.0.1:443", tls=ListenTls(())),)
    with pytest.raises(ConfigError, match=r"api\.example\.com: no longer has a certificate"):
        refuse_lost_certificates(old, new, tmp_path)

    new.listeners = (Listener("127.0.0.1:8443", tls=ListenTls(())),)
    refuse_lost_certificates(old, new, tmp_path)
