"""Header rules that routes inherit, and fields that only seem to be verified."""

import pytest

from gslb.config.validate.notes import notes
from tests.support.config.guarded_files import WWW, config_of, errors_of, files, site, to

HSTS = {"Strict-Transport-Security": "max-age=60"}


def with_rules(own):
    return files(site(to(path="/a") | {"response_headers": own}, response_headers={"set": HSTS}))


@pytest.mark.parametrize(
    ("own", "is_noted"),
    [
        ({"set": {"A": "1"}}, True),
        ({"set": HSTS, "when": "success"}, True),
        ({"set": {"A": "1"} | HSTS}, False),
        ({"set": {"A": "1"}, "skip_inherited": []}, False),
        ({"set": {"A": "1"}, "skip_inherited": list(HSTS)}, False),
        ({}, False),
    ],
)
def test_a_route_that_gains_a_rule_is_noted(own, is_noted):
    found = [one for one in notes(config_of(with_rules(own))) if "skip_inherited" in one]
    assert [one.partition(":")[0] for one in found] == [f"{WWW} route 1"] * is_noted


def test_only_an_inherited_rule_can_be_skipped():
    [error] = errors_of(with_rules({"skip_inherited": ["Strict-Transport-Securty"]}))
    assert "Strict-Transport-Security" in error.remedy
    route = to() | {"request_headers": {"skip_inherited": ["A"]}}
    [error] = errors_of(files(west={"routes": [route]}))
    assert "no rule for A is inherited" in error.message
