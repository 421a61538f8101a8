"""`failback: manual`: once a region's clients were sent elsewhere, it gets none until `undrain`.

Dublin is the primary and Virginia the standby. Each site has an edge and a Redis. To save time,
`failover_delay` is 0; test_failover_delay.py has the default.
"""

import pytest

from gslb.control.failback.proof import SETTLED_S
from gslb.control.failback.record import RETURN_TOGETHER_S
from gslb.http.probe_token import probe_tokens
from gslb.tools.demo.clients import NoAnswer, get
from tests.simulation.active_passive import PRIMARY, STANDBY, cut, set_health, stays, waiting
from tests.simulation.applications import Shop
from tests.simulation.bundles import apply_command, with_bundles
from tests.simulation.cluster import address
from tests.simulation.config_edits import use_node_keys
from tests.simulation.helpers import (
    FAILOVER_S,
    RETURN_S,
    SPREAD_S,
    configure,
    dns_regions,
    node_status,
    redirect_region,
    region_states,
    share_cookie_key,
    start,
    use_other_balancer,
)
from tests.simulation.http_clients import (
    Browser,
    Connection,
    WebSocket,
    client_at,
    request,
    serving_region,
)
from tests.simulation.network import network
from tests.simulation.trace import NEAREST

SITES = ("edge-1", "redis", "dublin"), ("edge-2", "redis-2", "virginia")
PROVEN_S = FAILOVER_S + SETTLED_S + 2  # the witness is asked only once a second
ONE_EDGE = {"edge_count": 1, "store_count": 1}  # for tests of what a region does with its clients
OTHER = "other.example.com"
TARGET = f"{NEAREST}@dublin"
KINDS = pytest.mark.parametrize("kind", ["own", "external"])


def prepare(new_cluster, kind="own", *, of_service=False, store_count=2, delay="0s", **size):
    cluster = new_cluster(**{"edge_count": 2} | size, store_count=store_count, servers_per_region=1)
    manual = {"failback": "manual"}
    configure(
        cluster, steering=["failover"], failover_delay=delay, **(manual if of_service else {})
    )
    share_cookie_key(cluster)
    for region in cluster.topology.regions:
        if kind == "external":
            use_other_balancer(cluster, region)
        if not of_service:
            cluster.file(f"{region}.yaml").add("failback", "manual")
    return cluster


def started(*arguments, **options):
    cluster = prepare(*arguments, **options)
    start(cluster)
    cluster.wait(SPREAD_S)
    return cluster


def fail_over(cluster):
    """Let the primary fail and recover."""
    set_health(cluster, "dublin", 503)
    cluster.until(lambda: dns_regions(cluster) == STANDBY, within_s=10)
    set_health(cluster, "dublin", 200)
    cluster.until(lambda: "override_stale" in dict(cluster.problems()), within_s=15)


# The region gets no clients


@pytest.mark.long
@pytest.mark.parametrize(
    ("kind", "options"),
    [("external", {}), ("own", {"of_service": True}), ("own", {"store_count": 1})],
    ids=["external", "service", "one_store"],
)
def test_a_site_that_returns_after_a_power_failure_gets_no_client(new_cluster, kind, options):
    cluster = started(new_cluster, kind, **options)
    with cluster.power_off("dublin"):
        cluster.until(lambda: cluster.resolve(edge="edge-2") == ["virginia"], 2 * PROVEN_S)
        cluster.wait(10)

    # Not even the first answer of the edge that was away has the primary.
    assert cluster.until(cluster.resolve, within_s=10, poll_s=0.02) == ["virginia"]
    stays(cluster, STANDBY, for_s=RETURN_S + 3)
    cluster.until(lambda: "override_stale" in dict(cluster.problems()), within_s=15)
    [problem] = [each for each in cluster.status().problems if each.rule == "override_stale"]
    cluster.output(*problem.command.split()[1:])
    cluster.until(lambda: dns_regions(cluster) == PRIMARY, 2 * SPREAD_S)


