"""Control's side of the links to the workers: sends them the Status, keys, Plan and tables.

Large messages are encoded once, in a sealed memory file that all workers map (sealed_memory.py).
The publisher knows what each worker's link has accepted, so nothing is sent twice. It never waits
for a worker that doesn't read: what that worker has missed is sent later. The supervisor keeps the
newest files, so that a new worker can serve while control is down.
"""

import contextlib
import logging
import socket
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from functools import partial
from typing import Any, cast

from gslb.http.tls.material import TlsSecrets
from gslb.model import Status
from gslb.runtime.link import Link, Packet, pack, unpack
from gslb.runtime.messages import (
    BULK,
    FullStatus,
    Hello,
    Message,
    NewKeys,
    diff,
)

NO_STATUS = -1  # the Status number of a worker that needs a full Status

log = logging.getLogger("gslb.control")


@dataclass(slots=True)
class WorkerLink:
    """The link to one worker, and what that worker has been sent.

    Attributes:
        link: The connection to the worker.
        greeted: Whether the worker has sent Hello.
        number: The number of the last Status that the link has accepted.
        bulk: The last packet that the link has accepted of each type in BULK.
    """

    link: Link
    greeted: bool = False
    number: int = NO_STATUS
    bulk: dict[type, Packet] = field(default_factory=dict)


