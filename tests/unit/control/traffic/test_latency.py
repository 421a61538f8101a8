"""Percentiles of added histograms are those of all requests together, in every answer that has one."""

import math
import random
from bisect import bisect_left
from collections import Counter

import pytest

from gslb.common.metrics import TIMES
from gslb.control.history.summary import concerning, totals
from gslb.control.history.sums import (
    ALL,
    HISTOGRAMS_MAX,
    Sums,
    added,
    decode,
    encode,
    read,
)
from gslb.control.history.timeline import moments
from gslb.control.status.cluster_view import cluster_view, moment_of
from gslb.control.traffic.latency import BUCKETS, from_counts, from_p95, is_histogram, merge, p95_of
from gslb.store.signatures import Signer
from tests.support.cluster_facts import facts, node

SIGNER = Signer("test")
# 10 % of the requests take 5 s, so the p95 is 5 s. The mean of the two p95 is 0.5 s.
FAST, SLOW = [0.01] * 900, [5.0] * 100


def close_to(seconds):
    return pytest.approx(seconds, rel=0.05)


def histogram(times):
    counts = Counter(bisect_left(TIMES, one) for one in times)
    return from_counts([counts[bucket] for bucket in range(BUCKETS)])


def exact_p95(times):
    return sorted(times)[math.ceil(0.95 * len(times)) - 1]


def stored(node_name, at_s, **times):
    """The row of a node with these response times by service, as another node reads it."""
    counts = [
        [len(one) for one in times.values()],
        [0] * len(times),
        [int(exact_p95(one) * 1e6) for one in times.values()],
    ]
    histograms = {name: histogram(one) for name, one in times.items()}
    sums = Sums(
        node_name,
        at_s,
        tuple(times),
        counts,
        histograms | {ALL: merge(histograms.values())},
    )
    row = decode(
        "minutes", encode("minutes", sums, SIGNER, labelled=True).data, node_name, SIGNER, 10**12
    )
    return read(node_name, at_s, row.services, row.data)


def test_the_buckets_are_those_of_stored_rows():
    """Rows on disk and reports of other nodes name buckets by their index: other buckets need a new format."""
    assert (BUCKETS, TIMES.index(1.0)) == (201, 110)


@pytest.mark.parametrize("seed", range(5))
def test_the_p95_of_added_histograms_is_that_of_all_requests(seed):
    rng = random.Random(seed)
    parts = [
        [rng.lognormvariate(mean, 1) for _ in range(rng.randrange(1, 500))]
        for mean in (-6, -4, -2, 0)
    ]
    assert p95_of(merge(map(histogram, parts))) == close_to(
        exact_p95([one for part in parts for one in part])
    )


def test_without_requests_there_is_no_p95():
    assert p95_of(merge([[], [7], [7, 0]])) is None


def test_the_timeline_adds_services_and_nodes():
    (of_services,) = moments([stored("eu/a", 0, www=FAST, api=SLOW)], 60)
    (of_nodes,) = moments([stored("eu/a", 0, www=FAST), stored("us/a", 0, www=SLOW)], 60)
    assert (of_services.p95_s, of_nodes.p95_s) == (close_to(5.0), close_to(5.0))
    (of_www,) = moments(concerning([stored("eu/a", 0, www=FAST, api=SLOW)], "www"), 60)
    assert of_www.p95_s == close_to(0.01)


def test_an_hour_adds_its_minutes():
    """One minute has a p95 of 5 s, but only 1 % of the hour's requests were slow."""
    minutes = [
        stored("eu/a", 0, www=[0.01] * 900 + [5.0] * 20),
        stored("eu/a", 60, www=[0.01] * 90 + [5.0] * 10),
    ]
    hour = added(minutes, "eu/a", 0)
    assert moments([hour], 3600)[0].p95_s == close_to(0.01)
    assert totals(minutes)[0].p95_s == close_to(0.01)


def test_with_many_services_the_total_is_exact_and_the_row_stays_small():
    rng = random.Random(1)
    services = {
        f"s{number}": [rng.lognormvariate(-4, 1) for _ in range(20 + number)]
        for number in range(300)
    }
    row = stored("eu/a", 0, **services)
    assert row.times.keys() == {ALL, *list(services)[-HISTOGRAMS_MAX:]}
    assert p95_of(row.histogram()) == close_to(
        exact_p95([one for times in services.values() for one in times])
    )
    assert added([row], "eu/a", 0).counts[2][0] / 1e6 == close_to(exact_p95(services["s0"]))
    sizes = [
        len(encode("minutes", one, SIGNER, labelled=False).data)
        for one in (row, row._replace(times={}))
    ]
    assert sizes[0] - sizes[1] < 1000


def test_the_cluster_adds_the_histograms_of_its_nodes():
    nodes = {
        "eu-west/a": node("eu-west", traffic={"requests_per_s": 90.0, "times": histogram(FAST)}),
        "eu-west/b": node("eu-west", traffic={"requests_per_s": 10.0, "times": histogram(SLOW)}),
        "us-east/a": node(
            "us-east", traffic={"requests_per_s": 1.0, "times": histogram([0.01] * 10)}
        ),
    }
    view = cluster_view(facts(nodes=nodes))
    assert [region.p95_s for region in view.regions] == [close_to(5.0), close_to(0.01)]
    assert view.totals.p95_s == moment_of(view).p95_s == close_to(5.0)


@pytest.mark.parametrize(
    "value",
    [
        None,
        "1",
        {},
        [-1, 1],
        [1, -1],
        [1, 1.5],
        [True, 1],
        [1, 2**60],
        [BUCKETS, 1],
        [1] * (BUCKETS + 1),
    ],
)
def test_what_is_no_histogram(value):
    assert not is_histogram(value)
    assert is_histogram([0, *[1] * BUCKETS])


def test_an_estimate_from_the_p95_can_be_too_high_or_too_low():
    def estimated(*parts):
        return p95_of(merge(from_p95(exact_p95(part), len(part)) for part in parts))

    few_slow, some_slow = [0.01] * 96 + [5.0] * 4, [0.01] * 90 + [5.0] * 10
    assert (exact_p95(some_slow + FAST), estimated(some_slow, FAST)) == (0.01, close_to(5.0))
    assert (exact_p95(few_slow + SLOW[:3]), estimated(few_slow, SLOW[:3])) == (5.0, close_to(0.01))
