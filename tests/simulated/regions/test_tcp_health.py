"""Regions and services fail over by the state of TCP pools."""

import asyncio
import re

import pytest
from ruamel.yaml import YAML

from gslb.edge.dns.transfers.damper import DOWN_S
from gslb.health.regions.observed_weight import AWAY_MIN_S
from gslb.health.regions.serving import SERVER_CHECK_DELAY_S
from gslb.tools.demo.clients import get
from tests.simulation.cluster import RECEIVER, address
from tests.simulation.config_edits import remove_redis
from tests.simulation.helpers import (
    BERLIN,
    FAILOVER_S,
    RETURN_S,
    SERVERS_LOST_S,
    SPREAD_S,
    alert_at_once,
    configure,
    dns_region,
    explain,
    hold_connection,
    keeps,
    region_status,
    share_cookie_key,
    start,
    transfer,
)
from tests.simulation.programs import HTTP_PORT, Server
from tests.simulation.trace import NEAREST
from tests.support.clusters.sandbox import ROOT

MAIL = "mail.example.com"
SMTP_PORT = 25
SUBNETS = [f"85.214.{number}.0/24" for number in range(20)]  # a lower weight would move some
LOST_S = SERVERS_LOST_S + FAILOVER_S
NOT_FOUND = [{"match": {}, "respond": {"status": 404}}]


def tcp_only(new_cluster, pool_count, routes=(), **settings):
    """In dublin, each server is a TCP pool, whose listener has the port 5000 plus its number."""
    cluster = new_cluster(servers_per_region=pool_count)
    configure(cluster)
    servers = dict(enumerate(cluster.topology.servers_of("dublin"), 1))
    pools = {
        f"pool-{number}": {"servers": [{"host": address(name), "port": HTTP_PORT}], **settings}
        for number, name in servers.items()
    }
    listeners = [{"address": f"0.0.0.0:{5000 + one}", "tcp": f"pool-{one}"} for one in servers]
    listen = [f"0.0.0.0:{HTTP_PORT}", *listeners]
    cluster.file("dublin.yaml").update("balancer", listen=listen, pools=pools, routes=routes)
    start(cluster)
    return cluster


@pytest.mark.parametrize(
    ("pool_count", "routes"), [(1, []), (2, NOT_FOUND)], ids=["no routes", "a route that responds"]
)
def test_a_region_with_only_tcp_pools_is_up_while_one_has_a_server(new_cluster, pool_count, routes):
    cluster = tcp_only(new_cluster, pool_count, routes)
    assert get(f"http://{address('dublin-a')}:5001/").body == b"dublin-web-1"
    assert cluster.get("dublin", "/secret").status == 404

    for name in cluster.topology.servers_of("dublin"):
        assert not any("/secret" in head for head in cluster.servers[name].requests)
        assert region_status(cluster, "dublin")["state"] == "up"
        cluster.kill(name)
        cluster.wait(LOST_S)
    assert region_status(cluster, "dublin")["state"] == "down"
    assert dns_region(cluster) == "virginia"


def test_a_region_whose_tcp_pools_all_have_a_role_stays_up(new_cluster):
    cluster = tcp_only(new_cluster, 2, role="primary", health={"type": "http"})
    cluster.kill(*cluster.topology.servers_of("dublin"))
    cluster.wait(LOST_S)
    assert dns_region(cluster) == "dublin"


def test_a_region_with_a_primary_stays_up_without_its_replicas(new_cluster):
    cluster = tcp_only(new_cluster, 2, health={"type": "http"})
    cluster.file("dublin.yaml").update("balancer/pools/pool-1", role="primary")
    cluster.deploy("dublin-a")
    cluster.output("reload", on="dublin-a")
    cluster.kill("dublin-web-2")
    cluster.wait(LOST_S)
    assert {dns_region(cluster, subnet) for subnet in SUBNETS} == {"dublin"}


# Services with a `tcp_pool`


def recipe():
    """Return the balancer and the services of "Mail at two sites" in the documentation."""
    section = (ROOT / "docs/reference/tcp.md").read_text().partition("## Mail at two sites")[2]
    region, cluster = re.findall(r"```yaml[^\n]*\n(.*?)```", section, re.DOTALL)[:2]
    return YAML(typ="safe").load(region)["balancer"], YAML(typ="safe").load(cluster)["services"]


class MailServer(Server):
    port = SMTP_PORT

    def accept(self, transport):
        transport.set_protocol(_SmtpSession(transport))


class _SmtpSession(asyncio.Protocol):
    def __init__(self, transport):
        self._transport = transport

    def data_received(self, data):
        self._transport.write(
            b"220 ready\r\n" if data.startswith(b"PROXY TCP4 ") else b"221 bye\r\n"
        )


