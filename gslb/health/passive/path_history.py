"""Remembers which URLs of a pool have worked, and how quickly."""

import math
from collections import defaultdict
from collections.abc import Collection, Iterable
from dataclasses import dataclass
from itertools import chain

from gslb.health.passive.samples import Vote, by_network
from gslb.health.passive.score import NETWORKS_MIN

PATHS_MAX = 256
WORKING_BALANCE = 5
BALANCE_MIN = -20
IGNORED_SHARE_MAX = 0.75
TIMES_MAX = 600  # about so many samples are averaged, so a slow decline doesn't become usual


def remember[Key, Value](entries: dict[Key, Value], key: Key, value: Value, limit: int) -> None:
    """Set an entry. Beyond `limit`, evict the one that was set least recently."""
    entries.pop(key, None)
    entries[key] = value
    if len(entries) > limit:
        del entries[next(iter(entries))]


@dataclass(slots=True)
class PathRecord:
    """What is known about one path. See `PathHistory`."""

    balance: int = 0
    was_quick: bool = False  # at least once
    usual_s: float = 0.0  # the mean wait for a quick response
    times: int = 0  # how many are in that mean


class PathHistory:
    """Remembers which paths have worked in a pool, to tell a fault from a URL that is always bad.

    Long polls are always slow, and an old link may always get a 500. They would be no better in another
    region. But if the only URL of an API stops working, that is a fault like any other.

    A path *was served* once a request has neither failed nor been refused. That is enough for a pool
    with a few clients. Other decisions need more: the *balance* of a path is its good votes minus its
    bad ones. Once that reaches WORKING_BALANCE, the path *has worked*, and no later failure changes
    this. It never falls below BALANCE_MIN, so a repaired path needs at most 25 good votes.

    The last PATHS_MAX paths that were served are remembered, and as many others. So a scanner that
    gets 404 all night displaces no path of the application.
    """

    def __init__(self) -> None:
        self._served: dict[bytes, PathRecord] = {}
        self._others: dict[bytes, PathRecord] = {}

    def add(self, votes: Iterable[Vote], *, is_here: bool = True) -> None:
        """Learn from votes. Those of clients that were moved to another region change no balance."""
        waits_s = {}
        for vote in votes:
            if vote.was_served:
                self._note_served(vote.good_path or vote.slow_path, is_quick=bool(vote.good_path))
            if not is_here:
                continue
            if vote.good_path:
                self._change(vote.good_path, +1)
                waits_s[vote.good_path] = vote.waited_s
            for path in filter(None, (vote.slow_path, vote.failed_path)):
                self._change(path, -1)
        for path, waited_s in waits_s.items():
            if record := self._served.get(path):
                record.times = min(TIMES_MAX, record.times + 1)
                record.usual_s += (waited_s - record.usual_s) / record.times

    def _note_served(self, path: bytes, *, is_quick: bool) -> None:
        record = self._served.get(path) or self._others.pop(path, None) or PathRecord()
        record.was_quick |= is_quick
        remember(self._served, path, record, PATHS_MAX)

    def _change(self, path: bytes, step: int) -> None:
        records = self._served if path in self._served else self._others
        record = records.get(path) or PathRecord()
        if record.balance < WORKING_BALANCE:
            record.balance = max(BALANCE_MIN, record.balance + step)
        remember(records, path, record, PATHS_MAX)

    def dump(self) -> list[tuple[bytes, PathRecord]]:
        """Return the paths that were served. The one that was requested last is at the end."""
        return list(self._served.items())

    def restore(self, served: Iterable[tuple[bytes, PathRecord]]) -> None:
        self._served = dict(served)

    def has_served(self, path: bytes) -> bool:
        return path in self._served

    def usual_s(self, path: bytes) -> float:
        """Return how long a quick response for a path usually takes; infinite if that is unknown."""
        record = self._served.get(path)
        return record.usual_s if record and record.times else math.inf

    def has_never_worked(self, path: bytes) -> bool:
        record = self._served.get(path) or self._others.get(path)
        return bool(path) and (record is None or record.balance < WORKING_BALANCE)

    def usually_bad(self) -> frozenset[bytes]:
        """Return all paths that have never worked, and have clearly more bad votes than good ones.

        These are long polls and reports, which are always slow, and broken URLs.
        """
        records = chain(self._served.items(), self._others.items())
        return frozenset(path for path, record in records if record.balance <= -WORKING_BALANCE)

    def without_broken_paths(self, votes: Iterable[Vote]) -> list[Vote]:
        """Return the votes without their failures for paths that have never been served."""
        return [
            vote._replace(failed=0) if vote.failed and not self._is_new_failure(vote) else vote
            for vote in votes
        ]

    def _is_new_failure(self, vote: Vote) -> bool:
        record = self._served.get(vote.failed_path or vote.slow_path)
        # On a path that was always slow, such as a long poll, only an immediate error is new.
        return record is not None and (record.was_quick or vote.failed == vote.failed_at_once)

    def is_idle(self, votes: Iterable[Vote]) -> bool:
        """Whether a pool has hardly any clients, apart from those that only ask for broken URLs."""
        clients = {
            vote.network
            for vote in votes
            if vote.requests != vote.failed_at_once or not self.has_never_worked(vote.failed_path)
        }
        return len(clients) < NETWORKS_MIN

    def always_bad(self, votes: Collection[Vote]) -> frozenset[bytes]:
        """Among the paths that have never worked, return the slowest and the one that fails most.

        Scores ignore their bad requests. But for a node that starts during a fault, no path has
        ever worked, and it must still notice the fault. So this returns at most two paths, and none
        if they get more than IGNORED_SHARE_MAX of the requests.
        """
        requests = {vote.network: vote.requests for vote in by_network(votes)}
        slow = defaultdict[bytes, float](float)
        failing = defaultdict[bytes, float](float)
        good = defaultdict[bytes, float](float)
        for vote in votes:
            if vote.requests > vote.bad:
                good[vote.good_path] += (vote.requests - vote.bad) / requests[vote.network]
            if vote.slow and self.has_never_worked(vote.slow_path):
                slow[vote.slow_path] += vote.slow / requests[vote.network]
            if vote.failed_at_once and self.has_never_worked(vote.failed_path):
                failing[vote.failed_path] += vote.failed_at_once / requests[vote.network]

        worst = {max(kind, key=kind.__getitem__) for kind in (slow, failing) if kind}
        share = sum(good[path] + slow[path] + failing[path] for path in worst) / max(
            1, len(requests)
        )
        return frozenset(worst if share <= IGNORED_SHARE_MAX else ())
