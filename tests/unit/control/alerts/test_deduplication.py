"""Who sends: one node for the whole cluster, another one if that one doesn't, and never nobody."""

from collections import Counter
from dataclasses import replace
from itertools import product

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gslb.common.json_documents import to_json
from gslb.control.alerts.deduplication import (
    SENT_MAX,
    STEP_S,
    AlertDeduplicator,
)
from gslb.control.alerts.models import NOTIFICATIONS, AlertEvent
from gslb.control.alerts.rules import ALERTS_MAX
from gslb.control.cluster.members import ALIVE_S, DISCOVERY_S, Members
from tests.support.control.members import hear

LOST = AlertEvent("firing", "region_down", "eu", "region eu is down", "page", "f00d", 1.0)
RESOLVED = replace(LOST, status="resolved", ended_unix_s=5.0)
NAMES = ("edge-1", "edge-2", "eu/a")


def deduplicator(node, receivers=("ops",)):
    members = Members(node, has_store=True)
    members.connected_at = -DISCOVERY_S
    return AlertDeduplicator(members, lambda: receivers)


def receive(reader, node, rows, now, unix_s):
    hear(reader._members, node, {}, now)
    reader.merge(rows, unix_s)


class Cluster:
    """Nodes that know an alert from times of their own on, and reports and notifications that arrive or don't."""

    def __init__(self, mute=(), cut=(), receivers=("ops",)):
        self.nodes = {name: deduplicator(name, receivers) for name in NAMES}
        self.mute, self.cut = set(mute), set(cut)  # whose notifications, whose reports get lost
        self.now, self.sent = 0.0, []
        self.exchange()

    def exchange(self):
        for name, node in self.nodes.items():
            for other, heard in self.nodes.items():
                if name != other and not self.cut & {name, other}:
                    rows = [list(row) for row in node.report(self.now)]
                    receive(heard, name, NOTIFICATIONS.parse(rows), self.now, self.now)

    def run(self, seen, event=LOST, lasts_s=20.0, repeat_s=1e6):
        """Who sends `event`, which each node knows `seen` seconds after the first one."""
        began, before = self.now, len(self.sent)
        while self.now < began + lasts_s:
            for name, node in self.nodes.items():
                known = [event] if self.now - began >= seen.get(name, 1e9) else []
                for one in node.due("ops", known, repeat_s, self.now, self.now):
                    if name not in self.mute:
                        self.sent.append((name, one.status, one.repeated))
                        node.mark_sent("ops", [one], self.now)
            self.now += 0.5
            self.exchange()
        return [name for name, *_ in self.sent[before:]]


ALL = dict.fromkeys(NAMES, 0.0)


def test_the_first_edge_sends_at_once_and_alone():
    cluster = Cluster()
    assert cluster.run(ALL) == ["edge-1"]
    assert cluster.run(ALL, RESOLVED) == ["edge-1"]
    assert cluster.run(ALL) == ["edge-1"], "the same alert fires again"


def test_next_node_sends_the_alert_if_earlier_nodes_cannot():
    assert Cluster(mute=["edge-1"]).run(ALL) == ["edge-2"]
    assert Cluster(mute=["edge-1", "edge-2"]).run(ALL) == ["eu/a"]


@pytest.mark.parametrize(("after_s", "expected"), [(12.0, []), (20.0, [LOST])])
def test_the_next_node_gives_a_mail_server_time_to_confirm(after_s, expected):
    second = deduplicator("edge-2")
    for now in (0.0, after_s):
        receive(second, "edge-1", [], now, now)
        due = second.due("ops", [LOST], 1e6, now, now, is_mail=True)
    assert due == expected


def test_separated_nodes_send_each_and_agree_afterwards():
    cluster = Cluster(cut=["edge-2"])
    assert sorted(cluster.run(ALL)) == ["edge-1", "edge-2"]
    cluster.cut.clear()
    cluster.exchange()
    assert cluster.run(ALL, RESOLVED) == ["edge-1"]


