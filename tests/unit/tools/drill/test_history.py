"""Results that are kept, a lock against two at once, and what is due when."""

import json

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gslb.common.json_documents import json_fields
from gslb.config.schema.cluster import DrillSection
from gslb.errors import NodeError
from gslb.tools.drill.history import DrillHistory, DrillResult, due
from gslb.tools.drill.report import evaluate
from tests.support.sample_drill import drill

DAY = 86_400
WEEKLY = DrillSection.model_validate({"region": "eu", "kind": "kill", "every": "7d", "at": "03:30"})
REPORT = evaluate(drill())


def result(region, at):
    return DrillResult(**json_fields(REPORT) | {"region": region}, at=at, cluster="demo")


def test_results_are_kept_in_order_and_not_for_ever(tmp_path, monkeypatch):
    monkeypatch.setattr("gslb.tools.drill.history.KEPT_MAX", 10)
    history = DrillHistory(tmp_path)
    report = evaluate(drill())
    for number in range(15):
        history.add(report, 1_764_000_000.0 + number, "demo")
    results = history.results()
    assert len(results) == 10
    assert [row.at for row in results] == sorted(row.at for row in results)
    assert results[-1].region == "eu"
    assert results[-1].ok is True
    assert results[-1].measurements == report.measurements


@pytest.mark.parametrize(
    "content", ["", "{", "[]", '{"at": "never"}', json.dumps({"region": "eu"})]
)
def test_a_file_that_can_not_be_read_is_left_out(tmp_path, content):
    history = DrillHistory(tmp_path)
    history.add(evaluate(drill()), 1_764_000_000.0, "demo")
    (tmp_path / "drills/20990101T000000Z-x-y.json").write_text(content)
    assert len(history.results()) == 1


def test_never_two_at_once(tmp_path):
    second = DrillHistory(tmp_path)
    with (
        DrillHistory(tmp_path).lock(),
        pytest.raises(NodeError, match="another drill"),
        second.lock(),
    ):
        pass
    with DrillHistory(tmp_path).lock():
        pass


def test_one_that_never_ran_is_due_from_its_time_of_day_on():
    midnight = 20_000 * DAY
    assert due([WEEKLY], [], midnight + 209 * 60) == []
    assert due([WEEKLY], [], midnight + 210 * 60) == [WEEKLY]


def test_one_that_ran_is_due_a_period_later_though_the_timer_comes_a_little_early():
    ran = 20_000.0 * DAY + 300 * 60
    results = [
        result("eu", ran),
        result("us", ran + 6 * DAY),
    ]
    assert due([WEEKLY], results, ran + 6 * DAY) == []
    assert due([WEEKLY], results, ran + 7 * DAY - 600) == [WEEKLY]


@given(st.lists(st.floats(0, 1e9), max_size=5), st.floats(0, 2e9))
def test_only_what_is_like_it_counts(times, now):
    others = [result("us", at) for at in times]
    assert due([WEEKLY], others, now) == due([WEEKLY], [], now)
