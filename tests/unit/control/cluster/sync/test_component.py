"""Reports between this node and its parts: what one part or one other node does wrong stops no other."""

from types import SimpleNamespace

import pytest

from gslb.control.cluster.sync.component import ReportSync
from gslb.runtime.component import Component
from gslb.runtime.shared_memory import CLOCK_WRONG_MS, Scoreboard
from gslb.store.store import Report, encode
from tests.support.node_clock import clock_fields


class Careless(Component):
    """Expects too much of a report."""

    def __init__(self):
        self.seen = []

    def report(self):
        raise KeyError("x")

    def receive(self, kind, reports, now):
        for report in reports:
            self.seen.append(report.payload["regions"]["eu"])


class Good(Component):
    def __init__(self):
        self.seen = []

    def report(self):
        return {"good": 1}

    def receive(self, kind, reports, now):
        self.seen += reports


def start(parts=()):
    config = SimpleNamespace(
        cluster="c",
        secrets=SimpleNamespace(cluster=()),
        state=SimpleNamespace(redis=[], require_signatures=False),
    )
    directory = SimpleNamespace(raise_incarnation=lambda *_: 1)
    context = SimpleNamespace(
        role="edge", node="edge-1", directory=directory, scoreboard=Scoreboard(1), **clock_fields()
    )
    return context, ReportSync(context, SimpleNamespace(config=config), parts)


def test_an_odd_report_or_part_stops_no_other():
    careless, good = Careless(), Good()
    _, sync = start([careless, good])
    payloads = {"regions": {"eu": "up"}}, {"regions": 7}, {"regions": {"eu": "down"}}
    reports = [
        Report("view", f"edge-{number}", 1, 1, payload) for number, payload in enumerate(payloads)
    ]
    sync._receive("view", reports, 1.0)
    assert set(careless.seen) == {"up", "down"}
    assert good.seen == reports
    assert sync._report() == {"good": 1}


@pytest.mark.parametrize(
    ("other_bytes", "kept"),
    [(32_000, {"updates", "update_receipts"}), (44_000, {"update_receipts"}), (57_000, set())],
)
def test_dynamic_records_never_cost_an_edge_its_report(caplog, other_bytes, kept):
    component = Good()
    component.report = lambda: {
        "regions": {},
        "other": "x" * other_bytes,
        "updates": "x" * 12_000,
        "update_receipts": "x" * 16_000,
    }
    _, sync = start([component])
    for _ in range(2):
        report, _ = sync.sync._make_report()
        assert encode(report, sync.signer)
        assert report.payload.keys() & {"updates", "update_receipts"} == kept
    assert caplog.text.count("no room for dynamic DNS records") == (len(kept) < 2)


def test_a_clock_that_most_others_call_wrong_stays_wrong_when_they_are_lost(monkeypatch):
    context, sync = start()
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
    assert context.clock_problem == "the clock of edge-1 is 7200 s ahead of most others"
    assert wrong_s(has_peers=True, ahead_s=0.0) == wrong_s(has_peers=False, ahead_s=0.0) == 0
    assert context.clock_problem == ""
