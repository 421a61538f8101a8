"""The backends, and equivalent configurations of gslb, nginx, HAProxy and Caddy, each with one worker."""

import json
import secrets
import subprocess
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from tests.lab.bench.machine import LOAD_CORE, SERVER_CORE, Processes, accepts, wait_for
from tests.lab.bench.proxy.scenarios import (
    BURST,
    HOST,
    HSTS,
    PADDING,
    PREFIXES,
    RATE_PER_S,
    Scenario,
)
from tests.lab.bench.proxy.users import LARGE_BODY
from tests.support.clusters.sandbox import free_port

Command = Sequence[str | Path]
CIPHER = "TLS_AES_128_GCM_SHA256"  # Caddy's choice, which can't be configured
OPENSSL_CONF = f"""openssl_conf = main
[main]
ssl_conf = ssl
[ssl]
system_default = defaults
[defaults]
Ciphersuites = {CIPHER}
"""
NGINX_LOG_FIELDS = (
    "time_iso8601 connection remote_addr request_method host request_uri status bytes_sent "
    "request_time upstream_addr"
)


@dataclass(frozen=True, slots=True)
class Site:
    """What all proxies have in common. `servers` and `beta` are the ports of two pools at `address`."""

    processes: Processes
    scenario: Scenario
    address: str
    servers: tuple[int, ...]
    beta: int
    certificate: Path
    key: Path

    def write(self, name: str, text: str) -> Path:
        path = self.processes.folder / name
        path.parent.mkdir(exist_ok=True)
        path.touch(0o600)
        path.write_text(text)
        return path

    def start(self, name: str, *command: str | Path, core: int = SERVER_CORE) -> int:
        """Returns the process id."""
        folder = self.processes.folder
        environment = [
            f"OPENSSL_CONF={folder}/openssl.conf",
            f"XDG_DATA_HOME={folder}",  # Caddy writes there
            f"XDG_CONFIG_HOME={folder}",
        ]
        return self.processes.start(name, ["env", *environment, *map(str, command)], core).pid


@dataclass(frozen=True, slots=True)
class Proxy:
    """A proxy that has been started."""

    name: str
    pid: int
    port: int
    access_log: Path
    has_rate_limit: bool = True
    tcp_port: int = 0  # see `Scenario.keeps_idle`


def create_site(processes: Processes, scenario: Scenario, address: str) -> Site:
    """Chooses the ports of the backends, and writes the certificate."""
    folder = processes.folder
    ports = tuple(free_port() for _ in range(1 if scenario.frontdoor else 3))
    # HAProxy finds the key by this name.
    site = Site(
        processes,
        scenario,
        address,
        ports,
        free_port(),
        folder / "site.pem",
        folder / "site.pem.key",
    )
    command = f"openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 90 -subj /CN={HOST}".split()
    command += ["-addext", f"subjectAltName=DNS:{HOST},IP:{address}"]
    command += ["-out", str(site.certificate), "-keyout", str(site.key)]
    subprocess.run(command, check=True, capture_output=True)
    site.write("openssl.conf", OPENSSL_CONF)
    return site


def start_site(processes: Processes, scenario: Scenario, address: str) -> Site:
    """Starts the backends. A small body names its server and its target, and each response has its own ETag."""
    site = create_site(processes, scenario, address)
    folder = processes.folder
    (folder / "large").write_bytes(LARGE_BODY)

    tls = "ssl" if scenario.frontdoor else ""
    listen = " ".join(f"listen {address}:{port} {tls};" for port in (*site.servers, site.beta))
    inner_port = free_port()
    http = f"""
        upstream inner {{ server {address}:{inner_port}; keepalive 64; }}
        server {{
            listen {address}:{inner_port};
            return 200 "$http_x_port $request_uri {PADDING}";
        }}
        server {{
            {listen}
            root {folder};
            etag off;
            add_header ETag '"$request_id"';
            add_header Cache-Control "private, max-age=0";
            add_header Vary Accept-Encoding;
            location / {{ return 200 "$server_port $request_uri {PADDING}"; }}
            location ~ /large$ {{ try_files /large =404; }}
            # `return` would answer before the whole body has arrived.
            location ~ /upload$ {{
                if ($content_length != {len(LARGE_BODY)}) {{ return 400; }}
                proxy_pass http://inner;
                proxy_pass_request_body off;
                proxy_set_header Connection "";
                proxy_set_header Content-Length "";
                proxy_set_header X-Port $server_port;
            }}
        }}"""
    start_nginx(site, "backends", http, LOAD_CORE)
    wait_for("the backends", lambda: accepts(site.beta, address))
    return site


