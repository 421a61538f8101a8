"""Finds the server of a sticky session, by a signed cookie or in a stick table.

A pool with sticky sessions has a CookieStickiness or a StickTable in each worker. A table that
learns the cookies of servers uses our own cookie, too.

The proxy calls `find` before it picks a server. When the response arrives, it calls `begin` for a
request without a session, or `learn` if the server has set its session cookie.
"""

from collections import OrderedDict, deque
from collections.abc import Collection, Iterable
from dataclasses import dataclass, replace
from hashlib import blake2b
from itertools import islice

from gslb.balancer.pool import PoolState
from gslb.balancer.request_key import RequestKey, parse_key
from gslb.balancer.sessions.session import (
    ID_BYTES,
    Session,
    after_drills,
    moved,
    rendezvous,
    renewed,
    returns,
    seal,
    session_of,
    tag,
)
from gslb.http.request import Request
from gslb.model import Server, Sticky

# A pool's table holds this many keys in each worker, and evicts the least recently used one.
ENTRIES_MAX = 100_000

# This many new entries may wait to be sent to the other workers. The oldest one is dropped.
UNSENT_MAX = 10_000

# A request waits at most this long for the lookup of an unknown key.
WAIT_MAX_S = 0.02

# If the lookup of a key finds no server here, the answer is cached for ANSWER_S seconds. A pool
# keeps ANSWERS_MAX answers, and evicts the oldest one.
ANSWERS_MAX = 10_000
ANSWER_S = 60

# A request with a longer key has no session.
KEY_BYTES_MAX = 256
HASH_BYTES = 16

# For this long after its first session, an unknown server may be one that only other nodes know. At
# most UNKNOWN_MAX such servers are remembered.
UNKNOWN_S = 600
UNKNOWN_MAX = 1000


@dataclass(slots=True)
class SessionLookup:
    """The result of looking up a request's session.

    Each request gets one, and a frozen one would take three times as long to create.

    Attributes:
        server: The session's server; None if one has to be picked.
        session: The session for a new cookie, if it has changed.
        spill: Only this request goes to another server. See `PoolState.spills`.
        away: The session, if it may live in another region. No other field is set then.
        unknown: The hash of a key that has to be looked up. No other field is set then.
    """

    server: Server | None = None
    session: Session | None = None
    spill: bool = False
    away: Session | None = None
    unknown: bytes = b""

    @property
    def sets_cookie(self) -> bool:
        """Whether the client gets a cookie: the session begins or has changed."""
        return self.session is not None or (self.server is None and not self.spill)


@dataclass(frozen=True, slots=True)
class NoSession:
    """The request has no session to lose: it is new, has expired, or its server is out of reach."""


@dataclass(frozen=True, slots=True)
class LocalSession:
    """The session is on a server of this region that isn't down."""

    id: bytes


@dataclass(frozen=True, slots=True)
class RemoteSession:
    """The session may live in another region, to which the pool would forward the request."""


SessionLocation = NoSession | LocalSession | RemoteSession

# These values say what happens to a session of another region when its request is served here.
MOVES = "moves"
STAYS = "stays"

NONE = SessionLookup()
SPILL = SessionLookup(spill=True)


