"""`gslb maintenance`: it excuses stopped servers, hides nothing else, and ends only when they are back."""

import asyncio
import re
import shlex
from pathlib import Path

from gslb.control.cluster.members import DISCOVERY_S
from gslb.control.overrides.component import OverrideControl
from gslb.control.overrides.maintenance.component import MaintenanceControl
from gslb.control.overrides.maintenance.models import SERVICES_MAX
from gslb.control.plans.component import Plans
from gslb.health.overrides.kinds import EXCEPTED_MAX
from tests.simulation.active_passive import DECIDED_S, configured
from tests.simulation.canaries import apply, edit_routes, prepare, visit
from tests.simulation.cluster import address, admin_url
from tests.simulation.crowds import Crowd
from tests.simulation.helpers import (
    STARTUP_S,
    alert_at_once,
    configure,
    keeps,
    run_json,
    start,
    use_other_balancer,
)
from tests.simulation.processes import clock
from tests.simulation.trace import NEAREST

GUIDE = (Path(__file__).parents[3] / "docs/howto/maintenance.md").read_text()
API = "api.example.com"
REGIONS = "dublin", "virginia"
CHECK = {"type": "http", "path": "/health"}
DOWN_S = 16  # a pool's last server is down by then, and so is its region


def settle(cluster):
    alert_at_once(cluster, "region_down", "servers_down", "service_down", "no_leader")
    start(cluster)
    cluster.wait(STARTUP_S)
    return cluster


def new_pair(new_cluster, **service):
    cluster = new_cluster(servers_per_region=1)
    configure(cluster, **service)
    return cluster


def without_alerts(cluster):
    """Start a cluster, without the wait after which its nodes raise all alerts."""
    start(cluster)
    cluster.wait(DISCOVERY_S)
    return cluster


def with_primary(new_cluster):
    return settle(configured(new_cluster, edge_count=1, store_count=1, service={"check": CHECK}))


def begin(cluster, duration="1h", *options):
    return " ".join(cluster.output("maintenance", NEAREST, "--for", duration, *options).split())


def refusal(cluster, *arguments):
    return " ".join(cluster.output("maintenance", *arguments, exit_code=2).split())


def shows_page(cluster, region="dublin", **options):
    return cluster.get(region, **options).headers.get("x-gslb-error") == "maintenance"


def pages(cluster):
    return {one.rule for one in cluster.trace.notifications if one.level == "page"}


def overrides(cluster):
    return [(one.action, one.target) for one in cluster.status().overrides]


def explained(cluster, client, path="/"):
    url = f"http://{NEAREST}{path}"
    request = run_json(cluster, "explain", url, "--client", client)["request"]
    return request["result"], request["status"]


def keeps_its_clients(cluster, for_s):
    keeps(cluster, lambda: cluster.resolve() == ["dublin"] and shows_page(cluster), for_s)


def test_the_commands_of_the_guide_start_list_and_end_a_maintenance(new_cluster):
    cluster = settle(new_pair(new_cluster))
    preview, begins, lists, ends = (
        shlex.split(line, comments=True) for line in re.findall(r"^gslb (.*)", GUIDE, re.MULTILINE)
    )
    assert "You may stop the servers of dublin/web, virginia/web" in cluster.output(*preview)
    assert not shows_page(cluster)

    assert "All nodes have confirmed" in cluster.output(*begins)
    for region in REGIONS:
        reply = cluster.get(region)
        assert reply.status == 503
        assert 1798 <= int(reply.headers["retry-after"]) <= 1801
    assert "except 10.0.7.0/24" in cluster.output(*lists)
    assert "get the maintenance page" in cluster.status().impact.text
    assert cluster.metric(f'gslb_maintenance_responses_total{{service="{NEAREST}"}}', "dublin") == 1
    assert "an override is active" in cluster.gslb("drill", "--live", "dublin").output

    assert explained(cluster, "10.0.8.1") == ("maintenance", 503)
    assert explained(cluster, "10.0.7.1") == ("forwarded", None)
    assert explained(cluster, "10.0.8.1", "/.well-known/acme-challenge/a") == ("forwarded", None)

    begin(cluster, "2h")
    assert "new schema" in cluster.output(*lists)

    cluster.output(*ends)
    assert [cluster.get(region).status for region in REGIONS] == [200, 200]
    past = run_json(cluster, "history")["overrides"]
    assert [(one["action"], one["reason"]) for one in past] == [("maintenance", "new schema")] * 2


