"""Users stay logged in through restarts, drains and wrong clocks, and when they change regions."""

import shutil

import pytest

from tests.simulation.applications import Shop
from tests.simulation.cluster import address
from tests.simulation.config_edits import remove_redis
from tests.simulation.helpers import (
    FAILOVER_S,
    RETURN_S,
    SERVERS_LOST_S,
    SPREAD_S,
    configure,
    dns_region,
    node_status,
    region_status,
    reload,
    share_cookie_key,
    start,
    start_without_edge,
    wait_until_serving,
)
from tests.simulation.http_clients import Browser, request
from tests.simulation.network import network
from tests.simulation.processes import clock
from tests.simulation.programs import REDIS_PORT, Store

POOL = "balancer/pools/web"
LATER_S = 8
FAILBACKS = {"never": "never", "later": f"after {LATER_S}s", "now": "immediate"}  # by pool
HOUR_S = 3600
LOST_S = SERVERS_LOST_S + FAILOVER_S


def open_shops(cluster, **sticky):
    for region in cluster.topology.regions:
        cluster.file(f"{region}.yaml").add(f"{POOL}/sticky", sticky)
    for server in cluster.topology.servers:
        cluster.add(server, Shop)


def test_a_cookie_survives_a_restart_of_the_node_and_the_first_key_of_the_cluster(new_cluster):
    cluster = new_cluster()
    configure(cluster)
    remove_redis(cluster)
    open_shops(cluster, by="cookie")
    start_without_edge(cluster)
    assert any("nodes share no key" in line for line in cluster.trace.log)
    users = [Browser(cluster) for _ in range(6)]
    assert [user.visit("dublin") for user in users] == [1] * 6
    assert len({user.server for user in users}) == 2

    cluster.stop("dublin")
    cluster.start("dublin")
    wait_until_serving(cluster)
    assert [user.visit("dublin", "dublin") for user in users] == [1] * 6
    share_cookie_key(cluster)
    reload(cluster, "--skip-canary", on="dublin")
    assert [user.visit("dublin", "dublin") for user in users] == [1] * 6


def test_users_keep_their_servers_when_only_redis_remembers_them(new_cluster):
    """The pool gets another server, to which a third of the users would move without the records."""
    cluster = new_cluster(region_count=1, servers_per_region=3)
    configure(cluster)
    # A request waits only 20 ms for a lookup, so this Redis runs on the node's host.
    cluster.programs["redis"] = Store(cluster.nodes["dublin-a"].host)
    cluster.file("gslb.yaml").set("state/redis", [f"redis://{address('dublin-a')}:{REDIS_PORT}"])
    file = cluster.file("dublin.yaml")
    file.add(f"{POOL}/sticky", {"by": "header:User"})
    third_server = file.remove(f"{POOL}/servers/dublin-web-3")
    start_without_edge(cluster)
    cluster.wait(SPREAD_S)
    users = [f"user-{number}" for number in range(30)]

    def servers():
        return [request(cluster, "dublin", User=user).body for user in users]

    homes = servers()
    cluster.wait(SPREAD_S)
    file.append(f"{POOL}/servers", third_server)
    reload(cluster, "--skip-canary", on="dublin")
    cluster.wait(1)
    assert servers() == homes

    cluster.stop("dublin")
    shutil.rmtree(cluster.nodes["dublin-a"].state_directory)
    cluster.start("dublin")
    cluster.wait(SPREAD_S)
    assert servers() == homes
    assert cluster.metric('gslb_session_lookups_total{result="found"}', on="dublin") == len(users)


def test_the_front_door_finds_the_region_of_a_learned_session_by_a_domain_cookie(new_cluster):
    cluster = new_cluster(servers_per_region=1)
    configure(cluster, regions=["virginia", "dublin"])
    remove_redis(cluster)
    open_shops(cluster, by="learned:SID", domain="example.com")
    share_cookie_key(cluster)
    start(cluster)
    user = Browser(cluster)
    user.visit("dublin")
    assert user.cookies.keys() == {"SID", "gslb-web"}

    def redirect_region(cookie_header):
        return request(cluster, "edge-1", Cookie=cookie_header).headers["x-gslb-region"]

    assert redirect_region("") == "virginia"
    assert redirect_region(user.cookie_header) == "dublin"
    assert redirect_region(f"SID={user.cookies['SID']}") == "virginia"


