"""A TCP proxy in front of a region that refuses, discards or delays traffic during a drill.

Nodes and clients see a real network fault, and gslb needs no code to simulate one. One thread runs
all hops of a drill. Their mode can be changed at any time.
"""

import asyncio
import contextlib
import threading
from collections.abc import Coroutine, Iterator
from dataclasses import dataclass, field
from typing import Literal

from gslb.errors import NodeError
from gslb.health.regions.probe_options import ACCEPTED_TIMEOUT_S

Mode = Literal["pass", "refuse", "discard", "delay"]
DELAY_S = ACCEPTED_TIMEOUT_S + 1.0  # longer than the default timeout of a probe on this host
CONNECTIONS_MAX = 2_000
_CHUNK_BYTES = 65_536
_ACCEPT_TURNS = 5  # event loop iterations from `accept` until the connection is served


@dataclass(slots=True)
class FaultyHop:
    """Forwards connections from `listen` to `target`, with the fault that `mode` selects."""

    listen: tuple[str, int]
    target: tuple[str, int]
    mode: Mode = "pass"
    server: asyncio.Server | None = None
    writers: set[asyncio.StreamWriter] = field(default_factory=set)

    async def open(self) -> None:
        """Start listening.

        Raises:
            OSError: If the address can't be bound.
        """
        if self.server is None:
            self.server = await asyncio.start_server(self._serve, *self.listen, backlog=1024)

    async def close(self) -> None:
        """Stop listening, and abort the open connections."""
        if self.server is not None:
            for sock in self.server.sockets:
                asyncio.get_running_loop().remove_reader(sock)
            # asyncio would leak a connection that it has just accepted if the server closed now.
            for _ in range(_ACCEPT_TURNS):
                await asyncio.sleep(0)
            self.server.close()
            self.server = None
        for writer in tuple(self.writers):
            writer.transport.abort()

    async def set(self, mode: Mode) -> None:
        """Change the mode, also for open connections."""
        self.mode = mode
        if mode == "refuse":
            await self.close()
        else:
            await self.open()

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Forward one connection in both directions, or swallow its data in the mode "discard"."""
        if len(self.writers) >= CONNECTIONS_MAX:
            writer.transport.abort()
            return
        self.writers.add(writer)
        try:
            if self.mode == "discard":
                while await reader.read(_CHUNK_BYTES):
                    pass
                return
            # Keep the client's address, by which the region tells networks apart.
            source = (writer.get_extra_info("peername")[0], 0)
            upstream_reader, upstream_writer = await asyncio.open_connection(
                *self.target, local_addr=source
            )
            self.writers.add(upstream_writer)
            try:
                await asyncio.gather(
                    self._pipe(reader, upstream_writer), self._pipe(upstream_reader, writer)
                )
            finally:
                upstream_writer.transport.abort()
                self.writers.discard(upstream_writer)
        except OSError, asyncio.CancelledError:
            pass  # one side has closed, or the drill ends: the rest is closed below
        finally:
            writer.transport.abort()
            self.writers.discard(writer)

    async def _pipe(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        while data := await reader.read(_CHUNK_BYTES):
            if self.mode == "delay":
                await asyncio.sleep(DELAY_S)
            elif self.mode == "discard":
                continue
            writer.write(data)
            await writer.drain()
        with contextlib.suppress(OSError):
            writer.write_eof()


async def _cancel_tasks() -> None:
    """Cancel the tasks that are still connecting or delaying, so that they close their sockets."""
    tasks = asyncio.all_tasks() - {asyncio.current_task()}
    for task in tasks:
        task.cancel()
    await asyncio.gather(*tasks, return_exceptions=True)


class FaultyHops:
    """Runs all hops of a drill in an event loop on a background thread.

    Use `add` and `set` inside the context of `running`. They block until the change is done.
    """

    def __init__(self) -> None:
        self._loop = asyncio.new_event_loop()
        self._hops: list[FaultyHop] = []

    @contextlib.contextmanager
    def running(self) -> Iterator[FaultyHops]:
        """Run the hops until the context exits."""
        thread = threading.Thread(target=self._loop.run_forever, name="hops", daemon=True)
        thread.start()
        try:
            yield self
        finally:
            for hop in self._hops:
                self._run(hop.close())
            self._run(_cancel_tasks())
            self._loop.call_soon_threadsafe(self._loop.stop)
            thread.join()
            self._loop.close()

    def add(self, listen: tuple[str, int], target: tuple[str, int]) -> FaultyHop:
        """Add a hop, which initially forwards everything.

        Raises:
            NodeError: If the address can't be bound.
        """
        hop = FaultyHop(listen, target)
        try:
            self._run(hop.open())
        except OSError as error:
            raise NodeError(f"a relay of the drill can't listen: {error.strerror}") from error
        self._hops.append(hop)
        return hop

    def set(self, mode: Mode, *hops: FaultyHop) -> None:
        """Change the mode of the given hops."""
        for hop in hops:
            self._run(hop.set(mode))

    def _run(self, coroutine: Coroutine[None, None, None]) -> None:
        asyncio.run_coroutine_threadsafe(coroutine, self._loop).result(10)
