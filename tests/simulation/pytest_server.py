"""Runs simulated tests for tests/simulated/conftest.py: reads an ID on each line, and prints the result.

Each test gets a forked process with a pytest of its own, so it can use fixtures and plain asserts.
"""

import contextlib
import importlib
import io
import json
import os
import sys
from functools import partial
from pathlib import Path

import pytest

from tests.simulation.launcher import load_simulator, run_forked
from tests.simulation.topology import Topology

LOG_LINES_MAX = 200  # shown when a test fails
# Many tests import these modules of the simulator.
PRELOADED = (
    *("applications", "bundles", "certificate_authority", "config_edits", "disturbance_player"),
    *("helpers", "http_clients", "situations_page"),
)
OPTIONS = (
    *("--config-file", os.devnull, "--rootdir", ".", "--noconftest", "--import-mode=importlib"),
    *("-p", "no:cacheprovider", "-p", "no:logging", "-p", "no:faulthandler"),
    *("-p", "no:junitxml", "-p", "no:unittest", "-p", "no:doctest", "-p", "no:pastebin"),
    *("-p", "no:unraisableexception"),  # it would collect the garbage of killed processes
    *("--disable-plugin-autoload", "--disable-warnings", "--capture=sys", "--tb=short", "-q"),
)


class Fixtures:
    """The pytest plug-in of a simulated test."""

    @pytest.fixture
    def new_cluster(self, tmp_path, monkeypatch):
        """A function that takes the fields of a Topology, and returns a Cluster. Call it once.

        The test fails if a node has crashed or has logged a traceback.
        """
        from tests.simulation.cluster import Cluster  # only after `load_simulator`

        monkeypatch.setenv("COLUMNS", "10000")  # as `wide_terminal` does for the other tests
        clusters = []

        def new_cluster(seed=1, **size):
            clusters.append(Cluster(Topology(**size), tmp_path, seed))
            return clusters[0]

        yield new_cluster
        [cluster] = clusters
        print("\n".join(cluster.trace.log[-LOG_LINES_MAX:]))
        cluster.raise_crashes()
        if cluster.trace.exceptions:
            pytest.fail(cluster.trace.exceptions[0], pytrace=False)


def run_test(test_id: str, folder: Path) -> dict[str, object]:
    arguments = [test_id, "--basetemp", str(folder / "test"), *OPTIONS]
    # Otherwise pytest would list each directory from the root of the file system down to the test.
    arguments += ["--confcutdir", str(Path(test_id.partition("::")[0]).parent)]
    with contextlib.redirect_stdout(io.StringIO()) as output:
        exit_code = pytest.main(arguments, plugins=[Fixtures()])
    return {"passed": exit_code == pytest.ExitCode.OK, "output": output.getvalue()}


def prepare() -> None:
    """Do once what would be the same in each fork."""
    os.environ.pop("PYTEST_ADDOPTS", None)
    load_simulator()
    for module in PRELOADED:
        importlib.import_module(f"tests.simulation.{module}")
    with contextlib.redirect_stdout(io.StringIO()):
        pytest.main([*OPTIONS, "--help"])  # loads its plug-ins


def main() -> None:
    prepare()
    for line in sys.stdin:
        result = run_forked(partial(run_test, line.removesuffix("\n")))
        print(json.dumps(result), flush=True)


if __name__ == "__main__":
    main()
