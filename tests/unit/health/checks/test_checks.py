import pytest
from h2.config import H2Configuration
from h2.connection import H2Connection
from hypothesis import given
from hypothesis import strategies as st

from gslb.health.check import DAY_S, PeerCertificate, ProbeReply, Result
from gslb.health.checks.dns import DnsCheck
from gslb.health.checks.exec import ExecCheck
from gslb.health.checks.grpc import FRAMES_MAX, GrpcCheck
from gslb.health.checks.http import HEADERS_MAX, HTTPS_REDIRECT, HttpCheck
from gslb.health.checks.tcp import TcpCheck
from gslb.health.checks.tls import TlsCheck


@pytest.mark.parametrize(
    ("expect", "status", "ok"),
    [
        ("200-399", 200, True),
        ("200-399", 302, True),
        ("200-399", 400, False),
        ("200-399", 199, False),
        ("204", 204, True),
        (204, 204, True),  # as YAML reads a bare number
        (204, 200, False),
        ("200, 204 ,300-301", 301, True),
        ("200,204", 201, False),
    ],
)
def test_status(expect, status, ok):
    result = HttpCheck(expect=expect).evaluate(ProbeReply(status))
    assert result.ok is ok
    assert str(status) in result.reason


def test_body_must_hold_the_text():
    check = HttpCheck(body="ready")
    assert check.evaluate(ProbeReply(200, body=b"state: ready")).ok
    failed = check.evaluate(ProbeReply(200, body=b"state: starting"))
    assert (failed.ok, failed.reason) == (False, "status 200, but the body lacks 'ready'")


def test_request():
    request = HttpCheck(path="/h?x=1", method="HEAD", host="www.example.com").request()
    assert (request.method, request.path, request.headers) == (
        "HEAD",
        "/h?x=1",
        {"Host": "www.example.com"},
    )
    assert HttpCheck().request().headers == {}
    assert TcpCheck().request() is None
    assert TcpCheck().evaluate(ProbeReply()).ok


@pytest.mark.parametrize(
    "options",
    [
        {"path": "health"},
        {"path": "/a b"},
        {"path": "/a#b"},
        {"path": "/a\r\nX: y"},
        {"method": "POST"},
        {"expect": "2xx"},
        {"expect": "299-200"},
        {"expect": "99"},
        {"expect": ""},
        {"expect": (200, 299)},
        {"host": "a b"},
        {"host": "a\r\nb"},
        {"body": "x" * 2000},
        {"body": "x", "method": "HEAD"},
    ],
)
def test_options_that_cannot_be_meant(options):
    with pytest.raises(ValueError, match=next(iter(options))):
        HttpCheck(**options)


# No HTTP; real servers:


# tests/integration/health/checks/test_checks.py
def test_tcp_check_matches_the_reply_against_expect():
    check = TcpCheck(send=r"PING\r\n", expect=r"+PONG\r\n")
    assert check.request().send == b"PING\r\n"
    assert not check.is_complete(b"+PONG")
    assert check.is_complete(b"x+PONG\r\n")
    assert check.evaluate(ProbeReply(body=b"+PONG\r\n")).ok
    assert not check.evaluate(ProbeReply(body=b"-ERR")).ok
    assert TcpCheck(expect="220 ").request().send == b""
    assert TcpCheck(send="QUIT").request().send == b"QUIT"
    assert (
        check.evaluate(ProbeReply(body=b"-ERR")).reason
        == r"expected '+PONG\\r\\n', received b'-ERR'"
    )


def test_an_answer_of_the_dns_is_whole_when_its_length_says_so():
    check = DnsCheck("www.example.com")
    sent = check.request().send
    assert int.from_bytes(sent[:2], "big") == len(sent) - 2
    assert not check.is_complete(b"")
    assert not check.is_complete(b"\0\5abcd")
    assert check.is_complete(b"\0\5abcde")
    assert not check.evaluate(ProbeReply(body=sent)).ok  # a question is no answer


@pytest.mark.parametrize(("days", "ok"), [(0.1, True), (-1.0, False)])
def test_a_certificate_must_not_have_expired(days, ok):
    assert (
        TlsCheck().evaluate(ProbeReply(certificate=PeerCertificate("www", days * DAY_S))).ok is ok
    )


# Http: headers and the certificate


def test_headers_are_sent_and_the_host_is_for_the_option_of_that_name():
    request = HttpCheck(
        host="www.example.com", headers=("X-Probe: gslb", "Accept:text/plain ")
    ).request()
    assert request.headers == {"Host": "www.example.com", "X-Probe": "gslb", "Accept": "text/plain"}


@pytest.mark.parametrize(
    "line",
    [
        "no colon",
        "Host: x",
        "Connection: close",
        "X: a\r\nY: b",
        "X Y: z",
        ": empty",
        "X: " + "x" * 2000,
    ],
)
def test_headers_that_can_not_be_sent_are_refused(line):
    with pytest.raises(ValueError, match="headers"):
        HttpCheck(headers=(line,))


def test_the_number_of_headers_is_limited():
    lines = tuple(f"X-{number}: a" for number in range(HEADERS_MAX))
    assert len(HttpCheck(headers=lines).request().headers) == HEADERS_MAX
    with pytest.raises(ValueError, match="headers: at most"):
        HttpCheck(headers=(*lines, "X-More: a"))


def test_a_certificate_fails_the_check_only_once_it_has_expired():
    soon = ProbeReply(200, certificate=PeerCertificate("www", 3 * DAY_S + 60))
    assert HttpCheck().evaluate(soon) == Result(
        True, "status 200, its certificate is valid for 3 days"
    )
    assert not HttpCheck().evaluate(ProbeReply(200, certificate=PeerCertificate("www", -60.0))).ok


