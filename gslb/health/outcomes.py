"""Measures what a region's clients get. docs/concepts/outcomes.md has the design.

Each worker counts its requests in a `VoteTally` for each `RequestGroup`, and sends control an
`OutcomeSample` of it once a second. Control keeps the recent samples of all workers in an
`OutcomeWindow`, which gives two kinds of results:

- `OutcomeCounts` count requests. They are for people, who ask how many requests fail.
- A `Score` counts client networks, with one vote for each. It is for decisions: whoever sends most
  of the requests must not be able to move everybody else.
"""

from __future__ import annotations

import math
from collections import defaultdict, deque
from collections.abc import Collection, Iterable
from dataclasses import dataclass
from enum import Enum, auto
from itertools import chain, islice
from typing import NamedTuple

from gslb.http.paths import path_prefix
from gslb.model import ServicePool

# A worker sends about this many votes of a group each second. They tell a share to 5 points, and
# control needs little time for them, however busy the node is.
SAMPLED_MAX = 100
COUNTED_S = 60.0  # requests are counted for this long
VOTES_S = 120.0  # a quiet pool needs this long to hear from enough networks

# The score of the present covers RECENT_S, or else as long as it takes to get this many votes. One
# network has a vote in each sample in which it appears.
RECENT_S = 2.0
RECENT_VOTES = 20
# A small difference takes this many votes to be told from chance.
PRECISE_VOTES = 400
NEARLY_ALL = 0.9  # of the bad outcomes; see `Score.is_one_url`


class Served(Enum):
    """Where a request was served, and why."""

    HERE = auto()
    AS_GUEST = auto()  # here, for another region, which counts it as its own client's
    MOVED = auto()  # in another region, because the pool keeps only a share of its clients
    ELSEWHERE = auto()  # in another region, for a drain, a session, or the lack of a server
    # HERE and AS_GUEST for all pools of a service, with gslb's own responses. Steering ignores this.
    BY_NODE = auto()


class RequestGroup(NamedTuple):
    """The requests that are counted together.

    Attributes:
        service: "" if it is unknown which of the pool's services they are for.
        pool: The pool to which they were routed in this region.
        region: The other region that has served them, if one has.
    """

    service: str
    pool: str
    served: Served = Served.HERE
    region: str = ""

    @property
    def key(self) -> ServicePool:
        return ServicePool(self.service, self.pool)


class OutcomeCounts(NamedTuple):
    """A number of requests. One that is slow and then fails counts as both."""

    requests: int = 0
    slow: int = 0
    failed: int = 0

    @classmethod
    def sum(cls, counts: Iterable[OutcomeCounts]) -> OutcomeCounts:
        return cls(*map(sum, zip(*counts, strict=True)))

    @property
    def failed_share(self) -> float:
        # A slow request is counted before it fails, so a period may have only its failure.
        return self.failed / max(self.failed, self.requests, 1)


class Vote(NamedTuple):
    """The requests of one client network in one sample.

    Attributes:
        network: Its `client_unit`.
        good_path: The path of its last request with a good outcome, if it had one.
        bad_path: The same for a bad outcome.
        refused: The good outcomes with a 4xx status. Only health/client_errors.py counts them.
    """

    network: int
    requests: int
    bad: int
    slow: int
    failed: int
    good_path: bytes = b""
    bad_path: bytes = b""
    refused: int = 0


class OutcomeSample(NamedTuple):
    """The requests of one group at one worker, in about a second.

    Attributes:
        load: Like `counts.requests`, but with a limit for each network; 0 without a `capacity`.
        votes: Those of all networks, or of an even selection of them.
    """

    group: RequestGroup
    counts: OutcomeCounts
    load: int
    votes: tuple[Vote, ...]


class _NetworkTally:
    """Becomes the Vote of a network. Targets are shortened only for the votes that are sent."""

    __slots__ = ("bad", "bad_target", "failed", "good_target", "refused", "requests", "slow")

    def __init__(self) -> None:
        self.requests = 0
        self.bad = 0
        self.slow = 0
        self.failed = 0
        self.refused = 0
        self.good_target = b""
        self.bad_target = b""

    def vote(self, network: int) -> Vote:
        paths = path_prefix(self.good_target), path_prefix(self.bad_target)
        return Vote(network, self.requests, self.bad, self.slow, self.failed, *paths, self.refused)


