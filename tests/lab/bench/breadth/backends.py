"""The servers behind the proxies: nginx for files and fixed responses, Node.js for an application, and grpcio."""

import json
import random
import sys
from dataclasses import dataclass
from pathlib import Path

from tests.lab.bench.machine import LOAD_CORE, Processes, accepts, wait_for
from tests.lab.bench.proxy.scenarios import MIB, PADDING, Scenario
from tests.lab.bench.proxy.servers import Site, create_site, start_nginx
from tests.support.clusters.sandbox import free_port

FILES = {"100k": 100_000, "1m": MIB, "20m": 20 * MIB}
JSON_FILES = {"2k.json": 2000, "100k.json": 100_000}


@dataclass(frozen=True, slots=True)
class Backends:
    """The running servers. All but those of `many` listen at the site's address."""

    site: Site
    https: int
    http2: int
    node: int
    echo: int  # TCP
    grpc: int

    def at(self, *ports: int) -> list[str]:
        return [f"{self.site.address}:{port}" for port in ports]

    def many(self, count: int) -> list[str]:
        """The same nginx under `count` addresses."""
        return [f"127.1.{n // 250}.{n % 250 + 1}:{self.site.beta}" for n in range(count)]


def start_backends(processes: Processes, address: str) -> Backends:
    site = create_site(processes, Scenario("breadth", connections_max=4000), address)
    backends = Backends(site, *(free_port() for _ in range(5)))
    _write_files(processes.folder)
    _start_nginx(backends)
    here = Path(__file__).parent
    ports = str(backends.node), str(backends.echo)
    site.start("node", "node", here / "server.js", address, *ports, core=LOAD_CORE)
    [grpc] = backends.at(backends.grpc)
    site.start("grpc", sys.executable, "-P", here / "grpc_server.py", grpc, core=LOAD_CORE)
    ports_up = site.beta, backends.echo, backends.grpc
    wait_for("the backends", lambda: all(accepts(port, address) for port in ports_up), 60)
    return backends


def _write_files(folder: Path) -> None:
    rng = random.Random(1)
    for name, size in FILES.items():
        (folder / name).write_bytes(rng.randbytes(size))
    orders = [
        {"id": number, "customer": rng.randbytes(6).hex(), "total": rng.random(), "paid": True}
        for number in range(2000)
    ]
    for name, size in JSON_FILES.items():
        (folder / name).write_text(json.dumps(orders)[:size])


def _start_nginx(backends: Backends) -> None:
    site = backends.site
    small = f'return 200 "{PADDING}";'
    cookies = (f'add_header Set-Cookie "c{n}=$request_id; Path=/; HttpOnly";' for n in range(3))
    fields = (f'add_header X-Field-{n} "the value of field {n}";' for n in range(15))
    listen = " ".join(f"listen {address};" for address in backends.at(*site.servers))
    files = "|".join(FILES | JSON_FILES)
    http = f"""
        types {{ application/json json; }}
        large_client_header_buffers 4 32k;
        server {{
            {listen}
            listen {site.beta} backlog=4096;
            listen {site.address}:{backends.https} ssl;
            listen {site.address}:{backends.http2} http2;
            root {site.processes.folder};
            sendfile on;
            etag off;
            add_header ETag '"$request_id"';
            location / {{ {small} }}
            location ~ /({files})$ {{ try_files /$1 =404; }}
            location /cookies {{ {" ".join([*cookies, *fields])} {small} }}
            location /close {{ keepalive_timeout 0; {small} }}
            location /cached {{ return 304; }}
            location /moved {{ return 302 https://$host/new; }}
            location /private {{ add_header WWW-Authenticate Bearer always; return 401; }}
            location /missing {{ return 404; }}
            location /preflight {{
                add_header Access-Control-Allow-Origin $http_origin;
                add_header Access-Control-Allow-Headers $http_access_control_request_headers;
                return 204;
            }}
        }}"""
    start_nginx(site, "backends", http, LOAD_CORE)
