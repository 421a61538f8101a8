"""Client certificates, ciphers, and RSA beside ECDSA, on a listener as a worker builds it."""

import asyncio
import base64
import gc
import socket
import ssl
import subprocess
import time
import weakref
from dataclasses import dataclass
from functools import partial

import pytest

from gslb.http import region_hop
from gslb.http.listeners.client_connections import ClientConnections
from gslb.http.listeners.handshakes import Handshakes
from gslb.http.probe_token import check_signature
from gslb.http.tls.contexts import TlsTerminator
from gslb.http.tls.loader import read_pair
from gslb.http.tls.material import TlsSecrets
from gslb.model import KeyPair, ListenTls, World
from tests.integration.balancer.proxy.frontdoor_cluster import WWW, request, states
from tests.support.clocks.async_wait import until
from tests.support.http.http2_client import Http2Client
from tests.support.proxy.proxy_harness import (
    OK,
    fields_of,
    one_response,
    parsed,
    plan_of,
    pool_of,
    read_head,
    talk,
)
from tests.support.tls.certificates import Authority, Issued

FORGED = (
    "Client-Cert: :forged:",
    "client-cert-subject: CN=forged",
    "Client-Cert-Chain: :forged:",
    "Client_Cert: :forged:",
    "CLIENT_CERT-SUBJECT: CN=forged",
    "Client.Cert: :forged:",
)
CLOSE = "Connection: close"
VERSIONS = [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3]


@pytest.fixture(scope="module")
def authority(tmp_path_factory):
    return Authority(tmp_path_factory.mktemp("keys"))


@pytest.fixture(scope="module")
def alice(authority):
    return authority.issue("alice")


def identity_of(issued, subject="CN=alice"):
    der = ssl.PEM_cert_to_DER_cert(issued.certificate.read_text())
    return {"client-cert": f":{base64.b64encode(der).decode()}:", "client-cert-subject": subject}


def identity_in(head):
    return {name: value for name, value in fields_of(head).items() if name.startswith("client")}


def client_context(issued=None, version=ssl.TLSVersion.TLSv1_3):
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    context.maximum_version = version
    if issued is not None:
        context.load_cert_chain(issued.certificate, issued.key)
    return context


@dataclass
class TlsListener:
    terminator: TlsTerminator
    handshakes: Handshakes
    certificates: list[Issued]
    port: int

    def configure(self, client_ca=None, **settings):
        pairs = [KeyPair(str(one.certificate), str(one.key)) for one in self.certificates]
        authorities = {"ca": client_ca.read_bytes()} if client_ca else {}
        keys = TlsSecrets({pair: read_pair(pair) for pair in pairs}, authorities)
        tls = ListenTls(tuple(pairs), client_ca="ca" if client_ca else "", **settings)
        self.terminator.update(tls, keys, alpn=("h2", "http/1.1"))
        self.handshakes.context = self.terminator.context

    async def send(self, context, *fields, session=None, target="/"):
        """Sends a request. Returns its status, or 0 if TLS fails, and the session."""
        message = request("GET", *fields, target=target)
        return await asyncio.to_thread(self._send, context, message, session)

    def _send(self, context, message, session):
        with socket.create_connection(("127.0.0.1", self.port), 60) as raw:
            try:
                with context.wrap_socket(raw, server_hostname=WWW, session=session) as sock:
                    sock.sendall(message)
                    return int(sock.recv(4096)[9:12] or 0), sock.session
            except ssl.SSLError, ConnectionError:
                return 0, None

    async def status(self, issued=None, *fields, target="/"):
        return (await self.send(client_context(issued), *fields, target=target))[0]


@pytest.fixture
async def listen(authority):
    """Opens a TLS listener for a proxy or a front door."""
    servers = []

    async def open_listener(node, *certificates, address="", **settings):
        serve = partial(node.protocol, listener_address=address) if address else node.protocol
        terminator = TlsTerminator()
        handshakes = Handshakes(
            serve, ClientConnections(), scheme=b"https", context=None, head_s=60.0
        )
        loop = asyncio.get_running_loop()
        servers.append(await loop.create_server(handshakes.protocol, "127.0.0.1", 0))
        port = servers[-1].sockets[0].getsockname()[1]
        listener = TlsListener(
            terminator, handshakes, list(certificates) or [authority.issue(WWW)], port
        )
        listener.configure(**settings)
        return listener

    yield open_listener
    for server in servers:
        server.close()


