"""Starts gslb, nginx, HAProxy and Caddy with one of the setups, each with one worker."""

import json
from collections.abc import Iterator
from typing import Any

from tests.lab.bench.breadth.setups import CDN_NETWORKS, Caddy, HAProxy, Nginx, Setup
from tests.lab.bench.comparison import Options
from tests.lab.bench.machine import LOAD_CORE, SERVER_CORE, accepts, wait_for
from tests.lab.bench.proxy.scenarios import HOST
from tests.lab.bench.proxy.servers import Site, start_frontdoor, start_nginx, start_region
from tests.support.clusters.sandbox import free_port


def start_proxies(site: Site, setup: Setup, options: Options) -> Iterator[tuple[str, int, int]]:
    """Yields the name, the process id and the port of each proxy that has the feature."""
    for name, program in options.builds.items():
        port = free_port()
        yield name, _gslb(site, setup, port, name, program), port
    for name, start, own in (
        ("nginx", _nginx, setup.nginx),
        ("HAProxy", _haproxy, setup.haproxy),
        ("Caddy", _caddy, setup.caddy),
    ):
        if own and name in options.peers:
            port = free_port()
            yield name, start(site, setup, port, own), port


def _gslb(site: Site, setup: Setup, port: int, name: str, program: str) -> int:
    listener: dict[str, Any] = {"address": f"{site.address}:{port}"}
    if setup.tls:
        files = {"certificate": str(site.certificate), "key": str(site.key)}
        listener |= {"tls": {"certificates": [files]}, "http2": True}
    if setup.proxy_protocol:
        listener["proxy_protocol"] = CDN_NETWORKS
    if setup.frontdoor:
        frontdoor = {"listen": [listener], "mode": setup.frontdoor}
        region_port = int(setup.servers[0].rpartition(":")[2])
        return start_frontdoor(site, name, [program], frontdoor, region_port)

    pool = {"servers": setup.servers} | setup.pool
    if setup.to_servers == "https":
        pool["tls"] = {"ca": str(site.certificate), "server_name": HOST}
    if setup.to_servers in ("http2", "grpc"):
        pool["http2"] = True
    pools = {"web": pool} | setup.balancer.get("pools", {})
    balancer = setup.balancer | {"listen": [listener], "pools": pools}
    url = f"{'https' if setup.tls else 'http'}://{listener['address']}"
    if setup.to_servers == "tcp":
        # A region's URL needs an HTTP listener.
        http = f"{site.address}:{free_port()}"
        listener.pop("http2", None)
        balancer["listen"] = [listener | {"tcp": "web"}, http]
        balancer["routes"] = [{"match": {}, "respond": {"status": 200}}]
        url = f"http://{http}"
    redis = [_start_redis(site, f"{name}-redis")] if setup.redis else []
    return start_region(site, name, [program], balancer, url, redis)


def _start_redis(site: Site, name: str) -> str:
    """Returns its URL. Its CPU time doesn't count."""
    port = free_port()
    options = "--bind", "127.0.0.1", "--port", str(port), "--save", ""
    site.start(name, "redis-server", *options, core=LOAD_CORE)
    wait_for("Redis", lambda: accepts(port))
    return f"redis://127.0.0.1:{port}/0"


def _nginx(site: Site, setup: Setup, port: int, own: Nginx) -> int:
    listen = f"{site.address}:{port} backlog=4096"
    listen += " ssl http2" * setup.tls + " proxy_protocol" * setup.proxy_protocol
    directive = "grpc_pass" if setup.to_servers == "grpc" else "proxy_pass"
    server = own.server or f"location / {{ {directive} {setup.to_servers}://web; }}"
    servers = " ".join(f"server {each};" for each in setup.servers)
    http = f"""
        upstream web {{ {own.upstream} {servers} keepalive 512; keepalive_requests 10000000; }}
        {own.http}
        map $http_upgrade $connection_upgrade {{ default upgrade; "" ""; }}
        large_client_header_buffers 4 32k;
        proxy_buffer_size 32k;
        proxy_buffers 8 32k;
        proxy_ssl_protocols TLSv1.3;
        proxy_ssl_verify on;
        proxy_ssl_name {HOST};
        proxy_ssl_trusted_certificate {site.certificate};
        proxy_set_header Connection $connection_upgrade;
        proxy_set_header Upgrade $http_upgrade;
        proxy_set_header Host $host;
        proxy_set_header X-Forwarded-For $proxy_add_x_forwarded_for;
        proxy_set_header X-Forwarded-Proto $scheme;
        proxy_set_header X-Request-Id $pid-$connection-$connection_requests;
        server {{ listen {listen}; {server} }}"""
    return start_nginx(site, "nginx", http, SERVER_CORE)


def _haproxy(site: Site, setup: Setup, port: int, own: HAProxy) -> int:
    bind = f"bind {site.address}:{port}" + " accept-proxy" * setup.proxy_protocol
    if setup.tls:
        bind += f" ssl crt {site.certificate} alpn h2,http/1.1"
    is_tcp = setup.to_servers == "tcp"
    forwarding = [
        "option forwardfor",
        "unique-id-format %pid-%rt",
        "unique-id-header X-Request-Id",
        "http-request set-header X-Forwarded-Proto %[ssl_fc,iif(https,http)]",
    ]
    protocol = {"https": f"ssl ca-file {site.certificate}", "http2": "proto h2", "grpc": "proto h2"}
    server = protocol.get(setup.to_servers, "")
    lines = [
        "global",
        "nbthread 1",
        f"maxconn {site.scenario.connections_max}",
        "defaults",
        *(["mode tcp"] if is_tcp else ["mode http", "http-reuse always"]),
        *(f"timeout {kind} 60s" for kind in ("connect", "client", "server")),
        "frontend site",
        bind,
        *([] if is_tcp else forwarding),
        *own.frontend,
        "default_backend web",
        "backend web",
        *own.backend,
        *(f"server s{n} {each} cookie s{n} {server}" for n, each in enumerate(setup.servers)),
        *own.sections,
    ]
    config = site.write("haproxy.cfg", "\n".join(lines) + "\n")
    return site.start("HAProxy", "haproxy", "-db", "-f", config)


def _caddy(site: Site, setup: Setup, port: int, own: Caddy) -> int:
    transport: dict[str, Any] = {"protocol": "http", "keep_alive": {"max_idle_conns_per_host": 512}}
    if setup.to_servers == "https":
        transport |= {"tls": {"root_ca_pem_files": [str(site.certificate)]}, "versions": ["1.1"]}
    if setup.to_servers in ("http2", "grpc"):
        transport["versions"] = ["h2c"]
    reverse_proxy = {
        "handler": "reverse_proxy",
        "upstreams": [{"dial": each} for each in setup.servers],
        "load_balancing": {"selection_policy": {"policy": "round_robin"}},
        "transport": transport,
    }
    server = {
        "listen": [f"{site.address}:{port}"],
        "protocols": ["h1", "h2"],
        "automatic_https": {"disable": True},
        "tls_connection_policies": [{"default_sni": HOST}] if setup.tls else None,
        "routes": [*own.routes, {"handle": [reverse_proxy | own.reverse_proxy]}],
    }
    files = {"certificate": str(site.certificate), "key": str(site.key)}
    apps = {"http": {"servers": {"site": server}}, "tls": {"certificates": {"load_files": [files]}}}
    config = site.write("caddy.json", json.dumps({"admin": {"disabled": True}, "apps": apps}))
    return site.start("Caddy", "caddy", "run", "--config", config)
