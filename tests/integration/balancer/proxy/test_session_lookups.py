"""Sessions by a key that one node has recorded in a real Redis are found by another node, or nobody waits for long."""

import asyncio
import math
import socket
import struct
import time
from dataclasses import replace
from functools import partial
from types import SimpleNamespace

import pytest

from gslb.balancer.proxy.reports import sessions
from gslb.balancer.sessions.stickiness import hashed
from gslb.control.balancing.sessions.component import SessionSync
from gslb.control.balancing.sessions.records import RedisSessions, SessionRecord
from gslb.model import Plan, State, Status, Sticky, World
from gslb.runtime.link import Link
from gslb.runtime.messages import FoundSessions, Hello, Sessions, WantSessions
from gslb.runtime.publisher import Publisher
from gslb.store.directory import StateDirectory
from gslb.store.signatures import Signer
from tests.integration.balancer.proxy.session_region_plans import region_plan, status
from tests.support.clocks.async_wait import until
from tests.support.clocks.steady_loop import now_s
from tests.support.proxy.proxy_harness import RunningProxy, parsed, plan_of, pool_of, talk
from tests.support.services.redis_server import RedisServer

KEY = "a key of the tests: thirty-two characters"
WAIT_MAX_S = 0.3  # in place of 20 ms: much longer than a request takes
RESULTS = ("found", "unknown", "late", "skipped")


@pytest.fixture(autouse=True)
def patience(monkeypatch, patient_redis):
    assert sessions.WAIT_MAX_S == 0.02  # as docs/howto/sessions.md says
    # no answer is late, but in tests that are about it
    monkeypatch.setattr(sessions, "WAIT_MAX_S", 10)


@pytest.fixture
def redis():
    with RedisServer() as server:
        yield server


def plan(servers, by="header:X-User", region="eu-west") -> Plan:
    base_plan = plan_of(replace(pool_of(servers), sticky=Sticky(by=by)), session_secret=b"s")
    return replace(
        base_plan, session_records=True, balancer=replace(base_plan.balancer, region=region)
    )


@pytest.fixture
async def node(start, tmp_path):
    """Starts a node without its processes: a proxy, and control's part for sessions, with a real link between them."""
    started = []

    async def run(served: Plan, *urls: str, key: str = KEY) -> RunningProxy:
        region = served.balancer.region
        state = SimpleNamespace(sessions_redis=None, redis=urls, require_signatures=True)
        config = SimpleNamespace(state=state, secrets=SimpleNamespace(cluster=(key,)))
        directory = StateDirectory(tmp_path / str(len(started)), region)
        publisher = Publisher()
        context = SimpleNamespace(region=region, directory=directory, unix_s=time.time)
        control = SessionSync(context, SimpleNamespace(plan=served, config=config), publisher)
        control.configure(served)
        running = await start(served)
        proxy = running.proxy

        def receive(message) -> None:
            if isinstance(message, FoundSessions):
                proxy.lookups.take(message.pool, message.entries)
            elif isinstance(message, Sessions):
                proxy.sessions.take(message.pool, message.entries)

        ours, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        publisher.join(1, ours)
        link = Link(theirs, receive, lambda: None)
        link.send(Hello())
        publisher.publish(Status())
        proxy.lookups.send = lambda pool, keys: link.send(WantSessions(pool, keys))
        proxy.sessions.send = lambda pool, entries: link.send(Sessions(pool, entries))
        await until(lambda: control._store._endpoints[0].round_trip_s < 1)
        running.control = control
        started.append((control, publisher, link, directory))
        return running

    yield run
    for control, publisher, link, directory in started:
        link.close()
        await control.stop()
        publisher.close()
        directory.close()


@pytest.fixture
async def servers(backend):
    """Four servers that reply with their number."""
    return [
        await backend(reply=b"HTTP/1.1 200 OK\r\nContent-Length: 1\r\n\r\n%d" % number)
        for number in range(4)
    ]


def get(user: str) -> bytes:
    return b"GET / HTTP/1.1\r\nHost: a\r\nConnection: close\r\nX-User: %b\r\n\r\n" % user.encode()


async def ask(running: RunningProxy, user: str) -> int:
    """The number of the server that responds."""
    return int(parsed(await talk(running.port, get(user))).whole)


async def seconds(running: RunningProxy, user: str) -> float:
    began = now_s()
    await ask(running, user)
    return now_s() - began


def results(running: RunningProxy) -> dict[str, int]:
    counts = {
        result: running.count("gslb_session_lookups_total", result=result) for result in RESULTS
    }
    return {result: count for result, count in counts.items() if count}


