"""The signer: a child process of control that has the private keys, and runs signing jobs.

It is this module, run as a program. It reads pickled jobs from standard input, and writes each
result, after its length, to standard output. It has no sockets, and never sees a query.
"""

import asyncio
import os
import pickle
import resource
import signal
import sys
from typing import cast

from gslb.common.linux import end_with_parent
from gslb.common.subprocesses import kill_process, start_helper
from gslb.errors import SigningError
lazy from gslb.control.dns.dnssec.jobs import OpenZones, SigningJob

_LENGTH_BYTES = 8


class SignerProcess:
    """Runs jobs one at a time in a signer, which is started when it is needed.

    Args:
        timeout_s: A signer that takes longer for one job is killed.
        niceness: Lowers its CPU priority.
    """

    def __init__(self, timeout_s: float, niceness: int = 0) -> None:
        self._timeout_s = timeout_s
        self._niceness = niceness
        self._process: asyncio.subprocess.Process | None = None
        self._lock = asyncio.Lock()

    async def run[T](self, job: SigningJob[T]) -> T:
        """Return the result of a job. Raises SigningError, also if the signer crashes or hangs."""
        async with self._lock:
            is_in_step = False
            try:
                async with asyncio.timeout(self._timeout_s):
                    result = await self._exchange(job)
                is_in_step = True
            except TimeoutError:
                raise SigningError(f"the signer took longer than {self._timeout_s:.0f} s") from None
            except EOFError, ConnectionError:
                raise SigningError("the signer has crashed; check the log and the memory") from None
            except OSError as error:
                raise SigningError(f"the signer can't be started: {error.strerror}") from None
            finally:
                # Otherwise the next job would get the result of this one.
                if not is_in_step:
                    await self._kill()
        if isinstance(result, SigningError):
            raise result
        return cast("T", result)

    async def close(self) -> None:
        """End the process after its current job, to free its memory."""
        async with self._lock:
            await self._kill()

    async def _kill(self) -> None:
        process = self._process
        self._process = None
        if process is not None:
            await kill_process(process)

    async def _exchange(self, job: SigningJob[object]) -> object:
        if self._process is None or self._process.returncode is not None:
            await self._kill()
            self._process = await start_helper(__name__, str(self._niceness))
        requests = self._process.stdin
        results = self._process.stdout
        assert requests is not None
        assert results is not None

        requests.write(pickle.dumps(job, pickle.HIGHEST_PROTOCOL))
        await requests.drain()
        length = int.from_bytes(await results.readexactly(_LENGTH_BYTES), "big")
        return pickle.loads(await results.readexactly(length))  # noqa: S301 - from our own child


def main() -> None:
    """Run jobs until control closes standard input."""
    signal.signal(signal.SIGPIPE, signal.SIG_DFL)
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))  # a core dump would contain the keys
    end_with_parent()
    os.nice(int(sys.argv[1]))

    open_zones: OpenZones = {}
    while True:
        try:
            job: SigningJob[object] = pickle.load(sys.stdin.buffer)  # noqa: S301 - from control
        except EOFError:
            return
        try:
            result = job.run(open_zones)
        except SigningError as error:
            result = error
        encoded = pickle.dumps(result, pickle.HIGHEST_PROTOCOL)
        sys.stdout.buffer.write(len(encoded).to_bytes(_LENGTH_BYTES, "big"))
        sys.stdout.buffer.write(encoded)
        sys.stdout.buffer.flush()


if __name__ == "__main__":
    main()
