"""An event loop that never waits, and the replacements for what makes a run unrepeatable."""

import asyncio
import contextvars
import heapq
import itertools
import os
import random
import select
import selectors
import socket
import sys
import time
import weakref
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from typing import Any

from tests.simulation.network import FIRST_DESCRIPTOR, SimulatedPoll, SimulatedSocket, network
from tests.simulation.processes import Process, clock, current_process

TURN_S = 1e-6  # each turn of the loop takes this long, so that a busy loop can't stop the clock

_counters: dict[type, Iterator[int]] = {}  # see `hash_by_creation`


class _Handle(asyncio.Handle):
    """Leaves out the bookkeeping for asyncio's debug mode. Timers are of this class, too."""

    __slots__ = ("_when",)
    _repr = _source_traceback = None

    def __init__(
        self,
        callback: Callable[..., object],
        args: tuple[object, ...],
        loop: SimulatedLoop,
        context: contextvars.Context | None,
    ) -> None:
        self._callback = callback
        self._args = args
        self._loop = loop
        self._context = contextvars.copy_context() if context is None else context
        self._cancelled = False

    def cancel(self) -> None:
        self._cancelled = True
        self._callback = self._args = None

    def when(self) -> float:
        return self._when


def _may_run(handle: asyncio.Handle) -> bool:
    process = handle._context.get(current_process)
    return process is None or process.is_running


def _descriptor_of(file: Any) -> int:
    """Raises ValueError for a closed socket, as asyncio does."""
    return file if type(file) is int and file >= 0 else selectors._fileobj_to_fd(file)


class SimulatedLoop(asyncio.SelectorEventLoop):
    """Runs on the virtual clock, and does the work of threads at once.

    Attributes:
        is_in_turn: Whether a simulated program is running, rather than the test that drives it.
        is_in_thread: Whether it is doing the work of a thread.
        owners: The process of each task.
    """

    def __init__(self) -> None:
        # These replace the selector, which stays empty.
        self._readers: dict[int, _Handle] = {}
        self._writers: dict[int, _Handle] = {}
        self._real_readers = select.epoll()
        super().__init__(selectors.SelectSelector())
        self.is_in_turn = False
        self.is_in_thread = False
        # A heap of tuples is faster than asyncio's, and keeps the order of simultaneous timers.
        self._timers: list[tuple[float, int, _Handle]] = []
        self._timer_numbers = itertools.count()
        self.time = clock.monotonic
        self.get_debug = bool  # returns False, and each future asks
        self.create_future = partial(asyncio.Future, loop=self)
        self.owners = weakref.WeakKeyDictionary[asyncio.Task[Any], Process | None]()

    def create_task(self, coro: Any, **options: Any) -> asyncio.Task[Any]:
        task = asyncio.Task(coro, loop=self, **options)
        context = options.get("context")
        process = current_process.get() if context is None else context.get(current_process)
        self.owners[task] = process
        return task

    def call_soon(
        self,
        callback: Callable[..., object],
        *args: object,
        context: contextvars.Context | None = None,
    ) -> asyncio.Handle:
        handle = _Handle(callback, args, self, context)
        self._ready.append(handle)
        return handle

    def call_later(
        self,
        delay: float,
        callback: Callable[..., object],
        *args: object,
        context: contextvars.Context | None = None,
    ) -> asyncio.Handle:
        timer = _Handle(callback, args, self, context)
        timer._when = when = clock.monotonic() + delay
        heapq.heappush(self._timers, (when, next(self._timer_numbers), timer))
        return timer

    def call_at(
        self,
        when: float,
        callback: Callable[..., object],
        *args: object,
        context: contextvars.Context | None = None,
    ) -> asyncio.Handle:
        timer = _Handle(callback, args, self, context)
        timer._when = when
        heapq.heappush(self._timers, (when, next(self._timer_numbers), timer))
        return timer

    def _add_reader(
        self,
        file: Any,
        callback: Callable[..., object],
        *args: object,
        context: contextvars.Context | None = None,
    ) -> asyncio.Handle:
        descriptor = _descriptor_of(file)
        if descriptor in self._readers:
            self._readers[descriptor].cancel()
        elif descriptor < FIRST_DESCRIPTOR:
            self._real_readers.register(descriptor, select.EPOLLIN)
        reader = self._readers[descriptor] = _Handle(callback, args, self, context)
        return reader

    def _remove_reader(self, file: Any) -> bool:
        descriptor = _descriptor_of(file)
        if descriptor not in self._readers:
            return False
        self._readers.pop(descriptor).cancel()
        if descriptor < FIRST_DESCRIPTOR:
            self._real_readers.unregister(descriptor)
        return True

    def _add_writer(
        self,
        file: Any,
        callback: Callable[..., object],
        *args: object,
        context: contextvars.Context | None = None,
    ) -> asyncio.Handle:
        self._remove_writer(file)
        writer = self._writers[_descriptor_of(file)] = _Handle(callback, args, self, context)
        return writer

    def _remove_writer(self, file: Any) -> bool:
        writer = self._writers.pop(_descriptor_of(file), None)
        if writer is not None:
            writer.cancel()
        return writer is not None

    def _queue_ready_sockets(self) -> None:
        """Queue the readers and writers of running processes whose sockets are ready."""
        readable = network.readable
        if events := self._real_readers.poll(0):
            readable = readable.union(descriptor for descriptor, _ in events)
        if readable:
            for descriptor in sorted(readable):
                reader = self._readers.get(descriptor)
                if reader is not None and _may_run(reader):
                    self._ready.append(reader)
        if self._writers:
            for descriptor in sorted(self._writers):
                sock = network.sockets.get(descriptor)
                if (sock is None or not sock.is_connecting) and _may_run(self._writers[descriptor]):
                    self._ready.append(self._writers[descriptor])

    def _run_once(self) -> None:
        """Run one turn. If nothing is ready, first move the clock to the next timer."""
        ready = self._ready
        timers = self._timers
        self._queue_ready_sockets()
        if ready:
            clock.elapsed_s += TURN_S
        else:
            while timers[0][2]._cancelled:  # the timer of `run_until` is left at least
                heapq.heappop(timers)
            clock.elapsed_s += TURN_S + max(0.0, timers[0][0] - clock.monotonic())
        now = clock.monotonic()
        while timers and timers[0][0] <= now:
            ready.append(heapq.heappop(timers)[2])

        for _ in range(len(ready)):
            handle = ready.popleft()
            if handle._cancelled:
                continue
            process = handle._context.get(current_process)
            if process is None:
                handle._run()
            elif process.is_running:
                if process.host.callback_s:
                    process.charge_callback()
                handle._run()
            else:
                process.hold(handle)

    def run_until(self, is_done: Callable[[], object], timeout_s: float) -> bool:
        """Run turns until `is_done()` is true or the time is over. Return whether it is true."""
        assert not self.is_in_turn, "a simulated program must not block"
        has_expired = self.create_future()
        timer = self.call_later(timeout_s, has_expired.set_result, None)
        self.is_in_turn = True
        try:
            while not is_done():
                if has_expired.done():
                    return False
                self._run_once()
            return True
        finally:
            self.is_in_turn = False
            timer.cancel()

    def run_in_executor(self, executor: Any, work: Callable[..., Any], *args: Any) -> Any:
        future = self.create_future()

        def run() -> None:
            self.is_in_thread = True
            try:
                future.set_result(work(*args))
            except Exception as error:  # noqa: BLE001 - the caller gets it, as from a thread
                future.set_exception(error)
            finally:
                self.is_in_thread = False

        process = current_process.get()
        is_state_file = executor is not None and executor._thread_name_prefix == "state"
        if is_state_file and process is not None and process.host.write_s:
            self.call_later(process.host.write_s, run)
        else:
            run()
        return future


