"""From the results of checks to DNS answers, redirects and alerts of a service with the policy `leader`."""

import time
from dataclasses import replace
from ipaddress import ip_address

import dns.message
import dns.rcode
import pytest

from gslb.common.json_documents import to_json
from gslb.control.health.leader_monitor import LeaderMonitor
from gslb.control.health.problems.restrictions import unclear_leaders
from gslb.control.health.region_monitor import RegionMonitor
from gslb.control.health.servers.monitor import ServerMonitor
from gslb.control.health.service_monitor import ServiceMonitor
from gslb.control.health.serving_monitor import ServingMonitor
from gslb.control.overrides.api import OverrideApi
from gslb.control.overrides.component import OverrideControl
from gslb.control.overrides.request_evidence import RequestEvidence
from gslb.control.overrides.resolution import Facts
from gslb.control.overrides.what_if import WhatIf
from gslb.control.status.explain import ExplainInput, explain
from gslb.edge.dns.responder import Responder
from gslb.edge.frontdoor.redirects import Redirects
from gslb.health.services.reports import write_report
from gslb.model import RegionStatus, State, Status, World
from gslb.steering.engine import steering_key
from gslb.steering.geo.locate import Locator
from tests.support.config.config_files import FILES, changed
from tests.support.control.members import hear
from tests.support.control.overrides import override_request
from tests.support.health.traffic_weights import traffic_weight_with
from tests.support.measuring.counters import local_counters

DB = "www.example.com"
LEADER = (
    "steering: [leader]\n    families: together\n    check: {type: http, path: /primary, rise: 2}"
)
REGIONS = {"192.0.2.10": "west", "198.51.100.10": "east"}


class Edge:
    """The components of a node between checks and answers."""

    def __init__(self, node):
        context, plans, members = node.context, node.plans, node.members
        self.plan, self.publisher = plans.plan, node.publisher
        regions = RegionMonitor(context, plans, self.publisher, members, lambda: None)
        self.checks = ServiceMonitor(context, plans, regions, members)
        self.leaders = LeaderMonitor(context, plans, regions, self.checks)
        control = OverrideControl(context, plans, self.publisher, members, lambda: None, dict)
        what_if = WhatIf(plans, self.publisher, control, regions, self.leaders, dict, claims=None)
        self.overrides = OverrideApi(
            context,
            plans,
            lambda: Facts(self.plan, self.regions, overrides=control.active()),
            control,
            None,
            ServingMonitor(members, ServerMonitor(self.publisher)),
            leaders=self.leaders.known,
            remote_servers=list,
            server_tables=None,
            failing=lambda **_: {},
            evidence=RequestEvidence(what_if, hidden_problems=None),
        )
        for part in (regions, self.checks, self.leaders):
            part.configure(self.plan)
        self.regions = dict.fromkeys(self.plan.regions, RegionStatus(State.UP))
        self.locator, self.counters = Locator(None, self.plan.services), local_counters(self.plan)
        self.sees()

    def sees(self, times=3, **passes):
        """Record checks that pass, fail, or get no response (None)."""
        for _ in range(times):
            for region, ok in passes.items():
                self.checks.health.record_probe(
                    (DB, region),
                    bool(ok),
                    "status 200" if ok else "status 503",
                    1.0,
                    responded=ok is not None,
                )
        status = Status(1, self.regions, services=self.checks.evaluate(self.regions, 1.0))
        self.world = World(
            self.plan, replace(status, leaders=self.leaders.evaluate(status, None, 1.0))
        )
        self.publisher.status = self.world.status
        return self

    @property
    def leader(self):
        return self.world.status.leaders.get(DB)

    def hears(self, **states):
        report = write_report([((DB, name), state, "") for name, state in states.items()], states)
        for node in ("edge-2", "edge-3"):
            hear(self.checks._members, node, {"service_checks": report}, time.monotonic())
        return self.sees()

    def rule_against(self, action, target):
        api = self.overrides
        request = api._validate(override_request(target, action))
        return api._violation(request, api._outlook({}), self.leaders.known())

    def reply(self):
        responder = Responder(self.world, self.locator, self.counters)
        return dns.message.from_wire(
            responder.respond(dns.message.make_query(DB, "A").to_wire(), "10.0.0.1", "udp", 0)
        )

    @property
    def answer(self):
        reply = self.reply()
        redirect = Redirects(self.world, self.locator, self.counters).find(
            DB, ip_address("10.0.0.1"), 0.0
        )
        assert bool(redirect) == bool(reply.answer)
        return (
            REGIONS[str(reply.answer[0][0])] if reply.answer else dns.rcode.to_text(reply.rcode())
        )

    @property
    def alerts(self):
        return [problem.rule for problem in unclear_leaders(self.world.status.leaders)]


