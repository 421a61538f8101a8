"""The part of a path that names a page or an endpoint."""

import pytest

from gslb.http.paths import path_prefix


@pytest.mark.parametrize(
    ("target", "prefix"),
    [
        (b"/v1/orders/1234/items", b"/v1/orders"),
        (b"/search?q=/a/b", b"/search"),
        (b"/a/b/c/d", b"/a/b/c"),
        (b"/" + b"x" * 10_000, b"/"),
        (b"*", b"/"),
        (b"", b""),
    ],
    ids=range(6),
)
def test_ids_and_queries_are_left_out(target, prefix):
    assert path_prefix(target) == prefix
