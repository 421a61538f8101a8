"""Which errors speak against a revision, and which ones an operator has confirmed."""

from dataclasses import replace

import pytest

from gslb.config.compile.plan import compile_plan
from gslb.config.files.revisions import Baseline
from gslb.control.rollout.judgement import (
    can_tell,
    has_enough_clients,
    levels_to_watch,
    servfail_services,
    worse_services,
)
from gslb.health.passive.samples import Vote
from gslb.model import Status
from gslb.steering.policies.leader import Leader
from tests.support.config.config_files import loaded
from tests.support.health.client_votes import levels, votes

WWW = "www.example.com"
API = "api.example.com"
BEFORE = levels({WWW: votes(30), API: votes(30), "": votes(30)})


@pytest.mark.parametrize(
    ("confirmed", "excused"),
    [
        ("more-errors", {WWW, API, ""}),
        (f"more-errors/{WWW}", {WWW}),
        (f"more-errors/{WWW}/admin/*", set()),
        ("more-errors/other-names", {""}),
        (f"no-route/{API}/east", {API}),
        (f"no-route/{API}/west", set()),
        ("no-answer/old.example.com", {""}),
        ("no-servers/east/web", {WWW, API, ""}),
        ("no-servers/west/web", set()),
        ("region-down/east", {WWW, API, ""}),
        ("no-route", set()),  # only the findings that it has covered count
        (f"clients-move/{WWW}", set()),
    ],
)
def test_a_confirmation_excuses_only_the_errors_that_it_names(tmp_path, confirmed, excused):
    plan = compile_plan(loaded(tmp_path), generation=0, region="east", geo=None)
    assert BEFORE.keys() - levels_to_watch(BEFORE, [confirmed], plan).keys() == excused


def test_a_finding_says_what_the_clients_have_got():
    (finding,) = worse_services(Baseline(errors=BEFORE), {WWW: votes(20, 0.9)}, ())
    assert finding.name == f"more-errors/{WWW}"
    assert finding.text == (
        f"{WWW}: 90% of the requests from 20 client networks were refused with a 4xx status, "
        "compared with 0% before"
    )


@pytest.mark.parametrize(
    ("denials", "is_from_peers", "is_found"),
    [
        ({0: 20, 1: 20, 2: 2, 3: 0}, False, True),
        ({0: 20, 1: 20, 2: 1, 3: 0}, False, False),  # a rare request of the third
        ({0: 20}, False, True),  # the others were passing by
        ({0: 0, 7: 20, 8: 20, 9: 20}, False, False),  # strangers
        ({0: 20}, True, True),  # the others stay in their region
        ({0: 20, 1: 0}, True, False),
        ({7: 20}, True, True),
    ],
)
def test_new_denials_count_if_most_served_networks_get_them(denials, is_from_peers, is_found):
    baseline = Baseline(served={WWW: (0, 1, 2, 3)}, is_from_peers=is_from_peers)
    after = [Vote(network, 20, 0, 0, 0, new_denials=count) for network, count in denials.items()]
    assert bool(worse_services(baseline, {WWW: after}, ())) is is_found


def guarded(guards, *, failed=0, networks=30):
    """Return votes of 100 requests, of which the guards refuse some."""
    count = sum(guards.values())
    denials = {"refused": count, "new_denials": count, "guards": tuple(guards.items())}
    return [Vote(network, 100, failed, 0, failed, **denials) for network in range(networks)]


def names_of(after, accepted=(), new_guards=(), **baseline):
    accepted = tuple(f"more-errors/{WWW}{path}" for path in accepted)
    baseline = Baseline(**(baseline or {"errors": BEFORE}), accepted=accepted)
    findings = worse_services(baseline, {WWW: after}, (), {WWW: new_guards})
    return [one.name.removeprefix(f"more-errors/{WWW}") for one in findings]


@pytest.mark.parametrize(
    ("guards", "failed", "accepted", "names"),
    [
        ({"/admin/*": 50}, 0, (), ["/admin/*"]),
        ({"/admin/*": 50}, 0, ["/admin/*"], []),
        ({"/admin/*": 5}, 0, (), []),
        ({"/a": 30, "/b": 30}, 0, (), ["/a", "/b"]),
        ({"/admin/*": 50, "/*": 50}, 0, ["/admin/*"], ["/*"]),
        ({"/admin/*": 50, "/*": 50}, 0, ["/*"], ["/admin/*"]),
        ({"/admin/*": 50}, 50, (), [""]),
        ({"/admin/*": 50}, 50, ["/admin/*"], [""]),
        ({"/(a|b),c": 50}, 0, (), ["/%28a%7Cb%29%2Cc"]),
        ({"/" + "a|" * 400: 50}, 0, (), [""]),
    ],
)
def test_accepting_a_guard_excuses_only_its_refusals(guards, failed, accepted, names):
    assert names_of(guarded(guards, failed=failed), accepted) == names


def test_a_small_service_names_its_guard_too():
    after = guarded({"/admin/*": 50}, networks=2)
    assert names_of(after, served={WWW: (0, 1)}) == ["/admin/*"]
    assert names_of(after, ["/admin/*"], served={WWW: (0, 1)}) == []


def test_many_new_guards_are_all_named_and_the_busiest_comes_first():
    paths = [f"/{letter}" for letter in "abcdefghijklmno"]
    assert names_of(guarded({"/o": 50}), new_guards=paths) == ["/o", *paths[:-1]]


def test_services_that_are_judged_together_name_their_guards():
    before = levels({WWW: votes(30), API: votes(30)})
    after = {WWW: guarded({"/a": 90}, networks=3), API: guarded({"/b": 90}, networks=6)[3:]}
    names = [one.name for one in worse_services(Baseline(errors=before), after, ())]
    assert names == [f"more-errors/{API}/b", f"more-errors/{WWW}/a"]


def test_servfail_counts_only_if_it_is_new_and_not_accepted():
    def names(accepted=()):
        baseline = Baseline(answered=(WWW,), accepted=accepted)
        return [one.name for one in worse_services(baseline, {}, [WWW, API])]

    assert names() == [f"more-errors/{WWW}"]
    assert names(accepted=("more-errors",)) == []


def test_only_an_edge_finds_servfail_and_only_for_a_service_without_an_answer(tmp_path):
    config = loaded(tmp_path)
    for region, expected in ((None, (API,)), ("east", ())):
        plan = compile_plan(config, generation=0, region=region, geo=None)
        services = {**plan.services, API: replace(plan.services[API], chain=(Leader(),))}
        assert servfail_services(replace(plan, services=services), Status()) == expected


@pytest.mark.parametrize(("networks", "is_enough"), [(0, False), (4, False), (5, True)])
def test_a_judgement_needs_five_client_networks(networks, is_enough):
    recent = {WWW: votes(networks)} if networks else {}
    assert has_enough_clients(levels(recent)) is is_enough
    assert can_tell(Baseline(errors=BEFORE), recent) is is_enough


@pytest.mark.parametrize(("errors", "expected"), [(0.3, True), (1.0, False)])
def test_a_node_whose_requests_all_fail_already_can_not_tell(errors, expected):
    failing = {WWW: votes(30, errors)}
    assert can_tell(Baseline(errors=levels(failing)), failing) is expected