def test_the_loss_of_the_store_itself_is_sent_once_though_no_reports_arrive():
    cluster = Cluster()
    cluster.cut.update(NAMES)
    for node in cluster.nodes.values():
        node._members.connected_at = None
    store = replace(LOST, rule="store_unreachable", fingerprint="beef")
    assert cluster.run(ALL, store, lasts_s=60.0) == ["edge-1"]
    assert cluster.run(ALL, lasts_s=60.0) == ["edge-1", "edge-2", "eu/a"], "each sends what it sees"


def test_a_node_that_starts_later_knows_what_was_sent_though_the_sender_is_gone():
    cluster = Cluster(mute=["edge-1"])
    cluster.run(ALL)  # edge-2 sends it, and edge-1 hears that
    cluster.mute.clear()
    del cluster.nodes["edge-2"]
    cluster.nodes["eu/a"] = deduplicator("eu/a")
    cluster.exchange()
    assert cluster.run(ALL) == []


def test_a_restart_forgets_nothing():
    cluster = Cluster()
    cluster.run(ALL)
    again = deduplicator("edge-1")
    again.restore(to_json(cluster.nodes["edge-1"].dump()))
    assert again.due("ops", [LOST], 1e6, cluster.now, cluster.now) == []
    assert again.due("ops", [RESOLVED], 1e6, cluster.now, cluster.now) == [RESOLVED]


@given(
    st.dictionaries(st.sampled_from(NAMES), st.floats(0, 5), min_size=1),
    st.sets(st.sampled_from(NAMES)),
    st.sets(st.sampled_from(NAMES)),
)
def test_alert_is_sent_if_any_observing_node_can_send(seen, mute, cut):
    sent = Cluster(mute, cut).run(seen)
    assert bool(sent) == bool(set(seen) - mute)
    assert len(sent) == len(set(sent))
    if not cut and not mute and max(seen.values()) - min(seen.values()) < STEP_S - 1.5:
        assert len(sent) == 1


def test_receiver_gets_only_new_escalated_repeated_or_resolved_alerts():
    node = deduplicator("edge-1")
    ticket = replace(LOST, level="ticket")

    def due(event, now):
        found = node.due("ops", [event], 100.0, now, now)
        node.mark_sent("ops", found, now)
        return [(one.status, one.level, one.repeated) for one in found]

    assert due(RESOLVED, 0.0) == [], "it never heard that it fires"
    assert due(replace(LOST, repeated=True), 0.5) == [], "nobody sees its problem now"
    assert due(ticket, 1.0) == [("firing", "ticket", False)]
    assert due(LOST, 2.0) == [("firing", "page", False)], "it is worse now"
    assert due(ticket, 3.0) == due(LOST, 100.0) == []
    assert due(replace(LOST, ended_unix_s=101.0), 102.0) == [("firing", "page", True)]
    assert node.awaits_resolution(RESOLVED)
    assert due(RESOLVED, 103.0) == [("resolved", "page", False)]
    assert due(RESOLVED, 500.0) == []
    assert not node.awaits_resolution(RESOLVED)


def test_the_end_of_an_old_incident_does_not_resolve_a_new_one():
    node = deduplicator("edge-1")
    rows = NOTIFICATIONS.parse([["ops f00d", "page", 100.0]])
    receive(node, "edge-2", rows, 100.0, 100.0)
    assert node.due("ops", [RESOLVED], 1e6, 101.0, 101.0) == []
    ended = replace(RESOLVED, ended_unix_s=102.0)
    assert node.due("ops", [ended], 1e6, 132.0, 132.0) == [ended]


def test_many_resolved_alerts_do_not_displace_one_that_is_firing():
    node = deduplicator("edge-1")
    node.mark_sent("ops", [LOST], 0.0)
    node.mark_sent("ops", [replace(RESOLVED, fingerprint=str(n)) for n in range(SENT_MAX)], 1.0)
    assert node.awaits_resolution(LOST)


def test_an_alert_is_due_until_any_node_has_sent_it():
    node = deduplicator("edge-1")
    node.mark_attempted("ops", [LOST], 0.0)
    assert node.due("ops", [LOST], 1e6, 1.0, 1.0) == [LOST]
    receive(node, "edge-2", NOTIFICATIONS.parse([["ops f00d", "page", 2.0]]), 2.0, 2.0)
    assert node.due("ops", [LOST], 1e6, 3.0, 3.0) == []


