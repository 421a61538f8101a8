"""Prepares the steering engine's decisions as the bytes of redirects.

A decision is made once for each service and client class (see `steering/decision_cache.py`), so
most requests cost a few lookups. A World that changes decisions gets new `Redirects`.
"""

import json
import math
from collections.abc import Collection, Mapping, Sequence
from functools import partial
from itertools import cycle
from typing import NamedTuple
from urllib.parse import urlsplit

from gslb.balancer.routing.path_readings import has_parent_segment
from gslb.balancer.routing.route_fields import constant_lines
from gslb.balancer.sessions.session import home, session_of, states_for
from gslb.common.telemetry import Counters
from gslb.errors import HttpError
from gslb.http.own_responses import WELL_KNOWN
from gslb.http.request import Request, host_name
from gslb.http.request_head import bad_request
from gslb.model import (
    Address,
    Decision,
    FrontDoorMode,
    Plan,
    Region,
    Service,
    World,
)
from gslb.model.regions import has_path
from gslb.model.steering import Claims
from gslb.steering.claims import status_for_claims
from gslb.steering.decision_cache import DecisionCache
from gslb.steering.geo.locate import Locator

# The limit on cached Host values. It is needed because one service can be written in many ways.
HOSTS_MAX = 4096
CLIENTS_MAX = 16_384  # whose redirect is cached


class ServiceHost(NamedTuple):
    """The service that a Host field names.

    Attributes:
        service: The name of the service.
        http: The request's origin (RFC 9110 §4.3.1) if it came without TLS.
        https: Its origin if it came with TLS.
        below: The labels that the wildcard in the service's name stands for.
        mode: Whether its requests are redirected or forwarded.
        claims: The claims for the host, if any.
        http_regions: The regions in which the service's URL lacks TLS.
        has_session_cookies: Whether its requests may have the cookie of a session.
        has_path: Whether the service's URL in any region has a path.
        plain_schemes: The schemes for which a plain request gets the result of `Redirects.find` as
            it is, so that it needn't be parsed.
        needs_adapting: Whether `Redirects.decide` may change or refuse that result even if the
            client keeps its TLS.
        plain_lines: The service's header lines for the redirect of a plain request, by scheme.
    """

    service: str
    http: bytes
    https: bytes
    below: bytes = b""
    mode: FrontDoorMode = "redirect"
    claims: Claims = ()
    http_regions: frozenset[str] = frozenset()
    has_session_cookies: bool = False
    has_path: bool = False
    plain_schemes: tuple[bytes, ...] = ()
    needs_adapting: bool = False
    plain_lines: Mapping[bytes, bytes] | None = None


class PreparedRedirect:
    """A redirect to one region.

    The response is `start_302` or `start_307`, the target as it came, and the end of the head.

    Args:
        region: The name of the region.
        url: Its URL.
        cells: The indexes of the region's counters of redirected and of forwarded requests.
        valid_until: When the decision expires, in monotonic seconds.

    Attributes:
        is_pattern: The URL has a `*`, which stands for the same labels as in the service's name.
        rotation: The redirects to use in turn, if the decision has alternatives.
        for_http: The redirect for clients without TLS, if the region keeps their scheme.
    """

    __slots__ = (
        "_turns",
        "cell",
        "for_http",
        "forwarded_cell",
        "is_pattern",
        "origin",
        "region",
        "rotation",
        "start_302",
        "start_307",
        "valid_until",
    )

    def __init__(self, region: str, url: str, cells: tuple[int, int], valid_until: float) -> None:
        fields = (
            b"Content-Length: 0\r\nCache-Control: no-store\r\nX-Gslb-Region: %b\r\nLocation: %b"
            % (region.encode(), url.rstrip("/").encode())
        )

        self.region = region
        self.valid_until = valid_until
        self.cell, self.forwarded_cell = cells
        self.is_pattern = b"://*." in fields

        # 302 is for GET and HEAD. 307 keeps the method (RFC 9110 §15.4.8).
        self.start_302 = b"HTTP/1.1 302 Found\r\n" + fields
        self.start_307 = b"HTTP/1.1 307 Temporary Redirect\r\n" + fields

        self.origin = origin(url.encode())
        self.rotation: tuple[PreparedRedirect, ...] = ()
        self.for_http: PreparedRedirect | None = None

    def rotate(self, redirects: tuple[PreparedRedirect, ...]) -> None:
        """Stand for these redirects, of which this is the first. The second one is used next."""
        self.rotation = redirects
        self._turns = cycle((*redirects[1:], self))

    def next_in_rotation(self) -> PreparedRedirect:
        """Return the next redirect of the rotation, or this one if there is none."""
        return next(self._turns) if self.rotation else self

    def start(self, requested: ServiceHost, *, safe: bool) -> bytes:
        """Return the response up to the target. `safe` is true for a GET or a HEAD."""
        start = self.start_302 if safe else self.start_307
        return start.replace(b"://*", b"://" + requested.below, 1) if self.is_pattern else start

    @property
    def has_tls(self) -> bool:
        return self.origin.startswith(b"https:")

    def leads_back(self, requested: ServiceHost, schemes: Sequence[bytes]) -> bool:
        """Whether any redirect of the rotation leads to the request's own origin.

        Args:
            requested: The request's host.
            schemes: The schemes by which the client may have come.
        """
        for redirect in self.rotation or (self,):
            destination = redirect.origin
            if redirect.is_pattern:
                destination = destination.replace(b"://*", b"://" + requested.below)
            if destination == requested.http and b"http" in schemes:
                return True
            if destination == requested.https and b"https" in schemes:
                return True
        return False


