"""Settings for all tests.

Hypothesis has no time limits, as slow runs only show a busy machine. It tries 30 examples per property instead of 100:
that takes half a minute less. `make -C tests/lab guards` must find each fault in one run, and tries 80. The targets of
make always try the same examples, so that no commit fails by chance; pytest alone tries new ones in each run.
"""

import contextlib
import gc
import logging
import os
import resource
import signal
from pathlib import Path

import pytest
from hypothesis import HealthCheck, Phase, settings

from tests.support.clusters.fork_server import shared_server
from tests.support.selection import is_extended

gc.disable()  # during collection, which frees nothing
# No test needs a public authority. OpenSSL reads the system's in 60 ms, for each context: aiohttp makes two at import.
os.environ["SSL_CERT_FILE"] = os.devnull
# Many systems begin with 1,024 open files. A process of pytest keeps hundreds, such as the reservations of ports.
_, OPEN_FILES_MAX = resource.getrlimit(resource.RLIMIT_NOFILE)
resource.setrlimit(resource.RLIMIT_NOFILE, (min(OPEN_FILES_MAX, 65_536), OPEN_FILES_MAX))

PATIENT = settings(deadline=None, suppress_health_check=[HealthCheck.too_slow])
settings.register_profile("gslb", PATIENT, max_examples=30)
settings.register_profile("repeatable", PATIENT, max_examples=30, derandomize=True)
settings.register_profile(
    "guards", PATIENT, max_examples=80, derandomize=True, phases=[Phase.explicit, Phase.generate]
)
settings.load_profile("gslb")

# A failed `assert` in these helpers shows its values, as it does in a test module.
pytest.register_assert_rewrite(
    "tests.e2e.support.registry_region",
    "tests.e2e.support.request_totals",
    "tests.integration.balancer.proxy.sticky_sessions",
)

LONGEST = ("tests/e2e/faults/", "tests/e2e/size/", "tests/simulated/rules/test_situations.py")
BACKGROUND_NICENESS = 10  # a tenth of the weight of other processes
worker_pids: list[int] = []


def pytest_addoption(parser):
    parser.addoption(
        "--background",
        action="store_true",
        help="give the workers of xdist a low CPU priority; only for tests on a virtual clock",
    )


def pytest_configure(config):
    """Starts one fork server for all workers of xdist: one for each would take two CPU seconds more for each."""
    if not config.getoption("numprocesses", None) or hasattr(config, "workerinput"):
        return
    if config.option.background:  # these tests start no real nodes
        return
    stack = contextlib.ExitStack()
    stack.enter_context(shared_server())
    config.add_cleanup(stack.close)


def pytest_xdist_newgateway(gateway):
    """Gives each worker a session of its own, as each node has: Linux divides the CPUs among sessions first."""
    worker_pids.append(
        gateway.remote_exec("import os; os.setsid(); channel.send(os.getpid())").receive()
    )


def pytest_sessionstart(session):
    """Lowers a worker's priority for `--background`. Niceness alone counts only within a session: see sched(7)."""
    if session.config.option.background and hasattr(session.config, "workerinput"):
        os.nice(BACKGROUND_NICENESS)
        with contextlib.suppress(OSError):  # not every kernel groups processes by session
            Path("/proc/self/autogroup").write_text(str(BACKGROUND_NICENESS))


def pytest_keyboard_interrupt(excinfo):
    """Ctrl-C doesn't reach other sessions, and the workers must stop their clusters."""
    for pid in worker_pids if excinfo.type is KeyboardInterrupt else ():  # -x raises a subclass
        with contextlib.suppress(ProcessLookupError):
            os.killpg(pid, signal.SIGINT)


def pytest_collection_modifyitems(items):
    """The longest files go first and those with only quick tests last, so that no worker is left alone at the end."""
    with_slow_tests = {item.path for item in items if is_extended(item)}
    items.sort(
        key=lambda item: (not item.nodeid.startswith(LONGEST), item.path not in with_slow_tests)
    )


@pytest.fixture(scope="session", autouse=True)
def shared_cache(request, tmp_path_factory):
    """The nodes of all tests share one cache of prefix tables, as they take seconds to build."""
    own = tmp_path_factory.getbasetemp()
    of_the_run = own.parent if hasattr(request.config, "workerinput") else own
    os.environ["CACHE_DIRECTORY"] = str(of_the_run / "cache")


@pytest.fixture(scope="session", autouse=True)
def wide_terminal(request):
    """Commands wrap no sentence, so that tests can quote them. simulated/status/test_output_width.py has 80 columns."""
    writer = request.config.get_terminal_writer()
    writer.fullwidth = writer.fullwidth  # pytest's own output keeps its width
    os.environ["COLUMNS"] = "10000"


@pytest.fixture
def new_node(tmp_path, tmp_path_factory):
    """Creates nodes with a real NodeContext: see `NodeFactory.__call__`."""
    from tests.support.control.node_context import NodeFactory

    with contextlib.closing(NodeFactory(tmp_path, tmp_path_factory.getbasetemp())) as factory:
        yield factory


@pytest.fixture
def patient_redis(monkeypatch):
    """For tests in which no Redis hangs: on a busy machine, an exchange can take longer than gslb waits for it."""
    for module in (
        "control.balancing.limits.redis",
        "control.balancing.sessions.records",
    ):
        monkeypatch.setattr(f"gslb.{module}.TIMEOUT_S", 10.0)


def pytest_collection_finish():
    gc.freeze()
    gc.set_threshold(10_000, 20, 50)  # as in gslb's commands
    gc.enable()


@pytest.fixture(scope="module", autouse=True)
def frozen_survivors(request):
    """Hides what a file leaves behind, such as modules and caches, from later garbage collections.

    Otherwise each full collection, as in `no_cycles`, takes a second after some thousand tests. The other
    folders run their nodes in processes of their own.
    """
    yield
    if request.node.nodeid.startswith(("tests/unit/", "tests/integration/")):
        gc.collect()
        gc.freeze()


@pytest.fixture
def restore_logging():
    """Undoes `logs.install` after the test."""
    root = logging.getLogger()
    own = logging.getLogger("gslb")
    handlers = list(root.handlers)
    levels = {root: root.level, own: own.level}
    raises = logging.raiseExceptions
    yield
    root.handlers[:] = handlers
    for logger, level in levels.items():
        logger.setLevel(level)
    logging.raiseExceptions = raises
    logging.captureWarnings(capture=False)
