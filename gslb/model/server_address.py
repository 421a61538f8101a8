"""The address of a server: a host and a port, or a Unix socket.

The host of a socket is `unix:` and its path, and its port is 0. Only the configuration files can
name one: the type `ServerHost` refuses it, and discovery yields only IP addresses.
"""

from functools import lru_cache
from ipaddress import ip_address

from gslb.model.listeners import UNIX
from gslb.model.units import host_port

HOSTS_MAX = 8192  # size of the cache of `is_host_local`


def unix_path(host: str) -> str | None:
    """Return the path of a Unix socket, or None for any other host."""
    return host.removeprefix(UNIX) if host.startswith(UNIX) else None


def network_host(host: str) -> str:
    """Return the host for TLS, for a Host header, and for other ports of the server's machine."""
    return "localhost" if unix_path(host) else host


@lru_cache(HOSTS_MAX)  # control asks this for all servers, and a worker for each that seems full
def is_host_local(host: str) -> bool:
    """Whether a server's `host` means another machine at each node: loopback or a Unix socket."""
    name = network_host(host)
    try:
        return ip_address(name).is_loopback
    except ValueError:
        return name.rstrip(".").rpartition(".")[2] == "localhost"


def server_address(host: str, port: int) -> str:
    """Format an address for the status and the log."""
    return host if unix_path(host) else host_port(host, port)
