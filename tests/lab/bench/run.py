#!/usr/bin/env python3
"""Compares the CPU time of gslb with that of gdnsd, Knot, nginx and HAProxy: `make bench`.

The measured server runs on core 0, the load and the backends on core 1. A result is the CPU time per query or request
of the processes that do the work (the workers of gslb and nginx, all of gdnsd and HAProxy). The servers of a row are
measured alternately, three times each (DNS: nine times); the median counts. Every answer is checked: wrong answers make
the row "not measured". The exit code is 0 if everything could be measured; with `--strict` it is 1 if a limit is
missed.
"""

from __future__ import annotations

import argparse
import os
import shutil
import signal
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from http import HTTPStatus
from pathlib import Path

import against
import cores
import dns_answers
import floods
import health_checks
import load
import peers
import scale
import server_selection
import table
from cluster import REGIONS, SERVICE, Cluster, Node, fetch
from comparison import ROUNDS, Run, attempt, beside, cpu_us, say
from machine import (
    LOAD_CORE,
    SERVER_CORE,
    NotMeasuredError,
    Processes,
    free_port,
    interrupted,
    unshared_mib,
)
from peers import Peer
from table import Row

MANY_SERVERS = 10_000
PROGRAMS = ("taskset", "gdnsd", "knotd", "nginx", "haproxy", "dnsperf", "wrk", "h2load", "openssl")
GROUPS = (
    "dns",
    "floods",
    "http",
    "http2",
    "log",
    "many",
    "cores",
    "tcp",
    "pick",
    "checks",
    "start",
    "memory",
)

Proxies = tuple[Peer, Peer]  # nginx, HAProxy


@dataclass(frozen=True, slots=True)
class Options:
    """What the command line asked for."""

    groups: tuple[str, ...]
    seconds: int
    with_powerdns: bool


def small(options: Options, pids: Sequence[int], port: int, *head: str) -> Run:
    """Small bodies over HTTP."""
    return lambda: load.wrk(pids, f"http://127.0.0.1:{port}/", SERVICE, options.seconds, head=head)


# The groups


def http_rows(
    options: Options, region: Node, edge: Node, others: Proxies, redirect: Peer
) -> Iterator[Row]:
    """The proxy beside nginx and HAProxy, the front door beside nginx's `return 302` and the same proxies."""
    for port in (region.http, *(one.port for one in others)):
        if fetch(f"http://127.0.0.1:{port}/", SERVICE)[:2] != (HTTPStatus.OK, peers.BODY.encode()):
            raise NotMeasuredError(f"port {port} does not pass the backends' body on")

    def large(pids: tuple[int, ...], port: int) -> Run:
        return lambda: load.wrk(
            pids, f"http://127.0.0.1:{port}/1m", SERVICE, options.seconds, connections=16
        )

    for what, head, bar in (
        ("small body", (), 1.5),
        ("browser-like heads", load.BROWSER_HEAD, 1.8),
    ):
        theirs = {p.name: small(options, p.pids, p.port, *head) for p in others}
        yield from beside(
            f"HTTP proxy, {what}", small(options, region.pids, region.http, *head), theirs, bar
        )
    theirs = {p.name: large(p.pids, p.port) for p in others}
    bodies = beside("HTTP proxy, 1 MiB bodies", large(region.pids, region.http), theirs, None)
    yield from bodies
    yield throughput(bodies[0])
    status, _, location = fetch(f"http://127.0.0.1:{edge.http}/a?b=c", SERVICE)
    if status != HTTPStatus.FOUND or not location.endswith("/a?b=c"):
        raise NotMeasuredError(f"the front door answers {status} {location!r}")
    theirs = {"nginx 302": small(options, redirect.pids, redirect.port)}
    yield from beside("front door redirect", small(options, edge.pids, edge.http), theirs, 2.5)
    token = "Authorization: Bearer bench"  # such a request is forwarded
    theirs = {p.name: small(options, p.pids, p.port, token) for p in others}
    yield from beside(
        "front door forwards, small body", small(options, edge.pids, edge.http, token), theirs, None
    )


