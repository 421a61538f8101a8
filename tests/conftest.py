"""Settings for all tests.

Hypothesis has no deadline, as slow runs only show a busy machine. It tries 30 examples per property instead of 100, and
others in each run: that takes half a minute less. `make guards` must find each fault in one run, and tries 80.
"""

import gc
import os
import socket
import subprocess
import sys
from pathlib import Path

import pytest
from hypothesis import Phase, settings

ROOT = Path(__file__).parent

gc.disable()  # during collection, which frees nothing

settings.register_profile("gslb", deadline=None, max_examples=30)
settings.register_profile("guards", deadline=None, max_examples=80, phases=[Phase.explicit, Phase.generate])
settings.load_profile("gslb")


def pytest_configure(config):
    """Starts one fork server for all processes of `--forks`: one for each would take 13 CPU seconds more."""
    if not config.option.forks:
        return
    name = f"gslb-fork-server-{os.getpid()}"
    with socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) as listening:
        listening.bind(f"\0{name}")
        listening.listen()
        command = [sys.executable, "-m", "tests.support.fork_server", str(listening.fileno())]
        server = subprocess.Popen(command, cwd=ROOT.parent, pass_fds=[listening.fileno()])
    os.environ["GSLB_FORK_SERVER"] = f"{ROOT.parent}:{name}"
    config.add_cleanup(lambda: (server.kill(), server.wait()))


@pytest.fixture(scope="session", autouse=True)
def shared_cache(tmp_path_factory):
    """The nodes of all tests share one cache of prefix tables, as they take seconds to build."""
    os.environ["CACHE_DIRECTORY"] = str(tmp_path_factory.getbasetemp() / "cache")


def pytest_collection_finish():
    gc.freeze()
    gc.enable()


def pytest_sessionfinish(session, exitstatus):
    """Saves the exit status of this run for tests/support/rerun_failed.py."""
    if session.config.pluginmanager.hasplugin("cacheprovider"):
        session.config.cache.set("gslb/exitstatus", int(exitstatus))
