"""Responses that break a rule but have one meaning: the client gets them, and what it gets is always clean."""

import asyncio
import gzip
import logging
import re
from dataclasses import replace

import pytest

from gslb.balancer.selection.algorithm import ALGORITHMS
from gslb.model import CompressionRule, Route, Sticky
from tests.integration.balancer.proxy.malformed.odd_responses import ODD, TWO, chunked, ok
from tests.integration.balancer.proxy.malformed.responses import BAD_HEADS, TRUNCATED, reply
from tests.support.proxy.proxy_harness import (
    OK,
    one_response,
    parsed,
    plan_of,
    pool_of,
    read_head,
    talk,
)

pytestmark = pytest.mark.quick_clock

VALUE = rb"[^\x00-\x08\n-\x1f\x7f]*\r\n"
CLEAN = re.compile(rb"HTTP/1\.1 \d{3} " + VALUE + rb"([!#$%&'*+.^_`|~\w-]+:" + VALUE + rb")*\r\n")


def first(answer: bytes, *, closes: bool = True):
    """A server that sends `answer` to the first request, and OK to the others."""

    async def handler(backend, reader, writer):
        while True:
            backend.heads.append(await read_head(reader))
            writer.write(answer if len(backend.heads) == 1 else OK)
            if closes and len(backend.heads) == 1:
                return

    return handler


@pytest.mark.parametrize("name", ODD)
@pytest.mark.parametrize("split", [False, True], ids=["at once", "in pieces"])
async def test_nonstandard_response_is_normalized_and_client_connection_stays_usable(
    name, split, start, backend
):
    answer, status, body = ODD[name]

    async def in_pieces(backend, reader, writer):
        backend.heads.append(await read_head(reader))
        if len(backend.heads) > 1:
            writer.write(OK)
            return
        for piece in (answer[: len(answer) // 3], answer[len(answer) // 3 : -3], answer[-3:]):
            writer.write(piece)
            await asyncio.sleep(0.005)

    server = await backend(in_pieces if split else first(answer))
    running = await start(plan_of(pool_of([server])))
    reader, writer = await asyncio.open_connection("127.0.0.1", running.port)
    received = []
    read = reader.readuntil

    async def noted(end):
        received.append(await read(end))
        return received[-1]

    reader.readuntil = noted
    method = "HEAD" if name.startswith("HEAD") else "GET"
    writer.write(method.encode() + b" / HTTP/1.1\r\nHost: a\r\n\r\n")
    response = await one_response(reader, method)
    while response[0] < 200:
        response = await one_response(reader, method)
    assert (response[0], response[2]) == (status, body)
    assert not {"content-length", "transfer-encoding"} <= response[1].keys()
    assert "," not in response[1].get("content-length", "") + response[1].get(
        "transfer-encoding", ""
    )
    assert all(
        map(CLEAN.fullmatch, [message for message in received if message.startswith(b"HTTP")])
    )
    writer.write(b"GET / HTTP/1.1\r\nHost: a\r\n\r\n")
    assert (await one_response(reader))[0::2] == (200, b"ok")
    writer.close()


@pytest.mark.parametrize("name", [name for name in ODD if not name.startswith("HEAD")])
async def test_a_client_with_http_1_0_gets_it_without_chunks(name, start, backend):
    answer, status, body = ODD[name]
    running = await start(plan_of(pool_of([await backend(first(answer))])))
    received = await talk(running.port, b"GET / HTTP/1.0\r\n\r\n")
    head, _, rest = received.partition(b"\r\n\r\n")
    assert CLEAN.fullmatch(head + b"\r\n\r\n")
    assert b"transfer-encoding" not in head.lower()
    assert (parsed(received).status, rest) == (status, body)


# whether the server's connection serves the next request, too
KEPT = {
    "equal lengths": (ok(TWO), True),
    "a code over 599": (ok(line=b"HTTP/1.1 999 Request denied"), True),
    "length and coding": (chunked(TWO), False),
    "a coding in HTTP/1.0": (
        chunked(b"Connection: keep-alive\r\n", line=b"HTTP/1.0 200 OK"),
        False,
    ),
    "LF in the head": (ok(b"X: a\nY: b\r\n"), False),
    "LF in the body": (chunked(body=b"2\nok\r\n0\r\n\r\n"), False),
}


@pytest.mark.parametrize("name", KEPT)
async def test_a_connection_ends_with_a_response_whose_end_may_be_disputed(name, start, backend):
    answer, kept = KEPT[name]
    server = await backend(first(answer, closes=False))
    running = await start(plan_of(pool_of([server])))
    reader, writer = await asyncio.open_connection("127.0.0.1", running.port)
    for _ in range(3):
        writer.write(b"GET / HTTP/1.1\r\nHost: a\r\n\r\n")
        assert (await one_response(reader))[2] == b"ok"
    writer.close()
    assert server.connections == (1 if kept else 2)


@pytest.mark.parametrize(
    ("answer", "reason"),
    [
        (BAD_HEADS["two lengths"], "the response's Content-Length is not one number: b'2, 3'"),
        (
            BAD_HEADS["space before a colon"],
            "the response has a line without a valid field name: b'Content-Length '",
        ),
        (TRUNCATED["chunked, bad size"], "a chunk's size line is malformed or too long"),
        (TRUNCATED["length"], "the connection was closed within the response"),
    ],
)
async def test_the_log_names_the_broken_rule_and_the_server_once_a_minute(
    answer, reason, start, backend, caplog
):
    async def handler(_backend, reader, writer):
        await read_head(reader)
        writer.write(answer[0])

    running = await start(plan_of(pool_of([await backend(handler)])))
    with caplog.at_level(logging.WARNING):
        for _ in range(3):
            await talk(running.port, b"GET / HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n")
    assert [(record.getMessage(), record.reason) for record in caplog.records] == [
        ("server web/web-1: invalid response", reason)
    ]


async def test_codes_over_599_count_as_5xx(start, backend):
    running = await start(plan_of(pool_of([await backend(first(ODD["code 999"][0]))])))
    await talk(running.port, b"GET / HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n")
    assert running.count("gslb_http_requests_total", pool="web", code="5xx") == 1


async def test_rules_and_load_reports_apply_to_what_was_cleaned(start, backend):
    """The report, a session's cookie and the compression change a head that had only LF."""
    text = b"hello " * 1_000
    fields = (
        b"Endpoint-Load-Metrics: cpu=50\r\nContent-Type: text/plain\r\nContent-Length: %d\r\n"
        % len(text)
    )
    server = await backend(first(reply(fields).replace(b"\r\n", b"\n") + text, closes=False))
    pool = replace(
        pool_of([server]), algorithm=ALGORITHMS.get("resource")(), sticky=Sticky(name="session")
    )
    route = Route("web", compression=CompressionRule(types=frozenset({"text/*"})))
    running = await start(plan_of(pool, routes=(route,), session_secret=b"secret"))
    received = await talk(
        running.port,
        b"GET / HTTP/1.1\r\nHost: a\r\nAccept-Encoding: gzip\r\nConnection: close\r\n\r\n",
    )
    assert CLEAN.fullmatch(received.partition(b"\r\n\r\n")[0] + b"\r\n\r\n")
    answer = parsed(received)
    assert gzip.decompress(answer.whole) == text
    assert answer.getheader("Set-Cookie", "").startswith("session=")
    assert answer.getheader("Endpoint-Load-Metrics") is None
    await talk(running.port, b"GET / HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n")
    assert server.connections == 2
