"""Compares the CPU time of this checkout with that of another one: `make bench BENCH="--against FOLDER"`.

The speed of a virtual machine changes by more than 3 % from one second to the next, so alternating runs can't show such
a difference. Here both versions run at the same time on the same core, each with its own load. Two processes of the
same code also differ by a percent or two, so both clusters are started several times, and take turns at being
started first. The median ratio counts.

Each version has half a core, so it gets half the connections of the row: the turns of its event loop then take as long
as with a whole core.
"""

from __future__ import annotations

import statistics
from collections import defaultdict
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

import dns_load
import load
import peers
from cluster import GSLB, SERVICE, Cluster
from comparison import Run, say
from machine import Processes, free_port
from table import Row

RATIO_MAX = 1.03
STARTS = 4
ROUNDS_PER_START = 3
SECONDS = 1  # of one run


def wrk(
    pids: Sequence[int],
    port: int,
    path: str = "/",
    *,
    connections: int = 32,
    head: Sequence[str] = (),
) -> Run:
    """A run of wrk against a port of this host."""
    url = f"http://127.0.0.1:{port}{path}"
    return partial(load.wrk, pids, url, SERVICE, SECONDS, connections=connections, head=head)


def loads(cluster: Cluster, folder: Path, certificate: Path, key: Path) -> dict[str, Run]:
    """Starts the nodes of a cluster, and returns its loads by the names of their rows."""
    region = cluster.regions()
    edge = cluster.edge()
    logged = cluster.other_region("logged", access_log={"file": str(folder / "access.log")})
    tls_port = free_port()
    tls = {"certificates": [{"certificate": str(certificate), "key": str(key)}]}
    http2 = cluster.other_region(
        "http2", more={"address": f"127.0.0.1:{tls_port}", "tls": tls, "http2": True}
    )
    h2load = partial(load.h2load, http2.pids, tls_port, SERVICE, SECONDS)
    (folder / "queries").write_text(f"{SERVICE} A\n")
    for kind in ("subnets", "resolvers"):
        dns_load.save(folder / kind, dns_load.packets(SERVICE, kind))
    resolvers = partial(load.resolvers, edge.pids, edge.dns)
    return {
        "DNS steered A, warm": partial(
            load.dnsperf, edge.pids, edge.dns, folder / "queries", SECONDS
        ),
        "DNS random ECS subnets": partial(resolvers, folder / "subnets", SECONDS),
        "DNS a mix as resolvers send it": partial(resolvers, folder / "resolvers", SECONDS),
        "HTTP proxy, small body": wrk(region.pids, region.http),
        "HTTP proxy, browser-like heads": wrk(region.pids, region.http, head=load.BROWSER_HEAD),
        "HTTP proxy, 1 MiB bodies": wrk(region.pids, region.http, "/1m", connections=8),
        "HTTP proxy, small body, 1,000 connections": partial(
            load.wrk,
            region.pids,
            f"http://127.0.0.1:{region.http}/",
            SERVICE,
            3 * SECONDS,
            connections=500,
        ),
        "HTTP proxy, small body, with access log": wrk(logged.pids, logged.http),
        "front door redirect": wrk(edge.pids, edge.http),
        "front door forwards, small body": wrk(
            edge.pids, edge.http, head=["Authorization: Bearer bench"]
        ),
        "HTTP/2 over TLS, small body, 1 stream a connection": partial(
            h2load, connections=32, streams=1
        ),
        "HTTP/2 over TLS, small body, 100 streams a connection": partial(
            h2load, connections=1, streams=100
        ),
        "TCP mode, small messages": wrk(region.pids, region.tcp),
        "TCP mode, 1 MiB": wrk(region.pids, region.tcp, "/1m", connections=8),
    }


def at_the_same_time(ours: Run, theirs: Run) -> Iterator[tuple[float, float]]:
    """Our CPU time per answer and theirs, in µs, for each round after one to warm up."""
    with ThreadPoolExecutor(2) as threads:
        for number in range(1 + ROUNDS_PER_START):
            order = (ours, theirs) if number % 2 else (theirs, ours)
            futures = {run: threads.submit(run) for run in order}
            pair = futures[ours].result().cpu_us, futures[theirs].result().cpu_us
            if number:
                yield pair


def paired_row(name: str, pairs: Sequence[tuple[float, float]]) -> Row:
    """A row whose ratio is the median of the ratios of all rounds."""
    ratios = [ours / theirs for ours, theirs in pairs]
    theirs_us = statistics.median(theirs for _, theirs in pairs)
    ours_us = theirs_us * statistics.median(ratios)
    return Row(
        name, "µs", ours_us, "other checkout", theirs_us, RATIO_MAX, details={"ratios": ratios}
    )


def rows(checkout: Path, folder: Path, only: str) -> Iterator[Row]:
    """A row for each load whose name contains `only`. `checkout` has the other version installed in its `.venv`."""
    programs = {"ours": GSLB, "theirs": str(checkout / ".venv/bin/gslb")}
    pairs: defaultdict[str, list[tuple[float, float]]] = defaultdict(list)
    for start in range(STARTS):
        start_folder = folder / f"start-{start}"
        start_folder.mkdir()
        with Processes(start_folder) as processes:
            servers = peers.backends(processes)
            certificate, key = peers.certificate(processes, SERVICE)
            runs = {}
            for side, program in sorted(programs.items(), reverse=bool(start % 2)):
                cluster = Cluster(processes, start_folder / side, servers, program)
                runs[side] = loads(cluster, start_folder / side, certificate, key)
            for name in runs["ours"]:
                if any(text in name for text in only.split("|")):
                    say(f"{name}: start {start + 1} of {STARTS}")
                    pairs[name] += at_the_same_time(runs["ours"][name], runs["theirs"][name])
    for name, measured in pairs.items():
        yield paired_row(name, measured)
