"""Grants quotas of shared rate limits from the region's Redis.

Each batch is one call of a Lua script, which uses the clock of Redis. Each key of a limit is one
string in Redis, which expires as soon as it has no effect. For a token bucket, it holds the time at
which the bucket is full; for a sliding window, the window's number and two counts.

The script implements balancer/limits/token_bucket.py and balancer/limits/sliding_window.py in Lua,
and a test compares them. Control uses this module (component.py).
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import astuple
from hashlib import blake2b
from typing import Any

from gslb.balancer.limits.quota import QuotaRequest
from gslb.balancer.limits.rate import meter_of
from gslb.model import RateLimit
from gslb.store.redis_client import RedisEndpoint

TIMEOUT_S = 0.5  # per batch; after it, the node counts locally

_GRANT_SCRIPT = """
local clock = redis.call('TIME')
local now = clock[1] + clock[2] / 1000000
local results = {}

local function bucket(key, rate, burst, want, minimum, charge)
    local known = tonumber(redis.pcall('GET', key)) or 0
    if not (known < now + 1e9) then known = 0 end  -- nobody's bucket, infinity, or no number
    local full = math.max(known, now) + charge / rate
    local there = math.floor(burst - (full - now) * rate + rate * 1e-6 + 1e-6)\
  -- a double holds Unix time so exactly
    local given = math.max(math.min(want, there), minimum)
    full = full + given / rate
    redis.call('SET', key, string.format('%.6f', full), 'PX', math.ceil((full - now) * 1000) + 1)
    return given, math.max(0, full - now - burst / rate)
end

local function window(key, limit, seconds, want, minimum, charge)
    local number, part = math.floor(now / seconds), now / seconds - math.floor(now / seconds)
    local previous, current = 0, 0
    local found = redis.pcall('GET', key)
    local at, before, here
    if type(found) == 'string' then at, before, here =\
 string.match(found, '^(%d+) (%d+) (%d+)$') end
    if at then
        local gone = number - tonumber(at)
        if gone == 0 then previous, current = tonumber(before), tonumber(here)
        elseif gone == 1 then previous = tonumber(here) end
    end
    current = current + charge
    local there = math.floor(limit - previous * (1 - part) - current + 1e-6)
    local given = math.max(math.min(want, there), minimum)
    current = current + given
    local value = string.format('%d %d %d', number, previous, current)
    redis.call('SET', key, value, 'PX', math.ceil((2 - part) * seconds * 1000) + 1)
    local room, wait = limit - current, 0
    if room >= 0 then
        if previous * (1 - part) > room then wait = (1 - room / previous - part) * seconds end
    else
        wait = (2 - part - limit / current) * seconds
    end
    return given, math.max(0, wait)
end

for index, key in ipairs(KEYS) do
    local base = (index - 1) * 6
    local take = ARGV[base + 1] == 'token_bucket' and bucket or window
    local one, other = tonumber(ARGV[base + 2]), tonumber(ARGV[base + 3])
    local want, minimum, charge = tonumber(ARGV[base + 4]), tonumber(ARGV[base + 5]),\
 tonumber(ARGV[base + 6])
    local given, wait = take(key, one, other, want, minimum, charge)
    results[#results + 1] = string.format('%d %.6f', given, wait)
end
return results
"""


class RedisQuotas(RedisEndpoint):
    """A client for the Redis that counts the shared rate limits of one region."""

    def __init__(self, url: str, cluster: str, region: str) -> None:
        """Create the client. Raises StateError if the URL is invalid."""
        super().__init__(url, cluster, TIMEOUT_S)
        self._region = region
        self._script = self._client.register_script(_GRANT_SCRIPT)

    async def ping(self) -> None:
        """Connect, and measure the round trip. Raises StoreUnavailable."""
        # With a key, so that a Redis Cluster asks the node that has the counters.
        await self._with_timeout(self._client.type(self._prefix))

    async def grant(
        self, requests: Sequence[tuple[RateLimit, QuotaRequest]]
    ) -> list[tuple[int, float]]:
        """Request quotas in one round trip.

        Anybody who can write to this Redis can change the counters, so component.py limits the
        effect of the results.

        Returns:
            For each request, the tokens granted, and the seconds until they may be spent.

        Raises:
            StoreUnavailable: Redis has failed, or didn't answer in time.
        """
        return await self._with_timeout(self._grant(requests))

    async def _grant(
        self, requests: Sequence[tuple[RateLimit, QuotaRequest]]
    ) -> list[tuple[int, float]]:
        keys = [self._key(limit, request.key) for limit, request in requests]
        arguments: list[bytes | str | float] = []
        for limit, request in requests:
            arguments += [
                limit.algorithm,
                *astuple(meter_of(limit)),
                request.want,
                request.minimum,
                request.charge,
            ]
        replies: list[Any] = await self._script(keys, arguments)
        quotas = []
        for reply, (_, request) in zip(replies, requests, strict=True):
            granted, wait_s = reply.split()
            tokens = max(request.minimum, min(int(granted), request.want))
            quotas.append((tokens, max(0.0, float(wait_s))))
        return quotas

    def _key(self, limit: RateLimit, key: bytes) -> bytes:
        """Return the Redis key. It has a hash of the settings, so a changed limit starts anew."""
        settings = repr(
            (limit.count, limit.period_s, limit.burst, limit.algorithm, limit.key, limit.prefix)
        )
        digest = blake2b(settings.encode(), digest_size=4).hexdigest()
        return f"{self._prefix}:limit:{self._region}:{limit.name}:{digest}:".encode() + key
