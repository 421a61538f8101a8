"""The lines of the access log: JSON and templates; nothing that a client sends breaks or forges a line."""

import json

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gslb.common.request_logs.access_lines import FIELDS, AccessLines, Details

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
    "template", ["{nothing}", "{client!r}", "{client:>9}", "{", "a}", "{0}", "{client.x}", "a\nb"]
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


@given(st.binary(max_size=60))
def test_no_header_breaks_a_line(value):
    details = Details(b"id").with_headers({b"user-agent": value}.get)
    lines = formatted(AccessLines("json_extended", b""), RECORD, with_details(details))
    assert [(entry["user_agent"], entry["referer"]) for entry in map(json.loads, lines)] == [
        ("", ""),
        (value.decode("utf-8", "replace"), ""),
    ]


@pytest.mark.parametrize("unit", [b"x", b'"', b"\xff"])
def test_a_line_with_headers_fits_into_a_pipe(unit):
    details = Details(b'"' * 128, "first_byte_timeout").with_headers(lambda _: unit * 8000)
    record = (AT, details, *RECORD[2:4], "h" * 261, b"/" * 8000, *RECORD[6:])
    (line,) = formatted(AccessLines("json_extended", b""), record)
    assert len(line) < 4096
    assert json.loads(line)["referer"]
