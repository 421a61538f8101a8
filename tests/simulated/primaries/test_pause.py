"""`gslb pause`. Its command is a real process, during which a test lets virtual time pass."""

import asyncio
import json
import signal

import pytest

from gslb.admin.client import NodeRefused
from gslb.control.cluster.members import DISCOVERY_S
from gslb.control.health.traffic_monitor import COMPARE_S
from gslb.runtime import clock as node_clock
from tests.simulation.cluster import address
from tests.simulation.config_edits import remove_redis, use_node_keys
from tests.simulation.helpers import (
    FAILOVER_S,
    SPREAD_S,
    STARTUP_S,
    alert_at_once,
    configure,
    during_commands,
    run_json,
    share_cookie_key,
    skip_time,
    start,
    use_other_balancer,
)
from tests.simulation.processes import clock
from tests.simulation.programs import HTTP_PORT
from tests.simulation.trace import NEAREST

REGIONS = ("dublin", "virginia")
HEALTH = {"type": "http", "path": "/health"}
# With this `fall`, the old primary is still up when the new one has risen.
PRIMARY = {"type": "http", "path": "/primary", "expect": 200, "rise": 2, "fall": 6}
FIRST = "1" * 16
SECOND = "2" * 16


@pytest.fixture
def cluster(new_cluster):
    cluster = new_cluster(servers_per_region=1)
    configure(cluster, check=HEALTH)
    return cluster


def start_up(cluster):
    start(cluster)
    cluster.wait(DISCOVERY_S)


def settle(cluster):
    """Start the cluster, and wait until a fault would cause an alert at once."""
    alert_at_once(cluster, "no_leader", "several_leaders", "servers_down", "service_down")
    start(cluster)
    cluster.wait(STARTUP_S)


def add_primary_pool(cluster, *, is_tcp):
    servers = [{"id": name, "host": address(name), "port": HTTP_PORT} for name in cluster.servers]
    for region in REGIONS:
        file = cluster.file(f"{region}.yaml")
        file.add("balancer/pools/db", {"role": "primary", "servers": servers, "health": PRIMARY})
        if is_tcp:
            listener = {"address": "127.0.0.1:5433", "tcp": "db"}
            file.update("balancer", listen=[*file.get("balancer/listen"), listener])
        else:
            write = {"match": {"path": "/write"}, "pool": "db"}
            file.update("balancer", routes=[write, *file.get("balancer/routes")])


def set_primary(cluster, primary):
    """Without a primary, everything fails."""
    for region in REGIONS:
        server = cluster.servers[f"{region}-web-1"]
        server.statuses["/primary"] = 200 if region == primary else 503
        server.status = server.statuses["/health"] = 200 if primary else 500


def send_request(region, service=NEAREST, target="/write"):
    """Return a task, whose result is the response and the time of its arrival."""

    async def send():
        reader, writer = await asyncio.open_connection(address(f"{region}-a"), HTTP_PORT)
        writer.write(f"GET {target} HTTP/1.0\r\nHost: {service}\r\n\r\n".encode())
        response = await reader.read()
        writer.close()
        return response.decode(), clock.elapsed_s

    return asyncio.create_task(send())


def pause(cluster, *options, services=NEAREST, during=lambda: None, command=("true",), exit_code=0):
    during_commands(during)
    result = cluster.gslb("pause", services, "--json", *options, "--", *command)
    assert result.exit_code == exit_code, result.output
    return json.loads(result.stdout) if result.stdout else result.output


def step(cluster, action, pause_id=FIRST, on="edge-1"):
    body = {"service": NEAREST, "id": pause_id, "action": action}
    cluster.api("/pauses", method="POST", body=body, on=on)


def is_paused(cluster, region="dublin"):
    request = send_request(region)
    cluster.wait(1)
    return not request.done()


