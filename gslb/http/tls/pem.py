"""Splits PEM files (RFC 7468) into their blocks, and says what a file is that has none.

OpenSSL and `cryptography` disagree about untidy files: about two blocks on one line, byte order
marks, or comments that aren't ASCII. So neither gets a file as it is, but only its blocks, each
written again in the strict form.
"""

import base64
import binascii
import re
from collections.abc import Container, Iterator
from dataclasses import dataclass, field

from gslb.errors import TlsError

CERTIFICATE = "CERTIFICATE"
# OpenSSL's own format: a certificate, followed by the uses for which it is trusted or rejected.
TRUSTED_CERTIFICATE = "TRUSTED CERTIFICATE"
CERTIFICATES = frozenset({CERTIFICATE, "X509 CERTIFICATE", TRUSTED_CERTIFICATE})
KEYS = frozenset(f"{kind}PRIVATE KEY" for kind in ("", "ENCRYPTED ", "RSA ", "EC ", "DSA "))

# A block begins at the start of a line, or where the previous one ends. After other text, such as
# `#`, its first line is a comment. Spaces and byte order marks are no text.
_BEGIN = re.compile(rb"[^!-~]*+-----BEGIN ([A-Z0-9 #]{1,64})-----")
_COMMENT = re.compile(rb"[^!-~]*+[^\r\n]++")
_ENCRYPTION = re.compile(
    rb"\s*+Proc-Type:\s*+4,ENCRYPTED\s++DEK-Info:\s*+([\w-]++,[0-9A-Fa-f]++)(?:\s++[\w-]++:.*+)*+"
)
# OpenSSL ignores these at the end of a line, where a web page or a mail may leave a no-break space.
_NOT_ASCII = bytes(range(0x80, 0x100))
_LINE_CHARACTERS = 64

# In Base64, a certificate begins with MI.
_COMMENTED_OUT = re.compile(rb"-----BEGIN (?:X509 |TRUSTED )?CERTIFICATE-----[^A-Za-z]*+MI")
_PKCS12 = re.compile(rb"\x30(?:\x80|\x82..|\x83...)\x02\x01\x03", re.DOTALL)
_PKCS7 = re.compile(rb"\x30.{1,4}\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x07\x02", re.DOTALL)
_DER = re.compile(rb"\x30(?:[\x81-\x83]|.\x02\x01)", re.DOTALL)
# What people have in place of the right file, with the remedy if there is a special one.
_MISTAKES = {
    "CERTIFICATE REQUEST": ("a certificate signing request", "use the file that the CA has issued"),
    "PKCS7": ("a PKCS#7 bundle", "convert it with `openssl pkcs7 -print_certs`"),
    "OPENSSH PRIVATE KEY": ("a key for SSH", ""),
    "PRIVATE KEY": ("a private key", ""),
    "PUBLIC KEY": ("a public key", ""),
    "CERTIFICATE": ("a certificate", ""),
    "CRL": ("a revocation list", ""),
}


class NoUsableBlock(TlsError):
    """A file has certificate blocks, but each is damaged, cut off or commented out."""


@dataclass(frozen=True, slots=True)
class Block:
    """One block of a PEM file. Blocks with the same content are equal.

    Attributes:
        label: The words after BEGIN.
        der: Its content; empty if it is damaged.
        encryption: The cipher and the IV of a key in OpenSSL's traditional format.
        line: The number of its first line.
        is_cut_off: Whether its END is missing.
    """

    label: str
    der: bytes = field(repr=False)
    encryption: bytes = b""
    line: int = field(default=0, compare=False)
    is_cut_off: bool = False

    @property
    def pem(self) -> bytes:
        """The block in the strict form."""
        text = base64.b64encode(self.der)
        lines = [text[at : at + _LINE_CHARACTERS] for at in range(0, len(text), _LINE_CHARACTERS)]
        if self.encryption:
            lines[:0] = b"Proc-Type: 4,ENCRYPTED", b"DEK-Info: " + self.encryption, b""
        label = self.label.encode()
        return b"-----BEGIN %s-----\n%s\n-----END %s-----\n" % (label, b"\n".join(lines), label)

    def error(self, part: str) -> TlsError:
        """Return the error for this block, which can't be used."""
        if _PKCS7.match(self.der):  # Windows CAs label it as a certificate
            kind, remedy = _MISTAKES["PKCS7"]
            return TlsError(f"is {kind} at line {self.line}", remedy, part)
        if self.is_cut_off:
            message = f"is cut off: the block at line {self.line} has no end"
        else:
            message = f"is damaged: the block at line {self.line} can't be read"
        return TlsError(message, "copy the whole file again", part)