def start_nginx(site: Site, name: str, http: str, core: int) -> int:
    kinds = "client_body", "proxy", "fastcgi", "uwsgi", "scgi"
    temporary = " ".join(f"{kind}_temp_path {kind};" for kind in kinds)
    text = f"""
        daemon off;
        pid nginx.pid;
        events {{ worker_connections {site.scenario.connections_max}; }}
        http {{
            {temporary}
            access_log off;
            keepalive_requests 10000000;
            client_max_body_size 0;
            client_body_buffer_size 2m;  # no body goes to the disk
            proxy_max_temp_file_size 0;
            proxy_http_version 1.1;
            ssl_protocols TLSv1.3;
            ssl_certificate {site.certificate};
            ssl_certificate_key {site.key};
            {http}
        }}"""
    config = site.write(f"{name}/nginx.conf", text)
    return site.start(name, "nginx", "-p", config.parent, "-e", "stderr", "-c", config, core=core)


def gslb(site: Site, name: str, *command: str | Path) -> Proxy:
    """A region node, or an edge that forwards. It has no Redis."""
    port, tcp_port = free_port(), free_port()
    log = site.processes.folder / name / "access.log"
    tls = {"certificates": [{"certificate": str(site.certificate), "key": str(site.key)}]}
    listener = {"address": f"{site.address}:{port}", "tls": tls, "http2": True}
    if site.scenario.frontdoor:
        frontdoor = {"listen": [listener], "mode": "proxy"}
        pid = start_frontdoor(site, name, command, frontdoor, site.servers[0])
    else:
        balancer = _gslb_balancer(site, listener, log, tcp_port)
        pid = start_region(site, name, command, balancer, f"https://{site.address}:{port}")
    return Proxy(name, pid, port, log, tcp_port=tcp_port)


def start_frontdoor(
    site: Site, name: str, command: Command, frontdoor: dict[str, Any], region_port: int
) -> int:
    """Starts an edge with one region, which has HTTPS at `region_port`. Returns the process id."""
    region = {
        "targets": [site.address],
        "url": f"https://{site.address}:{region_port}",
        "check": {"type": "http", "path": "/"},
    }
    return _start_node(site, name, [*command, "edge", "--name", "edge-1"], region, frontdoor, [])


def start_region(
    site: Site,
    name: str,
    command: Command,
    balancer: dict[str, Any],
    url: str,
    redis: Sequence[str] = (),
) -> int:
    """Starts a region node with one worker. Returns the process id."""
    balancer = {"workers": 1, "admin": f"127.0.0.1:{free_port()}"} | balancer
    region = {"addresses": [site.address], "url": url, "balancer": balancer}
    node = [*command, "region", "--name", "eu"]
    return _start_node(site, name, node, region, {"listen": []}, redis)


def _start_node(
    site: Site,
    name: str,
    command: Command,
    region: dict[str, Any],
    frontdoor: dict[str, Any],
    redis: Sequence[str],
) -> int:
    folder = site.processes.folder / name
    keys = ("cookie", "cluster") if redis else ("cookie",)
    cluster = {
        "cluster": "bench",
        "state": {"redis": redis, "directory": str(folder / "state")},
        "probe": {"ca": str(site.certificate)},
        "secrets": {key: {"file": f"{key}.key"} for key in keys},
        "edge": {
            "workers": 1,
            "dns": {"listen": [f"127.0.0.1:{free_port()}"]},
            "admin": {"listen": f"127.0.0.1:{free_port()}"},
            "frontdoor": frontdoor,
        },
        "zones": {HOST: {"nameservers": {"ns1": [site.address]}}},
        "services": {HOST: {"regions": ["eu"], "steering": ["failover"]}},
    }
    if site.scenario.tracing:
        cluster["tracing"] = dict(site.scenario.tracing)
    region = {"region": "eu", "location": {"latitude": 53.3, "longitude": -6.3}} | region
    for key in keys:
        site.write(f"{name}/{key}.key", secrets.token_hex(32))
    site.write(f"{name}/gslb.yaml", json.dumps(cluster, indent=1))  # JSON is YAML 1.2
    site.write(f"{name}/eu.yaml", json.dumps(region, indent=1))
    return site.start(name, *command, "--config", folder)


