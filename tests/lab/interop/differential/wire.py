"""HTTP/1.1 messages and WebSocket frames on asyncio's streams, for the clients and the server.

It shares no code with gslb. Unlike a library, it lets a client choose when it reads and how fast.
"""

import asyncio
import base64
import hashlib
import time
from collections.abc import AsyncIterator, Iterable

from tests.lab.interop.differential.scenario import PIECE_BYTES

LAST_CHUNK = b"0\r\n\r\n"
WEBSOCKET_BINARY = 0x2
WEBSOCKET_CLOSE = 0x8
_WEBSOCKET_GUID = b"258EAFA5-E914-47DA-95CA-C5AB0DC85B11"
_STEPS_PER_S = 5  # of a slow reader or writer


class ProtocolError(Exception):
    """The peer has sent something else than it should."""


CONNECTION_ERRORS = (OSError, EOFError, ProtocolError, ValueError, asyncio.LimitOverrunError)


class Pace:
    """Keeps a reader or a writer at a rate; 0 is no limit."""

    def __init__(self, bytes_per_s: int, for_s: float = 0) -> None:
        self._bytes_per_s = bytes_per_s
        self._for_s = for_s
        self._started_s = 0.0
        self._done_bytes = 0
        self.piece_bytes = (
            min(max(1, bytes_per_s // _STEPS_PER_S), PIECE_BYTES) if bytes_per_s else PIECE_BYTES
        )

    async def wait(self, size_bytes: int) -> None:
        """Waits for as long as these bytes may take."""
        if not self._bytes_per_s:
            return
        now = time.monotonic()
        self._started_s = self._started_s or now
        self._done_bytes += size_bytes
        if self._for_s and now - self._started_s > self._for_s:
            self._bytes_per_s = 0
            self.piece_bytes = PIECE_BYTES
        elif (pause_s := self._started_s + self._done_bytes / self._bytes_per_s - now) > 0:
            await asyncio.sleep(pause_s)


async def write(writer: asyncio.StreamWriter, data: bytes) -> None:
    if writer.is_closing():  # uvloop would raise a RuntimeError
        raise BrokenPipeError("the connection was closed while sending")
    writer.write(data)
    await writer.drain()


def encode_head(first_line: str, fields: Iterable[tuple[str, str]]) -> bytes:
    return "".join(
        [first_line, "\r\n", *(f"{name}: {value}\r\n" for name, value in fields), "\r\n"]
    ).encode()


def encode_chunk(data: bytes) -> bytes:
    return b"%x\r\n%b\r\n" % (len(data), data)


async def read_head(reader: asyncio.StreamReader) -> tuple[list[str], dict[str, str]]:
    """The words of the first line, and the fields with their names in lower case."""
    first_line, *lines = (await reader.readuntil(b"\r\n\r\n"))[:-4].decode("latin-1").split("\r\n")
    fields = {}
    for line in lines:
        name, _, value = line.partition(":")
        fields[name.lower()] = value.strip()
    return first_line.split(" "), fields


async def read_body(
    reader: asyncio.StreamReader, fields: dict[str, str], pace: Pace, *, until_close: bool = False
) -> AsyncIterator[bytes]:
    """The pieces of a body. `until_close`: what a message without framing means."""
    if "transfer-encoding" in fields:
        while size_bytes := int(await reader.readuntil(b"\r\n"), 16):
            async for piece in _read_exactly(reader, size_bytes, pace):
                yield piece
            if await reader.readexactly(2) != b"\r\n":
                raise ProtocolError("a chunk is longer than its size")
        await reader.readuntil(b"\r\n")
    elif "content-length" in fields:
        async for piece in _read_exactly(reader, int(fields["content-length"]), pace):
            yield piece
    elif until_close:
        while piece := await reader.read(pace.piece_bytes):
            yield piece
            await pace.wait(len(piece))


async def _read_exactly(
    reader: asyncio.StreamReader, size_bytes: int, pace: Pace
) -> AsyncIterator[bytes]:
    while size_bytes:
        piece = await reader.read(min(size_bytes, pace.piece_bytes))
        if not piece:
            raise EOFError("the body ends early")
        size_bytes -= len(piece)
        yield piece
        await pace.wait(len(piece))


def websocket_accept(key: str) -> str:
    return base64.b64encode(
        hashlib.sha1(key.encode() + _WEBSOCKET_GUID, usedforsecurity=False).digest()
    ).decode()


def encode_frame(opcode: int, payload: bytes, *, masked: bool) -> bytes:
    """A WebSocket frame. The masking key is zero, which is valid and costs no time."""
    size = len(payload)
    mask_bit = 0x80 if masked else 0
    if size < 126:
        length = bytes([mask_bit | size])
    elif size < 65_536:
        length = bytes([mask_bit | 126]) + size.to_bytes(2)
    else:
        length = bytes([mask_bit | 127]) + size.to_bytes(8)
    return bytes([0x80 | opcode]) + length + (bytes(4) if masked else b"") + payload


async def read_frame(reader: asyncio.StreamReader) -> tuple[int, bytes]:
    """The opcode and the payload of a frame of `encode_frame`."""
    first, second = await reader.readexactly(2)
    size = second & 0x7F
    if size >= 126:
        size = int.from_bytes(await reader.readexactly(2 if size == 126 else 8))
    if second & 0x80:
        await reader.readexactly(4)
    return first & 0x0F, await reader.readexactly(size)
