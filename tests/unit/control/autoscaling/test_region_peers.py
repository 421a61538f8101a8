"""Which node of a region scales: what the others report, what of it is invalid, and a store that is away."""

import json

from gslb.control.autoscaling.models import REPORTED_ROWS_MAX, OfferedServer
from gslb.control.autoscaling.reconciler import Reconciler
from gslb.control.autoscaling.region_peers import DISCOVERY_S, PEER_TIMEOUT_S, RegionPeers
from gslb.control.sync.models import StoreEndpointStatus
from gslb.model import ScalingDriver, ScalingRule, Thresholds
from gslb.store.store import Report

RULE = ScalingRule(1, 9, Thresholds(cpu=0.7), Thresholds(), ScalingDriver("http://x/", lists=True))


class Store:
    """The endpoints of a store that a test switches off."""

    up = True

    def __call__(self):
        return [StoreEndpointStatus(kind="single", up=self.up)]


def report(node, sequence=1, region="eu", **payload):
    return Report("region", f"eu/{node}", 1, sequence, {"region": region, **payload})


def pool(machines=1):
    """A pool whose driver has started servers."""
    core = Reconciler("eu/a/web", RULE)
    for number in range(machines):
        request = core.journal.add_request(1, 1.7e9 + number, 0.0)
        core.journal.begin(request, 0.0)
        core.record_start(request, [OfferedServer(f"m{number}", "10.0.0.1", 1 + number)])
    return core


def test_the_first_node_by_name_leads_until_it_is_lost():
    peers = RegionPeers("eu/b", "eu", Store())
    assert "not have reported yet" in peers.problem(0.0)
    sent = json.loads(
        json.dumps(RegionPeers("eu/a", "eu", Store()).report({"web": pool()}, {"web": (2.0, 30.0)}))
    )
    peers.receive(
        [report("a", scaling=sent), report("0", region="us", scaling=sent), report("c")], 1.0
    )
    assert peers.problem(DISCOVERY_S) == ""
    assert (peers.of("web").leader, peers.of("web").count, peers.load("web")) == (
        "eu/a",
        1,
        (2.0, 30.0),
    )
    assert [request.running for request in peers.of("web").start_requests] == [1]
    assert peers.of("api").leader == ""
    peers.problem(1.1 + PEER_TIMEOUT_S)
    assert peers.of("web").leader == ""


def test_without_the_store_nobody_scales_if_there_were_others():
    store = Store()
    peers = RegionPeers("eu/b", "eu", store)
    peers.problem(0.0)
    peers.receive([report("c", scaling={"web": {}})], 1.0)
    assert peers.problem(DISCOVERY_S) == ""
    store.up = False
    assert "eu/c may scale this pool" in peers.problem(100.0)
    single = RegionPeers("eu/b", "eu", store)
    assert single.problem(0.0) == ""


def test_a_report_is_bounded():
    sent = RegionPeers("eu/a", "eu", Store()).report(
        {name: pool(90) for name in ("web", "api")}, {}
    )
    assert (
        sum(len(report["start_requests"]) + len(report["terminating"]) for report in sent.values())
        == REPORTED_ROWS_MAX
    )
    assert len(json.dumps(sent)) < 16_384


def test_what_is_invalid_is_left_out():
    peers = RegionPeers("eu/b", "eu", Store())
    good = ["eu/a/web/1", 2, 1.7e9, 1]
    invalid = [
        7,
        [],
        ["x", 1, 2],
        ["x", "1", 1.0, 1],
        ["x", 1, 1.0, 2],
        ["x", 10**9, 1.0, 1],
        ["x", 1, None, 1],
    ]
    row = {
        "load": [1, "x"],
        "start_requests": [*invalid, good],
        "terminating": [1, ["a"], ["a", 1], ["m1", "eu/a/web/1"]],
    }
    peers.receive([report("a", scaling={"web": row, "api": 7}), report("c", scaling=7)], 1.0)
    peer_state = peers.of("web")
    assert [request.id for request in peer_state.start_requests] == ["eu/a/web/1"]
    assert peer_state.terminating == {("m1", "eu/a/web/1")}
    assert peers.load("web") == (0.0, 0.0)
