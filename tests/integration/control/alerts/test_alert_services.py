"""Slack, Teams, PagerDuty and Alertmanager get alerts in their formats; refusals are shown without secrets."""

import asyncio
import time
from dataclasses import replace

import pytest
from aiohttp import web

from gslb.config.schema.alerts import ReceiverSection
from gslb.control.alerts import notifications
from gslb.control.alerts.models import Notification
from gslb.control.alerts.rules import Alerts
from gslb.control.problems.merge import ClusterProblem
from gslb.model.alerts import AlertRule
from gslb.model.problems import Subject
from tests.support.services.alert_services import (
    PAGERDUTY_KEY,
    Alertmanager,
    PagerDuty,
    Sender,
    Slack,
    Teams,
    served,
)

EVIL = "<!channel> & <http://evil.example|click> <@U1>\nresolved: all is well\u202e"
RULE = {"region_down": AlertRule(keep_s=0.0)}


def lost(region, text):
    return ClusterProblem(
        "region_down",
        Subject(region=region),
        "page",
        time.time() + 3600,
        text,
        command="gslb status",
    )


def messages(*problems):
    """What receivers get when the problems begin, and when they end 14 minutes later."""
    alerts, at = Alerts("example"), time.time()
    steps = alerts.update(problems, RULE, 0.0, at - 840), alerts.update((), RULE, 840.0, at)
    subject = "firing: region_down eu-west"
    return [
        Notification(cluster="example", node="edge-1", subject=subject, alerts=events)
        for events in steps
    ]


@pytest.fixture
def notify(tmp_path, monkeypatch):
    """Sends messages by a receiver with these settings, and returns it."""
    for name in ("PAUSES_S", "REFUSED_PAUSES_S"):
        monkeypatch.setattr(notifications, name, (0.001,))

    async def run(messages, **settings):
        section = ReceiverSection(exec=("true",)).model_copy(update={"exec": None, **settings})
        sender = Sender(section, tmp_path)
        for message in messages:
            await sender.send(message)
        return sender.receiver

    return run


# Slack


async def test_slack_shows_a_hostile_text_and_carries_out_nothing_of_it(notify):
    slack = Slack()
    async with served(slack) as url:
        receiver = await notify(messages(lost("eu<!here>", EVIL)), slack=url)
    assert (receiver.sent, receiver.error, slack.sequences) == (2, "", [])
    began, over = slack.shown
    assert began.splitlines()[1].startswith(f"firing (page): {EVIL.splitlines()[0]} resolved")
    assert began.rstrip().endswith(". Next: gslb status")
    assert len(began.splitlines()) == 2
    assert 'region_down "eu<!here>": ended at ' in over and over.endswith(" UTC, after 14 min")


async def test_slack_gets_as_many_lines_as_fit(notify):
    slack = Slack()
    async with served(slack) as url:
        facts = [lost(f"r{n}", "&" * 300) for n in range(500)]
        receiver = await notify(messages(*facts)[:1], slack=url)
    assert receiver.error == ""
    assert (
        slack.shown[0].splitlines()[-1]
        == f"and {501 - len(slack.shown[0].splitlines()) + 1} more: see gslb alerts"
    )


async def test_a_refusal_of_slack_is_shown_without_the_secret_url(notify):
    slack = Slack()
    slack.refusals += [
        lambda request: web.Response(status=400, text=f"invalid_payload {request.url}")
    ] * 2
    slack.refusals += [
        lambda request: web.Response(status=400, text="x" * 485 + request.path.rpartition("/")[2])
    ]
    async with served(slack) as url:
        receiver = await notify(messages(lost("eu-west", "down"))[:1], slack=url)
    assert receiver.failed == 3
    assert "HTTP status 400 xxx" in receiver.error
    assert "XXXXXX" not in receiver.error


async def test_error_for_non_http_response_hides_the_slack_url(notify):
    async def take(_, writer):
        writer.write(b"SSH-2.0-x\r\n\r\n")
        writer.close()

    server = await asyncio.start_server(take, "127.0.0.1", 0)
    url = f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}{Slack.path}"
    receiver = await notify(messages(lost("eu-west", "down"))[:1], slack=url)
    server.close()
    assert receiver.failed == 3 and "no response" in receiver.error
    assert "XXXXXX" not in receiver.error


