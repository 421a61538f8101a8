import cProfile

import pytest

from gslb.balancer.routing.path_readings import has_parent_segment, may_lose_prefix, plain_prefix


@pytest.mark.parametrize(
    "path",
    ["/", "*", "/a/b/", "/.well-known/a..b.c", "/Dr.%20No", "/caf%C3%a9", "/a%40b/v1:get,(x)"],
)
def test_plain_paths(path):
    assert plain_prefix(path) == path


@pytest.mark.parametrize(
    "rest",
    ["//b", "/./b", "/%20b", ";b", "\\b", ".", "./b", "%20", "%2Fb", "%2e", "%62", "%25", "%0A"],
)
def test_the_plain_prefix_ends_where_servers_may_disagree(rest):
    assert plain_prefix(f"/a{rest}") == ("/a/" if rest.startswith("/") else "/a")


@pytest.mark.parametrize(
    "path", ["//a", "/\\a", "/a/..", "/a\\..;b/", "/a%2f%2E.%3F", "/a/%252e./"]
)
def test_a_path_can_undo_its_beginning(path):
    assert may_lose_prefix(path)


@pytest.mark.parametrize("path", ["/a//b", "/a../b", "/a/..b", "/a/.../b", "/a%2Fb", "/a%20..%20b"])
def test_other_paths_keep_their_beginning(path):
    assert not may_lose_prefix(path)


@pytest.mark.parametrize("text", ["%25", "%252525", "%", "..%E6%97%A5", r"\x2e\N", "%5Cu"])
def test_the_search_for_a_parent_segment_makes_no_call_for_each_escape(text):
    path = "/" + text * 900
    assert has_parent_segment(path + "/%%32%65%25252E")
    with cProfile.Profile() as profile:
        assert not has_parent_segment(path)
    assert sum(entry.callcount for entry in profile.getstats()) < 100
