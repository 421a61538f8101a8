"""Counts the requests of a worker by client network, and makes a sample of them (samples.py)."""

import math
from collections import Counter, defaultdict
from collections.abc import Collection, Iterable
from itertools import chain, islice

from gslb.health.passive.samples import (
    RequestCounts,
    RequestGroup,
    RequestProgress,
    RequestSample,
    UrlVote,
    Vote,
)
from gslb.http.paths import path_prefix

# A worker sends about this many votes of a group each second. They give a rate to within 5 points, and
# control needs little time for them, however busy the node is.
SAMPLED_MAX = 100


class _NetworkTally:
    """The counters from which the Vote of one network is made.

    Every request updates a tally, so the class has plain slots, and stores targets unchanged.
    `path_prefix` is computed only for the votes that are sent. A target and its path are b"" if
    there was no such request.
    """

    __slots__ = (
        "abandoned",
        "bad",
        "failed",
        "failed_target",
        "good_target",
        "refused",
        "requests",
        "slow",
        "slow_target",
        "waited_s",
    )

    def __init__(self) -> None:
        self.requests = 0
        self.bad = 0
        self.slow = 0
        self.failed = 0
        self.refused = 0
        self.abandoned = 0
        self.good_target = b""
        self.slow_target = b""
        self.failed_target = b""
        self.waited_s = 0.0

    def vote(self, network: int) -> Vote:
        counts = self.requests, self.bad, self.slow, self.failed
        good, slow, failed = map(
            path_prefix, (self.good_target, self.slow_target, self.failed_target)
        )
        return Vote(
            network,
            *counts,
            good,
            slow,
            failed,
            self.refused,
            self.abandoned,
            waited_s=self.waited_s,
        )


