"""Sentinel, Cluster, TLS with an ACL user, and notifications: over real servers, which are killed while it runs."""

import asyncio
import contextlib
import itertools
import signal
from pathlib import Path

import pytest

from gslb.balancer.limits.rate import Usage
from gslb.control.balancing.limits import redis as limits
from gslb.control.balancing.limits.redis import RedisLimits
from gslb.control.balancing.sessions import records as session_records
from gslb.control.balancing.sessions.records import RedisSessions, SessionRecord
from gslb.errors import StateError, StoreUnavailable
from gslb.model import RateLimit
from gslb.store.encoding import ValueKey, cursor
from gslb.store.redis import RedisStore, Round
from gslb.store.redis_client import connect, kind_of, public
from tests.support.certificates import Authority
from tests.support.redis_server import SIGNER
from tests.support.redis_topologies import RedisServers, cluster, sentinels
from tests.support.sandbox import free_port
from tests.support.steady_loop import QUICK

PATIENT_S = 20.0  # in place of 0.5 s: the machine may be busy


@pytest.fixture(autouse=True)
def patient(monkeypatch):
    for module in (limits, session_records):
        monkeypatch.setattr(module, "TIMEOUT_S", PATIENT_S)
    # Clients without PATIENT_S meet frozen servers, and should give up soon.
    monkeypatch.setattr("gslb.store.redis_client.CONNECT_TIMEOUT_S", 1.0)


def report(sequence=1, **fields):
    return Round("edge-1", cursor("edge-1", 1, sequence), notify=True, **fields)


def patient_store(url):
    store = RedisStore(url, "test")
    store._timeout_s = PATIENT_S
    return store


async def works(url):
    """A store, counts and sessions at this URL do what they should."""
    store = patient_store(url)
    await exchange(store, 1)
    key = ValueKey("edge-1", 1, "name")
    data = cursor("edge-1", 1, 1)
    reply = await store.exchange(report(writes={key: data}, renewals=["name"], reads={key: 1}))
    assert (reply.renewed, reply.values) == ({"name": data}, {key: data})
    await store.upload(key, b"large")
    assert await store.download(key) == b"large"
    await store.exchange(report(writes={key: b""}))
    assert await store.download(key) == b""
    await store.close()
    counts = RedisLimits(url, "example", "eu")
    limit = RateLimit("api", "client_ip", 10, 1.0, 10)
    totals = await counts.add(
        [(limit, Usage("api", key, 0.0, 3)) for key in (b"one", b"two")], 1, 0.0
    )
    assert totals == pytest.approx([3, 3], abs=0.01)
    await counts.close()
    sessions = RedisSessions(url, SIGNER)
    records = [SessionRecord("web", key, "eu", "web-1", 1, 61) for key in ("a", "b")]
    await sessions.write(records)
    assert await sessions.read([("web", "b"), ("web", "c"), ("web", "a")], 1) == [
        records[1],
        None,
        records[0],
    ]
    await sessions.close()


async def exchange(store, sequence):
    """Publishes a report and reads it."""
    await store.exchange(report(sequence))
    reply = await store.exchange(Round("edge-2"))
    assert reply.heartbeats == [("edge-1", report(sequence).heartbeat)]


async def until_it_works(store, sequences):
    """Nothing but StoreUnavailable comes out until then, and nobody waits long for it."""
    async with asyncio.timeout(60):
        while True:
            with contextlib.suppress(StoreUnavailable):
                async with asyncio.timeout(10):
                    return await exchange(store, next(sequences))
            await asyncio.sleep(0.1)


async def outlives_a_freeze(servers, store, sequences):
    """All servers stop, wherever an exchange is just then; afterwards they are used again."""
    for delay_s in (0.0, 0.01):
        freeze = asyncio.get_running_loop().call_later(delay_s, servers.signal, signal.SIGSTOP)
        with contextlib.suppress(StoreUnavailable):
            while True:
                await exchange(store, next(sequences))
        freeze.cancel()
        servers.signal(signal.SIGSTOP)
        with pytest.raises(StoreUnavailable):
            await exchange(store, next(sequences))
        servers.signal(signal.SIGCONT)
        await until_it_works(store, sequences)


async def is_told_of_the_loss_in_one_way(servers, url):
    """Whether a client has used the servers before, or not."""
    used, fresh = [
        (
            patient_store(url),
            RedisLimits(url, "example", "eu"),
            RedisSessions(url, SIGNER),
        )
        for _ in range(2)
    ]
    asks = [(RateLimit("api", "client_ip", 10, 1.0, 10), Usage("api", b"one", 0.0, 3))]
    await used[0].exchange(report())
    await used[1].add(asks, 1, 0.0)
    await used[2].write([SessionRecord("web", "a", "eu", "web-1", 1, 61)])
    servers.stop()
    asyncio.get_running_loop().speed = QUICK  # redis-py pauses between its tries
    for store, counts, sessions in (used, fresh):
        for _ in range(2):
            with pytest.raises(StoreUnavailable):
                await store.exchange(report())
            with pytest.raises(StoreUnavailable):
                await store.download(ValueKey("edge-1", 1, "name"))
            with pytest.raises(StoreUnavailable):
                await counts.add(asks, 1, 0.0)
            with pytest.raises(StoreUnavailable):
                await sessions.write([SessionRecord("web", "a", "eu", "web-1", 1, 61)])
            if store.kind != "cluster":
                with pytest.raises(StoreUnavailable):
                    await anext(store.notifications())
        await store.close()
        await counts.close()
        await sessions.close()