@pytest.mark.long
@KINDS
def test_if_the_standby_fails_too_it_keeps_the_clients_and_somebody_is_paged(new_cluster, kind):
    cluster = started(new_cluster, kind)
    fail_over(cluster)
    set_health(cluster, "virginia", 503)
    stays(cluster, STANDBY, for_s=20)
    assert redirect_region(cluster) == "virginia"
    if kind == "own":  # its pool fails open, because no other region may serve
        assert serving_region(cluster, "virginia") == "virginia"
    [page] = [alert for alert in cluster.trace.notifications if alert.rule == "service_down"]
    assert page.level == "page"
    assert page.text.endswith("run: gslb undrain dublin")

    set_health(cluster, "virginia", 200)
    stays(cluster, STANDBY, for_s=RETURN_S + 3)
    assert region_states(cluster) == {"dublin": "draining", "virginia": "up"}


@pytest.mark.long
@pytest.mark.parametrize("of_service", [False, True], ids=["region", "service"])
def test_no_request_reaches_the_servers_of_a_region_that_waits(new_cluster, of_service):
    cluster = prepare(new_cluster, of_service=of_service)
    for region in cluster.topology.regions:
        sticky = {"by": "cookie", "failback": "immediate"}
        cluster.file(f"{region}.yaml").update("balancer/pools/web", sticky=sticky)
    start(cluster)
    cookie = cluster.get("dublin").headers["set-cookie"].partition(";")[0]
    fail_over(cluster)
    assert request(cluster, "edge-1", Cookie=cookie).headers["x-gslb-region"] == "virginia"
    for region in cluster.topology.regions:
        assert b"virginia" in request(cluster, region, Cookie=cookie).body
    token = probe_tokens("simulated", ["c" * 64])[0]
    as_check = {"X-Gslb-Hop": "check", "X-Gslb-Probe": token.decode()}
    for fields in ({"Host": address("dublin-a")}, as_check):
        assert b"dublin-web" not in request(cluster, "dublin", **fields).body

    cluster.kill("virginia-web-1")
    for _ in range(8):
        for region in cluster.topology.regions:
            assert request(cluster, region, Cookie=cookie).status >= 500
        cluster.wait(1)
    assert b"failback_pending" in cluster.get("dublin").body


def test_a_standby_with_the_weight_0_still_takes_over(new_cluster):
    cluster = started(new_cluster)
    cluster.output("override", "weight", "virginia", "0%")
    cluster.wait(SPREAD_S)
    cluster.kill("dublin")
    cluster.until(lambda: dns_regions(cluster) == STANDBY, PROVEN_S)
    cluster.wait(SPREAD_S)
    assert request(cluster, "virginia", "POST").status == 200


def test_a_standby_that_recovers_takes_no_clients_from_the_next_one(new_cluster):
    cluster = started(new_cluster, region_count=3)
    cluster.kill("virginia")
    cluster.wait(PROVEN_S)
    cluster.output("drain", "dublin")
    cluster.wait(SPREAD_S)
    cluster.start("virginia")
    cluster.wait(RETURN_S)
    assert set(dns_regions(cluster)) == {"mumbai"}
    assert request(cluster, "virginia", "POST").body == b"mumbai-web-1"


def test_the_sessions_of_the_standby_return_with_the_failback(new_cluster):
    cluster = prepare(new_cluster, **ONE_EDGE)
    for region in cluster.topology.regions:
        cluster.file(f"{region}.yaml").update("balancer/pools/web", sticky={"by": "cookie"})
    start(cluster)
    cluster.output("drain", "dublin")
    cookie = cluster.get("virginia").headers["set-cookie"].partition(";")[0]
    cluster.output("undrain", "dublin")
    cluster.wait(RETURN_S)
    assert request(cluster, "dublin", "POST", Cookie=cookie).body == b"dublin-web-1"
    assert request(cluster, "edge-1", Cookie=cookie).headers["x-gslb-region"] == "dublin"


