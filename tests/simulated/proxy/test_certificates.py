"""Automatic certificates: who orders them, and how they reach the nodes despite faults."""

import asyncio
import shutil

import dns.message
import dns.rcode
import dns.rrset
import pytest

from gslb.common.json_documents import to_json
from gslb.control.certificates.acme import envelopes, schedule
from gslb.control.certificates.acme.models import (
    DELIVERIES,
    INVENTORY,
    HeldCertificate,
    KeyDelivery,
    OrderError,
    RenewalWindow,
    digest_of,
)
from gslb.control.cluster.sync.store_sync import LocalNode, StoreSync
from gslb.control.health import region_monitor
from gslb.store.signatures import Signer
from tests.simulation.certificate_authority import (
    AUTOMATIC,
    DAY_S,
    served_serial,
    use_automatic_certificates,
)
from tests.simulation.cluster import address
from tests.simulation.config_edits import use_node_keys
from tests.simulation.dynamic_updates import txt_records
from tests.simulation.helpers import region_states
from tests.simulation.programs import CLUSTER_KEY, Program
from tests.simulation.trace import NEAREST
from tests.support.tls.certificates import CLIENT_AUTH, SERVER_AUTH, Authority

OTHER = "other.example.com"
WILDCARD = "*.example.com"
ORDERED_S = 12  # from a start until all nodes have a certificate


def small(new_cluster, **topology):
    cluster = new_cluster(**{"region_count": 1, "servers_per_region": 1} | topology)
    return cluster, use_automatic_certificates(cluster)


def wait_for_serial(cluster, serial, *hosts, name=NEAREST, within_s=ORDERED_S):
    __tracebackhide__ = True
    for host in hosts or cluster.topology.regions:
        cluster.until(lambda host=host: served_serial(cluster, host, name) == serial, within_s, 0.5)


def certificate_problems(cluster, on="edge-1"):
    """Return the problems with names. That of a node which waits takes a moment to end."""
    problems = cluster.status(on).problems
    return [
        one
        for one in problems
        if one.rule == "certificate_renewal" and not one.component.endswith(" certificates")
    ]


def add_service(cluster, name, **settings):
    service = {"regions": cluster.topology.regions} | settings
    cluster.file("gslb.yaml").add(f"services/{name}", service)


def reload_all(cluster):
    cluster.deploy()
    for name in cluster.nodes:
        cluster.output("reload", "--accept", "no-answer", on=name)


def pages(cluster):
    alerts = cluster.trace.notifications
    return {(alert.rule, alert.subject) for alert in alerts if alert.level == "page"}


def with_https_probes(new_cluster):
    """Two regions whose probes and service checks fail until they have their certificates."""
    cluster, ca = small(new_cluster, region_count=2)
    ca.be_trusted()
    for region in cluster.topology.regions:
        cluster.file(f"{region}.yaml").set("url", f"https://{region}.example.com")
    cluster.file("gslb.yaml").update(f"services/{NEAREST}", check={"type": "http"})
    return cluster, ca


@pytest.mark.long
def test_an_installation_pages_nobody_but_an_outage_after_it_does(new_cluster):
    cluster, ca = with_https_probes(new_cluster)
    ca.unreachable_from = {"edge-1"}
    cluster.start("redis", "webhook", "dublin-web-1", "virginia-web-1", "edge-1")
    cluster.until(lambda: cluster.notified("mass_failure"), 20, 1.0)

    cluster.start("dublin")
    cluster.until(lambda: region_states(cluster)["dublin"] == "draining", 3)
    assert any("ca.test can't be reached" in one.text for one in certificate_problems(cluster))
    ca.unreachable_from = set()
    cluster.until(lambda: region_states(cluster) == {"dublin": "up", "virginia": "down"}, 30, 1.0)
    assert served_serial(cluster, "dublin", "virginia.example.com")  # for a failover
    assert txt_records("edge-1", f"_acme-challenge.{NEAREST}.") == []

    # The edge remembers which region has been up.
    cluster.kill("edge-1")
    cluster.start("edge-1")
    cluster.until(lambda: cluster.notified("region_down"), within_s=25)
    assert pages(cluster) == set()
    cluster.kill("dublin", "edge-1")
    cluster.start("edge-1")
    cluster.until(lambda: ("mass_failure", "regions") in pages(cluster), 20, 1.0)