def test_stopped_servers_begin_no_hold_and_prolong_the_maintenance(new_cluster):
    cluster = with_primary(new_cluster)
    begin(cluster, "35s")
    cluster.kill("dublin-web-1")
    keeps_its_clients(cluster, 32)
    assert pages(cluster) == set()
    assert "pool web has no server in dublin" in refusal(cluster, NEAREST, "--end")

    keeps_its_clients(cluster, 8)
    assert pages(cluster) == {"service_down"}
    assert ", overdue" in " ".join(cluster.gslb("status").output.split())
    assert cluster.get("virginia").headers["retry-after"] == "60"
    cluster.kill("dublin")  # as in `gslb restart`
    cluster.start("dublin")
    cluster.wait(2)
    keeps_its_clients(cluster, DECIDED_S)

    cluster.start("dublin-web-1")
    cluster.until(lambda: not overrides(cluster) and cluster.get("dublin").status == 200, 15)
    past, *_ = run_json(cluster, "history")["overrides"]
    assert past["to_unix_s"] - past["from_unix_s"] > 42
    cluster.kill("dublin-web-1")  # this is an outage again
    cluster.until(lambda: cluster.resolve() == ["virginia"], DOWN_S + DECIDED_S)
    assert cluster.get("virginia").status == 200


def test_a_region_that_dies_in_a_maintenance_is_held_and_pages(new_cluster):
    cluster = with_primary(new_cluster)
    begin(cluster, "30s")
    cluster.kill("dublin", "dublin-web-1")
    cluster.until(lambda: cluster.resolve() == ["virginia"], DECIDED_S)
    assert shows_page(cluster, "virginia")
    cluster.until(lambda: cluster.get("virginia").status == 200, 30, poll_s=1)
    assert pages(cluster) & {"region_down", "region_held"}


def test_without_redis_a_maintenance_lasts_until_the_servers_are_back(new_cluster):
    cluster = with_primary(new_cluster)
    begin(cluster, "15s")
    cluster.kill("redis", "dublin-web-1")
    keeps_its_clients(cluster, 15 + DECIDED_S)
    assert "no Redis connects" in refusal(cluster, NEAREST, "--for", "1h")

    with cluster.on("virginia") as node:
        url = admin_url(node)
    options = NEAREST, "--end", "--break-glass", "--node", url
    assert "not confirmed" in cluster.output("maintenance", *options, on="virginia", exit_code=1)
    assert not shows_page(cluster, "virginia")
    cluster.start("dublin-web-1")
    cluster.until(lambda: not overrides(cluster) and cluster.get("dublin").status == 200, 15)


def test_a_maintenance_waits_for_stopped_servers_until_their_region_is_drained(new_cluster):
    cluster = without_alerts(new_pair(new_cluster))
    begin(cluster, "8s")
    cluster.kill("dublin-web-1")
    # The last server of a pool stays up for some seconds, because it may be restarting.
    keeps_its_clients(cluster, 4)
    assert "pool web has no server in dublin" in refusal(cluster, NEAREST, "--end")
    keeps_its_clients(cluster, DOWN_S)

    cluster.output("drain", "dublin")
    cluster.until(lambda: cluster.get("dublin").status == 200, 3)
    assert overrides(cluster) == [("drain", "dublin")]


