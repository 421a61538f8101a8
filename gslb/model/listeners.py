"""The settings of listeners, certificates, and TLS to clients and servers."""

import re
from dataclasses import dataclass
from typing import Annotated, Any, Literal

from annotated_types import MaxLen, MinLen
from pydantic import (
    AfterValidator,
    PlainValidator,
    Strict,
    ValidationInfo,
    ValidatorFunctionWrapHandler,
    WrapValidator,
)

from gslb.model.keys import FromText, Hint, Internal, NullIs, WrittenAs, doc, fitting, refusal
from gslb.model.types import (
    FilePath,
    GuardedPaths,
    HostName,
    Name,
    context_of,
    listen_address,
    network,
    url,
)

UNIX = "unix:"  # the prefix of a Unix socket's address
UNIX_PATH_BYTES_MAX = 107  # sun_path, unix(7)
ADMIN_SOCKET_PREFIX = "gslb-"  # of its file name; commands are sent to no other socket
ALL_NETWORKS = ("0.0.0.0/0", "::/0")
CERTIFICATES_MAX = 10_000  # certificates of one listener
AUTOMATIC_NAMES_MAX = 500  # with automatic certificates; each is in the report of every edge
NETWORKS_MAX = 1000
# Those of Mozilla's "intermediate" configuration: only with forward secrecy, and without CBC.
DEFAULT_CIPHERS = "ECDHE+AESGCM:ECDHE+CHACHA20"

_CIPHERS = re.compile(r"[A-Za-z0-9:+!@=,_-]{1,1024}").fullmatch
_MODE = re.compile(r"0?[0-7]{3}")


# Values


def _parse_listen_address(text: str, info: ValidationInfo) -> str:
    if not text.startswith(UNIX):
        return listen_address(text)
    path = str(context_of(info).resolve(text.removeprefix(UNIX)))
    if text == UNIX or len(path.encode()) > UNIX_PATH_BYTES_MAX or "\0" in path:
        remedy = f"write unix:/run/gslb/http.sock, {UNIX_PATH_BYTES_MAX} bytes at most"
        raise refusal(f"{text!r} is not a Unix socket", remedy)
    return UNIX + path


def _parse_file_mode(text: str) -> int:
    if not _MODE.fullmatch(text):
        raise refusal(
            f"{text!r} is not a file mode", 'write three octal digits in quotes, such as "660"'
        )
    return int(text, 8)


def _parse_proxy_networks(value: Any) -> tuple[str, ...]:
    if value is False:
        return ()
    if value is True:
        return ALL_NETWORKS
    is_valid = (
        isinstance(value, list)
        and 0 < len(value) <= NETWORKS_MAX
        and all(isinstance(item, str) for item in value)
    )
    if not is_valid:
        remedy = "write true, or the networks of your proxies: [10.0.0.0/8]"
        raise refusal("this doesn't specify who sends PROXY headers", remedy)
    return tuple(network(item) for item in value)


def _parse_redirect(value: Any) -> str:
    if value is False:
        return ""
    if value is True:
        return "https"
    target = url(value) if isinstance(value, str) else ""
    if not target.startswith("https://"):
        remedy = "write true for the same host, or https://www.example.com:8443"
        raise refusal("this is not an HTTPS URL to redirect to", remedy)
    return target


def _parse_certificates(value: Any, parse_list: ValidatorFunctionWrapHandler) -> Any:
    if value == "auto":
        return ()
    if isinstance(value, str):
        remedy = "write auto, or a list: [{certificate: www.pem, key: www.key}]"
        raise refusal(f"{value!r} is not a list of certificates", remedy)
    return parse_list(value)


ListenAddress = Annotated[
    str, AfterValidator(_parse_listen_address), Hint("address:port or unix:path")
]
Mode = Annotated[int, FromText(_parse_file_mode), Hint("octal digits", "`660`")]
Ciphers = Annotated[
    str,
    Hint("OpenSSL cipher list"),
    fitting(
        _CIPHERS,
        "is not a list of ciphers",
        "write it as OpenSSL does: ECDHE+AESGCM:ECDHE+CHACHA20",
    ),
]
ProxyNetworks = Annotated[
    tuple[str, ...],
    PlainValidator(_parse_proxy_networks),
    WrittenAs(bool, list[str]),
    Hint("`true`, `false` or list of networks", "`false`"),
]
RedirectToHttps = Annotated[
    str,
    PlainValidator(_parse_redirect),
    WrittenAs(bool, str),
    Hint("`true`, `false` or URL", "`false`"),
]


# To clients


@dataclass(frozen=True, slots=True)
class KeyPair:
    """A certificate and its key.

    The files are read again when they change.
    """

    certificate: Annotated[FilePath, doc("PEM file: the certificate, then the intermediate ones")]
    key: Annotated[FilePath, doc("PEM file of its private key")]
    passphrase_file: Annotated[
        FilePath, NullIs(""), doc("file with the key's passphrase, if it has one")
    ] = ""