@pytest.mark.long
def test_the_standby_closes_its_connections_after_the_failback(new_cluster):
    cluster = started(new_cluster)
    fail_over(cluster)
    connection = Connection(cluster, "virginia")
    connection.send_request("/")
    assert b"Connection: close" not in connection.read_until(b"-web-1")
    cluster.output("undrain", "dublin")
    cluster.wait(RETURN_S)
    connection.send_request("/")
    assert b"Connection: close" in connection.read_until(b"-web-1")

    cluster.kill("virginia")  # the new node hasn't seen the failback
    cluster.start("virginia")
    cluster.wait(RETURN_S)
    late = Connection(cluster, "virginia")
    late.send_request("/")
    assert b"Connection: close" in late.read_until(b"-web-1")


def test_a_region_that_waits_pages_while_it_has_no_servers_and_closes_tcp_connections(new_cluster):
    cluster = prepare(new_cluster)
    cluster.file("dublin.yaml").append("balancer/listen", {"address": "0.0.0.0:81", "tcp": "web"})
    start(cluster)
    cluster.wait(SPREAD_S)
    url = f"http://{address('dublin-a')}:81/"
    assert get(url).body == b"dublin-web-1"

    set_health(cluster, "dublin", 503)
    cluster.wait(20)
    # An edge that hears of the lost pool first also holds the service.
    assert set(waiting(cluster, "dublin")) - {TARGET} == {"dublin"}
    assert cluster.notified("region_down") == [("firing", "dublin")]
    assert "region_down" in dict(cluster.problems())
    assert "override_stale" not in dict(cluster.problems())

    fail_over(cluster)
    with pytest.raises(NoAnswer):
        get(url)
    cluster.output("undrain", "dublin")
    assert cluster.until(lambda: get(url), 2 * SPREAD_S).body == b"dublin-web-1"


@pytest.mark.long
def test_a_drain_for_the_repair_does_not_end_the_wait(new_cluster):
    cluster = started(new_cluster)
    fail_over(cluster)
    assert "must not expire" in cluster.output("drain", "dublin", "--for", "1h", exit_code=2)
    cluster.output("drain", "dublin")
    cluster.kill("virginia")
    stays(cluster, STANDBY, for_s=FAILOVER_S + 3)
    assert cluster.get("dublin").status == 503


@pytest.mark.long
def test_an_edge_remembers_who_had_the_clients_before_everything_failed(new_cluster):
    cluster = started(new_cluster)
    cluster.kill(*cluster.programs)
    cluster.start(*(name for name in cluster.programs if name != "dublin-a"))
    cluster.until(lambda: dns_regions(cluster) == STANDBY, within_s=15)
    cluster.start("dublin")
    stays(cluster, STANDBY, for_s=RETURN_S + 3)


@pytest.mark.long
@pytest.mark.parametrize("command", ["drain dublin", "override weight dublin 0"])
def test_a_region_that_is_down_when_its_override_expires_waits(new_cluster, command):
    cluster = started(new_cluster)
    cluster.output(*command.split(), "--for", "6s")
    cluster.wait(SPREAD_S)
    cluster.kill("dublin")
    cluster.wait(8)
    cluster.start("dublin")
    stays(cluster, STANDBY, for_s=RETURN_S + 3)


def test_a_manual_failback_that_is_set_during_the_outage_counts(new_cluster):
    cluster = new_cluster(edge_count=2, servers_per_region=1)
    configure(cluster, steering=["failover"])
    start(cluster)
    cluster.kill("dublin")
    cluster.wait(FAILOVER_S)
    cluster.file("dublin.yaml").add("failback", "manual")
    cluster.deploy()
    for edge in cluster.topology.edges:
        cluster.output("reload", "--skip-canary", on=edge)
    cluster.wait(PROVEN_S)
    cluster.start("dublin")
    stays(cluster, STANDBY, for_s=RETURN_S + 3)


@pytest.mark.long
def test_a_drain_for_the_repair_does_not_change_which_region_served_last(new_cluster):
    cluster = started(new_cluster)
    fail_over(cluster)
    cluster.output("drain", "virginia", "--break-glass", "--reason", "a test")
    for _ in range(2):
        cluster.output("drain", "dublin", "--break-glass", "--reason", "a test")
        stays(cluster, STANDBY, for_s=SPREAD_S)


