"""Keeps TLS sessions with servers, so that new connections can resume them (RFC 8446 §2.2).

A resumed handshake verifies no certificate. So a session is offered only with the context, the
server name and the address with which it was verified. A context stands for the pool's TLS
settings, and is replaced when a CA changes.

Only a full handshake yields a session. A server issues new tickets whenever one is resumed, and
following them would put off the next verification forever. All connections therefore offer the
same ticket, as in nginx. A server that accepts it only once makes a full handshake, whose session
replaces it.
"""

import ssl
from collections import OrderedDict
from collections.abc import Callable, Hashable
from typing import NamedTuple

# A server's certificate is verified again after this time, or when it expires.
SESSION_LIFETIME_S = 300.0
# In one worker. Each takes about 10 KiB. With `sni_from_host`, clients choose the server names.
SESSIONS_MAX = 2_000


class _Entry(NamedTuple):
    session: ssl.SSLSession | None  # None while the server is offered none
    expires_at: float


class SessionCache:
    """The sessions of one worker. If there are too many, the oldest is dropped.

    Args:
        clock: Returns monotonic seconds.
        wall_clock: Returns the Unix time.
    """

    def __init__(self, clock: Callable[[], float], wall_clock: Callable[[], float]) -> None:
        self._clock = clock
        self.wall_clock = wall_clock
        self._entries: OrderedDict[Hashable, _Entry] = OrderedDict()

    def clear(self) -> None:
        self._entries.clear()

    def find(self, key: Hashable) -> _Entry | None:
        entry = self._entries.get(key)
        return entry if entry is not None and self._clock() < entry.expires_at else None

    def store(self, key: Hashable, session: ssl.SSLSession | None, lifetime_s: float) -> None:
        now = self._clock()
        entries = self._entries
        entries.pop(key, None)
        while entries and (
            len(entries) >= SESSIONS_MAX or next(iter(entries.values())).expires_at <= now
        ):
            entries.popitem(last=False)
        entries[key] = _Entry(session, now + lifetime_s)


class Resumption:
    """The use of the cache by one connection.

    Args:
        cache: The worker's.
        context: The connection's TLS context.
        name: The name that the server's certificate must have.
        address: The address that the connection has reached.

    Attributes:
        session: The session to offer, if any.
    """

    __slots__ = ("_cache", "_key", "session")

    def __init__(
        self, cache: SessionCache, context: ssl.SSLContext, name: str, address: Hashable
    ) -> None:
        self._cache = cache
        self._key = context, name, address
        entry = cache.find(self._key)
        self.session = entry.session if entry is not None else None

    def keep(self, connection: ssl.SSLObject) -> None:
        """Keep the session of a full handshake. With TLS 1.3, call this after its ticket."""
        entry = self._cache.find(self._key)
        # Python copies a session to return it, which is slow. One connection of a burst is enough.
        if entry is not None and (entry.session is None or entry.session is not self.session):
            return
        session = connection.session
        if session is None or not (session.has_ticket or session.id):
            return

        lifetime_s = SESSION_LIFETIME_S
        if certificate := connection.getpeercert():  # empty unless it was verified
            expires = ssl.cert_time_to_seconds(str(certificate["notAfter"]))
            lifetime_s = min(lifetime_s, expires - self._cache.wall_clock())
        self._cache.store(self._key, session, lifetime_s)

    def suspend(self) -> None:
        """Offer this server no session for some time, because the handshake with one has failed.

        A server should ignore a session that it can't resume. But OpenSSL aborts if a program asks
        for client certificates, and hasn't called SSL_CTX_set_session_id_context.
        """
        self._cache.store(self._key, None, SESSION_LIFETIME_S)
