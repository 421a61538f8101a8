"""Compares the servers of each pool, and finds the services whose requests fail.

The data comes from the workers' counters. problems/servers.py decides which servers are outliers.
"""

from __future__ import annotations

import asyncio
import time
from collections import Counter, deque
from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import partial
from operator import sub

from gslb.balancer.failed_requests import NEARLY_ALL, FailedRequest, common_path
from gslb.balancer.routing.pool_services import services_of_pools
from gslb.balancer.server_stats import PoolCounters
from gslb.control.health.problems.pools import (
    dominant_client,
    has_new_client_errors,
    is_failing,
    pool_problems,
    shared_status,
)
from gslb.control.health.problems.server_faults import (
    ServerFault,
    failing_servers,
    problems_of,
    slow_servers,
)
from gslb.control.health.problems.servers import PoolWindow
from gslb.control.plans.component import Plans
from gslb.control.problems.traffic.models import (
    ROWS_MAX,
    SERVICES_MAX,
    TRAFFIC,
    CountryShare,
    FailingService,
    TrafficReport,
    TrafficSummary,
)
from gslb.control.problems.traffic.summary import (
    PoolSample,
    TrafficSample,
    busiest_services,
    response_times,
    summary,
)
from gslb.http.client_address import parse_address
from gslb.http.request import host_name
from gslb.model import BreakerPhase, Plan, State
from gslb.model.identifiers import ServerKey
from gslb.model.problems import Problem
from gslb.runtime.component import Component, NodeSnapshot
from gslb.runtime.context import NodeContext
from gslb.runtime.messages import FailedRequests
from gslb.runtime.publisher import Publisher

COMPARE_S = 10.0  # the interval between two comparisons
# Servers are compared over two windows, each of which consists of three steps. These are the
# lengths of a step, in units of COMPARE_S. Servers with few requests need a window of a minute,
# others half of that.
WINDOW_STEPS = (2, 1)
KINDS_MAX = 10_000  # kinds of failed requests that are stored at a time
COUNTRIES_MAX = 3

# The result of `Traffic.recent`.
RecentTraffic = tuple[TrafficSample, TrafficSample, Mapping[str, PoolCounters]]