def test_undrain_of_a_region_ends_the_waits_of_its_services(new_cluster):
    cluster = started(new_cluster, of_service=True)
    fail_over(cluster)
    cluster.output("undrain", "dublin")
    cluster.until(lambda: dns_regions(cluster) == PRIMARY, 2 * SPREAD_S)


# An operator moves the clients


def with_shops(new_cluster, *, has_other_service=False, **size):
    """Start a cluster with sticky sessions. The service OTHER has the default failback."""
    cluster = prepare(new_cluster, of_service=True, **size)
    if has_other_service:
        service = {
            "regions": cluster.topology.regions,
            "steering": ["failover"],
            "failback": "immediate",
        }
        cluster.file("gslb.yaml").update("services", **{OTHER: service})
    for name in cluster.topology.servers:
        cluster.servers[name] = cluster.add(name, Shop)
    for region in cluster.topology.regions:
        cluster.file(f"{region}.yaml").update("balancer/pools/web", sticky={"by": "cookie"})
    start(cluster)
    return cluster


def writes_at(cluster, browser, host=NEAREST):
    """Return the servers that execute the writes of a session, which is sent to each region."""
    fields = {"Host": host, "Cookie": browser.cookie_header}
    regions = cluster.topology.regions
    return {request(cluster, region, "POST", **fields).body.decode() for region in regions}


def assert_sessions_move(cluster, command):
    user = Browser(cluster)
    user.visit("dublin")
    assert user.server == "dublin-web-1", command
    websocket = WebSocket(cluster, "dublin", user.cookie_header)
    cluster.output(*command.split())
    cluster.wait(SPREAD_S)
    assert set(dns_regions(cluster)) == {"virginia"}, command
    assert writes_at(cluster, user) == {"virginia-web-1"}, command
    assert websocket.wait_for_close() == 1012, command
    at_edge = request(cluster, "edge-1", Cookie=user.cookie_header)
    assert at_edge.headers["x-gslb-region"] == "virginia", command


@pytest.mark.rule(34)
def test_sessions_and_websockets_move_with_the_other_clients(new_cluster):
    assert_sessions_move(with_shops(new_cluster), "drain dublin")


def test_each_override_moves_only_the_sessions_of_a_service_with_a_manual_failback(new_cluster):
    cluster = with_shops(new_cluster, has_other_service=True, **ONE_EDGE)
    other_user = Browser(cluster, host=OTHER)
    other_user.visit("dublin")
    for command, opposite in {
        "drain dublin": "undrain dublin",
        f"drain {TARGET}": f"undrain {TARGET}",
        f"override force down {TARGET}": f"undrain {TARGET}",
        "override weight dublin 0%": "override weight dublin auto",
    }.items():
        cluster.wait(SPREAD_S)
        assert_sessions_move(cluster, command)
        assert writes_at(cluster, other_user, OTHER) == {"dublin-web-1"}, command
        cluster.output(*opposite.split())


def test_a_drain_says_that_sessions_move_and_does_not_wait_for_them(new_cluster):
    cluster = with_shops(new_cluster, **ONE_EDGE)
    output = cluster.output("drain", "dublin", "--wait", "30s")
    assert f"{NEAREST}: sessions move at once, because the failback is manual" in output
    assert "will have to log in again" in output
    assert node_status(cluster)["overrides"][0]["sessions_end_in_s"] == 0


def test_a_drain_keeps_sessions_for_as_long_as_the_operator_allows(new_cluster):
    cluster = with_shops(new_cluster, **ONE_EDGE)
    user = Browser(cluster)
    user.visit("dublin")
    websocket = WebSocket(cluster, "dublin", user.cookie_header)
    assert "at once" not in cluster.output("drain", "dublin", "--sessions-until", "6s")
    cluster.wait(SPREAD_S)
    assert writes_at(cluster, user) == {"dublin-web-1"}
    assert websocket.exchange("hello") == "dublin-web-1: hello"
    cluster.wait(6)
    assert writes_at(cluster, user) == {"virginia-web-1"}
    assert websocket.wait_for_close() == 1012


