"""A sticky session in a signed cookie: its region, its server and its history.

The cookie is the only authoritative record, so no node has to be queried: all nodes of the cluster
have the same secret, and can read it. If the session's server is down, weighted rendezvous hashing
of the session's id finds a new one. All nodes find the same server, so a session moves only once.
The proxy uses this module through `stickiness.py`, and the front door calls `unseal`.

The value of the cookie is the base64url of: the version, the number of moves, two times, two server
tags, the id, two region names, and a keyed BLAKE2b hash of all these. A tag is a keyed hash of a
server's id, so clients can't learn the names of servers.
"""

import base64
import binascii
import hmac
import math
import struct
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, replace
from functools import lru_cache
from hashlib import blake2b

from gslb.http.request import Request
from gslb.model import Region, Server, State, Status, Sticky

VERSION = 1
ID_BYTES = 9
TAG_BYTES = 6
MAC_BYTES = 12
MOVES_MAX = 255
COOKIE_BYTES_MAX = 512
COOKIES_MAX = 8  # cookies of one name that are read in a request
UNSEALED_MAX = 16_384  # size of each process's cache of verified cookies
_FIXED_FIELDS = struct.Struct(f"!BBII{TAG_BYTES}s{TAG_BYTES}s{ID_BYTES}sB")
# The possible lengths of a value, which is in Base64.
_VALUE_BYTES_MIN = math.ceil((_FIXED_FIELDS.size + MAC_BYTES + 1) * 4 / 3)
_VALUE_BYTES_MAX = math.ceil(COOKIE_BYTES_MAX * 4 / 3)
_HASH_RANGE = float(1 << 64)  # the number of values of a 64-bit hash
_ACCEPTING = (State.UP, State.UNKNOWN)  # the states in which a region takes sessions
_DRILL_TAG = bytes(TAG_BYTES)  # as `home_tag`, it stands for any server: see `begun_in_drill`


@dataclass(frozen=True, slots=True)
class Session:
    """One client's session with one pool. Times are Unix seconds, as several nodes read them.

    Attributes:
        id: The id of the session.
        region: The region where it lives.
        tag: The `tag` of its server.
        issued: When the cookie was issued or last renewed.
        moved: When the session last moved.
        moves: How often it has moved.
        home: The region where it began; "" if it has never moved, or has returned.
        home_tag: The `tag` of the server where it began; b"" in the same cases.
    """

    id: bytes
    region: str
    tag: bytes
    issued: int
    moved: int = 0
    moves: int = 0
    home: str = ""
    home_tag: bytes = b""

    @property
    def is_from_drill(self) -> bool:
        """Whether it would have begun at `home`, but for a drill, and hasn't been there yet."""
        return self.home_tag == _DRILL_TAG


def tag(secret: bytes, pool: str, server_id: str) -> bytes:
    """Return the tag that stands for a server in a cookie."""
    return blake2b(
        f"{pool}/{server_id}".encode(), key=secret[:64], digest_size=TAG_BYTES, person=b"gslb-tag"
    ).digest()


def seal(session: Session, secret: bytes, pool: str) -> bytes:
    """Return the cookie's value. The signature covers `pool`, so no other pool accepts it."""
    home = session.home.encode()
    fixed = _FIXED_FIELDS.pack(
        VERSION,
        min(session.moves, MOVES_MAX),
        session.issued,
        session.moved,
        session.tag,
        session.home_tag,
        session.id,
        len(home),
    )
    body = fixed + home + session.region.encode()
    return base64.urlsafe_b64encode(body + _mac(body, secret, pool)).rstrip(b"=")


def unseal(value: bytes, secret: bytes, pool: str, old: tuple[bytes, ...] = ()) -> Session | None:
    """Verify and decode the value of a cookie.

    Args:
        value: The value of the cookie.
        secret: The current secret.
        pool: The name of the pool.
        old: Previous secrets that are still accepted.

    Returns:
        The session; None if the value is malformed, or signed for another pool or with none of
        these secrets.
    """
    # Check the length first, so that the cache never holds oversized values.
    if not _VALUE_BYTES_MIN <= len(value) <= _VALUE_BYTES_MAX:
        return None
    return _unsealed(value, secret, pool, old)


# A client sends the same cookie with each request, and verifying it takes 6 µs.
@lru_cache(maxsize=UNSEALED_MAX)
def _unsealed(value: bytes, secret: bytes, pool: str, old: tuple[bytes, ...]) -> Session | None:
    try:
        decoded = base64.b64decode(value + b"=" * (-len(value) % 4), altchars=b"-_", validate=True)
    except binascii.Error, ValueError:
        return None
    body = decoded[:-MAC_BYTES]
    mac = decoded[-MAC_BYTES:]
    if not any(hmac.compare_digest(mac, _mac(body, key, pool)) for key in (secret, *old)):
        return None
    version, moves, issued, moved, server_tag, home_tag, session_id, home_length = (
        _FIXED_FIELDS.unpack_from(body)
    )
    if version != VERSION:
        return None
    names = body[_FIXED_FIELDS.size :].decode("ascii", "replace")
    home = names[:home_length]
    region = names[home_length:]
    return Session(
        session_id, region, server_tag, issued, moved, moves, home, home_tag if home else b""
    )


def forget_verified() -> None:
    """Empty the cache of verified cookies, so that it keeps no secret of an earlier Plan."""
    _unsealed.cache_clear()


