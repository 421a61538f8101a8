"""Creates the TLS contexts of listeners, with SNI, and those of connections to servers.

Python can neither set nor share the keys of session tickets: OpenSSL generates them with each
context, and takes them from the context with which a connection began. So the supervisor creates a
listener's context before it forks, and this context is never replaced. The tickets of one worker
are then valid at all others, at their successors, and after a reload.

So the keys don't change while a node runs, and only TLS 1.3 gets tickets. A ticket of TLS 1.2
contains the session's own secret, and whoever got the keys could decrypt all recorded sessions. TLS
1.3 exchanges new keys when it resumes. OpenSSL has one option for the tickets of both versions, and
Python can't set it for a connection. A connection therefore begins with the shared context only if
its ClientHello offers TLS 1.3. Others begin with a context without tickets, which resumes by session
ID from the worker's own cache.

A listener with `client_ca` issues no tickets at all. OpenSSL doesn't verify a client again when it
resumes a session, and renews its ticket each time. So a client could stay after its certificate has
expired or its CA was removed, or resume a session from before certificates were required. For the
same reason, the context without tickets is replaced with each change, which empties its cache.

The certificates of a name have their own context, to which the SNI callback switches. It is created
at the first handshake that needs it, since that takes 1 ms and 21 KiB. If there are many, the least
recently used ones are dropped. When certificates change, all are created again, so nothing is left
of the old ones. Open connections keep their context. Customers' domains have a cache of their own,
in which a context is found by its certificate, so a change of one domain drops nothing.
"""

import logging
import os
import ssl
import sys
import tempfile
from collections.abc import Callable, Container, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import replace
from functools import lru_cache, partial

from gslb.common import linux
from gslb.common.text import quoted
from gslb.errors import TlsError
from gslb.http.tls.client_hello import offers_tls_1_3
from gslb.http.tls.material import CertificateInfo, CertifiedKey, TlsSecrets
from gslb.http.tls.pem import TRUSTED_CERTIFICATE
from gslb.model import Listener, ListenTls, ServerTls
from gslb.model.domains import DomainRow
from gslb.model.listeners import DEFAULT_CIPHERS

# A listener keeps at most this many contexts in each worker.
CONTEXTS_MAX = 1_000
# And this many for customers' domains. It is less, because thousands of them would always fill it.
DOMAIN_CONTEXTS_MAX = 128

_VERSIONS = {"1.2": ssl.TLSVersion.TLSv1_2, "1.3": ssl.TLSVersion.TLSv1_3}
HTTP = "http/1.1"
HTTP2 = "h2"
# A TCP listener doesn't know what its servers speak. It confirms these protocols, because libpq
# refuses a connection otherwise, and MQTT clients may. It ignores all other offers.
TCP_PROTOCOLS = ("mqtt", "postgresql")

# The attribute of a connection that holds its SNI name. Python keeps that only for clients.
_SNI_ATTRIBUTE = "gslb_server_name"

# These X509_V_ERR codes of OpenSSL mean that a certificate is self-signed or its issuer is missing.
_UNKNOWN_AUTHORITY = {18, 19, 20, 21}
_INVALID_PURPOSE = 26


# The certificates for one name, with different types of keys. OpenSSL picks one for each client.
Alternatives = tuple[CertifiedKey, ...]
type _ContextCache = Callable[[Alternatives], ssl.SSLContext | None]
type _DomainFinder = Callable[[str], DomainRow | None]

log = logging.getLogger("gslb.worker")


class _ListenerContext(ssl.SSLContext):
    """A context with which connections can begin."""

    with_tickets: ssl.SSLContext | None = None  # replaces it for TLS 1.3


def context_for_hello(context: ssl.SSLContext, hello: bytes) -> ssl.SSLContext:
    """Return the context with which a client begins, from its listener's and its first bytes."""
    with_tickets = context.with_tickets if isinstance(context, _ListenerContext) else None
    return with_tickets if with_tickets is not None and offers_tls_1_3(hello) else context


