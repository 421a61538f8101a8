"""The types of configuration values: addresses, names, URLs, paths and secrets.

Each is an annotated type, whose validator converts a text to its canonical form or rejects it with
a remedy. Validators do no I/O; they read files and environment variables through
`ValidationContext`.
"""

import base64
import ipaddress
import math
import re
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Annotated, Any, Literal, Protocol, TypedDict, cast
from urllib.parse import quote, unquote_plus, urlsplit

from annotated_types import Ge, Le, MaxLen, MinLen
from pydantic import (
    AfterValidator,
    BeforeValidator,
    PlainValidator,
    Strict,
    StringConstraints,
    ValidationInfo,
)
from pydantic_core import PydanticCustomError

from gslb.errors import SECRET_PERMISSIONS, RedisUrlError
from gslb.model.idn import ascii_remedy
from gslb.model.keys import FromText, Hint, TextLike, WrittenAs, check_length, fitting, refusal
from gslb.model.redis_url import parse_redis_url
from gslb.model.units import (
    Duration,
    DurationRange,
    Share,
    ShareRange,
    is_address,
    parse_duration,
    split_host_port,
)

PORT_MAX = 65_535
KEYS_MAX = 4
CLUSTER_KEY_MIN = 32  # characters
CLUSTER_KEY_VARIABLE = "GSLB_CLUSTER_KEY"  # has the key if the configuration has none
TSIG_SECRET_MIN = 16  # bytes
WORKERS_MAX = 64
NAME_MAX = 63
HOST_NAME_MAX = 253
NETWORKS_MAX = 50_000
URL_MAX = 2048
PATH_MAX = 1024

# A label that the C library would parse as part of an IPv4 address.
_is_numeric_label = re.compile(r"\d*|0[xX][0-9A-Fa-f]*").fullmatch
_LABEL = re.compile(r"[a-z0-9_]([a-z0-9_-]{0,61}[a-z0-9_])?")
# RFC 9110 §5.6.2: field and cookie names
TOKEN = re.compile(r"[!#$%&'*+\-.^_`|~0-9A-Za-z]{1,128}").fullmatch
_NAME = re.compile(r"[A-Za-z0-9]([A-Za-z0-9._-]{0,61}[A-Za-z0-9])?").fullmatch
_KUBERNETES_SERVICE = re.compile(r"[a-z0-9-]{1,63}/[a-z0-9-]{1,63}(:[a-z0-9-]{1,63})?").fullmatch
SERVER_ID = re.compile(r"[A-Za-z0-9\[][A-Za-z0-9._:\]\[-]{0,62}").fullmatch
_COUNTRY = re.compile(r"[A-Z]{2}").fullmatch
_DOMAIN = re.compile(
    r"(?:[a-z0-9](?:[a-z0-9-]{0,61}[a-z0-9])?\.)+[a-z0-9-]{2,63}", re.ASCII
).fullmatch


class ValidationContext(Protocol):
    """Gives validators access to the file system and the environment."""

    def resolve(self, path: str) -> Path:
        """Resolve a path relative to the configuration directory."""

    def read_file(self, path: Path, size_max: int) -> bytes:
        """Read up to ``size_max`` + 1 bytes as a part of the configuration, or raise `OSError`."""

    def read_secret(self, path: Path) -> str:
        """Read a small file, or raise `ValueError` with a message for users."""

    def variable(self, name: str) -> str | None:
        """Return an environment variable, if it is set."""

    @property
    def has_secrets(self) -> bool:
        """Whether secrets are read. If not, they are replaced by placeholders valid as any key."""


# Numbers

Count = Annotated[int, Ge(1), Le(100)]  # of checks in a row
Percentage = Annotated[Share, ShareRange("0%", "100%")]
PositiveShare = Annotated[Share, ShareRange("1%", "100%")]
ShortTime = Annotated[Duration, DurationRange("10ms", "1h")]
LongTime = Annotated[Duration, DurationRange("10ms", "1d")]
Ttl = Annotated[Duration, DurationRange("0s", "7d", whole=True)]
SoaTime = Annotated[Duration, DurationRange("1s", "60d", whole=True)]


# Names