@pytest.mark.long
@pytest.mark.parametrize("design", ["leader", "tcp", "writes"])
def test_switchovers_fail_no_request_and_page_nobody(cluster, design):
    if design == "leader":
        configure(cluster, steering=["leader"], check=PRIMARY)
    else:
        add_primary_pool(cluster, is_tcp=design == "tcp")
    use_node_keys(cluster)
    set_primary(cluster, "dublin")
    settle(cluster)
    requests = []

    def switch_slowly():
        set_primary(cluster, None)
        requests.extend(map(send_request, REGIONS))
        cluster.wait(8)
        assert f"pause {NEAREST}@* by" in cluster.gslb("status").stdout
        assert not cluster.problems()
        asyncio.get_running_loop().call_later(3, set_primary, cluster, "virginia")

    def switch_before_any_check_notices():
        requests.extend(map(send_request, REGIONS))
        set_primary(cluster, "dublin")

    result = pause(cluster, during=switch_slowly)
    assert (result["waited"], result["failed"]) == (2, 0)
    assert 11 < result["longest_wait_s"] < 13
    result = pause(cluster, during=switch_before_any_check_notices)
    assert not result["failed"]

    served_by = [request.result()[0].split()[-1] for request in requests]
    if design != "tcp":
        assert served_by == 2 * ["virginia-web-1"] + 2 * ["dublin-web-1"]
    assert not cluster.trace.notifications
    assert not cluster.logged("edge-1", "down")
    assert not cluster.status().overrides
    history = run_json(cluster, "history")["overrides"]
    assert [override["action"] for override in history] == ["pause", "pause"]


@pytest.mark.parametrize(("restart_s", "wait_s"), [(4, 4), (60, 10)])
def test_a_node_waits_some_time_for_its_standby(cluster, restart_s, wait_s):
    add_primary_pool(cluster, is_tcp=False)
    set_primary(cluster, "dublin")
    start_up(cluster)

    def switch():
        send_request("dublin")
        set_primary(cluster, "virginia")
        cluster.servers["dublin-web-1"].statuses["/health"] = 500
        asyncio.get_running_loop().call_later(restart_s, set_primary, cluster, "virginia")

    assert pause(cluster, during=switch)["longest_wait_s"] == pytest.approx(wait_s, abs=1)


@pytest.mark.long
def test_the_command_runs_only_after_the_requests_in_flight(cluster):
    configure(cluster)
    cluster.file("dublin.yaml").update("balancer/pools/web", health={"type": "tcp"})
    settle(cluster)
    cluster.servers["dublin-web-1"].delay_s = 3
    request = send_request("dublin")
    cluster.wait(0.1)
    pause(cluster, during=request.result)

    cluster.servers["dublin-web-1"].delay_s = 25
    poll = send_request("dublin", target="/poll?token=secret")
    cluster.wait(0.1)
    result = pause(cluster, during=pytest.fail, exit_code=1)
    [error] = result["errors"]
    assert error.startswith("dublin/a: 1 request still in flight after 10 s, for /poll: ")
    assert not is_paused(cluster, "virginia")

    cluster.until(poll.done, within_s=25)
    send_request("dublin", target="/poll")
    cluster.wait(0.1)
    times_s = [clock.elapsed_s]
    pause(cluster, "--force-after", "2s", during=lambda: times_s.append(clock.elapsed_s))
    assert times_s[1] - times_s[0] == pytest.approx(2, abs=0.5)


def test_no_command_runs_without_a_check_for_until_moved_or_before_all_nodes_have_paused(cluster):
    start_up(cluster)
    [error] = pause(cluster, "--until-moved", during=pytest.fail, exit_code=1)["errors"]
    assert error.startswith("--until-moved needs")

    with cluster.partition("dublin", "redis"):
        result = pause(cluster, "--force-after", "1s", during=pytest.fail, exit_code=1)
    assert result["errors"][0].startswith("dublin/a: no confirmation")


