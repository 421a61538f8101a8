"""Reports about services are short, and broken ones change nothing."""

import json

import pytest

from gslb.health.probing.runner import TARGETS_MAX
from gslb.health.services.reports import (
    CHECKS_MAX,
    SERVICE_CHECKS,
    SERVICES_MAX,
    read_report,
    write_report,
)
from gslb.model import State

API = "api"


def test_a_view_survives_its_report():
    seen = [
        (("api", "eu"), State.DOWN, "status 503"),
        (("api", "us"), State.UNKNOWN, ""),
        (("www", "us"), State.UP, ""),
    ]
    report = json.loads(json.dumps(write_report(seen, ["us", "eu"])))
    view = read_report("edge-1", SERVICE_CHECKS.parse(report))
    assert (view.vantage, view.up, view.down) == (
        "edge-1",
        {("www", "us")},
        {("api", "eu"): "status 503"},
    )


@pytest.mark.parametrize(
    "report",
    [
        {},
        {"regions": ["eu"], "states": ["d"]},
        {"regions": ["eu"], "states": {API: 5}},
        {
            "regions": ["eu"],
            "states": {API: "x"},
            "failures": [[API, "eu"], 1, [API, "eu", 5], [API, "eu", "x"]],
        },
        {"regions": ["eu"], "states": {"": "d"}, "failures": "x"},
    ],
)
def test_what_is_invalid_in_a_report_is_left_out(report):
    view = read_report("edge-2", SERVICE_CHECKS.parse(report))
    assert not view.up
    assert not view.down


@pytest.mark.parametrize("regions", [1, [7, "eu"]])
def test_letters_are_never_assigned_to_the_wrong_region(regions):
    assert SERVICE_CHECKS.parse({"regions": regions, "states": {API: "du"}}) is None


@pytest.mark.parametrize(("regions", "read"), [("abcde", CHECKS_MAX), ("abcdef", CHECKS_MAX - 2)])
def test_the_largest_configuration_fits_in_a_value_and_more_is_not_read(regions, read):
    services = [f"s{number}".ljust(253, "x") for number in range(SERVICES_MAX)]
    results = [((name, region), State.DOWN, "x" * 999) for name in services for region in regions]
    text = json.dumps(write_report(results, regions))
    assert len(text) < 4 * 2**20
    view = read_report("edge-1", SERVICE_CHECKS.parse(json.loads(text)))
    assert len(view.down) == read <= TARGETS_MAX
