"""The interface of a worker's data plane: DNS, the front door, or a region's proxy.

A plane begins to read from its listening sockets when it gets its first World, never before: a
worker without a Plan and a Status must not answer.
"""

import socket
from collections.abc import Callable, Generator, Mapping

from gslb.model import Plan, World
from gslb.runtime.messages import Message

Send = Callable[[Message], bool]  # sends to control; returns False without a link


class DataPlane:
    """The base class for the part of a worker that serves clients.

    The Worker handles the link to control, and calls these methods. A subclass overrides those that
    it needs. To shut down, the Worker calls `drain`, waits until `active` is 0 or the time is up,
    and then calls `close`.
    """

    def prepare(self, plan: Plan) -> Generator[None]:
        """Do slow work for the Plan of the next `swap`, and yield often. Clients see no change."""
        yield from ()

    async def swap(self, world: World) -> None:
        """Use `world` from now on. The first call starts reading from the sockets."""

    def take(self, message: Message) -> None:
        """Handle any other message from control. It may arrive before the first World."""

    def linked(self) -> None:
        """Called for each new link to control, which may be a new process."""

    def listen(self, udp: socket.socket, known_udp: socket.socket, tcp: socket.socket) -> None:
        """Answer DNS on a new address of the machine, too."""

    def drain(self, grace_s: float, *, handover: bool) -> None:
        """Stop accepting connections.

        Args:
            grace_s: `close` follows within this time.
            handover: Whether a new process has taken over.
        """

    @property
    def active(self) -> int:
        """The number of open connections that a drain waits for."""
        return 0

    @property
    def internal_connections(self) -> Mapping[str, int]:
        """Those of `active` that belong to the application and not to clients, by pool."""
        return {}

    def close(self) -> None:
        """Close all open connections."""
