"""The configuration of a row: an edge, and the regions `eu` and `us`.

Timeouts are so long that no busy machine reaches them, except where a server never answers.
"""

import json
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from tests.lab.combinations.site import (
    ADDRESSES,
    ALIAS,
    API,
    APPS,
    BLOG,
    EDGE,
    ERROR_PAGE,
    FLAKY,
    LOCAL,
    REGIONS,
    TWIN,
    WIKI,
    WWW,
    ServerId,
    Site,
)

Keys = dict[str, Any]

OUTAGE_S = 2
LONG = "2m"
# The keys that the pool of a TCP listener takes, too.
TCP_KEYS = {
    "servers",
    "health",
    "proxy_protocol",
    "breaker",
    "slow_start",
    "close_on_down",
    "panic_threshold",
}
CLIENT_NETWORKS = "127.1.0.0/16"
PROXY = "127.1.0.100"  # the source of all connections if it is in `trusted_proxies`


class Draft:
    """The parts of the files. Settings change these, in any order, and `files` assembles them.

    Attributes:
        front: Keys of both the front door and the balancers.
        listeners: Those for clients, at all nodes. Only regions have the ones with `tcp`.
        hop: Keys of the listener at a region's URL.
        every_route: Keys of all routes, and `route` of those that lead to a pool.
        web_route: Keys of the routes to the pool `web`.
        routes: More routes of WWW, by the first segment of their path.
        local_routes: The same for LOCAL, which only eu has.
        pool: Keys of all pools, and `server` of all servers.
        pools: By name. Here, `servers` has the keys of each server by its name.
    """

    def __init__(self, site: Site) -> None:
        self.site = site
        self.workers = 0
        self.front: Keys = {"timeouts": {"connect": LONG, "idle": LONG, "slow": LONG}}
        self.frontdoor: Keys = {}
        self.balancer: Keys = {"limits": {}}
        self.access_log: Keys = {}
        self.trusted_proxies: list[str] = []

        self.listeners: dict[str, Keys] = {"main": {"name": "main"}}
        self.every_listener: Keys = {}
        self.has_unix_listeners = False
        self.hop: Keys = {}
        self.url_has_address = False

        self.hosts: list[str] | None = [WWW, APPS, TWIN]  # those that the routes of WWW match
        self.every_route: Keys = {"limits": []}
        self.route: Keys = {}
        self.web_route: Keys = {"pool": "web"}
        self.routes: dict[str, Keys] = {}
        self.local_routes: dict[str, Keys] = {}

        self.pool: Keys = {"limits": []}
        self.server: Keys = {}
        self.server_host: str | None = "127.0.0.1"  # None: Unix sockets
        # The weights keep the few dead servers from lowering the region's health factor.
        self.pools: dict[str, Keys] = {
            "web": {"servers": {name: {"weight": 10} for name in "abcd"}},
            "faulty": {"servers": {"a": {}, "b": {}}},
        }
        for name in ("api", "flaky", "wiki", "blog", "down"):
            self.add_pool(name)
        self.add_local_pool("plain")

        self.cluster: Keys = {}
        self.region: Keys = {}
        self.service: Keys = {"regions": REGIONS, "steering": [], "outage": {"for": f"{OUTAGE_S}s"}}
        self.services: dict[str, Keys] = {WWW: {"aliases": [ALIAS]}, API: {}, FLAKY: {}}
        self.zone: Keys = {"nameservers": {"ns1": ["192.0.2.53"]}, "records": []}
        self.dns: Keys = {}

    def add_pool(self, name: str, servers: Sequence[str] = ("a",), **keys: Any) -> None:
        self.pools[name] = {"servers": {server: {} for server in servers}, **keys}

    def add_local_pool(self, name: str, servers: Sequence[str] = ("a",), **keys: Any) -> None:
        """Add a pool that gets the requests for LOCAL below `/name`."""
        self.add_pool(name, servers, **keys)
        self.local_routes[name] = {"pool": name}

    def write(self, folder: Path) -> None:
        """Write the files as JSON, which is YAML too."""
        (folder / "error.html").write_bytes(ERROR_PAGE)
        for name, content in self.files().items():
            text = json.dumps(content, indent=1, default=str)
            (folder / f"{name}.yaml").write_text(text)

    def files(self) -> dict[str, Keys]:
        return {"gslb": self._cluster(), **{name: self._region(name) for name in REGIONS}}

    # Listeners

    def listener(self, node: str, name: str) -> Keys:
        """`name` is "hop" or one of `listeners`."""
        if name == "hop":
            return {"address": self.site.address(node, name), **self.hop}
        address = self.site.address(node, name)
        if self.has_unix_listeners:
            address = f"unix:{self.site.socket_path(node, name)}"
        return {"address": address, **self.every_listener, **self.listeners[name]}

    def _front(self, node: str) -> Keys:
        if node == EDGE:
            names = [name for name, keys in self.listeners.items() if "tcp" not in keys]
        else:
            names = [*self.listeners, "hop"]
        return self.front | {
            "listen": [self.listener(node, name) for name in names],
            "trusted_proxies": self.trusted_proxies,
            "access_log": {"file": self.site.folder / "row" / f"{node}.access"} | self.access_log,
        }

    def _url(self, host: str) -> str:
        return f"{'https' if 'tls' in self.hop else 'http'}://{host}:{self.site.ports['hop']}"

    # gslb.yaml

    def _cluster(self) -> Keys:
        site = self.site
        services = {name: self.service | keys for name, keys in self.services.items()}
        # The region's own name stands for WWW, so redirects for the others need other names.
        for name in (API, FLAKY):
            services[name]["urls"] = {region: self._url(f"{region}.{name}") for region in REGIONS}
        return {
            "cluster": "combinations",
            "geo": {"database": None},
            "reload": {"moves_max": "100%"},
            "probe": {"timeout": LONG, "rise": 1, "ca": site.authority.file},
            "secrets": {"cookie": {"file": site.folder / "cookie.key"}},
            "edge": {
                "workers": self.workers,
                "admin": {"listen": site.address(EDGE, "admin")},
                "dns": {"listen": [site.address(EDGE, "dns")], **self.dns},
                "frontdoor": self._front(EDGE) | self.frontdoor,
            },
            "zones": {"example.com": self.zone},
            "services": services,
            **self.cluster,
        }

    # A region's file

    def _region(self, name: str) -> Keys:
        pools = [pool for pool in self.pools if name == "eu" or pool not in self.local_routes]
        balancer = {
            "workers": self.workers if name == "eu" else 0,
            "admin": self.site.address(name, "admin"),
            "routes": self._routes(self.local_routes if name == "eu" else {}),
            "pools": {pool: self._pool(name, pool) for pool in pools},
        }
        return {
            "region": name,
            "location": {"latitude": 50, "longitude": 8 if name == "eu" else -80},
            "addresses": [ADDRESSES[name]],
            "url": self._url(ADDRESSES[name] if self.url_has_address else f"{name}.example.com"),
            "balancer": self._front(name) | balancer | self.balancer,
            **self.region,
        }

    def _routes(self, local: dict[str, Keys]) -> list[Keys]:
        of_www = self.routes | {
            "app": self.web_route,
            "unsplit": {"pool": "web"},
            "down": {"pool": "down"},
            "faulty": {"pool": "faulty"},
            "impatient": {"pool": "faulty", "timeouts": {"first_byte": "300ms"}},
        }
        return [
            self._route([WIKI], "", {"pool": "wiki"}),
            self._route([BLOG], "", {"pool": "blog"}),
            self._route([API], "api", {"pool": "api"}),
            self._route([FLAKY], "flaky", {"pool": "flaky"}),
            *(self._route([LOCAL], *route) for route in local.items()),
            *(self._route(self.hosts, *route) for route in of_www.items()),
        ]

    def _route(self, hosts: list[str] | None, segment: str, keys: Keys) -> Keys:
        match = {"path": f"/{segment}/*" if segment else "/*", **keys.get("match", {})}
        if segment and keys.keys() & {"auth", "client_certificate", "respond"}:
            match["path"] = [f"/{segment}", f"/{segment}/*"]  # a guard needs both
        if hosts is not None:
            match["host"] = hosts
        limits = self.every_route["limits"] + keys.get("limits", [])
        shared = self.route if keys.keys() & {"pool", "pools"} else {}
        return _without_none(self.every_route | shared | keys | {"match": match, "limits": limits})

    def _pool(self, region: str, name: str) -> Keys:
        keys = self.pool | self.pools[name]
        servers = keys["servers"]
        if region == "eu" and name in {"down", "blog"}:
            servers = {"dead": {}}
            if self.balancer.get("region_failover") == "refuse":
                keys["health"] = "none"  # or the whole region would report `no_servers`
        if name == "raw":
            keys = {key: keys[key] for key in keys if key in TCP_KEYS}
        keys["servers"] = [
            self._server(ServerId(region, name, server)) | own for server, own in servers.items()
        ]
        return _without_none(keys)

    def _server(self, server: ServerId) -> Keys:
        self.site.servers.add(server)
        if self.server_host is None:
            address = {"host": f"unix:{self.site.socket_path(*server)}"}
        else:
            address = {"host": self.server_host, "port": self.site.ports[server]}
        return {"id": server.name, **address, **self.server}


def _without_none(keys: Keys) -> Keys:
    """A route or a pool has None for a key that all others have, but it doesn't."""
    return {key: value for key, value in keys.items() if value is not None}
