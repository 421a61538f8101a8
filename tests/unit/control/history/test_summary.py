"""The summary of a time range: failed requests, problems and overrides."""

from dataclasses import replace

import pytest

from gslb.common.json_documents import to_json
from gslb.control.history.entries import Entry
from gslb.control.history.summary import concerning, failures, past_overrides, past_problems, totals
from gslb.control.history.sums import Sums
from gslb.store.senders import Senders

SERVICES = ("api", "www")
HOUR = 3600.0


def minute(number, failed=0, node="eu-west/a", requests=1000):
    return Sums(node, 60 * number, SERVICES, [[10, requests], [0, failed], [2000, 50_000]])


def entry(at_s, kind, subject, state, text="", node="edge-1", author="", **details):
    return Entry(
        node, 7, int(at_s), int(at_s * 1000), 0, kind, subject, state, text, author, details
    )


def test_the_service_the_time_and_the_region_of_failed_requests():
    calm, other = (
        [minute(number) for number in range(20)],
        [minute(number, 2, "us-east/a") for number in range(20)],
    )
    assert failures([*calm, *other], 0) == []
    bad = {5: 80, 6: 5, 7: 35}  # one minute between them is better
    rows = [minute(number, bad.get(number, 0)) for number in range(20)]
    assert to_json(failures([*rows, *other], 0)) == [
        {
            "service": "www",
            "from_unix_s": 300,
            "to_unix_s": 480,
            "requests": 3000,
            "failed": 120,
            "region": "eu-west",
        }
    ]
    (found,) = failures([*rows, minute(3, 1, "us-east/a")], 0)
    assert found.region == "eu-west"
    assert failures(concerning([*rows, *other], "us-east"), 0) == []
    assert len(failures(concerning([*rows, *other], "www"), 0)) == 1
    assert failures(concerning([*rows, *other], "api"), 0) == []


def test_a_recent_outage_keeps_its_minute_in_a_range_of_hours():
    hours = [minute(0, requests=60_000), minute(60, requests=60_000)]
    minutes = [minute(number, 400 if number == 150 else 0) for number in range(120, 180)]
    (found,) = failures([*hours, *minutes], 7200)
    assert (found.from_unix_s, found.to_unix_s, found.requests) == (9000, 9060, 1000)
    (found,) = failures([minute(60, 6000, requests=60_000)], 7200)
    assert (found.from_unix_s, found.to_unix_s) == (3600, 7200)


def test_the_traffic_by_region_and_service():
    found = totals([minute(0, 5), minute(1), minute(1, node="us-east/a")])
    assert [(one.region, one.service, one.requests) for one in found] == [
        ("eu-west", "api", 20),
        ("eu-west", "www", 2000),
        ("us-east", "api", 10),
        ("us-east", "www", 1000),
    ]
    assert (found[1].failed, found[1].p95_s) == (5, pytest.approx(0.05, rel=0.05))


def alert(at_s, state="firing", node="edge-1", subject="eu-west"):
    return entry(
        at_s,
        "alert",
        subject,
        state,
        f"alert {state}: {subject} is down",
        node,
        rule="region_down",
        alert_level="page",
    )


def test_a_problem_lasts_until_no_node_sends_it():
    events = [
        alert(1000),
        alert(1005, node="edge-2"),
        alert(1300, "resolved"),
        alert(1400, "resolved", "edge-2"),
    ]
    (found,) = past_problems(events[::-1], 1350, 1360, {})
    assert to_json(found) == {
        "level": "page",
        "rule": "region_down",
        "component": "eu-west",
        "from_unix_s": 1000,
        "to_unix_s": 1400,
        "text": "eu-west is down",
    }
    assert past_problems(events, 1401, 2000, {}) == []
    assert past_problems(events, 0, 999, {}) == []
    assert [one.from_unix_s for one in past_problems([*events, alert(2000)], 0, 3000, {})] == [
        1000,
        2000,
    ]


def test_a_problem_ends_when_it_was_over_not_when_its_alert_was_resolved():
    resolved = alert(1430, "resolved")
    resolved = replace(
        resolved, details={**resolved.details, "ended_at": "1970-01-01T00:23:20.000Z"}
    )
    assert past_problems([alert(1000), resolved], 0, 2000, {})[0].to_unix_s == 1400


@pytest.mark.parametrize(("started_at", "from_s"), [("00:11:40", 700), ("09:00:00", 1000)])
def test_a_problem_begins_before_its_alert_has_waited(started_at, from_s):
    firing = alert(1000)
    firing = replace(firing, details={**firing.details, "started_at": f"1970-01-01T{started_at}Z"})
    assert past_problems([firing], 0, 2000, {})[0].from_unix_s == from_s


def test_a_problem_lasts_exactly_as_long_as_this_node_has_its_alert():
    def ends(events, unresolved):
        return [one.to_unix_s for one in past_problems(events, 0, 99 * HOUR, unresolved)]

    key = ("region_down", "eu-west")
    assert ends([alert(1000)], {key: None}) == [None]
    assert past_problems([alert(1000)], 98 * HOUR, 99 * HOUR, {key: None}), "no event repeats it"
    assert ends([alert(1000)], {key: 1200}) == [1200]
    assert ends([alert(1000), alert(1001, node="dead"), alert(1300, "resolved")], {}) == [1300]
    assert ends([alert(1000), alert(1300, "resolved"), alert(2000)], {key: None}) == [1300, None]