class TrafficMonitor(Component):
    """Finds the slow and failing servers of a region node by comparing those of each pool.

    It also summarizes the node's traffic for its report to the other nodes. At an edge it is idle.
    """

    def __init__(
        self,
        context: NodeContext,
        plans: Plans,
        publisher: Publisher,
        measure: Callable[[], RecentTraffic] | None,
        summarize: Callable[[float], TrafficSummary] | None = None,
    ) -> None:
        """Create the monitor.

        Args:
            context: The identity and the clock of the node.
            plans: Provides the current Plan.
            publisher: Provides the current Status, and the workers' reports of failed requests.
            measure: Returns the recent counters (`Traffic.recent`); None at an edge.
            summarize: Returns the traffic summary (`ServerRegistry.summary`); None at an edge.
        """
        self._context = context
        self._plans = plans
        self._publisher = publisher
        self._recent_traffic = measure
        self._summarize = summarize
        self._samples = deque[Mapping[str, PoolCounters]](maxlen=3 * max(WINDOW_STEPS) + 1)
        # The time of the worker's message, the kind of request, and the count.
        self._failures = deque[tuple[float, FailedRequest, int]](maxlen=KINDS_MAX)
        self._faults: dict[tuple[str, str], ServerFault] = {}
        self._problems: list[Problem] = []
        # By class of status and by pool: when these errors began, in Unix seconds.
        self._errors_since: dict[str, dict[str, int]] = {}
        self._services: Mapping[str, str] = {}  # by pool
        self._report: TrafficReport | None = None
        self._last_sample: TrafficSample | None = None  # the start of the next rates
        publisher.on(FailedRequests, self._receive_failures)

    def configure(self, plan: Plan) -> None:
        if plan.balancer is not None:
            self._services = services_of_pools(plan)

    def _receive_failures(self, _slot: int, message: FailedRequests) -> None:
        now = time.monotonic()
        self._failures.extend((now, request, count) for request, count in message.counts)

    async def run(self) -> None:
        while self._recent_traffic is not None:
            self.compare(*self._recent_traffic(), time.monotonic())
            await asyncio.sleep(COMPARE_S)

    # Servers

    def compare(
        self,
        old: TrafficSample,
        new: TrafficSample,
        servers: Mapping[str, PoolCounters],
        now: float,
    ) -> None:
        """Compare all servers, given the result of `Traffic.recent`."""
        balancer = self._plans.plan.balancer
        assert balancer is not None
        self._samples.append(servers)
        while self._failures and self._failures[0][0] < now - 3 * max(WINDOW_STEPS) * COMPARE_S:
            self._failures.popleft()
        current: dict[tuple[str, str], ServerFault] = {}
        for step in WINDOW_STEPS:
            if len(self._samples) > 3 * step:
                for fault in self._find_faults(step, old, new, now):
                    current[fault.kind, fault.server] = fault
        # A server with an open breaker keeps its fault: it gets no requests to show its recovery.
        not_closed = {
            server
            for server, breaker in self._publisher.status.breakers.items()
            if breaker.phase != BreakerPhase.CLOSED
        }
        retained = {key: fault for key, fault in self._faults.items() if fault.server in not_closed}
        self._faults = retained | current
        self._problems = list(problems_of(balancer.region, self._faults.values()))
        self._report = self._build_report(old, new)

    def _find_faults(
        self, step: int, old: TrafficSample, new: TrafficSample, now: float
    ) -> Iterator[ServerFault]:
        """Yield the faults of servers in a window of `3 * step` sampling intervals."""
        balancer = self._plans.plan.balancer
        samples = [self._samples[-1 - step * thirds_ago] for thirds_ago in (3, 2, 1, 0)]
        assert balancer is not None
        unused: dict[str, set[str]] = {}
        for key, state in self._publisher.status.servers.items():
            if state is not State.UP:
                name, server = ServerKey.parse(key)
                unused.setdefault(name, set()).add(server)
        third_s = step * COMPARE_S
        failures: dict[str, list[tuple[int, FailedRequest, int]]] = {}
        for at, request, count in self._failures:
            if now - at < 3 * third_s:
                third = 2 - int((now - at) / third_s)
                failures.setdefault(request.pool, []).append((third, request, count))
        for name, pool in balancer.pools.items():
            counters = [sample[name] for sample in samples if name in sample]
            if len(counters) < len(samples) or counters[0].answers == counters[-1].answers:
                continue
            window = PoolWindow(counters, unused.get(name, ()))
            idle = PoolSample()
            times = partial(
                map, sub, new.pools.get(name, idle).times, old.pools.get(name, idle).times
            )
            yield from slow_servers(name, window, times)
            yield from failing_servers(pool, window, failures.get(name, ()))

    def find_problems(self, snapshot: NodeSnapshot) -> Iterator[Problem]:
        yield from self._problems
        if self._summarize is not None:
            yield from pool_problems(
                self._context.region,
                self._summarize,
                snapshot.rules,
                self.common_source,
                self.shared_fault,
            )

    # Services

    def _build_report(self, old: TrafficSample, new: TrafficSample) -> TrafficReport:
        """Return the traffic summary that `report` sends to the other nodes."""
        window_s = max(new.at - old.at, COMPARE_S)
        failing = {}  # by pool: the requests with a 5xx status, and all requests
        rejecting = {}  # the same with a 4xx status
        for name, current in new.pools.items():
            previous = old.pools.get(name, PoolSample())
            requests = current.requests - previous.requests
            failed = current.failed - previous.failed
            if is_failing(failed, requests):
                failing[name] = failed, requests
            client_errors = current.client_errors - previous.client_errors
            usual_share = previous.client_errors / max(1, previous.requests)
            if has_new_client_errors(client_errors, requests, usual_share):
                rejecting[name] = client_errors, requests
        last = self._last_sample or old
        self._last_sample = new
        totals = summary(last, new, {})
        success_rate = totals.success_rate
        return TrafficReport(
            requests_per_s=totals.requests_per_second,
            failed_share=None if success_rate is None else round(1 - success_rate, 5),
            times=list(response_times(last, new)),
            services=tuple(busiest_services(last, new, SERVICES_MAX)),
            failing=self._error_rows("5xx", failing, window_s),
            client_errors=self._error_rows("4xx", rejecting, window_s),
        )

    def _error_rows(
        self, status: str, pools: Mapping[str, tuple[int, int]], window_s: float
    ) -> tuple[FailingService, ...]:
        """Return the rows of the pools with the most errors, and remember when these began.

        Args:
            status: "4xx" or "5xx". The clients are only known for the latter.
            pools: The number of errors and of all requests, by pool.
            window_s: The time in which they were counted.
        """
        known = self._errors_since.get(status, {})
        since = {name: known.get(name, int(self._context.unix_s())) for name in pools}
        self._errors_since[status] = since
        worst = sorted(pools.items(), key=lambda item: item[1], reverse=True)[:ROWS_MAX]
        return tuple(
            FailingService(
                service=self._services.get(name, name),
                requests_per_s=round(requests / window_s, 1),
                failed_share=round(errors / max(errors, requests), 4),
                since_unix_s=since[name],
                countries=self._countries(name) if status == "5xx" else (),
            )
            for name, (errors, requests) in worst
        )

    def report(self) -> Mapping[str, object]:
        return {} if self._report is None else {TRAFFIC.name: self._report.to_payload()}

    def _visible_failures(self, pool: str) -> Iterable[tuple[FailedRequest, int]]:
        """Return the failures of a pool that reached its clients, with their counts."""
        return (
            (request, count)
            for _, request, count in self._failures
            if request.pool == pool and request.is_seen
        )

    def common_source(self, pool: str) -> str:
        """Describe what nearly all failed requests to a pool have in common.

        Returns:
            A text such as "for /checkout from one client, 192.0.2.1", or "" if they have nothing in
                common. It names the service if several use this pool.
        """
        paths = Counter[str]()
        services = Counter[str]()
        clients = Counter[str]()
        for request, count in self._visible_failures(pool):
            paths[request.path] += count
            clients[request.client] += count
            services[self._plans.plan.service_of(host_name(request.host))] += count
        service, count = services.most_common(1)[0] if services else ("", 0)
        if service == self._services.get(pool) or count < NEARLY_ALL * services.total():
            service = ""
        parts = []
        if target := service + common_path(paths):
            parts.append(f"for {target}")
        if client := dominant_client(clients):
            parts.append(f"from one client, {client}")
        return " ".join(parts)

    def shared_fault(self, pool: str) -> str:
        """Describe a fault that all servers of a pool share; return "" if there is none.

        A typical cause is a database behind them.
        """
        servers = Counter[str]()
        statuses = Counter[str]()
        for request, count in self._visible_failures(pool):
            if request.server:
                servers[request.server] += count
                statuses[request.kind] += count
        balancer = self._plans.plan.balancer
        size = len(balancer.pools[pool].servers) if balancer is not None else 0
        status = shared_status(servers, statuses, size)
        if not status:
            return ""
        return f"all servers answer {status}: check their shared dependencies, such as a database"

    def _countries(self, pool: str) -> tuple[CountryShare, ...]:
        """Return the top countries of the clients whose requests fail.

        Clients with an unknown location are not counted.
        """
        clients = Counter[str]()
        countries = Counter[str]()
        for request, count in self._visible_failures(pool):
            clients[request.client] += count
        for client, count in clients.items():
            address = parse_address(client)
            if address is not None:
                network, _ = self._plans.locator.locate(int(address), address.version)
                if network.location is not None and network.location.country:
                    countries[network.location.country] += count
        total = countries.total()
        return tuple(
            CountryShare(country, round(count / total, 2))
            for country, count in countries.most_common(COUNTRIES_MAX)
        )
