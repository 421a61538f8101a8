"""What the API shows of an override."""

from gslb.health.overrides.display import describe_override
from gslb.health.overrides.kinds import ForceUp
from tests.support.health.overrides import NOW, with_override


def test_a_drain_says_how_long_resolvers_may_still_send_clients():
    drain = with_override("eu-*", expires_ms=NOW + 60_000).active(NOW)[0]
    ttls = {"eu-1": 10.0, "eu-2": 30.0, "us": 300.0}
    shown = describe_override(drain, NOW + 5000, ttls)
    assert (shown.age_s, shown.ends_in_s, shown.dns_ends_in_s) == (5.0, 55.0, 25.0)
    assert describe_override(drain, NOW + 40_000, ttls).dns_ends_in_s == 0.0
    assert (
        describe_override(ForceUp(target="eu-*", stamp=drain.stamp), NOW, ttls).dns_ends_in_s
        is None
    )