def test_only_the_loss_of_their_region_logs_users_out_and_failback_decides_about_the_return(
    new_cluster,
):
    # Without a third region, virginia couldn't tell the loss of dublin from its own isolation.
    cluster = new_cluster(region_count=3)
    configure(cluster)
    remove_redis(cluster)
    share_cookie_key(cluster)
    for region in ("dublin", "virginia"):
        file = cluster.file(f"{region}.yaml")
        pool = file.get(POOL)
        file.update(
            "balancer",
            routes=[{"match": {"path": f"/{name}/*"}, "pool": name} for name in FAILBACKS],
            pools={name: pool | {"sticky": {"failback": FAILBACKS[name]}} for name in FAILBACKS},
        )
        for server in cluster.topology.servers_of(region):
            cluster.add(server, Shop)
    start_without_edge(cluster)
    cluster.wait(1)
    users = {name: Browser(cluster, f"/{name}/") for name in FAILBACKS}

    def logins(*regions):
        return {name: user.visit(*regions) for name, user in users.items()}

    def wait_for_dublin(state, within_s):
        cluster.until(
            lambda: region_status(cluster, "dublin", "virginia")["state"] == state, within_s
        )

    assert logins("dublin", "virginia", "dublin", "virginia") == {"never": 1, "later": 1, "now": 1}
    forwarded = 'gslb_remote_session_requests_total{result="forwarded"}'
    assert cluster.metric(forwarded, on="virginia") == 3 * 4

    cluster.kill("dublin")
    killed_at_s = clock.elapsed_s
    assert logins("virginia") == {"never": 2, "later": 2, "now": 2}
    wait_for_dublin("down", FAILOVER_S)
    assert logins("virginia", "virginia") == {"never": 2, "later": 2, "now": 2}

    # A session that returns to its first region has been forgotten there.
    cluster.start("dublin")
    wait_for_dublin("up", RETURN_S)
    assert logins("virginia") == {"never": 2, "later": 2, "now": 3}
    cluster.until(lambda: users["later"].visit("virginia") == 3, LATER_S + 1, poll_s=1)
    assert clock.elapsed_s - killed_at_s > LATER_S - 1  # a cookie has whole seconds
    assert logins("dublin", "virginia") == {"never": 2, "later": 3, "now": 3}


def test_users_of_a_public_name_stay_logged_in_during_a_drain(new_cluster):
    """As in docs/tutorials/start.md, requests have a name in a foreign zone, with a CNAME to the service."""
    public_name = "www.shop.test"
    cluster = new_cluster()
    configure(cluster, aliases=[public_name])
    open_shops(cluster, failback="never")
    share_cookie_key(cluster)
    start(cluster)
    users = [Browser(cluster, host=public_name) for _ in range(5)]

    def logins_at(region):
        cluster.until(lambda: dns_region(cluster) == region, RETURN_S)
        return [user.visit(region) for user in users]

    assert logins_at("dublin") == [1] * 5
    cluster.output("drain", "dublin")
    cluster.wait(SPREAD_S)
    assert logins_at("virginia") == [1] * 5
    cluster.output("undrain", "dublin")
    cluster.wait(SPREAD_S)
    assert logins_at("dublin") == [1] * 5

    cluster.kill(*cluster.topology.servers_of("dublin"))
    reply = users[0].send("dublin")
    assert reply.status == 401 and reply.body.startswith(b"virginia-")
    assert reply.headers["x-host"] == public_name


def test_a_region_with_a_wrong_clock_logs_nobody_out(new_cluster):
    """A session lasts an hour. Two of the three nodes know the right time."""
    cluster = new_cluster()
    configure(cluster)
    open_shops(cluster, failback="never")
    share_cookie_key(cluster)
    start(cluster)
    users = [Browser(cluster), Browser(cluster)]
    assert (users[0].visit("dublin"), users[1].visit("virginia")) == (1, 1)

    def wait_for_alert(text):
        cluster.until(lambda: text in str(node_status(cluster, "dublin")["alerts"]), 30, poll_s=1)

    for error_s, direction in ((2 * HOUR_S, "ahead"), (-2 * HOUR_S, "behind")):
        network.hosts["dublin-a"].clock_error_s = error_s
        wait_for_alert(f" s {direction}")
        users.append(Browser(cluster))
        for user in users:
            assert user.visit("dublin", "virginia", "dublin") == 1


@pytest.mark.parametrize(("stop", "are_servers_drained"), [("kill", True), ("freeze", False)])
def test_a_session_leaves_a_drained_region_for_good_when_its_servers_stop(
    new_cluster, stop, are_servers_drained
):
    cluster = new_cluster(servers_per_region=1)
    configure(cluster)
    share_cookie_key(cluster)
    open_shops(cluster, by="cookie")
    start(cluster)
    user = Browser(cluster)
    user.visit("dublin")
    cluster.output("drain", "dublin")
    if are_servers_drained:
        cluster.output("drain", "dublin/web", on="dublin-a")
    cluster.wait(3)
    assert user.visit("virginia") == 1

    getattr(cluster, stop)("dublin-web-1")
    cluster.wait(20)
    assert (user.visit("virginia"), user.server) == (2, "virginia-web-1")
    (cluster.start if stop == "kill" else cluster.thaw)("dublin-web-1")
    cluster.wait(10)
    assert (user.visit("virginia"), user.server) == (2, "virginia-web-1")


def test_no_session_waits_for_one_of_the_drained_servers_that_is_switched_off(new_cluster):
    cluster = new_cluster(servers_per_region=2)
    configure(cluster)
    share_cookie_key(cluster)
    open_shops(cluster, by="cookie")
    start(cluster)
    user = Browser(cluster)
    user.visit("dublin")
    cluster.output("drain", "dublin")
    cluster.output("drain", "dublin/web", on="dublin-a")
    with cluster.partition(user.server):
        cluster.wait(20)
        user.visit("virginia")
    assert user.server.startswith("virginia")


def test_a_region_whose_servers_are_drained_does_not_replace_one_that_fails_its_checks(new_cluster):
    cluster = new_cluster(servers_per_region=1)
    configure(cluster)
    start(cluster)
    cluster.output("drain", "dublin")
    cluster.output("drain", "dublin/web", on="dublin-a")
    cluster.servers["virginia-web-1"].statuses["/health"] = 500
    cluster.wait(LOST_S)
    assert cluster.resolve() == ["virginia"]
    assert cluster.get("virginia").status == 200
