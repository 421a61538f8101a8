from collections import Counter

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gslb.balancer.algorithms.resource import BLACKOUT_S, Resource
from gslb.health.load_report import LoadReport, parse_report
from gslb.model import Server


def servers(*weights: int) -> tuple[Server, ...]:
    return tuple(Server(f"s{i}", "127.0.0.1", 9000 + i, weight) for i, weight in enumerate(weights))


def shares(picker, now: float, count: int = 1200, skip=()) -> dict[str, float]:
    seen = Counter(picker.pick(None, now, skip).id for _ in range(count))
    return {server_id: seen[server_id] / count for server_id in sorted(seen)}


def near(**expected: float):
    return pytest.approx(expected, abs=0.02)


def report_loads(picker, now: float, **loads: LoadReport) -> None:
    for server_id, load in loads.items():
        picker.report(server_id, load, now)


def report_past_blackout(picker, **loads: LoadReport) -> None:
    """Report for so long that the loads count at the time 1.0."""
    for now in (1.0 - BLACKOUT_S, 1.0):
        report_loads(picker, now, **loads)


# 400 and 133 requests a second
BIG = LoadReport(cpu=0.25, rate=100.0)
SMALL = LoadReport(cpu=0.75, rate=100.0)


# Weights from reports


def test_traffic_share_follows_reported_capacity():
    picker = Resource().build(servers(1, 1))
    report_past_blackout(picker, s0=BIG, s1=SMALL)
    assert shares(picker, 1.0) == near(s0=0.75, s1=0.25)


def test_the_configured_weight_multiplies():
    picker = Resource().build(servers(1, 3))
    report_past_blackout(picker, s0=BIG, s1=SMALL)
    assert shares(picker, 1.0) == near(s0=0.5, s1=0.5)


@pytest.mark.parametrize(
    ("load", "share"),
    [
        (LoadReport(cpu=0.1, application=0.75, rate=100.0), 0.25),  # its own figure counts alone
        (LoadReport(cpu=0.1, memory=0.9, rate=60.0), 0.25),  # 60 / 0.45
        (LoadReport(cpu=0.5, rate=100.0, errors=25.0), 0.25),  # 100 / (0.5 + 0.25)
    ],
)
def test_what_makes_a_weight(load, share):
    picker = Resource().build(servers(1, 1))
    report_past_blackout(picker, s0=BIG, s1=load)
    assert shares(picker, 1.0)["s1"] == pytest.approx(share, abs=0.02)


def test_memory_factor_weighs_memory():
    load = LoadReport(cpu=0.5, memory=0.8, rate=100.0)

    def share(**options):
        picker = Resource(**options).build(servers(1, 1))
        report_past_blackout(picker, s0=LoadReport(cpu=0.5, rate=100.0), s1=load)
        return shares(picker, 1.0)["s1"]

    assert share(memory_factor=0.0) == pytest.approx(0.5, abs=0.02)
    assert share(memory_factor=1.0) == pytest.approx(125 / 325, abs=0.02)


def test_a_server_without_reports_counts_as_the_median():
    picker = Resource().build(servers(1, 1, 1, 1))
    report_past_blackout(picker, s0=BIG, s1=LoadReport(cpu=0.5, rate=100.0), s2=SMALL)
    assert shares(picker, 1.0) == near(s0=6 / 14, s1=3 / 14, s2=2 / 14, s3=3 / 14)


def test_fewer_than_two_is_round_robin_by_weight():
    picker = Resource().build(servers(2, 1))
    assert shares(picker, 1.0) == near(s0=2 / 3, s1=1 / 3)
    report_past_blackout(picker, s0=SMALL)
    assert shares(picker, 1.0) == near(s0=2 / 3, s1=1 / 3)


@pytest.mark.parametrize("load", [LoadReport(), LoadReport(rate=9.0), LoadReport(cpu=0.5)])
def test_a_report_without_usable_figures_is_ignored(load):
    picker = Resource().build(servers(1, 1))
    report_past_blackout(picker, s0=BIG, s1=load)
    assert shares(picker, 1.0) == near(s0=0.5, s1=0.5)


HONEST = LoadReport(cpu=0.5, rate=100.0)


@pytest.mark.parametrize(
    ("header", "share"),
    [
        (b"TEXT cpu_utilization=0.001, rps_fractional=100", 3 / 12),  # almost idle, it says
        (b"TEXT cpu_utilization=1e-300, rps_fractional=1e9", 3 / 12),
        (b"TEXT cpu_utilization=100, rps_fractional=0.001", 1 / 28),
        (b"TEXT cpu_utilization=0, rps_fractional=100", 3 / 12),
        # no reports: it counts as the others
        (b"TEXT cpu_utilization=nan, rps_fractional=100", 1 / 10),
        (b"TEXT cpu_utilization=-0.5, rps_fractional=100", 1 / 10),
        (b"TEXT cpu_utilization=inf, rps_fractional=100", 1 / 10),
        (b"TEXT cpu_utilization=0.5, rps_fractional=-100", 1 / 10),
        (b'JSON {"cpu_utilization": NaN, "rps_fractional": 100}', 1 / 10),
    ],
)
def test_what_one_of_ten_servers_reports_moves_its_share_within_limits(header, share):
    picker = Resource().build(servers(*[1] * 10))
    report_past_blackout(picker, **{f"s{i}": HONEST for i in range(1, 10)})
    load, _ = parse_report(header)
    if load is not None:
        report_past_blackout(picker, s0=load)
    seen = Counter(picker.pick(None, 1.0, ()).id for _ in range(8400))
    assert seen["s0"] == pytest.approx(8400 * share, abs=1)
    others = (8400 - seen["s0"]) / 9
    assert all(seen[f"s{i}"] == pytest.approx(others, abs=1) for i in range(1, 10))