@pytest.mark.parametrize("target", ["dublin", TARGET])
def test_queued_writes_move_and_running_ones_finish(new_cluster, target):
    cluster = prepare(new_cluster, of_service=True, **ONE_EDGE)
    file = cluster.file("dublin.yaml")
    servers = [one | {"max_connections": 1} for one in file.get("balancer/pools/web/servers")]
    file.update("balancer/pools/web", servers=servers, queue={"timeout": "30s"})
    start(cluster)
    server = cluster.servers["dublin-web-1"]
    running, queued = Connection(cluster, "dublin"), Connection(cluster, "dublin")
    server.delay_s = 4.0
    running.send_request("/", "POST")
    cluster.wait(0.1)
    server.delay_s = 0.0
    queued.send_request("/", "POST")
    cluster.output("drain", target)
    assert running.read_until(b"-web-1").endswith(b"dublin-web-1")
    assert queued.read_until(b"-web-1").endswith(b"virginia-web-1")


@pytest.mark.parametrize("target", ["dublin", TARGET])
def test_tcp_clients_leave_when_all_services_have_moved(new_cluster, target):
    cluster = prepare(new_cluster, of_service=True, **ONE_EDGE)
    cluster.file("dublin.yaml").append("balancer/listen", {"address": "0.0.0.0:81", "tcp": "web"})
    start(cluster)
    url = f"http://{address('dublin-a')}:81/"
    assert get(url).body == b"dublin-web-1"
    cluster.output("drain", target)
    cluster.wait(SPREAD_S)
    with pytest.raises(NoAnswer):
        get(url)
    with client_at("dublin-web-1"):  # the application may need its database to pass its checks
        assert get(url).body == b"dublin-web-1"


def kept_alive(cluster, **fields):
    """Return a used connection to dublin. A node that isn't ready yet keeps none open."""

    def connect():
        connection = Connection(cluster, "dublin")
        connection.send_request("/", **fields)
        return None if b"Connection: close" in connection.read_until(b"-web-1") else connection

    return cluster.until(connect, within_s=10)


def test_a_connection_with_a_login_writes_no_more_at_a_drained_region(new_cluster):
    cluster = started(new_cluster, of_service=True, **ONE_EDGE)
    connection = kept_alive(cluster, Authorization="NTLM TlRMTVNTUAAD")
    cluster.output("drain", "dublin")
    cluster.wait(SPREAD_S)
    connection.send_request("/", "POST")
    assert connection.read_until(b"-web-1").endswith(b"virginia-web-1")


def test_a_write_that_cannot_be_forwarded_is_refused(new_cluster):
    cluster = prepare(new_cluster, of_service=True, **ONE_EDGE)
    file = cluster.file("dublin.yaml")
    file.set("balancer/listen", [{"address": "0.0.0.0:80", "name": "public"}])
    file.set("balancer/routes", [{"match": {"listener": "public"}, "pool": "web"}])
    start(cluster)
    connection = kept_alive(cluster)
    cluster.output("drain", TARGET)
    cluster.wait(SPREAD_S)
    connection.send_request("/", "POST")
    head = connection.read_until(b"\r\n\r\n")
    assert head.startswith(b"HTTP/1.1 503")
    assert b"Connection: close" in head  # so that the client asks DNS again


def test_a_drained_node_executes_no_write_after_a_restart_without_redis(new_cluster):
    cluster = with_shops(new_cluster, **ONE_EDGE)
    user = Browser(cluster)
    user.visit("dublin")
    cluster.output("drain", "dublin")
    cluster.wait(SPREAD_S)
    cluster.kill("dublin", "redis")
    cluster.start("dublin")
    first = cluster.until(lambda: user.send("dublin", "POST"), within_s=10, poll_s=0.02)
    assert first.body != b"dublin-web-1"


