"""The shared store in Redis (5 or later), with one key per report and one index per kind.

`gslb:CLUSTER:KIND:NODE` holds a report as JSON, with an expiry. `gslb:CLUSTER:KIND` is a sorted set
of the nodes that have a report, scored by its expiry, so reading needs no SCAN. A message on the
channel `gslb:CLUSTER:hint` announces that a report has changed (except in a Redis Cluster).
"""

from __future__ import annotations

import asyncio
import contextlib
import math
import time
from collections import Counter
from collections.abc import AsyncGenerator, AsyncIterator, Sequence
from typing import Any

from redis.asyncio import Redis
from redis.exceptions import OutOfMemoryError

from gslb.errors import StoreUnavailable
from gslb.store.redis_client import CLOSE_TIMEOUT_S, CONNECT_TIMEOUT_S, SESSIONS, RedisEndpoint
from gslb.store.signatures import Signer
from gslb.store.store import (
    NODE_MAX,
    NODE_NAME,
    NODES_MAX,
    NUMBER_MAX,
    REPORT_MAX_BYTES,
    SCHEMA,
    Order,
    Report,
    decode,
    encode,
)

LISTEN_S = 5.0
TIMEOUT_S = 1.5  # per exchange, plus the distance; TCP repeats a packet three times in 1.4 s
# The size of the reports of one kind that an exchange returns. The last report may exceed it.
READ_BYTES = 1 << 20
# The size of the reports that are decoded in one batch. Each counts as at least DECODE_MIN_BYTES.
DECODE_BYTES = 65_536
DECODE_MIN_BYTES = 2048
SHED_MAX = 5000  # session records removed at once to make room for a report: about 2 MB
HINT = "hint"

# Publishes a report. If the stored one looks newer, the script returns it instead, and the node
# verifies it. Any other value under the key is replaced, whatever its type. The script uses the
# clock of Redis, not those of the nodes.
_PUBLISH = f"""
local value, index = KEYS[1], KEYS[2]
local data, kind, node, ttl_ms = ARGV[1], ARGV[2], ARGV[3], tonumber(ARGV[4])
local incarnation, sequence, replace = tonumber(ARGV[5]), tonumber(ARGV[6]), ARGV[7]
local channel = ARGV[8]
local function number(field)
    return type(field) == 'number' and field >= 0 and field <= {NUMBER_MAX} and field % 1 == 0
end
if replace == '' and redis.call('TYPE', value).ok == 'string'
    and redis.call('STRLEN', value) <= {REPORT_MAX_BYTES} then
    local stored = redis.call('GET', value)
    local readable, old = pcall(cjson.decode, stored)
    if readable and type(old) == 'table' and old.schema == {SCHEMA}
        and old.kind == kind and old.node == node
        and number(old.incarnation) and number(old.sequence) then
        if old.incarnation > incarnation or
            (old.incarnation == incarnation and old.sequence > sequence) then
            return stored
        end
    end
end
redis.call('SET', value, data, 'PX', ttl_ms)
if redis.call('TYPE', index).ok ~= 'zset' then redis.call('DEL', index) end
local clock = redis.call('TIME')
local now_ms = clock[1] * 1000 + math.floor(clock[2] / 1000)
redis.call('ZREMRANGEBYSCORE', index, '-inf', now_ms)
redis.call('ZADD', index, now_ms + ttl_ms, node)
if redis.call('PTTL', index) < ttl_ms then redis.call('PEXPIRE', index, ttl_ms) end
if channel ~= '' then redis.call('PUBLISH', channel, '') end
return ''
"""

