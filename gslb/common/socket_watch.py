"""Calls back while a socket is readable or writable. Use this instead of `add_reader` and `add_writer`.

If a socket has an error, such as a reset, asyncio keeps calling its callbacks. uvloop calls them one
last time, and then drops them. A reader that gets the data before the reset in that call would
never see the reset. So a dropped callback is registered again.

uvloop doesn't say that it has dropped a callback, but it held the only reference to it. A weak
reference therefore notices that at once, and unlike a check after each call, it costs no time.
"""

import asyncio
import weakref
from collections.abc import Callable
from functools import partial


class SocketWatch:
    """Calls `callback` whenever the descriptor is readable, or else writable, until `cancel`.

    Cancel it before the descriptor is closed. A descriptor can have one watch of each kind.
    """

    __slots__ = ("_callback", "_descriptor", "_loop", "_registration", "_writable")

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        descriptor: int,
        callback: Callable[[], None],
        *,
        writable: bool = False,
    ) -> None:
        self._loop = loop
        self._descriptor = descriptor
        self._callback: Callable[[], None] | None = callback  # None once it is cancelled
        self._writable = writable
        self._registration: object = None
        self._register()

    def cancel(self) -> None:
        """Stop the calls. A second call does nothing, since the descriptor may be in new use."""
        if self._callback is not None:
            self._callback = None
            self._unregister()

    def _register(self) -> None:
        if self._callback is None:
            return
        self._unregister()  # after an error, uvloop refuses a new callback until this is done
        call = partial(self._callback)
        add = self._loop.add_writer if self._writable else self._loop.add_reader
        add(self._descriptor, call)
        if not isinstance(self._loop, asyncio.BaseEventLoop):
            self._registration = weakref.ref(call, self._on_dropped)

    def _unregister(self) -> None:
        self._registration = None
        remove = self._loop.remove_writer if self._writable else self._loop.remove_reader
        remove(self._descriptor)

    def _on_dropped(self, _registration: object) -> None:
        if not self._loop.is_closed():
            self._loop.call_soon(self._register)
