"""The problems, events and traffic of a region that fails its requests for a while."""

from gslb.control.status.history.models import PastProblem
from gslb.control.status.history.timeline import FailureRate, Moment
from gslb.model.units import iso_time
from tests.support.control.cluster_facts import event


def problem(rule, level, from_s, to_s=None, region="eu"):
    return PastProblem(
        rule=rule,
        component=region,
        region=region,
        text=rule,
        level=level,
        from_unix_s=from_s,
        to_unix_s=to_s,
    )


def move(at_s, source, destination):
    text = f"to {destination}"
    return event(at_s, "clients", subject=source, state="left", text=text, related=(destination,))


def weight(at_s, service, state):
    details = {"pool": "web", "service": service, "reason": "its requests fail"}
    return event(
        at_s, "weight", node="eu/a", subject="eu", state=state, text=state, details=details
    )


def degraded(at_s, state, level):
    details = {"rule": "region_degraded", "alert_level": level, "started_at": iso_time(100)}
    return event(at_s, "problem", subject="eu", state=state, text="eu fails", details=details)


# Two services spill over and leave by DNS. They return in turns, and while the problem lasts.
SPILLOVER = [
    weight(99, "www", "trial"),
    degraded(100, "began", "page"),
    event(101, "spillover", node="eu/a", subject="eu", state="active", text="spillover begins"),
    weight(102, "api", "trial"),
    weight(160, "www", "0.25"),
    weight(161, "api", "0.25"),
    move(163, "eu", "us"),
    weight(200, "www", "0.75"),
    move(203, "us", "eu"),
    weight(210, "api", "0.50"),
    degraded(220, "began", "ticket"),
    move(223, "us", "eu"),
    weight(280, "api", "kept"),
    move(360, "us", "eu"),
    move(420, "us", "eu"),
]
PERIODS = (
    problem("region_degraded", "page", 100, 220),
    problem("region_degraded", "ticket", 100, 300),
)


def traffic(from_s, to_s, failing="eu"):
    """Ten requests a second, of which half fail for the first 20 s of the incident."""
    failure = FailureRate("www", failing, 10, 0.5, failing)
    return [
        Moment(at_s, 10, 0.0, 0.1, {"eu": 10}, failures=(failure,) if 100 < at_s <= 120 else ())
        for at_s in range(from_s, to_s, 5)
    ]