class Redirects:
    """Finds the redirect for a request, and caches the steering decisions behind it.

    `requested` maps the Host field to a service, and `decide` returns the redirect that a request
    gets. One that is forwarded needs only a region, which `find` returns.

    An instance belongs to one World. The front door replaces it when `still_valid` is false.
    """

    def __init__(self, world: World, locator: Locator, counters: Counters) -> None:
        self._plan = world.plan
        self._status = world.status
        self._locator = locator
        self._counters = counters
        self._services = world.plan.services
        self._hosts: dict[bytes, ServiceHost] = {}
        # What the hosts of a service share. Finding it takes a look at each region.
        self._templates: dict[str, ServiceHost] = {}

        # Redirects refer to this token instead of `self`, so that an old Plan is freed at once.
        self._decision_to_redirect = partial(_decision_to_redirect, counters, self._services)
        self._decisions = DecisionCache(
            self._services, self._status, locator.find, self._decision_to_redirect
        )

        # This saves locating a client for each of its requests.
        self._by_client: dict[tuple[str, Claims, Address], PreparedRedirect | None] = {}
        # The redirects for sessions, by service and region.
        self._session_redirects: dict[tuple[str, str], PreparedRedirect] = {}

    def still_valid(self, world: World, locator: Locator) -> bool:
        """Whether this World and Locator change no decision."""
        return (
            self._plan is world.plan
            and self._locator is locator
            and self._status.generation == world.status.generation
            and self._status.claims == world.status.claims
        )

    def service_host(self, host: bytes) -> ServiceHost | None:
        """Return the service that a valid Host names, in any case and with any port, or None."""
        service_host = self._hosts.get(host)
        if service_host is None:
            name = host_name(host.decode("ascii").lower())
            service = self._plan.service_of(name)
            if not service:
                return None

            if len(self._hosts) >= HOSTS_MAX:
                self._hosts.clear()
            if service not in self._templates:
                self._templates[service] = _host_template(self._plan, self._services[service])
            service_host = self._templates[service]._replace(
                http=origin(b"http://" + host),
                https=origin(b"https://" + host),
                below=self._plan.below(name).encode(),
                claims=self._status.claims_for(name, service),
            )
            self._hosts[host] = service_host
        return service_host

    def requested(self, method: bytes, host: bytes, target: bytes) -> ServiceHost | None:
        """Return the service of a request, or None if it is for the edge's self-report.

        Raises:
            HttpError: If the host is unknown, or the target is not a path.
        """
        if target == b"*":
            raise bad_request("bad_target", "only a path can be redirected")

        service_host = self._hosts.get(host) or self.service_host(host)
        # The self-report is served for any host, so an unknown host is an error only for other
        # requests.
        if service_host is None and (target != WELL_KNOWN or method not in (b"GET", b"HEAD")):
            raise bad_request("unknown_host", "no service of this name is configured here", 421)
        return service_host

    def decide(
        self,
        host: ServiceHost,
        target: bytes,
        client: Address,
        schemes: Sequence[bytes],
        now: float,
        request: Request | None = None,
        wall_s: int = 0,
        *,
        has_tls: bool = False,
    ) -> PreparedRedirect:
        """Return the redirect that a request gets.

        Args:
            host: Its service.
            target: Its path and query.
            client: The address by which it is steered.
            schemes: The schemes by which the client may have come.
            now: The monotonic time.
            request: See `find`.
            wall_s: See `find`.
            has_tls: Whether the client's own connection has TLS.

        Raises:
            HttpError: 503 if no region may take the client, 508 if the redirect `leads_back`, and
                400 if the target could leave the path of a URL.
        """
        redirect = self.find(host.service, client, now, host.claims, request, wall_s)
        if redirect is None or redirect.leads_back(host, schemes):
            raise _refusal(redirect)
        if redirect.rotation:
            redirect = redirect.next_in_rotation()

        if host.needs_adapting or (has_tls and not redirect.has_tls):
            redirect = self._adapted(redirect, host, target, client, now, has_tls=has_tls)
            if redirect is None or redirect.leads_back(host, schemes):
                raise _refusal(redirect)
        return redirect

    def find(
        self,
        service: str,
        client: Address,
        now: float,
        claims: Claims = (),
        request: Request | None = None,
        wall_s: int = 0,
    ) -> PreparedRedirect | None:
        """Return the redirect for a client of a service; None if no region of it has a URL.

        Pass the `request` and the Unix time if the service `has_session_cookies`. A session takes
        precedence over steering.
        """
        if request is not None and (
            redirect := self.find_by_session(service, request, client, wall_s, claims)
        ):
            return redirect

        key = service, claims, client
        redirect = self._by_client.get(key)
        if redirect is None or redirect.valid_until <= now:
            if len(self._by_client) >= CLIENTS_MAX:
                self._by_client.clear()
            redirect = self._decisions.find(service, client, now, claims)
            self._by_client[key] = redirect
        return redirect

    def find_without(
        self,
        regions: Collection[str],
        service: str,
        client: Address,
        now: float,
        claims: Claims = (),
    ) -> PreparedRedirect | None:
        """Like `find`, as if these regions were down. None if no other one is up or draining."""
        redirect = self._decisions.find_without(frozenset(regions), service, client, now, claims)
        return redirect and redirect.next_in_rotation()

    def _adapted(
        self,
        redirect: PreparedRedirect,
        host: ServiceHost,
        target: bytes,
        client: Address,
        now: float,
        *,
        has_tls: bool,
    ) -> PreparedRedirect | None:
        """Return the redirect for the client's scheme; None if no region may take that client.

        Raises:
            HttpError: 400 if the target could lead above the path of a URL. It is refused instead
                of normalized, because clients and servers disagree about what a dot segment is.
        """
        if host.has_path and has_parent_segment(target.partition(b"?")[0].decode("latin-1")):
            raise bad_request("bad_target", "a path with the segment .. can't be redirected")
        if not has_tls:
            return redirect.for_http or redirect
        if redirect.has_tls:
            return redirect
        # The scheme must not split the clients between a primary and its standby.
        if self._services[host.service].is_active_passive:
            return None
        return self.find_without(host.http_regions, host.service, client, now, host.claims)

    # Sessions

    def find_by_session(
        self, service: str, request: Request, client: Address, now: int, claims: Claims = ()
    ) -> PreparedRedirect | None:
        """Return the redirect to the region of the request's session; None without a session.

        `now` is in Unix seconds.
        """
        secrets = self._plan.session_secret, *self._plan.old_session_secrets
        for cookie in self._plan.session_cookies.get(service, ()):
            session = session_of(
                request, cookie.name.encode(), cookie.pool, cookie.ttl_s, secrets, now
            )
            if session is None:
                continue

            # A session must not take its client to a region that a restriction rules out.
            permitted = self._decisions.permitted(service, client)
            regions = {
                region.name: region
                for region in self._services[service].regions
                if region.url and (permitted is None or region.name in permitted)
            }

            status = status_for_claims(self._services[service].with_claims(claims), self._status)
            states = states_for(session, status, service, regions.values())
            name = home(session, states, cookie.failback_s, now)
            if name is not None:
                key = service, name
                if key not in self._session_redirects:
                    self._session_redirects[key] = _build_redirect(
                        self._counters, self._services[service], regions[name], math.inf
                    )
                return self._session_redirects[key]
        return None


