"""These tests run on uvloop, as gslb does, but with a clock that a busy machine doesn't disturb."""

from functools import partial

import pytest

from gslb.edge.dns import speedups
from tests.support.clocks.steady_loop import QUICK, SteadyLoop


def pytest_asyncio_loop_factories(config, item):
    return {
        "uvloop": partial(SteadyLoop, QUICK)
        if item.get_closest_marker("quick_clock")
        else SteadyLoop
    }


@pytest.fixture
def compiled_loop(request):
    """The C module of the DNS server. Where all programs are required, as in CI, it must be there."""
    if speedups.MODULE is None:
        give_up = pytest.fail if request.config.getoption("--require-programs") else pytest.skip
        give_up(f"no compiled DNS loop: {speedups.WHY_NOT_COMPILED}")
    return speedups.MODULE


@pytest.fixture(params=["python", "compiled"])
def udp_loop(request, monkeypatch):
    """Runs a test with each of the two loops of UdpServer."""
    module = request.getfixturevalue("compiled_loop") if request.param == "compiled" else None
    monkeypatch.setattr(speedups, "MODULE", module)