@pytest.fixture
async def region(start, backend):
    server = await backend()
    return (await start(plan_of(pool_of([server])))).proxy, server


@pytest.fixture
def optional(listen, authority):
    return partial(listen, client_ca=authority.file, client_certificate="optional")


async def run(*command):
    result = await asyncio.to_thread(
        subprocess.run,
        command,
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        timeout=60,
    )
    return result.stdout


# Client certificates


@pytest.mark.parametrize("fields", [(), FORGED, ("Connection: Client-Cert, Client-Cert-Subject",)])
async def test_the_server_gets_the_verified_certificate_or_none(region, optional, alice, fields):
    proxy, server = region
    listener = await optional(proxy)
    assert [await listener.status(issued, *fields) for issued in (alice, None)] == [200, 200]
    assert [identity_in(head) for head in server.heads] == [identity_of(alice), {}]


@pytest.mark.parametrize(("mode", "anonymous"), [("required", 0), ("optional", 200)])
async def test_an_invalid_certificate_is_always_refused(
    region, listen, authority, alice, tmp_path, mode, anonymous
):
    listener = await listen(region[0], client_ca=authority.file, client_certificate=mode)
    clients = alice, None, Authority(tmp_path).issue("alice"), authority.issue("alice", days=-1)
    assert [await listener.status(issued) for issued in clients] == [200, anonymous, 0, 0]


async def test_an_intermediate_authority_can_be_the_client_ca(
    region, listen, authority, alice, tmp_path
):
    intermediate = Authority(tmp_path, "intermediate", issuer=authority)
    listener = await listen(region[0], client_ca=intermediate.file)
    assert await listener.status(intermediate.issue("bob")) == 200
    assert await listener.status(alice) == 0


@pytest.mark.parametrize("forged", FORGED)
@pytest.mark.parametrize("trusted", [(), ("127.0.0.1/32",)])
async def test_forged_fields_are_removed_without_tls_and_behind_a_trusted_proxy(
    start, backend, forged, trusted
):
    server = await backend()
    running = await start(plan_of(pool_of([server]), trusted_proxies=trusted))
    # The first request would be plain without the forged field.
    await talk(running.port, request("GET", forged) + request("GET", forged, CLOSE))
    assert [identity_in(head) for head in server.heads] == [{}, {}]


async def test_forged_trailers_and_fields_of_http2_are_removed(start, http2, backend):
    async def keeps_trailers(backend, reader, writer):
        backend.heads.append(await read_head(reader) + await reader.readuntil(b"kept: 1\r\n\r\n"))
        writer.write(OK.replace(b"Date", b"Connection: close\r\nDate"))

    server = await backend(keeps_trailers)
    running = await start(plan_of(pool_of([server])))
    body = "\r\n".join(("1", "a", "0", *FORGED, "kept: 1", "", "")).encode()
    await talk(running.port, request("POST", "Transfer-Encoding: chunked", CLOSE) + body)

    forged = [tuple(line.lower().split(": ")) for line in FORGED]
    async with Http2Client((await http2(server)).port) as client:
        head = [(":method", "POST"), (":scheme", "https"), (":authority", WWW), (":path", "/")]
        client.h2.send_headers(1, [*head, *forged])
        client.h2.send_data(1, b"a")
        client.h2.send_headers(1, [*forged, ("kept", "1")], end_stream=True)
        client.flush()
        assert (await client.reply(1)).status == 200

    assert [b"forged" in received for received in server.heads] == [False, False]


