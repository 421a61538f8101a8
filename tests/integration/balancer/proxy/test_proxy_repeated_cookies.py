"""A client that repeats our cookie: its session is remembered, and all is as if it had been read again."""

import math
import random
import time
from dataclasses import replace

import pytest

from gslb.balancer.sessions.session import Session, settled_until
from gslb.model import State, Status, Sticky, World
from tests.integration.balancer.proxy.sticky_sessions import Browser, heard, plan, sending
from tests.support.clocks.async_wait import until
from tests.support.proxy.proxy_harness import fields_of, pool_of
from tests.support.proxy.region_failover_plans import region_plan


@pytest.fixture
async def browse():
    opened = []

    async def run(port: int) -> Browser:
        opened.append(await Browser().open(port))
        return opened[-1]

    yield run
    for browser in opened:
        browser.close()


@pytest.mark.parametrize("others", [{}, {"a": "b", "c": "d"}])
async def test_servers_do_not_see_our_cookie(others, start, backend, browse):
    backends = [await backend() for _ in range(3)]
    running = await start(plan(backends))
    browser = await browse(running.port)
    cookies = await browser.ask({})
    assert await browser.ask(others | cookies, 5) == {}
    [home] = [server for server in backends if server.heads]
    assert len(home.heads) == 6
    for head in home.heads[1:]:
        assert fields_of(head).get("cookie") == ("a=b; c=d" if others else None)
        assert fields_of(head)["x-forwarded-for"] == "127.0.0.1"


async def test_two_users_of_one_connection(start, backend, browse):
    backends = [await backend() for _ in range(2)]
    running = await start(plan(backends))
    proxy = await browse(running.port)
    users = [await proxy.ask({}) for _ in backends]
    for user in (0, 0, 0, 1, 1, 1, 0, 1, 0, 1):
        assert await proxy.ask(users[user]) == {}
    assert heard(backends) == [6, 6]


async def test_a_second_cookie_line_is_read(start, backend, browse):
    backends = [await backend() for _ in range(2)]
    running = await start(plan(backends))
    browser = await browse(running.port)
    cookies = await browser.ask({})
    await browser.ask(cookies, 3)
    await browser.ask(cookies, more=b"Cookie: gslb=x; z=1\r\n")
    [home] = [server for server in backends if server.heads]
    assert fields_of(home.heads[-1])["cookie"] == "z=1"


async def test_a_body_with_the_same_line_stays_as_it_is(start, backend, browse):
    """If it lost a line, the server would take the begin of the next request for its end."""
    server = await backend()
    running = await start(plan([server]))
    browser = await browse(running.port)
    cookies = await browser.ask({})
    await browser.ask(cookies, 3)
    body = b"a\r\n" + sending(cookies) + b"b"
    await browser.ask({}, more=b"Content-Length: %d\r\n" % len(body), body=body)
    assert server.bodies[-1] == body


@pytest.mark.parametrize("by_checks", [True, False])
async def test_a_session_whose_server_is_lost(by_checks, start, backend, browse):
    backends = [await backend() for _ in range(4)]
    served = plan(backends)
    running = await start(served)
    browser = await browse(running.port)
    cookies = await browser.ask({})
    await browser.ask(cookies, 3)
    home = heard(backends).index(4)
    if not by_checks:
        await backends[home].stop()
        assert await browser.ask(cookies, 5) == {}, (
            "the session stays, another server gets its requests"
        )
    running.proxy.swap(World(served, Status(servers={f"web/web-{home + 1}": State.DOWN})))
    moved = await browser.ask(cookies)
    assert moved
    assert await browser.ask(moved, 4) == {}
    assert sorted(heard(backends)) == [0, 0, 4, 5 if by_checks else 10]


async def test_reload_that_disables_stickiness_applies_to_open_connections(start, backend, browse):
    backends = [await backend() for _ in range(2)]
    served = plan(backends)
    running = await start(served)
    browser = await browse(running.port)
    cookies = await browser.ask({})
    await browser.ask(cookies, 3)
    pools = {"web": replace(served.balancer.pools["web"], sticky=None)}
    balancer = replace(served.balancer, pools=pools)
    running.proxy.swap(World(replace(served, generation=2, balancer=balancer), Status()))
    await browser.ask(cookies, 4)
    assert sorted(heard(backends)) == [2, 6]


