"""Whether clients fare clearly worse than before."""

import random

import pytest

from gslb.health.passive.client_errors import (
    ALL_SERVICES,
    DeliveredVotes,
    ErrorLevel,
    clear_rises,
    main_error,
    rise_of,
)
from gslb.health.passive.sample_window import VOTES_S
from gslb.health.passive.samples import Served, Vote
from gslb.health.passive.tally import SAMPLED_MAX, VoteTally
from tests.support.health.client_votes import levels, random_votes, sample, votes


def worse(before, after):
    return set(clear_rises(levels(before), after))


@pytest.mark.parametrize(
    ("networks", "before", "after", "is_worse"),
    [
        (8, 0.0, 1.0, True),
        (4, 0.0, 1.0, False),
        (200, 0.1, 0.3, True),
        (2000, 0.0, 0.05, False),
        (200, 1.0, 1.0, False),
        (200, 0.8, 0.2, False),
    ],
)
def test_a_rise_must_be_large_and_have_several_networks(networks, before, after, is_worse):
    old = {"www": votes(networks, before, requests=20)}
    assert bool(worse(old, {"www": votes(networks, after, requests=20)})) == is_worse


def test_five_networks_are_enough_for_a_rise():
    rise = rise_of(levels({"www": votes(5) * 20}), {"www": votes(5, 1.0) * 20})
    assert rise.is_clear


def test_a_rise_is_less_certain_if_the_networks_differed_before():
    after = {"www": votes(20, 0.7) * 20}
    assert worse({"www": votes(20, 0.5) * 20}, after)
    assert not worse({"www": (votes(10, 1.0) + votes(10, first=10)) * 20}, after)


@pytest.mark.parametrize("visitors", [0, 3, 50])
def test_four_networks_veto_nothing_however_many_requests_they_send(visitors):
    attack = votes(4, 1.0, requests=10_000, first=1000) * 60
    assert not worse({"www": votes(50) * 8}, {"www": votes(visitors) + attack})


@pytest.mark.slow
@pytest.mark.parametrize("networks", [5, 8, 30, 200])
@pytest.mark.parametrize("share", [0.05, 0.5])
def test_chance_rarely_looks_like_a_rise(networks, share):
    chance = random.Random(1)

    def period():
        return {"www": random_votes(chance, networks, share)}

    assert sum(bool(worse(period(), period())) for _ in range(200)) == 0


def test_a_broken_service_is_found_beside_a_much_busier_one():
    before = {"www": votes(400), "api": votes(10)}
    assert worse(before, {"www": votes(400), "api": votes(10, 1.0)}) == {"api"}


def test_services_with_few_clients_are_judged_together():
    before = {str(n): votes(2, first=2 * n) for n in range(10)}
    after = {str(n): votes(2, 1.0, first=2 * n) for n in range(10)}
    assert worse(before, after) == {ALL_SERVICES}


def test_more_clients_of_a_service_that_failed_before_are_no_rise():
    before = {"www": votes(300), "broken": votes(10, 1.0, first=300)}
    assert not worse(before, {"www": votes(10), "broken": votes(300, 1.0, first=300)})


def test_a_service_without_earlier_requests_is_not_judged():
    assert not worse({"www": votes(10)}, {"www": votes(10), "": votes(100, 1.0, first=10)})


def test_an_incident_that_has_just_begun_is_part_of_the_level():
    delivered = DeliveredVotes()
    for second in range(20):
        delivered.add([sample("www", votes(20, float(second >= 18)))], second)
    assert delivered.highest_levels(19)["www"].share == 1.0


def test_only_recent_samples_about_the_whole_node_are_kept():
    delivered = DeliveredVotes()
    delivered.add([sample("www", votes(5)), sample("api", votes(5), Served.MOVED)], 0.0)
    assert delivered.highest_levels(0.0).keys() == {"www"}
    delivered.expire(VOTES_S)
    assert not delivered.highest_levels(VOTES_S)


def test_a_few_refusals_weigh_no_more_because_the_other_requests_are_sampled():
    served, refused = VoteTally(), VoteTally()
    for network in range(50 * SAMPLED_MAX):
        served.add_good(network, b"/")
    for network in range(-SAMPLED_MAX, 0):
        refused.add_good(network, b"")
        refused.add_refusal(network)
    level = levels({"www": VoteTally.joint_votes([served, refused])})["www"]
    assert level.share == pytest.approx(0.02, abs=0.01)


def test_the_main_error_is_that_of_most_networks():
    slow = [Vote(n, 1, 1, 1, 0) for n in range(3)]
    assert main_error([*slow, *votes(2, 1.0, requests=500, first=3)]) == "were slow"


def test_a_visitor_with_a_missing_icon_is_no_fifth_network():
    after = votes(4, 1.0) * 20 + votes(1, 0.2, first=4)
    assert not worse({"www": votes(50)}, {"www": after})


def test_four_networks_do_not_raise_the_level():
    delivered = DeliveredVotes()
    for second in range(60):
        delivered.add([sample("www", votes(4, 1.0) + votes(1, first=4 + second))], second)
    assert delivered.highest_levels(59)["www"].share < 0.1


def test_refusing_a_quarter_of_the_networks_is_a_clear_rise():
    after = (votes(15, 1.0) + votes(45, first=15)) * 6
    assert worse({"www": votes(60) * 6}, {"www": after}) == {"www"}
    assert not worse({"www": votes(5) * 70}, {"www": after})  # these five may have been lucky


def test_the_pooled_level_of_two_nodes_is_that_of_all_their_clients():
    good = votes(3)
    bad = votes(9, 0.8, first=3)
    pooled = ErrorLevel.pooled(list(levels({"a": good, "b": bad}).values()))
    joint = levels({"a": good + bad})["a"]
    assert (pooled.share, pooled.spread) == pytest.approx((joint.share, joint.spread))
