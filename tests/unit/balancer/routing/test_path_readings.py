import pytest

from gslb.balancer.routing.path_readings import may_be_any_path, path_key, plain_prefix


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
def test_a_path_that_can_undo_its_beginning_may_be_any_path(path):
    assert may_be_any_path(path)


@pytest.mark.parametrize("path", ["/a//b", "/a../b", "/a/..b", "/a/.../b", "/a%2Fb", "/a%20..%20b"])
def test_other_paths_keep_their_beginning(path):
    assert not may_be_any_path(path)


@pytest.mark.parametrize(
    "path", ["/LOGIN", "/login/", "/login.json", "/l%6fgin", "//login", "/x/../login", "/login;1"]
)
def test_the_spellings_of_a_path_have_one_key(path):
    assert path_key(path) == "/login"


def test_other_paths_have_other_keys():
    paths = "/", "/login", "/login/a", "/logins", "/p/a%2Fb", "/p/a%2Fc", "/p//d", "/p/%C3%A9"
    assert len(set(map(path_key, paths))) == len(paths)
