"""The log in Redis through which nodes exchange their history.

`gslb:CLUSTER:events` is a sorted set of messages. A message is the sender's name, a line break and
a signed batch of events (see entries.py). Its score is the millisecond at which it arrived, or the
last score plus one. Messages that are too old or too many are removed.

`gslb:CLUSTER:events:NODE` holds the key of that node's last event in the log. If Redis loses it,
the events are sent again.

`minutes` and `hours` hold the traffic (see sums.py) in the same way. Redis streams would need more
permissions than docs/state.md tells users to grant.
"""

from __future__ import annotations

from typing import NamedTuple

from gslb.control.history.entries import BATCH_MAX_BYTES, KEEP_S
from gslb.store.redis_client import RedisEndpoint
from gslb.store.store import NODE_MAX, NUMBER_MAX

TIMEOUT_S = 0.8
TRIM_MAX = 100  # messages that one exchange removes: more than it adds
PAGE = 64  # messages that one exchange returns
PAGE_BYTES = 262_144  # their size; the last message may exceed it
FUTURE_MS = 60_000  # after a failover, the clock of Redis may be behind by less than this

_POSITION = """
local position = redis.pcall('GETRANGE', KEYS[2], 0, 63)
if type(position) ~= 'string' then position = '' end
"""
# Counts the newer messages by bisection, and returns the oldest of them as `{score, message, …}`.
_READ = f"""
local events, after = KEYS[1], tonumber(ARGV[1])
{_POSITION}
if redis.call('TYPE', events).ok ~= 'zset' then return {{position, '0', {{}}}} end
local function number(score)  -- any client may have written it
    return math.max(0, math.min({NUMBER_MAX}, math.floor(tonumber(score))))
end
local function score(rank)
    return number(redis.call('ZREVRANGE', events, rank, rank, 'WITHSCORES')[2] or 0)
end
local last = score(0)
local low, high = 0, last > after and tonumber(ARGV[2]) or 0
while low < high do
    local middle = math.floor((low + high) / 2)
    if score(middle) > after then low = middle + 1 else high = middle end
end
local found, size = {{}}, 0
local rows = low > 0 and \
redis.call('ZREVRANGE', events, math.max(0, low - {PAGE}), low - 1, 'WITHSCORES') or {{}}
for at = #rows - 1, 1, -2 do
    local message = #rows[at] <= {BATCH_MAX_BYTES + NODE_MAX + 1} and rows[at] or ''
    found[#found + 1], found[#found + 2] = string.format('%.0f', number(rows[at + 1])), message
    size = size + #message
    if size > {PAGE_BYTES} then break end
end
return {{position, string.format('%.0f', last), found}}
"""
# Adds a message only if the position is still the one that the node has read: Redis may have lost
# its data since. ZADD comes first, because a full Redis refuses only the first write of a script.
_ADD = f"""
{_POSITION}
if position ~= ARGV[3] then return '' end
local events, clock = KEYS[1], redis.call('TIME')
local now_ms = clock[1] * 1000 + math.floor(clock[2] / 1000)
local kind = redis.call('TYPE', events).ok
if kind ~= 'zset' and kind ~= 'none' then redis.call('DEL', events) end
local last = math.floor(tonumber(redis.call('ZREVRANGE', events, 0, 0, 'WITHSCORES')[2] or 0))
if last > now_ms + {FUTURE_MS} then last = 0 end
local score = string.format('%.0f', math.max(now_ms, last + 1))
redis.call('ZADD', events, score, ARGV[1])
redis.call('ZREMRANGEBYSCORE', events, '(' .. score, '+inf')
redis.call('ZREMRANGEBYSCORE', events, '-inf', now_ms - {KEEP_S * 1000})
redis.call('PEXPIRE', events, {KEEP_S * 1000})
redis.call('SET', KEYS[2], ARGV[2], 'PX', {KEEP_S * 1000})
for _, old in \
ipairs(redis.call('ZREVRANGE', events, ARGV[4], tonumber(ARGV[4]) + {TRIM_MAX - 1})) do
    redis.call('ZREM', events, old)
end
return ''
"""


class Page(NamedTuple):
    """The result of one read.

    Attributes:
        position: The key of the queried node's last row in this Redis.
        is_lost: Whether the message at the reader's cursor and all newer ones are missing.
        messages: The score, the sender and the signed data of each message.
    """

    position: str
    is_lost: bool
    messages: list[tuple[int, str, bytes]]


class RedisMessages(RedisEndpoint):
    """The log of one kind of messages in one Redis.

    Args:
        messages_max: The number of messages that Redis keeps.

    Raises:
        StateError: If the URL is invalid.
    """

    def __init__(self, url: str, cluster: str, kind: str, messages_max: int) -> None:
        super().__init__(url, cluster, TIMEOUT_S)
        self._key = f"{self._prefix}:{kind}"
        self._messages_max = messages_max
        self._read_script = self._client.register_script(_READ)
        self._add_script = self._client.register_script(_ADD)

    async def read(self, node: str, after: int | None) -> Page:
        """Read the next messages, and the position of a node.

        Args:
            node: The node whose position is returned.
            after: The score of the last message that was read, or None for only the position.

        Raises:
            StoreUnavailable: If Redis can't be used.
        """
        return await self._with_timeout(self._read(node, after))

    async def _read(self, node: str, after: int | None) -> Page:
        keys = [self._key, f"{self._key}:{node}"]
        values = [NUMBER_MAX if after is None else after, self._messages_max]
        position, last_score, items = await self._read_script(keys, values)
        messages = []
        for score, message in zip(items[::2], items[1::2], strict=True):
            sender, _, data = message.partition(b"\n")
            messages.append((int(score), sender.decode("utf-8", "replace"), data))
        is_lost = after is not None and int(last_score) < after
        return Page(position.decode("latin-1"), is_lost, messages)

    async def add(self, node: str, message: tuple[str, bytes], position: str, before: str) -> None:
        """Add a message, unless the position of its node has changed.

        Args:
            node: The node whose rows the message contains.
            message: The sender and the signed data.
            position: The key of the last row in the message.
            before: The position that Redis must still have.

        Raises:
            StoreUnavailable: If Redis can't be used.
        """
        sender, signed = message
        data = sender.encode() + b"\n" + signed
        values: list[str | bytes | int] = [
            data,
            position,
            before.encode("latin-1"),
            self._messages_max,
        ]
        await self._with_timeout(self._add_script([self._key, f"{self._key}:{node}"], values))
