"""A reader for each kind of message that gslb receives from outside, with valid sample messages.

tests/integration/repo/test_parser_time.py measures their time, and tests/lab/fuzz/messages.py mutates the messages.
"""

import contextlib
import json
import zlib
from collections.abc import Callable
from compression import zstd
from functools import partial
from typing import NamedTuple

from gslb.balancer.failed_requests import FailureTable
from gslb.balancer.proxy.servers.protocols import UpstreamProtocol, needs_alternative
from gslb.balancer.proxy.servers.server_connections import ServerConnections
from gslb.balancer.proxy.servers.sni import server_name_for
from gslb.balancer.routing.access import AccessControl
from gslb.balancer.routing.cors import Cors
from gslb.balancer.routing.location import (
    LocationRewrite,
    location_path,
    remove_server_origin,
    translate_service_name,
)
from gslb.balancer.routing.rewrite import HeaderEdits, RequestRewrite, TargetRewrite
from gslb.balancer.sessions.session import session_of
from gslb.common.patterns import PatternSet
from gslb.common.request_logs.line_format import escaped
from gslb.common.resolver.dns_query import parse_reply
from gslb.control.balancing.sessions import records as session_records
from gslb.control.cluster.members import Members
from gslb.control.cluster.sync.inbox import Inbox
from gslb.control.dns.claims.codec import decode_claims, digest_of
from gslb.control.overrides.models import OVERRIDES
from gslb.edge.dns.edns import Cookies, parse_opt
from gslb.edge.dns.master_file import MasterFileReader
from gslb.edge.dns.records import parse_rdata
from gslb.edge.dns.updates.message import parse_update
from gslb.edge.dns.updates.tsig import read_signature, update_signature
from gslb.edge.dns.wire import (
    HEADER_BYTES,
    error_response,
    is_update,
    options_of_bare_opt,
    parse_query,
    without_signature,
)
from gslb.edge.frontdoor.modes import is_forwarded, survives_redirect
from gslb.errors import GslbError
from gslb.health.check import BODY_MAX_BYTES, ProbeReply, ProbeResult
from gslb.health.checks.dns import DnsCheck
from gslb.health.checks.grpc import GrpcCheck
from gslb.health.checks.tcp import TcpCheck
from gslb.health.load_report import REPORT_BYTES_MAX, parse_report
from gslb.health.name_server_check import NameServerCheck
from gslb.health.overrides.override_map import Overrides
from gslb.health.regions.probe_options import ProbeOptions
from gslb.health.regions.region_view import RegionHealth
from gslb.health.regions.targets import AddressSet, Reach, Targets
from gslb.http import grpc
from gslb.http.access_lines import AccessLines, Details
from gslb.http.basic_auth import basic_credentials
from gslb.http.chunked import (
    ChunkDecoder,
    ChunkedBody,
    ChunkedEncoder,
    EditedTrailers,
    ObservedChunks,
)
from gslb.http.client_address import NOBODY, client_end, parse_networks
from gslb.http.client_certificate import forwarded_certificate
from gslb.http.compression import Compression, coded_head, not_modified_head
from gslb.http.cookies import (
    cookie_changes,
    cookie_set_by,
    take_cookie,
    with_cookie,
    with_private_cookies,
    without_cookie,
)
from gslb.http.forwarding import (
    Peer,
    client_scheme,
    forwarding_lines,
    is_chunked,
    is_resumable,
    is_stream_response,
    request_lines,
    response_head,
    split_message,
    switch_head,
    upgrades,
    with_content_length,
    without_expect,
)
from gslb.http.http2 import messages
from gslb.http.http2.codec import Http2Codec
from gslb.http.http2.frames import PREFACE
from gslb.http.http2.multiplexer import PART_BYTES_MAX
from gslb.http.http2.request_layout import write_request
from gslb.http.own_responses import handed_back, is_own_error, restored_error
from gslb.http.probe_token import check_signature, has_token
from gslb.http.proxy_protocol import V2_BODY_BYTES_MAX, ProxyHeader
from gslb.http.region_hop import has_via, verify
from gslb.http.request import Request
from gslb.http.request_head import (
    CHUNKED,
    HEAD_BYTES_MAX,
    method_overrides,
    parse_request,
)
from gslb.http.response_head import RESPONSE_HEAD_BYTES_MAX, parse_response
from gslb.http.tls.client_hello import offers_tls_1_3
from gslb.http.variables import HeaderTemplate, RequestVariables
from gslb.http.websocket import frames_end
from gslb.kubernetes.documents import parse_document
from gslb.kubernetes.protobuf_events import namespace_of
from gslb.model import (
    AccessPolicy,
    AccessRule,
    Balancer,
    CompressionRule,
    Connections,
    HeadEdits,
    NetworkSet,
    RegionAddresses,
    Rewrite,
    Route,
    Server,
    ServerTls,
    ServiceNames,
)
from gslb.model.cors import CorsRule
from gslb.store import encoding
from gslb.store.replay import ReplayGuard
from gslb.store.senders import Senders
from gslb.store.signatures import Signer
from tests.support.config.kubernetes_objects import protobuf_event


