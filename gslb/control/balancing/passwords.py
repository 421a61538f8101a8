"""Reads the htpasswd files that the Plan names, and sends their users to the workers.

A file grants access, so the last good version never stands in for a broken one: a bad line costs only
its own user, and a file that can't be read admits nobody.

But `htpasswd` rewrites a file in place, and an editor may remove it for a moment. So a user is removed,
and an error is reported, only once two checks in a row have seen it. Additions count at once.
"""

import asyncio
import logging
import os
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass

from gslb.common.events import emit
from gslb.common.file_stamp import FileStamp, file_stamp
from gslb.common.text import counted
from gslb.config.files.password_files import read_password_file
from gslb.model import BasicAuth, Plan
from gslb.model.passwords import Users
from gslb.model.problems import Problem, Subject
from gslb.runtime.component import Component, NodeSnapshot
from gslb.runtime.messages import NewUsers

CHECK_INTERVAL_S = 1.0
LINES_SHOWN_MAX = 5

log = logging.getLogger("gslb.control")


@dataclass(frozen=True, slots=True)
class _Reading:
    """What one check has found in a file. `users` is None if it can't be read."""

    stamp: FileStamp | None
    users: Users | None
    errors: tuple[str, ...]


class PasswordWatcher(Component):
    """Keeps the workers of a region node up to date with its password files.

    Args:
        node: The name of the node.
        send: Sends a message to all workers, ahead of a new Plan.
    """

    def __init__(self, node: str, send: Callable[[NewUsers], None]) -> None:
        self._node = node
        self._send = send
        self._paths: frozenset[str] = frozenset()
        self._readings: dict[str, _Reading] = {}  # those of the last check
        self._in_use: dict[str, _Reading] = {}

    def users(self) -> dict[str, Users]:
        """Return the users that the workers have, by the path of their file."""
        return _users_of(self._in_use)

    def configure(self, plan: Plan) -> None:
        routes = plan.balancer.routes if plan.balancer is not None else ()
        logins = (route.access.auth for route in routes)
        self._paths = frozenset(auth.file for auth in logins if isinstance(auth, BasicAuth))
        # The previous files stay until the next check. Workers need them until they have the Plan.
        added = {path: _read(path, None) for path in self._paths - self._readings.keys()}
        self._readings |= added
        self._use(self._in_use | added)

    async def run(self) -> None:
        while True:
            await asyncio.sleep(CHECK_INTERVAL_S)
            if self._readings:
                await self.check()

    async def check(self) -> None:
        """Read the files that have changed, and pass their users on."""
        paths, last = self._paths, dict(self._readings)
        readings = await asyncio.to_thread(lambda: {one: _read(one, last[one]) for one in paths})
        if paths == self._paths:  # otherwise a new Plan has come in the meantime
            self._readings = readings
            self._use({one: _merged(last[one], readings[one], self._in_use[one]) for one in paths})

    def _use(self, files: dict[str, _Reading]) -> None:
        previous, self._in_use = self._in_use, files
        for path, new in files.items():
            old = previous.get(path)
            if new.errors and (old is None or new.errors != old.errors):
                emit(log, "passwords", path, "refused", "; ".join(new.errors), level=logging.ERROR)
            if old and new.users and (new.users != old.users or (old.errors and not new.errors)):
                text = f"{path} was reloaded, and has {counted(len(new.users.hashes), 'user')}"
                emit(log, "passwords", path, "applied", text, level=logging.INFO)
        # The workers may have a file from the previous control process that this one can't read.
        if files.keys() != previous.keys() or _users_of(files) != _users_of(previous):
            self._send(NewUsers(_users_of(files)))

    def find_problems(self, snapshot: NodeSnapshot) -> Iterator[Problem]:
        for path, file in self._in_use.items():
            if not file.errors:
                continue
            subject = Subject(node=self._node, aspect=path)
            if file.users is not None and file.users.hashes:
                headline = f"{self._node} ignores lines of a password file"
                yield Problem("password_file", subject, headline, file.errors)
            else:
                headline = f"{self._node} can't use a password file, so its users can't log in"
                yield Problem("password_file", subject, headline, file.errors, "page")


def _read(path: str, last: _Reading | None) -> _Reading:
    stamp = file_stamp(path) if os.access(path, os.R_OK) else None
    if last is not None and last.stamp == stamp and last.users is not None:
        return last
    try:
        users, bad_lines = read_password_file(path)
    except ValueError as error:
        return _Reading(stamp, None, (str(error),))
    errors = [
        f"{path}:{line.number}: {line.problem} ({line.remedy})"
        for line in bad_lines[:LINES_SHOWN_MAX]
    ]
    if len(bad_lines) > LINES_SHOWN_MAX:
        errors.append(f"and {len(bad_lines) - LINES_SHOWN_MAX:,} more")
    return _Reading(stamp, users, tuple(errors))


def _merged(last: _Reading, new: _Reading, in_use: _Reading) -> _Reading:
    """Return what counts after two checks in a row: the users that either has found."""
    if last == new:
        return new
    users = new.users or last.users
    if new.users is not None and last.users is not None:
        users = Users({**last.users.hashes, **new.users.hashes})
    return _Reading(new.stamp, users, new.errors if last.errors else in_use.errors)


def _users_of(files: Mapping[str, _Reading]) -> dict[str, Users]:
    return {path: file.users for path, file in files.items() if file.users is not None}