@pytest.mark.needs("curl", "openssl")
@pytest.mark.parametrize("version", ["1.1", "2"])
async def test_the_subject_of_a_curl_client_is_written_as_openssl_does(
    region, listen, tmp_path, version
):
    issued = Issued(tmp_path / "client.pem", tmp_path / "client.key")
    subject = '/C=DE/O=Müller, "Sons"/OU=#1+UID=7/CN= a\r\nEvil: <b>;\\\\c/emailAddress=a@b.example'
    await run(
        "openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes",
        "-utf8", "-multivalue-rdn", "-subj", subject, "-out", issued.certificate, "-keyout", issued.key,
    )  # fmt: skip
    printed = await run(
        "openssl", "x509", "-in", issued.certificate, "-noout", "-subject", "-nameopt", "RFC2253"
    )
    proxy, server = region
    listener = await listen(proxy, client_ca=issued.certificate)

    url = f"https://127.0.0.1:{listener.port}/"
    curl = "curl", "-sk", f"--http{version}", "--cert", issued.certificate, "--key", issued.key
    assert await run(*curl, "-w", "%{http_version}", url, url) == f"ok{version}" * 2
    assert await run(*curl, *(f"-H{line}" for line in FORGED), url) == "ok"
    expected = identity_of(issued, printed.removeprefix("subject=").strip())
    assert [identity_in(head) for head in server.heads] == [expected] * 3


@pytest.mark.parametrize("version", VERSIONS)
async def test_resuming_a_session_does_not_bypass_new_settings(
    region, listen, authority, alice, tmp_path, version
):
    proxy, server = region
    listener = await listen(proxy)
    anonymous = client_context(None, version)
    _, session = await listener.send(anonymous)
    assert session.has_ticket == (version == ssl.TLSVersion.TLSv1_3)

    listener.configure(client_ca=authority.file)
    assert (await listener.send(anonymous, session=session))[0] == 0

    context = client_context(alice, version)
    _, session = await listener.send(context)
    assert not session.has_ticket
    await listener.send(context, *FORGED, session=session)
    assert [identity_in(head) for head in server.heads[1:]] == [identity_of(alice)] * 2

    listener.configure(client_ca=Authority(tmp_path, "another").file)
    assert (await listener.send(context, session=session))[0] == 0


# Other nodes


@pytest.mark.parametrize("first", ["edge", "region"])
@pytest.mark.parametrize("drains", [False, True])
async def test_the_certificate_passes_the_front_door_and_another_region(
    cluster, optional, alice, first, drains
):
    await cluster.run(service={"frontdoor": {"mode": "proxy"}})
    cluster.region_sees("eu", draining=drains)
    listener = await optional(cluster.door if first == "edge" else cluster.regions["eu"][0])
    for issued in (alice, None):
        assert await listener.status(issued, *FORGED) == 200

    heads = cluster.servers["ap" if drains else "eu"].heads
    assert [identity_in(head) for head in heads] == [identity_of(alice), {}]


async def test_an_edge_without_the_cluster_s_key_is_not_believed(cluster, optional, alice):
    await cluster.run(service={"frontdoor": {"mode": "proxy"}}, secret=b"another")
    assert await (await optional(cluster.door)).status(alice) == 200
    assert identity_in(cluster.servers["eu"].heads[0]) == {}


async def test_the_signature_of_an_edge_covers_the_certificate(cluster, backend, optional, alice):
    """Someone between the edge and the region captures requests, and changes them."""
    capture = await backend()
    url = f"http://127.0.0.1:{capture.port}"
    await cluster.run(service={"frontdoor": {"mode": "proxy"}}, urls={"eu": url})
    listener = await optional(cluster.door)
    for issued in (alice, None):
        assert await listener.status(issued) == 200

    signed, anonymous = (head[:-2] + b"Connection: close\r\n" for head in capture.heads)
    for head in (
        signed,
        signed.replace(b"CN=alice", b"CN=admin"),
        signed + b"Client-Cert-Subject: CN=admin\r\n",
        anonymous + b"Client-Cert-Subject: CN=admin\r\n",
    ):
        await talk(cluster.ports["eu"], head + b"\r\n")
    received = [identity_in(head) for head in cluster.servers["eu"].heads]
    assert received == [identity_of(alice), {}, {}, {}]


# Routes that require a certificate

PROTECTED = {"pool": "web", "client_certificate": "required"}
STAFF = "0.0.0.0:443"
PARTNERS = "0.0.0.0:444"
NAMED = [{"address": STAFF, "name": "staff"}, {"address": PARTNERS, "name": "partners"}]
FOR_STAFF = PROTECTED | {"match": {"listener": "staff"}}


