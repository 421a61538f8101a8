"""The lines of the access log: JSON and templates; nothing that a client sends breaks or forges a line."""

import itertools
import json

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gslb.http.access_lines import FIELDS, AccessLines, Details, TcpDetails
from gslb.http.request import Request
from gslb.http.variables import RequestVariables

AT = 1_767_225_599.25  # 2025-12-31T23:59:59.250Z
RECORD = (
    AT,
    255,
    b"192.0.2.1",
    b"GET",
    "www.example.com",
    b"/a?b=1",
    b"200",
    1234,
    0.25,
    "web",
    "web-1",
)


def with_target(target: bytes, at: float = AT) -> tuple:
    return (at, *RECORD[1:5], target, *RECORD[6:])


def with_details(details: Details) -> tuple:
    return (AT, details, *RECORD[2:])


def formatted(lines: AccessLines, *records: tuple) -> list[bytes]:
    """The lines of these records, which are formatted together."""
    return lines([value for record in records for value in record]).splitlines(keepends=True)


def test_json_has_all_fields():
    (line,) = formatted(AccessLines("json", b"node-"), RECORD)
    assert line.endswith(b"}\n")
    read = json.loads(line)
    assert list(read) == list(FIELDS)
    assert read == {
        "time": "2025-12-31T23:59:59.250Z",
        "request_id": "node-ff",
        "client": "192.0.2.1",
        "method": "GET",
        "host": "www.example.com",
        "target": "/a?b=1",
        "status": 200,
        "bytes": 1234,
        "seconds": 0.25,
        "pool": "web",
        "server": "web-1",
        "reason": "",
        "tries": 1,
        "retry_seconds": 0,
        "region_retry": "",
        "trace_id": "",
        "region": "",
        "user": "",
    }


def test_a_record_with_details_has_the_same_form():
    lines = AccessLines("json", b"node-")
    details = Details(b'x"y', "connect_failed", 3, 1.5)
    usual, line, again = formatted(
        lines, RECORD, with_details(details), with_details(Details(b"node-ff"))
    )
    read = json.loads(line)
    assert list(read) == list(FIELDS)
    assert (read["request_id"], read["reason"], read["tries"], read["retry_seconds"]) == (
        'x"y',
        "connect_failed",
        3,
        1.5,
    )
    assert json.loads(usual) == json.loads(again)


def test_every_kind_of_record_can_be_in_a_batch_with_any_other():
    lines = AccessLines("{request_id} {tries}", b"id-")
    expected = {255: b"id-ff 1\n", None: b" 0\n", Details(b"other", tries=2): b"other 2\n"}
    for kinds in itertools.product(expected, repeat=2):
        records = [(AT, kind, *RECORD[2:]) for kind in kinds]
        assert formatted(lines, *records) == [expected[kind] for kind in kinds]


@pytest.mark.parametrize(
    ("template", "line"),
    [
        ("{client} {request_id} {target}", "192.0.2.1 id-ff /a?b=1"),
        ("{target}", "/a?b=1"),
        ("{reason}{tries}", "1"),
        ("100% {{x}} {seconds} {time}", "100% {x} 0.250000 2025-12-31T23:59:59.250Z"),
        (
            '{client} - - [{time}] "{method} {target}" {status} {bytes}',
            '192.0.2.1 - - [2025-12-31T23:59:59.250Z] "GET /a?b=1" 200 1234',
        ),
    ],
)
def test_templates(template, line):
    lines = AccessLines(template, b"id-")
    assert formatted(lines, RECORD, RECORD) == [line.encode() + b"\n"] * 2
    assert formatted(lines, with_details(Details(b"id-ff"))) == [line.encode() + b"\n"]


@pytest.mark.parametrize(
    "template",
    [
        "{nothing}",
        "{client!r}",
        "{client:>9}",
        "{",
        "a}",
        "{0}",
        "{client.x}",
        "a\nb",
        "{}",
        "{header}",
        "{header:a b}",
        "{header:Client-Cert}",
    ],
)
def test_a_wrong_template_is_refused_in_words(template):
    with pytest.raises(ValueError, match=r"[a-z]{3}"):
        AccessLines(template, b"")


