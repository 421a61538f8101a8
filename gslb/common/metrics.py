"""Defines the names, labels and series of all metrics. telemetry.py counts them.

The series of a worker's metric are derived from the Plan, by `Metric.each`. Those of the control
process are created when they are set.
"""

import itertools
import math
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, Literal, get_args

from gslb.model import BuiltinLimit

if TYPE_CHECKING:  # commands import this module, and `dataclass` would resolve a lazy import
    from gslb.model import Balancer, Plan

OTHER = "other"
Labels = tuple[str, ...]
HandshakeFailure = Literal[
    "tls_error", "tls_closed", "tls_timeout", "plain_http", "proxy_header", "proxy_network"
]
SECONDS = (0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0)
TIME_RATIO = 1.1  # the largest ratio between two adjacent bounds of TIMES


def _subdivide(bounds: Sequence[float]) -> Iterator[float]:
    """Yield the bounds, with as many more in between as `TIME_RATIO` requires."""
    for low, high in itertools.pairwise(bounds):
        steps = math.ceil(math.log(high / low, TIME_RATIO))
        yield from (low * (high / low) ** (step / steps) for step in range(steps))
    yield bounds[-1]


# The buckets in which times are counted, from 50 µs to 1 h: fine enough for percentiles within 5 %.
# /metrics exports only the buckets of SECONDS, each of which is a sum of these.
TIMES = tuple(_subdivide((0.00005, *SECONDS, 3600.0)))


# The following functions are values for `Metric.each`. Each returns the label values of the series
# that a metric has with a given Plan. `((),)` stands for a single series without such labels.


def _on_edge(plan: Plan) -> Iterable[Labels]:
    """One series on an edge, and none on a region node."""
    return ((),) if plan.balancer is None else ()


def _on_region(plan: Plan) -> Iterable[Labels]:
    """One series on a region node, and none on an edge."""
    return ((),) if plan.balancer is not None else ()


def _on_proxy(plan: Plan) -> Iterable[Labels]:
    """One series on a region node, or on an edge that forwards or traces requests."""
    return ((),) if plan.balancer is not None or plan.forwarding.modes or plan.tracing else ()


def _per_pool(plan: Plan) -> Iterable[Labels]:
    """One series for each pool, including those of region failover and of the front door."""
    balancer = plan.balancer or plan.forwarding.balancer
    return ((name,) for name in sorted({*balancer.pools, *balancer.region_failover.pools}))


def _by_name(names: Callable[[Balancer], Iterable[str]]) -> Callable[[Plan], Iterable[Labels]]:
    """Create a function that gives one series for each of these names in a region's balancer."""
    return lambda plan: (
        ((name,) for name in names(plan.balancer)) if plan.balancer is not None else ()
    )


_per_bounded_pool = _by_name(
    lambda balancer: [pool.name for pool in balancer.pools.values() if pool.bounds_loads]
)
_per_own_pool = _by_name(lambda balancer: balancer.pools)
_per_concurrency_limit = _by_name(lambda balancer: balancer.limits.concurrency)
_per_limit = _by_name(lambda balancer: balancer.limits.names)


def _per_builtin_limit(plan: Plan) -> Iterable[Labels]:
    """One series for each limit that this kind of node has, with the key that raises it."""
    keys = {limit.label: limit.key(at_edge=plan.balancer is None) for limit in BuiltinLimit}
    return ((label, key) for label, key in keys.items() if key)


def _per_tcp_pool(plan: Plan) -> Iterable[Labels]:
    """One series for each pool that has a TCP listener."""
    return (
        (name,) for name in sorted({listener.pool for listener in plan.listeners if listener.pool})
    )


def _per_log(plan: Plan) -> Iterable[Labels]:
    """One series for the node's own log, and one for each request log that is enabled."""
    logs = {"access": plan.access_log, "query": plan.query_log}
    return [("node",), *((name,) for name, rule in logs.items() if rule is not None)]


def _per_service_region(plan: Plan) -> Iterable[Labels]:
    """On an edge, one series for each region of each service."""
    services = sorted(plan.services) if plan.balancer is None else ()
    return (
        (service, region.name) for service in services for region in plan.services[service].regions
    )


def _per_service(plan: Plan) -> Iterable[Labels]:
    """One series for each service of the region, and one for requests with any other Host."""
    if plan.balancer is None:
        return ()
    own_region = plan.balancer.region
    services = (service for service in plan.services.values() if not service.home)
    names = sorted(
        service.name
        for service in services
        if any(region.name == own_region for region in service.regions)
    )
    return ((name,) for name in (*names, OTHER))