def alpn_protocols(listener: Listener) -> tuple[str, ...]:
    """Return the protocols that a listener selects if a client offers them (RFC 7301)."""
    if listener.pool:
        return TCP_PROTOCOLS
    return (HTTP2, HTTP) if listener.http2 else (HTTP,)


class _HideNameErrors:
    """A `sys.unraisablehook` that drops the errors about server names that are not ASCII.

    Python fails such a handshake before it calls the SNI callback, and prints a traceback, which
    would let any client fill the log. The failure is reported like any other.
    """

    def __init__(self) -> None:
        self._previous = sys.unraisablehook

    def __call__(self, error: sys.UnraisableHookArgs) -> None:
        trace = error.exc_traceback
        in_handshake = trace is not None and trace.tb_frame.f_code.co_name == "do_handshake"
        if not (in_handshake and error.exc_type is UnicodeDecodeError):
            self._previous(error)


def _no_domain(_name: str, /) -> DomainRow | None:
    return None


class TlsTerminator:
    """Holds the TLS settings and the certificates of one listener.

    The supervisor creates it before it forks, so that all workers share the keys of session
    tickets. Each process then calls `update` whenever the settings or the certificates change.

    Attributes:
        context: The context with which connections begin: see `context_for_hello`. During the
            handshake, a connection switches to the context of the certificate for its server name.
            `update` replaces it.
    """

    def __init__(self) -> None:
        if not isinstance(sys.unraisablehook, _HideNameErrors):
            sys.unraisablehook = _HideNameErrors()

        self._shared_context = self._first_context()
        self.context: ssl.SSLContext = self._context_without_tickets()

        self._names: SniTable[Alternatives] = SniTable(())
        self._context_of: _ContextCache = lambda _: None
        self._domain_context_of: _ContextCache = lambda _: None
        self._find_domain: _DomainFinder = _no_domain
        # `update` remembers what it last applied, so that it can skip a call without changes.
        self._inputs: object = None

    def update(
        self,
        tls: ListenTls,
        keys: TlsSecrets,
        *,
        alpn: Sequence[str] = (HTTP,),
        default_name: str | None = None,
        find_domain: _DomainFinder = _no_domain,
    ) -> None:
        """Use these settings from the next handshake on.

        Certificates that are not in `keys` are left out. Clients without a known server name get
        the certificate for `default_name` if there is one, and otherwise the first.
        `find_domain` is `CustomerDomains.certified`, which applies to automatic certificates.

        Raises:
            TlsError: OpenSSL rejects a setting. Nothing has changed in that case.
        """
        self._find_domain = find_domain if tls.is_automatic else _no_domain
        available = list(_prefer_valid(keys.of_listener(tls), keys.expired))
        inputs = (tls, alpn, default_name, available, keys.authorities.get(tls.client_ca))
        if inputs == self._inputs:
            return

        context = self._context_without_tickets()
        self._configure(context, tls, keys, alpn)
        if not tls.client_ca:
            self._configure(self._shared_context, tls, keys, alpn)
            context.with_tickets = self._shared_context
        self.context = context
        self._names = certificates_by_name(available)
        if default_name is not None:
            self._names.default = self._names.find(default_name)
        create = partial(self._create_context, tls, keys, alpn)
        self._context_of = lru_cache(CONTEXTS_MAX)(create)
        self._domain_context_of = lru_cache(DOMAIN_CONTEXTS_MAX)(create)
        self._inputs = inputs

    def _first_context(self) -> _ListenerContext:
        context = _ListenerContext(ssl.PROTOCOL_TLS_SERVER)
        context.options |= ssl.OP_NO_RENEGOTIATION
        context.sni_callback = self._select_certificate
        return context

    def _context_without_tickets(self) -> _ListenerContext:
        context = self._first_context()
        context.options |= ssl.OP_NO_TICKET  # for TLS 1.2
        context.num_tickets = 0  # for TLS 1.3
        return context

    def _select_certificate(
        self, connection: ssl.SSLObject, name: str | None, context: ssl.SSLContext
    ) -> int | None:
        """The SNI callback, which is called for every handshake, with or without a name."""
        del context
        if name and (domain := self._find_domain(name)):
            selected = self._domain_context_of((_material_of(domain),))
        else:
            alternatives = self._names.find(name)
            selected = self._context_of(alternatives) if alternatives is not None else None
        if selected is None:
            return ssl.ALERT_DESCRIPTION_INTERNAL_ERROR

        connection.context = selected
        setattr(connection, _SNI_ATTRIBUTE, name)
        return None

    def serves(self, connection: ssl.SSLObject, host: str) -> bool:
        """Whether a connection may carry requests for `host`: not if it has its own certificate.

        Browsers send the requests for all names of a certificate over one HTTP/2 connection, even
        if it is a wildcard.
        """
        name: str | None = getattr(connection, _SNI_ATTRIBUTE, None)
        if not name:
            return True
        if (domain := self._find_domain(host)) is not None:
            return domain.name == name.lower().rstrip(".")
        own = self._names.own(host)
        return own is None or (own == self._names.find(name) and not self._find_domain(name))

    def _create_context(
        self, tls: ListenTls, keys: TlsSecrets, alpn: Sequence[str], alternatives: Alternatives
    ) -> ssl.SSLContext | None:
        """Create the context for the certificates of one name.

        It needs the listener's settings, too, because OpenSSL reads some after the switch.
        """
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        material = alternatives[0]
        try:
            self._configure(context, tls, keys, alpn)
            for material in alternatives:
                load_pair(context, material)
        except TlsError as error:
            # This is unexpected, because the control process has checked the certificate.
            facts = material.facts
            label = facts.label if facts.expires else quoted(facts.names[0])
            log.error("the certificate %s %s", label, error, extra={"remedy": error.remedy})
            return None
        return context

    @staticmethod
    def _configure(
        context: ssl.SSLContext, tls: ListenTls, keys: TlsSecrets, alpn: Sequence[str]
    ) -> None:
        context.set_alpn_protocols(alpn)
        context.minimum_version = _VERSIONS[tls.min_version]
        set_ciphers(context, tls.ciphers or DEFAULT_CIPHERS)
        if tls.client_ca:
            is_required = tls.requires_client_certificate
            context.verify_mode = ssl.CERT_REQUIRED if is_required else ssl.CERT_OPTIONAL
            load_authorities(context, keys.authorities.get(tls.client_ca))


