"""Refuses settings that have no effect on TCP, in TCP listeners and in pools that only they use.

The tables list every key of a listener and of a pool, and a test keeps them complete.
balancer/proxy/tcp/forwarder.py is the code that they describe.
"""

from collections.abc import Mapping

from gslb.config.files.yaml_reader import Document
from gslb.config.schema.plugins import KeyPath
from gslb.config.schema.pool import PoolSection
from gslb.config.schema.region import BalancerSection

# For each key: APPLIES, or what to do instead, or a table of the keys below it.
type Table = Mapping[str, str | Table | None]
APPLIES = None


def _apply(*keys: str) -> Table:
    return dict.fromkeys(keys, APPLIES)


_UNCHANGED = "the data is forwarded unchanged"
_NO_QUEUE = "connections don't wait for a full server, so raise its max_connections"
_ONLY_ATTEMPTS = "only failed connects are retried, at once, up to retries.attempts"
_ONLY_TUNNEL = "timeouts.tunnel closes idle connections"
_NEVER_EXCUSED = "with a role or panic: fail, a server that fails its checks is always down"

LISTENER: Table = {
    **_apply("address", "proxy_protocol", "mode", "tcp", "tls", "may_bypass"),
    "redirect_to_https": "redirect in a listener without tcp",
    "http2": f"{_UNCHANGED}, including HTTP/2",
    "name": "only routes use it, and tcp selects the pool",
}

POOL: Table = {
    **_apply("discover", "role", "close_on_down", "restart_timeout", "proxy_protocol"),
    **_apply("panic_threshold", "panic", "slow_start", "scaling", "single_active"),
    "algorithm": APPLIES,  # but see `_check_hash_key`
    "servers": _apply("id", "host", "port", "weight", "max_connections", "priority"),
    "health": {
        **_apply("interval", "timeout", "rise", "fall", "port", "tls", "initial"),
        "shed_load": "limit the load with the servers' max_connections",
    },
    "breaker": {
        **_apply("failures", "window", "error_rate", "max_open"),
        **_apply("open_for", "half_open_probes", "half_open_successes", "ramp"),
    },
    "retries": {
        "attempts": APPLIES,
        **dict.fromkeys(("on", "budget", "per_try", "backoff", "non_idempotent"), _ONLY_ATTEMPTS),
    },
    "timeouts": {
        **_apply("connect", "tunnel"),
        **dict.fromkeys(("first_byte", "slow", "idle", "total"), _ONLY_TUNNEL),
    },
    "queue": _NO_QUEUE,  # but see `_PRIMARY_POOL`
    "limits": "use the balancer's client_connections, or the servers' max_connections",
    "virtual_hosts": "the clients of a TCP listener can send any host",
    "sticky": "algorithm: ip_hash keeps a client on one server",
    "tls": "servers get TLS only from the clients of a listener without tls; checks use health.tls",
    "http2": f"{_UNCHANGED}, including HTTP/2",
    "max_body_size": _UNCHANGED,
    "auto_host_rewrite": _UNCHANGED,
    "buffer": _UNCHANGED,
    "stream_slots": "every connection counts towards its server's max_connections",
    "connections": f"each client has its own connection to a server, and {_ONLY_TUNNEL}",
}

# Connections that wait for a primary, or for the single active server, are in the queue.
_PRIMARY_POOL: Table = {
    **POOL,
    "queue": {"size": APPLIES, "timeout": "the balancer's timeouts.primary limits the wait"},
}


def check_tcp_settings(document: Document, balancer: BalancerSection) -> None:
    """Report the settings of a region that its TCP listeners would ignore."""
    for index, listener in enumerate(balancer.listen):
        if listener.pool:
            _check_keys(document, ("balancer", "listen", index), LISTENER)

    if document.any_invalid_in(("balancer", "routes")):
        return  # an invalid route may use any pool
    routed = {name for route in balancer.routes for _, name in route.pools_named()}
    forwarded = balancer.tcp_pools
    for name, pool in balancer.pools.items():
        path: KeyPath = ("balancer", "pools", name)
        if name in forwarded and name in routed:
            # It would seem to encrypt the TCP connections, too.
            _check_keys(document, path, {"tls": "give the TCP listener a pool of its own"})
        elif name in forwarded:
            waits = (pool.role or pool.single_active) and pool.queue
            _check_keys(document, path, _PRIMARY_POOL if waits else POOL)
            _check_hash_key(document, path, pool)
            if pool.role or pool.panic == "fail":
                _check_keys(document, path, {"restart_timeout": _NEVER_EXCUSED})
        if pool.single_active and (name in routed or name not in forwarded):
            message = "single_active is for pools that only TCP listeners use"
            remedy = "for HTTP, give each server another priority"
            document.add_at((*path, "single_active"), message, remedy)


def _check_keys(document: Document, path: KeyPath, table: Table) -> None:
    written = document.at(*path)
    if not isinstance(written, Mapping):
        return
    for key, value in written.items():
        entry = table.get(key)
        if isinstance(entry, str) and value is not None:
            document.add_at((*path, key), "this has no effect on TCP", f"remove it: {entry}")
        elif isinstance(entry, Mapping):
            _check_keys(document, (*path, key), entry)


def _check_hash_key(document: Document, path: KeyPath, pool: PoolSection) -> None:
    if pool.algorithm.key not in {None, "client_ip"}:
        message = f"a TCP connection has no {pool.algorithm.key} to hash"
        document.add_at((*path, "algorithm"), message, "write key: client_ip")
