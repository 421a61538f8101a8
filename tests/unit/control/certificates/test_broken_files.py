"""A broken file never replaces a working one, and a valid one is never held back."""

import time
from dataclasses import replace

import pytest

from gslb.control.certificates import component
from gslb.control.certificates.component import CertificateWatcher, files_in_use
from gslb.control.certificates.outbound import OutboundWatcher
from gslb.http.tls.outbound import tls_context
from gslb.model import KeyPair, Listener, ListenTls
from tests.support.tls.certificates import Authority

HOST = "www.example.com"
DAY_S = 86_400


class Node:
    """A watcher of one listener, whose certificate has two intermediate ones."""

    def __init__(self, new_node, folder, *, knows_root):
        self.folder = folder
        self.root = Authority(folder / "root", "root")
        self.upper = Authority(folder / "upper", "upper", self.root)
        self.issuer = Authority(folder / "issuer", "issuer", self.upper, "Trust")
        self.chain = pem(self.issuer, self.upper)
        self.pair = KeyPair(str(folder / "site.pem"), str(folder / "site.key"))
        self.first = self.install(self.chain, days=30)
        self.clients = folder / "clients.pem"
        self.clients.write_bytes(self.chain)

        probe = {"ca": str(self.root.file)} if knows_root else {}
        self.plans = new_node(probe=probe).plans
        tls = ListenTls((self.pair,), client_ca=str(self.clients))
        self.plan = replace(self.plans.plan, listeners=(Listener("127.0.0.1:8443", tls=tls),))
        self.start()

    def start(self, inherited=None):
        self.watcher = CertificateWatcher("edge-1", self.plans, (), (), inherited)
        self.watcher.configure(self.plan)

    def install(self, issuers, authority=None, days=90, public=False):
        """Write a new certificate and its key, and return the leaf."""
        issued = (authority or self.issuer).issue(HOST, days=days, public=public)
        leaf = issued.certificate.read_bytes()
        issued.certificate.write_bytes(leaf + issuers)
        issued.certificate.replace(self.pair.certificate)
        issued.key.replace(self.pair.key)
        return leaf

    def check(self):
        self.watcher._reload_changed()
        return " ".join(self.watcher.errors.values())

    def serves(self, leaf):
        return self.watcher.keys.pairs[self.pair].certificate.startswith(leaf)

    def trusted(self, path):
        return self.watcher.keys.authorities[str(path)]


def pem(*authorities):
    return b"".join(authority.file.read_bytes() for authority in authorities)


@pytest.fixture(params=[True, False], ids=["known root", "unknown root"])
def any_node(new_node, tmp_path, request):
    return Node(new_node, tmp_path, knows_root=request.param)


@pytest.fixture
def node(new_node, tmp_path):
    return Node(new_node, tmp_path, knows_root=True)


@pytest.fixture
def wait(monkeypatch):
    monkeypatch.setattr(component, "RETRY_INTERVAL_S", 0)
    now = time.time()
    return lambda days: monkeypatch.setattr(time, "time", lambda: now + days * DAY_S)


BROKEN = {
    "no intermediate": (lambda n: b"", "lacks the intermediate certificate 'CN=issuer,O=Trust'"),
    "another intermediate": (lambda n: pem(n.upper), "lacks the intermediate"),
    "a namesake": (lambda n: pem(Authority(n.folder, "issuer", n.upper), n.upper), "lacks the"),
    "expired": (lambda n: n.upper.cross_sign(n.issuer, -3) + pem(n.upper), "is valid only from"),
    "cut off": (lambda n: n.chain[:300], "is cut off"),
}


@pytest.mark.parametrize(("issuers", "cause"), BROKEN.values(), ids=BROKEN)
def test_a_broken_chain_is_refused_until_it_is_repaired(any_node, issuers, cause):
    node = any_node
    node.install(issuers(node))
    assert cause in node.check()
    assert node.serves(node.first)

    node.watcher.configure(node.plan)  # a reload
    assert node.serves(node.first)
    node.start(files_in_use(node.watcher.keys))  # a new control process
    assert cause in node.check()
    assert node.serves(node.first)

    leaf = node.install(node.chain)
    assert node.check() == ""
    assert node.serves(leaf)


