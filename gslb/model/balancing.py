"""A region's balancer, with its pools and servers."""

import math
from collections.abc import Container, Mapping
from dataclasses import dataclass, field, replace
from typing import Annotated, Any, ClassVar, Literal, Protocol, get_args

from annotated_types import Ge, Le, MaxLen
from pydantic import PlainValidator, Strict

from gslb.model.access import AccessRule
from gslb.model.autoscaling import ScalingRule
from gslb.model.breakers import BreakerRule, SlowStart
from gslb.model.identifiers import ServerKey
from gslb.model.keys import IN_FILES, Hint, Internal, NullIs, WrittenAs, doc, refusal
from gslb.model.limits import Limits
from gslb.model.listeners import ServerTls
from gslb.model.routes import SLOW_DOC, ErrorPage, HeadEdits, Route, RouteTimeouts
from gslb.model.server_address import is_host_local, network_host
from gslb.model.steering import Service, below, closest
from gslb.model.types import (
    FAILBACK_DELAY,
    PORT_MAX,
    CookieName,
    Count,
    Domain,
    KubernetesService,
    LongTime,
    Percentage,
    Resolver,
    SearchName,
    ShortTime,
    parse_failback,
)
from gslb.model.units import Duration, DurationRange, Size, SizeRange, host_port

RetryKind = Literal["connect", "reset", "timeout"]
RETRY_KINDS = get_args(RetryKind)
IDLE_MAX = 65_535  # one for each local port, so effectively unlimited
CONNECT_FAILOVER_S = 2.0
CONNECT_S = 60.0
_DEFAULT_TLS = ServerTls()  # for a server that uses HTTPS in a pool without TLS

# The status of a server in the registry.
ACTIVE = "ACTIVE"
INACTIVE = "INACTIVE"
MAINTENANCE = "MAINTENANCE"


@dataclass(frozen=True, slots=True)
class Server:
    """One server of a pool.

    Attributes:
        host: An IP address, a host name or a Unix socket: see server_address.py.
        weight: Its share of requests, in units of 1 / ``scale``.
        priority: It gets requests only while no server with a lower number is available.
        health: Its own health check, or None for that of the pool.
        protocol: "http", "https", or "" for that of the pool.
        epoch: The epoch of its breaker, which a worker records with each request.
        permit: The permit of a request that tests a half-open server, otherwise 0.
        addresses: Where to connect instead of resolving ``host``.
    """

    id: str
    host: str
    port: int
    weight: int = 1
    max_connections: int = 0
    priority: int = 0
    draining: bool = False
    health: HealthCheck | None = None
    protocol: str = ""
    scale: int = 1
    epoch: int = 0
    permit: int = 0
    addresses: tuple[str, ...] = ()

    @property
    def is_host_local(self) -> bool:
        """Whether it is on loopback or a Unix socket, so that no other node can use it."""
        return is_host_local(self.host)


@dataclass(frozen=True, slots=True)
class HealthCheck:
    """The settings that all types of server health checks share."""

    __pydantic_config__ = IN_FILES

    check: Annotated[Any, Internal()] = None  # the dataclass of a registered check
    interval_s: Annotated[
        ShortTime, doc("time between checks of a server; a fifth of it while its state is changing")
    ] = 2.0
    timeout_s: Annotated[
        ShortTime, doc("a check without a complete response after this time has failed")
    ] = 1.0
    rise: Annotated[Count, doc("successful checks in a row after which a server is up again")] = 2
    fall: Annotated[
        Count, doc("failed checks after which a server is down; they need not be consecutive")
    ] = 3
    port: Annotated[
        int,
        Ge(1),
        Le(PORT_MAX),
        NullIs(0),
        doc(
            "another port to check, without the pool's `tls` and `proxy_protocol`; default: the "
            "server's"
        ),
    ] = 0
    tls: Annotated[
        ServerTls | None,
        doc("TLS for the checks only, also on another `port`; default: the pool's `tls`"),
    ] = None
    # The scheme, host and port to check instead of the server's own address.
    url: Annotated[str, Internal()] = ""
    initial: Annotated[
        Literal["unknown", "up", "down"],
        doc(
            "the state of a new server: `unknown` gets requests after one success, `up` at once, "
            "`down` after `rise`"
        ),
    ] = "unknown"
    shed_load: Annotated[
        bool,
        doc(
            "limit the requests of a server while its checks time out, and send it none if its "
            "clients give up: see "
            "docs/reference/server-states.md"
        ),
    ] = True

    def uses_other_port(self, server: Server) -> bool:
        """Whether the check goes to another port of the server than its requests do."""
        return self.port not in (0, server.port)


