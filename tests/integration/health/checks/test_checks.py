"""Checks that are no HTTP, against real servers: Redis by tcp, a resolver by dns, certificates by tls."""

import asyncio
import contextlib
import ssl
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import dns.rcode
import pytest

from gslb.health.checks.dns import DnsCheck
from gslb.health.checks.exec import ExecCheck
from gslb.health.checks.grpc import GrpcCheck
from gslb.health.checks.tcp import TcpCheck, unescaped
from gslb.health.checks.tls import TlsCheck
from gslb.health.probing.probes import ProbeTarget
from gslb.http.tls.material import TlsSecrets
from gslb.model import ServerTls
from tests.support.config.config_files import changed, loaded, problems
from tests.support.dns.dns_server import DnsServer
from tests.support.health.probe_runner import running, until
from tests.support.services.redis_server import RedisServer
from tests.support.tls.certificates import Authority


async def verdict(check, port, scheme="http", timeout_s=60.0, keys=None, **options):
    """What the first probe says."""
    target = ProbeTarget(check, f"{scheme}://127.0.0.1:{port}", 5.0, 5.0, timeout_s, **options)
    async with running({"a": target}, keys=keys) as (_, results):
        await until(lambda: bool(results))
        return results[0][1], results[0][2]


# Tcp


@pytest.fixture(scope="module")
def redis():
    with RedisServer() as server:
        yield server


@pytest.mark.needs("redis-server")
@pytest.mark.parametrize(
    ("check", "ok", "reason"),
    [
        (TcpCheck(), True, "connected"),
        (TcpCheck(send=r"PING\r\n", expect="+PONG"), True, "received '+PONG'"),
        (TcpCheck(send=r"PING\r\n"), True, "connected"),
        (TcpCheck(send=r"NONSENSE\r\n", expect="+PONG"), False, "no answer within"),
        (
            TcpCheck(send=r"*1\r\n$4\r\nQUIT\r\n", expect="+PONG"),
            False,
            "expected '+PONG', received b'+OK",
        ),
        (TcpCheck(expect="220 "), False, "no answer within"),
    ],
)
async def test_a_redis_is_asked(redis, check, ok, reason):
    result = await verdict(check, redis.port, timeout_s=0.4 if "no answer" in reason else 60.0)
    assert result[0] is ok
    assert reason in result[1]


async def test_a_server_may_speak_first_and_slowly():
    async def greet(reader, writer):
        for byte in b"220 hello\r\n":
            writer.write(bytes([byte]))
            await writer.drain()
        await reader.read()
        writer.close()

    async with await asyncio.start_server(greet, "127.0.0.1", 0) as server:
        port = server.sockets[0].getsockname()[1]
        assert (await verdict(TcpCheck(expect="220 hello"), port))[0]
        assert not (await verdict(TcpCheck(expect="221"), port, timeout_s=0.3))[0]


@pytest.mark.parametrize(
    ("greeting", "answer", "ok", "reason"),
    [
        (b"220-mx\r\n220 mx\r\n", b"221 Bye\r\n", True, "received '221 '"),
        (b"220 221 \r\n", b"500 No\r\n", False, "expected '221 ', received b'500"),
        (b"421 Busy\r\n", b"221 Bye\r\n", False, "expected the greeting '220 ', received b'421"),
    ],
)
async def test_a_check_sends_only_after_the_greeting(greeting, answer, ok, reason):
    is_accepted = greeting.startswith(b"220")
    command = asyncio.get_running_loop().create_future()

    async def smtp(reader, writer):
        writer.write(greeting)
        if not is_accepted:
            writer.write_eof()
        command.set_result(await reader.readline())
        if is_accepted:
            writer.write(answer)
        writer.close()

    check = TcpCheck(greeting="220 ", send=r"QUIT\r\n", expect="221 ")
    async with await asyncio.start_server(smtp, "127.0.0.1", 0) as server:
        result = await verdict(check, server.sockets[0].getsockname()[1])
        assert await command == (b"QUIT\r\n" if is_accepted else b"")
    assert result[0] is ok
    assert reason in result[1]


def test_a_greeting_without_send_is_refused():
    with pytest.raises(ValueError, match="write the text as expect"):
        TcpCheck(greeting="220 ")


@pytest.mark.parametrize(
    ("text", "meant"),
    [
        ("", b""),
        ("a", b"a"),
        (r"\r\n\t\0\\", b"\r\n\t\0\\"),
        (r"\x00\xfFz", b"\x00\xffz"),
        ("a\r\n", b"a\r\n"),
        ("a\\\nb", b"ab"),
    ],
)
def test_escapes(text, meant):
    assert unescaped(text) == meant


