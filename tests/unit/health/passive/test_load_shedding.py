"""When a server counts as overloaded, and when as working."""

import math

import pytest

from gslb.health.passive.load_shedding import SILENCE_MAX_S, LoadShedder
from gslb.health.passive.samples import RequestGroup
from gslb.health.passive.tally import VoteTally

MANY = range(10)


class Timeline:
    """A server with one check and one sample each second."""

    def __init__(self):
        self.shedder = LoadShedder()
        self.now = 0
        self.answered_at = -math.inf

    def play(self, seconds, *, answered=(), gave_up=(), times_out=True):
        """`answered` and `gave_up` have the network of each request in a second."""
        tally = VoteTally()
        for network in answered:
            tally.add_good(network, b"")
        for network in gave_up:
            tally.add_failure(network, b"")
        for _ in range(int(seconds)):
            self.now += 1
            self.shedder.record_check(self.now, has_timed_out=times_out)
            self.answered_at = self.now if answered else self.answered_at
            if answered or gave_up:
                sample = tally.sample(RequestGroup("", "web"))
                self.shedder.record_requests(sample, self.now, self.answered_at)
        return self

    @property
    def is_overloaded(self):
        return self.shedder.is_overloaded

    @property
    def is_working(self):
        return self.shedder.is_working(self.now)


def overloaded():
    return Timeline().play(10, answered=MANY).play(5, gave_up=MANY)


def test_three_checks_must_time_out_in_a_row():
    server = Timeline().play(2, gave_up=MANY).play(9, gave_up=MANY, times_out=False)
    assert not server.play(2, gave_up=MANY).is_overloaded
    assert server.play(1, gave_up=MANY).is_overloaded


@pytest.mark.parametrize(
    ("answered", "gave_up"),
    [((), [1, 2, 3, 4] * 100), ([20, 21], [*MANY] * 100), (MANY, [*MANY] * 4), ((), ())],
    ids=["four networks", "others are served", "long polls", "idle"],
)
def test_which_clients_cause_no_load_shedding(answered, gave_up):
    assert not Timeline().play(30, answered=answered, gave_up=gave_up).is_overloaded


def test_an_overloaded_server_returns_after_two_good_checks_in_a_row():
    server = overloaded().play(1, times_out=False).play(1)
    assert server.play(1, times_out=False).is_overloaded
    assert not server.play(1, times_out=False).is_overloaded
    assert not server.is_working


def test_shedding_ends_even_if_the_check_never_passes():
    server = overloaded().play(20, gave_up=MANY).play(SILENCE_MAX_S - 1)
    assert (server.is_overloaded, server.is_working) == (True, True)
    server.play(2).play(9, answered=MANY)
    assert (server.is_overloaded, server.is_working) == (False, False)


def test_a_server_that_stops_answering_before_most_clients_give_up_is_not_working():
    server = Timeline().play(10, answered=range(50), gave_up=range(5)).play(3, gave_up=range(5))
    server.play(3, gave_up=range(50))
    assert (server.is_overloaded, server.is_working) == (True, False)
