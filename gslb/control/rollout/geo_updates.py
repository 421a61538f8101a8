"""Switches to a GeoIP database that was replaced on disk."""

import asyncio
import logging
from functools import partial

from gslb.common.events import emit
from gslb.control.plans.component import Plans
from gslb.control.plans.plan_comparison import refuse_database
from gslb.runtime.component import Component

CHECK_INTERVAL_S = 2.0

log = logging.getLogger("gslb.control")


class GeoUpdates(Component):
    """Polls the GeoIP files of one node."""

    def __init__(self, plans: Plans) -> None:
        self._plans = plans

    async def run(self) -> None:
        geo = self._plans.geo
        while True:
            await asyncio.sleep(CHECK_INTERVAL_S)
            # Without the lock, a reload could change the paths in the meantime.
            async with self._plans.reload_lock:
                paths = self._plans.config.geo
                if await asyncio.to_thread(geo.changed, paths.database, paths.asn_database):
                    await self._apply()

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
