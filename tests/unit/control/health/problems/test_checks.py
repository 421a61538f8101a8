"""Servers that their checks take out: one problem for each pool."""

from gslb.control.health.problems.checks import servers_down

REDIRECT = "the check got a redirect (302) to /login: set its `path` or `expect`"


def test_servers_with_one_reason_are_named_together():
    problem = servers_down(
        "eu-west", "web", 3, {"web-2": (REDIRECT, 7.0), "web-1": (REDIRECT, 5.0)}, 0.3
    )
    assert problem.text == f"2 of 3 servers of web in eu-west are down: web-1 and web-2: {REDIRECT}"
    assert (problem.subject.name, problem.level, problem.since) == ("eu-west/web", None, 5.0)


def test_the_most_frequent_reason_comes_first_and_too_few_servers_page():
    down = {"web-1": ("status 503", 1.0), "web-2": ("refused", 0.0), "web-3": ("refused", 2.0)}
    problem = servers_down("eu-west", "web", 4, down, 0.5)
    assert (
        problem.text
        == "3 of 4 servers of web in eu-west are down: web-2 and web-3: refused; web-1: status 503"
    )
    assert (problem.level, problem.since) == ("page", 0.0)
