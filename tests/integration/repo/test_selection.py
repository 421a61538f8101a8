"""`make test` can't use an outside program, and `make test-all` says what it skips (tests/support/selection.py)."""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.needs import BASIC_PROGRAMS

ROOT = Path(__file__).resolve().parents[3]
SAMPLE = """
import shutil, subprocess, pytest
AT_IMPORT = shutil.which("nginx")

def test_unmarked():
    assert (AT_IMPORT, shutil.which("nginx")) == (None, None)
    assert subprocess.run(["sh", "-c", "nginx"]).returncode == 127

@pytest.mark.needs("nginx")
def test_installed():
    assert subprocess.run(["nginx"]).returncode == 42

@pytest.mark.long
@pytest.mark.needs("knotd")
def test_missing():
    pass

@pytest.mark.slow
@pytest.mark.rule
def test_slow():
    test_unmarked()
"""
# The sample must not find this machine's programs in /usr/sbin.
CONFTEST = "import os, tests.support.needs as needs\nneeds.FULL_PATH = os.environ['PATH']\n"
WAYS = pytest.mark.parametrize(
    "options", [(), ("-p", "xdist.plugin", "-n", "1")], ids=["alone", "xdist"]
)


@pytest.fixture
def run(tmp_path):
    """Runs the sample on a machine that has nginx, but no Knot; returns the output."""
    (tmp_path / "test_sample.py").write_text(SAMPLE)
    (tmp_path / "conftest.py").write_text(CONFTEST)
    (tmp_path / "pytest.ini").write_text("[pytest]\nmarkers =\n  needs\n  slow\n  rule\n  long\n")
    (tmp_path / "nginx").write_text("#!/bin/sh\nexit 42\n")
    (tmp_path / "nginx").chmod(0o755)
    environment = os.environ | {
        "PATH": f"{tmp_path}:{os.environ['PATH']}",
        "PYTHONPATH": str(ROOT),
        "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1",
    }

    def run(*options: str) -> str:
        command = [sys.executable, "-m", "pytest", "-q", "-p", "tests.support.selection", *options]
        done = subprocess.run(
            command, cwd=tmp_path, env=environment, capture_output=True, text=True, check=False
        )
        return done.stdout

    return run


@pytest.mark.slow
@WAYS
def test_the_basic_set_announces_the_others_before_it_runs(run, options):
    assert re.search(
        r"(?s)\n3 more tests .*`make test-all`.*100%.*\n1 passed", run("--basic", *options)
    )


def test_the_scenario_of_a_rule_can_join_the_basic_set(run):
    assert run("--basic", "--rules").splitlines()[-1].startswith("2 passed, 2 deselected")


def test_long_tests_can_be_left_out(run):
    assert run("--no-long").splitlines()[-1].startswith("3 passed, 1 deselected")


@pytest.mark.slow
@WAYS
def test_what_is_missing_is_skipped_and_listed(run, options):
    *_, count, install, closing = run(*options).splitlines()
    assert count.split() == ["1", "need", "knotd"]
    assert install.endswith("apt-get install knot")
    assert closing.startswith("3 passed, 1 skipped")


def test_in_ci_a_missing_program_is_a_failure(run):
    output = run("--require-programs")
    assert "not installed: knotd" in output
    assert output.splitlines()[-1].startswith("3 passed, 1 error")


def test_no_test_looks_for_programs_or_root_by_itself():
    """It would be skipped silently, even in CI, or get around the PATH. It must say `@pytest.mark.needs(...)`."""
    own_way = re.compile(
        r"skipif\(.*(which|geteuid)\(|[\"':]/(?:usr/s?bin|sbin)\b(?!/env)|[\"']/bin/([\w-]+)"
    )
    matches = [
        f"{path.relative_to(ROOT)}: {match[0]}"
        for pattern in (
            "**/test_*.py",
            "**/conftest.py",
            "support/**/*.py",
            "unit/**/*.py",
            "integration/**/*.py",
            "e2e/**/*.py",
            "simulation/*.py",
            "lab/*.py",
        )
        for path in (ROOT / "tests").glob(pattern)
        # systemd_hosts.py sets the PATH inside its containers.
        if path.name not in {"test_selection.py", "needs.py", "systemd_hosts.py"}
        for match in own_way.finditer(path.read_text())
        if match[2] not in {*BASIC_PROGRAMS, "kill"}  # a line of a systemd unit
    ]
    assert matches == []
