"""Changes to the configuration, and questions to the nodes, that several simulated tests need."""

import asyncio
import contextlib
import json
import socket
import subprocess
from collections.abc import Callable
from typing import Any

import dns.message
import dns.rrset
import pytest

from gslb.balancer.primary_wait import RESTART_TIMEOUT_S
from gslb.control.cluster.sync.inbox import Inbox
from gslb.health.regions.probe_options import ACCEPTED_TIMEOUT_S
from gslb.tools.demo.clients import get, query_dns
from tests.simulation.cluster import Cluster, address, admin_url
from tests.simulation.network import DNS_PORT
from tests.simulation.processes import clock
from tests.simulation.programs import HTTP_PORT
from tests.simulation.topology import LOCATIONS
from tests.simulation.trace import CLIENT_SUBNETS, NEAREST
from tests.support.dns.signed_zones import texts

BERLIN = CLIENT_SUBNETS["berlin"]
NEW_YORK = CLIENT_SUBNETS["new-york"]
MUMBAI = "103.21.124.0/24"
FAILOVER_S = 3.0  # answers must leave a dead region within this time
SILENT_FAILOVER_S = 4.0  # the same if probes from 100 ms away have to time out
FROZEN_FAILOVER_S = FAILOVER_S + ACCEPTED_TIMEOUT_S  # the same if they are accepted first
SPREAD_S = 1.5  # a report or an override reaches the other nodes within this time
SERVER_DOWN_S = 3.5  # a server that refuses connections is down within this time
SERVERS_LOST_S = SERVER_DOWN_S + RESTART_TIMEOUT_S  # the same for the last servers of a pool
STARTUP_S = 10.0  # a node raises some alerts only after it has run for this time
RETURN_S = 5.0  # with the `rise` of `configure`, a region is up again within this time
_REAL_WAIT = subprocess.Popen.wait


# The configuration


def configure(cluster: Cluster, **service: Any) -> None:
    """Leave only the service NEAREST, with these settings, and let regions return sooner.

    The edges get a front door. A service with `steering` has `failback: immediate` by default.
    """
    if "steering" in service:
        service.setdefault("failback", "immediate")
    file = cluster.file("gslb.yaml")
    settings = file.get()
    settings["services"] = {NEAREST: {"regions": cluster.topology.regions, **service}}
    settings["probe"]["rise"] = 2
    settings["edge"]["frontdoor"] = {"listen": [f"0.0.0.0:{HTTP_PORT}"]}
    file.write(settings)


def alert_at_once(cluster: Cluster, *rules: str) -> None:
    cluster.file("gslb.yaml").update("alerts", rules={rule: {"for": "0s"} for rule in rules})


def share_cookie_key(cluster: Cluster) -> None:
    cluster.file("cookie.key").path.write_text("c" * 64)
    cluster.file("gslb.yaml").add("secrets", {"cookie": {"file": "cookie.key"}})


def use_other_balancer(cluster: Cluster, region: str, *targets: str, **settings: Any) -> None:
    """Make it a region without gslb. By default, its first server plays its load balancer."""
    targets = targets or (address(cluster.topology.servers_of(region)[0]),)
    latitude, longitude, _ = LOCATIONS[region]
    defaults = {
        "region": region,
        "location": {"latitude": latitude, "longitude": longitude},
        "targets": targets,
        "url": f"http://{targets[0]}",
        "check": {"type": "http", "path": "/health"},
    }
    cluster.file(f"{region}.yaml").write(defaults | settings)
    for name in cluster.topology.nodes_of(region):
        cluster.nodes.pop(name, None)
        cluster.programs.pop(name, None)


# Starting


def start(cluster: Cluster) -> None:
    """Start all programs, and wait until every node sees all regions up."""

    def is_ready(node: str) -> bool:
        cluster.raise_crashes()
        is_serving = node_status(cluster, node)["processes"][0]["ready"]
        return is_serving and set(region_states(cluster, node).values()) <= {"up"}

    cluster.start()
    for node in cluster.nodes:
        cluster.until(lambda node=node: is_ready(node), within_s=10, poll_s=1)


def start_without_edge(cluster: Cluster) -> None:
    """Start all programs except the edge, and wait until dublin serves requests."""
    cluster.start(*(name for name in cluster.programs if name not in cluster.topology.edges))
    wait_until_serving(cluster)


def waiting_for(cluster: Cluster, name: str = "edge-1") -> list[str] | None:
    """Return what `/readyz` of a node lists, or None if it doesn't respond yet."""
    try:
        with cluster.on(name) as node:
            response = get(f"{admin_url(node)}/readyz")
    except OSError:
        return None
    lacking: list[str] = json.loads(response.body)["waiting_for"]
    assert response.status == (503 if lacking else 200)
    return lacking


def wait_until_serving(cluster: Cluster) -> None:
    def is_serving() -> bool:
        cluster.raise_crashes()
        return cluster.get("dublin").status < 500

    cluster.until(is_serving, within_s=7)  # with a manual failback, a node first listens for 5 s


# Commands


def run_json(cluster: Cluster, *arguments: str, on: str = "edge-1") -> Any:
    result = cluster.gslb(*arguments, "--json", on=on)
    assert result.exit_code == 0, result.output
    return json.loads(result.stdout)


