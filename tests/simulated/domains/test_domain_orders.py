"""Edges order the certificate of a domain once it leads here, within the limits of the CA."""

import asyncio

import dns.flags
import dns.message
import dns.rcode
import pytest

from gslb.config.files.zone_names import inside
from gslb.control.certificates.acme.account import CaAccount
from gslb.control.certificates.acme.models import OrderError, OrderProgress, RenewalWindow
from tests.simulation.certificate_authority import DAY_S, served_serial, use_automatic_certificates
from tests.simulation.cluster import address
from tests.simulation.customer_dns import CustomerDns
from tests.simulation.helpers import reload
from tests.simulation.processes import clock
from tests.simulation.trace import NEAREST

OTHER = "other.example.com"
SHOP, BLOG, WIKI = (f"www.{customer}.example" for customer in ("shop", "blog", "wiki"))


def started(new_cluster, prepare=lambda cluster, ca: None, **topology):
    """Return a cluster whose own name has its certificate, and its CA."""
    cluster = new_cluster(region_count=1, servers_per_region=1, **topology)
    ca = use_automatic_certificates(cluster)
    ca.add_customer_dns()
    cluster.file("gslb.yaml").update(f"services/{NEAREST}", customer_domains=True)
    prepare(cluster, ca)
    cluster.start()
    cluster.until(lambda: served_serial(cluster, "dublin"), 20, poll_s=1)
    cluster.wait_ready()
    return cluster, ca


def add(cluster, *names, on="edge-1"):
    for name in names:
        cluster.api(f"/services/{NEAREST}/domains/{name}", method="PUT", on=on)


def add_with_cname(cluster, ca, *names, on="edge-1"):
    for name in names:
        ca.dns.records[name, "CNAME"] = [NEAREST]
        add(cluster, name, on=on)


def shown(cluster, name, on="edge-1"):
    """Return the state and the reason of a domain as one text."""
    domain = cluster.api(f"/services/{NEAREST}/domains/{name}", on=on)
    return f"{domain['state']}: {domain['reason']}"


def until_shown(cluster, name, text, within_s=10, on="edge-1"):
    try:
        cluster.until(lambda: text in shown(cluster, name, on), within_s, poll_s=1)
    except AssertionError:
        assert text in shown(cluster, name, on)


def certificate_problems(cluster, on="edge-1"):
    problems = cluster.status(on).problems
    return {one.component: one for one in problems if one.rule == "certificate_renewal"}


def test_only_domains_that_lead_to_their_service_are_ordered_and_others_say_why(new_cluster):
    def add_service(cluster, _):
        cluster.file("gslb.yaml").add(f"services/{OTHER}", {"regions": ["dublin"]})

    cluster, ca = started(new_cluster, add_service)
    region = address("dublin-a")
    expected = {
        "silent.example": "waiting: its DNS records can't be looked up",
        "servfail.example": "waiting: its DNS records can't be looked up",
        "none.example": f"waiting: add a CNAME to {NEAREST}",
        "loop.example": "waiting: its CNAME records form a loop",
        "other.example": f"waiting: its CNAME leads to another service: change it to {NEAREST}",
        "stray.example": "waiting: its AAAA record 2001:db8:bad::1 doesn't lead to the service",
        "www.caa.example": "waiting: the CAA records of caa.example forbid its certificate",
        "apex.example": "active: ",
        "moving.example": "active: ",
        SHOP: "active: ",
    }
    ca.dns.failures = {"silent.example": None, "servfail.example": dns.rcode.SERVFAIL}
    ca.dns.records = {
        ("loop.example", "CNAME"): ["loop.example"],
        ("other.example", "CNAME"): [OTHER],
        ("stray.example", "A"): [region],
        ("stray.example", "AAAA"): ["2001:db8:bad::1"],
        ("www.caa.example", "CNAME"): [NEAREST],
        ("caa.example", "CAA"): ['0 issue "other.test"'],
        ("apex.example", "A"): [region],
        ("apex.example", "CAA"): ['0 issue "ca.test"'],
        ("moving.example", "A"): ["198.51.100.7"],
        (SHOP, "CNAME"): [NEAREST],
    }
    add(cluster, *expected)
    record = cluster.api(f"/services/{NEAREST}/domains/moving.example")["challenge_record"]
    ca.dns.records[record["name"], "CNAME"] = [record["value"]]

    cluster.until(lambda: served_serial(cluster, "dublin", SHOP), 5, poll_s=0.5)
    for name, text in expected.items():
        until_shown(cluster, name, text, 15)
    ordered = {order.name: bool(order.token) for order in ca.orders if order.name in expected}
    assert ordered == {SHOP: True, "apex.example": True, "moving.example": False}
    assert certificate_problems(cluster) == {}
    assert cluster.metric(f'gslb_domains{{service="{NEAREST}",state="waiting"}}') == 7
    assert cluster.metric('gslb_domain_orders_total{result="issued"}') == 3


