"""What workers tell control about real requests, in a form that one client can't distort.

Spillover, load shedding and rollouts act on these samples. If they simply counted requests,
whoever sends the most could move all other clients. So each client network has the same influence.

- A request is *bad* if it fails, or is *slow*: its response hasn't begun after `timeouts.slow`.
- A *network* is the /24 or /48 of a client.
- A *vote* has the counts of one network's requests, at one worker in one second.
- A *sample* has the votes of that second for one `RequestGroup`, such as a service in a pool.
- A *score* is the mean of the networks' rates of bad requests.

    each worker                        control
    tally.py ── RequestSample, 1/s ──► sample_window.py ─┬─► RequestCounts, for people
                                                         └─► score.py, for decisions

For example, a crawler sends 900 requests that all fail, and 99 other networks send one good request
each. `RequestCounts.error_rate` is 900 / 999, or 90 %, which the status shows. But one network has
the rate 1 and 99 have the rate 0, so `Score.bad` is 1 %, and no clients move. If half of the
requests of the 99 fail, too, the score is about 50 %.

A request may be counted in two steps, so that a hang shows before it ends. One that times out after
30 s adds to `requests`, `slow` and `bad` at 2 s, and only to `failed` at 30 s. So a vote can have
more failures than requests.
"""

from collections import defaultdict
from collections.abc import Iterable
from enum import Enum, IntEnum, auto
from typing import NamedTuple

from gslb.model import ServicePool


class Served(Enum):
    """Where a request was served, and why."""

    HERE = auto()
    AS_GUEST = auto()  # here, after another region has forwarded it; that region counts it, too
    MOVED = auto()  # in another region, because the pool keeps only a share of its clients
    ELSEWHERE = auto()  # in another region, for a drain, a session, or the lack of a server
    RETRIED = auto()  # in another region, by a retry or a hedge; it is counted as HERE, too
    # HERE and AS_GUEST for all pools of a service, with gslb's own responses. Steering ignores this.
    BY_NODE = auto()
    BY_SERVER = auto()  # by one server whose checks time out; only for load_shedding.py
    NOT_YET = auto()  # the requests that are parked right now; only for the status


SERVED_HERE = (Served.HERE, Served.AS_GUEST)  # by the servers of this region, for any client


class RequestGroup(NamedTuple):
    """The requests that are counted together.

    Attributes:
        service: "" if it is unknown which of the pool's services the requests are for.
        pool: The pool to which they were routed in this region.
        region: The other region that has served them, if one has.
        server: The id of the server, for BY_SERVER.
    """

    service: str
    pool: str
    served: Served = Served.HERE
    region: str = ""
    server: str | None = None

    @property
    def key(self) -> ServicePool:
        return ServicePool(self.service, self.pool)


class RequestCounts(NamedTuple):
    """A number of requests. One that is slow and then fails counts as both.

    `unanswered` ones have ended early, without a response or an outcome. They aren't in `requests`.
    """

    requests: int = 0
    slow: int = 0
    failed: int = 0
    unanswered: int = 0

    @classmethod
    def sum(cls, counts: Iterable[RequestCounts]) -> RequestCounts:
        return cls(*map(sum, zip(*counts, strict=True)))

    @property
    def error_rate(self) -> float:
        # A slow request is counted before it fails, so a period may have only its failure.
        return self.failed / max(self.failed, self.requests, 1)


