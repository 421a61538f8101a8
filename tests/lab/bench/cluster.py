"""The gslb of the DNS rows: an edge with one worker, and three regions that it sees as healthy."""

import contextlib
import http.client
import json
import subprocess
import sys
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import dns.exception
import dns.message
import dns.query
import dns.rdatatype

from gslb.common.packaged_data import geo_database
from tests.lab.bench.comparison import say
from tests.lab.bench.machine import (
    NotMeasuredError,
    Processes,
    settle,
    wait_for,
)
from tests.support.clusters.sandbox import free_port

SERVICE = "www.example.com"
GSLB = str(Path(sys.executable).with_name("gslb"))
RegionConfig = tuple[tuple[float, float], str, str]  # latitude and longitude, IPv4, IPv6
REGIONS: dict[str, RegionConfig] = {
    "eu-west": ((53.34, -6.26), "192.0.2.1", "2001:db8::1"),
    "us-east": ((39.04, -77.49), "192.0.2.2", "2001:db8::2"),
    "ap-south": ((19.08, 72.88), "192.0.2.3", "2001:db8::3"),
}
START_MAX_S = 60.0


@dataclass(frozen=True, slots=True)
class Edge:
    """A running edge: its first process, its workers and its ports."""

    pid: int
    pids: tuple[int, ...]
    port: int
    admin: int


def start_edge(
    processes: Processes,
    name: str,
    program: str = GSLB,
    services: Sequence[str] = (),
    dns_keys: Mapping[str, Any] | None = None,
    **zone: Any,
) -> Edge:
    """Starts an edge, and waits until it has built its tables.

    It gets more `services`, and more keys for `edge.dns` and for its zone.
    """
    folder = processes.folder / name
    folder.mkdir()
    port, admin = free_port(), free_port()
    files = _configuration(folder, port, admin, services, zone)
    files["gslb"]["edge"]["dns"] |= dns_keys or {}
    for file, content in files.items():
        (folder / f"{file}.yaml").write_text(json.dumps(content, indent=1))  # JSON is YAML 1.2
    if zone.get("dnssec"):
        command = [program, "dnssec", "init", "example.com", "--config", folder]
        subprocess.run(command, check=True, stdout=subprocess.DEVNULL)
    process = processes.start(name, [program, "edge", "--name", "edge-1", "--config", str(folder)])

    def is_ready() -> bool:
        if process.poll() is not None:
            raise NotMeasuredError(f"{name} ended: {processes.log_tail(name)}")
        return len(resolve(port) & {ipv4 for _, ipv4, _ in REGIONS.values()}) == 1

    wait_for(f"a right answer of {name}", is_ready, START_MAX_S)
    settle(process.pid)
    status = json.loads(fetch(f"http://127.0.0.1:{admin}/v1/status")[1])
    say(f"DNS loop of {name}: {status['dns_loop']} {status['dns_loop_reason']}")
    workers = tuple(each["pid"] for each in status["processes"] if each["role"] == "worker")
    return Edge(process.pid, workers, port, admin)


def _configuration(
    folder: Path, port: int, admin: int, services: Sequence[str], zone: dict[str, Any]
) -> dict[str, Any]:
    """The content of each file."""
    files: dict[str, Any] = {}
    files["gslb"] = {
        "cluster": "bench",
        "state": {"redis": [], "directory": str(folder / "state")},
        "geo": {"database": str(geo_database())},
        "edge": {
            "workers": 1,
            "dns": {"listen": [f"127.0.0.1:{port}"]},
            "frontdoor": {"listen": []},
            "admin": {"listen": f"127.0.0.1:{admin}"},
        },
        # With the host's resolver, the edge would ask the real servers of .com for a DS record.
        "probe": {"resolvers": [f"127.0.0.1:{free_port()}"]},
        "zones": {"example.com": {"nameservers": {"ns1": ["127.0.0.1"]}, **zone}},
        "services": {
            service: {"regions": list(REGIONS), "steering": ["nearest"]}
            for service in (SERVICE, *services)
        },
    }
    for name, ((latitude, longitude), ipv4, ipv6) in REGIONS.items():
        files[name] = {
            "region": name,
            "location": {"latitude": latitude, "longitude": longitude},
            "targets": [ipv4, ipv6],
            "url": f"http://{ipv4}:{admin}",  # any open port passes the check
            "check": {"type": "tcp", "address": "127.0.0.1"},
        }
    return files


def resolve(port: int) -> set[str]:
    """The addresses of the steered name; none while nobody answers."""
    query = dns.message.make_query(SERVICE, "A")
    with contextlib.suppress(OSError, dns.exception.DNSException):
        answer = dns.query.udp(query, "127.0.0.1", 0.05, port)
        return {record.to_text() for rrset in answer.answer for record in rrset}
    return set()


def is_signed(port: int) -> bool:
    """Whether the answer for the steered name has a signature."""
    query = dns.message.make_query(SERVICE, "A", want_dnssec=True)
    answer = dns.query.udp(query, "127.0.0.1", 5, port)
    return any(rrset.rdtype == dns.rdatatype.RRSIG for rrset in answer.answer)


def fetch(url: str, host: str = "", timeout_s: float = 2) -> tuple[int, bytes, str]:
    """(status, body, Location) of one GET that follows no redirect; status 0 while nobody answers."""
    parts = urlsplit(url)
    connection = http.client.HTTPConnection(parts.hostname or "", parts.port, timeout=timeout_s)
    with contextlib.suppress(OSError, http.client.HTTPException), contextlib.closing(connection):
        target = parts.path + (f"?{parts.query}" if parts.query else "")
        connection.request("GET", target, headers={"Host": host} if host else {})
        response = connection.getresponse()
        return response.status, response.read(), response.headers.get("Location", "")
    return 0, b"", ""