def session_of(
    request: Request, name: bytes, pool: str, ttl_s: float, secrets: tuple[bytes, ...], now: int
) -> Session | None:
    """Return the session in the first valid cookie called `name`, or None.

    The first of `secrets` is the current one.
    """
    for value in request.cookies(name)[:COOKIES_MAX]:
        session = unseal(value, secrets[0], pool, secrets[1:])
        if session is not None and now - session.issued <= ttl_s:
            return session
    return None


def _mac(body: bytes, secret: bytes, pool: str) -> bytes:
    return blake2b(
        body + pool.encode(), key=secret[:64], digest_size=MAC_BYTES, person=b"gslb-session"
    ).digest()


def rendezvous(
    session_id: bytes, servers: Iterable[Server], factors: Mapping[str, float] | None = None
) -> Server | None:
    """Choose a server for a session by weighted rendezvous hashing.

    This is O(n) in the servers, so it is used only for new sessions and those whose server is
    unavailable. `factors` reduces the weights of the servers in slow start.
    """
    keyed = blake2b(session_id, digest_size=8)
    best = None
    best_score = -1.0
    best_weight = -1.0
    best_digest = b""
    for server in servers:
        hashed = keyed.copy()
        hashed.update(server.id.encode())
        digest = hashed.digest()
        # A score grows with the digest and the weight, so most servers can't win, and need none.
        if digest <= best_digest and server.weight <= best_weight:
            continue
        factor = factors.get(server.id, 1.0) if factors else 1.0
        score = _score(digest, server.weight) * factor
        if score > best_score:
            best, best_score, best_digest = server, score, digest
            best_weight = server.weight * factor
    return best


def home(session: Session, states: Mapping[str, State], failback_s: float, now: int) -> str | None:
    """Return the region to which a session is sent, or None if no region can take it.

    If the session lives in no region, rendezvous hashing of its id finds a new one, which is the
    same at every front door. `states` is the result of `states_for`.
    """
    if region := lives_in(session, states, failback_s, now):
        return region
    accepting = [name for name, state in states.items() if state in _ACCEPTING]
    return max(
        accepting,
        key=lambda name: _score(blake2b(session.id + name.encode(), digest_size=8).digest(), 1.0),
        default=None,
    )


def lives_in(
    session: Session, states: Mapping[str, State], failback_s: float, now: int, drilled: str = ""
) -> str:
    """Return the region where a session lives, or "" if it is down or not in `states`.

    After `failback_s`, the session returns to the region where it began. Until then it stays where
    it is, even during a drain. `states` must have all regions of the service.

    A session from a drill returns as soon as its region is no longer the `drilled` one.
    """
    if session.is_from_drill:
        is_due = session.home != drilled
    else:
        is_due = now - session.moved >= failback_s
    if session.home and is_due and states.get(session.home) in _ACCEPTING:
        return session.home
    return session.region if states.get(session.region, State.DOWN) is not State.DOWN else ""


def _score(digest: bytes, weight: float) -> float:
    """Return the score of a server or region from the hash of a session's id and its name."""
    return -weight / math.log((int.from_bytes(digest, "big") + 0.5) / _HASH_RANGE)


def session_unit(session_id: bytes) -> float:
    """Hash a session's id to [0, 1). A draining region keeps those below `session_share`."""
    return int.from_bytes(blake2b(session_id, digest_size=6).digest()) / (1 << 48)


def states_for(
    session: Session, status: Status, service: str, regions: Iterable[Region]
) -> dict[str, State]:
    """Return the states of a service's regions for a session, by name.

    A draining region that the session has to leave counts as DOWN. So does the standby of a manual
    failback: an old cookie must not take writes there.
    """
    unit = session_unit(session.id)
    states = {}
    for region in regions:
        health = status.of(service, region.name)
        if region.name in status.standbys.get(service, ()):
            states[region.name] = State.DOWN
        elif health is None:
            states[region.name] = State.UNKNOWN
        elif unit < health.session_share:
            states[region.name] = health.state
        else:
            states[region.name] = State.DOWN
    return states


def moved(session: Session, region: str, server_tag: bytes, now: int) -> Session:
    """Return the session on its new server. It remembers where it began, until it is back."""
    is_back = session.home == region and session.home_tag in {server_tag, _DRILL_TAG}
    return replace(
        session,
        region=region,
        tag=server_tag,
        issued=now,
        moved=now,
        moves=session.moves + 1,
        home="" if is_back else session.home or session.region,
        home_tag=b"" if is_back else session.home_tag or session.tag,
    )


def begun_in_drill(session: Session, drilled: str) -> Session:
    """Return a new session that goes to the drilled region when the drill ends (rule 32).

    Its cookie says so, so this needs nothing from the command, which may be killed.
    """
    return replace(session, home=drilled, home_tag=_DRILL_TAG)


def after_drills(session: Session, passed: Collection[str]) -> Session:
    """Let a session stay where it began if its drill has passed, because a move may lose a login."""
    if session.is_from_drill and session.home in passed:
        return replace(session, home="", home_tag=b"")
    return session


def renewed(session: Session, sticky: Sticky, now: int) -> Session | None:
    """Return the session with a new date if over half of its lifetime has passed, or None."""
    return replace(session, issued=now) if now - session.issued > sticky.ttl_s / 2 else None


def settled_until(session: Session, sticky: Sticky) -> float:
    """Return the time before which `renewed` and `returns` change nothing."""
    renewal = session.issued + sticky.ttl_s / 2
    return min(renewal, session.moved + sticky.failback_s) if session.home else renewal


def returns(session: Session, sticky: Sticky, now: int) -> bool:
    """Whether the session may return to the server where it began (`failback`)."""
    return bool(session.home) and now - session.moved >= sticky.failback_s
