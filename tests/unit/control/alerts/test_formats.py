"""Whatever a text has in it, Slack, PagerDuty and Alertmanager take the notification, and carry out nothing of it."""

import html
import re

from hypothesis import given
from hypothesis import strategies as st

from gslb.control.alerts.formats import SLACK_MAX, SUMMARY_MAX, alertmanager, link, pagerduty, slack
from gslb.control.alerts.models import AlertEvent, Notification

EVIL = st.sampled_from(["<!channel>", "&", "&lt;", "\n", "\u2028", "\x85"])
TEXTS = st.text(max_size=400) | st.lists(EVIL).map("".join)


def message(*texts, status="firing", url=""):
    alerts = [
        AlertEvent(
            status=status,
            rule="region_down",
            subject=text[:99],
            text=text,
            level="page",
            fingerprint="5a1f0c33e0a1b2c3",
            duration_s=840.0,
            ended_unix_s=840.0,
            clients=text[:9],
            command="gslb status",
            link=url,
        )
        for text in texts
    ]
    return Notification(cluster="example", node="edge-1", subject="", alerts=alerts)


@given(st.lists(TEXTS, min_size=1, max_size=40))
def test_slack_gets_no_markup_and_no_line_that_we_did_not_begin(texts):
    text = slack(message(*texts))["text"]
    assert len(text) <= SLACK_MAX
    assert not re.search(r"[<>]|&(?!(amp|lt|gt);)", text)
    own = ("gslb example, from edge-1", "firing (page):", "and ")
    assert all(line.startswith(own) for line in html.unescape(text).split("\n"))


@given(TEXTS)
def test_pagerduty_gets_what_it_needs_within_its_limits(text):
    (event,) = pagerduty(message(text * 10), "key")
    assert 0 < len(event["payload"]["summary"]) <= SUMMARY_MAX
    assert event["payload"]["source"].strip()
    assert event["payload"]["summary"].isprintable()


def test_pagerduty_opens_and_closes_with_the_same_key():
    events = [pagerduty(message("x", status=status), "key")[0] for status in ("firing", "resolved")]
    assert [one["event_action"] for one in events] == ["trigger", "resolve"]
    assert events[0]["dedup_key"] == events[1]["dedup_key"]


def test_only_the_end_of_an_alert_has_a_time_for_alertmanager():
    assert "endsAt" not in alertmanager(message("x"))[0]
    assert alertmanager(message("x", status="resolved"))[0]["endsAt"] == "1970-01-01T00:14:00.000Z"


def test_an_alert_links_to_its_start_on_the_dashboard():
    event = AlertEvent(
        "firing", "region_down", "eu-west", "", "page", "", 0.0, started_unix_s=840.0
    )
    seen = link("https://edge-1.example.com:9470/", event)
    assert seen == "https://edge-1.example.com:9470/#time/1970-01-01T00:14:00/900"
    assert link("", event) == ""
    linked = message("x", url=seen)
    assert seen in slack(linked)["text"]
    assert (
        pagerduty(linked, "key")[0]["client_url"] == alertmanager(linked)[0]["generatorURL"] == seen
    )
