"""Rolls out a GeoIP database that was replaced on disk, with a canary like a new configuration."""

from __future__ import annotations

import asyncio
import logging
from functools import partial

from gslb.common.events import emit
from gslb.control.plans.component import Plans
from gslb.control.plans.plan_comparison import refuse_database
from gslb.control.rollout.canary import Canary, CanaryDecision, CanaryStep, evaluate_file_canary
from gslb.control.rollout.decisions import canary_order
from gslb.control.rollout.peers import Peers
from gslb.runtime.component import Component
from gslb.runtime.context import NodeContext

CHECK_INTERVAL_S = 2.0

log = logging.getLogger("gslb.control")


class GeoUpdates(Component):
    """Polls the GeoIP files of one node, and switches to a file that has been replaced.

    `peers` provides the reports of the other nodes, which show whether the canary is healthy.
    """

    def __init__(self, context: NodeContext, plans: Plans, peers: Peers) -> None:
        self._context = context
        self._plans = plans
        self._peers = peers

    async def run(self) -> None:
        geo = self._plans.geo
        changed_ms = 0  # when the change was first seen
        while True:
            await asyncio.sleep(CHECK_INTERVAL_S)
            # Without the lock, a reload could change the paths in the meantime.
            async with self._plans.reload_lock:
                paths = self._plans.config.geo
                geo.refused = ""
                if not await asyncio.to_thread(geo.changed, paths.database, paths.asn_database):
                    changed_ms = 0
                    continue
                changed_ms = changed_ms or self._context.now_ms()
                decision = self._evaluate_canary(changed_ms)
                if decision.step is CanaryStep.APPLY:
                    await self._apply()
                elif decision.step is CanaryStep.REFUSE:
                    geo.refused = decision.reason

    def _evaluate_canary(self, changed_ms: int) -> CanaryDecision:
        """Decide whether to apply a file whose change was first seen at `changed_ms`.

        Edges follow the first edge. A region node uses a new database at once.
        """
        context = self._context
        config = self._plans.config
        if context.role == "region" or not config.reload.canary:
            return CanaryDecision(CanaryStep.APPLY)
        canary = Canary("", changed_ms, int(config.reload.canary * 1000))
        order = canary_order(config, context.role)
        reports = self._peers.running()
        return evaluate_file_canary(canary, context.node, order, reports, context.now_ms())

    async def _apply(self) -> None:
        """Open the changed databases and make a new Plan, unless too many clients would move."""
        plans = self._plans
        paths = plans.config.geo
        moves_max = plans.config.reload.moves_max
        check = partial(refuse_database, plans.plan, moves_max, plans.recent.sample())
        opened = await asyncio.to_thread(
            plans.geo.open_changed, paths.database, paths.asn_database, check
        )
        if opened:
            text = "a GeoIP database was replaced, and read again"
            emit(
                log, "geo database", str(paths.database or ""), "applied", text, level=logging.INFO
            )
            await plans.use_new_databases()