def host_name(text: str) -> str:
    """Normalize a DNS name to lower case without a trailing dot (RFC 1123 §2.1, RFC 8552)."""
    name = text.lower().removesuffix(".")
    check_length(name, HOST_NAME_MAX)
    if not name.isascii():
        raise refusal(f"{text!r} has letters that DNS does not allow", ascii_remedy(text))
    labels = name.split(".")
    if max(map(len, labels)) > NAME_MAX:
        raise refusal(
            f"{text!r} is not a DNS name", f"write at most {NAME_MAX} characters between two dots"
        )
    if not all(map(_LABEL.fullmatch, labels)):
        raise refusal(
            f"{text!r} is not a DNS name",
            "write letters, digits and '-' with dots, such as www.example.com",
        )
    return name


def host_pattern(text: str) -> str:
    """Validate a host name. With a leading ``*.``, it matches all names below it."""
    if text.startswith("*."):
        check_length(text, HOST_NAME_MAX)
        return "*." + host_name(text[2:])
    if "*" in text:
        raise refusal(
            f"{text!r} is not a valid host pattern",
            "a wildcard is a whole first label: *.example.com",
        )
    return host_name(text)


def _search_name(text: str) -> str:
    """Normalize a DNS name, but keep a trailing dot, which rules out search domains."""
    return host_name(text) + ("." if text.endswith(".") else "")


def server_host(text: str) -> str:
    """Normalize an IP address or a host name, neither of which may have a port."""
    try:
        address = ipaddress.ip_address(text)
    except ValueError:
        pass
    else:
        return str((isinstance(address, ipaddress.IPv6Address) and address.ipv4_mapped) or address)
    if ":" in text and "/" in text:
        remedy = "write an IP address or a host name, without scheme, port or path"
        raise refusal(f"{text!r} is not a host", remedy)
    # This also rejects forms like 127.1 and 0x7f000001.
    if text.startswith("[") or ":" in text or all(map(_is_numeric_label, text.split("."))):
        raise refusal(
            f"{text!r} is not a host",
            "write an IP address without brackets or port, or a host name",
        )
    return host_name(text)


def _domain(text: str) -> str:
    domain = text.lower().removeprefix(".").removesuffix(".")
    if not domain.isascii():
        raise refusal(f"{text!r} has letters that DNS does not allow", ascii_remedy(text))
    if not _DOMAIN(domain):
        raise refusal(
            f"{text!r} is not a domain", "write a name of at least two labels, such as example.com"
        )
    return domain


Country = Annotated[
    str,
    Hint("ISO 3166-1 code"),
    fitting(
        _COUNTRY, "is not a country", "write its two-letter ISO 3166-1 code in capitals, such as IE"
    ),
]
FieldName = Annotated[
    str,
    Hint("field name"),
    fitting(TOKEN, "is not a field name", "write letters, digits and hyphens"),
]
CookieName = Annotated[
    str, fitting(TOKEN, "can't be a cookie's name", "write letters, digits and hyphens")
]
Domain = Annotated[str, AfterValidator(_domain)]
Name = Annotated[
    str,
    Hint("name"),
    fitting(
        _NAME,
        "can't be a name",
        f"use letters, digits, '-', '_' and '.', at most {NAME_MAX} of them",
    ),
]
ServerId = Annotated[
    str,
    Hint("name"),
    fitting(
        SERVER_ID,
        "can't be a server's id",
        f"use letters, digits, '-', '_', '.', at most {NAME_MAX}",
    ),
]
KubernetesService = Annotated[
    str,
    Hint("`namespace/service`"),
    fitting(
        _KUBERNETES_SERVICE,
        "is not a Kubernetes Service",
        "write shop/web, or shop/web:http with the name of a port",
    ),
]
HostName = Annotated[str, AfterValidator(host_name), Hint("DNS name")]
HostPattern = Annotated[str, AfterValidator(host_pattern), Hint("DNS name, or `*.` and one")]
SearchName = Annotated[str, AfterValidator(_search_name), Hint("DNS name")]
ServerHost = Annotated[str, AfterValidator(server_host), Hint("IP address or host name")]


# Addresses


