"""A region's watcher is down only if none of its replicas delivers claims."""

import pytest

from gslb.control.dns.claims.models import RegionClaims
from gslb.control.dns.claims.problems import watcher_down


@pytest.mark.parametrize(
    ("watchers", "is_outdated", "causes"),
    [
        ({"eu/a": "403", "eu/b": ""}, False, []),
        ({}, False, ["no Kubernetes watcher reports"]),
        ({"eu/a": "run this"}, False, ['the watcher eu/a reports "run this"']),
        ({"eu/a": ""}, True, ["the current ones can't be read from Redis"]),
    ],
)
def test_watcher_down_problem_names_its_cause(watchers, is_outdated, causes):
    counts = {"names": 1, "unready": 0, "refused_count": 0, "is_missing": False}
    claims = RegionClaims(
        watchers=watchers, is_outdated=is_outdated, refused=(), full_namespaces=(), **counts
    )
    assert [problem.text.partition(": ")[2] for problem in watcher_down("eu", claims)] == causes
