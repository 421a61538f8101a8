"""In an incident, the headline, the tables, the map, `explain` and the alert agree with the clients."""

import re
from functools import partial

import pytest

from tests.simulation.crowds import Crowd, locate_crowds, start_crowds
from tests.simulation.helpers import configure, start
from tests.simulation.outcomes import between, error_rate, moved_share
from tests.simulation.processes import clock
from tests.simulation.programs import FiniteServer
from tests.simulation.trace import NEAREST

IRISH_CLIENT = "11.0.1.7"
REPORTED_S = 20  # a report covers 10 s, and is up to 10 s old
# The screens and the test sample different seconds of random arrivals.
roughly = partial(pytest.approx, abs=0.12)


@pytest.fixture(autouse=True)
def wide_terminal(monkeypatch):
    monkeypatch.setenv("COLUMNS", "200")


def with_clients(new_cluster, spillover="outage"):
    cluster = new_cluster(servers_per_region=1)
    configure(cluster, spillover=spillover)
    locate_crowds(cluster)
    for name in cluster.topology.servers:  # their faults leave the health checks alone
        cluster.servers[name] = cluster.add(name, partial(FiniteServer, workers=100))
    start(cluster)
    start_crowds(
        cluster,
        Crowd("dublin", 12, from_s=0, networks=36),
        Crowd("virginia", 3, from_s=0, networks=9),
    )
    cluster.wait(10)
    return cluster


def fractions(text):
    return [float(number) / 100 for number in re.findall(r"([\d.]+) ?%", text)]


def recent(cluster):
    return between(cluster.trace.requests, clock.elapsed_s - REPORTED_S)


def table(cluster):
    """Return the table of `gslb status`, by region and column."""
    lines = cluster.gslb("status").stdout.partition("Regions (all services)\n")[2].splitlines()
    columns, *rows = (re.split(r" {2,}", line.strip()) for line in lines)
    return {
        row[0]: dict(zip(columns, row, strict=True)) for row in rows if len(row) == len(columns)
    }


def explanation(cluster):
    return " ".join(cluster.output("explain", NEAREST, "--client", IRISH_CLIENT).split())


def events(cluster):
    return [(event.kind, event.state) for event in reversed(cluster.status().events)]


def assert_table_and_map_are_true(cluster):
    requests = recent(cluster)
    by_dns = sum(each.by_dns == "virginia" for each in requests) / len(requests)
    served = sum(each.served_by == "virginia" for each in requests) / len(requests)
    row = table(cluster)["virginia"]
    assert fractions(row["sent by DNS"] + row["served"]) == roughly([by_dns, served])

    locations = cluster.api("/clients", service=NEAREST)["locations"]
    on_map = sum(each["share"] * each["current"].get("virginia", 0) for each in locations)
    arrow = sum(each.fraction for each in cluster.status().forwarded if each.service == NEAREST)
    assert [on_map, on_map + (1 - on_map) * arrow] == roughly([by_dns, served])


def test_a_dead_region_and_its_recovery(new_cluster):
    cluster = with_clients(new_cluster)
    assert events(cluster) == []
    cluster.kill("dublin")
    cluster.wait(32)
    impact = cluster.status().impact
    assert impact.text == "dublin is down. Its clients now go to virginia"
    assert "error rate" not in " ".join(impact.unknown)
    assert [alert.clients for alert in cluster.trace.notifications] == [impact.text]
    assert table(cluster)["dublin"]["state"] == "down"
    assert "sent to virginia, and is served there: dublin is down" in explanation(cluster)
    assert_table_and_map_are_true(cluster)
    assert events(cluster) == [("region", "down")]

    cluster.start("dublin")
    cluster.wait(90)
    assert cluster.status().impact.text == "No client impact"
    row = table(cluster)["dublin"]
    assert (row["state"], row["servers"], row["errors"]) == ("up", "1/1", "0 %")
    assert "sent to dublin, and is served there" in explanation(cluster)
    assert_table_and_map_are_true(cluster)
    assert [state for _, state in events(cluster)] == ["down", "up", "returning", "restored"]


@pytest.mark.parametrize(
    ("spillover", "fault", "wait_s"),
    [("always", {"delay_s": 3}, 45), ("outage", {"status": 500}, 115)],
    ids=["slow and forwarded", "failing and moved by DNS"],
)
def test_a_region_with_spillover(new_cluster, spillover, fault, wait_s):
    cluster = with_clients(new_cluster, spillover)
    vars(cluster.servers["dublin-web-1"]).update(fault)
    [alert] = cluster.until(lambda: cluster.trace.notifications, within_s=60)
    assert alert.clients == cluster.status().impact.text
    cluster.wait(max(0, 10 + wait_s - clock.elapsed_s))

    status = cluster.status()
    irish = [each for each in recent(cluster) if each.home == "dublin"]
    moved, *failed = fractions(status.impact.text)
    assert moved > 0.9
    assert [moved, sum(failed)] == pytest.approx([moved_share(irish), error_rate(irish)], abs=0.04)
    assert f"of its requests for {NEAREST} to virginia" in cluster.gslb("status").stdout
    assert f"{status.impact.text}." in explanation(cluster)
    assert table(cluster)["dublin"]["state"] == "spillover"
    assert_table_and_map_are_true(cluster)
    assert [state for kind, state in events(cluster) if kind != "server"] == ["active"]
    assert "weight" in {event["kind"] for event in cluster.api("/history")["events"]}


def test_the_error_rate_follows_a_fault_and_its_repair(new_cluster):
    cluster = with_clients(new_cluster, "off")
    cluster.servers["dublin-web-1"].error_share = 0.3
    cluster.wait(REPORTED_S + 2)
    in_headline = fractions(cluster.status().impact.text)
    assert in_headline == fractions(table(cluster)["dublin"]["errors"]) == roughly([0.3])

    cluster.servers["dublin-web-1"].error_share = 0
    cluster.wait(REPORTED_S + 2)
    assert cluster.status().impact.text == "dublin/web has recovered within the last minute"


def test_the_status_says_what_fails_open(new_cluster):
    cluster = new_cluster(servers_per_region=1)
    configure(cluster)
    start(cluster)
    assert not cluster.status().notices
    for server in cluster.servers.values():
        server.statuses["/health"] = 500
    cluster.wait(20)
    assert cluster.get(cluster.resolve()[0]).status == 200
    screen = cluster.gslb("status").stdout
    assert f"Failing open: DNS answers for {NEAREST} with regions that are down" in screen
    assert "Failing open: the servers of dublin/web and virginia/web fail their checks" in screen
    assert table(cluster)["dublin"]["servers"] == "0/1"