@dataclass(frozen=True, slots=True)
class ListenTls:
    """TLS of a listener."""

    pairs: Annotated[
        tuple[KeyPair, ...],
        Strict(False),
        MinLen(1),
        MaxLen(CERTIFICATES_MAX),
        WrapValidator(_parse_certificates),
        WrittenAs(Literal["auto"], Annotated[list[KeyPair], MinLen(1), MaxLen(CERTIFICATES_MAX)]),
        Hint("`auto` or list"),
        doc(
            "chosen by the server name that the client sends (SNI): an exact name, then a "
            "wildcard, else the first. A name may have an RSA and an ECDSA certificate. `auto` "
            "obtains them from a CA: see docs/reference/tls.md",
            name="certificates",
        ),
    ]
    min_version: Annotated[
        Literal["1.2", "1.3"], doc("the lowest TLS version that is accepted")
    ] = "1.2"
    ciphers: Annotated[
        Ciphers, NullIs(""), doc(f"ciphers of TLS 1.2; default: `{DEFAULT_CIPHERS}`")
    ] = ""
    client_ca: Annotated[
        FilePath,
        NullIs(""),
        doc(
            "PEM file of the certificate authorities that issue the certificates of clients "
            "(mTLS): see docs/reference/tls.md"
        ),
    ] = ""
    client_certificate: Annotated[
        Literal["required", "optional"],
        doc("with `client_ca`: whether a client without a certificate is refused or served"),
    ] = "required"

    def __post_init__(self) -> None:
        """Raise `ValueError` if client certificates can't be verified."""
        if self.client_certificate == "optional" and not self.client_ca:
            raise ValueError(
                "client_certificate needs the authorities that issue them: add client_ca"
            )

    @property
    def requires_client_certificate(self) -> bool:
        return bool(self.client_ca) and self.client_certificate == "required"

    @property
    def is_automatic(self) -> bool:
        """Whether it has `certificates: auto`, and so names no files."""
        return not self.pairs


@dataclass(frozen=True, slots=True)
class Listener:
    """A listener.

    The short form is its address alone: `"127.0.0.1:8101"`.
    """

    address: Annotated[
        ListenAddress, doc("`0.0.0.0:443`, `[::]:443` or `unix:/run/gslb/http.sock`")
    ]
    tls: Annotated[
        ListenTls | None,
        doc("HTTPS; without it HTTP. With `tcp`, the servers get the decrypted data"),
    ] = None
    proxy_networks: Annotated[
        ProxyNetworks,
        doc(
            "whether connections begin with a PROXY protocol header: see docs/reference/tls.md",
            name="proxy_protocol",
        ),
    ] = ()
    redirect: Annotated[
        RedirectToHttps,
        doc(
            "redirect every request to HTTPS: to port 443 of the same host, or to this URL; hosts "
            "that are not configured get 421",
            name="redirect_to_https",
        ),
    ] = ""  # "https": on the same host
    mode: Annotated[Mode, doc("permissions of a Unix socket")] = 0o660
    pool: Annotated[
        Name,
        NullIs(""),
        doc("TCP: forward connections to this pool (only in a region's file)", name="tcp"),
    ] = ""
    http2: Annotated[
        bool,
        doc(
            "whether clients may speak HTTP/2, too; without `tls` h2c: see docs/reference/proxy.md"
        ),
    ] = False
    name: Annotated[
        Name,
        NullIs(""),
        doc("for `match.listener` in a region's routes; several listeners may have the same name"),
    ] = ""
    may_bypass: Annotated[
        GuardedPaths,
        doc(
            "with `tcp`: the guarded paths that it is meant to reach: see docs/reference/guards.md"
        ),
    ] = ()

    def __post_init__(self) -> None:
        """Raise `ValueError` for settings that exclude each other."""
        if self.tls is not None and self.redirect:
            raise ValueError(
                "a listener with TLS can't redirect to HTTPS: remove redirect_to_https, or tls"
            )
        if self.may_bypass and not self.pool:
            raise ValueError("may_bypass is for TCP listeners: write it in a route instead")

    @property
    def is_https(self) -> bool:
        return self.tls is not None and not self.pool

    @property
    def scheme(self) -> bytes:
        return b"http" if self.tls is None else b"https"

    @property
    def client_ca(self) -> str:
        return "" if self.tls is None else self.tls.client_ca

    @property
    def requires_client_certificate(self) -> bool:
        return self.tls is not None and self.tls.requires_client_certificate


# To servers


@dataclass(frozen=True, slots=True)
class ServerTls:
    """TLS to a pool's servers."""

    verify: Annotated[bool, doc("false: accept any certificate")] = True
    server_name: Annotated[
        HostName,
        NullIs(""),
        doc(
            "the name that is sent (SNI) and that the certificate must have; default: the "
            "server's `host`"
        ),
    ] = ""
    sni_from_host: Annotated[
        bool,
        doc(
            "use each request's host instead of `server_name`, as Apache needs: see docs/reference/tls.md"
        ),
    ] = False
    ca: Annotated[
        FilePath,
        NullIs(""),
        doc("PEM file of trusted authorities, roots or intermediate ones; default: the system's"),
    ] = ""
    pair: Annotated[KeyPair | None, Internal()] = None  # the client certificate
    certificate: Annotated[
        FilePath, NullIs(""), doc("PEM file of the client certificate (mTLS)")
    ] = ""
    key: Annotated[FilePath, NullIs(""), doc("PEM file of its private key")] = ""
    passphrase_file: Annotated[
        FilePath, NullIs(""), doc("file with the key's passphrase, if it has one")
    ] = ""

    def __post_init__(self) -> None:
        """Set ``pair``. Raise `ValueError` if a setting lacks another one that it needs."""
        if self.sni_from_host and not self.server_name:
            raise ValueError(
                "sni_from_host needs a name for health checks and for requests without a host "
                "name: add server_name, such as www.example.com"
            )
        if bool(self.certificate) != bool(self.key):
            raise ValueError("a certificate and its key belong together: write both, or neither")
        if self.certificate:
            object.__setattr__(
                self, "pair", KeyPair(self.certificate, self.key, self.passphrase_file)
            )
