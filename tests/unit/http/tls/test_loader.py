"""Certificate, key and CA files as people have them, with OpenSSL as the judge of the result."""

import base64
import ssl
import subprocess

import certifi
import pytest
from cryptography import x509
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import Encoding, pkcs7, pkcs12

from gslb.errors import TlsError
from gslb.http.tls.contexts import client_context, verification_error
from gslb.http.tls.loader import read_authorities, read_pair
from gslb.http.tls.material import TlsSecrets
from gslb.model import KeyPair, ServerTls
from tests.support.tls.certificates import Authority

HOST = "www.example.com"
BOM = b"\xef\xbb\xbf"
OTHER_BLOCKS = b"".join(
    b"-----BEGIN %s-----\nBggqhkjOPQMBBw==\n-----END %s-----\n" % (label, label)
    for label in (b"EC PARAMETERS", b"DH PARAMETERS", b"X509 CRL")
)
UNTIDY = {
    "glued": lambda pem: pem.replace(b"-----\n-----", b"----------").strip(),
    "CRLF": lambda pem: pem.replace(b"\n", b"\r\n"),
    "CR": lambda pem: pem.replace(b"\n", b"\r"),
    "one line": lambda pem: pem.replace(b"\n", b" "),
    "indented": lambda pem: b"  " + pem.replace(b"\n", b" \n\n\t"),
    "a BOM for each block": lambda pem: pem.replace(b"-----BEGIN", BOM + b"-----BEGIN"),
    "no-break spaces": lambda pem: pem.replace(b"\n", "\xa0\n".encode()),
    "other blanks": lambda pem: pem.replace(b"\n", "\u3000\x85\u2028\n".encode()),
    "UTF-16": lambda pem: pem.decode().encode("utf-16"),
    "UTF-8 comment": lambda pem: "# Főtanúsítvány\n".encode() + pem,
    "Latin-1 comment": lambda pem: "subject=Société\n".encode("latin-1") + pem + b"\xff",
    "duplicates": lambda pem: pem * 20,
    "other blocks": lambda pem: OTHER_BLOCKS + pem + OTHER_BLOCKS,
}


class Site:
    """A root, two intermediate certificates and a leaf."""

    def __init__(self, folder):
        self.folder = folder
        self.root = Authority(folder / "root", "root")
        upper = Authority(folder / "upper", "upper", self.root)
        self.issuer = Authority(folder / "lower", "lower", upper)
        issued = self.issuer.issue(HOST)
        self.leaf = issued.certificate.read_bytes()
        self.key = issued.key.read_bytes()
        self.lower = self.issuer.file.read_bytes()
        self.upper = upper.file.read_bytes()
        self.chain = self.leaf + self.lower + self.upper
        self.parsed = x509.load_pem_x509_certificate(self.leaf)
        self.private = serialization.load_pem_private_key(self.key, None)

    def write(self, name, data):
        (self.folder / name).write_bytes(data)
        return str(self.folder / name)

    def read(self, chain, key, passphrase=None):
        secret = self.write("passphrase", passphrase) if passphrase else ""
        return read_pair(
            KeyPair(self.write("site.pem", chain), self.write("site.key", key), secret)
        )

    def openssl(self, command):
        run = subprocess.run(
            ["openssl", *command.split()], cwd=self.folder, capture_output=True, check=True
        )
        return run.stdout


@pytest.fixture
def site(tmp_path):
    return Site(tmp_path)


def trusted_by(path):
    context = client_context(ServerTls(ca=path), TlsSecrets({}, {path: read_authorities(path).pem}))
    return context.cert_store_stats()["x509"]


@pytest.mark.parametrize("spoil", UNTIDY.values(), ids=UNTIDY)
def test_untidy_files_work_like_clean_ones(site, spoil):
    material = site.read(spoil(site.chain), spoil(site.key))
    assert (material.certificate, material.key) == (site.chain, site.key)

    bundle = site.upper + site.root.file.read_bytes()
    authorities = read_authorities(site.write("ca.pem", spoil(bundle)))
    assert (authorities.pem, authorities.defect) == (bundle, None)
    assert verification_error(material, authorities.pem, HOST) is None


def test_one_file_may_have_the_chain_and_the_key_in_any_order(site):
    other = site.issuer.issue("other.example.com").key.read_bytes()
    mixed = site.upper + other + site.lower + site.key + site.leaf
    material = site.read(mixed, mixed)
    assert (material.certificate, material.key) == (site.chain, site.key)


def test_certificates_outside_the_path_stay_at_the_end(site):
    other = Authority(site.folder, "other").file.read_bytes()
    assert site.read(other + site.chain, site.key).certificate == site.chain + other


def test_the_key_of_the_issuer_is_a_wrong_key(site):
    with pytest.raises(TlsError, match="is not the key of its certificate"):
        site.read(site.chain, site.issuer.key_pem)


def pkcs12_of(site):
    return pkcs12.serialize_key_and_certificates(
        b"site", site.private, site.parsed, None, serialization.BestAvailableEncryption(b"secret")
    )


def pkcs7_of_windows(site):
    bundle = pkcs7.serialize_certificates([site.parsed], Encoding.PEM)
    return bundle.replace(b" PKCS7-", b" CERTIFICATE-")


def request_of(site):
    builder = x509.CertificateSigningRequestBuilder().subject_name(site.parsed.subject)
    return builder.sign(site.private, SHA256()).public_bytes(Encoding.PEM)


