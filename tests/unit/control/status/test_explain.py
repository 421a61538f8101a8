"""The explanation is the engine's own decision: same answer, every region with its part."""

from collections import Counter
from dataclasses import replace
from pathlib import Path

import pytest

from gslb.admin.explanation import ExplainError, Explanation
from gslb.cli.render import evidence, print_explanation
from gslb.common.json_documents import from_json, to_json
from gslb.control.status.explain import CompiledZones, ExplainInput, explain
from gslb.health.regions.evidence import Evidence
from gslb.health.regions.region_reports import pool_reports
from gslb.model import (
    Factor,
    Listener,
    Location,
    Plan,
    PoolSpillover,
    Record,
    Region,
    RegionStatus,
    Service,
    ServicePool,
    Spillover,
    State,
    Status,
    TrafficWeight,
    World,
)
from gslb.steering.families import with_standbys
from gslb.steering.geo.locate import Locator
from gslb.steering.policies.cidr import Cidr
from gslb.steering.policies.failover import Failover
from gslb.steering.policies.fence import Fence
from gslb.steering.policies.limit import Limit
from gslb.steering.policies.nearest import Nearest
from gslb.steering.policies.weighted import Weighted
from tests.support.dns.zones import make_zone
from tests.support.geo.many_regions import assert_linear

EU = Region("eu", Location(53.3, -6.3), ("192.0.2.1",), ("2001:db8::1",), "http://eu.example:80")
US = Region("us", Location(39.0, -77.5), ("192.0.2.2",), (), "http://us.example:80")


def knowledge(*chain, **states):
    service = Service("www.example.com", (EU, US), chain or (Failover(),))
    aliases, listeners = {"shop.test": service.name}, (Listener("127.0.0.1:8080"),)
    zones = {"example.com": make_zone("example.com", {"ns1.example.com": ("192.0.2.53",)})}
    plan = Plan(
        "c", 3, {"eu": EU, "us": US}, {service.name: service}, zones, aliases, listeners=listeners
    )
    known = {
        name: RegionStatus(State(state), f"says {name}", changes_in_s=None)
        for name, state in states.items()
    }
    world = World(plan, Status(7, known))
    return ExplainInput(
        world, Locator(None, plan.services), {"eu": {"probe": Evidence("up: 200", 0.5)}}
    )


def explain_as_json(*arguments):
    """Returns an explanation as the API sends it, after checking that the CLI accepts it."""
    document = to_json(explain(*arguments))
    assert to_json(from_json(Explanation, document)) == document
    return document


def test_every_region_has_its_state_evidence_and_notes():
    explanation = explain_as_json(
        knowledge(eu="down", us="up"), "WWW.Example.com.", "203.0.113.9", 0.0
    )
    assert explanation["name"] == "www.example.com"
    assert explanation["client"] == "203.0.113.9"
    assert explanation["location"] is None
    eu, us = explanation["regions"]
    assert (eu["name"], eu["state"], eu["reason"], eu["selected"]) == (
        "eu",
        "down",
        "says eu",
        False,
    )
    assert eu["evidence"]["probe"]["age_s"] == 0.5
    assert (us["name"], us["state"], us["selected"]) == ("us", "up", True)
    assert eu["notes"]
    assert us["notes"]
    assert explanation["stale"] is False


@pytest.mark.parametrize(
    ("policy", "distance_km", "reason"),
    [
        (Nearest(), 13_163, "13,163 km by cable, nearest"),
        (Nearest(distance="great_circle"), 9_440, "9,440 km, nearest"),
    ],
)
def test_distance_is_the_one_that_the_policy_uses(policy, distance_km, reason):
    given = knowledge(policy, eu="up", us="up")
    corrections = {"196.25.1.0/24": Location(-26.2, 28.0, "ZA")}
    given = replace(given, locator=Locator(None, given.world.plan.services, corrections))
    eu, _ = explain(given, "www.example.com", "196.25.1.1", 0.0).regions
    assert eu.distance_km == distance_km
    assert reason in [note.reason for note in eu.notes]


def test_an_alias_is_explained_as_its_service():
    explanation = [
        explain_as_json(knowledge(eu="up", us="up"), name, "203.0.113.9", 0.0)
        for name in ("Shop.test", "www.example.com")
    ]
    assert explanation[0] == explanation[1]


