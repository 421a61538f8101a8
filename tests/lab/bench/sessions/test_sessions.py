"""A short run of `make -C tests/lab sessions`, and its table."""

import pytest

from tests.lab.bench.sessions import report
from tests.lab.bench.sessions.events import EVENTS
from tests.lab.bench.sessions.measure import play
from tests.lab.bench.sessions.report import SHARED, Losses, Row, as_markdown

NONE, ONE, TWO = (Losses(count, 0, count, 0) for count in range(3))


@pytest.mark.needs("redis-server")
@pytest.mark.e2e
@pytest.mark.slow
def test_a_log_in_is_lost_only_with_its_server(monkeypatch):
    monkeypatch.setattr("tests.lab.bench.sessions.customers.CLICK_S", 1.0)
    moved, dead = play(("resolver", "lost-server"), 6, (True,))
    assert (moved.broken(), dead.broken()) == ([], [])
    assert all(dead.losses[column].total for column in ("cookie", "learned", "header", "immediate"))


def test_the_document_has_a_row_for_each_event(monkeypatch, tmp_path):
    """`make -C tests/lab sessions SESSIONS=--docs` renews it."""
    table = report.PAGE.read_text().partition(report.MEASURED)[2]
    assert [line for line in EVENTS.values() if f"\n| {line.name} " not in table] == []
    page = tmp_path / "sessions.md"
    page.write_text(f"# Sessions\n{report.MEASURED}old")
    monkeypatch.setattr(report, "PAGE", page)
    columns = ("cookie", "learned", "header", "immediate", SHARED)
    # by whether Redis is there
    lost = {True: dict.fromkeys(columns, NONE), False: dict.fromkeys(columns, TWO)}
    report.renew_page([Row(key, redis, lost[redis]) for key in EVENTS for redis in lost], 80)
    assert "old" not in page.read_text()
    cells = [cell.strip() for cell in page.read_text().splitlines()[-1].split("|")]
    assert cells[2:-1] == ["2", "2", "0", "2", "2", "2"]


@pytest.mark.parametrize(
    ("event", "redis", "losses", "broken"),
    [
        ("reload", True, {"cookie": NONE, "header": ONE}, ["header"]),
        ("reload", False, {"cookie": ONE, "header": TWO}, ["cookie"]),
        ("lost-server", True, {"cookie": ONE, "learned": TWO, "immediate": TWO}, ["learned"]),
        ("lost-region", False, {"cookie": ONE, "header": TWO, SHARED: ONE}, [SHARED]),
    ],
)
def test_how_many_log_ins_an_event_may_cost(event, redis, losses, broken):
    row = Row(event, redis, losses)
    assert row.broken() == broken
    assert as_markdown([row], 80).count("(!)") == 1
