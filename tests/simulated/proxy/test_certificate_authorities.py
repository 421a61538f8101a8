"""Automatic certificates from CAs that are busy, slow, or strict about accounts."""

import pytest

from gslb.control.certificates.acme import polling
from gslb.control.certificates.acme.issuer import HEAD_START_S
from gslb.control.certificates.acme.models import OrderError, OrderProgress
from tests.simulation.certificate_authority import DAY_S, served_serial, use_automatic_certificates
from tests.simulation.trace import NEAREST

OTHER = "other.example.com"
ORDERED_S = 12  # from a start until all nodes have a certificate


def with_ca(new_cluster, edge_count=1):
    cluster = new_cluster(region_count=1, servers_per_region=1, edge_count=edge_count)
    return cluster, use_automatic_certificates(cluster)


def busy(retry_after_s):
    return OrderError("ca.test is busy", retry_after_s, affects_all=True, is_temporary=True)


@pytest.mark.parametrize(
    ("response", "wait_s"),
    [(busy(4), 4), (OrderProgress("", 4), 4), (OrderProgress("", DAY_S), 0)],
    ids=["busy", "a short estimate", "an estimate of a day"],
)
def test_an_order_survives_a_poll_with_retry_after(new_cluster, response, wait_s):
    cluster, ca = with_ca(new_cluster)
    ca.polls[NEAREST] = [response]
    cluster.start()
    cluster.until(lambda: not ca.polls[NEAREST], ORDERED_S)
    cluster.wait(max(0, wait_s - 0.5))
    assert ca.orders[0].serial == 0
    cluster.until(lambda: served_serial(cluster, "dublin") == 1, 4, 0.5)


def test_a_long_limit_in_an_order_is_honoured(new_cluster):
    cluster, ca = with_ca(new_cluster)
    ca.polls[NEAREST] = [OrderError("ca.test refuses: rateLimited", 3600, is_temporary=True)]
    cluster.start()
    cluster.until(lambda: not ca.polls[NEAREST], ORDERED_S)
    cluster.wait(1)
    [order] = cluster.api("/status")["certificate_orders"]
    assert order["retry_in_s"] > 3590


def test_a_failing_challenge_shows_its_reason_and_holds_up_no_other_name(new_cluster):
    polling.ORDER_MAX_S = 2 * HEAD_START_S
    cluster, ca = with_ca(new_cluster)
    cluster.file("gslb.yaml").add(f"services/{OTHER}", {"regions": ["dublin"]})
    ca.polls = {name: [OrderProgress(error="no TXT")] * 100 for name in (NEAREST, OTHER)}
    cluster.start()
    [first] = cluster.until(lambda: list(ca.orders), ORDERED_S)
    ca.polls = {first.name: ca.polls[first.name]}
    cluster.wait(2)
    assert "no TXT" in " ".join(cluster.output("certificates", exit_code=1).split())
    cluster.until(lambda: ca.orders[-1].serial, HEAD_START_S)

    failures = 'gslb_acme_orders_total{result="failed"}'
    assert cluster.metric(failures) == 0
    cluster.until(lambda: cluster.metric(failures), 2 * HEAD_START_S, 1.0)
    [order] = cluster.api("/status")["certificate_orders"]
    assert (order["name"], order["error"], len(ca.orders)) == (first.name, "no TXT", 2)


def test_a_refused_account_shows_at_once_and_a_key_for_the_edge_repairs_it(new_cluster):
    cluster, ca = with_ca(new_cluster, edge_count=2)
    cluster.file("mac.key").path.write_text("k" * 32)
    file = cluster.file("gslb.yaml")
    file.add("acme/external_account", {"key_id": "shared", "key": {"file": "mac.key"}})
    ca.bindings["shared"] = "edge-2"
    cluster.start()
    cluster.until(lambda: served_serial(cluster, "dublin"), ORDERED_S, 0.5)
    cluster.wait(8)
    assert sorted(ca.registrations) == ["edge-1", "edge-2"]
    [problem] = cluster.status("edge-2").problems
    assert "edge-1 can't order certificates" in problem.text
    assert "the key is bound" in " ".join(cluster.output("certificates").split())

    # No other host needs the file.
    file.add("acme/edge_accounts", {"edge-1": {"key_id": "own", "key_file": "edge-1.key"}})
    cluster.deploy()
    for name in cluster.nodes:
        cluster.output("reload", on=name)
    cluster.until(lambda: ca.bindings.get("own") == "edge-1" and not cluster.problems(), 5, 0.5)


def test_a_cluster_without_automatic_certificates_gets_no_account(new_cluster):
    cluster, ca = with_ca(new_cluster)
    cluster.file("dublin.yaml").remove("balancer/listen/1")
    cluster.start()
    cluster.wait(5)
    assert ca.registrations == []
