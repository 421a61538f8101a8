"""What changes between two Plans: who moves where, what loses its answers, and what an operator must accept."""

from dataclasses import replace

import pytest

from gslb.common.json_documents import from_json, to_json
from gslb.config.compile.plan import compile_plan
from gslb.control.plans.comparison.answers import SampleAnswers, answers
from gslb.control.plans.comparison.comparison import Comparison, Move, compare, compare_plans
from gslb.edge.dns.zone_image import pack
from gslb.model import Location, Plan, Region, Service, SharedBytes, Zone
from gslb.model.answer_sample import AnswersResponse
from gslb.steering.families import with_standbys
from gslb.steering.geo.locate import Locator
from gslb.steering.hashing import client_unit
from gslb.steering.policies.cidr import Cidr
from gslb.steering.policies.failover import Failover
from gslb.steering.policies.limit import Limit
from gslb.steering.policies.weighted import Weighted
from tests.support.config.config_files import CLUSTER, loaded

EU = Region("eu", Location(53.3, -6.3), ("192.0.2.1",), ("2001:db8::1",), "http://eu.example:80")
US = Region("us", Location(39.0, -77.5), ("192.0.2.2",), (), "http://us.example:80")
CLOUD = Region(
    "cloud", Location(39.0, -77.5), (), (), "http://cloud.example:80", names=("lb.cloud.example",)
)
WWW = "www.example.com"
A = 1
TXT = 16
CNAME = 5


def over_the_wire(sample):
    return SampleAnswers.from_response(from_json(AnswersResponse, to_json(sample.to_response())))


def plan(*chain, regions=(EU, US), services=(WWW,), records=None):
    """A Plan; `records`: by wire name without `example.com`, the types that it has."""
    zones = {}
    if records is not None:
        names = {
            name + b"\7example\3com\0": dict.fromkeys(kinds, (60, (b"data",)))
            for name, kinds in records.items()
        }
        zones["example.com"] = Zone(
            "example.com", "ns1.example.com", SharedBytes(pack(names, has_cuts=False)), 1
        )
    service_plans = {name: Service(name, regions, chain or (Failover(),)) for name in services}
    return Plan("c", 1, {region.name: region for region in regions}, service_plans, zones)


def changes(old, new):
    return compare_plans(old, Locator(None, old.services), new, Locator(None, new.services))


def accepted(comparison, moves_max=0.2):
    return [finding.name.partition("/")[2] for finding in comparison.large_changes(moves_max)]


def texts(comparison):
    return list(map(str, comparison.effects()))


def test_equal_plans_change_nothing():
    difference = changes(plan(records={b"": [TXT]}), plan(records={b"": [TXT]}))
    assert not list(difference.effects())
    assert accepted(difference, 0.0) == []


def test_a_new_primary_shows_its_clients_and_the_family_that_it_lacks():
    def with_primary(name, regions=(EU, US)):
        made = plan(Failover((name,)), regions=regions)
        return replace(made, services={WWW: with_standbys(made.services[WWW], apart=False)})

    assert changes(with_primary("eu"), with_primary("us")).lost == {WWW: ("AAAA",)}
    regions = replace(EU, ipv4=()), US
    difference = changes(with_primary("us", regions), with_primary("eu", regions))
    assert difference.lost == {WWW: ("A",)}
    assert [(move.old, move.new) for move in difference.moves[WWW]] == [("us", "eu")]


def test_a_weight_moves_its_share_of_the_clients():
    old, new = (plan(Weighted({"eu": weight, "us": 1})) for weight in (3, 1))
    difference = changes(old, new)
    (move,) = difference.moves[WWW]
    assert (move.old, move.new) == ("eu", "us")
    assert move.share == pytest.approx(0.25, abs=0.05)
    assert accepted(difference) == [WWW]
    assert accepted(difference, 0.4) == []


def test_a_client_that_gets_regions_in_turn_moves_in_part():
    old, new = (plan(Weighted({"eu": weight, "us": 1}, by="answer"), Limit()) for weight in (3, 1))
    (move,) = changes(old, new).moves[WWW]
    assert (move.old, move.new) == ("eu", "us")
    assert move.share == pytest.approx(0.25)


def test_moves_are_reported_by_country_and_clients_without_a_location_do_not_count():
    stay = (("eu",), ("eu",))
    go = (("eu",), ("us",))
    before, after = zip(stay, go, go, stay, go, strict=True)
    countries = ("DE", "DE", "FR", "FR", "")
    old = SampleAnswers(countries, {WWW: before}, {}, frozenset())
    difference = compare(old, replace(old, services={WWW: after}))
    assert difference == Comparison(
        {WWW: (Move("eu", "us", 0.5, {"DE": 0.25, "FR": 0.25}, is_estimate=True),)}, {}, ()
    )
    assert str(difference.moves[WWW][0]) == "eu → us an estimated 50.0% (DE 25.0%, FR 25.0%)"
    [finding] = difference.large_changes(0.2)
    assert finding.text.startswith(f"{WWW}: an estimated 50% of its clients move")


