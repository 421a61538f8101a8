"""Which changes of a spillover are one step."""

from gslb.control.status.history.steps import to_steps
from tests.unit.control.status.history.spillover_events import weight


def texts(*changes):
    events = [weight(10 * index, *change.split()) for index, change in enumerate(changes)]
    return [step.text for step in to_steps(events, "eu")]


def test_a_service_that_returns_later_than_another_is_part_of_the_same_return():
    assert texts("www 0.25", "api 0.25", "www 1.00", "api 0.50") == [
        "0.25 (and 1 more)",
        "clients returned to eu in 2 steps within 10 s",
    ]


def test_a_relapse_divides_the_return():
    assert texts("www 0.25", "www 0.50", "www 0.25", "www 0.50") == ["0.25", "0.50", "0.25", "0.50"]
