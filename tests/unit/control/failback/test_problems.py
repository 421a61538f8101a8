"""What operators are told about holds, and about losses that aren't proven."""

from gslb.control.failback.problems import failback_pending, unproven_losses
from gslb.control.failback.proof import Doubt
from gslb.model import RegionStatus, State, Status
from tests.support.control.overrides import active_overrides

DOUBT = Doubt("no witness reaches that edge", since=5.0)


def test_only_a_hold_waits_for_an_operator():
    active = active_overrides({"eu": "hold", "us": "delayed_failback", "ap": "drain"})
    # At first, this edge may not have seen the failure yet.
    assert not list(failback_pending(active, Status(), 1000))
    [problem] = failback_pending(active, Status(), 10_001)
    assert problem.subject.name == "eu failback"


def test_the_page_of_a_lost_region_is_one_for_all_its_services():
    status = Status(regions={"eu": RegionStatus(State.DOWN)})
    [problem] = unproven_losses({"www@eu": DOUBT, "api@eu": DOUBT}, status)
    assert DOUBT.text in problem.text
    assert "`gslb drain eu`" in problem.text
    assert problem.since == DOUBT.since


def test_the_page_of_one_service_does_not_advise_to_drain_its_region():
    [problem] = unproven_losses({"www@eu": DOUBT}, Status(regions={"eu": RegionStatus(State.UP)}))
    assert "`gslb drain www@eu`" in problem.text
