"""Redirects from HTTP to HTTPS, on a listener with `redirect_to_https`.

Only configured hosts are redirected; others get a 421. The target is appended as it was received.
It starts with "/", so it can't change the authority, and this is never an open redirect. A worker
has one `HttpsRedirect` for each such listener.

A region's `url` may lead here, through a port mapping that `gslb check` can't see. So these
requests are served instead of redirected:

- Requests for the self-report, because a redirect would take the region down.
- Requests that another node forwards for a client that already uses HTTPS, because a redirect would
  loop.

So is the request of a CA for a pending challenge. Any other request for a customer's domain that
awaits its certificate is refused: a redirect would end in a browser's warning, and to serve it here
would let a client avoid TLS and the rules of the other listeners.
"""

import asyncio
import time
from collections.abc import Callable, Iterable

from gslb.common.limit_log import LimitLog
from gslb.errors import HttpError
from gslb.http import region_hop
from gslb.http.customer_domains import CustomerDomains
from gslb.http.listeners.client_connections import ClientConnections
from gslb.http.listeners.redirect_server import SAFE, RedirectConnection, RedirectServer
from gslb.http.own_responses import REGION_PATHS
from gslb.http.request import host_name
from gslb.http.request_head import RequestHead, bad_request
from gslb.model import Address, Plan

SAME_HOST = "https"  # a Listener's `redirect` that keeps the host


def hosts_of(plan: Plan) -> frozenset[str]:
    """Return the host names of this node's services and routes, without ports.

    A name that begins with `*.` stands for all names below it.
    """
    balancer = plan.balancer
    if balancer is None:
        return frozenset((*plan.services, *plan.aliases))
    region = plan.regions.get(balancer.region)
    named = {host for route in balancer.routes for host in route.hosts}
    if region is not None:
        served = [
            service
            for service in plan.services.values()
            if region.name in {member.name for member in service.regions}
        ]
        named |= {
            region.authority,
            *(name for service in served for name in (service.name, *service.aliases)),
        }
        named |= {service.authority_of(region) for service in served}
    return frozenset(host_name(host) for host in named)


def hop_secrets(plan: Plan) -> tuple[bytes, ...]:
    """Return the keys for forwarded requests; none if they would bypass client certificates."""
    if any(one.is_https and one.requires_client_certificate for one in plan.listeners):
        return ()
    return plan.session_secret, *plan.old_session_secrets


def location(target: str, host: str, hosts: frozenset[str], service: str = "") -> bytes | None:
    """Return the base URL to redirect to, or None if the host is not one of `hosts`.

    Args:
        target: The Listener's `redirect`.
        host: The requested host in lower case. A port is removed, since HTTPS is on port 443.
        hosts: The result of `hosts_of`.
        service: Its service, if the host is a customer's domain.
    """
    name = host_name(host)
    known = service or name
    if known not in hosts and not any(
        f"*{known[index:]}" in hosts for index, char in enumerate(known) if char == "."
    ):
        return None
    return (f"https://{name}" if target == SAME_HOST else target).encode()


class HttpsRedirect(RedirectServer):
    """The connections of one redirecting listener in one worker.

    Args:
        count: Called with the status of each response.
        serve: Creates a connection as the other listeners do, for the requests that are served.
        clock: See HttpServer.
        wall_clock: See HttpServer.
        clients: See HttpServer.
        limit_log: See HttpServer.
        domains: The worker's; by default, there are none.

    Attributes:
        certifies_domains: Whether a listener of this node presents the certificates of domains.
    """

    def __init__(
        self,
        count: Callable[[int], None],
        serve: Callable[[bytes, str], asyncio.Protocol],
        *,
        clock: Callable[[], float],
        wall_clock: Callable[[], float] = time.time,
        clients: ClientConnections | None = None,
        limit_log: LimitLog | None = None,
        domains: CustomerDomains | None = None,
    ) -> None:
        super().__init__(clock, wall_clock, clients, limit_log, domains)
        self.certifies_domains = False
        self.count_status = count
        self.serve = serve
        self.target = SAME_HOST
        self.hosts = frozenset[str]()
        self.secrets: tuple[bytes, ...] = ()

    def swap(self, target: str, hosts: Iterable[str], secrets: tuple[bytes, ...]) -> None:
        """Use new settings from the next request on. See `location` and `hop_secrets`."""
        self.target = target or SAME_HOST
        self.hosts = frozenset(hosts)
        self.secrets = secrets

    def awaits_certificate(self, domain: str) -> bool:
        return self.certifies_domains and self.domains.certified(host_name(domain)) is None

    def protocol(self, scheme: bytes = b"http", source: str = "") -> RedirectConnection:
        return _Connection(self, scheme, source)

    def count(self, status: int) -> None:
        self.count_status(status)


class _Connection(RedirectConnection):
    """A client connection whose requests are redirected to HTTPS."""

    __slots__ = ()
    runtime: HttpsRedirect

    def _accept(self, data: bytes, head: RequestHead) -> None:
        domains = self.runtime.domains
        is_own = head.target in domains.own_paths and (
            head.target in REGION_PATHS or domains.is_challenge(head)
        )
        if is_own or self._is_signed_for_https(head):
            fields_end = head.end - 2
            # Close afterwards, because the next request may be anybody's.
            last_request = data[:fields_end] + b"Connection: close\r\n" + data[fields_end:]
            self._switch(self.runtime.serve(self._scheme, self._source), last_request)
        else:
            super()._accept(data, head)

    def _is_signed_for_https(self, head: RequestHead) -> bool:
        runtime = self.runtime
        hop = _https_hop(head)
        if not hop or not runtime.secrets:
            return False
        secret = runtime.secrets[0]
        old = runtime.secrets[1:]
        return (
            region_hop.verify(hop, head.method, head.host, head.target, secret, runtime.wall_s, old)
            is not None
        )

    def respond(self, head: RequestHead, data: bytes, client: Address) -> tuple[bytes, str]:
        """See RedirectConnection. GET and HEAD get the well-known 301, and others a 308.

        A 308 keeps the method (RFC 9110 §15.4.9).
        """
        del data, client
        runtime = self.runtime
        if _https_hop(head):
            message = "the region's url leads to a listener that redirects to HTTPS"
            raise HttpError(message, blame="us", status=508, reason="redirect_loop")
        host = head.host.decode("ascii")
        service = runtime.domains.service_of(host) if runtime.domains.services else ""
        base = location(runtime.target, host, runtime.hosts, service)
        if base is None:
            raise bad_request("unknown_host", "no host of this name is configured here", 421)
        if service and runtime.awaits_certificate(host):
            raise bad_request("certificate_pending", "this domain has no certificate yet", 421)
        safe = head.method in SAFE
        runtime.count(301 if safe else 308)
        start = b"HTTP/1.1 301 Moved Permanently" if safe else b"HTTP/1.1 308 Permanent Redirect"
        response = b"%b\r\nContent-Length: 0\r\nLocation: %b%b%b" % (
            start,
            base,
            head.target,
            self.head_end,
        )
        return response, ""


def _https_hop(head: RequestHead) -> bytes:
    """Return the unverified hop field of a request whose client uses HTTPS, or b""."""
    for value in head.specials.get(region_hop.FIELD, ()):
        if b";proto=https;" in value:
            return value
    return b""
