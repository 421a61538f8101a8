"""The TLS contexts of connections to other services, such as webhooks and Redis.

Each library has its own defaults, and they change between versions. So the libraries get their
context from here. docs/reference/tls.md#outbound-connections has the rules.
"""

import ssl
import time
from contextlib import suppress
from functools import lru_cache

from gslb.common.file_stamp import file_stamp
from gslb.errors import TlsError
from gslb.http.tls.contexts import load_authorities, load_pair, new_client_context
from gslb.http.tls.material import CertifiedKey, Purpose
from gslb.model import KeyPair
lazy from gslb.http.tls.loader import read_authorities, read_pair
lazy from gslb.http.tls.renewal import RenewalCheck

CONTEXTS_MAX = 32  # in the cache
SERVICES_MAX = 1024  # whose last working files are remembered


class OutboundFiles:
    """The last working contents of the files for one service. See `outbound_files`.

    Attributes:
        authorities: The CAs in PEM; None until their file has been read.
        material: The client certificate; None until its files have been read.
    """

    def __init__(self, ca: str | None, pair: KeyPair | None) -> None:
        self.ca = ca
        self.pair = pair
        self.authorities: bytes | None = None
        self.material: CertifiedKey | None = None

    def refresh(self) -> list[TlsError]:
        """Take over the files that have changed, unless they are broken. Return their errors."""
        errors = []
        for read in (self._read_authorities, self._read_pair):
            try:
                read()
            except TlsError as error:
                errors.append(error)
        return errors

    def _read_authorities(self) -> None:
        if not self.ca:
            return
        new = read_authorities(self.ca)
        if new.defect is None or self.authorities is None:
            self.authorities = new.pem
        if new.defect is not None:
            raise new.defect.with_traceback(None)

    def _read_pair(self) -> None:
        if self.pair is None:
            return
        new = read_pair(self.pair)
        check = RenewalCheck(time.time())
        old = self.material
        if old is not None and old != new and check.is_valid(old):
            error = check.lost_purpose(old, new, [Purpose.CLIENT]) or check.error(old, new)
            if error is not None:
                raise TlsError(f"{self.pair.certificate} {error}", error.remedy)
        self.material = new


@lru_cache(SERVICES_MAX)
def outbound_files(ca: str | None, certificate: str | None, key: str | None, /) -> OutboundFiles:
    """Return the one object for these files in this process. For the arguments, see `tls_context`."""
    return OutboundFiles(ca, KeyPair(certificate, key or certificate) if certificate else None)


def tls_context(
    ca: str | None,
    certificate: str | None = None,
    key: str | None = None,
    *,
    verify: bool = True,
    check_hostname: bool = True,
) -> ssl.SSLContext:
    """Return a shared context with the last working contents of these PEM files.

    Args:
        ca: The CAs to trust in place of the system's.
        certificate: The client certificate.
        key: Its private key, unless that is in the same file.
        verify: Whether to verify the server's certificate at all.
        check_hostname: Whether that certificate must have the server's name.

    Raises:
        OSError: A file can't be used, and never could.
    """
    files = outbound_files(ca, certificate, key)
    errors = files.refresh()
    if ca and files.authorities is None:
        raise OSError(f"{errors[0]} ({errors[0].remedy})")

    if files.pair is not None and files.material is None:
        # OpenSSL reads some certificates and keys that `cryptography` refuses as malformed.
        context = _new_context(files.authorities, None, verify, check_hostname)
        with suppress(OSError):
            context.load_cert_chain(files.pair.certificate, files.pair.key, password="")
            return context
        raise OSError(f"{errors[-1]} ({errors[-1].remedy})")

    system_file = None if ca else ssl.get_default_verify_paths().cafile
    stamp = file_stamp(system_file) if system_file else None
    return _shared_context(files.authorities, files.material, stamp, verify, check_hostname)


# Loading the system's CAs blocks the event loop for too long to do it for every connection.
@lru_cache(CONTEXTS_MAX)
def _shared_context(
    authorities: bytes | None,
    material: CertifiedKey | None,
    _stamp: object,
    verify: bool,
    check_hostname: bool,
) -> ssl.SSLContext:
    return _new_context(authorities, material, verify, check_hostname)


def _new_context(
    authorities: bytes | None, material: CertifiedKey | None, verify: bool, check_hostname: bool
) -> ssl.SSLContext:
    context = new_client_context()
    context.check_hostname = verify and check_hostname
    context.verify_mode = ssl.CERT_REQUIRED if verify else ssl.CERT_NONE
    if authorities is None:
        context.load_default_certs()
    load_authorities(context, authorities)
    if material is not None:
        load_pair(context, material)
    return context
