"""Reads certificates and keys from their sources, and checks them.

Validation and control use this module. A source is read again only if it has changed. Importing
this module loads `cryptography` (17 MB), so processes without TLS don't import it.
"""

from __future__ import annotations

import os
from collections.abc import Hashable
from functools import lru_cache
from pathlib import Path

from gslb.common.file_stamp import file_stamp
from gslb.errors import TlsError
from gslb.http.tls.certificates import check_authorities, facts, kind_of
from gslb.http.tls.contexts import check_key_pair
from gslb.http.tls.material import CertificateSource, CertifiedKey

FILE_BYTES_MAX = 4 << 20
USUAL_BYTES = 16_384
PASSPHRASE_BYTES_MAX = 1024
CERTIFICATES_KEPT_MAX = 16_384
KINDS_MAX = 256
_UNENCRYPTED = b""
_accepted_kinds: set[Hashable] = (
    set()
)  # the kinds of certificates and keys that OpenSSL has accepted


def stamp_of(source: CertificateSource) -> Hashable:
    """Return a value that changes when the source changes, or becomes unreadable."""
    paths = [path for path in (source.certificate, source.key, source.passphrase_file) if path]
    return tuple((file_stamp(path), os.access(path, os.R_OK)) for path in paths)


def read_pair(source: CertificateSource) -> CertifiedKey:
    """Read and check a certificate and its key. Raises TlsError, which names the file."""
    return _read_once(source, stamp_of(source))


@lru_cache(CERTIFICATES_KEPT_MAX)
def _read_once(source: CertificateSource, stamp: Hashable) -> CertifiedKey:
    """Read a source. The stamp is only a part of the cache key."""
    del stamp
    certificate = _read_file(source.certificate, "certificate")
    key = _read_file(source.key, "key")
    passphrase = _UNENCRYPTED
    if source.passphrase_file:
        line = _read_file(source.passphrase_file, "passphrase_file", PASSPHRASE_BYTES_MAX)
        passphrase = line.rstrip(b"\r\n")
    try:
        material = CertifiedKey(
            certificate, key, passphrase, facts(certificate, key, passphrase or None)
        )
        _check_with_openssl(material)
    except TlsError as error:
        paths = {"key": source.key, "passphrase_file": source.passphrase_file}
        path = paths.get(error.part, source.certificate)
        raise TlsError(f"{path} {error}", error.remedy, error.part) from error
    return material


def _check_with_openssl(material: CertifiedKey) -> None:
    """Raise TlsError if OpenSSL rejects a certificate or its key.

    That depends only on the kinds of keys and signatures. A test takes a millisecond, so only one
    certificate of each kind is tested.
    """
    kind = kind_of(material.certificate, material.key)
    if kind is None or kind not in _accepted_kinds:
        check_key_pair(material)
        if kind is not None and len(_accepted_kinds) < KINDS_MAX:
            _accepted_kinds.add(kind)


def read_authorities(path: str) -> bytes:
    """Read a file of CA certificates. Raises TlsError, which names the file."""
    pem = _read_file(path, "ca")
    try:
        check_authorities(pem)
    except TlsError as error:
        raise TlsError(f"{path} {error}", error.remedy, "ca") from error
    return pem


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