@pytest.mark.long
def test_regions_page_nobody_while_they_wait_for_certificates_or_when_they_get_them(new_cluster):
    cluster, ca = with_https_probes(new_cluster)
    region_monitor.INSTALLATION_MAX_S = 0  # the wait may take days
    cluster.file("gslb.yaml").update(f"services/{NEAREST}/check", interval="30s")
    ca.unreachable_from = {"edge-1"}
    cluster.start()
    cluster.wait(14)
    assert region_states(cluster) == {"dublin": "draining", "virginia": "draining"}
    assert cluster.resolve() == ["dublin"]

    ca.unreachable_from = set()
    cluster.until(lambda: set(region_states(cluster).values()) == {"up"}, 20, 1.0)
    cluster.wait(7)  # the service's check hasn't run again yet
    assert cluster.problems() == set()
    assert len(ca.orders) == 3
    assert pages(cluster) == set()


@pytest.mark.long
def test_a_missing_leader_pages_only_after_the_installation(new_cluster):
    cluster, ca = with_https_probes(new_cluster)
    check = {"type": "http", "path": "/primary"}
    cluster.file("gslb.yaml").update(f"services/{NEAREST}", steering=["leader"], check=check)
    for server in cluster.servers.values():
        server.statuses["/primary"] = 503
    ca.unreachable_from = {"edge-1"}
    cluster.start()
    cluster.until(lambda: cluster.notified("no_leader"), 30, 1.0)
    assert pages(cluster) == set()
    ca.unreachable_from = set()
    cluster.until(lambda: pages(cluster) == {("no_leader", NEAREST)}, 60, 1.0)


def test_a_region_that_never_comes_up_pages_in_the_end(new_cluster):
    region_monitor.INSTALLATION_MAX_S = 5
    cluster, _ = small(new_cluster)
    cluster.start("redis", "webhook", "edge-1")
    cluster.until(lambda: ("mass_failure", "regions") in pages(cluster), 20, 1.0)


def test_a_service_avoids_the_region_that_lacks_its_certificate(new_cluster):
    """Dublin has the certificate of another service, and Virginia doesn't need any."""
    cluster, ca = small(new_cluster, region_count=2)
    cluster.file("virginia.yaml").remove("balancer/listen/1")
    add_service(cluster, OTHER)
    ca.refusals[OTHER] = OrderError("ca.test refuses: caa")
    cluster.start()
    cluster.until(lambda: served_serial(cluster, "dublin"), ORDERED_S, 0.5)
    cluster.until(lambda: cluster.resolve() == ["dublin"], 3)
    assert cluster.resolve(OTHER) == ["virginia"]
    [problem] = certificate_problems(cluster)
    assert problem.text == f"can't obtain a certificate for {OTHER}: ca.test refuses: caa"
    result = cluster.gslb("certificates")
    assert result.exit_code == 1
    assert "refuses: caa" in " ".join(result.stdout.split())

    del ca.refusals[OTHER]
    cluster.output("certificates", "renew", OTHER)
    cluster.until(lambda: cluster.resolve(OTHER) == ["dublin"], 5)
    assert len(ca.orders_for(NEAREST)) == 1
    assert "valid for 90 days" in cluster.output("certificates")


