from gslb.control.plans.comparison.statuses import with_known_regions
from gslb.model import Leadership, RegionStatus, State, Status

UP, DOWN, UNKNOWN = map(RegionStatus, (State.UP, State.DOWN, State.UNKNOWN))


def test_region_leaving_unknown_state_is_not_counted_as_a_change():
    before = Status(regions={"eu-west": UNKNOWN, "us-east": UP})
    after = Status(regions={"eu-west": DOWN, "us-east": DOWN})
    assert with_known_regions(before, after).regions == {"eu-west": DOWN, "us-east": UP}


def test_finding_the_first_leader_has_moved_nobody():
    before = Status(leaders={"new": Leadership(), "moved": Leadership("eu-west")})
    after = Status(leaders=dict.fromkeys(("new", "moved", "added"), Leadership("us-east")))
    leaders = {
        name: leader.region for name, leader in with_known_regions(before, after).leaders.items()
    }
    assert leaders == {"new": "us-east", "moved": "eu-west", "added": "us-east"}
