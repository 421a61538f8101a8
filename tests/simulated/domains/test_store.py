"""Domains and their keys reach the right nodes, and survive the loss of any of them."""

import asyncio
import os
import re
import shutil
import subprocess
import time
from collections import Counter
from pathlib import Path

import pytest

from gslb.control.cluster.sync.outbox import Outbox
from gslb.control.domains.issuing.component import DomainIssuer
from gslb.control.domains.progress import DomainProgress
from gslb.control.domains.store import key_transfer, replication, sync
from gslb.control.domains.store.reports import KEY_PAGE, KEYS
from gslb.errors import ChangeRefused
from gslb.runtime.component import Component
from tests.simulation.bundles import apply_command, during_apply, phase_at, use_bundles
from tests.simulation.certificate_authority import use_automatic_certificates
from tests.simulation.helpers import keeps, node_status, waiting_for, withhold
from tests.simulation.trace import NEAREST
from tests.support.control.domain_certificates import held_certificate
from tests.support.tls.certificates import Authority

SHOP = "shop.customer.example"
BLOG = "blog.customer.example"
LOCAL = "local.example.com"  # a service that only dublin has
BACKUP_GUIDE = Path(__file__).parents[3] / "docs/howto/backup.md"


def take_domains(cluster):
    """Let two services take domains. The tests take the place of their issuer."""
    DomainIssuer.run = Component.run
    use_automatic_certificates(cluster)
    cluster.file("gslb.yaml").update(
        "services", **{NEAREST: {"regions": cluster.topology.regions, "customer_domains": True}}
    )
    cluster.file("gslb.yaml").update(
        "services", **{LOCAL: {"regions": ["dublin"], "customer_domains": True}}
    )


def started(new_cluster, **topology):
    cluster = new_cluster(**topology)
    take_domains(cluster)
    cluster.start()
    wait_until_current(cluster, *cluster.topology.edges)
    return cluster


def wait_until_current(cluster, *edges):
    cluster.wait(1)
    for edge in edges:
        cluster.until(lambda edge=edge: store(cluster, edge).is_current(time.monotonic()), 20)


def store(cluster, node):
    return cluster.nodes[node]._control.components.domains


def run(cluster, node, work):
    """Run a coroutine as a part of a node, and return its result."""
    task = cluster.nodes[node].call(lambda: asyncio.ensure_future(work))
    cluster.until(task.done, 30, poll_s=0.05)
    return task.result()


def add(cluster, *names, service=NEAREST, on="edge-1"):
    """Add domains, and give each a certificate. Return the last one's private key."""
    authority = Authority(cluster.file("ca").path.parent.parent / "customers")
    certificates = [held_certificate(authority, name) for name in names]

    async def add_one(held):
        await store(cluster, on).add(held.public.name, service)
        await store(cluster, on).put_certificate(held)

    async def add_all():
        await asyncio.gather(*map(add_one, certificates))

    run(cluster, on, add_all())
    return certificates[-1].key


def remove(cluster, name, on="edge-1"):
    return run(cluster, on, store(cluster, on).remove(name, NEAREST))


def names_at(cluster, node):
    """Return whether the node has a certificate, for each name that it knows."""
    return {name: bool(one.certificate) for name, one in store(cluster, node).domains.items()}


def all_have(cluster, names):
    return all(
        names_at(cluster, node) == names for node in filter(cluster.is_running, cluster.nodes)
    )


def files_of(cluster, node):
    return sorted(cluster.nodes[node].state_directory.glob("*/domains.db*"))


def has_on_disk(cluster, node, key):
    return any(key.encode() in path.read_bytes() for path in files_of(cluster, node))


def lose_disk(cluster, node):
    cluster.kill(node)
    shutil.rmtree(cluster.nodes[node].state_directory)


def record_values(monkeypatch):
    """Return a list that gets the node, the name and the text of each value that the store sends."""
    sent = []
    publish = Outbox.publish

    def record(outbox, report, *times):
        names = [
            name
            for name in outbox.changes(report)
            if name.startswith("domain") and name != "domain_orders"
        ]
        sent.extend((outbox.node, name, str(report.get(name))) for name in names)
        publish(outbox, report, *times)

    monkeypatch.setattr(Outbox, "publish", record)
    return sent


