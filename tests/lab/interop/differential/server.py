"""The server behind the proxies. The query of each request says how it answers: see `Answer`.

    python -m tests.lab.interop.differential.server HOST PORT

It reports the digest of the request's cookie and body in the field `X-Received`, and its port in `X-Server`.
"""

import asyncio
import contextlib
import functools
import hashlib
import json
import sys
from http import HTTPStatus
from urllib.parse import quote, unquote

import uvloop

from tests.lab.interop.differential import wire
from tests.lab.interop.differential.scenario import (
    Answer,
    Framing,
    Kind,
    changed_fields,
    content,
    response_key,
)

BACKLOG = 4096
PADDING_FIELD_BYTES = 2000


@functools.cache
def encode_answer(answer: Answer) -> str:
    return quote(json.dumps(changed_fields(answer), separators=(",", ":")))


@functools.cache
def decode_answer(query: str) -> Answer:
    return Answer(**json.loads(unquote(query))) if query else Answer()


def padding(size_bytes: int) -> list[tuple[str, str]]:
    """Header fields of about this size."""
    return [
        (f"x-padding-{number}", "p" * PADDING_FIELD_BYTES)
        for number in range(size_bytes // PADDING_FIELD_BYTES)
    ]


class Connection:
    """Serves `/KIND/KEY?ANSWER`; any other path gets a small response."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._reader = reader
        self._writer = writer
        self._port = str(writer.get_extra_info("sockname")[1])

    async def serve(self) -> None:
        # clients cancel
        with contextlib.suppress(OSError, EOFError), contextlib.closing(self._writer):
            while await self._serve_request():
                pass

    async def _serve_request(self) -> bool:
        """Returns whether the connection stays open."""
        (method, target, _), fields = await wire.read_head(self._reader)
        path, _, query = target.partition("?")
        kind, _, key = path[1:].partition("/")
        answer = decode_answer(query)
        if kind == Kind.WEBSOCKET:
            await self._echo_messages(fields)
            return False
        received = ""
        if not answer.early:
            if "expect" in fields:
                await wire.write(self._writer, b"HTTP/1.1 100 Continue\r\n\r\n")
            received = await self._read_body(fields, answer)
        if answer.delay_s:
            await asyncio.sleep(answer.delay_s)
        closes = (
            answer.close or answer.framing == Framing.CLOSE or fields.get("connection") == "close"
        )
        head = self._head(answer, received, closes=closes, is_event_stream=kind == Kind.EVENTS)
        if method == "HEAD" or answer.status == HTTPStatus.NO_CONTENT:
            await wire.write(self._writer, head)
        else:
            await self._write_response(head, int(key or 0), answer, ends=kind != Kind.EVENTS)
        if kind == Kind.EVENTS or (answer.early and closes):
            await self._wait_for_close(half_close=kind != Kind.EVENTS)
            return False
        if answer.early:
            await self._read_body(fields, answer)
        return not closes

    async def _read_body(self, fields: dict[str, str], answer: Answer) -> str:
        digest = hashlib.sha256()
        async for piece in wire.read_body(self._reader, fields, wire.Pace(answer.read_bytes_per_s)):
            digest.update(piece)
        return f"{len(fields.get('cookie', ''))} {digest.hexdigest()}"

    def _head(self, answer: Answer, received: str, *, closes: bool, is_event_stream: bool) -> bytes:
        fields = [("x-server", self._port), *padding(answer.head_bytes)]
        fields.append(
            ("content-type", "text/event-stream" if is_event_stream else "application/octet-stream")
        )
        if received:
            fields.append(("x-received", received))
        if closes:
            fields.append(("connection", "close"))
        if answer.status != HTTPStatus.NO_CONTENT:
            if answer.framing == Framing.LENGTH:
                fields.append(("content-length", str(answer.size_bytes)))
            elif answer.framing == Framing.CHUNKED:
                fields.append(("transfer-encoding", "chunked"))
        return wire.encode_head(
            f"HTTP/1.1 {answer.status} {HTTPStatus(answer.status).phrase}", fields
        )

    async def _write_response(self, head: bytes, key: int, answer: Answer, *, ends: bool) -> None:
        pace = wire.Pace(answer.write_bytes_per_s)
        chunked = answer.framing == Framing.CHUNKED
        unsent = head
        for piece in content(response_key(key), answer.size_bytes, pace.piece_bytes):
            await wire.write(
                self._writer, unsent + (wire.encode_chunk(piece) if chunked else piece)
            )
            unsent = b""
            await pace.wait(len(piece))
        if chunked and ends:
            unsent += wire.LAST_CHUNK
        if unsent:
            await wire.write(self._writer, unsent)

    async def _wait_for_close(self, *, half_close: bool) -> None:
        """Discards what comes. Closing with unread data would send a reset, which can destroy the response."""
        if half_close and not self._writer.is_closing():
            self._writer.write_eof()
        while await self._reader.read(1 << 20):
            pass

    async def _echo_messages(self, fields: dict[str, str]) -> None:
        accept = wire.websocket_accept(fields["sec-websocket-key"])
        upgrade = [
            ("upgrade", "websocket"),
            ("connection", "upgrade"),
            ("sec-websocket-accept", accept),
        ]
        await wire.write(
            self._writer, wire.encode_head("HTTP/1.1 101 Switching Protocols", upgrade)
        )
        opcode = wire.WEBSOCKET_BINARY
        while opcode != wire.WEBSOCKET_CLOSE:
            opcode, payload = await wire.read_frame(self._reader)
            await wire.write(self._writer, wire.encode_frame(opcode, payload, masked=False))


async def main(host: str, port: int) -> None:
    server = await asyncio.start_server(
        lambda *ends: Connection(*ends).serve(), host, port, backlog=BACKLOG
    )
    await server.serve_forever()


if __name__ == "__main__":
    uvloop.run(main(sys.argv[1], int(sys.argv[2])))
