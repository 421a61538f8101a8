"""The Location of a response after `rewrite.prefix`."""

import pytest

from gslb.balancer.routing.location import LocationRewrite

HEAD = "HTTP/1.1 302 Found\r\nContent-Location: /a\r\nLocation: %s\r\nX: y\r\n\r\n"


def corrected(route_path, prefix, location):
    rewrite = LocationRewrite(route_path, prefix)
    return rewrite.apply((HEAD % location).encode(), "www.test", ["http://app:8000"]).decode()


@pytest.mark.parametrize(
    ("route_path", "prefix", "location", "expected"),
    [
        ("/app/*", "/", "/login?next=/a#b", "/app/login?next=/a#b"),
        ("/app*", "/", "/", "/app/"),
        ("/app", "/", "/apple", "/app/apple"),
        ("/app/*", "/", "https://WWW.test/ä", "https://WWW.test/app/ä"),
        ("/app/*", "/", "http://app:8000/login", "/app/login"),
        ("/app/*", "/app/v2", "/app/v2/login", "/app/login"),
        ("", "/v2/", "/v2/login", "/login"),
    ],
)
def test_the_prefix_of_the_route_is_restored(route_path, prefix, location, expected):
    assert corrected(route_path, prefix, location) == HEAD % expected


@pytest.mark.parametrize(
    "location",
    ["login", "/app", "/app/login", "//other.test/a", "https://www.test.other.test/a", ""],
)
def test_other_sites_and_correct_locations_stay(location):
    assert corrected("/app/*", "/", location) == HEAD % location


@pytest.mark.parametrize("origin", ["", "http://app:8000", "http://www.test"])
@pytest.mark.parametrize("rest", ["//evil.test", "/\\evil.test", "/\t/evil.test", "@evil.test"])
def test_a_path_never_becomes_another_host(origin, rest):
    location = f"{origin}/v2{rest}"
    assert corrected("/*", "/v2", location) == HEAD % location
