"""Decides how long requests wait for a primary, or for servers that restart.

The time counts from when the primary was lost, and not from each request's arrival. With
`timeouts.primary: 40s` and a primary that is lost at 12:00:00, a request from 12:00:30 waits for at
most 10 s, and one from 12:01:00 not at all. So a check that is broken delays requests only once.

A primary stops some seconds before its check notices. A request that can't connect in that time
is tried again a few times, so that it is still there when the wait begins.
"""

from dataclasses import dataclass

from gslb.balancer.routing.pool_services import PoolServices
from gslb.model import Leadership, Plan, Pool, Spillover

# Together 5 s. With the default settings, checks notice a stopped server within 3 s.
RETRIES_MAX = 10
RETRY_DELAY_S = 0.5
# If the servers don't return, another region can still serve a client with a timeout of 5 s.
RESTART_TIMEOUT_S = 4.5
# With a manual failback, the edges' decision reaches a worker within this time after it is due.
FAILOVER_LAG_S = 6.0


@dataclass(slots=True)
class PrimaryTimer:
    """Times the absence of the primary of one service or pool, or of all servers of a pool."""

    lost_at: float | None = None

    def observe(self, now: float, *, is_missing: bool) -> None:
        if not is_missing:
            self.lost_at = None
        elif self.lost_at is None:
            self.lost_at = now

    def is_running(self, now: float, timeout_s: float) -> bool:
        """Whether requests wait."""
        return self.lost_at is not None and now < self.lost_at + timeout_s


@dataclass(slots=True)
class RequestWait:
    """The waits of one request or TCP connection, of which the first began at `began`."""

    began: float
    retry_count: int = 0
    retry_at: float = 0.0

    def schedule_retry(self, now: float, timeout_s: float) -> bool:
        """Set `retry_at` after a failure to reach the primary. Return False if no try is left."""
        if self.retry_count >= RETRIES_MAX or now >= self.began + timeout_s:
            return False
        self.retry_count += 1
        self.retry_at = now + RETRY_DELAY_S
        return True


def restart_timeout_s(pool: Pool, plan: Plan) -> float:
    """Return a pool's `restart_timeout`. By default, it has one unless a failover costs nothing.

    A failover may log users out. Without another region, a request that doesn't wait fails.
    """
    if pool.restart_timeout_s is not None:
        return pool.restart_timeout_s
    if pool.panic == "fail":
        return 0.0
    known = PoolServices.of(plan)
    for name in known.local.intersection(known.by_pool.get(pool.name, ())):
        service = plan.services[name]
        if len(service.regions) == 1 or service.spillover is not Spillover.ALWAYS:
            return RESTART_TIMEOUT_S
    return 0.0


def lacks_leader(leadership: Leadership) -> bool:
    """Whether a service is between two leaders. With several, waiting would settle nothing."""
    passing = leadership.passing
    return len(passing) <= 1 and leadership.region not in passing