@pytest.mark.parametrize("upper", [lambda n: b"", lambda n: n.root.cross_sign(n.upper, -3)])
def test_a_chain_that_no_longer_reaches_a_known_root_is_refused(node, upper):
    node.install(pem(node.issuer) + upper(node))
    assert "has no path to its root" in node.check()
    assert node.serves(node.first)


@pytest.mark.parametrize(
    ("organization", "issuers"),
    [("Trust", lambda n: n.chain), ("Trust", lambda n: b""), ("", lambda n: n.chain)],
    ids=["stale chain", "no chain", "stale chain of another organization"],
)
def test_a_renewal_from_a_sibling_issuer_needs_that_issuer(any_node, organization, issuers):
    node = any_node
    sibling = Authority(node.folder / "sibling", "sibling", node.upper, organization)
    node.install(issuers(node), sibling)
    assert "lacks the intermediate certificate 'CN=sibling" in node.check()
    assert node.serves(node.first)

    leaf = node.install(pem(sibling, node.upper), sibling)
    assert node.check() == ""
    assert node.serves(leaf)


def test_a_known_root_of_the_same_organization_needs_no_chain(node):
    root = Authority(node.folder / "new", "new root", organization="Trust")
    node.root.file.write_bytes(pem(node.root, root))
    leaf = node.install(b"", root)
    assert node.check() == ""
    assert node.serves(leaf)


@pytest.mark.parametrize("knows_root", [True, False])
@pytest.mark.parametrize(("name", "organization"), [("other", "Other"), ("issuer", "")])
def test_a_move_to_an_unknown_ca_is_used_and_only_logged_if_the_old_one_was_known(
    wait, new_node, tmp_path, caplog, knows_root, name, organization
):
    node = Node(new_node, tmp_path, knows_root=knows_root)
    other = Authority(tmp_path / "new", name, organization=organization)
    leaf = node.install(b"", other)
    for _ in range(2):
        assert node.check() == ""
        assert node.serves(leaf)
    assert caplog.text.count("has no path to a CA that this node knows") == knows_root


@pytest.mark.parametrize("remedy", ["full chain", "probe.ca"])
def test_a_move_to_a_public_ca_without_its_intermediate_is_reported_until_it_is_mended(
    wait, node, remedy
):
    other = Authority(node.folder / "new", "other", node.root, "Other")
    for _ in range(2):  # the next renewal has the same mistake
        leaf = node.install(b"", other, public=True)
        for _ in range(2):
            assert "lacks the certificate of its issuer" in node.check()
            assert node.serves(leaf)

    if remedy == "full chain":
        node.install(pem(other), other, public=True)
    else:
        node.root.file.write_bytes(pem(node.root, other))
    assert node.check() == ""


VALID = {
    "glued": lambda n: n.install(n.chain.replace(b"-\n-", b"--")),
    "reversed": lambda n: n.install(pem(n.root, n.upper, n.issuer)),
    "an expired copy first": lambda n: n.install(n.upper.cross_sign(n.issuer, -3) + n.chain),
    "an expired cross-sign": lambda n: n.install(
        pem(n.issuer) + Authority(n.folder, "old root").cross_sign(n.upper, -3) + pem(n.upper)
    ),
    "a shorter path": lambda n: n.install(n.root.cross_sign(n.issuer)),
}


@pytest.mark.parametrize("renew", VALID.values(), ids=VALID)
def test_a_valid_renewal_is_used_at_once(any_node, renew):
    leaf = renew(any_node)
    assert any_node.check() == ""
    assert any_node.serves(leaf)


def test_a_chain_may_drop_its_root_or_a_cross_sign_of_it(node):
    unknown = Authority(node.folder / "unknown", "unknown")
    for authority, extra in ((unknown, pem(unknown)), (node.root, unknown.cross_sign(node.root))):
        for issuers in (extra, b""):
            leaf = node.install(issuers, authority)
            assert node.check() == ""
            assert node.serves(leaf)


def test_a_broken_chain_replaces_an_expired_certificate_and_is_still_reported(wait, node):
    leaf = node.install(b"")
    assert "the previous one stays in use" in node.check()
    wait(31)
    assert "lacks the intermediate" in node.check()
    assert node.serves(leaf)


