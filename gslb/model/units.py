"""Parses and formats durations, sizes, percentages, rates and escape sequences.

`Duration` and `Share` annotate fields of plug-in options and pydantic models: the YAML has ``2s``
or ``20%``, and the code gets seconds or a fraction, as a float.
"""

import re
from collections.abc import Callable
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Annotated, Any, ClassVar
from urllib.parse import SplitResult

from pydantic import GetCoreSchemaHandler, GetJsonSchemaHandler
from pydantic.json_schema import JsonSchemaValue
from pydantic_core import CoreSchema, core_schema

_DURATION = re.compile(r"(?<!\d)(\d+(?:\.\d+)?)(ms|s|m|h|d)")
_SECONDS_PER_UNIT = {"ms": 0.001, "s": 1.0, "m": 60.0, "h": 3600.0, "d": 86400.0}
_RATE = re.compile(r"(\d{1,12})/(\d{0,6})(s|m|h|d)")
_SHARE = re.compile(r"(\d+(?:\.\d+)?)\s*%")
_SIZE = re.compile(r"(\d{1,9})\s?(B|KiB|MiB|GiB)")
_BYTES_PER_UNIT = {"GiB": 1 << 30, "MiB": 1 << 20, "KiB": 1 << 10, "B": 1}
_ESCAPE = re.compile(r"\\(x[0-9A-Fa-f]{2}|.?)", re.DOTALL)
_NAMED_ESCAPES = {"r": b"\r", "n": b"\n", "t": b"\t", "0": b"\0", "\\": b"\\", "\n": b""}
_NOT_ASCII_TEXT = re.compile(r"[^\r\n\t -~]")
DURATION_MAX_S = 366 * 86400.0
ESCAPED_MAX = 1024


def host_port(host: str, port: int) -> str:
    """Format ``host:port`` as in a URL, with an IPv6 address in brackets (RFC 3986 §3.2.2)."""
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def split_host_port(address: str) -> tuple[str, int]:
    """Split what `host_port` has joined. Raise `ValueError` if the port isn't a number."""
    host, _, port = address.rpartition(":")
    return host.strip("[]"), int(port)


def port_of(url: SplitResult) -> int:
    """Return the port of an HTTP or HTTPS URL, which defaults to that of its scheme."""
    return url.port or (443 if url.scheme == "https" else 80)


def is_address(host: str) -> bool:
    """Return whether a valid host is an IP address rather than a name, without parsing it."""
    return ":" in host or host.rpartition(".")[2].isdigit()


def parse_duration(value: object) -> float:
    """Parse a duration like ``500ms``, ``2s`` or ``1m30s`` into seconds, or raise `ValueError`."""
    if isinstance(value, str):
        text = value.strip()
        parts = _DURATION.findall(text)
        if parts and "".join(number + unit for number, unit in parts) == text:
            seconds = sum(float(number) * _SECONDS_PER_UNIT[unit] for number, unit in parts)
            if seconds <= DURATION_MAX_S:
                return seconds
            raise ValueError(f"{value!r} is longer than a year")
    raise ValueError(
        f"{value!r} is not a duration: write a number with its unit, such as 500ms, 2s, 1m30s or 1h"
    )


def format_duration(seconds: float) -> str:
    """Format a duration for `parse_duration`, in the largest unit exact to the millisecond."""
    millis = round(seconds * 1000)
    for unit, size in (("h", 3_600_000), ("m", 60_000), ("s", 1000)):
        if millis and millis % size == 0:
            return f"{millis // size}{unit}"
    return f"{millis}ms" if millis else "0s"


def rough_duration(seconds: float) -> str:
    """Format a duration approximately, in one unit, like ``14 min``."""
    for unit, size in (("days", 86_400), ("h", 3600), ("min", 60)):
        if seconds >= 2 * size:
            return f"{seconds / size:.0f} {unit}"
    return f"{seconds:.0f} s"


def parse_size(value: object) -> int:
    """Parse a size like ``512KiB``, ``1MiB`` or ``2GiB`` into bytes, or raise `ValueError`."""
    match = _SIZE.fullmatch(value.strip()) if isinstance(value, str) else None
    if match:
        return int(match[1]) * _BYTES_PER_UNIT[match[2]]
    raise ValueError(
        f"{value!r} is not a size: write a whole number with its unit, such as 512KiB, 1MiB or 2GiB"
    )


def parse_share(value: object) -> float:
    """Parse a percentage like ``20%`` into a fraction, or raise `ValueError`."""
    match = _SHARE.fullmatch(value.strip()) if isinstance(value, str) else None
    if match:
        return float(match[1]) / 100
    raise ValueError(f"{value!r} is not a percentage: write it as 20%")


