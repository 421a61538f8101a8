"""Short faults move nobody, and real losses still fail over: see disturbances.py."""

from dataclasses import asdict, replace

import pytest

from tests.simulation.disturbances import (
    HARMLESS_IF_MANUAL_S,
    HARMLESS_S,
    PRIMARY,
    STANDBY,
    TWO_HOSTS,
    Disturbance,
    Fault,
    play,
    violations,
)
from tests.simulation.trace import Request, Trace

SCENARIOS = [
    Disturbance(Fault.RESTART, HARMLESS_S[Fault.RESTART], death=Fault.RESTART, pause_s=3),
    Disturbance(Fault.SLOW, 15, death=Fault.UPLINK, pause_s=-1, has_check=True),
    Disturbance(Fault.HANG, HARMLESS_S[Fault.HANG]),
    Disturbance(Fault.FREEZE, HARMLESS_S[Fault.FREEZE], death=Fault.CRASH, pause_s=3),
    Disturbance(Fault.UPLINK, HARMLESS_IF_MANUAL_S, is_manual=True),
    Disturbance(Fault.RESTART, HARMLESS_IF_MANUAL_S, is_manual=True, flaps=True),
]


@pytest.mark.parametrize("scenario", SCENARIOS, ids=lambda one: f"{one.fault}-{one.for_s:g}")
@pytest.mark.long
def test_only_a_lasting_fault_moves_clients(new_cluster, scenario):
    assert violations(scenario, play(scenario, new_cluster(**asdict(TWO_HOSTS)))) == []


def test_the_invariants_notice_wrong_runs():
    def violated(scenario, served_by):
        trace = Trace(requests=[Request(100.0, "", PRIMARY, PRIMARY, served_by, "200", 0.1)])
        return [one.invariant for one in violations(scenario, trace)]

    short = Disturbance(Fault.RESTART, 1)
    loss = replace(short, death=Fault.CRASH, is_manual=True)
    assert violated(short, PRIMARY) == []
    assert violated(short, STANDBY) == ["short_faults_move_nobody"]
    assert violated(loss, PRIMARY) == ["real_losses_fail_over"]
    assert violated(loss, STANDBY) == ["the_standby_serves_only_with_a_hold"]