def test_a_new_cname_is_seen_although_the_resolver_still_denies_the_name(new_cluster):
    class NameServer(CustomerDns):
        async def _respond(self, query, source):
            assert inside(query.question[0].name.to_text(omit_final_dot=True), "shop.example")
            response = dns.message.make_response(query)
            response.flags |= dns.flags.AA
            if (
                name := query.question[0].name.to_text(omit_final_dot=True),
                "CNAME",
            ) in self.records:
                response.answer = [self._rrset(name, "CNAME")]
            self._transport.sendto(response.to_wire(), source)

    servers = []

    def add_server(cluster, ca):
        servers.append(cluster.add("ns", lambda host: NameServer(host, cluster), "192.0.2.54"))
        ca.dns.records["shop.example", "NS"] = ["ns.shop.example"]
        ca.dns.records["ns.shop.example", "A"] = ["192.0.2.54"]

    cluster, ca = started(new_cluster, add_server)
    add(cluster, SHOP)
    cluster.wait(2)
    assert f"{SHOP}." not in {name for _, name in ca.dns.questions}
    servers[0].records[SHOP, "CNAME"] = [NEAREST]
    cluster.until(lambda: ca.orders_for(SHOP), 12, poll_s=0.5)


def test_a_limit_on_a_name_and_a_slow_order_delay_no_other_domain(new_cluster):
    cluster, ca = started(new_cluster)
    detail = "too many certificates (50) already issued for 'blog.example' at 10.0.0.9"
    ca.refusals[BLOG] = OrderError(detail, DAY_S, is_temporary=True, kind="rateLimited")
    ca.polls[WIKI] = [OrderProgress()] * 100
    add_with_cname(cluster, ca, BLOG, WIKI)
    until_shown(cluster, BLOG, "failed: this name or its domain has reached a limit")
    assert "10.0.0.9" not in shown(cluster, BLOG)
    add_with_cname(cluster, ca, SHOP)
    until_shown(cluster, SHOP, "active")
    assert shown(cluster, WIKI) == "ordering: its certificate is being ordered"

    # Neither a removal nor a restart ends the pause.
    del ca.refusals[BLOG]
    for name in (BLOG, SHOP):
        cluster.api(f"/services/{NEAREST}/domains/{name}", method="DELETE")
    cluster.kill("edge-1")
    cluster.start("edge-1")
    cluster.wait_ready()
    cluster.wait(6)  # an edge accepts no change until it has heard the others
    add(cluster, BLOG, SHOP)
    for name in (BLOG, SHOP):
        until_shown(cluster, name, "the next attempt is at")
        assert len(ca.orders_for(name)) == 1
    assert certificate_problems(cluster) == {}


def test_the_next_edge_takes_over_with_the_pause_of_the_account(new_cluster):
    cluster, ca = started(new_cluster, edge_count=2)
    add(cluster, SHOP, on="edge-2")
    cluster.wait(2)
    add_with_cname(cluster, ca, SHOP, on="edge-2")  # the acting edge checks it at once
    cluster.until(lambda: ca.orders_for(SHOP), 3)
    until_shown(cluster, SHOP, "active", on="edge-2")

    detail = "too many new orders (300) from this account"
    ca.refusals[BLOG] = OrderError(detail, 3600, is_temporary=True, kind="rateLimited")
    add_with_cname(cluster, ca, BLOG)
    until_shown(cluster, BLOG, "ordering: it is queued", on="edge-2")
    cluster.kill("edge-1")
    add_with_cname(cluster, ca, WIKI, on="edge-2")
    until_shown(cluster, WIKI, "ordering: it is queued", 20, on="edge-2")
    assert ca.orders_for(WIKI) == []

    ca.skip(3600 + 60)
    until_shown(cluster, WIKI, "active", on="edge-2")
    assert [order.edge for order in ca.orders_for(SHOP) + ca.orders_for(WIKI)] == [
        "edge-1",
        "edge-2",
    ]


