"""Generates routes with guards, mutations of them, and the requests that tell them apart."""

import copy
import itertools

from gslb.errors import ConfigError
from tests.support.config.guarded_files import (
    API,
    BETA,
    GUESTS,
    NO_LOGIN,
    PASSWORD,
    WWW,
    config_of,
    files,
)

INSIDE, NEARBY, OUTSIDE = "127.0.1.1", "127.0.2.1", "127.0.4.1"
GUARDS = [
    {"allow": ["127.0.1.0/24"]},
    {"allow": ["127.0.0.0/22"]},
    {"deny": [NEARBY]},
    PASSWORD,
    GUESTS,
]
CLIENTS = [["127.0.1.0/24"], ["127.0.0.0/22"], [NEARBY, OUTSIDE]]
PATHS = [
    *("/admin", "/admin/", "/admin/*", "/admin/public/*", "/admin*", "/v1/*", "/v1/admin/*"),
    *("/**.php", "/*/users", "/", {"regex": "/(admin|v1)/[a-z]+"}, ["/admin", "/admin/*"]),
]
REWRITES = [
    {"prefix": "/"},
    {"prefix": "/admin/"},
    {"path": "/admin/users"},
    {"regex": "/v1/(.*)", "substitute": "/\\1"},
]
HOSTS = WWW, API, "other.test"
PLAIN_TARGETS = (
    *("/", "/a", "/a.php", "/admin", "/admin/", "/admin/users", "/admin/a.php", "/admins"),
    *("/admin/public/a", "/admin/a/b", "/v1/", "/v1/users", "/v1/admin", "/v1/admin/users"),
)
TARGETS = *PLAIN_TARGETS, "/ADMIN/users", "/admin.json", "/admin;x/users", "/a/../admin/users"
REQUESTS = list(itertools.product(HOSTS, TARGETS, ("GET", "POST"), ("", "X-Beta: 1\r\n")))
# The pools web and twin have a server in common.
POOL_NAMES = "web", "twin", "other"


def random_route(generator):
    match = {"path": generator.choice(PATHS)} if generator.random() < 0.85 else {}
    if not match or generator.random() < 0.2:
        match |= generator.choice(
            [{"method": "GET"}, {"method": "POST"}, {"headers": BETA}, {"client": [INSIDE]}]
        )
    if generator.random() < 0.25:
        match["client"] = generator.choice(CLIENTS)
    if generator.random() < 0.2:
        return {"match": match, "respond": {"status": generator.choice([403, 403, 404, 503])}}
    route = {"match": match, "pool": generator.choice(POOL_NAMES)}
    if generator.random() < 0.15:
        route["rewrite"] = generator.choice(REWRITES)
    return route | generator.choice([{}, {}, NO_LOGIN, *GUARDS])


def random_http(generator):
    routes = [random_route(generator) for _ in range(generator.randint(0, 3))]
    if not routes or generator.random() < 0.8:
        routes.append({"match": {}, "pool": generator.choice(POOL_NAMES)})
    return {"routes": routes} | (generator.choice(GUARDS) if generator.random() < 0.2 else {})


def random_sites(generator):
    """Return the `http` of www and api, and the routes of the region for other hosts."""
    rest = random_http(generator)["routes"] if generator.random() < 0.3 else []
    return [random_http(generator), random_http(generator), {"routes": rest}]


def mutated(generator, sites):
    """Make one change of the kind that an operator makes."""
    sites = copy.deepcopy(sites)
    http = generator.choice(sites)
    routes = http["routes"]
    index = generator.randrange(len(routes)) if routes else 0
    route = routes[index] if routes else {}
    match generator.randrange(9) if routes else 0:
        case 0:
            routes.insert(index, random_route(generator))
        case 1:
            del routes[index]
        case 2:
            routes.insert(generator.randrange(len(routes)), routes.pop(index))
        case 3:
            for key in ("allow", "deny", "auth"):
                generator.choice([route, route, http]).pop(key, None)
        case 4:
            route |= generator.choice([NO_LOGIN, *GUARDS])
        case 5:
            route["match"] = random_route(generator)["match"]
        case 6:
            route |= generator.choice([{"pool": "web"}, {"rewrite": generator.choice(REWRITES)}])
        case 7:
            route = generator.choice([one for one in routes if "client" in one["match"]] or [route])
            route["match"]["client"] = generator.choice(CLIENTS)
        case _:
            routes[index] = random_route(generator) | {"match": route["match"]}
    return sites


def files_of(sites, pools):
    www, api, rest = sites
    return files(
        www,
        api,
        west={
            "listen": ["127.0.0.1:80"],
            "trusted_proxies": [],
            "pools": pools,
            "routes": rest["routes"],
        },
    )


def loaded_sites(sites, pools, *, strict=False):
    """Return the configuration, or None if it has errors."""
    try:
        return config_of(files_of(sites, pools), strict=strict)
    except ConfigError:
        return None