@pytest.mark.parametrize(
    ("content", "cause"),
    [
        (lambda site: b"\n", "is empty"),
        (lambda site: site.parsed.public_bytes(Encoding.DER), "is in the binary format DER"),
        (pkcs12_of, "is a PKCS#12 archive"),
        (lambda site: pkcs7.serialize_certificates([site.parsed], Encoding.PEM), "PKCS#7"),
        (lambda site: pkcs7.serialize_certificates([site.parsed], Encoding.DER), "PKCS#7"),
        (pkcs7_of_windows, "is a PKCS#7 bundle"),
        (request_of, "a certificate signing request"),
        (lambda site: site.key, "only a private key"),
        (lambda site: site.leaf[:300], "is cut off: the block at line 1 has no end"),
        (lambda site: b"<html>404</html>", "contains no certificate"),
    ],
)
def test_the_message_names_what_is_there_instead_of_certificates(site, content, cause):
    with pytest.raises(TlsError, match=rf"site\.pem .*{cause}") as refused:
        site.read(content(site), site.key)
    assert refused.value.remedy
    with pytest.raises(TlsError, match=rf"ca\.pem .*{cause}"):
        read_authorities(site.write("ca.pem", content(site)))


@pytest.mark.parametrize(
    ("content", "cause"),
    [
        (lambda site: site.key[:100], "is cut off"),
        (lambda site: site.leaf, "only a certificate"),
        (pkcs12_of, "is a PKCS#12 archive"),
        (lambda site: base64.b64decode(b"".join(site.key.splitlines()[1:-1])), "DER"),
    ],
)
def test_the_message_names_what_is_there_instead_of_a_key(site, content, cause):
    with pytest.raises(TlsError, match=rf"site\.key .*{cause}") as refused:
        site.read(site.chain, content(site))
    assert refused.value.part == "key"


@pytest.mark.parametrize("length", [27, 300, -10])
def test_a_chain_that_is_cut_in_an_intermediate_certificate_is_refused(site, length):
    with pytest.raises(TlsError, match="is cut off"):
        site.read(site.leaf + site.lower[:length], site.key)


@pytest.mark.needs("openssl")
@pytest.mark.parametrize("command", ["ec -aes128", "pkcs8 -topk8"])
def test_encrypted_keys_and_passphrases_from_windows(site, command):
    site.write("plain.key", site.key)
    key = site.openssl(f"{command} -in plain.key -passout pass:sesame").replace(b"\n", b"\r\n")
    assert site.read(site.chain, key, BOM + b"sesame\r\n").facts.names == (HOST,)
    with pytest.raises(TlsError, match="is encrypted"):
        site.read(site.chain, key)


@pytest.mark.needs("openssl")
@pytest.mark.filterwarnings("ignore:Parsed a serial number")  # pytest resets the module's filter
@pytest.mark.parametrize("options", ["rsa-pss", "ed25519", "ed25519 -set_serial -5"])
def test_unusual_certificates_load(site, options):
    pem = site.openssl(f"req -x509 -nodes -subj /CN={HOST} -keyout - -newkey {options}")
    assert site.read(pem, pem).facts.names == (HOST,)
    assert trusted_by(site.write("ca.pem", pem)) == 1


def test_a_real_bundle_is_trusted_whole():
    reference = ssl.create_default_context(cafile=certifi.where())
    assert trusted_by(certifi.where()) == reference.cert_store_stats()["x509"] > 100
    assert read_authorities(certifi.where()).defect is None


@pytest.mark.needs("openssl")
@pytest.mark.parametrize(("use", "is_trusted"), [("-addtrust", True), ("-addreject", False)])
def test_trusted_certificate_blocks_keep_their_settings(site, use, is_trusted):
    block = site.openssl(f"x509 -in root/root.pem -trustout {use} serverAuth")
    authorities = read_authorities(site.write("ca.pem", block))
    error = verification_error(site.read(site.chain, site.key), authorities.pem, HOST)
    assert (error is None) == is_trusted

    site.write("leaf.pem", site.leaf)
    leaf = site.openssl("x509 -in leaf.pem -trustout -addtrust serverAuth")
    assert site.read(leaf, site.key).certificate == site.leaf


@pytest.mark.parametrize("lines", [1, 99])
def test_an_authority_that_is_commented_out_is_not_trusted(site, lines):
    commented = b"#" + site.upper.replace(b"\n", b"\n#", lines - 1) + b"\n"
    authorities = read_authorities(site.write("ca.pem", commented + site.lower))
    assert (authorities.pem, authorities.defect) == (site.lower, None)


@pytest.mark.parametrize(
    "spoil",
    [lambda pem: pem[:200], lambda pem: pem[:93] + pem[158:], lambda pem: pem.replace(b"M", b"!")],
)
def test_a_bad_block_in_a_bundle_is_reported_and_the_others_are_read(site, spoil):
    path = site.write("ca.pem", b"# first\n" + spoil(site.upper) + site.lower)
    authorities = read_authorities(path)
    assert authorities.pem == site.lower
    assert str(authorities.defect).startswith(path) and "line 2" in str(authorities.defect)


def test_a_large_file_of_nothing_but_marks_is_refused(site):
    path = site.write("ca.pem", b"-----BEGIN CERTIFICATE-----" * 100_000)
    with pytest.raises(TlsError, match="is cut off"):
        read_authorities(path)
