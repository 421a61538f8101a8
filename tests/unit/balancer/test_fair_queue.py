"""Clients take turns in a line, and the one with the most requests leaves a full queue."""

from collections import Counter
from dataclasses import dataclass, field

from gslb.balancer.fair_queue import FairLine, Occupancy

SECOND_US = 1_000_000


@dataclass(eq=False)
class Entry:
    name: str  # such as "a.1" for a request of the client "a"
    queued_us: int = 0
    is_waiting: bool = True
    request: object = field(default_factory=object)

    @property
    def client(self) -> bytes:
        return self.name.partition(".")[0].encode()


class Line:
    """A FairLine with a clock, on which each event takes a millisecond."""

    def __init__(self, lifo_age_s=0):
        self.removed = []
        self.line = FairLine(self.removed.append)
        self.now_us = SECOND_US
        self.lifo_age_us = lifo_age_s * SECOND_US

    def add(self, names):
        entries = []
        for name in names.split():
            self.now_us += 1_000
            entries.append(Entry(name, self.now_us))
            self.line.add(entries[-1])
        return entries

    def serve(self, count):
        names = []
        for _ in range(count):
            self.now_us += 1_000
            entry = self.line.next(self.now_us, self.lifo_age_us).entry
            self.line.served(entry.client, self.now_us)
            entry.is_waiting = False
            names.append(entry.name)
        return " ".join(names)


def test_clients_take_turns():
    line = Line()
    line.add("a.1 a.2 a.3 a.4 b.1 c.1 b.2")
    assert line.serve(7) == "a.1 b.1 c.1 a.2 b.2 a.3 a.4"
    assert line.line.next(line.now_us, 0) is None


def test_a_cancelled_request_does_not_reserve_a_turn():
    line = Line()
    line.add("a.1 b.1 a.2")[0].is_waiting = False
    assert line.serve(2) == "b.1 a.2"


def test_lifo_applies_among_clients_and_within_each():
    line = Line(lifo_age_s=2)
    line.add("a.1 a.2 a.3 b.1 c.1")
    assert line.serve(5) == "c.1 b.1 a.3 a.2 a.1"


def test_a_client_that_always_has_the_newest_request_does_not_get_every_turn():
    line = Line(lifo_age_s=2)
    served = Counter()
    for other in range(20):
        line.add(f"{other} greedy")
        served[line.serve(1)] += 1
    assert served["greedy"] == 1


def test_lifo_does_not_starve_a_patient_request_of_a_busy_address():
    line = Line(lifo_age_s=2)
    line.add("a.patient")
    served = []
    for _ in range(5):
        line.now_us += SECOND_US // 2
        line.add("a.new")
        served.append(line.serve(1))
    assert served.index("a.patient") == 3


def test_cancelled_requests_are_removed_from_the_middle():
    line = Line()
    entries = line.add("a.1 a.2 b.1 a.3 c.1")
    for entry in entries[1:3]:
        entry.is_waiting = False
    line.line.remove_cancelled(line.now_us)
    assert (line.removed, len(line.line)) == (entries[1:3], 3)
    assert line.serve(3) == "a.1 c.1 a.3"


def test_the_client_with_the_most_entries_loses_its_newest():
    occupancy = Occupancy()
    entries = [Entry(name) for name in ("a.1", "a.2", "a.3", "a.4", "b.1", "b.2")]
    for entry in entries:
        occupancy.add(entry)
    occupancy.discard(entries[1])
    occupancy.discard(entries[1])
    assert (occupancy.total, occupancy.most, occupancy.of(b"b")) == (5, 3, 2)
    evicted = [occupancy.pop_from_largest().name for _ in range(5)]
    assert evicted == ["a.4", "b.2", "a.3", "b.1", "a.1"]
    assert (occupancy.total, occupancy.most) == (0, 0)