@pytest.mark.needs("redis-cli", "redis-server")
async def test_the_master_of_sentinels_is_followed_through_a_failover_a_freeze_and_its_loss(
    tmp_path,
):
    with sentinels(tmp_path) as (servers, url):
        await works(url)
        store = RedisStore(url, "test")
        sequences = itertools.count(1)
        assert store.kind == "sentinel"
        assert "secret" not in store.endpoint
        await until_it_works(store, sequences)
        servers.kill("one")
        await until_it_works(store, sequences)
        await outlives_a_freeze(servers, store, sequences)
        await store.close()
        await is_told_of_the_loss_in_one_way(servers, url)


@pytest.mark.needs("redis-cli", "redis-server")
async def test_a_cluster_keeps_our_keys_together_through_a_freeze_and_its_loss(tmp_path):
    with cluster(tmp_path) as (servers, url):
        await works(url)
        store = RedisStore(url, "test")
        sequences = itertools.count(1)
        assert store.kind == "cluster"
        await until_it_works(store, sequences)
        await outlives_a_freeze(servers, store, sequences)
        await store.close()
        await is_told_of_the_loss_in_one_way(servers, url)


# TLS and ACL

ACL = (
    "user gslb on >pass%word ~gslb:* &gslb:* -@all +@connection +get +set +getrange +del +zadd +zrem +zrevrange "
    "+zremrangebyscore +pexpire +pttl +type +strlen +time +evalsha +eval +script|load +publish +subscribe "
    "+unsubscribe"
)


@pytest.fixture
def secure(tmp_path):
    """A Redis that speaks TLS to whoever shows a certificate, with a user who may do what gslb does and no more."""
    authority = Authority(tmp_path)
    server = authority.issue("127.0.0.1")
    client = authority.issue("client")
    servers = RedisServers(tmp_path)
    port = free_port()
    servers.start(
        "tls",
        port,
        "port 0",
        f"tls-port {port}",
        f"tls-cert-file {server.certificate}",
        f"tls-key-file {server.key}",
        f"tls-ca-cert-file {authority.file}",
        "tls-auth-clients yes",
        ACL,
        "user default off",
    )
    keys = (
        f"ssl_ca_certs={authority.file}&ssl_certfile={client.certificate}&ssl_keyfile={client.key}"
    )
    yield f"rediss://gslb:pass%25word@127.0.0.1:{port}/0?{keys}", f"127.0.0.1:{port}"
    servers.stop()


@pytest.mark.needs("redis-server")
async def test_over_tls_as_an_acl_user_who_may_do_just_what_is_needed(secure, monkeypatch):
    url, where = secure
    await works(url)
    store = patient_store(url)
    assert store.endpoint == f"rediss://{where}/0"
    monkeypatch.setattr("gslb.store.redis.LISTEN_S", 0.5)
    async with contextlib.aclosing(store.notifications()) as notifications:
        for _ in ("SUBSCRIBE", "PING"):
            assert await anext(notifications) == []
        await store.exchange(report())
        assert await anext(notifications) == [("edge-1", report().heartbeat)]
    await store.close()


@pytest.mark.needs("redis-server")
async def test_without_the_authority_or_the_password_nothing_is_revealed(secure):
    url, where = secure
    for wrong_url in (
        f"rediss://gslb:pass%25word@{where}/0",
        url.replace("pass%25word", "guess"),
        f"redis://{where}/0",
    ):
        store = RedisStore(wrong_url, "test")
        with pytest.raises(StoreUnavailable) as error:
            await store.exchange(report())
        assert "word@" not in str(error.value)
        assert "guess" not in str(error.value)
        await store.close()


def test_the_acl_in_the_docs_is_the_one_that_is_tested():
    page = (Path(__file__).resolve().parents[3] / "docs/concepts/state.md").read_text()
    assert ACL.replace("pass%word", "PASSWORD") in " ".join(page.split())


# URLs


@pytest.mark.parametrize(
    ("url", "message"),
    [
        ("redis+sentinel://a:1", "name of their master"),
        ("redis+sentinel://a:1/gslb/x", "name of their master"),
        ("redis+sentinel://a:x/gslb", "is not a Redis URL"),
        ("redis+sentinel://a:1/gslb?colour=red", "unknown option colour"),
        ("redis+cluster://a:1/3", "no databases"),
        ("redis+cluster://u:secret@,b:1", "a host is missing"),
        ("http://a:1", "is not a Redis URL"),
    ],
)
def test_an_invalid_url_is_reported_without_its_password(url, message):
    with pytest.raises(StateError, match=message) as error:
        connect(url)
    assert "secret" not in str(error.value)


def test_what_is_shown_of_a_url():
    assert (
        public("redis+sentinel://user:secret@a:1,b:2/gslb/0?ssl=true")
        == "redis+sentinel://a:1,b:2/gslb/0"
    )
    assert kind_of("unix:///run/redis.sock") == "single"
