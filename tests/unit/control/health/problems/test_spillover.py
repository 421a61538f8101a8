"""A pool that sends clients away is a problem."""

import pytest

from gslb.control.health.problems.spillover import moving_pools
from gslb.control.health.responses import SpilloverRow
from gslb.model import ServicePool, SpilloverCause


def row(service, share, cause=SpilloverCause.SLOW):
    return SpilloverRow(
        service=service, pool="web", share=share, dns_weight=1.0, cause=cause, reason="the evidence"
    )


def test_a_pool_is_reported_once_with_its_worst_service():
    [problem] = moving_pools("eu", [row("www", 0.9), row("api", 0.1)])
    assert problem.subject.name == "eu/web"
    assert problem.text == (
        "eu is slow: spillover is active for api and www in pool web at {nodes}; the evidence; "
        "with `spillover: always`, clients move to a healthier region"
    )


@pytest.mark.parametrize(
    ("share", "cause", "level"),
    [
        (0.8, SpilloverCause.SLOW, None),
        (0.4, SpilloverCause.ERRORS, "page"),
        (0.4, SpilloverCause.CAPACITY, None),
    ],
)
def test_spillover_pages_if_a_fault_has_driven_most_clients_away(share, cause, level):
    assert [problem.level for problem in moving_pools("eu", [row("www", share, cause)])] == [level]


def test_a_repaired_pool_does_not_page_while_its_clients_return():
    [problem] = moving_pools("eu", [row("www", 0.1)], repaired={ServicePool("www", "web")})
    assert problem.level is None


@pytest.mark.parametrize(
    ("cause", "repaired", "state"),
    [
        (SpilloverCause.RETURNING, ["www", "api"], "recovering"),
        (SpilloverCause.RETURNING, ["www"], "active"),
        (SpilloverCause.CAPACITY, ["www", "api"], "active"),
    ],
)
def test_a_pool_is_recovering_if_the_clients_of_all_services_return_and_are_served(
    cause, repaired, state
):
    rows = [row("www", 0.1, SpilloverCause.RETURNING), row("api", 0.9, cause)]
    [problem] = moving_pools("eu", rows, {ServicePool(service, "web") for service in repaired})
    assert problem.state == state
