"""One end of the socket between control and a worker. Sending never blocks.

A small message is in a packet, which it may share with others (`Link.send_soon`). A large one is in
a sealed memory file (sealed_memory.py), and the packet only carries its descriptor, so nothing waits
behind it, and all processes share its memory. If the other end doesn't read, `send` returns False.
Control then sends the worker a full copy later, while a worker drops its message.
"""

import asyncio
import contextlib
import fcntl
import pickle
import socket
import termios
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from gslb.common.socket_watch import SocketWatch
from gslb.common.tasks import Contained, current_tasks
from gslb.runtime.messages import FailedTasks, Message
from gslb.runtime.sealed_memory import SealedMemory
from gslb.runtime.sockets import receive

PACKET_MAX_BYTES = 32 << 10  # larger messages are sent in a memory file
WAITING_MAX_BYTES = 4 << 20  # the limit on packets that are queued because the socket is full
UNREAD_FILES_MAX = 16  # the limit on memory files that the other end may not have read yet
BATCH_MAX_BYTES = PACKET_MAX_BYTES // 2  # this leaves room for the list around the messages
IN_FILE = b"file"  # the content of a packet whose message is in the attached memory file
PACKETS_PER_TURN_MAX = 64  # after reading this many, let the event loop serve its other sockets
FAILURES_INTERVAL_S = 1.0


@dataclass(frozen=True, slots=True)
class Packet:
    """An encoded message, which can be sent over many links. A large one is in `file`."""

    content: bytes
    file: SealedMemory | None = None


def pack(message: object, *, in_file: bool = False) -> Packet:
    """Encode a message; with `in_file`, in a memory file even if it is small.

    Pickle is safe here: both ends were forked from one process and run the same code as the same
    user, and no other process has the socket.

    Raises:
        OSError: There is no memory or descriptor for the file.
    """
    buffers: list[pickle.PickleBuffer] = []
    content = pickle.dumps(message, 5, buffer_callback=buffers.append)
    if not in_file and not buffers and len(content) <= PACKET_MAX_BYTES:
        return Packet(content)
    return Packet(IN_FILE, SealedMemory.of([content, *(buffer.raw() for buffer in buffers)]))


def unpack(file: SealedMemory) -> Any:
    """Decode the message in a memory file. Its buffers are not copied, but stay in the file."""
    content, *buffers = file.parts()
    return pickle.loads(content, buffers=buffers)


