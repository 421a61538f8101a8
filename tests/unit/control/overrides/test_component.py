"""Overrides apply at once without other nodes, survive a restart, propagate, and obey the safety rules."""

import time
from dataclasses import replace

import pytest

from gslb.common.json_documents import to_json
from gslb.control.health.region_monitor import RegionMonitor
from gslb.control.health.servers.monitor import ServerMonitor
from gslb.control.health.serving_monitor import ServingMonitor
from gslb.control.overrides.api import OverrideApi
from gslb.control.overrides.component import OverrideControl
from gslb.control.overrides.request_evidence import RequestEvidence
from gslb.control.overrides.resolution import Facts
from gslb.control.overrides.what_if import WhatIf
from gslb.errors import ChangeRefused
from gslb.health.overrides.override_map import OVERRIDES_MAX
from gslb.model import RegionStatus, State, Status
from gslb.steering.policies.fence import Fence
from tests.support.clusters.sandbox import until
from tests.support.control.members import hear
from tests.support.control.overrides import override_request, set_override
from tests.support.control.snapshots import snapshot

STATUS = Status(1, dict.fromkeys(("ap-south", "eu-west", "us-east"), RegionStatus(State.UP, "")))


class Node:
    """One node's overrides, with or without what is on its disk."""

    def __init__(self, new_node, name="eu-west/a", **settings):
        self.applied = 0
        self.name = name
        self.failing = {}
        self.health = STATUS.regions
        self.remote_servers = None
        node = new_node(name, **settings)
        context, publisher = node.context, node.publisher
        publisher.status = STATUS
        self.directory, self.plans, self.members = context.directory, node.plans, node.members
        self.overrides = OverrideControl(
            context, self.plans, publisher, self.members, self._apply, lambda: self.failing
        )
        regions = RegionMonitor(context, self.plans, publisher, self.members, lambda: None)
        what_if = WhatIf(self.plans, publisher, self.overrides, regions, None, dict, claims=None)
        self.api = OverrideApi(
            context,
            self.plans,
            lambda: Facts(self.plans.plan, self.health, overrides=self.overrides.active()),
            self.overrides,
            None,
            ServingMonitor(self.members, ServerMonitor(publisher)),
            leaders=dict,
            remote_servers=lambda: self.remote_servers,
            server_tables=None,
            failing=lambda **_: {},
            evidence=RequestEvidence(what_if, hidden_problems=None),
        )

    def _apply(self):
        self.applied += 1

    def apply(self, target, action, reason="x", **options):
        return to_json(
            self.api.apply(override_request(target, action, reason=reason, author="ada", **options))
        )

    def receive_from(self, other):
        hear(self.members, other.name, other.overrides.report(), 0.0)

    def regions(self):
        return {name: (one.kind, one.text) for name, one in self.overrides.by_region().items()}

    def reported(self):
        return self.overrides.report().get("overrides", [])


def test_an_override_applies_at_once_without_other_nodes(new_node):
    node = Node(new_node)
    node.apply("us-east", "drain")
    assert node.applied == 1
    assert node.regions() == {"us-east": ("drain", "x, set by ada")}
    node.apply("us-east", "auto")
    assert (node.applied, node.regions()) == (2, {})


def test_the_drain_of_an_operator_named_failback_is_no_hold(new_node):
    node = Node(new_node)
    node.api.apply(override_request("eu-*", "drain", author="failback"))
    assert node.regions() == {"eu-west": ("drain", "set by failback")}


def test_an_alias_stands_for_its_service(new_node):
    node = Node(new_node)
    node.apply("blog.example.com@us-east", "drain")
    assert [override["target"] for override in node.reported()] == ["www.example.com@us-east"]
    node.apply("x.apps.example.com@us-east", "auto")
    assert node.overrides.active() == []


def test_with_own_keys_a_region_node_accepts_overrides_for_its_region_only(new_node):
    node = Node(new_node)
    node.plans.config = node.plans.config.model_copy(update={"node_keys": {"eu-west": ("key",)}})
    for target in ("us-east", "*", "eu-*", "www.example.com@us-east"):
        with pytest.raises(ChangeRefused, match="eu-west only: set this one at an edge") as refused:
            node.apply(target, "drain")
        assert refused.value.status == 404, "the commands ask the other nodes on the host"
    node.apply("eu-west", "drain")
    node.apply("www.example.com@eu-west", "drain")
    node.apply("eu-west/web/web-1", "down")
    assert len(node.reported()) == 3


def test_a_server_of_another_region_can_be_named_if_the_override_reaches_it(new_node):
    node = Node(new_node)
    with pytest.raises(ChangeRefused, match="set this override on the hosts of us-east"):
        node.apply("us-east/web/web-1", "drain")
    node.remote_servers = ["us-east/web/web-1"]
    with pytest.raises(ChangeRefused, match=r"known: us-east/web/web-1$"):
        node.apply("us-east/web/wbe-1", "drain")
    node.apply("us-east/web/web-1", "drain")
    node.apply("us-east/web", "down")
    assert (len(node.reported()), node.overrides.servers()) == (2, {})