def _address(text: str) -> str:
    try:
        address = ipaddress.ip_address(text)
    except ValueError:
        raise refusal(
            f"{text!r} is not an IP address", "write it as 192.0.2.10 or 2001:db8::10"
        ) from None
    if isinstance(address, ipaddress.IPv6Address) and (address.scope_id or address.ipv4_mapped):
        raise refusal(
            f"{text!r} is a scoped or an IPv4-mapped address", "write a plain IPv4 or IPv6 address"
        )
    return str(address)


def _published_address(text: str) -> str:
    """Normalize an IP address that clients are to connect to."""
    address = ipaddress.ip_address(_address(text))
    if address.is_unspecified or address.is_multicast:
        raise refusal(
            f"{text!r} is not an address of one host", "write the address that clients connect to"
        )
    return str(address)


def _target(text: str) -> str:
    """Normalize a region's target, which is a published address or a host name."""
    host = server_host(text)
    return _published_address(host) if is_address(host) else host


def network(text: str) -> str:
    """Normalize a network, or a single address."""
    try:
        return str(ipaddress.ip_network(text))
    except ValueError:
        pass
    try:
        remedy = f"the network is {ipaddress.ip_network(text, strict=False)}"
    except ValueError:
        remedy = "write it as 10.0.0.0/8, 192.0.2.1 or 2001:db8::/32"
    raise refusal(f"{text!r} is not a network", remedy)


def listen_address(text: str) -> str:
    """Normalize an ``address:port``."""
    remedy = "write address and port, such as 127.0.0.1:53 or [::1]:53"
    host, colon, port = text.rpartition(":")
    bracketed = host.startswith("[") and host.endswith("]")
    try:
        address = ipaddress.ip_address(host[1:-1] if bracketed else host)
    except ValueError:
        if host == "localhost":
            remedy = f"write the address: 127.0.0.1:{port}"
        elif colon and not host:
            remedy = f"to listen on all addresses write 0.0.0.0:{port} and [::]:{port}"
        raise refusal(f"{text!r} is not an address to listen on", remedy) from None
    if bracketed != (address.version == 6) or "%" in host:
        raise refusal(f"{text!r} is not an address to listen on", remedy)
    if address.is_multicast or (
        isinstance(address, ipaddress.IPv6Address)
        and (address.is_link_local or address.ipv4_mapped)
    ):
        raise refusal(
            f"{text!r} is a multicast, link-local or IPv4-mapped address",
            "write a plain IPv4 or IPv6 address",
        )
    if not (port.isascii() and port.isdigit() and len(port) <= 5 and 1 <= int(port) <= PORT_MAX):
        raise refusal(f"{text!r} has no valid port", f"ports go from 1 to {PORT_MAX}")
    return f"[{address}]:{int(port)}" if bracketed else f"{address}:{int(port)}"


Address = Annotated[str, AfterValidator(_published_address), Hint("IP address")]
Target = Annotated[str, AfterValidator(_target), Hint("IP address or host name")]
Network = Annotated[str, AfterValidator(network), Hint("network or address")]
Networks = Annotated[tuple[Network, ...], Strict(False), MinLen(1), MaxLen(NETWORKS_MAX)]
Listen = Annotated[str, AfterValidator(listen_address), Hint("address:port")]


# DNS


def _resolver(text: str) -> tuple[str, int]:
    try:
        return str(ipaddress.ip_address(text)), 53
    except ValueError:
        return split_host_port(listen_address(text))


Resolver = Annotated[tuple[str, int], FromText(_resolver), Hint("address, perhaps with a port")]


# Failback


def parse_failback(never: str) -> Callable[[Any], float]:
    """Create a parser of a failback delay in seconds. The keyword ``never`` means infinity."""

    def read(value: Any) -> float:
        if value in (never, "immediate"):
            return math.inf if value == never else 0.0
        duration = value.removeprefix("after ") if isinstance(value, str) else value
        try:
            return parse_duration(duration)
        except ValueError:
            raise refusal(
                f"{value!r} is not a valid failback mode", f"write {never}, immediate, or after 10m"
            ) from None

    return read


FAILBACK_DELAY = TextLike(r"(after )?\s*(\d+(\.\d+)?(ms|s|m|h|d))+", "after 10m")
RegionFailback = Annotated[
    Any,
    PlainValidator(parse_failback("manual")),
    WrittenAs(Literal["immediate", "manual"], FAILBACK_DELAY),
    Hint("`immediate`, `after 10m` or `manual`"),
]


