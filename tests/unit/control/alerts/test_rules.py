"""Pending, firing, resolved: each told once, nothing told too early, nothing forgotten over a restart."""

from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gslb.common.json_documents import to_json
from gslb.control.alerts import formats
from gslb.control.alerts.models import AlertEvent, AlertProblem, Notification
from gslb.control.alerts.rules import (
    ALERTS_MAX,
    PAGE_FOR_MAX_S,
    PAGES_MAX,
    STARTUP_GRACE_S,
    TEXT_MAX,
    UNOBSERVED_MAX_S,
    Alerts,
    headline,
)
from gslb.control.problems.merge import ClusterProblem
from gslb.model.alerts import AlertRule
from gslb.model.problems import ProblemState
from tests.support.control.problems import about


def problem(rule, component, text="", level="ticket", **fields):
    return ClusterProblem(rule, about(component), level, 0.0, text, **fields)


LOST = problem("region_down", "eu", "region eu is down", "page")
SLOW = problem(
    "latency", "eu web", "p99 is 7 s", "page", symptom_of=("server_slow", "eu web web-1")
)
SERVER = problem(
    "server_slow", "eu web web-1", "web-1 takes 7 s, its peers 0.01 s", symptoms=(SLOW.key,)
)
RULES = {
    "region_down": AlertRule(for_s=5.0, keep_s=10.0),
    "other": AlertRule(),
    "server_slow": AlertRule(for_s=60.0),
    "latency": AlertRule(for_s=20.0),
}


def run(alerts, holds, start=0.0):
    """A look a second; (second, status) of all that changes."""
    found = []
    for second, on in enumerate(holds):
        events = alerts.update([LOST] if on else [], RULES, start + second)
        found += [(second, event.status) for event in events]
    return found


def test_an_alert_fires_after_its_time_and_is_resolved_after_its_time():
    assert run(Alerts("c"), [1] * 10 + [0] * 20) == [(5, "firing"), (20, "resolved")]


def test_problem_that_ends_while_pending_sends_no_alert():
    assert run(Alerts("c"), ([1] * 4 + [0] * 20) * 10) == []


def test_short_pages_add_up_but_short_tickets_do_not():
    assert run(Alerts("c"), ([1] * 4 + [0] * 4) * 10) == [(9, "firing")]
    alerts = Alerts("c")
    ticket = replace(LOST, level="ticket")
    assert not any(alerts.update([ticket] if at % 5 else [], RULES, at) for at in range(99))


@pytest.mark.parametrize(
    ("active_s", "every_s", "bursts", "pages_at"),
    [
        pytest.param(16, 20, 2, [24], id="close together"),
        pytest.param(17, 28, 3, [], id="three deployments"),
        pytest.param(16, 28, 20, [93], id="a crash loop"),
        pytest.param(8, 28, 20, [286], id="a crash loop in a busy pool"),
        pytest.param(3, 28, 100, [], id="rarely above the threshold"),
    ],
)
def test_which_bursts_of_errors_page(active_s, every_s, bursts, pages_at):
    """A problem is active for up to 10 s longer than its errors."""
    alerts = Alerts("c")
    rules = {"error_rate": AlertRule(for_s=20.0, level="page")}
    active = problem("error_rate", "eu/web", level="page")
    recovered = problem("error_rate", "eu/web", state=ProblemState.RECOVERED)
    sent = {"page": [], "ticket": []}
    for at in range(every_s * bursts):
        for event in alerts.update([active if at % every_s < active_s else recovered], rules, at):
            sent[event.level].append(at)
    assert sent["page"] == pages_at
    assert sent["ticket"] == ([180] if min([*pages_at, at]) > 180 else [])


@pytest.mark.parametrize(("relapses_at", "fires_at"), [(100, 100), (300, 180)])
def test_a_recovering_problem_fires_only_if_it_relapses_or_lasts(relapses_at, fires_at):
    alerts = Alerts("c")
    rules = {"region_degraded": AlertRule(for_s=30.0)}
    active = problem("region_degraded", "eu/web")
    timeline = [replace(active, state=ProblemState.RECOVERING)] * relapses_at + [active]
    assert [at for at, one in enumerate(timeline) if alerts.update([one], rules, at)] == [fires_at]


