"""An edge's real components decide on a fake clock. Nothing runs, listens or probes."""

import json
import re
import time
from dataclasses import replace

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from gslb.control.plans.comparison.answers import even_sample, locate, regions_of
from gslb.health.overrides.kinds import Hold
from gslb.model import State
from gslb.node.components import Components
from gslb.node.evaluator import StatusEvaluator
from tests.support.control.node_context import NodeFactory
from tests.support.control.overrides import override_request

REGIONS = ("eu-west", "us-east", "ap-south")
SPLIT, ORDERED, MANUAL = (f"{name}.example.com" for name in ("split", "ordered", "manual"))
IN_ORDER = {"regions": REGIONS, "steering": [{"failover": {"order": REGIONS}}]}
SETTINGS = {
    "zones": {"example.com": {"nameservers": {"ns1": ["192.0.2.53"]}, "contact": "a@example.com"}},
    "services": {
        SPLIT: {"regions": REGIONS, "steering": [{"weighted": {"weights": {"eu-west": 3}}}]},
        ORDERED: IN_ORDER,
        MANUAL: IN_ORDER | {"failback": "manual", "failover_delay": "5s"},
    },
}
UNITS = even_sample(40)
SETTLED_S = 45  # longer than the grace period, and than the failover delay


class Edge:
    """`reports` has the self-report of each region, or None while it is silent."""

    def __init__(self, directory, monkeypatch, saved):
        self._now = 1000.0
        monkeypatch.setattr(time, "monotonic", lambda: self._now)
        self._factory = NodeFactory(directory.mktemp("state"), directory.mktemp("config"))
        node = self._factory("edge-1", **SETTINGS)
        self._publisher = node.publisher
        self.components = components = Components(node.context, node.publisher, 0)
        self._evaluator = StatusEvaluator(node.context, node.publisher, components)
        for component in (components.regions.names, components.regions, components.failback):
            component.configure(components.plans.plan)
        components.regions.health.restore(saved)
        self.reports = dict.fromkeys(REGIONS, "up")
        self.drained_elsewhere = set()
        self._evaluator.update_status(force=True)
        self.run(3)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self._factory.close()

    @property
    def status(self):
        return self._publisher.status

    def run(self, seconds):
        for _ in range(seconds):
            self._now += 1
            for name, state in self.reports.items():
                report = {"state": state}
                if name in {*self.components.overrides.draining(), *self.drained_elsewhere}:
                    report = {"state": "draining", "has_servers": state == "up"}
                body = state and json.dumps(report).encode()
                self.components.regions.health.record_probe(name, bool(body), "", body, self._now)
            self._evaluator.update_status()

    def override(self, target, action):
        self.components.overrides.apply(override_request(target, action))
        self._evaluator.update_status()

    def answers(self, service, status=None):
        plans = self.components.plans
        networks = locate(plans.locator, UNITS)
        return regions_of(plans.plan.services[service], UNITS, networks, status or self.status)

    def regions(self, service):
        return {name for answer in self.answers(service) for name in answer}


@pytest.fixture
def new_edge(tmp_path_factory, monkeypatch):
    return lambda saved=None: Edge(tmp_path_factory, monkeypatch, saved or {})


TARGETS = [*REGIONS, "eu-*", "*", "*@eu-west"]
TARGETS += [f"{service}@{region}" for service in SETTINGS["services"] for region in REGIONS[:2]]
ACTIONS = ["drain", "up", "down", "auto", "weight:0", "weight:50", "weight:auto"]
changes = st.tuples(st.sampled_from(TARGETS), st.sampled_from(ACTIONS))
reports = st.fixed_dictionaries(
    dict.fromkeys(REGIONS, st.sampled_from(["up", "up", "no_servers", None]))
)
with_an_edge = settings(
    max_examples=60, suppress_health_check=[HealthCheck.function_scoped_fixture]
)


