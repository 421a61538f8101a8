"""Discovery of large pools, from Consul and from a resolver whose messages are full."""

import json
import socket
import subprocess
import urllib.request

import pytest

from gslb.control.balancing.servers import dns_lookup
from gslb.control.balancing.servers.discovery import resolve
from gslb.model import Discovery
from tests.support.clusters.sandbox import free_port, until
from tests.support.dns.dns_server import DnsServer

NAME = "app.example.com"


@pytest.fixture(autouse=True)
def patient(monkeypatch):
    monkeypatch.setattr(dns_lookup, "TCP_WAIT_S", 30.0)
    monkeypatch.setattr("gslb.common.resolver.client.TRY_S", 30.0)


@pytest.fixture
def names():
    with DnsServer() as server:
        yield server


async def hosts_of(port, name, kind):
    servers, _ = await resolve(Discovery(name, kind, 80, resolvers=(("127.0.0.1", port),)))
    return {server.host for server in servers}


def ipv4(count):
    return [f"10.0.{number // 256}.{number % 256}" for number in range(count)]


def ipv6(count):
    return [f"2001:db8::{number + 1:x}" for number in range(count)]


@pytest.mark.parametrize(("kind", "addresses"), [("A", ipv4(4090)), ("AAAA", ipv6(2335))])
async def test_every_address_of_a_full_message_is_a_server(names, kind, addresses):
    names.records[NAME, kind] = 60, addresses
    assert await hosts_of(names.port, NAME, kind) == set(addresses)


async def test_all_targets_without_additional_records_are_looked_up_once(names):
    addresses = ipv4(150)
    names.records[NAME, "SRV"] = 60, [f"0 1 80 {address}.example.com." for address in addresses]
    for address in addresses:
        names.records[f"{address}.example.com", "A"] = 60, [address]
    assert await hosts_of(names.port, NAME, "SRV") == set(addresses)
    assert len(names.queries) == 2 + 2 * len(addresses)


@pytest.fixture
def consul(tmp_path):
    """The ports of a Consul with its default DNS settings."""
    ports = {name: free_port() for name in ("dns", "http", "server", "serf_lan")}
    settings = {
        "ports": {**ports, "serf_wan": -1, "grpc": -1},
        "disable_update_check": True,
    }
    (tmp_path / "consul.json").write_text(json.dumps(settings))
    command = ["consul", "agent", "-dev", "-config-file", tmp_path / "consul.json"]

    def is_listening():
        assert process.poll() is None, "Consul has ended"
        with socket.socket() as sock:
            return sock.connect_ex(("127.0.0.1", ports["http"])) == 0

    with subprocess.Popen(command, stdout=subprocess.DEVNULL) as process:
        try:
            until(is_listening, 30, "the start of Consul")
            until(lambda: call(ports["http"], "status/leader"), 30, "Consul's election")
            yield ports
        finally:
            process.kill()


def call(port, path, body=None):
    url = f"http://127.0.0.1:{port}/v1/{path}"
    request = urllib.request.Request(
        url, body and json.dumps(body).encode(), method="PUT" if body else "GET"
    )
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request) as response:
        return json.load(response)


@pytest.mark.needs("consul")
async def test_consul_gives_the_whole_pool(consul):
    for number, address in enumerate([*ipv4(110), *ipv6(60)]):
        entry = {
            "Node": f"n{number}",
            "Address": address,
            "Service": {"Service": "web", "Port": 80},
        }
        call(consul["http"], "catalog/register", entry)
    for kind, expected in {"A": ipv4(110), "AAAA": ipv6(60), "SRV": ipv4(110) + ipv6(60)}.items():
        assert await hosts_of(consul["dns"], "web.service.consul", kind) == set(expected)