# With these statuses, servers decline a request before they work on it.
DECLINED_STATUSES = frozenset({429, 503})


def _parse_retry_reasons(value: Any) -> frozenset[str | int]:
    kinds = ", ".join(RETRY_KINDS)
    if not isinstance(value, (list, tuple)):
        raise refusal(
            "this is not a list", f"write [connect, reset, 502, 503]; known: {kinds}, and statuses"
        )
    for item in value:
        is_status = type(item) is int and (item == 429 or 500 <= item <= 599)
        if item not in RETRY_KINDS and not is_status:
            raise refusal(
                f"{item!r} is not a reason for a retry",
                f"known: {kinds}, 429, and statuses from 500 to 599",
            )
    return frozenset(value)


@dataclass(frozen=True, slots=True)
class Retries:
    """When a request is sent again, if possible to another server."""

    attempts: Annotated[
        int,
        Ge(1),
        Le(10),
        doc("the maximum number of attempts, including the first; failures to connect don't count"),
    ] = 2
    on: Annotated[
        frozenset[str | int],
        PlainValidator(_parse_retry_reasons),
        WrittenAs(list[RetryKind | Literal[429] | Annotated[int, Ge(500), Le(599)]]),
        Hint("list of failures"),
        doc(
            "reasons for a retry: `connect` (nothing was sent: others are tried at once); for "
            "idempotent requests received completely also `reset`, `timeout` (of `per_try`) and "
            "the statuses `429` and `500` to `599`"
        ),
    ] = frozenset({"connect", "reset"})  # and "status", whose values are in `statuses`
    statuses: Annotated[frozenset[int], Internal()] = frozenset()
    budget: Annotated[
        Percentage,
        doc("how many retries may fail, as a share of all requests; successful ones don't count"),
    ] = 0.2
    per_try_s: Annotated[
        ShortTime,
        NullIs(0.0),
        doc(
            "time to the first byte of one attempt; `timeouts.first_byte` limits all attempts "
            "together"
        ),
    ] = 0.0
    backoff_s: Annotated[
        ShortTime,
        doc(
            "the longest random pause before the first retry; it doubles with each further one, "
            "up to ten times this value"
        ),
    ] = 0.025
    non_idempotent: Annotated[
        bool,
        doc("also retry requests such as POST, within the pool, after a `429` or `503` in `on`"),
    ] = False


@dataclass(frozen=True, slots=True)
class Sticky:
    """Sticky sessions: a client stays on its server."""

    by: Annotated[
        str,
        Hint("key"),
        doc("what identifies a session: see docs/howto/sessions.md"),
    ] = "cookie"
    name: Annotated[
        CookieName, NullIs(""), doc("the name of our cookie; default: `gslb-` and the pool's name")
    ] = "gslb"
    ttl_s: Annotated[LongTime, doc("how long a session lasts after its last request")] = 3600.0
    failback_s: Annotated[
        float,
        PlainValidator(parse_failback("never")),
        WrittenAs(Literal["never", "immediate"], FAILBACK_DELAY),
        Hint("`never`, `immediate` or `after 10m`", "`never`"),
        doc("when a session returns to its first server after it had to move"),
    ] = math.inf
    same_site: Annotated[
        Literal["Lax", "Strict", "None"], doc("the SameSite attribute of our cookie")
    ] = "Lax"
    domain: Annotated[
        Domain,
        NullIs(""),
        doc("the domain of our cookie; edges then redirect a client to the region of its session"),
    ] = ""
    forward: Annotated[
        bool,
        doc(
            "a request whose session lives in another region that is up is forwarded there; "
            "`false`: the session moves to the region that gets the request"
        ),
    ] = True

    @property
    def sets_cookie(self) -> bool:
        """Whether clients get our own cookie."""
        return self.by == "cookie" or self.by.startswith("learned:")

    @property
    def kept_s(self) -> int:
        """How long a session that is identified by a key is stored.

        It is renewed after a third of this time, so it lasts at least ``ttl_s``.
        """
        return int(1.5 * self.ttl_s)


