"""The servers, and nginx in the topology of the gslb cluster: one process for each node."""

import contextlib
import json
import os
import resource
import sys
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

from tests.lab.interop.apps.application import DEBIAN_PYTHON
from tests.lab.interop.differential.scenario import Server
from tests.support.clusters.default_cluster import (
    EDGE,
    PRIMARY,
    SECONDARY,
    SERVICE,
    Listeners,
    Site,
    program,
    wait_for_port,
)
from tests.support.clusters.sandbox import free_port
from tests.support.proxy.reference_proxies import nginx_of

# It is configured for the load: sizes, connections, upgrades. Timeouts are its defaults.
_NGINX = """
  client_max_body_size 0;
  large_client_header_buffers 4 32k;
  proxy_buffer_size 64k; proxy_buffers 4 64k; proxy_busy_buffers_size 128k;
  keepalive_requests 1000000;
  ssl_certificate {certificate}; ssl_certificate_key {key}; ssl_protocols TLSv1.2 TLSv1.3;
  proxy_ssl_protocols TLSv1.3; proxy_ssl_verify on; proxy_ssl_trusted_certificate {authority}; proxy_ssl_name {name};
  proxy_http_version 1.1;
  map $http_upgrade $connection_upgrade {{ default upgrade; "" ""; }}
  proxy_set_header Host $host;
  proxy_set_header Upgrade $http_upgrade;
  proxy_set_header Connection $connection_upgrade;
  upstream next {{ {servers} keepalive 1000; }}
  server {{
    listen {node.host}:{node.http} backlog=4096;
    listen {node.host}:{node.h2c} backlog=4096 http2;
    listen {node.host}:{node.https} backlog=4096 http2 ssl;
    location / {{ proxy_pass {scheme}://next; }}
    location /events/ {{ proxy_pass {scheme}://next; proxy_buffering off; }}
    location /duplex/ {{ grpc_pass {http2_scheme}://next; }}  # for any content type
  }}
"""


def checked_pool(site: Site, ports: Sequence[int], *, http2: bool = False) -> dict[str, object]:
    """gslb's pool of these servers. The load saturates them, also that through nginx, so their checks are patient."""
    if http2:  # a check of the type http speaks HTTP/1.1
        return site.pool(ports, http2=True, health={"type": "tcp", "timeout": "30s"})
    return site.pool(ports, health={"type": "http", "path": "/health", "timeout": "30s"})


@contextlib.contextmanager
def running_servers(site: Site, count: int, server: Server = Server.HTTP1) -> Iterator[list[int]]:
    """Yields their ports."""
    ports = [free_port() for _ in range(count)]
    folder = site.new_folder("servers")
    with contextlib.ExitStack() as stack:
        for port in ports:
            command = [
                sys.executable,
                "-m",
                f"tests.lab.interop.differential.{server}",
                site.server_host,
                str(port),
            ]
            stack.enter_context(program(command, folder / f"{port}.log"))
        for port in ports:
            wait_for_port(site.server_host, port)
        yield ports


@dataclass(frozen=True)
class Gunicorn:
    port: int
    starts_file: Path

    def take_starts(self) -> list[tuple[int, float]]:
        """The key of each request that has got a worker since the last call, and when it did."""
        lines = self.starts_file.read_text().splitlines()
        self.starts_file.write_text("")
        return [tuple(json.loads(line)) for line in lines]


@contextlib.contextmanager
def running_gunicorn(site: Site) -> Iterator[Gunicorn]:
    """Django on two sync workers, with gunicorn's default settings."""
    port = free_port()
    command = [DEBIAN_PYTHON, "-B", "-m", "gunicorn", "tests.lab.interop.differential.django_site"]
    command += ["--preload", "--workers=2", f"--bind={site.server_host}:{port}"]
    folder = site.new_folder("gunicorn")
    starts_file = folder / "starts"
    starts_file.touch()
    with program(command, folder / "log", env=os.environ | {"STARTS_FILE": str(starts_file)}):
        wait_for_port(site.server_host, port)
        yield Gunicorn(port, starts_file)


@contextlib.contextmanager
def running_nginx(site: Site, server_ports: Sequence[int]) -> Iterator[dict[str, Listeners]]:
    """PRIMARY has the servers; the two others forward to it with TLS. Yields the listeners of each node."""
    listeners = site.listeners()
    primary = "https", [f"{listeners[PRIMARY].host}:{listeners[PRIMARY].https}"]
    servers = "http", [f"{site.server_host}:{port}" for port in server_ports]
    connections = min(resource.getrlimit(resource.RLIMIT_NOFILE)[0], 65_536)
    with contextlib.ExitStack() as stack:
        for name, (scheme, upstreams) in {
            PRIMARY: servers,
            SECONDARY: primary,
            EDGE: primary,
        }.items():
            folder = site.new_folder(f"nginx-{name}")
            node = listeners[name]
            http = _NGINX.format(
                node=node,
                scheme=scheme,
                http2_scheme=scheme.replace("http", "grpc"),
                servers=" ".join(f"server {upstream} max_fails=0;" for upstream in upstreams),
                certificate=site.issued.certificate,
                key=site.issued.key,
                authority=site.authority.file,
                name=SERVICE,
            )
            stack.enter_context(program(nginx_of(folder, http, connections), folder / "log"))
            wait_for_port(node.host, node.https)
        yield listeners
