"""Measures the share of one core that control spends on 5,000 health checks every 5 s.

The probe runner is the real one, in this process. One other process answers on 5,000 loopback addresses, so that no
probe is shared. Every result must be good.
"""

import asyncio
import multiprocessing
import random
import socket
import time
from collections.abc import Iterator
from multiprocessing.connection import Connection

import uvloop

from gslb.health.check import ProbeResult
from gslb.health.checks.http import HttpCheck
from gslb.health.probing.probes import ProbeTarget
from gslb.health.probing.runner import ProbeRunner
from tests.lab.bench.comparison import Options, Row
from tests.lab.bench.machine import NotMeasuredError, Processes

CHECKS = 5_000
INTERVAL_S = 5.0
SETTLE_S = INTERVAL_S + 1.5  # the first round is spread over its first seconds
OK = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\nConnection: close\r\n\r\nok"


class _Server(asyncio.Protocol):
    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = transport

    def data_received(self, data: bytes) -> None:
        del data
        self.transport.write(OK)  # type: ignore[attr-defined]  # a Transport
        self.transport.close()


def _serve(pipe: Connection) -> None:
    async def main() -> None:
        sock = socket.socket()
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        sock.bind(("0.0.0.0", 0))
        server = await asyncio.get_running_loop().create_server(_Server, sock=sock, backlog=4096)
        pipe.send(sock.getsockname()[1])
        await server.serve_forever()

    with asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner:
        runner.run(main())


async def _check(port: int, seconds: float) -> tuple[float, int, int]:
    """CPU seconds, results, bad results within `seconds` after the first round."""
    counts = [0, 0]

    def result(key: object, probe: ProbeResult, now: float) -> None:
        counts[0] += 1
        counts[1] += not probe.ok

    runner = ProbeRunner(
        result, clock=time.monotonic, rng=random.Random(1), changing=lambda key: False
    )
    check = HttpCheck(path="/health")
    runner.set_targets(
        {
            number: ProbeTarget(
                check,
                f"http://127.{1 + number // 62500}.{number // 250 % 250}.{number % 250 + 1}:{port}",
                INTERVAL_S,
                INTERVAL_S,
                2.0,
            )
            for number in range(CHECKS)
        }
    )
    await runner.run()
    await asyncio.sleep(SETTLE_S)
    counts[0] = 0
    before = time.process_time()
    await asyncio.sleep(seconds)
    spent, done = time.process_time() - before, counts[0]
    await runner.stop()
    return spent, done, counts[1]


def measure(seconds: float) -> tuple[float, float]:
    """CPU time of a check, in µs, and the share of a core that all take. Raises NotMeasuredError if one is bad."""
    here, there = multiprocessing.get_context("spawn").Pipe()
    process = multiprocessing.get_context("spawn").Process(
        target=_serve, args=(there,), daemon=True
    )
    process.start()
    try:
        port = here.recv()
        with asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner:
            spent, done, bad = runner.run(_check(port, seconds))
    finally:
        process.kill()
        process.join()
    if bad or done < 0.8 * CHECKS * seconds / INTERVAL_S:
        raise NotMeasuredError(f"{done} checks in {seconds} s, {bad} of them bad")
    return spent / done * 1e6, spent / done * CHECKS / INTERVAL_S


def rows(_processes: Processes, _options: Options) -> Iterator[Row]:
    cpu_us, share = measure(2 * INTERVAL_S)
    yield Row("a health check", "µs", {"gslb": cpu_us})
    yield Row(f"{CHECKS:,} of them every {INTERVAL_S:g} s", "% of a core", {"gslb": 100 * share})