def test_a_cluster_without_domains_has_no_file_and_no_shared_value(new_cluster, monkeypatch):
    sent = record_values(monkeypatch)
    cluster = new_cluster()
    cluster.start()
    cluster.wait(3)
    assert not sent
    assert not any(files_of(cluster, node) for node in cluster.nodes)


def test_keys_reach_only_the_edges_and_their_regions_until_the_removal(new_cluster, monkeypatch):
    cluster = started(new_cluster, edge_count=2, round_trip_s=0.4)
    sent = record_values(monkeypatch)
    local_key = add(cluster, BLOG, service=LOCAL)
    key = add(cluster, SHOP, on="edge-2")
    assert SHOP in names_at(cluster, "edge-1")
    progress = DomainProgress(obstacle="add a CNAME")
    run(cluster, "edge-2", store(cluster, "edge-2").put_progress(SHOP, progress))

    expected = {node: {SHOP: True, BLOG: node != "virginia-a"} for node in cluster.nodes}
    cluster.until(lambda: {node: names_at(cluster, node) for node in cluster.nodes} == expected, 5)
    cluster.wait(1)
    assert all(has_on_disk(cluster, node, key) for node in cluster.nodes)
    assert not has_on_disk(cluster, "virginia-a", local_key)
    assert all(path.stat().st_mode & 0o077 == 0 for path in files_of(cluster, "dublin-a"))
    assert not any(key.splitlines()[1] in text for _, _, text in sent)
    assert store(cluster, "edge-1").progress(SHOP) == progress
    assert store(cluster, "dublin-a").progress(SHOP) == DomainProgress()

    assert remove(cluster, SHOP)
    cluster.until(lambda: not any(has_on_disk(cluster, node, key) for node in cluster.nodes), 3)
    run(cluster, "edge-1", store(cluster, "edge-1").add(SHOP, NEAREST))
    assert names_at(cluster, "edge-2")[SHOP] is False
    assert store(cluster, "edge-2").progress(SHOP) == DomainProgress()
    cluster.raise_crashes()


def test_an_addition_sends_no_other_domain_and_an_idle_cluster_nothing(new_cluster, monkeypatch):
    cluster = started(new_cluster, edge_count=2)
    add(cluster, *(f"old-{number}.example" for number in range(5)))
    cluster.wait(5)
    sent = record_values(monkeypatch)
    cluster.wait(11)
    assert not sent

    add(cluster, SHOP)
    cluster.stop("dublin")
    cluster.start("dublin")
    cluster.wait(5)
    assert names_at(cluster, "dublin-a")[SHOP]
    assert not any("old-" in text for _, _, text in sent)


def test_a_new_node_takes_no_clients_until_it_has_fetched_all_pages(new_cluster, monkeypatch):
    monkeypatch.setattr(replication, "NEWS_ROWS_MAX", 4)
    monkeypatch.setattr(replication, "PAGE_ROWS_MAX", 4)
    monkeypatch.setattr(key_transfer, "PAGE_CERTIFICATES_MAX", 4)
    monkeypatch.setattr(key_transfer, "SMALL_REQUEST_MAX", 1)
    cluster = started(new_cluster)
    names = [f"shop-{number}.example" for number in range(10)]
    add(cluster, *names)
    cluster.until(lambda: all_have(cluster, dict.fromkeys(names, True)), 20)
    cluster.wait(2)
    lose_disk(cluster, "virginia-a")
    sent = record_values(monkeypatch)
    cluster.start("virginia")
    cluster.wait(0.05)

    cluster.until(lambda: store(cluster, "virginia-a").draining, 3)
    assert "the domains of customers" in waiting_for(cluster, "virginia")
    cluster.until(lambda: waiting_for(cluster, "virginia") == [], 20)
    assert names_at(cluster, "virginia-a") == dict.fromkeys(names, True)
    assert not store(cluster, "virginia-a").draining
    pages = Counter(name for node, name, text in sent if text != "None")
    assert (pages["domain_rows"], pages["domain_key_page"]) == (3, 3)