def _material_of(domain: DomainRow) -> CertifiedKey:
    """OpenSSL picks the chain and the key from one text. Only control needs their validity."""
    pem = b"".join((domain.pem, domain.issuers))
    return CertifiedKey(pem, pem, b"", CertificateInfo((domain.name,), 0.0, 0.0))


def set_ciphers(context: ssl.SSLContext, ciphers: str) -> None:
    """Set the TLS 1.2 ciphers, in OpenSSL's format; "" keeps the default. Raises TlsError."""
    if ciphers:
        try:
            context.set_ciphers(ciphers)
        except ssl.SSLError:
            raise TlsError(
                f"OpenSSL supports none of the ciphers {ciphers!r}",
                "see openssl ciphers -v",
                "ciphers",
            ) from None


def new_client_context() -> ssl.SSLContext:
    """Return a context that verifies the server, and trusts no CA yet.

    `ssl.create_default_context` is unsuitable: it refuses a CA without the key usage extension,
    which is what `openssl req -x509` creates.
    """
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    # Without this flag, OpenSSL trusts an intermediate certificate only together with its root.
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    return context


def client_context(tls: ServerTls, keys: TlsSecrets, alpn: str = HTTP) -> ssl.SSLContext:
    """Create the context for connections to a pool's servers, offering `alpn`.

    Raises:
        TlsError: The client certificate is missing, or OpenSSL rejects it or the CAs.
    """
    context = new_client_context()
    context.set_alpn_protocols([alpn])

    if not tls.verify:
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
    elif tls.ca:
        load_authorities(context, keys.authorities.get(tls.ca))
    else:
        context.load_default_certs()

    if tls.pair is not None:
        material = keys.pairs.get(tls.pair)
        if material is None:
            raise TlsError(
                f"{tls.pair.certificate} could not be read", "see the log of the control process"
            )
        load_pair(context, material)

    return context


