"""Starts gslb's edge and Knot with the same zone. Knot doesn't steer: its services are fixed records."""

from collections.abc import Iterator

from tests.lab.bench.cluster import is_signed, start_edge
from tests.lab.bench.comparison import Options
from tests.lab.bench.machine import Processes, wait_for
from tests.lab.bench.peers import static_knot

SETUPS = {"dns": False, "dnssec": True}  # whether the zone is signed
ONE_RESOLVER = {"rate_limit": "1GiB"}  # all queries come from one address
HOSTS = 5000
RECORDS = (
    "".join(f"host{n} 300 A 10.0.{n >> 8}.{n & 255}\n" for n in range(HOSTS))
    + "*.wild 300 A 192.0.2.7\nlab 300 NS ns.lab\nns.lab 300 A 192.0.2.8\n"
)


def start_name_servers(
    processes: Processes, options: Options, *, signs: bool
) -> Iterator[tuple[str, int, int]]:
    """Yields the name, the process id and the port of each."""
    file = processes.folder / "records.zone"
    file.write_text(RECORDS)
    for name, program in options.builds.items():
        edge = start_edge(
            processes,
            name,
            program,
            ["*.apps.example.com"],
            ONE_RESOLVER,
            file=str(file),
            dnssec=signs,
        )
        wait_for("signatures", lambda port=edge.port: is_signed(port) == signs, 60)
        yield name, edge.pid, edge.port
    knot = static_knot(processes, f"{RECORDS}*.apps 30 A 192.0.2.1\n", signs=signs)
    yield knot.name, knot.pids[0], knot.port