class Reader(NamedTuple):
    """What reads one kind of message. `largest`: the most bytes that it is given."""

    read: Callable[[bytes], object]
    largest: int
    seeds: tuple[bytes, ...]
    # worst messages of a size that no repetition makes
    made: tuple[Callable[[int], bytes], ...] = ()


# HTTP

TRUSTED = parse_networks(["0.0.0.0/0"])
PATHS = PatternSet(("/a/[^/]*", ".*b.*c.*"))
COMPRESSION = Compression(CompressionRule(types=frozenset({"text/*"}), min_bytes=0))
CORS = Cors(CorsRule(("https://host",)))
EDITS = HeaderEdits(HeadEdits((("X-A", "b"),), (), ("X-Test",)))
TEMPLATE = HeaderTemplate("{target} {header:X-Test} {cookie:session} {query:q}")
LOG_LINES = AccessLines("json_extended")
RESTRICTED = Route(
    "web", path="/a/*", access=AccessPolicy(AccessRule(deny=NetworkSet.of(["0.0.0.0/0"])))
)
ACCESS = AccessControl(Balancer("eu", (RESTRICTED,), {}), (b"secret",))
REWRITE = RequestRewrite(
    TargetRewrite(Rewrite(regex="/(.*)", substitute=r"/v1/\1"), "/*"), "inside", EDITS
)
FOLLOWING_HOST = ServerConnections(
    "192.0.2.1", 443, ServerTls(server_name="a", sni_from_host=True), "", False, Connections()
)


def read_request(data: bytes) -> None:
    basic_credentials(b"Basic " + data)
    """All that the proxy may do with the head of a request."""
    head = parse_request(data)
    if head is None:
        return
    request = Request(head.method, head.host.decode(), head.target, data, b"192.0.2.1")
    request.header(b"x-test")
    session_of(request, b"session", "pool", 60.0, (b"secret",), 1)
    for header in ("forwarded", "x-forwarded-for", "x-real-ip"):
        client_end(head.specials, NOBODY, TRUSTED, header)
    COMPRESSION.accepted(request)
    request.query(b"q")
    PATHS.matching(request.path)
    verify(request.header(b"x-gslb-hop") or b"", head.method, head.host, head.target, b"secret", 1)
    has_via(data, "eu", request.host)
    forwarded_certificate(head.specials, b"digest")
    peer = Peer(b"192.0.2.1", trusted=True)
    client_scheme(head.specials, peer)
    upgrade = upgrades(head, frozenset({b"websocket"}))
    sent = data[: head.end - 2] if head.is_plain else request_lines(head, peer, b"host", upgrade)
    sent += forwarding_lines(peer, b"host", head.specials) + b"id\r\n\r\n"
    forwarding_lines(peer._replace(real_ip_header="forwarded"), b"host", head.specials)
    method_overrides(data)
    take_cookie(sent, b"session")
    REWRITE.apply(without_cookie(sent, b"session"), head.target)
    escaped(data)
    variables = RequestVariables(request, has_tls=False, request_id=b"id", region="eu")
    LOG_LINES.with_variables(Details(), variables)
    TEMPLATE.of(variables)
    ACCESS.refusal(RESTRICTED, request, NOBODY, has_certificate=False)
    check_signature(b"secret", head.method, request.host, head.target)
    is_chunked(sent)
    FailureTable().add("pool", "server", "500", "host", sent, b"192.0.2.1")
    grpc.is_call(sent)
    server_name_for(FOLLOWING_HOST, sent)
    needs_alternative(UpstreamProtocol.HTTP2_UNSHARED, sent)
    without_expect(sent)
    is_resumable(with_content_length(split_message(sent)[0], 1))
    is_stream_response(sent)
    has_token(data, [b"token"])
    is_forwarded("auto", b"GET", data, head.end)
    survives_redirect(data, head.end)
    fields = messages.request_fields(sent, b"http")
    write_request(fields)
    messages.write_head(b"", fields)
    messages.body_length(sent.lower(), 0)


