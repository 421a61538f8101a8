"""A worker reuses the indexes of unchanged routes. It then responds like one that has just started."""

import gc
import random
import re
import weakref
from dataclasses import replace

import pytest

from gslb.balancer.routing import router
from gslb.balancer.routing.prepared import prepare_routes
from gslb.common.patterns import PatternSet
from gslb.config.compile.plan import compile_plan
from gslb.model import (
    AccessPolicy,
    AccessRule,
    HeadEdits,
    NetworkSet,
    Respond,
    Route,
    Status,
    World,
)
from gslb.model.passwords import parse_users
from gslb.runtime.plan_encoding import decode_plan, encode_plan
from tests.support.clocks.async_wait import until
from tests.support.config.guarded_files import config_of, files
from tests.support.config.random_routes import (
    INSIDE,
    NEARBY,
    OUTSIDE,
    POOL_NAMES,
    REQUESTS,
    files_of,
    loaded_sites,
    mutated,
    random_sites,
)
from tests.support.measuring.counted_work import ExecutedLines, lines_of_steps
from tests.support.proxy.passwords import authorization, sha1_line
from tests.support.proxy.proxy_harness import parsed, plan_of, pool_of, talk

USERS = {"/config/users": parse_users(sha1_line("ada", "pw")).users}
LOGIN = f"Authorization: {authorization('ada', 'pw').decode()}\r\n"
CLOSED = AccessPolicy(AccessRule(NetworkSet.of(["192.0.2.0/24"])))


def reload(running, plan):
    """Switch to a Plan as a worker does."""
    _, plan = lines_of_steps(decode_plan(encode_plan(plan)), ())
    list(prepare_routes(plan))
    running.proxy.swap(World(plan, Status()))


async def request(running, host, target, method="GET", fields="", client=None):
    head = f"{method} {target} HTTP/1.1\r\nHost: {host}\r\n{fields}"
    message = f"{head}Content-Length: 0\r\nConnection: close\r\n\r\n".encode()
    return parsed(await talk(running.port, message, source=client))


async def results(running, servers, requests):
    """Return what the client and the servers see of each request."""
    seen = []
    for one in requests:
        response = await request(running, *one)
        heads = [(name, server.heads.pop()) for name, server in servers.items() if server.heads]
        sent = [(name, head.split()[1], re.findall(rb"X-Edit: \d", head)) for name, head in heads]
        seen.append((one, response.status, response.getheader("X-Edit"), sent))
    return seen


def edit_headers(generator, sites):
    for route in (route for http in sites for route in http["routes"] if "pool" in route):
        if generator.random() < 0.3:
            key = generator.choice(["request_headers", "response_headers"])
            route[key] = {"set": {"X-Edit": str(generator.randrange(10))}}


@pytest.mark.parametrize("seed", range(4))
async def test_after_random_changes_a_worker_responds_like_a_new_one(
    start, backend, monkeypatch, seed
):
    generator = random.Random(seed)
    servers = {name: await backend() for name in POOL_NAMES}
    pools = {name: {"servers": [f"127.0.0.1:{one.port}"]} for name, one in servers.items()}
    sites = random_sites(generator)
    while loaded_sites(sites, pools) is None:
        sites = random_sites(generator)
    old = await start(compile_plan(loaded_sites(sites, pools), region="west"))
    old.proxy.passwords.set_users(USERS)
    statuses = set()
    for _ in range(10):
        changed = mutated(generator, sites)
        edit_headers(generator, changed)
        if (config := loaded_sites(changed, pools)) is None:
            continue
        sites = changed
        requests = [
            (host, target, method, condition + generator.choice(["", LOGIN]), client)
            for host, target, method, condition in generator.sample(REQUESTS, 10)
            for client in (generator.choice([INSIDE, NEARBY]), OUTSIDE)
        ]
        await results(old, servers, requests)  # so that there is something to become stale
        reload(old, compile_plan(config, region="west"))
        incremental = await results(old, servers, requests)

        with monkeypatch.context() as without_reuse:
            without_reuse.setattr(router, "_path_index", router._PathIndex)
            without_reuse.setattr(router, "shared_pattern_set", PatternSet)
            new = await start(compile_plan(config_of(files_of(sites, pools)), region="west"))
            new.proxy.passwords.set_users(USERS)
            assert incremental == await results(new, servers, requests)
        new.proxy.passwords.close()
        statuses.update(status for _, status, _, _ in incremental)
    old.proxy.passwords.close()
    assert len(statuses) > 1


