"""Corrects the Location and the cookies of a response, like nginx's `proxy_redirect` and `proxy_cookie_path`.

`remove_server_origin` turns `http://www.example.com:9002/docs/` from a server on port 9002 into `/docs/`.
`LocationRewrite` undoes `rewrite.prefix` and a change of the Host, and `translate_service_name` the
change of the host name by a redirect of the front door.
"""

import re
from collections.abc import Collection
from itertools import product
from urllib.parse import unquote_to_bytes

from gslb.balancer.routing.router import Router
from gslb.common.reuse import once_per_object
from gslb.http.client_address import parse_address
from gslb.http.request import Request, host_name
from gslb.http.signed_urls import is_presigned
from gslb.model import Balancer, Route, Server, ServiceNames
from gslb.model.units import host_port

# The groups are the scheme with the authority, if there is one, and the path.
_LOCATION = re.compile(rb"\nlocation:[ \t]*+((?:https?://[^/\s]++)?)(/[^?#\r]*+)", re.IGNORECASE)

_ORIGIN = re.compile(rb"\nlocation:[ \t]*+(https?://[^/?#\s]++)(?=[/?#\r])", re.IGNORECASE)

# The groups are a Set-Cookie line up to the value of its last Path, which is the one that counts
# (RFC 6265 §5.3), that value, and the rest. Browsers ignore a Path that doesn't begin with a slash.
_COOKIE_PATH = re.compile(
    rb"(\n(?i:set-cookie):[^\r\n]*;[ \t]*+(?i:path)[ \t]*+=[ \t]*+)([^;\s]*+)([^\r\n]*+)"
)

# Whether a head may have anything for a LocationRewrite. Most have not, and need only this search.
# The class of initials rules a line out faster than the names do.
names_paths = re.compile(rb"\n[LlSs](?i:ocation|et-cookie):").search

_DEFAULT_PORTS = {"http": ":80", "https": ":443"}

# Browsers read `\` as `/` and skip tabs, so what follows these may be the name of another host.
_HOST_MARKS = ("//", "/\\", "/\t")

# A redirect to a URL with a host. The groups are the status, the scheme, the authority, and the
# target, which may lack its path. A URL with white space doesn't match, since browsers skip some.
_REDIRECT = re.compile(
    rb"HTTP/1\.1 (30[12378])(?s:.*?)\nlocation:[ \t]*+(https?:|)//([^/?#\s]++)([^#\s]*+)(?=#|[ \t]*+\r)",
    re.IGNORECASE,
)

# As the last parameter of a query, this asks the front door to forward the request.
PROXY_MARK = b"gslb=proxy"
_MARKED_ENDS = b"?" + PROXY_MARK, b"&" + PROXY_MARK


class LocationRewrite:
    """Translates the paths of a server to those that its clients use.

    Args:
        route_path: The path of the route.
        prefix: What replaces it in requests.
    """

    __slots__ = ("_client_prefix", "_server_prefix")

    def __init__(self, route_path: str, prefix: str) -> None:
        self._client_prefix = route_path.removesuffix("*").rstrip("/") + "/"
        self._server_prefix = prefix.rstrip("/") + "/"

    def apply(self, head: bytes, host: str, server_origins: Collection[str]) -> bytes:
        """Correct the Location in a valid response head, unless it leads to another site.

        Args:
            head: The head.
            host: The Host that the client has sent, in lower case.
            server_origins: The server's own URLs, without a path. They are removed instead of being
                replaced by `host`, so that no client can put a host into a cached redirect.
        """
        match = _LOCATION.search(head)
        if match is None:
            return head

        origin = match[1].decode("latin-1").lower()
        if origin in ("", f"http://{host}", f"https://{host}"):
            start = match.start(2)
        elif origin in server_origins:
            start = match.start(1)
        else:
            return head

        path = self._client_path(match[2].decode("latin-1"))
        if path is None or path.startswith(_HOST_MARKS):
            return head
        return head[:start] + path.encode("latin-1") + head[match.end() :]

    def apply_to_cookies(self, head: bytes) -> bytes:
        """Repeat each cookie that a browser wouldn't send back to the route, with a corrected Path.

        The original stays. It may be meant for another route, as that of a login page often is.
        """
        return _COOKIE_PATH.sub(self._with_client_path, head)

    def _with_client_path(self, cookie: re.Match[bytes]) -> bytes:
        path = cookie[2].decode("latin-1")
        folder = path.removesuffix("/") + "/"
        # A path at or above the route's, such as `/`, works. Other routes may need that cookie, too.
        if not path.startswith("/") or self._client_prefix.startswith(folder):
            return cookie[0]
        if self._server_prefix.startswith(folder):
            new_path: str | None = self._client_prefix.rstrip("/") or "/"
        else:
            new_path = self._client_path(path)
        if new_path is None or new_path == path or ";" in new_path:
            return cookie[0]
        return b"%b\r%b%b%b" % (cookie[0], cookie[1], new_path.encode("latin-1"), cookie[3])

    def _client_path(self, path: str) -> str | None:
        """Return the path by which clients reach a path of the server, if there is one."""
        if path.startswith(_HOST_MARKS) or not path.startswith(self._server_prefix):
            return None

        # An application that knows its public prefix has added it already.
        has_client_prefix = f"{path}/".startswith(self._client_prefix)
        if has_client_prefix and len(self._client_prefix) > len(self._server_prefix):
            return path
        return self._client_prefix + path.removeprefix(self._server_prefix)