class Link:
    """Sends and receives messages over a connected socket of the type SOCK_SEQPACKET.

    The link takes ownership of the socket and starts reading at once, so it must be created inside
    a running event loop.

    Args:
        sock: One end of a socket pair.
        on_message: Is called with each message that arrives.
        on_lost: Is called once if the other end closes or the socket fails, but not after `close`.
    """

    def __init__(
        self,
        sock: socket.socket,
        on_message: Callable[[Message], None],
        on_lost: Callable[[], None],
    ) -> None:
        sock.setblocking(False)
        self._sock: socket.socket | None = sock
        self._on_message = on_message
        self._on_disconnect = on_lost
        self._waiting: deque[Packet] = deque()
        self._waiting_bytes = 0
        self._unread_files = 0
        self._batch: list[bytes] = []  # the pickled messages of `send_soon`
        self._batch_bytes = 0
        self._loop = asyncio.get_running_loop()
        self._reader = SocketWatch(self._loop, sock.fileno(), self._read)
        self._writer: SocketWatch | None = None

    def send(self, message: Message | Packet) -> bool:
        """Send a message, or queue it if the socket is full. This never blocks.

        Returns:
            False if the message was not accepted, because the link is closed, its queue is full, or
            there is no memory for a file.
        """
        self._send_batch()  # the messages keep their order
        return self._send(message)

    def send_soon(self, message: Message) -> None:
        """Like `send`, but in one packet with the others of this iteration of the event loop.

        Each packet costs two system calls, and may wake the other process. The event loop doesn't
        sleep before the message is sent. If the link can't accept it, it is dropped.
        """
        content = pickle.dumps(message, 5)
        if self._batch_bytes + len(content) > BATCH_MAX_BYTES:
            self._send_batch()
        if not self._batch:
            self._loop.call_soon(self._send_batch)
        self._batch.append(content)
        self._batch_bytes += len(content)

    def _send_batch(self) -> None:
        if self._batch:
            batch, self._batch, self._batch_bytes = self._batch, [], 0
            self._send(batch)

    def _send(self, message: Message | Packet | list[bytes]) -> bool:
        if self._sock is None or self._waiting_bytes > WAITING_MAX_BYTES:
            return False
        try:
            packet = message if isinstance(message, Packet) else pack(message)
        except OSError:
            return False
        if packet.file is not None and not self._reserve_file(self._sock):
            return False
        if not self._waiting and self._write(self._sock, packet):
            return True
        if not self._waiting:
            self._writer = SocketWatch(
                self._loop, self._sock.fileno(), self._write_waiting, writable=True
            )
        self._waiting.append(packet)
        self._waiting_bytes += len(packet.content)
        return True

    def _reserve_file(self, sock: socket.socket) -> bool:
        """Count one more unread memory file, or return False at the limit.

        The number is limited because each file occupies memory until it has been read.
        """
        # If the socket's send queue is empty, the other end has read all earlier files.
        if not self._waiting and fcntl.ioctl(sock, termios.TIOCOUTQ, bytes(4)) == bytes(4):
            self._unread_files = 0
        if self._unread_files >= UNREAD_FILES_MAX:
            return False
        self._unread_files += 1
        return True

    def _write(self, sock: socket.socket, packet: Packet) -> bool:
        """Hand one packet to the kernel; False if there is no room."""
        try:
            if packet.file is None:
                sock.send(packet.content)
            else:
                socket.send_fds(sock, [packet.content], [packet.file.descriptor])
        except BlockingIOError:
            return False
        except OSError:
            # The other process has ended, or the kernel refuses the packet. A new link starts over.
            self._loop.call_soon(self._handle_disconnect)
        return True

    def _write_waiting(self) -> None:
        while self._sock is not None and self._waiting:
            if not self._write(self._sock, self._waiting[0]):
                return
            self._waiting_bytes -= len(self._waiting.popleft().content)
        if self._writer is not None:
            self._writer.cancel()

    def _read(self) -> None:
        for _ in range(PACKETS_PER_TURN_MAX):
            if self._sock is None:
                return
            try:
                content, descriptors = receive(self._sock, PACKET_MAX_BYTES, 1)
            except BlockingIOError:
                return
            except OSError:
                content = b""
                descriptors = []
            # closed, or no descriptor is left for the file
            if not content or (content == IN_FILE and not descriptors):
                self._handle_disconnect()
                return
            message = unpack(SealedMemory(descriptors[0])) if descriptors else pickle.loads(content)
            if isinstance(message, list):
                self._receive_batch(message)
            else:
                self._on_message(message)

    def _receive_batch(self, batch: list[bytes]) -> None:
        for content in batch:
            with Contained("a message from another process"):  # it must not lose the others
                self._on_message(pickle.loads(content))

    def _handle_disconnect(self) -> None:
        if self._sock is not None:
            self.close()
            self._on_disconnect()

    @property
    def closed(self) -> bool:
        return self._sock is None

    def close(self) -> None:
        """Close the socket, and drop the queued messages."""
        sock = self._sock
        self._sock = None
        if sock is not None:
            self._reader.cancel()
            if self._writer is not None:
                self._writer.cancel()
            sock.close()
            self._waiting.clear()


def watch_channel(
    channel: socket.socket, on_packet: Callable[[bytes, list[socket.socket]], None]
) -> None:
    """Call `on_packet` with each packet from the supervisor, and the sockets attached to it.

    There are three kinds of packets: the slot of a worker, with the socket of its link; the word
    `dns`, with sockets to serve; and an event.
    """
    loop = asyncio.get_running_loop()
    channel.setblocking(False)

    def readable() -> None:
        try:
            data, descriptors = receive(channel, PACKET_MAX_BYTES, 4)
        except BlockingIOError:
            return
        except ConnectionResetError:
            # The supervisor has restarted in place before it read all of our packets.
            data = b""
        if not data:
            watch.cancel()
            return
        on_packet(data, [socket.socket(fileno=descriptor) for descriptor in descriptors])

    watch = SocketWatch(loop, channel.fileno(), readable)


def request_link(channel: socket.socket) -> None:
    """Ask the supervisor for a new link to control."""
    with contextlib.suppress(OSError):  # a full channel already contains a request
        channel.send(b"link")


async def report_failures(send: Callable[[Message], object]) -> None:
    """Keep telling control, which may be a new process, about the failed tasks of this process."""
    while True:
        if failures := current_tasks.get().failures.recent():
            send(FailedTasks(failures))
        await asyncio.sleep(FAILURES_INTERVAL_S)