class VoteTally:
    """Counts the requests of one group at one worker, by client network.

    It lasts for a second, so it has at most as many entries as a worker serves requests in that
    time. The methods take the `client_unit` of a request's client, and the request's target.
    """

    __slots__ = ("_networks", "_passed_on")

    def __init__(self) -> None:
        self._networks = defaultdict[int, _NetworkTally](_NetworkTally)
        self._passed_on = 0

    def add_good(self, network: int, target: bytes) -> None:
        """Count a response that has begun in time, and is no error. This is on the hot path."""
        tally = self._networks[network]
        tally.requests += 1
        tally.good_target = target

    def add_bad(self, network: int, target: bytes, *, is_slow: bool) -> None:
        """Count a bad outcome. A slow request counts at once, without waiting for its end."""
        tally = self._networks[network]
        tally.requests += 1
        tally.bad += 1
        tally.bad_target = target
        tally.slow += is_slow

    def turn_bad(self, network: int, target: bytes) -> None:
        """Note that a request was bad after all. `add_good` has counted it, maybe in an earlier tally."""
        tally = self._networks[network]
        tally.bad += 1
        tally.bad_target = target

    def add_passed_on(self, network: int, target: bytes) -> None:
        """Let a request vote that couldn't be served here, but is served and counted elsewhere."""
        self.add_bad(network, target, is_slow=False)
        self._passed_on += 1

    def add_failure(self, network: int) -> None:
        """Note that a request has failed. `add_bad` has counted it, maybe in an earlier tally."""
        self._networks[network].failed += 1

    def add_refusal(self, network: int) -> None:
        """Note that a request has got a 4xx status. `add_good` has counted it."""
        self._networks[network].refused += 1

    @staticmethod
    def joint_votes(tallies: Collection[VoteTally]) -> tuple[Vote, ...]:
        """Return the votes that one tally with all these requests would have, without paths.

        Their own samples can't be added up, because a busier tally leaves out more networks.
        """
        tables = [tally._networks for tally in tallies]  # noqa: SLF001 - of its own class
        votes = []
        for network in _selection(dict.fromkeys(chain.from_iterable(tables))):
            parts = [table[network] for table in tables if network in table]
            counts = ((one.requests, one.bad, one.slow, one.failed, one.refused) for one in parts)
            requests, bad, slow, failed, refused = map(sum, zip(*counts, strict=True))
            votes.append(Vote(network, requests, bad, slow, failed, refused=refused))
        return tuple(votes)

    def sample(
        self, group: RequestGroup, allowances: dict[int, float] | None = None
    ) -> OutcomeSample:
        """Summarize the tally.

        Args:
            group: Whose tally it is.
            allowances: What each network may still add to the load. It is reduced accordingly.
                Without it, no load is measured.
        """
        tallies = self._networks.values()
        requests = sum(tally.requests for tally in tallies) - self._passed_on
        slow = sum(tally.slow for tally in tallies)
        counts = OutcomeCounts(requests, slow, sum(tally.failed for tally in tallies))
        load = 0.0
        if allowances is not None:
            for network, tally in self._networks.items():
                allowed = min(tally.requests, allowances[network])
                allowances[network] -= allowed
                load += allowed

        networks = self._networks
        votes = tuple(networks[network].vote(network) for network in _selection(networks))
        return OutcomeSample(group, counts, round(load), votes)


def _selection(networks: Collection[int]) -> Iterable[int]:
    """Select networks from the whole second, because slow requests are found in bursts."""
    return islice(networks, 0, None, max(1, math.ceil(len(networks) / SAMPLED_MAX)))