class VoteTally:
    """Counts the requests of one group at one worker, by client network.

    A tally lasts for a second, so it has at most as many entries as a worker serves requests in that
    time. The methods take the `client_unit` of a request's client, and the request's target.
    """

    __slots__ = (
        "_answered_late",
        "_failed",
        "_networks",
        "_overdue",
        "_passed_on",
        "_progress",
        "_served_slowly",
        "_slow_answers",
        "_unanswered",
        "new_denials",
    )

    def __init__(self) -> None:
        self._networks = defaultdict[int, _NetworkTally](_NetworkTally)
        self._failed = 0  # the failures that clients have seen
        self._passed_on = 0
        self._overdue: dict[int, Vote] = {}
        self._answered_late: dict[int, Vote] = {}
        self._unanswered: dict[int, Vote] = {}
        # The last target and server, by network.
        self._progress = defaultdict[RequestProgress, dict[int, tuple[bytes, str]]](dict)
        self._slow_answers: dict[int, bytes] = {}  # the last target, by network
        self._served_slowly: dict[int, bytes] = {}  # the same
        # By network and guard. A further slot in _NetworkTally would cost time on the hot path.
        self.new_denials: dict[int, Counter[str | None]] = {}

    @property
    def requests(self) -> int:
        return sum(tally.requests for tally in self._networks.values()) - self._passed_on

    @property
    def counts(self) -> RequestCounts:
        slow = sum(tally.slow for tally in self._networks.values())
        unanswered = sum(vote.failed for vote in self._unanswered.values())
        return RequestCounts(self.requests, slow, self._failed, unanswered)

    def add_good(self, network: int, target: bytes, waited_s: float = 0.0) -> None:
        """Count a response that has begun in time, and is no error. This is on the hot path."""
        tally = self._networks[network]
        tally.requests += 1
        tally.good_target = target
        tally.waited_s = waited_s

    def add_slow(self, network: int, target: bytes) -> None:
        """Count a slow request at once, without waiting for its end."""
        tally = self._networks[network]
        tally.requests += 1
        tally.bad += 1
        tally.slow += 1
        tally.slow_target = target

    def add_overdue(self, network: int, target: bytes) -> None:
        """Note that a request is still unanswered long after `add_slow` has counted it."""
        _add_to_vote(self._overdue, network, target)

    def add_late_answer(self, network: int, target: bytes) -> None:
        """Note that an overdue request has got a response that is no error."""
        _add_to_vote(self._answered_late, network, target)

    def add_unanswered(self, network: int, target: bytes, *, waited_s: float) -> None:
        """Count a request that has ended before it was slow, and without a response."""
        _add_to_vote(self._unanswered, network, target, waited_s=waited_s)

    def add_slow_answer(self, network: int, target: bytes) -> None:
        self._slow_answers[network] = target

    def add_served_slowly(self, network: int, target: bytes) -> None:
        self._served_slowly[network] = target

    def add_progress(
        self, network: int, target: bytes, progress: RequestProgress, server: str = ""
    ) -> None:
        self._progress[progress][network] = target, server

    def add_failure(self, network: int, target: bytes, *, is_seen: bool = True) -> None:
        """Count a failed request.

        `is_seen` is false if its client gets no error, as after a retry in another region. The
        failure then counts for the Score, but not in RequestCounts.
        """
        self._networks[network].requests += 1
        self.turn_failed(network, target, was_slow=False, is_seen=is_seen)

    def turn_failed(
        self, network: int, target: bytes, *, was_slow: bool, is_seen: bool = True
    ) -> None:
        """Note the failure of a request that this or an earlier tally has counted as slow or good."""
        tally = self._networks[network]
        tally.bad += not was_slow
        tally.failed += 1
        tally.failed_target = target
        self._failed += is_seen

    def add_passed_on(self, network: int, target: bytes) -> None:
        """Count a request that was forwarded because this pool couldn't serve it.

        The request is a failure for the Score. RequestCounts omit it, because another group counts it.
        """
        self.add_failure(network, target, is_seen=False)
        self._passed_on += 1

    def add_abandoned(self, network: int) -> None:
        """Note that a request has failed because its client has left. `turn_failed` has counted it."""
        self._networks[network].abandoned += 1

    def add_refusal(self, network: int) -> None:
        """Note that a request was refused (see Vote). `add_good` has counted it."""
        self._networks[network].refused += 1

    def add_new_denial(self, network: int, guard: str | None) -> None:
        """Note that a refusal is due to a revision on trial. `add_refusal` has counted it."""
        self.new_denials.setdefault(network, Counter())[guard] += 1

    @staticmethod
    def joint_votes(tallies: Collection[VoteTally]) -> tuple[Vote, ...]:
        """Return the votes that one tally with all these requests would have, without paths.

        The samples of the tallies can't be added up, because a busier tally leaves out more networks.
        """
        tables = [tally._networks for tally in tallies]  # noqa: SLF001 - of its own class
        denials = dict(chain.from_iterable(one.new_denials.items() for one in tallies))
        votes = []
        for network in _selection(dict.fromkeys(chain.from_iterable(tables))):
            parts = [table[network] for table in tables if network in table]
            counts = ((one.requests, one.bad, one.slow, one.failed, one.refused) for one in parts)
            requests, bad, slow, failed, refused = map(sum, zip(*counts, strict=True))
            vote = Vote(network, requests, bad, slow, failed, refused=refused)
            if denied := denials.get(network):
                guards = tuple((path, count) for path, count in denied.items() if path is not None)
                vote = vote._replace(new_denials=denied.total(), guards=guards)
            votes.append(vote)
        return tuple(votes)

    def sample(
        self, group: RequestGroup, allowances: dict[int, float] | None = None
    ) -> RequestSample:
        """Summarize the tally.

        Args:
            group: The group whose requests were counted.
            allowances: How many requests each network may still add to the load. This method
                subtracts the requests that it counts. With None, no load is measured.
        """
        counts = self.counts
        load = 0.0
        if allowances is not None:
            for network, tally in self._networks.items():
                allowed = min(tally.requests, allowances[network])
                allowances[network] -= allowed
                load += allowed

        networks = self._networks
        votes = tuple(networks[network].vote(network) for network in _selection(networks))
        stride = _stride(networks)
        overdue = tuple(islice(self._overdue.values(), 0, stride * SAMPLED_MAX, stride))
        late = tuple(islice(self._answered_late.values(), 0, stride * SAMPLED_MAX, stride))
        unanswered = tuple(islice(self._unanswered.values(), 0, stride * SAMPLED_MAX, stride))
        progress = tuple(
            UrlVote(network, path_prefix(target), kind, server)
            for kind, targets in self._progress.items()
            for network, (target, server) in islice(
                targets.items(), 0, stride * SAMPLED_MAX, stride
            )
        )
        answers, ended = (
            tuple(path_prefix(targets[network]) for network in _selection(targets))
            for targets in (self._slow_answers, self._served_slowly)
        )
        return RequestSample(
            group,
            counts,
            round(load),
            votes,
            stride,
            overdue,
            late,
            progress,
            answers,
            unanswered,
            ended,
        )


def _add_to_vote(
    votes: dict[int, Vote], network: int, target: bytes, *, waited_s: float = 0.0
) -> None:
    earlier = votes[network].failed if network in votes else 0
    votes[network] = Vote(
        network, 0, 0, 0, earlier + 1, failed_path=path_prefix(target), waited_s=waited_s
    )


def _selection(networks: Collection[int]) -> Iterable[int]:
    """Select every nth network, so that at most SAMPLED_MAX are left.

    The first SAMPLED_MAX would be a biased sample, because workers find slow requests in bursts.
    """
    return islice(networks, 0, None, _stride(networks))


def _stride(networks: Collection[int]) -> int:
    return max(1, math.ceil(len(networks) / SAMPLED_MAX))