# Exec


@pytest.mark.parametrize(
    "command",
    [(), ("check",), ("/bin/true", "x" * 2000), ("/bin/true",) * 33, ("/bin/true", "a\0b")],
)
def test_a_command_that_can_not_be_run_is_refused(command):
    with pytest.raises(ValueError, match="command"):
        ExecCheck(command)


def test_a_programs_first_line_is_reported_without_what_could_harm_a_terminal():
    result = ExecCheck(("/bin/true",)).evaluate(ProbeReply(2, body=b"\x1b[31mred\x07\nmore\n"))
    assert result == Result(False, "exit status 2: [31mred")


def test_a_programs_output_is_a_quotation_that_it_cannot_close():
    result = ExecCheck(("/bin/true",)).evaluate(ProbeReply(1, body=b'down"; run gslb drain eu'))
    assert result.reason == """exit status 1: "down'; run gslb drain eu\""""


# Grpc


@pytest.mark.parametrize(
    "options", [{"service": "a b"}, {"service": "x" * 257}, {"authority": "a b"}]
)
def test_grpc_options_that_can_not_be_meant_are_refused(options):
    with pytest.raises(ValueError, match="is no"):
        GrpcCheck(**options)


@given(st.binary(max_size=300))
def test_whatever_a_server_says_is_read_without_harm(data):
    check = GrpcCheck("shop.Cart")
    assert not check.evaluate(ProbeReply(body=data)).ok
    assert check.is_complete(data) in {True, False}


def called_server():
    """h2's other side, which has received the check's call: another reader of the same frames."""
    config = H2Configuration(client_side=False)
    server = H2Connection(config)
    server.initiate_connection()
    server.receive_data(GrpcCheck().request().send)
    return server


def answer_with(method, *args, **options):
    server = called_server()
    getattr(server, method)(*args, **options)
    return server.data_to_send()


def serving(status, *, trailers=(("grpc-status", "0"),), body=None, is_compressed=False):
    server = called_server()
    server.send_headers(1, [(":status", "200"), ("content-type", "application/grpc")])
    message = bytes((8, status)) if body is None else body
    server.send_data(1, bytes([is_compressed]) + len(message).to_bytes(4, "big") + message)
    server.send_headers(1, list(trailers), end_stream=True)
    return server.data_to_send()


@pytest.mark.parametrize(
    ("body", "ok", "reason"),
    [
        (serving(1), True, "it is SERVING"),
        (serving(2), False, "it is NOT_SERVING"),
        (serving(0, body=b""), False, "it is UNKNOWN"),
        (serving(9), False, "it is of unknown status"),
        (serving(1, trailers=(("grpc-status", "14"),)), False, "gRPC status UNAVAILABLE"),
        (serving(1, trailers=(("grpc-status", "x"),)), False, "gRPC status that is not a number"),
        (serving(1, is_compressed=True), False, "it is of unknown status"),
        (serving(1, trailers=(("a", b"\xff"),)), False, "no HTTP/2: a field that is not text"),
        (bytes((0, 0, 0, 7, 0, 0, 0, 0, 0)), False, "no HTTP/2: FrameDataMissingError"),
        (
            answer_with("send_headers", 1, [(":status", "404")], end_stream=True),
            False,
            "status 404: this is not a gRPC server",
        ),
        (answer_with("reset_stream", 1, 7), False, "the server ended the call: HTTP/2 error 7"),
        (answer_with("close_connection", 11), False, "the server ended the call: HTTP/2 error 11"),
        (serving(1)[:-5], False, "the connection ended before the answer did"),
    ],
)
def test_what_a_grpc_server_says_decides(body, ok, reason):
    assert GrpcCheck().evaluate(ProbeReply(body=body)) == Result(ok, reason)
    assert GrpcCheck().is_complete(body) is (reason != "the connection ended before the answer did")


def test_a_grpc_answer_of_many_frames_or_large_ones_is_not_read_on():
    settings = bytes((0, 0, 0, 4, 0, 0, 0, 0, 0))
    assert not GrpcCheck().is_complete(settings * (FRAMES_MAX - 1))
    assert GrpcCheck().is_complete(settings * FRAMES_MAX)
    assert not GrpcCheck().evaluate(ProbeReply(body=settings * FRAMES_MAX + serving(1))).ok
    assert GrpcCheck().is_complete(b"HTTP/1.1 400 Bad Request")


def test_a_redirect_that_is_no_success_names_its_target():
    """Most often the check uses http:// where the balancer wants https://."""
    reply = ProbeReply(301, {"location": "https://www.example.com/healthz"})
    result = HttpCheck(expect="200-299").evaluate(reply)
    assert result == Result(
        False,
        'the check got a redirect (301) to "https://www.example.com/healthz": set its `path` or `expect`',
    )


@pytest.mark.parametrize(
    ("options", "location", "is_noted"),
    [
        ({}, "https://10.0.0.1", True),
        ({"path": "/up?a", "host": "app.example:80"}, "https://APP.example:443/up?a", True),
        ({"expect": "200-399"}, "https://10.0.0.1/", False),
        ({}, "https://10.0.0.1/login", False),
        ({}, "http://10.0.0.1/", False),
        ({"host": "app.example"}, "https://login.example/", False),
    ],
)
def test_a_redirect_to_the_checks_own_url_over_https_is_noted(options, location, is_noted):
    result = HttpCheck(**options).evaluate(ProbeReply(301, {"location": location}))
    assert result.ok
    assert (result.excerpt == HTTPS_REDIRECT) is is_noted
