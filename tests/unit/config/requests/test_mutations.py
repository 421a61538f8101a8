"""Each mutation of a guarded configuration that lets a refused request through is noticed.

The reference sends a fixed set of requests through the workers' router and access control.
"""

import itertools
import random
from ipaddress import ip_address

import pytest

from gslb.balancer.routing.access import AccessControl
from gslb.balancer.routing.normal_path import normal_path
from gslb.balancer.routing.router import Router
from gslb.config.compile.plan import compile_plan
from gslb.config.requests.changes import request_changes, weaker_access
from gslb.config.requests.table import server_path
from gslb.http.request import Request
from tests.support.config.guarded_files import POOLS, errors_of
from tests.support.config.random_routes import (
    INSIDE,
    NEARBY,
    OUTSIDE,
    PLAIN_TARGETS,
    REQUESTS,
    files_of,
    loaded_sites,
    mutated,
    random_sites,
)

CLIENTS = list(map(ip_address, (INSIDE, NEARBY, OUTSIDE)))
KNOWN_FILES = (), ("/config/users",), ("/config/guests",)
MACHINES = {"web": "a", "twin": "a", "other": "b"}


def verdicts(config):
    """Return what guards refuse, and what gets through. Both map a request and its sender to where it leads."""
    balancer = compile_plan(config, region="west").balancer
    router, control = Router(balancer.routes, balancer.routes), AccessControl(balancer, ())
    refused, served = {}, {}
    for (host, target, method, lines), client in itertools.product(REQUESTS, CLIENTS):
        head = f"{method} {target} HTTP/1.1\r\n{lines}\r\n".encode()
        request = Request(method.encode(), host, target.encode(), head, str(client).encode())
        route = router.choose(request)
        if route is None or (route.refuses_all and route.action.fields):  # it has no route
            continue
        path = server_path(route, target) if route.pools else ""
        delivery = path and (MACHINES[route.pool], normal_path(path), method)
        files = {login.file for login in control.logins(route, request)}
        denial = control.refusal(route, request, client, has_certificate=False)
        for known in KNOWN_FILES:
            key = (host, target, method, lines), (client, known)
            if denial or route.refuses_all or not files <= set(known):
                is_own = denial.route is route if denial else route.access.auth is not None
                refused[key] = delivery if is_own and target in PLAIN_TARGETS else ""
            elif delivery:
                served[key] = delivery
    return refused, served


def leaks(old, new):
    """Yield the requests that were refused, or that now deliver what no request of their sender did."""
    (refused, was_served), (_, served) = old, new
    guarded = {(delivery, sender) for (_, sender), delivery in refused.items()}
    guarded -= {(delivery, sender) for (_, sender), delivery in was_served.items()}
    for key, delivery in served.items():
        if key[0][1] in PLAIN_TARGETS and (key in refused or (delivery, key[1]) in guarded):
            yield key


def is_noticed(leak, old, new, sites):
    """Return whether a finding or an error names the host of a request. "*" is any other."""
    host = leak[0][0] if leak[0][0] in new.services else "*"
    texts = [one.text for one in weaker_access(request_changes(old, new))]
    texts += (one.message for one in errors_of(files_of(sites, POOLS)))
    return any(host in text.replace("any other host", "*") for text in texts)


@pytest.mark.parametrize("seed", range(4))
def test_a_mutation_that_lets_a_refused_request_through_is_an_error_or_a_finding(seed):
    generator = random.Random(seed)
    candidates = (random_sites(generator) for _ in range(2000))
    valid = ((one, old) for one in candidates if (old := loaded_sites(one, POOLS, strict=True)))
    leaking = 0
    for sites, old in itertools.islice(valid, 12):
        before = verdicts(old)
        for changed in (mutated(generator, sites) for _ in range(8 if before[0] else 0)):
            new = loaded_sites(changed, POOLS)
            if new and (leak := next(leaks(before, verdicts(new)), None)):
                leaking += 1
                assert is_noticed(leak, old, new, changed), (leak, sites, changed)
    assert leaking >= 3
