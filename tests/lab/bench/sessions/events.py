"""What happens to servers and regions while customers are logged in. Each event ends as it began."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass

from gslb.tools.demo.clients import get
from tests.lab.bench.sessions.cluster import REGIONS, SUBNETS, WAIT_S, ShopCluster
from tests.lab.bench.sessions.customers import Customers
from tests.support.sandbox import until

HERE, THERE = REGIONS
POOLS = ("cookie", "learned", "header", "immediate")
TTL_S = 120.0  # of the sessions in regions/


@dataclass(frozen=True, slots=True)
class Event:
    """`act` lets it happen, and yields when its effects are over; after that it tidies up, which isn't measured.

    `forgets`: a server dies with its memory, so that its customers must log in again.
    """

    name: str
    act: Callable[[ShopCluster, Customers], AbstractContextManager[None]]
    forgets: bool = False


EVENTS: dict[str, Event] = {}


def event(key: str, name: str, *, forgets: bool = False) -> Callable[..., None]:
    """Registers a generator function as an event."""

    def register(act: Callable[[ShopCluster, Customers], Iterator[None]]) -> None:
        EVENTS[key] = Event(name, contextmanager(act), forgets)

    return register


# Nodes


@event("reload", "the configuration is reloaded")
def _(shop: ShopCluster, customers: Customers) -> Iterator[None]:
    west = shop.box.file("eu-west.yaml")
    for fall in (3, 2):
        for pool in west.get("balancer/pools"):
            west.set(f"balancer/pools/{pool}/health/fall", fall)
        shop.gslb("reload")
        customers.click()
    yield


@event("restart", "all nodes are restarted in place")
def _(shop: ShopCluster, customers: Customers) -> Iterator[None]:
    for node in ("9470", "9471", "9472"):
        shop.gslb("restart", node=node)
    customers.click(2)
    yield


@event("worker", "each worker of a region is killed")
def _(shop: ShopCluster, customers: Customers) -> Iterator[None]:
    shop.kill_workers(HERE)
    customers.click(2)
    yield


@event("node", "a region gets a second node")
def _(shop: ShopCluster, customers: Customers) -> Iterator[None]:
    with shop.second_node(HERE):
        customers.click(4)
        yield


@event("key", "the key of the session cookies is replaced")
def _(shop: ShopCluster, customers: Customers) -> Iterator[None]:
    shop.new_key("new")
    file = shop.box.file("gslb.yaml")
    old = {"file": "cookie.key"}
    new = {"file": "new.key"}
    for keys, lasts_s in (([old, new], 0), ([new, old], TTL_S), ([new], 0)):
        file.set("secrets/cookie", keys)
        shop.gslb("reload")
        customers.click(2, lasts_s)
    yield
    (shop.box.config / "new.key").rename(shop.box.config / "cookie.key")
    file.set("secrets/cookie", [old])
    shop.gslb("reload")


# Servers


@event("weights", "weights of a server and a region change")
def _(shop: ShopCluster, customers: Customers) -> Iterator[None]:
    for weight in ("10%", "auto"):
        for target in (f"{HERE}/*/web-1", HERE):
            shop.gslb("override", "weight", target, weight, node="9471")
        customers.click(3)
    yield


@event("added", "a server is added")
def _(shop: ShopCluster, customers: Customers) -> Iterator[None]:
    port = str(shop.start_server(HERE, 4))
    for pool in POOLS:
        shop.gslb(
            "servers",
            "add",
            pool,
            "--host",
            "127.0.0.1",
            "--port",
            port,
            "--id",
            "web-4",
            node="9471",
        )
    customers.click(3)
    yield
    for pool in POOLS:
        shop.gslb("servers", "remove", f"{pool}/web-4", node="9471")
    shop.kill_server(HERE, 4)


@event("drained-server", "a server drains for a while")
def _(shop: ShopCluster, customers: Customers) -> Iterator[None]:
    for command in ("drain", "undrain"):
        shop.gslb(command, f"{HERE}/*/web-1", node="9471")
        customers.click(3)
    yield


@event("lost-server", "a server dies and comes back", forgets=True)
def _(shop: ShopCluster, customers: Customers) -> Iterator[None]:
    shop.kill_server(HERE, 1)
    customers.click(3)
    shop.start_server(HERE, 1)
    until(lambda: _up(shop, "web-1"), WAIT_S, "the server is back")
    customers.click(3)
    yield


def _up(shop: ShopCluster, server: str) -> bool:
    rows = get(f"http://127.0.0.1:{shop.box.ports['9471']}/v1/servers").json()["servers"]
    return all(row["state"] == "up" for row in rows if row["server_id"] == server)


# Regions


@event("drained-region", "a region drains for a while")
def _(shop: ShopCluster, customers: Customers) -> Iterator[None]:
    for command, region in (("drain", THERE), ("undrain", HERE)):
        shop.gslb(command, HERE, node="9470")
        until(
            lambda region=region: shop.region_near(HERE) == region,
            WAIT_S,
            f"new customers come to {region}",
        )
        customers.click()
        # over HTTP/2, the draining region then ends the connection that the customers share
        shop.visit(HERE)
        customers.click(2)
    yield


@event("lost-region", "a region dies with all its servers and comes back", forgets=True)
def _(shop: ShopCluster, customers: Customers) -> Iterator[None]:
    shop.lose(HERE)
    until(lambda: shop.region_near(HERE) == THERE, WAIT_S, "new customers come to the other region")
    customers.click(3)
    shop.bring_back(HERE)
    until(lambda: shop.serves(HERE), WAIT_S, "new customers come back")
    customers.click(4)
    yield


@event("resolver", "customers come from another continent by their resolver")
def _(shop: ShopCluster, customers: Customers) -> Iterator[None]:
    before = {customer: customer.subnet for customer in customers.all}
    for customer in customers.all:
        near = next(
            region for region, subnet in SUBNETS.items() if customer.subnet.startswith(subnet[:7])
        )
        customer.move(
            SUBNETS[THERE if near == HERE else HERE].format(customer.subnet.split(".")[2])
        )
    customers.click(3)
    yield
    for customer, subnet in before.items():
        customer.move(subnet)
