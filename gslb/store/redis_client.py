"""Creates the Redis client for a URL: a single server, a Sentinel group or a Redis Cluster.

docs/state.md#the-shared-store describes the URLs.
"""

from __future__ import annotations

import asyncio
import contextlib
import re
from collections.abc import Awaitable
from typing import Any, TypeVar, cast
from urllib.parse import parse_qsl, unquote, urlsplit

from redis.asyncio import Redis
from redis.asyncio.cluster import ClusterNode, RedisCluster
from redis.asyncio.retry import Retry
from redis.asyncio.sentinel import Sentinel
from redis.backoff import NoBackoff

from gslb.errors import StateError, StoreUnavailable

CONNECTIONS_MAX = 4
# The key of the index of session records, after the prefix (control/sessions/records.py).
SESSIONS = "session"
_SENTINEL = "redis+sentinel://"
_CLUSTER = "redis+cluster://"
_PORTS = {_SENTINEL: 26_379, _CLUSTER: 6_379}
_URL = re.compile(r"([\w+]+://)(?:[^@/?#]*@)?([^@?#]*)(?:\?.*)?", re.DOTALL)
_TLS = ("ssl_ca_certs", "ssl_certfile", "ssl_keyfile")
# Explanations by a part of Redis's error message. A Redis that refuses writes is still reachable.
_REFUSALS = {
    "used memory > 'maxmemory'": "is full: raise its `maxmemory`",
    "read only replica": (
        "is read-only, a replica: `state.redis` needs its master, or its Sentinels"
    ),
    "uthenticat": "refuses the login: correct the password in `state.redis`",
    "username-password": "refuses the login: correct the password in `state.redis`",
    "MISCONF": "refuses to write, since it can't save to its disk: look at its log",
}
_REMEDY = (
    "write redis://127.0.0.1:6379/0, rediss://…, unix:///path, redis+sentinel://…/NAME "
    "or redis+cluster://…"
)

T = TypeVar("T")


def kind_of(url: str) -> str:
    """Return the kind of a URL: "single", "sentinel" or "cluster"."""
    if url.startswith(_SENTINEL):
        return "sentinel"
    if url.startswith(_CLUSTER):
        return "cluster"
    return "single"


def connect(url: str, timeout_s: float) -> Redis:
    """Return a client that connects on first use.

    Raises:
        StateError: The URL is invalid.
    """
    kind = kind_of(url)
    try:
        if kind == "sentinel":
            return _sentinel(url, timeout_s)
        if kind == "cluster":
            return _cluster(url, timeout_s)
        return _single(url, timeout_s)
    except (ValueError, TypeError) as error:
        reason = "user and password must be percent-encoded" if public(url) == "?" else str(error)
        # The original exception may contain a password.
        raise StateError(f"{public(url)!r} is not a Redis URL: {reason}") from None


def _timeouts(timeout_s: float) -> dict[str, Any]:
    return {
        # The callers have a timeout. That of redis-py can lose cancellations before Python 3.12.
        "socket_timeout": None,
        "socket_connect_timeout": timeout_s,
        "retry": Retry(NoBackoff(), 0),  # control/sync/store_sync.py retries
    }


def _single(url: str, timeout_s: float) -> Redis:
    if not url.startswith(("redis://", "rediss://", "unix://")):
        raise StateError(f"{public(url)!r} is not a Redis URL: {_REMEDY}")
    return Redis.from_url(url, max_connections=CONNECTIONS_MAX, **_timeouts(timeout_s))


def _split_url(url: str, scheme: str) -> tuple[list[tuple[str, int]], list[str], dict[str, Any]]:
    """Return the hosts, the path segments and the connection options, or raise ValueError."""
    parts = urlsplit(url)
    secret, _, hosts = parts.netloc.rpartition("@")
    user, _, password = secret.partition(":")
    addresses = []
    for netloc in hosts.split(","):
        address = urlsplit(f"//{netloc}")
        port = address.port or _PORTS[scheme]
        if not address.hostname:
            raise ValueError("a host is missing")
        addresses.append((address.hostname, port))
    query = dict(parse_qsl(parts.query))
    unknown = query.keys() - {"ssl", "sentinel_username", "sentinel_password", *_TLS}
    if unknown:
        raise ValueError(f"unknown option {min(unknown)}")
    options: dict[str, Any] = {key: query[key] for key in _TLS if key in query}
    if query.get("ssl") == "true" or options:
        options["ssl"] = True
    if secret:
        options |= {"username": unquote(user) or None, "password": unquote(password) or None}
    options["_sentinel"] = {
        key.removeprefix("sentinel_"): value
        for key, value in query.items()
        if key.startswith("sentinel_")
    }
    return addresses, [part for part in parts.path.split("/") if part], options