@pytest.mark.slow
@with_an_edge
@given(st.lists(changes, max_size=3), reports, changes)
async def test_a_preview_equals_the_override(new_edge, earlier, reports, change):
    with new_edge() as edge:
        for one in earlier:
            edge.override(*one)
        edge.reports = reports
        edge.run(SETTLED_S)
        what_if, control = edge.components.what_if, edge.components.overrides
        overrides = control.after(override_request(*change)).active
        preview = what_if.status(replace(what_if.facts(), overrides=overrides))
        predicted = {name: edge.answers(name, preview) for name in SETTINGS["services"]}

        edge.override(*change)
        edge.run(12)  # clients stay in a lost region for RETURN_TOGETHER_S
        assert {name: edge.answers(name) for name in predicted} == predicted


@pytest.mark.slow
@with_an_edge
@given(st.lists(changes, max_size=3))
async def test_explain_without_a_region_equals_its_loss(new_edge, earlier):
    with new_edge() as edge:
        for one in earlier:
            edge.override(*one)
        without = edge.components.what_if.without("eu-west")
        predicted = {name: edge.answers(name, without) for name in (SPLIT, ORDERED)}
        edge.reports["eu-west"] = None
        edge.run(SETTLED_S)
        assert {name: edge.answers(name) for name in predicted} == predicted


async def test_a_region_that_drains_for_a_reason_of_its_own_may_lack_servers(new_edge):
    """It may wait for its first certificates, or have a drain that this edge can't learn of."""
    with new_edge() as edge:
        edge.drained_elsewhere.add("eu-west")
        edge.reports["eu-west"] = "no_servers"
        edge.run(10)
        assert edge.status.regions["eu-west"].state is State.DRAINING


async def test_a_preview_changes_nothing(new_edge):
    with new_edge() as edge:
        edge.reports["eu-west"] = "no_servers"
        edge.run(SETTLED_S)
        control = edge.components.overrides
        [hold] = control.active()
        assert isinstance(hold, Hold)
        assert control.after(override_request("eu-west", "auto")).active == []
        assert control.active() == [hold]


@pytest.mark.parametrize(
    ("report", "health"),
    [
        ("up", (State.UP, "")),
        ("no_servers", (State.DOWN, "no servers left")),
        (None, (State.DOWN, "")),
    ],
)
@pytest.mark.parametrize("action", ["drain", "up", "down"])
async def test_an_override_does_not_change_health(new_edge, action, report, health):
    with new_edge() as edge:
        edge.override("eu-west", action)
        edge.reports["eu-west"] = report
        edge.run(10)
        assert edge.components.regions.health.by_checks("eu-west") == health


@pytest.mark.parametrize(
    ("drained", "reports", "regions"),
    [
        (["eu-west"], (None, "no_servers", None), {"us-east"}),
        (["eu-west"], ("no_servers", "no_servers", None), {"us-east"}),
        (["eu-west"], ("no_servers", "no_servers", "no_servers"), {"us-east"}),
        (["eu-west"], ("no_servers", None, None), {"eu-west"}),
        (["eu-west"], ("up", "no_servers", None), {"eu-west"}),
        (["eu-west", "ap-south"], (None, None, "up"), {"ap-south"}),
        (["eu-west", "ap-south"], ("no_servers", None, "up"), {"ap-south"}),
    ],
)
async def test_a_drained_region_is_a_last_resort_only_as_far_as_it_works(
    new_edge, drained, reports, regions
):
    with new_edge() as edge:
        for name in drained:
            edge.override(name, "drain")
        edge.reports = dict(zip(REGIONS, reports, strict=True))
        edge.run(10)
        assert edge.regions(ORDERED) == regions
        assert edge.status.regions["eu-west"].displayed_state is State.DRAINING


async def test_the_saved_state_of_a_region_is_no_event_after_a_restart(new_edge, caplog):
    saved = {"eu-west": State.UP, "us-east": State.DOWN}
    with caplog.at_level("INFO"), new_edge(saved) as edge:
        edge.reports["eu-west"] = "no_servers"
        edge.run(3)
    assert [one for one in caplog.messages if re.match(r"region (eu|us)\S+ (is|was) ", one)] == [
        "region eu-west was up before this start",
        "region us-east was down before this start",
        "region us-east is up",
        "region eu-west is down",
    ]