def _refusal(redirect: PreparedRedirect | None) -> HttpError:
    """Return the error for a redirect that is missing, or that `leads_back`."""
    if redirect is None:
        return HttpError(
            "no region of this service can take this client",
            blame="us",
            status=503,
            reason="no_region",
        )
    return HttpError(
        "the redirect would lead to the same URL", blame="us", status=508, reason="redirect_loop"
    )


def _host_template(plan: Plan, service: Service) -> ServiceHost:
    """Return a ServiceHost with the fields that depend only on the service."""
    urls = {region.name: service.url_of(region) for region in service.regions}
    http_regions = frozenset(name for name, url in urls.items() if url.startswith("http:"))
    any_path = any(map(has_path, urls.values()))
    keeps_scheme = any(region.keeps_scheme for region in service.regions)
    mode = plan.forwarding.mode_of(service.name)
    has_cookies = service.name in plan.session_cookies

    plain_schemes: tuple[bytes, ...] = (b"http",) if http_regions else (b"http", b"https")
    routes = plan.forwarding.service_routes.get(service.name)
    lines = constant_lines(routes) if routes else None
    if mode == "proxy" or has_cookies or any_path or keeps_scheme or (routes and lines is None):
        plain_schemes = ()
    return ServiceHost(
        service.name,
        http=b"",
        https=b"",
        mode=mode,
        http_regions=http_regions,
        has_session_cookies=has_cookies,
        has_path=any_path,
        plain_schemes=plain_schemes,
        plain_lines=lines,
        needs_adapting=any_path or keeps_scheme,
    )