NUMBERS = st.floats(5e-324, 1e9)


@given(st.lists(st.tuples(NUMBERS, NUMBERS), min_size=2, max_size=12))
def test_no_reports_give_a_server_more_than_nine_times_the_share_of_another(loads):
    picker = Resource().build(servers(*[1] * len(loads)))
    report_past_blackout(
        picker,
        **{
            f"s{i}": LoadReport(application=busy, rate=rate) for i, (busy, rate) in enumerate(loads)
        },
    )
    seen = Counter(picker.pick(None, 1.0, ()).id for _ in range(90 * len(loads)))
    assert max(seen.values()) <= 9 * min(seen[f"s{i}"] for i in range(len(loads))) + 9


# Time


def test_blackout_and_expiry():
    picker = Resource().build(servers(1, 1))
    even = near(s0=0.5, s1=0.5)
    by_load = near(s0=0.75, s1=0.25)
    for now in (0.0, 5.0, 9.9):
        report_loads(picker, now, s0=BIG, s1=SMALL)
        assert shares(picker, now) == even
    report_loads(picker, 11.0, s0=BIG, s1=SMALL)
    assert shares(picker, 11.0) == by_load
    assert shares(picker, 190.9) == by_load
    assert shares(picker, 191.1) == even  # nothing was heard for three minutes
    report_loads(picker, 192.0, s0=BIG, s1=SMALL)
    assert shares(picker, 192.0) == even  # a new row begins with its blackout
    report_loads(picker, 202.5, s0=BIG, s1=SMALL)
    assert shares(picker, 202.5) == by_load


def test_blackout_restarts_after_reports_expire_even_without_picks():
    picker = Resource().build(servers(1, 1))
    for now in (0.0, 10.0, 500.0):
        report_loads(picker, now, s0=BIG, s1=SMALL)
    assert shares(picker, 500.0) == near(s0=0.5, s1=0.5)
    assert picker._capacities == []


def test_a_weight_is_taken_once_a_second():
    picker = Resource().build(servers(1, 1))
    report_past_blackout(picker, s0=BIG, s1=SMALL)
    report_loads(picker, 1.9, s0=SMALL, s1=BIG)
    assert shares(picker, 1.9) == near(s0=0.75, s1=0.25)
    report_loads(picker, 2.0, s0=SMALL, s1=BIG)
    assert shares(picker, 2.0) == near(s0=0.25, s1=0.75)


def test_a_server_that_left_returns_without_its_reports():
    picker = Resource().build(servers(1, 1, 1))
    report_past_blackout(picker, s0=BIG, s1=SMALL, s2=SMALL)
    picker.update(servers(1, 1))
    report_loads(picker, 3.0, s2=BIG)  # of one that isn't there: nothing
    assert shares(picker, 3.0) == near(s0=0.75, s1=0.25)
    picker.update(servers(1, 1, 1))
    assert shares(picker, 3.0) == near(s0=0.6, s1=0.2, s2=0.2)


# Closed loops


@pytest.mark.parametrize("says_its_rate", [True, False])
def test_servers_of_unequal_size_come_to_be_equally_busy(says_its_rate):
    """s0 can do 900 requests a second, s1 300: by their CPU alone, or with their rate."""
    can = {"s0": 900.0, "s1": 300.0}
    picker = Resource().build(servers(1, 1))
    last = Counter()
    for second in range(60):
        last = Counter()
        for tenth in range(10):
            now = 100.0 + second + tenth / 10
            for _ in range(30):
                server = picker.pick(None, now, ())
                picker.started(server)
                picker.ended(server)
                last[server.id] += 1
        for server_id, count in last.items():
            rate = float(count) if says_its_rate else None
            picker.report(server_id, LoadReport(cpu=count / can[server_id], rate=rate), now)
    assert last["s0"] / can["s0"] == pytest.approx(last["s1"] / can["s1"], rel=0.1)


def test_skipped_servers_are_never_picked_and_others_share_evenly():
    picker = Resource().build(servers(1, 1, 1))
    assert shares(picker, 1.0, skip={"s0"}) == near(s1=0.5, s2=0.5)
    assert (
        Resource().build(servers(*[1] * 40)).pick(None, 1.0, {f"s{i}" for i in range(40)}) is None
    )


def test_deadlines_survive_an_update_storm():
    picker = Resource().build(servers(3, 2, 1))
    seen = Counter()
    for step in range(600):
        picker.update(servers(3, 2, 1) if step % 2 else servers(3, 2, 1, 1))
        seen[picker.pick(None, 1.0, ()).id] += 1
    assert all(seen[f"s{i}"] > 60 for i in range(3))


def test_reports_count_although_they_are_more_frequent_than_connections():
    picker = Resource().build((Server("idle", "a", 1), Server("busy", "b", 1)))
    picked = []
    for now in range(0, 6000, 2):
        report_loads(picker, now, idle=LoadReport(cpu=0.1), busy=LoadReport(cpu=0.9))
        if now % 60 == 0:
            server = picker.pick(None, now, ())
            picker.started(server)
            picked.append(server.id)
    assert picked.count("busy") < 35
