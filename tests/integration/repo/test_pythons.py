"""The supported versions of Python: their one list, the choice of an interpreter, and the checks of new releases.

Each test has a list of its own, by which the running interpreter is supported or too new. Other interpreters are
scripts that only print their version.
"""

import os
import re
import shutil
import subprocess
import sys
import tomllib
import zipfile
from pathlib import Path

import pytest

from tests.support.repo.pythons import MINOR, copy_scripts

ROOT = Path(__file__).resolve().parents[3]
SUPPORTED = subprocess.check_output(
    [ROOT / "deploy/pythons", "list"], env={"PATH": os.defpath}, text=True
).split()


class Host:
    """An ordinary user's copy of the scripts, with only the interpreters that a test adds."""

    def __init__(self, folder: Path, oldest: int, newest: int) -> None:
        self.folder = folder
        copy_scripts(folder, range(oldest, newest + 1))
        (folder / "bin").mkdir()
        self.add_script("id", "echo 1000")
        programs = "bash sed head tail grep sort dirname mkdir touch rm date uv"
        for program in filter(None, map(shutil.which, programs.split())):
            (folder / "bin" / Path(program).name).symlink_to(program)

    def add_script(self, name: str, text: str) -> None:
        script = self.folder / "bin" / name
        script.unlink(missing_ok=True)  # it may be a link to the real program
        script.write_text(f"#!/bin/sh\n{text}\n")
        script.chmod(0o755)

    def add_real_python(self, name: str) -> None:
        self.add_script(name, f'exec "{sys.executable}" "$@"')

    def run(self, *command: str, **variables: str) -> subprocess.CompletedProcess[str]:
        env = {"PATH": str(self.folder / "bin"), "HOME": str(self.folder), "PIP_NO_INDEX": "1"}
        return subprocess.run(
            command,
            cwd=self.folder,
            env=env | variables,
            capture_output=True,
            text=True,
            check=False,
        )


def test_the_metadata_agrees_with_the_list():
    settings = tomllib.loads((ROOT / "pyproject.toml").read_text())
    oldest, newest = (int(SUPPORTED[index].partition(".")[2]) for index in (0, -1))
    assert [f"3.{minor}" for minor in range(oldest, newest + 1)] == SUPPORTED
    assert settings["project"]["requires-python"] == f">={SUPPORTED[0]}"
    assert settings["tool"]["mypy"]["python_version"] == SUPPORTED[0]
    assert re.search(r"python:(3\.\d+)", (ROOT / "deploy/Dockerfile").read_text())[1] in SUPPORTED


def test_the_documents_name_the_supported_versions():
    ranges_in = re.compile(r"Python (3\.\d+(?: to 3\.\d+| or newer)?)(?!\.?\d)").findall
    named = {
        (path.name, words)
        for path in (*ROOT.glob("*.md"), *ROOT.glob("docs/**/*.md"))
        if path.name != "CHANGELOG.md"  # earlier releases keep their versions
        for words in ranges_in(" ".join(path.read_text().split()))
    }
    expected = " to ".join(dict.fromkeys((SUPPORTED[0], SUPPORTED[-1])))
    assert ("README.md", expected) in named
    assert [(name, words) for name, words in named if words != expected] == []


@pytest.mark.parametrize(
    ("interpreters", "variables", "chosen", "is_supported"),
    [
        ({"python3": "3.11", "python3.13": "3.13"}, {}, "python3", True),
        ({"python3": "3.14", "python3.11": "3.11", "python3.12": "3.12"}, {}, "python3.12", True),
        ({"python3": "3.9", "python3.11": "3.11"}, {}, "python3.11", True),
        # pyenv's command for a version that isn't selected
        ({"python3": "3.14", "python3.13": None, "python3.11": "3.11"}, {}, "python3.11", True),
        ({"python3": "3.14", "python3.10": "3.10"}, {}, "python3", False),
        ({"python3": "3.100"}, {}, "python3", False),
        ({"python3": "3.11", "mine": "3.14"}, {"PYTHON": "mine"}, "mine", False),
        ({"python3": "3.11", "mine": "3.12"}, {"PYTHON": "mine"}, "mine", True),
    ],
)
def test_a_supported_python_is_preferred(tmp_path, interpreters, variables, chosen, is_supported):
    host = Host(tmp_path, 11, 13)
    for name, version in interpreters.items():
        host.add_script(name, f"echo {version}" if version else "exit 127")
    done = host.run("deploy/pythons", "choose", **variables)
    assert (done.returncode, done.stdout) == (0, f"{chosen}\n")
    warning = (
        f"Trying Python {interpreters[chosen]}, although gslb is only tested with 3.11 to 3.13.\n"
    )
    assert done.stderr == ("" if is_supported else warning)


@pytest.mark.parametrize(
    "command", [(".ci/venv", ".venv"), ("deploy/install",), ("deploy/install", "--redis")]
)
def test_an_old_python_is_refused_before_anything_is_created(tmp_path, command):
    host = Host(tmp_path, 11, 13)
    host.add_script("python3", "echo 3.9")
    done = host.run(*command)
    assert done.returncode == 1
    assert "too old. gslb works with Python 3.11 to 3.13" in done.stderr
    assert not (tmp_path / ".venv").exists() and not (tmp_path / ".local").exists()


