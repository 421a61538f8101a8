"""Stores the server of each sticky session in Redis, so that other nodes can find it.

`gslb:CLUSTER:session:POOL:KEY` is signed JSON (region, server, at, expires), and expires with the
session. KEY is a hash of the session's key. `gslb:CLUSTER:session` is a sorted set of all records
by their expiry, which is used to limit their number.

Control writes and reads the records (store.py). Sessions that use our own cookie need no record.
"""

import json
from collections.abc import Sequence
from functools import cache
from operator import attrgetter
from typing import NamedTuple

from pydantic import StrictInt

from gslb.common.json_documents import from_json
from gslb.model.regions import UNKNOWN_HOST, OwnHost
from gslb.store.redis_client import SESSIONS, RedisEndpoint
from gslb.store.signatures import Signer

TIMEOUT_S = 0.5  # per batch
SHARED_MAX = 50_000  # records in a Redis that carries health, too: about 25 MB
OWN_MAX = 1_000_000  # records in a Redis for sessions alone
TRIM_MAX = 1000  # records that one batch removes: more than it adds
TRIM_TIMEOUT_S = 5.0  # for two round trips with that many keys, at any distance
RECORD_MAX_BYTES = 1024  # longer records are ignored
_VALUE_FIELDS = "region", "server", "at", "expires"  # the others are in the name of a record
_values_of = attrgetter(*_VALUE_FIELDS)

# Writes records without overwriting newer ones, and returns 1 if there are more than the limit now.
# SET is the first write, because a full Redis refuses only the first write of a script.
_WRITE_SCRIPT = f"""
local index, limit, last = KEYS[1], tonumber(ARGV[1]), 0
local now = tonumber(redis.call('TIME')[1])
local expiries = {{}}
for position = 2, #KEYS do
    local key, ttl_s, at, value = KEYS[position], string.match(ARGV[position], '(%S+) (%S+) (.*)')
    local there = redis.pcall('GETRANGE', key, 0, {RECORD_MAX_BYTES - 1})
    local readable, old
    if type(there) == 'string' and there ~= '' then readable, old = pcall(cjson.decode, there) end
    if not (readable and type(old) == 'table' and type(old.at) == 'number'\
 and old.at > tonumber(at)) then
        redis.call('SET', key, value, 'EX', ttl_s)
    end
    expiries[position] = string.format('%d', now + ttl_s)
    last = math.max(last, tonumber(ttl_s))
end
if redis.call('TYPE', index).ok ~= 'zset' then redis.call('DEL', index) end
redis.call('ZREMRANGEBYSCORE', index, '-inf', now)
for position = 2, #KEYS do redis.call('ZADD', index, expiries[position], KEYS[position]) end
if redis.call('PTTL', index) < last * 1000 then redis.call('PEXPIRE', index, last * 1000) end
return #redis.call('ZREVRANGE', index, limit, limit)
"""

# Returns the name and the value of each key that has a string, which is truncated if it is too long.
# Most keys that are looked up are new, and each item of a reply takes redis-py several microseconds.
_READ_SCRIPT = f"""
local found = {{}}
for position = 2, #KEYS do
    local value = redis.pcall('GETRANGE', KEYS[position], 0, {RECORD_MAX_BYTES - 1})
    if type(value) == 'string' and value ~= '' then
        found[#found + 1] = KEYS[position]
        found[#found + 1] = value
    end
end
return found
"""


class SessionRecord(NamedTuple):
    """Says which region and server hold a sticky session.

    Attributes:
        pool: The pool to which the session belongs.
        key: A hash of the session's key, in hexadecimal.
        region: The region that holds the session.
        server: The id of the server in that region.
        at: When the session was last renewed, in Unix seconds.
        expires: When the record expires, in Unix seconds.
    """

    pool: str
    key: str
    region: str
    server: str
    at: StrictInt
    expires: StrictInt


class RedisSessions(RedisEndpoint):
    """A client that writes and reads the session records in one Redis.

    Args:
        url: The URL of the Redis.
        signer: Signs and verifies the records.
        records_max: The limit for the records of all regions in this Redis.
    """

    def __init__(
        self,
        url: str,
        signer: Signer,
        *,
        records_max: int = SHARED_MAX,
        own_host: OwnHost = UNKNOWN_HOST,
    ) -> None:
        super().__init__(url, signer.cluster, TIMEOUT_S, own_host)
        self._index_key = f"{self._prefix}:{SESSIONS}"
        self._signer = signer
        self._records_max = records_max
        self._write_script = self._client.register_script(_WRITE_SCRIPT)
        self._read_script = self._client.register_script(_READ_SCRIPT)

    async def write(self, records: Sequence[SessionRecord]) -> None:
        """Write a batch, and remove records beyond the limit. Raises StoreUnavailable."""
        keys = [self._index_key]
        arguments = [str(self._records_max).encode()]
        encoded = cache(_encoded)  # most records of a batch differ only in their names
        for record in records:
            name = f"{record.pool}:{record.key}"
            ttl_s = max(1, record.expires - record.at)
            keys.append(f"{self._index_key}:{name}")
            signed = self._signer.sign(f"{SESSIONS}:{name}", encoded(_values_of(record)))
            arguments.append(b"%d %d %b" % (ttl_s, record.at, signed))
        if await self._with_timeout(self._write_script(keys, arguments)):
            removal = self._remove_sessions(self._records_max, TRIM_MAX)
            await self._within(TRIM_TIMEOUT_S, "trim timeout", removal)

    async def read(self, names: Sequence[tuple[str, str]], now: int) -> list[SessionRecord | None]:
        """Read records in one round trip.

        Args:
            names: The pool and the key of each record.
            now: Unix seconds.

        Returns:
            A record for each name; None if it is missing, expired or invalid.

        Raises:
            StoreUnavailable: Redis has failed, or didn't answer in time.
        """
        keys = [self._index_key, *(f"{self._index_key}:{pool}:{key}" for pool, key in names)]
        return await self._with_timeout(self._read_records(keys, names, now))

    async def _read_records(
        self, keys: list[str], names: Sequence[tuple[str, str]], now: int
    ) -> list[SessionRecord | None]:
        reply = await self._read_script(keys)
        found = dict(zip(reply[::2], reply[1::2], strict=True))
        return [
            decode(found.get(name.encode(), b""), pool, key, self._signer, now)
            for name, (pool, key) in zip(keys[1:], names, strict=True)
        ]


def _encoded(values: tuple[str, str, int, int]) -> bytes:
    return json.dumps(dict(zip(_VALUE_FIELDS, values, strict=True))).encode()


def decode(data: bytes, pool: str, key: str, signer: Signer, now: int) -> SessionRecord | None:
    """Decode the record stored for a pool and key; return None if it is expired or invalid."""
    if not data or (signer.required and not signer.is_signed(f"{SESSIONS}:{pool}:{key}", data)):
        return None
    try:
        value = json.loads(data)
        record = from_json(SessionRecord, [pool, key, *(value[field] for field in _VALUE_FIELDS)])
    except KeyError, TypeError, ValueError, RecursionError:
        return None
    return record if record.expires > now else None