def read_response(data: bytes) -> None:
    """All that the proxy may do with the head of a response."""
    head = parse_response(data)
    if head is None:
        return
    restored_error(handed_back(head.data), head.end)
    is_own_error(head.data, head.end)
    cookie_set_by(data, b"session")
    cookie_changes(data)
    with_cookie(data, b"Set-Cookie: a=b\r\n", 1)
    if head.status == 101:
        switch_head(head, b"websocket")
    sent = EDITS.apply_to_message(response_head(head, CHUNKED, close=False, date=b"today"))
    LocationRewrite("/app/*", "/").apply(sent, "host", ())
    LocationRewrite("/app/*", "/").apply_to_cookies(sent)
    with_private_cookies(sent, b"Set-Cookie: a=b\r\n")
    CORS.apply(Request(b"GET", "eu", b"/", b"", b""), sent)
    location_path(sent)
    remove_server_origin(sent, "host", Server("a", "host", 80), (), has_tls=True)
    redirect = b"HTTP/1.1 302" + sent[12:]
    names = ServiceNames({"eu": frozenset({"host"})})
    translate_service_name(redirect, Request(b"GET", "eu", b"/", b"", b""), names, has_tls=True)
    COMPRESSION.applies(sent, head, 10_000)
    coded_head(sent, "gzip")
    not_modified_head(sent, "gzip", b'"a"')
    fields = messages.response_fields(sent)
    messages.body_length(sent.lower(), 0)
    messages.status_line(fields[0][1])
    grpc.is_type(fields[-1][1])
    grpc.http_status(grpc.status_of(fields) or b"")
    grpc.error_fields(head.status, fields)


def read_chunks(data: bytes, blame: str = "client") -> None:
    body = ObservedChunks(EditedTrailers(ChunkedBody(blame), bytes.lower), ChunkDecoder().feed)
    pieces, _ = body.feed(data)
    ChunkedEncoder(COMPRESSION.coder("gzip")).encode(pieces)
    ChunkedEncoder(COMPRESSION.coder("zstd")).encode(pieces)


HTTP2_POST = b"\0\0\6\1\4\0\0\0\1\x83\x87\x84\x01\x01a"  # HEADERS of stream 1


def read_frames(data: bytes) -> None:
    at = 0
    while at < len(data) and (end := frames_end(data, at)):
        at = end


def heads(texts: tuple[bytes, ...]) -> tuple[bytes, ...]:
    """Heads with the line ends of HTTP."""
    return tuple(text.replace(b"\n", b"\r\n") for text in texts)


