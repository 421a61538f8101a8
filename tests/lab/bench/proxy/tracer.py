"""Runs a Python program whose processes count their calls and bytecode instructions on demand.

    python -P tracer.py PROGRAM ARGUMENT...

A process counts from the signal START to the signal STOP. It confirms each with a file in the directory in which the
program was started: `PID.started`, and `PID.json` with the calls and the instructions of each function.
"""

import json
import os
import runpy
import signal
import sys
from collections import defaultdict
from pathlib import Path
from types import FrameType
from typing import Any

START, STOP = signal.SIGVTALRM, signal.SIGPROF  # gslb uses neither
# Left out, with all that they call: they run by the clock, so a slow machine has more of them for each request.
PERIODIC = "Proxy._sweep", "Sweeper._resume"


class Function:
    """The counts of one function."""

    def __init__(self) -> None:
        self.calls = 0
        self.instructions = 0

    def trace(self, _frame: FrameType, event: str, _argument: object) -> Any:
        if event == "opcode":
            self.instructions += 1
        return self.trace


def main() -> None:
    folder = Path.cwd()
    functions: dict[str, Function] = defaultdict(Function)
    is_periodic = False

    def trace_periodic(_frame: FrameType, event: str, _argument: object) -> Any:
        nonlocal is_periodic
        is_periodic = event != "return"
        return trace_periodic

    def trace_call(frame: FrameType, _event: str, _argument: object) -> Any:
        if is_periodic:
            return None
        if frame.f_code.co_qualname in PERIODIC:
            return trace_periodic
        function = functions[f"{frame.f_globals.get('__name__')}:{frame.f_code.co_qualname}"]
        function.calls += 1
        # `f_trace_opcodes` has no effect on a frame without a trace function.
        frame.f_trace = function.trace
        frame.f_trace_lines = False
        frame.f_trace_opcodes = True
        return function.trace

    def start(_number: int, _frame: FrameType | None) -> None:
        (folder / f"{os.getpid()}.started").touch()
        sys.settrace(trace_call)

    def stop(_number: int, _frame: FrameType | None) -> None:
        sys.settrace(None)
        partial = folder / f"{os.getpid()}.partial"
        partial.write_text(json.dumps(functions, default=vars))
        partial.rename(partial.with_suffix(".json"))

    signal.signal(START, start)
    signal.signal(STOP, stop)
    del sys.argv[0]
    runpy.run_path(sys.argv[0], run_name="__main__")


if __name__ == "__main__":
    main()
