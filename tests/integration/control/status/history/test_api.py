"""The history's endpoints on a stored history that is days old."""

import pytest

from gslb.control.cluster.members import Members
from gslb.control.status.history.api import HistoryApi
from gslb.control.status.history.component import History
from gslb.control.status.history.models import EventsQuery
from gslb.control.status.history.problem_events import ProblemEvents
from gslb.health.overrides.override_map import Overrides
from gslb.model.units import iso_time
from tests.support.control.cluster_facts import event

DAY_S = 86_400


def errors(from_s, to_s):
    details = {"rule": "error_rate", "alert_level": "page", "problem_region": "eu"}
    details |= {"headline": "errors", "started_at": iso_time(from_s), "ended_at": iso_time(to_s)}
    return [
        event(at_s, "problem", subject="eu/web", state=state, details=details)
        for at_s, state in ((from_s, "began"), (to_s + 30, "ended"))
    ]


def drain(from_s, to_s):
    return [
        event(at_s, "override", subject="eu", state=state, author="ada", details={})
        for at_s, state in ((from_s, "drain"), (to_s, "auto"))
    ]


@pytest.mark.parametrize("age", ["7d", "4d"])
async def test_a_drain_of_two_days_is_part_of_its_incident_and_a_later_one_is_not(new_node, age):
    node = new_node()
    began_s = int(node.context.unix_s()) - 5 * DAY_S
    undrained_s = began_s + 2 * DAY_S
    events = [
        *errors(began_s, began_s + 30),
        *drain(began_s + 20, undrained_s),
        *errors(undrained_s + 8, undrained_s + 60),
        *drain(undrained_s + DAY_S, undrained_s + DAY_S + 600),
    ]
    history = History(node.context, Members("edge-1", has_store=False))
    try:
        history._unsaved_events = {("edge-1", tick): one for tick, one in enumerate(events)}
        await history._save()
        problems = ProblemEvents(node.context, problems=None)
        api = HistoryApi(node.context, node.plans, history, problems, Overrides("edge-1"))
        query = EventsQuery.model_validate({"from": age, "grouped": "yes"})
        response = await api._get_history(query)
    finally:
        await history.stop()

    [incident] = response.incidents
    assert (incident.from_unix_s, incident.to_unix_s) == (began_s, undrained_s + 60)
    assert [line.text for line in incident.summary if line.phase == "move"] == [
        "override: drain eu by ada, for 48 h"
    ]
    assert [one.state for one in response.events] == ["auto", "drain"]
