"""The old name server of a domain is asked gently, and can't harm who asks."""

import asyncio
import socket
import threading
import time

import dns.message
import dns.rdatatype
import dns.rrset
import pytest

from gslb.errors import GslbError
from gslb.tools.delegation import queries
from gslb.tools.delegation.queries import TRIES
from gslb.tools.migration import old_server
from gslb.tools.migration.dns_answers import DnsAnswer, Question
from gslb.tools.migration.old_server import FAILED_MAX, NO_ANSWER, PER_SECOND, OldServer
from tests.support.dns.dns_server import DnsServer

ZONE = "example.com"
WWW = Question("www.example.com", "A")


def ask(port, count=1, report=lambda _: None):
    old = OldServer(queries.ServerAddress("old", "127.0.0.1", port), report)
    return asyncio.run(old.answers(ZONE, [(WWW, "")] * count))


def test_the_old_name_server_gets_no_more_queries_than_promised(monkeypatch):
    monkeypatch.setattr(old_server, "PROGRESS_S", 0.0)
    sent = []
    with DnsServer() as server:
        server.records = {WWW: (60, ["192.0.2.1"])}
        started = time.monotonic()
        answers = ask(server.port, 50, sent.append)
        took_s = time.monotonic() - started
    assert answers == [DnsAnswer(frozenset({"192.0.2.1"}), 60)] * 50
    assert [int(message.split()[0]) for message in sent] == list(range(1, 51))
    assert took_s >= 49 / PER_SECOND


def test_long_answers_come_over_tcp():
    with DnsServer() as server:
        server.records = {WWW: (60, [f"192.0.2.{number}" for number in range(200)])}
        assert len(ask(server.port)[0].data) == 200


def test_a_server_that_stops_answering_is_left_alone(monkeypatch):
    monkeypatch.setattr(queries, "TRY_S", 0.05)
    with DnsServer() as server:
        server.silent = True
        assert ask(server.port, 2) == [NO_ANSWER] * 2
        with pytest.raises(GslbError, match="stopped answering"):
            ask(server.port, 10_000)
        assert len(server.queries) < 2 * TRIES * FAILED_MAX


class Flood:
    """A server that never ends its zone transfer, or sends what is none."""

    def __init__(self, message: bytes) -> None:
        self._message = message

    def __enter__(self) -> int:
        self._socket = socket.create_server(("127.0.0.1", 0))
        self._thread = threading.Thread(target=self._serve)
        self._thread.start()
        return self._socket.getsockname()[1]

    def _serve(self) -> None:
        peer, _ = self._socket.accept()
        packet = len(self._message).to_bytes(2, "big") + self._message
        with peer:
            try:
                while True:
                    peer.sendall(packet * 100)
            except OSError:
                return

    def __exit__(self, *_: object) -> None:
        self._thread.join(30)
        self._socket.close()


def endless() -> bytes:
    """A message of a transfer without its last SOA record."""
    reply = dns.message.make_response(dns.message.make_query(ZONE, "AXFR"))
    reply.answer = [
        dns.rrset.from_text(f"n{number}.{ZONE}.", 5, "IN", "A", "192.0.2.1")
        for number in range(500)
    ]
    return reply.to_wire(max_size=65_535)


@pytest.mark.parametrize(
    "message", [endless(), b"", b"\0" * 12, b"\xff" * 600], ids=["endless", "empty", "0", "odd"]
)
def test_a_transfer_is_limited(message, monkeypatch):
    monkeypatch.setattr(old_server, "TRANSFER_BYTES_MAX", 1 << 16)
    with Flood(message) as port:
        assert (
            asyncio.run(
                OldServer(queries.ServerAddress("old", "127.0.0.1", port), lambda _: None).names(
                    ZONE
                )
            )
            is None
        )
