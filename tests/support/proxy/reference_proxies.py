"""Runs nginx, HAProxy, Traefik and Apache: tests compare gslb with them, or use them as servers."""

import contextlib
import os
import socket
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

from tests.support.clusters.sandbox import free_port

START_S = 60.0  # a busy machine
WAIT = "400ms"  # how long they wait for the rest of a message


def nginx_of(folder: Path, http: str, connections: int = 4096) -> list[str]:
    temporary = "".join(
        f"{kind}_temp_path {folder}/{kind}; "
        for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")
    )
    user = "user root;" if os.geteuid() == 0 else ""
    (folder / "nginx.conf").write_text(
        f"""daemon off; master_process off; pid {folder}/pid; error_log {folder}/error.log; {user}
events {{ worker_connections {connections}; }}
http {{ access_log off; {temporary} {http} }}
"""
    )
    return ["nginx", "-p", str(folder), "-e", f"{folder}/error.log", "-c", f"{folder}/nginx.conf"]


def _nginx(folder: Path, host: str, port: int, backend: int) -> list[str]:
    return nginx_of(
        folder,
        f"""client_header_timeout {WAIT}; client_body_timeout {WAIT}; proxy_read_timeout {WAIT}; keepalive_timeout 5s;
  server {{ listen {host}:{port};
    location / {{ proxy_pass http://127.0.0.1:{backend}; proxy_http_version 1.1; proxy_request_buffering off;
      proxy_buffering off; proxy_set_header Host $http_host; proxy_set_header Connection ""; }} }}""",
    )


def _haproxy(folder: Path, host: str, port: int, backend: int) -> list[str]:
    (folder / "haproxy.cfg").write_text(
        f"""global
  nbthread 1
defaults
  mode http
  timeout connect 2s
  timeout client {WAIT}
  timeout http-request {WAIT}
  timeout server {WAIT}
  retries 0
frontend f
  bind {host}:{port}
  default_backend b
backend b
  http-reuse never
  server s 127.0.0.1:{backend}
"""
    )
    return ["haproxy", "-db", "-f", f"{folder}/haproxy.cfg"]


REFERENCE_PROXIES = {"nginx": _nginx, "haproxy": _haproxy}


@contextlib.contextmanager
def reference_proxy(
    name: str, folder: Path, backend: int, host: str = "127.0.0.1", port: int = 0
) -> Iterator[int]:
    """Runs nginx or HAProxy before the backend's port; yields its own port."""
    folder.mkdir(exist_ok=True)
    port = port or free_port()
    with _running(name, folder, port, REFERENCE_PROXIES[name](folder, host, port, backend), host):
        yield port


@contextlib.contextmanager
def nginx_with(folder: Path, upstream: str) -> Iterator[int]:
    """Runs nginx as a proxy to its `upstream u {…}`; yields its port. It trusts X-Forwarded-For."""
    folder.mkdir()
    port = free_port()
    server = f"""{upstream} set_real_ip_from 127.0.0.1; real_ip_header X-Forwarded-For;
  server {{ listen 127.0.0.1:{port}; location / {{ proxy_pass http://u; proxy_set_header Host $http_host; }} }}"""
    with _running("nginx", folder, port, nginx_of(folder, server)):
        yield port


def nginx_at(
    folder: Path, servers: str, host: str, port: int
) -> contextlib.AbstractContextManager[None]:
    """Runs nginx with these `server` blocks, one of which listens on `host` and `port`."""
    return _running("nginx", folder, port, nginx_of(folder, servers), host)


def haproxy_at(
    folder: Path, config: str, host: str, port: int
) -> contextlib.AbstractContextManager[None]:
    """Runs HAProxy with this configuration, of which one frontend listens on `host` and `port`."""
    (folder / "haproxy.cfg").write_text(config)
    return _running(
        "haproxy", folder, port, ["haproxy", "-db", "-f", f"{folder}/haproxy.cfg"], host
    )


def apache_at(folder: Path, config: str, port: int) -> contextlib.AbstractContextManager[None]:
    """Runs Apache with mod_ssl, mod_http2 and these directives, which must listen on `port`."""
    modules = "".join(
        f"LoadModule {name}_module /usr/lib/apache2/modules/mod_{name}.so\n"
        for name in ("mpm_event", "authz_core", "ssl", "http2", "headers")
    )
    (folder / "apache.conf").write_text(
        f"{modules}ServerRoot {folder}\nDefaultRuntimeDir {folder}\nPidFile pid\nErrorLog error.log\n"
        f"ServerName localhost\nDocumentRoot {folder}\nUser nobody\nGroup nogroup\nStartServers 1\n{config}"
    )
    # NO_DETACH gives it a session of its own: when it stops, it signals its whole process group.
    command = ["apache2", "-D", "NO_DETACH", "-f", f"{folder}/apache.conf"]
    return _running("apache2", folder, port, command)


def traefik_at(folder: Path, config: str, port: int) -> contextlib.AbstractContextManager[None]:
    """Runs Traefik with this static configuration. It loads its routers a moment after it listens."""
    (folder / "traefik.yaml").write_text(config)
    command = ["traefik", "--configFile", f"{folder}/traefik.yaml"]
    return _running("traefik", folder, port, command)


@contextlib.contextmanager
def _running(
    name: str, folder: Path, port: int, command: list[str], host: str = "127.0.0.1"
) -> Iterator[None]:
    with (folder / "log").open("wb") as log:
        process = subprocess.Popen(command, stdout=log, stderr=log)
    try:
        deadline = time.monotonic() + START_S
        while True:
            with contextlib.suppress(OSError), socket.create_connection((host, port), 1):
                break
            assert process.poll() is None, (
                f"{name} does not start: {(folder / 'log').read_text()[-500:]}"
            )
            assert time.monotonic() < deadline, f"{name} does not listen"
            time.sleep(0.02)
        yield
    finally:
        process.terminate()
        try:
            process.wait(5)
        except subprocess.TimeoutExpired:
            process.kill()
            process.wait()