def test_the_state_of_the_service_is_distinguished_from_that_of_the_region():
    given = knowledge(eu="up", us="up")
    alone = {
        "www.example.com@eu": RegionStatus(State.DOWN, "2 of 2 see it down; from here: status 500")
    }
    given = replace(
        given, world=replace(given.world, status=replace(given.world.status, services=alone))
    )
    eu, us = explain(given, "www.example.com", "203.0.113.9", 0.0).regions
    assert [(region.state, region.region_state) for region in (eu, us)] == [
        ("down", "up"),
        ("up", "up"),
    ]
    assert evidence(eu) == (
        "check of this service: 2 of 2 see it down; from here: status 500; "
        "the region itself is up: probe: up: 200 0.5 s ago"
    )
    assert evidence(us) == "says us"


def test_the_answers_are_the_engines():
    answers = explain_as_json(
        knowledge(eu="up", us="up"), "www.example.com", "203.0.113.0/24", 0.0
    )["answers"]
    assert answers["A"]["addresses"] == ["192.0.2.1"]
    assert answers["AAAA"]["addresses"] == ["2001:db8::1"]
    assert answers["front door"]["url"] == "http://eu.example:80"
    assert answers["A"]["scope"] == 0  # nothing of this chain depends on the client


def test_every_answer_of_a_rotation_is_shown():
    given = knowledge(Weighted(by="answer"), Limit(), eu="up", us="up")
    answer = explain_as_json(given, "www.example.com", "203.0.113.9", 0.0)["answers"]["A"]
    assert answer["rotation"] == [["192.0.2.1"], ["192.0.2.2"]]
    assert answer["addresses"] == ["192.0.2.1"]


def test_a_rule_for_the_clients_network_is_shown_with_its_scope():
    given = knowledge(Cidr({"203.0.113.0/28": ("us",)}), eu="up", us="up")
    corrected = Locator(None, given.world.plan.services, {"203.0.0.0/16": EU.location})
    given = replace(given, locator=corrected)
    explanation = explain_as_json(given, "www.example.com", "203.0.113.9", 0.0)
    assert explanation["networks"] == ["203.0.113.0/28", "203.0.0.0/16"]
    assert (explanation["location"]["latitude"], explanation["location"]["name"]) == (
        53.3,
        "set in geo.corrections",
    )
    assert (explanation["answers"]["A"]["regions"], explanation["answers"]["A"]["scope"]) == (
        ["us"],
        28,
    )
    assert {
        "stage": "cidr",
        "kept": True,
        "reason": "network 203.0.113.0/28 lists it",
    } in explanation["regions"][0]["notes"]


def test_a_client_hash_makes_the_scope_its_unit():
    answers = explain_as_json(
        knowledge(Weighted(), eu="up", us="up"), "www.example.com", "203.0.113.9", 0.0
    )["answers"]
    assert answers["A"]["hashed"]
    assert answers["A"]["scope"] == 24
    wide = explain_as_json(
        knowledge(Weighted(), eu="up", us="up"), "www.example.com", "2001:db8::9", 0.0
    )["answers"]
    assert wide["A"]["scope"] == 48


def test_a_region_without_an_address_of_the_family_is_no_candidate_for_it():
    answers = explain_as_json(knowledge(eu="down", us="up"), "www.example.com", "203.0.113.9", 0.0)[
        "answers"
    ]
    assert answers["A"]["regions"] == ["us"]
    assert (answers["AAAA"]["outcome"], answers["AAAA"]["regions"]) == ("withheld", [])


@pytest.mark.parametrize(
    ("name", "client", "word"),
    [
        ("nope.example.com", "203.0.113.9", "known: www.example.com"),
        ("www.example.com", "banana", "banana"),
        ("www.example.com", "203.0.113.9/99", "not an IP address"),
    ],
)
def test_an_invalid_query_gets_a_helpful_error(name, client, word):
    with pytest.raises(ExplainError, match=word):
        explain_as_json(knowledge(), name, client, 0.0)


def test_a_region_without_a_family_is_named():
    assert explain_as_json(knowledge(), "www.example.com", "203.0.113.9", 0.0)["family_notes"] == [
        "us: no IPv6 address, so clients get those of another region, and may go there"
    ]
    given = knowledge(eu="up", us="up")
    together = replace(given.world.plan.services["www.example.com"], ipv4_only=("us",))
    plan = replace(given.world.plan, services={together.name: together})
    explanation = explain_as_json(
        replace(given, world=replace(given.world, plan=plan)), together.name, "203.0.113.9", 0.0
    )
    assert explanation["answers"]["AAAA"]["addresses"] == []
    assert explanation["answers"]["A"]["addresses"] == ["192.0.2.1"]
    assert [one.partition(",")[0] for one in explanation["family_notes"]] == [
        "no client gets IPv6 addresses"
    ]


