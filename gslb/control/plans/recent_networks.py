"""Collects the networks that recently queried an edge, and keeps them across restarts."""

import asyncio

from gslb.control.plans.comparison.recent_clients import RecentClients
from gslb.runtime.component import Component
from gslb.runtime.context import NodeContext
from gslb.runtime.messages import RecentNetworks
from gslb.runtime.publisher import Publisher
from gslb.store.directory import StateDirectory

SAVE_INTERVAL_S = 600.0


class RecentNetworkCollector(Component):
    """Collects the client networks that the DNS workers report, and saves them periodically.

    They are used to estimate which clients a reload or a drain would affect. A region node serves
    no DNS, so its collection stays empty.
    """

    def __init__(self, context: NodeContext, publisher: Publisher) -> None:
        self._context = context
        self._clients = saved_clients(context.directory)
        publisher.on(
            RecentNetworks, lambda _, message: self._clients.add(message.networks, context.now_ms())
        )

    def sample(self) -> dict[str, tuple[int, ...]]:
        """Return a limited sample of the recent networks of each service that has enough."""
        return self._clients.sample(self._context.now_ms())

    def networks(self) -> dict[str, list[int]]:
        """Return all recent networks, by service."""
        return self._clients.networks(self._context.now_ms())

    async def run(self) -> None:
        while True:
            await asyncio.sleep(SAVE_INTERVAL_S)
            await self.stop()

    async def stop(self) -> None:
        """Save the networks in the state directory."""
        self._context.directory.save("recent-networks", self._clients.to_json())


def saved_clients(directory: StateDirectory) -> RecentClients:
    """Return the networks that were saved before the restart."""
    clients = RecentClients()
    directory.restore("recent-networks", clients.restore)
    return clients
