"""The other nodes of a region, also while the store is unreachable."""

from gslb.control.balancing.autoscaling.models import PeerPool
from gslb.control.balancing.autoscaling.region_peers import DISCOVERY_S, PEER_TIMEOUT_S, RegionPeers
from gslb.control.cluster.sync.models import StoreEndpointStatus
from gslb.store.store import Report


class Store:
    """The endpoints of a store that a test switches off."""

    up = True

    def __call__(self):
        return [StoreEndpointStatus(kind="single", up=self.up)]


def report(node, sequence=1, region="eu", **payload):
    return Report("region", f"eu/{node}", 1, sequence, {"region": region, **payload})


def test_node_of_the_same_region_is_a_peer_until_it_stops_reporting():
    peers = RegionPeers("eu/b", "eu", Store())
    assert "not have reported yet" in peers.problem(0.0)
    sent = {"web": {"load": [2.0, 30.0], "draining": {"m1": True}}}
    peers.receive(
        [report("a", scaling=sent), report("0", region="us", scaling=sent), report("c")], 1.0
    )
    assert peers.problem(DISCOVERY_S) == ""
    assert peers.of("web") == {"eu/a": PeerPool((2.0, 30.0), {"m1": True})}
    assert peers.of("api") == {}
    peers.problem(1.1 + PEER_TIMEOUT_S)
    assert peers.of("web") == {}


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