def test_timestamps_are_correct_when_a_batch_crosses_a_second_boundary():
    records = [with_target(b"/%d" % i, AT + i / 2) for i in range(4)]
    lines = formatted(AccessLines("{time} {target}", b""), *records)
    assert [line[17:26] for line in lines] == [
        b"59.250Z /",
        b"59.750Z /",
        b"00.250Z /",
        b"00.750Z /",
    ]


@given(st.lists(st.binary(max_size=60), min_size=1, max_size=5))
def test_no_target_breaks_a_line(targets):
    lines = formatted(AccessLines("json", b""), *map(with_target, targets))
    for line, target in zip(lines, targets, strict=True):
        assert line.count(b"\n") == 1
        assert json.loads(line)["target"] == target.decode("utf-8", "replace")


def test_a_line_fits_into_a_pipe():
    """Up to PIPE_BUF a write to a pipe isn't mixed with those of other workers."""
    lines = AccessLines("json", b"0123456789ab-")
    for target in (b"/" + b"x" * 8000, b"/" + b'"' * 8000, b"/" + b"\xff" * 8000):
        (line,) = formatted(lines, with_target(target))
        assert len(line) < 4096
        assert json.loads(line)["target"][:1] == "/"


def request(target: bytes = b"/", **headers: bytes) -> RequestVariables:
    lines = [b"%b: %b" % (name.replace("_", "-").encode(), headers[name]) for name in headers]
    received = Request(b"GET", "a", target, b"\r\n".join((b"", *lines, b"\r\n")), b"")
    return RequestVariables(received, has_tls=False, request_id=b"id", region="eu")


@given(st.binary(max_size=60))
def test_no_variable_breaks_a_line(value):
    lines = AccessLines('["{path}", "{referer}"]', b"")
    details = lines.with_variables(Details(), request(value))
    records = RECORD, with_details(Details()), with_details(details)
    assert [*map(json.loads, formatted(lines, *records))] == [
        ["", ""],
        ["", ""],
        [value.partition(b"?")[0].decode("utf-8", "replace"), ""],
    ]


@pytest.mark.parametrize("unit", [b"x", b'"', b"\xff"])
def test_a_line_with_headers_fits_into_a_pipe(unit):
    lines = AccessLines("json_extended", b"")
    received = request(user_agent=unit * 8000, referer=unit * 8000)
    details = lines.with_variables(Details(b'"' * 128, "first_byte_timeout"), received)
    record = (AT, details, *RECORD[2:4], "h" * 261, b"/" * 8000, *RECORD[6:])
    (line,) = formatted(lines, record)
    assert len(line) < 4096
    assert json.loads(line)["referer"]


def test_many_long_variables_fit_into_a_pipe_and_leave_room_for_a_short_one():
    headers = dict.fromkeys("abcdefghij", b"x" * 8000) | {"z": b"short"}
    lines = AccessLines("{target}" + "".join(f" {{header:{name}}}" for name in headers), b"")
    details = lines.with_variables(Details(), request(**headers))
    (line,) = formatted(lines, (AT, details, *with_target(b"/" * 8000)[2:]))
    assert len(line) < 4096
    assert line.endswith(b"x short\n")


def test_tcp_connections_and_requests_share_a_template():
    lines = AccessLines("{method} {bytes} [{bytes_received}] [{reason}] [{user_agent}]")
    connection = (AT, TcpDetails("client_reset", 1, 56), RECORD[2], b"TCP", *RECORD[4:])
    assert formatted(lines, RECORD, connection, with_details(Details(variables=[b"curl"]))) == [
        b"GET 1234 [] [] []\n",
        b"TCP 1234 [56] [client_reset] []\n",
        b"GET 1234 [] [] [curl]\n",
    ]