@dataclass(frozen=True, slots=True)
class SessionCookie:
    """The session cookie of a pool, which the edges of a service also read."""

    name: str
    pool: str
    failback_s: float
    ttl_s: float


@dataclass(frozen=True, slots=True)
class LimitShare:
    """The part of a pool's `max_connections` that this node may use: see balancer/limit_shares.py.

    Attributes:
        typical: The percentage for the servers that aren't in `by_server`.
        streams_elsewhere: The streams that hold a slot at the region's other nodes.
    """

    typical: int = 100
    by_server: Mapping[str, int] = field(default_factory=dict)
    streams_elsewhere: int = 0

    def limit_of(self, server: Server) -> int:
        """Return this node's limit for a server; 0 for none. Each node gets at least one slot."""
        percent = self.by_server.get(server.id, self.typical)
        if percent == 100 or not server.max_connections or server.is_host_local:
            return server.max_connections
        return max(1, math.ceil(server.max_connections * percent / 100))

    @property
    def lower_bound(self) -> float:
        """A fraction that is below the share of every server, despite rounding errors."""
        return (min([self.typical, *self.by_server.values()]) - 0.001) / 100


WHOLE_LIMIT = LimitShare()


def max_connections_for(concurrency: float) -> int:
    """Return the limit for a server that handles this many requests at once.

    It is a quarter higher, so that the server has its next request at hand when it ends one.
    """
    return math.ceil(1.25 * concurrency)


@dataclass(frozen=True, slots=True)
class Queue:
    """Where requests wait while all servers are at their `max_connections`."""

    size: Annotated[
        int, Ge(1), Le(100_000), doc("the maximum number of waiting requests, on the whole node")
    ] = 1_000
    timeout_s: Annotated[ShortTime, doc("a request without a server after this time gets 503")] = (
        30.0
    )


@dataclass(frozen=True, slots=True)
class Discovery:
    """Servers from DNS or Kubernetes. They stay if a lookup fails: see docs/howto/servers.md."""

    name: Annotated[
        SearchName, NullIs(""), doc("the DNS name; for SRV like `_http._tcp.app.example.com`")
    ] = ""
    kind: Annotated[
        Literal["A", "AAAA", "SRV"],
        doc("the record type; SRV has port, weight and priority", name="type"),
    ] = "A"
    port: Annotated[
        int,
        Ge(1),
        Le(PORT_MAX),
        NullIs(0),
        doc("the servers' port, for A and AAAA; optional for `kubernetes`"),
    ] = 0
    resolvers: Annotated[
        tuple[Resolver, ...],
        Strict(False),
        MaxLen(8),
        doc("DNS resolvers, tried in order: `10.0.0.2` or `10.0.0.2:5353`; default: the system's"),
    ] = ()
    kubernetes: Annotated[
        KubernetesService,
        NullIs(""),
        doc("instead of `name`: the Service whose pods are the servers; `:NAME` selects a port"),
    ] = ""