def http2_rows(
    options: Options, processes: Processes, cluster: Cluster, servers: Sequence[int]
) -> Iterator[Row]:
    """Small bodies over TLS and HTTP/2 beside nginx. Both speak HTTP/1.1 to the backends.

    It takes many short runs: with three long ones, the ratio changed by half with the machine's speed.
    """
    certificate, key = peers.certificate(processes, SERVICE)
    nginx, port = peers.nginx_http2(processes, servers, certificate, key), free_port()
    tls = {"certificates": [{"certificate": str(certificate), "key": str(key)}]}
    region = cluster.other_region(
        "http2", more={"address": f"127.0.0.1:{port}", "tls": tls, "http2": True}
    )

    def run(pids: Sequence[int], port: int, connections: int, streams: int) -> Run:
        return lambda: load.h2load(pids, port, SERVICE, 1, connections=connections, streams=streams)

    # At most 200 requests at a time: nginx keeps 256 connections to the backends, and more would cost it new ones.
    for what, connections, streams, bar in (("1 stream", 64, 1, 2.0), ("100 streams", 2, 100, 1.4)):
        ours, theirs = (
            run(region.pids, port, connections, streams),
            run(nginx.pids, nginx.port, connections, streams),
        )
        name = f"HTTP/2 over TLS, small body, {what} a connection"
        yield from beside(name, ours, {"nginx": theirs}, bar, rounds=5 * options.seconds)
    processes.stop(region.process)


def many_rows(options: Options, cluster: Cluster, region: Node, proxies: Proxies) -> Iterator[Row]:
    """A thousand connections; ten thousand idle ones; latency at half of what gslb can do; a second worker."""
    ports = {"gslb": region.http, **{p.name: p.port for p in proxies}}
    pids = {"gslb": region.pids, **{p.name: p.pids for p in proxies}}

    def crowd(name: str) -> Run:
        url = f"http://127.0.0.1:{ports[name]}/"
        return lambda: load.wrk(pids[name], url, SERVICE, options.seconds, connections=1000)

    what = "HTTP proxy, small body, 1,000 connections"
    yield from beside(what, crowd("gslb"), {p.name: crowd(p.name) for p in proxies}, 1.5)
    yield from idle_rows(region, proxies)
    yield from latency_rows(options, cluster, ports, crowd("gslb"))
    yield from worker_rows(options, cluster, region)


def idle_rows(region: Node, proxies: Proxies) -> Iterator[Row]:
    """Memory of an idle connection."""
    what = f"memory of one of {scale.IDLE_CONNECTIONS:,} idle connections"

    def measure() -> Row:
        ours = scale.idle_kib("gslb", region.pids, region.http, SERVICE)
        theirs = {p.name: scale.idle_kib(p.name, p.pids, p.port, SERVICE) for p in proxies}
        others.extend((name, kib) for name, kib in list(theirs.items())[1:])
        name, kib = next(iter(theirs.items()))
        return Row(what, "KiB", ours, name, kib)

    others: list[tuple[str, float]] = []
    first = attempt(what, "KiB", measure)
    yield first
    for name, kib in others:
        yield Row(what, "KiB", first.ours, name, kib)


def latency_rows(
    options: Options, cluster: Cluster, ports: dict[str, int], full: Run
) -> Iterator[Row]:
    """What each proxy adds to the backends' own latency, at half of gslb's full load if it can be sent evenly."""
    try:
        rate = min(int(full().rate / 2), scale.RATE_MAX)
        direct = scale.latency(cluster.backend, SERVICE, rate, options.seconds)
        seen = {
            name: scale.latency(port, SERVICE, rate, options.seconds)
            for name, port in ports.items()
        }
    except (NotMeasuredError, subprocess.TimeoutExpired, OSError) as error:
        yield Row("HTTP proxy, latency at half load", "µs", error=str(error))
        return
    for part in ("p50", "p99"):
        base = getattr(direct, part)
        added = {name: getattr(one, part) - base for name, one in seen.items()}
        for peer in list(ports)[1:]:
            what = f"HTTP proxy, latency added at {rate:,}/s: {part}"
            yield Row(what, "µs", added["gslb"], peer, added[peer], details={"direct": [base]})


def worker_rows(options: Options, cluster: Cluster, region: Node) -> Iterator[Row]:
    """CPU time of a request with two workers, to that with one: what they share costs nothing if it is 1."""
    what = "HTTP proxy, small body: two workers to one"

    def measure() -> Row:
        wide = cluster.other_region("wide", core=f"{SERVER_CORE},{LOAD_CORE}", workers=2)
        cpu = cpu_us(
            {
                "one": small(options, region.pids, region.http),
                "two": small(options, wide.pids, wide.http),
            }
        )
        two, one = (statistics.median(cpu[name]) for name in ("two", "one"))
        return Row(what, "µs", two, "one", one, 1.15, details=cpu)

    yield attempt(what, "µs", measure)


