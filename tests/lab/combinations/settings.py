"""Documented settings, and the configuration for a combination of them.

The configuration has an edge and the regions `eu` and `us`.

A new setting is one more entry in `SETTINGS`, and a line in the function that writes it.
"""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from tests.support.certificates import Authority, Issued
from tests.support.sandbox import free_port

Combination = Mapping[str, str]  # a value for some of SETTINGS; the others have their first one

WWW = "www.example.com"
REGIONS = {"eu": "127.0.0.1", "us": "127.0.0.2"}
EDGE = "127.0.0.3"
MORE_SERVERS = {"a": 200, "b": 200, "c": 200, "failing": 503}  # and the status of their responses
PORTS = ("main", "side", "plain", "staff", "admin", "door", "door_side", "dns", "server")

ROUTES: dict[str, list[dict[str, Any]]] = {
    "none": [],
    "by host": [{"match": {"host": WWW}, "pool": "web"}],
    "by wildcard": [{"match": {"host": "*.example.com"}, "pool": "web"}],
    "404 for other hosts": [{"match": {"host": WWW}, "pool": "web"}, {"respond": {"status": 404}}],
    "redirect for other hosts": [
        {"match": {"host": WWW}, "pool": "web"},
        {"redirect": {"to": "{scheme}://" + WWW + "{path}?{query}"}},
    ],
    "403 for /.well-known": [
        {"match": {"path": "/.well-known/*"}, "respond": {"status": 403}},
        {"pool": "web"},
    ],
    "rewritten": [
        {"pool": "web", "host": "app.internal", "rewrite": {"normalize": True}, "compression": {}}
    ],
    "mirrored": [{"pool": "web", "mirror": {"pool": "other"}}],
    "split": [{"pools": {"web": 1, "other": 1}, "by": "client_ip"}],
}
LIMITS: dict[str, dict[str, Any]] = {
    "none": {},
    "rate": {"rate": "1000/s", "key": "client_ip"},
    "shared rate": {"rate": "1000/s", "scope": "shared"},
    "rate by a field": {"rate": "1000/s", "key": "header:X-Api-Key", "status": 503},
    "concurrency": {"concurrency": 20},
}
STICKY: dict[str, dict[str, Any] | None] = {
    "none": None,
    "cookie": {},
    "cookie for the domain": {"domain": "example.com"},
    "address": {"by": "client_ip"},
}
POOL_OPTIONS: dict[str, dict[str, Any]] = {
    "none": {},
    "no idle connections": {"connections": {"idle": 0}},
    "queue": {
        "queue": {},
        "retries": {"attempts": 3, "on": ["connect", "reset", "timeout", 503], "per_try": "30s"},
    },
    "breaker": {"breaker": {}, "panic_threshold": "50%"},
    "slow_start": {"slow_start": {}, "algorithm": "least_connections"},
    "maglev": {"algorithm": "maglev"},
}
# The options of curl for each kind of request.
REQUESTS = {
    "GET": (),
    "POST": ("--data", "posted"),
    "chunked upload": ("--data", "x" * 70_000, "-H", "Transfer-Encoding: chunked"),
}
SETTINGS: dict[str, tuple[str, ...]] = {
    "listener": (
        "http", "h2c", "tls", "tls, http2", "tls 1.3 beside redirect_to_https", "client_ca", "proxy_protocol",
        "redirect_to_https", "tcp", "http beside tcp", "unix behind a proxy", "proxy_protocol, tls behind a proxy",
    ),
    "url of": ("region", "service"),  # which URL leads to that listener; the region's has a plain one otherwise
    "url scheme": ("right", "wrong"),
    "url host": ("name", "address"),
    "certificate": ("all names", "service only", "regions only", "one for each"),
    "probe.ca": ("yes", "no"),
    "secrets.cookie": ("yes", "no"),
    "frontdoor.listen": ("http", "h2c", "tls, http2", "client_ca", "proxy_protocol", "unix", "redirect_to_https"),
    "frontdoor.mode": ("auto", "redirect", "proxy"),
    "service check": ("none", "http", "tcp", "tls", "grpc"),
    "region_failover": ("proxy", "redirect", "refuse"),
    "routes": tuple(ROUTES),
    "limit for all": tuple(LIMITS),
    "sticky": tuple(STICKY),
    "pool": ("http", "tls", "tls unverified", "http2", "tls, http2", "proxy_protocol", "tls, proxy_protocol"),
    "pool options": tuple(POOL_OPTIONS),
    "trusted_proxies": ("no", "yes"),
    "health": ("tcp", "none", "http", "tls", "grpc"),
    "buffer": ("yes", "no"),
    "workers": ("0", "1", "4"),
    "request": tuple(REQUESTS),
    "change": ("reload", "restart"),
}  # fmt: skip
# A pair that is refused beside the first values of all other settings may be accepted beside these.
REMEDIES: tuple[Combination, ...] = (
    {},
    {"url of": "service", "frontdoor.mode": "redirect"},
    {"listener": "tls, http2"},
    {"pool": "tls"},
)
# At these listeners, a URL leads to a proxy or to a server. No file says what those speak, so `gslb check` can't know
# that they don't speak this.
UNKNOWABLE: dict[str, dict[str, set[str]]] = {
    "unix behind a proxy": {"url scheme": {"wrong"}, "service check": {"tls", "grpc"}},
    "proxy_protocol, tls behind a proxy": {
        "url scheme": {"wrong"},
        "service check": {"grpc"},
        "probe.ca": {"no"},
        "certificate": {"service only", "regions only", "one for each"},
    },
    "tcp": {"url scheme": {"wrong"}, "service check": {"tls"}},
}


