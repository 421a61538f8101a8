"""What workers get of the stored domains: a table of all, and then only the changes."""

import asyncio
import contextlib

import pytest

from gslb.control.certificates.acme.models import CertificateChain, HeldCertificate
from gslb.control.cluster.members import Members
from gslb.control.domains import worker_feed
from gslb.control.domains.store.component import DomainStore
from gslb.control.domains.worker_feed import DomainFeed
from gslb.http.customer_domains import CustomerDomains
from gslb.http.tls.material import CertificateInfo
from gslb.model import Status, World
from gslb.runtime.messages import ChangedDomains, NewDomains
from tests.support.clocks.async_wait import until
from tests.support.config.config_files import EAST

APP, SHOP, BLOG = "app.example.com", "shop.test", "blog.test"
END = "-----END CERTIFICATE-----"
SERVICE = {"regions": ["east"], "customer_domains": True}
LISTEN = '["0.0.0.0:80", {address: "0.0.0.0:443", tls: {certificates: auto}}]'
FILES = {
    "gslb.yaml": f"""
        cluster: test
        zones: {{example.com: {{nameservers: {{ns1: [192.0.2.53]}}}}}}
        edge: {{frontdoor: {{listen: {LISTEN}}}}}
        acme: {{agree_to_terms: true}}
        state: {{redis: ["redis://127.0.0.1:6379"]}}
        secrets: {{cluster: {{file: cluster.key}}}}
    """,
    "east.yaml": EAST.replace('["0.0.0.0:80"]', LISTEN).replace("http://", "https://"),
    "cluster.key": "k" * 64,
}


class FedEdge:
    """An edge's store and feed. `worker` returns the view of a worker that starts now."""

    def __init__(self, node):
        self.plans, self.publisher = node.plans, node.publisher
        members = Members("edge-1", has_store=False)
        self.store = DomainStore(node.context, node.plans, members, is_new_start=True)
        self.feed = DomainFeed(node.plans, node.publisher, self.store)

    async def start(self):
        await self.store.prepare()
        await until(lambda: self.store.is_loaded or not self.plans.plan.services[APP].takes_domains)
        await self.feed.prepare()
        self.configure(self.plans)
        self.publisher.publish(Status())
        self._task = asyncio.create_task(self.feed.run())

    def configure(self, plans):
        self.plans.config, self.plans.plan = plans.config, plans.plan
        self.store.configure(plans.plan)
        self.feed.configure(plans.plan)

    async def stop(self):
        self._task.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await self._task
        await self.store.stop()

    def worker(self):
        domains = CustomerDomains()
        domains.follow(World(self.plans.plan, Status()))
        table, changes = self.publisher.newest(NewDomains), self.publisher.newest(ChangedDomains)
        domains.replace(table.serial, table.table)
        domains.update(changes.serial, changes.table)
        return domains

    async def add(self, name, version=1):
        await self.store.add(name, APP)
        chain = CertificateChain(name, version, "ca", f"{name} {version}{END}\nissuer{END}\n")
        await self.store.put_certificate(
            HeldCertificate(chain, "key", CertificateInfo((name,), 0, 1))
        )
        await until(lambda: self.pem(name) == f"key\n{chain.chain}")

    def pem(self, name):
        row = self.worker().certified(name)
        return row and (bytes(row.pem) + row.issuers).decode()


@pytest.fixture
async def start(new_node, monkeypatch):
    """Starts the edge, or restarts it."""
    monkeypatch.setattr(worker_feed, "PAUSE_S", 0)
    running = []

    async def run(service=SERVICE):
        if running:
            await running.pop().stop()
        running.append(FedEdge(new_node(services={APP: service}, files=FILES)))
        await running[0].start()
        return running[0]

    yield run
    await running[0].stop()


async def test_workers_get_nothing_while_no_service_takes_domains(start):
    edge = await start(SERVICE | {"customer_domains": False})
    assert edge.publisher.newest(NewDomains) is edge.publisher.newest(ChangedDomains) is None


async def test_the_first_table_has_all_stored_certificates_and_a_change_leaves_it(start):
    edge = await start()
    await edge.add(SHOP)
    edge = await start()
    assert edge.pem(SHOP)
    serial = edge.publisher.newest(NewDomains).serial

    await edge.add(BLOG)
    assert edge.publisher.newest(NewDomains).serial == serial
    assert list(edge.publisher.newest(ChangedDomains).table.names) == [BLOG]


async def test_many_changes_are_merged_into_a_table_with_one_copy_of_the_issuers(
    start, monkeypatch
):
    monkeypatch.setattr(worker_feed, "CHANGES_MAX", 2)
    edge = await start()
    names = [f"{number}.test" for number in range(7)]
    await edge.add(SHOP)
    await edge.add(BLOG)
    await edge.add(BLOG, version=2)
    await edge.store.remove(SHOP, APP)
    for name in names:
        await edge.add(name)

    table = edge.publisher.newest(NewDomains).table
    assert SHOP not in table.names
    assert len(set(map(id, table.issuers))) == 1
    assert len(edge.publisher.newest(ChangedDomains).table) <= 2
    assert all(map(edge.pem, names))
    assert f"{BLOG} 2" in edge.pem(BLOG)


async def test_a_configuration_takes_a_name_at_once_and_a_rollback_restores_it(start, new_node):
    edge = await start()
    await edge.add(SHOP)
    await edge.add(BLOG)
    edge.configure(
        new_node("edge-2", services={APP: SERVICE | {"aliases": [SHOP]}}, files=FILES).plans
    )
    assert [edge.worker().service_of(name) for name in (SHOP, BLOG)] == ["", APP]

    edge.configure(new_node("edge-2", services={APP: SERVICE}, files=FILES).plans)
    assert edge.worker().service_of(SHOP) == APP
    await until(lambda: edge.pem(SHOP))


async def test_a_start_with_a_hanging_disk_leaves_workers_their_old_table(start, monkeypatch):
    await (await start()).add(SHOP)
    with monkeypatch.context() as hanging:
        hanging.setattr(worker_feed, "STALL_MAX_S", 0)
        hanging.setattr(DomainStore, "certificates", lambda *_: asyncio.Event().wait())
        edge = await start()
        assert edge.publisher.newest(NewDomains) is None
    await until(lambda: edge.publisher.newest(NewDomains))
    assert edge.pem(SHOP)


async def test_a_hanging_disk_keeps_no_removal_from_the_workers(start, monkeypatch):
    monkeypatch.setattr(worker_feed, "READ_TIMEOUT_S", 0)
    edge = await start()
    await edge.store.add(SHOP, APP)
    await edge.store.add(BLOG, APP)
    await until(lambda: edge.worker().service_of(BLOG))
    monkeypatch.setattr(edge.store, "certificates", lambda _: asyncio.Event().wait())
    chain = CertificateChain(SHOP, 1, "ca", END)
    await edge.store.put_certificate(HeldCertificate(chain, "key", CertificateInfo((SHOP,), 0, 1)))
    await edge.store.remove(BLOG, APP)
    await until(lambda: not edge.worker().service_of(BLOG))
    assert edge.worker().service_of(SHOP) == APP
