"""Caches that keep a result only for as long as it is of use, and so need no limit.

They are for functions whose result depends on nothing but their arguments. Such a result can't be
stale: other arguments lead to another one. Threads may share the caches. At worst, two of them
compute the same result.
"""

import weakref
from collections.abc import Callable, Hashable
from functools import partial


def reused[*Args, T](build: Callable[[*Args], T]) -> Callable[[*Args], T]:
    """Return the earlier result for equal arguments, if anything still refers to it.

    A worker prepares a new Plan while it serves the old one, so it builds only what differs. The
    arguments must be hashable, and the result must be immutable and support weak references.
    """
    results = weakref.WeakValueDictionary[Hashable, T]()

    def find(*args: *Args) -> T:
        result = results.get(args)
        if result is None:
            result = results[args] = build(*args)
        return result

    return find


def once_per_object[Owner, *Args, T](
    build: Callable[[Owner, *Args], T],
) -> Callable[[Owner, *Args], T]:
    """Keep the results for an immutable object, the first argument, until that is freed.

    It needn't be hashable, but the other arguments must be. No result may refer to it, or neither
    would ever be freed.
    """
    # By the owner's `id`. The reference removes its entry before another object can get that `id`.
    entries: dict[int, tuple[weakref.ref[Owner], dict[Hashable, T]]] = {}

    def find(owner: Owner, /, *args: *Args) -> T:
        key = id(owner)
        if key not in entries:
            entries[key] = weakref.ref(owner, partial(entries.pop, key)), {}
        _, results = entries[key]
        if args not in results:
            results[args] = build(owner, *args)
        return results[args]

    return find


class OnDemand[K, V](dict[K, V]):
    """A dictionary that builds each value when it is first looked up."""

    __slots__ = ("_build",)

    def __init__(self, build: Callable[[K], V]) -> None:
        self._build = build

    def __missing__(self, key: K) -> V:
        value = self[key] = self._build(key)
        return value
