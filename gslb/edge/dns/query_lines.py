"""Formats the lines of the query log."""

from collections.abc import Mapping
from ipaddress import ip_address
from typing import Any

from gslb.common.request_logs.line_format import (
    INTEGER,
    JSON,
    TEXT,
    TIME,
    LineFormat,
    iso_time,
    json_template,
)
from gslb.edge.dns.edns import parse_opt
from gslb.edge.dns.records import type_name
from gslb.edge.dns.wire import AAAA, HEADER_BYTES, RCODES, A, decode_name, parse_query, skip_name
from gslb.errors import WireError

FIELDS = {
    "time": TIME,
    "client": TEXT,
    "subnet": TEXT,
    "transport": TEXT,
    "name": TEXT,
    "type": TEXT,
    "rcode": TEXT,
    "addresses": TEXT,
    "region": TEXT,
    "bytes": INTEGER,
}

# One query and its answer. It is a plain tuple, because one is created for each logged query.
QueryRecord = tuple[
    float,  # the Unix time
    str,  # the client's address
    str,  # the transport
    bytes,  # the query
    bytes | None,  # the answer
]


class QueryLines:
    """Turns the records of the query log into lines of text.

    To save time, the server only stores a `QueryRecord` for each logged query. The log later calls
    this object with a batch of them, and only then are the messages parsed.

    Attributes:
        regions: The name of the region of each address, for the field `region`. The owner of the
            log keeps it up to date.
    """

    width = 5  # the number of values in a record

    def __init__(self, template: str) -> None:
        """`template` is JSON or a LineFormat template. Raises ValueError if it is invalid."""
        self._format = LineFormat(json_template(FIELDS) if template == JSON else template, FIELDS)
        self.regions: Mapping[str, str] = {}

    def __call__(self, values: list[Any]) -> bytes:
        """Format records whose values are concatenated in one flat list."""
        records = zip(*[iter(values)] * self.width, strict=True)
        return self._format([value for record in records for value in self._field_values(*record)])

    def _field_values(
        self, unix_s: float, client: str, transport: str, query: bytes, answer: bytes | None
    ) -> tuple[Any, ...]:
        name, kind, subnet = _parse_question(query)
        addresses = _answer_addresses(answer) if answer is not None else []
        region = next(
            (self.regions[address] for address in addresses if address in self.regions), ""
        )
        rcode = "" if answer is None else RCODES.get(answer[3] & 15, str(answer[3] & 15))
        texts = client, subnet, transport, name, kind, rcode, ",".join(addresses), region
        return iso_time(unix_s), *map(str.encode, texts), len(answer or b"")


def _parse_question(wire: bytes) -> tuple[str, str, str]:
    """Return the name, type and client subnet of a query, or empty strings if it is invalid."""
    try:
        query = parse_query(wire)
        edns = parse_opt(query)
    except WireError, IndexError:
        return "", "", ""
    subnet = ""
    if edns is not None and edns.subnet is not None and edns.subnet.family:
        bits = 32 if edns.subnet.family == 4 else 128
        address = ip_address(edns.subnet.address.to_bytes(bits // 8, "big"))
        subnet = f"{address}/{edns.subnet.source_length}"
    # A backslash begins the escapes of a DNS name, and those of JSON.
    return decode_name(query.name).replace("\\", "\\\\"), type_name(query.type), subnet


def _answer_addresses(answer: bytes) -> list[str]:
    """Return the addresses in the answer section of one of our responses."""
    addresses = []
    offset = skip_name(answer, HEADER_BYTES) + 4 if answer[5] else HEADER_BYTES
    for _ in range(answer[6] << 8 | answer[7]):
        offset = skip_name(answer, offset)
        kind = answer[offset] << 8 | answer[offset + 1]
        end = offset + 10 + (answer[offset + 8] << 8 | answer[offset + 9])
        if kind in (A, AAAA):
            addresses.append(str(ip_address(answer[offset + 10 : end])))
        offset = end
    return addresses