# Returns whether there are more reports, and the names after `after` with their values, up to
# READ_BYTES. A value that is too long is replaced by 1, and a value of another type by 0.
_READ = f"""
local kind = redis.call('TYPE', index).ok
if kind ~= 'zset' then return {{0, kind == 'none' and {{}} or {{'', 0}}}} end
local names = redis.call('ZREVRANGE', index, 0, {NODES_MAX - 1})
local rows = {{}}
local size = 0
table.sort(names)
for _, name in ipairs(names) do
    if name > after and #name <= {NODE_MAX} then
        if size > {READ_BYTES} then return {{1, rows}} end
        local key, value = index .. ':' .. name, 0
        local kind = redis.call('TYPE', key).ok
        if kind == 'none' then
            value = ''
        elseif kind == 'string' then
            value = redis.call('STRLEN', key) > {REPORT_MAX_BYTES} and 1 or redis.call('GET', key)
        end
        if value ~= '' then
            rows[#rows + 1] = name
            rows[#rows + 1] = value
            size = size + (type(value) == 'string' and #value or 0)
        end
    end
end
return {{0, rows}}
"""
_READ_SCRIPT = f"local index, after = KEYS[1], ARGV[1] {_READ}"

# Publishes a report, and reads a page of each further index, in one round trip.
_PUBLISH_SCRIPT = f"""
local function publish() {_PUBLISH} end
local function read(index, after) {_READ} end
local replies = {{publish()}}
for number = 1, #KEYS - 2 do
    replies[1 + number] = read(KEYS[2 + number], ARGV[8 + number])
end
return replies
"""

# Makes room in a full Redis, because health reports matter most. It removes session records.
_SHED_SCRIPT = f"""
if redis.call('TYPE', KEYS[1]).ok ~= 'zset' then return 0 end
local keys = redis.call('ZREVRANGE', KEYS[1], 0, {SHED_MAX - 1})
for _, key in ipairs(keys) do
    redis.call('DEL', key)
    redis.call('ZREM', KEYS[1], key)
end
return #keys
"""

# Maps the numbers that the read script returns in place of a value to the reason for ignoring it.
_OMITTED_VALUE_REASONS = {0: "type", 1: "size"}


# Whether more reports follow, and the names of nodes with their values.
_Page = tuple[bool, list[tuple[bytes, bytes | int]]]


def _parse_page(reply: Any) -> _Page:
    more, flat = reply
    rows = list(zip(flat[::2], flat[1::2], strict=True))
    for node, value in rows:
        is_value = isinstance(value, bytes) or value in _OMITTED_VALUE_REASONS
        if not (isinstance(node, bytes) and is_value):
            raise TypeError("the reply is not what the script returns")
    return bool(more and rows), rows


