"""Builds a list of thousands of rows without holding up control, which also decides failovers."""

import asyncio
from collections.abc import Iterator

ROWS_PER_TURN = 100  # rows that are built in one iteration of the event loop


async def in_turns[T](rows: Iterator[T]) -> tuple[T, ...]:
    """Collect rows, yielding to the event loop after every ROWS_PER_TURN."""
    collected: list[T] = []
    for row in rows:
        collected.append(row)
        if len(collected) % ROWS_PER_TURN == 0:
            await asyncio.sleep(0)
    return tuple(collected)
