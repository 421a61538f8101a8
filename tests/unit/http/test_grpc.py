"""What the proxy knows of gRPC."""

import pytest

from gslb.balancer.proxy.reports.outcome_reporter import is_server_failure
from gslb.http import grpc
from gslb.http.own_responses import ERRORS


@pytest.mark.parametrize(
    ("content_type", "is_call"),
    [
        (b"application/grpc", True),
        (b"Application/GRPC+proto", True),
        (b"application/grpc; a=b", True),
        (b"application/grpc-web", False),
        (b"application/grpcx", False),
        (b"application/json", False),
    ],
)
def test_a_call_is_known_by_its_type(content_type, is_call):
    assert grpc.is_type(content_type) == is_call
    assert grpc.is_call(b"POST / HTTP/1.1\r\nContent-Type: %b\r\n\r\n" % content_type) == is_call


def test_grpc_content_type_in_the_body_is_not_a_grpc_call():
    assert not grpc.is_call(
        b"POST / HTTP/1.1\r\nHost: a\r\n\r\nx\r\ncontent-type: application/grpc\r\n"
    )


def test_only_three_statuses_are_failures_of_a_server():
    lines = {number: b"HTTP/1.1 %d" % grpc.http_status(b"%d" % number) for number in range(17)}
    failed = {number for number, line in lines.items() if is_server_failure(line)}
    assert failed == {2, 14, 15}
    assert grpc.status_of([(b"a", b"14")]) is None


@pytest.mark.parametrize("reason", ERRORS)
def test_each_of_our_errors_has_a_status_and_a_valid_message(reason):
    fields = dict(
        grpc.error_fields(
            ERRORS[reason][0], [(b"x-gslb-error", reason.encode()), (b"content-length", b"9")]
        )
    )
    statuses = {"no_route": b"12", "bad_rewrite": b"13", "internal_error": b"13"}
    statuses["login_required"] = b"16"
    assert fields[b"grpc-status"] == statuses.get(reason, b"14")
    assert fields[b"grpc-message"].isascii() and b"%" not in fields[b"grpc-message"]
    assert b"content-length" not in fields


def test_an_error_of_a_server_stays():
    assert grpc.error_fields(503, [(b"retry-after", b"1")]) == []
