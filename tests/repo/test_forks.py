"""`pytest --forks` runs each test once, and no failure gets lost."""

import os
import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
TESTS = """
import os, pathlib, pytest, warnings

@pytest.fixture(scope="module")
def shared():
    yield
    with open("ends", "a") as file:
        file.write(__name__ + " ")

def test_passes(shared):
    warnings.warn("a word of " + __name__)

def test_fails(shared):
    print("printed by", __name__)
    assert 1 == 2
"""


def run(folder, files):
    for name, text in files.items():
        (folder / f"test_{name}.py").write_text(text)
    environment = os.environ | {"PYTHONPATH": str(ROOT), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    words = [sys.executable, "-m", "pytest", "-p", "tests.support.forks", "--forks", "2", f"--basetemp={folder}/tmp"]
    return subprocess.run(words, cwd=folder, env=environment, capture_output=True, text=True, check=False)


def test_results_output_and_warnings_of_all_files_are_shown(tmp_path):
    done = run(tmp_path, dict.fromkeys("abc", TESTS))
    assert done.returncode == 1
    assert "3 failed, 3 passed, 3 warnings" in done.stdout.splitlines()[-1]
    for name in "abc":
        assert done.stdout.count(f"printed by test_{name}\n") == done.stdout.count(f"a word of test_{name}\n") == 1
    assert sorted((tmp_path / "ends").read_text().split()) == ["test_a", "test_b", "test_c"]


def test_a_fork_that_dies_fails_the_run(tmp_path):
    done = run(tmp_path, {"a": "def test_passes(): pass", "b": "import os\ndef test_dies(): os._exit(0)"})
    assert done.returncode == 2
    assert "1 tests have no result: ['test_b.py::test_dies']" in done.stdout
