"""An Ethernet switch in user space that drops and delays frames, as netem may be missing. `Network` starts it.

`python -m tests.support.hosts.lossy_switch HOST=INTERFACE …` forwards frames between interfaces until its stdin
ends. An input line such as `[["a", "b", {"loss": 0.3}]]` sets the `Link` from one host to another. The switch answers
with an empty line when all links of the line are active.
"""

import heapq
import json
import os
import random
import selectors
import socket
import sys
import time
from collections import defaultdict
from dataclasses import dataclass

# virtio's header, Ethernet's, and what one segmentation offload can hold
FRAME_MAX_BYTES = 10 + 14 + 65_536
QUEUE_MAX = 10_000  # delayed frames; more are dropped, as in a real switch
RECEIVE_BUFFER_BYTES = 4 << 20  # so that a burst is not lost while the switch waits for a CPU
ETHERTYPE_ARP = b"\x08\x06"
ETHERTYPE_IPV6 = b"\x86\xdd"
ICMPV6 = 58
NEIGHBOR_DISCOVERY = (135, 136)  # the types of solicitations and advertisements
ETH_P_ALL = 3
SO_RCVBUFFORCE = 33
SOL_PACKET = 263
PACKET_VNET_HDR = 15
PACKET_IGNORE_OUTGOING = 23


@dataclass(frozen=True)
class Link:
    """What happens to the frames from one host to another."""

    loss: float = 0.0  # a probability
    delay_s: float = 0.0
    jitter_s: float = 0.0  # the delay varies by up to this much, in both directions
    larger_than_bytes: int = 0  # only larger frames are lost


def _open(interface: str) -> socket.socket:
    """A socket for all frames of an interface, each with a virtio header (it says what checksum offload left to do)."""
    opened = socket.socket(socket.AF_PACKET, socket.SOCK_RAW, 0)
    opened.setsockopt(SOL_PACKET, PACKET_VNET_HDR, 1)
    opened.setsockopt(SOL_PACKET, PACKET_IGNORE_OUTGOING, 1)
    opened.setsockopt(socket.SOL_SOCKET, SO_RCVBUFFORCE, RECEIVE_BUFFER_BYTES)
    opened.bind((interface, ETH_P_ALL))
    opened.setblocking(False)
    return opened


def _resolves_address(frame: bytes) -> bool:
    """Whether a frame is ARP, or its counterpart in IPv6."""
    if frame[22:24] == ETHERTYPE_IPV6:
        return frame[30] == ICMPV6 and frame[64] in NEIGHBOR_DISCOVERY
    return frame[22:24] == ETHERTYPE_ARP


class LossySwitch:
    """Learns the port of each MAC address, and drops or delays frames as their link requires."""

    def __init__(self, ports: dict[str, socket.socket], seed: int) -> None:
        self._ports = ports
        self._random = random.Random(seed)
        self._port_of: dict[bytes, str] = {}
        self._links = defaultdict[tuple[str, str], Link](Link)
        self._last_due = defaultdict[tuple[str, str], float](float)
        self._delayed: list[tuple[float, int, str, bytes]] = []
        self._count = 0

    def set_links(self, line: str) -> None:
        for source, target, settings in json.loads(line):
            self._links[source, target] = Link(**settings)

    def receive(self, source: str, now: float) -> None:
        """Reads all frames that arrived on one port."""
        while True:
            try:
                frame = self._ports[source].recv(FRAME_MAX_BYTES)
            except OSError:  # no more, or the interface is down
                return
            target = frame[10:16]
            sender = frame[16:22]
            self._port_of[sender] = source
            target_port = self._port_of.get(target)
            for port in (
                [target_port] if target_port else [port for port in self._ports if port != source]
            ):
                self._forward(frame, source, port, now)

    def _forward(self, frame: bytes, source: str, target: str, now: float) -> None:
        due = now
        # ARP doesn't cross the Internet. Losing it would turn silence into "No route to host".
        if not _resolves_address(frame):
            link = self._links[source, target]
            if self._random.random() < link.loss and len(frame) > link.larger_than_bytes:
                return
            due += link.delay_s + self._random.uniform(-link.jitter_s, link.jitter_s)
            # Real jitter comes from queues, which keep the order. TCP takes reordering for loss.
            due = max(due, self._last_due[source, target])
            self._last_due[source, target] = due
        if len(self._delayed) < QUEUE_MAX:
            self._count += 1
            heapq.heappush(self._delayed, (due, self._count, target, frame))

    def send_due(self, now: float) -> float | None:
        """Sends the frames that are due; returns the seconds until the next one, None if there is none."""
        while self._delayed and self._delayed[0][0] <= now:
            _, _, port, frame = heapq.heappop(self._delayed)
            try:
                self._ports[port].send(frame)
            except OSError:  # the interface is down, or its queue full: lost
                continue
        return self._delayed[0][0] - now if self._delayed else None


def main() -> None:
    """Runs the switch as the module describes."""
    ports = {
        host: _open(interface)
        for host, _, interface in (argument.partition("=") for argument in sys.argv[1:])
    }
    switch = LossySwitch(ports, seed=1)
    with selectors.DefaultSelector() as selector:
        for host, opened in ports.items():
            selector.register(opened, selectors.EVENT_READ, host)
        selector.register(0, selectors.EVENT_READ)
        wait_s: float | None = None
        while True:
            for key, _ in selector.select(wait_s):
                if key.data is not None:
                    switch.receive(key.data, time.monotonic())
                    continue
                line = sys.stdin.readline()
                if not line:
                    return
                switch.set_links(line)
                os.write(1, b"\n")
            wait_s = switch.send_due(time.monotonic())


if __name__ == "__main__":
    main()
