"""When a server gets a temporary limit, and how high that is."""

import pytest

from gslb.health.passive.temporary_limit import TemporaryLimiter

CHECK_INTERVAL_S = 2


class Timeline:
    """A server that is checked every two seconds."""

    def __init__(self):
        self.limiter = TemporaryLimiter()
        self.now = 100.0
        self.answers = 0

    def play(self, seconds, *, per_s, held=0, check="passes"):
        for _ in range(seconds // CHECK_INTERVAL_S):
            self.now += CHECK_INTERVAL_S
            self.answers += round(per_s * CHECK_INTERVAL_S)
            self.limiter.record_check(
                self.now,
                self.answers,
                held,
                has_passed=check == "passes",
                has_timed_out=check == "times out",
            )
        return self

    def overload(self, seconds, per_s=5):
        return self.play(seconds, per_s=per_s, held=1000, check="times out")

    @property
    def limit(self):
        return self.limiter.limit and self.limiter.limit.requests


def busy(held=2):
    return Timeline().play(20, per_s=5, held=held)


@pytest.mark.parametrize("check", ["passes", "fails"])
def test_a_server_whose_checks_end_in_time_has_no_limit(check):
    assert busy().play(60, per_s=5, held=10_000, check=check).limit is None


@pytest.mark.parametrize("long_polls", [0, 5000])
def test_a_limited_server_may_keep_what_it_held_and_get_30_s_of_its_best_rate(long_polls):
    server = busy(long_polls)
    passed_at = server.now
    assert server.overload(2, per_s=1).limiter.limit == (long_polls + 150, passed_at)


def test_the_limit_rises_with_the_rate_but_does_not_fall_with_it():
    server = busy().overload(2)
    assert server.limit == 152
    assert server.overload(30, per_s=20).limit == 602
    assert server.overload(200, per_s=2).limit == 602


@pytest.mark.parametrize(("held", "is_half_used"), [(5, False), (76, False), (77, True)])
def test_a_limit_is_half_used_from_half_of_its_allowance(held, is_half_used):
    server = busy().play(2, per_s=5, held=held, check="times out")
    assert (server.limit, server.limiter.is_half_used) == (152, is_half_used)


def test_the_limit_ends_30_s_after_the_last_timeout():
    server = busy().overload(10, per_s=20).play(28, per_s=5, held=7)
    assert server.limit == 607
    assert server.play(2, per_s=5).limit is None


def test_the_next_overload_does_not_count_on_an_old_rate():
    server = busy().overload(10, per_s=20).play(62, per_s=5)
    assert server.overload(2).limit == 150


def test_a_check_that_fails_in_time_does_not_make_the_backlog_usual():
    server = busy().overload(10).play(2, per_s=5, held=152, check="fails")
    assert server.overload(2).limit == 152


@pytest.mark.parametrize("monitor_per_s", [0, 0.2])
def test_an_idle_standby_has_no_limit_until_it_has_shown_its_rate(monitor_per_s):
    server = Timeline()
    for _ in range(20):
        server.answers += round(10 * monitor_per_s)
        server.play(10, per_s=0)
    assert server.overload(8, per_s=0).limit is None
    assert server.overload(2, per_s=30).limit == 900


def test_a_server_that_answers_nothing_for_a_minute_loses_its_limit():
    server = busy().overload(30, per_s=0)
    assert server.limit == 152
    assert server.overload(30, per_s=0).limit is None


def test_a_server_gets_no_limit_before_a_check_has_shown_what_is_usual():
    assert Timeline().overload(60).limit is None


def test_a_node_that_gets_all_answers_for_a_while_does_not_take_the_whole_limit():
    server = Timeline().play(20, per_s=2.5).overload(2, per_s=2.5)
    assert server.limit == 75
    for _ in range(10):
        server.overload(8, per_s=5).overload(8, per_s=0)
    assert server.limit < 110  # the server's whole rate would give 150


def test_counters_that_start_again_give_no_rate():
    server = busy()
    server.answers = 0
    assert server.overload(2).limit is None


def test_checks_in_quick_succession_do_not_inflate_the_rate():
    server = busy()
    server.limiter.record_check(
        server.now + 0.01, server.answers + 3, 2, has_passed=False, has_timed_out=True
    )
    assert server.limit == 152


def test_the_limit_soon_makes_room_for_long_polls_while_the_checks_pass():
    """After one timeout, a failover brings 1,500 polls that the server simply holds."""
    server = Timeline().play(40, per_s=2, held=60).play(2, per_s=2, held=60, check="times out")
    for _ in range(4):
        server.play(2, per_s=2, held=server.limit)
    assert server.limit > 1560


@pytest.mark.parametrize("passes_late", [True, False])
def test_a_check_that_passes_late_shows_that_the_requests_are_in_no_queue(passes_late):
    """The check is slower than its timeout, while long polls arrive."""
    server = Timeline().play(40, per_s=2, held=60).play(2, per_s=2, held=60, check="times out")
    assert server.limit == 120
    for _ in range(3):
        if passes_late:
            server.limiter.record_late_pass()
        server.play(2, per_s=2, held=server.limit, check="times out")
    assert server.limit == (300 if passes_late else 120)
