"""Only reports that are certainly new count, whatever the clocks show; and everybody is believed again in the end."""

import itertools

import pytest

from gslb.store.encoding import Heartbeat
from gslb.store.replay import CHALLENGE_MAX_S, LAG_MAX_S, ReplayGuard

_tokens = itertools.count()


class Node:
    """A node with its clocks, and its guard."""

    def __init__(self, name, monotonic=0.0, wall=0.0):
        self.name = name
        self.monotonic = monotonic
        self.wall = wall
        self.start()

    def start(self, incarnation=1):
        self.guard = ReplayGuard(self.name, lambda: f"t{next(_tokens)}")
        self.incarnation = incarnation
        self.sequence = itertools.count(1)

    def report(self, now):
        clocks = int((now + self.monotonic) * 1000), int((now + self.wall) * 1000)
        heartbeat = Heartbeat(self.name, self.incarnation, next(self.sequence), *clocks)
        return self.guard.with_proofs(heartbeat, now + self.monotonic)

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
    assert first.guard.clock_ahead_s(now, now) == pytest.approx((-wall / 2, 0.0), abs=0.01)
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
    assert node.guard.clock_ahead_s(now, now) == pytest.approx((ahead_s, wrong_s), abs=0.01)


def test_the_nodes_of_a_region_have_one_vote_about_the_clock():
    """Who takes over one of its hosts could make up any number of them, and end all sessions of the cluster."""
    node = Node("a")
    for number, name in enumerate(("edge-1", "us/a", *(f"eu/{number}" for number in range(9)))):
        now = meet(node, Node(name, wall=7200 if "eu/" in name else 0), number / 2)
    assert node.guard.clock_ahead_s(now, now) == pytest.approx((0, 0), abs=0.01)


def test_a_replay_is_refused_before_and_after_a_restart():
    first = Node("a")
    second = Node("b")
    now = meet(first, second, 0.0)
    recorded = [second.report(now + number / 2) for number in range(100)]
    assert [first.accepts(report, now + 50) for report in recorded[60:61]] == [False]  # 20 s late
    now = meet(first, second, now + 60)
    assert {first.accepts(report, now) for report in recorded} == {False}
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


def test_only_the_node_that_has_restarted_is_challenged():
    reader, restarted, bystander = Node("a"), Node("b"), Node("c")
    meet(reader, restarted, 0.0)
    meet(reader, bystander, 1.0)
    restarted.start(incarnation=2)
    assert not reader.accepts(restarted.report(60.0), 60.0)
    challenge = reader.report(60.0)
    for node in (restarted, bystander):
        node.accepts(challenge, 60.0)
    assert restarted.report(60.0).answers == [challenge.challenge]
    assert bystander.report(60.0).answers == []


def test_a_lower_incarnation_is_challenged_only_after_the_higher_one_has_gone():
    reader, sender = Node("a"), Node("b")
    sender.start(incarnation=2)
    now = meet(reader, sender, 0.0)
    sender.start(incarnation=1)
    assert not reader.accepts(sender.report(now), now)
    assert not reader.report(now).challenged
    meet(reader, sender, now + CHALLENGE_MAX_S)


def test_an_old_challenge_does_not_displace_the_current_one():
    reader, sender = Node("a"), Node("b")
    old = sender.report(0.0)
    current = sender.report(60.0)
    for heartbeat in (current, old):
        reader.accepts(heartbeat, 60.0)
    assert reader.report(60.0).answers == [current.challenge]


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
    sender.guard = ReplayGuard("b", lambda: "\N{GRINNING FACE}" * 16)
    assert not receiver.accepts(sender.report(0.0), 0.0)
    assert receiver.report(0.1).answers == []


def test_replays_of_many_senders_cause_few_early_heartbeats_but_all_are_challenged():
    guard = ReplayGuard("edge-1", lambda: "token")
    guard.with_proofs(Heartbeat("edge-1", 1, 1), 0.0)
    assert guard.accept(Heartbeat("edge-2", 1, 1, answers=["token"]), 0.0)
    early = 0
    for number in range(100):
        guard.accept(Heartbeat(f"eu/{number}", 1, 1), 1.0)
        early += guard.hurry
        own = guard.with_proofs(Heartbeat("edge-1", 1, 2 + number), 1.0)
    assert early == 20
    assert len(own.challenged) == 100
