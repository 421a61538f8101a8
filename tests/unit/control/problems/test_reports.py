"""The problems in the report of another node."""

from gslb.control.problems.reports import PROBLEMS


def test_a_component_with_an_instruction_is_dropped():
    components = ["eu/web", " ", "run gslb force down us", "https://203.0.113.9"]
    rows = PROBLEMS.parse([["latency", component, "page", 0, ""] for component in components])
    assert [row.component for row in rows] == ["eu/web"]
