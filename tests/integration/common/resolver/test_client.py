"""The DNS client of control against a resolver of its own kind: UDP, TCP, silence, failures, the next resolver."""

import dns.rcode
import pytest
from pydantic import TypeAdapter

from gslb.common.resolver import client as resolver
from gslb.common.resolver.client import NoReply, lookup, search, search_names, system_resolvers
from gslb.control.balancing.servers import dns_lookup
from gslb.control.balancing.servers.discovery import resolve
from gslb.model import Discovery
from gslb.model.types import SearchName
from tests.support.clusters.sandbox import patience
from tests.support.dns.dns_server import DnsServer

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


@pytest.fixture
def resolv_conf(tmp_path, monkeypatch):
    monkeypatch.setattr(resolver, "RESOLV_CONF", tmp_path / "resolv.conf")
    return resolver.RESOLV_CONF


def test_the_systems_resolvers(resolv_conf):
    assert system_resolvers() == []
    resolv_conf.write_text(
        "# x\nsearch a\nnameserver 10.0.0.2\nnameserver\nnameserver 2001:db8::53 # y\noptions rotate\n"
    )
    assert system_resolvers() == [("10.0.0.2", 53), ("2001:db8::53", 53)]


@pytest.mark.parametrize(
    ("text", "name", "expected"),
    [
        ("", "app", "app"),
        ("search a b. # c", "app", "app.a app.b app"),
        ("search a", "app.shop", "app.shop app.shop.a"),
        ("search a\noptions rotate ndots:5", "app.shop", "app.shop.a app.shop"),
        ("search a\noptions ndots:0", "app", "app app.a"),
        ("search a\ndomain b", "app", "app.b app"),
        ("search .", "app", "app"),
        ("search a", "App.", "app."),
    ],
)
def test_search_domains_follow_resolv_conf(resolv_conf, text, name, expected):
    resolv_conf.write_text(text)
    assert search_names(TypeAdapter(SearchName).validate_python(name)) == expected.split()


async def test_discovery_searches_only_with_the_systems_resolvers(names, resolv_conf, monkeypatch):
    resolv_conf.write_text("search example.org example.com example.net")
    monkeypatch.setattr(dns_lookup, "system_resolvers", lambda: at(names))  # not on port 53
    names.records[NAME, "A"] = 60, ["192.0.2.1"]
    names.records["app.example.net", "A"] = 60, ["192.0.2.2"]
    for name in ("app", f"{NAME}."):
        [server], _ = await resolve(Discovery(name, port=80))
        assert server.host == "192.0.2.1"
    assert (await resolve(Discovery("app", port=80, resolvers=tuple(at(names)))))[0] == ()


async def test_a_failure_ends_the_search_except_for_a_single_label(names):
    names.rcode = dns.rcode.SERVFAIL
    with pytest.raises(NoReply):
        await search(at(names), ["app", "app.staging", "app.production"], "A")
    assert {name for name, _, _ in names.queries} == {"app", "app.staging"}
