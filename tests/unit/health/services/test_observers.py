"""Each check has five observers, whom all nodes choose alike."""

from collections import Counter

from gslb.health.services.service_view import OBSERVERS, choose

EDGES = {f"edge-{number}": f"edge-{number}" for number in range(30)}
CHECKS = [f"service-{number}.example.com" for number in range(300)]
REGIONS = {f"region-{number}": () for number in range(24)}


def chosen(observers):
    return {
        (check, region): nodes
        for check in CHECKS
        for region, nodes in choose(check, REGIONS, observers).items()
    }


def test_the_work_is_shared_evenly_and_does_not_grow_with_the_observers():
    work = Counter(node for nodes in chosen(EDGES).values() for node in nodes)
    assert sum(work.values()) == 24 * 300 * OBSERVERS == 36_000  # instead of 216,000
    assert work.keys() == EDGES.keys()
    assert max(work.values()) < 1.5 * 36_000 / 30


def test_an_observer_that_leaves_changes_only_its_own_checks():
    before = chosen(EDGES)
    after = chosen({node: node for node in EDGES if node != "edge-7"})
    for pair, nodes in before.items():
        assert set(after[pair]) >= {*nodes} - {"edge-7"}
        assert len(after[pair]) == OBSERVERS
    assert choose("www", {"eu": ()}, EDGES) == choose(
        "www", {"eu": ()}, dict(reversed(EDGES.items()))
    )


def test_the_regions_that_probe_a_region_check_its_services_together_with_two_edges():
    observers = EDGES | {f"{name}/1": name for name in "abcdefg"}
    nodes = set(choose("www", {"a": {"b", "d", "f"}}, observers)["a"])
    assert nodes - EDGES.keys() == {"b/1", "d/1", "f/1"}
    assert len(nodes) == OBSERVERS


def test_few_observers_make_all_checks():
    assert set(choose("www", {"eu": ()}, {"edge-1": "edge-1", "edge-2": "edge-2"})["eu"]) == {
        "edge-1",
        "edge-2",
    }


def test_a_region_has_one_voice_and_does_not_check_itself():
    observers = {"eu/1": "eu", "eu/2": "eu", "us/1": "us", "edge-1": "edge-1"}
    chosen = choose("www", {"eu": ["us"], "us": ["eu"], "ap": ["eu", "us"]}, observers)
    assert set(chosen["eu"]) == {"us/1", "edge-1"}
    assert len(chosen["ap"]) == 3
    assert {"eu/1", "eu/2"} > {*chosen["us"]} - {"edge-1"}
