"""The `Plan` and the `Status`, which together are everything that workers read."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace
from operator import itemgetter
from typing import Any, NamedTuple

from gslb.model.balancing import Balancer, LimitShare, SessionCookie
from gslb.model.breakers import BreakerState
from gslb.model.dnssec import DynamicSignatures, StaticSignatures
from gslb.model.drills import DrillStep
from gslb.model.forwarding import Forwarding
from gslb.model.listeners import Listener
from gslb.model.maintenance import MaintenancePage
from gslb.model.pauses import Pause
from gslb.model.regions import UNKNOWN_HOST, Location, OwnHost, Region, RegionAddresses
from gslb.model.request_logs import RequestLogRule
from gslb.model.steering import Claims, Service, State, below, closest
from gslb.model.tracing import Tracing
from gslb.model.traffic_weights import FULL_WEIGHT, PoolSpillover, ServicePool, TrafficWeight
from gslb.model.zones import Zone, ZoneUpdates

# For `Status.reconnects`, each connection is ended once in this time, which spreads the handshakes.
RECONNECT_ROUND_S = 60.0


@dataclass(frozen=True, slots=True)
class GeoSource:
    """The path of a GeoIP database, and a stamp that changes with the file.

    ``mapped`` is whether it is the node's own copy, which processes may map into memory.
    """

    path: str
    stamp: str
    mapped: bool = False


def service_of(name: str, services: Mapping[str, str]) -> str:
    """Return the service for a lower-case host name or its closest wildcard, or ""."""
    return services.get(closest(name, services), "")


@dataclass(frozen=True, slots=True, weakref_slot=True)
class Plan:
    """The validated and compiled configuration of a node.

    Attributes:
        aliases: The service of each public name. Wildcard services map to themselves.
        asn: The database of AS numbers.
        corrections: The actual locations of client networks.
        balancer: The proxy of a region node, or None on an edge.
        reference_rules: During a trial, by service, the balancer whose routes and access rules are
            known to work; see balancer/routing/new_denials.py.
        kept_hosts: During a trial, the `foreign_hosts` that the region still serves, because it does
            with the confirmed revision.
        forwarding: The proxy of the front door.
        session_secret: Signs session cookies. It is the same on every node.
        old_session_secrets: Are still accepted, but sign nothing.
        probe_tokens: See http/probe_token.py.
        spillover_key: Decides which networks leave a region first; see steering/spillover.py.
        session_records: Whether there is a Redis for session records.
        session_cookies: The cookies that the front door reads, by service.
        listeners: This node's HTTP listeners.
        access_log: For the proxy or the front door.
        query_log: For an edge's DNS server.
        tracing: For the proxy or the front door.
        dns_rate_limit_bytes: An edge's `dns.rate_limit`.
        witness_zones: The zones that only this edge serves, if there are witnesses.
        witness_keys: See edge/dns/witness_queries.py. An edge accepts queries with any.
        counters: The slot of each metric series; see common/telemetry.py.
    """

    cluster: str
    generation: int
    regions: Mapping[str, Region]
    services: Mapping[str, Service]
    zones: Mapping[str, Zone]
    aliases: Mapping[str, str] = field(default_factory=dict)
    geo: GeoSource | None = None
    asn: GeoSource | None = None
    corrections: Mapping[str, Location] = field(default_factory=dict)
    balancer: Balancer | None = None
    reference_rules: Mapping[str, Balancer] = field(default_factory=dict)
    kept_hosts: frozenset[str] = frozenset()
    forwarding: Forwarding = field(default_factory=Forwarding)
    session_secret: bytes = field(default=b"", repr=False)
    old_session_secrets: tuple[bytes, ...] = field(default=(), repr=False)
    probe_tokens: tuple[bytes, ...] = field(default=(), repr=False)
    spillover_key: int = field(default=0, repr=False)
    session_records: bool = False
    session_cookies: Mapping[str, tuple[SessionCookie, ...]] = field(default_factory=dict)
    listeners: tuple[Listener, ...] = ()
    own_host: OwnHost = UNKNOWN_HOST
    access_log: RequestLogRule | None = None
    query_log: RequestLogRule | None = None
    tracing: Tracing | None = None
    dns_rate_limit_bytes: int = 0
    witness_zones: tuple[Zone, ...] = ()
    witness_keys: tuple[bytes, ...] = field(default=(), repr=False)
    counters: Mapping[str, int] = field(default_factory=dict)

    @property
    def geo_stamp(self) -> str:
        """Changes with anything that locates clients. Prefix tables are valid for one stamp."""
        corrections = (
            str(sorted(self.corrections.items(), key=itemgetter(0))) if self.corrections else ""
        )
        stamps = (source.stamp if source else "" for source in (self.geo, self.asn))
        return " ".join((*stamps, corrections)).rstrip()

    @property
    def presents_domains(self) -> bool:
        """Whether a listener presents the certificates of customers' domains."""
        return any(one.tls is not None and one.tls.is_automatic for one in self.listeners)

    def service_of(self, name: str) -> str:
        """Return the service with this lower-case name or alias, or ""."""
        return name if name in self.services else service_of(name, self.aliases)

    def below(self, name: str) -> str:
        """Return what the ``*`` in a service's name and URLs matches in a requested host name."""
        return below(name, closest(name, self.aliases))

    @property
    def regions_by_address(self) -> dict[str, str]:
        """The region of each published address. A region's own take precedence over a service's."""
        of_services = (
            region
            for service in self.services.values()
            for region in service.regions
            if region.of_service
        )
        return {
            address: region.name
            for region in (*of_services, *self.regions.values())
            for address in (*region.ipv4, *region.ipv6)
        }

    def ttls_by_region(self) -> dict[str, float]:
        """Return how many seconds resolvers may cache an answer that contains each region."""
        ttls: dict[str, float] = {}
        for service in self.services.values():
            for region in service.regions:
                ttls[region.name] = max(ttls.get(region.name, 0.0), service.ttl_max_s)
        return ttls