def test_the_clients_of_a_service_are_the_networks_that_asked_lately():
    """A rule for 10.0.0.0/8, in which the even sample has no clients."""
    old = plan(services=(WWW, "api.example.com"))
    new = plan(Cidr({"10.0.0.0/8": ("us",)}), Failover(), services=(WWW, "api.example.com"))
    units = [client_unit(first << 24 | 1, 4) for first in (10, 10, 10, 9)]
    recent = {WWW: [unit + at for at, unit in enumerate(units)]}
    locators = Locator(None, old.services), Locator(None, new.services)
    difference = compare_plans(old, locators[0], new, locators[1], recent)
    assert difference.moves == {WWW: (Move("eu", "us", 0.75, {"": 0.75}, is_estimate=False),)}
    [finding] = difference.large_changes(0.2)
    assert finding.name == f"clients-move/{WWW}"
    assert finding.text.startswith(
        f"{WWW}: 75% of the 4 networks that queried it recently move (at most 20% may): eu → us"
    )
    before = answers(old, locators[0], size=25, services=old.services, recent=recent)
    again = over_the_wire(before)
    assert (
        compare(
            again, answers(new, locators[1], size=25, services=new.services, recent=again.recent)
        )
        == difference
    )


def test_a_region_whose_addresses_are_resolved_later_counts_as_usable():
    difference = changes(
        plan(regions=(EU, CLOUD)), plan(Failover(("cloud", "eu")), regions=(EU, CLOUD))
    )
    assert [(move.old, move.new, move.share) for move in difference.moves[WWW]] == [
        ("eu", "cloud", 1.0)
    ]


def test_removed_services_regions_and_addresses_need_confirmation():
    old = plan(services=(WWW, "api.example.com"))
    difference = changes(old, plan())
    assert difference.lost == {"api.example.com": ("A", "AAAA")}
    assert accepted(difference, 1.0) == ["api.example.com"]
    difference = changes(plan(), plan(regions=(EU,)))
    assert accepted(difference, 1.0) == ["us"]  # though nobody moves
    difference = changes(plan(), plan(regions=(replace(EU, ipv6=()), US)))
    assert difference.lost == {WWW: ("AAAA",)}


@pytest.mark.parametrize(
    ("addresses", "confirmation"),
    [
        ((("192.0.2.10",), EU.ipv6), True),
        (((*EU.ipv4, "192.0.2.10"), EU.ipv6), False),
        (((), EU.ipv6), False),
    ],
    ids=["another", "one more", "none"],
)
def test_new_addresses_need_confirmation_if_no_client_of_a_family_keeps_its_own(
    addresses, confirmation
):
    difference = changes(
        plan(), plan(regions=(replace(EU, ipv4=addresses[0], ipv6=addresses[1]), US))
    )
    assert difference and difference.addresses["eu"].replaced is confirmation


@pytest.mark.parametrize(
    ("old", "new", "expected"),
    [
        ({b"\1a": [A, TXT]}, {b"\1a": [A]}, {"a.example.com": ("TXT",)}),
        ({b"\1a": [A]}, {}, {"a.example.com": ("A",)}),
        ({b"\1a": [A]}, {b"\1a": [CNAME]}, {}),
        ({b"\1a": [CNAME]}, {b"\1a": [A]}, {}),
        ({b"\1a": [CNAME]}, {b"\1a": [TXT]}, {"a.example.com": ("CNAME",)}),
        ({b"\1a": [A]}, {b"\1*": [A]}, {}),
        # RFC 4592: `a` is closer
        ({b"\1b\1a": [A]}, {b"\1*": [A], b"\1a": [A]}, {"b.a.example.com": ("A",)}),
        ({b"\3www": [A]}, {}, {}),  # the service answers
    ],
)
def test_records_that_are_answered_no_more(old, new, expected):
    assert (
        changes(plan(records={b"": [TXT], **old}), plan(records={b"": [TXT], **new})).lost
        == expected
    )


@pytest.mark.parametrize(
    ("old", "new", "expected"),
    [
        ("shop.test", "shop.test", ()),
        ("shop.test", "other.test", ("shop.test",)),
        ("a.shop.test", "*.shop.test", ()),
        # now a service itself
        ("*.shop.test", "a.shop.test", ("*.shop.test",)),
        ("api.example.com", "shop.test", ()),
    ],
)
def test_an_alias_that_no_service_has_any_more_needs_confirmation(old, new, expected):
    before = replace(plan(), aliases={old: WWW})
    difference = changes(
        before, replace(plan(services=(WWW, "api.example.com")), aliases={new: WWW})
    )
    difference = replace(difference, added={})  # the service api.example.com
    assert (difference.aliases, tuple(accepted(difference)), bool(texts(difference))) == (
        expected,
        expected,
        bool(expected),
    )
    sampled = answers(
        before, Locator(None, before.services), size=25, services=before.services, recent={}
    )
    assert over_the_wire(sampled).hosts == {
        WWW: WWW,
        old: WWW,
    }


