"""Writes files in threads, so that the event loop never waits for the disk (rule 26).

A decision that must be saved first delays only itself. If a write takes 12 s, a change of leader, the
successor of a replaced primary and a dynamic update wait for it, but a failover or a drain doesn't.
"""

import asyncio
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import NamedTuple

from gslb.common.tasks import run_once

# A write that takes longer counts as failed until it ends, so that no decision waits forever.
WRITE_MAX_S = 30.0


class _Write(NamedTuple):
    data: bytes
    ended: asyncio.Event


class WriteQueue:
    """Writes the versions of each file in order, and different files independently.

    At most one version of a file waits: a newer one takes its place.

    Args:
        write: Replaces a file, in a thread. It returns why that has failed, or "".
        on_result: Gets the same arguments and that result, in the event loop.
        files_max: The number of different files.
    """

    def __init__(
        self,
        write: Callable[[str, bytes], str],
        on_result: Callable[[str, bytes, str], None],
        files_max: int,
    ) -> None:
        self._write = write
        self._on_result = on_result
        # A slow disk would occupy all threads of the loop's default executor.
        self._threads = ThreadPoolExecutor(files_max, thread_name_prefix="state")
        self._newest: dict[str, _Write] = {}  # of each file that is being written
        self._waiting: set[str] = set()  # the files whose newest write hasn't begun
        self._overdue: set[str] = set()  # those whose current write has exceeded WRITE_MAX_S

    def __contains__(self, name: str) -> bool:
        return name in self._newest

    def put(self, name: str, data: bytes) -> None:
        if name not in self._newest:
            run_once(f"saving {name}", self._write_all(name))
        ended = self._newest[name].ended if name in self._waiting else asyncio.Event()
        self._newest[name] = _Write(data, ended)
        self._waiting.add(name)

    def pending(self, name: str) -> asyncio.Event | None:
        """Return an event for the end of a file's newest write; None if it has ended or is overdue."""
        write = self._newest.get(name)
        if write is None or write.ended.is_set() or name in self._overdue:
            return None
        return write.ended

    async def ends_within(self, name: str, timeout_s: float) -> bool:
        """Wait for what is `pending`. Return False if that takes too long."""
        try:
            async with asyncio.timeout(timeout_s):
                if ended := self.pending(name):
                    await ended.wait()
        except TimeoutError:
            return False
        return True

    async def _write_all(self, name: str) -> None:
        try:
            while name in self._waiting:
                self._waiting.remove(name)
                await self._write_one(name, self._newest[name])
        finally:
            self._waiting.discard(name)
            self._newest.pop(name).ended.set()

    async def _write_one(self, name: str, write: _Write) -> None:
        loop = asyncio.get_running_loop()
        timer = loop.call_later(WRITE_MAX_S, self._stop_waiting, name, write)
        try:
            error = await loop.run_in_executor(self._threads, self._write, name, write.data)
        finally:
            timer.cancel()
            self._overdue.discard(name)
            write.ended.set()
        self._on_result(name, write.data, error)

    def _stop_waiting(self, name: str, write: _Write) -> None:
        """Release all who wait for a file. Its writes go on."""
        self._overdue.add(name)
        newest = self._newest[name]
        write.ended.set()
        newest.ended.set()
        self._newest[name] = _Write(newest.data, asyncio.Event())
        error = f"the disk hasn't completed a write within {WRITE_MAX_S:g} s"
        self._on_result(name, write.data, error)