def _sentinel(url: str, timeout_s: float) -> Redis:
    hosts, path, options = _split_url(url, _SENTINEL)
    sentinel_login = options.pop("_sentinel")
    if not path or len(path) > 2 or not (len(path) == 1 or path[1].isdigit()):
        raise ValueError("after the Sentinels comes the name of their master: /NAME, or /NAME/0")
    tls = {key: value for key, value in options.items() if key.startswith("ssl")}
    sentinel_options = {**_timeouts(timeout_s), **tls, **sentinel_login}
    sentinel = Sentinel(hosts, sentinel_kwargs=sentinel_options, **_timeouts(timeout_s), **options)
    database = int(path[1]) if len(path) == 2 else 0
    return cast("Redis", sentinel.master_for(path[0], db=database, max_connections=CONNECTIONS_MAX))


def _cluster(url: str, timeout_s: float) -> Redis:
    hosts, path, options = _split_url(url, _CLUSTER)
    options.pop("_sentinel")
    if path and path != ["0"]:
        raise ValueError("a Redis Cluster has no databases")
    nodes = [ClusterNode(host, port) for host, port in hosts]
    timeouts = {key: value for key, value in _timeouts(timeout_s).items() if key != "retry"}
    # RedisCluster has all the methods of Redis that gslb uses.
    return cast(
        "Redis",
        RedisCluster(startup_nodes=nodes, max_connections=CONNECTIONS_MAX, **timeouts, **options),
    )


class RedisEndpoint:
    """A client of one Redis, for one purpose. It connects on first use, and reconnects."""

    def __init__(
        self, url: str, cluster: str, timeout_s: float, client: Redis | None = None
    ) -> None:
        """Create the client.

        Args:
            url: The address of Redis.
            cluster: The name of the gslb cluster, which is part of each key.
            timeout_s: The time limit of one exchange.
            client: Replaces the client for `url`, in tests.

        Raises:
            StateError: The URL is invalid.
        """
        self.endpoint = public(url)
        self.kind = kind_of(url)
        # In a Redis Cluster, all keys of a script must be in one hash slot.
        self._prefix = f"gslb:{{{cluster}}}" if self.kind == "cluster" else f"gslb:{cluster}"
        self._timeout_s = timeout_s
        self._client = client or connect(url, timeout_s)

    async def _bounded(self, exchange: Awaitable[T], timeout_s: float | None = None) -> T:
        """Await an exchange with a timeout.

        An exchange includes parsing the reply. A reply of an unexpected type can raise any
        exception, here or in redis-py.

        Raises:
            StoreUnavailable: The exchange failed, for whatever reason.
        """
        timeout_s = timeout_s or self._timeout_s
        try:
            async with asyncio.timeout(timeout_s):
                return await exchange
        except TimeoutError:
            raise StoreUnavailable(
                f"{self.endpoint} does not answer within {timeout_s:g} s"
            ) from None
        except Exception as error:
            text = " ".join(str(error).split()) or type(error).__name__
            refusal = next((meaning for part, meaning in _REFUSALS.items() if part in text), "")
            raise StoreUnavailable(
                f"{self.endpoint} {refusal or f'fails: {text[:200]}'}"
            ) from error

    async def close(self) -> None:
        """Close the connections, also to the Sentinels. Any that hang end with the process."""
        manager = getattr(getattr(self._client, "connection_pool", None), "sentinel_manager", None)
        sentinels = getattr(manager, "sentinels", ())
        with contextlib.suppress(StoreUnavailable):
            await self._bounded(
                asyncio.gather(self._client.aclose(), *(client.aclose() for client in sentinels))
            )


def public(url: str) -> str:
    """Return `url` without credentials and options, for logs; "?" if it is ambiguous."""
    match = _URL.fullmatch(url)
    return match[1] + match[2] if match else "?"
