"""What one client can make gslb send, while the other clients are served."""

from dataclasses import replace
from typing import get_args

import pytest

from gslb.common.json_documents import to_json
from gslb.config.schema.alerts import RulesSection
from gslb.control.alerts.deduplication import AlertDeduplicator
from gslb.control.alerts.models import AlertEvent, AlertProblem
from gslb.control.cluster.members import Members
from gslb.control.cluster.nodes.worker_problems import WorkerProblems
from gslb.model import BuiltinLimit
from gslb.model.alerts import KnownRuleName
from gslb.model.problems import Problem, Subject

DAY_S = 86_400
REPEAT_S = 14_400

# A new rule must be added to one of these three groups.
# One request is enough. Each function returns the problem of a node that has counted one.
BY_ONE_REQUEST = {
    "redirect_loop": lambda node: node.redirect_loops(1, 0.0),
    "stream_buffered": lambda node: [
        *node.streams_buffered(0, 1, 0.0),
        *node.streams_buffered(1, 1, 0.0),
    ],
    "streams_blocking": lambda node: node.streams_blocking(1, 0.0),
    "streams_refused": lambda node: node.streams_refused(1, 0.0),
    "resource_shortage": lambda node: node.unbuffered(BuiltinLimit.BUFFER_DISK, 1, 0.0),
}
# One client needs many requests, and then causes a ticket. `error_rate` and `latency` count client
# networks before they page, as tests/unit/control/health/problems/test_pools.py shows.
BY_MANY_REQUESTS = {
    "error_rate", "latency", "pool_overloaded", "server_slow", "server_failing", "region_degraded",
    "edge_overloaded", "host_overloaded", "load_reports_missing",
}  # fmt: skip
# The evidence comes from health checks, nodes, files or operators, and not from requests.
BY_NO_CLIENT = {
    "region_down", "service_down", "region_held", "no_leader", "several_leaders", "address_down",
    "health_uncertain", "override_stale", "servers_down", "check_redirected", "standby_down",
    "discovery_failing", "node_unreachable", "node_missing", "name_server_unreachable",
    "witness_failing",
    "node_differs", "host_refused", "mass_failure", "target_unresolved", "dnssec_failed",
    "store_unreachable", "store_distant", "invalid_signature", "clock_skew", "watcher_down",
    "claims_unready", "claims_invalid", "delegation", "dnssec_ds", "certificate_renewal",
    "capacity_short", "flapping", "config_refused", "geo_database_old", "scaling_suspended",
    "receiver_failing", "process_failed", "discovery_rotating", "password_file", "sign_on_open",
    "tracing_failing", "domain_conflict",
}  # fmt: skip


def event_of(problem, level="ticket"):
    name = problem.subject.name
    fields = AlertProblem(problem.subject, problem.headline, problem.details, problem.state)
    return AlertEvent("firing", problem.rule, name, problem.text, level, name, 1.0, problem=fields)


def ticket(rule, node="eu/a"):
    if rule not in BY_ONE_REQUEST:
        return event_of(Problem(rule, Subject(node=node), "It is broken"))
    [problem] = BY_ONE_REQUEST[rule](WorkerProblems(node))
    assert problem.level == "ticket", "no setting may turn it into a page"
    return event_of(problem)


def ended(event):
    return replace(event, status="resolved")


class Sender:
    def __init__(self):
        self.node = AlertDeduplicator(Members("edge-1", has_store=False), lambda: ["ops"])

    def send(self, at_s, *events, receiver="ops", repeat_s=REPEAT_S, **options):
        self.node.expire(at_s, {event.fingerprint for event in events})
        due = self.node.due(receiver, events, repeat_s, at_s, at_s, **options)
        self.node.mark_sent(receiver, due, at_s)
        return [(event.status, event.subject) for event in due]


def test_each_rule_is_in_one_group():
    groups = [*BY_ONE_REQUEST, *BY_MANY_REQUESTS, *BY_NO_CLIENT]
    assert sorted(groups) == sorted(get_args(KnownRuleName))


def test_only_the_rules_that_count_client_networks_page_for_requests():
    rules = RulesSection()
    of_clients = {*BY_ONE_REQUEST, *BY_MANY_REQUESTS}
    paging = {rule for rule in of_clients if getattr(rules, rule).level == "page"}
    assert paging == {"error_rate", "latency"}


