"""How a TCP connection has ended, and its line in the access log."""

from enum import StrEnum

from gslb.balancer.proxy.servers.pool import ProxyPool
from gslb.http.access_lines import TcpDetails
from gslb.http.client_address import parse_address


class Ending(StrEnum):
    """The `reason` in the access log, like the termination state of HAProxy."""

    CLIENT_CLOSED = "client_closed"
    SERVER_CLOSED = "server_closed"
    CLIENT_RESET = "client_reset"
    SERVER_RESET = "server_reset"
    TUNNEL_TIMEOUT = "tunnel_timeout"
    CLOSE_ON_DOWN = "close_on_down"
    SINGLE_ACTIVE = "single_active"
    DRAIN = "drain"
    SHUTDOWN = "shutdown"
    DENIED = "denied"
    INTERNAL_ERROR = "internal_error"
    CONNECT_FAILED = "connect_failed"
    NO_SERVER = "no_server"
    CONNECTION_LIMIT = "connection_limit"


# As in the stream module of nginx, the status is 200 unless the proxy has refused or failed.
_ERROR_STATUS = {
    Ending.DENIED: b"403",
    Ending.INTERNAL_ERROR: b"500",
    Ending.CONNECT_FAILED: b"502",
    Ending.NO_SERVER: b"503",
    Ending.CONNECTION_LIMIT: b"503",
}
_BY_A_PEER = frozenset(
    {Ending.CLIENT_CLOSED, Ending.SERVER_CLOSED, Ending.CLIENT_RESET, Ending.SERVER_RESET}
)


def log_connection(
    pool: ProxyPool,
    source: str,
    ending: Ending,
    *,
    server_id: str = "",
    tries: int = 0,
    sent_bytes: int = 0,
    received_bytes: int = 0,
    seconds: float = 0.0,
) -> None:
    """Write a connection to the access log. Those that gslb has ended are not sampled."""
    runtime = pool.runtime
    log = runtime.access_log
    if log is None or (ending in _BY_A_PEER and runtime.random() >= log.share):
        return

    record = (
        runtime.wall_clock(),
        TcpDetails(ending, tries, received_bytes),
        str(parse_address(source) or "").encode(),
        b"TCP",
        "",
        b"",
        _ERROR_STATUS.get(ending, b"200"),
        sent_bytes,
        seconds,
        pool.name,
        server_id,
    )
    log.add(record)
