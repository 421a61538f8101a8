"""Who orders, and who gets which key."""

from gslb.config.compile.certificate_names import AutomaticName
from gslb.control.certificates.acme import peers
from gslb.control.certificates.acme.models import Inventory, IssuerReport, digest_of
from gslb.control.certificates.acme.peers import CertificatePeer

NAME = "a.test"


def peer(node, version=0, *, name=NAME, is_busy=False, is_stuck=False):
    region = node.rpartition("/")[0]
    issuer = None if region else IssuerReport("", {}, is_busy, is_stuck)
    return CertificatePeer(node, region, Inventory("", {digest_of(name): version}), issuer)


def test_the_first_edge_orders_unless_it_cant():
    assert not peers.is_turn_of("edge-2", NAME, [peer("edge-1")])
    assert peers.is_turn_of("edge-2", NAME, [peer("edge-3"), peer("asia/a")])
    assert peers.is_turn_of("edge-2", NAME, [peer("edge-1", is_stuck=True)])
    assert peers.is_turn_of("edge-2", NAME, [peer("edge-1", name="b.test")])
    assert not peers.is_turn_of("edge-2", NAME, [peer("edge-3", is_busy=True)])


def test_only_edges_and_the_regions_of_a_name_get_its_key():
    names = {NAME: AutomaticName(NAME, frozenset({"west"}), False, "", "")}
    others = [peer("edge-2", 4), peer("west/a"), peer("west/b", 5), peer("east/a")]
    requested = peers.requests(names, {NAME: 5}, others)
    assert [one.node for one in requested[NAME]] == ["edge-2", "west/a"]


def test_one_node_with_the_certificate_is_enough_for_its_region():
    nodes = [peer("west/a"), peer("west/b", 1), peer("east/a")]
    assert peers.missing_in_regions(nodes) == {"east": {digest_of(NAME)}}


def test_a_node_that_never_takes_its_batch_delays_no_other():
    names = {f"{number}.test": None for number in range(500)}
    stuck = CertificatePeer("edge-2", "", Inventory("", dict.fromkeys(map(digest_of, names), 0)))
    others = [stuck, peer("edge-3", name="499.test")]
    requested = peers.requests(names, dict.fromkeys(names, 5), others)
    assert list(requested) == [*list(names)[: peers.BATCH_MAX], "499.test"]