@pytest.fixture
def start(new_node):
    """Starts a node. A second call is a restart."""
    files = FILES | {"gslb.yaml": changed("gslb.yaml", "steering: [nearest]", LEADER)}
    return lambda name="edge-1": Edge(new_node(name, files))


def test_the_first_answer_is_never_the_replica_and_a_failing_standby_is_normal(start):
    edge = start()
    assert (edge.answer, edge.leaders.complete()) == ("SERVFAIL", False)
    assert edge.sees(1, east=True).answer == "SERVFAIL", "west may pass, too"
    assert (edge.sees(1, west=False).answer, edge.leaders.complete()) == ("east", True)
    edge.sees(west=False, east=True)
    assert (edge.alerts, edge.world.status.services) == ([], {})


def test_the_last_single_leader_stays_while_none_or_several_pass_also_after_a_restart(start):
    edge = start().sees(west=True, east=False)
    assert (edge.sees(west=False).answer, edge.alerts) == ("west", ["no_leader"])
    assert (edge.sees(east=True).answer, edge.alerts) == ("east", [])
    assert (edge.sees(west=True).answer, edge.alerts) == ("east", ["several_leaders"])
    edge = start()
    assert edge.answer == edge.sees(west=True).answer == edge.sees(east=True).answer == "east"
    assert start().sees(1, west=True, east=False).answer == "west", (
        "it has changed while the edge was stopped"
    )


@pytest.mark.parametrize(("passes", "alert"), [(True, "several_leaders"), (False, "no_leader")])
def test_an_edge_that_has_never_known_a_leader_answers_servfail(start, passes, alert):
    edge = start().sees(west=passes, east=passes)
    assert (edge.answer, edge.alerts) == ("SERVFAIL", [alert])


@pytest.mark.parametrize("forced", [None, State.DRAINING, State.DOWN])
@pytest.mark.parametrize("state", [State.DOWN, State.DRAINING])
def test_neither_the_state_of_its_region_nor_an_override_moves_the_name_to_a_standby(
    start, state, forced
):
    edge = start()
    edge.regions = {
        "west": RegionStatus(
            state, forced=forced, traffic_weight=traffic_weight_with(slow_start=0.0)
        ),
        "east": RegionStatus(State.UP, forced=State.UP),
    }
    assert (edge.sees(west=True, east=False).answer, edge.alerts) == ("west", [])


def test_force_down_decides_a_split_brain(start):
    edge = start().sees(west=True, east=False).sees(east=True)
    edge.regions["west"] = RegionStatus(State.DOWN, forced=State.DOWN)
    assert (edge.sees().answer, edge.alerts) == ("east", ["several_leaders"])


def test_an_edge_that_cant_reach_the_leader_follows_the_majority(start):
    edge = start().hears(west=State.UP, east=State.DOWN)
    assert (edge.sees(west=False, east=False).answer, edge.alerts) == ("west", [])


def test_answers_are_short_lived_from_the_first_failed_check_on(start):
    edge = start().sees(west=True, east=False)
    settled, key = edge.reply().answer[0].ttl, steering_key(edge.world.status)
    assert (settled, edge.sees(1, west=False).reply().answer[0].ttl) == (10, 5)
    assert steering_key(edge.world.status) != key, "workers drop their cached answers"


