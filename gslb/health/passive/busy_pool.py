"""Decides whether a server's check has failed only because its pool is busy.

A check waits in the same queue as the requests, so under load it times out, or is refused like a
request. Taking the server out would overload the other servers, which would go down in turn. So a
failed check doesn't count if both of these are true:

- The server is busy: its checks have to wait, and it answers requests that had to wait, too.
- Most servers of its pool are busy. A server that fails its checks without being busy counts against this
  majority. Otherwise the last server would take all the load, and keep the pool from failing open.

For example, three servers answer requests, and their checks have a timeout of 1 s. One check times
out. If the other two take 0.6 s, all three servers are busy, and the failure is *excused*. If they
take 10 ms, the fault is that server's own, and the failure counts.

A *slow answer* is a good response whose head came at least half of the check's timeout after the end
of its request. A quick one didn't wait where the check waits: static files are served while the
database hangs. Long polls are served then, too, and look like slow answers. `pages_hang` tells when
they are the only ones.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Collection
from dataclasses import dataclass

from gslb.health.passive.passive_checks import RequestSample
from gslb.model import Pool

SLOW_SHARE = 0.5  # of its timeout; a check or a request that takes longer has waited
# Checks can be 0.3 s apart, and a slow server may finish no request from one check to the next.
ANSWER_S = 3.0
WAIT_S = 15.0  # a full queue refuses most checks at once, but admits a check within this time
# On a busy host, a static file is slow now and then. That must not hide that all pages hang.
ANSWERED_SHARE_MIN = 0.1


def slow_answer_s(pool: Pool) -> float:
    """Return from when on an answer is slow, by the shortest timeout of a pool's checks."""
    checks = filter(None, (server.health or pool.health for server in pool.servers))
    return SLOW_SHARE * min((check.timeout_s for check in checks), default=math.inf)


def pages_hang(
    samples: Collection[RequestSample],
    was_quick: Callable[[RequestSample, bytes], bool],
    min_networks: int,
) -> bool:
    """Whether requests for a pool's usually quick paths wait, and get no answer.

    The paths of long polls can't simply be left out: in a pool whose pages always take seconds,
    their answers are the only sign of work. So they are disregarded only beside pages that hang.

    Args:
        samples: Those of the last seconds.
        was_quick: Whether a path in a sample is usually answered within `timeouts.slow`.
        min_networks: So many networks must wait, or else half of those with slow requests. One
            client could send such a request, and leave before its answer.
    """
    answers = [path for one in samples for path in one.slow_answers if was_quick(one, path)]
    answered = set(answers)
    slow = [(one, vote) for one in samples for vote in one.votes if vote.slow]
    stuck = [
        vote.network
        for one, vote in slow
        if was_quick(one, vote.slow_path) and vote.slow_path not in answered
    ]
    networks_min = min(min_networks, len({vote.network for _, vote in slow}) / 2)
    return len(answers) < ANSWERED_SHARE_MIN * len(stuck) and len(set(stuck)) >= networks_min


@dataclass(slots=True)
class _Server:
    """A server's totals at its last check, and when it last showed signs of load."""

    answers: int
    slow_answers: int
    answered_at: float = -math.inf
    answered_slowly_at: float = -math.inf
    waited_at: float = -math.inf


class BusyPool:
    """Watches the servers of one pool. Pass the result of each of their checks to `record`."""

    def __init__(self) -> None:
        self._servers: dict[str, _Server] = {}
        # Dead servers and idle backups say nothing about the load, and are in neither set.
        self._busy: set[str] = set()
        self._not_busy: set[str] = set()

    def keep_only(self, names: set[str]) -> None:
        """Forget all other servers."""
        self._servers = {name: one for name, one in self._servers.items() if name in names}
        self._busy &= names
        self._not_busy &= names

    def record(
        self,
        name: str,
        answers: int,
        slow_answers: int,
        timeout_share: float,
        now: float,
        *,
        passed: bool,
        has_replied: bool,
        is_working: bool = False,
        has_hanging_pages: bool = False,
    ) -> None:
        """Record the result of a server's check.

        Args:
            name: The server.
            answers: The total of its responses to requests, without those with a 5xx status.
            slow_answers: The total of the slow ones among them.
            timeout_share: The duration of the check, as a share of its timeout.
            now: The time on the monotonic clock.
            passed: Whether the check has passed.
            has_replied: Whether the check has got a reply, even a wrong one.
            is_working: Whether the server answers clients that have left: see load_shedding.py.
            has_hanging_pages: See `pages_hang`.
        """
        server = self._servers.setdefault(name, _Server(answers, slow_answers))
        if answers > server.answers:
            server.answered_at = now
        if slow_answers > server.slow_answers and not has_hanging_pages:
            server.answered_slowly_at = now
        server.answers = answers
        server.slow_answers = slow_answers
        if timeout_share >= SLOW_SHARE:
            server.waited_at = now

        is_answering = is_working or now - server.answered_at < ANSWER_S
        is_evidence = is_answering if passed else has_replied
        self._busy.discard(name)
        self._not_busy.discard(name)
        has_queue = is_working or now - server.answered_slowly_at < ANSWER_S
        if has_queue and now - server.waited_at < WAIT_S:
            self._busy.add(name)
        elif is_evidence:
            self._not_busy.add(name)

    def answered_slowly_at(self, name: str) -> float:
        """Return when a check last found that a server had given more slow answers."""
        return self._servers[name].answered_slowly_at if name in self._servers else -math.inf

    def excuses(self, name: str) -> bool:
        """Whether a server and most of its pool are busy. server_verdict.py makes the final decision."""
        return name in self._busy and len(self._busy) > len(self._not_busy)
