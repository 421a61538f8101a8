"""A typed signal, for notifications that run against the direction of dependencies."""

from collections.abc import Callable


class Signal[**P]:
    """Calls its receivers synchronously, in the order in which they were connected.

    A component gets its dependencies through its constructor. If it must notify something that is
    built later, it owns a signal, and the other side connects to it. An exception in a receiver
    reaches the sender.

    Example:
        removed: Signal[[ServerKey]] = Signal()
        removed.connect(print)
        removed.send(("web", "web-1"))
    """

    def __init__(self) -> None:
        self._receivers: list[Callable[P, None]] = []

    def connect(self, receiver: Callable[P, None]) -> None:
        self._receivers.append(receiver)

    def send(self, *args: P.args, **kwargs: P.kwargs) -> None:
        for receiver in self._receivers:
            receiver(*args, **kwargs)
