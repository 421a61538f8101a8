"""Each feature, as gslb and its peers configure it. A peer that lacks the feature is None, and isn't measured."""

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Any, Literal

from tests.lab.bench.breadth.backends import Backends

ANY_ROUTE = {"match": {}, "pool": "web"}
PASS = "proxy_pass http://web;"
CDN_NETWORKS = ("198.18.0.0/15", "127.0.0.0/8")  # where the clients are, with and without root


@dataclass(frozen=True, slots=True)
class Nginx:
    http: str = ""
    upstream: str = ""
    server: str = ""  # without it, one location forwards everything


@dataclass(frozen=True, slots=True)
class HAProxy:
    frontend: Sequence[str] = ()
    backend: Sequence[str] = ()
    sections: Sequence[str] = ()  # further ones


@dataclass(frozen=True, slots=True)
class Caddy:
    routes: Sequence[dict[str, Any]] = ()  # before that of the reverse proxy
    reverse_proxy: dict[str, Any] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class Setup:
    """One configuration of all proxies. `balancer` and `pool` have gslb's keys."""

    servers: Sequence[str]
    to_servers: Literal["http", "https", "http2", "grpc", "tcp"] = "http"
    tls: bool = False
    proxy_protocol: bool = False
    redis: bool = False
    frontdoor: Literal["proxy", "redirect"] | None = None
    balancer: dict[str, Any] = field(default_factory=dict)
    pool: dict[str, Any] = field(default_factory=dict)
    nginx: Nginx | None = Nginx()
    haproxy: HAProxy | None = HAProxy()
    caddy: Caddy | None = Caddy()


def setups(backends: Backends) -> dict[str, Setup]:
    """All setups but those of `site_setups.py`, by the names that the rows use."""
    web = backends.at(*backends.site.servers)
    node, https = backends.at(backends.node), backends.at(backends.https)
    redirect = Nginx(server="location / { return 302 https://eu.example.com$request_uri; }")
    return {
        "plain": Setup(web),
        "node": Setup(node),
        "tls": Setup(web, tls=True),
        "tls-node": Setup(node, tls=True),
        "to-https": Setup(https, "https"),
        "to-http2": Setup(backends.at(backends.http2), "http2", nginx=None),
        "grpc": Setup(backends.at(backends.grpc), "grpc", tls=True),
        "tcp": Setup(backends.at(backends.echo), "tcp", nginx=None, caddy=None),
        "tcp-tls": Setup(backends.at(backends.echo), "tcp", tls=True, nginx=None, caddy=None),
        "proxy-protocol": Setup(web, proxy_protocol=True, caddy=None),
        "compression": _compression(web),
        "compression-node": _compression(node),
        **{f"paths-{count}": _paths(web, count) for count in (10, 1000)},
        **{f"patterns-{count}": _patterns(web, count) for count in (50, 1000)},
        "hosts-1000": _hosts(web, 1000),
        "tenants-200": _tenants(web, 200),
        "rewrite": _rewrite(web),
        "redirect": _redirect(web),
        "deny-1000": _deny(web, 1000),
        "split": _split(web),
        "mirror": _mirror(web),
        "limit": _limit(web, is_shared=False),
        "shared-limit": _limit(web, is_shared=True),
        "sticky-cookie": _sticky_cookie(web),
        "sticky-key": _sticky_key(web, redis=False),
        "sticky-key-redis": _sticky_key(web, redis=True),
        **{f"cdn-{count}": _cdn(web, count) for count in (2, 200)},
        "cdn-own-field": _cdn_with_own_field(web),
        "servers-200": Setup(backends.many(200), pool={"health": "none"}),
        "least-connections-200": _least_connections(backends.many(200)),
        "hash-200": _hash(backends.many(200)),
        "frontdoor": Setup(https, "https", tls=True, frontdoor="proxy"),
        "frontdoor-redirect": Setup(
            https, "https", frontdoor="redirect", nginx=redirect, haproxy=None, caddy=None
        ),
    }


