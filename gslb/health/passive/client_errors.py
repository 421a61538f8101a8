"""Compares what a node's clients get now with what they got before, for the canary of a revision.

It uses the votes of samples.py, but differs from steering in two ways. Every 4xx status is
an error, too, because that is what a wrong route or access rule produces. And only what the node
itself delivers counts, since forwarding to another region would hide its fault.

Each client network has one vote, so a few clients can make a revision look neither bad nor good.

A *level* is the share of errors of a service before the revision, and a *rise* is the change since.
For example, 100 networks send one request each, and 2 get a 404. With the new revision, 30 do. That
rise is *clear*: it is at least 10 points, affects at least five networks, and is 5.4 standard
errors, where 3.5 rule out chance. A rise to 13 is only 3 standard errors, and isn't clear.
"""

import math
from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass
from statistics import fmean
from typing import Annotated

from annotated_types import Ge, MaxLen

from gslb.common.report_fields import Count, Quantity
from gslb.health.passive.sample_window import PRECISE_VOTES, RECENT_VOTES, SampleWindow
from gslb.health.passive.samples import RequestSample, Served, Vote
from gslb.health.passive.score import NETWORKS_MIN

ALL_SERVICES = "*"
MARGIN = 0.1  # the least rise of the share of errors that counts against a revision
CLEAR_SIGMAS = 3.5  # every service is tested all the time, so a rise needs many standard errors
SERVED_MAX = 4 * NETWORKS_MIN  # with more networks, a mistake reaches enough of them for a Rise
COUNTED_MAX = 10_000  # networks in a TrafficCounter

Votes = Mapping[str, Sequence[Vote]]  # by service; "" has the requests for other names


@dataclass(frozen=True, slots=True)
class ErrorLevel:
    """The errors of one service in some period.

    Attributes:
        share: The mean of the networks' shares of errors, from 0 to 1.
        spread: The standard deviation of these shares.
        networks: How many networks have voted.
        votes: The number of votes. A network has one vote in each sample.
        served: The networks whose requests have mostly succeeded, unless there are too many.
    """

    share: Quantity
    spread: Quantity
    networks: Annotated[Count, Ge(1)]
    votes: Annotated[Count, Ge(1)]
    served: Annotated[tuple[Count, ...], MaxLen(SERVED_MAX)] = ()

    @classmethod
    def pooled(cls, levels: Sequence[ErrorLevel]) -> ErrorLevel:
        """Return the level of the clients of several nodes together."""
        weights = [one.networks for one in levels]
        share = fmean([one.share for one in levels], weights)
        variance = fmean([one.spread**2 + (one.share - share) ** 2 for one in levels], weights)
        votes = sum(one.votes for one in levels)
        return cls(share, math.sqrt(variance), sum(weights), votes)


@dataclass(frozen=True, slots=True)
class SeenTraffic:
    """The requests of clients during a trial. A busy node counts only a sample of the networks."""

    requests: Count
    networks: Count


class TrafficCounter:
    """Adds up the samples of one trial."""

    def __init__(self) -> None:
        self._requests = 0
        self._networks = set[int]()

    def add(self, sample: RequestSample) -> None:
        self._requests += sample.counts.requests
        room = COUNTED_MAX - len(self._networks)
        self._networks.update(vote.network for vote in sample.votes[:room])

    @property
    def total(self) -> SeenTraffic:
        return SeenTraffic(self._requests, len(self._networks))


@dataclass(frozen=True, slots=True)
class Rise:
    """How the share of errors has changed.

    Attributes:
        before: The share of errors that the current clients would have had at the earlier levels.
        after: The share of errors that they have now.
        error: The standard error of the difference.
        networks: How many networks have voted since the revision.
        worse_networks: How many of these networks have a rise of more than half the mean rise.
    """

    before: float
    after: float
    error: float
    networks: int
    worse_networks: int

    @property
    def size(self) -> float:
        return self.after - self.before

    @property
    def is_clear(self) -> bool:
        """Whether neither chance nor a few clients explain the rise."""
        is_large = self.size >= max(MARGIN, CLEAR_SIGMAS * self.error)
        return is_large and self.worse_networks >= NETWORKS_MIN


class DeliveredVotes:
    """The recent votes on what one node has delivered itself. Times are monotonic seconds."""

    def __init__(self) -> None:
        self._windows = defaultdict[str, SampleWindow](SampleWindow)
        self.counter: TrafficCounter | None = None  # only during a trial

    def add(self, samples: Iterable[RequestSample], now: float) -> None:
        for sample in samples:
            if sample.group.served is Served.BY_NODE:
                self._windows[sample.group.service].add(sample, now)
                if self.counter is not None:
                    self.counter.add(sample)

    def expire(self, now: float) -> None:
        for service, window in list(self._windows.items()):
            window.expire(now)
            if not window:
                del self._windows[service]

    def votes(self, now: float, since: float, enough: int = PRECISE_VOTES) -> Votes:
        """Return the latest votes after `since`, for each service about `enough` of them."""
        votes = {name: window.votes(now, since, enough) for name, window in self._windows.items()}
        return {service: own for service, own in votes.items() if own}

    def highest_levels(self, now: float, since: float = -math.inf) -> dict[str, ErrorLevel]:
        """Return the level of each service. An incident that has only just begun counts in full."""
        levels = {service: level_of(votes) for service, votes in self.votes(now, since).items()}
        for service, votes in self.votes(now, since, RECENT_VOTES).items():
            latest = level_of(votes)
            has_many = sum(share > 0 for share in _shares(votes).values()) >= NETWORKS_MIN
            if has_many and latest.share - levels[service].share >= MARGIN:
                levels[service] = latest
        return levels