def test_new_domains_wait_for_their_allowance_but_a_renewal_does_not(new_cluster):
    def allow_two(cluster, _):
        cluster.file("gslb.yaml").update("acme", order_limit=3)

    cluster, ca = started(new_cluster, allow_two)
    ca.windows[2] = RenewalWindow(ca.unix_s + 1800, ca.unix_s + 1801, 0)
    add_with_cname(cluster, ca, SHOP)
    until_shown(cluster, SHOP, "active")
    add_with_cname(cluster, ca, BLOG)
    until_shown(cluster, BLOG, "active")
    add_with_cname(cluster, ca, WIKI)
    until_shown(cluster, WIKI, "ordering: it is queued")

    ca.skip(3700)
    add(cluster, SHOP)
    cluster.until(lambda: served_serial(cluster, "dublin", SHOP) == 4, 10, poll_s=1)
    assert ca.orders_for(WIKI) == []
    ca.skip(1800)
    until_shown(cluster, WIKI, "active")


def test_faults_of_ours_are_one_problem_and_a_customer_who_has_left_is_none(new_cluster):
    cluster, ca = started(new_cluster)
    add_with_cname(cluster, ca, SHOP, BLOG, WIKI)
    for name in (SHOP, BLOG, WIKI):
        until_shown(cluster, name, "active")
    ca.dns.records[WIKI, "CNAME"] = ["elsewhere.example"]
    ca.unreachable_from.add("edge-1")
    ca.skip(85 * DAY_S)
    add(cluster, SHOP, BLOG, WIKI)
    until_shown(cluster, WIKI, "active: its certificate can't be renewed now: its CNAME points to")
    until_shown(cluster, SHOP, "active: its certificate can't be renewed now: a fault on our side")
    cluster.wait(2)
    problems = certificate_problems(cluster)
    assert "ca.test can't be reached" in problems["domain orders"].text
    assert problems["domain renewals"].text.startswith("2 certificates")
    assert problems["domain renewals"].level == "page"

    ca.unreachable_from.clear()
    cluster.until(lambda: not certificate_problems(cluster), 45, poll_s=3)
    assert [len(ca.orders_for(name)) for name in (SHOP, BLOG, WIKI)] == [2, 2, 1]

    # If our own resolver fails, no customer is blamed.
    ca.dns.failures = dict.fromkeys((SHOP, NEAREST), dns.rcode.SERVFAIL)
    add(cluster, SHOP)
    problems = cluster.until(lambda: certificate_problems(cluster), 5, poll_s=1)
    assert "the resolvers can't look up" in problems["domain orders"].text
    assert shown(cluster, SHOP) == "active: "


def test_a_limit_that_a_domain_meets_delays_none_of_the_clusters_own_names(new_cluster):
    cluster, ca = started(new_cluster)
    ca.refusals[BLOG] = OrderError("too many new orders", DAY_S, kind="rateLimited")
    add_with_cname(cluster, ca, BLOG)
    until_shown(cluster, BLOG, "ordering: it is queued")
    cluster.file("gslb.yaml").add(f"services/{OTHER}", {"regions": ["dublin"]})
    reload(cluster)
    cluster.until(lambda: ca.orders_for(OTHER), 10, poll_s=1)


def test_the_clusters_own_name_passes_the_domains_that_wait_for_a_slow_ca(new_cluster, monkeypatch):
    call, line = CaAccount.call, asyncio.Lock()

    async def slow_call(account, work):
        async with line:
            await asyncio.sleep(0 if work.func.__name__ == "register" else 1)
            return await call(account, work)

    cluster, ca = started(new_cluster)
    monkeypatch.setattr(CaAccount, "call", slow_call)
    names = [f"customer-{number}.example" for number in range(16)]
    add_with_cname(cluster, ca, *names)
    cluster.until(lambda: ca.orders_for(names[0]), 10, poll_s=1)
    cluster.api("/certificates/renew", method="POST", body={"name": NEAREST})
    asked_at_s = clock.elapsed_s
    cluster.until(lambda: len(ca.orders_for()) == 2, 60, poll_s=1)
    assert ca.orders_for()[-1].at_s - asked_at_s < 8


