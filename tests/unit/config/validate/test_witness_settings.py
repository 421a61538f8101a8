"""`probe.witnesses`: when it is demanded, and what it needs."""

import pytest

from gslb.config.validate.witnesses import EDGES_MAX
from gslb.health.regions.probe_options import WITNESSES_MAX
from tests.support.config.config_files import CLUSTER, EAST, loaded, problems, tolerated

KEY = {"GSLB_CLUSTER_KEY": "k" * 64}
LISTED = CLUSTER.replace("probe: {", 'probe: {witnesses: [203.0.113.1, "[2001:db8::1]:5353"], ')
EDGE_1 = "edge-1: {}"
ZONES = CLUSTER[CLUSTER.index("zones:") : CLUSTER.index("services:")]
EDGES = CLUSTER[CLUSTER.index("edges:") : CLUSTER.index("probe:")]
MANUAL = CLUSTER.replace("regions: [east]", "regions: [east]\n    failback: manual")


def edges(count):
    entries = (f"e{n}: {{dns: {{public_addresses: [192.0.2.{n}]}}}}" for n in range(1, count + 1))
    return f"edges: {{{', '.join(entries)}}}\n"


@pytest.mark.parametrize(
    "files",
    [
        {"gslb.yaml": MANUAL},
        {"gslb.yaml": MANUAL.replace("probe: {", "probe: {witnesses: null, ")},
        {
            "gslb.yaml": CLUSTER.replace("[west, east]", "[west]"),
            "east.yaml": f"{EAST}failback: manual\n",
        },
    ],
    ids=["service", "null", "region"],
)
def test_a_manual_failback_without_the_key_stops_a_check_but_no_node(tmp_path, files):
    [problem] = tolerated(tmp_path, files)
    assert "api.example.com has a manual failback" in problem.message
    assert problem.remedy_version == "0.5.0"


def test_an_empty_list_is_enough_and_changes_no_zone(tmp_path):
    files = {"gslb.yaml": MANUAL.replace("probe: {", "probe: {witnesses: [], ")}
    assert not tolerated(tmp_path, files)
    assert loaded(tmp_path, files).zone_images == loaded(tmp_path).zone_images


@pytest.mark.parametrize(
    ("old", "new", "message"),
    [
        (ZONES, "", "there is none"),
        (EDGES, "", "the names of all edges"),
        (EDGES, edges(EDGES_MAX + 1), f"at most {EDGES_MAX} edges"),
        (EDGE_1, "paris: {}", "an address that only paris has"),
        (EDGE_1, 'paris: {dns: {listen: ["192.0.2.7:5300"]}}', "an address that only paris has"),
        ('"[2001:db8::1]:5353"', "203.0.113.1", "listed twice"),
        ("203.0.113.1,", "203.0.113.1," * WITNESSES_MAX, "is too long"),
        ("203.0.113.1", "127.0.0.53", "inside one of the sites"),
        (EDGE_1, "edge-1: {dns: {public_addresses: [203.0.113.1]}}", "inside one of the sites"),
        ("203.0.113.1", "resolver.example.net", "resolver.example.net"),
        ("name: blog", "name: a.gslb-retry-edge-1", "a name that the witnesses need"),
        ("zones:\n", f"zones:\n  {'a.' * 115}org: {{nameservers: {{a.net.: []}}}}\n", "too long"),
    ],
    ids=lambda value: value[:20],
)
def test_what_witnesses_cant_work_with_is_an_error(tmp_path, old, new, message):
    [problem] = problems(tmp_path, {"gslb.yaml": LISTED.replace(old, new)}, **KEY)
    assert message in problem.message


def test_the_most_edges_are_accepted(tmp_path):
    assert not problems(tmp_path, {"gslb.yaml": LISTED.replace(EDGES, edges(EDGES_MAX))}, **KEY)


def test_witnesses_need_the_cluster_key(tmp_path):
    [problem] = problems(tmp_path, {"gslb.yaml": LISTED})
    assert "secrets.cluster" in problem.message