def is_also_served_directly(route: Route, balancer: Balancer) -> bool:
    """Return whether another route serves the paths to which a `rewrite.prefix` leads, as they are.

    The application's cookies then need no copy, and a logout by that route wouldn't delete one.
    """
    assert route.rewrite is not None
    assert route.rewrite.prefix is not None
    path = (
        f"{route.rewrite.prefix.rstrip('/')}/~/~"  # only a route for all paths there matches this
    )
    others = (_usual_routes(balancer).find(host, path) for host in route.hosts or ("",))
    pools = set(route.pools)
    return any(one and one.rewrite is None and not pools.isdisjoint(one.pools) for one in others)


@once_per_object
def _usual_routes(balancer: Balancer) -> Router[Route]:
    """Return the routes that depend on nothing but the host and the path."""
    routes = [route for route in balancer.routes if not route.conditional]
    return Router(routes, routes)


def location_path(head: bytes) -> bytes | None:
    """Return the path in the Location of a response head; None if it has none."""
    match = _LOCATION.search(head)
    return None if match is None else match[2]


def origins_of(server: Server, own_host: str, schemes: Collection[str]) -> set[str]:
    """Return the URLs, without a path, by which a server may refer to itself.

    Args:
        server: The server.
        own_host: The Host that it gets in place of the client's; "" if it gets that.
        schemes: The schemes of the URLs.
    """
    authorities = [host_port(server.host, server.port)]
    if own_host:
        # nginx, for one, combines the name in the Host with the port on which it listens.
        authorities += [own_host, f"{host_name(own_host)}:{server.port}"]

    origins = set()
    for scheme, authority in product(schemes, authorities):
        origin = f"{scheme}://{authority.lower()}"
        origins |= {origin, origin.removesuffix(_DEFAULT_PORTS[scheme])}
    return origins


def remove_server_origin(
    head: bytes, host: str, server: Server, own_ports: Collection[int], *, has_tls: bool
) -> bytes:
    """Make a Location relative if it would lead the client past the proxy to the server.

    Args:
        head: A valid response head.
        host: The Host that the client has sent, in lower case.
        server: The server that has responded.
        own_ports: The ports of the listeners. A redirect to one of them may be intended.
        has_tls: Whether the client uses TLS. If it doesn't, `https` tells it to do so.
    """
    match = _ORIGIN.search(head)
    if match is None:
        return head

    schemes = ("http", "https") if has_tls else ("http",)
    origins = origins_of(server, "", schemes)
    if parse_address(server.host) is None:
        # This may be the site's canonical name, and without it the redirect would loop.
        origins -= {f"{scheme}://{server.host.lower()}" for scheme in schemes}
    with_port = {f"{scheme}://{host_name(host)}:{server.port}" for scheme in schemes}
    origins = origins - with_port if server.port in own_ports else origins | with_port

    rest = b"/" + head[match.end() :].removeprefix(b"/")
    is_of_server = match[1].decode("latin-1").lower() in origins
    if not is_of_server or rest.decode("latin-1").startswith(_HOST_MARKS):
        return head
    return head[: match.start(1)] + rest


def translate_service_name(
    head: bytes, request: Request, names: ServiceNames, *, has_tls: bool
) -> tuple[bytes, bool]:
    """Correct a redirect that leads from a region's name back to the front door.

    The front door would only return the client to a region, so the Location loses its scheme and
    its host. What remains can lead neither to another site, nor from HTTPS to HTTP.

    That doesn't help if the client is to repeat the same request: the server then insists on its
    canonical name, and would redirect to itself. This Location keeps the name and gets PROXY_MARK,
    so that the front door forwards the request. If the request has the mark already, the front door
    has redirected it nevertheless, and the client is in a loop. So no state is needed to see one.

    Args:
        head: A valid response head.
        request: The request as the client sent it.
        names: The names from which clients are redirected to this region.
        has_tls: Whether the client's connection has TLS.

    Returns:
        The head, and whether the client is in a loop.
    """
    match = _REDIRECT.match(head)
    if match is None or not names.leads_to(
        match[3].decode("latin-1").lower(), host_name(request.sent_host)
    ):
        return head, False

    # The server may be sending the client to HTTPS, and a signature covers the host.
    target = match[4] if match[4].startswith(b"/") else b"/" + match[4]
    if (match[2].lower() == b"https:" and not has_tls) or is_presigned(target + b"\r"):
        return head, False

    before, after = head[: match.start(2)], head[match.end() :]

    # After the other codes, a POST is followed by a GET, which is another request.
    keeps_method = request.method in (b"GET", b"HEAD") or match[1] in (b"307", b"308")
    if keeps_method and _repeats(without_mark(request.target), without_mark(target)):
        origin = head[match.start(2) : match.start(4)]
        if has_tls and match[2].lower() == b"http:":
            origin = b"https://" + match[3].partition(b":")[0]
        target = without_mark(target)
        target += (b"&" if b"?" in target else b"?") + PROXY_MARK
        return before + origin + target + after, has_mark(request.target)
    if target.decode("latin-1").startswith(_HOST_MARKS):
        return head, False
    return before + target + after, False


def _repeats(old: bytes, new: bytes) -> bool:
    """Whether a new target is the old one again, or its path with the old one in the query.

    A login page does the latter, with a `next` that gets longer each time.
    """
    path, _, query = new.partition(b"?")
    is_same_path = path == old.partition(b"?")[0]
    return new == old or (is_same_path and b"?" in old and old in unquote_to_bytes(query))


def has_mark(target: bytes) -> bool:
    """Whether the query of a target ends with PROXY_MARK."""
    return target.endswith(_MARKED_ENDS) and b"?" in target


def without_mark(target: bytes) -> bytes:
    """Remove PROXY_MARK from the end of a target."""
    return target[: -len(PROXY_MARK) - 1] if has_mark(target) else target