def evaluated(redis: RedisServer) -> int:
    return int(
        redis.ask("info", "commandstats").partition("cmdstat_evalsha:calls=")[2].partition(",")[0]
    )


async def recorded(redis: RedisServer, count: int) -> None:
    await until(lambda: len(redis.ask("keys", "gslb:test:session:web:*").split()) == count)


@pytest.mark.needs("redis-server")
async def test_another_node_keeps_each_user_on_the_server_of_the_session(node, servers, redis):
    first = await node(plan(servers[:2]), redis.url)
    homes = {f"user-{number}": await ask(first, f"user-{number}") for number in range(12)}
    assert results(first) == {"unknown": 12}
    assert [await ask(first, user) for user in homes] == list(homes.values())
    assert results(first) == {"unknown": 12}  # this node knows them now
    await recorded(redis, 12)
    # by their hashes, half of the users had another server here
    second = await node(plan(servers), redis.url)
    scripts = evaluated(redis)
    redis.pause()
    answers = asyncio.gather(*(ask(second, user) for user in homes))
    await until(lambda: second.proxy.lookups._waiting == 12)
    redis.resume()
    assert await answers == list(homes.values())
    assert results(second) == {"found": 12}
    assert evaluated(redis) < scripts + 10  # they share round trips


@pytest.mark.needs("redis-server")
async def test_a_request_with_a_body_waits_for_its_session(node, servers, redis):
    running = await node(plan(servers), redis.url)
    reader, writer = await asyncio.open_connection("127.0.0.1", running.port)
    writer.write(
        get("ann").replace(b"GET", b"POST")[:-2] + b"Content-Length: 100000\r\n\r\n" + b"a" * 40_000
    )
    await asyncio.sleep(0)
    writer.write(b"b" * 60_000)
    assert parsed(await reader.read()).status == 200
    writer.close()
    [body] = [body for server in servers for body in server.bodies]
    assert body == b"a" * 40_000 + b"b" * 60_000
    assert results(running) == {"unknown": 1}


@pytest.mark.needs("redis-server")
async def test_a_slow_redis_lets_few_requests_wait_and_counts_again_when_it_is_back(
    node, servers, redis, monkeypatch
):
    first = await node(plan(servers[:1]), redis.url)
    for number in range(20):
        await ask(first, f"user-{number}")
    await recorded(redis, 20)
    running = await node(plan(servers), redis.url)
    monkeypatch.setattr(sessions, "WAIT_MAX_S", WAIT_MAX_S)
    redis.pause()
    began = now_s()
    waits = [await seconds(running, "first")]
    assert now_s() - began >= WAIT_MAX_S
    waits = sorted(waits + [await seconds(running, f"new-{number}") for number in range(19)])
    assert waits[-1] < WAIT_MAX_S + 0.2
    assert waits[-4] < WAIT_MAX_S
    assert results(running) == {"late": 3, "skipped": 17}
    redis.resume()
    await until(lambda: not running.proxy.lookups._late)
    # on a busy machine, a Redis that is back may be slow, too
    monkeypatch.setattr(sessions, "WAIT_MAX_S", 10)
    assert [await ask(running, f"user-{number}") for number in range(20)] == [0] * 20
    assert results(running) == {"late": 3, "skipped": 17, "found": 20}


@pytest.mark.needs("redis-server")
async def test_without_redis_control_answers_at_once(node, servers, redis):
    running = await node(plan(servers), redis.url)
    redis.stop()
    assert max([await seconds(running, f"new-{number}") for number in range(20)]) < WAIT_MAX_S
    assert results(running) == {"unknown": 20}


@pytest.mark.needs("redis-server")
async def test_sessions_that_begin_while_control_is_away_are_recorded_when_it_is_back(
    node, servers, redis
):
    running = await node(plan(servers), redis.url)
    refused: list[int] = []
    send = running.proxy.sessions.send
    running.proxy.sessions.send = lambda _, entries: refused.append(len(entries))
    for number in range(5):
        await ask(running, f"user-{number}")
    await until(lambda: sum(refused) >= 5)
    running.proxy.sessions.send = send
    await recorded(redis, 5)