def _gslb_balancer(
    site: Site, listener: dict[str, Any], log: Path, tcp_port: int
) -> dict[str, Any]:
    web = {
        "health": {"type": "http", "path": "/", "host": HOST},
        "servers": [{"host": site.address, "port": port} for port in site.servers],
    }
    balancer = {"listen": [listener]}
    if site.scenario.keeps_idle:
        return balancer | {
            "listen": [listener, {"address": f"{site.address}:{tcp_port}", "tcp": "raw"}],
            "pools": {"web": web, "raw": {"servers": web["servers"]}},
            "routes": [{"match": {}, "pool": "web"}],
            "timeouts": {"idle": "1h", "keepalive": "1h"},
        }
    if not site.scenario.full_stack:
        return balancer | {"pools": {"web": web}}

    beta = {"path": f"{PREFIXES[0]}*", "headers": {"X-Beta": {"present": True}}}
    limit = {"rate": f"{RATE_PER_S}/s", "burst": BURST, "key": "client_ip", "apply": "all"}
    return balancer | {
        "pools": {
            "web": web | {"sticky": {"by": "cookie"}, "algorithm": "least_connections"},
            "beta": {"servers": [{"host": site.address, "port": site.beta}]},
        },
        "routes": [
            {"match": beta, "pool": "beta"},
            *({"match": {"path": f"{prefix}*"}, "pool": "web"} for prefix in PREFIXES),
            {"match": {}, "pool": "web"},
        ],
        "limits": {"client": limit},
        "response_headers": {"set": {"Strict-Transport-Security": HSTS}},
        "access_log": {"file": str(log)},
    }


def nginx(site: Site) -> Proxy:
    """Debian's nginx has no active health checks and no sticky cookie. A `map` from a cookie stands in for that."""
    port = free_port()
    log = site.processes.folder / "nginx/access.log"

    def upstream(name: str, *ports: int, method: str = "") -> str:
        servers = " ".join(f"server {site.address}:{each};" for each in ports)
        return f"upstream {name} {{ {method} {servers} keepalive 128; keepalive_requests 10000000; }}\n"

    if site.scenario.full_stack:
        http = upstream("web", *site.servers, method="least_conn;") + upstream("beta", site.beta)
        http += "".join(upstream(f"s{each}", each) for each in site.servers)
        sessions = " ".join(f"{site.address}:{each} s{each};" for each in site.servers)
        log_format = json.dumps({field: f"${field}" for field in NGINX_LOG_FIELDS.split()})
        http += f"""
            map $cookie_srv $pool {{ default web; {sessions} }}
            map $pool $new_cookie {{ default ""; web srv=$upstream_addr; }}
            map $http_x_beta $beta_or_pool {{ default beta; "" $pool; }}
            add_header Set-Cookie $new_cookie;
            add_header Strict-Transport-Security {HSTS};
            limit_req_zone $binary_remote_addr zone=client:1m rate={RATE_PER_S}r/s;
            limit_req zone=client burst={BURST} nodelay;
            limit_req_status 429;
            log_format json escape=json '{log_format}';"""
        server = f"access_log {log} json buffer=64k flush=1s;\n"
        server += f"location {PREFIXES[0]} {{ proxy_pass http://$beta_or_pool; }}\n"
        for prefix in (*PREFIXES[1:], "/"):
            server += f"location {prefix} {{ proxy_pass http://$pool; }}\n"
    else:
        http = upstream("web", *site.servers)
        scheme = "https" if site.scenario.frontdoor else "http"
        server = f"location / {{ proxy_pass {scheme}://web; }}"
    http += f"""
        proxy_buffer_size 32k;
        proxy_buffers 8 32k;
        proxy_ssl_protocols TLSv1.3;
        proxy_set_header Connection "";
        proxy_set_header Host $host;
        proxy_set_header X-Forwarded-For $remote_addr;
        proxy_set_header X-Forwarded-Proto $scheme;
        proxy_set_header X-Request-Id $pid-$connection-$connection_requests;
        proxy_set_header Forwarded "for=$remote_addr;proto=$scheme;host=$host";
        server {{ listen {site.address}:{port} ssl http2; {server} }}"""
    return Proxy("nginx", start_nginx(site, "nginx", http, SERVER_CORE), port, log)