@dataclass(frozen=True, slots=True)
class Rate:
    """A rate of ``count`` events in ``period_s`` seconds."""

    count: int
    period_s: float


def parse_rate(value: object) -> Rate:
    """Parse a rate like ``100/s``, ``6000/m`` or ``10/30s``, or raise `ValueError`."""
    match = _RATE.fullmatch(value.strip()) if isinstance(value, str) else None
    if match and (multiple := int(match[2] or 1)) > 0:
        return Rate(int(match[1]), multiple * _SECONDS_PER_UNIT[match[3]])
    raise ValueError(f"{value!r} is not a rate: write it as 100/s or 6000/m")


def unescaped(text: str) -> bytes:
    r"""Convert ASCII text to bytes, resolving the escapes ``\r \n \t \0 \\`` and ``\xNN``.

    A backslash at the end of a line joins it with the next one.

    Other characters are refused, because YAML resolves escapes in double quotes before we see them.
    Then ``"\xfc"`` can't be told from ``ü``, and the byte ``"\x5c"`` would begin another escape.

    Raises:
        ValueError: If the text is too long, or has another escape or character.
    """
    if len(text) > ESCAPED_MAX:
        raise ValueError(f"it is longer than {ESCAPED_MAX} characters")
    if other := _NOT_ASCII_TEXT.search(text):
        raise ValueError(
            rf"{other[0]!r} is not printable ASCII: write each such byte as \xNN, and use single "
            "quotes, because YAML converts escapes in double quotes to characters"
        )
    result = bytearray()
    position = 0
    for match in _ESCAPE.finditer(text):
        escape = match[1]
        if escape not in _NAMED_ESCAPES and len(escape) < 3:
            raise ValueError(rf"\{escape} is not a valid escape: write \r \n \t \0 \\ or \xNN")
        result += text[position : match.start()].encode()
        result += _NAMED_ESCAPES[escape] if escape in _NAMED_ESCAPES else bytes.fromhex(escape[1:])
        position = match.end()
    return bytes(result) + text[position:].encode()


@dataclass(frozen=True, slots=True)
class Parsed:
    """Makes pydantic apply ``parse`` first. Numbers without a unit are rejected as ambiguous."""

    parse: Callable[[object], float]

    def __get_pydantic_core_schema__(
        self, source: Any, handler: GetCoreSchemaHandler
    ) -> CoreSchema:
        return core_schema.no_info_before_validator_function(self.parse, handler(source))

    def __get_pydantic_json_schema__(
        self, schema: CoreSchema, handler: GetJsonSchemaHandler
    ) -> JsonSchemaValue:
        """Describe the field as a string in the OpenAPI document, whatever it is parsed into."""
        return {"type": "string"}


@dataclass(frozen=True, slots=True)
class DurationRange:
    """The range of a `Duration`, written as in YAML. ``whole`` requires whole seconds, for DNS."""

    low: str
    high: str
    whole: bool = False
    parse: ClassVar = staticmethod(parse_duration)
    kind: ClassVar = "duration"

    def __get_pydantic_core_schema__(
        self, source: Any, handler: GetCoreSchemaHandler
    ) -> CoreSchema:
        return core_schema.no_info_after_validator_function(self.check, handler(source))

    def check(self, value: float) -> float:
        """Return ``value`` if it is in range, or raise `ValueError` with a message for users."""
        if not self.parse(self.low) <= value <= self.parse(self.high):
            raise ValueError(f"is out of range: write a {self.kind} from {self.low} to {self.high}")
        if self.whole and value != int(value):
            raise ValueError(
                "is not a whole number of seconds: TTLs and SOA timers count seconds: write 1s or "
                "more"
            )
        return value


class ShareRange(DurationRange):
    """The range of a `Share`, written as in YAML."""

    parse = staticmethod(parse_share)
    kind = "percentage"


class SizeRange(DurationRange):
    """The range of a `Size`, written as in YAML."""

    parse = staticmethod(parse_size)
    kind = "size"


Size = Annotated[int, Parsed(parse_size)]
Duration = Annotated[float, Parsed(parse_duration)]
Share = Annotated[float, Parsed(parse_share)]


def iso_time(at: float) -> str:
    """Format a Unix time like 2026-12-24T09:15:00.000Z."""
    return datetime.fromtimestamp(at, UTC).isoformat(timespec="milliseconds").replace("+00:00", "Z")