@pytest.mark.needs("redis-server")
async def test_every_redis_has_the_records_and_the_nearest_is_asked(node, servers, redis):
    with RedisServer() as other:
        first = await node(plan(servers[:1]), redis.url, other.url)
        second = await node(plan(servers), redis.url, other.url)
        for number in range(10):
            await ask(first, f"user-{number}")
        await recorded(redis, 10)
        await recorded(other, 10)
        redis.stop()
        store = second.control._store
        await until(lambda: store._endpoints[0].round_trip_s == math.inf)
        assert {await ask(second, f"user-{number}") for number in range(10)} == {0}
        assert results(second) == {"found": 10}
        redis.start()  # empty
        await recorded(redis, 10)


@pytest.mark.needs("redis-server")
async def test_a_client_that_leaves_while_it_waits_costs_no_server_a_request(
    node, servers, redis, monkeypatch
):
    monkeypatch.setattr(sessions, "WAIT_MAX_S", WAIT_MAX_S)
    running = await node(plan(servers), redis.url)
    redis.pause()
    with socket.create_connection(("127.0.0.1", running.port)) as client:
        # it resets the connection
        client.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        client.sendall(get("ann"))
        await until(lambda: running.proxy.lookups._waiting == 1)
    await until(lambda: not running.proxy.active)
    await until(lambda: not running.proxy.lookups._waiting)
    assert not any(server.heads for server in servers)
    assert results(running) == {}


@pytest.mark.needs("redis-server")
async def test_the_number_of_keys_that_are_looked_up_is_limited(node, servers, redis, monkeypatch):
    monkeypatch.setattr("gslb.balancer.proxy.reports.sessions.KEYS_MAX", 3)
    monkeypatch.setattr(sessions, "WAIT_MAX_S", WAIT_MAX_S)
    running = await node(plan(servers), redis.url)
    redis.pause()
    await asyncio.gather(*(ask(running, f"user-{number}") for number in range(10)))
    assert results(running) == {"late": 3, "skipped": 7}


@pytest.mark.needs("redis-server")
async def test_an_unknown_cookie_is_looked_up_once_for_many_requests(node, servers, redis):
    running = await node(plan(servers, by="learned:SID"), redis.url)
    for _ in range(20):
        await talk(running.port, get("ann").replace(b"X-User: ", b"Cookie: SID="))
    assert results(running) == {"unknown": 1}


@pytest.mark.needs("redis-server")
@pytest.mark.parametrize("reason", ["another key", "another region", "a removed server"])
async def test_a_record_that_does_not_count_here_leaves_the_choice_to_the_hash(
    reason, node, servers, redis
):
    here = plan(servers)
    users = [f"user-{number}" for number in range(12)]
    alone = await node(here, redis.url)
    chosen = [await ask(alone, user) for user in users]
    await recorded(redis, 12)
    redis.ask("flushall")
    before = plan(servers[:1], region="us-east" if reason == "another region" else "eu-west")
    if reason == "a removed server":
        web = before.balancer.pools["web"]
        gone = {"web": replace(web, servers=(replace(web.servers[0], id="web-9"),))}
        before = replace(before, balancer=replace(before.balancer, pools=gone))
    other = await node(before, redis.url, key="another key" if reason == "another key" else KEY)
    assert {await ask(other, user) for user in users} == {0}
    await recorded(redis, 12)
    second = await node(here, redis.url)
    assert [await ask(second, user) for user in users] == chosen


@pytest.mark.needs("redis-server")
async def test_a_session_moves_if_the_server_of_its_record_is_down(node, servers, redis):
    first = await node(plan(servers[:2]), redis.url)
    home = await ask(first, "ann")
    await recorded(redis, 1)
    served = plan(servers[:2])
    second = await node(served, redis.url)
    second.proxy.swap(World(served, Status(servers={f"web/web-{home + 1}": State.DOWN})))
    assert await ask(second, "ann") == 1 - home


