"""Control's side of the links to the workers: sends them the Status, keys, Plan and tables.

Large messages are encoded once, in a sealed memory file that all workers map (sealed_memory.py).
The publisher knows what each worker's link has accepted, so nothing is sent twice. It never waits
for a worker that doesn't read: what that worker has missed is sent later. The supervisor keeps the
newest files, so that a new worker can serve while control is down.
"""

from __future__ import annotations

import contextlib
import logging
import socket
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from functools import partial
from typing import Any, TypeVar

from gslb.http.tls.material import TlsSecrets
from gslb.model import Status
from gslb.runtime.link import Link, Packet, pack
from gslb.runtime.messages import (
    BULK,
    FullStatus,
    Hello,
    Message,
    NewKeys,
    NewPlan,
    NewTables,
    WantFull,
    diff,
)

NOTHING = -1  # no Status was sent

M = TypeVar("M", bound=Message)
log = logging.getLogger("gslb.control")


@dataclass(slots=True)
class WorkerLink:
    """One linked worker, and what its link has accepted."""

    link: Link
    greeted: bool = False  # it has sent Hello
    number: int = NOTHING  # the last Status that was sent
    bulk: dict[type, Packet] = field(default_factory=dict)  # the last message of each large kind


class Publisher:
    """Sends messages to the workers, and dispatches theirs to the components of control."""

    def __init__(self) -> None:
        self.status = Status()  # the newest
        self.number = 0
        self._new: dict[type, Message] = {}  # keys, Plan and tables that are not encoded yet
        self._bulk: dict[type, Packet] = {}  # the newest ones
        self._supervisor: socket.socket | None = None
        # values and packets that the supervisor must still get
        self._unkept: dict[str, object] = {}
        self._open = False  # nothing is sent before the first Status
        self._peers: dict[int, WorkerLink] = {}
        self._receivers: dict[type, Callable[[int, Any], None]] = {}  # by the kind of message
        self._on_lost: list[Callable[[int], None]] = []
        self._greeters: list[Callable[[], Iterable[Message]]] = []

    @property
    def slots(self) -> list[int]:
        """The workers that are linked."""
        return sorted(self._peers)

    def send_to(self, slot: int, message: Message) -> bool:
        """Send a message to one worker; False if it has no link, or lacks the newest Status."""
        peer = self._peers.get(slot)
        return peer is not None and peer.number == self.number and peer.link.send(message)

    def on(self, kind: type[M], receive: Callable[[int, M], None]) -> None:
        """Call `receive` with the slot and the message whenever a worker sends this kind."""
        self._receivers[kind] = receive

    def on_lost(self, lost: Callable[[int], None]) -> None:
        """Call `lost` with the slot whenever the link to a worker ends."""
        self._on_lost.append(lost)

    def greet_with(self, messages: Callable[[], Iterable[Message]]) -> None:
        """Send each new worker the result of `messages()`, before its first Plan."""
        self._greeters.append(messages)

    def greeting(self) -> list[Message]:
        """Return what a new worker gets before its first Plan."""
        return [message for messages in self._greeters for message in messages()]

    def join(self, slot: int, sock: socket.socket) -> None:
        """Take the link to worker `slot` that the supervisor made, in place of an older one."""
        old = self._peers.pop(slot, None)
        if old is not None:
            old.link.close()
            self._notify_lost(slot)

        def lost() -> None:
            if slot in self._peers and self._peers[slot].link.closed:
                del self._peers[slot]
                self._notify_lost(slot)

        self._peers[slot] = WorkerLink(Link(sock, partial(self._receive, slot), lost))

    def _notify_lost(self, slot: int) -> None:
        for lost in self._on_lost:
            lost(slot)

    def _greet(self, slot: int, has: frozenset[int]) -> None:
        """Send a new or lagging worker everything except the memory files that it has."""
        for message in self.greeting():
            self._peers[slot].link.send(message)
        present = {
            kind: packet
            for kind, packet in self._bulk.items()
            if packet.file and packet.file.number in has
        }
        self._peers[slot] = WorkerLink(self._peers[slot].link, greeted=True, bulk=present)
        self.settle()

    def _receive(self, slot: int, message: Message) -> None:
        if isinstance(message, Hello):
            self._greet(slot, message.has)
        elif isinstance(message, WantFull):
            self._peers[slot].number = NOTHING
            self.settle()
        elif type(message) in self._receivers:
            self._receivers[type(message)](slot, message)

    # To all workers

    def keys(self, keys: TlsSecrets) -> None:
        """Send new certificates. Call it before `renew` with a Plan that needs them."""
        self.renew(NewKeys(keys))

    def renew(self, message: NewKeys | NewPlan | NewTables) -> None:
        """Send new keys, a new Plan or new tables."""
        self._new[type(message)] = message
        self.settle()

    def publish(self, status: Status) -> None:
        """Send a new Status. After the first one, the workers begin to serve."""
        self.number += 1
        change = diff(self.status, status, self.number)
        self.status = status
        self._open = True
        self.keep(FullStatus.__name__, FullStatus(self.number, status))
        for peer in self._peers.values():
            if peer.number == self.number - 1 and peer.link.send(change):
                peer.number = self.number
        self.settle()

    def settle(self) -> None:
        """Send each worker what it lacks, as far as its link accepts it. Runs at every tick."""
        if not self._open:
            return
        try:
            for kind in tuple(self._new):
                self._bulk[kind] = pack(self._new[kind], in_file=True)
                self.keep(kind.__name__, self._bulk[kind])
                del self._new[kind]
            self._send_unkept()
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
        """Give the newest files to the supervisor, too, over this non-blocking socket."""
        self._supervisor = supervisor

    def keep(self, name: str, value: object) -> None:
        """Keep a value for the next control process, which finds it in `context.published`."""
        self._unkept[name] = value

    def _send_unkept(self) -> None:
        """Send the supervisor what it has not got yet."""
        if self._supervisor is None:
            return
        with contextlib.suppress(BlockingIOError):  # the next tick tries again
            for name, value in tuple(self._unkept.items()):
                packet = value if isinstance(value, Packet) else pack(value, in_file=True)
                assert packet.file is not None
                socket.send_fds(self._supervisor, [name.encode()], [packet.file.descriptor])
                del self._unkept[name]

    def close(self) -> None:
        for peer in self._peers.values():
            peer.link.close()
