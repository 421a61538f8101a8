"""What all clients of a Redis share: timeouts, recovery from failures, and their explanation."""

import contextlib
import re
import time
from collections.abc import Awaitable
from typing import Any

from redis.exceptions import TimeoutError as RedisTimeoutError

from gslb.common.distance import RoundTrip, describe_timeout, travel_allowance_s
from gslb.common.text import quoted
from gslb.common.time_limit import TimeLimit
from gslb.errors import StoreUnavailable
from gslb.model.redis_url import parse_redis_url
from gslb.model.regions import UNKNOWN_HOST, OwnHost
from gslb.store.redis_connection import HANDSHAKE_TIMEOUT_S, RedisConnector

# The limit for an exchange that has to connect first. With TLS, the login and loading a script, it
# takes six round trips, and with Sentinels ten.
CONNECT_TIMEOUT_S = 10.0
CLOSE_TIMEOUT_S = 1.0
ERROR_MAX_CHARACTERS = 300
# The key of the index of session records, after the prefix (control/balancing/sessions/records.py).
SESSIONS = "session"
# Maps a pattern in an error's class or message to an explanation for the operator. Each begins with
# "is" or "refuses", which tells control/cluster/sync/problems.py that the server is reachable.
_EXPLANATIONS = {
    re.compile("used memory > 'maxmemory'"): "is full: raise its `maxmemory`",
    re.compile("read only replica"): (
        "is read-only, a replica: unless a failover is in progress, put its master or its "
        "Sentinels into the URL"
    ),
    re.compile("running in protected mode"): (
        "is in protected mode, and refuses other hosts: set its `requirepass`, and write "
        "redis://:PASSWORD@host"
    ),
    re.compile("uthenticat|username-password"): (
        "refuses the login: correct the password in the URL, as in redis://:PASSWORD@host"
    ),
    re.compile("NoPermissionError|no permissions|user executing the script"): (
        "refuses a command: give its user the permissions in docs/concepts/state.md"
    ),
    re.compile("MISCONF"): "refuses to write, since it can't save to its disk: look at its log",
    re.compile("CrossSlotError|not allowed in cluster mode"): (
        "is a Redis Cluster: write redis+cluster://"
    ),
    re.compile("MovedError|AskError|TryAgainError"): (
        "is redirecting to another node of its Cluster: only a redis+cluster:// URL follows it"
    ),
    re.compile("cluster support disabled"): "is not a Redis Cluster: write redis://",
    re.compile("unknown command .SENTINEL"): (
        "is not a Sentinel: write redis://, or the Sentinels' ports"
    ),
    re.compile("unknown command .(EVALSHA|SELECT|CLUSTER)"): (
        "is a Sentinel, or lacks a command: for a Sentinel, write redis+sentinel://host:port/NAME"
    ),
    re.compile("mismatch, certificate"): (
        "is using a certificate for another name: put that name into the URL, or add "
        "ssl_check_hostname=false"
    ),
    re.compile("self.signed certificate|unable to get local issuer"): (
        "is using a certificate of an unknown CA: name that CA in the URL with ssl_ca_certs=FILE"
    ),
    re.compile("WRONG_VERSION_NUMBER|RECORD_LAYER_FAILURE"): (
        "is not using TLS: write its TLS port, or redis://"
    ),
}
_HANG_UP = re.compile("reset by peer|closed by server|Connection lost|Broken pipe|_ALERT_")


