"""Authentication and authorization for the admin API.

`/healthz`, `/readyz`, `/version` and the dashboard's files are open to anyone who can reach the
address. Clients on this host may read everything but the configuration. All other requests need a
token or the node's Unix socket, because every account on this host, and every client of a proxy on
it, can reach the TCP address.

A proxy on this host that adds no header can't be told from a local client. So once there are
operators, only the metrics can be read over TCP without a token. Other accounts then read through
the reader socket (unix_socket.py), to which no proxy is pointed by mistake.

Another website must not be able to act through an operator's browser. A request without a token is
refused if another site sent it, or if its Host is a name (DNS rebinding). A browser never adds a
token by itself, because there is no cookie.

A token with the scope `domains` is for an application, which may be broken into. It is refused at
every route but those of its services' domains, so a new route is closed to it by default.

A request that came through a proxy doesn't count as local. gslb's own proxy never connects to an
admin address that it knows (balancer/own_address.py).
"""

import hmac
from collections.abc import Mapping
from dataclasses import dataclass
from hashlib import sha256

from multidict import MultiMapping

from gslb.common.text import some_names
from gslb.model import Operator, Scope
lazy from gslb.balancer.routing.rewrite import FORWARDING
lazy from gslb.http.client_address import parse_address
lazy from gslb.http.request import host_name

V1 = "/v1"  # the prefix of all paths, except those for monitoring and browsers
# The prefix of the dashboard's static files. The dashboard itself is at /.
DASHBOARD_PREFIX = "/page/"
OPEN_PATHS = frozenset({"/healthz", "/readyz", "/version"})
METRICS = "/metrics"
# Local clients may always read these over TCP. The list of endpoints at / is the same everywhere.
LOCAL_PATHS = frozenset({METRICS, "/"})
CONFIG = "/config"
REVISION = "/revision"
SERVER_WAIT = "/server-wait"
# A configured header or command may hold a token, and each wait takes one of a region's few slots.
PRIVILEGED_READS = frozenset({CONFIG, REVISION, SERVER_WAIT})
STREAM = "/stream"  # lasts as long as a dashboard is open
DOMAINS = "/domains"
DOMAIN = "/domains/{domain}"
SERVICE_DOMAINS = "/services/{service}/domains"
SERVICE_DOMAIN = "/services/{service}/domains/{domain}"
READING = frozenset({"GET", "HEAD"})  # the methods that change nothing


OTHER_SITE = "requests from other websites are refused"
NOT_OVER_TCP = (
    "on the node's host, use its Unix socket with sudo, or a gslb command of the node's version"
)


@dataclass(frozen=True, slots=True)
class Identity:
    """A user of the API. `name` is "" if it has sent no token. Only `domains` has `services`."""

    name: str
    scope: Scope
    services: frozenset[str] = frozenset()


READER = Identity("", "read")  # on this host, without a token
SOCKET_USER = Identity("", "operate")  # on the Unix socket, without a token


def full_path(path: str) -> str:
    """Add the version to a path. Those for health checks and monitoring never change."""
    return path if path in {*OPEN_PATHS, METRICS} else V1 + path


def service_name(text: str) -> str:
    """Return the service that a path names, both for the permission and for the handler."""
    return text.strip().lower().removesuffix(".")


def fingerprint(token: str) -> str:
    """Return the hash of a token that gslb.yaml stores. Tokens are random, so it can be fast."""
    return "sha256:" + sha256(token.encode("utf-8", "surrogatepass")).hexdigest()


def identify(token: str, operators: Mapping[str, Operator]) -> Identity | None:
    """Return the owner of a token; None if it is invalid.

    The token is compared with every operator's, each in constant time, to prevent timing attacks.
    """
    digest = fingerprint(token)
    identity = None
    for name, operator in operators.items():
        if hmac.compare_digest(digest, operator.token):
            identity = Identity(name, operator.scope, frozenset(operator.services))
    return identity


# Permissions


