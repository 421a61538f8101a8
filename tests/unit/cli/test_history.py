"""What `gslb history` prints: it fits into 80 columns, and names the author of an override."""

import re
import time
from dataclasses import replace

import pytest

from gslb.cli.history import LINES_MAX, STEPS_MAX, _print, _summary
from gslb.control.status.history.models import (
    EventResponse,
    HistoryResponse,
    Incident,
    Milestone,
    PastOverride,
    PastProblem,
    PeriodTraffic,
    ServiceImpact,
)


def response(failures=(), counted=((1766570400, 1766574000),), **changes):
    traffic = PeriodTraffic(failures=failures, counted=counted)
    empty = HistoryResponse(
        events=(),
        has_more=False,
        node="edge-1",
        is_shared=True,
        storage_error=None,
        traffic=traffic,
        problems=(),
        overrides=(),
        external_regions=(),
    )
    return replace(empty, **changes)


def row(number=0, text="override: drain eu-west"):
    return EventResponse(
        at=1766570712 + 60 * number,
        node="eu-west/a-host-with-a-long-name",
        kind="override",
        subject="eu-west",
        state="drain",
        text=text,
        author="root for ada",
        details={"reason": "new disks"},
    )


@pytest.fixture
def shown(capsys, monkeypatch):
    def show(*rows, limit=0, columns="200", **more):
        monkeypatch.setenv("COLUMNS", columns)
        _print(response(events=rows, **more), limit)
        first, second, *lines = capsys.readouterr().out.splitlines()
        assert first.startswith("No client impact from 12-24 ")
        assert second == ""
        return lines

    return show


def test_a_line_names_the_author_however_long_the_rest_is(shown):
    long = "override: drain " + "api.example.com@eu-west " * 5
    day, *lines = shown(row(1, long), columns="80")
    assert "2025-12-24" in day
    _, *words = " ".join(lines).split()
    assert words == f"eu-west/a-host-with-a-long-name {long} by root for ada: new disks".split()
    assert max(map(len, lines)) <= 80


def test_only_the_last_lines_are_shown_without_a_begin(shown):
    rows = [row(number) for number in range(LINES_MAX + 5)]
    assert len(shown(*rows)) == LINES_MAX + 5 + 1
    *lines, hint = shown(*rows, limit=LINES_MAX)
    assert len(lines) == LINES_MAX + 1
    assert "add --from TIME to list all" in hint


def test_missing_redis_and_storage_error_are_shown(shown):
    assert shown(is_shared=False, storage_error="no disk") == [
        "No events in this time range.",
        "The nodes share no Redis, so these are only the events of edge-1.",
        "edge-1 can't store its history: no disk",
    ]


@pytest.fixture
def summary(monkeypatch):
    monkeypatch.setenv("TZ", "UTC")
    time.tzset()
    yield lambda **more: list(_summary(response(**more)))
    monkeypatch.undo()
    time.tzset()


def test_summary_begins_with_client_impact(summary):
    at = 1766545320  # 03:02
    failed = ServiceImpact(
        service="www",
        from_unix_s=at,
        to_unix_s=at + 420,
        requests=1000,
        failed=40,
        where="eu-west",
    )
    override = PastOverride(
        target="us-east",
        action="weight:10",
        author="ada",
        reason="canary",
        from_unix_s=at,
        to_unix_s=None,
    )
    problem = PastProblem(
        rule="region_down",
        component="eu-west",
        text="region eu-west is down",
        level="page",
        from_unix_s=at,
        to_unix_s=at + 60,
    )
    assert summary(failures=[failed], overrides=[override]) == [
        "www in eu-west: 4 % errors seen by clients, from 12-24 03:02 to 12-24 03:09",
        "Overrides:",
        "  12-24 03:02 to now    weight:10 us-east by ada: canary",
        "",
    ]
    incident = Incident(text=problem.text, level="page", from_unix_s=at)
    title, _, impact, *_ = summary(problems=[problem], incidents=[incident])
    assert title == "Incidents:"
    assert impact == "Requests that never reached eu-west aren't counted here: see `gslb report`."
    assert impact in summary(problems=[problem], failures=[failed])
    assert not any("normal" in line or "No client" in line for line in summary(problems=[problem]))
    impact, *_ = summary(problems=[replace(problem, rule="servers_down")])
    assert impact.startswith("The measured error rate was normal from ")
    assert summary(counted=(), external_regions=["ap-south"]) == [
        "Client impact is unknown: no requests were counted in this time range.",
        "Client impact is unknown for ap-south: served by an external load balancer.",
        "",
    ]


def test_the_worst_problems_are_listed_rather_than_the_oldest(summary):
    def problem(text, at_s, for_s, level="ticket"):
        return Incident(
            text=text,
            level=level,
            from_unix_s=at_s,
            to_unix_s=at_s + for_s,
        )

    problems = [problem("brief", at_s, 60) for at_s in range(1000, 1010)]
    problems += [problem("long", 2000, 3600), problem("outage", 3000, 5, "page")]
    long, outage, more = summary(incidents=problems)[-5:-2]
    assert (long.split()[-1], outage.split()[-1], more) == (
        "long",
        "outage",
        "  … and 2 more; add --from TIME to list all",
    )


def test_the_summary_of_an_incident_of_several_days_has_dates(summary):
    at_s = 1766570400
    lines = [Milestone("cause", "errors", at_s), Milestone("end", "over", at_s + 3 * 86_400)]
    incident = Incident(text="eu fails", level="page", from_unix_s=at_s, summary=lines)
    text = "\n".join(_summary(response(incidents=[incident])))
    assert re.search(r"cause +12-24 [\d:]{8}  errors\n +end +12-27 [\d:]{8}  over", text)


def test_all_steps_are_shown_only_with_a_begin():
    steps = [row()] * (STEPS_MAX + 5)
    incident = Incident(text="down", level="page", from_unix_s=row().at, steps=steps)
    for show_all, count in ((False, STEPS_MAX), (True, len(steps))):
        text = "\n".join(_summary(response(incidents=[incident]), show_all=show_all))
        assert text.count("override: drain") == count
        assert ("5 more steps" in text) is not show_all


def test_an_override_that_expires_later_lasts_to_now(summary):
    override = PastOverride(
        target="us-east",
        action="drain",
        author="ada",
        reason="disks",
        from_unix_s=1766545320,
        to_unix_s=time.time() + 7200,
    )
    assert "  12-24 03:02 to now    drain us-east by ada: disks" in summary(overrides=[override])


def test_a_gap_in_the_data_is_not_called_free_of_impact(summary):
    assert summary(counted=[(60, 120), (600, 660)]) == [
        "No client impact from 01-01 00:01 to 01-01 00:02.",
        "No client impact from 01-01 00:10 to 01-01 00:11.",
        "This node has no data from 01-01 00:02 to 01-01 00:10: ask another one with --node.",
        "",
    ]