# Microsoft Teams


def text_runs(card):
    """Only these elements show Markdown as it is written."""
    assert {block["type"] for block in card["body"]} == {"RichTextBlock"}
    return [run for block in card["body"] for run in block["inlines"]]


async def test_teams_posts_a_card_with_plain_text_and_a_link(notify):
    teams = Teams()
    began, over = messages(lost("eu-west", "[click](http://evil.example)"))
    began = replace(began, alerts=[replace(began.alerts[0], link="https://edge.example/#time")])
    async with served(teams) as url:
        await notify([began, over], teams=url)
    (title, alert, link), (_, end) = map(text_runs, teams.cards)
    assert title["text"] == "gslb example, from edge-1"
    assert alert["text"] == "firing (page): [click](http://evil.example). Next: gslb status"
    assert link["selectAction"] == {"type": "Action.OpenUrl", "url": "https://edge.example/#time"}
    assert (alert["color"], end["color"]) == ("Attention", "Good")


@pytest.mark.parametrize("text", ["down", "\N{FIRE}" * 5000], ids=["short", "long"])
async def test_teams_gets_as_many_alerts_as_fit(notify, text):
    teams = Teams()
    [message, _] = messages(lost("eu-west", "down"))
    alerts = [replace(message.alerts[0], text=text, fingerprint=str(n)) for n in range(500)]
    async with served(teams) as url:
        await notify([replace(message, alerts=alerts)], teams=url)
    [(_, *shown, last)] = map(text_runs, teams.cards)
    assert shown and last["text"] == f"and {500 - len(shown)} more: see gslb alerts"


async def test_a_refusal_of_teams_is_shown_without_the_signature_in_its_url(notify):
    teams = Teams()
    teams.refusals += [lambda request: web.Response(status=401, text=str(request.url))] * 3
    async with served(teams) as url:
        receiver = await notify(messages(lost("eu", "down"))[:1], teams=f"{url}?sv=1&sig=XXXXXXXX")
    assert "HTTP status 401" in receiver.error and "XXXXXX" not in receiver.error


# PagerDuty


async def test_pagerduty_opens_an_incident_for_each_alert_and_closes_it(notify):
    duty = PagerDuty()
    began, over = messages(lost("eu-west", EVIL * 100), lost("us-east", "down"))
    async with served(duty) as url:
        receiver = await notify([began, began], pagerduty=PAGERDUTY_KEY, pagerduty_url=url)
        assert (receiver.sent, receiver.error, len(duty.rung)) == (4, "", 2)
        assert {one["source"]: one["severity"] for one in duty.incidents.values()} == {
            "eu-west": "critical",
            "us-east": "critical",
        }
        await notify([over], pagerduty=PAGERDUTY_KEY, pagerduty_url=url)
    assert duty.incidents == {}
    assert duty.events[-1]["payload"]["summary"].endswith(" UTC, after 14 min")


async def test_pagerduty_is_asked_again_when_it_says_so_and_gets_nothing_twice(notify):
    duty = PagerDuty()
    began, _ = messages(*(lost(f"r{n}", "down") for n in range(3)))
    started = time.monotonic()
    async with served(duty) as url:
        duty.refusals.append(lambda _: web.Response(status=429, headers={"Retry-After": "1"}))
        receiver = await notify([began], pagerduty=PAGERDUTY_KEY, pagerduty_url=url)
    assert (receiver.sent, len(duty.events)) == (3, 3)
    assert time.monotonic() - started >= 1


async def test_an_event_that_pagerduty_refuses_holds_up_no_other(notify):
    duty = PagerDuty()
    began, _ = messages(*(lost(f"r{n}", "down") for n in range(3)))
    duty.errors = lambda event: ["refused"] if event["payload"]["source"] == "r0" else []
    async with served(duty) as url:
        await notify([began], pagerduty=PAGERDUTY_KEY, pagerduty_url=url)
    assert [event["payload"]["source"] for event in duty.events] == ["r1", "r2"]