def test_a_node_serves_after_a_while_if_its_certificates_never_arrive(new_cluster, monkeypatch):
    monkeypatch.setattr(key_transfer, "SMALL_REQUEST_MAX", 1)
    monkeypatch.setattr(sync, "CATCH_UP_MAX_S", 8)
    cluster = started(new_cluster)
    add(cluster, SHOP, BLOG)
    cluster.wait_ready()
    cluster.stop("virginia")
    for path in files_of(cluster, "virginia-a"):
        path.unlink()
    withhold(monkeypatch, "edge-1", KEY_PAGE.name)
    cluster.start("virginia")
    cluster.wait(7)
    assert node_status(cluster, "virginia")["draining"]
    cluster.until(lambda: not node_status(cluster, "virginia")["draining"], 3)
    assert cluster.logged("virginia-a", "not all domains have arrived")


def test_a_node_that_has_kept_its_domains_does_not_drain_for_a_new_one(new_cluster, monkeypatch):
    cluster = started(new_cluster)
    add(cluster, SHOP)
    cluster.wait_ready()
    cluster.wait(2)
    cluster.stop("virginia")
    add(cluster, BLOG)
    withhold(monkeypatch, "edge-1", KEYS.name)  # as if its disk were slow
    cluster.start("virginia")
    cluster.wait(6)
    assert "the domains of customers" in waiting_for(cluster, "virginia")
    assert not node_status(cluster, "virginia")["draining"]


def test_the_only_edge_gets_its_domains_back_from_the_regions(new_cluster):
    cluster = started(new_cluster)
    add(cluster, BLOG, service=LOCAL)
    key = add(cluster, SHOP)
    cluster.wait(3)
    lose_disk(cluster, "edge-1")
    cluster.start("edge-1")
    cluster.wait(1)
    with pytest.raises(ChangeRefused, match="can't change domains now") as refusal:
        run(cluster, "edge-1", store(cluster, "edge-1").add(SHOP, LOCAL))
    assert refusal.value.status == 503

    cluster.until(lambda: names_at(cluster, "edge-1") == {SHOP: True, BLOG: True}, 10)
    assert run(cluster, "edge-1", store(cluster, "edge-1").certificates([SHOP]))[SHOP].key == key
    wait_until_current(cluster, "edge-1")
    with pytest.raises(ChangeRefused, match="another service"):
        run(cluster, "edge-1", store(cluster, "edge-1").add(SHOP, LOCAL))


def test_a_region_changes_only_the_domains_of_its_own_services(new_cluster):
    cluster = started(new_cluster)
    add(cluster, BLOG, SHOP, service=LOCAL)
    cluster.wait(2)

    # Virginia has another idea of its services, and of the domains.
    faulty = store(cluster, "virginia-a")
    faulty._sync._regions = {NEAREST: {"virginia"}, LOCAL: {"virginia"}}
    table, now_ms = faulty._storage.table, int(time.time() * 1000)
    table.remove(BLOG, LOCAL, now_ms)
    table.remove(SHOP, LOCAL, now_ms)
    for name, service in ((SHOP, NEAREST), ("foreign.example", LOCAL), ("own.example", NEAREST)):
        table.add(name, service, now_ms, 0)

    cluster.until(lambda: "own.example" in names_at(cluster, "dublin-a"), 10)
    services = {name: one.service for name, one in store(cluster, "edge-1").domains.items()}
    assert services == {BLOG: LOCAL, SHOP: LOCAL, "own.example": NEAREST}


@pytest.mark.needs("tar")
def test_a_restored_backup_has_the_keys_and_brings_back_no_removed_domain(new_cluster):
    cluster = started(new_cluster)
    add(cluster, SHOP, BLOG)
    directory = cluster.nodes["edge-1"].state_directory
    backup, restore = re.findall(r"```sh\n(.*?)```", BACKUP_GUIDE.read_text(), re.DOTALL)

    def follow(script):
        script = script.replace("/var/lib/gslb-edge-edge-1", str(directory))
        script = script.replace("~", str(directory.parent))
        subprocess.run(["/bin/sh", "-ec", script], check=True, env={"PATH": os.defpath})

    follow(backup)
    remove(cluster, BLOG)
    add(cluster, "later.example")
    cluster.wait(3)
    cluster.kill("redis")
    lose_disk(cluster, "edge-1")
    follow(restore)
    cluster.start("edge-1")
    cluster.wait(1)
    assert set(run(cluster, "edge-1", store(cluster, "edge-1").certificates([SHOP, BLOG]))) == {
        SHOP,
        BLOG,
    }

    cluster.start("redis")
    wait_until_current(cluster, "edge-1")
    add(cluster, "last.example")
    expected = dict.fromkeys([SHOP, "later.example", "last.example"], True)
    cluster.until(lambda: all_have(cluster, expected), 5)


