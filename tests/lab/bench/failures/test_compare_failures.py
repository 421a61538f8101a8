"""Tests of the comparison, and a short run: a server crashes under 64 clients, and no GET fails."""

import dataclasses
import json
import os
import subprocess
import sys
from itertools import combinations as pairs_of
from itertools import product

import pytest

from tests.lab.bench.failures.balancers import PROGRAM
from tests.lab.bench.failures.pairwise import combinations
from tests.lab.bench.failures.report import Row, as_markdown, worse
from tests.lab.bench.failures.situation import Result, Situation
from tests.support.forked_gslb import forked_gslb
from tests.support.sandbox import ROOT

KILL = Situation("kill", 64, "kill")
GOOD = Result(1000, 0, 0, 0, 0, 0, 0.0, 20.0, 0.0, (0.1, 0.45, 0.45), 0.0, {})


def run_comparison(*options):
    command = [sys.executable, "-m", "tests.lab.bench.failures", "--json", "--runs", "1", *options]
    with forked_gslb() as programs:
        environment = os.environ | {PROGRAM: f"{programs}/gslb"}
        done = subprocess.run(
            command, cwd=ROOT, env=environment, capture_output=True, text=True, check=False
        )
    print(done.stderr)
    assert done.stdout, done.stderr
    return [run for row in json.loads(done.stdout) for run in row["runs"]]


@pytest.mark.needs("taskset", "nginx", "haproxy")
@pytest.mark.e2e
@pytest.mark.slow
def test_a_server_that_is_killed_costs_no_get_and_no_post_is_sent_twice():
    runs = run_comparison("--balancers", "gslb", "--only", "kill-64,resets,posts", "--rate", "800")
    assert len(runs) == 3
    for run in runs:
        assert run["requests"] > 1300
        assert (run["get_failures"], run["posts_repeated"], run["posts_lost_late"]) == (0, 0, 0), (
            run
        )
        assert run["failures"] < 64, run
        assert all(run["shares"])  # each server had requests: the fault was noticed


@pytest.mark.needs("taskset", "nginx", "haproxy")
@pytest.mark.e2e
@pytest.mark.slow
def test_over_http2_a_server_that_is_killed_costs_no_stream():
    [run] = run_comparison("--balancers", "gslb", "--only", "kill-64", "--rate", "400", "--http2")
    assert run["failures"] == 0, run
    assert run["http2"]["connections"] == 1
    assert run["http2"]["streams"] == run["requests"] > 0


def test_pairwise_combinations_hold_every_pair():
    options = (1, 2, 3), "abcd", (True, False)
    chosen = combinations(*options)
    assert len(chosen) < 3 * 4 * 2
    for first, second in pairs_of(range(3), 2):
        assert {(row[first], row[second]) for row in chosen} == set(
            product(options[first], options[second])
        )


@pytest.mark.parametrize(
    ("ours", "theirs", "verdict"),
    [
        ({}, {}, []),
        ({"get_failures": 2}, {}, ["get_failures"]),
        ({"get_failures": 2}, {"get_failures": 30}, []),
        ({"slowest_ms": 215.0}, {"slowest_ms": 200.0}, []),
        ({"slowest_ms": 2150.0}, {"slowest_ms": 200.0}, ["slowest_ms"]),
    ],
)
def test_gslb_is_compared_with_the_better_of_the_others(ours, theirs, verdict):
    rows = [
        Row(KILL, "gslb", (dataclasses.replace(GOOD, **ours),)),
        Row(KILL, "nginx", (dataclasses.replace(GOOD, **theirs),)),
        Row(KILL, "haproxy", (dataclasses.replace(GOOD, get_failures=90, slowest_ms=9000.0),)),
    ]
    assert worse(rows) == verdict
    assert ("worse" in as_markdown([rows])) == bool(verdict)


def test_the_median_counts_and_the_worst_run_is_shown():
    runs = [dataclasses.replace(GOOD, failures=failures) for failures in (0, 7, 0, 0, 1)]
    assert Row(KILL, "gslb", tuple(runs)).failures() == "0 (max 7)"


def test_a_balancer_without_the_feature_has_no_figures():
    assert as_markdown([[Row(KILL, "nginx", ())]]).count("–") == 6
