"""What every algorithm promises, whatever its file says: run for all that are registered."""

import re
from collections import deque
from dataclasses import fields
from ipaddress import IPv4Address
from math import sqrt
from pathlib import Path
from typing import get_type_hints

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from gslb.balancer.pool import PoolState
from gslb.balancer.selection.algorithm import ALGORITHMS
from gslb.health.load_report import LoadReport
from gslb.model import Pool, Server, SlowStart, State
from gslb.model.units import Duration, format_duration

PAGE = Path(__file__).resolve().parents[3] / "docs/reference/algorithms.md"
pytestmark = pytest.mark.parametrize("name", sorted(ALGORITHMS.known()))
# These draw lots, or hash keys: they promise shares over many, so few may be off by chance (six standard deviations).
HASHING = {"ip_hash", "consistent_hash", "maglev", "rendezvous"}
DRAWING = {"random", "power_of_two", "peak_ewma"} | HASHING
# a server of equal weight is missed that often in a row once in a billion tests
DRAWING_ROUNDS = 20
WEIGHTS = st.lists(st.integers(1, 9), min_size=1, max_size=9)
FEW = settings(max_examples=12)  # for each algorithm, and others in each run
# the paper's table takes 50 ms to fill, for each of hundreds of examples
SMALLER = {"maglev": {"table_size": 2039}}


def chosen(name):
    """An algorithm with its default options, but for the size of what it builds."""
    return ALGORITHMS.get(name)(**SMALLER.get(name, {}))


def servers(weights) -> tuple[Server, ...]:
    return tuple(Server(f"s{i}", "127.0.0.1", 9000 + i, weight) for i, weight in enumerate(weights))


def address(number: int) -> bytes:
    """Clients' addresses, spread over all there are."""
    return str(IPv4Address(number * 2_654_435_761 % 2**32)).encode()


def drive(picker, count: int, concurrent: int) -> list[str]:
    """Requests that end in the order in which they began, `concurrent` at a time."""
    running = []
    order = []
    for number in range(count):
        server = picker.pick(address(number), float(number), ())
        picker.started(server)
        running.append(server)
        order.append(server.id)
        if len(running) > concurrent:
            picker.ended(running.pop(0))
    for server in running:
        picker.ended(server)
    return order


def test_registered_options_are_a_frozen_dataclass_with_defaults(name):
    options = ALGORITHMS.get(name)()
    assert options.name == name
    with pytest.raises(AttributeError):  # frozen
        options.anything = 1
    assert options == ALGORITHMS.get(name)()


def test_no_servers_is_none(name):
    picker = chosen(name).build(())
    assert picker.pick(1, 0.0, ()) is None
    picker.update(servers([1]))
    assert picker.pick(1, 0.0, ()).id == "s0"
    picker.update(())
    assert picker.pick(1, 0.0, ()) is None


@FEW
@given(WEIGHTS, st.integers(0, 30))
def test_deterministic(name, weights, concurrent):
    algorithm = chosen(name)
    first, second = (drive(algorithm.build(servers(weights)), 50, concurrent) for _ in range(2))
    assert first == second


@FEW
@given(WEIGHTS)
def test_shares_follow_the_weights_under_load(name, weights):
    total = sum(weights)
    order = drive(chosen(name).build(servers(weights)), 20 * total, 2 * total)
    for i, weight in enumerate(weights):
        chance = 6 * sqrt(20 * weight) if name in DRAWING else 0.0
        assert order.count(f"s{i}") == pytest.approx(20 * weight, rel=0.25, abs=3 + chance)


@pytest.mark.parametrize("concurrent", [1, 64])
def test_the_share_of_a_server_in_slow_start_grows_as_its_weight(name, concurrent):
    """One of ten servers comes back: in each tenth of the window, its share is that of its weight at that time."""
    algorithm = chosen(name)
    if algorithm.key is not None:
        pytest.skip("the configuration refuses slow_start for algorithms that hash")
    pool = Pool("web", servers([1] * 10), algorithm, slow_start=SlowStart(10.0))
    state = PoolState(pool, {"web/s9": State.DOWN})
    running = deque(requests(state, 0.0, concurrent))
    state.update(pool, {}, now=0.0)
    for tenth in range(10):
        picked = 0
        for number in range(1000):
            now = tenth + number / 1000
            state.sweep(now)
            server = running.popleft()
            state.ended(server)
            if state.observe is not None:
                state.observe(server.id, 0.01, True, now)
            running += requests(state, now, 1)
            picked += running[-1].id == "s9"
        weight = max(0.1, tenth / 10)
        assert picked == pytest.approx(1000 * weight / (9 + weight), rel=0.25)