@pytest.mark.parametrize("design", ["leader", "tcp", "writes"])
@pytest.mark.long
def test_a_pause_can_wait_for_a_switchover_that_its_command_only_starts(cluster, design):
    share_cookie_key(cluster)  # or a request that waits in both regions is counted twice
    if design == "leader":
        configure(cluster, steering=["leader"], check=PRIMARY)
    else:
        add_primary_pool(cluster, is_tcp=design == "tcp")
    set_primary(cluster, "dublin")
    settle(cluster)
    requests = []

    def start_switchover():
        call_later = asyncio.get_running_loop().call_later
        call_later(3, set_primary, cluster, None)
        call_later(3.1, lambda: requests.append(send_request("dublin")))
        call_later(8, set_primary, cluster, "virginia")

    result = pause(cluster, "--until-moved", during=start_switchover)
    assert (result["has_primary_moved"], result["waited"]) == (True, 1)
    assert requests[0].result()[0].startswith("HTTP/1.1 200")

    result = pause(cluster, "--until-moved", exit_code=1)
    assert result["errors"] == ["the pause ended before the primary moved"]
    assert not pause(cluster, "--until-moved", command=["false"], exit_code=1)["errors"]
    assert "the primary has not moved" in cluster.output("pause", NEAREST, "true")


def test_services_that_share_a_pool_are_named_and_can_be_paused_together(cluster):
    other = "api.example.com"
    cluster.file("gslb.yaml").update("services", **{other: {"regions": list(REGIONS)}})
    start_up(cluster)

    def request_both():
        send_request("dublin")
        send_request("dublin", other)
        cluster.wait(1)

    result = pause(cluster, during=request_both)
    assert (result["waited"], result["unpaused_services"]) == (1, [other])
    assert f"also serve {other}" in cluster.output("pause", NEAREST, "true")
    result = pause(cluster, services=f"{NEAREST},{other}", during=request_both)
    assert (result["waited"], result["unpaused_services"]) == (2, [])
    assert not cluster.status().overrides


def test_the_service_resumes_however_the_command_ends(cluster, tmp_path):
    add_primary_pool(cluster, is_tcp=True)
    set_primary(cluster, "nowhere")  # the database of another application is broken
    start_up(cluster)
    broken = tmp_path / "broken"
    broken.touch(0o755)
    for command, exit_code in (["sh", "-c", "exit 7"], 7), (["missing"], 2), ([str(broken)], 2):
        pause(cluster, command=command, exit_code=exit_code)
        assert not is_paused(cluster)

    def terminate():
        signal.raise_signal(signal.SIGTERM)

    assert not pause(cluster, command=["sleep", "60"], during=terminate, exit_code=143)["errors"]
    assert not is_paused(cluster)

    asyncio.get_running_loop().call_later(0.05, terminate)
    assert pause(cluster, during=pytest.fail, exit_code=1)["errors"] == ["interrupted"]
    assert not is_paused(cluster)


@pytest.mark.long
def test_expiry_is_an_error_and_failed_checks_count_again(cluster):
    add_primary_pool(cluster, is_tcp=True)
    set_primary(cluster, "dublin")
    settle(cluster)
    result = pause(cluster, during=lambda: set_primary(cluster, None), exit_code=1)
    assert "dublin/a: the pause expired before its checks found one primary" in result["errors"]
    cluster.until(lambda: cluster.logged("dublin", "web/dublin-web-1"), within_s=8)

    result = pause(cluster, during=lambda: skip_time(cluster, 31), exit_code=1)
    assert result["errors"] == ["the pause expired after 30 s, while the command was running"]


@pytest.mark.long
def test_a_region_that_dies_in_a_pause_loses_its_clients(cluster):
    settle(cluster)

    def lose_dublin():
        cluster.kill("dublin")
        cluster.until(lambda: cluster.resolve() == ["virginia"], FAILOVER_S)

    [error] = pause(cluster, during=lose_dublin, exit_code=1)["errors"]
    assert error.startswith("dublin/a: no confirmation")
    assert "--without dublin/a" in pause(cluster, during=pytest.fail, exit_code=2)
    pause(cluster, "--without", "dublin")


