"""The policy `leader`, configured as in docs/howto/leader.md, with two members that answer like Patroni."""

import re
from functools import partial
from pathlib import Path

import pytest

from gslb.tools.demo.clients import NoAnswer
from tests.simulation.applications import VirtualHosts
from tests.simulation.config_edits import remove_redis
from tests.simulation.helpers import (
    FAILOVER_S,
    STARTUP_S,
    alert_at_once,
    configure,
    node_report,
    node_status,
    query,
    region_status,
    skip_time,
    start,
)
from tests.support.config_file import parse

GUIDE = Path(__file__).parents[2] / "docs/howto/leader.md"
DATABASE = "db.example.com"
ADDRESSES = {"dublin": "192.0.2.21", "virginia": "198.51.100.21"}
PATRONI_PORT = 8008


@pytest.fixture
def cluster(new_cluster):
    """A cluster without Redis, in which no member is the primary yet."""
    cluster = new_cluster(servers_per_region=1)
    configure(cluster)
    remove_redis(cluster)
    example = re.search(r"```yaml\n(services:\n.*?)```", GUIDE.read_text(), re.DOTALL)[1]
    example = example.replace("eu-west", "dublin").replace("us-east", "virginia")
    cluster.file("gslb.yaml").update("services", **parse(example)["services"])
    alert_at_once(cluster, "no_leader", "several_leaders")
    for region, address in ADDRESSES.items():
        cluster.add(f"{region}-db", partial(VirtualHosts, port=PATRONI_PORT), address)
    set_primaries(cluster)
    start(cluster)
    return cluster


def set_primaries(cluster, *regions):
    for region in ADDRESSES:
        cluster.programs[f"{region}-db"].statuses[DATABASE] = 200 if region in regions else 503


def answer():
    [address], _, _ = query(DATABASE)
    return next(region for region in ADDRESSES if ADDRESSES[region] == address)


def promote(cluster, region):
    set_primaries(cluster, region)
    cluster.until(lambda: answer() == region, FAILOVER_S)


def assert_answer_stays(cluster, region, duration_s):
    for _ in range(4 * duration_s):
        assert answer() == region
        cluster.wait(0.25)


def passing_regions(cluster):
    return node_status(cluster)["leaders"][DATABASE]["passing"]


def leader_at(cluster, node):
    return node_status(cluster, node)["leaders"][DATABASE]["region"]


def is_firing(cluster, rule):
    return (
        cluster.metric(f'gslb_alert_firing{{level="page",rule="{rule}",subject="{DATABASE}"}}') == 1
    )


def test_the_name_follows_the_primary_and_stays_with_the_last_one(cluster):
    with pytest.raises(NoAnswer, match="SERVFAIL"):
        answer()
    promote(cluster, "virginia")
    assert not node_status(cluster)["services"]  # it is normal that a replica fails the check
    assert "virginia is the leader" in node_report(cluster)

    cluster.wait(STARTUP_S)
    set_primaries(cluster)
    assert_answer_stays(cluster, "virginia", 4)
    assert passing_regions(cluster) == []
    assert is_firing(cluster, "no_leader")
    promote(cluster, "dublin")


def test_the_leader_cannot_be_drained_and_is_used_even_if_its_region_is_down(cluster):
    promote(cluster, "virginia")
    cluster.until(lambda: leader_at(cluster, "virginia") == "virginia", FAILOVER_S)
    refusal = cluster.output("drain", "virginia", on="virginia", exit_code=2)
    assert f"virginia is the leader of {DATABASE}" in refusal

    cluster.kill("virginia", "virginia-web-1")
    assert_answer_stays(cluster, "virginia", 4)
    assert region_status(cluster, "virginia")["state"] == "down"
    assert f"virginia is the leader of {DATABASE}" in cluster.output(
        "drain", "virginia", exit_code=2
    )
    assert not node_status(cluster)["overrides"]


def test_with_two_primaries_the_answer_survives_a_restart_until_the_operator_decides(cluster):
    promote(cluster, "virginia")
    promote(cluster, "dublin")
    cluster.wait(STARTUP_S)
    set_primaries(cluster, "dublin", "virginia")
    assert_answer_stays(cluster, "dublin", 4)
    assert is_firing(cluster, "several_leaders")

    cluster.kill("edge-1")
    cluster.start("edge-1")
    assert cluster.until(answer, within_s=2) == "dublin"
    assert_answer_stays(cluster, "dublin", 3)
    assert passing_regions(cluster) == ["dublin", "virginia"]

    cluster.output("override", "force", "down", f"{DATABASE}@dublin")
    assert answer() == "virginia"


@pytest.mark.parametrize("was_off", [True, False], ids=["off", "paused"])
def test_after_three_years_an_edge_has_its_leader_overrides_and_last_answers(cluster, was_off):
    promote(cluster, "virginia")
    cluster.output("override", "weight", "virginia", "50%")
    cluster.kill("dublin")
    cluster.until(lambda: cluster.resolve() == ["virginia"], FAILOVER_S)
    cluster.wait(STARTUP_S)

    # The edge finds nobody whom it could ask, and only its memory keeps clients from Dublin.
    cluster.kill("virginia", "dublin-db", "virginia-db", *(["edge-1"] if was_off else []))
    skip_time(cluster, 3 * 365 * 86_400)
    if was_off:
        cluster.start("edge-1")
        cluster.until(cluster.resolve, within_s=5)
    assert_answer_stays(cluster, "virginia", 6)
    assert cluster.resolve() == ["virginia"]
    assert [override.action for override in cluster.status().overrides] == ["weight:50"]