def _routes(matches: Sequence[dict[str, Any]]) -> dict[str, Any]:
    return {"routes": [*({"match": match, "pool": "web"} for match in matches), ANY_ROUTE]}


def _locations(selectors: Sequence[str]) -> Nginx:
    return Nginx(server="\n".join(f"location {each} {{ {PASS} }}" for each in (*selectors, "/")))


def _caddy_routes(matches: Sequence[dict[str, Any]]) -> Caddy:
    """A `reverse_proxy` in each route would have its own connections, so the routes only choose."""
    choose = [{"handler": "vars", "pool": "web"}]
    return Caddy([{"group": "pool", "match": [match], "handle": choose} for match in matches])


def _paths(web: Sequence[str], count: int) -> Setup:
    prefixes = [f"/section{number}/" for number in range(count)]
    return Setup(
        web,
        balancer=_routes([{"path": f"{prefix}*"} for prefix in prefixes]),
        nginx=_locations(prefixes),
        haproxy=HAProxy([f"use_backend web if {{ path_beg {prefix} }}" for prefix in prefixes]),
        caddy=_caddy_routes([{"path": [f"{prefix}*"]} for prefix in prefixes]),
    )


def _patterns(web: Sequence[str], count: int) -> Setup:
    patterns = [f"/api/v[0-9]+/kind{number}/[a-f0-9]+" for number in range(count)]
    return Setup(
        web,
        balancer=_routes([{"path": {"regex": pattern}} for pattern in patterns]),
        nginx=_locations([f'~ "^{pattern}$"' for pattern in patterns]),
        haproxy=HAProxy([f"use_backend web if {{ path_reg ^{each}$ }}" for each in patterns]),
        caddy=_caddy_routes([{"path_regexp": {"pattern": f"^{each}$"}} for each in patterns]),
    )


def _hosts(web: Sequence[str], count: int) -> Setup:
    hosts = [f"site{number}.example.com" for number in range(count)]
    return Setup(
        web,
        balancer=_routes([{"host": host} for host in hosts]),
        nginx=_nginx_map("$host", hosts),
        haproxy=HAProxy([f"use_backend web if {{ hdr(host) {host} }}" for host in hosts]),
        caddy=_caddy_routes([{"host": [host]} for host in hosts]),
    )


def _tenants(web: Sequence[str], count: int) -> Setup:
    tenants = [f"tenant{number}" for number in range(count)]
    return Setup(
        web,
        balancer=_routes([{"headers": {"X-Tenant": tenant}} for tenant in tenants]),
        nginx=_nginx_map("$http_x_tenant", tenants),
        haproxy=HAProxy([f"use_backend web if {{ hdr(x-tenant) {each} }}" for each in tenants]),
        caddy=_caddy_routes([{"header": {"X-Tenant": [tenant]}} for tenant in tenants]),
    )


def _nginx_map(variable: str, values: Sequence[str]) -> Nginx:
    entries = " ".join(f"{value} web;" for value in ("default", *values))
    return Nginx(
        f"map_hash_max_size 16384; map_hash_bucket_size 128; map {variable} $pool {{ {entries} }}",
        server="location / { proxy_pass http://$pool; }",
    )


def _compression(web: Sequence[str]) -> Setup:
    """Debian's nginx has only gzip, which it sends to a browser that prefers zstd."""
    encode = {"handler": "encode", "encodings": {"zstd": {}, "gzip": {"level": 3}}}
    return Setup(
        web,
        balancer={"routes": [ANY_ROUTE | {"compression": {}}]},
        nginx=Nginx("gzip on; gzip_comp_level 3; gzip_types application/json; gzip_vary on;"),
        haproxy=None,  # its gzip hardly compresses
        caddy=Caddy([{"handle": [encode | {"prefer": ["zstd", "gzip"]}]}]),
    )


