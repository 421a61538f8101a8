"""Real resolvers carry the answers of an edge again soon after a long outage, although Unbound backs off."""

import time

import pytest

from tests.e2e.support.witness_network import PROGRAMS, WitnessNetwork
from tests.support.clusters.sandbox import until

pytestmark = [
    pytest.mark.e2e,
    pytest.mark.slow,
    pytest.mark.long,
    pytest.mark.needs("namespaces", *PROGRAMS),
]


@pytest.mark.parametrize(("kind", "outage_s"), [("unbound", 150), ("bind", 40), ("knot", 40)])
def test_the_edges_exchange_their_overrides_when_the_uplink_is_back(tmp_path, kind, outage_s):
    lab = WitnessNetwork(tmp_path, {"witness": kind}, ("witness",))
    with lab.running():
        until(lambda: lab.reaches("witness", "edge-1"), 30, "the witness reaches edge-1")
        with lab.cut_off("edge-1"):
            time.sleep(outage_s)  # the resolver's back-off grows with real time
            assert lab.reaches("witness", "edge-2", timeout_s=30)
            lab.gslb("edge-1", "override", "weight", "eu", "50%")
            lab.gslb("edge-2", "override", "weight", "us", "50%")
        for edge in ("edge-1", "edge-2"):
            until(
                lambda edge=edge: {*lab.overrides_at(edge)} == {"eu", "us"}, 30, f"{edge} has both"
            )