@dataclass(frozen=True, slots=True)
class Connections:
    """Persistent connections of each worker to each server."""

    idle: Annotated[
        int,
        Ge(0),
        Le(IDLE_MAX - 1),
        NullIs(IDLE_MAX),
        doc(
            "how many idle connections are kept for `idle_timeout`; default: one, and the others "
            "for up to 0.5 s, or longer for a distant server with TLS; with HTTP/2, all"
        ),
    ] = IDLE_MAX
    idle_timeout_s: Annotated[
        LongTime | None,
        doc(
            "an idle connection is closed after this time, or 1 s before the server would close it; "
            "default: 1m"
        ),
    ] = None
    server_idle_timeout_s: Annotated[
        LongTime | None,
        doc(
            "how long the servers keep an idle connection; while that is unknown, a POST uses none "
            "that has been idle for over 1 s; default: their `Keep-Alive: timeout`"
        ),
    ] = None
    lifetime_s: Annotated[
        LongTime, doc("an older connection is closed after its response; up to a tenth earlier")
    ] = 3600.0
    # A server that takes longer to accept a connection is avoided, unless it always does.
    slow_s: Annotated[float, Internal()] = 0.25
    # The servers are regions: a TLS handshake gets more time, and silent connections end.
    between_sites: Annotated[bool, Internal()] = False


class Picker(Protocol):
    """Picks one of the usable servers of a pool. Each worker has its own picker.

    The state of a server is kept by `Server.id`, and survives `update`. All methods except `update`
    are O(1) or O(log n) in the number of servers.

    `started` and `ended` count only this worker's requests. For those of the others, see
    SharingPicker in balancer/selection/algorithm.py.
    """

    def pick(self, key: bytes | int | None, now: float, skip: Container[str]) -> Server | None:
        """Choose the server for a request.

        Args:
            key: What a hashing algorithm hashes; None if the request has no key.
            now: The time in seconds.
            skip: The ids of servers that must not be picked, because they were tried or are full.

        Returns:
            The server; None if there is none, or if PICK_TRIES_MAX servers were all in `skip`.
        """

    def started(self, server: Server) -> None:
        """Count a request to `server`, which may no longer be usable."""

    def ended(self, server: Server) -> None:
        """Count the end of a request, successful or not. A surplus call is ignored."""

    def update(self, servers: tuple[Server, ...]) -> None:
        """Set the usable servers. Their ids are unique, and their weights are at least 1."""


class Algorithm(Protocol):
    """A load balancing algorithm: a frozen dataclass whose fields are its options.

    It inherits from this class, and overrides the defaults that don't fit, with a field or a class
    variable. The implementations are in balancer/algorithms/.

    Attributes:
        reports: Whether it needs the load that servers report.
        ignores_load: Whether its picker has no use for `started` and `ended`. Each request then
            saves these calls.
    """

    __slots__ = ()
    name: ClassVar[str]
    reports: ClassVar[bool] = False
    ignores_load: ClassVar[bool] = False

    @property
    def key(self) -> str | None:
        """The part of a request that it hashes, such as "client_ip"; None if it doesn't hash."""
        return None

    @property
    def balance_factor(self) -> float:
        """How many times its share of the active requests a server may have; 0 for no bound."""
        return 0.0

    def build(self, servers: tuple[Server, ...]) -> Picker:
        """Create the picker of one worker."""


StreamSlots = Literal["event_streams", "websockets", "all", "whole_pool", "none"]


