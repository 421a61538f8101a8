"""What the check of an override needs to know about requests, besides which services fail now."""

import asyncio
import time
from collections.abc import Awaitable, Callable, Collection, Sequence

from gslb.control.overrides.safety import FailingServices
from gslb.control.overrides.server_outlook import ServerOutlook
from gslb.control.overrides.what_if import WhatIf
from gslb.control.status.history.models import PastProblem

# A report lags behind the requests by this time: workers send their counts once a second, and their
# node judges them once a second.
REPORT_LAG_S = 2.5
WAIT_MAX_S = 3.5  # a command waits 5 s for a node
POLL_S = 0.05
HISTORY_TIMEOUT_S = 0.5  # a slow disk must not delay a change


class RequestEvidence:
    """Waits for fresh reports, looks up past failures, and finds services that share a failing pool.

    Args:
        what_if: Knows the reports.
        hidden_problems: See `HistoryApi.hidden_problems`.
    """

    def __init__(
        self, what_if: WhatIf, hidden_problems: Callable[[str], Awaitable[Sequence[PastProblem]]]
    ) -> None:
        self._what_if = what_if
        self._hidden_problems = hidden_problems

    async def wait_for_reports(self, regions: Collection[str]) -> None:
        """Wait until the regions have reported on the requests up to now, or have fallen silent."""
        began_at = time.monotonic()
        while time.monotonic() < began_at + WAIT_MAX_S:
            times = self._what_if.reported_at()
            if all(times[name] >= began_at + REPORT_LAG_S for name in regions if name in times):
                return
            await asyncio.sleep(POLL_S)

    async def hidden_problems(self, target: str) -> Sequence[PastProblem]:
        """Return what was failing when a target was taken out."""
        try:
            async with asyncio.timeout(HISTORY_TIMEOUT_S):
                return await self._hidden_problems(target)
        except TimeoutError:
            return ()

    def with_shared_pools(
        self, failing: FailingServices, servers: ServerOutlook
    ) -> FailingServices:
        """Add the services that share a failing pool, unless their own requests succeed there.

        A standby gets no requests for a service, so only other services can show that its pool is
        broken. That is enough for a warning, but not for a refusal.
        """
        expected = {
            region: {*servers.services_of(region, pools)} - self._what_if.served_services(region)
            for region, pools in self._what_if.failing_pools().items()
        }
        return {name: {*own, *expected.get(name, ())} for name, own in failing.items()}
