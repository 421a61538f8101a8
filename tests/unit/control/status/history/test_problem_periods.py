"""Which problems the history records, and when."""

from dataclasses import replace

from gslb.control.problems.merge import ClusterProblem
from gslb.control.status.history.problem_periods import PERIODS_MAX, ProblemPeriods
from gslb.model.problems import ProblemState
from tests.support.control.problems import about

SLOW = ClusterProblem("server_slow", about("eu/web/web-1"), "ticket", 0.0, "web-1 is slow")
PAGE = replace(SLOW, level="page")


def recorded(by_second, started_at=-100):
    """Return the second, the level and the end of each record."""
    periods = ProblemPeriods(started_at)
    return [
        (now, period.problem.level, period.ended_at)
        for now, problems in enumerate(by_second + [[]] * 60)
        for period in periods.update(problems, now)
    ]


def test_a_problem_is_recorded_although_it_is_too_short_for_an_alert():
    assert recorded([[SLOW]] * 70) == [(2, "ticket", None), (100, "ticket", 70)]


def test_a_ticket_of_a_moment_is_not_recorded():
    assert recorded([[SLOW], [SLOW], []] * 20) == []


def test_a_flapping_problem_is_recorded_once():
    assert recorded(([[PAGE]] * 10 + [[]] * 10) * 5) == [(0, "page", None), (120, "page", 90)]


def test_only_pages_are_recorded_at_startup():
    assert recorded([[SLOW, PAGE]] * 10, started_at=0) == [(0, "page", None), (40, "page", 10)]


def test_a_problem_ends_when_it_has_recovered():
    recovered = replace(SLOW, state=ProblemState.RECOVERED)
    assert recorded([[PAGE]] * 10 + [[recovered]] * 50) == [(0, "page", None), (40, "page", 10)]


def test_the_periods_are_limited():
    many = [replace(SLOW, subject=about(f"eu/web/{number}")) for number in range(PERIODS_MAX + 9)]
    assert len(recorded([many] * 5)) == 2 * PERIODS_MAX


def test_a_problem_does_not_end_by_becoming_a_symptom():
    cause = replace(PAGE, rule="region_down", symptoms=(SLOW.key,))
    assert (50, "ticket", 20) in recorded([[SLOW]] * 10 + [[cause]] * 10)


def test_a_page_ends_as_the_symptom_of_a_ticket():
    cause = replace(SLOW, rule="region_degraded", symptoms=(PAGE.key,))
    assert (40, "page", 10) in recorded([[PAGE]] * 10 + [[cause]] * 10)
