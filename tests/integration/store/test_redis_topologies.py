"""Sentinel, Cluster, TLS with an ACL user, and notifications: over real servers, which are killed while it runs."""

import asyncio
import contextlib
import itertools
import signal
import socket
import subprocess
import sys
from pathlib import Path

import pytest

from gslb.balancer.limits.rate import Usage
from gslb.control.balancing.limits import redis as limits
from gslb.control.balancing.limits.redis import RedisLimits
from gslb.control.balancing.sessions import records as session_records
from gslb.control.balancing.sessions.records import RedisSessions, SessionRecord
from gslb.errors import StoreUnavailable
from gslb.model import RateLimit
from gslb.store.encoding import ValueKey, cursor
from gslb.store.redis import RedisStore, Round
from gslb.tools.init.redis_files import PERMISSIONS
from tests.support.clusters.sandbox import free_port, until
from tests.support.services.redis_server import SIGNER
from tests.support.services.redis_topologies import RedisServers, cluster, sentinels
from tests.support.tls.certificates import Authority

PATIENT_S = 20.0  # in place of 0.5 s: the machine may be busy
ACL = f"user gslb on >pass%word {PERMISSIONS}"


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
    async with contextlib.aclosing(store.notifications()) as notifications:
        assert await anext(notifications) == []
        await store.exchange(report())
        assert await anext(notifications) == [("edge-1", report().heartbeat)]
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


async def failure_of(url):
    store = patient_store(url)
    with pytest.raises(StoreUnavailable) as error:
        await store.exchange(report())
    await store.close()
    return str(error.value)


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


@pytest.fixture
def servers(tmp_path):
    servers = RedisServers(tmp_path)
    yield servers
    servers.stop()


@pytest.mark.needs("redis-cli", "redis-server")
async def test_a_name_is_resolved_again_when_its_server_has_become_a_replica(servers, monkeypatch):
    old, new = (servers.start(name, free_port()) for name in ("old", "new"))
    ports = {"primary.test": old}

    async def resolve(name, port, **options):
        return socket.getaddrinfo("127.0.0.1", ports.get(name, port), **options)

    monkeypatch.setattr(asyncio.get_running_loop(), "getaddrinfo", resolve)
    store = patient_store("redis://primary.test")
    await asyncio.gather(exchange(store, 1), exchange(store, 1))  # opens two connections
    servers.ask(old, "replicaof", "127.0.0.1", str(new))
    ports["primary.test"] = new
    with pytest.raises(StoreUnavailable, match="is read-only"):
        await exchange(store, 2)
    await asyncio.gather(exchange(store, 3), exchange(store, 3))
    await store.close()


@pytest.mark.needs("redis-server")
async def test_a_frozen_or_outdated_sentinel_is_passed_over(servers, monkeypatch):
    monkeypatch.setattr("gslb.store.redis_connection.HANDSHAKE_TIMEOUT_S", 0.3)
    frozen = servers.start("frozen", free_port(), is_sentinel=True)
    servers.signal(signal.SIGSTOP)
    master = servers.start("master", free_port())
    outdated, current = (
        servers.start(name, free_port(), f"sentinel monitor m 127.0.0.1 {port} 2", is_sentinel=True)
        for name, port in (("outdated", free_port()), ("current", master))
    )
    for first in (frozen, outdated):
        store = patient_store(f"redis+sentinel://127.0.0.1:{first},127.0.0.1:{current}/m")
        await until_it_works(store, itertools.count(1))
        await store.close()


@pytest.mark.needs("redis-cli", "redis-server")
async def test_new_connections_ask_the_sentinel_that_answered_and_take_the_others_along(servers):
    old, new = (servers.start(name, free_port()) for name in ("old", "new"))
    useless = servers.start("useless", free_port(), is_sentinel=True)
    sentinel_port = servers.start(
        "sentinel", free_port(), f"sentinel monitor m 127.0.0.1 {old} 2", is_sentinel=True
    )
    store = patient_store(f"redis+sentinel://127.0.0.1:{useless},127.0.0.1:{sentinel_port}/m")
    await until_it_works(store, itertools.count(1))

    # The old master stays writable, as when the Sentinels can't reach it.
    servers.ask(sentinel_port, "sentinel", "remove", "m")
    servers.ask(sentinel_port, "sentinel", "monitor", "m", "127.0.0.1", str(new), "2")
    servers.ask(useless, "sentinel", "monitor", "m", "127.0.0.1", str(old), "2")
    await asyncio.gather(exchange(store, 100), exchange(store, 100))  # opens a second connection
    servers.ask(old, "flushall")
    await asyncio.gather(exchange(store, 101), exchange(store, 101))
    assert servers.ask(old, "dbsize") == "0"
    await store.close()