def test_nothing_is_ordered_until_resolvers_reach_the_edges(new_cluster):
    cluster, ca = small(new_cluster)
    file = cluster.file("gslb.yaml")
    file.update(f"services/{NEAREST}", aliases=["shop.example.org"])
    cluster.start()
    wait_for_serial(cluster, 1)
    [problem] = cluster.until(lambda: certificate_problems(cluster), 3)
    assert [order.name for order in ca.orders] == [NEAREST]

    # The edge stands in for the other provider, too. It doesn't transfer the challenge there.
    words = cluster.output("check").split()
    owner, _, target = words[words.index("CNAME") - 1 :][:3]
    assert f"{owner} CNAME {target} is missing" in problem.text
    records = [{"name": owner, "type": "CNAME", "data": target}]
    file.add("zones/example.org", {"nameservers": {"ns.example.net.": []}, "records": records})
    reload_all(cluster)
    wait_for_serial(cluster, 2, name="shop.example.org")


class FixedDns(Program, asyncio.DatagramProtocol):
    """Denies all but its records, as a resolver with cached NSEC records does (RFC 8198)."""

    def __init__(self, host):
        super().__init__(host)
        self.records = {}

    async def main(self):
        loop = asyncio.get_running_loop()
        self.transport, _ = await loop.create_datagram_endpoint(lambda: self, ("0.0.0.0", 53))
        await asyncio.Event().wait()

    def datagram_received(self, data, source):
        response = dns.message.make_response(dns.message.from_wire(data))
        name = response.question[0].name
        if record := self.records.get(name.to_text(omit_final_dot=True)):
            response.answer.append(dns.rrset.from_text(name, 60, "IN", *record))
        else:
            response.set_rcode(dns.rcode.NXDOMAIN)
        self.transport.sendto(response.to_wire(), source)


def use_caching_resolver(cluster, *name_servers):
    resolver = cluster.add("resolver", FixedDns)
    resolver.records["example.com"] = "NS", "ns.example.com."
    resolver.records["ns.example.com"] = "A", *name_servers
    file = cluster.file("gslb.yaml")
    file.set("probe/resolvers", [address("resolver")])
    file.set("zones/example.com/nameservers", {"ns": name_servers})
    return resolver


@pytest.mark.parametrize("is_behind_nat", [False, True])
def test_a_resolver_that_denies_the_challenge_prevents_no_order(new_cluster, is_behind_nat):
    cluster, ca = small(new_cluster)
    use_caching_resolver(cluster, "192.0.2.53" if is_behind_nat else address("edge-1"))
    cluster.start("redis", "resolver", "edge-1")
    cluster.until(lambda: ca.orders and ca.orders[0].serial, ORDERED_S + 4)


@pytest.mark.long
def test_a_cname_counts_although_its_target_is_denied_and_an_edge_is_off(new_cluster):
    cluster, ca = small(new_cluster, edge_count=2)
    resolver = use_caching_resolver(cluster, address("edge-1"), address("edge-2"))
    cluster.file("gslb.yaml").update(f"services/{NEAREST}", aliases=["shop.example.org"])
    cluster.start("redis", "resolver", "edge-1")
    [line] = cluster.until(lambda: cluster.logged("edge-1", " CNAME "), 2 * ORDERED_S)
    resolver.records["_acme-challenge.shop.example.org"] = line.split()[-4:-2]
    cluster.until(lambda: ca.orders_for("shop.example.org"), ORDERED_S)


@pytest.mark.parametrize("hosts", [["resolver"], ["resolver", "edge-1"], ["redis"]], ids="+".join)
def test_nothing_is_ordered_while_the_zone_has_another_provider(new_cluster, hosts):
    """The resolver plays that provider, too. The host of Redis answers no queries."""
    cluster, ca = small(new_cluster)
    resolver = use_caching_resolver(cluster, address("edge-1"))
    resolver.records["ns.example.com"] = "A", *map(address, hosts)
    cluster.start("redis", "resolver", "edge-1")
    cluster.until(lambda: cluster.logged("edge-1", "is example.com delegated"), ORDERED_S)
    assert ca.orders == []


