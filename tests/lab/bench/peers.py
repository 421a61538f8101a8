"""The name servers that gslb is compared with, each with one thread and the same answers as gslb."""

import os
from dataclasses import dataclass
from pathlib import Path

from tests.lab.bench.cluster import resolve
from tests.lab.bench.machine import (
    SERVER_CORE,
    Processes,
    accepts,
    tree,
    wait_for,
)
from tests.support.clusters.sandbox import free_port


@dataclass(frozen=True, slots=True)
class Peer:
    """A running server: its port and the processes that do its work."""

    name: str
    port: int
    pids: tuple[int, ...]


def _write(path: Path, text: str) -> Path:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)
    return path


def gdnsd(processes: Processes) -> Peer:
    """Geo-steered A and AAAA of www.example.com, one UDP thread."""
    folder, port = processes.folder / "gdnsd", free_port()
    for name in ("run", "state"):
        (folder / name).mkdir(parents=True)
    _write(
        folder / "config",
        f"""options => {{ listen => 127.0.0.1, dns_port => {port}, udp_threads => 1, tcp_threads => 1,
  run_dir = {folder}/run, state_dir = {folder}/state }}
plugins => {{ geoip => {{
  maps => {{ m => {{ datacenters => [eu, us, ap],
    nets => {{ "127.0.0.0/8" => [eu, us, ap], "10.0.0.0/8" => [ap, us, eu], "128.0.0.0/2" => [us, eu, ap] }} }} }}
  resources => {{ www => {{ map => m, service_types => up,
    dcmap => {{ eu => {{ addrs_v4 => 192.0.2.1, addrs_v6 => "2001:db8::1" }},
               us => {{ addrs_v4 => 192.0.2.2, addrs_v6 => "2001:db8::2" }},
               ap => {{ addrs_v4 => 192.0.2.3, addrs_v6 => "2001:db8::3" }} }} }} }} }} }}
""",
    )
    _write(
        folder / "zones/example.com",
        "@ SOA ns1 hostmaster 1 7200 1800 259200 900\n@ NS ns1\n@ NS ns2\nns1 A 127.0.0.1\nns2 A 127.0.0.2\n"
        "www 30 DYNA geoip!www\n",
    )
    process = processes.start("gdnsd", ["gdnsd", "-c", str(folder), "start"])
    wait_for(f"gdnsd ({processes.log_tail('gdnsd')})", lambda: accepts(port))
    return Peer("gdnsd", port, tuple(tree(process.pid)))


def knot(processes: Processes, database: Path, *, signs: bool) -> Peer:
    """www.example.com by the module geoip, located by our own database; one UDP thread.

    With `signs`, the module onlinesign signs each answer with ECDSA P-256.
    """
    name = "knot-signed" if signs else "knot"
    folder, port = processes.folder / name, free_port()
    views = "".join(
        f'  - geo: "{country}"\n    A: 192.0.2.{number}\n    AAAA: 2001:db8::{number}\n'
        for number, country in enumerate(("*", "US", "IN"), 1)
    )
    _write(folder / "views", f"www.example.com:\n{views}")
    module = f"""  edns-client-subnet: on
mod-geoip:
  - id: steered
    config-file: "{folder}/views"
    mode: geodb
    geodb-file: "{database}"
    geodb-key: country/iso_code
    ttl: 30"""
    modules = f"module: [mod-geoip/steered{', mod-onlinesign' if signs else ''}]"
    pid = _start_knot(processes, name, port, "", module, modules)
    return Peer("Knot, online signing" if signs else "Knot", port, (pid,))


def static_knot(processes: Processes, records: str, *, signs: bool) -> Peer:
    """A zone with `records`, and without steering. With `signs`, it is signed in advance, with NSEC."""
    port = free_port()
    signing = f"dnssec-signing: {'on' if signs else 'off'}"
    return Peer("Knot", port, (_start_knot(processes, "knot", port, records, "", signing),))


def _start_knot(
    processes: Processes, name: str, port: int, records: str, after_server: str, zone_option: str
) -> int:
    """`after_server` continues the configuration after the last key of `server`. Returns the process id."""
    folder = processes.folder / name
    _write(
        folder / "example.com.zone",
        "@ SOA ns1 hostmaster 1 7200 1800 259200 900\n@ NS ns1\nns1 A 127.0.0.1\n"
        f"www 30 A 192.0.2.1\nwww 30 AAAA 2001:db8::1\n{records}",  # www: for clients without a location
    )
    config = _write(
        folder / "knot.conf",
        f"""server:
  rundir: "{folder}"
  listen: 127.0.0.1@{port}
  udp-workers: 1
  tcp-workers: 1
  background-workers: 1
{after_server}
database:
  storage: "{folder}"
zone:
  - domain: example.com
    storage: "{folder}"
    {zone_option}
""",
    )
    process = processes.start(name, ["knotd", "-c", str(config)])
    wait_for(f"Knot ({processes.log_tail(name)})", lambda: resolve(port), 60)
    # Knot chooses the cores of its threads itself.
    for thread in Path(f"/proc/{process.pid}/task").iterdir():
        os.sched_setaffinity(int(thread.name), {SERVER_CORE})
    return process.pid
