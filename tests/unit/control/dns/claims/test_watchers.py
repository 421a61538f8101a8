"""Older claims of one replica don't replace newer ones of another."""

from gslb.control.dns.claims.models import WatcherReport
from gslb.control.dns.claims.watchers import CATCH_UP_S, REPLICAS_MAX, Watchers

OLD = WatcherReport("old", changed_at_s=5000.0)  # its clock is 5,000 s ahead
NEW = WatcherReport("new", changed_at_s=9.0)


def test_a_replica_that_hangs_counts_only_long_after_the_other_has_died():
    watchers = Watchers()
    watchers.record("a", NEW, 10.0, now=10.0)
    wanted = []
    for now in (11.0, 30.0, 11.0 + CATCH_UP_S):
        watchers.record("b", OLD, 5000.0 + now, now)
        wanted.append(watchers.wanted(now))
    assert wanted == ["new", "", "old"]


def test_a_replica_that_starts_or_has_an_error_changes_nothing():
    watchers = Watchers()
    watchers.record("a", WatcherReport(), 10.0, now=10.0)
    watchers.record("b", WatcherReport("new", 9.0, "403"), 10.0, now=10.0)
    assert watchers.wanted(10.0) == ""
    watchers.record("c", OLD, 5010.0, now=10.0)
    assert watchers.wanted(10.0) == "old"


def test_replicas_that_come_and_go_displace_only_silent_ones():
    watchers = Watchers()
    for number in range(100):
        watchers.record("a", NEW, 10.0, now=10.0)
        watchers.record(f"b{number}", OLD, 5010.0, now=10.0)
    assert (len(watchers.errors(10.0)), watchers.wanted(10.0)) == (REPLICAS_MAX, "new")
