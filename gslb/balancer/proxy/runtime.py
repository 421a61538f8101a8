"""What all connections of one worker's proxy share: clock, deadlines, configuration and counters.

The proxy's sweep sets the date and the deadlines four times a second, so that no request has to
compute them.
"""

from collections.abc import Callable, Mapping

from gslb.balancer.failed_requests import FailureTable
from gslb.balancer.proxy.start_hold import StartHold
from gslb.balancer.routing.request_limits import RequestLimits
from gslb.common.metrics import CODES
from gslb.common.request_logs.request_log import renewed
from gslb.common.telemetry import Counters
from gslb.http.access_lines import AccessLines
from gslb.http.client_address import NOBODY, address_text, client_end, parse_address, parse_networks
from gslb.http.customer_domains import CustomerDomains
from gslb.http.forwarding import Peer
from gslb.http.listeners.client_connections import ClientConnections
from gslb.http.listeners.http_server import HttpConnection, HttpServer
from gslb.http.probe_token import FROM_EDGE, HELD, NOT_HELD
from gslb.http.request import host_name
from gslb.http.request_head import Specials, request_parser
from gslb.http.scheduler import TurnWatch, get_scheduler
from gslb.http.sweeper import SweepSchedule
from gslb.model import Address, Balancer, BuiltinLimit, Plan, Timeouts


