"""The targets of overrides: what is one, and which names it matches."""

import pytest

from gslb.common.patterns import WILDCARDS_MAX
from gslb.health.overrides.override_map import Overrides
from gslb.health.overrides.targets import parse_target
from tests.support.control.overrides import set_override
from tests.support.health.overrides import NOW, states, with_override

TARGETS = ["eu-west", "eu-*", "*/web", "eu/web/10.0.0.1:80", "eu/web/[::1]:80", "www.a.example@eu?"]


@pytest.mark.parametrize("text", TARGETS)
def test_targets(text):
    assert str(parse_target(text)) == text


@pytest.mark.parametrize("text", ["", "a/b/c/d", "a@b@c", "a/b@c", "a b", "a/", "@a", "é"])
def test_what_is_no_target(text):
    with pytest.raises(ValueError, match="not a target"):
        parse_target(text)


@pytest.mark.parametrize(
    ("host", "service"),
    [
        ("alias.test", "www.test"),
        ("new.test", "new.test"),
        ("*.test", "*.test"),
        ("?.test", "?.test"),
    ],
)
def test_a_host_name_stands_for_its_service_but_a_pattern_does_not(host, service):
    target = parse_target(f"{host}@eu", lambda name: None if name == "new.test" else "www.test")
    assert target.service == service


@pytest.mark.parametrize(
    ("pattern", "name", "is_match"),
    [
        ("eu?", "eu1", True),
        ("eu/*", "us/web", False),
        ("www*@eu", "www.test@us", False),
        ("*", "www.test@eu", False),
    ],
)
def test_a_pattern_matches_only_if_each_part_does(pattern, name, is_match):
    assert bool(states(with_override(pattern), NOW).latest(name)) is is_match


def test_a_star_is_not_a_slash():
    overrides = with_override("eu*")
    assert states(overrides, NOW).latest("eu-west")
    assert states(overrides, NOW).of_server("eu-west", "web", "a") is None
    assert states(overrides, NOW).latest("www@eu-west") is None
    assert states(with_override("*/web/*"), NOW).of_server("eu", "web", "a")
    assert states(with_override("eu/web/[::1]:80"), NOW).of_server("eu", "web", "[::1]:80")
    assert states(with_override("eu/web/a.c"), NOW).of_server("eu", "web", "abc") is None
    assert states(with_override("www.*@*"), NOW).latest("www.example.com@eu")


# Patterns that would take for ever

# an engine that goes back tries all ways to share 60 letters among 20 stars
MANY_STARS = "*a" * 20 + "*b"


@pytest.mark.timeout(60)
def test_the_most_wildcards_that_are_taken_are_matched_without_going_back():
    overrides = with_override("*a" * (WILDCARDS_MAX - 1) + "*b")
    assert states(overrides, NOW).latest("a" * 250) is None
    assert states(overrides, NOW).latest("a" * 250 + "b")


@pytest.mark.parametrize(
    "target", [MANY_STARS, f"eu/{MANY_STARS}", f"eu/web/{MANY_STARS}", f"www@{MANY_STARS}"]
)
def test_a_target_with_too_many_wildcards_is_refused(target):
    overrides = Overrides("a")
    with pytest.raises(ValueError, match=f"more than {WILDCARDS_MAX} wildcards"):
        set_override(overrides, target, "drain", now_ms=NOW)
    assert overrides.rows() == []


@pytest.mark.timeout(60)
def test_too_many_wildcards_of_another_node_are_refused_and_the_rest_is_taken():
    (row,) = with_override("eu").rows()
    overrides = Overrides("b")
    assert overrides.merge([{**row, "target": MANY_STARS}, row], NOW)
    assert states(overrides, NOW).latest("a" * 60) is None
    assert states(overrides, NOW).latest("eu")
    assert overrides.refused == 1
