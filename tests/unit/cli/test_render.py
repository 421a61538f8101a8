"""What people read of a node's answers."""

from gslb.cli import render

STORE = {
    "endpoint": "redis://127.0.0.1:6379",
    "kind": "single",
    "up": True,
    "reason": "",
    "age_s": 0.1,
    "round_trip_s": 0.001,
    "failures": 0,
}


def test_the_first_reports_of_nodes_are_no_fault_of_the_store(capsys):
    node = {
        "node": "edge-1",
        "role": "edge",
        "uptime_s": 9,
        "plan_generation": 1,
        "status_generation": 1,
    }
    for ignored, shown in (
        ({"unproven": 3}, ""),
        ({"unproven": 3, "signature": 2}, "2 values ignored (signature)"),
    ):
        render.status({"edge-1": {**node, "store": [STORE | {"ignored": ignored}]}})
        text = capsys.readouterr().out
        assert shown in text
        assert text.count("ignored") == bool(shown)


def test_an_order_is_named_once(capsys):
    order, other = {"action": "drain", "target": "fra"}, {"action": "down", "target": "nyc"}
    render.print_override({"edge-1": {"overrides": [order]}}, order)
    render.print_override({"edge-1": {"overrides": [order, other]}}, order)
    render.print_override({"edge-1": {"overrides": []}}, {"action": "auto", "target": "fra"})
    assert capsys.readouterr().out.splitlines() == [
        "edge-1: drain fra is active",
        "edge-1: drain fra is active; other overrides: down nyc",
        "edge-1: fra has no override any more",
    ]


def test_the_status_shows_certificates_that_are_not_used(capsys):
    node = {
        "node": "edge-1",
        "role": "edge",
        "uptime_s": 9,
        "plan_generation": 1,
        "status_generation": 1,
    }
    rows = [
        {"certificate": "good.crt", "problem": ""},
        {"certificate": "b.pem", "problem": "another key"},
    ]
    render.status(
        {
            "edge-1": {
                **node,
                "certificates": [*rows, {"authorities": "ca.pem", "problem": "no file"}],
            }
        }
    )
    text = capsys.readouterr().out
    assert "good.crt" not in text
    assert all(one in text for one in ("b.pem", "another key", "ca.pem", "no file"))
