"""A new configuration that leaves a host without its certificate needs confirmation."""

from dataclasses import replace

from cryptography import x509

from gslb.control.certificates.changes import https_hosts, lost_certificates
from gslb.model import KeyPair, Listener, ListenTls, Location, Plan, Region, Service
from tests.support.tls.certificates import CLIENT_AUTH, Authority


def plan(
    *issued, services=("www.example.com", "api.example.com"), url="http://127.0.0.1", aliases=()
):
    pairs = tuple(
        KeyPair(str(certificate.certificate), str(certificate.key)) for certificate in issued
    )
    listener = Listener("127.0.0.1:8443", tls=ListenTls(pairs) if pairs else None)
    region = Region("eu", Location(0, 0), (), (), url)
    return Plan(
        "test",
        1,
        {"eu": region},
        {name: Service(name, (region,), ()) for name in services},
        {},
        aliases=dict.fromkeys(aliases, "www.example.com"),
        listeners=(listener,),
    )


def found(old, new):
    return [finding.name for finding in lost_certificates(old, new)]


def test_a_host_keeps_its_certificate_and_gets_no_expired_one(tmp_path):
    authority = Authority(tmp_path)
    both = authority.issue("www.example.com", "api.example.com")
    www = authority.issue("www.example.com")
    api = authority.issue("*.example.com")
    late = authority.issue("api.example.com", days=-1)
    assert not found(plan(both), plan(www, api))
    # it is gone anyway
    assert not found(plan(both), plan(www, services=("www.example.com",)))
    assert not found(plan(), plan(www))
    assert found(plan(both), plan(www)) == ["no-certificate/api.example.com"]
    assert found(plan(both), plan()) == [
        "no-certificate/api.example.com",
        "no-certificate/www.example.com",
    ]
    expiry = x509.load_pem_x509_certificate(late.certificate.read_bytes()).not_valid_after_utc
    [finding] = lost_certificates(plan(both), plan(www, late))
    assert finding.name.startswith("expired-certificate/")
    assert finding.text.startswith(f"{late.certificate} expired on {expiry:%Y-%m-%d}")


def test_a_listener_gets_no_certificate_that_is_only_for_clients(tmp_path):
    authority = Authority(tmp_path)
    old = plan(authority.issue("*.example.com"))
    [finding] = lost_certificates(old, plan(authority.issue("*.example.com", usages=[CLIENT_AUTH])))
    assert finding.name == "no-certificate/2.pem"
    assert "serverAuth" in finding.text


def test_the_hosts_of_https_urls_count():
    assert https_hosts(plan(services=(), url="https://eu.example.com")) == {"eu.example.com"}


def test_an_address_keeps_its_place_in_the_first_certificate(tmp_path):
    authority = Authority(tmp_path)
    address, names = authority.issue("2001:db8::1"), authority.issue("*.example.com")
    url = "https://[2001:db8::1]"
    old = plan(address, names, url=url)
    assert found(old, plan(names, address, url=url)) == ["no-certificate/2001:db8::1"]


def test_a_public_name_keeps_its_certificate(tmp_path):
    authority = Authority(tmp_path)
    aliases = ["www.shop.test"]
    both = authority.issue("www.example.com", *aliases)
    single = authority.issue("www.example.com")
    [finding] = lost_certificates(plan(both, aliases=aliases), plan(single, aliases=aliases))
    assert finding.text == "www.shop.test: no longer has a certificate for HTTPS"
    assert https_hosts(plan(services=())) == set()


def test_only_a_listener_that_changes_to_auto_may_lose_its_files(tmp_path):
    authority = Authority(tmp_path)
    old = plan(authority.issue("www.example.com", "api.example.com"))
    new = plan(authority.issue("www.example.com"))
    new = replace(new, listeners=(*new.listeners, Listener("127.0.0.1:443", tls=ListenTls(()))))
    assert found(old, new) == ["no-certificate/api.example.com"]

    new = replace(new, listeners=(Listener("127.0.0.1:8443", tls=ListenTls(())),))
    assert not found(old, new)