def client_contexts(
    wanted: Iterable[ServerTls],
    before: Mapping[ServerTls, ssl.SSLContext],
    keys: TlsSecrets,
    warn: Callable[[str], None],
    alpn: str = HTTP,
) -> dict[ServerTls, ssl.SSLContext]:
    """Create a client context for each of `wanted`.

    If one can't be created, `warn` is called with the reason, and the context from `before` is
    kept. Without one, the result is a context that trusts no certificate.
    """
    contexts: dict[ServerTls, ssl.SSLContext] = {}
    for tls in wanted:
        try:
            contexts[tls] = client_context(tls, keys, alpn)
        except TlsError as error:
            warn(f"{error} ({error.remedy})")
            contexts[tls] = before.get(tls) or ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    return contexts


def tls_reason(error: ssl.SSLError) -> str:
    """Describe a TLS error, such as `its certificate has expired`, or with OpenSSL's reason."""
    if isinstance(error, ssl.SSLCertVerificationError):
        if error.verify_code in _UNKNOWN_AUTHORITY:
            return "its certificate is signed by an unknown CA: add that CA to `ca`"
        if error.verify_code == _INVALID_PURPOSE:
            return "its certificate is not for servers: its key usage must permit serverAuth"
        # Drop the prefix of messages such as "Hostname mismatch, certificate is not valid…".
        return f"its {error.verify_message.rpartition('mismatch, ')[2].rstrip('.')}"
    return (error.reason or type(error).__name__).lower().replace("_", " ")


def check_key_pair(material: CertifiedKey) -> None:
    """Check that OpenSSL accepts a certificate and its key. Raises TlsError."""
    load_pair(ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), material)


def verification_error(
    material: CertifiedKey, authorities: bytes | None, name: str | None
) -> ssl.SSLCertVerificationError | None:
    """Verify a certificate as a client would, with a handshake in memory.

    Args:
        material: The server's certificate and key.
        authorities: The trusted CAs in PEM; None for those of this system.
        name: The server name that the client requests; None to verify only the chain.

    Returns:
        Why the client rejects the certificate, or None if it accepts it.

    Raises:
        TlsError: OpenSSL rejects the certificate, the key or the CAs.
        ssl.SSLError: The handshake fails for another reason.
    """
    server_context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    verifying_context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    verifying_context.check_hostname = name is not None
    load_pair(server_context, material)
    if authorities is None:
        verifying_context.load_default_certs()
    load_authorities(verifying_context, authorities)

    # Connect both sides through memory. The client has seen the certificate after its second step.
    to_server = ssl.MemoryBIO()
    to_client = ssl.MemoryBIO()
    client = verifying_context.wrap_bio(to_client, to_server, server_hostname=name)
    server = server_context.wrap_bio(to_server, to_client, server_side=True)
    try:
        for side in (client, server, client):
            with suppress(ssl.SSLWantReadError):
                side.do_handshake()
    except ssl.SSLCertVerificationError as error:
        return error
    return None


def load_pair(context: ssl.SSLContext, material: CertifiedKey) -> None:
    """Load a certificate and its key into `context`. Raises TlsError."""
    with _as_file(material.certificate) as certificate, _as_file(material.key) as key:
        try:
            # Always pass a passphrase. Otherwise OpenSSL would prompt for one on the terminal.
            context.load_cert_chain(certificate, key, password=material.passphrase)
        except (ssl.SSLError, ValueError) as error:
            reason = getattr(error, "reason", None) or str(error)
            raise TlsError(
                f"is refused by OpenSSL: {reason}", "use a certificate that OpenSSL accepts"
            ) from error


