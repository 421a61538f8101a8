"""Resolves the timeouts and the body size limit of a route's requests.

Each value is that of the route, or else that of its pool, or else that of the balancer.
"""

from collections.abc import Mapping
from typing import NamedTuple

from gslb.model import UNLIMITED_BYTES, Balancer, BuiltinLimit, Route, Timeouts

_TIMEOUT_LIMITS = {
    "connect": BuiltinLimit.CONNECT_TIMEOUT,
    "first_byte": BuiltinLimit.FIRST_BYTE_TIMEOUT,
    "idle": BuiltinLimit.IDLE_TIMEOUT,
    "tunnel": BuiltinLimit.TUNNEL_TIMEOUT,
    "total": BuiltinLimit.TOTAL_TIMEOUT,
}


class RequestLimits(NamedTuple):
    """What applies to the requests of one route.

    Attributes:
        timeouts: All timeouts, including those of the balancer.
        body_bytes_max: The largest request body, or 0 for no limit.
        keys: For the log, the key of each limit that the route or its pool sets.
    """

    timeouts: Timeouts
    body_bytes_max: int
    keys: Mapping[BuiltinLimit, str]


def request_limits(balancer: Balancer, route: Route) -> RequestLimits:
    """Return the limits of a route. If it has several pools, validation ensures that they agree."""
    if not route.pools:
        return RequestLimits(balancer.timeouts, 0, {})  # no body is read

    pool = balancer.pools[route.pools[0]]
    timeouts = balancer.timeouts
    body_bytes_max = balancer.body_bytes_max
    keys: dict[BuiltinLimit, str] = {}
    for section, settings in ((f"balancer.pools.{pool.name}", pool), ("balancer.routes", route)):
        own_timeouts = settings.timeouts.written.keys() & _TIMEOUT_LIMITS.keys()
        timeouts = timeouts.overridden_by(settings.timeouts)
        keys |= {_TIMEOUT_LIMITS[key]: f"{section}.timeouts.{key}" for key in own_timeouts}
        if settings.body_bytes_max:
            body_bytes_max = settings.body_bytes_max
            keys[BuiltinLimit.BODY_SIZE] = f"{section}.max_body_size"

    return RequestLimits(timeouts, 0 if body_bytes_max == UNLIMITED_BYTES else body_bytes_max, keys)
