"""The only parser of Redis URLs, which docs/concepts/state.md#the-shared-store describes.

redis-py never sees a URL, so a node can use every one that `gslb check` accepts.
"""

import ipaddress
import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from urllib.parse import parse_qsl, unquote, urlsplit

from gslb.errors import RedisUrlError

_FORMS = {
    "redis": "redis://host:6379/0",
    "rediss": "rediss://host:6379/0",
    "unix": "unix:///path",
    "redis+sentinel": "redis+sentinel://host:26379,host:26379/NAME/0",
    "redis+cluster": "redis+cluster://host:6379,host:6379",
}
# urlsplit refuses a list of hosts that has an IPv6 address.
_URL = re.compile(r"([a-z+]+)://([^/?#]*+)([^?#]*+)(?:\?([^#]*+))?")
_DATABASE = "[0-9]{1,9}"
_PATHS = {
    "redis": re.compile(f"/?(?P<db>{_DATABASE})?").fullmatch,
    "rediss": re.compile(f"/?(?P<db>{_DATABASE})?").fullmatch,
    "unix": re.compile("(?P<socket>/.+)").fullmatch,
    "redis+sentinel": re.compile(f"/(?P<master>[^/@=]+)(?:/(?P<db>{_DATABASE})?)?").fullmatch,
    "redis+cluster": re.compile("/?0?").fullmatch,
}
_TLS_OPTIONS = (
    "ssl",
    "ssl_ca_certs",
    "ssl_certfile",
    "ssl_keyfile",
    "ssl_cert_reqs",
    "ssl_check_hostname",
)
_OPTIONS = {
    "redis": (*_TLS_OPTIONS, "ipv6", "db"),
    "rediss": (*_TLS_OPTIONS, "ipv6", "db"),
    "unix": ("db",),
    "redis+sentinel": (*_TLS_OPTIONS, "sentinel_username", "sentinel_password"),
    "redis+cluster": _TLS_OPTIONS,
}


@dataclass(frozen=True, slots=True)
class RedisTls:
    """The TLS options of a Redis URL. See `tls_context` in http/tls/outbound.py."""

    ca: str | None
    certificate: str | None
    key: str | None
    verify: bool
    check_hostname: bool


@dataclass(frozen=True, slots=True)
class ParsedRedisUrl:
    """The parts of a Redis URL.

    Attributes:
        public: The URL without credentials and options, for logs and metrics.
        kind: "single", "sentinel" or "cluster".
        hosts: The server, the Sentinels, or nodes of the Cluster. Empty with a `socket`.
        ipv6: A second address of a single server. With two URLs instead, a node would take them for
            two servers, and report one as unreachable.
        socket: The path of a Unix socket.
        master: The name under which the Sentinels know the server.
    """

    public: str
    kind: str
    hosts: tuple[tuple[str, int], ...]
    ipv6: str
    socket: str
    master: str
    database: int
    tls: RedisTls | None
    username: str
    password: str = field(repr=False)
    sentinel_username: str
    sentinel_password: str = field(repr=False)


def parse_redis_url(text: str) -> ParsedRedisUrl:
    """Parse a URL, or raise RedisUrlError, whose message never contains a password."""
    match = _URL.fullmatch(text)
    if match is None or match[1] not in _FORMS or not text.isprintable():
        raise _malformed(text)
    scheme, authority, path, query = match.groups("")
    credentials, _, host_list = authority.rpartition("@")
    if " " in authority:
        raise _malformed(text)
    username, _, password = credentials.partition(":")
    kind = scheme.partition("+")[2] or "single"
    options = dict(parse_qsl(query, keep_blank_values=True))

    try:
        hosts = tuple(_parse_host(host, kind) for host in host_list.split(",")) if host_list else ()
    except ValueError:
        raise _malformed(text) from None
    path_match = _PATHS[scheme](path)
    if not path_match or bool(hosts) == (scheme == "unix") or (kind == "single" and len(hosts) > 1):
        raise _malformed(text)
    path_parts = path_match.groupdict("")

    if unknown := options.keys() - _OPTIONS[scheme]:
        if "@" in query or "sentinel_password" in options:  # it may be the rest of a password
            raise _malformed(text)
        raise RedisUrlError(
            f"a {scheme}:// URL has no option {min(unknown)!r}",
            f"the options are {', '.join(_OPTIONS[scheme])}",
        )
    _check_values(options)

    return ParsedRedisUrl(
        public=f"{scheme}://{host_list}{path}",
        kind=kind,
        hosts=hosts,
        ipv6=options.get("ipv6", ""),
        socket=unquote(path_parts.get("socket", "")),
        master=unquote(path_parts.get("master", "")),
        database=int(path_parts.get("db") or options.get("db") or 0),
        tls=_parse_tls(scheme, options),
        username=unquote(username),
        password=unquote(password),
        sentinel_username=options.get("sentinel_username", ""),
        sentinel_password=options.get("sentinel_password", ""),
    )


def _malformed(text: str) -> RedisUrlError:
    remedy = f"write it as {_FORMS.get(text.partition('://')[0], ' or '.join(_FORMS.values()))}"
    if "@" in text:
        remedy += "; user and password must be percent-encoded, such as %2F for /"
    return RedisUrlError("this is not the URL of a Redis", remedy)


def _parse_host(text: str, kind: str) -> tuple[str, int]:
    parts = urlsplit(f"//{text}")
    if not parts.hostname or "=" in text or parts.port == 0:
        raise ValueError
    return parts.hostname, parts.port or (26_379 if kind == "sentinel" else 6_379)


def _check_values(options: Mapping[str, str]) -> None:
    database = options.get("db", "0")
    if not re.fullmatch(_DATABASE, database):
        raise RedisUrlError("the option db is not a number", "write db=0")
    if "ssl_keyfile" in options and "ssl_certfile" not in options:
        raise RedisUrlError("the option ssl_keyfile needs a certificate", "add ssl_certfile")
    try:
        ipaddress.IPv6Address(options.get("ipv6", "::"))
    except ValueError:
        remedy = "write it without brackets and port, such as ipv6=2001:db8::1"
        raise RedisUrlError("the option ipv6 is not an IPv6 address", remedy) from None


def _parse_tls(scheme: str, options: Mapping[str, str]) -> RedisTls | None:
    def is_on(name: str, on: str = "true", off: str = "false") -> bool:
        value = options.get(name, on).lower()
        if value not in {on, off}:
            raise RedisUrlError(f"the option {name} has an invalid value", f"write {on} or {off}")
        return value == on

    is_implied = scheme == "rediss" or any(name.startswith("ssl_") for name in options)
    if is_implied and not is_on("ssl"):
        raise RedisUrlError("ssl=false contradicts the rest of the URL", "remove it")
    if not is_implied and not ("ssl" in options and is_on("ssl")):
        return None
    return RedisTls(
        ca=options.get("ssl_ca_certs"),
        certificate=options.get("ssl_certfile"),
        key=options.get("ssl_keyfile"),
        verify=is_on("ssl_cert_reqs", "required", "none"),
        check_hostname=is_on("ssl_check_hostname"),
    )
