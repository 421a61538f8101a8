"""One measured run: sends queries to a name server, and returns its CPU time for each answer in µs."""

import json
import re
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path

from tests.lab.bench.machine import NotMeasuredError, cpu_seconds


def _measured(pids: Sequence[int], command: Sequence[str]) -> tuple[str, float]:
    """The output of `command`, and the CPU time that `pids` used meanwhile."""
    before = cpu_seconds(pids)
    done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=120)
    if done.returncode != 0:
        raise NotMeasuredError(
            f"{Path(command[0]).name} failed: {(done.stderr or done.stdout).strip()[-200:]}"
        )
    return done.stdout, cpu_seconds(pids) - before


def _each_us(spent_s: float, answered: int) -> float:
    if answered == 0:
        raise NotMeasuredError("nothing was answered")
    return spent_s / answered * 1e6


def dnsperf(
    pids: Sequence[int],
    port: int,
    queries: Path,
    seconds: float,
    *options: str,
    in_flight: int = 500,
) -> float:
    """dnsperf with a file of queries; every answer must be NOERROR."""
    command = [
        "dnsperf",
        "-s",
        "127.0.0.1",
        "-p",
        str(port),
        "-d",
        str(queries),
        "-l",
        str(seconds),
        "-c",
        "10",
    ]
    output, spent = _measured(pids, [*command, *options, "-q", str(in_flight)])
    completed = re.search(r"Queries completed:\s+(\d+)", output)
    codes = re.search(r"Response codes:\s+(.*)", output)
    if (
        completed is None
        or codes is None
        or not re.fullmatch(r"NOERROR \d+ \(100\.00%\)", codes[1].strip())
    ):
        raise NotMeasuredError(
            f"answers were not all NOERROR: {codes[1].strip() if codes else output[-200:]}"
        )
    return _each_us(spent, int(completed[1]))


def resolvers(pids: Sequence[int], port: int, packets: Path, seconds: float) -> float:
    """dns_load with a file of packets; every answer must be NOERROR and carry the client subnet it was asked with."""
    script = str(Path(__file__).with_name("dns_load.py"))
    output, spent = _measured(
        pids, [sys.executable, script, "run", str(packets), str(port), str(seconds)]
    )
    counts = json.loads(output)
    if counts["rcode_not_0"] or counts["without_ecs"]:
        raise NotMeasuredError(f"wrong answers: {counts}")
    return _each_us(spent, counts["answered"])
