"""Copies of the registry that exchange their entries, in cases that a cluster rarely shows."""

from gslb.balancer.algorithms.round_robin import RoundRobin
from gslb.control.balancing.servers import replication
from gslb.control.balancing.servers.replication import RegistryCopy, ServerEntry
from gslb.model import MAINTENANCE, Pool, Registration, Server, ServerKey

POOLS = {"web": Pool("web", (Server("local", "127.0.0.1", 80),), RoundRobin())}
ROW = Registration("web", "m1", "10.0.0.1", 80)


def change(copy, key, row, now_ms, **options):
    copy.put(key, copy.new_entry(key, row, POOLS, now_ms, **options), now_ms)


def test_a_late_registration_by_the_autoscaler_does_not_undo_maintenance():
    first, second = RegistryCopy("eu/a", {}, 0), RegistryCopy("eu/b", {}, 0)
    drained = Registration("web", "m1", "10.0.0.1", 80, status=MAINTENANCE)
    change(second, ROW.key, ROW, 1000, from_driver=True)
    change(second, ROW.key, drained, 2000)
    change(first, ROW.key, ROW, 3000, from_driver=True)
    first.merge(second.shared(POOLS), POOLS, 4000)
    assert first.rows == {ROW.key: drained}
    assert first.get(ROW.key).from_driver


def test_invalid_and_local_rows_of_another_node_are_ignored():
    copy = RegistryCopy("eu/a", {}, 0)
    rows = [
        Registration("web", "invalid", "10.0.0.2", 80, weight=-1),
        Registration("web", "loopback", "127.0.0.1", 80),
        Registration("web", "local", status=MAINTENANCE),
        ROW,
    ]
    copy.merge([ServerEntry(row, (1000, 0, "eu/b")) for row in rows], POOLS, 1000)
    assert copy.rows == {ROW.key: ROW}


def test_the_change_of_a_local_server_stays_local_after_it_has_left_the_configuration():
    copy = RegistryCopy("eu/a", {}, 0)
    row = Registration("web", "local", status=MAINTENANCE)
    change(copy, row.key, row, 1000)
    assert copy.shared({}) == []


def test_the_oldest_tombstone_makes_room_also_in_the_database(monkeypatch):
    monkeypatch.setattr(replication, "TOMBSTONES_MAX", 2)
    copy = RegistryCopy("eu/a", {}, 0)
    for name in "abc":
        change(copy, ServerKey("web", name), None, 1000)
    assert [entry.key.server for entry in copy.entries()] == ["b", "c"]
    assert copy.unsaved == {("web", "a")}
