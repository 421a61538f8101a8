"""Emits an event at an edge when a change in steering moves clients to other regions.

The moves are calculated in client_moves.py.
"""

import asyncio
import logging

from gslb.common.events import emit
from gslb.control.plans.comparison.statuses import with_known_regions
from gslb.control.plans.component import Plans
from gslb.control.plans.plan_comparison import locator_of
from gslb.control.status.history.client_moves import ClientMove, client_moves
from gslb.errors import GeoError
from gslb.model import Status
from gslb.runtime.component import Component
from gslb.runtime.publisher import Publisher
from gslb.steering.engine import destination_key

TICK_S = 1.0
SETTLE_S = 2.0  # one problem often changes several states
COOLDOWN_S = 10.0  # between two comparisons, so that a flapping state costs little
MOVES_MAX = 5

log = logging.getLogger("gslb.control")


class ClientMoves(Component):
    """Watches the Status of an edge, and reports which clients each change moves."""

    def __init__(self, plans: Plans, publisher: Publisher) -> None:
        self._plans = plans
        self._publisher = publisher

    async def run(self) -> None:
        while not self._publisher.status.regions:
            await asyncio.sleep(TICK_S)
        before = self._publisher.status
        while True:
            await asyncio.sleep(TICK_S)
            status = self._publisher.status
            if status is before or destination_key(status) == destination_key(before):
                before = status
                continue
            await asyncio.sleep(SETTLE_S)
            after = self._publisher.status
            networks = self._plans.recent.networks()  # not in the thread: the loop changes them
            for move in await asyncio.to_thread(self._find_moves, before, after, networks):
                _emit(move)
            before = after
            await asyncio.sleep(COOLDOWN_S)

    def _find_moves(
        self, before: Status, after: Status, networks: dict[str, list[int]]
    ) -> list[ClientMove]:
        """Return the largest moves. This runs in a thread."""
        plan = self._plans.plan
        before = with_known_regions(before, after)
        try:
            return client_moves(plan, locator_of(plan), before, after, networks)[:MOVES_MAX]
        except GeoError as error:
            log.warning("can't determine which clients have moved", extra={"reason": str(error)})
            return []


def _emit(move: ClientMove) -> None:
    state = "left" if move.left else "joined"
    others = [name for name, _, _ in move.others if name]
    subject = move.region or "no region"
    emit(log, "clients", subject, state, move.text, related=others, level=logging.INFO)