class CookieStickiness:
    """Keeps sessions on their servers with a signed cookie that gslb sets.

    The cookie holds everything that is known about a session, so the worker stores no sessions.
    `find` reads it from a request. `begin` creates a new session, and `sealed` turns a session into
    the cookie's value.

    Args:
        sticky: The pool's settings for sticky sessions.
        secret: The cluster's secret, with which cookies are signed.
        region: The name of this region.
    """

    def __init__(self, sticky: Sticky, secret: bytes, region: str) -> None:
        self.sticky = sticky
        self.secret = secret
        self.region = region
        self.name = sticky.name.encode()
        self._pool = ""

        # A cookie names its server by a tag, which is derived from the secret. The tags of old
        # secrets are still accepted, and `_old_tags` maps them to the current ones.
        self._tags: dict[str, bytes] = {}
        self._ids_by_tag: dict[bytes, str] = {}
        self._old_secrets: tuple[bytes, ...] = ()
        self._secrets: tuple[bytes, ...] = (secret,)
        self._old_tags: dict[bytes, bytes] = {}
        self._servers: tuple[Server, ...] = ()

        # This records when the tag of each unknown server was first seen, or 0 if it was removed.
        self._unknown_tags: dict[bytes, int] = {}

        # The pool sets this if requests are forwarded to the region where their session lives.
        self.forwards = False
        self.passed_drills: Collection[str] = ()  # see Status

    def update(
        self, pool: str, servers: tuple[Server, ...], old_secrets: tuple[bytes, ...] = ()
    ) -> None:
        """Apply a new Plan.

        Args:
            pool: The name of the pool.
            servers: The servers of the pool.
            old_secrets: Previous secrets that are still accepted.
        """
        if servers is not self._servers or pool != self._pool or old_secrets != self._old_secrets:
            self._pool = pool
            self._servers = servers
            self._old_secrets = old_secrets
            self._secrets = self.secret, *old_secrets

            tags = {server.id: tag(self.secret, pool, server.id) for server in servers}
            self._tags = tags
            old_ids = self._ids_by_tag
            self._ids_by_tag = {server_tag: server_id for server_id, server_tag in tags.items()}

            # Mark removed servers, so that `is_new` doesn't mistake them for new ones.
            self._unknown_tags |= dict.fromkeys(old_ids.keys() - self._ids_by_tag.keys(), 0)
            self._unknown_tags = dict([*self._unknown_tags.items()][-UNKNOWN_MAX:])

            self._old_tags = {
                tag(old_secret, pool, server_id): server_tag
                for old_secret in old_secrets
                for server_id, server_tag in tags.items()
            }

    def find(self, request: Request, state: PoolState, now: int, guest: str = "") -> SessionLookup:
        """Find the session of a request.

        Args:
            request: The request.
            state: The state of the pool.
            now: The time in Unix seconds.
            guest: MOVES or STAYS if the request is served here, wherever its session lives.
        """
        session = self.read(request, now)
        if session is None:
            return NONE
        if self.forwards and not guest and self.is_away(session, now):
            return SessionLookup(away=session)

        lookup = self._place_session(session, state, now)
        # The session stays in its region, so don't send a cookie that would move it here.
        if guest == STAYS and lookup.server is not None:
            return SessionLookup(lookup.server)
        return lookup

    def is_away(self, session: Session, now: int) -> bool:
        """Whether the session may live in another region: it is there, or may return there."""
        if not self.forwards:
            return False
        if session.region != self.region or session.is_from_drill:
            return True
        return session.home != self.region and returns(session, self.sticky, now)

    def _place_session(self, session: Session, state: PoolState, now: int) -> SessionLookup:
        """Choose the server in this region for a valid session, which may move it."""
        # A session that has moved returns to its original server when failback is due.
        home = self._server_by_tag(session.home_tag, state) if session.home == self.region else None
        if home is not None and returns(session, self.sticky, now):
            return self._result_for(home, moved(session, self.region, session.home_tag, now), state)

        # Usually, the session stays on its current server.
        server = self._server_by_tag(session.tag, state) if session.region == self.region else None
        if server is not None:
            return self._result_for(server, self._renewed(session, now), state)

        # The session was sent back to the region where it began, so it gets its original server.
        if home is not None and session.region != self.region:
            return self._result_for(home, moved(session, self.region, session.home_tag, now), state)

        # Don't move a session whose server this node may not have heard of yet.
        if self.is_new(session, now):
            return SPILL

        # Move the session. With rendezvous hashing, all workers choose the same new server.
        server = rendezvous(session.id, state.candidates(), state.weight_factors)
        if server is None:
            return NONE
        new = moved(session, self.region, self._tag_of(server), now)
        return self._result_for(server, new, state)

    def _renewed(self, session: Session, now: int) -> Session | None:
        """Also record a passed drill in the cookie, because the next override replaces that fact."""
        settled = after_drills(session, self.passed_drills)
        return renewed(settled, self.sticky, now) or (None if settled is session else settled)

    def is_new(self, session: Session, now: int) -> bool:
        """Whether the session's server may be one that this node doesn't know yet.

        A reload reaches the nodes one after another.
        """
        if session.region != self.region or session.tag in self._ids_by_tag:
            return False

        if len(self._unknown_tags) >= UNKNOWN_MAX:
            self._unknown_tags.clear()
        return now - self._unknown_tags.setdefault(session.tag, now) < UNKNOWN_S

    def successor(
        self, request: Request, state: PoolState, now: int, tried: Collection[str] = ()
    ) -> Server | None:
        """Return the server for a session's requests while its own is in `tried` or is full.

        If its own server goes down, the session moves to this same server. So a user who had to log
        in again there stays logged in.
        """
        session = self.read(request, now)
        return (
            rendezvous(session.id, state.others(tried), state.weight_factors)
            if session is not None
            else None
        )

    def read(self, request: Request, now: int) -> Session | None:
        """Return the session in the request's cookie, if it is valid."""
        session = session_of(request, self.name, self._pool, self.sticky.ttl_s, self._secrets, now)
        if session is None or not self._old_tags:
            return session

        # Translate the tags that were derived from an old secret.
        tags = self._old_tags
        if session.tag not in tags and session.home_tag not in tags:
            return session
        server = session.tag
        home = session.home_tag
        return replace(session, tag=tags.get(server, server), home_tag=tags.get(home, home))

    def locate_session(self, request: Request, state: PoolState, now: int) -> SessionLocation:
        """Find out where the request's session lives, without moving it."""
        session = self.read(request, now)
        if session is None:
            return NoSession()
        if self.is_away(session, now):
            return RemoteSession()
        if session.region == self.region and self._server_by_tag(session.tag, state) is not None:
            return LocalSession(session.id)
        return NoSession()

    def begin(self, server: Server, now: int, ident: bytes) -> Session:
        """Return a new session on `server`, with the random id `ident`."""
        return Session(ident, self.region, self._tag_of(server), now)

    def sealed(self, session: Session) -> bytes:
        """Return the signed value of the cookie for `session`."""
        return seal(session, self.secret, self._pool)

    def _tag_of(self, server: Server) -> bytes:
        """A reload may have removed the server while it was working on the request."""
        return self._tags.get(server.id) or tag(self.secret, self._pool, server.id)

    def _server_by_tag(self, server_tag: bytes, state: PoolState) -> Server | None:
        server_id = self._ids_by_tag.get(server_tag)
        return state.session_server(server_id) if server_id is not None else None

    @staticmethod
    def _result_for(server: Server, session: Session | None, state: PoolState) -> SessionLookup:
        """Return the result for `server`, or SPILL if the request can't have it."""
        return SPILL if state.spills(server.id) else SessionLookup(server, session)


