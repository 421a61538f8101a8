"""Adds up the requests that the nodes of a region have admitted, in the region's Redis.

Each batch is one call of a Lua script, which uses the clock of Redis. Each counter is one number,
which expires as soon as it has no effect: the time at which a token bucket is full, or the requests
in one window. The entries of a batch are joined into one argument, and its results into one reply,
because each separate item takes redis-py several microseconds.
"""

import math
from collections.abc import Sequence

from gslb.balancer.limits.rate import Usage
from gslb.model import RateLimit
from gslb.model.regions import UNKNOWN_HOST, OwnHost
from gslb.store.redis_client import RedisEndpoint

TIMEOUT_S = 0.5  # per batch

_ADD_SCRIPT = """
local clock = redis.call('TIME')
local now = clock[1] + clock[2] / 1000000
local nodes = tonumber(ARGV[1])
local entries = string.gmatch(ARGV[2], '(%S+) (%S+) (%S+) (%S+) (%S+)')
local totals = {}

for index, key in ipairs(KEYS) do
    local algorithm, rate, burst, requests, age = entries()
    local value = tonumber(redis.pcall('GET', key)) or 0
    if not (value >= 0 and value < 1e12) then value = 0 end

    local total, ttl
    if algorithm == 'token_bucket' then
        value = math.max(value, now - age) + requests / rate
        -- No more debt than all nodes can make before they hear of each other.
        value = math.min(value, now + nodes * (burst / rate + 1))
        total = math.max(0, value - now) * rate
        ttl = total / rate
    else
        value = value + requests
        total = value
        ttl = burst / rate
    end
    -- One more second, for reports that are on their way.
    redis.call('SET', key, string.format('%.6f', value), 'EX', math.ceil(ttl) + 1)
    totals[index] = string.format('%.6f', total)
end
return table.concat(totals, ' ')
"""


class RedisLimits(RedisEndpoint):
    """A client for the Redis that counts the shared rate limits of one region."""

    def __init__(
        self, url: str, cluster: str, region: str, own_host: OwnHost = UNKNOWN_HOST
    ) -> None:
        super().__init__(url, cluster, TIMEOUT_S, own_host)
        self._key_prefix = f"{self._prefix}:limit:{region}:".encode()
        self._script = self._client.register_script(_ADD_SCRIPT)

    async def ping(self) -> None:
        """Connect, and measure the round trip. Raises StoreUnavailable."""
        # With a key, so that a node of a Redis Cluster refuses it if the counters have moved.
        await self._with_timeout(self._client.type(self._prefix))

    async def add(
        self, batch: Sequence[tuple[RateLimit, Usage]], nodes: int, now: float
    ) -> list[float]:
        """Add this node's requests to those of the region, in one round trip.

        Args:
            batch: The requests, each with the settings of their limit.
            nodes: The number of nodes in the region.
            now: Monotonic seconds.

        Returns:
            For each counter, how many requests of the region count against it now. Anybody who can
            write to this Redis can change these numbers.

        Raises:
            StoreUnavailable: Redis has failed, or didn't answer in time.
        """
        keys = [self._key_prefix + usage.counter for _, usage in batch]
        entries = [
            f"{limit.algorithm} {limit.rate} {limit.burst} {usage.requests} {now - usage.since:.6f}"
            for limit, usage in batch
        ]
        return await self._with_timeout(self._run_script(keys, [str(nodes), " ".join(entries)]))

    async def _run_script(self, keys: Sequence[bytes], arguments: Sequence[str]) -> list[float]:
        totals = list(map(float, (await self._script(keys, arguments)).split()))
        if len(totals) != len(keys) or not all(map(math.isfinite, totals)):
            raise ValueError("the reply doesn't have one number for each key")
        return totals
