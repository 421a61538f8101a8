"""The latency of small requests through gslb and nginx, alone and beside other clients.

Requests arrive at random times, and don't wait for each other. Otherwise a proxy that stalls would get fewer of them
just then, and the stall would hardly show.
"""

import asyncio
import contextlib
import multiprocessing
import os
import random
import select
import socket
import statistics
import struct
import time
from collections import deque
from collections.abc import Callable, Iterator
from dataclasses import replace
from functools import partial
from pathlib import Path

from tests.lab.bench.comparison import Options, Row
from tests.lab.bench.machine import NotMeasuredError, Processes, die_with_parent
from tests.lab.bench.proxy import users
from tests.lab.bench.proxy.measure import Load, get, start
from tests.lab.bench.proxy.scenarios import SCENARIOS
from tests.support.hosts.private_network import Addresses

SCENARIO = replace(SCENARIOS["full-h1"], connections_max=16_000)
RATE_PER_S = 1_000
REQUESTS = 2_000  # in a round
IDLE = 8_000  # a worker takes 8,700 with 20,000 descriptors
HANDSHAKES = 200
DOWNLOADS_PER_S = 50  # of 1 MiB; the rate limit allows no more
FIRST_OTHER = SCENARIO.users  # the other clients have their own addresses
TIMEOUT_S = 20
SO_TIMESTAMPNS = 35


def rows(addresses: Addresses, processes: Processes, options: Options) -> Iterator[Row]:
    """Two rows for each situation: the median, and the 99th percentile."""
    loads = start(SCENARIO, addresses, processes, replace(options, peers=("nginx",)))
    situations = {
        "quiet": contextlib.nullcontext,
        f"beside downloads at {DOWNLOADS_PER_S} MiB/s": partial(_in_background, _download),
        f"beside bursts of {HANDSHAKES} handshakes": partial(_in_background, _shake_hands),
        f"{IDLE:,} idle connections": _idle_connections,
    }
    for title, situation in situations.items():
        rounds = {}
        for name, load in loads.items():
            with contextlib.ExitStack() as stack:
                sockets = [stack.enter_context(load.connect(n)) for n in range(SCENARIO.users)]
                clients = [users.Client(sock) for sock in sockets]
                users.play(clients, load.scripts, SCENARIO.in_flight)
                stack.enter_context(situation(load))
                rounds[name] = [_percentiles_us(load, clients) for _ in range(options.rounds)]
        for label, percent in (("median", 50), ("p99", 99)):
            samples = {name: [one[percent - 1] for one in each] for name, each in rounds.items()}
            medians = {name: statistics.median(each) for name, each in samples.items()}
            yield Row(f"{title}, {label}", "µs", medians, samples)


def _percentiles_us(load: Load, clients: list[users.Client]) -> list[float]:
    """Sends the requests of one round."""
    for client in clients:
        client.sock.setsockopt(socket.SOL_SOCKET, SO_TIMESTAMPNS, 1)
    free = deque(zip(clients, load.scripts, strict=True))
    busy = {}
    times_us = []
    due = time.time()
    while len(times_us) < REQUESTS:
        may_send = free and len(times_us) + len(busy) < REQUESTS
        wait_s = max(0, due - time.time()) if may_send else TIMEOUT_S
        readable, _, _ = select.select(busy, [], [], wait_s)
        if not readable and not may_send:
            raise NotMeasuredError(f"no response for {TIMEOUT_S} s")

        for sock in readable:
            client, script, exchange, sent_at = busy.pop(sock)
            times_us.append((_arrived_at(sock) - sent_at) * 1e6)
            users.check_response(client, exchange)
            free.append((client, script))

        if may_send and time.time() >= due:
            client, script = free.popleft()
            exchange = random.choice(script)
            busy[client.sock] = client, script, exchange, time.time()
            client.sock.sendall(exchange.head)
            due += random.expovariate(RATE_PER_S)
    return statistics.quantiles(times_us, n=100)


def _arrived_at(sock: socket.socket) -> float:
    """When the kernel received the waiting data. This process may notice it much later."""
    _, stamps, _, _ = socket.socket.recvmsg(sock, 1, 64, socket.MSG_PEEK)  # below TLS
    if not stamps:
        return time.time()
    seconds, nanoseconds = struct.unpack("ll", stamps[0][2])
    return seconds + nanoseconds / 1e9


@contextlib.contextmanager
def _idle_connections(load: Load) -> Iterator[None]:
    closed = select.poll()
    with contextlib.ExitStack() as stack:
        for number in range(IDLE):
            sock = stack.enter_context(load.connect(FIRST_OTHER + number))
            get(sock, "/")
            closed.register(sock, select.POLLRDHUP)
        yield
        if closed.poll(0):
            raise NotMeasuredError("the proxy has closed idle connections; try fewer --rounds")


@contextlib.contextmanager
def _in_background(work: Callable[[Load], None], load: Load) -> Iterator[None]:
    """Runs `work` in a process that leaves the core to the measured clients and the backends."""

    def run() -> None:
        die_with_parent()
        os.sched_setscheduler(0, os.SCHED_IDLE, os.sched_param(0))
        # With autogroups, that priority counts only within a session: see sched(7).
        os.setsid()
        with contextlib.suppress(OSError):
            Path("/proc/self/autogroup").write_text("19")
        work(load)

    process = multiprocessing.get_context("fork").Process(target=run)
    process.start()
    try:
        yield
        if not process.is_alive():
            raise NotMeasuredError("the load in the background has failed")
    finally:
        process.kill()
        process.join()


def _every(interval_s: float) -> Iterator[None]:
    while True:
        due = time.monotonic() + interval_s
        yield
        time.sleep(max(0, due - time.monotonic()))


def _download(load: Load) -> None:
    sock = load.connect(FIRST_OTHER)
    for _ in _every(1 / DOWNLOADS_PER_S):
        _, body = get(sock, "/large")
        assert body == users.LARGE_BODY


def _shake_hands(load: Load) -> None:
    async def burst() -> None:
        opening = (load.open_stream(FIRST_OTHER + number) for number in range(HANDSHAKES))
        for writer in await asyncio.gather(*opening):
            writer.transport.abort()

    for _ in _every(1.0):
        asyncio.run(burst())
