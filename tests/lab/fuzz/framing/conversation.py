"""One seed is one client connection through a new Proxy to a server.

The seed decides everything: Unix sockets deliver at once, both peers act between the turns of the event loop, and no
timer expires.
"""

import asyncio
import contextlib
import gzip
import socket
import tempfile
from dataclasses import dataclass, field, replace
from itertools import zip_longest
from random import Random
from unittest.mock import patch

import uvloop

from gslb.balancer.proxy.proxy import Proxy
from gslb.model import CompressionRule, HeadEdits, Plan, Route, Server, Status, World
from tests.lab.fuzz.framing import inputs
from tests.lab.fuzz.framing.readers import (
    Message,
    our_requests,
    our_response,
    read_with_h11,
    read_with_llhttp,
)
from tests.support.measuring.counters import local_counters
from tests.support.proxy.proxy_harness import plan_of, pool_of

QUIET_TURNS = 30  # after so many turns without data, the proxy has nothing more to do
FRAMING = {b"content-length", b"transfer-encoding"}
EDITS = HeadEdits(add=(("X-Added", "a"),), remove=("X-Removed",))
ROUTES = (
    Route("web"),
    Route("web"),
    Route("web", request_fields=EDITS, response_fields=EDITS),
    Route("web", compression=CompressionRule(min_bytes=1)),
)


class LoopWithoutTimers(uvloop.Loop):
    def call_later(self, _delay, callback, *args, context=None):
        return super().call_later(1e6, callback, *args, context=context)


@dataclass
class Peer:
    """The client, or one connection of the server."""

    sock: socket.socket
    unsent: list[bytes | None] = field(default_factory=list)  # None is a half-close
    sent: list[bytes | None] = field(default_factory=list)
    received: bytes = b""
    is_closed: bool = False  # by the proxy
    answered: int = 0

    def send(self) -> None:
        piece = self.unsent.pop(0)
        self.sent.append(piece)
        with contextlib.suppress(ConnectionError):
            if piece is None:
                self.sock.shutdown(socket.SHUT_WR)
            elif rest := piece[self.sock.send(piece, socket.MSG_DONTWAIT) :]:
                self.unsent.insert(0, rest)

    def receive(self) -> bool:
        try:
            data = self.sock.recv(65_536, socket.MSG_DONTWAIT)
        except BlockingIOError:
            return False
        except ConnectionError:
            data = b""
        self.received += data
        self.is_closed = not data
        return True


