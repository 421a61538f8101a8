"""The keys and scripts for heartbeats and values in Redis (5 or later). All keys expire.

    gslb:CLUSTER:heartbeats      a hash with the heartbeat of each sender
    gslb:CLUSTER:node            the senders, scored by the expiry of their heartbeats
    gslb:CLUSTER:node:NODE#NAME  the latest version of a value

The channel `gslb:CLUSTER:node` carries urgent heartbeats, each after its sender and a space.

A script may only use the keys that it declares, and some servers enforce that. The heartbeats share
one key so that a node can read them without knowing, or sending, the names of all senders.
"""

import contextlib
import math
import time
from collections.abc import AsyncGenerator, Mapping, Sequence
from itertools import chain
from typing import Any, NamedTuple

from redis.exceptions import ResponseError

from gslb.errors import StoreUnavailable
from gslb.model.regions import UNKNOWN_HOST, OwnHost
from gslb.store.encoding import (
    HEARTBEAT_MAX_BYTES,
    NODE_MAX,
    NODES_MAX,
    VALUE_MAX_BYTES,
    ValueKey,
    cursor,
)
from gslb.store.redis_client import CLOSE_TIMEOUT_S, CONNECT_TIMEOUT_S, RedisEndpoint

TIMEOUT_S = 1.5  # per round, plus the distance; TCP repeats a packet three times in 1.4 s
TRANSFER_TIMEOUT_S = 30.0  # the largest value, from two servers at once, at 3 Mbit/s
LISTEN_S = 5.0  # a subscription that is silent for this time gets a PING
TTL_MS = 15_000
ROUND_HEARTBEATS_BYTES = 256 << 10  # in one reply; the next round gets the rest
# Of the values in one round, each way. That is about TCP's initial window, so they delay no vote.
ROUND_VALUES_BYTES = 12 << 10
SHED_MAX = 5000  # session records removed at once to make room for a heartbeat: about 2 MB
# In place of a value: it needs a transfer of its own, or it must wait for the next round.
TOO_LARGE = 1
NO_ROOM = 2

