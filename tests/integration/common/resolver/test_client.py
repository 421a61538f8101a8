"""The DNS client of control against a resolver of its own kind: UDP, TCP, silence, failures, the next resolver."""

import dns.rcode
import pytest

from gslb.common.resolver import client as resolver
from gslb.common.resolver.client import NoReply, lookup, system_resolvers
from gslb.control.balancing.servers.discovery import resolve
from gslb.model import Discovery
from tests.support.dns_server import DnsServer
from tests.support.sandbox import patience

NAME = "app.example.com"


@pytest.fixture
def names():
    with DnsServer() as server:
        yield server


@pytest.fixture
def hasty(monkeypatch):
    monkeypatch.setattr(resolver, "TRY_S", 0.1 * patience())


def at(*names):
    return [("127.0.0.1", server.port) for server in names]


async def test_an_answer_over_udp(names):
    names.records[NAME, "A"] = 17, ["192.0.2.1", "192.0.2.2"]
    reply = await lookup(at(names), NAME, "A")
    assert (sorted(reply.addresses), reply.ttl_s) == (["192.0.2.1", "192.0.2.2"], 17)
    assert names.queries == [(NAME, "A", "udp")]


async def test_what_does_not_fit_comes_over_tcp(names):
    names.records[NAME, "A"] = 60, [f"10.0.0.{n}" for n in range(100)]
    assert len((await lookup(at(names), NAME, "A")).addresses) == 100
    assert [transport for _, _, transport in names.queries] == ["udp", "tcp"]


async def test_the_next_resolver_is_asked(names, hasty):
    with DnsServer() as silent:
        silent.silent = True
        names.records[NAME, "A"] = 60, ["192.0.2.1"]
        assert (await lookup([("127.0.0.1", 1), *at(silent, names)], NAME, "A")).addresses == (
            "192.0.2.1",
        )


async def test_lookup_raises_no_reply_when_all_resolvers_fail(names, hasty):
    names.rcode = dns.rcode.SERVFAIL
    with DnsServer() as silent:
        silent.silent = True
        with pytest.raises(NoReply) as caught:
            await lookup(at(names, silent), NAME, "A")
        assert "SERVFAIL" in str(caught.value)
        assert "no answer within" in str(caught.value)
        assert (len(names.queries), len(silent.queries)) == (2, 2)
    with pytest.raises(NoReply, match="no resolver"):
        await lookup([], NAME, "A")


async def test_targets_and_their_addresses(names):
    rule = Discovery("_http._tcp.example.com", "SRV", resolvers=tuple(at(names)))
    targets = ["10 5 8080 a.example.com.", "20 5 8081 b.example.com.", "10 5 8082 c.example.com."]
    names.records[rule.name, "SRV"] = 60, targets
    names.records["a.example.com", "A"] = 30, ["192.0.2.1"]
    names.records["a.example.com", "AAAA"] = 50, ["2001:db8::1"]
    names.records["b.example.com", "A"] = 40, ["192.0.2.2"]
    servers, ttl_s = await resolve(rule)
    assert ttl_s == 30
    assert [(server.id, server.priority) for server in servers] == [
        ("192.0.2.1:8080", 0),
        ("[2001:db8::1]:8080", 0),
        ("192.0.2.2:8081", 1),
    ]


async def test_srv_record_with_root_target_yields_no_servers(names):
    rule = Discovery("_http._tcp.example.com", "SRV", resolvers=tuple(at(names)))
    names.records[rule.name, "SRV"] = 60, ["0 0 0 ."]
    assert (await resolve(rule))[0] == ()


def test_the_systems_resolvers(tmp_path):
    file = tmp_path / "resolv.conf"
    file.write_text(
        "# x\nsearch a\nnameserver 10.0.0.2\nnameserver\nnameserver 2001:db8::53 # y\noptions rotate\n"
    )
    assert system_resolvers(file) == [("10.0.0.2", 53), ("2001:db8::53", 53)]
    assert system_resolvers(tmp_path / "none") == []
