"""Checks the passwords of HTTP Basic authentication (RFC 7617) for one worker.

A hash is slow on purpose, and a client sends its password with every request. So each result is
remembered, under a digest of the client, the name, the password and the hash in the file. A user
who was removed, or has a new password, therefore never finds an old result.

The client is a part of that digest because a remembered login is answered at once. If it counted
for everybody, a stranger could try thousands of passwords a second, without waiting for any hash:
the right one would be the only one with an immediate answer.

Wrong passwords may take only a share of the time, so guessing makes the other logins wait. Those
with the fewest recent attempts go first, which puts a user ahead of the guessers. A login waits for
as long as its client does: after a failover, no login is remembered, and all users need a hash at once.
"""

import asyncio
import os
from bisect import bisect_left, insort
from collections import Counter, OrderedDict
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from enum import Enum, auto
from hashlib import blake2b
from ipaddress import ip_address
from itertools import count
from math import exp2
from operator import attrgetter

from gslb.balancer.proxy.auth.hasher import Hasher
from gslb.common.limit_log import LimitLog
from gslb.common.tasks import keep_running
from gslb.http.basic_auth import basic_credentials
from gslb.model import BasicAuth, BuiltinLimit
from gslb.model.passwords import Users

PASSWORD_BYTES_MAX = 256  # the most that htpasswd or openssl accepts; a hash's time grows with it
WAITING_MAX = 16_384  # different logins, about 10 MB
# Different passwords of one client for one name. With more, a guesser would fill the queue ahead of
# the other users behind the same address.
WAITING_PER_NAME_MAX = 4
GUESSING_SHARE = 0.2  # of one core
GUESSING_BURST_S = 10.0  # the share of so much time can be used at once
LOGINS_KEPT_MAX = 65_536  # 10 MB
FAILURES_KEPT_MAX = 4096
CLIENTS_KEPT_MAX = 16_384
ATTEMPTS_HALF_LIFE_S = 300.0
_RANK = attrgetter("rank")


class Verdict(Enum):
    """The answer to a request's credentials."""

    ADMITTED = auto()
    WRONG = auto()  # or missing
    BUSY = auto()  # too many logins wait, which any client can cause
    UNAVAILABLE = auto()  # the file can't be read, or the hashing process has failed


@dataclass(eq=False, slots=True)
class _Login:
    """A password that needs a hash, and all requests that wait for it."""

    key: bytes
    file: str
    client: bytes
    name: bytes
    password: bytes = field(repr=False)
    hashed: bytes = field(repr=False)
    is_decoy: bool
    rank: tuple[float, int]  # the lowest goes first: the client's attempts, and then the newest
    is_queued: bool = False
    waits: dict[PasswordWait, Callable[[Verdict], None]] = field(default_factory=dict)


class PasswordWait:
    """A request that waits for its verdict."""

    __slots__ = ("_checker", "_login")

    def __init__(self, checker: PasswordChecker, login: _Login) -> None:
        self._checker = checker
        self._login = login

    def cancel(self) -> None:
        """Give up the callback. This does nothing after the verdict, or a second time."""
        if self._login.waits.pop(self, None) is not None and not self._login.waits:
            self._checker.abandon(self._login)


class _Attempts:
    """Counts the recent logins that haven't succeeded, whether they failed, wait or were refused."""

    def __init__(self, clock: Callable[[], float]) -> None:
        self._clock = clock
        self._counts: OrderedDict[bytes, tuple[float, float]] = OrderedDict()  # each with its time

    def add(self, client: bytes, amount: int) -> float:
        """Change the count of a client, and return it."""
        client = client[:6]  # one IPv6 site has a /48, and could send each guess from another /64
        now = self._clock()
        total, since = self._counts.pop(client, (0.0, now))
        total = max(0.0, total * exp2((since - now) / ATTEMPTS_HALF_LIFE_S) + amount)
        self._counts[client] = total, now
        if len(self._counts) > CLIENTS_KEPT_MAX:
            self._counts.popitem(last=False)
        return total


