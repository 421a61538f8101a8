"""The everyday events of a pool with two servers."""

import asyncio
import os
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, replace
from signal import SIGKILL
from typing import NamedTuple

from tests.lab.interop.servers.programs import Instance, Server
from tests.lab.interop.servers.users import Users, wait_for_answer


class Pool(NamedTuple):
    server: Server
    first: Instance
    second: Instance
    users: Users


async def pauses(pool: Pool) -> None:
    """The users fall silent, and return just as the server closes its idle connections."""
    for offset_s in (-0.005, -0.002, 1):
        pool.users.send(8)
        await pool.users.finished()
        await asyncio.sleep((pool.server.keep_alive_s or 2) + offset_s)
        for _ in range(8):
            pool.users.send()
            await asyncio.sleep(0.001)
        await pool.users.finished()


async def burst(pool: Pool) -> None:
    """Three times, a second of work for both servers arrives at once."""
    for _ in range(3):
        pool.users.send(5 * 2 * pool.server.concurrency, work_ms=200)
        await asyncio.sleep(3)


async def peak(pool: Pool) -> None:
    """300 ordinary requests arrive at once, as after a stall of the network."""
    pool.users.send(300)
    await asyncio.sleep(14)


async def slow(pool: Pool) -> None:
    """Requests of 3 s occupy all workers for 6 s."""
    for _ in range(2):
        pool.users.send(2 if pool.server.has_event_loop else 2 * pool.server.concurrency, 3000)
        await asyncio.sleep(3)
    await asyncio.sleep(5)


async def kill(pool: Pool) -> None:
    """A worker is killed, twice. A server without workers is started again, as by systemd."""
    for _ in range(2):
        if pids := pool.first.worker_pids():
            os.kill(pids[0], SIGKILL)
            await asyncio.sleep(4)
        else:
            await pool.first.stop(SIGKILL)
            await pool.first.start()
            await asyncio.sleep(2)


async def recycle(pool: Pool) -> None:
    """The servers replace each worker after a few requests."""
    await asyncio.sleep(12)


async def reload(pool: Pool) -> None:
    """The servers reload a second apart, and then both at once."""
    for apart_s in (1, 0):
        pool.first.process.send_signal(pool.server.reload)
        await asyncio.sleep(apart_s)
        pool.second.process.send_signal(pool.server.reload)
        await asyncio.sleep(3)
        # Another signal would kill a Puma that is still loading.
        await asyncio.gather(wait_for_answer(pool.first.port), wait_for_answer(pool.second.port))
        await asyncio.sleep(2)


async def stop(pool: Pool) -> None:
    """One server is stopped for 4 s, without a drain."""
    await asyncio.gather(pool.first.stop(), asyncio.sleep(4))
    await pool.first.start()
    await asyncio.sleep(3)


async def rolling(pool: Pool) -> None:
    """Each server is stopped for 2 s, without a drain: the second as soon as the first answers."""
    for instance in (pool.first, pool.second):
        await instance.stop()
        await asyncio.sleep(2)
        await instance.start()
    await asyncio.sleep(3)


@dataclass(frozen=True)
class Event:
    """`prepare` returns the server as the event needs it, or None if it can't happen to that one."""

    happen: Callable[[Pool], Awaitable[None]]
    prepare: Callable[[Server], Server | None] = lambda server: server
    has_steady_load: bool = True


def _recycling(server: Server) -> Server | None:
    if server.recycling is None:
        return None
    return replace(server, command=f"{server.command} {server.recycling}")


EVENTS = {
    "pauses": Event(pauses, has_steady_load=False),
    "burst": Event(burst),
    "peak": Event(peak),
    "slow": Event(slow),
    "kill": Event(kill),
    "recycle": Event(recycle, _recycling),
    "reload": Event(reload, lambda server: server if server.reload else None),
    "stop": Event(stop),
    "rolling": Event(rolling),
}
