"""Writes and reads the *hop field*, a signed header field that tells another region who the client is.

http/region_hop.py has its format. The edges' front doors send the same field.
"""

from gslb.balancer.proxy.exchange import HttpExchange
from gslb.balancer.proxy.identity import without_identity
from gslb.balancer.proxy.regions.facts import RequestSite
from gslb.balancer.proxy.runtime import Runtime
from gslb.http import region_hop
from gslb.http.client_address import LISTS, NOBODY
from gslb.http.client_certificate import forwarded_certificate
from gslb.http.forwarding import Peer, client_scheme, split_message, uses_tls
from gslb.http.probe_token import is_signed_check
from gslb.http.request import Request
from gslb.http.request_head import RequestHead
from gslb.model import Plan

_CLIENT_FIELDS = b"forwarded", b"x-forwarded-for", b"x-forwarded-proto"


class HopSigner:
    """Signs and verifies forwarded requests with the secrets of one Plan."""

    def __init__(self, runtime: Runtime, plan: Plan) -> None:
        self._runtime = runtime
        self._secret = plan.session_secret
        self._old_secrets = plan.old_session_secrets

    # To another region

    def client_of(self, exchange: HttpExchange) -> region_hop.RegionHop:
        """Return the client's address and scheme, from the headers if the peer is trusted."""
        peer = exchange.hop or exchange.connection.peer
        digest = peer.certificate.digest
        if not peer.trusted:
            return region_hop.RegionHop(peer.address, peer.scheme, certificate_digest=digest)

        sent = Request(b"", "", b"", split_message(exchange.as_received)[0], b"")
        specials = {name: values for name in _CLIENT_FIELDS if (values := sent.headers(name))}
        # If a trusted proxy doesn't name its client, sign NOBODY and not the proxy's address, which
        # the other region's access rules might allow. The head has already been rewritten for our
        # servers, so only a list such as X-Forwarded-For still shows that the client is unknown.
        header = peer.real_ip_header if peer.real_ip_header in LISTS else "x-forwarded-for"
        address, forwarded_scheme = self._runtime.client_end(peer, specials, NOBODY, header)
        has_tls = uses_tls(client_scheme(specials, peer, forwarded_scheme))
        return region_hop.RegionHop(
            address, b"https" if has_tls else b"http", certificate_digest=digest
        )

    def sign(
        self, exchange: HttpExchange, client: region_hop.RegionHop, site: RequestSite
    ) -> bytes:
        """Return the request for another region, with the signed hop field."""
        runtime = self._runtime
        request = without_identity(exchange, exchange.as_received)
        region = runtime.balancer.region
        request = region_hop.with_via(request, region, exchange.sent_host)
        host = site.public_name.encode() if site.public_name else b""
        if site.is_by_route or exchange.is_for_domain:
            client = client._replace(service=site.service)
        return region_hop.sign(request, region, client, self._secret, runtime.wall_s, host)

    def was_forwarded(self, exchange: HttpExchange) -> bool:
        """Whether a request is from another region, or has returned after this one forwarded it."""
        region = self._runtime.balancer.region
        return exchange.is_from_region or region_hop.has_via(
            exchange.head, region, exchange.sent_host
        )

    # From another region

    def forwarded_client(self, head: RequestHead, host: bytes, peer: Peer) -> Peer | None:
        """Return the client of a request that an edge or another region has forwarded.

        Returns:
            None if the request has no hop field, and `peer` itself if its signature is invalid.
        """
        if region_hop.FIELD not in head.specials:
            return None
        client = region_hop.verify(
            head.specials[region_hop.FIELD][0],
            head.method,
            host,
            head.target,
            self._secret,
            self._runtime.wall_s,
            self._old_secrets,
        )
        if client is None:
            return peer
        return Peer(
            address=client.address,
            trusted=False,
            scheme=client.scheme,
            keeps_session=client.keeps_session,
            real_ip_header=peer.real_ip_header,
            from_edge=client.sender == region_hop.EDGE,
            sender=client.sender,
            certificate=forwarded_certificate(head.specials, client.certificate_digest),
            is_unserved=client.is_unserved,
            service=client.service,
            has_waited=client.has_waited,
        )

    def has_signed_check(self, exchange: HttpExchange) -> bool:
        """Whether a request has the signature of a service's check."""
        return is_signed_check(exchange, (self._secret, *self._old_secrets))
