"""The limits that apply without being configured, and the keys that raise them.

docs/reference/limits.md#built-in-limits describes them. common/limit_log.py reports when one is reached.
"""

from enum import Enum, unique

# Settings of the host, not of gslb's configuration.
OPEN_FILES = "LimitNOFILE"  # systemd's name for `ulimit -n`
LOCAL_PORT_RANGE = "net.ipv4.ip_local_port_range"
LISTEN_BACKLOG = "net.core.somaxconn"
SOCKET_OPTION_MEMORY = "net.core.optmem_max"
NO_KEY = "none"  # for a limit that only abuse reaches, or that adapts by itself


@unique
class BuiltinLimit(Enum):
    """A built-in limit.

    Attributes:
        effect: What happens when the limit is reached, as a sentence for the log.
        region_key: The configuration key that raises it in a region, or "" if regions don't have
            it.
        edge_key: The same for an edge.
    """

    OPEN_FILES = (
        "the worker has no free file descriptors: it closes idle and stalled connections",
        OPEN_FILES,
        OPEN_FILES,
    )
    LOCAL_PORTS = (
        "the host has no free port for another connection to a server",
        LOCAL_PORT_RANGE,
        LOCAL_PORT_RANGE,
    )
    CLIENT_CONNECTIONS = (
        (
            "a client has reached its connection limit: its idle ones are closed, or new "
            "ones are refused"
        ),
        "balancer.client_connections",
        "",
    )
    BUFFER_MEMORY = (
        "the worker is short of memory: it closes idle and stalled connections first",
        "balancer.buffers.memory",
        "edge.frontdoor.buffers.memory",
    )
    REQUEST_HEAD = (
        "the head of a request is too large, its target is too long, or it has too many fields",
        "balancer.buffers.head",
        "edge.frontdoor.buffers.head",
    )
    TLS_RECORDS = (
        "a peer sends too many TLS records without data, such as KeyUpdate: its connection is closed",
        NO_KEY,
        NO_KEY,
    )
    BUFFERED_BODY = (
        "a body is too large to be buffered: its rest is streamed at the pace of its client",
        "balancer.buffers.file",
        "",
    )
    BUFFER_DISK = (
        (
            "the worker or one client has too much in temporary files: bodies wait or are streamed, "
            "and stalled ones are closed"
        ),
        "balancer.buffers.disk",
        "",
    )
    TEMPORARY_FILE = (
        "the disk for temporary files is full, slow or failing: large bodies are streamed",
        "state.directory",
        "",
    )
    BUFFERED_STREAM = (
        "an upload that may be a stream is buffered: its server gets nothing before its end",
        "balancer.routes.buffer",
        "balancer.routes.buffer",
    )
    BODY_SIZE = (
        "the body of a request is too large",
        "balancer.max_body_size",
        "",
    )
    SERVER_SLOTS = (
        "a pool has too few free slots: requests wait or are refused, and stalled ones are closed",
        "balancer.pools.NAME.servers.max_connections",
        "",
    )
    TEMPORARY_LIMIT = (
        "servers whose checks time out have reached their temporary limit: requests wait or are refused",
        "balancer.pools.NAME.servers.max_connections",
        "",
    )
    STREAM_SLOTS = (
        "streams hold their share of a pool's slots: further ones are refused",
        "balancer.pools.NAME.stream_slots",
        "",
    )
    BLOCKING_STREAMS = (
        "the checks of a server time out while it has streams, which may occupy all its workers",
        "balancer.pools.NAME.stream_slots",
        "",
    )
    BLOCKING_DOWNLOADS = (
        (
            "the checks of a server time out while it sends downloads to a client that has used up "
            "its share of the disk: these are closed"
        ),
        "balancer.buffers.disk",
        "",
    )
    SERVER_BACKLOG = (
        (
            "the listen backlog of a server's Unix socket is full, so connections wait: raise it in "
            "the server, and check the host's limit"
        ),
        LISTEN_BACKLOG,
        "",
    )
    SNI_CONNECTIONS = (
        "a server has too many idle connections for different hosts: the oldest are closed",
        "balancer.pools.NAME.connections.idle",
        "",
    )
    QUEUE_SIZE = (
        "the queue of a pool is full: requests are refused",
        "balancer.pools.NAME.queue.size",
        "",
    )
    QUEUE_TIMEOUT = (
        "a request has waited too long for a server",
        "balancer.pools.NAME.queue.timeout",
        "",
    )
    PRIMARY_TIMEOUT = (
        "there is still no primary: requests no longer wait for one",
        "balancer.timeouts.primary",
        "",
    )
    CONFIGURED_LIMIT = (
        "a rate limit or a concurrency limit refuses requests",
        "balancer.limits.NAME",
        "",
    )
    RATE_LIMIT_KEYS = (
        "the rate limits have too many keys: the least recently used ones start anew",
        "balancer.limits.NAME.key",
        "",
    )
    PASSWORD_QUEUE = (
        (
            "too many passwords wait for their hash: those of the clients with the most attempts "
            "are refused"
        ),
        "balancer.workers",
        "",
    )
    RETRY_BUDGET = (
        "too many retries of a pool have failed: further requests are not retried",
        "balancer.pools.NAME.retries.budget",
        "",
    )
    REGION_RETRY_BUDGET = (
        "too many retries in other regions have failed or are pending: further ones are not sent",
        NO_KEY,
        "",
    )
    WORKER_CPU = (
        "requests or handshakes wait too long for the worker's CPU time: new ones are refused",
        "balancer.workers",
        "edge.workers",
    )
    FORWARD_RATE = (
        (
            "the worker forwards as many requests as it may: it redirects those that survive a "
            "redirect"
        ),
        "",
        "edge.frontdoor.max_rate",
    )
    REDIRECT_LOOP = (
        (
            "a server and the front door redirect a client to each other: set the service's mode "
            "to proxy"
        ),
        "services.NAME.frontdoor.mode",
        "",
    )
    CONNECT_TIMEOUT = (
        "a server did not accept a connection in time",
        "balancer.timeouts.connect",
        "edge.frontdoor.timeouts.connect",
    )
    FIRST_BYTE_TIMEOUT = (
        "a server did not begin its response in time",
        "balancer.timeouts.first_byte",
        "edge.frontdoor.timeouts.first_byte",
    )
    HEAD_TIMEOUT = (
        "a client did not complete the head of its request in time",
        "balancer.timeouts.head",
        "edge.frontdoor.timeouts.head",
    )
    IDLE_TIMEOUT = (
        "a request or a response was idle for too long",
        "balancer.timeouts.idle",
        "edge.frontdoor.timeouts.idle",
    )
    TUNNEL_TIMEOUT = (
        "a WebSocket or another tunnel was idle for too long",
        "balancer.timeouts.tunnel",
        "edge.frontdoor.timeouts.tunnel",
    )
    TOTAL_TIMEOUT = (
        "a request took too long in total",
        "balancer.timeouts.total",
        "edge.frontdoor.timeouts.total",
    )
    DNS_UDP_QUEUE = (
        (
            "more DNS queries come over UDP than can be answered: those without a cached answer "
            "get a truncated response, and retry over TCP"
        ),
        "",
        "edge.workers",
    )
    DNS_RESPONSE_RATE = (
        (
            "a network gets too many large DNS responses over UDP: further ones are truncated, and "
            "its resolvers retry over TCP"
        ),
        "",
        "edge.dns.rate_limit",
    )
    DNS_KNOWN_RESOLVERS = (
        "the kernel has no room for all known resolvers: the newest are not protected from floods",
        "",
        SOCKET_OPTION_MEMORY,
    )
    DNS_TCP_MEMORY = (
        (
            "DNS connections take too much memory: the client with the most idle or stalled ones "
            "loses its oldest"
        ),
        "",
        "edge.workers",
    )

    def __init__(self, effect: str, region_key: str, edge_key: str) -> None:
        self.effect = effect
        self.region_key = region_key
        self.edge_key = edge_key

    @property
    def label(self) -> str:
        """Its name in the log and in metrics."""
        return self.name.lower()

    def key(self, *, at_edge: bool) -> str:
        return self.edge_key if at_edge else self.region_key