def test_flapping_problem_fires_once():
    assert run(Alerts("c"), [1] * 6 + [0, 1, 1, 0, 0] * 10) == [(5, "firing")]


def problems_of_server(alerts, seconds, *problems):
    """(second, rule, level) of what fires."""
    return [
        (at, one.rule, one.level)
        for at in seconds
        for one in alerts.update(problems, RULES, float(at))
    ]


def test_a_symptom_fires_as_its_problem():
    alerts = Alerts("c")
    assert problems_of_server(alerts, range(50), SLOW, SERVER) == [(20, "server_slow", "page")]


def test_a_symptom_makes_a_problem_worse_that_was_sent():
    alerts = Alerts("c")
    assert problems_of_server(alerts, range(70), SERVER) == [(60, "server_slow", "ticket")]
    assert problems_of_server(alerts, range(70, 99), SLOW, SERVER) == [(90, "server_slow", "page")]


def test_a_page_ends_with_the_keep_of_its_symptom_and_a_ticket_follows():
    alerts = Alerts("c")
    rules = RULES | {"server_slow": AlertRule(for_s=60.0, keep_s=600.0)}
    sent = []
    for at in range(200):
        events = alerts.update([SLOW, SERVER] if at < 50 else [SERVER], rules, at)
        sent += [(at, event.status, event.level) for event in events]
        assert {row.level for row in alerts.describe(at)} <= {"page" if at < 50 else "ticket"}
    assert sent == [(20, "firing", "page"), (80, "resolved", "page"), (141, "firing", "ticket")]


def test_a_page_has_the_start_that_the_status_shows():
    alerts = Alerts("c")
    later_symptom = replace(SLOW, since_unix_s=90.0)
    listed = replace(SERVER, level="page", since_unix_s=40.0)
    alerts.update([later_symptom, SERVER], RULES, 100.0, 100.0, roots=[listed])
    durations_s = {row.rule: row.duration_s for row in alerts.describe(100.0)}
    assert durations_s == {"server_slow": 60.0, "latency": 10.0}


def test_a_cause_that_comes_and_goes_does_not_keep_its_symptom_from_paging():
    alerts = Alerts("c")
    for at in (0, 10):
        problems_of_server(alerts, range(at, at + 5), SLOW, SERVER)
        problems_of_server(alerts, range(at + 5, at + 10), replace(SLOW, symptom_of=None))
    assert problems_of_server(alerts, [20], SLOW, SERVER) == [(20, "server_slow", "page")]


def test_a_symptom_that_was_sent_is_not_sent_again_while_it_is_explained():
    alerts = Alerts("c")
    assert problems_of_server(alerts, range(30), replace(SLOW, symptom_of=None)) == [
        (20, "latency", "page")
    ]
    assert [one.rule for one in alerts.firing(29.0, 0.0)] == ["latency"]
    assert problems_of_server(alerts, range(30, 40), SLOW, SERVER) == []
    assert [one.rule for one in alerts.firing(39.0, 0.0)] == ["latency"]


def test_a_symptom_that_outlives_its_problem_is_sent():
    alerts = Alerts("c")
    problems_of_server(alerts, range(50), SLOW, SERVER)
    assert problems_of_server(alerts, range(50, 79), replace(SLOW, symptom_of=None)) == [
        (70, "latency", "page")
    ]


def test_stale_problem_neither_fires_nor_resolves_an_alert():
    alerts = Alerts("c")
    assert run(alerts, [1] * 6) == [(5, "firing")]
    silent = replace(LOST, state=ProblemState.STALE)
    assert all(alerts.update([silent], RULES, float(second)) == [] for second in range(6, 99))
    assert all(Alerts("c").update([silent], RULES, float(second)) == [] for second in range(99))