def test_a_maintenance_waits_for_the_main_pool_of_a_split_although_its_canary_runs(new_cluster):
    cluster = new_cluster(servers_per_region=2)
    configure(cluster)
    file = cluster.file("dublin.yaml")
    main, canary = file.get("balancer/pools/web/servers")
    file.set("balancer/pools/web/servers", [main])
    file.add("balancer/pools/canary", {"servers": [canary]})
    file.set("balancer/routes", [{"match": {}, "pools": {"web": 95, "canary": 5}}])
    without_alerts(cluster)
    begin(cluster)
    cluster.kill("dublin-web-1")
    cluster.wait(4)
    assert "pool web has no server in dublin" in refusal(cluster, NEAREST, "--end")

    cluster.start("dublin-web-1")
    cluster.kill("dublin-web-2")  # the main pool can take the canary's requests
    cluster.wait(8)
    cluster.output("maintenance", NEAREST, "--end")


def test_a_pool_that_another_service_shares_still_fails_over_and_pages(new_cluster):
    cluster = new_pair(new_cluster)
    cluster.file("gslb.yaml").update("services", **{API: {"regions": [*REGIONS]}})
    settle(cluster)
    assert f"Keep dublin/web, virginia/web running: also used by {API}" in begin(cluster)
    assert cluster.get("dublin", host=API).status == 200
    cluster.kill("dublin-web-1")
    cluster.until(lambda: cluster.resolve(API) == ["virginia"] and pages(cluster), DOWN_S + 10)

    output = cluster.output("maintenance", API, "--for", "1h", "--dry-run")
    assert "Already down: dublin" in output
    assert "You may stop" in output


def test_a_failing_check_is_excused_only_for_the_service_in_maintenance(new_cluster):
    cluster = new_pair(new_cluster, check=CHECK | {"path": "/ready"})
    other = {"regions": [*REGIONS], "check": CHECK | {"path": "/ready"}}
    cluster.file("gslb.yaml").update("services", **{API: other})
    without_alerts(cluster)
    begin(cluster, "8s")
    cluster.servers["dublin-web-1"].statuses["/ready"] = 500
    keeps_its_clients(cluster, 12)
    assert cluster.resolve(API) == ["virginia"]
    still_down = run_json(cluster, "maintenance")["services"][NEAREST]["still_down"]
    assert still_down == ["its check fails in dublin"]
    cluster.servers["dublin-web-1"].statuses["/ready"] = 200
    cluster.until(lambda: not shows_page(cluster), 6)


def test_a_service_with_a_leader_waits_only_for_that(new_cluster):
    cluster = new_pair(new_cluster, steering=["leader"], check=CHECK | {"path": "/primary"})
    cluster.servers["virginia-web-1"].statuses["/primary"] = 503
    settle(cluster)
    begin(cluster, "22s")
    cluster.kill(*cluster.servers)
    keeps_its_clients(cluster, 20)
    assert pages(cluster) == set()
    keeps_its_clients(cluster, 4)
    cluster.start("dublin-web-1")
    cluster.until(lambda: cluster.get("dublin").status == 200, 20)


def test_excepted_clients_with_errors_cause_no_spillover_and_undo_no_apply(new_cluster):
    cluster = prepare(new_cluster)
    visit(cluster, Crowd("dublin", 3, from_s=0))
    begin(cluster, "1h", "--except", "0.0.0.0/0")
    for name in cluster.topology.servers_of("dublin"):
        cluster.servers[name].status = 500
    edit_routes(cluster, {"response_headers": {"set": {"X-Release": "2"}}})
    apply(cluster, exit_code=0)
    cluster.wait(10)
    assert cluster.get("dublin").status == 500
    assert cluster.resolve() == ["dublin"]
    assert not {rule for rule, _ in cluster.problems()} & {"error_rate", "region_degraded"}
    assert pages(cluster) == set()


