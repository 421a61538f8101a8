"""A counter counts as changed for a time after each change."""

from gslb.control.cluster.counters import CounterChanges


def test_each_counter_has_its_own_window():
    counters = CounterChanges()
    assert not counters.changed_within("a", 0, 60.0, now=0.0)
    assert counters.changed_within("a", 2, 60.0, now=1.0)
    assert not counters.changed_within("b", 0, 60.0, now=1.0)
    assert counters.changed_within("a", 2, 60.0, now=60.9)
    assert not counters.changed_within("a", 2, 60.0, now=61.0)