def mail_sites(new_cluster, mail=(), **topology):
    """Return the recipe as a cluster that isn't started. The first server of a site is for mail."""
    cluster = new_cluster(**topology)
    configure(cluster)
    balancer, services = recipe()
    service = services[MAIL] | {"regions": cluster.topology.regions} | dict(mail)
    cluster.file("gslb.yaml").add(f"services/{MAIL}", service)
    for region in cluster.topology.regions:
        first = cluster.topology.servers_of(region)[0]
        cluster.add(first, MailServer)
        file = cluster.file(f"{region}.yaml")
        file.update("balancer/pools/web", servers=file.get("balancer/pools/web/servers")[1:])
        servers = [{"host": address(first), "port": SMTP_PORT}]
        file.add("balancer/pools/smtp", balancer["pools"]["smtp"] | {"servers": servers})
        file.append("balancer/listen", balancer["listen"][-1])
    return cluster


def answers(cluster):
    """Return the regions in the answers for mail and for the website."""
    return (*cluster.resolve(MAIL), *cluster.resolve())


def stays(cluster, expected, for_s):
    keeps(cluster, lambda: answers(cluster) == expected, for_s)


@pytest.mark.parametrize(
    ("has_redis", "node_count"), [(True, 1), (False, 2)], ids=["Redis", "no Redis"]
)
def test_only_mail_leaves_a_region_whose_mail_servers_die(new_cluster, has_redis, node_count):
    cluster = mail_sites(new_cluster, nodes_per_region=node_count)
    alert_at_once(cluster, "service_down")
    if not has_redis:
        remove_redis(cluster)
    start(cluster)
    stays(cluster, ("dublin", "dublin"), for_s=3)
    assert not cluster.metric('gslb_tcp_connections_total{pool="smtp",result="ok"}', on="dublin-a")

    cluster.kill("dublin-web-1")
    cluster.until(lambda: answers(cluster) == ("virginia", "dublin"), LOST_S + SERVER_CHECK_DELAY_S)
    assert cluster.logged("edge-1", "pool smtp has no servers left")
    assert "pool smtp has no servers left" in str(explain(cluster, BERLIN, MAIL))
    cluster.until(lambda: ("service_down", f"{MAIL}@dublin") in cluster.alerts(), within_s=2)
    assert b"smtp" not in cluster.get("dublin", "/.well-known/gslb").body

    cluster.start("dublin-web-1")
    cluster.until(lambda: answers(cluster) == ("dublin", "dublin"), within_s=2 * RETURN_S)


def test_mail_leaves_only_if_no_node_reaches_its_servers(new_cluster):
    cluster = mail_sites(new_cluster, nodes_per_region=2)
    start(cluster)
    moved_s = LOST_S + SERVER_CHECK_DELAY_S
    with cluster.partition("dublin-a", "dublin-web-1"):
        stays(cluster, ("dublin", "dublin"), for_s=moved_s)
        cluster.kill("dublin-web-1")
        cluster.until(lambda: answers(cluster) == ("virginia", "dublin"), moved_s)


@pytest.mark.parametrize("mail", [{}, {"failback": "manual", "failover_delay": "0s"}], ids=str)
def test_mail_stays_while_the_web_servers_die_and_return(new_cluster, mail):
    cluster = mail_sites(new_cluster, mail)
    start(cluster)
    cluster.kill("dublin-web-2")
    keeps(cluster, lambda: dns_region(cluster, service=MAIL) == "dublin", LOST_S)
    assert answers(cluster) == ("dublin", "virginia")
    assert not hold_connection(cluster, RECEIVER, "dublin-a", SMTP_PORT).is_set()

    cluster.wait(AWAY_MIN_S)  # so that the region gets a slow start
    cluster.start("dublin-web-2")
    for _ in range(15):
        cluster.wait(1)
        assert {dns_region(cluster, subnet, MAIL) for subnet in SUBNETS} == {"dublin"}
    assert region_status(cluster, "dublin")["state"] == "up"


def test_mail_still_leaves_a_region_without_web_servers(new_cluster):
    cluster = mail_sites(new_cluster)
    start(cluster)
    cluster.kill("dublin-web-2")

    def goes_to(region):
        cluster.until(lambda: answers(cluster) == (region, "virginia"), LOST_S)

    goes_to("dublin")
    cluster.output("override", "force", "down", "dublin")
    goes_to("virginia")
    cluster.output("undrain", "dublin")
    goes_to("dublin")
    cluster.kill("dublin")
    goes_to("virginia")


def test_secondaries_move_mail_only_when_the_edges_do(new_cluster):
    cluster = mail_sites(new_cluster)
    secondaries = [{"addresses": [address("clients")]}]
    cluster.file("gslb.yaml").update("zones/example.com", secondaries=secondaries)
    start(cluster)

    def transferred():
        _, regions = transfer(cluster)
        return regions[MAIL], regions[NEAREST]

    cluster.kill("dublin-web-2")
    cluster.wait(LOST_S + DOWN_S)
    assert transferred() == answers(cluster) == ("dublin", "virginia")
    cluster.kill("dublin-web-1")
    cluster.until(lambda: answers(cluster) == ("virginia", "virginia"), LOST_S)
    cluster.until(lambda: transferred() == ("virginia", "virginia"), SPREAD_S + DOWN_S, poll_s=1)