# Nothing waits without a reason


@pytest.mark.long
@pytest.mark.parametrize("shares_hosts", [False, True], ids=["site", "host"])
def test_a_failed_uplink_of_the_standby_does_not_make_the_primary_wait(new_cluster, shares_hosts):
    cluster = prepare(new_cluster, shares_hosts=shares_hosts)
    use_node_keys(cluster)
    start(cluster)
    site = [name for name, host in network.hosts.items() if host.site == "virginia"]
    with cut(cluster, site, sorted(network.hosts.keys() - site)):
        cluster.wait(8)
    for _ in range(48):  # its clients are back at once
        assert dns_regions(cluster)[0] == "dublin"
        cluster.wait(0.25)
    assert dns_regions(cluster) == PRIMARY
    assert waiting(cluster) == waiting(cluster, "edge-2") == []


@pytest.mark.long
def test_an_edge_that_has_missed_a_failback_does_not_go_back_to_the_standby(new_cluster):
    cluster = started(new_cluster)
    fail_over(cluster)
    cluster.kill("edge-2")
    cluster.output("undrain", "dublin")
    cluster.wait(RETURN_S)
    cluster.kill("virginia")
    cluster.wait(FAILOVER_S + RETURN_TOGETHER_S)
    cluster.start("edge-2")
    cluster.until(lambda: cluster.resolve(edge="edge-2"), within_s=10)
    stays(cluster, PRIMARY, for_s=RETURN_TOGETHER_S + 2)
    assert waiting(cluster) == []


@pytest.mark.long
def test_a_healthy_cluster_does_not_wait_despite_packet_loss_and_an_outage_of_redis(new_cluster):
    cluster = started(new_cluster, round_trip_s=0.4, loss=0.03)
    cluster.kill("redis", "redis-2")
    stays(cluster, PRIMARY, for_s=15)
    cluster.start()
    stays(cluster, PRIMARY, for_s=10)
    assert waiting(cluster) == []


@pytest.mark.long
def test_a_standby_that_failed_without_clients_can_still_take_over(new_cluster):
    cluster = started(new_cluster)
    cluster.kill("virginia")
    cluster.until(lambda: region_states(cluster)["virginia"] == "down", FAILOVER_S)
    cluster.start("virginia")
    cluster.wait(RETURN_S)
    fail_over(cluster)
    assert waiting(cluster) == ["dublin"]


@pytest.mark.long
def test_after_a_restart_of_everything_the_primary_may_come_up_a_little_later(new_cluster):
    cluster = started(new_cluster)
    cluster.kill(*cluster.programs)
    cluster.start("edge-1", "edge-2", "redis", "redis-2")
    cluster.until(lambda: dns_regions(cluster), within_s=10)
    stays(cluster, PRIMARY, for_s=12)
    cluster.start("virginia-web-1", "virginia")
    stays(cluster, PRIMARY, for_s=4)
    cluster.start()
    stays(cluster, PRIMARY, for_s=12)
    assert waiting(cluster) == []


@pytest.mark.long
def test_a_rolling_upgrade_makes_no_region_wait(new_cluster):
    cluster = started(new_cluster, nodes_per_region=2)
    for node in cluster.nodes:
        cluster.stop(node)
        cluster.start(node)
        cluster.wait(FAILOVER_S)
    assert cluster.resolve() == ["dublin"]
    assert waiting(cluster) == []


def test_a_drain_that_begins_and_ends_at_the_region_itself_is_no_loss(new_cluster):
    cluster = started(new_cluster, round_trip_s=0.4)
    cluster.output("drain", "dublin", on="dublin")
    cluster.until(lambda: dns_regions(cluster) == STANDBY, within_s=5)
    cluster.output("undrain", "dublin", on="dublin")
    cluster.until(lambda: dns_regions(cluster) == PRIMARY, within_s=5)


