"""Starts gslb, nginx and HAProxy before the same servers, by the configurations in this folder."""

from __future__ import annotations

import contextlib
import os
import re
import sys
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from http import HTTPStatus
from pathlib import Path

from gslb.tools.demo.clients import NoAnswer, get
from tests.lab.bench.machine import (
    LOAD_CORE,
    SERVER_CORE,
    NotMeasuredError,
    Processes,
    accepts,
    free_port,
    settle,
    wait_for,
)

HERE = Path(__file__).parent
PROGRAM = "GSLB_COMPARED"  # in the environment: another program than the `gslb` of this checkout
START_MAX_S = 120.0  # its tests run on busy machines, too
ALGORITHMS = {  # gslb's name -> that of nginx and HAProxy; round robin is nginx's default
    "round_robin": ("", "roundrobin"),
    "least_connections": ("least_conn;", "leastconn"),
}


@dataclass(frozen=True, slots=True)
class BalancedServer:
    """A server in a configuration."""

    port: int
    weight: int = 1
    # if it has a limit, requests wait in a queue, and two workers have them
    max_connections: int = 0


@dataclass(frozen=True, slots=True)
class Protocols:
    """Who speaks HTTP/2 with the balancer, without TLS and with prior knowledge."""

    http2_clients: bool = False
    http2_servers: bool = False


def _cores(servers: Sequence[BalancedServer]) -> tuple[int, int | str]:
    """The number of workers, and their cores."""
    return (2, f"{SERVER_CORE},{LOAD_CORE}") if servers[0].max_connections else (1, SERVER_CORE)


def _configuration(file: str, to: Path, **values: object) -> str:
    """Writes a file of this folder with the values in it."""
    to.write_text(
        re.sub(r"{{(\w+)}}", lambda match: str(values[match[1]]), (HERE / file).read_text())
    )
    return str(to)


def start_nginx(
    processes: Processes,
    folder: Path,
    servers: Sequence[BalancedServer],
    algorithm: str,
    protocols: Protocols,
) -> int:
    port = free_port()
    listed = "\n    ".join(
        f"server 127.0.0.1:{server.port} weight={server.weight};" for server in servers
    )
    values = {
        "folder": folder,
        "port": port,
        "servers": listed,
        "algorithm": ALGORITHMS[algorithm][0],
    }
    file = _configuration(
        "nginx.conf", folder / "nginx.conf", http2="http2" * protocols.http2_clients, **values
    )
    process = processes.start(
        "nginx", ["nginx", "-p", str(folder), "-e", f"{folder}/error.log", "-c", file]
    )
    _wait("nginx", processes, process.poll, lambda: accepts(port))
    return port


def start_haproxy(
    processes: Processes,
    folder: Path,
    servers: Sequence[BalancedServer],
    algorithm: str,
    protocols: Protocols,
) -> int:
    port = free_port()
    listed = "\n  ".join(
        f"server s{server.port} 127.0.0.1:{server.port} "
        f"weight {server.weight} maxconn {server.max_connections}"
        for server in servers
    )
    workers, cores = _cores(servers)
    values = {
        "port": port,
        "servers": listed,
        "algorithm": ALGORITHMS[algorithm][1],
        "workers": workers,
    }
    values |= {
        "clients": "proto h2" * protocols.http2_clients,
        "to_servers": "proto h2" * protocols.http2_servers,
    }
    process = processes.start(
        "haproxy",
        ["haproxy", "-db", "-f", _configuration("haproxy.cfg", folder / "c", **values)],
        cores,
    )
    _wait("HAProxy", processes, process.poll, lambda: accepts(port))
    return port


def start_gslb(
    processes: Processes,
    folder: Path,
    servers: Sequence[BalancedServer],
    algorithm: str,
    protocols: Protocols,
    *,
    health: bool = True,
) -> int:
    """With `health: false` no server is checked."""
    port = free_port()
    admin = free_port()
    listed = "\n        ".join(
        f"- {{id: web-{server.port}, host: 127.0.0.1, port: {server.port}, "
        f"weight: {server.weight}, "
        f"max_connections: {server.max_connections}}}"
        for server in servers
    )
    workers, cores = _cores(servers)
    values = {
        "port": port,
        "admin": admin,
        "servers": listed,
        "algorithm": algorithm,
        "workers": workers,
    }
    values["http2"] = str(protocols.http2_clients).lower()
    options = [] if health else ["health: none"]
    if protocols.http2_servers:
        options.append("http2: true")
    if servers[0].max_connections:
        options.append("queue: {size: 1000}")
    _configuration("gslb.yaml", folder / "gslb.yaml", folder=folder)
    _configuration(
        "eu-west.yaml", folder / "eu-west.yaml", options="\n      ".join(options), **values
    )
    gslb = os.environ.get(PROGRAM) or str(Path(sys.executable).with_name("gslb"))
    process = processes.start(
        "gslb", [gslb, "region", "--name", "eu-west", "--config", str(folder)], cores
    )
    _wait("gslb", processes, process.poll, lambda: _serves(port))
    settle(process.pid)  # control builds more after the first answer, on the same core
    return port


def _serves(port: int) -> bool:
    with contextlib.suppress(NoAnswer):
        return get(f"http://127.0.0.1:{port}/.well-known/gslb").status == HTTPStatus.OK
    return False


START = {"gslb": start_gslb, "nginx": start_nginx, "haproxy": start_haproxy}


def _wait(
    name: str, processes: Processes, ended: Callable[[], object], ready: Callable[[], bool]
) -> None:
    def ended_or_ready() -> bool:
        if ended() is not None:
            raise NotMeasuredError(f"{name} does not start: {processes.log_tail(name.lower())}")
        return ready()

    wait_for(name, ended_or_ready, START_MAX_S, interval_s=0.01)