def haproxy(site: Site) -> Proxy:
    """HAProxy has every feature. It can't buffer its log, which goes to standard output."""
    port, tcp_port = free_port(), free_port()
    timeout = "1h" if site.scenario.keeps_idle else "60s"
    frontend = []
    backend = []
    if site.scenario.full_stack:
        frontend = [
            "log stdout format raw local0",
            "option httplog",
            f"stick-table type ip size 10k expire 1m store http_req_rate({BURST // RATE_PER_S}s)",
            "http-request track-sc0 src",
            f"http-request deny deny_status 429 if {{ sc_http_req_rate(0) gt {BURST} }}",
            f"http-response set-header Strict-Transport-Security {HSTS}",
            f"use_backend beta if {{ path_beg {PREFIXES[0]} }} {{ hdr(x-beta) -m found }}",
            *(f"use_backend web if {{ path_beg {prefix} }}" for prefix in PREFIXES),
        ]
        backend = ["balance leastconn", "cookie srv insert indirect nocache"]
    tls = f"ssl ca-file {site.certificate}" if site.scenario.frontdoor else ""
    for each in site.servers:
        backend.append(f"server s{each} {site.address}:{each} check cookie s{each} {tls}")
    frontend_lines = "\n".join(frontend)
    backend_lines = "\n".join(backend)
    text = f"""
        global
            nbthread 1
            maxconn {site.scenario.connections_max}
        defaults
            mode http
            timeout connect 5s
            timeout client {timeout}
            timeout server {timeout}
            http-reuse always
        frontend site
            bind {site.address}:{port} ssl crt {site.certificate} alpn h2,http/1.1
            option forwardfor
            unique-id-format %pid-%rt
            unique-id-header X-Request-Id
            http-request set-header X-Forwarded-Proto https
            http-request set-header Forwarded "for=%[src];proto=https;host=%[hdr(host)]"
            {frontend_lines}
            default_backend web
        backend beta
            server beta {site.address}:{site.beta}
        backend web
            option httpchk GET /
            {backend_lines}\n"""
    if site.scenario.keeps_idle:
        text += f"""
        listen raw
            mode tcp
            bind {site.address}:{tcp_port}
            server raw {site.address}:{site.servers[0]} check\n"""
    pid = site.start("HAProxy", "haproxy", "-db", "-f", site.write("haproxy.cfg", text))
    return Proxy("HAProxy", pid, port, site.processes.folder / "HAProxy.log", tcp_port=tcp_port)


def caddy(site: Site) -> Proxy:
    """Caddy has no rate limit without a plug-in, and gives a new session a random server."""
    port = free_port()
    web: dict[str, Any] = {
        "handler": "reverse_proxy",
        "upstreams": [{"dial": f"{site.address}:{each}"} for each in site.servers],
        "health_checks": {"active": {"uri": "/", "interval": "2s"}},
        "load_balancing": {"selection_policy": {"policy": "round_robin"}},
        "transport": {"protocol": "http", "keep_alive": {"max_idle_conns_per_host": 128}},
    }
    server: dict[str, Any] = {
        "listen": [f"{site.address}:{port}"],
        "protocols": ["h1", "h2"],
        "automatic_https": {"disable": True},
        "tls_connection_policies": [{}],
    }
    routes: list[dict[str, Any]] = []
    if site.scenario.frontdoor:
        web["transport"]["tls"] = {"root_ca_pem_files": [str(site.certificate)]}
    if site.scenario.full_stack:
        server["logs"] = {}
        web["load_balancing"] = {"selection_policy": {"policy": "cookie"}}
        web["headers"] = {"response": {"set": {"Strict-Transport-Security": [HSTS]}}}
        beta = web | {"upstreams": [{"dial": f"{site.address}:{site.beta}"}]}
        by_header = {"path": [f"{PREFIXES[0]}*"], "header": {"X-Beta": []}}
        routes.append({"match": [by_header], "handle": [beta]})
        # A `reverse_proxy` in each route would have its own connections and health checks.
        choose = {"handler": "vars", "pool": "web"}
        matches = [{"path": [f"{prefix}*"]} for prefix in PREFIXES]
        routes += [{"group": "pool", "match": [match], "handle": [choose]} for match in matches]
    server["routes"] = [*routes, {"handle": [web]}]
    files = {"certificate": str(site.certificate), "key": str(site.key)}
    apps = {"http": {"servers": {"site": server}}, "tls": {"certificates": {"load_files": [files]}}}
    config = site.write("caddy.json", json.dumps({"admin": {"disabled": True}, "apps": apps}))
    pid = site.start("Caddy", "caddy", "run", "--config", config)
    return Proxy("Caddy", pid, port, site.processes.folder / "Caddy.log", has_rate_limit=False)


PEERS = {"nginx": nginx, "HAProxy": haproxy, "Caddy": caddy}