def _per_forwarded_region(plan: Plan) -> Iterable[Labels]:
    """One series for each region of each service whose requests the front door forwards."""
    return (
        (service, region.name)
        for service in plan.forwarding.modes
        for region in plan.services[service].regions
    )


@dataclass(frozen=True, slots=True)
class Metric:
    """The definition of a metric.

    The series of a worker's metric are all combinations of ``each(plan)`` and ``values``.

    Attributes:
        values: The values of the last label.
        each: Returns the values of the other labels, for a Plan.
        by: Who counts it: a worker, in a cell for each series, or control, in `Gauges`.
        bounds: The buckets of a histogram, as exported.
        exported: False for cells that only the workers read.
        outlives_control: Whether control only reports this total, without counting it.
    """

    name: str
    kind: Literal["counter", "gauge", "histogram"]
    help: str
    labels: Labels = ()
    values: Labels = ()
    each: Callable[[Plan], Iterable[Labels]] = _on_edge
    by: Literal["worker", "control"] = "worker"
    bounds: tuple[float, ...] = ()
    exported: bool = True
    outlives_control: bool = False

    @property
    def width(self) -> int:
        """The number of cells for each series.

        A histogram has one for each bucket of `TIMES`, one for larger values, and one for the sum
        in microseconds.
        """
        return len(TIMES) + 2 if self.bounds else 1

    def series(self, plan: Plan) -> Iterator[Labels]:
        """Yield the label values of all series for ``plan``."""
        for head in self.each(plan):
            for tail in self.values or (None,):
                yield head if tail is None else (*head, tail)


_control = partial(Metric, by="control")
# Metrics that control reads from shared memory or from the kernel.
_shared = partial(Metric, by="control", outlives_control=True)


# The possible values of labels.
RCODES = (
    "NOERROR",
    "FORMERR",
    "SERVFAIL",
    "NXDOMAIN",
    "NOTIMP",
    "REFUSED",
    "YXDOMAIN",
    "YXRRSET",
    "NXRRSET",
    "NOTAUTH",
    "NOTZONE",
    "BADVERS",
    "BADCOOKIE",
)
UPDATE_RESULTS = (*RCODES[:11], "BADSIG", "BADKEY", "BADTIME")
DROPS = ("response", "short", "malformed", "send_failed", "overload", "overload_known", "error")
CODES = (
    "200", "301", "302", "307", "308", "400", "401", "403", "404", "405", "408", "413", "414",
    "417", "421", "429", "431", "500", "501", "503", "505",
)  # fmt: skip
CLASSES = ("1xx", "2xx", "3xx", "4xx", "5xx")
# The status of a request whose client has left before any response, as nginx logs it. It is counted
# apart from 4xx, because it is no error.
CLIENT_CLOSED = 499
UPSTREAM_ERRORS = (
    "connect",
    "connect_timeout",
    "first_byte_timeout",
    "idle_timeout",
    "reset",
    "bad_response",
    "truncated",
    "status",
    "total_timeout",
    "no_server",
    "tls",
    "servers_full",
    "servers_overloaded",
    "queue_full",
    "queue_timeout",
)
SERVICE_RESULTS = ("ok", "failed")
LOAD_REPORTS = ("ok", "invalid")
LIMITED = ("rate_limited", "concurrency_limited")
TCP_RESULTS = ("ok", "connect_failed", "no_server")
REGION_RETRIES = ("retry_won", "retry_lost", "hedge_won", "hedge_lost")
MIRRORED = ("answered", "failed", "too_large", "busy", "no_server")
STATES = ("up", "unknown", "draining", "down")
IGNORED = (
    "signature",
    "unlisted",
    "unproven",
    "size",
    "json",
    "schema",
    "name",
    "shape",
)
BREAKER_PHASES = ("closed", "open", "half_open")

