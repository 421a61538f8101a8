"""Keeps the recent samples of a group of requests, and selects those that a score covers."""

import math
from collections import deque
from collections.abc import Callable, Collection, Iterator

from gslb.health.passive.samples import RequestCounts, RequestSample, Vote
from gslb.health.passive.score import Score

COUNTED_S = 60.0  # requests are counted for this long
VOTES_S = 120.0  # a quiet pool needs this long to hear from enough networks

# A *recent* score covers RECENT_S. In a quiet pool, it goes further back until it has RECENT_VOTES.
RECENT_S = 2.0
RECENT_VOTES = 20
# A *precise* score goes back until it has this many votes, to tell a small difference from chance.
PRECISE_VOTES = 400


class SampleWindow:
    """The recent samples of one group, from all workers. Times are monotonic seconds.

    Attributes:
        ignored_paths: Bad requests for these paths don't count. See `PathHistory.always_bad`.
        is_hanging: Whether slow requests count as failed. See health/passive/hang.py.
        networks_per_vote: As in the last sample.
    """

    def __init__(self) -> None:
        self.ignored_paths: frozenset[bytes] = frozenset()
        self.is_hanging = False
        self.networks_per_vote = 1
        self._counts: deque[tuple[float, RequestCounts]] = deque()
        self._votes: deque[tuple[float, RequestSample]] = deque()
        self._vote_count = 0

    def __bool__(self) -> bool:
        return bool(self._counts or self._votes)

    def add(self, sample: RequestSample, now: float) -> None:
        self.networks_per_vote = sample.networks_per_vote
        self._counts.append((now, sample.counts))
        self._votes.append((now, sample))
        self._vote_count += len(sample.votes)

    def expire(self, now: float) -> None:
        """Forget what no result needs any more."""
        while self._counts and self._counts[0][0] <= now - COUNTED_S:
            self._counts.popleft()
        while self._votes:
            at, sample = self._votes[0]
            votes = sample.votes
            is_surplus = self._vote_count - len(votes) >= PRECISE_VOTES and at <= now - RECENT_S
            if not is_surplus and at > now - VOTES_S:
                return
            self._forget_oldest()

    def forget_votes(self, until: float) -> None:
        """Forget the votes up to a time, such as those from before a region got its servers back."""
        while self._votes and self._votes[0][0] <= until:
            self._forget_oldest()

    def _forget_oldest(self) -> None:
        _, sample = self._votes.popleft()
        self._vote_count -= len(sample.votes)

    def select(
        self, networks: Collection[int], since: float = -math.inf, *, as_one: bool = False
    ) -> SampleWindow:
        """Return a copy with only the votes of these networks, from the samples after a time.

        With `as_one`, they count as a single network, so that a score is the rate of their requests.
        """
        return self._filter(lambda vote: vote.network in networks, since, as_one=as_one)

    def without_refusals(self) -> SampleWindow:
        """Return a copy without the votes whose requests were all refused."""
        return self._filter(lambda vote: vote.was_served or vote.failed > 0)

    def _filter(
        self, is_kept: Callable[[Vote], bool], since: float = -math.inf, *, as_one: bool = False
    ) -> SampleWindow:
        selected = SampleWindow()
        selected.ignored_paths = self.ignored_paths
        selected.is_hanging = self.is_hanging
        for at, sample in self._votes:
            votes = tuple(filter(is_kept, sample.votes))
            if as_one:
                votes = tuple(vote._replace(network=0) for vote in votes)
            if votes and at > since:
                selected.add(sample._replace(votes=votes), at)
        return selected

    def counts(self, since: float) -> RequestCounts:
        """Return the requests in the samples that arrived after a time, within COUNTED_S."""
        return RequestCounts.sum(counts for at, counts in self._counts if at > since)

    def score(self, now: float, since: float = -math.inf, enough: int = RECENT_VOTES) -> Score:
        """Return the score of the `votes` for these arguments."""
        return Score.of(self.votes(now, since, enough))

    def latest_score(self, enough: int) -> Score:
        """Return the score of the newest samples, going back only until there are `enough` votes."""
        return self.score(math.inf, enough=enough)

    def votes(self, now: float, since: float, enough: int) -> list[Vote]:
        """Like `all_votes`, without the bad requests for `ignored_paths`."""
        votes = self.all_votes(now, since, enough)
        if not self.ignored_paths:
            return votes
        return [_without_paths(vote, self.ignored_paths) for vote in votes]

    def votes_on_failures(self, now: float, since: float) -> list[Vote]:
        """Return the latest votes, without the requests for `ignored_paths` that were abandoned.

        A browser drops its long poll whenever its user goes to another page, and nobody sees an error.
        """
        return [
            vote._replace(failed=vote.failed - vote.abandoned)
            if vote.failed_path in self.ignored_paths
            else vote
            for vote in self.all_votes(now, since, PRECISE_VOTES)
        ]

    def all_votes(self, now: float, since: float, enough: int) -> list[Vote]:
        """Return the votes of the last RECENT_S, and of older samples until there are `enough`.

        Samples that arrived at or before `since` never count.
        """
        votes: list[Vote] = []
        for sample in self.samples(now, since, enough):
            votes += sample.votes
        if self.is_hanging:
            return [_with_slow_as_failed(vote, self.ignored_paths) for vote in votes]
        return votes

    def samples(self, now: float, since: float, enough: int) -> Iterator[RequestSample]:
        """Yield the samples from which `all_votes` takes its votes, newest first."""
        count = 0
        for at, sample in reversed(self._votes):
            if at <= since or (at <= now - RECENT_S and count >= enough):
                return
            count += len(sample.votes)
            yield sample


def _with_slow_as_failed(vote: Vote, ignored_paths: Collection[bytes]) -> Vote:
    """Return a vote in which a request fails when it becomes slow, and not again when it ends."""
    slow = 0 if vote.slow_path in ignored_paths else vote.slow
    failed = vote.failed_at_once + slow
    if failed == vote.failed and not vote.abandoned:
        return vote
    return vote._replace(failed=failed, abandoned=0)


def _without_paths(vote: Vote, paths: Collection[bytes]) -> Vote:
    """Return a vote without its slow and failed requests for these paths."""
    if vote.slow_path not in paths and vote.failed_path not in paths:
        return vote
    slow = 0 if vote.slow_path in paths else vote.slow
    failed, at_once = (0, 0) if vote.failed_path in paths else (vote.failed, vote.failed_at_once)
    good = max(0, vote.requests - vote.bad)
    counts = good + slow + at_once, slow + at_once, slow, failed
    return Vote(vote.network, *counts, vote.good_path, vote.slow_path, vote.failed_path)