def requests(state: PoolState, now: float, count: int):
    """Begins so many requests."""
    for _ in range(count):
        server = state.pick(None, now)
        state.started(server)
        yield server


@FEW
@given(WEIGHTS, st.sets(st.integers(0, 8)))
def test_skip_is_honoured(name, weights, skipped):
    picker = chosen(name).build(servers(weights))
    skip = {f"s{i}" for i in skipped}
    for number in range(30):
        server = picker.pick(number, 0.0, skip)
        assert server is None or server.id not in skip
    if not skip:
        assert server is not None


def test_weights_in_another_scale_change_nothing(name):
    """If an operator changes one weight of a pool, all are multiplied by 100."""
    picker = chosen(name).build(servers([1] * 10))
    drive(picker, 5, 1)
    picker.update(servers([100] * 10))
    order = drive(picker, 100, 1)
    assert max(order.count(server_id) for server_id in set(order)) <= (
        30 if name in DRAWING else 11
    )


@FEW
@given(WEIGHTS, st.lists(st.sets(st.integers(0, 8)), min_size=1, max_size=8))
def test_only_usable_servers_and_nobody_starves_through_changes(name, weights, downs):
    all_servers = servers(weights)
    pool = Pool("web", all_servers, chosen(name))
    state = PoolState(pool)
    for down in downs:
        state.update(pool, {f"web/s{i}": State.DOWN for i in down})
        usable = {server.id for i, server in enumerate(all_servers) if i not in down}
        seen = set()
        for number in range((DRAWING_ROUNDS if name in DRAWING else 2) * sum(weights)):
            server = state.pick(address(number), 0.0)
            if server is None:
                assert not usable
                break
            state.started(server)
            state.ended(server)
            seen.add(server.id)
            if name in DRAWING and seen == usable:
                break
        assert seen <= usable
        if len({weights[int(server_id[1:])] for server_id in usable}) <= 1:
            assert seen == usable


@FEW
@given(WEIGHTS, st.lists(st.tuples(st.integers(0, 8), st.booleans()), max_size=60))
def test_started_and_ended_in_any_order_break_nothing(name, weights, moves):
    all_servers = servers(weights)
    picker = chosen(name).build(all_servers)
    for index, start in moves:
        server = all_servers[index % len(all_servers)]
        (picker.started if start else picker.ended)(server)
        if index == 8:
            picker.update(all_servers[1:] or all_servers)
        assert picker.pick(index, 0.0, ()) is not None


def test_active_request_count_survives_server_going_down_and_up(name):
    """Requests that began before a server left still count when it is back: ended balances started."""
    all_servers = servers([1, 1])
    state = PoolState(Pool("web", all_servers, chosen(name)))
    for _ in range(4):
        state.started(all_servers[0])
    state.update(state.pool, {"web/s0": State.DOWN})
    state.ended(all_servers[0])
    state.update(state.pool, {})
    assert state.active("s0") == 3
    for _ in range(3):
        state.ended(all_servers[0])
    assert state.active("s0") == 0


def test_documented_with_its_options(name):
    section = PAGE.read_text().split(f"## `{name}`\n")[1].split("\n#")[0]
    rows = re.findall(r"^\| `(\w+)` \| (\S+) \| .+ \|$", section, re.MULTILINE)
    documented = {option: default.strip("`") for option, default in rows}
    algorithm = ALGORITHMS.get(name)
    hints = get_type_hints(algorithm, include_extras=True)
    assert documented == {
        field.name: as_written(field.default, hints[field.name]) for field in fields(algorithm)
    }


def as_written(default, hint) -> str:
    """A default as a person would write it."""
    duration = set(getattr(Duration, "__metadata__", ())) & set(getattr(hint, "__metadata__", ()))
    return format_duration(default) if duration else str(default) or "none"


def test_pool_has_observe_and_report_hooks_only_if_algorithm_declares_them(name):
    """The pool has an `observe` or a `report` if, and only if, the algorithm says so, also after a change."""
    algorithm = chosen(name)
    other = ALGORITHMS.get("round_robin")()
    state = PoolState(Pool("web", servers([1, 1]), other))
    assert (state.observe, state.report) == (None, None)
    state.update(Pool("web", servers([1, 1]), algorithm), {})
    assert (state.observe is not None) == hasattr(algorithm.build(()), "observe")
    assert (state.report is not None) == algorithm.reports
    if state.observe is not None:
        state.observe("s0", 0.1, True, 1.0)
        state.observe("unknown", 0.1, False, 1.0)
    if state.report is not None:
        state.report("s0", LoadReport(cpu=0.5, rate=10.0), 1.0)
        state.report("unknown", LoadReport(cpu=0.5), 1.0)
    assert state.pick(1, 2.0) is not None
