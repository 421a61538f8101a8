"""Reports how many DNS queries an edge receives, for `GET /cluster` and `GET /nodes`."""

import asyncio
import time
from collections.abc import Mapping

from gslb.control.plans.component import Plans
from gslb.control.status.models import QUERY_RATE
from gslb.runtime.component import Component
from gslb.runtime.context import NodeContext

# The same interval as for the requests of a region. All nodes fetch each new value.
INTERVAL_S = 10.0


class QueryRate(Component):
    """Measures the DNS queries per second of an edge over the last interval."""

    def __init__(self, context: NodeContext, plans: Plans) -> None:
        self._context = context
        self._plans = plans
        self._report: dict[str, float] = {}

    async def run(self) -> None:
        while self._context.role == "edge":
            started = time.monotonic()
            queries_before = self._queries()
            await asyncio.sleep(INTERVAL_S)
            rate = (self._queries() - queries_before) / (time.monotonic() - started)
            self._report = {QUERY_RATE.name: round(max(0.0, rate), 1)}

    def _queries(self) -> int:
        return self._plans.series.total(self._context.scoreboard.counters, "gslb_dns_queries_total")

    def report(self) -> Mapping[str, float]:
        return self._report