@pytest.mark.parametrize("text", [r"\q", r"\x1", "\\", r"\xzz", "x" * 2000, "ü"])
def test_tcp_check_rejects_bad_escapes_and_overlong_text(text):
    for word in ("send", "expect"):
        with pytest.raises(ValueError, match=word):
            TcpCheck(**{word: text})


@pytest.mark.parametrize("value", [r"\x80", r"\0\x5cn"])
def test_binary_data_needs_single_quotes(tmp_path, value):
    def files(quote):
        check = f"type: tcp, send: {quote}{value}{quote}"
        return {"west.yaml": changed("west.yaml", "type: http, path: /health", check)}

    [problem] = problems(tmp_path, files('"'))
    assert "use single quotes" in str(problem)
    health = loaded(tmp_path, files("'")).balancers["west"].pools["web"].health
    assert health.check.request().send in {b"\x80", b"\0\x5cn"}


# Dns


@pytest.fixture
def names():
    with DnsServer() as server:
        server.records["www.example.com", "A"] = 60, ["192.0.2.1", "192.0.2.2"]
        server.records["_http._tcp.example.com", "SRV"] = 60, ["1 2 3 A.example.com."]
        yield server


@pytest.mark.parametrize(
    ("check", "ok", "reason"),
    [
        (DnsCheck("www.example.com"), True, "192.0.2.1"),
        (DnsCheck("WWW.example.com", expect="192.0.2.2"), True, "192.0.2.2"),
        (DnsCheck("www.example.com", expect="192.0.2.3"), False, "not 192.0.2.3"),
        (DnsCheck("www.example.com", "AAAA"), False, "no AAAA records"),
        (DnsCheck("_http._tcp.example.com", "SRV", "a.example.com."), True, "a.example.com"),
    ],
)
async def test_a_resolver_is_asked(names, check, ok, reason):
    result = await verdict(check, names.port)
    assert result[0] is ok
    assert reason in result[1]
    assert names.queries[0][2] == "tcp"


async def test_a_resolver_that_fails_or_is_silent(names):
    names.rcode = dns.rcode.SERVFAIL
    assert "SERVFAIL" in (await verdict(DnsCheck("www.example.com"), names.port))[1]
    names.silent = True
    assert not (await verdict(DnsCheck("www.example.com"), names.port, timeout_s=0.3))[0]


@pytest.mark.parametrize("options", [{"query": "a b"}, {"query": ""}, {"record": "MX"}])
def test_dns_check_rejects_invalid_options(options):
    with pytest.raises(ValueError, match=next(iter(options))):
        DnsCheck(**options)


# Tls


@pytest.fixture(scope="module")
def authority(tmp_path_factory):
    return Authority(tmp_path_factory.mktemp("keys"))


@pytest.fixture
async def secure(authority):
    """Starts a server that does nothing but TLS; gives its port."""
    servers = []

    async def start(*names, days=3650):
        issued = authority.issue(*names, days=days)
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(issued.certificate, issued.key)
        servers.append(
            await asyncio.start_server(
                lambda _, writer: writer.close(), "127.0.0.1", 0, ssl=context
            )
        )
        return servers[-1].sockets[0].getsockname()[1]

    yield start
    for server in servers:
        server.close()


@pytest.mark.parametrize(
    ("names", "days", "check", "ok", "reason"),
    [
        (("127.0.0.1",), 100.5, TlsCheck(), True, "valid for 100 days"),
        (("www.example.com",), 100.5, TlsCheck("www.example.com"), True, "100 days"),
        (("www.example.com",), 100.5, TlsCheck(), False, "TLS failed"),
        (("www.example.com",), 100.5, TlsCheck("other.example.com"), False, "not valid for 'other"),
        (("127.0.0.1",), -1, TlsCheck(), False, "TLS failed: its certificate has expired"),
    ],
)
async def test_a_certificate_is_looked_at(secure, authority, names, days, check, ok, reason):
    port = await secure(*names, days=days)
    keys = TlsSecrets({}, {"here": authority.file.read_bytes()})
    result = await verdict(check, port, "https", keys=keys, tls=ServerTls(ca="here"))
    assert result[0] is ok, result
    assert reason in result[1]


async def test_the_system_s_authorities_do_not_know_ours(secure):
    result = await verdict(TlsCheck(), await secure("127.0.0.1"))
    assert result == (
        False,
        "TLS failed: its certificate is signed by an unknown CA: add that CA to `ca`",
    )


@pytest.mark.needs("redis-server")
async def test_a_server_without_tls_fails(redis):
    assert not (await verdict(TlsCheck(), redis.port, timeout_s=0.5))[0]