def test_another_edge_takes_over_from_one_that_dies_halfway(new_cluster):
    schedule.ORDER_PAUSES_S = (20,)
    cluster, ca = small(new_cluster, edge_count=2)
    cluster.start()
    cluster.until(lambda: ca.orders, ORDERED_S)
    cluster.kill("edge-1")
    wait_for_serial(cluster, 2, within_s=30)  # it asks the dead name server twice
    first, second = ca.orders
    assert (first.edge, second.edge) == ("edge-1", "edge-2")
    assert second.at_s - first.at_s >= 19

    cluster.start("edge-1")
    cluster.wait(8)
    assert len(ca.orders) == 2
    assert "valid" in cluster.output("certificates", on="edge-1")


def test_another_edge_takes_over_from_one_that_cant_reach_the_ca(new_cluster):
    cluster, ca = small(new_cluster, edge_count=2)
    ca.unreachable_from = {"edge-1"}
    cluster.start()
    wait_for_serial(cluster, 1)
    assert [order.edge for order in ca.orders] == ["edge-2"]
    assert certificate_problems(cluster) == []


def test_the_ca_isnt_told_while_an_edge_answers_without_the_challenge(new_cluster):
    """edge-2 has lost Redis, so it doesn't get the record. It doesn't order by itself either."""
    cluster, ca = small(new_cluster, edge_count=2)
    with cluster.partition("edge-2", "redis"):
        cluster.start()
        cluster.wait(ORDERED_S + 2)
        assert ca.orders == []
        [problem] = certificate_problems(cluster, on="edge-2")
        assert "Redis is unreachable" in problem.text
    wait_for_serial(cluster, 1)
    assert len(ca.orders) == 1


def test_a_certificate_that_redis_and_the_edge_have_lost_is_not_ordered_again(new_cluster):
    cluster, ca = small(new_cluster)
    use_node_keys(cluster)
    cluster.start()
    wait_for_serial(cluster, 1)

    cluster.kill("redis", "edge-1", "dublin")
    cluster.start("dublin")
    wait_for_serial(cluster, 1, within_s=2)

    # The region returns the certificate to an edge without a disk, through an empty Redis.
    shutil.rmtree(cluster.nodes["edge-1"].state_directory)
    cluster.start()
    cluster.wait(ORDERED_S)
    cluster.kill("dublin")
    shutil.rmtree(cluster.nodes["dublin-a"].state_directory)
    cluster.start("dublin")
    wait_for_serial(cluster, 1, within_s=3)
    assert len(ca.orders) == 1


def test_a_rate_limit_holds_across_a_restart_and_for_other_edges(new_cluster):
    schedule.ORDER_PAUSES_S = (1,)
    cluster, ca = small(new_cluster, edge_count=2)
    ca.refusals[NEAREST] = OrderError("ca.test refuses: rateLimited", 3 * 3600)
    cluster.start("redis", "edge-1", "edge-2")
    cluster.until(lambda: ca.orders, ORDERED_S)
    cluster.wait(2)
    cluster.kill("edge-1", "edge-2", "redis")
    cluster.start("redis", "edge-2")
    cluster.wait(ORDERED_S)
    assert len(ca.orders) == 1

    ca.refusals.clear()
    ca.skip(3 * 3600)
    cluster.until(lambda: ca.orders[-1].serial, ORDERED_S)


def test_a_renewal_reaches_one_node_after_another(new_cluster):
    """The clocks move 80 days ahead. The front door serves the name, too."""
    cluster, ca = small(new_cluster, region_count=2)
    cluster.file("gslb.yaml").set("reload/canary", "6s")
    cluster.file("gslb.yaml").set("edge/frontdoor", {"listen": [AUTOMATIC], "mode": "redirect"})
    cluster.start()
    hosts = "edge-1", "dublin", "virginia"
    wait_for_serial(cluster, 1, *hosts)

    ca.skip(80 * DAY_S)
    wait_for_serial(cluster, 2, "edge-1", within_s=5)
    cluster.wait(4)
    assert [served_serial(cluster, host) for host in hosts] == [2, 1, 1]
    wait_for_serial(cluster, 2, "dublin", within_s=3)
    assert served_serial(cluster, "virginia") == 1
    wait_for_serial(cluster, 2, "virginia", within_s=5)
    assert len(ca.orders) == 2


