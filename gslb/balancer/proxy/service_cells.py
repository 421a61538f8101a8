"""Finds the cells in which a worker counts the requests of each service, by their Host."""

from gslb.balancer.routing.pool_services import service_of_host
from gslb.common.metrics import OTHER, SERVICE_RESULTS
from gslb.common.telemetry import Counters
from gslb.model import Plan

HOSTS_MAX = 4096  # in the cache; clients choose the Host
HOST_MAX = 260  # characters of a name with a port
NO_HOST = "-/"  # stands for the Host of a subrequest, which must not count for a service
_UNCOUNTED = 0, 0  # a scratch cell


class ServiceCells:
    """Maps a Host header to the two counters of its service: successes and failures.

    Each counter is given as the index of a cell in shared memory. Without a `plan`, nothing is
    counted; this is for forwarded requests, which the other region counts.

    Attributes:
        by_host: The cache of `look_up`. The hot path reads it directly.
    """

    __slots__ = ("_counters", "_plan", "by_host")

    def __init__(self, counters: Counters, plan: Plan | None = None) -> None:
        self._counters = counters
        self._plan = plan
        self.by_host: dict[str, tuple[int, int]] = {}

    def look_up(self, host: str) -> tuple[int, int]:
        """Find and cache the cells of a Host that is not in `by_host`."""
        if len(host) > HOST_MAX:
            return self._find("")
        if len(self.by_host) >= HOSTS_MAX:
            self.by_host.clear()
        cells = self._find(host)
        self.by_host[host] = cells
        return cells

    def _find(self, host: str) -> tuple[int, int]:
        if self._plan is None or host == NO_HOST:
            return _UNCOUNTED
        service = service_of_host(self._plan, host) or OTHER
        ok, failed = (
            self._counters.index("gslb_service_requests_total", service=service, result=result)
            for result in SERVICE_RESULTS
        )
        return ok, failed