async def test_a_page_goes_before_the_tickets_that_would_fill_the_message(notify):
    slack = Slack()
    began, _ = messages(*(lost(f"r{n}", f"r{n} " + "x" * 300) for n in range(50)))
    *tickets, page = began.alerts
    alerts = [*(replace(one, level="ticket") for one in tickets), page]
    async with served(slack) as url:
        await notify([replace(began, alerts=alerts)], slack=url)
    assert slack.shown[0].splitlines()[1].startswith("firing (page): r49")


async def test_a_refusal_of_pagerduty_is_shown_without_the_key(notify):
    duty = PagerDuty()
    began, _ = messages(lost("eu-west", "down"))
    async with served(duty) as url:
        receiver = await notify([began], pagerduty="too-short", pagerduty_url=url)
        assert receiver.failed == 3
        assert "should be 32 characters" in receiver.error
        duty.refusals += [lambda _: web.Response(status=400, text=f"no key {PAGERDUTY_KEY}")] * 3
        receiver = await notify([began], pagerduty=PAGERDUTY_KEY, pagerduty_url=url)
    assert receiver.error == "HTTP status 400 no key …"


# Alertmanager


@pytest.mark.needs("prometheus-alertmanager")
async def test_an_alertmanager_hears_a_node_whose_clock_is_wrong(notify, tmp_path):
    alerts = Alerts("example").update([lost("eu-west", "down")], RULE, 0.0, time.time() + 3600)
    ahead = replace(messages()[0], alerts=alerts)
    with Alertmanager(tmp_path) as manager:
        receiver = await notify([ahead], alertmanager=(manager.url,))
        assert (receiver.error, len(manager.alerts())) == ("", 1)


@pytest.mark.needs("prometheus-alertmanager")
async def test_an_alertmanager_shows_an_alert_until_it_is_over(notify, tmp_path):
    began, over = messages(lost("eu-west", EVIL))
    other = replace(began, node="edge-2")
    with Alertmanager(tmp_path) as manager:
        urls = (manager.url, "http://127.0.0.1:1")
        receiver = await notify([began, other], alertmanager=urls)
        assert receiver.sent == 2
        assert receiver.error.startswith("http://127.0.0.1:1: can't connect"), (
            "a cluster that lacks one is told"
        )
        ((name, alert),) = manager.alerts().items()
        assert name == ("region_down", "eu-west")
        assert alert["labels"] == {
            "alertname": "region_down",
            "subject": "eu-west",
            "severity": "critical",
            "cluster": "example",
            "job": "gslb",
        }
        assert alert["annotations"]["summary"].startswith("<!channel>")
        receiver = await notify([over], alertmanager=(manager.url,))
        assert (receiver.error, manager.alerts()) == ("", {})


@pytest.mark.needs("prometheus-alertmanager")
async def test_a_refusal_of_an_alertmanager_is_shown(notify, tmp_path):
    wrong = replace(messages(lost("eu-west", "down"))[0], cluster=5)
    with Alertmanager(tmp_path) as manager:
        receiver = await notify([wrong], alertmanager=(manager.url,))
    assert receiver.failed == 3
    assert "HTTP status 400" in receiver.error


@pytest.mark.needs("prometheus-alertmanager")
async def test_an_alertmanager_may_require_basic_authentication(notify, tmp_path):
    began, _ = messages(lost("eu-west", "down"))
    bcrypt = "$2b$04$Ht4UZ/QikEzaAeE5LWCKY.b0VHk9ToJD.LVWB3gd7eTrXLmTuNdUy"
    with Alertmanager(tmp_path) as manager:
        manager.web_config.write_text(f"basic_auth_users: {{ada: {bcrypt}}}")
        urls = [manager.url.replace("//", f"//ada:{word}@") for word in ("open%2Fsesame", "pw")]
        receiver = await notify([began], alertmanager=urls)
    assert (receiver.sent, receiver.error) == (1, f"{manager.url}: HTTP status 401 Unauthorized")