@pytest.mark.needs("redis-server")
@pytest.mark.parametrize("by", ["header:X-User", "learned:SID"])
async def test_a_request_is_forwarded_to_the_region_of_its_record(by, node, backend, redis):
    reply = b"HTTP/1.1 200 OK\r\nSet-Cookie: SID=7\r\nContent-Length: 0\r\n\r\n"
    servers = {name: [await backend(reply=reply)] for name in ("eu-west", "us-east")}

    async def region(name: str, ports: dict[str, int]) -> RunningProxy:
        served = replace(region_plan(name, servers[name], ports, by=by), session_records=True)
        running = await node(served, redis.url)
        running.proxy.swap(World(served, status()))
        return running

    async def post(running: RunningProxy) -> list[int]:
        # but no cookie of ours
        fields = b"Connection: close\r\nX-User: ann\r\nCookie: SID=7\r\nContent-Length: 5\r\n"
        answer = await talk(
            running.port, b"POST / HTTP/1.1\r\nHost: www.example.com\r\n%b\r\nhello" % fields
        )
        assert parsed(answer).status == 200
        return [len(server.bodies) for server in (*servers["eu-west"], *servers["us-east"])]

    home = await region("eu-west", {})
    assert await post(home) == [1, 0]
    await recorded(redis, 1)
    away = await region("us-east", {"eu-west": home.port})
    assert await post(away) == [2, 0]
    assert await post(away) == [3, 0]
    assert results(away) == {"found": 1}
    away.proxy.swap(World(away.proxy._world.plan, status(State.DOWN)))
    assert await post(away) == [3, 1]
    away.proxy.swap(World(away.proxy._world.plan, status()))
    assert await post(away) == [3, 2]  # it has moved
    assert servers["eu-west"][0].bodies[-1] == b"hello"
    [record] = redis.ask("keys", "gslb:test:session:web:*").split()
    await until(lambda: '"region": "us-east"' in redis.ask("get", record))
    home.proxy.swap(World(home.proxy._world.plan, status(draining=True)))
    served = region_plan("eu-west", servers["eu-west"], {"us-east": away.port}, by=by)
    home.proxy.swap(World(replace(served, session_records=True), status()))
    # it knew the session, but others have served its clients since
    assert await post(home) == [3, 3]


@pytest.mark.needs("redis-server")
async def test_a_draining_region_keeps_the_sessions_that_only_another_node_knows(
    node, backend, redis
):
    servers = {name: [await backend()] for name in ("eu-west", "us-east")}

    async def region(name: str, ports: dict[str, int], **more: object) -> RunningProxy:
        new_plan = replace(
            region_plan(name, servers[name], ports, by="header:X-User"), session_records=True
        )
        running = await node(new_plan, redis.url)
        running.proxy.swap(World(new_plan, status(**more)))
        return running

    async def ask_for(running: RunningProxy, user: str) -> list[int]:
        await talk(running.port, get(user).replace(b"Host: a", b"Host: www.example.com"))
        return [len(server.heads) for server in (*servers["eu-west"], *servers["us-east"])]

    assert await ask_for(await region("eu-west", {}), "ann") == [1, 0]
    await recorded(redis, 1)
    other = await region("us-east", {})
    second = await region("eu-west", {"us-east": other.port}, draining=True)
    assert await ask_for(second, "ann") == [2, 0]
    assert await ask_for(second, "bob") == [2, 1]  # a new client
    assert await ask_for(second, "bob") == [2, 2]
    assert await ask_for(second, "ann") == [3, 2]
    assert results(second) == {"found": 1, "unknown": 1}


@pytest.mark.needs("redis-server")
async def test_a_new_worker_looks_up_whether_the_sessions_that_it_gets_have_moved(
    node, backend, redis, monkeypatch
):
    """They may be from before a drain; if Redis is late, they are the best guess."""
    servers = {name: [await backend() for _ in range(2)] for name in ("eu-west", "us-east")}

    async def region(name: str, ports: dict[str, int]) -> RunningProxy:
        new_plan = replace(
            region_plan(name, servers[name], ports, by="header:X-User"), session_records=True
        )
        running = await node(new_plan, redis.url)
        running.proxy.swap(World(new_plan, status()))
        return running

    async def ask_for(running: RunningProxy, user: str) -> list[int]:
        await talk(running.port, get(user).replace(b"Host: a", b"Host: www.example.com"))
        return [len(server.heads) for server in (*servers["eu-west"], *servers["us-east"])]

    there = await region("us-east", {})
    assert sum((await ask_for(there, "ann"))[2:]) == 1
    await recorded(redis, 1)
    new = await region("eu-west", {"us-east": there.port})
    new.proxy.sessions.store_initial(
        "web", [(hashed(b"ann"), "web-1"), (hashed(b"bob"), "web-2"), (b"x", "web-1")]
    )
    assert sum((await ask_for(new, "ann"))[2:]) == 2
    monkeypatch.setattr(sessions, "WAIT_MAX_S", 0.05)
    redis.pause()
    assert (await ask_for(new, "bob"))[:2] == [0, 1]