def _shares(votes: Iterable[Vote]) -> dict[int, float]:
    """Return each network's share of errors."""
    requests = defaultdict[int, int](int)
    errors = defaultdict[int, int](int)
    for vote in votes:
        requests[vote.network] += vote.requests
        errors[vote.network] += vote.bad + vote.refused
    # A request can fail after an older sample has counted it, so errors may exceed requests.
    return {
        network: errors[network] / max(1, count, errors[network])
        for network, count in requests.items()
    }


def _spread(values: Collection[float]) -> float:
    mean = fmean(values)
    return math.sqrt(fmean([(value - mean) ** 2 for value in values]))


def level_of(votes: Sequence[Vote]) -> ErrorLevel:
    """Return the error level of these votes, which must not be empty."""
    by_network = _shares(votes)
    served = _if_few([network for network, share in by_network.items() if 2 * share < 1])
    shares = by_network.values()
    return ErrorLevel(fmean(shares), _spread(shares), len(shares), len(votes), served)


def _if_few(networks: Collection[int]) -> tuple[int, ...]:
    return tuple(sorted(networks)) if len(networks) <= SERVED_MAX else ()


def denied_networks(votes: Iterable[Vote]) -> set[int]:
    """Return the networks with new denials for at least MARGIN of their requests.

    A network may be that of a CDN, and then includes the occasional request of a scanner.
    """
    requests = defaultdict[int, int](int)
    denials = defaultdict[int, int](int)
    for vote in votes:
        requests[vote.network] += vote.requests
        denials[vote.network] += vote.new_denials
    return {one for one, count in denials.items() if count / max(1, requests[one]) >= MARGIN}


def without_guards(votes: Iterable[Vote], is_excused: Callable[[str], bool]) -> list[Vote]:
    """Return the votes as if the guards with some paths had let their requests through.

    These requests stay in the count, as they are in the earlier level. Without them, the usual errors
    of the other paths would be a larger share, and look like a rise.
    """

    def excused(vote: Vote) -> Vote:
        count = sum(count for path, count in vote.guards if is_excused(path))
        return vote._replace(
            refused=vote.refused - count,
            new_denials=vote.new_denials - count,
            guards=tuple((path, count) for path, count in vote.guards if not is_excused(path)),
        )

    return [excused(vote) if vote.guards else vote for vote in votes]


def rise_of(
    before: Mapping[str, ErrorLevel], after: Votes, *, new_votes: int | None = None
) -> Rise | None:
    """Compare the services that have both a level and votes. Return None if there are none.

    Each vote is compared with the level of its own service. So the result doesn't change if a
    service that had errors before merely gets a larger part of the requests.

    If the votes of each network have been added up, `new_votes` is their original number.
    """
    services = before.keys() & after.keys()
    if not services:
        return None
    usual = defaultdict[int, list[float]](list)
    excess = defaultdict[int, list[float]](list)
    for service in services:
        for network, share in _shares(after[service]).items():
            usual[network].append(before[service].share)
            excess[network].append(share - before[service].share)
    excesses = [fmean(own) for own in excess.values()]
    old_share = fmean([fmean(own) for own in usual.values()])
    new_share = old_share + fmean(excesses)

    levels = [before[service] for service in services]
    old_networks = sum(level.networks for level in levels)
    squares = sum(level.spread**2 * level.networks for level in levels)
    squares += _spread(excesses) ** 2 * len(excesses)
    variance = squares / (old_networks + len(excesses))  # pooled, as in Student's t-test
    network_error = math.sqrt(variance * (1 / old_networks + 1 / len(excesses)))

    # A few votes may be all alike by chance, and then have no spread. So the error is at least that
    # of a two-proportion z-test.
    old_votes = sum(level.votes for level in levels)
    new_votes = new_votes or sum(len(after[service]) for service in services)
    vote_error = proportion_error(old_share, old_votes, new_share, new_votes)

    worse_networks = sum(one > max(0.0, (new_share - old_share) / 2) for one in excesses)
    return Rise(old_share, new_share, max(network_error, vote_error), len(excesses), worse_networks)


def proportion_error(old_share: float, old_votes: int, new_share: float, new_votes: int) -> float:
    """Return the standard error of the difference between two shares."""
    pooled = (old_share * old_votes + new_share * new_votes) / (old_votes + new_votes)
    return math.sqrt(abs(pooled * (1 - pooled)) * (1 / old_votes + 1 / new_votes))


def clear_rises(before: Mapping[str, ErrorLevel], after: Votes) -> dict[str, Rise]:
    """Return the services whose clients fare clearly worse.

    Services with too few clients of their own are also compared together, as ALL_SERVICES.

    Args:
        before: The levels before the revision. Other services aren't judged.
        after: The votes since then.
    """
    rises = {name: rise_of(before, {name: votes}) for name, votes in after.items()}
    if clear := {name: rise for name, rise in rises.items() if rise and rise.is_clear}:
        return clear
    total = rise_of(before, after)
    return {ALL_SERVICES: total} if total and total.is_clear else {}


def main_error(votes: Iterable[Vote]) -> str:
    """Return what happens to most requests with an error, as the end of a sentence."""
    kinds = defaultdict[str, float](float)
    for vote in votes:
        weight = 1 / max(1, vote.requests)
        kinds["were refused with a 4xx status"] += vote.refused * weight
        kinds["were slow"] += vote.slow * weight
        kinds["failed"] += vote.failed_at_once * weight
    return max(kinds, key=kinds.__getitem__, default="failed")