def find_blocks(data: bytes, labels: Container[str], part: str) -> list[Block]:
    """Return the blocks with these labels in the order of the file, without duplicates.

    Args:
        data: The content of the file.
        labels: CERTIFICATES or KEYS.
        part: The setting that names the file, for the error.

    Raises:
        TlsError: There is none. The message says what the file has instead.
    """
    blocks = list(_split(data))
    found = [one for one in blocks if one.label in labels]
    if not found:
        raise _wrong_content(data, blocks, part)
    return list(dict.fromkeys(found))


def _split(data: bytes) -> Iterator[Block]:
    data = data.replace(b"\0", b"")  # PEM is ASCII, which UTF-16 pads with zeros
    position = counted = 0
    line = 1
    while True:
        begin = _BEGIN.match(data, position)
        if begin is None:
            comment = _COMMENT.match(data, position)
            if comment is None:
                return
            position = comment.end()
            continue

        line += data.count(b"\n", counted, begin.end())
        counted = begin.end()
        label = begin[1].decode()
        position = data.find(b"-----", begin.end())
        end = b"-----END %s-----" % begin[1]
        if position < 0 or not data.startswith(end, position):
            yield Block(label, b"", line=line, is_cut_off=True)
            # `cat` may have appended the next block to the rest of this one, even within a line.
            is_glued = position >= 0 and b"#" not in data[begin.end() : position]
            position = position if is_glued else begin.end()
            continue

        yield _decode(label, data[begin.end() : position], line)
        position += len(end)


def _decode(label: str, body: bytes, line: int) -> Block:
    body = body.translate(None, _NOT_ASCII)
    header = _ENCRYPTION.match(body)
    text = b"".join(body[header.end() if header else 0 :].split())
    try:
        der = base64.b64decode(text, validate=True)
    except binascii.Error:
        der = b""
    return Block(label, der, header[1] if header else b"", line)


def _wrong_content(data: bytes, blocks: list[Block], part: str) -> TlsError:
    wanted, command = ("private key", "pkey") if part == "key" else ("certificate", "x509")
    remedy = f"write it in PEM, with -----BEGIN {wanted.upper()}----- at the start of a line"
    message = f"contains no {wanted}"
    if part != "key" and _COMMENTED_OUT.search(data.replace(b"\0", b"")):
        return NoUsableBlock(f"{message}, only comments", remedy, part)
    mistakes = (_MISTAKES[end] for one in blocks for end in _MISTAKES if one.label.endswith(end))
    if mistake := next(mistakes, None):
        message += f", only {mistake[0]}"
        remedy = mistake[1] or "check that it is the right file"
    elif not data.strip():
        message = "is empty"
    elif _PKCS12.match(data):
        message, remedy = "is a PKCS#12 archive", "convert it with `openssl pkcs12 -nodes`"
    elif _PKCS7.match(data):
        message = "is a PKCS#7 bundle"
        remedy = "convert it with `openssl pkcs7 -inform der -print_certs`"
    elif _DER.match(data):
        message = "is in the binary format DER"
        remedy = f"convert it to PEM with `openssl {command} -inform der`"
    return TlsError(message, remedy, part)
