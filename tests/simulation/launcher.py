"""Turns a process into the parent of simulations, each of which runs in a fork of it."""

import gc
import importlib
import os
import pickle
import sys
import tempfile
import traceback
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path

from tests.simulation import event_loop, quick_dataclasses


class SimulationCrashed(Exception):
    """A simulation has ended without a result, and has printed the reason."""


def load_simulator() -> None:
    """Replace the clock and the network of this process, and then import gslb."""
    if os.environ.get("PYTHONHASHSEED") != "0":  # it determines the order of sets of strings
        command = [sys.executable, *sys.orig_argv[1:]]
        os.execve(sys.executable, command, os.environ | {"PYTHONHASHSEED": "0"})  # noqa: S606 - this program
    sys.dont_write_bytecode = False  # compiling gslb takes longer than most simulated tests
    # For good, also in the forks: finalizers would run at times that depend on more than the seed.
    gc.disable()
    gc.collect = lambda: 0  # each worker calls it once, and would copy the parent's memory
    event_loop.install()
    quick_dataclasses.install()
    importlib.import_module("tests.simulation.cluster").prepare()
    importlib.import_module("tests.simulation.shortcuts").install()
    importlib.import_module("tests.support.proxy.request_phases").enforce_placements()
    importlib.import_module("tests.simulation.warm_up").run()


def run_forked[T](simulation: Callable[[Path], T]) -> T:
    """Call `simulation` with an empty directory in a child process, and return its result."""
    return _fork(simulation)()


def run_all_forked[T](simulations: Iterable[Callable[[Path], T]]) -> Iterator[T]:
    """Run each like `run_forked`, one on each core, and yield the results in their order."""
    running = deque[Callable[[], T]]()
    for simulation in simulations:
        running.append(_fork(simulation))
        if len(running) >= len(os.sched_getaffinity(0)):
            yield running.popleft()()
    yield from (wait() for wait in running)


def _fork[T](simulation: Callable[[Path], T]) -> Callable[[], T]:
    """Start a child process, and return a function that waits for its result."""
    folder = tempfile.TemporaryDirectory(prefix="gslb-simulation-")
    result = Path(folder.name) / "result.pickle"
    sys.stdout.flush()
    pid = os.fork()
    if not pid:
        _run_as_child(simulation, result)

    def wait() -> T:
        with folder:
            os.waitpid(pid, 0)
            if not result.exists():
                raise SimulationCrashed
            return pickle.loads(result.read_bytes())

    return wait


def _run_as_child(simulation: Callable[[Path], object], result: Path) -> None:
    try:
        result.write_bytes(pickle.dumps(simulation(result.parent)))
    except BaseException:  # noqa: BLE001 - the child must never return
        traceback.print_exc()
    finally:
        os._exit(0)  # killed processes must not run their `finally` clauses
