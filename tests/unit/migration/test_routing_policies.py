"""Each routing policy of Route 53, and trees of them, as the Developer Guide's "complex configurations" have them."""

import pytest

from gslb.errors import GslbError
from gslb.migration.notes import ImportNotes
from gslb.migration.route53 import RecordSet
from gslb.migration.routing_policies import RoutingPolicies, Steering

ONE, TWO, THREE = "192.0.2.1", "192.0.2.2", "192.0.2.3"


def a(name, address, policy="", option=None, identifier="", kind="A", **more):
    return RecordSet(name, kind, 60, (address,), identifier=identifier, policy=policy, option=option, **more)


def alias(name, target, policy, option, identifier=""):
    return RecordSet(name, "A", alias=target, identifier=identifier, policy=policy, option=option)


def steering(*sets, name="www"):
    notes = ImportNotes()
    policies = RoutingPolicies(sets, notes)
    return policies.steering(name), {region: one.targets for region, one in policies.regions.items()}, list(notes)


def test_weights():
    found, regions, _ = steering(a("www", ONE, "Weight", 3, "blue"), a("www", TWO, "Weight", 0, "green"))
    assert found == Steering(("blue", "green"), (("weighted", {"weights": {"blue": 3, "green": 0}}),))
    assert regions == {"blue": (ONE,), "green": (TWO,)}


def test_latency_becomes_distance():
    found, _, notes = steering(a("www", ONE, "Region", "eu-west-1", "x"), a("www", TWO, "Region", "us-east-1", "y"))
    assert found == Steering(("eu-west-1", "us-east-1"), (("nearest", {}),))
    assert "latency" in notes[0]


def test_both_families_of_a_choice_are_one_region():
    pair = [a("www", ONE, "Region", "eu-west-1"), a("www", "2001:db8::1", "Region", "eu-west-1", kind="AAAA")]
    assert steering(*pair)[1] == {"eu-west-1": (ONE, "2001:db8::1")}
    weighted = a("www", ONE, "Weight", 1, "a"), a("www", TWO, "Weight", 1, "b")
    everybody = [*weighted, a("www", "2001:db8::1", kind="AAAA")]
    assert steering(*everybody)[1] == {"a": (ONE, "2001:db8::1"), "b": (TWO, "2001:db8::1")}


def test_geolocation():
    places = [{"CountryCode": "*"}, {"CountryCode": "DE"}, {"ContinentCode": "AS"}]
    places += [{"CountryCode": "US", "SubdivisionCode": "CA"}]
    sets = [a("www", f"192.0.2.{at}", "GeoLocation", one, f"r{at}") for at, one in enumerate(places)]
    found, _, notes = steering(*sets)
    rules = {
        "default": ("r0",),
        "countries": {"DE": ("r1",)},
        "continents": {"AS": ("r2",)},
        "subdivisions": {"US-CA": ("r3",)},
    }
    assert found.chain == (("geo", rules),)
    assert notes == []
    assert "no answer" in steering(a("www", ONE, "GeoLocation", places[1]))[2][0]


def test_geoproximity():
    point = {"Coordinates": {"Latitude": "49.22", "Longitude": "-74.01"}, "Bias": -20}
    region = {"AWSRegion": "eu-west-1"}
    sets = [a("www", ONE, "GeoProximityLocation", point, "x"), a("www", TWO, "GeoProximityLocation", region)]
    found, _, _ = steering(*sets)
    assert found == Steering(("x", "eu-west-1"), (("nearest", {"bias": {"x": -20}}),))
    policies = RoutingPolicies(sets, ImportNotes())
    policies.steering("www")
    assert policies.regions["x"].location.latitude == 49.22
    with pytest.raises(GslbError, match="no place"):
        steering(a("www", ONE, "GeoProximityLocation", {"Coordinates": {"Latitude": "north"}}))


def test_failover_puts_the_primary_first():
    found, _, _ = steering(a("www", ONE, "Failover", "SECONDARY", "b"), a("www", TWO, "Failover", "PRIMARY", "a"))
    assert found == Steering(("a", "b"))


def test_multivalue_answers():
    found, _, _ = steering(*(a("www", one, "MultiValueAnswer", True, one[-1]) for one in (ONE, TWO)))
    assert [policy for policy, _ in found.chain] == ["weighted", "limit"]


def test_networks_are_not_in_the_export():
    place = {"CollectionId": "c-1", "LocationName": "office"}
    others = {**place, "LocationName": "*"}
    sets = a("www", ONE, "CidrRoutingConfig", place, "o"), a("www", TWO, "CidrRoutingConfig", others, "d")
    found, _, notes = steering(*sets)
    assert found == Steering(("d", "o"))
    assert "cidr" in notes[0] and "location office" in notes[0]


