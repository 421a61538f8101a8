"""Checks of servers that speak TLS, or want a PROXY header first."""

import asyncio
import contextlib
import socket
import ssl
from dataclasses import replace

import pytest

from gslb.config.compile.plan import compile_plan
from gslb.control.health.region_monitor import region_target
from gslb.health.check import DAY_S
from gslb.health.checks.http import HttpCheck
from gslb.health.checks.tcp import TcpCheck
from gslb.health.checks.tls import TlsCheck
from gslb.health.probing.prober import Prober
from gslb.health.probing.probes import ProbeTarget
from gslb.health.probing.runner import name_of
from gslb.http.listeners.client_connections import ClientConnections
from gslb.http.listeners.client_socket import RESET_ON_CLOSE
from gslb.http.listeners.handshakes import Handshakes
from gslb.http.listeners.proxy_protocol_acceptor import ProxyProtocolAcceptor
from gslb.http.tls.loader import read_pair
from gslb.http.tls.material import TlsSecrets
from gslb.model import KeyPair, ServerTls
from tests.support.clocks.async_wait import until
from tests.support.config.config_files import loaded
from tests.support.health.probe_runner import running
from tests.support.tls.certificates import CLIENT_AUTH, Authority

OK = b"HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\nready"


@pytest.fixture(scope="module")
def authority(tmp_path_factory):
    return Authority(tmp_path_factory.mktemp("keys"))


@pytest.fixture
async def serve():
    """Starts a server: with TLS, with a header before it all, or neither; gives its port.

    Without a `reply` it resets the connection.
    """
    servers = []

    async def start(reply=OK, issued=None, header=False):
        context = None
        if issued is not None:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            context.load_cert_chain(issued.certificate, issued.key)

        async def one(reader, writer):
            with contextlib.suppress(asyncio.IncompleteReadError, OSError):
                await reader.readuntil(b"\r\n\r\n")
                if reply is None:
                    writer.get_extra_info("socket").setsockopt(
                        socket.SOL_SOCKET, socket.SO_LINGER, RESET_ON_CLOSE
                    )
                    writer.transport.abort()
                    return
                writer.write(reply)
                await writer.drain()
            writer.close()

        if header:
            sock = socket.create_server(("127.0.0.1", 0))
            sock.setblocking(False)

            def protocol(scheme, source):
                assert source == "127.0.0.1"  # no client's: the checker speaks for itself
                return asyncio.StreamReaderProtocol(asyncio.StreamReader(), one)

            clients = ClientConnections()
            handshakes = Handshakes(protocol, clients, scheme=b"", context=context, head_s=5.0)
            server = ProxyProtocolAcceptor(sock, handshakes.begin, clients, head_s=5.0)
            server.allow(["127.0.0.1/32"])
            servers.append(server)
            return sock.getsockname()[1]
        servers.append(await asyncio.start_server(one, "127.0.0.1", 0, ssl=context))
        return servers[-1].sockets[0].getsockname()[1]

    yield start
    for server in servers:
        server.close()


HERE = ServerTls(ca="here")


def keys_of(authority):
    return TlsSecrets({}, {"here": authority.file.read_bytes()})


async def verdict(port, check=None, keys=None, **options):
    """What the first probe says: whether it is up, and why not."""
    scheme = "https" if options.get("tls") else "http"
    target = ProbeTarget(
        check or HttpCheck(body="ready"), f"{scheme}://127.0.0.1:{port}", 5.0, 5.0, 2.0, **options
    )
    async with running({"a": target}, keys=keys) as (_, results):
        await until(lambda: bool(results))
        return results[0][1], results[0][2]


@pytest.mark.parametrize(
    ("names", "options", "server_name", "up"),
    [
        (("127.0.0.1",), {}, "", True),
        (("www.example.com",), {}, "", False),
        (("www.example.com",), {}, "www.example.com", True),
        (("www.example.com",), {}, "other.example.com", False),
        (("www.example.com",), {"verify": False}, "", True),
    ],
)
@pytest.mark.parametrize("header", ["", "v2"])
async def test_certificates_are_verified(serve, authority, names, options, server_name, up, header):
    port = await serve(issued=authority.issue(*names), header=bool(header))
    options = {
        "tls": replace(HERE, **options),
        "server_name": server_name,
        "proxy_protocol": header,
    }
    ok, reason = await verdict(port, keys=keys_of(authority), **options)
    assert ok is up
    assert up or "TLS failed" in reason


@pytest.mark.parametrize("check", [HttpCheck(), TlsCheck()], ids=["http", "tls"])
@pytest.mark.parametrize(
    ("name", "up"), [("fra.example.com", True), ("stranger.example.net", False)]
)
async def test_an_address_must_have_the_certificate_of_the_url(serve, authority, check, name, up):
    """The address of a cloud's load balancer may belong to somebody else one day."""
    port = await serve(issued=authority.issue(name))
    url = f"https://fra.example.com:{port}"
    target = ProbeTarget(check, url, 5.0, 5.0, 2.0, tls=HERE, addresses=("127.0.0.1",))
    async with running({"fra": target}, keys=keys_of(authority)) as (_, results):
        await until(lambda: bool(results))
        assert results[0][1] is up
        assert up or "TLS failed" in results[0][2]


