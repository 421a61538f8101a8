"""How soon, and how often, secondaries follow health and addresses."""

from itertools import groupby, pairwise

import pytest

from gslb.edge.dns.transfers.damper import (
    ADDRESSES_S,
    DOWN_S,
    ROTATION_S,
    UP_S,
    AliasTarget,
    Damper,
    TransferInputs,
)
from gslb.model import RegionAddresses, RegionStatus, State, Status

DOWN = RegionStatus(State.DOWN)


def left_out(damper, now, *down):
    damper.observe(Status(regions=dict.fromkeys(down, DOWN)), {}, now)
    return sorted(damper.inputs.states)


def test_a_region_leaves_and_returns_after_a_while():
    damper = Damper(TransferInputs())
    assert [left_out(damper, now, "eu") for now in (0, DOWN_S - 1, DOWN_S)] == [[], [], ["eu"]]
    assert [left_out(damper, 100 + now) for now in (0, UP_S - 1, UP_S)] == [["eu"], ["eu"], []]


def test_a_short_loss_changes_nothing_and_a_flapping_region_stays_out():
    for down_s, expected in ((DOWN_S - 1, [[]]), (DOWN_S + 1, [[], ["eu"]])):
        damper = Damper(TransferInputs())
        seen = [left_out(damper, now, *["eu"] * (now % UP_S < down_s)) for now in range(1000)]
        assert [regions for regions, _ in groupby(seen)] == expected


def test_a_region_that_is_back_returns_at_once_if_another_one_is_lost():
    damper = Damper(TransferInputs({"eu": State.DOWN}))
    assert [left_out(damper, now, "us") for now in (0, DOWN_S)] == [["eu"], ["us"]]


def test_drains_and_services_count_but_an_unknown_state_does_not():
    damper = Damper(TransferInputs())
    status = Status(
        regions={"eu": RegionStatus(State.DRAINING), "us": RegionStatus(State.UNKNOWN)},
        services={"www@us": DOWN},
    )
    for now in (0, DOWN_S):
        damper.observe(status, {}, now)
    assert damper.inputs.states == {"eu": State.DRAINING, "www@us": State.DOWN}


def test_a_service_stays_in_a_region_that_fails_only_for_the_others():
    damper = Damper(TransferInputs())
    up = RegionStatus(State.UP)
    failing = Status(regions={"eu": DOWN}, services={"www@eu": up})
    seen = []
    for now in range(100):
        damper.observe(failing if now < 20 else Status(regions={"eu": up}), {}, now)
        seen.append(damper.inputs.states)
    kept = {"eu": State.DOWN, "www@eu": State.UP}
    assert [states for states, _ in groupby(seen)] == [{}, kept, {}]


def test_a_service_with_a_status_of_its_own_does_not_return_before_its_region():
    damper = Damper(TransferInputs({"eu": State.DOWN}))
    up = RegionStatus(State.UP)
    damper.observe(Status(regions={"eu": up}, services={"www@eu": up}), {}, 0)
    assert damper.inputs.states == {"eu": State.DOWN}


def test_addresses_of_a_region_that_rotate_change_once_in_a_while():
    damper = Damper(TransferInputs())
    seen = []
    for now in range(100):
        addresses = RegionAddresses((f"192.0.2.{now}",))
        damper.observe(Status(addresses={"eu": addresses}), {}, now)
        seen.append(damper.inputs.addresses["eu"].ipv4[0])
    assert [regions for regions, _ in groupby(seen)] == [
        f"192.0.2.{now}" for now in range(0, 100, int(ADDRESSES_S))
    ]
    damper.hurry()
    damper.observe(Status(), {}, 100)
    assert damper.inputs.addresses == {}


def test_a_region_keeps_its_last_addresses():
    damper = Damper(TransferInputs(addresses={"eu": RegionAddresses(("192.0.2.1",))}))
    damper.observe(Status(addresses={"eu": RegionAddresses(), "us": RegionAddresses()}), {}, 1000)
    assert damper.inputs.addresses == {"eu": RegionAddresses(("192.0.2.1",))}


def target(version):
    return AliasTarget(RegionAddresses((f"10.0.{version >> 8}.{version & 255}",)))


def change_times(observations, duration_s):
    """When the inputs change. `observations(now)` returns the Status and the ALIAS targets."""
    damper = Damper(TransferInputs())
    times = []
    for now in range(duration_s):
        before = damper.inputs
        damper.observe(*observations(now), now)
        if damper.inputs != before:
            times.append(now)
    return times


def rotating(now, period_s=20):
    """Targets that change in every period, each at another moment."""
    return {f"cdn{number}": target((now + number) // period_s) for number in range(period_s)}


@pytest.mark.parametrize("period_s", [5, 20, 60])
def test_many_rotating_targets_change_the_zone_rarely(period_s):
    times = change_times(lambda now: (Status(), rotating(now, period_s)), 1200)
    intervals_s = [later - earlier for earlier, later in pairwise(times)]
    assert min(intervals_s) >= ADDRESSES_S
    assert intervals_s[-3:] == [ROTATION_S] * 3


def test_many_rotating_regions_change_the_zone_together():
    def observations(now):
        addresses = {name: alias.addresses for name, alias in rotating(now).items()}
        return Status(addresses=addresses), {}

    assert change_times(observations, 100) == [0, 30, 60, 90]


def test_real_changes_do_not_wait_for_rotating_targets():
    def observations(now):
        aliases = rotating(now)
        aliases["moves"] = target(1 if 500 <= now < 510 else 0)  # and it moves back
        if now >= 540:
            aliases["new"] = target(0)
        return Status(regions={"eu": DOWN} if now >= 535 else {}), aliases

    times = [now for now in change_times(observations, 600) if now >= 500]
    assert times == [500, 500 + ADDRESSES_S, 540, 535 + DOWN_S]


def test_a_target_that_has_stopped_rotating_is_followed_at_once_again():
    def observations(now):
        return Status(), {"cdn": target(min(now, 100) if now < 450 else 999)}

    assert change_times(observations, 460) == [0, 300, 450]
