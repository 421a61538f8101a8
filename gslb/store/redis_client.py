"""Creates the Redis client for a URL: a single server, a Sentinel group or a Redis Cluster.

docs/concepts/state.md#the-shared-store describes the URLs.
"""

from __future__ import annotations

import asyncio
import contextlib
import re
import socket
import time
from collections.abc import Awaitable, Mapping
from dataclasses import dataclass
from functools import partial
from typing import Any, Final, TypedDict, TypeVar, cast
from urllib.parse import parse_qsl, unquote, urlsplit

from aiohappyeyeballs import start_connection
from redis.asyncio import Redis
from redis.asyncio.cluster import ClusterNode, RedisCluster
from redis.asyncio.connection import SSLConnection
from redis.asyncio.retry import Retry
from redis.asyncio.sentinel import Sentinel
from redis.backoff import NoBackoff
from redis.exceptions import TimeoutError as RedisTimeoutError

from gslb.common.distance import RoundTrip, describe_timeout, travel_allowance_s
from gslb.common.time_limit import TimeLimit
from gslb.errors import StateError, StoreUnavailable

CONNECTIONS_MAX = 4
# The limit for an exchange that has to connect first. With TLS, the login and loading a script, it
# takes six round trips, and with Sentinels ten.
CONNECT_TIMEOUT_S = 10.0
# The part of it for TCP and TLS with one host, so that a dead Sentinel leaves time for the next.
HANDSHAKE_TIMEOUT_S = 4.0
SECOND_ADDRESS_S = 0.25  # the head start of a server's first address (RFC 8305 §5)
CLOSE_TIMEOUT_S = 1.0
# The key of the index of session records, after the prefix (control/balancing/sessions/records.py).
SESSIONS = "session"
_SENTINEL = "redis+sentinel://"
_CLUSTER = "redis+cluster://"
_DEFAULT_PORTS = {_SENTINEL: 26_379, _CLUSTER: 6_379}
_URL = re.compile(r"([\w+]+://)(?:[^@/?#]*@)?([^@?#]*)(?:\?.*)?", re.DOTALL)
_TLS_OPTIONS: Final = ("ssl_ca_certs", "ssl_certfile", "ssl_keyfile")
# Maps a part of an error message from Redis to an explanation for the operator. A Redis that
# refuses a login or a write is still reachable.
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


# Keyword arguments of redis-py's clients.
class _ConnectionOptions(TypedDict):
    socket_timeout: None
    socket_connect_timeout: float
    protocol: int
    driver_info: None


class _TlsOptions(TypedDict, total=False):
    ssl: bool
    ssl_ca_certs: str
    ssl_certfile: str
    ssl_keyfile: str


class _Login(TypedDict, total=False):
    username: str | None
    password: str | None


@dataclass(frozen=True, slots=True)
class _MultiHostUrl:
    """The parts of the URL of a Sentinel group or a Redis Cluster."""

    hosts: list[tuple[str, int]]
    path: list[str]
    tls: _TlsOptions
    login: _Login
    sentinel_login: dict[str, str]


def kind_of(url: str) -> str:
    """Return the kind of a URL: "single", "sentinel" or "cluster"."""
    if url.startswith(_SENTINEL):
        return "sentinel"
    if url.startswith(_CLUSTER):
        return "cluster"
    return "single"


def connect(url: str) -> Redis:
    """Return a client that connects on first use.

    Raises:
        StateError: The URL is invalid.
    """
    kind = kind_of(url)
    try:
        if kind == "sentinel":
            return _sentinel_client(url)
        if kind == "cluster":
            return _cluster_client(url)
        return _single_client(url)
    except (ValueError, TypeError) as error:
        reason = "user and password must be percent-encoded" if public(url) == "?" else str(error)
        # The original exception may contain a password.
        raise StateError(f"{public(url)!r} is not a Redis URL: {reason}") from None