def test_overrides_survive_a_restart(new_node):
    node = Node(new_node)
    node.apply("eu-west/web/web-1", "down")
    node.apply("us-east", "drain", duration=3600)
    again = Node(new_node)
    assert again.overrides.servers() == {"web/web-1": (State.DOWN, "x, set by ada")}
    assert again.regions().keys() == {"us-east"}


def test_a_pattern_that_would_take_for_ever_is_dropped_from_the_disk_and_the_rest_holds(new_node):
    node = Node(new_node)
    node.apply("us-east", "drain")
    (row,) = node.overrides.overrides.rows()
    rows = [{**row, "target": "*a" * 20 + "*b"}, row]
    node.directory.save("overrides", node.directory.load("overrides") | {"overrides": rows})
    again = Node(new_node)
    assert [override["target"] for override in again.reported()] == ["us-east"]
    assert again.regions().keys() == {"us-east"}


def test_overrides_propagate_and_the_newest_wins(new_node):
    first = Node(new_node, "eu-west/a")
    second = Node(new_node, "edge-1")
    first.apply("us-east", "drain")
    second.receive_from(first)
    assert (second.applied, second.regions()) == (1, first.regions())
    second.apply("us-east", "up")
    first.receive_from(second)
    assert first.regions()["us-east"][0] == "up"
    first.receive_from(second)
    assert first.applied == 2, "the same again is no news"


def test_an_override_expires(new_node):
    node = Node(new_node)
    node.apply("us-east", "drain", duration=0.05)
    until(lambda: not node.regions(), 60, "the override expires")


@pytest.mark.parametrize(
    ("target", "action", "code"),
    [
        ("mars", "drain", 404),
        ("eu-west/web/none", "down", 404),
        ("us-east/web/web-1", "down", 404),
        ("a b", "drain", 400),
        ("us-east", "weight:150", 400),
        ("none@us-east", "drain", 404),
    ],
)
def test_what_makes_no_sense_here_is_refused_and_changes_nothing(new_node, target, action, code):
    node = Node(new_node)
    with pytest.raises(ChangeRefused) as refused:
        node.apply(target, action)
    assert refused.value.status == code
    assert (node.applied, node.reported()) == (0, [])


def test_only_break_glass_violates_a_rule_and_that_is_recorded(new_node):
    node = Node(new_node, safety=[{"keep_up": 2}])
    node.apply("us-east", "drain")
    with pytest.raises(ChangeRefused, match="must stay up"):
        node.apply("ap-south", "down")
    node.apply("ap-south", "down", break_glass=True)
    assert node.reported()[0]["broke_glass"] is True


def test_a_service_keeps_a_region_for_new_clients(new_node):
    """If all of its regions drained, all would get clients again, and the first drain would have no effect."""
    node = Node(new_node)
    node.apply("us-east", "drain")
    for target, action in (
        ("eu-west", "drain"),
        ("eu-west", "weight:0"),
        ("api.example.com@eu-west", "down"),
    ):
        with pytest.raises(
            ChangeRefused, match=r"api.example.com would have .*: us-east \(drain\), eu-west \("
        ):
            node.apply(target, action)
    node.apply("eu-west", "drain", break_glass=True)
    node.apply("ap-south", "drain", break_glass=True)
    assert [override["broke_glass"] for override in node.reported()] == [True, True, False]
    node.apply("us-east", "auto")
    node.apply("us-east", "down", break_glass=True)
    node.apply("us-east", "drain")  # as few regions as before


def test_the_name_of_a_region_is_no_target(new_node):
    node = Node(new_node)
    plan = node.plans.plan
    name = replace(plan.services["www.example.com"], name="eu.example.com", home="eu-west")
    node.plans.plan = replace(plan, services={**plan.services, name.name: name})
    with pytest.raises(ChangeRefused, match="unknown target"):
        node.apply("eu.example.com@eu-west", "down")


def test_a_drain_says_how_long_resolvers_may_send_clients(new_node):
    node = Node(new_node)
    ends_in_s = {
        override["target"]: override["dns_ends_in_s"]
        for override in node.apply("us-*", "drain")["overrides"]
    }
    assert 9 < ends_in_s["us-*"] <= 10
    ends_in_s = {
        override["target"]: override["dns_ends_in_s"]
        for override in node.apply("eu-west/web", "drain")["overrides"]
    }
    assert ends_in_s["eu-west/web"] is None


def test_changes_are_logged(new_node, caplog):
    node = Node(new_node)
    node.apply("us-east", "drain", reason="")
    node.apply("us-east", "auto")
    assert [
        (record.getMessage(), record.author)
        for record in caplog.records
        if record.name == "gslb.overrides"
    ] == [
        ("override: drain us-east", "ada"),
        ("override removed: us-east", "ada"),
    ]


# Sessions


def test_a_drain_says_until_when_sessions_stay(new_node):
    node = Node(new_node)
    (row,) = node.apply("eu-west", "drain", sessions_until=3600.0)["overrides"]
    assert 3590 < row["sessions_end_in_s"] <= 3600