class LearnedCookie(CookieStickiness):
    """Our own cookie, in addition to one that the servers set.

    It names the server for workers and nodes that don't know the session. The session's id is a
    keyed hash of the server's cookie, so our cookie never applies to another session.
    """

    def read_for(self, key: bytes, request: Request, now: int) -> Session | None:
        """Return the session in our cookie if it belongs to `key`, the server cookie's value."""
        session = self.read(request, now)
        if session is None:
            return None

        current_id = _learned_id(key, self.secret)
        if session.id == current_id:
            return session

        # The id may have been derived from a secret that has been replaced since.
        if any(session.id == _learned_id(key, secret) for secret in self._old_secrets):
            return replace(session, id=current_id)
        return None

    def server_of(self, session: Session) -> str:
        """Return the id of the session's server in this region, or ""."""
        if session.region == self.region:
            return self._ids_by_tag.get(session.tag, "")
        if session.home == self.region:
            return self._ids_by_tag.get(session.home_tag, "")
        return ""

    def begin_for(self, key: bytes, server: Server, now: int) -> Session:
        """Return a new session on `server`, which has set its cookie to `key`."""
        return self.begin(server, now, _learned_id(key, self.secret))

    def changed(self, session: Session, server: Server, now: int) -> Session | None:
        """Return the session for a new cookie if it has moved or is due for renewal, or None."""
        server_tag = self._tag_of(server)
        if (session.region, session.tag) == (self.region, server_tag):
            return self._renewed(session, now)
        return moved(session, self.region, server_tag, now)


def _learned_id(key: bytes, secret: bytes) -> bytes:
    return blake2b(key, key=secret[:64], digest_size=ID_BYTES, person=b"gslb-learned").digest()


def hashed(key: bytes) -> bytes:
    """Return the hash that stands for a key in tables and records."""
    return blake2b(key, digest_size=HASH_BYTES).digest()


def _drop_expired(table: OrderedDict[bytes, tuple[str, int]], now: int) -> None:
    """Remove up to two of the oldest entries, so that a table shrinks while it gets new ones.

    Otherwise it would grow to its limit in every process, however few sessions are in use.
    """
    for _ in range(2):
        oldest = next(iter(table), None)
        if oldest is None or table[oldest][1] >= now:
            return
        del table[oldest]


