"""`gslb report` agrees with what the clients have counted, and outlives nodes."""

import contextlib
import csv
import json

import pytest

from tests.simulation.crowds import Crowd, locate_crowds, start_crowds
from tests.simulation.earlier_sums import store_earlier_sums
from tests.simulation.processes import UNIX_TIME_AT_START_S, clock
from tests.simulation.programs import HTTP_PORT
from tests.simulation.trace import NEAREST
from tests.support.repo.features import example

PERIOD = "--from", "1h"
FRONT_DOOR = {"listen": [f"0.0.0.0:{HTTP_PORT}"], "mode": "proxy"}


def report_of(cluster, *options, on="edge-1"):
    return json.loads(cluster.output("report", *(options or PERIOD), "--json", on=on))


def start(cluster, rate, until_s, **options):
    locate_crowds(cluster)
    cluster.start()
    cluster.wait_ready()
    crowds = (
        Crowd(home, rate, 10, until_s, networks=20, is_periodic=True, **options)
        for home in ("dublin", "virginia")
    )
    start_crowds(cluster, *crowds)


def wait_until(cluster, at_s):
    cluster.wait(at_s - clock.elapsed_s)


def results(cluster):
    """Return how many requests have got a response, and how many have not."""
    answered = sum(request.result.isdigit() for request in cluster.trace.requests)
    return answered, len(cluster.trace.requests) - answered


def test_the_report_estimates_the_clients_that_a_killed_region_has_lost(new_cluster):
    cluster = new_cluster(edge_count=1, servers_per_region=1)
    cluster.file("gslb.yaml").update(f"services/{NEAREST}", objective="99.99%")
    start(cluster, 4, 110)
    wait_until(cluster, 74)
    cluster.kill("dublin")
    cluster.wait(25)
    cluster.start("dublin")
    wait_until(cluster, 125)

    report = report_of(cluster)
    answered, lost = results(cluster)
    total = report["total"]
    assert lost > 10
    assert total["estimated_missing"] == pytest.approx(lost, abs=6)
    # Dublin has taken the sums of its last seconds with it, and the report says so.
    assert answered - 10 * 4 <= total["requests"] <= answered
    assert report["gaps"][-1]["regions"] == ["dublin"]
    assert (total["failed"], total["availability"]) == (0, 1)
    (outage,) = report["outages"]
    assert outage["to_unix_s"] - outage["from_unix_s"] == pytest.approx(25, abs=4)
    assert [one["estimated_missing"] for one in report["incidents"]] == [total["estimated_missing"]]
    text = cluster.output("report", *PERIOD)
    assert f"{NEAREST}: objective 99.99 %, missed" in text
    assert "dublin: an estimated" in text


def test_the_report_counts_each_request_once_across_forwarding_and_restarts(new_cluster):
    cluster = new_cluster(edge_count=2, servers_per_region=1)
    start(cluster, 2, 40, ignores_ttl=True, patience_s=3.2)
    wait_until(cluster, 20)
    cluster.kill("dublin-web-1")  # so that Dublin forwards its requests
    wait_until(cluster, 45)
    requests = cluster.trace.requests
    assert sum(one.by_dns == "dublin" and one.served_by == "virginia" for one in requests) > 10
    assert any(one.result == "timeout" for one in requests)
    for node in ("virginia", "edge-1"):
        cluster.stop(node)
        cluster.start(node)
    cluster.wait(25)

    for edge in ("edge-1", "edge-2"):
        rows = csv.DictReader(cluster.output("report", *PERIOD, "--csv", on=edge).splitlines())
        own = {row["region"]: row for row in rows if row["service"] == NEAREST}
        assert int(own[""]["requests"]) == len(requests)
        assert int(own[""]["failed"]) == sum(one.result != "200" for one in requests)
        assert int(own["dublin"]["requests"]) == sum(one.by_dns == "dublin" for one in requests)


def test_a_new_edge_copies_the_sums_of_earlier_days_from_another(new_cluster):
    cluster = new_cluster(edge_count=2, servers_per_region=1)
    for days in (2, 300):
        store_earlier_sums(cluster, "edge-1", days_ago=days)
    cluster.start()
    cluster.wait(40)
    cluster.kill("edge-1")

    total = report_of(cluster, "--from", "365d", on="edge-2")["total"]
    assert (total["requests"], total["failed"], total["estimated_missing"]) == (180, 6, 14)


def test_the_report_lists_drills_and_refuses_mistakes(new_cluster):
    cluster = new_cluster(edge_count=1, servers_per_region=1)
    cluster.start()
    cluster.wait_ready()
    verdict = {"region": "dublin", "verdict": "passed", "reason": "fine", "recovery_s": 12.3}
    cluster.api("/drill-verdicts", method="POST", body=verdict)
    cluster.wait(6)
    assert [one["recovery_s"] for one in report_of(cluster)["drills"]] == [12.3]
    text = cluster.output(*example("Availability reports").split()[1:])
    assert "recovery in 12 s" in text
    assert "the availability is unknown" in text
    assert "nope" in cluster.gslb("report", "--service", "nope").output
    assert "write it as 2027-01" in cluster.gslb("report", "--month", "2027-13").output


