"""Of hundreds of certificates, each is read once, and only those in use cost a TLS context."""

import re
import ssl
from functools import partial

import pytest

from gslb.errors import TlsError
from gslb.http.tls import contexts, loader
from gslb.http.tls.contexts import TlsTerminator
from gslb.http.tls.loader import read_pair
from gslb.http.tls.material import TlsSecrets
from gslb.model import KeyPair, ListenTls
from tests.support.tls.certificates import Authority

MANY = 300


@pytest.fixture(scope="module")
def authority(tmp_path_factory):
    return Authority(tmp_path_factory.mktemp("keys"))


@pytest.fixture(scope="module")
def sources(authority):
    issued = [
        authority.issue(f"s{number}.example.com", kind="rsa" if number == 7 else "ec")
        for number in range(MANY)
    ]
    return tuple(
        KeyPair(str(certificate.certificate), str(certificate.key)) for certificate in issued
    )


def count(monkeypatch, module, name) -> list[object]:
    """The first argument of each call of a function."""
    calls = []
    function = getattr(module, name)
    monkeypatch.setattr(
        module, name, lambda *arguments: calls.append(arguments[0]) or function(*arguments)
    )
    return calls


def test_each_file_is_read_once_and_openssl_tries_one_certificate_of_each_kind(
    sources, monkeypatch
):
    loader._read_once.cache_clear()
    monkeypatch.setattr(loader, "_accepted_kinds", set())
    monkeypatch.setattr(loader, "_known_sources", set())
    files = count(monkeypatch, loader, "_read_file")
    tries = count(monkeypatch, loader, "check_key_pair")
    for _ in range(3):
        assert [read_pair(source).facts.names for source in sources] == [
            (f"s{n}.example.com",) for n in range(MANY)
        ]
    assert len(files) == 2 * MANY
    assert len(tries) == 2


def test_a_renewed_certificate_is_read_again_and_tried_by_openssl(authority, monkeypatch):
    issued = authority.issue("old.example.com")
    source = KeyPair(str(issued.certificate), str(issued.key))
    assert read_pair(source).facts.names == ("old.example.com",)
    authority.issue("new.example.com").copy_to(issued)
    tries = count(monkeypatch, loader, "check_key_pair")
    assert read_pair(source).facts.names == ("new.example.com",)
    assert tries == [read_pair(source)]


def test_a_damaged_rsa_key_is_refused(authority):
    """Its public half may still be that of the certificate."""
    issued = authority.issue("a.example.com", kind="rsa")
    key = issued.key.read_text()
    lines = key.splitlines()
    at = len(lines) // 2
    lines[at] = re.sub("[A-Z]", "q", lines[at])
    issued.key.write_text("\n".join(lines) + "\n")
    with pytest.raises(TlsError, match="can't be read") as refused:
        read_pair(KeyPair(str(issued.certificate), str(issued.key)))
    assert refused.value.part == "key"


def shown(terminator: TlsTerminator, authority: Authority, name: str) -> str:
    """The name in the certificate that a client of `name` gets."""
    outgoing = ssl.MemoryBIO()
    back = ssl.MemoryBIO()
    trusting = ssl.create_default_context(cafile=str(authority.file))
    client = trusting.wrap_bio(back, outgoing, server_hostname=name)
    server = terminator.context.wrap_bio(outgoing, back, server_side=True)
    for step in (client, server, client):
        try:
            step.do_handshake()
        except ssl.SSLWantReadError:
            continue
    return client.getpeercert()["subjectAltName"][0][1]


def test_a_context_is_made_at_the_first_handshake_and_the_least_used_are_dropped(
    authority, sources, monkeypatch
):
    monkeypatch.setattr(contexts, "CONTEXTS_MAX", 10)
    keys = TlsSecrets({source: read_pair(source) for source in sources})
    loads = count(monkeypatch, contexts, "load_pair")
    terminator = TlsTerminator()
    terminator.update(ListenTls(sources), keys)
    assert loads == []
    show = partial(shown, terminator, authority)
    last = f"s{MANY - 1}.example.com"
    assert [show(last), show(last)] == [last, last]
    assert len(loads) == 1
    names = [f"s{number}.example.com" for number in range(10)]
    assert [show(name) for name in names * 2] == names * 2
    assert len(loads) == 11
    assert show(last) == last
    assert len(loads) == 12


@pytest.mark.parametrize("size", [loader.PASSPHRASE_BYTES_MAX + 1, loader.USUAL_BYTES])
def test_a_passphrase_file_that_is_too_long_is_refused(authority, tmp_path, size):
    issued = authority.issue("a.example.com")
    passphrase = tmp_path / "passphrase"
    passphrase.write_bytes(b"x" * size)
    source = KeyPair(str(issued.certificate), str(issued.key), passphrase_file=str(passphrase))
    with pytest.raises(TlsError, match="is longer than") as refused:
        read_pair(source)
    assert refused.value.part == "passphrase_file"
