"""The simulator's shortcuts in fakeredis give scripts the same replies."""

import fakeredis
import pytest
from fakeredis._socket import FakeSocket

from tests.simulation import quick_redis


def replies(call):
    """Make a call for a key of each type, and for a missing one. Return it with the key's state."""
    redis = fakeredis.FakeRedis(server=fakeredis.FakeServer())
    redis.set("text", "abcdef")
    redis.hset("hash", mapping={"a": "1", "empty": ""})
    redis.zadd("zset", {"a": 1, "b": 2, "c": 2, "d": 3})
    script = f"local reply = redis.pcall({call}) return {{type(reply), reply}}"
    keys = "text", "hash", "zset", "missing"
    results = [(repr(redis.eval(script, 1, key)), redis.ttl(key) > 0) for key in keys]
    return results, redis.hgetall("hash"), redis.zrange("zset", 0, -1, withscores=True)


@pytest.mark.parametrize(
    "call",
    [
        "'TIME'",
        "'TYPE', KEYS[1]",
        "'GETRANGE', KEYS[1], 0, 3",
        "'GETRANGE', KEYS[1], 0, 99",
        "'GETRANGE', KEYS[1], 0, -1",
        "'HMGET', KEYS[1], 'missing', 'a', 'empty'",
        "'HSET', KEYS[1], 'a', 'new'",
        "'HSET', KEYS[1], 'missing', 'new'",
        "'ZADD', KEYS[1], 7, 'a'",
        "'ZADD', KEYS[1], 7, 'missing'",
        "'PEXPIRE', KEYS[1], 900000",
        "'PEXPIRE', KEYS[1], 0",
        "'ZREVRANGEBYSCORE', KEYS[1], '+inf', 2, 'LIMIT', 0, 9",
        "'ZREVRANGEBYSCORE', KEYS[1], 2, '-inf', 'LIMIT', 0, 2",
        "'ZREVRANGEBYSCORE', KEYS[1], 0, '-inf', 'LIMIT', 0, 9",
        "'ZREVRANGEBYSCORE', KEYS[1], '+inf', '-inf', 'LIMIT', 0, -1",
    ],
)
def test_a_shortcut_in_fakeredis_changes_no_reply(monkeypatch, call):
    monkeypatch.setattr("time.time", lambda: 1_800_000_000.25)
    expected = replies(call)
    monkeypatch.setattr(FakeSocket, "_lua_redis_call", quick_redis._call)
    assert replies(call) == expected
