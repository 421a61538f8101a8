"""In an incident, the headline, the tables, the map, `explain` and the alert agree with the clients."""

import contextlib
import http.client
import json
import re
import time
from functools import partial
from urllib.parse import urlsplit

import pytest

from gslb.cli.status_screen import REGION_HEADER
from gslb.model.problems import Subject
from tests.simulation.cluster import address, admin_url
from tests.simulation.crowds import PATIENCE_S, Crowd, locate_crowds, start_crowds
from tests.simulation.helpers import FROZEN_FAILOVER_S, configure, during_commands, start
from tests.simulation.outcomes import between, error_rate, moved_share
from tests.simulation.processes import clock
from tests.simulation.programs import (
    BROKEN_PATH,
    HTTP_PORT,
    TOKEN,
    FiniteServer,
    ServerWithDatabase,
)
from tests.simulation.trace import NEAREST

IRISH_CLIENT = "11.0.1.7"
IN_VIRGINIA = Subject(service=NEAREST, region="virginia")
REPORTED_S = 20  # a report covers 10 s, and is up to 10 s old
# The screens and the test sample different seconds of random arrivals.
roughly = partial(pytest.approx, abs=0.12)


def with_clients(new_cluster, spillover="outage", write_share=0.0):
    cluster = new_cluster(servers_per_region=1)
    configure(cluster, spillover=spillover)
    locate_crowds(cluster)
    for name in cluster.topology.servers:  # their faults leave the health checks alone
        cluster.servers[name] = cluster.add(name, partial(FiniteServer, workers=100))
    start(cluster)
    start_crowds(
        cluster,
        Crowd("dublin", 12, from_s=0, networks=36, write_share=write_share),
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
    lines = cluster.gslb("status").stdout.partition("Regions (all services")[2].splitlines()
    columns = [heading.replace("\n", " ") for heading in REGION_HEADER]
    rows = (re.split(r" {2,}", line.strip()) for line in lines)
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


@pytest.mark.long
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
    assert (row["state"], row["servers"], row["errors seen by clients"]) == ("up", "1/1", "0 %")
    assert "sent to dublin, and is served there" in explanation(cluster)
    assert_table_and_map_are_true(cluster)
    assert [state for _, state in events(cluster)] == ["down", "up", "returning", "restored"]


@pytest.mark.parametrize(
    ("spillover", "fault", "wait_s"),
    [("always", {"delay_s": 3}, 45), ("outage", {"status": 500}, 115)],
    ids=["slow and forwarded", "failing and moved by DNS"],
)
@pytest.mark.long
def test_a_region_with_spillover(new_cluster, spillover, fault, wait_s):
    cluster = with_clients(new_cluster, spillover)
    vars(cluster.servers["dublin-web-1"]).update(fault)
    headlines = []

    def notifications():
        headlines.append(cluster.status().impact.text)
        return cluster.trace.notifications

    [alert] = cluster.until(notifications, within_s=60, poll_s=0.5)
    assert alert.clients in headlines[-2:]  # a newer report may have arrived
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


@pytest.mark.long
def test_the_error_rate_follows_a_fault_and_its_repair(new_cluster):
    cluster = with_clients(new_cluster, "off")
    cluster.servers["dublin-web-1"].error_share = 0.3
    cluster.wait(REPORTED_S + 2)
    in_headline = fractions(cluster.status().impact.text)
    assert (
        in_headline
        == fractions(table(cluster)["dublin"]["errors seen by clients"])
        == roughly([0.3])
    )

    cluster.servers["dublin-web-1"].error_share = 0
    wait_after_last_failure(cluster, 15)
    assert cluster.status().impact.text == f"{NEAREST} in dublin: requests no longer fail"


def error_rates(cluster, region):
    row = table(cluster)[region]
    return fractions(row["errors at the servers"] + row["errors seen by clients"])


@pytest.mark.long
def test_errors_that_retries_hide_show_only_at_the_servers(new_cluster):
    cluster = with_clients(new_cluster, "always")
    cluster.servers["dublin-web-1"].status = 500
    cluster.until(lambda: error_rates(cluster, "dublin") == [1, 0], within_s=40, poll_s=2)
    assert error_rates(cluster, "virginia") == [0, 0]


@pytest.mark.long
def test_all_screens_count_forwarded_requests_for_the_errors_seen_by_clients(new_cluster):
    cluster = with_clients(new_cluster, write_share=1.0)  # a GET that stays would be retried
    cluster.servers["dublin-web-1"].status = 500
    cluster.until(lambda: cluster.status().failing, within_s=10, poll_s=0.5)
    assert min(error_rates(cluster, "dublin")) > 0

    cluster.until(lambda: "served by virginia" in cluster.status().impact.text, within_s=40)
    cluster.wait(8)
    status = cluster.status()
    _, in_headline = fractions(status.impact.text)
    assert status.impact.text.endswith("errors seen by clients (last 10 s)")
    assert 0 < in_headline < 0.9
    assert error_rates(cluster, "dublin") == [1, in_headline]
    [service] = status.busiest_services
    assert service.regions["dublin"].error_rate == pytest.approx(in_headline, abs=0.01)
    assert service.error_rate == pytest.approx(status.totals.error_rate, abs=0.001)


@pytest.mark.long
def test_the_errors_of_a_scanner_fail_the_status_only_if_others_have_errors_too(new_cluster):
    cluster = with_clients(new_cluster)
    start_crowds(cluster, Crowd("dublin", 5, from_s=0, networks=2, paths=(BROKEN_PATH,)))
    cluster.wait(20)
    status = cluster.status()
    assert [(one.rule, one.level) for one in status.problems] == [("error_rate", "ticket")]
    assert cluster.gslb("status").exit_code == 0
    assert "a few networks" in status.impact.text

    cluster.servers["dublin-web-1"].error_share = 0.2
    cluster.until(lambda: cluster.status().impact.level == "page", within_s=15, poll_s=1)


# An application with a database


def with_database(new_cluster, wait_for_primary="50s"):
    """Dublin has the primary, edge-1 and a Redis. The servers reach the primary through gslb."""
    cluster = new_cluster(servers_per_region=1, edge_count=2, store_count=2)
    configure(cluster)
    locate_crowds(cluster)
    servers = [{"id": name, "host": address(name), "port": HTTP_PORT} for name in cluster.servers]
    health = {"type": "http", "path": "/primary", "expect": 200}
    for region in cluster.topology.regions:
        file = cluster.file(f"{region}.yaml")
        file.add("balancer/pools/db", {"role": "primary", "servers": servers, "health": health})
        listeners = [*file.get("balancer/listen"), {"address": "0.0.0.0:5433", "tcp": "db"}]
        file.update("balancer", listen=listeners, timeouts={"primary": wait_for_primary})
        application = partial(ServerWithDatabase, database=(address(f"{region}-a"), 5433))
        cluster.servers[f"{region}-web-1"] = cluster.add(f"{region}-web-1", application)
    set_primary(cluster, "dublin")
    start(cluster)
    start_crowds(cluster, Crowd("virginia", 5, from_s=0, networks=18))
    cluster.wait(12)
    return cluster


def set_primary(cluster, region):
    for server in cluster.servers.values():
        server.statuses["/primary"] = 200 if server.host.site == region else 503


def sent_pages(cluster):
    notifications = cluster.trace.notifications
    return [(one.status, one.rule, one.subject) for one in notifications if one.level == "page"]


def wait_after_last_failure(cluster, duration_s):
    """Call this when the fault is over. Requests that it has caught may still fail."""
    cluster.wait(PATIENCE_S)
    last_s = max(one.at_s + one.duration_s for one in cluster.trace.requests if one.has_failed)
    assert clock.elapsed_s <= last_s + duration_s
    cluster.wait(last_s + duration_s - clock.elapsed_s)


@pytest.mark.parametrize(
    ("wait_for_primary", "effect"),
    [("50s", "requests wait for a primary"), ("0s", "100 % errors seen by clients (last 10 s)")],
)
@pytest.mark.long
def test_the_loss_of_the_primary_site_is_one_problem(new_cluster, wait_for_primary, effect):
    cluster = with_database(new_cluster, wait_for_primary)
    loss = "dublin is down, together with edge-1. Its clients now go to virginia"
    with cluster.power_off("dublin"):
        cluster.wait(30)
        status = cluster.status("edge-2")
        assert (status.impact.subject, status.impact.cause) == (IN_VIRGINIA, loss)
        assert effect in status.impact.text
        assert {row.service for row in status.failing} <= {NEAREST}
        assert cluster.gslb("status", on="edge-2").stdout.splitlines()[1] == f"{loss}."
        assert sent_pages(cluster) == [("firing", "region_down", "dublin")]
        assert cluster.problems("edge-2") == {("region_down", "dublin")}

        set_primary(cluster, "virginia")
        wait_after_last_failure(cluster, 15)
        status = cluster.status("edge-2")
        assert (status.impact.subject, status.impact.text) == (Subject(region="dublin"), loss)
        assert [region.served for region in status.regions] == [None, 1.0]
        assert cluster.problems("edge-2") == {("region_down", "dublin")}
    cluster.until(lambda: sent_pages(cluster)[1:], within_s=60)
    assert sent_pages(cluster)[1:] == [("resolved", "region_down", "dublin")]


@pytest.mark.long
def test_a_database_that_does_not_fail_over_pages_again(new_cluster):
    cluster = with_database(new_cluster)
    with cluster.power_off("dublin"):
        cluster.wait(80)
        assert ("firing", "no_leader", "virginia/db") in sent_pages(cluster)
        assert "100 % errors seen by clients (last 10 s)" in cluster.status("edge-2").impact.text


@pytest.mark.long
def test_a_silenced_loss_of_a_site_does_not_delay_the_page_for_errors_elsewhere(new_cluster):
    cluster = with_database(new_cluster, wait_for_primary="0s")
    cluster.output("alerts", "silence", "region_down", on="edge-2")
    with cluster.power_off("dublin"):
        cluster.wait(35)
        assert sorted(sent_pages(cluster)) == [
            ("firing", "error_rate", f"virginia/{pool}") for pool in ("db", "web")
        ]


@pytest.mark.long
def test_a_switchover_shows_its_errors_and_their_end_without_a_page(new_cluster):
    cluster = with_database(new_cluster, wait_for_primary="0s")
    set_primary(cluster, None)
    cluster.wait(5)
    set_primary(cluster, "virginia")
    cluster.until(lambda: cluster.status().impact.subject == IN_VIRGINIA, within_s=7, poll_s=1)
    wait_after_last_failure(cluster, 15)
    assert cluster.status().impact.text == f"{NEAREST} in virginia: requests no longer fail"
    wait_after_last_failure(cluster, 60)
    assert cluster.status().ok
    assert sent_pages(cluster) == []


@pytest.mark.long
def test_the_requests_that_a_pause_parks_are_shown_without_a_page(new_cluster):
    cluster = with_database(new_cluster)
    impacts = []

    def switch_over():
        set_primary(cluster, None)
        cluster.wait(12)
        impacts.append(cluster.status().impact)
        set_primary(cluster, "virginia")

    during_commands(switch_over)
    cluster.gslb("pause", NEAREST, "--", "true")
    assert impacts[0].subject == IN_VIRGINIA
    assert impacts[0].text.endswith("requests wait for a pause to end")
    wait_after_last_failure(cluster, 15)
    assert cluster.status().ok
    assert sent_pages(cluster) == []


@pytest.mark.long
def test_an_overload_is_the_cause_of_the_errors_until_they_end(new_cluster):
    cluster = new_cluster(servers_per_region=1)
    configure(cluster, spillover="off")
    locate_crowds(cluster)
    cluster.add("dublin-web-1", partial(FiniteServer, workers=1))
    file = cluster.file("dublin.yaml")
    [server] = file.get("balancer/pools/web/servers")
    file.update("balancer/pools/web", servers=[server | {"max_connections": 1}])
    start(cluster)
    start_crowds(cluster, Crowd("dublin", 2, from_s=0), Crowd("dublin", 12, from_s=20, until_s=75))
    cluster.wait(75 - clock.elapsed_s)
    impact = cluster.status().impact
    assert (impact.level, impact.subject) == ("page", Subject(service=NEAREST, region="dublin"))
    assert impact.cause == "Pool web is overloaded at dublin/a"
    assert sent_pages(cluster) == [("firing", "pool_overloaded", "dublin/web")]

    wait_after_last_failure(cluster, 15)
    assert cluster.status().impact.level != "page"
    wait_after_last_failure(cluster, 60)
    assert sent_pages(cluster)[1:] == [("resolved", "pool_overloaded", "dublin/web")]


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


def assert_one_level_and_start(cluster, page):
    """The dashboard shows the documents of the status and of the history."""
    [shown] = [each for each in cluster.status().problems if each.rule == page.rule]
    [alert] = [each for each in cluster.api("/alerts")["alerts"] if each["rule"] == page.rule]
    *_, past = [each for each in cluster.api("/history")["problems"] if each["rule"] == page.rule]
    assert shown.level == alert["level"] == past["level"] == page.level
    starts = [shown.since_unix_s, time.time() - alert["duration_s"], past["from_unix_s"]]
    assert starts == pytest.approx([page.started_unix_s] * 3, abs=1)


@pytest.mark.long
def test_a_paused_machine_is_only_history(new_cluster):
    cluster = with_clients(new_cluster)
    assert cluster.api("/history")["problems"] == []
    cluster.freeze("dublin", "dublin-web-1")
    cluster.wait(FROZEN_FAILOVER_S)
    cluster.thaw("dublin", "dublin-web-1")
    assert cluster.status().impact.subject == Subject(region="dublin")
    cluster.wait(15)
    assert cluster.status().impact.text == "No client impact"
    cluster.wait(25)
    assert cluster.trace.notifications == []
    [past] = cluster.api("/history")["problems"]
    assert past["to_unix_s"] - past["from_unix_s"] < 10
    summary = cluster.output("history").partition("\n\n")[0]
    assert "region dublin is down" in summary


@pytest.mark.long
def test_a_spillover_is_one_incident_with_its_steps(new_cluster):
    cluster = with_clients(new_cluster)
    cluster.wait(10)
    began = f"{time.time():.0f}"
    cluster.servers["dublin-web-1"].status = 500
    cluster.wait(100)
    history = cluster.output("history", "--from", began)
    incidents, _, other_events = history.partition("Incidents:\n")[2].partition("\n\n")
    [entry] = re.findall(r"^  \d.*", incidents, re.MULTILINE)
    assert "to now    page    dublin fails requests" in entry
    assert re.search(r"(?s)page: pool web.*spillover trial.*spill over.*DNS sends", incidents)
    assert not re.search(r"ended at .*: dublin fails", incidents)  # the errors of clients may end
    assert other_events == ""


@pytest.mark.long
def test_the_title_of_an_incident_does_not_keep_why_clients_stayed_at_first(new_cluster):
    cluster = with_clients(new_cluster, "off")
    cluster.servers["dublin-web-1"].status = 500

    def title(since):
        [incident] = cluster.api("/events", grouped="yes", **{"from": since})["incidents"]
        return incident["text"]

    cluster.wait(25)
    assert "clients stay in dublin" in title("1s")  # this range has no step that says why
    cluster.output("drain", "dublin")
    cluster.wait(30)
    assert "clients stay" not in title("40s") + title("1h")
    assert "clients stay in dublin" in cluster.output("history")  # in the first step


@pytest.mark.parametrize("kill_after_s", [0.1, 0.6])
def test_no_dashboard_gets_a_region_that_is_down_without_its_problem(new_cluster, kill_after_s):
    cluster = new_cluster(servers_per_region=1)
    start(cluster)
    with cluster.on("edge-1") as node:
        connection = http.client.HTTPConnection(urlsplit(admin_url(node)).netloc, timeout=10)
        connection.request("GET", "/v1/stream", headers={"Authorization": f"Bearer {TOKEN}"})
    with contextlib.closing(connection), connection.getresponse() as stream:
        cluster.wait(kill_after_s)
        cluster.kill("dublin")
        views = (json.loads(line[6:]) for line in stream if line.startswith(b"data: {"))
        view = next(one for one in views if "down" in {row["state"] for row in one["regions"]})
    assert view["impact"]["text"].startswith("dublin is down")
    assert view["problems"][0]["rule"] == "region_down"


@pytest.mark.long
def test_a_ticket_that_becomes_a_page_ends_only_with_the_page(new_cluster):
    cluster = with_clients(new_cluster, "off")
    scanner = Crowd("dublin", 5, from_s=0, until_s=60, networks=2, paths=(BROKEN_PATH,))
    start_crowds(cluster, scanner)
    cluster.wait(20)
    cluster.servers["dublin-web-1"].error_share = 0.3
    cluster.wait(50)
    history = cluster.output("history")
    assert re.findall(r"^  \S+ to (\S+) +(\w+)", history, re.MULTILINE) == [("now", "page")]
    assert re.search(r"(?s)ticket: pool web.*page: pool web", history)
    assert "it has not ended yet" in history
    assert history.count("ended") == 1  # no step says so

    cluster.servers["dublin-web-1"].error_share = 0
    cluster.wait(50)
    [incident] = cluster.api("/history", grouped="yes")["incidents"]
    assert incident["to_unix_s"] is not None
    assert [step["state"] for step in incident["steps"]].count("ended") == 1


@pytest.mark.long
def test_a_drain_that_does_not_help(new_cluster):
    cluster = new_cluster(servers_per_region=1)
    configure(cluster, spillover="off")
    cluster.file("dublin.yaml").update("balancer", region_failover="refuse")
    locate_crowds(cluster)
    server = cluster.add("dublin-web-1", partial(FiniteServer, workers=100))
    cluster.servers["dublin-web-1"] = server
    start(cluster)
    start_crowds(cluster, Crowd("dublin", 5, from_s=0, networks=15, ignores_ttl=True))
    server.error_share = 0.35
    [page] = cluster.until(lambda: cluster.trace.notifications, within_s=45)
    assert sent_pages(cluster) == [("firing", "error_rate", "dublin/web")]

    cluster.output("drain", "dublin")
    cluster.wait(50)
    assert error_rate(between(cluster.trace.requests, clock.elapsed_s - 50)) == roughly(0.35)
    assert cluster.trace.notifications == [page]
    assert_one_level_and_start(cluster, page)

    assert cluster.status().impact.subject == Subject(service=NEAREST, region="dublin")

    server.error_share = 0
    wait_after_last_failure(cluster, 15)
    assert cluster.status().impact.text.endswith("requests no longer fail")
    wait_after_last_failure(cluster, 60)
    [_, end] = cluster.trace.notifications
    assert (end.status, end.started_unix_s) == ("resolved", page.started_unix_s)