# URLs and paths


def url(text: str) -> str:
    """Normalize a URL that consists of a scheme, a host and an optional port."""
    check_length(text, URL_MAX)
    remedy = (
        "write http:// or https://, a host and perhaps a port, such as http://eu.example.com or "
        "http://192.0.2.1:8080"
    )
    try:
        parts = urlsplit(text)
        port = parts.port
    except ValueError:
        raise refusal(f"{text!r} is not a URL", remedy) from None
    scheme = parts.scheme.lower()
    host = parts.hostname or ""
    if scheme not in {"http", "https"} or not host:
        raise refusal(f"{text!r} is not an http or https URL", remedy)
    if (
        parts.username is not None
        or parts.path not in {"", "/"}
        or parts.query
        or parts.fragment
        or port == 0
    ):
        raise refusal(f"{text!r} has more than scheme, host and port", remedy)
    try:
        normalized = str(ipaddress.ip_address(host))
        normalized = f"[{normalized}]" if ":" in normalized else normalized
    except ValueError:
        normalized = server_host(host)
    default = {"http": 80, "https": 443}[scheme]
    return f"{scheme}://{normalized}" + (f":{port}" if port not in {None, default} else "")


_BASE_URL = re.compile(r"([^/]*+//[^/]*+)(/.*+)").fullmatch
# The characters of RFC 3986 §3.3, except `*`, which is our wildcard.
_BASE_PATH = re.compile(r"(?:[-\w/.~!$&'()+,;=:@]|%[0-9A-Fa-f]{2})*+", re.ASCII).fullmatch


def _base_url(text: str) -> str:
    """Normalize a URL that may have a path. Targets are appended, so it loses its last slash."""
    parts = _BASE_URL(text)
    if parts is None or len(text) > URL_MAX:
        return url(text)
    origin = url(parts[1])
    base_path = parts[2].rstrip("/")
    if not _BASE_PATH(base_path) or {".", ".."} & set(unquote_plus(base_path).split("/")):
        raise refusal(
            f"{base_path!r} is not a plain path",
            "write it as /pub/linux, without a query or dot segments, and with %20 for a space",
        )
    return origin + base_path


def _url_pattern(text: str) -> str:
    """Normalize a URL whose host may start with ``*.``."""
    if "://*." not in text:
        return _base_url(text)
    return _base_url(text.replace("://*.", "://any.", 1)).replace("://any.", "://*.", 1)


def _http_url(text: str) -> str:
    """Validate a URL with any credentials, path and query."""
    check_length(text, URL_MAX)
    try:
        parts = urlsplit(text)
        is_valid = parts.scheme in {"http", "https"} and bool(parts.hostname) and parts.port != 0
    except ValueError:
        is_valid = False
    if not is_valid or parts.fragment or not text.isascii() or not text.isprintable():
        raise refusal(
            "this is not an http or https URL to call",
            "write it as https://scaler.example.com/hook",
        )
    return text


def _hook_url(text: str, remedy: str = "remove user and password") -> str:
    """Validate a URL that is written in the configuration, where credentials would be exposed."""
    if urlsplit(_http_url(text)).username is not None:
        raise refusal("a URL in the configuration must not contain credentials", remedy)
    return text


def check_authorization(urls: Iterable[str], token: str | None) -> None:
    """Refuse a token that can't be sent to these URLs in the field `Authorization`."""
    if token and not token.isprintable():
        raise refusal("the token has a line break or a control character", "write it on one line")
    if token and any(urlsplit(text).username is not None for text in urls):
        raise refusal("there is a token, and the URL has credentials", "remove one of them")


def _redis_url(text: str) -> str:
    check_length(text, URL_MAX)
    try:
        parse_redis_url(text)
    except RedisUrlError as error:
        raise refusal(error.problem, error.remedy) from None
    return text


def context_of(info: ValidationInfo) -> ValidationContext:
    """Return the context that `load` passed to the validators."""
    return cast("ValidationContext", info.context)


