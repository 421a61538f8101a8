"""The proxy over TLS: from clients, and to servers. Python's ssl is the client and the server."""

import asyncio
import gzip
import os
import socket
import ssl
from dataclasses import replace

import pytest

from gslb.balancer.proxy.proxy import Proxy
from gslb.http.listeners.https_redirect import HttpsRedirect
from gslb.http.tls.contexts import TlsTerminator
from gslb.http.tls.loader import read_authorities, read_pair
from gslb.http.tls.material import TlsSecrets
from gslb.model import CompressionRule, KeyPair, ListenTls, Route, ServerTls, Status, World
from tests.support.clocks.async_wait import until
from tests.support.http.http2_server import serving
from tests.support.proxy.proxy_harness import (
    FAST,
    OK,
    answer_ok,
    fields_of,
    one_response,
    open_listener,
    parsed,
    plan_of,
    pool_of,
    read_head,
    talk,
)
from tests.support.tls.certificates import Authority

pytestmark = pytest.mark.quick_clock

GET = b"GET /x HTTP/1.1\r\nHost: www.example.com\r\n\r\n"


@pytest.fixture(scope="module")
def authority(tmp_path_factory):
    return Authority(tmp_path_factory.mktemp("keys"))


@pytest.fixture(scope="module")
def issued(authority):
    return authority.issue("www.example.com", "127.0.0.1")


def pair_of(issued):
    return KeyPair(str(issued.certificate), str(issued.key))


def server_context(issued, client_ca=None):
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(issued.certificate, issued.key)
    if client_ca is not None:
        context.load_verify_locations(client_ca.file)
        context.verify_mode = ssl.CERT_REQUIRED
    return context


# From clients


@pytest.fixture
async def dial(authority, issued):
    """Opens a TLS listener of a proxy, and connects to it."""
    listeners = []
    side = TlsTerminator()
    pair = pair_of(issued)
    side.update(ListenTls((pair,)), TlsSecrets({pair: read_pair(pair)}))
    client = ssl.create_default_context(cafile=str(authority.file))

    async def connect(proxy: Proxy):
        listener = await open_listener(proxy.protocol, side.context)
        listeners.append(listener)
        port = listener.sockets[0].getsockname()[1]
        return await asyncio.open_connection(
            "127.0.0.1", port, ssl=client, server_hostname="www.example.com"
        )

    yield connect
    for listener in listeners:
        listener.close()


async def test_the_server_is_informed_that_the_client_came_over_tls(start, backend, dial):
    server = await backend()
    running = await start(plan_of(pool_of([server])))
    reader, writer = await dial(running.proxy)
    # plain, and the long way
    for head in (GET, GET.replace(b"\r\n\r\n", b"\r\nX-Forwarded-Proto: http\r\n\r\n")):
        writer.write(head)
        assert (await one_response(reader))[0] == 200
    writer.close()
    for head in server.heads:
        assert fields_of(head)["x-forwarded-proto"] == "https"
        assert fields_of(head)["forwarded"] == "for=127.0.0.1;host=www.example.com;proto=https"


async def test_the_scheme_of_a_target_must_be_https(start, backend, dial):
    server = await backend()
    running = await start(plan_of(pool_of([server])))
    for scheme, status in ((b"https", 200), (b"http", 421), (b"HTTPS", 200)):
        reader, writer = await dial(running.proxy)
        writer.write(GET.replace(b"/x", scheme + b"://www.example.com/x"))
        assert (await one_response(reader))[0] == status
        writer.close()
    assert len(server.heads) == 2