class Runtime(HttpServer):
    """The state that all connections of one worker's proxy share.

    Only the worker's event loop uses it, and that loop must be running when it is created. The
    proxy calls `configure` with each Plan, and `tick` in each sweep. See Proxy for the arguments.
    """

    # Each request uses these. See HttpServer for the reason.
    __slots__ = ("__dict__", "is_congested", "received", "sent", "sweep_schedule", "timeouts")

    balancer: Balancer
    timeouts: Timeouts  # those of the balancer
    default_host: bytes  # used for an HTTP/1.0 request without a Host
    upgrades: frozenset[bytes]

    def __init__(
        self,
        clock: Callable[[], float],
        wall_clock: Callable[[], float],
        wake: Callable[[int], None],
        turn: TurnWatch,
        clients: ClientConnections | None,
        domains: CustomerDomains | None = None,
    ) -> None:
        super().__init__(clock, wall_clock, clients)
        self.domains = domains or CustomerDomains()
        self.wake = wake
        self.turn = turn
        # Bytes from and to clients that are not in the counters yet.
        self.received = 0
        self.sent = 0
        self.self_report = b""  # the body of the region's well-known URL
        self.full_self_report = b""  # the same for the cluster's own probes, if it has more
        self.is_ready = True  # see READY_PATH
        self.start_hold = StartHold(clock)
        self.failures = FailureTable()
        self.scheduler = get_scheduler()
        # The group of a connection is its phase, and the pool at whose server it has a request.
        self.sweep_schedule = SweepSchedule[object, tuple[int, object]]()
        # The worker is short of CPU time or of connections. See `Connection._defer`.
        self.is_congested = False
        # The deadlines of a wait that begins now. They are set by `tick`.
        self.first_byte_deadline: float
        self.tunnel_deadline: float
        self.limit_keys: Mapping[BuiltinLimit, str] = {}  # always empty; see RouteDeadlines

    # Configuration

    def configure(self, plan: Plan, balancer: Balancer, counters: Counters) -> None:
        """Apply the timeouts, trusted proxies, access log and metrics of a new Plan."""
        self.balancer = balancer
        self.own_host = plan.own_host
        timeouts = balancer.timeouts
        self.timeouts = timeouts
        self.head_s = timeouts.head_s
        self.keepalive_s = timeouts.keepalive_s
        self.idle_s = timeouts.idle_s
        region = plan.regions.get(balancer.region)
        self.default_host = region.authority.encode() if region is not None else b"localhost"
        self.upgrades = frozenset(token.encode() for token in balancer.upgrades)
        self._trusted_networks = parse_networks(balancer.trusted_proxies)
        route_hosts = map(host_name, {host for route in balancer.routes for host in route.hosts})
        self._configured_hosts = {*plan.services, *plan.aliases, *route_hosts}
        self.parser = request_parser(balancer.buffers.head_bytes, balancer.real_ip_header)
        self.limit_log.configure(counters, at_edge=not balancer.region)
        index = counters.index
        self._index = index
        self._cells = counters.cells
        self.access_log = renewed(
            self.access_log,
            "access",
            plan.access_log,
            counters,
            lambda template: AccessLines(template, self.id_prefix, balancer.region),
        )
        refused_metric = (
            "gslb_http_refused_total" if balancer.region else "gslb_frontdoor_requests_total"
        )
        self._refused_cells = {int(code): index(refused_metric, code=code) for code in CODES}
        self._refused_other_cell = index(refused_metric, code="other")
        self._connections = index("gslb_http_connections_total")
        self._received_cell = index("gslb_http_received_bytes_total")
        self._sent_cell = index("gslb_http_sent_bytes_total")

    def client_end(
        self,
        peer: Peer,
        specials: Specials,
        unknown: Address | None = None,
        header: str = "",
    ) -> tuple[bytes, bytes]:
        """Return the canonical address and the scheme of a client behind trusted proxies.

        See `client_address.client_end` for `unknown`. `header` replaces `real_ip_header`.
        """
        address = parse_address(peer.address.decode()) or NOBODY
        client, scheme = client_end(
            specials,
            address,
            self._trusted_networks,
            header or self.balancer.real_ip_header,
            unknown,
        )
        return address_text(client), scheme

    def accepts_forwarded_host(self, name: str) -> bool:
        """Return whether a trusted proxy may report this name as the client's Host.

        Wildcards and customers' domains don't count, because these names belong to other people.
        """
        return self.balancer.trust_forwarded_host or name in self._configured_hosts

    # Connections

    def add(self, connection: HttpConnection) -> None:
        self._cells[self._connections] += 1
        self.sweep_schedule.add(connection)
        super().add(connection)
        self.is_congested = self.is_congested or self.clients.has_overflow

    def remove(self, connection: HttpConnection) -> None:
        self.sweep_schedule.remove(connection)
        super().remove(connection)

    def peer(self, address: Address, scheme: bytes) -> Peer:
        """Describe the peer of a new connection, including whether it is a trusted proxy."""
        return Peer(
            address_text(address),
            address in self._trusted_networks,
            scheme,
            real_ip_header=self.balancer.real_ip_header,
        )

    # Counters

    def count_refused(self, status: int) -> None:
        """Count a response that the proxy has sent itself, by its status."""
        self._cells[self._refused_cells.get(status, self._refused_other_cell)] += 1

    def count_edge_probe(self, head: bytes) -> None:
        self._cells[self._index("gslb_http_edge_probes_total")] += 1
        for mark, held in ((HELD, "true"), (NOT_HELD, "false")):
            if FROM_EDGE + mark in head:
                self._cells[self._index("gslb_http_edge_probe_holds_total", held=held)] += 1

    def publish_bytes(self) -> None:
        """Add the bytes since the last call to the shared counters."""
        self._cells[self._received_cell] += self.received
        self._cells[self._sent_cell] += self.sent
        self.received = 0
        self.sent = 0

    # Time

    def tick(self) -> None:
        super().tick()
        now = self.now
        timeouts = self.balancer.timeouts
        self.first_byte_deadline = now + timeouts.first_byte_s
        self.tunnel_deadline = now + timeouts.tunnel_s


class RouteDeadlines:
    """Takes the place of the Runtime's deadlines for a route with its own timeouts.

    Attributes:
        limit_keys: See `RequestLimits.keys`.
    """

    __slots__ = ("_runtime", "limit_keys", "timeouts")

    def __init__(self, runtime: Runtime, limits: RequestLimits) -> None:
        self._runtime = runtime
        self.timeouts = limits.timeouts
        self.limit_keys = limits.keys

    @property
    def first_byte_deadline(self) -> float:
        return self._runtime.now + self.timeouts.first_byte_s

    @property
    def idle_deadline(self) -> float:
        return self._runtime.now + self.timeouts.idle_s


# The source of a request's timeouts. Most requests use the Runtime, which has the deadlines ready.
Deadlines = Runtime | RouteDeadlines
