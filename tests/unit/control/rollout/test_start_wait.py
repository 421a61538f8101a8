"""When a node that has just started knows the newest confirmed revision."""

import time

import pytest

from gslb.common.json_documents import to_json
from gslb.control.cluster.sync.left_values import LeftValues
from gslb.control.rollout.models import CONFIGURATION, ConfigurationState
from gslb.control.rollout.start_wait import StartWaitControl
from gslb.store.signatures import Signer
from tests.support.control.members import hear

STARTING = ConfigurationState()
SETTLED = ConfigurationState(is_settled=True)
NEWER = ConfigurationState(newest="20270101000000-000000", is_settled=True)
EDGES = dict.fromkeys(("edge-1", "edge-2"), STARTING)
REGIONS = dict.fromkeys(("us-east/a", "ap-south/a"), STARTING)


@pytest.mark.parametrize(
    ("heard", "left", "knows"),
    [
        pytest.param({}, {}, False, id="it hears nobody"),
        pytest.param({"edge-1": SETTLED}, {}, True, id="another node has been listening"),
        pytest.param({"edge-1": STARTING}, {}, False, id="another node has just started, too"),
        pytest.param(
            {"edge-1": SETTLED, "edge-2": NEWER}, {}, False, id="a node has a newer version"
        ),
        pytest.param(EDGES | REGIONS, {}, True, id="all sites have just started"),
        pytest.param(EDGES, {}, False, id="all edges have just started"),
        pytest.param(REGIONS, {}, False, id="all regions have just started"),
        pytest.param({}, {"edge-1": SETTLED}, True, id="a dead node has left the same version"),
        pytest.param({}, {"edge-1": NEWER}, False, id="a dead node has left a newer version"),
        pytest.param({}, {"edge-1": SETTLED, "edge-2": None}, False, id="a report is unreadable"),
        pytest.param(
            {"edge-1": STARTING},
            {"edge-1": None},
            True,
            id="its report is unreadable, but it is back",
        ),
    ],
)
def test_a_starting_node_knows_the_newest_revision_only_if_none_can_be_hidden(
    new_node, heard, left, knows
):
    node = new_node("eu-west/a")
    for name, state in heard.items():
        hear(node.members, name, {CONFIGURATION.name: to_json(state)}, time.monotonic())
    left_values = LeftValues(Signer("sample"))
    left_values.values = left
    start_wait = StartWaitControl(
        node.context, node.plans, node.members, left_values, lambda: None, is_cold_start=True
    )
    assert start_wait.knows_newest() is knows