def test_a_failing_renewal_of_six_days_is_a_ticket_and_then_a_page(new_cluster):
    cluster, ca = small(new_cluster)
    ca.lifetime_s = 6 * DAY_S
    add_service(cluster, OTHER)
    cluster.start()
    cluster.until(lambda: served_serial(cluster, "dublin"), ORDERED_S, 0.5)
    old = served_serial(cluster, "dublin")
    assert certificate_problems(cluster) == []
    assert "overdue" not in cluster.output("certificates")

    ca.uses_other_key = True
    ca.skip(3.1 * DAY_S)
    cluster.wait(4)
    [problem] = certificate_problems(cluster)
    assert "is for another key" in problem.text
    assert problem.level == "ticket"

    # One name that fails doesn't keep the other from being renewed.
    ca.uses_other_key = False
    ca.refusals[NEAREST] = OrderError("ca.test refuses: caa")
    ca.skip(2 * DAY_S)
    cluster.until(lambda: served_serial(cluster, "dublin", OTHER) > 4, 10, 0.5)
    cluster.wait(2)
    levels = {(one.rule, one.component): one.level for one in certificate_problems(cluster)}
    assert levels == {
        ("certificate_renewal", NEAREST): "page",
        ("certificate_renewal", f"{NEAREST} order"): "ticket",
    }
    assert served_serial(cluster, "dublin") == old
    assert "overdue" in cluster.output("certificates")


def test_files_of_six_days_are_no_problem_until_a_renewal_lacks_their_usage(new_cluster, tmp_path):
    cluster, _ = small(new_cluster)
    authority = Authority(tmp_path / "files")
    issued = authority.issue(NEAREST, days=6, age_days=0, usages=[SERVER_AUTH])
    use_listener(cluster, AUTOMATIC | {"tls": {"certificates": [issued.pair]}})
    cluster.start()
    old = cluster.until(lambda: served_serial(cluster, "dublin"), 5)
    cluster.wait(3)
    assert certificate_problems(cluster) == []

    authority.issue(NEAREST, days=6, age_days=0, usages=[CLIENT_AUTH]).copy_to(issued)
    [problem] = cluster.until(lambda: certificate_problems(cluster), 8)
    assert "lacks the extended key usage serverAuth" in problem.text
    assert served_serial(cluster, "dublin") == old


def test_a_certificate_that_expired_while_all_nodes_were_off_is_reported_and_renewed(new_cluster):
    cluster, ca = small(new_cluster)
    cluster.start()
    cluster.until(lambda: served_serial(cluster, "dublin"), ORDERED_S, 0.5)
    old = served_serial(cluster, "dublin")
    cluster.stop(*cluster.nodes)
    ca.skip(100 * DAY_S)
    ca.unreachable_from = {"edge-1"}
    cluster.start(*cluster.nodes)
    cluster.wait(4)
    [problem] = (one for one in certificate_problems(cluster) if one.component == NEAREST)
    assert (problem.level, problem.text.endswith("has expired")) == ("page", True)

    ca.unreachable_from = set()
    cluster.until(lambda: served_serial(cluster, "dublin") > old, 2 * ORDERED_S, 0.5)


def test_a_certificate_that_begins_far_in_the_future_is_refused(new_cluster):
    cluster, ca = small(new_cluster)
    ca.backdate_s = -30 * DAY_S
    cluster.start()

    def is_reported():
        return any("isn't valid yet" in problem.text for problem in certificate_problems(cluster))

    cluster.until(is_reported, ORDERED_S, 1.0)
    assert served_serial(cluster, "dublin") == 0