class RedisEndpoint:
    """The base class of everything that talks to one Redis.

    It owns the client, which connects on first use and reconnects by itself. Subclasses wrap each
    exchange in `_with_timeout`, so that their callers only have to handle StoreUnavailable.

    Attributes:
        endpoint: The URL without credentials, for logs and metrics.
        kind: "single", "sentinel" or "cluster".
        round_trip: Measured by the exchanges. It has no samples while the client isn't connected.
    """

    def __init__(
        self, url: str, cluster: str, timeout_s: float, own_host: OwnHost = UNKNOWN_HOST
    ) -> None:
        """Create the client.

        Args:
            url: The address of Redis.
            cluster: The name of the gslb cluster, which is part of each key.
            timeout_s: The time limit of one exchange with a nearby Redis that is connected.
            own_host: The host of this node, on which Redis may run.
        """
        parsed = parse_redis_url(url)
        self.endpoint = parsed.public
        self.kind = parsed.kind
        self._passwords = tuple(filter(None, (parsed.password, parsed.sentinel_password)))
        self._uses_tls = parsed.tls is not None
        # In a Redis Cluster, all keys of a script must be in one hash slot.
        self._prefix = f"gslb:{{{cluster}}}" if self.kind == "cluster" else f"gslb:{cluster}"
        self._timeout_s = timeout_s
        self._connector = RedisConnector(parsed, self._prefix, own_host)
        self._client = self._connector.client
        self.round_trip = RoundTrip()

    def reconnect(self) -> None:
        """Make the next exchanges resolve and discover the server again.

        Every failure leads to this. After a failover, the former master may keep its connections
        open, and the error with which it then answers differs between providers.
        """
        self._connector.reconnect()

    async def _with_timeout[T](self, exchange: Awaitable[T]) -> T:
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

    async def _within[T](self, timeout_s: float, limit: str, exchange: Awaitable[T]) -> T:
        """Await an exchange for a fixed time. `limit` is its name in the error.

        An exchange includes parsing the reply. A reply of an unexpected type can raise any
        exception, here or in redis-py.

        Raises:
            StoreUnavailable: The exchange failed, for whatever reason.
        """
        try:
            async with TimeLimit(timeout_s):
                return await exchange
        except Exception as error:
            self.reconnect()
            reason = self._explain(error, limit, timeout_s)
            raise StoreUnavailable(f"{self.endpoint} {reason}") from error

    def _explain(self, error: Exception, limit: str, timeout_s: float) -> str:
        round_trip_s = self.round_trip.seconds
        if isinstance(error, TimeoutError):
            return f"does not respond {describe_timeout(limit, timeout_s, round_trip_s)}"
        if isinstance(error, RedisTimeoutError):
            within = describe_timeout("handshake timeout", HANDSHAKE_TIMEOUT_S, round_trip_s)
            return f"does not respond {within}{self._connector.timeout_hint}"

        text = " ".join(str(error)[:ERROR_MAX_CHARACTERS].split()) or type(error).__name__
        for pattern, explanation in _EXPLANATIONS.items():
            if pattern.search(f"{type(error).__name__} {text}"):
                return explanation
        for password in self._passwords:  # Redis repeats the arguments of an unknown command
            text = text.replace(password, "…")
        text = quoted(text)  # it may be a reply of the server
        if round_trip_s is None and _HANG_UP.search(text):
            if self._uses_tls:
                return f"fails: {text} (if it requires a client certificate, check ssl_certfile)"
            return f"fails: {text} (if it requires TLS, write rediss:// or add ssl=true)"
        return f"fails: {text}"

    async def _remove_sessions(self, keep: int, count_max: int) -> bool:
        """Remove session records beyond the `keep` that expire last. Return whether there were any.

        This is no script, because a script would have to declare the keys before it has read them.
        """
        index = f"{self._prefix}:{SESSIONS}"
        keys: Any = await self._client.zrevrange(index, keep, keep + count_max - 1)
        if keys:
            async with self._client.pipeline(transaction=False) as pipeline:
                # Whoever can write the index must not make gslb delete other programs' keys.
                if records := [key for key in keys if key.startswith(index.encode())]:
                    pipeline.delete(*records)
                pipeline.zrem(index, *keys)
                await pipeline.execute()
        return bool(keys)

    async def close(self) -> None:
        """Close the connections. Any that hang end with the process."""
        with contextlib.suppress(StoreUnavailable):
            await self._within(CLOSE_TIMEOUT_S, "close timeout", self._client.aclose())