def log_rows(
    options: Options, region: Node, logged: Node, proxy: Peer, logging_proxy: Peer
) -> Iterator[Row]:
    """What an access log adds to a request, as a share of it: a small difference, so it takes many short runs."""
    short = replace(options, seconds=1)
    what = "HTTP access log, added to a small request"

    def measure() -> Row:
        nodes = {"gslb": region, "gslb, log": logged}
        runs = {name: small(short, one.pids, one.http) for name, one in nodes.items()}
        runs |= {
            one: small(short, p.pids, p.port)
            for one, p in (("nginx", proxy), ("nginx, log", logging_proxy))
        }
        details = cpu_us(runs, 5 * ROUNDS)
        # disturbances only add
        cpu = {name: statistics.quantiles(each, n=4)[0] for name, each in details.items()}
        ours, theirs = ((cpu[f"{name}, log"] / cpu[name] - 1) * 100 for name in ("gslb", "nginx"))
        return Row(what, "%", ours, "nginx", theirs, 1.2, details=details)

    yield attempt(what, "%", measure)


def tcp_rows(options: Options, region: Node, haproxy: Peer) -> Iterator[Row]:
    """TCP mode beside HAProxy's: the same requests, passed on unread."""

    def run(pids: tuple[int, ...], port: int, path: str, connections: int) -> Run:
        url = f"http://127.0.0.1:{port}{path}"
        return lambda: load.wrk(pids, url, SERVICE, options.seconds, connections=connections)

    for what, path, connections in (("small messages", "/", 64), ("1 MiB", "/1m", 16)):
        theirs = {"HAProxy tcp": run(haproxy.pids, haproxy.tcp, path, connections)}
        yield from beside(
            f"TCP mode, {what}", run(region.pids, region.tcp, path, connections), theirs, None
        )


def throughput(bodies: Row) -> Row:
    """MiB a second from the same runs of 1 MiB bodies."""
    what = "HTTP proxy, 1 MiB bodies: throughput"
    if bodies.error:
        return Row(what, "MiB/s", error=bodies.error)
    ours, theirs = (
        statistics.median(bodies.details[f"{name} rate"]) for name in ("gslb", bodies.peer)
    )
    return Row(what, "MiB/s", ours, bodies.peer, theirs, 0.8, at_least=True)


def pick_rows() -> Iterator[Row]:
    """Every algorithm at 10, at 1,000 and at 10,000 servers."""
    for name in server_selection.algorithms():
        for count, bar in ((10, 2.0), (1_000, 4.0), (MANY_SERVERS, 4.0)):
            what = f"picking, {name}, {count:,} servers"

            def measure(
                name: str = name, count: int = count, bar: float = bar, what: str = what
            ) -> Row:
                cost = server_selection.slowest(name, count)
                return Row(
                    what,
                    "µs",
                    cost.pick_us,
                    bar=bar,
                    details={"with started and ended": [cost.request_us]},
                )

            yield attempt(what, "µs", measure)


def check_rows(options: Options) -> Iterator[Row]:
    """What the checks of many servers cost control."""
    what = f"{health_checks.CHECKS:,} health checks each {health_checks.INTERVAL_S:g} s: share of a core"

    def measure() -> Row:
        cpu_us, share = health_checks.measure(max(10.0, options.seconds))
        return Row(what, "", share, bar=0.6, details={"µs a check": [cpu_us]})

    yield attempt(what, "", measure)


def memory_rows(options: Options, cluster: Cluster) -> Iterator[Row]:
    """A region's worker with many servers configured, after some load."""
    what = f"memory of a worker, {MANY_SERVERS:,} servers: unshared"
    proportional: list[float] = []

    def measure() -> Row:
        node = cluster.large_region(MANY_SERVERS)
        load.wrk(node.pids, f"http://127.0.0.1:{node.http}/", SERVICE, options.seconds)
        uss, pss = unshared_mib(node.worker)
        proportional.append(pss)
        return Row(what, "MiB", uss, bar=90)

    yield attempt(what, "MiB", measure)
    for value in proportional:
        yield Row("the same, its share of what is shared counted", "MiB", value)


# The run


def start_rows(processes: Processes, cluster: Cluster) -> Iterator[Row]:
    """From the command to the edge's first right answer."""
    times = []
    for number in range(ROUNDS):
        say(f"start of the edge, {number + 1} of {ROUNDS}")
        process, took_s = cluster.edge_start()
        times.append(took_s)
        processes.stop(process)
    yield Row(
        "start to the first right answer",
        "s",
        statistics.median(times),
        bar=1.0,
        details={"s": times},
    )


def run(options: Options, processes: Processes) -> Iterator[Row]:
    """Every asked row."""
    if "pick" in options.groups:
        yield from guarded("pick", pick_rows())
    if "checks" in options.groups:
        yield from guarded("checks", check_rows(options))
    if "cores" in options.groups:
        yield from guarded("cores", cores.rows(processes.folder, options.seconds))
    if "floods" in options.groups:
        yield from guarded("floods", floods.rows(processes.folder, options.seconds))
    if set(options.groups) - {"pick", "checks", "cores", "floods"}:
        yield from cluster_rows(options, processes)