@pytest.mark.long
@pytest.mark.parametrize(
    ("kind", "reaches_standby"), [("own", False), ("own", True), ("external", True)]
)
def test_an_edge_that_was_cut_off_alone_does_not_make_the_cluster_wait(
    new_cluster, kind, reaches_standby
):
    cluster = started(new_cluster, kind)
    unreachable = [*SITES[0], "redis-2", *([] if reaches_standby else ["virginia"])]
    with cut(cluster, ["edge-2"], unreachable):
        stays(cluster, PRIMARY, for_s=15)
    stays(cluster, PRIMARY, for_s=12)
    assert waiting(cluster) == waiting(cluster, "edge-2") == []


def test_at_the_first_start_the_primary_may_come_up_a_little_later(new_cluster):
    cluster = prepare(new_cluster, delay="25s")
    cluster.start(*(name for name in cluster.programs if name != "dublin-a"))
    cluster.until(lambda: dns_regions(cluster), within_s=10)
    stays(cluster, PRIMARY, for_s=12)
    cluster.start("dublin")
    stays(cluster, PRIMARY, for_s=12)
    assert waiting(cluster) == []


def test_an_edge_that_joins_before_any_region_is_up_waits_for_the_primary(new_cluster):
    cluster = prepare(new_cluster)
    cluster.start("edge-1", "redis", "redis-2")
    cluster.wait(2 * RETURN_TOGETHER_S)
    cluster.start("edge-2")
    cluster.until(lambda: dns_regions(cluster), within_s=10)
    stays(cluster, PRIMARY, for_s=12)
    cluster.start("virginia-web-1", "virginia")
    stays(cluster, PRIMARY, for_s=5)
    cluster.start()
    stays(cluster, PRIMARY, for_s=12)
    assert waiting(cluster) == []


def test_a_primary_that_starts_after_the_standby_has_had_the_clients_is_held(new_cluster):
    cluster = prepare(new_cluster)
    cluster.start(*(name for name in cluster.programs if name != "dublin-a"))
    cluster.until(lambda: dns_regions(cluster) == STANDBY, within_s=2 * RETURN_TOGETHER_S)
    cluster.start("dublin")
    stays(cluster, STANDBY, for_s=RETURN_S + 3)
    assert waiting(cluster) == ["dublin"]
    cluster.output("undrain", "dublin")
    cluster.until(lambda: dns_regions(cluster) == PRIMARY, 2 * SPREAD_S)


@pytest.mark.long
def test_if_all_regions_wait_they_forward_to_the_one_that_dns_names(new_cluster):
    cluster = prepare(new_cluster, shares_hosts=True)
    cluster.file("gslb.yaml").update(f"services/{NEAREST}", steering=["nearest"])
    use_node_keys(cluster)
    start(cluster)
    with cut(cluster, *SITES):  # two operators each drain the region that they can't reach
        cluster.output("drain", "virginia", "--break-glass", "--reason", "a test")
        cluster.output("drain", "dublin", "--break-glass", "--reason", "a test", on="edge-2")
        cluster.wait(6)
    cluster.wait(15)
    assert len(waiting(cluster)) == 2
    [last] = set(dns_regions(cluster))
    assert {serving_region(cluster, region) for region in cluster.topology.regions} == {last}


@pytest.mark.long
def test_a_failed_apply_names_the_hold_that_it_has_caused(new_cluster):
    cluster = with_bundles(new_cluster, canary="10s", region_count=2)
    configure(cluster, steering=["failover"], failback="manual", failover_delay="0s")
    start(cluster)
    for region in cluster.topology.regions:
        cluster.file(f"{region}.yaml").set("balancer/listen", ["0.0.0.0:8080"])
    output = cluster.output(*apply_command(cluster, "--accept", "port-closed"), exit_code=1)
    assert f"gslb undrain {TARGET}" in output
    cluster.wait(RETURN_S)
    assert cluster.resolve() == ["virginia"]

    assert TARGET not in cluster.output(
        *apply_command(cluster, "--accept", "port-closed"), exit_code=1
    )
    cluster.wait(RETURN_S)
    cluster.output("undrain", TARGET)
    cluster.until(lambda: cluster.resolve() == ["dublin"], RETURN_S)
