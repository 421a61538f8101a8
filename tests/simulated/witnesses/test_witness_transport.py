"""Edges ask each other through a resolver outside their sites."""

import math
import secrets
import time
from functools import partial

import dns.message
import dns.rcode
import dns.rrset

from gslb.control.failback import witnesses as transport
from gslb.control.failback.missed_holds import Knowledge
from gslb.control.failback.witness_answers import AnswerBuilder
from gslb.edge.dns.witness_queries import read_witness_name, witness_keys
from gslb.edge.dns.zone_builder import wire_name
from gslb.health.overrides.kinds import Drain, Removal
from gslb.health.overrides.override_map import OVERRIDES_MAX
from gslb.node.worker.witness_relay import REPEATED_RATE
from gslb.store.signatures import Signer
from tests.simulation.cluster import address
from tests.simulation.config_edits import remove_redis, use_node_keys
from tests.simulation.helpers import configure, dns_regions, exchange_dns, reload, start
from tests.simulation.network import network
from tests.simulation.processes import clock
from tests.simulation.witness import WITNESS, WITNESS_ADDRESS

CALM_S = transport.CALM_INTERVAL_S + 2
REPORTED_S = transport.FAILING_S + CALM_S + 2 * transport.TIMEOUT_S
ZONE_1 = "gslb-witness-edge-1.example.com"


def two_sites(new_cluster, *, has_redis=False):
    cluster = new_cluster(edge_count=2, servers_per_region=1)
    configure(cluster, steering=["failover"], failback="manual")
    if not has_redis:
        remove_redis(cluster)
    return cluster


def components(cluster, edge):
    return cluster.nodes[edge]._control.components


def witnesses(cluster, edge="edge-2"):
    return components(cluster, edge).witnesses


def pin(cluster, edge, **values):
    """Give attributes of an edge's Witnesses values that its evaluation can't change."""
    component = witnesses(cluster, edge)
    pinned = {
        name: property(lambda _, value=value: value, lambda *_: None)
        for name, value in values.items()
    }
    component.__class__ = type("Pinned", (type(component),), pinned)


def age_s(cluster, edge, at):
    return cluster.nodes[edge].call(time.monotonic) - at


def heard(cluster, edge="edge-2", of="edge-1"):
    testimony = witnesses(cluster, edge).testimonies.get(of)
    return testimony and testimony.lost


def questions_in(cluster, duration_s):
    asked = cluster.programs[WITNESS].questions
    asked.clear()
    cluster.wait(duration_s)
    return [name for _, name in asked]


def witness_problems(cluster, edge):
    return [one for one in cluster.status(edge).problems if one.rule == "witness_failing"]


def test_each_edge_hears_itself_and_what_the_other_has_lost(new_cluster):
    cluster = two_sites(new_cluster)
    use_node_keys(cluster)
    start(cluster)
    pin(cluster, "edge-1", lost=frozenset({"dublin"}))
    cluster.wait(CALM_S)

    assert heard(cluster, "edge-2", of="edge-1") == {"dublin"}
    assert heard(cluster, "edge-1", of="edge-2") == set()
    for edge in cluster.topology.edges:
        assert witnesses(cluster, edge).are_configured
        assert edge not in witnesses(cluster, edge).testimonies
        assert age_s(cluster, edge, witnesses(cluster, edge).reached_at) < CALM_S


def test_witness_queries_are_rare_unless_a_region_is_lost_and_a_dead_edge_delays_no_other(
    new_cluster,
):
    cluster = two_sites(new_cluster, has_redis=True)  # so the region nodes don't ask
    start(cluster)
    cluster.wait(5)
    assert len(questions_in(cluster, 20)) == 8

    cluster.freeze("edge-1")
    last = witnesses(cluster).testimonies["edge-1"]
    pin(cluster, "edge-2", is_urgent=True)
    names = questions_in(cluster, 10)
    assert 18 <= len(set(names)) == len(names) <= 20
    assert age_s(cluster, "edge-2", witnesses(cluster).reached_at) < 1.5
    assert witnesses(cluster).testimonies["edge-1"] == last


def test_a_silent_edge_is_asked_in_its_second_zone_until_a_query_comes_from_it(new_cluster):
    """The resolver has given up on that zone, as Unbound does."""
    cluster = two_sites(new_cluster)
    start(cluster)
    cluster.kill("edge-1")
    cluster.wait(transport.ALIVE_S)
    zones = {name.split(".")[1] for name in questions_in(cluster, CALM_S)}
    assert zones == {"gslb-retry-edge-1", "gslb-witness-edge-2"}

    cluster.programs[WITNESS].edit = lambda one: None if "retry" in str(one.question) else one
    pin(cluster, "edge-2", is_urgent=True)
    cluster.start("edge-1")
    cluster.wait(6)
    assert age_s(cluster, "edge-2", witnesses(cluster).testimonies["edge-1"].asked_at) < 1.5


