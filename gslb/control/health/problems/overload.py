"""Pools that get more requests than they can answer, and the `max_connections` that would suit them.

By Little's law, the requests that a server works on at once are its throughput times its response
time. Only an overload shows the highest throughput, and only the time before it shows the response
time without a queue. Two servers that took 0.4 s, and now answer 10 requests a second together, each
work on 5 × 0.4 = 2. With some headroom, the limit is 3.

A node counts only its own requests, but the limit applies to all nodes of the region. So one that has
half of the requests doubles the throughput that it sees.
"""

from collections.abc import Collection, Sequence
from dataclasses import dataclass
from operator import sub

from gslb.balancer.server_stats import PoolCounters
from gslb.common.telemetry import MICROSECONDS
from gslb.common.text import counted
from gslb.model import WHOLE_LIMIT, LimitShare, Server
from gslb.model.balancing import max_connections_for
from gslb.model.problems import Problem, Subject

EXCESS = 1.2  # a pool is behind if it gets this many times the requests that it answers
STEPS_MIN = 2  # a burst, or the beginning of a hang, lasts for only one step
REQUESTS_MIN = 10  # fewer are no evidence of an excess, or of a response time
FULL_SHARE = 0.75  # of the slots; without a queue, some are free even in an overload
USUAL_SHARE = 0.9  # of the earlier throughput; with less, the servers have become slower
SHARE_MIN = 0.1  # a node with less of the servers' throughput can't estimate all of it
CALM_STEPS = 4  # the problem must outlast its symptoms, or they would page a second time
FORGET_STEPS = 7  # by then, the counters of the last minute have nothing of the overload


@dataclass(frozen=True, slots=True)
class LoadStep:
    """What a node knows about a pool after one step of time.

    Attributes:
        counters: One snapshot after each step of the last minute; at least two.
        requests: Those that the pool has got in the last step.
        servers: Those that may get requests, also by failing open.
        timing_out: The ids with `ServerFlags.is_timing_out`.
        overloaded: The ids with `ServerFlags.is_overloaded`, without servers that are down, and may
            just hang.
        traffic_share: This node's share of the region's requests.
        limit_share: Its share of the servers' limits.
    """

    counters: Sequence[PoolCounters]
    step_s: float
    requests: int
    servers: Sequence[Server]
    timing_out: Collection[str] = ()
    overloaded: Collection[str] = ()
    traffic_share: float = 1.0
    limit_share: LimitShare = WHOLE_LIMIT

    @property
    def answered_share(self) -> float:
        """About how much of the servers' throughput this node gets."""
        if all(server.is_host_local for server in self.servers):
            return 1.0
        return min(self.traffic_share, self.limit_share.typical / 100)

    @property
    def has_limit(self) -> bool:
        return all(server.max_connections for server in self.servers)

    @property
    def has_backlog(self) -> bool:
        """Whether requests wait inside most of the servers."""
        waiting = {*self.timing_out, *self.overloaded}
        return 2 * sum(server.id in waiting for server in self.servers) > len(self.servers)

    @property
    def is_under_pressure(self) -> bool:
        """Whether the servers answer as many requests as they can, or as their limits allow."""
        slots = sum(map(self.limit_share.limit_of, self.servers))
        is_near_limit = self.has_limit and self.counters[-1].slots_in_use >= FULL_SHARE * slots > 0
        return is_near_limit or self.has_backlog