@dataclass(frozen=True, slots=True)
class RegionStatus:
    """The state of a region or of a service in it: by health alone, or as steering uses it.

    Attributes:
        reason: The reason, in one line.
        forced: The state that an override asks for, if that override has decided. A failure is
            expected then. It is always None in the results of the monitors.
        changes_in_s: The shortest time after which the state could change, or None while it is
            stable. TTLs depend on it.
        traffic_weight: The fraction of its usual clients that it serves. Use `traffic_weight_of` for
            those of one service.
        session_share: The share of its sessions that a draining region still serves.
        votes: How many observers see it up, and how many vote.
        is_only_slow: Whether it is down although it accepts this node's probes, which time out.
    """

    state: State
    reason: str = ""
    forced: State | None = None
    changes_in_s: float | None = None
    traffic_weight: TrafficWeight = FULL_WEIGHT
    session_share: float = 1.0
    votes: tuple[int, int] = (0, 0)
    is_only_slow: bool = False

    @property
    def displayed_state(self) -> State:
        """The state for operators. A drained region stays "draining" while it is switched off."""
        return self.forced or self.state


@dataclass(frozen=True, slots=True)
class Leadership:
    """The leader of a service with the policy ``leader``; see health/services/leadership.py.

    Attributes:
        region: The leader, or the last single leader, or None if none was ever known.
        reason: The reason, in one line.
        checks: For each region, whether the service's check passes (UP), fails (DOWN) or has no
            result.
        is_cut_off: Whether this edge reaches only `region`, which has stepped down. Other edges may
            know its successor, so DNS gives no answer.
    """

    region: str | None = None
    reason: str = "no check has a result on this node, so the leader is unknown"
    checks: Mapping[str, RegionStatus] = field(default_factory=dict)
    is_cut_off: bool = False

    @property
    def passing(self) -> list[str]:
        """The regions whose check passes."""
        return [region for region, check in self.checks.items() if check.state is State.UP]

    @property
    def unchecked(self) -> list[str]:
        """The regions whose check has no result."""
        return [region for region, check in self.checks.items() if check.state is State.UNKNOWN]

    @property
    def is_settled(self) -> bool:
        """Whether only the leader's check passes, and no result is about to change."""
        return self.passing == [self.region] and all(
            check.changes_in_s is None for check in self.checks.values()
        )


class TemporaryLimit(NamedTuple):
    """Takes the place of a missing `max_connections`: see health/passive/temporary_limit.py.

    Attributes:
        requests: How many the server may have from this node.
        passed_at: When it last passed a check, on the monotonic clock. `requests` has room for the
            streams that were open then. Later ones hold no slot once their response has begun.
    """

    requests: int
    passed_at: float


class ServerFlags(NamedTuple):
    """How the workers treat a server, in addition to what its state says.

    It is a tuple, because control compares those of all servers at every evaluation.

    Attributes:
        may_fail_open: Only its checks keep it out, and it gets requests if no other server can
            (balancer/availability.py).
        is_timing_out: It has requests, and its last check has timed out. Workers report whether its
            clients give up, and close idle connections and downloads that may block it.
        is_overloaded: It counts as full (health/passive/load_shedding.py).
        is_kept_open: It is down, but exempt from `close_on_down`.
        temporary_limit: It has one while its checks time out, and for a while afterwards.
    """

    may_fail_open: bool = False
    is_timing_out: bool = False
    is_overloaded: bool = False
    is_kept_open: bool = False
    temporary_limit: TemporaryLimit | None = None