def _connection_options() -> _ConnectionOptions:
    return {
        # The callers have a timeout. That of redis-py can lose cancellations before Python 3.12.
        "socket_timeout": None,
        "socket_connect_timeout": HANDSHAKE_TIMEOUT_S,
        # The options of RESP3 and CLIENT SETINFO would each cost a round trip.
        "protocol": 2,
        "driver_info": None,
    }


def _no_retry() -> Retry:
    return Retry(NoBackoff(), 0)  # control/cluster/sync/endpoint.py retries


def _single_client(url: str) -> Redis:
    if not url.startswith(("redis://", "rediss://", "unix://")):
        raise StateError(f"{public(url)!r} is not a Redis URL: {_REMEDY}")
    client = Redis.from_url(
        url, max_connections=CONNECTIONS_MAX, retry=_no_retry(), **_connection_options()
    )
    if client.connection_pool.connection_class is SSLConnection:
        client.connection_pool.connection_class = _TlsConnection
    return client


class _TlsConnection(SSLConnection):
    """Uses the current certificate files whenever it connects, and not those of its first time.

    The option `ipv6` of the URL is a second address of the server. All nodes have the same URL,
    and each uses the address that it can reach (RFC 8305). With two URLs instead, a node would
    take them for two servers, and report one as unreachable.
    """

    def __init__(self, ipv6: str = "", **options: Any) -> None:
        super().__init__(**options)
        self._ipv6 = ipv6
        self._socket: socket.socket | None = None  # connected to either address

    async def _connect(self) -> None:
        if not self._ipv6:
            await super()._connect()
            return
        resolve = partial(asyncio.get_running_loop().getaddrinfo, type=socket.SOCK_STREAM)
        async with asyncio.timeout(HANDSHAKE_TIMEOUT_S):
            addresses = [
                *await resolve(self.host, self.port),
                *await resolve(self._ipv6, self.port),
            ]
            self._socket = await start_connection(addresses, happy_eyeballs_delay=SECOND_ADDRESS_S)
            try:
                await super()._connect()
            except BaseException:
                self._socket.close()  # no transport owns it if the files can't be read
                raise

    def _connection_arguments(self) -> Mapping[str, object]:
        # While this reference exists, redis-py reuses the context, unless its files have changed.
        _previous, self.ssl_context.context = self.ssl_context.context, None
        arguments = super()._connection_arguments()
        if self._socket is None:
            return arguments
        return {"sock": self._socket, "server_hostname": self.host, "ssl": arguments["ssl"]}


def _split_url(url: str, scheme: str) -> _MultiHostUrl:
    """Parse a URL with this scheme, or raise ValueError."""
    parts = urlsplit(url)
    secret, _, hosts = parts.netloc.rpartition("@")
    user, _, password = secret.partition(":")
    addresses = []
    for netloc in hosts.split(","):
        address = urlsplit(f"//{netloc}")
        port = address.port or _DEFAULT_PORTS[scheme]
        if not address.hostname:
            raise ValueError("a host is missing")
        addresses.append((address.hostname, port))
    query = dict(parse_qsl(parts.query))
    unknown = query.keys() - {"ssl", "sentinel_username", "sentinel_password", *_TLS_OPTIONS}
    if unknown:
        raise ValueError(f"unknown option {min(unknown)}")
    tls: _TlsOptions = {}
    for option in _TLS_OPTIONS:
        if option in query:
            tls[option] = query[option]
    if query.get("ssl") == "true" or tls:
        tls["ssl"] = True
    login: _Login = {}
    if secret:
        login = {"username": unquote(user) or None, "password": unquote(password) or None}
    sentinel_login = {
        key.removeprefix("sentinel_"): value
        for key, value in query.items()
        if key.startswith("sentinel_")
    }
    path = [part for part in parts.path.split("/") if part]
    return _MultiHostUrl(addresses, path, tls, login, sentinel_login)