def _rewrite(web: Sequence[str]) -> Setup:
    pattern = "/api/v([0-9]+)/(.*)"
    added = {"X-Frame-Options": "DENY", "Referrer-Policy": "same-origin"}
    route = {
        "match": {"path": "/api/*"},
        "pool": "web",
        "rewrite": {"regex": pattern, "substitute": r"/v\1/\2"},
        "request_headers": {"set": {"X-Client": "{client}"}, "remove": ["X-Debug"]},
        "response_headers": {"set": added, "remove": ["X-Powered-By"]},
    }
    nginx = 'proxy_set_header X-Client $remote_addr; proxy_set_header X-Debug "";'
    nginx += "".join(f"add_header {name} {value};" for name, value in added.items())
    haproxy = [
        rf"http-request replace-path ^{pattern}$ /v\1/\2",
        "http-request set-header X-Client %[src]",
        "http-request del-header X-Debug",
        "http-response del-header X-Powered-By",
        *(f"http-response set-header {name} {value}" for name, value in added.items()),
    ]
    rewrite = {"handler": "rewrite", "path_regexp": [{"find": pattern, "replace": "/v$1/$2"}]}
    headers = {
        "request": {"set": {"X-Client": ["{http.request.remote.host}"]}, "delete": ["X-Debug"]},
        "response": {"set": {name: [added[name]] for name in added}, "delete": ["X-Powered-By"]},
    }
    return Setup(
        web,
        balancer={"routes": [route, ANY_ROUTE]},
        nginx=Nginx(
            f"{nginx} proxy_hide_header X-Powered-By;",
            server=f"location / {{ rewrite ^{pattern}$ /v$1/$2 break; {PASS} }}",
        ),
        haproxy=HAProxy(haproxy),
        caddy=Caddy([{"handle": [rewrite]}], {"headers": headers}),
    )


def _redirect(web: Sequence[str]) -> Setup:
    site = "https://www.example.com"
    route = {"match": {"path": "/old/*"}, "redirect": {"to": site + "{path}"}}
    location = {"Location": [site + "{http.request.uri}"]}
    response = {"handler": "static_response", "status_code": 302, "headers": location}
    return Setup(
        web,
        balancer={"routes": [route, ANY_ROUTE]},
        nginx=Nginx(server=f"location /old/ {{ return 302 {site}$uri; }} location / {{ {PASS} }}"),
        haproxy=HAProxy([f"http-request redirect prefix {site} if {{ path_beg /old/ }}"]),
        caddy=Caddy([{"match": [{"path": ["/old/*"]}], "handle": [response]}]),
    )


def _deny(web: Sequence[str], count: int) -> Setup:
    networks = [f"10.{n // 100}.{n % 100 * 2}.0/24" for n in range(count)]
    refusal = {"handler": "static_response", "status_code": 403}
    acl = [f"acl denied src {network}" for network in networks]
    return Setup(
        web,
        balancer={"deny": networks},
        nginx=Nginx(" ".join(f"deny {network};" for network in networks)),
        haproxy=HAProxy([*acl, "http-request deny if denied"]),
        caddy=Caddy([{"match": [{"remote_ip": {"ranges": networks}}], "handle": [refusal]}]),
    )


def _split(web: Sequence[str]) -> Setup:
    route = {"match": {}, "pools": {"web": 90, "beta": 10}, "by": "header:X-Key"}
    beta = f"upstream beta {{ server {web[0]}; keepalive 128; }}"
    return Setup(
        web,
        balancer={"routes": [route], "pools": {"beta": {"servers": web[:1]}}},
        nginx=Nginx(
            f"{beta} split_clients $http_x_key $pool {{ 10% beta; * web; }}",
            server="location / { proxy_pass http://$pool; }",
        ),
        haproxy=None,
        caddy=None,
    )


def _mirror(web: Sequence[str]) -> Setup:
    route = ANY_ROUTE | {"mirror": {"pool": "copy", "percent": 100}}
    return Setup(
        web,
        balancer={"routes": [route], "pools": {"copy": {"servers": web}}},
        nginx=Nginx(server=f"location / {{ mirror /copy; {PASS} }} location /copy {{ {PASS} }}"),
        haproxy=None,
        caddy=None,
    )