@pytest.mark.parametrize("version", ["v1", "v2"])
@pytest.mark.parametrize(
    ("reply", "up"),
    [
        (OK, True),
        (b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nready\r\n0\r\n\r\n", True),
        (b"HTTP/1.1 103 Hints\r\n\r\nHTTP/1.0 200 OK\r\n\r\nready", True),
        (b"HTTP/1.1 200 OK\r\n\r\n" + b"ready" * 40_000, True),
        (b"HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\nready", False),
        (b"HTTP/1.1 503 No\r\nContent-Length: 5\r\n\r\nready", False),
        (b"HTTP/1.1 200 OK\r\nContent-Length: x\r\n\r\nready", False),
        (b"nonsense\r\n\r\n", False),
        (b"", False),
    ],
)
async def test_a_check_behind_a_header_is_a_check(serve, version, reply, up):
    assert (await verdict(await serve(reply, header=True), proxy_protocol=version))[0] is up


async def test_a_server_that_resets_before_its_reply_is_down_and_the_reason_named(serve, authority):
    """Over TLS, the transport has no socket then."""
    port = await serve(None, authority.issue("127.0.0.1"))
    ok, reason = await verdict(port, keys=keys_of(authority), tls=HERE)
    assert (ok, reason) == (False, "connection closed before the reply was complete")


@pytest.mark.parametrize("check", [HttpCheck(), TlsCheck()], ids=["http", "tls"])
@pytest.mark.parametrize("days", [90, -1])
@pytest.mark.parametrize("verify", [True, False])
async def test_any_certificate_passes_unless_it_is_verified(serve, authority, check, days, verify):
    port = await serve(issued=authority.issue("stranger.example.net", days=days))
    ok, reason = await verdict(port, check, tls=ServerTls(verify=verify))
    assert ok is not verify, reason


async def test_a_tls_check_needs_a_handshake_even_without_verification():
    async with await asyncio.start_server(lambda _, writer: writer.close(), "127.0.0.1") as server:
        port = server.sockets[0].getsockname()[1]
        ok, _ = await verdict(port, TlsCheck(), tls=ServerTls(verify=False))
    assert not ok


@pytest.mark.parametrize("scheme", ["http", "https"])
async def test_the_tls_check_of_a_region_can_skip_verification(serve, authority, tmp_path, scheme):
    port = await serve(issued=authority.issue("stranger.example.net"))
    region = f"""
        region: other
        location: {{latitude: 53, longitude: -6}}
        targets: [127.0.0.1]
        url: {scheme}://127.0.0.1:{port}
        check: {{type: tls, verify: false}}
    """
    config = loaded(tmp_path, {"other.yaml": region})
    target = region_target(config, compile_plan(config), "other", config.probe)
    result = await Prober().probe(target)
    assert result.ok, result.reason


async def test_head_has_no_body(serve):
    port = await serve(b"HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\n", header=True)
    assert (await verdict(port, HttpCheck(method="HEAD"), proxy_protocol="v1"))[0]


async def test_a_bare_connection_is_enough_for_tcp(serve, authority):
    port = await serve(issued=authority.issue("127.0.0.1"))
    assert (await verdict(port, TcpCheck(), keys=keys_of(authority), tls=HERE))[0]


@pytest.mark.parametrize("check", [HttpCheck(), TlsCheck()], ids=["http", "tls"])
async def test_what_a_certificate_has_left_is_known_for_each_target(serve, authority, check):
    issued = authority.issue("127.0.0.1", "www.example.com", days=5)
    ports = await serve(issued=issued), await serve()
    soon = ProbeTarget(check, f"https://127.0.0.1:{ports[0]}", 5.0, 5.0, 2.0, tls=HERE)
    plain = ProbeTarget(HttpCheck(), f"http://127.0.0.1:{ports[1]}", 5.0, 5.0, 2.0)
    targets = {"soon": soon, ("agent", "alike"): soon, "plain": plain}
    async with running(targets, keys=keys_of(authority)) as (runner, results):
        await until(lambda: len(results) == 3)
        left = {key: seen.expires_in_s for key, seen in runner.certificates()}
        labels = {(seen.label, seen.lifetime_s) for _, seen in runner.certificates()}
    assert left.keys() == {"soon", ("agent", "alike")}
    assert all(4.9 * DAY_S < left_s < 5 * DAY_S for left_s in left.values())
    assert [name_of(key) for key in left] == ["soon", "agent/alike"]
    own = read_pair(KeyPair(str(issued.certificate), str(issued.key))).facts
    assert labels == {(own.label, 11 * DAY_S)}, "the node that has it calls it the same"


async def test_a_certificate_for_addresses_has_the_same_label_in_a_check(serve, authority):
    issued = authority.issue("2001:db8::a", "127.0.0.1", days=0.5)
    url = f"https://127.0.0.1:{await serve(issued=issued)}"
    target = ProbeTarget(TlsCheck(), url, 5.0, 5.0, 2.0, tls=HERE)
    async with running({"a": target}, keys=keys_of(authority)) as (runner, results):
        await until(lambda: results)
        [(_, seen)] = runner.certificates()
    assert seen.label == read_pair(KeyPair(str(issued.certificate), str(issued.key))).facts.label
    assert seen.validity == "its certificate is valid for less than a day"


async def test_a_check_says_that_a_certificate_is_not_for_servers(serve, authority):
    port = await serve(issued=authority.issue("127.0.0.1", usages=[CLIENT_AUTH]))
    result = await verdict(port, TlsCheck(), keys=keys_of(authority), tls=HERE)
    assert not result[0]
    assert "serverAuth" in result[1]
