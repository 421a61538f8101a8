"""Explains why a region of the included sample has no servers outside the demo."""

import shlex
import socket
from pathlib import Path

from gslb.config.load import load
from gslb.errors import ConfigError
from gslb.model.units import host_port
from gslb.tools.demo.cluster import backends_command

CLUSTER = "example"
HOST = "127.0.0.1"
CONNECT_TIMEOUT_S = 0.2


def missing_servers_note(directory: Path, region: str) -> str | None:
    """Say how to start servers for a region of the sample, unless one is running.

    People edit the sample into a real cluster, whose servers must not be replaced by ours. So there
    is no note once the cluster has another name, or the region has a server elsewhere.
    """
    try:
        config = load(directory, environment=None, geo_files=False)
    except ConfigError:
        return None  # the node reports it
    if config.cluster != CLUSTER or region not in config.balancers:
        return None

    pools = config.balancers[region].pools.values()
    servers = [server for pool in pools for server in pool.servers]
    ports = sorted({server.port for server in servers if server.port})
    if {server.host for server in servers} != {HOST} or any(map(_is_listening, ports)):
        return None

    command = backends_command(region, [host_port(HOST, port) for port in ports])
    return (
        f"gslb: the sample's servers aren't running, so {region} will answer 502.\n"
        "Start some in another terminal:\n"
        f"  {shlex.join(command)}\n"
        "The node logs alerts until they and the other regions run. "
        "To run the whole sample instead: make demo\n"
    )


def _is_listening(port: int) -> bool:
    with socket.socket() as probe:
        probe.settimeout(CONNECT_TIMEOUT_S)
        return probe.connect_ex((HOST, port)) == 0