@pytest.mark.parametrize("odd_end_s", [1001, 9000])
def test_one_node_does_not_decide_when_a_problem_has_ended(odd_end_s):
    ends = {"edge-1": 1300, "edge-2": 1300, "eu/a": odd_end_s}
    events = [alert(1000, node=node) for node in ends]
    events += [alert(end_s, "resolved", node) for node, end_s in ends.items()]
    assert [one.to_unix_s for one in past_problems(events, 0, 9999, {})] == [1300]


@pytest.mark.parametrize("ended_at", ["0002-01-01", "9998-01-01"])
def test_invented_nodes_do_not_rewrite_a_problem_that_an_edge_has_recorded(ended_at):
    lies = [
        entry(at_s, "alert", "eu-west", state, "a lie", node, rule="region_down", ended_at=ended_at)
        for node in ("us/a", "us/b")
        for at_s, state in ((1001, "firing"), (1002, "resolved"))
    ]
    (found,) = past_problems([alert(1000), *lies, alert(2000, "resolved")], 500, 3000, {})
    assert (found.text, found.to_unix_s) == ("eu-west is down", 2000)
    (found,) = past_problems([alert(1000), *lies], 500, 3000, {})
    assert 1000 <= found.to_unix_s <= 1002


def override(at_s, state="drain", subject="eu-west", author="ada", node="edge-1", **details):
    return entry(at_s, "override", subject, state, author=author, node=node, **details)


def test_an_override_is_active_until_it_is_removed_replaced_or_expired():
    events = [override(1000, reason="disks"), override(2000, "auto"), override(1500, "weight:10")]
    (drain, weight) = past_overrides(events, 1600, 1700)
    assert to_json(drain) == {
        "target": "eu-west",
        "action": "drain",
        "author": "ada",
        "reason": "disks",
        "from_unix_s": 1000,
        "to_unix_s": 2000,
    }
    assert (weight.action, weight.to_unix_s) == ("weight:10", None)
    assert past_overrides(events, 2001, 3000) == [weight]
    assert past_overrides([override(1000, until="1970-01-01T00:20:00Z")], 1201, 3000) == []
    assert [
        one.action for one in past_overrides([override(1000), override(1100, "down")], 1200, 3000)
    ] == ["down"]
    # east of Greenwich, nobody can show the second one
    for until in ("it is removed", "9999-12-31T23:59:59Z"):
        assert past_overrides([override(1000, until=until)], 1201, 3000)[0].to_unix_s is None


def test_the_region_of_failed_requests_is_where_they_failed_at_that_time():
    # more in a day than the incident
    usual = [minute(number, 4, "us-east/a") for number in range(1000)]
    (found,) = failures([*usual, minute(500, 300, "eu-west/a")], 0)
    assert (found.from_unix_s, found.region) == (30_000, "eu-west")


def test_an_override_that_is_set_again_has_the_new_expiry():
    short, long = (
        override(at, until=f"1970-01-01T0{hour}:00:00Z") for at, hour in ((1000, 1), (1010, 5))
    )
    assert [one.to_unix_s for one in past_overrides([short, long], 9000, 9001)] == [5 * HOUR]


def test_with_node_keys_a_region_node_cannot_end_the_override_of_another_region():
    drain, end = override(1000, node="edge-1"), override(2000, "auto", node="us-east/a")
    for keys, count in (({}, 0), ({"us-east": frozenset({b"key"})}, 1)):
        assert len(past_overrides([drain, end], 3000, 3001, Senders(keys=keys))) == count
    assert (
        past_overrides(
            [drain, override(2000, "auto", node="eu-west/a")], 3000, 3001, Senders(keys=keys)
        )
        == []
    )


def test_an_override_that_several_nodes_have_recorded_is_listed_once():
    events = [
        override(at_s + delay_s, state, node=node, reason=reason)
        for at_s, state, reason in (
            (1000, "drain", "disks"),
            (2000, "drain", "disks"),  # set again
            (3000, "drain", "kernel"),
            (4000, "auto", ""),
        )
        for delay_s, node in enumerate(("edge-1", "edge-2", "eu-west/a"))
    ]
    assert [
        (one.reason, one.from_unix_s, one.to_unix_s) for one in past_overrides(events, 0, 5000)
    ] == [("disks", 1000, 2000), ("disks", 2000, 3000), ("kernel", 3000, 4000)]


def test_an_override_that_is_set_again_at_another_node_has_the_new_expiry():
    first = override(1000, until="1970-01-01T01:00:00Z")
    for at_s, intervals in ((1010, [(1000, 5 * HOUR)]), (4000, [(1000, HOUR), (4000, 5 * HOUR)])):
        second = override(at_s, node="edge-2", until="1970-01-01T05:00:00Z")
        found = past_overrides([first, second], 0, 9000)
        assert [(one.from_unix_s, one.to_unix_s) for one in found] == intervals