@pytest.mark.needs("redis-cli", "redis-server")
async def test_an_acl_user_follows_a_cluster_whose_only_configured_node_dies(servers):
    bus = free_port()
    lines = "cluster-enabled yes", "repl-diskless-sync-delay 0", "repl-ping-replica-period 1", ACL
    old = servers.start("old", free_port(), f"cluster-port {bus}", *lines)
    new = servers.start("new", free_port(), f"cluster-port {free_port()}", *lines)
    servers.ask(old, "cluster", "addslotsrange", "0", "16383")
    servers.ask(new, "cluster", "meet", "127.0.0.1", str(old), str(bus))
    master = servers.ask(old, "cluster", "myid")
    until(lambda: servers.ask(new, "cluster", "replicate", master) == "OK", 60, "they have met")
    until(lambda: str(new) in servers.ask(old, "cluster", "slots").split(), 60, "it replicates")

    store = patient_store(f"redis+cluster://gslb:pass%25word@127.0.0.1:{old}")
    sequences = itertools.count(1)
    await until_it_works(store, sequences)
    for port in (old, new):
        assert "redis+cluster://" in await failure_of(f"redis://127.0.0.1:{port}")
    servers.kill("old")
    servers.ask(new, "cluster", "failover", "takeover")
    await until_it_works(store, sequences)
    await store.close()


@pytest.mark.needs("redis-server")
async def test_a_url_of_the_wrong_kind_gets_a_remedy(servers, monkeypatch):
    single = servers.start("single", free_port(), f"{ACL} -time")
    sentinel_port = servers.start("sentinel", free_port(), is_sentinel=True)
    remedies = {
        f"redis+cluster://127.0.0.1:{single}": "is not a Redis Cluster",
        f"redis+sentinel://127.0.0.1:{single}/m": "is not a Sentinel",
        f"redis://gslb:pass%25word@127.0.0.1:{single}": "give its user the permissions",
        f"redis://127.0.0.1:{sentinel_port}": "write redis+sentinel://",
        f"redis+sentinel://127.0.0.1:{sentinel_port}/m": "correct the name",
    }
    for url, remedy in remedies.items():
        assert remedy in await failure_of(url)
    monkeypatch.setattr("gslb.store.redis_connection.HANDSHAKE_TIMEOUT_S", 0.2)
    assert "its TLS port" in await failure_of(f"rediss://127.0.0.1:{single}")


# TLS and ACL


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
async def test_a_failed_handshake_or_login_gets_a_remedy_and_reveals_nothing(secure):
    url, where = secure
    remedies = {
        f"rediss://gslb:pass%25word@{where}/0": "ssl_ca_certs=FILE",
        url.replace("pass%25word", "guess"): "correct the password",
        url.partition("&")[0]: "check ssl_certfile",
        url.replace("ssl_ca_certs=", "ssl_ca_certs=/nowhere"): "can't read /nowhere",
        f"redis://{where}/0": "write rediss://",
    }
    for wrong_url, remedy in remedies.items():
        failure = await failure_of(wrong_url)
        assert remedy in failure
        assert "word@" not in failure
        assert "guess" not in failure


@pytest.mark.needs("redis-server")
async def test_a_master_that_is_announced_by_address_needs_a_name_of_the_url(servers, tmp_path):
    authority = Authority(tmp_path)

    def start(name, *lines):
        port = free_port()
        issued = authority.issue(name)
        files = f"tls-cert-file {issued.certificate}", f"tls-key-file {issued.key}"
        tls = "port 0", f"tls-port {port}", "tls-auth-clients no", *files
        return servers.start(str(port), port, *tls, *lines, is_sentinel=bool(lines))

    port = start(
        "localhost",
        f"sentinel monitor ours 127.0.0.1 {start('localhost')} 2",
        f"sentinel monitor other 127.0.0.1 {start('other.test')} 2",
        "requirepass secret",
    )
    ours, other = (
        f"redis+sentinel://localhost:{port}/{name}?sentinel_password=secret"
        for name in ("ours", "other")
    )
    ca = f"ssl_ca_certs={authority.file}"
    await works(f"{ours}&{ca}")
    assert "ssl_check_hostname=false" in await failure_of(f"{other}&{ca}")
    await works(f"{other}&{ca}&ssl_check_hostname=false")
    assert "unknown CA" in await failure_of(f"{other}&ssl_check_hostname=false")
    await works(f"{other.replace('?', '/1?')}&ssl_cert_reqs=none")  # in an empty database


# In a network of its own, since Redis trusts loopback. Redis sends its refusal without being asked,
# so that may arrive before or after our first command.
PROTECTED = """
import subprocess, uvloop
from gslb.errors import StoreUnavailable
from gslb.store.redis_client import RedisEndpoint
from tests.support.services.redis_server import RedisServer

async def main(port):
    for login in ("", ":guess@") * 20:
        redis = RedisEndpoint(f"redis://{login}192.0.2.5:{port}/0", "test", 20)
        try:
            await redis._with_timeout(redis._client.ping())
        except StoreUnavailable as error:
            print(error)
        await redis.close()

subprocess.run("ip link set lo up && ip address add 192.0.2.5 dev lo", shell=True, check=True)
with RedisServer("--bind", "0.0.0.0", "--protected-mode", "yes") as server:
    uvloop.run(main(server.port))
"""


@pytest.mark.needs("redis-server", "namespaces", "unshare", "ip")
def test_a_redis_in_protected_mode_gets_a_remedy():
    command = ["unshare", "--net", sys.executable, "-c", PROTECTED]
    done = subprocess.run(command, capture_output=True, text=True, check=True, timeout=60)
    [failure] = set(done.stdout.splitlines())
    assert "protected mode" in failure
    assert "`requirepass`" in failure


def test_the_acl_in_the_docs_is_the_one_that_is_tested():
    page = (Path(__file__).resolve().parents[3] / "docs/concepts/state.md").read_text()
    assert ACL.replace("pass%word", "PASSWORD") in " ".join(page.split())
