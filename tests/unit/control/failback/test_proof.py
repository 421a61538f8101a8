"""When a loss is more than a fault of the edge that sees it."""

import pytest

from gslb.control.failback.proof import SETTLED_S, Loss, Uplink, doubt_of

NOW = 100.0
LOST = {"since": 70.0, "failing_since": 68.0}
TIE, MAJORITY = {"votes": 2, "voters": 4}, {"votes": 3, "voters": 5}
REACHED = {"uplink": Uplink(71.0, 99.0)}
CUT_OFF = {"uplink": Uplink(60.0, 60.0)}
OBJECTION = {"objectors": frozenset({"edge-1"})}


@pytest.mark.parametrize(
    ("evidence", "doubt"),
    [
        (TIE, "only 2 of 4"),
        (MAJORITY, None),
        (MAJORITY | OBJECTION, None),
        (TIE | OBJECTION, "edge-1 still reaches it"),
        (TIE | REACHED, None),
        (TIE | REACHED | OBJECTION, "edge-1 still reaches it"),
        (MAJORITY | REACHED | OBJECTION, None),
        (MAJORITY | CUT_OFF, "no witness reaches"),
        (TIE | {"uplink": Uplink()}, "no witness reaches"),
        (TIE | CUT_OFF | OBJECTION | {"is_self_reported": True}, None),
        (MAJORITY | REACHED | {"failing_since": None}, "passes its checks again"),
        (MAJORITY | {"uplink": Uplink(97.0, 99.0)}, "still being asked"),
        (MAJORITY | REACHED | {"since": 97.0}, "still being asked"),
        (MAJORITY | REACHED | {"round_s": 30.0}, "still being asked"),
    ],
)
def test_a_loss_needs_a_self_report_a_majority_or_a_witness(evidence, doubt):
    found = doubt_of(Loss(**LOST | evidence), NOW)
    assert (found is None) if doubt is None else (doubt in found.text)


def test_one_lost_answer_does_not_interrupt_the_uplink_but_a_longer_gap_does():
    uplink = Uplink().reached(1).reached(2).reached(4).reached(3)
    assert uplink == Uplink(1, 4)
    assert uplink.reached(4 + SETTLED_S).since == 4 + SETTLED_S
