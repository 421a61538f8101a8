"""Formats notifications for Slack, Microsoft Teams, PagerDuty and Alertmanager.

The results stay within the limits of these services, and contain no markup. The texts of a
notification may come from a hostile server.
"""

from dataclasses import replace

from gslb.common.json_documents import JsonObject, dumps
from gslb.common.text import one_line
from gslb.control.alerts.models import AlertEvent, Notification
from gslb.model.units import iso_time

# The severity of each level in PagerDuty and Alertmanager.
SEVERITIES = {"page": "critical", "ticket": "warning"}
SLACK_MAX = 4000  # characters; Slack splits a longer text, even within an escape
TEAMS_MAX_BYTES = 24_000  # of the alerts in a card; Teams refuses a message of more than 28 KB
TEAMS_LINE_MAX = 1500  # characters, each of which takes up to 12 bytes in JSON
SUMMARY_MAX = 1024  # PagerDuty refuses a longer summary
DETAIL_MAX = 255
LINK_S = 900  # the time around an alert's beginning that its link shows
_ENTITIES = str.maketrans({"&": "&amp;", "<": "&lt;", ">": "&gt;"})


def link(dashboard_url: str, alert: AlertEvent) -> str:
    """Return a link to the start of the alert's problem on the dashboard.

    Args:
        dashboard_url: `admin.url`. If it is "", so is the result.
        alert: The alert.
    """
    began = iso_time(alert.started_unix_s)[:19]
    return f"{dashboard_url.rstrip('/')}/#time/{began}/{LINK_S}" if dashboard_url else ""


def slack(notification: Notification) -> JsonObject:
    """Return the body for an incoming webhook: a line for each alert, as many as fit.

    Slack's control sequences, such as <!channel>, need a "<", which is escaped. Links are shown,
    but Slack doesn't open them.
    """
    lines = [_title(notification)]
    lines += [line(alert) for alert in notification.alerts]
    text = ""
    remaining = len(lines)
    for text_line in lines:
        escaped = one_line(text_line).translate(_ENTITIES) + "\n"
        if len(text) + len(escaped) > SLACK_MAX - 50:
            text += _more(remaining)
            break
        text += escaped
        remaining -= 1
    return {"text": text.rstrip(), "mrkdwn": False, "unfurl_links": False, "unfurl_media": False}


def teams(notification: Notification) -> JsonObject:
    """Return the body for a webhook of Teams: an Adaptive Card with as many alerts as fit.

    The envelope is that of "Send Adaptive Cards using an Incoming Webhook" in Microsoft's documents.
    A workflow responds with 202 before it reads the body, so a mistake here would go unnoticed.
    """
    blocks = [_plain_text(_title(notification), weight="Bolder")]
    size = 0
    for shown, alert in enumerate(notification.alerts):
        firing_color = "Attention" if alert.level == "page" else "Warning"
        color = "Good" if alert.status == "resolved" else firing_color
        text = line(replace(alert, link=""))[:TEAMS_LINE_MAX]
        block = _plain_text(text, alert.link, color=color)
        size += len(dumps(block))
        if size > TEAMS_MAX_BYTES:
            blocks.append(_plain_text(_more(len(notification.alerts) - shown)))
            break
        blocks.append(block)
    card = {
        "$schema": "http://adaptivecards.io/schemas/adaptive-card.json",
        "type": "AdaptiveCard",
        "version": "1.2",
        "body": blocks,
        "msteams": {"width": "Full"},
    }
    kind = "application/vnd.microsoft.card.adaptive"
    return {
        "type": "message",
        "attachments": [{"contentType": kind, "contentUrl": None, "content": card}],
    }


def _plain_text(text: str, url: str = "", **style: str) -> JsonObject:
    """Return a paragraph of a card, followed by a link to the dashboard if there is a `url`.

    Unlike a TextBlock, a TextRun shows Markdown as it is written.
    """
    runs: list[JsonObject] = [{"type": "TextRun", "text": text, **style}]
    if url:
        action = {"type": "Action.OpenUrl", "url": url}
        runs.append({"type": "TextRun", "text": " Dashboard", "selectAction": action})
    return {"type": "RichTextBlock", "inlines": runs}


def pagerduty(notification: Notification, key: str) -> list[JsonObject]:
    """Return the events for the Events API v2, which takes one alert at a time.

    The fields and limits are those of "Send an Alert Event" in PagerDuty's developer documents.

    Args:
        notification: The notification.
        key: The integration key.
    """
    return [
        {
            "routing_key": key,
            "event_action": "trigger" if alert.status == "firing" else "resolve",
            "dedup_key": alert.fingerprint,
            "client": "gslb",
            **({"client_url": alert.link} if alert.link else {}),
            "payload": {
                "summary": one_line(f"{notification.cluster}: {alert.text}")[:SUMMARY_MAX],
                "source": one_line(alert.subject)[:DETAIL_MAX].strip() or notification.node,
                "severity": SEVERITIES[alert.level],
                "class": alert.rule,
                "group": notification.cluster,
                "custom_details": {
                    "sent by": notification.node,
                    "since": iso_time(alert.started_unix_s),
                }
                | _details(alert),
            },
        }
        for alert in notification.alerts
    ]


def alertmanager(notification: Notification) -> list[JsonObject]:
    """Return the body for /api/v2/alerts.

    The labels are the same on every node, so Alertmanager merges the alerts of several nodes.

    A firing alert has no timestamps, so that Alertmanager uses its own clock: it refuses an alert
    that starts in its future, and a node with a wrong clock must get through, too. The alert ends
    `resolve_timeout` after the last reminder. See "Alerts API" in Alertmanager's manual.
    """
    return [
        {
            "labels": {
                "alertname": alert.rule,
                "severity": SEVERITIES[alert.level],
                "subject": one_line(alert.subject),
                "cluster": notification.cluster,
                "job": "gslb",
            },
            "annotations": {"summary": alert.text, "since": iso_time(alert.started_unix_s)}
            | _details(alert),
            **({"endsAt": iso_time(alert.ended_unix_s)} if alert.status == "resolved" else {}),
            **({"generatorURL": alert.link} if alert.link else {}),
        }
        for alert in notification.alerts
    ]


def line(alert: AlertEvent) -> str:
    """Format an alert as one line: the problem, its impact on clients, and the next command."""
    status = "still firing" if alert.repeated else alert.status
    text = f"{status} ({alert.level}): {alert.text}"
    if alert.clients:
        text += f". Impact: {alert.clients}"
    if alert.command:
        text += f". Next: {alert.command}"
    if alert.link:
        text += f" {alert.link}"
    return one_line(text)


def _title(notification: Notification) -> str:
    return f"gslb {notification.cluster}, from {notification.node}"


def _more(count: int) -> str:
    return f"and {count} more: see gslb alerts"


def _details(alert: AlertEvent) -> dict[str, str]:
    """Return the optional fields of an alert that aren't empty.

    For Alertmanager they are annotations: with other labels, an alert would be a different one.
    """
    details = {"clients": alert.clients, "command": alert.command}
    if problem := alert.problem:
        details |= problem.subject.parts()
        details |= {"headline": problem.headline, "details": "\n".join(problem.details)}
    return {name: text for name, text in details.items() if text}