class _FileUsers:
    """The users of one file, who also lend their hashes to unknown names."""

    def __init__(self, path: str, users: Users) -> None:
        self.path = os.fsencode(path)
        self.hashes = users.hashes
        self._decoys = tuple(users.hashes.values())

    def decoy(self, name: bytes) -> bytes:
        """Return a hash that makes an unknown name take as long as a user's wrong password.

        The users' costs may differ. So a name gets the same one each time and in every worker, and
        only those who have the file can tell which.
        """
        digest = blake2b(self._decoys[0] + name, digest_size=8).digest()
        return self._decoys[int.from_bytes(digest) % len(self._decoys)]


class PasswordChecker:
    """Decides whose password is right. A worker has one, which it keeps across reloads.

    Args:
        limit_log: Is told about logins that are refused as BUSY.
        clock: Returns the monotonic time in seconds.
    """

    def __init__(self, limit_log: LimitLog, clock: Callable[[], float]) -> None:
        self._limit_log = limit_log
        self._clock = clock
        self._files: dict[str, _FileUsers] = {}
        self._salted = blake2b(key=os.urandom(32), digest_size=16)
        # These are separate, so that guesses can't push out logins. The least recently used is first.
        self._admitted: OrderedDict[bytes, None] = OrderedDict()
        self._wrong: OrderedDict[bytes, None] = OrderedDict()
        self._attempts = _Attempts(clock)
        self._logins: dict[bytes, _Login] = {}  # those in the queue, and the one being hashed
        self._queue: list[_Login] = []  # by rank
        self._ages = count(0, -1)
        self._waiting: Counter[tuple[bytes, bytes]] = Counter()  # `_logins`, by client and name
        self._has_work = asyncio.Event()
        self._task: asyncio.Task[None] | None = None
        # When the time for wrong passwords will be within its share again.
        self._rested_at = float("-inf")

    def set_users(self, files: Mapping[str, Users]) -> None:
        """Replace the users of all files, by path. A file that can't be read is left out."""
        self._files = {path: _FileUsers(path, users) for path, users in files.items()}

    def check(
        self,
        auth: BasicAuth,
        authorization: bytes,
        client: bytes,
        on_verdict: Callable[[Verdict], None],
    ) -> Verdict | PasswordWait:
        """Return the verdict if it needs no hash. Otherwise `on_verdict` gets it later.

        Args:
            auth: What the route demands.
            authorization: The value of the request's Authorization field, or b"".
            client: The result of `client_address.client_key`.
            on_verdict: Is called once, and only if a PasswordWait is returned and isn't cancelled.
        """
        name, password = basic_credentials(authorization)
        if not name or len(password) > PASSWORD_BYTES_MAX:
            return Verdict.WRONG
        users = self._files.get(auth.file)
        if users is None:
            return Verdict.UNAVAILABLE
        if not users.hashes:
            return Verdict.WRONG

        own_hash = users.hashes.get(name, b"")
        digest = self._salted.copy()
        digest.update(b"\0".join((users.path, name, password, own_hash, client)))
        key = digest.digest()
        if key in self._admitted:
            self._admitted.move_to_end(key)
            return Verdict.ADMITTED
        if key in self._wrong:
            self._wrong.move_to_end(key)
            return Verdict.WRONG

        login = self._logins.get(key)
        if login is None:
            decoy = users.decoy(name)  # for a user, too, so that both take the same time
            rank = self._attempts.add(client, 1), next(self._ages)
            hashed = own_hash or decoy
            login = _Login(key, auth.file, client, name, password, hashed, not own_hash, rank)
            if not self._enqueue(login):
                return Verdict.BUSY
        wait = PasswordWait(self, login)
        login.waits[wait] = on_verdict
        return wait

    def abandon(self, login: _Login) -> None:
        """Drop a login for which no request waits any longer, unless its hash has begun."""
        if login.is_queued:
            self._finish(login, Verdict.BUSY)

    def close(self) -> None:
        """End the process that hashes. Requests that still wait get no verdict."""
        for login in tuple(self._logins.values()):
            login.waits.clear()
            self._finish(login, Verdict.BUSY)
        if self._task is not None:
            self._task.cancel()

    def _enqueue(self, login: _Login) -> bool:
        """Queue a login, or return False. A full queue loses the one with the highest rank."""
        is_full = len(self._queue) >= WAITING_MAX
        is_guessing = self._waiting[login.client, login.name] >= WAITING_PER_NAME_MAX
        if is_guessing or (is_full and login.rank > self._queue[-1].rank):
            self._report(login)
            return False
        if is_full:
            self._report(self._queue[-1])
            self._finish(self._queue[-1], Verdict.BUSY)
        self._logins[login.key] = login
        self._waiting[login.client, login.name] += 1
        insort(self._queue, login, key=_RANK)
        login.is_queued = True
        self._has_work.set()
        if self._task is None:
            self._task = keep_running("hashing passwords", self._hash_queued)
        return True

    async def _hash_queued(self) -> None:
        hasher = Hasher()
        try:
            while True:
                if (pause_s := self._rested_at - self._clock()) > 0:
                    await asyncio.sleep(pause_s)
                while not self._queue:
                    self._has_work.clear()
                    await self._has_work.wait()
                login = self._queue.pop(0)
                login.is_queued = False
                verdict = Verdict.UNAVAILABLE
                try:
                    verdict = await self._judge(login, hasher)
                finally:
                    self._finish(login, verdict)
        finally:
            await hasher.stop()

    async def _judge(self, login: _Login, hasher: Hasher) -> Verdict:
        """Hash a password, and remember the result."""
        matches, cpu_s = await hasher.verify(login.password, login.hashed)
        if not matches or login.is_decoy:
            self._rested_at = max(self._rested_at, self._clock() - cpu_s - GUESSING_BURST_S)
            self._rested_at += cpu_s / GUESSING_SHARE
            _remember(self._wrong, login.key, FAILURES_KEPT_MAX)
            return Verdict.WRONG
        self._attempts.add(login.client, -1)
        _remember(self._admitted, login.key, LOGINS_KEPT_MAX)
        users = self._files.get(login.file)  # the user may have been removed in the meantime
        is_current = users is not None and users.hashes.get(login.name) == login.hashed
        return Verdict.ADMITTED if is_current else Verdict.WRONG

    def _report(self, login: _Login) -> None:
        packed = login.client  # an IPv4 address, or the first half of an IPv6 address
        address = ip_address(packed if len(packed) == 4 else packed.ljust(16, b"\0"))
        self._limit_log.reached(BuiltinLimit.PASSWORD_QUEUE, client=str(address))

    def _finish(self, login: _Login, verdict: Verdict) -> None:
        if self._logins.get(login.key) is not login:  # the checker was closed during its hash
            return
        del self._logins[login.key]
        self._waiting[login.client, login.name] -= 1
        if not self._waiting[login.client, login.name]:
            del self._waiting[login.client, login.name]
        if login.is_queued:
            login.is_queued = False
            del self._queue[bisect_left(self._queue, login.rank, key=_RANK)]
        # Each request goes on in a callback of its own, so that none runs within another's `check`.
        for wait in login.waits:
            asyncio.get_running_loop().call_soon(_deliver, login, wait, verdict)


def _deliver(login: _Login, wait: PasswordWait, verdict: Verdict) -> None:
    if (on_verdict := login.waits.pop(wait, None)) is not None:
        on_verdict(verdict)


def _remember(results: OrderedDict[bytes, None], key: bytes, size_max: int) -> None:
    results[key] = None
    if len(results) > size_max:
        results.popitem(last=False)
