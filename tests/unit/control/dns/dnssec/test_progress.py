"""The waits before the old key is removed, to the second."""

from gslb.control.dns.dnssec.models import ParentView, SavedZone, ServerView
from gslb.control.dns.dnssec.progress import MARGIN_S, PARENT_VIEW_MAX_AGE_S, ZoneProgress
from gslb.model.public_keys import KeyRing, PublicKey

OLD, NEW = (PublicKey.of(bytes([1, 1, 3, 13, *[number] * 64])) for number in (1, 2))
RING = KeyRing("example.com", "test", 3, "switched", (OLD, NEW))


class Edge:
    def __init__(self):
        self.progress = ZoneProgress()
        self.saved = SavedZone(RING)

    def remaining_s(self, now, *, ds=(NEW,), signer=NEW, ds_ttl_s=100, zone_ttl_s=100):
        """Observe the servers. With `ds=None`, the parent is silent."""
        records = frozenset(key.ds(RING.zone, 4) for key in ds or ())
        parent = None if ds is None else ParentView(records, frozenset(), ds_ttl_s)
        server = ServerView(RING.dnskeys, frozenset({OLD.tag, NEW.tag}), frozenset({signer.tag}))
        self.progress.edges.record({"edge": RING.digest}, now)
        self.progress.servers.record({"ns": server}, now)
        self.progress.parents.record({"parent": parent}, now)
        self.progress.update(self.saved, zone_ttl_s, now)
        return max(one.remaining_s for one in self.progress.conditions(self.saved, (), now))


def test_a_lowered_ttl_still_applies_to_what_is_cached():
    for ttl in ("ds_ttl_s", "zone_ttl_s"):
        edge = Edge()
        edge.remaining_s(0, ds=[OLD], signer=OLD, **{ttl: 5000})
        edge.remaining_s(1000)
        assert edge.remaining_s(5999 + MARGIN_S) == 1
        assert edge.remaining_s(6000 + MARGIN_S) == 0


def test_the_wait_begins_again_if_a_server_goes_back():
    for relapse in ({"ds": [OLD]}, {"ds": [OLD, NEW]}, {"ds": []}, {"signer": OLD}):
        edge = Edge()
        edge.remaining_s(0)
        edge.remaining_s(1000, **relapse)
        assert edge.remaining_s(2000, **relapse) == edge.remaining_s(3000) == 100 + MARGIN_S


def test_a_lost_packet_costs_nothing_but_a_silent_parent_holds_up_the_step():
    edge = Edge()
    edge.remaining_s(0)
    assert edge.remaining_s(1000, ds=None) == 0
    assert edge.remaining_s(PARENT_VIEW_MAX_AGE_S + 1, ds=None) > 0
    assert edge.remaining_s(PARENT_VIEW_MAX_AGE_S + 2) == 0


def test_one_huge_ttl_from_an_update_or_a_parent_delays_the_step_by_only_a_week():
    for ttl in ("ds_ttl_s", "zone_ttl_s"):
        edge = Edge()
        edge.remaining_s(0, **{ttl: 2**31 - 1})
        assert edge.remaining_s(0) == 7 * 86_400 + MARGIN_S