async def test_large_bodies_both_ways_and_a_slow_reader(start, backend, dial):
    body = bytes(range(256)) * 32_768

    async def echo(backend, reader, writer):
        head = await read_head(reader)
        data = await reader.readexactly(int(fields_of(head)["content-length"]))
        writer.write(b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n" % len(data) + data)
        await writer.drain()

    running = await start(plan_of(pool_of([await backend(echo)])))
    reader, writer = await dial(running.proxy)
    writer.write(b"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: %d\r\n\r\n" % len(body) + body)
    await writer.drain()
    reader._transport.pause_reading()
    await until(lambda: any(client.write_paused for client in running.proxy.connections))
    reader._transport.resume_reading()
    status, _, received = await one_response(reader)
    assert status == 200 and received == body
    writer.close()


async def test_a_refusal_arrives_while_the_client_is_still_sending(start, backend, dial):
    running = await start(plan_of(pool_of([await backend()])))
    reader, writer = await dial(running.proxy)
    writer.write(b"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: x\r\n\r\n" + bytes(1_000_000))
    status, fields, _ = await one_response(reader)
    assert (status, fields["connection"]) == (400, "close")
    writer.close()
    await until(lambda: not running.proxy.connections)


async def test_a_client_that_leaves_after_close_notify_is_noticed(start, backend, dial, caplog):
    release = asyncio.Event()

    async def slow(backend, reader, writer):
        await read_head(reader)
        await release.wait()
        writer.write(OK)

    running = await start(plan_of(pool_of([await backend(slow)])))
    _, writer = await dial(running.proxy)
    writer.write(GET)
    await until(lambda: any(client.request.upstream for client in running.proxy.connections))
    writer.close()
    end_of_tcp(writer)
    await until(lambda: not running.proxy.connections)
    release.set()
    assert not caplog.records


async def test_a_refused_connection_ends_without_waiting_for_its_client(
    start, backend, dial, monkeypatch
):
    """Over TLS a client sees the end only when the connection is closed. The whole time to linger is never needed."""
    running = await start(plan_of(pool_of([await backend()])))
    monkeypatch.setattr("gslb.http.listeners.http_server.LINGER_S", 600.0)
    redirect = HttpsRedirect(
        lambda status: None, running.proxy.protocol, clock=asyncio.get_running_loop().time
    )
    bad = GET.replace(b"/x", b"/x#y")
    unknown = GET.replace(b"www", b"other")
    for served, head in ((running.proxy, bad), (redirect, bad), (redirect, unknown)):
        reader, writer = await dial(served)
        writer.write(head)
        answer = await asyncio.wait_for(reader.read(), 60)
        assert answer.startswith(b"HTTP/1.1 4")
        writer.close()
    redirect.close()


async def test_slow_and_idle_clients_are_closed(start, backend, dial):
    running = await start(plan_of(pool_of([await backend()]), timeouts=FAST))
    reader, writer = await dial(running.proxy)
    writer.write(b"GET / HT")
    assert (await one_response(reader))[0] == 408
    writer.close()
    reader, writer = await dial(running.proxy)
    writer.write(GET)
    assert (await one_response(reader))[0] == 200
    assert await asyncio.wait_for(reader.read(), 60) == b""
    writer.close()


# To servers


def secured(pool, **tls):
    return replace(pool, tls=ServerTls(**tls))


async def ask(running, head=GET):
    reader, writer = await asyncio.open_connection("127.0.0.1", running.port)
    writer.write(head)
    answer = await one_response(reader)
    writer.close()
    return answer


def keys_of(authority, pair=None):
    authorities = {str(authority.file): read_authorities(str(authority.file)).pem}
    return TlsSecrets({pair: read_pair(pair)} if pair else {}, authorities)


async def test_a_server_is_verified_and_its_connection_kept(start, backend, authority, issued):
    server = await backend(tls=server_context(issued))
    running = await start(plan_of(secured(pool_of([server]), ca=str(authority.file))))
    running.proxy.certify(keys_of(authority))
    for _ in range(3):
        assert (await ask(running))[0] == 200
    assert server.connections == 1
    assert fields_of(server.heads[0])["x-forwarded-proto"] == "http"


@pytest.mark.parametrize(
    ("names", "tls", "status"),
    [
        (("www.example.com",), {"server_name": "www.example.com"}, 200),
        (("www.example.com",), {}, 502),  # not for 127.0.0.1
        (("www.example.com",), {"server_name": "other.example.com"}, 502),
        (("www.example.com",), {"verify": False}, 200),
        (("127.0.0.1",), {}, 200),
    ],
)
async def test_which_certificates_of_servers_are_accepted(
    start, backend, authority, names, tls, status
):
    server = await backend(tls=server_context(authority.issue(*names)))
    running = await start(
        plan_of(secured(pool_of([server], attempts=1), ca=str(authority.file), **tls))
    )
    running.proxy.certify(keys_of(authority))
    answer = await ask(running)
    assert answer[0] == status
    if status == 502:
        assert answer[1]["x-gslb-error"] == "tls_failed"
        assert running.count("gslb_http_upstream_errors_total", pool="web", reason="tls") == 1
        assert server.heads == []


@pytest.mark.parametrize(("host", "status"), [("www.example.com", 200), ("other.example.com", 502)])
async def test_a_server_with_addresses_is_not_resolved_and_verified_by_its_name(
    start, backend, authority, issued, host, status
):
    server = await backend(tls=server_context(issued))
    pool = secured(pool_of([server], attempts=1), ca=str(authority.file))
    [configured] = pool.servers
    # nobody listens at the first address
    pool = replace(
        pool, servers=(replace(configured, host=host, addresses=("127.0.0.9", "127.0.0.1")),)
    )
    running = await start(plan_of(pool))
    running.proxy.certify(keys_of(authority))
    for _ in range(4):
        assert (await ask(running))[0] == status


async def test_unknown_and_expired_certificates_are_refused(start, backend, tmp_path, authority):
    stranger = Authority(tmp_path, "somebody else").issue("127.0.0.1")
    for shown in (stranger, authority.issue("127.0.0.1", days=-1)):
        server = await backend(tls=server_context(shown))
        running = await start(plan_of(secured(pool_of([server]), ca=str(authority.file))))
        running.proxy.certify(keys_of(authority))
        assert (await ask(running))[1]["x-gslb-error"] == "tls_failed"
        assert not any(
            connections.open for connections in running.proxy._server_connections.values()
        )


async def test_a_server_without_tls_fails_and_another_is_tried(start, backend, authority, issued):
    plain = await backend()
    good = await backend(tls=server_context(issued))
    running = await start(plan_of(secured(pool_of([plain, good]), ca=str(authority.file))))
    running.proxy.certify(keys_of(authority))
    answers = [(await ask(running))[0] for _ in range(4)]
    assert answers == [200] * 4
    assert plain.heads == []


async def test_a_client_certificate_is_sent_if_the_server_asks_for_it(
    start, backend, authority, issued
):
    server = await backend(tls=server_context(issued, client_ca=authority))
    ours = pair_of(authority.issue("gslb"))
    for pair, status in ((None, 502), (ours, 200)):
        running = await start(
            plan_of(secured(pool_of([server]), ca=str(authority.file), pair=pair))
        )
        running.proxy.certify(keys_of(authority, pair))
        assert (await ask(running))[0] == status


async def test_new_authorities_apply_to_new_connections(
    start, backend, authority, issued, tmp_path
):
    server = await backend(tls=server_context(issued))
    other = Authority(tmp_path, "another")
    running = await start(plan_of(secured(pool_of([server]), ca="here")))
    running.proxy.certify(TlsSecrets({}, {"here": other.file.read_bytes()}))
    assert (await ask(running))[0] == 502
    running.proxy.certify(TlsSecrets({}, {"here": authority.file.read_bytes()}))
    assert (await ask(running))[0] == 200


@pytest.mark.parametrize("framing", ["X: until the end", "Transfer-Encoding: chunked"])
@pytest.mark.parametrize("encrypted", [True, False])
async def test_what_a_server_sends_before_it_closes_is_compressed_whole(
    framing, encrypted, start, backend, authority, issued
):
    """It is compressed in several turns of the loop; the end of the connection may come before the last one."""
    text = bytes(range(32, 122)) * 10_000
    body = b"2328\r\n%b\r\n" % text[:9000] * 100 + b"0\r\n\r\n" if "chunked" in framing else text

    async def closes(backend, reader, writer):
        await read_head(reader)
        writer.write(
            f"HTTP/1.1 200 OK\r\nContent-Type: text/plain\r\n{framing}\r\n\r\n".encode() + body
        )
        await writer.drain()

    server = await backend(closes, tls=server_context(issued) if encrypted else None)
    pool = secured(pool_of([server]), ca=str(authority.file)) if encrypted else pool_of([server])
    rule = CompressionRule(types=frozenset({"text/*"}))
    running = await start(plan_of(pool, routes=(Route("web", compression=rule),)))
    running.proxy.certify(keys_of(authority))
    reply = await talk(
        running.port, GET[:-2] + b"Accept-Encoding: gzip\r\nConnection: close\r\n\r\n"
    )
    assert gzip.decompress(parsed(reply).whole) == text


async def test_a_body_without_close_notify_does_not_look_complete(
    start, backend, authority, issued, caplog
):
    async def cut(backend, reader, writer):
        head = await read_head(reader)
        writer.write(b"HTTP/1.1 200 OK\r\n\r\npart")
        await writer.drain()
        if b"/whole" in head:
            writer.close()
            return
        end_of_tcp(writer)
        await reader.read()

    server = await backend(cut, tls=server_context(issued))
    running = await start(plan_of(secured(pool_of([server]), ca=str(authority.file))))
    running.proxy.certify(keys_of(authority))
    reader, writer = await asyncio.open_connection("127.0.0.1", running.port)
    writer.write(GET.replace(b"/x", b"/whole"))
    assert (await one_response(reader))[2] == b"part"
    writer.write(GET)
    rest = await asyncio.wait_for(reader.read(), 60)
    assert b"part" in rest and not rest.endswith(b"0\r\n\r\n")
    assert "the connection was closed without the close_notify of TLS" in [
        record.reason for record in caplog.records
    ]
    writer.close()


def end_of_tcp(writer):
    """Ends our side as servers do that wait for no close_notify."""
    duplicate = socket.socket(fileno=os.dup(writer.transport.get_extra_info("socket").fileno()))
    duplicate.shutdown(socket.SHUT_WR)
    duplicate.close()


async def test_data_of_a_paused_connection_is_not_lost_when_the_server_closes(
    start, backend, authority, issued
):
    ended = asyncio.Event()
    sent = 0

    async def until_full(backend, reader, writer):
        nonlocal sent
        await read_head(reader)
        writer.write(b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n")
        while not any(client.write_paused for client in running.proxy.connections):
            writer.write(b"8000\r\n" + bytes(0x8000) + b"\r\n")
            sent += 0x8000
            await writer.drain()
            # what is on its way when the proxy stops reading must fit into its buffer
            await asyncio.sleep(0.001)
        writer.write(b"8000\r\n" + bytes(0x8000) + b"\r\n0\r\n\r\n")
        sent += 0x8000
        await until(lambda: writer.transport.get_write_buffer_size() == 0)
        end_of_tcp(writer)
        ended.set()
        await reader.read()

    server = await backend(until_full, tls=server_context(issued))
    running = await start(plan_of(secured(pool_of([server]), ca=str(authority.file))))
    running.proxy.certify(keys_of(authority))
    reader, writer = await asyncio.open_connection("127.0.0.1", running.port)
    reader._transport.pause_reading()
    writer.write(GET)
    await asyncio.wait_for(ended.wait(), 60)
    await asyncio.sleep(0.2)  # for an end that is taken too early to be seen
    reader._transport.resume_reading()
    status, _, body = await one_response(reader)
    assert (status, len(body)) == (200, sent)
    writer.close()


@pytest.mark.parametrize("new_name", ["web", "renamed"])
@pytest.mark.parametrize("sni_from_host", [False, True])
@pytest.mark.parametrize("is_http2", [False, True])
async def test_a_request_under_way_survives_a_reload_of_the_tls_settings(
    start, backend, authority, issued, new_name, sni_from_host, is_http2
):
    def plan(name, **tls):
        pool = replace(pool_of([server], name), http2=is_http2)
        return plan_of(secured(pool, ca=str(authority.file), sni_from_host=sni_from_host, **tls))

    async def answer(call):
        call.head(200)
        await call.send(b"ok")

    context = server_context(issued)
    context.set_alpn_protocols(["h2" if is_http2 else "http/1.1"])
    server = await backend(serving(answer) if is_http2 else answer_ok, tls=context)
    running = await start(plan("web", server_name="127.0.0.1"))
    running.proxy.certify(keys_of(authority))

    # Two reloads come between the request's choice of a server and its handshake.
    connect = running.proxy.connector.connect

    def connect_and_reload(*args):
        connect(*args)
        for server_name in ("a.example.com", "b.example.com"):
            running.proxy.swap(World(plan(new_name, server_name=server_name), Status()))

    running.proxy.connector.connect = connect_and_reload
    assert (await ask(running))[0] == 200