async def test_the_advised_configuration_serves_only_clients_with_a_certificate(
    cluster, listen, authority, alice
):
    await cluster.run(balancer={"routes": [PROTECTED]})
    listener = await listen(cluster.regions["eu"][0], client_ca=authority.file)
    assert await listener.status(alice) == 200

    check = "X-Gslb-Probe: " + check_signature(b"shared", b"GET", WWW, b"/").decode()
    upload = ("Content-Length: 9", "Expect: 100-continue")
    upgrade = ("Connection: Upgrade", "Upgrade: websocket")
    for fields in ((), FORGED, (check,), upload, upgrade):
        response = await talk(cluster.ports["eu"], request("GET", CLOSE, *fields, target="/"))
        assert response.startswith(b"HTTP/1.1 403 ")
        assert b"X-Gslb-Error: certificate_required" in response
    assert len(cluster.servers["eu"].heads) == 1

    probe = request("GET", CLOSE, target="/.well-known/gslb")
    assert b'"state": "up"' in await talk(cluster.ports["eu"], probe)


async def test_other_spellings_of_a_path_need_the_certificate_too(cluster, optional, alice):
    admin = PROTECTED | {"match": {"path": ["/admin/*", "/setup.php"]}}
    await cluster.run(balancer={"routes": [admin, {"pool": "web"}]})
    listener = await optional(cluster.regions["eu"][0])
    assert await listener.status() == 200
    for target in ("/admin/x", "/ADMIN/x", "/admin/..%2fx", "/setup.php/x"):
        assert await listener.status(target=target) == 403
        assert await listener.status(alice, target=target) == 200


async def test_a_forwarded_request_gets_403(cluster, optional, alice):
    await cluster.run(service={"frontdoor": {"mode": "proxy"}}, balancer={"routes": [PROTECTED]})
    assert await (await optional(cluster.door)).status(alice) == 403

    # The certificate of the forwarding connection says nothing about the client, either.
    client = region_hop.RegionHop(b"192.0.2.7", b"https")
    signed = region_hop.sign(request(target="/"), "us", client, b"shared", int(time.time()))
    hop = "X-Gslb-Hop: " + fields_of(signed)["x-gslb-hop"]
    assert await (await optional(cluster.regions["eu"][0])).status(alice, hop) == 403


@pytest.mark.parametrize("route", [PROTECTED, {"match": {"listener": "staff"}, "pool": "web"}])
@pytest.mark.slow
async def test_a_request_that_depends_on_its_connection_stays_in_its_region(
    cluster, optional, alice, route
):
    balancer = {"listen": NAMED, "routes": [{"match": {"path": "/open"}, "pool": "web"}, route]}
    await cluster.run(balancer=balancer, pool={"sticky": {}})
    listener = await optional(cluster.regions["eu"][0], address=STAFF)
    elsewhere = await talk(cluster.ports["us"], request("GET", CLOSE, target="/open"))
    cookie = parsed(elsewhere).getheader("Set-Cookie").partition(";")[0]
    assert await listener.status(alice, f"Cookie: {cookie}") == 200

    cluster.region_sees("eu", draining=True)
    assert await listener.status(alice) == 200
    assert len(cluster.servers["eu"].heads) == 2

    await cluster.servers["eu"].stop()
    cluster.region_sees("eu")
    assert await listener.status(alice) == 502
    assert await listener.status(alice, target="/open") == 200


@pytest.mark.parametrize("version", VERSIONS)
async def test_a_certificate_counts_only_at_its_own_listener(
    cluster, listen, optional, alice, tmp_path, version
):
    for_partners = PROTECTED | {"match": {"listener": "partners", "path": "/orders/*"}}
    await cluster.run(balancer={"listen": NAMED, "routes": [for_partners, FOR_STAFF]})
    proxy = cluster.regions["eu"][0]
    other = Authority(tmp_path / "keys", "another")
    staff = await optional(proxy, address=STAFF)
    partners = await listen(proxy, address=PARTNERS, client_ca=other.file)
    bob = client_context(other.issue("bob"), version)

    status, session = await partners.send(bob, target="/orders/1")
    assert status == 200
    assert (await partners.send(bob))[0] == 404
    assert (await partners.send(bob, target="/admin/..%2forders/1"))[0] == 403
    assert (await staff.send(bob, session=session))[0] == 0
    assert await staff.status(alice) == 200