_ALL = (
    # An edge's DNS
    Metric(
        "gslb_dns_queries_total",
        "counter",
        "DNS queries received.",
        ("transport",),
        ("udp", "tcp"),
    ),
    Metric("gslb_dns_answers_total", "counter", "DNS answers sent.", ("rcode",), RCODES),
    Metric(
        "gslb_dns_updates_total",
        "counter",
        "Dynamic updates, and refused signed queries.",
        ("result",),
        UPDATE_RESULTS,
    ),
    Metric("gslb_dns_transfers_total", "counter", "Accepted requests for a zone transfer."),
    Metric(
        "gslb_dns_slow_path_total",
        "counter",
        "DNS queries that needed a lookup in the zones: no cached answer matched.",
    ),
    Metric(
        "gslb_dns_dropped_total", "counter", "DNS packets without an answer.", ("reason",), DROPS
    ),
    Metric("gslb_dns_truncated_total", "counter", "Truncated DNS answers over UDP (TC)."),
    Metric(
        "gslb_dns_answers_by_region_total",
        "counter",
        "Steered DNS answers.",
        ("service", "region"),
        each=_per_service_region,
    ),
    Metric("gslb_dns_cache_entries", "gauge", "DNS answers in the cache."),
    Metric("gslb_dns_cache_evictions_total", "counter", "DNS answers removed from the full cache."),
    _control(
        "gslb_dns_known_networks",
        "gauge",
        "Networks of [known resolvers](dns.md#known-resolvers): `verified`, `regular` or `suspended`.",
        ("state",),
    ),
    Metric("gslb_dns_tcp_connections", "gauge", "Open DNS connections over TCP."),
    # An edge's front door
    Metric(
        "gslb_frontdoor_requests_total",
        "counter",
        "Requests that the front door answered itself.",
        ("code",),
        CODES,
    ),
    Metric(
        "gslb_frontdoor_redirects_total",
        "counter",
        "Redirects of the front door.",
        ("service", "region"),
        each=_per_service_region,
    ),
    Metric(
        "gslb_frontdoor_forwarded_total",
        "counter",
        "Attempts of the front door to forward a request to a region.",
        ("service", "region"),
        each=_per_forwarded_region,
    ),
    Metric(
        "gslb_frontdoor_over_limit_total",
        "counter",
        "Requests over the forwarding limit: redirected instead, or forwarded because a redirect "
        "would break them.",
        ("result",),
        ("redirected", "forwarded"),
    ),
    Metric(
        "gslb_frontdoor_active_connections",
        "gauge",
        "Open client connections of the front door; with `tracing` or after a forwarded request, "
        "`gslb_http_active_connections`.",
    ),
    # Both kinds of proxy
    Metric(
        "gslb_http_requests_total",
        "counter",
        "Client requests to a pool, by status class, also if the response was cut off. `499`: the "
        "client left before any response. An error that another node gets as 421 counts as 5xx. "
        "Health checks of services are not counted.",
        ("pool", "code"),
        (*CLASSES, str(CLIENT_CLOSED)),
        _per_pool,
    ),
    Metric(
        "gslb_service_requests_total",
        "counter",
        "Client requests to the region's pools, by the service of their Host. `failed`: with a "
        "5xx status.",
        ("service", "result"),
        SERVICE_RESULTS,
        _per_service,
    ),
    Metric(
        "gslb_maintenance_responses_total",
        "counter",
        "Requests that got the page of a service in maintenance. They count as neither `ok` nor `failed`.",
        ("service",),
        each=_per_service,
    ),
    Metric(
        "gslb_http_edge_probes_total",
        "counter",
        "Probes of the cluster's edges that were answered with the self-report.",
        each=_on_region,
    ),
    Metric(
        "gslb_http_edge_probe_holds_total",
        "counter",
        "Those of them that said whether the region is held for manual failback.",
        ("held",),
        ("true", "false"),
        each=_on_region,
    ),
    Metric(
        "gslb_http_refused_total",
        "counter",
        "Requests answered before a pool was selected.",
        ("code",),
        CODES,
        each=_on_region,
    ),
    Metric(
        "gslb_http_upstream_errors_total",
        "counter",
        "Failed attempts to get a response from a server.",
        ("pool", "reason"),
        UPSTREAM_ERRORS,
        _per_pool,
    ),
    Metric(
        "gslb_http_retries_total",
        "counter",
        "Retries on another server.",
        ("pool",),
        each=_per_pool,
    ),
    Metric(
        "gslb_http_load_reports_total",
        "counter",
        "Load reports in responses; `invalid`: with an invalid value, or without a utilization.",
        ("pool", "result"),
        LOAD_REPORTS,
        _per_pool,
    ),
    Metric(
        "gslb_http_mirrored_requests_total",
        "counter",
        "Copies made by request mirroring.",
        ("result",),
        MIRRORED,
        _on_region,
    ),
    Metric(
        "gslb_region_failover_total",
        "counter",
        "Region failover: requests that arrived while the region drained or had no server.",
        ("result",),
        ("proxied", "redirected", "no_region", "second_hop"),
        _on_region,
    ),
    Metric(
        "gslb_region_retries_total",
        "counter",
        "Requests that were also sent to another region after a 5xx status (retry) or because they "
        "were slow (hedge), by whether the client got that region's response.",
        ("result",),
        REGION_RETRIES,
        _on_region,
    ),
    Metric(
        "gslb_remote_session_requests_total",
        "counter",
        "Requests whose sticky session lives in another region that is up, by result: sent there, "
        "or served here.",
        ("result",),
        ("forwarded", "busy", "failed", "no_tls", "unknown_host"),
        _on_region,
    ),
    Metric(
        "gslb_http_queued_total",
        "counter",
        "Requests that had to wait for a server.",
        ("pool", "result"),
        ("served", "timeout", "full"),
        _per_pool,
    ),
    Metric(
        "gslb_pool_slots_in_use",
        "gauge",
        "Active requests on the usable servers of a pool with bounded loads.",
        ("pool",),
        each=_per_bounded_pool,
    ),
    Metric(
        "gslb_http_queue_waiting",
        "gauge",
        "Requests that are waiting for a server, a primary or the end of a pause.",
        ("pool",),
        each=_per_own_pool,
    ),
    Metric(
        "gslb_http_queue_rank",
        "gauge",
        "The rank of the next request without a session in a worker's queue; 0 if none.",
        ("pool",),
        each=_per_own_pool,
        exported=False,
    ),
    Metric(
        "gslb_http_queue_largest_client",
        "gauge",
        "The most requests that one client has in a worker's queue.",
        ("pool",),
        each=_per_own_pool,
        exported=False,
    ),
    Metric(
        "gslb_http_stream_slots",
        "gauge",
        "The streams that hold a slot.",
        ("pool",),
        each=_per_own_pool,
        exported=False,
    ),
    Metric(
        "gslb_http_queue_stream_rank",
        "gauge",
        "The rank of the next stream in a worker's queue; 0 if none.",
        ("pool",),
        each=_per_own_pool,
        exported=False,
    ),
    Metric(
        "gslb_http_queue_parked_rank",
        "gauge",
        "The rank of the first parked request in a worker's queue; 0 if none.",
        ("pool",),
        each=_per_own_pool,
        exported=False,
    ),
    Metric(
        "gslb_http_queue_lifo_age",
        "gauge",
        "The age below which a worker wants the newest queued request to go first, in µs.",
        ("pool",),
        each=_per_own_pool,
        exported=False,
    ),
    Metric(
        "gslb_http_connections_total", "counter", "Client connections accepted.", each=_on_proxy
    ),
    Metric(
        "gslb_http_upstream_connections_total",
        "counter",
        "Connections made to servers.",
        ("pool",),
        each=_per_pool,
    ),
    Metric(
        "gslb_http_active_connections",
        "gauge",
        "Open client connections; in a drain, without idle ones of a balancer.",
        each=_on_proxy,
    ),
    Metric(
        "gslb_http_active_requests",
        "gauge",
        "Active requests, including those that are buffered or wait for a server.",
        each=_on_proxy,
    ),
    Metric(
        "gslb_http_tunnels",
        "gauge",
        "Open WebSockets and other upgraded connections.",
        each=_on_proxy,
    ),
    Metric(
        "gslb_http_received_bytes_total", "counter", "Bytes received from clients.", each=_on_proxy
    ),
    Metric("gslb_http_sent_bytes_total", "counter", "Bytes sent to clients.", each=_on_proxy),
    Metric(
        "gslb_http_request_seconds",
        "histogram",
        "Time from a request's head to the end of its response.",
        ("pool",),
        each=_per_pool,
        bounds=SECONDS,
    ),
    Metric(
        "gslb_session_lookups_total",
        "counter",
        "Requests whose session was looked up for a key that was not in the worker's cache.",
        ("result",),
        ("found", "unknown", "late", "skipped"),
        _on_region,
    ),
    # A region's limits
    Metric(
        "gslb_http_limited_total",
        "counter",
        "Requests refused by a limit.",
        ("limit", "reason"),
        LIMITED,
        _per_limit,
    ),
    Metric(
        "gslb_limit_active_requests",
        "gauge",
        "Active requests under a concurrency limit.",
        ("limit",),
        each=_per_concurrency_limit,
    ),
    Metric(
        "gslb_http_loop_lag_seconds",
        "gauge",
        "How long requests wait for CPU time, summed over workers.",
        each=_on_proxy,
    ),
    # Edges and regions
    Metric(
        "gslb_client_connections_limited_total",
        "counter",
        "Client connections that were closed or refused: the worker or the client had too many.",
        ("scope", "result"),
        ("closed", "refused"),
        lambda _: (("worker",), ("client",)),
    ),
    Metric(
        "gslb_client_handshake_failures_total",
        "counter",
        "Client connections that failed in the TLS handshake or at the PROXY header.",
        ("reason",),
        get_args(HandshakeFailure),
        lambda _: ((),),
    ),
    Metric(
        "gslb_limit_reached_total",
        "counter",
        "How often a [built-in limit](#built-in-limits) was reached; `key` raises it.",
        ("limit", "key"),
        each=_per_builtin_limit,
    ),
    Metric(
        "gslb_log_lines_total",
        "counter",
        "Lines of the node's own log (`node`), the access log and the query log.",
        ("log", "result"),
        ("written", "dropped"),
        _per_log,
    ),
    # The control process
    _control(
        "gslb_build_info",
        "gauge",
        "Always 1; see the labels.",
        ("version", "python", "role", "node"),
    ),
    _control(
        "gslb_start_time_seconds", "gauge", "Start time of the control process, in Unix time."
    ),
    _control("gslb_region_up", "gauge", "1 if this node considers the region up.", ("region",)),
    _control(
        "gslb_region_state",
        "gauge",
        "1 for the current state of the region, else 0.",
        ("region", "state"),
        STATES,
    ),
    _control(
        "gslb_region_capacity_ratio",
        "gauge",
        "The region's traffic weight, from 0 to 1.",
        ("region",),
    ),
    _control(
        "gslb_pool_kept_ratio",
        "gauge",
        "Measured share of its requests that the pool serves itself, for the service with the least.",
        ("pool",),
    ),
    _control(
        "gslb_service_regions_up",
        "gauge",
        "Regions of the service that are up; 0: fail open. With `leader`, those whose check "
        "passes.",
        ("service",),
    ),
    _control(
        "gslb_server_up", "gauge", "1 if the server is in use, or a standby.", ("pool", "server")
    ),
    _control(
        "gslb_server_active_requests", "gauge", "Active requests on the server.", ("pool", "server")
    ),
    _shared(
        "gslb_server_requests_total",
        "counter",
        "Completed requests to the server, including retries.",
        ("pool", "server"),
    ),
    _shared(
        "gslb_server_failed_total",
        "counter",
        "Requests to the server without a complete response, or with a 5xx.",
        ("pool", "server"),
    ),
    _shared(
        "gslb_server_response_seconds_total",
        "counter",
        "Total response time of the server.",
        ("pool", "server"),
    ),
    _control(
        "gslb_server_cpu_utilization",
        "gauge",
        "The share of its CPU that the server uses, if it reports that.",
        ("pool", "server"),
    ),
    _control(
        "gslb_server_memory_utilization",
        "gauge",
        "The share of its memory that the server uses, if it reports that.",
        ("pool", "server"),
    ),
    _control("gslb_registry_ok", "gauge", "1 if the registry of servers can be read and written."),
    Metric(
        "gslb_tcp_connections_total",
        "counter",
        "TCP connections.",
        ("pool", "result"),
        TCP_RESULTS,
        each=_per_tcp_pool,
    ),
    Metric(
        "gslb_tcp_connect_seconds",
        "histogram",
        "Time from accepting a client's connection to connecting to a server.",
        ("pool",),
        each=_per_tcp_pool,
        bounds=SECONDS,
    ),
    Metric(
        "gslb_tcp_active_connections",
        "gauge",
        "Open TCP connections.",
        ("pool",),
        each=_per_tcp_pool,
    ),
    Metric(
        "gslb_tcp_internal_connections",
        "gauge",
        "The open TCP connections that belong to the application, which a drain leaves open.",
        ("pool",),
        each=_per_tcp_pool,
    ),
    Metric(
        "gslb_tcp_received_bytes_total",
        "counter",
        "Bytes from TCP clients.",
        ("pool",),
        each=_per_tcp_pool,
    ),
    Metric(
        "gslb_tcp_sent_bytes_total",
        "counter",
        "Bytes to TCP clients.",
        ("pool",),
        each=_per_tcp_pool,
    ),
    _control(
        "gslb_discovery_ok",
        "gauge",
        "1 if the pool's last lookup in DNS or Kubernetes has succeeded.",
        ("pool",),
    ),
    _control(
        "gslb_dnssec_signature_expiry_seconds",
        "gauge",
        "Earliest expiry of any DNSSEC signature, in Unix time; 0 if a signed zone has none.",
    ),
    _control(
        "gslb_overrides",
        "gauge",
        "Active overrides.",
        ("action",),
        ("drain", "up", "down", "weight"),
    ),
    _control(
        "gslb_scaling_events_total",
        "counter",
        "Decisions to scale `up` or `down`, and calls of the driver (`called`, `failed`).",
        ("pool", "action"),
    ),
    _control(
        "gslb_breaker_state",
        "gauge",
        "1 for the current state of the server's circuit breaker, else 0.",
        ("pool", "server", "state"),
        BREAKER_PHASES,
    ),
    _control(
        "gslb_breaker_opened_total",
        "counter",
        "How often the server's breaker opened.",
        ("pool", "server"),
    ),
    _control(
        "gslb_pool_panic",
        "gauge",
        "1 while fewer servers are available than the panic threshold.",
        ("pool",),
    ),
    _control(
        "gslb_health_checks_total",
        "counter",
        "Health checks performed.",
        ("target", "result"),
        ("ok", "failed"),
    ),
    _control("gslb_store_up", "gauge", "1 if the shared store answers.", ("endpoint",)),
    _control(
        "gslb_store_lag_seconds",
        "gauge",
        "Time since the shared store last answered.",
        ("endpoint",),
    ),
    _control(
        "gslb_store_round_trip_seconds",
        "gauge",
        "Duration of the last exchange with the shared store.",
        ("endpoint",),
    ),
    _control(
        "gslb_store_ignored_total",
        "counter",
        "Invalid values in the shared store.",
        ("endpoint", "reason"),
        IGNORED,
    ),
    _control(
        "gslb_report_entries_dropped_total",
        "counter",
        "Invalid entries in the reports of nodes.",
        ("field",),
    ),
    _control(
        "gslb_limit_shared_ok",
        "gauge",
        "1 if the limit is currently shared through Redis, 0 if it is enforced locally.",
        ("limit",),
    ),
    _control(
        "gslb_alert_firing",
        "gauge",
        "1 for a firing alert, 0 for a pending one.",
        ("level", "rule", "subject"),
    ),
    _control(
        "gslb_alert_notifications_total",
        "counter",
        "Notifications of alerts.",
        ("receiver", "result"),
        ("sent", "failed", "dropped"),
    ),
    _control(
        "gslb_config_reloads_total",
        "counter",
        "Reloads of the configuration.",
        ("result",),
        ("ok", "refused"),
    ),
    _control(
        "gslb_tls_certificate_expiry_seconds",
        "gauge",
        "Expiry of the certificate in use, in Unix time.",
        ("listener", "certificate"),
    ),
    _control(
        "gslb_checked_certificate_expiry_seconds",
        "gauge",
        "Remaining validity of the certificate that a checked server or region presented last.",
        ("target",),
    ),
    _control(
        "gslb_acme_certificate_expiry_seconds",
        "gauge",
        "Expiry of the automatic certificate in use, in Unix time.",
        ("certificate",),
    ),
    _control(
        "gslb_acme_orders_total",
        "counter",
        "Orders that this edge has placed with the CA, by result: `issued` or `failed`.",
        ("result",),
    ),
    _control(
        "gslb_domains",
        "gauge",
        "Customers' domains that this edge knows, by [state](tls.md#customers-domains).",
        ("service", "state"),
    ),
    _control(
        "gslb_domain_orders_total",
        "counter",
        "Orders that this edge has placed for customers' domains, by result: `issued` or `failed`.",
        ("result",),
    ),
    _control(
        "gslb_spans_total",
        "counter",
        "Spans of `tracing`, by result: `exported` or `dropped`.",
        ("result",),
    ),
    _control("gslb_worker_up", "gauge", "1 if the process is running.", ("role", "index")),
    _shared(
        "gslb_worker_restarts_total",
        "counter",
        "Processes of this node that were replaced.",
        ("role", "reason"),
        ("exited", "hung"),
    ),
    _control("gslb_process_resident_memory_bytes", "gauge", "Resident memory.", ("role", "index")),
    _shared(
        "gslb_process_cpu_seconds_total", "counter", "CPU time, user and system.", ("role", "index")
    ),
    _control("gslb_process_open_fds", "gauge", "Open file descriptors.", ("role", "index")),
)
METRICS: Mapping[str, Metric] = {metric.name: metric for metric in _ALL}
