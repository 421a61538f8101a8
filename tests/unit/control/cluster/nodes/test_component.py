"""Which reports of other nodes are compared."""

from types import SimpleNamespace

from gslb.control.cluster.nodes.component import LEFT_S, LIVE_S, NodeMonitor
from gslb.health.resources import Shortage
from gslb.store.store import Report


def test_a_lost_node_still_has_a_vote_and_a_stopped_one_has_none():
    lost = set()
    plans = SimpleNamespace(
        plan=SimpleNamespace(regions={}), config=SimpleNamespace(reload=SimpleNamespace(canary=0.0))
    )
    host = SimpleNamespace(shortages=[Shortage("disk", "/", 3)])
    monitor = NodeMonitor(SimpleNamespace(node="a"), plans, host, lambda _: lost)

    def receive(now, **keys):
        payloads = {node: {"summary": {"cookie": key}} for node, key in keys.items()}
        monitor.receive(
            "view", [Report("view", node, 1, 1, payload) for node, payload in payloads.items()], now
        )
        monitor.compare(now)
        return [one.nodes for one in monitor.differences]

    assert receive(0.0, b="x", c="x", d="y") == [("d",)]
    assert list(monitor.shortages) == ["a disk /"]
    assert receive(LIVE_S + 1, d="y") == [("d",)], "b and c are silent"
    lost.update({"b", "c"})
    assert receive(LEFT_S + 1, d="y") == [("d",)]
    lost.clear()
    assert receive(LEFT_S + 2, d="y") == [], "b and c were stopped"