def is_knowable(combination: Combination) -> bool:
    excluded = UNKNOWABLE.get(combination.get("listener", ""), {})
    return not any(combination.get(name) in values for name, values in excluded.items())


def completed(combination: Combination) -> dict[str, str]:
    return {name: combination.get(name, values[0]) for name, values in SETTINGS.items()}


def described(combination: Combination) -> str:
    """What differs from the first values, as JSON for `--only`."""
    return json.dumps(
        {name: value for name, value in combination.items() if value != SETTINGS[name][0]}
    )


class Site:
    """The ports and certificates that combinations use, one after another."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.ports = {name: free_port() for name in (*PORTS, *MORE_SERVERS)}
        self.authority = Authority(folder / "keys")
        regions = (
            *(f"{name}.{parent}" for name in REGIONS for parent in ("example.com", WWW)),
            *REGIONS.values(),
        )
        self.of_all = self.authority.issue(WWW, *regions, EDGE)
        of_service = self.authority.issue(WWW)
        of_regions = self.authority.issue(*regions)
        self.certificates = {
            "all names": [self.of_all],
            "service only": [of_service],
            "regions only": [of_regions],
            "one for each": [of_service, of_regions],
        }
        (folder / "cookie.key").write_text("c" * 64)

    def tls(self, certificates: list[Issued], **more: str) -> dict[str, Any]:
        pairs = [
            {"certificate": str(issued.certificate), "key": str(issued.key)}
            for issued in certificates
        ]
        return {"certificates": pairs, **more}


class Files:
    """The configuration of one combination."""

    def __init__(self, site: Site, combination: Combination) -> None:
        self.site = site
        self.chosen = completed(combination)

    def write(self, folder: Path) -> None:
        """As JSON, which is YAML too."""
        folder.mkdir(parents=True, exist_ok=True)
        files = {"gslb": self._cluster(), **{name: self.region(name) for name in REGIONS}}
        for name, content in files.items():
            (folder / f"{name}.yaml").write_text(json.dumps(content, indent=1))

    # Listeners

    def region_listeners(self, name: str) -> list[dict[str, Any]]:
        """The first one is that of the setting `listener`."""
        site = self.site
        ports = self.site.ports
        main, side = ({"address": f"{REGIONS[name]}:{ports[port]}"} for port in ("main", "side"))
        tls = site.tls(self.site.certificates[self.chosen["certificate"]])
        listeners = {
            "http": [main],
            "h2c": [main | {"http2": True}],
            "tls": [main | {"tls": tls}],
            "tls, http2": [main | {"tls": tls, "http2": True}],
            "tls 1.3 beside redirect_to_https": [
                main | {"tls": tls | {"min_version": "1.3"}},
                side | {"redirect_to_https": True},
            ],
            "client_ca": [main | {"tls": tls | {"client_ca": str(site.authority.file)}}],
            "proxy_protocol": [main | {"proxy_protocol": True}],
            "redirect_to_https": [main | {"redirect_to_https": True}, side | {"tls": tls}],
            "tcp": [main | {"tcp": "raw"}, side],
            "http beside tcp": [main, side | {"tcp": "raw"}],
            "unix behind a proxy": [{"address": f"unix:{site.folder}/{name}.sock"}],
            "proxy_protocol, tls behind a proxy": [
                side | {"proxy_protocol": ["127.0.0.0/8"], "tls": tls}
            ],
        }[self.chosen["listener"]]
        plain = {"address": f"{REGIONS[name]}:{ports['plain']}"}
        return [*listeners, plain] if self.chosen["url of"] == "service" else listeners

    def direct_listeners(self, name: str) -> list[dict[str, Any]]:
        """Those at which clients can ask a region for the service."""
        unfit = {"tcp"}
        if self.chosen["certificate"] == "regions only":  # `check` wants a listener without TLS
            unfit |= {"tls", "redirect_to_https"}
        return [listener for listener in self.region_listeners(name) if unfit.isdisjoint(listener)]

    def door_listeners(self) -> list[dict[str, Any]]:
        """Clients begin at the first one."""
        site = self.site
        main, side = ({"address": f"{EDGE}:{site.ports[port]}"} for port in ("door", "door_side"))
        tls = site.tls([site.of_all])
        return {
            "http": [main],
            "h2c": [main | {"http2": True}],
            "tls, http2": [main | {"tls": tls, "http2": True}],
            "client_ca": [main | {"tls": tls | {"client_ca": str(site.authority.file)}}],
            "proxy_protocol": [main | {"proxy_protocol": True}],
            "unix": [{"address": f"unix:{site.folder}/door.sock"}],
            "redirect_to_https": [main | {"redirect_to_https": True}, side | {"tls": tls}],
        }[self.chosen["frontdoor.listen"]]

    def _url(self, name: str, parent: str) -> str:
        """The URL that leads to the port `main` of a region."""
        has_tls = "tls" in self.region_listeners(name)[0]
        scheme = "https" if has_tls == (self.chosen["url scheme"] == "right") else "http"
        host = f"{name}.{parent}" if self.chosen["url host"] == "name" else REGIONS[name]
        return f"{scheme}://{host}:{self.site.ports['main']}"

    # Files

    def _cluster(self) -> dict[str, Any]:
        chosen = self.chosen
        site = self.site
        service: dict[str, Any] = {
            "regions": [*REGIONS],
            "steering": [{"failover": {"order": [*REGIONS]}}],
        }
        if chosen["url of"] == "service":
            service["urls"] = {name: self._url(name, WWW) for name in REGIONS}
        if chosen["service check"] != "none":
            service["check"] = {"type": chosen["service check"], "fall": 1, "rise": 1}
        probe: dict[str, Any] = {
            "interval": "300ms",
            "timeout": "5s",
            "rise": 1,
        }
        if chosen["probe.ca"] == "yes":
            probe["ca"] = str(site.authority.file)
        return {
            "cluster": "combinations",
            # all clients are on loopback, and its tables take seconds to build
            "geo": {"database": None},
            "edge": {
                "workers": int(chosen["workers"]),
                "dns": {"listen": [f"{EDGE}:{site.ports['dns']}"]},
                "frontdoor": {"listen": self.door_listeners(), "mode": chosen["frontdoor.mode"]},
                "admin": {"listen": f"{EDGE}:{site.ports['admin']}"},
            },
            "probe": probe,
            "secrets": {"cookie": {"file": f"{site.folder}/cookie.key"}}
            if chosen["secrets.cookie"] == "yes"
            else {},
            "zones": {"example.com": {"nameservers": {"ns1": ["192.0.2.53"]}}},
            "services": {WWW: service},
        }

    def region(self, name: str) -> dict[str, Any]:
        chosen = self.chosen
        ports = self.site.ports
        address = REGIONS[name]
        listeners = self.region_listeners(name)
        balancer: dict[str, Any] = {
            "workers": int(chosen["workers"]),
            "listen": listeners,
            "admin": f"{address}:{ports['admin']}",
            "region_failover": chosen["region_failover"],
            "routes": ROUTES[chosen["routes"]],
            "pools": {"web": self.pool(address)},
        }
        if chosen["routes"] in {"mirrored", "split"}:
            balancer["pools"]["other"] = self.pool(address)
        if chosen["trusted_proxies"] == "yes":
            balancer["trusted_proxies"] = ["127.0.0.0/8"]
        if any("tcp" in listener for listener in listeners):
            balancer["pools"]["raw"] = {
                "servers": [{"host": address, "port": ports["server"]}],
                "health": "none",
            }
            balancer["routes"] = balancer["routes"] or [{"pool": "web"}]
        if chosen["listener"] == "client_ca":  # promises.py has a protected route
            routes = balancer["routes"] or [{"pool": "web"}]
            balancer["routes"] = [route | {"client_certificate": "optional"} for route in routes]
        if chosen["limit for all"] != "none":
            balancer["limits"] = {"everything": LIMITS[chosen["limit for all"]] | {"apply": "all"}}
        url = (
            self._url(name, "example.com")
            if chosen["url of"] == "region"
            else f"http://{address}:{ports['plain']}"
        )
        location = {"latitude": 0, "longitude": 0}
        return {
            "region": name,
            "location": location,
            "addresses": [address],
            "url": url,
            "balancer": balancer,
        }

    def pool(self, address: str, ports: Sequence[str] = ("server",)) -> dict[str, Any]:
        chosen = self.chosen
        kind = self.chosen["pool"]
        pool: dict[str, Any] = {
            "servers": [
                {"host": server_address(address, kind), "port": self.site.ports[port]}
                for port in ports
            ],
            "health": "none"
            if chosen["health"] == "none"
            else {"type": chosen["health"], "timeout": "5s"},
            "buffer": chosen["buffer"] == "yes",
            "http2": "http2" in kind,
            **POOL_OPTIONS[chosen["pool options"]],
        }
        if "tls" in kind:
            verified = {"ca": str(self.site.authority.file), "server_name": WWW}
            pool["tls"] = {"verify": False} if "unverified" in kind else verified
        if "proxy_protocol" in kind:
            pool["proxy_protocol"] = "v2" if "tls" in kind else "v1"
        if (sticky := STICKY[chosen["sticky"]]) is not None:
            pool["sticky"] = sticky
        return pool


def server_address(region_address: str, pool: str) -> str:
    """Where the server of a region is that speaks the protocol of this kind of pool."""
    variant = ("tls" in pool) + 2 * ("proxy_protocol" in pool)
    return region_address.replace("127.0.0.", f"127.0.{variant}.")