INSTALLERS = [(".ci/venv", ".venv", "requirements.txt"), ("deploy/install",)]
MISSING_WHEEL = f"no-wheel==1 --hash=sha256:{'0' * 64}\n"
PIP_ERROR = "No matching distribution found for no-wheel"


@pytest.mark.slow
@pytest.mark.parametrize("command", INSTALLERS)
def test_a_failure_with_a_newer_python_says_which_versions_work(tmp_path, command):
    host = Host(tmp_path, MINOR - 2, MINOR - 1)
    host.add_real_python("python3")
    (tmp_path / "requirements.txt").write_text(MISSING_WHEEL)
    done = host.run(*command)
    assert done.returncode == 1
    assert f"gslb works with Python 3.{MINOR - 2} to 3.{MINOR - 1}" in done.stderr
    assert f"PYTHON=/path/to/python3.{MINOR - 1}" in done.stderr
    assert PIP_ERROR not in done.stdout + done.stderr
    assert PIP_ERROR in (tmp_path / re.search(r"details: (.*?)\)", done.stderr)[1]).read_text()
    assert not (tmp_path / ".local/bin/gslb").is_symlink()

    # The next attempt uses the interpreter that the user names, and not the one that has failed.
    assert "missing or too old" in host.run(*command, PYTHON="id").stderr


@pytest.mark.slow
@pytest.mark.parametrize("command", INSTALLERS)
def test_an_installer_passes_over_a_newer_python_and_shows_other_failures(tmp_path, command):
    host = Host(tmp_path, MINOR, MINOR)
    host.add_script("python3", f"echo 3.{MINOR + 1}")
    host.add_real_python(f"python3.{MINOR}")
    (tmp_path / "requirements.txt").write_text(MISSING_WHEEL)
    done = host.run(*command)
    assert done.returncode == 1
    assert PIP_ERROR in done.stderr and "gslb works with" not in done.stderr


X86, ARM = "manylinux_2_28_x86_64", "manylinux_2_28_aarch64"


@pytest.mark.needs("uv")
@pytest.mark.parametrize(
    ("tags", "marker", "missing"),
    [
        (["py3-none-any"], "", []),
        ([f"cp311-abi3-{X86}", f"cp311-abi3-{ARM}"], "", []),
        ([f"cp311-abi3-{X86}"], "", ["3.11 on aarch64", "3.12 on aarch64"]),
        ([f"cp311-cp311-{X86}.{ARM}"], "", ["3.12 on x86_64", "3.12 on aarch64"]),
        ([f"cp311-cp311-{X86}.{ARM}"], "; python_full_version < '3.12'", []),
        (
            ["cp311-abi3-manylinux_2_34_x86_64", f"cp311-abi3-{ARM}"],
            "",
            ["3.11 on x86_64", "3.12 on x86_64"],
        ),
    ],
)
def test_a_lock_needs_a_wheel_for_each_python_and_machine(tmp_path, tags, marker, missing):
    host = Host(tmp_path, 11, 12)
    host.add_real_python("python3")
    for tag in tags:
        with zipfile.ZipFile(tmp_path / f"sample-1-{tag}.whl", "w") as wheel:
            metadata = "Metadata-Version: 2.1\nName: sample\nVersion: 1\n"
            wheel.writestr("sample-1.dist-info/METADATA", metadata)
    (tmp_path / "lock.txt").write_text(f"--no-index\n--find-links .\nsample==1 {marker}\n")
    done = host.run(".ci/check-wheels", "lock.txt", UV_OFFLINE="1")
    assert re.findall(r"lock.txt can't be installed with Python (.*)\.", done.stderr) == missing
    assert done.returncode == bool(missing)


def test_make_lock_checks_each_file_that_it_writes():
    planned = subprocess.check_output(["make", "--dry-run", "lock"], cwd=ROOT, text=True)
    patterns = planned.partition(".ci/check-wheels")[2].split()
    written = re.findall(r"--output-file (\S+)", planned)
    assert written
    assert [name for name in written if not any(map(Path(name).match, patterns))] == []


@pytest.mark.needs("uv")
@pytest.mark.parametrize(("newest", "status"), [(13, 1), (99, 0)])
def test_the_release_of_a_newer_python_is_noticed(tmp_path, newest, status):
    done = Host(tmp_path, 11, newest).run(".ci/check-python-release")
    assert done.returncode == status
    assert ("has been released" in done.stderr) == bool(status)


@pytest.mark.parametrize(
    ("releases", "status"), [("3.14.0 3.13.9", 1), ("3.14.0rc1 3.13.9 3.9.25", 0), ("", 1)]
)
def test_only_a_final_release_counts_and_an_empty_list_fails(tmp_path, releases, status):
    host = Host(tmp_path, 11, 13)
    lines = [
        f"echo 'cpython-{one}-linux-x86_64-gnu <download available>'" for one in releases.split()
    ]
    host.add_script("uv", "\n".join(lines))
    assert host.run(".ci/check-python-release").returncode == status
