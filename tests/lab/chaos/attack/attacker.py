"""One attacker, in a process of its own.

It runs as `python -m tests.lab.chaos.attack.attacker NAME BYTES_PER_S PORTS`, until it is killed.

It sends from 127.0.0.66, an address that no other client has. BYTES_PER_S 0: once a second.
"""

import contextlib
import json
import random
import socket
import sys
import threading
import time

from gslb.node.worker.client_limits import raise_descriptor_limit
from tests.lab.chaos.attack.attacks import ATTACKS, CHANGING, HOSTILE_PATH, Attack

ADDRESS = "127.0.0.66"
CONNECTIONS_PER_S = 200
LIFETIME_MIN_S = 5.0  # of a connection that stays open
PIECE_BYTES = 65_536


class Pace:
    """Waits so long that no more than `rate` bytes a second are sent."""

    def __init__(self, rate: int) -> None:
        self._rate = rate
        self._next = time.monotonic()

    def sent(self, size: int) -> None:
        """Call it after each piece."""
        self._next = max(self._next, time.monotonic() - 0.05) + (
            size / self._rate if self._rate else 1.0
        )
        time.sleep(max(0.0, self._next - time.monotonic()))


def connection(port: int) -> socket.socket:
    """A new connection to a port of this machine."""
    return socket.create_connection(("127.0.0.1", port), 5.0, source_address=(ADDRESS, 0))


def _read(sock: socket.socket) -> None:
    with contextlib.suppress(BlockingIOError):
        if not sock.recv(1 << 20, socket.MSG_DONTWAIT):
            raise ConnectionResetError


def send(sock: socket.socket, attack: Attack, pace: Pace, *, once: bool) -> None:
    """Sends `start`, then `repeat` until the peer closes the connection; once: only 64 KiB of it."""
    sock.sendall(attack.start)
    pace.sent(len(attack.start) if not once else 1)
    piece = attack.repeat * max(1, (PIECE_BYTES if once else 8_192) // max(1, len(attack.repeat)))
    while piece:
        sock.sendall(piece)
        if attack.reads:
            _read(sock)
        if once:
            break
        pace.sent(len(piece))
    with contextlib.suppress(TimeoutError):
        sock.settimeout(0.5 if attack.reads else 0.01)
        sock.recv(1)


def flood(attack: Attack, port: int, rate: int) -> None:
    """One connection after another."""
    pace = Pace(rate)
    while True:
        with contextlib.suppress(OSError), connection(port) as sock:
            send(sock, attack, pace, once=not rate)
        time.sleep(1 / CONNECTIONS_PER_S)


def datagrams(attack: Attack, port: int, rate: int) -> None:
    """Datagrams from changing ports, so that each worker gets some."""
    pace = Pace(rate)
    while True:
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
            sock.bind((ADDRESS, 0))
            for _ in range(10 if rate else 1):
                changing = b"%08x" % random.getrandbits(32)
                message = attack.start.replace(CHANGING, changing).replace(
                    CHANGING[:4], random.randbytes(4)
                )
                sock.sendto(message, ("127.0.0.1", port))
                pace.sent(len(attack.start))


def idle(attack: Attack, port: int) -> None:
    """Keeps connections open, as far as it is allowed, and replaces one after another."""
    raise_descriptor_limit()
    kept: list[socket.socket] = []
    while True:
        try:
            kept.append(connection(port))
            kept[-1].sendall(attack.start)
        except OSError:
            time.sleep(1 / CONNECTIONS_PER_S)
        if len(kept) >= attack.connections:
            time.sleep(max(1 / CONNECTIONS_PER_S, LIFETIME_MIN_S / attack.connections))
            kept.pop(0).close()


def serve(attack: Attack, port: int, region: int, rate: int) -> None:
    """Answers each request with the attack; for a server of a pool, requests are sent to it."""
    listener = socket.create_server(("127.0.0.1", port), backlog=100)

    def answer(sock: socket.socket) -> None:
        with contextlib.suppress(OSError), sock:
            sock.settimeout(5.0)
            while sock.recv(65_536):
                send(sock, attack, Pace(rate), once=not rate)

    def request() -> None:
        while True:
            with contextlib.suppress(OSError), connection(region) as sock:
                sock.sendall(b"GET %b HTTP/1.1\r\nHost: www.example.com\r\n\r\n" % HOSTILE_PATH)
                while sock.recv(65_536):
                    pass
            time.sleep(0.02 if rate else 1.0)

    if attack.position == "server":
        threading.Thread(target=request, daemon=True).start()
    while True:
        threading.Thread(target=answer, args=(listener.accept()[0],), daemon=True).start()


def main() -> None:
    """Run the attack that the command line names."""
    attack = ATTACKS[sys.argv[1]]
    rate = int(sys.argv[2])
    ports = json.loads(sys.argv[3])
    port = ports[attack.port]
    if attack.over == "udp":
        datagrams(attack, port, rate)
    elif attack.over == "idle":
        idle(attack, port)
    elif attack.over == "response":
        serve(attack, port, ports["8101"], rate)
    else:
        flood(attack, port, rate)


if __name__ == "__main__":
    main()