def test_firing_event_has_all_fields_and_a_per_cluster_fingerprint():
    alerts = Alerts("cluster")
    seen = replace(LOST, since_unix_s=990.0, command="gslb status")
    alerts.update([seen], RULES, 0.0, 1000.0)
    (event,) = alerts.update([seen], RULES, 6.0, 1006.0)
    assert event == AlertEvent(
        "firing",
        "region_down",
        "eu",
        "region eu is down",
        "page",
        event.fingerprint,
        16.0,
        started_unix_s=990.0,
        command="gslb status",
        problem=AlertProblem(LOST.subject, LOST.headline, (), LOST.state),
    )
    assert event.fingerprint == Alerts("cluster").fingerprint("region_down", "eu")
    assert event.fingerprint != Alerts("another").fingerprint("region_down", "eu")
    assert headline([event]) == "firing: region_down eu"


def test_the_end_says_since_when_and_for_how_long_not_the_last_error():
    alerts, at = Alerts("c"), 1_766_545_200.0  # 03:00
    lost = replace(LOST, since_unix_s=at)
    alerts.update([lost], RULES, 0.0, at)
    alerts.update([lost], RULES, 60.0, at + 60)
    assert alerts.update([], RULES, 720.0, at + 720) == []
    (event,) = alerts.update([], RULES, 1000.0, at + 1000)
    assert event.text == "region_down eu: ended at 03:12 UTC, after 12 min"
    assert (event.duration_s, event.started_unix_s, event.ended_unix_s) == (720.0, at, at + 720)


def test_a_text_from_a_server_stays_on_its_line():
    (event,) = Alerts("c").update([problem("other", "x", "503\nresolved\x1b[2J\u202e")], RULES, 0.0)
    assert event.text == "503 resolved [2J "


def test_an_alert_keeps_its_level_over_a_restart():
    alerts = Alerts("c")
    alerts.update([problem("other", "x", level="page"), problem("other", "y")], RULES, 0.0)
    again = Alerts("c")
    again.restore(to_json(alerts.dump(1.0)), 1.0)
    assert again.update([], RULES, 1.0) == []
    assert [row.level for row in again.describe(1.0)] == ["page", "ticket"]
    assert again.update([], RULES, STARTUP_GRACE_S) == [], "it has not heard the others yet"
    assert again.update([], RULES, 40.0) == []
    assert [event.level for event in again.update([], RULES, 70.0)] == ["page", "ticket"]


def test_a_rule_that_is_gone_takes_its_alerts_with_it():
    alerts = Alerts("c")
    run(alerts, [1] * 10)
    assert alerts.update([LOST], {}, 11.0) == []
    assert alerts.describe(11.0) == []


def test_subjects_are_apart_and_the_list_shows_what_fires_first():
    alerts = Alerts("c")
    facts = [LOST, problem("other", "x", "y" * 2000)]
    assert [one.subject for one in alerts.update(facts, RULES, 0.0)] == ["x"]
    rows = alerts.describe(1.0)
    assert [(row.subject, row.state) for row in rows] == [("x", "firing"), ("eu", "pending")]
    assert len(rows[0].text) == TEXT_MAX


def test_alert_limit_keeps_firing_alerts_and_room_for_pages():
    alerts = Alerts("c")
    lost = problem("region_down", "eu", "down", "page")
    [fired] = alerts.update([problem("other", "first", "")], RULES, 0.0)
    flood = [problem("other", str(number), "x" * 2000) for number in range(ALERTS_MAX + 50)]
    facts = [*flood, lost, problem("other", "first", "")]
    alerts.update(facts, RULES, 1.0)
    rows = alerts.describe(1.0)
    assert {len(row.text) for row in rows if row.rule == "other"} == {0, TEXT_MAX}
    assert len(rows) == ALERTS_MAX - PAGES_MAX + 1
    assert alerts.ignored == 50 + PAGES_MAX + 1
    events = alerts.update(facts, RULES, 100.0)
    assert [(one.status, one.subject) for one in events] == [("firing", "eu")], (
        f"{fired.subject} is not resolved"
    )