@dataclass(frozen=True, slots=True)
class Score:
    """How badly client networks fare. Each votes with the share of its requests that were bad.

    Attributes:
        bad: The mean of the votes, from 0 to 1.
        slow: The same if only slow responses count.
        failed: The same if only failures count, including those of slow requests.
        spread: The standard deviation of the votes.
        networks: How many have voted.
        bad_networks: How many of them had a bad outcome.
        is_one_url: The bad outcomes are those of one broken URL, or of long polling.
    """

    bad: float = 0.0
    slow: float = 0.0
    failed: float = 0.0
    spread: float = 0.0
    networks: int = 0
    bad_networks: int = 0
    is_one_url: bool = False

    @classmethod
    def of(cls, votes: Iterable[Vote]) -> Score:
        """Return the score of these votes. All those of one network count as one."""
        merged = _by_network(votes)
        if not merged:
            return cls()

        shares = [vote.bad / vote.requests for vote in merged]
        count = len(shares)
        mean = sum(shares) / count
        return cls(
            bad=mean,
            slow=sum(vote.slow / vote.requests for vote in merged) / count,
            failed=sum(min(1.0, vote.failed / vote.requests) for vote in merged) / count,
            spread=math.sqrt(sum((share - mean) ** 2 for share in shares) / count),
            networks=count,
            bad_networks=count - shares.count(0.0),
            is_one_url=mean > 0 and _is_one_url(merged),
        )


def _by_network(votes: Iterable[Vote]) -> list[Vote]:
    """Add up the votes of each network that has sent a request. The first paths are kept."""
    merged: dict[int, Vote] = {}
    for vote in votes:
        old = merged.setdefault(vote.network, vote)
        if old is not vote:
            merged[vote.network] = Vote(
                vote.network,
                old.requests + vote.requests,
                old.bad + vote.bad,
                old.slow + vote.slow,
                old.failed + vote.failed,
                old.good_path or vote.good_path,
                old.bad_path or vote.bad_path,
            )
    # A request that has turned bad may have been counted in a sample that isn't among these.
    return [
        vote._replace(requests=vote.bad) if vote.bad > vote.requests else vote
        for vote in merged.values()
        if vote.requests or vote.bad
    ]


def _is_one_url(votes: Collection[Vote]) -> bool:
    """Whether one path has nearly all bad outcomes, while most requests are for other paths."""
    bad = defaultdict[bytes, float](float)
    good = defaultdict[bytes, float](float)
    for vote in votes:
        bad[vote.bad_path] += vote.bad / vote.requests
        good[vote.good_path] += 1.0 - vote.bad / vote.requests
    worst = max(bad, key=bad.__getitem__)
    is_minor = 2 * (bad[worst] + good[worst]) < len(votes)
    return is_minor and bad[worst] >= NEARLY_ALL * sum(bad.values())


class OutcomeWindow:
    """The recent samples of one group, from all workers. Times are monotonic seconds."""

    def __init__(self) -> None:
        self._counts: deque[tuple[float, OutcomeCounts]] = deque()
        self._votes: deque[tuple[float, tuple[Vote, ...]]] = deque()
        self._vote_count = 0

    def __bool__(self) -> bool:
        return bool(self._counts or self._votes)

    def add(self, sample: OutcomeSample, now: float) -> None:
        self._counts.append((now, sample.counts))
        self._votes.append((now, sample.votes))
        self._vote_count += len(sample.votes)

    def expire(self, now: float) -> None:
        """Forget what no result needs any more."""
        while self._counts and self._counts[0][0] <= now - COUNTED_S:
            self._counts.popleft()
        while self._votes:
            at, votes = self._votes[0]
            is_surplus = self._vote_count - len(votes) >= PRECISE_VOTES and at <= now - RECENT_S
            if not is_surplus and at > now - VOTES_S:
                return
            self._votes.popleft()
            self._vote_count -= len(votes)

    def counts(self, since: float) -> OutcomeCounts:
        """Return the requests in the samples that arrived after a time, within COUNTED_S."""
        return OutcomeCounts.sum(counts for at, counts in self._counts if at > since)

    def score(self, now: float, since: float = -math.inf, enough: int = RECENT_VOTES) -> Score:
        """Return the score of the `votes` for these arguments."""
        return Score.of(self.votes(now, since, enough))

    def votes(self, now: float, since: float, enough: int) -> list[Vote]:
        """Return the votes of the last RECENT_S, and of older samples until there are `enough`.

        Samples that arrived at or before `since` never count.
        """
        votes: list[Vote] = []
        for at, sampled in reversed(self._votes):
            if at <= since or (at <= now - RECENT_S and len(votes) >= enough):
                break
            votes += sampled
        return votes