class InlineThread:
    """Replaces `threading.Thread` in commands: the work is done before `start` returns."""

    def __init__(self, target: Callable[..., None], args: Iterable[Any], **_: object) -> None:
        self.start = partial(target, *args)


def start_loop(seed: int) -> SimulatedLoop:
    """Seed all random numbers, and create the event loop. It runs only in `run_until`."""
    random.seed(seed)
    network.chance.seed(seed)
    _counters.update({cls: itertools.count() for cls in _counters})
    loop = SimulatedLoop()
    asyncio._set_running_loop(loop)
    return loop


def _sleep(duration_s: float) -> None:
    asyncio.get_running_loop().run_until(lambda: False, duration_s)


def install() -> None:
    """Replace the clock, the network and the sources of randomness of this process, for good."""
    assert "gslb" not in sys.modules, "some modules of gslb look up the clock when they are loaded"
    time.monotonic = clock.monotonic
    time.time = clock.time
    time.time_ns = lambda: int(clock.time() * 1e9)
    time.sleep = _sleep
    time.thread_time = lambda: 0.0
    socket.socket = SimulatedSocket
    os.environ["GSLB_DNS_LOOP"] = "python"  # the compiled loop needs real sockets
    os.environ["no_proxy"] = "*"
    select.poll = SimulatedPoll
    _seed_everything_from_random()
    hash_by_creation(asyncio.BaseProtocol)


def _seed_everything_from_random() -> None:
    """After this, `random.seed` also determines `secrets`, `os.urandom` and new generators."""
    os.urandom = random.randbytes
    random._urandom = random.randbytes
    seed = random.Random.seed

    def seed_repeatably(self: random.Random, value: Any = None, version: int = 2) -> None:
        seed(self, random.getrandbits(64) if value is None else value, version)

    random.Random.seed = seed_repeatably


def hash_by_creation(cls: type) -> None:
    """Make the order of these objects in a set independent of their addresses in memory."""
    numbers: dict[int, int] = {}
    _counters[cls] = itertools.count()
    address_of = object.__hash__  # unlike `id`, it doesn't call the audit hook of disks.py

    def create(subclass: type, *_: object, **__: object) -> object:
        instance = object.__new__(subclass)
        numbers[address_of(instance)] = next(_counters[cls])
        return instance

    cls.__new__ = create
    cls.__hash__ = lambda instance: numbers[address_of(instance)]
