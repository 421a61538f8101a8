"""A listener presents the certificates of customers' domains, and parses each only when needed."""

import contextlib
import ssl

import pytest
from cryptography import x509

from gslb.http.customer_domains import CustomerDomains
from gslb.http.tls import contexts
from gslb.http.tls.contexts import TlsTerminator
from gslb.http.tls.loader import read_pair
from gslb.http.tls.material import TlsSecrets
from gslb.model import KeyPair, ListenTls, Plan, Service, Status, World
from gslb.model.domains import DomainRow, PackedDomains
from tests.support.tls.certificates import Authority

APP, SHOP, BLOG, WAITING = "app.example.com", "shop.test", "blog.test", "waiting.test"


def world():
    service = Service(APP, (), (), takes_domains=True)
    return World(Plan("test", 1, {}, {APP: service}, {}), Status())


class DomainListener:
    """A TLS listener with the certificates of APP, SHOP and BLOG, from an intermediate CA."""

    def __init__(self, folder):
        self.root = Authority(folder / "root")
        self._issuer = Authority(folder / "issuer", "issuer", self.root)
        issued = self.root.issue(APP)
        self.pair = KeyPair(str(issued.certificate), str(issued.key))
        own = read_pair(self.pair)
        self.keys = TlsSecrets({self.pair: own}, automatic=(own,))
        self.domains = CustomerDomains()
        self.domains.follow(world())
        rows = self.row(SHOP), self.row(BLOG), DomainRow(WAITING, APP)
        self.domains.replace(b"1", PackedDomains.of(rows))
        self.terminator = TlsTerminator()
        self.use(ListenTls(()))

    def use(self, tls):
        self.terminator.update(tls, self.keys, find_domain=self.domains.certified)

    def row(self, name):
        issued = self._issuer.issue(name)
        pem = issued.key.read_bytes() + issued.certificate.read_bytes()
        return DomainRow(name, APP, pem, self._issuer.file.read_bytes())

    def connect(self, name):
        """Return the server's side of a connection, and the certificate whose chain is valid."""
        trusting = ssl.create_default_context(cafile=self.root.file)
        trusting.check_hostname = False
        up, down = ssl.MemoryBIO(), ssl.MemoryBIO()
        client = trusting.wrap_bio(down, up, server_hostname=name)
        server = self.terminator.context.wrap_bio(up, down, server_side=True)
        for side in client, server, client, server:
            with contextlib.suppress(ssl.SSLWantReadError):
                side.do_handshake()
        return server, x509.load_der_x509_certificate(client.getpeercert(binary_form=True))

    def presented(self, name):
        return self.connect(name)[1].subject.rfc4514_string().removeprefix("CN=")


@pytest.fixture
def listener(tmp_path):
    return DomainListener(tmp_path)


@pytest.fixture
def parsed(monkeypatch):
    """The names of the certificates that OpenSSL gets."""
    names, load_pair = [], contexts.load_pair

    def load(context, material):
        names.append(material.facts.names[0])
        load_pair(context, material)

    monkeypatch.setattr(contexts, "load_pair", load)
    return names


def test_each_domain_gets_its_certificate_and_other_names_the_default(listener):
    names = SHOP, BLOG.upper(), WAITING, "stranger.test", f"www.{SHOP}"
    assert list(map(listener.presented, names)) == [SHOP, BLOG, APP, APP, APP]


def test_a_listener_with_files_presents_no_domain(listener):
    listener.use(ListenTls((listener.pair,)))
    assert listener.presented(SHOP) == APP


def test_a_renewal_costs_one_context_at_the_next_handshake(listener, parsed):
    before = {name: listener.connect(name)[1] for name in (APP, SHOP, BLOG)}
    first_context = listener.terminator.context
    listener.domains.update(b"1", PackedDomains.of([listener.row(SHOP), listener.row(WAITING)]))
    assert [name for name in before if listener.connect(name)[1] != before[name]] == [SHOP]
    assert parsed == [APP, SHOP, BLOG, SHOP]
    assert listener.terminator.context is first_context


def test_a_removed_domain_loses_its_certificate(listener):
    assert listener.presented(SHOP) == SHOP
    listener.domains.update(b"1", PackedDomains.of([DomainRow(SHOP)]))
    assert [listener.presented(SHOP), listener.presented(BLOG)] == [APP, BLOG]


@pytest.mark.parametrize(
    ("server_name", "hosts"),
    [(SHOP, [SHOP, WAITING]), (APP, [APP, WAITING]), (None, [APP, SHOP, BLOG, WAITING])],
)
def test_a_connection_carries_no_host_with_another_certificate(listener, server_name, hosts):
    connection, _ = listener.connect(server_name)
    serves = listener.terminator.serves
    assert [one for one in (APP, SHOP, BLOG, WAITING) if serves(connection, one)] == hosts