# See Round and RoundReply. After the first two, KEYS has the values to write, to read and to renew.
# For KEYS[n], ARGV[n + 5] is the data to write, or the cursor for reading.
#
# A key of another type counts as missing. The heartbeat is the first write, because a full Redis
# refuses only the first write of a script.
_ROUND_SCRIPT = f"""
local index, hash = KEYS[1], KEYS[2]
local node, heartbeat, notify, expected, cursors, write_count, read_count = unpack(ARGV, 1, 7)
local first_read = 3 + tonumber(write_count)
local first_renewal = first_read + tonumber(read_count)
local now_s = tonumber(redis.call('TIME')[1])
local function head(key, size)
    local data = redis.pcall('GETRANGE', key, 0, size - 1)
    return type(data) == 'string' and data or ''
end
local function sequence(data)
    local a, b, c, d = string.byte(data, 5, 8)
    return d and ((a * 256 + b) * 256 + c) * 256 + d or 0
end
local function senders(latest, earliest)
    return redis.call('ZREVRANGEBYSCORE', index, latest, earliest, 'LIMIT', 0, {NODES_MAX})
end
local function forget(names)
    if #names > 0 then
        redis.call('HDEL', hash, unpack(names))
        redis.call('ZREM', index, unpack(names))
    end
end

-- Without the index, the heartbeats in the hash would never expire.
local types = redis.call('TYPE', index).ok .. ' ' .. redis.call('TYPE', hash).ok
if types ~= 'zset hash' and types ~= 'none none' then redis.call('DEL', index, hash) end

local previous = string.sub(redis.call('HMGET', hash, node)[1] or '', 1, {HEARTBEAT_MAX_BYTES})
if string.sub(previous, 1, 8) == expected then previous = expected end
if heartbeat ~= '' then
    redis.call('HSET', hash, node, heartbeat)
    redis.call('ZADD', index, now_s + {TTL_MS // 1000}, node)
    redis.call('PEXPIRE', hash, {TTL_MS})
    redis.call('PEXPIRE', index, {TTL_MS})
    forget(senders(now_s, '-inf'))
    forget(senders('+inf', now_s + {2 * TTL_MS // 1000}))
    if notify == '1' then redis.pcall('PUBLISH', index, node .. ' ' .. heartbeat) end
end

for at = 3, first_read - 1 do
    local key, data = KEYS[at], ARGV[at + 5]
    if data == '' then redis.call('DEL', key) else redis.call('SET', key, data, 'PX', {TTL_MS}) end
end
local renewed = {{}}
for at = first_renewal, #KEYS do
    redis.call('PEXPIRE', KEYS[at], {TTL_MS})
    renewed[#renewed + 1] = head(KEYS[at], 8)
end

local wanted = {{}}
for at = 1, #cursors, 8 do
    wanted[string.sub(cursors, at, at + 3)] = sequence(string.sub(cursors, at, at + 7))
end
local heartbeats, room = {{}}, {ROUND_HEARTBEATS_BYTES}
local names = senders('+inf', now_s)
local stored = #names > 0 and redis.call('HMGET', hash, unpack(names))
for at, name in ipairs(names) do
    if name ~= node and #name <= {NODE_MAX} and room > 0 then
        local data = string.sub(stored[at] or '', 1, {HEARTBEAT_MAX_BYTES + 1})
        if data ~= '' and sequence(data) >= (wanted[string.sub(data, 1, 4)] or 0) then
            heartbeats[#heartbeats + 1] = name .. ' ' .. data
            room = room - #data
        end
    end
end

local values, room = {{}}, {ROUND_VALUES_BYTES}
for at = first_read, first_renewal - 1 do
    local data, cursor = head(KEYS[at], {ROUND_VALUES_BYTES + 1}), ARGV[at + 5]
    if string.sub(data, 1, 4) ~= string.sub(cursor, 1, 4) or sequence(data) < sequence(cursor) then
        data = ''
    elseif #data > room then
        data = #data > {ROUND_VALUES_BYTES} and {TOO_LARGE} or {NO_ROOM}
    else
        room = room - #data
    end
    values[#values + 1] = data
end
return {{previous, renewed, heartbeats, values}}
"""


class Round(NamedTuple):
    """What a node writes and asks for in one round trip.

    Attributes:
        heartbeat: Its own; b"" if the server has it already.
        notify: Whether the subscribers get it, too.
        expected: The cursor of the heartbeat that it has last written to this server.
        cursors: The oldest heartbeat that it wants of each sender. Of others, it wants any.
        renewals: The names of its own values whose expiry is renewed.
        writes: Values to store; b"" deletes one.
        reads: The values that it wants, each with the oldest version that is of use.
    """

    node: str
    heartbeat: bytes = b""
    notify: bool = False
    expected: bytes = b""
    cursors: bytes = b""
    renewals: Sequence[str] = ()
    writes: Mapping[ValueKey, bytes] = {}
    reads: Mapping[ValueKey, int] = {}


class RoundReply(NamedTuple):
    """The reply to a Round. Nothing in it is verified.

    Attributes:
        previous: What was stored as the node's own heartbeat; only its cursor if that was expected.
        renewed: The cursor of each renewed value; b"" if it is missing.
        heartbeats: Each with its sender.
        values: Each is data, TOO_LARGE, NO_ROOM, or b"" if it is missing or outdated.
    """

    previous: bytes
    renewed: Mapping[str, bytes]
    heartbeats: Sequence[tuple[str, bytes]]
    values: Mapping[ValueKey, bytes | int]


