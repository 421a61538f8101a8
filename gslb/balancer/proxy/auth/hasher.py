"""Hashes passwords in a child process of the worker.

A thread wouldn't do. All hashes but bcrypt are loops in Python, which hold the GIL: the event loop
would wait 5 ms for it after each system call. Only the child imports the libraries. It has the priority
of its worker, or the TLS handshakes of a crowd would starve the logins of the same crowd.

A request is a line with a hash, and a password in hexadecimal. The reply is a line with 1 or 0, and
the CPU time in seconds. The child ends when its input does, so it never outlives its worker.
"""

import asyncio
import os
import sys
import time
from typing import NamedTuple

lazy import bcrypt  # no other process needs it
lazy from passlib.context import CryptContext

from gslb.common.subprocesses import kill_process, start_helper
from gslb.common.time_limit import TimeLimit

REPLY_MAX_S = 60.0
BCRYPT_BYTES_MAX = 72  # htpasswd and nginx ignore the rest of a password


class HashResult(NamedTuple):
    """Whether a password was right, and what it has cost to find that out."""

    matches: bool
    cpu_s: float


class Hasher:
    """Verifies one password at a time. The first one starts the process."""

    def __init__(self) -> None:
        self._process: asyncio.subprocess.Process | None = None

    async def verify(self, password: bytes, hashed: bytes) -> HashResult:
        """Compare a password with a hash that `parse_users` has accepted.

        Raises:
            OSError: The process can't be started, has ended, or hangs. Call `stop` before the next try.
        """
        if self._process is None or self._process.returncode is not None:
            await self.stop()
            self._process = await start_helper(__name__)
        requests, replies = self._process.stdin, self._process.stdout
        assert requests is not None
        assert replies is not None
        requests.write(b"%s %s\n" % (hashed, password.hex().encode()))
        async with TimeLimit(REPLY_MAX_S):
            reply = await replies.readline()
        if not reply:
            raise ChildProcessError("the process that hashes passwords has ended")
        matches, cpu_s = reply.split()
        return HashResult(matches == b"1", float(cpu_s))

    async def stop(self) -> None:
        process, self._process = self._process, None
        if process is not None:
            await kill_process(process)


def _serve() -> None:
    others = CryptContext(
        ["apr_md5_crypt", "md5_crypt", "sha256_crypt", "sha512_crypt", "ldap_sha1"]
    )
    for line in sys.stdin.buffer:
        started_s = time.process_time()
        hashed, _, digits = line.partition(b" ")
        password = bytes.fromhex(digits.decode())
        try:
            if hashed.startswith(b"$2"):
                matches = bcrypt.checkpw(password[:BCRYPT_BYTES_MAX], hashed)
            else:
                matches = others.verify(password, hashed)
        except ValueError:  # its message may quote the hash
            matches = False
        try:
            os.write(1, b"%d %f\n" % (matches, time.process_time() - started_s))
        except BrokenPipeError:
            return


if __name__ == "__main__":
    _serve()
