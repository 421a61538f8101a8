"""Describes the outliers that servers.py finds as faults and problems."""

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field

from gslb.balancer.failed_requests import FailedRequest, common_path
from gslb.common.text import Untrusted
from gslb.control.health.problems.servers import Outlier, PoolWindow
from gslb.http.client_address import NOBODY, parse_address
from gslb.model import Pool
from gslb.model.alerts import RuleName
from gslb.model.identifiers import ServerKey
from gslb.model.problems import Problem, Subject

SEPARATE_MAX = 3  # if more servers of a pool have the same fault, they are one problem
NAMED_MAX = 3
PATHS_MAX = 10  # paths of a pool that are compared
# If a client stays on one server, requests that no server can serve would make that server look
# unhealthy. So this many clients must fail, with about equal shares of the failures (the effective
# number, by Simpson's index). An IPv6 /48 counts as one client, because a customer may have a whole
# one (RFC 6177).
CLIENTS_MIN = 4
# Failures that no client can cause.
NOT_SENT = frozenset({"connect_failed", "connect_timeout", "tls_failed"})
# The kinds of faults.
SLOW = "slow"
FAILING = "failing"
RESETS = "resets"
_LOSS_VERBS = {
    "upstream_closed": "resets",
    "truncated": "truncates the response to",
    "bad_response": "sends an invalid response to",
    "connect_failed": "refuses",
    "connect_timeout": "does not accept",
    "tls_failed": "fails the TLS handshake of",
    "first_byte_timeout": "does not answer",
    "idle_timeout": "does not finish",
    "total_timeout": "does not finish",
}

# The failures of a pool: the third of the window (0 to 2), the kind of request, and the count.
Failures = Sequence[tuple[int, FailedRequest, int]]


@dataclass(frozen=True, slots=True)
class ServerFault:
    """A server that performs worse than its peers.

    Attributes:
        pool: Its pool.
        kind: One of SLOW, FAILING and RESETS.
        outlier: The comparison with its peers.
        behavior: The predicate of the problem's text, such as "takes 1.2 s".
        notes: Further details for that text.
    """

    pool: str
    kind: str
    outlier: Outlier
    behavior: str
    notes: tuple[str, ...] = field(default=())

    @property
    def server(self) -> str:
        return str(ServerKey(self.pool, self.outlier.server))


def figure(value: float) -> str:
    """Format a number with two significant digits."""
    return f"{float(f'{value:.2g}'):g}"


def slow_servers(
    pool: str, window: PoolWindow, times: Callable[[], Iterable[int]]
) -> Iterator[ServerFault]:
    """Yield the servers that are slower than their peers. For `times`, see `PoolWindow.slow`."""
    for outlier in window.slow(times):
        yield ServerFault(pool, SLOW, outlier, f"takes {figure(outlier.value)} s")


def failing_servers(pool: Pool, window: PoolWindow, failures: Failures) -> Iterator[ServerFault]:
    """Yield the servers that fail more requests than their peers, overall or on one path.

    Args:
        pool: The pool.
        window: The counters of its servers.
        failures: The failed requests during `window`, as far as they are known.
    """
    # With affinity, one client's invalid requests would make its server look unhealthy.
    if not _has_affinity(pool):
        for outlier in window.failing("client_errors"):
            percent = figure(100 * outlier.value)
            behavior = f"answers {percent} % of its requests with a 4xx status, such as 404"
            yield ServerFault(pool.name, FAILING, outlier, behavior)

    unserved = sum(count for _, request, count in failures if not request.server)
    by_path: dict[str, dict[str, list[int]]] = {}  # the failures of each server in each third
    for third, request, count in failures:
        if request.server:
            by_server = by_path.setdefault(_first_segment(request.path), {})
            by_server.setdefault(request.server, [0, 0, 0])[third] += count

    # By server: the comparison, and the path on which it fails ("" for all paths).
    outliers = {outlier.server: (outlier, "") for outlier in window.failing("errors")}
    for outlier in window.failing("lost"):
        if outlier.server not in outliers or outlier.bad > outliers[outlier.server][0].bad:
            outliers[outlier.server] = outlier, ""
    worst_paths = sorted(by_path, key=lambda path: -sum(map(sum, by_path[path].values())))
    for path in worst_paths[:PATHS_MAX]:
        for outlier in window.failing_on(by_path[path]):
            outliers.setdefault(outlier.server, (outlier, path))

    for outlier, path in outliers.values():
        server_failures = [
            (third, request, count)
            for third, request, count in failures
            if request.server == outlier.server and path in {"", _first_segment(request.path)}
        ]
        fault = _failure_fault(pool, outlier, server_failures, unserved)
        if fault is not None:
            yield fault


