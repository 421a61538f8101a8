"""What secondaries get for steered names: by the configuration and by health, for all clients alike."""

import ipaddress

import pytest

from gslb.edge.dns.transfers.static_view import static_sets, status_of
from gslb.edge.dns.wire import AAAA, ALIAS, CNAME, TXT, A, RRset
from gslb.model import (
    Location,
    Region,
    RegionAddresses,
    RegionStatus,
    SecondaryView,
    Service,
    State,
    Status,
    WhenAllDown,
)
from gslb.steering.families import with_standbys
from gslb.steering.policies.failover import Failover
from gslb.steering.policies.geo import Geo
from gslb.steering.policies.limit import Limit
from gslb.steering.policies.nearest import Nearest
from gslb.steering.policies.weighted import Weighted

EU = Region(
    "eu", Location(53.3, -6.3, "IE", "EU"), ("192.0.2.1",), ("2001:db8::1",), "http://eu.test"
)
US = Region("us", Location(38.9, -77.0, "US", "NA"), ("192.0.2.2",), (), "http://us.test")
AP = Region("ap", Location(19.0, 72.8, "IN", "AS"), ("192.0.2.3",), (), "http://ap.test")
OWNER = b"\3www\7example\3com\0"


def view(regions=(EU, US, AP), chain=None, rrsets=None, status=None, **more):
    service = Service("www.example.com", regions, chain or (Nearest(),), ttl_max_s=30.0, **more)
    return static_sets(OWNER, rrsets or {}, service, status or Status())


def ends(rrsets, kind=A):
    """The last numbers of the addresses."""
    return (
        [ipaddress.ip_address(rdata).packed[-1] for rdata in rrsets[kind].rdatas]
        if kind in rrsets
        else []
    )


@pytest.mark.parametrize(
    ("chain", "expected"),
    [
        ((Nearest(),), [1, 2, 3]),
        ((Failover(("us",)),), [2]),
        ((Geo(continents={"EU": ("us",)}), Nearest()), [2, 3]),
        ((Weighted({"eu": 1, "us": 1, "ap": 0}),), [1, 2]),
        ((Weighted({"eu": 1, "us": 1, "ap": 0}, "answer"),), [1, 2]),
        ((Failover(("us",)), Limit(2)), [1, 2]),
    ],
)
def test_the_view_for_secondaries_has_the_regions_that_have_clients_while_all_are_up(
    chain, expected
):
    rrsets = view(chain=chain)
    assert ends(rrsets) == expected
    assert rrsets[A].ttl_s == 30
    assert view(chain=chain) == rrsets


def test_an_answer_has_at_most_eight_addresses():
    regions = tuple(
        Region(f"r{number}", Location(number, number), (f"192.0.2.{number}",), (), "")
        for number in range(1, 40)
    )
    assert ends(view(regions)) == list(range(1, 9))


def test_region_name_has_only_the_addresses_of_its_region():
    assert ends(view(home="us")) == [2]


def test_host_name_region_becomes_a_cname_or_its_resolved_addresses():
    cdn = Region("cdn", Location(0.0, 0.0), (), (), "", names=("edge.cdn.example",))
    text = RRset(OWNER, TXT, 60, (b"\1x",))
    assert view((cdn,))[CNAME].rdatas == (b"\4edge\3cdn\7example\0",)
    assert view((cdn,), rrsets={TXT: text}) == {TXT: text}, "nothing stands beside a CNAME"
    status = Status(
        addresses={"cdn": RegionAddresses(("192.0.2.7",)), "eu": RegionAddresses(("192.0.2.8",))}
    )
    assert ends(view((cdn,), rrsets={TXT: text}, status=status)) == [7], (
        "better an old address than none"
    )
    assert ends(view((cdn, EU), (Failover(),), status=status)) == [7]
    assert ends(view((cdn, EU)), AAAA) == [1]


def test_other_names_stay_as_they_are():
    rrsets = {A: RRset(OWNER, A, 60, (bytes(4),)), ALIAS: RRset(OWNER, ALIAS, 60, (b"\1x\0",))}
    assert static_sets(OWNER, rrsets, None, Status()) == {A: rrsets[A]}


def down(*keys):
    return status_of(SecondaryView(1, states=dict.fromkeys(keys, State.DOWN)))


def test_regions_that_are_down_are_left_out():
    assert ends(view(status=down("us"))) == [1, 3]
    assert ends(view(status=down("www.example.com@us", "other.example.com@eu"))) == [1, 3]
    assert ends(view(chain=(Failover(),), status=down("eu"))) == [2], "the standby"


def test_health_never_leaves_a_name_without_addresses():
    assert ends(view(status=down("eu", "us", "ap")), AAAA) == [1]
    assert ends(view(status=down("eu", "us", "ap"))) == [1, 2, 3]
    fallback = {"when_all_down": WhenAllDown.FALLBACK, "fallback": ("192.0.2.99",)}
    assert ends(view(status=down("eu", "us", "ap"), **fallback)) == [99]


def test_a_cname_follows_health():
    regions = tuple(Region(name, Location(0.0, 0.0), (), (), "", names=(name,)) for name in "ab")
    assert view(regions, (Failover(),), status=down("a"))[CNAME].rdatas == (b"\1b\0",)


def test_a_dynamic_record_beside_a_cname_is_left_out():
    rrsets = {CNAME: RRset(OWNER, CNAME, 60, (b"\1x\0",)), TXT: RRset(OWNER, TXT, 60, (b"\1x",))}
    assert static_sets(OWNER, rrsets, None, Status()) == {CNAME: rrsets[CNAME]}


@pytest.mark.parametrize(
    ("order", "down", "ipv4", "ipv6"),
    [((US, EU), "", [2], []), ((US, EU), "us", [1], [1]), ((EU, US), "eu", [2], [])],
)
def test_the_view_for_secondaries_has_only_the_families_of_the_region_that_serves(
    order, down, ipv4, ipv6
):
    service = with_standbys(Service("www.example.com", order, (Failover(),)), apart=False)
    rrsets = static_sets(OWNER, {}, service, Status(regions={down: RegionStatus(State.DOWN)}))
    assert (ends(rrsets), ends(rrsets, AAAA)) == (ipv4, ipv6)
