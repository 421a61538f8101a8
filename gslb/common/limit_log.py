"""Reports that a built-in limit was reached, in the metrics and in the log.

The log line names the configuration key that raises the limit. Connections that fail before their
first request are reported here, too, because no access log has them.
"""

import logging
import time
from collections.abc import Callable

from gslb.common.logs import LogThrottle
from gslb.common.metrics import HandshakeFailure
from gslb.common.telemetry import Counters
from gslb.model import BuiltinLimit, Route

HANDSHAKE_LINES_MAX = 10  # in a minute
PATH_BYTES_MAX = 200  # in a line

log = logging.getLogger("gslb.limits")
listener_log = logging.getLogger("gslb.listeners")


class LimitLog:
    """Reports the limits that one process reaches. Until `configure` is called, it only logs.

    The metric counts every event; the log gets one line a minute for each limit.

    Args:
        at_edge: Whether the process belongs to an edge, whose keys differ from a region's.
        clock: Returns the monotonic time in seconds.
    """

    def __init__(
        self, *, at_edge: bool = False, clock: Callable[[], float] = time.monotonic
    ) -> None:
        self._at_edge = at_edge
        self._clock = clock
        self._counters: Counters | None = None
        self._cells: dict[BuiltinLimit, int] = {}
        self._throttle = LogThrottle()
        self._handshake_throttle = LogThrottle(keys_max=HANDSHAKE_LINES_MAX)

    def configure(self, counters: Counters, *, at_edge: bool) -> None:
        """Switch to the counters of a new Plan."""
        self._counters = counters
        self._at_edge = at_edge
        self._cells = {
            limit: counters.index(
                "gslb_limit_reached_total", limit=limit.label, key=limit.key(at_edge=at_edge)
            )
            for limit in BuiltinLimit
        }

    def reached(self, limit: BuiltinLimit, *, key: str = "", **details: object) -> None:
        """Report one event.

        Args:
            limit: The limit.
            key: The key of a route or a pool, if that has replaced the limit's usual one.
            details: Are added to the log, such as ``client`` or ``pool``.
        """
        if self._counters is not None:
            self._counters.add(self._cells[limit])
        if not self._throttle.allows(limit, self._clock()):
            return
        key = key or limit.key(at_edge=self._at_edge)
        log.warning(
            "limit reached: %s", limit.effect, extra={"limit": limit.label, "key": key, **details}
        )

    def refused_by(self, route: Route, path: bytes, client: bytes) -> None:
        """Report that a request was refused by the rules of a route that it doesn't match."""
        match = route.path_label
        if self._throttle.allows(match, self._clock()):
            log.warning(
                "request refused by the rules of the route %s: a server may read its path as that",
                match,
                extra={"path": path[:PATH_BYTES_MAX].decode(), "client": client.decode()},
            )

    def handshake_failed(self, reason: HandshakeFailure, detail: str, client: object) -> None:
        """Report a client that has failed in the TLS handshake or at the PROXY header.

        Each `detail` is logged once a minute, so that a scanner doesn't hide the other failures.
        """
        if self._counters is not None:
            metric = "gslb_client_handshake_failures_total"
            self._counters.add(self._counters.index(metric, reason=reason))
        if self._handshake_throttle.allows(detail, self._clock()):
            listener_log.info(
                "handshake failed: %s", detail, extra={"reason": reason, "client": client}
            )
