"""Formats the lines of the access log."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from itertools import chain, groupby
from typing import Any, NamedTuple

from gslb.common.request_logs import line_format as kinds
from gslb.common.request_logs.line_format import (
    VALUE_BYTES_MAX,
    LineFormat,
    escaped,
    iso_time,
    json_template,
    needs_escaping,
    template_fields,
)

FIELDS = {
    "time": kinds.TIME,
    "request_id": kinds.TEXT,
    "client": kinds.TEXT,
    "method": kinds.TEXT,
    "host": kinds.TEXT,
    "target": kinds.TEXT,
    "status": kinds.DIGITS,
    "bytes": kinds.INTEGER,
    "seconds": kinds.SECONDS,
    "pool": kinds.TEXT,
    "server": kinds.TEXT,
    "reason": kinds.TEXT,
    "tries": kinds.INTEGER,
    "retry_seconds": kinds.SECONDS,
}
# These fields make a request search its head, so the format `json` doesn't have them.
HEADER_FIELDS = {"user_agent": kinds.TEXT, "referer": kinds.TEXT}
JSON_EXTENDED = "json_extended"
HEADER_BYTES_MAX = 512  # with both headers, a line still fits into PIPE_BUF


class Details(NamedTuple):
    """The fields that most requests don't have."""

    # The ID from a trusted proxy. Without one, it is derived from the request's number.
    request_id: bytes = b""
    reason: str = ""  # why gslb responded itself, or why the response is incomplete
    tries: int = 1
    retry_seconds: float = 0.0  # the duration of all tries before the last one
    # Only if `AccessLines.has_headers`, these have the request's headers: see `with_headers`.
    user_agent: bytes = b""
    referer: bytes = b""

    def with_headers(self, header: Callable[[bytes], bytes | None]) -> Details:
        """Add the headers of a request, which `header` finds by their names."""
        return self._replace(
            user_agent=escaped(header(b"user-agent") or b"", HEADER_BYTES_MAX),
            referer=escaped(header(b"referer") or b"", HEADER_BYTES_MAX),
        )


# One request and its response. It is a plain tuple, because one is created for each request.
AccessRecord = tuple[
    float,  # when it ended, as Unix time
    int | bytes | Details,  # the request's number (b"" if it has none), or its details
    bytes,  # the client's address
    bytes,  # the method
    str,  # the Host field
    bytes,  # the target
    bytes,  # the status, as three digits
    int,  # the bytes sent
    float,  # the seconds from the request's head to the end of the response
    str,  # the pool of the last try
    str,  # the server of the last try
]

# Indexes in a record.
_DETAILS = 1
_HOST = 4
_TARGET = 5
_POOL = 9
_SERVER = 10


class AccessLines:
    """Formats access records. Those without `Details` take a faster path.

    Args:
        template: "json", "json_extended", or a template for `LineFormat`.
        id_prefix: Precedes a request's number to form its ID. None if requests have no IDs and go
            to no server.

    Attributes:
        has_headers: Whether the lines have one of HEADER_FIELDS.

    Raises:
        ValueError: If the template is invalid, with a message for its author.
    """

    def __init__(self, template: str, id_prefix: bytes | None = None) -> None:
        if template == kinds.JSON:
            template = json_template(FIELDS)
        elif template == JSON_EXTENDED:
            template = json_template(FIELDS | HEADER_FIELDS)
        self.has_headers = not template_fields(template).isdisjoint(HEADER_FIELDS)
        usual = {**FIELDS, "reason": "", "tries": "0", "retry_seconds": "0"}
        usual |= dict.fromkeys(HEADER_FIELDS, "")
        if id_prefix is not None:
            usual |= {"request_id": id_prefix.decode("ascii") + kinds.HEXADECIMAL, "tries": "1"}
        self._usual_format = LineFormat(template, usual)
        self._detailed_format = LineFormat(
            template, FIELDS | HEADER_FIELDS if self.has_headers else FIELDS
        )
        self._expand = _with_details_and_headers if self.has_headers else _with_details
        self.width = self._usual_format.width

    def __call__(self, values: list[Any]) -> bytes:
        """Format records whose values are concatenated in one list.

        Whole columns are converted at once, so that most of the work runs in C.
        """
        targets = values[_TARGET :: self.width]
        if needs_escaping(b"".join(targets)) or max(map(len, targets)) > VALUE_BYTES_MAX:
            values[_TARGET :: self.width] = map(escaped, targets)
        for column in (_HOST, _POOL, _SERVER):
            values[column :: self.width] = map(str.encode, values[column :: self.width])
        values[:: self.width] = _format_times(values[:: self.width])
        if Details in map(type, values[_DETAILS :: self.width]):
            return self._format_mixed(values)
        return self._usual_format(values)

    def _format_mixed(self, values: Sequence[Any]) -> bytes:
        """Format a batch in which some records have `Details`, keeping their order."""
        texts: list[bytes] = []
        records = zip(*[iter(values)] * self.width, strict=True)
        for kind, group in groupby(records, lambda record: type(record[_DETAILS])):
            if kind is Details:
                expanded = [value for record in group for value in self._expand(*record)]
                texts.append(self._detailed_format(expanded))
            else:
                texts.append(self._usual_format([*chain.from_iterable(group)]))
        return b"".join(texts)


def _with_details(time: bytes, details: Details, *others: Any) -> tuple[Any, ...]:
    """Return the values of a record, with its `Details` expanded into separate fields."""
    request_id, reason, tries, retry_seconds, _, _ = details
    return time, escaped(request_id), *others, reason.encode(), tries, retry_seconds


def _with_details_and_headers(time: bytes, details: Details, *others: Any) -> tuple[Any, ...]:
    return *_with_details(time, details, *others), details.user_agent, details.referer


def _format_times(ends: Iterable[float]) -> list[bytes]:
    """Format times, reusing the text for requests that end in the same millisecond."""
    times: list[bytes] = []
    text = b""
    next_ms = 0.0
    add = times.append
    for ended in ends:
        if ended >= next_ms:
            next_ms = (int(ended * 1000) + 1) / 1000
            text = iso_time(ended)
        add(text)
    return times