def is_without_data(report, region, at_s):
    unix_s = UNIX_TIME_AT_START_S + at_s
    return any(
        gap["from_unix_s"] <= unix_s <= gap["to_unix_s"] and gap["regions"] in ([], [region])
        for gap in report["gaps"]
    )


def assert_accounts_for_losses(cluster, region="dublin"):
    """Each lost request must be in the figures, or in a period without data."""
    report = report_of(cluster)
    lost = [one for one in cluster.trace.requests if one.result != "200"]
    with_data = [one for one in lost if not is_without_data(report, region, one.at_s)]
    told = report["total"]["failed"] + report["total"]["estimated_missing"]
    assert len(lost) > 5
    assert told >= 0.8 * len(with_data)


def test_an_outage_in_which_the_edge_restarts_is_not_reported_as_available(new_cluster):
    cluster = new_cluster(edge_count=1, servers_per_region=1)
    start(cluster, 2, 70, ignores_ttl=True, patience_s=2)
    wait_until(cluster, 35)
    with cluster.firewall("dublin"):  # so its node goes on counting
        cluster.wait(10)
        cluster.kill("edge-1")
        cluster.start("edge-1")
        wait_until(cluster, 85)
        assert_accounts_for_losses(cluster)


@pytest.mark.parametrize(
    ("nodes", "killed"),
    [
        pytest.param(1, ("dublin", "redis"), id="a region with Redis"),
        pytest.param(2, ("dublin-a",), id="one of two nodes"),
    ],
)
def test_the_requests_that_a_crash_loses_are_not_reported_as_available(new_cluster, nodes, killed):
    cluster = new_cluster(edge_count=1, servers_per_region=1, nodes_per_region=nodes)
    start(cluster, 4, 50, patience_s=2)
    wait_until(cluster, 34)
    with contextlib.ExitStack() as stack:
        for name in killed:
            stack.enter_context(cluster.partition(name))
        cluster.kill(*killed)
        wait_until(cluster, 65)
        assert_accounts_for_losses(cluster)


def test_the_errors_of_a_front_door_are_measured_and_not_estimated_again(new_cluster):
    cluster = new_cluster(edge_count=1, servers_per_region=1)
    cluster.file("gslb.yaml").set("edge/frontdoor", FRONT_DOOR)
    cluster.file("gslb.yaml").add("secrets", {"cookie": {"env": "COOKIE_KEY"}})
    for node in cluster.nodes.values():
        node.environment["COOKIE_KEY"] = "0123456789abcdef" * 4
    start(cluster, 2, 70, front_door="edge-1")
    wait_until(cluster, 31)
    cluster.kill("dublin", "virginia")
    wait_until(cluster, 60)
    cluster.start("dublin", "virginia")
    wait_until(cluster, 85)

    report = report_of(cluster)
    errors = sum(one.result != "200" for one in cluster.trace.requests)
    assert errors > 100
    assert report["total"]["requests"] == pytest.approx(len(cluster.trace.requests), abs=10)
    assert report["outages"][0]["is_complete"]
    assert {row["region"]: row["failed"] for row in report["regions"]}["front doors"] == errors
    assert report["total"]["estimated_missing"] < errors / 10


def test_a_front_door_without_a_shared_key_counts_what_it_forwards_once(new_cluster):
    cluster = new_cluster(edge_count=1, servers_per_region=1)
    cluster.file("gslb.yaml").set("edge/frontdoor", FRONT_DOOR)
    start(cluster, 2, 35, front_door="edge-1")
    wait_until(cluster, 25)
    cluster.kill("dublin", "virginia")
    wait_until(cluster, 55)

    total = report_of(cluster)["total"]
    errors = sum(one.result != "200" for one in cluster.trace.requests)
    assert 0 < errors < len(cluster.trace.requests)
    assert (total["requests"], total["failed"]) == (len(cluster.trace.requests), errors)


def test_maintenance_has_its_own_line_and_spends_no_error_budget(new_cluster):
    cluster = new_cluster(edge_count=1, servers_per_region=1)
    cluster.file("gslb.yaml").update(f"services/{NEAREST}", objective="99.99%")
    start(cluster, 2, 35)
    wait_until(cluster, 20)
    cluster.output("maintenance", NEAREST, "--for", "1h")
    wait_until(cluster, 55)

    results = [one.result for one in cluster.trace.requests]
    total = report_of(cluster)["total"]
    assert results.count("503") > 20
    # Workers report once a second, and leave out a service that is in maintenance by then.
    assert results.count("200") - 4 <= total["requests"] <= results.count("200")
    assert total["failed"] == 0
    assert total["maintenance"] == results.count("503")
    text = cluster.output("report", *PERIOD)
    assert "met, 100 % of the budget left" in text
    assert f"{NEAREST}: {total['maintenance']} requests" in text
