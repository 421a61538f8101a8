"""The table of requests says what a real proxy does, for random routes and requests."""

import random
from ipaddress import ip_address

import pytest

from gslb.config.compile.plan import compile_plan
from gslb.config.requests.table import route_tables
from gslb.http.request import Request
from gslb.model import Respond
from gslb.model.passwords import parse_users
from tests.support.config.random_routes import (
    INSIDE,
    NEARBY,
    OUTSIDE,
    POOL_NAMES,
    REQUESTS,
    loaded_sites,
    random_sites,
)
from tests.support.proxy.passwords import authorization, sha1_line
from tests.support.proxy.proxy_harness import parsed, talk

USERS = {"/config/users": ("ada", "both"), "/config/guests": ("guest", "both")}


def expected(table, request, client, user):
    """Return the status, and the pool and the path if a server gets the request."""
    outcome = table.outcome(request, table.listeners[0])
    route, networks = outcome.route, outcome.demands.networks
    if route is None:
        return {403, 404}, None  # a guard may refuse a spelling that has no route
    is_refused = networks is not None and not networks.permits(ip_address(client))
    if is_refused or outcome.refused_by not in (None, route):
        return {403}, None
    if any(user not in USERS[login.file] for login in outcome.demands.logins):
        return {401}, None
    if isinstance(route.action, Respond):
        return {route.action.status}, None
    return ({200}, (route.pool, outcome.server_path)) if outcome.server_path else ({404}, None)


@pytest.mark.parametrize("seed", range(4))
async def test_the_table_agrees_with_the_proxy(start, backend, seed):
    generator = random.Random(seed)
    servers = {name: await backend() for name in POOL_NAMES}
    pools = {name: {"servers": [f"127.0.0.1:{one.port}"]} for name, one in servers.items()}
    statuses = set()
    configs = (loaded_sites(random_sites(generator), pools) for _ in range(25))
    for config in filter(None, configs):
        table = route_tables(config, compile_plan(config))["west"]
        running = await start(compile_plan(config, region="west"))
        running.proxy.passwords.set_users(
            {
                file: parse_users(b"".join(sha1_line(name, "pw") for name in names)).users
                for file, names in USERS.items()
            }
        )
        for host, target, method, condition in generator.sample(REQUESTS, 30):
            client = generator.choice([INSIDE, NEARBY, OUTSIDE])
            user = generator.choice([None, "ada", "guest", "both"])
            lines = f"Host: {host}\r\n{condition}Content-Length: 0\r\nConnection: close\r\n"
            if user:
                lines += f"Authorization: {authorization(user, 'pw').decode()}\r\n"
            head = f"{method} {target} HTTP/1.1\r\n{lines}\r\n".encode()
            status = parsed(await talk(running.port, head, source=client)).status
            reached = [(name, one.heads.pop()) for name, one in servers.items() if one.heads]
            got = next(((name, sent.split()[1].decode()) for name, sent in reached), None)

            request = Request(method.encode(), host, target.encode(), head, client.encode())
            allowed, delivery = expected(table, request, client, user)
            assert (status in allowed, got) == (True, delivery), (
                status,
                head,
                client,
                table.routes,
            )
            statuses.add(status)
        running.proxy.passwords.close()
    assert statuses >= {200, 401, 403, 404}
