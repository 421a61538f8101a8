"""Lets events happen to a shop with customers, and counts the log-ins that they lose."""

from __future__ import annotations

import contextlib
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path

from tests.lab.bench.sessions.cluster import SUBNETS, ShopCluster
from tests.lab.bench.sessions.customers import Customer, Customers
from tests.lab.bench.sessions.events import EVENTS, HERE, POOLS
from tests.lab.bench.sessions.report import SHARED, Losses, Row

DOORS = ("dns", "front")
TRIES = 5
SPREAD_TRIES = 12


def say(text: str) -> None:
    """Prints a line of progress."""
    sys.stderr.write(f"{time.strftime('%H:%M:%S')} {text}\n")


def play(
    keys: Iterable[str], number: int, redis: Sequence[bool], *, http2: bool = False
) -> Iterator[Row]:
    """The events with these keys, with gslb's Redis and without, as `redis` says; `number` as in `_groups`."""
    with tempfile.TemporaryDirectory() as folder, ShopCluster(Path(folder), http2=http2) as shop:
        groups = _groups(shop, number)
        with Customers([customer for group in groups.values() for customer in group]) as customers:
            for key, is_up in ((key, is_up) for is_up in redis for key in keys):
                say(EVENTS[key].name + ("" if is_up else ", without Redis"))
                _log_all_in(shop, customers)
                before = shop.late_lookups()
                with (
                    contextlib.nullcontext() if is_up else shop.without_redis(),
                    EVENTS[key].act(shop, customers),
                ):
                    losses = {column: _count(column, group) for column, group in groups.items()}
                    late = max(0, shop.late_lookups() - before)
                if http2:
                    counts = shop.internet.http.counts.copy()
                    say(
                        "  HTTP/2 so far: "
                        + ", ".join(f"{count:,} {label}" for label, count in counts.items())
                    )
                yield Row(key, is_up, losses, late)


def _log_all_in(shop: ShopCluster, customers: Customers) -> None:
    """New customers log in, in peace: on a machine that is too busy, servers seem to be lost that are not."""
    for _ in range(TRIES):
        shop.settle()
        for customer in customers.all:
            customer.is_new = True
        customers.click(2)
        _spread(customers)
        early = Counter(loss for customer in customers.all for loss in customer.losses)
        if not early:
            return
    raise AssertionError(f"log-ins are lost though nothing happens: {early}")


def _spread(customers: Customers) -> None:
    """New customers come until each pool has one at the server that events take away: few may all miss it."""
    for _ in range(SPREAD_TRIES):
        reached = {
            customer.kind
            for customer in customers.all
            if customer.state == "memory" and customer.server == f"{HERE}/1"
        }
        if reached == set(POOLS):
            return
        for customer in customers.all:
            customer.is_new = customer.kind not in reached
        customers.click()
    raise AssertionError(f"only these pools have a customer at {HERE}/1: {reached}")


def _groups(shop: ShopCluster, number: int) -> dict[str, list[Customer]]:
    """For each column of the table `number` customers through DNS, and as many through the front door."""
    subnets = tuple(SUBNETS.values())

    def some(kinds: Sequence[str], state: str) -> list[Customer]:
        return [
            Customer(
                at,
                kinds[at // 2 % len(kinds)],
                state,
                door,
                subnets[at % 2].format(at % 256),
                shop.internet,
            )
            for door in DOORS
            for at in range(number)
        ]

    return {**{kind: some((kind,), "memory") for kind in POOLS}, SHARED: some(POOLS, "store")}


def _count(column: str, group: Sequence[Customer]) -> Losses:
    doors = [
        sum(len(customer.losses) for customer in group if customer.door == door) for door in DOORS
    ]
    lost = Counter(loss for customer in group for loss in customer.losses)
    errors = Counter(error for customer in group for error in customer.errors)
    for label, counted in (("log-ins lost", lost), ("clicks without an account", errors)):
        if counted:
            examples = ", ".join(f"{count} {example}" for example, count in counted.most_common(6))
            say(f"  {column}: {counted.total()} {label}: {examples}")
    return Losses(*doors, max(len(customer.losses) for customer in group), errors.total())
