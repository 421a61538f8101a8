"""Formats the lines of the access log."""

from collections.abc import Iterable, Sequence
from itertools import chain, groupby
from types import NoneType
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
from gslb.http.variables import VARIABLES, RequestVariables, UnknownVariable, compile_variable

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
    "region_retry": kinds.TEXT,
    "trace_id": kinds.TEXT,
    "region": kinds.TEXT,
    "user": kinds.TEXT,
}
# The lines of TCP connections also have these. In those of requests, they are empty.
TCP_FIELDS = {"bytes_received": kinds.INTEGER}
# These fields are other names of variables. They make a request search its head, so the format
# `json` doesn't have them.
HEADER_FIELDS = {"user_agent": "header:user-agent", "referer": "header:referer"}
JSON_EXTENDED = "json_extended"
VARIABLE_BYTES_MAX = 512
USER_BYTES_MAX = 128
# With this much for the target and all variables together, a line still fits into PIPE_BUF.
CLIENT_BYTES_MAX = VALUE_BYTES_MAX + 2 * VARIABLE_BYTES_MAX


class Details(NamedTuple):
    """The fields that most requests don't have."""

    # The ID from a trusted proxy. Without one, it is derived from the request's number.
    request_id: bytes = b""
    reason: str = ""  # why gslb responded itself, or why the response is incomplete
    tries: int = 1
    retry_seconds: float = 0.0  # the duration of all tries before the last one
    region_retry: str = ""  # "retry" or "hedge" if the response is that of a second region
    trace_id: bytes = b""
    user: bytes = b""  # whom a login has admitted
    variables: Sequence[bytes] = ()  # see `AccessLines.with_variables`


class TcpDetails(NamedTuple):
    """Takes the place of `Details` in the record of a TCP connection."""

    reason: str  # how it has ended
    tries: int
    bytes_received: int


# One request and its response. It is a plain tuple, because one is created for each request.
AccessRecord = tuple[
    float,  # when it ended, as Unix time
    int | Details | TcpDetails | None,  # its number or its details; None for a plain redirect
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
        template: "json", "json_extended", or a template with FIELDS and variables.
        id_prefix: Precedes a request's number to form its ID.
        region: That of the node; "" at an edge.

    Attributes:
        has_variables: Whether the lines have variables that are not among FIELDS.

    Raises:
        ValueError: If the template is invalid, with a message for its author.
    """

    def __init__(self, template: str, id_prefix: bytes = b"", region: str = "") -> None:
        is_json = template in (kinds.JSON, JSON_EXTENDED)
        tcp_template = json_template(FIELDS | TCP_FIELDS) if is_json else template
        if template == kinds.JSON:
            template = json_template(FIELDS)
        elif template == JSON_EXTENDED:
            template = json_template(FIELDS | dict.fromkeys(HEADER_FIELDS, kinds.TEXT))

        used = template_fields(template)
        variables = sorted(used - FIELDS.keys() - TCP_FIELDS.keys())
        try:
            self._lookups = [compile_variable(HEADER_FIELDS.get(name, name)) for name in variables]
        except UnknownVariable as error:
            known = ", ".join(dict.fromkeys((*FIELDS, *TCP_FIELDS, *HEADER_FIELDS, *VARIABLES)))
            raise ValueError(f"{error}; use one of {known}") from None
        self.has_variables = bool(variables)
        self._variables_bytes_max = CLIENT_BYTES_MAX - (VALUE_BYTES_MAX if "target" in used else 0)

        fields = FIELDS | {"region": region}
        plain = fields | {"reason": "", "retry_seconds": "0", "region_retry": ""}
        plain |= dict.fromkeys(("trace_id", "user", *variables, *TCP_FIELDS), "")
        served = plain | {"request_id": id_prefix.decode("ascii") + kinds.HEXADECIMAL, "tries": "1"}
        redirected = plain | {"request_id": kinds.EMPTY, "tries": "0"}
        # The format of a record without `Details` depends on what it has in their place.
        self._plain_formats: dict[type, LineFormat] = {
            int: LineFormat(template, served),
            NoneType: LineFormat(template, redirected),
        }
        detailed = fields | dict.fromkeys(variables, kinds.TEXT) | dict.fromkeys(TCP_FIELDS, "")
        self._detailed_format = LineFormat(template, detailed)
        tcp = plain | {"request_id": "", "reason": kinds.TEXT} | TCP_FIELDS
        self._tcp_format = LineFormat(tcp_template, tcp)
        self.width = self._plain_formats[int].width

    def with_variables(self, details: Details, request: RequestVariables) -> Details:
        """Add the escaped values of the template's variables."""
        found = [lookup(request) or b"" for lookup in self._lookups]
        values = [escaped(value, VARIABLE_BYTES_MAX) for value in found]
        # With equal shares, a client can't push one value out of the line with another.
        if sum(map(len, values)) > self._variables_bytes_max:
            values = [escaped(value, self._variables_bytes_max // len(found)) for value in found]
        return details._replace(variables=values)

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
        kind, *other_kinds = set(map(type, values[_DETAILS :: self.width]))
        if other_kinds or kind not in self._plain_formats:
            return self._format_mixed(values)
        return self._plain_formats[kind](values)

    def _format_mixed(self, values: Sequence[Any]) -> bytes:
        """Format a batch with `Details` or with several kinds of records, keeping their order."""
        texts: list[bytes] = []
        records = zip(*[iter(values)] * self.width, strict=True)
        for kind, group in groupby(records, lambda record: type(record[_DETAILS])):
            if kind is Details:
                expanded = [value for record in group for value in self._expand(*record)]
                texts.append(self._detailed_format(expanded))
            elif kind is TcpDetails:
                for time, (reason, *counts), *others in group:
                    texts.append(self._tcp_format((time, *others, reason.encode(), *counts)))
            else:
                texts.append(self._plain_formats[kind]([*chain.from_iterable(group)]))
        return b"".join(texts)

    def _expand(self, time: bytes, details: Details, *others: Any) -> tuple[Any, ...]:
        """Return the values of a record, with its `Details` expanded into separate fields."""
        request_id, reason, tries, retry_seconds, region_retry, trace_id, user, variables = details
        variables = variables or [b""] * len(self._lookups)
        rare = reason.encode(), tries, retry_seconds, region_retry.encode()
        user = user and escaped(user, USER_BYTES_MAX)
        return time, escaped(request_id), *others, *rare, trace_id, user, *variables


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
