"""The two commands on a fresh machine, as far as they can be looked at from inside one that is set up."""

import os
import re
import shutil
import subprocess
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[3]
SCRIPTS = [
    ".ci/run",
    ".ci/apt",
    ".ci/venv",
    ".ci/dist",
    ".ci/check-wheels",
    ".ci/check-python-release",
]


def run(*command: str, **environment: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        command,
        cwd=ROOT,
        # the tests themselves run under make, which speaks to the makes below it through these
        env={
            key: value for key, value in os.environ.items() if key not in {"MAKEFLAGS", "MAKELEVEL"}
        }
        | environment,
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        check=False,
        timeout=30,
    )


@pytest.mark.parametrize("folder", [".", "tests/lab"])
def test_every_target_is_listed_and_phony_and_can_be_made(folder: str) -> None:
    makefile = (ROOT / folder / "Makefile").read_text()
    targets = set(re.findall(r"^([a-z-]+):", makefile, re.MULTILINE))
    phony = re.search(r"^\.PHONY: (.*)$", makefile, re.MULTILINE)[1].split()
    listing = run("make", "--no-print-directory", "-C", folder).stdout

    assert {line.split()[0] for line in listing.splitlines()} == targets
    assert set(phony) - {".cache/uv"} == {*targets, ".venv"}
    assert run("make", "--dry-run", "-C", folder, *targets).returncode == 0


def test_the_demo_needs_no_test_tools() -> None:
    planned = run("make", "-n", "-W", "pyproject.toml", "demo").stdout
    assert ".ci/venv .venv requirements-demo.txt" in planned
    assert "requirements-dev.txt" not in planned


@pytest.mark.parametrize("target", ["demo", "test"])
def test_the_demo_and_the_tests_install_nothing_outside_venv(target: str) -> None:
    planned = run("make", "--dry-run", "--always-make", target).stdout
    assert ".ci/venv .venv" in planned
    assert ".cache" not in planned
    assert ".ci/apt" not in planned


@pytest.mark.parametrize("script", SCRIPTS)
def test_a_script_parses_and_may_be_run(script: str) -> None:
    assert os.access(ROOT / script, os.X_OK)
    assert run("bash", "-n", script).returncode == 0


def run_ci(folder: Path, failing: str) -> subprocess.CompletedProcess[str]:
    """Runs .ci/run with a `make` that prints its arguments, and fails for one target."""
    scripts = {
        ".ci/run": (ROOT / ".ci/run").read_text(),
        ".ci/apt": "#!/bin/sh\n",
        "make": f'#!/bin/sh\n[ "$1" != -C ] || shift 2\necho "$@"\n[ "$1" != {failing} ]\n',
    }
    (folder / ".ci").mkdir()
    for name, text in scripts.items():
        (folder / name).write_text(text)
        (folder / name).chmod(0o755)
    return run(str(folder / ".ci/run"), PATH=f"{folder}:{os.defpath}")


@pytest.mark.parametrize("target", ["lint", "drill-report", "soak", "test-all"])
def test_ci_ends_with_the_check_that_fails(tmp_path: Path, target: str) -> None:
    done = run_ci(tmp_path, failing=target)
    assert done.returncode == 1
    assert done.stdout.splitlines()[-1].startswith(target)


def test_apt_does_nothing_where_every_command_is_there() -> None:
    done = run(".ci/apt", "bash:bash", "make:make")
    assert (done.returncode, done.stdout, done.stderr) == (0, "", "")


def test_apt_says_what_to_install_where_it_may_not(tmp_path: Path) -> None:
    """Without apt-get on the PATH nothing can be installed: the message names the package, and the run fails."""
    for tool in ("bash", "env", "dirname"):
        (tmp_path / tool).symlink_to(shutil.which(tool) or tool)
    done = run(
        "/usr/bin/env", "bash", ".ci/apt", "no-such-command-here:some-package", PATH=str(tmp_path)
    )
    assert done.returncode == 1
    assert "install them first (Debian: apt-get install some-package)" in done.stderr


def test_venv_leaves_a_working_environment_alone(tmp_path: Path) -> None:
    bin_ = tmp_path / "venv/bin"
    bin_.mkdir(parents=True)
    (bin_ / "python").write_text("#!/bin/sh\nexit 0\n")
    (bin_ / "python").chmod(0o755)
    assert run(".ci/venv", str(tmp_path / "venv"), PYTHON="/nonexistent").returncode == 0
