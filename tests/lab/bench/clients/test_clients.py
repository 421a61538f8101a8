"""A short run of `make -C tests/lab clients`, and its tables."""

import math
from dataclasses import replace

import pytest

from tests.lab.bench.clients.driver import products
from tests.lab.bench.clients.internet import Plan
from tests.lab.bench.clients.measure import measure
from tests.lab.bench.clients.report import (
    Cell,
    Row,
    Visit,
    as_json,
    as_markdown,
    cells,
    comparison,
    from_json,
)

ROW = Row("dark", "gslb", {"go": Cell((4.0, 9.0, math.inf), (1, 2, 30))})


@pytest.mark.e2e
@pytest.mark.slow
@pytest.mark.needs("namespaces", "ip", "nft", "nginx", "unbound", "curl", "dig")
def test_clients_of_a_region_that_goes_dark_are_served_by_the_next_one():
    plan = Plan(("python",), clients=2, limit_s=2.0, lead_s=0.0, spread_s=3.0, patience_s=60.0)
    [row] = measure(plan, {"gslb": products()["gslb"]}, "dark", ttl_s=2)
    assert max(row.cells["python"].again_s) < plan.patience_s


def test_when_clients_are_served_again():
    def visits(client: str, *ended: tuple[float, str]) -> list[Visit]:
        return [Visit("curl", client, region, 100.0 + at) for at, region in ended]

    seen = [
        *visits("a", (-2, ""), (-1, "here"), (0.1, "here"), (3, ""), (4, "there"), (5, "there")),
        # the first success is no end
        *visits("b", (-1, "here"), (2, "there"), (6, ""), (7, "here"), (31, "there")),
        # it is never served again
        *visits("c", (-1, "here"), (2, ""), (49, "")),
    ]
    [cell] = cells(seen, lost_at=100.0, survivor="there").values()
    assert cell == Cell([4.0, 31.0, math.inf], failed=[1, 1, 2])
    assert str(cell) == "31/never (1.3)"


def test_results_render_as_markdown_and_round_trip_through_json():
    *_, line = as_markdown([ROW], ["go"]).splitlines()
    assert [cell.strip() for cell in line.split("|")[1:-1]] == ["gslb", "9/never (11.0)"]
    [again] = from_json(as_json([ROW]))
    assert again.cells["go"].figures == ROW.cells["go"].figures


def test_a_second_run_is_compared_with_the_first():
    other = replace(ROW, cells={"go": Cell((4.0, 12.0, math.inf), (1, 2, 33))})
    assert (
        comparison([ROW], [other])
        == "2 of 3 figures repeat within 20%\n  dark, gslb, go, median: 9.0, then 12.0"
    )
