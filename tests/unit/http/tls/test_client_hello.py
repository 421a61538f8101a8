"""Which ClientHello offers TLS 1.3. OpenSSL writes the messages."""

import contextlib
import ssl

import pytest

from gslb.http.tls.client_hello import offers_tls_1_3


def hello(version):
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.maximum_version = version
    context.set_alpn_protocols(["\x00\x2b\x00\x03\x02\x03\x04"])  # looks like the extension
    outgoing = ssl.MemoryBIO()
    with contextlib.suppress(ssl.SSLWantReadError):
        context.wrap_bio(ssl.MemoryBIO(), outgoing, server_hostname="a").do_handshake()
    return outgoing.read()


@pytest.mark.parametrize(
    ("version", "expected"), [(ssl.TLSVersion.TLSv1_2, False), (ssl.TLSVersion.TLSv1_3, True)]
)
def test_only_the_extension_supported_versions_counts(version, expected):
    assert offers_tls_1_3(hello(version)) == expected


@pytest.mark.parametrize(
    ("versions", "expected"), [("0a0a03040303", True), ("030304030302", False)]
)
def test_the_list_of_versions_is_read_in_pairs(versions, expected):
    body = bytes(38) + bytes.fromhex("00 0002c02b 0100 000b 002b0007 06" + versions)
    assert offers_tls_1_3(b"\x16\3\1" + len(body).to_bytes(2) + body) == expected


def test_a_truncated_message_offers_nothing():
    data = hello(ssl.TLSVersion.TLSv1_3)
    assert not any(offers_tls_1_3(data[:size]) for size in range(150))
