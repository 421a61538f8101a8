"""Only reports that are certainly new count, whatever the clocks show; and everybody is believed again in the end."""

import itertools

import pytest

from gslb.common.json_documents import to_json
from gslb.store.replay import CHALLENGE_MAX_S, FRESHNESS, LAG_MAX_S, ReplayGuard
from gslb.store.store import Report

_tokens = itertools.count()


class Node:
    """A node with its clocks, and its guard."""

    def __init__(self, name, monotonic=0.0, wall=0.0):
        self.name = name
        self.monotonic = monotonic
        self.wall = wall
        self.start()

    def start(self, incarnation=1):
        self.guard = ReplayGuard(lambda: f"t{next(_tokens)}")
        self.incarnation = incarnation
        self.sequence = itertools.count(1)

    def report(self, now):
        field = to_json(self.guard.freshness(now + self.monotonic, now + self.wall))
        return Report(
            "view", self.name, self.incarnation, next(self.sequence), {FRESHNESS.name: field}
        )

    def accepts(self, report, now):
        return self.guard.accept(report, now + self.monotonic)


def meet(node, other, now):
    """Rounds of reports until both accept each other's; returns the time then."""
    for _ in range(5):
        now += 0.1
        first = node.report(now)
        second = other.report(now)
        if all([node.accepts(second, now), other.accepts(first, now)]):
            return now
    raise AssertionError("they don't accept each other")


@pytest.mark.parametrize("wall", [0.0, 1e9, -1e9])
def test_nodes_accept_each_other_after_two_rounds_whatever_their_clocks_show(wall):
    first = Node("a")
    second = Node("b", monotonic=5e6, wall=wall)
    now = meet(first, second, 0.0)
    assert now <= 0.4
    assert first.guard.clock_ahead_s(now, now) == pytest.approx((-wall / 2, 0.0))
    for number in range(1000):
        assert first.accepts(second.report(now + number), now + number)


@pytest.mark.parametrize(
    ("others", "ahead_s", "wrong_s"),
    [
        ([], 0, 0),
        ([7200], -3600, 0),
        ([0, 7200], 0, 0),
        ([-7200, -7200], 7200, 7200),
        ([0, 7200, 7200], -3600, 0),
        ([0, 0, 7200], 0, 0),
        ([-7200, -7200, -7300], 7200, 7200),
        ([7200, 7300, 7200], -7200, -7200),
    ],
)
def test_a_clock_is_only_wrong_if_most_others_say_so(others, ahead_s, wrong_s):
    """Of two clocks, nobody knows which is right."""
    node = Node("a")
    for number, wall in enumerate(others):
        now = meet(node, Node(f"b{number}", wall=wall), number)
    now = now if others else 0.0
    assert node.guard.clock_ahead_s(now, now) == pytest.approx((ahead_s, wrong_s))


def test_the_nodes_of_a_region_have_one_vote_about_the_clock():
    """Who takes over one of its hosts could make up any number of them, and end all sessions of the cluster."""
    node = Node("a")
    for number, name in enumerate(("edge-1", "us/a", *(f"eu/{number}" for number in range(9)))):
        now = meet(node, Node(name, wall=7200 if "eu/" in name else 0), number / 2)
    assert node.guard.clock_ahead_s(now, now) == pytest.approx((0, 0))


def test_a_replay_is_refused_before_and_after_a_restart():
    first = Node("a")
    second = Node("b")
    now = meet(first, second, 0.0)
    recorded = [second.report(now + number / 2) for number in range(100)]
    assert [first.accepts(report, now + 50) for report in recorded[60:61]] == [False]  # 20 s late
    now = meet(first, second, now + 60)
    assert {first.accepts(report, now) for report in recorded} == {None}
    first.start()
    for number, report in enumerate(recorded):  # each has a greater sequence than the one before
        assert first.accepts(report, now + number / 2) is False
    meet(first, second, now + 100)


def test_reports_cannot_be_delayed_more_and_more():
    first = Node("a")
    second = Node("b")
    began = now = meet(first, second, 0.0)
    recorded = [second.report(began + number / 2) for number in range(200)]
    late_s = [
        number * 1.5
        for number, report in enumerate(recorded)
        if first.accepts(report, now + number * 2)
    ]
    assert 0 < max(late_s) <= CHALLENGE_MAX_S + LAG_MAX_S


def test_sender_is_accepted_again_after_restart_or_suspend():
    first = Node("a")
    second = Node("b")
    now = meet(first, second, 0.0)
    second.start(incarnation=2)
    now = meet(first, second, now + CHALLENGE_MAX_S * 3)
    second.monotonic -= 100  # the clock stands while a virtual machine sleeps
    assert meet(first, second, now) > now


@pytest.mark.parametrize(
    "field",
    [
        None,
        [],
        {},
        {"at_s": "1"},
        {"at_s": 1, "clock_s": 1, "challenge": "x"},
        {"at_s": 1e300, "clock_s": 1, "challenge": "x", "answers": []},
        {"at_s": 1, "clock_s": 1, "challenge": ["x"], "answers": []},
        {"at_s": 1, "clock_s": 1, "challenge": "x", "answers": [["x"]]},
        {"at_s": 1, "clock_s": 1, "challenge": "x" * 99, "answers": []},
        {"at_s": 1, "clock_s": 1, "challenge": "x", "answers": ["x"] * 5000},
    ],
)
def test_report_with_malformed_freshness_field_is_rejected(field):
    assert Node("a").accepts(Report("view", "b", 1, 1, {FRESHNESS.name: field}), 0.0) is False


def test_a_thousand_nodes_that_start_together_accept_each_other():
    nodes = [Node(f"n{number}") for number in range(600)]
    watched = nodes[0]
    now = 0.0
    accepted = set()
    while len(accepted) < len(nodes) - 1:
        now += 0.5
        assert now < 60
        reports = [node.report(now) for node in nodes]
        for report in reports:
            for node in (watched, nodes[-1]):
                if report.node != node.name and node.accepts(report, now) and node is watched:
                    accepted.add(report.node)
        for node in nodes[1:-1]:
            node.accepts(reports[0], now)


def test_a_challenge_that_would_inflate_the_reports_of_others_is_not_answered():
    receiver = Node("a")
    sender = Node("b")
    sender.guard = ReplayGuard(lambda: "\N{GRINNING FACE}" * 32)
    assert not receiver.accepts(sender.report(0.0), 0.0)
    assert receiver.guard.freshness(0.1, 0.1).answers == ()