@pytest.mark.parametrize(
    "poll",
    [OrderError("ca.test is down", affects_all=True), OrderProgress()],
    ids=["outage", "unfinished"],
)
def test_a_refused_domain_pages_nobody_if_its_retry_gets_no_result(new_cluster, poll):
    cluster, ca = started(new_cluster)
    add_with_cname(cluster, ca, SHOP)
    until_shown(cluster, SHOP, "active")
    ca.refusals[SHOP] = OrderError("SERVFAIL", kind="dns")
    ca.skip(85 * DAY_S)
    add(cluster, SHOP)
    until_shown(cluster, SHOP, "can't look up its DNS records")
    del ca.refusals[SHOP]
    ca.polls[SHOP] = [poll] * 100
    ca.skip(120)
    add(cluster, SHOP)
    cluster.until(lambda: len(ca.orders_for(SHOP)) == 3, 10, poll_s=1)
    cluster.wait(4)
    assert "domain renewals" not in certificate_problems(cluster)


def test_an_old_refusal_does_not_hide_a_lasting_outage_of_the_ca(new_cluster, monkeypatch):
    monkeypatch.setattr("gslb.control.domains.issuing.orders.LASTING_FAILURES", 3)
    cluster, ca = started(new_cluster)
    add_with_cname(cluster, ca, SHOP)
    until_shown(cluster, SHOP, "active")
    ca.refusals[SHOP] = OrderError("SERVFAIL", kind="dns")
    ca.skip(65 * DAY_S)
    add(cluster, SHOP)
    until_shown(cluster, SHOP, "can't look up its DNS records")
    del ca.refusals[SHOP]
    cluster.until(lambda: len(ca.orders_for()) == 2 and ca.orders_for()[-1].serial, 30, poll_s=1)
    cluster.wait(3)
    ca.unreachable_from.update(cluster.topology.edges)
    ca.skip(23 * DAY_S)
    add(cluster, SHOP)
    cluster.wait(4)
    assert "domain renewals" not in certificate_problems(cluster)
    cluster.until(lambda: "domain renewals" in certificate_problems(cluster), 90, poll_s=2)
    assert "a fault on our side" in shown(cluster, SHOP)


def test_an_old_refusal_does_not_hide_that_the_ca_fails_all_orders(new_cluster, monkeypatch):
    monkeypatch.setattr("gslb.control.domains.issuing.orders.LASTING_FAILURES", 1)
    cluster, ca = started(new_cluster)
    add_with_cname(cluster, ca, SHOP)
    until_shown(cluster, SHOP, "active")
    ca.refusals[SHOP] = OrderError("SERVFAIL", kind="dns")
    ca.skip(65 * DAY_S)
    add(cluster, SHOP)
    until_shown(cluster, SHOP, "can't look up its DNS records")
    ca.refusals[SHOP] = OrderError("503", affects_all=True, is_temporary=True)
    ca.skip(23 * DAY_S)
    add(cluster, SHOP)
    cluster.until(lambda: "domain renewals" in certificate_problems(cluster), 30, poll_s=2)


def test_certificates_that_the_ca_cannot_validate_page_only_if_that_is_so_for_all(new_cluster):
    async def elsewhere(name):  # as with DNS that depends on the continent
        return [ca.dns.host.address]

    cluster, ca = started(new_cluster)
    add_with_cname(cluster, ca, SHOP, BLOG, WIKI)
    for name in (SHOP, BLOG, WIKI):
        until_shown(cluster, name, "active")
    ca.dns.addresses_everywhere = elsewhere
    for name in (BLOG, WIKI):
        ca.dns.records[name, "CNAME"] = ["elsewhere.example"]
    ca.skip(85 * DAY_S)
    add(cluster, SHOP, BLOG, WIKI)
    until_shown(cluster, SHOP, "didn't reach the service")
    cluster.until(lambda: len(ca.orders_for()) == 2 and ca.orders_for()[-1].serial, 20, poll_s=1)
    cluster.wait(2)
    assert not certificate_problems(cluster).keys() & {"domain orders", "domain renewals"}

    add_with_cname(cluster, ca, BLOG, WIKI)
    for name in (BLOG, WIKI):
        until_shown(cluster, name, "didn't reach the service")
    cluster.wait(2)
    problems = certificate_problems(cluster)
    assert "is port 80 open" in problems["domain orders"].text
    assert problems["domain renewals"].level == "page"