def test_no_witness_is_asked_without_a_manual_failback(new_cluster):
    cluster = new_cluster(edge_count=2, servers_per_region=1)
    remove_redis(cluster)
    cluster.add_witness()
    start(cluster)
    assert not cluster.programs[WITNESS].questions + questions_in(cluster, CALM_S)
    assert witnesses(cluster).is_first_round_over


def test_a_drain_and_its_end_reach_an_edge_without_redis_whose_clock_is_wrong(new_cluster):
    cluster = two_sites(new_cluster)
    network.hosts["edge-2"].clock_error_s = 7200
    start(cluster)
    cluster.output("drain", "virginia", "--for", "10m")
    [drain] = cluster.until(lambda: cluster.api("/status", on="edge-2")["overrides"], CALM_S)
    assert 600 - CALM_S - 5 < drain["ends_in_s"] <= 601

    cluster.output("undrain", "virginia")
    cluster.until(lambda: not cluster.api("/status", on="edge-2")["overrides"], CALM_S)
    cluster.wait(CALM_S)
    assert len(questions_in(cluster, 10)) == 8  # four nodes ask two edges, for no more pages


def test_an_edge_that_starts_knows_the_holds_after_its_first_round(new_cluster):
    cluster = two_sites(new_cluster)
    start(cluster)
    cluster.kill("edge-2")
    cluster.output("drain", "dublin")
    cluster.nodes["edge-2"]._control = None
    cluster.start("edge-2")
    cluster.until(lambda: cluster.nodes["edge-2"]._control, within_s=1, poll_s=0.01)
    cluster.until(lambda: witnesses(cluster).is_first_round_over, within_s=1, poll_s=0.01)
    assert [one.target for one in components(cluster, "edge-2").overrides.active()] == ["dublin"]
    cluster.wait(10)
    assert dns_regions(cluster) == ["virginia", "virginia"]


def test_the_first_round_of_witness_queries_ends_although_an_edge_is_dead(new_cluster):
    cluster = two_sites(new_cluster)
    cluster.start(*(name for name in cluster.programs if name != "edge-1"))
    cluster.wait(transport.FIRST_ROUND_S - 0.5)
    assert not witnesses(cluster).is_first_round_over
    cluster.wait(1)
    assert witnesses(cluster).is_first_round_over
    assert not witnesses(cluster).testimonies


def test_a_full_map_and_1000_lost_services_arrive_whole_despite_lost_pages(new_cluster):
    cluster = two_sites(new_cluster)
    start(cluster)
    names = [f"{secrets.token_hex(8)}.example.com@dublin" for _ in range(11 * OVERRIDES_MAX)]
    ours = components(cluster, "edge-1").overrides.overrides
    for number, name in enumerate(names):
        kind = Drain if number < OVERRIDES_MAX else Removal
        entry = kind(target=name, author="ada", stamp=(number + 1, 0, "edge-1"))
        ours.entries[entry.key] = entry
    pin(cluster, "edge-1", lost=frozenset(names[:1000]))
    pin(cluster, "edge-2", is_urgent=True)
    cluster.programs[WITNESS].edit = lambda response: response if response.id % 5 else None

    def has_arrived():
        assert heard(cluster) in (None, set(), set(names[:1000]))
        theirs = components(cluster, "edge-2").overrides.overrides
        return heard(cluster) and theirs.entries == ours.entries

    cluster.until(has_arrived, within_s=30)


def test_an_old_or_cut_answer_from_a_witness_counts_for_nothing(new_cluster):
    cluster = two_sites(new_cluster)
    start(cluster)
    first = {}
    faults = {
        "cut": lambda rrset: rrset[0].replace(strings=rrset[0].strings[:-1]),
        "old": lambda rrset: first.setdefault(rrset.name.parent(), rrset[0]),
    }

    def edit(falsify, response):
        answer = response.answer
        response.answer = [dns.rrset.from_rdata(one.name, 30, falsify(one)) for one in answer]
        return response

    pin(cluster, "edge-2", is_urgent=True)
    for fault, falsify in faults.items():
        cluster.programs[WITNESS].edit = partial(edit, falsify)
        cluster.wait(5)
        own = witnesses(cluster)
        assert age_s(cluster, "edge-2", own.reached_at) > 3, fault
        assert age_s(cluster, "edge-2", own.testimonies["edge-1"].asked_at) > 3, fault


