"""The HTTP and TCP listeners of one worker, with or without TLS and the PROXY protocol.

The kind of a listener is fixed once its TCP or Unix socket is open. Certificates, trusted networks
and the target of a redirect can change with every Plan.
"""

import logging
import socket
import time
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING

from gslb.balancer.routing.route_fields import edits_without_tls, route_edit
from gslb.common.keepalive import enable_keepalive
from gslb.common.request_logs.request_log import RequestLog
from gslb.errors import TlsError
from gslb.http.access_lines import AccessLines, AccessRecord
from gslb.http.customer_domains import CustomerDomains
from gslb.http.listeners.acceptor import ProtocolServer
from gslb.http.listeners.handshakes import Handshakes, Serve, with_h2c
from gslb.http.listeners.https_redirect import HttpsRedirect, hop_secrets, hosts_of
from gslb.http.listeners.proxy_protocol_acceptor import ProxyProtocolAcceptor
from gslb.http.request_head import request_parser
from gslb.http.tls.contexts import alpn_protocols
from gslb.http.tls.material import TlsSecrets
from gslb.model import Listener, Plan
from gslb.node.worker.client_limits import ClientLimits
from gslb.runtime.context import NodeContext
from gslb.runtime.messages import ChangedDomains, NewDomains
from gslb.runtime.sockets import BACKLOG

if TYPE_CHECKING:
    from gslb.balancer.proxy.tcp.forwarder import Forwarder  # an edge's worker does not load it

log = logging.getLogger("gslb.worker")