def test_explain_shows_the_checks_and_the_reason(start):
    edge = start().sees(west=True, east=False).sees(west=False)
    explanation = explain(ExplainInput(edge.world, edge.locator), DB, "10.0.0.1", 0.0)
    west, east = to_json(explanation.regions)
    assert (
        west["selected"],
        west["state"],
        west["region_state"],
        "status 503" in west["reason"],
    ) == (
        True,
        "down",
        "up",
        True,
    )
    reason = "the check passes in no region; west was the last single leader"
    assert east["notes"] == [{"stage": "leader", "kept": False, "reason": reason}]


def test_many_switchovers_dont_delay_the_next_one(start):
    edge = start()
    for _ in range(5):
        assert edge.sees(west=True, east=False).answer == "west"
        assert edge.sees(west=False, east=True).answer == "east"


# At a region node


def test_a_region_node_follows_the_leader_and_remembers_it(start):
    node = start("west/a").sees(west=True, east=False)
    assert node.leader.region == "west"
    assert node.sees(west=None).leader.passing == []
    assert node.sees(east=True).leader.region == "east"
    assert start("west/a").sees(west=True, east=True).leader.region == "east"


def test_a_leader_that_nobody_reaches_keeps_serving_but_doesnt_vote_for_itself(start):
    node = start("west/a").sees(west=True, east=None).hears(west=State.DOWN, east=State.DOWN)
    assert node.leader.passing == ["west"]
    assert list(node.checks.health.report()["regions"]) == ["east"]


def test_a_node_without_a_path_to_its_own_region_follows_only_a_passing_check(start):
    node = start("west/a").sees(west=None, east=True)
    assert node.leader.region == "east"
    assert node.sees(east=False).leader is None, "west may have taken over"
    assert node.hears(west=State.UP).leader.region == "west"


# The safety rule

IS_LEADER = f"west is the leader of {DB}, and would keep its clients: switch over first"
MAY_LEAD = f"west may be the leader of {DB}, and would keep its clients"


@pytest.mark.parametrize("state", [State.UP, State.DOWN])
@pytest.mark.parametrize(
    "order", [("drain", "west"), ("down", "w*"), ("weight:0", "west"), ("down", f"{DB}@west")]
)
def test_taking_out_the_leader_needs_break_glass_whatever_the_health_of_its_region(
    start, state, order
):
    edge = start()
    edge.regions["west"] = RegionStatus(state)
    assert edge.sees(west=True, east=False).rule_against(*order) == IS_LEADER
    assert edge.rule_against("drain", "east") is None


def test_a_leader_whose_check_fails_may_be_drained(start):
    assert (
        start().sees(west=True, east=False).sees(west=False).rule_against("drain", "west") is None
    )


def test_in_a_split_brain_only_force_down_moves_the_name_and_so_needs_no_break_glass(start):
    edge = start().sees(west=True, east=False).sees(east=True)
    assert edge.rule_against("drain", "west") == IS_LEADER
    assert edge.rule_against("down", f"{DB}@west") is None
    assert edge.rule_against("drain", "east") is None


def test_a_region_node_takes_its_own_region_for_the_leader_unless_another_one_passes(start):
    node = start("west/a")
    assert node.rule_against("drain", "west").startswith(MAY_LEAD)
    assert node.sees(east=False).rule_against("down", "west").startswith(MAY_LEAD)
    assert node.rule_against("drain", "east") is None
    assert node.sees(east=True).rule_against("drain", "west") is None
    assert node.rule_against("drain", "east").startswith("east may be the leader")
    assert node.rule_against("down", f"{DB}@east") is None, "west may pass, too"
    assert not node.leader.region, "it steers nobody by a guess"


@pytest.mark.parametrize(("state", "rule"), [(State.UP, IS_LEADER), (State.DOWN, None)])
def test_a_region_node_learns_from_other_observers_whether_its_own_region_leads(start, state, rule):
    node = start("west/a").sees(east=False).hears(west=state, east=State.DOWN)
    assert node.rule_against("drain", "west") == rule