REQUESTS = (
    b"""GET /a/b%20c?q=1&r=2 HTTP/1.1
Host: www.example.com:80
Connection: keep-alive, te
TE: trailers
Cookie: a=b; session=AbCd; e=f
Accept-Encoding: gzip;q=0.5, zstd
X-Test: a b

""",
    b"""POST http://a.example/?q HTTP/1.1
Host: a
X-Forwarded-For: 192.0.2.1, ::1
X-Real-IP: 192.0.2.1
Forwarded: for="[::1]:4";a=b
Transfer-Encoding: chunked
X-Gslb-Hop: 1;from=eu;at=1;for=::1;proto=http;sig=a
X-Request-Id: a

""",
    b"""GET / HTTP/1.1
Host: a
Connection: upgrade
Upgrade: websocket, h2c

""",
)
RESPONSES = (
    b"""HTTP/1.1 200 OK
Content-Type: text/html; a=b
Content-Length: 9
Connection: close, x-a
Vary: a, b
ETag: "a"
Location: http://host/a/b?c
Set-Cookie: session=a; Path=/
Cache-Control: no-store, max-age=1

""",
    b"""HTTP/1.1 101 Switching
Connection: upgrade
Upgrade: websocket

""",
)
ODD_RESPONSE = b"""HTTP/1.2  200 O\x01K
A: b
 c
Connection: a b
Content-Length: 5, 05
Content-Length: 5
Transfer-Encoding: identity, chunked

"""


# DNS


def read_query(data: bytes) -> None:
    """All that an edge does with a query before it knows the answer, and with an unsigned or signed update."""
    if len(data) < HEADER_BYTES:  # the responder drops it
        return
    is_update(data)
    error_response(data, 1)
    options_of_bare_opt(data)
    Cookies(b"secret").is_valid_in(data, "192.0.2.1")
    query = parse_query(data)
    parse_opt(query)
    if query.signature:
        without_signature(data)
        read_signature(data, query.signature)


parse_rdata(10, b"x", 0, 1)  # imports what reads unusual types, which takes longer than any message


def read_update(data: bytes) -> None:
    if is_update(data):
        with contextlib.suppress(GslbError):
            update_signature(data)
        parse_update(data)


def read_answer(data: bytes) -> None:
    parse_reply(data, "a.b", "SRV", 0)


NAME = b"\1a\1b\0"
RECORD = b"\0\x29\4\xd0\0\0\0\0"  # OPT
QUERY = b"\0\0\0\0\0\1\0\0\0\0\0\1" + NAME + b"\0\1\0\1" + b"\0" + RECORD + b"\0\x1f"
ALGORITHM = b"\x0bhmac-sha256\0"
SIGNATURE = b"\0\0\xfa\0\xff\0\0\0\0\0\x1f" + ALGORITHM + bytes(7) + b"\1\0\2ab" + bytes(6)
OPTIONS = b"\0\x08\0\7\0\1\x18\0\1\2\3" + b"\0\x0a\0\x08abcdefgh" + b"\0\3\0\0" + b"\0\0\0\0"
ANSWER = b"\0\0\x84\0\0\1\0\3\0\0\0\0" + NAME + b"\0\x21\0\1"
SRV = b"\xc0\x0c\0\x21\0\1\0\0\0\1\0\x0a\0\1\0\1\0\x50\1t\xc0\x0c"
UPDATE = b"\0\0\x28\0\0\1\0\0\0\2\0\0" + NAME + b"\0\6\0\1"
CHANGE = b"\1c\xc0\x0c\0\x10\0\1\0\0\0\1\0\2\1x"


