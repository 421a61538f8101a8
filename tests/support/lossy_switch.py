"""An Ethernet switch in user space that drops and delays frames: the network of tests/chaos, as netem may be missing.

`python -m tests.support.lossy_switch HOST=INTERFACE …` forwards frames between interfaces until its standard input
ends. An input line such as `{"from": "a", "to": "b", "loss": 0.3, "delay_s": 0.1}` sets the rule for frames from one
host to another; `"larger_than": 1200` loses only frames with more bytes. The switch answers with an empty line when the
rule is active.
"""

from __future__ import annotations

import heapq
import json
import os
import random
import selectors
import socket
import sys
import time

# virtio's header, Ethernet's, and what one segmentation offload can hold
FRAME_MAX_BYTES = 10 + 14 + 65_536
QUEUE_MAX = 10_000  # delayed frames; more are dropped, as in a real switch
ETH_P_ALL = 3
SOL_PACKET = 263
PACKET_VNET_HDR = 15
PACKET_IGNORE_OUTGOING = 23


def _open(interface: str) -> socket.socket:
    """A socket for all frames of an interface, each with a virtio header (it says what checksum offload left to do)."""
    opened = socket.socket(socket.AF_PACKET, socket.SOCK_RAW, 0)
    opened.setsockopt(SOL_PACKET, PACKET_VNET_HDR, 1)
    opened.setsockopt(SOL_PACKET, PACKET_IGNORE_OUTGOING, 1)
    opened.bind((interface, ETH_P_ALL))
    opened.setblocking(False)
    return opened


class LossySwitch:
    """Learns the port of each MAC address, applies the rules, and queues delayed frames."""

    def __init__(self, ports: dict[str, socket.socket], seed: int) -> None:
        self._ports = ports
        self._random = random.Random(seed)
        self._port_of: dict[bytes, str] = {}
        self._rules: dict[tuple[str, str], tuple[float, float, int]] = {}
        self._delayed: list[tuple[float, int, str, bytes]] = []
        self._count = 0

    def set_rule(self, line: str) -> None:
        """Sets the rule for frames from one host to another."""
        rule = json.loads(line)
        numbers = rule.get("loss", 0.0), rule.get("delay_s", 0.0), rule.get("larger_than", 0)
        self._rules[rule["from"], rule["to"]] = numbers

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
                loss, delay_s, larger_than = self._rules.get((source, port), (0.0, 0.0, 0))
                if (self._random.random() < loss and len(frame) > larger_than) or len(
                    self._delayed
                ) >= QUEUE_MAX:
                    continue
                self._count += 1
                heapq.heappush(self._delayed, (now + delay_s, self._count, port, frame))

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
        os.write(1, b"\n")
        wait_s: float | None = None
        while True:
            for key, _ in selector.select(wait_s):
                if key.data is not None:
                    switch.receive(key.data, time.monotonic())
                    continue
                received = os.read(0, 65_536)
                if not received:
                    return
                for line in received.decode().splitlines():
                    switch.set_rule(line)
                    os.write(1, b"\n")
            wait_s = switch.send_due(time.monotonic())


if __name__ == "__main__":
    main()
