"""Counts how often regions and servers change between up and down by themselves.

Changes that an operator or a region requests don't count: during an override or a drain,
a target keeps its last state here.
"""

from collections import deque
from collections.abc import Collection, Iterable, Iterator, Mapping
from functools import cache

from gslb.common.text import some_names
from gslb.model import Pool, State
from gslb.model.identifiers import ServerKey
from gslb.model.problems import Aspect, Problem, Subject

WINDOW_S = 600.0
# A deployment and its rollback restart each server twice, which is four changes.
FLAPPING_MIN = 5
TRACKED_MAX = 10_000
COUNT_MAX = 100  # changes of one target


class StateChanges:
    """The changes of the last ten minutes, by target. `now` is seconds on a monotonic clock."""

    def __init__(self) -> None:
        self._states: dict[str, State] = {}  # states of the targets that were not up
        self._changes: dict[str, deque[float]] = {}

    def update(
        self, states: Mapping[str, State], overridden: Collection[str], now: float
    ) -> dict[str, int]:
        """Record the current states, and return the number of recent changes of each target.

        Args:
            states: The states of the targets. One that is missing is up.
            overridden: The targets whose state is set by an override.
            now: The time.
        """
        previous = self._states
        self._states = {}
        for key in previous.keys() | states.keys():
            old = previous.get(key, State.UP)
            new = states.get(key, State.UP)
            if key in overridden or new is State.DRAINING:
                new = old
            if new is not State.UP:
                self._states[key] = new
            if (
                old is not new
                and State.UNKNOWN not in (old, new)
                and len(self._changes) < TRACKED_MAX
            ):
                self._changes.setdefault(key, deque(maxlen=COUNT_MAX)).append(now)
        for key, times in list(self._changes.items()):
            while times and now - times[0] > WINDOW_S:
                times.popleft()
            if not times:
                del self._changes[key]
        return {key: len(times) for key, times in self._changes.items()}


def flapping_regions(counts: Mapping[str, int]) -> Iterator[Problem]:
    """Report regions with FLAPPING_MIN state changes or more; `counts` is from StateChanges."""
    for name, count in counts.items():
        if count >= FLAPPING_MIN:
            yield _flapping(Subject(region=name, aspect=Aspect.FLAPPING), f"Region {name}", count)


def flapping_servers(
    region: str, pools: Mapping[str, Pool], counts: Mapping[str, int]
) -> Iterator[Problem]:
    """Do the same for the servers of a region, by `pool/server id`.

    A server in several pools is one problem. Its subject is the first pool with any change, so that
    it stays the same while the checks of the pools reach FLAPPING_MIN one after another.
    """
    if max(counts.values(), default=0) < FLAPPING_MIN:
        return
    for keys in _group_by_server(pools, map(ServerKey.parse, sorted(counts))):
        count = max(counts[str(key)] for key in keys)
        if count >= FLAPPING_MIN:
            pool, server = keys[0]
            subject = Subject(region=region, pool=pool, server=server, aspect=Aspect.FLAPPING)
            names = some_names({key.pool for key in keys})
            yield _flapping(subject, f"{server} of {names} in {region}", count)


def _group_by_server(pools: Mapping[str, Pool], keys: Iterable[ServerKey]) -> list[list[ServerKey]]:
    """Group the entries of pools that have the same host, and also the same port or the same id."""
    servers_of = cache(lambda name: {one.id: one for one in pools[name].servers})
    groups: dict[ServerKey, list[ServerKey]] = {}
    first: dict[tuple[str, int | str], ServerKey] = {}
    for key in keys:
        server = servers_of(key.pool).get(key.server) if key.pool in pools else None
        names: list[tuple[str, int | str]] = (
            [(server.host, server.port), (server.host, server.id)] if server else []
        )
        leader = next((first[name] for name in names if name in first), key)
        first |= dict.fromkeys(names, leader)
        groups.setdefault(leader, []).append(key)
    return list(groups.values())


def _flapping(subject: Subject, title: str, count: int) -> Problem:
    return Problem("flapping", subject, f"{title} changed its state {count} times in ten minutes")