@pytest.mark.slow
async def test_another_region_gets_the_cookie(start, backend, browse):
    """It has the same secret, and may know the session."""
    here = await backend()
    there = await backend()
    other = await start(region_plan("us-east", [there], {"eu-west": 1}))
    pool = replace(pool_of([here]), sticky=Sticky())
    running = await start(region_plan("eu-west", [here], {"us-east": other.port}, pool=pool))
    browser = await browse(running.port)
    cookies = {"a": "b"} | await browser.ask({})
    await browser.ask(cookies, 3)
    await here.stop()
    await until(lambda: not here.writers)
    await browser.ask(cookies)
    assert fields_of(there.heads[0])["cookie"] == f"a=b; gslb={cookies['gslb']}"


@pytest.mark.parametrize(("seed", "failback_s"), list(enumerate([0.0, 90.0, 90.0, math.inf])))
async def test_a_known_session_is_served_as_on_a_new_connection(
    seed, failback_s, start, backend, browse
):
    chance = random.Random(seed)
    reply = b"HTTP/1.1 200 OK\r\nContent-Length: 1\r\n\r\n%d"
    servers = [await backend(reply=reply % number) for number in range(4)]
    served = plan(servers, ttl_s=1000.0, failback_s=failback_s)
    running = await start(served)
    runtime = running.proxy.runtime
    kept = [await browse(running.port) for _ in range(2)]
    users = [await kept[0].ask({}) for _ in range(3)]
    states = {}
    late_s = 0.0
    for _ in range(80):
        event = chance.random()
        if event < 0.2:
            server = f"web/web-{chance.randint(2, 4)}"
            states[server] = chance.choice([State.UP, State.UP, State.DRAINING, State.DOWN])
            running.proxy.swap(World(served, Status(servers=states)))
        elif event < 0.4:
            late_s += chance.choice([1.0, 60.0, 120.0])
            runtime.wall_clock = lambda late_s=late_s: time.time() + late_s
            runtime.tick()
        user = chance.randrange(3)
        browser = chance.choice(kept)
        new = await browse(running.port)
        expected = bool(await new.ask(users[user])), new.body
        new_cookies = await browser.ask(users[user])
        assert (bool(new_cookies), browser.body) == expected
        users[user] |= new_cookies
        new.close()


def test_settled_until_is_the_earlier_of_cookie_renewal_and_failback():
    session = Session(b"i" * 9, "eu-west", b"t", issued=1000, moved=900)
    assert settled_until(session, Sticky(ttl_s=600, failback_s=50)) == 1300
    assert settled_until(replace(session, home="eu-west"), Sticky(ttl_s=600, failback_s=50)) == 950
    assert settled_until(replace(session, home="eu-west"), Sticky(ttl_s=600)) == 1300


async def test_more_users_than_the_cache_holds(start, backend, browse, monkeypatch):
    monkeypatch.setattr("gslb.balancer.proxy.sticky.SETTLED_MAX", 2)
    backends = [await backend() for _ in range(4)]
    running = await start(plan(backends))
    proxy = await browse(running.port)
    users = [await proxy.ask({}) | {"a": "b" * 1_500} for _ in backends]
    for user in users * 2:
        assert await proxy.ask(user, 2) == {}
        assert 1 <= len(running.proxy.sticky._settled) <= 2
    assert heard(backends) == [5] * 4


async def test_other_cookies_may_change_with_each_request(start, backend, browse):
    backends = [await backend() for _ in range(2)]
    running = await start(plan(backends))
    browser = await browse(running.port)
    cookies = await browser.ask({})
    for number in range(4):
        assert await browser.ask({"a": str(number)} | cookies | {"z": "1"}) == {}
    [home] = [server for server in backends if server.heads]
    sent = [fields_of(head)["cookie"] for head in home.heads[1:]]
    assert sent == [f"a={number}; z=1" for number in range(4)]
    assert len(running.proxy.sticky._settled) == 1