@pytest.mark.needs("redis-server")
@pytest.mark.parametrize("records_point_to", ["each other", "a region that is no more"])
async def test_circular_or_dangling_session_records_cause_no_forwarding_loop(
    records_point_to, node, backend
):
    """At most after one hop: two regions that each think that a session is the other's make no loop."""
    names = "eu-west", "us-east"
    servers = {name: [await backend()] for name in names}
    signer = Signer("test", [KEY])
    now = int(time.time())
    with RedisServer() as west, RedisServer() as east:
        stores = dict(zip(names, (west, east), strict=True))
        nodes = {}
        for name, other in (names, names[::-1]):
            region = other if records_point_to == "each other" else "ap-north"
            sessions = RedisSessions(stores[name].url, signer)
            await sessions.write(
                [SessionRecord("web", hashed(b"ann").hex(), region, "web-1", now, now + 3600)]
            )
            await sessions.close()
            nodes[name] = await node(
                region_plan(name, servers[name], {}, by="header:X-User"), stores[name].url
            )
        for name, other in (names, names[::-1]):
            served = region_plan(
                name, servers[name], {other: nodes[other].port}, by="header:X-User"
            )
            nodes[name].proxy.swap(World(replace(served, session_records=True), status()))
        counts = []
        for _ in range(3):
            answer = await talk(
                nodes["eu-west"].port, get("ann").replace(b"Host: a", b"Host: www.example.com")
            )
            assert parsed(answer).status == 200
            counts.append([len(servers[name][0].heads) for name in names])
        assert counts == (
            [[0, 1], [0, 2], [0, 3]]
            if records_point_to == "each other"
            else [[1, 0], [2, 0], [3, 0]]
        )


# Control's answers, one by one


@pytest.fixture
async def alone(start, servers, monkeypatch):
    """A proxy, and the keys that it looks up; the test answers."""
    monkeypatch.setattr(sessions, "WAIT_MAX_S", 0.05)
    running = await start(plan(servers))
    wanted = []
    running.proxy.lookups.send = lambda _pool, keys: wanted.extend(keys) or True
    return running, wanted


async def test_lookups_are_skipped_after_timeouts_until_a_trial_lookup_succeeds(alone):
    running, wanted = alone
    lookups = running.proxy.lookups
    for user in ("ann", "bob", "bea"):
        await asyncio.gather(ask(running, user), ask(running, user))
    assert results(running) == {"late": 6}
    await ask(running, "cay")
    assert results(running) == {"late": 6, "skipped": 1}
    assert {hashed(b"ann"), hashed(b"bob")} <= set(wanted)
    assert hashed(b"cay") not in wanted
    lookups.take("web", [(hashed(b"ann"), "", "")])  # too late
    await ask(running, "dan")
    assert results(running) == {"late": 6, "skipped": 2}
    tests = len(wanted)
    await until(lambda: len(wanted) > tests)
    lookups.take("web", [(wanted[-1], "", "")])
    waiting = asyncio.create_task(ask(running, "eve"))
    await until(lambda: hashed(b"eve") in wanted)
    lookups.take("web", [(hashed(b"eve"), "", "web-3"), (b"nobody asked", "", "web-1")])
    assert await waiting == 2
    assert results(running) == {"late": 6, "skipped": 2, "found": 1}


async def test_a_late_answer_costs_one_request_and_not_the_session(alone):
    running, wanted = alone
    guest = await ask(running, "ann")
    home = (guest + 1) % 4
    running.proxy.lookups.take("web", [(wanted[0], "", f"web-{home + 1}")])
    assert [await ask(running, "ann") for _ in range(3)] == [home] * 3


async def test_without_a_link_to_control_nobody_waits(alone):
    running, wanted = alone
    link = running.proxy.lookups.send
    running.proxy.lookups.send = lambda _pool, _keys: False
    await ask(running, "ann")
    running.proxy.lookups.send = link
    waiting = asyncio.create_task(ask(running, "bob"))
    await until(lambda: wanted == [hashed(b"bob")])
    running.proxy.lookups.take("web", [(hashed(b"bob"), "", "web-3")])
    assert await waiting == 2
    assert results(running) == {"skipped": 1, "found": 1}


async def test_many_requests_for_a_key_that_nobody_finds_cost_few_look_ups_and_little_memory(alone):
    """Control has the key and doesn't answer: few requests wait, the others go on at once."""
    running, wanted = alone
    lookups = running.proxy.lookups
    key = hashed(b"ann")
    waiting = 0
    resumed = []
    for _ in range(50_000):
        lookup = lookups.look_up("web", key)
        if lookup is not None:
            waiting += 1
            lookups.wait(lookup, lambda: True, partial(resumed.append, None))
    assert waiting == sessions.WAITERS_MAX
    await until(lambda: len(resumed) == waiting)
    assert wanted == [key]
    assert results(running) == {"late": waiting, "skipped": 50_000 - waiting}
