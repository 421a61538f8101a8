"""Reads certificates, keys and CAs from their files, and checks them.

`gslb check`, a start, a reload and a renewal all read them here, and OpenSSL gets only the results.
A file is read again only if it has changed. Importing this module loads `cryptography` (17 MB), so
processes without TLS don't import it.
"""

import os
import ssl
from codecs import BOM_UTF8
from collections.abc import Hashable
from dataclasses import dataclass
from functools import lru_cache
from pathlib import Path

from gslb.common.file_stamp import file_stamp
from gslb.errors import TlsError
from gslb.http.tls.certificates import ParsedPair, parse_pair
from gslb.http.tls.contexts import check_key_pair, load_authorities
from gslb.http.tls.material import CertificateSource, CertifiedKey
from gslb.http.tls.pem import CERTIFICATES, NoUsableBlock, find_blocks

FILE_BYTES_MAX = 4 << 20
USUAL_BYTES = 16_384
PASSPHRASE_BYTES_MAX = 1024
CERTIFICATES_KEPT_MAX = 16_384
AUTHORITY_FILES_KEPT_MAX = 256
KINDS_MAX = 256

# The kinds of certificates that OpenSSL has accepted, and the sources that have been read.
_accepted_kinds: set[Hashable] = set()
_known_sources: set[CertificateSource] = set()


@dataclass(frozen=True, slots=True)
class Authorities:
    """The usable certificates of a CA file in PEM, and the error for the first unusable one."""

    pem: bytes
    defect: TlsError | None = None


def _stamp_of(*paths: str) -> Hashable:
    """Return a value that changes when one of the files changes, or becomes unreadable."""
    return tuple((file_stamp(path), os.access(path, os.R_OK)) for path in paths if path)


def read_pair(source: CertificateSource) -> CertifiedKey:
    """Read and check a certificate and its key. Raises TlsError, which names the file."""
    return _read_once(source, _stamp_of(source.certificate, source.key, source.passphrase_file))


@lru_cache(CERTIFICATES_KEPT_MAX)
def _read_once(source: CertificateSource, stamp: Hashable) -> CertifiedKey:
    """Read a source. The stamp is only a part of the cache key."""
    del stamp
    certificate = _read_file(source.certificate, "certificate")
    key = _read_file(source.key, "key")
    passphrase = b""
    if source.passphrase_file:
        line = _read_file(source.passphrase_file, "passphrase_file", PASSPHRASE_BYTES_MAX)
        passphrase = line.rstrip(b"\r\n")
    try:
        parsed = _parse(certificate, key, passphrase)
        _check_with_openssl(source, parsed)
    except TlsError as error:
        paths = {"key": source.key, "passphrase_file": source.passphrase_file}
        raise _in_file(paths.get(error.part, source.certificate), error) from error
    return parsed.material


def _parse(certificate: bytes, key: bytes, passphrase: bytes) -> ParsedPair:
    try:
        return parse_pair(certificate, key, passphrase)
    except TlsError:
        # A byte order mark is a part of the passphrase if `openssl -passout file:` has read it.
        if not passphrase.startswith(BOM_UTF8):
            raise
        return parse_pair(certificate, key, passphrase.removeprefix(BOM_UTF8))


def _check_with_openssl(source: CertificateSource, parsed: ParsedPair) -> None:
    """Raise TlsError if OpenSSL rejects a certificate or its key.

    That takes five times as long as the rest, so a start tries only one certificate of each kind.
    A file that has changed is always tried, because it would replace a working one.
    """
    if parsed.kind not in _accepted_kinds or source in _known_sources:
        check_key_pair(parsed.material)
        if parsed.kind is not None and len(_accepted_kinds) < KINDS_MAX:
            _accepted_kinds.add(parsed.kind)
    _known_sources.add(source)


def read_authorities(path: str) -> Authorities:
    """Read a file of CA certificates. Raises TlsError, which names the file, if none is usable.

    Only OpenSSL parses them. gslb needs none of their fields, and `cryptography` objects to
    roots that are in every system's bundle, such as those with the serial number 0.
    """
    return _read_authorities_once(path, _stamp_of(path))


@lru_cache(AUTHORITY_FILES_KEPT_MAX)
def _read_authorities_once(path: str, stamp: Hashable) -> Authorities:
    del stamp
    data = _read_file(path, "ca")
    try:
        blocks = find_blocks(data, CERTIFICATES, "ca")
    except TlsError as error:
        raise _in_file(path, error) from error

    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    usable = []
    defect = None
    for block in blocks:
        try:
            load_authorities(context, block.pem)
            usable.append(block.pem)
        except TlsError:
            defect = defect or _in_file(path, block.error("ca"))
    if defect is not None and not usable:
        raise NoUsableBlock(str(defect), defect.remedy, defect.part)
    return Authorities(b"".join(usable), defect)


def _in_file(path: str, error: TlsError) -> TlsError:
    return type(error)(f"{path} {error}", error.remedy, error.part)


def _read_file(path: str, part: str, size_max: int = FILE_BYTES_MAX) -> bytes:
    """Read a file of at most `size_max` bytes. A TlsError names `part` as the setting."""
    try:
        with Path(path).open("rb") as file:
            data = file.read(USUAL_BYTES)  # a read allocates all that it may return
            if len(data) == USUAL_BYTES and size_max >= USUAL_BYTES:
                data += file.read(size_max + 1 - USUAL_BYTES)
    except OSError as error:
        remedy = "write the path relative to the configuration, and let gslb's user read it"
        raise TlsError(f"can't read {path}: {error.strerror}", remedy, part) from None
    if len(data) > size_max:
        raise TlsError(
            f"{path} is longer than {size_max} bytes", "check that it is the right file", part
        )
    return data