def _sentinel_client(url: str) -> Redis:
    parts = _split_url(url, _SENTINEL)
    path = parts.path
    if not path or len(path) > 2 or not (len(path) == 1 or path[1].isdigit()):
        raise ValueError("after the Sentinels comes the name of their master: /NAME, or /NAME/0")
    options = _connection_options()
    sentinel = Sentinel(
        parts.hosts,
        sentinel_kwargs={"retry": _no_retry(), **options, **parts.tls, **parts.sentinel_login},
        retry=_no_retry(),
        **options,
        **parts.tls,
        **parts.login,
    )
    database = int(path[1]) if len(path) == 2 else 0
    return cast("Redis", sentinel.master_for(path[0], db=database, max_connections=CONNECTIONS_MAX))


def _cluster_client(url: str) -> Redis:
    parts = _split_url(url, _CLUSTER)
    if parts.path and parts.path != ["0"]:
        raise ValueError("a Redis Cluster has no databases")
    cluster = RedisCluster(
        startup_nodes=[ClusterNode(host, port) for host, port in parts.hosts],
        max_connections=CONNECTIONS_MAX,
        **_connection_options(),
        **parts.tls,
        **parts.login,
    )
    return cast("Redis", cluster)  # it has all the methods of Redis that gslb uses


class RedisEndpoint:
    """The base class of everything that talks to one Redis.

    It owns the client, which connects on first use and reconnects by itself. Subclasses wrap each
    exchange in `_with_timeout`, so that their callers only have to handle StoreUnavailable.

    Attributes:
        endpoint: The URL without credentials, for logs and metrics.
        kind: "single", "sentinel" or "cluster".
        round_trip: Measured by the exchanges. It has no samples while the client isn't connected.
    """

    def __init__(self, url: str, cluster: str, timeout_s: float) -> None:
        """Create the client.

        Args:
            url: The address of Redis.
            cluster: The name of the gslb cluster, which is part of each key.
            timeout_s: The time limit of one exchange with a nearby Redis that is connected.

        Raises:
            StateError: The URL is invalid.
        """
        self.endpoint = public(url)
        self.kind = kind_of(url)
        # In a Redis Cluster, all keys of a script must be in one hash slot.
        self._prefix = f"gslb:{{{cluster}}}" if self.kind == "cluster" else f"gslb:{cluster}"
        self._timeout_s = timeout_s
        self._client = connect(url)
        self.round_trip = RoundTrip()

    async def _with_timeout(self, exchange: Awaitable[T]) -> T:
        """Await an exchange, with a timeout for this Redis's distance. Raises StoreUnavailable."""
        if self.round_trip.seconds is None:
            limit = "connect timeout"
            timeout_s = max(CONNECT_TIMEOUT_S, self._timeout_s)
        else:
            limit = "response timeout"
            timeout_s = self._timeout_s + travel_allowance_s(self.round_trip.seconds)

        started = time.monotonic()
        try:
            result = await self._within(timeout_s, limit, exchange)
        except BaseException:
            self.round_trip.clear()  # redis-py also disconnects if it is cancelled
            raise
        self.round_trip.add(time.monotonic() - started)
        return result

    async def _within(self, timeout_s: float, limit: str, exchange: Awaitable[T]) -> T:
        """Await an exchange for a fixed time. `limit` is its name in the error.

        An exchange includes parsing the reply. A reply of an unexpected type can raise any
        exception, here or in redis-py.

        Raises:
            StoreUnavailable: The exchange failed, for whatever reason.
        """
        try:
            async with TimeLimit(timeout_s):
                return await exchange
        except TimeoutError:
            within = describe_timeout(limit, timeout_s, self.round_trip.seconds)
            raise StoreUnavailable(f"{self.endpoint} does not respond {within}") from None
        except RedisTimeoutError:
            within = describe_timeout(
                "handshake timeout", HANDSHAKE_TIMEOUT_S, self.round_trip.seconds
            )
            raise StoreUnavailable(f"{self.endpoint} does not respond {within}") from None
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
            await self._within(
                CLOSE_TIMEOUT_S,
                "close timeout",
                asyncio.gather(self._client.aclose(), *(client.aclose() for client in sentinels)),
            )


def public(url: str) -> str:
    """Return `url` without credentials and options, for logs; "?" if it is ambiguous."""
    match = _URL.fullmatch(url)
    return match[1] + match[2] if match else "?"
