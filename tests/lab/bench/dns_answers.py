"""The CPU time of a DNS answer: beside gdnsd and Knot, with many names, and with signatures."""

from collections.abc import Iterator
from functools import partial

from gslb.common.packaged_data import geo_database
from tests.lab.bench import dns_load, load, peers
from tests.lab.bench.cluster import SERVICE, fetch, is_signed, start_edge
from tests.lab.bench.comparison import Options, Row, by_turns
from tests.lab.bench.machine import NotMeasuredError, Processes, wait_for

SECONDS = 0.7  # of a round
NAMES = 50_000


def steered_rows(processes: Processes, options: Options) -> Iterator[Row]:
    """Steered answers beside gdnsd and Knot."""
    folder = processes.folder
    (folder / "queries").write_text(f"{SERVICE} A\n")
    for kind in ("resolvers", "subnets"):
        dns_load.save(folder / kind, dns_load.packets(SERVICE, kind))
    servers = {name: start_edge(processes, name, each) for name, each in options.builds.items()}
    servers["gdnsd"] = peers.gdnsd(processes)
    servers["Knot"] = peers.knot(processes, geo_database(), signs=False)

    rows = {}
    for what, send, file in (
        ("identical queries", load.dnsperf, "queries"),
        ("a mix as resolvers send it", load.resolvers, "resolvers"),
        ("random client subnets", load.resolvers, "subnets"),
    ):
        rows[what] = {
            name: partial(send, server.pids, server.port, folder / file, SECONDS)
            for name, server in servers.items()
        }
    yield from by_turns(rows, options.rounds)


def zone_rows(processes: Processes, options: Options) -> Iterator[Row]:
    """A signed zone, and a large one."""
    yield from signed_rows(processes, options)
    yield from many_names_rows(processes, options)


def signed_rows(processes: Processes, options: Options) -> Iterator[Row]:
    """The same queries with the DO bit, to a signed zone, an unsigned one, and Knot."""
    queries = processes.folder / "queries"
    queries.write_text(f"{SERVICE} A\n")
    signed = start_edge(processes, "signed", dnssec=True)
    knot = peers.knot(processes, geo_database(), signs=True)
    wait_for("signatures", lambda: is_signed(signed.port) and is_signed(knot.port))

    servers = {"gslb": signed, "unsigned": start_edge(processes, "unsigned"), knot.name: knot}
    runs = {
        name: partial(load.dnsperf, server.pids, server.port, queries, SECONDS, "-D")
        for name, server in servers.items()
    }
    yield from by_turns({"a signed answer": runs}, options.rounds)
    # dnsperf takes a truncated answer, as the rate limit sends it, for a complete one.
    if (
        b"\ngslb_dns_truncated_total 0.0"
        not in fetch(f"http://127.0.0.1:{signed.admin}/metrics")[1]
    ):
        raise NotMeasuredError("signed answers were truncated")


def many_names_rows(processes: Processes, options: Options) -> Iterator[Row]:
    """Many names in turn beside a single one, after each has been asked for once."""
    folder = processes.folder
    names = [f"host-{number}.example.com." for number in range(NAMES)]
    records = (f"{name} A 10.0.{n >> 8}.{n & 255}\n" for n, name in enumerate(names))
    (folder / "many.zone").write_text("$TTL 300\n" + "".join(records))
    (folder / "many").write_text("".join(f"{name} A\n" for name in names))
    (folder / "one").write_text(f"{names[0]} A\n")
    edge = start_edge(processes, "many-names", file=str(folder / "many.zone"))

    ask = partial(load.dnsperf, edge.pids, edge.port)
    first = ask(folder / "many", 60, "-n", "1", in_flight=100)
    yield Row("the first query for a name", "µs", {"gslb": first})
    many, one = (partial(ask, folder / file, SECONDS) for file in ("many", "one"))
    runs = {"gslb": many, "one name": one}
    yield from by_turns({f"{NAMES:,} names in turn": runs}, options.rounds)
