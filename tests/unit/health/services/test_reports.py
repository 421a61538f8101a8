"""Reports about services are short, and broken ones change nothing."""

import json

import pytest

from gslb.health.services.reports import (
    SERVICE_CHECKS,
    STATES_MAX_BYTES,
    groups_of,
    packed_bytes,
    read_report,
    short_name,
    states_bytes,
    write_report,
)
from gslb.model import State

API = short_name("api")
NAMES = {API: "api", short_name("www"): "www"}


def test_a_view_survives_its_report():
    seen = [
        (("api", "eu"), State.DOWN, "status 503"),
        (("api", "us"), State.UNKNOWN, ""),
        (("www", "us"), State.UP, ""),
    ]
    report = json.loads(json.dumps(write_report(seen, ["us", "eu"])))
    view = read_report("edge-1", SERVICE_CHECKS.parse(report), NAMES)
    assert (view.vantage, view.up, view.down) == (
        "edge-1",
        {("www", "us")},
        {("api", "eu"): "status 503"},
    )
    # services that this node doesn't know
    assert read_report("edge-1", SERVICE_CHECKS.parse(report), {}).up == frozenset()


def test_300_services_in_24_regions_have_room_whatever_their_names_are():
    regions = [f"region-{number}" for number in range(24)]
    names = [f"{number}.{'long.' * 40}example.com" for number in range(300)]
    report = write_report(
        [((name, region), State.DOWN, "x" * 999) for name in names for region in regions], regions
    )
    states = json.dumps(report["states"], separators=(",", ":"))
    assert len(states) <= states_bytes(300, regions) + len("{}") <= STATES_MAX_BYTES
    assert len(json.dumps(report)) < 20_000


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
        {"regions": ["eu"], "states": {"other": "d"}, "failures": "x"},
    ],
)
def test_what_is_invalid_in_a_report_is_left_out(report):
    view = read_report("edge-2", SERVICE_CHECKS.parse(report), NAMES)
    assert not view.up
    assert not view.down


@pytest.mark.parametrize("regions", [1, [7, "eu"]])
def test_letters_are_never_assigned_to_the_wrong_region(regions):
    assert SERVICE_CHECKS.parse({"regions": regions, "states": {API: "du"}}) is None


def test_10_000_services_are_packed_and_a_new_one_hides_only_its_group():
    regions = ["a", "b", "c", "d"]
    services = [f"s{number}" for number in range(10_000)]
    pairs = [(service, region) for service in services for region in regions]
    down = set(pairs[::7])
    up = set(pairs[8:]) - down
    results = [(pair, State.DOWN if pair in down else State.UP, "") for pair in up | down]
    report = write_report(results, regions, groups_of(services))
    size = len(json.dumps([report["states"], report["packed"]], separators=(",", ":")))
    assert size <= packed_bytes(10_000, regions) <= STATES_MAX_BYTES

    names = {short_name(service): service for service in services}
    received = SERVICE_CHECKS.parse(json.loads(json.dumps(report)))
    view = read_report("edge-1", received, names, groups_of(services))
    assert (view.up, set(view.down)) == (up, down)
    view = read_report("edge-1", received, names, groups_of([*services, "new"]))
    assert view.up < up
    assert set(view.down) < down
    assert len(view.up) > 0.97 * len(up)
