"""The limit on claimed names in an NSEC chain."""

from gslb.edge.dns.claimed_names import SIGNED_NAMES_MAX, ZoneClaims
from gslb.model import SharedBytes, Zone


def test_a_flood_of_deep_names_is_limited_and_displaces_no_signed_name():
    claims = ZoneClaims()
    claims.configure({"test": Zone("test", "ns.test.", SharedBytes(b""), 1, dnssec=True)})
    names = {f"z{number}.apps.test": () for number in range(10_000)}
    claims.observe(names, 0.0)
    signed = claims.add_to({})["test"].claimed
    assert (len(signed), claims.full_zones) == (10_000, set())

    claims.observe({f"a.b.{number}.apps.test": () for number in range(5000)} | names, 0.0)
    flooded = claims.add_to({})["test"].claimed
    assert signed < flooded
    assert 3 * len(flooded - signed) <= SIGNED_NAMES_MAX - len(signed)
    assert claims.full_zones == {"test"}


def test_a_flood_of_deep_names_displaces_no_ordinary_name_after_a_restart():
    claims = ZoneClaims()
    claims.configure({"test": Zone("test", "ns.test.", SharedBytes(b""), 1, dnssec=True)})
    flood = {f"a.b.{number}.apps.test": () for number in range(5000)}
    claims.observe(flood | {"shop.apps.test": ()}, 0.0)
    assert b"\4shop\4apps\4test\0" in claims.add_to({})["test"].claimed