@pytest.mark.parametrize(
    ("change", "status"),
    [
        ({"access": CLOSED}, 403),
        ({"access": AccessPolicy(requires_certificate=True)}, 403),
        ({"action": Respond(404)}, 403),
        ({"limits": ("once",)}, 429),
    ],
)
async def test_an_unchanged_route_follows_a_change_of_its_neighbour(start, backend, change, status):
    """/ADMIN has the last route, which stays the same. But a server may take it for /admin."""
    pool = pool_of([await backend()])
    admin, rest = Route("web", ("a",), "/admin"), Route("web", ("a",))
    config = config_of(files(west={"limits": {"once": {"rate": "1/h"}}}))
    limits = compile_plan(config, region="west").balancer.limits
    running = await start(plan_of(pool, routes=(admin, rest), limits=limits))
    for route, last in (admin, 200), (replace(admin, **change), status), (admin, 200):
        reload(running, plan_of(pool, routes=(route, rest), limits=limits))
        await request(running, "a", "/ADMIN")
        assert (await request(running, "a", "/ADMIN")).status == last


async def test_an_unchanged_route_follows_a_change_of_its_pool_and_its_balancer(start, backend):
    first, second = await backend(), await backend()
    routes = (Route("web", ("a",)),)
    running = await start(plan_of(pool_of([first]), routes=routes))
    await request(running, "a", "/")

    edits = HeadEdits(set=(("X-Edit", "1"),))
    reload(running, plan_of(pool_of([second]), routes=routes, response_fields=edits))
    assert (await request(running, "a", "/")).getheader("X-Edit") == "1"
    assert (len(first.heads), len(second.heads)) == (1, 1)

    reload(running, plan_of(pool_of([second]), routes=routes, access=CLOSED.networks))
    assert (await request(running, "a", "/")).status == 403


def many_hosts(pool, count, first_path="/a"):
    routes = []
    for number in range(count):
        hosts = (f"{number}.test",)
        routes += [
            Route("web", hosts, "/a" if number else first_path),
            Route("web", hosts, pattern=f"/blog{number}/.*"),
            Route("web", hosts, "/admin/*", access=CLOSED),
            Route("web", hosts, response_fields=HeadEdits(set=(("X-Edit", "1"),))),
        ]
    return plan_of(pool, routes=tuple(routes))


async def test_only_a_changed_host_is_indexed_again(start, backend, monkeypatch):
    pool = pool_of([await backend()])
    running = await start(plan_of(pool))
    reload(running, many_hosts(pool, 50))

    indexed = []
    build = router._PathIndex.__init__

    def record(index, rows):
        indexed.append(rows[0][1])
        build(index, rows)

    monkeypatch.setattr(router._PathIndex, "__init__", record)
    reload(running, many_hosts(pool, 50, first_path="/b"))
    for number in range(50):
        assert (await request(running, f"{number}.test", "/admin/x")).status == 403
    assert indexed == ["/b"] * 2  # for routing, and in lower case for guards


async def test_the_switch_to_a_prepared_plan_does_little_for_each_route(start, backend):
    pool = pool_of([await backend()])
    running = await start(plan_of(pool))
    plan = many_hosts(pool, 500)
    list(prepare_routes(plan))
    with ExecutedLines() as lines:
        running.proxy.swap(World(plan, Status()))
    assert lines.count < 30 * len(plan.balancer.routes)  # to compile one takes 200


async def test_a_worker_frees_the_previous_plan_with_its_indexes(start, backend):
    pool = pool_of([await backend()])
    running = await start(plan_of(pool))
    reload(running, many_hosts(pool, 2))
    await request(running, "0.test", "/a")
    previous = weakref.ref(running.proxy.runtime.balancer)
    reload(running, many_hosts(pool, 2))
    await until(lambda: not running.proxy.active)
    gc.collect()
    assert previous() is None