def test_the_cas_window_decides_when_to_renew(new_cluster):
    schedule.WINDOW_CHECK_MIN_S = 1
    cluster, ca = small(new_cluster)
    ca.windows[1] = RenewalWindow(ca.unix_s + 64 * DAY_S, ca.unix_s + 65 * DAY_S, 1)
    cluster.start()
    wait_for_serial(cluster, 1)
    ca.skip(62 * DAY_S)
    cluster.wait(3)
    assert len(ca.orders) == 1

    ca.windows[1] = RenewalWindow(ca.unix_s - 2, ca.unix_s - 1, 1)
    wait_for_serial(cluster, 2, within_s=5)


@pytest.mark.long
def test_a_leaked_key_is_replaced_and_only_then_revoked_at_any_edge(new_cluster):
    cluster, ca = small(new_cluster, edge_count=2)
    cluster.start()
    wait_for_serial(cluster, 1)
    assert cluster.gslb("certificates", "revoke", OTHER, on="edge-2").exit_code == 2
    ca.refusals[NEAREST] = OrderError("ca.test refuses")
    cluster.output("certificates", "revoke", NEAREST, on="edge-2")
    cluster.wait(8)
    cluster.kill("edge-2")
    cluster.start("edge-2")
    cluster.wait(1)
    shown = cluster.output("certificates", on="edge-2", exit_code=1)
    assert "leaked" in shown
    assert "valid" not in shown

    del ca.refusals[NEAREST]
    cluster.output("certificates", "renew", NEAREST, on="edge-2")
    wait_for_serial(cluster, 3)
    assert ca.revoked == []
    ca.unreachable_from = {"edge-2"}
    [problem] = cluster.until(lambda: certificate_problems(cluster, "edge-2"), 10, 0.5)
    assert f"can't revoke the leaked certificate for {NEAREST}" in problem.text
    ca.unreachable_from = set()
    cluster.until(lambda: ca.revoked == [1], 10, 0.5)
    cluster.wait(1)
    assert "leaked" not in cluster.output("certificates", on="edge-2")


def test_a_slow_order_leaves_the_nodes_their_time_to_switch(new_cluster):
    cluster, ca = small(new_cluster)
    cluster.start()
    wait_for_serial(cluster, 1)
    ca.validation_s = 6
    cluster.output("certificates", "revoke", NEAREST)
    cluster.until(lambda: ca.revoked == [1], 2 * ORDERED_S, 0.1)
    assert served_serial(cluster, "dublin") == 2


def test_a_revoked_certificate_isnt_valid_when_its_name_returns(new_cluster):
    cluster, ca = small(new_cluster)
    add_service(cluster, OTHER)
    cluster.start()
    serial = cluster.until(lambda: served_serial(cluster, "dublin", OTHER), ORDERED_S, 0.5)
    cluster.file("gslb.yaml").remove(f"services/{OTHER}")
    reload_all(cluster)
    cluster.output("certificates", "revoke", OTHER)
    cluster.until(lambda: ca.revoked == [serial], ORDERED_S, 0.5)

    add_service(cluster, OTHER)
    reload_all(cluster)
    assert "revoked" in cluster.output("certificates", exit_code=1)
    wait_for_serial(cluster, 3, name=OTHER)
    assert ca.revoked == [serial]


def test_a_trusted_certificate_isnt_replaced_by_one_that_clients_would_reject(new_cluster):
    cluster, ca = small(new_cluster)
    ca.be_trusted()
    cluster.start()
    wait_for_serial(cluster, 1)
    ca.authority = Authority(ca.authority.file.parent, "staging")
    cluster.file("gslb.yaml").set("acme/directory", "https://staging.ca.test/directory")
    reload_all(cluster)
    [problem] = cluster.until(lambda: certificate_problems(cluster), 8)
    assert f"the new certificate for {NEAREST} isn't used at dublin/a" in problem.text
    assert served_serial(cluster, "dublin") == 1

    add_service(cluster, OTHER)
    cluster.file("gslb.yaml").remove(f"services/{NEAREST}")
    reload_all(cluster)
    cluster.until(lambda: not certificate_problems(cluster), 5)