def test_a_certificate_from_the_future_is_used_when_its_time_comes(wait, node):
    wait(3)
    leaf = node.install(node.chain, days=1)  # valid from the second to the fourth day
    wait(0)
    assert "is not valid before" in node.check()
    wait(2)
    assert node.check() == ""
    assert node.serves(leaf)


def test_a_refusal_is_logged_once(wait, node, caplog):
    node.install(b"")
    for _ in range(3):
        node.check()
    assert caplog.text.count("lacks the intermediate") == 1


@pytest.mark.parametrize(
    "content",
    [
        b"",
        b"<html>404</html>",
        b"\x30\x82\x01\x00",
        b"# Our CAs\n",
        b"# Paste from -----BEGIN CERTIFICATE----- to -----END CERTIFICATE-----\n",
    ],
)
def test_a_ca_file_without_a_certificate_block_changes_nothing(node, content):
    before = node.watcher.keys
    for path in (node.clients, node.root.file):
        path.write_bytes(content)
    node.check()
    node.start(files_in_use(node.watcher.keys))
    assert node.check().count("the previous one stays in use") == 2
    assert node.watcher.keys == before


def test_only_a_client_ca_loses_an_authority_beside_a_damaged_one(node):
    root = pem(node.root)
    for path in (node.clients, node.root.file):
        path.write_bytes(pem(node.upper) + root[:200])
    node.check()
    assert node.trusted(node.clients) == node.chain  # the file may still be being written
    assert "only its readable certificates are trusted" in node.check()
    assert node.trusted(node.clients) == pem(node.upper)
    assert node.trusted(node.root.file) == root


UNUSABLE = {
    "#": (lambda ca: b"#" + ca.replace(b"\n", b"\n#"), "only comments"),
    "//": (lambda ca: b"// " + ca.replace(b"\n", b"\n// "), "only comments"),
    "UTF-16": (lambda ca: f"# {ca.decode()}".encode("utf-16"), "only comments"),
    "damaged": (lambda ca: ca[:100] + b"!" + ca[101:], "is damaged"),
    "cut off": (lambda ca: ca[:200], "is cut off"),
}


@pytest.mark.parametrize(("spoil", "cause"), UNUSABLE.values(), ids=UNUSABLE)
def test_a_client_ca_whose_only_block_is_unusable_trusts_nobody(node, spoil, cause):
    root = pem(node.root)
    for path in (node.clients, node.root.file):
        path.write_bytes(spoil(pem(node.upper)))
    node.check()
    assert node.trusted(node.clients) == node.chain  # the file may still be being written
    assert cause in node.check()
    assert node.trusted(node.clients) == b""
    assert node.trusted(node.root.file) == root


def test_outbound_connections_keep_their_working_files(new_node, tmp_path):
    authority = Authority(tmp_path, "issuer", Authority(tmp_path, "root"))
    issued = authority.issue("client")
    issued.certificate.write_bytes(issued.certificate.read_bytes() + pem(authority))
    ca = tmp_path / "ca.pem"
    ca.write_bytes("# Főtanúsítvány\n".encode("utf-8-sig") + pem(authority))
    files = str(ca), str(issued.certificate), str(issued.key)
    url = "rediss://127.0.0.1?ssl_ca_certs={}&ssl_certfile={}&ssl_keyfile={}".format(*files)
    (tmp_path / "secret").write_text("ab12" * 16)
    secrets = {"cluster": {"file": str(tmp_path / "secret")}}
    plans = new_node(state={"redis": [url]}, secrets=secrets).plans
    watcher = OutboundWatcher()
    watcher.configure(plans.config, plans.plan)
    watcher.refresh()
    assert watcher.errors == ()

    ca.write_bytes(b"")
    authority.issue("client").copy_to(issued)
    watcher.refresh()
    assert "is empty" in watcher.errors[0] and "lacks the intermediate" in watcher.errors[1]
    kept = tls_context(*files)
    assert kept.cert_store_stats()["x509"] == 1

    ca.write_bytes(pem(authority))
    issued.certificate.write_bytes(issued.certificate.read_bytes() + pem(authority))
    watcher.refresh()
    assert watcher.errors == ()
    assert tls_context(*files) is not kept
