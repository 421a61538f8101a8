"""An edge that follows the canary of a new configuration on another edge."""

import asyncio
import time
from types import SimpleNamespace

import pytest

from gslb.config.files.accepted import Accepted
from gslb.config.files.texts import PackedTexts
from gslb.control.cluster.sync.models import StoreEndpointStatus
from gslb.control.rollout import component as reloads
from gslb.control.rollout import config_versions
from gslb.control.rollout.component import Reloads
from gslb.errors import ConfigError
from gslb.runtime.shared_memory import HUPS, HUPS_ANSWERED
from gslb.store.store import Report
from tests.support.node_clock import clock_fields

OLD = PackedTexts("old")
NEW = PackedTexts("new")


class Plans:
    """The Plans of edge-2, which uses the old files and reads the new ones."""

    recent = SimpleNamespace(sample=dict)

    def __init__(self):
        self.accepted = Accepted(OLD)
        self.plan = SimpleNamespace(generation=4)
        self.reload_lock = asyncio.Lock()

    async def read(self):
        return SimpleNamespace(reload=SimpleNamespace(canary=60.0), edges=("edge-1", "edge-2")), NEW

    async def in_thread(self, work):
        """Skips the comparison of what clients get."""

    async def save_accepted(self, accepted):
        self.accepted = accepted

    def needs_restart_for(self, config):
        return []


class Servers:
    """An edge has none."""

    async def check(self, config):
        return []

    def problem(self):
        return ""


@pytest.fixture
def second(monkeypatch, tmp_path):
    """The reloads of edge-2, which knows the other edges by a Redis."""
    monkeypatch.setattr(config_versions, "SETTLED_S", 0.0)
    header = {HUPS: 0, HUPS_ANSWERED: 0}
    context = SimpleNamespace(
        role="edge",
        name="edge-2",
        node="edge-2",
        config_directory=tmp_path,
        scoreboard=SimpleNamespace(rows=[SimpleNamespace(header=header)]),
        **clock_fields(),
    )
    others = config_versions.ConfigVersions(
        context, lambda: [StoreEndpointStatus(kind="single", up=True)]
    )
    return Reloads(context, Plans(), Servers(), None, None, others, None)


def first_reports(second, texts, sequence, problem=""):
    configuration = {
        "version": texts.version,
        "since_ms": int(time.time() * 1000),
        "problem": problem,
    }
    second.receive(
        "view",
        [Report("view", "edge-1", 1, sequence, {"configuration": configuration})],
        time.monotonic(),
    )


async def test_the_report_of_an_edge_that_was_reloaded_just_before_may_still_be_on_its_way(second):
    first_reports(second, OLD, 1)
    asyncio.get_running_loop().call_later(0.1, first_reports, second, NEW, 2)
    result = await second.reload()
    assert result.pending.startswith("edge-1 is the canary until "), result


async def test_a_configuration_with_which_the_canary_has_a_problem_is_refused(second):
    """Also if the problem comes before this edge has seen that the other one uses them."""
    first_reports(second, OLD, 1)
    asyncio.get_running_loop().call_later(0.1, first_reports, second, NEW, 2, "a worker died")
    with pytest.raises(
        ConfigError,
        match='edge-1 has had a problem since it applied this configuration: "a worker died"',
    ):
        await second.reload()
    assert "gslb reload --skip-canary" in second.refused
    assert second.plans.accepted.pending == NEW.version, "a restart would use them"


async def test_an_edge_that_was_not_reloaded_is_named_after_a_short_time(second, monkeypatch):
    monkeypatch.setattr(reloads, "REPORT_WAIT_MAX_S", 0.1)
    first_reports(second, OLD, 1)
    result = await asyncio.wait_for(second.reload(), 60)
    assert result.pending == "edge-1 must apply it first: run `gslb reload` there, too"