@pytest.mark.parametrize("rule", get_args(KnownRuleName))
def test_a_ticket_that_returns_is_sent_again_unless_one_request_can_open_it(rule):
    sender, event = Sender(), ticket(rule)
    assert sender.send(0, event)
    assert sender.send(700, ended(event))
    is_news = rule not in BY_ONE_REQUEST
    assert bool(sender.send(800, event)) == is_news
    assert bool(sender.send(1500, ended(event))) == is_news
    assert bool(sender.send(DAY_S - 1, ticket(rule, "us/a"))) == is_news
    assert sender.send(DAY_S, event)


@pytest.mark.parametrize("rule", get_args(KnownRuleName))
def test_no_page_waits_for_the_next_day(rule):
    sender = Sender()
    assert sender.send(0, ticket(rule))
    assert sender.send(1, replace(ticket(rule), level="page"))
    assert sender.send(2, replace(ticket(rule, "us/a"), level="page"))


def test_other_shortages_are_not_held_back_by_one_upload():
    sender, upload = Sender(), ticket("resource_shortage")
    [disk] = WorkerProblems("eu/a").unbuffered(BuiltinLimit.TEMPORARY_FILE, 1, 0.0)
    assert sender.send(0, event_of(disk))
    assert sender.send(1, upload)
    assert sender.send(2, ended(event_of(disk)))
    assert sender.send(3, event_of(disk))


def test_subjects_that_fire_together_share_one_ticket_even_before_it_has_arrived():
    sender = Sender()
    events = [ticket("stream_buffered", node) for node in ("eu/a", "us/a")]
    assert sender.node.due("ops", events, REPEAT_S, 0, 0) == events[:1]
    assert sender.node.due("ops", events, REPEAT_S, 1, 1) == events[:1]
    assert sender.send(700, *events) == [("firing", "eu/a")], "it never arrived"


def test_each_receiver_and_each_rule_has_its_own_day():
    sender = Sender()
    assert sender.send(0, ticket("stream_buffered"))
    assert sender.send(1, ticket("stream_buffered"), receiver="chat")
    assert sender.send(2, ticket("redirect_loop", "us/a"))


def test_a_ticket_that_lasts_is_repeated_daily():
    sender, event = Sender(), ticket("stream_buffered")
    assert [hour for hour in range(60) if sender.send(3600 * hour, event)] == [0, 24, 48]


def test_alertmanager_is_reminded_of_the_open_ticket_but_gets_no_second_one():
    sender, event, other = Sender(), ticket("stream_buffered"), ticket("stream_buffered", "us/a")
    options = {"repeat_s": 60, "needs_reminders": True}
    for at_s in (0, 60, 120):
        assert sender.send(at_s, event, other, **options) == [("firing", "eu/a")]
    assert sender.send(130, ended(event), other, **options) == [("resolved", "eu/a")]
    assert sender.send(DAY_S + 120, other, **options) == [("firing", "us/a")]


@pytest.mark.parametrize("options", [{}, {"repeat_s": 60, "needs_reminders": True}])
def test_a_subject_that_was_never_sent_comes_before_a_reminder(options):
    sender, first_hours = Sender(), {}
    events = [ticket("streams_refused", f"eu/n{number}") for number in range(6)]
    for hour in range(6 * 24):
        for _, subject in sender.send(3600 * hour, *events, **options):
            first_hours.setdefault(subject, hour)
    assert list(first_hours.values()) == [0, 24, 48, 72, 96, 120]


def test_the_day_survives_a_restart_and_a_change_of_the_sender():
    first, restarted, second = Sender(), Sender(), Sender()
    first.send(0, ticket("stream_buffered"))
    restarted.node.restore(to_json(first.node.dump()))
    second.node.merge(first.node.report(1), 1)
    other = ticket("stream_buffered", "us/a")
    assert restarted.send(2, other) == second.send(2, other) == []


def test_a_ticket_from_a_clock_that_was_far_ahead_holds_nothing_back():
    ahead, corrected = Sender(), Sender()
    ahead.send(365 * DAY_S, ticket("stream_buffered"))
    corrected.node.restore(to_json(ahead.node.dump()))
    assert corrected.send(0, ticket("stream_buffered", "us/a"))