def test_mail_follows_the_region_where_an_edge_may_not_see_its_pools(new_cluster):
    cluster = mail_sites(new_cluster)
    share_cookie_key(cluster)
    cluster.deploy()
    for edge in cluster.topology.edges:
        (cluster.nodes[edge].config_directory / "cookie.key").write_text("d" * 64)
    start(cluster)
    assert answers(cluster) == ("dublin", "dublin")
    cluster.kill("dublin-web-1", "dublin-web-2")
    cluster.until(lambda: answers(cluster) == ("virginia", "virginia"), LOST_S)


def test_a_delayed_failback_applies_to_mail(new_cluster):
    cluster = mail_sites(new_cluster, {"failback": "after 12s"})
    start(cluster)
    cluster.kill("dublin-web-1")
    cluster.until(lambda: answers(cluster) == ("virginia", "dublin"), LOST_S)
    cluster.start("dublin-web-1")
    stays(cluster, ("virginia", "dublin"), for_s=12)
    cluster.until(lambda: answers(cluster) == ("dublin", "dublin"), within_s=2 * RETURN_S)


@pytest.mark.parametrize(
    ("settings", "away_s"), [({}, 4), ({"restart_timeout": "12s"}, 11)], ids=str
)
def test_a_restart_of_the_mail_servers_moves_nobody(new_cluster, settings, away_s):
    cluster = mail_sites(new_cluster)
    cluster.file("dublin.yaml").update("balancer/pools/smtp", **settings)
    start(cluster)
    cluster.kill("dublin-web-1")
    stays(cluster, ("dublin", "dublin"), for_s=away_s)
    cluster.start("dublin-web-1")
    stays(cluster, ("dublin", "dublin"), for_s=RETURN_S)
    assert cluster.logged("dublin-a", "pool smtp: restarting")


def test_a_strict_tcp_pool_gets_no_time_to_restart(new_cluster):
    cluster = mail_sites(new_cluster)
    cluster.file("dublin.yaml").update("balancer/pools/smtp", panic="fail")
    start(cluster)
    cluster.kill("dublin-web-1")
    cluster.until(lambda: answers(cluster) == ("virginia", "dublin"), within_s=4)


def test_a_manual_failback_waits_and_then_keeps_clients_from_the_pool(new_cluster):
    cluster = mail_sites(new_cluster, {"failback": "manual", "failover_delay": "10s"})
    cluster.file("dublin.yaml").append("balancer/listen", {"address": "0.0.0.0:81", "tcp": "web"})
    start(cluster)
    other_pool = hold_connection(cluster, RECEIVER, "dublin-a", 81)
    cluster.kill("dublin-web-1")
    stays(cluster, ("dublin", "dublin"), for_s=10)
    cluster.until(lambda: answers(cluster) == ("virginia", "dublin"), LOST_S)

    cluster.start("dublin-web-1")
    stays(cluster, ("virginia", "dublin"), for_s=2 * RETURN_S)
    assert hold_connection(cluster, RECEIVER, "dublin-a", SMTP_PORT).is_set()
    assert not other_pool.is_set()

    cluster.output("undrain", f"{MAIL}@dublin")
    cluster.until(lambda: answers(cluster) == ("dublin", "dublin"), RETURN_S)
    cluster.wait(SPREAD_S)
    closed = hold_connection(cluster, RECEIVER, "dublin-a", SMTP_PORT)
    assert not closed.is_set()
    cluster.output("drain", f"{MAIL}@dublin")
    cluster.until(closed.is_set, RETURN_S)


def test_requests_for_other_hosts_do_not_fail_over_with_mail(new_cluster):
    cluster = mail_sites(new_cluster, {"regions": ["dublin", "mumbai"]}, region_count=3)
    file = cluster.file("gslb.yaml")
    file.set("services", dict(sorted(file.get("services").items())))  # mail comes first
    file.update(f"services/{NEAREST}", regions=["dublin", "virginia"])
    start(cluster)
    cluster.kill("dublin-web-2")
    cluster.wait(LOST_S)
    assert cluster.get("dublin", host="other.example.org").body == b"virginia-web-2"


def test_no_command_says_that_clients_stay_where_the_service_is_down(new_cluster):
    cluster = mail_sites(new_cluster)
    start(cluster)
    cluster.kill("dublin-web-1")
    for _ in range(30):  # one client has an old answer
        hold_connection(cluster, RECEIVER, "dublin-a", SMTP_PORT)
    text = " ".join(cluster.output("explain", MAIL, "--client", BERLIN).split())
    assert "dublin is down" in text
    assert "stay in dublin" not in text
    assert "stay in dublin" not in " ".join(cluster.output("status", exit_code=1).split())
