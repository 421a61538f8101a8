"""Counts the lines of gslb that are executed. Unlike a time, that is the same on a busy machine."""

import asyncio
import sys
from collections.abc import Callable, Generator


class ExecutedLines:
    """A context that counts in `count`, in the modules that begin with one of `prefixes`."""

    def __init__(self, prefixes=("gslb.",)):
        self._prefixes = prefixes

    def __enter__(self):
        self.count = 0
        self._previous = sys.gettrace()
        sys.settrace(self._on_call)
        return self

    def __exit__(self, *_):
        sys.settrace(self._previous)

    def _on_call(self, frame, _event, _argument):
        module = frame.f_globals.get("__name__", "")
        return self._on_line if module.startswith(self._prefixes) else None

    def _on_line(self, _frame, event, _argument):
        self.count += event == "line"
        return self._on_line


async def lines_of_longest_turn(begin: Callable[[], object]) -> int:
    """Calls `begin`, and follows the event loop until a turn executes nothing."""
    longest = 0
    with ExecutedLines() as lines:
        begin()
        while lines.count:
            longest = max(longest, lines.count)
            lines.count = 0
            await asyncio.sleep(0)
    return longest


def lines_of_steps(work: Generator, prefixes=("gslb.",)) -> tuple[list[int], object]:
    """Runs a generator, and returns the lines of each of its steps, and its result."""
    counts = []
    while True:
        try:
            with ExecutedLines(prefixes) as lines:
                next(work)
        except StopIteration as end:
            return [*counts, lines.count], end.value
        counts.append(lines.count)
