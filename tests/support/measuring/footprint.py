"""Measures what gslb's objects hold, by following their references.

Nothing here knows a particular table, so one that is added later is measured, too.
"""

import asyncio
import contextvars
import gc
import itertools
import logging
import re
import types
from collections import Counter, deque
from collections.abc import Iterable, Iterator, Mapping, Sized

_TABLES = (dict, list, tuple, set, frozenset, deque)
# These lead to the whole process, which the test and other nodes may share.
_SHARED = (
    type,
    types.ModuleType,
    types.CodeType,
    types.FrameType,
    asyncio.AbstractEventLoop,
    contextvars.Context,
    logging.Logger,
)


class Footprint:
    """All that can be reached from some objects, by place.

    A place is an attribute of one of gslb's classes, such as `ProbeRunner._groups`, in all its
    instances. It includes what is nested in that attribute, up to the next object of gslb. The
    local variables of a coroutine are a place, too.

    Args:
        roots: Where to begin, each with the name of its place.
        histories: The places that may remember what is gone, with the number of entries that each
            instance may have. Their contents are left out, like those of a deque with a `maxlen`.

    Attributes:
        sizes: The number of entries in all dicts, lists, tuples, sets and queues of each place.
    """

    def __init__(
        self, roots: Iterable[tuple[str, object]], histories: Mapping[str, int] | None = None
    ) -> None:
        self.sizes = Counter[str]()
        self._paths: dict[str, str] = {}  # the first chain of places that has led to each place
        self._texts: list[tuple[str, str]] = []  # each with its path
        waiting = deque((place, place, value) for place, value in roots)
        seen: dict[int, object] = {}
        while waiting:
            path, place, value = waiting.popleft()
            if histories and place in histories:
                size = len(value) if isinstance(value, Sized) else 1
                assert size <= histories[place], f"{path} has {size} entries"
                if path == place:  # other paths may lead to this root, too
                    seen[id(value)] = value
            elif isinstance(value, str | bytes):
                text = value if isinstance(value, str) else value.decode("latin-1")
                self._texts.append((path, text))
            elif id(value) not in seen and not _is_left_out(value):
                seen[id(value)] = value
                self._paths.setdefault(place, path)
                if isinstance(value, _TABLES) and not hasattr(value, "_fields"):
                    self.sizes[place] += len(value)
                for inner_place, inner in _contents(place, value):
                    inner_path = path if inner_place == place else f"{path} > {inner_place}"
                    waiting.append((inner_path, inner_place, inner))

    def growth(self, *earlier: Footprint, at_least: int) -> dict[str, list[int]]:
        """Return the sizes of the places that have grown by so many entries at every step, by path.

        Two steps tell a leak from what a node allocates once, and from work in progress.
        """
        sizes = {place: [one.sizes[place] for one in (*earlier, self)] for place in self.sizes}
        return {
            self._paths[place]: steps
            for place, steps in sizes.items()
            if all(new - old >= at_least for old, new in itertools.pairwise(steps))
        }

    def mentions(self, pattern: str) -> dict[str, set[str]]:
        """Return the matches of a regular expression in all strings and bytes, by path."""
        found: dict[str, set[str]] = {}
        for path, text in self._texts:
            if matches := re.findall(pattern, text):
                found.setdefault(path, set()).update(matches)
        return found


def _is_left_out(value: object) -> bool:
    if isinstance(value, deque) and value.maxlen is not None:
        return True
    return isinstance(value, _SHARED) or type(value).__module__.startswith("tests.")


def _contents(place: str, value: object) -> Iterator[tuple[str, object]]:
    """Yield what an object refers to, with its place."""
    kind = type(value)
    others: Iterable[object] = gc.get_referents(value)
    if isinstance(value, dict):
        others = [*value, *dict.values(value)]  # the collector skips keys that are strings
    elif isinstance(value, types.FunctionType):
        others = value.__closure__ or ()  # but not its globals
    elif isinstance(value, types.CoroutineType):
        place = f"{value.__qualname__}()"
    if kind.__module__.startswith("gslb.") and not hasattr(value, "_fields"):
        slots = (name for base in kind.__mro__ for name in vars(base).get("__slots__", ()))
        for name in (*slots, *getattr(value, "__dict__", ())):
            if not name.startswith("__"):
                yield f"{kind.__name__}.{name}", getattr(value, name, None)
        if not isinstance(value, _TABLES):
            return
    for other in others:
        yield place, other
