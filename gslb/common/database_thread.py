"""Runs the calls to a SQLite file of history in one thread, and reports its failures.

A node works without its history, so a failure is only logged, and a damaged file is replaced.
"""

import asyncio
import logging
from collections.abc import Callable
from typing import Any

from gslb.common.tasks import SerialExecutor
from gslb.errors import DatabaseUnavailable

log = logging.getLogger("gslb.history")


class DatabaseThread:
    """The thread of one database.

    Args:
        name: The name of the thread.
        discard: Removes a damaged file, so that the next call creates a new one.
        on_failure: The log message for the first of consecutive failures.
        on_recovery: The log message for the first successful write after them.

    Attributes:
        error: Why the database can't be used, or None.
    """

    def __init__(
        self, name: str, discard: Callable[[], object], *, on_failure: str, on_recovery: str
    ) -> None:
        self._executor = SerialExecutor(name)
        self._discard = discard
        self._on_failure = on_failure
        self._on_recovery = on_recovery
        self.error: str | None = None

    async def call[T](self, work: Callable[..., T], *args: Any) -> T:
        """Call a method of the database. Raises DatabaseUnavailable."""
        loop = asyncio.get_running_loop()
        try:
            return await loop.run_in_executor(self._executor, work, *args)
        except DatabaseUnavailable as error:
            if not self.error:
                self.error = str(error)
                log.error(self._on_failure, extra={"reason": self.error})
            if error.corrupt:
                await loop.run_in_executor(self._executor, self._discard)
            raise

    async def write(self, work: Callable[..., object], *args: Any) -> None:
        """Like `call`, but success clears `error`. A read doesn't: it also works on a full disk."""
        await self.call(work, *args)
        if self.error:
            log.info(self._on_recovery)
            self.error = None

    def shutdown(self) -> None:
        self._executor.shutdown(wait=False)