class RedisStore(RedisEndpoint):
    """The `Store` that nodes share through Redis: a single server, a Sentinel group or a Cluster.

    See `Store` for the methods. Publishing and reading run as Lua scripts, so that each is atomic
    and the size of a reply is limited.

    Args:
        url: The address of Redis; see docs/concepts/state.md.
        signer: Signs this node's reports, and verifies those of other nodes.
        timeout_s: The time limit of one exchange; by default TIMEOUT_S.
        client: Replaces the client for `url`, in tests.
    """

    def __init__(
        self,
        url: str,
        signer: Signer,
        *,
        timeout_s: float | None = None,
        client: Redis | None = None,
    ) -> None:
        super().__init__(url, signer.cluster, timeout_s or TIMEOUT_S, client)
        self.ignored: Counter[str] = Counter()
        self.unsigned: dict[str, float] = {}
        self.full_at = -math.inf
        self._signer = signer
        # By kind: the last node that `read` returned, if its caller stopped early.
        self._resume_after: dict[str, bytes] = {}
        self._prefetched: dict[str, _Page] = {}  # by kind
        self._publish_script = self._client.register_script(_PUBLISH_SCRIPT)
        self._read_script = self._client.register_script(_READ_SCRIPT)
        self._shed_script = self._client.register_script(_SHED_SCRIPT)

    async def publish(
        self, report: Report, ttl_s: float, *, hint: bool = False, prefetch: Sequence[str] = ()
    ) -> Order:
        data = encode(report, self._signer)
        ttl_ms = max(1, round(ttl_s * 1000))
        channel = f"{self._prefix}:{HINT}" if hint else ""
        return await self._with_timeout(self._publish(report, data, ttl_ms, channel, prefetch))

    async def _publish(
        self, report: Report, data: bytes, ttl_ms: int, channel: str, prefetch: Sequence[str]
    ) -> Order:
        """Write a report, making room if Redis is full. Return the order of the stored report.

        A stored value that claims to be newer is kept only if it passes verification.
        """
        index = f"{self._prefix}:{report.kind}"
        keys = [f"{index}:{report.node}", index, *(f"{self._prefix}:{kind}" for kind in prefetch)]
        positions = [self._resume_after.get(kind, b"") for kind in prefetch]
        arguments: list[bytes | str | int] = [data, report.kind, report.node, ttl_ms, *report.order]

        async def write(mode: str = "") -> Any:
            stored, *pages = await self._publish_script(
                keys, [*arguments, mode, channel, *positions]
            )
            self._prefetched = dict(zip(prefetch, map(_parse_page, pages), strict=True))
            return stored

        try:
            stored = await write()
        except OutOfMemoryError:
            if not await self._shed_script([f"{self._prefix}:{SESSIONS}"]):
                raise
            self.full_at = time.monotonic()
            stored = await write()
        if stored:
            newer = decode(stored, report.kind, report.node, self._signer)
            if isinstance(newer, Report):
                return newer.order
            self.ignored[newer] += 1
            await write("replace")
        return report.order

    async def read(self, kind: str) -> AsyncGenerator[tuple[Report, ...]]:
        more = True
        while more:
            page = self._prefetched.pop(kind, None)
            if page is None:
                page = await self._with_timeout(self._fetch_page(kind))
            more, rows = page
            while rows:
                began = time.monotonic()
                reports = self._decode_batch(kind, rows)
                # Values with wrong signatures may take at most half of control's time.
                await asyncio.sleep(time.monotonic() - began)
                yield reports
        self._resume_after[kind] = b""

    async def _fetch_page(self, kind: str) -> _Page:
        after = self._resume_after.get(kind, b"")
        return _parse_page(await self._read_script([f"{self._prefix}:{kind}"], [after]))

    def _decode_batch(self, kind: str, rows: list[tuple[bytes, bytes | int]]) -> tuple[Report, ...]:
        """Remove a batch from `rows`, small enough not to delay control; return its reports."""
        reports = []
        size = 0
        while rows and size < DECODE_BYTES:
            name, value = rows.pop(0)
            self._resume_after[kind] = name
            node = name.decode("utf-8", "replace")
            if isinstance(value, bytes):
                size += max(len(value), DECODE_MIN_BYTES)
                report = decode(value, kind, node, self._signer)
            else:
                report = _OMITTED_VALUE_REASONS[value]
            self._track_unsigned(node, report)
            if isinstance(report, str):
                self.ignored[report] += 1
            else:
                reports.append(report)
        return tuple(reports)

    def _track_unsigned(self, node: str, report: Report | str) -> None:
        """Update `unsigned` with the result of decoding a node's report."""
        is_unsigned = report == "signature" or (isinstance(report, Report) and not report.signed)
        # People read these names, and an attacker may have chosen them.
        if is_unsigned and NODE_NAME.fullmatch(node):
            if len(self.unsigned) >= NODES_MAX and node not in self.unsigned:
                del self.unsigned[next(iter(self.unsigned))]
            self.unsigned[node] = time.monotonic()
        else:
            self.unsigned.pop(node, None)

    async def remove(self, kind: str, node: str) -> None:
        self._prefetched.pop(kind, None)
        index = f"{self._prefix}:{kind}"
        await self._with_timeout(self._client.delete(f"{index}:{node}"))
        await self._with_timeout(self._client.zrem(index, node))

    async def hints(self) -> AsyncIterator[None]:
        """Yield for each hint. The Redis Cluster client can't subscribe, so there nodes poll."""
        if self.kind == "cluster":
            return
        subscription = self._client.pubsub(ignore_subscribe_messages=True)
        try:
            await self._within(
                CONNECT_TIMEOUT_S,
                "connect timeout",
                subscription.subscribe(f"{self._prefix}:{HINT}"),
            )
            while True:
                message = await self._within(
                    2 * LISTEN_S, "response timeout", subscription.get_message(timeout=LISTEN_S)
                )
                if message is not None:
                    yield
        finally:
            with contextlib.suppress(StoreUnavailable):
                await self._within(CLOSE_TIMEOUT_S, "close timeout", subscription.aclose())