class StickTable:
    """Keeps sessions on their servers with a table that maps a request's key to a server.

    A key's server is remembered for at least `ttl` after its last request. The table stores hashes
    of the keys, because it is sent to control and saved, and a key may be the secret of a login.

    Args:
        sticky: The pool's settings.
        cookie: For `learned`, our own cookie in addition to the server's.
    """

    def __init__(self, sticky: Sticky, cookie: LearnedCookie | None = None) -> None:
        self.sticky = sticky
        self.cookie = cookie
        kind, _, name = sticky.by.partition(":")
        # This is the name of the cookie that the servers set, or b"" if none is learned.
        self.learned = name.encode() if kind == "learned" else b""
        self.key: RequestKey = (
            RequestKey("cookie", self.learned) if self.learned else parse_key(sticky.by)
        )

        # Maps the hash of a key to the id of its server and the time at which the entry expires.
        # The most recently used entry is last.
        self._table: OrderedDict[bytes, tuple[str, int]] = OrderedDict()

        # Maps the hash of a key that was looked up, and has no server here, to its region or ""
        # and the time at which that answer expires.
        self._lookup_answers: OrderedDict[bytes, tuple[str, int]] = OrderedDict()
        self._unsent: deque[tuple[bytes, str]] = deque(maxlen=UNSENT_MAX)

        # The proxy sets these flags. `looks_up` means that there are session records in which keys
        # can be looked up, and `forwards` is as in CookieStickiness. While the region `drains`, an
        # unknown session begins in another region.
        self.looks_up = False
        self.forwards = False
        self.drains = False

        # Sessions that weren't renewed since this time may have moved to another region.
        self._stale_before = 0

    def find(self, request: Request, state: PoolState, now: int, guest: str = "") -> SessionLookup:
        """Find the session of a request. The arguments are those of CookieStickiness.find.

        Rendezvous hashing finds the server for a new key, so that all workers and nodes agree
        without a message. A key that was learned from a server's cookie is found only in the table,
        or by our own cookie. An unknown key is looked up, because its session may have begun in
        another region, or while the pool had other servers.
        """
        key = self.key.of(request)
        if key is None or len(key) > KEY_BYTES_MAX:
            return NONE

        key_hash = hashed(key)
        # An entry holds the id of a server and the time at which it expires.
        entry = self._table.get(key_hash)

        # Our own cookie may show that the session lives in another region. Otherwise it stands in
        # for an entry that is missing or has expired.
        cookie = self.cookie
        session = cookie.read_for(key, request, now) if cookie is not None else None

        if (
            cookie is not None
            and session is not None
            and not guest
            and cookie.is_away(session, now)
        ):
            return SessionLookup(away=session)
        if cookie is not None and session is not None and (entry is None or entry[1] < now):
            entry = cookie.server_of(session), now

        # If neither our cookie nor a recent entry knows the session, it has to be looked up. A
        # cached answer may then send the request to another region.
        if (
            self.looks_up
            and not guest
            and session is None
            and self.server_of(key_hash, now, self._stale_before) is None
        ):
            region, until = self._lookup_answers.get(key_hash, ("", 0))
            if until < now:
                return SessionLookup(unknown=key_hash)
            if (region or self.drains) and self.forwards:
                return SessionLookup(away=Session(key_hash, region, b"", now))

        # Use the remembered server, or choose one if there is none or it is down.
        server = state.session_server(entry[0]) if entry is not None and entry[1] >= now else None
        if server is None:
            # An unknown learned key gets a session only when a server sets the cookie. A session on
            # a server that this node may not know yet isn't moved.
            if self.learned and (entry is None or self._on_new_server(session, now)):
                return NONE if entry is None else SPILL
            server = rendezvous(key, state.candidates(), state.weight_factors)
            if server is None:
                return NONE

        if guest != STAYS:
            self._record_use(key_hash, server.id, now)
        if state.spills(server.id):
            return SPILL

        # Send our own cookie if the client lacks it, as after an upgrade, or if it has changed.
        if self.cookie is None or guest == STAYS:
            return SessionLookup(server)
        if session is None:
            return SessionLookup(server, self.cookie.begin_for(key, server, now))
        return SessionLookup(server, self.cookie.changed(session, server, now))

    def read(self, request: Request, now: int) -> Session | None:
        """Return the session in our own cookie, if that belongs to the request's learned one."""
        if self.cookie is None:
            return None
        key = self.key.of(request)
        return None if key is None else self.cookie.read_for(key, request, now)

    def _on_new_server(self, session: Session | None, now: int) -> bool:
        """Whether our cookie names a server that this node may not know yet."""
        return self.cookie is not None and session is not None and self.cookie.is_new(session, now)

    def locate_session(self, request: Request, state: PoolState, now: int) -> SessionLocation:
        """See CookieStickiness.locate_session. Our own cookie takes precedence over the table."""
        key = self.key.of(request)
        if key is None or len(key) > KEY_BYTES_MAX:
            return NoSession()

        key_hash = hashed(key)
        session_id = key_hash
        server_id = self.server_of(key_hash, now, self._stale_before)

        session = None
        if self.cookie is not None:
            session = self.cookie.read_for(key, request, now)
            session_id = _learned_id(key, self.cookie.secret)

        if session is not None and self.cookie is not None:
            if self.cookie.is_away(session, now):
                return RemoteSession()
            if session.region != self.cookie.region:
                server_id = ""
            elif not server_id:
                server_id = self.cookie.server_of(session)
        elif server_id is None and self.forwards:
            # Trust a cached answer. Without one, the session may be elsewhere if it can be looked
            # up.
            region, until = self._lookup_answers.get(key_hash, ("", 0))
            may_be_away = region != "" if until >= now else self.looks_up
            if may_be_away:
                return RemoteSession()

        if state.session_server(server_id or "") is None:
            return NoSession()
        return LocalSession(session_id)

    def successor(
        self, request: Request, state: PoolState, now: int, tried: Collection[str] = ()
    ) -> Server | None:
        """Return the server for a session whose own server is in `tried` or is full."""
        key = self.key.of(request)
        if key is None or len(key) > KEY_BYTES_MAX:
            return None
        return rendezvous(key, state.others(tried), state.weight_factors)

    def learn(self, value: bytes, server_id: str, now: int) -> None:
        """Record that a server has set its session cookie to `value`."""
        if 0 < len(value) <= KEY_BYTES_MAX:
            self._record_use(hashed(value), server_id, now)

    def _record_use(self, key: bytes, server_id: str, now: int) -> None:
        """Record the use of a session.

        It is shared with the other workers if it is new, has moved, or was not renewed for half of
        `ttl`.
        """
        entry = self._table.get(key)
        renewed_until = max(now + self.sticky.ttl_s, self._stale_before + self.sticky.kept_s)
        if entry is None or entry[0] != server_id or entry[1] < renewed_until:
            self._unsent.append((key, server_id))
            self.remember(key, server_id, now)
        else:
            self._table.move_to_end(key)

    def remember(self, key: bytes, server_id: str, now: int) -> None:
        """Store the server of a session, by the hash of its key."""
        table = self._table
        table[key] = server_id, now + self.sticky.kept_s
        table.move_to_end(key)
        if len(table) > ENTRIES_MAX:
            table.popitem(last=False)
        if not self.learned:  # a learned key would lose its stickiness: see `find`
            _drop_expired(table, now)

    def take_answer(self, key: bytes, region: str, server_id: str, now: int) -> None:
        """Record the answer to the lookup of a key: its server here, another region, or neither.

        A session that is found is renewed, so that the other workers get it, too. A decision that
        was made in the meantime takes precedence.
        """
        if self.server_of(key, now, self._stale_before) is not None:
            return

        if server_id:
            self._record_use(key, server_id, now)
        else:
            self._lookup_answers[key] = region, now + ANSWER_S
            self._lookup_answers.move_to_end(key)
            if len(self._lookup_answers) > ANSWERS_MAX:
                self._lookup_answers.popitem(last=False)
            _drop_expired(self._lookup_answers, now)

    def mark_stale(self, now: int) -> None:
        """Look each session up again before its next use, as other regions have served it."""
        if self.looks_up and self.forwards:
            # Sessions may have been renewed in this very second, before their clients left.
            self._stale_before = now + 1
            self._lookup_answers.clear()

    def server_of(self, key: bytes, now: int, since: int = 0) -> str | None:
        """Return the id of a session's server, by the hash of its key.

        Returns None if the session has expired, or was last renewed before `since`.
        """
        entry = self._table.get(key)
        if entry is None or entry[1] < max(now, since + self.sticky.kept_s):
            return None
        return entry[0]

    def newest(self, now: int, count_max: int) -> list[tuple[bytes, str, int]]:
        """Return the unexpired ones of the `count_max` sessions that were used last.

        Each is the hash of its key, the id of its server, and when it was renewed.
        """
        last = islice(reversed(self._table.items()), count_max)
        kept_s = self.sticky.kept_s
        return [
            (key, server_id, until - kept_s) for key, (server_id, until) in last if until >= now
        ]

    @property
    def has_unsent(self) -> bool:
        return bool(self._unsent)

    def take_unsent(self) -> tuple[tuple[bytes, str], ...]:
        """Return and clear the entries for the other workers: key hashes and server ids."""
        unsent = tuple(self._unsent)
        self._unsent.clear()
        return unsent

    def put_back(self, unsent: Iterable[tuple[bytes, str]]) -> None:
        """Queue entries again that could not be sent."""
        self._unsent.extend(unsent)

    @property
    def size(self) -> int:
        return len(self._table)
