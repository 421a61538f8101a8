"""Zone serials when edges change content, exchange reports, restart, have wrong clocks, or lie."""

import json
from dataclasses import replace
from itertools import combinations, pairwise

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from gslb.control.dns.zones.models import SERIALS
from gslb.edge.dns.transfers.serials import ZoneSerials, is_newer
from gslb.model import Secondary, SecondaryView, SharedBytes, Zone, ZoneUpdates

NOW_S = 1_800_000_000
ZONE = Zone("example.com", "ns1.example.com", SharedBytes(b""), 1)


class Edge:
    """One edge with one zone. `serial` is what it answers, and must never fall."""

    def __init__(self, name="edge-1", content=1, file_serial=0, now_s=NOW_S):
        self.name = name
        self.table = ZoneSerials()
        self.seen = []
        self.load(content, now_s, file_serial)

    def load(self, content, now_s=NOW_S, file_serial=0, names=None):
        self.zone = replace(ZONE, serial=content, file_serial=file_serial)
        self.updates = {ZONE.origin: ZoneUpdates(names=names)} if names else {}
        return self.look(now_s)

    def look(self, now_s=NOW_S):
        numbered, _ = self.table.number({ZONE.origin: self.zone}, self.updates, now_s)
        self.seen.append(numbered[ZONE.origin].serial)
        assert all(
            later == sooner or is_newer(later, sooner) for sooner, later in pairwise(self.seen)
        ), self.seen
        return self.seen[-1]

    def receive(self, *others, now_s=NOW_S):
        self.table.observe({other.name: other.table.own for other in others}, set())
        return self.look(now_s)

    def restart(self):
        saved = json.loads(json.dumps(self.table.own))
        self.table = ZoneSerials()
        self.table.restore(saved)


def test_the_first_edge_with_new_content_sets_it_and_the_others_adopt_it():
    first = Edge("one")
    second = Edge("two", now_s=NOW_S + 7)
    assert (first.receive(second), second.receive(first)) == (NOW_S + 7, NOW_S + 7)
    assert first.load(2, NOW_S + 100) == NOW_S + 100
    assert second.receive(first, now_s=NOW_S + 200) == NOW_S + 7, "it has the old content still"
    assert second.load(2, NOW_S + 300) == NOW_S + 100
    assert first.load(3, NOW_S + 50) == NOW_S + 101, "its clock went back"


def test_old_content_that_returns_gets_a_new_serial_also_where_it_never_left():
    first = Edge("one")
    second = Edge("two")
    first.load(2, NOW_S + 10)
    assert first.load(1, NOW_S + 20) == NOW_S + 20
    assert second.receive(first, now_s=NOW_S + 21) == NOW_S + 20


def test_two_that_change_at_the_same_time_end_with_the_higher_one():
    first = Edge("one")
    second = Edge("two")
    first.load(2, NOW_S + 10)
    second.load(2, NOW_S + 12)
    assert (first.receive(second), second.receive(first)) == (NOW_S + 12, NOW_S + 12)


def test_the_next_content_is_above_that_of_an_edge_whose_clock_is_ahead():
    first = Edge("one")
    second = Edge("two")
    first.load(2, NOW_S + 3600)
    second.receive(first)
    assert second.load(3, NOW_S + 10) == NOW_S + 3601


def test_dynamic_updates_and_their_end_raise_it():
    first = Edge("one")
    second = Edge("two")
    names = {b"\1x\7example\3com\0": {16: (60, (b"\1a",))}}
    assert first.load(1, NOW_S, names=names) == NOW_S + 1
    assert first.load(1, NOW_S) == NOW_S + 2
    second.receive(first)
    assert second.load(1, NOW_S, names=dict(names)) == NOW_S + 3


def test_a_restart_keeps_it():
    edge = Edge()
    edge.load(2, NOW_S + 10)
    edge.restart()
    assert edge.look(NOW_S + 20) == NOW_S + 10
    assert edge.load(3, 5) == NOW_S + 11, "also with a clock that begins at 0"


@pytest.mark.parametrize(
    "clock_s", [0, 5, NOW_S - 10**9, NOW_S + 60 * 366 * 86_400, 2**32 - 1, 2**33, 10**15]
)
def test_no_clock_makes_it_fall(clock_s):
    edge = Edge()
    for number in range(5):
        edge.load(number, clock_s if number % 2 else NOW_S + number)
    assert edge.seen[-1] < NOW_S + 2**30


def test_the_serial_of_the_file_counts_if_it_is_higher():
    """As 2027010203: secondaries of the old provider have it."""
    edge = Edge(file_serial=2_027_010_203)
    assert edge.seen == [2_027_010_203]
    assert edge.load(2, NOW_S + 10, 2_027_010_204) == 2_027_010_204
    assert edge.load(3, NOW_S + 10, 2_027_010_204) == 2_027_010_205
    assert Edge(file_serial=7).seen == [NOW_S]
    assert Edge(file_serial=4_100_000_000).seen == [NOW_S], "it is newer: RFC 1982"


def test_forged_or_malformed_serial_reports_have_bounded_effect():
    honest = Edge("one")
    liar = Edge("liar")
    for number in range(40):
        liar.table.own = {ZONE.origin: (1, (NOW_S + number * 2**28) % 2**32)}
        assert not is_newer(honest.receive(liar), NOW_S + 2**30)
    for entry in (None, 5, [], [1, "x"], [1, -1], [1, 2**32 + NOW_S]):
        assert not honest.table.observe({"liar": SERIALS.parse({ZONE.origin: entry})}, set())
        honest.look()
    assert honest.load(2) == honest.seen[-2] + 1