def _decision_to_redirect(
    counters: Counters, services: Mapping[str, Service], decision: Decision
) -> PreparedRedirect | None:
    """Return the redirect to the first region, with the decision's alternatives as rotation."""
    if not decision.regions:
        return None

    rankings = decision.alternatives or (decision.regions,)
    service = services[decision.service]
    redirects = tuple(
        _build_redirect(counters, service, ranking[0], decision.valid_until) for ranking in rankings
    )

    # The first redirect represents the decision in the cache, and holds the rotation.
    if len(redirects) > 1:
        redirects[0].rotate(redirects)
    return redirects[0]


def _build_redirect(
    counters: Counters, service: Service, region: Region, valid_until: float
) -> PreparedRedirect:
    cell = partial(counters.index, service=service.name, region=region.name)
    cells = cell("gslb_frontdoor_redirects_total"), cell("gslb_frontdoor_forwarded_total")
    url = service.url_of(region)
    redirect = PreparedRedirect(region.name, url, cells, valid_until)
    if region.keeps_scheme:
        http_url = url.replace("https:", "http:", 1)
        redirect.for_http = PreparedRedirect(region.name, http_url, cells, valid_until)
    return redirect


def origin(url: bytes) -> bytes:
    """Return `scheme://host:port` in lower case and always with the port, for comparisons."""
    parts = urlsplit(url.lower())
    host, colon, port = parts.netloc.rpartition(b":")
    # The URL has no port. If there is a colon, it belongs to an IPv6 address or ends the host.
    if not colon or not port.isdigit():
        host = parts.netloc.rstrip(b":")
        port = b"443" if parts.scheme == b"https" else b"80"
    return parts.scheme + b"://" + host.rstrip(b".") + b":" + port


def edge_self_report(world: World, *, draining: bool) -> bytes:
    """Return the body of `/.well-known/gslb` at an edge."""
    report = {
        "role": "edge",
        "state": "draining" if draining or world.status.draining else "up",
        "stale": world.status.stale,
    }
    return json.dumps(report).encode() + b"\n"