@pytest.mark.parametrize(
    ("target", "action", "options", "reason"),
    [
        ("eu-west/web/web-1", "drain", {}, "a server that drains keeps them"),
        ("www.example.com@eu-west", "drain", {}, "only the drain of a whole region"),
        ("eu-west", "down", {}, "only the drain of a whole region"),
        ("eu-west", "drain", {"duration": 60}, "would expire before"),
    ],
)
def test_a_time_for_sessions_that_would_have_no_effect_is_refused(
    new_node, target, action, options, reason
):
    with pytest.raises(ChangeRefused, match=reason):
        Node(new_node).apply(target, action, sessions_until=60.0, **options)


@pytest.mark.parametrize(
    ("action", "rules"), [("up", ["override_stale"]), ("down", []), ("drain", [])]
)
def test_a_failing_region_is_reported_as_forced_up_only_if_it_is(new_node, action, rules):
    node = Node(new_node)
    node.apply("us-east", action)
    node.failing = {"us-east": "no connection"}
    assert [problem.rule for problem in node.overrides.find_problems(snapshot())] == rules


def with_steering(node, *chain):
    """The node with only www.example.com, steered by this chain."""
    service = replace(node.plans.plan.services["www.example.com"], chain=chain)
    node.plans.plan = replace(node.plans.plan, services={service.name: service})
    return node


@pytest.mark.parametrize(
    ("target", "action"),
    [
        ("us-east", "drain"),
        ("us-*", "down"),
        ("www.example.com@us-east", "drain"),
        ("us-east", "weight:0"),
    ],
)
def test_the_last_region_of_a_fence_needs_break_glass(new_node, target, action):
    node = with_steering(Node(new_node), Fence(countries={"DE": ("eu-west", "us-east")}))
    node.apply("eu-west", "drain")
    with pytest.raises(
        ChangeRefused,
        match=r"the fence of www\.example\.com for country DE would have no region left",
    ):
        node.apply(target, action)
    assert node.apply(target, action, break_glass=True)["overrides"][-1]["broke_glass"]


def test_the_last_region_of_a_fence_needs_break_glass_while_it_is_down_too(new_node):
    """The drain would end the page `service_down`, and the clients would stay."""
    node = with_steering(Node(new_node), Fence(countries={"DE": ("eu-west", "us-east")}))
    down = dict.fromkeys(("eu-west", "us-east"), RegionStatus(State.DOWN))
    node.health = STATUS.regions | down
    node.apply("eu-west", "drain")  # us-east may come back
    with pytest.raises(ChangeRefused, match="would have no region left"):
        node.apply("us-east", "drain")


def test_a_drain_beyond_the_limit_of_overrides_is_refused_with_the_reason(new_node):
    """The safety rules try the override on a copy, which is full, too."""
    node = Node(new_node)
    now_ms = node.overrides._context.now_ms()
    for number in range(OVERRIDES_MAX):
        target = f"eu-west/web/web-{number}"
        set_override(
            node.overrides.overrides, target, "drain", reason="", author="ada", now_ms=now_ms
        )
    with pytest.raises(ChangeRefused, match="remove one first") as refused:
        node.apply("eu-west", "drain")
    assert refused.value.status == 409


def test_a_node_that_was_away_for_hundreds_of_removals_catches_up(new_node):
    here, away = Node(new_node), Node(new_node, "eu-west/b")

    def change(target, action):
        now_ms = int(time.time() * 1000)
        set_override(
            here.overrides.overrides, target, action, reason="x", author="ada", now_ms=now_ms
        )

    change("eu-west/web/removed", "drain")
    away.receive_from(here)
    here.receive_from(away)
    change("eu-west/web/removed", "auto")
    change("eu-west/web/added", "drain")
    for number in range(300):
        change(f"eu-west/web/{number}", "auto")
    away.receive_from(here)
    assert [one.target for one in away.overrides.describe().overrides] == ["eu-west/web/added"]


def test_overrides_are_passed_on_at_once_but_old_removals_of_other_regions_only_by_edges(new_node):
    origin, edge, region = (Node(new_node, name) for name in ("eu-west/a", "edge-1", "eu-west/b"))
    origin.apply("us-east", "drain", "é" * 300)
    for number in range(300):
        set_override(
            origin.overrides.overrides,
            f"us-east/web/{number}",
            "auto",
            reason="",
            author="ada",
            now_ms=int(time.time() * 1000),
        )
    announced = []
    edge.members.own_changed.connect(lambda: announced.append(len(edge.reported())))
    edge.receive_from(origin)
    region.receive_from(edge)
    assert announced == [301]
    assert len(region.reported()) == 21
    assert region.reported()[-1]["reason"] == "é" * 300


def test_a_leased_weight_from_another_node_stays_under_its_own_key(new_node):
    """The API refuses one. Under another key, it couldn't be dropped from a full map."""
    node, other = Node(new_node), Node(new_node, "us-east/a")
    set_override(other.overrides.overrides, "us-east", "weight:50", expires_ms=2, lease_id="a" * 16)
    node.receive_from(other)
    node.overrides._record_expired_leases()
    [(key, entry)] = node.overrides.overrides.entries.items()
    assert entry.key == key
