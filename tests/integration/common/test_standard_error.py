"""The standard error of a node's processes: it never blocks, and a working reader gets all lines."""

import contextlib
import os
import re
import subprocess
import sys
import textwrap
from collections import Counter

import pytest

from gslb.common import standard_error
from tests.support.clusters.sandbox import until
from tests.support.hosts.unread_output import UnreadOutput

PRELUDE = """
import logging, os, sys, threading, warnings
from gslb.common import log_writer, logs, standard_error
standard_error.install()
logs.install(logs.NodeLog())
log = logging.getLogger("gslb.test")
"""
PATIENT = "log_writer.CLOSE_S = 60\n"  # the machine may be busy


@contextlib.contextmanager
def started(code, stderr):
    """Runs a program, which prints a line to say that it has got this far."""
    command = [sys.executable, "-c", PRELUDE + textwrap.dedent(code)]
    pipe = subprocess.PIPE
    with subprocess.Popen(command, stdin=pipe, stdout=pipe, stderr=stderr) as process:
        os.set_blocking(process.stdout.fileno(), False)
        try:
            yield process
        finally:
            process.kill()


def wait_for_line(process):
    until(lambda: bool(process.stdout.readline()), 10, "the program has not waited for its log")


def read_to_end(process, output):
    until(lambda: output.read() is not None and process.poll() is not None, 30, "the exit")
    return output.read()


@pytest.mark.parametrize("kind", ["pipe", "socket", "terminal"])
@pytest.mark.slow
def test_a_blocked_output_costs_lines_which_are_counted_and_reported(kind):
    count = 2 * standard_error.PENDING_BYTES_MAX // 1000
    code = f"""
        for number in range({count}):
            log.error("%d %s", number, "x" * 1000)
        print(flush=True)
        input()
    """
    with UnreadOutput(kind) as output:
        output.fill()
        with started(code, output.writer) as process:
            wait_for_line(process)
            assert os.get_blocking(output.writer.fileno())  # other programs may share it
            until(lambda: re.search(r"were dropped.*\n", output.read()), 10, "the report")

        *lines, report = output.read().splitlines()
    assert [int(line.split()[3]) for line in lines] == list(range(len(lines)))
    assert f" {count - len(lines)} lines of this log were dropped" in report


def test_a_reader_that_pauses_during_the_failure_of_5000_servers_loses_nothing():
    code = """
        for number in range(5000):
            log.error("%d %s", number, "x" * 300)
        print(flush=True)
    """
    with UnreadOutput("pipe") as output:
        output.fill()
        with started(PATIENT + textwrap.dedent(code), output.writer) as process:
            wait_for_line(process)
            lines = read_to_end(process, output).splitlines()
    assert [int(line.split()[3]) for line in lines] == list(range(5000))


CRASH = """
warnings.warn("a warning")
thread = threading.Thread(target=lambda: 1 / 0)
thread.start()
thread.join()
raise KeyError("the end")
"""


def test_a_process_that_crashes_exits_although_its_output_is_blocked():
    with UnreadOutput("pipe") as output:
        output.fill()
        with started(CRASH, output.writer) as process:
            until(lambda: process.poll() == 1, 10, "the exit")


def test_the_last_lines_of_a_process_that_crashes_are_written():
    with UnreadOutput("pipe") as output, started(PATIENT + CRASH, output.writer) as process:
        text = read_to_end(process, output)
    assert "a warning" in text
    assert "ZeroDivisionError" in text
    assert text.endswith("KeyError: 'the end'\n")


@pytest.mark.parametrize("kind", ["pipe", "socket"])
def test_long_lines_of_forked_processes_are_neither_torn_nor_repeated(kind):
    code = """
        print("before the fork", file=sys.stderr)
        for letter in "abc":
            if standard_error.fork() == 0:
                for _ in range(20):
                    print(letter * 50_000, file=sys.stderr)
                    print(letter, letter, file=sys.stderr)
                print(flush=True)
                sys.exit()
        for _ in "abc":
            os.wait()
    """
    with UnreadOutput(kind) as output:
        output.fill()
        with started(PATIENT + textwrap.dedent(code), output.writer) as process:
            for _ in "abc":
                wait_for_line(process)
            lines = Counter(read_to_end(process, output).splitlines())
    wanted = [line for letter in "abc" for line in (letter * 50_000, f"{letter} {letter}")]
    assert lines == Counter(["before the fork", *wanted * 20])


def test_a_child_can_log_although_the_thread_of_its_parent_had_every_lock():
    code = """
        has_locks, has_forked = threading.Event(), threading.Event()

        def stop_in_report(frame, event, _argument):
            if event == "call" and frame.f_code is log_writer.LogWriter.put.__code__:
                has_locks.set()
                has_forked.wait()

        threading.setprofile(stop_in_report)
        for _ in range(3):
            print("x" * standard_error.PENDING_BYTES_MAX, file=sys.stderr)
        print(flush=True)
        has_locks.wait()
        if standard_error.fork() == 0:
            log.error("from the child")
            sys.exit()
        os.wait()
        has_forked.set()
    """
    with UnreadOutput("socket") as output:
        output.fill()
        with started(PATIENT + textwrap.dedent(code), output.writer) as process:
            wait_for_line(process)
            *_, child, parent = read_to_end(process, output).splitlines()
    assert child.endswith("from the child")
    assert "2 lines of this log were dropped" in parent


@pytest.mark.parametrize("other_threads", [0, 1])
def test_a_fork_warns_only_about_other_threads_than_that_of_the_log(other_threads):
    code = f"""
        warnings.simplefilter("always")
        log.error("this starts the thread")
        for _ in range({other_threads}):
            threading.Thread(target=threading.Event().wait, daemon=True).start()
        if standard_error.fork():
            os.wait()
    """
    program = PATIENT + textwrap.dedent(code)
    with UnreadOutput("pipe") as output, started(program, output.writer) as process:
        has_warned = "multi-threaded" in read_to_end(process, output)
    assert has_warned == (other_threads > 0)


def test_a_host_without_room_for_a_thread_still_gets_the_line():
    code = """
        threading.stack_size(1 << 60)
        log.error("no thread")
    """
    with UnreadOutput("pipe") as output, started(code, output.writer) as process:
        assert read_to_end(process, output).endswith("no thread\n")
