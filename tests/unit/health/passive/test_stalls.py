"""Which URLs stall, and which only look so."""

import pytest

from gslb.health.passive.samples import RequestGroup, RequestProgress
from gslb.health.passive.score import NETWORKS_MIN
from gslb.health.passive.stalls import StallDetector
from gslb.health.passive.tally import VoteTally

PATH = b"/chat"
USERS = range(10)
STRANGERS = range(100, 100 + NETWORKS_MIN - 1)

QUICK = (RequestProgress.BEGUN,)
OPEN = (*QUICK, RequestProgress.WATCHED)
COMPLETE = (*OPEN, RequestProgress.COMPLETED)
STALL = (*OPEN, RequestProgress.STALLED)
WAIT = (RequestProgress.STILL_STALLED,)
END_LATE = (*STALL, *WAIT, RequestProgress.COMPLETED)


def play(*periods):
    """Each period has its seconds, and what happens to some networks in each of them.

    An event may begin with the id of the server.
    """
    detector = StallDetector()
    seconds = (events for duration_s, events in periods for _ in range(duration_s))
    for now, events in enumerate(seconds):
        tally = VoteTally()
        for networks, event in events.items():
            server, *kinds = event if isinstance(event[0], str) else ("", *event)
            for network in networks:
                for kind in kinds:
                    if kind is RequestProgress.BEGUN:
                        tally.add_good(network, PATH)
                    else:
                        tally.add_progress(network, PATH, kind, server)
        detector.add(tally.sample(RequestGroup("www", "web")))
        detector.update(NETWORKS_MIN, now)
    return detector


@pytest.mark.parametrize(
    ("before", "after", "stalls"),
    [
        ({USERS: COMPLETE}, {USERS: STALL}, True),
        ({range(250): COMPLETE}, {range(250): STALL}, True),
        ({USERS: COMPLETE}, {USERS: STALL, STRANGERS: COMPLETE}, True),
        ({USERS: COMPLETE}, {STRANGERS: STALL}, False),
        ({USERS: COMPLETE}, {USERS: STALL, range(20, 25): COMPLETE}, False),
        ({USERS: COMPLETE}, {USERS: STALL, range(20, 40): QUICK}, False),
        ({USERS: COMPLETE}, {USERS: END_LATE}, False),
        ({USERS: OPEN}, {USERS: STALL}, False),
        ({USERS: END_LATE}, {USERS: STALL}, False),
        ({STRANGERS: COMPLETE}, {USERS: STALL}, False),
    ],
    ids=[
        "outage",
        "busy pool",
        "strangers hide it",
        "only strangers",
        "some complete",
        "most are short",
        "they end late",
        "subscriptions",
        "watches",
        "a forged past",
    ],
)
def test_a_url_stalls_if_most_used_to_complete_and_almost_none_does(before, after, stalls):
    assert play((30, before), (70, after)).stalled == ({PATH: ()} if stalls else {})


OTHERS = range(20, 30)
BALANCED = [(1, {USERS: ("a", *COMPLETE)}), (1, {USERS: ("b", *COMPLETE)})] * 15


def test_a_url_stalls_at_one_server_of_two_for_as_long_as_that_hangs():
    hang = [(1, {USERS: ("a", *COMPLETE)}), (1, {USERS: ("b", *STALL)})] * 150
    assert play(*BALANCED, *hang).stalled == {PATH: ("b",)}
    assert not play(*BALANCED, *hang, *BALANCED).stalled


@pytest.mark.parametrize(
    "after",
    [
        {USERS: ("a", *COMPLETE), STRANGERS: ("b", *STALL)},
        {range(30, 110): ("a", *COMPLETE), range(5): ("b", *STALL)},
        {OTHERS: ("a", *COMPLETE), range(30, 38): ("a", *STALL), range(5): ("b", *STALL)},
        {STRANGERS: ("a", *COMPLETE), range(30, 60): QUICK, USERS: ("b", *STALL)},
    ],
    ids=["strangers", "few of all", "it stalls everywhere", "no peer completes"],
)
def test_which_stalls_do_not_show_a_hung_server(after):
    assert not play(*BALANCED, (70, after)).stalled


def test_a_few_stalls_may_be_all_responses_of_a_server_by_chance():
    rare = [(1, {USERS: ("a", *COMPLETE)}), (69, {}), (1, {USERS: ("a", *COMPLETE)})]
    assert not play(*BALANCED, *rare, (1, {range(6): ("b", *STALL)}), (10, {})).stalled


def test_a_stall_is_reported_from_a_minute_until_the_repair():
    healthy = {USERS: COMPLETE}
    assert not play((60, healthy), (40, {USERS: STALL})).stalled
    assert play((20, healthy), (600, {USERS: STALL})).stalled
    assert not play((20, healthy), (600, {USERS: STALL}), (20, healthy)).stalled


def test_a_stall_goes_on_while_its_clients_only_wait():
    waiting = [(5, {USERS: WAIT}), (25, {})] * 10
    assert play((30, {USERS: COMPLETE}), (30, {}), (5, {USERS: STALL}), (25, {}), *waiting).stalled


def test_strangers_cannot_erase_the_past_during_a_stall():
    attack = {USERS: STALL, STRANGERS: COMPLETE}
    assert play((30, {USERS: COMPLETE}), (200, attack), (70, {USERS: STALL})).stalled


def test_a_rolling_deployment_that_ends_all_subscriptions_gives_them_no_past():
    ending = {USERS: (*WAIT, RequestProgress.COMPLETED, *OPEN)}
    assert not play((30, ending), (90, {USERS: STALL})).stalled


def test_subscriptions_with_heartbeats_that_seem_stalled_when_they_are_left_get_no_past():
    leaving = [(30, {(network,): STALL}) for network in range(60)]
    assert not play(*leaving, (30, {USERS: COMPLETE}), (90, {USERS: STALL})).stalled


def test_the_few_responses_that_still_complete_in_a_busy_pool_do_not_hide_a_stall():
    outage = {range(10, 100): STALL, range(6): COMPLETE}
    assert play((30, {range(100): COMPLETE}), (200, outage)).stalled