# ---------------------------------------------------------------- trees
def test_latency_then_weight():
    """The guide's example: regions by latency, servers by weight in each."""
    found, _, _ = steering(
        alias("www", "eu", "Region", "eu-west-1"), alias("www", "us", "Region", "us-east-1"),
        a("eu", ONE, "Weight", 1, "eu-1"), a("eu", TWO, "Weight", 3, "eu-2"), a("us", THREE, "Weight", 1, "us-1"),
    )  # fmt: skip
    assert found.regions == ("eu-1", "eu-2", "us-1")
    assert found.chain == (("nearest", {"weights": {"eu-1": 0.25, "eu-2": 0.75}}),)


def test_failover_from_latency_to_a_page():
    found, _, _ = steering(
        alias("www", "live", "Failover", "PRIMARY"), a("www", THREE, "Failover", "SECONDARY", "sorry"),
        a("live", ONE, "Region", "eu-west-1"), a("live", TWO, "Region", "us-east-1"),
    )  # fmt: skip
    tiers = {"groups": [["eu-west-1", "us-east-1"], ["sorry"]]}
    assert found.chain == (("tiers", tiers), ("nearest", {}))


def test_geolocation_then_weight():
    found, _, _ = steering(
        alias("www", "eu", "GeoLocation", {"ContinentCode": "EU"}),
        alias("www", "all", "GeoLocation", {"CountryCode": "*"}),
        a("eu", ONE, "Weight", 1, "a"), a("eu", TWO, "Weight", 3, "b"), a("all", THREE, "Weight", 7, "c"),
    )  # fmt: skip
    assert found.chain[0] == ("geo", {"continents": {"EU": ("a", "b")}, "default": ("c",)})
    assert found.chain[1] == ("weighted", {"weights": {"a": 1, "b": 3}})


def test_weight_then_failover():
    found, _, _ = steering(
        alias("www", "x", "Weight", 3, "x"), a("www", THREE, "Weight", 1, "y"),
        a("x", ONE, "Failover", "PRIMARY", "x1"), a("x", TWO, "Failover", "SECONDARY", "x2"),
    )  # fmt: skip
    assert found.chain == (("weighted", {"weights": {"x1": 3, "x2": 0, "y": 1}}),)


def test_a_name_of_the_zone_is_followed_and_another_one_is_a_cname():
    found, regions, _ = steering(
        a("www", "lb.example.com.", "Weight", 1, "in", kind="CNAME"), a("lb.example.com", ONE),
        a("www", "LB.example.net.", "Weight", 1, "out", kind="CNAME"),
    )  # fmt: skip
    assert regions == {"in": (ONE,), "out": ("lb.example.net",)}
    assert found.regions == ("in", "out")


def test_services_share_regions_with_the_same_targets():
    policies = RoutingPolicies(
        [a("www", ONE, "Weight", 1, "blue"), a("www", TWO, "Weight", 1, "green"), a("api", ONE, "Region", "eu-west-1")],
        ImportNotes(),
    )
    assert [policies.steering(name).regions for name in policies.names] == [("blue", "green"), ("blue",)]
    assert policies.regions["blue"].location is not None


def test_services_share_the_region_of_aws_that_they_are_in():
    """A region file for each address would be many, and a drain of the region would miss most of them."""
    sets = [a(f"s{at}", f"192.0.2.{at}", "Region", "eu-west-1", check=f"c{at}") for at in range(3)]
    policies = RoutingPolicies(sets, ImportNotes())
    assert [policies.steering(name).regions for name in policies.names] == [("eu-west-1",)] * 3
    assert policies.own("s2") == {"eu-west-1": (("192.0.2.2",), "c2")}


def test_a_service_with_two_servers_in_one_region_of_aws_has_two_regions():
    found, regions, _ = steering(
        alias("www", "eu", "Region", "eu-west-1"), a("eu", ONE, "Weight", 1), a("eu", TWO, "Weight", 1, "eu-2")
    )
    assert found.regions == tuple(regions) == ("eu-west-1", "eu-2")


# ---------------------------------------------------------------- hostile exports
def test_a_circle_of_aliases_ends():
    found, _, notes = steering(alias("www", "a", "Weight", 1), alias("a", "www", "Weight", 1))
    assert found == Steering(())
    assert "in a circle" in notes[0]


def test_a_tree_that_explodes_is_refused(monkeypatch):
    monkeypatch.setattr("gslb.migration.routing_policies.CHOICES_MAX", 1000)
    sets = [alias(f"n{at}", f"n{at + 1}", "Weight", 1, str(one)) for at in range(8) for one in range(20)]
    with pytest.raises(GslbError, match="more than 1000 records"):
        steering(*sets, a("n8", ONE), name="n0")


def test_too_many_regions_are_refused():
    with pytest.raises(GslbError, match="more than 1000 different targets"):
        steering(*(a("www", f"192.0.{at >> 8}.{at & 255}", "Weight", 1, str(at)) for at in range(1001)))
