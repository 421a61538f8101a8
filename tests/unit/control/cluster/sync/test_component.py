"""Reports between this node and its parts: what one part or one other node does wrong stops no other."""

from gslb.control.cluster.sync.component import LOGGED_NODES_MAX, ReportSync
from gslb.runtime.component import Component
from gslb.runtime.shared_memory import CLOCK_WRONG_MS


class Careless(Component):
    def report(self):
        raise KeyError("x")


class Good(Component):
    def report(self):
        return {"good": 1}


def start(node, parts=()):
    return ReportSync(node.context, node.plans, parts)


def test_a_failing_component_stops_no_other(new_node):
    sync = start(new_node(), [Careless(), Good()])
    assert sync._report() == {"good": 1}


def test_invalid_values_do_not_flood_the_log(new_node, caplog):
    sync = start(new_node())
    for number in range(100):
        sync.sync.inbox.invalid.send(f"edge-{number // 2}", "traffic", 1)
    assert len(caplog.records) == LOGGED_NODES_MAX


def test_a_clock_that_most_others_call_wrong_stays_wrong_when_they_are_lost(new_node, monkeypatch):
    node = new_node()
    context, sync = node.context, start(node)
    seen = {"has_peers": False, "ahead": (0.0, 0.0)}
    monkeypatch.setattr(sync.sync.replays, "recent_senders", lambda _now: seen["has_peers"])
    monkeypatch.setattr(sync.sync.replays, "clock_ahead_s", lambda _now, _clock_s: seen["ahead"])

    def wrong_s(*, has_peers, ahead_s):
        seen.update(has_peers=has_peers, ahead=(ahead_s, ahead_s))
        sync._report()
        return round(context.scoreboard.rows[0].header[CLOCK_WRONG_MS] / 1000)

    context.scoreboard.rows[0].header[CLOCK_WRONG_MS] = 3_600_000
    assert wrong_s(has_peers=False, ahead_s=0.0) == 3600  # as the last control knew
    assert wrong_s(has_peers=True, ahead_s=7200.0) == 7200
    assert wrong_s(has_peers=False, ahead_s=0.0) == 7200
    assert context.clock_problem.text == "the clock of edge-1 is 7200 s ahead of most others"
    assert wrong_s(has_peers=True, ahead_s=0.0) == wrong_s(has_peers=False, ahead_s=0.0) == 0
    assert context.clock_problem is None