def test_a_wildcard_explains_only_the_names_that_dns_answers_by_it():
    service = Service("*.apps.example.com", (EU, US), (Failover(),))
    records = (Record("api.apps.example.com", "TXT", 60, "own"),)
    zone = make_zone(
        "example.com", {"ns1.example.com": ("192.0.2.53",)}, records, services=[service.name]
    )
    name = service.name
    plan = Plan("c", 1, {"eu": EU, "us": US}, {name: service}, {zone.origin: zone}, {name: name})
    given = ExplainInput(World(plan, Status()), Locator(None, plan.services))
    for name in ("a.apps.example.com", "b.a.apps.example.com", service.name):
        assert explain_as_json(given, name, "203.0.113.9", 0.0)["answers"]["A"]["addresses"] == [
            "192.0.2.1"
        ]
    for name in ("api.apps.example.com", "x.api.apps.example.com", "a..apps.example.com"):
        with pytest.raises(ExplainError, match="is not covered by"):
            explain_as_json(given, name, "203.0.113.9", 0.0)


def test_a_cname_or_an_alias_record_is_followed_to_its_service():
    given, wildcard = knowledge(eu="up", us="up"), Service("*.apps.example.com", (US,), ())
    services = {**given.world.plan.services, wildcard.name: wildcard}
    records = (
        Record("old.example.com", "CNAME", 60, "blog"),
        Record("blog.example.com", "CNAME", 60, "www"),
        Record("example.com", "ALIAS", 60, "www"),
        Record("own.apps.example.com", "CNAME", 60, "www"),
        Record("loop.example.com", "CNAME", 60, "loop"),
        Record("away.example.com", "CNAME", 60, "www.example.net."),
    )
    zone = make_zone(
        "example.com", {"ns1.example.com": ("192.0.2.53",)}, records, services=services
    )
    aliases = {wildcard.name: wildcard.name}
    plan = replace(given.world.plan, services=services, zones={zone.origin: zone}, aliases=aliases)
    given = ExplainInput(World(plan, given.world.status), Locator(None, services))
    for name in ("old.example.com", "example.com", "own.apps.example.com"):
        explanation = explain_as_json(given, name, "203.0.113.9", 0.0)
        assert (
            explanation["name"],
            explanation["via"],
            explanation["answers"]["A"]["regions"],
        ) == (
            "www.example.com",
            name,
            ["eu"],
        )
        assert "front door" not in explanation["answers"], "it knows only `aliases`"
    for name in ("loop.example.com", "away.example.com", "ns1.example.com", "a..example.com"):
        with pytest.raises(ExplainError, match="is not a service"):
            explain_as_json(given, name, "203.0.113.9", 0.0)


def test_zones_are_compiled_once_for_each_plan():
    plan = knowledge(eu="up", us="up").world.plan
    zones = CompiledZones()
    first = zones.of(plan)
    assert zones.of(plan) is first
    assert zones.of(replace(plan, generation=plan.generation + 1)) is not first


# The table of the model

MADRID = RegionStatus(
    State.UP,
    votes=(3, 3),
    traffic_weight=TrafficWeight(
        weight=Factor(0.5, "canary"),
        health=Factor(0.7, "50 % healthy"),
        passive_health=Factor(0.75, "pool web fails requests"),
    ),
)


def with_three_regions(madrid=MADRID):
    """Madrid comes before Dublin, and a fence excludes Virginia."""
    names = "virginia", "dublin", "madrid"
    regions = {name: replace(US, name=name) for name in names}
    chain = Fence(unknown=("madrid", "dublin")), Failover(("madrid", "dublin", "virginia"))
    service = Service("www.example.com", (*regions.values(),), chain, spillover=Spillover.ALWAYS)
    zones = {"example.com": make_zone("example.com", {"ns1.example.com": ("192.0.2.53",)})}
    plan = Plan("c", 3, regions, {service.name: service}, zones)
    states = dict.fromkeys(names, RegionStatus(State.UP, votes=(3, 3))) | {"madrid": madrid}
    return ExplainInput(
        World(plan, Status(7, states, spillover_key=1)), Locator(None, plan.services)
    )


