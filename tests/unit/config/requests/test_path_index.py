"""The index leaves out only sets of paths that don't overlap."""

import itertools

import pytest

from gslb.config.requests.path_index import PathIndex
from gslb.config.requests.paths import Paths, common_path

WRITTEN = (
    "/",
    "/*",
    "/a",
    "/a/",
    "/a/*",
    "/a*",
    "/ab",
    "/a/b",
    "/a/b/*",
    "/*/b",
    "/**.php",
    "/a/*.php",
)
PATTERNS = (
    *(r"/a/[0-9]+/c", r"/(a|b)/.*", r"(?i)/A(/.*)?", r".*\.css", r"/a|/b/c", r"^/a/?$", r"[^.]*"),
    *(r"(/a)?/b", r"/a{2}/(b)", r"/a%2A/\Qb\E"),
)
ALL = [*map(Paths.written, WRITTEN), *map(Paths.matching, PATTERNS)]


def test_no_overlap_is_missed():
    index = PathIndex((paths, paths) for paths in ALL)
    for one, other in itertools.product(ALL, repeat=2):
        if common_path([one, other]):
            assert other in list(index.overlapping(one)), (one, other)


@pytest.mark.parametrize(
    ("one", "other"),
    [
        ("/a/.*", "/b/.*"),
        ("/a1.*", "/a2.*"),
        ("/api/v[0-9]+/users/[^/]+", "/api/v[0-9]+/orders/[^/]+"),
        ("/[^/]+", "/[^/]+/[^/]+"),
        (r".*\.php", r".*\.css"),
    ],
)
def test_patterns_that_differ_in_a_segment_or_their_end_are_not_paired(one, other):
    assert not list(PathIndex([(Paths.matching(one), 1)]).overlapping(Paths.matching(other)))
