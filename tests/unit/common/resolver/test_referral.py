"""The differences between a referral and the configured name servers."""

from gslb.common.resolver.referral import referral_mismatches

CONFIGURED = {"ns1": ("192.0.2.1",), "outside": ()}


def test_a_missing_name_server_is_not_also_reported_for_its_glue():
    found = referral_mismatches(CONFIGURED, {"outside", "old"}, {})
    assert list(found) == [("missing", "ns1", None), ("unknown", "old", None)]


def test_only_the_glue_of_name_servers_inside_the_zone_is_compared():
    glue = dict.fromkeys(CONFIGURED, ("192.0.2.9",))
    found = referral_mismatches(CONFIGURED, CONFIGURED.keys(), glue)
    assert list(found) == [("missing", "ns1", "192.0.2.1"), ("unknown", "ns1", "192.0.2.9")]


def test_a_reply_that_is_no_referral_needs_no_glue():
    assert not list(referral_mismatches(CONFIGURED, CONFIGURED.keys(), None))