def test_a_leaked_certificate_is_replaced_even_by_one_that_clients_would_reject(new_cluster):
    cluster, ca = small(new_cluster)
    ca.be_trusted()
    cluster.start()
    wait_for_serial(cluster, 1)
    ca.authority = Authority(ca.authority.file.parent, "unknown")
    cluster.output("certificates", "revoke", NEAREST)
    cluster.until(lambda: ca.revoked == [1], 2 * ORDERED_S, 0.1)
    assert served_serial(cluster, "dublin") == 2


def use_listener(cluster, listener):
    cluster.file("dublin.yaml").set("balancer/listen/1", listener)


def restart_dublin(cluster):
    cluster.kill("dublin")
    cluster.start("dublin")
    cluster.wait(2)


@pytest.mark.parametrize("change", ["reload", "restart"])
def test_files_stay_in_use_until_each_name_has_its_certificate(new_cluster, tmp_path, change):
    cluster, ca = small(new_cluster, region_count=2)
    cluster.file("virginia.yaml").remove("balancer/listen/1")
    add_service(cluster, OTHER)
    folder = tmp_path / "files"
    unused = (f"host-{number}.example.org" for number in range(400))  # beyond CHAIN_MAX_CHARACTERS
    issued = Authority(folder).issue(NEAREST, OTHER, *unused, passphrase="secret")
    (folder / "passphrase").write_text("secret")
    pair = issued.pair | {"passphrase_file": folder / "passphrase"}
    use_listener(cluster, AUTOMATIC | {"tls": {"certificates": [pair]}})
    ca.refusals[OTHER] = OrderError("ca.test refuses: caa")
    cluster.start()
    old = cluster.until(lambda: served_serial(cluster, "dublin"), 5)

    use_listener(cluster, AUTOMATIC)
    cluster.deploy()
    if change == "reload":
        issued.key.unlink()
        cluster.output("reload", on="dublin-a")
    else:
        restart_dublin(cluster)
    assert served_serial(cluster, "dublin") == old

    shutil.rmtree(folder)
    restart_dublin(cluster)
    assert served_serial(cluster, "dublin") == old
    cluster.output("reload")
    serial = cluster.until(lambda: ca.orders_for() and ca.orders_for()[0].serial, ORDERED_S)
    wait_for_serial(cluster, serial, "dublin")
    assert served_serial(cluster, "dublin", OTHER) == old
    cluster.until(lambda: cluster.resolve(OTHER) == ["dublin"], ORDERED_S)


def test_the_files_of_a_removed_listener_replace_no_automatic_certificate(new_cluster, tmp_path):
    cluster, ca = small(new_cluster)
    pair = Authority(tmp_path / "files").issue(NEAREST).pair
    internal = {"address": "0.0.0.0:8443", "tls": {"certificates": [pair]}}
    cluster.file("dublin.yaml").append("balancer/listen", internal)
    cluster.start()
    wait_for_serial(cluster, 1)

    cluster.file("dublin.yaml").remove("balancer/listen/2")
    cluster.deploy()
    cluster.kill("dublin")
    cluster.start("dublin")
    assert cluster.until(lambda: served_serial(cluster, "dublin"), 5) == ca.orders[0].serial


def test_names_use_a_wildcard_and_keep_it_until_they_have_their_own(new_cluster):
    cluster, ca = small(new_cluster)
    add_service(cluster, WILDCARD)
    cluster.start()
    wait_for_serial(cluster, 1)
    cluster.wait(2)
    assert [order.name for order in ca.orders] == [WILDCARD]

    ca.unreachable_from = {"edge-1"}
    cluster.file("gslb.yaml").remove(f"services/{WILDCARD}")
    reload_all(cluster)
    assert served_serial(cluster, "dublin") == 1
    ca.unreachable_from = set()
    wait_for_serial(cluster, 2)