@dataclass(frozen=True, slots=True)
class Pool:
    """Servers that serve the same requests.

    Attributes:
        algorithm: An instance of a registered algorithm.
        tls: TLS to the servers, or None for plain HTTP.
        proxy_protocol: The header that starts each connection to a server, or "" for none.
        panic_threshold: If a smaller share of the servers is available, ``panic`` applies. 0
            disables this.
        panic: Whether "all" servers then get requests, or requests "fail".
        limits: The names of the limits that its requests must pass.
        buffer: Whether bodies are buffered, so that slow clients don't occupy its servers. None
            for the default: see `Buffering`.
        http2: Whether to use HTTP/2 to the servers.
        http2_for_grpc: Without ``http2``: whether gRPC calls use it, if the server supports it.
        body_bytes_max: The largest request body, or 0 for the limit of the balancer.
        close_on_down: Whether the active connections to a server end when it is marked down.
        single_active: Whether only one server has connections at any time. It then has
            `close_on_down`, and only TCP listeners use it.
        restart_timeout_s: How long requests wait when its last server refuses connections. None
            for the default: see `primary_wait.restart_timeout_s`.
        auto_host_rewrite: Whether each server gets its own name as the Host.
        role: "primary" if its check tells the primary from standbys. It then has `close_on_down`,
            `panic: fail` and `initial: down`.
        stream_slots: Which open streams count towards `max_connections`.
        client_scheme: The X-Forwarded-Proto of its usual requests; None if it gets no requests.
        weighted: The servers that have a weight, by id.
        by_priority: The same in groups, the lowest priority number first.
    """

    name: str
    servers: tuple[Server, ...]
    algorithm: Algorithm
    health: HealthCheck | None = None
    retries: Retries = Retries()
    sticky: Sticky | None = None
    tls: ServerTls | None = None
    proxy_protocol: Literal["", "v1", "v2"] = ""
    breaker: BreakerRule | None = None
    panic_threshold: float = 0.0
    panic: str = "all"
    slow_start: SlowStart | None = None
    limits: tuple[str, ...] = ()
    queue: Queue | None = None
    connections: Connections = Connections()
    scaling: ScalingRule | None = None
    discovery: Discovery | None = None
    buffer: bool | None = None
    http2: bool = False
    http2_for_grpc: bool = False
    timeouts: RouteTimeouts = field(default_factory=RouteTimeouts)
    body_bytes_max: int = 0
    close_on_down: bool = False
    single_active: bool = False
    restart_timeout_s: float | None = None
    auto_host_rewrite: bool = False
    role: Literal["primary"] | None = None
    stream_slots: StreamSlots = "event_streams"
    client_scheme: str | None = None
    weighted: dict[str, Server] = field(init=False, repr=False, compare=False)
    by_priority: tuple[dict[str, Server], ...] = field(init=False, repr=False, compare=False)

    def __post_init__(self) -> None:
        weighted = {server.id: server for server in self.servers if server.weight > 0}
        groups: dict[int, dict[str, Server]] = {}
        for server in weighted.values():
            groups.setdefault(server.priority, {})[server.id] = server
        object.__setattr__(self, "weighted", weighted)
        object.__setattr__(self, "by_priority", tuple(groups[key] for key in sorted(groups)))

    @property
    def tunnels_hold_slots(self) -> bool:
        return self.stream_slots in {"websockets", "all", "whole_pool"}

    @property
    def event_streams_hold_slots(self) -> bool:
        return self.stream_slots in {"event_streams", "all", "whole_pool"}

    @property
    def balances_by_load(self) -> bool:
        """Whether its algorithm needs load reports."""
        return self.algorithm.reports

    @property
    def wants_reports(self) -> bool:
        """Whether the load that servers report matters for this pool."""
        return self.balances_by_load or (self.scaling is not None and self.scaling.by_cpu)

    @property
    def bounds_loads(self) -> bool:
        """Whether its algorithm limits the running requests of each server (bounded loads)."""
        return bool(self.algorithm.balance_factor)

    def tls_to(self, server: Server) -> ServerTls | None:
        """Return the TLS settings for a server of this pool, or None for plain HTTP."""
        if server.protocol == "https":
            return self.tls or _DEFAULT_TLS
        return None if server.protocol == "http" else self.tls

    @property
    def configured_tls(self) -> tuple[ServerTls, ...]:
        """The TLS settings of its requests and of its health check, whose files must be loaded."""
        return tuple(tls for tls in (self.tls, self.health and self.health.tls) if tls)

    def host_for(self, server: Server) -> str:
        """Return the Host for a server of this pool, or "" to keep that of the request."""
        if not self.auto_host_rewrite:
            return ""
        default_port = 80 if self.tls_to(server) is None else 443
        authority = host_port(network_host(server.host), server.port or default_port)
        return authority.removesuffix(f":{default_port}")