@dataclass(frozen=True, slots=True)
class AccessRequest:
    """The properties of a request that determine whether it is allowed.

    Attributes:
        path: The path of the matching route without `/v1`; "" if no route matches. The path in
            the request isn't used, because it can be spelled in many ways.
        is_local: Whether it came from this host, or over a Unix socket.
        dry_run: Whether it only previews a change.
        service: The parameter of this name in its path, if any.
    """

    method: str
    path: str
    headers: MultiMapping[str]
    is_local: bool
    dry_run: bool = False
    service: str = ""

    @property
    def changes(self) -> bool:
        """Whether the request changes something, rather than reading or previewing."""
        return self.method not in READING and not self.dry_run

    @property
    def is_privileged(self) -> bool:
        """Whether it needs the scope `operate`."""
        return self.changes or self.path in PRIVILEGED_READS

    @property
    def from_dashboard(self) -> bool:
        """Whether the dashboard sent it, not another website. Older browsers send only Origin."""
        site = self.headers.get("Sec-Fetch-Site")
        if site is not None:
            return site == "same-origin"
        host = self.headers.get("Host", "").lower()
        return bool(host) and self.headers.get("Origin", "").lower() in {
            f"https://{host}",
            f"http://{host}",
        }

    @property
    def from_browser(self) -> bool:
        """Whether the headers show that a web page has caused the request."""
        return "Origin" in self.headers or self.headers.get("Sec-Fetch-Site", "none") != "none"

    def is_open(self, *, metrics: bool) -> bool:
        """Return whether anyone may send it. `metrics` says whether the metrics are public."""
        is_dashboard = self.path.startswith(DASHBOARD_PREFIX) or (
            self.path == "/" and "text/html" in self.headers.get("Accept", "")
        )
        return not self.changes and (
            self.path in OPEN_PATHS or is_dashboard or (metrics and self.path == METRICS)
        )


@dataclass(frozen=True, slots=True)
class Denial:
    """The reason why a request is refused.

    Attributes:
        sign_in: Whether a token would help.
        reader_socket: Whether the request would be allowed on the reader socket.
    """

    text: str
    sign_in: bool = False
    reader_socket: bool = False


def denial(
    request: AccessRequest,
    identity: Identity | None,
    *,
    metrics: bool,
    socket: bool,
    local_reads: bool,
    permission: str,
) -> Denial | None:
    """Return why a request is refused; None if it is allowed.

    Args:
        request: The request.
        identity: The owner of its token; None without a valid token.
        metrics: Whether the metrics are public.
        socket: Whether it came over the Unix socket, whose file permissions control access.
        local_reads: Whether clients on this host may read without a token, by the way it came.
        permission: The message that says who may use the Unix socket.
    """
    if identity is not None:
        return _authenticated_denial(request, identity)
    if request.is_open(metrics=metrics):
        return None
    proxy_fields = FORWARDING | {"via"}  # a request with one of these has come through a proxy
    if not request.is_local or proxy_fields & {name.lower() for name in request.headers}:
        return Denial("without a token, only this host may send requests", sign_in=True)
    host = request.headers.get("Host", "localhost")
    if parse_address(host) is None and host_name(host).lower() != "localhost":
        return Denial("use an IP address or localhost in the URL, or sign in", sign_in=True)
    if request.from_browser and not request.from_dashboard:
        return Denial(OTHER_SITE)
    if socket:
        return None
    if request.is_privileged:
        return Denial(permission, sign_in=True)
    if local_reads or request.path in LOCAL_PATHS:
        return None
    return Denial(NOT_OVER_TCP, sign_in=True, reader_socket=True)


def _authenticated_denial(request: AccessRequest, identity: Identity) -> Denial | None:
    """Return why a request with a valid token is refused; None if it is allowed."""
    if identity.scope == "domains":
        is_own = service_name(request.service) in identity.services
        # The handlers of DOMAINS and DOMAIN leave other services out. No route means 404 or 405.
        if request.path in {DOMAINS, DOMAIN, *OPEN_PATHS, ""} or (
            is_own and request.path in {SERVICE_DOMAINS, SERVICE_DOMAIN}
        ):
            return None
        services = some_names(identity.services)
        return Denial(f"{identity.name} may only manage the domains of {services}")
    if request.is_privileged and identity.scope != "operate":
        return Denial(
            f"{identity.name} has read-only access: "
            "to allow this, set `scope: operate` in `admin.operators` in gslb.yaml"
        )
    return None