def test_a_name_keeps_its_certificate_until_a_new_wildcard_is_trusted(new_cluster):
    cluster, ca = small(new_cluster)
    ca.be_trusted()
    cluster.start()
    wait_for_serial(cluster, 1)
    trusted = ca.authority
    ca.authority = Authority(trusted.file.parent, "staging")
    add_service(cluster, WILDCARD)
    reload_all(cluster)
    wait_for_serial(cluster, 2, name=OTHER)
    cluster.until(lambda: certificate_problems(cluster), 8)
    assert served_serial(cluster, "dublin") == 1

    ca.authority = trusted
    cluster.output("certificates", "renew", WILDCARD)
    wait_for_serial(cluster, 3)


class ScriptedNode(Program):
    """Has all keys of a node, and reports whatever the test puts into `payload`."""

    def __init__(self, host, node_key):
        super().__init__(host)
        self.node = "virginia/a"
        self.signer = Signer("simulated")
        self.signer.configure([CLUSTER_KEY], required=True, node_key=node_key)
        self.exchange = envelopes.KeyExchange()
        self.payload = {}
        self.public_keys = {}
        self.received = {}

    async def main(self):
        required = {"region": "virginia", "state": "up"}
        node = LocalNode(name=self.node, incarnation=1, report=lambda: required | self.payload)
        sync = StoreSync([f"redis://{address('redis')}"], self.signer, node)
        sync.members.want(DELIVERIES, [""])
        sync.members.watch(self._receive, INVENTORY, DELIVERIES)
        await sync.run()

    def _receive(self, member):
        if not (inventory := member.get(INVENTORY)):
            return
        self.public_keys[member.node] = inventory.public_key
        for delivery in member.get(DELIVERIES):
            for encrypted in delivery.keys.values():
                if key := self.exchange.decrypt(delivery.public, encrypted, inventory.public_key):
                    held = HeldCertificate(delivery.public, key, None)
                    self.received.setdefault(delivery.public.name, held)

    def claim(self, versions):
        versions = {digest_of(name): version for name, version in versions.items()}
        self.payload[INVENTORY.name] = {
            "public_key": self.exchange.public_key,
            "versions": versions,
        }

    def send(self, *certificates):
        deliveries = [
            KeyDelivery(
                held.public,
                {node: self.exchange.encrypt(held, key) for node, key in self.public_keys.items()},
            )
            for held in certificates
        ]
        self.payload[DELIVERIES.name] = to_json(deliveries)


def test_a_region_gets_only_its_own_keys_and_its_old_certificate_replaces_no_newer_one(new_cluster):
    cluster, ca = small(new_cluster, region_count=2)
    add_service(cluster, OTHER, regions=["dublin"])
    keys = use_node_keys(cluster)
    virginia = cluster.add("virginia-a", lambda host: ScriptedNode(host, keys["virginia"]))
    virginia.claim({NEAREST: 0, OTHER: 0, "evil.example.com": 0})
    cluster.start()
    cluster.until(lambda: served_serial(cluster, "dublin", OTHER) and virginia.received, ORDERED_S)
    cluster.wait(1)
    assert virginia.received.keys() == {NEAREST}
    assert {order.name for order in ca.orders} == {NEAREST, OTHER}

    cluster.output("certificates", "renew", NEAREST)
    wait_for_serial(cluster, 3, "dublin")
    version = cluster.api("/status")["automatic_certificates"]

    virginia.send(virginia.received[NEAREST])
    cluster.wait(3)
    after = cluster.api("/status")["automatic_certificates"]
    assert [row["version"] for row in after] == [row["version"] for row in version]
    assert served_serial(cluster, "dublin") == 3