def test_all_changes_have_a_text_each():
    old = plan(records={b"\4mail": [A], b"": [TXT]})
    moved = replace(EU, ipv4=("192.0.2.9",))
    new = plan(Failover(("us",)), regions=(moved, US), records={b"": [TXT]})
    address, expected, move = texts(changes(old, new))
    assert address == "eu: its clients would get 192.0.2.9 instead of 192.0.2.1"
    assert expected == "mail.example.com: no longer answered for A"
    assert move.startswith("www.example.com: eu → us an estimated 100.0%")
    assert texts(changes(old, old)) == []
    assert texts(changes(old, plan(regions=(US,))))[0] == "eu: this region is removed"


def test_new_addresses_of_one_service_need_confirmation():
    own = replace(EU, ipv4=("192.0.2.9",), ipv6=(), of_service="www.example.com")

    def at(region):
        two_services = plan(services=(WWW, "api.example.com"))
        return replace(
            two_services,
            services={**two_services.services, WWW: Service(WWW, (region, US), (Failover(),))},
        )

    for old, new, expected in (
        (EU, own, EU.ipv4),
        (own, replace(own, ipv4=("192.0.2.8",)), own.ipv4),
        (own, EU, own.ipv4),
    ):
        difference = changes(at(old), at(new))
        assert [*difference.addresses] == [f"{WWW}@eu"]
        assert difference.addresses[f"{WWW}@eu"].lost[:1] == expected
        assert f"{WWW}@eu" in accepted(difference)


NESTED_ZONES = """\
  sub.example.org: {nameservers: {ns.example.org.: []}, records: [{name: "@", type: TXT, data: a}]}
  example.org:
    nameservers: {ns1: [192.0.2.61], ns2: [192.0.2.62]}
    records: [{name: ns, type: A, data: 192.0.2.70}]
  example.net: {nameservers: {ns.provider.example.: []}}
"""


@pytest.mark.parametrize(
    ("before", "after", "to_accept"),
    [
        ("192.0.2.6", "203.0.113.", ["example.org"]),
        ("192.0.2.61", "203.0.113.1", []),
        ("192.0.2.70", "203.0.113.1", ["sub.example.org"]),
        ("provider", "typo", ["example.net"]),
        ('"@"', "moved", ["sub.example.org"]),  # the delegation must not hide this loss
    ],
)
def test_changes_of_name_servers_and_child_zones(tmp_path, before, after, to_accept):
    plans = []
    for zones in (NESTED_ZONES, NESTED_ZONES.replace(before, after)):
        files = {"gslb.yaml": CLUSTER.replace("services:\n", f"{zones}services:\n")}
        plans.append(compile_plan(loaded(tmp_path, files), generation=1, region=None, geo=None))
    difference = changes(*plans)
    assert len(texts(difference)) == 1
    assert accepted(difference) == to_accept

    old, new = (
        answers(one, Locator(None, one.services), size=1, services=(), recent={}) for one in plans
    )
    assert compare(over_the_wire(old), new) == difference


@pytest.mark.parametrize(("other", "lost"), [("a.w", ["*.w.example.com"]), ("a", [])])
def test_a_wildcard_does_not_answer_below_an_empty_non_terminal(tmp_path, other, lost):
    plans = []
    for wildcard in ("*.w", "*"):
        lines = (f'  "{name}.example.com": {{regions: [east]}}\n' for name in (wildcard, other))
        files = {"gslb.yaml": CLUSTER.replace("services:\n", "services:\n" + "".join(lines))}
        plans.append(compile_plan(loaded(tmp_path, files), generation=1, region=None, geo=None))
    assert list(changes(*plans).lost) == lost


def test_services_zones_and_regions_that_come_or_go_are_named():
    small = plan(regions=(EU,))
    large = plan(regions=(EU,), services=(WWW, "shop.example.com"), records={})
    large = replace(large, regions={"eu": EU, "us": US})
    grown = changes(small, large)
    assert grown
    assert texts(grown) == [
        "us: this region is new",
        "example.com: this zone is new",
        "shop.example.com: this service is new",
    ]
    assert accepted(grown) == []
    assert {"example.com: this zone is removed", "shop.example.com: this service is removed"} < set(
        texts(changes(large, small))
    )