def test_only_the_key_of_an_edge_can_answer_witness_queries_for_it(new_cluster):
    cluster = two_sites(new_cluster)
    private_keys = use_node_keys(cluster)
    start(cluster)
    pin(cluster, "edge-2", is_urgent=True)
    hold = {"kind": "drain", "target": "virginia", "stamp": [1, 0, "edge-1"]}

    def edit(answers, response):
        name = response.question[0].name
        shared = witness_keys("simulated", [cluster.key])
        if found := read_witness_name(name.to_wire(), [wire_name(ZONE_1)], shared):
            data = answers.answer(*found, now_ms=1)
            record = response.answer[0][0].replace(strings=[data[:255], data[255:510], data[510:]])
            response.answer = [dns.rrset.from_rdata(name, 0, record)]
        return response

    for signer, is_accepted in ("dublin", False), ("edge-1", True):
        keys = Signer("simulated")
        keys.configure([cluster.key], required=True, node_key=private_keys[signer])
        answers = AnswerBuilder("edge-1", keys)
        answers.update(frozenset({"virginia"}), [hold], Knowledge.SURE)
        cluster.programs[WITNESS].edit = partial(edit, answers)
        assert any(ZONE_1 in name for name in questions_in(cluster, 3))
        assert (heard(cluster) == {"virginia"}) is is_accepted, signer
        assert bool(components(cluster, "edge-2").overrides.active()) is is_accepted, signer


def test_witness_answers_have_one_size_and_strangers_get_none(new_cluster):
    cluster = two_sites(new_cluster)
    start(cluster)
    texts = []

    def record(response):
        texts.extend(b"".join(rrset[0].strings) for rrset in response.answer)
        return response

    cluster.programs[WITNESS].edit = record
    pin(cluster, "edge-1", lost=frozenset({"dublin"}))
    cluster.output("drain", "virginia")
    name = next(name for name in questions_in(cluster, CALM_S) if ZONE_1 in name)
    assert len({len(text) for text in texts}) == 1
    assert not any(b"dublin" in text for text in texts)

    guess = ("b" if name[0] == "a" else "a") + name[1:]
    response = exchange_dns(dns.message.make_query(guess, "TXT", use_edns=0))
    assert (response.rcode(), response.answer) == (dns.rcode.NOERROR, [])


def test_repeated_witness_queries_are_limited_and_crowd_out_no_new_one(new_cluster):
    cluster = two_sites(new_cluster)
    start(cluster)
    pin(cluster, "edge-2", is_urgent=True)
    name = next(name for name in questions_in(cluster, 2) if ZONE_1 in name)
    query = dns.message.make_query(name.upper(), "TXT", use_edns=0)
    began_s = clock.elapsed_s
    answered = 0
    for _ in range(400):
        answered += bool(exchange_dns(query).answer)
        cluster.wait(0.01)
    allowed = REPEATED_RATE.burst + REPEATED_RATE.rate * (clock.elapsed_s - began_s)
    assert REPEATED_RATE.burst <= answered <= allowed < 300
    assert age_s(cluster, "edge-2", witnesses(cluster).testimonies["edge-1"].asked_at) < 1.5


def test_a_dead_witness_is_one_ticket_until_it_is_back(new_cluster):
    cluster = two_sites(new_cluster, has_redis=True)
    start(cluster)
    cluster.kill(WITNESS)
    [problem] = cluster.until(lambda: witness_problems(cluster, "edge-1"), REPORTED_S, poll_s=5)
    assert (problem.headline, problem.level) == ("The witness 192.0.2.53 doesn't answer", "ticket")
    cluster.start(WITNESS)
    cluster.until(lambda: not witness_problems(cluster, "edge-1"), CALM_S + 5, poll_s=2)


def test_an_edge_that_the_witness_cant_reach_is_reported_but_not_a_dead_one(new_cluster):
    cluster = two_sites(new_cluster, has_redis=True)
    start(cluster)
    cluster.kill("edge-1")
    cluster.wait(REPORTED_S)
    assert not witness_problems(cluster, "edge-2")

    witness = cluster.programs[WITNESS]
    witness.name_servers = []
    cluster.kill(WITNESS)  # it forgets the referrals
    cluster.start(WITNESS)
    [problem] = cluster.until(lambda: witness_problems(cluster, "edge-2"), REPORTED_S, poll_s=5)
    assert problem.headline == f"The witness {WITNESS_ADDRESS} can't reach edge-2"


def test_a_file_of_0_4_0_loads_and_is_reported_and_a_reload_adds_the_witness(new_cluster):
    cluster = two_sites(new_cluster)
    cluster.file("gslb.yaml").remove("probe/witnesses")
    start(cluster)
    assert "docs/reference/witnesses.md" in cluster.output("check", exit_code=2)
    assert "config_refused" in {rule for rule, _ in cluster.problems()}
    assert not witnesses(cluster).are_configured
    assert witnesses(cluster).reached_at == -math.inf

    cluster.file("gslb.yaml").update("probe", witnesses=[address(WITNESS)])
    for edge in cluster.topology.edges:
        reload(cluster, on=edge)
    cluster.until(lambda: heard(cluster) is not None, CALM_S)
