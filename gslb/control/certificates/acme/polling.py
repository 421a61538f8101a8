"""Polls the orders of an edge until the CA has issued their certificates (RFC 8555 §7.4)."""

import asyncio
import math
import time
from collections.abc import Awaitable, Callable

from gslb.control.certificates.acme.models import OrderError, OrderProgress

ORDER_MAX_S = 300.0  # from the answer to the challenge until the certificate
POLL_MIN_S = 0.5  # the pause between two polls of an order grows from this to POLL_MAX_S
POLL_MAX_S = 5.0


class OrderPoller:
    """Keeps an order alive through short faults of the CA, which may have issued it already.

    Attributes:
        quiet_until: Until when a busy CA wants no requests (RFC 8555 §6.6), on the monotonic clock.
    """

    def __init__(self) -> None:
        self.quiet_until = -math.inf

    async def wait_for_chain(
        self, advance: Callable[[], Awaitable[OrderProgress]], on_error: Callable[[str], None]
    ) -> str:
        """Return the chain of one order. Raises OrderError.

        Args:
            advance: Takes its next step.
            on_error: Is told why its challenge has failed, while that can still succeed.
        """
        deadline = time.monotonic() + ORDER_MAX_S
        pause_s = POLL_MIN_S
        overdue = OrderError(f"the CA hasn't issued it within {ORDER_MAX_S:.0f} s")
        while True:
            while (quiet_s := min(self.quiet_until, deadline) - time.monotonic()) > 0:
                await asyncio.sleep(quiet_s)
            if time.monotonic() < self.quiet_until:
                raise overdue
            try:
                progress = await advance()
            except OrderError as error:
                retry_at = time.monotonic() + error.retry_after_s
                if not error.is_temporary or retry_at >= deadline:
                    raise
                self.quiet_until = max(self.quiet_until, retry_at)
                progress = OrderProgress()
            if progress.chain:
                return progress.chain
            if progress.error:
                on_error(progress.error)
                overdue = OrderError(progress.error)
            left_s = deadline - time.monotonic()
            if left_s <= 0:
                raise overdue

            # Without an error, Retry-After is only an estimate. ZeroSSL's can be a day.
            estimate_s = progress.retry_after_s if progress.retry_after_s < ORDER_MAX_S else 0.0
            await asyncio.sleep(max(pause_s, min(estimate_s, left_s)))
            pause_s = POLL_MAX_S if progress.error else min(1.25 * pause_s, POLL_MAX_S)
