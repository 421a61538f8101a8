"""Records that can't stand together are refused, with a remedy."""

import pytest

from gslb.edge.dns.wire import A, encode_name
from gslb.edge.dns.zone_builder import RecordConflict
from gslb.edge.dns.zone_image import ZoneImage
from gslb.model import Record
from tests.support.dns.zones import make_zone


@pytest.mark.parametrize(
    ("records", "message"),
    [
        ([("a", "CNAME", "b"), ("a", "A", "192.0.2.1")], "a.example has A beside its CNAME"),
        ([("a", "A", "192.0.2.1"), ("a", "CNAME", "b")], "a.example has A beside its CNAME"),
        (
            [("a", "CNAME", "b"), ("a", "CNAME", "c")],
            "a.example has another CNAME beside its CNAME",
        ),
        ([("", "CNAME", "b")], "example has NS, SOA beside its CNAME"),
        ([("", "NS", "ns9")], "the zone's own NS records come from `nameservers`"),
        ([("ns", "A", "192.0.2.9")], "the addresses of ns.example come from `nameservers`"),
        ([("www", "CNAME", "b")], "www.example is a service: its addresses are steered"),
        ([("www", "A", "192.0.2.1")], "www.example is a service: its addresses are steered"),
        ([("www", "NS", "ns")], "www.example is a service below a delegation"),
        (
            [("a", "A", "192.0.2.1"), ("a", "A", "192.0.2.1")],
            "duplicate A record of a.example",
        ),
    ],
)
def test_conflicts(records, message):
    rows = [Record(f"{owner}.example".lstrip("."), kind, 60, data) for owner, kind, data in records]
    with pytest.raises(RecordConflict, match=message) as caught:
        make_zone("example", {"ns.example": ("192.0.2.53",)}, rows, services=["www.example"])
    assert caught.value.remedy


def test_records_of_one_set_have_one_ttl():
    rows = [Record("a.example", "A", ttl_s, f"192.0.2.{ttl_s}") for ttl_s in (60, 30)]
    with pytest.raises(RecordConflict, match=r"differ in TTL") as caught:
        make_zone("example", {}, rows)
    assert caught.value.remedy == "write 60s for all (RFC 2181 §5.2)"


def test_a_name_outside_the_zone_is_refused():
    with pytest.raises(RecordConflict, match=r"a\.other is outside the zone"):
        make_zone("example", {}, [Record("a.other", "A", 60, "192.0.2.1")])


def test_ancestors_exist_without_records():
    image = ZoneImage(
        make_zone("example", {}, [Record("a.b.c.example", "A", 60, "192.0.2.1")]).image.data
    )
    assert image.get(encode_name("b.c.example.")) == image.get(encode_name("c.example.")) == {}
    assert list(image.get(encode_name("a.b.c.example."))) == [A]
    assert image.depth == 4