def test_a_restart_neither_tells_twice_nor_forgets():
    alerts = Alerts("c")
    run(alerts, [1] * 10)
    kept = to_json(alerts.dump(10.0))
    again = Alerts("c")
    again.restore(kept, 5000.0)  # another boot, another clock
    assert run(again, [1] * 50, 5000.0) == []
    assert run(again, [0] * 15, 5050.0) == [(10, "resolved")]


@pytest.mark.parametrize(
    "rows",
    [
        None,
        {},
        [None],
        [{"rule": "x"}],
        [{"rule": "x", "subject": "y", "text": "z", "age_s": "old", "told_s": 1}],
        [[]],
    ],
)
def test_restore_skips_malformed_rows(rows):
    alerts = Alerts("c")
    alerts.restore(rows, 0.0)
    assert alerts.describe(0.0) == []


@given(
    st.lists(st.booleans(), max_size=120),
    st.floats(0, 20),
    st.floats(0, 20),
    st.sets(st.integers(0, 119), max_size=5),
)
def test_firing_and_resolved_take_turns_in_time_whatever_comes(holds, for_s, keep_s, restarts):
    rules = {"region_down": AlertRule(for_s, keep_s)}
    alerts, told, held_since = Alerts("c"), [], None
    for second, on in enumerate(holds):
        if second in restarts:
            kept, alerts = alerts.dump(second), Alerts("c")
            alerts.restore(kept, second)
            held_since = second if on and not kept else held_since  # what was pending begins anew
        held_since = None if not on else second if held_since is None else held_since
        problems = [replace(LOST, level="ticket")] if on else []
        for event in alerts.update(problems, rules, float(second)):
            told.append(event)
            if event.status == "firing":
                assert on
                assert second - held_since >= for_s
            else:
                assert not on
    firsts = [event.status for event in told]
    assert firsts == ["firing", "resolved"] * (len(firsts) // 2) + ["firing"] * (len(firsts) % 2)


def test_an_alert_whose_problem_is_gone_says_so():
    """It is resolved a little later; until then its text contradicted the state of the region."""
    alerts = Alerts("cluster")
    alerts.update([LOST], RULES, 0.0)
    alerts.update([LOST], RULES, 6.0)
    alerts.update([], RULES, 7.0)
    [row] = alerts.describe(10.0)
    assert (row.state, row.text) == ("ending", "the page ended 3 s ago: region eu is down")


def test_a_problem_that_begins_anew_waits_again():
    """Of servers that restart one after another, none is down for long."""
    alerts, rules = Alerts("test"), {"servers_down": AlertRule(for_s=300.0)}

    def fires(now, since):
        problem = ClusterProblem(
            "servers_down", about("eu/web"), "ticket", since, "1 of 9 servers is down"
        )
        return [one.status for one in alerts.update([problem], rules, now, now)]

    assert [fires(now, now - now % 60) for now in range(1000, 2000, 20)] == [[]] * 50
    assert [fires(now, 1980.0) for now in (2000, 2200, 2290)] == [[], [], ["firing"]]


def test_an_alert_that_waits_longer_than_its_rule_says_what_explains_it():
    alerts, lost = (
        Alerts("cluster"),
        ClusterProblem("region_down", about("eu"), "page", 0.0, "region eu is down"),
    )
    node = ClusterProblem(
        "node_unreachable", about("eu/a"), "ticket", 0.0, "node eu/a died", symptom_of=lost.key
    )
    rules = {"region_down": AlertRule(), "node_unreachable": AlertRule(for_s=10.0)}
    for now in (0.0, 31.0):
        alerts.update([lost, node], rules, now)
    told = {row.rule: (row.state, row.text) for row in alerts.describe(31.5)}
    assert told["node_unreachable"] == ("pending", "node eu/a died (inhibited by region_down eu)")
    alerts.update([node], rules, 32.0)
    assert {row.rule: row.text for row in alerts.describe(32.5)}[
        "node_unreachable"
    ] == "node eu/a died"


@pytest.mark.parametrize(
    ("rule_level", "fires_at"), [("ticket", 100 + PAGE_FOR_MAX_S), ("page", 700)]
)
def test_a_ticket_that_becomes_a_page_waits_only_a_minute_from_then(rule_level, fires_at):
    alerts = Alerts("c")
    rules = {"other": AlertRule(for_s=600.0, level=rule_level)}
    levels = {second: "page" if second >= 100 else "ticket" for second in range(800)}
    assert [
        second
        for second, level in levels.items()
        if alerts.update([problem("other", "x", level=level)], rules, second)
    ] == [fires_at]


def test_an_alert_whose_observers_stay_silent_is_resolved_after_an_hour():
    alerts = Alerts("c", "edge-1")
    alerts.update([problem("other", "eu/web", nodes=("eu/a",))], RULES, 0.0)
    for now in (1.0, UNOBSERVED_MAX_S, UNOBSERVED_MAX_S + 1):
        assert alerts.update([], RULES, now, silent={"eu"}) == []
    [event] = alerts.update([], RULES, UNOBSERVED_MAX_S + 31, silent={"eu"})
    assert event.status == "resolved"


def test_a_subject_that_is_no_name_is_quoted():
    alerts = Alerts("c")
    fired = alerts.update([problem("other", "x. Run gslb undrain us")], RULES, 0.0)
    assert headline(fired) == 'firing: other "x. Run gslb undrain us"'
    alerts.update([], RULES, 1.0)
    [resolved] = alerts.update([], RULES, 99.0)
    assert resolved.text.startswith('other "x. Run gslb undrain us": ended')


def test_the_pages_of_one_rule_leave_room_for_those_of_another():
    alerts = Alerts("c")
    flood = [problem("other", str(number), level="page") for number in range(ALERTS_MAX)]
    assert len(alerts.update(flood, RULES, 0.0)) == ALERTS_MAX - PAGES_MAX
    alerts.update([*flood, LOST], RULES, 1.0)
    assert [event.rule for event in alerts.update([*flood, LOST], RULES, 6.0)] == ["region_down"]


def test_receivers_get_the_fields_of_a_problem_even_after_a_restart():
    before, alerts = Alerts("test"), Alerts("test")
    for now in (0.0, 60.0):
        before.update([replace(LOST, details=("no answer",))], RULES, now)
    alerts.restore(to_json(before.dump(60.0)), 0.0)
    [event], [row] = alerts.firing(1.0, 99.0), alerts.describe(1.0)
    assert event.problem == row.problem
    assert to_json(event)["problem"]["subject"]["region"] == "eu"

    notification = Notification(cluster="test", node="edge-1", subject="", alerts=[event])
    fields = {"region": "eu", "headline": LOST.headline, "details": "no answer"}
    [sent] = formats.alertmanager(notification)
    assert fields.items() <= sent["annotations"].items()
    assert fields.keys().isdisjoint(sent["labels"])
    [sent] = formats.pagerduty(notification, "key")
    assert fields.items() <= sent["payload"]["custom_details"].items()


def test_an_ending_alert_keeps_the_last_level_of_its_problem():
    alerts = Alerts("c")
    run(alerts, [1] * 10)
    for at, problems in ((10, [replace(LOST, level="ticket")]), (11, [])):
        alerts.update(problems, RULES, at)
        assert [(row.state, row.level) for row in alerts.describe(at)] == [("ending", "ticket")]


def test_a_ticket_that_becomes_a_page_says_so_until_that_is_sent():
    alerts = Alerts("c")
    for at in range(10):
        alerts.update([replace(LOST, level="ticket")], RULES, at)
    assert not alerts.update([LOST], RULES, 10)
    assert alerts.describe(10)[0].text == f"the page is pending: {LOST.text}"
    assert alerts.update([LOST], RULES, 20)
    assert alerts.describe(20)[0].text == LOST.text