def test_tls_check_rejects_an_invalid_server_name():
    with pytest.raises(ValueError, match="server_name"):
        TlsCheck("a b")


# Grpc


@pytest.fixture(scope="module")
def grpc_health(authority):
    """A real gRPC server with the health service, plain and over TLS; and one without that service."""
    import grpc
    from grpc_health.v1 import health, health_pb2, health_pb2_grpc

    servicer = health.HealthServicer()
    servicer.set("", health_pb2.HealthCheckResponse.SERVING)
    servicer.set("shop.Cart", health_pb2.HealthCheckResponse.NOT_SERVING)
    issued = authority.issue("127.0.0.1", "localhost")
    key = Path(issued.key).read_bytes()
    certificate = Path(issued.certificate).read_bytes()
    server, bare = (grpc.server(ThreadPoolExecutor(2)) for _ in range(2))
    health_pb2_grpc.add_HealthServicer_to_server(servicer, server)
    ports = {
        "plain": server.add_insecure_port("127.0.0.1:0"),
        "tls": server.add_secure_port(
            "127.0.0.1:0", grpc.ssl_server_credentials([(key, certificate)])
        ),
        "bare": bare.add_insecure_port("127.0.0.1:0"),
    }
    server.start()
    bare.start()
    yield ports
    server.stop(None).wait()
    bare.stop(None).wait()


@pytest.mark.parametrize(
    ("which", "check", "ok", "reason"),
    [
        ("plain", GrpcCheck(), True, "it is SERVING"),
        ("plain", GrpcCheck(authority="cart.example.com"), True, "it is SERVING"),
        ("plain", GrpcCheck("shop.Cart"), False, "it is NOT_SERVING"),
        ("plain", GrpcCheck("shop.Unknown"), False, "NOT_FOUND"),
        ("plain", GrpcCheck("shop." + "x" * 200), False, "NOT_FOUND"),
        ("bare", GrpcCheck(), False, "UNIMPLEMENTED"),
    ],
)
async def test_a_grpc_server_says_how_it_is(grpc_health, which, check, ok, reason):
    result = await verdict(check, grpc_health[which])
    assert result[0] is ok, result
    assert reason in result[1]


async def test_a_grpc_server_over_tls_is_asked_for_http_2(grpc_health, authority):
    keys = TlsSecrets({}, {"here": authority.file.read_bytes()})
    assert (
        await verdict(GrpcCheck(), grpc_health["tls"], "https", keys=keys, tls=ServerTls(ca="here"))
    )[0]


@pytest.mark.needs("redis-server")
async def test_what_is_no_grpc_server_fails(redis):
    assert not (await verdict(GrpcCheck(), redis.port, timeout_s=0.5))[0]


# Exec


def script(tmp_path, text):
    file = tmp_path / "check"
    file.write_text(f"#!/bin/sh\n{text}\n")
    file.chmod(0o755)
    return ExecCheck((str(file), "an argument; with $(words)"))


@pytest.mark.parametrize(
    ("text", "ok", "reason"),
    [
        ('echo "$GSLB_HOST:$GSLB_PORT $1"', True, "127.0.0.1:1234 an argument; with $(words)"),
        ("echo no database; exit 3", False, 'exit status 3: "no database"'),
        ("echo not here >&2; exit 1", False, 'exit status 1: "not here"'),
        ("kill -9 $$", False, "exit status 137"),
        ("head -c 300000 /dev/zero", True, "exit status 0"),
        ("echo secret is [$GSLB_SECRET]", True, "secret is []"),
    ],
)
async def test_a_program_says_how_it_is(tmp_path, monkeypatch, text, ok, reason):
    monkeypatch.setenv("GSLB_SECRET", "not for checks")
    result = await verdict(script(tmp_path, text), 1234)
    assert result[0] is ok, result
    assert reason in result[1]


async def test_a_program_that_is_not_there_fails():
    result = await verdict(ExecCheck(("/nowhere/check",)), 1234)
    assert result == (False, "can't be run: No such file or directory")


async def test_a_program_that_takes_too_long_is_ended_with_all_that_it_started(tmp_path):
    result = await verdict(script(tmp_path, "sleep 61.25 & sleep 61.25"), 1234, timeout_s=0.3)
    assert result == (False, "no answer within 0.3 s")

    def left():
        for process in Path("/proc").glob("[0-9]*"):
            with contextlib.suppress(OSError):  # it has ended meanwhile
                if b"61.25" in (process / "cmdline").read_bytes():
                    return True
        return False

    await until(lambda: not left())