def _limit(web: Sequence[str], *, is_shared: bool) -> Setup:
    """The peers count in their own memory, also where gslb shares its counts through Redis."""
    limit = {"rate": "1000/m", "key": "header:X-Key", "apply": "all"}
    haproxy = [
        "stick-table type string len 32 size 1m expire 1m store http_req_rate(1m)",
        "http-request track-sc0 hdr(x-key)",
        "http-request deny deny_status 429 if { sc_http_req_rate(0) gt 1000 }",
    ]
    zone = "limit_req_zone $http_x_key zone=key:32m rate=1000r/m;"
    return Setup(
        web,
        redis=is_shared,
        balancer={"limits": {"key": limit | ({"scope": "shared"} if is_shared else {})}},
        nginx=Nginx(f"{zone} limit_req zone=key burst=1000 nodelay;"),
        haproxy=HAProxy(haproxy),
        caddy=None,
    )


def _sticky_cookie(web: Sequence[str]) -> Setup:
    return Setup(
        web,
        pool={"sticky": {"by": "cookie"}},
        nginx=None,
        haproxy=HAProxy(backend=["cookie srv insert indirect nocache"]),
        caddy=Caddy(reverse_proxy={"load_balancing": {"selection_policy": {"policy": "cookie"}}}),
    )


def _sticky_key(web: Sequence[str], *, redis: bool) -> Setup:
    table = ["stick-table type string len 32 size 1m expire 1h", "stick on hdr(x-key)"]
    sticky = {"sticky": {"by": "header:X-Key"}}
    return Setup(
        web, redis=redis, pool=sticky, nginx=None, haproxy=HAProxy(backend=table), caddy=None
    )


def _cdn(web: Sequence[str], count: int) -> Setup:
    networks = [*(f"172.16.{n}.0/24" for n in range(count - len(CDN_NETWORKS))), *CDN_NETWORKS]
    nginx = " ".join(f"set_real_ip_from {network};" for network in networks)
    acl = [f"acl cdn src {network}" for network in networks]
    return Setup(
        web,
        balancer={"trusted_proxies": networks},
        nginx=Nginx(f"{nginx} real_ip_header X-Forwarded-For; real_ip_recursive on;"),
        haproxy=HAProxy([*acl, "http-request set-src hdr_ip(x-forwarded-for) if cdn"]),
        caddy=Caddy(reverse_proxy={"trusted_proxies": networks}),
    )


def _cdn_with_own_field(web: Sequence[str]) -> Setup:
    nginx = " ".join(f"set_real_ip_from {network};" for network in CDN_NETWORKS)
    set_source = "http-request set-src hdr_ip(cf-connecting-ip) if cdn"
    return Setup(
        web,
        balancer={"trusted_proxies": CDN_NETWORKS, "real_ip_header": "CF-Connecting-IP"},
        nginx=Nginx(f"{nginx} real_ip_header CF-Connecting-IP;"),
        haproxy=HAProxy([f"acl cdn src {' '.join(CDN_NETWORKS)}", set_source]),
        caddy=None,
    )


def _least_connections(servers: Sequence[str]) -> Setup:
    return Setup(
        servers,
        pool={"health": "none", "algorithm": "least_connections"},
        nginx=Nginx(upstream="least_conn;"),
        haproxy=HAProxy(backend=["balance leastconn"]),
        caddy=Caddy(
            reverse_proxy={"load_balancing": {"selection_policy": {"policy": "least_conn"}}}
        ),
    )


def _hash(servers: Sequence[str]) -> Setup:
    policy = {"policy": "header", "field": "X-Key"}
    return Setup(
        servers,
        pool={"health": "none", "algorithm": {"consistent_hash": {"key": "header:X-Key"}}},
        nginx=Nginx(upstream="hash $http_x_key consistent;"),
        haproxy=HAProxy(backend=["balance hdr(x-key)", "hash-type consistent"]),
        caddy=Caddy(reverse_proxy={"load_balancing": {"selection_policy": policy}}),
    )