def test_what_cannot_show_a_page_is_refused_or_named(new_cluster):
    cluster = new_pair(new_cluster)
    use_other_balancer(cluster, "virginia")
    services = {
        API: {"regions": ["virginia"]},
        "mail.example.com": {"regions": ["dublin"], "tcp_pool": "mail"},
    }
    cluster.file("gslb.yaml").update("services", **services)
    file = cluster.file("dublin.yaml")
    file.add("balancer/pools/mail", {"servers": [{"host": address("dublin-web-1"), "port": 80}]})
    listener = {"address": "0.0.0.0:2525", "tcp": "mail"}
    file.update("balancer", listen=[*file.get("balancer/listen"), listener])
    without_alerts(cluster)

    for arguments, message in {
        (NEAREST, "mail.example.com", "--for", "1h"): "is a TCP service",
        (API, "--for", "1h"): "no region of api.example.com runs gslb's balancer",
        ("ww.example.com", "--for", "1h"): NEAREST,
        (NEAREST,): "either --for TIME or --end",
        (NEAREST, "--for", "soon"): "not a duration",
        (NEAREST, "--for", "1h", "--except", "office"): "office",
    }.items():
        assert message in refusal(cluster, *arguments)
    assert overrides(cluster) == []
    assert "warning: gslb's balancer doesn't run in virginia" in begin(cluster)


def test_an_older_node_never_reads_a_maintenance_and_none_begins_while_it_runs(
    new_cluster, monkeypatch
):
    """After a rollback, 0.4.0 would have a ticket for the unknown kind, and tombstones stay."""
    report, kinds = OverrideControl.report, set()

    def record(control):
        values = report(control)
        kinds.update(row["kind"] for row in values.get("overrides", ()))
        return values

    monkeypatch.setattr(OverrideControl, "report", record)
    cluster = without_alerts(new_pair(new_cluster))
    cluster.output("override", "weight", "dublin", "50%")
    begin(cluster)
    cluster.output("maintenance", NEAREST, "--end")
    assert kinds == {"weight"}

    monkeypatch.setattr(MaintenanceControl, "report", lambda _: {})  # 0.4.0 doesn't send it
    cluster.wait(3)
    assert "an older version of gslb runs on dublin/" in refusal(cluster, NEAREST, "--for", "1h")


def test_the_page_does_not_wait_for_the_preview_of_a_large_cluster(new_cluster, monkeypatch):
    cluster = without_alerts(new_pair(new_cluster))
    in_thread, apply_maintenance = Plans.in_thread, OverrideControl.apply_maintenance
    applied_at = []

    async def slowly(plans, work):
        await asyncio.sleep(4)
        return await in_thread(plans, work)

    def record(control, changes):
        applied_at.append(clock.elapsed_s)
        apply_maintenance(control, changes)

    monkeypatch.setattr(Plans, "in_thread", slowly)
    monkeypatch.setattr(OverrideControl, "apply_maintenance", record)
    began_at = clock.elapsed_s
    output = begin(cluster)
    assert applied_at[0] - began_at < 1
    assert "You may stop" in output
    assert "This replaces" not in output
    assert "This replaces" in begin(cluster)


def test_a_maintenance_works_up_to_its_limits_and_is_refused_beyond(new_cluster):
    cluster = new_pair(new_cluster)
    names = [f"site-{number}.example.com" for number in range(SERVICES_MAX)]
    services = {name: {"regions": [*REGIONS]} for name in names}
    cluster.file("gslb.yaml").update("services", **services)
    without_alerts(cluster)
    one_more, *networks = (f"--except=2001:db8:{n:x}::/48" for n in range(EXCEPTED_MAX + 1))
    assert f"{EXCEPTED_MAX}" in refusal(cluster, NEAREST, "--for=1h", *networks, one_more)
    assert f"{SERVICES_MAX}" in refusal(cluster, NEAREST, *names, "--for=1h")
    assert "All nodes have confirmed" in cluster.output(
        "maintenance", *names, "--for=1h", *networks
    )
    assert shows_page(cluster, host=names[-1])
    assert "room for 0 more" in refusal(cluster, NEAREST, "--for=1h")