@dataclass(frozen=True, slots=True)
class Timeouts:
    """Timeouts of a request through the proxy."""

    connect_s: Annotated[
        ShortTime,
        NullIs(0.0),
        doc(
            "for the connection to a server, with its TLS handshake; default: 2s if another "
            "server or region can take the request, else 1m"
        ),
    ] = 0.0
    first_byte_s: Annotated[
        LongTime, doc("from the request's end to the response's first byte")
    ] = 300.0
    slow_s: Annotated[LongTime, doc(SLOW_DOC)] = 2.0
    idle_s: Annotated[LongTime, doc("without any data in either direction")] = 60.0
    head_s: Annotated[
        ShortTime, doc("for a client's TLS handshake, and for the head of its request")
    ] = 60.0
    keepalive_s: Annotated[LongTime, doc("between two requests of a client")] = 75.0
    tunnel_s: Annotated[
        LongTime, doc("without any data in either direction, on a WebSocket or another tunnel")
    ] = 3600.0
    total_s: Annotated[
        LongTime,
        NullIs(0.0),
        doc("from a request's head to the end of its response; default: no limit"),
    ] = 0.0
    primary_s: Annotated[
        Duration,
        DurationRange("0s", "1h"),
        doc(
            "how long requests wait after a `leader` service or a pool with `role: primary` has "
            "lost its primary; 0s: not at all; see docs/howto/leader.md"
        ),
    ] = 50.0  # Patroni needs up to `ttl` (30 s) and `loop_wait` (10 s), and then has to promote
    worker_shutdown_s: Annotated[
        LongTime,
        doc(
            "after `gslb restart`, for the requests and connections that the old workers still "
            "serve; then they are closed"
        ),
    ] = 3600.0

    @property
    def connect_failover_s(self) -> float:
        """The connect timeout if the request can go to another server or region."""
        return self.connect_s or CONNECT_FAILOVER_S

    @property
    def connect_limit_s(self) -> float:
        """The connect timeout if the request has nowhere else to go."""
        return self.connect_s or CONNECT_S

    def overridden_by(self, own: RouteTimeouts) -> Timeouts:
        """Return these timeouts with the values that a route or a pool sets."""
        written = own.written
        return replace(self, **{f"{key}_s": written[key] for key in written}) if written else self


@dataclass(frozen=True, slots=True)
class Buffers:
    """Memory and disk space for requests and responses: see docs/reference/proxy.md."""

    head_bytes: Annotated[
        Size,
        SizeRange("32KiB", "128KiB"),
        Hint("size, 32KiB to 128KiB", "`32KiB`"),
        doc(
            "the largest request head; its target may take a quarter, and it may have a field for "
            "each 256 bytes",
            name="head",
        ),
    ] = 32_768
    body_bytes: Annotated[
        Size,
        SizeRange("1KiB", "64MiB"),
        Hint("size, 1KiB to 64MiB", "`1MiB`"),
        doc("how much of one buffered body is kept in memory", name="body"),
    ] = 1 << 20
    memory_bytes: Annotated[
        Size,
        SizeRange("1MiB", "1024GiB"),
        NullIs(0),
        Hint("size, 1MiB to 1024GiB"),
        doc(
            "for all buffers of one worker; default: a quarter of the memory of the host or the "
            "control group, divided by the workers",
            name="memory",
        ),
    ] = 0
    file_bytes: Annotated[
        Size,
        SizeRange("0KiB", "1024GiB"),
        Hint("size, up to 1024GiB", "`1GiB`"),
        doc(
            "the largest temporary file for one body; `0KiB` keeps bodies off the disk, as an edge "
            "always does",
            name="file",
        ),
    ] = 1 << 30
    disk_bytes: Annotated[
        Size,
        SizeRange("1MiB", "1024GiB"),
        Hint("size, 1MiB to 1024GiB", "`8GiB`"),
        doc(
            "for all temporary files of one worker; a node never takes more than half of the free "
            "space",
            name="disk",
        ),
    ] = 8 << 30

    def __post_init__(self) -> None:
        if 0 < self.memory_bytes < 4 * self.body_bytes:
            raise ValueError(
                "memory is too small for bodies of this size: write a memory of at least 4 times "
                "body"
            )