class Conversation:
    """`run` raises an exception for a finding."""

    def __init__(self, seed: int) -> None:
        self.rng = rng = Random(seed)
        self.route = rng.choice(ROUTES)
        self.buffer = rng.choice((None, False, True))
        self.answers_early = rng.random() < 0.1  # before the end of the request's body
        self.data = b""  # all that the client sends
        self.requests: list[Message] = []  # as we read them
        self.responses: list[Message | None] = []  # as we read those that the server has sent
        self.peers: list[Peer] = []  # the client is the first

    def run(self) -> None:
        self._draw_requests()
        with (
            patch("gslb.balancer.proxy.servers.connector.RELAY_CLOSE_S", 0.0),  # it needs a timer
            tempfile.TemporaryDirectory() as folder,
            socket.create_server(f"{folder}/server", family=socket.AF_UNIX) as listener,
            asyncio.Runner(loop_factory=LoopWithoutTimers) as runner,
        ):
            listener.setblocking(False)
            runner.run(self._run_proxy(listener))
        self._check_requests()
        self._check_responses()

    def transcript(self) -> str:
        lines = [f"route {ROUTES.index(self.route)}, buffer: {self.buffer}"]
        for number, peer in enumerate(self.peers):
            name = f"server connection {number}" if number else "client"
            lines += (f"{name} sent {peer.sent}", f"{name} received {peer.received}")
        return "\n".join(lines)

    def _draw_requests(self) -> None:
        rng = self.rng
        while True:
            self.data = b"".join(inputs.request(rng) for _ in range(rng.randint(1, 5)))
            self.requests = our_requests(self.data)
            # gslb forwards any method, and raw bytes in a query. llhttp refuses the one, and h11 the other.
            if all(one.method in inputs.METHODS and one.target.isascii() for one in self.requests):
                break

    def _plan(self, path: str) -> Plan:
        server = Server("web-1", f"unix:{path}", 0)
        pool = replace(pool_of([], attempts=1), servers=(server,), buffer=self.buffer)
        return plan_of(pool, routes=(self.route,))

    async def _run_proxy(self, listener: socket.socket) -> None:
        plan = self._plan(listener.getsockname())
        proxy = Proxy(plan, local_counters(plan), clock=lambda: 1000.0)
        proxy.swap(World(plan, Status()))
        client, accepted = socket.socketpair()
        self.peers.append(Peer(client, inputs.split(self.rng, self.data)))
        try:
            await asyncio.get_running_loop().connect_accepted_socket(proxy.protocol, accepted)
            await self._exchange(listener)
        finally:
            proxy.close()
            for peer in self.peers:
                peer.sock.close()
            await asyncio.sleep(0)

    async def _exchange(self, listener: socket.socket) -> None:
        # A fast client pipelines, and a slow one often has its response first.
        client_pace = self.rng.choice((1, 0.5, 0.1))
        quiet_turns = 0
        while quiet_turns < QUIET_TURNS:
            await asyncio.sleep(0)
            quiet_turns += 1
            with contextlib.suppress(BlockingIOError):
                self.peers.append(Peer(listener.accept()[0]))
            for peer in self.peers:
                if peer.is_closed:
                    continue
                is_server = peer is not self.peers[0]
                if peer.receive():
                    quiet_turns = 0
                    if is_server:
                        self._answer(peer)
                if peer.unsent:
                    quiet_turns = 0
                    if is_server or self.rng.random() < client_pace:
                        peer.send()

    def _answer(self, server: Peer) -> None:
        for request in read_with_h11(server.received)[server.answered :]:
            if not (request.is_complete or self.answers_early):
                return
            data = inputs.response(self.rng)
            response, surplus = our_response(data, request.method)
            self.responses.append(response)
            server.answered += 1
            # If the surplus came later, no proxy could tell it from the next response.
            server.unsent += inputs.split(self.rng, data.removesuffix(surplus))
            server.unsent[-1] += surplus
            if response is None or not response.is_complete or response.ends_with_close:
                server.unsent.append(None)

    def _check_requests(self) -> None:
        forwarded = [one for server in self.peers[1:] for one in _read(server.received)]
        assert len(forwarded) <= len(self.requests), f"a smuggled request: {forwarded}"
        for ours, theirs in zip(self.requests, forwarded, strict=False):
            # An early response ends the upload.
            _compare(ours, theirs, may_be_cut=self.answers_early)

    def _check_responses(self) -> None:
        client = self.peers[0]
        # An invalid head after the last request gets a response, too.
        delivered = _read(client.received, [one.method for one in self.requests] + [b"GET"])
        for request, ours, theirs in zip_longest(self.requests, self.responses, delivered):
            is_valid = request is not None and request.is_complete
            if theirs is None:
                assert not is_valid, f"no response to {request}"
                return

            if error := theirs.fields.get(b"x-gslb-error"):
                assert error != b"internal_error", "an exception in the proxy"
                assert ours is None or not is_valid, f"{error} instead of {ours}"
            else:
                assert ours is not None, f"a smuggled response: {theirs}"
                if not theirs.is_complete and not theirs.fields.keys() & FRAMING:
                    # Only a reset could show that this body is cut, and Unix sockets have none.
                    theirs.is_complete = client.is_closed and ours.is_complete and is_valid
                if theirs.is_complete and theirs.body and b"content-encoding" in theirs.fields:
                    theirs.body = gzip.decompress(theirs.body)
                _compare(ours, theirs, may_be_cut=not is_valid)

            if not theirs.is_complete or b"close" in theirs.fields.get(b"connection", b""):
                assert client.is_closed, f"the connection stays open after {theirs}"
                assert theirs is delivered[-1], f"a response after the last one: {delivered}"
                return


def _read(data: bytes, methods: list[bytes] | None = None) -> list[Message]:
    by_h11 = read_with_h11(data, methods)
    by_llhttp = read_with_llhttp(data, methods)
    assert by_h11 == by_llhttp, f"h11 reads {by_h11}, but llhttp {by_llhttp}"
    return by_h11


def _compare(ours: Message, theirs: Message, *, may_be_cut: bool) -> None:
    if not theirs.is_complete and (may_be_cut or not ours.is_complete):
        # How much of a broken body is forwarded depends on the pieces in which it arrives.
        ours = replace(ours, body=theirs.body, is_complete=False)
    assert ours == theirs, f"gslb reads {ours}, but h11 and llhttp {theirs}"