@contextmanager
def _as_file(data: bytes) -> Iterator[str]:
    """Yield the path of a file with this content, as Python loads keys only from files.

    On Linux, the file exists only in memory.
    """
    # Nodes require /proc, but `gslb check` tries the keys on other systems, too.
    if not linux.has_proc():
        with tempfile.NamedTemporaryFile(buffering=0) as file:
            file.write(data)
            yield file.name
        return

    descriptor = linux.memfd_create("gslb-tls")
    try:
        os.pwrite(descriptor, data, 0)
        yield f"/proc/self/fd/{descriptor}"
    finally:
        os.close(descriptor)


def load_authorities(context: ssl.SSLContext, pem: bytes | None) -> None:
    """Make `context` trust the certificate authorities from loader.py. Raises TlsError."""
    # Without authorities, nothing is trusted, so every certificate is refused.
    if not pem:
        return

    # Without this flag, OpenSSL trusts an intermediate certificate only together with its root.
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    try:
        if TRUSTED_CERTIFICATE.encode() in pem:  # Python reads these only from a file
            with _as_file(pem) as path:
                context.load_verify_locations(path)
        else:
            context.load_verify_locations(cadata=pem.decode("ascii"))
    except ssl.SSLError as error:
        raise TlsError(
            f"authorities are refused by OpenSSL: {error.reason}", "write them in PEM", "ca"
        ) from error


def _prefer_valid(
    certificates: Sequence[CertifiedKey], expired: Container[CertificateInfo]
) -> Iterator[CertifiedKey]:
    """Limit each expired certificate to the names for which there is no valid one.

    For those it stays: clients then show the actual fault, and some of them don't check.
    """
    valid = SniTable((one.facts.names, one) for one in certificates if one.facts not in expired)
    for material in certificates:
        facts = material.facts
        if facts not in expired or valid.default is None:
            yield material
        elif names := tuple(name for name in facts.names if valid.own(name) is None):
            yield replace(material, facts=replace(facts, names=names))


def certificates_by_name(certificates: Sequence[CertifiedKey]) -> SniTable[Alternatives]:
    """Return a table in which each name has its first certificate of each type of key.

    The default is the first certificate, with its alternatives that have all its names.
    """
    if not certificates:
        return SniTable(())

    first = certificates[0]
    default = {first.facts.key_type: first}
    by_name: dict[str, dict[str, CertifiedKey]] = {}
    for material in certificates:
        facts = material.facts
        if facts.key_type not in default and set(first.facts.names) <= set(facts.names):
            default[facts.key_type] = material
        for name in facts.names:
            by_name.setdefault(name.lower().rstrip("."), {}).setdefault(facts.key_type, material)

    named = (((name,), tuple(by_type.values())) for name, by_type in by_name.items())
    return SniTable((((), tuple(default.values())), *named))


class SniTable[T]:
    """Selects a certificate by the server name that a client sends (SNI, RFC 6066 §3).

    Args:
        certificates: The names of each certificate, and the certificate, in configured order. The
            first one is the default. If several have a name, the first of them is used.
    """

    def __init__(self, certificates: Iterable[tuple[Iterable[str], T]]) -> None:
        self._by_name: dict[str, T] = {}
        self.default: T | None = None
        for names, certificate in certificates:
            if self.default is None:
                self.default = certificate
            for name in names:
                self._by_name.setdefault(name.lower().rstrip("."), certificate)

    def find(self, name: str | None) -> T | None:
        """Return the certificate for `name`, or else the default, which may be None."""
        certificate = self.own(name) if name else None
        return self.default if certificate is None else certificate

    def own(self, name: str) -> T | None:
        """Return the certificate that has `name`, or None.

        A wildcard matches exactly one label, the first (RFC 6125 §6.4.3).
        """
        name = name.lower().rstrip(".")
        certificate = self._by_name.get(name)
        if certificate is None:
            certificate = self._by_name.get("*." + name.partition(".")[2])
        return certificate
