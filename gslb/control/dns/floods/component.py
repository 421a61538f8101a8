"""Collects the DNS workers' reports about sources, and sends them the known resolvers."""

import asyncio
import itertools
import time
from collections.abc import Callable, Iterable

from gslb.control.dns.floods.problems import FloodDetector
from gslb.control.dns.floods.resolvers import ResolverTable
from gslb.model.problems import Problem
from gslb.runtime.component import Component, NodeSnapshot
from gslb.runtime.context import NodeContext
from gslb.runtime.messages import DnsSources, KnownResolvers
from gslb.runtime.publisher import Publisher
from gslb.runtime.shared_memory import DNS

PUBLISH_INTERVAL_S = 1.0
FORGET_EVERY_TICKS = 60
SAVE_EVERY_TICKS = 600  # and at a stop; after a crash, the newest networks are learned again


class FloodControl(Component):
    """Keeps the known resolvers of an edge, also across restarts, and reports floods."""

    def __init__(self, context: NodeContext, publisher: Publisher) -> None:
        self._context = context
        self._publisher = publisher
        self._detector = FloodDetector(context.node)
        self._table = ResolverTable()
        context.directory.restore("known-resolvers", self._table.restore)
        self._is_saved = True
        self._message = self._new_message()
        self._outdated_slots: set[int] = set()
        publisher.on(DnsSources, self._take)
        publisher.greet_with(lambda: [self._message])

    def _now_s(self) -> float:
        return self._context.now_ms() / 1000

    def _take(self, _slot: int, message: DnsSources) -> None:
        self._detector.add(message.report, time.monotonic())
        suspended_before = len(self._table.suspended)
        self._table.add(message.report, self._now_s())
        self._is_saved = False
        # Known resolvers lose queries until a suspension has reached the kernel.
        if len(self._table.suspended) > suspended_before:
            self._publish()

    def _new_message(self) -> KnownResolvers:
        known = self._table.known()
        return KnownResolvers(tuple(known), frozenset(filter(self._table.is_verified, known)))

    def _publish(self) -> None:
        """Send the known resolvers to each worker that doesn't have the current ones."""
        if self._table.has_changed and (message := self._new_message()) != self._message:
            self._message = message
            workers = self._context.scoreboard.workers
            self._outdated_slots = {row.slot for row in workers if row.serves == DNS}
        for slot in sorted(self._outdated_slots):
            if self._publisher.send_to(slot, self._message):
                self._outdated_slots.remove(slot)

    async def run(self) -> None:
        for tick in itertools.count(1):
            await asyncio.sleep(PUBLISH_INTERVAL_S)
            self._table.end_suspensions(self._now_s())
            self._publish()
            if tick % FORGET_EVERY_TICKS == 0:
                self._table.forget_old(self._now_s())
            if tick % SAVE_EVERY_TICKS == 0:
                self._save()

    async def stop(self) -> None:
        self._save()

    def _save(self) -> None:
        if not self._is_saved:
            self._is_saved = True
            self._context.directory.save("known-resolvers", self._table.to_json())

    def find_problems(self, snapshot: NodeSnapshot) -> Iterable[Problem]:
        known = len(self._message.networks)
        return self._detector.problems(known, self._table.suspended, snapshot.now)

    def gauge(self, put: Callable[..., None]) -> None:
        verified = len(self._message.verified)
        put("gslb_dns_known_networks", verified, state="verified")
        put("gslb_dns_known_networks", len(self._message.networks) - verified, state="regular")
        put("gslb_dns_known_networks", len(self._table.suspended), state="suspended")