class Vote(NamedTuple):
    """The requests of one client network in one sample.

    Attributes:
        network: Its `client_unit`.
        bad: The requests that were slow, or have failed before they became slow.
        failed: The requests that have failed here, even if a retry in another region has succeeded.
        good_path: The path of its last good request, if it had one.
        slow_path: The same for a slow request.
        failed_path: The same for a failure.
        abandoned: The failures in which the client has given up waiting.
        refused: The good requests with a 4xx status, or with a temporary redirect of a moved client.
            They aren't bad, but don't show that the pool works.
        new_denials: The refused requests that are due to the rules of a revision on trial.
        guards: Those of the `new_denials` that a route has refused, by the path of that route.
        waited_s: How long its last good request has waited; in `unanswered`, its last one.
    """

    network: int
    requests: int
    bad: int
    slow: int
    failed: int
    good_path: bytes = b""
    slow_path: bytes = b""
    failed_path: bytes = b""
    refused: int = 0
    abandoned: int = 0
    new_denials: int = 0
    waited_s: float = 0.0
    guards: tuple[tuple[str, int], ...] = ()

    @property
    def failed_at_once(self) -> int:
        """The failures of requests that weren't slow."""
        return self.bad - self.slow

    @property
    def was_served(self) -> bool:
        """Whether a request has neither failed so far, nor been refused."""
        return self.requests > self.failed + self.refused


class RequestProgress(IntEnum):  # a key for each vote, and a plain Enum is slow to hash
    """What has happened to a request. See stalls.py."""

    BEGUN = auto()  # the response has begun
    WATCHED = auto()  # found in flight by a sweep; only watched requests complete or stall
    COMPLETED = auto()  # with a 2xx status
    STALLED = auto()
    STILL_STALLED = auto()  # the response has stalled before, and is silent again or ends now


class UrlVote(NamedTuple):
    """Says that at least one request of a network has reached `progress`, in one sample.

    Attributes:
        server: The id of the server of the last such request; "" if it is unknown.
    """

    network: int
    path: bytes
    progress: RequestProgress
    server: str = ""


class RequestSample(NamedTuple):
    """The requests of one group at one worker, in about a second.

    Attributes:
        load: Like `counts.requests`, but with a limit for each network; 0 without a `capacity`.
        votes: The votes of all networks, or of an even selection of networks.
        networks_per_vote: How many networks each vote stands for: 3 if every third was selected.
        overdue: The requests that have just become overdue (health/passive/hang.py), in votes of their own
            that count them as `failed`. These are selected at the same rate as `votes`.
        answered_late: The overdue requests that have just got a good response, in the same form.
        progress: The progress of the watched requests, selected at the same rate.
        slow_answers: The paths of slow answers (busy_pool.py), at most one for each network.
        unanswered: The `counts.unanswered`, in the form of `overdue`. See unanswered.py.
        served_slowly: Like `slow_answers`, for the slow requests that were answered without
            waiting in our queue. The time of their upload counts, too.
        own: For BY_NODE, what the availability report adds to the other groups: gslb's own responses,
            and the failures that say nothing about a pool. What another node counts is subtracted.
    """

    group: RequestGroup
    counts: RequestCounts
    load: int
    votes: tuple[Vote, ...]
    networks_per_vote: int = 1
    overdue: tuple[Vote, ...] = ()
    answered_late: tuple[Vote, ...] = ()
    progress: tuple[UrlVote, ...] = ()
    slow_answers: tuple[bytes, ...] = ()
    unanswered: tuple[Vote, ...] = ()
    served_slowly: tuple[bytes, ...] = ()
    own: RequestCounts = RequestCounts()


def by_network(votes: Iterable[Vote]) -> list[Vote]:
    """Add up the votes of each network, without their paths."""
    merged: dict[int, Vote] = {}
    later = defaultdict[int, list[Vote]](list)
    for vote in votes:
        if vote.network in merged:
            later[vote.network].append(vote)
        else:
            merged[vote.network] = vote
    for network, others in later.items():
        merged[network] = _total(merged[network], others)
    # A request can turn bad after an older sample has counted it, so `bad` may exceed `requests`.
    return [
        vote._replace(requests=vote.bad) if vote.bad > vote.requests else vote
        for vote in merged.values()
    ]


def _total(first: Vote, others: Iterable[Vote]) -> Vote:
    requests, bad, slow, failed = first.requests, first.bad, first.slow, first.failed
    for vote in others:
        requests += vote.requests
        bad += vote.bad
        slow += vote.slow
        failed += vote.failed
    return Vote(first.network, requests, bad, slow, failed)
