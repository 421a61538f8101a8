"""The file with the domains' keys, and what a node gives to others or takes from them."""

import asyncio
import contextlib
import sqlite3
import time
from dataclasses import replace

import pytest

from gslb.common.json_documents import to_json
from gslb.control.certificates.acme.envelopes import KeyExchange, new_key
from gslb.control.cluster.members import Members
from gslb.control.domains.store.component import DomainStore
from gslb.control.domains.store.database import FILE, saved_domains
from gslb.control.domains.store.key_transfer import RETRY_MIN_S, KeyFetcher, KeySupplier
from gslb.control.domains.store.reports import DOMAINS, KEY_REQUEST, KEYS
from gslb.control.domains.store.storage import DomainStorage
from tests.support.control.domain_certificates import held_certificate
from tests.support.control.reports import full_payload
from tests.support.tls.certificates import Authority

SHOP = "shop.example"
KEY = SHOP, "app"


@pytest.fixture
def authority(tmp_path):
    return Authority(tmp_path / "ca")


@pytest.fixture
async def load():
    async with contextlib.AsyncExitStack() as stack:

        async def load(context):
            storage = DomainStorage(context)
            stack.push_async_callback(storage.close)
            await storage.load()
            return storage

        yield load


async def test_the_file_returns_whole_chains_and_stores_their_issuers_once(
    new_node, load, authority
):
    context = new_node("edge-1").context
    assert saved_domains(context.directory) == {}
    storage = await load(context)
    held = {(name, "app"): held_certificate(authority, name) for name in (SHOP, "b.example")}
    for key, certificate in held.items():
        storage.table.add(*key, 1, 1)
        storage.table.hold("app", certificate)
    await storage.save()

    again = await load(context)
    assert again.table.domains == storage.table.domains
    assert again.table.entries.digest == storage.table.entries.digest
    assert await again.certificates(list(held)) == held
    assert saved_domains(context.directory) == {SHOP: "app", "b.example": "app"}
    with contextlib.closing(sqlite3.connect(context.directory.path / FILE)) as database:
        assert database.execute("SELECT count(*) FROM issuers").fetchone() == (1,)


async def test_a_removal_during_a_write_is_saved_by_the_next(new_node, load):
    context = new_node("edge-1").context
    storage = await load(context)
    storage.table.add(*KEY, 1, 1)
    writing = asyncio.create_task(storage.save())
    await asyncio.sleep(0)
    storage.table.remove(*KEY, 2)
    await writing
    await storage.save()
    assert not (await load(context)).table.domains


async def test_a_single_node_keeps_its_domains_without_redis(new_node, authority):
    held = held_certificate(authority, SHOP)
    for is_restart in (False, True):
        node = new_node("edge-1")
        if not is_restart:
            (node.context.directory.path / FILE).touch()  # as if a service had taken domains
        members = Members("edge-1", has_store=False)
        store = DomainStore(node.context, node.plans, members, is_new_start=True)
        await store.prepare()
        if not is_restart:
            await store.add(SHOP, "app")
            await store.put_certificate(held)
        assert await store.certificates([SHOP]) == {SHOP: held}
        await store.stop()


def deliver(sender, values, members, *, is_signed=True):
    """Pass the values of one node to another."""
    values = {DOMAINS.name: full_payload("eu-west", ["eu-west"], 1)[DOMAINS.name], **values}
    member = members.record_heartbeat(sender, time.monotonic(), ahead_ms=0, is_signed=is_signed)
    fields = DOMAINS, KEY_REQUEST, KEYS
    members.record_values(member, {one.name: one.read(to_json(values)) for one in fields})


@pytest.mark.parametrize(
    ("fault", "is_sent", "is_used"),
    [
        (None, True, True),
        ("the edge doesn't list the region", False, False),
        ("the request is unsigned", False, False),
        ("the domain was added again at the edge", False, False),
        ("the domain is added again meanwhile", True, False),
        ("another key", True, False),
        ("another name", True, False),
    ],
)
async def test_a_region_gets_only_its_own_keys_and_uses_only_checked_certificates(
    new_node, load, authority, fault, is_sent, is_used
):
    edge, region = new_node("edge-1").context, new_node("eu-west/a").context
    at_edge, at_region = await load(edge), await load(region)
    edge_members, region_members = (Members(one.node, has_store=True) for one in (edge, region))
    held = held_certificate(authority, "other.example" if fault == "another name" else SHOP)
    held = replace(held, public=replace(held.public, name=SHOP))
    at_edge.table.add(*KEY, 1, 1)
    at_edge.table.hold("app", replace(held, key=new_key()) if fault == "another key" else held)
    entry = at_edge.table.active(KEY)
    at_region.table.merge(entry, 1)
    if fault == "the domain was added again at the edge":
        at_edge.table.merge(entry._replace(stamp=(9, 0, "edge-2")), 1)
        at_edge.table.hold("app", held)

    now = time.monotonic()
    fetcher = KeyFetcher(region, region_members, at_region)
    fetcher.configure({"app": {"eu-west"}})
    deliver(edge.node, {}, region_members)
    await fetcher.update(now)
    deliver(region.node, fetcher.values, edge_members, is_signed=fault != "the request is unsigned")
    supplier = KeySupplier(edge_members, at_edge, KeyExchange(), KEYS)
    listed = "us-east" if fault == "the edge doesn't list the region" else "eu-west"
    await supplier.update({"app": {listed}}, now)
    assert ("BEGIN CERTIFICATE" in str(supplier.values)) == is_sent

    if fault == "the domain is added again meanwhile":
        at_region.table.merge(entry._replace(stamp=(9, 0, "edge-2")), 1)
    deliver(edge.node, supplier.values, region_members)
    await fetcher.update(now)
    assert (KEY in at_region.table.held) == is_used

    # What the edge hasn't supplied is requested again only after a pause.
    assert bool(fetcher.values) == (fault == "the request is unsigned")
    await fetcher.update(now + RETRY_MIN_S)
    assert bool(fetcher.values) != is_used
