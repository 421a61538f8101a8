"""Reads the bytes of a connection with gslb's parsers, with h11 and with llhttp."""

import contextlib
import io
from dataclasses import dataclass, field

import h11
import httptools

from gslb.errors import HttpError
from gslb.http.chunked import ChunkedBody
from gslb.http.request_head import CHUNKED, parse_request
from gslb.http.response_head import UNTIL_CLOSE, parse_response


@dataclass
class Message:
    """A request, or a final response."""

    method: bytes | None = None
    target: bytes | None = None
    status: int | None = None
    body: bytes = b""
    is_complete: bool = False
    ends_with_close: bool = field(default=False, compare=False)
    fields: dict[bytes, bytes] = field(default_factory=dict, compare=False, repr=False)


# gslb's parsers get all data at once. The proxy must come to the same result with its fast paths, and with any pieces.


def our_requests(data: bytes) -> list[Message]:
    """The requests up to the first invalid head, or the one that ends the connection."""
    requests = []
    with contextlib.suppress(HttpError):
        while True:
            while data.startswith(b"\r\n"):
                data = data[2:]
            if (head := parse_request(data)) is None:
                break
            requests.append(Message(head.method, head.target))
            data = _read_body(requests[-1], data[head.end :], head.length, "client")
            if head.close:
                break
    return requests


def our_response(data: bytes, method: bytes) -> tuple[Message | None, bytes]:
    """The response, unless its head is invalid, and the data that follows it."""
    response = None
    with contextlib.suppress(HttpError):
        while (head := parse_response(data)) and head.status != 101:
            data = head.data[head.end :]
            if head.status >= 200:
                length = head.body_length(method == b"HEAD")
                response = Message(status=head.status, ends_with_close=length == UNTIL_CLOSE)
                return response, _read_body(response, data, length, "server")
    return response, b""


def _read_body(message: Message, data: bytes, length: int, sender: str) -> bytes:
    if length != CHUNKED:
        message.body = data if length == UNTIL_CLOSE else data[:length]
        message.is_complete = len(data) >= length
        return data[len(message.body) :]
    chunks = ChunkedBody(sender, payload_only=True)
    while data and not chunks.done:
        pieces, used = chunks.feed(data)
        message.body += b"".join(pieces)
        data = data[used:]
    message.is_complete = chunks.done
    return data


# The other two read requests, or else the responses to requests with these `methods`. They raise an exception for
# invalid data. They aren't told of the connection's end, so a body that ends with it stays incomplete.


def read_with_h11(data: bytes, methods: list[bytes] | None = None) -> list[Message]:
    messages = []
    while data:
        parser = h11.Connection(h11.SERVER if methods is None else h11.CLIENT)
        if methods is not None:
            method = methods[len(messages)]
            parser.send(h11.Request(method=method, target="/", headers=[("Host", "a")]))
        parser.receive_data(data)
        while not isinstance(event := parser.next_event(), h11.EndOfMessage):
            match event:
                case h11.NEED_DATA:
                    return messages
                case h11.Request():
                    messages.append(Message(event.method, event.target))
                case h11.Response():
                    messages.append(Message(status=event.status_code, fields=dict(event.headers)))
                case h11.Data():
                    messages[-1].body += event.data
        messages[-1].is_complete = True
        data, _ = parser.trailing_data
    return messages


def read_with_llhttp(data: bytes, methods: list[bytes] | None = None) -> list[Message]:
    reader = _Llhttp(methods)
    # Line by line, so that the parser stops at the end of each head.
    for line in io.BytesIO(data):
        with contextlib.suppress(httptools.HttpParserUpgrade):  # the server declines it
            reader.parser.feed_data(line)
    return reader.messages


class _Llhttp:
    def __init__(self, methods: list[bytes] | None) -> None:
        self.methods = methods
        self.messages: list[Message] = []
        kind = httptools.HttpRequestParser if methods is None else httptools.HttpResponseParser
        self.parser = kind(self)

    def on_message_begin(self) -> None:
        self.message = Message()

    def on_url(self, target: bytes) -> None:
        self.message.target = target

    def on_headers_complete(self) -> None:
        if self.methods is None:
            self.message.method = self.parser.get_method()
        else:
            self.message.status = self.parser.get_status_code()
            if self.message.status < 200:
                return
            if self.methods[len(self.messages)] == b"HEAD":
                # httptools can't tell llhttp that no body follows.
                self.message.is_complete = True
                self.parser = httptools.HttpResponseParser(self)
        self.messages.append(self.message)

    def on_body(self, data: bytes) -> None:
        self.message.body += data

    def on_message_complete(self) -> None:
        self.message.is_complete = True