def path(text: str, info: ValidationInfo) -> str:
    """Make a path absolute, resolving it relative to the configuration directory."""
    check_length(text, PATH_MAX)
    if not text or "\0" in text:
        raise refusal("this is not a path", "write a path, absolute or relative to this directory")
    return str(context_of(info).resolve(text))


Url = Annotated[str, AfterValidator(url), Hint("URL")]
BaseUrl = Annotated[str, AfterValidator(_base_url), Hint("URL")]
UrlPattern = Annotated[str, AfterValidator(_url_pattern), Hint("URL")]
HookUrl = Annotated[str, AfterValidator(_hook_url), Hint("URL")]
FilePath = Annotated[str, AfterValidator(path), Hint("path")]


# Workers and secrets


def _workers(value: object) -> int | Literal["auto"]:
    if value == "auto":
        return "auto"
    if isinstance(value, int) and not isinstance(value, bool) and 0 <= value <= WORKERS_MAX:
        return value
    raise refusal(
        f"{value!r} is not a number of workers", f"write auto, or a number from 0 to {WORKERS_MAX}"
    )


def _read_secret(value: object, info: ValidationInfo) -> str:
    """Read a secret whose format has no room for a byte order mark, so that one can be dropped."""
    if text := _read_exact_secret(value, info).removeprefix("\ufeff").strip():
        return text
    raise refusal("this secret is empty", "set it")


def _read_exact_secret(value: object, info: ValidationInfo) -> str:
    """Read a secret from the file or the environment variable that ``value`` names.

    Only the blanks around it are removed: see config/validate/secrets.py.
    """
    remedy = "write {file: path} or {env: NAME}: secrets must not be written in the configuration"
    if not isinstance(value, dict) or len(value) != 1:
        raise refusal("this doesn't specify the source of the secret", remedy)
    ((kind, source),) = value.items()
    if (
        kind not in {"file", "env"}
        or not isinstance(source, str)
        or not 0 < len(source) <= PATH_MAX
        or "\0" in source
    ):
        raise refusal("this doesn't specify the source of the secret", remedy)
    context = context_of(info)
    if kind == "file":
        try:
            text = context.read_secret(context.resolve(source))
        except ValueError as error:
            remedy = "write the secret into that file, or name another one"
            if isinstance(error.__cause__, PermissionError):
                remedy = f"use sudo for a command; for a node, {SECRET_PERMISSIONS}"
            elif isinstance(error.__cause__, UnicodeError):
                remedy = "save it as UTF-8"
            raise refusal(str(error), remedy) from None
    else:
        text = context.variable(source) or ""
        try:
            text.encode()
        except UnicodeEncodeError:
            raise refusal(f"the variable {source} is not UTF-8", "encode it in Base64") from None
    if not text.strip():
        if kind == "file":
            message = f"the file {source} is empty"
            remedy = "set it"
        else:
            message = f"the variable {source} is not set"
            remedy = "set it where the node is started, and stop and start a running one"
        raise refusal(
            message, f"{remedy}; or leave the key out: then each node makes its own secret at start"
        )
    return text.strip()


def _read_keys(value: object, info: ValidationInfo) -> tuple[str, ...]:
    """Read one secret or a list of them. The first one signs, and all of them verify.

    A file may have one on each line, so that a rotation doesn't change the configuration.
    """
    sources = value if isinstance(value, list) else [value]
    if not 0 < len(sources) <= KEYS_MAX:
        raise refusal(
            "there are too many keys, or none",
            f"write 1 to {KEYS_MAX}: the first signs, all verify",
        )
    lines = "\n".join(_read_exact_secret(source, info) for source in sources).splitlines()
    keys = tuple(filter(None, map(str.strip, lines)))
    if len(keys) > KEYS_MAX:
        raise refusal(f"there are more than {KEYS_MAX} keys", "remove the old ones")
    return keys


def _cluster_keys(value: object, info: ValidationInfo) -> tuple[str, ...]:
    """Read keys, which must be too long to be guessed from their signatures."""
    keys = _read_keys(value, info)
    if min(map(len, keys)) < CLUSTER_KEY_MIN:
        raise refusal(
            f"a key is shorter than {CLUSTER_KEY_MIN} characters",
            "generate one with `openssl rand -hex 32`",
        )
    return keys