def test_servers_that_die_in_a_pause_are_marked_down(cluster):
    start_up(cluster)
    step(cluster, "pause")
    cluster.kill("dublin-web-1")
    cluster.until(lambda: cluster.resolve() == ["virginia"], within_s=8)


def test_a_restart_while_the_command_runs_is_an_error(cluster):
    start_up(cluster)

    def restart():
        cluster.kill("dublin")
        cluster.start("dublin")

    [error] = pause(cluster, during=restart, exit_code=1)["errors"]
    assert error.startswith("dublin/a: it started or restarted")


@pytest.mark.long
def test_nothing_extends_an_abandoned_pause(cluster):
    settle(cluster)
    step(cluster, "pause")
    began_s = clock.elapsed_s
    cluster.wait(10)
    step(cluster, "pause")
    cluster.wait(SPREAD_S)
    cluster.kill("redis", *REGIONS)
    for node in cluster.nodes.values():
        node.host.clock_error_s = -3600
    cluster.start("dublin")
    cluster.wait(1)
    request = send_request("dublin")

    node_clock.boot_id = lambda: "the next boot"
    cluster.start("virginia")
    cluster.wait(1)
    assert not is_paused(cluster, "virginia")

    cluster.until(request.done, within_s=20)
    _, answered_s = request.result()
    assert answered_s - began_s == pytest.approx(30, abs=1)


def test_operators_cannot_end_the_pauses_of_each_other(new_cluster):
    cluster = new_cluster(edge_count=2, servers_per_region=1)
    start_up(cluster)
    with cluster.partition("edge-2", "redis"):
        step(cluster, "pause")
        cluster.wait(SPREAD_S)
        step(cluster, "pause", SECOND, on="edge-2")
    cluster.until(lambda: len(cluster.status("dublin").overrides) == 2, within_s=8)
    cluster.wait(SPREAD_S)
    nodes = cluster.api(f"/pauses/{NEAREST}/{SECOND}")["regions"]["dublin"]
    assert nodes["dublin/a"]["progress"] is None
    step(cluster, "remove", SECOND, on="edge-2")
    cluster.wait(SPREAD_S)
    assert is_paused(cluster)
    assert "already paused" in pause(cluster, exit_code=2)
    with pytest.raises(NodeRefused, match="only an edge"):
        step(cluster, "resume", on="dublin")

    cluster.kill("edge-1")
    step(cluster, "resume", on="edge-2")
    assert not is_paused(cluster)


def test_a_pause_must_leave_out_a_region_with_an_external_balancer(cluster):
    use_other_balancer(cluster, "virginia")
    start_up(cluster)
    assert "virginia has an external load balancer" in pause(cluster, exit_code=2)
    assert not cluster.status().overrides  # the dry run has changed nothing
    pause(cluster, "--without", "virginia")


def test_a_pause_warns_of_a_queue_that_may_be_too_small(cluster):
    cluster.file("dublin.yaml").update("balancer/pools/web", queue={"size": 10})
    start_up(cluster)
    # The rate is reported every COMPARE_S, and needs time to reach the edge.
    for _ in range(int(2 * COMPARE_S / 0.25)):
        send_request("dublin")
        cluster.wait(0.25)
    during_commands(lambda: None)
    output = cluster.output("pause", NEAREST, "true")
    assert "a queue of dublin/a may be full" in output
    assert "a queue of virginia" not in output
    assert output.endswith("0 requests waited, for up to 0.0 s; 0 failed\n")


def test_nothing_is_paused_without_redis(cluster):
    remove_redis(cluster)
    start(cluster)
    assert "no Redis connects edge-1" in pause(cluster, during=pytest.fail, exit_code=2)
