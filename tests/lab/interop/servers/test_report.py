"""The judgement of `make -C tests/lab servers`."""

import pytest

from tests.lab.interop.servers.report import Cell, Request, Result, summary

WRITE = Request("write-1", None, 0.1)
FAILED_READ = Request(None, "502", 0.1)


def failing(count):
    return Result.of([WRITE, *[FAILED_READ] * count], ["write-1"])


def cell_of(gslb, nginx=0, haproxy=0):
    results = {"gslb": gslb, "nginx": failing(nginx), "HAProxy": failing(haproxy)}
    return Cell("puma", "kill", results)


@pytest.mark.parametrize(
    ("gslb", "nginx", "haproxy", "passes"),
    [
        (0, 0, 0, True),
        (4, 0, 0, True),
        (5, 0, 500, False),
        (5, 500, 0, False),
        (130, 100, 100, True),
        (131, 100, 100, False),
        (0, 100, 100, True),
    ],
)
def test_gslb_must_not_fail_clearly_more_than_the_better_peer(gslb, nginx, haproxy, passes):
    assert any(cell_of(failing(gslb), nginx, haproxy).misses()) != passes


@pytest.mark.parametrize(
    ("failure", "executions", "misses"),
    [
        (None, 0, ["acknowledged writes were lost: 1"]),
        (None, 1, []),
        (None, 2, ["writes ran twice: 1"]),
        ("502", 0, []),
        ("502", 1, []),
        ("502", 2, ["writes ran twice: 1"]),
    ],
)
def test_a_write_runs_at_most_once_and_surely_if_it_is_acknowledged(failure, executions, misses):
    requests = [WRITE, Request("write-2", failure, 0.1)]
    result = Result.of(requests, ["write-1", *["write-2"] * executions])
    assert list(cell_of(result).misses()) == misses


@pytest.mark.parametrize(
    "results",
    [
        {},
        {"gslb": failing(0), "nginx": failing(0)},
        {"nginx": failing(0), "HAProxy": failing(0)},
        {"gslb": Result.of([], []), "nginx": failing(0), "HAProxy": failing(0)},
        {"gslb": failing(0), "nginx": failing(0), "HAProxy": Result.of([FAILED_READ], [])},
    ],
)
def test_a_cell_without_a_comparison_does_not_pass(results):
    (miss,) = Cell("puma", "kill", results).misses()
    assert miss.startswith("no comparison")


def test_a_cell_that_could_not_run_does_not_pass():
    assert list(Cell("puma", "kill", error="no puma").misses()) == ["couldn't run: no puma"]


def test_the_summary_adds_up_the_cells_of_each_server():
    cells = [cell_of(failing(1), 2), cell_of(failing(0), 3), Cell("node", "stop", error="no node")]
    assert summary(cells, ["gslb", "nginx"]).splitlines() == [
        "| server | gslb | nginx | gslb's failures |",
        "| --- | --- | --- | --- |",
        "| puma | 1 of 3 | 5 of 7 | `kill` 1 |",
        "| node | 0 of 0 | 0 of 0 |  |",
        "| **all** | 1 of 3 | 5 of 7 |  |",
        "| acknowledged writes that were lost | 0 | 0 |  |",
        "| writes that ran twice | 0 | 0 |  |",
    ]
