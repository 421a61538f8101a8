"""A cluster for the tests of this folder: two regions with a Redis server each, and two edges (hosts.py)."""

import re
from collections.abc import Iterator

import pytest

from tests.lab.chaos.hosts import BOTH_EU, BOTH_US, NEW_YORK, Hosts
from tests.support.clusters.sandbox import until
from tests.support.config.config_file import ConfigFile

REGIONS = ("eu-west", "us-east")


@pytest.fixture(scope="module")
def hosts(tmp_path_factory) -> Iterator[Hosts]:
    # drills measure how fast clients move
    hosts = Hosts(tmp_path_factory.mktemp("chaos"), REGIONS, timeout="2s")
    # Otherwise, clients would take a minute to return after each test.
    ConfigFile(hosts.folder / "regions/gslb.yaml").set_spillover("off")
    with hosts.network:
        hosts.start_all()
        until(lambda: hosts.answers() == BOTH_EU, 20, "the cluster is ready")
        until(lambda: hosts.answers(NEW_YORK) == BOTH_US, 20, "clients in New York go to us-east")

        def observers(edge: str) -> set[str]:
            return set(re.findall(r"view of [\w-]+", hosts.status(edge)))

        until(
            lambda: all(len(observers(edge)) >= 3 for edge in ("edge-1", "edge-2")),
            15,
            "both edges see all views",
        )
        yield hosts


@pytest.fixture(autouse=True)
def healed(hosts) -> Iterator[None]:
    """Repairs the cluster after each test."""
    yield
    hosts.heal()
    for name in REGIONS:
        for kind, start in (
            (f"redis-{name}", hosts.redis),
            (f"backend-{name}", hosts.backend),
            (name, hosts.node),
        ):
            if kind not in hosts.running:
                start(name)
    for edge in ("edge-1", "edge-2"):
        if edge not in hosts.running:
            hosts.node(edge)
    until(
        lambda: (
            hosts.answers() == BOTH_EU
            and all(
                len(re.findall(r'"reason": "(\d) of \1 observers see it up"', hosts.status(edge)))
                == 2
                for edge in ("edge-1", "edge-2")
            )
        ),
        40,
        "the cluster is repaired, and all observers see it up",
    )