def _failure_fault(
    pool: Pool, outlier: Outlier, failures: Failures, unserved: int
) -> ServerFault | None:
    """Return the fault of one server; None if its clients may be the cause.

    Args:
        pool: The server's pool.
        outlier: Its comparison with its peers.
        failures: Its failed requests.
        unserved: The number of requests to the pool that got an error from the proxy itself.
    """
    kinds = Counter[str]()
    paths = Counter[Untrusted]()
    clients = Counter[str]()
    for _, request, count in failures:
        kinds[request.kind] += count
        paths[request.path] += count
        clients[request.client] += count
    kind = kinds.most_common(1)[0][0] if kinds else ""
    if (
        kinds
        and _has_affinity(pool)
        and kind not in NOT_SENT
        and _effective_clients(clients) < CLIENTS_MIN
    ):
        return None
    visible = unserved + sum(count for _, request, count in failures if request.is_seen)
    is_hidden = 10 * visible < kinds.total()
    path = common_path(paths)
    notes = []
    if path:
        notes.append(f"nearly all of them are for {path}")
    if len(clients) == 1:
        notes.append(f"all are from one client, {next(iter(clients))}")
    if is_hidden:
        notes.append("retries hide it")
    behavior = f"{_LOSS_VERBS.get(kind, 'fails')} {figure(100 * outlier.value)} % of its requests"
    return ServerFault(
        pool.name,
        RESETS if kind in _LOSS_VERBS else FAILING,
        outlier,
        behavior,
        tuple(notes),
    )


def _has_affinity(pool: Pool) -> bool:
    """Return whether a client stays on one server."""
    return pool.sticky is not None or pool.algorithm.key is not None


def _first_segment(path: Untrusted) -> str:
    """Return the first segment of a path, with its leading slash."""
    return "/".join(path.raw.split("/")[:2])


def _effective_clients(clients: Mapping[str, int]) -> float:
    """Return the effective number of clients, given the number of failures of each.

    A client with nearly all failures counts as the only one.
    """
    counts = Counter[bytes]()
    for client, count in clients.items():
        address = parse_address(client) or NOBODY
        counts[address.packed[: 4 if address.version == 4 else 6]] += count
    return counts.total() ** 2 / sum(count * count for count in counts.values())


def problems_of(region: str, faults: Iterable[ServerFault]) -> Iterator[Problem]:
    """Yield a problem for each server, or one for a pool if many servers have the same fault."""
    groups: dict[tuple[RuleName, str], list[ServerFault]] = {}
    for fault in faults:
        rule: RuleName = "server_slow" if fault.kind == SLOW else "server_failing"
        groups.setdefault((rule, fault.pool), []).append(fault)
    for (rule, pool), group in groups.items():
        if len(group) > SEPARATE_MAX:
            yield _pool_problem(rule, region, pool, group)
            continue
        for fault in group:
            if fault.kind == SLOW:
                usual = figure(fault.outlier.usual) + " s"
            else:
                usual = _format_share(fault.outlier.usual)
            comparison = f"{fault.outlier.server} in {region} {fault.behavior}, its peers {usual}"
            subject = Subject(region=region, pool=pool, server=fault.outlier.server)
            yield Problem(rule, subject, comparison, tuple(fault.notes))


def _pool_problem(rule: RuleName, region: str, pool: str, group: Sequence[ServerFault]) -> Problem:
    subject = Subject(region=region, pool=pool)
    worst = max(group, key=lambda fault: fault.outlier.value)
    names = ", ".join(fault.outlier.server for fault in group[:NAMED_MAX])
    headline = f"{len(group)} servers of {subject.name} perform worse than their peers"
    details = (f"{names} …", f"{worst.outlier.server} {worst.behavior}")
    return Problem(rule, subject, headline, details)


def _format_share(share: float) -> str:
    return f"{figure(100 * share)} %" if share >= 0.0005 else "none"
