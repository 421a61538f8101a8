"""The stored results of drills, and the lock against concurrent drills."""

import json

import pytest

from gslb.errors import NodeError
from gslb.tools.drill.history import DrillHistory
from gslb.tools.drill.report import evaluate
from tests.support.sample_drill import drill


def test_only_the_newest_results_are_kept_in_order(tmp_path, monkeypatch):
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


def test_lock_refuses_a_second_drill(tmp_path):
    second = DrillHistory(tmp_path)
    with (
        DrillHistory(tmp_path).lock(),
        pytest.raises(NodeError, match="another drill"),
        second.lock(),
    ):
        pass
    with DrillHistory(tmp_path).lock():
        pass