@dataclass(frozen=True, slots=True)
class ForeignHost:
    """A host of a service that doesn't list this region.

    Attributes:
        service: The name of that service.
        regions: If the host is from the service's `urls`, the regions that have it there.
    """

    service: str
    regions: frozenset[str] | None = None


@dataclass(frozen=True, slots=True)
class RegionFailoverRule:
    """What happens to requests while the region drains or has no servers left.

    Attributes:
        mode: "proxy" forwards them to another region, "redirect" redirects the client there, and
            "refuse" disables failover.
        services: The region's services, without this region. Those that have no other region with a
            URL are omitted.
        pools: Pools whose servers are regions, by name. A server's ID is the region's name.
        pool_of: The name of the pool for each service.
        own: The service for each host in a URL of this region, or of a region that it replaces.
        sessions: The name of the pool for requests whose sticky session is in another region, or ""
            if such sessions move here.
        shared: For a host that several services share, some with a fence: the service that applies,
            with the fences of all of them. No service can have one of its keys as its name.
        fenced_pools: The name of a pool with exactly these regions, so that no retry leaves a
            fence. Each region of a fence also has a pool of its own, and so has each region of a
            service with a leader, or with limits for its spillover.
        of_route: The service with which the requests of a route fail over if their Host belongs to
            none, by the route's index. The requests of other routes then stay in this region.
        steered_as: The key in `steered` for a service, and a host whose requests can fail over with
            it. The host is one in ``own``, or "" for those that belong to no service.
        hides_clients: Whether a region that may get the requests can't verify the addresses of
            their clients, and so sees them all come from this region.
        foreign_hosts: The hosts and wildcards of the services that don't list this region, and with
            None those of the others, which may be more specific. Empty if there is no such service.
        foreign: The rule for forwarding their requests, if any. Its pools are also in ``pools``.
    """

    mode: Literal["proxy", "redirect", "refuse"] = "proxy"
    services: Mapping[str, Service] = field(default_factory=dict)
    pools: Mapping[str, Pool] = field(default_factory=dict)
    pool_of: Mapping[str, str] = field(default_factory=dict)
    own: Mapping[str, str] = field(default_factory=dict)
    sessions: str = ""
    shared: Mapping[str, Service] = field(default_factory=dict)
    fenced_pools: Mapping[frozenset[str], str] = field(default_factory=dict)
    of_route: Mapping[int, str] = field(default_factory=dict)
    steered_as: Mapping[tuple[str, str], str] = field(default_factory=dict)
    hides_clients: bool = False
    foreign_hosts: Mapping[str, ForeignHost | None] = field(default_factory=dict)
    foreign: RegionFailoverRule | None = None

    @property
    def steered(self) -> Mapping[str, Service]:
        """All services for which clients are located and regions are chosen."""
        return {**self.services, **self.shared, **(self.foreign.services if self.foreign else {})}


@dataclass(frozen=True, slots=True)
class ServiceNames:
    """The names from which a front door redirects clients to one region.

    Attributes:
        by_host: For the host of each URL, the names and aliases of its services. A `*` in both
            stands for the same labels.
        ports: The ports of the front doors. Another port may belong to another application.
    """

    by_host: Mapping[str, frozenset[str]] = field(default_factory=dict)
    ports: frozenset[str] = frozenset()

    def leads_to(self, authority: str, host: str) -> bool:
        """Whether clients that ask for `authority` are redirected to `host`. Both are lower case."""
        name, _, port = authority.partition(":")
        if name == host or (port and port not in self.ports):
            return False
        pattern = closest(host, self.by_host)
        if pattern.startswith("*"):
            labels = below(host, pattern)
            if not name.startswith(f"{labels}."):
                return False
            name = "*" + name.removeprefix(labels)
        return name in self.by_host.get(pattern, ())