async def test_a_reload_protects_a_route_from_open_connections_with_a_session(cluster):
    await cluster.run(pool={"sticky": {}})
    reader, writer = await asyncio.open_connection("127.0.0.1", cluster.ports["eu"])
    cluster.stops.append(writer.close)
    writer.write(request())
    _, fields, _ = await one_response(reader)
    repeated = request("GET", "Cookie: " + fields["set-cookie"].partition(";")[0])
    for _ in range(4):
        writer.write(repeated)
        assert (await one_response(reader))[0] == 200

    plan = cluster.plan("eu", pool={"sticky": {}}, balancer={"routes": [PROTECTED]})
    cluster.regions["eu"][0].swap(World(plan, states()))
    writer.write(repeated)
    assert (await one_response(reader))[0] == 403


@pytest.mark.needs("curl")
async def test_http2_streams_have_the_listener_and_certificate_of_their_connection(
    cluster, optional, alice
):
    await cluster.run(balancer={"listen": NAMED, "routes": [FOR_STAFF]})
    listener = await optional(cluster.regions["eu"][0], address=STAFF)
    curl = "curl", "-ski", "--http2", f"https://127.0.0.1:{listener.port}/"
    shown = "--cert", alice.certificate, "--key", alice.key
    assert (await run(*curl, *shown)).startswith("HTTP/2 200")
    assert (await run(*curl)).startswith("HTTP/2 403")


# Certificates and ciphers of the listener


@pytest.mark.needs("openssl")
async def test_a_name_can_have_an_rsa_and_an_ecdsa_certificate(region, listen, authority, tmp_path):
    # Each has its own chain, as with Let's Encrypt.
    certificates = []
    for kind, names in (("rsa", (WWW, "rsa.example.com")), ("ec", (WWW,)), ("ec", (WWW,))):
        name = f"{kind}{len(certificates)}"
        intermediate = Authority(tmp_path / name, name, issuer=authority)
        issued = intermediate.issue(*names, kind=kind)
        issued.certificate.write_bytes(
            issued.certificate.read_bytes() + intermediate.file.read_bytes()
        )
        certificates.append(issued)
    listener = await listen(region[0], *certificates)

    async def presented(*options):
        address = f"127.0.0.1:{listener.port}"
        output = await run(
            "openssl", "s_client", "-connect", address, "-CAfile", authority.file, *options
        )
        assert "Verification: OK" in output
        return next(
            index
            for index, one in enumerate(certificates)
            if one.certificate.read_text()[:200] in output
        )

    assert await presented("-servername", WWW) == 1
    assert await presented("-servername", WWW, "-tls1_2") == 1
    assert await presented("-servername", WWW, "-sigalgs", "RSA-PSS+SHA256") == 0
    assert await presented("-servername", WWW, "-tls1_2", "-cipher", "aRSA") == 0
    # The ECDSA certificate lacks one of the names, so it is not an alternative for these.
    assert await presented("-servername", "rsa.example.com") == 0
    assert await presented("-noservername") == 0


async def test_cbc_ciphers_are_offered_only_while_they_are_configured(region, listen):
    cbc = "ECDHE-ECDSA-AES128-SHA256"
    context = client_context(None, ssl.TLSVersion.TLSv1_2)
    context.set_ciphers(cbc)
    listener = await listen(region[0], ciphers=cbc)
    assert (await listener.send(context))[0] == 200
    listener.configure()
    assert (await listener.send(context))[0] == 0


@pytest.mark.parametrize("is_tunnel", [False, True], ids=["request", "websocket"])
async def test_a_closed_connection_is_freed_without_a_garbage_collection(
    listen, start, backend, is_tunnel
):
    upgrade = ("Connection: upgrade", "Upgrade: websocket") if is_tunnel else ()
    switched = b"HTTP/1.1 101 OK\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n"
    server = await backend(reply=switched if is_tunnel else OK)
    listener = await listen((await start(plan_of(pool_of([server])))).proxy)

    alive = weakref.WeakSet()
    context = listener.handshakes.context.with_tickets
    select = context.sni_callback
    context.sni_callback = lambda tls, *rest: alive.add(tls) or select(tls, *rest)
    gc.disable()
    try:
        status, _ = await listener.send(client_context(), *upgrade)
        assert status == (101 if is_tunnel else 200)
        await until(lambda: not alive)
    finally:
        gc.enable()