class Listeners:
    """Accepts the connections on one worker's listeners, and passes them to its data plane.

    It handles what precedes a request: the PROXY header, the TLS handshake and the limits on
    connections. Nothing is accepted until `open` is called with the first Plan.
    """

    def __init__(self, context: NodeContext, index: int) -> None:
        self._context = context
        self._index = index
        self._keys = TlsSecrets()
        self._plan: Plan | None = None
        self._limits = ClientLimits(context.scoreboard.rows[index + 1], max(1, context.workers))
        self.default_buffer_bytes = self._limits.default_buffer_bytes
        self.clients = self._limits.clients
        self.domains = CustomerDomains()
        self._acceptors: dict[str, ProxyProtocolAcceptor] = {}
        self._handshakes: dict[str, Handshakes] = {}
        self._redirects: dict[str, HttpsRedirect] = {}
        self._stop_accepting_callbacks: list[Callable[[], None]] = []

    async def open(
        self,
        plan: Plan,
        serve_at: Callable[[str], Serve],
        count: Callable[[int], None],
        head_s: float,
        forwarder: Forwarder | None = None,
    ) -> None:
        """Start reading from the sockets.

        Args:
            plan: The first Plan.
            serve_at: Returns the protocol factory for the listener with this address.
            count: Counts the responses of HTTPS redirects by status.
            head_s: The timeout for a TLS handshake, and for a PROXY header.
            forwarder: Serves the connections of TCP listeners.
        """
        sockets = self._context.sockets.of_worker("http", self._index)
        for listener in self._context.listeners if sockets else ():
            if listener.redirect:
                self._redirects[listener.address] = HttpsRedirect(
                    count,
                    serve_at(listener.address),
                    clock=time.monotonic,
                    wall_clock=self._context.unix_s,
                    clients=self.clients,
                    limit_log=self._limits.limit_log,
                    domains=self.domains,
                )
        self.swap(plan)
        for listener, sock in zip(self._context.listeners, sockets, strict=True):
            sock.listen(BACKLOG)  # a new address after a restart in place: see `open_group`
            enable_keepalive(sock)
            redirect = self._redirects.get(listener.address)
            if listener.pool and forwarder is not None:
                new_handshakes = partial(self._new_handshakes, listener, head_s)
                opened = forwarder.open(
                    sock, listener, head_s, new_handshakes if listener.tls else None
                )
                self._stop_accepting_callbacks.append(opened.close)
                continue
            serve = serve_at(listener.address) if redirect is None else redirect.protocol
            await self._open_listener(listener, sock, serve, head_s)

    def _new_handshakes(self, listener: Listener, head_s: float, serve: Serve) -> Handshakes:
        terminator = self._context.tls.get(listener.address)
        tls_context = None if terminator is None else terminator.context
        handshakes = Handshakes(
            serve,
            self.clients,
            scheme=listener.scheme,
            context=tls_context,
            head_s=head_s,
            in_progress=self._limits.handshakes,
            limit_log=self._limits.limit_log,
            serves=terminator.serves if terminator is not None else lambda *_: True,
            is_http=not listener.pool,
        )
        self._handshakes[listener.address] = handshakes
        return handshakes

    async def _open_listener(
        self, listener: Listener, sock: socket.socket, serve: Serve, head_s: float
    ) -> None:
        """Start accepting HTTP connections on one socket."""
        if listener.tls is None and listener.http2:
            serve = with_h2c(serve)
        handshakes = self._new_handshakes(listener, head_s, serve)
        if listener.proxy_networks:
            acceptor = ProxyProtocolAcceptor(
                sock,
                handshakes.begin,
                self.clients,
                head_s=head_s,
                limit_log=self._limits.limit_log,
            )
            acceptor.allow(listener.proxy_networks)
            self._acceptors[listener.address] = acceptor
            self._stop_accepting_callbacks.append(acceptor.close)
        else:
            # The kernel's queue must be emptied faster than a flood fills it, since a probe can
            # only be recognized after it was accepted.
            server = ProtocolServer(
                handshakes.protocol, handshakes.take_accepted, self.clients.overflow_max
            )
            await server.start(sock, BACKLOG)
            self._stop_accepting_callbacks.append(server.close)

    def certify(self, keys: TlsSecrets) -> None:
        """Use these certificates from the next handshake on."""
        self._keys = keys
        if self._plan is not None:
            self._configure_listeners(self._plan)

    def take_domains(self, message: NewDomains | ChangedDomains) -> None:
        """Use these domains from the next handshake or request on."""
        take = self.domains.replace if isinstance(message, NewDomains) else self.domains.update
        take(message.serial, message.table)

    def swap(self, plan: Plan) -> None:
        """Use a Plan from now on. Passing the same Plan again changes nothing."""
        if plan is not self._plan:
            self._plan = plan
            self._limits.configure(plan)
            self._configure_listeners(plan)

    def _configure_listeners(self, plan: Plan) -> None:
        """Apply the current certificates, trusted networks and redirect targets of a Plan."""
        hosts = hosts_of(plan) if self._redirects else frozenset()
        for listener in plan.listeners:
            address = listener.address
            terminator = self._context.tls.get(address)
            if terminator is not None and listener.tls is not None:
                try:
                    terminator.update(
                        listener.tls,
                        self._keys,
                        alpn=alpn_protocols(listener),
                        default_name=_default_name(listener, plan),
                        find_domain=self.domains.certified,
                    )
                except TlsError as error:  # control has tested these certificates before
                    log.error(
                        "worker %d: %s keeps its old TLS settings: %s",
                        self._index + 1,
                        address,
                        error,
                    )
                if address in self._handshakes:
                    self._handshakes[address].context = terminator.context
            if address in self._acceptors and listener.proxy_networks:
                self._acceptors[address].allow(listener.proxy_networks)
            if address in self._redirects and listener.redirect:
                redirect = self._redirects[address]
                redirect.swap(listener.redirect, hosts, hop_secrets(plan))
                balancer = plan.balancer or plan.forwarding.balancer
                redirect.parser = request_parser(balancer.buffers.head_bytes)
                redirect.certifies_domains = plan.presents_domains
                redirect.region = balancer.region
                edits = edits_without_tls(balancer.response_fields)
                redirect.edit_response = edits.apply_to_message if edits is not None else None
                redirect.edit_for_route = route_edit(plan)

    def log_to(self, log: RequestLog[AccessLines, AccessRecord] | None) -> None:
        """Set the access log of the redirects to HTTPS."""
        for redirect in self._redirects.values():
            redirect.access_log = log

    @property
    def active(self) -> int:
        """The number of accepted connections, including those that are still in a handshake."""
        adopting = sum(handshakes.adopting for handshakes in self._handshakes.values())
        return len(self.clients) + adopting

    def drain(self) -> None:
        """Stop accepting connections."""
        for close in self._stop_accepting_callbacks:
            close()
        for redirect in self._redirects.values():
            redirect.drain()

    def close(self) -> None:
        """Close all open connections to HTTPS redirects."""
        for redirect in self._redirects.values():
            redirect.close()


def _default_name(listener: Listener, plan: Plan) -> str | None:
    """Return the name whose automatic certificate a TCP listener shows to clients without SNI.

    Many devices send none. The order of automatic certificates isn't the operator's choice, and
    the first one is usually for the region's own name.
    """
    if not (listener.pool and listener.tls and listener.tls.is_automatic and plan.balancer):
        return None
    region = plan.balancer.region
    services = (one for one in plan.services.values() if one.tcp_pool == listener.pool)
    return next((one.name for one in services if region in one.region_names), None)