class PoolOverload:
    """Follows one pool from its first step under pressure. Pass each step to `update`."""

    def __init__(self, load: LoadStep) -> None:
        self._load = load
        first, last = load.counters[0], load.counters[-2]
        self._response_s = _mean_response_s(first, last)
        self._usual_answers = _successes(first, last) / max(1, len(load.counters) - 2)
        # These three are the highest counts of any step.
        self._requests = 0
        self._answers = 0
        self._answers_per_server = 0.0
        self._had_backlog = False
        self._steps_at_capacity = 0
        self._steps_behind = 0
        self._steps_without_pressure = 0
        self._steps_to_report = 0

    def update(self, load: LoadStep) -> None:
        self._load = load
        self._steps_to_report = max(0, self._steps_to_report - 1)
        if not load.is_under_pressure:
            self._steps_without_pressure += 1
            self._steps_behind = 0
            return
        self._steps_without_pressure = 0
        self._had_backlog |= load.has_backlog

        # Responses to clients that have left are never seen, so later steps show too few.
        answers = _successes(*load.counters[-2:])
        self._answers = max(self._answers, answers)
        self._answers_per_server = max(self._answers_per_server, answers / len(load.servers))
        self._requests = max(self._requests, load.requests)
        self._steps_at_capacity += answers >= max(REQUESTS_MIN, USUAL_SHARE * self._usual_answers)

        # Servers that answer neither requests nor checks just hang.
        is_alive = answers > 0 or not load.has_backlog
        is_behind = is_alive and _exceeds(load.requests, answers)
        self._steps_behind = self._steps_behind + 1 if is_behind else 0
        is_shedding = any(server.id in load.overloaded for server in load.servers)
        if is_shedding or self._steps_behind >= STEPS_MIN:
            self._steps_to_report = CALM_STEPS

    @property
    def is_over(self) -> bool:
        return self._steps_without_pressure >= FORGET_STEPS

    def problem(self, region: str, pool: str) -> Problem | None:
        if not self._steps_to_report:
            return None
        headline = f"Pool {pool} is overloaded at {{nodes}}"
        if not self._had_backlog and self._answers < USUAL_SHARE * max(1, self._usual_answers):
            evidence = "long requests use up `max_connections`"
            remedy = (
                "look for event streams, long polls, lost servers, "
                "or a slow dependency such as a database"
            )
        # The load has jumped, or has slowly grown beyond what the servers can do.
        elif _exceeds(self._requests, self._usual_answers) or self._steps_at_capacity >= STEPS_MIN:
            gets = counted(round(self._requests / self._load.step_s), "request")
            answers = round(self._answers / self._load.step_s)
            evidence = f"per node, it gets up to {gets} a second, and answers {answers}"
            remedy = self._remedy()
        else:
            # Its throughput has fallen, so a limit from it would be too low after the repair.
            evidence = "it gets about as many requests as before"
            remedy = "look for lost servers, or a slow dependency such as a database"
        subject = Subject(region=region, pool=pool)
        return Problem("pool_overloaded", subject, headline, (evidence, remedy))

    def _remedy(self) -> str:
        if not self._had_backlog:
            return "add servers, or raise `max_connections` if they have capacity to spare"
        limit = self._suggested_limit()
        if not self._load.has_limit:
            about = "" if limit is None else f" to about {limit}"
            return f"set `max_connections`{about}, or add servers"
        if limit is not None and any(limit < one.max_connections for one in self._load.servers):
            return f"lower `max_connections` to about {limit}, or add servers"
        return "add servers"

    def _suggested_limit(self) -> int | None:
        share = self._load.answered_share
        if self._response_s is None or not self._steps_at_capacity or share < SHARE_MIN:
            return None
        throughput = self._answers_per_server / self._load.step_s / share
        return max_connections_for(throughput * self._response_s)


def _exceeds(requests: int, answers: float) -> bool:
    return requests >= EXCESS * answers + REQUESTS_MIN


def _increase(old: Sequence[int], new: Sequence[int]) -> int:
    return sum(map(sub, new, old, strict=False))


def _successes(old: PoolCounters, new: PoolCounters) -> int:
    old = old.aligned(new)
    return _increase(old.answers, new.answers) - _increase(old.errors, new.errors)


def _mean_response_s(old: PoolCounters, new: PoolCounters) -> float | None:
    if _successes(old, new) < REQUESTS_MIN:
        return None
    old = old.aligned(new)
    return _increase(old.took_us, new.took_us) / _increase(old.answers, new.answers) / MICROSECONDS
