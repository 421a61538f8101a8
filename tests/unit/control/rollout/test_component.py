"""An edge that follows the canary of a new configuration on another edge."""

import asyncio
import time
from pathlib import Path
from types import SimpleNamespace

import pytest

from gslb.config.files.revisions import Revisions
from gslb.config.files.revocations import Ledger
from gslb.config.files.texts import ConfigTexts, Revision
from gslb.config.load import ConfigFolder
from gslb.config.schema.config import Config
from gslb.control.cluster.members import DISCOVERY_S, Members
from gslb.control.rollout import component as reloads
from gslb.control.rollout import peers
from gslb.control.rollout.client_watch import ClientWatch
from gslb.control.rollout.component import Rollout
from gslb.errors import ConfigError
from gslb.runtime.shared_memory import HUPS, HUPS_ANSWERED
from tests.support.members import hear
from tests.support.node_clock import clock_fields

OLD = Revision("old")
NEW = Revision("new")


class Plans:
    """The Plans of edge-2, which uses the old files and reads the new ones."""

    recent = SimpleNamespace(sample=dict)
    needs_restart = ()
    config = Config.model_validate_json(
        '{"cluster": "test", "edges": {"edge-1": {}, "edge-2": {}}}',
        context=ConfigFolder(Path(), None, ConfigTexts(Path())),
    )
    ledger_file = SimpleNamespace(ledger=Ledger(), save=lambda _: None)

    def __init__(self):
        self.revisions = Revisions(OLD)
        self.plan = SimpleNamespace(generation=4)
        self.reload_lock = asyncio.Lock()

    async def read(self, saved, accepted):
        return self.config, NEW

    async def in_thread(self, work):
        """Skips the comparison of what clients get."""
        return []

    async def save_revisions(self, revisions):
        self.revisions = revisions

    def needs_restart_for(self, config):
        return []


class Servers:
    """An edge has none."""

    async def findings(self, config):
        return []

    def unusable_addresses(self, config):
        return ()

    def problem(self):
        return ""


@pytest.fixture
def second(tmp_path):
    """The reloads of edge-2, which knows the other edges by a Redis."""
    header = {HUPS: 0, HUPS_ANSWERED: 0}
    context = SimpleNamespace(
        role="edge",
        name="edge-2",
        node="edge-2",
        config_directory=tmp_path,
        scoreboard=SimpleNamespace(rows=[SimpleNamespace(header=header)]),
        **clock_fields(),
    )
    members = Members("edge-2", has_store=True)
    members.connected_at = time.monotonic() - DISCOVERY_S
    others = peers.Peers(context, SimpleNamespace(members=members, has_heard_all=None))
    return Rollout(
        context, Plans(), Servers(), ClientWatch(None, None, None), None, None, others, None
    )


def first_reports(second, texts, problem=""):
    configuration = {
        "state": {"version": texts.version},
        "since_ms": int(time.time() * 1000),
        "problem": problem,
    }
    hear(second._members, "edge-1", {"configuration": configuration}, time.monotonic())


async def test_the_report_of_an_edge_that_was_reloaded_just_before_may_still_be_on_its_way(second):
    first_reports(second, OLD)
    asyncio.get_running_loop().call_later(0.1, first_reports, second, NEW)
    result = await second.reload()
    assert result.pending.startswith("edge-1 is the canary until "), result


async def test_a_configuration_with_which_the_canary_has_a_problem_is_refused(second):
    """Also if the problem comes before this edge has seen that the other one uses them."""
    first_reports(second, OLD)
    asyncio.get_running_loop().call_later(0.1, first_reports, second, NEW, "a worker died")
    with pytest.raises(
        ConfigError,
        match='edge-1 has had a problem since it applied this configuration: "a worker died"',
    ):
        await second.reload()
    assert "gslb reload --skip-canary" in second.state().refused
    assert second.plans.revisions.latest == NEW.version, "a restart would use them"


async def test_an_edge_that_was_not_reloaded_is_named_after_a_short_time(second, monkeypatch):
    monkeypatch.setattr(reloads, "REPORT_WAIT_MAX_S", 0.1)
    first_reports(second, OLD)
    result = await asyncio.wait_for(second.reload(), 60)
    assert result.pending == "edge-1 must apply it first"


async def test_an_edge_whose_values_have_not_arrived_is_still_the_canary(second, monkeypatch):
    monkeypatch.setattr(reloads, "REPORT_WAIT_MAX_S", 0.0)
    second._members.record_heartbeat("edge-1", time.monotonic(), ahead_ms=0, is_signed=True)
    assert (await second.reload()).pending.startswith("edge-1 must apply it first")