class RedisStore(RedisEndpoint):
    """A client for one server, Sentinel group or Cluster. Every failure raises StoreUnavailable.

    Attributes:
        full_at: When sessions were last removed to make room, on the monotonic clock.
    """

    def __init__(self, url: str, cluster: str, own_host: OwnHost = UNKNOWN_HOST) -> None:
        super().__init__(url, cluster, TIMEOUT_S, own_host)
        self.full_at = -math.inf
        self._index = f"{self._prefix}:node"
        self._round_script = self._client.register_script(_ROUND_SCRIPT)

    async def exchange(self, request: Round) -> RoundReply:
        """Run one round, making room if Redis is full."""
        return await self._with_timeout(self._exchange(request))

    async def _exchange(self, request: Round) -> RoundReply:
        keys = [
            self._index,
            f"{self._prefix}:heartbeats",
            *(self._value_key(key.node, key.name) for key in (*request.writes, *request.reads)),
            *(self._value_key(request.node, name) for name in request.renewals),
        ]
        arguments: list[bytes | str | int] = [
            request.node,
            request.heartbeat,
            int(request.notify),
            request.expected,
            request.cursors,
            len(request.writes),
            len(request.reads),
            *request.writes.values(),
            *(cursor(key.node, key.incarnation, version) for key, version in request.reads.items()),
        ]
        try:
            reply = await self._round_script(keys, arguments)
        except ResponseError as error:
            is_full = "maxmemory" in str(error)  # before Redis 7, a script hides the error's code
            if not is_full or not await self._remove_sessions(0, SHED_MAX):
                raise
            self.full_at = time.monotonic()
            reply = await self._round_script(keys, arguments)
        return _parse_reply(request, reply)

    def _value_key(self, node: str, name: str) -> str:
        return f"{self._index}:{node}#{name}"

    async def upload(self, key: ValueKey, data: bytes) -> None:
        """Store a value that is too large for a round."""
        write = self._client.set(self._value_key(key.node, key.name), data, px=TTL_MS)
        await self._within(TRANSFER_TIMEOUT_S, "transfer timeout", write)

    async def download(self, key: ValueKey) -> bytes:
        """Return a value that is too large for a round; b"" if it is missing."""
        read = self._client.getrange(self._value_key(key.node, key.name), 0, VALUE_MAX_BYTES)
        data = await self._within(TRANSFER_TIMEOUT_S, "transfer timeout", read)
        return data if isinstance(data, bytes) else b""

    async def notifications(self) -> AsyncGenerator[list[tuple[str, bytes]]]:
        """Yield each urgent heartbeat, and no heartbeat for any other sign of life."""
        subscription = self._client.pubsub()

        async def listen() -> list[tuple[str, bytes]]:
            message = await subscription.get_message(timeout=LISTEN_S)
            if message is None:
                await subscription.ping()
                message = await subscription.get_message(timeout=None)
            return [_split(message["data"])] if message and message["type"] == "message" else []

        try:
            subscribe = subscription.subscribe(self._index)
            await self._within(CONNECT_TIMEOUT_S, "connect timeout", subscribe)
            while True:
                yield await self._within(2 * LISTEN_S, "response timeout", listen())
        finally:
            with contextlib.suppress(StoreUnavailable):
                await self._within(CLOSE_TIMEOUT_S, "close timeout", subscription.aclose())


def _split(message: bytes) -> tuple[str, bytes]:
    node, _, data = message.partition(b" ")
    return node[: NODE_MAX + 1].decode("ascii", "replace"), data


def _parse_reply(request: Round, reply: Any) -> RoundReply:
    previous, renewed, heartbeats, values = reply
    found = (value for value in values if value not in (TOO_LARGE, NO_ROOM))
    if not all(isinstance(data, bytes) for data in chain([previous], renewed, heartbeats, found)):
        raise TypeError("the reply is not what the script returns")
    return RoundReply(
        previous,
        dict(zip(request.renewals, renewed, strict=True)),
        [_split(message) for message in heartbeats[:NODES_MAX]],
        dict(zip(request.reads, values, strict=True)),
    )
