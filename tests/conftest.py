"""Settings for all tests.

Hypothesis has no time limits, as slow runs only show a busy machine. It tries 30 examples per property instead of 100,
and others in each run: that takes half a minute less. `make guards` must find each fault in one run, and tries 80.
"""

import gc
import os
import socket

import pytest
from hypothesis import HealthCheck, Phase, settings

gc.disable()  # during collection, which frees nothing
# No test needs a public authority. OpenSSL reads the system's in 60 ms, for each context: aiohttp makes two at import.
os.environ["SSL_CERT_FILE"] = os.devnull

PATIENT = settings(deadline=None, suppress_health_check=[HealthCheck.too_slow])
settings.register_profile("gslb", PATIENT, max_examples=30)
settings.register_profile("guards", PATIENT, max_examples=80, phases=[Phase.explicit, Phase.generate])
settings.load_profile("gslb")


def pytest_configure(config):
    """Starts one fork server for all processes of `--forks`: one for each would take 13 CPU seconds more."""
    if not config.option.forks:
        return
    from tests.support import fork_server

    name = f"gslb-fork-server-{os.getpid()}"
    with socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) as listening:
        listening.bind(f"\0{name}")
        listening.listen()
        server = fork_server.start_server(listening)
    os.environ[fork_server.SHARED] = f"{fork_server.ROOT}:{name}"
    config.add_cleanup(lambda: (server.kill(), server.wait()))


@pytest.fixture(scope="session", autouse=True)
def shared_cache(tmp_path_factory):
    """The nodes of all tests share one cache of prefix tables, as they take seconds to build."""
    os.environ["CACHE_DIRECTORY"] = str(tmp_path_factory.getbasetemp() / "cache")


@pytest.fixture
def patient_redis(monkeypatch):
    """For tests in which no Redis hangs: on a busy machine, an exchange can take longer than gslb waits for it."""
    for module in ("state.quotas", "state.session_records", "history.redis_messages"):
        monkeypatch.setattr(f"gslb.{module}.TIMEOUT_S", 10.0)


def pytest_collection_finish():
    gc.freeze()
    gc.set_threshold(10_000, 20, 50)  # as in gslb's commands
    gc.enable()