class Publisher:
    """Keeps all workers up to date, and dispatches their messages to the components of control.

    Control calls `join` for each link that the supervisor creates. `publish` sends a new Status to
    all workers, and `renew` a new Plan, new keys or new tables. Whatever a worker's link can't
    accept at once is sent by a later call of `settle`. Components register for the workers'
    messages with `on`, and reply with `send_to`.

    A worker is identified by its slot, which is the index of its row in the scoreboard.

    Attributes:
        status: The newest Status.
        number: Its sequence number.
    """

    def __init__(self) -> None:
        self.status = Status()
        self.number = 0
        # The newest keys, Plan and tables, by type. `settle` encodes them into `_bulk`.
        self._unencoded: dict[type, Message] = {}
        self._bulk: dict[type, Packet] = {}
        self._supervisor: socket.socket | None = None
        # The values and packets that have yet to be sent to the supervisor, by name.
        self._for_supervisor: dict[str, object] = {}
        self._peers: dict[int, WorkerLink] = {}
        self._receivers: dict[type, list[Callable[[int, Any], None]]] = {}  # by kind of message
        self._disconnect_callbacks: list[Callable[[int], None]] = []
        self._greeting_sources: list[Callable[[], Iterable[Message]]] = []

    @property
    def slots(self) -> list[int]:
        """The slots of the workers that have a link."""
        return sorted(self._peers)

    def send_to(self, slot: int, message: Message) -> bool:
        """Send a message to one worker; False if it has no link, or lacks the newest Status."""
        peer = self._peers.get(slot)
        return peer is not None and peer.number == self.number and peer.link.send(message)

    def on[M: Message](self, kind: type[M], receive: Callable[[int, M], None]) -> None:
        """Call `receive` with the slot and the message whenever a worker sends this kind."""
        self._receivers.setdefault(kind, []).append(receive)

    def on_lost(self, lost: Callable[[int], None]) -> None:
        """Call `lost` with the slot whenever the link to a worker ends."""
        self._disconnect_callbacks.append(lost)

    def greet_with(self, messages: Callable[[], Iterable[Message]]) -> None:
        """Send each new worker the result of `messages()`, before its first Plan."""
        self._greeting_sources.append(messages)

    def greeting(self) -> list[Message]:
        """Return what a new worker gets before its first Plan."""
        return [message for messages in self._greeting_sources for message in messages()]

    def join(self, slot: int, sock: socket.socket) -> None:
        """Use a new link from the supervisor to worker `slot`, and close any older one."""
        old = self._peers.pop(slot, None)
        if old is not None:
            old.link.close()
            self._notify_disconnect(slot)

        def on_disconnect() -> None:
            if slot in self._peers and self._peers[slot].link.closed:
                del self._peers[slot]
                self._notify_disconnect(slot)

        self._peers[slot] = WorkerLink(Link(sock, partial(self._receive, slot), on_disconnect))

    def _notify_disconnect(self, slot: int) -> None:
        for callback in self._disconnect_callbacks:
            callback(slot)

    def _greet(self, slot: int, known_files: frozenset[int]) -> None:
        """Send a new or lagging worker everything except the memory files that it has."""
        for message in self.greeting():
            self._peers[slot].link.send(message)
        known_packets = {
            kind: packet
            for kind, packet in self._bulk.items()
            if packet.file and packet.file.number in known_files
        }
        self._peers[slot] = WorkerLink(self._peers[slot].link, greeted=True, bulk=known_packets)
        self.settle()

    def _receive(self, slot: int, message: Message) -> None:
        if isinstance(message, Hello):
            self._greet(slot, message.has)
        for receive in self._receivers.get(type(message), ()):
            receive(slot, message)

    # To all workers

    def keys(self, keys: TlsSecrets) -> None:
        """Send new certificates. Call it before `renew` with a Plan that needs them."""
        self.renew(NewKeys(keys))

    def renew(self, message: Message) -> None:
        """Send a message of a type in BULK, which replaces the last one of that type."""
        self._unencoded.pop(type(message), None)  # it may build on one that is waiting, too
        self._unencoded[type(message)] = message
        self.settle()

    def newest[M: Message](self, kind: type[M]) -> M | None:
        """Return the last message of this type that `renew` has got. Its buffers are mapped."""
        if kind in self._unencoded:
            return cast("M", self._unencoded[kind])
        packet = self._bulk.get(kind)
        return cast("M", unpack(packet.file)) if packet and packet.file else None

    def publish(self, status: Status) -> None:
        """Send a new Status. After the first one, the workers begin to serve."""
        self.number += 1
        change = diff(self.status, status, self.number)
        self.status = status
        self.keep(FullStatus.__name__, FullStatus(self.number, status))
        for peer in self._peers.values():
            if peer.number == self.number - 1 and peer.link.send(change):
                peer.number = self.number
        self.settle()

    def settle(self) -> None:
        """Send each worker what it lacks, as far as its link accepts it. Runs at every tick."""
        if not self.number:  # nothing is sent before the first Status
            return
        try:
            for kind in tuple(self._unencoded):
                self._bulk[kind] = pack(self._unencoded[kind], in_file=True)
                self.keep(kind.__name__, self._bulk[kind])
                del self._unencoded[kind]
            self._send_to_supervisor()
        except OSError as error:  # no memory or no descriptor: the next tick tries again
            log.error("can't publish: %s", error)
        for peer in self._peers.values():
            if not peer.greeted:
                continue
            if peer.number != self.number and peer.link.send(FullStatus(self.number, self.status)):
                peer.number = self.number
            for kind in BULK:
                newest = self._bulk.get(kind)
                if newest is None or peer.bulk.get(kind) is newest:
                    continue
                if not peer.link.send(newest):
                    break  # in order: a Plan needs its certificates
                peer.bulk[kind] = newest

    def keep_in(self, supervisor: socket.socket) -> None:
        """Set the non-blocking socket over which the supervisor gets the newest memory files."""
        self._supervisor = supervisor

    def keep(self, name: str, value: object) -> None:
        """Keep a value for the next control process, which finds it in `context.published`."""
        self._for_supervisor[name] = value

    def _send_to_supervisor(self) -> None:
        """Send the values from `keep` to the supervisor, as far as its socket accepts them."""
        if self._supervisor is None:
            return
        with contextlib.suppress(BlockingIOError):  # the next tick tries again
            for name, value in tuple(self._for_supervisor.items()):
                packet = value if isinstance(value, Packet) else pack(value, in_file=True)
                assert packet.file is not None
                socket.send_fds(self._supervisor, [name.encode()], [packet.file.descriptor])
                del self._for_supervisor[name]

    def close(self) -> None:
        for peer in self._peers.values():
            peer.link.close()