@dataclass(frozen=True, slots=True, weakref_slot=True)
class Balancer:
    """The balancer of a region node.

    Attributes:
        region: The region's name.
        routes: The routes, in order.
        pools: The pools, by name.
        real_ip_header: The field in which ``trusted_proxies`` give the client's address.
        trust_forwarded_host: Whether they may report any Host, and not only configured names.
        client_connections: The limit on one client's connections to each worker, or 0 for none.
        upgrades: The protocols to which a connection may be upgraded.
        admins: The admin addresses of all nodes, which no server may have.
        access: The clients that may send requests, or None for all.
        body_bytes_max: The largest request body, or 0 for no limit.
        response_fields: Changes to the responses of all routes, and to the proxy's own ones.
        listener_names: The names of the listeners, by address.
        error_pages: The bodies of the proxy's own errors, by status.
        tcp_pools: The pools to which TCP listeners forward connections.
        service_names: The names from which a front door redirects clients to this region.
    """

    region: str
    routes: tuple[Route, ...]
    pools: Mapping[str, Pool]
    timeouts: Timeouts = Timeouts()
    buffers: Buffers = Buffers()
    trusted_proxies: tuple[str, ...] = ()
    real_ip_header: str = "x-forwarded-for"
    trust_forwarded_host: bool = False
    client_connections: int = 0
    upgrades: tuple[str, ...] = ("websocket",)
    admins: tuple[tuple[str, int], ...] = ()
    limits: Limits = field(default_factory=Limits)
    region_failover: RegionFailoverRule = field(default_factory=RegionFailoverRule)
    access: AccessRule | None = None
    body_bytes_max: int = 0
    response_fields: HeadEdits | None = None
    listener_names: Mapping[str, str] = field(default_factory=dict)
    error_pages: Mapping[int, ErrorPage] = field(default_factory=dict)
    tcp_pools: tuple[str, ...] = ()
    service_names: ServiceNames = field(default_factory=ServiceNames)

    @property
    def server_tls(self) -> set[ServerTls]:
        """All TLS settings for connections to servers."""
        settings = {pool.tls for pool in self.pools.values()}
        all_pools = (*self.pools.values(), *self.region_failover.pools.values())
        settings |= {
            pool.tls_to(server) for pool in all_pools for server in pool.servers if server.protocol
        }
        return {tls for tls in settings if tls is not None}

    @property
    def http2_tls(self) -> set[ServerTls]:
        """The TLS settings that are used with HTTP/2."""
        all_pools = (*self.pools.values(), *self.region_failover.pools.values())
        pools = (pool for pool in all_pools if pool.http2 or pool.http2_for_grpc)
        settings = {pool.tls_to(server) for pool in pools for server in pool.servers}
        return {tls for tls in settings if tls is not None}


@dataclass(frozen=True, slots=True)
class Registration:
    """A row of a node's registry: a server added at run time, or changes to a configured one.

    For a field that is None, the configured value applies, or else the default. Times are Unix
    seconds.

    Attributes:
        host: None for changes to a configured server, like ``port``.
        health_check_url: A path, or a complete http or https URL.
        status: `ACTIVE`, `INACTIVE` (not used) or `MAINTENANCE` (no new requests).
    """

    pool: str
    server_id: str
    host: str | None = None
    port: int | None = None
    weight: int | None = None
    max_connections: int | None = None
    health_check_url: str | None = None
    timeout_ms: int | None = None
    protocol: str | None = None
    status: str | None = None
    created_at: float = 0.0
    updated_at: float = 0.0
    priority: int | None = None

    @property
    def key(self) -> ServerKey:
        """The pool and the server's ID, which is unique within a pool."""
        return ServerKey(self.pool, self.server_id)
