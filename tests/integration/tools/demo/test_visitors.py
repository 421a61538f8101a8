"""The demo's visitors, with a name server on loopback."""

import socket
from concurrent.futures import ThreadPoolExecutor

import dns.message
import dns.rrset
import pytest

from gslb.tools.demo import clients, visitors

SERVICE = "www.example.com"
URLS = {"192.0.2.10": "http://127.0.0.1:8101"}


@pytest.mark.parametrize(
    ("records", "expected"),
    [
        pytest.param([("A", "192.0.2.10")], ["http://127.0.0.1:8101/"], id="a region"),
        pytest.param([], [], id="only IPv6"),
        pytest.param([("CNAME", "lb.example.net.")], [], id="a CNAME"),
        pytest.param([("A", "192.0.2.99")], [], id="an unknown address"),
    ],
)
def test_a_visitor_sends_a_request_only_to_a_region_of_the_demo(monkeypatch, records, expected):
    requested = []
    monkeypatch.setattr(visitors, "get", lambda url, **_: requested.append(url))
    monkeypatch.setattr(clients, "TIMEOUT_S", 30.0)  # the machine may be busy
    with socket.socket(type=socket.SOCK_DGRAM) as server, ThreadPoolExecutor(1) as pool:
        server.bind(("127.0.0.1", 0))
        server.settimeout(30.0)
        visit = pool.submit(visitors.Visitor(0x8D1400, SERVICE, server.getsockname(), URLS).visit)
        query, peer = server.recvfrom(4096)
        reply = dns.message.make_response(dns.message.from_wire(query))
        reply.answer = [dns.rrset.from_text(f"{SERVICE}.", 30, "IN", *record) for record in records]
        server.sendto(reply.to_wire(), peer)
        visit.result()
    assert requested == expected