def test_the_serials_of_many_zones_arrive_at_once():
    zones = {
        f"{number}.example": replace(ZONE, origin=f"{number}.example") for number in range(1000)
    }
    first = ZoneSerials()
    second = ZoneSerials()
    first.number(zones, {}, NOW_S)
    second.number(zones, {}, NOW_S - 100)
    assert first.number(zones, {}, NOW_S + 1)[1] is False
    second.observe({"one": SERIALS.parse(first.own)}, set())
    second.number(zones, {}, NOW_S)
    assert first.own == second.own


# Zones with secondaries


class Primary:
    """An edge whose zone has secondaries. `position`: among the edges of the configuration."""

    def __init__(self, name, position=(0, 1)):
        self.name = name
        self.table = ZoneSerials()
        self.table.position = position
        self.zones = {ZONE.origin: replace(ZONE, secondaries=(Secondary(None),))}

    def serial(self, view_digest, *others):
        if others:
            self.table.observe({other.name: other.table.own for other in others}, set())
        updates = {ZONE.origin: ZoneUpdates(view=SecondaryView(1, view_digest))}
        return self.table.number(self.zones, updates, NOW_S)[0][ZONE.origin].serial


def test_serial_increases_when_the_transfer_content_changes():
    primary = Primary("one")
    assert [primary.serial(digest) - NOW_S for digest in (1, 1, 2, 1)] == [0, 0, 1, 2]


def test_edges_that_do_not_reach_each_other_never_make_the_same_serial():
    edges = [Primary(str(index), (index, 3)) for index in range(3)]
    serials = [edge.serial(digest) for digest in range(10) for edge in edges]
    assert len(set(serials)) == len(serials)
    assert len({edge.serial(9, *edges) for edge in edges}) == 1


def test_edges_that_have_made_the_same_serial_for_different_contents_part_again():
    first = Primary("one")
    second = Primary("two")
    assert first.serial(1) == second.serial(2)
    parted = first.serial(1, second), second.serial(2, first)
    assert sorted(parted) == [NOW_S, NOW_S + 1]
    assert (first.serial(1, second), second.serial(2, first)) == parted


def test_secondaries_do_not_keep_the_content_of_an_edge_that_is_gone():
    first = Primary("one", (0, 2))
    second = Primary("two", (1, 2))
    assert first.serial(1) < second.serial(2)
    assert first.serial(1, second) < second.serial(2)
    assert first.table.observe({"two": second.table.own}, {"two"})
    assert first.serial(1) == first.serial(1) > second.serial(2)


# A lie: whether it names our content, and its serial as a distance from the clock. None: our content changes.
DISTANCES = st.builds(
    lambda eighths, rest: eighths * 2**29 + rest, st.integers(0, 7), st.integers(-3, 3)
)
STEPS = st.lists(
    st.none() | st.tuples(st.booleans(), DISTANCES | st.integers(0, 2**32)), max_size=12
)
FILE_SERIALS = st.sampled_from([0, 1, 2_027_010_203, NOW_S + 2**31 - 9])


@given(steps=STEPS, file_serial=FILE_SERIALS, has_secondaries=st.booleans())
@example(
    steps=[None, (True, 2**30), None, (False, 2**30 + 2**31), None],
    file_serial=0,
    has_secondaries=True,
)
@example(steps=[None, (True, 2**30), None], file_serial=1, has_secondaries=True)
@example(steps=[(True, -(2**30)), (True, 0), (True, 2**30)], file_serial=0, has_secondaries=False)
def test_forged_reports_never_make_the_serial_go_backwards(steps, file_serial, has_secondaries):
    zone = replace(ZONE, file_serial=file_serial, secondaries=(Secondary(None),) * has_secondaries)
    table = ZoneSerials()
    served = []
    lies = {}
    table.position = 1, 3
    for number, step in enumerate(steps):
        if step is None:
            zone = replace(zone, serial=zone.serial + 1)
        else:
            is_our_content, distance = step
            liar = ZoneSerials()
            liar.own[ZONE.origin] = (
                zone.serial if is_our_content else 2**32 - 1,
                (NOW_S + distance) % 2**32,
            )
            lies = lies | {f"liar {number % 2}": liar.own}
            table.observe(lies, set())
        served.append(
            (zone.serial, table.number({ZONE.origin: zone}, {}, NOW_S)[0][ZONE.origin].serial)
        )
    for sooner, later in combinations(served, 2):
        assert later == sooner or is_newer(later[1], sooner[1])


def test_an_edge_without_a_state_takes_the_serial_of_a_zone_that_is_ten_years_old():
    old = Edge("old", now_s=NOW_S - 10 * 366 * 86_400)
    new = ZoneSerials()
    new.observe({"old": old.table.own}, set())
    assert new.number({ZONE.origin: ZONE}, {}, NOW_S)[0][ZONE.origin].serial == old.seen[0]


def test_an_edge_whose_clock_began_at_0_catches_up():
    late = Edge("late", now_s=5)
    assert late.receive(Edge()) == NOW_S