def options(option: bytes) -> Callable[[int], bytes]:
    """Queries with so many of one EDNS option."""

    def make(size: int) -> bytes:
        content = option * ((size - len(QUERY)) // len(option))
        return QUERY[:-2] + len(content).to_bytes(2) + content

    return make


def pointers(
    size: int, count_at: int, head: bytes, record: bytes, count_max: int = 65_000
) -> bytes:
    """A message whose records share a name behind a chain of pointers, as long as may be."""
    links = min(size // 8, 126)
    chain = b"".join(
        (0xC000 | at).to_bytes(2)
        for at in (12, *range(len(head) + 11, len(head) + 2 * links + 9, 2))
    )
    last = (0xC000 | (len(head) + 9 + len(chain))).to_bytes(2)
    first = b"\0\0\x0a\0\1\0\0\0\0" + len(chain).to_bytes(2) + chain
    count = min((size - len(head) - len(first)) // (len(record) + 2), count_max)
    return (
        head[:count_at]
        + (count + 1).to_bytes(2)
        + head[count_at + 2 :]
        + first
        + (last + record) * count
    )


# Health


def read_probe(data: bytes) -> None:
    """Each check with an answer of its target."""
    for check in (
        GrpcCheck(),
        DnsCheck("a.b"),
        TcpCheck("", "x"),
        NameServerCheck("a.b", tcp=True),
    ):
        check.is_complete(data)
        check.evaluate(ProbeReply(body=data))
    regions = RegionHealth("edge", ProbeOptions())
    regions.configure(["eu"], ProbeOptions())
    regions.record_probe("eu", True, "", data, 1.0)
    targets = Targets(Reach())
    targets.configure(AddressSet("eu", RegionAddresses(("192.0.2.1",))), ProbeOptions())
    targets.record_probe("192.0.2.1", ProbeResult(True, "", data), 1.0)


# Redis

SIGNER = Signer("cluster")
SIGNER.configure(("secret",), required=False, node_key="11" * 32)
SENDERS = Senders(
    edges=frozenset({"n"}), regions=frozenset({"eu"}), keys={"n": frozenset({SIGNER.public_key})}
)
SIGNER.configure(("secret",), required=False, node_key="11" * 32, senders=SENDERS)
OVERRIDE = {
    "target": "eu*/a?/b",
    "action": "drain",
    "reason": "a",
    "author": "b",
    "stamp": [1, 0, "n"],
    "expires_ms": 0,
    "broke_glass": False,
    "sessions_until_ms": 0,
    "since_ms": 1,
}
REPORTS = ([{"regions": {"eu": "up", "us": "down"}}, "a", ["n"], ["b"]], [OVERRIDE, OVERRIDE])


def read_report(data: bytes) -> None:
    session_records.decode(SIGNER.sign("session", data), "pool", "key", SIGNER, 1)
    SIGNER.is_signed("session", data)
    key = encoding.ValueKey("n", 1, "overrides")
    inbox = Inbox(Members("edge", has_store=True), [], SIGNER, ReplayGuard("edge", str))
    inbox.receive_value(key, data, 0.0)
    value = SIGNER.seal("n", key.subject, bytes(8) + zstd.compress(data))
    header = encoding.encode_heartbeat(encoding.Heartbeat("n", 1, 1), SIGNER)[:34]
    heartbeat = SIGNER.seal("n", "heartbeat", header + zlib.compress(data, 1, -12))
    for raw in (data, heartbeat):
        with contextlib.suppress(encoding.Rejected):
            inbox.receive_heartbeat("n", raw, 0, 0.0, 0)
    with contextlib.suppress(encoding.Rejected):
        _, document = encoding.decode_value(value, key, SIGNER, must_be_signed=True)
        SENDERS.authorized("eu/a", "overrides", document)
        Overrides("edge").merge_entries(OVERRIDES.parse(document), 1)


def read_claims(data: bytes) -> None:
    encoded = zlib.compress(data, 1)
    digest_of(encoded)
    decode_claims(encoded)


def read_kubernetes_document(data: bytes) -> None:
    with contextlib.suppress(ValueError):
        parse_document(data)


def read_kubernetes_event(data: bytes) -> None:
    with contextlib.suppress(ValueError):
        namespace_of(data)


READERS = {
    "kubernetes": Reader(
        read_kubernetes_document, 65_536, (b'[{"a":"b\\"","managedFields":[{"c":{}}]}]',)
    ),
    "kubernetes event": Reader(read_kubernetes_event, 65_536, (protobuf_event("shop"),)),
    "request": Reader(read_request, HEAD_BYTES_MAX, heads(REQUESTS)),
    "response": Reader(read_response, RESPONSE_HEAD_BYTES_MAX, (*heads(RESPONSES), ODD_RESPONSE)),
    "chunks": Reader(
        read_chunks, 65_536, (b"5;a=b\r\nhello\r\n1\r\nx\r\n0\r\nA: b\r\nC: d\r\n\r\n",)
    ),
    "a server's chunks": Reader(
        partial(read_chunks, blame="server"), 65_536, (b"5 ;\nhello\n0\nA : b\n C\n\n",)
    ),
    "claims": Reader(read_claims, 65_536, (b'{"claims":[\n["a","b",1,1,0],\n7],"omitted":{}}',)),
    "WebSocket": Reader(read_frames, 65_536, (b"\x81\0\x81\5hello\x82\x7e\0\1a",)),
    "HTTP/2 of a server": Reader(
        lambda data: Http2Codec(is_server=False).receive(b"\0\0\0\4\0\0\0\0\0" + data),
        PART_BYTES_MAX,
        # WINDOW_UPDATE, a part of DATA
        (b"\0\0\4\x08\0\0\0\0\0\0\0\0\1" + b"\0\0\2\0\0\0\0\0\1x",),
    ),
    "HTTP/2": Reader(
        lambda data: Http2Codec().receive(PREFACE + b"\0\0\0\4\0\0\0\0\0" + data),
        PART_BYTES_MAX,
        # DATA, WINDOW_UPDATE
        (HTTP2_POST + b"\0\0\1\0\0\0\0\0\1x" + b"\0\0\4\x08\0\0\0\0\1\0\0\0\1",),
        tuple(
            lambda size, frame=frame: HTTP2_POST + frame * (size // len(frame))
            for frame in (b"\0\0\1\0\0\0\0\0\1x", b"\0\0\4\x08\0\0\0\0\1\0\0\0\1")
        ),
    ),
    "ClientHello": Reader(
        offers_tls_1_3, 32_768, (b"\x16\3\1\x40\0" + bytes(44) + b"\0\x2b\0\3\2\3\4",)
    ),
    "PROXY protocol": Reader(
        lambda data: ProxyHeader().take(data),
        16 + V2_BODY_BYTES_MAX,
        (
            b"PROXY TCP4 192.0.2.1 192.0.2.2 80 81\r\n",
            b"\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x0c" + bytes(12),
        ),
    ),
    "load report": Reader(
        parse_report,
        REPORT_BYTES_MAX,
        (b"TEXT cpu_utilization=0.3, eps=2", b'JSON {"eps": 2, "a": {"b": [1, 2]}}'),
    ),
    "query": Reader(
        read_query,
        4096,
        (QUERY + OPTIONS, QUERY[:-1] + b"\0", QUERY[: -len(RECORD) - 3] + SIGNATURE),
        (options(b"\0\3\0\0"), options(b"\0\x08\0\4\0\0\0\0")),
    ),
    "answer": Reader(
        read_answer, 65_535, (ANSWER + 3 * SRV,), (lambda size: pointers(size, 6, ANSWER, SRV[2:]),)
    ),
    "update": Reader(
        read_update,
        65_535,
        (UPDATE + 2 * CHANGE,),
        (lambda size: pointers(size, 8, UPDATE, CHANGE[4:], 250),),
    ),
    "probe": Reader(
        read_probe,
        BODY_MAX_BYTES,
        (b'{"state": "up", "healthy": 0.5, "a": [[1]]}', b"\0\0\0\4\0\0\0\0\0" * 2),
    ),
    # and its signature
    "report": Reader(read_report, 65_536, tuple(json.dumps(each).encode() for each in REPORTS)),
    "master file": Reader(
        lambda data: MasterFileReader(b"\1a\1b\0", 60, lambda _: None, lambda _: ("", b"")).read(
            "", data
        ),
        4_096,  # of 64 MiB; dnspython reads an SOA, and 400 of them take LIMIT_S on a slow machine
        (
            (
                b'@ SOA a b 1 2 3 4 5\n$TTL 1h30m\na 1h IN TXT "b c" d ( ;e\n f\\046g )\n'
                b"www IN MX 10 m.a.b.\nx A 1.2.3.4\n"
            ),
        ),
    ),
}


def attempt(read: Callable[[bytes], object], data: bytes) -> None:
    with contextlib.suppress(GslbError, ValueError):
        read(data)
