"""Runs the failed tests again, alone. `.ci/run` calls this after a failed `make test`.

Tests of real processes, and those that compare CPU times, depend on real time, and eight test processes share two
cores. If at most RERUNS_MAX such tests fail in the full run but pass alone, CI passes and prints their names. Any other
failure fails CI, and so does a run that was interrupted. `make test` itself reruns nothing.
"""

from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path

RERUNS_MAX = 8
TIMED = (
    "tests/chaos/", "tests/e2e/", "tests/io/", "tests/size/", "tests/sessions/", "tests/judge/", "tests/bench/",
    "tests/repo/test_parser_time.py", "tests/repo/test_pattern_time.py",  # they compare CPU times
)  # fmt: skip
CACHE = Path(".pytest_cache/v")
TESTS_FAILED = 1  # pytest's exit status when all tests ran and some failed


def may_rerun(status: int, failed: list[str]) -> bool:
    """Whether all tests ran, and only a few tests of real processes failed."""
    few = 1 <= len(failed) <= RERUNS_MAX
    return status == TESTS_FAILED and few and all("::" in name and name.startswith(TIMED) for name in failed)


def main() -> int:
    """The exit code of the second run; 1 if there is none."""
    try:
        status = json.loads((CACHE / "gslb/exitstatus").read_text())  # tests/conftest.py writes it
        failed = list(json.loads((CACHE / "cache/lastfailed").read_text()))
    except FileNotFoundError:
        return 1
    if not may_rerun(status, failed):
        return 1
    print(f"run again, alone: {' '.join(failed)}", flush=True)
    again = subprocess.run([sys.executable, "-m", "pytest", *failed], check=False)
    print(f"failed in the full run, {'failed' if again.returncode else 'passed'} alone: {' '.join(failed)}", flush=True)
    return again.returncode


if __name__ == "__main__":
    sys.exit(main())