def hold_connection(cluster: Cluster, program: str, host: str, port: int) -> asyncio.Event:
    """Let a program connect to a host. The result is set when the other side has closed."""
    closed = asyncio.Event()

    async def hold() -> None:
        reader, writer = await asyncio.open_connection(address(host), port)
        with contextlib.closing(writer), contextlib.suppress(ConnectionResetError):
            await reader.read()
        closed.set()

    cluster.programs[program].process.start(hold())
    cluster.wait(1)
    return closed


def during_commands(work: Callable[[], object]) -> None:
    """Call `work` while gslb waits for a child process, which itself takes no virtual time."""

    def wait(process: subprocess.Popen[bytes], *_: object, **__: object) -> int:
        work()
        return _REAL_WAIT(process)

    subprocess.Popen.wait = wait


def node_report(cluster: Cluster, on: str = "edge-1") -> str:
    """Return the output of `gslb status --node`, which has the details of one node."""
    with cluster.on(on) as node:
        return cluster.output("status", "--node", admin_url(node), on=on)


def reload(cluster: Cluster, *options: str, on: str = "edge-1", exit_code: int = 0) -> str:
    """Copy the operator's configuration to one node, and reload it."""
    __tracebackhide__ = True
    cluster.deploy(on)
    return cluster.output("reload", *options, on=on, exit_code=exit_code)


def explain(cluster: Cluster, client: str, service: str = NEAREST) -> Any:
    return run_json(cluster, "explain", service, "--client", client)


# What clients get


def query(
    name: str = NEAREST, subnet: str = BERLIN, record_type: str = "A", edge: str = "edge-1"
) -> tuple[list[str], int, int]:
    """Return the addresses in an edge's answer, their TTL, and the scope of the client subnet."""
    return query_dns((address(edge), DNS_PORT), name, record_type, subnet)


def exchange_dns(message: dns.message.Message, edge: str = "edge-1") -> dns.message.Message:
    """Send any DNS message to an edge over UDP, and return the response."""
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
        sock.settimeout(5)
        sock.connect((address(edge), DNS_PORT))
        sock.send(message.to_wire())
        return dns.message.from_wire(sock.recv(65_535), message.keyring, message.mac)


def transfer(cluster: Cluster, edge: str = "edge-1") -> tuple[int, dict[str, str]] | None:
    """Return the serial, and the region of each name that has one address; None after an error."""
    rrsets: list[dns.rrset.RRset] = []
    with socket.socket() as sock:
        sock.settimeout(5)
        sock.connect((address(edge), DNS_PORT))
        sock.sendall(dns.message.make_query("example.com", "AXFR").to_wire(prepend_length=True))
        while len(texts(rrsets, "SOA")) < 2:
            size = int.from_bytes(sock.recv(2))
            response = dns.message.from_wire(sock.recv(size), one_rr_per_rrset=True)
            if response.rcode():
                return None
            rrsets += response.answer
    regions = {
        rrset.name.to_text(omit_final_dot=True): cluster.region_at(text)
        for rrset in rrsets
        for text in texts([rrset], "A")
    }
    return rrsets[0][0].serial, regions


def dns_region(
    cluster: Cluster, subnet: str = BERLIN, service: str = NEAREST, edge: str = "edge-1"
) -> str:
    [answer], _, _ = query(service, subnet, edge=edge)
    return cluster.region_at(answer)


def dns_regions(cluster: Cluster, subnet: str = BERLIN) -> list[str]:
    """Return the region that each edge answers with."""
    return [dns_region(cluster, subnet, edge=edge) for edge in cluster.topology.edges]


def redirect_region(cluster: Cluster, service: str = NEAREST) -> str:
    """Return the region to which the front door redirects."""
    reply = cluster.get("edge-1", host=service)
    assert reply.status == 302, reply
    return reply.headers["x-gslb-region"]


# What nodes know


def node_status(cluster: Cluster, on: str = "edge-1") -> Any:
    return cluster.api("/status", on=on)


def region_status(cluster: Cluster, region: str, on: str = "edge-1") -> Any:
    return node_status(cluster, on)["regions"][region]


def region_states(cluster: Cluster, on: str = "edge-1") -> dict[str, str]:
    return {name: region["state"] for name, region in node_status(cluster, on)["regions"].items()}


def withhold(monkeypatch: pytest.MonkeyPatch, node: str, name: str) -> None:
    """Act as a Redis that delivers a node's heartbeats, but no new version of one of its values."""
    receive = Inbox.receive_value

    def receive_others(inbox: Inbox, key: Any, data: bytes, now: float) -> None:
        if (key.node, key.name) != (node, name):
            receive(inbox, key, data, now)

    monkeypatch.setattr(Inbox, "receive_value", receive_others)


def skip_time(cluster: Cluster, duration_s: float) -> None:
    """Pause all running programs for a long time, which then costs no CPU time."""
    running = list(filter(cluster.is_running, cluster.programs))
    cluster.freeze(*running)
    cluster.wait(duration_s)
    cluster.thaw(*running)


def keeps(cluster: Cluster, condition: Callable[[], object], duration_s: float) -> None:
    """Let the cluster run for this long, and assert the condition every 250 ms."""
    for _ in range(round(4 * duration_s)):
        assert condition(), f"not at {clock.elapsed_s:.2f} s"
        cluster.wait(0.25)
