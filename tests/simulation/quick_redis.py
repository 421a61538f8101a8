"""Makes fakeredis run gslb's Lua scripts faster. Each node runs one on each Redis every second.

The scripts themselves still run. Of the commands that they call, the usual cases of the most
frequent ones bypass fakeredis's parsing of arguments. All others take its own path.
"""

import time
from collections.abc import Callable
from functools import cache
from typing import Any

from fakeredis._socket import FakeSocket
from fakeredis.commands_mixins import scripting_mixin
from fakeredis.model import Hash, ZSet

_standard_call = FakeSocket._lua_redis_call


def install() -> None:
    scripting_mixin.LUA_MODULE.LuaRuntime = _Lua
    # It lists all globals at each `redis.call`. The tests with a real Redis would show a new one.
    scripting_mixin._check_for_lua_globals = lambda *_: None
    FakeSocket._lua_redis_call = _call
    FakeSocket._keyspace_notifications = lambda *_: None  # gslb subscribes to none


class _Lua(scripting_mixin.LUA_MODULE.LuaRuntime):
    """fakeredis would compile a script for each call, and then collect all garbage."""

    def __init__(self, *_: object, **__: object) -> None:
        self._compile = cache(self.compile)

    def execute(self, script: bytes | str, *args: object) -> Any:
        return None if script == "collectgarbage()" else self._compile(script)(*args)


def _call(sock: FakeSocket, lua: _Lua, known_globals: set[Any], name: bytes, *args: Any) -> Any:
    if name == b"TIME" and not args:
        return lua.table(*(b"%d" % part for part in divmod(round(time.time() * 1e6), 1_000_000)))
    if name in _SHORTCUTS and (item := sock._db.get(args[0])) is not None:
        reply = _SHORTCUTS[name](sock._db, item, *args)
        if reply is not None:
            return reply if type(reply) in {bytes, int} else lua.table_from(reply)
    return _standard_call(sock, lua, known_globals, name, *args)


# Each of these gets a key that exists. It returns None for a case that it leaves to fakeredis.


def _type(_database: Any, item: Any, _key: bytes) -> dict[bytes, bytes] | None:
    name = {Hash: b"hash", ZSet: b"zset"}.get(type(item.value))
    return name and {b"ok": name}


def _getrange(_database: Any, item: Any, _key: bytes, start: Any, end: Any) -> bytes | None:
    is_usual = type(item.value) is bytes and start == 0 and type(end) is int and end >= 0
    return item.value[: end + 1] if is_usual else None


def _hmget(_database: Any, item: Any, _key: bytes, *fields: Any) -> list[bytes | bool] | None:
    if type(item.value) is not Hash or {*map(type, fields)} != {bytes}:
        return None
    return [False if value is None else value for value in map(item.value.get, fields)]


def _hset(_database: Any, item: Any, _key: bytes, *args: Any) -> int | None:
    match item.value, args:
        case Hash(), (bytes(field), bytes(value)) if item.value.get(field) is not None:
            item.value[field] = value
            return 0
    return None


def _zadd(_database: Any, item: Any, _key: bytes, *args: Any) -> int | None:
    match item.value, args:
        case ZSet(), (int(score), bytes(name)) if name in item.value:
            item.value.add(name, float(score))
            return 0
    return None


def _pexpire(database: Any, item: Any, key: bytes, ttl_ms: Any, *options: Any) -> int | None:
    if options or type(ttl_ms) is not int or ttl_ms <= 0:
        return None
    item.expireat = database.time + ttl_ms / 1000
    database.schedule_expiry(key, item.expireat)
    return 1


def _zrevrangebyscore(_database: Any, item: Any, _key: bytes, *args: Any) -> list[bytes] | None:
    match item.value, args:
        case ZSet(), (int() | b"+inf" as high, int() | b"-inf" as low, b"LIMIT", 0, int(count)):
            if count < 0:
                return None
            found = sorted(((score, name) for name, score in item.value.items()), reverse=True)
            return [name for score, name in found if float(low) <= score <= float(high)][:count]
    return None


_SHORTCUTS: dict[bytes, Callable[..., Any]] = {
    b"TYPE": _type,
    b"GETRANGE": _getrange,
    b"HMGET": _hmget,
    b"HSET": _hset,
    b"ZADD": _zadd,
    b"PEXPIRE": _pexpire,
    b"ZREVRANGEBYSCORE": _zrevrangebyscore,
}