def test_the_table_is_the_one_in_the_documentation(capsys, monkeypatch):
    monkeypatch.setenv("COLUMNS", "80")
    documented = (Path(__file__).parents[4] / "docs/reference/health.md").read_text()
    command, *lines = documented.partition("$ gslb explain ")[2].partition("```")[0].splitlines()
    name, _, client = command.split()
    print_explanation(explain(with_three_regions(), name, client, 0.0), verbose=False)
    assert capsys.readouterr().out.splitlines()[-len(lines) :] == lines


def test_the_summaries_of_all_clients_agree_with_the_share():
    inputs = with_three_regions()
    clients = (f"11.{number // 256}.{number % 256}.1" for number in range(500))
    counts = Counter(explain(inputs, "www.example.com", client, 0.0).summary for client in clients)
    assert {text: count / 500 for text, count in counts.items()} == pytest.approx(
        {
            "This client is sent to madrid, and is served there.": 0.26,
            "This client is sent to madrid, which forwards its requests to dublin.": 0.09,
            "This client is sent to dublin, and is served there: madrid has a reduced traffic weight.": 0.65,
        },
        abs=0.05,
    )


@pytest.mark.parametrize(
    ("state", "order", "end"),
    [
        (State.DOWN, ["madrid", "dublin"], ": madrid is down."),
        (State.DRAINING, ["dublin", "madrid"], "dublin, and is served there."),
    ],
)
def test_a_drain_changes_the_order_and_a_failure_does_not(state, order, end):
    explanation = explain(with_three_regions(RegionStatus(state)), "www.example.com", "11.0.0.1", 0)
    assert [region.name for region in explanation.regions if region.rank] == order
    assert explanation.summary.endswith(end)


@pytest.mark.parametrize(
    ("service", "is_full", "forwards"),
    [
        ("www.example.com", True, False),
        ("www.example.com", False, True),
        ("api.example.com", True, True),
    ],
)
def test_no_client_is_forwarded_to_a_full_region(service, is_full, forwards):
    reports = pool_reports({ServicePool(service, "web"): PoolSpillover(is_full=is_full)})
    inputs = replace(with_three_regions(), pool_reports={"dublin": {service: reports}})
    clients = (f"11.0.{number}.1" for number in range(50))
    summaries = [explain(inputs, "www.example.com", client, 0.0).summary for client in clients]
    assert any("forwards its requests to dublin" in text for text in summaries) is forwards


def test_the_summary_says_when_gslb_fails_open():
    plan = with_three_regions().world.plan
    status = Status(7, dict.fromkeys(plan.regions, RegionStatus(State.DOWN)))
    inputs = ExplainInput(World(plan, status), Locator(None, plan.services))
    summary = explain(inputs, "www.example.com", "11.0.0.1", 0.0).summary
    assert summary.startswith("This client is sent to madrid as a last resort (fail open)")


@pytest.mark.parametrize("limit", [(), (Limit(4, addresses=2),)])
def test_many_regions_are_ranked_with_linear_work(limit):
    def work(regions):
        by_name = {region.name: region for region in regions}
        order = tuple(reversed(by_name))
        service = Service("www.example.com", regions, (Failover(order), *limit))
        plan = replace(knowledge().world.plan, regions=by_name, services={service.name: service})
        given = ExplainInput(World(plan, Status()), Locator(None, plan.services), {})
        rows = explain(given, service.name, "203.0.113.9", 0.0).regions
        assert [(row.rank, row.name) for row in rows] == list(enumerate(order, 1))

    assert_linear(work)


@pytest.mark.parametrize(
    ("client", "is_ignored"),
    [("192.168.1.0/24", True), ("fd00::1", True), ("10.1.2.0/24", False), ("81.2.69.0/24", False)],
)
def test_a_private_subnet_refers_to_the_resolver(client, is_ignored):
    given = knowledge(Cidr({"10.1.0.0/16": ("us",)}), eu="up", us="up")
    note = explain(given, "www.example.com", client, 0.0).subnet_note
    assert ("resolver" in note) == is_ignored


def test_a_withheld_family_is_explained():
    inputs = knowledge(Failover(("us",)), eu="up", us="up")
    services = inputs.world.plan.services
    services["www.example.com"] = with_standbys(services["www.example.com"], apart=False)
    explanation = explain(inputs, "www.example.com", "2001:db8::7", 0.0)
    answer = explanation.answers["AAAA"]
    assert (answer.outcome, answer.addresses, answer.ttl_s, answer.scope) == ("withheld", [], 10, 0)
    assert explanation.summary == "This client is sent to us, and is served there."
    assert explanation.family_notes == [
        "no client gets IPv6 addresses now, since a region that serves has none that works"
    ]