_TSIG_KEY_FILE = re.compile(r"\s*key\s.*\bsecret\s+\"?([^\s\";]+)\"?\s*;.*", re.DOTALL)


def _tsig_secret(value: object, info: ValidationInfo) -> str:
    """Read a Base64 secret, either plain or from a BIND key file."""
    text = _read_secret(value, info)
    match = _TSIG_KEY_FILE.fullmatch(text)
    text = match[1] if match else text
    try:
        size = len(base64.b64decode(text, validate=True))
    except ValueError:
        size = 0
    if size < TSIG_SECRET_MIN:
        remedy = "generate one with `tsig-keygen NAME` or `openssl rand -base64 32`"
        raise refusal("this is not the secret of a TSIG key", remedy)
    return text


def _secret_url(value: object, info: ValidationInfo) -> str:
    """Read the URL of a webhook as a secret, since anyone who knows it can post there."""
    text = _read_secret(value, info)
    try:
        return _http_url(text) if context_of(info).has_secrets else text
    except PydanticCustomError:
        remedy = "copy it from the receiver, such as https://hooks.slack.com/services/…"
        if "@" in text:
            remedy = "user and password must be percent-encoded, such as %2F for /"
        raise refusal("this is not the URL of an incoming webhook", remedy) from None


def _webhook_url(value: object, info: ValidationInfo) -> str:
    if isinstance(value, str):
        return _hook_url(value, "put the URL into a file, and write {file: path} here")
    return _secret_url(value, info)


_REDIS_FILE = re.compile(r"([?&]ssl_(?:ca_certs|certfile|keyfile)=)([^&]+)")


def _resolve_redis_files(text: str, info: ValidationInfo) -> str:
    """Make the paths in a Redis URL absolute, like all others in the configuration."""
    return _REDIS_FILE.sub(lambda match: match[1] + quote(path(unquote_plus(match[2]), info)), text)


def _redis_secret(value: object, info: ValidationInfo) -> object:
    """Read a Redis URL that is given as a secret, as one with a password should be."""
    if not isinstance(value, dict):
        return value
    secret = _read_secret(value, info)
    return secret if context_of(info).has_secrets else f"redis://{secret[:NAME_MAX]}"


class SecretForm(TypedDict, total=False):
    """The source of a secret."""

    file: str
    env: str


Workers = Annotated[
    Any,
    PlainValidator(_workers),
    WrittenAs(Literal["auto"], Annotated[int, Ge(0), Le(WORKERS_MAX)]),
    Hint("`auto` or number"),
]
Word = Annotated[str, StringConstraints(max_length=4096, pattern=r"^[^\x00]*$")]  # of a command
SecretText = Annotated[str, PlainValidator(_read_secret), WrittenAs(SecretForm), Hint("secret")]
Secret = Annotated[str | None, PlainValidator(_read_secret), WrittenAs(SecretForm), Hint("secret")]
ExactSecret = Annotated[
    str | None, PlainValidator(_read_exact_secret), WrittenAs(SecretForm), Hint("secret")
]
SlackUrl = Annotated[str | None, PlainValidator(_secret_url), WrittenAs(SecretForm), Hint("secret")]
WebhookUrl = Annotated[
    str, PlainValidator(_webhook_url), WrittenAs(str, SecretForm), Hint("URL or secret")
]
TsigSecret = Annotated[str, PlainValidator(_tsig_secret), WrittenAs(SecretForm), Hint("secret")]
_Keys = Annotated[
    tuple[str, ...], WrittenAs(SecretForm, list[SecretForm]), Hint("secret, or a list of them")
]
Keys = Annotated[_Keys, PlainValidator(_read_keys)]
ClusterKeys = Annotated[_Keys, PlainValidator(_cluster_keys)]
RedisUrl = Annotated[
    str,
    BeforeValidator(_redis_secret),
    AfterValidator(_redis_url),
    AfterValidator(_resolve_redis_files),
    WrittenAs(str, SecretForm),
    Hint("URL or secret"),
]


# The value of `may_bypass`
GuardedPaths = Annotated[
    tuple[Annotated[str, MinLen(1), MaxLen(URL_MAX), Hint("path or expression")], ...],
    Strict(False),
    MaxLen(100),
]
