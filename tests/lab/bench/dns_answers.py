"""The CPU time of a DNS answer: beside gdnsd and Knot, with many names, and with signatures."""

from __future__ import annotations

import json
from collections.abc import Iterator
from functools import partial

import dns_load
import load
import peers
from cluster import SERVICE, Cluster, Node, fetch, is_signed
from comparison import Run, beside, say
from machine import NotMeasuredError, Processes, wait_for
from table import Row

from gslb.common.packaged_data import geo_database

# Many short rounds, because the speed of a virtual machine changes within seconds.
ROUNDS = 9
SECONDS = 1
NAMES = 50_000


def rows(
    processes: Processes, cluster: Cluster, edge: Node, *, with_powerdns: bool
) -> Iterator[Row]:
    """All rows of the group `dns`."""
    status = json.loads(fetch(f"http://127.0.0.1:{edge.admin}/v1/status")[1])
    say(f"DNS loop: {status['dns_loop']} {status['dns_loop_reason']}")
    yield from steered_rows(processes, edge, with_powerdns=with_powerdns)
    yield from signed_rows(processes, cluster, edge)
    yield from many_names_rows(processes, cluster)


def steered_rows(processes: Processes, edge: Node, *, with_powerdns: bool) -> Iterator[Row]:
    """Steered answers beside gdnsd and Knot, and beside PowerDNS's Lua if asked for."""
    folder = processes.folder
    (folder / "queries").write_text(f"{SERVICE} A\n")
    for kind in ("resolvers", "subnets"):
        dns_load.save(folder / kind, dns_load.packets(SERVICE, kind))

    others = [peers.gdnsd(processes), peers.knot(processes, geo_database(), signs=False)]
    cases = [
        ("DNS steered A, warm", load.dnsperf, "queries", others, 1.25),
        ("DNS a mix as resolvers send it", load.resolvers, "resolvers", others, 1.4),
        ("DNS random ECS subnets", load.resolvers, "subnets", others, 1.6),
    ]
    if with_powerdns:
        powerdns = peers.powerdns(processes, geo_database())
        cases.append(("DNS steered A, warm", load.dnsperf, "queries", [powerdns], 1 / 20))

    for what, send, file, servers, bar in cases:
        ours = partial(send, edge.pids, edge.dns, folder / file, SECONDS)
        theirs = {
            peer.name: partial(send, peer.pids, peer.port, folder / file, SECONDS)
            for peer in servers
        }
        yield from beside(what, ours, theirs, bar, ROUNDS)


def signed_rows(processes: Processes, cluster: Cluster, unsigned: Node) -> Iterator[Row]:
    """The same queries with the DO bit, to a signed zone, an unsigned one, and Knot."""
    signed = cluster.other_edge("signed", dnssec=True)
    knot = peers.knot(processes, geo_database(), signs=True)
    wait_for("signatures", lambda: is_signed(signed.dns) and is_signed(knot.port))

    def run(pids: tuple[int, ...], port: int) -> Run:
        return partial(load.dnsperf, pids, port, processes.folder / "queries", SECONDS, "-D")

    ours = run(signed.pids, signed.dns)
    theirs = {"unsigned": run(unsigned.pids, unsigned.dns), knot.name: run(knot.pids, knot.port)}
    yield from beside("DNS steered A, signed", ours, theirs, 1.15, ROUNDS)
    # dnsperf takes a truncated answer, as the rate limit sends it, for a complete one.
    if (
        b"\ngslb_dns_truncated_total 0.0"
        not in fetch(f"http://127.0.0.1:{signed.admin}/metrics")[1]
    ):
        raise NotMeasuredError("signed answers were truncated")
    processes.stop(signed.process)


def many_names_rows(processes: Processes, cluster: Cluster) -> Iterator[Row]:
    """Many names in turn beside a single one, after each has been asked for once."""
    folder = processes.folder
    names = [f"host-{number}.example.com." for number in range(NAMES)]
    records = (f"{name} A 10.0.{n >> 8}.{n & 255}\n" for n, name in enumerate(names))
    (folder / "many.zone").write_text("$TTL 300\n" + "".join(records))
    (folder / "many").write_text("".join(f"{name} A\n" for name in names))
    (folder / "one").write_text(f"{names[0]} A\n")
    edge = cluster.other_edge("many-names", file=str(folder / "many.zone"))

    ask = partial(load.dnsperf, edge.pids, edge.dns)
    first = ask(folder / "many", 60, "-n", "1", in_flight=100)
    yield Row("DNS the first query for a name", "µs", first.cpu_us)
    many, one = (partial(ask, folder / file, SECONDS) for file in ("many", "one"))
    yield from beside(f"DNS {NAMES:,} names in turn", many, {"one name": one}, 1.5, ROUNDS)
    processes.stop(edge.process)