def test_a_node_that_was_away_forgets_what_was_removed_meanwhile(new_cluster):
    cluster = started(new_cluster, edge_count=2)
    add(cluster, SHOP, BLOG)
    cluster.wait(3)
    cluster.stop("edge-2", "virginia")
    remove(cluster, BLOG)
    cluster.kill("edge-1")
    cluster.start("edge-2", "virginia")
    cluster.until(
        lambda: all_have(cluster, {SHOP: True}) and store(cluster, "edge-2").is_loaded, 15
    )
    keeps(cluster, lambda: all_have(cluster, {SHOP: True}), 5)


def test_a_damaged_file_is_set_aside_and_filled_again(new_cluster):
    cluster = started(new_cluster)
    key = add(cluster, SHOP)
    cluster.wait(3)
    cluster.stop("dublin")
    [path] = files_of(cluster, "dublin-a")
    path.write_bytes(b"damaged" * 1000)
    cluster.start("dublin")
    for path in files_of(cluster, "virginia-a"):  # while it runs
        path.unlink()

    cluster.until(lambda: all(has_on_disk(cluster, node, key) for node in cluster.nodes), 15)
    assert all_have(cluster, {SHOP: True})
    assert cluster.logged("dublin-a", "domains.db.broken")


def test_a_change_that_only_one_edge_has_is_not_acknowledged(new_cluster):
    cluster = started(new_cluster)
    with cluster.partition("redis", "dublin", "virginia"):
        with pytest.raises(ChangeRefused, match="no other node has confirmed"):
            add(cluster, SHOP)
        cluster.wait(8)
        with pytest.raises(ChangeRefused, match="it hears no other edge"):
            add(cluster, BLOG)
    cluster.until(lambda: all_have(cluster, {SHOP: False}), 15)
    wait_until_current(cluster, "edge-1")
    add(cluster, SHOP)

    cluster.nodes["edge-1"].host.is_disk_full = True
    with pytest.raises(ChangeRefused, match="isn't saved yet"):
        remove(cluster, SHOP)
    cluster.until(lambda: "can't store the domains" in cluster.gslb("status").output, 10)
    cluster.nodes["edge-1"].host.is_disk_full = False
    cluster.wait(3)
    assert not remove(cluster, SHOP)


def test_of_two_services_that_add_a_name_at_once_the_later_is_refused(new_cluster):
    cluster = started(new_cluster, edge_count=2, round_trip_s=0.4)
    first = store(cluster, "edge-2").add(SHOP, LOCAL)
    task = cluster.nodes["edge-2"].call(lambda: asyncio.ensure_future(first))
    cluster.wait(0.05)
    with pytest.raises(ChangeRefused, match="another service"):
        run(cluster, "edge-1", store(cluster, "edge-1").add(SHOP, NEAREST))
    cluster.until(task.done, 3)
    assert task.result().service == LOCAL


def test_keys_follow_the_regions_of_a_service_once_its_trial_is_over(new_cluster):
    cluster = new_cluster()
    take_domains(cluster)
    use_bundles(cluster)
    cluster.file("gslb.yaml").update("", reload={"canary": "5s"})
    cluster.start()
    cluster.wait_ready()
    wait_until_current(cluster, "edge-1")
    key = add(cluster, SHOP, service=LOCAL)
    cluster.wait(3)

    has_key_on_trial = set()

    def look():
        if phase_at(cluster, "dublin-a") in {"trying", "passed"}:
            has_key_on_trial.add(names_at(cluster, "dublin-a")[SHOP])

    cluster.file("gslb.yaml").update(
        "services", **{LOCAL: {"regions": ["virginia"], "customer_domains": True}}
    )
    with during_apply(cluster, look):
        cluster.output(*apply_command(cluster, "--accept", f"clients-move/{LOCAL}"))
    assert has_key_on_trial == {True}
    cluster.until(lambda: not has_on_disk(cluster, "dublin-a", key), 3)
    cluster.until(lambda: has_on_disk(cluster, "virginia-a", key), 10)
    assert names_at(cluster, "dublin-a") == {SHOP: False}