def cluster_rows(options: Options, processes: Processes) -> Iterator[Row]:
    """The asked rows that share one cluster."""
    servers = peers.backends(processes)
    say(f"gslb: {len(REGIONS)} regions")
    cluster = Cluster(processes, processes.folder / "gslb", servers)
    region = cluster.regions()
    if "start" in options.groups:
        yield from guarded("start", start_rows(processes, cluster))
    if {"dns", "http"} & set(options.groups):
        edge = cluster.edge()
    if "dns" in options.groups:
        yield from guarded(
            "dns", dns_answers.rows(processes, cluster, edge, with_powerdns=options.with_powerdns)
        )
    if {"http", "log", "many", "tcp"} & set(options.groups):
        proxy, redirect, logging_proxy = peers.nginx(processes, servers)
        proxies = proxy, peers.haproxy(processes, servers)
    if "http" in options.groups:
        yield from guarded("http", http_rows(options, region, edge, proxies, redirect))
    if "http2" in options.groups:
        yield from guarded("http2", http2_rows(options, processes, cluster, servers))
    if "log" in options.groups:
        logged = cluster.other_region(
            "logged", access_log={"file": str(processes.folder / "access.log")}
        )
        yield from guarded("log", log_rows(options, region, logged, proxy, logging_proxy))
    if "many" in options.groups:
        yield from guarded("many", many_rows(options, cluster, region, proxies))
    if "tcp" in options.groups:
        yield from guarded("tcp", tcp_rows(options, region, proxies[1]))
    if "memory" in options.groups:
        yield from guarded("memory", memory_rows(options, cluster))


def guarded(group: str, rows: Iterator[Row]) -> Iterator[Row]:
    """The rows of a group; what stops it is a row too, and stops no other group."""
    try:
        yield from rows
    except (NotMeasuredError, OSError) as error:
        yield Row(f"{group}: the rest", "", error=str(error))


def parsed() -> argparse.Namespace:
    """The command line."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    selection = parser.add_mutually_exclusive_group()  # `--against` has its own rows: see `--row`
    selection.add_argument(
        "--only", default=",".join(GROUPS), help="comma-separated of: %(default)s"
    )
    parser.add_argument("--seconds", type=int, default=3, help="of each run (%(default)s)")
    parser.add_argument(
        "--pdns",
        action="store_true",
        help="also PowerDNS Lua (needs pdns-server, pdns-backend-geoip)",
    )
    selection.add_argument(
        "--against", type=Path, metavar="FOLDER", help="compare with the gslb in another checkout"
    )
    parser.add_argument(
        "--row",
        default="",
        metavar="TEXT",
        help="with --against: only rows whose name has TEXT; several as A|B",
    )
    parser.add_argument("--json", action="store_true", help="print JSON with every run")
    parser.add_argument("--strict", action="store_true", help="exit 1 where a bar is missed")
    asked = parser.parse_args()
    asked.only = tuple(asked.only.split(","))
    if unknown := set(asked.only) - set(GROUPS):
        parser.error(f"unknown: {', '.join(sorted(unknown))}; known: {', '.join(GROUPS)}")
    return asked


def main() -> int:
    """Runs, prints, and returns the exit code."""
    asked = parsed()
    signal.signal(signal.SIGTERM, interrupted)
    os.environ["PATH"] += ":/usr/sbin:/sbin"
    needed = *PROGRAMS, *["pdns_server"] * asked.pdns
    if missing := [tool for tool in needed if shutil.which(tool) is None]:
        say(f"missing: {', '.join(missing)}; `make bench` installs all but pdns_server")
        return 2
    if os.cpu_count() == 1:
        say("one core: server and load share it, so the figures include each other's interference")
    scale.allow_descriptors()
    rows: list[Row] = []
    started = time.monotonic()
    options = Options(asked.only, asked.seconds, asked.pdns)
    with (
        tempfile.TemporaryDirectory(prefix="gslb-bench-") as name,
        Processes(Path(name)) as processes,
    ):
        Path(name).chmod(0o755)  # nginx's worker is another user
        try:
            if asked.against:
                rows.extend(against.rows(asked.against.resolve(), processes.folder, asked.row))
            else:
                rows.extend(run(options, processes))
        except (NotMeasuredError, OSError) as error:
            rows.append(Row("start", "", error=str(error)))
    sys.stdout.write((table.as_json(rows) if asked.json else table.as_text(rows)) + "\n")
    say(f"took {time.monotonic() - started:.0f} s")
    wanted = {"not measured", "missed"} if asked.strict else {"not measured"}
    return 1 if any(row.verdict in wanted for row in rows) else 0


if __name__ == "__main__":
    sys.exit(main())