@pytest.mark.parametrize(
    ("rows", "reminded", "resolved"),
    [
        ({"f00d": "page"}, ["f00d"], ["f00d"]),
        ({"f00d": "ticket"}, ["f00d-page"], ["f00d"]),
        ({"f00d": "ticket", "f00d-page": "page"}, ["f00d-page"], ["f00d", "f00d-page"]),
        # A node of 0.3.0 knows only the first incident.
        ({"f00d": "page", "f00d-page": "page"}, ["f00d-page"], ["f00d", "f00d-page"]),
        ({"f00d": "resolved", "f00d-page": "page"}, ["f00d-page"], ["f00d-page"]),
    ],
)
def test_a_node_continues_the_incidents_that_another_has_opened(rows, reminded, resolved):
    node = deduplicator("edge-1")
    sent = NOTIFICATIONS.parse([[f"ops {key}", state, 0.0] for key, state in rows.items()])
    receive(node, "edge-2", sent, 0.0, 0.0)
    for event, keys in ((LOST, reminded), (RESOLVED, resolved)):
        due = node.due("ops", node.incidents("ops", [event]), 1.0, 6.0, 6.0)
        assert [one.fingerprint for one in due] == keys
    assert node.awaits_resolution(RESOLVED)


def test_an_alert_without_reminders_for_days_is_still_resolved():
    node = deduplicator("edge-1")
    node.mark_sent("ops", [LOST, replace(LOST, fingerprint="gone")], 0.0)
    node.expire(1e6, {"f00d"})
    assert [row.key for row in node.dump()] == ["ops f00d"]


@pytest.mark.parametrize("name", ["edge-2", "eu/a"])
def test_an_alert_that_a_region_has_sent_is_not_sent_again(name):
    other = deduplicator(name)
    receive(other, "us/a", NOTIFICATIONS.parse([["ops f00d", "page", 1e9]]), 0.0, 0.0)
    assert other.due("ops", [LOST], 1e6, 0.0, 0.0) == []
    assert other.due("ops", [RESOLVED], 1e6, ALIVE_S + 1, 11.0) == [RESOLVED], (
        "its clock counts for nothing"
    )


@pytest.mark.parametrize(
    "rows",
    [
        None,
        {},
        "told",
        ["ops f00d firing"],
        [["ops f00d", "page"]],
        [["ops f00d", [], 0.0]],
        [[1, "page", 0.0]],
        [["ops f00d", "page", float("nan")]],
        [["x" * 200, "page", 0.0]],
        [["ops f00d", "page", True]],
    ],
)
def test_malformed_peer_report_does_not_suppress_an_alert(rows):
    node = deduplicator("edge-2")
    receive(node, "edge-1", NOTIFICATIONS.parse(rows), -ALIVE_S - 1, 0.0)
    assert node.due("ops", [LOST], 1e6, 0.0, 0.0) == [LOST]


def test_all_tables_are_bounded():
    node = deduplicator("z")
    for number in range(SENT_MAX + 10):
        receive(
            node,
            f"edge-{number}",
            NOTIFICATIONS.parse([[f"ops {number}", "page", float(number)]]),
            float(number),
            1e9,
        )
        node.mark_attempted("ops", [replace(LOST, fingerprint=f"x{number}")], 0.0)
    assert len(node.dump()) == len(node.dump_unconfirmed()) == SENT_MAX


@pytest.mark.slow
@pytest.mark.parametrize("receivers", [["ops"], ["ops", "chat", "mail"]])
def test_as_many_alerts_as_there_can_be_are_sent_once(receivers):
    cluster = Cluster(receivers=receivers)
    events = [replace(LOST, fingerprint=str(number)) for number in range(ALERTS_MAX)]
    senders = Counter()
    for _ in range(10):
        for (name, node), receiver in product(cluster.nodes.items(), receivers):
            due = node.due(receiver, events, 1e6, cluster.now, cluster.now)
            node.mark_sent(receiver, due, cluster.now)
            senders[name] += len(due)
        for _ in range(2):
            cluster.now += 0.5
            cluster.exchange()
    assert +senders == {"edge-1": ALERTS_MAX * len(receivers)}