class StartWait(NamedTuple):
    """How long HTTP requests wait after a cold start: see control/rollout/start_wait.py.

    Attributes:
        until: When the wait ends in any case, on the monotonic clock.
        generation: The Plan that ends it, once control knows that. A Status may overtake its Plan.
    """

    until: float
    generation: int | None = None

    def is_over(self, plan_generation: int, now: float) -> bool:
        has_plan = self.generation is not None and plan_generation >= self.generation
        return has_plan or now >= self.until


@dataclass(frozen=True, slots=True)
class Status:
    """Which regions and servers are up.

    The fields are grouped by their main reader. Control reads most of them, too.

    Read by the steering engine, for DNS answers and for proxies that choose a region:
        generation: Changes only with something that steering uses (`steering_key` in steering/engine.py).
        regions: The state of each region.
        services: States by ``service@region``, which take precedence over the region's own.
        addresses: The addresses that differ from the Plan's, by `Region.owner`.
        last_resort: The regions to answer with, for each service that has no usable region
            (health/regions/last_resort.py).
        leaders: The leaders by service. A region node has those of its own services.
        held: By service, the regions that are held for manual failback, also a region node's
            own. The one that served last is at the end.
        standbys: For each service with a manual failback, the regions that get none of its clients
            because others have them.
        may_be_held: The services that this node doesn't serve, because it may have missed a hold
            (control/failback/missed_holds.py).
        forwards_without_hold: The services with a manual failback whose requests may leave this
            region because the edges must have held it, which it can't learn without Redis or a witness.
        geo_missing: Whether the configured GeoIP database is unreadable, with no older copy.
        spillover_key: That of the Plan, for the steering engine.

    Read by edges, for their zones and names:
        updates: The records set by dynamic updates, by zone.
        aliases: The addresses of ALIAS targets outside our zones, by name. One that was never
            resolved is missing.
        signatures: The dynamic content of signed zones, by their `Zones.signed_versions`.
        claims: The regions that claim each name. They don't affect `generation`, so that the
            answers for other names stay cached.

    Read by a region node's pools, which choose a server:
        servers: The servers that are not UP, by ``pool/server id``.
        server_flags: The servers for which a flag is set, by ``pool/server id``. They may be UP.
        breakers: The servers whose breaker has ever opened, by ``pool/server id``. A closed breaker
            stays, since its epoch tells late results from new ones.
        limit_shares: The pools whose slots the region's other nodes are using, too.
        unreachable_primaries: The pools that don't wait for a primary, because another region
            still reaches it (health/unreachable_primary.py).

    Read by a region node's proxy, which serves a request, holds it or sends it elsewhere:
        draining: Whether this node is draining.
        session_share: The share of its sessions that this node's region serves while it drains.
        is_withdrawn: Whether this node leaves its clients to the other nodes of its region
            (health/regions/serving.py). Unlike with `draining`, it forwards none to another region.
        awaits_servers: Whether this node has just started, and may lack the changes of servers that the
            other nodes of its region know. It serves, but isn't ready.
        start_wait: Set if this node may have missed a revision or a hold. The front door reads it, too.
        stale: Whether the states of the regions are only the last known ones.
        pool_spillover: The pools of this node that have failed or slow requests, or spill over.
        full_regions: For the pools of this node, the other regions that have no room for spillover.
            For a lost pool of a split, also those that fail its requests.
        failing_regions: By service, those of the latter whose outage has lasted. Sessions leave them.
        paused: The services whose new requests wait at this region node, because of `gslb pause`.
        maintenance: The services whose clients get the 503 page. Edges have this, too.
        maintenance_pools: The pools that serve only these. They count as healthy for the region.
        challenges: The responses to HTTP challenges, by ``domain/token``. Edges have this, too.
        reconnects: The services whose clients should ask DNS again, if they have connected since
            this monotonic time. So should those of Hosts that name no service, from the earliest
            of these times. See control/overrides/client_return.py.
        drill: The step of a live drill of any region; always None at an edge.
        passed_drills: The regions whose last override was that of a drill which has passed.

    Read for reports to other nodes and to operators:
        healthy: The healthy fraction of this node's servers, by their weights.
        keeps_sessions: Whether this node's region is drained while another is up, and its servers
            still pass their checks. They serve their sessions then, even if they are drained, too.
        failovers_in_s: What is left of `failover_delay`, for each ``service@region`` that fails. It
            stays at 0 while the loss isn't proven.
    """

    # The steering engine
    generation: int = 0
    regions: Mapping[str, RegionStatus] = field(default_factory=dict)
    services: Mapping[str, RegionStatus] = field(default_factory=dict)
    addresses: Mapping[str, RegionAddresses] = field(default_factory=dict)
    last_resort: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    leaders: Mapping[str, Leadership] = field(default_factory=dict)
    held: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    standbys: Mapping[str, frozenset[str]] = field(default_factory=dict)
    may_be_held: frozenset[str] = frozenset()
    forwards_without_hold: frozenset[str] = frozenset()
    geo_missing: bool = False
    spillover_key: int = field(default=0, repr=False)

    # Edges
    updates: Mapping[str, ZoneUpdates] = field(default_factory=dict)
    aliases: Mapping[str, RegionAddresses] = field(default_factory=dict)
    signatures: Mapping[str, DynamicSignatures] = field(default_factory=dict)
    claims: Mapping[str, Claims] = field(default_factory=dict)

    # A region node's pools
    servers: Mapping[str, State] = field(default_factory=dict)
    server_flags: Mapping[str, ServerFlags] = field(default_factory=dict)
    breakers: Mapping[str, BreakerState] = field(default_factory=dict)
    limit_shares: Mapping[str, LimitShare] = field(default_factory=dict)
    unreachable_primaries: frozenset[str] = frozenset()

    # A region node's proxy
    draining: bool = False
    session_share: float = 1.0
    is_withdrawn: bool = False
    awaits_servers: bool = False
    start_wait: StartWait | None = None
    stale: bool = False
    pool_spillover: Mapping[ServicePool, PoolSpillover] = field(default_factory=dict)
    full_regions: Mapping[ServicePool, frozenset[str]] = field(default_factory=dict)
    failing_regions: Mapping[str, frozenset[str]] = field(default_factory=dict)
    paused: Mapping[str, Pause] = field(default_factory=dict)
    maintenance: Mapping[str, MaintenancePage] = field(default_factory=dict)
    maintenance_pools: frozenset[str] = frozenset()
    challenges: Mapping[str, str] = field(default_factory=dict)
    reconnects: Mapping[str, float] = field(default_factory=dict)
    drill: DrillStep | None = None
    passed_drills: frozenset[str] = frozenset()

    # Reports
    healthy: float = 1.0
    keeps_sessions: bool = False
    failovers_in_s: Mapping[str, int] = field(default_factory=dict)

    def claims_for(self, name: str, service: str) -> Claims:
        """Return the claims for a name of a service, or else those for the service's own name."""
        return self.claims.get(name) or self.claims.get(service, ())

    def of(self, service: str, region: str) -> RegionStatus | None:
        """Return the status of a region for a service, or None if it is unknown."""
        for_service = self.services.get(f"{service}@{region}") if self.services else None
        return for_service or self.regions.get(region)

    def is_family_down(self, region: Region, family: int, *, is_internal: bool = False) -> bool:
        """Return whether the addresses of a family that a client would get there are all down.

        A service's own addresses also follow the region's, as they do if the whole region is down.
        """
        if not self.addresses:
            return False
        current = self.addresses.get(region.name)
        internal = region.internal.of(family) if is_internal and region.internal else ()
        if internal:
            return current is not None and set(internal).issubset(current.internal_omitted)
        own = self.addresses.get(region.owner)
        return any(one is not None and one.lost == family != 0 for one in (current, own))

    def with_addresses(self, region: Region) -> Region:
        """Return the region with its current addresses."""
        current = self.addresses.get(region.owner)
        if current is None or region.is_redirect_only:
            return region
        internal = region.internal and region.internal.without(current.internal_omitted)
        return replace(region, ipv4=current.ipv4, ipv6=current.ipv6, internal=internal)

    def for_pools(self, pools: Iterable[str]) -> dict[str, Status]:
        """Return a copy for each pool, without the entries of the other pools' servers.

        Each pool would otherwise read the entries of all, which takes quadratic time.
        """
        own: dict[str, dict[str, Any]] = {
            pool: {"servers": {}, "breakers": {}, "server_flags": {}} for pool in pools
        }
        for name in ("servers", "breakers", "server_flags"):
            for key, value in getattr(self, name).items():
                if entries := own.get(key.partition("/")[0]):
                    entries[name][key] = value
        return {pool: replace(self, **entries) for pool, entries in own.items()}


@dataclass(frozen=True, slots=True)
class World:
    """The configuration and the current state: everything that a worker reads.

    A World is immutable. When a part changes, the worker gets a new one.

    Attributes:
        signatures: Like `Status.signatures`, for the configured content. Only DNS workers use them.
    """

    plan: Plan
    status: Status
    signatures: Mapping[str, StaticSignatures] = field(default_factory=dict)
